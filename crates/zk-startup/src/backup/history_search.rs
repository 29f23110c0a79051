//! Finds the files with a requested state: a server's own, or one of its replaced copies.
//!
//! ```text
//! quarantine.1.replaced         quarantine.2.replaced         own files
//! [snapshot ── committed] gap   [snapshot ── committed] gap   [snapshot ── end of the logs]
//! ```
//!
//! A gap has the transactions that the member missed before a leader sent its snapshot.

use zk_proto::Zxid;
use zk_storage::StoredHistory;

use super::{BackupError, ReplayEnd};

/// Returns the newest history that has the state at `end`. If that state is older than all files,
/// this returns `own`, whose replay then fails.
///
/// # Errors
/// [`BackupError::EndInGap`], or [`BackupError::Io`].
pub fn find_history(own: StoredHistory, end: ReplayEnd) -> Result<StoredHistory, BackupError> {
    if end == ReplayEnd::EndOfLogs || last_zxid_until(&own, end)?.is_some() {
        return Ok(own);
    }
    let mut last_before_gap = None;
    for history in own.replaced_copies()?.into_iter().rev() {
        let (Some(zxid), Some(copy)) = (last_zxid_until(&history, end)?, history.as_copy()) else {
            continue;
        };
        let has_state = match end {
            // Only a later committed transaction shows that none is missing before the time.
            ReplayEnd::TimeMs(_) => zxid < copy.committed_zxid,
            ReplayEnd::Zxid(_) | ReplayEnd::EndOfLogs => zxid <= copy.committed_zxid,
        };
        if has_state {
            return Ok(history);
        }
        last_before_gap = last_before_gap.max(Some(copy.committed_zxid));
    }
    match last_before_gap {
        Some(zxid) => Err(BackupError::EndInGap(zxid)),
        None => Ok(own),
    }
}

/// The zxid at which a replay of `history` would end. `None` if the history begins later.
fn last_zxid_until(history: &StoredHistory, end: ReplayEnd) -> Result<Option<Zxid>, BackupError> {
    match end.zxid_in(history)? {
        Some(zxid) if history.has_snapshot_up_to(zxid)? => Ok(Some(zxid)),
        Some(_) | None => Ok(None),
    }
}
