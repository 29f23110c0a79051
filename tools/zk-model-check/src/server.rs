//! One server: its files, and the production type that owns its memberships.

use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

use zk_proto::quorum::{EnsembleConfig, HistoryReport, HistoryStatus, Lineage};
use zk_proto::{ServerId, Zxid};
use zk_server_core::election::history_guard::OwnHistory;
use zk_server_core::membership::{
    HistoryEnd, HistoryRank, KnownMemberships, MembershipEvent, MembershipState,
};

use crate::model::EnsembleModel;
use crate::scenario::Rule;

/// A transaction. Two leaders of one epoch make different transactions under the same zxid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Txn {
    pub(crate) zxid: Zxid,
    pub(crate) leader: ServerId,
    /// For a reconfig, the position of its membership in the scenario.
    pub(crate) membership: Option<usize>,
}

#[derive(Debug, Clone, PartialEq, Hash)]
pub(crate) struct Server {
    pub(crate) id: ServerId,
    /// The whole history, including the part that a snapshot contains.
    pub(crate) log: Vec<Txn>,
    /// The last reconfig in the snapshot. The files do not show the membership before it.
    pub(crate) snapshot_reconfig: Option<Txn>,
    /// The newest transaction that the server knows to be committed.
    pub(crate) committed_zxid: Zxid,
    pub(crate) accepted_epoch: u32,
    pub(crate) current_epoch: u32,
    pub(crate) history: HistoryStatus,
    /// Each change reaches the disk at once.
    pub(crate) memberships: SharedMemberships,
}

/// A [`MembershipState`] that states share until it changes.
#[derive(Debug, Clone)]
pub(crate) struct SharedMemberships(Arc<MembershipState>);

impl Server {
    /// A server without data, whose configuration file lists `members`.
    pub(crate) fn empty(id: ServerId, members: EnsembleConfig) -> Self {
        Self {
            id,
            log: Vec::new(),
            snapshot_reconfig: None,
            committed_zxid: Zxid::ZERO,
            accepted_epoch: 0,
            current_epoch: 0,
            history: HistoryStatus::default(),
            memberships: SharedMemberships::from_files(members, None),
        }
    }

    pub(crate) fn last_zxid(&self) -> Zxid {
        self.log.last().map_or(Zxid::ZERO, |txn| txn.zxid)
    }

    pub(crate) fn rank(&self) -> HistoryRank {
        HistoryRank {
            current_epoch: self.current_epoch,
            last_zxid: self.last_zxid(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.log.is_empty() && self.current_epoch == 0
    }

    pub(crate) fn is_intact(&self) -> bool {
        !self.is_empty() && !self.history.is_incomplete
    }

    /// The reconfigs in the history, beginning with the newest.
    pub(crate) fn reconfigs(&self) -> impl Iterator<Item = Txn> {
        let txns = self.log.iter().rev().copied();
        txns.filter(|txn| txn.membership.is_some())
    }

    pub(crate) fn own_history(&self) -> OwnHistory {
        OwnHistory {
            id: self.id,
            report: HistoryReport {
                status: self.history.clone(),
                committed_zxid: self.committed_zxid,
            },
            current_epoch: self.current_epoch,
            is_empty: self.is_empty(),
        }
    }

    /// The report about its data that other servers receive.
    pub(crate) fn sent_report(&self, model: &EnsembleModel) -> HistoryReport {
        let mut report = self.own_history().report;
        if !model.has(Rule::CompareLineages)
            && let Some(tag) = &mut report.status.tag
        {
            tag.lineage = Lineage::default();
            report.committed_zxid = Zxid::ZERO;
        }
        report
    }

    /// Whether this server, as a leader, accepts the connection of a learner.
    pub(crate) fn accepts(&self, model: &EnsembleModel, learner: &Self) -> bool {
        let report = learner.sent_report(model);
        let conflict = self.own_history().conflict_with(learner.id, &report);
        let version = learner.memberships.active().version();
        conflict.is_none() && self.memberships.accepts_learner_version(version)
    }

    /// Leaves a role or restarts. Both keep only what is in the files.
    pub(crate) fn restart(&mut self, model: &EnsembleModel) {
        if self.memberships.known().announced().is_some() {
            let active = self.memberships.active().clone();
            let proposed = self.memberships.proposed().cloned();
            self.memberships = SharedMemberships::from_files(active, proposed);
        }
        // Without a proposal, the history has no news. Most states have none, so this saves time.
        if model.has(Rule::RecoverBeforeElection) && self.memberships.proposed().is_some() {
            self.read_history(model);
        }
    }

    /// Passes the history on disk to the memberships.
    pub(crate) fn read_history(&mut self, model: &EnsembleModel) {
        let last = self.reconfigs().next();
        let is_in_log = last != self.snapshot_reconfig;
        let previous = self.reconfigs().nth(1).filter(|_| is_in_log);
        let history = HistoryEnd {
            last_zxid: self.last_zxid(),
            committed_zxid: self.committed_zxid,
            current_epoch: self.current_epoch,
            config: last.and_then(|txn| model.membership_of(txn)),
            previous_config: previous.and_then(|txn| model.membership_of(txn)),
        };
        self.memberships.on(MembershipEvent::Recovered(history));
    }

    /// Does the write to the membership files that precedes the write of `txn` to the log.
    pub(crate) fn prepare_to_log(&mut self, model: &EnsembleModel, txn: Txn) {
        if let Some(config) = model.membership_of(txn) {
            self.memberships.on(MembershipEvent::ReconfigLogged(config));
        } else if model.has(Rule::LaterEpochActivates) {
            self.memberships.on(MembershipEvent::TxnLogged(txn.zxid));
        }
    }

    pub(crate) fn commit(&mut self, model: &EnsembleModel, txn: Txn) {
        self.committed_zxid = txn.zxid;
        if let Some(config) = model.membership_of(txn) {
            let event = MembershipEvent::ReconfigCommitted(config);
            self.memberships.on(event);
        }
    }
}

impl SharedMemberships {
    pub(crate) fn from_files(active: EnsembleConfig, proposed: Option<EnsembleConfig>) -> Self {
        let known = KnownMemberships::new(active, proposed);
        Self(Arc::new(MembershipState::new(known, true)))
    }

    pub(crate) fn to_mut(&mut self) -> &mut MembershipState {
        Arc::make_mut(&mut self.0)
    }

    pub(crate) fn on(&mut self, event: MembershipEvent<'_>) {
        // The model has no links to update, and no separate copy on disk.
        let _ = self.to_mut().on(event);
    }
}

impl Deref for SharedMemberships {
    type Target = MembershipState;

    fn deref(&self) -> &MembershipState {
        &self.0
    }
}

impl PartialEq for SharedMemberships {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.known() == other.known()
    }
}

/// The addresses follow from the ids, so they are left out.
impl Hash for SharedMemberships {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        for config in [
            Some(self.active()),
            self.proposed(),
            self.known().announced(),
        ] {
            config.map(EnsembleConfig::version).hash(hasher);
            if let Some(config) = config {
                config.servers().keys().for_each(|id| id.hash(hasher));
                let weights = config.hierarchy().map(|hierarchy| &hierarchy.weights);
                weights.hash(hasher);
            }
        }
    }
}
