//! The network: connections that carry bytes in order.
//!
//! Each direction of a connection is a pipe. Bytes arrive at the other end after a delay, and often
//! in other segments than they were sent in. They wait while a fault blocks the route or the
//! receiving process is suspended. A connection that breaks loses some of the bytes on their way in
//! each direction, so the received data may end in the middle of a frame.
//!
//! A machine without power does not close its connections. The other side notices the loss only
//! when it sends something after the machine is back.

use std::collections::{BTreeSet, VecDeque};
use std::ops::{Index, IndexMut};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use zk_server_core::LearnerPort;

use crate::plan::{NetPlan, TIMEOUT_TO_DELAY_RATIO};
use crate::random::Random;
use crate::schedule::{EventSchedule, Incarnation, SimEvent, SimTime};
use crate::trace::Trace;

/// Enough for a heartbeat, and too little for the proposal of a write.
const SHORT_SEGMENT_BYTES_MAX: usize = 79;

/// Number of a connection. Numbers are never used again.
pub(crate) type ConnNumber = u32;

/// The index of a machine: a server, or a site with clients.
pub(crate) type MachineIndex = usize;

/// One end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ConnSide {
    Dialler,
    Acceptor,
}

impl ConnSide {
    const BOTH: [Self; 2] = [Self::Dialler, Self::Acceptor];

    pub(crate) fn other(self) -> Self {
        match self {
            Self::Dialler => Self::Acceptor,
            Self::Acceptor => Self::Dialler,
        }
    }
}

/// One value for each side.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PerSide<T> {
    pub(crate) dialler: T,
    pub(crate) acceptor: T,
}

impl<T> Index<ConnSide> for PerSide<T> {
    type Output = T;

    fn index(&self, side: ConnSide) -> &T {
        match side {
            ConnSide::Dialler => &self.dialler,
            ConnSide::Acceptor => &self.acceptor,
        }
    }
}

impl<T> IndexMut<ConnSide> for PerSide<T> {
    fn index_mut(&mut self, side: ConnSide) -> &mut T {
        match side {
            ConnSide::Dialler => &mut self.dialler,
            ConnSide::Acceptor => &mut self.acceptor,
        }
    }
}

/// The purpose of a connection, with data of the side that opened it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnPurpose {
    /// A client's session.
    Client { client: u16 },
    /// A session of an application's client.
    App { app: u16 },
    /// A learner's link to the server from which it learns.
    Quorum { at: LearnerPort, attempt: u64 },
    /// A link that carries votes.
    Election { to: i64 },
}

/// An event for one side of a connection.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ConnEvent {
    /// Nothing has arrived.
    Nothing,
    /// The acceptor has a new connection.
    Accepted,
    /// The acceptor has answered the dialler, and the connection is open.
    Connected,
    /// The acceptor's machine has refused the connection.
    Refused,
    /// More bytes can be read.
    Bytes,
    /// The other side has closed the connection. This side is closed now, too.
    ClosedByPeer,
}

#[derive(Debug)]
pub(crate) struct SimConn {
    pub(crate) purpose: ConnPurpose,
    /// Whether the acceptor's machine has answered the dialler.
    is_answered: bool,
    /// The dialler has lost the connection. Everything that the acceptor sends vanishes.
    is_half_open: bool,
    machines: PerSide<MachineIndex>,
    incarnations: PerSide<Incarnation>,
    states: PerSide<SideState>,
    /// The bytes on their way to each side.
    pipes: PerSide<SegmentQueue>,
    /// The bytes that have arrived at each side but are not read yet.
    inputs: PerSide<BytesMut>,
}

impl SimConn {
    pub(crate) fn machines(&self) -> PerSide<MachineIndex> {
        self.machines
    }

