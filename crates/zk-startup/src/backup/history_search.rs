//! Finds the files with a requested state: a server's own, or one of its replaced copies.
//!
//! ```text
//! quarantine.1.replaced         quarantine.2.replaced         own files
//! [snapshot ── committed] gap   [snapshot ── committed] gap   [snapshot ── end of the logs]
//! ```
//!
//! A gap has the transactions that the member missed before a leader sent its snapshot.

use zk_storage::StoredHistory;

use super::{BackupError, ReplayEnd};

/// Returns the newest history that has the state at `end`. If that state is older than all files,
/// this returns `own`, whose replay then fails.
///
/// # Errors
/// [`BackupError::EndInGap`], or [`BackupError::Io`].
pub fn find_history(own: StoredHistory, end: ReplayEnd) -> Result<StoredHistory, BackupError> {
    // Only a later committed transaction shows that none is missing before a time.
    let (last, needed) = match end {
        ReplayEnd::EndOfLogs => return Ok(own),
        ReplayEnd::Zxid(zxid) => (zxid, zxid),
        ReplayEnd::Between { last, next } => (last, next),
    };
    if own.has_snapshot_up_to(last)? {
        return Ok(own);
    }
    let mut gap_end = own.oldest_snapshot()?;
    let mut gap_start = None;
    for history in own.replaced_copies()?.into_iter().rev() {
        if !history.has_snapshot_up_to(last)? {
            gap_end = history.oldest_snapshot()?.or(gap_end);
            continue;
        }
        let committed_zxid = history.as_copy().map(|copy| copy.committed_zxid);
        if committed_zxid >= Some(needed) {
            return Ok(history);
        }
        gap_start = gap_start.max(committed_zxid);
    }
    match gap_start.zip(gap_end) {
        Some((last, next)) => Err(BackupError::EndInGap { last, next }),
        None => Ok(own),
    }
}
