//! Every recipe on an ensemble of three servers. Two clients use different servers, and the leader
//! is killed while they hold something or wait for it.

use std::pin::pin;
use std::time::Duration;

use futures::future::{try_join, try_join3};
use zk_client::{Client, Json};
use zk_recipes::discovery::RecordType;
use zk_recipes::election::LeaderGuard;
use zk_recipes::group::FleetEvent;
use zk_recipes::queue::QueueOptions;
use zk_recipes::tasks::{CommitOptions, Decision, PartitionerOptions, Task, TaskPoolOptions};
use zk_recipes::*;
use zk_testkit::Ensemble;

use crate::common::{
    HANG_TIMEOUT, LOCK_DIR, LONG_SESSION_TIMEOUT, client_builder, or_timeout, run_until_blocked,
};

/// Returns an ensemble, a client of its leader, and a client of a follower.
pub(crate) async fn start_ensemble() -> (Ensemble, Client, Client) {
    let builder = Ensemble::builder(3).settings(|config| {
        config.core.session_timeout_max = LONG_SESSION_TIMEOUT;
        config.core.extended_types = true;
        // A slow server must not count as failed. A killed one closes its connections.
        config.quorum.sync_limit = 1200;
    });
    let mut ensemble = builder.start().await.unwrap();
    let leader = ensemble.leader().await.unwrap();
    let [a, b] = [leader, leader % 3 + 1].map(|id| ensemble.member(id).address().to_string());
    (ensemble, connect_client(a).await, connect_client(b).await)
}

async fn connect_client(servers: String) -> Client {
    let builder = client_builder()
        .servers(servers)
        .session_timeout(LONG_SESSION_TIMEOUT);
    let builder = builder
        .backoff(Duration::from_millis(5))
        .max_backoff(Duration::from_millis(50));
    builder.connect().await.unwrap()
}

/// Kills the leader, and starts it again after the other servers have elected the next one.
async fn replace_leader(ensemble: &mut Ensemble) {
    let leader = ensemble.leader().await.unwrap();
    ensemble.member(leader).kill().await;
    assert_ne!(ensemble.leader().await.unwrap(), leader);
    ensemble.member(leader).start().await.unwrap();
    ensemble.leader().await.unwrap();
}

#[tokio::test]
async fn locks_and_elections_keep_their_holders_and_waiting_clients() -> Result<()> {
    let (mut ensemble, a, b) = start_ensemble().await;
    let mut locks = Vec::new();
    for recipe in crate::locks::EXCLUSIVE_RECIPES {
        let root = format!("/{recipe:?}");
        a.ensure(&root).await?;
        let holder = or_timeout(recipe.acquire(a.chroot(&root).unwrap())).await?;
        let mut next = tokio::spawn(recipe.acquire(b.chroot(&root).unwrap()));
        assert!(run_until_blocked(&b, &mut next).await.is_none());
        locks.push((recipe, holder, next));
    }
    let selector = LeaderSelector::new(&a, "/selector", "a");
    let (sender, mut leaders) = tokio::sync::mpsc::unbounded_channel();
    let check = async {
        let leader: LeaderGuard = leaders.recv().await.unwrap();
        replace_leader(&mut ensemble).await;
        let seen = LeaderView::new(&b, "/selector").get().await.unwrap();
        assert_eq!(seen.unwrap().token, leader.token());
    };
    let lead = |leader| {
        sender.send(leader).unwrap();
        std::future::pending()
    };
    or_timeout(selector.run(check, lead)).await?;

    for (recipe, holder, next) in locks {
        assert!(holder.term.is_held() && !next.is_finished(), "{recipe:?}");
        or_timeout(holder.release).await?;
        assert!(or_timeout(next).await.unwrap()?.term.token() > holder.term.token());
    }
    Ok(())
}

#[tokio::test]
async fn barriers_keep_their_clients_waiting() -> Result<()> {
    let (mut ensemble, a, b) = start_ensemble().await;
    let [single_a, single_b] = [&a, &b].map(|zk| Barrier::new(zk, "/single"));
    let [double_a, double_b] = [&a, &b].map(|zk| DoubleBarrier::new(zk, "/double", 2));
    single_a.set().await?;
    let (mut wait, mut enter) = (pin!(single_b.wait()), pin!(double_b.enter()));
    let mut either = futures::future::select(&mut wait, &mut enter);
    assert!(run_until_blocked(&b, &mut either).await.is_none());

    replace_leader(&mut ensemble).await;
    assert!(run_until_blocked(&b, either).await.is_none());
    or_timeout(try_join(wait, single_a.remove())).await?;
    let (first, second) = or_timeout(try_join(enter, double_a.enter())).await?;
    or_timeout(try_join(first.leave(), second.leave())).await?;
    Ok(())
}

