//! Errors of recipes.

use zk_client::{CodecError, ErrorKind, Outcome, SessionEnd, WatchEnd};

use crate::config::RolloutError;
use crate::election::HandoverError;
use crate::fencing_token::FencingToken;
use crate::resource::Resource;
use crate::support::arguments::invalid_path;

/// Why a recipe failed. Most callers need no `match`: [`is_unavailable`](Self::is_unavailable) and
/// [`is_closed`](Self::is_closed) each cover all variants with that meaning.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A request has failed. See [`kind`](Self::kind) and [`session_end`](Self::session_end).
    #[error(transparent)]
    Client(zk_client::Error),
    /// The cache needs more memory than [`CacheOptions`](crate::cache::CacheOptions) allows.
    #[error("the cache of {path} needs more than {max_bytes} bytes; see CacheOptions::max_bytes")]
    #[non_exhaustive]
    CacheTooLarge {
        /// The path of the cached znodes.
        path: String,
        /// The limit in bytes.
        max_bytes: usize,
    },
    /// Another client has replaced the znode with its own znode.
    #[error("another client has replaced {path}")]
    #[non_exhaustive]
    Replaced {
        /// The znode.
        path: String,
    },
    /// Another client has changed the configuration since the caller has read it. See
    /// [`ConfigStore::publish_if`](crate::ConfigStore::publish_if).
    #[error("{path} has changed since that revision; read it again, and retry your change")]
    #[non_exhaustive]
    Conflict {
        /// The path of the configuration.
        path: String,
    },
    /// The counter of an [`IdAllocator`](crate::IdAllocator) has gone back, for example in a
    /// restore from a backup. It would repeat ids.
    #[error(
        "the counter {path:?} has gone back, and would repeat ids; raise it above {highest_id}, \
         and above the ids of all other clients"
    )]
    #[non_exhaustive]
    CounterWentBack {
        /// The path of the counter.
        path: String,
        /// The highest id that this allocator has reserved.
        highest_id: i64,
    },
    /// The instances do not all use a configuration. See
    /// [`ConfigStore::wait_for_instances`](crate::ConfigStore::wait_for_instances).
    #[error(transparent)]
    Rollout(#[from] RolloutError),
    /// The leadership has not moved as requested. See
    /// [`LeaderView::hand_over`](crate::LeaderView::hand_over).
    #[error(transparent)]
    Handover(#[from] HandoverError),
    /// A value cannot be encoded, or data cannot be decoded.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// An argument or an option is not valid.
    #[error("invalid {name} {value}: expected {expected}")]
    #[non_exhaustive]
    InvalidArgument {
        /// The name of the argument or option.
        name: &'static str,
        /// Its value.
        value: String,
        /// The valid values.
        expected: &'static str,
    },
    /// The client has no connection on which it can write. A `try_*` function does not wait for
    /// one, and a `*_timeout` function has waited for its whole time.
    #[error("the client is not connected; try again later")]
    NotConnected,
    /// No instance of the service that the caller wants to call is registered and in service.
    #[error("no instance of the service is available; try again later")]
    NoInstance,
    /// The znode does not contain the limit of a [`Semaphore`](crate::Semaphore).
    #[error("{path:?} does not contain the limit of a semaphore")]
    #[non_exhaustive]
    InvalidLimit {
        /// The znode.
        path: String,
    },
    /// A client with kazoo's [`Layout`](crate::Layout) uses the same lock, election or semaphore,
    /// and this client has not chosen a layout. The two would not exclude each other.
    #[error(
        "a client with kazoo's layout uses {path}, and would not exclude this client; give all \
         clients the same layout with LockOptions::layout, or with --layout for zk"
    )]
    #[non_exhaustive]
    OtherLayout {
        /// The path of the recipe.
        path: String,
    },
    /// The znodes show that another recipe uses the path. The two would not exclude each other, or
    /// would change each other's znodes.
    #[error("{path:?} is the path of {recipe}; give each recipe a path of its own")]
    #[non_exhaustive]
    OtherRecipe {
        /// The path of the other recipe.
        path: String,
        /// The other recipe, such as "a semaphore".
        recipe: &'static str,
    },
    /// The recipe needs a znode whose name, kind or data does not fit its layout. So the znode
    /// belongs to somebody else, and the recipe has not changed it.
    #[error("{path:?} is not {expected}; choose another path for the recipe, or move that znode")]
    #[non_exhaustive]
    ForeignZnode {
        /// The znode.
        path: String,
        /// The znode that the recipe needs there, such as "a barrier".
        expected: &'static str,
    },
    /// The client has lost what its guard held.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// The runtime was shut down.
    #[error("the runtime was shut down")]
    Stopped,
}

