//! Several processes take turns in a critical section. See `README.md`.
#![expect(clippy::print_stdout, reason = "shows what happens")]

mod clerk;
mod pause;
mod storage;

use anyhow::{Context, bail};
use zk_examples::{OutputLine, ProcessTimeline};

use crate::clerk::{SOLD_LINE_PREFIX, SOLD_OUT_LINE};
use crate::pause::{HANGS_TEXT, PlannedPause};

const USAGE: &str =
    "usage: distributed_lock [SERVERS [demo STEP STEP | sells FILE | hangs FILE [STEP]]]";

const LOCK_PATH: &str = "/examples/distributed_lock/tickets";

/// The number of tickets.
const TICKET_COUNT: u32 = 12;

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let (servers, role) = zk_examples::parse_arguments().await?;
    let servers = &*servers.addresses;
    let hang_before = |step: &str| step.parse().map(Some).map(PlannedPause);
    match role[..] {
        // The worst moment: both clerks have read, and neither has written.
        [] => run_demo(servers, "write", "write").await,
        ["demo", first_step, second_step] => run_demo(servers, first_step, second_step).await,
        ["sells", file] => clerk::run(servers, file, PlannedPause(None)).await,
        ["hangs", file] => clerk::run(servers, file, hang_before("write")?).await,
        ["hangs", file, step] => clerk::run(servers, file, hang_before(step)?).await,
        _ => bail!(USAGE),
    }
}

/// Starts three clerks. The first one hangs before `first_step`, and loses the lock. It continues
/// when the second one is about to take `second_step`.
async fn run_demo(servers: &str, first_step: &str, second_step: &str) -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let file = directory.path().join("tickets.db");
    let file = file.to_str().context("no UTF-8 path")?;

    let mut timeline = ProcessTimeline::default();
    for (name, step) in [("clerk-1", first_step), ("clerk-2", second_step)] {
        timeline.spawn_process(name, &[servers, "hangs", file, step])?;
        let hangs = |line: &OutputLine| line.text.contains(HANGS_TEXT);
        timeline.print_until(hangs).await?;
    }
    timeline.resume("clerk-1")?;
    timeline.print_until(|line| line.name == "clerk-1").await?;
    timeline.resume("clerk-2")?;
    timeline.spawn_process("clerk-3", &[servers, "sells", file])?;
    for _clerk in 1..=3 {
        let is_done = |line: &OutputLine| line.text == SOLD_OUT_LINE;
        timeline.print_until(is_done).await?;
    }

    let lines = timeline.lines().iter();
    let mut sold: Vec<_> = lines.filter_map(parse_sold_ticket).collect();
    sold.sort_unstable();
    anyhow::ensure!(sold.iter().copied().eq(1..=TICKET_COUNT), "sold {sold:?}");
    println!("Each of the {TICKET_COUNT} tickets was sold once.");
    Ok(())
}

/// Returns the number of the ticket that a clerk has sold.
fn parse_sold_ticket(line: &OutputLine) -> Option<u32> {
    line.text.strip_prefix(SOLD_LINE_PREFIX)?.parse().ok()
}