#[tokio::test]
async fn queues_keep_their_items_and_claims() -> Result<()> {
    let (mut ensemble, a, b) = start_ensemble().await;
    Queue::<u32>::with_options(&a, "/q", QueueOptions::default().codec(Json))
        .put_all(&[1, 2])
        .await?;
    let claimed = or_timeout(Queue::new(&a, "/q").deliveries().next()).await;
    let (ranked, delayed) = (PriorityQueue::new(&a, "/p"), DelayQueue::new(&a, "/d"));
    for (priority, delay, item) in [
        (2, LONG_SESSION_TIMEOUT, "later"),
        (1, Duration::ZERO, "first"),
    ] {
        try_join(ranked.put(priority, item), delayed.put_after(delay, item)).await?;
    }

    replace_leader(&mut ensemble).await;
    let next = or_timeout(
        Queue::<u32>::with_options(&b, "/q", QueueOptions::default().codec(Json))
            .deliveries()
            .next(),
    )
    .await
    .unwrap()?;
    assert_eq!(*next.item(), 2);
    or_timeout(try_join(claimed.unwrap()?.ack(), next.ack())).await?;
    for mut items in [
        PriorityQueue::new(&b, "/p").items(),
        DelayQueue::new(&b, "/d").items(),
    ] {
        assert_eq!(or_timeout(items.next()).await.unwrap()?, "first");
    }
    Ok(())
}

#[tokio::test]
async fn caches_values_and_configurations_follow_the_writes_of_the_next_leader() -> Result<()> {
    let (mut ensemble, a, b) = start_ensemble().await;
    let store = ConfigStore::new(&a, "/config");
    let value = AtomicValue::<u32>::new(&a, "/v/1");
    try_join(store.publish(&1), value.set(&1)).await?;
    let mut config = Config::<u32>::new(&b, "/config");
    let mut shared = SharedValue::<u32>::new(&b, "/v/1");
    let node = NodeCache::new(&b, "/v/1");
    let (list, tree) = (ChildrenCache::new(&b, "/v"), TreeCache::new(&b, "/v"));
    or_timeout(try_join(config.changed(), shared.ready())).await?;
    or_timeout(try_join3(node.ready(), list.ready(), tree.ready())).await?;

    replace_leader(&mut ensemble).await;
    store.publish(&2).await?;
    or_timeout(config.changed()).await?;
    assert_eq!(config.current().as_deref(), Some(&2));
    assert!(value.compare_and_set(Some(&1), &2).await?);
    while shared.current()? != Some(2) {
        or_timeout(shared.changed()).await?;
    }
    let zxid = a.get("/v/1").await?.stat.mzxid;
    assert_eq!(or_timeout(node.reached(zxid)).await?.unwrap().data(), "2");
    for snapshot in [
        or_timeout(list.reached(zxid)).await?,
        or_timeout(tree.reached(zxid)).await?,
    ] {
        assert_eq!(snapshot.get("/v/1").unwrap().data(), "2");
    }
    Ok(())
}

#[tokio::test]
async fn ids_stay_unique_and_registrations_stay_visible() -> Result<()> {
    let (mut ensemble, a, b) = start_ensemble().await;
    let id = IdAllocator::new(&a, "/ids").next().await?;
    let worker = WorkerIds::new(&a, "/workers").acquire().await?;
    let member: PersistentNode = Group::new(&a, "/group").join("a", "");
    let _ttl_node = TtlNode::create(&a, "/group/ttl", "", LONG_SESSION_TIMEOUT).await?;
    let web = ServiceInstance::new("web", "a").address("10.0.0.1");
    let registration = Registry::new(&a, "/services").register(web)?;
    or_timeout(try_join(member.ready(), registration.ready())).await?;
    let agent = Fleet::new(&a, "/fleet").join("a", "1");
    let mut events = Fleet::new(&b, "/fleet").events();
    or_timeout(try_join(agent.ready(), async {
        events.next().await.unwrap()
    }))
    .await?;

    replace_leader(&mut ensemble).await;
    assert!(IdAllocator::new(&b, "/ids").next().await? > id);
    let other_worker = WorkerIds::new(&b, "/workers").acquire().await?;
    assert!(worker.is_held() && other_worker.id() != worker.id());
    let members = Group::new(&b, "/group").members();
    assert_eq!(or_timeout(members.ready()).await?.len(), 1);
    assert!(b.exists("/group/ttl").await?.is_some());
    let provider = Registry::<()>::new(&b, "/services").provider("web");
    let dns = Ddns::new(&b, "/services");
    or_timeout(try_join(provider.ready(), dns.ready())).await?;
    assert_eq!(provider.choose().unwrap().id, "a");
    assert_eq!(dns.lookup("web", RecordType::A).unwrap().len(), 1);
    or_timeout(agent.set("2")).await?;
    let event = or_timeout(events.next()).await.unwrap()?;
    assert!(matches!(event, FleetEvent::Updated { state, .. } if state == "2"));
    Ok(())
}

