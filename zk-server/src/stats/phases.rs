//! Statistics of the loop's work. They replace the metrics of Apache's request
//! processors.

use std::sync::atomic::AtomicU64;

use super::Distribution;

/// The durations of the phases of an iteration, by the work that a phase did.
#[derive(Debug, Default)]
pub(crate) struct PhaseStats {
    pub(crate) iteration_time: Distribution,
    /// The most that one iteration has added to the [count](zk_server_core::Core::steps_done) of
    /// work.
    pub(crate) turn_steps_max: AtomicU64,
    pub(crate) prepare_time: Distribution,
    pub(crate) close_session_time: Distribution,
    pub(crate) propose_time: Distribution,
    pub(crate) read_time: Distribution,
    pub(crate) apply_time: Distribution,
    /// The phases in `apply_time` of a follower that has observers.
    pub(crate) inform_time: Distribution,
    /// Time from the beginning of the iteration that applies a transaction to its end, for writes
    /// of this server's clients and for all other transactions.
    pub(crate) local_write_time: Distribution,
    pub(crate) remote_write_time: Distribution,
    /// Changes of znodes that this server has prepared, and those of them that are no longer
    /// outstanding.
    pub(crate) changes_queued: AtomicU64,
    pub(crate) changes_removed: AtomicU64,
}

/// Requests that the core has received and not answered yet.
#[derive(Debug, Default)]
pub(crate) struct SessionQueueStats {
    /// Time from the iteration in which the core receives a request to the iteration in which it
    /// answers.
    pub(crate) read_time: Distribution,
    pub(crate) write_time: Distribution,
    /// The unanswered requests of one session.
    pub(crate) length: Distribution,
    /// The sessions with unanswered requests.
    pub(crate) sessions_waiting: Distribution,
    /// The sessions whose writes one iteration has answered.
    pub(crate) sessions_drained: Distribution,
    /// The reads that one iteration has answered after a write: of one session, and of all
    /// sessions.
    pub(crate) reads_after_write_per_session: Distribution,
    pub(crate) reads_after_write_per_iteration: Distribution,
}
