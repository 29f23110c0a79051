//! Background jobs with retries and dead letters (ADR 39).
//!
//! ```text
//!  put ──► ready ──► running ──► done
//!            ▲          │ error
//!            └─ delayed ◄┴─────► dead     after the last attempt
//! ```
//!
//! Each arrow is one transaction, and the state of a job is in ZooKeeper. So no worker remembers a
//! job, and a job that waits for its retry delays no other job. [`JobQueue`] has the guarantees.

mod claimed_job;
mod document;
mod inspection;
mod job;
mod mover;
mod options;
mod renewal;
mod slowdown;
mod store;
mod worker;

pub use document::JobFailure;
pub use inspection::{JobRecord, JobState, JobStats};
pub use job::Job;
pub use options::JobQueueOptions;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde::Serialize;
use serde::de::DeserializeOwned;
use zk_client::{AsHandle, Txn};

use crate::error::Result;
use crate::handler::JobError;
use crate::support::arguments::check_delay;
use crate::support::attempts::RetryExt;
use crate::support::clock::wall_clock_now;
use store::{JobStore, JobTarget};

/// A queue of jobs with arguments of the type `T`. Any number of workers run them.
///
/// [The guide](crate::guide::jobs) shows how to use it.
///
/// ```
/// # use zk_recipes::{Job, JobError, JobQueue};
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Resize { image: u64 }
///
/// async fn resize(job: Job<Resize>) -> Result<(), JobError> {
///     println!("resizing image {}", job.args().image);
///     Ok(())
/// }
///
/// # zk_testkit::run_example(async |zk, _| {
/// # let shutdown = async {};
/// let jobs = JobQueue::<Resize>::new(&zk, "/jobs/resize");
/// jobs.put(&Resize { image: 17 }).await?;
/// jobs.run(shutdown, resize).await?;
/// # Ok(()) });
/// ```
///
/// # Guarantees
/// - **At least once.** A job stays in the queue until a handler has returned `Ok` for it, or until
///   it is a dead letter. A worker can crash after the work, so the handler must be idempotent.
/// - **One attempt at a time.** The handler is dropped before another attempt can begin, unless it
///   blocks its thread or its process is paused. [`Job`] has a fencing token for these cases.
/// - **Stored retries.** The attempts, the last error and the time of the next attempt outlast all
///   workers. The ensemble's clock decides when a job is due.
/// - **A crash is a failed attempt.** The job's backoff begins when the worker's session has
///   expired. A poison job that kills its process also fails the other jobs of that process, and
///   the jitter separates them only once the backoff is longer than a job. With a low
///   [`max_attempts`](JobQueueOptions::max_attempts), they can become dead letters before that.
/// - **Order.** Jobs begin roughly in the order of arrival. A retry goes to the end of the queue.
///
/// # Znodes
/// ```text
///  <path>/ready/qn-0000000017       a job; its version is 1 once an attempt has begun
///  <path>/running/qn-0000000017     the claim of its worker; ephemeral
///  <path>/delayed/<ms>-<random>     a job that is due at this Unix time
///  <path>/dead/<ms>-<random>        a job that has died at this Unix time
///  <path>/done                      its version grows with each finished job
/// ```
///
/// A job is a JSON object. Only `args` is required, so another language adds a job with one
/// sequential create of `<path>/ready/qn-`. When a worker moves a job to another directory, it
/// keeps the bytes of `args`, all unknown fields and the job's ACL. It stores the first 1,000 bytes
/// of an error.
///
/// ```json
/// {"args":{"image":17},"attempts":1,"last_error":{"host":"web-3","message":"timed out"}}
/// ```
///
/// Do not edit a job in `ready`. A write raises its version, which the workers take for an attempt
/// that has crashed. To purge a queue that is in use, delete its jobs and keep the directories.
///
/// # Costs and limits
/// - All jobs stay in the servers' memory, and each worker keeps the names of the delayed ones. Use
///   a queue for thousands of waiting jobs, not for millions.
/// - A job has at most half of [`max_request_bytes`](zk_client::ClientConfig::max_request_bytes),
///   which is 512 KiB by default.
/// - A worker claims and begins its jobs in batches. Finishing a job takes a read and a write.
/// - An idle worker receives about 350 bytes for each job, and claims it after a random delay of up
///   to 50 ms. With `zk-server`, workers neither list nor watch a backlog.
/// - A directory has 2³¹ sequence numbers. When `ready` has used half of them, a worker deletes it
///   and creates it again with its jobs, in one transaction. The worker waits with this until the
///   ready jobs fit into half a request.
///
/// # ACLs and quotas
/// A worker needs READ, WRITE, CREATE and DELETE on `path`, and READ and WRITE on the jobs. The
/// directories get a copy of the ACL of `path`, and a job gets the ACL of its producer's handle.
/// Once the directories exist, a producer needs only CREATE on `ready` and `delayed`.
///
/// Beginning and finishing a job need no bytes of a quota, and the claim is one empty znode. If a
/// full quota refuses a move, the job waits where it is, and the workers log a warning. Other jobs
/// still finish, and so make room.
///
/// # Metrics
/// With the feature `metrics`, each worker exports the numbers of [`stats`](Self::stats) every 15
/// s. The counter `zk_recipes_jobs_total` counts the attempts by `result`: `done`, `failed`,
/// `dead`, `snoozed`, `interrupted` or `lost`. The [crate's documentation](crate) lists all
/// metrics.
pub struct JobQueue<T> {
    store: Arc<JobStore>,
    args: PhantomData<fn(T) -> T>,
}

