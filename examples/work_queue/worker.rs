//! A worker. It resizes two images at a time.

use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};
use zk_client::Client;
use zk_recipes::{Job, JobError};

use crate::jobs::{self, ResizeJob};

/// The start of the line that a worker prints when it starts a job.
pub(crate) const STARTED_LINE_PREFIX: &str = "begins with image ";

/// The start of the line that a worker prints when it has finished a job.
pub(crate) const RESIZED_LINE_PREFIX: &str = "has resized image ";

/// The time that a worker needs for an image.
const TIME_PER_IMAGE: Duration = Duration::from_millis(300);

/// Works until the process receives the signal TERM, and then finishes its jobs.
pub(crate) async fn run(servers: &str) -> anyhow::Result<()> {
    // The worker logs each failed job.
    zk_examples::print_warnings();
    let mut terminate = signal(SignalKind::terminate())?;
    let zk = Client::builder()
        .servers(servers)
        // If this worker is killed, other workers retry its jobs after this time.
        .disconnect_timeout(Duration::from_secs(1))
        .connect_in_background()?;
    Ok(jobs::job_queue(&zk).run(terminate.recv(), resize).await?)
}

/// The worker removes the job from the queue after `Ok`. If the process is killed just before that,
/// another worker does the job again. So this function must be idempotent.
async fn resize(job: Job<ResizeJob>) -> Result<(), JobError> {
    let ResizeJob { image, width } = job.args();
    println!("{STARTED_LINE_PREFIX}{image}");
    if *width == 0 {
        // Any other error would be retried after a backoff.
        return Err(JobError::permanent("the width is 0"));
    }
    tokio::time::sleep(TIME_PER_IMAGE).await;
    println!("{RESIZED_LINE_PREFIX}{image}");
    Ok(())
}
