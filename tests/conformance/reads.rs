//! The calls of each recipe that only read. The family `Follower` describes the local copies.

use std::time::Duration;

use anyhow::Result;
use zk_client::{Handle, State};
use zk_recipes::job_queue::JobState;
use zk_recipes::*;

use super::descriptions::{
    latch, multi_lock, mutex, pool, priority_queue, queue, registry, rw_lock, semaphore,
};
use super::recipe::Actor;

pub(super) struct Reads {
    /// The results of all calls as text.
    pub(super) results: String,
    pub(super) is_stale: bool,
}

/// Returns `None` if the recipe has no such calls.
pub(super) async fn call_reads(recipe_type: &str, actor: &Actor) -> Result<Option<Reads>> {
    let Actor { zk, path, .. } = actor;
    // For a recipe without a local copy, the state of the client shows whether a read is stale.
    macro_rules! reads {
        ($recipe:expr, $($method:ident($($argument:expr)?)),+) => {{
            let recipe = $recipe;
            let results = [$(format!("{:?}", recipe.$method($($argument)?).await?)),+];
            Reads { results: results.join(", "), is_stale: zk.state() != State::Connected }
        }};
    }
    let reads = match recipe_type {
        "Mutex" => reads!(mutex(actor), participants()),
        "RwLock" => reads!(rw_lock(actor), participants()),
        "Semaphore" => reads!(semaphore(actor), participants()),
        "MultiLock" => reads!(multi_lock(actor), participants()),
        "LeaderLatch" => reads!(latch(actor), participants()),
        "LeaderSelector" => reads!(LeaderSelector::new(zk, path, "id"), participants()),
        "LeaderView" => reads!(LeaderView::new(zk, path), get()),
        "CronJob" => Reads {
            results: format!("{:?}", cron::CronStatus::read(zk, path).await?),
            is_stale: zk.state() != State::Connected,
        },
        "Barrier" => reads!(Barrier::new(zk, actor.child("barrier")), is_set()),
        "Queue" => reads!(queue(actor), len(), is_empty()),
        "PriorityQueue" => reads!(priority_queue(actor), len()),
        "DelayQueue" => reads!(DelayQueue::new(zk, path), len()),
        "JobQueue" => read_jobs(zk, path).await?,
        "AtomicValue" => reads!(AtomicValue::<u16>::new(zk, path), get()),
        "AtomicLong" => reads!(AtomicLong::new(zk, path), get()),
        "SharedCount" => {
            let value = SharedCount::new(zk, path);
            let reads = reads!(&value, get(), ready());
            Reads {
                is_stale: value.is_stale(),
                ..reads
            }
        }
        "SharedValue" => {
            let value = SharedValue::<u16>::new(zk, path);
            let reads = reads!(&value, get(), ready());
            Reads {
                is_stale: value.is_stale(),
                ..reads
            }
        }
        "ConfigStore" => reads!(ConfigStore::<u16>::new(zk, path), get(), history()),
        "Group" => read_children(&Group::new(zk, path).members()).await?,
        "Fleet" => read_children(&Fleet::new(zk, path).agents()).await?,
        "Registry" => reads!(registry(actor), services(), instances("web")),
        "TaskPool" => reads!(pool(actor), status(), task("job")),
        _ => return Ok(None),
    };
    Ok(Some(reads))
}

async fn read_jobs(zk: &Handle, path: &str) -> Result<Reads> {
    let jobs = JobQueue::<()>::new(zk, path);
    let mut stats = jobs.stats().await?;
    // A reader without a quorum uses its own clock.
    stats.oldest_ready_age = stats.oldest_ready_age.and(Some(Duration::ZERO));
    let ready = jobs.list(JobState::Ready, 10).await?;
    let running = jobs.list(JobState::Running, 10).await?;
    Ok(Reads {
        results: format!("{stats:?}, {ready:?}, {running:?}"),
        is_stale: zk.state() != State::Connected,
    })
}

async fn read_children(cache: &ChildrenCache) -> Result<Reads> {
    let snapshot = cache.ready().await?;
    let children: Vec<_> = snapshot.iter().collect();
    Ok(Reads {
        results: format!("{children:?}"),
        is_stale: cache.is_stale(),
    })
}
