//! A proxy between clients and a server. It decodes their frames and causes faults on demand.
//!
//! ```text
//!             ┌────────────── FaultProxy ───────────────┐
//!  client ───►│ hold, delay ─► faults ─► record ─► write │───► server
//!         ◄───│ write ◄─ record ◄─ faults ◄─ hold, delay │◄───
//!             └──────────────────────────────────────────┘
//! ```
//!
//! The proxy knows frames and operations. It does not know the effect of a request. It never
//! changes the order of the frames in one direction.

mod frames;
mod rounds;
mod state;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;
use zk_proto::{ErrorCode, OpCode, split_frame};

pub use frames::{Direction, Frame, FrameContent};
use state::{ConnectionState, FaultKind, ProxyState};

const FRAME_BYTES_MAX: usize = 64 << 20;

/// A proxy on the loopback interface for one server. When it is dropped, it cuts its connections
/// and frees its port.
///
/// A fault at a later operation has a handle. [`FaultHandle::wait_until_triggered`] waits until the
/// fault has occurred. Dropping the handle cancels the fault.
///
/// ```
/// # use zk_testkit::*;
/// # zk_testkit::run_example(async |_, server| {
/// let proxy = server.proxy().await?;
/// let zk = zk_client::Client::connect(proxy.connect_string()).await?;
/// let fault = proxy.drop_reply(OpCode::SET_DATA);
/// assert!(zk.set("/", "applied").await.is_err());
/// fault.wait_until_triggered().await;
/// assert_eq!(zk.with_retry(Default::default()).get("/").await?.data, "applied");
/// # Ok(()) });
/// ```
#[derive(Debug)]
pub struct FaultProxy {
    address: SocketAddr,
    state: SharedProxyState,
    _accept_task: AbortOnDropHandle<()>,
}

type SharedProxyState = Arc<watch::Sender<ProxyState>>;

