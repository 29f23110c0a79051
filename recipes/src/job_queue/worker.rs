//! Runs a handler for the jobs of a queue.
//!
//! ```text
//!  claim ─► wait for a slot ─► begin ─► run the handler ─► record the result
//! ```
//!
//! These steps run at the same time, each for the jobs that are waiting for it. The next claim
//! starts when a handler has returned `Ok`. It is not in the transaction of the last finishes,
//! because a full quota refuses claims.
//!
//! Two limits follow from the option `concurrency`. A job has a *claim permit* from its claim until
//! its handler has succeeded, and a *slot* from its begin until its result is recorded. So a crash
//! costs at most that many jobs an attempt. Only a worker that [claims ahead](super::claim_ahead)
//! has more claim permits.
//!
//! Other tasks wait for the handlers, and record begins and results. They run on the session's
//! runtime, not on the application's, so a handler that blocks its thread still gets its timeout.

use std::iter;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, try_join, try_join4};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tracing::field::Empty;
use tracing::{Instrument, Span, error_span, warn};
use zk_client::__private::StatCondition;
use zk_client::{CodecError, ErrorKind, Handle, Stat};

use super::attempt::{AttemptContext, NOT_RECORDED, RunningJob};
use super::claim_ahead::ClaimAhead;
use super::claimed_job::{ClaimedJob, skip_foreign_node};
use super::claimer::{JobClaimer, Permit, PermittedNode};
use super::document::JobDocument;
use super::pause::PauseWatch;
use super::recorder::JobRecorder;
use super::slowdown::LastSuccess;
use super::store::{JobStore, explain_full_quota};
use super::waiting_jobs::{BegunJob, WaitingJob, WaitingJobs};
use super::{Job, JobMeta, dead_letter_limit, mover, renewal};
use crate::error::Result;
use crate::handler::metrics::record_attempt;
use crate::handler::{HandlerResult, HandlerTask, JobError, Shutdown, call_application};
use crate::layout::{JobDirectory, is_item_kind};
use crate::support::attempts::{Attempt, RetryExt, TaskBackoff, repeat};
use crate::support::clock::now;
use crate::support::task::on_task_failure;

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
    let recorder = JobRecorder {
        store: Arc::clone(store),
        waiting: Arc::default(),
        claim_ahead: Arc::new(ClaimAhead::new(store.options.concurrency)),
        last_success: Arc::new(LastSuccess::new(&done)),
    };
    // The claim permits limit this channel.
    let (sender, batches) = mpsc::unbounded_channel();
    // Only the application's runtime claims. If it is blocked, other workers must get the jobs.
    let claimer = JobClaimer::new(store, &recorder.claim_ahead, &recorder.waiting);
    let claims = claimer.claim_jobs(pause, sender).boxed();
    let claims = shutdown.token.run_until_cancelled(claims);
    let worker = Worker::start(recorder, shutdown, span_hook);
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
    waiting: Arc<WaitingJobs>,
    /// The recorder, and the tasks that send it the done jobs.
    tasks: JoinSet<()>,
}

/// The input of a handler. It stays with the worker while its job waits for a slot.
struct JobInput<T> {
    args: T,
    meta: JobMeta,
}

impl Worker {
    fn start(recorder: JobRecorder, shutdown: &Shutdown, span_hook: Option<SpanHook>) -> Self {
        let (to_recorder, done_jobs) = mpsc::unbounded_channel();
        let context = Arc::new(AttemptContext {
            store: Arc::clone(&recorder.store),
            shutdown: shutdown.clone(),
            last_success: Arc::clone(&recorder.last_success),
            to_recorder,
        });
        let waiting = Arc::clone(&recorder.waiting);
        let mut tasks = JoinSet::new();
        tasks.spawn_on(recorder.run(done_jobs), context.store.zk.session_runtime());
        Self {
            context,
            span_hook,
            waiting,
            tasks,
        }
    }

