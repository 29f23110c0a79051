//! The connections of one run. They cause the faults, and record which znodes exist.
//!
//! A write to a connection blocks the thread until the server has replied and all watch events have
//! arrived. So nothing is on its way when the runtime is idle and advances its paused clock.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};
use zk_client::{Connect, Transport, async_trait};
use zk_proto::inheritance::AclInheritance;
use zk_proto::path::parent_of;
use zk_proto::{
    Acl, ConnectResponse, Create, CreateMode, ErrorCode, ExtendedOp, MultiOp, MultiResult, OpCode,
    Perms, Reader, Record, ReplyHeader, Request, RequestHeader, Response, SessionId, Xid, Zxid,
    split_frame, write_frame,
};

use super::ensemble_clock::EnsembleClock;

/// The delay of a [`Fault::LateReply`].
pub(super) const REPLY_DELAY: Duration = Duration::from_secs(3);

/// A fault at a request of the subject. The server applies the request.
#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    LostReply,
    /// Like `LostReply`, but only multis and successful writes count as requests.
    LostWriteReply,
    LateReply,
    /// The address of the connection never answers again.
    HungServer,
    ExpiredSession,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Network(Arc<Mutex<NetworkState>>);

#[derive(Debug, Default)]
pub(super) struct NetworkState {
    /// The fault that has yet to occur, and the number of requests before it.
    pub(super) fault: Option<(Fault, usize)>,
    /// The longest time that the subject waits for a reply without a fault.
    pub(super) latency: Option<Duration>,
    /// Answers the requests of the subject with NoAuth.
    pub(super) denies_access: bool,
    /// Lets every attempt to connect fail at once.
    pub(super) refuses_connections: bool,
    /// Replaces the real times of the server.
    pub(super) ensemble_clock: Option<EnsembleClock>,
    pub(super) znodes: BTreeMap<String, Znode>,
    /// The path and the ACL of every znode that the subject has ever created.
    pub(super) created: Vec<(String, Vec<Acl>)>,
    /// The path of every container that a client has ever created.
    pub(super) containers: BTreeSet<String>,
    pub(super) closed_sessions: Vec<SessionId>,
    /// The length of all replies to the subject.
    pub(super) reply_bytes: usize,
    /// The number of events that the requests of other clients have caused for the subject.
    pub(super) events: usize,
    pub(super) log: Vec<(Role, Request, ErrorCode)>,
    /// The time from a [`Fault::HungServer`] to the next handshake.
    pub(super) move_duration: Option<Duration>,
    hung_since: Option<(SocketAddr, Instant)>,
    is_subject_offline: bool,
    connections: Vec<Connection>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Subject,
    Peer,
    /// A client for which the network emulates a read-only server.
    ReadOnly,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Znode {
    pub(super) mode: CreateMode,
    pub(super) creator: SessionId,
    pub(super) had_children: bool,
    pub(super) was_created_empty: bool,
}

impl Network {
    pub(super) fn state(&self) -> MutexGuard<'_, NetworkState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn connector(&self, role: Role) -> impl Connect {
        Connector(self.clone(), role)
    }
}

impl NetworkState {
    /// Returns `true` if `actual` is `expected`. The ACL of a container may lack WRITE.
    pub(super) fn is_same_acl(&self, path: &str, actual: &[Acl], expected: &[Acl]) -> bool {
        let with_write = |entry: &Acl| Acl::new(entry.perms | Perms::WRITE, entry.id.clone());
        let is_container = self.containers.contains(path);
        actual == expected
            || is_container && Vec::from_iter(actual.iter().map(with_write)) == expected
    }

    /// Cuts all connections of the subject, and answers none of its attempts to connect.
    pub(super) fn take_subject_offline(&mut self) {
        self.is_subject_offline = true;
        for connection in &mut self.connections {
            if connection.role == Role::Subject {
                connection.cut();
            }
        }
    }

    /// Cuts the connection of the subject.
    pub(super) fn cut_subject(&mut self) {
        let index = self.subject_index();
        self.connection(index).cut();
    }

    pub(super) fn expire_subject(&mut self) {
        let index = self.subject_index();
        let connection = self.connection(index);
        let session = connection.session.unwrap();
        connection.call(&Request::CloseSession).unwrap();
        connection.to_client.clear();
        connection.cut();
        self.record_close(session);
        self.collect_events(index);
    }

    pub(super) fn has_children(&self, path: &str) -> bool {
        self.znodes.keys().any(|other| parent_of(other) == path)
    }

    /// Whether the clients have sent so many requests that a recipe must be in a busy loop.
    pub(super) fn is_flooded(&self) -> bool {
        self.log.len() >= REQUESTS_MAX
    }

