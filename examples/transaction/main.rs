//! A transaction that is applied exactly once, even if processes and replies are lost. See
//! `README.md`.
#![expect(clippy::print_stdout, reason = "shows what happens")]

mod transfer;

use std::time::Duration;

use anyhow::{bail, ensure};
use rustix::process::Signal;
use tokio::time::sleep;
use zk_client::Client;
use zk_examples::ProcessTimeline;

use crate::transfer::balance;

const SOURCE_ACCOUNT: &str = "/examples/transaction/anna";
const TARGET_ACCOUNT: &str = "/examples/transaction/bert";
const TRANSFERS_PATH: &str = "/examples/transaction/transfers";

/// The amount of each transfer.
const TRANSFER_AMOUNT: i64 = 10;

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let (servers, role) = zk_examples::parse_arguments().await?;
    let servers = &*servers.addresses;
    match role[..] {
        [] => run_demo(servers).await,
        ["transfer", name] => transfer::run(servers, name).await,
        _ => bail!("usage: transaction [SERVERS [transfer NAME]]"),
    }
}

/// Starts each transfer twice, because it kills the first process at a different moment each time.
async fn run_demo(servers: &str) -> anyhow::Result<()> {
    let mut timeline = ProcessTimeline::default();
    for number in 1..=10 {
        let name = format!("order-{number}");
        let args = [servers, "transfer", &*name];
        timeline.spawn_process(&name, &args)?;
        // Some processes are killed before their transaction, and others after it.
        timeline
            .print_during(sleep(Duration::from_millis(5 * number)))
            .await;
        timeline.signal(&name, Signal::KILL, "<-- kill -KILL, and restart")?;
        timeline.spawn_process(&name, &args)?;
        timeline.print_until(|line| line.name == name).await?;
    }
    let zk = Client::connect(servers).await?;
    let from = balance(&zk.get(SOURCE_ACCOUNT).await?)?;
    let to = balance(&zk.get(TARGET_ACCOUNT).await?)?;
    ensure!((from, to) == (0, 100), "the balances are {from} and {to}");
    println!("Each of the 10 transfers was done once.");
    Ok(())
}
