//! Measures the job queue `graphile_worker` on PostgreSQL.
//!
//! The arguments are the URL of an empty database, the size of the worker's local queue, the jobs
//! of the backlog, and the jobs for the idle worker. `job_queue.rs` describes the work and the
//! output.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use graphile_worker::{
    IntoTaskHandlerResult, JobSpec, LocalQueueConfig, TaskHandler, Worker, WorkerContext,
    WorkerOptions,
};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::sleep;

const CONCURRENCY: usize = 64;
const JOBS_PER_PUT: usize = 1000;
const IDLE_TIME: Duration = Duration::from_millis(60);
/// The worker collects completions for this time, as the library's guide recommends.
const COMPLETION_DELAY: Duration = Duration::from_millis(5);
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct EmptyJob {
    number: usize,
}

impl TaskHandler for EmptyJob {
    const IDENTIFIER: &'static str = "empty";

    async fn run(self, context: WorkerContext) -> impl IntoTaskHandlerResult {
        if let Some(starts) = context.get_ext::<UnboundedSender<Instant>>() {
            _ = starts.send(Instant::now());
        }
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [url, local_queue, backlog, single_jobs] = arguments.as_slice() else {
        bail!("expected four arguments, found {arguments:?}");
    };
    let backlog = backlog.parse()?;
    let single_jobs = single_jobs.parse()?;
    let (sender, mut starts) = unbounded_channel::<Instant>();
    let worker = WorkerOptions::default()
        .database_url(url)
        .concurrency(CONCURRENCY)
        .local_queue(LocalQueueConfig::default().with_size(local_queue.parse()?))
        .complete_job_batch_delay(COMPLETION_DELAY)
        .fail_job_batch_delay(COMPLETION_DELAY)
        .add_extension(sender)
        .define_job::<EmptyJob>()
        .init()
        .await?;
    put_backlog(&worker, backlog).await?;

    let measure = async {
        measure_drain(&worker, &mut starts, backlog).await?;
        measure_delay(&worker, &mut starts, single_jobs).await
    };
    tokio::select! {
        biased;
        measured = measure => measured,
        ended = worker.run() => bail!("the worker has ended: {ended:?}"),
    }
}

async fn put_backlog(worker: &Worker, count: usize) -> Result<()> {
    let spec = JobSpec::default();
    let jobs = Vec::from_iter((0..count).map(|number| (EmptyJob { number }, &spec)));
    for jobs in jobs.chunks(JOBS_PER_PUT) {
        worker.create_utils().add_jobs(jobs).await?;
    }
    // In production, autovacuum provides these statistics for the query planner.
    sqlx::query("analyze").execute(worker.pg_pool()).await?;
    Ok(())
}

/// The time ends when the last batch of completions is due. A query that waits for the completions
/// would add its own time.
async fn measure_drain(
    worker: &Worker,
    starts: &mut UnboundedReceiver<Instant>,
    count: usize,
) -> Result<()> {
    let started = Instant::now();
    for _ in 0..count {
        starts.recv().await.context("the worker has ended")?;
    }
    let elapsed = started.elapsed() + COMPLETION_DELAY;
    println!("per_second {}", count as f64 / elapsed.as_secs_f64());

    let count_jobs = || sqlx::query_scalar::<_, i64>("select count(*) from graphile_worker.jobs");
    while count_jobs().fetch_one(worker.pg_pool()).await? > 0 {
        let is_in_time = started.elapsed() < elapsed + COMPLETION_TIMEOUT;
        ensure!(is_in_time, "jobs remain");
        sleep(IDLE_TIME).await;
    }
    // This also is the work of autovacuum. Without it, each claim would scan the deleted jobs.
    sqlx::query("vacuum").execute(worker.pg_pool()).await?;
    Ok(())
}

async fn measure_delay(
    worker: &Worker,
    starts: &mut UnboundedReceiver<Instant>,
    count: usize,
) -> Result<()> {
    let producer = worker.create_utils();
    let mut delays = Vec::new();
    for number in 0..count {
        sleep(IDLE_TIME).await;
        let put_at = Instant::now();
        let job = EmptyJob { number };
        producer.add_job(job, JobSpec::default()).await?;
        delays.push(starts.recv().await.context("the worker has ended")? - put_at);
    }
    delays.sort_unstable();
    let median = delays.get(count / 2).context("nothing was measured")?;
    println!("delay_ms {}", median.as_secs_f64() * 1e3);
    Ok(())
}
