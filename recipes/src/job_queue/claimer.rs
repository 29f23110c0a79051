//! Claims as many jobs as a worker can begin soon, while their queue is not paused.

use std::sync::Arc;

use tokio::runtime;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::claim_ahead::{CLAIM_AHEAD_TIMEOUT, ClaimAhead};
use super::pause::PauseWatch;
use super::store::{JobStore, explain_full_quota};
use super::waiting_jobs::WaitingJobs;
use crate::error::Result;
use crate::queue::claim_source::{ClaimSource, ClaimedNode};
use crate::queue::consumer::Consumer;
use crate::support::clock::now;
use crate::support::task::on_task_failure;

pub(super) type Permit = OwnedSemaphorePermit;

/// A claimed job with its claim permit.
pub(super) struct PermittedNode {
    pub(super) claimed: ClaimedNode,
    pub(super) claim_permit: Permit,
    /// Set if the job was claimed ahead.
    pub(super) deadline: Option<Instant>,
}

pub(super) struct JobClaimer {
    consumer: Consumer<ClaimSource<ClaimedNode>>,
    /// One for each slot, and one for each claim that the worker can ever have beyond them.
    permits: Arc<Semaphore>,
    claim_ahead: Arc<ClaimAhead>,
    waiting: Arc<WaitingJobs>,
    session_runtime: runtime::Handle,
}

impl JobClaimer {
    pub(super) fn new(
        store: &JobStore,
        claim_ahead: &Arc<ClaimAhead>,
        waiting: &Arc<WaitingJobs>,
    ) -> Self {
        let source = ClaimSource::new(&store.ready, false, Arc::new(Some));
        let permit_count = store.options.slot_count() + claim_ahead.count_max();
        Self {
            consumer: Consumer::new(&store.ready, source),
            permits: Arc::new(Semaphore::new(permit_count)),
            claim_ahead: Arc::clone(claim_ahead),
            waiting: Arc::clone(waiting),
            session_runtime: store.zk.session_runtime().clone(),
        }
    }

    /// Sends batches until their receiver is dropped. Dropping the future releases the claims that
    /// it has not sent.
    pub(super) async fn claim_jobs(
        mut self,
        mut pause: PauseWatch,
        batches: mpsc::UnboundedSender<Vec<PermittedNode>>,
    ) -> Result<()> {
        loop {
            match self.claim_unless_paused(&mut pause).await {
                Ok(batch) if batch.is_empty() => {}
                Ok(batch) => {
                    if batches.send(batch).is_err() {
                        return Ok(());
                    }
                }
                Err(error) => {
                    let error = explain_full_quota(error);
                    self.consumer.back_off_after(error).await?;
                }
            }
        }
    }

    /// Waits while the queue is paused. Releases the claims that were on their way at its pause.
    async fn claim_unless_paused(&mut self, pause: &mut PauseWatch) -> Result<Vec<PermittedNode>> {
        if pause.read_is_paused().await? {
            self.waiting.release_jobs_claimed_ahead();
            pause.wait_for_resume().await?;
        }
        let mut batch = tokio::select! {
            biased;
            paused = pause.wait_for_pause() => paused.map(|()| Vec::new())?,
            batch = self.claim_batch() => batch?,
        };
        if pause.read_is_paused().await? {
            batch.clear();
        }
        Ok(batch)
    }

    /// Waits for a permit, and claims at most one job for each that the worker may use. The result
    /// is empty if the reason to claim ahead has passed.
    async fn claim_batch(&mut self) -> Result<Vec<PermittedNode>> {
        let needed = self.count_withheld_permits() + 1;
        // The session's thread frees the permits. So it takes them only after it has handled all
        // jobs that have ended together.
        let acquire = acquire_all_permits(Arc::clone(&self.permits), needed);
        let acquire = AbortOnDropHandle::new(self.session_runtime.spawn(acquire));
        let mut permits = acquire.await.map_err(on_task_failure)?;

        let withheld = self.count_withheld_permits();
        let is_ahead = withheld < self.claim_ahead.count_max();
        let claimed = match permits.num_permits().saturating_sub(withheld) {
            0 => Vec::new(),
            count if is_ahead => self.consumer.next_batch_of_backlog(count).await?,
            count => self.consumer.next_batch(count).await?,
        };
        let deadline = is_ahead.then(|| now() + CLAIM_AHEAD_TIMEOUT);
        let add_permit = |claimed| PermittedNode {
            claimed,
            claim_permit: permits.split(1).expect("each claim has a permit"),
            deadline,
        };
        Ok(claimed.into_iter().map(add_permit).collect())
    }

    /// The permits for claims ahead that the worker may not use now. Without a backlog, idle
    /// workers wait for the next job, so this worker needs a free slot for it.
    fn count_withheld_permits(&self) -> usize {
        let usable = match self.consumer.is_draining() {
            true => self.claim_ahead.count_at(now()),
            false => 0,
        };
        self.claim_ahead.count_max() - usable
    }
}

/// Waits until at least `count_min` permits are free, and takes all free ones.
pub(super) async fn acquire_all_permits(semaphore: Arc<Semaphore>, count_min: usize) -> Permit {
    let to_u32 = |count| u32::try_from(count).unwrap_or(u32::MAX);
    let permits = Arc::clone(&semaphore).acquire_many_owned(to_u32(count_min));
    let mut permits = permits.await.expect("the semaphore is never closed");
    let others = to_u32(semaphore.available_permits());
    if let Ok(others) = semaphore.try_acquire_many_owned(others) {
        permits.merge(others);
    }
    permits
}
