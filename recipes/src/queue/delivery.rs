//! Consumers that work on an item before they remove it from the queue.
//!
//! ```text
//!  claim the item ─► read it ─► work ─┬─► ack: delete the item and its claim together
//!                                     ├─► nack, drop: keep the item, and skip it for a backoff
//!                                     └─► release: keep the item
//! ```

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::ready;
use futures::{StreamExt, TryStreamExt, stream};

use super::acknowledgement::acknowledge;
use super::claim::{ClaimOwner, ClaimedItem};
use super::claim_source::{ClaimSource, ClaimedNode};
use super::consumer::consume;
use super::item_node::ItemDecoder;
use super::state::QueueState;
use crate::error::Result;
use crate::guard::Guard;
use crate::guard::term::Term;
use crate::support::stream::named_stream;

named_stream! {
    /// The items of a [`Queue`](crate::Queue), each claimed for this consumer. After an error, the
    /// stream retries with a backoff, unless an argument is invalid or the client is closed. If you
    /// drop it, no item is lost.
    ///
    /// If you drop the future of `next` and keep the stream, as in a `select!`, an item can stay
    /// claimed for your next call. After one second, it is [released](Delivery::release).
    Deliveries<T = Bytes> => Result<Delivery<T>>
}

named_stream! {
    /// The items of a [`Queue`](crate::Queue) in batches, each item claimed for this consumer. A
    /// batch has 1 to 1,000 items with the same priority, and [`Delivery::ack_all`] can acknowledge
    /// it in one request. The stream does not wait for a full batch. An item on which this consumer
    /// has failed comes back in a batch of its own. In other respects, the stream behaves like
    /// [`Deliveries`].
    DeliveryBatches<T = Bytes> => Result<Vec<Delivery<T>>>
}

pub(super) fn stream_deliveries<T: Send + 'static>(
    queue: &Arc<QueueState>,
    decode: ItemDecoder<T>,
) -> Deliveries<T> {
    let batches = stream_batches(queue, decode, 1).map_ok(|batch| stream::iter(batch).map(Ok));
    Deliveries::new(batches.try_flatten())
}

pub(super) fn stream_batches<T: Send + 'static>(
    queue: &Arc<QueueState>,
    decode: ItemDecoder<T>,
    count: usize,
) -> DeliveryBatches<T> {
    let state = Arc::clone(queue);
    let convert = move |ClaimedNode {
                            name, node, claim, ..
                        }| {
        let item_node = state.decode_item_node(name, node, &decode)?;
        Some(ClaimedItem::new(&state, claim, item_node))
    };
    let source = ClaimSource::new(queue, true, Arc::new(convert));
    let batches = consume(queue, source, count);
    let batches = batches.map_ok(|items| Vec::from_iter(items.into_iter().filter_map(collect)));
    DeliveryBatches::new(batches.try_filter(|batch| ready(!batch.is_empty())))
}

/// Hands an item to the application, unless its claim has ended in the stream.
fn collect<T>(ClaimedItem { mut claim, item }: ClaimedItem<T>) -> Option<Delivery<T>> {
    let is_held = claim.collect();
    claim.is_failure_if_dropped = is_held;
    is_held.then_some(Delivery { claim, item })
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
#[must_use = "the attempt has failed when this is dropped"]
pub struct Delivery<T = Bytes> {
    pub(super) claim: ClaimOwner,
    pub(super) item: T,
}

impl<T> Delivery<T> {
    /// The item.
    #[must_use]
    pub const fn item(&self) -> &T {
        &self.item
    }

    /// Allows this consumer to work on the item for another `time`, starting now. Without
    /// [`timeout`](crate::queue::QueueOptions::timeout) there is no limit, and this has no
    /// effect.
    pub fn extend(&self, time: Duration) {
        self.claim.term.extend_time_limit(time);
    }

    /// Acknowledges that the work is done, and removes the item from the queue.
    ///
    /// # Errors
    /// [`Error::Lost`](crate::Error::Lost) if the claim is no longer valid. Another consumer may
    /// work on the item or may have removed it. The outcome is
    /// [unknown](zk_client::Outcome::Unknown) only if the session ends before a server has replied,
    /// or if a reply is lost on a full quota.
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
    /// [`Error::Client`](crate::Error::Client) with
    /// [`RequestTooLong`](zk_client::ErrorKind::RequestTooLong) if thousands of deliveries do not
    /// fit into one request.
    ///
    /// # Cancel safety
    /// If you drop the future, either all items are removed or other consumers get them.
    pub async fn ack_all(mut deliveries: Vec<Self>) -> Result<()> {
        let mut claims = Vec::new();
        for Self { claim, .. } in &mut deliveries {
            // The work is done, so the consumer need not back off from the item if the
            // acknowledgement fails.
            claim.is_failure_if_dropped = false;
            claims.push(Arc::clone(claim));
        }
        acknowledge(claims).await
    }

    /// Reports that the attempt has failed. Other consumers can get the item at once. This queue
    /// value and its clones skip the item for a [backoff](crate::queue::QueueOptions::backoff). A
    /// poison message, which always fails, stays in the queue.
    ///
    /// # Errors
    /// [`Error::Client`](crate::Error::Client) if a server refuses the deletion of the claim.
    ///
    /// # Cancel safety
    /// If you drop the future, the client still gives the item back.
    pub async fn nack(self) -> Result<()> {
        self.claim.record_failure();
        self.claim.release().await
    }

    /// Gives the item back without reporting a failure, so that no backoff applies. Use this when
    /// the consumer shuts down.
    ///
    /// # Errors
    /// As [`nack`](Self::nack).
    ///
    /// # Cancel safety
    /// As [`nack`](Self::nack).
    pub async fn release(self) -> Result<()> {
        self.claim.release().await
    }
}

impl<T: Send> Guard for Delivery<T> {
    async fn release(self) -> Result<()> {
        Self::release(self).await
    }
}

impl<T> Deref for Delivery<T> {
    type Target = Term;

    fn deref(&self) -> &Term {
        &self.claim.term
    }
}
