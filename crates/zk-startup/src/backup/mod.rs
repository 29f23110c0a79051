//! Reads backups, and begins another history with them (`docs/adr/0020-backup-and-restore.md`).
//!
//! `zk restore` and the admin command `restore` share this module. It needs no running server.

mod history_search;
mod later_changes;
mod loader;
mod replay;
mod summary;
#[cfg(test)]
mod tests;
mod ticket;
mod time_search;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use zk_proto::Zxid;
use zk_proto::quorum::ClusterId;
use zk_server_core::SnapshotView;
use zk_server_core::tree::{RecoveredState, Tree};
use zk_storage::{
    FileSystem, InstallError, IoError, RealFileSystem, RestoreTarget, SnapshotReadError,
    StartDelay, StoredHistory, StoredHistoryError,
};

use crate::SnapshotViewSource;
pub use history_search::find_history;
use later_changes::LaterChanges;
use loader::BackupLoader;
use replay::ReplaySource;
pub use summary::BackupSummary;
pub use ticket::{
    RESTORED_EPOCH_MAX, RestoreTicket, TicketError, clock_epoch, epoch_above, generate_cluster_id,
};
pub use time_search::find_time;

/// The tree and the sessions of a backup, in memory.
#[derive(Debug)]
pub struct Backup {
    state: RecoveredState,
    later_changes: Option<LaterChanges>,
}

/// Where the replay of the logs ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplayEnd {
    /// After the last transaction.
    EndOfLogs,
    /// After this transaction.
    Zxid(Zxid),
    /// At a moment between two neighbours in the logs, whose zxids are not consecutive. The files
    /// must prove that no transaction is missing there.
    Between {
        /// The last transaction to replay.
        last: Zxid,
        /// The transaction after the moment.
        next: Zxid,
    },
}

