//! The effects of the core. The caller performs each [`Effect`] after the input that caused it.

use alloc::borrow::ToOwned as _;
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::{String, ToString as _};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use zk_proto::quorum::{
    EnsembleConfig, Heartbeat, HistoryStatus, HistoryTag, Host, Notification, ServerState,
};
use zk_proto::{
    ConnectResponse, ErrorCode, EventType, ReplyHeader, Response, ServerId, SessionId,
    SnapshotSession, TxnHeader, WatcherEvent, Zxid,
};

use crate::membership::KnownMemberships;
use crate::tree::{Tree, TreeView};
use crate::{AuditedWrite, ConnId, HistoryConflict, LearnerPort, QuorumLink, TreeLimit};
#[cfg(doc)]
use crate::{Input, QuorumInput};

/// An action that the caller has to perform. The caller performs effects in order, and sends those
/// for one connection in order.
#[derive(Debug)]
pub enum Effect {
    /// Answer the handshake. A response with session id zero refuses the session, and
    /// [`Effect::Close`] follows.
    Accept {
        /// The connection.
        conn: ConnId,
        /// The response.
        response: ConnectResponse,
    },
    /// Answer a request.
    Reply {
        /// The connection.
        conn: ConnId,
        /// The request's xid, the zxid of the answer, and the error code.
        header: ReplyHeader,
        /// The content. After an error it is [`Response::Empty`].
        response: Response,
    },
    /// Send a watch event.
    Notify {
        /// The connection.
        conn: ConnId,
        /// The event, which all its receivers share.
        notification: Arc<WatchNotification>,
    },
    /// Answer with [`Input::Written`] when all earlier effects for the connection are written to
    /// its socket. The core does not serve the connection until then.
    AwaitWritten(ConnId),
    /// Count a change of a znode that matches watches.
    WatchesTriggered {
        /// The kind of the change.
        event: EventType,
        /// The number of watches.
        watches: usize,
    },
    /// Log each of these sessions, which this server has begun to end. They can be all sessions.
    SessionsExpired(Vec<ExpiredSession>),
    /// Write the audit log. Only with [`CoreConfig::is_audited`](crate::CoreConfig).
    Audit(Box<AuditedWrite>),
    /// Close the connection after sending all earlier effects for it.
    Close {
        /// The connection.
        conn: ConnId,
        /// The reason, for logs and metrics.
        reason: CloseReason,
    },
    /// Append a transaction to the log. The zxids are in order and without a gap.
    Append {
        /// The transaction's id.
        zxid: Zxid,
        /// The encoded [`TxnRecord`](zk_proto::TxnRecord). The log adds a frame and does not change
        /// it.
        record: Bytes,
    },
    /// Write a snapshot, and begin a new log file with the next [`Effect::Append`]. The core
    /// requests no second snapshot before [`Input::SnapshotWritten`] or
    /// [`Input::SnapshotSkipped`].
    Snapshot(SnapshotView),
    /// Drop the view from [`Core::begin_backup`](crate::Core::begin_backup), because the memory is
    /// short. Writes wait until then.
    AbandonBackup,
    /// Log that a write exceeds a quota. Clients can cause this, so limit the rate.
    QuotaExceeded(QuotaExceeded),
    /// Log that a request was refused because it exceeds a limit. Clients can cause this, so limit
    /// the rate.
    LimitReached {
        /// The session that sent the request.
        session: SessionId,
        /// The limit that the request exceeds.
        limit: Limit,
    },
    /// An action that concerns the other servers of the ensemble.
    Quorum(QuorumEffect),
    /// Stop the server. Other servers contradict this server's history, so its answers to clients
    /// could be wrong.
    Halt(HaltReason),
}

/// A session whose timeout is over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExpiredSession {
    /// The session.
    pub session: SessionId,
    /// The length of the timeout.
    pub timeout: Duration,
    /// Whether this is the disconnect timeout, and not the session timeout.
    pub is_disconnect_timeout: bool,
}

