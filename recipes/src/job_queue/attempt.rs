//! Waits for the handler of a job, and records its result.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::FutureExt;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tracing::{Span, debug};

use super::claimed_job::ClaimedJob;
use super::claimer::Permit;
use super::recorder::DoneJob;
use super::slowdown::LastSuccess;
use super::store::JobStore;
use crate::error::Result;
use crate::handler::metrics::record_attempt;
use crate::handler::{AttemptEnd, HandlerResult, HandlerTask, JobError, RetryAdvice, Shutdown};
use crate::support::clock::now;

pub(super) const NOT_RECORDED: &str =
    "cannot record the result of the job, so its attempt counts as failed";

/// The state that the attempts of one worker share.
pub(super) struct AttemptContext {
    pub(super) store: Arc<JobStore>,
    pub(super) shutdown: Shutdown,
    pub(super) last_success: Arc<LastSuccess>,
    /// The channel needs no limit, because each job in it has a slot.
    pub(super) to_recorder: mpsc::UnboundedSender<DoneJob>,
}

/// A job whose handler was called.
pub(super) struct RunningJob {
    pub(super) job: Arc<ClaimedJob>,
    pub(super) claim_permit: Permit,
    pub(super) slot: Permit,
    pub(super) started_at: Instant,
}

impl AttemptContext {
    /// Only a success frees the claim permit early. After a failure, the worker may have to slow
    /// down.
    pub(super) async fn supervise(self: Arc<Self>, running: RunningJob, task: HandlerTask) {
        let RunningJob {
            job,
            claim_permit: _claim_permit,
            slot,
            started_at,
        } = running;
        let end = task.wait_for_end(&self.shutdown).await;
        let duration = now() - started_at;

        // The moves are large futures, which a success does not need.
        let recorded = match end {
            AttemptEnd::Done => {
                let span = Span::current();
                let done = DoneJob {
                    job,
                    slot,
                    started_at,
                    duration,
                    span,
                };
                // The recorder ends early only together with its worker.
                return drop(self.to_recorder.send(done));
            }
            AttemptEnd::Failed(error) => self.record_failure(&job, &error).boxed().await,
            AttemptEnd::Interrupted => {
                let postponed = job.postpone(Duration::ZERO).boxed().await;
                postponed.map(|()| HandlerResult::Interrupted)
            }
            AttemptEnd::Lost(lost) => Err(lost.into()),
        };
        let result = recorded.unwrap_or_else(|error| {
            job.on_write_error(&error, NOT_RECORDED);
            HandlerResult::Lost
        });
        record_attempt(&self.store.path, result, duration);
        drop(job);
        if matches!(result, HandlerResult::Failed | HandlerResult::Dead) {
            let backoff = self.back_off_after_failure().boxed();
            self.shutdown.token.run_until_cancelled(backoff).await;
        }
    }

    async fn record_failure(&self, job: &ClaimedJob, error: &JobError) -> Result<HandlerResult> {
        if let RetryAdvice::Snooze(delay) = error.advice {
            return job.postpone(delay).await.map(|()| HandlerResult::Snoozed);
        }
        self.store.ready.has_failed_job.store(true, Relaxed);
        job.fail(error).await
    }

    async fn back_off_after_failure(&self) {
        match self.last_success.read_backoff(&self.store).await {
            Ok(Duration::ZERO) => {}
            Ok(backoff) => sleep(backoff).await,
            // The next claim meets the same error, and reports it.
            Err(error) => debug!(%error, "cannot compare this worker with the others"),
        }
    }
}