impl<T> JobQueue<T> {
    /// Returns the queue at `path`. This sends no request.
    #[must_use]
    pub fn new(zk: &impl AsHandle, path: impl Into<String>) -> Self {
        Self::with_options(zk, path, JobQueueOptions::default())
    }

    /// Like [`new`](Self::new), with options.
    #[must_use]
    pub fn with_options(
        zk: &impl AsHandle,
        path: impl Into<String>,
        options: JobQueueOptions,
    ) -> Self {
        Self {
            store: Arc::new(JobStore::new(zk.as_handle(), path.into(), options)),
            args: PhantomData,
        }
    }

    /// Counts the jobs in each state. The counts are read together, so they are consistent with
    /// each other.
    ///
    /// # Errors
    /// [`Error::Client`](crate::Error::Client) if a server refuses a request.
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn stats(&self) -> Result<JobStats> {
        self.store.read_stats().await
    }

    /// Reads the first `limit` jobs in a state, ordered by their [time](JobRecord::time). The
    /// arguments stay JSON, so this also shows jobs that this version cannot decode.
    ///
    /// # Errors
    /// [`Error::Client`](crate::Error::Client) if a server refuses a request.
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn list(&self, state: JobState, limit: usize) -> Result<Vec<JobRecord>> {
        self.store.list_jobs(state, limit).await
    }

    /// Makes the dead letter with this [name](JobRecord::name) ready again, and resets its count of
    /// failed attempts to zero. The job is added exactly once, regardless of
    /// [`max_jobs`](JobQueueOptions::max_jobs). Returns `false` if there is no such dead letter,
    /// for example because another client has retried it.
    ///
    /// # Errors
    /// [`Error::Client`](crate::Error::Client) if a server refuses a request, or if this client
    /// [cannot copy](zk_client::Handle::with_acl_of) the job's ACL. After an unknown outcome, it is
    /// safe to retry the call.
    ///
    /// # Cancel safety
    /// If you drop the future, the job is either dead or ready.
    pub async fn retry_dead(&self, name: &str) -> Result<bool> {
        self.store.retry_dead(name).await
    }

    /// Deletes the dead letter with this [name](JobRecord::name). Returns `false` if there is none.
    ///
    /// # Errors
    /// As [`retry_dead`](Self::retry_dead).
    ///
    /// # Cancel safety
    /// If you drop the future, the dead letter may have been deleted.
    pub async fn delete_dead(&self, name: &str) -> Result<bool> {
        self.store.delete_dead(name).await
    }
}

impl<T: Serialize> JobQueue<T> {
    /// Adds a job exactly once, even if a reply is lost. With
    /// [`max_jobs`](JobQueueOptions::max_jobs), this waits until the queue has room.
    ///
    /// # Errors
    /// [`Error::Codec`](crate::Error::Codec) if the arguments cannot be encoded, or are too large.
    /// [`Error::Client`](crate::Error::Client) if a server refuses the job. The outcome is
    /// [unknown](zk_client::Outcome::Unknown) only if the session ends before a server has replied,
    /// or if the ACLs allow no marker.
    ///
    /// # Cancel safety
    /// If you drop the future, the job may have been added.
    pub async fn put(&self, args: &T) -> Result<()> {
        self.put_all([args]).await
    }

