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
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::net::connect_string::HostPort;
use crate::net::host_list::ServerAddress;
use crate::net::problem_log::{ConnectProblem, ProblemLog};
use crate::net::resolve::Resolve;
use crate::net::transport::{Connect, PolledTransport, ServerStream};
use crate::random::RandomSource;

/// The timeout for a lookup. glibc waits 5 s for each of up to three name servers, twice.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// How to find and reach the servers.
#[derive(Debug, Clone)]
pub(crate) struct Dialer {
    pub(crate) resolver: Arc<dyn Resolve>,
    /// `None` for TCP.
    pub(crate) connector: Option<Arc<dyn Connect>>,
    pub(crate) random: RandomSource,
    pub(crate) problems: ProblemLog,
    #[cfg(feature = "tls")]
    pub(crate) tls: Option<zk_tls::ClientTls>,
    #[cfg(feature = "sasl")]
    pub(crate) login: Option<zk_sasl::ClientLogin>,
}

impl Dialer {
    pub(crate) const fn has_tls(&self) -> bool {
        #[cfg(feature = "tls")]
        return self.tls.is_some();
        #[cfg(not(feature = "tls"))]
        false
    }
}

/// Looks up the addresses of a name and returns them in random order. There is at least one.
pub(crate) async fn resolve(host: HostPort, dialer: Dialer) -> io::Result<Vec<SocketAddr>> {
    let resolved = timeout(LOOKUP_TIMEOUT, dialer.resolver.resolve(&host)).await;
    let error = match resolved {
        Ok(Ok(mut addresses)) if !addresses.is_empty() => {
            dialer.random.with_rng(|random| addresses.shuffle(random));
            return Ok(addresses);
        }
        Ok(Ok(_)) => io::Error::new(io::ErrorKind::NotFound, format!("{host}: no address")),
        Ok(Err(error)) => io::Error::new(error.kind(), format!("{host}: {error}")),
        Err(_elapsed) => lookup_timeout_error(&host),
    };
    dialer.problems.report(ConnectProblem::Lookup(host), &error);
    Err(error)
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
    let address = server.address;
    let describe = |error: io::Error| io::Error::new(error.kind(), format!("{address}: {error}"));

    let Ok(opened) = timeout(time_limit / 2, open_stream(address, dialer)).await else {
        let message = format!("{address} does not answer");
        return Err(io::Error::new(io::ErrorKind::TimedOut, message));
    };
    let stream = opened.map_err(describe)?;

    #[cfg(feature = "tls")]
    if let Some(tls) = &dialer.tls {
        let secured = super::tls::add_tls(stream, tls, server, &dialer.problems).await;
        return secured.map_err(describe);
    }
    Ok(stream)
}

async fn open_stream(address: SocketAddr, dialer: &Dialer) -> io::Result<ServerStream> {
    if let Some(connector) = &dialer.connector {
        let stream = connector.connect(address).await?;
        return Ok(ServerStream::Custom(PolledTransport::new(stream)));
    }
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(ServerStream::Tcp(stream))
}
