//! A walk and a deletion of a subtree need few round trips and transactions, whatever its shape.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use futures::{FutureExt, TryStreamExt};
use zk_client::ops::Walk;
use zk_client::{
    Acl, Client, ClientConfig, ErrorKind, Handle, Id, OpCode, Outcome, Perms, RetryPolicy, Txn,
};
use zk_proto::ErrorCode;
use zk_testkit::{FaultProxy, TestServer};

/// Creates `/t` with this many children for each znode of each level. Returns the paths in the
/// order of a walk.
async fn create_tree(server: &TestServer, fan_outs: &[usize]) -> Vec<String> {
    let mut level = vec!["/t".to_owned()];
    let mut paths = level.clone();
    for &fan_out in fan_outs {
        let children = |parent| (0..fan_out).map(move |index| format!("{parent}/{index}"));
        level = level.into_iter().flat_map(children).collect();
        paths.extend_from_slice(&level);
    }
    create_all(&server.client().await.unwrap(), &paths).await;
    paths.sort_by(|a, b| a.split('/').cmp(b.split('/')));
    paths
}

async fn create_all(zk: &Handle, paths: &[String]) {
    for batch in paths.chunks(200) {
        let create = |txn: Txn, path| txn.create(path, "");
        batch.iter().fold(zk.txn(), create).await.unwrap();
    }
}

/// Connects a client that uses only the requests of Apache's server.
async fn connect(server: &TestServer, configure: fn(&mut ClientConfig)) -> (Client, FaultProxy) {
    let proxy = server.proxy().await.unwrap();
    let mut config = ClientConfig::default();
    config.extensions = false;
    configure(&mut config);
    let builder = zk_client::ClientBuilder::from_config(config);
    let builder = builder.runtime(tokio::runtime::Handle::current());
    let zk = builder.servers(proxy.connect_string()).connect().await;
    (zk.unwrap(), proxy)
}

async fn collect_paths<T>(walk: Walk<T>) -> Vec<String> {
    let paths = walk.map_ok(|visited| visited.path);
    paths.try_collect().await.unwrap()
}

fn count_requests(proxy: &FaultProxy, op: OpCode) -> usize {
    let frames = proxy.frames();
    frames.iter().filter(|frame| frame.is_request(op)).count()
}

#[tokio::test]
async fn a_walk_needs_few_rounds_for_each_shape() {
    let chains = [[10].as_slice(), &[1; 20]].concat();
    let shapes: [(&[usize], usize); 6] = [
        (&[100, 30], 18),
        (&[400, 3], 14),
        (&[1500], 8),
        (&[6, 6, 6, 6], 14),
        (&[2; 10], 30),
        (&chains, 23),
    ];
    for (fan_outs, rounds_max) in shapes {
        let server = TestServer::start().await.unwrap();
        let expected = create_tree(&server, fan_outs).await;
        let (zk, proxy) = connect(&server, |_| ()).await;
        let (paths, rounds) = proxy.count_rounds(&zk, collect_paths(zk.walk("/t"))).await;
        assert_eq!(paths, expected, "{fan_outs:?}");
        println!("{fan_outs:?}: {rounds} rounds");
        assert!(rounds <= rounds_max, "{fan_outs:?}: {rounds} rounds");
    }
}

#[tokio::test]
async fn a_walk_reads_a_bounded_number_of_znodes_ahead() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let reads = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&reads);
    // On each of 40 levels, the first of 300 children leads deeper.
    let mut walk = zk.walk_with("/t", move |_, path| {
        counter.fetch_add(1, Relaxed);
        let is_directory = path == "/t" || (path.ends_with("/0") && path.len() < 2 + 2 * 40);
        let count = if is_directory { 300 } else { 0 };
        async move { Ok(((), (0..count).map(|index| index.to_string()).collect())) }
    });
    let mut returned = 0;
    while walk.try_next().await.unwrap().is_some() {
        returned += 1;
        assert!(reads.load(Relaxed) - returned <= 2048 + 16 * 40);
    }
    assert_eq!(returned, 1 + 40 * 300);
}

