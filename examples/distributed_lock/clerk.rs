//! A clerk. It sells tickets one at a time, and only while it holds the lock.

use std::time::Duration;

use zk_client::Client;
use zk_recipes::{FencingToken, Mutex};

use crate::pause::{PlannedPause, SaleStep};
use crate::storage::FencedStorage;
use crate::{LOCK_PATH, TICKET_COUNT};

/// The start of the line that a clerk prints for a sold ticket. The number follows.
pub(crate) const SOLD_LINE_PREFIX: &str = "sold ticket ";

/// The last line that a clerk prints.
pub(crate) const SOLD_OUT_LINE: &str = "finds no more tickets";

/// The time that a sale takes.
const TIME_PER_SALE: Duration = Duration::from_millis(50);

enum SaleResult {
    Sold(u32),
    SoldOut,
    /// A later holder of the lock has raised the fence.
    Fenced,
}

/// Sells tickets until none are left.
pub(crate) async fn run(servers: &str, file: &str, mut pause: PlannedPause) -> anyhow::Result<()> {
    let storage = FencedStorage::open(file)?;
    let zk = Client::builder()
        .servers(servers)
        // If the lock holder hangs, the other clerks wait this long.
        .session_timeout(Duration::from_secs(4))
        .connect()
        .await?;
    let mutex = Mutex::new(&zk, LOCK_PATH);
    loop {
        let guard = mutex.lock().await?;
        let token = guard.token();
        // The sale blocks, so `guard.run` could not stop it. Only the fence protects it.
        let sale = sell_ticket(&storage, token, &mut pause)?;
        pause.before(SaleStep::Release, token)?;
        guard.release().await?;
        match sale {
            SaleResult::Sold(ticket) => println!("{SOLD_LINE_PREFIX}{ticket}"),
            SaleResult::Fenced => println!("cannot sell: token {token} is out of date"),
            SaleResult::SoldOut => break,
        }
    }
    println!("{SOLD_OUT_LINE}");
    Ok(())
}

/// The critical section. The process can hang and lose the lock before each of its steps.
fn sell_ticket(
    storage: &FencedStorage,
    token: FencingToken,
    pause: &mut PlannedPause,
) -> anyhow::Result<SaleResult> {
    pause.before(SaleStep::Fence, token)?;
    let is_newest_holder = storage.raise_fence(token)?;
    if !is_newest_holder {
        return Ok(SaleResult::Fenced);
    }

    pause.before(SaleStep::Read, token)?;
    let ticket = storage.read_sold()? + 1;
    if ticket > TICKET_COUNT {
        return Ok(SaleResult::SoldOut);
    }
    std::thread::sleep(TIME_PER_SALE);

    pause.before(SaleStep::Write, token)?;
    let is_written = storage.write_sold(ticket, token)?;
    Ok(if is_written {
        SaleResult::Sold(ticket)
    } else {
        SaleResult::Fenced
    })
}
