//! Clients that repeat an operation of a recipe, and count how often they have completed it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, Result, bail};
use tokio::sync::Semaphore as LocalSemaphore;
use tokio::task::JoinSet;
use zk_client::Client;
use zk_recipes::{AtomicLong, LeaderLatch, Mutex, Queue, Semaphore};

/// The highest number of items that can wait in a queue.
const QUEUED_ITEMS_MAX: usize = 100;
const ITEMS_PER_BATCH: u32 = 25;
/// The size of a queue's item, and of a znode's value.
pub(crate) const ITEM_BYTES: usize = 100;

/// The operation that a client repeats.
#[derive(Debug, Clone, Copy)]
pub(crate) enum RecipeOperation {
    Read,
    Write,
    Lock,
    LockOwnKey,
    LockNewKey,
    Campaign,
    AcquirePermit { limit: u32 },
    Increment,
    Put,
    PutBatch,
    PutUnbounded,
    Take,
    TakeBatch,
}

/// The running clients of one recipe. Dropping this stops them.
pub(crate) struct ClientLoops {
    tasks: JoinSet<Result<()>>,
    shared: Arc<SharedLoopState>,
}

struct SharedLoopState {
    path: String,
    completed: AtomicUsize,
    free_queue_slots: LocalSemaphore,
}

impl ClientLoops {
    pub(crate) fn new(path: &str) -> Self {
        let shared = Arc::new(SharedLoopState {
            path: path.to_owned(),
            completed: AtomicUsize::new(0),
            free_queue_slots: LocalSemaphore::new(QUEUED_ITEMS_MAX),
        });
        let tasks = JoinSet::new();
        Self { tasks, shared }
    }

    pub(crate) fn spawn(&mut self, clients: Vec<Client>, operation: RecipeOperation) {
        for zk in clients {
            let shared = Arc::clone(&self.shared);
            let task = self.tasks.len();
            self.tasks
                .spawn(shared.repeat_operation(zk, task, operation));
        }
    }

    /// The number of completed operations. In a queue with consumers, only taken items count.
    pub(crate) fn completed(&self) -> usize {
        self.shared.completed.load(Ordering::Relaxed)
    }

    pub(crate) fn ensure_all_run(&mut self) -> Result<()> {
        match self.tasks.try_join_next() {
            Some(ended) => bail!("a client has ended: {ended:?}"),
            None => Ok(()),
        }
    }
}

impl SharedLoopState {
    async fn repeat_operation(
        self: Arc<Self>,
        zk: Client,
        task: usize,
        operation: RecipeOperation,
    ) -> Result<()> {
        let (path, free_slots) = (&*self.path, &self.free_queue_slots);
        match operation {
            RecipeOperation::Read => loop {
                zk.get(path).await?;
                self.add_completed(1);
            },
            RecipeOperation::Write => loop {
                zk.set(path, vec![0; ITEM_BYTES]).await?;
                self.add_completed(1);
            },
            RecipeOperation::Lock => {
                let mutex = Mutex::new(&zk, path);
                loop {
                    mutex.lock().await?.release().await?;
                    self.add_completed(1);
                }
            }
            RecipeOperation::LockOwnKey => {
                let mutex = Mutex::new(&zk, format!("{path}/{task}"));
                loop {
                    mutex.lock().await?.release().await?;
                    self.add_completed(1);
                }
            }
            RecipeOperation::LockNewKey => {
                let mut key = 0_u64;
                loop {
                    let mutex = Mutex::new(&zk, format!("{path}/{task}-{key}"));
                    mutex.lock().await?.release().await?;
                    self.add_completed(1);
                    key += 1;
                }
            }
            RecipeOperation::Campaign => {
                let latch = LeaderLatch::new(&zk, path, "candidate");
                loop {
                    latch.campaign().await?.release().await?;
                    self.add_completed(1);
                }
            }
            RecipeOperation::AcquirePermit { limit } => {
                let semaphore = Semaphore::new(&zk, path, limit);
                loop {
                    semaphore.acquire().await?.release().await?;
                    self.add_completed(1);
                }
            }
            RecipeOperation::Increment => {
                let counter = AtomicLong::new(&zk, path);
                loop {
                    counter.add(1).await?;
                    self.add_completed(1);
                }
            }
            RecipeOperation::Put => {
                let queue = Queue::new(&zk, path);
                loop {
                    free_slots.acquire().await?.forget();
                    queue.put(vec![0; ITEM_BYTES]).await?;
                }
            }
            RecipeOperation::PutBatch => {
                let queue = Queue::new(&zk, path);
                loop {
                    free_slots.acquire_many(ITEMS_PER_BATCH).await?.forget();
                    let items = vec![vec![0; ITEM_BYTES]; ITEMS_PER_BATCH as usize];
                    queue.put_all(items).await?;
                }
            }
            RecipeOperation::PutUnbounded => {
                let queue = Queue::new(&zk, path);
                loop {
                    queue.put(vec![0; ITEM_BYTES]).await?;
                    self.add_completed(1);
                }
            }
            RecipeOperation::Take => {
                let mut items = Queue::new(&zk, path).items();
                loop {
                    items.next().await.context("the queue has ended")??;
                    self.add_completed(1);
                    free_slots.add_permits(1);
                }
            }
            RecipeOperation::TakeBatch => {
                let mut batches = Queue::new(&zk, path).item_batches(ITEMS_PER_BATCH as usize);
                loop {
                    let items = batches.next().await.context("the queue has ended")??;
                    self.add_completed(items.len());
                    free_slots.add_permits(items.len());
                }
            }
        }
    }

    fn add_completed(&self, count: usize) {
        self.completed.fetch_add(count, Ordering::Relaxed);
    }
}
