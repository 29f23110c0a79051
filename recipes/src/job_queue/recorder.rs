//! Stores the begins of jobs and the finishes of those that are done, as a group commit does.
//!
//! ```text
//!  waiting job + a free slot            ─► begin            ─► the worker runs the job
//!  waiting job + the slot of a done job ─► finish and begin ─► the worker runs the job
//! ```
//!
//! A done job goes into the next transaction, which starts as soon as the last one is answered. So
//! no job waits for a timer or for a slower job. A waiting job can take over its slot in that
//! transaction. Both are then stored or neither is, so a crash finds no more begun jobs than slots.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;
use tracing::{Span, debug};
use zk_client::{Outcome, TxnResult};

use super::attempt::NOT_RECORDED;
use super::claim_ahead::ClaimAhead;
use super::claimed_job::{BeginError, ClaimedJob};
use super::claimer::{Permit, acquire_all_permits};
use super::slowdown::LastSuccess;
use super::store::JobStore;
use super::waiting_jobs::{WaitingJob, WaitingJobs};
use crate::error::{Error, Result};
use crate::handler::HandlerResult;
use crate::handler::metrics::record_attempt;
use crate::queue::item_node::CommitEnd;

const NOT_BEGUN: &str = "cannot begin the job; retrying after a backoff";

/// A job whose handler has succeeded. Its claim is released before its slot is free.
pub(super) struct DoneJob {
    pub(super) job: Arc<ClaimedJob>,
    pub(super) slot: Permit,
    pub(super) started_at: Instant,
    pub(super) duration: Duration,
    pub(super) span: Span,
}

/// The task of a worker that writes the begins and the finishes.
pub(super) struct JobRecorder {
    pub(super) store: Arc<JobStore>,
    pub(super) waiting: Arc<WaitingJobs>,
    pub(super) claim_ahead: Arc<ClaimAhead>,
    pub(super) last_success: Arc<LastSuccess>,
}

impl JobRecorder {
    /// Runs until the channel is closed, and its jobs are recorded.
    pub(super) async fn run(self, done: mpsc::UnboundedReceiver<DoneJob>) {
        let slots = Arc::new(Semaphore::new(self.store.options.slot_count()));
        tokio::select! {
            biased;
            () = self.finish_jobs(done) => {}
            () = self.fill_free_slots(&slots) => {}
            () = self.waiting.release_at_deadlines() => {}
        }
    }

    /// Begins waiting jobs in the slots that no done job has passed on. This never returns.
    async fn fill_free_slots(&self, slots: &Arc<Semaphore>) {
        loop {
            self.waiting.wait_for_job().await;
            let mut free = acquire_all_permits(Arc::clone(slots), 1).await;
            let jobs = self.waiting.take(free.num_permits());
            let used = Vec::from_iter(jobs.iter().map_while(|_| free.split(1)));
            drop(free);
            self.begin_jobs(jobs, used).await;
        }
    }

    async fn finish_jobs(&self, mut receiver: mpsc::UnboundedReceiver<DoneJob>) {
        let mut done = Vec::new();
        while receiver.recv_many(&mut done, usize::MAX).await > 0 {
            let batches = self
                .store
                .split_into_batches(std::mem::take(&mut done), |_| 0);
            join_all(batches.into_iter().map(|batch| self.finish_batch(batch))).await;
        }
    }

    /// Finishes the jobs, and begins waiting ones in their slots.
    async fn finish_batch(&self, done: Vec<DoneJob>) {
        let mut next = self.waiting.take(done.len());
        let jobs = Vec::from_iter(done.iter().map(|done| &*done.job));
        match self.try_finish_and_begin(&jobs, &mut next).await {
            Ok(true) => {
                let slots = self.report_finishes(done, std::iter::repeat(Ok(())));
                pass_to_worker(next, slots);
            }
            Ok(false) => {
                let results = self.finish_alone(&jobs).await;
                let mut slots = self.report_finishes(done, results);
                slots.truncate(next.len());
                self.begin_jobs(next, slots).await;
            }
            Err(error) => {
                for WaitingJob { job, .. } in next {
                    job.on_write_error(&error, NOT_BEGUN);
                }
                self.report_finishes(done, std::iter::repeat(Err(error)));
            }
        }
    }

