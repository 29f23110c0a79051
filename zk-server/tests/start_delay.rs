//! After a restore, a server waits once for the old sessions to end, and answers probes meanwhile.

use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::{TempDir, tempdir};
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;
use zk_proto::ConnectRequest;
use zk_server::RunningServer;
use zk_server::backup::{Backup, ReplayEnd};
use zk_storage::{RealFileSystem, StoredHistory};
use zk_testkit::raw::get_data;

use crate::common::{
    WAIT_MAX, assert_answer, assert_contains, connect_request, create_request, open_connection,
    open_session, send_four_letter_word, start_server, try_handshake, wait_until,
};

/// No test sees this time pass.
const LONG_SESSION_TIMEOUT_MS: i32 = 3_600_000;

async fn start(dir: &Path) -> RunningServer {
    start_server(dir, |config| {
        config.admin.is_enabled = true;
        config.admin.port = 0;
        config.admin.rate_limit_interval = Duration::ZERO;
        config.core.auth.super_digest = Some("super:D/InIHSb7yEEbrWz8b9l71RjZJU=".into());
        config.core.session_timeout_max = Duration::from_hours(2);
    })
    .await
}

/// Returns a server with a long session, and a backup with the znode `/kept`.
async fn start_with_backup() -> (TempDir, RunningServer, Vec<u8>) {
    let dir = tempdir().unwrap();
    let server = start(dir.path()).await;
    let request = ConnectRequest {
        timeout_ms: LONG_SESSION_TIMEOUT_MS,
        ..connect_request()
    };
    let mut client = try_handshake(server.local_addr(), &request).await.unwrap();
    client.call_ok(create_request("/kept", b"")).await.unwrap();

    let history = StoredHistory::open(Arc::new(RealFileSystem), dir.path(), dir.path());
    let backup = Backup::replay(
        &RealFileSystem,
        None,
        &history.unwrap(),
        ReplayEnd::EndOfLogs,
    );
    let mut content = Vec::new();
    let append = |chunk: &[u8]| content.write_all(chunk);
    backup.unwrap().encode_file(append).unwrap();
    (dir, server, content)
}

/// Returns the whole response.
async fn send_http(server: &RunningServer, request: &str, body: &[u8]) -> String {
    let mut client = open_connection(server.admin_addr().unwrap()).await;
    let head = format!(
        "{request} HTTP/1.0\r\nAuthorization: digest super:test\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    let bytes = [head.as_bytes(), body].concat();
    client.send_bytes(&bytes).await.unwrap();
    let mut response = String::new();
    client.socket().read_to_string(&mut response).await.unwrap();
    response
}

/// Returns the start delay in the answer, in ms.
async fn restore(server: &RunningServer, query: &str, backup: &[u8]) -> Option<i64> {
    let response = send_http(server, &format!("POST /commands/restore{query}"), backup).await;
    assert_contains(&response, " 200 OK");
    let (_, body) = response.split_once("\r\n\r\n").unwrap();
    let answer: Value = serde_json::from_str(body).unwrap();
    answer.get("start_delay_ms")?.as_i64()
}

async fn assert_live_without_serving(server: &RunningServer) {
    let address = server.local_addr();
    assert!(try_handshake(address, &connect_request()).await.is_none());
    assert_answer(address, "ruok", "imok").await;
    assert_contains(&send_http(server, "GET /livez", b"").await, " 200 OK");
    assert_contains(&send_http(server, "GET /readyz", b"").await, " 503 ");
    // `zk-server alive` needs an answer to this word.
    let srvr = send_four_letter_word(address, "srvr").await;
    assert_contains(&srvr, "not currently serving");
    assert!(!server.status().is_serving);
}

fn has_delay_file(dir: &Path) -> bool {
    let mut entries = dir.join("version-2").read_dir().unwrap().flatten();
    entries.any(|entry| {
        entry
            .file_name()
            .to_string_lossy()
            .starts_with("start-delay.")
    })
}

#[tokio::test]
async fn a_restored_server_waits_for_the_longest_old_session_also_after_a_restart() {
    let (dir, server, backup) = start_with_backup().await;
    let delay_ms = restore(&server, "", &backup).await;
    assert_eq!(delay_ms, Some(LONG_SESSION_TIMEOUT_MS.into()));
    assert_live_without_serving(&server).await;

    timeout(WAIT_MAX, server.shutdown()).await.unwrap().unwrap();
    let server = start(dir.path()).await;
    assert_live_without_serving(&server).await;

    // The data no longer shows the old sessions.
    assert_eq!(restore(&server, "", &backup).await, Some(7_200_000));
    assert_live_without_serving(&server).await;
    assert_eq!(
        restore(&server, "?start_delay_ms=0", &backup).await,
        Some(0)
    );
    open_session(server.local_addr()).await;
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_restored_server_serves_after_the_delay_and_waits_only_once() {
    let (dir, server, backup) = start_with_backup().await;
    let refused = send_http(&server, "POST /commands/restore?start_delay_ms=1s", b"").await;
    assert_contains(&refused, " 400 ");

    let before_restore = Instant::now();
    restore(&server, "?start_delay_ms=1500", &backup).await;
    let serving = server.wait_until(|status| status.is_serving);
    timeout(WAIT_MAX, serving).await.unwrap().unwrap();
    assert!(before_restore.elapsed() >= Duration::from_millis(1500));
    wait_until("the file is removed", async || !has_delay_file(dir.path())).await;

    server.shutdown().await.unwrap();
    let server = start(dir.path()).await;
    let mut client = open_session(server.local_addr()).await;
    client.call_ok(get_data("/kept")).await.unwrap();
    server.shutdown().await.unwrap();
}
