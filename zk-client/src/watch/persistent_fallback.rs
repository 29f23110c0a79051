//! Replaces persistent watches on servers that do not support them: Apache's before 3.6, and
//! ClickHouse Keeper.
//!
//! A task sets a one-shot watch on the data and another one on the children. After each event, it
//! reads the Stat again and reports the changes. It therefore reports changes in quick succession
//! as one.

use std::sync::Arc;

use tokio_util::task::AbortOnDropHandle;
use zk_proto::{Stat, Zxid};

use crate::error::{Error, ErrorKind, Result};
use crate::handle::Handle;
use crate::ops::retry::RetryPolicy;
use crate::state::SessionEnd;
use crate::watch::OneShot;
use crate::watch::event::{WatchEnd, WatchEvent};
use crate::watch::queue::EventQueue;

/// The watches of one path, and the Stat when they were set.
struct NodeWatcher {
    handle: Handle,
    path: String,
    stat: Option<Stat>,
    zxid: Zxid,
    data: OneShot,
    /// `None` if the znode does not exist.
    children: Option<OneShot>,
}

/// The watch that has fired.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FiredWatch {
    Data,
    Children,
}

/// Writes the events of an absolute path to the queue until the task is dropped. Returns when the
/// first watches are set.
pub(crate) async fn start(
    handle: &Handle,
    path: String,
    queue: Arc<EventQueue>,
) -> Result<AbortOnDropHandle<()>> {
    let handle = handle.without_chroot().with_retry(RetryPolicy::default());
    let ((stat, data), zxid) = handle.exists(&path).watched().with_zxid().await?;
    let mut watched = NodeWatcher {
        handle,
        path,
        stat,
        zxid,
        data,
        children: None,
    };
    watched.watch_children().await?;
    let task = async move {
        let end = watched.forward_events(&queue).await;
        queue.push(Err(end), watched.zxid);
    };
    Ok(AbortOnDropHandle::new(tokio::spawn(task)))
}

impl NodeWatcher {
    async fn forward_events(&mut self, queue: &EventQueue) -> WatchEnd {
        loop {
            let fired = match self.next_fired_watch().await {
                Ok(fired) => fired,
                Err(end) => return end,
            };
            let (before, notified) = (self.stat, self.zxid);
            while let Err(error) = self.renew_watch(fired).await {
                match to_watch_end(&error) {
                    Some(end) => return end,
                    // The ACL may forbid reading the znode. A server would send no events either.
                    None => tokio::time::sleep(self.handle.shared_state().backoff.1).await,
                }
            }
            for event in events_from_stats(&self.path, before, self.stat) {
                queue.push(Ok(event), notified);
            }
        }
    }

    async fn next_fired_watch(&mut self) -> std::result::Result<FiredWatch, WatchEnd> {
        match &mut self.children {
            None => (&mut self.data).await.map(|_| FiredWatch::Data),
            Some(children) => tokio::select! {
                biased;
                event = &mut self.data => event.map(|_| FiredWatch::Data),
                event = children => event.map(|_| FiredWatch::Children),
            },
        }
    }

    /// Sets the watch again that has fired. The other one is still set.
    async fn renew_watch(&mut self, fired: FiredWatch) -> Result<()> {
        if fired == FiredWatch::Data {
            let exists = self.handle.exists(&self.path).watched();
            ((self.stat, self.data), self.zxid) = exists.with_zxid().await?;
        }
        if fired == FiredWatch::Children || self.children.is_none() {
            self.watch_children().await?;
        }
        Ok(())
    }

    async fn watch_children(&mut self) -> Result<()> {
        let children = self.handle.children(&self.path).watched().optional();
        let (children, zxid) = children.with_zxid().await?;
        self.zxid = zxid;
        self.children = children.map(|(children, event)| {
            self.stat = Some(children.stat);
            event
        });
        Ok(())
    }
}

/// Why there will be no more events. `None` if a later read can succeed.
pub(super) fn to_watch_end(error: &Error) -> Option<WatchEnd> {
    Some(WatchEnd(match error.kind() {
        ErrorKind::SessionEnded(end) => *end,
        ErrorKind::Closed => SessionEnd::Closed,
        _ => return None,
    }))
}

pub(super) fn events_from_stats(
    path: &str,
    before: Option<Stat>,
    after: Option<Stat>,
) -> Vec<WatchEvent> {
    let path = || path.to_owned();
    let deleted = || WatchEvent::Deleted {
        path: path(),
        zxid: None,
    };
    let created = |stat: Stat| WatchEvent::Created {
        path: path(),
        zxid: Some(stat.czxid),
    };
    match (before, after) {
        (None, None) => Vec::new(),
        (None, Some(after)) => vec![created(after)],
        (Some(_), None) => vec![deleted()],
        (Some(before), Some(after)) if before.czxid != after.czxid => {
            vec![deleted(), created(after)]
        }
        (Some(before), Some(after)) => {
            let changed = (before.mzxid != after.mzxid).then(|| WatchEvent::Changed {
                path: path(),
                zxid: Some(after.mzxid),
            });
            let children = (before.pzxid != after.pzxid).then(|| WatchEvent::Children {
                path: path(),
                zxid: Some(after.pzxid),
            });
            changed.into_iter().chain(children).collect()
        }
    }
}
