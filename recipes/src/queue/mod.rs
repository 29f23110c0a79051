//! Queues. Each item goes to one of many consumers.
//!
//! A producer creates a sequential znode, so the names give the order of the items. A consumer
//! gets an item by a write that succeeds only once: it deletes the item, or it creates the item's
//! claim. A claim is ephemeral, so the item of a failed consumer returns to the queue. After a
//! failed attempt, the consumer keeps the claim for a pause, so no other consumer gets the item.
//!
//! ```text
//!  <path>/queue-0000000017          an item; persistent
//!  <path>-claims/queue-0000000017   the claim of the consumer that works on it; ephemeral
//!  <path>-dead/queue-0000000017     a dead letter: an item that consumers have given up
//!  /.zk-markers/full|<path>/…       the line of the producers of a full queue; ephemeral
//! ```
//!
//! Curator and kazoo expect only items below `<path>`. The other directories are children `.zk-*`
//! only if the ACLs or the chroot allow nothing else.

mod acknowledgement;
mod claim;
mod claim_source;
mod consumer;
mod dead_items;
mod delivery;
mod failed_items;
mod into_item;
mod item_node;
mod items;
mod producer;
mod queues;
mod removal_task;
mod state;
mod unclaimed_items;
mod watched_children;
mod worker;

pub use dead_items::DeadLetter;
pub use delivery::{Deliveries, Delivery, DeliveryBatches};
pub use into_item::IntoItem;
pub use items::{ItemBatches, Items};
pub use queues::{DelayQueue, PriorityQueue, Queue};
pub use worker::Job;

pub use crate::layout::QueueFormat;

use std::time::Duration;

use zk_client::Raw;

use crate::error::Result;
use crate::job::SHUTDOWN_GRACE_DEFAULT;
use crate::support::arguments::{check_path, invalid_argument};
use crate::support::options::options;

options! {
    /// Options of a [`Queue`]. All clients of a queue must use the same format and the same paths.
    /// A limit of zero or an invalid path makes each operation fail with
    /// [`Error::InvalidArgument`](crate::Error::InvalidArgument).
    QueueOptions<C = Raw> {
        /// Sets the format of the names and the data of the items. Default: the format of Curator's
        /// `DistributedQueue`.
        format(QueueFormat): QueueFormat = QueueFormat::default();
        /// Sets the path of the claims. This is the `lockPath` of Curator's `QueueBuilder`.
        /// Default: `<path>-claims`, or `<path>/taken` in the format of kazoo's `LockingQueue`.
        claims(impl Into<String>) in Some: Option<String> = None;
        /// Sets the path of the dead letters. Default: `<path>-dead`, or `<path>/.zk-dead` if the
        /// ACLs forbid that.
        dead(impl Into<String>) in Some: Option<String> = None;
        /// Sets how many times an item is delivered before it becomes a dead letter. Counting
        /// costs one more write for each delivery. Default: no limit.
        deliveries_max(u32): Option<u32> = None;
        /// Sets how long a consumer may work on an item, unless it [extends](Delivery::extend) this
        /// time. After that, the attempt has failed. Default: as long as its session lives.
        work_max(Duration): Option<Duration> = None, as "humantime_serde";
        /// Sets how long an item waits after a failure, before any consumer gets it again. The
        /// pause doubles with each failure, up to one minute. With
        /// [`deliveries_max`](Self::deliveries_max), the failures of all consumers count. Other
        /// items overtake the item. Zero keeps the order instead, so that an item that always fails
        /// blocks its consumer. Default: `100ms`.
        redelivery_pause(Duration): Duration = Duration::from_millis(100), as "humantime_serde";
        /// Sets how long an item may have been due before a consumer that cannot decode it makes it
        /// a dead letter. Until then, such a consumer leaves the item to the others, which may run
        /// another version of the program. Default: one day.
        undecodable_age_max(Duration): Duration = Duration::from_secs(86_400), as "humantime_serde";
        /// Sets how long the running jobs of a [worker](Queue::work) may continue after its
        /// shutdown has begun. Default: `10s`.
        shutdown_grace(Duration): Duration = SHUTDOWN_GRACE_DEFAULT, as "humantime_serde";
        /// Sets the number of items at which producers wait. Only producers that are not clones
        /// of each other can exceed it, if they count at the same time. Default: no limit.
        items_max(u32): Option<u32> = None;
        /// Sets how long a killed or paused producer can delay the others that wait for room. A
        /// producer leaves their line after this time, and watches the items itself. Default: `2s`.
        line_wait_max(Duration): Duration = Duration::from_secs(2), as "humantime_serde";
    }
}

impl QueueOptions {
    fn check(&self, path: &str) -> Result<()> {
        check_path(path)?;
        for (name, other) in [("claims", &self.claims), ("dead", &self.dead)] {
            if let Some(other) = other
                && (check_path(other).is_err() || other == path || self.claims == self.dead)
            {
                return Err(invalid_argument(name, other, "an absolute path of its own"));
            }
        }

        let limits = [
            ("deliveries_max", self.deliveries_max == Some(0)),
            ("work_max", self.work_max == Some(Duration::ZERO)),
            ("items_max", self.items_max == Some(0)),
        ];
        match limits.into_iter().find(|(_, is_zero)| *is_zero) {
            Some((name, _)) => Err(invalid_argument(name, 0, "more than zero")),
            None => Ok(()),
        }
    }
}
