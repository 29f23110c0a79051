//! Distinguishes a hung server from one that is only slow, and finds a server to replace it.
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
use tokio::time::sleep;

use super::connect_string::HostPort;
use super::dial::{Dialer, resolve, send_word};
use super::host_list::ServerAddress;

/// Returns another server as soon as that one serves clients and `suspect` does not answer. `step`
/// is the time between two probes. The pause between two rounds doubles, so that the probes add
/// little to an overload.
pub(crate) async fn find_replacement(
    suspect: ServerAddress,
    hosts: Vec<(HostPort, Vec<SocketAddr>)>,
    dialer: Dialer,
    step: Duration,
) -> ServerAddress {
    let mut pause = step * 2;
    loop {
        let search = async {
            let server = find_serving(&hosts, suspect.address, &dialer, step).await;
            // After a stall of the whole network, the suspect answers at about the same time.
            sleep(step).await;
            server
        };
        tokio::select! {
            biased;
            () = wait_for_answer(&suspect, &dialer) => {}
            found = search => if let Some(server) = found {
                return server;
            },
        }
        sleep(pause).await;
        pause = pause.saturating_mul(2);
    }
}

/// A closed connection counts as an answer, because a server at its limit closes new connections.
async fn wait_for_answer(server: &ServerAddress, dialer: &Dialer) {
    use io::ErrorKind::{HostUnreachable, NetworkUnreachable, TimedOut};
    let answer = is_serving(server, dialer).await;
    if let Err(TimedOut | HostUnreachable | NetworkUnreachable) =
        answer.map_err(|error| error.kind())
    {
        pending().await
    }
}

/// Probes one more address after each `step`, without giving up the earlier ones.
async fn find_serving(
    hosts: &[(HostPort, Vec<SocketAddr>)],
    suspect: SocketAddr,
    dialer: &Dialer,
    step: Duration,
) -> Option<ServerAddress> {
    let lookups = stream::FuturesUnordered::new();
    for (host, known) in hosts {
        lookups.push(addresses_of(host, known, dialer));
    }
    let serving = lookups
        .flat_map(stream::iter)
        .filter(|server| ready(server.address != suspect))
        .zip(stream::iter(1..))
        .map(|(server, position): (_, u32)| async move {
            sleep(step * position).await;
            let answer = is_serving(&server, dialer).await;
            matches!(answer, Ok(true)).then_some(server)
        })
        .buffer_unordered(PROBES_MAX)
        .filter_map(ready);
    pin!(serving).next().await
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

async fn is_serving(server: &ServerAddress, dialer: &Dialer) -> io::Result<bool> {
    let answer = send_word(server, dialer, "srvr", PROBE_TIMEOUT).await?;
    Ok(!answer.starts_with(b"This ZooKeeper instance is not currently serving"))
}

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const PROBES_MAX: usize = 16;