    /// Adds several jobs in one transaction: all of them exactly once and in order, or none.
    ///
    /// # Errors
    /// As [`put`](Self::put). The kind is [`RequestTooLong`](zk_client::ErrorKind::RequestTooLong)
    /// if the jobs do not fit into one request, which has 1 MiB by default.
    /// [`Error::InvalidArgument`](crate::Error::InvalidArgument) if they exceed
    /// [`max_jobs`](JobQueueOptions::max_jobs).
    ///
    /// # Cancel safety
    /// If you drop the future, all jobs may have been added.
    pub async fn put_all<'a>(&self, jobs: impl IntoIterator<Item = &'a T>) -> Result<()>
    where
        T: 'a,
    {
        let documents = self.store.encode_jobs(jobs)?;
        self.store.put(JobTarget::Ready, documents).await
    }

    /// Adds a job that becomes ready after `delay`. Reading the ensemble's clock costs one more
    /// write.
    ///
    /// # Errors
    /// As [`put_at`](Self::put_at).
    ///
    /// # Cancel safety
    /// As [`put`](Self::put).
    pub async fn put_after(&self, delay: Duration, args: &T) -> Result<()> {
        check_delay(delay)?;
        let documents = self.store.encode_jobs([args])?;
        let now = store::read_clock(&self.store.zk.retrying()).await?;
        self.store
            .put(JobTarget::Delayed(now + delay), documents)
            .await
    }

    /// Adds a job that becomes ready when the ensemble's clock reaches `time`.
    ///
    /// # Errors
    /// As [`put`](Self::put), or [`Error::InvalidArgument`](crate::Error::InvalidArgument) if the
    /// delay exceeds 100 years.
    ///
    /// # Cancel safety
    /// As [`put`](Self::put).
    pub async fn put_at(&self, time: SystemTime, args: &T) -> Result<()> {
        check_delay(time.duration_since(wall_clock_now()).unwrap_or_default())?;
        let documents = self.store.encode_jobs([args])?;
        self.store.put(JobTarget::Delayed(time), documents).await
    }

    /// Returns `txn` with further operations that add the jobs. The jobs are added if and only if
    /// the transaction is applied. This call only creates the directory `ready`, and waits for
    /// [room](JobQueueOptions::max_jobs).
    ///
    /// ```
    /// # use {zk_client::Client, zk_recipes::{cron::CronRun, *}};
    /// async fn add_reports(zk: &Client, jobs: &JobQueue<u64>, run: CronRun) -> Result<()> {
    ///     let txn = jobs.put_in_txn(zk.txn(), &[17, 18]).await?;
    ///     // The run is complete exactly if its jobs are in the queue.
    ///     run.complete(txn).await?;
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    /// As [`put`](Self::put).
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn put_in_txn<'a>(
        &self,
        txn: Txn,
        jobs: impl IntoIterator<Item = &'a T>,
    ) -> Result<Txn>
    where
        T: 'a,
    {
        let documents = self.store.encode_jobs(jobs)?;
        self.store.put_in_txn(txn, documents).await
    }
}

impl<T: DeserializeOwned> JobQueue<T> {
    /// Runs `handler` for the jobs, until the future `shutdown` completes. Each attempt is a task
    /// with the tracing span `job`, and at most [`concurrency`](JobQueueOptions::concurrency) of
    /// them run at a time.
    ///
    /// | The attempt | The job |
    /// |---|---|
    /// | returns `Ok` | is done |
    /// | returns an error, panics, or exceeds its timeout | is retried after its backoff |
    /// | returns [`JobError::retry_after`] | is retried after that delay |
    /// | returns [`JobError::permanent`], or fails as the last one | is a dead letter |
    /// | returns [`JobError::snooze`] | is retried after that delay, and has not failed |
    /// | fails in any way during a shutdown | has not failed; waits only for a delay it has set |
    /// | outlasts the grace of a shutdown | is ready again at once, and has not failed |
    /// | loses its claim | counts as failed, and the handler is dropped |
    ///
    /// A worker that cannot decode a job leaves it to the others, which may run a newer version.
    /// That does not count as an attempt. The job becomes a dead letter after it has been ready for
    /// a day.
    ///
    /// A worker whose jobs fail while those of other workers succeed slows down, by up to 2 s for
    /// each failure. So a broken host does not use up the attempts of a backlog.
    ///
    /// After the shutdown has begun, the worker begins no further job. Running attempts can await
    /// [`stopping`](crate::Term::stopping), and get
    /// [`shutdown_grace`](JobQueueOptions::shutdown_grace). This call returns at most 3 s after
    /// that, even without a connection. It waits longer only for a handler that blocks its thread.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`](crate::Error::InvalidArgument) for an invalid path or option.
    /// [`Error::Client`](crate::Error::Client) if the client is closed. After any other error, this
    /// logs a warning and retries.
    ///
    /// # Cancel safety
    /// Dropping the future has the effect of a crash: the running attempts count as failed.
    pub async fn run<F>(
        &self,
        shutdown: impl Future,
        handler: impl FnMut(Job<T>) -> F,
    ) -> Result<()>
    where
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        worker::run(&self.store, shutdown, handler).await
    }
}

impl<T> Clone for JobQueue<T> {
    fn clone(&self) -> Self {
        Self {
            store: Arc::clone(&self.store),
            args: PhantomData,
        }
    }
}

impl<T> fmt::Debug for JobQueue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JobQueue")
            .field("path", &self.store.path)
            .field("options", &self.store.options)
            .finish_non_exhaustive()
    }
}
