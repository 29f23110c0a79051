//! A short use of each recipe, in two halves. Each half knows the answers that it must get.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use serde_json::Value;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use zk_client::{Client, Parents};
use zk_recipes::__private::RecipeKind;
use zk_recipes::cache::CachedNode;
use zk_recipes::job_queue::JobState;
use zk_recipes::queue::{QueueFormat, QueueOptions};
use zk_recipes::tasks::{Decision, PartitionerOptions, Task, TimeLeaseOptions};
use zk_recipes::{
    AtomicLong, Barrier, ConfigStore, CronJob, DoubleBarrier, Error, Fleet, Group, Guard, JobQueue,
    Layout, LeaderLatch, LockOptions, Mutex, Partitioner, PersistentNode, Queue, Registry,
    Schedule, Semaphore, ServiceInstance, TaskPool, TimeLease, TtlNode, TwoPhaseCommit, WorkerIds,
};

use super::HEX_UUID;

const HOUR: Duration = Duration::from_hours(1);

/// A recipe, or an application with a znode of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum User {
    Text,
    EphemeralText,
    Mutex,
    Latch,
    Semaphore,
    KazooSemaphore,
    Lease,
    CountedLease,
    Cron,
    Barrier,
    DoubleBarrier,
    Queue,
    LockingQueue,
    Jobs,
    Config,
    Counter,
    WorkerId,
    Node,
    TtlNode,
    Group,
    Fleet,
    Service,
    Partitioner,
    Pool,
    Commit,
}

/// Why a half has not succeeded.
#[derive(Debug)]
pub(super) enum Failure {
    Refused(Error),
    /// Another user holds the path.
    Excluded,
    WrongResult(String),
}

impl<E: Into<Error>> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::Refused(error.into())
    }
}

pub(super) type Outcome<T = ()> = Result<T, Failure>;

/// It checks the state that the first half has left, and then removes it.
pub(super) type SecondHalf = LocalBoxFuture<'static, Outcome>;

impl User {
    pub(super) const ALL: [Self; 25] = [
        Self::Text,
        Self::EphemeralText,
        Self::Mutex,
        Self::Latch,
        Self::Semaphore,
        Self::KazooSemaphore,
        Self::Lease,
        Self::CountedLease,
        Self::Cron,
        Self::Barrier,
        Self::DoubleBarrier,
        Self::Queue,
        Self::LockingQueue,
        Self::Jobs,
        Self::Config,
        Self::Counter,
        Self::WorkerId,
        Self::Node,
        Self::TtlNode,
        Self::Group,
        Self::Fleet,
        Self::Service,
        Self::Partitioner,
        Self::Pool,
        Self::Commit,
    ];

    /// The row of the table that has the znodes of the first half.
    pub(super) const fn kind(self) -> Option<RecipeKind> {
        Some(match self {
            Self::Mutex | Self::Latch => RecipeKind::Lock,
            Self::Semaphore => RecipeKind::Semaphore,
            Self::KazooSemaphore => RecipeKind::KazooSemaphore,
            Self::Lease | Self::CountedLease => RecipeKind::TimeLease,
            Self::Cron => RecipeKind::CronJob,
            Self::Barrier => RecipeKind::Barrier,
            Self::DoubleBarrier => RecipeKind::DoubleBarrier,
            Self::Queue => RecipeKind::Queue,
            Self::LockingQueue => RecipeKind::LockingQueue,
            Self::Jobs => RecipeKind::JobQueue,
            Self::Config => RecipeKind::Configuration,
            Self::TtlNode => RecipeKind::TtlNode,
            Self::Group | Self::WorkerId => RecipeKind::Group,
            Self::Fleet => RecipeKind::Fleet,
            Self::Partitioner => RecipeKind::Partitioner,
            Self::Pool => RecipeKind::TaskPool,
            Self::Commit => RecipeKind::TwoPhaseCommit,
            Self::Text | Self::EphemeralText | Self::Counter | Self::Node | Self::Service => {
                return None;
            }
        })
    }

