//! Runs a handler for the jobs of a queue.
//!
//! ```text
//!  wait for free slots ─► claim a batch ─► record its begin ─► start the handlers ─┐
//!           ▲──────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! Each job takes a *slot*: a task that waits for the handler's task, and records its result. The
//! slots run on the session's runtime and not on the application's, so a handler that blocks its
//! thread still gets its timeout.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{join_all, try_join4};
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::{Instrument, debug, error_span};
use zk_client::{CodecError, Outcome};

use super::claimed_job::ClaimedJob;
use super::document::JobDocument;
use super::pause::PauseWatch;
use super::slowdown::LastSuccess;
use super::store::{JobStore, explain_full_quota};
use super::{Job, dead_letter_limit, mover, renewal};
use crate::error::{Error, Result};
use crate::handler::metrics::record_attempt;
use crate::handler::{
    AttemptEnd, HandlerResult, HandlerTask, JobError, RetryAdvice, Shutdown, call_application,
};
use crate::layout::JobDirectory;
use crate::queue::claim_source::{ClaimSource, ClaimedNode};
use crate::queue::consumer::Consumer;
use crate::queue::state::is_missing;
use crate::support::attempts::{RetryExt, TaskBackoff};
use crate::support::clock::now;
use crate::support::task::on_task_failure;

const NOT_BEGUN: &str = "cannot begin the job; retrying after a backoff";
const NOT_RECORDED: &str = "cannot record the result of the job, so its attempt counts as failed";

/// Runs jobs until `signal` completes, or until the client is closed.
pub(super) async fn run<T: DeserializeOwned, F>(
    store: &Arc<JobStore>,
    signal: impl Future,
    handler: impl FnMut(Job<T>) -> F,
) -> Result<()>
where
    F: Future<Output = Result<(), JobError>> + Send + 'static,
{
    store.check()?;
    let shutdown = Shutdown::new(store.options.shutdown_grace);
    let maintenance = try_join4(
        mover::move_due_jobs(store),
        renewal::renew_when_due(store),
        dead_letter_limit::limit_dead_letters(store),
        store.export_stats(),
    );
    let maintenance = shutdown.token.run_until_cancelled(maintenance.boxed());
    let work = async {
        tokio::select! {
            biased;
            result = run_jobs(store, &shutdown, handler) => result,
            Some(Err(error)) = maintenance => Err(error),
        }
    };
    shutdown.supervise(&store.path, signal, work).await
}

/// Claims jobs until the shutdown, and then waits for the running ones.
async fn run_jobs<T: DeserializeOwned, F>(
    store: &Arc<JobStore>,
    shutdown: &Shutdown,
    mut handler: impl FnMut(Job<T>) -> F,
) -> Result<()>
where
    F: Future<Output = Result<(), JobError>> + Send + 'static,
{
    let start = Worker::start(store, shutdown).boxed();
    let Some(worker) = shutdown.token.run_until_cancelled(start).await else {
        return Ok(());
    };
    let mut worker = worker?;
    while let Some(claimed) = shutdown
        .token
        .run_until_cancelled(worker.claim_jobs().boxed())
        .await
    {
        let runnable = claimed?
            .into_iter()
            .filter_map(|node| worker.decode_job(node));
        let runnable = runnable.collect();
        // A shutdown must not interrupt this write. Jobs that are marked as begun and then
        // abandoned would count as crashed.
        for (job, args) in begin_jobs(store, runnable).await {
            if shutdown.token.is_cancelled() {
                worker.spawn_slot(give_back(job));
            } else {
                worker.start_job(job, args, &mut handler);
            }
        }
    }
    worker.wait_for_jobs().await
}

struct Worker {
    store: Arc<JobStore>,
    shutdown: Shutdown,
    consumer: Consumer<ClaimSource<ClaimedNode>>,
    pause: PauseWatch,
    slots: JoinSet<()>,
    last_success: Arc<LastSuccess>,
}

