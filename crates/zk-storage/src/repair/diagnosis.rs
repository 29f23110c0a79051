//! Distinguishes corruption from mistakes of the configuration.
//!
//! A repair would hide such a mistake, and a rolling restart would then repeat it on all members.

use std::io;

use rustix::io::Errno;
use zk_proto::quorum::HistoryStage;

use crate::directories::DataDirectories;
use crate::log::flushed_mark::{is_mark_corrupt, read_mark};
use crate::replication::epochs::read_epoch_file;
use crate::replication::history_files;
use crate::{IoError, IoOp, RecoverError, atomic, names};

/// The magic numbers of logs and snapshots. The version of the format follows them.
const FILE_MAGICS: [&[u8]; 2] = [b"ZKLG", b"ZKSN"];
const FORMAT_VERSION: [u8; 4] = 2_i32.to_be_bytes();
const MAGIC_AND_VERSION_BYTES: usize = 8;
/// `EUCLEAN`, with which Linux reports a corrupted file system.
const CORRUPTED_ERRNO: Errno = Errno::from_raw_os_error(117);

/// Finds losses that recovery would accept as a shorter history or as a first start.
pub(super) fn check_member_files(dirs: &DataDirectories) -> Result<(), RecoverError> {
    let fs = &*dirs.fs;
    let fault = |what| Err(RecoverError::MemberFiles { what });
    let mark = dirs.log_dir.join(names::FLUSHED_MARK_FILE);
    if is_mark_corrupt(fs, &dirs.log_dir)? {
        return fault(format!("{} is corrupt", mark.display()));
    }
    let tag = history_files::read_tag(dirs)?;
    if tag.is_none_or(|tag| tag.stage != HistoryStage::Established) {
        return Ok(());
    }
    // This member has been part of an ensemble, so it has written all these files.
    let has_file = |name| dirs.exists(&dirs.snap_dir.join(name));
    let dir = dirs.snap_dir.display();
    for name in [names::ACCEPTED_EPOCH_FILE, names::CURRENT_EPOCH_FILE] {
        if !has_file(name)? {
            return fault(format!(
                "{name} is missing in {dir}: if that is intended, remove clusterId too"
            ));
        }
    }
    if read_epoch_file(dirs, names::CURRENT_EPOCH_FILE)? == Some(0)
        || !names::list_logs(fs, &dirs.log_dir)?.is_empty()
    {
        return Ok(());
    }
    if names::list_snapshots(fs, &dirs.snap_dir)?.is_empty() {
        return fault(format!("all snapshots are missing in {dir}"));
    }
    // Recovery itself notices the loss of a separate log directory.
    if !has_file(names::FLUSHED_MARK_FILE)?
        && !has_file(names::SEPARATE_LOGS_FILE)?
        && !dirs.exists(&mark)?
    {
        return fault(format!("{} and all logs are missing", mark.display()));
    }
    Ok(())
}

/// Whether corrupt or lost files are the cause of `error`. Fails if a log or snapshot is unreadable
/// for another reason: recovery skips such a snapshot, and reports only the consequence.
pub(super) fn is_corruption(dirs: &DataDirectories, error: &RecoverError) -> Result<bool, IoError> {
    let is_corruption = match error {
        // The operator wants the data of a backup here, and not that of a leader.
        RecoverError::UnfinishedRestore { .. } => false,
        RecoverError::NoValidSnapshot { .. }
        | RecoverError::Corrupt { .. }
        | RecoverError::Gap { .. }
        | RecoverError::ConflictingTxns { .. }
        | RecoverError::LostTxns { .. }
        | RecoverError::LostSnapshot { .. }
        | RecoverError::FileNotInIntent { .. }
        | RecoverError::MemberFiles { .. } => true,
        // Intact data of Apache's server can need `snapshot.trust.empty` or `txnLog.acceptHoles`.
        RecoverError::NoSnapshot { .. } | RecoverError::TxnRejected { .. } => has_run_here(dirs)?,
        // If the directories are the same, the configuration has lost its `dataLogDir`.
        RecoverError::NoLogs { .. } => dirs.log_dir != dirs.snap_dir,
        // The checksum matches, so a newer server has written this.
        RecoverError::Undecodable { .. } => false,
        RecoverError::UnreadableIntent { .. } => true,
        RecoverError::Io(error) => is_media_error(error),
    };
    // In a directory that this server has used, another version is a flipped bit.
    Ok(is_corruption && (!has_other_format_version(dirs)? || has_run_here(dirs)?))
}

/// Whether this server has accepted the directories before. Apache's server writes none of these
/// files.
fn has_run_here(dirs: &DataDirectories) -> Result<bool, IoError> {
    Ok(dirs.exists(&dirs.snap_dir.join(names::CLUSTER_ID_FILE))?
        || read_mark(&*dirs.fs, &dirs.log_dir)?.is_some())
}

fn has_other_format_version(dirs: &DataDirectories) -> Result<bool, IoError> {
    let fs = &*dirs.fs;
    let mut files = names::list_snapshots(fs, &dirs.snap_dir)?;
    files.extend(names::list_logs(fs, &dirs.log_dir)?);
    let mut is_found = false;
    for file in files {
        let head = match atomic::read_if_exists(fs, &file.path, MAGIC_AND_VERSION_BYTES) {
            Err(error) if is_media_error(&error) => continue,
            head => head?.unwrap_or_default(),
        };
        is_found |= head.split_last_chunk().is_some_and(|(magic, version)| {
            FILE_MAGICS.contains(&magic) && *version != FORMAT_VERSION
        });
    }
    Ok(is_found)
}

/// Whether a file is missing, or the disk cannot deliver its content.
fn is_media_error(error: &IoError) -> bool {
    let is_read = matches!(error.op, IoOp::Open | IoOp::Length | IoOp::Read);
    let errno = Errno::from_io_error(&error.source);
    error.source.kind() == io::ErrorKind::NotFound
        || is_read && matches!(errno, Some(Errno::IO | Errno::BADMSG | CORRUPTED_ERRNO))
}
