//! Sends the same random requests to our server and to Apache's. Every reply, Stat, zxid, error and
//! event must be the same. Times and session ids are not compared. Neither is the order of events
//! without a reply between them, because the ephemerals of a closed session have no order.
//!
//! The generator leaves out requests that 3.8.0 and 3.9.5 answer differently, and explains why.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use zk_proto::{
    Acl, AddWatch, ConnectRequest, Create, CreateMode, Id, MultiOp, OpCode, Perms, ReadOp, Request,
    SessionId, SetWatches, WatcherType, Zxid,
};
use zk_testkit::raw::{delete, digest_auth, exists, get_data, set_acl, sync};
use zk_tests::{
    RawClient, ServerKind, ServerMessage, ServerProcess, ServerSettings, SessionNames, create_op,
};

const SEEDS: [u64; 3] = [1, 20_260_101, 0xdead_beef];
const BATCH_COUNT: usize = 1_000;
const SESSION_COUNT: usize = 3;
/// `alice:secret`.
const ALICE_DIGEST: &str = "alice:aYXlLOpEooaV1cRAvUL1fp9Qt7E=";

#[test]
fn random_requests_are_answered_alike() {
    let directories = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let start = |server_kind, directory: &tempfile::TempDir| {
        let settings = ServerSettings::new(directory.path())
            .with_system_property("znode.container.checkIntervalMs", "100000000");
        ServerProcess::start(server_kind, &settings)
    };
    let ours = start(ServerKind::Ours, &directories[0]);
    let apache = start(ServerKind::Apache, &directories[1]);
    for seed in SEEDS {
        let batches = generate_batches(seed);
        let requests: usize = batches.iter().map(|batch| batch.requests.len()).sum();
        println!("seed {seed}: {requests} requests");
        assert!(requests > 2_000);
        let [ours, apache] = [&ours, &apache].map(|server| run_batches(server.address(), &batches));
        for (at, (ours, apache)) in ours.iter().zip(&apache).enumerate() {
            assert_eq!(
                ours,
                apache,
                "seed {seed}, batch {at}: {:#?}",
                batches.get(at)
            );
        }
        assert_eq!(ours.len(), apache.len());
    }
}

/// The requests that one session sends at once.
#[derive(Debug)]
struct RequestBatch {
    session: usize,
    requests: Vec<Request>,
    then: ActionAfterBatch,
}

/// The end of a batch: how the session continues after the replies.
#[derive(Debug, PartialEq, Eq)]
enum ActionAfterBatch {
    Stay,
    Resume,
    CloseSession,
}

/// Runs the batches with new sessions. Returns everything that the sessions have received in each
/// batch.
fn run_batches(address: SocketAddr, batches: &[RequestBatch]) -> Vec<Vec<String>> {
    let mut names = SessionNames::default();
    let mut xid = 1;
    let fresh = [0; 16];
    let open = |names: &mut SessionNames, session, password: &[u8]| {
        let timeout = Duration::from_secs(40);
        let request = ConnectRequest::new(timeout).with_session(session, password);
        let wire = RawClient::handshake(address, &request, timeout).unwrap();
        let session = wire.session().clone();
        names.insert(session.session_id);
        (wire.without_pings(), session)
    };
    let mut sessions: Vec<_> = (0..SESSION_COUNT)
        .map(|_| open(&mut names, SessionId(0), &fresh))
        .collect();
    let mut seen = Vec::new();
    for batch in batches {
        let (wire, session) = &mut sessions[batch.session];
        wire.send_from_xid(xid, &batch.requests).unwrap();
        let last = xid + i32::try_from(batch.requests.len()).unwrap() - 1;
        xid = last + 1;
        let mut lines = Vec::new();
        let mut events = Vec::new();
        loop {
            let received = wire.receive_message().unwrap();
            match &received {
                // The zxid in the header of an event differs: before 3.9 it is −1.
                ServerMessage::Event(_, event) => {
                    events.push(format!("{:?} {}", event.event, event.path))
                }
                ServerMessage::Reply(asked, ..) => {
                    events.sort();
                    lines.append(&mut events);
                    lines.push(names.describe(&received));
                    if asked.xid.0 == last {
                        break;
                    }
                }
                _ => panic!("{batch:?}: {received:?} after {lines:#?}"),
            }
        }
        match batch.then {
            ActionAfterBatch::Stay => {}
            ActionAfterBatch::Resume => {
                let (id, password) = (session.session_id, session.password.clone());
                sessions[batch.session] = open(&mut names, id, &password);
            }
            ActionAfterBatch::CloseSession => {
                wire.send_from_xid(xid, &[Request::CloseSession]).unwrap();
                xid += 1;
                while wire.receive_message().unwrap() != ServerMessage::Closed {}
                sessions[batch.session] = open(&mut names, SessionId(0), &fresh);
            }
        }
        seen.push(lines);
    }
    for (mut wire, _) in sessions {
        wire.send_from_xid(xid, &[Request::CloseSession]).unwrap();
        while wire.receive_message().unwrap() != ServerMessage::Closed {}
    }
    seen
}

