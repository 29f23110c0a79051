//! Connects to each server, to find out why there is no session yet.

use std::io::{self, ErrorKind};
use std::time::Duration;

use futures::future::join_all;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;
use zk_client::HostPort;

use crate::security::Connector;

/// The first bytes with which a TLS server refuses a client.
pub(crate) const TLS_ALERT_START: &str = "\x15\x03";
pub(crate) const TLS_EXPECTED: &str = "the server expects TLS on this port (see --tls-ca)";

/// The time limit for a server to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of the connection attempts.
#[derive(Debug)]
pub(crate) struct ProbeResult {
    /// One result for each server, such as `localhost:2181: Connection refused`.
    pub(crate) text: String,
    /// Whether every attempt failed immediately, because no program listens there, the name is
    /// unknown, or TLS fails.
    pub(crate) is_every_server_down: bool,
}

/// Connects to all servers at the same time.
pub(crate) async fn probe_servers(connector: &Connector, hosts: &[HostPort]) -> ProbeResult {
    let tries = hosts.iter().map(async |host| {
        let (what, failed) =
            match timeout(CONNECT_TIMEOUT, connector.connect(&host.host, host.port)).await {
                Ok(Ok(stream)) => match timeout(CONNECT_TIMEOUT, find_tls_refusal(stream)).await {
                    Ok(Some(refusal)) => (refusal, true),
                    _ => (
                        "accepts connections, but opens no session".to_owned(),
                        false,
                    ),
                },
                // A server that starts closes connections during the handshake.
                Ok(Err(error))
                    if matches!(
                        error.kind(),
                        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset
                    ) =>
                {
                    (error.to_string(), false)
                }
                Ok(Err(error)) => (describe_connect_error(&error), true),
                Err(_) => ("does not answer".to_owned(), false),
            };
        (format!("{host}: {what}"), failed)
    });
    let tried = join_all(tries).await;
    ProbeResult {
        is_every_server_down: tried.iter().all(|(_, failed)| *failed),
        text: tried
            .into_iter()
            .map(|(text, _)| text)
            .collect::<Vec<_>>()
            .join("; "),
    }
}

/// Sends a four-letter word, because a server refuses a client only after its first bytes.
async fn find_tls_refusal(mut stream: zk_tls::MaybeTlsStream) -> Option<String> {
    let mut start = [0; 2];
    stream.write_all(b"srvr\n").await.ok()?;
    stream.flush().await.ok()?;
    match stream.read_exact(&mut start).await {
        Ok(_) => (start == TLS_ALERT_START.as_bytes()).then(|| TLS_EXPECTED.to_owned()),
        Err(error) if error.kind() == ErrorKind::InvalidData => {
            Some(zk_tls::explain(error).to_string())
        }
        Err(_) => None,
    }
}

fn describe_connect_error(error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::ConnectionRefused => "Connection refused".to_owned(),
        _ => error.to_string(),
    }
}
