//! Tests of the loop with its queues, but without sockets.

use std::future::{Future, poll_fn};
use std::path::Path;

use tokio::task::spawn_blocking;
use tokio::time::timeout;
use zk_proto::{Request, RequestHeader, SessionId, Xid, Zxid};
use zk_storage::memory::MemoryFileSystem;

use super::*;
use crate::clock::Clock;
use crate::config::Config;
use crate::recovery;
use crate::stats::ServerStats;

/// The loop of a standalone server with an empty database.
async fn driver(clock: Clock) -> Driver {
    let mut config = Config::dev(Path::new("/data"), 0);
    config.storage.pre_alloc_bytes = None;
    let stats = Arc::new(ServerStats::default());
    let opening = {
        let (config, stats) = (config.clone(), Arc::clone(&stats));
        let disk = Arc::new(MemoryFileSystem::new());
        spawn_blocking(move || recovery::open(&config, disk, clock, &stats))
    };
    let opened = opening.await.unwrap().unwrap();
    let (to_loop, from_storage) = mpsc::unbounded_channel();
    let (storage, _) = StorageThread::start(opened.disk, &config, &stats, &to_loop).unwrap();
    let (to_core, messages) = mpsc::channel(MESSAGES_WAITING_MAX);
    let (to_ask, questions) = mpsc::channel(QUESTIONS_WAITING_MAX);
    Driver {
        core: opened.core,
        server: Arc::new(Shared::new(config, clock, stats, to_core, to_ask)),
        messages,
        questions,
        storage,
        from_storage,
        peers: None,
    }
}

#[tokio::test]
async fn an_idle_loop_does_not_wake_up_after_years() {
    const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);
    let driver = driver(Clock::started_before(3 * YEAR)).await;
    let mut running = pin!(driver.run());
    let mut turns = 0;
    let counted = poll_fn(|context| {
        turns += 1;
        running.as_mut().poll(context)
    });
    let ended = timeout(Duration::from_millis(100), counted).await;
    assert!(ended.is_err(), "the loop must not end");
    assert!(turns < 50, "an idle loop must not wake up: {turns} turns");
}

/// Repeats a question to the core until the answer is yes.
async fn wait_until(server: &Shared, is_it: fn(&Core) -> bool) {
    while !server.inspect(is_it).await.unwrap() {}
}

/// A turn must not look at every postponed request. Otherwise this test takes too long.
#[tokio::test]
async fn the_cost_of_a_long_request_does_not_grow_with_the_number_of_clients() {
    const CLIENTS: u64 = 4000;
    let driver = driver(Clock::start()).await;
    let server = Arc::clone(&driver.server);
    let running = tokio::spawn(driver.run());
    let ids = || (1..=CLIENTS).map(ConnId);
    let all = async {
        for id in ids() {
            let link = Arc::new(ClientLink::new(id, ([127, 0, 0, 1], 1).into(), 0));
            let request = ConnectRequest {
                protocol_version: 0,
                last_zxid_seen: Zxid::ZERO,
                timeout_ms: 30_000,
                session_id: SessionId(0),
                password: vec![0; 16].into(),
                read_only: None,
                disconnect: None,
            };
            let connect = ToCore::Connect { link, request };
            server.core.send(connect).await.unwrap();
        }
        wait_until(&server, |core| core.sessions().count() as u64 == CLIENTS).await;
        let long = Request::GetAllChildrenNumber {
            path: "/".to_owned(),
        };
        for conn in ids() {
            let incoming = |xid| Incoming {
                header: RequestHeader {
                    xid: Xid(xid),
                    op: long.op(),
                },
                request: Ok(long.clone()),
            };
            let asked = ToCore::Requests {
                conn,
                requests: vec![incoming(1), incoming(2)],
                sent_ms: 0,
            };
            server.core.send(asked).await.unwrap();
            let gone = ToCore::Disconnected {
                conn,
                by_client: true,
            };
            server.core.send(gone).await.unwrap();
        }
        wait_until(&server, |core| core.session_of(ConnId(CLIENTS)).is_none()).await;
    };
    timeout(Duration::from_secs(10), all)
        .await
        .expect("the loop processes all requests in time");
    server.stop.cancel();
    running.await.unwrap().unwrap();
}
