//! The input and the result of [`MembershipState::on`](super::MembershipState::on).

use zk_proto::Zxid;
use zk_proto::quorum::EnsembleConfig;

use super::is_reconfig_zxid;

/// An event that can change the memberships. The [module](super) has the rules.
#[derive(Debug, Clone)]
pub enum MembershipEvent<'a> {
    /// The server has read its history from the disk: at its start, after a truncation, after a
    /// leader's snapshot, or before an election.
    Recovered(HistoryEnd),
    /// This server leads, and has chosen this epoch.
    EpochChosen(u32),
    /// This server leads, and a quorum has acknowledged NEWLEADER.
    QuorumSynced,
    /// The leader has sent DIFF, TRUNC or SNAP.
    SyncBegan {
        /// The leader's active membership. Apache's leaders send none.
        active: Option<EnsembleConfig>,
    },
    /// The leader has sent NEWLEADER.
    NewLeader {
        /// The leader's newest membership. It may be only proposed.
        config: EnsembleConfig,
        /// The last membership in the history that this server has applied.
        in_history: Option<EnsembleConfig>,
        /// The leader's epoch.
        epoch: u32,
    },
    /// The leader has sent UPTODATE.
    UpToDate {
        /// The leader's epoch.
        epoch: u32,
        /// The last transaction that this server has applied.
        applied: Zxid,
    },
    /// This learner's next write to the log is this transaction, which is no reconfig.
    TxnLogged(Zxid),
    /// This server's next write to the log is the reconfig with this membership.
    ReconfigLogged(EnsembleConfig),
    /// The leader has committed the reconfig with this membership.
    ReconfigCommitted(EnsembleConfig),
    /// This server looks for a leader, and a peer reports this text as its active membership.
    SeenInVote(&'a str),
}

impl MembershipEvent<'_> {
    /// The membership of a reconfig, if the event brings one from this server's history or from its
    /// leader's.
    pub(super) fn reconfig(&self) -> Option<&EnsembleConfig> {
        match self {
            Self::Recovered(history) => history.last_reconfig(),
            Self::SyncBegan { active } => active.as_ref().filter(|config| is_from_reconfig(config)),
            Self::ReconfigLogged(config) => Some(config),
            _ => None,
        }
    }
}

/// The end of the history on a server's disk.
#[derive(Debug, Clone)]
pub struct HistoryEnd {
    /// The last transaction.
    pub last_zxid: Zxid,
    /// The newest transaction that is known to be committed.
    pub committed_zxid: Zxid,
    /// The epoch of the last leader that the server has acknowledged.
    pub current_epoch: u32,
    /// The membership in `/zookeeper/config` after the last transaction.
    pub config: Option<EnsembleConfig>,
    /// The membership before the last reconfig. `None` if that reconfig is not in the log after the
    /// snapshot.
    pub previous_config: Option<EnsembleConfig>,
}

impl HistoryEnd {
    /// The membership of the last reconfig. Servers write other memberships to the znode without a
    /// transaction, so these are no part of the history.
    pub(super) fn last_reconfig(&self) -> Option<&EnsembleConfig> {
        self.config.as_ref().filter(|last| is_from_reconfig(last))
    }

    /// The membership of the newest reconfig that is certainly committed.
    pub(super) fn committed_reconfig(&self) -> Option<&EnsembleConfig> {
        let last = self.last_reconfig()?;
        let zxid = last.version();
        // A leader commits its history before it makes a transaction in its own epoch. A membership
        // after the end of the log was written to the znode as the active one.
        let may_be_uncommitted = zxid > self.committed_zxid
            && zxid.epoch() == self.last_zxid.epoch()
            && zxid <= self.last_zxid;
        if !may_be_uncommitted {
            return Some(last);
        }
        // A leader proposes a reconfig only after the previous one is committed.
        let previous = self.previous_config.as_ref();
        previous.filter(|previous| is_from_reconfig(previous) && previous.version() < zxid)
    }
}

fn is_from_reconfig(config: &EnsembleConfig) -> bool {
    is_reconfig_zxid(config.version())
}

/// The membership that an event has changed. A later variant may include the earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[must_use = "the disk and the links must follow a change"]
pub enum MembershipChange {
    /// No membership has changed.
    None,
    /// The announced membership has changed.
    Announced,
    /// The proposed membership has changed.
    Proposed,
    /// A newer membership is active.
    Active {
        /// Whether it differs from the previous one in more than its version.
        has_other_members: bool,
    },
}

impl MembershipChange {
    /// Whether the server must write its memberships to the disk.
    pub(crate) const fn is_durable(self) -> bool {
        matches!(self, Self::Proposed | Self::Active { .. })
    }
}
