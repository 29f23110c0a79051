//! The rules for a history that contains a reconfig which may not be committed (ADR 11).
//!
//! A *future voter* has weight only in the proposed membership. A leader may need it for a quorum,
//! but it cannot lead. So future voters must never be ahead of all current voters:
//!
//! 1. A future voter receives transactions that follow the reconfig only after the reconfig is
//!    committed, or after a quorum of the current voters has acknowledged NEWLEADER. Every later
//!    leader has these transactions too.
//! 2. A later epoch alone does not put a future voter ahead. Only its last zxid counts.

use zk_proto::{ServerId, Zxid};

use super::MembershipState;

/// How recent a server's history is. A later epoch is ahead of any transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct HistoryRank {
    /// The epoch of the last leader that the server has acknowledged.
    pub current_epoch: u32,
    /// The last transaction in its log.
    pub last_zxid: Zxid,
}

impl MembershipState {
    /// Whether a server has weight only in the proposed membership, or in none.
    #[must_use]
    pub fn is_future_voter(&self, id: ServerId) -> bool {
        self.quorums.is_voter(id) && !self.quorums.active().can_lead(id)
    }

    /// Rule 1: whether a new leader with this log synchronizes the current voters first.
    #[must_use]
    pub fn has_txns_after_proposal(&self, last_zxid: Zxid) -> bool {
        self.proposed_reconfig()
            .is_some_and(|zxid| zxid < last_zxid)
    }

    /// Whether a learner may have a committed transaction that this server lacks as a new leader.
    /// `config_version` is the version of the learner's active membership.
    ///
    /// Rule 2 is safe because the leader still compares its epoch with a quorum of the current
    /// voters. That covers every commit in which they took part. All other commits follow the
    /// reconfig, and the leader's log has no gap from the reconfig to its end. The rule excludes a
    /// learner that has activated the membership: its epoch may have begun without the current
    /// voters.
    #[must_use]
    pub fn is_learner_ahead(
        &self,
        own: HistoryRank,
        learner: ServerId,
        theirs: HistoryRank,
        config_version: Zxid,
    ) -> bool {
        let ignores_epoch = |reconfig: Zxid| {
            self.is_future_voter(learner)
                && config_version < reconfig
                && reconfig.epoch() == own.last_zxid.epoch()
                && reconfig.max(theirs.last_zxid) <= own.last_zxid
        };
        theirs > own && !self.proposed_reconfig().is_some_and(ignores_epoch)
    }
}
