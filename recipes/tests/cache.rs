//! Caches: their contents after changes, lost connections, lost replies and expired sessions.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use zk_client::{Acl, Client, ErrorKind, Id, Perms};
use zk_recipes::cache::{CacheOptions, Change, Changes, Snapshot};
use zk_recipes::{ChildrenCache, Error, NodeCache, TreeCache};
use zk_testkit::{OpCode, TestServer};

use crate::common::clock::{skip_time, start_server_on_real_clock};
use crate::common::{
    ProxiedClient, next_session, or_timeout, start_direct_and_proxied, start_with_client,
    start_with_proxied_clients, use_test_runtime,
};

/// Formats a change as text: `+` for created, `~` for changed, `-` for deleted, `=` for complete.
async fn next_change(changes: &mut Changes) -> String {
    match or_timeout(changes.next()).await.unwrap().unwrap() {
        Change::Created(node) => format!("+{} {:?}", node.path(), node.data()),
        Change::Changed { old, new, .. } => {
            format!("~{} {:?} {:?}", new.path(), old.data(), new.data())
        }
        Change::Deleted(node) => format!("-{} {:?}", node.path(), node.data()),
        Change::Synced { .. } => "=".to_owned(),
        other => panic!("{other:?}"),
    }
}

fn paths(snapshot: &Snapshot) -> Vec<String> {
    snapshot.iter().map(|node| node.path().to_owned()).collect()
}

pub(crate) async fn wait_for_condition(condition: impl Fn() -> bool) {
    or_timeout(async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    })
    .await;
}

pub(crate) async fn forbid_reading(zk: &Client, path: &str) {
    let acl = [Perms::ADMIN, Perms::WRITE].map(|perms| Acl::new(perms, Id::anyone()));
    zk.set_acl(path, acl).await.unwrap();
}

/// A retrying handle fails if the connection is lost several times during a request. The cache must
/// continue.
#[tokio::test]
async fn a_cache_outlives_many_lost_connections_in_a_row() {
    let (_server, [client]) = start_with_proxied_clients().await;
    client.zk.create("/a", "1").await.unwrap();
    for op in [OpCode::ADD_WATCH, OpCode::GET_DATA] {
        let losses = [(); 6].map(|()| client.proxy.drop_reply(op));
        let cache = TreeCache::new(&client.zk, "/a");
        assert_eq!(paths(&or_timeout(cache.ready()).await.unwrap()), ["/a"]);
        for lost in losses {
            or_timeout(lost.wait_until_triggered()).await;
        }
    }
}

