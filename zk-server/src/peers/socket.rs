//! Opens sockets between servers.
#![expect(
    clippy::disallowed_methods,
    reason = "this is where the sockets between servers are opened"
)]

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener as StdTcpListener};
use std::num::NonZeroU32;
use std::time::Duration;

use futures::future::select_ok;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};
use zk_proto::quorum::Address;

use super::resolver::MemberResolver;
use crate::error::ServerError;
use crate::net::{listen, resolve};

/// Number of connections per port that can wait to be accepted. If unknown callers fill this queue,
/// the system drops a member's connection, and the member tries again only after a second.
const BACKLOG: u32 = 1_024;
/// Pause between two attempts to listen.
const BIND_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Delay between the attempts to connect to the addresses of one server. It may be shorter than a
/// round trip, because the earlier attempts continue.
const DIAL_STAGGER_DELAY: Duration = Duration::from_millis(100);
/// Maximum number of connections per port that have not identified themselves. A member does so at
/// once.
pub(super) const UNIDENTIFIED_MAX: usize = 1_024;

/// Listens on each address. With `on_all`, listens on the same ports of all interfaces.
pub(super) async fn bind(
    addresses: &[Address],
    on_all: bool,
    attempts: Option<NonZeroU32>,
) -> Result<Vec<TcpListener>, ServerError> {
    let mut listeners = Vec::new();
    let mut bound = Vec::new();
    for address in addresses {
        if on_all && bound.contains(&address.port) {
            continue;
        }
        bound.push(address.port);
        listeners.push(bind_one(address, on_all, attempts).await?);
    }
    Ok(listeners)
}

async fn bind_one(
    address: &Address,
    on_all: bool,
    attempts: Option<NonZeroU32>,
) -> Result<TcpListener, ServerError> {
    let mut tried = 0;
    loop {
        let error = match try_bind(address, on_all).await {
            Ok(listener) => return Ok(listener),
            Err(error) => error,
        };
        tried += 1;
        if attempts.is_some_and(|attempts| tried >= attempts.get()) {
            let address = address.to_string();
            return Err(ServerError::QuorumPort {
                address,
                source: error,
            });
        }
        warn!(%address, %error, tried, "cannot listen on the port; trying again");
        sleep(BIND_RETRY_DELAY).await;
    }
}

async fn try_bind(address: &Address, on_all: bool) -> io::Result<TcpListener> {
    if on_all || address.host.is_wildcard() {
        return listen_on_all_interfaces(address.port);
    }
    let first = resolve(address.host.as_str(), address.port)
        .await?
        .into_iter()
        .next();
    listen(first.expect("a host has an address"), BACKLOG, false)
}

fn listen_on_all_interfaces(port: u16) -> io::Result<TcpListener> {
    let any = SocketAddr::new(std::net::Ipv6Addr::UNSPECIFIED.into(), port);
    match listen(any, BACKLOG, true) {
        Err(error) if crate::net::is_ipv6_unavailable(&error) => {
            let any = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), port);
            listen(any, BACKLOG, false)
        }
        listener => listener,
    }
}

/// Uses a socket that was already opened.
pub(super) fn to_tokio_listener(listener: StdTcpListener) -> Result<TcpListener, ServerError> {
    let adopted = listener
        .set_nonblocking(true)
        .and_then(|()| TcpListener::from_std(listener));
    adopted.map_err(|source| ServerError::System {
        what: "cannot use the listening socket",
        source,
    })
}

/// Tries all addresses of a server, including all addresses of each name. Returns the first
/// connection that succeeds, with the host of its address. `within` excludes the look-up.
pub(super) async fn dial(
    resolver: &MemberResolver,
    addresses: &[Address],
    within: Duration,
    has_keep_alive: bool,
) -> io::Result<(TcpStream, String)> {
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, "no answer in time");
    let connect = connect_to_first(addresses.iter().map(async |address| {
        let resolved = resolver.resolve(address.host.as_str()).await?;
        let attempts = resolved.into_iter().map(|mut target| {
            target.set_port(address.port);
            TcpStream::connect(target)
        });
        let stream = timeout(within, connect_to_first(attempts))
            .await
            .map_err(late)??;
        Ok((stream, address.host.as_str().to_owned()))
    }));
    let (stream, host) = connect.await?;
    set_options(&stream, has_keep_alive);
    Ok((stream, host))
}

/// Returns the first successful connection. Each attempt starts a little later than the one before.
async fn connect_to_first<T, F>(tries: impl Iterator<Item = F>) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    let tries = tries.zip(0..).map(|(connect, index)| {
        Box::pin(async move {
            sleep(DIAL_STAGGER_DELAY * index).await;
            connect.await
        })
    });
    let tries: Vec<_> = tries.collect();
    if tries.is_empty() {
        Err(io::Error::new(io::ErrorKind::NotFound, "no address"))
    } else {
        select_ok(tries).await.map(|(stream, _)| stream)
    }
}

/// Breaks the connection if the other side does not acknowledge sent data for this time. Otherwise
/// the system repeats the data at growing intervals, up to minutes. After a network failure, it
/// would then arrive that much later.
#[cfg(target_os = "linux")]
pub(super) fn set_tcp_user_timeout(stream: &TcpStream, silence: Duration) {
    if let Err(error) = SockRef::from(stream).set_tcp_user_timeout(Some(silence)) {
        info!(%error, "cannot set the send timeout of a socket");
    }
}

/// Other systems use their own time limit.
#[cfg(not(target_os = "linux"))]
pub(super) fn set_tcp_user_timeout(_: &TcpStream, _: Duration) {}

pub(super) fn set_options(stream: &TcpStream, has_keep_alive: bool) {
    let set = || {
        stream.set_nodelay(true)?;
        if has_keep_alive {
            SockRef::from(stream).set_tcp_keepalive(&TcpKeepalive::new())?;
        }
        Ok::<_, io::Error>(())
    };
    if let Err(error) = set() {
        info!(%error, "cannot set the options of a socket");
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[tokio::test]
    async fn a_connection_breaks_if_the_peer_reads_nothing() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connecting = TcpStream::connect(listener.local_addr().unwrap());
        let (mut stream, accepted) = futures::join!(connecting, listener.accept());
        let (stream, _deaf) = (stream.as_mut().unwrap(), accepted.unwrap());
        set_tcp_user_timeout(stream, Duration::from_millis(100));
        let error = loop {
            if let Err(error) = stream.write_all(&[0; 1 << 16]).await {
                break error;
            }
        };
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
