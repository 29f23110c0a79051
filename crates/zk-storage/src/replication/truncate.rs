//! Removing the newest transactions from the history.

use zk_proto::{LogHeader, Record, Zxid, encode_entry};

use crate::directories::DataDirectories;
use crate::disk_space::create_copy;
use crate::error::IoContext;
use crate::intent::{self, ChangeIntent, HistoryChange, LastKeptLog, Truncation};
use crate::log::flushed_mark::read_committed_zxid;
use crate::log::scan::{LogScanner, ScannedPart};
use crate::log::sequence::{MultiLogReader, TxnOrder, TxnSequence, oldest_needed_log};
use crate::names::DataFile;
use crate::quarantine::QuarantineReason;
use crate::snapshot::looks_finished;
use crate::{
    IoError, IoOp, QuarantineKind, RecoverError, TruncateError, atomic, names, read_snapshot,
};

/// The most bytes of transactions that a truncation removes, because it copies them in memory. A
/// leader's snapshot replaces a history with more.
const REMOVED_BYTES_MAX: usize = 256 << 20;

/// Removes all transactions after `target` from the logs, and the snapshots that contain them.
pub(crate) fn truncate(dirs: &DataDirectories, target: Zxid) -> Result<(), TruncateError> {
    check_uncommitted_after(dirs, target)?;
    let snapshots = names::list_snapshots(&*dirs.fs, &dirs.snap_dir)?;
    let logs = names::list_logs(&*dirs.fs, &dirs.log_dir)?;
    let base = find_base_snapshot(dirs, &snapshots, target)?;
    let last = find_last_kept_log(dirs, &logs, &snapshots, base, target)?;

    let truncation = Truncation {
        target,
        snapshot: base,
        log: last,
    };
    remove_txns(dirs, truncation, &snapshots, &logs)
}

/// Like [`truncate`], for transactions that the server has never applied. No snapshot contains
/// them, so this reads only the end of the log, and another thread may write a snapshot meanwhile.
pub(crate) fn truncate_tail(dirs: &DataDirectories, target: Zxid) -> Result<(), TruncateError> {
    check_uncommitted_after(dirs, target)?;
    // The other thread could delete the copy of the transactions while it is being written.
    let _space = dirs.lock_space();
    let snapshots = names::list_snapshots(&*dirs.fs, &dirs.snap_dir)?;
    let logs = names::list_logs(&*dirs.fs, &dirs.log_dir)?;
    let last_file = logs.iter().rfind(|log| log.zxid <= target);
    let last = last_file
        .map(|log| find_cut(dirs, log, target))
        .transpose()?;
    let cut = last.and_then(|log| log.truncate_at);
    let before = cut.map_or(Zxid::ZERO, |(_, zxid)| zxid);
    if before != target && snapshots.iter().all(|snapshot| snapshot.zxid != target) {
        return Err(TruncateError::NotInHistory {
            target,
            before,
            after: None,
        });
    }
    let truncation = Truncation {
        target,
        snapshot: target,
        log: last,
    };
    remove_txns(dirs, truncation, &snapshots, &logs)?;
    dirs.recovery_files.remove_logs_after(target);
    if let Some((log, (bytes, _))) = last_file.zip(cut) {
        dirs.recovery_files.add_log(log.path.clone(), bytes, target);
    }
    Ok(())
}

fn check_uncommitted_after(dirs: &DataDirectories, target: Zxid) -> Result<(), TruncateError> {
    intent::complete_interrupted_change(dirs)?;
    let committed = read_committed_zxid(&*dirs.fs, &dirs.log_dir)?;
    if target < committed {
        return Err(TruncateError::Committed { target, committed });
    }
    Ok(())
}

/// Finds the end of the last transaction in `log` that is not after `target`.
fn find_cut(
    dirs: &DataDirectories,
    log: &DataFile,
    target: Zxid,
) -> Result<LastKeptLog, TruncateError> {
    let corrupt = |source| TruncateError::Corrupt { target, source };
    let mut reader = MultiLogReader::new(vec![log.clone()]);
    reader.skip_towards(dirs, target)?;
    let mut truncate_at = None;
    while let Some(txn) = reader.next(&*dirs.fs).map_err(corrupt)?
        && txn.zxid <= target
    {
        truncate_at = Some((txn.entry.end_offset(), txn.zxid));
    }
    Ok(LastKeptLog {
        zxid: log.zxid,
        truncate_at,
    })
}