#[tokio::test]
async fn shared_work_stays_with_its_worker_and_then_passes_on() -> Result<()> {
    let (mut ensemble, a, b) = start_ensemble().await;
    let options = || PartitionerOptions::default().settle(Duration::ZERO);
    let partitioner = |zk| Partitioner::with_options(zk, "/items", ["item"], options());
    let options = || TaskPoolOptions::default().settle(Duration::ZERO);
    let pool = |zk| TaskPool::with_options(zk, "/pool", options());
    let obtain_lease = async |zk, id| {
        TimeLease::new(zk, "/lease", id, LONG_SESSION_TIMEOUT)
            .try_acquire()
            .await
    };
    pool(&a).publish("task", &Task::new("")).await?;
    let (mut shares, mut tasks) = (partitioner(&a).join("a"), pool(&a).join("a"));
    let share = or_timeout(shares.next()).await.unwrap()?;
    let task = or_timeout(tasks.next()).await.unwrap()?;
    let lease = obtain_lease(&a, "a").await?.unwrap();
    let mut proposals = TwoPhaseCommit::new(&a, "/commit").join("site");
    let commit = TwoPhaseCommit::with_options(
        &b,
        "/commit",
        CommitOptions::default().timeout(HANG_TIMEOUT),
    );
    let decision = tokio::spawn(async move { commit.propose("", ["site"]).await });
    let proposal = or_timeout(proposals.next()).await.unwrap()?;

    replace_leader(&mut ensemble).await;
    assert_eq!(or_timeout(proposal.vote(true)).await?, Decision::Commit);
    assert_eq!(or_timeout(decision).await.unwrap()?, Decision::Commit);
    assert!(share.is_held() && obtain_lease(&b, "b").await?.is_none());
    or_timeout(try_join(task.save("7"), lease.release())).await?;
    drop((shares, share, tasks, task));
    assert!(obtain_lease(&b, "b").await?.is_some());
    let share = or_timeout(partitioner(&b).join("b").next())
        .await
        .unwrap()?;
    let task = or_timeout(pool(&b).join("b").next()).await.unwrap()?;
    assert!(share.item() == "item" && task.position() == "7");
    Ok(())
}

#[tokio::test]
async fn a_lock_and_a_counter_survive_killed_leaders() {
    let (mut ensemble, ..) = start_ensemble().await;
    let zk = connect_client(ensemble.connect_string()).await;
    let guard = or_timeout(Mutex::new(&zk, LOCK_DIR).lock()).await.unwrap();
    let counter = AtomicLong::new(&zk, "/counter");
    for round in 1..=3 {
        let leader = ensemble.leader().await.unwrap();
        let (sum, ()) = tokio::join!(or_timeout(counter.add(1)), ensemble.member(leader).kill());
        assert_eq!(sum.unwrap(), round);
        ensemble.member(leader).start().await.unwrap();
    }
    assert!(guard.is_held());
}

#[tokio::test]
async fn a_lock_has_one_holder_at_the_limit_of_the_sequence_numbers() {
    let ensemble = Ensemble::builder(3)
        .next_sequence_number("/deep/lock", i32::MAX - 2)
        .start();
    let ensemble = ensemble.await.unwrap();
    let zk = ensemble.client().await.unwrap();
    let mutex = Mutex::new(&zk, "/deep/lock");
    for _ in 0..10 {
        let guard = or_timeout(mutex.lock()).await.unwrap();
        assert!(guard.path().contains("214748364"), "{}", guard.path());
        assert!(or_timeout(mutex.try_lock()).await.unwrap().is_none());
        guard.release().await.unwrap();
    }
}
