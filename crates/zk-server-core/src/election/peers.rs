//! The state of the other servers, as an election knows it.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use zk_proto::ServerId;

use super::vote::Ballot;

/// How many non-voters (servers that vote in no known membership) an election remembers. It does
/// not answer any others.
pub(super) const NON_VOTERS_MAX: usize = 1_024;

/// One of the other servers.
#[derive(Debug, Default)]
pub(super) struct ElectionPeer {
    /// The server's last notification, received in this election or just before it.
    pub(super) last_ballot: Option<Ballot>,
    /// When that notification arrived.
    pub(super) received_at: Duration,
    /// When this server last answered that notification on the current link.
    pub(super) answered_at: Option<Duration>,
    /// Whether this server sent its current vote while the peer was LOOKING.
    pub(super) knows_proposal: bool,
    pub(super) is_linked: bool,
    was_linked: bool,
    unreachable_from: Option<Duration>,
}

impl ElectionPeer {
    pub(super) fn on_connected(&mut self) {
        self.on_disconnected();
        self.is_linked = true;
        self.was_linked = true;
        self.unreachable_from = None;
    }

    pub(super) fn on_disconnected(&mut self) {
        self.is_linked = false;
        self.answered_at = None;
        self.knows_proposal = false;
    }

    /// Handles a failed connection attempt. A peer that was never linked may be starting, so it
    /// counts as absent only after `grace`.
    pub(super) fn on_unreachable(&mut self, now: Duration, grace: Duration) {
        let from = if self.was_linked { now } else { now + grace };
        self.unreachable_from.get_or_insert(from);
    }

    pub(super) const fn was_never_reachable(&self) -> bool {
        !self.was_linked && self.unreachable_from.is_some()
    }

    /// The time from which an election does not wait for this peer. It can be in the future.
    pub(super) fn unreachable_from(&self) -> Option<Duration> {
        self.unreachable_from
    }
}

/// The other servers, in the order of their ids. The number of non-voters is limited, and a
/// non-voter is forgotten when its link ends.
#[derive(Debug, Default)]
pub(super) struct ElectionPeers {
    by_id: BTreeMap<ServerId, ElectionPeer>,
}

impl ElectionPeers {
    pub(super) fn get(&self, id: ServerId) -> Option<&ElectionPeer> {
        self.by_id.get(&id)
    }

    pub(super) fn last_ballot(&self, id: ServerId) -> Option<&Ballot> {
        self.get(id)?.last_ballot.as_ref()
    }

    pub(super) fn get_mut(&mut self, id: ServerId) -> Option<&mut ElectionPeer> {
        self.by_id.get_mut(&id)
    }

    pub(super) fn voter_mut(&mut self, id: ServerId) -> &mut ElectionPeer {
        self.by_id.entry(id).or_default()
    }

    /// The entry of a server that is not a voter. `None` if there are already too many of them.
    pub(super) fn non_voter_mut(
        &mut self,
        id: ServerId,
        voters: &BTreeSet<ServerId>,
    ) -> Option<&mut ElectionPeer> {
        let non_voters = || self.by_id.keys().filter(|id| !voters.contains(id)).count();
        if !self.by_id.contains_key(&id) && non_voters() >= NON_VOTERS_MAX {
            return None;
        }
        Some(self.by_id.entry(id).or_default())
    }

    pub(super) fn remove(&mut self, id: ServerId) {
        self.by_id.remove(&id);
    }

    /// Forgets the non-voters without a notification, such as the voters of an earlier membership.
    pub(super) fn remove_silent_non_voters(&mut self, voters: &BTreeSet<ServerId>) {
        self.by_id
            .retain(|id, peer| voters.contains(id) || peer.last_ballot.is_some());
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (ServerId, &ElectionPeer)> {
        self.by_id.iter().map(|(&id, peer)| (id, peer))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (ServerId, &mut ElectionPeer)> {
        self.by_id.iter_mut().map(|(&id, peer)| (id, peer))
    }
}
