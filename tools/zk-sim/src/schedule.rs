//! The schedule: virtual time, and the order of events.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fmt;
use std::ops::Add;
use std::time::Duration;

use crate::net::{ConnNumber, ConnSide};

/// Virtual time: µs since the simulation began.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct SimTime(pub(crate) u64);

impl SimTime {
    /// The time that has passed since `earlier`.
    pub(crate) fn since(self, earlier: Self) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for SimTime {
    type Output = Self;

    fn add(self, wait: Duration) -> Self {
        let micros = u64::try_from(wait.as_micros()).unwrap_or(u64::MAX);
        Self(self.0.saturating_add(micros))
    }
}

impl fmt::Display for SimTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>3}.{:06}", self.0 / 1_000_000, self.0 % 1_000_000)
    }
}

/// A scheduled event. The simulation ignores an event for an earlier incarnation of a process, and
/// a wake-up that an earlier one has replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SimEvent {
    /// The next segment arrives at a side of a connection.
    SegmentArrives(ConnNumber, ConnSide),
    /// A connection breaks.
    ConnectionBreaks(ConnNumber),
    /// A dial times out, unless it was answered.
    DialTimeout(ConnNumber),
    /// The network reports the end of a connection to the server that closed it.
    ClosedLocally(ServerIndex, Incarnation, ConnNumber),
    /// The next deadline of a core.
    CoreTick(ServerIndex, Incarnation),
    /// A server has written the replies to a client for which its core waits.
    OutputWritten(ServerIndex, Incarnation, ConnNumber),
    /// The next deadline of a server's links to the election ports of its peers.
    LinksTick(ServerIndex, Incarnation),
    /// The log thread of a server has finished its current work.
    LogDone(ServerIndex, Incarnation),
    /// The log of a server has been idle for a while.
    LogIdle(ServerIndex, Incarnation),
    /// A server has written this part of a snapshot, in thousandths. Each step takes this long.
    SnapshotAdvances(ServerIndex, Incarnation, u16, Duration),
    /// A leader sends the next part of a snapshot on a link.
    TransferAdvances(ServerIndex, Incarnation, ConnNumber),
    /// A learner checks whether the snapshot on this link has stalled.
    ReceptionCheck(ServerIndex, Incarnation, ConnNumber),
    /// A server has written a snapshot.
    SnapshotDone(ServerIndex, Incarnation),
    /// A server starts, unless it has started or crashed in the meantime.
    ServerStarts(ServerIndex, Incarnation),
    /// A suspended server continues, unless it has crashed in the meantime.
    ServerResumes(ServerIndex, Incarnation),
    /// The next deadline of a client.
    ClientWakes(ClientIndex),
    /// The next wake-up of an application, in which due timers fire.
    AppTick(ClientIndex, Incarnation),
    /// An application starts, unless it has started in the meantime.
    AppStart(ClientIndex, Incarnation),
    /// A suspended application continues.
    AppResumes(ClientIndex, Incarnation),
    /// A stage of an incident ends.
    StageEnds,
    /// The next fault begins.
    FaultBegins,
    /// A fault ends.
    FaultEnds(u32),
    /// All faults end, for good.
    AllFaultsEnd,
    /// The simulation checks whether all servers and clients work.
    HealthCheck,
}

/// The time for which a wake-up must be scheduled; `None` if one is scheduled that is early enough.
pub(crate) fn wakeup_to_schedule(
    wanted: Option<SimTime>,
    scheduled: Option<SimTime>,
) -> Option<SimTime> {
    wanted.filter(|&at| scheduled.is_none_or(|scheduled| at < scheduled))
}

/// Takes the scheduled wake-up if its time has come. Returns `false` if an earlier wake-up has
/// replaced it.
pub(crate) fn take_due_wakeup(scheduled: &mut Option<SimTime>, now: SimTime) -> bool {
    scheduled.take_if(|at| *at <= now).is_some()
}

/// Index of a server.
pub(crate) type ServerIndex = u8;

/// The incarnation of a process. Each start begins another incarnation.
pub(crate) type Incarnation = u32;

/// Index of a client, or of an application.
pub(crate) type ClientIndex = u16;

/// The scheduled events. Events at the same time happen in the order in which they were added.
#[derive(Debug, Default)]
pub(crate) struct EventSchedule {
    heap: BinaryHeap<Reverse<ScheduledEvent>>,
    added_count: u64,
}

#[derive(Debug)]
struct ScheduledEvent {
    at: SimTime,
    order: u64,
    event: SimEvent,
}

impl ScheduledEvent {
    fn sort_key(&self) -> (SimTime, u64) {
        (self.at, self.order)
    }
}

impl PartialEq for ScheduledEvent {
    fn eq(&self, other: &Self) -> bool {
        self.sort_key() == other.sort_key()
    }
}

impl Eq for ScheduledEvent {}

impl PartialOrd for ScheduledEvent {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ScheduledEvent {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.sort_key().cmp(&other.sort_key())
    }
}

impl EventSchedule {
    pub(crate) fn add(&mut self, at: SimTime, event: SimEvent) {
        self.added_count += 1;
        let order = self.added_count;
        self.heap.push(Reverse(ScheduledEvent { at, order, event }));
    }

    pub(crate) fn next(&mut self) -> Option<(SimTime, SimEvent)> {
        let Reverse(ScheduledEvent { at, event, .. }) = self.heap.pop()?;
        Some((at, event))
    }
}
