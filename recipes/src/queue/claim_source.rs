//! Claims the items that a consumer has chosen, and counts their delivery.
//!
//! The claim is an ephemeral znode with the name of the item. So one consumer has the item at a
//! time, and the item returns when the consumer's session ends. Later consumers use the same name,
//! so only a marker proves to the servers that the claim is still that of this consumer.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use zk_client::{ErrorKind, OwnedNode, Parents, SessionRef};

use super::claim::ClaimedItem;
use super::consumer::{FetchedItems, ItemChoice, ItemSource, on_task_failure};
use super::item_node::{ExpectedNode, ItemDecoder, ItemNode, commit_if_present, item_txn};
use super::state::QueueState;
use crate::error::{Error, Result};
use crate::guard::held_nodes::HeldNodes;
use crate::layout::child_path;
use crate::resource::Resource;
use crate::support::attempts::RetryExt;

pub(super) struct ClaimSource<T> {
    pub(super) queue: Arc<QueueState>,
    pub(super) decode: ItemDecoder<T>,
}

impl<T: Send + 'static> ItemSource for ClaimSource<T> {
    type Item = ClaimedItem<T>;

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
            decode: Arc::clone(&self.decode),
        };
        // A task makes the claims, so that their time limits begin even if nobody polls the stream.
        // It outlives the stream, so that it can release what the server has chosen.
        let task = tokio::spawn(attempt.claim_items(choice));
        task.await.map_err(on_task_failure)?
    }
}

/// One attempt to claim a batch.
struct ClaimAttempt<T> {
    queue: Arc<QueueState>,
    session: SessionRef,
    decode: ItemDecoder<T>,
}

/// The znode for which a request has failed.
enum ClaimError {
    Claim(zk_client::Error),
    Item(Error),
}

impl<T> ClaimAttempt<T> {
    /// Claims the items that the server chooses, or those that the consumer has chosen.
    async fn claim_items(self, choice: ItemChoice) -> Result<FetchedItems<ClaimedItem<T>>> {
        let (names, taken) = match choice {
            ItemChoice::Take { prefix, count } => {
                let taken = self.take_claims(prefix, count).await?;
                let names = taken.iter().map(|claim| claim.created().name().to_owned());
                (names.collect(), taken)
            }
            ItemChoice::Names(names) => (names, Vec::new()),
        };

        let is_alone = names.len() == 1;
        let mut taken = taken.into_iter();
        let mut claims = Vec::new();
        for name in &names {
            claims.push(self.claim_item(name, taken.next(), is_alone));
        }
        let results = join_all(claims).await;

        let mut fetched = FetchedItems::new(Vec::new());
        let mut refusal = None;
        for (name, result) in names.into_iter().zip(results) {
            match result {
                Ok(None) => {}
                // The time limits of the whole batch begin here.
                Ok(Some((nodes, item_node))) => {
                    let item = ClaimedItem::new(&self.queue, nodes, item_node);
                    fetched.items.push(item);
                }
                Err(ClaimError::Claim(error)) if affects_all_claims(&error) => {
                    refusal = Some(error)
                }
                Err(ClaimError::Claim(error) | ClaimError::Item(Error::Client(error))) => {
                    fetched.errors.push((name, error));
                }
                Err(ClaimError::Item(error)) => return Err(error),
            }
        }
        // A quota may have room for a part of the batch. Its acknowledgement makes more room.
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
        let take = take.count_max(u32::try_from(count).unwrap_or(u32::MAX));
        match take.claim_in_one_request(&queue.claims_path()).await {
            // The claims have ended with their session.
            Err(_) if session.end().is_some() => Ok(Vec::new()),
            taken => Ok(taken?.unwrap_or_default()),
        }
    }

    /// Creates the claim, unless the server has `taken` it. Returns `None` if the item is not for
    /// this attempt, and releases the claim then.
    async fn claim_item(
        &self,
        name: &str,
        taken: Option<OwnedNode>,
        is_alone: bool,
    ) -> Result<Option<(HeldNodes, ItemNode<T>)>, ClaimError> {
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
        let nodes = HeldNodes::with_fence_marker(Resource::Item, session, claim).await;
        let nodes = nodes.map_err(ClaimError::Claim)?;

        let read = self.read_and_count_delivery(name, is_alone).await;
        let item_node = read.map_err(ClaimError::Item)?;
        Ok(item_node.map(|item_node| (nodes, item_node)))
    }

    /// Reads a claimed item. Counts the delivery only if the number of deliveries has a limit.
    async fn read_and_count_delivery(
        &self,
        name: &str,
        is_alone: bool,
    ) -> Result<Option<ItemNode<T>>> {
        let Self { queue, session, .. } = self;
        let Some(item_node) = queue.read_item_node(session, name, &self.decode).await? else {
            return Ok(None);
        };
        if queue.options.deliveries_max.is_none() {
            return Ok(Some(item_node));
        }

        let stat = item_node.node.stat;
        if stat.version != 0 && !is_alone && !queue.options.redelivery_pause.is_zero() {
            // The item has failed on another host. It must not use up the attempts of a batch.
            queue.skip_item(name, Duration::ZERO);
            return Ok(None);
        }

        // Writing the same data again increases the version of the znode, which counts the
        // delivery. Other libraries are not affected.
        let path = queue.item_path(name);
        let rewrite = session
            .set(&path, &item_node.node.data)
            .version(stat.version);
        let txn = item_txn(session).op(rewrite);
        let expected = ExpectedNode::new(session, path, stat.czxid);
        let is_counted = commit_if_present(session, txn, &[expected]).await?;
        Ok(is_counted.then_some(item_node))
    }
}

/// Whether the servers would refuse the claim of any other item too.
fn affects_all_claims(error: &zk_client::Error) -> bool {
    matches!(error.kind(), ErrorKind::NoAuth | ErrorKind::QuotaExceeded)
}
