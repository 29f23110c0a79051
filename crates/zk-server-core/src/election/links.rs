//! The connections of the election port (`QuorumCnxManager`, 3.9.5).
//!
//! [`ElectionLinks`] decides which server dials which, which connection of a pair stays open, and
//! which message is sent on it. It does not know addresses, which the caller resolves at every
//! dial. It does not know what a message means.
//!
//! Two servers keep one connection: the one that the server with the larger id dialled. It is
//! called their *link*. The server with the smaller id can only *call*: it dials, sends its initial
//! message and closes the connection. Then the server with the larger id dials back.
//!
//! Each peer has its own state, so an unreachable peer does not delay the others. In this diagram,
//! "larger" and "smaller" compare this server's id with the peer's:
//!
//! ```text
//!            due                      larger: connected
//!   idle ──────────► dialling ───────────────────────────────────────► linked
//!    ▲                │    │ smaller: announced           ▲              │
//!    │ failed, backoff│    └────────────► called ─────────┘ dialled back │
//!    ├────────────────┘                     │ not dialled back in time   │
//!    ├──────────────────────────────────────┘                            │
//!    └───────────────────────────────────────────────────────────────────┘ closed
//! ```
//!
//! In every state, a connection from a peer with a larger id becomes the link.
//!
//! This server dials every *member*, that is every voter, even if there is no message for it. So
//! the links exist before an election begins, and the election knows which voters are unreachable.
//! A *non-voter* is a peer that is not a member, such as an observer. This server dials a non-voter
//! only to call it back.
//!
//! A link counts from the end of TCP's handshake, and the peer knows it only after TLS and SASL.
//! So the times for a link and for a call back grow with the round trip that the dial has measured.
//!
//! Only the newest message for a peer waits to be sent. If no message waits when a new link begins,
//! the last message is sent again, because the connection before may have lost it. A heartbeat has
//! its own position behind that message, and is never sent again.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use zk_proto::ServerId;
use zk_proto::quorum::Address;

use crate::util::random::SplitMix64;

/// The most round trips until a server accepts a connection of another one: one for TCP, two for
/// TLS 1.2, and three for Kerberos.
pub(crate) const CONNECT_ROUND_TRIPS: u32 = 6;

/// A longer dial has waited for a name or for a lost packet.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(500);

/// The shortest time between two dials of a peer that calls again and again. It keeps each call as
/// expensive for the caller as for this server.
const CALL_BACK_INTERVAL_MIN: Duration = Duration::from_millis(5);

/// A dial that takes this long may be going to an address that the peer has left. If the peer calls
/// then, a second dial begins.
const SLOW_DIAL_TIME: Duration = Duration::from_millis(100);

/// When to dial a peer with a larger id again if its link broke less than [`RECENT_BREAK_WINDOW`]
/// before the announcement. The peer may have died right after it accepted the announcement,
/// because a listening socket can outlive the other sockets of a process. Only another dial shows
/// that.
const PROBE_DELAY: Duration = Duration::from_millis(50);
const RECENT_BREAK_WINDOW: Duration = Duration::from_secs(1);

/// The most dials of one peer at the same time.
const CONCURRENT_DIALS_MAX: u32 = 2;

/// The number of a connection. The caller assigns it and never uses it again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);

/// Settings of [`ElectionLinks`].
#[derive(Debug, Clone)]
pub struct LinksConfig {
    /// This server.
    pub me: ServerId,
    /// The seed for the random part of each wait.
    pub seed: u64,
    /// The wait after the first failed dial. It doubles with each further failure. The actual wait
    /// is a random part of it, at least half.
    pub retry_min: Duration,
    /// The longest wait after a failed dial.
    pub retry_max: Duration,
    /// How long a dial may take (`cnxTimeout`, 5 s in Apache's server). While packets to a peer are
    /// lost, each dial takes this long. So this server finds the peer again at most this long after
    /// packets arrive again.
    ///
    /// A link younger than this stays open when its peer calls, because the peer probably called
    /// before it knew the link.
    pub dial_timeout: Duration,
    /// How long a peer with a larger id may take to dial back before it counts as unreachable. The
    /// measured time for a call and its answer is added.
    pub call_back_timeout: Duration,
    /// A link that ends before this age is dialled again only after a wait. The measured time for a
    /// call and its answer is added, because a refused handshake can take that long.
    pub link_lifetime_min: Duration,
    /// The largest number of non-voters. Beyond it, a further non-voter takes the slot of the one
    /// with the oldest link.
    pub non_voters_max: usize,
}

