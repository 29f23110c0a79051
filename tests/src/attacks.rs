//! The hostile clients. `e2e/hostile.rs` checks that a server withstands each of them, and
//! `cargo xtask bench hostile` measures how much they delay a well-behaved client.

use std::io::{self, ErrorKind, Read};
use std::net::{Shutdown, SocketAddr};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::BytesMut;
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use zk_proto::CreateMode::{EphemeralSequential, Persistent};
use zk_proto::{
    Acl, AddWatch, AddWatchMode, ConnectRequest, Id, MultiOp, OpCode, Perms, ReadOp, Record,
    Request, RequestHeader, SessionId, SetWatches, Xid, session_password, write_frame,
    write_request,
};
use zk_testkit::raw::{
    RawClient, create, create_op, digest_auth, exists, get_children, get_data, set_acl, set_data,
};

/// The timeout of sessions, reads and writes.
const SESSION_AND_IO_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of requests that a hostile session sends before it reads replies.
const PIPELINE_DEPTH: usize = 16;
/// The length of a znode's data or of a path that almost fills a frame.
const LARGE_PAYLOAD_BYTES: usize = 1_000_000;
/// This znode exists during every attack.
const TARGET_PATH: &str = "/target";

/// All attacks. Each has a name, the number of rounds in a test, and the work of one round.
#[rustfmt::skip]
pub const ATTACKS: &[Attack] = &[
    Attack::new("frame lengths out of bounds", 12, send_invalid_length),
    Attack::new("short frames cut at every byte", 128, send_truncated_short_frame),
    Attack::new("long frames cut anywhere", 10, send_truncated_long_frame),
    Attack::new("random bytes", 400, send_random_bytes),
    Attack::new("every opcode, −128…127", 4 * 256, send_next_opcode),
    Attack::new("handshakes that arrive slowly", 2, send_slow_handshakes),
    Attack::new("handshakes that stay incomplete", 1, send_incomplete_handshakes),
    Attack::new("handshakes with guessed session ids", 32, guess_session_id),
    Attack::new("sessions opened and dropped", 100, |attacker| connect(attacker.server).map(drop)),
    Attack::new("paths with 100,000 levels", 1, send_deep_paths),
    Attack::new("multis of 50,000 and 100,000 checks", 1, send_multis_of_checks),
    Attack::new("multis of 100,000 writes", 2, send_oversized_multi),
    Attack::new("multis of 10,000 writes", 2, |attacker| {
        attacker.repeat_cached_request(1, || multi_of_writes(10_000))
    }),
    Attack::new("multis that name all identities in each ACL", 2, create_with_auth_acls),
    Attack::new("lists of 100,000 children, replies read", 1, list_children)
        .with_setup(create_many_children),
    Attack::new("lists of 100,000 children, replies not read", 1, list_without_receiving)
        .with_setup(create_many_children),
    Attack::new("reads of 500 KB, replies not read", 1, read_without_receiving)
        .with_setup(|client| resize_target_znode(client, 500_000)),
    Attack::new("multiReads of 1,000 × 1 MB", 2, send_large_multi_read)
        .with_setup(|client| resize_target_znode(client, LARGE_PAYLOAD_BYTES)),
    Attack::new("10,000 watches on an ACL of 1,000 entries", 2, watch_forbidden_znode)
        .with_setup(set_long_acl),
    Attack::new("watches on paths of 1 MB", 10, watch_long_path),
    Attack::new("watches set in a loop", 100, watch_new_paths),
    Attack::new("50,000 watches, then a new connection", 2, abandon_watches),
    Attack::new("writes that many sessions watch", 5, write_watched_znode),
    Attack::new("writes below a quota with a long text", 2, write_below_quota)
        .with_setup(set_long_quota),
    Attack::new("sessions that end with deep ephemerals", 1, close_with_deep_ephemerals)
        .with_setup(create_deep_parent),
    Attack::new("writes with 60 identities", 1, |attacker| write_with_identities(attacker, 60, 80))
        .with_follower_target(),
    Attack::new("writes with 10 long identities", 1, |attacker| {
        write_with_identities(attacker, 10, 701)
    })
    .with_follower_target(),
];

/// A kind of hostile client.
#[derive(Debug, Clone, Copy)]
pub struct Attack {
    /// The name in the output of tests and benchmarks.
    pub name: &'static str,
    /// The number of rounds that a test runs. They cover every variant of the attack.
    pub test_rounds: usize,
    /// Whether the attack aims at the link between a follower and its leader.
    pub needs_follower: bool,
    set_up: fn(&mut RawClient) -> Result<()>,
    run_round: fn(&mut Attacker) -> Result<()>,
}

