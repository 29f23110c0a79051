//! Claims the items that a consumer has chosen, and reads them.
//!
//! The claim is an ephemeral znode with the name of the item. So one consumer has the item at a
//! time, and the item returns when the consumer's session ends.

use std::sync::Arc;

use futures::future::join_all;
use zk_client::{ErrorKind, Node, OwnedNode, Parents, SessionRef};

use super::consumer::{FetchedItems, ItemChoice, ItemSource};
use super::state::QueueState;
use crate::error::Result;
use crate::guard::held_nodes::HeldNodes;
use crate::guard::term::LossPolicy;
use crate::layout::child_path;
use crate::resource::Resource;
use crate::support::attempts::RetryExt;
use crate::support::task::on_task_failure;

/// An item that this consumer has claimed and read.
#[derive(Debug)]
pub(crate) struct ClaimedNode {
    pub(crate) name: String,
    pub(crate) node: Node,
    pub(crate) claim: HeldNodes,
}

/// Converts a claimed znode. It returns `None` to release the claim.
pub(crate) type ClaimConverter<I> = Arc<dyn Fn(ClaimedNode) -> Option<I> + Send + Sync>;

pub(crate) struct ClaimSource<I> {
    pub(crate) queue: Arc<QueueState>,
    /// Whether an item keeps its name when it is delivered again. The next claim then has the same
    /// path as this one, so a fence needs a marker to prove that the claim still belongs to this
    /// consumer.
    pub(crate) needs_marker: bool,
    pub(crate) convert: ClaimConverter<I>,
}

impl<I: Send + 'static> ItemSource for ClaimSource<I> {
    type Item = I;

    fn may_take(&self) -> bool {
        true
    }

    async fn prepare(&self) -> Result<()> {
        self.queue.locate_claims().await
    }

    async fn fetch(&self, choice: ItemChoice) -> Result<FetchedItems<Self::Item>> {
        let zk = self.queue.claims_handle();
        let attempt = ClaimAttempt {
            queue: Arc::clone(&self.queue),
            session: zk.until_answered().live_session().await?,
            needs_marker: self.needs_marker,
            convert: Arc::clone(&self.convert),
        };
        // A task makes the claims, so that their timeouts begin even if nobody polls the stream. It
        // outlives the stream, so that it can release what the server has chosen.
        let task = tokio::spawn(attempt.claim_items(choice));
        task.await.map_err(on_task_failure)?
    }
}

/// One attempt to claim a batch.
struct ClaimAttempt<I> {
    queue: Arc<QueueState>,
    session: SessionRef,
    needs_marker: bool,
    convert: ClaimConverter<I>,
}

/// The znode for which a request has failed.
enum ClaimError {
    Claim(zk_client::Error),
    Item(zk_client::Error),
}

impl<I> ClaimAttempt<I> {
    /// Claims the items that the server chooses, or those that the consumer has chosen.
    async fn claim_items(self, choice: ItemChoice) -> Result<FetchedItems<I>> {
        let (names, taken) = match choice {
            ItemChoice::Take { prefix, count } => {
                let taken = self.take_claims(prefix, count).await?;
                let names = taken.iter().map(|claim| claim.created().name().to_owned());
                (names.collect(), taken)
            }
            ItemChoice::Names(names) => (names, Vec::new()),
        };

        let mut taken = taken.into_iter();
        let mut claims = Vec::new();
        for name in &names {
            claims.push(self.claim_item(name, taken.next()));
        }
        let results = join_all(claims).await;

        let mut fetched = FetchedItems::new(Vec::new());
        let mut refusal = None;
        for (name, result) in names.into_iter().zip(results) {
            match result {
                // The timeouts of the whole batch begin here.
                Ok(claimed) => fetched.items.extend((self.convert)(claimed)),
                Err(ClaimError::Claim(error)) if affects_all_claims(&error) => {
                    refusal = Some(error)
                }
                Err(ClaimError::Claim(error) | ClaimError::Item(error)) => {
                    fetched.errors.push((name, error));
                }
            }
        }
        // A quota may have room for only some of the claims. Return those, because acknowledging
        // them makes room for more.
        match refusal {
            Some(error) if fetched.items.is_empty() => Err(error.into()),
            _ => Ok(fetched),
        }
    }

    /// Lets the server claim the oldest items. The result is empty if it cannot.
    async fn take_claims(&self, prefix: String, count: usize) -> zk_client::Result<Vec<OwnedNode>> {
        // The length of a negative sequence number.
        const SEQUENCE_BYTES_MAX: usize = 11;
        let Self { queue, session, .. } = self;
        let count = count.min(queue.batch_items_max(prefix.len() + SEQUENCE_BYTES_MAX));
        let take = session.take(queue.items_path(), prefix);
        let take = take.max_count(u32::try_from(count).unwrap_or(u32::MAX));
        match take.claim_in_one_request(&queue.claims_path()).await {
            // The claims have ended with their session.
            Err(_) if session.end().is_some() => Ok(Vec::new()),
            taken => Ok(taken?.unwrap_or_default()),
        }
    }

    /// Creates the claim, unless the server has `taken` it, and reads the item.
    async fn claim_item(
        &self,
        name: &str,
        taken: Option<OwnedNode>,
    ) -> Result<ClaimedNode, ClaimError> {
        let Self { queue, session, .. } = self;
        let claim = async {
            if let Some(claim) = taken {
                return Ok(claim);
            }
            let create = session.create(child_path(&queue.claims_path(), name), "");
            create
                .ephemeral()
                .parents(Parents::Persistent)
                .owned()
                .await
        };
        let claim = if self.needs_marker {
            HeldNodes::with_fence_marker(Resource::Item, session, claim).await
        } else {
            let lease = session.lease();
            let hold = |node| HeldNodes::new(Resource::Item, node, lease, LossPolicy::default());
            claim.await.map(hold)
        };
        let claim = claim.map_err(ClaimError::Claim)?;

        let node = session.get(queue.item_path(name)).await;
        Ok(ClaimedNode {
            name: name.to_owned(),
            node: node.map_err(ClaimError::Item)?,
            claim,
        })
    }
}

/// Whether the servers would refuse the claim of any other item too.
fn affects_all_claims(error: &zk_client::Error) -> bool {
    matches!(error.kind(), ErrorKind::NoAuth | ErrorKind::QuotaExceeded)
}
