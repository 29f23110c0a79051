//! The kinds of faults, and how often each happens.

use clap::ValueEnum;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum FaultKind {
    /// The process of one server is killed, and starts again later.
    Kill,
    /// The processes of several or all servers are killed.
    KillMany,
    /// One machine loses power.
    PowerCut,
    /// Several or all machines lose power.
    PowerCutMany,
    /// The disks of several machines get slow. Then these machines lose power, while many writes
    /// are in progress.
    Brownout,
    /// A server shuts down in order, as for an upgrade, and starts again.
    Retire,
    /// The leader shuts down in order, and starts again.
    RetireLeader,
    /// The leader's process is killed, or its machine loses power.
    CrashLeader,
    /// A server's process is suspended for a while (SIGSTOP).
    Stop,
    /// The leader's process is suspended. Later, clients may send it requests before it knows of a
    /// newer leader.
    StopLeader,
    /// One server is isolated from all others, and sometimes from clients too.
    Isolate,
    /// The leader is isolated from the other servers, but not from clients.
    IsolateLeader,
    /// Servers and clients are split into two groups that cannot reach each other.
    Halves,
    /// Each server reaches only its two neighbours.
    Ring,
    /// Packets from one server to another are lost, but not those in the other direction.
    OneWay,
    /// The connection between two servers fails and recovers again and again.
    Flapping,
    /// Some connections break.
    Cut,
    /// All connections of a server break.
    CutAll,
    /// The disks of several servers get slow. Then learners lose their link to the leader, and the
    /// leader does not notice.
    Strand,
    /// A route has little bandwidth.
    SlowRoute,
    /// A route has a long delay.
    LongRoute,
    /// Some clients cannot reach one server.
    ClientsApart,
    /// A disk is slow.
    SlowDisk,
    /// Some calls of a disk fail.
    DiskFails,
    /// A disk is full.
    DiskFull,
    /// A file is corrupt or lost while its server is down.
    Rot,
    /// A wall clock jumps.
    ClockJumps,
    /// A monotonic clock runs too fast or too slow.
    ClockDrifts,
    /// Many clients leave their servers at once.
    ClientsMove,
    /// Many clients close or abandon their sessions at once, and begin new ones.
    SessionsBeginAnew,
    /// An application crashes, and is started again.
    AppCrashes,
    /// An application is suspended, perhaps for longer than its session lasts.
    AppStops,
    /// An application cannot reach any server, perhaps for longer than its session lasts.
    AppApart,
    /// A server restarts. At this and at any other restart, some of its files may be missing,
    /// older, or those of another server.
    WrongFiles,
}

impl FaultKind {
    /// Whether it concerns applications, which only some simulations have.
    pub(crate) fn needs_apps(self) -> bool {
        matches!(self, Self::AppCrashes | Self::AppStops | Self::AppApart)
    }

    /// How often it happens, compared with the others.
    pub(crate) fn weight(self) -> u32 {
        match self {
            Self::CrashLeader | Self::PowerCut | Self::Cut => 6,
            Self::Kill | Self::PowerCutMany | Self::KillMany | Self::Isolate => 4,
            Self::IsolateLeader | Self::CutAll | Self::Stop | Self::StopLeader | Self::SlowDisk => {
                4
            }
            Self::Brownout | Self::Strand | Self::Retire | Self::RetireLeader => 3,
            Self::Halves | Self::OneWay | Self::DiskFails | Self::Ring | Self::Rot => 3,
            Self::DiskFull
            | Self::Flapping
            | Self::SlowRoute
            | Self::LongRoute
            | Self::ClientsApart => 2,
            Self::ClockJumps | Self::ClockDrifts | Self::ClientsMove | Self::SessionsBeginAnew => 2,
            Self::AppCrashes | Self::AppStops | Self::AppApart => 8,
            Self::WrongFiles => 3,
        }
    }
}

/// A set of kinds of faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FaultKinds(u64);

impl FaultKinds {
    /// All kinds of faults.
    #[must_use]
    pub fn all() -> Self {
        FaultKind::value_variants().iter().copied().collect()
    }

    /// The kinds in this set.
    pub fn iter(self) -> impl Iterator<Item = FaultKind> {
        let all = FaultKind::value_variants().iter().copied();
        all.filter(move |&kind| self.contains(kind))
    }

    /// Whether a kind is in this set.
    #[must_use]
    pub const fn contains(self, kind: FaultKind) -> bool {
        self.0 & 1 << kind as u32 != 0
    }

    /// This set without one kind.
    #[must_use]
    pub const fn without(self, kind: FaultKind) -> Self {
        Self(self.0 & !(1 << kind as u32))
    }
}

impl FromIterator<FaultKind> for FaultKinds {
    fn from_iter<T: IntoIterator<Item = FaultKind>>(kinds: T) -> Self {
        let bits = kinds.into_iter().map(|kind| 1 << kind as u32);
        Self(bits.fold(0, |all, bit| all | bit))
    }
}
