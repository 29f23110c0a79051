//! Errors: which request failed, why, and whether the servers may have applied it.

use std::fmt;
use std::net::SocketAddr;

use zk_proto::{ErrorCode, OpCode, PathError, SessionId, Zxid};

use crate::net::connect_string::ConnectStringError;
use crate::state::SessionEnd;
use crate::watch::event::WatchEnd;

const OPTIMIZED_WATCHES_HINT: &str = "Apache's WatchManagerOptimized has no persistent watches: \
                                      remove the setting watchManagerName from the servers";

/// The result of an operation.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Whether the servers may have applied a failed request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The servers have not applied it and never will. You can safely retry it.
    NotApplied,
    /// The servers may have applied it, or may still do so. Check before you retry it. An operation
    /// of several writes also has this outcome if a part is applied, and its error names that part.
    Unknown,
}

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The text is not a valid path.
    #[error(transparent)]
    InvalidPath(#[from] PathError),
    /// The text is not a valid list of servers.
    #[error(transparent)]
    InvalidConnectString(#[from] ConnectStringError),
    /// The settings of TLS or a keytab cannot be used, or TLS has no crypto provider. The text
    /// names the cause and the remedy.
    #[error("{0}")]
    InvalidCredentials(String),
    /// An argument, or a combination of arguments, is not valid.
    #[error("bad arguments: {0}")]
    BadArguments(&'static str),
    /// The request is longer than
    /// [`ClientConfig::max_request_bytes`](crate::ClientConfig::max_request_bytes).
    #[error("the request has {bytes} bytes, and the limit is {max_bytes}; see jute.maxbuffer")]
    #[non_exhaustive]
    RequestTooLong {
        /// The length of the request.
        bytes: usize,
        /// The limit.
        max_bytes: usize,
    },
    /// There are too many requests without a reply. Only `submit()` returns this; other calls wait.
    #[error("too many requests in flight")]
    Overloaded,
    /// The client is closed, or its session was handed over to another client.
    #[error("the client is closed")]
    Closed,

    /// The znode does not exist. For a create, its parent does not exist.
    #[error("no such znode")]
    NoNode,
    /// The znode exists already.
    #[error("the znode already exists")]
    NodeExists,
    /// The version differs from the expected one.
    #[error("the znode has another version")]
    BadVersion,
    /// The znode has children.
    #[error("the znode has children")]
    NotEmpty,
    /// Ephemeral znodes have no children.
    #[error("the parent is ephemeral and cannot have children")]
    NoChildrenForEphemerals,
    /// The ACL does not allow it.
    #[error("the ACL does not allow this")]
    NoAuth,
    /// The ACL is not valid.
    #[error("the ACL is not valid")]
    InvalidAcl,
    /// A server rejected the identity of `add_auth`, or the servers refused the credentials of a
    /// client that was connecting for the first time.
    #[error("authentication failed")]
    AuthFailed,
    /// The request would exceed a hard quota.
    #[error("quota exceeded")]
    QuotaExceeded,
    /// The server is read-only.
    #[error("the server is read-only")]
    NotReadOnly,
    /// The server does not know the operation, or its configuration disables it.
    #[error("the server does not support this operation")]
    Unimplemented,
    /// The server lacks an operation of Apache ZooKeeper 3.6, the oldest supported version.
    #[error("the server is too old for this client; upgrade it to ZooKeeper 3.6 or newer")]
    ServerTooOld,
    /// The server dropped the request because it is overloaded.
    #[error("the server is overloaded and dropped the request")]
    Throttled,
    /// Any other error of the server.
    #[error("server error {0}")]
    Server(ErrorCode),

    /// The connection was lost.
    #[error("connection lost")]
    ConnectionLoss,
    /// No server opened a session in time. The text is the reason of the last attempt.
    #[error("no server reached: {0}")]
    Unreachable(String),
    /// The request has had no reply within its timeout.
    #[error("timed out")]
    Timeout,
    /// The request belongs to a session that has ended.
    #[error("the session has ended: {0}")]
    SessionEnded(SessionEnd),
    /// The server sent a reply that is not valid. The text describes the fault.
    #[error("the server sent an invalid reply: {0}")]
    Protocol(String),
}

impl ErrorKind {
    /// Whether the cause is temporary, so that the same request can succeed later.
    #[must_use]
    pub(crate) const fn is_transient(&self) -> bool {
        match self {
            Self::ConnectionLoss
            | Self::Timeout
            | Self::Throttled
            | Self::Overloaded
            | Self::NotReadOnly => true,
            Self::Server(code) => matches!(
                *code,
                ErrorCode::SYSTEM_ERROR
                    | ErrorCode::CONNECTION_LOSS
                    | ErrorCode::OPERATION_TIMEOUT
                    | ErrorCode::REQUEST_TIMEOUT
                    | ErrorCode::SESSION_MOVED
            ),
            _ => false,
        }
    }

    /// Converts an error code of a server.
    pub(crate) fn from_code(code: ErrorCode) -> Self {
        match code {
            ErrorCode::NO_NODE => Self::NoNode,
            ErrorCode::NODE_EXISTS => Self::NodeExists,
            ErrorCode::BAD_VERSION => Self::BadVersion,
            ErrorCode::NOT_EMPTY => Self::NotEmpty,
            ErrorCode::NO_CHILDREN_FOR_EPHEMERALS => Self::NoChildrenForEphemerals,
            ErrorCode::NO_AUTH => Self::NoAuth,
            ErrorCode::INVALID_ACL => Self::InvalidAcl,
            ErrorCode::AUTH_FAILED => Self::AuthFailed,
            ErrorCode::QUOTA_EXCEEDED => Self::QuotaExceeded,
            ErrorCode::NOT_READ_ONLY => Self::NotReadOnly,
            ErrorCode::UNIMPLEMENTED => Self::Unimplemented,
            ErrorCode::THROTTLED_OP => Self::Throttled,
            ErrorCode::SESSION_EXPIRED => Self::SessionEnded(SessionEnd::Expired),
            ErrorCode::BAD_ARGUMENTS => Self::BadArguments("refused by the server"),
            other => Self::Server(other),
        }
    }

    /// The error code of Apache ZooKeeper for this error. Command lines and other clients print it.
    #[must_use]
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::InvalidPath(_)
            | Self::InvalidConnectString(_)
            | Self::InvalidCredentials(_)
            | Self::BadArguments(_)
            | Self::RequestTooLong { .. } => ErrorCode::BAD_ARGUMENTS,
            Self::Overloaded | Self::Throttled => ErrorCode::THROTTLED_OP,
            Self::NoNode => ErrorCode::NO_NODE,
            Self::NodeExists => ErrorCode::NODE_EXISTS,
            Self::BadVersion => ErrorCode::BAD_VERSION,
            Self::NotEmpty => ErrorCode::NOT_EMPTY,
            Self::NoChildrenForEphemerals => ErrorCode::NO_CHILDREN_FOR_EPHEMERALS,
            Self::NoAuth => ErrorCode::NO_AUTH,
            Self::InvalidAcl => ErrorCode::INVALID_ACL,
            Self::AuthFailed => ErrorCode::AUTH_FAILED,
            Self::QuotaExceeded => ErrorCode::QUOTA_EXCEEDED,
            Self::NotReadOnly => ErrorCode::NOT_READ_ONLY,
            Self::Unimplemented | Self::ServerTooOld => ErrorCode::UNIMPLEMENTED,
            Self::Server(code) => *code,
            Self::Closed | Self::ConnectionLoss | Self::Unreachable(_) => {
                ErrorCode::CONNECTION_LOSS
            }
            Self::Timeout => ErrorCode::REQUEST_TIMEOUT,
            Self::SessionEnded(_) => ErrorCode::SESSION_EXPIRED,
            Self::Protocol(_) => ErrorCode::MARSHALLING_ERROR,
        }
    }
}

