//! An ensemble in the process of an application. See `README.md`.
#![expect(clippy::print_stdout, reason = "shows what happens")]

use std::path::Path;

use anyhow::Context;
use futures::future::try_join_all;
use zk_client::Client;
use zk_recipes::AtomicLong;
use zk_server::{RunningServer, Server};

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    for _ in 0..2 {
        let mut servers = start_ensemble(directory.path()).await?;
        let addresses = servers.iter().map(|server| server.local_addr().to_string());
        let addresses = addresses.collect::<Vec<_>>().join(",");
        println!("three servers are running in this process: {addresses}");

        let zk = Client::connect(addresses).await?;
        let starts = AtomicLong::new(&zk, "/starts");
        println!("this is start {}", starts.add(1).await?);

        let leader = stop_leader(&mut servers).await?;
        println!("server {leader} was the leader and is stopped");
        let count = starts.get().await?.context("the data is lost")?;
        println!("the other two know that this is start {count}");

        try_join_all(servers.into_iter().map(RunningServer::shutdown)).await?;
        println!("all servers are stopped");
    }
    Ok(())
}

/// Starts three servers that store their data below `directory`. The system chooses their ports.
async fn start_ensemble(directory: &Path) -> anyhow::Result<Vec<RunningServer>> {
    let members = zk_server::local_ensemble(&[0; 3])?;
    let servers = members.into_iter().map(|member| {
        Server::builder()
            .data_dir(&directory.join(member.membership.id.to_string()))
            .member(member.membership)
            .peer_listeners(member.listeners)
            .start()
    });
    Ok(try_join_all(servers).await?)
}

/// Stops the leader and returns its number.
async fn stop_leader(servers: &mut Vec<RunningServer>) -> anyhow::Result<usize> {
    let server = servers.first().context("no server")?;
    let status = server.wait_until(|status| status.leader.is_some()).await;
    let leader = status.and_then(|status| status.leader);
    let number = usize::try_from(leader.context("the server has stopped")?.0)?;
    servers.remove(number - 1).shutdown().await?;
    Ok(number)
}
