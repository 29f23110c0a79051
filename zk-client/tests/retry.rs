//! Which requests a retrying handle repeats, and how long it waits before each repetition.
#![expect(clippy::disallowed_methods, reason = "a test measures waits")]

use std::time::Duration;

use tokio::time::Instant;
use zk_client::{
    ClientBuilder, ErrorCode, ErrorKind, OpCode, Outcome, RetryPolicy, SessionEnd, Stat,
};
use zk_proto::{Request, Response};

use crate::fake::{
    FIRST_SESSION_ID, FakeConnection, assert_error, connect_with, empty_data_response,
};

const THROTTLED: ErrorCode = ErrorCode::THROTTLED_OP;

fn with_short_backoff(builder: ClientBuilder) -> ClientBuilder {
    builder
        .backoff(Duration::from_millis(10))
        .max_backoff(Duration::from_secs(5))
}

/// Rejects `times` requests for `op`, and returns how long this took.
async fn throttle_requests(connection: &mut FakeConnection, op: OpCode, times: u32) -> Duration {
    let begun = Instant::now();
    for _ in 0..times {
        connection.reject_request(op, THROTTLED).await;
    }
    begun.elapsed()
}

#[tokio::test(start_paused = true)]
async fn a_read_is_repeated_with_growing_waits() {
    let (_fake, zk, mut connection) = connect_with(with_short_backoff).await;
    let server = async {
        // The minimal waits are 5, 10, 20, 40 and 80 ms.
        assert!(
            throttle_requests(&mut connection, OpCode::GET_DATA, 6).await
                >= Duration::from_millis(155)
        );
        connection
            .answer_request(OpCode::GET_DATA, empty_data_response())
            .await;
    };
    let retrying = zk.with_retry(RetryPolicy::default());
    let (read, ()) = tokio::join!(retrying.get("/a").into_future(), server);
    read.unwrap();
    let error = tokio::join!(
        zk.get("/a").submit(),
        throttle_requests(&mut connection, OpCode::GET_DATA, 1)
    )
    .0;
    assert_eq!(error.unwrap_err().kind(), ErrorKind::Throttled);
}

#[tokio::test(start_paused = true)]
async fn a_repeated_read_still_sets_its_watch() {
    let (_fake, zk, mut connection) = connect_with(with_short_backoff).await;
    let server = async {
        throttle_requests(&mut connection, OpCode::EXISTS, 2).await;
        connection
            .reject_request(OpCode::EXISTS, ErrorCode::NO_NODE)
            .await;
        connection
            .send_event(zk_proto::EventType::NodeCreated, "/a")
            .await;
    };
    let retrying = zk.with_retry(RetryPolicy::default());
    let (read, ()) = tokio::join!(retrying.exists("/a").watched().into_future(), server);
    let (stat, created) = read.unwrap();
    assert_eq!(stat, None);
    assert_eq!(created.await.unwrap().path(), Some("/a"));
}

/// The client must wait between the requests with which it searches for a znode after a lost reply.
#[tokio::test(start_paused = true)]
async fn the_search_for_a_created_znode_waits_after_throttling() {
    let (fake, zk, mut connection) = connect_with(with_short_backoff).await;
    let create = zk.create("/l/lock-", "").sequential().protected().submit();
    let (_, path) = connection.expect_create(3).await;
    drop(connection);
    let server = async {
        let mut connection = fake.accept(FIRST_SESSION_ID).await;
        connection.answer_sync("/l").await;
        let waited = throttle_requests(&mut connection, OpCode::GET_CHILDREN2, 6).await;
        assert!(waited >= Duration::from_millis(155), "{waited:?}");
        let (xid, _) = connection.expect_request(OpCode::GET_CHILDREN2).await;
        let names = vec![path.trim_start_matches("/l/").into()];
        let children = Response::ChildrenAndStat(names, Stat::default());
        connection.reply(xid, Ok(children)).await;
        connection.expect_exists(&path, 0).await;
    };
    let (created, ()) = tokio::join!(create, server);
    assert_eq!(created.unwrap().path(), path);
}

#[tokio::test(start_paused = true)]
async fn only_idempotent_writes_are_repeated_after_a_lost_reply() {
    let (fake, zk, mut connection) = connect_with(with_short_backoff).await;
    let zk = zk.with_retry(RetryPolicy::default());
    let set = zk.set("/a", "1").submit();
    let delete = zk.delete("/b").submit();
    let conditional = zk.set("/a", "1").version(7).submit();
    for op in [OpCode::SET_DATA, OpCode::DELETE, OpCode::SET_DATA] {
        connection.expect_request(op).await;
    }
    drop(connection);
    let server = async {
        let mut connection = fake.accept(FIRST_SESSION_ID).await;
        for _ in 0..2 {
            let (xid, request) = connection.next_request().await.unwrap();
            let reply = match request {
                // The server has applied the first request.
                Request::Delete { .. } => Err(ErrorCode::NO_NODE),
                Request::SetData { version: -1, .. } => Ok(Response::Stat(Stat::default())),
                other => panic!("{other:?}"),
            };
            connection.reply(xid, reply).await;
        }
    };
    let (set, delete, conditional, ()) = tokio::join!(set, delete, conditional, server);
    set.unwrap();
    delete.unwrap();
    let error = conditional.unwrap_err();
    assert_error(&error, &ErrorKind::ConnectionLoss, Outcome::Unknown);
}

