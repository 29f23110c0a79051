//! The round trips, requests and bytes of calls that handle many znodes.

use std::pin::pin;
use std::time::Duration;

use futures::future::{join, join_all};
use zk_client::{Client, ClientBuilder, Txn};
use zk_recipes::__private::estimate_job_stats;
use zk_recipes::job_queue::JobState;
use zk_recipes::tasks::Decision;
use zk_recipes::{
    ChildrenCache, ConfigStore, DoubleBarrier, JobQueue, Registry, TaskPool, TwoPhaseCommit,
};
use zk_testkit::{Direction, OpCode, TestServer};

use crate::cache::forbid_reading;
use crate::common::clock::{freeze_clock, skip_time, start_server_on_real_clock};
use crate::common::{
    ProxiedClient, client_builder, connect_to, or_timeout, run_until_blocked,
    start_direct_and_proxied, use_test_runtime,
};
use crate::extensions::body_bytes;

async fn count_rounds<T>(client: &ProxiedClient, work: impl Future<Output = T>) -> (T, usize) {
    or_timeout(client.proxy.count_rounds(&client.zk, work)).await
}

fn count_bytes(client: &ProxiedClient) -> usize {
    client.proxy.frames().iter().map(body_bytes).sum()
}

/// Creates the children in one transaction.
async fn create_all(zk: &Client, parent: &str, names: impl Iterator<Item = String>, data: &str) {
    zk.ensure(parent).await.unwrap();
    let paths = names.map(|name| format!("{parent}/{name}"));
    let txn = paths.fold(zk.txn(), |txn, path| txn.create(path, data.to_owned()));
    txn.await.unwrap();
}

fn numbers(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(|number| number.to_string())
}

fn job_id(number: u64) -> String {
    format!("00000000-0000-4000-8000-{number:012}")
}

