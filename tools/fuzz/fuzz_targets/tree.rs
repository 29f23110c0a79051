//! Requests of several clients, compared with a simple model of the tree. The disk flushes only
//! from time to time. `ExpectedReplies` checks each reply, and the logged transactions must produce
//! the same tree again.
//!
//! ```text
//! input  = byte options, action*
//! action = byte client and operation, byte path, byte kind or second path, byte version
//! ```
#![no_main]

use std::time::Duration;

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use zk_fuzz::{FuzzInput, TreeContents};
use zk_model::{ExpectedReplies, TxnContext, choose_extended_op, choose_extended_read};
use zk_proto::{
    Acl, ConnectRequest, Create, MultiOp, OpCode, Reader, Record, Request, RequestHeader,
    SessionId, TxnRecord, Xid, Zxid,
};
use zk_server_core::tree::{LogReplay, TreeOptions};
use zk_server_core::{ConnId, Core, CoreConfig, Effect, IncomingRequest, Input, InputTime};

const CLIENT_COUNT: usize = 3;
const ACTIONS_MAX: usize = 96;
/// Paths with a fixed text. `choose_path` forms all other paths from `NODE_NAMES`.
const SPECIAL_PATHS: [&str; 6] = [
    "/",
    "/zookeeper",
    "/zookeeper/quota",
    "/a/.",
    "a",
    "/a/\u{e9}",
];
const NODE_NAMES: [&str; 3] = ["a", "b", "ab"];

fuzz_target!(|input: &[u8]| {
    let mut choices = FuzzInput(input);
    let mut comparison = ModelComparison::new(choices.next_u8());
    for _ in 0..ACTIONS_MAX {
        if choices.is_empty() {
            break;
        }
        comparison.run_action(&mut choices);
    }
    comparison.finish();
});

struct ModelComparison {
    core: Core,
    options: TreeOptions,
    now: InputTime,
    clients: [(ConnId, SessionId); CLIENT_COUNT],
    last_conn_id: u64,
    xid: i32,
    log: Vec<TxnRecord>,
    /// The newest transaction that the core has made.
    prepared_zxid: Zxid,
    replies: ExpectedReplies,
    accepted_session: Option<SessionId>,
}

impl ModelComparison {
    fn new(options: u8) -> Self {
        let extended_types = options & 1 == 1;
        let config = CoreConfig {
            extended_types,
            digest: options & 2 == 0,
            close_session_paths: options & 4 == 0,
            ..CoreConfig::default()
        };
        let options = TreeOptions {
            extended_types,
            hash_seed: 3,
        };
        let now = InputTime {
            monotonic: Duration::from_secs(9),
            wall_ms: 1_700_000_000_000,
        };
        let mut comparison = Self {
            core: Core::standalone(config, LogReplay::empty(options).finish(), now),
            options,
            now,
            clients: [(ConnId(0), SessionId(0)); CLIENT_COUNT],
            last_conn_id: 0,
            xid: 0,
            log: Vec::new(),
            prepared_zxid: Zxid::ZERO,
            replies: ExpectedReplies::default(),
            accepted_session: None,
        };
        for client in 0..CLIENT_COUNT {
            comparison.connect(client);
        }
        comparison
    }