    pub(crate) fn machine_at(&self, side: ConnSide) -> MachineIndex {
        self.machines[side]
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum SideState {
    /// The connection is not open yet.
    #[default]
    Opening,
    Open,
    Closed,
}

#[derive(Debug, Default)]
struct SegmentQueue {
    segments: VecDeque<Segment>,
    bytes: usize,
    /// All bytes that were sent, including those that have arrived.
    total_bytes: u64,
    last_arrival_at: SimTime,
    /// The number of arrivals that wait for the end of a fault.
    stalled_arrivals: u32,
    /// The last segment is the end of the connection. No segment may follow.
    is_ended: bool,
}

#[derive(Debug)]
enum Segment {
    Open,
    Bytes(Bytes),
    Refusal,
    Close,
}

/// A machine, as the network sees it.
#[derive(Debug, Clone)]
pub(crate) struct MachineState {
    pub(crate) has_power: bool,
    /// Whether its process is running.
    pub(crate) is_listening: bool,
    /// Whether its process listens for other servers. A standalone server does not.
    pub(crate) has_peer_ports: bool,
    /// Whether its process is suspended. The kernel still answers new connections.
    pub(crate) is_suspended: bool,
    pub(crate) incarnation: Incarnation,
}

/// The state of the route between two machines, in one direction.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RouteState {
    /// The number of faults that block the route.
    pub(crate) blocking_faults: u32,
    /// An additional delay.
    pub(crate) delay: Duration,
    /// The bandwidth in bytes per ms; 0 for no limit.
    pub(crate) bytes_per_ms: u64,
    /// Whether a segment above [`SHORT_SEGMENT_BYTES_MAX`] waits, and with it all later ones.
    pub(crate) drops_long_segments: bool,
}

#[derive(Debug)]
pub(crate) struct SimNetwork {
    plan: NetPlan,
    conns: Vec<Option<Box<SimConn>>>,
    machines: Vec<MachineState>,
    routes: Vec<Vec<RouteState>>,
    stalled_pipes: BTreeSet<(ConnNumber, ConnSide)>,
    /// The dials since a script has last cleared them.
    pub(crate) dials: Vec<ConnPurpose>,
}

/// The parts of the simulation that the network uses.
pub(crate) struct NetContext<'a> {
    pub(crate) now: SimTime,
    pub(crate) random: &'a mut Random,
    pub(crate) schedule: &'a mut EventSchedule,
    pub(crate) trace: &'a mut Trace,
}

impl SimNetwork {
    /// Creates the network between the servers, which have the first indices, and the sites of
    /// clients.
    pub(crate) fn new(plan: NetPlan, servers: usize, sites: usize) -> Self {
        let machine = |index| MachineState {
            has_power: true,
            is_listening: index >= servers,
            has_peer_ports: true,
            is_suspended: false,
            incarnation: 0,
        };
        let indexes = servers + sites;
        Self {
            plan,
            conns: Vec::new(),
            machines: (0..indexes).map(machine).collect(),
            routes: vec![vec![RouteState::default(); indexes]; indexes],
            stalled_pipes: BTreeSet::new(),
            dials: Vec::new(),
        }
    }

    /// Ends the occasional long delays. Shortens the usual ones if they would often make a
    /// connection exceed `timeout`.
    pub(crate) fn end_long_delays(&mut self, timeout: Duration) {
        self.plan.delay_spike_per_mille = 0;
        self.plan.jitter_mean = self.plan.jitter_mean.min(timeout / TIMEOUT_TO_DELAY_RATIO);
    }

    /// Shortens the usual delays to those of a local network.
    pub(crate) fn make_fast(&mut self) {
        self.plan.jitter_mean = self.plan.jitter_mean.min(Duration::from_micros(500));
    }

    pub(crate) fn machine_mut(&mut self, index: MachineIndex) -> &mut MachineState {
        self.machines
            .get_mut(index)
            .expect("a machine of the simulation")
    }

