//! The client leaves a hung server soon, and stays at a server that is only slow. A fake server
//! hangs while the test does not call it.

use std::time::Duration;

use tokio::time::timeout;
use zk_client::{Client, ClientBuilder, OpCode, Stat, State};
use zk_proto::Response;

use crate::fake::{FIRST_SESSION_ID, FakeConnection, FakeServer, client_builder};

const SECOND: Duration = Duration::from_secs(1);

const WRITABLE: &str = "Zookeeper version: 3.9.5\nMode: follower\n";
const READ_ONLY: &str = "Zookeeper version: 3.9.5\nREAD-ONLY mode; serving only read-only clients";
const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests\n";

/// Panics if a client tries to move to this server.
async fn answer_probes_for(time: Duration, server: &FakeServer, answer: &str) {
    let answer_all = async {
        loop {
            server.answer_probe(answer).await;
        }
    };
    let _elapsed = timeout(time, answer_all).await;
}

fn builder_for(first: &FakeServer, second: &FakeServer) -> ClientBuilder {
    client_builder(&format!("{},{}", first.address(), second.address()))
}

/// Returns a client with a timeout of 30 s, its connection, its server, and another server.
async fn connect() -> (Client, FakeConnection, FakeServer, FakeServer) {
    let (own, other) = (FakeServer::start(), FakeServer::start());
    let zk = builder_for(&own, &other).connect_in_background().unwrap();
    let (connection, is_swapped) = tokio::select! {
        connection = own.accept(FIRST_SESSION_ID) => (connection, false),
        connection = other.accept(FIRST_SESSION_ID) => (connection, true),
    };
    zk.live_session().await.unwrap();
    if is_swapped {
        (zk, connection, other, own)
    } else {
        (zk, connection, own, other)
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_waits_about_half_a_second_for_a_hung_server() {
    for seed in 0..8 {
        let (hung, healthy) = (FakeServer::start(), FakeServer::start());
        let builder = builder_for(&hung, &healthy).random_seed(seed);
        let connect = builder.connect_timeout(SECOND * 6 / 10).connect();
        tokio::join!(connect, healthy.accept(FIRST_SESSION_ID))
            .0
            .unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_is_served_elsewhere_within_two_seconds_and_the_client_stays_connected() {
    let (zk, _connection, _hung, other) = connect().await;
    let mut states = zk.states();
    let read = zk.exists("/a").timeout(2 * SECOND).submit();
    let mut connection = other.accept(FIRST_SESSION_ID).await;
    connection.expect_exists("/a", 0).await;
    read.await.unwrap();
    let change = states.next().await.unwrap();
    assert_eq!(change.to, State::Connected);
    assert_eq!(change.server, Some(other.address()));
}

#[tokio::test(start_paused = true)]
async fn an_idle_client_moves_within_a_third_of_its_timeout() {
    let (_zk, _connection, _hung, other) = connect().await;
    timeout(10 * SECOND, other.read_handshake()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_write_without_recovery_keeps_its_connection() {
    let (zk, mut connection, _hung, other) = connect().await;
    let write = zk.set("/a", "").submit();
    assert!(timeout(15 * SECOND, other.accept_any()).await.is_err());
    connection
        .answer_request(OpCode::SET_DATA, Response::Stat(Stat::default()))
        .await;
    write.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_client_stays_while_all_servers_hang() {
    let (zk, mut connection, _own, _other) = connect().await;
    let read = zk.exists("/a").submit();
    tokio::time::sleep(15 * SECOND).await;
    connection.expect_exists("/a", 0).await;
    read.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_overloaded_server_keeps_its_client_and_gets_few_probes() {
    let (zk, mut connection, own, other) = connect().await;
    let read = zk.exists("/a").submit();
    let mut probes = 0;
    let answer_probes = async {
        loop {
            own.accept_any().await;
            probes += 1;
        }
    };
    tokio::select! {
        _ = timeout(15 * SECOND, answer_probes) => {}
        _ = other.accept_any() => panic!("the client contacts another server"),
    }
    assert_eq!(probes, 5);
    connection.expect_exists("/a", 0).await;
    read.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_client_leaves_a_server_that_reports_that_it_cannot_write() {
    for answer in [NOT_SERVING, READ_ONLY] {
        let (zk, _connection, own, other) = connect().await;
        let read = zk.exists("/a").submit();
        let mut connection = tokio::select! {
            () = answer_probes_for(2 * SECOND, &own, answer) => panic!("the client stays"),
            connection = other.accept(FIRST_SESSION_ID) => connection,
        };
        connection.expect_exists("/a", 0).await;
        read.await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_writable_server_replaces_a_hung_one() {
    for answer in [NOT_SERVING, READ_ONLY] {
        let (zk, mut connection, _hung, other) = connect().await;
        let read = zk.exists("/a").submit();
        answer_probes_for(15 * SECOND, &other, answer).await;
        connection.expect_exists("/a", 0).await;
        read.await.unwrap();
    }
}

/// Some of these elections end between the probe of the own server and that of the other one.
#[tokio::test(start_paused = true)]
async fn the_client_keeps_its_connection_during_an_election() {
    for tenths in 1..50 {
        let (zk, mut connection, own, other) = connect().await;
        let read = zk.exists("/a").submit();
        let elect = async |server| {
            answer_probes_for(SECOND * tenths / 10, server, NOT_SERVING).await;
            answer_probes_for(5 * SECOND, server, WRITABLE).await;
        };
        tokio::join!(elect(&own), elect(&other));
        connection.expect_exists("/a", 0).await;
        read.await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_only_client_finds_a_writable_server_behind_its_only_address() {
    let balancer = FakeServer::start();
    let builder = balancer.client_builder().read_only(true);
    let _zk = builder.connect_in_background().unwrap();
    let (mut connection, _) = balancer.read_handshake().await;
    connection.answer_handshake(FIRST_SESSION_ID, true).await;
    answer_probes_for(3 * SECOND, &balancer, READ_ONLY).await;
    timeout(5 * SECOND, balancer.read_handshake())
        .await
        .unwrap();
}
