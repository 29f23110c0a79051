//! Takes, renews and releases the record of a lease.
//!
//! The record is persistent, so the lease outlives its holder's process. A client may replace the
//! record if it is the holder, or if the end has passed both on its own clock and on the
//! ensemble's. The holder computes the end by both clocks too, and records the later one, because
//! kazoo judges by its own clock alone. It adds the skew, for clients of kazoo with a fast clock.
//!
//! Each write checks the version of the record. The lock only excludes kazoo, which replaces the
//! record of a free lease without a check. So a renewal before the end needs no lock.
//!
//! Clients with different counts, and other recipes, write other znodes. So a client looks for them
//! before each attempt, and again after it has taken a free lease.

use std::cmp::Reverse;
use std::time::{Duration, SystemTime};

use futures::StreamExt;
use futures::future::join;
use serde_json::json;
use tokio::time::Instant;
use tracing::warn;
use zk_client::__private::pipeline;
use zk_client::{CodecError, ErrorKind, Handle, Node, SessionRef, Stat};

use super::TimeLease;
use crate::error::{Error, Result, is_applied, is_write_conflict};
use crate::fencing_token::FencingToken;
use crate::guard::node_term::FixedDeadline;
use crate::guard::term::Term;
use crate::layout::json::set_fields;
use crate::layout::{
    CandidateKind, LEASE_HOLDER, Layout, LeaseRecord, LeaseWrite, ListedZnode, LockKind,
    RecipeKind, child_path, list_or_empty, read_lease_records,
};
use crate::lock::lock_queue::LockQueue;
use crate::lock::options::LockOptions;
use crate::support::attempts::{Attempt, repeat};
use crate::support::clock::{from_unix_ms, now, wall_clock_now};
use crate::support::other_recipes::refuse_other_holders;

/// The end in the record of a released lease.
const RELEASED_END_TIME: &str = "1970-01-01T00:00:00";

/// Writes the records of a lease for one client.
#[derive(Debug, Clone, Copy)]
pub(super) struct LeaseWriter<'a> {
    pub(super) lease: &'a TimeLease,
    /// The id of the call of `run`.
    pub(super) run: Option<&'a str>,
    pub(super) scope: WriteScope,
}

/// The records with the client's own id that a writer may replace.
#[derive(Debug, Clone, Copy)]
pub(super) enum WriteScope {
    Any,
    /// All except those that another call of `run` renews. Two processes with one id would
    /// otherwise take the lease from each other for ever.
    NotRunning,
    /// Only the record of the running term with this token.
    Term(FencingToken),
}

/// A record that reserves the lease for this client.
#[derive(Debug)]
pub(super) struct WrittenRecord {
    pub(super) path: String,
    pub(super) stat: Stat,
    /// The end of the client's term.
    pub(super) end: FixedDeadline,
    pub(super) end_for_others: SystemTime,
    pub(super) session: SessionRef,
    /// Whether an earlier term of this id had the lease, so that its work may count on the rest.
    pub(super) is_continued: bool,
}

/// The result of one attempt to get a lease.
pub(super) enum LeaseAttempt {
    Written(WrittenRecord),
    /// A lease is free, but the caller has not allowed the writer to take it.
    Free,
    Reserved,
}

/// A time of the ensemble's clock, which this client has requested at a known moment.
#[derive(Debug, Clone, Copy)]
struct EnsembleTime {
    time: SystemTime,
    requested_at: Instant,
}

impl EnsembleTime {
    /// The latest time that the ensemble's clock can show now.
    fn latest_now(self) -> SystemTime {
        // A Stat has only whole milliseconds.
        self.time + Duration::from_millis(1) + (now() - self.requested_at)
    }
}

