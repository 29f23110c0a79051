//! Runs a handler for the jobs of a queue.
//!
//! ```text
//!  claim a batch ─► record its begin ─► run the handlers ─► record their results
//!        ▲──────────────── a handler has returned Ok ──┘
//! ```
//!
//! These steps run at the same time, each for the jobs that are waiting for it. So the next claim
//! travels beside the finishes of the last batch. It is not in their transaction, because a full
//! quota refuses claims.
//!
//! Two limits follow from the option `concurrency`. A job has a *claim permit* from its claim until
//! its handler has succeeded, and a *slot* from its begin until its result is recorded. So a crash
//! costs at most that many jobs an attempt.
//!
//! A task waits for the handlers' tasks, and records their results. It runs on the session's
//! runtime, not on the application's, so a handler that blocks its thread still gets its timeout.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all, try_join, try_join4};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use serde::de::DeserializeOwned;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tracing::{Instrument, Span, debug, error_span, warn};
use zk_client::__private::StatCondition;
use zk_client::{CodecError, ErrorKind, Handle, Stat};

use super::attempt::{AttemptContext, NOT_RECORDED};
use super::claimed_job::{BeginError, ClaimedJob, skip_foreign_node};
use super::claimer::{JobClaimer, Permit, PermittedNode};
use super::document::JobDocument;
use super::pause::PauseWatch;
use super::store::{JobStore, explain_full_quota};
use super::{Job, JobMeta, dead_letter_limit, mover, renewal};
use crate::error::Result;
use crate::handler::metrics::record_attempt;
use crate::handler::{HandlerResult, HandlerTask, JobError, Shutdown, call_application};
use crate::layout::{JobDirectory, is_item_kind};
use crate::support::attempts::{Attempt, RetryExt, TaskBackoff, repeat};
use crate::support::clock::now;
use crate::support::task::on_task_failure;

const NOT_BEGUN: &str = "cannot begin the job; retrying after a backoff";

/// See [`JobQueue::with_span_hook`](crate::JobQueue::with_span_hook).
pub(super) type SpanHook = Arc<dyn Fn(&Span, &JobMeta) + Send + Sync>;

/// Runs jobs until `signal` completes, or until the client is closed.
pub(super) async fn run<T: DeserializeOwned, F>(
    store: &Arc<JobStore>,
    span_hook: Option<SpanHook>,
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
            result = run_jobs(store, span_hook, &shutdown, handler) => result,
            Some(Err(error)) = maintenance => Err(error),
        }
    };
    shutdown.supervise(&store.path, signal, work).await
}

/// Claims jobs until the shutdown, and then waits for the running ones.
async fn run_jobs<T: DeserializeOwned, F>(
    store: &Arc<JobStore>,
    span_hook: Option<SpanHook>,
    shutdown: &Shutdown,
    handler: impl FnMut(Job<T>) -> F,
) -> Result<()>
where
    F: Future<Output = Result<(), JobError>> + Send + 'static,
{
    let prepare = prepare_queue(store).boxed();
    let Some(prepared) = shutdown.token.run_until_cancelled(prepare).await else {
        return Ok(());
    };
    let (done, pause) = prepared?;
    // The claim permits limit this channel.
    let (sender, batches) = mpsc::unbounded_channel();
    // Only the application's runtime claims. If it is blocked, other workers must get the jobs.
    let claims = JobClaimer::new(store, pause).claim_jobs(sender).boxed();
    let claims = shutdown.token.run_until_cancelled(claims);
    let worker = Worker {
        context: Arc::new(AttemptContext::new(store, shutdown, &done)),
        span_hook,
        slots: store.options.new_permits(),
        tasks: JoinSet::new(),
    };
    let work = worker.run_batches(batches, handler);
    try_join(claims.map(Option::transpose), work).await?;
    Ok(())
}

/// Waits until the directories exist, and this client may record that a job is done. Returns the
/// Stat of `done`.
async fn prepare_queue(store: &JobStore) -> Result<(Stat, PauseWatch)> {
    let zk = store.zk.until_answered();
    let prepare = || async {
        store.create_directories(&zk).await?;
        let done = repeat(&zk, || try_write_done(store, &zk)).await?;
        Ok((done, PauseWatch::start(store).await?))
    };
    let mut backoff = TaskBackoff::new(&zk, &store.path);
    loop {
        match prepare().await {
            Ok(prepared) => return Ok(prepared),
            Err(error) => backoff.wait_after(explain_full_quota(error)).await?,
        }
    }
}

