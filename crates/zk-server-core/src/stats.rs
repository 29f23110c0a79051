//! Information about a server, for operators.

use core::time::Duration;

use zk_proto::{ServerId, SessionId, Zxid};

use crate::{ConnId, QuorumLink};

/// An open session, for the commands `dump` and `cons`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionInfo {
    /// The session's id.
    pub id: SessionId,
    /// Whether the whole ensemble knows the session. Otherwise only this server does.
    pub is_global: bool,
    /// The session timeout that the server granted.
    pub timeout: Duration,
    /// The time at which the session expires without further messages from its client, on the
    /// monotonic clock. `None` on a learner, because the leader expires sessions.
    pub expires: Option<Duration>,
    /// The client's connection to this server, if there is one.
    pub conn: Option<ConnId>,
}

/// The load that one connection causes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ClientLoad {
    /// The work of the core for the client in the last 5 to 10 seconds, estimated from its steps.
    pub work_us_per_second: u64,
    /// The memory of its watches, unsent events and unfinished reply. Connections can share events.
    pub retained_bytes: usize,
}

/// A learner that is connected to this server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LearnerStatus {
    /// The learner's id.
    pub server: ServerId,
    /// The link to the learner.
    pub link: QuorumLink,
    /// Whether the learner is an observer, which does not vote.
    pub is_observer: bool,
    /// Whether the learner is synchronized and serves clients.
    pub is_synced: bool,
}

/// The number of watches, for `wchs` and `mntr`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct WatchSummary {
    /// Connections with at least one data watch.
    pub connections: usize,
    /// Paths with at least one data watch.
    pub paths: usize,
    /// Pairs of a connection and a path whose data it watches.
    pub data_watches: usize,
    /// Pairs of a connection and a path whose children it watches.
    pub child_watches: usize,
}

/// Counters since the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CoreCounters {
    /// Sessions that expired.
    pub sessions_expired: u64,
    /// Attempts to resume a session on another connection, whether they succeeded or not.
    pub resume_attempts: u64,
    /// Writes refused by a hard quota.
    pub quota_refused: u64,
    /// Writes beyond a quota that were not refused.
    pub quota_warnings: u64,
    /// Failed attempts to authenticate.
    pub auth_failed: u64,
    /// Clients that named this ensemble in the scheme `ensemble`.
    pub ensemble_checks_passed: u64,
    /// Clients that named another ensemble.
    pub ensemble_checks_failed: u64,
    /// Such checks in which the client or the server had no name.
    pub ensemble_checks_skipped: u64,
    /// Events sent to clients, counted for each connection: created, deleted, data changed,
    /// children changed.
    pub events: [u64; 4],
    /// Events withheld because the client may not read the znode.
    pub events_withheld: u64,
    /// Containers and znodes with a time to live that were deleted.
    pub nodes_reaped: u64,
    /// Znodes with a time to live that transactions created.
    pub ttl_nodes_created: u64,
    /// Znodes with a time to live that expired, or that clients deleted.
    pub ttl_nodes_deleted: u64,
    /// Transactions after which the digest of this server's tree differed from the leader's.
    pub digest_mismatches: u64,
    /// Learners that this server synchronized with a DIFF instead of a snapshot.
    pub diffs_sent: u64,
}

/// Changes of znodes that a leader or a standalone server has prepared since its role began.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ChangeCounts {
    /// All changes. A create or a delete also changes the parent, so it counts twice.
    pub prepared: u64,
    /// The changes that are neither applied nor undone yet.
    pub outstanding: u64,
}

/// The tree's digest after a transaction, for the command `hash`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DigestSample {
    /// The transaction.
    pub zxid: Zxid,
    /// The digest after it.
    pub digest: u64,
}
