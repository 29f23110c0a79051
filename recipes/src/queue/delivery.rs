//! Consumers that work on an item before they remove it from the queue.
//!
//! ```text
//!  create the claim and a marker ─► read the item ─► work ─┬─► ack: delete all three together
//!                                                          └─► nack, drop: keep the item
//! ```
//!
//! The claim is an ephemeral znode with the name of the item. So one consumer has the item at a
//! time, and the item returns when the consumer's session ends. Later consumers use the same name,
//! so only the marker proves to the servers that the claim is still that of this consumer.

use std::ops::Deref;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;
use zk_client::{ErrorKind, Outcome, OwnedNode, Parents, SessionRef, Zxid};

use super::consumer::{Consumer, ItemChoice, on_task_failure};
use super::item_node::{ExpectedNode, ItemDecoder, ItemNode, commit_if_present, item_txn};
use super::state::{QueueState, is_missing};
use crate::error::{Error, LossReason, Result};
use crate::guard::Guard;
use crate::guard::held_nodes::HeldNodes;
use crate::guard::term::Term;
use crate::layout::child_path;
use crate::resource::Resource;
use crate::support::arguments::DURATION_MAX;
use crate::support::attempts::RetryExt;
use crate::support::clock::now;
use crate::support::stream::named_stream;

named_stream! {
    /// The items of a [`Queue`](crate::Queue), each claimed for this consumer. After an error, the
    /// stream pauses and continues, unless an argument is invalid or the client is closed. If you
    /// drop it, no item is lost.
    ///
    /// If you drop the future of `next` and keep the stream, an item can stay claimed for your next
    /// call. [`work_max`](crate::queue::QueueOptions::work_max) limits that time. The claim then
    /// counts as a delivery for [`deliveries_max`](crate::queue::QueueOptions::deliveries_max).
    Deliveries<T = Bytes> => Result<Delivery<T>>
}

named_stream! {
    /// The items of a [`Queue`](crate::Queue) in batches, each item claimed for this consumer. A
    /// batch has 1 to 1,000 items with the same priority, and [`Delivery::ack_all`] can acknowledge
    /// it in one request. The stream does not wait for a full batch. After a failure, the items
    /// come back one by one. In other respects, the stream behaves like [`Deliveries`].
    DeliveryBatches<T = Bytes> => Result<Vec<Delivery<T>>>
}

pub(super) fn stream_deliveries<T: Send + 'static>(
    consumer: Consumer,
    decode: ItemDecoder<T>,
) -> Deliveries<T> {
    let batches = stream_batches(consumer, decode, 1).map_ok(|batch| stream::iter(batch).map(Ok));
    Deliveries::new(batches.try_flatten())
}

pub(super) fn stream_batches<T: Send + 'static>(
    consumer: Consumer,
    decode: ItemDecoder<T>,
    count: usize,
) -> DeliveryBatches<T> {
    DeliveryBatches::new(
        consumer.into_stream(decode, count, |consumer, decode, count| {
            claim_batch(consumer, decode, count).boxed()
        }),
    )
}

/// Makes one attempt to claim at most `count` items. The result can be empty.
async fn claim_batch<T: Send + 'static>(
    consumer: &mut Consumer,
    decode: ItemDecoder<T>,
    count: usize,
) -> Result<Vec<Delivery<T>>> {
    consumer.queue().locate_claims().await?;
    let choice = consumer.wait_for_items(count).await?;
    let zk = consumer.queue().claims_handle();
    let session = zk.until_answered().live_session().await?;

    // A task makes the claims, so that their time limits begin even if nobody polls the stream. It
    // outlives the stream, so that it can release what the server has chosen.
    let queue = Arc::clone(consumer.queue());
    let has_names = matches!(choice, ItemChoice::Names(_));
    let task = tokio::spawn(queue.claim_items(session, choice, count, decode));
    let attempt = task.await.map_err(on_task_failure)??;
    if attempt.is_taken && attempt.errors.is_empty() {
        consumer.on_taken();
    } else if attempt.is_taken || has_names {
        consumer.on_named_attempt(&attempt.errors, false).await?;
    } else {
        consumer.on_empty_take();
    }

    let mut batch = Vec::new();
    for mut delivery in attempt.deliveries {
        delivery.is_delivered = true;
        match delivery.loss() {
            Some(lost) => warn!(path = delivery.path(), %lost, "skipping a lost claim"),
            None => batch.push(delivery),
        }
    }
    Ok(batch)
}

/// The result of one attempt to claim a batch.
struct ClaimAttempt<T> {
    /// Whether the server has chosen the items.
    is_taken: bool,
    deliveries: Vec<Delivery<T>>,
    /// The names of the items that the consumer did not get, with the reasons.
    errors: Vec<(String, zk_client::Error)>,
}

/// The znode for which a request has failed.
enum ClaimError {
    Claim(zk_client::Error),
    Item(Error),
}

