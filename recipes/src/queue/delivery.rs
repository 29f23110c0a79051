//! Consumers that work on an item before they remove it from the queue.

use std::ops::Deref;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{self, join_all};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;
use zk_client::{ErrorKind, Outcome, OwnedNode, Parents, SessionRef};

use super::cursor::{ShardCursor, on_task_failure};
use super::identity::{Identity, commit_if_same, item_txn};
use super::shard::{ItemDecoder, QueueShard, is_missing};
use crate::core::arguments::DURATION_MAX;
use crate::core::attempts::RetryExt;
use crate::core::clock::now;
use crate::core::guard::Guard;
use crate::core::held_nodes::HeldNodes;
use crate::core::stream::named_stream;
use crate::core::term::Term;
use crate::error::{LossReason, Lost, Result};
use crate::layout::child_path;
use crate::resource::Resource;

named_stream! {
    /// The items of a [`Queue`](crate::Queue), each claimed for this consumer. After an error, the
    /// stream pauses and continues, unless an argument is invalid or the client is closed. If you
    /// drop it, no item is lost.
    ///
    /// If you drop the future of `next` and keep the stream, an item can stay claimed for your next
    /// call. [`work_max`](crate::queue::QueueOptions::work_max) limits that time. The claim then
    /// counts as a delivery for [`deliveries_max`](crate::queue::QueueOptions::deliveries_max).
    ///
    /// ```
    /// # use zk_recipes::{queue::*, *};
    /// # zk_testkit::run_example(async |zk, _| {
    /// let queue = Queue::new(&zk, "/jobs");
    /// queue.put("resize 17").await?;
    /// let mut jobs: Deliveries = queue.deliveries();
    /// jobs.next().await.unwrap()?.nack().await?; // returns the item to the queue
    /// assert_eq!(jobs.next().await.unwrap()?.data(), b"resize 17");
    /// # Ok(()) });
    /// ```
    Deliveries<T = Bytes> => Result<Delivery<T>>
}

named_stream! {
    /// The items of a [`Queue`](crate::Queue) in batches, each item claimed for this consumer. A
    /// batch has 1 to 1,000 items with the same priority, and [`Delivery::ack_all`] can acknowledge
    /// it in one request. The stream does not wait for a full batch. After a failure, the items
    /// come back one by one. In other respects, the stream behaves like [`Deliveries`].
    ///
    /// ```
    /// # use zk_recipes::{queue::*, *};
    /// # zk_testkit::run_example(async |zk, _| {
    /// let queue = Queue::new(&zk, "/jobs");
    /// queue.put_all(["resize 17", "resize 18"]).await?;
    /// let jobs = queue.delivery_batches(100).next().await.unwrap()?;
    /// Delivery::ack_all(jobs).await?;
    /// assert!(queue.is_empty().await?);
    /// # Ok(()) });
    /// ```
    DeliveryBatches<T = Bytes> => Result<Vec<Delivery<T>>>
}

pub(super) fn stream_deliveries<T: Send + 'static>(
    shards: ShardCursor,
    decode: ItemDecoder<T>,
) -> Deliveries<T> {
    let batches = stream_batches(shards, decode, 1).map_ok(|batch| stream::iter(batch).map(Ok));
    Deliveries::new(batches.try_flatten())
}

pub(super) fn stream_batches<T: Send + 'static>(
    shards: ShardCursor,
    decode: ItemDecoder<T>,
    count: usize,
) -> DeliveryBatches<T> {
    DeliveryBatches::new(shards.into_stream(decode, count, |shards, decode, count| {
        claim_batch(shards, decode, count).boxed()
    }))
}

