//! Tests of the admin command `snapshot`, and of the same request on the client port.

use std::time::{Duration, UNIX_EPOCH};

use tokio::io::AsyncReadExt as _;
use zk_proto::{Acl, ErrorCode, Id, Perms, Request, Response};
use zk_server::backup::Backup;
use zk_server::{Config, RunningServer};
use zk_storage::RealFileSystem;
use zk_testkit::raw::{AsyncRawClient, digest_auth, set_acl, set_data};

use crate::common::{
    assert_contains, create_request, mntr_value, open_connection, open_session, reply_code,
    send_four_letter_word, start_members, start_server, start_temp_server, stop_ensemble,
    wait_for_status, wait_until,
};

const LARGE_DATA_BYTES: usize = 1_000_000;

fn enable_snapshots(config: &mut Config) {
    config.admin.is_enabled = true;
    config.admin.port = 0;
    config.admin.rate_limit_interval = Duration::ZERO;
    config.admin.idle_timeout = Duration::from_secs(600);
    config.core.auth.super_digest = Some("super:D/InIHSb7yEEbrWz8b9l71RjZJU=".into());
}

/// Returns the head of the answer. The body stays in the connection.
async fn request_snapshot(
    server: &RunningServer,
    query: &str,
    auth: &str,
) -> (String, AsyncRawClient) {
    let mut client = open_connection(server.admin_addr().unwrap()).await;
    let header = if auth.is_empty() {
        "Other"
    } else {
        "Authorization"
    };
    let text = format!("GET /commands/snapshot{query} HTTP/1.0\r\n{header}: {auth}\r\n\r\n");
    client.send_bytes(text.as_bytes()).await.unwrap();
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(client.socket().read_u8().await.unwrap().into());
    }
    (head, client)
}

async fn snapshot_status(server: &RunningServer, auth: &str) -> u16 {
    let (head, _) = request_snapshot(server, "?streaming=false", auth).await;
    head.split(' ').nth(1).unwrap().parse().unwrap()
}

/// Sends the request `snapshot` on a session.
async fn read_snapshot(client: &mut AsyncRawClient, offset: usize) -> Result<Vec<u8>, ErrorCode> {
    let offset = offset as u64;
    let reply = client.call(Request::Snapshot { offset }).await.unwrap();
    match reply.response {
        Some(Response::SnapshotBytes(bytes)) => Ok(bytes.to_vec()),
        _ => Err(reply.header.err),
    }
}

/// Downloads a snapshot on the client port, with the credentials of an HTTP header.
async fn download_on_client_port(server: &RunningServer, auth: &str) -> Result<(), ErrorCode> {
    let mut client = open_session(server.local_addr()).await;
    if let Some(user) = auth.strip_prefix("digest ") {
        assert!(reply_code(&mut client, digest_auth(user)).await.is_ok());
    }
    read_rest(&mut client, &mut Vec::new()).await
}

/// Appends the rest of a snapshot to its `content` so far.
async fn read_rest(client: &mut AsyncRawClient, content: &mut Vec<u8>) -> Result<(), ErrorCode> {
    loop {
        let bytes = read_snapshot(client, content.len()).await?;
        assert!(bytes.len() <= 512 << 10);
        if bytes.is_empty() {
            return Ok(());
        }
        content.extend(bytes);
    }
}

async fn last_backup_seconds(server: &RunningServer) -> u64 {
    let value = mntr_value(server.local_addr(), "last_backup_timestamp_seconds");
    value.await.unwrap()
}

fn unix_seconds() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_secs()
}

/// Creates znodes whose snapshot is larger than the buffers of the server and of the sockets.
async fn create_large_znodes(client: &mut AsyncRawClient, count: usize) -> Vec<String> {
    let paths = Vec::from_iter((0..count).map(|number| format!("/{number}")));
    for path in &paths {
        let create = create_request(path, &vec![1; LARGE_DATA_BYTES]);
        assert!(reply_code(client, create).await.is_ok());
    }
    paths
}

