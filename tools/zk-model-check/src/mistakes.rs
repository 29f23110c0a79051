//! An operator's mistakes with the files of one stopped server, and the promise after each.

use zk_proto::quorum::{ClusterId, EpochStart, HistoryStage, HistoryTag};
use zk_proto::{ServerId, Zxid};

use crate::model::{EnsembleModel, EnsembleState};
use crate::scenario::Rule;
use crate::server::{Server, SharedMemberships, Txn};

/// The guarantees of the ensemble. Each variant includes the earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Promise {
    /// No server replaces a transaction that it knows to be committed without an alert.
    NoSilentLoss,
    /// Each leader has all commits.
    OneHistory,
    /// Each connected quorum with intact data elects a leader.
    Progress,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mistake {
    /// The configuration is the first one, or that of this reconfig. The file of the proposed
    /// membership can remain.
    OldMembership {
        reconfig: Option<Txn>,
        keeps_proposal: bool,
    },
    /// The data directory is empty.
    LostData,
    /// The file with the id and the lineage is missing.
    LostTag,
    /// The data is that of another ensemble.
    OtherEnsemble,
    /// The data is a copy from the start of the run.
    OldData,
    /// The data is a copy of this member's.
    DataOf(ServerId),
    /// The data is that of an ensemble that began as a copy, and has a write in this epoch.
    ClonedEnsemble { epoch: u32 },
}

impl Mistake {
    pub(crate) fn all(model: &EnsembleModel, state: &EnsembleState, id: ServerId) -> Vec<Self> {
        let server = state.server(id);
        let mut mistakes = vec![
            Self::LostData,
            Self::LostTag,
            Self::OtherEnsemble,
            Self::OldData,
            Self::ClonedEnsemble { epoch: 2 },
            Self::ClonedEnsemble { epoch: 9 },
        ];
        let others = model
            .server_ids()
            .filter(|&other| other != id && !state.server(other).is_empty());
        mistakes.extend(others.map(Self::DataOf));
        let active = server.memberships.active().version();
        let older = server.reconfigs().filter(|txn| txn.zxid < active);
        for reconfig in older.map(Some).chain([None]) {
            for keeps_proposal in [false, true] {
                mistakes.push(Self::OldMembership {
                    reconfig,
                    keeps_proposal,
                });
            }
        }
        mistakes
    }

    /// The promise after this mistake has changed a server.
    pub(crate) fn remaining_promise(self, before: &Server, after: &Server) -> Promise {
        let quorums = before.memberships.quorums();
        match self {
            // The server needs nobody to lead, so nobody can show it the right history.
            Self::OtherEnsemble if quorums.is_either_quorum_by(|id| id == before.id) => {
                Promise::NoSilentLoss
            }
            Self::LostData | Self::LostTag | Self::OtherEnsemble => Promise::Progress,
            // No protocol survives these. The voter looks as if it had only been down, although it
            // has forgotten its acknowledgements. With a voter that lags, it can elect a leader
            // that lacks a commit.
            Self::OldData | Self::DataOf(_) | Self::ClonedEnsemble { .. } => Promise::NoSilentLoss,
            Self::OldMembership { .. } => {
                // The last reconfig may be uncommitted, and no file has the membership before it.
                let previous = after.reconfigs().nth(1).map(|txn| txn.zxid);
                let previous = previous.unwrap_or(Zxid::of_epoch(1));
                let has_lost_active = after.memberships.proposed().is_some()
                    && after.memberships.active().version()
                        < previous.min(before.memberships.active().version());
                if has_lost_active {
                    Promise::OneHistory
                } else {
                    Promise::Progress
                }
            }
        }
    }

    /// The server after this mistake and a start.
    pub(crate) fn apply(
        self,
        model: &EnsembleModel,
        state: &EnsembleState,
        id: ServerId,
    ) -> Server {
        let before = state.server(id);
        let mut server = match self {
            Self::OldMembership { .. } | Self::LostTag => before.clone(),
            Self::LostData => Server::empty(id, model.first_file(id)),
            Self::OldData => model.first_server(id),
            Self::DataOf(other) => state.server(other).clone(),
            Self::OtherEnsemble => foreign_server(model, Some(ClusterId(2)), 9),
            Self::ClonedEnsemble { epoch } => foreign_server(model, None, epoch),
        };
        server.id = id;
        server.memberships = before.memberships.clone();
        if self == Self::LostTag {
            server.history.tag = None;
        }
        if let Self::OldMembership {
            reconfig,
            keeps_proposal,
        } = self
        {
            let active = reconfig.and_then(|txn| model.membership_of(txn));
            let active = active.unwrap_or_else(|| model.first_file(id));
            let proposed = before.memberships.proposed().filter(|_| keeps_proposal);
            server.memberships = SharedMemberships::from_files(active, proposed.cloned());
            // A crash can lose the record of the commits.
            server.committed_zxid = Zxid::ZERO;
            if !model.has(Rule::HistoryWinsOverFile) {
                return server;
            }
        }
        server.read_history(model);
        server
    }
}

/// A member of an ensemble that began like this one, and has committed a write in `epoch`.
fn foreign_server(model: &EnsembleModel, other_id: Option<ClusterId>, epoch: u32) -> Server {
    let mut server = model.first_server(ServerId(1));
    let start = EpochStart {
        epoch,
        previous_zxid: server.last_zxid(),
        nonce: 0,
    };
    if let Some(id) = other_id {
        server.history.tag = Some(HistoryTag::new(id, HistoryStage::Established));
    }
    if let Some(tag) = &mut server.history.tag {
        tag.lineage = tag.lineage.continued_by(start);
    }
    server.log.push(Txn {
        zxid: Zxid::of_epoch(epoch).next(),
        leader: ServerId(0),
        membership: None,
    });
    server.committed_zxid = server.last_zxid();
    server.accepted_epoch = epoch;
    server.current_epoch = epoch;
    server
}