/// Allows `error.kind() == ErrorKind::NoNode`.
impl PartialEq<ErrorKind> for &ErrorKind {
    fn eq(&self, other: &ErrorKind) -> bool {
        **self == *other
    }
}

/// A failed operation.
///
/// ```
/// # zk_testkit::run_example(async |zk, _| {
/// let error = zk.set("/config", "on").await.unwrap_err();
/// assert_eq!(error.to_string(), r#"setData "/config": no such znode"#);
/// assert!(!error.is_unavailable());
/// # Ok(()) });
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct Error(Box<ErrorDetails>);

/// The fields of an [`Error`]. They are boxed, so that a `Result` stays small.
#[derive(Clone, PartialEq, Eq)]
struct ErrorDetails {
    op: OpCode,
    path: Option<String>,
    kind: ErrorKind,
    outcome: Outcome,
    txn_index: Option<usize>,
    /// The root below which a missing znode was expected. It is empty for the whole tree.
    root: String,
    session: SessionId,
    server: Option<SocketAddr>,
    zxid: Zxid,
    /// The length of a request that has lost its connection. Otherwise zero.
    request_bytes: usize,
    /// A remedy, which the message shows at its end.
    hint: Option<&'static str>,
    /// The part of an operation of several writes that is certainly applied, as a sentence.
    applied_part: Option<String>,
}

