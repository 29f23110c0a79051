//! Leases that end at a fixed time instead of with the session.
//!
//! ```text
//!  <path>/lease_holder   persistent; the holder and the end:
//!                        {"version": 1, "holder": "host-1", "end": "2030-01-31T12:00:00"}
//!  <path>/<lock>         a lock of kazoo, held while a free lease is taken
//! ```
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
use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::StreamExt;
use futures::future::join;
use serde_json::json;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;
use zk_client::__private::pipeline;
use zk_client::{AsHandle, CodecError, ErrorKind, Handle, Node, SessionId, SessionRef};
use zk_proto::inheritance::AclRole;

use crate::error::{Error, LossReason, Result, is_write_conflict};
use crate::guard::Guard;
use crate::guard::term::{FixedDeadline, NodeTerm, Term};
use crate::layout::json::set_fields;
use crate::layout::{
    LEASE_COUNT_MAX, LEASE_HOLDER, Layout, LeaseRecord, LeaseWrite, ListedZnode, LockKind,
    RecipeKind, child_path, list_or_empty, read_lease_records,
};
use crate::lock::lock_queue::LockQueue;
use crate::lock::options::LockOptions;
use crate::support::arguments::{check_duration, check_path, invalid_argument};
use crate::support::attempts::{
    Attempt, RetryExt, TaskBackoff, in_session, repeat, until_session_ends, wait_for_event,
    while_connected,
};
use crate::support::clock::{from_unix_ms, now, wall_clock_now};
use crate::support::options::options;
use crate::support::other_recipes::refuse_other_holders;

/// The end in the record of a released lease.
const RELEASED_END_TIME: &str = "1970-01-01T00:00:00";

/// The time between two attempts of [`TimeLease::acquire`].
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(1);

options! {
    /// Options of a [`TimeLease`].
    TimeLeaseOptions {
        /// Sets how many clients can have a lease at the same time, at most 1,000. With this
        /// option, the znodes are compatible with kazoo's `MultiNonBlockingLease`. Default: one
        /// client, compatible with kazoo's `NonBlockingLease`. If the holders have different
        /// counts, the lowest one applies. Either all clients have a count, or none.
        count(u32): Option<u32> = None;
        /// Sets the maximum difference between the clocks of the servers, and of kazoo's clients.
        /// After the holder's lease has ended, other clients wait for this time before they can get
        /// the lease. Default: `5s`.
        skew(Duration): Duration = Duration::from_secs(5), as "humantime_serde";
    }
}

