//! Records the jobs that are done, as a group commit does.
//!
//! A job goes into the next transaction, which starts as soon as the last one is answered. So no
//! job waits for a timer or for a slower job, and a busy worker finishes many jobs in one request.

use std::sync::Arc;

use futures::future::join_all;
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::AbortOnDropHandle;
use zk_client::Outcome;

use super::claimed_job::ClaimedJob;
use super::slowdown::LastSuccess;
use super::store::JobStore;
use crate::error::{Error, Result};

/// Passes jobs to the task that finishes them.
pub(super) struct JobFinisher {
    jobs: mpsc::UnboundedSender<DoneJob>,
    _task: AbortOnDropHandle<()>,
}

struct DoneJob {
    job: Arc<ClaimedJob>,
    result: oneshot::Sender<Result<()>>,
}

impl JobFinisher {
    /// The channel needs no limit, because each job in it has a slot of the worker.
    pub(super) fn start(store: &Arc<JobStore>, last_success: &Arc<LastSuccess>) -> Self {
        let (sender, jobs) = mpsc::unbounded_channel();
        let task = finish_jobs(Arc::clone(store), Arc::clone(last_success), jobs);
        Self {
            jobs: sender,
            _task: AbortOnDropHandle::new(store.zk.session_runtime().spawn(task)),
        }
    }

    /// Passes the job on at once. The future waits until the job is deleted and counted.
    pub(super) fn finish(&self, job: &Arc<ClaimedJob>) -> impl Future<Output = Result<()>> + use<> {
        let (result, finished) = oneshot::channel();
        let job = Arc::clone(job);
        // Without the task, the sender of the result is dropped too.
        drop(self.jobs.send(DoneJob { job, result }));
        async { finished.await.unwrap_or(Err(Error::Stopped)) }
    }
}

async fn finish_jobs(
    store: Arc<JobStore>,
    last_success: Arc<LastSuccess>,
    mut receiver: mpsc::UnboundedReceiver<DoneJob>,
) {
    let mut done = Vec::new();
    while receiver.recv_many(&mut done, usize::MAX).await > 0 {
        let batches = store.split_into_batches(std::mem::take(&mut done), |_| 0);
        let batches = batches.into_iter();
        join_all(batches.map(|batch| finish_batch(batch, &last_success))).await;
    }
}

async fn finish_batch(batch: Vec<DoneJob>, last_success: &LastSuccess) {
    let finish = async |jobs: &[&ClaimedJob]| {
        if let Some(done) = ClaimedJob::finish_all(jobs).await? {
            last_success.record(&done);
        }
        Ok(())
    };
    let jobs = Vec::from_iter(batch.iter().map(|done| &*done.job));
    let results = match finish(&jobs).await {
        // One job whose claim is lost must not fail its neighbours.
        Err(error) if jobs.len() > 1 && Error::outcome(&error) == Outcome::NotApplied => {
            let mut finishes = Vec::new();
            for job in jobs.chunks(1) {
                finishes.push(finish(job));
            }
            join_all(finishes).await
        }
        result => vec![result; jobs.len()],
    };
    for (DoneJob { job, result }, finished) in batch.into_iter().zip(results) {
        // The slot releases the claim when it drops the last reference.
        drop(job);
        // A worker that was dropped no longer waits.
        drop(result.send(finished));
    }
}