impl LinksConfig {
    /// The defaults.
    #[must_use]
    pub fn new(me: ServerId, seed: u64) -> Self {
        Self {
            me,
            seed,
            retry_min: Duration::from_millis(50),
            retry_max: Duration::from_secs(2),
            dial_timeout: Duration::from_secs(2),
            call_back_timeout: Duration::from_secs(1),
            link_lifetime_min: Duration::from_millis(200),
            non_voters_max: 1_024,
        }
    }
}

/// The decision about an accepted connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcceptDecision {
    /// Keep the connection: it is the link to this peer. A peer without an id of its own gets a
    /// negative one here.
    Keep(ServerId),
    /// Close the connection, because this server has the larger id and dials back. A
    /// [`LinkEffect::Dial`] follows, unless a dial is in progress or the link is new.
    CallBack,
    /// Close the connection. Nothing follows.
    Refuse(LinkRefusal),
}

/// Why an accepted connection is closed for good.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkRefusal {
    /// The caller has this server's own id: one of the two is misconfigured (ZOOKEEPER-2164).
    OwnId,
    /// The caller has a negative id, which no server can have.
    BadId,
    /// There are [`LinksConfig::non_voters_max`] non-voters, and none can be replaced because this
    /// server is calling them back.
    TooManyNonVoters,
}

/// The decision about a connection that this server opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DialDecision {
    /// Send the initial message and keep the connection: it is the link to the peer.
    Keep,
    /// Send the initial message, then close the connection. The peer has the larger id and dials
    /// back.
    Announce,
    /// Close the connection without sending anything. There is a link already, and an initial
    /// message would make the peer close it.
    Drop,
}

/// An action for the caller. The caller performs the actions in the given order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LinkEffect<M> {
    /// Resolve the peer's address and connect. Then call [`ElectionLinks::on_dialled`] or
    /// [`ElectionLinks::on_dial_failed`], exactly once.
    Dial {
        /// The peer.
        peer: ServerId,
        /// The addresses that the peer sent with its last call. Use them if no membership contains
        /// the peer's address. Empty if the peer never called.
        announced_addresses: Vec<Address>,
        /// How long TCP's handshake may take.
        timeout: Duration,
    },
    /// Send a message on the link. Then call [`ElectionLinks::on_written`], or
    /// [`ElectionLinks::on_closed`] if the link breaks.
    Write {
        /// The peer.
        peer: ServerId,
        /// Its link.
        link: LinkId,
        /// The message.
        message: M,
    },
    /// Close a connection. No further call about it is necessary.
    Close {
        /// The connection.
        link: LinkId,
    },
    /// There is a new link to the peer. A message that is passed to [`ElectionLinks::send`] before
    /// the next effect is taken is the first on this link.
    Up {
        /// The peer.
        peer: ServerId,
    },
    /// The link to the peer ended. The peer may still be reachable: the next dial shows that.
    Down {
        /// The peer.
        peer: ServerId,
    },
    /// The peer is unreachable: a dial failed, or the peer did not dial back in time.
    Unreachable {
        /// The peer.
        peer: ServerId,
    },
}

/// The connections of one server's election port. `M` is the type of the messages. The
/// [module](self) explains the rules.
#[derive(Debug)]
pub struct ElectionLinks<M> {
    config: LinksConfig,
    random: SplitMix64,
    peers: BTreeMap<ServerId, PeerLinkState<M>>,
    next_anonymous_id: i64,
    effects: VecDeque<LinkEffect<M>>,
}

