//! Recovery: reads the state back from the snapshots and the transaction logs when a server starts.
//!
//! Recovery reads the newest readable snapshot. Then it replays the logs, from the log that
//! contains the first transaction after the snapshot. No transaction may be missing. Each one must
//! be the successor of the one before, the first of a newer epoch, or a repetition of an earlier
//! one. Learners of Apache's server write such repetitions. Apache's server also skips some zxids.
//! Recovery accepts a skipped zxid only if the receiver of the state
//! [detects missing transactions](RecoverySink::detects_missing_txns), and if Apache's server
//! may have written that part of the log.
//!
//! A crash can interrupt the write of the newest batch. The part that is left in the log is a
//! [tear](crate::log::scan). No transaction in it was acknowledged, so recovery can drop it. Other
//! unreadable bytes are corruption: they may have been an acknowledged transaction, so recovery
//! fails. The position of the first unreadable entry decides between the two:
//!
//! | log | unreadable entry | verdict |
//! |---|---|---|
//! | newest | before the flushed mark | corruption: it was acknowledged |
//! | newest | shape of a tear, and no complete entry over 8 MiB (one batch) later | tear, cut off |
//! | newest | anything else | corruption |
//! | older | the next log contains the missing transaction | tear, skipped |
//! | older | shape of a tear at the end, and the next log starts a newer epoch | tear, skipped |
//! | older | anything else | corruption |
//!
//! If the first entry of the newest log is missing or unreadable, a crash interrupted the first
//! batch of that log. The same rules apply. Recovery removes that log, and the log before it counts
//! as the newest. There can be several such logs, and recovery removes all of them. Otherwise the
//! server could not create a log with the same name.
//!
//! Recovery never skips unreadable bytes to continue later in the same log. Bytes there that look
//! like an entry may be data of a client.
//!
//! A completed snapshot proves that the history reached its zxid, even if the snapshot cannot be
//! read any more. Recovery then starts from an older snapshot, and the logs must lead to that zxid
//! without a gap. Without this rule, a log that ends earlier, or a log of a newer epoch, would
//! silently replace the lost transactions.
//!
//! Recovery rejects a log whose first transaction differs from the zxid in its name. Such a log was
//! renamed, and recovery would read it in the wrong order.
//!
//! Recovery changes logs and snapshots only after it has read and accepted all of them. Then
//! [`crate::recovery::sync`] makes everything that was read durable.

pub(crate) mod files;
pub(crate) mod format_versions;
pub(crate) mod gap_evidence;
pub(crate) mod sync;

use std::path::{Path, PathBuf};

use bytes::Bytes;
use zk_proto::{
    Acl, LOG_HEADER_BYTES, Reader, Record as _, SnapshotNode, SnapshotSession, TxnHeader,
    TxnRecord, Zxid,
};

use crate::directories::DataDirectories;
use crate::error::IoContext;
use crate::log::flushed_mark::{FlushedMark, MarkFile, MarkStatus};
use crate::log::milestones::HistoryMilestones;
use crate::log::next_log::remove_next_log;
use crate::log::scan::{LogScanner, ScannedEntry, ScannedPart, UnreadableRange};
use crate::log::sequence::{TxnOrder, TxnSequence, has_entry, oldest_needed_log};
use crate::log::{BATCH_BYTES_MAX, decode_record, is_successor};
use crate::names::DataFile;
use crate::recovery::sync::{NewestLogEnd, sync_recovered_files};
use crate::snapshot::{SnapshotReadError, looks_finished, read_snapshot};
use crate::{
    FileSystem, IoError, IoOp, OpenMode, QuarantinedCopy, RecoverError, SinkError, SnapshotFile,
    SnapshotPart, SnapshotTrailer, atomic, names,
};

/// Number of snapshots that recovery tries before it fails, as in Apache's server (`FileSnap`,
/// 3.9.5).
const SNAPSHOTS_TRIED_MAX: usize = 100;

/// Receives the state while recovery reads it.
///
/// Recovery calls `begin`, then passes the sessions, the ACLs, the znodes in pre-order, calls
/// `snapshot_done`, and passes the transactions in zxid order. If a snapshot turns out to be
/// unreadable, recovery calls `begin` again and continues with an older snapshot. If there is no
/// snapshot, the transactions follow `begin`.
pub trait RecoverySink {
    /// Discards everything that was received before.
    fn begin(&mut self);

    /// Receives an open session.
    ///
    /// # Errors
    /// An error rejects the snapshot, and recovery tries an older one. The same applies to all
    /// methods up to `snapshot_done`.
    fn add_session(&mut self, session: SnapshotSession) -> Result<(), SinkError>;

    /// Receives an ACL and the number by which znodes refer to it.
    ///
    /// # Errors
    /// An error rejects the snapshot.
    fn add_acl(&mut self, id: i64, acl: Vec<Acl>) -> Result<(), SinkError>;

