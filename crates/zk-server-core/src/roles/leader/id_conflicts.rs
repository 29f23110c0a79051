//! Learners that connect with the id of a server that is already connected.
//!
//! The server may have lost its first connection and connected again, or another server uses its id
//! by mistake. The leader waits for a packet on the first connection. If one arrives, the server
//! still uses that connection, and the leader closes the second one. If none arrives in time, or if
//! the first connection closes, the second one replaces it.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use zk_proto::ServerId;

use crate::replica::Replica;
use crate::roles::sync::drop_learner;
use crate::{LearnerDropReason, QuorumLink};

#[derive(Debug, Default)]
pub(super) struct IdConflicts(BTreeMap<QuorumLink, IdConflict>);

#[derive(Debug, Clone, Copy)]
pub(super) struct IdConflict {
    pub(super) server: ServerId,
    /// The newest epoch that the learner accepted.
    pub(super) accepted_epoch: u32,
    /// How long the first connection may be silent.
    pub(super) deadline: Duration,
}

impl IdConflicts {
    pub(super) fn add(&mut self, link: QuorumLink, claim: IdConflict) {
        self.0.insert(link, claim);
    }

    pub(super) fn remove(&mut self, link: QuorumLink) {
        self.0.remove(&link);
    }

    pub(super) fn to_vec(&self) -> Vec<(QuorumLink, IdConflict)> {
        self.0.iter().map(|(&link, &claim)| (link, claim)).collect()
    }

    /// Closes the waiting connections with this server's id, because a packet arrived on its first
    /// one.
    pub(super) fn close_duplicates(&mut self, replica: &mut Replica, server: ServerId) {
        for (link, _) in self.0.extract_if(.., |_, claim| claim.server == server) {
            drop_learner(
                replica,
                link,
                Some(server),
                LearnerDropReason::AlreadyConnected,
            );
        }
    }
}
