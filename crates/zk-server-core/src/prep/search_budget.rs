//! Limits the searches in the tree that the writes in a backlog cause together.
//!
//! A learner throttles the long writes of its clients by an estimate. A client can keep that
//! estimate small, for example with a multi that changes a directory before it searches it. The
//! leader then receives thousands of long searches at once, and all other writes wait behind them.
//! So the server that makes transactions limits the steps that it really takes, in a token bucket.

use zk_proto::ErrorCode;

use crate::scheduler::TURN_STEPS;
use crate::scheduler::cost::SEARCH_STEPS_MAX;

/// Each multi adds this many steps, so a short search never fails.
const STEPS_PER_MULTI: usize = TURN_STEPS / 4;
/// Each millisecond adds the steps of a fifth of that time.
const STEPS_PER_MILLISECOND: usize = 4_000;

/// The steps that searches may still take.
#[derive(Debug)]
pub(super) struct SearchBudget {
    steps_left: usize,
    /// The wall time of the last multi.
    refilled_at_ms: i64,
}

impl SearchBudget {
    /// The budget of a server without a backlog.
    pub(super) const FULL: Self = Self {
        steps_left: SEARCH_STEPS_MAX,
        refilled_at_ms: 0,
    };

    pub(super) const fn steps_left(&self) -> usize {
        self.steps_left
    }

    /// Adds the steps for a multi that begins at this wall time.
    pub(super) fn refill(&mut self, time_ms: i64) {
        let elapsed_ms = u16::try_from(time_ms.abs_diff(self.refilled_at_ms)).unwrap_or(u16::MAX);
        let added = STEPS_PER_MULTI + usize::from(elapsed_ms) * STEPS_PER_MILLISECOND;
        self.steps_left = SEARCH_STEPS_MAX.min(self.steps_left + added);
        self.refilled_at_ms = time_ms;
    }

    /// Fails with NOTEMPTY if too few steps are left. Clients then use ordinary requests.
    pub(super) fn spend(&mut self, steps: usize) -> Result<(), ErrorCode> {
        let rest = self.steps_left.checked_sub(steps);
        self.steps_left = rest.ok_or(ErrorCode::NOT_EMPTY)?;
        Ok(())
    }
}
