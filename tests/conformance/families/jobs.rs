//! Promise: each job that is put ends as done exactly once, and keeps the count of its attempts.

use std::collections::BTreeMap;
use std::future::{Ready, pending, ready};
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::channel::{mpsc, oneshot};
use futures::future::try_join_all;
use futures::{FutureExt, Stream, StreamExt, stream};
use tokio::sync::watch;
use tokio::task::spawn_local;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;
use zk_client::{CancellationToken, async_trait};
use zk_recipes::job_queue::{JobQueueOptions, JobState, JobStats};
use zk_recipes::{Error, Job, JobError, JobQueue};

use super::super::recipe::{
    Actor, Actors, Call, FullQuota, Recipe, RecipeProperties, ResourceGuard,
};
use super::{DELAY, WriteCount, use_until_drop};

const SECOND: Duration = Duration::from_secs(1);
const ERROR: &str = "the image is corrupt";

/// The results of the jobs that `start` and `work` put. Together they take each arrow of the queue.
const FIRST_RESULTS: &[HandlerResult] = &[
    HandlerResult::Error,
    HandlerResult::Snooze,
    HandlerResult::Done,
];
const SECOND_RESULTS: &[HandlerResult] = &[HandlerResult::Permanent];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HandlerResult {
    Done,
    Error,
    Snooze,
    Permanent,
}

/// The attempt and the result of each call of a handler, by job.
type HandlerCalls = BTreeMap<u16, Vec<(u32, HandlerResult)>>;

/// The arguments of a job are its number.
#[derive(Default)]
pub(crate) struct JobQueueUser {
    last_put: u16,
    puts: BTreeMap<u16, WriteCount>,
    calls: watch::Sender<HandlerCalls>,
}

#[async_trait(?Send)]
impl Recipe for JobQueueUser {
    async fn start(&mut self, actors: &Actors) -> Result<()> {
        let (job, count) = self.begin_put();
        let jobs = job_queue(&actors.subject);
        count.count(async { Ok(jobs.put(&job).await?) }).await?;
        Ok(())
    }

    async fn work(&mut self, actors: &Actors) -> Result<()> {
        let (jobs, session) = (job_queue(&actors.subject), actors.subject.zk.session());
        let first = self.last_put;
        let (second, count) = self.begin_put();
        let put = async { Ok(jobs.put_after(DELAY, &second).await?) };
        count.count(put).await?;

        let plan = [(first, FIRST_RESULTS), (second, SECOND_RESULTS)];
        let mut calls = self.calls.subscribe();
        let shutdown = calls.wait_for(|calls| {
            let count_calls = |job| calls.get(job).map_or(0, Vec::len);
            plan.iter()
                .all(|(job, results)| count_calls(job) >= results.len())
        });
        let handler = |job| self.handle_job(&job, &plan);
        jobs.run(shutdown.map(drop), handler).await?;

        let dead = jobs.list(JobState::Dead, 10).await?;
        if session.end().is_none() {
            self.check_first_calls(first)?;
            let summaries = dead.iter().map(|job| {
                let error = job.last_error.as_ref().map(|error| &*error.message);
                (job.args.parse().ok(), job.attempts, error)
            });
            ensure!(
                summaries.eq([(Some(second), 1, Some(ERROR))]),
                "the dead letters are {dead:?}"
            );
        }
        for job in dead {
            ensure!(jobs.retry(job.id).await?, "{job:?} is gone");
        }
        Ok(())
    }

    /// The peer finishes the remaining jobs.
    async fn check_guarantee(&mut self, actors: &Actors) -> Result<()> {
        let jobs = job_queue(&actors.peer);
        while jobs.stats().await? != JobStats::default() {
            for job in jobs.list(JobState::Dead, 10).await? {
                jobs.retry(job.id).await?;
            }
            self.finish_jobs(&jobs).await?;
        }

        let calls = self.calls.send_replace(HandlerCalls::new());
        for (job, count) in std::mem::take(&mut self.puts) {
            let calls = calls.get(&job).map_or(&[][..], Vec::as_slice);
            ensure!(
                count.allows(i64::from(!calls.is_empty())),
                "job {job} has the calls {calls:?} after the put {count:?}"
            );
            let is_done = matches!(calls, [] | [.., (_, HandlerResult::Done)]);
            ensure!(is_done, "job {job} is lost after {calls:?}");
            // A result that was not recorded counts as a failure. A dead letter begins again at 1.
            let has_duplicate = calls.windows(2).any(|pair| {
                matches!(pair, [(earlier, HandlerResult::Done | HandlerResult::Error), (later, _)]
                    if later <= earlier)
            });
            ensure!(!has_duplicate, "job {job} is doubled: {calls:?}");
        }
        Ok(())
    }

    async fn stop(&mut self, _: &Actors) -> Result<()> {
        Ok(())
    }

    fn begin_use(&self, actor: &Actor) -> Call<Call<()>> {
        let jobs = job_queue(actor);
        use_until_drop(async move { Ok(jobs.put(&1).await?) })
    }

    fn observe(&self, actor: &Actor) -> Option<Call<()>> {
        let jobs = job_queue(actor);
        Some(Box::pin(async move {
            Ok(jobs.run(pending::<()>(), |_| ready(Ok(()))).await?)
        }))
    }

