//! A fake server. Each test determines its replies and which of them are lost.
//!
//! Its connections are pipes in memory, so that the tests can run in virtual time.
#![allow(dead_code, reason = "not every test file uses all of it")]

use std::io;
use std::net::SocketAddr;
use std::sync::RwLock;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::{Mutex, mpsc};
use zk_client::{
    Client, ClientBuilder, Connect, Error, ErrorCode, ErrorKind, OpCode, Outcome, SessionId, Stat,
    Transport, Zxid, async_trait,
};
use zk_proto::{
    ConnectRequest, ConnectResponse, EventType, KeeperState, Reader, Record, ReplyHeader, Request,
    RequestHeader, Response, WatcherEvent, Xid, split_frame, write_frame,
};

/// The session timeout that the server grants, in ms.
pub(crate) const SESSION_TIMEOUT_MS: i32 = 30_000;

/// The id of the first session.
pub(crate) const FIRST_SESSION_ID: i64 = 7;

/// A time limit that a client never reaches, even on a busy machine.
const HANG_TIMEOUT: Duration = Duration::from_secs(30);

async fn with_hang_timeout<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(HANG_TIMEOUT, future)
        .await
        .expect("the client does something within 30 s")
}

/// The accept queues of all fake servers. The port of a server is its index plus one.
static LISTENERS: RwLock<Vec<mpsc::UnboundedSender<DuplexStream>>> = RwLock::new(Vec::new());

/// Connects to fake servers. A dropped server refuses the connection, and port 0 never answers.
#[derive(Debug)]
pub(crate) struct FakeConnector {
    pub(crate) buffer_bytes: usize,
}

#[async_trait]
impl Connect for FakeConnector {
    async fn connect(&self, server: SocketAddr) -> io::Result<Box<dyn Transport>> {
        let (client_end, server_end) = tokio::io::duplex(self.buffer_bytes);
        let Some(index) = usize::from(server.port()).checked_sub(1) else {
            return std::future::pending().await;
        };
        let listeners = LISTENERS.read().unwrap();
        let sent = listeners.get(index).unwrap().send(server_end);
        sent.map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(Box::new(client_end))
    }
}

/// The builder of a client for fake servers.
pub(crate) fn client_builder(servers: &str) -> ClientBuilder {
    let buffer_bytes = 1 << 20;
    Client::builder()
        .runtime(tokio::runtime::Handle::current())
        .servers(servers)
        .connector(FakeConnector { buffer_bytes })
}

/// Starts a server, and returns it with a client and the client's first connection.
pub(crate) async fn connect() -> (FakeServer, Client, FakeConnection) {
    connect_with(|builder| builder).await
}

pub(crate) async fn connect_with(
    configure: impl FnOnce(ClientBuilder) -> ClientBuilder,
) -> (FakeServer, Client, FakeConnection) {
    let fake = FakeServer::start();
    let (client, connection) = tokio::join!(
        configure(fake.client_builder()).connect(),
        fake.accept(FIRST_SESSION_ID)
    );
    (fake, client.unwrap(), connection)
}

pub(crate) struct FakeServer {
    port: u16,
    accept_queue: Mutex<mpsc::UnboundedReceiver<DuplexStream>>,
}

