//! The errors of storage, one type for each operation.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use zk_proto::{DecodeError, Zxid};

/// The call of the file system that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "each is named after the call")]
#[non_exhaustive]
pub enum IoOp {
    CreateDir,
    Exists,
    List,
    Open,
    Create,
    Length,
    Read,
    Write,
    Allocate,
    SetLength,
    SetMode,
    Sync,
    Rename,
    Remove,
    SyncDir,
    Lock,
    MeasureSpace,
}

impl fmt::Display for IoOp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::CreateDir => "create directory",
            Self::Exists => "look for",
            Self::List => "list directory",
            Self::Open => "open",
            Self::Create => "create",
            Self::Length => "get length of",
            Self::Read => "read",
            Self::Write => "write",
            Self::Allocate => "allocate space for",
            Self::SetLength => "set length of",
            Self::SetMode => "set permissions of",
            Self::Sync => "sync",
            Self::Rename => "rename",
            Self::Remove => "remove",
            Self::SyncDir => "sync directory",
            Self::Lock => "lock",
            Self::MeasureSpace => "get the free space of",
        })
    }
}

/// A call of the file system failed.
#[derive(Debug, thiserror::Error)]
#[error("cannot {op} {}: {source}", path.display())]
pub struct IoError {
    /// The call.
    pub op: IoOp,
    /// The file or directory.
    pub path: PathBuf,
    /// The error of the operating system.
    pub source: io::Error,
}

/// Adds operation and path to an `io::Error`.
pub(crate) trait IoContext<T> {
    fn context(self, op: IoOp, path: &Path) -> Result<T, IoError>;
}

impl<T> IoContext<T> for io::Result<T> {
    fn context(self, op: IoOp, path: &Path) -> Result<T, IoError> {
        self.map_err(|source| IoError {
            op,
            path: path.to_owned(),
            source,
        })
    }
}

/// Why the directories cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// A directory is missing, and the configuration does not allow the server to create it.
    #[error("directory {} is missing, and datadir.autocreate is false", path.display())]
    MissingDirectory {
        /// The directory.
        path: PathBuf,
    },
    /// The txn log directory contains snapshots.
    #[error(
        "{} is a snapshot in the txn log directory: check dataDir and dataLogDir", path.display()
    )]
    SnapshotInLogDir {
        /// The snapshot.
        path: PathBuf,
    },
    /// The snapshot directory contains txn logs.
    #[error(
        "{} is a txn log in the snapshot directory: check dataDir and dataLogDir", path.display()
    )]
    LogInSnapshotDir {
        /// The log.
        path: PathBuf,
    },
    /// The two directories have different cluster ids.
    #[error(
        "{} and {} belong to different ensembles, as their files clusterId show: check the volumes \
         of dataDir and dataLogDir",
        snap_dir.display(),
        log_dir.display()
    )]
    MixedHistories {
        /// The snapshot directory.
        snap_dir: PathBuf,
        /// The log directory.
        log_dir: PathBuf,
    },
    /// A file is intact, but has a format that this release does not know.
    #[error(
        "{} was written by a later release of zk-server, and is not corrupt: it has an unknown \
         format of version {seen}, and this release writes version {expected}; start that \
         release, or restore a backup",
        path.display()
    )]
    UnknownFormat {
        /// The file.
        path: PathBuf,
        /// The version of the file.
        seen: i32,
        /// The version that this release writes.
        expected: i32,
    },
    /// Another process uses the directory.
    #[error("{} is locked: another server uses this directory", path.display())]
    Locked {
        /// The lock file.
        path: PathBuf,
    },
    /// A call of the file system failed.
    #[error(transparent)]
    Io(#[from] IoError),
}

/// Why the receiver of the recovered state rejects a part of it.
pub type SinkError = Box<dyn std::error::Error + Send + Sync>;