    /// Names below the recipe's path that its layout uses, and that the table lacks because they
    /// vary.
    pub(super) const fn entry_names(self) -> &'static [&'static str] {
        match self {
            Self::Mutex => &["lock-0000000000"],
            Self::Semaphore => &["leases/lease-0000000000", "locks/lock-0000000000"],
            Self::DoubleBarrier | Self::KazooSemaphore => &[HEX_UUID],
            Self::Queue => &["queue-0000000007"],
            Self::Fleet => &["left/1"],
            Self::Service => &["web", "web/a"],
            Self::Pool => &["tasks/a"],
            Self::Commit => &["inbox/a/0d31d2f43f434d0b8f071e5b41a1d0a7"],
            _ => &[],
        }
    }

    /// Whether the first half holds the path as a whole.
    pub(super) const fn holds_path(self) -> bool {
        use User::{CountedLease, Cron, KazooSemaphore, Latch, Lease, Mutex, Semaphore};
        matches!(
            self,
            Mutex | Latch | Semaphore | KazooSemaphore | Lease | CountedLease | Cron
        )
    }

    /// Runs the first half. `id` is a letter that tells this user from the other one.
    pub(super) async fn begin(self, zk: &Client, path: &str, id: &str) -> Outcome<SecondHalf> {
        let zk = zk.clone();
        let path = path.to_owned();
        let id = id.to_owned();
        let kazoo = LockOptions::default().layout(Layout::Kazoo);
        match self {
            Self::Text => store_text(zk, path, false).await,
            Self::EphemeralText => store_text(zk, path, true).await,
            Self::Mutex => hold(Mutex::new(&zk, path).try_lock().await?),
            Self::Latch => hold(LeaderLatch::new(&zk, path, id).try_campaign().await?),
            Self::Semaphore => hold(Semaphore::new(&zk, path, 1).try_acquire().await?),
            Self::KazooSemaphore => {
                let semaphore = Semaphore::with_options(&zk, path, 1, kazoo);
                hold(semaphore.try_acquire().await?)
            }
            Self::Lease => hold(TimeLease::new(&zk, path, id, HOUR).try_acquire().await?),
            Self::CountedLease => {
                let options = TimeLeaseOptions::default().count(1);
                let lease = TimeLease::with_options(&zk, path, id, HOUR, options);
                hold(lease.try_acquire().await?)
            }
            Self::WorkerId => hold(WorkerIds::new(&zk, path).try_acquire().await?),
            Self::Cron => run_schedule(zk, path, id).await,
            Self::Barrier => set_barrier(zk, path).await,
            Self::DoubleBarrier => enter_round(zk, path).await,
            Self::Queue => put_item(zk, path, id, QueueFormat::Curator).await,
            Self::LockingQueue => put_item(zk, path, id, QueueFormat::KazooLocking).await,
            Self::Jobs => put_job(zk, path, id).await,
            Self::Config => publish(zk, path, id).await,
            Self::Counter => count(zk, path).await,
            Self::Node => keep(PersistentNode::new(&zk, path, id)).await,
            Self::Group => join_group(zk, path, id).await,
            Self::TtlNode => renew(zk, path, id).await,
            Self::Fleet => run_agent(zk, path, id).await,
            Self::Service => register(zk, path, id).await,
            Self::Partitioner => own_partition(zk, path, id).await,
            Self::Pool => publish_task(zk, path, id).await,
            Self::Commit => propose(zk, path, id).await,
        }
    }
}

#[expect(clippy::needless_pass_by_value, reason = "callers pass temporaries")]
fn expect<T: PartialEq + std::fmt::Debug>(found: T, expected: T) -> Outcome {
    match found == expected {
        true => Ok(()),
        false => Err(Failure::WrongResult(format!("{found:?}, not {expected:?}"))),
    }
}

fn then(second_half: impl Future<Output = Outcome> + 'static) -> Outcome<SecondHalf> {
    Ok(second_half.boxed_local())
}

async fn store_text(zk: Client, path: String, is_ephemeral: bool) -> Outcome<SecondHalf> {
    let create = zk.create(&path, "user data").parents(Parents::Persistent);
    match is_ephemeral {
        true => create.ephemeral().await?,
        false => create.await?,
    };
    then(async move { expect(&*zk.get(path).await?.data, b"user data") })
}

