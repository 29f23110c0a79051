//! An application that uses many recipes at once. The test in `../recipes.rs` runs it in containers
//! as `contender a` and `contender b`.
//!
//! The program repeats reports of the form `TIME VERB NAME NUMBER`. The time is in seconds since
//! the start of the host. An unexpected error ends the program.
//!
//! | Verb | Number |
//! |---|---|
//! | `holds` | the fencing token |
//! | `sees` | the value in a cache, or the number of its members |
//! | `requests` | always 1 |
//! | `receives` | a value that no other request may receive |
#![expect(clippy::disallowed_methods, reason = "a program for tests")]

use std::fmt::Display;
use std::ops::Deref;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::try_join_all;
use futures::{FutureExt, Stream, TryStreamExt};
use procfs::{Current as _, Uptime};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use zk_client::{Client, Json};
use zk_recipes::discovery::RecordType;
use zk_recipes::queue::{Deliveries, QueueOptions};
use zk_recipes::tasks::{PartitionGuard, TaskGuard, TimeLeaseOptions};
use zk_recipes::value::IdOptions;
use zk_recipes::{
    AtomicLong, Barrier, ChildrenCache, Config, Ddns, DelayQueue, Fleet, Group, IdAllocator,
    LeaderLatch, LeaderSelector, LeaderView, MultiLock, Mutex, NodeCache, Partitioner,
    PersistentNode, PriorityQueue, Queue, Registry, RwLock, Semaphore, ServiceInstance,
    SharedCount, TaskPool, Term, TimeLease, TreeCache, TtlNode, TwoPhaseCommit, WorkerIds,
};

const REPORT_INTERVAL: Duration = Duration::from_millis(250);
/// The session timeout, the time to live, and the duration of the time lease.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(4);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let id = &*std::env::args().nth(1).context("usage: contender a|b")?;
    let zk = Client::builder().servers(std::env::var("ZK_SERVER")?);
    let zk = &zk.session_timeout(EXPIRY_TIMEOUT).connect().await?;

    let mutex = Mutex::new(zk, "/mutex");
    let multi = MultiLock::new(zk, ["/multi/1", "/multi/2"]);
    let semaphore = Semaphore::new(zk, "/semaphore", 1);
    let latch = LeaderLatch::new(zk, "/latch", id);
    // Each contender is the reader of one lock and the writer of the other lock.
    let (read, write) = if id == "a" {
        ("rw-1", "rw-2")
    } else {
        ("rw-2", "rw-1")
    };
    let [reader, writer] = [read, write].map(|name| RwLock::new(zk, format!("/{name}")));
    let shares = Partitioner::new(zk, "/shares", ["share-1", "share-2"]);
    let typed = Queue::<u32>::with_options(zk, "/typed", QueueOptions::default().codec(Json));
    let counter = AtomicLong::new(zk, "/counter");
    let ids = IdAllocator::with_options(zk, "/ids", IdOptions::default().block(3));
    let finish = &Barrier::new(zk, "/finish");
    try_join_all([
        hold_lock("mutex", async || mutex.lock().await).boxed_local(),
        hold_lock("multi", async || multi.lock().await).boxed_local(),
        hold_lock("semaphore", async || semaphore.acquire().await).boxed_local(),
        hold_lock("latch", async || latch.campaign().await).boxed_local(),
        hold_lock(read, async || reader.read().await).boxed_local(),
        hold_lock(write, async || writer.write().await).boxed_local(),
        hold_each_guard(shares.join(id), PartitionGuard::item).boxed_local(),
        hold_each_guard(TaskPool::new(zk, "/tasks").join(id), TaskGuard::name).boxed_local(),
        hold_time_lease(zk, id).boxed_local(),
        hold_worker_id(zk).boxed_local(),
        hold_leadership(zk, id).boxed_local(),
        consume_queue("queue", Queue::new(zk, "/queue").deliveries(), finish).boxed_local(),
        consume_queue(
            "priority",
            PriorityQueue::new(zk, "/priority").deliveries(),
            finish,
        )
        .boxed_local(),
        consume_queue("delay", DelayQueue::new(zk, "/delay").deliveries(), finish).boxed_local(),
        consume_queue("typed", typed.deliveries(), finish).boxed_local(),
        vote_on_proposals(zk, finish).boxed_local(),
        request_unique_numbers("counter", async || counter.add(1).await).boxed_local(),
        request_unique_numbers("ids", async || ids.next().await).boxed_local(),
        report_group_sizes(zk, id).boxed_local(),
        report_cached_values(zk).boxed_local(),
        report_leader(zk).boxed_local(),
        report_barrier_state(finish).boxed_local(),
    ])
    .await?;
    Ok(())
}