    /// Receives a znode. Its parent came before it.
    ///
    /// # Errors
    /// An error rejects the snapshot.
    fn add_node(&mut self, node: SnapshotNode<'_>) -> Result<(), SinkError>;

    /// Ends the snapshot: it is complete, and its checksums match.
    ///
    /// Apache's server writes a snapshot while it applies transactions. Such a snapshot contains
    /// some changes of transactions after `zxid`. Recovery passes these transactions to
    /// [`replay_txn`](Self::replay_txn) again.
    ///
    /// # Errors
    /// An error rejects the snapshot.
    fn snapshot_done(&mut self, zxid: Zxid, trailer: SnapshotTrailer) -> Result<(), SinkError>;

    /// Receives the newest transaction that the files record as committed, or zero. This precedes
    /// the transactions.
    fn set_committed(&mut self, _zxid: Zxid) {}

    /// Receives a transaction after the snapshot.
    ///
    /// Copy the parts that you keep. The buffers of `record` share memory with the surrounding log,
    /// and a reference to them would keep all of that memory allocated.
    ///
    /// # Errors
    /// An error ends the recovery.
    fn replay_txn(&mut self, record: &TxnRecord) -> Result<(), SinkError>;

    /// Whether [`replay_txn`](Self::replay_txn) detects missing transactions, for example by the
    /// digest of the tree.
    ///
    /// Apache's server sometimes skips a zxid without logging a transaction for it. A missing zxid
    /// therefore does not prove a loss. If this returns `true`, recovery also passes a transaction
    /// that follows a missing zxid, and `txn` must reject it if something was lost. Recovery itself
    /// fails only if the files prove the loss, for example by the name of a snapshot. If this
    /// returns `false`, which is the default, recovery fails at every missing zxid.
    fn detects_missing_txns(&self) -> bool {
        false
    }

    /// Reports that transactions may be missing before the next one.
    ///
    /// Recovery calls this when an epoch begins, unless the flushed mark proves that the epoch
    /// before it ended here. A torn log, a lost one, or files from two directories can hide the
    /// real end. The zxids cannot show a loss there. The digest of the next transaction can.
    fn on_possible_gap(&mut self) {}

    /// Whether transactions were missing at a [possible gap](Self::on_possible_gap).
    fn lacks_txns(&self) -> bool {
        false
    }
}

/// The result of a recovery: which files and transactions were read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryReport {
    /// The state to which recovery applied the logs.
    pub from: RecoveredFrom,
    /// The header of the last transaction in the snapshot, if the files that were read contain it.
    /// They do if the history ends there, unless Apache's leader or a restore made the snapshot.
    pub snapshot_txn: Option<TxnHeader>,
    /// The newest transaction. It is the snapshot's zxid if no transaction follows the snapshot.
    pub last_zxid: Zxid,
    /// The newest transaction that is known to be committed. Later ones may be committed too.
    pub committed_zxid: Zxid,
    /// The copy with the earlier data, if a leader's snapshot has replaced it.
    pub quarantine: Option<QuarantinedCopy>,
    /// Number of transactions after the snapshot.
    pub txns: u64,
    /// Length of these transactions in the logs, in bytes.
    pub log_bytes: u64,
    /// Snapshots that recovery could not read, newest first.
    pub skipped_snapshots: Vec<SkippedSnapshot>,
    /// The tear that recovery removed from the end of the log. If several logs ended with one, this
    /// is the tear in the oldest of them.
    pub torn_tail: Option<TornTail>,
}

/// The state to which recovery applied the logs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecoveredFrom {
    /// A snapshot.
    Snapshot {
        /// The snapshot file.
        path: PathBuf,
        /// The newest transaction in it.
        zxid: Zxid,
        /// Length of the file.
        bytes: u64,
    },
    /// An empty database, because there is no snapshot. The server must write a snapshot before the
    /// first flush: recovery rejects logs without a snapshot.
    Empty,
    /// An empty database, although the server expects data: `db.autocreate` is off, and the file
    /// `initialize` is missing. The data may have been lost, so a member of an ensemble must not
    /// vote with this state.
    UnexpectedlyEmpty,
}

/// A snapshot that recovery could not read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SkippedSnapshot {
    /// The snapshot file.
    pub path: PathBuf,
    /// Why it cannot be read.
    pub reason: String,
}

/// The rest of a batch whose write was interrupted by a crash. Recovery has cut it off.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TornTail {
    /// The log that contained it.
    pub path: PathBuf,
    /// Offset of the first unreadable entry.
    pub offset: u64,
    /// Number of bytes from `offset` to the last byte that is not zero.
    pub bytes: u64,
}

