//! Replaces a holder that shows no progress. See [`Term::watchdog`].
//!
//! The deadline ends the term like any other limit. A task beside the session then deletes the
//! znodes, because the holder may be unable to drop its guard. The task also does so if the term
//! has ended earlier for another reason, such as an outage that the session has survived.

use std::sync::{Arc, Mutex};

use tokio::time::{Instant, sleep_until};
use zk_client::SessionRef;

use super::node_term::{NodeTerm, lock};
use super::term::Term;
use crate::support::clock::now;

/// The watchdog of one part of a term.
#[derive(Debug, Default)]
pub(super) struct TermWatchdog(Mutex<WatchdogState>);

#[derive(Debug, Clone, Copy, Default)]
enum WatchdogState {
    #[default]
    Unused,
    RunningUntil(Instant),
    FiredAt(Instant),
    /// The holder has released or dropped its guard.
    Stopped,
}

impl TermWatchdog {
    pub(super) fn deadline(&self) -> Option<Instant> {
        match self.state() {
            WatchdogState::RunningUntil(time) | WatchdogState::FiredAt(time) => Some(time),
            WatchdogState::Unused | WatchdogState::Stopped => None,
        }
    }

    /// Fires if the deadline has passed. Returns whether the watchdog has fired.
    pub(super) fn check_deadline(&self) -> bool {
        let mut state = lock(&self.0);
        if let WatchdogState::RunningUntil(deadline) = *state
            && deadline <= now()
        {
            *state = WatchdogState::FiredAt(deadline);
        }
        matches!(*state, WatchdogState::FiredAt(_))
    }

    /// Returns whether the watchdog was running.
    pub(super) fn stop(&self) -> bool {
        let mut state = lock(&self.0);
        let was_running = matches!(*state, WatchdogState::RunningUntil(_));
        if !matches!(*state, WatchdogState::FiredAt(_)) {
            *state = WatchdogState::Stopped;
        }
        was_running
    }

    /// Starts the watchdog or moves its deadline, unless that is too late. Returns its old state.
    fn run_until(&self, deadline: Instant) -> WatchdogState {
        self.check_deadline();
        let mut state = lock(&self.0);
        let earlier = *state;
        if let WatchdogState::Unused | WatchdogState::RunningUntil(_) = earlier {
            *state = WatchdogState::RunningUntil(deadline);
        }
        earlier
    }

    fn state(&self) -> WatchdogState {
        *lock(&self.0)
    }
}

/// Sets the deadline of all parts of a term.
pub(super) fn set_deadline(term: &Term, deadline: Instant) {
    let mut started = Vec::new();
    // A marker comes after its znode, and must be deleted first.
    for part in term.node_terms().rev() {
        match part.watchdog.run_until(deadline) {
            WatchdogState::Unused => started.extend(part.session().map(|zk| (part.clone(), zk))),
            WatchdogState::RunningUntil(earlier) if deadline < earlier => {}
            _ => continue,
        }
        // The timers may sleep beyond the new deadline.
        part.changed.notify_waiters();
    }
    if let Some((_, session)) = started.first() {
        let runtime = session.session_runtime().clone();
        runtime.spawn(delete_nodes_after_stall(started));
    }
}

pub(super) fn has_fired(term: &Term) -> bool {
    term.node_terms().any(|part| part.watchdog.check_deadline())
}

async fn delete_nodes_after_stall(parts: Vec<(Arc<NodeTerm>, SessionRef)>) {
    for (part, session) in parts {
        let has_stalled = wait_for_stall(&part).await;
        if let Some(key) = part.node_key.filter(|_| has_stalled) {
            session.discard_recipe_node(key);
        }
    }
}

/// Returns `true` when the watchdog has fired and the term has ended. Returns `false` when the
/// holder has given up its guard.
async fn wait_for_stall(part: &NodeTerm) -> bool {
    loop {
        let changed = part.changed.notified();
        if part.watchdog.check_deadline() {
            return part.end_if_expired().is_some();
        }
        let Some(deadline) = part.watchdog.deadline() else {
            return false;
        };
        tokio::select! {
            biased;
            () = changed => {}
            () = sleep_until(deadline) => {}
        }
    }
}