#[derive(Debug)]
struct PeerLinkState<M> {
    is_member: bool,
    link: Option<ElectionLink<M>>,
    dial: DialState,
    /// The number of dials in progress.
    dials_in_progress: u32,
    dialled_at: Option<Duration>,
    /// Since when at least one dial has been in progress.
    dialling_since: Duration,
    /// The duration of the last successful dial.
    round_trip: Duration,
    broke_at: Option<Duration>,
    backoff: Duration,
    announced_addresses: Vec<Address>,
    unsent_message: Option<M>,
    last_message: Option<M>,
}

#[derive(Debug)]
struct ElectionLink<M> {
    id: LinkId,
    opened_at: Duration,
    is_writing: bool,
    unsent_heartbeat: Option<M>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DialState {
    /// No dial is due. One may be in progress.
    Idle,
    /// A dial is due at this time.
    DialDue(Duration),
    /// This server has called. The peer has until this time to dial back.
    AwaitingCallBack(Duration),
    /// This server has called a peer whose link broke a moment ago. If the peer has not dialled
    /// back by this time, this server dials again.
    ProbeDue(Duration),
}

impl<M> PeerLinkState<M> {
    fn new(retry_min: Duration) -> Self {
        Self {
            is_member: false,
            link: None,
            dial: DialState::Idle,
            dials_in_progress: 0,
            dialled_at: None,
            dialling_since: Duration::ZERO,
            round_trip: Duration::ZERO,
            broke_at: None,
            backoff: retry_min,
            announced_addresses: Vec::new(),
            unsent_message: None,
            last_message: None,
        }
    }

    /// The time that the network needs for a call and for the connection that answers it.
    fn setup_time(&self) -> Duration {
        self.round_trip * CONNECT_ROUND_TRIPS * 2
    }
}

impl<M: Clone> ElectionLinks<M> {
    /// Creates the state of a server without links and members.
    #[must_use]
    pub fn new(config: LinksConfig) -> Self {
        Self {
            random: SplitMix64::new(config.seed),
            config,
            peers: BTreeMap::new(),
            next_anonymous_id: -1,
            effects: VecDeque::new(),
        }
    }

    /// Sets the members, which are the servers to keep links with: all voters, during a reconfig
    /// those of both memberships. This server itself is ignored. New members are dialled at once. A
    /// server that is no longer a member keeps its link.
    pub fn set_members(&mut self, now: Duration, members: impl IntoIterator<Item = ServerId>) {
        let members: BTreeSet<ServerId> = members.into_iter().collect();
        for (id, peer) in &mut self.peers {
            if peer.is_member && !members.contains(id) {
                peer.is_member = false;
                peer.dial = DialState::Idle;
            }
        }
        for id in members {
            if id == self.config.me {
                continue;
            }
            let retry_min = self.config.retry_min;
            let peer = self
                .peers
                .entry(id)
                .or_insert_with(|| PeerLinkState::new(retry_min));
            peer.is_member = true;
            if peer.link.is_none() && peer.dials_in_progress == 0 && peer.dial == DialState::Idle {
                peer.dial = DialState::DialDue(now);
            }
        }
        self.remove_idle_non_voters();
        self.on_tick(now);
    }

    /// Sends a message to a peer as soon as its link is free. The message replaces one that still
    /// waits. A message to a non-voter without a link is dropped: the non-voter sends its vote
    /// again.
    pub fn send(&mut self, to: ServerId, message: M) {
        if let Some(peer) = self.peers.get_mut(&to) {
            peer.unsent_message = Some(message);
        }
    }

    /// Sends a heartbeat to a peer as soon as its link is free. It replaces a heartbeat that still
    /// waits. It is dropped if there is no link.
    pub fn send_heartbeat(&mut self, to: ServerId, heartbeat: M) {
        if let Some(link) = self.peers.get_mut(&to).and_then(|peer| peer.link.as_mut()) {
            link.unsent_heartbeat = Some(heartbeat);
        }
    }

