//! Agents keep one of three databases the primary. See `../README.md`.
#![expect(clippy::print_stdout, reason = "shows what happens")]

mod agent;
mod cluster;
mod database;

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::time::sleep;
use zk_client::Client;
use zk_examples::ProcessTimeline;
use zk_recipes::{LeaderView, TimeLease};

use crate::cluster::SimulatedCluster;
use crate::database::DatabaseServer;

const LEASE_PATH: &str = "/examples/failover/primary";
/// The time in which the primary adds one row.
const STEP_INTERVAL: Duration = Duration::from_millis(50);
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let (servers, role) = zk_examples::parse_arguments().await?;
    let servers = &*servers.addresses;
    match role[..] {
        [] => FailoverDemo::new(servers).await?.run().await,
        ["agent", directory, name] => {
            agent::run(servers, DatabaseServer::new(directory, name)).await
        }
        _ => bail!("usage: failover [SERVERS [agent DIRECTORY NAME]]"),
    }
}

/// The databases, their agents and an operator.
struct FailoverDemo {
    servers: String,
    zk: Client,
    directory: TempDir,
    cluster: SimulatedCluster,
    timeline: ProcessTimeline,
    primary: Option<String>,
}

impl FailoverDemo {
    async fn new(servers: &str) -> anyhow::Result<Self> {
        let directory = tempfile::tempdir()?;
        Ok(Self {
            servers: servers.to_owned(),
            zk: Client::connect(servers).await?,
            cluster: SimulatedCluster::create(directory.path(), &["db-1", "db-2", "db-3"])?,
            directory,
            timeline: ProcessTimeline::default(),
            primary: None,
        })
    }

    async fn run(mut self) -> anyhow::Result<()> {
        self.start_agent("db-1")?;
        self.wait_for_primary("db-1").await?;
        for name in ["db-2", "db-3"] {
            self.start_agent(name)?;
            self.wait_for_rank(name).await?;
        }
        self.crash_primary().await?;
        self.switch_over().await?;
        self.restart_agent().await?;
        let rows = self.cluster.committed_rows();
        println!("There was one primary at a time, and none of {rows} rows was lost.");
        Ok(())
    }

    /// db-2 has waited longer than db-3, but it is behind.
    async fn crash_primary(&mut self) -> anyhow::Result<()> {
        self.timeline.print("db-2", "<-- falls behind");
        self.cluster.disconnect("db-2");
        self.step().await?;
        self.wait_for_rank("db-3").await?;
        self.cluster.disconnect("db-1");
        self.timeline.signal("db-1", Signal::KILL, "<-- crashes")?;
        self.wait_for_primary("db-3").await
    }

    async fn switch_over(&mut self) -> anyhow::Result<()> {
        self.timeline.print("db-2", "<-- catches up");
        self.cluster.reconnect("db-2");
        self.step().await?;
        self.wait_for_rank("db-2").await?;
        self.timeline.print("operator", "hands over to db-2");
        let view = LeaderView::new(&self.zk, LEASE_PATH);
        let handover = view.hand_over(Some("db-2"), HANDOVER_TIMEOUT);
        self.run_beside(handover).await??;
        self.wait_for_primary("db-2").await
    }

    async fn restart_agent(&mut self) -> anyhow::Result<()> {
        let notice = "<-- its agent restarts";
        self.timeline.signal("db-2", Signal::TERM, notice)?;
        let lines = self.timeline.lines().len();
        while self.timeline.is_running("db-2")? {
            self.step_with_primary("db-2").await?;
        }
        self.start_agent("db-2")?;
        while self.timeline.lines().len() == lines {
            self.step_with_primary("db-2").await?;
        }
        self.timeline.print("db-2", "has taken writes all the time");
        Ok(())
    }

    fn start_agent(&mut self, name: &str) -> anyhow::Result<()> {
        let directory = self.directory.path().to_str();
        let directory = directory.context("the temporary directory has no text as its name")?;
        let args = [&self.servers, "agent", directory, name];
        self.timeline.spawn_process(name, &args)
    }

    /// Waits until a replica has published its position of this moment.
    async fn wait_for_rank(&mut self, name: &str) -> anyhow::Result<()> {
        let position = Some(self.cluster.committed_rows());
        let observer = TimeLease::new(&self.zk, LEASE_PATH, "operator", Duration::ZERO);
        loop {
            let participants = match self.run_beside(observer.participants()).await? {
                Err(error) if error.is_unavailable() => Vec::new(),
                participants => participants?,
            };
            let mut ranks = participants.iter().filter(|taker| taker.id == name);
            if ranks.any(|replica| replica.rank >= position) {
                return Ok(());
            }
            self.step().await?;
        }
    }

    async fn wait_for_primary(&mut self, name: &str) -> anyhow::Result<()> {
        while self.step().await?.as_deref() != Some(name) {}
        // The agent prints its line before it promotes the database.
        self.step().await.map(drop)
    }

    /// Lets the databases work until `work` has finished.
    async fn run_beside<T>(&mut self, work: impl Future<Output = T>) -> anyhow::Result<T> {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                output = &mut work => return Ok(output),
                stepped = self.step() => stepped?,
            };
        }
    }

    async fn step_with_primary(&mut self, name: &str) -> anyhow::Result<()> {
        let primary = self.step().await?;
        ensure!(primary.as_deref() == Some(name), "{name} takes no writes");
        Ok(())
    }

    /// Lets the primary add a row, and returns its name.
    async fn step(&mut self) -> anyhow::Result<Option<String>> {
        self.timeline.print_during(sleep(STEP_INTERVAL)).await;
        let primary = self.cluster.step()?;
        if let Some(name) = primary.as_ref().filter(|_| primary != self.primary) {
            let row = self.cluster.committed_rows();
            let text = format!("is the primary from row {row} on");
            self.timeline.print(name, &text);
            self.primary.clone_from(&primary);
        }
        Ok(primary)
    }
}
