//! Rules for a queue with workers or consumers on several hosts.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::pending;
use futures::{FutureExt, TryStreamExt};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};
use zk_client::Handle;
use zk_recipes::job_queue::{JobQueueOptions, JobState};
use zk_recipes::queue::{Delivery, QueueFormat, QueueOptions};
use zk_recipes::simulation::time_of_day;
use zk_recipes::{DelayQueue, Job, JobQueue, PriorityQueue, Queue};

use super::Verdict::{self, Empty};
use super::network::Role;
use super::run::{SETTLE_TIME, TableCell, TestRun};

const SECOND: Duration = Duration::from_secs(1);
const JOBS_PER_HOST: usize = 8;
const ERROR: &str = "the disk is full";

/// Each job begins soon, and no host does much more than its share.
pub(super) fn jobs_spread_over_the_hosts(cell: &mut TableCell) -> Result<Verdict> {
    check_fleet(cell, async |mut fleet| {
        for _ in 0..4 {
            fleet.start_host(Role::Peer, HostHealth::Healthy).await?;
        }
        sleep(SETTLE_TIME).await;
        for jobs in 1..=150 {
            fleet.put().await?;
            sleep(SECOND / 5).await;
            ensure!(
                fleet.attempts.borrow().len() == jobs,
                "a job waits for 200 ms"
            );
        }
        let counts = fleet.count_attempts();
        ensure!(
            counts.iter().all(|count| *count <= 60),
            "the hosts do {counts:?}"
        );
        Ok(())
    })
}

/// The healthy hosts are busy with a backlog, and the broken host is always free. It fails most of
/// the first backlog once, because it slows down only after the others have succeeded.
pub(super) fn a_broken_host_kills_no_job(cell: &mut TableCell) -> Result<Verdict> {
    const BACKLOG: usize = 200;
    check_job_fleet(cell, async |mut fleet| {
        fleet.start_host(Role::Peer, HostHealth::Broken).await?;
        for _ in 0..3 {
            fleet.start_host(Role::Peer, HostHealth::Healthy).await?;
        }
        let count_failures = || fleet.count_attempts().first().copied().unwrap_or(0);
        let mut failures = Vec::new();
        for _ in 0..2 {
            let earlier_failures = count_failures();
            for _ in 0..BACKLOG {
                fleet.put().await?;
            }
            for _ in 0..8 {
                fleet.pass_time(SECOND).await;
            }
            failures.push(count_failures() - earlier_failures);
        }
        ensure!(
            matches!(failures[..], [_, second] if second <= BACKLOG / 4),
            "the broken host has failed {failures:?} jobs of the backlogs"
        );

        fleet.pass_time(200 * SECOND).await;
        let counts = fleet.count_attempts();
        ensure!(
            counts.iter().skip(1).sum::<usize>() == 2 * BACKLOG,
            "a job is left or dead: {counts:?}"
        );
        Ok(())
    })
}

/// A job outlasts an outage of a minute on six hosts. Its dead letter has the error.
pub(super) fn the_backoff_holds_for_all_hosts(cell: &mut TableCell) -> Result<Verdict> {
    /// The jitter doubles each of these at most.
    const BACKOFF_SECONDS: [u32; 7] = [1, 2, 4, 8, 16, 30, 30];
    check_job_fleet(cell, async |mut fleet| {
        for _ in 0..6 {
            fleet.start_host(Role::Peer, HostHealth::Broken).await?;
        }
        fleet.put().await?;
        fleet.pass_time(200 * SECOND).await;
        let times = Vec::from_iter(fleet.attempts.borrow().iter().map(|(_, at)| *at));
        let pairs = times.iter().skip(1).zip(&times);
        let pauses = Vec::from_iter(pairs.map(|(later, earlier)| *later - *earlier));
        let is_backoff = |(pause, seconds): (&Duration, u32)| {
            (SECOND * seconds..=2 * SECOND * seconds + SECOND / 5).contains(pause)
        };
        ensure!(
            pauses.len() == BACKOFF_SECONDS.len()
                && pauses.iter().zip(BACKOFF_SECONDS).all(is_backoff),
            "the pauses are {pauses:?}"
        );

        let jobs = JobQueue::<()>::new(&fleet.run.admin, &fleet.run.actors.peer.path);
        let dead = jobs.list(JobState::Dead, 10).await?;
        let summaries = dead.iter().map(|job| {
            let error = job.last_error.as_ref().map(|error| &*error.message);
            (job.attempts, error)
        });
        ensure!(
            summaries.eq([(8, Some(ERROR))]),
            "the dead letters are {dead:?}"
        );
        Ok(())
    })
}

/// The sessions of the dead hosts last for the whole run.
pub(super) fn dead_hosts_delay_no_job(cell: &mut TableCell) -> Result<Verdict> {
    check_fleet(cell, async |mut fleet| {
        for role in [[Role::Subject; 18].as_slice(), &[Role::Peer]].concat() {
            fleet.start_host(role, HostHealth::Healthy).await?;
        }
        sleep(SETTLE_TIME).await;
        fleet.run.network.state().take_subject_offline();
        fleet.put().await?;
        sleep(SECOND / 5).await;
        let counts = fleet.count_attempts();
        ensure!(counts.last() == Some(&1), "the job waits: {counts:?}");
        Ok(())
    })
}