impl LeaseWriter<'_> {
    /// Renews this client's lease, or takes one that is free at the time `clock`. The caller has
    /// sent a sync. An unreadable record is an error only if no other lease is free.
    pub(super) async fn acquire_any(
        &self,
        zk: &SessionRef,
        directories: &[String],
        clock: SystemTime,
        may_take_free: bool,
    ) -> Result<LeaseAttempt> {
        let mut reads = Vec::new();
        for directory in directories {
            let path = child_path(directory, LEASE_HOLDER);
            let get = zk.get(path);
            reads.push(async move { get.optional().await });
        }
        let nodes = pipeline(reads).collect::<Vec<_>>();
        let (nodes, has_room) = join(nodes, self.has_room(zk, clock)).await;
        if !has_room? {
            return Ok(LeaseAttempt::Reserved);
        }

        let mut free = Vec::new();
        let mut result = Ok(LeaseAttempt::Reserved);
        for (directory, node) in directories.iter().zip(nodes) {
            let node = node.map_err(Error::from);
            match node.and_then(|node| self.reserved_until(node.as_ref(), clock)) {
                Ok(Some(end)) => free.push((end, directory)),
                Ok(None) => {}
                Err(error) => {
                    warn!(path = directory, %error, "cannot read the record of a lease");
                    result = Err(error);
                }
            }
        }

        // Try the lease that this client already has first, so that it never gets a second one.
        free.sort_by_key(|(end, _)| Reverse(*end));
        for (end, directory) in free {
            if end <= clock && !may_take_free {
                return Ok(LeaseAttempt::Free);
            }
            if let Some(record) = self.acquire_one(zk, directory, end).await? {
                return Ok(LeaseAttempt::Written(record));
            }
        }
        result
    }

    /// Whether the other holders at the time `clock` leave a lease for this client, by its own
    /// count and by each of theirs.
    async fn has_room(&self, zk: &Handle, clock: SystemTime) -> Result<bool> {
        let path = &*self.lease.path;
        let children = &list_or_empty(&zk, path).await?;
        let own: &[_] = match self.lease.options.count {
            // The lock of a single lease is in this path, so it excludes any other lock there.
            None => &[RecipeKind::TimeLease, RecipeKind::Lock],
            Some(_) => &[RecipeKind::TimeLease],
        };
        refuse_other_holders(zk, path, children, own, clock).await?;

        let zk = &zk;
        let mut leases = read_lease_records(ListedZnode { zk, path, children }).await?;
        leases.retain(|lease| lease.is_held_at(clock));
        let is_counted = self.lease.options.count.is_some();
        if leases.iter().any(|lease| lease.is_counted != is_counted) {
            let path = path.to_owned();
            let recipe = match is_counted {
                true => "a time lease without a count",
                false => "a time lease with a count",
            };
            return Err(Error::OtherRecipe { path, recipe });
        }
        leases.retain(|lease| lease.holder != self.lease.id);
        let counts = leases.iter().filter_map(|lease| lease.count);
        let count = counts.fold(self.lease.options.count.unwrap_or(1), u32::min);
        Ok(leases.len() < count as usize)
    }

    /// Returns the time until which the record reserves the lease for this client. Returns the Unix
    /// epoch if the lease is free at the time `clock`, and `None` if another client has it.
    pub(super) fn reserved_until(
        &self,
        node: Option<&Node>,
        clock: SystemTime,
    ) -> Result<Option<SystemTime>> {
        let id = &self.lease.id;
        let record = node.map(LeaseRecord::from_node).transpose()?;
        let run = record.as_ref().and_then(LeaseRecord::run);
        let is_in_scope = match self.scope {
            WriteScope::Any => true,
            WriteScope::NotRunning => run.is_none() || run == self.run,
            WriteScope::Term(_) if run == self.run => true,
            WriteScope::Term(_) => return Ok(None),
        };
        let Some(record) = record else {
            return Ok(Some(SystemTime::UNIX_EPOCH));
        };
        if !record.is_free(id, clock)? {
            return Ok(None);
        }
        let end = record.end_time()?;
        Ok(match record.holder == *id && is_in_scope {
            true => Some(end),
            false => (end <= clock).then_some(SystemTime::UNIX_EPOCH),
        })
    }

    /// Renews the lease in this directory, or takes it under the lock.
    pub(super) async fn acquire_one(
        &self,
        zk: &SessionRef,
        directory: &str,
        reserved_until: SystemTime,
    ) -> Result<Option<WrittenRecord>> {
        let path = child_path(directory, LEASE_HOLDER);
        let renewed = self.renew(zk, &path, reserved_until).await?;
        if renewed.is_some() {
            return Ok(renewed);
        }

        let options = LockOptions::default()
            .layout(Layout::Kazoo)
            .data(&*self.lease.id);
        // With this mark, a view does not take the holder of the lock for the holder of the lease.
        let lock_queue =
            LockQueue::new(zk, directory, options).for_candidate(CandidateKind::Ranked);
        let requested_at = now();
        let lock = lock_queue.try_acquire(LockKind::Lock).await?;
        let Some(lock) = lock else {
            return Ok(None);
        };
        let time = from_unix_ms(lock.first_node().stat().ctime);
        let ensemble = EnsembleTime { time, requested_at };
        let write = || self.try_write_record(zk, &path, ensemble, Some(lock.term()));
        let written = repeat(zk, write).await;
        lock.release().await?;
        let Some(record) = written? else {
            return Ok(None);
        };

        let has_room = self.has_room(zk, wall_clock_now().min(time)).await;
        if has_room == Ok(true) {
            return Ok(Some(record));
        }
        // An earlier guard of this client may still be in use.
        if reserved_until <= wall_clock_now().min(time) {
            let is_own = |node: &Node| node.stat.mzxid == record.stat.mzxid;
            release_record(zk, &path, is_own).await?;
        }
        has_room.map(|_| None).map_err(Error::after_write)
    }

    /// Renews a lease that this client still has. Returns `None` if that needs the lock.
    async fn renew(
        &self,
        zk: &SessionRef,
        path: &str,
        reserved_until: SystemTime,
    ) -> Result<Option<WrittenRecord>> {
        let is_reserved_at = |clock: SystemTime| clock + self.lease.options.skew < reserved_until;
        if !is_reserved_at(wall_clock_now()) {
            return Ok(None);
        }
        let requested_at = now();
        let time = match zk.read_clock_ms().await {
            // The servers refuse a marker. The znode of the lock shows the time too.
            Err(error) if matches!(error.kind(), ErrorKind::NoAuth | ErrorKind::QuotaExceeded) => {
                return Ok(None);
            }
            time_ms => from_unix_ms(time_ms?),
        };
        let ensemble = EnsembleTime { time, requested_at };
        let record = repeat(zk, || self.try_write_record(zk, path, ensemble, None)).await?;
        // After the old end, kazoo may have read the old record and may overwrite the new one.
        let later_clock = wall_clock_now().max(ensemble.latest_now());
        Ok(record.filter(|_| is_reserved_at(later_clock)))
    }

    /// Writes the record. Returns `None` if another client has the lease or may have the lock.
    /// After a lost reply, the next attempt renews the lease that this attempt may have taken.
    async fn try_write_record(
        &self,
        zk: &SessionRef,
        path: &str,
        ensemble: EnsembleTime,
        lock: Option<&Term>,
    ) -> Result<Attempt<Option<WrittenRecord>>> {
        let old = zk.get(path).optional().await?;
        let earlier_clock = wall_clock_now().min(ensemble.time);
        let reserved_until = match self.reserved_until(old.as_ref(), earlier_clock)? {
            Some(end) if lock.is_some() || wall_clock_now() < end => end,
            _ => return Ok(Attempt::Done(None)),
        };

        let old_record = old.as_ref().map(LeaseRecord::from_node).transpose()?;
        let was_offer = old_record
            .and_then(|record| record.zk_write)
            .is_some_and(|write| write.is_offer);

        let end = FixedDeadline::after(self.lease.duration);
        let ensemble_end = ensemble.latest_now() + self.lease.duration;
        let end_for_others = end.time_of_day().max(ensemble_end) + self.lease.options.skew;
        let write = LeaseWrite {
            session: zk.id().to_string(),
            version: old
                .as_ref()
                .map_or(0, |old| old.stat.version.wrapping_add(1)),
            count: self.lease.options.count,
            run: self.run.map(str::to_owned),
            token: match self.scope {
                WriteScope::Term(token) => Some(token),
                WriteScope::Any | WriteScope::NotRunning => None,
            },
            is_offer: false,
        };
        let record = LeaseRecord::new(&self.lease.id, end_for_others, Some(write));
        let json = match &old {
            // An earlier guard of this client may end later than this one.
            Some(old) if end_for_others < reserved_until => {
                set_fields(&old.data, &json!({ "zk_write": record.zk_write }))?
            }
            Some(old) => set_fields(&old.data, &record)?,
            None => serde_json::to_vec(&record).map_err(CodecError::new)?,
        };

        let mut txn = match &old {
            Some(old) => zk.txn().op(zk.set(path, &*json).version(old.stat.version)),
            None => zk.txn().create(path, &*json),
        };
        if let Some(lock) = lock {
            txn = lock.fence(txn);
        }
        match txn.await {
            Ok(_) => {}
            Err(error) if !is_write_conflict(&error) => return Err(error.into()),
            // The fence of the lock has failed.
            Err(error) if error.txn_index() > Some(0) => return Ok(Attempt::Done(None)),
            // The directory is gone, and the lock with it.
            Err(error) if old.is_none() && error.kind() == ErrorKind::NoNode => {
                return Ok(Attempt::Done(None));
            }
            Err(_) => return Ok(Attempt::Conflict),
        }

        // The token comes from the Stat. The record may have changed again before this read.
        let new = zk.get(path).optional().await.map_err(Error::after_write)?;
        let Some(new) = new.filter(|new| new.data == json) else {
            return Ok(Attempt::Conflict);
        };
        Ok(Attempt::Done(Some(WrittenRecord {
            path: path.to_owned(),
            stat: new.stat,
            end,
            end_for_others,
            session: zk.clone(),
            is_continued: earlier_clock < reserved_until && !was_offer,
        })))
    }
}

/// Moves the end into the past, if the record at `path` is still the caller's own.
pub(super) async fn release_record(
    zk: &Handle,
    path: &str,
    is_own: impl Fn(&Node) -> bool,
) -> Result<()> {
    let attempt = || async {
        let Some(node) = zk.get(path).optional().await?.filter(&is_own) else {
            return Ok(Attempt::Done(()));
        };
        // The record stays, so that its version never repeats and old fences fail.
        let json = set_fields(&node.data, &json!({ "end": RELEASED_END_TIME }))?;
        let write = zk.set(path, json).version(node.stat.version);
        Ok(match is_applied(write.await)? {
            true => Attempt::Done(()),
            false => Attempt::Conflict,
        })
    };
    repeat(zk, attempt).await
}
