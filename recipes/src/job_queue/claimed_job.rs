//! The transactions of a job that a worker has claimed.
//!
//! A worker writes the job once before its handler runs, which raises the version from 0 to 1.
//! Recording any result deletes that znode. So a worker that claims a job with a higher version
//! knows that an attempt has ended without a result. The write adds no byte, so a full quota allows
//! it.
//!
//! The names of jobs repeat in a new directory `ready`, so each write also depends on a czxid. That
//! is the job's until it has begun. A renewal then changes it, but the version shows that the job
//! is the same as long as the claim exists.

use std::iter::repeat_n;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rand::RngExt;
use tracing::{error, warn};
use zk_client::__private::StatCondition;
use zk_client::ops::{Create, TxnOp};
use zk_client::{CodecError, ErrorKind, Handle, Outcome, SessionId, Stat, Txn, TxnResult};
use zk_proto::inheritance::AclRole;

use super::JobId;
use super::document::{JobDocument, JobFailure, JobUpdate, NO_JOB};
use super::record::id_of_ready_job;
use super::store::{JobStore, JobTarget, explain_full_quota, read_clock};
use crate::error::{Error, LossReason, Result};
use crate::guard::term::Term;
use crate::handler::metrics::record_wait;
use crate::handler::{HandlerResult, JobError, RetryAdvice};
use crate::layout::JobDirectory;
use crate::queue::claim_source::ClaimedNode;
use crate::queue::failed_items::ItemOrigin;
use crate::queue::item_node::{CommitEnd, ExpectedNode, commit_if_present, item_txn};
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

/// Why no job of a batch has begun.
#[derive(Debug)]
pub(super) enum BeginError {
    /// The job with this index, or its claim, was deleted or replaced.
    Gone(usize),
    /// The servers have refused the job with this index.
    Refused(usize, Error),
    Failed(Error),
}

impl ClaimedJob {
    pub(super) fn new(
        store: &Arc<JobStore>,
        claimed: ClaimedNode,
        document: &JobDocument<'_>,
    ) -> Self {
        Self {
            store: Arc::clone(store),
            id: id_of_ready_job(&claimed.name, &claimed.node, Some(document)),
            failures: document.attempts,
            claimed,
        }
    }

    pub(super) const fn term(&self) -> &Term {
        self.claimed.claim.term()
    }

    pub(super) fn path(&self) -> &str {
        &self.claimed.path
    }

    pub(super) fn session_id(&self) -> SessionId {
        self.claimed.claim.session().id()
    }

    pub(super) const fn data(&self) -> &Bytes {
        &self.claimed.node.data
    }

    pub(super) const fn has_begun(&self) -> bool {
        self.claimed.node.stat.version != 0
    }

    /// Records that the attempts of these jobs begin: of all of them, or of none.
    pub(super) async fn begin_all(jobs: &mut [&mut Self]) -> Result<(), BeginError> {
        let Some(first) = jobs.first() else {
            return Ok(());
        };
        let zk = first.session();
        let mut expected = Vec::new();
        let txn = Self::add_begins(jobs, &zk, item_txn(&zk), &mut expected);
        match commit_if_present(&zk, txn, &expected).await {
            Ok(CommitEnd::Applied(results)) => Self::on_begun(jobs, &results),
            Ok(CommitEnd::Gone(index)) => return Err(BeginError::Gone(index)),
            Err(error) => return Err(BeginError::new(error, jobs.len())),
        }
        Ok(())
    }

    /// Deletes all these jobs or none, and counts each in the version of `done`. Returns the Stat
    /// of that znode, unless the reply was lost. A `done` with data or an owner belongs to somebody
    /// else, so the jobs then finish without a count.
    pub(super) async fn finish_all(jobs: &[&Self]) -> Result<Option<Stat>> {
        let Some(first) = jobs.first() else {
            return Ok(None);
        };
        let zk = first.session();
        let (count, done) = first.prepare_count(&zk);
        if let Some(mut results) = Self::remove_all_with(jobs, Some(count), Some(done)).await? {
            return Ok(match results.pop() {
                Some(TxnResult::Set(stat)) => Some(stat),
                _ => None,
            });
        }
        // `done` can also be missing.
        first.store.create_directories(&zk).await?;
        Self::remove_all_with(jobs, None, None).await?;
        Ok(None)
    }

