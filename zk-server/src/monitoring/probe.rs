//! Asks a server for its role, as a client would.
#![expect(clippy::disallowed_methods, reason = "it connects to a server")]

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use zk_tls::{MaybeTlsStream, TlsContext, explain};

use crate::Config;
use crate::config::ListenAddress;

/// A working server answers at once, and health checks usually allow a few seconds.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// An answer to `srvr` has a few hundred bytes.
const ANSWER_BYTES_MAX: u64 = 4_096;

/// Returns the role of the running server with this configuration, such as `leader`. If the server
/// has only a secure port, this shows the server's own certificate.
///
/// # Errors
/// If the server does not run, does not answer, or does not serve clients.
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
    let answer = send_srvr(host, port, tls.as_ref()).await;
    let answer = answer.map_err(|it| io::Error::new(it.kind(), format!("{host}:{port}: {it}")))?;
    let role = answer.lines().find_map(|line| line.strip_prefix("Mode: "));
    role.map(str::to_owned)
        .ok_or_else(|| io::Error::other(answer.trim_end().to_owned()))
}

pub(crate) async fn send_srvr(
    host: &str,
    port: u16,
    tls: Option<&TlsContext>,
) -> io::Result<String> {
    let ask = async {
        let (mut stream, mut answer) = (connect(host, port, tls).await?, String::new());
        stream.write_all(b"srvr").await?;
        stream.flush().await?;
        let mut stream = stream.take(ANSWER_BYTES_MAX);
        stream.read_to_string(&mut answer).await.map_err(explain)?;
        Ok(answer)
    };
    timeout(ANSWER_TIMEOUT, ask).await?
}

/// Connects to the client port of this server or of another member.
pub(crate) async fn connect(
    host: &str,
    port: u16,
    tls: Option<&TlsContext>,
) -> io::Result<MaybeTlsStream> {
    let stream = TcpStream::connect((host, port)).await?;
    match tls {
        Some(tls) => Ok(tls.connect_for_probe(host, stream).await?.into()),
        None => Ok(MaybeTlsStream::Plain(stream)),
    }
}
