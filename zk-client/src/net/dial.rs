//! Opens connections to servers by name.
#![expect(
    clippy::disallowed_methods,
    reason = "the shell of the session opens sockets"
)]

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rand::seq::SliceRandom;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::net::connect_string::HostPort;
use crate::net::host_list::ServerAddress;
use crate::net::resolve::Resolve;
use crate::net::security::ConnectionSecurity;
use crate::net::transport::{Connect, PolledTransport, ServerStream};
use crate::random::RandomSource;

/// The first and the longest wait between two checks whether a server accepts writes
/// (`ClientCnxn.pingRwServer`, 3.9.5).
const WRITABLE_CHECK_INTERVAL_MIN: Duration = Duration::from_millis(100);
const WRITABLE_CHECK_INTERVAL_MAX: Duration = Duration::from_secs(60);
/// The time limit for one check.
const WRITABLE_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The time limit for a lookup. glibc waits 5 s for each of up to three name servers, twice.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// How to find and reach the servers.
#[derive(Debug, Clone)]
pub(crate) struct Dialer {
    pub(crate) resolver: Arc<dyn Resolve>,
    /// `None` for TCP.
    pub(crate) connector: Option<Arc<dyn Connect>>,
    pub(crate) random: RandomSource,
    pub(crate) security: ConnectionSecurity,
}

/// Looks up the addresses of a name and returns them in random order. There is at least one.
pub(crate) async fn resolve(host: HostPort, dialer: Dialer) -> io::Result<Vec<SocketAddr>> {
    let resolved = timeout(LOOKUP_TIMEOUT, dialer.resolver.resolve(&host)).await;
    let found = resolved
        .map_err(|_| lookup_timeout_error(&host))?
        .and_then(|found| {
            let none = io::Error::new(io::ErrorKind::NotFound, "no address");
            if found.is_empty() {
                Err(none)
            } else {
                Ok(found)
            }
        });
    let describe = |error: io::Error| io::Error::new(error.kind(), format!("{host}: {error}"));
    let mut addresses = found.map_err(describe)?;
    dialer.random.with_rng(|random| addresses.shuffle(random));
    Ok(addresses)
}

pub(crate) fn lookup_timeout_error(host: &HostPort) -> io::Error {
    let message = format!("{host}: no answer from the name service");
    io::Error::new(io::ErrorKind::TimedOut, message)
}

/// Connects to a server. This may take half of the time for the attempt. The rest is
/// for the handshakes of TLS and of the session.
pub(crate) async fn connect(
    server: &ServerAddress,
    dialer: &Dialer,
    time_limit: Duration,
) -> io::Result<ServerStream> {
    let (host, address) = (&server.host, server.address);
    let describe = |error: io::Error| io::Error::new(error.kind(), format!("{address}: {error}"));
    let late = || {
        io::Error::new(
            io::ErrorKind::TimedOut,
            format!("{address} does not answer"),
        )
    };
    let connecting = async {
        let Some(connector) = &dialer.connector else {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            return Ok(ServerStream::Tcp(stream));
        };
        let stream = connector.connect(address).await?;
        Ok(ServerStream::Custom(PolledTransport::new(stream)))
    };
    let connected = timeout(time_limit / 2, connecting).await;
    let stream = connected.map_err(|_| late())?.map_err(describe)?;
    dialer.security.secure(stream, host).await.map_err(describe)
}

/// Checks one server after the other, with growing waits, until one accepts writes.
pub(crate) async fn find_writable_server(hosts: Vec<HostPort>, dialer: Dialer) -> ServerAddress {
    let mut wait = WRITABLE_CHECK_INTERVAL_MIN;
    loop {
        for host in &hosts {
            sleep(wait).await;
            let resolved = resolve(host.clone(), dialer.clone()).await;
            // If a name has no address, continue with the next server.
            for address in resolved.unwrap_or_default() {
                let server = ServerAddress::new(host, address);
                let check = is_server_writable(&server, &dialer);
                if let Ok(Ok(true)) = timeout(WRITABLE_CHECK_TIMEOUT, check).await {
                    return server;
                }
            }
        }
        wait = (wait * 2).min(WRITABLE_CHECK_INTERVAL_MAX);
    }
}

async fn is_server_writable(server: &ServerAddress, dialer: &Dialer) -> io::Result<bool> {
    let stream = connect(server, dialer, WRITABLE_CHECK_TIMEOUT).await?;
    let mut stream = stream.into_transport();
    stream.write_all(b"isro").await?;
    stream.flush().await?;
    let mut answer = [0; 2];
    stream.read_exact(&mut answer).await?;
    Ok(answer == *b"rw")
}