/// Recovers the state into `sink` and prepares the directories for new transactions. Returns
/// the mark file, in which the log writer records its progress.
pub(crate) fn recover(
    dirs: &DataDirectories,
    sink: &mut impl RecoverySink,
) -> Result<(RecoveryReport, MarkFile), RecoverError> {
    let fs = &*dirs.fs;
    let snapshots = names::list_snapshots(fs, &dirs.snap_dir)?;
    let mut logs = names::list_logs(fs, &dirs.log_dir)?;
    let ReplayBase {
        from,
        zxid: base,
        trailer,
        skipped_snapshots,
        unreadable_snapshots,
    } = recover_snapshot(dirs, snapshots, &logs, sink)?;
    let (mut mark_file, marked) = open_flushed_mark(dirs, logs.is_empty())?;
    sink.set_committed(mark_file.milestones.committed_zxid);
    let ReplayedLogs {
        snapshot_txn,
        last,
        txns,
        log_bytes,
        end,
        last_entry_offset,
        unfinished,
    } = replay_logs(
        dirs,
        base,
        unreadable_snapshots,
        &mut logs,
        marked.mark(),
        &mut mark_file.milestones,
        sink,
    )?;

    let snapshot = match &from {
        RecoveredFrom::Snapshot { path, .. } => Some(&**path),
        RecoveredFrom::Empty | RecoveredFrom::UnexpectedlyEmpty => None,
    };
    let log_end = end.as_ref().map(|end| NewestLogEnd {
        offset: end.offset,
        last_entry_offset,
    });
    // Everything was accepted. From here on, recovery changes logs and snapshots.
    sync_recovered_files(dirs, snapshot, &logs, log_end, marked.mark())?;
    if marked == MarkStatus::FromLiveCopy {
        tracing::info!(
            "{} was copied from a running server: the copy ends at {last}",
            dirs.log_dir.display()
        );
        dirs.mark_as_live_copy();
    }
    // A copy needs a mark that describes its own log. A power cut leaves an old mark, which would
    // hide a later loss of the newest transactions.
    let is_mark_behind = txns > 0 && marked.mark().is_none_or(|mark| mark.zxid < last);
    if marked == MarkStatus::FromLiveCopy || is_mark_behind && dirs.config.force_sync {
        let to_end = |(log, end): (&DataFile, NewestLogEnd)| FlushedMark {
            log: log.zxid,
            offset: end.offset,
            zxid: last,
        };
        mark_file.write(
            logs.last()
                .zip(log_end)
                .map_or(FlushedMark::of_snapshot(last), to_end),
        )?;
        mark_file.sync()?;
    }
    mark_file.truncate_milestones(last)?;
    record_recovery_files(dirs, &from, &logs, log_end, last);
    dirs.recovery_files.set_loaded_trailer(trailer);
    let mut torn_tail = None;
    for log in unfinished {
        let path = &log.file.path;
        dirs.remove_file(path)?;
        dirs.sync_log_dir()?;
        tracing::info!("removed {}: it has no complete transaction", path.display());
        torn_tail = log.torn_tail.or(torn_tail);
    }
    let torn_tail = end.and_then(|end| end.torn_tail).or(torn_tail);
    remove_partial_snapshots(dirs)?;
    remove_next_log(dirs)?;
    let from = accept_empty_if_initialized(dirs, from)?;
    let report = RecoveryReport {
        from,
        snapshot_txn,
        last_zxid: last,
        committed_zxid: mark_file.milestones.committed_zxid,
        quarantine: None,
        txns,
        log_bytes,
        skipped_snapshots,
        torn_tail,
    };
    Ok((report, mark_file))
}

/// The result of [`replay_logs`].
pub(crate) struct ReplayedLogs {
    snapshot_txn: Option<TxnHeader>,
    last: Zxid,
    txns: u64,
    log_bytes: u64,
    end: Option<LogEnd>,
    last_entry_offset: u64,
    unfinished: Vec<UnfinishedLog>,
}

