//! The queue and its jobs, and the commands that add and count jobs.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use zk_client::Client;
use zk_recipes::JobQueue;
use zk_recipes::job_queue::JobQueueOptions;

const JOBS_PATH: &str = "/examples/work_queue/jobs";

/// An image to resize.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ResizeJob {
    pub(crate) image: String,
    /// The width of the resized image in pixels.
    pub(crate) width: u32,
}

pub(crate) fn job_queue(zk: &Client) -> JobQueue<ResizeJob> {
    let options = JobQueueOptions::default()
        .concurrency(2)
        // A job that hangs would otherwise keep its slot for ever.
        .timeout(Duration::from_secs(60));
    JobQueue::with_options(zk, JOBS_PATH, options)
}

/// Adds a job for each image.
pub(crate) async fn enqueue_images(
    servers: &str,
    width: u32,
    images: &[&str],
) -> anyhow::Result<()> {
    let zk = Client::connect(servers).await?;
    for &image in images {
        let image = image.to_owned();
        job_queue(&zk).put(&ResizeJob { image, width }).await?;
    }
    println!("has added {}", images.join(", "));
    Ok(())
}

/// Prints the number of jobs after each change.
pub(crate) async fn print_counts(servers: &str) -> anyhow::Result<()> {
    let zk = Client::connect(servers).await?;
    let queue = job_queue(&zk);
    let mut counts = None;
    loop {
        let stats = queue.stats().await?;
        let unfinished = stats.ready + stats.running + stats.delayed;
        if counts != Some((unfinished, stats.dead)) {
            println!("images: {unfinished} to do, {} dead", stats.dead);
        }
        counts = Some((unfinished, stats.dead));
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
