//! The actions of one leader and its learners: discovery, synchronization and broadcast.
//!
//! Each action returns `None` if it is not possible in this state.

use std::collections::BTreeMap;

use zk_proto::quorum::EpochStart;
use zk_proto::{ServerId, Zxid};
use zk_server_core::membership::MembershipEvent;
use zk_server_core::quorum::Membership;

use crate::model::{EnsembleModel, EnsembleState, Violation};
use crate::scenario::Rule;
use crate::server::{Server, Txn};
use crate::transfer::{Transfer, TransferMode};

/// An epoch whose leader has finished discovery.
#[derive(Debug, Clone, PartialEq, Hash)]
pub(crate) struct RunningEpoch {
    pub(crate) leader: ServerId,
    pub(crate) stage: EpochStage,
    /// The learners that have acknowledged NEWLEADER, and the packets on their way to each.
    pub(crate) inboxes: BTreeMap<ServerId, Vec<Packet>>,
}

#[derive(Debug, Clone, PartialEq, Hash)]
pub(crate) enum EpochStage {
    /// The leader waits for a quorum. Only these incomplete learners may copy its history so far.
    Synchronizing { incomplete: Vec<ServerId> },
    /// The leader has committed this many transactions of its log.
    Broadcast { committed_count: usize },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Packet {
    UpToDate { applied: Zxid },
    Proposal(Txn),
    Commit(Txn),
}

impl RunningEpoch {
    fn has_history(&self, id: ServerId) -> bool {
        id == self.leader || self.inboxes.contains_key(&id)
    }

    fn broadcast(&mut self, packet: Packet) {
        for inbox in self.inboxes.values_mut() {
            inbox.push(packet);
        }
    }
}

impl EnsembleState {
    /// Lets the followers accept a new epoch. The epoch runs if their answers show that the leader
    /// has every commit.
    pub(crate) fn discover(
        &mut self,
        model: &EnsembleModel,
        leader_id: ServerId,
        followers: &[ServerId],
    ) -> Option<()> {
        let leader = self.server(leader_id).clone();
        let followers = followers.iter().map(|&id| self.server(id));
        let mut connected: Vec<_> = followers
            .filter(|follower| leader.accepts(model, follower))
            .filter(|follower| {
                !follower.history.is_incomplete || model.has(Rule::IncompleteTakePart)
            })
            .collect();
        connected.push(&leader);
        let find = |id| connected.iter().find(|server| server.id == id);
        let takes_part = |id| find(id).is_some();
        let is_complete = |id| find(id).is_some_and(|server| !server.history.is_incomplete);
        let is_covered = |id| is_complete(id) && !is_ahead(model, &leader, self.server(id));
        let quorums = leader.memberships.quorums();
        if !quorums.can_begin_epoch(takes_part, is_complete) {
            return None;
        }
        let has_all_commits = quorums.can_begin_epoch(takes_part, is_covered);
        let epoch = connected.iter().map(|server| server.accepted_epoch).max()? + 1;
        // Without a tag, the leader begins another history. The model does not follow that one.
        let mut tags = connected.iter().rev().map(|server| &server.history.tag);
        let tag = tags.find_map(Clone::clone)?;
        let ids: Vec<_> = connected.iter().map(|server| server.id).collect();
        let incomplete = ids.iter().copied().filter(|&id| !is_complete(id)).collect();
        for id in ids {
            self.server_mut(id).accepted_epoch = epoch;
        }
        let leader = self.server_mut(leader_id);
        leader.memberships.on(MembershipEvent::EpochChosen(epoch));
        if has_all_commits {
            leader.current_epoch = epoch;
            leader.history.tag = Some(tag);
            self.epoch = Some(RunningEpoch {
                leader: leader_id,
                stage: EpochStage::Synchronizing { incomplete },
                inboxes: BTreeMap::new(),
            });
        } else {
            self.end_epoch(model);
        }
        Some(())
    }