/// Finds out whether this client may write `done`, but leaves a znode of somebody else as it is.
async fn try_write_done(store: &JobStore, zk: &Handle) -> Result<Attempt<Stat>> {
    let path = store.path_of(JobDirectory::Done);
    let stat = zk.get(&path).await?.stat;
    if !StatCondition::EmptyPersistent.is_met_by(&stat) {
        warn!(
            path,
            "the znode belongs to somebody else, so the queue does not count its finished jobs; \
             move that znode, or choose another path for the queue"
        );
        return Ok(Attempt::Done(stat));
    }
    match zk.set(path, "").version(stat.version).await {
        // The servers check the permission before the version.
        Err(error) if error.kind() == ErrorKind::BadVersion => Ok(Attempt::Done(stat)),
        written => Ok(Attempt::Done(written?)),
    }
}

struct Worker {
    context: Arc<AttemptContext>,
    span_hook: Option<SpanHook>,
    slots: Arc<Semaphore>,
    tasks: JoinSet<()>,
}

/// A claimed job that can begin.
struct RunnableJob<T> {
    job: ClaimedJob,
    args: T,
    meta: JobMeta,
    claim_permit: Permit,
}

impl Worker {
    /// Runs the claimed jobs until the shutdown, and then waits for the running ones.
    async fn run_batches<T: DeserializeOwned, F>(
        mut self,
        mut batches: mpsc::UnboundedReceiver<Vec<PermittedNode>>,
        mut handler: impl FnMut(Job<T>) -> F,
    ) -> Result<()>
    where
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        let context = Arc::clone(&self.context);
        let shutdown = &context.shutdown.token;
        while let Some(Some((claimed, mut slots))) = shutdown
            .run_until_cancelled(self.receive_batch(&mut batches))
            .await
        {
            let runnable = claimed.into_iter().filter_map(|node| self.decode_job(node));
            let runnable = runnable.collect();
            // A shutdown must not interrupt this write. Jobs that are marked as begun and then
            // abandoned would count as crashed.
            let attempts = FuturesUnordered::new();
            for runnable in begin_jobs(&context.store, runnable).await {
                if shutdown.is_cancelled() {
                    self.spawn(runnable.claim_permit, give_back(runnable.job));
                } else {
                    let slot = slots.split(1).expect("each claimed job has a slot");
                    let attempt = self.start_job(runnable, &mut handler);
                    attempts.push(attempt.map(|()| drop(slot)));
                }
            }
            // One task for the batch wakes the session's thread only once.
            let runtime = context.store.zk.session_runtime();
            self.tasks.spawn_on(attempts.collect(), runtime);
            while let Some(ended) = self.tasks.try_join_next() {
                ended.map_err(on_task_failure)?;
            }
        }
        drop(batches);
        while let Some(ended) = self.tasks.join_next().await {
            ended.map_err(on_task_failure)?;
        }
        Ok(())
    }

    /// Returns the next batch with its slots. Only jobs that are done can still have these.
    async fn receive_batch(
        &mut self,
        batches: &mut mpsc::UnboundedReceiver<Vec<PermittedNode>>,
    ) -> Option<(Vec<PermittedNode>, Permit)> {
        let claimed = batches.recv().await?;
        let count = u32::try_from(claimed.len()).ok()?;
        let slots = Arc::clone(&self.slots).acquire_many_owned(count);
        Some((claimed, slots.await.ok()?))
    }

    /// Returns a job that can run, with its arguments. If the job's last attempt has crashed, or
    /// the job cannot be decoded, this spawns a task that handles it instead.
    fn decode_job<T: DeserializeOwned>(
        &mut self,
        claimed: PermittedNode,
    ) -> Option<RunnableJob<T>> {
        let (claimed, claim_permit) = claimed;
        let store = &self.context.store;
        let data = claimed.node.data.clone();
        let document = match JobDocument::parse(&data) {
            Ok(document) if is_item_kind(&claimed.node.stat) => document,
            parsed => {
                skip_foreign_node(store, &claimed, parsed.err());
                return None;
            }
        };
        let job = ClaimedJob::new(store, claimed, &document);
        if job.has_begun() {
            self.spawn(claim_permit, record_crash(job, Arc::clone(store)));
            return None;
        }
        match decode_args(&document) {
            Ok(args) => Some(RunnableJob {
                job,
                args,
                meta: document.meta,
                claim_permit,
            }),
            Err(error) => {
                self.spawn(claim_permit, skip_undecodable(job, error));
                None
            }
        }
    }

    /// Spawns the handler. Returns the future that waits for it, and records its result.
    fn start_job<T, F>(
        &self,
        runnable: RunnableJob<T>,
        handler: &mut impl FnMut(Job<T>) -> F,
    ) -> BoxFuture<'static, ()>
    where
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        let RunnableJob {
            job,
            args,
            meta,
            claim_permit,
        } = runnable;
        let attempt = job.failures.saturating_add(1);
        let id = job.id;
        // At this level, the span adds the id to a warning even if the log has only warnings.
        let span = error_span!(
            target: "zk_recipes", "job",
            zk.path = job.path(), zk.token = %job.term().token(), %id, attempt,
        );
        if let Some(hook) = &self.span_hook
            && let Err(error) = call_application(|| hook(&span, &meta))
        {
            warn!(parent: &span, %error, "the span hook has failed");
        }
        job.term().set_span(span.clone());
        let started_at = now();
        if let Some(timeout) = self.context.store.options.timeout {
            job.term().set_time_limit(started_at + timeout);
        }
        let term = job.term().observe();
        let call = || {
            handler(Job {
                term,
                id,
                args,
                meta,
                attempt,
            })
        };
        let job = Arc::new(job);
        let task = span.in_scope(|| HandlerTask::spawn(job.term(), job.clone(), call));
        let attempt = Arc::clone(&self.context).supervise(job, task, claim_permit, started_at);
        attempt.instrument(span).boxed()
    }

    /// Spawns a task that keeps `permit` until its end.
    fn spawn(&mut self, permit: Permit, task: impl Future<Output = ()> + Send + 'static) {
        let runtime = self.context.store.zk.session_runtime();
        self.tasks.spawn_on(task.map(|()| drop(permit)), runtime);
    }
}

