//! Claims as many jobs as a worker can begin, while their queue is not paused.

use std::sync::Arc;

use tokio::runtime;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::task::AbortOnDropHandle;

use super::pause::PauseWatch;
use super::store::{JobStore, explain_full_quota};
use crate::error::Result;
use crate::queue::claim_source::{ClaimSource, ClaimedNode};
use crate::queue::consumer::Consumer;
use crate::support::task::on_task_failure;

pub(super) type Permit = OwnedSemaphorePermit;

/// A claimed job with its claim permit.
pub(super) type PermittedNode = (ClaimedNode, Permit);

pub(super) struct JobClaimer {
    consumer: Consumer<ClaimSource<ClaimedNode>>,
    pause: PauseWatch,
    permits: Arc<Semaphore>,
    session_runtime: runtime::Handle,
}

impl JobClaimer {
    pub(super) fn new(store: &JobStore, pause: PauseWatch) -> Self {
        let source = ClaimSource::new(&store.ready, false, Arc::new(Some));
        Self {
            consumer: Consumer::new(&store.ready, source),
            pause,
            permits: store.options.new_permits(),
            session_runtime: store.zk.session_runtime().clone(),
        }
    }

    /// Sends batches until their receiver is dropped. Dropping the future releases the claims that
    /// it has not sent.
    pub(super) async fn claim_jobs(
        mut self,
        batches: mpsc::UnboundedSender<Vec<PermittedNode>>,
    ) -> Result<()> {
        loop {
            let batch = self.claim_batch().await?;
            if batches.send(batch).is_err() {
                return Ok(());
            }
        }
    }

    /// Waits for a free permit, and claims at most one job for each.
    async fn claim_batch(&mut self) -> Result<Vec<PermittedNode>> {
        loop {
            let count = self.wait_for_free_permits().await?;
            match self.claim_unless_paused(count).await {
                Ok(claimed) => {
                    let add_permit = |node| (node, self.take_free_permit());
                    return Ok(claimed.into_iter().map(add_permit).collect());
                }
                Err(error) => {
                    let error = explain_full_quota(error);
                    self.consumer.back_off_after(error).await?;
                }
            }
        }
    }

    /// Returns the number of free permits. Only this value takes permits, so they stay free.
    async fn wait_for_free_permits(&mut self) -> Result<usize> {
        let permits = Arc::clone(&self.permits);
        // The session's thread frees the permits. So it counts them only after it has handled all
        // jobs that have ended together.
        let count = self.session_runtime.spawn(async move {
            drop(permits.acquire().await);
            permits.available_permits()
        });
        AbortOnDropHandle::new(count).await.map_err(on_task_failure)
    }

    fn take_free_permit(&self) -> Permit {
        let permit = Arc::clone(&self.permits).try_acquire_owned();
        permit.expect("a batch has no more jobs than there were free permits")
    }

    /// Waits while the queue is paused. Releases the claims that were on their way at its pause.
    async fn claim_unless_paused(&mut self, count: usize) -> Result<Vec<ClaimedNode>> {
        loop {
            self.pause.wait_for_resume().await?;
            let claimed = tokio::select! {
                biased;
                paused = self.pause.wait_for_pause() => paused.map(|()| Vec::new())?,
                claimed = self.consumer.next_batch(count) => claimed?,
            };
            if !self.pause.read_is_paused().await? {
                return Ok(claimed);
            }
        }
    }
}