/// A watch event with its transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchNotification {
    /// The zxid in the header: that of the transaction, or −1 for an event that the client missed
    /// and that setWatches found.
    pub zxid: Zxid,
    /// The event.
    pub event: WatcherEvent,
}

impl WatchNotification {
    /// The approximate size in memory, and of the frame.
    #[must_use]
    pub const fn size_bytes(&self) -> usize {
        size_of::<Self>() + self.event.path.len()
    }
}

/// A limit on the work and memory that one request or one session can cause.
/// [`Display`](core::fmt::Display) gives the name that operators know, which is the key in
/// `zoo.cfg` if there is one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[non_exhaustive]
pub enum Limit {
    /// The length of a path and the number of its parts:
    /// [`Limits::path_bytes_max`](crate::Limits) and
    /// [`Limits::path_depth_max`](crate::Limits).
    #[error("length of a path")]
    Path,
    /// The operations of a multiRead: [`Limits::multi_read_ops_max`](crate::Limits).
    #[error("multiRead.maxOps")]
    MultiReadOps,
    /// The bytes of a multiRead's results: [`Limits::multi_read_bytes_max`](crate::Limits).
    #[error("multiRead.maxResponseBytes")]
    MultiReadBytes,
    /// The bytes of a list of children or ephemerals:
    /// [`Limits::list_bytes_max`](crate::Limits).
    #[error("limits.listBytes")]
    ListBytes,
    /// The identities of one connection:
    /// [`Limits::identities_per_connection_max`](crate::Limits).
    #[error("identities of one connection")]
    Identities,
    /// The bytes of all identities of one connection:
    /// [`Limits::identity_bytes_max`](crate::Limits).
    #[error("limits.identityBytes")]
    IdentityBytes,
    /// The text that one addauth sends: 4 KiB.
    #[error("bytes of an addauth's text")]
    AuthTextBytes,
    /// The entries of one ACL: [`ACL_ENTRIES_MAX`](crate::ACL_ENTRIES_MAX).
    #[error("entries of one ACL")]
    AclEntries,
    /// The bytes of one ACL: [`Limits::acl_bytes_max`](crate::Limits).
    #[error("limits.aclBytes")]
    AclBytes,
    /// The bytes of the entries that replace `auth` in one ACL:
    /// [`Limits::auth_acl_bytes_max`](crate::Limits).
    #[error("limits.authAclBytes")]
    AuthAclBytes,
    /// The watches in one multiRead of ClickHouse: about 2,000, or fewer with long paths or ACLs.
    #[error("watches of one multiRead")]
    MultiReadWatches,
    /// The text in a limits or statistics node of a quota: 256 bytes.
    #[error("bytes of a quota's text")]
    QuotaTextBytes,
    /// The bytes of the paths of one session's ephemerals:
    /// [`Limits::ephemeral_bytes_max`](crate::Limits).
    #[error("limits.ephemeralBytes")]
    EphemeralBytes,
    /// The memory of the tree.
    #[error("{0}")]
    TreeBytes(TreeLimit),
    /// The length of a transaction: [`Limits::txn_bytes_max`](crate::Limits).
    #[error("jute.maxbuffer.extrasize")]
    TxnBytes,
}

impl Limit {
    /// The error code for a request that exceeds the limit.
    #[must_use]
    pub const fn code(self) -> ErrorCode {
        match self {
            Self::EphemeralBytes | Self::TreeBytes(_) => ErrorCode::QUOTA_EXCEEDED,
            Self::Path
            | Self::MultiReadOps
            | Self::MultiReadBytes
            | Self::MultiReadWatches
            | Self::ListBytes
            | Self::QuotaTextBytes => ErrorCode::BAD_ARGUMENTS,
            Self::Identities | Self::IdentityBytes | Self::AuthTextBytes => ErrorCode::AUTH_FAILED,
            Self::AclEntries | Self::AclBytes | Self::AuthAclBytes => ErrorCode::INVALID_ACL,
            Self::TxnBytes => ErrorCode::MARSHALLING_ERROR,
        }
    }
}

