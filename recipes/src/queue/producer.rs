//! How a producer adds items.
//!
//! An item is a sequential znode. A consumer may remove it at once, so a producer that has lost the
//! reply cannot search for it. Each put therefore uses [`Txn::commit_once`].
//!
//! With [`max_items`](super::QueueOptions::max_items), the producer counts the items first, and
//! waits while there are too many. A local lock keeps two puts from using the same room. The puts
//! that wait for it share one count: see [`admission`](super::admission).

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::future::try_join;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;
use zk_client::__private::StatCondition;
use zk_client::ops::TxnOp;
use zk_client::{Acl, ErrorKind, Handle, Outcome, Txn};
use zk_proto::inheritance::AclRole;

use super::admission::RoomCount;
use super::state::{QueueState, count_children, is_missing};
use crate::error::{Error, Result};
use crate::layout::{QueueFormat, Rank, parse_job_time};
use crate::lock::lock_queue::wait_for_children;
use crate::support::arguments::invalid_argument;
use crate::support::attempts::RetryExt;
use crate::support::clock::{now, try_read_ensemble_clock, wall_clock_now};
use crate::support::task::on_task_failure;

/// The znodes that a transaction adds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NewItems {
    pub(crate) count: usize,
    /// Whether they are in the directory of the delayed jobs.
    pub(crate) are_delayed_jobs: bool,
}

impl NewItems {
    pub(crate) const fn ready(count: usize) -> Self {
        let are_delayed_jobs = false;
        Self {
            count,
            are_delayed_jobs,
        }
    }
}

impl QueueState {
    /// The time at which a delay begins. It is the later one of this host's time and the
    /// ensemble's, so that no single wrong clock shortens the delay.
    pub(super) async fn read_start_of_delay(&self) -> Result<SystemTime> {
        self.options.check(&self.path)?;
        let ensemble_time = try_read_ensemble_clock(&self.zk.retrying()).await?;
        let own_time = wall_clock_now();
        Ok(ensemble_time.map_or(own_time, |time| time.max(own_time)))
    }

    /// Adds a znode for each entry, all in one transaction.
    pub(super) async fn put(self: &Arc<Self>, nodes: Vec<(Rank, Bytes)>) -> Result<()> {
        let acl = self.zk.acl_for(AclRole::Item);
        let put = self.put_with(&acl, nodes);
        if self.must_offer_claims() {
            return Box::pin(self.put_and_offer_claims(put)).await;
        }
        put.await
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
        self.commit_when_items_fit(txn, NewItems::ready(count))
            .await
    }

    /// Waits until the queue has room for the items, and then commits `txn` exactly once.
    pub(crate) async fn commit_when_items_fit(
        self: &Arc<Self>,
        txn: Txn,
        items: NewItems,
    ) -> Result<()> {
        let count = items.count;
        let Some(max_items) = self.options.max_items.filter(|_| count > 0) else {
            return self.add_items(txn).await;
        };
        if count > max_items as usize {
            let expected = "no more than the queue may hold; add them in smaller batches";
            return Err(invalid_argument("items", count, expected));
        }
        let mut may_share_count = true;
        loop {
            let added = self.add_items_when_admitted(txn.clone(), items, may_share_count);
            if added.await? {
                return Ok(());
            }
            may_share_count = false;
        }
    }

    /// The part of an item's name before its sequence number.
    fn name_prefix(&self, rank: Rank) -> Result<String> {
        let format = self.options.format;
        format.prefix(rank).ok_or_else(|| match rank {
            Rank::Priority(priority) => invalid_argument("priority", priority, PRIORITIES),
            _ => invalid_argument("format", format, "Curator for a delay queue"),
        })
    }

    /// Commits `txn` as soon as this put or another one has found room for its items. Returns
    /// `false` if the server has not confirmed the count of the other put.
    async fn add_items_when_admitted(
        self: &Arc<Self>,
        txn: Txn,
        items: NewItems,
        may_share_count: bool,
    ) -> Result<bool> {
        let (ticket, admitted) = self.waiting_puts.enqueue(items.count, may_share_count);
        let queue = Arc::clone(self);
        // Tasks hold the lock, so that a put that nobody polls does not block the others.
        let mut commit = AbortOnDropHandle::new(tokio::spawn(async move {
            let admission = admitted.await.map_err(|_| Error::Stopped)?;
            match admission.shared_count {
                Some(room) if !txn.is_empty() => queue.add_items_if_free(txn, items, room).await,
                _ => queue.add_items(txn).await.map(|()| true),
            }
        }));
        tokio::select! {
            biased;
            committed = &mut commit => return committed.map_err(on_task_failure)?,
            Err(error) = self.find_room(ticket.number, items.count) => if ticket.withdraw() {
                return Err(error);
            },
        }
        commit.await.map_err(on_task_failure)?
    }

    /// Waits until a put is admitted, and then keeps its turn until the caller drops the future.
    async fn find_room(self: &Arc<Self>, ticket: u64, count: usize) -> Result<Infallible> {
        // The task whose put has just succeeded would otherwise be the first to find room again.
        let start = now();
        let wait_max = self.options.line_wait_max;
        let _turn = timeout(wait_max, self.zk.wait_for_write_turn(&self.items_path())).await;
        let try_admit = || async {
            if self.waiting_puts.is_waiting(ticket) {
                let task = tokio::spawn(Arc::clone(self).admit_puts(ticket, count));
                let task = AbortOnDropHandle::new(task);
                task.await.map_err(on_task_failure)??;
            }
            Result::<_>::Ok(!self.waiting_puts.is_waiting(ticket))
        };
        if try_admit().await? {
            return pending().await;
        }

        let admit_when_there_is_room = async {
            let time_left = wait_max.saturating_sub(now() - start);
            let first_position = self.wait_in_producer_line(time_left).await;
            loop {
                self.wait_for_room(count).await?;
                if try_admit().await? {
                    return Result::<_>::Ok(first_position);
                }
            }
        };
        let _first_position = tokio::select! {
            biased;
            admitted = admit_when_there_is_room => admitted?,
            never = self.warn_about_long_wait() => match never {},
        };
        pending().await
    }

