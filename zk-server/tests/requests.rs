//! Tests of requests and replies, on one connection and on several.

use std::sync::Arc;

use tempfile::tempdir;
use zk_proto::{ErrorCode, Request, Response, Xid, write_request};
use zk_testkit::raw::get_data;

use crate::common::{
    assert_no_node, clear_data_request, create_ephemeral, create_ephemeral_request, create_request,
    exists_watch_request, open_session, receive_event, resume_request, start_server,
    start_temp_server, start_with_session, try_handshake,
};

#[tokio::test]
async fn pipelined_requests_are_answered_in_order() {
    let (_dir, server, mut client) = start_with_session(|_| {}).await;
    let mut requests = vec![create_request("/a", b"0")];
    for _ in 0..500 {
        requests.push(get_data("/a"));
        requests.push(clear_data_request("/a"));
        requests.push(Request::Ping);
    }
    // The pings are numbered too. Their replies must have the reserved xid.
    let mut frames = bytes::BytesMut::new();
    for (request, xid) in requests.iter().zip(1..) {
        write_request(&mut frames, Xid(xid), request);
    }
    client.send_bytes(&frames).await.unwrap();
    let mut zxid = None;
    for (index, request) in requests.iter().enumerate() {
        let header = client.receive_header().await.unwrap();
        let xid = i32::try_from(index + 1).unwrap();
        let expected = if *request == Request::Ping {
            Xid::PING
        } else {
            Xid(xid)
        };
        assert_eq!(header.xid, expected);
        assert_eq!(header.err, ErrorCode::OK);
        assert!(Some(header.zxid) >= zxid, "zxids never decrease");
        zxid = Some(header.zxid);
    }
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_event_arrives_before_the_reply_to_its_change() {
    let (_dir, server, mut client) = start_with_session(|_| {}).await;
    assert_no_node(&mut client, exists_watch_request("/a")).await;
    client.send(&[create_request("/a", b"")]).await.unwrap();
    receive_event(&mut client).await;
    assert_eq!(client.receive_header().await.unwrap().xid, Xid(2));
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn closing_the_session_is_answered_before_the_connection_ends() {
    let (_dir, server, mut client) = start_with_session(|_| {}).await;
    create_ephemeral(&mut client, "/e").await;
    client.call_ok(Request::CloseSession).await.unwrap();
    client.wait_for_close().await.unwrap();
    let mut other = open_session(server.local_addr()).await;
    assert_no_node(&mut other, get_data("/e")).await;
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_silent_session_expires_with_its_ephemeral_nodes() {
    let (_dir, server, mut other) = start_with_session(|config| {
        config.core.tick = std::time::Duration::from_millis(20);
        config.core.session_timeout_min = std::time::Duration::from_millis(40);
    })
    .await;
    let mut owner = open_session(server.local_addr()).await;
    owner.call_ok(create_ephemeral_request("/e")).await.unwrap();
    let watch = exists_watch_request("/e");
    let response = other.call_ok(watch).await.unwrap();
    assert!(matches!(response, Response::Stat(_)));
    // The session gets its short timeout only when it may expire.
    let mut request = resume_request(&owner);
    request.timeout_ms = 100;
    let silent = try_handshake(server.local_addr(), &request).await.unwrap();
    receive_event(&mut other).await;
    silent.wait_for_close().await.unwrap();
    server.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_sessions_write_and_read_at_once() {
    let dir = tempdir().unwrap();
    let server = Arc::new(start_server(dir.path(), |_| {}).await);
    let mut tasks = tokio::task::JoinSet::new();
    for number in 0..20 {
        let address = server.local_addr();
        tasks.spawn(async move {
            let mut client = open_session(address).await;
            let path = format!("/n{number}");
            client.call_ok(create_request(&path, b"")).await.unwrap();
            for round in 0..50_u32 {
                let data = bytes::Bytes::copy_from_slice(&round.to_be_bytes());
                let set = Request::SetData {
                    path: path.clone(),
                    data: Some(data.clone()),
                    version: round.cast_signed(),
                };
                client.call_ok(set).await.unwrap();
                let Response::Data(seen, stat) = client.call_ok(get_data(&path)).await.unwrap()
                else {
                    panic!("getData returns data");
                };
                assert_eq!(seen, Some(data));
                assert_eq!(stat.version, round.cast_signed() + 1);
            }
        });
    }
    while let Some(ended) = tasks.join_next().await {
        ended.unwrap();
    }
    Arc::into_inner(server).unwrap().shutdown().await.unwrap();
}

#[tokio::test]
async fn one_change_sends_an_event_to_every_watcher() {
    let (_dir, server) = start_temp_server(|_| {}).await;
    let mut watchers = Vec::new();
    for _ in 0..20 {
        let mut client = open_session(server.local_addr()).await;
        client.send(&[exists_watch_request("/a")]).await.unwrap();
        let code = client.receive_header().await.unwrap().err;
        assert_eq!(code, ErrorCode::NO_NODE);
        watchers.push(client);
    }
    let mut client = open_session(server.local_addr()).await;
    client.call_ok(create_request("/a", b"")).await.unwrap();
    for watcher in &mut watchers {
        receive_event(watcher).await;
    }
    server.shutdown().await.unwrap();
}