/// The batches for a seed: first the znodes below five roots, then random requests.
fn generate_batches(seed: u64) -> Vec<RequestBatch> {
    let mut random = RequestGenerator {
        rng: StdRng::seed_from_u64(seed),
        root: format!("/{seed}"),
    };
    let mut batches = vec![RequestBatch {
        session: 0,
        requests: random.setup_requests(),
        then: ActionAfterBatch::Stay,
    }];
    for _ in 0..BATCH_COUNT {
        let count = *random.choose_from(&[1, 1, 1, 2, 3, 8]);
        let requests = (0..count).map(|_| random.random_request()).collect();
        batches.push(RequestBatch {
            session: random.rng.random_range(0..SESSION_COUNT),
            requests,
            then: match random.rng.random_range(0..60) {
                0 => ActionAfterBatch::Resume,
                1 => ActionAfterBatch::CloseSession,
                _ => ActionAfterBatch::Stay,
            },
        });
    }
    batches
}

/// A source of requests.
struct RequestGenerator {
    rng: StdRng,
    root: String,
}

impl RequestGenerator {
    /// One-shot watches are set only below `o`, persistent ones only below `p`, and recursive ones
    /// only below `r`. If a znode has several kinds of watches, 3.8.0 remembers only the last one
    /// (ZOOKEEPER-4466).
    ///
    /// Znodes below `s` may be unreadable. Exists is not sent for them, because 3.8.0 requires no
    /// permission for it.
    ///
    /// Below `q` there are quotas that are not enforced. Apache's server compares them only with
    /// applied writes, so the results of pipelined writes would depend on time.
    ///
    /// CheckWatches is left out, because 3.8.0 also finds watches of other sessions.
    /// GetAllChildrenNumber is never sent with the empty path. For that path, 3.8.0 counts one
    /// znode more than for the root, although both mean the same znode.
    const ROOT_NAMES: [&'static str; 5] = ["o", "p", "r", "s", "q"];

    fn setup_requests(&self) -> Vec<Request> {
        let root = &self.root;
        let quota = format!("/zookeeper/quota{root}/q");
        let limits = "count=9,bytes=90=;byteHardLimit=90;countHardLimit=9";
        let mut requests = vec![
            digest_auth("alice:secret"),
            create_request(root, ""),
            create_request(&format!("/zookeeper/quota{root}"), ""),
            create_request(&quota, ""),
            create_request(&format!("{quota}/zookeeper_limits"), limits),
            create_request(&format!("{quota}/zookeeper_stats"), "count=0,bytes=0"),
        ];
        let areas = Self::ROOT_NAMES.iter();
        requests.extend(areas.map(|area| create_request(&format!("{root}/{area}"), "")));
        requests
    }

    fn choose_from<'a, T>(&mut self, values: &'a [T]) -> &'a T {
        values.choose(&mut self.rng).unwrap()
    }

    fn random_path_in(&mut self, areas: &[&str]) -> String {
        let area = *self.choose_from(areas);
        let mut path = format!("{}/{area}", self.root);
        let depth = *self.choose_from(&[0, 1, 1, 1, 2, 2, 3]);
        for _ in 0..depth {
            path.push('/');
            path.push(*self.choose_from(&['a', 'b', 'c']));
        }
        path
    }

    fn random_path(&mut self) -> String {
        self.random_path_in(&Self::ROOT_NAMES)
    }

    /// A path, which is invalid in a few cases.
    fn possibly_invalid_path(&mut self) -> String {
        let path = self.random_path();
        match self.rng.random_range(0..40) {
            0 => format!("{path}/"),
            1 => format!("{path}//a"),
            2 => format!("{path}/.."),
            3 => format!("{path}/\u{1}"),
            4 => path[1..].to_owned(),
            5 => String::new(),
            _ => path,
        }
    }

    fn random_data(&mut self) -> Option<Bytes> {
        match self.rng.random_range(0..6) {
            0 => None,
            1 => Some(Bytes::new()),
            _ => Some(vec![b'd'; self.rng.random_range(1..40)].into()),
        }
    }

    fn random_version(&mut self) -> i32 {
        *self.choose_from(&[-1, -1, -1, -1, 0, 1, 2, 7])
    }

    fn random_acl(&mut self, path: &str) -> Vec<Acl> {
        let world = |perms: i32| Acl::new(Perms(perms), Id::anyone());
        let alice = Acl::new(Perms::ALL, Id::new("digest", ALICE_DIGEST));
        let unreadable = path.starts_with(&format!("{}/s", self.root));
        match self.rng.random_range(0..30) {
            0 => vec![world(1), alice],
            1 => vec![world(7), world(7), alice],
            2 => vec![Acl::new(Perms::ALL, Id::new("auth", "")), world(1)],
            3 => vec![Acl::new(Perms::ALL, Id::new("ip", "127.0.0.0/8"))],
            4 => vec![],
            5 => vec![Acl::new(Perms::ALL, Id::new("nosuch", "x"))],
            6 => vec![Acl::new(Perms::READ, Id::new("digest", "nocolon"))],
            7..14 if unreadable => vec![alice],
            14..18 if unreadable => vec![world(30)],
            _ => vec![Acl::open()],
        }
    }

    fn random_create(&mut self, in_multi: bool) -> Create {
        let path = self.possibly_invalid_path();
        let acl = self.random_acl(&path);
        // 3.8.0 treats a create2 in a multi as a create.
        let plain = if in_multi {
            OpCode::CREATE
        } else {
            OpCode::CREATE2
        };
        let (op, flags, ttl_ms) = match self.rng.random_range(0..24) {
            0..8 => (OpCode::CREATE, 0, 0),
            8..12 => (plain, 0, 0),
            12..14 => (OpCode::CREATE, 1, 0),
            14..16 => (OpCode::CREATE, 2, 0),
            16 => (plain, 3, 0),
            17..19 => (OpCode::CREATE_CONTAINER, 4, 0),
            19 => (OpCode::CREATE_TTL, 5, 1_000_000),
            20 => (OpCode::CREATE_TTL, 6, 1_000_000),
            21 => (OpCode::CREATE_TTL, 5, 0),
            // For unknown flags, 3.8.0 refuses that part of a multi, and 3.9.5 the whole request.
            22 if !in_multi => (OpCode::CREATE, 7, 0),
            _ => (OpCode::CREATE, 3, 0),
        };
        let data = self.random_data();
        Create {
            op,
            path,
            data,
            acl,
            flags,
            ttl_ms,
        }
    }

    fn random_multi_op(&mut self) -> MultiOp {
        match self.rng.random_range(0..10) {
            0..4 => MultiOp::Create(self.random_create(true)),
            4..6 => MultiOp::Delete {
                path: self.random_path(),
                version: self.random_version(),
            },
            6..9 => MultiOp::SetData {
                path: self.random_path(),
                data: self.random_data(),
                version: self.random_version(),
            },
            _ => MultiOp::Check {
                path: self.random_path(),
                version: self.random_version(),
            },
        }
    }

    fn random_read_op(&mut self) -> ReadOp {
        let (path, watch) = (self.random_path(), false);
        if self.rng.random() {
            ReadOp::GetData { path, watch }
        } else {
            ReadOp::GetChildren { path, watch }
        }
    }

    fn path_and_watch_flag(&mut self) -> (String, bool) {
        if self.rng.random() {
            (self.random_path_in(&["o"]), true)
        } else {
            (self.possibly_invalid_path(), false)
        }
    }

    fn random_set_watches(&mut self) -> SetWatches {
        let mut paths = |area: &str| -> Vec<_> {
            let count = self.rng.random_range(0..3);
            (0..count).map(|_| self.random_path_in(&[area])).collect()
        };
        let (data, exist, child) = (paths("o"), paths("o"), paths("o"));
        let persistent = (paths("p"), paths("r"));
        SetWatches {
            relative_zxid: Zxid(*self.choose_from(&[0, 1 << 40])),
            data,
            exist,
            child,
            persistent: self.rng.random::<bool>().then_some(persistent),
        }
    }

    fn random_request(&mut self) -> Request {
        match self.rng.random_range(0..100) {
            0..24 => Request::Create(self.random_create(false)),
            24..32 => delete(&self.possibly_invalid_path(), self.random_version()),
            32..42 => Request::SetData {
                path: self.random_path(),
                data: self.random_data(),
                version: self.random_version(),
            },
            42..50 => {
                let (path, watch) = self.path_and_watch_flag();
                Request::GetData { path, watch }
            }
            50..55 => exists(&self.random_path_in(&["o", "p"]), false),
            55..58 => exists(&self.random_path_in(&["o"]), true),
            58..62 => {
                let (path, watch) = self.path_and_watch_flag();
                Request::GetChildren { path, watch }
            }
            62..66 => {
                let (path, watch) = self.path_and_watch_flag();
                Request::GetChildren2 { path, watch }
            }
            66..68 => Request::GetAcl {
                path: self.possibly_invalid_path(),
            },
            68..72 => {
                let path = self.random_path();
                set_acl(&path, self.random_acl(&path), self.random_version())
            }
            72..82 => {
                let count = self.rng.random_range(1..5);
                Request::Multi((0..count).map(|_| self.random_multi_op()).collect())
            }
            82..85 => {
                let count = self.rng.random_range(1..5);
                Request::MultiRead((0..count).map(|_| self.random_read_op()).collect())
            }
            85 => sync(&self.possibly_invalid_path()),
            86..88 => {
                let (area, mode) = *self.choose_from(&[("p", 0), ("r", 1), ("r", 2)]);
                let path = self.random_path_in(&[area]);
                Request::AddWatch(AddWatch { path, mode })
            }
            88 => Request::RemoveWatches {
                path: self.random_path_in(&["o", "p", "r"]),
                kind: WatcherType::Any.to_raw(),
            },
            89 => Request::RemoveWatches {
                path: self.random_path_in(&["o"]),
                kind: *self.choose_from(&[1, 2, 0]),
            },
            90..92 => Request::GetEphemerals {
                prefix: self.random_path(),
            },
            92 => Request::GetAllChildrenNumber {
                path: self.random_path(),
            },
            93 => Request::WhoAmI,
            94..96 => Request::SetWatches(self.random_set_watches()),
            96..98 => get_data(&format!("/zookeeper/quota{}/q/zookeeper_stats", self.root)),
            _ => Request::GetEphemerals {
                prefix: String::new(),
            },
        }
    }
}

fn create_request(path: &str, data: &str) -> Request {
    Request::Create(Create {
        op: OpCode::CREATE,
        ..create_op(path, Some(data.as_bytes()), CreateMode::Persistent)
    })
}
