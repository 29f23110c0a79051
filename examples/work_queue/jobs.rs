//! The queue and its jobs, and the commands that add and count jobs.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use zk_client::{Client, Json};
use zk_recipes::Queue;
use zk_recipes::queue::QueueOptions;

const JOBS_PATH: &str = "/examples/work_queue/jobs";

/// The path of jobs that have failed too often.
pub(crate) const DEAD_LETTER_PATH: &str = "/examples/work_queue/jobs-dead";

/// An image to resize.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ResizeJob {
    pub(crate) image: String,
    /// The width of the resized image in pixels.
    pub(crate) width: u32,
}

pub(crate) fn job_queue(zk: &Client) -> Queue<ResizeJob> {
    // The seven pauses between the attempts take two minutes, so a job outlasts a short outage.
    let options = QueueOptions::default()
        .deliveries_max(8)
        .redelivery_pause(Duration::from_secs(1));
    Queue::with_options(zk, JOBS_PATH, options.codec(Json))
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
    let dead = Queue::new(&zk, DEAD_LETTER_PATH);
    let mut counts = None;
    loop {
        let now = (queue.len().await?, dead.len().await?);
        if counts.replace(now) != Some(now) {
            println!("images: {} to do, {} given up", now.0, now.1);
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