/// A lease that belongs to a client for a fixed time, even if its process stops. It does not
/// record whether work was done. For a job on a schedule, use a [`CronJob`](crate::CronJob).
///
/// If another machine should continue the job as soon as its process fails, use a
/// [`Mutex`](crate::Mutex).
///
/// [The guide](crate::guide::tasks#time-leases) shows how to use a lease.
///
/// ```
/// # use {std::time::Duration, zk_recipes::{tasks::*, *}};
/// # zk_testkit::run_example(async |zk, _| {
/// let lease = TimeLease::new(&zk, "/leases/device", "host-1", Duration::from_hours(1));
/// if let Some(lease) = lease.try_acquire().await? {
///     lease.run(async { /* use the device */ }).await?;
/// }
/// # Ok(()) });
/// ```
///
/// # Guarantees
/// One id has the lease at a time, or up to [`count`](TimeLeaseOptions::count) ids, provided that
/// the ensemble's clock does not jump ahead by more than [`skew`](TimeLeaseOptions::skew). A lease
/// is free only when it has ended by that clock and by the clock of the client that takes it. So a
/// wrong clock on a client can only make others wait longer.
///
/// A client takes the lease over from another client with the same id, as during a restart. The
/// guard of that client ends with [`LossReason::TakenOver`] as soon as it sees the new record, and
/// its [`commit`](Term::commit) fails at once. If a deployment changes the ids, the old id keeps
/// the lease until its end.
///
/// The fencing token grows with each renewal. A lost connection or an expired session does not end
/// the lease. When its time is over, [`lost`](Term::lost) returns [`LossReason::TimedOut`].
///
/// # Znodes
/// ```text
/// <path>/lease_holder   persistent; the holder and the end, as JSON
/// <path>/<lock>         a lock, held while a client takes a free lease
/// ```
///
/// With [`count`](TimeLeaseOptions::count), each lease has these znodes in `<path>/<number>`.
///
/// # Compatibility
/// The znodes are those of kazoo's `NonBlockingLease` and `MultiNonBlockingLease`. kazoo
/// trusts its own clock, so that clock must differ from the ensemble's by less than the skew.
///
/// kazoo deletes the record and creates it again, which resets its version. So after kazoo has had
/// the lease, the [`commit`](Term::commit) of an earlier holder can succeed again.
#[derive(Debug, Clone)]
pub struct TimeLease {
    zk: Handle,
    path: String,
    id: String,
    duration: Duration,
    options: TimeLeaseOptions,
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

impl TimeLease {
    /// Returns the lease at `path` for the client `id`. Each acquisition or renewal reserves the
    /// lease for `duration`. A client that restarts with the same id still has its lease. So two
    /// clients must not use the same id. This sends no request.
    #[must_use]
    pub fn new(
        zk: &impl AsHandle,
        path: impl Into<String>,
        id: impl Into<String>,
        duration: Duration,
    ) -> Self {
        Self::with_options(zk, path, id, duration, TimeLeaseOptions::default())
    }

    /// Like [`new`](Self::new), with options.
    #[must_use]
    pub fn with_options(
        zk: &impl AsHandle,
        path: impl Into<String>,
        id: impl Into<String>,
        duration: Duration,
        options: TimeLeaseOptions,
    ) -> Self {
        let path = path.into();
        Self {
            zk: zk.as_handle().for_recipe(&path, AclRole::Directory),
            path,
            id: id.into(),
            duration,
            options,
        }
    }

    /// Acquires or renews the lease for its duration from now on. Returns `None` if other clients
    /// have the lease or are just taking it. An earlier guard of this client keeps its own end, so
    /// a renewal never frees the lease earlier.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the duration is zero or above 100 years. [`Error::Lost`] if
    /// the duration has passed before the servers have replied. [`Error::Codec`] if the record of
    /// the lease cannot be decoded. [`Error::OtherRecipe`] if a client holds the path with another
    /// recipe, or if only one of the two clients has a count. Otherwise as
    /// [`Mutex::try_lock`](crate::Mutex::try_lock).
    ///
    /// # Cancel safety
    /// If you drop the future or the connection is lost, this client may have the lease. Call this
    /// again to find out.
    pub async fn try_acquire(&self) -> Result<Option<TimeLeaseGuard>> {
        check_duration("duration", self.duration)?;
        let directories = self.checked_directories()?;
        let attempt = |session| self.acquire_any(session, &directories);
        while_connected(&self.zk, in_session(&self.zk, attempt)).await
    }

    /// Waits for the lease. This makes one attempt per second, so clients get it in any order.
    ///
    /// # Errors
    /// As [`try_acquire`](Self::try_acquire), except for temporary errors.
    ///
    /// # Cancel safety
    /// If you drop the future, this client may have the lease.
    pub async fn acquire(&self) -> Result<TimeLeaseGuard> {
        loop {
            match self.try_acquire().await {
                Ok(Some(guard)) => return Ok(guard),
                Err(error) if !error.is_transient() => return Err(error),
                _ => tokio::time::sleep(ATTEMPT_INTERVAL).await,
            }
        }
    }

