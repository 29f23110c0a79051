//! Runs the start of zk-startup, with the real clock and with the checks that need sockets.
#![expect(
    clippy::disallowed_methods,
    reason = "the start is timed, for those who wait for it"
)]

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tracing::{info, warn};
use zk_proto::{TxnRecord, Zxid};
use zk_startup::{
    Config, DataError, LoadedServer, LockedDirectories, RecoveryObserver, StartEntropy,
    StartedServer,
};
use zk_storage::{
    FileSystem, RecoverError, RecoveredFrom, RecoveryReport, SnapshotTrailer, StartDelay,
};

use crate::clock::ServerClock;
use crate::error::ServerError;
use crate::limits::available_memory::check_tree_size;
use crate::net::ClientPorts;
use crate::peers::growth::occupy_election_port;
use crate::stats::{ServerStats, StartupStats, to_millis};

/// Interval between two progress messages during a long recovery.
const PROGRESS_LOG_INTERVAL: Duration = Duration::from_secs(5);
/// Number of items between two checks whether a progress message is due.
const ITEMS_PER_CLOCK_CHECK: u64 = 1 << 16;

/// Opens the directories, and builds a core from their content. Also returns the delay of a
/// restore, which that core observes. This function blocks.
pub(crate) fn recover_server(
    config: &Config,
    file_system: Arc<dyn FileSystem>,
    clock: ServerClock,
    stats: &ServerStats,
) -> Result<(StartedServer<RecoveryProgress>, Option<StartDelay>), ServerError> {
    let start = Instant::now();
    let directories = LockedDirectories::open(config, Arc::clone(&file_system))?;
    // Apache's server ignores the lock on the directories. If such a server is still running, it
    // holds the client port, and this call fails. Otherwise recovery would settle the end of the
    // log while that server writes to it, and the writes would be lost.
    drop(Handle::current().block_on(ClientPorts::new(&config.client_port).bind())?);
    let _election_port = Handle::current().block_on(occupy_election_port(config));
    let mut loaded = directories.load(StartEntropy::generate())?;
    log_report(&loaded.report, start.elapsed());
    if let Some(warning) = check_tree_size(&loaded.state.tree, &config.core.memory) {
        warn!("{warning}");
    }
    record_stats(&loaded, start, &stats.startup);
    if let (Some(member), Some(membership)) = (&mut loaded.member, &config.membership)
        && member.is_empty
    {
        let voters = membership.ensemble.participants().map(|(id, _)| id);
        member.settings.awaited_voters = voters.filter(|&id| id != membership.id).collect();
    }
    let (last_zxid, timeout_max) = (loaded.report.last_zxid, config.core.session_timeout_max);
    let delay = StartDelay::read(file_system, &config.data_dir, last_zxid, timeout_max);
    let delay = delay.map_err(|error| DataError::from(RecoverError::from(error)))?;
    if let Some(delay) = &delay {
        loaded.set_start_delay(delay.remaining());
    }
    let started = loaded.start(clock.now())?;
    stats.startup.total_time.add(to_millis(start.elapsed()));
    Ok((started, delay))
}

/// Logs the progress of a long recovery.
#[derive(Debug)]
pub(crate) struct RecoveryProgress {
    /// The time at which recovery had read the whole snapshot.
    snapshot_loaded_at: Option<Instant>,
    items: u64,
    next_progress_at: Instant,
}

impl Default for RecoveryProgress {
    fn default() -> Self {
        Self {
            snapshot_loaded_at: None,
            items: 0,
            next_progress_at: Instant::now() + PROGRESS_LOG_INTERVAL,
        }
    }
}

impl RecoveryObserver for RecoveryProgress {
    fn on_node(&mut self) {
        self.log_progress("znodes of the snapshot");
    }

    fn on_snapshot_loaded(&mut self, _: Zxid, _: &SnapshotTrailer) {
        self.snapshot_loaded_at = Some(Instant::now());
    }

    fn on_txn(&mut self, _: &TxnRecord) {
        self.log_progress("transactions of the log");
    }
}

impl RecoveryProgress {
    fn log_progress(&mut self, what: &'static str) {
        self.items += 1;
        if self.items.is_multiple_of(ITEMS_PER_CLOCK_CHECK)
            && Instant::now() >= self.next_progress_at
        {
            self.next_progress_at += PROGRESS_LOG_INTERVAL;
            info!(items = self.items, "loading {what}");
        }
    }
}

/// Records the duration of both parts of the recovery, and the digest mismatches.
fn record_stats(loaded: &LoadedServer<RecoveryProgress>, start: Instant, stats: &StartupStats) {
    let snapshot_loaded_at = loaded.observer.snapshot_loaded_at;
    let snapshot_done = snapshot_loaded_at.unwrap_or(start);
    stats.snapshot_time.add(to_millis(snapshot_done - start));
    if snapshot_loaded_at.is_some() {
        stats.txns_time.add(to_millis(snapshot_done.elapsed()));
        stats.txns.add(loaded.report.txns);
    }
    let mismatches = loaded.state.digest_mismatches;
    stats.digest_mismatches.store(mismatches, Relaxed);
}

pub(crate) fn log_report(report: &RecoveryReport, took: Duration) {
    for skipped in &report.skipped_snapshots {
        warn!(
            path = %skipped.path.display(), reason = ?skipped.reason,
            "cannot read a snapshot; using an older one"
        );
    }
    if let Some(torn) = &report.torn_tail {
        warn!(
            path = %torn.path.display(), offset = torn.offset, bytes = torn.bytes,
            "a crash left an incomplete entry at the end of the log; removing it"
        );
    }
    match &report.from {
        RecoveredFrom::Snapshot { path, bytes, .. } => {
            info!(
                path = %path.display(), bytes, txns = report.txns, last_zxid = %report.last_zxid,
                ?took,
                "loaded the data"
            );
        }
        RecoveredFrom::Empty | RecoveredFrom::UnexpectedlyEmpty => {
            info!("starting with an empty database")
        }
    }
}
