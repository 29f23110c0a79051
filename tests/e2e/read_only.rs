//! A member without a quorum serves clients that accept read-only servers (`readonlymode.enabled`).
//! It closes their connections as soon as it is part of a quorum again. Our server and Apache's
//! behave the same.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use zk_client::{Client, State};
use zk_proto::{
    Acl, AddWatch, AddWatchMode, ConnectRequest, ConnectResponse, Create, CreateMode, ErrorCode,
    EventType, MultiOp, OpCode, PASSWORD_BYTES, ReadOp, Request, Response, SessionId, SetWatches,
    WatcherType, Zxid,
};
use zk_testkit::raw::{delete, digest_auth, exists, get_children, set_acl, set_data, sync};
use zk_tests::{Ensemble, EnsembleSettings, RawClient, ServerKind, ServerMode, create_op};

use crate::common::{
    SHORT_SYNC_LIMIT, WAIT_MAX, create_persistent, python_command, send_input, spawn_piped,
};
use ServerKind::Ours;

/// Sessions of the ensemble must survive the time without a quorum.
const SESSION_TIMEOUT: Duration = Duration::from_secs(50);
/// The member that loses the others.
const ISOLATED_MEMBER: u8 = 1;
const OTHER_MEMBERS: [u8; 2] = [2, 3];

fn settings(left: ServerKind) -> EnsembleSettings {
    EnsembleSettings::new(&[left, Ours, Ours])
        .with_short_sync_limit(SHORT_SYNC_LIMIT)
        .with_system_property("readonlymode.enabled", "true")
}

/// Kills the other members, and waits until the remaining one serves read-only clients.
fn kill_other_members(ensemble: &mut Ensemble) {
    ensemble.kill_each(&OTHER_MEMBERS);
    wait_for_read_only_mode(ensemble);
}