async fn claim_batch<T: Send + 'static>(
    shards: &mut ShardCursor,
    decode: ItemDecoder<T>,
    count: usize,
) -> Result<Vec<Delivery<T>>> {
    let queue = Arc::clone(&shards.current_shard().queue);
    queue.locate_claims().await?;
    let (names, prefix) = shards.wait_for_items(count).await?;
    let session = queue.zk.until_answered().live_session().await?;
    let shard = Arc::clone(shards.current_shard());
    // A task makes the claims, so that their time limits begin even if nobody polls the stream. It
    // outlives the stream, so that it can release what the server has chosen.
    let claims = tokio::spawn(async move {
        let taken = match prefix {
            Some(prefix) => shard.take_claims(&session, prefix, count).await?,
            None => Vec::new(),
        };
        let is_taken = !taken.is_empty();
        let taken = taken
            .into_iter()
            .map(|node| (node.created().name().to_owned(), Some(node)));
        let named = names
            .into_iter()
            .filter(|_| !is_taken)
            .map(|name| (name, None));
        let claims = taken.chain(named).map(async |(name, node)| {
            let claimed = shard.claim(&session, &name, node, &decode).await;
            (name, claimed)
        });
        Ok::<_, zk_client::Error>((is_taken, join_all(Vec::from_iter(claims)).await))
    });
    let (is_taken, claims) = claims.await.map_err(on_task_failure)??;
    let (mut batch, mut errors) = (Vec::new(), Vec::new());
    let is_attempt = !claims.is_empty();
    for (name, claimed) in claims {
        match claimed {
            Ok(delivery) => batch.extend(delivery),
            // The right to claim depends on the directory, so no other item would succeed.
            Err(ClaimError::Claim(error)) if error.kind() == ErrorKind::NoAuth => {
                return Err(error.into());
            }
            Err(ClaimError::Claim(error) | ClaimError::Item(error)) => errors.push((name, error)),
        }
    }
    if is_taken && errors.is_empty() {
        shards.on_taken(batch.len());
    } else if is_attempt {
        shards.on_take_attempt(&errors).await?;
    }
    batch.retain_mut(|delivery| {
        delivery.is_delivered = true;
        let log = |lost: &Lost| warn!(path = delivery.path(), %lost, "skipping a lost claim");
        delivery.loss().inspect(log).is_none()
    });
    Ok(batch)
}

/// The znode for which a request has failed.
enum ClaimError {
    Claim(zk_client::Error),
    Item(zk_client::Error),
}

impl QueueShard {
    /// Lets the server claim the oldest items. The result is empty if it cannot.
    async fn take_claims(
        &self,
        session: &SessionRef,
        prefix: String,
        count: usize,
    ) -> zk_client::Result<Vec<OwnedNode>> {
        let count = self.batch_items_max(prefix.len() + 11).min(count);
        let take = session.take(self.items_path(), prefix);
        let take = take.count_max(u32::try_from(count).unwrap_or(u32::MAX));
        match take.claim_in_one_request(&self.claims_path()).await {
            // The claims have ended with their session.
            Err(_) if session.end().is_some() => Ok(Vec::new()),
            taken => Ok(taken?.unwrap_or_default()),
        }
    }

    /// Creates the claim, unless the server has `taken` it.
    /// Returns `None` if the item was replaced or has moved to the dead items.
    async fn claim<T>(
        self: &Arc<Self>,
        session: &SessionRef,
        name: &str,
        taken: Option<OwnedNode>,
        decode: &ItemDecoder<T>,
    ) -> Result<Option<Delivery<T>>, ClaimError> {
        let node = match taken {
            Some(node) => future::ok(node).left_future(),
            None => {
                let create = session.create(child_path(&self.claims_path(), name), "");
                let create = create.ephemeral().parents(Parents::Persistent);
                create.owned().into_future().right_future()
            }
        };
        let nodes =
            HeldNodes::with_fence_marker(Resource::Item, session, node, &self.queue.path).await;
        let nodes = nodes.map_err(ClaimError::Claim)?;
        let read = self.read_items(session, name, decode).await;
        let Some((node, identity, items)) = read.map_err(ClaimError::Item)? else {
            return Ok(None);
        };
        let (format, mut items) = (self.queue.options.format, items.into_iter());
        let item = items.next().expect("a znode has at least one item");
        let rest =
            (items.len() > 0).then(|| format.keep_last_items(node.data.clone(), items.len()));
        if self.queue.options.deliveries_max.is_some() {
            // Writing the same data again increases the version of the znode, which counts the
            // delivery. Other libraries are not affected.
            let count = session.set(self.item_path(name), node.data);
            let count = item_txn(session).op(count.version(node.stat.version));
            let counted = commit_if_same(session, count, &[&identity]).await;
            if !counted.map_err(ClaimError::Item)? {
                return Ok(None);
            }
        }
        let claim = Arc::new(Claim {
            shard: Arc::clone(self),
            name: name.to_owned(),
            identity,
            rest,
            term: nodes.term().observe(),
            nodes: Mutex::new(Some(nodes)),
        });
        let time_limit_task = self.queue.options.work_max.map(|work_max| {
            *claim.term.time_limit() = Some(now() + work_max.min(DURATION_MAX));
            AbortOnDropHandle::new(tokio::spawn(Arc::clone(&claim).release_at_time_limit()))
        });
        Ok(Some(Delivery {
            claim,
            item,
            earlier_deliveries: node.stat.version.cast_unsigned(),
            is_delivered: false,
            _time_limit_task: time_limit_task,
        }))
    }
}

