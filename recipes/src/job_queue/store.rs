//! The znodes of a job queue, and how a job enters each directory.
//!
//! `ready` and `running` are a plain queue and its claims, so a worker finds its jobs with the
//! consumer of a plain queue. A job gets a new name each time it moves. So the same move cannot be
//! applied twice, and at most one attempt runs under each name.

use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use futures::future::try_join_all;
use rand::RngExt;
use serde::Serialize;
use tokio::sync::Notify;
use zk_client::ops::Create;
use zk_client::{CodecError, ErrorKind, Handle, Txn};
use zk_proto::inheritance::AclRole;

use super::document::{JobMeta, encode_new_job};
use super::{JobId, JobQueueOptions};
use crate::error::{Error, Result};
use crate::layout::{JobDirectory, QueueFormat, READY_JOB_PREFIX, child_path, timed_job_name};
use crate::queue::QueueOptions;
use crate::queue::producer::NewItems;
use crate::queue::state::QueueState;
use crate::support::arguments::check_path;
use crate::support::attempts::RetryExt;
use crate::support::clock::{from_unix_ms, to_unix_ms, try_read_ensemble_clock, wall_clock_now};
use crate::support::environment::rng;

/// The most jobs that a worker moves or deletes in one transaction.
pub(super) const BATCH_JOBS_MAX: usize = 100;

/// The state that a job queue shares with its clones and its workers.
#[derive(Debug)]
pub(super) struct JobStore {
    pub(super) zk: Handle,
    pub(super) path: String,
    pub(super) options: JobQueueOptions,
    pub(super) ready: Arc<QueueState>,
    /// Wakes the task that limits the dead letters.
    pub(super) job_has_died: Notify,
}

/// A job that a producer has encoded.
pub(super) struct NewJob {
    id: JobId,
    document: Bytes,
}

/// The state that a new or a moved job enters.
#[derive(Debug, Clone, Copy)]
pub(super) enum JobTarget {
    Ready,
    /// The job is due at this time.
    Delayed(SystemTime),
    /// The job has died at this time.
    Dead(SystemTime),
}

impl JobStore {
    pub(super) fn new(zk: &Handle, path: String, options: JobQueueOptions) -> Self {
        let zk = zk.for_recipe(&path, AclRole::JobDirectory);
        let zk = zk.with_markers_down_to(&path);
        let path_of = |directory: JobDirectory| child_path(&path, directory.name());
        let mut ready_options = QueueOptions::default()
            .format(QueueFormat::Simple)
            .claims(path_of(JobDirectory::Running));
        if let Some(max_jobs) = options.max_jobs {
            ready_options = ready_options.max_items(max_jobs);
        }
        let ready = QueueState::for_jobs(
            &zk,
            path_of(JobDirectory::Ready),
            path_of(JobDirectory::Delayed),
            ready_options,
        );
        Self {
            zk,
            path,
            options,
            ready: Arc::new(ready),
            job_has_died: Notify::new(),
        }
    }

    pub(super) fn check(&self) -> Result<()> {
        check_path(&self.path)?;
        self.options.check()
    }

    pub(super) fn path_of(&self, directory: JobDirectory) -> String {
        child_path(&self.path, directory.name())
    }

    pub(super) fn job_path(&self, directory: JobDirectory, name: &str) -> String {
        child_path(&self.path_of(directory), name)
    }

    pub(super) async fn create_directories(&self, zk: &Handle) -> Result<()> {
        let creates = JobDirectory::ALL.map(|directory| zk.ensure(self.path_of(directory)));
        try_join_all(creates).await?;
        Ok(())
    }

    /// Prepares the create of a job, under a name that no job has had.
    pub(super) fn create_job(&self, target: JobTarget, id: JobId, data: Bytes) -> Create {
        let (directory, time) = match target {
            JobTarget::Ready => {
                let prefix = self.job_path(JobDirectory::Ready, READY_JOB_PREFIX);
                return self.zk.create(prefix, data).sequential();
            }
            JobTarget::Delayed(time) => (JobDirectory::Delayed, time),
            JobTarget::Dead(time) => (JobDirectory::Dead, time),
        };
        let name = timed_job_name(to_unix_ms(time), rng().random(), id);
        self.zk.create(self.job_path(directory, &name), data)
    }

    /// The limit for a job, and for the jobs of one transaction. The other half of a request is for
    /// paths, ACLs and errors.
    pub(super) fn job_bytes_max(&self) -> usize {
        self.zk.max_request_bytes().div_ceil(2)
    }