/// Passes all transactions after `base` to `sink`, and checks that none is missing. This
/// changes no file. It leaves only the replayed logs in `logs`, and updates the `milestones`.
pub(crate) fn replay_logs(
    dirs: &DataDirectories,
    base: Zxid,
    unreadable_snapshots: Vec<DataFile>,
    logs: &mut Vec<DataFile>,
    flushed: Option<FlushedMark>,
    milestones: &mut HistoryMilestones,
    sink: &mut impl RecoverySink,
) -> Result<ReplayedLogs, RecoverError> {
    // The snapshot contains every transaction up to `base`, so the logs may lack them.
    let mark = flushed.filter(|mark| mark.zxid > base);

    logs.drain(..oldest_needed_log(&*dirs.fs, logs, base.next()));
    let unfinished = take_unfinished_logs(dirs, logs, mark)?;
    // A crash can leave a log that is newer than the mark. If that log continues the marked
    // transaction, no TRUNC has removed this transaction.
    let continued = mark.map(|mark| mark.zxid).filter(|zxid| {
        milestones.epoch_ends.contains(zxid) || logs.iter().any(|log| log.zxid == zxid.next())
    });
    let mut gapless_after = Some(milestones.gapless_after);
    if flushed.is_none_or(|mark| logs.iter().any(|log| log.zxid > mark.log)) {
        // Apache's server may have changed the history since the mark was written.
        milestones.epoch_ends.clear();
        milestones.snapshot_txn = None;
        gapless_after = None;
    }
    let mut reached = milestones.epoch_ends.clone();
    reached.extend(continued);
    reached.extend(unreadable_snapshots.iter().map(|file| file.zxid));
    let mut replay = LogReplay {
        sink,
        base,
        snapshot_txn: milestones.snapshot_txn.filter(|header| header.zxid == base),
        history: TxnSequence::new(base, reached),
        txns: 0,
        log_bytes: 0,
        last_entry_offset: 0,
        epoch_ends: Vec::new(),
        recorded_epoch_ends: milestones.epoch_ends.clone(),
        gapless_after,
        last_gap_end: base,
    };
    let mut end = None;
    for (index, log) in logs.iter().enumerate() {
        let later = logs.get(index + 1..).unwrap_or_default();
        let next = find_continuation_log(&unfinished);
        end = Some(replay_log(dirs, log, later, next, mark, &mut replay)?);
    }
    let (last, txns, log_bytes) = (replay.history.last_zxid(), replay.txns, replay.log_bytes);
    // This server creates a log only after it has synced all transactions before it. The name of
    // an unfinished log therefore proves that these transactions existed.
    for UnfinishedLog { file, .. } in unfinished.iter().rev() {
        if file.zxid > last && !replay.history.is_next(file.zxid) {
            return Err(RecoverError::Gap {
                after: last,
                next: file.zxid,
                path: file.path.clone(),
            });
        }
    }
    // Everything up to the mark was acknowledged. Apache's server can truncate the history, but
    // then reaches the mark again with its leader's transactions.
    if let Some(mark) = mark.filter(|mark| mark.zxid > last) {
        return Err(RecoverError::LostTxns {
            flushed: mark.zxid,
            last,
            path: dirs.log_dir.join(names::FLUSHED_MARK_FILE),
        });
    }

    // The name of a completed snapshot proves that the history reached its zxid.
    if let Some(snapshot) = unreadable_snapshots
        .into_iter()
        .find(|snapshot| snapshot.zxid > last)
    {
        return Err(RecoverError::LostSnapshot {
            path: snapshot.path,
            last,
        });
    }

    milestones.gapless_after = gapless_after.unwrap_or(replay.last_gap_end);
    milestones.epoch_ends.retain(|&end| end < base);
    // A recorded end would hide the loss from the next start.
    if !replay.sink.lacks_txns() {
        milestones.epoch_ends.extend(replay.epoch_ends);
    }
    Ok(ReplayedLogs {
        snapshot_txn: replay.snapshot_txn,
        last,
        txns,
        log_bytes,
        end,
        last_entry_offset: replay.last_entry_offset,
        unfinished,
    })
}

/// Notes the files that recovery has read. It has cut the newest of `logs` at `log_end`.
pub(crate) fn record_recovery_files(
    dirs: &DataDirectories,
    from: &RecoveredFrom,
    logs: &[DataFile],
    mut log_end: Option<NewestLogEnd>,
    mut last: Zxid,
) {
    dirs.recovery_files.reset(match from.clone() {
        RecoveredFrom::Snapshot { path, zxid, bytes } => Some(SnapshotFile { path, zxid, bytes }),
        RecoveredFrom::Empty | RecoveredFrom::UnexpectedlyEmpty => None,
    });
    for log in logs.iter().rev() {
        let bytes = log_end.take().map_or(log.bytes, |end| end.offset);
        dirs.recovery_files.add_log(log.path.clone(), bytes, last);
        last = Zxid(log.zxid.0.saturating_sub(1));
    }
}

/// Opens the flushed mark, which is a file in the log directory.
///
/// If the logs have a directory of their own, a file in the snapshot directory records that.
/// Without this record, a server whose log disk is not mounted would find no logs and would start
/// from the newest snapshot alone. Recovery fails instead.
fn open_flushed_mark(
    dirs: &DataDirectories,
    has_no_logs: bool,
) -> Result<(MarkFile, MarkStatus), RecoverError> {
    let (fs, log_dir) = (&*dirs.fs, &dirs.log_dir);
    let exists = |path: &Path| fs.exists(path).context(IoOp::Exists, path);
    let path = dirs.snap_dir.join(names::SEPARATE_LOGS_FILE);
    let is_recorded = exists(&path)?;
    if is_recorded && has_no_logs && !exists(&log_dir.join(names::FLUSHED_MARK_FILE))? {
        let log_dir = log_dir.clone();
        return Err(RecoverError::NoLogs { log_dir, path });
    }
    let mark = MarkFile::open(fs, log_dir)?;
    if !is_recorded && *log_dir != dirs.snap_dir {
        // A mark in the snapshot directory would hide it if the configuration lost its dataLogDir.
        atomic::remove_if_exists(fs, &dirs.snap_dir.join(names::FLUSHED_MARK_FILE))?;
        let created = fs.open(&path, OpenMode::CreateNew);
        created.context(IoOp::Create, &path)?;
        dirs.sync_dir(&dirs.snap_dir)?;
    }
    Ok(mark)
}