/// Why recovery failed. Logs and snapshots are unchanged, unless the file system failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoverError {
    /// There are logs, but no snapshot to start from.
    #[error(
        "no snapshot found, but txn log {}: restore a snapshot, or set snapshot.trust.empty=true \
         to start from an empty tree",
        log.display()
    )]
    NoSnapshot {
        /// The oldest log.
        log: PathBuf,
    },
    /// There are snapshots, but none is readable.
    #[error("cannot read any snapshot; the newest is {}: {reason}", newest.display())]
    NoValidSnapshot {
        /// The newest snapshot.
        newest: PathBuf,
        /// Why it cannot be read.
        reason: String,
    },
    /// A log is corrupt. The unreadable transactions may have been acknowledged.
    #[error("txn log {} is corrupt at offset {offset}: {what}", path.display())]
    Corrupt {
        /// The log.
        path: PathBuf,
        /// Offset of the first unreadable entry.
        offset: u64,
        /// The fault, and why an interrupted write does not explain it.
        what: String,
    },
    /// Transactions are missing in the logs.
    #[error("transactions after {after} are missing: {} continues with {next}", path.display())]
    Gap {
        /// The last transaction before the gap.
        after: Zxid,
        /// The first transaction after the gap.
        next: Zxid,
        /// The log with the transaction after the gap.
        path: PathBuf,
    },
    /// The logs contain two different transactions with the same zxid.
    #[error(
        "the logs contain two different transactions {zxid}; the second is in {}", path.display()
    )]
    ConflictingTxns {
        /// The zxid.
        zxid: Zxid,
        /// The log with the second transaction.
        path: PathBuf,
    },
    /// The logs end before the last transaction that is known to have been acknowledged.
    #[error(
        "transactions up to {flushed} were acknowledged, but the logs end at {last}; the file {} \
         records this: restore the missing log, or remove this file to accept the loss",
        path.display()
    )]
    LostTxns {
        /// The newest acknowledged transaction that the server recorded.
        flushed: Zxid,
        /// The newest transaction in the logs.
        last: Zxid,
        /// The file with the record.
        path: PathBuf,
    },
    /// There is no log, although a file shows that there was one.
    #[error(
        "no txn log in {}, but the file {} shows that there was one: check dataLogDir and its \
         disk, or remove this file to accept the loss",
        log_dir.display(),
        path.display()
    )]
    NoLogs {
        /// The log directory.
        log_dir: PathBuf,
        /// The file in the snapshot directory that shows it.
        path: PathBuf,
    },
    /// A snapshot is unreadable, and the logs end before its zxid.
    #[error(
        "cannot read snapshot {}, and the logs end before it, at {last}: restore the snapshot, \
         or remove it to accept the loss",
        path.display()
    )]
    LostSnapshot {
        /// The snapshot.
        path: PathBuf,
        /// The newest transaction in the logs.
        last: Zxid,
    },
    /// The checksum of an entry matches, but the entry is not a valid transaction.
    #[error(
        "txn log {}, offset {offset}: {source}; the checksum matches, so a later release or \
         another server may have written this",
        path.display()
    )]
    Undecodable {
        /// The log.
        path: PathBuf,
        /// Where the entry starts.
        offset: u64,
        /// Why the transaction cannot be decoded.
        source: DecodeError,
    },
    /// The receiver of the recovered state rejected a transaction.
    #[error("txn log {}, offset {offset}, zxid {zxid}: {source}", path.display())]
    TxnRejected {
        /// The log.
        path: PathBuf,
        /// Where the entry starts.
        offset: u64,
        /// The transaction.
        zxid: Zxid,
        /// Why the receiver rejected it.
        source: SinkError,
    },
    /// A crash interrupted a change of the history, and the file that describes the change is
    /// unreadable.
    #[error(
        "cannot read {}, which describes an unfinished change of the data files: {source}",
        path.display()
    )]
    UnreadableIntent {
        /// The file.
        path: PathBuf,
        /// Why it cannot be decoded.
        source: DecodeError,
    },
    /// A crash interrupted a change of the history, and another server wrote to the directory
    /// afterwards.
    #[error(
        "another server wrote {} during an unfinished change of the data files: remove {} if \
         this is correct",
        file.display(),
        intent.display()
    )]
    FileNotInIntent {
        /// A log or snapshot that the file `intent` does not list.
        file: PathBuf,
        /// The file `intent`, which describes the change.
        intent: PathBuf,
    },
    /// A restore ended before its data was on disk.
    #[error("{} shows that a restore was interrupted: run `zk restore` again", path.display())]
    UnfinishedRestore {
        /// The file that the restore left.
        path: PathBuf,
    },
    /// The epochs, the cluster id or the flushed mark of a member are corrupt, or contradict the
    /// logs and snapshots.
    #[error("{what}")]
    MemberFiles {
        /// The file and its fault.
        what: String,
    },
    /// A call of the file system failed.
    #[error(transparent)]
    Io(#[from] IoError),
}