    pub(crate) fn route_mut(&mut self, from: MachineIndex, to: MachineIndex) -> &mut RouteState {
        let row = self
            .routes
            .get_mut(from)
            .expect("a machine of the simulation");
        row.get_mut(to).expect("a machine of the simulation")
    }

    fn route(&self, from: MachineIndex, to: MachineIndex) -> RouteState {
        let row = self.routes.get(from).expect("a machine of the simulation");
        *row.get(to).expect("a machine of the simulation")
    }

    fn machine(&self, index: MachineIndex) -> &MachineState {
        self.machines
            .get(index)
            .expect("a machine of the simulation")
    }

    /// The connection, unless both sides have closed it.
    pub(crate) fn get(&self, conn: ConnNumber) -> Option<&SimConn> {
        self.conns.get(conn as usize)?.as_deref()
    }

    pub(crate) fn get_mut(&mut self, conn: ConnNumber) -> Option<&mut SimConn> {
        self.conns.get_mut(conn as usize)?.as_deref_mut()
    }

    /// The bytes that have arrived but are not read yet; `None` if this side is closed.
    pub(crate) fn unread_bytes(
        &mut self,
        conn: ConnNumber,
        side: ConnSide,
    ) -> Option<&mut BytesMut> {
        let conn = self.get_mut(conn)?;
        (conn.states[side] == SideState::Open).then_some(&mut conn.inputs[side])
    }

    /// Whether this side is open.
    pub(crate) fn is_open(&self, conn: ConnNumber, side: ConnSide) -> bool {
        self.get(conn)
            .is_some_and(|conn| conn.states[side] == SideState::Open)
    }