    fn run_action(&mut self, choices: &mut FuzzInput<'_>) {
        self.now.wall_ms += 1;
        let what = choices.next_u8();
        let (client, what) = (
            usize::from(what) % CLIENT_COUNT,
            usize::from(what) / CLIENT_COUNT,
        );
        let (first, second, version) = (choices.next_u8(), choices.next_u8(), choices.next_u8());
        let path = choose_path(first);
        let version = i32::from(version % 8) - 1;
        let data = choose_data(second);
        match what {
            0..=19 => self.write(client, Request::Create(choose_create(path, second, data))),
            20..=27 => self.write(client, Request::Delete { path, version }),
            28..=35 => self.write(
                client,
                Request::SetData {
                    path,
                    data,
                    version,
                },
            ),
            36..=38 => {
                let acl = vec![Acl::open()];
                self.write(client, Request::SetAcl { path, acl, version });
            }
            39..=50 => {
                let length = usize::from(second % 6);
                let ops = (0..length).map(|_| choose_multi_op(choices)).collect();
                self.write(client, Request::Multi(ops));
            }
            51..=54 => self.read(client, Request::Exists { path, watch: false }),
            55..=58 => self.read(
                client,
                Request::GetData {
                    path,
                    watch: second % 2 == 0,
                },
            ),
            59..=60 => self.read(client, Request::GetChildren { path, watch: false }),
            61..=64 => self.read(
                client,
                Request::GetChildren2 {
                    path,
                    watch: second % 2 == 0,
                },
            ),
            65..=66 => self.read(client, Request::GetAllChildrenNumber { path }),
            67..=68 => self.read(client, Request::GetEphemerals { prefix: path }),
            69..=70 => {
                self.write(client, Request::CloseSession);
                self.connect(client);
            }
            71..=76 => {
                let (flushed, prepared_zxid) = (self.core.last_zxid().0, self.prepared_zxid.0);
                self.handle(Input::Flushed {
                    zxid: Zxid(i64::midpoint(flushed, prepared_zxid)),
                });
            }
            77..=79 => {
                let bits = u32::from_le_bytes([second, choices.next_u8(), 0, 0]);
                let op = choose_extended_op(bits, path, "a", choose_path(choices.next_u8()));
                self.write(client, Request::Extended(Box::new(op)));
            }
            80 => {
                let zxid = Zxid(choices.next_u8().into());
                self.read(client, choose_extended_read(second.into(), path, "b", zxid));
            }
            _ => self.flush(),
        }
    }

    /// Opens a new session for the client.
    fn connect(&mut self, client: usize) {
        self.last_conn_id += 1;
        let conn = ConnId(self.last_conn_id);
        let request = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid::ZERO,
            timeout_ms: 10_000,
            session_id: SessionId(0),
            password: Bytes::new(),
            read_only: Some(false),
            disconnect: None,
            has_extensions: false,
        };
        self.prepared_zxid = self.prepared_zxid.next();
        let peer = [127, 0, 0, 1].into();
        self.handle(Input::Connect {
            conn,
            peer,
            subject: None,
            request,
        });
        self.flush();
        let session = self.accepted_session.take().expect("the session is open");
        self.clients[client] = (conn, session);
    }

    fn write(&mut self, client: usize, request: Request) {
        let (_, session) = self.clients[client];
        self.prepared_zxid = self.prepared_zxid.next();
        let context = TxnContext {
            zxid: self.prepared_zxid,
            time_ms: self.now.wall_ms,
            session,
            extended_types: self.options.extended_types,
            is_local: false,
        };
        let xid = self.next_xid();
        self.replies.expect_write(xid, request.clone(), context);
        self.send(client, xid, request);
        // The model needs the order of sending, but a write waits for reads that set a watch.
        if self.logged_zxid() < self.prepared_zxid {
            self.flush();
        }
    }

    fn read(&mut self, client: usize, request: Request) {
        let (_, session) = self.clients[client];
        let xid = self.next_xid();
        self.replies.expect_read(xid, request.clone(), session);
        self.send(client, xid, request);
    }

    fn next_xid(&mut self) -> Xid {
        self.xid += 1;
        Xid(self.xid)
    }

    fn send(&mut self, client: usize, xid: Xid, request: Request) {
        let (conn, _) = self.clients[client];
        let header = RequestHeader {
            xid,
            op: request.op(),
        };
        let requests = vec![IncomingRequest {
            prepared: None,
            header,
            request: Ok(request),
        }];
        self.handle(Input::Requests { conn, requests });
    }

    fn flush(&mut self) {
        self.handle(Input::Flushed {
            zxid: self.logged_zxid(),
        });
    }

    fn logged_zxid(&self) -> Zxid {
        self.log.last().map_or(Zxid::ZERO, |last| last.header.zxid)
    }

    fn handle(&mut self, input: Input) {
        self.core.handle(self.now, input);
        // The core does long work in chunks, one for each tick.
        while self.core.next_deadline() == Some(Duration::ZERO) {
            self.core.handle(self.now, Input::Tick);
        }
        let effects: Vec<Effect> = self.core.drain_effects().collect();
        let mut written = Vec::new();
        for effect in effects {
            match effect {
                Effect::Append { zxid, record } => {
                    let record = TxnRecord::decode(&mut Reader::new(&record)).unwrap();
                    assert_eq!(
                        (record.header.zxid, zxid.0),
                        (zxid, self.log.len() as i64 + 1)
                    );
                    self.log.push(record);
                }
                Effect::Accept { response, .. } => {
                    self.accepted_session = Some(response.session_id)
                }
                Effect::Reply {
                    conn,
                    header,
                    response,
                } => {
                    let (_, session) = self.clients.iter().find(|client| client.0 == conn).unwrap();
                    self.replies.check_reply(*session, &header, &response);
                }
                Effect::AwaitWritten(conn) => written.push(conn),
                Effect::Quorum(_) | Effect::Halt(_) => panic!("unexpected {effect:?}"),
                _ => {}
            }
        }
        for conn in written {
            self.handle(Input::Written(conn));
        }
    }

    fn finish(mut self) {
        self.flush();
        assert_eq!(self.replies.unanswered().next(), None);
        let mut replay = LogReplay::empty(self.options);
        for record in &self.log {
            replay.replay(record).unwrap();
        }
        let recovered = replay.finish();
        assert_eq!(recovered.digest_mismatches, 0);
        assert_eq!(recovered.tree.digest(), self.core.tree().digest());
        assert_eq!(recovered.last_zxid, self.prepared_zxid);
        let contents = TreeContents::from_recovered(&recovered);
        let model = self.replies.model();
        for (path, (data, _, stat)) in &contents.nodes {
            let state = model.latest_node(if path.is_empty() { "/" } else { path });
            let expected = state.map(|state| (state.data.as_deref(), state.persisted_stat()));
            assert_eq!(Some((data.as_deref(), *stat)), expected, "{path}");
        }
        for (path, _) in model.client_nodes() {
            assert!(contents.nodes.contains_key(path), "{path} is missing");
        }
    }
}

