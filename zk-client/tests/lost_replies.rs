//! How the client behaves after lost replies, dropped callers and lost sessions. The server in
//! these tests causes them.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;
use zk_client::ops::Create;
use zk_client::{
    ErrorCode, ErrorKind, GapCause, Handle, OpCode, Outcome, Parents, SessionEnd, SessionId, Stat,
    State, WatchEvent, Zxid,
};
use zk_proto::{EventType, Request, Response};

use crate::fake::{
    FIRST_SESSION_ID, FakeServer, assert_error, connect, connect_with, created_path,
    empty_data_response, sequential_path,
};

const HANG_TIMEOUT: Duration = Duration::from_secs(20);

/// The create of a lock's znode.
fn lock_node_builder(handle: &Handle) -> Create {
    handle.create("/l/lock-", "").ephemeral().sequential()
}

fn node_name(path: &str) -> String {
    path.rsplit('/').next().unwrap_or_default().to_owned()
}

// --- connections that the server has closed ---

/// Whether the client first writes or first reads depends on the number of its earlier steps.
#[tokio::test(start_paused = true)]
async fn a_failed_write_loses_no_reply_that_has_arrived() {
    for earlier_requests in 0..8 {
        let (fake, zk, mut connection) = connect().await;
        for _ in 0..earlier_requests {
            let earlier = zk.delete("/earlier").submit();
            connection.expect_delete("/earlier").await;
            earlier.await.unwrap();
        }
        let answered = zk.delete("/answered").submit();
        connection.expect_delete("/answered").await;
        drop(connection);
        let _unanswered = zk.delete("/unanswered").submit();
        answered.await.unwrap();

        // The client notices the end of the connection long before its read timeout.
        let reconnected = fake.accept(FIRST_SESSION_ID);
        timeout(Duration::from_secs(1), reconnected).await.unwrap();
    }
}

// --- creates whose reply is lost ---

#[tokio::test(start_paused = true)]
async fn a_create_that_was_applied_is_found_after_its_reply_was_lost() {
    let (fake, zk, mut connection) = connect().await;
    let create = lock_node_builder(&zk).protected().submit();
    let (_, created) = connection.expect_create(3).await;
    drop(connection);
    let server = async {
        let mut connection = fake.accept(FIRST_SESSION_ID).await;
        let names = ["_c_other-lock-0000000001".to_owned(), node_name(&created)];
        connection.answer_lost_create_lookup("/l", &names).await;
        connection.expect_exists(&created, FIRST_SESSION_ID).await;
        connection
    };
    let (found, mut connection) = tokio::join!(create, server);
    let found = found.unwrap();
    assert_eq!((found.path(), found.seq()), (created.as_str(), Some(3)));
    assert_eq!(found.stat().czxid.0, 42);
    // The client must not delete the znode.
    let check = zk.sync("/").submit();
    connection.expect_request(OpCode::SYNC).await;
    drop(check);
}

#[tokio::test(start_paused = true)]
async fn a_create_that_was_not_applied_is_repeated_with_the_same_name() {
    let (fake, zk, mut connection) = connect().await;
    let create = lock_node_builder(&zk).protected().submit();
    let (_, first) = connection.expect_request(OpCode::CREATE2).await;
    drop(connection);
    let server = async {
        let mut connection = fake.accept(FIRST_SESSION_ID).await;
        connection.answer_lost_create_lookup("/l", &[]).await;
        let (xid, second) = connection.expect_request(OpCode::CREATE2).await;
        assert_eq!(first, second);
        let path = sequential_path(&second, 4);
        connection.reply_created(xid, &path, FIRST_SESSION_ID).await;
        connection
    };
    let (created, _connection) = tokio::join!(create, server);
    assert_eq!(created.unwrap().seq(), Some(4));
}

/// A server can close the connection each time because a request is too long.
#[tokio::test(start_paused = true)]
async fn a_create_fails_after_several_lost_connections() {
    let (fake, zk, mut connection) = connect().await;
    let create = lock_node_builder(&zk).protected().submit();
    let server = async {
        for _ in 0..8 {
            connection.expect_request(OpCode::CREATE2).await;
            drop(connection);
            connection = fake.accept(FIRST_SESSION_ID).await;
            connection.answer_lost_create_lookup("/l", &[]).await;
        }
        connection
    };
    let (failed, _connection) = tokio::join!(timeout(HANG_TIMEOUT, create), server);
    let error = failed.unwrap().unwrap_err();
    assert_error(&error, &ErrorKind::ConnectionLoss, Outcome::NotApplied);
}

