//! Shared work: every item has one worker at a time, and another worker takes over when a worker
//! stops.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use futures::{FutureExt, StreamExt};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use zk_client::{Acl, Client, ErrorKind, Handle, Id, Parents, Perms};
use zk_recipes::tasks::{
    CommitOptions, Decision, PartitionGuard, PartitionerOptions, Partitions, Proposal, Proposals,
    Standby, Task, TaskGuard, TaskPoolOptions, Tasks, TimeLeaseOptions,
};
use zk_recipes::{
    Error, Layout, LockOptions, LossReason, Partitioner, TaskPool, TimeLease, TwoPhaseCommit,
};

use crate::common::clock::{skip_time, start_server_on_real_clock};
use crate::common::{
    ProxiedClient, SHORT_SESSION_TIMEOUT, assert_term_lost, connect_to, next_session, or_timeout,
    start_direct_and_proxied, start_server, start_with_client, start_with_proxied_clients,
    use_test_runtime,
};

const PARTITIONED_ITEMS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

fn partitioner(zk: &Handle) -> Partitioner {
    let options = PartitionerOptions::default().settle(Duration::ZERO);
    Partitioner::with_options(zk, "/p", PARTITIONED_ITEMS, options)
}

async fn next_partition(partitions: &mut Partitions) -> PartitionGuard {
    or_timeout(partitions.next()).await.unwrap().unwrap()
}

async fn take_partitions(
    partitions: &mut Partitions,
    count: usize,
) -> BTreeMap<String, PartitionGuard> {
    let mut taken = BTreeMap::new();
    while taken.len() < count {
        let partition = next_partition(partitions).await;
        taken.insert(partition.item().to_owned(), partition);
    }
    taken
}

/// Waits until `count` of the partitions are recalled, and drops these partitions.
async fn drop_recalled_partitions(
    partitions: &mut BTreeMap<String, PartitionGuard>,
    count: usize,
) -> BTreeSet<String> {
    let mut given = BTreeSet::new();
    while given.len() < count {
        let ends = partitions.values().map(|partition| {
            let end = async { (partition.item().to_owned(), partition.lost().await.reason) };
            end.boxed()
        });
        let (item, reason) = or_timeout(futures::future::select_all(ends)).await.0;
        assert_eq!(reason, LossReason::Recalled);
        partitions.remove(&item);
        given.insert(item);
    }
    given
}

#[zk_testkit::test(check_leaks)]
async fn members_divide_the_items_evenly(zk: Client) {
    let mut first = partitioner(&zk).join("host-1");
    let mut of_first = take_partitions(&mut first, 6).await;

    let mut second = partitioner(&zk).join("host-2");
    let given = drop_recalled_partitions(&mut of_first, 3).await;
    let of_second = take_partitions(&mut second, 3).await;
    assert!(of_second.keys().eq(&given));
    assert!(of_first.values().all(|partition| partition.is_held()));

    drop(second);
    let ends = of_second.values().map(|partition| partition.lost());
    or_timeout(join_all(ends)).await;
    assert!(
        first.next().now_or_never().is_none(),
        "the partitions still exist"
    );
    drop(of_second);
    assert!(take_partitions(&mut first, 3).await.keys().eq(&given));
}

#[zk_testkit::test(check_leaks)]
async fn an_item_passes_on_only_when_its_partition_is_dropped(zk: Client) {
    let mut first = partitioner(&zk).join("host-1");
    let of_first = take_partitions(&mut first, 6).await;
    let mut second = partitioner(&zk).join("host-2");
    let recalled = of_first.values().map(|partition| partition.lost().boxed());
    or_timeout(futures::future::select_all(recalled)).await;
    let recalled = of_first
        .into_values()
        .find(|partition| !partition.is_held())
        .unwrap();

    // The work has stopped, but its result can still be saved.
    let work = or_timeout(recalled.run(std::future::pending::<()>()));
    assert_eq!(work.await.unwrap_err().reason, LossReason::Recalled);
    let save = recalled.commit(zk.txn().create("/saved", ""));
    or_timeout(save).await.unwrap();
    drop(recalled);
    let partition = next_partition(&mut second).await;
    assert!(partition.is_held());
    zk.delete("/saved").await.unwrap();
}

#[tokio::test]
async fn a_member_keeps_its_items_over_a_reconnect() {
    use_test_runtime();
    let (_server, [client]) = start_with_proxied_clients().await;
    let mut partitions = partitioner(&client.zk).join("host-1");
    let held = take_partitions(&mut partitions, 6).await;
    client.reconnect().await;
    client.wait_for_replies().await;
    assert!(held.values().all(|partition| partition.is_held()));
    assert!(partitions.next().now_or_never().is_none());
}

#[tokio::test]
async fn an_expired_member_loses_its_items_and_gets_them_again() {
    let (server, [client]) = start_with_proxied_clients().await;
    let mut partitions = partitioner(&client.zk).join("host-1");
    let before = take_partitions(&mut partitions, 6).await;
    client.expire_session(&server).await;
    let after = take_partitions(&mut partitions, 6).await;
    for (item, partition) in before {
        let lost = or_timeout(partition.lost()).await;
        assert!(matches!(lost.reason, LossReason::SessionEnded(_)));
        assert!(after.get(&item).unwrap().token() > partition.token());
    }
}