    /// Divides jobs into batches that each fit into one transaction. `bytes_of` measures a job.
    pub(super) fn split_into_batches<J>(
        &self,
        jobs: Vec<J>,
        bytes_of: fn(&J) -> usize,
    ) -> Vec<Vec<J>> {
        if !jobs.is_empty() && self.fit_into_one_batch(jobs.iter().map(bytes_of)) {
            return vec![jobs];
        }
        let mut batches: Vec<Vec<J>> = Vec::new();
        let mut batch_bytes = 0;
        for job in jobs {
            let bytes = bytes_of(&job) + self.job_overhead_bytes();
            batch_bytes += bytes;
            match batches.last_mut() {
                Some(batch) if batch_bytes <= self.job_bytes_max() => batch.push(job),
                _ => {
                    batches.push(vec![job]);
                    batch_bytes = bytes;
                }
            }
        }
        batches
    }

    /// Whether one transaction has room for jobs with these sizes.
    pub(super) fn fit_into_one_batch(&self, sizes: impl Iterator<Item = usize>) -> bool {
        let overhead_bytes = self.job_overhead_bytes();
        sizes.map(|bytes| bytes + overhead_bytes).sum::<usize>() <= self.job_bytes_max()
    }

    fn job_overhead_bytes(&self) -> usize {
        // The names, the encoding and a usual ACL of two operations.
        const OVERHEAD_BYTES: usize = 512;
        OVERHEAD_BYTES + 3 * (self.zk.root().len() + self.path.len())
    }
}

/// How a producer adds jobs.
impl JobStore {
    /// Gives the job an id. Refuses a job that a worker could not move.
    pub(super) fn encode_job(&self, args: impl Serialize, meta: &JobMeta) -> Result<NewJob> {
        let id = JobId::random();
        let document = encode_new_job(id, &args, meta)?;
        if document.len() > self.job_bytes_max() {
            let message = format!(
                "the job has {} bytes, expected at most {}; store large data elsewhere, and pass \
                 its key",
                document.len(),
                self.job_bytes_max()
            );
            return Err(CodecError::new(message).into());
        }
        Ok(NewJob { id, document })
    }

    pub(super) fn encode_jobs(
        &self,
        jobs: impl IntoIterator<Item: Serialize>,
        meta: &JobMeta,
    ) -> Result<Vec<NewJob>> {
        jobs.into_iter()
            .map(|args| self.encode_job(args, meta))
            .collect()
    }

    pub(super) async fn put(&self, target: JobTarget, job: NewJob) -> Result<JobId> {
        let id = job.id;
        self.put_all(target, vec![job]).await?;
        Ok(id)
    }

    pub(super) async fn put_all(&self, target: JobTarget, jobs: Vec<NewJob>) -> Result<Vec<JobId>> {
        self.check()?;
        let (txn, ids) = self.add_creates(self.zk.retrying().txn(), target, jobs);
        let items = NewItems {
            count: ids.len(),
            are_delayed_jobs: matches!(target, JobTarget::Delayed(_)),
        };
        self.ready.commit_when_items_fit(txn, items).await?;
        Ok(ids)
    }

    pub(super) async fn put_in_txn(
        &self,
        txn: Txn,
        jobs: Vec<NewJob>,
    ) -> Result<(Txn, Vec<JobId>)> {
        self.check()?;
        let zk = self.zk.retrying();
        zk.ensure(self.path_of(JobDirectory::Ready)).await?;
        // An empty transaction sends no request, so this only waits.
        self.ready
            .commit_when_items_fit(zk.txn(), NewItems::ready(jobs.len()))
            .await?;
        Ok(self.add_creates(txn, JobTarget::Ready, jobs))
    }

    fn add_creates(&self, txn: Txn, target: JobTarget, jobs: Vec<NewJob>) -> (Txn, Vec<JobId>) {
        let ids = jobs.iter().map(|job| job.id).collect();
        let create = |job: NewJob| self.create_job(target, job.id, job.document);
        let creates = jobs.into_iter().map(|job| create(job).role(AclRole::Job));
        (creates.fold(txn, Txn::op), ids)
    }

    /// Reads the ensemble's clock, or that of this host if the ACLs allow this client no marker.
    pub(super) async fn read_producer_clock(&self) -> Result<SystemTime> {
        self.check()?;
        let time = try_read_ensemble_clock(&self.zk.retrying()).await?;
        Ok(time.unwrap_or_else(wall_clock_now))
    }
}

/// Adds the remedy to the error of a worker that a full quota has stopped. The worker cannot make
/// room itself, because a second attempt under the same name would defeat the fence.
pub(super) fn explain_full_quota(error: Error) -> Error {
    const REMEDY: &str = "the jobs wait until there is room, so raise the quota or \
                          limits.treeBytes, and keep max_jobs well below it";
    match error {
        Error::Client(cause) if cause.kind() == ErrorKind::QuotaExceeded => {
            cause.with_hint(REMEDY).into()
        }
        error => error,
    }
}

/// Reads the ensemble's clock. This costs one write.
pub(super) async fn read_clock(zk: &Handle) -> Result<SystemTime> {
    Ok(from_unix_ms(zk.read_clock_ms().await?))
}
