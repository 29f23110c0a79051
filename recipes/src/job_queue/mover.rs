//! Moves the delayed jobs that are due to the end of `ready`. Each worker does this.
//!
//! A worker lists `delayed` once, and follows its events. When a job is due, the worker waits for a
//! random delay, and moves only if no other worker has begun meanwhile. So few moves collide, and
//! no worker depends on another one. A move needs no claim: the name of a delayed job is never used
//! again, so if two workers move the same job, the second one fails to delete it.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::{Duration, SystemTime};

use futures::future::{join_all, try_join};
use rand::RngExt;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::warn;
use zk_client::{Acl, ErrorKind, Handle, Node, Outcome};

use super::document::JobUpdate;
use super::record::id_of_timed_job;
use super::store::{BATCH_JOBS_MAX, JobStore, JobTarget, explain_full_quota, read_clock};
use crate::error::Result;
use crate::layout::{JobDirectory, parse_job_time};
use crate::queue::state::{count_children, is_missing};
use crate::queue::watched_children::WatchedChildren;
use crate::support::attempts::{RetryExt, TaskBackoff};
use crate::support::clock::{from_unix_ms, now};
use crate::support::environment::{acl_poll_interval, rng};

/// The longest random delay before a move. It is much longer than a move in a local network.
const MOVE_DELAY_MAX: Duration = Duration::from_millis(100);

/// Runs until the client is closed.
pub(super) async fn move_due_jobs(store: &JobStore) -> Result<Infallible> {
    let mut backoff = TaskBackoff::new(&store.zk, &store.path_of(JobDirectory::Delayed));
    loop {
        let Err(error) = watch_and_move(store).await;
        backoff.wait_after(explain_full_quota(error)).await?;
    }
}

async fn watch_and_move(store: &JobStore) -> Result<Infallible> {
    let zk = store.zk.until_answered();
    let path = store.path_of(JobDirectory::Delayed);
    let mut delayed = WatchedChildren::start_watching(&zk, &path, parse_job_time).await?;
    delayed.warn_about_other_names("<Unix time in ms>-<unique text>");
    let mut mover = JobMover {
        delayed,
        backoff: TaskBackoff::new(&zk, &path),
        store,
        zk,
        skipped: BTreeSet::new(),
        clock: None,
        next_poll_at: now() + acl_poll_interval(),
    };
    loop {
        mover.wait_for_turn().await?;
        while mover.move_first_jobs().await? == MoveProgress::MayHaveMore {}
    }
}

struct JobMover<'a> {
    store: &'a JobStore,
    zk: Handle,
    /// The keys are the times at which the jobs are due, in ms since 1970.
    delayed: WatchedChildren<u64>,
    /// The jobs that this worker could not move since the last poll.
    skipped: BTreeSet<String>,
    /// A recent time of the ensemble's clock, and when this worker has received it.
    clock: Option<(SystemTime, Instant)>,
    next_poll_at: Instant,
    backoff: TaskBackoff,
}

/// A due job, as this worker has read it.
struct DueJob {
    name: String,
    node: Node,
    acl: Vec<Acl>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MoveProgress {
    MayHaveMore,
    /// No job is due, or another worker is moving them.
    Idle,
}

impl JobMover<'_> {
    /// Waits until the first job is due, and no other worker has moved it during a random delay.
    async fn wait_for_turn(&mut self) -> Result<()> {
        loop {
            if self.next_poll_at <= now() {
                self.poll().await?;
            }
            let first = self.first_job().await?;
            let wait = match &first {
                Some((due, _)) => self.estimate_time_until(*due).await?,
                None => Duration::MAX,
            };
            if wait.is_zero() {
                sleep(MOVE_DELAY_MAX.mul_f64(rng().random())).await;
                if self.first_job().await? == first {
                    return Ok(());
                }
                continue;
            }
            tokio::select! {
                biased;
                changed = self.delayed.wait_for_event() => changed?,
                () = sleep_until(self.next_poll_at) => {}
                () = sleep(wait) => {}
            }
        }
    }

    /// Forgets what may have changed without an event: the ACLs and the clock.
    async fn poll(&mut self) -> Result<()> {
        self.next_poll_at = now() + acl_poll_interval();
        self.skipped.clear();
        self.clock = None;
        let count = count_children(&self.zk, &self.store.path_of(JobDirectory::Delayed)).await?;
        if count > self.delayed.refresh_names().await?.len() {
            // An ACL may have hidden events.
            self.delayed.is_outdated = true;
        }
        Ok(())
    }

    async fn first_job(&mut self) -> Result<Option<(SystemTime, String)>> {
        self.delayed.refresh_names().await?;
        Ok(self
            .movable_jobs()
            .next()
            .map(|(due, name)| (due, name.clone())))
    }

