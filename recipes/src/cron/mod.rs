//! Jobs that run on a schedule, once in a fleet.
//!
//! ```text
//!  <path>                 persistent; a CronStatus as JSON
//!  <path>/cron-election   the election of the instance that runs the job
//! ```
//!
//! The elected instance records each attempt before it begins, and its result afterwards. So the
//! next leader continues where the last one has stopped. An instance's own time of day only
//! confirms a correction of the ensemble's clock (ADR 38).

#[cfg(feature = "cron")]
mod expression;
mod job_node;
mod run;
mod schedule;
mod scheduler;
mod status;

use std::time::Duration;

use zk_client::{AsHandle, Handle};
use zk_proto::inheritance::AclRole;

pub use run::CronRun;
pub use schedule::Schedule;
pub use status::{CronStatus, LastRun, RunResult};

use crate::error::Result;
use crate::handler::{JobError, SHUTDOWN_GRACE_DEFAULT, Shutdown};
use crate::support::arguments::{check_duration, check_path, invalid_argument};
use crate::support::attempts::RetryExt;
use crate::support::options::options;

options! {
    /// Options of a [`CronJob`]. If the instances have different options, those of the elected
    /// instance apply.
    CronOptions {
        /// Sets after how many attempts a run counts as failed. An attempt whose instance dies
        /// counts too. Default: 3.
        max_attempts(u32): u32 = 3;
        /// Sets the delay before the first retry. It doubles with each further failure, up to an
        /// hour. Default: `10s`.
        backoff(Duration): Duration = Duration::from_secs(10), as "humantime_serde";
        /// Sets the time after which an attempt is stopped and counts as failed. Default: no limit.
        timeout(Duration): Option<Duration> = None, as "humantime_serde";
        /// Sets how late the first attempt of a run may begin. An older scheduled time is skipped.
        /// Default: no limit.
        starting_deadline(Duration): Option<Duration> = None, as "humantime_serde";
        /// Sets how long a run may continue after a shutdown has begun. Default: `10s`.
        shutdown_grace(Duration): Duration = SHUTDOWN_GRACE_DEFAULT, as "humantime_serde";
    }
}

impl CronOptions {
    fn check(&self) -> Result<()> {
        if self.max_attempts == 0 {
            return Err(invalid_argument("max_attempts", 0, "more than zero"));
        }
        if let Some(timeout) = self.timeout {
            check_duration("timeout", timeout)?;
        }
        if let Some(deadline) = self.starting_deadline {
            check_duration("starting_deadline", deadline)?;
        }
        Ok(())
    }
}

/// A job that runs at each time of a [`Schedule`], on one of the instances of a service.
///
/// [The guide](crate::guide::scheduled_jobs) shows how to use it. A *run* is the work for one
/// scheduled time, and takes one or more *attempts*.
///
/// ```
/// # use {std::time::Duration, zk_client::CancellationToken, zk_recipes::*};
/// # zk_testkit::run_example(async |zk, _| {
/// let schedule = Schedule::every(Duration::from_millis(100))?;
/// let job = CronJob::new(&zk, "/jobs/report", "host-1", schedule);
/// let shutdown = CancellationToken::new();
/// job.run(shutdown.cancelled(), |run| {
/// #   shutdown.cancel();
///     async move {
///         println!("the report for {:?}", run.scheduled_at());
///         Ok(())
///     }
/// })
/// .await?;
/// # Ok(()) });
/// ```
///
/// # Guarantees
/// The instances elect one of them. It records each attempt in the job's znode, runs the handler,
/// and records the result. So however the instances start and stop, no scheduled time is completed
/// twice, and none is skipped except as described below. A new job waits for its first scheduled
/// time. Without faults, a run begins within a second of its time.
///
/// No run begins while another one holds its guard. So runs do not overlap, unless a handler
/// [blocks its thread](Self::run) or its process is paused. If a run lasts beyond the next
/// scheduled time, its instance logs a warning.
///
/// The work of a run can happen more than once. [`CronRun`] describes how to make that safe.
///
/// # Failures
/// If the handler fails, panics or exceeds its [`timeout`](CronOptions::timeout), the next instance
/// in the election retries the run after the [`backoff`](CronOptions::backoff). If an instance dies
/// or loses its guard during a run, the next instance retries the run without a backoff. After
/// [`max_attempts`](CronOptions::max_attempts) failed or crashed attempts, the run counts as
/// failed, and the job continues with its next time. If a newer time is due before a retry, the
/// newer time runs instead.
///
/// If several times were missed, during an outage or a long run, only the latest one runs, and a
/// warning names the skipped times. The latest one is skipped too if it is older than
/// [`starting_deadline`](CronOptions::starting_deadline). That deadline does not apply to retries.
///
/// # Clocks
/// Only the clock of the servers counts, so the clocks of the instances may be wrong. While the
/// servers' clock is behind, the job reads it every 30 s, and so continues soon after the clock is
/// corrected. It repeats no run meanwhile.
///
/// If the servers' clock was ahead, the job has recorded a next time that is too far in the future.
/// As in cron(8), a step back of more than three hours is a correction: the schedule continues from
/// the present, and the times that have run too early run again when they are due. The clock of the
/// elected instance must confirm the servers' clock, to within five minutes. Otherwise, and after a
/// shorter step, the job logs a warning and waits for the recorded time.
/// `zk set PATH ''` resets the job.
///
/// # Changing the schedule
/// During a deployment, instances with different schedules can run side by side. The schedule of
/// the elected instance applies, from its election on, and no time runs twice. If a time of the old
/// schedule is already due when the new schedule takes over, that time is skipped with a warning,
/// even if both schedules contain it.
///
/// # Znodes and cost
/// The znode at the job's path contains a [`CronStatus`] as JSON, and the election is below it.
/// Both stay after all instances have stopped, so remove a job that you no longer need with
/// `zk deleteall PATH`. An idle job sends no writes, so one client can have 1,000 jobs.
///
/// # Metrics
/// With the feature `metrics`, the elected instance exports the time of the last success as
/// `zk_recipes_cron_last_success_seconds`. It also exports the counter and the histograms of a
/// [`JobQueue`](crate::JobQueue#metrics).
///
/// # Permissions
/// An instance needs READ, WRITE and CREATE on the job's znode.
///
/// # Compatibility
/// Curator and kazoo have no such recipe. The names of the options follow Kubernetes' CronJob.
#[derive(Debug, Clone)]
pub struct CronJob {
    zk: Handle,
    path: String,
    host: String,
    schedule: Schedule,
    options: CronOptions,
}

