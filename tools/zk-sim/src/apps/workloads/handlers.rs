//! How the handlers of a simulation behave: when they return, with which result, and how they stop.
//!
//! A handler never returns by itself after the simulation has requested its application to finish.
//! It still stops as slowly as before.

use std::future::pending;
use std::time::Duration;

use futures::FutureExt as _;
use tokio::time::sleep;
use zk_recipes::{JobError, Term};

use crate::apps::task::AppTask;
use crate::random::Random;

/// The time in which the starts of some work are counted.
pub(crate) const PACE_WINDOW: Duration = Duration::from_secs(60);
/// The starts of one item on one member in that time, unless a schedule or the handler's own delays
/// allow more. A leader that returns `Ok` has 60. A backoff from 50 ms to 10 s allows 14, and
/// begins again when the item moves.
pub(super) const STARTS_MAX: u128 = 80;

/// A handler has failed or ended by itself, so its recipe must wait before the next start.
#[derive(Debug, Clone)]
pub(crate) struct ReturnReport {
    pub(crate) item: String,
    pub(crate) member: String,
    /// The starts that the recipe's documentation allows in [`PACE_WINDOW`].
    pub(crate) starts_max: u128,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HandlerResult {
    Done,
    Error,
    RetryAfter(Duration),
    Snooze(Duration),
    Permanent,
}

impl HandlerResult {
    /// The text of the error that the handler returns.
    pub(crate) fn message(self) -> String {
        format!("the result is {self:?}")
    }

    pub(super) fn into_result(self) -> Result<(), JobError> {
        match self {
            Self::Done => Ok(()),
            Self::Error => Err(self.message().into()),
            Self::RetryAfter(delay) => Err(JobError::retry_after(delay, self.message())),
            Self::Snooze(delay) => Err(JobError::snooze(delay)),
            Self::Permanent => Err(JobError::permanent(self.message())),
        }
    }
}

/// The behaviour of one recipe's handlers in one application.
#[derive(Debug, Clone)]
pub(super) struct HandlerPlan {
    /// Whether a handler returns without doing any work.
    pub(super) returns_at_once: bool,
    /// The probability that a handler returns after a piece of work.
    return_per_mille: u32,
    /// A handler returns one of these results.
    results: Vec<HandlerResult>,
    pub(super) stop: StopBehaviour,
}

impl HandlerPlan {
    /// All applications draw the same plan. In some simulations, the handlers of only one
    /// application return, as if its disk were full.
    pub(super) fn draw(task: &mut AppTask) -> Self {
        use HandlerResult::{Done, Error, Permanent, RetryAfter, Snooze};
        let random = &mut task.common_random;
        let delay = Duration::from_millis(random.pick(&[20, 300, 1_000, 3_000]));
        let results = match random.index(6) {
            0 | 1 => vec![Done],
            2 => vec![Error],
            3 => vec![Snooze(delay)],
            _ => vec![Done, Error, Permanent, RetryAfter(delay), Snooze(delay)],
        };
        let returns_at_once = random.chance(400);
        let per_mille = random.pick(&[0, 100, 300, 1_000]);
        let is_healthy = random.chance(250) && task.app != 0;
        Self {
            returns_at_once: returns_at_once && !is_healthy,
            return_per_mille: match (is_healthy, returns_at_once) {
                (true, _) => 0,
                (false, true) => 1_000,
                (false, false) => per_mille,
            },
            results,
            stop: StopBehaviour::draw(random),
        }
    }

    /// Works until the handler returns by itself.
    pub(super) async fn work(&self, task: &mut AppTask) -> HandlerResult {
        if !self.returns_at_once {
            task.wait_think_time().await;
        }
        while !task.journal.is_finish_requested() {
            if let Some(result) = self.draw_result(task) {
                return result;
            }
            task.wait_think_time().await;
        }
        pending().await
    }

    /// The delay that the handlers request, if they do.
    pub(super) fn delay(&self) -> Option<Duration> {
        self.results.iter().find_map(|result| match result {
            HandlerResult::RetryAfter(delay) | HandlerResult::Snooze(delay) => Some(*delay),
            _ => None,
        })
    }

    /// Returns `None` if the handler continues its work.
    pub(super) fn draw_result(&self, task: &mut AppTask) -> Option<HandlerResult> {
        let returns = task.draw_mishap(self.return_per_mille);
        returns.then(|| task.random.pick(&self.results))
    }
}

/// What a handler does when its recipe requests it to stop.
#[derive(Debug, Clone, Copy)]
pub(super) enum StopBehaviour {
    ReturnAfter(Duration),
    Ignore,
}

impl StopBehaviour {
    pub(super) fn draw(random: &mut Random) -> Self {
        match random.index(4) {
            0 => Self::ReturnAfter(Duration::ZERO),
            1 | 2 => Self::ReturnAfter(Duration::from_millis(random.between(100, 3_000))),
            _ => Self::Ignore,
        }
    }

    /// Runs `work` until it is finished, or until the handler has stopped on request.
    pub(super) async fn run_until_stop(self, term: &Term, work: impl Future<Output = ()>) {
        let Self::ReturnAfter(time) = self else {
            return work.await;
        };
        tokio::select! {
            biased;
            () = work => {}
            () = term.stopping().then(|()| sleep(time)) => {}
        }
    }
}

/// The starts in [`PACE_WINDOW`], if this time lies between two of them.
pub(super) fn starts_with_pause(pause: Duration) -> u128 {
    PACE_WINDOW.as_millis() / pause.as_millis() + 1
}

/// Draws the `shutdown_grace` of a leader, a partition or a task.
pub(super) fn draw_grace(random: &mut Random) -> Duration {
    Duration::from_millis(random.pick(&[0, 600, 2_000, 5_000]))
}