#[tokio::test(start_paused = true)]
async fn a_protected_znode_of_an_old_session_is_replaced() {
    let (fake, zk, mut connection) = connect().await;
    let create = lock_node_builder(&zk).protected().submit();
    let (_, stale) = connection.expect_create(3).await;
    drop(connection);
    let server = async {
        let mut connection = fake.accept(FIRST_SESSION_ID).await;
        connection
            .answer_lost_create_lookup("/l", &[node_name(&stale)])
            .await;
        connection.expect_exists(&stale, FIRST_SESSION_ID - 1).await;
        connection.expect_delete(&stale).await;
        connection.answer_create(4).await;
        connection
    };
    let (created, _connection) = tokio::join!(create, server);
    assert_eq!(created.unwrap().seq(), Some(4));
}

#[tokio::test(start_paused = true)]
async fn an_unprotected_create_reports_that_its_outcome_is_unknown() {
    let (fake, zk, mut connection) = connect().await;
    let create = zk.create("/a", "").submit();
    connection.expect_request(OpCode::CREATE2).await;
    drop(connection);
    let error = create.await.unwrap_err();
    assert_error(&error, &ErrorKind::ConnectionLoss, Outcome::Unknown);
    assert_eq!(error.path(), Some("/a"));
    assert_eq!(error.session(), SessionId(FIRST_SESSION_ID));
    assert_eq!(error.server(), Some(fake.address()));
}

#[tokio::test(start_paused = true)]
async fn a_conditional_set_is_not_repeated() {
    let (fake, zk, mut connection) = connect().await;
    let set = zk.set("/counter", "6").version(5).submit();
    connection.expect_request(OpCode::SET_DATA).await;
    drop(connection);
    let read = zk.get("/counter").submit();
    let mut connection = fake.accept(FIRST_SESSION_ID).await;
    connection.expect_request(OpCode::GET_DATA).await;
    let error = set.await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown);
    drop(read);
}

#[tokio::test(start_paused = true)]
async fn a_create_continues_in_the_next_session_with_another_name() {
    let (fake, zk, mut connection) = connect().await;
    let session = zk.session();
    let free = lock_node_builder(&zk).protected().submit();
    let bound = lock_node_builder(&session).protected().submit();
    let (_, first) = connection.expect_request(OpCode::CREATE2).await;
    connection.expect_request(OpCode::CREATE2).await;
    drop(connection);
    let server = async {
        let mut connection = fake.accept(FIRST_SESSION_ID + 1).await;
        let (xid, request) = connection.expect_request(OpCode::CREATE2).await;
        assert_ne!(first, request);
        let path = sequential_path(&request, 9);
        connection
            .reply_created(xid, &path, FIRST_SESSION_ID + 1)
            .await;
        connection
    };
    let (free, bound, _connection) = tokio::join!(free, bound, server);
    assert_eq!(free.unwrap().seq(), Some(9));
    let error = bound.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::SessionEnded(SessionEnd::Expired));
    assert_eq!(session.end(), Some(SessionEnd::Expired));
    assert_eq!(zk.session().generation(), 2);
    assert_eq!(zk.session().id(), SessionId(FIRST_SESSION_ID + 1));
}

/// The client must give up the silent connection before it sends more requests on it.
#[tokio::test(start_paused = true)]
async fn after_a_pause_of_the_process_a_write_is_sent_on_the_next_connection() {
    let (fake, zk, _silent) = connect().await;
    let create = zk.create("/a", "").submit();
    // The client's task was paused for longer than the read timeout.
    tokio::time::advance(Duration::from_secs(21)).await;
    let server = async {
        let mut connection = fake.accept(FIRST_SESSION_ID).await;
        let (xid, _) = connection.expect_request(OpCode::CREATE2).await;
        connection.reply_created(xid, "/a", 0).await;
        connection
    };
    let created = timeout(HANG_TIMEOUT, async { tokio::join!(create, server).0 });
    assert_eq!(created.await.unwrap().unwrap().path(), "/a");
}

