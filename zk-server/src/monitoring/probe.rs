//! Asks a server for its role, as a client would.
#![expect(clippy::disallowed_methods, reason = "it connects to a server")]

use std::io;
use std::time::Duration;

use tokio::net::TcpStream;
use zk_survey::{ServerStatus, SurveyResult, UnknownReason, send_word};
use zk_tls::{MaybeTlsStream, TlsContext};

use crate::Config;
use crate::config::ListenAddress;

/// A working server answers at once, and health checks usually allow a few seconds.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the role of the running server with this configuration, such as `leader`. If the server
/// has only a secure port, this presents the certificate in `config`.
///
/// # Errors
/// If the server does not run, does not answer, or does not serve clients. The kind is `TimedOut`
/// if it does not answer within two seconds.
pub async fn query_role(config: &Config) -> io::Result<String> {
    let client = &config.client_port;
    let (address, port, tls) = match (&client.address, &client.secure) {
        (ListenAddress::Nowhere, None) => return Err(io::Error::other("it has no client port")),
        (ListenAddress::Nowhere, Some(secure)) => {
            let tls = TlsContext::load(client.tls.for_accepting()).map_err(io::Error::other)?;
            (&secure.address, secure.port, Some(tls))
        }
        (address, _) => (address, client.port, None),
    };
    let host = match address {
        ListenAddress::Host(host) => host,
        _ => "localhost",
    };
    let reason = match query_status(host, port, tls.as_ref()).await {
        Ok(status) => return Ok(status.mode.to_string()),
        Err(reason) => reason,
    };
    let kind = match reason {
        UnknownReason::Timeout(_) => io::ErrorKind::TimedOut,
        _ => io::ErrorKind::Other,
    };
    Err(io::Error::new(kind, format!("{host}:{port}: {reason}")))
}

async fn query_status(
    host: &str,
    port: u16,
    tls: Option<&TlsContext>,
) -> SurveyResult<ServerStatus> {
    ServerStatus::parse(&send_word(connect(host, port, tls), "srvr", ANSWER_TIMEOUT).await?)
}

/// Connects to the client port of this server or of another member.
pub(crate) async fn connect(
    host: &str,
    port: u16,
    tls: Option<&TlsContext>,
) -> io::Result<MaybeTlsStream> {
    secure_stream(TcpStream::connect((host, port)).await?, host, tls).await
}

/// Makes the TLS handshake with a client port, if `tls` is set.
pub(crate) async fn secure_stream(
    stream: TcpStream,
    host: &str,
    tls: Option<&TlsContext>,
) -> io::Result<MaybeTlsStream> {
    match tls {
        Some(tls) => Ok(tls.connect_for_probe(host, stream).await?.into()),
        None => Ok(MaybeTlsStream::Plain(stream)),
    }
}
