//! Whether a member is Apache's server, which would refuse a random password (ADR 1).
//!
//! ```text
//!                each member has proved to be ours           a member is new, or
//! MaybeMixed ─────────────────────────────────> ProvedOurs <───────────────────> PresumedOurs
//!     ▲                                             │        unseen since the start   │
//!     └─────────── a member proves to be Apache's ──┴─────────────────────────────────┘
//! ```
//!
//! Only our servers add a report about their history to a vote or to a learner's first packet.
//! The leader has these of all members, so a learner follows the leader's pings.

use alloc::collections::BTreeMap;

use zk_proto::ServerId;
use zk_proto::quorum::EnsembleKind;

use super::MemberState;
use crate::replica::Replica;
use crate::{Effect, QuorumEffect, SessionPasswords};

/// With this many entries, a server forgets the kinds of all servers that are no members.
const SERVERS_MAX: usize = 1_024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ServerKind {
    Apache,
    Ours,
}

#[derive(Debug)]
pub(super) struct ServerKinds {
    /// The newest proof of each other server. A new server votes before a reconfig adds it, and
    /// may not vote again, so this includes servers that are no members.
    proved: BTreeMap<ServerId, ServerKind>,
    /// Whether a member without a proof counts as ours. The disk has the same value.
    presumes_ours: bool,
}

impl ServerKinds {
    pub(super) const fn new(presumes_ours: bool) -> Self {
        Self {
            proved: BTreeMap::new(),
            presumes_ours,
        }
    }
}

impl MemberState {
    pub(crate) fn ensemble_kind(&self) -> EnsembleKind {
        let mut ensemble = EnsembleKind::ProvedOurs;
        for id in self.member_ids().filter(|&id| id != self.id) {
            match self.server_kinds.proved.get(&id) {
                Some(ServerKind::Ours) => {}
                None if self.server_kinds.presumes_ours => ensemble = EnsembleKind::PresumedOurs,
                Some(ServerKind::Apache) | None => return EnsembleKind::MaybeMixed,
            }
        }
        ensemble
    }

    /// Records the kind of a server that has sent a vote, or has connected as a learner.
    pub(crate) fn record_server_kind(&mut self, id: ServerId, has_history_report: bool) {
        if self.server_kinds.proved.len() >= SERVERS_MAX {
            let members = self.member_ids();
            let proved = &self.server_kinds.proved;
            let kept = members.filter_map(|id| Some((id, *proved.get(&id)?)));
            self.server_kinds.proved = kept.collect();
        }
        let kind = if has_history_report {
            ServerKind::Ours
        } else {
            ServerKind::Apache
        };
        self.server_kinds.proved.insert(id, kind);
    }

    /// Takes over the proofs of the leader, or their lack.
    pub(crate) fn adopt_proofs(&mut self, of_leader: EnsembleKind) {
        let has_proofs = self.ensemble_kind() == EnsembleKind::ProvedOurs;
        match (has_proofs, of_leader == EnsembleKind::ProvedOurs) {
            (false, true) => {
                let mut proofs = self.member_ids().map(|id| (id, ServerKind::Ours)).collect();
                self.server_kinds.proved.append(&mut proofs);
            }
            (true, false) => self
                .server_kinds
                .proved
                .retain(|_, kind| *kind != ServerKind::Ours),
            _ => {}
        }
    }

    /// Stores whether unknown members count as ours. The leader passes its own knowledge, and a
    /// learner that of its leader. The setting for the way back to Apache's server ends the
    /// presumption, because that server would leave the stored value as it is.
    pub(crate) fn store_presumption(&mut self, replica: &mut Replica, ensemble: EnsembleKind) {
        let presumes_ours = ensemble != EnsembleKind::MaybeMixed
            && replica.config.session_passwords != SessionPasswords::APACHE_FOR_ALL;
        if presumes_ours != self.server_kinds.presumes_ours {
            self.server_kinds.presumes_ours = presumes_ours;
            let persist = QuorumEffect::PersistPresumption(presumes_ours);
            replica.effects.push(Effect::Quorum(persist));
        }
    }

    fn member_ids(&self) -> impl Iterator<Item = ServerId> {
        let memberships = self.membership.known().all();
        memberships.flat_map(|config| config.servers().keys().copied())
    }
}
