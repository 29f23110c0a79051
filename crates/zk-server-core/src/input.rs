//! The inputs of the core. The caller passes each [`Input`] with the time.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::IpAddr;
use core::time::Duration;

use bytes::Bytes;
use zk_proto::quorum::{FromLeader, FromLearner, Heartbeat, Host, Notification};
use zk_proto::{
    ConnectRequest, DecodeError, ErrorCode, Request, RequestHeader, ServerId, TxnHeader, Zxid,
};

use crate::tree::{RecoveredState, Tree};
#[cfg(doc)]
use crate::{Effect, QuorumEffect};

/// The time at which an input is passed to the core.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InputTime {
    /// Time since an arbitrary start. It never goes back. All deadlines refer to this clock.
    pub monotonic: Duration,
    /// Milliseconds since the Unix epoch. This clock may jump. The core uses it for the times of
    /// znodes, such as `ctime` and the end of a time to live, and for no other deadline.
    pub wall_ms: i64,
}

/// A client's connection. The caller chooses the number and never reuses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnId(pub u64);

/// A connection between a leader and a learner, or between a follower and an observer. The caller
/// chooses the number and never reuses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QuorumLink(pub u64);

/// A port on which a server accepts learners.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LearnerPort {
    /// The quorum port, on which a leader accepts followers and observers.
    Quorum,
    /// The port on which a follower accepts observers (`observerMasterPort`).
    Observers,
}

/// A request as decoded from its frame.
#[derive(Debug)]
pub struct IncomingRequest {
    /// The xid and the type of the request.
    pub header: RequestHeader,
    /// The request, or the decoding error. The answer to a bad frame also keeps its position in the
    /// session's order.
    pub request: Result<Request, DecodeError>,
    /// The result of a request that the caller has processed itself. Without one, the core answers
    /// such a request as a server without this feature does.
    pub prepared: Option<Box<PreparedAnswer>>,
}

/// The result of a request that needs another thread. The core sends it in the session's order.
#[derive(Debug)]
pub enum PreparedAnswer {
    /// The result of the token in a SASL request.
    Sasl(SaslOutcome),
    /// The bytes for a snapshot request.
    Snapshot(Result<Bytes, ErrorCode>),
}

/// The result of one token of a SASL login. The caller runs the mechanism, because it needs random
/// numbers and files.
#[derive(Debug)]
pub enum SaslOutcome {
    /// The token is valid.
    Accepted {
        /// The token for the client.
        answer: Option<Bytes>,
        /// The client's id in the scheme `sasl`, after the last token.
        id: Option<String>,
    },
    /// The login has failed.
    Failed,
}

/// The memory of the process at one moment, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemorySample {
    /// The resident memory. It includes fragmentation, which no estimate sees.
    pub resident_bytes: usize,
    /// The estimate for all clients, including [`retained_bytes`](crate::Core::retained_bytes).
    pub client_bytes: usize,
    /// The packets that wait for other servers.
    pub queued_bytes: usize,
}

/// The number of a [view](crate::SnapshotView) whose memory the core counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ViewId(pub(crate) u64);

/// How far the reader of a [view](crate::SnapshotView) has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ViewProgress {
    /// The reader has passed this part of the znodes' memory.
    Read {
        /// The part, from 0 to 1,000.
        per_mille: u16,
    },
    /// The reader has dropped the view, whether it has finished or not. This is its last report.
    Dropped,
}

/// An event that the core has to handle.
#[derive(Debug)]
pub enum Input {
    /// A client sent the handshake of a connection. The caller reads nothing else from the
    /// connection before [`Effect::Accept`].
    Connect {
        /// The connection.
        conn: ConnId,
        /// The client's address. It is the client's identity in the scheme `ip`.
        peer: IpAddr,
        /// The subject of the client's verified certificate, its identity in the scheme `x509`.
        subject: Option<String>,
        /// The handshake.
        request: ConnectRequest,
    },
    /// Requests of one connection, in the order in which the client sent them. They wait for the
    /// connection's slice in a later [`Input::Tick`].
    Requests {
        /// The connection.
        conn: ConnId,
        /// At least one request.
        requests: Vec<IncomingRequest>,
    },
    /// Everything up to the connection's last [`Effect::AwaitWritten`] is written to its socket.
    Written(ConnId),
    /// Whether the writes of this server's clients have to wait for the audit log. Reads continue.
    AuditLogBehind(bool),
    /// A measurement of the process's memory. Without this input, the core trusts its estimates.
    MemorySampled(MemorySample),
    /// The [memory of the plan](crate::MemoryPlan::memory_bytes) has changed to this many bytes.
    MemoryResized(usize),
    /// The reader of a view that has an [id](crate::SnapshotView::id) has advanced. Writes may wait
    /// for this input, so pass it also while inputs are postponed.
    SnapshotProgress {
        /// The view.
        view: ViewId,
        /// The state of its reader.
        progress: ViewProgress,
    },
    /// The answer to [`QuorumEffect::ResolveHosts`]. Pass it also while inputs are postponed.
    HostsResolved(ResolvedHosts),
    /// The connection is closed. This input also follows [`Effect::Close`].
    Disconnected {
        /// The connection.
        conn: ConnId,
        /// Whether the client closed the connection, so that its end or a reset was received.
        /// `false` if this server closed the connection or the network failed.
        by_client: bool,
    },
    /// Every [`Effect::Append`] up to this zxid is on disk.
    Flushed {
        /// The newest transaction on disk.
        zxid: Zxid,
    },
    /// The snapshot of [`Effect::Snapshot`] is on disk.
    SnapshotWritten {
        /// The snapshot's zxid.
        zxid: Zxid,
        /// The length of the snapshot.
        bytes: u64,
    },
    /// The snapshot of [`Effect::Snapshot`] did not fit on the disk. The log still has its data.
    SnapshotSkipped {
        /// The snapshot's zxid.
        zxid: Zxid,
    },
    /// The time of [`Core::next_deadline`](crate::Core::next_deadline) has come.
    Tick,
    /// The server is about to stop. From now on, the core accepts no requests from clients or
    /// learners. The caller may stop the server when
    /// [`Core::outstanding_count`](crate::Core::outstanding_count) is zero. If the server leads,
    /// its followers then have every transaction.
    BeginShutdown,
    /// A member sent a heartbeat to the election port. The caller passes it even while it buffers
    /// packets.
    Heartbeat {
        /// The sender.
        from: ServerId,
        /// The heartbeat.
        heartbeat: Heartbeat,
        /// The bytes that have arrived on [the link](crate::Core::link_to) to the sender. `None` if
        /// there is no such link, or if the caller is not waiting for its next bytes.
        received_bytes: Option<u64>,
    },
    /// An event that concerns the other servers of the ensemble.
    Quorum(QuorumInput),
}