    fn subject_index(&self) -> usize {
        let is_subject = |connection: &Connection| {
            connection.role == Role::Subject && connection.session.is_some()
        };
        self.connections.iter().rposition(is_subject).unwrap()
    }

    fn is_refused(&self, role: Role) -> bool {
        // With its further connections, the client of a read-only server looks for a writable one.
        let has_connected = self.connections.iter().any(|other| other.role == role);
        self.refuses_connections || (role == Role::ReadOnly && has_connected)
    }

    fn connection(&mut self, index: usize) -> &mut Connection {
        self.connections.get_mut(index).unwrap()
    }

    /// Handles a frame of a client. An error cuts the connection.
    fn on_frame(&mut self, index: usize, frame: &Bytes) -> io::Result<()> {
        let connection = self.connection(index);
        let (Some(session), role) = (connection.session, connection.role) else {
            connection.forward_handshake(frame)?;
            self.move_duration = self.hung_since.map(|(_, since)| since.elapsed());
            return Ok(());
        };
        let mut reader = Reader::new(frame);
        let RequestHeader { xid, op } = RequestHeader::decode(&mut reader).unwrap();
        let request = Request::decode(op, &mut reader, usize::MAX).unwrap();
        connection.has_watches |= sets_watch(&request);
        let refusal = match role {
            Role::Subject => self.refusal_of(&request),
            Role::ReadOnly if needs_quorum(&request) => Some(ErrorCode::NOT_READ_ONLY),
            Role::ReadOnly | Role::Peer => None,
        };
        let zxid = Zxid::ZERO;
        let mut reply = match refusal {
            Some(err) => ReplyHeader { xid, zxid, err }.to_bytes(),
            None => self.connection(index).exchange(frame)?,
        };
        if let Some(clock) = &mut self.ensemble_clock {
            reply = clock.replace_times(op, &reply);
        }
        let mut reader = Reader::new(&reply);
        let code = ReplyHeader::decode(&mut reader).unwrap().err;
        if code.is_ok() && (request.is_write() || op == OpCode::CLOSE_SESSION) {
            let response = Response::decode(op, &mut reader).unwrap();
            self.record_write((role, session), &request, response);
            self.collect_events(index);
        }
        let may_have_written = code.is_ok() && request.is_write() && !request.is_sync();
        self.log.push((role, request, code));
        if role == Role::Subject && op != OpCode::PING {
            self.reply_bytes += reply.len();
            self.inject_fault(index, may_have_written)?;
            if let Some(latency) = self.latency {
                let delay = &mut self.connection(index).delay;
                delay.get_or_insert_with(|| Box::pin(sleep(latency)));
            }
        }
        self.connection(index).deliver(&reply);
        if self.is_flooded() {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        Ok(())
    }

    fn inject_fault(&mut self, index: usize, may_have_written: bool) -> io::Result<()> {
        match self.fault.take() {
            None => {}
            fault @ Some((Fault::LostWriteReply, _)) if !may_have_written => self.fault = fault,
            Some((fault, requests @ 1..)) => self.fault = Some((fault, requests - 1)),
            Some((Fault::LateReply, _)) => {
                self.connection(index).delay = Some(Box::pin(sleep(REPLY_DELAY)));
            }
            Some((Fault::HungServer, _)) => {
                self.connection(index).delay = Some(Box::pin(sleep(Duration::MAX)));
                self.hung_since = Some((self.connection(index).address, Instant::now()));
            }
            Some((Fault::LostReply | Fault::LostWriteReply, _)) => {
                return Err(io::ErrorKind::ConnectionReset.into());
            }
            Some((Fault::ExpiredSession, _)) => {
                self.expire_subject();
                return Err(io::ErrorKind::ConnectionReset.into());
            }
        }
        Ok(())
    }

    fn refusal_of(&self, request: &Request) -> Option<ErrorCode> {
        match request {
            Request::Create(_)
            | Request::SetData { .. }
            | Request::Multi(_)
            | Request::MultiRead(_)
            | Request::GetData { .. }
            | Request::Extended(_)
            | Request::Page(_)
            | Request::GetChildren { .. }
            | Request::GetChildren2 { .. } => self.denies_access.then_some(ErrorCode::NO_AUTH),
            _ => None,
        }
    }

    /// Receives the events of a write. A server sends them before its reply to any later read.
    fn collect_events(&mut self, writer: usize) {
        for (index, connection) in self.connections.iter_mut().enumerate() {
            if index != writer && connection.has_watches && connection.socket.is_some() {
                let before = connection.to_client.len();
                if connection
                    .call(&zk_testkit::raw::exists("/", false))
                    .is_err()
                {
                    connection.cut();
                }
                let has_event = connection.to_client.len() > before;
                self.events += usize::from(has_event && connection.role == Role::Subject);
            }
        }
    }

    fn record_write(&mut self, client: (Role, SessionId), request: &Request, response: Response) {
        match (request, response) {
            (Request::Create(create), Response::Path(path) | Response::PathAndStat(path, _)) => {
                self.record_create(client, create, path);
            }
            (Request::Delete { path, .. }, _) => drop(self.znodes.remove(path)),
            (Request::CloseSession, _) => self.record_close(client.1),
            (Request::Multi(ops), Response::Multi(results)) => {
                for (op, result) in ops.iter().zip(results) {
                    match (op, result) {
                        (
                            MultiOp::Create(create),
                            MultiResult::Create(path) | MultiResult::Create2(path, _),
                        ) => self.record_create(client, create, path),
                        (_, MultiResult::Delete) => drop(self.znodes.remove(op.path())),
                        (MultiOp::Extended(op), MultiResult::Extended(_, Ok(reply))) => {
                            self.record_take(client, op, &reply);
                        }
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }

    fn record_take(&mut self, client: (Role, SessionId), op: &ExtendedOp, reply: &Response) {
        let (ExtendedOp::Take(take), Response::Receipt(receipt)) = (op, reply) else {
            return;
        };
        for child in zk_proto::ChildEntry::decode_all(&mut Reader::new(receipt)).unwrap() {
            let path_in = |parent| zk_proto::path::join(parent, &child.name);
            let Some((claims, acl)) = take.claims.as_ref().zip(take.claim_acl.clone()) else {
                self.znodes.remove(&path_in(&take.path));
                continue;
            };
            let (path, flags) = (path_in(claims), CreateMode::Ephemeral.to_flags());
            let create = Create {
                op: OpCode::CREATE,
                path: path.clone(),
                data: None,
                acl,
                flags,
                ttl_ms: 0,
            };
            self.record_create(client, &create, path);
        }
    }

    fn record_create(&mut self, (role, creator): (Role, SessionId), create: &Create, path: String) {
        if let Some(parent) = self.znodes.get_mut(parent_of(&path)) {
            parent.had_children = true;
        }
        if role == Role::Subject {
            let acl = self.read_stored_acl(creator, &path, &create.acl);
            self.created.extend(acl.map(|acl| (path.clone(), acl)));
        }
        let mode = create.mode().unwrap();
        if mode == CreateMode::Container {
            self.containers.insert(path.clone());
        }
        let znode = Znode {
            mode,
            creator,
            had_children: false,
            was_created_empty: create.data.as_ref().is_none_or(Bytes::is_empty),
        };
        self.znodes.insert(path, znode);
    }

    /// Reads an ACL that the server has chosen. Returns `None` if the creator cannot, for example
    /// because the same transaction has deleted the znode.
    fn read_stored_acl(
        &mut self,
        creator: SessionId,
        path: &str,
        sent: &[Acl],
    ) -> Option<Vec<Acl>> {
        if AclInheritance::parse(sent).is_none() {
            return Some(sent.to_vec());
        }
        let mut connections = self.connections.iter_mut().rev();
        let connection = connections.find(|connection| connection.session == Some(creator))?;
        let reply = connection
            .call(&Request::GetAcl { path: path.into() })
            .ok()?;
        let mut reader = Reader::new(&reply);
        ReplyHeader::decode(&mut reader).unwrap();
        match Response::decode(OpCode::GET_ACL, &mut reader) {
            Ok(Response::Acl(acl, _)) => Some(acl),
            _ => None,
        }
    }

    fn record_close(&mut self, session: SessionId) {
        self.closed_sessions.push(session);
        self.znodes
            .retain(|_, znode| !znode.mode.is_ephemeral() || znode.creator != session);
    }
}

fn needs_quorum(request: &Request) -> bool {
    request.is_sync() || (request.is_write() && request.op() != OpCode::CLOSE_SESSION)
}

fn sets_watch(request: &Request) -> bool {
    match request {
        Request::Exists { watch, .. }
        | Request::GetData { watch, .. }
        | Request::GetChildren { watch, .. }
        | Request::GetChildren2 { watch, .. } => *watch,
        Request::SetWatches(_) => true,
        _ => request.op() == OpCode::ADD_WATCH,
    }
}

#[derive(Debug)]
struct Connection {
    role: Role,
    address: SocketAddr,
    /// `None` after a cut.
    socket: Option<TcpStream>,
    session: Option<SessionId>,
    has_watches: bool,
    from_server: BytesMut,
    to_client: BytesMut,
    /// The client receives nothing until this time.
    delay: Option<Pin<Box<Sleep>>>,
    reader: Waker,
}

impl Connection {
    fn forward_handshake(&mut self, frame: &Bytes) -> io::Result<()> {
        self.send(frame)?;
        let mut reply = self.receive()?;
        let mut response = ConnectResponse::decode(&mut Reader::new(&reply)).unwrap();
        if self.role == Role::ReadOnly {
            response.read_only = Some(true);
            reply = response.to_bytes();
        }
        self.session = Some(response.session_id);
        self.deliver(&reply);
        Ok(())
    }

    /// Sends a request of which the client does not know.
    fn call(&mut self, request: &Request) -> io::Result<Bytes> {
        let (mut frame, xid, op) = (BytesMut::new(), Xid(i32::MAX), request.op());
        RequestHeader { xid, op }.encode(&mut frame);
        request.encode(&mut frame);
        self.exchange(&frame)
    }

    /// Returns the reply to a request, and delivers the events that arrive before it.
    fn exchange(&mut self, request: &[u8]) -> io::Result<Bytes> {
        self.send(request)?;
        loop {
            let frame = self.receive()?;
            if !frame.starts_with(&Xid::NOTIFICATION.0.to_be_bytes()) {
                return Ok(frame);
            }
            self.deliver(&frame);
        }
    }

    fn send(&mut self, frame: &[u8]) -> io::Result<()> {
        let mut bytes = BytesMut::with_capacity(frame.len() + 4);
        write_frame(&mut bytes, |out| out.extend_from_slice(frame));
        self.socket()?.write_all(&bytes)
    }

    fn receive(&mut self) -> io::Result<Bytes> {
        let mut chunk = [0; 4096];
        loop {
            if let Some(frame) = split_frame(&mut self.from_server, FRAME_BYTES_MAX).unwrap() {
                return Ok(frame);
            }
            match self.socket()?.read(&mut chunk) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(count) => self.from_server.extend_from_slice(chunk.split_at(count).0),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => panic!("no reply"),
                Err(error) => return Err(error),
            }
        }
    }

    fn socket(&mut self) -> io::Result<&mut TcpStream> {
        Ok(self.socket.as_mut().ok_or(io::ErrorKind::NotConnected)?)
    }

    fn deliver(&mut self, frame: &[u8]) {
        write_frame(&mut self.to_client, |out| out.extend_from_slice(frame));
        self.reader.wake_by_ref();
    }

    fn cut(&mut self) {
        self.socket = None;
        self.reader.wake_by_ref();
    }
}

#[derive(Debug)]
struct Connector(Network, Role);

#[async_trait]
impl Connect for Connector {
    async fn connect(&self, server: SocketAddr) -> io::Result<Box<dyn Transport>> {
        let (network, role) = (self.0.clone(), self.1);
        if network.state().is_refused(role) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let is_offline = role == Role::Subject && network.state().is_subject_offline;
        let is_hung = network
            .state()
            .hung_since
            .is_some_and(|(hung, _)| hung == server);
        if is_offline || is_hung || network.state().is_flooded() {
            return std::future::pending().await;
        }
        let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, server.port())).unwrap();
        socket.set_read_timeout(Some(SERVER_HANG_TIMEOUT))?;
        let index = network.state().connections.len();
        network.state().connections.push(Connection {
            role,
            address: server,
            socket: Some(socket),
            session: None,
            has_watches: false,
            from_server: BytesMut::new(),
            to_client: BytesMut::new(),
            delay: None,
            reader: Waker::noop().clone(),
        });
        Ok(Box::new(ClientStream {
            network,
            index,
            written: BytesMut::new(),
        }))
    }
}

/// The client's end of a [`Connection`].
struct ClientStream {
    network: Network,
    index: usize,
    written: BytesMut,
}

impl AsyncRead for ClientStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut state = self.network.state();
        let connection = state.connection(self.index);
        if let Some(delay) = &mut connection.delay {
            ready!(delay.as_mut().poll(context));
            connection.delay = None;
        }
        if connection.to_client.is_empty() && connection.socket.is_some() {
            connection.reader.clone_from(context.waker());
            return Poll::Pending;
        }
        let count = connection.to_client.len().min(buffer.remaining());
        buffer.put_slice(&connection.to_client.split_to(count));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let Self {
            network,
            index,
            written,
        } = self.get_mut();
        let mut state = network.state();
        if bytes == b"srvr" {
            state.connection(*index).deliver(b"Zookeeper version");
            return Poll::Ready(Ok(bytes.len()));
        }
        written.extend_from_slice(bytes);
        while state.connection(*index).socket.is_some()
            && let Some(frame) = split_frame(written, FRAME_BYTES_MAX).unwrap()
        {
            if state.on_frame(*index, &frame).is_err() {
                state.connection(*index).cut();
            }
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl Drop for ClientStream {
    fn drop(&mut self) {
        self.network.state().connection(self.index).socket = None;
    }
}

const REQUESTS_MAX: usize = 5000;
const FRAME_BYTES_MAX: usize = 1 << 20;
/// The only limit on the real clock.
const SERVER_HANG_TIMEOUT: Duration = Duration::from_secs(300);
