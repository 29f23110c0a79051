//! Tells the owner of a znode when another client may have changed it.
//!
//! The watch is persistent, so a write of the owner costs no further request: the zxid of its event
//! shows whose write it was. Apache's server sends no zxid before 3.9, so there each event counts.

use zk_client::ops::Pending;
use zk_client::{SessionRef, WatchEvent, WatchStream, Zxid};

use crate::error::Result;
use crate::support::attempts::wait_for_event;

#[derive(Debug)]
pub(super) struct OwnNodeWatch {
    request: Pending<WatchStream>,
    /// `None` until a server has answered the request.
    events: Option<WatchStream>,
    /// Whether the owner has seen the znode since the last possible change.
    is_checked: bool,
}

impl OwnNodeWatch {
    pub(super) fn start(session: &SessionRef, path: &str) -> Self {
        Self {
            request: session.watch(path).data().into_future(),
            events: None,
            is_checked: false,
        }
    }

    /// Waits until the owner must check the znode. `written_zxid` is that of its last write. After
    /// an error, the owner needs a new watch.
    ///
    /// # Cancel safety
    /// No change is lost: each call returns at once until [`mark_checked`](Self::mark_checked).
    pub(super) async fn wait_for_change(&mut self, written_zxid: Zxid) -> Result<()> {
        let events = match &mut self.events {
            Some(events) => events,
            missing => missing.insert((&mut self.request).await?),
        };
        while self.is_checked {
            let event = wait_for_event(events.next()).await.flatten();
            self.is_checked = matches!(
                event,
                Some(Ok(WatchEvent::Changed { zxid: Some(zxid), .. })) if zxid <= written_zxid
            );
        }
        Ok(())
    }

    /// Notes that a read or a write has shown the right data. That counts only if the watch was
    /// set before.
    pub(super) const fn mark_checked(&mut self) {
        self.is_checked = self.events.is_some();
    }
}