#[tokio::test]
async fn a_cancelled_step_of_a_walk_loses_no_znode() {
    let server = TestServer::start().await.unwrap();
    let expected = create_tree(&server, &[5, 5, 5]).await;
    let zk = server.client().await.unwrap();
    let mut walk = zk.walk("/t");
    let mut paths = Vec::new();
    while paths.len() < expected.len() {
        match walk.try_next().now_or_never() {
            Some(visited) => paths.push(visited.unwrap().unwrap().path),
            None => tokio::task::yield_now().await,
        }
    }
    assert_eq!(paths, expected);
}

#[tokio::test]
async fn a_walk_stays_below_a_low_limit_of_unanswered_requests() {
    let server = TestServer::start().await.unwrap();
    let expected = create_tree(&server, &[20, 10]).await;
    let (zk, _proxy) = connect(&server, |config| config.max_in_flight = 128).await;
    let walk = zk.walk_with("/t", |zk, path| {
        let node = zk.get(path).submit();
        let children = zk.children(path).submit();
        async move { Ok((node.await?, children.await?.names)) }
    });
    assert_eq!(collect_paths(walk).await, expected);
}

#[tokio::test]
async fn a_subtree_is_deleted_in_few_rounds_and_transactions() {
    let server = TestServer::start().await.unwrap();
    create_tree(&server, &[50, 50]).await;
    let (zk, proxy) = connect(&server, |_| ()).await;
    let (result, rounds) = proxy.count_rounds(&zk, zk.delete_all("/t")).await;
    result.unwrap();
    assert!(rounds <= 18, "{rounds} rounds");
    assert_eq!(count_requests(&proxy, OpCode::MULTI), 3);
    assert_eq!(count_requests(&proxy, OpCode::DELETE), 0);
    assert_eq!(zk.exists("/t").await.unwrap(), None);
}

#[tokio::test]
async fn the_transactions_of_a_deletion_fit_the_request_limit() {
    let server = TestServer::start().await.unwrap();
    let (zk, proxy) = connect(&server, |config| config.max_request_bytes = 20_000).await;
    let root = format!("/{}", "r".repeat(900));
    let mut paths = vec![root.clone(), format!("{root}/t")];
    paths.extend((0..200).map(|index| format!("{root}/t/{index}")));
    create_all(&server.client().await.unwrap(), &paths).await;
    zk.chroot(&root).unwrap().delete_all("/t").await.unwrap();
    assert_eq!(count_requests(&proxy, OpCode::MULTI), 21);
    assert_eq!(count_requests(&proxy, OpCode::DELETE), 0);
    assert_eq!(zk.exists(root + "/t").await.unwrap(), None);
}

#[tokio::test]
async fn a_deletion_continues_after_the_changes_of_another_client() {
    let server = TestServer::start().await.unwrap();
    create_tree(&server, &[3, 3]).await;
    let other = server.client().await.unwrap();
    let (zk, proxy) = connect(&server, |_| ()).await;
    // The refusals stand for a znode that another client has deleted, and one that it has added.
    let _fault = proxy.inject_error(OpCode::MULTI, ErrorCode::NO_NODE);
    let _added = proxy.inject_error(OpCode::DELETE, ErrorCode::NOT_EMPTY);
    zk.delete_all("/t").await.unwrap();
    assert_eq!(count_requests(&proxy, OpCode::DELETE), 13);
    assert_eq!(other.exists("/t").await.unwrap(), None);
}

#[tokio::test]
async fn a_deletion_with_retries_continues_after_a_lost_reply() {
    let server = TestServer::start().await.unwrap();
    create_tree(&server, &[3, 3]).await;
    let (zk, proxy) = connect(&server, |_| ()).await;
    let _fault = proxy.drop_reply(OpCode::MULTI);
    let retrying = zk.with_retry(RetryPolicy::until_answered());
    retrying.delete_all("/t").await.unwrap();
    assert_eq!(zk.exists("/t").await.unwrap(), None);
}