impl Error {
    pub(crate) fn new(op: OpCode, path: Option<String>, kind: ErrorKind, outcome: Outcome) -> Self {
        // Apache's server gives this code for any exception.
        let lacks_persistent_watches =
            op == OpCode::ADD_WATCH && kind == ErrorKind::Server(ErrorCode::MARSHALLING_ERROR);
        // The client chooses between these two, so its user sees the name that Apache's has.
        let op = if op == OpCode::PAGE {
            OpCode::GET_CHILDREN2
        } else {
            op
        };
        Self(Box::new(ErrorDetails {
            op,
            path,
            kind,
            outcome,
            txn_index: None,
            root: String::new(),
            session: SessionId(0),
            server: None,
            zxid: Zxid::ZERO,
            request_bytes: 0,
            hint: lacks_persistent_watches.then_some(OPTIMIZED_WATCHES_HINT),
            applied_part: None,
        }))
    }

    pub(crate) fn not_applied(op: OpCode, path: Option<String>, kind: ErrorKind) -> Self {
        Self::new(op, path, kind, Outcome::NotApplied)
    }

    /// The operation. It is `createSession` if the client could not be built.
    #[must_use]
    pub fn op(&self) -> OpCode {
        self.0.op
    }

    /// The path in the request, as the caller's handle sees it. For a transaction, the path of the
    /// operation that failed.
    #[must_use]
    pub fn path(&self) -> Option<&str> {
        self.0.path.as_deref()
    }

    /// Why the operation failed.
    #[must_use]
    pub fn kind(&self) -> &ErrorKind {
        &self.0.kind
    }

    /// Whether the servers may have applied the request.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        self.0.outcome
    }

    /// The index of the failed operation in a transaction, starting at zero.
    #[must_use]
    pub fn txn_index(&self) -> Option<usize> {
        self.0.txn_index
    }

    /// The id of the request's session. It is zero if there was none, or if a server has rejected
    /// an operation of a transaction.
    #[must_use]
    pub fn session(&self) -> SessionId {
        self.0.session
    }

    /// The server that sent the error, or to which the connection was lost. It is `None` if a
    /// server has rejected an operation of a transaction.
    #[must_use]
    pub fn server(&self) -> Option<SocketAddr> {
        self.0.server
    }

    /// The newest transaction of the server when it rejected the request. It is zero if no server
    /// answered.
    #[must_use]
    pub fn zxid(&self) -> Zxid {
        self.0.zxid
    }

    /// Whether ZooKeeper could not serve the request at this time. An HTTP handler answers with
    /// 503, and its caller can retry. The causes are a lost or missing connection, a timeout, an
    /// expired session, and a server that is overloaded or has no quorum. The request may have been
    /// applied; see [`outcome`](Self::outcome).
    ///
    /// To retry requests yourself, use a [retrying](crate::Handle::with_retry) handle. It has an
    /// exponential backoff, and knows which requests are safe to send twice.
    #[must_use]
    pub fn is_unavailable(&self) -> bool {
        match self.kind() {
            ErrorKind::Unreachable(_) | ErrorKind::SessionEnded(_) => !self.is_closed(),
            kind => kind.is_transient(),
        }
    }

    /// Whether this client was [closed](crate::Client::close) or
    /// [detached](crate::Client::detach). No later request can succeed, so a loop should end.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        matches!(
            self.kind(),
            ErrorKind::Closed | ErrorKind::SessionEnded(SessionEnd::Closed | SessionEnd::Detached)
        )
    }

    pub(crate) fn request_bytes(&self) -> usize {
        self.0.request_bytes
    }

    pub(crate) fn with_request_bytes(mut self, bytes: usize) -> Self {
        self.0.request_bytes = bytes;
        self
    }

    pub(crate) fn with_session(mut self, session: SessionId) -> Self {
        self.0.session = session;
        self
    }

    pub(crate) fn with_server(mut self, server: Option<SocketAddr>) -> Self {
        self.0.server = server;
        self
    }

    pub(crate) fn with_zxid(mut self, zxid: Zxid) -> Self {
        self.0.zxid = zxid;
        self
    }

    pub(crate) fn with_txn_index(mut self, index: usize) -> Self {
        self.0.txn_index = Some(index);
        self
    }

    /// Changes the path in the error.
    pub(crate) fn map_path(mut self, change: impl FnOnce(String) -> String) -> Self {
        self.0.path = self.0.path.take().map(change);
        self
    }

    /// Adds the root to the message if the root itself may be missing.
    pub(crate) fn with_root(mut self, root: &str) -> Self {
        if self.0.kind == ErrorKind::NoNode && root != "/" {
            root.clone_into(&mut self.0.root);
        }
        self
    }

    /// Converts the error of a part into the error of a larger operation.
    pub(crate) fn for_outer_operation(
        mut self,
        op: OpCode,
        path: String,
        outcome: Outcome,
    ) -> Self {
        self.0.op = op;
        self.0.path = Some(path);
        self.with_outcome(outcome)
    }
}