/// Why a backup cannot be read or restored.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The requested end of the replay is before the oldest state in the source.
    #[error(
        "the source begins after the requested point: see `zk files restore-points`, or use an \
         older backup and its logs"
    )]
    EndTooEarly,
    /// The logs end at this zxid, before the requested end of the replay.
    #[error(
        "the logs end at {0}, before the requested point: request that zxid, or use the logs \
             of another member"
    )]
    EndTooLate(Zxid),
    /// The member has missed transactions, and the requested end may be among them.
    #[error(
        "the requested point is in a gap of this member's history, between the zxids {last} and \
         {next}: another member may have it; see `zk files restore-points`"
    )]
    EndInGap {
        /// The last zxid before the gap.
        last: Zxid,
        /// The first zxid after the gap.
        next: Zxid,
    },
    /// The logs lack transactions between a backup file and the requested end.
    #[error(
        "the logs have a gap between the zxids {last} and {next}: use the logs of another member, \
         or this member's dataDir in place of the backup"
    )]
    GapInLogs {
        /// The last transaction before the gap.
        last: Zxid,
        /// The first transaction after the gap.
        next: Zxid,
    },
    /// No transaction has the requested zxid.
    #[error("the history has no such transaction: zxid {next} follows {last}")]
    NoSuchTxn {
        /// The transaction before the requested zxid.
        last: Zxid,
        /// The transaction after it.
        next: Zxid,
    },
    /// The times in the logs pass the requested time after each of these transactions.
    #[error(
        "the times in the logs go backwards, so the requested time has occurred more than once: \
         choose the state with {}; `zk files txnlog` shows the transactions",
        list_zxid_options(.0)
    )]
    AmbiguousTime(Vec<Zxid>),
    /// The logs do not continue the backup file with this zxid.
    #[error("the logs have no transaction after the backup's zxid {0}: use other logs, or none")]
    NoLaterTxns(Zxid),
    /// A restored history cannot begin in this epoch.
    #[error(
        "cannot restore in epoch {0}: it must be above the epoch of the backup, and at most \
             {RESTORED_EPOCH_MAX}; check the clock"
    )]
    Epoch(u32),
    /// The ticket cannot be issued or used.
    #[error(transparent)]
    Ticket(#[from] TicketError),
    /// The file is no complete snapshot.
    #[error("cannot use {} as a backup: {source}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The fault.
        source: SnapshotReadError,
    },
    /// The directories cannot be read.
    #[error(transparent)]
    Directories(#[from] StoredHistoryError),
    /// The restored directories cannot be written.
    #[error(transparent)]
    Write(#[from] InstallError),
    /// A call of the file system failed.
    #[error(transparent)]
    Io(#[from] IoError),
}

fn list_zxid_options(zxids: &[Zxid]) -> String {
    let options = zxids.iter().map(|zxid| format!("--to-zxid {zxid}"));
    Vec::from_iter(options).join(" or ")
}

impl Backup {
    /// Reads a snapshot file, and verifies its checksums.
    ///
    /// # Errors
    /// [`BackupError::File`].
    pub fn read_file(fs: &dyn FileSystem, path: &Path) -> Result<Self, BackupError> {
        let mut loader = BackupLoader::new(Zxid(i64::MAX), None);
        loader.read_file(fs, path)?;
        Ok(Self {
            state: loader.finish(Ok(()))?.state,
            later_changes: None,
        })
    }

    /// Replays the logs of `history` up to `end`. The replay starts from the snapshot `file`, or
    /// from a snapshot of `history`. Corruption after `end` is no error.
    ///
    /// # Errors
    /// [`BackupError`] if the files do not lead to `end`.
    pub fn replay(
        fs: &dyn FileSystem,
        file: Option<&Path>,
        history: &StoredHistory,
        end: ReplayEnd,
    ) -> Result<Self, BackupError> {
        ReplaySource { fs, file, history }.rebuild(end)
    }

    /// The last transaction in the backup.
    #[must_use]
    pub const fn zxid(&self) -> Zxid {
        self.state.last_zxid
    }

    /// The znodes.
    #[must_use]
    pub const fn tree(&self) -> &Tree {
        &self.state.tree
    }

    /// A number that distinguishes backups with different content.
    #[must_use]
    pub const fn checksum(&self) -> u64 {
        self.tree().digest() ^ self.zxid().0.cast_unsigned().reverse_bits()
    }

    /// Whether the files prove that the ensemble never had this tree. This happens if Apache's
    /// server applied transactions while it wrote the snapshot, or if the logs belong to another
    /// history.
    #[must_use]
    pub fn is_inconsistent(&self) -> bool {
        let trailer = self.state.fuzzy.and_then(|range| range.snapshot_trailer());
        self.state.digest_mismatch_at().is_some()
            || self.later_changes.is_some()
            || self.state.nodes_without_acl > 0
            || trailer.is_some_and(|(zxid, _)| zxid > self.zxid())
    }

    /// The next zxid that the same files rebuild exactly, if this tree already has changes of later
    /// transactions.
    #[must_use]
    pub fn next_exact_zxid(&self) -> Option<Zxid> {
        self.later_changes?.logged_end
    }

    /// The summary of a backup file with this state.
    #[must_use]
    pub fn summary(&self) -> BackupSummary {
        BackupSummary {
            zxid: self.zxid(),
            znodes: self.tree().view().node_count(),
            is_inconsistent: self.is_inconsistent(),
        }
    }

    /// Passes the bytes of a backup file with this state to `sink`, piece by piece.
    ///
    /// # Errors
    /// The error of the sink.
    pub fn encode_file<E>(&self, sink: impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        let session = |(&id, &timeout_ms)| zk_proto::SnapshotSession { id, timeout_ms };
        let view = SnapshotView {
            id: None,
            zxid: self.zxid(),
            sessions: self.state.sessions.iter().map(session).collect(),
            tree: self.tree().view(),
        };
        SnapshotViewSource::new(view).encode_file(sink)
    }

    /// Begins the history of `ticket` in `target`, if the ticket is valid there. Returns the first
    /// zxid of that history.
    ///
    /// # Errors
    /// [`BackupError::Ticket`] before any change, or as for [`restore`](Self::restore).
    pub fn restore_with_ticket(
        self,
        target: RestoreTarget,
        ticket: RestoreTicket,
    ) -> Result<Zxid, BackupError> {
        ticket.check(self.checksum(), target.newest_zxid()?, clock_epoch())?;
        self.restore(target, ticket.id, ticket.epoch)
    }

    /// Begins the history `id` in `target`, as [`RecoveredState::into_restored`] and
    /// [`RestoreTarget::write`] describe it. Returns the first zxid of that history.
    ///
    /// # Errors
    /// [`BackupError::Epoch`] before any change, or [`BackupError::Write`].
    pub fn restore(
        self,
        target: RestoreTarget,
        id: ClusterId,
        epoch: u32,
    ) -> Result<Zxid, BackupError> {
        if epoch <= self.zxid().epoch() || epoch > RESTORED_EPOCH_MAX {
            return Err(BackupError::Epoch(epoch));
        }
        let source = SnapshotViewSource::new(self.state.into_restored(epoch));
        target.write(&source, source.zxid(), Some(source.digest()), id)?;
        Ok(source.zxid())
    }
}

/// How long the clients of a stopped server may still rely on their locks. This is the longest
/// session timeout in its data, and at least 40 s if `timeout_max` allows that.
///
/// It is `timeout_max` if the data is unreadable, or if an earlier restore may have removed the
/// sessions. It is never shorter than the rest of that restore's delay.
#[must_use]
pub fn default_start_delay(data_dir: &Path, log_dir: &Path, timeout_max: Duration) -> Duration {
    let for_sessions = match longest_session_timeout(data_dir, log_dir) {
        Some(longest) => longest.max(SESSION_WAIT_MIN.min(timeout_max)),
        None => timeout_max,
    };
    let fs = Arc::new(RealFileSystem);
    match StartDelay::read(fs, data_dir, Zxid(i64::MAX), timeout_max) {
        Ok(Some(earlier)) => for_sessions.max(earlier.remaining()),
        Ok(None) => for_sessions,
        Err(_unreadable) => for_sessions.max(timeout_max),
    }
}

fn longest_session_timeout(data_dir: &Path, log_dir: &Path) -> Option<Duration> {
    let history = StoredHistory::open(Arc::new(RealFileSystem), data_dir, log_dir).ok()?;
    let state = Backup::replay(&RealFileSystem, None, &history, ReplayEnd::EndOfLogs)
        .ok()?
        .state;
    let longest_ms = state.sessions.values().copied().max();
    let longest_ms = longest_ms.or(state.last_txn.map(|_| 0))?;
    Some(Duration::from_millis(longest_ms.unsigned_abs().into()))
}

/// A member's data may lack the newest sessions, or the longer timeout of a resume. This is the
/// usual `maxSessionTimeout`.
const SESSION_WAIT_MIN: Duration = Duration::from_secs(40);