/// Holds a lock until it is lost, and then competes again.
async fn hold_lock<G: Deref<Target = Term>>(
    name: &str,
    acquire: impl AsyncFn() -> zk_recipes::Result<G>,
) -> Result<()> {
    loop {
        let guard = acquire().await?;
        report_term(name, &guard).await;
    }
}

async fn hold_each_guard<G: Deref<Target = Term>>(
    guards: impl Stream<Item = zk_recipes::Result<G>>,
    name: fn(&G) -> &str,
) -> Result<()> {
    let holding = guards.try_for_each_concurrent(None, |guard| async move {
        report_term(name(&guard), &guard).await;
        Ok(())
    });
    Ok(holding.await?)
}

async fn hold_time_lease(zk: &Client, id: &str) -> Result<()> {
    let options = TimeLeaseOptions::default().skew(Duration::from_millis(100));
    let lease = TimeLease::with_options(zk, "/lease", id, EXPIRY_TIMEOUT, options);
    let mut holding = JoinSet::new();
    loop {
        match lease.try_acquire().await {
            Ok(Some(guard)) => {
                // The work continues while a renewal waits for the servers.
                holding.shutdown().await;
                holding.spawn(async move { report_term("lease", &guard).await });
            }
            Ok(None) | Err(zk_recipes::Error::Lost(_)) => {}
            Err(error) if error.is_transient() => {}
            Err(error) => return Err(error.into()),
        }
        sleep(EXPIRY_TIMEOUT / 4).await;
    }
}

async fn hold_worker_id(zk: &Client) -> Result<()> {
    loop {
        let guard = WorkerIds::new(zk, "/workers").acquire().await?;
        report_term(&format!("worker-{}", guard.id()), &guard).await;
    }
}

async fn hold_leadership(zk: &Client, id: &str) -> Result<()> {
    let selector = LeaderSelector::new(zk, "/selector", id);
    let leading = selector.run(std::future::pending::<()>(), |leader| async move {
        report_term("selector", &leader).await;
        Ok(())
    });
    Ok(leading.await?)
}

/// Keeps each item until the barrier opens. So every fault hits a consumer that has a claim.
async fn consume_queue<T>(
    name: &str,
    mut deliveries: Deliveries<T>,
    finish: &Barrier,
) -> Result<()> {
    loop {
        let delivery = deliveries.next().await.context("the deliveries ended")??;
        if report_term_until_barrier_opens(finish, name, &delivery).await? {
            // After a failure, the queue delivers the item again.
            let _acknowledged = delivery.ack().await;
        }
    }
}

/// Keeps each proposal until the barrier opens, and then votes for the proposal.
async fn vote_on_proposals(zk: &Client, finish: &Barrier) -> Result<()> {
    let mut proposals = TwoPhaseCommit::new(zk, "/commit").join("site");
    loop {
        let proposal = proposals.next().await.context("the proposals ended")??;
        if report_term_until_barrier_opens(finish, "proposal", &proposal).await? {
            // After a failure, the site receives the proposal again.
            if proposal.vote(true).await.is_ok() {
                let _done = proposal.done().await;
            }
        }
    }
}

async fn request_unique_numbers(
    name: &str,
    next: impl AsyncFn() -> zk_recipes::Result<i64>,
) -> Result<()> {
    loop {
        print_report("requests", name, 1);
        // A request fails if its session expires before the reply.
        if let Ok(number) = next().await {
            print_report("receives", name, number);
        }
        sleep(REPORT_INTERVAL).await;
    }
}