    /// Handles an accepted connection. Its initial message was read before, and the peer's
    /// authentication was checked if it is required.
    pub fn on_accepted(
        &mut self,
        now: Duration,
        link: LinkId,
        from: ServerId,
        listens_at: Vec<Address>,
    ) -> AcceptDecision {
        let me = self.config.me;
        if from == me {
            return AcceptDecision::Refuse(LinkRefusal::OwnId);
        }
        if from.0 < 0 {
            return AcceptDecision::Refuse(LinkRefusal::BadId);
        }
        let is_anonymous = from == ServerId::ANONYMOUS_OBSERVER;
        if (is_anonymous || !self.peers.contains_key(&from))
            && self.peers.values().filter(|peer| !peer.is_member).count()
                >= self.config.non_voters_max
            && !self.evict_non_voter()
        {
            return AcceptDecision::Refuse(LinkRefusal::TooManyNonVoters);
        }
        let id = if is_anonymous {
            self.take_anonymous_id()
        } else {
            from
        };
        if from > me {
            self.set_link(now, id, link);
            AcceptDecision::Keep(id)
        } else {
            self.call_back(now, id, listens_at);
            AcceptDecision::CallBack
        }
    }

    /// Handles a connection that this server opened. Nothing was sent on it yet.
    ///
    /// # Panics
    /// If no dial of this peer is in progress.
    pub fn on_dialled(&mut self, now: Duration, to: ServerId, link: LinkId) -> DialDecision {
        let (me, timeout) = (self.config.me, self.config.call_back_timeout);
        let peer = self.finish_dial(to);
        peer.round_trip = now.saturating_sub(peer.dialling_since).min(ROUND_TRIP_MAX);
        if peer.link.is_some() {
            return DialDecision::Drop;
        }
        if to > me {
            let broke_at = peer.broke_at.take();
            peer.dial = match broke_at.filter(|&at| now < at + RECENT_BREAK_WINDOW) {
                Some(_) => DialState::ProbeDue(now + PROBE_DELAY),
                None => DialState::AwaitingCallBack(now + timeout + peer.setup_time()),
            };
            return DialDecision::Announce;
        }
        self.set_link(now, to, link);
        DialDecision::Keep
    }

    /// Handles a failed dial.
    ///
    /// # Panics
    /// If no dial of this peer is in progress.
    pub fn on_dial_failed(&mut self, now: Duration, to: ServerId) {
        let peer = self.finish_dial(to);
        if peer.link.is_some() || peer.dials_in_progress > 0 {
            return;
        }
        match &mut peer.dial {
            DialState::Idle => self.on_unreachable(now, to),
            // The peer has called during this dial.
            DialState::DialDue(at) => *at = (*at).min(now + CALL_BACK_INTERVAL_MIN),
            DialState::AwaitingCallBack(_) | DialState::ProbeDue(_) => {}
        }
    }

    /// Handles the end of a write: the link can take the next message.
    pub fn on_written(&mut self, peer: ServerId, link: LinkId) {
        if let Some(current) = self.current_link_mut(peer, link) {
            current.is_writing = false;
        }
    }

    /// Handles the end of a connection that was kept.
    pub fn on_closed(&mut self, now: Duration, peer: ServerId, link: LinkId) {
        let Some(current) = self.current_link_mut(peer, link) else {
            return;
        };
        let lived = now.saturating_sub(current.opened_at);
        let setup_time = self
            .peers
            .get(&peer)
            .map_or(Duration::ZERO, PeerLinkState::setup_time);
        let wait = if lived < self.config.link_lifetime_min + setup_time {
            Some(self.next_backoff(peer))
        } else {
            None
        };
        self.effects.push_back(LinkEffect::Down { peer });
        let Some(state) = self.peers.get_mut(&peer) else {
            return;
        };
        state.link = None;
        state.broke_at = Some(now);
        if wait.is_none() {
            state.backoff = self.config.retry_min;
        }
        if state.is_member && state.dials_in_progress == 0 {
            state.dial = DialState::DialDue(now + wait.unwrap_or_default());
        }
        self.remove_idle_non_voters();
        self.on_tick(now);
    }