#[doc(hidden)]
impl Error {
    /// Whether the same request can succeed later in the same session: after a lost connection, a
    /// timeout, an overloaded server, or a server without a quorum.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        self.0.kind.is_transient()
    }

    /// Corrects [`txn_index`](Self::txn_index) for a caller who does not know that `count`
    /// operations were [prepended](crate::Txn::prepend_op) to its transaction.
    #[must_use]
    pub fn without_first_ops(mut self, count: usize) -> Self {
        self.0.txn_index = self.0.txn_index.and_then(|index| index.checked_sub(count));
        self
    }

    /// Replaces the [`outcome`](Self::outcome). An operation of several requests needs this if a
    /// request fails after an earlier one was applied.
    #[must_use]
    pub fn with_outcome(mut self, outcome: Outcome) -> Self {
        self.0.outcome = outcome;
        self
    }

    /// Records what an operation of several writes has done before it failed. The outcome becomes
    /// unknown, because the caller must check what remains.
    #[must_use]
    pub fn with_applied_part(mut self, sentence: impl Into<String>) -> Self {
        self.0.applied_part = Some(sentence.into());
        self.with_outcome(Outcome::Unknown)
    }

    /// See [`with_applied_part`](Self::with_applied_part).
    #[must_use]
    pub fn applied_part(&self) -> Option<&str> {
        self.0.applied_part.as_deref()
    }

    /// Adds advice to the message.
    #[must_use]
    pub fn with_hint(mut self, hint: &'static str) -> Self {
        self.0.hint = Some(hint);
        self
    }

    /// The advice at the end of the message.
    #[must_use]
    pub fn hint(&self) -> Option<&'static str> {
        self.0.hint
    }
}

impl From<WatchEnd> for Error {
    fn from(end: WatchEnd) -> Self {
        Self::not_applied(OpCode::ADD_WATCH, None, ErrorKind::SessionEnded(end.reason))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0.op.name())?;
        if let Some(path) = &self.0.path {
            write!(f, " {path:?}")?;
        }
        if !self.0.root.is_empty() {
            write!(f, " below {:?}", self.0.root)?;
        }
        write!(f, ": {}", self.0.kind)?;
        if let Some(index) = self.0.txn_index {
            write!(f, " (operation {index} of the transaction)")?;
        }
        if let Some(part) = &self.0.applied_part {
            write!(f, "; {part}")?;
        } else if self.0.outcome == Outcome::Unknown {
            f.write_str(" (outcome unknown)")?;
        }
        if let Some(hint) = self.0.hint {
            write!(f, "; {hint}")?;
        }
        Ok(())
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Error")
            .field("op", &self.0.op.name())
            .field("path", &self.0.path)
            .field("kind", &self.0.kind)
            .field("hint", &self.0.hint)
            .field("outcome", &self.0.outcome)
            .field("applied_part", &self.0.applied_part)
            .field("txn_index", &self.0.txn_index)
            .field("session", &self.0.session)
            .field("server", &self.0.server)
            .finish()
    }
}

impl std::error::Error for Error {}