    /// Runs the claimed jobs until the channel is closed, and then waits for the running ones.
    async fn run_batches<T: DeserializeOwned, F>(
        mut self,
        mut batches: mpsc::UnboundedReceiver<Vec<PermittedNode>>,
        mut handler: impl FnMut(Job<T>) -> F,
    ) -> Result<()>
    where
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        // Each future ends when its job has begun, or has been released.
        let mut begins = FuturesUnordered::new();
        let mut is_claiming = true;
        // A shutdown waits for the begins on their way, or their jobs would count as crashed.
        while is_claiming || !begins.is_empty() {
            tokio::select! {
                biased;
                Some(first) = begins.next() => {
                    let others = iter::from_fn(|| begins.next().now_or_never()?);
                    let begun = iter::once(first).chain(others).flatten();
                    self.start_batch(begun, &mut handler);
                }
                batch = batches.recv(), if is_claiming => match batch {
                    Some(batch) => begins.extend(self.enqueue_batch(batch)),
                    None => {
                        is_claiming = false;
                        self.waiting.release_all();
                    }
                },
                Some(ended) = self.tasks.join_next() => ended.map_err(on_task_failure)?,
            }
            while let Some(ended) = self.tasks.try_join_next() {
                ended.map_err(on_task_failure)?;
            }
        }
        // The recorder ends after the last task that can send it a job.
        drop(self.context);
        while let Some(ended) = self.tasks.join_next().await {
            ended.map_err(on_task_failure)?;
        }
        Ok(())
    }

    /// Lets the jobs wait for their slots. Returns a future for the begin of each.
    fn enqueue_batch<T: DeserializeOwned>(
        &mut self,
        mut batch: Vec<PermittedNode>,
    ) -> Vec<impl Future<Output = Option<(BegunJob, JobInput<T>)>> + use<T>> {
        if self.context.shutdown.token.is_cancelled() {
            batch.clear();
        }
        let mut jobs = Vec::with_capacity(batch.len());
        let mut begins = Vec::with_capacity(batch.len());
        for node in batch {
            let (to_worker, begun) = oneshot::channel();
            if let Some((job, input)) = self.decode_job(node, to_worker) {
                jobs.push(job);
                begins.push(begun.map(|begun| Some((begun.ok()?, input))));
            }
        }
        self.waiting.extend(jobs);
        begins
    }

    /// Returns a job that can run, with its arguments. If the job's last attempt has crashed, or
    /// the job cannot be decoded, this spawns a task that handles it instead.
    fn decode_job<T: DeserializeOwned>(
        &mut self,
        node: PermittedNode,
        to_worker: oneshot::Sender<BegunJob>,
    ) -> Option<(WaitingJob, JobInput<T>)> {
        let PermittedNode {
            claimed,
            claim_permit,
            deadline,
        } = node;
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
            Ok(args) => {
                let waiting = WaitingJob {
                    job,
                    claim_permit,
                    deadline,
                    to_worker,
                };
                let meta = document.meta;
                Some((waiting, JobInput { args, meta }))
            }
            Err(error) => {
                self.spawn(claim_permit, skip_undecodable(job, error));
                None
            }
        }
    }

    /// Starts the handlers. During a shutdown, it gives the jobs back instead.
    fn start_batch<T, F>(
        &mut self,
        batch: impl Iterator<Item = (BegunJob, JobInput<T>)>,
        handler: &mut impl FnMut(Job<T>) -> F,
    ) where
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        let attempts = FuturesUnordered::new();
        for (begun, input) in batch {
            attempts.push(match self.context.shutdown.token.is_cancelled() {
                true => give_back(begun).boxed(),
                false => self.start_job(begun, input, handler),
            });
        }
        // One task for the batch wakes the session's thread only once.
        let runtime = self.context.store.zk.session_runtime();
        self.tasks.spawn_on(attempts.collect(), runtime);
    }

    /// Spawns the handler. Returns the future that waits for it, and records its result.
    fn start_job<T, F>(
        &self,
        begun: BegunJob,
        JobInput { args, meta }: JobInput<T>,
        handler: &mut impl FnMut(Job<T>) -> F,
    ) -> BoxFuture<'static, ()>
    where
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        let BegunJob {
            job,
            claim_permit,
            slot,
        } = begun;
        let attempt = job.failures.saturating_add(1);
        let id = job.id;
        // At this level, the span adds the id to a warning even if the log has only warnings.
        let span = error_span!(
            target: "zk_recipes", "job",
            zk.path = job.path(), zk.token = %job.term().token(), %id, attempt,
            otel.status_code = Empty,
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
        let task = HandlerTask::spawn(&span, job.term(), job.clone(), call);
        let running = RunningJob {
            job,
            claim_permit,
            slot,
            started_at,
        };
        let attempt = Arc::clone(&self.context).supervise(running, task);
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

/// Makes a job ready again that is marked as begun, but whose handler was not called.
async fn give_back(begun: BegunJob) {
    if let Err(error) = begun.job.postpone(Duration::ZERO).await {
        begun.job.on_write_error(&error, NOT_RECORDED);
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