    /// An operator who deletes a delayed job makes room too.
    async fn wait_for_room(&self, count: usize) -> Result<()> {
        let zk = self.zk.until_answered();
        let mut directories = vec![self.items_path()];
        directories.extend(self.delayed_path.clone());
        let has_room = || async { Ok(self.count_room(&zk, count).await?.free_items >= count) };
        wait_for_children(&zk, &directories, has_room).await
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

    /// Counts the items. If `count` more fit, this admits the ticket's put, and further ones.
    async fn admit_puts(self: Arc<Self>, ticket: u64, count: usize) -> Result<()> {
        let zk = self.zk.retrying();
        let room = &self.waiting_puts.room;
        let lock = match Arc::clone(room).try_lock_owned() {
            Ok(lock) => lock,
            Err(_) => {
                // Without this request, the timeouts of the waiting puts would add up.
                if self.count_room(&zk, count).await?.free_items < count {
                    return Ok(());
                }
                Arc::clone(room).lock_owned().await
            }
        };
        let room = self.count_room(&zk, count).await?;
        self.waiting_puts.admit(ticket, room, lock);
        Ok(())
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

    /// Commits `txn` if the server finds room for its items. Returns `false` otherwise.
    async fn add_items_if_free(&self, txn: Txn, items: NewItems, room: RoomCount) -> Result<bool> {
        let checks = self.room_checks(items, room);
        let check_count = checks.len();
        let txn = txn.prepend_ops(checks);
        loop {
            let Err(error) = txn.commit_once_without_results().await else {
                return Ok(true);
            };
            let is_in_check = error.txn_index().is_some_and(|index| index < check_count);
            let lacks_checks = matches!(
                error.kind(),
                ErrorKind::Unimplemented | ErrorKind::RequestTooLong { .. }
            );
            if error.outcome() != Outcome::NotApplied || !(is_in_check || lacks_checks) {
                return Err(error.without_first_ops(check_count).into());
            }
            // The put reports a refusal of the directories later, if it needs them itself.
            if !is_missing(&error) || self.create_directories().await.is_err() {
                return Ok(false);
            }
        }
    }

    /// The conditions under which the items fit. A job queue has two directories. The one that gets
    /// no item may use a quarter of the room, because its jobs come and go too.
    fn room_checks(&self, items: NewItems, room: RoomCount) -> Vec<TxnOp> {
        let check = |path: &str, max| self.zk.check_stat(path, StatCondition::MaxChildren(max));
        let spare = room.free_items - items.count;
        let Some(delayed_path) = &self.delayed_path else {
            return vec![check(&self.items_path(), room.ready_children + spare)];
        };
        let delayed_spare = match items.are_delayed_jobs {
            true => spare - spare / 4,
            false => spare / 4,
        };
        vec![
            check(
                &self.items_path(),
                room.ready_children + spare - delayed_spare,
            ),
            check(delayed_path, room.delayed_children + delayed_spare),
        ]
    }

    async fn create_directories(&self) -> Result<()> {
        let options = &self.options;
        self.zk.retrying().ensure(self.items_path()).await?;
        if let Some(delayed) = &self.delayed_path {
            self.zk.retrying().ensure(delayed).await?;
            self.offer_worker_directories().await?;
        }
        // kazoo's producers create this directory too, so its consumers need no right to do so.
        if options.format == QueueFormat::KazooLocking && options.claims.is_none() {
            let zk = self.claims_handle().retrying();
            zk.ensure(self.claims_path()).await?;
        }
        Ok(())
    }

    /// Counts how many more items fit. Foreign names count as items, unless they decide whether
    /// the `needed` ones fit: they never leave, so they could keep a small queue full for ever.
    async fn count_room(&self, zk: &Handle, needed: usize) -> Result<RoomCount> {
        let max_items = self.options.max_items.unwrap_or(u32::MAX) as usize;
        let count_delayed = async {
            match &self.delayed_path {
                Some(delayed) => count_children(zk, delayed).await,
                None => Ok(0),
            }
        };
        let directory = self.items_path();
        let (ready_children, delayed_children) =
            try_join(count_children(zk, &directory), count_delayed).await?;
        let (mut ready, mut delayed) = (ready_children, delayed_children);
        if ready + delayed + needed > max_items {
            ready = self
                .count_listed_items(zk, ready, LISTED_FOR_PUT_MAX)
                .await?;
        }
        if ready + delayed + needed > max_items
            && (1..=LISTED_FOR_PUT_MAX).contains(&delayed)
            && let Some(path) = &self.delayed_path
        {
            let children = zk.children(&**path).optional().await?;
            let names = children.iter().flat_map(|children| &children.names);
            delayed = names.filter_map(|name| parse_job_time(name)).count();
        }
        Ok(RoomCount {
            free_items: max_items.saturating_sub(ready + delayed),
            ready_children,
            delayed_children,
        })
    }
}

const PUT_WAIT_BEFORE_WARNING: Duration = Duration::from_secs(10);

const PRIORITIES: &str = "the format Curator, or 0 to 999 in a format of kazoo";

/// The longest list that a producer reads to distinguish items from other children.
const LISTED_FOR_PUT_MAX: usize = 100;
