//! Tests of the first bytes on a connection.

use zk_proto::{Record, SessionId, Zxid, session_password, write_frame};

use crate::common::{
    connect_request, open_connection, open_session, resume_request, start_temp_server,
    try_handshake,
};

#[tokio::test]
async fn a_session_opens_with_its_password_and_a_clamped_timeout() {
    let (_dir, server) = start_temp_server(|_| {}).await;
    for (asked, granted) in [(1, 4_000), (30_000, 30_000), (i32::MAX, 40_000)] {
        let mut request = connect_request();
        request.timeout_ms = asked;
        let client = try_handshake(server.local_addr(), &request).await.unwrap();
        let response = client.session();
        assert_eq!(response.timeout_ms, granted);
        assert_ne!(response.session_id, SessionId(0));
        assert_ne!(response.password, session_password(response.session_id)[..]);
        assert_eq!(response.read_only, Some(false));
    }
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_response_has_the_read_only_byte_only_if_the_request_has_it() {
    let (_dir, server) = start_temp_server(|_| {}).await;
    let mut request = connect_request();
    request.read_only = None;
    let client = try_handshake(server.local_addr(), &request).await.unwrap();
    let response = client.session();
    assert_eq!(response.read_only, None);
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_handshake_can_arrive_byte_by_byte() {
    let (_dir, server) = start_temp_server(|_| {}).await;
    let mut client = open_connection(server.local_addr()).await;
    let mut out = bytes::BytesMut::new();
    write_frame(&mut out, |out| connect_request().encode(out));
    for byte in &out {
        client.send_bytes(&[*byte]).await.unwrap();
        tokio::task::yield_now().await;
    }
    assert!(client.receive_frame().await.unwrap().is_some());
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_wrong_password_is_rejected_and_the_connection_closed() {
    let (_dir, server) = start_temp_server(|_| {}).await;
    let owner = open_session(server.local_addr()).await;
    let mut request = resume_request(&owner);
    request.password = bytes::Bytes::from_static(&[1; 16]);
    let intruder = try_handshake(server.local_addr(), &request).await.unwrap();
    let response = intruder.session();
    assert_eq!(response.session_id, SessionId(0));
    assert_eq!(response.timeout_ms, 0);
    intruder.wait_for_close().await.unwrap();
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn resuming_a_session_closes_its_older_connection() {
    let (_dir, server) = start_temp_server(|_| {}).await;
    let older = open_session(server.local_addr()).await;
    let newer = try_handshake(server.local_addr(), &resume_request(&older))
        .await
        .unwrap();
    let response = newer.session();
    assert_eq!(response.session_id, older.session().session_id);
    older.wait_for_close().await.unwrap();
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_client_with_a_newer_zxid_is_disconnected_without_an_answer() {
    let (_dir, server) = start_temp_server(|_| {}).await;
    let mut request = connect_request();
    request.last_zxid_seen = Zxid(0x7fff);
    let client = try_handshake(server.local_addr(), &request).await;
    assert!(client.is_none());
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_connection_that_begins_without_a_handshake_is_closed() {
    let (_dir, server) = start_temp_server(|_| {}).await;
    for bytes in [
        &[0, 0, 0, 3, 1, 2, 3][..],
        &[0, 0, 0, 0],
        b"\xff\xff\xff\xff",
        b"GET / HTTP/1.1\r\n",
    ] {
        let mut client = open_connection(server.local_addr()).await;
        client.send_bytes(bytes).await.unwrap();
        assert!(client.wait_for_close().await.is_ok(), "{bytes:?}");
    }
    server.shutdown().await.unwrap();
}
