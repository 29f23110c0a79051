//! Tests of the admin command `shed_connections`.

use serde_json::{Value, json};
use tokio::io::AsyncReadExt as _;
use zk_proto::{Acl, DisconnectTimeout, EventType, Id, Perms, Reader, Record as _};
use zk_proto::{ReplyHeader, WatcherEvent, Xid};
use zk_server::{Config, RunningServer};
use zk_testkit::raw::{digest_auth, exists, set_acl};

use crate::common::{
    assert_contains, connect_request, create_ephemeral, open_connection, open_session,
    resume_request, start_temp_server, start_with_session, try_handshake,
};

const SUPER_USER: &str = "digest super:test";
const ALL: &str = r#"{"percentage": 100}"#;

fn enable_admin_server(config: &mut Config) {
    config.admin.is_enabled = true;
    config.admin.port = 0;
    config.admin.trusts_root_acl = true;
    config.core.auth.super_digest = Some("super:D/InIHSb7yEEbrWz8b9l71RjZJU=".into());
}

/// Runs the command, and returns the status and the answer.
async fn shed(server: &RunningServer, method: &str, auth: &str, body: &str) -> (u16, Value) {
    let mut client = open_connection(server.admin_addr().unwrap()).await;
    let headers = format!("Authorization: {auth}\r\nContent-Length: {}", body.len());
    let text = format!("{method} /commands/shed HTTP/1.0\r\n{headers}\r\n\r\n{body}");
    client.send_bytes(text.as_bytes()).await.unwrap();
    let mut answer = String::new();
    client.socket().read_to_string(&mut answer).await.unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    (status, serde_json::from_str(body).unwrap())
}

#[tokio::test]
async fn shedding_closes_the_requested_part_of_the_connections() {
    let (_dir, server) = start_temp_server(enable_admin_server).await;
    let mut clients = Vec::new();
    for _ in 0..10 {
        clients.push(open_session(server.local_addr()).await);
    }
    for (percentage, closed) in [(0, 0), (25, 3)] {
        let body = json!({ "percentage": percentage }).to_string();
        let expected = json!({
            "connections_shed": closed, "percentage_requested": percentage,
            "command": "shed_connections", "error": null,
        });
        assert_eq!(
            shed(&server, "POST", SUPER_USER, &body).await,
            (200, expected)
        );
    }
    let mut open = 0;
    for client in &mut clients {
        open += usize::from(client.call(exists("/", false)).await.is_ok());
    }
    assert_eq!(open, 7);
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn shedding_cancels_the_disconnect_timeout_and_keeps_the_session() {
    let (_dir, server) = start_temp_server(enable_admin_server).await;
    let mut request = connect_request();
    request.read_only = Some(false);
    request.disconnect = Some(DisconnectTimeout {
        timeout_ms: 1,
        epoch: 0,
    });
    let mut client = try_handshake(server.local_addr(), &request).await.unwrap();
    assert!(client.session().disconnect.is_some());
    create_ephemeral(&mut client, "/lock").await;
    assert_eq!(shed(&server, "POST", SUPER_USER, ALL).await.0, 200);

    let frame = client.receive_frame().await.unwrap().unwrap();
    let reader = &mut Reader::new(&frame);
    assert_eq!(ReplyHeader::decode(reader).unwrap().xid, Xid::NOTIFICATION);
    assert_eq!(WatcherEvent::decode(reader).unwrap().event, EventType::None);
    let request = resume_request(&client);
    client.wait_for_close().await.unwrap();
    let mut client = try_handshake(server.local_addr(), &request).await.unwrap();
    client.call_ok(exists("/lock", false)).await.unwrap();
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn shedding_needs_an_administrator_and_a_valid_percentage() {
    let (_dir, server, mut client) = start_with_session(enable_admin_server).await;
    let acl = vec![Acl::new(Perms::ALL, Id::new("auth", ""))];
    client.call_ok(digest_auth("root:pw")).await.unwrap();
    client.call_ok(set_acl("/", acl, -1)).await.unwrap();
    assert_eq!(shed(&server, "GET", "digest root:pw", "").await.0, 405);
    assert_eq!(shed(&server, "POST", "", ALL).await.0, 401);
    assert_eq!(shed(&server, "POST", "digest app:pw", ALL).await.0, 403);
    for (body, error) in [
        ("", "Request body is required"),
        ("{", "Invalid JSON"),
        ("{}", "Missing required parameter: percentage"),
        (r#"{"percentage": 101}"#, "between 0 and 100"),
        (r#"{"percentage": -1}"#, "between 0 and 100"),
    ] {
        let (status, answer) = shed(&server, "POST", "digest root:pw", body).await;
        assert_eq!(status, 400, "{body}");
        assert_contains(&answer.to_string(), error);
    }
    client.call_ok(exists("/", false)).await.unwrap();
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_address_in_the_acl_of_the_root_makes_no_administrator() {
    let (_dir, server, mut client) = start_with_session(enable_admin_server).await;
    let acl = vec![Acl::new(Perms::ALL, Id::new("ip", "127.0.0.1"))];
    client.call_ok(set_acl("/", acl, -1)).await.unwrap();
    assert_eq!(shed(&server, "POST", "ip", ALL).await.0, 403);
    server.shutdown().await.unwrap();
}