impl Attack {
    const fn new(
        name: &'static str,
        test_rounds: usize,
        run_round: fn(&mut Attacker) -> Result<()>,
    ) -> Self {
        Self {
            name,
            test_rounds,
            needs_follower: false,
            set_up: |_| Ok(()),
            run_round,
        }
    }

    const fn with_setup(self, set_up: fn(&mut RawClient) -> Result<()>) -> Self {
        Self { set_up, ..self }
    }

    const fn with_follower_target(mut self) -> Self {
        self.needs_follower = true;
        self
    }

    /// Creates the znodes that the attack needs.
    ///
    /// # Errors
    /// If the server rejects one of them.
    pub fn create_znodes(&self, server: SocketAddr) -> Result<()> {
        let mut client = connect(server)?;
        client.call_ok(create(TARGET_PATH, None, Persistent))?;
        // With a version above 0, the znode survives a delete that is padded with zeros.
        client.call_ok(set_data(TARGET_PATH, b""))?;
        (self.set_up)(&mut client)
    }
}

/// One hostile client, with the connections that it keeps between the rounds of an attack.
#[derive(Debug)]
pub struct Attacker {
    attack: Attack,
    server: SocketAddr,
    random: StdRng,
    round: usize,
    sessions: Vec<RawClient>,
    pending_handshakes: Vec<RawClient>,
    /// The bytes that every round sends. They are encoded only once.
    cached_frames: Option<Vec<u8>>,
}

impl Attacker {
    /// An attacker without connections. Attackers of one server need different seeds.
    #[must_use]
    pub fn new(attack: &Attack, server: SocketAddr, seed: u64) -> Self {
        Self {
            attack: *attack,
            server,
            random: StdRng::seed_from_u64(seed),
            round: 0,
            sessions: Vec::new(),
            pending_handshakes: Vec::new(),
            cached_frames: None,
        }
    }

    /// Runs the next round. After an error, the next round opens new sessions.
    ///
    /// # Errors
    /// If the server refuses a connection, or does not answer a valid request as expected.
    pub fn run_round(&mut self) -> Result<()> {
        let result = (self.attack.run_round)(self);
        self.round += 1;
        result.inspect_err(|_| self.sessions.clear())
    }

    /// Waits until the server has closed each connection whose handshake is incomplete.
    ///
    /// # Errors
    /// If a connection stays open.
    pub fn wait_for_handshake_timeouts(&mut self) -> io::Result<()> {
        let mut connections = self.pending_handshakes.drain(..);
        connections.try_for_each(|mut connection| connection.receive_message().map(drop))
    }

    /// Returns the attacker's session, and opens it if necessary.
    fn session(&mut self) -> Result<&mut RawClient> {
        if self.sessions.is_empty() {
            self.sessions.push(connect(self.server)?);
        }
        self.sessions.first_mut().context("a session was opened")
    }

    /// Opens a session with many identities, unless the attacker has a session.
    fn authenticate(&mut self, identities: usize, name_bytes: usize) -> Result<()> {
        if self.sessions.is_empty() {
            for number in 0..identities {
                let credentials = format!("{number:0name_bytes$}:password");
                self.session()?.call_ok(digest_auth(&credentials))?;
            }
        }
        Ok(())
    }

    /// Sends copies of a request that is the same in every round, and reads the replies. The
    /// replies may contain errors.
    fn repeat_cached_request(
        &mut self,
        copies: usize,
        request: impl FnOnce() -> Request,
    ) -> Result<()> {
        let frames = self.cached_frames.take();
        let frames = frames.unwrap_or_else(|| encode_request(&request()).repeat(copies));
        self.session()?.send_bytes(&frames)?;
        self.cached_frames = Some(frames);
        for _ in 0..copies {
            while self.session()?.receive_header()?.xid == Xid::NOTIFICATION {}
        }
        Ok(())
    }

    fn handshake_in_odd_rounds(&self) -> Vec<u8> {
        encode_handshake().repeat(self.round % 2)
    }

    fn random_path(&mut self) -> String {
        format!("/{:x}", self.random.next_u32())
    }
}

fn send_invalid_length(attacker: &mut Attacker) -> Result<()> {
    let lengths = [-1, i32::MIN, i32::MAX, 4_097, 0x10_0000, 0];
    let length = nth_in_cycle(&lengths, attacker.round / 2).to_be_bytes();
    let handshake = attacker.handshake_in_odd_rounds();
    send_and_drain(attacker.server, &[&handshake, &length, &[0; 64]])
}