// --- callers that go away ---

#[tokio::test(start_paused = true)]
async fn a_create_dropped_before_its_reply_is_undone() {
    let (_fake, zk, mut connection) = connect().await;
    drop(lock_node_builder(&zk).protected().submit());
    let path = connection.answer_create(0).await;
    connection
        .answer_sync_and_children("/l", &[node_name(&path)], OpCode::GET_CHILDREN)
        .await;
    connection.expect_delete(&path).await;
}

#[tokio::test(start_paused = true)]
async fn a_dropped_create_is_undone_even_after_two_lost_connections() {
    let (fake, zk, mut connection) = connect().await;
    let create = lock_node_builder(&zk).owned().submit();
    let (_, path) = connection.expect_create(0).await;
    drop(create);
    drop(connection);
    let mut connection = fake.accept(FIRST_SESSION_ID).await;
    connection
        .answer_sync_and_children("/l", &[node_name(&path)], OpCode::GET_CHILDREN)
        .await;
    connection.expect_request(OpCode::DELETE).await;
    drop(connection);
    let mut connection = fake.accept(FIRST_SESSION_ID).await;
    connection
        .answer_sync_and_children("/l", &[node_name(&path)], OpCode::GET_CHILDREN)
        .await;
    connection.expect_delete(&path).await;
}