impl From<EpochError> for RecoverError {
    fn from(error: EpochError) -> Self {
        match error {
            EpochError::Io(error) => Self::Io(error),
            error => Self::MemberFiles {
                what: error.to_string(),
            },
        }
    }
}

/// Why the history cannot be truncated. It is unchanged, unless the file system failed. In that
/// case the next start completes the change if it had begun.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TruncateError {
    /// The transaction is not in the history.
    #[error(
        "{target} is not in the log, which goes from {before} to {}",
        describe_next_txn(*after)
    )]
    NotInHistory {
        /// The transaction after which the history should end.
        target: Zxid,
        /// The newest transaction before it.
        before: Zxid,
        /// The oldest transaction after it.
        after: Option<Zxid>,
    },
    /// The truncation would remove committed transactions.
    #[error(
        "the leader has this server's history only up to {target}, but the transactions up to \
         {committed} were committed"
    )]
    Committed {
        /// The transaction after which the history should end.
        target: Zxid,
        /// The newest transaction that this server knows as committed.
        committed: Zxid,
    },
    /// The transactions to remove are too many to copy.
    #[error("the transactions after {target} are too many to copy")]
    TooManyTxns {
        /// The transaction after which the history should end.
        target: Zxid,
    },
    /// No readable snapshot is old enough.
    #[error("no snapshot up to {target} can be read{}", format_reason(reason.as_deref()))]
    NoBaseSnapshot {
        /// The transaction after which the history should end.
        target: Zxid,
        /// Why the newest snapshot that is old enough cannot be used, if there is one.
        reason: Option<String>,
    },
    /// The logs up to the transaction are corrupt.
    #[error("the history up to {target} cannot be read: {source}")]
    Corrupt {
        /// The transaction after which the history should end.
        target: Zxid,
        /// Why they cannot be read.
        source: RecoverError,
    },
    /// The change failed, or an earlier interrupted change could not be completed.
    #[error(transparent)]
    Failed(#[from] RecoverError),
}

impl TruncateError {
    /// Whether the leader can help with a snapshot. The history is unchanged, but it does not
    /// contain the transaction, is corrupt, or must be kept as a whole.
    #[must_use]
    pub const fn needs_snapshot(&self) -> bool {
        match self {
            Self::NotInHistory { .. }
            | Self::Committed { .. }
            | Self::TooManyTxns { .. }
            | Self::NoBaseSnapshot { .. }
            | Self::Corrupt { .. } => true,
            Self::Failed(_) => false,
        }
    }
}

/// Why a leader's snapshot did not replace the history. Only the next start can find out whether
/// the replacement took effect.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InstallError {
    /// The snapshot cannot be written.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The history cannot be replaced.
    #[error(transparent)]
    History(#[from] RecoverError),
}

/// Why the transactions for another server cannot be read from the logs.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HistoryError {
    /// The logs start after the requested transaction.
    #[error("the logs begin after {from}")]
    TooOld {
        /// The requested transaction.
        from: Zxid,
        /// The first transaction of the oldest log, if there is a log.
        oldest: Option<Zxid>,
    },
    /// Transactions are missing in the logs, or may be missing.
    #[error("transactions after {after} are missing: {next} is the next")]
    Gap {
        /// The last transaction before the gap.
        after: Zxid,
        /// The first known transaction after the gap.
        next: Zxid,
    },
    /// The logs continue with a newer epoch, and the flushed mark does not confirm that nothing is
    /// missing before it.
    #[error("{last} is not known to be the last transaction of its epoch")]
    UnknownEpochEnd {
        /// The last transaction before the newer epoch.
        last: Zxid,
    },
    /// The transactions are so long that a snapshot is cheaper.
    #[error("the transactions are longer than {bytes_max} bytes")]
    TooLong {
        /// The limit.
        bytes_max: u64,
    },
    /// A log was purged before it could be read.
    #[error("{} was purged", path.display())]
    Purged {
        /// The log.
        path: PathBuf,
    },
    /// The history was truncated or replaced during the read.
    #[error("the history was truncated or replaced")]
    Replaced,
    /// A log cannot be read.
    #[error(transparent)]
    Unreadable(#[from] RecoverError),
}

