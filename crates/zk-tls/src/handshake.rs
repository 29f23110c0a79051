//! The handshake of a client.

use std::io;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsConnector, TlsStream};

use crate::explain;

/// Makes the handshake with the server at `host`. An error names its cause.
pub(crate) async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
    config: Arc<ClientConfig>,
    host: &str,
    stream: S,
) -> io::Result<TlsStream<S>> {
    let host = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    match TlsConnector::from(config).connect(host, stream).await {
        Ok(stream) => Ok(stream.into()),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(explain(error)),
        Err(error) => {
            let text = format!("{error}: the server may not speak TLS on this port");
            Err(io::Error::new(error.kind(), text))
        }
    }
}