impl QueueState {
    /// Claims the items that the server chooses, or those that the consumer has chosen.
    async fn claim_items<T>(
        self: Arc<Self>,
        session: SessionRef,
        choice: ItemChoice,
        count: usize,
        decode: ItemDecoder<T>,
    ) -> Result<ClaimAttempt<T>> {
        let (names, taken) = match choice {
            ItemChoice::Take(prefix) => {
                let taken = self.take_claims(&session, prefix, count).await?;
                let names = taken.iter().map(|claim| claim.created().name().to_owned());
                (names.collect(), taken)
            }
            ItemChoice::Names(names) => (names, Vec::new()),
        };
        let is_taken = !taken.is_empty();

        let mut taken = taken.into_iter();
        let mut claims = Vec::new();
        for name in &names {
            claims.push(self.claim_item(&session, name, taken.next(), &decode));
        }
        let results = join_all(claims).await;

        let mut deliveries = Vec::new();
        let mut errors = Vec::new();
        let mut refusal = None;
        for (name, result) in names.into_iter().zip(results) {
            match result {
                Ok(delivery) => deliveries.extend(delivery),
                Err(ClaimError::Claim(error)) if affects_all_claims(&error) => {
                    refusal = Some(error)
                }
                Err(ClaimError::Claim(error) | ClaimError::Item(Error::Client(error))) => {
                    errors.push((name, error));
                }
                Err(ClaimError::Item(error)) => return Err(error),
            }
        }
        // A quota may have room for a part of the batch. Its acknowledgement makes more room.
        match refusal {
            Some(error) if deliveries.is_empty() => Err(error.into()),
            _ => Ok(ClaimAttempt {
                is_taken,
                deliveries,
                errors,
            }),
        }
    }