impl FakeServer {
    pub(crate) fn start() -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        let mut listeners = LISTENERS.write().unwrap();
        listeners.push(sender);
        Self {
            port: listeners.len().try_into().unwrap(),
            accept_queue: Mutex::new(receiver),
        }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        ([127, 0, 0, 1], self.port).into()
    }

    pub(crate) fn client_builder(&self) -> ClientBuilder {
        client_builder(&self.address().to_string())
    }

    /// Accepts a connection, and reads its first four bytes.
    pub(crate) async fn accept_any(&self) -> FakeConnection {
        let mut accept_queue = self.accept_queue.lock().await;
        let mut stream = with_hang_timeout(accept_queue.recv()).await.unwrap();
        let mut input = BytesMut::zeroed(4);
        stream.read_exact(&mut input).await.unwrap();
        FakeConnection {
            stream,
            input,
            zxid: 100,
        }
    }

    /// Accepts a connection and reads its handshake, but does not answer it. Answers each probe
    /// that arrives before.
    pub(crate) async fn read_handshake(&self) -> (FakeConnection, ConnectRequest) {
        let mut connection = self.accept_any().await;
        while connection.input == "srvr" {
            // The client may have given up the probe.
            let _closed = connection.stream.write_all(b"Zookeeper version").await;
            connection = self.accept_any().await;
        }
        let frame = connection
            .read_frame()
            .await
            .expect("a handshake comes first");
        let request = ConnectRequest::decode(&mut Reader::new(&frame)).unwrap();
        (connection, request)
    }

    /// Accepts a connection, which must be a probe, and answers it.
    pub(crate) async fn answer_probe(&self, answer: &str) {
        let mut connection = self.accept_any().await;
        assert_eq!(connection.input, "srvr");
        // The client may have given up the probe.
        let _closed = connection.stream.write_all(answer.as_bytes()).await;
    }

    /// Accepts a connection and opens or resumes a session.
    pub(crate) async fn accept(&self, session: i64) -> FakeConnection {
        let (mut connection, _) = self.read_handshake().await;
        connection.grant_session(session).await;
        connection
    }
}

pub(crate) struct FakeConnection {
    stream: DuplexStream,
    input: BytesMut,
    zxid: i64,
}

impl FakeConnection {
    pub(crate) async fn grant_session(&mut self, session: i64) {
        self.answer_handshake(session, false).await;
    }

    pub(crate) async fn answer_handshake(&mut self, session: i64, is_read_only: bool) {
        let response = ConnectResponse {
            protocol_version: 0,
            timeout_ms: SESSION_TIMEOUT_MS,
            session_id: SessionId(session),
            password: Bytes::from_static(&[1; 16]),
            read_only: Some(is_read_only),
            disconnect: None,
            has_extensions: false,
        };
        self.write(|out| response.encode(out)).await;
    }

    async fn write(&mut self, content: impl FnOnce(&mut BytesMut)) {
        let mut out = BytesMut::new();
        write_frame(&mut out, content);
        self.stream.write_all(&out).await.unwrap();
    }

    async fn read_frame(&mut self) -> Option<Bytes> {
        loop {
            if let Some(frame) = split_frame(&mut self.input, 1 << 20).unwrap() {
                return Some(frame);
            }
            let read = with_hang_timeout(self.stream.read_buf(&mut self.input)).await;
            if read.unwrap() == 0 {
                return None;
            }
        }
    }

    /// Reads the next request. Returns `None` if the client has closed the connection.
    pub(crate) async fn next_request(&mut self) -> Option<(Xid, Request)> {
        let frame = self.read_frame().await?;
        let mut reader = Reader::new(&frame);
        let header = RequestHeader::decode(&mut reader).unwrap();
        let request = Request::decode(header.op, &mut reader, 100).unwrap();
        Some((header.xid, request))
    }

    /// Reads the next request, which must be of this type.
    pub(crate) async fn expect_request(&mut self, op: OpCode) -> (Xid, Request) {
        let (xid, request) = self.next_request().await.expect("the client is connected");
        assert_eq!(request.op(), op, "{request:?}");
        (xid, request)
    }

    pub(crate) async fn reply(&mut self, xid: Xid, result: Result<Response, ErrorCode>) {
        self.zxid += 1;
        let header = ReplyHeader {
            xid,
            zxid: Zxid(self.zxid),
            err: result.as_ref().err().copied().unwrap_or(ErrorCode::OK),
        };
        self.write(|out| {
            header.encode(out);
            if let Ok(response) = &result {
                response.encode(out);
            }
        })
        .await;
    }

    /// Reads the next request, which must be of this type, and replies with an error.
    pub(crate) async fn reject_request(&mut self, op: OpCode, error: ErrorCode) {
        let (xid, _) = self.expect_request(op).await;
        self.reply(xid, Err(error)).await;
    }

    /// Reads the next request, which must be of this type, and replies with `response`.
    pub(crate) async fn answer_request(&mut self, op: OpCode, response: Response) {
        let (xid, _) = self.expect_request(op).await;
        self.reply(xid, Ok(response)).await;
    }

    pub(crate) async fn answer_sync(&mut self, path: &str) {
        self.answer_request(OpCode::SYNC, Response::Path(path.into()))
            .await;
    }