/// The server may have applied the first attempt, although it rejected the second one.
#[tokio::test(start_paused = true)]
async fn an_unknown_outcome_stays_unknown() {
    let (fake, zk, mut connection) = connect_with(with_short_backoff).await;
    let set = zk
        .with_retry(RetryPolicy::default())
        .set("/a", "1")
        .submit();
    connection.expect_request(OpCode::SET_DATA).await;
    drop(connection);
    let server = async {
        let mut connection = fake.accept(FIRST_SESSION_ID).await;
        connection
            .reject_request(OpCode::SET_DATA, ErrorCode::NO_AUTH)
            .await;
    };
    let (set, ()) = tokio::join!(set, server);
    let error = set.unwrap_err();
    assert_error(&error, &ErrorKind::NoAuth, Outcome::Unknown);
}

#[tokio::test(start_paused = true)]
async fn a_rejected_create_is_repeated_and_can_still_be_undone() {
    let (_fake, zk, mut connection) = connect_with(with_short_backoff).await;
    let zk = zk.with_retry(RetryPolicy::default());
    let create = zk.create("/l/lock-", "").ephemeral().sequential().owned();
    let server = async {
        throttle_requests(&mut connection, OpCode::CREATE2, 2).await;
        connection.answer_create(1).await
    };
    let (node, path) = tokio::join!(create.into_future(), server);
    drop(node.unwrap());
    connection.expect_delete(&path).await;
}

#[tokio::test(start_paused = true)]
async fn repetition_ends_with_the_time_limit_and_with_the_session() {
    let (_fake, zk, mut connection) = connect_with(with_short_backoff).await;
    let refusing = async {
        while let Some((xid, request)) = connection.next_request().await {
            if request.op() == OpCode::CLOSE_SESSION {
                return connection.reply(xid, Ok(Response::Empty)).await;
            }
            connection.reply(xid, Err(THROTTLED)).await;
        }
    };
    let reading = async {
        let retrying = zk.with_retry(RetryPolicy::default());
        let read = retrying.get("/a").timeout(Duration::from_millis(100));
        // The time limit can pass between two attempts or during one.
        let ends = [ErrorKind::Throttled, ErrorKind::Timeout];
        let error = read.await.unwrap_err();
        assert!(ends.contains(error.kind()), "{error}");
        let session = zk.session().with_retry(RetryPolicy::default());
        let (read, _report) = tokio::join!(session.get("/a").into_future(), async {
            tokio::time::sleep(Duration::from_millis(50)).await;
            zk.close(Duration::ZERO).await
        });
        let error = read.unwrap_err();
        let closed = [
            ErrorKind::Closed,
            ErrorKind::SessionEnded(SessionEnd::Closed),
        ];
        assert!(closed.contains(error.kind()), "{error}");
    };
    tokio::join!(refusing, reading);
}

#[tokio::test(start_paused = true)]
async fn the_policy_limits_the_lost_connections() {
    let (_fake, zk, connection) = connect_with(with_short_backoff).await;
    let (set, delete) = (zk.set("/a", "").submit(), zk.delete("/a").submit());
    let long_set = zk.set("/a", [0; 4096]).submit();
    drop(connection);
    let long_set = long_set.await.unwrap_err();
    let (set, delete) = (set.await.unwrap_err(), delete.await.unwrap_err());
    for (policy, error, expected) in [
        (RetryPolicy::default(), &delete, 8),
        (RetryPolicy::default().max_connection_losses(2), &set, 2),
        (RetryPolicy::until_answered(), &long_set, 8),
        (RetryPolicy::until_answered(), &set, 20),
        (RetryPolicy::until_answered(), &delete, 20),
    ] {
        let (mut retry, mut attempts) = (zk.with_retry(policy).retry(), 1);
        while attempts < 20 && retry.back_off_after(error.clone()).await.is_ok() {
            attempts += 1;
        }
        assert_eq!(attempts, expected, "{policy:?}: {error}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_time_limit_of_a_handle_applies() {
    let (_fake, zk, mut connection) = connect_with(with_short_backoff).await;
    let (limit, policy) = (Duration::from_secs(1), RetryPolicy::default());
    let unlimited = zk
        .with_timeout(limit)
        .with_retry(RetryPolicy::until_answered());
    let read = unlimited.get("/a").submit();
    for limited in [
        unlimited.with_timeout(limit),
        zk.with_retry(policy.deadline(limit)).with_retry(policy),
    ] {
        assert_eq!(
            limited.get("/a").await.unwrap_err().kind(),
            ErrorKind::Timeout
        );
    }
    connection
        .answer_request(OpCode::GET_DATA, empty_data_response())
        .await;
    read.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_longest_duration_means_no_limit() {
    let max = Duration::MAX;
    let (fake, zk, mut connection) = connect_with(|builder| {
        builder
            .backoff(max)
            .max_backoff(max)
            .connect_timeout(max)
            .request_timeout(max)
            .disconnect_timeout(max)
    })
    .await;
    let zk = zk.with_retry(
        RetryPolicy::default()
            .deadline(max)
            .backoff(max)
            .max_backoff(max),
    );
    let read = zk.get("/a").timeout(max).submit();
    throttle_requests(&mut connection, OpCode::GET_DATA, 1).await;
    drop((fake, connection));
    tokio::time::timeout(Duration::from_secs(3600), read)
        .await
        .unwrap_err();
}
