//! `commit_once` has a definite outcome, and its keys stay out of the application's way.

use std::time::Duration;

use futures::future::try_join_all;
use zk_client::ops::CreateOwned;
use zk_client::{
    Acl, Client, ErrorCode, ErrorKind, Handle, Id, OpCode, Outcome, Parents, Perms, Result,
    RetryPolicy, Stat, TxnResult,
};
use zk_proto::{MultiResult, Response};
use zk_testkit::{FaultProxy, TestServer};

use crate::fake::{assert_error, connect_with};

async fn start() -> (TestServer, FaultProxy, Client) {
    let server = TestServer::start().await.unwrap();
    let proxy = server.proxy().await.unwrap();
    let zk = zk_testkit::client_builder()
        .servers(proxy.connect_string())
        .connect()
        .await
        .unwrap();
    zk.ensure("/jobs").await.unwrap();
    (server, proxy, zk)
}

async fn put_job(zk: &Handle) -> Result<Vec<TxnResult>> {
    let create = zk.create("/jobs/job-", "").sequential();
    zk.txn().op(create).commit_once().await
}

/// The path and the sequence number of a created znode.
fn created_node(result: &TxnResult) -> (&str, Option<i32>) {
    match result {
        TxnResult::Created { path, seq, .. } => (path, *seq),
        other => panic!("{other:?}"),
    }
}

fn created_nodes(results: &[TxnResult]) -> Vec<(&str, Option<i32>)> {
    results.iter().map(created_node).collect()
}

async fn child_count(zk: &Handle, path: &str) -> usize {
    zk.children(path).await.unwrap().names.len()
}

#[tokio::test(start_paused = true)]
async fn a_reply_after_the_time_limit_is_a_success() {
    let limit = Duration::from_secs(1);
    let (_fake, zk, mut connection) = connect_with(|builder| builder.request_timeout(limit)).await;
    let server = async {
        connection.answer_create(0).await;
        let (txn, _) = connection.expect_request(OpCode::MULTI).await;
        let (abort, _) = connection.expect_request(OpCode::MULTI).await;
        tokio::time::sleep(limit * 3).await;
        let results = vec![MultiResult::SetData(Stat::default()), MultiResult::Delete];
        connection.reply(txn, Ok(Response::Multi(results))).await;
        connection.reply(abort, Err(ErrorCode::BAD_VERSION)).await;
        connection
            .answer_request(
                OpCode::GET_DATA,
                Response::Data(
                    None,
                    Stat {
                        version: 1,
                        ..Stat::default()
                    },
                ),
            )
            .await;
    };
    let (results, ()) = tokio::join!(zk.txn().delete("/job").commit_once(), server);
    assert_eq!(results.unwrap(), [TxnResult::Deleted]);
}

#[tokio::test]
async fn a_client_that_gives_up_knows_the_outcome() {
    let (_server, proxy, zk) = start().await;
    let zk = zk.with_retry(RetryPolicy::default().max_connection_losses(1));
    let _fault = proxy.drop_reply(OpCode::MULTI);
    let results = put_job(&zk).await.unwrap();
    assert_eq!(created_nodes(&results), [("/jobs/job-0000000000", Some(0))]);
    for is_abort_reply_lost in [false, true] {
        let _fault = proxy.drop_request(OpCode::MULTI);
        let _fault = is_abort_reply_lost.then(|| proxy.drop_reply(OpCode::MULTI));
        let error = put_job(&zk).await.unwrap_err();
        assert_error(&error, &ErrorKind::ConnectionLoss, Outcome::NotApplied);
    }
    assert_eq!(child_count(&zk, "/jobs").await, 1);
}

#[tokio::test]
async fn a_rejection_is_definite_after_a_lost_reply() {
    let (_server, proxy, zk) = start().await;
    let _fault = proxy.drop_reply(OpCode::MULTI);
    let error = zk.txn().delete("/none").commit_once().await.unwrap_err();
    assert_error(&error, &ErrorKind::NoNode, Outcome::NotApplied);
    assert_eq!(error.txn_index(), Some(0));
}

#[tokio::test]
async fn a_released_znode_is_not_deleted_again_after_a_lost_reply() {
    let (_server, proxy, zk) = start().await;
    let node = zk.create("/a-", "").sequential().owned().await.unwrap();
    let _fault = proxy.drop_reply(OpCode::MULTI);
    zk.txn().release(&node).commit_once().await.unwrap();
    let successor = zk.create(node.path(), "").await.unwrap();
    node.release().await.unwrap();
    zk.get(successor.path()).await.unwrap();
}

