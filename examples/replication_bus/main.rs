//! Cores copy tables between databases while processes fail. See `README.md`.
#![expect(clippy::print_stdout, reason = "shows what happens")]

mod core;
mod databases;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use rustix::process::Signal;
use tokio::time::sleep;
use zk_client::Client;
use zk_examples::{OutputLine, ProcessTimeline};
use zk_recipes::TaskPool;
use zk_recipes::tasks::{Standby, Task};

use crate::core::COPYING_LINE_PREFIX;
use crate::databases::{Databases, TABLES};

/// The path of the tasks. There is one task for each table.
const TASKS_PATH: &str = "/examples/replication_bus";

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let (servers, role) = zk_examples::parse_arguments().await?;
    let servers = &*servers.addresses;
    match role[..] {
        [] => run_demo(servers).await,
        ["core", name, directory] => core::run(servers, name, directory.as_ref()).await,
        ["shop", directory] => run_shop(directory.as_ref()).await,
        ["status"] => print_status(servers).await,
        _ => bail!(
            "usage: replication_bus [SERVERS [core NAME DIRECTORY | shop DIRECTORY | status]]"
        ),
    }
}

/// Kills cores while a shop adds rows, and then compares the databases.
async fn run_demo(servers: &str) -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let databases = Databases::create(directory.path())?;
    let directory = directory.path().to_str().context("no UTF-8 path")?;
    let zk = Client::connect(servers).await?;
    let tasks = TaskPool::new(&zk, TASKS_PATH);
    for (table, standby) in TABLES.into_iter().zip([Standby::Hot, Standby::Cold]) {
        tasks
            .publish(table, &Task::default().standby(standby))
            .await?;
    }

    let mut timeline = ProcessTimeline::default();
    timeline.spawn_process("shop", &[servers, "shop", directory])?;
    timeline.spawn_process("status", &[servers, "status"])?;
    for name in ["core-1", "core-2", "core-3"] {
        timeline.spawn_process(name, &[servers, "core", name, directory])?;
    }
    for table in TABLES.into_iter().cycle().take(4) {
        let copies = format!("{COPYING_LINE_PREFIX}{table}");
        let is_copied = |line: &OutputLine| line.text.starts_with(&copies);
        if !timeline.lines().iter().any(is_copied) {
            timeline.print_until(is_copied).await?;
        }
        timeline
            .print_during(sleep(Duration::from_millis(500)))
            .await;
        let last = timeline.lines().iter().rfind(|line| is_copied(line));
        let worker = last.context("no core copies")?.name.clone();
        timeline.signal(&worker, Signal::KILL, "<-- kill -KILL")?;
        timeline
            .print_until(|line| is_copied(line) && line.name != worker)
            .await?;
        timeline.spawn_process(&worker, &[servers, "core", &worker, directory])?;
    }

    timeline.signal("shop", Signal::KILL, "<-- kill -KILL")?;
    for table in TABLES {
        let sold = databases.source_rows(table)?;
        let last = sold.last().map_or(0, |(number, _)| *number);
        while databases.last_copied_row(table)? < last {
            timeline
                .print_during(sleep(Duration::from_millis(100)))
                .await;
        }
        ensure!(
            databases.target_rows(table)? == sold,
            "the databases have other {table}"
        );
        println!("Both databases have the same {} {table}.", sold.len());
    }
    Ok(())
}

/// Adds rows until the process is killed.
async fn run_shop(directory: &Path) -> anyhow::Result<()> {
    let databases = Databases::open(directory)?;
    for amount in 1.. {
        databases.insert_sale(amount)?;
        sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

/// Prints every second which core copies which table.
async fn print_status(servers: &str) -> anyhow::Result<()> {
    let zk = Client::connect(servers).await?;
    let tasks = TaskPool::new(&zk, TASKS_PATH);
    loop {
        for task in tasks.status().await? {
            let worker = task.worker.as_deref().unwrap_or("nobody");
            let row = String::from_utf8_lossy(&task.position);
            let standby = task.standby.join(" ");
            let name = task.name;
            println!("{name:<8} row {row:<4} worker {worker:<6} standby {standby}");
        }
        sleep(Duration::from_secs(1)).await;
    }
}