/// Runs a script about failed jobs.
fn check_job_fleet(
    cell: &mut TableCell,
    script: impl AsyncFnOnce(QueueFleet) -> Result<()>,
) -> Result<Verdict> {
    if cell.recipe_type() != "JobQueue" {
        return Ok(Empty(
            "only a job queue shares the retries of a backlog among hosts",
        ));
    }
    check_fleet(cell, script)
}

/// Runs a script for one row of each kind of queue.
fn check_fleet(
    cell: &mut TableCell,
    script: impl AsyncFnOnce(QueueFleet) -> Result<()>,
) -> Result<Verdict> {
    let kind = match cell.name.split('/').next() {
        Some("JobQueue") => QueueKind::Jobs,
        Some("Queue deliveries") => QueueKind::Plain,
        Some("PriorityQueue of kazoo") => QueueKind::Priority,
        Some("DelayQueue") => QueueKind::Delay,
        _ => {
            return Ok(Empty(
                "the calls claim no items, or another row has the same",
            ));
        }
    };
    let seed = cell.seed();
    cell.check(async |run| {
        // Without a latency, no two claims would collide.
        run.network.state().latency = Some(Duration::from_millis(1));
        let fleet = QueueFleet {
            run,
            kind,
            seed,
            host_count: 0,
            attempts: Rc::default(),
        };
        script(fleet).await
    })
}

#[derive(Clone, Copy)]
enum QueueKind {
    Jobs,
    Plain,
    Priority,
    Delay,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum HostHealth {
    /// Each job takes a second.
    Healthy,
    /// Each job fails at once.
    Broken,
}

struct QueueFleet {
    run: TestRun,
    kind: QueueKind,
    seed: u64,
    host_count: usize,
    /// The host and the time of each attempt.
    attempts: Rc<RefCell<Vec<(usize, Instant)>>>,
}

impl QueueFleet {
    /// Starts a worker with a session of its own.
    async fn start_host(&mut self, role: Role, health: HostHealth) -> Result<()> {
        let host = self.host_count;
        self.host_count += 1;
        let builder = self
            .run
            .builder
            .clone()
            .random_seed(self.seed ^ (host as u64 + 2));
        let zk = builder
            .connector(self.run.network.connector(role))
            .connect()
            .await?;

        let attempts = Rc::clone(&self.attempts);
        let work = move || {
            attempts.borrow_mut().push((host, Instant::now()));
            match health {
                HostHealth::Healthy => sleep(SECOND).map(Ok).boxed(),
                HostHealth::Broken => async { Err(ERROR.into()) }.boxed(),
            }
        };
        let path = &self.run.actors.peer.path;
        let deliveries = match self.kind {
            QueueKind::Jobs => {
                let jobs = JobQueue::with_options(&zk, path, job_options());
                spawn_local(async move { jobs.run(pending::<()>(), |_: Job<()>| work()).await });
                return Ok(());
            }
            QueueKind::Plain => Queue::new(&zk, path).deliveries(),
            QueueKind::Priority => priority_queue(&zk, path).deliveries(),
            QueueKind::Delay => DelayQueue::new(&zk, path).deliveries(),
        };
        let consume = move |delivery: Delivery| {
            work().then(async |result| match result {
                Ok(()) => delivery.ack().await,
                Err(_) => delivery.nack().await,
            })
        };
        spawn_local(deliveries.try_for_each_concurrent(JOBS_PER_HOST, consume));
        Ok(())
    }

    async fn put(&self) -> Result<()> {
        let (zk, path) = (&self.run.admin, &self.run.actors.peer.path);
        match self.kind {
            QueueKind::Jobs => _ = JobQueue::new(zk, path).put(&()).await?,
            QueueKind::Plain => Queue::new(zk, path).put("").await?,
            QueueKind::Priority => priority_queue(zk, path).put(1, "").await?,
            QueueKind::Delay => {
                // The time of day stands still in a run, so it never reaches the ensemble's.
                DelayQueue::new(zk, path).put_at(time_of_day(), "").await?;
            }
        }
        self.pass_time(Duration::ZERO).await;
        Ok(())
    }

    /// The limit for a busy loop applies to each such time.
    async fn pass_time(&self, time: Duration) {
        self.run.network.state().log.clear();
        sleep(time).await;
    }

    fn count_attempts(&self) -> Vec<usize> {
        let attempts = self.attempts.borrow();
        let count = |host| attempts.iter().filter(|(other, _)| *other == host).count();
        (0..self.host_count).map(count).collect()
    }
}

fn job_options() -> JobQueueOptions {
    JobQueueOptions::default()
        .concurrency(JOBS_PER_HOST)
        .max_attempts(8)
        .max_backoff(60 * SECOND)
}

fn priority_queue(zk: &Handle, path: &str) -> PriorityQueue {
    let options = QueueOptions::default().format(QueueFormat::KazooLocking);
    PriorityQueue::with_options(zk, path, options)
}
