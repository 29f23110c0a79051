//! The transactions of a job that a worker has claimed.
//!
//! A worker writes the job once before its handler runs, which raises the version from 0 to 1.
//! Recording any result deletes that znode. So a worker that claims a job with a higher version
//! knows that an attempt has ended without a result. The write adds no byte, so a full quota allows
//! it.

use std::iter::repeat_n;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join;
use rand::RngExt;
use tracing::{error, warn};
use zk_client::ops::TxnOp;
use zk_client::{CodecError, Handle, Stat, Txn, TxnResult};

use super::JobId;
use super::document::{JobDocument, JobFailure, JobUpdate};
use super::record::id_of_ready_job;
use super::store::{JobStore, JobTarget, explain_full_quota, read_clock};
use crate::error::{Error, LossReason, Result};
use crate::guard::term::Term;
use crate::handler::metrics::record_wait;
use crate::handler::{HandlerResult, JobError, RetryAdvice};
use crate::layout::JobDirectory;
use crate::queue::claim_source::ClaimedNode;
use crate::queue::failed_items::ItemOrigin;
use crate::queue::item_node::{ExpectedNode, commit_if_present, item_txn};
use crate::queue::state::is_missing;
use crate::support::arguments::DURATION_MAX;
use crate::support::attempts::RetryExt;
use crate::support::clock::from_unix_ms;
use crate::support::environment::{host_name, rng};

/// A job that no worker can decode becomes a dead letter after this time.
const UNDECODABLE_AGE_MAX: Duration = Duration::from_hours(24);

const CRASH_MESSAGE: &str = "the attempt has no result: its worker has crashed, has lost its \
                             session, or could not store the result";

/// A job in `ready`, with this worker's claim. Dropping it releases the claim.
#[derive(Debug)]
pub(super) struct ClaimedJob {
    store: Arc<JobStore>,
    claimed: ClaimedNode,
    pub(super) id: JobId,
    /// The number of attempts that the job has failed.
    pub(super) failures: u32,
}

impl ClaimedJob {
    /// `document` is `None` if the znode contains no job.
    pub(super) fn new(
        store: &Arc<JobStore>,
        claimed: ClaimedNode,
        document: Option<&JobDocument<'_>>,
    ) -> Self {
        Self {
            store: Arc::clone(store),
            id: id_of_ready_job(&claimed.name, &claimed.node, document),
            failures: document.map_or(0, |document| document.attempts),
            claimed,
        }
    }

    pub(super) const fn term(&self) -> &Term {
        self.claimed.claim.term()
    }

    pub(super) fn path(&self) -> String {
        self.store.ready.item_path(&self.claimed.name)
    }

    pub(super) const fn data(&self) -> &Bytes {
        &self.claimed.node.data
    }

    pub(super) const fn has_begun(&self) -> bool {
        self.claimed.node.stat.version != 0
    }

    /// Records that the attempts of these jobs begin: of all of them, or of none.
    pub(super) async fn begin_all(jobs: &mut [&mut Self]) -> Result<()> {
        let Some(first) = jobs.first() else {
            return Ok(());
        };
        let zk = first.session();
        let writes = jobs
            .iter()
            .map(|job| zk.set(job.path(), job.data()).version(0));
        let results = writes.fold(zk.txn(), Txn::op).commit_once().await?;
        for (job, result) in jobs.iter_mut().zip(results) {
            job.claimed.node.stat.version = 1;
            if let TxnResult::Set(stat) = result {
                let wait = from_unix_ms(stat.mtime).duration_since(from_unix_ms(stat.ctime));
                record_wait(&job.store.path, wait.unwrap_or_default());
            }
        }
        Ok(())
    }

    /// Deletes all these jobs or none, and counts each in the version of `done`. Returns the Stat
    /// of that znode, unless the reply was lost.
    pub(super) async fn finish_all(jobs: &[&Self]) -> Result<Option<Stat>> {
        let Some(Self { store, .. }) = jobs.first() else {
            return Ok(None);
        };
        let count = store.zk.set(store.path_of(JobDirectory::Done), "");
        Ok(match Self::remove_all_with(jobs, count.into()).await? {
            Some(TxnResult::Set(stat)) => Some(stat),
            _ => None,
        })
    }

    /// Lets the job run again after `delay`, without counting a failed attempt.
    pub(super) async fn postpone(&self, delay: Duration) -> Result<()> {
        let zk = self.session();
        let target = if delay.is_zero() {
            JobTarget::Ready
        } else {
            JobTarget::Delayed(read_clock(&zk).await? + delay.min(DURATION_MAX))
        };
        let acl = zk.read_acl_for_move(&self.path()).await?;
        let data = JobUpdate::new(self.id).apply_to(self.data())?;
        let create = self.store.create_job(target, self.id, data);
        self.remove_with(create.acl(acl).into()).await
    }

    /// Records an attempt of this worker that has failed.
    pub(super) async fn fail(&self, error: &JobError) -> Result<HandlerResult> {
        let failures = self.failures.saturating_add(1);
        self.record_failure(failures, error, host_name()).await
    }

    /// Records the attempt of an earlier worker, which has left no result.
    pub(super) async fn fail_after_crash(&self) -> Result<HandlerResult> {
        let failures = self.failures.saturating_add(1);
        self.record_failure(failures, &CRASH_MESSAGE.into(), None)
            .await
    }