#[tokio::test]
async fn a_member_without_a_connection_stops_before_another_begins() {
    let server = start_server_on_real_clock().await;
    let ProxiedClient { zk, proxy: _proxy } = ProxiedClient::connect(&server).await;
    let client = ProxiedClient::connect_with_timeout(&server, SHORT_SESSION_TIMEOUT).await;
    let mut isolated = partitioner(&client.zk).join("host-1");
    let of_isolated = take_partitions(&mut isolated, 6).await;
    let mut other = partitioner(&zk).join("host-2");
    let _silence = client.isolate();
    skip_time(SHORT_SESSION_TIMEOUT);
    client.expire_session(&server).await;
    for _ in 0..6 {
        let partition = next_partition(&mut other).await;
        assert!(!of_isolated.get(partition.item()).unwrap().is_held());
    }
}

#[tokio::test]
async fn the_newest_of_two_members_with_one_id_gets_the_items() {
    let (server, old) = start_with_client().await;
    let new = connect_to(&server).await;
    let mut of_old = partitioner(&old).join("host-1");
    let held = take_partitions(&mut of_old, 6).await;
    let mut of_new = partitioner(&new).join("host-1");
    let end = or_timeout(of_old.next()).await.unwrap();
    assert!(matches!(end, Err(Error::Replaced { .. })));
    assert!(or_timeout(of_old.next()).await.is_none());
    assert!(held.values().all(|partition| !partition.is_held()));
    drop(held);
    take_partitions(&mut of_new, 6).await;
}

#[tokio::test]
async fn the_kazoo_layout_has_the_names_and_partitions_of_kazoo() {
    let (_server, zk) = start_with_client().await;
    let lock = LockOptions::default();
    let lock = lock.layout(Layout::Kazoo).parents(Parents::Persistent);
    let options = PartitionerOptions::default().lock(lock);
    let partitioner =
        Partitioner::with_options(&zk, "/p", PARTITIONED_ITEMS, options.settle(Duration::ZERO));
    let mut first = partitioner.join("host-1");
    let mut of_first = take_partitions(&mut first, 6).await;
    let mut second = partitioner.join("host-2");
    let given = drop_recalled_partitions(&mut of_first, 3).await;
    assert!(given.iter().eq(["b", "d", "f"]));
    assert!(take_partitions(&mut second, 3).await.keys().eq(&given));
    let party = zk.children("/p/party").await.unwrap().names;
    let ids = party.iter().map(|name| name.split_once('-').unwrap());
    assert!(ids.clone().all(|(hex, _)| hex.len() == 32));
    let ids = ids.map(|(_, id)| id).collect::<BTreeSet<_>>();
    assert!(ids.iter().eq(&["host-1", "host-2"]));
    let lock = zk.children("/p/locks/a").await.unwrap().names;
    assert!(lock.first().unwrap().ends_with("__lock__0000000000"));
}

/// Records which items are being worked on, and whether two members ever worked on the same item.
#[derive(Default)]
struct DoubleOwnerDetector {
    items_in_progress: Mutex<BTreeSet<String>>,
    collisions: Mutex<Vec<String>>,
}