/// The state to which recovery applies the logs.
pub(crate) struct ReplayBase {
    from: RecoveredFrom,
    pub(crate) zxid: Zxid,
    trailer: Option<SnapshotTrailer>,
    skipped_snapshots: Vec<SkippedSnapshot>,
    /// Completed snapshots that could not be read. The history reached their zxids.
    pub(crate) unreadable_snapshots: Vec<DataFile>,
}

/// Recovers the newest readable snapshot into `into`. Without any snapshot, the base is an empty
/// tree. If there are logs, `snapshot.trust.empty` must allow that.
pub(crate) fn recover_snapshot(
    dirs: &DataDirectories,
    snapshots: Vec<DataFile>,
    logs: &[DataFile],
    into: &mut impl RecoverySink,
) -> Result<ReplayBase, RecoverError> {
    let (mut skipped, mut unreadable_snapshots) = (Vec::new(), Vec::new());
    for snapshot in snapshots.into_iter().rev().take(SNAPSHOTS_TRIED_MAX) {
        into.begin();
        let result = match looks_finished(&*dirs.fs, &snapshot.path, snapshot.bytes) {
            Ok(false) => Err("the file is incomplete".to_owned()),
            Ok(true) => {
                let result = try_recover_snapshot(dirs, &snapshot, into);
                if result.is_err() {
                    unreadable_snapshots.push(snapshot.clone());
                }
                result.map_err(|error| error.to_string())
            }
            // The file could not be checked, so it may be a completed snapshot.
            Err(error) => {
                unreadable_snapshots.push(snapshot.clone());
                Err(error.to_string())
            }
        };
        let path = snapshot.path;
        match result {
            Ok(trailer) => {
                let (zxid, bytes) = (snapshot.zxid, snapshot.bytes);
                return Ok(ReplayBase {
                    from: RecoveredFrom::Snapshot { path, zxid, bytes },
                    zxid,
                    trailer: Some(trailer),
                    skipped_snapshots: skipped,
                    unreadable_snapshots,
                });
            }
            Err(reason) => skipped.push(SkippedSnapshot { path, reason }),
        }
    }
    if let Some(newest) = skipped.into_iter().next() {
        return Err(RecoverError::NoValidSnapshot {
            newest: newest.path,
            reason: newest.reason,
        });
    }
    into.begin();
    let from = match logs.first() {
        Some(log) if !dirs.config.snapshot_trust_empty => {
            return Err(RecoverError::NoSnapshot {
                log: log.path.clone(),
            });
        }
        Some(_) => RecoveredFrom::Empty,
        None if dirs.config.db_autocreate => RecoveredFrom::Empty,
        None => RecoveredFrom::UnexpectedlyEmpty,
    };
    Ok(ReplayBase {
        from,
        zxid: Zxid::ZERO,
        trailer: None,
        skipped_snapshots: Vec::new(),
        unreadable_snapshots,
    })
}

/// Passes one snapshot to `into`. Rejects a snapshot whose content ends before the zxid in its
/// name, because recovery would then skip the transactions in between.
fn try_recover_snapshot(
    dirs: &DataDirectories,
    snapshot: &DataFile,
    into: &mut impl RecoverySink,
) -> Result<SnapshotTrailer, SnapshotReadError> {
    let invalid = |what: String| SnapshotReadError::Invalid {
        offset: snapshot.bytes,
        what,
    };
    let trailer = read_snapshot(&*dirs.fs, &snapshot.path, |_, part| match part {
        SnapshotPart::Session(session) => into.add_session(session),
        SnapshotPart::Acl(id, acl) => into.add_acl(id, acl),
        SnapshotPart::Node(node) => into.add_node(node),
    })?;
    if let Some(last) = trailer.last_zxid.filter(|&last| last < snapshot.zxid) {
        return Err(invalid(format!(
            "its content ends at {last}, but its name has the zxid {}",
            snapshot.zxid
        )));
    }
    into.snapshot_done(snapshot.zxid, trailer)
        .map_err(|source| SnapshotReadError::Rejected {
            offset: snapshot.bytes,
            source,
        })?;
    Ok(trailer)
}

/// A log whose first batch was interrupted by a crash.
struct UnfinishedLog {
    /// Its name contains the first transaction that the log would have held.
    file: DataFile,
    torn_tail: Option<TornTail>,
}

