//! Tests that keys of `zoo.cfg` and settings in `SERVER_JVMFLAGS` have their documented effect.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};
use zk_proto::{
    Acl, Create, CreateMode, ErrorCode, Id, OpCode, Perms, ReadOp, Reconfig, Request, Txn,
    TxnRecord, Zxid, session_password,
};
use zk_server::config::ConfigSources;
use zk_server::{Config, DataError, RunningServer, Server, ServerError};
use zk_storage::memory::MemoryFileSystem;
use zk_storage::{TxnLogItem, TxnLogReader};
use zk_testkit::ReservedPort;
use zk_testkit::raw::{AsyncRawClient, get_data};

use crate::common::{
    WAIT_MAX, assert_contains, assert_no_node, connect_request, create_ephemeral,
    create_ephemeral_request, create_request, create_ttl_request, digest_auth_request,
    open_connection, open_session, reply_code, send_four_letter_word, try_handshake, wait_until,
};

const DATA_DIR: &str = "/data/version-2";

/// The configuration from these lines and flags.
fn parse_config(lines: &str, jvm_flags: &str) -> Config {
    let text = format!(
        "dataDir=/data\nclientPort=0\n4lw.commands.whitelist=*\npreAllocSize=64\n{lines}\n"
    );
    let sources = ConfigSources {
        path: Path::new("zoo.cfg"),
        text: text.as_bytes(),
        jvm_flags: &[("SERVER_JVMFLAGS", jvm_flags)],
        overrides: &[],
    };
    Config::parse(&sources, |_| Ok(None)).unwrap().config
}

async fn try_start_on_disk(
    disk: &Arc<MemoryFileSystem>,
    lines: &str,
    jvm_flags: &str,
) -> Result<RunningServer, ServerError> {
    let server = Server::builder().config(parse_config(lines, jvm_flags));
    server.file_system(disk.clone()).start().await
}

async fn start_on_disk(disk: &Arc<MemoryFileSystem>, lines: &str) -> RunningServer {
    try_start_on_disk(disk, lines, "").await.unwrap()
}

/// Starts a server with these lines and an empty disk, and connects a client.
async fn start_with_config_lines(
    lines: &str,
) -> (Arc<MemoryFileSystem>, RunningServer, AsyncRawClient) {
    start_with_flags(lines, "").await
}

async fn start_with_flags(
    lines: &str,
    jvm_flags: &str,
) -> (Arc<MemoryFileSystem>, RunningServer, AsyncRawClient) {
    let disk = Arc::new(MemoryFileSystem::new());
    let server = try_start_on_disk(&disk, lines, jvm_flags).await.unwrap();
    let client = open_session(loopback_address(&server)).await;
    (disk, server, client)
}

/// The address of the server's client port on 127.0.0.1.
fn loopback_address(server: &RunningServer) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], server.local_addr().port()))
}

fn files_with_prefix(disk: &MemoryFileSystem, prefix: &str) -> Vec<PathBuf> {
    let paths = disk.paths().into_iter();
    paths
        .filter(|path| path.to_str().unwrap().starts_with(prefix))
        .collect()
}

fn logged_txns(disk: &MemoryFileSystem) -> Vec<TxnRecord> {
    let mut records = Vec::new();
    for path in files_with_prefix(disk, &format!("{DATA_DIR}/log.")) {
        for item in TxnLogReader::open(disk, &path).unwrap() {
            if let TxnLogItem::Txn { record, .. } = item.unwrap() {
                records.push(record.unwrap());
            }
        }
    }
    records
}

#[tokio::test]
async fn session_timeouts_have_the_configured_limits() {
    for (lines, granted) in [
        ("tickTime=1000", [2000, 20_000]),
        ("minSessionTimeout=500\nmaxSessionTimeout=700", [500, 700]),
        ("", [6000, 60_000]),
    ] {
        let disk = Arc::new(MemoryFileSystem::new());
        let server = start_on_disk(&disk, lines).await;
        for (asked, granted) in [1, i32::MAX].into_iter().zip(granted) {
            let mut request = connect_request();
            request.timeout_ms = asked;
            let client = try_handshake(loopback_address(&server), &request)
                .await
                .unwrap();
            let response = client.session();
            assert_eq!(response.timeout_ms, granted, "{lines}");
        }
    }
}

