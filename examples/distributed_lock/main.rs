//! Several processes take turns in a critical section. See `README.md`.
#![expect(clippy::print_stdout, reason = "shows what happens")]

mod clerk;
mod storage;

use anyhow::{Context, bail};
use rustix::process::Signal;
use zk_examples::{OutputLine, ProcessTimeline};

use crate::clerk::{SOLD_LINE_PREFIX, SOLD_OUT_LINE};
use crate::storage::FencedStorage;

const LOCK_PATH: &str = "/examples/distributed_lock/tickets";

/// The number of tickets.
const TICKET_COUNT: u32 = 12;

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let (servers, role) = zk_examples::parse_arguments().await?;
    let servers = &*servers.addresses;
    match role[..] {
        [] => run_demo(servers).await,
        ["sells", file] => clerk::run(servers, FencedStorage(file.into()), false).await,
        ["hangs", file] => clerk::run(servers, FencedStorage(file.into()), true).await,
        _ => bail!("usage: distributed_lock [SERVERS [sells|hangs FILE]]"),
    }
}

/// Starts three clerks. The first one hangs while it holds the lock.
async fn run_demo(servers: &str) -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let file = directory.path().join("tickets.json");
    let file = file.to_str().context("no UTF-8 path")?;

    let mut timeline = ProcessTimeline::default();
    timeline.spawn_process("clerk-1", &[servers, "hangs", file])?;
    timeline
        .print_until(|line| line.text.contains("hangs"))
        .await?;
    for name in ["clerk-2", "clerk-3"] {
        timeline.spawn_process(name, &[servers, "sells", file])?;
    }

    let mut sold = Vec::new();
    let mut clerks = 3;
    while clerks > 0 {
        let line = timeline.print_until(|_| true).await?;
        clerks -= u32::from(line.text == SOLD_OUT_LINE);
        if let Some(ticket) = parse_sold_ticket(&line) {
            if sold.is_empty() {
                timeline.signal("clerk-1", Signal::CONT, "<-- kill -CONT")?;
            }
            sold.push(ticket);
        }
    }
    sold.sort_unstable();
    anyhow::ensure!(sold.iter().copied().eq(1..=TICKET_COUNT), "sold {sold:?}");
    println!("Each of the {TICKET_COUNT} tickets was sold once.");
    Ok(())
}

/// Returns the number of the ticket that a clerk has sold.
fn parse_sold_ticket(line: &OutputLine) -> Option<u32> {
    line.text.strip_prefix(SOLD_LINE_PREFIX)?.parse().ok()
}