/// Messages of the other servers, the state of the links to them, and answers of the storage.
#[derive(Debug)]
pub enum QuorumInput {
    /// A server sent a vote to the election port.
    Vote {
        /// The sender.
        from: ServerId,
        /// The vote.
        notification: Notification,
    },
    /// A link to a server's election port was opened.
    VoterConnected(ServerId),
    /// The link to a server's election port broke.
    VoterDisconnected(ServerId),
    /// This server could not connect to another server's election port.
    VoterUnreachable(ServerId),
    /// The probe of one of the [awaited voters](crate::MemberSettings::awaited_voters) has found no
    /// standalone server with data.
    NoDataFound(ServerId),
    /// The connection of [`QuorumEffect::Dial`] is open.
    Dialled {
        /// The number in [`QuorumEffect::Dial`].
        attempt: u64,
        /// The link.
        link: QuorumLink,
    },
    /// The connection of [`QuorumEffect::Dial`] could not be opened.
    DialFailed {
        /// The number in [`QuorumEffect::Dial`].
        attempt: u64,
    },
    /// Packets from the leader, or from the follower to which this observer is connected.
    FromLeader {
        /// The link.
        link: QuorumLink,
        /// The packets, in order.
        packets: Vec<FromLeader>,
    },
    /// A learner opened a connection. Its packets follow.
    Accepted {
        /// The link.
        link: QuorumLink,
        /// The port to which it connected.
        port: LearnerPort,
    },
    /// Packets from a learner that is connected to this server.
    FromLearner {
        /// The link.
        link: QuorumLink,
        /// The packets, in order.
        packets: Vec<FromLearner>,
    },
    /// Another part of [`QuorumEffect::SendSnapshot`] or [`QuorumEffect::SendLog`] was written to
    /// the link.
    TransferProgress(QuorumLink),
    /// A link is closed. This input also follows [`QuorumEffect::Close`].
    Closed(QuorumLink),
    /// The epoch of [`QuorumEffect::PersistEpoch`] is on disk.
    EpochPersisted,
    /// The state on disk was replaced, after [`QuorumEffect::Truncate`] or
    /// [`QuorumEffect::ReceiveSnapshot`]. This is the state that was read back.
    Reloaded(Box<RecoveredState>),
    /// The history on disk cannot be cut at the target of [`QuorumEffect::Truncate`], and is
    /// unchanged. This is the tree of that effect, or `None` for [`QuorumEffect::TruncateTail`].
    TruncateRefused(Option<Box<Tree>>),
    /// The log ends with this transaction, after [`QuorumEffect::TruncateTail`].
    TailTruncated(Zxid),
    /// The snapshot of [`QuorumEffect::ReceiveSnapshot`] was incomplete, and the history on disk is
    /// unchanged. This is the state that was read back.
    SnapshotAbandoned(Box<RecoveredState>),
    /// The answer to [`QuorumEffect::ReadLog`].
    LogRead {
        /// The learner that needs the transactions.
        link: QuorumLink,
        /// Whether the log has all requested transactions, and they are few enough to send.
        has_diff: bool,
        /// The newest transaction in the log that is not after the learner's last one. The
        /// requested transactions follow it without a gap. `None` if the log begins later.
        common: Option<TxnHeader>,
    },
}

/// The IP addresses of the hosts in a reconfig.
#[derive(Debug, Clone)]
pub struct ResolvedHosts {
    /// The zxid in [`QuorumEffect::ResolveHosts`].
    pub zxid: Zxid,
    /// The address on which a server would listen. A host is missing if its look-up has failed.
    pub addresses: BTreeMap<Host, IpAddr>,
}

impl ResolvedHosts {
    /// The result if no host has an address.
    #[must_use]
    pub const fn none(zxid: Zxid) -> Self {
        Self {
            zxid,
            addresses: BTreeMap::new(),
        }
    }

    pub(crate) fn are_same(&self, first: &Host, second: &Host) -> bool {
        let address = self.addresses.get(first);
        first == second || address.is_some() && address == self.addresses.get(second)
    }
}