/// Removes the newest logs from the list, as long as their first entry is missing or torn.
/// Returns them, newest first.
///
/// A crash leaves at most one such log, and this server removes it when it starts. Apache's server
/// keeps it. After an election, that server continues in a log with another name, and another crash
/// can leave a second one. A copy of the directory can also contain several, if it was made over an
/// earlier copy.
fn take_unfinished_logs(
    dirs: &DataDirectories,
    logs: &mut Vec<DataFile>,
    mark: Option<FlushedMark>,
) -> Result<Vec<UnfinishedLog>, RecoverError> {
    let mut unfinished = Vec::new();
    while let Some(log) = logs.last() {
        let mut scanner = LogScanner::open(&*dirs.fs, &log.path, Some(log.zxid))?;
        let (unreadable, offset) = match scanner.first_part_after_header()? {
            Some(ScannedPart::Unreadable(unreadable)) => (Some(unreadable), 0),
            Some(ScannedPart::End { offset, .. }) => (None, offset),
            Some(ScannedPart::Entry(_) | ScannedPart::Header(_)) | None => break,
        };
        // If a server continued after this log, its tear must pass the rules for older logs too.
        if let Some(unreadable) = &unreadable {
            let (fs, next) = (&*dirs.fs, find_continuation_log(&unfinished));
            let before = Zxid(log.zxid.0.wrapping_sub(1));
            check_older_log_end(fs, log, next, before, unreadable, &mut scanner)?;
        }
        let end = check_newest_log_end(log, mark, unreadable, offset, &mut scanner)?;
        unfinished.push(UnfinishedLog {
            file: log.clone(),
            torn_tail: end.torn_tail,
        });
        logs.pop();
    }
    Ok(unfinished)
}

/// Returns the unfinished log against which [`check_older_log_end`] checks a tear in the log before
/// it. This is the oldest of `unfinished`, which is ordered newest first. Returns `None` if there
/// are fewer than two, and then only the rules for the newest log apply to the tear.
///
/// - One unfinished log can come from the same crash as the tear. Apache's server begins a log
///   before it has synced the previous one, so one power cut can tear both. If transactions are
///   missing before the zxid in the name of the unfinished log, [`recover`] still fails.
/// - Two unfinished logs need two crashes, so a server ran after the first one. The torn log then
///   counts as an older log too: no transaction may be missing between it and the returned log.
fn find_continuation_log(unfinished: &[UnfinishedLog]) -> Option<&DataFile> {
    match unfinished {
        [_, .., next] => Some(&next.file),
        _ => None,
    }
}

/// The end of a log's content.
struct LogEnd {
    offset: u64,
    torn_tail: Option<TornTail>,
}

/// Replays one log. `later` are the logs after it, and the last of them has a complete entry.
/// `continuation` is an unfinished log after all of these: see [`find_continuation_log`]. Returns
/// where the content ends.
fn replay_log<R: RecoverySink>(
    dirs: &DataDirectories,
    log: &DataFile,
    later: &[DataFile],
    continuation: Option<&DataFile>,
    mark: Option<FlushedMark>,
    replay: &mut LogReplay<'_, R>,
) -> Result<LogEnd, RecoverError> {
    let mut scanner = LogScanner::open(&*dirs.fs, &log.path, Some(log.zxid))?;
    // Before the first entry is read, this is the zxid before the one in the log's name.
    let mut last_here = Zxid(log.zxid.0.wrapping_sub(1));
    let mut offset = 0;
    loop {
        let unreadable = match scanner.next()? {
            Some(ScannedPart::Header(_)) => continue,
            Some(ScannedPart::Entry(entry)) => {
                last_here = replay.apply_entry(log, &entry)?;
                offset = entry.end_offset();
                continue;
            }
            Some(ScannedPart::Unreadable(unreadable)) => Some(unreadable),
            Some(ScannedPart::End { .. }) | None => None,
        };
        if let Some(unreadable) = &unreadable {
            let (fs, later) = (&*dirs.fs, later.iter().chain(continuation));
            check_older_log_end(fs, log, later, last_here, unreadable, &mut scanner)?;
        }
        // This log lies within an earlier one, and hides the rest of that log from the reader of a
        // snapshot in between. The sink now applies the rest, so that no such snapshot is written.
        if replay.txns > 0 && last_here < replay.history.last_zxid() {
            replay.sink.on_possible_gap();
        }
        if later.is_empty() {
            return check_newest_log_end(log, mark, unreadable, offset, &mut scanner);
        }
        return Ok(LogEnd {
            offset,
            torn_tail: None,
        });
    }
}