    /// Checks the path and the options, and returns the directories of all leases.
    fn checked_directories(&self) -> Result<Vec<String>> {
        check_path(&self.path)?;
        if !self.options.skew.is_zero() {
            check_duration("skew", self.options.skew)?;
        }
        let directory = |number: u32| child_path(&self.path, &number.to_string());
        match self.options.count {
            None => Ok(vec![self.path.clone()]),
            Some(count @ 1..=LEASE_COUNT_MAX) => Ok((0..count).map(directory).collect()),
            Some(count) => Err(invalid_argument("count", count, "1 to 1,000")),
        }
    }

    /// Takes one of the leases. An unreadable record is an error only if no other lease is free.
    async fn acquire_any(
        &self,
        zk: SessionRef,
        directories: &[String],
    ) -> Result<Option<TimeLeaseGuard>> {
        zk.sync(&self.path).await?;
        let mut reads = Vec::new();
        for directory in directories {
            let path = child_path(directory, LEASE_HOLDER);
            let get = zk.get(path);
            reads.push(async move { get.optional().await });
        }
        let nodes = pipeline(reads).collect::<Vec<_>>();
        let (nodes, has_room) = join(nodes, self.has_room(&zk, wall_clock_now())).await;
        if !has_room? {
            return Ok(None);
        }

        let mut free = Vec::new();
        let mut result = Ok(None);
        for (directory, node) in directories.iter().zip(nodes) {
            let node = node.map_err(Error::from);
            match node.and_then(|node| self.reserved_until(node.as_ref(), wall_clock_now())) {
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
            let guard = self.acquire_one(&zk, directory, end).await?;
            if let Some(guard) = guard {
                return match guard.loss() {
                    Some(lost) => Err(Error::after_write(lost)),
                    None => Ok(Some(guard)),
                };
            }
        }
        result
    }

    /// Whether the other holders at the time `clock` leave a lease for this client, by its own
    /// count and by each of theirs.
    async fn has_room(&self, zk: &Handle, clock: SystemTime) -> Result<bool> {
        let path = &*self.path;
        let children = &list_or_empty(&zk, path).await?;
        let own: &[_] = match self.options.count {
            // The lock of a single lease is in this path, so it excludes any other lock there.
            None => &[RecipeKind::TimeLease, RecipeKind::Lock],
            Some(_) => &[RecipeKind::TimeLease],
        };
        refuse_other_holders(zk, path, children, own, clock).await?;

        let zk = &zk;
        let mut leases = read_lease_records(ListedZnode { zk, path, children }).await?;
        leases.retain(|lease| lease.is_held_at(clock));
        let is_counted = self.options.count.is_some();
        if leases.iter().any(|lease| lease.is_counted != is_counted) {
            let path = path.to_owned();
            let recipe = match is_counted {
                true => "a time lease without a count",
                false => "a time lease with a count",
            };
            return Err(Error::OtherRecipe { path, recipe });
        }
        leases.retain(|lease| lease.holder != self.id);
        let counts = leases.iter().filter_map(|lease| lease.count);
        let count = counts.fold(self.options.count.unwrap_or(1), u32::min);
        Ok(leases.len() < count as usize)
    }

    /// Returns the time until which the record reserves the lease for this client. Returns the Unix
    /// epoch if the lease is free at the time `clock`, and `None` if another client has it.
    fn reserved_until(&self, node: Option<&Node>, clock: SystemTime) -> Result<Option<SystemTime>> {
        match node.map(LeaseRecord::from_node).transpose()? {
            Some(record) if !record.is_free(&self.id, clock)? => Ok(None),
            Some(record) if record.holder == self.id => Ok(Some(record.end_time()?)),
            _ => Ok(Some(SystemTime::UNIX_EPOCH)),
        }
    }

    /// Renews the lease in this directory, or takes it under the lock.
    async fn acquire_one(
        &self,
        zk: &SessionRef,
        directory: &str,
        reserved_until: SystemTime,
    ) -> Result<Option<TimeLeaseGuard>> {
        let path = child_path(directory, LEASE_HOLDER);
        let renewed = self.renew(zk, &path, reserved_until).await?;
        if renewed.is_some() {
            return Ok(renewed);
        }

        let options = LockOptions::default().layout(Layout::Kazoo).data(&*self.id);
        let lock_queue = LockQueue::new(zk, directory, options);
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
        let Some(guard) = written? else {
            return Ok(None);
        };

        let has_room = self.has_room(zk, wall_clock_now().min(time)).await;
        if has_room == Ok(true) {
            return Ok(Some(guard));
        }
        // An earlier guard of this client may still be in use.
        if reserved_until <= wall_clock_now().min(time) {
            guard.release().await?;
        }
        has_room.map(|_| None).map_err(Error::after_write)
    }

    /// Renews a lease that this client still has. Returns `None` if that needs the lock.
    async fn renew(
        &self,
        zk: &SessionRef,
        path: &str,
        reserved_until: SystemTime,
    ) -> Result<Option<TimeLeaseGuard>> {
        let is_reserved_at = |clock: SystemTime| clock + self.options.skew < reserved_until;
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
        let guard = repeat(zk, || self.try_write_record(zk, path, ensemble, None)).await?;
        // After the old end, kazoo may have read the old record and may overwrite the new one.
        let later_clock = wall_clock_now().max(ensemble.latest_now());
        Ok(guard.filter(|_| is_reserved_at(later_clock)))
    }

    /// Writes the record. Returns `None` if another client has the lease or may have the lock.
    /// After a lost reply, the next attempt renews the lease that this attempt may have taken.
    async fn try_write_record(
        &self,
        zk: &SessionRef,
        path: &str,
        ensemble: EnsembleTime,
        lock: Option<&Term>,
    ) -> Result<Attempt<Option<TimeLeaseGuard>>> {
        let old = zk.get(path).optional().await?;
        let earlier_clock = wall_clock_now().min(ensemble.time);
        let reserved_until = match self.reserved_until(old.as_ref(), earlier_clock)? {
            Some(end) if lock.is_some() || wall_clock_now() < end => end,
            _ => return Ok(Attempt::Done(None)),
        };

        let end = FixedDeadline::after(self.duration);
        let ensemble_end = ensemble.latest_now() + self.duration;
        let end_for_others = end.time_of_day().max(ensemble_end) + self.options.skew;
        let write = LeaseWrite {
            session: zk.id().to_string(),
            version: old
                .as_ref()
                .map_or(0, |old| old.stat.version.wrapping_add(1)),
            count: self.options.count,
        };
        let record = LeaseRecord::new(&self.id, end_for_others, Some(write));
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
        let fence = zk.check(path).version(new.stat.version).into();
        let token = new.stat.mzxid.into();
        let term = NodeTerm::with_deadline(path.to_owned(), token, fence, end, zk.clone());
        let guard = self.create_guard(term, end_for_others, zk.id());
        Ok(Attempt::Done(Some(guard)))
    }

    /// Starts the task that watches the record during the term. `session` has written the record.
    fn create_guard(&self, term: NodeTerm, end: SystemTime, session: SessionId) -> TimeLeaseGuard {
        let part = Arc::new(term);
        part.ensure_timer();
        let term = Term::begin(part);
        let lease = self.clone();
        let watched = term.observe();
        let watcher = self.zk.session_runtime().spawn(async move {
            let mut backoff = TaskBackoff::new(&lease.zk, watched.path());
            let watch = || lease.watch_record(&watched, end, session);
            while let Ok(Err(error)) = watched.run(watch()).await {
                let waited = watched.run(backoff.wait_after(error)).await;
                if let Ok(Err(_)) = waited {
                    // The client is closed. The lease still lasts until its end.
                    return;
                }
            }
        });
        TimeLeaseGuard {
            zk: self.zk.until_answered(),
            term,
            _watcher: AbortOnDropHandle::new(watcher),
        }
    }

    /// Ends the term when its record no longer reserves the lease until `end`, or when another
    /// client has written it.
    async fn watch_record(&self, term: &Term, end: SystemTime, session: SessionId) -> Result<()> {
        let zk = self.zk.until_answered();
        loop {
            let (_, watch) = zk.exists(term.path()).watched().await?;
            let node = zk.get(term.path()).optional().await?;
            if self.reserved_until(node.as_ref(), wall_clock_now())? < Some(end) {
                term.end(LossReason::Removed);
                return Ok(());
            }
            // This client can have renewed the lease in a later session.
            let own_sessions = [session, zk.session().id()].map(|id| id.to_string());
            if let Some(node) = node {
                let write = LeaseRecord::from_node(&node)?.zk_write;
                if !write.is_some_and(|write| own_sessions.contains(&write.session)) {
                    term.end(LossReason::TakenOver);
                    return Ok(());
                }
            }
            wait_for_event(watch).await;
        }
    }
}

/// A [`TimeLease`] that this client has. Its [`Term`] ends at the end of the lease and does not
/// depend on the session. It also ends if another client deletes or writes the record.
/// [`commit`](Term::commit) returns [`Error::Lost`] as soon as the lease is renewed, released or
/// given to another client.
///
/// If you drop the guard, its term ends. The lease remains reserved for this client until its end.
///
/// ```
/// # use {std::time::Duration, zk_recipes::{tasks::*, *}};
/// # zk_testkit::run_example(async |zk, _| {
/// let lease = TimeLease::new(&zk, "/leases/cleanup", "host-1", Duration::from_hours(1));
/// let guard: TimeLeaseGuard = lease.try_acquire().await?.unwrap();
/// guard.commit(zk.txn().create("/cleaned", "")).await?;
/// guard.release().await?; // other clients can acquire the lease
/// # Ok(()) });
/// ```
#[derive(Debug)]
pub struct TimeLeaseGuard {
    zk: Handle,
    term: Term,
    _watcher: AbortOnDropHandle<()>,
}

impl TimeLeaseGuard {
    /// Releases the lease before its end, so that other clients can get it. If another client
    /// already has the lease, this is not an error. If the session ends first, this returns, and
    /// the lease may remain reserved until its end.
    ///
    /// If this client has renewed the lease, only the newest guard can release it. Stop the work
    /// that uses an older guard first, because the older guard notices the release late.
    ///
    /// # Errors
    /// [`Error::Client`] if a server refuses the request.
    ///
    /// # Cancel safety
    /// If you drop the future, the lease may remain reserved.
    pub async fn release(self) -> Result<()> {
        self.term.end(LossReason::Released);
        let session = self.zk.session();
        let release = repeat(&session, || self.try_release(&session));
        until_session_ends(&session, release).await
    }

    /// Moves the end into the past, if the record is still that of this guard.
    async fn try_release(&self, zk: &Handle) -> Result<Attempt<()>> {
        let path = self.term.path();
        let node = match zk.get(path).optional().await? {
            // kazoo creates each record anew, so the version alone does not identify it.
            Some(node) if self.token() == node.stat.mzxid.into() => node,
            _ => return Ok(Attempt::Done(())),
        };

        // The record stays, so that its version never repeats and old fences fail.
        let json = set_fields(&node.data, &json!({ "end": RELEASED_END_TIME }))?;
        match zk.set(path, json).version(node.stat.version).await {
            Err(error) if !is_write_conflict(&error) => Err(error.into()),
            _ => Ok(Attempt::Done(())),
        }
    }
}

impl Drop for TimeLeaseGuard {
    fn drop(&mut self) {
        self.term.end(LossReason::Released);
    }
}

impl Guard for TimeLeaseGuard {
    async fn release(self) -> Result<()> {
        Self::release(self).await
    }
}

impl Deref for TimeLeaseGuard {
    type Target = Term;

    fn deref(&self) -> &Term {
        &self.term
    }
}
