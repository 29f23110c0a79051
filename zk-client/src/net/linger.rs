//! Sends the last bytes of a connection whose client's task cannot continue.
//!
//! A closed socket answers further replies with a reset. The server then drops the requests that it
//! has not processed, including closeSession. So a task reads until the server closes the
//! connection, which follows the reply to closeSession. The exit waits for that task.

use std::io;
use std::time::Duration;

use futures::FutureExt;
use futures::future::try_join;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use super::transport::{ServerStream, Transport};
use crate::runtimes::BackgroundRuntimes;

/// Writes `output` and closes the connection. This neither blocks nor needs the stream's runtime.
pub(crate) fn write_and_close(
    stream: ServerStream,
    output: Vec<u8>,
    is_runtime_running: bool,
) -> io::Result<()> {
    match stream {
        ServerStream::Tcp(socket) => linger_on_socket(socket, output),
        #[cfg(feature = "tls")]
        ServerStream::Tls(tls) => {
            let (socket, records) = super::tls::encrypt_last_output(*tls.stream, &output)?;
            linger_on_socket(socket, records)
        }
        ServerStream::Custom(custom) if is_runtime_running => {
            spawn_linger(linger(custom.stream, output));
            Ok(())
        }
        // Such a stream cannot move to another runtime. It gets the bytes that it takes at once.
        ServerStream::Custom(custom) => {
            let written = write_and_flush(custom.stream, &output).now_or_never();
            written.unwrap_or(Ok(()))
        }
    }
}

/// Moves the socket to the library's thread, because its own runtime may have ended.
fn linger_on_socket(socket: TcpStream, output: Vec<u8>) -> io::Result<()> {
    let socket = socket.into_std()?;
    spawn_linger(async move { linger(Box::new(TcpStream::from_std(socket)?), output).await });
    Ok(())
}

fn spawn_linger(linger: impl Future<Output = io::Result<()>> + Send + 'static) {
    let task = async move {
        let result = tokio::time::timeout(LINGER_TIMEOUT, linger).await;
        tracing::debug!(target: "zk_client", ?result, "closed the last connection");
    };
    let runtimes = BackgroundRuntimes::shared();
    runtimes.exit_tasks.spawn_on(task, &runtimes.sessions);
}

/// Reads during the write, because a server stops reading while its replies are not read.
async fn linger(stream: Box<dyn Transport>, output: Vec<u8>) -> io::Result<()> {
    let (mut reader, writer) = tokio::io::split(stream);
    let write = write_and_flush(writer, &output);
    try_join(write, tokio::io::copy(&mut reader, &mut tokio::io::sink())).await?;
    Ok(())
}

async fn write_and_flush(mut writer: impl AsyncWrite + Unpin, output: &[u8]) -> io::Result<()> {
    writer.write_all(output).await?;
    writer.flush().await
}

/// How long a connection waits for its server, if the process does not exit earlier.
const LINGER_TIMEOUT: Duration = Duration::from_secs(30);
