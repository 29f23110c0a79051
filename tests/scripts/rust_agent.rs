//! Uses our recipes on request. `tests/src/agent.rs` describes the arguments and the requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, bail, ensure};
use futures::FutureExt;
use futures::future::BoxFuture;
use serde_json::Value;
use tokio::sync::{Notify, mpsc};
use zk_client::{BigEndian, Client, Parents, Raw};
use zk_recipes::election::ElectionOptions;
use zk_recipes::queue::{QueueFormat, QueueOptions};
use zk_recipes::tasks::{PartitionerOptions, TimeLeaseOptions};
use zk_recipes::value::{IdOptions, ValueOptions};
use zk_recipes::{
    AtomicLong, AtomicValue, Barrier, DelayQueue, DoubleBarrier, Group, Guard, IdAllocator, Layout,
    LeaderLatch, LeaderSelector, LockOptions, Mutex, Partitioner, PersistentNode, PriorityQueue,
    Queue, Registry, RwLock, Semaphore, ServiceInstance, SharedCount, Term, TimeLease, TtlNode,
};

const ITEM: &str = "job";
const LEASE_TIME: Duration = Duration::from_secs(60);

/// Releases what a recipe holds.
type ReleaseAction = BoxFuture<'static, zk_recipes::Result<()>>;
type Counter = AtomicValue<i32, BigEndian>;

struct Agent {
    zk: Client,
    id: String,
    libraries: usize,
    locks: LockOptions,
    /// The options of queues without and with claims.
    simple: QueueOptions,
    claimed: QueueOptions,
    held: tokio::sync::Mutex<BTreeMap<String, ReleaseAction>>,
    /// The term of the last guard at each path.
    terms: std::sync::Mutex<BTreeMap<String, Term>>,
}

#[tokio::main]
async fn main() -> Result<()> {
    let arguments: Vec<_> = std::env::args().collect();
    let [_, server, timeout_ms, layout, id] = &arguments[..] else {
        bail!("expected four arguments, got {arguments:?}");
    };
    let timeout = Duration::from_millis(timeout_ms.parse()?);
    let zk = Client::builder()
        .servers(&**server)
        .session_timeout(timeout);
    let (locks, simple, claimed) = match &**layout {
        "kazoo" => (Layout::Kazoo, QueueFormat::Kazoo, QueueFormat::KazooLocking),
        _ => (Layout::Curator, QueueFormat::Simple, QueueFormat::Curator),
    };
    let agent = Arc::new(Agent {
        zk: zk.connect().await?,
        id: id.clone(),
        libraries: if layout == "all" { 3 } else { 2 },
        locks: LockOptions::default()
            .layout(locks)
            .data(id)
            .parents(Parents::Persistent),
        simple: QueueOptions::default().format(simple),
        claimed: QueueOptions::default().format(claimed),
        held: BTreeMap::new().into(),
        terms: BTreeMap::new().into(),
    });
    for line in std::io::stdin().lines() {
        let (line, agent) = (line?, Arc::clone(&agent));
        tokio::spawn(async move {
            let (number, request) = line.split_once(' ').unwrap_or_default();
            match agent.answer(request).await {
                Ok(answer) => println!("{number} {answer}"),
                Err(error) => println!("{number} failed: {error:#}"),
            }
        });
    }
    Ok(())
}

impl Agent {
    async fn answer(&self, request: &str) -> Result<String> {
        let (verb, key) = request.split_once(' ').context("no recipe")?;
        let (recipe, path) = key.split_once(' ').context("no path")?;
        match verb {
            "count" => return Ok(self.count(recipe, path).await?.to_string()),
            "check" => return self.check(path).map(str::to_owned),
            "take" => {
                let release = self.take(recipe, path).await?;
                self.held.lock().await.insert(key.to_owned(), release);
            }
            _ => {
                let release = self.held.lock().await.remove(key);
                release.context("it is not held")?.await?;
            }
        }
        Ok("done".to_owned())
    }

    async fn take(&self, recipe: &str, path: &str) -> Result<ReleaseAction> {
        let (zk, locks) = (&self.zk, self.locks.clone());
        Ok(match recipe {
            "mutex" => self.hold(path, Mutex::with_options(zk, path, locks).lock().await?),
            "read" => self.hold(path, RwLock::with_options(zk, path, locks).read().await?),
            "write" => self.hold(path, RwLock::with_options(zk, path, locks).write().await?),
            "semaphore" => {
                let semaphore = Semaphore::with_options(zk, path, 1, locks);
                self.hold(path, semaphore.acquire().await?)
            }
            "latch" => {
                let options = ElectionOptions::default().lock(locks);
                let latch = LeaderLatch::with_options(zk, path, &self.id, options);
                self.hold(path, latch.campaign().await?)
            }
            "selector" => {
                let options = ElectionOptions::default().lock(locks);
                let selector = LeaderSelector::with_options(zk, path, &self.id, options);
                let (term, release) = wait_for_leadership(selector).await?;
                self.observe(path, &term);
                release
            }
            "double" | "double-alone" => {
                let members = if recipe == "double" {
                    self.libraries
                } else {
                    1
                };
                let barrier = DoubleBarrier::new(zk, path, members);
                barrier.enter().await?.leave().boxed()
            }
            "member" => keep_until_release(Group::new(zk, path).join(&self.id, ITEM)),
            "node" => keep_until_release(PersistentNode::new(zk, path, ITEM)),
            "ttl-node" => keep_until_release(TtlNode::create(zk, path, ITEM, LEASE_TIME).await?),
            "partition" => {
                let options = PartitionerOptions::default().lock(locks);
                keep_until_release(
                    Partitioner::with_options(zk, path, ["a", "b"], options).join(&self.id),
                )
            }
            "instance" => {
                let web = ServiceInstance::<Value>::new("web", &self.id);
                let registration =
                    Registry::new(zk, path).register(web.address("10.0.0.1").port(80))?;
                registration.ready().await?;
                keep_until_release(registration)
            }
            "claim" => {
                let mut jobs = Queue::with_options(zk, path, self.claimed.clone()).deliveries();
                let job = jobs.next().await.context("the queue has ended")??;
                ensure!(job.item() == ITEM.as_bytes());
                self.observe(path, &job);
                job.ack().boxed()
            }
            _ => self
                .use_recipe_once(recipe, path)
                .await
                .map(keep_until_release)?,
        })
    }