impl FaultProxy {
    /// Listens on a free loopback port and forwards connections to `server`.
    ///
    /// # Errors
    /// Fails if the loopback interface has no free port.
    pub async fn start(server: SocketAddr) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let state = Arc::new(watch::Sender::new(ProxyState::new(server)));
        let accepting = tokio::spawn(accept_connections(listener, Arc::clone(&state)));
        Ok(Self {
            address,
            state,
            _accept_task: AbortOnDropHandle::new(accepting),
        })
    }

    /// The address for clients.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The connect string for clients, which is [`address`](Self::address) as text.
    #[must_use]
    pub fn connect_string(&self) -> String {
        self.address.to_string()
    }

    /// Forwards later connections to another server.
    pub fn set_server(&self, server: SocketAddr) {
        self.state.send_modify(|state| state.server = server);
    }

    /// Cuts all connections.
    pub fn cut_connections(&self) {
        self.state
            .send_modify(|state| state.first_uncut_connection = state.accepted_connections);
    }

    /// Forwards the next request for `op` to the server, and cuts the connection when the reply
    /// arrives. If the connection ends before that, the fault has also occurred.
    pub fn drop_reply(&self, op: OpCode) -> FaultHandle {
        self.plan_fault(FaultKind::DropReply(op))
    }

    /// Cuts the connection when the next request for `op` arrives. The server does not receive the
    /// request.
    pub fn drop_request(&self, op: OpCode) -> FaultHandle {
        self.plan_fault(FaultKind::DropRequest(op))
    }

    /// Answers the next request for `op` with an error. The server does not receive the request.
    pub fn inject_error(&self, op: OpCode, error: ErrorCode) -> FaultHandle {
        self.plan_fault(FaultKind::InjectError(op, error))
    }

    /// Acts as an older server that lacks these operations. It answers each request for one of
    /// them with UNIMPLEMENTED and closes the connection, as Apache's servers do. It refuses a
    /// multi that contains one with MARSHALLINGERROR.
    pub fn reject_as_unimplemented(&self, ops: impl IntoIterator<Item = OpCode>) {
        self.state
            .send_modify(|state| state.unsupported_ops.extend(ops));
    }

    /// Counts the bytes in `direction` from now on, and cuts the connection immediately after byte
    /// number `bytes`.
    pub fn cut_after_bytes(&self, direction: Direction, bytes: usize) -> FaultHandle {
        self.plan_fault(FaultKind::CutAfterBytes(direction, bytes))
    }

    /// Opens a new session when a client next tries to resume one. Some servers do this by mistake.
    pub fn new_session_on_resume(&self) -> FaultHandle {
        self.plan_fault(FaultKind::NewSessionOnResume)
    }

    fn plan_fault(&self, kind: FaultKind) -> FaultHandle {
        let mut struck = None;
        self.state
            .send_modify(|state| struck = Some(state.plan_fault(kind)));
        FaultHandle(struck.expect("the closure has run"))
    }

    /// Holds all frames in `direction`, including pings, until the handle is dropped.
    pub fn pause_frames(&self, direction: Direction) -> PauseFramesGuard {
        self.state
            .send_modify(|state| *state.frame_pause_count_mut(direction) += 1);
        PauseFramesGuard {
            state: Arc::clone(&self.state),
            direction,
        }
    }

    /// Delays each frame in `direction` by `delay`. Zero ends the delay.
    pub fn delay_frames(&self, direction: Direction, delay: Duration) {
        self.state
            .send_modify(|state| state.set_delay(direction, delay));
    }

    /// Closes new connections immediately, until the handle is dropped. Existing connections stay
    /// open.
    pub fn refuse_connections(&self) -> RefuseConnectionsGuard {
        self.state.send_modify(|state| state.refusal_count += 1);
        RefuseConnectionsGuard(Arc::clone(&self.state))
    }

    /// Accepts new connections but sends nothing on them, like a paused server. When the handle is
    /// dropped, the proxy forwards these connections. Existing connections are not affected.
    pub fn stall_new_connections(&self) -> StallConnectionsGuard {
        self.state.send_modify(|state| state.silence_count += 1);
        StallConnectionsGuard(Arc::clone(&self.state))
    }

    /// All forwarded frames, in order.
    #[must_use]
    pub fn frames(&self) -> Vec<Frame> {
        self.state.borrow().frames.clone()
    }

    /// Waits until a request for `op` is forwarded. It counts from this call, not from the first
    /// poll.
    pub fn wait_for_request(&self, op: OpCode) -> impl Future<Output = Frame> + Send + use<> {
        self.wait_for_frame(move |frame| frame.is_request(op))
    }

    /// Waits until a matching frame is forwarded. It counts from this call, not from the first
    /// poll.
    pub fn wait_for_frame<F>(&self, mut matches: F) -> impl Future<Output = Frame> + Send + use<F>
    where
        F: FnMut(&Frame) -> bool + Send,
    {
        let mut state = self.state.subscribe();
        let mut from = state.borrow().frames.len();
        async move {
            let mut found = None;
            let passed = state.wait_for(|state| {
                let mut later = state.frames.iter().skip(from);
                found = later.find(|frame| matches(frame)).cloned();
                from = state.frames.len();
                found.is_some()
            });
            if passed.await.is_err() {
                // The proxy was dropped, so it forwards no more frames.
                std::future::pending::<()>().await;
            }
            found.expect("the wait ended because a frame was found")
        }
    }

    /// Waits until exactly `count` connections are open.
    pub async fn wait_for_connections(&self, count: usize) {
        let mut state = self.state.subscribe();
        if state
            .wait_for(|state| state.open_connections == count)
            .await
            .is_err()
        {
            std::future::pending::<()>().await;
        }
    }
}

/// A fault that occurs at a later operation. Dropping the handle cancels it.
#[derive(Debug)]
#[must_use = "dropping the handle cancels the fault"]
pub struct FaultHandle(oneshot::Receiver<()>);

impl FaultHandle {
    /// Waits until the fault has occurred.
    ///
    /// # Panics
    /// Panics if the proxy was dropped, because the fault can then no longer occur.
    pub async fn wait_until_triggered(self) {
        self.0.await.expect("the proxy outlives its faults");
    }
}

/// The proxy holds frames while this handle exists.
///
/// ```
/// # use zk_testkit::*;
/// # zk_testkit::run_example(async |_, server| {
/// # let proxy = server.proxy().await?;
/// # let zk = zk_client::Client::connect(proxy.connect_string()).await?;
/// let hold = proxy.pause_frames(Direction::ToServer);
/// let late = zk.set("/", "late").submit();
/// server.client().await?.set("/", "early").await?;
/// drop(hold);
/// late.await?;
/// assert_eq!(zk.get("/").await?.data, "late");
/// # Ok(()) });
/// ```
#[derive(Debug)]
#[must_use = "dropping the handle releases the frames"]
pub struct PauseFramesGuard {
    state: SharedProxyState,
    direction: Direction,
}

impl Drop for PauseFramesGuard {
    fn drop(&mut self) {
        self.state
            .send_modify(|state| *state.frame_pause_count_mut(self.direction) -= 1);
    }
}

/// The proxy refuses connections while this handle exists.
#[derive(Debug)]
#[must_use = "dropping the handle lets connections in"]
pub struct RefuseConnectionsGuard(SharedProxyState);

