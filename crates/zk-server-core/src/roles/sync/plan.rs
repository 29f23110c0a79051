//! The choice between DIFF, TRUNC and SNAP for a learner (`LearnerHandler.syncFollower`, 3.9.5).

use zk_proto::Zxid;

use crate::history::recent_txns::RecentTxns;

/// How a learner receives the leader's history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SyncPlan {
    /// Send the transactions after the learner's last one, from memory.
    Diff,
    /// The learner removes the transactions after this zxid from its log. Then send the leader's
    /// transactions after it.
    Trunc(Zxid),
    /// Search the log on disk for the transactions that the learner lacks. Then
    /// [`choose_log_start`] decides.
    DiffFromLog,
    /// Send a snapshot.
    Snapshot,
}

/// The end of a learner's log.
#[derive(Debug, Clone, Copy)]
pub(super) struct LearnerLog {
    pub(super) last: Zxid,
    /// The newest transaction that the learner knows as committed. Apache's learners report none.
    pub(super) committed: Zxid,
}

/// Chooses the plan for a learner. The leader's last transaction is `last`.
///
/// The learner removes transactions only if the leader has an earlier transaction of the same
/// epoch. Two logs that share a transaction of an epoch share all earlier ones of that epoch. If
/// the epochs differ, the histories may have diverged anywhere, so the learner receives a snapshot.
/// The exception is a transaction that the learner knows as committed: both logs have it.
///
/// A zxid with counter 0 is not a transaction. It stands for the history with which a leader began
/// its epoch. A quorum had this history, so every later history contains it.
pub(super) fn choose_plan(learner: LearnerLog, last: Zxid, recent: &RecentTxns) -> SyncPlan {
    let peer = learner.last;
    if peer == last || peer > last && peer.counter() == 0 {
        return SyncPlan::Diff;
    }
    // The learner has no history, or requests a snapshot.
    if peer == Zxid(-1) {
        return SyncPlan::Snapshot;
    }
    if peer > last {
        return trunc_or_snapshot(learner, last);
    }
    match recent.first_zxid() {
        Some(first) if peer >= first => {
            if recent.get(peer).is_some() || peer.counter() == 0 {
                SyncPlan::Diff
            } else {
                let before = recent.last_before(peer).unwrap_or(first);
                trunc_or_snapshot(learner, before)
            }
        }
        Some(first) if peer.next() == first && peer.counter() == 0 => SyncPlan::Diff,
        Some(_) | None => SyncPlan::DiffFromLog,
    }
}

/// Chooses the zxid after which a learner receives the log, by the rules of [`choose_plan`].
/// `common` is the newest transaction in the log that is not after the learner's last one. An
/// earlier result than that one means TRUNC, and `None` means a snapshot.
pub(super) fn choose_log_start(learner: LearnerLog, common: Option<Zxid>) -> Option<Zxid> {
    if learner.last.counter() == 0 {
        return Some(learner.last);
    }
    common.filter(|&common| learner.contains(common))
}

fn trunc_or_snapshot(learner: LearnerLog, to: Zxid) -> SyncPlan {
    if learner.contains(to) {
        SyncPlan::Trunc(to)
    } else {
        SyncPlan::Snapshot
    }
}

impl LearnerLog {
    /// Whether the log certainly has a transaction of the leader that is not after its end.
    fn contains(self, zxid: Zxid) -> bool {
        (zxid.epoch() == self.last.epoch() || zxid == self.committed) && zxid.counter() > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn zxid(epoch: u32, counter: i64) -> Zxid {
        Zxid(Zxid::of_epoch(epoch).0 + counter)
    }

    fn log_up_to(last: Zxid) -> LearnerLog {
        LearnerLog {
            last,
            committed: Zxid::ZERO,
        }
    }

    /// The history 3.1 … 3.5, 5.1, 5.2, of which the last four are in memory.
    fn plan_for(peer: Zxid) -> SyncPlan {
        let mut recent = RecentTxns::new(4, usize::MAX);
        let history = (1..=5).map(|counter| zxid(3, counter));
        for txn in history.chain([zxid(5, 1), zxid(5, 2)]) {
            recent.push(txn, &Bytes::new());
        }
        choose_plan(log_up_to(peer), zxid(5, 2), &recent)
    }

    #[test]
    fn a_learner_that_lacks_only_recent_transactions_receives_a_diff() {
        for peer in [zxid(5, 2), zxid(5, 1), zxid(3, 5), zxid(3, 4)] {
            assert_eq!(plan_for(peer), SyncPlan::Diff, "{peer}");
        }
    }

    #[test]
    fn an_epoch_without_transactions_is_part_of_the_history() {
        assert_eq!(plan_for(zxid(5, 0)), SyncPlan::Diff);
        assert_eq!(plan_for(zxid(4, 0)), SyncPlan::Diff);
        assert_eq!(
            plan_for(zxid(6, 0)),
            SyncPlan::Diff,
            "no transaction of epoch 6 exists"
        );
    }

    #[test]
    fn a_learner_with_more_of_the_same_epoch_is_truncated() {
        assert_eq!(plan_for(zxid(5, 3)), SyncPlan::Trunc(zxid(5, 2)));
        assert_eq!(plan_for(zxid(3, 6)), SyncPlan::Trunc(zxid(3, 5)));
    }

    #[test]
    fn a_learner_with_transactions_of_an_unknown_epoch_receives_a_snapshot() {
        assert_eq!(plan_for(zxid(4, 1)), SyncPlan::Snapshot);
        assert_eq!(plan_for(zxid(6, 1)), SyncPlan::Snapshot);
    }

    #[test]
    fn a_learner_far_behind_is_served_from_the_log() {
        assert_eq!(plan_for(zxid(3, 1)), SyncPlan::DiffFromLog);
        assert_eq!(
            plan_for(zxid(3, 3)),
            SyncPlan::DiffFromLog,
            "only the log has its header"
        );
        assert_eq!(plan_for(Zxid::ZERO), SyncPlan::DiffFromLog);
        assert_eq!(plan_for(Zxid(-1)), SyncPlan::Snapshot);
        assert_eq!(
            choose_plan(
                log_up_to(zxid(1, 1)),
                zxid(1, 2),
                &RecentTxns::new(5, usize::MAX)
            ),
            SyncPlan::DiffFromLog
        );
    }

    #[test]
    fn the_log_truncates_a_learner_only_within_one_epoch() {
        for (peer, common, start) in [
            (zxid(3, 5), Some(zxid(3, 5)), Some(zxid(3, 5))),
            (zxid(3, 7), Some(zxid(3, 5)), Some(zxid(3, 5))),
            (zxid(4, 1), Some(zxid(3, 5)), None),
            (zxid(3, 5), None, None),
            (zxid(4, 0), Some(zxid(3, 5)), Some(zxid(4, 0))),
            (Zxid::ZERO, None, Some(Zxid::ZERO)),
        ] {
            assert_eq!(choose_log_start(log_up_to(peer), common), start, "{peer}");
        }
    }

    #[test]
    fn a_learner_is_never_truncated_to_a_zxid_without_a_transaction() {
        let recent = RecentTxns::new(5, usize::MAX);
        assert_eq!(
            choose_plan(log_up_to(zxid(2, 1)), zxid(2, 0), &recent),
            SyncPlan::Snapshot
        );
    }
}
