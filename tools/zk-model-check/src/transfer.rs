//! A learner's writes to its disk while it receives a leader's history. It can crash after each.

use zk_proto::Zxid;
use zk_server_core::membership::MembershipEvent;

use crate::model::EnsembleModel;
use crate::scenario::Rule;
use crate::server::{Server, Txn};

/// How a learner receives the transactions that it lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TransferMode {
    Diff,
    /// A snapshot, which also stands for a truncation.
    Snapshot,
}

#[derive(Debug, Clone, Copy)]
enum TransferAction {
    AcceptEpoch,
    ActivateLeaderMembership,
    InstallSnapshot,
    StoreTag,
    PrepareToLog(Txn),
    Log(Txn),
    NewLeader,
    WriteCurrentEpoch,
}

/// The synchronization of one learner.
pub(crate) struct Transfer<'a> {
    leader: &'a Server,
    /// The transactions that precede NEWLEADER.
    history: &'a [Txn],
    actions: Vec<TransferAction>,
}

impl TransferMode {
    /// The modes with different results. A snapshot differs from a diff only if it hides a
    /// reconfig.
    pub(crate) fn choices(history: &[Txn], learner: &Server) -> &'static [Self] {
        match history.strip_prefix(learner.log.as_slice()) {
            None => &[Self::Snapshot],
            Some(lacking) if lacking.iter().all(|txn| txn.membership.is_none()) => &[Self::Diff],
            Some(_) => &[Self::Diff, Self::Snapshot],
        }
    }
}

impl<'a> Transfer<'a> {
    pub(crate) fn new(
        leader: &'a Server,
        history: &'a [Txn],
        learner: &Server,
        mode: TransferMode,
    ) -> Self {
        let mut actions = vec![
            TransferAction::AcceptEpoch,
            TransferAction::ActivateLeaderMembership,
        ];
        match mode {
            TransferMode::Snapshot => actions.push(TransferAction::InstallSnapshot),
            TransferMode::Diff => {
                actions.push(TransferAction::StoreTag);
                for &txn in history.iter().skip(learner.log.len()) {
                    actions.extend([TransferAction::PrepareToLog(txn), TransferAction::Log(txn)]);
                }
            }
        }
        actions.extend([TransferAction::NewLeader, TransferAction::WriteCurrentEpoch]);
        Self {
            leader,
            history,
            actions,
        }
    }

    pub(crate) const fn action_count(&self) -> usize {
        self.actions.len()
    }

    /// Whether the learner would lose a transaction that it knows to be committed, without an
    /// alert. Storage raises the alert if the new history ends before that transaction.
    pub(crate) fn replaces_commit_in_silence(&self, learner: &Server) -> bool {
        let mut txns = learner.log.iter();
        let committed = txns.find(|txn| txn.zxid == learner.committed_zxid);
        committed.is_some_and(|committed| {
            !self.history.contains(committed)
                && self.history.iter().any(|txn| txn.zxid >= committed.zxid)
        })
    }

    /// Does the first `count` actions.
    pub(crate) fn perform(&self, model: &EnsembleModel, learner: &mut Server, count: usize) {
        for &action in self.actions.iter().take(count) {
            self.perform_action(model, learner, action);
        }
    }

    fn perform_action(&self, model: &EnsembleModel, learner: &mut Server, action: TransferAction) {
        let leader = self.leader;
        match action {
            TransferAction::AcceptEpoch => {
                learner.accepted_epoch = leader.current_epoch;
                // The leader's vote has shown an empty learner that there is a history.
                learner.history.is_incomplete |=
                    learner.is_empty() && model.has(Rule::EmptyBecomesIncomplete);
            }
            TransferAction::ActivateLeaderMembership => {
                let is_sent = model.has(Rule::ActiveBeforeHistory);
                let active = is_sent.then(|| leader.memberships.active().clone());
                learner
                    .memberships
                    .on(MembershipEvent::SyncBegan { active });
            }
            TransferAction::InstallSnapshot => {
                learner.log = self.history.to_vec();
                learner.history.tag.clone_from(&leader.history.tag);
                let last_reconfig = learner.reconfigs().next();
                learner.snapshot_reconfig = last_reconfig;
                learner.committed_zxid = Zxid::ZERO;
                learner.read_history(model);
            }
            TransferAction::PrepareToLog(txn) => learner.prepare_to_log(model, txn),
            TransferAction::Log(txn) => learner.log.push(txn),
            TransferAction::StoreTag => learner.history.tag.clone_from(&leader.history.tag),
            TransferAction::NewLeader if model.has(Rule::NewLeaderProposes) => {
                let last_reconfig = learner.reconfigs().next();
                let in_history = last_reconfig.and_then(|txn| model.membership_of(txn));
                learner.memberships.on(MembershipEvent::NewLeader {
                    config: leader.memberships.latest().clone(),
                    in_history: in_history.filter(|_| model.has(Rule::NewLeaderCommitsPrevious)),
                    epoch: leader.current_epoch,
                });
            }
            TransferAction::NewLeader => {}
            TransferAction::WriteCurrentEpoch => {
                learner.current_epoch = leader.current_epoch;
                learner.history.is_incomplete = false;
            }
        }
    }
}