    fn properties(&self) -> RecipeProperties {
        RecipeProperties {
            removes_data: true,
            waits_for_ensemble_clock: true,
            ..RecipeProperties::default()
        }
    }

    async fn remove_data(&mut self, actors: &Actors, quota: FullQuota) -> Result<()> {
        let jobs = job_queue(&actors.subject);
        self.finish_jobs(&jobs).await?;
        // Only a claim excludes other workers, and it is a znode.
        let expected = usize::from(quota == FullQuota::Znodes);
        let stats = jobs.stats().await?;
        ensure!(stats.ready == expected, "the queue has {stats:?}");
        let calls = self.calls.borrow();
        ensure!(calls.len() == 1 - expected, "the calls are {calls:?}");
        Ok(())
    }

    /// The burst goes to another queue, because the check expects only the jobs of a cycle.
    async fn add_load(&mut self, actors: &Actors, count: usize) -> Result<()> {
        let mut producer = actors.subject.clone();
        producer.path += "-burst";
        let jobs = job_queue(&producer);
        jobs.put(&0).await?;
        try_join_all((0..count).map(|_| jobs.put(&0))).await?;
        Ok(())
    }
}

impl JobQueueUser {
    /// Returns the number of the next job, and the count of its put.
    fn begin_put(&mut self) -> (u16, &mut WriteCount) {
        self.last_put += 1;
        (self.last_put, self.puts.entry(self.last_put).or_default())
    }

    /// Runs a worker for a while, whose jobs all succeed.
    async fn finish_jobs(&self, jobs: &JobQueue<u16>) -> Result<()> {
        let handler = |job| self.handle_job(&job, &[]);
        Ok(jobs.run(sleep(DELAY), handler).await?)
    }

    /// Returns the next result in the plan of the job. After the end of its plan, a job succeeds.
    fn handle_job(
        &self,
        job: &Job<u16>,
        plan: &[(u16, &[HandlerResult])],
    ) -> Ready<Result<(), JobError>> {
        let count = self.calls.borrow().get(job.args()).map_or(0, Vec::len);
        let results = plan.iter().find(|(number, _)| number == job.args());
        let result = results.and_then(|(_, results)| results.get(count).copied());
        let result = result.unwrap_or(HandlerResult::Done);
        self.calls.send_modify(|calls| {
            let calls = calls.entry(*job.args()).or_default();
            calls.push((job.attempt(), result));
        });
        ready(match result {
            HandlerResult::Done => Ok(()),
            HandlerResult::Error => Err(ERROR.into()),
            HandlerResult::Snooze => Err(JobError::snooze(SECOND)),
            HandlerResult::Permanent => Err(JobError::permanent(ERROR)),
        })
    }

    /// Within one session, only the error uses an attempt. The first number can be 2, because a
    /// foreign write to a ready job looks like a crash.
    fn check_first_calls(&self, job: u16) -> Result<()> {
        let calls = self.calls.borrow();
        let calls = calls.get(&job).map_or(&[][..], Vec::as_slice);
        let is_expected = matches!(calls, [(error, _), (snooze, _), (done, _)]
            if *snooze == error + 1 && done == snooze);
        ensure!(is_expected, "job {job} has the calls {calls:?}");
        Ok(())
    }
}

/// Runs a worker, and hands out each attempt as a guard. Dropping the guard fails the attempt.
/// Releasing it shuts the worker down, which interrupts the attempt.
pub(crate) fn run_worker(
    jobs: JobQueue<String>,
) -> impl Stream<Item = zk_recipes::Result<ResourceGuard>> {
    let shutdown = CancellationToken::new();
    let (sender, attempts) = mpsc::unbounded();
    let handler = move |job: Job<String>| {
        let sender = sender.clone();
        async move {
            let (drop_signal, dropped) = oneshot::channel::<()>();
            let sent = sender.unbounded_send((job, drop_signal));
            sent.map_err(|_| "the stream has ended")?;
            Ok(dropped.await?)
        }
    };
    let signal = shutdown.clone().cancelled_owned();
    let task = spawn_local(async move { jobs.run(signal, handler).await });
    let worker = AbortOnDropHandle::new(task).map(|result| result.unwrap_or(Err(Error::Stopped)));
    let worker = worker.shared();

    let errors = stream::once(worker.clone()).filter_map(async |result| result.err().map(Err));
    let guards = attempts.map(move |(job, drop_signal)| {
        let (shutdown, worker) = (shutdown.clone(), worker.clone());
        Ok(ResourceGuard {
            resource: job.args().clone(),
            term: job.observe(),
            release: Box::pin(async move {
                shutdown.cancel();
                let result = worker.await;
                drop(drop_signal);
                Ok(result?)
            }),
        })
    });
    stream::select(guards, errors)
}

fn job_queue(actor: &Actor) -> JobQueue<u16> {
    let options = JobQueueOptions::default()
        .backoff(actor.duration_or(SECOND))
        .max_backoff(actor.duration_or(2 * SECOND))
        .timeout(actor.duration_or(10 * SECOND))
        .shutdown_grace(actor.duration_or(10 * SECOND));
    JobQueue::with_options(&actor.zk, &actor.path, options)
}
