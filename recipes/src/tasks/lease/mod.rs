//! Leases that end at a fixed time instead of with the session.
//!
//! ```text
//!  <path>/lease_holder   persistent; the holder and the end:
//!                        {"version": 1, "holder": "host-1", "end": "2030-01-31T12:00:00"}
//!  <path>/<lock>         a lock of kazoo, held while a free lease is taken
//!  <path>/.zk-takers     a container; one record for each client that waits
//! ```
//!
//! [`writer`] has the rules for the record, [`taker`] the wait, and [`run`] the renewals.

mod guard;
mod outage;
mod run;
mod taker;
mod writer;

use std::time::Duration;

use zk_client::{AsHandle, Handle};
use zk_proto::inheritance::AclRole;

use crate::election::rank::SharedEligibility;
use crate::error::{Error, Result};
use crate::handler::JobError;
use crate::layout::{LEASE_COUNT_MAX, ListedZnode, child_path, list_or_empty, read_lease_records};
use crate::lock::Participant;
use crate::support::arguments::{check_duration, check_path, invalid_argument};
use crate::support::attempts::{RetryExt, while_connected};
use crate::support::clock::wall_clock_now;
use crate::support::options::options;
use crate::support::stale_reads::sync_unless_read_only;
use crate::support::task::run_beside_session;
pub use guard::TimeLeaseGuard;
use taker::LeaseTaker;
use writer::WrittenRecord;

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
        /// Sets how long the handler of `run` may continue after a shutdown or a handover has
        /// begun. It has the lease meanwhile. Default: zero.
        shutdown_grace(Duration): Duration = Duration::ZERO, as "humantime_serde";
        /// Sets whether the lease stays reserved after a shutdown of `run`. The next process with
        /// this id then has about two thirds of the duration to continue it without a gap, and gets
        /// a higher token. Default: `false`, so another client gets the lease at once.
        keep_on_shutdown(bool): bool = false;
    }
}

