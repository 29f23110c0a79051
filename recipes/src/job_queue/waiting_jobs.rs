//! The jobs that a worker has claimed and decoded, and that wait for a slot.
//!
//! Dropping such a job releases its claim. That costs no attempt, because the job has not begun.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::claimed_job::ClaimedJob;
use super::claimer::Permit;
use crate::support::clock::now;

pub(super) struct WaitingJob {
    pub(super) job: ClaimedJob,
    pub(super) claim_permit: Permit,
    /// When a job that was claimed ahead goes back. Any other job is sure to get a slot.
    pub(super) deadline: Option<Instant>,
    /// The arguments stay with the worker, because their type need not be `Send`.
    pub(super) to_worker: oneshot::Sender<BegunJob>,
}

/// A job whose begin is stored.
pub(super) struct BegunJob {
    pub(super) job: ClaimedJob,
    pub(super) claim_permit: Permit,
    pub(super) slot: Permit,
}

/// The jobs in the order of their claims.
#[derive(Default)]
pub(super) struct WaitingJobs {
    jobs: Mutex<VecDeque<WaitingJob>>,
    added: Notify,
}

impl WaitingJob {
    /// Lets the worker run the job.
    pub(super) fn pass_to_worker(self, slot: Permit) {
        let begun = BegunJob {
            job: self.job,
            claim_permit: self.claim_permit,
            slot,
        };
        // A worker that was dropped interrupts its jobs, as a crash does.
        drop(self.to_worker.send(begun));
    }
}

impl WaitingJobs {
    pub(super) fn extend(&self, jobs: Vec<WaitingJob>) {
        self.jobs().extend(jobs);
        self.added.notify_waiters();
    }

    /// Waits until there is a job.
    pub(super) async fn wait_for_job(&self) {
        loop {
            let added = self.added.notified();
            if !self.jobs().is_empty() {
                return;
            }
            added.await;
        }
    }

    /// Takes the first jobs. They have the same session, so one transaction can begin them.
    pub(super) fn take(&self, count_max: usize) -> Vec<WaitingJob> {
        let mut jobs = self.jobs();
        let session = jobs.front().map(|first| first.job.session_id());
        let has_session = |waiting: &&WaitingJob| Some(waiting.job.session_id()) == session;
        let count = jobs.iter().take(count_max).take_while(has_session).count();
        jobs.drain(..count).collect()
    }

    /// Releases each job at its deadline. This never returns.
    pub(super) async fn release_at_deadlines(&self) {
        loop {
            let added = self.added.notified();
            let deadline = self.jobs().iter().find_map(|waiting| waiting.deadline);
            match deadline {
                Some(deadline) => tokio::time::sleep_until(deadline).await,
                None => added.await,
            }
            let now = now();
            let has_time = |waiting: &WaitingJob| waiting.deadline.is_none_or(|time| now < time);
            self.jobs().retain(has_time);
        }
    }

    pub(super) fn release_jobs_claimed_ahead(&self) {
        self.jobs().retain(|waiting| waiting.deadline.is_none());
    }

    pub(super) fn release_all(&self) {
        self.jobs().clear();
    }

    fn jobs(&self) -> MutexGuard<'_, VecDeque<WaitingJob>> {
        self.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