/// An item that this consumer has claimed. It dereferences to a [`Term`], which shows whether the
/// claim is still valid. Dropping the delivery acts like [`nack`](Self::nack).
///
/// ```
/// # use zk_recipes::{queue::*, *};
/// # zk_testkit::run_example(async |zk, _| {
/// let queue = Queue::new(&zk, "/jobs");
/// queue.put("resize 17").await?;
/// let job: Delivery = queue.deliveries().next().await.unwrap()?;
/// job.run(async { println!("{:?}", job.data()) }).await?;
/// job.ack().await?;
/// # Ok(()) });
/// ```
#[derive(Debug)]
#[must_use = "another consumer gets the item when this is dropped"]
pub struct Delivery<T = Bytes> {
    claim: Arc<Claim>,
    item: T,
    earlier_deliveries: u32,
    /// Whether the stream has returned this value, so that dropping it counts as a failure.
    is_delivered: bool,
    _time_limit_task: Option<AbortOnDropHandle<()>>,
}

impl Delivery {
    /// The bytes of the [`item`](Self::item).
    #[must_use]
    pub fn data(&self) -> &[u8] {
        self.item()
    }
}

impl<T> Delivery<T> {
    /// The item.
    #[must_use]
    pub const fn item(&self) -> &T {
        &self.item
    }

    /// How many times the item was delivered before. The queue counts this only with
    /// [`deliveries_max`](crate::queue::QueueOptions::deliveries_max).
    #[must_use]
    pub const fn earlier_deliveries(&self) -> u32 {
        self.earlier_deliveries
    }

    /// Allows this consumer to work on the item for another `time`, starting now. Without
    /// [`work_max`](crate::queue::QueueOptions::work_max) there is no limit, and this has no
    /// effect.
    pub fn extend(&self, time: Duration) {
        if self.is_held()
            && let Some(limit) = &mut *self.time_limit()
        {
            *limit = (now() + time.min(DURATION_MAX)).max(*limit);
        }
    }

    /// Acknowledges that the work is done, and removes the item from the queue.
    ///
    /// # Errors
    /// [`Error::Lost`](crate::Error::Lost) if the claim is no longer valid. Another consumer may
    /// work on the item or may have removed it. The outcome is [unknown](Outcome::Unknown) only if
    /// the session ends before a server has replied.
    ///
    /// # Cancel safety
    /// If you drop the future, either the item is removed or another consumer gets it.
    pub async fn ack(self) -> Result<()> {
        Self::ack_all(vec![self]).await
    }

    /// Acknowledges several deliveries in one transaction, which removes all of their items or
    /// none. After an error, the items return to the queue.
    ///
    /// # Errors
    /// [`Error::Lost`](crate::Error::Lost) if one of the claims is no longer valid.
    /// [`Error::Client`](crate::Error::Client) with [`ErrorKind::RequestTooLong`] if thousands of
    /// deliveries do not fit into one request.
    ///
    /// # Cancel safety
    /// If you drop the future, either all items are removed or other consumers get them.
    pub async fn ack_all(deliveries: Vec<Self>) -> Result<()> {
        let mut claims = Vec::new();
        for Self { claim, .. } in &deliveries {
            // After an expired lease, the claim may still exist. The servers decide.
            let nodes = match claim.term.loss() {
                Some(lost) if lost.reason != LossReason::LeaseExpired => None,
                _ => claim.take_nodes(false),
            };
            let nodes = nodes.ok_or_else(|| claim.term.rejected_write_loss())?;
            claims.push((Arc::clone(claim), nodes));
        }
        // The end of the terms can cancel the caller, so a task sends the transaction.
        let removal = tokio::spawn(remove_claimed_items(claims));
        removal.await.map_err(on_task_failure)?
    }

