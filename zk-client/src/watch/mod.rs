//! The future and the stream that return the events of watches.

pub(crate) mod event;
pub(crate) mod queue;

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::Stream;
use tokio::sync::oneshot;

use crate::command::DriverCommand;
use crate::handle::Handle;
use crate::metrics;
use crate::session::WatcherId;
use crate::state::SessionEnd;
use crate::watch::event::{WatchEnd, WatchEvent, WatchItem};
use crate::watch::queue::EventQueue;

/// The event of a one-shot watch, as a future. The watch survives lost connections. If a
/// [`Client`](crate::Client) created it, it also survives expired sessions. It also reports a
/// change that happened while there was no connection. Dropping the future removes the watch.
///
/// ```
/// # use {std::time::Duration, zk_client::*};
/// # zk_testkit::run_example(async |zk, _| {
/// let (_, created) = zk.exists("/ready").watched().await?;
/// match tokio::time::timeout(Duration::from_millis(10), created).await {
///     Ok(event) => println!("{:?}", event?),
///     Err(_) => println!("no change; the client removes the watch"),
/// }
/// # Ok(()) });
/// ```
#[derive(Debug)]
#[must_use = "a watch that is dropped is removed"]
pub struct OneShot {
    receiver: oneshot::Receiver<WatchItem>,
    registration: WatchRegistration,
}

impl OneShot {
    pub(crate) fn new(
        receiver: oneshot::Receiver<WatchItem>,
        registration: WatchRegistration,
    ) -> Self {
        Self {
            receiver,
            registration,
        }
    }
}

impl Future for OneShot {
    type Output = WatchItem;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<WatchItem> {
        Pin::new(&mut self.receiver).poll(context).map(|received| {
            // The task drops its end without an event only if it was dropped itself.
            let item = received.unwrap_or(Err(WatchEnd {
                reason: SessionEnd::Closed,
            }));
            item.map(|event| self.registration.strip_chroot(event))
        })
    }
}

/// Which events a stream returns. It always returns gaps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(crate) enum EventFilter {
    #[default]
    All,
    Data,
    Children,
}

impl EventFilter {
    const fn matches_event(self, event: &WatchEvent) -> bool {
        match event {
            WatchEvent::Gap { .. } => true,
            WatchEvent::Children { .. } => !matches!(self, Self::Data),
            WatchEvent::Created { .. }
            | WatchEvent::Changed { .. }
            | WatchEvent::Deleted { .. } => !matches!(self, Self::Children),
        }
    }
}

/// The events of a persistent watch, in the order of their transactions. The stream survives lost
/// connections. If a [`Client`](crate::Client) created it, it also survives expired sessions. It
/// reports a [`WatchEvent::Gap`] if events may be missing. It ends after its first error, which
/// contains the reason. Dropping the stream removes the watch.
#[derive(Debug)]
#[must_use = "a watch that is dropped is removed"]
pub struct WatchStream {
    queue: Arc<EventQueue>,
    registration: WatchRegistration,
    filter: EventFilter,
    has_ended: bool,
}

impl WatchStream {
    pub(crate) fn new(
        queue: Arc<EventQueue>,
        registration: WatchRegistration,
        filter: EventFilter,
    ) -> Self {
        Self {
            queue,
            registration,
            filter,
            has_ended: false,
        }
    }

    /// Waits for the next event. Returns `None` after the end.
    ///
    /// # Cancel safety
    /// If you drop the future, no event is lost.
    pub async fn next(&mut self) -> Option<WatchItem> {
        std::future::poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }
}

impl Stream for WatchStream {
    type Item = WatchItem;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<WatchItem>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        loop {
            match self.queue.poll(context) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Err(end)) => {
                    self.has_ended = true;
                    return Poll::Ready(Some(Err(end)));
                }
                Poll::Ready(Ok(event)) if self.filter.matches_event(&event) => {
                    if let WatchEvent::Gap { cause, .. } = event {
                        metrics::count_watch_gap(cause);
                    }
                    return Poll::Ready(Some(Ok(self.registration.strip_chroot(event))));
                }
                Poll::Ready(Ok(_)) => {}
            }
        }
    }
}

/// Removes the watch when it is dropped.
pub(crate) struct WatchRegistration {
    handle: Handle,
    id: WatcherId,
}

impl WatchRegistration {
    pub(crate) fn new(handle: Handle, id: WatcherId) -> Self {
        Self { handle, id }
    }

    fn strip_chroot(&self, event: WatchEvent) -> WatchEvent {
        event.map_path(|path| self.handle.strip_chroot(path))
    }
}

impl Drop for WatchRegistration {
    fn drop(&mut self) {
        self.handle.send(DriverCommand::Unwatch(self.id));
    }
}

impl fmt::Debug for WatchRegistration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.id)
    }
}

#[cfg(test)]
mod tests {
    use zk_proto::Zxid;

    use super::*;
    use crate::watch::event::GapCause;

    #[test]
    fn filters_never_remove_a_gap() {
        let gap = WatchEvent::Gap {
            since: Zxid(1),
            cause: GapCause::Reconnected,
        };
        let changed = WatchEvent::Changed {
            path: "/a".to_owned(),
            zxid: None,
        };
        let children = WatchEvent::Children {
            path: "/a".to_owned(),
            zxid: None,
        };
        let passes = |filter: EventFilter| {
            [&gap, &changed, &children].map(|event| filter.matches_event(event))
        };
        assert_eq!(passes(EventFilter::All), [true, true, true]);
        assert_eq!(passes(EventFilter::Data), [true, true, false]);
        assert_eq!(passes(EventFilter::Children), [true, false, true]);
    }
}
