//! Tests of an ensemble in one process, with real sockets and disks. The members elect a leader,
//! serve clients, stop and rejoin.

use std::time::Duration;

use bytes::BytesMut;
use tempfile::tempdir;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpSocket};
use tokio::time::timeout;
use zk_proto::quorum::{Address, InitialMessage, InitialMessageFormat};
use zk_proto::{Request, Response, ServerId};
use zk_server::config::ListenAddress;
use zk_server::{Config, DataError, Server, ServerError, ServerStatus, local_ensemble};
use zk_storage::RealFileSystem;
use zk_testkit::Ensemble;
use zk_testkit::raw::{AsyncRawClient, get_data, set_data};

use crate::common::gated_disk::GatedDisk;
use crate::common::{
    WAIT_MAX, assert_contains, create_request, create_ttl_request, open_connection,
    open_session_at, start_members, start_when_unlocked, stop_ensemble, try_send, wait_for_status,
};

/// Reads data after a sync, so the result includes all earlier writes.
async fn read_after_sync(client: &mut AsyncRawClient, path: &str) -> Vec<u8> {
    let request = Request::Sync { path: "/".into() };
    client.call_ok(request).await.unwrap();
    match client.call_ok(get_data(path)).await.unwrap() {
        Response::Data(Some(data), _) => data.to_vec(),
        response => panic!("{response:?} contains no data"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_through_one_member_is_visible_through_all_members() {
    let ensemble = Ensemble::start(3).await.unwrap();
    for id in ensemble.ids() {
        let path = format!("/by-{id}");
        let mut client = open_session_at(&ensemble[id]).await;
        client.call_ok(create_request(&path, b"v")).await.unwrap();
        for other in ensemble.ids() {
            let mut reader = open_session_at(&ensemble[other]).await;
            let data = read_after_sync(&mut reader, &path).await;
            assert_eq!(data, b"v", "from {other}");
        }
    }
    stop_ensemble(ensemble).await;
}

/// Without a leader, the member cannot forward the client's pings. So the session would expire
/// while the client still reads its last replies.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_a_leader_disconnects_a_slow_client() {
    const REPLIES: usize = 30;
    let mut ensemble = Ensemble::start(3).await.unwrap();
    let mut client = open_session_at(&ensemble[1]).await;
    let request = create_request("/a", &[1; 1_000_000]);
    client.call_ok(request).await.unwrap();
    client.send(&vec![get_data("/a"); REPLIES]).await.unwrap();
    ensemble.member(2).stop().await.unwrap();
    ensemble.member(3).stop().await.unwrap();
    wait_for_status(&ensemble[1], |status| !status.is_serving).await;
    let mut replies = 0;
    // The client would need 15 s for all replies. Its pings fail when the socket is closed.
    while try_send(&mut client, &[Request::Ping]).await
        && client.receive_frame().await.unwrap().is_some()
    {
        replies += 1;
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    assert!(replies < REPLIES, "the member has waited for the client");
    ensemble.member(1).stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn two_members_continue_without_the_third_until_it_rejoins() {
    let mut ensemble = Ensemble::start(3).await.unwrap();
    for gone in ensemble.ids() {
        ensemble.leader().await.unwrap();
        ensemble.member(gone).stop().await.unwrap();
        let leader = ensemble.leader().await.unwrap();
        assert_ne!(leader, gone);
        let path = format!("/without-{gone}");
        let mut client = open_session_at(&ensemble[leader]).await;
        client.call_ok(create_request(&path, b"v")).await.unwrap();
        ensemble.member(gone).start().await.unwrap();
        let mut reader = open_session_at(&ensemble[gone]).await;
        assert_eq!(read_after_sync(&mut reader, &path).await, b"v");
    }
    stop_ensemble(ensemble).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_survive_a_restart_of_all_members() {
    let mut ensemble = Ensemble::start(3).await.unwrap();
    let mut client = open_session_at(&ensemble[2]).await;
    client.call_ok(create_request("/kept", b"v")).await.unwrap();
    for id in ensemble.ids() {
        ensemble.member(id).stop().await.unwrap();
    }
    for id in ensemble.ids() {
        ensemble.member(id).start().await.unwrap();
    }
    ensemble.leader().await.unwrap();
    for id in ensemble.ids() {
        let data = read_after_sync(&mut open_session_at(&ensemble[id]).await, "/kept").await;
        assert_eq!(data, b"v");
    }
    stop_ensemble(ensemble).await;
}

/// The other members form a quorum, so they commit writes without the leader's disk. But the leader
/// keeps each write in memory until its own disk has it, and this memory is limited.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: cargo xtask test slow"]
async fn a_leader_is_replaced_if_too_many_writes_wait_for_its_disk() {
    let mut ensemble = start_members(3, &[], |config| {
        config.core.snapshot_txns = 2;
        config.storage.pre_alloc_bytes = None;
    })
    .await;
    let disk = GatedDisk::new(RealFileSystem, "log.");
    ensemble.member(3).set_file_system(disk.clone());
    for id in [3, 1] {
        ensemble.member(id).start().await.unwrap();
    }
    assert_eq!(ensemble.leader().await.unwrap(), 3);
    ensemble.member(2).start().await.unwrap();
    ensemble.leader().await.unwrap();
    let mut client = open_session_at(&ensemble[3]).await;
    let data = vec![7; 1_000_000];
    client.call_ok(create_request("/a", &data)).await.unwrap();
    disk.close_gate();
    let mut answered = 0;
    while try_send(&mut client, &[set_data("/a", &data)]).await
        && client.receive_frame().await.unwrap().is_some()
    {
        answered += 1;
        assert!(answered < 400, "the leader's memory grows without limit");
    }
    let replaced = |status: &ServerStatus| status.is_serving && status.leader != Some(ServerId(3));
    wait_for_status(&ensemble[1], replaced).await;
    disk.open_gate();
    ensemble.leader().await.unwrap();
    stop_ensemble(ensemble).await;
}

/// Opens many more connections to a member's election port than the member serves at a time. Then
/// another member connects.
async fn flood_election_port_then_join(first_bytes: impl Fn(i64) -> Vec<u8>) {
    let mut ensemble = start_members(2, &[1], |config| {
        config.quorum.election_connect_timeout = 10 * WAIT_MAX;
    })
    .await;
    let mut attackers = Vec::new();
    for id in 1_000..2_100 {
        let mut attacker = open_connection(ensemble[1].election_address()).await;
        attacker.send_bytes(&first_bytes(id)).await.unwrap();
        attackers.push(attacker);
    }
    ensemble.member(2).start().await.unwrap();
    ensemble.leader().await.unwrap();
    stop_ensemble(ensemble).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: cargo xtask test slow"]
async fn a_member_can_connect_to_an_election_port_with_many_silent_connections() {
    flood_election_port_then_join(|_| Vec::new()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: cargo xtask test slow"]
async fn a_member_can_connect_to_an_election_port_with_many_unknown_servers() {
    flood_election_port_then_join(|id| id.to_be_bytes().to_vec()).await;
}

/// More silent connections are open than the leader accepts from learners.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: cargo xtask test slow"]
async fn a_follower_can_connect_to_a_leader_with_many_silent_connections() {
    let mut ensemble = start_members(3, &[2, 3], |config| {
        config.quorum.init_limit = 10_000;
    })
    .await;
    let leader = ensemble.leader().await.unwrap();
    let mut attackers = Vec::new();
    for _ in 0..1_100 {
        attackers.push(open_connection(ensemble[leader].quorum_address()).await);
    }
    ensemble.member(1).start().await.unwrap();
    ensemble.leader().await.unwrap();
    stop_ensemble(ensemble).await;
}

/// Otherwise anyone could make the server connect to any host in its network.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_does_not_connect_to_an_address_in_an_initial_message() {
    let ensemble = start_members(2, &[1], |_| {}).await;
    let elsewhere = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let initial = InitialMessage {
        form: InitialMessageFormat::V1,
        server: ServerId(0),
        addresses: vec![Address::parse(&elsewhere.local_addr().unwrap().to_string()).unwrap()],
    };
    let mut bytes = BytesMut::new();
    initial.encode(&mut bytes);
    let mut caller = open_connection(ensemble[1].election_address()).await;
    caller.send_bytes(&bytes).await.unwrap();
    caller.wait_for_close().await.unwrap();
    let called = timeout(Duration::from_millis(500), elsewhere.accept()).await;
    assert!(called.is_err(), "{called:?}");
    stop_ensemble(ensemble).await;
}

#[cfg_attr(not(target_os = "linux"), ignore = "needs the address 127.0.0.2")]
#[tokio::test(flavor = "multi_thread")]
async fn only_member_addresses_rejects_connections_from_other_addresses() {
    let ensemble = start_members(2, &[1, 2], |config| {
        config.quorum.only_member_addresses = true;
        // With the usual timeouts, the server would close a silent connection anyway.
        config.quorum.init_limit = 10_000;
        config.quorum.election_connect_timeout = 10 * WAIT_MAX;
    })
    .await;
    ensemble.leader().await.unwrap();
    for port in [ensemble[1].quorum_address(), ensemble[1].election_address()] {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.2:0".parse().unwrap()).unwrap();
        let mut attacker = socket.connect(port).await.unwrap();
        let read = timeout(WAIT_MAX, attacker.read(&mut [0])).await;
        assert_eq!(read.unwrap().unwrap(), 0, "the connection is closed");
    }
    stop_ensemble(ensemble).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_a_client_port_votes_and_leads() {
    let mut ensemble = start_members(3, &[1], |_| {}).await;
    ensemble.member(3).config_mut().client_port.address = ListenAddress::Nowhere;
    ensemble.member(3).start().await.unwrap();
    assert_eq!(ensemble.leader().await.unwrap(), 3);
    assert_eq!(ensemble[3].server().local_addr().port(), 0);
    let mut client = open_session_at(&ensemble[1]).await;
    client.call_ok(create_request("/a", b"1")).await.unwrap();
    stop_ensemble(ensemble).await;
}

/// Otherwise it would accept writes that the other members do not have.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_does_not_run_alone_on_the_data_of_a_member() {
    let mut ensemble = Ensemble::start(2).await.unwrap();
    ensemble.stop().await.unwrap();
    let data = ensemble.member(1).config_mut().data_dir.clone();
    let alone = || start_when_unlocked(Config::dev(&data, 0));
    let refused = alone().await.unwrap_err();
    assert!(
        matches!(refused, ServerError::Data(DataError::DataOfMember { .. })),
        "{refused}"
    );
    for file in ["acceptedEpoch", "currentEpoch"] {
        std::fs::remove_file(data.join("version-2").join(file)).unwrap();
    }
    alone().await.unwrap().shutdown().await.unwrap();
}

/// The znodes are also safe if they arrive in a leader's snapshot or log.
#[tokio::test(flavor = "multi_thread")]
async fn a_learner_stops_if_it_would_delete_ttl_nodes_of_the_leader() {
    let mut ensemble = start_members(3, &[2, 3], |config| {
        config.core.extended_types = true;
        // An empty learner receives a snapshot.
        config.quorum.snapshot_size_factor = None;
    })
    .await;
    let mut client = open_session_at(&ensemble[2]).await;
    let request = create_ttl_request("/ttl", 1 << 30);
    client.call_ok(request).await.unwrap();
    ensemble.member(1).config_mut().core.extended_types = false;
    for _ in 0..2 {
        ensemble.member(1).start().await.unwrap();
        let exit = timeout(WAIT_MAX, ensemble.member(1).wait_for_exit()).await;
        let error = exit.unwrap().unwrap_err();
        assert_contains(&error.to_string(), "\"/ttl\"");
        assert_eq!(error.exit_code(), 2);
    }
    stop_ensemble(ensemble).await;
}

#[tokio::test]
async fn reconfig_needs_a_configuration_file() {
    let dir = tempdir().unwrap();
    let member = local_ensemble(&[0; 3]).unwrap().swap_remove(0);
    let mut config = Config::dev(dir.path(), 0);
    config.core.reconfig_enabled = true;
    let builder = Server::builder().config(config).member(member.membership);
    let refused = builder.start().await.unwrap_err();
    assert!(
        matches!(refused, ServerError::Data(DataError::NoConfigFile)),
        "{refused}"
    );
    assert_eq!(refused.exit_code(), 2);
}