    /// Does what is due: dials peers, and gives up on peers that did not dial back in time.
    pub fn on_tick(&mut self, now: Duration) {
        let late: Vec<ServerId> = self
            .peers
            .iter()
            .filter(
                |(_, peer)| matches!(peer.dial, DialState::AwaitingCallBack(until) if until <= now),
            )
            .map(|(&id, _)| id)
            .collect();
        for id in late {
            self.on_unreachable(now, id);
        }
        for (&id, peer) in &mut self.peers {
            if matches!(peer.dial, DialState::DialDue(at) | DialState::ProbeDue(at) if at <= now) {
                peer.dial = DialState::Idle;
                if peer.dials_in_progress == 0 {
                    peer.dialling_since = now;
                }
                peer.dials_in_progress += 1;
                peer.dialled_at = Some(now);
                self.effects.push_back(LinkEffect::Dial {
                    peer: id,
                    announced_addresses: peer.announced_addresses.clone(),
                    timeout: self.config.dial_timeout,
                });
            }
        }
    }

    /// When the caller must call [`ElectionLinks::on_tick`] next.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Duration> {
        let due = |peer: &PeerLinkState<M>| match peer.dial {
            DialState::Idle => None,
            DialState::DialDue(at) | DialState::AwaitingCallBack(at) | DialState::ProbeDue(at) => {
                Some(at)
            }
        };
        self.peers.values().filter_map(due).min()
    }

    /// Takes the next action. A write is created only when it is taken, so it always contains the
    /// newest message.
    pub fn next_effect(&mut self) -> Option<LinkEffect<M>> {
        if let Some(effect) = self.effects.pop_front() {
            return Some(effect);
        }
        self.peers.iter_mut().find_map(|(&peer, state)| {
            let link = state.link.as_mut().filter(|link| !link.is_writing)?;
            let message = match state.unsent_message.take() {
                Some(message) => state.last_message.insert(message).clone(),
                None => link.unsent_heartbeat.take()?,
            };
            link.is_writing = true;
            Some(LinkEffect::Write {
                peer,
                link: link.id,
                message,
            })
        })
    }

    /// Whether this connection is the link to the peer. Ignore messages from any other connection:
    /// they may be older than those from the link.
    #[must_use]
    pub fn is_current(&self, peer: ServerId, link: LinkId) -> bool {
        let current = self.peers.get(&peer).and_then(|peer| peer.link.as_ref());
        current.is_some_and(|current| current.id == link)
    }

    /// Whether there is a link to the peer.
    #[must_use]
    pub fn is_linked(&self, peer: ServerId) -> bool {
        self.peers
            .get(&peer)
            .is_some_and(|peer| peer.link.is_some())
    }

    fn current_link_mut(&mut self, peer: ServerId, link: LinkId) -> Option<&mut ElectionLink<M>> {
        let current = self.peers.get_mut(&peer)?.link.as_mut()?;
        (current.id == link).then_some(current)
    }

    /// Closes the oldest link to a non-voter. Returns false if there is none.
    fn evict_non_voter(&mut self) -> bool {
        let non_voters = self
            .peers
            .iter()
            .filter(|(_, peer)| !peer.is_member && peer.dials_in_progress == 0);
        let links = non_voters.filter_map(|(&id, peer)| Some((peer.link.as_ref()?, id)));
        let oldest = links.map(|(link, id)| (link.opened_at, link.id, id)).min();
        let Some((_, link, peer)) = oldest else {
            return false;
        };
        self.peers.remove(&peer);
        self.effects.push_back(LinkEffect::Close { link });
        self.effects.push_back(LinkEffect::Down { peer });
        true
    }

