//! Each recipe can be called inside each handler, three `async fn` deep.
//!
//! The compiler limits how deeply futures nest, and the futures of the recipes count against the
//! limit of the application. So this is a crate of its own, with the default `recursion_limit`.

use std::time::Duration;

use zk_client::{CancellationToken, Client};
use zk_recipes::cache::{ChildrenCache, NodeCache, TreeCache};
use zk_recipes::job_queue::JobState;
use zk_recipes::tasks::{PartitionerOptions, Task, TaskPoolOptions};
use zk_recipes::{
    AtomicLong, Barrier, Config, ConfigStore, CronJob, Ddns, DelayQueue, DoubleBarrier, Fleet,
    Group, IdAllocator, JobError, JobQueue, LeaderLatch, LeaderSelector, LeaderView, MultiLock,
    Mutex, Partitioner, PersistentNode, PriorityQueue, Queue, Registry, Result, RwLock, Schedule,
    Semaphore, ServiceInstance, SharedValue, TaskPool, Term, TimeLease, TtlNode, TwoPhaseCommit,
    WorkerIds,
};

const HOUR: Duration = Duration::from_secs(3600);

/// Runs one recipe until its handler has called all recipes below the path `$root`.
macro_rules! run_once {
    ($zk:expr, $root:literal, $recipe:expr $(, $id:literal)?) => {{
        let (zk, done) = ($zk.chroot($root)?, CancellationToken::new());
        $zk.ensure($root).await?;
        let handler = |guard| {
            let (zk, done) = (zk.clone(), done.clone());
            async move { handle(&zk, guard, done).await }
        };
        $recipe.run($($id,)? done.cancelled(), handler).await?;
    }};
}

#[test]
fn each_handler_can_call_each_recipe() {
    zk_testkit::run_example(async |zk, _| {
        let jobs = JobQueue::<u32>::new(&zk, "/jobs");
        jobs.put(&1).await?;
        run_once!(zk, "/of-job", jobs);

        let schedule = Schedule::every(Duration::from_millis(10))?;
        run_once!(zk, "/of-run", CronJob::new(&zk, "/cron", "a", schedule));
        run_once!(zk, "/of-latch", LeaderLatch::new(&zk, "/latch", "a"));
        run_once!(
            zk,
            "/of-selector",
            LeaderSelector::new(&zk, "/selector", "a")
        );

        let options = PartitionerOptions::default().settle(Duration::ZERO);
        let partitioner = Partitioner::with_options(&zk, "/items", ["x"], options);
        run_once!(zk, "/of-partition", partitioner, "a");
        let options = TaskPoolOptions::default().settle(Duration::ZERO);
        let pool = TaskPool::with_options(&zk, "/pool", options);
        pool.publish("x", &Task::new("")).await?;
        run_once!(zk, "/of-task", pool, "a");
        Ok(())
    });
}

async fn handle(
    zk: &Client,
    guard: impl std::ops::Deref<Target = Term>,
    done: CancellationToken,
) -> Result<(), JobError> {
    let term = guard.observe();
    if let Err(error) = call_each_recipe(zk, &term).await {
        // `run` would retry an error or a panic forever.
        eprintln!("{error}");
        std::process::abort();
    }
    done.cancel();
    term.stopping().await;
    Ok(())
}

async fn call_each_recipe(zk: &Client, term: &Term) -> Result<()> {
    call_queues(zk).await?;
    call_locks(zk).await?;
    call_values(zk).await?;
    call_members(zk).await?;
    call_shared_work(zk).await?;
    term.commit(zk.txn().set("/", "")).await.map(drop)
}

