//! `zk queue`: plain queues for shell scripts.

use std::time::Duration;

use clap::{Subcommand, ValueEnum};
use serde_json::json;
use zk_recipes::queue::{QueueFormat, QueueOptions};
use zk_recipes::{DelayQueue, PriorityQueue, Queue};

use crate::error::Result;
use crate::output::{ItemOutput, Printer};
use crate::parse::parse_duration;
use crate::session::CliSession;

/// The commands for queues.
#[derive(Debug, Subcommand)]
pub(crate) enum QueueVerb {
    /// Add an item
    Put {
        /// Deliver items with a lower number first, as Curator's DistributedPriorityQueue
        #[arg(long, allow_negative_numbers = true, value_name = "N")]
        priority: Option<i32>,
        /// Deliver the item after this time, as Curator's DistributedDelayQueue
        #[arg(long, value_parser = parse_duration, value_name = "D", conflicts_with = "priority")]
        delay: Option<Duration>,
        /// The format of the queue
        #[arg(long, default_value = "curator")]
        format: QueueFormatArg,
        /// The queue
        path: String,
        /// The item
        item: String,
    },
    /// Wait for items, and print and remove them
    ///
    /// A pipe or a file gets the exact bytes of each item, and a line end. With --json, an item
    /// that is not UTF-8 is in the field item_base64.
    Take {
        /// How many items to take
        #[arg(long, default_value = "1", value_name = "N")]
        count: u32,
        /// Remove each item before printing it, for queues whose other consumers do the same
        #[arg(long)]
        remove_first: bool,
        /// The format of the queue
        #[arg(long, default_value = "curator")]
        format: QueueFormatArg,
        /// The queue
        path: String,
    },
}

/// The program whose queue it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum QueueFormatArg {
    Curator,
    Simple,
    Kazoo,
    KazooLocking,
}

impl From<QueueFormatArg> for QueueFormat {
    fn from(format: QueueFormatArg) -> Self {
        match format {
            QueueFormatArg::Curator => Self::Curator,
            QueueFormatArg::Simple => Self::Simple,
            QueueFormatArg::Kazoo => Self::Kazoo,
            QueueFormatArg::KazooLocking => Self::KazooLocking,
        }
    }
}

pub(crate) async fn run_queue_verb(session: &CliSession, out: Printer, verb: QueueVerb) -> Result {
    match verb {
        QueueVerb::Put {
            priority,
            delay,
            format,
            path,
            item,
        } => {
            let (zk, options) = (
                session.chroot_handle(),
                QueueOptions::default().format(format.into()),
            );
            match (priority, delay) {
                (Some(priority), _) => {
                    let queue = PriorityQueue::with_options(zk, &*path, options);
                    queue.put(priority, item).await?;
                }
                (None, Some(delay)) => {
                    let queue = DelayQueue::with_options(zk, &*path, options);
                    queue.put_after(delay, item).await?;
                }
                (None, None) => Queue::with_options(zk, &*path, options).put(item).await?,
            }
            Ok(out.print_if_json(json!({ "queue": path }))?)
        }
        QueueVerb::Take {
            count,
            remove_first,
            format,
            path,
        } => {
            let queue = open_queue(session, path, format);
            let mut items = queue.items();
            let mut deliveries = queue.deliveries();
            for _ in 0..count {
                if remove_first {
                    let item = items.next().await.ok_or(zk_recipes::Error::Stopped)??;
                    out.print(&ItemOutput(&item))?;
                    continue;
                }
                let delivery = deliveries.next().await;
                let delivery = delivery.ok_or(zk_recipes::Error::Stopped)??;
                out.print(&ItemOutput(delivery.item()))?;
                delivery.ack().await?;
            }
            Ok(())
        }
    }
}

fn open_queue(session: &CliSession, path: String, format: QueueFormatArg) -> Queue {
    let options = QueueOptions::default().format(format.into());
    Queue::with_options(session.chroot_handle(), path, options)
}
