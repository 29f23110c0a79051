//! Replays the recordings of `golden/client-port`. A server that receives the same requests in the
//! same order as Apache's server did must answer the same: error codes, paths, Stats, zxids, events
//! and their order, and closed connections. Times, passwords and session ids are not compared.
//! Neither is the order of lists that have none. [`KNOWN_DIFFERENCES`] lists where our server
//! differs, and why.
//!
//! `golden/replay.txt` contains the order of the recordings, and what other sessions did between
//! them.

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use zk_proto::{
    Acl, ClientCodec, ConnectRequest, ConnectResponse, Create, CreateMode, ErrorCode, Id, OpCode,
    Perms, Reader, Record, Request, SessionId, Xid,
};
use zk_testkit::raw::{delete, digest_auth, set_acl};
use zk_tests::{
    RawClient, ServerKind, ServerMessage, ServerProcess, SessionNames, golden_directory,
};

use crate::common::{golden_settings, unhex};

/// A recording, and how our server differs from it.
type KnownDifference = (&'static str, DifferenceKind);

pub(crate) enum DifferenceKind {
    /// The replies to these xids contain this text instead.
    OtherReply(&'static [i32], &'static str),
    /// In the line with the first text, the third text replaces the second one.
    ReplacedText(&'static str, &'static str, &'static str),
    /// The second line comes before the line with the first text.
    ExtraLine(&'static str, &'static str),
    /// Everything that the server sends after the handshake.
    OtherTranscript(&'static [&'static str]),
    /// The server keeps the connection open that it closes in the recording.
    ConnectionStaysOpen,
    /// Our server uses this many zxids fewer. The test uses them up with other writes.
    FewerZxids(usize),
    /// A write that cannot be decoded uses no zxid. The test uses it up with another write.
    MalformedWriteUsesNoZxid,
    /// The zxid in an event's header is not compared.
    EventZxidIgnored,
}

use DifferenceKind::{
    ConnectionStaysOpen, EventZxidIgnored, ExtraLine, FewerZxids, MalformedWriteUsesNoZxid,
    OtherReply, OtherTranscript, ReplacedText,
};

const MARSHALLING_ERROR: DifferenceKind = OtherReply(&[1], "MARSHALLINGERROR (-5)");
const BAD_ARGUMENTS: DifferenceKind = OtherReply(&[1], "BADARGUMENTS (-8)");

// The state of the root in the recording `malformed`.
const ROOT_STAT: &str = "OK (0) stat(c=0x0 m=0x71 p=0x1d5 ctime=never mtime=then v=2 cv=10 av=0 \
                         owner=0x0 length=0 children=10)";
const ROOT_DATA: &str = "OK (0) Some(b\"\") stat(c=0x0 m=0x71 p=0x1d5 ctime=never mtime=then v=2 \
                         cv=10 av=0 owner=0x0 length=0 children=10)";
const ROOT_CHILDREN: &str = "OK (0) [\"0000000009\", \"a\", \"boolean\", \"m\", \"odd\", \"t\", \
                             \"trailing\", \"u\", \"w\", \"zookeeper\"]";
const ROOT_ACL: &str = "OK (0) [Acl { perms: Perms(31), id: Id { scheme: \"world\", id: \
    \"anyone\" } }] stat(c=0x0 m=0x71 p=0x1d5 ctime=never mtime=then v=2 cv=10 av=0 owner=0x0 \
    length=0 children=10)";

/// `RECORDING`, or `RECORDING/CONNECTION` if a recording names its connections. `*` stands for all.
const KNOWN_DIFFERENCES: &[KnownDifference] = &[
    // Since 3.9 an event has the zxid of its transaction, before it had -1.
    ("*", EventZxidIgnored),
    // A request that cannot be decoded changes nothing, not even the log.
    ("*", MalformedWriteUsesNoZxid),
    // A wrong password cannot close the connection of a session.
    ("connect-wrong-password", ConnectionStaysOpen),
    // Since 3.9 exists needs READ.
    ("getData", OtherReply(&[6], "NOAUTH (-102)")),
    ("watch-acl", OtherReply(&[1], "NOAUTH (-102)")),
    // A null string or list counts as an empty one.
    ("auth-null-data", OtherReply(&[-4], "OK (0) ")),
    ("auth-null-data", ConnectionStaysOpen),
    (
        "multi-null-path",
        OtherReply(&[1], "OK (0) [Error(ErrorCode(-8))]"),
    ),
    (
        "multi-null-path",
        ReplacedText("xid=1", "zxid=0xff", "zxid=0x100"),
    ),
    (
        "multi-null-path",
        ReplacedText("xid=2", "zxid=0xff", "zxid=0x100"),
    ),
    ("setWatches-by-hand", OtherReply(&[10], "OK (0) ")),
    ("malformed/create-null-path", BAD_ARGUMENTS),
    ("malformed/getData-null-path", OtherReply(&[1], ROOT_DATA)),
    ("malformed/exists-null-path", OtherReply(&[1], ROOT_STAT)),
    (
        "malformed/getChildren-null-path",
        OtherReply(&[1], ROOT_CHILDREN),
    ),
    ("malformed/getACL-null-path", OtherReply(&[1], ROOT_ACL)),
    (
        "malformed/getAllChildrenNumber-null-path",
        OtherReply(&[1], "OK (0) Number(93)"),
    ),
    (
        "malformed/create-acl-null-id",
        OtherReply(&[1], "INVALIDACL (-114)"),
    ),
    ("malformed/delete-null-path", BAD_ARGUMENTS),
    // Answered like every request that cannot be decoded.
    (
        "auth-truncated",
        OtherTranscript(&[
            "reply auth (100) xid=-4 zxid=0xc3 MARSHALLINGERROR (-5)",
            "reply ping (11) xid=-2 zxid=0xc3 OK (0) ",
        ]),
    ),
    // Since 3.9 a create2 in a multi has the result of a create2.
    (
        "multi-create2",
        OtherReply(
            &[1],
            "OK (0) [Create2 \"/m/hand2\" stat(c=0xdc m=0xdc p=0xdc ctime=then mtime=then v=0 \
             cv=0 av=0 owner=0x0 length=0 children=0)]",
        ),
    ),
    // No content follows an error.
    ("multiRead-write", MARSHALLING_ERROR),
    // 3.8.0 forgets a persistent watch because of a one-shot one (ZOOKEEPER-4466).
    (
        "watch-mixed",
        ExtraLine(
            "sync (9) xid=7",
            "event NodeChildrenChanged \"/w/mix\" SyncConnected zxid=0x139",
        ),
    ),
    // The ephemerals of a closed session have no order.
    (
        "watch-ephemeral",
        ReplacedText("event NodeDeleted", "/w/e2", "/w/e-one"),
    ),
    (
        "watch-ephemeral",
        ReplacedText("event NodeDeleted", "/w/e1", "/w/e2"),
    ),
    (
        "watch-ephemeral",
        ReplacedText("event NodeDeleted", "/w/e-one", "/w/e1"),
    ),
    // Since 3.9 types 4 and 5 exist, and 1 and 2 mean one-shot watches alone.
    (
        "removeWatches-by-hand",
        ReplacedText("xid=", "MARSHALLINGERROR (-5)", "NOWATCHER (-121)"),
    ),
    (
        "removeWatches-by-hand",
        OtherReply(&[67, 68, 97, 98], "OK (0) "),
    ),
    (
        "removeWatches-by-hand",
        OtherReply(
            &[52, 53, 57, 58, 70, 77, 78, 82, 83, 100],
            "NOWATCHER (-121)",
        ),
    ),
    (
        "removeWatches-by-hand",
        OtherReply(&[101, 102], "MARSHALLINGERROR (-5)"),
    ),
    // 3.9 answers the same, and 3.8.0 never answers.
    (
        "op-check-bare",
        OtherTranscript(&[
            "reply check (13) xid=1 zxid=0xffffffffffffffff UNIMPLEMENTED (-6)",
            "closed",
        ]),
    ),
    // An operation that only servers send is refused, and the connection closed.
    ("op-check-bare", FewerZxids(1)),
    (
        "op-createSession-bare",
        OtherTranscript(&[
            "reply createSession (-10) xid=1 zxid=0xffffffffffffffff UNIMPLEMENTED (-6)",
            "closed",
        ]),
    ),
    ("op-createSession-bare", FewerZxids(1)),
    (
        "op-deleteContainer",
        OtherTranscript(&[
            "reply deleteContainer (20) xid=1 zxid=0xffffffffffffffff UNIMPLEMENTED (-6)",
            "closed",
        ]),
    ),
    ("op-deleteContainer", FewerZxids(10)),
    // The empty path is the root, and has as many children.
    (
        "malformed/getAllChildrenNumber-empty-path",
        OtherReply(&[1], "OK (0) Number(93)"),
    ),
    // An invalid string or length is refused before anything else is checked.
    ("malformed/create-bad-utf8", MARSHALLING_ERROR),
    ("malformed/create-overlong", MARSHALLING_ERROR),
    ("malformed/create-acl-negative", MARSHALLING_ERROR),
];

#[test]
fn our_server_answers_as_the_recordings() {
    replay(ServerKind::Ours, KNOWN_DIFFERENCES);
}

/// Replays everything in `replay.txt`.
pub(crate) fn replay(server_kind: ServerKind, differences: &[KnownDifference]) {
    let script = fs::read_to_string(golden_directory().join("replay.txt")).unwrap();
    let lines: Vec<_> = script
        .lines()
        .filter(|line| !line.starts_with('#'))
        .collect();
    let mut played = 0;
    let mut mismatches = Vec::new();
    for part in lines.split(|line| line.is_empty()) {
        let directory = tempfile::tempdir().unwrap();
        let mut settings = golden_settings(directory.path());
        // The recordings are those of 3.8.0.
        settings.jars_directory = None;
        settings
            .lines
            .retain(|line| !line.starts_with("extendedTypesEnabled"));
        for setting in part[0].split(' ').skip(1) {
            settings = settings.with_config_line(setting);
        }
        let server = ServerProcess::start(server_kind, &settings);
        let mut replayer = Replayer::new(server.address(), differences);
        let mut rest = part[1..].iter().peekable();
        while let Some(line) = rest.next() {
            let Some(recording) = line.strip_prefix("play ") else {
                replayer.replay_unrecorded_action(line);
                continue;
            };
            let mut meanwhile = VecDeque::new();
            while let Some(line) = rest.next_if(|line| line.starts_with("    after ")) {
                let (after, action) = line[10..].split_once(": ").unwrap();
                meanwhile.push_back((after.parse().unwrap(), action));
            }
            replayer.replay_recording(recording, meanwhile);
            played += 1;
        }
        mismatches.append(&mut replayer.mismatches);
    }
    println!("{played} recordings played to {server_kind:?}");
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

/// One server, and the knowledge about both sides of the comparison.
struct Replayer<'a> {
    address: SocketAddr,
    differences: &'a [KnownDifference],
    beside: BTreeMap<String, RawClient>,
    recorded: SessionNames,
    seen: SessionNames,
    /// The server's answers to handshakes, by the recorded session.
    granted: BTreeMap<SessionId, ConnectResponse>,
    mismatches: Vec<String>,
}

/// A recorded connection, and the connection that replays it.
struct ReplayedConnection {
    recorded: ClientCodec,
    wire: RawClient,
}

impl<'a> Replayer<'a> {
    fn new(address: SocketAddr, differences: &'a [KnownDifference]) -> Self {
        let mut replayer = Self {
            address,
            differences,
            beside: BTreeMap::new(),
            recorded: SessionNames::default(),
            seen: SessionNames::default(),
            granted: BTreeMap::new(),
            mismatches: Vec::new(),
        };
        replayer.open_unrecorded_session("s");
        replayer
    }

    /// Opens a session that is in no recording.
    fn open_unrecorded_session(&mut self, name: &str) {
        let client = RawClient::connect(self.address, Duration::from_secs(40)).unwrap();
        self.seen.insert(client.session().session_id);
        // Session ids count up.
        let last = self.granted.keys().next_back().map_or(-2, |id| id.0);
        self.recorded.insert(SessionId(last + 1));
        self.beside.insert(name.to_owned(), client);
    }

    /// Repeats an action of a session that is in no recording: `NAME ACTION …`.
    fn replay_unrecorded_action(&mut self, line: &str) {
        let words: Vec<_> = line.split(' ').collect();
        if words[1] == "open" {
            return self.open_unrecorded_session(words[0]);
        }
        let client = self.beside.get_mut(words[0]).unwrap();
        client.call_ok(parse_request(&words[1..])).unwrap();
    }

    fn replay_recording(&mut self, recording: &str, mut meanwhile: VecDeque<(usize, &str)>) {
        let file = golden_directory().join(format!("client-port/{recording}.txt"));
        let text = fs::read_to_string(file).unwrap();
        let kinds = self.differences_of(recording, "");
        let whole = kinds.iter().find_map(|kind| match kind {
            OtherTranscript(lines) => Some(*lines),
            _ => None,
        });
        let stays = kinds.iter().any(|kind| matches!(kind, ConnectionStaysOpen));
        let mut connections: Vec<ReplayedConnection> = Vec::new();
        // The name of the current connection, if it has one, and whether the first connection
        // continues.
        let (mut name, mut of_first) = ("", false);
        let (mut sent, mut sent_here) = (0, 0);
        let mut answers = Vec::new();
        for line in text.lines() {
            let (kind, content) = line.split_once(' ').unwrap_or((line, ""));
            let event = kind.starts_with('<') && content.starts_with("ffffffffffffffffffffffff");
            let waiting = connections
                .last()
                .is_some_and(|last| last.recorded.has_unanswered_request());
            if (event && !waiting) || matches!(kind, "+" | ">" | ">?") {
                while let Some((_, action)) = meanwhile.pop_front_if(|(after, _)| *after == sent) {
                    self.replay_unrecorded_action(action);
                }
            }
            let at = if of_first {
                0
            } else {
                connections.len().wrapping_sub(1)
            };
            let mut answered = |pair| answers.push((name, pair));
            match kind {
                "#" if content == "what the first connection sees" => of_first = true,
                "#" if sent_here == 0 && !connections.is_empty() && content != "ConnectRequest" => {
                    name = content;
                }
                "#" => {}
                "+" => {
                    let recorded = ClientCodec::default();
                    let wire = RawClient::open(self.address, Duration::from_secs(30)).unwrap();
                    connections.push(ReplayedConnection { recorded, wire });
                    sent_here = 0;
                }
                ">" | ">?" => {
                    sent += 1;
                    sent_here += 1;
                    self.send(&mut connections[at], &unhex(content));
                }
                "<" | "<?" if whole.is_some() && sent_here > 1 => {}
                "<" | "<?" => {
                    let recorded = connections[at].recorded.decode(&unhex(content));
                    let described = self.recorded.describe(&recorded);
                    for kind in &kinds {
                        if let ExtraLine(within, line) = kind
                            && described.contains(within)
                        {
                            let seen = connections[at].wire.receive_message().unwrap();
                            answered((String::from(*line), self.seen.describe(&seen)));
                        }
                    }
                    // Apache's server only sometimes reports that a session is over before it
                    // closes.
                    if !is_expired(&recorded) {
                        let wire = &mut connections[at].wire;
                        answered(self.recorded_and_actual_answer(wire, &recorded, &kinds));
                    }
                }
                "x" if whole.is_some() => {}
                "x" if content == "server" && stays && (of_first || connections.len() == 1) => {
                    answered(self.ping(&mut connections[at].wire));
                    of_first = false;
                }
                "x" if content == "server" => {
                    // The server may have answered requests that were sent before it closed.
                    let mut seen = connections[at].wire.receive_message().unwrap();
                    while matches!(seen, ServerMessage::Reply(..)) {
                        seen = connections[at].wire.receive_message().unwrap();
                    }
                    answered((String::from("closed"), self.seen.describe(&seen)));
                    of_first = false;
                }
                "x" => {
                    // A connection with a closed session has ended by itself. Any other connection
                    // must still answer, and must have nothing else to send.
                    let closed = text.contains("reply to closeSession") || content == "proxy";
                    let mut last = connections.remove(at);
                    if !closed {
                        answered(self.ping(&mut last.wire));
                    }
                }
                _ => panic!("{recording}: {line}"),
            }
        }
        if let Some(lines) = whole {
            let wire = &mut connections.last_mut().unwrap().wire;
            let pairs = self.read_until_closed(wire, lines);
            answers.extend(pairs.into_iter().map(|pair| (name, pair)));
        }
        for (connection, pair) in answers {
            self.compare_answers(recording, connection, pair);
        }
        for kind in kinds {
            if let FewerZxids(count) = kind {
                (0..*count).for_each(|_| self.consume_zxid());
            }
        }
    }

    /// The differences for a recording, or for one of its connections.
    fn differences_of(&self, recording: &str, connection: &str) -> Vec<&'a DifferenceKind> {
        let connection = format!("{recording}/{connection}");
        let of_this = |of: &str| of == "*" || of == recording || of == connection;
        let differences = self.differences.iter();
        let differences = differences.filter(|(name, _)| of_this(name));
        differences.map(|(_, kind)| kind).collect()
    }

    /// Returns the recorded answer and the server's answer.
    fn recorded_and_actual_answer(
        &mut self,
        wire: &mut RawClient,
        recorded: &ServerMessage,
        kinds: &[&DifferenceKind],
    ) -> (String, String) {
        let mut seen = wire.receive_message().unwrap();
        if let (ServerMessage::Session(theirs), ServerMessage::Session(ours)) = (recorded, &seen) {
            self.recorded.insert(theirs.session_id);
            self.seen.insert(ours.session_id);
            self.granted.insert(theirs.session_id, ours.clone());
        }
        if let (ServerMessage::Reply(_, theirs, ..), ServerMessage::Reply(_, ours, ..)) =
            (recorded, &mut seen)
            && ours.err == ErrorCode::MARSHALLING_ERROR
            && ours.zxid.next() == theirs.zxid
            && kinds
                .iter()
                .any(|kind| matches!(kind, MalformedWriteUsesNoZxid))
        {
            ours.zxid = theirs.zxid;
            self.consume_zxid();
        }
        (self.recorded.describe(recorded), self.seen.describe(&seen))
    }

    /// Sends a ping. Its reply comes after everything else that the server has sent.
    fn ping(&self, wire: &mut RawClient) -> (String, String) {
        let mut seen = self.seen.describe(&ping(wire));
        let expected = String::from("reply ping");
        if seen.starts_with(&expected) {
            seen.truncate(expected.len());
        }
        (expected, seen)
    }

    /// Everything that the server sends until it closes the connection or answers a ping.
    fn read_until_closed(&self, wire: &mut RawClient, expected: &[&str]) -> Vec<(String, String)> {
        let mut expected = expected.iter();
        let mut seen = ping(wire);
        let mut answers = Vec::new();
        loop {
            let line = expected.next().map_or("", |line| *line);
            answers.push((line.to_owned(), self.seen.describe(&seen)));
            match &seen {
                ServerMessage::Reply(asked, ..) if asked.op == OpCode::PING => return answers,
                ServerMessage::Closed => return answers,
                _ => seen = wire.receive_message().unwrap(),
            }
        }
    }

    fn send(&self, connection: &mut ReplayedConnection, recorded: &Bytes) {
        let first = !connection.recorded.has_handshake();
        connection.recorded.push_frame(recorded);
        let mut frame = recorded.clone();
        if first && let Ok(mut connect) = ConnectRequest::decode(&mut Reader::new(recorded)) {
            if let Some(granted) = self.granted.get(&connect.session_id) {
                connect.session_id = granted.session_id;
                if connect.password.iter().any(|byte| *byte != 0) {
                    connect.password = granted.password.clone();
                }
            }
            frame = connect.to_bytes();
        }
        // If the server has closed the connection, the next read shows that.
        let _ = connection.wire.send_frame(&frame);
    }

    fn compare_answers(&mut self, recording: &str, connection: &str, pair: (String, String)) {
        let (mut recorded, mut seen) = pair;
        for kind in self.differences_of(recording, connection) {
            let xid = |xid: &i32| recorded.contains(&format!(" xid={xid} "));
            match kind {
                OtherReply(xids, answer) if xids.iter().any(xid) => {
                    let zxid = recorded.find(" zxid=").unwrap() + 1;
                    let end = zxid + recorded[zxid..].find(' ').unwrap() + 1;
                    recorded.replace_range(end.., answer);
                }
                ReplacedText(within, theirs, ours) if recorded.contains(within) => {
                    recorded = recorded.replace(theirs, ours);
                }
                EventZxidIgnored if recorded.starts_with("event") => {
                    for line in [&mut recorded, &mut seen] {
                        line.truncate(line.find(" zxid=").unwrap_or(line.len()));
                    }
                }
                _ => {}
            }
        }
        if recorded != seen {
            self.mismatches.push(format!(
                "{recording} {connection}:\n  recorded {recorded}\n  seen     {seen}"
            ));
        }
    }

    /// Makes a write that changes nothing, but uses up a zxid.
    fn consume_zxid(&mut self) {
        let client = self.beside.get_mut("s").unwrap();
        client.call(delete("/none", -1)).unwrap();
    }
}