/// A panic in the application's `Deserialize` must not end the worker. Its text can quote the job.
fn decode_args<T: DeserializeOwned>(document: &JobDocument<'_>) -> Result<T, CodecError> {
    let decoded = call_application(|| serde_json::from_str(document.args.get()));
    let decoded = decoded.map_err(|_| CodecError::new("the decoder has panicked"))?;
    decoded.map_err(CodecError::new)
}

/// Marks the jobs as begun. Returns those for which this has succeeded, and releases the others.
async fn begin_jobs<T>(store: &JobStore, jobs: Vec<RunnableJob<T>>) -> Vec<RunnableJob<T>> {
    let batches = store.split_into_batches(jobs, |runnable| runnable.job.data().len());
    let begun = join_all(batches.into_iter().map(begin_batch)).await;
    begun.into_iter().flatten().collect()
}

async fn begin_batch<T>(mut batch: Vec<RunnableJob<T>>) -> Vec<RunnableJob<T>> {
    loop {
        let mut jobs: Vec<_> = batch.iter_mut().map(|runnable| &mut runnable.job).collect();
        let Err(error) = ClaimedJob::begin_all(&mut jobs).boxed().await else {
            return batch;
        };
        // One job that this worker may not write, or that is gone, must not stop the others.
        match error {
            BeginError::Gone(index) => {
                let job = batch.remove(index).job;
                debug!(path = job.path(), id = %job.id, "the job was deleted after its claim");
            }
            BeginError::Refused(index, error) => {
                batch.remove(index).job.on_write_error(&error, NOT_BEGUN);
            }
            BeginError::Failed(error) => {
                for RunnableJob { job, .. } in batch.drain(..) {
                    job.on_write_error(&error, NOT_BEGUN);
                }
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