#[tokio::test]
async fn the_client_port_listens_on_the_configured_addresses() {
    let has_ipv6 = std::net::TcpListener::bind("[::1]:0").is_ok();
    for (lines, flags, on_v4, on_v6) in [
        ("", "", true, true),
        ("clientPortAddress=0.0.0.0", "", true, true),
        ("clientPortAddress=::", "", true, true),
        ("clientPortAddress=127.0.0.1", "", true, false),
        ("clientPortAddress=::1", "", false, true),
        ("clientPortAddress=[::1]", "", false, true),
        ("", "-Djava.net.preferIPv4Stack=true", true, false),
        (
            "clientPortListenBacklog=7\nclientTcpKeepAlive=true",
            "",
            true,
            true,
        ),
    ] {
        let disk = Arc::new(MemoryFileSystem::new());
        if !has_ipv6 && lines.contains("::") {
            continue;
        }
        // The server of another test must not have this port on the other address.
        let reserved = ReservedPort::new().unwrap();
        let port = reserved.number();
        let lines = format!("{lines}\nclientPort={port}");
        let _server = try_start_on_disk(&disk, &lines, flags).await.unwrap();
        for (host, expected) in [("127.0.0.1", on_v4), ("::1", on_v6 && has_ipv6)] {
            let is_open = TcpStream::connect((host, port)).await.is_ok();
            assert_eq!(is_open, expected, "{lines} {flags} {host}");
        }
    }
}