/// Whether this reply reports that the session is over.
fn is_expired(message: &ServerMessage) -> bool {
    matches!(message, ServerMessage::Reply(_, it, ..) if it.err == ErrorCode::SESSION_EXPIRED)
}

fn ping(wire: &mut RawClient) -> ServerMessage {
    // If the server has closed the connection, the next read shows that.
    let _ = wire.send_from_xid(Xid::PING.0, &[Request::Ping]);
    wire.receive_message().unwrap()
}

/// Parses a request in the words of `replay.txt`: `create PATH text:DATA ACL MODE [TTL]`,
/// `set PATH text:DATA VERSION`, `delete PATH VERSION`, `setacl PATH ACL VERSION`, `auth`, `close`.
fn parse_request(words: &[&str]) -> Request {
    let path = || words[1].to_owned();
    let data = || Some(words[2].strip_prefix("text:").unwrap().to_owned().into());
    match words[0] {
        "auth" => digest_auth("super:golden"),
        "close" => Request::CloseSession,
        "delete" => delete(words[1], words[2].parse().unwrap()),
        "set" => Request::SetData {
            path: path(),
            data: data(),
            version: words[3].parse().unwrap(),
        },
        "setacl" => set_acl(words[1], parse_acl(words[2]), words[3].parse().unwrap()),
        "create" | "create2" => {
            let (op, mode) = match words[4] {
                "PERSISTENT" => (OpCode::CREATE, CreateMode::Persistent),
                "EPHEMERAL" => (OpCode::CREATE, CreateMode::Ephemeral),
                "CONTAINER" => (OpCode::CREATE_CONTAINER, CreateMode::Container),
                "PERSISTENT_WITH_TTL" => (OpCode::CREATE_TTL, CreateMode::PersistentWithTtl),
                mode => panic!("mode {mode}"),
            };
            Request::Create(Create {
                op,
                path: path(),
                data: data(),
                acl: parse_acl(words[3]),
                flags: mode.to_flags(),
                ttl_ms: words.get(5).map_or(0, |ttl| ttl.parse().unwrap()),
            })
        }
        word => panic!("word {word}"),
    }
}

/// Parses an ACL: `open` or `world:anyone:PERMS`.
fn parse_acl(word: &str) -> Vec<Acl> {
    let Some(letters) = word.strip_prefix("world:anyone:") else {
        assert_eq!(word, "open");
        return vec![Acl::open()];
    };
    let bits = letters
        .chars()
        .map(|letter| 1 << "rwcda".find(letter).unwrap());
    vec![Acl::new(Perms(bits.sum()), Id::anyone())]
}