impl DoubleOwnerDetector {
    async fn hold_partition(&self, partition: PartitionGuard) {
        let item = partition.item().to_owned();
        if !self.items_in_progress.lock().unwrap().insert(item.clone()) {
            self.collisions.lock().unwrap().push(item.clone());
        }
        partition.lost().await;
        self.items_in_progress.lock().unwrap().remove(&item);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_item_has_one_worker_while_members_come_and_go() {
    let server = start_server().await;
    let workers = Arc::new(DoubleOwnerDetector::default());
    let clients = ProxiedClient::connect_many::<4>(&server).await;
    let join = |member: usize| {
        let mut partitions = partitioner(&clients[member].zk).join(&format!("host-{member}"));
        let workers = Arc::clone(&workers);
        AbortOnDropHandle::new(tokio::spawn(async move {
            while let Some(partition) = partitions.next().await {
                let (partition, workers) = (partition.unwrap(), Arc::clone(&workers));
                tokio::spawn(async move { workers.hold_partition(partition).await });
            }
        }))
    };
    let mut members = (0..4).map(|member| Some(join(member))).collect::<Vec<_>>();
    for step in 0..24 {
        let member = step % 4;
        match step % 3 {
            0 => clients[member].proxy.cut_connections(),
            _ => members[member] = members[member].is_none().then(|| join(member)),
        }
        or_timeout(clients[(member + 1) % 4].zk.sync("/"))
            .await
            .unwrap();
    }
    members[0].get_or_insert_with(|| join(0));
    let is_complete = async {
        while workers.items_in_progress.lock().unwrap().len() < PARTITIONED_ITEMS.len() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    or_timeout(is_complete).await;
    assert!(workers.collisions.lock().unwrap().is_empty());
}

fn task_pool(zk: &Handle) -> TaskPool {
    TaskPool::with_options(zk, "/t", TaskPoolOptions::default().settle(Duration::ZERO))
}

async fn next_task(tasks: &mut Tasks) -> TaskGuard {
    or_timeout(tasks.next()).await.unwrap().unwrap()
}

#[tokio::test]
async fn a_standby_continues_where_a_failed_worker_has_stopped() {
    let server = start_server_on_real_clock().await;
    let ProxiedClient { zk, proxy: _proxy } = ProxiedClient::connect(&server).await;
    for standby in [Standby::Cold, Standby::Warm, Standby::Hot] {
        let task = Task::new("copy").standby(standby);
        task_pool(&zk).publish("a", &task).await.unwrap();
        let client = ProxiedClient::connect_with_timeout(&server, SHORT_SESSION_TIMEOUT).await;
        let mut failing = task_pool(&client.zk).join("host-1");
        let failed = next_task(&mut failing).await;
        assert_eq!(failed.name(), "a");
        assert_eq!(failed.task(), &task);
        assert_eq!(&**failed.position(), &b""[..]);
        or_timeout(failed.save("6")).await.unwrap();
        or_timeout(failed.save("7")).await.unwrap();

        let mut other = task_pool(&zk).join("host-2");
        let silence = client.isolate();
        skip_time(SHORT_SESSION_TIMEOUT);
        client.expire_session(&server).await;
        let next = next_task(&mut other).await;
        assert!(!failed.is_held(), "two workers have the task");
        assert_eq!(&**next.position(), b"7");
        assert!(next.token() > failed.token());

        drop((silence, failing));
        assert_term_lost(&or_timeout(failed.save("8")).await);
        assert_eq!(zk.get("/t/progress/a").await.unwrap().data, "7");
        drop((next, other));
        task_pool(&zk).remove("a").await.unwrap();
    }
}

#[tokio::test]
async fn only_a_task_with_a_standby_moves_without_waiting_for_settle() {
    let (server, zk) = start_with_client().await;
    let pool = task_pool(&zk);
    for (name, standby) in [
        ("cold", Standby::Cold),
        ("warm", Standby::Warm),
        ("hot", Standby::Hot),
    ] {
        pool.publish(name, &Task::new("").standby(standby))
            .await
            .unwrap();
    }
    // The worker ignores the recalls, so it has all tasks until its session ends.
    let client = ProxiedClient::connect(&server).await;
    let mut tasks = task_pool(&client.zk).join("host-1");
    let mut guards = Vec::new();
    for _ in 0..3 {
        guards.push(next_task(&mut tasks).await);
    }
    let slow = TaskPool::with_options(&zk, "/t", TaskPoolOptions::default().settle(HOUR));
    let mut standby = slow.join("host-2");
    or_timeout(wait_until_fresh(&standby, &zk)).await;
    let status = pool.status().await.unwrap();
    assert!(
        status.iter().skip(1).all(|task| task.standby == ["host-2"]),
        "{status:?}"
    );

    let _outage = client.isolate();
    client.expire_session(&server).await;
    let taken = [next_task(&mut standby).await, next_task(&mut standby).await];
    let names: BTreeSet<_> = taken.iter().map(|task| task.name()).collect();
    assert_eq!(names, BTreeSet::from(["hot", "warm"]));
    assert_eq!(pool.status().await.unwrap()[0].worker, None);
}

#[tokio::test]
async fn a_member_does_not_queue_behind_its_own_recalled_guard() {
    let (_server, zk) = start_with_client().await;
    let pool = task_pool(&zk);
    pool.publish("a", &Task::new("")).await.unwrap();
    let mut tasks = pool.join("host-1");
    let recalled = next_task(&mut tasks).await;
    pool.pause("a").await.unwrap();
    or_timeout(recalled.lost()).await;
    pool.resume("a").await.unwrap();

    // The guard of a later task shows that the member has divided the tasks again.
    pool.publish("b", &Task::new("")).await.unwrap();
    let _later = next_task(&mut tasks).await;
    assert_eq!(zk.children("/t/workers/a").await.unwrap().names.len(), 1);
    drop(recalled);
    assert_eq!(next_task(&mut tasks).await.name(), "a");
}

#[tokio::test]
async fn a_task_that_moves_away_and_back_keeps_its_backoff() {
    let (_server, zk) = start_with_client().await;
    let pool = task_pool(&zk);
    for name in ["endless", "short"] {
        pool.publish(name, &Task::new("")).await.unwrap();
    }
    let (sender, mut starts) = mpsc::unbounded_channel();
    let handler = |task: TaskGuard, sender: mpsc::UnboundedSender<_>| async move {
        match task.name() {
            "short" => sender.send(tokio::time::Instant::now())?,
            _ => task.stopping().await,
        }
        Ok(())
    };
    let shutdown = async {
        // The backoff doubles from 50 ms, so it is 800 ms after the fifth start.
        for _ in 0..4 {
            or_timeout(starts.recv()).await;
        }
        let fifth = or_timeout(starts.recv()).await.unwrap();
        let mut other = pool.join("host-2");
        let moved = next_task(&mut other).await;
        assert_eq!(moved.name(), "short");
        drop((other, moved));
        let sixth = or_timeout(starts.recv()).await.unwrap();
        assert!(sixth - fifth >= Duration::from_millis(800));
    };
    let running = pool.run("host-1", shutdown, |task| handler(task, sender.clone()));
    running.await.unwrap();
}

/// Waits until a member has joined, and has read all znodes.
async fn wait_until_fresh(tasks: &Tasks, zk: &Handle) {
    while tasks.is_stale() {
        zk.sync("/t").await.unwrap();
    }
}

#[tokio::test]
async fn a_worker_that_does_not_know_of_its_loss_cannot_save() {
    let (_server, zk) = start_with_client().await;
    task_pool(&zk).publish("a", &Task::new("")).await.unwrap();
    let task = next_task(&mut task_pool(&zk).join("host-1")).await;
    or_timeout(task.save("1")).await.unwrap();
    zk.delete(task.path()).await.unwrap();
    assert_term_lost(&or_timeout(task.save("2")).await);
    let record = task.record(zk.txn(), "2");
    assert_term_lost(&or_timeout(record).await);
    assert_eq!(zk.get("/t/progress/a").await.unwrap().data, "1");
}

#[tokio::test]
async fn a_task_that_is_changed_paused_or_removed_is_recalled() {
    let (_server, zk) = start_with_client().await;
    let pool = task_pool(&zk);
    let mut tasks = pool.join("host-1");
    pool.publish("a", &Task::new("1")).await.unwrap();
    let first = next_task(&mut tasks).await;

    pool.publish("a", &Task::new("2")).await.unwrap();
    assert_eq!(or_timeout(first.lost()).await.reason, LossReason::Recalled);
    or_timeout(first.save("last step")).await.unwrap();
    drop(first);
    let second = next_task(&mut tasks).await;
    assert_eq!(second.task().data, "2");
    assert_eq!(&**second.position(), b"last step");

    pool.publish("a", &Task::new("2").paused(true))
        .await
        .unwrap();
    assert_eq!(or_timeout(second.lost()).await.reason, LossReason::Recalled);
    drop(second);
    pool.publish("b", &Task::new("")).await.unwrap();
    let other = next_task(&mut tasks).await;
    assert_eq!(other.name(), "b", "a is paused");

    pool.resume("a").await.unwrap();
    let third = next_task(&mut tasks).await;
    assert_eq!(third.name(), "a");
    assert_eq!(&**third.position(), &b"last step"[..]);
    pool.remove("a").await.unwrap();
    assert_eq!(or_timeout(third.lost()).await.reason, LossReason::Recalled);
    assert_term_lost(&or_timeout(third.save("")).await);
    assert!(zk.exists("/t/progress/a").await.unwrap().is_none());
}

/// Keeps all tasks of a member until they are lost.
fn hold_tasks(mut tasks: Tasks) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(async move {
        while let Some(task) = tasks.next().await {
            let task = task.unwrap();
            tokio::spawn(async move { task.lost().await });
        }
    }))
}

#[tokio::test]
async fn the_standby_setting_determines_which_members_stand_by() {
    let (_server, zk) = start_with_client().await;
    let pool = task_pool(&zk);
    for (name, standby) in [
        ("a", Standby::Cold),
        ("b", Standby::Warm),
        ("c", Standby::Hot),
    ] {
        pool.publish(name, &Task::new("").standby(standby))
            .await
            .unwrap();
    }
    let members = ["host-1", "host-2", "host-3"];
    let _working = members.map(|id| hold_tasks(pool.join(id)));
    let is_complete = async {
        loop {
            let status = pool.status().await.unwrap();
            let standby = status
                .iter()
                .map(|task| task.standby.len())
                .collect::<Vec<_>>();
            let workers = status.iter().filter_map(|task| task.worker.as_deref());
            if standby == [0, 1, 2] && workers.collect::<BTreeSet<_>>().iter().eq(&members) {
                return;
            }
        }
    };
    or_timeout(is_complete).await;
}

/// Creates a znode for each step. Returns an error if a step was already done.
async fn run_task_steps(zk: &Handle, task: &TaskGuard, steps: usize) -> Result<(), String> {
    let position = std::str::from_utf8(task.position()).unwrap();
    let mut step = position.parse::<usize>().unwrap_or(0);
    while step < steps {
        let done = zk.txn().create(format!("/out/{step}"), "");
        match task.record(done, (step + 1).to_string()).await {
            Ok(()) => step += 1,
            Err(error) if error.kind() == Some(&ErrorKind::NodeExists) => {
                return Err(format!("step {step} was done twice"));
            }
            Err(_) => break,
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_step_is_done_once_while_workers_fail() {
    const STEPS: usize = 300;
    let (server, zk) = start_with_client().await;
    zk.create("/out", "").await.unwrap();
    let task = Task::new("").standby(Standby::Warm);
    task_pool(&zk).publish("a", &task).await.unwrap();
    let (errors, mut failed) = mpsc::unbounded_channel();
    let (mut clients, mut working) = (Vec::new(), Vec::new());
    for member in 0..3 {
        let client = ProxiedClient::connect(&server).await;
        let mut tasks = task_pool(&client.zk).join(&format!("host-{member}"));
        let (zk, errors) = (client.zk.clone(), errors.clone());
        working.push(AbortOnDropHandle::new(tokio::spawn(async move {
            while let Some(task) = tasks.next().await {
                let task = task.unwrap();
                if let Ok(Err(error)) = task.run(run_task_steps(&zk, &task, STEPS)).await {
                    errors.send(error).unwrap();
                }
            }
        })));
        clients.push(client);
    }
    let fail = async {
        for step in (0..STEPS).step_by(20) {
            zk.wait_until_created(format!("/out/{step}")).await.unwrap();
            let client = &clients[step / 20 % 3];
            if step % 40 == 0 {
                client.proxy.cut_connections();
            } else {
                let session = client.zk.session().id();
                server.expire_session(session).await.unwrap_or_default();
            }
        }
        zk.wait_until_created(format!("/out/{}", STEPS - 1))
            .await
            .unwrap();
    };
    or_timeout(fail).await;
    assert_eq!(failed.try_recv().ok(), None);
    assert_eq!(zk.children("/out").await.unwrap().names.len(), STEPS);
}

fn lease(zk: &Handle, id: &str) -> TimeLease {
    lease_for(zk, id, HOUR)
}

fn lease_for(zk: &Handle, id: &str, duration: Duration) -> TimeLease {
    let options = TimeLeaseOptions::default().skew(Duration::ZERO);
    TimeLease::with_options(zk, "/l", id, duration, options)
}

const HOUR: Duration = Duration::from_secs(3_600);

#[tokio::test]
async fn a_time_lease_belongs_to_one_client_until_its_end() {
    let server = start_server_on_real_clock().await;
    let ProxiedClient { zk, proxy: _proxy } = ProxiedClient::connect(&server).await;
    let (first, second) = (lease(&zk, "host-1"), lease(&zk, "host-2"));
    let long = first.try_acquire().await.unwrap().unwrap();
    assert!(second.try_acquire().await.unwrap().is_none());
    // The first guard is still valid, so a shorter renewal must not free the lease earlier.
    let record = read_kazoo_fields(&zk, long.path()).await;
    let short = lease_for(&zk, "host-1", HOUR / 6);
    let short = short.try_acquire().await.unwrap().unwrap();
    assert_eq!(read_kazoo_fields(&zk, long.path()).await, record);
    skip_time(HOUR / 6);
    assert_eq!(or_timeout(short.lost()).await.reason, LossReason::TimedOut);
    assert!(long.is_held() && second.try_acquire().await.unwrap().is_none());
    first.acquire().await.unwrap().release().await.unwrap();
    assert_eq!(or_timeout(long.lost()).await.reason, LossReason::Removed);

    // This lease ends before the reply. Its record ends with the next full second.
    let shortest = lease_for(&zk, "host-1", Duration::from_nanos(1));
    assert_term_lost(&shortest.try_acquire().await);
    let other = or_timeout(second.acquire()).await.unwrap();
    assert!(other.token() > short.token());
    let late = short.fence(zk.txn()).create("/late", "");
    assert_eq!(late.await.unwrap_err().kind(), ErrorKind::BadVersion);

    // A client that restarts with the same id still has its lease.
    drop(other);
    assert!(first.try_acquire().await.unwrap().is_none());
    let again = second.try_acquire().await.unwrap().unwrap();
    let released = again.observe();
    again.release().await.unwrap();
    assert!(!released.is_held());
    let last = first.try_acquire().await.unwrap().unwrap();
    assert!(last.token() > released.token());
    let late = released.fence(zk.txn()).create("/late", "");
    assert_eq!(late.await.unwrap_err().kind(), ErrorKind::BadVersion);
}

#[tokio::test]
async fn a_time_lease_outlasts_the_session_of_its_holder() {
    let (server, [client]) = start_with_proxied_clients().await;
    let held = lease(&client.zk, "host-1").try_acquire().await.unwrap();
    let held = held.unwrap();
    let session = client.expire_session(&server).await;
    next_session(&client.zk, &session).await;
    assert!(held.is_held());
    let zk = connect_to(&server).await;
    assert!(lease(&zk, "host-2").try_acquire().await.unwrap().is_none());
    or_timeout(held.release()).await.unwrap();
    assert!(lease(&zk, "host-2").try_acquire().await.unwrap().is_some());
}

#[zk_testkit::test(check_leaks)]
async fn the_count_limits_the_holders_of_a_time_lease(zk: Client) {
    let options = TimeLeaseOptions::default().count(2);
    let lease = |id: &str| TimeLease::with_options(&zk, "/l", id, HOUR, options.clone());
    let first = lease("host-1").try_acquire().await.unwrap().unwrap();
    let second = lease("host-2").try_acquire().await.unwrap().unwrap();
    assert!(lease("host-3").try_acquire().await.unwrap().is_none());
    assert_eq!(first.path(), "/l/0/lease_holder");
    first.release().await.unwrap();
    let renewed = lease("host-2").try_acquire().await.unwrap().unwrap();
    assert_eq!(renewed.path(), second.path());
    assert!(lease("host-3").try_acquire().await.unwrap().is_some());
    zk.delete_all("/l").await.unwrap();
}

async fn next_proposal(proposals: &mut Proposals) -> Proposal {
    or_timeout(proposals.next()).await.unwrap().unwrap()
}

async fn wait_for_vote(zk: &Handle, id: &str, site: &str) {
    let path = format!("/c/txns/{id}/{site}");
    or_timeout(async { while zk.get(&*path).await.unwrap().data.is_empty() {} }).await;
}

#[tokio::test]
async fn a_change_is_committed_if_all_sites_vote_for_it() {
    let (_server, zk) = start_with_client().await;
    let commit = TwoPhaseCommit::new(&zk, "/c");
    let (mut a, mut b) = (commit.join("a"), commit.join("b"));
    for (vote_of_b, decision) in [(true, Decision::Commit), (false, Decision::Abort)] {
        let answer = async {
            let (a, b) = (next_proposal(&mut a).await, next_proposal(&mut b).await);
            assert_eq!((&a.data()[..], a.id()), (&b"x"[..], b.id()));
            let vote_later = async {
                wait_for_vote(&zk, b.id(), "a").await;
                or_timeout(b.vote(vote_of_b)).await
            };
            let votes = tokio::join!(or_timeout(a.vote(true)), vote_later);
            assert_eq!((votes.0.unwrap(), votes.1.unwrap()), (decision, decision));
            a.done().await.unwrap();
            b.done().await.unwrap();
        };
        let (decided, ()) = tokio::join!(or_timeout(commit.propose("x", ["a", "b"])), answer);
        assert_eq!(decided.unwrap(), decision);
        assert!(zk.children("/c/inbox/a").await.unwrap().names.is_empty());
    }
    let nobody = commit.propose("x", [""; 0]).await;
    assert!(matches!(nobody, Err(Error::InvalidArgument { .. })));
}

#[tokio::test]
async fn a_site_that_does_not_vote_in_time_aborts_the_change() {
    let (_server, zk) = start_with_client().await;
    let options = CommitOptions::default().timeout(Duration::from_millis(200));
    let commit = TwoPhaseCommit::with_options(&zk, "/c", options);
    let decided = or_timeout(commit.propose("x", ["a"])).await;
    assert_eq!(decided.unwrap(), Decision::Abort);
    let late = next_proposal(&mut commit.join("a")).await;
    // The stream was dropped, which recalls the proposal. The proposal keeps the site.
    or_timeout(late.ended()).await;
    assert_term_lost(&or_timeout(late.vote(true)).await);
    assert!(zk.exists(late.path()).await.unwrap().is_some());
    drop(late);
    let mut proposals = commit.join("a");
    let late = next_proposal(&mut proposals).await;
    assert_eq!(or_timeout(late.vote(true)).await.unwrap(), Decision::Abort);
}

#[tokio::test]
async fn the_sites_decide_if_the_proposer_has_failed() {
    let (_server, zk) = start_with_client().await;
    let unhurried = TwoPhaseCommit::new(&zk, "/c");
    let options = CommitOptions::default().timeout(Duration::from_millis(200));
    let mut a = unhurried.join("a");
    let mut b = TwoPhaseCommit::with_options(&zk, "/c", options).join("b");
    let proposer = unhurried.clone();
    let proposer = tokio::spawn(async move { proposer.propose("x", ["a", "b"]).await });
    let (a, b) = (next_proposal(&mut a).await, next_proposal(&mut b).await);
    proposer.abort();
    assert!(proposer.await.unwrap_err().is_cancelled());
    let id = a.id().to_owned();
    let vote_of_a = tokio::spawn(async move { a.vote(true).await });
    wait_for_vote(&zk, &id, "a").await;
    assert_eq!(or_timeout(b.vote(true)).await.unwrap(), Decision::Commit);
    assert_eq!(or_timeout(vote_of_a).await.unwrap(), Ok(Decision::Commit));
}

#[tokio::test]
async fn a_vote_stands_when_another_client_takes_over_the_site() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let commit = TwoPhaseCommit::new(&zk, "/c");
    let mut failing = TwoPhaseCommit::new(&client.zk, "/c").join("a");
    let proposer = commit.clone();
    let proposer = tokio::spawn(async move { proposer.propose("x", ["a", "b"]).await });
    let before = next_proposal(&mut failing).await;
    let id = before.id().to_owned();
    let voting = AbortOnDropHandle::new(tokio::spawn(async move { before.vote(true).await }));
    wait_for_vote(&zk, &id, "a").await;
    drop((voting, failing));

    let mut next = commit.join("a");
    let after = next_proposal(&mut next).await;
    assert_eq!(after.id(), id);
    let mut b = commit.join("b");
    let of_b = next_proposal(&mut b).await;
    let votes = tokio::join!(or_timeout(after.vote(false)), or_timeout(of_b.vote(true)));
    assert_eq!(votes.0.unwrap(), Decision::Commit);
    assert_eq!(votes.1.unwrap(), Decision::Commit);
    assert_eq!(or_timeout(proposer).await.unwrap(), Ok(Decision::Commit));
}

#[tokio::test]
async fn a_finished_proposal_is_not_announced_again_after_a_lost_reply() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let directories = ["/c/txns", "/c/inbox/a"];
    let empty = async || {
        for directory in directories {
            zk.ensure(directory).await.unwrap();
            zk.delete_all(directory).await.unwrap();
            zk.ensure(directory).await.unwrap();
        }
    };
    empty().await;
    let propose = async {
        let decision = TwoPhaseCommit::new(&client.zk, "/c")
            .propose("", ["a"])
            .await;
        assert!(
            decision.is_err(),
            "the decision is gone, but got {decision:?}"
        );
        Ok(())
    };
    client.lose_reply_to(propose, empty()).await;
    assert_eq!(zk.children("/c/inbox/a").await.unwrap().names, [""; 0]);
}

#[tokio::test]
async fn a_publication_whose_reply_is_lost_does_not_revive_a_removed_task() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let (own, other) = (TaskPool::new(&client.zk, "/p"), TaskPool::new(&zk, "/p"));
    other.publish("t", &Task::new("1")).await.unwrap();
    let remove = async { other.remove("t").await.unwrap() };
    client
        .lose_reply_to(own.publish("t", &Task::new("2")), remove)
        .await;
    assert_eq!(other.task("t").await.unwrap(), None);
}

#[tokio::test]
async fn a_task_that_is_removed_and_published_again_is_recalled() {
    let (_server, zk) = start_with_client().await;
    let pool = TaskPool::new(&zk, "/p");
    pool.publish("t", &Task::new("1")).await.unwrap();
    let mut tasks = pool.join("a");
    let guard = or_timeout(tasks.next()).await.unwrap().unwrap();
    pool.remove("t").await.unwrap();
    pool.publish("t", &Task::new("1")).await.unwrap();
    or_timeout(guard.lost()).await;
}

#[tokio::test]
async fn a_member_gets_its_task_after_many_lost_connections() {
    let (_server, [client]) = start_with_proxied_clients().await;
    let pool = TaskPool::new(&client.zk, "/p");
    pool.publish("t", &Task::new("1")).await.unwrap();
    let _faults = [(); 10].map(|()| client.proxy.drop_request(zk_testkit::OpCode::MULTI));
    drop(or_timeout(pool.join("a").next()).await.unwrap().unwrap());
}

#[tokio::test]
async fn a_new_version_of_a_task_keeps_its_pause() {
    let (_server, zk) = start_with_client().await;
    let pool = TaskPool::new(&zk, "/pool");
    let publish = async |data: &str| {
        pool.publish("a", &Task::new(data)).await.unwrap();
        pool.task("a").await.unwrap().unwrap()
    };
    assert_eq!(publish("1").await, Task::new("1"));
    assert_eq!(pool.pause("a").await, Ok(true));
    assert_eq!(publish("2").await, Task::new("2").paused(true));
    assert_eq!(pool.resume("a").await, Ok(true));
    assert_eq!(publish("3").await, Task::new("3"));

    // The pause belongs to the task, and not to its name.
    assert_eq!(pool.pause("a").await, Ok(true));
    pool.remove("a").await.unwrap();
    assert_eq!(publish("4").await, Task::new("4"));
}

/// Each request of `pause` is delayed in turn, while another client removes the task and publishes
/// another one, whose znode has the same version.
#[tokio::test]
async fn a_late_pause_does_not_recreate_a_removed_task() {
    use_test_runtime();
    let (_server, zk, client) = start_direct_and_proxied().await;
    let (own, other) = (TaskPool::new(&client.zk, "/p"), TaskPool::new(&zk, "/p"));
    for steps in 0.. {
        let name = steps.to_string();
        other.publish(&name, &Task::new("old")).await.unwrap();
        let replace = async {
            other.remove(&name).await.unwrap();
            other.publish(&name, &Task::new("new")).await.unwrap();
        };
        let mut pause = std::pin::pin!(own.pause(&name));
        let delayed = client.delay_nth_request(steps, pause.as_mut(), replace);
        let Some(()) = delayed.await else {
            break;
        };
        or_timeout(pause).await.unwrap();
        let task = other.task(&name).await.unwrap().unwrap();
        assert_eq!(task.paused(false), Task::new("new"), "step {steps}");
    }
}

#[track_caller]
fn assert_invalid<T>(result: zk_recipes::Result<T>, argument: &str) {
    let error = result.err().unwrap();
    assert!(
        matches!(error, Error::InvalidArgument { name, .. } if name == argument),
        "{error}"
    );
}

#[zk_testkit::test(check_leaks)]
async fn invalid_arguments_are_named_and_create_no_znode(zk: Client) {
    let (pool, commit) = (task_pool(&zk), TwoPhaseCommit::new(&zk, "/c"));
    for name in ["prod/host-2", "", "..", ".zk-keep"] {
        let mut member = partitioner(&zk).join(name);
        assert_invalid(member.next().await.unwrap(), "id");
        assert!(member.is_stale() && member.next().await.is_none());
        let mut member = Partitioner::new(&zk, "/p", [name]).join("a");
        assert_invalid(member.next().await.unwrap(), "item");
        assert_invalid(pool.join(name).next().await.unwrap(), "id");
        assert_invalid(pool.publish(name, &Task::new("")).await, "name");
        assert_invalid(pool.remove(name).await, "name");
        assert_invalid(commit.propose("", ["a", name]).await, "site");
        assert_invalid(commit.join(name).next().await.unwrap(), "site");
        assert_invalid(TaskPool::new(&zk, name).status().await, "path");
    }
    for duration in [Duration::ZERO, Duration::MAX] {
        assert_invalid(lease_for(&zk, "a", duration).acquire().await, "duration");
    }
    assert_eq!(zk.exists("/c").await.unwrap(), None);
}

#[tokio::test]
async fn running_tasks_stay_when_tasks_are_added_or_resumed() {
    let (_server, zk) = start_with_client().await;
    let pool = task_pool(&zk);
    let mut members = futures::stream::select_all(["a", "b", "c"].map(|id| pool.join(id)));
    for id in ["a", "b", "c"] {
        or_timeout(zk.wait_until_created(format!("/t/members/{id}")))
            .await
            .unwrap();
    }
    or_timeout(async {
        while members.iter().any(Tasks::is_stale) {
            zk.sync("/").await.unwrap();
        }
    })
    .await;
    let mut running = Vec::new();
    for name in (0..12).rev().map(|number| number.to_string()) {
        let task = Task::new("").paused(running.len() % 2 == 0);
        pool.publish(&name, &task).await.unwrap();
        assert!(pool.resume(&name).await.unwrap());
        let guard = or_timeout(members.next()).await.unwrap().unwrap();
        assert_eq!(guard.name(), name);
        running.push(guard);
    }
    assert!(running.iter().all(|guard| guard.is_held()));
}

#[tokio::test]
async fn a_member_that_does_not_read_its_stream_gives_items_back() {
    let (_server, zk) = start_with_client().await;
    zk.ensure("/p/party/not-a-member").await.unwrap();
    let _unread = partitioner(&zk).join("host-1");
    for item in PARTITIONED_ITEMS {
        or_timeout(zk.wait_until_created(format!("/p/locks/{item}")))
            .await
            .unwrap();
    }
    take_partitions(&mut partitioner(&zk).join("host-2"), 3).await;
}

#[tokio::test]
async fn a_forbidden_item_stops_no_other_item_and_is_tried_again() {
    let (_server, zk) = start_with_client().await;
    zk.ensure("/p/locks/a").await.unwrap();
    zk.set_acl("/p/locks/a", [Acl::new(Perms::ADMIN, Id::anyone())])
        .await
        .unwrap();
    let mut member = partitioner(&zk).join("host-1");
    let _others = take_partitions(&mut member, 5).await;
    or_timeout(async {
        while !member.is_stale() {
            zk.sync("/").await.unwrap();
        }
    })
    .await;
    zk.set_acl("/p/locks/a", [Acl::open()]).await.unwrap();
    assert_eq!(next_partition(&mut member).await.item(), "a");
}

#[tokio::test]
async fn a_failing_item_moves_alone_and_returns_when_the_decline_expires() {
    let server = start_server_on_real_clock().await;
    let ProxiedClient { zk, proxy: _proxy } = ProxiedClient::connect(&server).await;
    let mut first = partitioner(&zk).join("host-1");
    let mut of_first = take_partitions(&mut first, 6).await;
    let mut second = partitioner(&zk).join("host-2");
    drop_recalled_partitions(&mut of_first, 3).await;
    let of_second = take_partitions(&mut second, 3).await;

    let (item, failed) = of_first.pop_first().unwrap();
    drop(failed);
    for _ in 0..2 {
        assert_eq!(next_partition(&mut first).await.item(), item);
    }
    let moved = next_partition(&mut second).await;
    assert_eq!(moved.item(), item);

    skip_time(Duration::from_secs(90));
    assert_eq!(or_timeout(moved.lost()).await.reason, LossReason::Recalled);
    drop(moved);
    assert_eq!(next_partition(&mut first).await.item(), item);
    let mut healthy = of_first.values().chain(of_second.values());
    assert!(healthy.all(|partition| partition.is_held()));
}

#[tokio::test]
async fn the_removal_of_a_task_keeps_the_data_of_the_directory() {
    let (_server, zk) = start_with_client().await;
    let pool = task_pool(&zk);
    pool.publish("a", &Task::new("x")).await.unwrap();
    zk.set("/t/tasks", "a remark").await.unwrap();
    pool.remove("a").await.unwrap();
    let directory = zk.get("/t/tasks").await.unwrap();
    assert_eq!(directory.data, "a remark");
    assert_eq!(directory.stat.num_children, 0);
}

#[tokio::test]
async fn a_change_of_a_task_keeps_unknown_fields() {
    let (_server, zk) = start_with_client().await;
    let pool = task_pool(&zk);
    zk.ensure("/t/tasks").await.unwrap();
    zk.create("/t/tasks/a", r#"{"z": 1.50, "data": "x"} "#)
        .await
        .unwrap();
    assert!(pool.pause("a").await.unwrap() && !pool.pause("b").await.unwrap());
    pool.publish("a", &Task::new("y")).await.unwrap();
    let expected = r#"{"z": 1.50, "data": "y","paused":true,"standby":"cold"} "#;
    assert_eq!(zk.get("/t/tasks/a").await.unwrap().data, expected);
}

#[tokio::test]
async fn a_dropped_proposal_returns_after_a_growing_pause() {
    let (_server, zk) = start_with_client().await;
    let options = CommitOptions::default()
        .timeout(Duration::MAX)
        .max_pending_proposals(2);
    let commit = TwoPhaseCommit::with_options(&zk, "/c", options);
    zk.ensure("/c/txns/corrupt/a").await.unwrap();
    zk.ensure("/c/inbox/a/corrupt").await.unwrap();
    let mut proposals = commit.join("a");
    let site = async {
        let mut proposal = next_proposal(&mut proposals).await;
        for pause_ms in [50, 100] {
            assert_eq!(proposal.vote(true).await, Ok(Decision::Commit));
            let pause = tokio::time::sleep(Duration::from_millis(pause_ms));
            drop(proposal);
            proposal = next_proposal(&mut proposals).await;
            assert!(pause.deadline() <= tokio::time::sleep(Duration::ZERO).deadline());
        }
        assert_eq!(commit.propose("too many", ["a"]).await, Ok(Decision::Abort));
        proposal.done().await
    };
    or_timeout(futures::future::try_join(commit.propose("x", ["a"]), site))
        .await
        .unwrap();
}

/// Reads the record of a lease, without the field that names its last write.
async fn read_kazoo_fields(zk: &Client, path: &str) -> serde_json::Value {
    let data = zk.get(path).await.unwrap().data;
    let mut record: serde_json::Value = serde_json::from_slice(&data).unwrap();
    record.as_object_mut().unwrap().remove("zk_write");
    record
}

#[tokio::test]
async fn a_time_lease_waits_for_no_lock_and_spares_the_record_of_another_client() {
    let (_server, zk) = start_with_client().await;
    let first = lease(&zk, "a").acquire().await.unwrap();
    let record = r#"{"version": 1, "holder": "b", "end": "9999-01-01T00:00:00", "z": 1}"#;
    zk.txn()
        .delete(first.path())
        .create(first.path(), record)
        .await
        .unwrap();
    assert_eq!(or_timeout(first.lost()).await.reason, LossReason::Removed);
    first.release().await.unwrap();

    let stalled = zk.create("/l/0d31d2f43f434d0b8f071e5b41a1d0a7__lock__", "");
    stalled.ephemeral().sequential().await.unwrap();
    let renewed = or_timeout(lease(&zk, "b").try_acquire()).await.unwrap();
    renewed.unwrap().release().await.unwrap();
    let released: serde_json::Value =
        serde_json::from_str(&record.replace("9999", "1970")).unwrap();
    assert_eq!(read_kazoo_fields(&zk, "/l/lease_holder").await, released);
    assert!(
        or_timeout(lease(&zk, "a").try_acquire())
            .await
            .unwrap()
            .is_none()
    );
}
