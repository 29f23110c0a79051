//! A worker process. Only the elected master counts.

use std::time::Duration;

use zk_client::{Client, Outcome, RetryPolicy};
use zk_recipes::election::Role;
use zk_recipes::{LeaderLatch, Lost, Term};

use crate::primes::PrimeCount;
use crate::{ELECTION_PATH, PROGRESS_PATH};

/// The start of the line that the master prints after each block.
pub(crate) const COUNTED_LINE_PREFIX: &str = "has counted up to";

/// The start of the line that a former master prints about its late write.
pub(crate) const LATE_WRITE_LINE_PREFIX: &str = "late write";

/// The time in which the master counts one block.
const TIME_PER_BLOCK: Duration = Duration::from_millis(200);

/// Takes part in the election until the process is killed.
pub(crate) async fn run(servers: &str, name: &str) -> anyhow::Result<()> {
    let zk = Client::builder()
        .servers(servers)
        // If the master is paused, another worker takes over after this time.
        .session_timeout(Duration::from_secs(4))
        // If the master is killed, the system closes its connection. Then another worker takes over
        // after this shorter time.
        .disconnect_timeout(Duration::from_secs(1))
        .connect()
        .await?;
    let retrying = zk.with_retry(RetryPolicy::default());
    retrying.ensure(PROGRESS_PATH).await?;
    let mut roles = LeaderLatch::new(&zk, ELECTION_PATH, name).roles();
    while let Some(role) = roles.next().await {
        match role {
            Ok(Role::Leader(term)) => count_as_master(&zk, &term).await?,
            Ok(_) => println!("is ready to become the master"),
            // The candidate retries after a backoff.
            Err(error) => eprintln!("{error}"),
        }
    }
    Ok(())
}

/// Counts until the leadership is lost.
async fn count_as_master(zk: &Client, term: &Term) -> anyhow::Result<()> {
    let record = zk
        .with_retry(RetryPolicy::default())
        .get(PROGRESS_PATH)
        .await?;
    let mut progress = match record.data.as_ref() {
        b"" => PrimeCount::default(),
        json => serde_json::from_slice(json)?,
    };
    println!("is the master, with token {}", term.token());
    loop {
        let next = progress.count_next_block();
        if let Err(lost) = term.run(tokio::time::sleep(TIME_PER_BLOCK)).await {
            return try_late_write(zk, term, next, &lost).await;
        }
        if !write_progress(zk, term, next).await? {
            return try_late_write(zk, term, next, &term.lost().await).await;
        }
        progress = next;
        println!(
            "{COUNTED_LINE_PREFIX} {}: {} primes",
            next.examined, next.primes
        );
    }
}

/// Stops the work. Then it still tries to write the last result, to show that a master that notices
/// its loss too late does no harm.
async fn try_late_write(
    zk: &Client,
    term: &Term,
    late: PrimeCount,
    lost: &Lost,
) -> anyhow::Result<()> {
    println!("stops its work: {}", lost.reason);
    if write_progress(zk, term, late).await? {
        println!("{LATE_WRITE_LINE_PREFIX} accepted: no other worker has become the master");
    } else {
        println!(
            "{LATE_WRITE_LINE_PREFIX} refused: token {} is out of date",
            term.token()
        );
    }
    Ok(())
}

/// Writes the progress if this worker is still the master. The servers check this in the same
/// transaction. Returns `false` if they reject the write.
async fn write_progress(zk: &Client, term: &Term, progress: PrimeCount) -> anyhow::Result<bool> {
    let json = serde_json::to_vec(&progress)?;
    loop {
        let txn = term.fence(zk.with_retry(RetryPolicy::default()).txn());
        match txn.set(PROGRESS_PATH, json.clone()).await {
            Ok(_) => return Ok(true),
            // The first operation checks that the master's znode exists.
            Err(error) if error.txn_index() == Some(0) => return Ok(false),
            // The reply was lost. Writing the same progress again does no harm.
            Err(error) if error.is_unavailable() && error.outcome() == Outcome::Unknown => {}
            Err(error) => return Err(error.into()),
        }
    }
}
