//! Claims the items that a consumer has chosen, and reads them.
//!
//! The claim is an ephemeral znode with the name of the item. So one consumer has the item at a
//! time, and the item returns when the consumer's session ends.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use futures::future::{join, join_all};
use zk_client::{ErrorKind, Node, OwnedNode, Parents, SessionRef};
use zk_proto::inheritance::AclRole;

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
    pub(crate) path: String,
    pub(crate) node: Node,
    pub(crate) claim: HeldNodes,
}

/// Converts a claimed znode. It returns `None` to release the claim.
pub(crate) type ClaimConverter<I> = Arc<dyn Fn(ClaimedNode) -> Option<I> + Send + Sync>;

pub(crate) struct ClaimSource<I> {
    queue: Arc<QueueState>,
    needs_marker: bool,
    convert: ClaimConverter<I>,
    /// How many items the server has chosen for the last take.
    last_taken: Arc<AtomicUsize>,
}

impl<I> ClaimSource<I> {
    /// An item `needs_marker` if it keeps its name when it is delivered again. The next claim then
    /// has the same path as this one, so a fence needs a marker to prove that the claim still
    /// belongs to this consumer.
    pub(crate) fn new(
        queue: &Arc<QueueState>,
        needs_marker: bool,
        convert: ClaimConverter<I>,
    ) -> Self {
        Self {
            queue: Arc::clone(queue),
            needs_marker,
            convert,
            last_taken: Arc::default(),
        }
    }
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
        let zk = zk.until_answered();
        let attempt = ClaimAttempt {
            queue: Arc::clone(&self.queue),
            session: zk.live_session().await?,
            needs_marker: self.needs_marker,
            last_taken: Arc::clone(&self.last_taken),
        };
        // Each claim starts a task beside the session, which is cheapest from that thread. These
        // tasks outlive the stream, so that they can release what the server has chosen.
        let claims = zk.session_runtime().spawn(attempt.claim_items(choice));
        // The timeouts of the whole batch begin here, even if nobody polls the stream.
        let convert = Arc::clone(&self.convert);
        let conversion = tokio::spawn(async move {
            let claimed = claims.await.map_err(on_task_failure)??;
            Ok(claimed.filter_map(&*convert))
        });
        conversion.await.map_err(on_task_failure)?
    }
}

/// One attempt to claim a batch.
struct ClaimAttempt {
    queue: Arc<QueueState>,
    session: SessionRef,
    needs_marker: bool,
    last_taken: Arc<AtomicUsize>,
}

impl ClaimAttempt {
    /// Claims the items that the server chooses, or those that the consumer has chosen.
    async fn claim_items(self, choice: ItemChoice) -> Result<FetchedItems<ClaimedNode>> {
        let (names, taken, markers) = match choice {
            ItemChoice::Take { prefix, count } => {
                let markers = self.create_expected_markers(count);
                let (markers, taken) = join(markers, self.take_claims(prefix, count)).await;
                self.last_taken
                    .store(taken.as_ref().map_or(0, Vec::len), Relaxed);
                let taken = taken?;
                let names = taken.iter().map(|claim| claim.created().name().to_owned());
                (names.collect(), taken, markers)
            }
            ItemChoice::Names(names) => (names, Vec::new(), Vec::new()),
        };

        let results = self.hold_claims(&names, taken, markers).await;

        let mut fetched = FetchedItems::new(Vec::new());
        let mut claims = Vec::with_capacity(names.len());
        let mut refusal = None;
        for (name, result) in names.into_iter().zip(results) {
            match result {
                Ok(claim) => claims.push((name, claim)),
                Err(error) if affects_all_claims(&error) => refusal = Some(error),
                Err(error) => fetched.errors.push((name, error)),
            }
        }
        self.read_items(claims, &mut fetched).await;
        // A quota may have room for only some of the claims. Return those, because acknowledging
        // them makes room for more.
        match refusal {
            Some(error) if fetched.items.is_empty() => Err(error.into()),
            _ => Ok(fetched),
        }
    }

    /// Creates as many markers as the last take has needed, so that they share the write of the
    /// next one. A claim that gets none creates its own, and reports why that fails.
    async fn create_expected_markers(&self, count_max: usize) -> Vec<OwnedNode> {
        if !self.needs_marker {
            return Vec::new();
        }
        let count = self.last_taken.load(Relaxed).min(count_max);
        let markers = join_all((0..count).map(|_| self.session.create_marker())).await;
        markers.into_iter().flatten().collect()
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

    /// Returns a result for each name. The server has `taken` all of them, or none.
    async fn hold_claims(
        &self,
        names: &[String],
        taken: Vec<OwnedNode>,
        markers: Vec<OwnedNode>,
    ) -> Vec<zk_client::Result<HeldNodes>> {
        if !self.needs_marker && !taken.is_empty() {
            return Vec::from_iter(taken.into_iter().map(|claim| Ok(self.begin_term(claim))));
        }
        let mut taken = taken.into_iter();
        let mut markers = markers.into_iter();
        let mut claims = Vec::new();
        for name in names {
            claims.push(self.hold_claim(name, taken.next(), markers.next()));
        }
        join_all(claims).await
    }

    /// Creates the claim, unless the server has `taken` it.
    async fn hold_claim(
        &self,
        name: &str,
        taken: Option<OwnedNode>,
        marker: Option<OwnedNode>,
    ) -> zk_client::Result<HeldNodes> {
        let Self { queue, session, .. } = self;
        let claim = async {
            if let Some(claim) = taken {
                return Ok(claim);
            }
            let create = session.create(child_path(&queue.claims_path(), name), "");
            let create = create.role(AclRole::Member).ephemeral();
            create.parents(Parents::Persistent).owned().await
        };
        if self.needs_marker {
            // This is a large future, which a job does not need.
            let held = HeldNodes::with_fence_marker(Resource::Item, session, claim, marker);
            return Box::pin(held).await;
        }
        let _lease = session.lease();
        claim.await.map(|claim| self.begin_term(claim))
    }

    fn begin_term(&self, claim: OwnedNode) -> HeldNodes {
        let lease = self.session.lease();
        HeldNodes::new(Resource::Item, claim, lease, LossPolicy::default())
    }

    /// Reads the claimed items together. Releases the claims of those that it cannot read.
    async fn read_items(
        &self,
        claims: Vec<(String, HeldNodes)>,
        fetched: &mut FetchedItems<ClaimedNode>,
    ) {
        let paths = Vec::from_iter(claims.iter().map(|(name, _)| self.queue.item_path(name)));
        let nodes = self.session.get_all(&paths).await;
        fetched.items.reserve(claims.len());
        for (((name, claim), path), node) in claims.into_iter().zip(paths).zip(nodes) {
            match node {
                Ok((node, _)) => fetched.items.push(ClaimedNode {
                    name,
                    path,
                    node,
                    claim,
                }),
                Err(error) => fetched.errors.push((name, error)),
            }
        }
    }
}

/// Whether the servers would refuse the claim of any other item too.
fn affects_all_claims(error: &zk_client::Error) -> bool {
    use ErrorKind::{NoAuth, NoChildrenForEphemerals, QuotaExceeded};
    matches!(
        error.kind(),
        NoAuth | NoChildrenForEphemerals | QuotaExceeded
    )
}
