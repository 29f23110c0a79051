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

pub(crate) mod actions;
pub(crate) mod actions_by_id;
mod attempt;
mod claim_ahead;
mod claimed_job;
mod claimer;
mod dead_letter_limit;
pub(crate) mod document;
mod id;
pub(crate) mod inspection;
mod job;
mod mover;
mod options;
mod pause;
pub(crate) mod record;
mod recorder;
mod renewal;
mod search;
mod slowdown;
mod store;
mod waiting_jobs;
mod worker;

pub use document::{JobFailure, JobMeta};
pub use id::JobId;
pub use inspection::{JobState, JobStats};
pub use job::Job;
pub use options::JobQueueOptions;
pub use record::JobRecord;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde::Serialize;
use serde::de::DeserializeOwned;
use tracing::Span;
use zk_client::{AsHandle, Txn};

use crate::error::Result;
use crate::handler::JobError;
use crate::support::arguments::check_delay;
use crate::support::clock::wall_clock_now;
use actions::{JobAction, change_all_jobs};
use actions_by_id::change_one_job;
use store::{JobStore, JobTarget};
use worker::SpanHook;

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
///   it is [deleted](Self::delete). A worker can crash after the work, so the handler must be
///   idempotent.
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
///  <path>/ready/qn-0000000017          a job; its version is 1 once an attempt has begun
///  <path>/running/qn-0000000017        the claim of its worker; ephemeral
///  <path>/delayed/<ms>-<random>-<id>   a job that is due at this Unix time
///  <path>/dead/<ms>-<random>-<id>      a job that has died at this Unix time
///  <path>/done                         its version grows with each finished job
///  <path>/paused                       exists while the queue is paused
/// ```
///
/// A job is a JSON object. Only `args` is required, so another language adds a job with one
/// sequential create of `<path>/ready/qn-`. When a worker moves a job to another directory, it
/// keeps the bytes of `args`, all unknown fields and the job's ACL. It stores the first 1,000 bytes
/// of an error.
///
/// ```json
/// {"id":"0b8e6c2a-5d0f-4c57-9a43-7f1e2d3c4b5a","args":{"image":17},"attempts":1,
///  "meta":{"tenant":"acme"},"last_error":{"host":"web-3","message":"timed out"}}
/// ```
///
/// Another program can choose a unique UUID as the `id`. Without one, all clients derive the same
/// id from the job's znode, and the first move stores it. No move overwrites an `id`: if it is no
/// UUID, the job's id goes into the field `zk_job_id`. If the name of a delayed or dead job has an
/// id, that one decides.
///
/// A job is persistent and has no children. Any other znode, and one that is no such JSON object,
/// belongs to somebody else: no worker runs or moves it, and only [`delete`](Self::delete) with its
/// id removes it. The same holds for `done` and `paused` if they have data or are ephemeral. Such a
/// znode in `ready`, or data in `ready` itself, prevents the renewal that is described below.
///
/// If the queue is deleted and created again, the late writes of its workers fail. Apache's server
/// can check only that the claim exists. There, a write that is on its way for all that time hits a
/// new job with the same name, if another worker has claimed that job.
///
/// Do not edit a job in `ready`. A write raises its version, which the workers take for an attempt
/// that has crashed. Use [`purge`](Self::purge) to empty a queue that is in use.
///
/// # Costs and limits
/// - All jobs stay in the servers' memory, and each worker keeps the names of the delayed ones. Use
///   a queue for thousands of waiting jobs, not for millions.
/// - A job has at most half of [`max_request_bytes`](zk_client::ClientConfig::max_request_bytes),
///   which is 512 KiB by default.
/// - A worker claims, reads, begins and finishes its jobs in batches. It claims the next jobs while
///   it records the last ones, so these count as running for one more round trip.
/// - With `zk-server` and a backlog of jobs that take less than 40 ms, a worker also claims up to
///   twice its `concurrency` ahead. These jobs count as running. They go back after 100 ms without
///   a slot, and at a pause or a shutdown. That costs no attempt, and neither does a crash.
///   While a handler blocks the worker's thread, the claims that were on their way stay too.
/// - An idle worker receives about 350 bytes for each job. If there are other idle workers, it
///   claims the job after a random delay of up to 50 ms. With `zk-server`, a worker neither lists
///   nor watches a backlog, unless it skips a job that it cannot decode or write.
/// - While a job is delayed, each worker reads the ensemble's clock every 30 s, which is one write.
/// - A directory has 2³¹ sequence numbers. When `ready` has used half of them, a worker deletes it
///   and creates it again with its jobs, in one transaction. The worker waits with this until the
///   ready jobs fit into half a request, and do not change for a moment. It logs warnings
///   meanwhile. After the last number, each put fails until the renewal.
///
/// # ACLs and quotas
/// A worker needs READ, WRITE, CREATE and DELETE on `path`, and READ and WRITE on the jobs. The
/// directories get a copy of the ACL of `path`, and so does a job, unless its producer has
/// [chosen an ACL](crate::guide::acl_rules). Once the directories exist, a producer needs only
/// CREATE on `ready` and `delayed`. Without a chosen ACL, or with
/// [`max_jobs`](JobQueueOptions::max_jobs), it also needs READ on them. An operator needs the
/// rights of a worker, but only DELETE and READ on a directory to delete its jobs. For ready jobs,
/// it also needs READ on `running`, and READ on a job to find it by its id.
///
/// Beginning and finishing a job need no bytes of a quota, and the claim is one empty znode. If a
/// full quota refuses a claim or a move, the job waits where it is, and the workers log a warning.
/// A job gets no second attempt without a move. So if all jobs have failed, or if no claim fits,
/// **no job runs until you raise the quota**. Keep [`max_jobs`](JobQueueOptions::max_jobs) well
/// below the quota, and set [`max_dead_letters`](JobQueueOptions::max_dead_letters).
///
/// A queue that has reached the server's `limits.treeBytes` still drains. If the error of a failed
/// job does not fit, the worker only logs it, and the job moves without a `last_error`.
///
/// # Metrics
/// With the feature `metrics`, each worker exports the numbers of [`stats`](Self::stats) every
/// 15 s, which costs one write while a job is ready. In a state with more than ten znodes, these
/// numbers include the znodes that are no jobs. The counter `zk_recipes_jobs_total` counts the
/// attempts by `result`: `done`, `failed`, `dead`, `snoozed`, `interrupted` or `lost`. The
/// [crate's documentation](crate) lists all metrics.
pub struct JobQueue<T> {
    store: Arc<JobStore>,
    meta: JobMeta,
    span_hook: Option<SpanHook>,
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
            meta: JobMeta::new(),
            span_hook: None,
            args: PhantomData,
        }
    }

    /// Returns a clone that adds these texts to each job that it puts. A job keeps them through all
    /// its retries, and they count towards its size. This call is cheap, so make it for each put.
    ///
    /// ```
    /// # use zk_recipes::{job_queue::*, *};
    /// # zk_testkit::run_example(async |zk, _| {
    /// let jobs = JobQueue::<u64>::new(&zk, "/jobs/resize");
    /// jobs.with_meta([("tenant", "acme")]).put(&17).await?;
    /// assert_eq!(jobs.list(JobState::Ready, 1).await?[0].meta["tenant"], "acme");
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn with_meta(
        &self,
        meta: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>,
    ) -> Self {
        let mut queue = self.clone();
        let entries = meta.into_iter();
        queue
            .meta
            .extend(entries.map(|(key, value)| (key.into(), value.into())));
        queue
    }

    /// Returns a clone whose worker calls `hook` before each attempt, with the span `job` and the
    /// job's [meta](Self::with_meta). Nothing has entered the span yet, so the hook can set its
    /// parent. [The guide](crate::guide::jobs#trace-a-job) shows that with OpenTelemetry. If the
    /// hook panics, the worker logs a warning, and the attempt still runs.
    #[must_use]
    pub fn with_span_hook(&self, hook: impl Fn(&Span, &JobMeta) + Send + Sync + 'static) -> Self {
        Self {
            span_hook: Some(Arc::new(hook)),
            ..self.clone()
        }
    }

    /// Counts the jobs in each state. The counts are read together, so they are consistent with
    /// each other. The call also lists the names, to leave out the znodes that are no jobs.
    ///
    /// # Errors
    /// [`Error::Client`](crate::Error::Client) if a server refuses a request.
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn stats(&self) -> Result<JobStats> {
        self.store.read_stats(usize::MAX).await
    }

    /// Reads the first `limit` jobs in a state, ordered by their [time](JobRecord::time). The
    /// arguments stay JSON, so this also shows jobs that this version cannot decode. A job that
    /// this client may not read has [a record that says so](JobRecord::is_readable).
    ///
    /// With `zk-server`, the cost for ready jobs and dead letters does not grow with the backlog.
    /// The call takes the dead letters that were stored first, so it can leave out one whose worker
    /// has stored it very late. For delayed jobs, it lists all names.
    ///
    /// # Errors
    /// [`Error::Client`](crate::Error::Client) if a server refuses a request.
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn list(&self, state: JobState, limit: usize) -> Result<Vec<JobRecord>> {
        self.store.list_jobs(state, limit).await
    }

    /// Makes the delayed or dead job with this id ready, exactly once and regardless of
    /// [`max_jobs`](JobQueueOptions::max_jobs). A delayed job keeps its count of failed attempts,
    /// and a dead letter begins again with attempt 1.
    ///
    /// Returns `false` if there is no such job, for example because it is ready, running or done.
    /// The call lists the names of the delayed and the dead jobs. It reads other jobs only if a
    /// name has no id.
    ///
    /// # Errors
    /// [`Error::Client`](crate::Error::Client) if a server refuses a request, or if this client
    /// cannot copy the job's ACL because the servers hide its password hashes.
    ///
    /// # Cancel safety
    /// If you drop the future, the job is either ready or where it was.
    pub async fn retry(&self, id: JobId) -> Result<bool> {
        change_one_job(self, JobAction::Retry, id).await
    }

    /// [Retries](Self::retry) all dead letters, or all delayed jobs that have a failed attempt. So
    /// a job that was added for a later time stays. Returns the number of retried jobs.
    ///
    /// The call acts on one listing, so it ends even if the jobs fail again at once.
    ///
    /// # Errors
    /// As [`retry`](Self::retry); some jobs may be ready by then. If this client may not read a
    /// job, or cannot copy its ACL, the call first retries all other jobs. It then returns the
    /// error of the first such job, and logs those of the others.
    /// [`Error::InvalidArgument`](crate::Error::InvalidArgument) for another state.
    ///
    /// # Cancel safety
    /// If you drop the future, each job is either ready or where it was.
    pub async fn retry_all(&self, state: JobState) -> Result<usize> {
        let progress = change_all_jobs(self, JobAction::Retry, state, |_| {}).await?;
        progress.into_result()
    }

    /// Deletes the ready, delayed or dead job with this id. If this returns `true`, the job never
    /// runs again. It returns `false` if a worker has claimed the job or has begun its attempt, or
    /// if there is no such job among those that this client may read.
    ///
    /// The call first searches as [`retry`](Self::retry) does. If that finds nothing, it reads the
    /// ready jobs until it meets this one.
    ///
    /// # Errors
    /// [`Error::Client`](crate::Error::Client) if a server refuses a request.
    ///
    /// # Cancel safety
    /// If you drop the future, the job may have been deleted.
    pub async fn delete(&self, id: JobId) -> Result<bool> {
        change_one_job(self, JobAction::Delete, id).await
    }

    /// Deletes all ready, all delayed or all dead jobs, and returns their number. It leaves a ready
    /// job that a worker has claimed, or whose last attempt has crashed without a record.
    ///
    /// The call acts on one listing, so jobs that enter the state later stay. If a worker claims a
    /// job during the call, the job is either deleted before its handler is called, or it runs.
    ///
    /// # Errors
    /// As [`delete`](Self::delete); some jobs may be deleted by then. A delayed or dead job whose
    /// name another program has chosen must be readable, or it stays and causes an error.
    /// [`Error::InvalidArgument`](crate::Error::InvalidArgument) for [`JobState::Running`].
    ///
    /// # Cancel safety
    /// If you drop the future, some of the jobs may have been deleted.
    pub async fn purge(&self, state: JobState) -> Result<usize> {
        let progress = change_all_jobs(self, JobAction::Delete, state, |_| {}).await?;
        progress.into_result()
    }

    /// Pauses the queue for all workers, also for those that start later. The jobs that are
    /// [running](JobState::Running) when this returns can finish, and no other job begins. Puts
    /// continue, and delayed jobs still become ready. Does nothing if the queue is paused.
    ///
    /// The call takes effect once, even if a reply is lost. So it never undoes a later
    /// [`resume`](Self::resume).
    ///
    /// # Errors
    /// [`Error::Client`](crate::Error::Client) if a server refuses a request. The pause is an empty
    /// znode, so a full quota on the number of znodes refuses it. The outcome is
    /// [unknown](zk_client::Outcome::Unknown) only if no server answers.
    /// [`Error::ForeignZnode`](crate::Error::ForeignZnode) if another znode has the name `paused`.
    ///
    /// # Cancel safety
    /// If you drop the future, the queue may be paused.
    pub async fn pause(&self) -> Result<()> {
        self.store.pause().await
    }

    /// Ends a [pause](Self::pause). Does nothing if the queue is not paused. The call takes effect
    /// once, so it never ends a later pause.
    ///
    /// # Errors
    /// [`Error::Client`](crate::Error::Client) if a server refuses a request, also if this client
    /// may not read the pause. The outcome is [unknown](zk_client::Outcome::Unknown) only as for
    /// [`put`](Self::put).
    /// [`Error::ForeignZnode`](crate::Error::ForeignZnode) if another znode has the name `paused`.
    ///
    /// # Cancel safety
    /// If you drop the future, the pause may have ended.
    pub async fn resume(&self) -> Result<()> {
        self.store.resume().await
    }
}