fn wait_for_read_only_mode(ensemble: &Ensemble) {
    let began = Instant::now();
    while ensemble
        .status(ISOLATED_MEMBER)
        .is_none_or(|status| status.mode != ServerMode::ReadOnly)
    {
        let words = ensemble.log_tails(&[ISOLATED_MEMBER]);
        assert!(
            began.elapsed() < WAIT_MAX,
            "the member does not serve read-only clients: {words}"
        );
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// A request for a new session that may be read-only.
fn read_only_handshake() -> ConnectRequest {
    ConnectRequest {
        read_only: Some(true),
        ..ConnectRequest::new(SESSION_TIMEOUT)
    }
}

/// A request to resume the session of a client.
fn resume_handshake(client: &RawClient) -> ConnectRequest {
    read_only_handshake().with_session(client.session().session_id, &client.session().password)
}

fn connect(address: SocketAddr, request: &ConnectRequest) -> io::Result<RawClient> {
    RawClient::handshake(address, request, WAIT_MAX)
}

/// Checks that the server closes the connection without an answer.
fn assert_connection_closed(address: SocketAddr, request: &ConnectRequest, why: &str) {
    let error = connect(address, request).map(|client| client.session().clone());
    let kind = error.expect_err(why).kind();
    let hung_up = [io::ErrorKind::UnexpectedEof, io::ErrorKind::ConnectionReset];
    assert!(hung_up.contains(&kind), "{why}: {kind:?}");
}

/// Checks that the server reports the session as over, and closes the connection.
fn assert_session_expired(
    address: SocketAddr,
    request: &ConnectRequest,
    read_only: bool,
    why: &str,
) {
    let client = connect(address, request).expect(why);
    let expected = ConnectResponse::expired(Some(read_only));
    assert_eq!(client.session(), &expected, "{why}");
    client.wait_for_close().expect(why);
}

/// One member is isolated, while the others have a quorum.
#[test]
fn a_client_of_a_read_only_member_finds_one_that_accepts_writes() {
    let mut ensemble = Ensemble::start(&settings(Ours).with_faulty_links());
    ensemble.wait_until_all_serve(WAIT_MAX);
    ensemble
        .links()
        .partition(&[ISOLATED_MEMBER], &OTHER_MEMBERS);
    wait_for_read_only_mode(&ensemble);
    let servers = [ISOLATED_MEMBER, OTHER_MEMBERS[0]].map(|sid| ensemble.address(sid).to_string());
    let builder = Client::builder().servers(servers.join(","));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        // The client tries the servers in random order.
        let zk = loop {
            let zk = builder.clone().read_only(true).connect().await.unwrap();
            if zk.state() == State::ConnectedReadOnly {
                break zk;
            }
        };
        let began = Instant::now();
        while let Err(error) = zk.create("/found", "").await {
            assert!(began.elapsed() < WAIT_MAX, "{error}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
}

fn create_op_with_opcode(op: OpCode, path: &str, mode: CreateMode) -> Create {
    Create {
        op,
        ttl_ms: i64::from(op == OpCode::CREATE_TTL),
        ..create_op(path, Some(b"1"), mode)
    }
}

fn get_data_request(path: &str, watch: bool) -> Request {
    let path = path.to_owned();
    Request::GetData { path, watch }
}

/// All requests that do more than read, for existing and for missing znodes.
fn write_requests() -> Vec<Request> {
    let path = || "/a".to_owned();
    let created = [
        (OpCode::CREATE, CreateMode::Persistent),
        (OpCode::CREATE, CreateMode::Ephemeral),
        (OpCode::CREATE2, CreateMode::PersistentSequential),
        (OpCode::CREATE_CONTAINER, CreateMode::Container),
        (OpCode::CREATE_TTL, CreateMode::PersistentWithTtl),
    ];
    let created = created.map(|(op, mode)| Request::Create(create_op_with_opcode(op, "/no", mode)));
    let others = [
        delete("/a", -1),
        delete("/none", -1),
        set_data("/a", b"2"),
        set_data("/none", b"2"),
        set_acl("/a", vec![Acl::open()], -1),
        Request::Multi(vec![MultiOp::Check {
            path: path(),
            version: -1,
        }]),
        Request::Multi(Vec::new()),
        Request::Sync { path: path() },
        Request::Reconfig(super::reconfig::incremental_reconfig(&[], &[3])),
    ];
    created.into_iter().chain(others).collect()
}

/// All requests that only read.
fn read_requests() -> Vec<Request> {
    let path = || "/a".to_owned();
    vec![
        get_data_request("/a", true),
        exists("/a", true),
        Request::GetAcl { path: path() },
        get_children("/a", true),
        Request::GetChildren2 {
            path: path(),
            watch: false,
        },
        Request::GetAllChildrenNumber { path: path() },
        Request::GetEphemerals { prefix: path() },
        Request::MultiRead(vec![ReadOp::GetData {
            path: path(),
            watch: false,
        }]),
        Request::AddWatch(AddWatch {
            path: path(),
            mode: AddWatchMode::Persistent.to_raw(),
        }),
        Request::CheckWatches {
            path: path(),
            kind: WatcherType::Data.to_raw(),
        },
        Request::RemoveWatches {
            path: path(),
            kind: WatcherType::Any.to_raw(),
        },
        digest_auth("someone:secret"),
        Request::Ping,
    ]
}

/// Creates the znodes that clients read later.
fn create_znodes(client: &mut RawClient) {
    for path in ["/a", "/a/x"] {
        create_persistent(client, path, Some(b"1"));
    }
}

/// A request to resend a watch on the data of `path`. The server must send the events since
/// `seen`.
fn set_watches_request(path: &str, seen: Zxid) -> Request {
    Request::SetWatches(SetWatches {
        relative_zxid: seen,
        data: vec![path.to_owned()],
        ..SetWatches::default()
    })
}

pub(crate) fn check_read_only_service(left: ServerKind, local_sessions: &str) {
    let settings = settings(left)
        .set("localSessionsEnabled", local_sessions)
        .set("localSessionsUpgradingEnabled", local_sessions);
    let mut ensemble = Ensemble::start(&settings);
    let address = ensemble.address(ISOLATED_MEMBER);
    let mut global = connect(address, &read_only_handshake()).unwrap();
    assert_eq!(global.session().read_only, Some(false));
    create_znodes(&mut global);
    let before = global
        .call(get_data_request("/a", false))
        .unwrap()
        .header
        .zxid;
    global.call_ok(set_data("/a", b"2")).unwrap();
    let owned = create_op_with_opcode(OpCode::CREATE, "/owned", CreateMode::Ephemeral);
    global.call_ok(Request::Create(owned)).unwrap();
    assert_eq!(
        ensemble.process(ISOLATED_MEMBER).send_word("isro").unwrap(),
        "rw"
    );

    kill_other_members(&mut ensemble);
    let returning = resume_handshake(&global);
    global.wait_for_close().unwrap();
    assert_eq!(
        ensemble.process(ISOLATED_MEMBER).send_word("isro").unwrap(),
        "ro"
    );
    check_refused_clients(address, &returning);

    let mut client = connect(address, &read_only_handshake()).unwrap();
    assert_eq!(client.session().read_only, Some(true));
    assert_eq!(
        client.session().timeout_ms,
        read_only_handshake().timeout_ms
    );
    client.call_ok(set_watches_request("/a", before)).unwrap();
    let missed: Vec<_> = client.events().iter().map(|(_, event)| event).collect();
    assert_eq!(missed.len(), 1, "{missed:?}");
    let Response::Data(data, stat) = client.call_ok(get_data_request("/a", false)).unwrap() else {
        panic!("no data");
    };
    assert_eq!((data, stat.version), (Some(Bytes::from_static(b"2")), 1));
    for request in read_requests() {
        let reply = client.call(request.clone()).unwrap();
        assert_eq!(reply.header.err, ErrorCode::OK, "{request:?}");
    }
    let last = client
        .call(get_data_request("/a", true))
        .unwrap()
        .header
        .zxid;
    for request in write_requests() {
        let header = client.call(request.clone()).unwrap().header;
        assert_eq!(
            (header.err, header.zxid),
            (ErrorCode::NOT_READ_ONLY, last),
            "{request:?}"
        );
    }
    check_resume_and_close(address, &client);
    let mut client = connect(address, &resume_handshake(&client)).unwrap();
    client.call_ok(get_data_request("/a", true)).unwrap();

    ensemble.spawn_each(&OTHER_MEMBERS);
    let ended = resume_handshake(&client);
    client.wait_for_close().unwrap();
    ensemble.wait_until_all_serve(WAIT_MAX);
    assert_eq!(
        ensemble.process(ISOLATED_MEMBER).send_word("isro").unwrap(),
        "rw"
    );
    for member in ensemble.addresses() {
        assert_session_expired(member, &ended, false, "the session was read-only");
    }
    let back = connect(address, &returning).unwrap();
    assert_eq!(back.session().session_id, returning.session_id);
    assert_eq!(back.session().read_only, Some(false));
    let mut writer = connect(ensemble.address(2), &read_only_handshake()).unwrap();
    writer.call_ok(set_data("/a", b"2")).unwrap();
    let mut client = connect(address, &read_only_handshake()).unwrap();
    client.call_ok(sync("/")).unwrap();
    client.call_ok(set_watches_request("/a", last)).unwrap();
    let missed: Vec<_> = client.events().iter().map(|(_, event)| event).collect();
    assert!(
        matches!(missed[..], [event] if event.event == EventType::NodeDataChanged),
        "{missed:?}"
    );
    assert_eq!(
        ensemble.stop(ISOLATED_MEMBER),
        Some(if left == Ours { 0 } else { 143 })
    );
}

/// Checks that a member without a quorum refuses these clients.
fn check_refused_clients(address: SocketAddr, global: &ConnectRequest) {
    let writer = ConnectRequest::new(SESSION_TIMEOUT);
    assert_connection_closed(address, &writer, "the client wants to write");
    let old = ConnectRequest {
        read_only: None,
        ..read_only_handshake()
    };
    assert_connection_closed(address, &old, "the client does not know read-only servers");
    assert_connection_closed(address, global, "only a quorum knows the session");
    let ahead = ConnectRequest {
        last_zxid_seen: Zxid(i64::MAX),
        ..read_only_handshake()
    };
    assert_connection_closed(
        address,
        &ahead,
        "the client has seen newer transactions than the member",
    );
}

/// Resumes a read-only session, and closes another one.
fn check_resume_and_close(address: SocketAddr, client: &RawClient) {
    let again = connect(address, &resume_handshake(client)).unwrap();
    assert_eq!(again.session(), client.session());
    let attacker = ConnectRequest {
        password: Bytes::from_static(&[7; PASSWORD_BYTES]),
        ..resume_handshake(client)
    };
    assert_session_expired(address, &attacker, true, "the password is wrong");
    let unknown = ConnectRequest {
        session_id: SessionId(0x0900_0000_0000_0001),
        ..attacker
    };
    assert_session_expired(address, &unknown, true, "the session is unknown");
    let mut second = connect(address, &read_only_handshake()).unwrap();
    let ended = resume_handshake(&second);
    assert_ne!(ended.session_id, client.session().session_id);
    second.call_ok(Request::CloseSession).unwrap();
    second.wait_for_close().unwrap();
    assert_session_expired(address, &ended, true, "the session was closed");
}

#[test]
fn our_member_without_a_quorum_serves_readers() {
    for local_sessions in ["true", "false"] {
        check_read_only_service(Ours, local_sessions);
    }
}

/// The output of `kazoo_read_only.py`, with either server.
const KAZOO_OUTPUT: &str = "\
CONNECTED_RO CONNECTED
b'1' None ['x']
create NotReadOnlyCallError
set NotReadOnlyCallError
delete NotReadOnlyCallError
sync NotReadOnlyCallError
commit NotReadOnlyCallError
quorum
SUSPENDED LOST CONNECTED
CONNECTED True
";

pub(crate) fn check_kazoo_reads(left: ServerKind) {
    let settings = settings(left).set("localSessionsEnabled", "true");
    let mut ensemble = Ensemble::start(&settings);
    let address = ensemble.address(ISOLATED_MEMBER);
    create_znodes(&mut connect(address, &read_only_handshake()).unwrap());
    kill_other_members(&mut ensemble);
    let mut command = python_command("kazoo_read_only.py", &address.to_string());
    let (mut kazoo, lines) = spawn_piped(&mut command);
    let mut printed = String::new();
    for line in lines {
        let line = line.unwrap();
        printed.push_str(&line);
        printed.push('\n');
        if line == "quorum" {
            ensemble.spawn_each(&OTHER_MEMBERS);
            ensemble.wait_until_all_serve(WAIT_MAX);
            send_input(&mut kazoo, "go on\n");
        }
    }
    let status = kazoo.wait().unwrap();
    assert!(status.success(), "{status}: {printed}");
    assert_eq!(printed, KAZOO_OUTPUT);
}
