//! Persistent watches.

use std::sync::Arc;
use std::time::Duration;

use zk_proto::{AddWatchMode, OpCode, Request, Response};

use super::impl_operation;
use crate::command::EventSender;
use crate::error::{Error, ErrorKind};
use crate::handle::Handle;
use crate::ops::pending::{OutgoingRequest, OverloadPolicy, Pending};
use crate::watch::queue::EventQueue;
use crate::watch::{EventFilter, WatchRegistration, WatchStream};

/// Sets a persistent watch and returns its events as a stream. By default, it reports all changes
/// of the znode and of its list of children. All streams of a client for the same path
/// share one watch on the server.
///
/// ```
/// # zk_testkit::run_example(async |zk, _| {
/// let everything = zk.watch("/app").recursive().await?;
/// let values = zk.watch("/app/config").data().await?;
/// let members = zk.watch("/app/workers").children().await?;
/// # Ok(()) });
/// ```
#[derive(Debug)]
#[must_use = "a request is sent by .await or .submit()"]
pub struct Watch {
    handle: Handle,
    path: String,
    mode: AddWatchMode,
    filter: EventFilter,
    timeout: Option<Duration>,
}

impl Watch {
    /// Also watches everything below the znode. Such a watch reports created and deleted children
    /// with their own paths, not as [`WatchEvent::Children`](crate::WatchEvent::Children).
    pub fn recursive(mut self) -> Self {
        self.mode = AddWatchMode::PersistentRecursive;
        self
    }

    /// Reports only changes of the znode itself.
    pub fn data(mut self) -> Self {
        self.filter = EventFilter::Data;
        self
    }

    /// Reports only changes of the list of children.
    pub fn children(mut self) -> Self {
        self.filter = EventFilter::Children;
        self
    }

    fn start(self, on_overload: OverloadPolicy) -> Pending<WatchStream> {
        let handle = self.handle;
        if self.mode == AddWatchMode::PersistentRecursive && self.filter == EventFilter::Children {
            let kind =
                ErrorKind::BadArguments("a recursive watch has no events of lists of children");
            let error = Error::not_applied(OpCode::ADD_WATCH, Some(self.path), kind);
            return Pending::failed(error);
        }
        let path = match handle.prepend_chroot(OpCode::ADD_WATCH, self.path) {
            Ok(path) => path,
            Err(error) => return Pending::failed(error),
        };
        let id = handle.next_watcher_id();
        let queue = Arc::new(EventQueue::new(handle.shared_state().max_watch_events));
        let registration = WatchRegistration::new(handle.clone(), id);
        let stream = WatchStream::new(Arc::clone(&queue), registration, self.filter);
        let mode = self.mode.to_raw();
        let request = Request::AddWatch(zk_proto::AddWatch { path, mode });
        let mut outgoing = OutgoingRequest::new(request, self.timeout);
        outgoing.watcher = Some(id);
        outgoing.event_sender = Some(EventSender::Stream(queue));
        let reply = outgoing.send(handle, on_overload, |_, response| {
            matches!(response, Response::Code(_)).then_some(())
        });
        reply.and_then(|()| Ok(stream))
    }
}

impl_operation!(Watch => WatchStream);

impl Handle {
    /// Sets a persistent watch and returns its events as a stream.
    ///
    /// Watches of any kinds can share a path on every server, because the client merges them. Once
    /// a path has a [recursive](Watch::recursive) watch, that watch serves all watchers of the path
    /// until the last one ends. Servers that check ACLs for events then do not report the creation
    /// or deletion of a child that the client may not read.
    pub fn watch(&self, path: impl Into<String>) -> Watch {
        Watch {
            handle: self.clone(),
            path: path.into(),
            mode: AddWatchMode::Persistent,
            filter: EventFilter::default(),
            timeout: None,
        }
    }
}