impl Worker {
    /// Waits until the directories exist, and this client may record that a job is done.
    async fn start(store: &Arc<JobStore>, shutdown: &Shutdown) -> Result<Self> {
        let zk = store.zk.until_answered();
        let prepare = || async {
            store.create_directories(&zk).await?;
            let done = zk.set(store.path_of(JobDirectory::Done), "").await?;
            Ok((done, PauseWatch::start(store).await?))
        };
        let mut backoff = TaskBackoff::new(&zk, &store.path);
        let (done, pause) = loop {
            match prepare().await {
                Ok(prepared) => break prepared,
                Err(error) => backoff.wait_after(explain_full_quota(error)).await?,
            }
        };
        let source = ClaimSource {
            queue: Arc::clone(&store.ready),
            needs_marker: false,
            convert: Arc::new(Some),
        };
        Ok(Self {
            store: Arc::clone(store),
            shutdown: shutdown.clone(),
            consumer: Consumer::new(&store.ready, source),
            pause,
            slots: JoinSet::new(),
            last_success: Arc::new(LastSuccess::new(&done)),
        })
    }

    /// Waits for a free slot, and claims at most one job for each. Cancel safe.
    async fn claim_jobs(&mut self) -> Result<Vec<ClaimedNode>> {
        let concurrency = self.store.options.concurrency;
        loop {
            if self.slots.len() >= concurrency {
                self.join_next_slot().await?;
            }
            while let Some(ended) = self.slots.try_join_next() {
                ended.map_err(on_task_failure)?;
            }
            match self
                .claim_unless_paused(concurrency - self.slots.len())
                .await
            {
                Ok(claimed) => return Ok(claimed),
                Err(error) => {
                    self.consumer
                        .back_off_after(explain_full_quota(error))
                        .await?
                }
            }
        }
    }

    /// Waits while the queue is paused. Releases the claims that were on their way at its pause.
    async fn claim_unless_paused(&mut self, count: usize) -> Result<Vec<ClaimedNode>> {
        loop {
            self.pause.wait_for_resume().await?;
            let claimed = tokio::select! {
                biased;
                paused = self.pause.wait_for_pause() => paused.map(|()| Vec::new())?,
                claimed = self.consumer.next_batch(count) => claimed?,
            };
            if !self.pause.read_is_paused().await? {
                return Ok(claimed);
            }
        }
    }

    /// Returns a job that can run, with its arguments. If the job's last attempt has crashed, or
    /// the job cannot be decoded, this spawns a slot that handles it instead.
    fn decode_job<T: DeserializeOwned>(&mut self, claimed: ClaimedNode) -> Option<(ClaimedJob, T)> {
        let data = claimed.node.data.clone();
        let document = JobDocument::parse(&data);
        let job = ClaimedJob::new(&self.store, claimed, document.as_ref().ok());
        if job.has_begun() {
            self.spawn_slot(record_crash(job, Arc::clone(&self.store)));
            return None;
        }
        match document.and_then(|document| decode_args(&document)) {
            Ok(args) => Some((job, args)),
            Err(error) => {
                self.spawn_slot(skip_undecodable(job, error));
                None
            }
        }
    }

    fn start_job<T, F>(&mut self, job: ClaimedJob, args: T, handler: &mut impl FnMut(Job<T>) -> F)
    where
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        let attempt = job.failures.saturating_add(1);
        let id = job.id;
        // At this level, the span adds the id to a warning even if the log has only warnings.
        let span = error_span!(
            target: "zk_recipes", "job",
            zk.path = job.path(), zk.token = %job.term().token(), %id, attempt,
        );
        job.term().set_span(span.clone());
        if let Some(timeout) = self.store.options.timeout {
            job.term().set_time_limit(now() + timeout);
        }
        let term = job.term().observe();
        let call = || {
            handler(Job {
                term,
                id,
                args,
                attempt,
            })
        };
        let job = Arc::new(job);
        let task = span.in_scope(|| HandlerTask::spawn(job.term(), job.clone(), call));
        let slot = JobSlot {
            store: Arc::clone(&self.store),
            shutdown: self.shutdown.clone(),
            last_success: Arc::clone(&self.last_success),
        };
        self.spawn_slot(slot.run(job, task).instrument(span));
    }

    fn spawn_slot(&mut self, slot: impl Future<Output = ()> + Send + 'static) {
        self.slots.spawn_on(slot, self.store.zk.session_runtime());
    }

    async fn join_next_slot(&mut self) -> Result<()> {
        let ended = self.slots.join_next().await.transpose();
        ended.map(drop).map_err(on_task_failure)
    }

    async fn wait_for_jobs(mut self) -> Result<()> {
        while !self.slots.is_empty() {
            self.join_next_slot().await?;
        }
        Ok(())
    }
}

/// A panic in the application's `Deserialize` must not end the worker.
fn decode_args<T: DeserializeOwned>(document: &JobDocument<'_>) -> Result<T, CodecError> {
    let decoded = call_application(|| serde_json::from_str(document.args.get()));
    let decoded = decoded.map_err(|panic| CodecError::new(panic.to_string()))?;
    decoded.map_err(CodecError::new)
}