/// Joins each kind of group, and reports the sizes of the groups.
async fn report_group_sizes(zk: &Client, id: &str) -> Result<()> {
    let (group, fleet) = (Group::new(zk, "/group"), Fleet::new(zk, "/fleet"));
    let registry = Registry::<serde_json::Value>::new(zk, "/services");
    let instance = ServiceInstance::new("web", id).address("192.0.2.1");
    let _memberships = (
        group.join(id, ""),
        fleet.join(id, ""),
        registry.register(instance.port(80))?,
        PersistentNode::new(zk, format!("/tree/nodes/{id}"), ""),
        TtlNode::create(zk, format!("/ttl/{id}"), "", EXPIRY_TIMEOUT).await?,
    );
    let (members, agents) = (group.members(), fleet.agents());
    let (provider, dns) = (registry.provider("web"), Ddns::new(zk, "/services"));
    let (tree, ttl) = (TreeCache::new(zk, "/tree"), ChildrenCache::new(zk, "/ttl"));
    loop {
        print_report("sees", "group", members.current().len());
        print_report("sees", "fleet", agents.current().len());
        print_report("sees", "registry", provider.current().len());
        let records = dns.lookup("web", RecordType::Srv).unwrap_or_default();
        print_report("sees", "dns", records.len());
        print_report(
            "sees",
            "tree",
            tree.current().children("/tree/nodes").count(),
        );
        print_report("sees", "ttl", ttl.current().len());
        sleep(REPORT_INTERVAL).await;
    }
}

async fn report_cached_values(zk: &Client) -> Result<()> {
    let node = NodeCache::new(zk, "/config");
    let config = Config::<i32>::new(zk, "/config");
    let shared = SharedCount::new(zk, "/shared");
    loop {
        // The store creates an empty znode before it publishes the first value.
        if let Some(node) = node.current().filter(|node| !node.data().is_empty()) {
            print_report("sees", "node", serde_json::from_slice::<i32>(node.data())?);
        }
        print_report("sees", "config", config.current().unwrap_or_default());
        print_report("sees", "shared", shared.current()?.unwrap_or_default());
        sleep(REPORT_INTERVAL).await;
    }
}

async fn report_leader(zk: &Client) -> Result<()> {
    let mut leaders = LeaderView::new(zk, "/latch").leaders();
    let mut leader = None;
    loop {
        if let Ok(next) = timeout(REPORT_INTERVAL, leaders.next()).await {
            leader = next.context("the view of the leader ended")??;
        }
        if let Some(leader) = &leader {
            let name = format!("leader-{}", str::from_utf8(&leader.id)?);
            print_report("sees", &name, leader.token.get());
        }
    }
}

async fn report_barrier_state(barrier: &Barrier) -> Result<()> {
    barrier.wait().await?;
    loop {
        print_report("sees", "finish", 1);
        sleep(REPORT_INTERVAL).await;
    }
}

/// Returns `true` when the barrier opens, or `false` when the term ends.
async fn report_term_until_barrier_opens(
    barrier: &Barrier,
    name: &str,
    term: &Term,
) -> Result<bool> {
    tokio::select! {
        () = report_term(name, term) => Ok(false),
        opened = barrier.wait() => Ok(opened.map(|()| true)?),
    }
}

/// Reports the term until it ends.
async fn report_term(name: &str, term: &Term) {
    loop {
        // The time comes before the check. So the report is true even if a pause delays it.
        let time = format_uptime();
        if !term.is_held() {
            return;
        }
        println!("{time} holds {name} {}", term.token().get());
        sleep(REPORT_INTERVAL).await;
    }
}

fn print_report(verb: &str, name: &str, number: impl Display) {
    println!("{} {verb} {name} {number}", format_uptime());
}

fn format_uptime() -> String {
    let since_boot = Uptime::current().expect("containers have /proc");
    format!("{:.2}", since_boot.uptime)
}