impl From<IoError> for HistoryError {
    fn from(error: IoError) -> Self {
        Self::Unreadable(error.into())
    }
}

fn describe_next_txn(after: Option<Zxid>) -> String {
    after.map_or_else(|| "its end".to_owned(), |zxid| zxid.to_string())
}

fn format_reason(reason: Option<&str>) -> String {
    reason.map_or_else(String::new, |reason| format!(": {reason}"))
}

impl From<IoError> for TruncateError {
    fn from(error: IoError) -> Self {
        Self::Failed(error.into())
    }
}

/// Why the epoch files cannot be used. The server must not vote.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EpochError {
    /// The file with the cluster id is corrupt.
    #[error("{} is corrupt: remove it, and the history gets another id", path.display())]
    BadClusterId {
        /// The file.
        path: PathBuf,
    },
    /// An epoch file does not contain a number.
    #[error("{} contains {content:?}, expected an epoch", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The content of the file.
        content: String,
    },
    /// `currentEpoch` is newer than `acceptedEpoch`. The server accepts an epoch before it enters
    /// it, so an accepted epoch was lost.
    #[error(
        "acceptedEpoch in {} is {accepted}, older than currentEpoch, {current}",
        dir.display()
    )]
    CurrentAboveAccepted {
        /// The accepted epoch.
        accepted: u32,
        /// The current epoch.
        current: u32,
        /// The directory of both files.
        dir: PathBuf,
    },
    /// The newest transaction is of a newer epoch than `acceptedEpoch`. An accepted epoch was lost,
    /// or the history comes from another server.
    #[error(
        "acceptedEpoch in {} is {accepted}, but the newest transaction, {last_zxid}, is of a \
         newer epoch; if this history was restored from another server, remove acceptedEpoch and \
         currentEpoch",
        dir.display()
    )]
    HistoryAboveAccepted {
        /// The accepted epoch.
        accepted: u32,
        /// The newest transaction.
        last_zxid: Zxid,
        /// The directory of both files.
        dir: PathBuf,
    },
    /// A call of the file system failed.
    #[error(transparent)]
    Io(#[from] IoError),
}

/// Why the log writer stopped. This is final: only a new recovery can find out what is on disk.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LogError {
    /// An earlier write or sync failed.
    #[error("an earlier write to the txn log failed")]
    Poisoned,
    /// The open log file is no longer at its path, so a restart would not find it.
    #[error(
        "{} is gone or another file: the data directory was deleted, moved or replaced while the \
         server ran, and a restart would not find new writes",
        path.display()
    )]
    FileMovedOrDeleted {
        /// Where the file should be.
        path: PathBuf,
    },
    /// A file no longer contains what the server wrote.
    #[error(
        "another process cut or overwrote {} while the server ran: exclude the data directories \
         from log rotation and cleanup jobs",
        path.display()
    )]
    FileChanged {
        /// The log or snapshot.
        path: PathBuf,
    },
    /// A call of the file system failed.
    #[error(transparent)]
    Io(#[from] IoError),
}

impl LogError {
    /// Whether another process has corrupted the files. The disk works, and the state in memory is
    /// correct, so the server can [rescue](crate::StorageWorker::rescue) it.
    #[must_use]
    pub const fn is_file_lost(&self) -> bool {
        matches!(
            self,
            Self::FileMovedOrDeleted { .. } | Self::FileChanged { .. }
        )
    }
}

/// Why a snapshot was not written. Earlier snapshots and the log are unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// The snapshot file does not contain what was written.
    #[error("snapshot {} reads back differently: {what}", path.display())]
    ReadBackMismatch {
        /// The file, under its temporary name.
        path: PathBuf,
        /// The difference.
        what: String,
    },
    /// The server cancelled the snapshot.
    #[error("the snapshot is no longer needed")]
    Cancelled,
    /// The snapshot does not fit on its disk, or the log has taken its space.
    #[error("{} has no room for another snapshot", dir.display())]
    NoSpace {
        /// The directory of the snapshots.
        dir: PathBuf,
    },
    /// A call of the file system failed.
    #[error(transparent)]
    Io(#[from] IoError),
}
