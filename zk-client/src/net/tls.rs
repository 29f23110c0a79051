//! Adds TLS to a connection.

use std::io::{self, Write};
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use zk_tls::{ClientTls, TlsError, TlsStream, rustls};

use super::host_list::ServerAddress;
use super::problem_log::{ConnectProblem, ProblemLog};
use super::transport::{PolledTransport, ServerStream};
use crate::config::ClientConfig;
use crate::error::ErrorKind;

/// Loads the one kind of TLS that the settings choose. Returns `None` for plain text.
/// This blocks while it reads the files.
pub(crate) fn load_tls(
    config: &ClientConfig,
    rustls_config: Option<Arc<rustls::ClientConfig>>,
) -> Result<Option<ClientTls>, ErrorKind> {
    let choices = [
        rustls_config.is_some(),
        config.tls.is_some(),
        #[cfg(feature = "java-tls")]
        config.java_tls.is_some(),
    ];
    if choices.iter().filter(|is_chosen| **is_chosen).count() > 1 {
        let text = "set only one of tls, java_tls and rustls_config";
        return Err(ErrorKind::BadArguments(text));
    }

    let to_error_kind = |error: TlsError| ErrorKind::InvalidCredentials(error.to_string());
    if let Some(files) = config.tls.clone() {
        return ClientTls::load_pem(files).map(Some).map_err(to_error_kind);
    }
    #[cfg(feature = "java-tls")]
    if let Some(files) = config.java_tls.clone() {
        return ClientTls::load_java(files).map(Some).map_err(to_error_kind);
    }
    Ok(rustls_config.map(ClientTls::from_rustls))
}

/// Whether [`load_tls`] reads files.
pub(crate) fn has_tls_files(config: &ClientConfig) -> bool {
    #[cfg(feature = "java-tls")]
    if config.java_tls.is_some() {
        return true;
    }
    config.tls.is_some()
}

/// Makes the handshake with the present content of the files, so that renewed certificates count.
pub(super) async fn add_tls(
    stream: ServerStream,
    tls: &ClientTls,
    server: &ServerAddress,
    problems: &ProblemLog,
) -> io::Result<ServerStream> {
    let shared_tls = tls.clone();
    let reloaded = spawn_blocking(move || shared_tls.reload()).await?;
    if let Err(error) = reloaded {
        problems.report(ConnectProblem::TlsFiles, &error);
    }

    match run_handshake(stream, tls, &server.host).await {
        Ok(stream) => Ok(stream),
        Err(error) => {
            let problem = match error.kind() {
                io::ErrorKind::InvalidData => ConnectProblem::Tls(server.clone()),
                _ => ConnectProblem::Protocol(server.clone()),
            };
            problems.report(problem, &error);
            Err(error)
        }
    }
}

async fn run_handshake(
    stream: ServerStream,
    tls: &ClientTls,
    host: &str,
) -> io::Result<ServerStream> {
    if let ServerStream::Tcp(socket) = stream {
        let stream = Box::new(tls.connect(host, socket).await?);
        return Ok(ServerStream::Tls(PolledTransport::new(stream)));
    }
    let stream = Box::new(tls.connect(host, stream.into_transport()).await?);
    Ok(ServerStream::Custom(PolledTransport::new(stream)))
}

/// Returns the socket, and all records that remain to be written to it. This needs no runtime.
pub(super) fn encrypt_last_output(
    stream: TlsStream<TcpStream>,
    output: &[u8],
) -> io::Result<(TcpStream, Vec<u8>)> {
    let TlsStream::Client(stream) = stream else {
        unreachable!("the client has opened the connection");
    };
    let (socket, mut connection) = stream.into_inner();
    connection.set_buffer_limit(None);
    connection.writer().write_all(output)?;
    let mut records = Vec::new();
    while connection.wants_write() {
        connection.write_tls(&mut records)?;
    }
    Ok((socket, records))
}