impl<T: Serialize> JobQueue<T> {
    /// Adds a job exactly once, even if a reply is lost, and returns its id. With
    /// [`max_jobs`](JobQueueOptions::max_jobs), this waits until the queue has room, and logs a
    /// warning after 10 s.
    ///
    /// # Errors
    /// [`Error::Codec`](crate::Error::Codec) if the arguments are too large, or contain NaN,
    /// infinity or more than 127 levels of nesting.
    /// [`Error::Client`](crate::Error::Client) if a server refuses the job. The outcome is
    /// [unknown](zk_client::Outcome::Unknown) only if the session ends before a server has replied,
    /// or if the ACLs allow no marker.
    ///
    /// # Cancel safety
    /// If you drop the future, the job may have been added.
    pub async fn put(&self, args: &T) -> Result<JobId> {
        let job = self.store.encode_job(args, &self.meta)?;
        self.store.put(JobTarget::Ready, job).await
    }

    /// Adds several jobs in one transaction: all of them exactly once and in order, or none.
    /// Returns their ids in the same order.
    ///
    /// # Errors
    /// As [`put`](Self::put). The kind is [`RequestTooLong`](zk_client::ErrorKind::RequestTooLong)
    /// if the jobs do not fit into one request, which has 1 MiB by default.
    /// [`Error::InvalidArgument`](crate::Error::InvalidArgument) if they exceed
    /// [`max_jobs`](JobQueueOptions::max_jobs).
    ///
    /// # Cancel safety
    /// If you drop the future, all jobs may have been added.
    pub async fn put_all<'a>(&self, jobs: impl IntoIterator<Item = &'a T>) -> Result<Vec<JobId>>
    where
        T: 'a,
    {
        let jobs = self.store.encode_jobs(jobs, &self.meta)?;
        self.store.put_all(JobTarget::Ready, jobs).await
    }

    /// Adds a job that becomes ready after `delay`, and returns its id. Reading the ensemble's
    /// clock costs one more write, to a [marker](zk_client::ClientConfig::marker_directory). If the
    /// ACLs allow none, the delay begins at the time of this host's clock.
    ///
    /// # Errors
    /// As [`put_at`](Self::put_at).
    ///
    /// # Cancel safety
    /// As [`put`](Self::put).
    pub async fn put_after(&self, delay: Duration, args: &T) -> Result<JobId> {
        check_delay(delay)?;
        let job = self.store.encode_job(args, &self.meta)?;
        let now = self.store.read_producer_clock().await?;
        self.store.put(JobTarget::Delayed(now + delay), job).await
    }

    /// Adds a job that becomes ready when the ensemble's clock reaches `time`, and returns its id.
    ///
    /// # Errors
    /// As [`put`](Self::put), or [`Error::InvalidArgument`](crate::Error::InvalidArgument) if the
    /// delay exceeds 100 years.
    ///
    /// # Cancel safety
    /// As [`put`](Self::put).
    pub async fn put_at(&self, time: SystemTime, args: &T) -> Result<JobId> {
        check_delay(time.duration_since(wall_clock_now()).unwrap_or_default())?;
        let job = self.store.encode_job(args, &self.meta)?;
        self.store.put(JobTarget::Delayed(time), job).await
    }

    /// Returns `txn` with further operations that add the jobs, and the ids of the jobs. The jobs
    /// are added if and only if the transaction is applied. This call only creates the directory
    /// `ready`, and waits for [room](JobQueueOptions::max_jobs).
    ///
    /// ```
    /// # use {zk_client::Client, zk_recipes::{cron::CronRun, *}};
    /// async fn add_reports(zk: &Client, jobs: &JobQueue<u64>, run: CronRun) -> Result<()> {
    ///     let (txn, _ids) = jobs.put_in_txn(zk.txn(), &[17, 18]).await?;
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
    ) -> Result<(Txn, Vec<JobId>)>
    where
        T: 'a,
    {
        let jobs = self.store.encode_jobs(jobs, &self.meta)?;
        self.store.put_in_txn(txn, jobs).await
    }
}

impl<T: DeserializeOwned> JobQueue<T> {
    /// Runs `handler` for the jobs, until the future `shutdown` completes. Each attempt is a task
    /// with the tracing span `job`, which has the job's `id`. At most
    /// [`concurrency`](JobQueueOptions::concurrency) attempts run at a time.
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
        worker::run(&self.store, self.span_hook.clone(), shutdown, handler).await
    }
}

impl<T> Clone for JobQueue<T> {
    fn clone(&self) -> Self {
        Self {
            store: Arc::clone(&self.store),
            meta: self.meta.clone(),
            span_hook: self.span_hook.clone(),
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
