//! The listening sockets for clients.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::num::NonZeroU32;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::runtime::Handle;
use tokio::task::yield_now;
use tokio_util::task::TaskTracker;
use tracing::{debug, warn};

use super::serve;
use crate::clients::registry::ConnectionLimitError;
use crate::clock::wall_ms;
use crate::config::ListenAddress;
use crate::context::ServerContext;
use crate::limits::log_limit::warn_limited;
use crate::limits::slots::{SlotGuard, SlotOwner, SlotPool};
use crate::security::PortTls;

/// Number of connections that can wait to be accepted, unless the configuration sets another
/// number.
const BACKLOG: u32 = 1024;
/// Pause after a failed accept. The usual cause is a lack of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Open files that are reserved for logs, snapshots and other servers. If the system's limit is
/// low, a quarter of it is reserved instead. A server that cannot open its next log must stop.
const FILES_RESERVED: u64 = 256;
/// The connections that each other port can have while only reserved files are left.
const CONNECTIONS_IN_RESERVE_MAX: usize = 4;
/// Number of connections that are accepted before other tasks run.
const ACCEPTS_PER_BATCH: u32 = 16;
/// This many connections share the thread of the loop. On another thread, each request and each
/// reply must wake a thread, which pays only if many connections keep the threads busy.
const CONNECTIONS_BESIDE_LOOP_MAX: usize = 128;

/// Opens the port on each address, or no port for [`ListenAddress::Nowhere`]. With port 0, the
/// system chooses one port for all addresses.
pub(crate) async fn bind(
    address: &ListenAddress,
    port: u16,
    backlog: Option<NonZeroU32>,
) -> io::Result<Vec<TcpListener>> {
    let backlog = backlog.map_or(BACKLOG, NonZeroU32::get);
    let listen = |address: IpAddr, port| listen(SocketAddr::new(address, port), backlog, false);
    match address {
        ListenAddress::Any => {
            let any = SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), port);
            let listener = match self::listen(any, backlog, true) {
                Err(error) if is_ipv6_unavailable(&error) => {
                    listen(Ipv4Addr::UNSPECIFIED.into(), port)
                }
                listener => listener,
            };
            Ok(vec![listener?])
        }
        ListenAddress::AnyIpv4 => Ok(vec![listen(Ipv4Addr::UNSPECIFIED.into(), port)?]),
        ListenAddress::Loopback => {
            let first = listen(Ipv4Addr::LOCALHOST.into(), port)?;
            let port = first.local_addr()?.port();
            match listen(Ipv6Addr::LOCALHOST.into(), port) {
                Ok(second) => Ok(vec![first, second]),
                Err(error) => {
                    debug!(%error, "not listening on ::1");
                    Ok(vec![first])
                }
            }
        }
        ListenAddress::Host(host) => {
            let first = resolve(host, port).await?.into_iter().next();
            let first = first.expect("a host has an address");
            Ok(vec![self::listen(first, backlog, false)?])
        }
        ListenAddress::Nowhere => Ok(Vec::new()),
    }
}

/// Returns the addresses of a host, at least one. IPv4 addresses come first, as in Java. Apache's
/// servers listen on the first address, and other servers connect to it.
pub(crate) async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let mut found: Vec<_> = lookup_host((host, port)).await?.collect();
    found.sort_by_key(SocketAddr::is_ipv6);
    if found.is_empty() {
        Err(io::Error::new(
            io::ErrorKind::NotFound,
            "the host has no address",
        ))
    } else {
        Ok(found)
    }
}

/// Listens on one address. With `both_families`, the unspecified IPv6 address also accepts IPv4.
pub(crate) fn listen(
    address: SocketAddr,
    backlog: u32,
    both_families: bool,
) -> io::Result<TcpListener> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    socket.set_nonblocking(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(!both_families)?;
    }
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    socket.listen(i32::try_from(backlog).unwrap_or(i32::MAX))?;
    TcpListener::from_std(socket.into())
}

/// Whether the error means that this machine has no IPv6.
pub(crate) fn is_ipv6_unavailable(error: &io::Error) -> bool {
    use rustix::io::Errno;
    [Errno::AFNOSUPPORT, Errno::ADDRNOTAVAIL]
        .iter()
        .any(|errno| error.raw_os_error() == Some(errno.raw_os_error()))
}