    /// Returns the item to the queue; see
    /// [`redelivery_pause`](crate::queue::QueueOptions::redelivery_pause).
    ///
    /// # Errors
    /// [`Error::Client`](crate::Error::Client) if a server refuses the deletion of the claim.
    ///
    /// # Cancel safety
    /// If you drop the future, the item still returns to the queue.
    pub async fn nack(self) -> Result<()> {
        match self.claim.take_nodes(true) {
            Some(claim) => claim.release().await,
            None => Ok(()),
        }
    }
}

impl<T: Send> Guard for Delivery<T> {
    async fn release(self) -> Result<()> {
        self.nack().await
    }
}

impl<T> Deref for Delivery<T> {
    type Target = Term;

    fn deref(&self) -> &Term {
        &self.claim.term
    }
}

impl<T> Drop for Delivery<T> {
    fn drop(&mut self) {
        drop(self.claim.take_nodes(self.is_delivered));
    }
}

#[derive(Debug)]
struct Claim {
    shard: Arc<QueueShard>,
    name: String,
    identity: Identity,
    /// The other items of a znode from Curator's `putMulti`.
    rest: Option<Bytes>,
    term: Term,
    nodes: Mutex<Option<HeldNodes>>,
}

impl Claim {
    /// Returns the znodes to the first caller. The pause begins before consumers see their
    /// deletion.
    fn take_nodes(&self, has_failed: bool) -> Option<HeldNodes> {
        let mut nodes = self.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        if nodes.is_some() && has_failed && !self.shard.queue.options.redelivery_pause.is_zero() {
            self.shard.pause_item(&self.name);
        }
        nodes.take()
    }

    async fn release_at_time_limit(self: Arc<Self>) {
        let future_limit = || self.term.time_limit().filter(|limit| *limit > now());
        while let Some(limit) = future_limit() {
            tokio::time::sleep_until(limit).await;
        }
        self.term.end(LossReason::TimeOver);
        drop(self.take_nodes(true));
    }
}

async fn remove_claimed_items(claims: Vec<(Arc<Claim>, HeldNodes)>) -> Result<()> {
    let Some((first, nodes)) = claims.first() else {
        return Ok(());
    };
    let session = nodes.session();
    // `owners` has the claim to which each operation belongs.
    let (mut txn, mut owners) = (item_txn(session), Vec::new());
    for (claim, nodes) in &claims {
        // The term ends first, so that the deletion of the claim does not count as a loss.
        claim.term.end(LossReason::Released);
        let delete = nodes.session().delete(&claim.identity.path);
        txn = nodes.add_release_to_txn(txn).op(delete);
        if let Some(rest) = &claim.rest {
            txn = txn.op(nodes.session().create(&claim.identity.path, rest));
        }
        owners.resize(txn.len(), claim);
    }
    let items = Vec::from_iter(claims.iter().map(|(claim, _)| &claim.identity));
    let error = match commit_if_same(&first.identity.zk, txn, &items).await {
        Ok(true) => return Ok(()),
        Ok(false) => return Err(first.term.rejected_write_loss().into()),
        Err(error) => error,
    };
    let owner = error.txn_index().and_then(|index| owners.get(index));
    let owner = owner.unwrap_or(&first);
    let reason = match session.end() {
        Some(end) if error.outcome() == Outcome::NotApplied => LossReason::SessionEnded(end),
        _ if is_missing(&error) => LossReason::Removed,
        _ => {
            owner.shard.pause_item(&owner.name);
            return Err(error.into());
        }
    };
    Err(owner.term.to_lost(reason).into())
}