/// Creates a delayed or dead job for each time.
async fn create_jobs(zk: &Client, directory: &str, times: impl Iterator<Item = u64>) {
    let names = times.map(|time| format!("{time:013}-{time:016x}-{}", job_id(time)));
    create_all(zk, directory, names, r#"{"args":1,"attempts":1}"#).await;
}

#[tokio::test]
async fn a_list_of_dead_letters_does_not_grow_with_the_backlog() {
    let (server, zk, client) = start_direct_and_proxied().await;
    // Two workers can store their dead letters in another order than that of their times.
    create_jobs(&zk, "/jobs/dead", (1..4000).take(20).chain([0])).await;
    create_jobs(&zk, "/jobs/dead", 21..4000).await;
    create_jobs(&zk, "/jobs/delayed", (0..1000).rev()).await;
    zk.ensure("/jobs/ready/foreign").await.unwrap();
    let list_first = async |client: &ProxiedClient, state| {
        let jobs = JobQueue::<u32>::new(&client.zk, "/jobs");
        let records = jobs.list(state, 3).await.unwrap();
        let ids = records.iter().map(|record| record.id.to_string());
        assert_eq!(Vec::from_iter(ids), [0, 1, 2].map(job_id));
    };

    let jobs = JobQueue::<u32>::new(&client.zk, "/jobs");
    let stats = estimate_job_stats(&jobs).await.unwrap();
    assert_eq!([stats.ready, stats.delayed, stats.dead], [0, 1000, 4000]);
    list_first(&client, JobState::Dead).await;
    assert!(count_bytes(&client) < 25_000, "{}", count_bytes(&client));

    list_first(&client, JobState::Delayed).await;
    let without_pages = ProxiedClient::connect_without_extensions(&server).await;
    list_first(&without_pages, JobState::Dead).await;
}

#[tokio::test]
async fn a_retry_or_a_purge_of_all_takes_one_round_of_reads_for_each_batch() {
    use_test_runtime();
    let (_server, zk, client) = start_direct_and_proxied().await;
    create_jobs(&zk, "/jobs/dead", 0..300).await;
    let jobs = JobQueue::<u32>::new(&client.zk, "/jobs");
    // This creates `ready` and the idempotency key.
    let first = jobs.put(&1).await.unwrap();
    assert_eq!(jobs.delete(first).await, Ok(true));

    // A sync, the list, and a read and a commit for each of two batches.
    let retry = jobs.retry_all(JobState::Dead);
    assert_eq!(count_rounds(&client, retry).await, (Ok(300), 6));
    let purge = jobs.purge(JobState::Ready);
    assert_eq!(count_rounds(&client, purge).await, (Ok(300), 6));
}

#[tokio::test]
async fn a_publication_takes_three_rounds_and_the_history_two() {
    use_test_runtime();
    let (_server, _zk, client) = start_direct_and_proxied().await;
    let store = ConfigStore::<u32>::new(&client.zk, "/c");
    for value in 0..110 {
        store.publish(&value).await.unwrap();
    }
    assert_eq!(
        count_rounds(&client, store.publish(&110)).await,
        (Ok(()), 3)
    );
    let (history, rounds) = count_rounds(&client, store.history()).await;
    let values = history.unwrap().into_iter().map(|old| old.value.unwrap());
    assert!(values.eq(11..=110));
    assert_eq!(rounds, 2);
    assert_eq!(count_rounds(&client, store.get()).await, (Ok(Some(110)), 1));
}

/// The servers refuse the first sync, but answer the reads that were sent behind it.
#[tokio::test]
async fn a_publisher_repeats_the_reads_that_have_overtaken_its_sync() {
    use_test_runtime();
    let (_server, zk, client) = start_direct_and_proxied().await;
    let other = ConfigStore::<u32>::new(&zk, "/c");
    other.publish(&1).await.unwrap();
    let own = ConfigStore::<u32>::new(&client.zk, "/c");
    let throttled = zk_proto::ErrorCode::THROTTLED_OP;
    let _refusal = client.proxy.inject_error(OpCode::SYNC, throttled);
    let mut publish = pin!(own.publish(&3));
    assert!(futures::poll!(&mut publish).is_pending());
    client.zk.exists("/").await.unwrap();

    other.stage(&2, 0.5).await.unwrap();
    or_timeout(publish).await.unwrap();
    assert_eq!(zk.exists("/c/staged").await, Ok(None));
}

#[tokio::test]
async fn the_tasks_of_a_pool_and_the_instances_of_a_service_are_read_together() {
    use_test_runtime();
    let (_server, zk, client) = start_direct_and_proxied().await;
    let pool = TaskPool::new(&client.zk, "/pool");
    let task = serde_json::to_string(&zk_recipes::tasks::Task::new("x")).unwrap();
    create_all(&zk, "/pool/tasks", numbers(100), &task).await;
    create_all(&zk, "/pool/workers", numbers(100), "").await;
    let workers = numbers(100).map(|task| format!("/pool/workers/{task}/latch-0000000000"));
    let workers = workers.map(|path| zk.create(path, "host").ephemeral());
    workers.fold(zk.txn(), Txn::op).await.unwrap();
    let (statuses, rounds) = count_rounds(&client, pool.status()).await;
    let workers = statuses.unwrap().into_iter().filter_map(|task| task.worker);
    assert_eq!((workers.count(), rounds), (100, 3));

    create_all(&zk, "/services/web", numbers(200), "{}").await;
    let registry: Registry = Registry::new(&client.zk, "/services");
    assert_eq!(count_rounds(&client, registry.instances("web")).await.1, 3);
}

#[tokio::test]
async fn the_rounds_of_a_two_phase_commit_do_not_grow_with_its_sites() {
    use_test_runtime();
    let (_server, _zk, client) = start_direct_and_proxied().await;
    let commit = TwoPhaseCommit::new(&client.zk, "/commit");
    let mut sites = Vec::from_iter(numbers(20).map(|site| commit.join(&site)));
    let mut decide = async || {
        let votes = sites.iter_mut().map(async |site| {
            let proposal = site.next().await.unwrap().unwrap();
            proposal.vote(true).await.unwrap();
            proposal.done().await.unwrap();
        });
        let (decision, _) = join(commit.propose("x", numbers(20)), join_all(votes)).await;
        assert_eq!(decision, Ok(Decision::Commit));
    };
    or_timeout(decide()).await;
    let ((), rounds) = count_rounds(&client, decide()).await;
    assert!(rounds <= 16, "{rounds}");
}

#[tokio::test(start_paused = true)]
async fn only_the_last_member_of_a_barrier_lists_the_members() {
    let _frozen = freeze_clock();
    let server = start_server_on_real_clock().await;
    let client = ProxiedClient::connect(&server).await;
    client.zk.ensure("/barrier").await.unwrap();
    let barrier = DoubleBarrier::new(&client.zk, "/barrier", 30);
    let entered = or_timeout(join_all((0..30).map(|_| barrier.enter()))).await;
    assert!(entered.iter().all(Result::is_ok));
    assert_eq!(client.count_requests(OpCode::GET_CHILDREN2), 1);
}

/// After each step of the first member in turn, a second member arrives and then does nothing.
#[tokio::test]
async fn a_round_begins_if_its_last_member_fails_after_its_arrival() {
    let server = start_server_on_real_clock().await;
    let client = ProxiedClient::connect(&server).await;
    for steps in 0..5 {
        let path = format!("/{steps}");
        client.zk.ensure(format!("{path}/.zk-keep")).await.unwrap();
        let barrier = DoubleBarrier::new(&client.zk, &*path, 2);
        let mut enter = pin!(barrier.enter());
        for _ in 0..steps {
            assert!(futures::poll!(&mut enter).is_pending());
            client.wait_for_replies().await;
        }
        let failed = format!("{path}/0d31d2f43f434d0b8f071e5b41a1d0a7");
        client.zk.create(failed, "").ephemeral().await.unwrap();
        let entered = loop {
            if let Some(entered) = run_until_blocked(&client.zk, &mut enter).await {
                break entered;
            }
            skip_time(Duration::from_secs(30));
        };
        assert!(entered.unwrap().is_held());
    }
}

#[tokio::test]
async fn a_cache_reads_the_znodes_that_have_changed_together_in_batches() {
    use_test_runtime();
    let (_server, zk, client) = start_direct_and_proxied().await;
    zk.ensure("/a").await.unwrap();
    let cache = ChildrenCache::new(&client.zk, "/a");
    or_timeout(cache.ready()).await.unwrap();

    // The cache's first read waits until all events have arrived.
    let held_requests = client.proxy.pause_frames(Direction::ToServer);
    create_all(&zk, "/a", numbers(320), "data").await;
    let created = zk.exists("/a").await.unwrap().unwrap().pzxid;
    drop(held_requests);
    let snapshot = or_timeout(cache.reached(created)).await.unwrap();
    assert_eq!(snapshot.len(), 320);
    let reads = [OpCode::GET_DATA, OpCode::MULTI_READ].map(|op| client.count_requests(op));
    assert!(reads.iter().sum::<usize>() <= 1 + 11, "{reads:?}");
}

#[tokio::test]
async fn a_cache_reads_single_znodes_if_a_batch_exceeds_a_limit_or_has_an_unreadable_one() {
    let strict = TestServer::start_with(|config| config.core.limits.multi_read_ops_max = 1);
    expect_all_changes(&strict.await.unwrap(), client_builder()).await;
    for builder in [client_builder(), client_builder().max_reply_bytes(8192)] {
        expect_all_changes(&TestServer::start().await.unwrap(), builder).await;
    }
}

async fn expect_all_changes(server: &TestServer, builder: ClientBuilder) {
    let zk = connect_to(server).await;
    zk.ensure("/a/secret").await.unwrap();
    let proxy = server.proxy().await.unwrap();
    let reader = builder.servers(proxy.connect_string()).connect();
    let reader = reader.await.unwrap();
    let cache = ChildrenCache::new(&reader, "/a");
    or_timeout(cache.ready()).await.unwrap();

    let held_requests = proxy.pause_frames(Direction::ToServer);
    create_all(&zk, "/a", numbers(40), &"x".repeat(1000)).await;
    let changed = zk.set("/a/secret", "1").await.unwrap().mzxid;
    forbid_reading(&zk, "/a/secret").await;
    drop(held_requests);
    assert_eq!(or_timeout(cache.reached(changed)).await.unwrap().len(), 40);
}

#[tokio::test]
async fn a_question_to_a_queue_shares_its_round_with_a_sync() {
    use_test_runtime();
    let (_server, _zk, client) = start_direct_and_proxied().await;
    let queue = zk_recipes::Queue::new(&client.zk, "/q");
    let jobs = JobQueue::<u32>::new(&client.zk, "/jobs");
    let count_syncs = || client.count_requests(OpCode::SYNC);
    let before = count_syncs();
    assert_eq!(queue.is_empty().await, Ok(true));
    assert_eq!(count_syncs(), before + 1);
    assert_eq!(count_rounds(&client, queue.len()).await, (Ok(0), 1));
    assert_eq!(count_rounds(&client, jobs.stats()).await.1, 1);
}