/// Copies the transactions that a truncation removes, and then carries it out.
fn remove_txns(
    dirs: &DataDirectories,
    truncation: Truncation,
    snapshots: &[DataFile],
    logs: &[DataFile],
) -> Result<(), TruncateError> {
    let Truncation {
        target,
        snapshot: base,
        log: last,
    } = truncation;
    let kept_log = last.map_or(Zxid(-1), |log| log.zxid);
    let snapshots: Vec<_> = snapshots.iter().filter(|file| file.zxid > base).collect();
    let later: Vec<_> = logs.iter().filter(|file| file.zxid > kept_log).collect();
    let cut = last
        .and_then(|log| log.truncate_at)
        .and_then(|(offset, _)| {
            let log = logs.iter().find(|file| file.zxid == kept_log)?;
            (log.bytes > offset).then_some((log, offset))
        });
    if snapshots.is_empty() && later.is_empty() && cut.is_none() {
        return Ok(());
    }
    let changed = cut.into_iter().chain(later.iter().map(|&log| (log, 0)));
    if let Some((first, log)) = read_txns_after(dirs, changed, target)? {
        quarantine_log(dirs, target, first, &log)?;
    }
    let change = HistoryChange::Truncate(truncation);
    let intent = ChangeIntent::new(dirs, change, snapshots, later)?;
    Ok(intent.persist_and_apply(dirs)?)
}

/// Returns the first transaction after `target`, and a log with all readable ones. Reads each of
/// `logs` from its offset on.
fn read_txns_after<'a>(
    dirs: &DataDirectories,
    logs: impl Iterator<Item = (&'a DataFile, u64)>,
    target: Zxid,
) -> Result<Option<(Zxid, Vec<u8>)>, TruncateError> {
    let corrupt = |error: IoError| TruncateError::Corrupt {
        target,
        source: error.into(),
    };
    let (mut first, mut content) = (None, LogHeader::default().to_bytes().to_vec());
    for (log, offset) in logs {
        let mut scanner = match offset {
            0 => LogScanner::open(&*dirs.fs, &log.path, Some(log.zxid))?,
            _ => LogScanner::open_at(&*dirs.fs, &log.path, offset)?,
        };
        while let Some(part) = scanner.next().map_err(corrupt)? {
            if let ScannedPart::Entry(entry) = part
                && entry.zxid() > Some(target)
            {
                first = first.or(entry.zxid());
                encode_entry(&entry.body, &mut content);
            }
            if content.len() > REMOVED_BYTES_MAX {
                return Err(TruncateError::TooManyTxns { target });
            }
        }
    }
    Ok(first.map(|first| (first, content)))
}

/// Keeps the removed transactions. A crash may have erased the knowledge that they are committed.
fn quarantine_log(
    dirs: &DataDirectories,
    target: Zxid,
    first: Zxid,
    log: &[u8],
) -> Result<(), IoError> {
    let text = format!("the leader has this server's history only up to {target}");
    let reason = QuarantineReason::new(QuarantineKind::Truncated, text);
    let dir = create_copy(dirs, &reason)?.files_in(&dirs.log_dir);
    dirs.fs
        .create_dir_all(&dir)
        .context(IoOp::CreateDir, &dir)?;
    atomic::replace_file(&*dirs.fs, &dir, &names::log_name(first), log)
}

/// Finds the newest readable snapshot that contains nothing after `target`.
fn find_base_snapshot(
    dirs: &DataDirectories,
    snapshots: &[DataFile],
    target: Zxid,
) -> Result<Zxid, TruncateError> {
    let mut reason = None;
    for snapshot in snapshots.iter().rev().filter(|file| file.zxid <= target) {
        let what = match read_newest_change(dirs, snapshot) {
            Ok(newest) if newest <= target => return Ok(snapshot.zxid),
            Ok(newest) => format!("it contains changes of transactions up to {newest}"),
            Err(what) => what,
        };
        reason.get_or_insert_with(|| format!("{}: {what}", snapshot.path.display()));
    }
    Err(TruncateError::NoBaseSnapshot { target, reason })
}