fn send_truncated_short_frame(attacker: &mut Attacker) -> Result<()> {
    let mut bytes = encode_handshake();
    bytes.extend(encode_request(&create("/cut", None, Persistent)));
    bytes.truncate(attacker.round % bytes.len());
    send_and_drain(attacker.server, &[&bytes])
}

fn send_truncated_long_frame(attacker: &mut Attacker) -> Result<()> {
    let mut frame = encode_request(&create("/cut", Some(&vec![0; 500_000]), Persistent));
    frame.truncate(attacker.random.random_range(1..frame.len()));
    send_and_drain(attacker.server, &[&encode_handshake(), &frame])
}

fn send_random_bytes(attacker: &mut Attacker) -> Result<()> {
    let mut bytes = vec![0; attacker.random.random_range(1..2_000)];
    attacker.random.fill_bytes(&mut bytes);
    if attacker.round % 4 == 3 {
        bytes = encode_frame(OpCode(attacker.random.random_range(-15..110)), &bytes);
    }
    let handshake = attacker.handshake_in_odd_rounds();
    send_and_drain(attacker.server, &[&handshake, &bytes])
}

fn send_next_opcode(attacker: &mut Attacker) -> Result<()> {
    let path_and_zeros = b"\0\0\0\x07/target\0\0\0\0\0\0\0\0\0\0\0\0";
    let contents: [&[u8]; 4] = [b"", &[0; 8], &[0xff; 64], path_and_zeros];
    let op = OpCode(i32::try_from(attacker.round % 256)? - 128);
    let frame = encode_frame(op, nth_in_cycle(&contents, attacker.round / 256));
    send_and_drain(attacker.server, &[&encode_handshake(), &frame])
}

/// Sends one more byte of the longest possible handshake on each of 500 connections.
fn send_slow_handshakes(attacker: &mut Attacker) -> Result<()> {
    let connections = &mut attacker.pending_handshakes;
    connections.retain_mut(|connection| connection.send_bytes(&[0]).is_ok());
    while connections.len() < 500 {
        let mut connection = RawClient::open(attacker.server, SESSION_AND_IO_TIMEOUT)?;
        _ = connection.send_bytes(&4_096_i32.to_be_bytes());
        connections.push(connection);
    }
    thread::sleep(Duration::from_millis(70));
    Ok(())
}

/// Leaves 1,000 handshakes incomplete. The server must still accept another session.
fn send_incomplete_handshakes(attacker: &mut Attacker) -> Result<()> {
    attacker.pending_handshakes.clear();
    let handshake = encode_handshake();
    for number in 0..1_000 {
        let mut connection = RawClient::open(attacker.server, SESSION_AND_IO_TIMEOUT)?;
        _ = connection.send_bytes(handshake.split_at(number % handshake.len()).0);
        attacker.pending_handshakes.push(connection);
    }
    connect(attacker.server)?.call_ok(get_data("/"))?;
    Ok(())
}

/// Tries to take over the sessions whose ids follow the attacker's id. If the server assigns
/// sequential ids, clients that connect during the attack lose their connections.
fn guess_session_id(attacker: &mut Attacker) -> Result<()> {
    let own = attacker.session()?.session().session_id;
    let guess = SessionId(own.0.wrapping_add_unsigned(1 + attacker.round as u64 % 32));
    let request =
        ConnectRequest::new(SESSION_AND_IO_TIMEOUT).with_session(guess, &session_password(guess));
    _ = RawClient::handshake(attacker.server, &request, SESSION_AND_IO_TIMEOUT);
    Ok(())
}

fn send_deep_paths(attacker: &mut Attacker) -> Result<()> {
    let (path, watch) = ("/d".repeat(100_000), true);
    let requests = [
        create(&path, None, Persistent),
        Request::GetData {
            path: path.clone(),
            watch,
        },
        exists(&path, true),
        Request::GetAllChildrenNumber { path: path.clone() },
        Request::Sync { path },
    ];
    attacker.session()?.call_all(&requests)?;
    Ok(())
}

/// The first multi fits into a frame. The second one does not, so the server closes the connection.
fn send_multis_of_checks(attacker: &mut Attacker) -> Result<()> {
    let (path, version) = ("/".to_owned(), -1);
    let check = MultiOp::Check { path, version };
    let mut client = connect(attacker.server)?;
    client.call_ok(Request::Multi(vec![check.clone(); 50_000]))?;
    let reply = client.call(Request::Multi(vec![check; 100_000]));
    ensure!(reply.is_err(), "the server answered an oversized frame");
    Ok(())
}