    pub(crate) async fn answer_add_watch(&mut self) {
        self.answer_request(OpCode::ADD_WATCH, Response::Code(ErrorCode::OK))
            .await;
    }

    /// Answers a sequential create of the first session. Returns the path with the number `seq`.
    pub(crate) async fn answer_create(&mut self, seq: i32) -> String {
        let (xid, path) = self.expect_create(seq).await;
        self.reply_created(xid, &path, FIRST_SESSION_ID).await;
        path
    }

    pub(crate) async fn send_event(&mut self, event: EventType, path: &str) {
        self.zxid += 1;
        let header = ReplyHeader {
            xid: Xid::NOTIFICATION,
            zxid: Zxid(self.zxid),
            err: ErrorCode::OK,
        };
        let event = WatcherEvent {
            event,
            state: KeeperState::SyncConnected,
            path: path.to_owned(),
        };
        self.write(|out| {
            header.encode(out);
            event.encode(out);
        })
        .await;
    }

    /// Reads the next request, which must be a sequential create. Returns its xid and the path with
    /// the number `seq`.
    pub(crate) async fn expect_create(&mut self, seq: i32) -> (Xid, String) {
        let (xid, request) = self.expect_request(OpCode::CREATE2).await;
        (xid, sequential_path(&request, seq))
    }

    /// Answers a create of a znode with this owner.
    pub(crate) async fn reply_created(&mut self, xid: Xid, path: &str, owner: i64) {
        let reply = Response::PathAndStat(path.to_owned(), stat_owned_by(owner));
        self.reply(xid, Ok(reply)).await;
    }

    /// Reads and answers a delete of this path.
    pub(crate) async fn expect_delete(&mut self, path: &str) {
        let (xid, request) = self.expect_request(OpCode::DELETE).await;
        assert_eq!(request.path(), Some(path));
        self.reply(xid, Ok(Response::Empty)).await;
    }

    /// Answers the sync and the list of children with which the client searches for a znode.
    pub(crate) async fn answer_sync_and_children(
        &mut self,
        parent: &str,
        names: &[String],
        list: OpCode,
    ) {
        let (xid, request) = self.expect_request(OpCode::SYNC).await;
        assert_eq!(request.path(), Some(parent));
        self.reply(xid, Ok(Response::Path(parent.to_owned()))).await;
        let (xid, _) = self.expect_request(list).await;
        let names = names.iter().map(Into::into).collect();
        let children = match list {
            OpCode::GET_CHILDREN => Response::Children(names),
            _ => Response::ChildrenAndStat(names, Stat::default()),
        };
        self.reply(xid, Ok(children)).await;
    }

    /// Answers the lookup of a create whose reply was lost.
    pub(crate) async fn answer_lost_create_lookup(&mut self, parent: &str, names: &[String]) {
        self.answer_sync_and_children(parent, names, OpCode::GET_CHILDREN2)
            .await;
    }

    /// Answers an exists for a znode with this owner.
    pub(crate) async fn expect_exists(&mut self, path: &str, owner: i64) {
        let (xid, request) = self.expect_request(OpCode::EXISTS).await;
        assert_eq!(request.path(), Some(path));
        self.reply(xid, Ok(Response::Stat(stat_owned_by(owner))))
            .await;
    }
}

#[track_caller]
pub(crate) fn assert_error(error: &Error, kind: &ErrorKind, outcome: Outcome) {
    assert_eq!((error.kind(), error.outcome()), (kind, outcome));
}

pub(crate) fn empty_data_response() -> Response {
    Response::Data(None, Stat::default())
}

pub(crate) fn stat_owned_by(owner: i64) -> Stat {
    Stat {
        czxid: Zxid(42),
        ephemeral_owner: owner,
        ..Stat::default()
    }
}

/// The path in a create request.
pub(crate) fn created_path(request: &Request) -> String {
    match request {
        Request::Create(create) => create.path.clone(),
        other => panic!("{other:?}"),
    }
}

/// The path in a create request, with the sequence number that the server appends.
pub(crate) fn sequential_path(request: &Request, seq: i32) -> String {
    format!("{}{seq:010}", created_path(request))
}