    fn hold(&self, path: &str, guard: impl Guard + 'static) -> ReleaseAction {
        self.observe(path, &guard);
        guard.release().boxed()
    }

    fn observe(&self, path: &str, term: &Term) {
        let mut terms = self.terms.lock().expect("no request panics");
        terms.insert(path.to_owned(), term.observe());
    }

    fn check(&self, path: &str) -> Result<&'static str> {
        let terms = self.terms.lock().expect("no request panics");
        let term = terms.get(path).context("it was never held")?;
        if term.is_held() {
            return Ok("held");
        }
        term.loss().map(|_| "lost").context("it is released")
    }

    /// Uses a recipe that holds nothing afterwards.
    async fn use_recipe_once(&self, recipe: &str, path: &str) -> Result<()> {
        let (zk, simple, claimed) = (&self.zk, self.simple.clone(), self.claimed.clone());
        match recipe {
            "barrier" => Barrier::new(zk, path).wait().await?,
            "set-barrier" => Barrier::new(zk, path).set().await?,
            "revoke" => {
                Mutex::with_options(zk, path, self.locks.clone())
                    .revoke()
                    .await?
            }
            "lease" => {
                _ = TimeLease::new(zk, path, &self.id, LEASE_TIME)
                    .try_acquire()
                    .await?
            }
            "multi-lease" => {
                let options = TimeLeaseOptions::default().count(2);
                let lease = TimeLease::with_options(zk, path, &self.id, LEASE_TIME, options);
                lease.try_acquire().await?;
            }
            "ids" => {
                let options = IdOptions::default().block(16);
                IdAllocator::with_options(zk, path, options).next().await?;
            }
            "value" => {
                AtomicValue::with_options(zk, path, ValueOptions::default().codec(Raw))
                    .set(&bytes::Bytes::from(ITEM))
                    .await?
            }
            "shared-count" => SharedCount::new(zk, path).set(&5).await?,
            "counter" => {
                _ = Counter::new(zk, path)
                    .update(|sum| sum.unwrap_or(0) + 1)
                    .await?
            }
            "long" => _ = AtomicLong::new(zk, path).add(1).await?,
            "put-simple" => Queue::with_options(zk, path, simple).put(ITEM).await?,
            "simple" => {
                let item = Queue::with_options(zk, path, simple).items().next().await;
                ensure!(item == Some(Ok(ITEM.into())));
            }
            "put" => Queue::with_options(zk, path, claimed).put(ITEM).await?,
            "put-priority" => {
                PriorityQueue::with_options(zk, path, claimed)
                    .put(5, ITEM)
                    .await?
            }
            "put-delayed" => {
                let due = UNIX_EPOCH + Duration::from_secs(2_000_000_000);
                DelayQueue::new(zk, path).put_at(due, ITEM).await?;
            }
            _ => bail!("no recipe {recipe}"),
        }
        Ok(())
    }

    async fn count(&self, recipe: &str, path: &str) -> Result<usize> {
        Ok(match recipe {
            "member" => Group::new(&self.zk, path).members().ready().await?.len(),
            "instance" => {
                let provider = Registry::<Value>::new(&self.zk, path).provider("web");
                provider.ready().await?;
                let instances = provider.current();
                instances
                    .iter()
                    .filter(|instance| instance.port == Some(80))
                    .count()
            }
            "counter" => usize::try_from(Counter::new(&self.zk, path).get().await?.unwrap_or(0))?,
            _ => bail!("no recipe {recipe}"),
        })
    }
}

/// Keeps a value until the release.
fn keep_until_release(value: impl Send + 'static) -> ReleaseAction {
    Box::pin(async move {
        drop(value);
        Ok(())
    })
}

/// Waits for the first term of a selector.
async fn wait_for_leadership(selector: LeaderSelector) -> Result<(Term, ReleaseAction)> {
    let (leads, mut terms) = mpsc::channel(1);
    let released = Arc::new(Notify::new());
    let release = Arc::clone(&released);
    let running = tokio::spawn(async move {
        let lead = |leader: zk_recipes::election::LeaderGuard| {
            let _only_first_is_read = leads.try_send(leader.observe());
            std::future::pending()
        };
        selector.run(released.notified(), lead).await
    });
    let term = terms.recv().await.context("the selector has failed")?;
    let release = async move {
        release.notify_one();
        running.await.expect("the selector does not panic")
    };
    Ok((term, release.boxed()))
}
