//! The queue between the client's task and a watch stream.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use zk_proto::Zxid;

use super::event::{GapCause, WatchEnd, WatchEvent, WatchItem};

/// A bounded queue of events with one reader. If it is full, a single gap replaces all its events.
#[derive(Debug)]
pub(crate) struct EventQueue {
    inner: Mutex<EventQueueState>,
    events_max: usize,
}

#[derive(Debug, Default)]
struct EventQueueState {
    events: VecDeque<WatchEvent>,
    /// The reader has received every event up to this transaction before the first one in the
    /// queue.
    zxid_before_first_event: Zxid,
    end: Option<WatchEnd>,
    waker: Option<Waker>,
}

impl EventQueue {
    pub(crate) fn new(events_max: usize) -> Self {
        Self {
            inner: Mutex::default(),
            events_max,
        }
    }

    fn lock(&self) -> MutexGuard<'_, EventQueueState> {
        // No statement leaves the queue in an inconsistent state, so a panic elsewhere does not
        // matter.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds an event or the end of the watch. The server has sent every event up to `notified`.
    pub(crate) fn push(&self, item: WatchItem, notified: Zxid) {
        let mut inner = self.lock();
        match item {
            Err(end) => inner.end = Some(end),
            Ok(event) => {
                if inner.events.len() >= self.events_max {
                    let since = inner.zxid_before_first_event;
                    inner.events.clear();
                    inner.events.push_back(WatchEvent::Gap {
                        since,
                        cause: GapCause::Overflow,
                    });
                } else {
                    if inner.events.is_empty() {
                        inner.zxid_before_first_event = notified;
                    }
                    inner.events.push_back(event);
                }
            }
        }
        if let Some(waker) = inner.waker.take() {
            drop(inner);
            waker.wake();
        }
    }

    pub(super) fn poll(&self, context: &Context<'_>) -> Poll<WatchItem> {
        let mut inner = self.lock();
        if let Some(event) = inner.events.pop_front() {
            return Poll::Ready(Ok(event));
        }
        match inner.end {
            Some(end) => Poll::Ready(Err(end)),
            None => {
                inner.waker = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::state::SessionEnd;

    fn event_with_zxid(zxid: i64) -> WatchItem {
        Ok(WatchEvent::Changed {
            path: "/a".to_owned(),
            zxid: Some(Zxid(zxid)),
        })
    }

    fn try_next_item(queue: &EventQueue) -> Option<WatchItem> {
        std::future::poll_fn(|context| queue.poll(context)).now_or_never()
    }

    #[test]
    fn a_full_queue_becomes_one_gap() {
        let queue = EventQueue::new(2);
        for zxid in 1..=5 {
            queue.push(event_with_zxid(zxid), Zxid(zxid - 1));
        }
        let gap = WatchEvent::Gap {
            since: Zxid(0),
            cause: GapCause::Overflow,
        };
        // The third event replaced itself and two others by a gap. The fifth event replaced that
        // gap and the fourth event.
        assert_eq!(try_next_item(&queue), Some(Ok(gap)));
        assert_eq!(try_next_item(&queue), None);
        queue.push(event_with_zxid(6), Zxid(5));
        queue.push(
            Err(WatchEnd {
                reason: SessionEnd::Closed,
            }),
            Zxid(6),
        );
        assert_eq!(try_next_item(&queue), Some(event_with_zxid(6)));
        assert_eq!(
            try_next_item(&queue),
            Some(Err(WatchEnd {
                reason: SessionEnd::Closed
            }))
        );
    }
}