    /// Does the work of [`begin_all`](Self::begin_all) and [`finish_all`](Self::finish_all) in one
    /// transaction. All jobs must have the same session. The last result is that of `done`.
    pub(super) async fn finish_and_begin_all(
        finished: &[&Self],
        next: &mut [&mut Self],
    ) -> Result<CommitEnd> {
        let first = finished.first().expect("a finished job frees each slot");
        let zk = first.session();
        let (count, done) = first.prepare_count(&zk);
        let mut expected = vec![done];
        let txn = Self::add_begins(next, &zk, item_txn(&zk), &mut expected);
        let txn = Self::add_removals(finished, &zk, txn, &mut expected);
        let txn = repeat_n(count, finished.len()).fold(txn, Txn::op);
        let end = commit_if_present(&zk, txn, &expected).await?;
        if let CommitEnd::Applied(results) = &end {
            Self::on_begun(next, results);
        }
        Ok(end)
    }

    /// Lets the job run again after `delay`, without counting a failed attempt.
    pub(super) async fn postpone(&self, delay: Duration) -> Result<()> {
        let zk = self.session();
        let target = if delay.is_zero() {
            JobTarget::Ready
        } else {
            JobTarget::Delayed(read_clock(&zk).await? + delay.min(DURATION_MAX))
        };
        let data = JobUpdate::new(self.id).apply_to(self.data())?;
        let create = self.store.create_job(target, self.id, data);
        self.remove_with(create).await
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
        skip_node(&self.store, &self.claimed, time_left);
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
        let now = read_clock(&zk).await?;

        let delay = self.choose_delay(failures, error.advice);
        let target = delay.map_or(JobTarget::Dead(now), |delay| {
            JobTarget::Delayed(now + delay)
        });
        let id = self.id;
        let move_job = async |last_error| {
            let mut update = JobUpdate::new(id);
            update.attempts = Some(failures);
            update.last_error = last_error;
            let create = self
                .store
                .create_job(target, id, update.apply_to(self.data())?);
            self.remove_with(create).await
        };
        match move_job(Some(Some(JobFailure::new(error.message(), host, now)))).await {
            // A full tree still has room for a move that hardly lengthens the job.
            Err(refusal) if refusal.kind() == Some(&ErrorKind::QuotaExceeded) => {
                let has_old_error = JobDocument::parse(self.data())?.last_error.is_some();
                move_job(has_old_error.then_some(None)).await?;
                warn!(path, %id, "no room for the error of the job; only the log has it");
            }
            moved => moved?,
        }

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
    async fn remove_with(&self, successor: Create) -> Result<()> {
        let successor = successor.acl_like(self.path(), AclRole::Move);
        Self::remove_all_with(&[self], Some(successor.into()), None)
            .await
            .map(drop)
    }

    /// Deletes the jobs and their claims, and applies `op` once for each, all in one transaction.
    /// Returns the results, or `None` if the `target` of `op` is not as expected. The transaction
    /// is sent even if the lease has expired locally, because the claims may still exist on the
    /// servers.
    async fn remove_all_with(
        jobs: &[&Self],
        op: Option<TxnOp>,
        target: Option<ExpectedNode<'_>>,
    ) -> Result<Option<Vec<TxnResult>>> {
        let Some(first) = jobs.first() else {
            return Ok(Some(Vec::new()));
        };
        let zk = first.session();
        let mut expected = Vec::new();
        let txn = Self::add_removals(jobs, &zk, item_txn(&zk), &mut expected);
        let target_index = expected.len();
        expected.extend(target);
        let op_index = txn.len();
        let txn = repeat_n(op, jobs.len()).flatten().fold(txn, Txn::op);

        loop {
            match commit_if_present(&zk, txn.clone(), &expected).await {
                Ok(CommitEnd::Applied(results)) => return Ok(Some(results)),
                Ok(CommitEnd::Gone(index)) if index == target_index => return Ok(None),
                Ok(CommitEnd::Gone(_)) => break,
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

    /// Adds a write for each job, and then a check for each.
    fn add_begins<'a>(
        jobs: &'a [&mut Self],
        zk: &Handle,
        mut txn: Txn,
        expected: &mut Vec<ExpectedNode<'a>>,
    ) -> Txn {
        for job in jobs {
            txn = txn.op(zk.set(job.path(), job.data()).version(0));
            expected.push(job.expect_job(zk));
        }
        for job in jobs {
            // Apache's server checks no czxid, but the claim has ended with a deleted queue.
            txn = txn.check(job.claimed.claim.first_node().path(), None);
        }
        txn
    }

    /// `results` begins with those of [`add_begins`](Self::add_begins).
    fn on_begun(jobs: &mut [&mut Self], results: &[TxnResult]) {
        for (job, result) in jobs.iter_mut().zip(results) {
            job.claimed.node.stat.version = 1;
            if let TxnResult::Set(stat) = result {
                let wait = from_unix_ms(stat.mtime).duration_since(from_unix_ms(stat.ctime));
                record_wait(&job.store.path, wait.unwrap_or_default());
            }
        }
    }

    /// Ends the terms, and adds the deletions of the jobs and their claims.
    fn add_removals<'a>(
        jobs: &[&'a Self],
        zk: &Handle,
        mut txn: Txn,
        expected: &mut Vec<ExpectedNode<'a>>,
    ) -> Txn {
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
            expected.push(ExpectedNode::new(zk, own.path(), own.stat().czxid));
            if !job.has_begun() {
                expected.push(job.expect_job(zk));
            }
        }
        txn
    }

    /// The write that counts one finished job, and the znode for which it is meant.
    fn prepare_count(&self, zk: &Handle) -> (TxnOp, ExpectedNode<'static>) {
        let path = self.store.path_of(JobDirectory::Done);
        let count = zk.set(&path, "").into();
        let done = ExpectedNode::with_condition(zk, path, StatCondition::EmptyPersistent);
        (count, done)
    }

    fn expect_job(&self, zk: &Handle) -> ExpectedNode<'_> {
        ExpectedNode::new(zk, self.path(), self.claimed.node.stat.czxid)
    }

    /// The session of the claim. Its requests fail after the claim has expired.
    fn session(&self) -> Handle {
        self.claimed.claim.session().until_answered()
    }
}

impl BeginError {
    /// The transaction has a write for each job, and then a check for each.
    fn new(error: Error, job_count: usize) -> Self {
        let Error::Client(cause) = &error else {
            return Self::Failed(error);
        };
        match cause
            .txn_index()
            .filter(|_| cause.outcome() == Outcome::NotApplied)
        {
            Some(index) if is_missing(cause) => Self::Gone(index % job_count),
            Some(index) => Self::Refused(index % job_count, error),
            None => Self::Failed(error),
        }
    }
}

/// Leaves a znode that is no job as it is.
pub(super) fn skip_foreign_node(
    store: &JobStore,
    claimed: &ClaimedNode,
    cause: Option<CodecError>,
) {
    let path = &claimed.path;
    warn!(path, error = cause.map(tracing::field::display), "{NO_JOB}");
    skip_node(store, claimed, UNDECODABLE_AGE_MAX);
}

fn skip_node(store: &JobStore, claimed: &ClaimedNode, time: Duration) {
    let origin = ItemOrigin {
        session: claimed.claim.session().id(),
        czxid: claimed.node.stat.czxid,
    };
    store.ready.skip_item(&claimed.name, origin, time);
}
