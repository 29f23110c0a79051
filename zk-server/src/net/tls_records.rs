//! Ends a TLS record after each message, as Apache's server does.
//!
//! kazoo reads one message each time its socket is readable. A second message in the same record
//! would wait in its TLS library until the reply to the next ping arrives.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::AsyncWrite as _;
use zk_proto::ChunkedBuffer;
use zk_tls::MaybeTlsStream;

/// Writes the frames of one connection.
#[derive(Debug, Default)]
pub(super) struct RecordWriter {
    /// The unwritten bytes of a frame whose beginning is written.
    frame_bytes_left: usize,
}

impl RecordWriter {
    /// Moves frames from `output` into the buffer of TLS, which sends many records in one system
    /// call. Returns the number of moved bytes.
    pub(super) fn poll_write(
        &mut self,
        context: &mut Context<'_>,
        stream: &mut MaybeTlsStream,
        output: &mut ChunkedBuffer,
    ) -> Poll<io::Result<usize>> {
        ready!(Pin::new(&mut *stream).poll_flush(context))?;
        let bytes_before = output.len();
        while !output.is_empty() {
            if self.frame_bytes_left == 0 {
                self.frame_bytes_left = first_frame_bytes(output);
            }
            let chunk = output.iter().find(|chunk| !chunk.is_empty());
            let chunk = chunk.expect("the output is not empty");
            let queued =
                stream.queue_records(chunk.get(..self.frame_bytes_left).unwrap_or(chunk))?;
            if queued == 0 {
                break;
            }
            self.frame_bytes_left -= queued;
            output.advance(queued);
        }
        _ = Pin::new(stream).poll_flush(context)?;
        Poll::Ready(Ok(bytes_before - output.len()))
    }
}

/// The length of the first frame, including its length field.
fn first_frame_bytes(output: &ChunkedBuffer) -> usize {
    let field = output.iter().flatten().take(4);
    4 + field.fold(0, |length, &byte| (length << 8) | usize::from(byte))
}