impl Error {
    /// Whether the call has failed because ZooKeeper could not be reached, or could not serve it at
    /// this time. An HTTP handler answers with 503, and its caller can retry.
    ///
    /// This covers [`NotConnected`](Self::NotConnected), [the errors of a
    /// request](zk_client::Error::is_unavailable) with such a cause, and a guard that was
    /// [lost](Self::Lost) with its connection or its session. It also covers a service with
    /// [no instance](Self::NoInstance). The call may have had its effect; see
    /// [`outcome`](Self::outcome).
    #[must_use]
    pub fn is_unavailable(&self) -> bool {
        match self {
            Self::Client(error) => error.is_unavailable(),
            Self::NotConnected | Self::NoInstance => true,
            Self::Lost(lost) => match &lost.reason {
                LossReason::Suspended | LossReason::LeaseExpired => true,
                LossReason::SessionEnded(_) => !self.is_closed(),
                LossReason::WatchFailed(error) => error.is_unavailable(),
                _ => false,
            },
            _ => false,
        }
    }

    /// Whether the client was [closed](zk_client::Error::is_closed), or its runtime was shut down.
    /// No later call can succeed, so a loop should end.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        match self {
            Self::Client(error) => error.is_closed(),
            Self::Stopped => true,
            Self::Lost(lost) => match &lost.reason {
                LossReason::SessionEnded(SessionEnd::Closed | SessionEnd::Detached)
                | LossReason::Stopped => true,
                LossReason::WatchFailed(error) => error.is_closed(),
                _ => false,
            },
            _ => false,
        }
    }

    /// Whether the failed call may have had its effect. After [`Outcome::NotApplied`], you can
    /// retry the call without doing anything twice.
    ///
    /// If a loss has interrupted work, as in [`Term::run`](crate::Term::run), the outcome is
    /// unknown, because the work may be partly done. After [`NotConnected`](Self::NotConnected),
    /// the caller holds nothing, although a [`TimeLease`](crate::TimeLease) may stay reserved for
    /// it.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Client(error) => error.outcome(),
            Self::Lost(lost) => lost.outcome,
            Self::Handover(error) => error.outcome(),
            Self::Replaced { .. } | Self::Stopped => Outcome::Unknown,
            Self::CacheTooLarge { .. }
            | Self::Conflict { .. }
            | Self::CounterWentBack { .. }
            | Self::Rollout(_)
            | Self::Codec(_)
            | Self::InvalidArgument { .. }
            | Self::InvalidLimit { .. }
            | Self::OtherLayout { .. }
            | Self::OtherRecipe { .. }
            | Self::ForeignZnode { .. }
            | Self::NoInstance
            | Self::NotConnected => Outcome::NotApplied,
        }
    }

    /// Why the request failed, if this is the error of a request.
    #[must_use]
    pub fn kind(&self) -> Option<&ErrorKind> {
        match self {
            Self::Client(error) => Some(error.kind()),
            _ => None,
        }
    }

    /// Why the session has ended, if that is the cause of the error.
    #[must_use]
    pub fn session_end(&self) -> Option<SessionEnd> {
        match self {
            Self::Client(error) => match error.kind() {
                ErrorKind::SessionEnded(end) => Some(*end),
                ErrorKind::Closed => Some(SessionEnd::Closed),
                _ => None,
            },
            Self::Lost(lost) => match lost.reason {
                LossReason::SessionEnded(end) => Some(end),
                _ => None,
            },
            Self::Stopped => Some(SessionEnd::Closed),
            _ => None,
        }
    }

    /// Converts the error of a request that follows a write. The call may have had its effect.
    pub(crate) fn after_write(error: impl Into<Self>) -> Self {
        match error.into() {
            Self::Client(error) => Self::Client(error.with_outcome(Outcome::Unknown)),
            Self::Lost(lost) => Self::Lost(lost.with_unknown_outcome()),
            error => error,
        }
    }

    pub(crate) fn is_invalid_argument(&self) -> bool {
        matches!(self, Self::InvalidArgument { .. })
    }
}

