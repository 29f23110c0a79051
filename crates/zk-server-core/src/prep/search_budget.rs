//! Limits the searches of one request, whatever other clients request at the same time.

use zk_proto::ErrorCode;

use super::outstanding_changes::OutstandingChanges;
use crate::scheduler::cost::SEARCH_STEPS_MAX;

#[derive(Debug, Default)]
pub(super) struct SearchBudget {
    steps_done: usize,
    /// The steps that do not count for the limit.
    free_steps: usize,
    /// The number of outstanding changes that any search of the request has examined.
    examined_changes: usize,
    /// The number of candidates that were no children.
    discarded_candidates: usize,
}

impl SearchBudget {
    pub(super) const fn steps_done(&self) -> usize {
        self.steps_done
    }

    /// Fails with NOTEMPTY above the limit. Clients then use ordinary requests.
    pub(super) const fn spend(&mut self, steps: usize) -> Result<(), ErrorCode> {
        self.steps_done += steps;
        if self.steps_done > SEARCH_STEPS_MAX + self.free_steps {
            return Err(ErrorCode::NOT_EMPTY);
        }
        Ok(())
    }

    /// Spends steps on a candidate that an outstanding change has deleted, or has only modified.
    /// Each change makes one of these free.
    pub(super) fn spend_on_discarded(
        &mut self,
        outstanding: &OutstandingChanges,
        steps: usize,
    ) -> Result<(), ErrorCode> {
        if outstanding.change_at(self.discarded_candidates).is_some() {
            self.discarded_candidates += 1;
            self.free_steps += steps;
        }
        self.spend(steps)
    }

    /// Spends steps on the outstanding change with this index. The first pass over these changes is
    /// free, because their number depends on other clients.
    pub(super) const fn spend_on_change(
        &mut self,
        index: usize,
        steps: usize,
    ) -> Result<(), ErrorCode> {
        if index == self.examined_changes {
            self.examined_changes += 1;
            self.free_steps += steps;
        }
        self.spend(steps)
    }
}
