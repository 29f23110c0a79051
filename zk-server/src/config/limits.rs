//! The limits on the resources that clients can use.

use std::num::{NonZeroU32, NonZeroUsize};
use std::time::Duration;

/// The limits on the resources that clients can use. Each field names its key.
/// `docs/operators/configuration.md` describes what the server does at each limit.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct LimitsConfig {
    /// `jute.maxbuffer`: the longest frame of a client that has a session.
    pub frame_bytes_max: NonZeroUsize,
    /// `jute.maxbuffer` plus `jute.maxbuffer.extrasize`: the longest string or buffer in a stored
    /// or replicated record. A record can be larger than the request that caused it.
    pub record_bytes_max: NonZeroUsize,
    /// `limits.frameBytesBeforeLogin`: the longest frame of a connection without a session.
    pub frame_bytes_before_login_max: NonZeroUsize,
    /// `nio.sessionlessCnxnTimeout`: how long a connection can exist without a session.
    pub handshake_deadline: Duration,
    /// `maxClientCnxns`: the connections from one address. `None` means no limit.
    pub connections_per_address_max: Option<NonZeroU32>,
    /// `maxCnxns`: the connections from all addresses. `None` means no limit.
    pub connections_max: Option<NonZeroU32>,
    /// `limits.memoryBytes`: the bytes that the server holds for all clients together. `None`
    /// means a part of the memory of the container or the machine.
    pub memory_bytes_max: Option<NonZeroUsize>,
    /// `limits.sessions`: the number of sessions. `None` means no limit.
    pub sessions_max: Option<NonZeroU32>,
    /// `globalOutstandingLimit`: the unanswered requests of all connections together.
    pub outstanding_requests_max: NonZeroU32,
    /// `limits.outstandingBytesPerConnection`: the bytes of one connection's unanswered requests.
    pub outstanding_bytes_per_connection_max: NonZeroUsize,
    /// `limits.replyBytesPerConnection`: the bytes of replies and events that the client has not
    /// received yet.
    pub reply_bytes_per_connection_max: NonZeroUsize,
    /// `limits.multiOps`: the operations of one multi. `None` means as many as fit into a frame.
    pub multi_ops_max: Option<NonZeroUsize>,
    /// `limits.identityBytes`: the bytes of one connection's identities.
    pub identity_bytes_max: NonZeroUsize,
    /// `limits.aclBytes`: the bytes of one ACL after identities have replaced `auth`.
    pub acl_bytes_max: NonZeroUsize,
    /// `limits.ephemeralBytes`: the bytes of the paths of one session's ephemeral nodes.
    pub ephemeral_bytes_max: NonZeroUsize,
    /// `limits.watchesPerSession`: the watches of one session.
    pub watches_per_session_max: Option<NonZeroU32>,
    /// `limits.watchBytesPerSession`: the bytes of the paths that one session watches.
    pub watch_bytes_per_session_max: Option<NonZeroU32>,
    /// `multiRead.maxOps`: the operations of one multiRead.
    pub multi_read_ops_max: Option<NonZeroU32>,
    /// `multiRead.maxResponseBytes`: the bytes that one multiRead can read.
    pub multi_read_bytes_max: Option<NonZeroU32>,
    /// `limits.listBytes`: the bytes of one list of children or ephemeral nodes.
    pub list_bytes_max: Option<NonZeroU32>,
    /// `limits.bytesPerPeer`: the bytes that another server of the ensemble has not received yet.
    pub bytes_per_peer_max: NonZeroUsize,
}

impl LimitsConfig {
    /// An empty value, which receives the defaults of the key table.
    pub(super) const UNINITIALIZED: Self = Self {
        frame_bytes_max: NonZeroUsize::MIN,
        record_bytes_max: NonZeroUsize::MIN,
        frame_bytes_before_login_max: NonZeroUsize::MIN,
        handshake_deadline: Duration::ZERO,
        connections_per_address_max: None,
        connections_max: None,
        memory_bytes_max: None,
        sessions_max: None,
        outstanding_requests_max: NonZeroU32::MIN,
        outstanding_bytes_per_connection_max: NonZeroUsize::MIN,
        reply_bytes_per_connection_max: NonZeroUsize::MIN,
        multi_ops_max: None,
        identity_bytes_max: NonZeroUsize::MIN,
        acl_bytes_max: NonZeroUsize::MIN,
        ephemeral_bytes_max: NonZeroUsize::MIN,
        watches_per_session_max: None,
        watch_bytes_per_session_max: None,
        multi_read_ops_max: None,
        multi_read_bytes_max: None,
        list_bytes_max: None,
        bytes_per_peer_max: NonZeroUsize::MIN,
    };
}