fn hold(guard: Option<impl Guard + 'static>) -> Outcome<SecondHalf> {
    let guard = guard.ok_or(Failure::Excluded)?;
    then(async move {
        expect(guard.loss(), None)?;
        Ok(guard.release().await?)
    })
}

async fn run_schedule(zk: Client, path: String, id: String) -> Outcome<SecondHalf> {
    let job = CronJob::new(&zk, &path, id, Schedule::every(Duration::from_secs(1))?);
    let shutdown = CancellationToken::new();
    let signal = shutdown.clone().cancelled_owned();
    let (sender, mut runs) = mpsc::unbounded_channel();
    let stop = shutdown.clone();
    let handler = move |_run| {
        let _receiver_may_be_gone = sender.send(());
        stop.clone().cancelled_owned().map(Ok)
    };
    let mut running = tokio::spawn(async move { job.run(signal, handler).await });
    tokio::select! {
        Some(()) = runs.recv() => {}
        ended = &mut running => ended.unwrap()?,
    }
    let stop_on_drop = shutdown.drop_guard();
    then(async move {
        drop(stop_on_drop);
        Ok(running.await.unwrap()?)
    })
}

async fn set_barrier(zk: Client, path: String) -> Outcome<SecondHalf> {
    let barrier = Barrier::new(&zk, path);
    barrier.set().await?;
    then(async move {
        expect(barrier.is_set().await?, true)?;
        Ok(barrier.remove().await?)
    })
}

async fn enter_round(zk: Client, path: String) -> Outcome<SecondHalf> {
    let barrier = DoubleBarrier::new(&zk, path, 2);
    let alone = barrier.enter_timeout(Duration::ZERO).await?;
    expect(alone.is_some(), false)?;
    let (first, second) = tokio::try_join!(barrier.enter(), barrier.enter())?;
    then(async move {
        tokio::try_join!(first.leave(), second.leave())?;
        Ok(())
    })
}

async fn put_item(
    zk: Client,
    path: String,
    id: String,
    format: QueueFormat,
) -> Outcome<SecondHalf> {
    let queue = Queue::with_options(&zk, path, QueueOptions::default().format(format));
    let first = format!("{id}1");
    let second = format!("{id}2");
    queue.put_all([first.clone(), second.clone()]).await?;
    let delivery = queue.deliveries().next().await.unwrap()?;
    expect(&**delivery.item(), first.as_bytes())?;
    then(async move {
        delivery.ack().await?;
        expect(&*queue.items().next().await.unwrap()?, second.as_bytes())
    })
}

async fn put_job(zk: Client, path: String, id: String) -> Outcome<SecondHalf> {
    let jobs = JobQueue::<String>::new(&zk, path);
    let ready = jobs.put(&id).await?;
    jobs.put_after(HOUR, &id).await?;
    jobs.pause().await?;
    then(async move {
        let listed = jobs.list(JobState::Ready, 10).await?;
        expect(Vec::from_iter(listed.iter().map(|job| job.id)), vec![ready])?;
        jobs.resume().await?;
        expect(jobs.purge(JobState::Delayed).await?, 1)?;
        expect(jobs.delete(ready).await?, true)
    })
}

async fn publish(zk: Client, path: String, id: String) -> Outcome<SecondHalf> {
    let store = ConfigStore::<String>::new(&zk, path);
    store.publish(&id).await?;
    store.stage(&"staged".to_owned(), 0.5).await?;
    then(async move {
        expect(store.get().await?, Some(id))?;
        store.promote().await?;
        expect(store.get().await?.as_deref(), Some("staged"))
    })
}

async fn count(zk: Client, path: String) -> Outcome<SecondHalf> {
    let counter = AtomicLong::new(&zk, path);
    expect(counter.add(2).await?, 2)?;
    then(async move { expect(counter.add(1).await?, 3) })
}

async fn keep(node: PersistentNode) -> Outcome<SecondHalf> {
    node.ready().await?;
    then(async move { Ok(node.leave().await?) })
}