/// Accepts the next connection on a port that is not for clients, and gives it one of `slots`.
pub(crate) async fn accept(
    listener: &TcpListener,
    slots: &Arc<SlotPool>,
    has_member_address: impl Fn(IpAddr) -> bool,
) -> (TcpStream, SocketAddr, SlotGuard) {
    let (stream, peer) = accept_socket(listener).await;
    while check_open_files(&stream).is_err()
        && slots.size(None) >= CONNECTIONS_IN_RESERVE_MAX
        && let Some(closed) = slots.displace(None)
    {
        _ = closed.await;
    }
    let owner = SlotOwner::for_peer(peer.ip(), has_member_address(peer.ip()));
    (stream, peer, slots.take(owner, 1))
}

async fn accept_socket(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => return (stream, (peer.ip().to_canonical(), peer.port()).into()),
            Err(error) => warn!(%error, "cannot accept a connection"),
        }
        tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
    }
}

/// Accepts clients and starts a task for each, until it is cancelled.
pub(super) async fn accept_connections(
    listener: TcpListener,
    tls: Option<Arc<PortTls>>,
    server: Arc<ServerContext>,
    tasks: TaskTracker,
) {
    loop {
        for _ in 0..ACCEPTS_PER_BATCH {
            let (stream, peer) = accept_socket(&listener).await;
            admit_connection(stream, peer, tls.clone(), &server, &tasks).await;
        }
        yield_now().await;
    }
}

/// Fails if `socket` is one of the reserved files. The system gives a new file the lowest free
/// number, so at least this many other files are open.
fn check_open_files(socket: &impl AsRawFd) -> Result<(), ConnectionLimitError> {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let max = limit - FILES_RESERVED.min(limit / 4);
    let has_files = u64::try_from(socket.as_raw_fd()).is_ok_and(|others| others < max);
    has_files
        .then_some(())
        .ok_or(ConnectionLimitError::OpenFiles(max))
}

/// Serves a client's connection. At a limit, another connection makes room, or this closes the new
/// one.
pub(crate) async fn admit_connection(
    mut stream: TcpStream,
    peer: SocketAddr,
    tls: Option<Arc<PortTls>>,
    server: &Arc<ServerContext>,
    tasks: &TaskTracker,
) {
    let handle = loop {
        let has_files = check_open_files(&stream);
        let refusal = match has_files.and_then(|()| server.registry.admit(peer, wall_ms())) {
            Ok(handle) => break handle,
            Err(refusal) => refusal,
        };
        server.stats.connections_rejected.fetch_add(1, Relaxed);
        if !server.registry.make_room(peer.ip(), refusal).await {
            return warn_limited!(%peer, %refusal, "connection refused");
        }
        if matches!(refusal, ConnectionLimitError::OpenFiles(_)) {
            // A copy of the socket gets the number that has become free.
            let copy = SockRef::from(&stream).try_clone();
            stream = copy
                .and_then(|copy| TcpStream::from_std(copy.into()))
                .unwrap_or(stream);
        }
    };
    let (stream, runtime) = match place_connection(stream, server, tasks.len()) {
        Ok(placed) => placed,
        Err(error) => {
            server.registry.remove(&handle);
            return warn_limited!(%peer, %error, "cannot pass a connection to another thread");
        }
    };
    if let Err(error) = set_options(&stream, server.config.client_port.has_keep_alive) {
        warn_limited!(%peer, %error, "cannot set the options of a socket");
    }
    if let Ok(dialled) = stream.local_addr() {
        _ = handle.dialled.set(dialled.ip().to_canonical());
    }
    handle.set_on_secure_port(tls.as_ref().is_some_and(|tls| !tls.accepts_plain));
    let sessionless = &server.registry.sessionless;
    let slot = sessionless.take(SlotOwner::new(peer.ip()), 1);
    let connection = serve(stream, tls, slot, handle, Arc::clone(server));
    tasks.spawn_on(connection, &runtime);
}

/// Chooses the runtime of a connection, and registers its socket there.
fn place_connection(
    stream: TcpStream,
    server: &ServerContext,
    open_connections: usize,
) -> io::Result<(TcpStream, Handle)> {
    match &server.connection_runtime {
        Some(runtime) if open_connections >= CONNECTIONS_BESIDE_LOOP_MAX => {
            let socket = stream.into_std()?;
            let _entered = runtime.enter();
            Ok((TcpStream::from_std(socket)?, runtime.clone()))
        }
        _ => Ok((stream, Handle::current())),
    }
}

fn set_options(stream: &TcpStream, keep_alive: bool) -> io::Result<()> {
    stream.set_nodelay(true)?;
    if keep_alive {
        SockRef::from(stream).set_tcp_keepalive(&TcpKeepalive::new())?;
    }
    Ok(())
}
