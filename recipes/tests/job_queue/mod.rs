//! Job queues. The conformance suite has the rules that all recipes share, and those of a fleet.

mod batches;
mod claims_ahead;
mod foreign_znodes;
mod ids;
mod limits;
mod meta;
mod operator;
mod producers;
mod recreated;
mod renewal;
mod retries;
mod undecodable;
mod worker;

use std::time::Duration;

use futures::future::ready;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use zk_client::{CancellationToken, Client};
use zk_recipes::job_queue::{JobQueueOptions, JobRecord, JobState};
use zk_recipes::{Job, JobError, JobQueue, Result};

use crate::common::or_timeout;

/// No test lasts this long.
const LONG_DELAY: Duration = Duration::from_secs(600);

/// Options with which a retry comes at once.
fn quick_retries() -> JobQueueOptions {
    JobQueueOptions::default().max_backoff(Duration::from_millis(1))
}

fn open_jobs(zk: &Client, options: JobQueueOptions) -> JobQueue<u32> {
    JobQueue::with_options(zk, "/jobs", options)
}

/// Waits until the queue has these numbers of ready, running, delayed and dead jobs.
async fn wait_for_counts(jobs: &JobQueue<u32>, expected: [usize; 4]) {
    or_timeout(async {
        while read_counts(jobs).await != expected {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    })
    .await;
}

async fn read_counts(jobs: &JobQueue<u32>) -> [usize; 4] {
    let stats = jobs.stats().await.unwrap();
    [stats.ready, stats.running, stats.delayed, stats.dead]
}

async fn read_only_job(jobs: &JobQueue<u32>, state: JobState) -> JobRecord {
    let [record] = jobs.list(state, 10).await.unwrap().try_into().unwrap();
    record
}

/// Sets the hard limits of `/jobs`. A limit of -1 is none.
async fn set_quota(zk: &Client, bytes: i64, count: i64) {
    let limits = "/zookeeper/quota/jobs/zookeeper_limits";
    zk.ensure(limits).await.unwrap();
    let stats = "/zookeeper/quota/jobs/zookeeper_stats";
    zk.ensure(stats).await.unwrap();
    let quota = format!("count=-1,bytes=-1=;byteHardLimit={bytes};countHardLimit={count}");
    zk.set(limits, quota).await.unwrap();
}

/// A worker that passes each attempt to the test.
struct TestWorker {
    attempts: mpsc::UnboundedReceiver<TestAttempt>,
    shutdown: CancellationToken,
    task: JoinHandle<Result<()>>,
}

/// An attempt whose handler waits for the test's result.
struct TestAttempt {
    job: Job<u32>,
    result: oneshot::Sender<Result<(), JobError>>,
}

impl TestWorker {
    fn start(jobs: &JobQueue<u32>) -> Self {
        let (sender, attempts) = mpsc::unbounded_channel();
        let handler = move |job| {
            let (result, receiver) = oneshot::channel();
            let _unread = sender.send(TestAttempt { job, result });
            async { receiver.await? }
        };
        let (jobs, shutdown) = (jobs.clone(), CancellationToken::new());
        let signal = shutdown.clone().cancelled_owned();
        let task = tokio::spawn(async move { jobs.run(signal, handler).await });
        Self {
            attempts,
            shutdown,
            task,
        }
    }

    async fn next_attempt(&mut self) -> TestAttempt {
        or_timeout(self.attempts.recv()).await.unwrap()
    }

    async fn stop(self) {
        self.shutdown.cancel();
        or_timeout(self.task).await.unwrap().unwrap();
    }
}

impl TestAttempt {
    /// The arguments and the number of the attempt.
    fn id(&self) -> (u32, u32) {
        (*self.job.args(), self.job.attempt())
    }

    fn finish(self) {
        self.result.send(Ok(())).unwrap();
    }

    fn fail(self, error: impl Into<JobError>) {
        self.result.send(Err(error.into())).unwrap();
    }
}

/// Runs a handler that does not wait, until the queue has these [counts](wait_for_counts).
async fn run_until(
    jobs: &JobQueue<u32>,
    counts: [usize; 4],
    mut handler: impl FnMut(Job<u32>) -> Result<(), JobError>,
) {
    let run = jobs.run(wait_for_counts(jobs, counts), |job| ready(handler(job)));
    run.await.unwrap();
}
