//! Sends four-letter words to Apache's server and to this one. After the same requests, the answers
//! must be equal line by line, except for values that depend on the server.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tempfile::TempDir;
use zk_proto::{
    ConnectRequest, CreateMode, PASSWORD_BYTES, Record, Request, SessionId, write_frame,
};
use zk_testkit::raw::{exists, get_children};
use zk_tests::{RawClient, ServerKind, ServerProcess, ServerSettings, create};

use crate::common::{SESSION_TIMEOUT, connect};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

/// A server, with clients that are idle after the requests of [`run_workload`](Subject::work).
struct ServerUnderTest {
    server: ServerProcess,
    clients: Vec<RawClient>,
    _directory: TempDir,
}

impl ServerUnderTest {
    fn start(server_kind: ServerKind, set_up: impl Fn(ServerSettings) -> ServerSettings) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let settings = set_up(ServerSettings::new(directory.path()));
        Self {
            server: ServerProcess::start(server_kind, &settings),
            clients: Vec::new(),
            _directory: directory,
        }
    }

    fn send_word(&self, word: &str) -> String {
        self.server.send_word(word).unwrap()
    }

    /// Sends `bytes` in packets of `packet_bytes`, and reads until the connection ends.
    fn send(&self, bytes: &[u8], packet_bytes: usize) -> Vec<u8> {
        let mut socket = TcpStream::connect(self.server.address()).unwrap();
        socket.set_nodelay(true).unwrap();
        socket.set_read_timeout(Some(ANSWER_TIMEOUT)).unwrap();
        for packet in bytes.chunks(packet_bytes) {
            // The server may have closed the socket, because it has read enough.
            _ = socket.write_all(packet);
        }
        let mut answer = Vec::new();
        // The server may reset the connection, because it has not read everything.
        _ = socket.read_to_end(&mut answer);
        answer
    }

    /// Opens two sessions with znodes, watches and events. Other sessions are resumed, refused or
    /// closed.
    fn run_workload(&mut self) {
        self.send_word("srst");
        let address = self.server.address();
        let open_session = || connect(address).without_pings();
        let (mut first, mut second) = (open_session(), open_session());
        for request in [
            create("/a", Some(b"data"), CreateMode::Persistent),
            create("/a", Some(b"data"), CreateMode::Persistent),
            create("/a/b", Some(b"data"), CreateMode::Persistent),
            create("/a/e", Some(b"data"), CreateMode::Ephemeral),
            create("/f", Some(b"data"), CreateMode::Ephemeral),
            get_data_request("/a", true),
            get_data_request("/a/b", true),
            exists("/missing", true),
            get_children("/a", true),
        ] {
            first.call(request).unwrap();
        }
        for request in [
            create("/g", Some(b"data"), CreateMode::Ephemeral),
            get_data_request("/a", true),
            get_data_request("/missing", false),
            Request::SetData {
                path: "/a/b".to_owned(),
                data: None,
                version: -1,
            },
        ] {
            second.call(request).unwrap();
        }
        for client in [&mut first, &mut second] {
            client.call(Request::Ping).unwrap();
        }
        assert_eq!(first.events().len(), 1);

        let session = second.session().clone();
        let resume = |id, password: &Bytes| {
            RawClient::resume(address, SESSION_TIMEOUT, id, password).unwrap()
        };
        let mut again = resume(session.session_id, &session.password).without_pings();
        again.call(get_data_request("/a", true)).unwrap();
        let attacker = resume(SessionId(4711), &Bytes::from_static(&[0; PASSWORD_BYTES]));
        attacker.wait_for_close().unwrap();
        let mut gone = open_session();
        gone.call(Request::CloseSession).unwrap();
        gone.wait_for_close().unwrap();
        self.clients = vec![first, again];
    }

    /// Returns the text without values that must differ. Lists are sorted, because Apache's server
    /// orders some of them by the hash codes of its objects.
    fn mask_variable_values(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for (number, client) in self.clients.iter().enumerate() {
            let session = client.session().session_id.to_string();
            text = text.replace(&session, &format!("session-{number}"));
        }
        let lines = text.split_inclusive('\n').map(mask_line);
        let lines = lines.filter(|line| !line.is_empty());
        let mut blocks: Vec<Vec<String>> = Vec::new();
        for line in lines {
            match blocks.last_mut() {
                Some(block) if line.starts_with('\t') => block.push(line),
                _ => blocks.push(vec![line]),
            }
        }
        for block in &mut blocks {
            if let [_head, items @ ..] = block.as_mut_slice() {
                items.sort();
            }
        }
        let is_item = |block: &[String]| {
            let head = block.first().map(String::as_str).unwrap_or_default();
            ["session", "/", " "]
                .iter()
                .any(|start| head.starts_with(start))
        };
        for run in blocks.chunk_by_mut(|one, next| is_item(one) && is_item(next)) {
            run.sort();
        }
        blocks.concat().concat()
    }
}

