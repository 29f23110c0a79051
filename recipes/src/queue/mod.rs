//! Queues. Each item goes to one of many consumers.
//!
//! A producer creates a sequential znode, so the names give the order of the items. A consumer
//! gets an item by a write that succeeds only once: it deletes the item, or it creates the item's
//! claim. A claim is ephemeral, so the item of a failed consumer returns to the queue.
//!
//! ```text
//!  <path>/queue-0000000017          an item; persistent
//!  <path>-claims/queue-0000000017   the claim of the consumer that works on it; ephemeral
//!  <path>-dead/queue-0000000017     an item that was delivered too often
//!  /.zk-markers/idle|<path>/…       the line of the idle consumers; ephemeral
//!  /.zk-markers/full|<path>/…       the line of the producers of a full queue; ephemeral
//! ```
//!
//! Curator and kazoo expect only items below `<path>`. The other directories are children `.zk-*`
//! only if the ACLs or the chroot allow nothing else.

mod consumer;
mod dead_items;
mod delivery;
mod idle_line;
mod into_item;
mod item_node;
mod items;
mod producer;
mod queues;
mod removal_task;
mod state;
mod unclaimed_items;

pub use delivery::{Deliveries, Delivery, DeliveryBatches};
pub use into_item::IntoItem;
pub use items::{ItemBatches, Items};
pub use queues::{DelayQueue, PriorityQueue, Queue};

pub use crate::layout::QueueFormat;

use std::time::Duration;

use zk_client::Raw;

use crate::error::Result;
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
        /// Sets the path of dead items. These are items that were delivered too often or cannot be
        /// decoded. Default: `<path>-dead`, or `<path>/.zk-dead` if the ACLs forbid that.
        dead(impl Into<String>) in Some: Option<String> = None;
        /// Sets how many times an item is delivered before it moves to the dead items. Counting
        /// costs one more write for each delivery. Default: no limit.
        deliveries_max(u32): Option<u32> = None;
        /// Sets how long a consumer may work on an item, unless it [extends](Delivery::extend) this
        /// time. After that, another consumer gets the item. Default: as long as its session lives.
        work_max(Duration): Option<Duration> = None, as "humantime_serde";
        /// Sets how long the consumers of this value and its clones skip an item that they did not
        /// acknowledge. The pause doubles with each failure of the item, up to one minute. Other
        /// items overtake the item, and other consumers can take it at once. Zero keeps the order
        /// instead, so that an item that always fails blocks its consumer. Default: `100ms`.
        redelivery_pause(Duration): Duration = Duration::from_millis(100), as "humantime_serde";
        /// Sets the number of items at which producers wait. Only producers that are not clones
        /// of each other can exceed it, if they count at the same time. Default: no limit.
        items_max(u32): Option<u32> = None;
        /// Sets how long a killed or paused client can delay the others in a line. Idle consumers
        /// all wake when items have been due for half of this time. A producer of a full queue
        /// leaves its line after this time, and watches the items itself. Default: `2s`.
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
