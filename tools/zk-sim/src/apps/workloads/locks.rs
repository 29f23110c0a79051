//! Recipes that give something to a limited number of holders.

use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use zk_recipes::election::{ElectionOptions, LeaderGuard};
use zk_recipes::simulation::with_random_seed;
use zk_recipes::tasks::TimeLeaseOptions;
use zk_recipes::{
    JobError, LeaderSelector, MultiLock, RwLock, Semaphore, Term, TimeLease, WorkerIds,
};

use crate::apps::task::AppTask;
use crate::apps::{CLOCK_SKEW_MAX, HeldResource};

const RW_LOCK_PATH: &str = "/held/rw";
/// The right to write. Its holder keeps it during an upgrade or a downgrade.
const WRITE_RIGHT: &str = "/held/rw (right to write)";
/// A reader counts as one permit and a writer as all. No simulation has this many readers.
const RW_LOCK_PERMITS: u32 = 100;
pub(crate) const MULTI_LOCK_PATHS: [&str; 3] = ["/held/multi/a", "/held/multi/b", "/held/multi/c"];
const PERMITS_PATH: &str = "/held/permits";
const PERMITS: u32 = 4;
const SELECTOR_PATH: &str = "/held/selector";
const LEASE_PATH: &str = "/held/lease";
pub(crate) const WORKER_IDS_PATH: &str = "/held/worker-ids";

pub(super) async fn use_rw_lock(mut task: AppTask) {
    let lock = RwLock::new(&task.zk, RW_LOCK_PATH);
    while task.wait_think_time().await {
        acquire_rw_lock(&mut task, &lock).await;
    }
}

async fn acquire_rw_lock(task: &mut AppTask, lock: &RwLock) -> Option<()> {
    let reading = |term: &Term| HeldResource::shared(RW_LOCK_PATH, RW_LOCK_PERMITS, term.token());
    let writing = |term: &Term| HeldResource {
        permits: RW_LOCK_PERMITS,
        ..reading(term)
    };
    let right = |term: &Term| HeldResource::exclusive(WRITE_RIGHT, term.token());
    match task.random.index(6) {
        0 => {
            let writer = task.wait_or_give_up("write", lock.write()).await?;
            task.hold(&[writing(&writer), right(&writer)], &writer)
                .await;
            let reader = task.allow_loss("downgrade", writer.downgrade().await)?;
            task.hold(&[reading(&reader), right(&reader)], &reader)
                .await;
            task.release_or_drop(reader).await;
        }
        1 => {
            let reader = task.allow_loss("upgradable", lock.upgradable().await)?;
            task.hold(&[reading(&reader), right(&reader)], &reader)
                .await;
            let writer = task.allow_loss("upgrade", reader.upgrade().await)?;
            task.hold(&[writing(&writer), right(&writer)], &writer)
                .await;
            task.release_or_drop(writer).await;
        }
        2 => {
            let writer = task.allow_transient("try_write", lock.try_write().await)??;
            task.hold(&[writing(&writer), right(&writer)], &writer)
                .await;
            task.release_or_drop(writer).await;
        }
        _ => {
            let reader = task.wait_or_give_up("read", lock.read()).await?;
            task.hold_and_release(reading(&reader), reader).await;
        }
    }
    Some(())
}

/// Takes one or two of three locks, and names them in any order.
pub(super) async fn use_multi_lock(mut task: AppTask) {
    while task.wait_think_time().await {
        let paths = [(); 2].map(|()| task.random.pick(&MULTI_LOCK_PATHS));
        let lock = MultiLock::new(&task.zk, paths);
        let guard = if task.random.chance(250) {
            task.allow_transient("try_lock", lock.try_lock().await)
                .flatten()
        } else {
            task.wait_or_give_up("multi-lock", lock.lock()).await
        };
        let Some(guard) = guard else { continue };
        let resources = paths.map(|path| {
            HeldResource::exclusive(
                path,
                guard.token_of(path).expect("the guard holds each path"),
            )
        });
        task.hold(&resources, &guard).await;
        task.release_or_drop(guard).await;
    }
}

pub(super) async fn use_leader_selector(mut task: AppTask) {
    while task.wait_think_time().await {
        let grace = task.random.exponential_delay(task.think_time / 2);
        let cooldown = task.think_time / 4 * task.random.pick(&[0, 0, 1]);
        let options = ElectionOptions::default()
            .shutdown_grace(grace)
            .cooldown(cooldown);
        let selector =
            LeaderSelector::with_options(&task.zk, SELECTOR_PATH, task.app.to_string(), options);
        let (mut candidate, mut operator) = (task.fork(), task.fork());
        let shutdown =
            async move { while operator.wait_think_time().await && operator.random.chance(700) {} };
        let leading = selector.run(shutdown, move |leader| lead(candidate.fork(), leader));
        task.wait_or_give_up("selector", leading).await;
    }
}

async fn lead(mut task: AppTask, leader: LeaderGuard) -> Result<(), JobError> {
    let resource = HeldResource::exclusive(SELECTOR_PATH, leader.token());
    task.hold(&[resource], &leader).await;
    if task.journal.is_finish_requested() {
        leader.stopping().await;
    }
    match task.draw_mishap(300) {
        true => Err("a mishap".into()),
        false => Ok(()),
    }
}

pub(super) async fn use_time_lease(mut task: AppTask) {
    let options = TimeLeaseOptions::default().skew(CLOCK_SKEW_MAX);
    while task.wait_think_time().await {
        let duration = Duration::from_millis(task.random.log_uniform(100, 3_000));
        let id = task.app.to_string();
        let lease = TimeLease::with_options(&task.zk, LEASE_PATH, id, duration, options.clone());
        if let Some(Some(guard)) = task.allow_loss("lease", lease.try_acquire().await) {
            task.hold_and_release(HeldResource::exclusive(LEASE_PATH, guard.token()), guard)
                .await;
        }
    }
}

pub(super) async fn use_worker_ids(mut task: AppTask) {
    let ids = WorkerIds::new(&task.zk, WORKER_IDS_PATH);
    while task.wait_think_time().await {
        // All applications make the same random choices. Otherwise they would hardly ever compete
        // for one of the 1,024 numbers.
        let acquiring = async {
            let mut acquiring = pin!(ids.acquire());
            poll_fn(|context| with_random_seed(0, || acquiring.as_mut().poll(context))).await
        };
        if let Some(worker) = task.wait_or_give_up("worker id", acquiring).await {
            let path = format!("{WORKER_IDS_PATH}/{}", worker.id());
            task.hold_and_release(HeldResource::exclusive(path, worker.token()), worker)
                .await;
        }
    }
}

pub(super) async fn use_semaphore(mut task: AppTask) {
    let semaphore = Semaphore::new(&task.zk, PERMITS_PATH, PERMITS);
    while task.wait_think_time().await {
        let permits = task.random.pick(&[1, 1, 1, 1, 2, 3]);
        let permit = if permits == 1 && task.random.chance(250) {
            task.wait_or_give_up("try", semaphore.try_acquire())
                .await
                .flatten()
        } else {
            task.wait_or_give_up("permits", semaphore.acquire_many(permits))
                .await
        };
        if let Some(permit) = permit {
            let resource = HeldResource {
                permits,
                ..HeldResource::shared(PERMITS_PATH, PERMITS, permit.token())
            };
            task.hold_and_release(resource, permit).await;
        }
    }
}