impl CronJob {
    /// Returns the job at `path`. `host` names this instance in the status, and need not be unique.
    /// This sends no request.
    #[must_use]
    pub fn new(
        zk: &impl AsHandle,
        path: impl Into<String>,
        host: impl Into<String>,
        schedule: Schedule,
    ) -> Self {
        Self::with_options(zk, path, host, schedule, CronOptions::default())
    }

    /// Like [`new`](Self::new), with options.
    #[must_use]
    pub fn with_options(
        zk: &impl AsHandle,
        path: impl Into<String>,
        host: impl Into<String>,
        schedule: Schedule,
        options: CronOptions,
    ) -> Self {
        let path = path.into();
        Self {
            zk: zk.as_handle().for_recipe(&path, AclRole::Directory),
            path,
            host: host.into(),
            schedule,
            options,
        }
    }

    /// Takes part in the job's election, and calls `handler` for each attempt while this instance
    /// is elected. The handler's future runs as a task of its own. `Ok` means that the run is
    /// finished, and an error or a panic fails the attempt. The future is dropped if the run loses
    /// its guard.
    ///
    /// When `shutdown` completes, this instance stops waiting for the next attempt. A running
    /// handler sees [`stopping`](crate::Term::stopping), and gets
    /// [`shutdown_grace`](CronOptions::shutdown_grace). If it returns an error then, or is dropped
    /// after the grace, another instance retries the run, and the attempt does not count. This call
    /// returns at most 3 s after the grace and the end of the handler, even without a connection.
    ///
    /// A future that blocks its thread cannot be dropped. Its attempt still fails after
    /// [`timeout`](CronOptions::timeout), and another instance continues. The blocked attempt is
    /// fenced, so it can no longer [commit](crate::Term::commit), but its other work may overlap
    /// with later attempts. `handler` itself must return its future without blocking.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`](crate::Error::InvalidArgument) for an invalid path or option.
    /// [`Error::ForeignZnode`](crate::Error::ForeignZnode) if the znode at the path is ephemeral or
    /// has other data than a status. That znode stays as it is.
    /// [`Error::Client`](crate::Error::Client) if the client is closed, or if the election would be
    /// below an ephemeral znode. [`Error::OtherRecipe`](crate::Error::OtherRecipe) if a lock or a
    /// lease holds the path. After any other error, this logs a warning and retries.
    ///
    /// # Cancel safety
    /// Dropping the future has the effect of a crash: a running attempt counts, and the run is
    /// retried.
    pub async fn run<F>(
        &self,
        shutdown: impl Future,
        handler: impl FnMut(CronRun) -> F,
    ) -> Result<()>
    where
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        check_path(&self.path)?;
        self.options.check()?;
        let signal = shutdown;
        let shutdown = Shutdown::new(self.options.shutdown_grace);
        let work = scheduler::run(self, &shutdown, handler);
        shutdown.supervise(&self.path, signal, work).await
    }
}

impl CronStatus {
    /// Reads the status of the [`CronJob`] at `path`: its schedule, its next time and its last run.
    /// Returns `None` before the job's first instance was elected.
    ///
    /// # Errors
    /// [`Error::ForeignZnode`](crate::Error::ForeignZnode) if the znode is ephemeral or has other
    /// data. [`Error::Codec`](crate::Error::Codec) if a field of the status is invalid.
    /// [`Error::InvalidArgument`](crate::Error::InvalidArgument) for an invalid path.
    /// [`Error::Client`](crate::Error::Client) if the read fails.
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn read(zk: &impl AsHandle, path: &str) -> Result<Option<Self>> {
        job_node::read_status(&zk.as_handle().retrying(), path).await
    }
}
