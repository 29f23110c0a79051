//! Finds the deletions of a subtree in the logs, and the state that undoes each of them.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::ControlFlow;

use zk_proto::{SessionId, Txn, TxnHeader, TxnRecord, Zxid};
use zk_storage::{GapEvidence, IoError, StoredHistory};

/// Two deletions of a session belong to one `deleteall` if they are at most this far apart.
const DELETEALL_PAUSE_MS_MAX: i64 = 10_000;

/// Consecutive deletions of one session in the subtree, as `deleteall` sends them.
#[derive(Debug)]
pub(super) struct DeletionBatch {
    /// The last of the transactions.
    pub(super) header: TxnHeader,
    /// Whether that transaction deleted the znode itself. Otherwise only descendants were deleted.
    pub(super) includes_top: bool,
    pub(super) undo_point: UndoPoint,
}

/// The state before a session began to delete the descendants of the znode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UndoPoint {
    Zxid(Zxid),
    /// No snapshot is old enough.
    TooOld,
    /// The session may have begun in a gap, or before the oldest log.
    Unknown,
}

/// Returns the deletions of `path` and of its descendants, oldest first.
pub(super) fn find_deletions(
    history: &StoredHistory,
    path: &str,
) -> Result<Vec<DeletionBatch>, IoError> {
    let Some(oldest_snapshot) = history.oldest_snapshot()? else {
        return Ok(Vec::new());
    };
    let mut search = DeletionSearch::new(path, oldest_snapshot, history.gap_evidence()?);
    if let (Some(gap), Some(txn)) = (&mut search.recent_gap, history.snapshot_txn()?) {
        gap.end_ms = Some(txn.time_ms);
    }
    history.visit_txns(Zxid::ZERO, |record| {
        search.on_txn(record);
        ControlFlow::Continue(())
    })?;
    Ok(search.finish())
}

/// Follows the deletions in one subtree through the transactions.
#[derive(Debug)]
struct DeletionSearch<'a> {
    path: &'a str,
    oldest_snapshot: Zxid,
    evidence: GapEvidence,
    /// The newest state that the search has passed.
    last_zxid: Zxid,
    recent_gap: Option<RecentGap>,
    /// The newest deletion of each session that may be in the middle of a `deleteall`.
    in_progress: BTreeMap<SessionId, DeletionBatch>,
    found: Vec<DeletionBatch>,
}

/// Missing transactions that are so recent that a `deleteall` among them may still continue.
#[derive(Debug, Default)]
struct RecentGap {
    /// The time of the last missing transaction, or else that of the first one after the gap.
    end_ms: Option<i64>,
    later_sessions: BTreeSet<SessionId>,
}

impl<'a> DeletionSearch<'a> {
    fn new(path: &'a str, oldest_snapshot: Zxid, evidence: GapEvidence) -> Self {
        Self {
            path,
            oldest_snapshot,
            evidence,
            last_zxid: oldest_snapshot,
            recent_gap: (oldest_snapshot != Zxid::ZERO).then(RecentGap::default),
            in_progress: BTreeMap::new(),
            found: Vec::new(),
        }
    }

    fn on_txn(&mut self, record: &TxnRecord) {
        let header = record.header;
        let previous_zxid = mem::replace(&mut self.last_zxid, header.zxid);
        self.follow_gaps(previous_zxid, record);
        let deleted = deleted_paths(&record.txn);
        if !deleted.iter().any(|path| self.is_in_subtree(path)) {
            return;
        }
        let includes_top = deleted.contains(&self.path);
        if !includes_top && matches!(record.txn, Txn::CloseSession { .. }) {
            // Ephemeral descendants end with their session, and no restore creates them.
            return;
        }
        let ended = self.in_progress.extract_if(.., |_, earlier| {
            header.time_ms.saturating_sub(earlier.header.time_ms) > DELETEALL_PAUSE_MS_MAX
        });
        self.found.extend(ended.map(|(_, deletion)| deletion));
        let undo_point = match self.in_progress.remove(&header.session) {
            Some(earlier) => earlier.undo_point,
            None => self.undo_point_before(header, previous_zxid),
        };
        let deletion = DeletionBatch {
            header,
            includes_top,
            undo_point,
        };
        if includes_top {
            self.found.push(deletion);
            self.finish_deletions();
        } else {
            self.in_progress.insert(header.session, deletion);
        }
    }