async fn join_group(zk: Client, path: String, id: String) -> Outcome<SecondHalf> {
    let group = Group::new(&zk, path);
    let leave = keep(group.join(&id, "member")).await?;
    then(async move {
        let members = group.members().ready().await?;
        let is_persistent = |member: &&Arc<CachedNode>| member.stat().ephemeral_owner == 0;
        expect(members.iter().filter(is_persistent).count(), 0)?;
        expect(members.iter().any(|member| member.name() == id), true)?;
        leave.await
    })
}

async fn renew(zk: Client, path: String, id: String) -> Outcome<SecondHalf> {
    let node = TtlNode::create(&zk, &path, id.clone(), HOUR).await?;
    then(async move { expect(&*zk.get(node.path()).await?.data, id.as_bytes()) })
}

async fn run_agent(zk: Client, path: String, id: String) -> Outcome<SecondHalf> {
    let fleet = Fleet::new(&zk, path);
    let earlier = fleet.join(&id, "state");
    earlier.ready().await?;
    earlier.leave().await?;
    let agent = fleet.join(&id, "state");
    agent.ready().await?;
    then(async move { Ok(agent.leave().await?) })
}

async fn register(zk: Client, path: String, id: String) -> Outcome<SecondHalf> {
    let registry = Registry::<Value>::new(&zk, path);
    let instance = ServiceInstance::new("web", &id)
        .address("10.0.0.1")
        .port(80);
    let registration = registry.register(instance)?;
    registration.ready().await?;
    then(async move {
        let instances = registry.instances("web").await?;
        expect(
            Vec::from_iter(instances.iter().map(|one| &one.id)),
            vec![&id],
        )?;
        Ok(registration.leave().await?)
    })
}

async fn own_partition(zk: Client, path: String, id: String) -> Outcome<SecondHalf> {
    check_directories(&zk, &path, &["party", "locks", "locks/item"]).await?;
    let options = PartitionerOptions::default().settle(Duration::ZERO);
    let mut partitions = Partitioner::with_options(&zk, path, ["item"], options).join(&id);
    let partition = partitions.next().await.unwrap()?;
    then(async move {
        expect(partition.loss(), None)?;
        drop(partitions);
        Ok(partition.release().await?)
    })
}

async fn publish_task(zk: Client, path: String, id: String) -> Outcome<SecondHalf> {
    let pool = TaskPool::new(&zk, path);
    let task = Task::new("work");
    pool.publish(&id, &task).await?;
    then(async move {
        let tasks = pool.status().await?;
        let tasks = Vec::from_iter(tasks.into_iter().map(|status| (status.name, status.task)));
        expect(tasks, vec![(id.clone(), task)])?;
        Ok(pool.remove(&id).await?)
    })
}

async fn propose(zk: Client, path: String, id: String) -> Outcome<SecondHalf> {
    let election = format!("sites/{id}");
    check_directories(&zk, &path, &["sites", &election]).await?;
    let commit = TwoPhaseCommit::new(&zk, path);
    let mut proposals = commit.join(&id);
    let vote = async {
        let proposal = proposals.next().await.unwrap()?;
        expect(&**proposal.data(), b"change")?;
        proposal.vote(true).await?;
        Outcome::<_>::Ok(proposal)
    };
    let decide = async { Ok(commit.propose("change", [&id]).await?) };
    let (decision, proposal) = tokio::try_join!(decide, vote)?;
    expect(decision, Decision::Commit)?;
    then(async move {
        proposal.done().await?;
        drop(proposals);
        Ok(())
    })
}

/// A background task reports a refusal only as a warning, and tries again. So this first shows
/// whether its directories can have children.
async fn check_directories(zk: &Client, path: &str, names: &[&str]) -> Outcome {
    for name in names {
        let probe = zk.create(format!("{path}/{name}/.zk-probe"), "");
        let probe = probe
            .ephemeral()
            .parents(Parents::Persistent)
            .owned()
            .await?;
        probe.release().await?;
    }
    Ok(())
}