/// Marks the jobs as begun. Returns those for which this has succeeded, and releases the others.
async fn begin_jobs<T>(store: &JobStore, jobs: Vec<(ClaimedJob, T)>) -> Vec<(ClaimedJob, T)> {
    let batches = store.split_into_batches(jobs, |(job, _)| job.data().len());
    let begun = join_all(batches.into_iter().map(begin_batch)).await;
    begun.into_iter().flatten().collect()
}

async fn begin_batch<T>(mut batch: Vec<(ClaimedJob, T)>) -> Vec<(ClaimedJob, T)> {
    loop {
        let mut jobs: Vec<_> = batch.iter_mut().map(|(job, _)| job).collect();
        let Err(error) = ClaimedJob::begin_all(&mut jobs).boxed().await else {
            return batch;
        };
        // One job that this worker may not write, or that is gone, must not stop the others.
        let refused_index = match &error {
            Error::Client(cause) if cause.outcome() == Outcome::NotApplied => cause.txn_index(),
            _ => None,
        };
        let refused = match refused_index {
            Some(index) if index < batch.len() => index..index + 1,
            _ => 0..batch.len(),
        };
        let is_purged = matches!(&error, Error::Client(cause) if is_missing(cause));
        for (job, _) in batch.drain(refused) {
            if is_purged {
                debug!(path = job.path(), id = %job.id, "the job was deleted after its claim");
            } else {
                job.on_write_error(&error, NOT_BEGUN);
            }
        }
    }
}

/// Makes a job ready again that is marked as begun, but whose handler was not called.
async fn give_back(job: ClaimedJob) {
    if let Err(error) = job.postpone(Duration::ZERO).await {
        job.on_write_error(&error, NOT_RECORDED);
    }
}

async fn record_crash(job: ClaimedJob, store: Arc<JobStore>) {
    match job.fail_after_crash().await {
        Ok(HandlerResult::Dead) => record_attempt(&store.path, HandlerResult::Dead, Duration::ZERO),
        Ok(_) => {}
        Err(error) => job.on_write_error(&error, "cannot move the job; retrying after a backoff"),
    }
}

async fn skip_undecodable(job: ClaimedJob, cause: CodecError) {
    if let Err(error) = job.skip_undecodable(&cause).await {
        job.on_write_error(
            &error,
            &format!("cannot decode the job ({cause}), or move it"),
        );
    }
}

/// The context in which one attempt runs.
struct JobSlot {
    store: Arc<JobStore>,
    shutdown: Shutdown,
    last_success: Arc<LastSuccess>,
}

impl JobSlot {
    async fn run(self, job: Arc<ClaimedJob>, task: HandlerTask) {
        let started_at = now();
        let end = task.wait_for_end(&self.shutdown).await;
        let duration = now() - started_at;
        let result = self.record_end(&job, end).await.unwrap_or_else(|error| {
            job.on_write_error(&error, NOT_RECORDED);
            HandlerResult::Lost
        });
        record_attempt(&self.store.path, result, duration);
        drop(job);
        if matches!(result, HandlerResult::Failed | HandlerResult::Dead) {
            self.shutdown
                .token
                .run_until_cancelled(self.back_off_after_failure())
                .await;
        }
    }

    async fn record_end(&self, job: &ClaimedJob, end: AttemptEnd) -> Result<HandlerResult> {
        match end {
            AttemptEnd::Done => {
                if let Some(done) = job.finish().await? {
                    self.last_success.record(&done);
                }
                Ok(HandlerResult::Done)
            }
            AttemptEnd::Failed(error) => match error.advice {
                RetryAdvice::Snooze(delay) => {
                    job.postpone(delay).await.map(|()| HandlerResult::Snoozed)
                }
                _ => job.fail(&error).await,
            },
            AttemptEnd::Interrupted => job
                .postpone(Duration::ZERO)
                .await
                .map(|()| HandlerResult::Interrupted),
            AttemptEnd::Lost(lost) => Err(lost.into()),
        }
    }

    async fn back_off_after_failure(&self) {
        match self.last_success.read_backoff(&self.store).await {
            Ok(Duration::ZERO) => {}
            Ok(backoff) => sleep(backoff).await,
            // The next claim meets the same error, and reports it.
            Err(error) => debug!(%error, "cannot compare this worker with the others"),
        }
    }
}
