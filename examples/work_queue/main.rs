//! Producers, consumers, and a job that no worker can do. See `README.md`.
#![expect(clippy::print_stdout, reason = "shows what happens")]

mod jobs;
mod worker;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::bail;
use rustix::process::Signal;
use zk_client::Client;
use zk_examples::ProcessTimeline;
use zk_recipes::JobQueue;
use zk_recipes::job_queue::{JobRecord, JobState};

use crate::jobs::ResizeJob;
use crate::worker::{RESIZED_LINE_PREFIX, STARTED_LINE_PREFIX};

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let (servers, role) = zk_examples::parse_arguments().await?;
    let servers = &*servers.addresses;
    match role[..] {
        [] => run_demo(servers).await,
        ["upload", width, ref images @ ..] => {
            jobs::enqueue_images(servers, width.parse()?, images).await
        }
        ["work"] => worker::run(servers).await,
        ["count"] => jobs::print_counts(servers).await,
        _ => bail!("usage: work_queue [SERVERS [upload WIDTH IMAGE… | work | count]]"),
    }
}

/// Kills a worker while it has a job, and corrects a job that no worker can do.
async fn run_demo(servers: &str) -> anyhow::Result<()> {
    let mut timeline = ProcessTimeline::default();
    timeline.spawn_process("queue", &[servers, "count"])?;
    timeline.spawn_process("upload-1", &[servers, "upload", "640", "a", "b", "c", "d"])?;
    timeline.spawn_process("upload-2", &[servers, "upload", "0", "e"])?;
    for name in ["worker-1", "worker-2", "worker-3"] {
        timeline.spawn_process(name, &[servers, "work"])?;
    }
    let begins = format!("{STARTED_LINE_PREFIX}a");
    let worker = timeline.print_until(|line| line.text == begins).await?.name;
    timeline.signal(&worker, Signal::KILL, "<-- kill -KILL")?;

    let zk = Client::connect(servers).await?;
    let queue = jobs::job_queue(&zk);
    let dead = timeline.print_during(wait_for_dead_letter(&queue)).await?;
    let ResizeJob { image, .. } = serde_json::from_str(&dead.args)?;
    timeline.print("operator", &format!("puts image {image} back, width 640"));
    // A crash between these two calls leaves the dead letter, and loses no job.
    queue.put(&ResizeJob { image, width: 640 }).await?;
    queue.delete(dead.id).await?;

    let mut resized = BTreeSet::new();
    while resized.len() < 5 {
        timeline
            .print_until(|line| line.text.starts_with(RESIZED_LINE_PREFIX))
            .await?;
        let lines = timeline.lines().iter();
        resized = lines
            .filter_map(|line| line.text.strip_prefix(RESIZED_LINE_PREFIX))
            .collect();
    }
    println!("All images are resized.");
    Ok(())
}

async fn wait_for_dead_letter(queue: &JobQueue<ResizeJob>) -> anyhow::Result<JobRecord> {
    loop {
        if let Some(dead) = queue.list(JobState::Dead, 1).await?.pop() {
            return Ok(dead);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