    /// Leaves the job to workers with another version, unless it has waited for too long.
    pub(super) async fn skip_undecodable(&self, error: &CodecError) -> Result<()> {
        let now = read_clock(&self.session()).await?;
        let deadline = from_unix_ms(self.claimed.node.stat.ctime) + UNDECODABLE_AGE_MAX;
        let Ok(time_left) = deadline.duration_since(now) else {
            let error = JobError::permanent(format!("cannot decode the job: {error}"));
            return self
                .record_failure(self.failures, &error, host_name())
                .await
                .map(drop);
        };
        warn!(
            path = self.path(), id = %self.id, %error,
            "cannot decode the job; leaving it to other workers, and it dies after a day"
        );
        let ClaimedNode { name, node, claim } = &self.claimed;
        let origin = ItemOrigin {
            session: claim.session().id(),
            czxid: node.stat.czxid,
        };
        self.store.ready.skip_item(name, origin, time_left);
        Ok(())
    }

    /// Logs that a write was refused. This worker then skips the job with exponential backoff, so
    /// that it finishes other jobs.
    pub(super) fn on_write_error(&self, error: &Error, consequence: &str) {
        let error = explain_full_quota(error.clone());
        warn!(path = self.path(), id = %self.id, %error, "{consequence}");
        let is_claim_lost = matches!(error, Error::Lost(_)) || error.session_end().is_some();
        if !is_claim_lost {
            self.store.ready.skip_item_with_backoff(&self.claimed.name);
        }
    }

    /// Moves the job to `delayed` or to `dead`, with its error.
    async fn record_failure(
        &self,
        failures: u32,
        error: &JobError,
        host: Option<String>,
    ) -> Result<HandlerResult> {
        let zk = self.session();
        let path = self.path();
        let read_acl = async { Ok(zk.read_acl_for_move(&path).await?) };
        let (now, acl) = try_join(read_clock(&zk), read_acl).await?;

        let delay = self.choose_delay(failures, error.advice);
        let target = delay.map_or(JobTarget::Dead(now), |delay| {
            JobTarget::Delayed(now + delay)
        });
        let id = self.id;
        let mut update = JobUpdate::new(id);
        update.attempts = Some(failures);
        update.last_error = Some(JobFailure::new(error.message(), host, now));
        let create = self
            .store
            .create_job(target, id, update.apply_to(self.data())?);
        self.remove_with(create.acl(acl).into()).await?;

        let Some(delay) = delay else {
            error!(
                path, %id, attempts = failures, %error,
                "the job has failed, and is a dead letter"
            );
            self.store.job_has_died.notify_one();
            return Ok(HandlerResult::Dead);
        };
        warn!(
            path, %id, attempts = failures, ?delay, %error,
            "the job has failed; retrying it later"
        );
        Ok(HandlerResult::Failed)
    }

    /// Returns `None` if the job gets no further attempt.
    fn choose_delay(&self, failures: u32, advice: RetryAdvice) -> Option<Duration> {
        let options = &self.store.options;
        match advice {
            _ if failures >= options.max_attempts => None,
            RetryAdvice::Never => None,
            RetryAdvice::After(delay) | RetryAdvice::Snooze(delay) => Some(delay.min(DURATION_MAX)),
            RetryAdvice::AfterBackoff => Some(rng().random_range(options.backoff_range(failures))),
        }
    }

    /// Deletes the job and its claim, and applies `op` in the same transaction.
    async fn remove_with(&self, op: TxnOp) -> Result<()> {
        Self::remove_all_with(&[self], op).await.map(drop)
    }

    /// Deletes the jobs and their claims, and applies `op` once for each, all in one transaction.
    /// Returns the last result of `op`. The transaction is sent even if the lease has expired
    /// locally, because the claims may still exist on the servers.
    async fn remove_all_with(jobs: &[&Self], op: TxnOp) -> Result<Option<TxnResult>> {
        let Some(first) = jobs.first() else {
            return Ok(None);
        };
        let zk = first.session();
        let mut txn = item_txn(&zk);
        let mut claims = Vec::new();
        for job in jobs {
            let ClaimedNode { node, claim, .. } = &job.claimed;
            // The term ends first, so that the deletion of the claim does not count as a loss.
            job.term().end(LossReason::Released);
            // In the other order, idle workers would see the job without a claim for a moment.
            txn = txn.op(zk.delete(job.path()).version(node.stat.version));
            txn = claim.add_release_to_txn(txn);
            // A claim is named after its job, so the znode at this path may by now be another
            // worker's claim. The czxid tells them apart.
            let own = claim.first_node();
            claims.push(ExpectedNode::new(
                &zk,
                own.path().to_owned(),
                own.stat().czxid,
            ));
        }
        let op_index = txn.len();
        let txn = repeat_n(op, jobs.len()).fold(txn, Txn::op);

        loop {
            match commit_if_present(&zk, &txn, &claims).await {
                Ok(Some(mut results)) => return Ok(results.pop()),
                Ok(None) => break,
                Err(Error::Client(error)) if is_missing(&error) => {
                    if error.txn_index() != Some(op_index) {
                        break;
                    }
                    first.store.create_directories(&zk).await?;
                }
                Err(error) => return Err(error),
            }
        }
        Err(first.term().rejected_write_loss().into())
    }

    /// The session of the claim. Its requests fail after the claim has expired.
    fn session(&self) -> Handle {
        self.claimed.claim.session().until_answered()
    }
}
