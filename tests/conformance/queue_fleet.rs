//! Rules for a queue with workers on several hosts.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::pending;
use futures::{FutureExt, TryStreamExt};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};
use zk_client::Handle;
use zk_recipes::job_queue::JobQueueOptions;
use zk_recipes::queue::{Delivery, QueueFormat, QueueOptions};
use zk_recipes::{DelayQueue, Job, JobQueue, PriorityQueue, Queue};

use super::Verdict::{self, Empty};
use super::network::Role;
use super::run::{SETTLE_TIME, TableCell, TestRun};

const SECOND: Duration = Duration::from_secs(1);
const JOBS_PER_HOST: usize = 8;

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

/// The healthy hosts are busy with a backlog, and the broken host is always free.
pub(super) fn a_broken_host_attracts_no_jobs(cell: &mut TableCell) -> Result<Verdict> {
    check_fleet(cell, async |mut fleet| {
        for _ in 0..200 {
            fleet.put().await?;
        }
        fleet.start_host(Role::Peer, HostHealth::Broken).await?;
        for _ in 0..3 {
            fleet.start_host(Role::Peer, HostHealth::Healthy).await?;
        }
        for _ in 0..15 {
            fleet.pass_time(SECOND).await;
        }
        let counts = fleet.count_attempts();
        let (broken, healthy) = counts.split_first().context("no host")?;
        ensure!(
            healthy.iter().sum::<usize>() == 200,
            "a job is left: {counts:?}"
        );
        ensure!(
            *broken <= 200 / 4,
            "the hosts have made {counts:?} attempts"
        );
        Ok(())
    })
}

/// With the options of the guide, a job outlasts an outage of a minute on six hosts.
pub(super) fn the_pause_holds_for_all_hosts(cell: &mut TableCell) -> Result<Verdict> {
    check_fleet(cell, async |mut fleet| {
        for _ in 0..6 {
            fleet.start_host(Role::Peer, HostHealth::Broken).await?;
        }
        fleet.put().await?;
        fleet.pass_time(200 * SECOND).await;
        let attempts = fleet.attempts.borrow();
        let times = attempts.iter().map(|(_, at)| *at);
        let pauses = times
            .clone()
            .skip(1)
            .zip(times)
            .map(|(later, earlier)| later - earlier);
        let seconds: Vec<_> = pauses.map(|pause| pause.as_secs()).collect();
        ensure!(
            seconds == [1, 2, 4, 8, 16, 32, 60],
            "the pauses are {seconds:?}"
        );
        let is_dead = fleet.run.paths().iter().any(|path| path.contains("-dead/"));
        ensure!(is_dead, "the job is no dead letter");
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
                "the calls have no worker, or another row has the same",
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
                HostHealth::Broken => async { Err("the disk is full".into()) }.boxed(),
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
            QueueKind::Jobs => JobQueue::new(zk, path).put(&()).await?,
            QueueKind::Plain => Queue::new(zk, path).put("").await?,
            QueueKind::Priority => priority_queue(zk, path).put(1, "").await?,
            QueueKind::Delay => {
                let queue = DelayQueue::new(zk, path);
                queue.put_after(Duration::ZERO, "").await?;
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
