//! The loop's view of the other servers in the ensemble.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hashbrown::HashMap;
use tokio::time::timeout;
use tracing::{debug, info, warn};
use zk_proto::ServerId;
use zk_proto::quorum::{EnsembleConfig, EnsembleServer};
use zk_server_core::membership::KnownMemberships;
use zk_server_core::{Core, LearnerPort, QuorumInput, QuorumLink};

use crate::peers::{
    ElectionConnections, LinkTraffic, PeerContext, QuorumEvent, SendQueue, SnapshotStream, ToPeer,
    dial_master,
};
use crate::stats::LearnerStats;

/// Time for the links to send their last packets when the server stops. The next leader sends the
/// transactions that a peer has missed.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// The links to other servers, and what this iteration has for them.
pub(super) struct EnsembleLinks {
    pub(super) peers: Arc<PeerContext>,
    pub(super) election: ElectionConnections,
    links: HashMap<QuorumLink, PeerLink>,
    /// The links that receive something at the end of this iteration.
    dirty_links: Vec<QuorumLink>,
}

struct PeerLink {
    outgoing: Arc<SendQueue>,
    /// Whether this server is the learner on this link.
    is_to_master: bool,
    items: Vec<ToPeer>,
    /// The snapshot that follows the last SNAP packet.
    snapshot: Option<SnapshotStream>,
}

impl EnsembleLinks {
    pub(super) fn new(peers: Arc<PeerContext>, now: Duration) -> Self {
        Self {
            election: ElectionConnections::new(Arc::clone(&peers), now),
            peers,
            links: HashMap::new(),
            dirty_links: Vec::new(),
        }
    }

    pub(super) fn on_tick(&mut self, now: Duration) {
        if self.election.next_deadline().is_some_and(|at| at <= now) {
            self.election.on_tick(now);
        }
    }

    /// Converts an event of a link to an input for the core.
    pub(super) fn on_quorum_event(&mut self, event: QuorumEvent) -> QuorumInput {
        match event {
            QuorumEvent::Accepted {
                link,
                port,
                peer,
                outgoing,
            } => {
                self.add_link(link, peer, outgoing, false);
                QuorumInput::Accepted { link, port }
            }
            QuorumEvent::Dialled {
                attempt,
                link,
                peer,
                outgoing,
            } => {
                self.add_link(link, peer, outgoing, true);
                QuorumInput::Dialled { attempt, link }
            }
            QuorumEvent::DialFailed { attempt } => QuorumInput::DialFailed { attempt },
            QuorumEvent::TransferProgress(link) => QuorumInput::TransferProgress(link),
            QuorumEvent::Closed(link) => {
                self.links.remove(&link);
                QuorumInput::Closed(link)
            }
            QuorumEvent::FromLearner { link, packets } => {
                QuorumInput::FromLearner { link, packets }
            }
            QuorumEvent::FromLeader {
                link,
                packets,
                snapshot,
            } => {
                // The snapshot after a SNAP packet stays here until the core takes or rejects it.
                if let (Some(snapshot), Some(link)) = (snapshot, self.links.get_mut(&link)) {
                    link.snapshot = Some(snapshot);
                }
                QuorumInput::FromLeader { link, packets }
            }
        }
    }

    fn add_link(
        &mut self,
        link: QuorumLink,
        peer: SocketAddr,
        outgoing: Arc<SendQueue>,
        is_to_master: bool,
    ) {
        debug!(?link, %peer, "connected to another server");
        let fresh = PeerLink {
            outgoing,
            is_to_master,
            items: Vec::new(),
            snapshot: None,
        };
        self.links.insert(link, fresh);
    }

    /// The statistics of a link to a learner. `None` if the link has closed.
    pub(super) fn learner_stats(&self, link: QuorumLink) -> Option<&LearnerStats> {
        self.links.get(&link)?.outgoing.learner_stats()
    }

