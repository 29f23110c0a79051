//! Makes everything durable that recovery has read, before the server builds on it.
//!
//! Recovery may have read data that only the page cache holds. A process that ended before its sync
//! leaves such data there. So does a failed sync: Linux then marks the pages as clean, and another
//! sync does nothing. If the server appended to such data, a power cut would leave a gap in the
//! log.
//!
//! Only the end of the newest log can be in this state. This module writes the end again, from
//! where the [flushed mark](crate::log::flushed_mark) ends, and syncs all other files.

use std::path::Path;

use crate::directories::DataDirectories;
use crate::error::IoContext;
use crate::fs::writable::open_writable;
use crate::log::BATCH_BYTES_MAX;
use crate::log::flushed_mark::FlushedMark;
use crate::names::DataFile;
use crate::{IoError, IoOp, OpenMode};

/// Offsets of the end and of the last entry in the newest log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NewestLogEnd {
    pub(crate) offset: u64,
    pub(crate) last_entry_offset: u64,
}

/// Makes the snapshot and the logs durable. `logs` are ordered, oldest first. Removes a torn tail
/// and the space allocated ahead from the newest log.
pub(crate) fn sync_recovered_files(
    dirs: &DataDirectories,
    snapshot: Option<&Path>,
    logs: &[DataFile],
    end: Option<NewestLogEnd>,
    mark: Option<FlushedMark>,
) -> Result<(), IoError> {
    if let Some(path) = snapshot {
        sync_file(dirs, path)?;
    }
    // This makes the names of the snapshot and of the epoch files durable.
    dirs.sync_dir(&dirs.snap_dir)?;
    let (Some((newest, older)), Some(end)) = (logs.split_last(), end) else {
        return Ok(());
    };
    let marked = mark.filter(|mark| mark.log == newest.zxid);
    if marked.is_none() {
        // Another server wrote this log, and there is no record of what it synced.
        for log in older {
            sync_file(dirs, &log.path)?;
        }
        dirs.sync_log_dir()?;
    }
    rewrite_newest_log_tail(dirs, newest, end, marked.map_or(0, |mark| mark.offset))
}

fn sync_file(dirs: &DataDirectories, path: &Path) -> Result<(), IoError> {
    let file = dirs
        .fs
        .open(path, OpenMode::Read)
        .context(IoOp::Open, path)?;
    file.sync_data().context(IoOp::Sync, path)
}

/// Writes the end of the newest log again, and cuts the file after its last entry.
fn rewrite_newest_log_tail(
    dirs: &DataDirectories,
    log: &DataFile,
    end: NewestLogEnd,
    marked: u64,
) -> Result<(), IoError> {
    // Only the last batch can be missing on disk. It may be a single long transaction.
    let batch = end.offset.saturating_sub(BATCH_BYTES_MAX);
    let from = batch.min(end.last_entry_offset).max(marked).min(end.offset);
    if from == end.offset && log.bytes == end.offset {
        return Ok(());
    }
    let path = &log.path;
    let file = open_writable(&*dirs.fs, path)?;
    let length = usize::try_from(end.offset - from).expect("a batch fits into memory");
    let mut bytes = vec![0; length];
    file.read_at(&mut bytes, from).context(IoOp::Read, path)?;
    if !bytes.is_empty() {
        file.write_all_at(&bytes, from).context(IoOp::Write, path)?;
    }
    file.set_len(end.offset).context(IoOp::SetLength, path)?;
    file.sync_data().context(IoOp::Sync, path)
}
