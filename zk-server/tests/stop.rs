//! Tests that stop servers and start them again.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use tempfile::tempdir;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;
use zk_proto::{CreateMode, ErrorCode, Request, Response, Zxid};
use zk_server::{Config, DataError, Server, ServerError};
use zk_storage::FileSystem as _;
use zk_storage::memory::{FaultRates, MemoryFileSystem};
use zk_testkit::raw::get_data;

use crate::common::gated_disk::GatedDisk;
use crate::common::{
    WAIT_MAX, assert_no_node, create_ephemeral, create_request, create_request_with_mode,
    open_connection, open_session, outstanding_requests, resume_request, start_server,
    start_temp_server, try_handshake, try_send,
};

/// Every sync fails. The next sync is the one of the log, because an idle server syncs nothing
/// else.
const FAILING_SYNCS: FaultRates = FaultRates {
    read_error: 0,
    write_error: 0,
    sync_error: 1_000_000,
    directory_error: 0,
    no_space: 0,
    power_off: 0,
};

#[tokio::test]
async fn sessions_and_znodes_survive_a_restart() {
    let dir = tempdir().unwrap();
    let server = start_server(dir.path(), |_| {}).await;
    let mut client = open_session(server.local_addr()).await;
    client.call_ok(create_request("/a", b"data")).await.unwrap();
    create_ephemeral(&mut client, "/e").await;
    let mut request = resume_request(&client);
    server.shutdown().await.unwrap();
    client.wait_for_close().await.unwrap();

    let server = start_server(dir.path(), |_| {}).await;
    request.last_zxid_seen = Zxid(3);
    let mut client = try_handshake(server.local_addr(), &request).await.unwrap();
    let response = client.session();
    assert_eq!(response.session_id, request.session_id);
    let Response::Data(data, _) = client.call_ok(get_data("/a")).await.unwrap() else {
        panic!("getData returns data");
    };
    assert_eq!(data.as_deref(), Some(&b"data"[..]));
    let Response::Data(_, stat) = client.call_ok(get_data("/e")).await.unwrap() else {
        panic!("getData returns data");
    };
    assert_eq!(stat.ephemeral_owner, request.session_id.0);
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_answered_write_survives_a_stop() {
    let dir = tempdir().unwrap();
    for round in 0..20 {
        let server = start_server(dir.path(), |_| {}).await;
        let mut client = open_session(server.local_addr()).await;
        let paths: Vec<_> = (0..50).map(|number| format!("/{round}-{number}")).collect();
        let create = |path: &String| create_request(path, b"");
        let batch = paths.iter().map(create).collect::<Vec<_>>();
        client.send(&batch).await.unwrap();
        assert_eq!(client.receive_header().await.unwrap().err, ErrorCode::OK);
        server.shutdown().await.unwrap();
        let mut answered = 1;
        while client.receive_frame().await.unwrap().is_some() {
            answered += 1;
        }
        let server = start_server(dir.path(), |_| {}).await;
        let mut client = open_session(server.local_addr()).await;
        for path in paths.iter().take(answered) {
            client.call_ok(get_data(path)).await.unwrap();
        }
        server.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn several_servers_run_in_one_process() {
    let dirs = [tempdir().unwrap(), tempdir().unwrap(), tempdir().unwrap()];
    let mut servers = Vec::new();
    for dir in &dirs {
        servers.push(start_server(dir.path(), |_| {}).await);
    }
    for (number, server) in servers.iter().enumerate() {
        let mut client = open_session(server.local_addr()).await;
        let path = format!("/{number}");
        client.call_ok(create_request(&path, b"")).await.unwrap();
        assert_no_node(&mut client, get_data("/7")).await;
    }
    for server in servers {
        server.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn a_data_directory_is_locked_until_its_server_has_stopped() {
    let dir = tempdir().unwrap();
    let server = start_server(dir.path(), |_| {}).await;
    let config = Config::dev(dir.path(), 0);
    let second = Server::builder().config(config).start().await;
    let error = second.expect_err("the directory is in use");
    assert!(
        matches!(error, ServerError::Data(DataError::DataDir(_))),
        "{error}"
    );
    assert_eq!(error.exit_code(), 3);
    server.shutdown().await.unwrap();
    let server = start_server(dir.path(), |_| {}).await;
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_server_does_not_start_on_a_port_in_use() {
    let (dir, other) = (tempdir().unwrap(), tempdir().unwrap());
    let server = start_server(dir.path(), |_| {}).await;
    let config = Config::dev(other.path(), server.local_addr().port());
    let refused = Server::builder().config(config).start().await;
    let error = refused.expect_err("the port is in use");
    assert!(matches!(error, ServerError::Listen { .. }), "{error}");
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn dropping_a_server_stops_it() {
    let dir = tempdir().unwrap();
    let server = start_server(dir.path(), |_| {}).await;
    let client = open_session(server.local_addr()).await;
    drop(server);
    client.wait_for_close().await.unwrap();
    start_server(dir.path(), |_| {}).await;
}

#[tokio::test]
async fn a_failed_sync_stops_the_server_without_an_acknowledgement() {
    let dir = tempdir().unwrap();
    let disk = Arc::new(MemoryFileSystem::new());
    let mut config = Config::dev(dir.path(), 0);
    config.storage.pre_alloc_bytes = None;
    let builder = Server::builder().config(config).file_system(disk.clone());
    let mut server = builder.start().await.unwrap();
    let mut client = open_session(server.local_addr()).await;
    client.call_ok(create_request("/a", b"")).await.unwrap();
    disk.set_fault_rates(0, FAILING_SYNCS);
    client.send(&[create_request("/b", b"")]).await.unwrap();
    client.wait_for_close().await.unwrap();
    let error = timeout(WAIT_MAX, server.wait()).await.unwrap().unwrap_err();
    assert!(
        matches!(error, ServerError::Data(DataError::Log(_))),
        "{error}"
    );
    assert_eq!(error.exit_code(), 1);
    server.shutdown().await.unwrap();
}

/// The log fails while the server writes a snapshot. The server must not end before both have
/// closed their files.
#[tokio::test]
async fn a_server_with_a_failed_log_unlocks_its_directory_before_it_ends() {
    let dir = tempdir().unwrap();
    let disk = GatedDisk::new(MemoryFileSystem::new(), "partial.");
    let mut config = Config::dev(dir.path(), 0);
    config.core.snapshot_txns = 2;
    config.storage.pre_alloc_bytes = None;
    let server = |disk| {
        let builder = Server::builder().config(config.clone());
        builder.file_system(disk).start()
    };
    let mut running = server(disk.clone()).await.unwrap();
    disk.close_gate();
    // The server writes a snapshot after the second transaction. The first one opened the session.
    let mut client = open_session(running.local_addr()).await;
    client.call_ok(create_request("/a", b"")).await.unwrap();
    disk.wait_for_blocked_open().await;
    disk.disk.set_fault_rates(0, FAILING_SYNCS);
    client.send(&[create_request("/b", b"")]).await.unwrap();
    client.wait_for_close().await.expect("the log failed");
    let gated = disk.clone();
    let gate_opener = spawn_blocking(move || {
        // The gate opens after a fixed time. The server ends only after that.
        std::thread::sleep(Duration::from_millis(200));
        gated.open_gate();
    });
    let ended = timeout(WAIT_MAX, running.wait()).await.unwrap();
    assert!(
        matches!(ended, Err(ServerError::Data(DataError::Log(_)))),
        "{ended:?}"
    );
    disk.disk.set_fault_rates(0, FaultRates::default());
    let again = server(disk).await;
    gate_opener.await.unwrap();
    let again = again.expect("the directory is unlocked");
    again.shutdown().await.unwrap();
}

/// The snapshot of a large tree takes long to write, and its data is already in the log.
#[tokio::test]
async fn a_stop_does_not_wait_for_a_snapshot() {
    let dir = tempdir().unwrap();
    let disk = GatedDisk::new(MemoryFileSystem::new(), "partial.");
    let mut config = Config::dev(dir.path(), 0);
    config.core.snapshot_txns = 2;
    config.storage.pre_alloc_bytes = None;
    let server = || {
        let builder = Server::builder().config(config.clone());
        builder.file_system(disk.clone()).start()
    };
    let running = server().await.unwrap();
    disk.close_gate();
    // The server writes a snapshot after the second transaction. The first one opened the session.
    let mut client = open_session(running.local_addr()).await;
    client.call_ok(create_request("/a", b"")).await.unwrap();
    disk.wait_for_blocked_open().await;
    let stopping = tokio::spawn(running.shutdown());
    client.wait_for_close().await.expect("the loop has ended");
    disk.open_gate();
    stopping.await.unwrap().unwrap();
    let files = disk.list(&config.data_dir.join("version-2")).unwrap();
    let names = files.iter().map(|file| &*file.name);
    let snapshots: Vec<_> = names
        .filter(|name| name.contains('.') && !name.starts_with("log."))
        .collect();
    assert_eq!(snapshots, ["snapshot.0"]);
    let again = server().await.unwrap();
    let mut client = open_session(again.local_addr()).await;
    client.call_ok(get_data("/a")).await.unwrap();
    again.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_idle_connection_does_not_delay_the_stop() {
    let dir = tempdir().unwrap();
    let server = start_server(dir.path(), |config| {
        config.limits.handshake_deadline = 10 * WAIT_MAX;
    });
    let server = server.await;
    let silent = open_connection(server.local_addr()).await;
    let mut client = open_session(server.local_addr()).await;
    client.call_ok(Request::Ping).await.unwrap();
    server.shutdown().await.unwrap();
    silent.wait_for_close().await.unwrap();
}

/// There are more clients than the loop serves in one iteration, and they never pause.
#[tokio::test]
async fn busy_clients_do_not_delay_the_stop() {
    const CLIENTS: usize = 400;
    let (_dir, server) = start_temp_server(|config| {
        config.limits.connections_per_address_max = None;
    })
    .await;
    let mut idle = Vec::new();
    for _ in 0..CLIENTS {
        idle.push(open_session(server.local_addr()).await);
    }
    let mut clients = JoinSet::new();
    for mut client in idle {
        clients.spawn(async move {
            for _ in 0..4 {
                client.send(&vec![get_data("/"); 64]).await.unwrap();
            }
            while client.receive_frame().await.unwrap().is_some() {
                _ = try_send(&mut client, &[get_data("/")]).await;
            }
        });
    }
    while outstanding_requests(server.local_addr()).await < CLIENTS {}
    let stopped = timeout(WAIT_MAX, server.shutdown()).await;
    stopped.expect("in time").unwrap();
    clients.join_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_failure_under_load_is_reported() {
    fail_disk_under_load(2).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: cargo xtask test slow"]
async fn each_of_ten_disk_failures_under_load_is_reported() {
    fail_disk_under_load(10).await;
}

/// The disk fails while the loop has more writes for it.
async fn fail_disk_under_load(rounds: u64) {
    const FAILING_FILE_CREATION: FaultRates = FaultRates {
        directory_error: 1_000_000,
        sync_error: 0,
        ..FAILING_SYNCS
    };
    let dir = tempdir().unwrap();
    for round in 0..rounds {
        let disk = GatedDisk::new(MemoryFileSystem::new(), "log.");
        let mut config = Config::dev(dir.path(), 0);
        config.core.snapshot_txns = 2;
        config.storage.pre_alloc_bytes = None;
        config.limits.outstanding_requests_max = NonZeroU32::MAX;
        let builder = Server::builder().config(config).file_system(disk.clone());
        let mut server = builder.start().await.unwrap();
        let mut writers = Vec::new();
        for _ in 0..4 {
            writers.push(open_session(server.local_addr()).await);
        }
        disk.close_gate();
        let mut clients = JoinSet::new();
        for mut client in writers {
            clients.spawn(async move {
                let create = create_request_with_mode("/-", b"", CreateMode::PersistentSequential);
                while try_send(&mut client, &vec![create.clone(); 64]).await {}
            });
        }
        disk.wait_for_blocked_open().await;
        while outstanding_requests(server.local_addr()).await < 20_000 {}
        disk.disk.set_fault_rates(round, FAILING_FILE_CREATION);
        disk.open_gate();
        let error = timeout(WAIT_MAX, server.wait()).await.unwrap().unwrap_err();
        assert!(
            matches!(error, ServerError::Data(DataError::Log(_))),
            "{round}: {error}"
        );
        clients.join_all().await;
    }
}