    /// Returns `false` if nothing is stored. Separate writes then find the job that is at fault.
    async fn try_finish_and_begin(
        &self,
        done: &[&ClaimedJob],
        next: &mut [WaitingJob],
    ) -> Result<bool> {
        let Some(session) = next.first().map(|first| first.job.session_id()) else {
            return Ok(false);
        };
        let sizes = next.iter().map(|waiting| waiting.job.data().len());
        let sizes = sizes.chain(done.iter().map(|_| 0));
        let has_one_session = done.iter().all(|job| job.session_id() == session);
        if !has_one_session || !self.store.fit_into_one_batch(sizes) {
            return Ok(false);
        }

        let mut next = Vec::from_iter(next.iter_mut().map(|waiting| &mut waiting.job));
        match ClaimedJob::finish_and_begin_all(done, &mut next).await {
            Ok(CommitEnd::Applied(results)) => {
                if let Some(TxnResult::Set(stat)) = results.last() {
                    self.last_success.record(stat);
                }
                Ok(true)
            }
            Err(error) if error.outcome() != Outcome::NotApplied => Err(error),
            Ok(CommitEnd::Gone(_)) | Err(_) => Ok(false),
        }
    }

    /// Returns the result of each job.
    async fn finish_alone(&self, jobs: &[&ClaimedJob]) -> Vec<Result<()>> {
        let finish = async |jobs: &[&ClaimedJob]| {
            if let Some(done) = ClaimedJob::finish_all(jobs).await? {
                self.last_success.record(&done);
            }
            Ok(())
        };
        match finish(jobs).await {
            // One job whose claim is lost must not fail its neighbours.
            Err(error) if jobs.len() > 1 && Error::outcome(&error) == Outcome::NotApplied => {
                let mut finishes = Vec::new();
                for job in jobs.chunks(1) {
                    finishes.push(finish(job));
                }
                join_all(finishes).await
            }
            result => vec![result; jobs.len()],
        }
    }

    /// Logs and counts the results, and releases the remaining claims. Returns the slots.
    fn report_finishes(
        &self,
        done: Vec<DoneJob>,
        results: impl IntoIterator<Item = Result<()>>,
    ) -> Vec<Permit> {
        let start_times = done.iter().map(|done| done.started_at);
        self.claim_ahead.on_finished(start_times);
        let mut slots = Vec::with_capacity(done.len());
        for (done, finished) in done.into_iter().zip(results) {
            let result = match finished {
                Ok(()) => HandlerResult::Done,
                Err(error) => {
                    let _span = done.span.enter();
                    done.job.on_write_error(&error, NOT_RECORDED);
                    HandlerResult::Lost
                }
            };
            record_attempt(&self.store.path, result, done.duration);
            slots.push(done.slot);
        }
        slots
    }

    /// Marks the jobs as begun. Passes those on for which this succeeds, and releases the others.
    async fn begin_jobs(&self, jobs: Vec<WaitingJob>, slots: Vec<Permit>) {
        let bytes_of = |waiting: &WaitingJob| waiting.job.data().len();
        let batches = self.store.split_into_batches(jobs, bytes_of);
        let begun = join_all(batches.into_iter().map(begin_batch)).await;
        pass_to_worker(begun.into_iter().flatten(), slots);
    }
}

fn pass_to_worker(begun: impl IntoIterator<Item = WaitingJob>, slots: Vec<Permit>) {
    let mut slots = slots.into_iter();
    for job in begun {
        job.pass_to_worker(slots.next().expect("each begun job has a slot"));
    }
}

async fn begin_batch(mut batch: Vec<WaitingJob>) -> Vec<WaitingJob> {
    loop {
        let mut jobs = Vec::from_iter(batch.iter_mut().map(|waiting| &mut waiting.job));
        let Err(error) = ClaimedJob::begin_all(&mut jobs).boxed().await else {
            return batch;
        };
        // One job that this worker may not write, or that is gone, must not stop the others.
        match error {
            BeginError::Gone(index) => {
                let job = batch.remove(index).job;
                debug!(path = job.path(), id = %job.id, "the job was deleted after its claim");
            }
            BeginError::Refused(index, error) => {
                batch.remove(index).job.on_write_error(&error, NOT_BEGUN);
            }
            BeginError::Failed(error) => {
                for WaitingJob { job, .. } in batch.drain(..) {
                    job.on_write_error(&error, NOT_BEGUN);
                }
            }
        }
    }
}
