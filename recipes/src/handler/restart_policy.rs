//! Decides when the work of a leader, a partition or a task restarts, and whether another member
//! should get it. The caller passes each end and the time, and carries out the decision.
//!
//! [`JobError`](super::JobError) describes these rules for users.

use std::time::Duration;

use tokio::time::Instant;

use super::{AttemptEnd, RetryAdvice};
use crate::error::LossReason;
use crate::support::attempts::exponential_backoff;

/// The backoff grows within these limits.
pub(crate) const BACKOFF_MIN: Duration = Duration::from_millis(50);
pub(crate) const BACKOFF_MAX: Duration = Duration::from_secs(10);

/// Work that has run for this time was healthy, so its earlier failures no longer count.
const HEALTHY_RUN_TIME: Duration = Duration::from_secs(60);

/// After a term without a failure, a candidate waits until this time has passed since the term
/// began. A handler that returns at once would otherwise flood the servers with writes.
const TERM_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// After this number of failures without a healthy run between them, another member gets the work.
pub(crate) const FAILURES_BEFORE_HANDOVER: u32 = 3;

/// How one attempt at some work has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WorkEnd {
    /// The handler has returned `Ok`.
    Done,
    /// The handler has returned an error with this advice, or has panicked.
    Failed(RetryAdvice),
    /// The application has given back the guard.
    Released,
    /// The guard was lost or recalled.
    Lost,
    /// The leader has stepped down on request.
    HandedOver,
    /// An ACL has kept this member from beginning. The request has a backoff of its own.
    Refused,
}

impl WorkEnd {
    /// The end of a handler after a handover. A delay that it has asked for still applies.
    pub(crate) fn after_handover(end: &AttemptEnd) -> Self {
        match Self::from(end) {
            Self::Failed(advice) => Self::Failed(advice),
            _ => Self::HandedOver,
        }
    }
}

impl From<&LossReason> for WorkEnd {
    fn from(reason: &LossReason) -> Self {
        match reason {
            LossReason::Released => Self::Released,
            LossReason::Stalled => Self::Failed(RetryAdvice::AfterBackoff),
            _ => Self::Lost,
        }
    }
}

impl From<&AttemptEnd> for WorkEnd {
    fn from(end: &AttemptEnd) -> Self {
        match end {
            AttemptEnd::Done => Self::Done,
            AttemptEnd::Failed(error) => Self::Failed(error.advice),
            AttemptEnd::Lost(lost) => Self::from(&lost.reason),
            AttemptEnd::Interrupted => Self::Lost,
        }
    }
}

/// The decision after an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RestartDecision {
    /// The time until this member tries again.
    pub(crate) delay: Duration,
    /// The work keeps failing here, so this member should decline it.
    pub(crate) hands_over: bool,
}

/// What one member remembers about one piece of work.
#[derive(Debug)]
pub(crate) struct RestartPolicy {
    kind: WorkKind,
    /// The number of backoffs since the last healthy run.
    backoffs: u32,
    /// The number of failures since the last healthy run or handover.
    failures: u32,
    last_backoff_end: Option<Instant>,
}

/// The recipes whose rules differ.
#[derive(Debug, Clone, Copy)]
pub(crate) enum WorkKind {
    /// Each new term begins behind the other candidates, so a leader needs no handover.
    Leadership { cooldown: Duration },
    /// A partition or a task. A delay that its handler asks for passes before the guard's release,
    /// because the division may move work without a holder. The backoff follows that delay.
    Assigned,
}

impl RestartPolicy {
    pub(crate) const fn new(kind: WorkKind) -> Self {
        Self {
            kind,
            backoffs: 0,
            failures: 0,
            last_backoff_end: None,
        }
    }

    /// This member gets the work, which members have declined `declines` times. Returns the time
    /// until the first attempt.
    ///
    /// Work that fails on all members moves among them more and more slowly. Work that returns
    /// soon continues its backoff.
    pub(crate) fn on_assignment(&mut self, declines: u32, now: Instant) -> Duration {
        self.failures = 0;
        match self.last_backoff_end {
            Some(end) if now < end + HEALTHY_RUN_TIME => end.saturating_duration_since(now),
            _ => {
                self.backoffs = declines;
                Duration::ZERO
            }
        }
    }

    /// An attempt has ended after the application has worked for `run_time`.
    pub(crate) fn on_end(
        &mut self,
        end: WorkEnd,
        run_time: Duration,
        now: Instant,
    ) -> RestartDecision {
        if run_time >= HEALTHY_RUN_TIME {
            self.backoffs = 0;
            self.failures = 0;
        }
        let (delay, hands_over) = match self.kind {
            WorkKind::Leadership { cooldown } => {
                (self.delay_campaign(end, run_time, now).max(cooldown), false)
            }
            WorkKind::Assigned => match end {
                WorkEnd::Lost | WorkEnd::HandedOver => (Duration::ZERO, false),
                WorkEnd::Refused => (Duration::ZERO, self.count_failure()),
                WorkEnd::Done | WorkEnd::Failed(RetryAdvice::Snooze(_)) => {
                    (self.begin_backoff(now), false)
                }
                WorkEnd::Failed(_) | WorkEnd::Released => {
                    (self.begin_backoff(now), self.count_failure())
                }
            },
        };
        RestartDecision { delay, hands_over }
    }