    fn follow_gaps(&mut self, previous_zxid: Zxid, record: &TxnRecord) {
        let header = record.header;
        if previous_zxid < header.zxid
            && self.evidence.link(previous_zxid, header.zxid).may_be_gap()
        {
            self.recent_gap = Some(RecentGap::default());
        }
        let Some(gap) = &mut self.recent_gap else {
            return;
        };
        let end_ms = *gap.end_ms.get_or_insert(header.time_ms);
        if header.time_ms.saturating_sub(end_ms) > DELETEALL_PAUSE_MS_MAX {
            self.recent_gap = None;
        } else if matches!(record.txn, Txn::CreateSession { .. }) {
            gap.later_sessions.insert(header.session);
        }
    }

    /// The undo point of a batch whose first logged deletion is `first`.
    fn undo_point_before(&self, first: TxnHeader, previous_zxid: Zxid) -> UndoPoint {
        let gap = self.recent_gap.as_ref();
        if first.zxid <= self.oldest_snapshot {
            UndoPoint::TooOld
        } else if gap.is_some_and(|gap| !gap.later_sessions.contains(&first.session)) {
            UndoPoint::Unknown
        } else {
            UndoPoint::Zxid(previous_zxid.max(self.oldest_snapshot))
        }
    }

    fn finish_deletions(&mut self) {
        let ended = mem::take(&mut self.in_progress);
        self.found.extend(ended.into_values());
    }

    fn finish(mut self) -> Vec<DeletionBatch> {
        self.finish_deletions();
        self.found.sort_by_key(|deletion| deletion.header.zxid);
        self.found
    }

    fn is_in_subtree(&self, path: &str) -> bool {
        let rest = path.strip_prefix(self.path.trim_end_matches('/'));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

fn deleted_paths(txn: &Txn) -> Vec<&str> {
    match txn {
        Txn::Delete { path } => vec![path],
        Txn::CloseSession { paths: Some(paths) } => paths.iter().map(String::as_str).collect(),
        // A multi with an error has changed nothing.
        Txn::Multi(parts) if !parts.iter().any(|(_, part)| matches!(part, Txn::Error(_))) => parts
            .iter()
            .flat_map(|(_, part)| deleted_paths(part))
            .collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use zk_proto::{OpCode, Xid};

    use super::*;

    /// A transaction has a zxid, a time in seconds and a path to delete. An empty path creates the
    /// session. All are of one session.
    fn undo_points(oldest_snapshot: i64, txns: &[(i64, i64, &str)]) -> Vec<UndoPoint> {
        let mut search = DeletionSearch::new("/app", Zxid(oldest_snapshot), GapEvidence::default());
        for &(zxid, seconds, path) in txns {
            let (op, txn) = match path {
                "" => (OpCode::CREATE_SESSION, Txn::CreateSession { timeout_ms: 1 }),
                _ => (OpCode::DELETE, Txn::Delete { path: path.into() }),
            };
            let header = TxnHeader {
                session: SessionId(1),
                cxid: Xid(1),
                zxid: Zxid(zxid),
                time_ms: seconds * 1_000,
                op,
            };
            let digest = None;
            search.on_txn(&TxnRecord {
                header,
                txn,
                digest,
            });
        }
        let deletions = search.finish();
        Vec::from_iter(deletions.iter().map(|deletion| deletion.undo_point))
    }

    #[test]
    fn a_deletion_that_may_have_begun_in_missing_transactions_has_no_undo_point() {
        let after_snapshot = [(6, 0, "/other"), (7, 1, "/app/b"), (8, 2, "/app")];
        assert_eq!(undo_points(5, &after_snapshot), [UndoPoint::Unknown]);
        let after_gap = [(1, 0, ""), (7, 60, "/app/b"), (8, 61, "/app")];
        assert_eq!(undo_points(0, &after_gap), [UndoPoint::Unknown]);
        let across_snapshot = [(4, 0, ""), (5, 1, "/app/a"), (6, 2, "/app")];
        assert_eq!(undo_points(5, &across_snapshot), [UndoPoint::TooOld]);
    }

    #[test]
    fn a_deletion_near_a_gap_has_an_undo_point_if_its_beginning_is_known() {
        let expected = [UndoPoint::Zxid(Zxid(6))];
        let later_session = [(6, 0, ""), (7, 1, "/app/b"), (8, 2, "/app")];
        assert_eq!(undo_points(5, &later_session), expected);
        let after_pause = [(6, 0, "/other"), (7, 11, "/app/b"), (8, 12, "/app")];
        assert_eq!(undo_points(5, &after_pause), expected);
        let begun_before_gap = [(6, 0, ""), (7, 1, "/app/a"), (20, 2, "/app")];
        assert_eq!(undo_points(5, &begun_before_gap), expected);
    }
}
