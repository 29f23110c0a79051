//! How a producer adds items.
//!
//! An item is a sequential znode. A consumer may remove it at once, so a producer that has lost the
//! reply cannot search for it. Each put therefore uses [`Txn::commit_once`].
//!
//! With [`max_items`](super::QueueOptions::max_items), the producer counts the items first, and
//! waits while there are too many. The servers cannot check that number in a transaction, so only
//! a local lock keeps two puts from using the same room.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;
use zk_client::{Acl, Handle, Txn};

use super::state::{QueueState, count_children, is_missing};
use crate::error::Result;
use crate::layout::{QueueFormat, Rank};
use crate::lock::lock_queue::wait_for_children;
use crate::support::arguments::invalid_argument;
use crate::support::attempts::RetryExt;
use crate::support::clock::now;
use crate::support::task::on_task_failure;

impl QueueState {
    /// Adds a znode for each entry, all in one transaction.
    pub(super) async fn put(self: &Arc<Self>, nodes: Vec<(Rank, Bytes)>) -> Result<()> {
        self.put_with(self.zk.acl(), nodes).await
    }

    /// Like [`put`](Self::put), with another ACL.
    pub(super) async fn put_with(
        self: &Arc<Self>,
        acl: &[Acl],
        nodes: Vec<(Rank, Bytes)>,
    ) -> Result<()> {
        self.options.check(&self.path)?;
        let zk = self.zk.retrying();
        let count = nodes.len();
        let mut txn = zk.txn();
        for (rank, data) in nodes {
            let prefix = self.item_path(&self.name_prefix(rank)?);
            txn = txn.op(zk.create(prefix, data).acl(acl).sequential());
        }
        self.commit_when_items_fit(txn, count).await
    }

    /// Waits until the queue has room for `count` items, and then commits `txn` exactly once.
    pub(crate) async fn commit_when_items_fit(
        self: &Arc<Self>,
        txn: Txn,
        count: usize,
    ) -> Result<()> {
        let Some(max_items) = self.options.max_items.filter(|_| count > 0) else {
            return self.add_items(txn).await;
        };
        let Some(others_max) = (max_items as usize).checked_sub(count) else {
            let expected = "no more than the queue may hold; add them in smaller batches";
            return Err(invalid_argument("items", count, expected));
        };
        self.add_items_when_they_fit(txn, others_max).await
    }

    /// The part of an item's name before its sequence number.
    fn name_prefix(&self, rank: Rank) -> Result<String> {
        let format = self.options.format;
        format.prefix(rank).ok_or_else(|| match rank {
            Rank::Priority(priority) => invalid_argument("priority", priority, PRIORITIES),
            _ => invalid_argument("format", format, "Curator for a delay queue"),
        })
    }

    /// Waits until the queue has at most `others_max` items, and then commits `txn`.
    async fn add_items_when_they_fit(self: &Arc<Self>, txn: Txn, others_max: usize) -> Result<()> {
        // The task whose put has just succeeded would otherwise be the first to find room again.
        let start = now();
        let wait_max = self.options.line_wait_max;
        let _turn = timeout(wait_max, self.zk.wait_for_write_turn(&self.items_path())).await;
        let try_add = || async {
            // A task holds the lock, so that a put that nobody polls does not block the others.
            let task = tokio::spawn(Arc::clone(self).try_add_items(txn.clone(), others_max));
            AbortOnDropHandle::new(task)
                .await
                .map_err(on_task_failure)?
        };
        if try_add().await? {
            return Ok(());
        }

        let add_when_there_is_room = async {
            let time_left = wait_max.saturating_sub(now() - start);
            let _first_position = self.wait_in_producer_line(time_left).await;
            loop {
                self.wait_for_room(others_max).await?;
                if try_add().await? {
                    return Ok(());
                }
            }
        };
        tokio::select! {
            biased;
            result = add_when_there_is_room => result,
            never = self.warn_about_long_wait() => match never {},
        }
    }

    /// An operator who deletes a delayed job makes room too.
    async fn wait_for_room(&self, others_max: usize) -> Result<()> {
        let zk = self.zk.until_answered();
        let mut directories = vec![self.items_path()];
        directories.extend(self.delayed_path.clone());
        wait_for_children(&zk, &directories, || self.has_at_most(&zk, others_max)).await
    }

    async fn warn_about_long_wait(&self) -> Infallible {
        sleep(PUT_WAIT_BEFORE_WARNING).await;
        warn!(
            path = self.path,
            limit = self.options.max_items,
            "a put has waited for 10 s, because the queue is full; check that its consumers run, \
             and that they do not wait for room in their own queue"
        );
        pending().await
    }

    /// Returns `false` if the queue has more than `others_max` items.
    async fn try_add_items(self: Arc<Self>, txn: Txn, others_max: usize) -> Result<bool> {
        let zk = self.zk.retrying();
        let _lock = match self.put_lock.try_lock() {
            Ok(lock) => lock,
            Err(_) => {
                // Without this request, the timeouts of the waiting puts would add up.
                if !self.has_at_most(&zk, others_max).await? {
                    return Ok(false);
                }
                self.put_lock.lock().await
            }
        };

        if !self.has_at_most(&zk, others_max).await? {
            return Ok(false);
        }
        self.add_items(txn).await?;
        Ok(true)
    }

    /// Commits `txn`, and creates the directory if it is missing.
    async fn add_items(&self, txn: Txn) -> Result<()> {
        loop {
            match txn.commit_once_without_results().await {
                Ok(()) => return Ok(()),
                Err(error) if is_missing(&error) => self.create_directories().await?,
                Err(error) => return Err(error.into()),
            }
        }
    }

    async fn create_directories(&self) -> Result<()> {
        let options = &self.options;
        self.zk.retrying().ensure(self.items_path()).await?;
        if let Some(delayed) = &self.delayed_path {
            self.zk.retrying().ensure(delayed).await?;
        }
        // kazoo's producers create this directory too, so its consumers need no right to do so.
        if options.format == QueueFormat::KazooLocking && options.claims.is_none() {
            let zk = self.claims_handle().retrying();
            zk.ensure(self.claims_path()).await?;
        }
        Ok(())
    }

    async fn has_at_most(&self, zk: &Handle, items: usize) -> Result<bool> {
        let mut count = self.count_items(zk, LISTED_FOR_PUT_MAX).await?;
        if let Some(delayed) = &self.delayed_path {
            count += count_children(zk, delayed).await?;
        }
        Ok(count <= items)
    }
}

const PUT_WAIT_BEFORE_WARNING: Duration = Duration::from_secs(10);

const PRIORITIES: &str = "the format Curator, or 0 to 999 in a format of kazoo";

/// The longest list that a producer reads to distinguish items from other children.
const LISTED_FOR_PUT_MAX: usize = 100;