    fn delay_campaign(&mut self, end: WorkEnd, run_time: Duration, now: Instant) -> Duration {
        let advice = match end {
            WorkEnd::Failed(advice) => advice,
            // The operator may want to hand the leadership back at once.
            WorkEnd::HandedOver => return Duration::ZERO,
            _ => return TERM_INTERVAL_MIN.saturating_sub(run_time),
        };
        match advice.delay() {
            Some(delay) => delay.max(BACKOFF_MIN),
            None => self.begin_backoff(now),
        }
    }

    fn begin_backoff(&mut self, now: Instant) -> Duration {
        let delay = exponential_backoff(BACKOFF_MIN, self.backoffs, BACKOFF_MAX);
        self.backoffs = self.backoffs.saturating_add(1);
        self.last_backoff_end = Some(now + delay);
        delay
    }

    /// Returns whether the work has failed often enough for a handover.
    const fn count_failure(&mut self) -> bool {
        self.failures = (self.failures + 1) % FAILURES_BEFORE_HANDOVER;
        self.failures == 0
    }
}

#[cfg(test)]
mod tests {
    use WorkEnd::{Done, Failed, HandedOver, Lost, Refused, Released};

    use super::*;
    use crate::support::clock::now;

    const ERROR: WorkEnd = Failed(RetryAdvice::AfterBackoff);
    const PERMANENT: WorkEnd = Failed(RetryAdvice::Never);
    const RETRY_AFTER_5_S: WorkEnd = Failed(RetryAdvice::After(Duration::from_secs(5)));
    const SNOOZE_0: WorkEnd = Failed(RetryAdvice::Snooze(Duration::ZERO));

    /// Each row has an end, its run time in ms, the expected delay in ms, and the handover.
    fn assert_decisions(policy: &mut RestartPolicy, rows: &[(WorkEnd, u64, u64, bool)]) {
        for (row, &(end, run_time_ms, delay_ms, hands_over)) in rows.iter().enumerate() {
            let delay = Duration::from_millis(delay_ms);
            let restart = policy.on_end(end, Duration::from_millis(run_time_ms), now());
            assert_eq!(restart, RestartDecision { delay, hands_over }, "row {row}");
        }
    }

    #[test]
    fn a_leader_campaigns_again_after_the_delay_of_its_end() {
        let cooldown = Duration::ZERO;
        let rows = [
            (Done, 300, 700, false),
            (Released, 0, 1000, false),
            (Lost, 2000, 0, false),
            (HandedOver, 0, 0, false),
            (ERROR, 0, 50, false),
            (PERMANENT, 0, 100, false),
            (RETRY_AFTER_5_S, 0, 5000, false),
            (SNOOZE_0, 0, 50, false),
            (ERROR, 59_999, 200, false),
            (ERROR, 60_000, 50, false),
        ];
        let mut policy = RestartPolicy::new(WorkKind::Leadership { cooldown });
        assert_decisions(&mut policy, &rows);
    }

    #[test]
    fn a_cooldown_is_the_shortest_delay() {
        let cooldown = Duration::from_secs(3);
        let rows = [
            (Done, 0, 3000, false),
            (ERROR, 0, 3000, false),
            (RETRY_AFTER_5_S, 0, 5000, false),
        ];
        let mut policy = RestartPolicy::new(WorkKind::Leadership { cooldown });
        assert_decisions(&mut policy, &rows);
    }

    #[test]
    fn assigned_work_moves_after_three_failures_without_a_healthy_run() {
        let rows = [
            (ERROR, 0, 50, false),
            (Done, 0, 100, false),
            (SNOOZE_0, 0, 200, false),
            (Lost, 0, 0, false),
            (Released, 0, 400, false),
            (RETRY_AFTER_5_S, 0, 800, true),
            (Refused, 0, 0, false),
            (PERMANENT, 0, 1600, false),
            (Refused, 0, 0, true),
            (ERROR, 0, 3200, false),
            (ERROR, 0, 6400, false),
            (Done, 0, 10_000, false),
            (Lost, 60_000, 0, false),
            (ERROR, 0, 50, false),
        ];
        assert_decisions(&mut RestartPolicy::new(WorkKind::Assigned), &rows);
    }

    #[test]
    fn work_continues_its_backoff_only_if_it_returns_soon() {
        let start = now();
        let mut policy = RestartPolicy::new(WorkKind::Assigned);
        assert_eq!(policy.on_assignment(2, start), Duration::ZERO);
        let restart = policy.on_end(ERROR, Duration::ZERO, start);
        assert_eq!(restart.delay, Duration::from_millis(200));

        assert_eq!(policy.on_assignment(0, start), restart.delay);
        let rows = [(ERROR, 0, 400, false), (ERROR, 0, 800, false)];
        assert_decisions(&mut policy, &rows);

        let later = now() + HEALTHY_RUN_TIME * 2;
        assert_eq!(policy.on_assignment(0, later), Duration::ZERO);
        assert_decisions(&mut policy, &[(ERROR, 0, 50, false)]);
    }
}