/// The newest transaction with changes in a snapshot, or the reason why the file is unreadable.
/// This reads the whole file, unless recovery has done so.
fn read_newest_change(dirs: &DataDirectories, snapshot: &DataFile) -> Result<Zxid, String> {
    let (fs, path) = (&*dirs.fs, &snapshot.path);
    if !looks_finished(fs, path, snapshot.bytes).map_err(|error| error.to_string())? {
        return Err("the file is incomplete".to_owned());
    }
    let trailer = match dirs.recovery_files.loaded_trailer(snapshot) {
        Some(trailer) => trailer,
        None => read_snapshot(fs, path, |_, _| Ok(())).map_err(|error| error.to_string())?,
    };
    // Apache's server writes a snapshot while it applies transactions, so its content can be newer
    // than its name.
    let in_trailer = trailer.last_zxid.max(trailer.digest.map(|(zxid, _)| zxid));
    Ok(in_trailer.map_or(snapshot.zxid, |zxid| zxid.max(snapshot.zxid)))
}

/// Reads the logs from the snapshot to `target`, and finds the log that will be the newest.
fn find_last_kept_log(
    dirs: &DataDirectories,
    logs: &[DataFile],
    snapshots: &[DataFile],
    base: Zxid,
    target: Zxid,
) -> Result<Option<LastKeptLog>, TruncateError> {
    let first = oldest_needed_log(&*dirs.fs, logs, base.next());
    let reached = snapshots.iter().map(|snapshot| snapshot.zxid);
    let reached = reached.filter(|&zxid| zxid <= target).collect();
    let mut history = TxnSequence::new(base, reached);
    let mut walk = MultiLogReader::new(logs.get(first..).unwrap_or_default().to_vec());
    let mut last = None;
    let after = loop {
        let located = match walk.next(&*dirs.fs) {
            Ok(Some(located)) => located,
            Ok(None) => break None,
            // Corruption after `target` does not matter, because that part is removed.
            Err(RecoverError::Corrupt { .. }) if history.last_zxid() == target => break None,
            Err(source) => return Err(TruncateError::Corrupt { target, source }),
        };
        if located.zxid > target {
            break Some(located);
        }
        match history.push_if_next(located.zxid, &located.entry) {
            TxnOrder::Next | TxnOrder::Duplicate => {}
            TxnOrder::Conflict => {
                let source = walk.conflict_error(&located);
                return Err(TruncateError::Corrupt { target, source });
            }
            TxnOrder::AfterGap => {
                return Err(TruncateError::NotInHistory {
                    target,
                    before: history.last_zxid(),
                    after: Some(located.zxid),
                });
            }
        }
        last = Some((located.log_index, located.entry.end_offset(), located.zxid));
    };
    let next = after.as_ref().map(|located| located.zxid);
    // Zxid 0 of an epoch is not a transaction. The first transaction of the epoch proves that the
    // history reached this point.
    let is_epochs_start = next == Some(target.next()) && history.is_next(target.next());
    if history.last_zxid() != target && !is_epochs_start {
        return Err(TruncateError::NotInHistory {
            target,
            before: history.last_zxid(),
            after: next,
        });
    }
    if let Some((index, offset, zxid)) = last {
        return Ok(walk.logs().get(index).map(|log| LastKeptLog {
            zxid: log.zxid,
            truncate_at: Some((offset, zxid)),
        }));
    }
    // All logs that were read are removed. The logs before them contain nothing that is not in the
    // snapshot.
    let older = (first + walk.log_index()).checked_sub(1);
    Ok(older
        .and_then(|index| logs.get(index))
        .map(|log| LastKeptLog {
            zxid: log.zxid,
            truncate_at: None,
        }))
}