/// Decides whether the newest log ends cleanly, with a tear, or with corruption. Returns an error
/// for corruption.
///
/// `unreadable` is the first unreadable entry. `offset` is used only without one: the content ends
/// there, and only zeros follow.
fn check_newest_log_end(
    log: &DataFile,
    mark: Option<FlushedMark>,
    unreadable: Option<UnreadableRange>,
    offset: u64,
    scanner: &mut LogScanner,
) -> Result<LogEnd, RecoverError> {
    let offset = unreadable.as_ref().map_or(offset, |found| found.offset);
    let what = unreadable
        .as_ref()
        .map_or("the log ends here", |found| found.reason);
    if let Some(mark) = mark.filter(|mark| mark.log == log.zxid && offset < mark.offset) {
        let what = format!(
            "{what}, but all data up to offset {} (transaction {}) was acknowledged",
            mark.offset, mark.zxid
        );
        return Err(corrupt_log_error(log, offset, what));
    }
    let Some(unreadable) = unreadable else {
        return Ok(LogEnd {
            offset,
            torn_tail: None,
        });
    };
    if !unreadable.is_torn_write {
        let what = format!("{what}, and an interrupted write cannot cause this");
        return Err(corrupt_log_error(log, offset, what));
    }
    let rest = LogRemainder::scan(&unreadable, scanner)?;
    if rest
        .entries_end
        .is_some_and(|end| end - offset > BATCH_BYTES_MAX)
    {
        let what = format!(
            "{what}, and complete transactions follow more than {BATCH_BYTES_MAX} bytes later, \
             which an interrupted write cannot cause"
        );
        return Err(corrupt_log_error(log, offset, what));
    }
    Ok(LogEnd {
        offset,
        torn_tail: Some(TornTail {
            path: log.path.clone(),
            offset,
            bytes: rest.end - offset,
        }),
    })
}

/// Decides whether the `unreadable` entry in `log` is a tear or corruption, by the names of the
/// `later` logs, oldest first. `last` is the last readable transaction before that entry.
///
/// After a crash, Apache's server leaves the tear in the old log and continues in a new log. So the
/// entry is a tear if no transaction is missing before the next log. There are two such cases:
///
/// - The next log begins with the zxid after `last`. It replaces whatever is unreadable here.
/// - The next log begins a newer epoch. Zxids cannot show a loss then, so the entry must also have
///   the shape of a tear, and no complete entry may follow it in `log`.
///
/// Another crash may have left the next log without a complete entry. The same check then also
/// applies to the log after it, up to the first log with a complete entry.
///
/// Returns an error for corruption. Otherwise returns whether a later log continues the history. If
/// `later` is empty, checks nothing.
pub(crate) fn check_older_log_end<'a>(
    fs: &dyn FileSystem,
    log: &DataFile,
    later: impl IntoIterator<Item = &'a DataFile>,
    last: Zxid,
    unreadable: &UnreadableRange,
    scanner: &mut LogScanner,
) -> Result<bool, RecoverError> {
    let mut is_at_end = || {
        Ok::<_, IoError>(
            LogRemainder::scan(unreadable, scanner)?
                .entries_end
                .is_none(),
        )
    };
    let mut continued = None;
    for next in later {
        let is_superseded = next.zxid == last.next();
        let continues = is_superseded
            || (is_successor(last, next.zxid) && unreadable.is_torn_write && is_at_end()?);
        if !continues {
            let what = format!(
                "{}, and {} does not continue with the transaction after {last}",
                unreadable.reason,
                next.path.display()
            );
            return Err(corrupt_log_error(log, unreadable.offset, what));
        }
        continued = Some(next);
        if has_entry(fs, next)? {
            break;
        }
    }
    if let Some(next) = continued {
        tracing::warn!(
            "txn log {} ends with an unreadable entry at offset {}; {} continues after it",
            log.path.display(),
            unreadable.offset,
            next.path.display()
        );
    }
    Ok(continued.is_some())
}

/// Returns the zxid of an entry. Rejects a log whose first transaction differs from the zxid in its
/// name: recovery sorts the logs by name and would read them in the wrong order.
pub(crate) fn checked_entry_zxid(
    log: &DataFile,
    entry: &ScannedEntry,
) -> Result<Zxid, RecoverError> {
    let Some(zxid) = entry.zxid() else {
        let what = "the entry is too short for a transaction".to_owned();
        return Err(corrupt_log_error(log, entry.offset, what));
    };
    if entry.offset == LOG_HEADER_BYTES as u64 && zxid != log.zxid {
        let what = format!(
            "the first transaction is {zxid}, but the name has the zxid {}",
            log.zxid
        );
        return Err(corrupt_log_error(log, entry.offset, what));
    }
    Ok(zxid)
}

/// The error for a second, different transaction with the same zxid.
pub(crate) fn conflict_error(log: &DataFile, zxid: Zxid) -> RecoverError {
    RecoverError::ConflictingTxns {
        zxid,
        path: log.path.clone(),
    }
}

/// The error for a corrupt log, in which an acknowledged transaction may be unreadable.
pub(crate) fn corrupt_log_error(log: &DataFile, offset: u64, what: String) -> RecoverError {
    RecoverError::Corrupt {
        path: log.path.clone(),
        offset,
        what,
    }
}

/// The part of a log after its first unreadable entry.
struct LogRemainder {
    /// Where the last complete entry in this part ends, if there is one.
    entries_end: Option<u64>,
    /// The offset after the last byte that is not zero.
    end: u64,
}