/// A write that exceeds a quota.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuotaExceeded {
    /// The znode on which the quota is set.
    pub path: String,
    /// The limited quantity.
    pub resource: QuotaResource,
    /// The usage including the write, whether or not the write is refused.
    pub usage: i64,
    /// The limit of the quota.
    pub limit: i64,
    /// Whether the server refuses the write. It does so if the limit is a hard one and
    /// `enforceQuota` is on.
    pub is_refused: bool,
}

/// The quantity that a quota limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum QuotaResource {
    Nodes,
    Bytes,
}

/// An action that concerns the other servers of the ensemble. The caller sends the packets for one
/// link in the order of the effects.
#[derive(Debug)]
pub enum QuorumEffect {
    /// Send a vote to a server's election port. It replaces an earlier vote that is not sent yet.
    Vote {
        /// The receiver.
        to: ServerId,
        /// The vote.
        notification: Notification,
    },
    /// Send a heartbeat to a member's election port, if there is a connection. It replaces an
    /// earlier heartbeat that is not sent yet.
    Heartbeat {
        /// The receiver.
        to: ServerId,
        /// The heartbeat, in which the caller sets [`Heartbeat::sent_bytes`].
        heartbeat: Heartbeat,
        /// The link whose bytes the caller counts for that.
        link: Option<QuorumLink>,
    },
    /// Connect to a server as its learner. The answer is [`QuorumInput::Dialled`] or
    /// [`QuorumInput::DialFailed`].
    Dial {
        /// The server to connect to.
        to: ServerId,
        /// The port to connect to.
        port: LearnerPort,
        /// A number that the answer repeats.
        attempt: u64,
    },
    /// Send one or more packets.
    Send {
        /// The link.
        link: QuorumLink,
        /// The encoded packets. None is incomplete.
        packets: Bytes,
    },
    /// Send a snapshot, in the format that follows a SNAP packet on the stream.
    SendSnapshot {
        /// The link.
        link: QuorumLink,
        /// The content of the snapshot.
        view: SnapshotView,
    },
    /// Close the link after sending all earlier packets. Do not wait for a peer that does not read
    /// them.
    Close(QuorumLink),
    /// Close a learner's link at once, because its snapshot retains too much memory. Writes wait
    /// for [`QuorumInput::Closed`].
    AbandonTransfer(QuorumLink),
    /// Write an epoch to disk, and answer with [`QuorumInput::EpochPersisted`]. The core writes one
    /// epoch at a time.
    PersistEpoch(EpochUpdate),
    /// Write the parts of the status that are set: after all earlier writes, and before all later
    /// ones. Only [`EpochUpdate::Current`] removes the mark of incomplete data.
    PersistHistory(HistoryStatus),
    /// Write whether members of an unknown kind count as this server, and not as Apache's (ADR 1).
    PersistPresumption(bool),
    /// Delete the transactions after this one from the disk. The tree contains none of them. The
    /// answer is [`QuorumInput::TailTruncated`] or [`QuorumInput::TruncateRefused`].
    TruncateTail(Zxid),
    /// Delete the newest transactions from the disk, and read back the rest. The answer is
    /// [`QuorumInput::Reloaded`] or [`QuorumInput::TruncateRefused`].
    Truncate {
        /// The last transaction to keep.
        target: Zxid,
        /// The old tree. The caller frees it before it builds the next one.
        tree: Box<Tree>,
    },
    /// Receive the snapshot that follows the SNAP packet on the stream, and replace the state on
    /// disk with it. The answer is [`QuorumInput::Reloaded`] or
    /// [`QuorumInput::SnapshotAbandoned`].
    ReceiveSnapshot {
        /// The old tree. The caller frees it before it builds the next one.
        tree: Box<Tree>,
        /// A committed transaction of this server that the leader is known to lack.
        lost_zxid: Option<Zxid>,
        /// The link. The caller passes no more of its packets to the core before the answer.
        link: QuorumLink,
        /// The last transaction in the snapshot.
        zxid: Zxid,
        /// Its header, if the leader has sent it. The caller stores it with the snapshot, and
        /// reports it in each state that ends there.
        last_txn: Option<TxnHeader>,
        /// The tag that takes effect together with the snapshot. `None` keeps the present one.
        tag: Option<HistoryTag>,
    },
    /// Search the log for the transactions that a learner lacks, and answer with
    /// [`QuorumInput::LogRead`].
    ReadLog {
        /// The learner's link.
        link: QuorumLink,
        /// The last transaction that the learner has.
        after: Zxid,
        /// The last transaction to read. It is on disk.
        to: Zxid,
        /// The approximate length of the snapshot that the learner would receive instead. It is
        /// `u64::MAX` if a snapshot would disconnect clients.
        snapshot_bytes: u64,
    },
    /// Send transactions from the log, each as PROPOSAL and COMMIT. Close the link if the log no
    /// longer has them.
    SendLog {
        /// The learner's link.
        link: QuorumLink,
        /// The transaction before the first one to send.
        after: Zxid,
        /// The last transaction to send.
        to: Zxid,
    },
    /// Write the membership to disk: after all earlier [`Effect::Append`]s, and before all later
    /// writes.
    PersistMembership {
        /// The active membership.
        active_config: EnsembleConfig,
        /// A newer membership that the leader has proposed and that may soon be active.
        proposed: Option<EnsembleConfig>,
    },
    /// Resolve the hosts of a reconfig, and answer with [`Input::HostsResolved`](crate::Input).
    /// All writes wait for the answer, so limit the time.
    ResolveHosts {
        /// The zxid of the reconfig.
        zxid: Zxid,
        /// Names and IP addresses.
        hosts: BTreeSet<Host>,
    },
    /// Log a warning for the operator. Anybody who reaches the quorum port can cause it, so limit
    /// the rate.
    Warn(QuorumWarning),
    /// From now on, connect to the members of these memberships, and use their addresses.
    MembershipChanged(KnownMemberships),
    /// The server has changed its role.
    StateChanged(ServerState),
    /// The server has left its role for this reason.
    RoleLeft(LeaveReason),
    /// Warn that the server closes connections. Connections that reach their deadlines one after
    /// the other cause one warning.
    DisconnectingClients(DisconnectCause),
}