async fn call_queues(zk: &Client) -> Result<()> {
    let queue = Queue::new(zk, "/queue");
    queue.put("a").await?;
    if let Some(delivery) = queue.deliveries().next().await {
        delivery?.ack().await?;
    }
    PriorityQueue::new(zk, "/priority").put(1, "a").await?;
    DelayQueue::new(zk, "/delay").put_after(HOUR, "a").await?;

    let jobs = JobQueue::<u32>::new(zk, "/jobs");
    jobs.put(&1).await?;
    let id = jobs.put_after(HOUR, &2).await?;
    let (txn, _ids) = jobs.put_in_txn(zk.txn(), &[3]).await?;
    txn.commit_once().await?;
    jobs.stats().await?;
    jobs.pause().await?;
    jobs.retry(id).await?;
    jobs.delete(id).await?;
    jobs.retry_all(JobState::Dead).await?;
    jobs.purge(JobState::Ready).await?;
    jobs.resume().await
}

async fn call_locks(zk: &Client) -> Result<()> {
    let guard = Mutex::new(zk, "/mutex").lock().await?;
    guard.release().await?;
    drop(Mutex::new(zk, "/mutex").lock_timeout(HOUR).await?);
    let upgradable = RwLock::new(zk, "/rw").upgradable().await?;
    drop(upgradable.upgrade().await?);
    drop(MultiLock::new(zk, ["/one", "/two"]).lock().await?);
    let semaphore = Semaphore::new(zk, "/semaphore", 1);
    drop(semaphore.acquire_timeout(HOUR).await?);
    drop(LeaderLatch::new(zk, "/latch", "a").campaign().await?);
    LeaderView::new(zk, "/latch").get().await?;
    Barrier::new(zk, "/barrier").wait().await?;
    let entered = DoubleBarrier::new(zk, "/double", 1).enter().await?;
    entered.leave().await
}

async fn call_values(zk: &Client) -> Result<()> {
    AtomicLong::new(zk, "/counter").add(1).await?;
    IdAllocator::new(zk, "/ids").next().await?;
    drop(WorkerIds::new(zk, "/workers").acquire().await?);
    ConfigStore::<u32>::new(zk, "/config").publish(&1).await?;
    Config::<u32>::new(zk, "/config").ready().await?;
    SharedValue::<u32>::new(zk, "/config").ready().await?;
    NodeCache::new(zk, "/config").ready().await?;
    ChildrenCache::new(zk, "/config").ready().await?;
    TreeCache::new(zk, "/config").ready().await?;
    Ok(())
}

async fn call_members(zk: &Client) -> Result<()> {
    PersistentNode::new(zk, "/node", "").ready().await?;
    drop(TtlNode::create_or_ephemeral(zk, "/ttl", "", HOUR).await?);
    Group::new(zk, "/group").join("a", "").leave().await?;
    Fleet::new(zk, "/fleet").join("a", "").leave().await?;
    let registry = Registry::new(zk, "/services");
    let registration = registry.register(ServiceInstance::new("web", "a"))?;
    registration.ready().await?;
    registry.instances("web").await?;
    Ddns::new(zk, "/services").ready().await?;
    Ok(())
}

async fn call_shared_work(zk: &Client) -> Result<()> {
    let options = TaskPoolOptions::default().settle(Duration::ZERO);
    let pool = TaskPool::with_options(zk, "/pool", options);
    pool.publish("x", &Task::new("")).await?;
    let mut tasks = pool.join("a");
    if let Some(task) = tasks.next().await {
        task?.save("1").await?;
    }
    pool.remove("x").await?;
    let options = PartitionerOptions::default().settle(Duration::ZERO);
    let mut partitions = Partitioner::with_options(zk, "/items", ["x"], options).join("a");
    drop(partitions.next().await.transpose()?);
    drop(TimeLease::new(zk, "/lease", "a", HOUR).acquire().await?);

    let commit = TwoPhaseCommit::new(zk, "/commit");
    let mut proposals = commit.join("site");
    let vote = async {
        if let Some(proposal) = proposals.next().await {
            proposal?.vote(true).await?;
        }
        Ok(())
    };
    tokio::try_join!(commit.propose("change", ["site"]), vote).map(drop)
}