#[tokio::test(start_paused = true)]
async fn a_create_that_times_out_is_undone() {
    let (_fake, zk, mut connection) = connect().await;
    let create = lock_node_builder(&zk)
        .protected()
        .timeout(Duration::from_millis(50));
    let create = tokio::spawn(create.into_future());
    let (xid, path) = connection.expect_create(0).await;
    let error = create.await.unwrap().unwrap_err();
    assert_error(&error, &ErrorKind::Timeout, Outcome::Unknown);
    connection.reply_created(xid, &path, FIRST_SESSION_ID).await;
    // The create may already have started to search for its znode when its time limit passed.
    let deleted = async {
        loop {
            let (xid, request) = connection.next_request().await.unwrap();
            let names = vec![node_name(&path).into()];
            match request.op() {
                OpCode::DELETE => return connection.reply(xid, Ok(Response::Empty)).await,
                OpCode::GET_CHILDREN => connection.reply(xid, Ok(Response::Children(names))).await,
                OpCode::SYNC => {
                    connection
                        .reply(xid, Ok(Response::Path("/l".to_owned())))
                        .await
                }
                _ => {
                    assert_eq!(request.op(), OpCode::GET_CHILDREN2, "{request:?}");
                    let reply = Response::ChildrenAndStat(names, Stat::default());
                    connection.reply(xid, Ok(reply)).await;
                }
            }
        }
    };
    timeout(HANG_TIMEOUT, deleted).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_owned_znode_is_deleted_when_dropped_unless_it_is_kept() {
    let (_fake, zk, mut connection) = connect().await;
    for keep in [true, false] {
        let create = lock_node_builder(&zk).owned().submit();
        let path = connection.answer_create(0).await;
        let node = create.await.unwrap();
        if keep {
            assert_eq!(node.keep().path(), path);
        } else {
            drop(node);
            connection.expect_delete(&path).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn releasing_succeeds_after_a_lost_connection_and_an_unknown_outcome() {
    let (fake, zk, mut connection) = connect().await;
    let create = lock_node_builder(&zk).owned().submit();
    connection.answer_create(0).await;
    let node = create.await.unwrap();
    let release = tokio::spawn(node.release());
    connection.expect_request(OpCode::DELETE).await;
    drop(connection);
    let mut connection = fake.accept(FIRST_SESSION_ID).await;
    connection
        .reject_request(OpCode::DELETE, ErrorCode::NO_NODE)
        .await;
    release.await.unwrap().unwrap();
}

// --- order, bounds, roots ---

#[tokio::test(start_paused = true)]
async fn requests_are_sent_in_the_order_of_their_calls() {
    let (_fake, zk, mut connection) = connect().await;
    let first = zk.set("/a", "1").submit();
    let second = zk.get("/a").submit();
    let third = zk.delete("/a").submit();
    for op in [OpCode::SET_DATA, OpCode::GET_DATA, OpCode::DELETE] {
        connection.expect_request(op).await;
    }
    // The order in which the futures are awaited does not matter.
    drop((third, second, first));
}

#[tokio::test(start_paused = true)]
async fn a_linearizable_read_follows_a_write_if_the_server_has_no_extensions() {
    let (_fake, zk, mut connection) = connect().await;
    let server = async {
        // The client sends both requests before it receives a reply.
        let (sync, _) = connection.expect_request(OpCode::MULTI).await;
        let (get, _) = connection.expect_request(OpCode::GET_DATA).await;
        connection
            .reply(sync, Ok(Response::Multi(Vec::new())))
            .await;
        let data = Some(Bytes::from_static(b"x"));
        connection
            .reply(get, Ok(Response::Data(data, Stat::default())))
            .await;
    };
    let (node, ()) = tokio::join!(async { zk.get("/a").linearizable().await }, server);
    assert_eq!(&node.unwrap().data[..], b"x");
}

/// If there is space for only one of them, the read must not be sent first and return old data.
#[tokio::test(start_paused = true)]
async fn a_linearizable_read_keeps_its_order_when_requests_must_wait() {
    let (_fake, zk, mut connection) =
        connect_with(|builder| builder.max_in_flight(1).max_in_flight_bytes(1 << 20)).await;
    let before = zk.exists("/").submit();
    let server = async {
        connection
            .reject_request(OpCode::EXISTS, ErrorCode::NO_NODE)
            .await;
        connection
            .answer_request(OpCode::MULTI, Response::Multi(Vec::new()))
            .await;
        connection
            .answer_request(OpCode::GET_DATA, empty_data_response())
            .await;
    };
    let (node, _, ()) = tokio::join!(async { zk.get("/a").linearizable().await }, before, server);
    node.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_reply_has_its_zxid_even_if_the_znode_does_not_exist() {
    let (_fake, zk, mut connection) = connect().await;
    let read = zk.get("/a").submit().optional().with_zxid();
    connection
        .reject_request(OpCode::GET_DATA, ErrorCode::NO_NODE)
        .await;
    assert_eq!(read.await.unwrap(), (None, Zxid(101)));
    let set = zk.set("/a", "1").submit().with_zxid();
    connection
        .answer_request(OpCode::SET_DATA, Response::Stat(Stat::default()))
        .await;
    assert_eq!(set.await.unwrap().1, Zxid(102));
}

#[tokio::test(start_paused = true)]
async fn at_the_request_limit_submit_fails_and_await_waits() {
    let (_fake, zk, mut connection) =
        connect_with(|builder| builder.max_in_flight(2).max_in_flight_bytes(1 << 20)).await;
    let first = zk.get("/1").submit();
    let second = zk.get("/2").submit();
    let refused = zk.get("/3").submit().await.unwrap_err();
    assert_error(&refused, &ErrorKind::Overloaded, Outcome::NotApplied);
    let server = async {
        let mut answered = Vec::new();
        for _ in 0..3 {
            let (xid, request) = connection.expect_request(OpCode::GET_DATA).await;
            answered.push(request);
            connection.reply(xid, Ok(empty_data_response())).await;
        }
        answered
    };
    let waiting = zk.get("/4").into_future();
    let (first, second, waited, answered) = tokio::join!(first, second, waiting, server);
    assert!(first.is_ok() && second.is_ok() && waited.is_ok());
    assert!(matches!(&answered[2], Request::GetData { path, .. } if path == "/4"));
}

#[tokio::test(start_paused = true)]
async fn the_length_of_unanswered_requests_is_limited() {
    let (_fake, zk, mut connection) =
        connect_with(|builder| builder.max_in_flight(100).max_in_flight_bytes(1000)).await;
    let half = zk.set("/a", vec![0; 500]).submit();
    let refused = zk.set("/a", vec![0; 500]).submit().await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Overloaded);
    let small = zk.set("/a", vec![0; 100]).submit();
    for _ in 0..2 {
        connection
            .answer_request(OpCode::SET_DATA, Response::Stat(Stat::default()))
            .await;
    }
    assert!(half.await.is_ok() && small.await.is_ok());
    // A single request that exceeds the whole limit is sent alone.
    let large = zk.set("/a", vec![0; 10_000]).submit();
    connection.expect_request(OpCode::SET_DATA).await;
    let refused = zk.get("/a").submit().await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Overloaded);
    drop(large);
}

/// A request whose caller has stopped waiting still counts. Otherwise, requests to a server that
/// does not read would accumulate.
#[tokio::test(start_paused = true)]
async fn a_timed_out_request_counts_until_its_reply_or_a_lost_connection() {
    let (fake, zk, mut connection) =
        connect_with(|builder| builder.max_in_flight(1).max_in_flight_bytes(1 << 20)).await;
    let read = async |path| zk.get(path).timeout(Duration::from_millis(200)).await;
    let (late, (xid, _)) = tokio::join!(read("/1"), connection.expect_request(OpCode::GET_DATA));
    assert_eq!(late.unwrap_err().kind(), ErrorKind::Timeout);
    let refused = zk.get("/2").timeout(HANG_TIMEOUT).submit().await;
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::Overloaded);
    let data = || Ok(empty_data_response());
    connection.reply(xid, data()).await;
    let (late, _) = tokio::join!(read("/2"), connection.expect_request(OpCode::GET_DATA));
    assert_eq!(late.unwrap_err().kind(), ErrorKind::Timeout);
    drop(connection);
    let server = async {
        let mut connection = fake.accept(FIRST_SESSION_ID).await;
        let (xid, _) = connection.expect_request(OpCode::GET_DATA).await;
        connection.reply(xid, data()).await;
        connection
    };
    let (read, _connection) = tokio::join!(zk.get("/3").into_future(), server);
    assert!(read.is_ok());
}

/// kazoo#482: waiting requests must not wait forever after the client was closed.
#[tokio::test(start_paused = true)]
async fn waiting_requests_fail_when_the_client_is_closed() {
    let (_fake, zk, mut connection) =
        connect_with(|builder| builder.max_in_flight(1).max_in_flight_bytes(1000)).await;
    let first = zk.get("/").submit();
    connection.expect_request(OpCode::GET_DATA).await;
    let waiting = (0..3).map(|_| zk.get("/").into_future());
    let waiting = futures::future::join_all(waiting);
    let (results, _report) = tokio::join!(timeout(HANG_TIMEOUT, waiting), zk.close(Duration::ZERO));
    for result in results.unwrap() {
        assert_eq!(result.unwrap_err().kind(), ErrorKind::Closed);
    }
    assert_eq!(first.await.unwrap_err().kind(), ErrorKind::Closed);
}

#[tokio::test(start_paused = true)]
async fn paths_are_relative_to_the_root_of_the_handle() {
    let (_fake, zk, mut connection) = connect().await;
    let zk = zk.chroot("/app").unwrap().chroot("/part").unwrap();
    assert_eq!(zk.root(), "/app/part");
    let get = zk.get("/").submit();
    let watch = zk.get("/x").watched().submit();
    let (xid, request) = connection.expect_request(OpCode::GET_DATA).await;
    assert!(matches!(&request, Request::GetData { path, .. } if path == "/app/part"));
    connection.reply(xid, Err(ErrorCode::NO_NODE)).await;
    let error = get.await.unwrap_err();
    assert_eq!(
        (error.path(), error.kind()),
        (Some("/"), &ErrorKind::NoNode)
    );
    let message = r#"getData "/" below "/app/part": no such znode"#;
    assert_eq!(error.to_string(), message);
    connection
        .answer_request(OpCode::GET_DATA, empty_data_response())
        .await;
    connection
        .send_event(EventType::NodeDeleted, "/app/part/x")
        .await;
    let (_, deleted) = watch.await.unwrap();
    assert_eq!(deleted.await.unwrap().path(), Some("/x"));
}

#[tokio::test(start_paused = true)]
async fn missing_parents_are_created_as_containers() {
    let (_fake, zk, mut connection) = connect().await;
    let zk = zk.chroot("/app").unwrap();
    let create = zk.create("/a/b/c", "").parents(Parents::Container).submit();
    let server = async {
        connection
            .reject_request(OpCode::CREATE2, ErrorCode::NO_NODE)
            .await;
        for (path, exists) in [("/app", true), ("/app/a", false), ("/app/a/b", false)] {
            let (xid, request) = connection.expect_request(OpCode::EXISTS).await;
            assert!(matches!(&request, Request::Exists { path: seen, .. } if seen == path));
            let found = exists.then(|| Response::Stat(Stat::default()));
            connection.reply(xid, found.ok_or(ErrorCode::NO_NODE)).await;
        }
        for (path, result) in [
            ("/app/a", Err(ErrorCode::NODE_EXISTS)),
            ("/app/a/b", Ok(())),
        ] {
            let (xid, request) = connection.expect_request(OpCode::CREATE_CONTAINER).await;
            assert_eq!(created_path(&request), path);
            let made = Response::PathAndStat(path.to_owned(), Stat::default());
            connection.reply(xid, result.map(|()| made)).await;
        }
        let (xid, request) = connection.expect_request(OpCode::CREATE2).await;
        connection
            .reply_created(xid, &created_path(&request), 0)
            .await;
    };
    let (created, ()) = tokio::join!(create, server);
    assert_eq!(created.unwrap().path(), "/a/b/c");
}

#[tokio::test(start_paused = true)]
async fn a_server_without_persistent_watches_is_reported_as_too_old() {
    let (_fake, zk, mut connection) = connect().await;
    let watch = zk.watch("/a").submit();
    connection
        .reject_request(OpCode::ADD_WATCH, ErrorCode::UNIMPLEMENTED)
        .await;
    let error = watch.await.unwrap_err();
    assert_error(&error, &ErrorKind::ServerTooOld, Outcome::NotApplied);
    assert!(error.to_string().contains("3.6 or newer"), "{error}");
}

/// CURATOR-240: otherwise, the watch would stay on the server.
#[tokio::test(start_paused = true)]
async fn a_dropped_watch_is_removed_from_the_server() {
    let (_fake, zk, mut connection) = connect().await;
    let watched = zk.exists("/once").watched().submit();
    connection
        .reject_request(OpCode::EXISTS, ErrorCode::NO_NODE)
        .await;
    let streamed = zk.watch("/stream").submit();
    connection.answer_add_watch().await;
    drop(watched.await.unwrap());
    drop(streamed.await.unwrap());
    for removed in ["/once", "/stream"] {
        let (xid, request) = connection.expect_request(OpCode::REMOVE_WATCHES).await;
        assert!(matches!(&request, Request::RemoveWatches { path, .. } if path == removed));
        // The watch has fired in the meantime, and its error does not matter.
        connection.reply(xid, Err(ErrorCode::NO_WATCHER)).await;
    }
    let sync = zk.sync("/").submit();
    connection.answer_sync("/").await;
    sync.await.unwrap();
}

// --- ends ---

#[tokio::test(start_paused = true)]
async fn every_future_completes_when_the_client_is_closed() {
    let (_fake, zk, mut connection) = connect().await;
    let session = zk.session();
    let watched = zk.exists("/a").watched().submit();
    let streamed = zk.watch("/a").submit();
    connection
        .reject_request(OpCode::EXISTS, ErrorCode::NO_NODE)
        .await;
    connection.answer_add_watch().await;
    let (_, once) = watched.await.unwrap();
    let mut stream = streamed.await.unwrap();
    let unanswered = zk.get("/a").submit();
    let ended = tokio::spawn({
        let session = session.clone();
        async move { session.ended().await }
    });
    connection.expect_request(OpCode::GET_DATA).await;
    let close = zk.close(Duration::ZERO);
    let server = async {
        let (xid, _) = connection.expect_request(OpCode::CLOSE_SESSION).await;
        // The read never gets a reply, so this reply is out of order.
        drop(connection);
        xid
    };
    let (report, _) = tokio::join!(close, server);
    assert_eq!((report.session_closed, report.requests_failed), (false, 1));
    let unanswered = timeout(HANG_TIMEOUT, unanswered).await.unwrap();
    assert_eq!(unanswered.unwrap_err().kind(), ErrorKind::Closed);
    let once = timeout(HANG_TIMEOUT, once).await.unwrap();
    assert_eq!(once.unwrap_err().reason, SessionEnd::Closed);
    let end = timeout(HANG_TIMEOUT, stream.next()).await.unwrap().unwrap();
    assert_eq!(end.unwrap_err().reason, SessionEnd::Closed);
    assert!(stream.next().await.is_none());
    let end = timeout(HANG_TIMEOUT, ended).await.unwrap().unwrap();
    assert_eq!(end, SessionEnd::Closed);
    assert_eq!(*zk.get("/a").await.unwrap_err().kind(), ErrorKind::Closed);
    assert_eq!(
        zk.live_session().await.unwrap_err().kind(),
        ErrorKind::Closed
    );
    let pinned = session.live_session().await.unwrap_err();
    assert_eq!(pinned.kind(), ErrorKind::SessionEnded(SessionEnd::Closed));
    assert_eq!(zk.state(), State::Closed);
    assert!(zk.states().next().await.is_none());
}

/// A handle can be used in another runtime than the one in which its client was created.
#[test]
fn every_future_completes_when_the_clients_runtime_is_shut_down() {
    let runtime = || tokio::runtime::Runtime::new().unwrap();
    let (here, of_client) = (runtime(), runtime());
    let fake = FakeServer::start();
    let builder = of_client.block_on(async { fake.client_builder() });
    let building = of_client.spawn(builder.connect());
    let mut connection = here.block_on(fake.accept(FIRST_SESSION_ID));
    let zk = here.block_on(building).unwrap().unwrap();
    here.block_on(async {
        let session = zk.session();
        let streamed = zk.watch("/a").submit();
        connection.answer_add_watch().await;
        let mut stream = streamed.await.unwrap();
        of_client.shutdown_background();
        let end = timeout(HANG_TIMEOUT, stream.next()).await.unwrap().unwrap();
        assert_eq!(end.unwrap_err().reason, SessionEnd::Closed);
        let end = timeout(HANG_TIMEOUT, session.ended()).await.unwrap();
        assert_eq!(end, SessionEnd::Closed);
        assert_eq!(*zk.get("/a").await.unwrap_err().kind(), ErrorKind::Closed);
        assert_eq!(
            zk.live_session().await.unwrap_err().kind(),
            ErrorKind::Closed
        );
        assert_eq!(zk.state(), State::Closed);
    });
}

#[tokio::test(start_paused = true)]
async fn dropping_the_last_handle_closes_the_session() {
    let (_fake, zk, mut connection) = connect().await;
    let session = zk.session();
    let copy = zk.clone();
    drop(zk);
    let read = copy.get("/a").submit();
    connection.expect_request(OpCode::GET_DATA).await;
    drop((read, copy));
    drop(session);
    // No caller waits for the read, so the client does not wait for it either.
    connection.expect_request(OpCode::CLOSE_SESSION).await;
}

#[tokio::test(start_paused = true)]
async fn a_builder_that_reaches_no_server_returns_the_reason() {
    let unused = FakeServer::start().address();
    let error = crate::fake::client_builder(&unused.to_string())
        .connect_timeout(Duration::from_millis(200))
        .connect()
        .await
        .unwrap_err();
    let ErrorKind::Unreachable(reason) = error.kind() else {
        panic!("{error:?}");
    };
    assert!(reason.contains(&unused.to_string()), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn the_client_and_its_streams_continue_after_an_expired_session() {
    let (fake, zk, mut connection) = connect().await;
    let session = zk.session();
    let mut states = zk.states();
    let streamed = zk.watch("/a").submit();
    connection.answer_add_watch().await;
    let mut stream = streamed.await.unwrap();
    let until = session.valid_until();
    drop(connection);
    // A resumed session with another id is a new session.
    let mut connection = fake.accept(FIRST_SESSION_ID + 1).await;
    let end = timeout(HANG_TIMEOUT, session.ended()).await.unwrap();
    assert_eq!(end, SessionEnd::Expired);
    assert!(session.valid_until() <= until);
    let next = zk.live_session().await.unwrap();
    assert_eq!(
        (next.generation(), next.id()),
        (2, SessionId(FIRST_SESSION_ID + 1))
    );
    let gap = stream.next().await.unwrap().unwrap();
    assert!(matches!(
        gap,
        WatchEvent::Gap {
            cause: GapCause::SessionReplaced,
            ..
        }
    ));
    connection.expect_request(OpCode::SET_WATCHES2).await;
    let error = session.get("/a").await.unwrap_err();
    let expired = ErrorKind::SessionEnded(SessionEnd::Expired);
    assert_error(&error, &expired, Outcome::NotApplied);
    let connected = State::Connected;
    let mut from = connected;
    for to in [State::Suspended, State::Connecting, connected] {
        let change = states.next().await.unwrap();
        assert_eq!((change.from, change.to), (from, to));
        from = to;
    }
}

#[tokio::test(start_paused = true)]
async fn connect_fails_if_the_servers_keep_rejecting_an_identity() {
    let fake = FakeServer::start();
    let builder = fake.client_builder().auth("digest", "user:password");
    let server = async {
        for _ in 0..6 {
            let mut connection = fake.accept(FIRST_SESSION_ID).await;
            connection
                .reject_request(OpCode::AUTH, ErrorCode::AUTH_FAILED)
                .await;
        }
    };
    let (built, ()) = tokio::join!(builder.connect(), server);
    assert_eq!(built.unwrap_err().kind(), ErrorKind::AuthFailed);
}

#[tokio::test(start_paused = true)]
async fn ephemerals_outside_the_root_are_not_listed() {
    let (_fake, zk, mut connection) = connect().await;
    let zk = zk.chroot("/app").unwrap();
    let asked = zk.get_ephemerals("/").submit();
    let (xid, _) = connection.expect_request(OpCode::GET_EPHEMERALS).await;
    let paths = ["/app/a", "/apple/b", "/app"].map(str::to_owned);
    connection
        .reply(xid, Ok(Response::Ephemerals(paths.to_vec())))
        .await;
    assert_eq!(asked.await.unwrap(), ["/a", "/"]);
}

/// A request that meets the end of its client must still get a result.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_request_gets_a_result_when_the_client_ends() {
    for _ in 0..100 {
        let (_fake, zk, connection) = connect().await;
        let asking = (0..4).map(|_| {
            let zk = zk.clone();
            tokio::spawn(async move { while zk.get("/").submit().await.is_ok() {} })
        });
        let asking = asking.collect::<Vec<_>>();
        let closing = zk.clone();
        tokio::spawn(async move { closing.close(Duration::ZERO).await });
        // The server does not confirm the end, so the client stops at once.
        drop(connection);
        let more = (0..50).map(|_| zk.get("/").submit()).collect::<Vec<_>>();
        for request in more {
            timeout(HANG_TIMEOUT, request).await.unwrap().unwrap_err();
        }
        for task in asking {
            timeout(HANG_TIMEOUT, task).await.unwrap().unwrap();
        }
    }
}

/// Apache's servers refuse an unknown operation before they answer earlier requests.
#[tokio::test(start_paused = true)]
async fn a_server_that_refuses_a_create2_ahead_of_a_read_is_reported_as_too_old() {
    let (_fake, zk, mut connection) = connect().await;
    let _read = zk.exists("/a").submit();
    let create = zk.create("/a", "").submit();
    connection.expect_request(OpCode::EXISTS).await;
    connection
        .reject_request(OpCode::CREATE2, ErrorCode::UNIMPLEMENTED)
        .await;
    let error = create.await.unwrap_err();
    assert_error(&error, &ErrorKind::ServerTooOld, Outcome::NotApplied);
}

#[tokio::test(start_paused = true)]
async fn a_create_ttl_that_is_refused_ahead_of_a_read_fails_as_unimplemented() {
    let (fake, zk, mut connection) = connect().await;
    let read = zk.exists("/a").submit();
    let create = zk.create("/a", "").ttl(HANG_TIMEOUT).submit();
    connection.expect_request(OpCode::EXISTS).await;
    connection
        .reject_request(OpCode::CREATE_TTL, ErrorCode::UNIMPLEMENTED)
        .await;
    let error = create.await.unwrap_err();
    assert_error(&error, &ErrorKind::Unimplemented, Outcome::NotApplied);
    let mut connection = fake.accept(FIRST_SESSION_ID).await;
    connection
        .reject_request(OpCode::EXISTS, ErrorCode::NO_NODE)
        .await;
    assert_eq!(read.await.unwrap(), None);
}