    /// The leader and the transactions that it sends before NEWLEADER, if this server can
    /// synchronize now.
    pub(crate) fn history_for(
        &self,
        model: &EnsembleModel,
        id: ServerId,
    ) -> Option<(&Server, &[Txn])> {
        let epoch = self.epoch.as_ref()?;
        let leader = self.server(epoch.leader);
        let learner = self.server(id);
        if epoch.has_history(id)
            || learner.accepted_epoch > leader.current_epoch
            || !leader.accepts(model, learner)
        {
            return None;
        }
        let incomplete = match &epoch.stage {
            EpochStage::Synchronizing { incomplete } => incomplete,
            EpochStage::Broadcast { committed_count } => {
                return Some((leader, leader.log.get(..*committed_count)?));
            }
        };
        let awaits_ping = model.has(Rule::EmptyBecomesIncomplete)
            && !learner.is_intact()
            && !incomplete.contains(&id);
        let memberships = &leader.memberships;
        let current_voters = memberships.quorums().active();
        let awaits_current_voters = model.has(Rule::CurrentVotersFirst)
            && memberships.is_future_voter(id)
            && memberships.has_txns_after_proposal(leader.last_zxid())
            && !current_voters.is_quorum_by(|id| epoch.has_history(id));
        (!awaits_ping && !awaits_current_voters).then_some((leader, &leader.log))
    }

    /// Synchronizes a learner. With `crash_after`, the learner restarts after so many actions.
    pub(crate) fn synchronize(
        &mut self,
        model: &EnsembleModel,
        id: ServerId,
        mode: TransferMode,
        crash_after: Option<usize>,
    ) -> Option<()> {
        let (leader, history) = self.history_for(model, id)?;
        let mut learner = self.server(id).clone();
        let transfer = Transfer::new(leader, history, &learner, mode);
        if transfer.replaces_commit_in_silence(&learner) {
            self.violation = Some(Violation::CommitReplacedInSilence);
            return Some(());
        }
        transfer.perform(model, &mut learner, crash_after.unwrap_or(usize::MAX));
        let uncommitted = leader.log.iter().skip(history.len());
        let mut inbox: Vec<_> = uncommitted.copied().map(Packet::Proposal).collect();
        let applied = history.last()?.zxid;
        let epoch = self.epoch.as_mut()?;
        if let EpochStage::Broadcast { .. } = epoch.stage {
            inbox.push(Packet::UpToDate { applied });
        }
        if crash_after.is_some() {
            learner.restart(model);
        } else {
            epoch.inboxes.insert(id, inbox);
        }
        *self.server_mut(id) = learner;
        Some(())
    }

    /// Commits the leader's history, once a quorum has acknowledged NEWLEADER.
    pub(crate) fn begin_broadcast(&mut self) -> Option<()> {
        let mut epoch = self.epoch.take()?;
        let leader = self.server_mut(epoch.leader);
        let quorums = leader.memberships.quorums();
        if !matches!(epoch.stage, EpochStage::Synchronizing { .. })
            || !quorums.is_joint_quorum_by(|id| epoch.has_history(id))
        {
            return None;
        }
        let applied = leader.last_zxid();
        let tag = leader.history.tag.as_mut()?;
        tag.lineage = tag.lineage.continued_by(EpochStart {
            epoch: leader.current_epoch,
            previous_zxid: applied,
            nonce: leader.id.0.cast_unsigned(),
        });
        leader.memberships.on(MembershipEvent::QuorumSynced);
        leader.committed_zxid = applied;
        let committed = leader.log.clone();
        epoch.stage = EpochStage::Broadcast {
            committed_count: committed.len(),
        };
        epoch.broadcast(Packet::UpToDate { applied });
        self.epoch = Some(epoch);
        self.record_commits(committed);
        Some(())
    }

    /// Proposes a write, or a reconfig to this membership of the scenario.
    pub(crate) fn propose(
        &mut self,
        model: &EnsembleModel,
        membership: Option<usize>,
    ) -> Option<()> {
        let (mut epoch, _) = self.take_serving_epoch()?;
        let leader = self.server_mut(epoch.leader);
        let epoch_zxid = Zxid::of_epoch(leader.current_epoch);
        let txn = Txn {
            zxid: leader.last_zxid().max(epoch_zxid).next(),
            leader: leader.id,
            membership,
        };
        if let Some(config) = model.membership_of(txn) {
            let active = leader.memberships.active();
            let changes_nothing = config == active.clone().with_version(txn.zxid);
            let voters = Membership::from_config(&config);
            if changes_nothing
                || leader.memberships.proposed().is_some()
                || !voters.is_quorum_by(|id| epoch.has_history(id))
            {
                return None;
            }
        }
        leader.prepare_to_log(model, txn);
        leader.log.push(txn);
        epoch.broadcast(Packet::Proposal(txn));
        self.epoch = Some(epoch);
        Some(())
    }

