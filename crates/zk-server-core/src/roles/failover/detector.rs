//! Decides from heartbeats which members this server suspects (`docs/adr/0025-fast-failover.md`).
//!
//! Each heartbeat echoes the last one that its sender has received. So a new echo proves that the
//! peer runs, and that both directions work. The detector keeps two times for each peer:
//!
//! - The peer has last *answered*: it sent a new echo.
//! - The peer has last *supported* this server's leader: it named that leader, and its link on the
//!   quorum port was connected and not stuck.
//!
//! The peer is *suspected* if one of them is older than its limit. A peer that has never answered
//! is never suspected: it may be Apache's server.
//!
//! All times here come from a clock that stands still while this process is paused. The detector
//! knows no roles and no quorums.

use alloc::collections::BTreeMap;
use core::time::Duration;

use zk_proto::ServerId;
use zk_proto::quorum::{Heartbeat, HeartbeatEcho, PreVoteStance};

use crate::election::links::CONNECT_ROUND_TRIPS;

/// A server sends this many heartbeats to each peer within the timeout.
const HEARTBEATS_PER_TIMEOUT: u32 = 5;

#[derive(Debug)]
pub(super) struct FailureDetector {
    /// This server's own timeout, which sets the interval of its heartbeats.
    own_timeout: Duration,
    /// The longest timeout that this server or a peer has announced. It is the shortest limit.
    timeout: Duration,
    /// The time for which this process has run, and the monotonic clock at that time.
    now: Duration,
    checked_at: Duration,
    /// When the next heartbeats are due, on the monotonic clock.
    next_heartbeat_at: Duration,
    /// This server's leader, and since when it has this one.
    leader: Option<ServerId>,
    leader_since: Duration,
    /// The members that are known not to be Apache's server.
    peers: BTreeMap<ServerId, PeerHealth>,
}

#[derive(Debug, Default)]
struct PeerHealth {
    last_heartbeat: Option<Heartbeat>,
    received_at: Duration,
    newest_echo: Option<Duration>,
    answered_at: Option<Duration>,
    supported_at: Duration,
    /// When its packets on the quorum port have last replaced a heartbeat.
    excused_at: Duration,
    /// The bytes that had arrived on the quorum port at its last heartbeat.
    received_bytes: Option<u64>,
    /// The smoothed round trip, as in TCP (RFC 6298).
    round_trip: Duration,
    /// When it has last answered after a silence of more than its limit.
    returned_at: Option<Duration>,
}

impl FailureDetector {
    pub(super) fn new(timeout: Duration, now: Duration) -> Self {
        Self {
            own_timeout: timeout,
            timeout,
            now: Duration::ZERO,
            checked_at: now,
            next_heartbeat_at: now,
            leader: None,
            leader_since: Duration::ZERO,
            peers: BTreeMap::new(),
        }
    }

    /// Reads the monotonic clock. The caller does that before each other call.
    ///
    /// The server wakes up for each heartbeat. A longer gap is a pause of this process, in which it
    /// could not read the heartbeats of its peers.
    pub(super) fn advance_clock(&mut self, monotonic: Duration) {
        let elapsed = monotonic.saturating_sub(self.checked_at);
        self.now += elapsed.min(self.interval() * 3 / 2);
        self.checked_at = monotonic;
    }

    /// The time for which this process has run.
    pub(super) const fn running_time(&self) -> Duration {
        self.now
    }

    /// When the next heartbeats are due, on the monotonic clock.
    pub(super) const fn next_heartbeat_at(&self) -> Duration {
        self.next_heartbeat_at
    }

    pub(super) fn has_peers(&self) -> bool {
        !self.peers.is_empty()
    }

    /// Notes a new role. Every peer gets its whole limit to support the new leader.
    pub(super) fn set_leader(&mut self, leader: Option<ServerId>) {
        self.leader = leader;
        self.leader_since = self.now;
    }

    pub(super) const fn leader(&self) -> Option<ServerId> {
        self.leader
    }

    pub(super) fn remove_peer(&mut self, id: ServerId) {
        self.peers.remove(&id);
    }

    /// Handles the vote of a member, which shows whether the member understands heartbeats.
    pub(super) fn on_vote(&mut self, from: ServerId, is_ours: bool) {
        if is_ours {
            self.peers.entry(from).or_default();
        } else {
            self.peers.remove(&from);
        }
    }

    /// Handles the heartbeat of a member. `received_bytes` is described at
    /// [`Input::Heartbeat`](crate::Input::Heartbeat). `lacks_link` means that this server should
    /// have a link to the member, and is still connecting.
    pub(super) fn on_heartbeat(
        &mut self,
        from: ServerId,
        heartbeat: Heartbeat,
        received_bytes: Option<u64>,
        lacks_link: bool,
    ) {
        self.timeout = self.timeout.max(heartbeat.timeout);
        let (now, limit) = (self.now, self.limit(from));
        let peer = self.peers.entry(from).or_default();
        // The clock of a peer begins again when it restarts.
        if peer
            .last_heartbeat
            .is_some_and(|last| last.sent_at > heartbeat.sent_at)
        {
            *peer = PeerHealth::default();
        }
        let is_new = |echo: &HeartbeatEcho| Some(echo.sent_at) > peer.newest_echo;
        // An echo from the future belongs to an earlier run of this server.
        if let Some(echo) = heartbeat
            .echo
            .filter(|echo| is_new(echo) && echo.sent_at <= now)
        {
            peer.on_answer(now, echo, limit);
        }
        // Heartbeats are short, so they pass a network that drops long packets.
        let is_stuck = received_bytes == peer.received_bytes
            && received_bytes.is_some_and(|received| received < heartbeat.sent_bytes);
        let is_useless_leader =
            self.leader == Some(from) && heartbeat.stance == PreVoteStance::Opposes;
        if heartbeat.leader == self.leader && !is_stuck && !lacks_link && !is_useless_leader {
            peer.supported_at = now;
        }
        peer.last_heartbeat = Some(heartbeat);
        peer.received_at = now;
        peer.received_bytes = received_bytes;
    }