impl LogRemainder {
    /// Reads the log to its end.
    fn scan(unreadable: &UnreadableRange, scanner: &mut LogScanner) -> Result<Self, IoError> {
        let mut rest = Self {
            entries_end: None,
            end: unreadable.offset + unreadable.bytes,
        };
        while let Some(found) = scanner.next()? {
            match found {
                ScannedPart::Entry(entry) => {
                    rest.entries_end = Some(entry.end_offset());
                    rest.end = entry.end_offset();
                }
                ScannedPart::Unreadable(unreadable) => {
                    rest.end = unreadable.offset + unreadable.bytes
                }
                ScannedPart::Header(_) | ScannedPart::End { .. } => {}
            }
        }
        Ok(rest)
    }
}

/// Applies the transactions of the logs in order.
struct LogReplay<'a, R> {
    sink: &'a mut R,
    /// The last transaction in the snapshot, and its header once that is known.
    base: Zxid,
    snapshot_txn: Option<TxnHeader>,
    /// The transactions after the snapshot. It detects gaps and repetitions.
    history: TxnSequence,
    txns: u64,
    log_bytes: u64,
    /// Offset of the newest entry in its log.
    last_entry_offset: u64,
    /// The last transactions before changes of the epoch.
    epoch_ends: Vec<Zxid>,
    /// The ends of epochs that the flushed mark has recorded.
    recorded_epoch_ends: Vec<Zxid>,
    /// See [`HistoryMilestones::gapless_after`]. `None` if another server may have written logs.
    gapless_after: Option<Zxid>,
    /// The transaction after the newest gap, or the snapshot if there is no gap.
    last_gap_end: Zxid,
}

impl<R: RecoverySink> LogReplay<'_, R> {
    /// Applies an entry, unless its transaction was already recovered. Returns its zxid.
    fn apply_entry(&mut self, log: &DataFile, entry: &ScannedEntry) -> Result<Zxid, RecoverError> {
        self.last_entry_offset = entry.offset;
        let zxid = checked_entry_zxid(log, entry)?;
        if zxid == self.base {
            self.snapshot_txn = TxnHeader::decode(&mut Reader::new(&entry.body)).ok();
        }
        let previous = self.history.last_zxid();
        match self.history.push_if_next(zxid, entry) {
            TxnOrder::Next => {}
            TxnOrder::Duplicate => return Ok(zxid),
            TxnOrder::Conflict => return Err(conflict_error(log, zxid)),
            TxnOrder::AfterGap
                if self.sink.detects_missing_txns()
                    && self.gapless_after.is_none_or(|after| zxid <= after)
                    && self.history.push_after_gap(zxid, entry) =>
            {
                self.last_gap_end = zxid;
            }
            TxnOrder::AfterGap => {
                return Err(RecoverError::Gap {
                    after: self.history.last_zxid(),
                    next: zxid,
                    path: log.path.clone(),
                });
            }
        }
        let record = self.decode(log, entry.offset, &entry.body)?;
        let begins_epoch = zxid.epoch() > previous.epoch();
        if begins_epoch && !self.recorded_epoch_ends.contains(&previous) {
            self.sink.on_possible_gap();
        }
        self.sink
            .replay_txn(&record)
            .map_err(|source| RecoverError::TxnRejected {
                path: log.path.clone(),
                offset: entry.offset,
                zxid,
                source,
            })?;
        if begins_epoch {
            self.epoch_ends.push(previous);
        }
        self.txns += 1;
        self.log_bytes += entry.bytes;
        Ok(zxid)
    }

    fn decode(&self, log: &DataFile, offset: u64, body: &Bytes) -> Result<TxnRecord, RecoverError> {
        decode_record(body).map_err(|source| RecoverError::Undecodable {
            path: log.path.clone(),
            offset,
            source,
        })
    }
}

/// Removes snapshots whose writing was interrupted. No server reads them.
pub(crate) fn remove_partial_snapshots(dirs: &DataDirectories) -> Result<(), IoError> {
    let entries = dirs
        .fs
        .list(&dirs.snap_dir)
        .context(IoOp::List, &dirs.snap_dir)?;
    for entry in entries {
        if names::is_partial(&entry.name) {
            dirs.remove_file(&dirs.snap_dir.join(entry.name))?;
        }
    }
    Ok(())
}

/// Accepts an empty database if an operator created the file `initialize`. Once a snapshot exists,
/// the file is removed, so that it cannot excuse a later loss of the data.
fn accept_empty_if_initialized(
    dirs: &DataDirectories,
    from: RecoveredFrom,
) -> Result<RecoveredFrom, IoError> {
    match from {
        RecoveredFrom::UnexpectedlyEmpty if dirs.has_initialize_file()? => Ok(RecoveredFrom::Empty),
        RecoveredFrom::Snapshot { .. } => dirs.remove_initialize_file().map(|()| from),
        RecoveredFrom::UnexpectedlyEmpty | RecoveredFrom::Empty => Ok(from),
    }
}