/// A lease that belongs to a client for a fixed time, even if its process stops. It does not
/// record whether work was done. For a job on a schedule, use a [`CronJob`](crate::CronJob).
///
/// If another machine should continue the job as soon as its process fails, use a
/// [`Mutex`](crate::Mutex).
///
/// The guide shows how to use a lease [for a fixed time](crate::guide::tasks#time-leases), and
/// [as a leadership](crate::guide::failover#restart-without-a-failover).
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
/// its [`commit`](crate::Term::commit) fails at once. If a deployment changes the ids, the old
/// id keeps the lease until its end.
///
/// Each guard has a higher fencing token than the one before. A lost connection or an expired
/// session does not end the lease. When its time is over, [`lost`](crate::Term::lost) returns
/// [`LossReason::TimedOut`].
///
/// Nobody can renew during an outage of the ensemble, so the term can end in it. A client that has
/// seen the outage then leaves the lease to its last holder for as long as the outage has lasted,
/// but at most for its own duration. A client that has connected later does not wait.
///
/// # Znodes
/// ```text
/// <path>/lease_holder   persistent; the holder and the end, as JSON
/// <path>/<lock>         a lock, held while a client takes a free lease
/// <path>/.zk-takers     a container; an ephemeral child for each client that waits
/// ```
///
/// With [`count`](TimeLeaseOptions::count), each lease has the first two in `<path>/<number>`.
///
/// # Compatibility
/// The znodes are those of kazoo's `NonBlockingLease` and `MultiNonBlockingLease`. kazoo
/// trusts its own clock, so that clock must differ from the ensemble's by less than the skew.
///
/// kazoo deletes the record and creates it again, which resets its version. So after kazoo has had
/// the lease, the [`commit`](crate::Term::commit) of an earlier holder can succeed again.
///
/// [`LossReason::TakenOver`]: crate::LossReason::TakenOver
/// [`LossReason::TimedOut`]: crate::LossReason::TimedOut
#[derive(Debug, Clone)]
pub struct TimeLease {
    zk: Handle,
    path: String,
    id: String,
    duration: Duration,
    options: TimeLeaseOptions,
    eligibility: SharedEligibility,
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
            eligibility: SharedEligibility::default(),
        }
    }

    /// Sets the rank of this client, as [`LeaderLatch::set_rank`](crate::LeaderLatch::set_rank)
    /// does. When the lease is free, the waiting client with the highest published rank gets it.
    /// Among equal ranks, the one that has waited longest wins. If that client has died, the others
    /// wait until its session has ended.
    ///
    /// With `None`, this client begins no term, and only `try_acquire` still renews its lease. A
    /// client that has never had a rank takes a free lease without a comparison, as kazoo does.
    pub fn set_rank(&self, rank: Option<u64>) {
        self.eligibility.set_rank(rank);
    }

    /// Waits for the lease, and runs `handler` each time that this client has it, until the future
    /// `shutdown` completes. The client renews the lease after each third of its duration. A term
    /// has one token, and its [`commit`](crate::Term::commit) works across the renewals.
    ///
    /// ```
    /// # use {std::time::Duration, zk_recipes::{tasks::*, *}};
    /// # zk_testkit::run_example(async |zk, _| {
    /// # let shutdown = async {};
    /// let lease = TimeLease::new(&zk, "/leases/primary", "host-1", Duration::from_secs(30));
    /// lease.run(shutdown, |primary| async move {
    ///     println!("leading with token {}", primary.token());
    ///     primary.stopping().await;
    ///     Ok(())
    /// }).await?;
    /// # Ok(()) });
    /// ```
    ///
    /// The handler runs and restarts as in [`LeaderLatch::run`](crate::LeaderLatch::run). When it
    /// has ended, the client releases the lease, or gives it to the successor of a
    /// [handover](crate::LeaderView::hand_over). After a loss, or with
    /// [`keep_on_shutdown`](TimeLeaseOptions::keep_on_shutdown), the lease stays reserved.
    ///
    /// If the client is closed or detached, the term ends at once, and the lease stays reserved.
    ///
    /// At its start, this call takes the lease over from another process with the same id. That
    /// process then waits like any other client.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] for an invalid path or option. [`Error::Client`] if the client is
    /// closed. After any other error, this logs a warning and retries.
    ///
    /// # Cancel safety
    /// Dropping the future drops the handler without a grace. The lease remains reserved.
    pub async fn run<F>(
        &self,
        shutdown: impl Future,
        handler: impl FnMut(TimeLeaseGuard) -> F,
    ) -> Result<()>
    where
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        run::run_terms(self, shutdown, handler).await
    }

    /// Acquires or renews the lease for its duration from now on. Returns `None` if other clients
    /// have the lease, are just taking it, or wait with a rank that is at least as high. An earlier
    /// guard of this client keeps its own end, so a renewal never frees the lease earlier.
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
        let mut taker = LeaseTaker::new(self, None)?;
        let Some(record) = while_connected(&self.zk, Box::pin(taker.try_take())).await? else {
            return Ok(None);
        };
        self.begin_fixed_term(record).map(Some)
    }

    /// Waits for the lease. Clients without [ranks](Self::set_rank) get it in any order. A waiting
    /// client makes one attempt per second, and one after each change of the record.
    ///
    /// # Errors
    /// As [`try_acquire`](Self::try_acquire), except for temporary errors.
    ///
    /// # Cancel safety
    /// If you drop the future, this client may have the lease.
    pub async fn acquire(&self) -> Result<TimeLeaseGuard> {
        let mut taker = LeaseTaker::new(self, None)?;
        let record = run_beside_session(&self.zk, async move { taker.take().await }).await?;
        self.begin_fixed_term(record)
    }

    /// Returns the holders, and then the eligible clients that wait in `run` or `acquire`, with
    /// their ranks. [`LeaderView`](crate::LeaderView) follows the holder.
    ///
    /// # Errors
    /// The error of a read.
    pub async fn participants(&self) -> Result<Vec<Participant>> {
        let zk = &self.zk.retrying();
        let path = &*self.path;
        sync_unless_read_only(zk, path).await?;
        let children = &list_or_empty(&zk, path).await?;
        let znode = ListedZnode {
            zk: &zk,
            path,
            children,
        };
        let leases = read_lease_records(znode).await?;
        let takers = taker::read_takers(zk, path).await?;
        let time = wall_clock_now();
        let holders = leases
            .iter()
            .filter_map(|lease| Participant::of_lease(lease, time));
        let takers = takers.into_iter().map(|taker| taker.participant);
        Ok(holders.chain(takers).collect())
    }

    /// Fails if the duration has passed before the servers have replied.
    fn begin_fixed_term(&self, record: WrittenRecord) -> Result<TimeLeaseGuard> {
        let guard = TimeLeaseGuard::begin(self, record, None);
        match guard.loss() {
            Some(lost) => Err(Error::after_write(lost)),
            None => Ok(guard),
        }
    }

    /// Checks the path and the options, and returns the directories of all leases.
    fn checked_directories(&self) -> Result<Vec<String>> {
        check_duration("duration", self.duration)?;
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
}
