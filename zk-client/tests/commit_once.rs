//! `commit_once` has a definite outcome, and its keys stay out of the application's way.
#![expect(clippy::unwrap_used, reason = "a test")]

use std::time::Duration;

use futures::future::try_join_all;
use zk_client::{
    Acl, Client, ErrorCode, ErrorKind, Handle, Id, OpCode, Outcome, Perms, Result, RetryPolicy,
    Stat, TxnResult,
};
use zk_proto::{MultiResult, Response};
use zk_testkit::{FaultProxy, TestServer};

use crate::fake::{assert_error, connect_with};

async fn start() -> (TestServer, FaultProxy, Client) {
    let server = TestServer::start().await.unwrap();
    let proxy = server.proxy().await.unwrap();
    let zk = Client::connect(proxy.connect_string()).await.unwrap();
    zk.ensure("/jobs").await.unwrap();
    (server, proxy, zk)
}

async fn put_job(zk: &Handle) -> Result<Option<Vec<TxnResult>>> {
    let create = zk.create("/jobs/job-", "").sequential();
    zk.txn().op(create).commit_once().await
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
        let (abort, _) = connection.expect_request(OpCode::SET_DATA).await;
        tokio::time::sleep(limit * 3).await;
        let results = vec![
            MultiResult::SetData(Stat::default()),
            MultiResult::Create("/jobs/job-0000000000".into()),
        ];
        connection.reply(txn, Ok(Response::Multi(results))).await;
        connection.reply(abort, Err(ErrorCode::BAD_VERSION)).await;
        connection
            .answer_request(OpCode::GET_DATA, Response::Data(None, Stat::default()))
            .await;
    };
    assert_eq!(tokio::join!(put_job(&zk), server).0, Ok(None));
}

#[tokio::test]
async fn a_client_that_gives_up_knows_the_outcome() {
    let (_server, proxy, zk) = start().await;
    let zk = zk.with_retry(RetryPolicy::default().connection_losses_max(1));
    let _fault = proxy.drop_reply(OpCode::MULTI);
    assert_eq!(put_job(&zk).await, Ok(None));
    for is_abort_reply_lost in [false, true] {
        let _fault = proxy.drop_request(OpCode::MULTI);
        let _fault = is_abort_reply_lost.then(|| proxy.drop_reply(OpCode::SET_DATA));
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
    assert_eq!(zk.txn().release(&node).commit_once().await, Ok(None));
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
    let builder = Client::builder().servers(server.address().to_string());
    let zk = builder
        .in_flight_max(500)
        .in_flight_bytes_max(1 << 20)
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
async fn tenants_need_rights_only_where_they_write() {
    let (server, _proxy, zk) = start().await;
    let read_only = [Acl::new(Perms::READ, Id::new("world", "anyone"))];
    zk.set_acl("/", read_only).await.unwrap();
    // The first tenant creates a container that the second one cannot use.
    for name in ["first", "second"] {
        let tenant = server.client().await.unwrap();
        tenant
            .add_auth("digest", format!("{name}:secret"))
            .await
            .unwrap();
        let tenant = tenant.with_acl([Acl::new(Perms::ALL, Id::new("auth", ""))]);
        let txn = tenant
            .txn()
            .check("/", None)
            .create(format!("/jobs/{name}"), "");
        txn.commit_once().await.unwrap();
    }
    let mut names = zk.children("/jobs").await.unwrap().names;
    names.retain(|name| !name.starts_with(".zk-"));
    assert_eq!(names.len(), 2);
}
