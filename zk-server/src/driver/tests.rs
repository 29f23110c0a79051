//! Tests of the loop with its queues, but without sockets.

use std::future::{Future, poll_fn};
use std::path::Path;

use tokio::task::spawn_blocking;
use tokio::time::timeout;
use zk_proto::{ConnectRequest, Request, RequestHeader, SessionId, Xid, Zxid};
use zk_server_core::{ConnId, IncomingRequest};
use zk_storage::memory::MemoryFileSystem;

use super::*;
use crate::clients::ConnectionHandle;
use crate::clock::ServerClock;
use crate::config::Config;
use crate::lifecycle::recovery;
use crate::messages::{MESSAGES_WAITING_MAX, QUERIES_WAITING_MAX};
use crate::monitoring::disk::DiskMonitor;
use crate::stats::ServerStats;

/// The loop of a standalone server with an empty database.
async fn standalone_driver(clock: ServerClock) -> ServerDriver {
    let mut config = Config::dev(Path::new("/data"), 0);
    config.storage.pre_alloc_bytes = None;
    let stats = Arc::new(ServerStats::default());
    let disk = Arc::new(MemoryFileSystem::new());
    let disk_monitor = DiskMonitor::open(&config, disk.clone());
    let opening = {
        let (config, stats) = (config.clone(), Arc::clone(&stats));
        spawn_blocking(move || recovery::recover_server(&config, disk, clock, &stats))
    };
    let (opened, _) = opening.await.unwrap().unwrap();
    let (to_loop, from_storage) = mpsc::unbounded_channel();
    let (storage, _) = StorageThread::start(opened.storage, &config, &stats, &to_loop).unwrap();
    let (to_core, messages) = mpsc::channel(MESSAGES_WAITING_MAX);
    let (to_queries, queries) = mpsc::channel(QUERIES_WAITING_MAX);
    ServerDriver {
        core: opened.core,
        server: Arc::new(ServerContext::new(
            config,
            clock,
            stats,
            disk_monitor,
            to_core,
            to_queries,
            to_loop,
        )),
        messages,
        queries,
        storage,
        from_storage,
        audit: None,
        peers: None,
        memory_bytes_max: usize::MAX,
    }
}

fn connect_message(conn: ConnId) -> ToCore {
    let handle = Arc::new(ConnectionHandle::new(conn, ([127, 0, 0, 1], 1).into(), 0));
    let request = ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: Zxid::ZERO,
        timeout_ms: 30_000,
        session_id: SessionId(0),
        password: vec![0; 16].into(),
        read_only: None,
        disconnect: None,
        has_extensions: false,
    };
    ToCore::Connect { handle, request }
}

fn requests_message(conn: ConnId, requests: impl IntoIterator<Item = Request>) -> ToCore {
    let incoming = |(xid, request): (i32, Request)| IncomingRequest {
        prepared: None,
        header: RequestHeader {
            xid: Xid(xid),
            op: request.op(),
        },
        request: Ok(request),
    };
    ToCore::Requests {
        conn,
        requests: (1..).zip(requests).map(incoming).collect(),
        sent_ms: 0,
    }
}

#[tokio::test]
async fn an_idle_loop_does_not_wake_up_after_years() {
    const YEAR: Duration = Duration::from_hours(365 * 24);
    let driver = standalone_driver(ServerClock::started_before(3 * YEAR)).await;
    let mut running = pin!(driver.run());
    let mut iterations = 0;
    let counted = poll_fn(|context| {
        iterations += 1;
        running.as_mut().poll(context)
    });
    let ended = timeout(Duration::from_millis(100), counted).await;
    assert!(ended.is_err(), "the loop must not end");
    assert!(
        iterations < 50,
        "an idle loop must not wake up: {iterations} iterations"
    );
}

#[tokio::test]
async fn an_iteration_that_storage_has_begun_also_answers_a_query() {
    let mut driver = standalone_driver(ServerClock::start()).await;
    let (to_loop, from_storage) = mpsc::unbounded_channel();
    driver.from_storage = from_storage;
    // This message makes the first iteration the last one.
    let failure = FromStorage::Failed(ServerError::UnexpectedExit("the disk"));
    to_loop.send(failure).unwrap();
    let server = Arc::clone(&driver.server);
    let (answer, result) = futures::future::join(server.query_core(|_| ()), driver.run()).await;
    assert!(result.is_err());
    assert_eq!(answer, Some(()));
}

/// Repeats a query to the core until the answer is yes.
async fn wait_until(server: &ServerContext, matches: fn(&Core) -> bool) {
    while !server.query_core(matches).await.unwrap() {}
}

#[tokio::test]
async fn the_loop_serves_the_long_requests_of_many_clients() {
    const CLIENTS: u64 = 4000;
    let driver = standalone_driver(ServerClock::start()).await;
    let server = Arc::clone(&driver.server);
    let running = tokio::spawn(driver.run());
    let ids = || (1..=CLIENTS).map(ConnId);
    let all = async {
        for id in ids() {
            server.core.send(connect_message(id)).await.unwrap();
        }
        wait_until(&server, |core| core.sessions().count() as u64 == CLIENTS).await;
        let long = Request::GetAllChildrenNumber {
            path: "/".to_owned(),
        };
        for conn in ids() {
            let asked = requests_message(conn, [long.clone(), long.clone(), Request::CloseSession]);
            server.core.send(asked).await.unwrap();
        }
        wait_until(&server, |core| {
            core.last_zxid().0.cast_unsigned() == 2 * CLIENTS
        })
        .await;
    };
    timeout(Duration::from_secs(120), all)
        .await
        .expect("the loop processes all requests");
    server.stop.cancel();
    running.await.unwrap().unwrap();
}