fn send_oversized_multi(attacker: &mut Attacker) -> Result<()> {
    let encode = || encode_request(&multi_of_writes(100_000));
    let frame = attacker.cached_frames.get_or_insert_with(encode);
    send_and_drain(attacker.server, &[&encode_handshake(), frame])
}

/// Each write changes the length of the data, so a quota must count it.
fn multi_of_writes(count: usize) -> Request {
    let write = |number| MultiOp::SetData {
        path: TARGET_PATH.to_owned(),
        data: Some(vec![0; 8 + number % 2].into()),
        version: -1,
    };
    Request::Multi((0..count).map(write).collect())
}

/// The server replaces each `auth` entry by one entry for each identity.
fn create_with_auth_acls(attacker: &mut Attacker) -> Result<()> {
    let entry = |perms| Acl::new(Perms(perms), Id::new("auth", ""));
    let create = |number| {
        let mut create = create_op(&format!("/acl-{number}"), None, Persistent);
        create.acl = (1..=8).map(entry).collect();
        MultiOp::Create(create)
    };
    attacker.authenticate(60, 80)?;
    attacker.repeat_cached_request(1, || Request::Multi((0..3_000).map(create).collect()))
}

fn create_many_children(client: &mut RawClient) -> Result<()> {
    let create = |child| create(&format!("{TARGET_PATH}/{child:010}"), None, Persistent);
    for first in (0..100_000).step_by(500) {
        let requests: Vec<_> = (first..first + 500).map(create).collect();
        client.call_all_ok(&requests)?;
    }
    Ok(())
}

fn list_children(attacker: &mut Attacker) -> Result<()> {
    attacker.repeat_cached_request(PIPELINE_DEPTH, || get_children(TARGET_PATH, false))
}

fn list_without_receiving(attacker: &mut Attacker) -> Result<()> {
    let requests = vec![get_children(TARGET_PATH, false); PIPELINE_DEPTH];
    attacker.session()?.send(&requests)?;
    if attacker.round % 16 == 15 {
        attacker.sessions.clear();
    }
    thread::sleep(Duration::from_millis(5));
    Ok(())
}

fn resize_target_znode(client: &mut RawClient, bytes: usize) -> Result<()> {
    client.call_ok(set_data(TARGET_PATH, &vec![1; bytes]))?;
    Ok(())
}

/// Requests 10 GB, unless the server stops reading or closes the connection before.
fn read_without_receiving(attacker: &mut Attacker) -> Result<()> {
    attacker.sessions.clear();
    let (client, timeout) = (attacker.session()?, Duration::from_secs(2));
    client.socket().set_write_timeout(Some(timeout))?;
    let frame = encode_request(&get_data(TARGET_PATH));
    _ = (0..20_000).try_for_each(|_| client.send_bytes(&frame));
    Ok(())
}

fn send_large_multi_read(attacker: &mut Attacker) -> Result<()> {
    let path = TARGET_PATH.to_owned();
    let read = ReadOp::GetData { path, watch: false };
    attacker.repeat_cached_request(1, || Request::MultiRead(vec![read; 1_000]))
}

fn set_long_acl(client: &mut RawClient) -> Result<()> {
    let id = |user| Id::new("digest", format!("{user:04}:{:027}=", 0));
    let acl = (0..1_000).map(|user| Acl::new(Perms::ALL, id(user)));
    client.call_ok(set_acl(TARGET_PATH, acl.collect(), -1))?;
    Ok(())
}

/// The client has as many identities as the server allows, and none of them may read the znode.
fn watch_forbidden_znode(attacker: &mut Attacker) -> Result<()> {
    attacker.authenticate(63, 7)?;
    attacker.repeat_cached_request(1, || {
        Request::SetWatches(SetWatches {
            data: vec![TARGET_PATH.to_owned(); 10_000],
            ..SetWatches::default()
        })
    })
}

fn watch_long_path(attacker: &mut Attacker) -> Result<()> {
    let path = attacker.random_path() + &"x".repeat(LARGE_PAYLOAD_BYTES);
    attacker.session()?.call_all(&[exists(&path, true)])?;
    Ok(())
}

fn watch_new_paths(attacker: &mut Attacker) -> Result<()> {
    let requests = [(); PIPELINE_DEPTH].map(|()| exists(&attacker.random_path(), true));
    attacker.session()?.call_all(&requests)?;
    Ok(())
}

