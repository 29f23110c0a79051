//! The agent beside each database. This file has all of the coordination.

use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;
use zk_client::Client;
use zk_recipes::tasks::{TimeLeaseGuard, TimeLeaseOptions};
use zk_recipes::{JobError, TimeLease};

use crate::LEASE_PATH;
use crate::database::DatabaseServer;

const LEASE_DURATION: Duration = Duration::from_secs(12);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs until SIGTERM. If the database is the primary then, it stays the primary.
pub(crate) async fn run(servers: &str, database: DatabaseServer) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let zk = Client::connect(servers).await?;
    let options = TimeLeaseOptions::default()
        .shutdown_grace(LEASE_DURATION)
        .keep_on_shutdown(true);
    let lease = TimeLease::with_options(&zk, LEASE_PATH, &database.name, LEASE_DURATION, options);
    let publish_position = async {
        loop {
            // A database that does not answer is ineligible.
            lease.set_rank(database.read_position().ok());
            sleep(POLL_INTERVAL).await;
        }
    };
    let lead = |term| keep_primary(database.clone(), term);
    tokio::select! {
        // The first rank must precede the first attempt.
        biased;
        () = publish_position => Ok(()),
        ended = lease.run(terminate.recv(), lead) => Ok(ended?),
    }
}

/// After an error, the database may take writes until its deadline. So this keeps the lease, until
/// the watchdog ends the term at that time.
async fn keep_primary(database: DatabaseServer, term: TimeLeaseGuard) -> Result<(), JobError> {
    println!("has the lease, with token {}", term.token());
    if let Err(error) = allow_writes(&database, &term).await {
        eprintln!("cannot control the database: {error}");
        term.ended().await;
    }
    Ok(())
}

async fn allow_writes(database: &DatabaseServer, term: &TimeLeaseGuard) -> anyhow::Result<()> {
    loop {
        term.watchdog(LEASE_DURATION);
        database.promote(term.token(), term.valid_until())?;
        tokio::select! {
            biased;
            () = term.revoked() => return database.demote(),
            () = term.stopping() => return Ok(()),
            () = sleep(POLL_INTERVAL) => {}
        }
    }
}