    fn movable_jobs(&self) -> impl Iterator<Item = (SystemTime, &String)> {
        let jobs = self.delayed.names.iter();
        let jobs = jobs.filter(|(_, name)| !self.skipped.contains(name));
        jobs.map(|(due_ms, name)| (from_unix_ms(*due_ms), name))
    }

    async fn estimate_time_until(&mut self, due: SystemTime) -> Result<Duration> {
        let time = match self.clock {
            Some((time, received_at)) => time + (now() - received_at),
            None => self.read_clock().await?,
        };
        Ok(due.duration_since(time).unwrap_or_default())
    }

    async fn read_clock(&mut self) -> Result<SystemTime> {
        let time = read_clock(&self.zk).await?;
        self.clock = Some((time, now()));
        Ok(time)
    }

    /// Moves the first jobs that are due. Only a fresh reading of the clock decides that.
    async fn move_first_jobs(&mut self) -> Result<MoveProgress> {
        let time = self.read_clock().await?;
        self.delayed.refresh_names().await?;
        let due = self.movable_jobs().take_while(|(due, _)| *due <= time);
        let names: Vec<_> = due
            .take(BATCH_JOBS_MAX)
            .map(|(_, name)| name.clone())
            .collect();
        let is_full = names.len() == BATCH_JOBS_MAX;

        let jobs = self.read_jobs(names).await?;
        for batch in self
            .store
            .split_into_batches(jobs, |job| job.node.data.len())
        {
            if self.move_batch(&batch).await? == MoveProgress::Idle {
                return Ok(MoveProgress::Idle);
            }
        }
        Ok(if is_full {
            MoveProgress::MayHaveMore
        } else {
            MoveProgress::Idle
        })
    }

    /// Reads the due jobs. Leaves out those that are gone, and those that this worker may not read.
    async fn read_jobs(&mut self, names: Vec<String>) -> Result<Vec<DueJob>> {
        let reads = join_all(names.iter().map(|name| self.read_job(name))).await;
        let mut jobs = Vec::new();
        for (name, read) in names.into_iter().zip(reads) {
            match read {
                Ok(job) => jobs.push(job),
                Err(error) if error.kind() == ErrorKind::NoNode => {
                    self.delayed.remove(name);
                }
                Err(error) if error.kind() == ErrorKind::NoAuth => {
                    let id = id_of_timed_job(&name);
                    warn!(%id, %error, "cannot read a delayed job; leaving it to other workers");
                    self.skipped.insert(name);
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(jobs)
    }

    async fn read_job(&self, name: &str) -> zk_client::Result<DueJob> {
        let path = self.store.job_path(JobDirectory::Delayed, name);
        let get = self.zk.get(&path).into_future();
        let (node, acl) = try_join(get, self.zk.read_acl_for_move(&path)).await?;
        let name = name.to_owned();
        Ok(DueJob { name, node, acl })
    }

    /// After a refusal, this moves the jobs one by one, because a quota may have room for some.
    async fn move_batch(&mut self, batch: &[DueJob]) -> Result<MoveProgress> {
        if let Ok(progress) = self.commit_moves(batch).await {
            return Ok(progress);
        }
        for job in batch.chunks(1) {
            if let Err(error) = self.commit_moves(job).await {
                // Finished jobs make room in a quota. Any other cause must not block later jobs.
                if error.kind() != Some(&ErrorKind::QuotaExceeded) {
                    self.skipped.extend(job.iter().map(|job| job.name.clone()));
                }
                self.backoff.wait_after(explain_full_quota(error)).await?;
                break;
            }
        }
        Ok(MoveProgress::Idle)
    }

    async fn commit_moves(&self, jobs: &[DueJob]) -> Result<MoveProgress> {
        let Self { store, zk, .. } = self;
        let mut txn = zk.txn();
        for DueJob { name, node, acl } in jobs {
            let delete = zk.delete(store.job_path(JobDirectory::Delayed, name));
            let id = id_of_timed_job(name);
            let data = JobUpdate::new(id).apply_to(&node.data)?;
            let create = store.create_job(JobTarget::Ready, id, data);
            txn = txn
                .op(delete.version(node.stat.version))
                .op(create.acl(acl.clone()));
        }
        let Err(error) = txn.await else {
            return Ok(MoveProgress::MayHaveMore);
        };
        let is_in_delete = error.txn_index().is_some_and(|index| index % 2 == 0);
        match error.kind() {
            // Another worker was faster, or an operator has changed a job.
            ErrorKind::NoNode | ErrorKind::BadVersion if is_in_delete => {}
            _ if is_missing(&error) => store.create_directories(zk).await?,
            // The events show whether the jobs have moved.
            _ if error.outcome() == Outcome::Unknown && error.is_transient() => {}
            _ => return Err(error.into()),
        }
        Ok(MoveProgress::Idle)
    }
}