    /// Commits the oldest proposal, if a quorum has logged it.
    pub(crate) fn commit(&mut self, model: &EnsembleModel) -> Option<()> {
        let (mut epoch, count) = self.take_serving_epoch()?;
        let leader = self.server(epoch.leader);
        let committed = leader.log.get(..=count)?.to_vec();
        let has_logged = |id| epoch.has_history(id) && self.server(id).log.len() > count;
        if !leader.memberships.quorums().is_joint_quorum_by(has_logged) {
            return None;
        }
        let txn = *committed.last()?;
        self.server_mut(epoch.leader).commit(model, txn);
        epoch.stage = EpochStage::Broadcast {
            committed_count: committed.len(),
        };
        epoch.broadcast(Packet::Commit(txn));
        self.epoch = Some(epoch);
        self.record_commits(committed);
        Some(())
    }

    /// The position of the packet in its inbox that a learner handles next.
    pub(crate) fn next_packet_index(&self, model: &EnsembleModel, id: ServerId) -> Option<usize> {
        let inbox = self.epoch.as_ref()?.inboxes.get(&id)?;
        let defers = model.has(Rule::DeferProposals) && defers_proposals(self.server(id));
        let is_due = |packet: &Packet| !(defers && matches!(packet, Packet::Proposal(_)));
        inbox.iter().position(is_due)
    }

    /// Lets a learner handle its next packet. With `crashes`, that packet is a reconfig, and the
    /// learner restarts before the transaction reaches its log.
    pub(crate) fn receive(
        &mut self,
        model: &EnsembleModel,
        id: ServerId,
        crashes: bool,
    ) -> Option<()> {
        let index = self.next_packet_index(model, id)?;
        let mut epoch = self.epoch.take()?;
        let packet = epoch.inboxes.get_mut(&id)?.remove(index);
        let tag = self.server(epoch.leader).history.tag.clone();
        let learner = self.server_mut(id);
        match packet {
            Packet::Proposal(txn) if crashes && txn.membership.is_some() => {
                learner.prepare_to_log(model, txn);
                learner.restart(model);
                epoch.inboxes.remove(&id);
            }
            _ if crashes => return None,
            Packet::Proposal(txn) => {
                learner.prepare_to_log(model, txn);
                learner.log.push(txn);
            }
            Packet::Commit(txn) => learner.commit(model, txn),
            Packet::UpToDate { applied } => {
                learner.history.tag = tag;
                learner.committed_zxid = applied;
                if model.has(Rule::UpToDateActivates) {
                    let epoch = learner.current_epoch;
                    let event = MembershipEvent::UpToDate { epoch, applied };
                    learner.memberships.on(event);
                }
            }
        }
        self.epoch = Some(epoch);
        Some(())
    }

    /// Ends the epoch. All packets that are on their way are lost.
    pub(crate) fn end_epoch(&mut self, model: &EnsembleModel) {
        self.epoch = None;
        for id in model.server_ids() {
            self.server_mut(id).restart(model);
        }
    }

    /// Takes the epoch and its number of commits, if the leader makes transactions. A leader stops
    /// when a reconfig has taken its weight.
    fn take_serving_epoch(&mut self) -> Option<(RunningEpoch, usize)> {
        let epoch = self.epoch.take()?;
        let EpochStage::Broadcast { committed_count } = epoch.stage else {
            return None;
        };
        let voters = self.server(epoch.leader).memberships.quorums().active();
        let can_lead = voters.can_lead(epoch.leader);
        can_lead.then_some((epoch, committed_count))
    }
}

fn is_ahead(model: &EnsembleModel, leader: &Server, learner: &Server) -> bool {
    if !model.has(Rule::IgnoreEpochOfFutureVoter) {
        return learner.rank() > leader.rank();
    }
    let version = learner.memberships.active().version();
    let memberships = &leader.memberships;
    memberships.is_learner_ahead(leader.rank(), learner.id, learner.rank(), version)
}

/// Whether a learner without weight waits for the commit of a reconfig that its leader proposed.
fn defers_proposals(learner: &Server) -> bool {
    let is_open = |txn: Txn| {
        txn.zxid.epoch() == learner.current_epoch
            && txn.zxid > learner.memberships.active().version()
    };
    learner.reconfigs().next().is_some_and(is_open)
        && !learner.memberships.quorums().active().can_lead(learner.id)
}