fn abandon_watches(attacker: &mut Attacker) -> Result<()> {
    let watches = SetWatches {
        exist: (0..50_000).map(|_| attacker.random_path()).collect(),
        ..SetWatches::default()
    };
    connect(attacker.server)?.call_ok(Request::SetWatches(watches))?;
    Ok(())
}

/// Writes while 25 sessions watch the whole tree. They read their events once in each round.
fn write_watched_znode(attacker: &mut Attacker) -> Result<()> {
    while attacker.sessions.len() < 25 {
        let mut client = connect(attacker.server)?;
        let (path, mode) = ("/".to_owned(), AddWatchMode::PersistentRecursive as i32);
        client.call_ok(Request::AddWatch(AddWatch { path, mode }))?;
        let timeout = Duration::from_millis(1);
        client.socket().set_read_timeout(Some(timeout))?;
        attacker.sessions.push(client);
    }
    let frames = encode_request(&set_data(TARGET_PATH, b"")).repeat(PIPELINE_DEPTH);
    attacker.session()?.send_bytes(&frames)?;
    for client in &attacker.sessions {
        match client.socket().read(&mut [0; 64 << 10]) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            bytes => ensure!(bytes? > 0, "the server closed the connection"),
        }
    }
    Ok(())
}

/// Sets a quota with the longest text that the server accepts.
fn set_long_quota(client: &mut RawClient) -> Result<()> {
    let quota = format!("/zookeeper/quota{TARGET_PATH}");
    client.call_ok(create(&quota, Some(b""), Persistent))?;
    for name in ["zookeeper_limits", "zookeeper_stats"] {
        let path = format!("{quota}/{name}");
        client.call_ok(create(&path, Some(b""), Persistent))?;
        for bytes in [100, 200, 1_000, 10_000, 100_000, 1_000_000] {
            client.call(set_data(&path, &b"x=1;".repeat(bytes / 4)))?;
        }
    }
    Ok(())
}

fn write_below_quota(attacker: &mut Attacker) -> Result<()> {
    attacker.repeat_cached_request(1, || multi_of_writes(300))
}

/// At a depth of 990, the path has 60 KiB.
fn deep_path(depth: usize) -> String {
    format!("/{}", "d".repeat(61)).repeat(depth)
}

fn create_deep_parent(client: &mut RawClient) -> Result<()> {
    for depth in 1..=990 {
        client.call_ok(create(&deep_path(depth), None, Persistent))?;
    }
    Ok(())
}

fn close_with_deep_ephemerals(attacker: &mut Attacker) -> Result<()> {
    attacker.sessions.clear();
    let path = deep_path(990) + "/e-";
    attacker.repeat_cached_request(100, || create(&path, None, EphemeralSequential))?;
    attacker.session()?.call_ok(Request::CloseSession)?;
    Ok(())
}

/// A follower forwards the identities of a client with each of its writes. So short writes become
/// megabytes on the link to the leader.
fn write_with_identities(attacker: &mut Attacker, count: usize, name_bytes: usize) -> Result<()> {
    attacker.authenticate(count, name_bytes)?;
    let writes = vec![set_data(TARGET_PATH, b""); 1_000];
    attacker.session()?.call_all_ok(&writes)?;
    Ok(())
}

fn connect(server: SocketAddr) -> Result<RawClient> {
    Ok(RawClient::connect(server, SESSION_AND_IO_TIMEOUT)?)
}

/// Sends bytes on a new connection, and reads until the server closes or resets it.
fn send_and_drain(server: SocketAddr, parts: &[&[u8]]) -> Result<()> {
    let mut connection = RawClient::open(server, SESSION_AND_IO_TIMEOUT)?;
    if connection.send_bytes(&parts.concat()).is_ok() {
        _ = connection.socket().shutdown(Shutdown::Write);
        while connection.receive_header().is_ok() {}
    }
    Ok(())
}

fn encode_handshake() -> Vec<u8> {
    let mut out = BytesMut::new();
    write_frame(&mut out, |out| {
        ConnectRequest::new(SESSION_AND_IO_TIMEOUT).encode(out)
    });
    out.into()
}

fn encode_request(request: &Request) -> Vec<u8> {
    let mut out = BytesMut::new();
    write_request(&mut out, Xid(1), request);
    out.into()
}

fn encode_frame(op: OpCode, content: &[u8]) -> Vec<u8> {
    let mut out = BytesMut::new();
    write_frame(&mut out, |out| {
        RequestHeader { xid: Xid(1), op }.encode(out);
        out.extend_from_slice(content);
    });
    out.into()
}

fn nth_in_cycle<T: Copy>(values: &[T], index: usize) -> T {
    *values.get(index % values.len()).expect("it is in range")
}