#[tokio::test]
async fn a_deleted_or_expired_key_is_replaced() {
    let (server, _proxy, zk) = start().await;
    put_job(&zk).await.unwrap();
    zk.delete_all("/.zk-markers").await.unwrap();
    put_job(&zk).await.unwrap();
    let session = zk.session();
    server.expire_session(session.id()).await.unwrap();
    session.ended().await;
    put_job(&zk).await.unwrap();
    assert_eq!(
        put_job(&session).await.unwrap_err().outcome(),
        Outcome::NotApplied
    );
    assert_eq!(child_count(&zk, "/jobs").await, 3);
}

#[tokio::test]
async fn concurrent_transactions_leave_at_most_64_keys() {
    let (server, _proxy, observer) = start().await;
    let builder = zk_testkit::client_builder().servers(server.connect_string());
    let zk = builder
        .max_in_flight(500)
        .max_in_flight_bytes(1 << 20)
        .connect()
        .await
        .unwrap();
    try_join_all((0..3_000).map(|_| put_job(&zk)))
        .await
        .unwrap();
    // Detaching waits for the deletions in the background.
    zk.detach(Duration::MAX).await.unwrap();
    assert_eq!(child_count(&observer, "/jobs").await, 3_000);
    assert_eq!(child_count(&observer, "/.zk-markers").await, 64);
}

#[tokio::test]
async fn a_key_is_below_the_chroot_and_is_reused() {
    let (_server, _proxy, zk) = start().await;
    zk.ensure("/app/jobs").await.unwrap();
    for _ in 0..3 {
        put_job(&zk.chroot("/app").unwrap()).await.unwrap();
    }
    assert_eq!(child_count(&zk, "/app/.zk-markers").await, 1);
    assert_eq!(zk.exists("/.zk-markers").await, Ok(None));
}

#[tokio::test]
async fn the_results_are_complete_after_a_lost_reply() {
    let (_server, proxy, admin) = start().await;
    for has_extensions in [true, false] {
        let root = format!("/{has_extensions}");
        admin.ensure(format!("{root}/jobs")).await.unwrap();
        let builder = zk_testkit::client_builder().servers(proxy.connect_string());
        let zk = builder.extensions(has_extensions).connect().await.unwrap();
        let zk = zk.chroot(&root).unwrap();
        put_job(&zk).await.unwrap();
        zk.create("/jobs/job-2000000000", "").await.unwrap();

        let job = zk.create("/jobs/job-", "").sequential();
        let txn = zk.txn().op(job.clone()).op(job).set("/jobs", "two");
        let fault = proxy.drop_reply(OpCode::MULTI);
        let results = txn.check("/jobs", None).commit_once().await.unwrap();
        fault.wait_until_triggered().await;
        let set = TxnResult::Set(zk.get("/jobs").await.unwrap().stat);
        let jobs = [
            ("/jobs/job-0000000002", Some(2)),
            ("/jobs/job-0000000003", Some(3)),
        ];
        assert_eq!(created_nodes(&results[..2]), jobs);
        assert_eq!(results[2..], [set, TxnResult::Checked]);
    }
}

#[tokio::test]
async fn the_later_writes_of_another_client_are_never_taken_for_lost_results() {
    let (server, proxy, zk) = start().await;
    let other = server.client().await.unwrap();
    let job = zk.create("/jobs/job-", "").sequential();
    let mut commit = std::pin::pin!(zk.txn().op(job).set("/jobs", "").commit_once());
    let fault = proxy.drop_reply(OpCode::MULTI);
    tokio::select! {
        biased;
        _ = fault.wait_until_triggered() => {}
        results = &mut commit => panic!("{results:?}"),
    }
    other.delete("/jobs/job-0000000000").await.unwrap();
    put_job(&other).await.unwrap();
    other.set("/jobs", "").await.unwrap();
    assert_eq!(commit.await.unwrap(), vec![TxnResult::Unavailable; 2]);
}

fn count_requests(proxy: &FaultProxy, op: OpCode) -> usize {
    proxy
        .frames()
        .iter()
        .filter(|frame| frame.is_request(op))
        .count()
}