fn choose_path(choice: u8) -> String {
    let mut choice = usize::from(choice);
    if let Some(path) = choice
        .checked_sub(256 - SPECIAL_PATHS.len())
        .and_then(|at| SPECIAL_PATHS.get(at))
    {
        return (*path).to_owned();
    }
    let mut path = String::new();
    for _ in 0..=choice % 4 {
        choice /= if path.is_empty() { 4 } else { NODE_NAMES.len() };
        path.push('/');
        path.push_str(NODE_NAMES[choice % NODE_NAMES.len()]);
    }
    path
}

fn choose_data(choice: u8) -> Option<Bytes> {
    (choice != 0).then(|| Bytes::from(vec![choice; usize::from(choice % 9)]))
}

fn choose_create(path: String, kind: u8, data: Option<Bytes>) -> Create {
    let ops = [
        OpCode::CREATE,
        OpCode::CREATE2,
        OpCode::CREATE_CONTAINER,
        OpCode::CREATE_TTL,
    ];
    let op = ops[usize::from(kind % 4)];
    let ttl_ms = if op == OpCode::CREATE_TTL {
        i64::from(kind) - 20
    } else {
        0
    };
    Create {
        op,
        path,
        data,
        acl: vec![Acl::open()],
        flags: i32::from(kind / 4 % 8),
        ttl_ms,
    }
}

fn choose_multi_op(choices: &mut FuzzInput<'_>) -> MultiOp {
    let (what, first, second) = (choices.next_u8(), choices.next_u8(), choices.next_u8());
    let (path, data) = (choose_path(first), choose_data(second));
    let version = i32::from(what / 8 % 8) - 1;
    match what % 8 {
        0..=3 => MultiOp::Create(choose_create(path, second, data)),
        4 => MultiOp::Delete { path, version },
        5 | 6 => MultiOp::SetData {
            path,
            data,
            version,
        },
        _ => MultiOp::Check { path, version },
    }
}
