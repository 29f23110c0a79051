//! Internal: this crate has no stable API.
//!
//! Transaction log, snapshots and recovery in the format of Apache ZooKeeper.
//!
//! This crate decides what survives a crash: which bytes are written in which order, when they are
//! on disk, and how a restart reads the state back. It does not interpret transactions. Recovery
//! passes sessions, ACLs, znodes and transactions to a [`RecoverySink`]. A snapshot reads them from
//! a [`SnapshotSource`]. `docs/contributors/formats.md` shows the layout of the files.
//!
//! [`Storage::open`] locks the directories for this process. [`Storage::recover`] then reads the
//! newest valid snapshot and the logs after it. Only this call returns the [`LogWriter`] and the
//! [`SnapshotStore`], so a server cannot append to a history that it has not read.
//!
//! A member of an ensemble also uses these parts:
//!
//! - [`Epochs`] stores the epochs that the member has accepted.
//! - [`HistoryReader`] and [`send_snapshot`] read what other servers lack.
//! - [`Storage::truncate`] removes the newest transactions. [`Storage::receive_snapshot`] replaces
//!   the history. For both, the member first returns its handles ([`Storage::from_handles`]), so
//!   that no handle can write to a history that is being changed.
//! - [`Storage::recover_or_quarantine`] starts without data if a file is corrupt.
//! - [`QuarantineStore`] has the data that was truncated, replaced or corrupt.
//!
//! A running server uses all of this through one [`StorageWorker`], which carries out one
//! [`StorageJob`] after another.
//!
//! All access goes through the trait [`FileSystem`]. It has two implementations:
//! [`RealFileSystem`], and a simulated disk that can lose power. The simulated disk is for tests
//! only, and needs the feature `simulated-disk`.

mod config;
mod directories;
mod disk_space;
mod error;
mod fs;
mod intent;
mod log;
mod names;
mod quarantine;
mod recovery;
mod repair;
mod replication;
mod restore;
mod snapshot;
mod storage;
mod worker;

pub use config::StorageConfig;
pub use disk_space::purge::{ExternalPurge, PurgeError};
pub use disk_space::space_reclaimer::{ReclaimOutcome, SpaceReclaimer};
pub use disk_space::{LogVolume, VolumeReport};
pub use error::{
    EpochError, HistoryError, InstallError, IoError, IoOp, LogError, OpenError, RecoverError,
    SinkError, SnapshotError, TruncateError,
};
#[cfg(any(test, feature = "simulated-disk"))]
pub use fs::memory;
pub use fs::{
    DirEntry, DiskSpace, DryRunFileSystem, File, FileId, FileSystem, OpenMode, RealFileSystem,
    SECTOR_BYTES, atomic,
};
pub use log::{LogPreparer, LogWriter, SpaceJob, TxnLogItem, TxnLogReader};
pub use quarantine::{QuarantineKind, QuarantineStore, QuarantinedCopy};
pub use recovery::gap_evidence::{GapEvidence, TxnLink};
pub use recovery::{RecoveredFrom, RecoveryReport, RecoverySink, SkippedSnapshot, TornTail};
pub use replication::epochs::{EpochFiles, Epochs};
pub use replication::history::{HistoryReader, LogDiff, TxnCursor};
pub use restore::start_delay::StartDelay;
pub use restore::stored_history::{ReplacedCopy, RestorePoint, StoredHistory, StoredHistoryError};
pub use restore::target::RestoreTarget;
pub use snapshot::{
    SnapshotFile, SnapshotInstall, SnapshotPart, SnapshotReadError, SnapshotSource, SnapshotStore,
    SnapshotTrailer, StateToRescue, encode_snapshot_file, read_snapshot, send_snapshot,
};
pub use storage::{RecoveredStorage, Storage};
pub use worker::{
    HostJobOutcome, JobError, JobOutcome, MARK_SYNC_IDLE_DELAY, SnapshotFeedError, StorageJob,
    StorageWorker, WorkerHost,
};
