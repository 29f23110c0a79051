//! Tells the owner of a znode when another client may have changed it.
//!
//! The watch is persistent, so a write of the owner costs no further request: the zxid of its event
//! shows whose write it was. Apache's server sends no zxid before 3.9, so there each event counts.

use zk_client::{SessionRef, WatchEvent, WatchStream, Zxid};

use crate::error::Result;
use crate::support::attempts::wait_for_event;

#[derive(Debug, Default)]
pub(super) struct OwnNodeWatch {
    /// `None` until a server has set the watch.
    events: Option<WatchStream>,
    /// Whether the owner has checked the znode since the last possible change.
    is_checked: bool,
}

impl OwnNodeWatch {
    /// Waits until the owner must check the znode. `written_zxid` is that of its last write.
    ///
    /// # Cancel safety
    /// No change is lost: each call returns at once until [`mark_checked`](Self::mark_checked).
    pub(super) async fn wait_for_change(
        &mut self,
        session: &SessionRef,
        path: &str,
        written_zxid: Zxid,
    ) -> Result<()> {
        let events = match &mut self.events {
            Some(events) => events,
            missing => missing.insert(session.watch(path).data().await?),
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

    pub(super) const fn mark_checked(&mut self) {
        self.is_checked = true;
    }
}
