//! Moves the delayed jobs that are due to the end of `ready`. Each worker does this.
//!
//! A worker lists `delayed` once, and follows its events. It moves a due job at once, unless it has
//! lost a race for a move. It then *stands by*: it moves only if no other worker has moved the
//! first job during a random delay. So one worker does the moves, and none depends on another one.
//!
//! A move needs no claim: the name of a delayed job is never used again, so if two workers move the
//! same job, the second one fails to delete it. The loser has read its batch in vain, so a batch
//! begins with one job, and grows with each success.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::{Duration, SystemTime};

use rand::RngExt;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::field::display;
use tracing::warn;
use zk_client::{ErrorKind, Handle, Node, Outcome};
use zk_proto::inheritance::AclRole;

use super::document::{JobUpdate, NO_JOB, is_job_node};
use super::record::{id_of_timed_job, parse_id_in_name};
use super::store::{BATCH_JOBS_MAX, JobStore, JobTarget, explain_full_quota, read_clock};
use crate::error::Result;
use crate::layout::{JobDirectory, parse_job_time};
use crate::queue::state::{count_children, is_missing};
use crate::queue::watched_children::WatchedChildren;
use crate::support::attempts::{RetryExt, TaskBackoff};
use crate::support::clock::{from_unix_ms, now};
use crate::support::environment::{acl_poll_interval, rng};

/// The delay of a worker that stands by is between this time and twice this time. That is much
/// longer than a move in a local network.
const STANDBY_DELAY_MIN: Duration = Duration::from_millis(50);

/// In a slow network, that delay is this many writes instead. A move takes about three.
const STANDBY_WRITES: u32 = 8;

/// A longer write has probably waited for a connection, and says nothing about the network.
const WRITE_TIME_MAX: Duration = Duration::from_millis(250);

/// The factor by which a batch grows after a success.
const BATCH_GROWTH: usize = 4;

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
        write_time: Duration::ZERO,
        is_standing_by: false,
        batch_jobs: 1,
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
    /// How long the last reading of the clock has taken.
    write_time: Duration,
    is_standing_by: bool,
    /// The most jobs in the next move.
    batch_jobs: usize,
    next_poll_at: Instant,
    backoff: TaskBackoff,
}

/// A due job, as this worker has read it.
struct DueJob {
    name: String,
    node: Node,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MoveProgress {
    MayHaveMore,
    /// No job is due, or another worker is moving them.
    Idle,
}

impl JobMover<'_> {
    /// Waits until the first job is due, and this worker should move it.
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
                if !self.is_standing_by {
                    return Ok(());
                }
                let delay = STANDBY_DELAY_MIN.max(self.write_time * STANDBY_WRITES);
                sleep(rng().random_range(delay..2 * delay)).await;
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
        let sent_at = now();
        let time = read_clock(&self.zk).await?;
        self.write_time = (now() - sent_at).min(WRITE_TIME_MAX);
        self.clock = Some((time, now()));
        Ok(time)
    }

    /// Moves the first jobs that are due. Only a fresh reading of the clock decides that.
    async fn move_first_jobs(&mut self) -> Result<MoveProgress> {
        let time = self.read_clock().await?;
        self.delayed.refresh_names().await?;
        let due = self.movable_jobs().take_while(|(due, _)| *due <= time);
        let names = Vec::from_iter(due.take(self.batch_jobs).map(|(_, name)| name.clone()));
        let is_full = names.len() == self.batch_jobs;

        let jobs = self.read_jobs(names).await?;
        for batch in self
            .store
            .split_into_batches(jobs, |job| job.node.data.len())
        {
            if self.move_batch(&batch).await? == MoveProgress::Idle {
                return Ok(MoveProgress::Idle);
            }
        }
        Ok(if is_full && !self.is_standing_by {
            MoveProgress::MayHaveMore
        } else {
            MoveProgress::Idle
        })
    }

    /// Leaves the moves to the worker that was faster.
    const fn stand_by(&mut self) {
        self.is_standing_by = true;
        self.batch_jobs = 1;
    }

    /// Reads the due jobs. Leaves out the znodes that are gone, are no jobs, or are unreadable.
    async fn read_jobs(&mut self, names: Vec<String>) -> Result<Vec<DueJob>> {
        let to_path = |name: &String| self.store.job_path(JobDirectory::Delayed, name);
        let paths = Vec::from_iter(names.iter().map(to_path));
        let nodes = self.zk.get_all(&paths).await;
        let mut jobs = Vec::new();
        for (name, read) in names.into_iter().zip(nodes) {
            match read {
                Ok((node, _)) if is_job_node(&node) => jobs.push(DueJob { name, node }),
                Ok(_) => {
                    warn!(
                        path = self.store.job_path(JobDirectory::Delayed, &name),
                        "{NO_JOB}"
                    );
                    self.skipped.insert(name);
                }
                Err(error) if error.kind() == ErrorKind::NoNode => {
                    self.delayed.remove(name);
                    self.stand_by();
                }
                Err(error) if error.kind() == ErrorKind::NoAuth => {
                    let id = parse_id_in_name(&name).map(display);
                    warn!(id, %error, "cannot read a delayed job; leaving it to other workers");
                    self.skipped.insert(name);
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(jobs)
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

    async fn commit_moves(&mut self, jobs: &[DueJob]) -> Result<MoveProgress> {
        let store = self.store;
        let zk = &self.zk;
        let mut txn = zk.txn();
        for DueJob { name, node } in jobs {
            let path = store.job_path(JobDirectory::Delayed, name);
            let id = id_of_timed_job(name, Some(&node.data));
            let data = JobUpdate::new(id).apply_to(&node.data)?;
            let create = store.create_job(JobTarget::Ready, id, data);
            txn = txn
                .op(zk.delete(&path).version(node.stat.version))
                .op(create.acl_like(&path, AclRole::Move));
        }
        let Err(error) = txn.await else {
            self.is_standing_by = false;
            self.batch_jobs = BATCH_JOBS_MAX.min(self.batch_jobs * BATCH_GROWTH);
            return Ok(MoveProgress::MayHaveMore);
        };
        let is_in_delete = error.txn_index().is_some_and(|index| index % 2 == 0);
        match error.kind() {
            // Another worker was faster, or an operator has changed a job.
            ErrorKind::NoNode | ErrorKind::BadVersion if is_in_delete => self.stand_by(),
            _ if is_missing(&error) => store.create_directories(zk).await?,
            // The events show whether the jobs have moved.
            _ if error.outcome() == Outcome::Unknown && error.is_transient() => {}
            _ => return Err(error.into()),
        }
        Ok(MoveProgress::Idle)
    }
}