#[doc(hidden)]
impl Error {
    /// Whether a later attempt in the same session can succeed.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Client(error) => error.is_transient(),
            Self::NotConnected => true,
            _ => false,
        }
    }
}

impl From<zk_client::Error> for Error {
    fn from(error: zk_client::Error) -> Self {
        match (error.kind(), error.path()) {
            (ErrorKind::InvalidPath(_), Some(path)) => invalid_path(path),
            _ => Self::Client(error),
        }
    }
}

impl From<WatchEnd> for Error {
    fn from(end: WatchEnd) -> Self {
        Self::Client(end.into())
    }
}

/// Whether a write was rejected because another client has changed a znode since it was read.
pub(crate) fn is_write_conflict(error: &zk_client::Error) -> bool {
    use ErrorKind::{BadVersion, NoNode, NodeExists};
    matches!(error.kind(), BadVersion | NoNode | NodeExists)
        && error.outcome() == Outcome::NotApplied
}

/// Returns `false` for a write conflict, and passes on other errors.
pub(crate) fn is_applied<T>(write: zk_client::Result<T>) -> Result<bool> {
    match write {
        Err(error) if is_write_conflict(&error) => Ok(false),
        Err(error) => Err(error.into()),
        Ok(_) => Ok(true),
    }
}

/// Any error of the application.
pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The result of a recipe.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The client has lost a lock, a leadership, an item or another [`Resource`].
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let guard = Mutex::new(&zk, "/locks/report").lock().await?;
/// zk.delete(guard.path()).await?;
/// let lost: Lost = guard.run(std::future::pending::<()>()).await.unwrap_err();
/// assert_eq!(lost.token, guard.token());
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, Eq, thiserror::Error)]
#[error("lost the {resource} with token {token}: {reason}")]
#[non_exhaustive]
pub struct Lost {
    /// The resource that the client has lost.
    pub resource: Resource,
    /// Why the client has lost it.
    pub reason: LossReason,
    /// The fencing token of the lost term.
    pub token: FencingToken,
    /// The outcome of the call that reports the loss.
    pub(crate) outcome: Outcome,
}

impl Lost {
    /// Records that the loss has interrupted work, which may be partly done.
    pub(crate) fn with_unknown_outcome(mut self) -> Self {
        self.outcome = Outcome::Unknown;
        self
    }
}

/// Two reports of the same loss are equal, even if different calls have returned them.
impl PartialEq for Lost {
    fn eq(&self, other: &Self) -> bool {
        self.resource == other.resource && self.reason == other.reason && self.token == other.token
    }
}

/// Why a client has lost a [`Resource`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LossReason {
    /// The session has ended. The servers delete its znodes.
    #[error("the session has ended: {0}")]
    SessionEnded(SessionEnd),
    /// The connection was lost, and the policy is [`OnSuspend`](crate::LossPolicy::OnSuspend).
    #[error("the connection was lost")]
    Suspended,
    /// The ensemble's leader has not confirmed the session in time.
    #[error("the session may have expired")]
    LeaseExpired,
    /// Another client has deleted the znode.
    #[error("the znode was deleted")]
    Removed,
    /// Another client with the same id has renewed the [`TimeLease`](crate::TimeLease).
    #[error("another client with the same id has taken it over")]
    TakenOver,
    /// The duration of a [`TimeLease`](crate::TimeLease), or the timeout of the work on an item, is
    /// over.
    #[error("its time is over")]
    TimedOut,
    /// This client has renewed the [`TimeLease`](crate::TimeLease), and only the newest guard can
    /// commit. Only [`Term::commit`](crate::Term::commit) reports this reason. The term continues.
    #[error("a later guard has renewed it")]
    Renewed,
    /// The holder has missed the deadline of its [`watchdog`](crate::Term::watchdog).
    #[error("the holder has shown no progress in time")]
    Stalled,
    /// The holder has released the lock. This is not a loss. Only
    /// [`Term::ended`](crate::Term::ended) and work that was still running during the release
    /// report this reason.
    #[error("the holder released it")]
    Released,
    /// Another member should get the item or task, or the work on it should stop. No other client
    /// gets it before this client drops its guard.
    #[error("it was recalled")]
    Recalled,
    /// The runtime in which the client got the lock was shut down, so nothing watches the lock.
    #[error("the runtime was shut down")]
    Stopped,
    /// The client can no longer watch the znode.
    #[error("cannot watch the znode: {0}")]
    WatchFailed(zk_client::Error),
}