#[zk_testkit::test(check_leaks)]
async fn a_tree_cache_reports_every_change_in_order(zk: Client) {
    zk.create("/a", "1").await.unwrap();
    zk.create("/a/b", "2").await.unwrap();
    zk.create("/ab", "").await.unwrap();
    let mut changes = TreeCache::new(&zk, "/a").changes();
    assert_eq!(next_change(&mut changes).await, r#"+/a b"1""#);
    assert_eq!(next_change(&mut changes).await, r#"+/a/b b"2""#);
    assert_eq!(next_change(&mut changes).await, "=");
    zk.set("/a/b", "3").await.unwrap();
    assert_eq!(next_change(&mut changes).await, r#"~/a/b b"2" b"3""#);
    zk.create("/a/b/c", "4").await.unwrap();
    assert_eq!(next_change(&mut changes).await, r#"+/a/b/c b"4""#);
    zk.delete("/a/b/c").await.unwrap();
    assert_eq!(next_change(&mut changes).await, r#"-/a/b/c b"4""#);
    zk.delete_all("/a").await.unwrap();
    zk.delete("/ab").await.unwrap();
}

#[zk_testkit::test(check_leaks)]
async fn a_children_cache_contains_only_the_children(zk: Client) {
    let mut cache = ChildrenCache::new(&zk, "/a");
    assert!(or_timeout(cache.ready()).await.unwrap().is_empty());
    zk.txn()
        .create("/a", "")
        .create("/a/1", "one")
        .create("/a/1/below", "")
        .create("/a/2", "two")
        .await
        .unwrap();
    while cache.current().len() < 2 {
        or_timeout(cache.changed()).await.unwrap();
    }
    assert_eq!(paths(&cache.current()), ["/a/1", "/a/2"]);
    assert_eq!(cache.current().get("/a/2").unwrap().data(), "two");
    zk.delete_all("/a").await.unwrap();
}

#[zk_testkit::test(check_leaks)]
async fn a_node_cache_follows_creations_and_deletions(zk: Client) {
    let mut cache = NodeCache::new(&zk, "/a");
    assert_eq!(or_timeout(cache.ready()).await.unwrap(), None);
    or_timeout(cache.changed()).await.unwrap();
    zk.create("/a", "1").await.unwrap();
    or_timeout(cache.changed()).await.unwrap();
    assert_eq!(cache.current().unwrap().data(), "1");
    zk.create("/a/below", "").await.unwrap();
    zk.delete("/a/below").await.unwrap();
    zk.delete("/a").await.unwrap();
    or_timeout(cache.changed()).await.unwrap();
    assert_eq!(cache.current(), None);
}

/// CURATOR-391: the znode has the same version before and after it was created again.
#[tokio::test]
async fn a_znode_created_again_during_an_outage_is_reported() {
    let (server, zk) = start_with_client().await;
    zk.create("/a", "").await.unwrap();
    zk.create("/a/b", "same").await.unwrap();
    let client = ProxiedClient::connect(&server).await;
    let mut changes = TreeCache::new(&client.zk, "/a").changes();
    while next_change(&mut changes).await != "=" {}
    let refusal = client.proxy.refuse_connections();
    client.proxy.cut_connections();
    or_timeout(client.proxy.wait_for_connections(0)).await;
    zk.delete("/a/b").await.unwrap();
    zk.create("/a/b", "same").await.unwrap();
    drop(refusal);
    assert_eq!(next_change(&mut changes).await, r#"-/a/b b"same""#);
    assert_eq!(next_change(&mut changes).await, r#"+/a/b b"same""#);
    assert_eq!(next_change(&mut changes).await, "=");
}

#[tokio::test]
async fn a_cache_continues_in_the_next_session_unless_it_is_bound_to_one() {
    let (server, zk) = start_with_client().await;
    zk.create("/a", "1").await.unwrap();
    let client = ProxiedClient::connect(&server).await;
    let session = client.zk.session();
    let mut lasting = TreeCache::new(&client.zk, "/a").changes();
    let mut pinned = TreeCache::new(&session, "/a").changes();
    for changes in [&mut lasting, &mut pinned] {
        assert_eq!(next_change(changes).await, r#"+/a b"1""#);
        assert_eq!(next_change(changes).await, "=");
    }
    client.expire_session(&server).await;
    let end = or_timeout(pinned.next()).await.unwrap().unwrap_err();
    assert!(end.session_end().is_some(), "{end}");
    assert!(or_timeout(pinned.next()).await.is_none());
    next_session(&client.zk, &session).await;
    assert_eq!(next_change(&mut lasting).await, "=");
    zk.set("/a", "2").await.unwrap();
    assert_eq!(next_change(&mut lasting).await, r#"~/a b"1" b"2""#);
}

#[zk_testkit::test(check_leaks)]
async fn a_cache_that_needs_too_much_memory_fails_until_the_data_shrinks(zk: Client) {
    let options = CacheOptions::default().max_bytes(10_000);
    zk.create("/a", vec![0; 5_000]).await.unwrap();
    let mut cache = NodeCache::with_options(&zk, "/a", options);
    or_timeout(cache.changed()).await.unwrap();
    assert!(cache.current().is_some());
    zk.set("/a", vec![0; 10_000]).await.unwrap();
    wait_for_condition(|| cache.is_stale()).await;
    let error = or_timeout(cache.ready()).await.unwrap_err();
    let Error::CacheTooLarge { max_bytes, .. } = error else {
        panic!("{error}");
    };
    assert_eq!(max_bytes, 10_000);
    zk.set("/a", "small").await.unwrap();
    or_timeout(cache.changed()).await.unwrap();
    assert_eq!(cache.ready().await.unwrap().unwrap().data(), "small");
    zk.delete("/a").await.unwrap();
}

/// Writes two znodes in each transaction, and checks every version of the cache.
#[zk_testkit::test(check_leaks)]
async fn a_snapshot_contains_a_transaction_completely_or_not_at_all(zk: Client) {
    for path in ["/a", "/a/1", "/a/2"] {
        zk.create(path, "0").await.unwrap();
    }
    let mut cache = TreeCache::new(&zk, "/a");
    or_timeout(cache.ready()).await.unwrap();
    for number in 1..=200 {
        let number = number.to_string();
        let txn = zk
            .txn()
            .set("/a/1", number.clone())
            .set("/a/2", number.clone());
        txn.await.unwrap();
        while cache.current().get("/a/1").unwrap().data() != &number {
            or_timeout(cache.changed()).await.unwrap();
            let snapshot = cache.current();
            let data = |path| snapshot.get(path).unwrap().data().clone();
            assert_eq!(data("/a/1"), data("/a/2"));
        }
    }
    zk.delete_all("/a").await.unwrap();
}

/// Changes a small tree at random, and often cuts the connection of the cache meanwhile.
async fn check_random_changes(server: &TestServer, zk: &Client, seed: u64) {
    let client = ProxiedClient::connect(server).await;
    let cache = TreeCache::new(&client.zk, "/t");
    let mut reported = BTreeMap::new();
    let mut changes = cache.changes();
    let mut random = StdRng::seed_from_u64(seed);
    for step in 0..150 {
        let mut path = "/t".to_owned();
        for _ in 0..random.random_range(0..3) {
            path = format!("{path}/{}", random.random_range(0..3));
        }
        // Most of these requests fail, which does no harm.
        let _outcome = match random.random_range(0..5) {
            0 => zk.delete(path).await.err(),
            1 | 2 => zk.set(path, step.to_string()).await.err(),
            _ => zk.create(path, step.to_string()).await.err(),
        };
        if random.random_range(0..25) == 0 {
            client.proxy.cut_connections();
        }
    }
    let last = zk
        .create("/t/last", "")
        .parents(zk_client::Parents::Persistent);
    let last = last.await.unwrap().stat().czxid;
    let snapshot = or_timeout(cache.reached(last)).await.unwrap();
    let mut expected = Vec::new();
    for path in server.node_paths().await.unwrap() {
        if path.starts_with("/t") {
            let node = zk.get(path.clone()).await.unwrap();
            expected.push((path, node.data, node.stat.mzxid));
        }
    }
    let shown = snapshot.iter().map(|node| {
        (
            node.path().to_owned(),
            node.data().clone(),
            node.stat().mzxid,
        )
    });
    assert_eq!(shown.collect::<Vec<_>>(), expected, "seed {seed}");
    // Applying the reported changes must result in the same tree.
    while !reported.contains_key("/t/last") {
        match or_timeout(changes.next()).await.unwrap().unwrap() {
            Change::Created(new) => {
                let before = reported.insert(new.path().to_owned(), new.stat().mzxid);
                assert_eq!(before, None, "seed {seed}");
            }
            Change::Changed { old, new, .. } => {
                let before = reported.insert(new.path().to_owned(), new.stat().mzxid);
                assert_eq!(before, Some(old.stat().mzxid), "seed {seed}");
            }
            Change::Deleted(old) => {
                let before = reported.remove(old.path());
                assert_eq!(before, Some(old.stat().mzxid), "seed {seed}");
            }
            _ => {}
        }
    }
    let expected_zxids = expected
        .iter()
        .map(|(path, _, mzxid)| (path.clone(), *mzxid));
    assert_eq!(reported, expected_zxids.collect(), "seed {seed}");
    for path in expected.iter().rev() {
        zk.delete(path.0.clone()).await.unwrap();
    }
}

async fn run_with_seeds(seeds: std::ops::Range<u64>) {
    let (server, zk) = start_with_client().await;
    for seed in seeds {
        check_random_changes(&server, &zk, seed).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cache_equals_the_tree_after_random_changes_and_cuts() {
    run_with_seeds(0..4).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: cargo xtask test slow"]
async fn a_cache_equals_the_tree_with_more_seeds() {
    run_with_seeds(4..20).await;
}

#[tokio::test]
async fn a_cache_is_stale_during_an_outage_or_a_wrong_acl_and_recovers() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    zk.ensure("/a/old").await.unwrap();
    let mut cache = ChildrenCache::new(&client.zk, "/a");
    or_timeout(cache.changed()).await.unwrap();
    assert!(!cache.is_stale());
    let refusal = client.proxy.refuse_connections();
    client.proxy.cut_connections();
    wait_for_condition(|| cache.is_stale()).await;
    zk.ensure("/a/new").await.unwrap();
    forbid_reading(&zk, "/a").await;
    drop(refusal);
    let error = or_timeout(cache.ready()).await.unwrap_err();
    assert_eq!(error.kind(), Some(&ErrorKind::NoAuth));
    assert!(cache.is_stale());
    assert_eq!(paths(&cache.current()), ["/a/old"]);
    zk.set_acl("/a", [Acl::open()]).await.unwrap();
    or_timeout(cache.changed()).await.unwrap();
    assert_eq!(paths(&cache.ready().await.unwrap()), ["/a/new", "/a/old"]);
    assert!(!cache.is_stale());
    let _report = client.zk.close(Duration::from_secs(60)).await;
    assert!(or_timeout(cache.changed()).await.is_err());
    assert!(cache.is_stale() && cache.ready().await.is_err());
}

#[tokio::test]
async fn an_unreadable_znode_is_left_out_and_read_later() {
    let (_server, zk) = start_with_client().await;
    zk.ensure("/a/secret/below").await.unwrap();
    forbid_reading(&zk, "/a/secret").await;
    let cache = TreeCache::new(&zk, "/a");
    assert_eq!(paths(&or_timeout(cache.ready()).await.unwrap()), ["/a"]);
    let stat = zk.set("/a", "1").await.unwrap();
    or_timeout(cache.reached(stat.mzxid)).await.unwrap();
    assert!(cache.is_stale());
    zk.set_acl("/a/secret", [Acl::open()]).await.unwrap();
    wait_for_condition(|| !cache.is_stale()).await;
    assert_eq!(cache.current().len(), 3);
}

#[tokio::test]
async fn a_change_whose_event_the_server_withheld_is_found() {
    let server = start_server_on_real_clock().await;
    let ProxiedClient { zk, .. } = &ProxiedClient::connect_without_extensions(&server).await;
    zk.create("/a", "1").await.unwrap();
    let cache = NodeCache::new(zk, "/a");
    or_timeout(cache.ready()).await.unwrap();
    forbid_reading(zk, "/a").await;
    zk.set("/a", "2").await.unwrap();
    zk.set_acl("/a", [Acl::open()]).await.unwrap();
    skip_time(Duration::from_secs(30));
    wait_for_condition(|| cache.current().unwrap().data() == "2").await;
}

#[tokio::test]
async fn a_change_costs_one_read_and_bookkeeping_znodes_are_hidden() {
    use_test_runtime();
    let (_server, zk, client) = start_direct_and_proxied().await;
    for path in ["/a/.zk-markers/old", "/a/1", "/a/2"] {
        zk.ensure(path).await.unwrap();
    }
    let cache = TreeCache::new(&client.zk, "/a");
    or_timeout(cache.ready()).await.unwrap();
    zk.ensure("/a/1/.zk-keep").await.unwrap();
    let stat = zk.set("/a/2", "2").await.unwrap();
    let snapshot = or_timeout(cache.reached(stat.mzxid)).await.unwrap();
    assert_eq!(paths(&snapshot), ["/a", "/a/1", "/a/2"]);
    assert_eq!(client.count_requests(OpCode::PAGE), 1);
    assert_eq!(client.count_requests(OpCode::GET_DATA), 1 + 1);
}

#[tokio::test]
async fn a_poll_reads_only_the_children_that_the_cache_lacks() {
    let server = start_server_on_real_clock().await;
    let client = ProxiedClient::connect(&server).await;
    let zk = &client.zk;
    zk.ensure("/a/known/below").await.unwrap();
    let cache = TreeCache::new(zk, "/a");
    or_timeout(cache.ready()).await.unwrap();
    // A login reveals the znode, which no event reports.
    let owner = ProxiedClient::connect(&server).await;
    owner.zk.add_auth("digest", "app:secret").await.unwrap();
    let closed = [Acl::new(Perms::ALL, Id::new("auth", ""))];
    owner.zk.create("/a/new", "").acl(closed).await.unwrap();
    zk.add_auth("digest", "app:secret").await.unwrap();
    skip_time(Duration::from_secs(30));
    wait_for_condition(|| cache.current().len() == 4).await;
    let replies = client
        .proxy
        .frames()
        .into_iter()
        .filter(|frame| frame.is_reply(OpCode::PAGE));
    assert_eq!(
        replies
            .filter(|frame| format!("{frame:?}").contains("Entry { name: \"below"))
            .count(),
        1
    );
}