/// The reason why a member closes the connections of clients that have done nothing wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[non_exhaustive]
pub enum DisconnectCause {
    /// Deadline: the process has not run.
    #[error("this server's process was paused: check its CPU limit, swap and hypervisor")]
    Paused,
    /// Deadline: the member waits for its disk.
    #[error("this server's disk hangs")]
    DiskStalled,
    /// Deadline: the election has not ended.
    #[error("this server has no leader: check that a quorum runs and is reachable")]
    NoLeader,
    /// Deadline: no quorum answers the leader, which may be this member.
    #[error("no quorum answers the leader: check the followers and the network")]
    NoQuorum,
    /// Deadline: the member suspects the server from which it learns.
    #[error("server {0} does not answer: check that server and the network")]
    Unreachable(ServerId),
    /// Deadline: heartbeats arrive, but the confirmations are late.
    #[error("the leader's packets are late: check the load, and the network for packet loss")]
    Lagging,
    /// The member cannot repeat the unanswered writes.
    #[error("the link to the leader has ended, and the outcome of their writes is unknown")]
    UnknownOutcome,
    /// The member must replace its tree, or must apply uncommitted transactions for a snapshot.
    #[error("the synchronization between leader and learner needs a full snapshot")]
    SnapshotNeeded,
    /// The member has become the leader.
    #[error("this server has become the leader, and leaderServes is off")]
    LeadsWithoutClients,
}