    /// Handles packets of a peer on the quorum port. If its heartbeats are overdue, only the
    /// election port is broken, so the packets count instead.
    pub(super) fn on_packets(&mut self, from: ServerId) {
        if self.is_overdue(from)
            && let Some(peer) = self.peers.get_mut(&from)
        {
            peer.excused_at = self.now;
        }
    }

    /// Whether two heartbeats of a peer have not arrived.
    pub(super) fn is_overdue(&self, id: ServerId) -> bool {
        let late = self.timeout / HEARTBEATS_PER_TIMEOUT * 2;
        let peer = self
            .peers
            .get(&id)
            .filter(|peer| peer.answered_at.is_some());
        peer.is_some_and(|peer| self.now - peer.received_at > late)
    }

    /// Completes one heartbeat for each peer from `template`, and schedules the next ones.
    pub(super) fn make_heartbeats(
        &mut self,
        template: Heartbeat,
    ) -> impl Iterator<Item = (ServerId, Heartbeat)> + '_ {
        self.next_heartbeat_at = self.checked_at + self.interval();
        let announced = self
            .peers
            .values()
            .filter_map(|peer| peer.announced_timeout(self.now));
        self.timeout = announced.fold(template.timeout, Duration::max);
        self.peers.iter().map(move |(&id, peer)| {
            let echo = peer.last_heartbeat.map(|last| HeartbeatEcho {
                sent_at: last.sent_at,
                age: template.sent_at - peer.received_at,
            });
            (id, Heartbeat { echo, ..template })
        })
    }

    /// Whether a peer has not answered, or has not supported this server's leader, for too long.
    pub(super) fn suspects(&self, id: ServerId) -> bool {
        let Some(peer) = self.peers.get(&id) else {
            return false;
        };
        let Some(answered_at) = peer.answered_at else {
            return false;
        };
        let confirmed_at = answered_at.min(peer.supported_at).max(peer.excused_at);
        // A learner supports a new leader only once it has connected.
        let connected_at = self.leader_since + peer.round_trip * CONNECT_ROUND_TRIPS;
        self.now > confirmed_at.max(connected_at) + self.limit(id)
    }

    /// The last heartbeat of a peer that still answers.
    pub(super) fn current_heartbeat(&self, id: ServerId) -> Option<&Heartbeat> {
        let peer = self.peers.get(&id)?;
        let does_answer = self.now - peer.answered_at? <= self.limit(id);
        peer.last_heartbeat.as_ref().filter(|_| does_answer)
    }

    pub(super) fn last_heartbeat(&self, id: ServerId) -> Option<&Heartbeat> {
        self.peers.get(&id)?.last_heartbeat.as_ref()
    }

    /// Whether a peer has ended a silence less than its limit ago.
    pub(super) fn has_just_returned(&self, id: ServerId) -> bool {
        let returned_at = self.peers.get(&id).and_then(|peer| peer.returned_at);
        returned_at.is_some_and(|time| self.now - time <= self.limit(id))
    }

    /// The smoothed round trip to a peer, or zero if it is unknown.
    pub(super) fn round_trip(&self, id: ServerId) -> Duration {
        self.peers
            .get(&id)
            .map_or(Duration::ZERO, |peer| peer.round_trip)
    }

    /// How long a peer may be silent.
    fn limit(&self, id: ServerId) -> Duration {
        self.timeout + self.round_trip(id) * 2
    }

    fn interval(&self) -> Duration {
        self.own_timeout / HEARTBEATS_PER_TIMEOUT
    }
}

impl PeerHealth {
    /// The timeout in its last heartbeat, until the peer has been silent for that time.
    fn announced_timeout(&self, now: Duration) -> Option<Duration> {
        let timeout = self.last_heartbeat?.timeout;
        (now - self.received_at <= timeout).then_some(timeout)
    }

    fn on_answer(&mut self, now: Duration, echo: HeartbeatEcho, limit: Duration) {
        let silence = now - self.answered_at.unwrap_or(now);
        // The first echo after a pause of the peer measures the pause, and not the network.
        if silence <= limit {
            let sample = (now - echo.sent_at).saturating_sub(echo.age).min(limit);
            self.round_trip = (self.round_trip * 7 + sample) / 8;
        } else {
            self.returned_at = Some(now);
        }
        self.newest_echo = Some(echo.sent_at);
        self.answered_at = Some(now);
    }
}