#[tokio::test]
async fn a_refused_deletion_names_the_znode() {
    let server = TestServer::start().await.unwrap();
    create_tree(&server, &[3, 1]).await;
    let (zk, _proxy) = connect(&server, |_| ()).await;
    let read_only = Acl::new(Perms::READ, Id::anyone());
    zk.set_acl("/t/1", [read_only]).await.unwrap();
    let error = zk.delete_all("/t").await.unwrap_err();
    assert_eq!(error.kind(), &ErrorKind::NoAuth);
    assert_eq!(error.path(), Some("/t/1/0"));
}

/// Each directory in turn forbids the deletion of its children.
#[tokio::test]
async fn the_error_of_a_deletion_counts_the_znodes_that_are_gone() {
    for (fan_outs, protected) in [
        (&[11, 100][..], "/t/0"),
        (&[3, 4], "/t"),
        (&[3, 4], "/t/1"),
        (&[3, 4], "/t/2"),
        (&[3], "/t"),
    ] {
        let server = TestServer::start().await.unwrap();
        let count_before = create_tree(&server, fan_outs).await.len();
        let (zk, _proxy) = connect(&server, |_| ()).await;
        let read_only = Acl::new(Perms::READ, Id::anyone());
        zk.set_acl(protected, [read_only]).await.unwrap();
        let error = zk.delete_all("/t").await.unwrap_err();
        assert_eq!(error.kind(), &ErrorKind::NoAuth);
        let gone = count_before - collect_paths(zk.walk("/t")).await.len();
        let text = error.to_string();
        assert_eq!(error.outcome() == Outcome::NotApplied, gone == 0, "{text}");
        let part = format!("partly deleted: {gone} of its znodes are gone");
        assert_eq!(text.contains(&part), gone > 0, "{gone}: {text}");
    }
}

#[tokio::test]
async fn a_deletion_that_fails_after_a_lost_reply_has_an_unknown_outcome() {
    let server = TestServer::start().await.unwrap();
    create_tree(&server, &[3]).await;
    let (zk, proxy) = connect(&server, |_| ()).await;
    let _lost = proxy.drop_reply(OpCode::MULTI);
    let _refusal = proxy.inject_error(OpCode::DELETE, ErrorCode::NO_AUTH);
    let retrying = zk.with_retry(RetryPolicy::until_answered());
    let error = retrying.delete_all("/t").await.unwrap_err();
    assert_eq!(error.kind(), &ErrorKind::NoAuth);
    assert_eq!(error.outcome(), Outcome::Unknown);
}

#[tokio::test]
async fn a_top_that_no_client_can_delete_is_refused_before_any_deletion() {
    let server = TestServer::start().await.unwrap();
    create_tree(&server, &[3]).await;
    let (zk, _proxy) = connect(&server, |_| ()).await;
    zk.create("/zookeeper/quota/t", "").await.unwrap();
    let before = collect_paths(zk.walk("/")).await;
    let system = zk.chroot("/zookeeper").unwrap();
    for (zk, top) in [
        (&zk, "/"),
        (&zk, "/zookeeper"),
        (&system, "/"),
        (&system, "/quota"),
    ] {
        let error = zk.delete_all(top).await.unwrap_err();
        assert!(matches!(error.kind(), ErrorKind::BadArguments(_)));
        assert_eq!(error.outcome(), Outcome::NotApplied);
    }
    assert_eq!(collect_paths(zk.walk("/")).await, before);

    zk.chroot("/t").unwrap().delete_all("/").await.unwrap();
    system.delete_all("/quota/t").await.unwrap();
    assert_eq!(collect_paths(zk.walk("/")).await.len(), before.len() - 5);
}
