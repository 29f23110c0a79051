//! Queues. Each item goes to one of many consumers.
//!
//! A producer creates a sequential znode, so the names give the order of the items. A consumer
//! gets an item by a write that succeeds only once: it deletes the item, or it creates the item's
//! claim. A claim is ephemeral, so the item of a failed consumer returns to the queue.
//!
//! These queues store nothing about failures. [`JobQueue`](crate::JobQueue) has retries with a
//! backoff, and dead letters.
//!
//! ```text
//!  <path>/queue-0000000017          an item; persistent
//!  <path>-claims/queue-0000000017   the claim of the consumer that works on it; ephemeral
//!  /.zk-markers/full|<path>/…       the line of the producers of a full queue; ephemeral
//! ```
//!
//! Curator and kazoo expect only items below `<path>`. The claims are in the child `.zk-claims`
//! only if the ACLs or the chroot allow nothing else.

mod acknowledgement;
mod admission;
mod claim;
mod claim_check;
mod claim_delay;
mod claim_protection;
pub(crate) mod claim_source;
pub(crate) mod consumer;
mod consumer_directories;
mod delivery;
mod due_clock;
pub(crate) mod failed_items;
mod into_item;
pub(crate) mod item_node;
mod items;
pub(crate) mod producer;
mod put_back;
mod queues;
mod removal_task;
mod skipped_items;
pub(crate) mod state;
mod unclaimed_items;
pub(crate) mod watched_children;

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
        /// Sets how long a consumer may work on an item, unless it [extends](Delivery::extend) this
        /// time. After this timeout, the delivery counts as failed, and the item returns to the
        /// queue. Default: as long as its session lives.
        timeout(Duration): Option<Duration> = None, as "humantime_serde";
        /// Sets how long a consumer skips an item on which its work has failed, or which it cannot
        /// decode. This backoff doubles with each failure, up to one minute. Other items overtake
        /// the item, and other consumers can get it at once. Zero keeps the order instead, so that
        /// a poison message blocks its consumer. Default: `100ms`.
        backoff(Duration): Duration = Duration::from_millis(100), as "humantime_serde";
        /// Sets the number of items at which producers wait. A queue value and its clones keep this
        /// limit exactly. Separate producers that count the items at the same time can exceed it
        /// by one call each. Default: no limit.
        max_items(u32): Option<u32> = None;
        /// Sets how long a killed or paused producer can delay the others that wait for room. A
        /// producer leaves their line after this time, and watches the items itself. Only tests
        /// change it, so that they do not depend on the speed of the machine.
        #[doc(hidden)]
        line_wait_max(Duration): Duration = Duration::from_secs(2), with serde(skip);
    }
}

impl QueueOptions {
    fn check(&self, path: &str) -> Result<()> {
        check_path(path)?;
        if let Some(claims) = &self.claims
            && (check_path(claims).is_err() || claims == path)
        {
            return Err(invalid_argument(
                "claims",
                claims,
                "an absolute path of its own",
            ));
        }

        let limits = [
            ("timeout", self.timeout == Some(Duration::ZERO)),
            ("max_items", self.max_items == Some(0)),
        ];
        match limits.into_iter().find(|(_, is_zero)| *is_zero) {
            Some((name, _)) => Err(invalid_argument(name, 0, "more than zero")),
            None => Ok(()),
        }
    }
}