    fn take_anonymous_id(&mut self) -> ServerId {
        let id = ServerId(self.next_anonymous_id);
        self.next_anonymous_id -= 1;
        id
    }

    /// Makes this connection the link to the peer. It replaces an existing link, because the peer
    /// may know that the existing one is dead.
    fn set_link(&mut self, now: Duration, id: ServerId, link: LinkId) {
        let retry_min = self.config.retry_min;
        let peer = self
            .peers
            .entry(id)
            .or_insert_with(|| PeerLinkState::new(retry_min));
        let fresh = ElectionLink {
            id: link,
            opened_at: now,
            is_writing: false,
            unsent_heartbeat: None,
        };
        if let Some(before) = peer.link.replace(fresh) {
            let close = LinkEffect::Close { link: before.id };
            self.effects.push_back(close);
            self.effects.push_back(LinkEffect::Down { peer: id });
        }
        peer.dial = DialState::Idle;
        if peer.unsent_message.is_none() {
            peer.unsent_message.clone_from(&peer.last_message);
        }
        self.effects.push_back(LinkEffect::Up { peer: id });
    }

    /// Dials a peer with a smaller id that called. A peer calls only while it has no link to this
    /// server. So this server closes the link that it still has.
    fn call_back(&mut self, now: Duration, id: ServerId, listens_at: Vec<Address>) {
        let retry_min = self.config.retry_min;
        let peer = self
            .peers
            .entry(id)
            .or_insert_with(|| PeerLinkState::new(retry_min));
        peer.announced_addresses = listens_at;
        if let Some(link) = &peer.link {
            if now < link.opened_at + self.config.dial_timeout + peer.setup_time() {
                return;
            }
            let close = LinkEffect::Close { link: link.id };
            peer.link = None;
            self.effects.push_back(close);
            self.effects.push_back(LinkEffect::Down { peer: id });
        }
        // A dial in progress may have begun before the peer listened, so another one becomes due.
        let wait = match peer.dials_in_progress {
            0 => CALL_BACK_INTERVAL_MIN,
            _ => SLOW_DIAL_TIME,
        };
        if peer.dials_in_progress < CONCURRENT_DIALS_MAX {
            let soonest = peer.dialled_at.map_or(now, |at| at + wait);
            peer.dial = DialState::DialDue(soonest.max(now));
        }
        self.on_tick(now);
    }

    fn finish_dial(&mut self, to: ServerId) -> &mut PeerLinkState<M> {
        let peer = self
            .peers
            .get_mut(&to)
            .filter(|peer| peer.dials_in_progress > 0);
        let peer =
            peer.expect("each dial is reported exactly once, and its peer is kept until then");
        peer.dials_in_progress -= 1;
        peer
    }

    fn on_unreachable(&mut self, now: Duration, id: ServerId) {
        let wait = self.next_backoff(id);
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.dial = if peer.is_member {
                DialState::DialDue(now + wait)
            } else {
                DialState::Idle
            };
        }
        self.effects.push_back(LinkEffect::Unreachable { peer: id });
        self.remove_idle_non_voters();
    }

    /// Returns a random wait between half of the peer's backoff and all of it. Then doubles the
    /// backoff.
    fn next_backoff(&mut self, id: ServerId) -> Duration {
        let Some(peer) = self.peers.get_mut(&id) else {
            return Duration::ZERO;
        };
        let half = peer.backoff / 2;
        peer.backoff = (peer.backoff * 2).min(self.config.retry_max);
        let parts = 1_000;
        let drawn = u32::try_from(self.random.next_below(parts)).expect("it is below the bound");
        half + half * drawn / 1_000
    }

    /// Forgets non-voters that have no link and no dial due or in progress.
    fn remove_idle_non_voters(&mut self) {
        self.peers.retain(|_, peer| {
            peer.is_member
                || peer.link.is_some()
                || peer.dials_in_progress > 0
                || peer.dial != DialState::Idle
        });
    }
}