impl Drop for RefuseConnectionsGuard {
    fn drop(&mut self) {
        self.0.send_modify(|state| state.refusal_count -= 1);
    }
}

/// The proxy does not answer on new connections while this handle exists.
#[derive(Debug)]
#[must_use = "dropping the handle ends the silence"]
pub struct StallConnectionsGuard(SharedProxyState);

impl Drop for StallConnectionsGuard {
    fn drop(&mut self) {
        self.0.send_modify(|state| state.silence_count -= 1);
    }
}

async fn accept_connections(listener: TcpListener, state: SharedProxyState) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let Ok((client, _)) = accepted else { continue };
                if state.borrow().refusal_count > 0 {
                    continue;
                }
                connections.spawn(forward_connection(client, Arc::clone(&state)));
            }
            Some(_) = connections.join_next() => {}
        }
    }
}

/// Forwards one connection until either side closes it or a fault cuts it. If the server cannot be
/// reached, the client sees a cut connection.
async fn forward_connection(mut client: TcpStream, state: SharedProxyState) {
    let open = OpenConnection::new(state);
    let mut watching = open.state.subscribe();
    let mut listening = open.state.subscribe();
    let forward = async {
        let silence_ended = listening.wait_for(|state| state.silence_count == 0).await;
        drop(silence_ended.map_err(io::Error::other)?);
        let address = open.state.borrow().server;
        let mut server = TcpStream::connect(address).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        // A frame begins with its length, whose first byte is far below a letter.
        let mut first = [0];
        client.peek(&mut first).await?;
        if first[0].is_ascii_lowercase() {
            return forward_word(&open, &mut client, &mut server).await;
        }
        let (from_client, to_client) = client.split();
        let (from_server, to_server) = server.split();
        tokio::select! {
            ended = forward_frames(&open, Direction::ToServer, from_client, to_server) => ended,
            ended = forward_frames(&open, Direction::ToClient, from_server, to_client) => ended,
        }
    };
    tokio::select! {
        // The reason does not matter, because both sides see a closed connection.
        _ended = forward => {}
        _cut = watching.wait_for(|state| state.first_uncut_connection > open.number) => {}
    }
}

/// Forwards a four-letter word and its answer, as soon as the proxy holds no frames.
async fn forward_word(
    open: &OpenConnection,
    client: &mut TcpStream,
    server: &mut TcpStream,
) -> io::Result<()> {
    let mut watching = open.state.subscribe();
    for direction in [Direction::ToServer, Direction::ToClient] {
        let released = watching.wait_for(|state| state.frame_pause_count(direction) == 0);
        released.await.map_err(io::Error::other)?;
    }
    tokio::io::copy_bidirectional(client, server)
        .await
        .map(drop)
}

/// The state of one open connection.
struct OpenConnection {
    state: SharedProxyState,
    number: u64,
    connection: Mutex<ConnectionState>,
}

impl OpenConnection {
    fn new(state: SharedProxyState) -> Self {
        let mut number = 0;
        state.send_modify(|state| {
            number = state.accepted_connections;
            state.accepted_connections += 1;
            state.open_connections += 1;
        });
        Self {
            state,
            number,
            connection: Mutex::default(),
        }
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.state.send_modify(|state| state.open_connections -= 1);
    }
}

async fn forward_frames(
    open: &OpenConnection,
    direction: Direction,
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
) -> io::Result<()> {
    let mut watching = open.state.subscribe();
    let mut input = BytesMut::new();
    loop {
        while let Some(frame) =
            split_frame(&mut input, FRAME_BYTES_MAX).map_err(io::Error::other)?
        {
            let delay = open.state.borrow().delay(direction);
            tokio::time::sleep(delay).await;
            let released = watching
                .wait_for(|state| state.frame_pause_count(direction) == 0)
                .await;
            drop(released.map_err(io::Error::other)?);
            let mut output = BytesMut::new();
            let mut cut = false;
            open.state.send_modify(|state| {
                let mut connection = open
                    .connection
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner);
                match connection.filter_frame(state, open.number, direction, frame) {
                    None => cut = true,
                    Some(frame) => {
                        zk_proto::write_frame(&mut output, |out| out.extend_from_slice(&frame));
                        cut = connection.has_sent_last_reply();
                        if let Some(bytes) = state.count_bytes_before_cut(direction, output.len()) {
                            output.truncate(bytes);
                            cut = true;
                        }
                    }
                }
            });
            to.write_all(&output).await?;
            if cut {
                return Ok(());
            }
        }
        if from.read_buf(&mut input).await? == 0 {
            return Ok(());
        }
    }
}
