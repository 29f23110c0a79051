//! Lets the tasks of one client take turns to read and rewrite a znode.
//!
//! Without turns, the task whose write succeeds gets its reply first, so it also wins again.
//! The other tasks starve, and the servers log each of their rejected writes. Turns give only
//! fairness: each write still checks the version.
#![expect(clippy::disallowed_methods, reason = "a turn has a time limit")]

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

use super::retry::Deadline;
use crate::handle::Handle;

/// A call that nobody polls delays the next call by this time, unless a write takes longer. The two
/// calls may then conflict.
const TURN_TIMEOUT: Duration = Duration::from_secs(1);

/// A call loses its turn unless it is polled within this time. So the delays of many calls that
/// nobody polls do not add up to many seconds.
const TURN_OFFER_DURATION: Duration = Duration::from_millis(20);

/// How long a write without a version lets the calls with turns go first. On a slow ensemble the
/// turns take longer, and the write makes one of these calls retry.
const YIELD_DURATION_MAX: Duration = Duration::from_millis(100);

/// The queues of one client, by absolute path. No queue is empty.
#[derive(Debug, Default)]
pub(crate) struct TurnQueues {
    by_path: BTreeMap<String, TurnQueue>,
    next_ticket: u64,
}

#[derive(Debug)]
struct TurnQueue {
    /// The call with the lowest ticket has the turn.
    calls: BTreeMap<u64, Arc<Notify>>,
    turn_end: Instant,
}

/// The position of a call in the queue of a znode. Dropping it passes the turn on.
#[derive(Debug)]
#[must_use = "the turn ends when this is dropped"]
pub struct WriteTurn {
    zk: Handle,
    path: String,
    ticket: u64,
}

/// See [`Handle::wait_for_write_turn`].
pub(crate) async fn wait_for_write_turn(zk: &Handle, path: &str) -> WriteTurn {
    let path = zk.prepend_chroot_unchecked(path.to_owned());
    let wakeup = Arc::new(Notify::new());
    let write_timeout = zk.shared_state().sessions.borrow().write_timeout();
    let turn_timeout = TURN_TIMEOUT.max(write_timeout);
    let ticket = zk
        .turn_queues()
        .enqueue(&path, Arc::clone(&wakeup), turn_timeout);
    let turn = WriteTurn {
        zk: zk.clone(),
        path,
        ticket,
    };

    let try_begin_turn = || {
        zk.turn_queues()
            .try_begin_turn(&turn.path, ticket, turn_timeout)
    };
    let wait = async {
        while let Some(turn_end) = try_begin_turn() {
            let _is_overdue = timeout_at(turn_end, wakeup.notified()).await;
        }
    };
    Deadline::after(zk.timeout()).run_with_timeout(wait).await;
    turn
}

impl Handle {
    /// Delays a write without a version. Such a write always succeeds, so a stream of them would
    /// make the version checks of the waiting calls fail forever.
    pub(super) async fn yield_to_write_turns(&self, path: &str) {
        let absolute_path = self.prepend_chroot_unchecked(path.to_owned());
        if self.turn_queues().by_path.contains_key(&absolute_path) {
            drop(timeout(YIELD_DURATION_MAX, self.wait_for_write_turn(path)).await);
        }
    }

    fn turn_queues(&self) -> MutexGuard<'_, TurnQueues> {
        let queues = &self.shared_state().turn_queues;
        queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for WriteTurn {
    fn drop(&mut self) {
        self.zk.turn_queues().remove(&self.path, self.ticket);
    }
}

impl TurnQueues {
    fn enqueue(&mut self, path: &str, wakeup: Arc<Notify>, turn_timeout: Duration) -> u64 {
        self.next_ticket += 1;
        let queue = self.by_path.entry(path.to_owned()).or_insert(TurnQueue {
            calls: BTreeMap::new(),
            turn_end: Instant::now() + turn_timeout,
        });
        queue.calls.insert(self.next_ticket, wakeup);
        self.next_ticket
    }

    /// Ends the turns that are overdue. Returns when the caller should try again, or `None` if no
    /// call precedes `ticket`.
    fn try_begin_turn(
        &mut self,
        path: &str,
        ticket: u64,
        turn_timeout: Duration,
    ) -> Option<Instant> {
        loop {
            let queue = self.by_path.get_mut(path)?;
            let (&first, _) = queue.calls.range(..=ticket).next()?;
            if first == ticket {
                queue.turn_end = Instant::now() + turn_timeout;
                return None;
            }
            if Instant::now() < queue.turn_end {
                return Some(queue.turn_end);
            }
            self.remove(path, first);
        }
    }

    fn remove(&mut self, path: &str, ticket: u64) {
        let Some(queue) = self.by_path.get_mut(path) else {
            return;
        };
        let had_turn = queue.calls.keys().next() == Some(&ticket);
        queue.calls.remove(&ticket);
        match queue.calls.values().next() {
            None => drop(self.by_path.remove(path)),
            Some(next) if had_turn => {
                queue.turn_end = Instant::now() + TURN_OFFER_DURATION;
                next.notify_one();
            }
            Some(_) => {}
        }
    }
}