#[tokio::test]
async fn the_search_for_a_deleted_znode_stops_at_older_siblings() {
    let (_server, proxy, zk) = start().await;
    let job = zk.create("/jobs/job-", "").sequential();
    (0..500)
        .fold(zk.txn(), |txn, _| txn.op(job.clone()))
        .await
        .unwrap();
    let _fault = proxy.drop_reply(OpCode::MULTI);
    let txn = zk.txn().op(job).delete("/jobs/job-0000000500");
    assert_eq!(
        txn.commit_once().await.unwrap(),
        [TxnResult::Unavailable, TxnResult::Deleted]
    );
    assert!(count_requests(&proxy, OpCode::EXISTS) < 100);
}

#[tokio::test]
async fn creates_that_lose_their_replies_together_share_their_list() {
    let (_server, proxy, zk) = start().await;
    let _fault = proxy.drop_reply(OpCode::CREATE2);
    let create = zk.create("/jobs/job-", "").ephemeral().sequential().owned();
    let creates = (0..100).map(|_| create.clone().into_future());
    let _nodes = try_join_all(creates).await.unwrap();
    assert!(count_requests(&proxy, OpCode::PAGE) <= 2);
    assert_eq!(child_count(&zk, "/jobs").await, 100);
}

#[tokio::test]
async fn similar_names_are_not_confused_after_a_lost_reply() {
    let (_server, proxy, zk) = start().await;
    let mut txn = zk.txn();
    for prefix in ["/jobs/job", "/jobs/job-", "/jobs/job0"] {
        txn = txn.op(zk.create(prefix, "").sequential());
    }
    let txn = txn.create("/jobs/job-0000000009", "");
    let _fault = proxy.drop_reply(OpCode::MULTI);
    let results = txn.commit_once().await.unwrap();
    for (result, number) in results.iter().zip([Some(0), Some(1), Some(2), None]) {
        assert!(
            matches!(result, TxnResult::Created { seq, .. } if *seq == number),
            "{results:?}"
        );
    }
}

#[tokio::test]
async fn a_sequential_znode_without_a_prefix_stays_in_the_chroot() {
    let (_server, proxy, admin) = start().await;
    let zk = admin.chroot("/jobs/plain").unwrap();
    let create = zk.create("/", "").sequential();
    let first = create.clone().parents(Parents::Persistent).await.unwrap();
    assert_eq!((first.path(), first.seq()), ("/0000000000", Some(0)));

    // The first call creates the key, whose directory takes a number.
    zk.txn().set("/", "").commit_once().await.unwrap();
    let fault = proxy.drop_reply(OpCode::MULTI);
    let results = zk.txn().op(create).commit_once().await.unwrap();
    fault.wait_until_triggered().await;
    assert_eq!(created_nodes(&results), [("/0000000002", Some(2))]);

    let zk = admin.chroot("/jobs/protected").unwrap();
    let create = zk.create("/", "").sequential().protected();
    create.parents(Parents::Persistent).await.unwrap();
    assert_eq!(child_count(&zk, "/").await, 1);
    assert_eq!(child_count(&admin, "/jobs").await, 2);
}

// --- owned znodes with a fixed name ---

fn create_master(zk: &Handle) -> CreateOwned {
    zk.create("/master", "host").ephemeral().owned()
}

#[tokio::test]
async fn an_owned_znode_with_a_fixed_name_has_its_stat_also_after_a_lost_reply() {
    let (_server, proxy, zk) = start().await;
    let _fault = proxy.drop_reply(OpCode::MULTI);
    for _ in 0..2 {
        let node = create_master(&zk).await.unwrap();
        assert_eq!(*node.stat(), zk.get("/master").await.unwrap().stat);
        node.release().await.unwrap();
    }
}

#[tokio::test]
async fn a_create_without_a_reply_never_owns_an_equal_znode_of_its_session() {
    let (_server, proxy, zk) = start().await;
    let fault = proxy.drop_request(OpCode::MULTI);
    // The plain create is sent first. The owned one must create its key.
    let plain = zk.create("/master", "host").ephemeral().submit();
    let error = create_master(&zk).await.unwrap_err();
    fault.wait_until_triggered().await;
    assert_error(&error, &ErrorKind::NodeExists, Outcome::NotApplied);
    assert_eq!((error.path(), error.txn_index()), (Some("/master"), None));
    let stat = zk.get("/master").await.unwrap().stat;
    assert_eq!(*plain.await.unwrap().stat(), stat);
}