/// The reason why a server leaves its role and starts an election.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LeaveReason {
    /// This server is empty, and may have lost writes that it acknowledged.
    #[error("the ensemble has data and this server has none: it votes once it has copied the data")]
    DataMissing,
    /// As a leader: no quorum of followers synchronized within `initLimit`.
    #[error("no quorum of followers synchronized within initLimit")]
    NoQuorumInTime,
    /// As a leader: it no longer receives messages from a quorum.
    #[error("lost contact to a quorum of followers")]
    QuorumLost,
    /// As a leader: a follower has a newer history.
    #[error("a follower has a newer history: epoch {epoch}, last transaction {zxid}")]
    FollowerAhead {
        /// The follower's current epoch.
        epoch: u32,
        /// The follower's last transaction.
        zxid: Zxid,
    },
    /// As a leader: the zxids of this epoch are used up.
    #[error("the zxids of this epoch are used up")]
    ZxidsExhausted,
    /// As a learner: it could not connect to the leader, even after several attempts.
    #[error("the leader cannot be reached")]
    LeaderUnreachable,
    /// As a learner: the connection to the leader closed.
    #[error("lost the connection to the leader")]
    LeaderLost,
    /// As a leader: its disk hangs, and the other voters can elect another leader.
    #[error("this leader's disk hangs")]
    DiskStalled,
    /// A quorum of voters opposes the leader, and this server suspects it too.
    #[error("a quorum of voters no longer reaches the leader")]
    LeaderAbandoned,
    /// As a learner: the leader did not answer in time.
    #[error("the leader does not answer")]
    LeaderSilent,
    /// As a learner: this server has accepted a newer epoch from another candidate.
    #[error("the leader is in epoch {seen}, and this server has accepted epoch {accepted}")]
    OldEpoch {
        /// The leader's epoch.
        seen: u32,
        /// The newest epoch that this server accepted.
        accepted: u32,
    },
    /// As a learner: the data of this server is from a newer epoch than the leader's.
    #[error("the leader is in epoch {seen}, and the data of this server is of epoch {current}")]
    LeaderEpochBehindData {
        /// The leader's epoch.
        seen: u32,
        /// The epoch of this server's data.
        current: u32,
    },
    /// As a learner: the leader sent a packet that is not allowed in this phase.
    #[error("the leader sent an unexpected packet")]
    UnexpectedPacket,
    /// As a learner: the leader's snapshot was incomplete, or this server's log cannot be truncated
    /// at the zxid that the leader sent.
    #[error("could not load the leader's snapshot")]
    ReloadFailed,
    /// As a learner: the leader skipped a transaction. This server then requests a snapshot from
    /// the next leader.
    #[error(
        "the leader sent transaction {seen} after {after}: transactions are missing in between"
    )]
    ZxidGap {
        /// The last transaction before the gap.
        after: Zxid,
        /// The transaction that the leader sent.
        seen: Zxid,
    },
    /// As a learner: after a transaction, the digest of this server's tree differs from the
    /// leader's. So many leaders have disagreed with this server that a quorum has a different
    /// tree. This server then requests a snapshot from the next leader.
    #[error("digest mismatch at {zxid}: a quorum has a different tree")]
    DigestMismatch {
        /// The transaction with the mismatch.
        zxid: Zxid,
    },
    /// A reconfig appointed another leader, or changed whether this server votes.
    #[error("the membership of the ensemble changed")]
    Reconfigured {
        /// The next leader, if the reconfig names one.
        leader: Option<ServerId>,
    },
    /// The voters of this leader now vote for another server.
    #[error("the voters of this leader now vote for another server")]
    SupportLost,
}

