//! Waits for the handler of a job, and records its result.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::{Instant, sleep};
use tracing::debug;
use zk_client::Stat;

use super::claimed_job::ClaimedJob;
use super::claimer::Permit;
use super::finisher::JobFinisher;
use super::slowdown::LastSuccess;
use super::store::JobStore;
use crate::error::Result;
use crate::handler::metrics::record_attempt;
use crate::handler::{AttemptEnd, HandlerResult, HandlerTask, RetryAdvice, Shutdown};
use crate::support::clock::now;

pub(super) const NOT_RECORDED: &str =
    "cannot record the result of the job, so its attempt counts as failed";

/// The state that the attempts of one worker share.
pub(super) struct AttemptContext {
    pub(super) store: Arc<JobStore>,
    pub(super) shutdown: Shutdown,
    last_success: Arc<LastSuccess>,
    finisher: JobFinisher,
}

impl AttemptContext {
    pub(super) fn new(store: &Arc<JobStore>, shutdown: &Shutdown, done: &Stat) -> Self {
        let last_success = Arc::new(LastSuccess::new(done));
        Self {
            store: Arc::clone(store),
            shutdown: shutdown.clone(),
            finisher: JobFinisher::start(store, &last_success),
            last_success,
        }
    }

    /// Only a success frees the claim permit early. After a failure, the worker may have to slow
    /// down.
    pub(super) async fn supervise(
        self: Arc<Self>,
        job: Arc<ClaimedJob>,
        task: HandlerTask,
        claim_permit: Permit,
        started_at: Instant,
    ) {
        let end = task.wait_for_end(&self.shutdown).await;
        let duration = now() - started_at;

        let mut claim_permit = Some(claim_permit);
        let recorded = self.record_end(&job, end, &mut claim_permit).await;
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

    /// The moves are large futures, which a success does not need.
    async fn record_end(
        &self,
        job: &Arc<ClaimedJob>,
        end: AttemptEnd,
        claim_permit: &mut Option<Permit>,
    ) -> Result<HandlerResult> {
        let (delay, result) = match end {
            AttemptEnd::Done => {
                let finished = self.finisher.finish(job);
                *claim_permit = None;
                return finished.await.map(|()| HandlerResult::Done);
            }
            AttemptEnd::Failed(error) => match error.advice {
                RetryAdvice::Snooze(delay) => (delay, HandlerResult::Snoozed),
                _ => {
                    self.store.ready.has_failed_job.store(true, Relaxed);
                    return job.fail(&error).boxed().await;
                }
            },
            AttemptEnd::Interrupted => (Duration::ZERO, HandlerResult::Interrupted),
            AttemptEnd::Lost(lost) => return Err(lost.into()),
        };
        job.postpone(delay).boxed().await.map(|()| result)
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
