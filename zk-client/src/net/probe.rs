//! Distinguishes a server that cannot write from one that is only slow, and finds a replacement.
//!
//! A ping in the session cannot do that, because it waits behind the session's writes. A second
//! handshake would move the session. So a probe is the four-letter word `srvr` on a new connection.
//! Every server allows that word, and answers it without the leader.

use std::future::{pending, ready};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use super::connect_string::HostPort;
use super::dial::{Dialer, connect, resolve};
use super::host_list::ServerAddress;

/// The result of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProbeResult {
    Writable,
    ReadOnly,
    NotServing,
    Silent,
}

/// Returns another server as soon as that one is writable and `suspect` is not. A client with a
/// read-only connection has no suspect, because it needs no further evidence.
///
/// `step` is the time between two probes. The delay between two rounds doubles, so that the probes
/// add little to an overload. A healthy suspect answers a probe within `answer_timeout`.
pub(crate) async fn find_replacement(
    suspect: Option<ServerAddress>,
    hosts: Vec<(HostPort, Vec<SocketAddr>)>,
    dialer: Dialer,
    step: Duration,
    answer_timeout: Duration,
) -> ServerAddress {
    let recovery_timeout = step + answer_timeout.min(PROBE_TIMEOUT);
    let suspect = suspect.as_ref();
    let suspect_address = suspect.map(|suspect| suspect.address);
    let mut backoff = step * 2;
    loop {
        let search = async {
            let server = find_writable(&hosts, suspect_address, &dialer, step).await?;
            // After an election or a stall of the network, all servers recover at about the same
            // time. So the first result of the suspect may be outdated.
            let recovery = timeout(recovery_timeout, confirm_health(suspect, &dialer)).await;
            recovery.is_err().then_some(server)
        };
        tokio::select! {
            biased;
            () = confirm_health(suspect, &dialer) => {}
            found = search => if let Some(server) = found {
                return server;
            },
        }
        sleep(backoff).await;
        backoff = backoff.saturating_mul(2).min(BACKOFF_MAX);
    }
}

/// Probes the suspect once. Returns only if the result gives no reason to leave it.
async fn confirm_health(suspect: Option<&ServerAddress>, dialer: &Dialer) {
    let Some(suspect) = suspect else {
        return pending().await;
    };
    match probe(suspect, dialer).await {
        // A healthy server at its limit closes new connections.
        Ok(ProbeResult::Writable) | Err(_) => {}
        Ok(ProbeResult::ReadOnly | ProbeResult::NotServing | ProbeResult::Silent) => {
            pending().await
        }
    }
}

/// Probes one more address after each `step`, without giving up the earlier ones.
async fn find_writable(
    hosts: &[(HostPort, Vec<SocketAddr>)],
    suspect: Option<SocketAddr>,
    dialer: &Dialer,
    step: Duration,
) -> Option<ServerAddress> {
    let lookups = stream::FuturesUnordered::new();
    for (host, known) in hosts {
        lookups.push(addresses_of(host, known, dialer));
    }
    let writable = lookups
        .flat_map(stream::iter)
        .filter(|server| ready(Some(server.address) != suspect))
        .zip(stream::iter(1..))
        .map(|(server, position): (_, u32)| async move {
            sleep(step * position).await;
            let answer = probe(&server, dialer).await;
            matches!(answer, Ok(ProbeResult::Writable)).then_some(server)
        })
        .buffer_unordered(PROBES_MAX)
        .filter_map(ready);
    pin!(writable).next().await
}

/// Known addresses need no lookup, because the name service may fail together with a server.
async fn addresses_of(
    host: &HostPort,
    known: &[SocketAddr],
    dialer: &Dialer,
) -> Vec<ServerAddress> {
    let addresses = match known {
        // `resolve` logs its error.
        [] => resolve(host.clone(), dialer.clone())
            .await
            .unwrap_or_default(),
        known => known.to_vec(),
    };
    let servers = addresses
        .into_iter()
        .map(|address| ServerAddress::new(host, address));
    servers.collect()
}

/// Returns an error if the server refuses or closes the connection.
async fn probe(server: &ServerAddress, dialer: &Dialer) -> io::Result<ProbeResult> {
    use io::ErrorKind::{HostUnreachable, NetworkUnreachable, TimedOut};
    let Ok(answer) = timeout(PROBE_TIMEOUT, send_srvr(server, dialer)).await else {
        return Ok(ProbeResult::Silent);
    };
    match answer {
        Ok(text) if text.starts_with(NOT_SERVING_TEXT) => Ok(ProbeResult::NotServing),
        Ok(text) if text.contains(READ_ONLY_TEXT) => Ok(ProbeResult::ReadOnly),
        Ok(_) => Ok(ProbeResult::Writable),
        Err(error) => match error.kind() {
            TimedOut | HostUnreachable | NetworkUnreachable => Ok(ProbeResult::Silent),
            _ => Err(error),
        },
    }
}

/// Returns the start of the answer. A server sends its few lines in one write.
async fn send_srvr(server: &ServerAddress, dialer: &Dialer) -> io::Result<String> {
    let mut stream = connect(server, dialer, PROBE_TIMEOUT)
        .await?
        .into_transport();
    stream.write_all(b"srvr").await?;
    stream.flush().await?;
    let mut answer = Vec::with_capacity(1024);
    match stream.read_buf(&mut answer).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(String::from_utf8_lossy(&answer).into_owned()),
    }
}

const NOT_SERVING_TEXT: &str = "This ZooKeeper instance is not currently serving";
/// The start of the second line (`StatCommand`, 3.9.5).
const READ_ONLY_TEXT: &str = "READ-ONLY mode";

/// The longest delay between two rounds (`ClientCnxn.pingRwServer`, 3.9.5).
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// A server that has not answered a probe within this time counts as silent. A dial with TLS and
/// `srvr` can need four round trips of 300 ms.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const PROBES_MAX: usize = 16;
