//! The events of watches, as values.

use std::fmt;

use zk_proto::{EventType, Zxid};

use crate::state::SessionEnd;

/// An event of a watch. Paths are relative to the root of the handle that set the watch.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum WatchEvent {
    /// The znode was created.
    #[non_exhaustive]
    Created {
        /// The path of the znode.
        path: String,
        /// The zxid of the transaction. Servers before 3.9 do not send it.
        zxid: Option<Zxid>,
    },
    /// The znode's data was replaced.
    #[non_exhaustive]
    Changed {
        /// The path of the znode.
        path: String,
        /// The zxid of the transaction, as above.
        zxid: Option<Zxid>,
    },
    /// The znode was deleted.
    #[non_exhaustive]
    Deleted {
        /// The path of the znode.
        path: String,
        /// The zxid of the transaction, as above.
        zxid: Option<Zxid>,
    },
    /// A child of the znode was created or deleted.
    #[non_exhaustive]
    Children {
        /// The path of the parent, not of the child.
        path: String,
        /// The zxid of the transaction, as above.
        zxid: Option<Zxid>,
    },
    /// Events may be missing. Read the znodes again. To detect changes, compare `czxid` and
    /// `mzxid`, because the version of a znode that was deleted and created again starts at 0.
    #[non_exhaustive]
    Gap {
        /// The stream has returned every event up to this transaction.
        since: Zxid,
        /// Why events may be missing.
        cause: GapCause,
    },
}

/// Why a watch stream has a gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum GapCause {
    /// The connection was lost. Servers do not store events for the time without a connection.
    Reconnected,
    /// The session was replaced by another one.
    SessionReplaced,
    /// The ensemble has lost transactions that the client had seen. Its data was deleted or
    /// restored from a backup. Read everything again. Earlier zxids and versions are no longer
    /// valid.
    HistoryLost,
    /// The reader was too slow. The client dropped all unread events.
    Overflow,
    /// The server has no recursive watches, and znodes were deleted before the client could watch
    /// them one by one.
    Unwatched,
    /// A new ACL has hidden a watched znode from this client, or has revealed one. Servers send no
    /// events for a hidden znode, so the gap begins at zxid zero. Only `zk-server` reports this.
    AclChanged,
}

impl fmt::Display for GapCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Reconnected => "the connection was lost",
            Self::SessionReplaced => "the session ended and was replaced",
            Self::HistoryLost => "the ensemble has lost data that the client had seen",
            Self::Overflow => "events were read too slowly",
            Self::Unwatched => "znodes were deleted before they were watched",
            Self::AclChanged => "an ACL has hidden or revealed a znode",
        })
    }
}

impl WatchEvent {
    pub(crate) fn new(event: EventType, path: String, zxid: Option<Zxid>) -> Option<Self> {
        Some(match event {
            EventType::None => return None,
            EventType::NodeCreated => Self::Created { path, zxid },
            EventType::NodeDeleted => Self::Deleted { path, zxid },
            EventType::NodeDataChanged => Self::Changed { path, zxid },
            EventType::NodeChildrenChanged => Self::Children { path, zxid },
        })
    }

    /// The path of the znode. `None` for a gap.
    #[must_use]
    pub fn path(&self) -> Option<&str> {
        match self {
            Self::Created { path, .. }
            | Self::Changed { path, .. }
            | Self::Deleted { path, .. }
            | Self::Children { path, .. } => Some(path),
            Self::Gap { .. } => None,
        }
    }

    pub(crate) fn map_path(self, change: impl FnOnce(String) -> String) -> Self {
        match self {
            Self::Created { path, zxid } => Self::Created {
                path: change(path),
                zxid,
            },
            Self::Changed { path, zxid } => Self::Changed {
                path: change(path),
                zxid,
            },
            Self::Deleted { path, zxid } => Self::Deleted {
                path: change(path),
                zxid,
            },
            Self::Children { path, zxid } => Self::Children {
                path: change(path),
                zxid,
            },
            gap @ Self::Gap { .. } => gap,
        }
    }
}

/// Why a watch has ended.
///
/// ```
/// # use zk_client::*;
/// # zk_testkit::run_example(async |zk, server| {
/// let (_, event) = zk.session().exists("/config").watched().await?;
/// server.expire_session(zk.session().id()).await?;
/// assert_eq!(event.await.unwrap_err().reason, SessionEnd::Expired);
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[error("the watch ended with its session: {reason}")]
#[non_exhaustive]
pub struct WatchEnd {
    /// Why the session of the watch has ended.
    pub reason: SessionEnd,
}

/// An event, or the end of the watch.
pub type WatchItem = Result<WatchEvent, WatchEnd>;