/// A problem with another server that an operator should know about.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QuorumWarning {
    /// A vote does not count in this server's election.
    #[error("ignoring a vote: {0}")]
    VoteIgnored(HistoryConflict),
    /// The history contains a reconfig that is newer than the configuration file.
    #[error(
        "ignoring the members in the configuration file, version {in_file}: the data has newer \
         ones, from the reconfig {in_data}. To change the members, run `zk member`. To force those \
         of the file, stop all servers and run `zk restore`"
    )]
    ConfiguredMembersIgnored {
        /// The version in the file. It is zero for `server.N` lines in `zoo.cfg`.
        in_file: Zxid,
        /// The version in the history.
        in_data: Zxid,
    },
    /// As a leader or an observer master: this server closes the link of a learner.
    #[error("closing the link to {}: {reason}", describe_learner(*server))]
    LearnerDropped {
        /// The server that the learner claims to be, if it has sent an id.
        server: Option<ServerId>,
        /// Why the link closes.
        reason: LearnerDropReason,
    },
    /// As a leader: a learner has accepted a newer epoch from another candidate.
    #[error(
        "server {server} has accepted epoch {accepted}, newer than epoch {ours} of this leader: it \
         follows without a vote until the next election"
    )]
    FollowsWithoutVote {
        /// The learner.
        server: ServerId,
        /// The epoch that it accepted.
        accepted: u32,
        /// The leader's epoch.
        ours: u32,
    },
    /// As a leader: a requested membership has no quorum without the voters with these ids.
    #[error(
        "refusing a reconfig: its quorum needs some of the servers {0:?}, which do not follow this \
         leader, or have other addresses than the requested ones: start them, compare their lines \
         with the request, and give a new host to one voter at a time"
    )]
    ReconfigRefused(Vec<i64>),
    /// As a leader: the membership with this version has outlived the data of all members.
    #[error(
        "refusing a reconfig: the configured members have version {0}, which is newer than the \
         data: stop all servers, write the server.N lines into zoo.cfg, and remove \
         dynamicConfigFile and zoo.cfg.members"
    )]
    MembersAheadOfData(Zxid),
}

fn describe_learner(server: Option<ServerId>) -> String {
    server.map_or_else(
        || "a learner without an id".to_owned(),
        |server| alloc::format!("server {server}"),
    )
}

/// The reason why a leader or an observer master closes the link of a learner.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LearnerDropReason {
    /// A follower has not acknowledged a proposal in time.
    #[error(
        "it has not acknowledged {zxid} within syncLimit ({timeout:?}); check whether its disk or \
         its link is too slow for the writes"
    )]
    AckTimeout {
        /// The oldest proposal that it has not acknowledged.
        zxid: Zxid,
        /// `syncLimit` × `tickTime`.
        timeout: Duration,
    },
    /// A synchronized learner has been silent for `syncLimit` × `tickTime`.
    #[error(
        "it has sent nothing within syncLimit ({0:?}); check whether it runs, and whether its \
         disk or its link is too slow for the writes"
    )]
    Silent(Duration),
    /// A learner has made no progress for (`initLimit` + `syncLimit`) × `tickTime`.
    #[error(
        "its synchronization has made no progress within initLimit plus syncLimit ({0:?}); if it \
         needs longer to load its files, raise initLimit"
    )]
    SyncStalled(Duration),
    /// A newer link of the same server takes the place of this one.
    #[error("that server has connected again")]
    Reconnected,
    /// Two learners claim to be the same server.
    #[error(
        "another link with that id is in use; check that each server has a myid of its own, and \
         who can reach the quorum port"
    )]
    AlreadyConnected,
    /// The learner has the id of this server.
    #[error("that id is this server's own; check that each server has a myid of its own")]
    OwnId,
    /// The learner reports an accepted epoch that is too high to come from this ensemble.
    #[error(
        "it claims to have accepted epoch {accepted}, far above epoch {ours} here; check who can \
         reach the quorum port"
    )]
    EpochFarAhead {
        /// The epoch that it claims to have accepted.
        accepted: u32,
        /// The newest epoch that this server accepted.
        ours: u32,
    },
    /// The learner's active membership has this version, which this server does not know.
    #[error("it has the membership {0}, which is newer than this server's")]
    NewerMembership(Zxid),
    /// The learner's data does not fit this server's.
    #[error("{0}; check that each server has the right volume")]
    HistoryConflict(HistoryConflict),
    /// The learner has an older protocol, or has sent a packet that its stage does not allow.
    #[error("it has violated the protocol; check its version, and who can reach the quorum port")]
    ProtocolViolation,
}

impl LearnerDropReason {
    /// Whether a time limit has passed. A learner can cause the other reasons as fast as it dials.
    #[must_use]
    pub const fn is_timeout(&self) -> bool {
        matches!(
            self,
            Self::AckTimeout { .. } | Self::Silent(_) | Self::SyncStalled(_)
        )
    }
}