    /// Lets the server claim the oldest items. The result is empty if it cannot.
    async fn take_claims(
        &self,
        session: &SessionRef,
        prefix: String,
        count: usize,
    ) -> zk_client::Result<Vec<OwnedNode>> {
        // The length of a negative sequence number.
        const SEQUENCE_BYTES_MAX: usize = 11;
        let count = count.min(self.batch_items_max(prefix.len() + SEQUENCE_BYTES_MAX));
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
    async fn claim_item<T>(
        self: &Arc<Self>,
        session: &SessionRef,
        name: &str,
        taken: Option<OwnedNode>,
        decode: &ItemDecoder<T>,
    ) -> Result<Option<Delivery<T>>, ClaimError> {
        let claim = async {
            if let Some(claim) = taken {
                return Ok(claim);
            }
            let create = session.create(child_path(&self.claims_path(), name), "");
            create
                .ephemeral()
                .parents(Parents::Persistent)
                .owned()
                .await
        };
        let nodes = HeldNodes::with_fence_marker(Resource::Item, session, claim).await;
        let nodes = nodes.map_err(ClaimError::Claim)?;

        let read = self.read_and_count_delivery(session, name, decode).await;
        match read.map_err(ClaimError::Item)? {
            Some(item_node) => Ok(Some(Delivery::new(self, nodes, item_node))),
            None => Ok(None),
        }
    }

    /// Reads a claimed item. Counts the delivery only if the number of deliveries has a limit.
    async fn read_and_count_delivery<T>(
        &self,
        session: &SessionRef,
        name: &str,
        decode: &ItemDecoder<T>,
    ) -> Result<Option<ItemNode<T>>> {
        let Some(item_node) = self.read_item_node(session, name, decode).await? else {
            return Ok(None);
        };
        if self.options.deliveries_max.is_none() {
            return Ok(Some(item_node));
        }

        // Writing the same data again increases the version of the znode, which counts the
        // delivery. Other libraries are not affected.
        let path = self.item_path(name);
        let stat = item_node.node.stat;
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

/// An item that this consumer has claimed. It dereferences to a [`Term`], which shows whether the
/// claim is still valid. Dropping the delivery acts like [`nack`](Self::nack).
///
/// ```
/// # use zk_recipes::{queue::*, *};
/// # zk_testkit::run_example(async |zk, _| {
/// let queue = Queue::new(&zk, "/jobs");
/// queue.put("resize 17").await?;
/// let job: Delivery = queue.deliveries().next().await.unwrap()?;
/// job.run(async { println!("{:?}", job.item()) }).await?;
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

impl<T> Delivery<T> {
    /// Delivers the first item of a claimed znode, and starts its time limit.
    fn new(queue: &Arc<QueueState>, nodes: HeldNodes, item_node: ItemNode<T>) -> Self {
        let ItemNode { name, node, items } = item_node;
        let options = &queue.options;
        let mut items = items.into_iter();
        let item = items.next().expect("a znode has at least one item");
        let rest = match items.len() {
            0 => None,
            count => Some(options.format.keep_last_items(node.data, count)),
        };
        let claim = Arc::new(Claim {
            queue: Arc::clone(queue),
            name,
            item_czxid: node.stat.czxid,
            rest,
            term: nodes.term().observe(),
            nodes: Mutex::new(Some(nodes)),
        });

        let mut time_limit_task = None;
        if let Some(work_max) = options.work_max {
            claim
                .term
                .set_time_limit(now() + work_max.min(DURATION_MAX));
            let runtime = queue.zk.session_runtime();
            let task = runtime.spawn(Arc::clone(&claim).release_at_time_limit());
            time_limit_task = Some(AbortOnDropHandle::new(task));
        }
        Self {
            claim,
            item,
            earlier_deliveries: node.stat.version.cast_unsigned(),
            is_delivered: false,
            _time_limit_task: time_limit_task,
        }
    }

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
            let extended = now() + time.min(DURATION_MAX);
            *limit = extended.max(*limit);
        }
    }

    /// Acknowledges that the work is done, and removes the item from the queue.
    ///
    /// # Errors
    /// [`Error::Lost`](crate::Error::Lost) if the claim is no longer valid. Another consumer may
    /// work on the item or may have removed it. The outcome is [unknown](Outcome::Unknown) only if
    /// the session ends before a server has replied, or if a reply is lost on a full quota.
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
        let removal =
            tokio::spawn(async move { remove_claimed_items(&claims, RestWrite::Recreate).await });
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

/// The part of a delivery that the task for its time limit shares.
#[derive(Debug)]
struct Claim {
    queue: Arc<QueueState>,
    name: String,
    item_czxid: Zxid,
    /// The other items of a znode from Curator's `putMulti`.
    rest: Option<Bytes>,
    term: Term,
    /// The claim and its marker. `None` after the release or the acknowledgement has begun.
    nodes: Mutex<Option<HeldNodes>>,
}

impl Claim {
    /// Returns the znodes to the first caller. If the work has failed, the item's pause begins now,
    /// before a consumer can see the deletion of the claim.
    fn take_nodes(&self, has_failed: bool) -> Option<HeldNodes> {
        let mut nodes = self.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        if nodes.is_some() && has_failed && !self.queue.options.redelivery_pause.is_zero() {
            self.queue.pause_item(&self.name);
        }
        nodes.take()
    }

    /// Returns the item when its time is over. The consumer may extend that time meanwhile.
    async fn release_at_time_limit(self: Arc<Self>) {
        let future_limit = || self.term.time_limit().filter(|limit| *limit > now());
        while let Some(limit) = future_limit() {
            tokio::time::sleep_until(limit).await;
        }
        self.term.end(LossReason::TimeOver);
        drop(self.take_nodes(true));
    }
}

/// How an acknowledgement keeps the other items of a znode from Curator's `putMulti`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RestWrite {
    /// The count of the deliveries begins again. This needs the right to add items.
    Recreate,
    Overwrite,
}

/// Deletes the items, their claims and their markers in one transaction.
async fn remove_claimed_items(
    claims: &[(Arc<Claim>, HeldNodes)],
    rest_write: RestWrite,
) -> Result<()> {
    let Some((first, nodes)) = claims.first() else {
        return Ok(());
    };
    let session = nodes.session();
    let zk = session.until_answered();
    let mut txn = item_txn(&zk);
    let mut items = Vec::new();
    // The claim to which each operation belongs.
    let mut owners = Vec::new();
    for (claim, nodes) in claims {
        // The term ends first, so that the deletion of the claim does not count as a loss.
        claim.term.end(LossReason::Released);
        let path = claim.queue.item_path(&claim.name);
        txn = nodes.add_release_to_txn(txn);
        txn = match (&claim.rest, rest_write) {
            (None, _) => txn.op(nodes.session().delete(&path)),
            (Some(rest), RestWrite::Overwrite) => txn.op(nodes.session().set(&path, rest)),
            (Some(rest), RestWrite::Recreate) => {
                let acl = nodes.session().read_acl_for_move(&path).await?;
                let create = nodes.session().create(&path, rest).acl(acl);
                txn.op(nodes.session().delete(&path)).op(create)
            }
        };
        owners.resize(txn.len(), claim);
        items.push(ExpectedNode::new(nodes.session(), path, claim.item_czxid));
    }

    let error = match commit_if_present(&zk, txn, &items).await {
        Ok(true) => return Ok(()),
        Ok(false) => return Err(first.term.rejected_write_loss().into()),
        Err(Error::Client(error)) => error,
        Err(error) => return Err(error),
    };

    let owner = error.txn_index().and_then(|index| owners.get(index));
    let owner = owner.unwrap_or(&first);
    let may_overwrite = owner.rest.is_some() && rest_write == RestWrite::Recreate;
    if may_overwrite && error.kind() == ErrorKind::NoAuth {
        return Box::pin(remove_claimed_items(claims, RestWrite::Overwrite)).await;
    }
    let reason = match session.end() {
        Some(end) if error.outcome() == Outcome::NotApplied => LossReason::SessionEnded(end),
        _ if is_missing(&error) => LossReason::Removed,
        _ => {
            owner.queue.pause_item(&owner.name);
            return Err(error.into());
        }
    };
    Err(owner.term.to_lost(reason).into())
}
