//! Measures one worker of a `JobQueue`. `agents/graphile-worker` does the same on PostgreSQL.
//!
//! - `per_second`: the worker finishes a backlog of empty jobs.
//! - `delay_ms`: the median time from the call of `put` until an idle worker starts the job.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tokio::sync::{Notify, mpsc};
use tokio::time::{sleep, timeout};
use zk_client::Client;
use zk_recipes::JobQueue;
use zk_recipes::job_queue::{JobQueueOptions, JobStats};
use zk_tests::ServerKind;

use super::agents::{AgentProcess, Agents};
use crate::BenchOptions;
use crate::deployment::{Deployment, SESSION_AND_START_TIMEOUT};
use crate::postgres::PostgresServer;
use crate::results::{BenchmarkResults, percentile, to_millis};

const RUNS: usize = 5;
const BACKLOG_JOBS: usize = 20_000;
const SINGLE_JOBS: usize = 25;
const CONCURRENCY: usize = 64;
const JOBS_PER_PUT: usize = 1000;
/// The time before each single job, in which the worker becomes idle.
const IDLE_TIME: Duration = Duration::from_millis(60);

/// The libraries take turns, so a short disturbance changes only one run of each.
pub(crate) fn measure_all(options: &BenchOptions, agents: &Agents, results: &mut BenchmarkResults) {
    for _ in 0..options.scale_count(RUNS) {
        for local_queue in [100, 500] {
            let name = format!("jobs-local-{local_queue}");
            results.run_measurement("graphile_worker", &name, |results| {
                let server = PostgresServer::start(options)?;
                let counts = [BACKLOG_JOBS, SINGLE_JOBS].map(|count| options.scale_count(count));
                let mut command = Command::new(&agents.graphile_worker);
                command.args([server.url(), local_queue.to_string()]);
                command.args(counts.map(|count| count.to_string()));
                AgentProcess::start(&mut command)?.record_values(results)
            });
        }
        for size in [1, 3] {
            results.run_measurement("zk-recipes", &format!("jobs-{size}"), |results| {
                let mut servers = Deployment::start(options, ServerKind::Ours, size)?;
                let address = match size {
                    1 => servers.ensemble.address(1),
                    _ => servers.wait_for_follower()?,
                };
                measure_worker(options, &address.to_string(), results)
            });
        }
    }
}

#[tokio::main]
async fn measure_worker(
    options: &BenchOptions,
    server: &str,
    results: &mut BenchmarkResults,
) -> Result<()> {
    let zk = Client::connect(server).await?;
    let queue_options = JobQueueOptions::default().concurrency(CONCURRENCY);
    let queue = JobQueue::with_options(&zk, "/jobs", queue_options);
    let measure = async {
        let rate = measure_drain(&queue, options.scale_count(BACKLOG_JOBS)).await?;
        results.record_value("per_second", rate);
        let delay = measure_delay(&queue, options.scale_count(SINGLE_JOBS)).await?;
        results.record_value("delay_ms", to_millis(delay));
        Ok(())
    };
    let measured = timeout(SESSION_AND_START_TIMEOUT, measure).await;
    measured.context("the worker has not finished all jobs in time")?
}

/// Fills the queue, and returns the jobs per second from the start of a worker until its end.
async fn measure_drain(queue: &JobQueue<usize>, count: usize) -> Result<f64> {
    for jobs in Vec::from_iter(0..count).chunks(JOBS_PER_PUT) {
        queue.put_all(jobs).await?;
    }

    let all_begun = Notify::new();
    let mut begun_count = 0;
    let handler = |_| {
        begun_count += 1;
        if begun_count == count {
            all_begun.notify_one();
        }
        async { Ok(()) }
    };
    let started = Instant::now();
    // The shutdown waits until the server has stored the end of each job.
    queue.run(all_begun.notified(), handler).await?;
    let elapsed = started.elapsed();

    let stats = queue.stats().await?;
    ensure!(stats == JobStats::default(), "jobs remain: {stats:?}");
    Ok(count as f64 / elapsed.as_secs_f64())
}

/// Puts single jobs, and returns the median time until their start.
async fn measure_delay(queue: &JobQueue<usize>, count: usize) -> Result<Duration> {
    let (sender, mut starts) = mpsc::unbounded_channel();
    let handler = |_| {
        _ = sender.send(Instant::now());
        async { Ok(()) }
    };
    let all_begun = Notify::new();
    let worker = async { anyhow::Ok(queue.run(all_begun.notified(), handler).await?) };
    let producer = async {
        let mut delays = Vec::new();
        for job in 0..count {
            sleep(IDLE_TIME).await;
            let put_at = Instant::now();
            queue.put(&job).await?;
            delays.push(starts.recv().await.context("the worker has ended")? - put_at);
        }
        all_begun.notify_one();
        percentile(delays, 50)
    };
    let ((), median) = tokio::try_join!(worker, producer)?;
    Ok(median)
}