    /// The bytes of a link. `None` if the link has closed.
    pub(super) fn traffic(&self, link: QuorumLink) -> Option<&LinkTraffic> {
        Some(&self.links.get(&link)?.outgoing.traffic)
    }

    /// The bytes in the longest queue. The queues share their packets.
    pub(super) fn queued_bytes(&self) -> usize {
        let queues = self
            .links
            .values()
            .map(|link| link.outgoing.unwritten_bytes());
        queues.max().unwrap_or(0)
    }

    /// Whether a learner is connected to this server.
    pub(super) fn has_learners(&self) -> bool {
        self.links.values().any(|link| !link.is_to_master)
    }

    /// Returns the snapshot that follows the SNAP packet. If the link has closed, returns an ended
    /// stream.
    pub(super) fn take_snapshot(&mut self, link: QuorumLink) -> SnapshotStream {
        let link = self.links.get_mut(&link);
        let snapshot = link.and_then(|link| link.snapshot.take());
        snapshot.unwrap_or_else(SnapshotStream::already_closed)
    }

    /// Applies a changed or proposed membership. Returns this server's line before and after it.
    pub(super) fn set_membership(
        &mut self,
        now: Duration,
        known: KnownMemberships,
    ) -> [EnsembleServer; 2] {
        info!(
            active = %known.active().version(),
            proposed = ?known.proposed().map(EnsembleConfig::version),
            announced = ?known.announced().map(EnsembleConfig::version),
            "the membership of the ensemble is changing"
        );
        let old = self.peers.own_line();
        self.peers.set_membership(known);
        self.election.set_members(now);
        [old, self.peers.own_line()]
    }

    pub(super) fn dial(&self, to: ServerId, port: LearnerPort, attempt: u64) {
        dial_master(&self.peers, to, port, attempt);
    }

    /// Adds an item for a link. The item is dropped if the link has closed.
    pub(super) fn send(&mut self, to: QuorumLink, item: ToPeer) {
        let Some(link) = self.links.get_mut(&to) else {
            return;
        };
        if link.items.is_empty() {
            self.dirty_links.push(to);
        }
        link.items.push(item);
    }

    /// Closes a link after it has sent all earlier items.
    pub(super) fn close(&mut self, link: QuorumLink) {
        if let Some(link) = self.links.remove(&link)
            && (link.items.is_empty() || link.outgoing.post(link.items))
        {
            link.outgoing.close_after_drain();
        }
    }

    pub(super) fn abandon_transfer(&self, id: QuorumLink) {
        if let Some(link) = self.links.get(&id) {
            warn!(
                server = link.outgoing.server,
                "abandoning a learner's snapshot, because the memory is short; writes slow down \
                 for a voter's next attempt, but an observer may not join until the clients write \
                 less"
            );
            link.outgoing.close();
        }
    }

    /// Passes the collected items to the links, one batch for each. Closes those that are full.
    pub(super) fn dispatch(&mut self, core: &Core) {
        for id in self.dirty_links.drain(..) {
            let Some(link) = self.links.get_mut(&id) else {
                continue;
            };
            let items = std::mem::take(&mut link.items);
            let has_room = core.has_room_for_packets(link.outgoing.unwritten_bytes());
            let is_posted = has_room && link.outgoing.post(items);
            if !is_posted {
                link.outgoing.close();
                warn!(
                    server = link.outgoing.server,
                    "closing the link to a server that reads too slowly: its queue exceeds \
                     limits.bytesPerPeer, or by default its share of the memory"
                );
            }
        }
    }

    /// Closes all links after they have sent their last packets, within a time limit.
    pub(super) async fn drain_and_close(&self) {
        for link in self.links.values() {
            link.outgoing.close_after_drain();
        }
        let all_closed = async {
            for link in self.links.values() {
                link.outgoing.closed().await;
            }
        };
        if timeout(DRAIN_TIMEOUT, all_closed).await.is_err() {
            debug!("another server did not read the last packets in time");
        }
    }
}
