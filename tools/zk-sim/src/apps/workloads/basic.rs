//! The workload of every simulation. It has recipes for each building block: the queue of a lock,
//! the znode that is kept alive, the cache, and the value.

use zk_client::{ErrorKind, Outcome, Parents};
use zk_recipes::{
    AtomicValue, ChildrenCache, Error, LeaderLatch, Mutex, PersistentNode, Semaphore, Term,
    TreeCache,
};

use crate::apps::task::AppTask;
use crate::apps::{AppReport, HeldResource, MirrorId};

/// Locks, permits and leaderships are ephemeral znodes below this path. None is left when no
/// application holds anything.
pub(crate) const LOCKS_ROOT: &str = "/held";
const MUTEX_PATH: &str = "/held/mutex";
const SEMAPHORE_PATH: &str = "/held/semaphore";
const ELECTION_PATH: &str = "/held/election";
/// The permits of the semaphore.
const SEMAPHORE_PERMITS: u32 = 2;
/// The znode that only the holder of the mutex writes. Its data is the holder's token.
pub(crate) const FENCED_PATH: &str = "/fenced";
/// The parent of the znodes that exist for as long as their owners.
pub(crate) const PRESENCE_ROOT: &str = "/present";
/// The tree that applications mirror.
pub(crate) const MIRRORED_ROOT: &str = "/tree";
const MIRRORED_NAMES: [&str; 7] = [
    "/tree/a",
    "/tree/b",
    "/tree/c",
    "/tree/a/a",
    "/tree/a/b",
    "/tree/b/a",
    "/tree/a/a/a",
];
/// The list to which all applications add numbers.
pub(crate) const SHARED_LIST_PATH: &str = "/list";

pub(super) fn start(task: &mut AppTask) {
    task.spawn(acquire_locks_in_loop);
    task.spawn(acquire_locks_in_loop);
    task.spawn(keep_node_alive);
    task.spawn_background(mirror_tree);
    task.spawn_background(mirror_children);
    task.spawn(append_to_shared_list);
    task.spawn(write_random_nodes);
}

/// Takes locks, permits and the leadership, one after the other.
async fn acquire_locks_in_loop(mut task: AppTask) {
    let mutex = Mutex::new(&task.zk, MUTEX_PATH);
    let semaphore = Semaphore::new(&task.zk, SEMAPHORE_PATH, SEMAPHORE_PERMITS);
    let latch = LeaderLatch::new(&task.zk, ELECTION_PATH, task.app.to_string());
    while task.wait_think_time().await {
        match task.random.index(4) {
            0 => {
                if let Some(permit) = task.wait_or_give_up("semaphore", semaphore.acquire()).await {
                    let resource =
                        HeldResource::shared(SEMAPHORE_PATH, SEMAPHORE_PERMITS, permit.token());
                    task.hold_and_release(resource, permit).await;
                }
            }
            1 => {
                if let Some(leader) = task.wait_or_give_up("election", latch.campaign()).await {
                    let resource = HeldResource::exclusive(ELECTION_PATH, leader.token());
                    task.hold_and_release(resource, leader).await;
                }
            }
            _ => {
                if let Some(guard) = task.wait_or_give_up("lock", mutex.lock()).await {
                    write_fenced(&task, &guard).await;
                    let resource = HeldResource::exclusive(MUTEX_PATH, guard.token());
                    task.hold_and_release(resource, guard).await;
                }
            }
        }
    }
}

/// Writes the token. The write succeeds only while the lock is held.
async fn write_fenced(task: &AppTask, term: &Term) {
    let token = term.token().to_string();
    let write = term.fence(task.zk.txn()).set(FENCED_PATH, token);
    match write.await {
        Err(error) if error.kind() == ErrorKind::NoNode => {
            // Either the znode does not exist yet, or the lock is lost.
            let _exists = task.zk.create(FENCED_PATH, "0").await;
        }
        // The checks read from the ledger what was written.
        _ => {}
    }
}

/// Keeps a znode alive, and changes its data now and then.
async fn keep_node_alive(mut task: AppTask) {
    let path = format!("{PRESENCE_ROOT}/{}", task.app);
    let want = |task: &AppTask, number: u32| {
        task.report(AppReport::NodeWanted(path.clone(), number.to_string()));
        number.to_string()
    };
    let mut number = 0;
    let node = PersistentNode::new(&task.zk, path.clone(), want(&task, number));
    while task.wait_think_time().await {
        if let Some(stat) = task.allow_transient("presence", node.ready().await) {
            task.report(AppReport::NodePresent(path.clone(), stat));
        }
        number += 1;
        task.allow_transient("data of a presence", node.set(want(&task, number)).await);
    }
    task.spawn_background(|task| async move {
        task.report_failure("presence", &node.ended().await);
    });
}

async fn mirror_tree(task: AppTask) {
    let id = MirrorId {
        path: MIRRORED_ROOT,
        is_tree: true,
    };
    let mut cache = TreeCache::new(&task.zk, MIRRORED_ROOT);
    loop {
        match cache.changed().await {
            Ok(()) => task.report(AppReport::MirrorState(id, cache.current())),
            Err(error) => return task.report(AppReport::Failed(error.to_string())),
        }
    }
}

async fn mirror_children(task: AppTask) {
    let id = MirrorId {
        path: MIRRORED_ROOT,
        is_tree: false,
    };
    let mut cache = ChildrenCache::new(&task.zk, MIRRORED_ROOT);
    loop {
        match cache.changed().await {
            Ok(()) => task.report(AppReport::MirrorState(id, cache.current())),
            Err(error) => return task.report(AppReport::Failed(error.to_string())),
        }
    }
}

/// Adds random numbers to a list. No two updates add the same number.
async fn append_to_shared_list(mut task: AppTask) {
    let list = AtomicValue::<Vec<u64>>::new(&task.zk, SHARED_LIST_PATH);
    while task.wait_think_time().await {
        let number = task.random.next() >> 16;
        let added = list.update(|list| {
            let mut list = list.unwrap_or_default();
            list.push(number);
            list
        });
        match added.await {
            Ok(list) => task.report(AppReport::NumberAdded(number, list)),
            // The session ended before the reply came, so the update may have been applied.
            Err(Error::Client(error)) if error.outcome() == Outcome::Unknown => {}
            Err(error) => {
                task.report(AppReport::NumberNotAdded(number));
                task.allow_transient::<()>("update of a value", Err(error));
            }
        }
    }
}

/// Changes the mirrored tree, and deletes znodes that other applications keep alive.
async fn write_random_nodes(mut task: AppTask) {
    while task.wait_think_time().await {
        let path = task.random.pick(&MIRRORED_NAMES);
        let data = (task.random.next() >> 48).to_string();
        // Other applications change the tree too, so some of these writes fail.
        let _done = match task.random.index(10) {
            0..4 => {
                let create = task.zk.create(path, data).parents(Parents::Persistent);
                create.await.map(drop)
            }
            4..7 => task.zk.set(path, data).await.map(drop),
            7 | 8 => task.zk.delete(path).await,
            _ => {
                let other = task.random.below(4);
                task.zk.delete(format!("{PRESENCE_ROOT}/{other}")).await
            }
        };
    }
}