#[tokio::test]
async fn only_one_of_two_creates_without_replies_owns_the_znode() {
    let (_server, proxy, zk) = start().await;
    let _fault = proxy.drop_reply(OpCode::MULTI);
    let (first, second) = tokio::join!(create_master(&zk), create_master(&zk));
    assert_ne!(first.is_ok(), second.is_ok(), "{first:?} {second:?}");
    zk.get("/master").await.unwrap();
}

#[tokio::test]
async fn a_dropped_create_with_a_fixed_name_is_undone_after_a_lost_reply() {
    let (server, proxy, zk) = start().await;
    let observer = server.client().await.unwrap();
    let (_, created) = observer.exists("/master").watched().await.unwrap();
    let _fault = proxy.drop_reply(OpCode::MULTI);
    drop(create_master(&zk).submit());
    created.await.unwrap();
    observer.wait_until_deleted("/master").await.unwrap();
    assert_eq!(zk.session().generation(), 1);
}

#[tokio::test]
async fn a_fixed_name_needs_no_writable_acl_and_creates_no_root() {
    let (_server, _proxy, zk) = start().await;
    let reader = zk.with_acl([Acl::new(Perms::READ, Id::anyone())]);
    let node = create_master(&reader).await.unwrap();
    node.release().await.unwrap();
    let error = create_master(&zk.chroot("/typo").unwrap())
        .await
        .unwrap_err();
    assert_error(&error, &ErrorKind::NoNode, Outcome::NotApplied);
    let children = zk.child_pages("/").names().await.unwrap();
    assert_eq!(children.names, [".zk-markers", "jobs", "zookeeper"]);
}

/// Starts a server whose tree has no room for a further key of the client.
async fn start_with_full_tree(key_count: usize) -> (TestServer, Client) {
    let start = TestServer::start_with(|config| config.core.memory.tree_bytes = Some(1 << 20));
    let server = start.await.unwrap();
    let zk = server.client().await.unwrap();
    zk.ensure("/count").await.unwrap();
    zk.ensure("/.zk-markers").await.unwrap();
    let writes = (0..key_count).map(|_| zk.txn().set("/count", "").commit_once());
    try_join_all(writes).await.unwrap();
    assert_eq!(child_count(&zk, "/.zk-markers").await, key_count);
    for bytes in [100_000, 1_000, 1] {
        let filler = zk.create("/filler-", vec![0; bytes]).sequential();
        while filler.clone().await.is_ok() {}
    }
    let claim = zk.create("/claim-", "").sequential().ephemeral();
    while claim.clone().await.is_ok() {}
    (server, zk)
}

#[tokio::test]
async fn transactions_share_one_key_if_a_full_tree_refuses_more() {
    let (_server, zk) = start_with_full_tree(1).await;
    // A refused transaction leaves the key to the others.
    let too_large = zk.txn().set("/count", vec![0; 1000]).commit_once().await;
    assert_eq!(too_large.unwrap_err().kind(), ErrorKind::QuotaExceeded);
    let writes = (0..50).map(|_| zk.txn().set("/count", "").commit_once());
    try_join_all(writes).await.unwrap();
    assert_eq!(zk.get("/count").await.unwrap().stat.version, 51);
    assert_eq!(child_count(&zk, "/.zk-markers").await, 1);
}

#[tokio::test]
async fn refused_transactions_delete_all_keys_but_one() {
    let (server, zk) = start_with_full_tree(5).await;
    for _ in 0..10 {
        let too_large = zk.txn().set("/count", vec![0; 1000]).commit_once().await;
        assert_eq!(too_large.unwrap_err().kind(), ErrorKind::QuotaExceeded);
    }
    zk.txn().set("/count", "").commit_once().await.unwrap();
    let observer = server.client().await.unwrap();
    let deletions = async {
        while child_count(&observer, "/.zk-markers").await != 1 {
            tokio::task::yield_now().await;
        }
    };
    let limit = Duration::from_secs(60);
    tokio::time::timeout(limit, deletions).await.unwrap();
}

#[tokio::test]
async fn a_session_without_any_key_is_refused_by_a_full_tree() {
    let (_server, zk) = start_with_full_tree(0).await;
    let error = zk.txn().set("/count", "").commit_once().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::QuotaExceeded);
    assert_eq!(error.outcome(), Outcome::NotApplied);
}