fn get_data_request(path: &str, watch: bool) -> Request {
    Request::GetData {
        path: path.to_owned(),
        watch,
    }
}

/// Keys whose values depend on the server's build, its environment, its port or the time.
const MASKED_KEYS: [&str; 24] = [
    "Zookeeper version: ",
    "Latency min/avg/max: ",
    "clientPort=",
    "dataDir=",
    "dataDirSize=",
    "dataLogDir=",
    "dataLogSize=",
    "datadir_size: ",
    "logdir_size: ",
    "zookeeper.version=",
    "host.name=",
    "java.version=",
    "java.vendor=",
    "java.home=",
    "java.class.path=",
    "java.library.path=",
    "os.version=",
    "os.memory.free=",
    "os.memory.max=",
    "os.memory.total=",
    "zk_version\t",
    "zk_uptime\t",
    "zk_open_file_descriptor_count\t",
    "zk_max_file_descriptor_count\t",
];

/// The times in a line of `cons`.
const CONS_TIME_KEYS: [&str; 6] = ["est=", "lresp=", "llat=", "minlat=", "avglat=", "maxlat="];

fn mask_line(line: &str) -> String {
    if line.starts_with(zk_survey::EXTRA_SETTING_PREFIX) {
        return String::new();
    }
    if let Some(key) = MASKED_KEYS.iter().find(|key| line.starts_with(*key)) {
        return format!("{key}…\n");
    }
    let mut line = line.to_owned();
    // The number of sessions that expire in the same tick depends on when they began.
    if line.contains(" expire at ") {
        return String::new();
    }
    if let Some((head, tail)) = line.split_once("Sets (") {
        let rest = tail.trim_start_matches(|digit: char| digit.is_ascii_digit());
        line = format!("{head}Sets (…{rest}");
    }
    for prefix in CONS_TIME_KEYS.into_iter().chain(["/127.0.0.1:"]) {
        if let Some((head, tail)) = line.split_once(prefix) {
            let rest = tail.trim_start_matches(|digit: char| digit.is_ascii_digit());
            line = format!("{head}{prefix}…{rest}");
        }
    }
    line
}

/// The differences between two texts, line by line.
fn line_differences(word: &str, ours: &str, apaches: &str) -> Vec<String> {
    let (ours, apaches): (Vec<_>, Vec<_>) = (ours.lines().collect(), apaches.lines().collect());
    let mut found = Vec::new();
    for at in 0..ours.len().max(apaches.len()) {
        if ours.get(at) != apaches.get(at) {
            let (ours, apaches) = (ours.get(at), apaches.get(at));
            found.push(format!(
                "{word}, line {at}: ours {ours:?}, Apache's {apaches:?}"
            ));
        }
    }
    found
}

/// All words except `stmk`. Words that show counters come before words with long answers, because
/// Apache's server counts each piece of 8 KiB as a packet.
const WORDS: [&str; 19] = [
    "ruok", "isro", "gtmk", "hash", "wchs", "wchc", "wchp", "srvr", "stat", "cons", "dump", "conf",
    "dirs", "mntr", "crst", "cons", "srst", "srvr", "envi",
];

#[test]
fn four_letter_words_are_answered_as_by_apaches_server() {
    let [ours, apaches] = [ServerKind::Ours, ServerKind::Apache].map(|server_kind| {
        let mut subject = ServerUnderTest::start(server_kind, |settings| settings);
        subject.run_workload();
        WORDS.map(|word| subject.mask_variable_values(&subject.send_word(word)))
    });
    let texts = ours.iter().zip(&apaches);
    let found = WORDS
        .iter()
        .zip(texts)
        .flat_map(|(word, (ours, apaches))| match *word {
            "mntr" => mntr_differences(ours, apaches),
            word => line_differences(word, ours, apaches),
        });
    let found: Vec<String> = found.collect();
    assert!(found.is_empty(), "{}", found.join("\n"));
}

/// Figures of `mntr` that depend on the server itself, not on the requests of clients.
const SERVER_SPECIFIC_METRICS: [&str; 6] = [
    "zk_version",
    "zk_uptime",
    "zk_open_file_descriptor_count",
    "zk_max_file_descriptor_count",
    // In Apache's server, reads also pass through this stage.
    "zk_sync_processor_request_queued",
    "zk_cnt_sync_processor_queue_time_ms",
];

/// The kinds of figures in one series.
const SUMMARY_PREFIXES: [&str; 9] = [
    "avg", "min", "max", "cnt", "sum", "p50", "p95", "p99", "p999",
];