/// An epoch to be written to disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EpochUpdate {
    /// The newest epoch that this server has accepted from a leader (`acceptedEpoch`).
    Accepted(u32),
    /// The epoch of the last leader whose history this server has taken over (`currentEpoch`).
    /// The data is no longer [incomplete](HistoryStatus::is_incomplete) afterwards.
    Current(u32),
}

/// The reason why a server has to stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HaltReason {
    /// No quorum has intact data of this server's history.
    #[error(
        "no quorum has intact data of this server's history: {0}. This server's files are \
         unchanged. Check that each server has the right volume. To join servers that have a \
         leader, move this server's directory version-2 away. To continue with the data of one \
         server or of a backup, stop all servers and run `zk restore`{advice}",
        advice = suggest_old_cluster_id(*.0)
    )]
    HistoryConflict(HistoryConflict),
    /// The leader committed a transaction that is not the oldest one proposed.
    #[error("the leader commits {seen}, but the oldest proposal is {}", zxid_or_none(*expected))]
    UnmatchedCommit {
        /// The oldest proposed transaction that is not committed.
        expected: Option<Zxid>,
        /// The transaction that was committed.
        seen: Zxid,
    },
    /// The leader proposed a transaction that cannot be decoded.
    #[error("the leader proposes {zxid}, which is not a valid transaction")]
    BadProposal {
        /// The zxid of the proposal.
        zxid: Zxid,
    },
}

/// Apache's server leaves the file `clusterId` as it is, and a new disk has none. So a quorum with
/// new disks chooses another id in the next migration.
const fn suggest_old_cluster_id(conflict: HistoryConflict) -> &'static str {
    match conflict {
        HistoryConflict::OtherHistory { .. } => {
            ". If the ensemble has gone back to Apache ZooKeeper, and other servers have got new \
             disks since, this server's id is left from the earlier migration: remove only the \
             file version-2/clusterId, in dataDir and in dataLogDir"
        }
        _ => "",
    }
}

fn zxid_or_none(zxid: Option<Zxid>) -> String {
    zxid.map_or_else(|| "none".to_owned(), |zxid| zxid.to_string())
}

/// The reason why the core closes a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum CloseReason {
    /// The client closed its session.
    SessionClosed,
    /// The session expired.
    SessionExpired,
    /// The session that the client wants to resume has ended, or its password is wrong.
    SessionRefused,
    /// The client has resumed the session on another connection.
    SessionMoved,
    /// The client has seen a newer transaction than this server has applied.
    ClientAhead {
        /// The newest transaction that the client has seen.
        seen: Zxid,
        /// The newest transaction that this server has applied.
        ours: Zxid,
    },
    /// Authentication failed.
    AuthFailed {
        /// The scheme that the client used.
        scheme: String,
    },
    /// The client sent an operation that the server does not support.
    Unsupported(zk_proto::OpCode),
    /// The client sent another request before it authenticated with a required scheme
    /// (`enforce.auth.schemes`).
    AuthRequired,
    /// The client's next write is committed, and its earlier reads would delay it for too long.
    ReadsDelayWrite,
    /// The server has reached the limit of open sessions.
    TooManySessions,
    /// The server is not part of a serving quorum, or it is about to stop.
    NotServing,
    /// An operator moves clients to other servers. The session stays open.
    Shed,
}

/// The tree and the sessions after one transaction, as a snapshot contains them.
#[derive(Debug)]
pub struct SnapshotView {
    /// Set if the view lasts while the tree changes. The core then counts the memory that the view
    /// retains, until the caller reports its end with [`Input::SnapshotProgress`].
    pub id: Option<crate::ViewId>,
    /// The last transaction in the state.
    pub zxid: Zxid,
    /// The open sessions, in order of their ids.
    pub sessions: Vec<SnapshotSession>,
    /// The znodes.
    pub tree: TreeView,
}