#[tokio::test]
async fn a_snapshot_shows_protected_znodes_only_to_administrators() {
    for (trusts_root_acl, root_status) in [(true, 200), (false, 403)] {
        let (_dir, server) = start_temp_server(|config| {
            enable_snapshots(config);
            config.admin.trusts_root_acl = trusts_root_acl;
        })
        .await;
        let protect = async |path, user| {
            let mut client = open_session(server.local_addr()).await;
            let acl = vec![Acl::new(Perms::ALL, Id::new("auth", ""))];
            for request in [digest_auth(user), set_acl(path, acl, -1)] {
                assert!(reply_code(&mut client, request).await.is_ok());
            }
        };
        let expect = async |cases: &[(&str, u16)]| {
            for &(auth, status) in cases {
                assert_eq!(snapshot_status(&server, auth).await, status, "{auth}");
                let refusal = (status != 200).then_some(ErrorCode::NO_AUTH);
                let downloaded = download_on_client_port(&server, auth).await;
                assert_eq!(downloaded.err(), refusal, "{auth}");
            }
        };
        for auth in ["", "x509"] {
            assert_eq!(snapshot_status(&server, auth).await, 401, "{auth}");
        }
        expect(&[("ip", 200)]).await;
        protect("/zookeeper/quota", "app:pw").await;
        expect(&[("ip", 403), ("digest root:pw", 403), ("digest app:pw", 200)]).await;
        protect("/", "root:pw").await;
        expect(&[("digest app:pw", 403), ("digest root:pw", root_status)]).await;
        expect(&[("digest super:wrong", 403), ("digest super:test", 200)]).await;
        server.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn only_the_super_user_gets_a_snapshot_if_clients_need_sasl() {
    let (_dir, server) = start_temp_server(|config| {
        enable_snapshots(config);
        config.core.auth.enforced_schemes = vec!["sasl".to_owned()];
    })
    .await;
    for (auth, status) in [
        ("ip", 401),
        ("digest super:wrong", 401),
        ("digest super:test", 200),
    ] {
        assert_eq!(snapshot_status(&server, auth).await, status, "{auth}");
    }
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_paused_download_delays_no_write_and_shows_one_zxid() {
    let (dir, server) = start_temp_server(enable_snapshots).await;
    let mut client = open_session(server.local_addr()).await;
    let paths = create_large_znodes(&mut client, 40).await;
    let data = vec![1; LARGE_DATA_BYTES];
    let (head, mut download) = request_snapshot(&server, "", "ip").await;
    for path in &paths {
        assert!(
            reply_code(&mut client, set_data(path, b"later"))
                .await
                .is_ok()
        );
    }
    assert_eq!(snapshot_status(&server, "ip").await, 429);
    assert_eq!(last_backup_seconds(&server).await, 0);
    let (mut body, file) = (Vec::new(), dir.path().join("backup"));
    download.socket().read_to_end(&mut body).await.unwrap();
    assert_ne!(last_backup_seconds(&server).await, 0);
    std::fs::write(&file, &body).unwrap();
    let backup = Backup::read_file(&RealFileSystem, &file).unwrap();
    assert_contains(&head, &format!("last_zxid: {}\r", backup.zxid()));
    assert_contains(&head, &format!("snapshot_size: {}\r", body.len()));
    assert!(
        paths
            .iter()
            .all(|path| backup.tree().get(path).unwrap().data() == Some(&data))
    );
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_paused_download_ends_when_writes_need_its_memory() {
    let (_dir, server) = start_temp_server(|config| {
        enable_snapshots(config);
        config.core.memory.memory_bytes = 40 << 20;
    })
    .await;
    let mut client = open_session(server.local_addr()).await;
    let paths = create_large_znodes(&mut client, 12).await;
    let mut content = read_snapshot(&mut client, 0).await.unwrap();
    for path in &paths {
        let overwrite = set_data(path, &vec![2; LARGE_DATA_BYTES]);
        assert!(reply_code(&mut client, overwrite).await.is_ok());
    }
    let rest = read_rest(&mut client, &mut content).await;
    assert_eq!(rest, Err(ErrorCode::OPERATION_TIMEOUT));
    assert_eq!(last_backup_seconds(&server).await, 0);
    download_on_client_port(&server, "ip").await.unwrap();
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_download_on_the_client_port_shows_one_zxid_and_excludes_others() {
    let (dir, server) = start_temp_server(enable_snapshots).await;
    let mut client = open_session(server.local_addr()).await;
    let mut other = open_session(server.local_addr()).await;
    let paths = create_large_znodes(&mut client, 10).await;
    let mut content = read_snapshot(&mut client, 0).await.unwrap();
    for path in &paths {
        let changed = reply_code(&mut client, set_data(path, b"later")).await;
        assert!(changed.is_ok());
    }
    assert_eq!(snapshot_status(&server, "ip").await, 429);
    let second = read_snapshot(&mut other, 0).await;
    assert_eq!(second, Err(ErrorCode::THROTTLED_OP));
    let stolen = read_snapshot(&mut other, content.len()).await;
    assert_eq!(stolen, Err(ErrorCode::BAD_ARGUMENTS));
    read_rest(&mut client, &mut content).await.unwrap();
    let repeated = read_snapshot(&mut client, 1).await;
    assert_eq!(repeated, Err(ErrorCode::BAD_ARGUMENTS));
    let file = dir.path().join("backup");
    std::fs::write(&file, &content).unwrap();
    let backup = Backup::read_file(&RealFileSystem, &file).unwrap();
    for path in &paths {
        let data = backup.tree().get(path).unwrap().data().unwrap();
        assert_eq!(data.len(), LARGE_DATA_BYTES, "{path}");
    }
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_session_that_stops_its_download_does_not_block_other_backups() {
    let (_dir, server) = start_temp_server(|config| {
        enable_snapshots(config);
        config.core.session_timeout_min = Duration::from_secs(3600);
        config.core.session_timeout_max = Duration::from_secs(3600);
    })
    .await;
    let mut client = open_session(server.local_addr()).await;
    create_large_znodes(&mut client, 10).await;
    let mut content = read_snapshot(&mut client, 0).await.unwrap();
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(1000)).await;
    tokio::time::resume();
    while let Err(code) = download_on_client_port(&server, "ip").await {
        assert_eq!(code, ErrorCode::THROTTLED_OP);
    }
    let rest = read_rest(&mut client, &mut content).await;
    assert_eq!(rest, Err(ErrorCode::OPERATION_TIMEOUT));
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn only_authorized_calls_count_for_the_rate_limit() {
    let (dir, server) = start_temp_server(|config| {
        enable_snapshots(config);
        config.admin.rate_limit_interval = Duration::from_secs(1_000_000);
    })
    .await;
    let _session = open_session(server.local_addr()).await;
    for (auth, status) in [("", 401), ("ip", 200), ("ip", 429)] {
        assert_eq!(snapshot_status(&server, auth).await, status);
    }
    assert!(dir.path().join("version-2/snapshot.1").exists());
    let metrics = send_four_letter_word(server.local_addr(), "mntr").await;
    assert_contains(&metrics, "zk_snapshot_rate_limited_count\t1\n");
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_command_snapshot_can_be_disabled() {
    let (_dir, server) = start_temp_server(|config| {
        enable_snapshots(config);
        config.admin.is_snapshot_enabled = false;
    })
    .await;
    assert_eq!(snapshot_status(&server, "ip").await, 503);
    let downloaded = download_on_client_port(&server, "ip").await;
    assert_eq!(downloaded, Err(ErrorCode::UNIMPLEMENTED));
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_member_without_a_leader_refuses_a_snapshot() {
    let mut ensemble = start_members(3, &[1], enable_snapshots).await;
    assert_eq!(snapshot_status(ensemble[1].server(), "ip").await, 503);
    ensemble.member(2).start().await.unwrap();
    wait_for_status(&ensemble[1], |status| status.is_serving).await;
    assert_eq!(snapshot_status(ensemble[1].server(), "ip").await, 200);
    stop_ensemble(ensemble).await;
}

#[tokio::test]
async fn only_a_complete_download_is_a_backup_and_its_time_survives_a_restart() {
    let (dir, server) = start_temp_server(enable_snapshots).await;
    let mut client = open_session(server.local_addr()).await;
    assert_eq!(snapshot_status(&server, "ip").await, 200);
    let mut content = read_snapshot(&mut client, 0).await.unwrap();
    assert_eq!(last_backup_seconds(&server).await, 0);

    let earliest = unix_seconds();
    read_rest(&mut client, &mut content).await.unwrap();
    let seconds = last_backup_seconds(&server).await;
    assert!((earliest..=unix_seconds()).contains(&seconds), "{seconds}");
    let file = dir.path().join("lastBackup");
    wait_until("the time is on disk", async || file.exists()).await;
    server.shutdown().await.unwrap();

    let server = start_server(dir.path(), enable_snapshots).await;
    assert_eq!(last_backup_seconds(&server).await, seconds);
    server.shutdown().await.unwrap();

    let golden = include_str!("../../tests/golden/formats/flushed-3/lastBackup");
    let written = std::fs::read_to_string(&file).unwrap();
    assert_eq!(written.replace(&seconds.to_string(), "1767225600"), golden);

    std::fs::write(&file, "corrupt").unwrap();
    let server = start_server(dir.path(), enable_snapshots).await;
    assert_eq!(last_backup_seconds(&server).await, 0);
    server.shutdown().await.unwrap();
}