/// The differences between the figures that both servers have, in their values and in the order
/// within a series. Tests of the server check which figures exist.
fn mntr_differences(ours: &str, apaches: &str) -> Vec<String> {
    let [ours, apaches]: [Vec<_>; 2] = [ours, apaches].map(|text| {
        let lines = text.lines().map(|line| line.split_once('\t').unwrap());
        lines.collect()
    });
    let mut found = Vec::new();
    for (name, value) in &ours {
        let Some((_, apaches_value)) = apaches.iter().find(|(other, _)| other == name) else {
            continue;
        };
        if !is_server_specific_metric(name) && value != apaches_value {
            found.push(format!("{name}: ours {value}, Apache's {apaches_value}"));
        }
        let Some(series) = name.strip_prefix("zk_cnt_") else {
            continue;
        };
        let figures = SUMMARY_PREFIXES.map(|kind| format!("zk_{kind}_{series}"));
        let order = |lines: &[(&str, &str)]| -> Vec<String> {
            let names = lines.iter().map(|&(name, _)| name.to_owned());
            names.filter(|name| figures.contains(name)).collect()
        };
        let (ours, apaches) = (order(&ours), order(&apaches));
        if ours != apaches {
            found.push(format!("ours {ours:?}, Apache's {apaches:?}"));
        }
    }
    found
}

fn is_server_specific_metric(name: &str) -> bool {
    let is_time = ["time", "time_ms", "latency", "queue_size", "batch_size"]
        .iter()
        .any(|end| name.ends_with(end));
    // Only Apache's server has a cache of replies and a connection throttle with tokens.
    let is_apaches = name.starts_with("zk_response_packet_") || name.ends_with("_token_deficit");
    // Apache's standalone server has no session queues.
    let is_ours = name.contains("_session_queue");
    SERVER_SPECIFIC_METRICS.contains(&name) || is_time || is_apaches || is_ours
}

/// The bytes to send, the size of the packets, and the expected answer.
const FRAMING_CASES: [(&[u8], usize, &str); 14] = [
    (b"ruok", 2, "imok"),
    (b"ruok", 1, "imok"),
    (b"ruok\n", 5, "imok"),
    (b"ruok\r\n", 2, "imok"),
    (b"ruokruok", 8, "imok"),
    (b"ruok and more", 13, "imok"),
    (b"RUOK", 4, ""),
    (b"what", 4, ""),
    (b"rest", 4, ""),
    (b"\xff\xf4\xff\xfd", 4, ""),
    (b"\0\0\0\0", 4, ""),
    (b"gtmk", 4, "306"),
    (b"stmk\0\0\0\0\0\0\x01\x31", 12, "305"),
    (b"gtmk", 4, "305"),
];

#[test]
fn odd_four_letter_words_are_answered_as_by_apaches_server() {
    for server_kind in [ServerKind::Ours, ServerKind::Apache] {
        let subject = ServerUnderTest::start(server_kind, |settings| settings);
        for (question, packet_bytes, expected) in FRAMING_CASES {
            let answer = subject.send(question, packet_bytes);
            let answer = String::from_utf8_lossy(&answer);
            assert_eq!(
                answer,
                expected,
                "{server_kind:?}: {}",
                question.escape_ascii()
            );
        }
        assert_eq!(subject.send_word("ruok"), "imok");
    }
}

#[test]
fn a_four_letter_word_within_a_session_is_an_invalid_length() {
    let mut opening = BytesMut::new();
    let request = ConnectRequest::new(SESSION_TIMEOUT);
    write_frame(&mut opening, |out| request.encode(out));
    let session = opening.len();
    opening.extend_from_slice(b"ruok");
    for server_kind in [ServerKind::Ours, ServerKind::Apache] {
        let subject = ServerUnderTest::start(server_kind, |settings| settings);
        let answer = subject.send(&opening, session);
        assert!(!answer.ends_with(b"imok"), "{server_kind:?}: {answer:?}");
        assert_eq!(subject.send_word("ruok"), "imok", "{server_kind:?}");
    }
}

#[test]
fn words_that_are_not_in_the_whitelist_are_refused_by_name() {
    let known: BTreeSet<_> = WORDS.iter().chain(&["stmk"]).collect();
    for server_kind in [ServerKind::Ours, ServerKind::Apache] {
        let limits =
            |settings: ServerSettings| settings.set("4lw.commands.whitelist", "isro, what");
        let subject = ServerUnderTest::start(server_kind, limits);
        for word in &known {
            let refusal = format!("{word} is not executed because it is not in the whitelist.\n");
            let is_refused = subject.send_word(word) == refusal;
            let is_allowed = ["isro", "srvr"].contains(word);
            assert_eq!(is_refused, !is_allowed, "{server_kind:?}: {word}");
        }
        let answer = subject.send(b"what", 4);
        assert_eq!(answer, b"", "{server_kind:?}: this word does not exist");
    }
}