    /// All connections that are not closed on both sides, in the order of their numbers.
    pub(crate) fn open_connections(&self) -> impl Iterator<Item = ConnNumber> + '_ {
        let conns = self.conns.iter().enumerate();
        conns
            .filter(|(_, conn)| conn.is_some())
            .map(|(number, _)| u32::try_from(number).expect("connections are numbered in 32 bits"))
    }

    /// Dials. Later the dialler receives the result as an [`ConnEvent`], or the dial times out.
    pub(crate) fn dial(
        &mut self,
        net_ctx: &mut NetContext<'_>,
        from: MachineIndex,
        to: MachineIndex,
        purpose: ConnPurpose,
    ) -> ConnNumber {
        let number = u32::try_from(self.conns.len()).expect("fewer than 2^32 connections");
        let incarnation = self.machine(from).incarnation;
        self.dials.push(purpose);
        self.conns.push(Some(Box::new(SimConn {
            purpose,
            is_answered: false,
            is_half_open: false,
            machines: PerSide {
                dialler: from,
                acceptor: to,
            },
            incarnations: PerSide {
                dialler: incarnation,
                acceptor: 0,
            },
            states: PerSide::default(),
            pipes: PerSide::default(),
            inputs: PerSide::default(),
        })));
        // A server learns of a quorum link after TLS and SASL, and of an election link before them.
        if let ConnPurpose::Quorum { .. } = purpose {
            self.delay_by_handshakes(net_ctx.now, number);
        }
        self.enqueue_segment(net_ctx, number, ConnSide::Acceptor, Segment::Open);
        if let ConnPurpose::Election { .. } = purpose {
            self.delay_by_handshakes(net_ctx.now, number);
        }
        let timeout = net_ctx.now + self.plan.dial_timeout;
        net_ctx.schedule.add(timeout, SimEvent::DialTimeout(number));
        number
    }

    fn delay_by_handshakes(&mut self, now: SimTime, number: ConnNumber) {
        let end = now + self.plan.handshake_time;
        let pipe = &mut self.get_mut(number).expect("it is new").pipes.acceptor;
        pipe.last_arrival_at = pipe.last_arrival_at.max(end);
    }

    /// Gives up a dial that has taken too long. Returns `false` if it was already answered.
    pub(crate) fn give_up_dial(
        &mut self,
        net_ctx: &mut NetContext<'_>,
        number: ConnNumber,
    ) -> bool {
        let is_coming = self
            .get(number)
            .is_some_and(|conn| conn.states.dialler == SideState::Opening);
        if is_coming {
            self.close(net_ctx, number, ConnSide::Dialler, true);
        }
        is_coming
    }

    /// Sends bytes from a side. A fault may keep them from arriving.
    pub(crate) fn send(
        &mut self,
        net_ctx: &mut NetContext<'_>,
        number: ConnNumber,
        from: ConnSide,
        mut bytes: Bytes,
    ) {
        if !self.is_open(number, from) || bytes.is_empty() {
            return;
        }
        net_ctx.trace.hash_bytes(&bytes);
        let to = from.other();
        while bytes.len() > self.plan.segment_bytes_max {
            let segment = bytes.split_to(self.plan.segment_bytes_max);
            self.enqueue_segment(net_ctx, number, to, Segment::Bytes(segment));
        }
        if bytes.len() > 1 && net_ctx.random.chance(self.plan.split_per_mille) {
            let at = 1 + net_ctx.random.index(bytes.len() - 1);
            let segment = bytes.split_to(at);
            self.enqueue_segment(net_ctx, number, to, Segment::Bytes(segment));
        }
        self.enqueue_segment(net_ctx, number, to, Segment::Bytes(bytes));
    }

    /// The number of bytes that a side has sent and that have not arrived.
    pub(crate) fn bytes_in_flight(&self, number: ConnNumber, from: ConnSide) -> usize {
        let to = from.other();
        self.get(number).map_or(0, |conn| conn.pipes[to].bytes)
    }

    /// The number of bytes that a side has sent.
    pub(crate) fn sent_bytes(&self, number: ConnNumber, from: ConnSide) -> u64 {
        self.get(number)
            .map_or(0, |conn| conn.pipes[from.other()].total_bytes)
    }

    /// The number of bytes that have arrived at a side, or were lost when the connection broke.
    pub(crate) fn received_bytes(&self, number: ConnNumber, at: ConnSide) -> u64 {
        self.sent_bytes(number, at.other()) - self.bytes_in_flight(number, at.other()) as u64
    }

    fn enqueue_segment(
        &mut self,
        net_ctx: &mut NetContext<'_>,
        number: ConnNumber,
        to: ConnSide,
        segment: Segment,
    ) {
        let conn = self.get(number).expect("the connection is not over");
        let indexes = conn.machines;
        let (from, at) = (indexes[to.other()], indexes[to]);
        let route = self.route(from, at);
        let delay = self.plan.draw_delay(net_ctx.random) + route.delay;
        let conn = self.get_mut(number).expect("the connection is not over");
        let pipe = &mut conn.pipes[to];
        if pipe.is_ended {
            return;
        }
        pipe.is_ended = matches!(segment, Segment::Refusal | Segment::Close);
        let length = match &segment {
            Segment::Bytes(bytes) => bytes.len(),
            Segment::Open | Segment::Refusal | Segment::Close => 0,
        };
        let mut at = (net_ctx.now + delay).max(pipe.last_arrival_at);
        if let Some(micros) = (length as u64 * 1_000).checked_div(route.bytes_per_ms) {
            at = at + Duration::from_micros(micros);
        }
        pipe.last_arrival_at = at;
        pipe.bytes += length;
        pipe.total_bytes += length as u64;
        pipe.segments.push_back(segment);
        net_ctx
            .schedule
            .add(at, SimEvent::SegmentArrives(number, to));
    }

    /// Delivers the next segment to a side, unless a fault prevents that.
    pub(crate) fn deliver_next(
        &mut self,
        net_ctx: &mut NetContext<'_>,
        number: ConnNumber,
        to: ConnSide,
    ) -> ConnEvent {
        let Some(conn) = self.get(number) else {
            return ConnEvent::Nothing;
        };
        let from = to.other();
        let (index, incarnation) = (conn.machines[to], conn.incarnations[to]);
        let route = self.route(conn.machines[from], index);
        let is_long = matches!(conn.pipes[to].segments.front(),
            Some(Segment::Bytes(bytes)) if bytes.len() > SHORT_SEGMENT_BYTES_MAX);
        let is_blocked = route.blocking_faults > 0 || route.drops_long_segments && is_long;
        let machine = self.machine(index).clone();
        let is_begin = matches!(conn.pipes[to].segments.front(), Some(Segment::Open));
        if is_blocked || !machine.has_power || machine.is_suspended {
            if is_begin && to == ConnSide::Acceptor && !is_blocked && machine.has_power {
                self.answer_dial(net_ctx, number);
            }
            self.stall_arrival(number, to);
            return ConnEvent::Nothing;
        }
        let conn = self.get_mut(number).expect("it was there");
        let pipe = &mut conn.pipes[to];
        let Some(segment) = pipe.segments.pop_front() else {
            return ConnEvent::Nothing;
        };
        if let Segment::Bytes(bytes) = &segment {
            pipe.bytes -= bytes.len();
        }
        if to == ConnSide::Acceptor && is_begin {
            return self.accept(net_ctx, number, &machine);
        }
        let is_there = conn.states[to] != SideState::Closed && machine.incarnation == incarnation;
        match segment {
            Segment::Open if is_there => {
                conn.states[to] = SideState::Open;
                ConnEvent::Connected
            }
            // If the connection ends before it is open, the dial has failed.
            Segment::Refusal | Segment::Close if is_there => {
                let was_open = conn.states[to] == SideState::Open;
                self.mark_closed(number, to);
                if was_open {
                    ConnEvent::ClosedByPeer
                } else {
                    ConnEvent::Refused
                }
            }
            Segment::Bytes(bytes) if is_there => {
                conn.inputs[to].extend_from_slice(&bytes);
                ConnEvent::Bytes
            }
            // The receiving process has ended. Its kernel answers that the connection is closed.
            Segment::Bytes(_) | Segment::Open => {
                conn.states[to] = SideState::Closed;
                if !conn.is_half_open {
                    self.enqueue_close(net_ctx, number, from);
                }
                self.remove_if_closed(number);
                ConnEvent::Nothing
            }
            Segment::Refusal | Segment::Close => {
                conn.states[to] = SideState::Closed;
                self.remove_if_closed(number);
                ConnEvent::Nothing
            }
        }
    }

    fn accept(
        &mut self,
        net_ctx: &mut NetContext<'_>,
        number: ConnNumber,
        machine: &MachineState,
    ) -> ConnEvent {
        let conn = self.get_mut(number).expect("it was there");
        let is_peer = matches!(
            conn.purpose,
            ConnPurpose::Quorum { .. } | ConnPurpose::Election { .. }
        );
        if !machine.is_listening || is_peer && !machine.has_peer_ports {
            conn.states.acceptor = SideState::Closed;
            self.enqueue_segment(net_ctx, number, ConnSide::Dialler, Segment::Refusal);
            return ConnEvent::Nothing;
        }
        conn.incarnations.acceptor = machine.incarnation;
        conn.states.acceptor = SideState::Open;
        self.answer_dial(net_ctx, number);
        ConnEvent::Accepted
    }

    /// The acceptor's kernel answers the dialler.
    fn answer_dial(&mut self, net_ctx: &mut NetContext<'_>, number: ConnNumber) {
        let conn = self.get_mut(number).expect("it was there");
        if !std::mem::replace(&mut conn.is_answered, true) {
            self.enqueue_segment(net_ctx, number, ConnSide::Dialler, Segment::Open);
        }
    }

    fn stall_arrival(&mut self, number: ConnNumber, to: ConnSide) {
        let conn = self.get_mut(number).expect("it was there");
        conn.pipes[to].stalled_arrivals += 1;
        self.stalled_pipes.insert((number, to));
    }

    /// Tries the waiting arrivals again. Call this when a fault may have ended.
    pub(crate) fn retry_stalled_arrivals(&mut self, net_ctx: &mut NetContext<'_>) {
        for (number, to) in std::mem::take(&mut self.stalled_pipes) {
            let delay = self.plan.draw_delay(net_ctx.random);
            let Some(conn) = self.get_mut(number) else {
                continue;
            };
            let pipe = &mut conn.pipes[to];
            for _ in 0..std::mem::take(&mut pipe.stalled_arrivals) {
                net_ctx
                    .schedule
                    .add(net_ctx.now + delay, SimEvent::SegmentArrives(number, to));
            }
        }
    }

    /// Closes a side. With `flush_first`, everything that it has sent still arrives. Otherwise some
    /// of it is lost.
    pub(crate) fn close(
        &mut self,
        net_ctx: &mut NetContext<'_>,
        number: ConnNumber,
        side: ConnSide,
        flush_first: bool,
    ) {
        let Some(conn) = self.get_mut(number) else {
            return;
        };
        if conn.states[side] == SideState::Closed {
            return;
        }
        conn.states[side] = SideState::Closed;
        conn.inputs[side] = BytesMut::new();
        if !flush_first {
            conn.pipes[side.other()].drop_random_tail(net_ctx.random);
        }
        self.enqueue_close(net_ctx, number, side.other());
        self.remove_if_closed(number);
    }

    /// The connection breaks at both ends.
    pub(crate) fn break_connection(&mut self, net_ctx: &mut NetContext<'_>, number: ConnNumber) {
        let Some(conn) = self.get_mut(number) else {
            return;
        };
        for side in ConnSide::BOTH {
            conn.pipes[side].drop_random_tail(net_ctx.random);
        }
        for side in ConnSide::BOTH {
            self.enqueue_close(net_ctx, number, side);
        }
    }

    /// Breaks the connection for the dialler only. The acceptor receives nothing more, not even the
    /// end.
    pub(crate) fn make_half_open(&mut self, net_ctx: &mut NetContext<'_>, number: ConnNumber) {
        let Some(conn) = self.get_mut(number) else {
            return;
        };
        conn.is_half_open = true;
        conn.pipes.dialler.drop_random_tail(net_ctx.random);
        self.enqueue_close(net_ctx, number, ConnSide::Dialler);
    }

    fn enqueue_close(&mut self, net_ctx: &mut NetContext<'_>, number: ConnNumber, to: ConnSide) {
        let is_closed = self
            .get(number)
            .is_none_or(|conn| conn.states[to] == SideState::Closed);
        if !is_closed {
            self.enqueue_segment(net_ctx, number, to, Segment::Close);
        }
    }

    fn mark_closed(&mut self, number: ConnNumber, side: ConnSide) {
        if let Some(conn) = self.get_mut(number) {
            conn.states[side] = SideState::Closed;
            conn.inputs[side] = BytesMut::new();
        }
        self.remove_if_closed(number);
    }

    fn remove_if_closed(&mut self, number: ConnNumber) {
        if let Some(slot) = self.conns.get_mut(number as usize)
            && let Some(conn) = slot
            && [conn.states.dialler, conn.states.acceptor] == [SideState::Closed; 2]
        {
            *slot = None;
        }
    }
}

impl SegmentQueue {
    /// Loses all bytes after a random position.
    fn drop_random_tail(&mut self, random: &mut Random) {
        self.is_ended = false;
        let mut left = random.index(self.bytes + 1);
        self.bytes = left;
        self.segments.retain_mut(|segment| match segment {
            Segment::Open => true,
            Segment::Bytes(bytes) => {
                bytes.truncate(left);
                left -= bytes.len();
                !bytes.is_empty()
            }
            Segment::Refusal | Segment::Close => false,
        });
    }
}
