//! Connects to each server, to find out why there is no session yet.

use std::io::{self, ErrorKind};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use zk_client::HostPort;

use crate::error::CliError;
use crate::security::Connector;

/// The time limit for DNS, TCP and TLS, which can need four round trips of 300 ms.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The time limit for the alert with which a server refuses a client. The alert needs one round
/// trip. Without it, the notice names no cause.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of the connection attempts.
#[derive(Debug)]
pub(crate) struct ProbeResult {
    /// One result for each server, such as `localhost:2181: Connection refused`.
    pub(crate) text: String,
    /// Whether every attempt failed immediately, because no process listens there, the name is
    /// unknown, or TLS fails.
    pub(crate) is_every_server_down: bool,
    has_tls_failure: bool,
}

impl ProbeResult {
    fn new(tried: &[(String, Option<ProbeFailure>)]) -> Self {
        let texts: Vec<_> = tried.iter().map(|(text, _)| text.as_str()).collect();
        Self {
            text: texts.join("; "),
            is_every_server_down: tried.iter().all(|(_, failure)| failure.is_some()),
            has_tls_failure: tried
                .iter()
                .any(|attempt| attempt.1 == Some(ProbeFailure::Tls)),
        }
    }

    pub(crate) fn into_error(self) -> CliError {
        if self.has_tls_failure {
            CliError::TlsFailed(self.text)
        } else {
            CliError::Unreachable(self.text)
        }
    }
}

/// The reason why an attempt has failed immediately.
#[derive(PartialEq)]
enum ProbeFailure {
    Socket,
    Tls,
}

/// Connects to all servers at the same time.
pub(crate) async fn probe_servers(connector: &Connector, hosts: &[HostPort]) -> ProbeResult {
    let tries = hosts.iter().map(async |host| {
        let (what, failed) =
            match timeout(CONNECT_TIMEOUT, connector.connect(&host.host, host.port)).await {
                Ok(Ok(stream)) => match timeout(REFUSAL_TIMEOUT, find_tls_refusal(stream)).await {
                    Ok(Some(refusal)) => (refusal, Some(ProbeFailure::Tls)),
                    _ => ("accepts connections, but opens no session".to_owned(), None),
                },
                // A server that starts closes connections during the handshake.
                Ok(Err(error))
                    if matches!(
                        error.kind(),
                        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset
                    ) =>
                {
                    (error.to_string(), None)
                }
                Ok(Err(error)) => describe_connect_error(&error),
                Err(_) => ("does not answer".to_owned(), None),
            };
        (format!("{host}: {what}"), failed)
    });
    ProbeResult::new(&join_all(tries).await)
}

/// Sends a four-letter word, because a server refuses a client only after its first bytes.
async fn find_tls_refusal(stream: zk_tls::MaybeTlsStream) -> Option<String> {
    // The header of a TLS record has five bytes, and an alert shows in the first two.
    let error = zk_survey::read_answer(stream, "srvr\n", 2).await.err()?;
    (error.kind() == ErrorKind::InvalidData).then(|| error.to_string())
}

fn describe_connect_error(error: &io::Error) -> (String, Option<ProbeFailure>) {
    let (text, failure) = match error.kind() {
        ErrorKind::ConnectionRefused => ("Connection refused".to_owned(), ProbeFailure::Socket),
        ErrorKind::InvalidData => (error.to_string(), ProbeFailure::Tls),
        _ => (error.to_string(), ProbeFailure::Socket),
    };
    (text, Some(failure))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_fits_the_cause_of_the_failure() {
        for (kind, advice) in [
            (ErrorKind::ConnectionRefused, "start a server"),
            (ErrorKind::InvalidData, "--tls-ca"),
        ] {
            let error = ProbeResult::new(&[describe_connect_error(&kind.into())]).into_error();
            assert!(error.to_json().to_string().contains(advice), "{kind}");
        }
    }
}
