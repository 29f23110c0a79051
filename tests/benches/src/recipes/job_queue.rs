//! Measures how fast one worker of a `JobQueue` finishes a backlog of empty jobs.

use std::fs;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use tokio::sync::Notify;
use tokio::time::timeout;
use zk_client::Client;
use zk_recipes::JobQueue;
use zk_recipes::job_queue::{JobQueueOptions, JobStats};
use zk_tests::ServerKind;

use crate::deployment::{Deployment, SESSION_AND_START_TIMEOUT};
use crate::results::BenchmarkResults;
use crate::{BenchOptions, report, repository_root};

const TEMPLATE: &str = "\
The worker finishes {zk-recipes job-queue.per_second} jobs/s.

- Measured at commit `{commit}` on {machine}.
";
const JOBS: usize = 20_000;
const CONCURRENCY: usize = 64;
const JOBS_PER_PUT: usize = 1000;

/// Replaces only this figure of the report.
pub(crate) fn measure_and_report(options: &BenchOptions) -> Result<()> {
    let mut results = BenchmarkResults::new(options.only.clone());
    let section = measure_section(options, &mut results)?;
    results.ensure_no_failures()?;
    let text = report::replace_section(&repository_root().join(report::PAGE), "jobs", &section)?;
    let page = report::create_output_root(options)?.join(report::PAGE);
    fs::write(&page, text)?;
    println!("wrote {}", page.display());
    Ok(())
}

/// Measures the rate, and returns its lines of the report.
pub(crate) fn measure_section(
    options: &BenchOptions,
    results: &mut BenchmarkResults,
) -> Result<String> {
    results.texts.extend([
        ("machine".to_owned(), report::describe_machine(options)?),
        ("commit".to_owned(), report::describe_commit()),
    ]);
    results.run_measurement("zk-recipes", "job-queue", |results| {
        let server = Deployment::start(options, ServerKind::Ours, 1)?;
        let rate = measure_rate(&server.connect_string(), options.scale_count(JOBS))?;
        results.record_value("per_second", rate);
        Ok(())
    });
    Ok(report::fill_template(TEMPLATE, results))
}

/// Fills a queue, and returns the jobs per second from the start of a worker until its end.
#[tokio::main]
async fn measure_rate(server: &str, count: usize) -> Result<f64> {
    let zk = Client::connect(server).await?;
    let options = JobQueueOptions::default().concurrency(CONCURRENCY);
    let queue = JobQueue::<usize>::with_options(&zk, "/jobs", options);
    for jobs in Vec::from_iter(0..count).chunks(JOBS_PER_PUT) {
        queue.put_all(jobs).await?;
    }

    let (all_begun, mut begun_count) = (Notify::new(), 0);
    let handler = |_| {
        begun_count += 1;
        if begun_count == count {
            all_begun.notify_one();
        }
        async { Ok(()) }
    };
    let started = Instant::now();
    // The shutdown waits until the server has stored the end of each job.
    let worker = queue.run(all_begun.notified(), handler);
    let finished = timeout(SESSION_AND_START_TIMEOUT, worker).await;
    finished.context("the worker has not finished all jobs in time")??;
    let elapsed = started.elapsed();

    let stats = queue.stats().await?;
    ensure!(stats == JobStats::default(), "jobs remain: {stats:?}");
    Ok(count as f64 / elapsed.as_secs_f64())
}