#[tokio::test]
async fn logs_and_snapshots_are_in_the_configured_directories() {
    let (disk, server, mut client) = start_with_config_lines("dataLogDir=/logs").await;
    client.call_ok(create_request("/a", b"")).await.unwrap();
    assert!(files_with_prefix(&disk, "/logs/version-2/log.1").len() == 1);
    assert!(files_with_prefix(&disk, "/data/version-2/snapshot.0").len() == 1);
    assert!(files_with_prefix(&disk, "/data/version-2/log").is_empty());
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn autocreate_false_rejects_missing_directories_and_an_empty_database() {
    let disk = Arc::new(MemoryFileSystem::new());
    let refusal = try_start_on_disk(&disk, "datadir.autocreate=false", "").await;
    let error = refusal.unwrap_err();
    assert!(
        matches!(error, ServerError::Data(DataError::DataDir(_))),
        "{error}"
    );
    assert_eq!(error.exit_code(), 3);

    let refusal = try_start_on_disk(&disk, "", "-Dzookeeper.db.autocreate=false").await;
    let error = refusal.unwrap_err();
    assert_eq!(error.exit_code(), 3);
    let text = error.to_string();
    assert_contains(&text, "db.autocreate");
    assert_contains(&text, "/data/initialize");

    disk.put_file(Path::new("/data/initialize"), b"");
    let server = start_on_disk(&disk, "db.autocreate=false").await;
    assert!(
        files_with_prefix(&disk, "/data/initialize").is_empty(),
        "the server removes the file when it starts"
    );
    server.shutdown().await.unwrap();
    let server = start_on_disk(&disk, "db.autocreate=false").await;
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_log_without_a_snapshot_is_rejected_unless_trust_empty_is_set() {
    let (disk, server, mut client) = start_with_config_lines("").await;
    client.call_ok(create_request("/a", b"")).await.unwrap();
    server.shutdown().await.unwrap();
    for snapshot in files_with_prefix(&disk, &format!("{DATA_DIR}/snapshot")) {
        disk.lose_file(&snapshot);
    }
    let refusal = try_start_on_disk(&disk, "", "").await;
    assert!(matches!(
        refusal.unwrap_err(),
        ServerError::Data(DataError::Recover(_))
    ));
    let server = start_on_disk(&disk, "snapshot.trust.empty=true").await;
    let mut client = open_session(loopback_address(&server)).await;
    client.call_ok(get_data("/a")).await.unwrap();
}

#[tokio::test]
async fn the_log_has_the_configured_allocation_and_size_limit() {
    for (lines, bytes) in [("preAllocSize=16", 16 << 10), ("", 64 << 10)] {
        let (disk, _server, mut client) = start_with_config_lines(lines).await;
        client.call_ok(create_request("/a", b"")).await.unwrap();
        let log = files_with_prefix(&disk, &format!("{DATA_DIR}/log."));
        assert_eq!(disk.content(&log[0]).unwrap().len(), bytes, "{lines}");
    }
    let (disk, _server, mut client) =
        start_with_config_lines("txnLogSizeLimitInKb=1\npreAllocSize=0").await;
    for number in 0..60 {
        let request = create_request(&format!("/{number}"), b"");
        client.call_ok(request).await.unwrap();
    }
    let logs = files_with_prefix(&disk, &format!("{DATA_DIR}/log.")).len();
    assert!((4..12).contains(&logs), "{logs} logs");
}

#[tokio::test]
async fn the_number_or_the_size_of_transactions_triggers_a_snapshot() {
    for lines in ["snapCount=10", "snapSizeLimitInKb=2"] {
        let (disk, _server, mut client) = start_with_config_lines(lines).await;
        for number in 0..60 {
            let request = create_request(&format!("/{number}"), b"");
            client.call_ok(request).await.unwrap();
        }
        let snapshots = || files_with_prefix(&disk, &format!("{DATA_DIR}/snapshot.")).len();
        wait_until(lines, async || snapshots() > 1).await;
    }
}

#[tokio::test]
async fn old_snapshots_and_their_logs_are_removed_in_the_background() {
    for (lines, kept) in [
        ("autopurge.retainTime=0\nautopurge.snapRetainCount=4", 4..5),
        (
            "autopurge.retainTime=1ms\nautopurge.purgeInterval=50ms",
            3..4,
        ),
        ("autopurge.retainTime=0\nautopurge.purgeInterval=1", 8..100),
        ("autopurge.retainTime=0\nautopurge.purgeInterval=0", 8..100),
        ("autopurge.purgeInterval=1ms", 13..100),
    ] {
        let lines = &format!("snapCount=2\n{lines}");
        let (disk, _server, mut client) = start_with_config_lines(lines).await;
        let snapshots = || files_with_prefix(&disk, &format!("{DATA_DIR}/snapshot.")).len();
        let mut number = 0;
        let newest = || {
            let files = files_with_prefix(&disk, &format!("{DATA_DIR}/snapshot.")).into_iter();
            let zxid = |path: PathBuf| {
                let zxid = path.extension()?.to_str()?;
                i64::from_str_radix(zxid, 16).ok()
            };
            files.filter_map(zxid).max()
        };
        for _ in 0..12 {
            let before = newest();
            // Only a write starts a snapshot, and only after the previous snapshot is complete.
            let began = Instant::now();
            while newest() <= before {
                assert!(began.elapsed() < WAIT_MAX, "no snapshot after {before:?}");
                number += 1;
                let request = create_request(&format!("/{number}"), b"");
                client.call_ok(request).await.unwrap();
                sleep(Duration::from_millis(5)).await;
            }
        }
        wait_until(lines, async || kept.contains(&snapshots())).await;
    }
}

#[tokio::test]
async fn a_disk_that_fills_up_shows_in_the_metrics() {
    let lines = "autopurge.purgeInterval=10ms";
    let (disk, server, _client) = start_with_config_lines(lines).await;
    let mntr = async || send_four_letter_word(server.local_addr(), "mntr").await;
    for (capacity, metric) in [(Some(1), "low\t1"), (None, "low\t0")] {
        disk.set_capacity(capacity);
        let expected = format!("zk_disk_space_{metric}");
        let has_metric = async || mntr().await.contains(&expected);
        wait_until(&expected, has_metric).await;
    }
}

#[tokio::test]
async fn a_snapshot_ends_with_the_last_zxid_unless_disabled() {
    let content = async |lines| {
        let (disk, server, _client) = start_with_config_lines(lines).await;
        server.shutdown().await.unwrap();
        let snapshot = format!("{DATA_DIR}/snapshot.0");
        disk.content(Path::new(&snapshot)).unwrap()
    };
    let whole = content("").await;
    let without = content("serializeLastProcessedZxid.enabled=false").await;
    assert_eq!(whole.get(..without.len()), Some(without.as_slice()));
    // The zxid and a seal.
    assert_eq!(whole.len() - without.len(), 8 + 13);
}

#[tokio::test]
async fn digests_and_the_paths_of_a_closed_session_are_logged_unless_disabled() {
    for (lines, has_digest, has_paths) in [
        ("", true, true),
        ("digest.enabled=false", false, true),
        ("closeSessionTxn.enabled=false", true, false),
    ] {
        let (disk, server, mut client) = start_with_config_lines(lines).await;
        create_ephemeral(&mut client, "/e").await;
        client.close().await.unwrap();
        server.shutdown().await.unwrap();
        let log = logged_txns(&disk);
        assert!(log.iter().all(|txn| txn.digest.is_some() == has_digest));
        let expected = has_paths.then(|| vec!["/e".to_owned()]);
        let last = log.last().unwrap();
        assert_eq!(last.txn, Txn::CloseSession { paths: expected }, "{lines}");
        let server = start_on_disk(&disk, lines).await;
        let mut client = open_session(loopback_address(&server)).await;
        assert_no_node(&mut client, get_data("/e")).await;
    }
}

#[tokio::test]
async fn an_acknowledged_write_survives_a_power_cut_unless_force_sync_is_off() {
    for (lines, survives) in [("", true), ("forceSync=no", false)] {
        let (disk, server, mut client) = start_with_config_lines(lines).await;
        client.call_ok(create_request("/a", b"")).await.unwrap();
        let disk = Arc::new(disk.fork());
        drop(server);
        disk.power_cut(|| false);
        let found = logged_txns(&disk)
            .iter()
            .any(|record| matches!(&record.txn, Txn::Create(create) if create.path == "/a"));
        assert_eq!(found, survives, "{lines}");
    }
}

#[tokio::test]
async fn skip_acl_and_the_digest_settings_have_an_effect() {
    let closed = || {
        Request::Create(Create {
            op: OpCode::CREATE,
            path: "/closed".to_owned(),
            data: None,
            acl: vec![Acl::new(Perms::READ, Id::new("ip", "10.0.0.1"))],
            flags: 0,
            ttl_ms: 0,
        })
    };
    let sha256 = "-Dzookeeper.DigestAuthenticationProvider.digestAlg=SHA-256 \
        -Dzookeeper.DigestAuthenticationProvider.superDigest=\
        super:IMoT569muSJY1ooM++wkfFUKjxkpMuEPD90i/8Cw4m4=";
    let sha1 = "-Dzookeeper.DigestAuthenticationProvider.superDigest=\
        super:c9T5yFYCHEoR/xZ3KuYTF5tNWis=";
    for (lines, flags, credentials, expected) in [
        ("", "", None, ErrorCode::NO_AUTH),
        ("skipACL=yes", "", None, ErrorCode::OK),
        ("", sha1, Some("super:golden"), ErrorCode::OK),
        ("", sha256, Some("super:golden"), ErrorCode::OK),
        ("", sha1, Some("super:other"), ErrorCode::NO_AUTH),
    ] {
        let (_disk, _server, mut client) = start_with_flags(lines, flags).await;
        client.call_ok(closed()).await.unwrap();
        if let Some(credentials) = credentials {
            let request = digest_auth_request(credentials);
            client.call_ok(request).await.unwrap();
        }
        let code = reply_code(&mut client, get_data("/closed")).await;
        assert_eq!(code, expected, "{lines} {flags}");
    }
    let off = "DigestAuthenticationProvider.enabled=false";
    let (_disk, _server, mut client) = start_with_config_lines(off).await;
    let code = reply_code(&mut client, digest_auth_request("a:b")).await;
    assert_eq!(code, ErrorCode::AUTH_FAILED);
    client.wait_for_close().await.unwrap();
}

#[tokio::test]
async fn an_enforced_scheme_rejects_requests_before_authentication() {
    let lines = "enforce.auth.enabled=true\nenforce.auth.schemes=digest";
    let (_disk, server, mut client) = start_with_config_lines(lines).await;
    let refused = ErrorCode::SESSION_CLOSED_REQUIRE_SASL_AUTH;
    assert_eq!(reply_code(&mut client, get_data("/")).await, refused);
    client.wait_for_close().await.unwrap();
    let mut client = open_session(loopback_address(&server)).await;
    client.call_ok(digest_auth_request("a:b")).await.unwrap();
    client.call_ok(get_data("/")).await.unwrap();
    let lines = "enforce.auth.enabled=true\nenforce.auth.schemes=ip";
    let (_disk, _server, mut client) = start_with_config_lines(lines).await;
    client.call_ok(get_data("/")).await.unwrap();
}

/// The TTL nodes were created while the setting was on. They must not be lost if an operator
/// forgets the setting.
#[tokio::test]
async fn a_server_does_not_start_if_it_would_delete_ttl_nodes() {
    let (disk, server, mut client) = start_with_config_lines("extendedTypesEnabled=true").await;
    let request = create_ttl_request("/ttl", 1 << 30);
    client.call_ok(request).await.unwrap();
    server.shutdown().await.unwrap();
    let error = try_start_on_disk(&disk, "", "").await.unwrap_err();
    assert_contains(&error.to_string(), "\"/ttl\"");
    assert_eq!(error.exit_code(), 2);
    let server = start_on_disk(&disk, "extendedTypesEnabled=true").await;
    let mut client = open_session(loopback_address(&server)).await;
    client.call_ok(get_data("/ttl")).await.unwrap();
}

#[tokio::test]
async fn ttl_nodes_and_containers_are_deleted_after_the_configured_times() {
    let ttl = || create_ttl_request("/ttl", 1);
    let container = || zk_testkit::raw::create("/container", None, CreateMode::Container);
    let (_disk, _server, mut client) = start_with_config_lines("").await;
    let code = reply_code(&mut client, ttl()).await;
    assert_eq!(code, ErrorCode::UNIMPLEMENTED);

    let flags = "-Dzookeeper.extendedTypesEnabled=true -Dznode.container.checkIntervalMs=20";
    let (_disk, server, mut client) = start_with_flags("", flags).await;
    client.call_ok(ttl()).await.unwrap();
    client.call_ok(container()).await.unwrap();
    let is_deleted = async || !reply_code(&mut client, get_data("/ttl")).await.is_ok();
    wait_until("the znode is deleted", is_deleted).await;
    client.call_ok(get_data("/container")).await.unwrap();
    server.shutdown().await.unwrap();

    let flags = "-Dznode.container.checkIntervalMs=20 -Dznode.container.maxNeverUsedIntervalMs=1";
    let (_disk, _server, mut client) = start_with_flags("", flags).await;
    client.call_ok(container()).await.unwrap();
    let read = || get_data("/container");
    let is_deleted = async || !reply_code(&mut client, read()).await.is_ok();
    wait_until("the znode is deleted", is_deleted).await;
}

#[tokio::test]
async fn reconfig_fails_on_a_server_that_runs_alone() {
    let reconfig = || {
        Request::Reconfig(Reconfig {
            joining: None,
            leaving: None,
            new_members: Some("server.1=127.0.0.1:1:2".to_owned()),
            current_config: Zxid(-1),
        })
    };
    for (lines, expected) in [
        ("", ErrorCode::RECONFIG_DISABLED),
        ("reconfigEnabled=true", ErrorCode::UNIMPLEMENTED),
    ] {
        let (_disk, _server, mut client) = start_with_config_lines(lines).await;
        let code = reply_code(&mut client, reconfig()).await;
        assert_eq!(code, expected, "{lines}");
    }
}

#[tokio::test]
async fn limits_can_be_set_in_the_file_or_with_flags() {
    let long = || create_request("/a", &[0; 3000]);
    let (_disk, _server, mut client) = start_with_config_lines("").await;
    client.call_ok(long()).await.unwrap();
    for (lines, flags) in [
        ("jute.maxbuffer=2000", ""),
        ("", "-Djute.maxbuffer=2000"),
        ("", "-Djute.maxbuffer=0x7d0"),
    ] {
        let (_disk, _server, mut client) = start_with_flags(lines, flags).await;
        client.send(&[long()]).await.unwrap();
        assert!(client.wait_for_close().await.is_ok(), "{lines} {flags}");
    }
    for lines in ["maxClientCnxns=1", "maxCnxns=1", "limits.sessions=1"] {
        let (_disk, server, mut client) = start_with_config_lines(lines).await;
        let other = try_handshake(loopback_address(&server), &connect_request()).await;
        assert!(other.is_none(), "{lines}");
        client.call_ok(get_data("/")).await.unwrap();
    }
    let disk = Arc::new(MemoryFileSystem::new());
    let server = start_on_disk(&disk, "nio.sessionlessCnxnTimeout=100").await;
    let silent = open_connection(loopback_address(&server)).await;
    silent.wait_for_close().await.unwrap();
}

#[tokio::test]
async fn a_lower_limit_refuses_a_request_that_the_default_accepts() {
    let read = ReadOp::GetChildren {
        path: "/".into(),
        watch: false,
    };
    let reads = Request::MultiRead(vec![read; 2]);
    let ephemeral = create_ephemeral_request("/a");
    let set_acl = Request::SetAcl {
        path: "/".into(),
        acl: vec![Acl::new(Perms::ALL, Id::new("ip", "127.0.0.1"))],
        version: -1,
    };
    let (too_large, over_quota) = (ErrorCode::BAD_ARGUMENTS, ErrorCode::QUOTA_EXCEEDED);
    let auth = digest_auth_request("a:b");
    for (key, request, refusal) in [
        ("multiRead.maxOps", reads.clone(), too_large),
        ("multiRead.maxResponseBytes", reads, too_large),
        ("limits.ephemeralBytes", ephemeral, over_quota),
        ("limits.aclBytes", set_acl, ErrorCode::INVALID_ACL),
        ("limits.identityBytes", auth, ErrorCode::AUTH_FAILED),
    ] {
        for (line, expected) in [
            (String::new(), ErrorCode::OK),
            (format!("{key}=1"), refusal),
        ] {
            let (_disk, _server, mut client) = start_with_config_lines(&line).await;
            let code = reply_code(&mut client, request.clone()).await;
            assert_eq!(code, expected, "{key}");
        }
    }
}

#[tokio::test]
async fn only_a_higher_limit_lets_auth_stand_for_a_long_identity() {
    let login = format!("{}:secret", "x".repeat(2_000)).leak();
    let set_acl = Request::SetAcl {
        path: "/".into(),
        acl: vec![Acl::new(Perms::ALL, Id::new("auth", ""))],
        version: -1,
    };
    for (line, expected) in [
        ("", ErrorCode::INVALID_ACL),
        ("limits.authAclBytes=4000", ErrorCode::OK),
    ] {
        let (_disk, _server, mut client) = start_with_config_lines(line).await;
        client.call_ok(digest_auth_request(login)).await.unwrap();
        assert_eq!(reply_code(&mut client, set_acl.clone()).await, expected);
    }
}

#[tokio::test]
async fn a_lower_limit_refuses_a_list_that_the_default_accepts() {
    for (line, expected) in [
        ("", ErrorCode::OK),
        ("limits.listBytes=1", ErrorCode::BAD_ARGUMENTS),
    ] {
        let (_disk, _server, mut client) = start_with_config_lines(line).await;
        create_ephemeral(&mut client, "/a").await;
        let list = Request::GetEphemerals { prefix: "/".into() };
        assert_eq!(reply_code(&mut client, list).await, expected, "{line}");
    }
}

#[tokio::test]
async fn the_password_of_a_session_follows_from_its_id_only_on_request() {
    for (line, follows) in [
        ("", false),
        ("sessionPasswords.apacheCompatible=true", true),
        ("sessionPasswords.secret=sixteen-characters", false),
    ] {
        let (_disk, server, _client) = start_with_config_lines(line).await;
        let other = open_session(loopback_address(&server)).await;
        let opened = other.session().clone();
        let computed = session_password(opened.session_id);
        assert_eq!(opened.password == computed[..], follows, "{line}");
    }
}

#[tokio::test]
async fn the_class_name_of_apache_opens_the_port_for_prometheus() {
    let class = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
    let port = "metricsProvider.httpPort=0\nmetricsProvider.httpHost=127.0.0.1\n";
    let (_disk, server, _client) = start_with_config_lines(port).await;
    assert_eq!(server.metrics_addr(), None);
    let (_disk, server, _client) =
        start_with_config_lines(&format!("{port}metricsProvider.className={class}")).await;
    assert!(server.metrics_addr().unwrap().ip().is_loopback());
}

#[tokio::test]
async fn only_words_in_the_whitelist_are_answered() {
    for (lines, flags, allowed, refused) in [
        (
            "4lw.commands.whitelist=ruok, mntr",
            "",
            vec!["ruok", "mntr", "srvr"],
            "conf",
        ),
        ("", "-Dreadonlymode.enabled=true", vec!["isro", "conf"], ""),
    ] {
        let disk = Arc::new(MemoryFileSystem::new());
        let server = try_start_on_disk(&disk, lines, flags).await.unwrap();
        for word in allowed {
            let answer = send_four_letter_word(loopback_address(&server), word).await;
            assert!(!answer.contains("not in the whitelist"), "{word}: {answer}");
        }
        if !refused.is_empty() {
            let answer = send_four_letter_word(loopback_address(&server), refused).await;
            assert_contains(&answer, "not in the whitelist");
        }
    }
}
