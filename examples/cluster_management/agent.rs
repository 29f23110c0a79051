//! An agent. It runs on each machine and reports its state.

use std::time::Duration;

use anyhow::Context;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};
use zk_client::Client;
use zk_recipes::Fleet;
use zk_recipes::group::Agent;

use crate::FLEET_PATH;

/// How long a stopping agent waits for a server.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

/// Reports the state every second until the process receives the signal TERM.
pub(crate) async fn run(servers: &str, name: &str) -> anyhow::Result<()> {
    let mut stop = signal(SignalKind::terminate())?;
    let zk = Client::builder()
        .servers(servers)
        // After this time, a killed agent counts as offline.
        .disconnect_timeout(Duration::from_secs(1))
        .connect()
        .await?;
    let agent = Fleet::new(&zk, FLEET_PATH).join(name, "up 0 s");
    // A report waits for a connection, so the signal must be able to interrupt it.
    tokio::select! {
        _ = stop.recv() => {}
        failed = report_states(&agent) => failed?,
    }
    // Without this call, the agent would count as crashed.
    let left = timeout(LEAVE_TIMEOUT, agent.leave()).await;
    Ok(left.context("cannot leave the fleet: no server answers")??)
}

async fn report_states(agent: &Agent) -> zk_recipes::Result<()> {
    for seconds in 1_u64.. {
        sleep(Duration::from_secs(1)).await;
        agent.set(format!("up {seconds} s")).await?;
    }
    Ok(())
}
