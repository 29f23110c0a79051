//! The waits outside the session's state machine suit distant servers with slow disks.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use zk_client::{Client, Connect, OpCode, Transport, async_trait};

use crate::fake::{FIRST_SESSION_ID, FakeConnection, FakeConnector, FakeServer, client_builder};

/// TCP and TLS 1.2 with a round trip of 300 ms.
const DIAL: Duration = Duration::from_millis(900);
const WRITE: Duration = Duration::from_millis(2900);

/// Delays the connections to one server.
#[derive(Debug)]
struct DistantConnector(SocketAddr);

#[async_trait]
impl Connect for DistantConnector {
    async fn connect(&self, server: SocketAddr) -> io::Result<Box<dyn Transport>> {
        if server == self.0 {
            sleep(DIAL).await;
        }
        FakeConnector { buffer_bytes: 1024 }.connect(server).await
    }
}

/// Returns a client, its connection, its distant server, and a near server.
async fn connect() -> (Client, FakeConnection, FakeServer, FakeServer) {
    let distant = FakeServer::start();
    let near = FakeServer::start();
    let builder = client_builder(&format!("{},{}", distant.address(), near.address()));
    let builder = builder.connector(DistantConnector(distant.address()));
    let zk = builder.connect_in_background().unwrap();
    let refuse_all = async {
        loop {
            near.accept_any().await;
        }
    };
    let accept_slowly = async {
        let (mut connection, _) = distant.read_handshake().await;
        let _elapsed = timeout(WRITE, distant.read_handshake()).await;
        connection.grant_session(FIRST_SESSION_ID).await;
        connection
    };
    let connection = tokio::select! {
        connection = accept_slowly => connection,
        never = refuse_all => never,
    };
    zk.live_session().await.unwrap();
    (zk, connection, distant, near)
}

#[tokio::test(start_paused = true)]
async fn the_client_stays_at_a_distant_server_although_a_near_one_answers_probes_first() {
    let (zk, mut connection, distant, near) = connect().await;
    let read = zk.exists("/a").submit();
    tokio::select! {
        _ = timeout(WRITE, distant.read_handshake()) => {}
        _ = near.read_handshake() => panic!("the client moves"),
    }
    connection.expect_exists("/a", 0).await;
    read.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_client_leaves_a_distant_server_that_hangs() {
    let (zk, _connection, _hung, near) = connect().await;
    let _read = zk.exists("/a").submit();
    let limit = Duration::from_secs(2) + DIAL * 2;
    timeout(limit, near.read_handshake()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_write_turn_outlasts_a_read_and_a_write() {
    let (zk, _connection, _distant, _near) = connect().await;
    let _turn = zk.wait_for_write_turn("/a").await;
    let next = timeout(WRITE * 3 / 2, zk.wait_for_write_turn("/a"));
    assert!(next.await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_dropped_client_has_time_for_two_writes() {
    let (zk, mut connection, _distant, _near) = connect().await;
    let task = zk.spawn_final_task(sleep(WRITE * 2));
    drop(zk);
    while connection.next_request().await.unwrap().1.op() != OpCode::CLOSE_SESSION {}
    assert!(task.is_finished());
}
