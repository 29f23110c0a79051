//! Sending a snapshot to a learner (SNAP), or to an operator.

use std::io::{self, Write};

use zk_proto::quorum::SNAPSHOT_SIGNATURE;
use zk_proto::{Record, SnapshotHeader, Writer};

use super::{SnapshotSource, SnapshotTrailer, body};
use crate::fs::stream::{INITIAL_CHECKSUM, extend_checksum};

/// Number of bytes that are encoded before they are sent.
const CHUNK_BYTES: usize = 64 << 10;

/// Sends the data that follows the SNAP packet: the body of a snapshot file and the signature.
/// Returns the number of bytes.
///
/// `sink` receives pieces of about 64 KiB, or larger ones for a large znode. It may block.
///
/// # Errors
/// The error of the sink. The learner has not received a complete snapshot.
pub fn send_snapshot(source: &dyn SnapshotSource, sink: &mut dyn Write) -> io::Result<u64> {
    let mut sent = 0;
    let mut send = |buffer: &mut Vec<u8>| {
        sink.write_all(buffer)?;
        sent += buffer.len() as u64;
        buffer.clear();
        Ok::<_, io::Error>(())
    };
    let mut buffer = Vec::with_capacity(CHUNK_BYTES + CHUNK_BYTES / 4);
    body::encode(source, &mut buffer, CHUNK_BYTES, &mut send)?;
    buffer.put_string(SNAPSHOT_SIGNATURE);
    send(&mut buffer)?;
    sink.flush()?;
    Ok(sent)
}

/// Passes the bytes of a snapshot file to `sink`, in pieces like those of [`send_snapshot`].
///
/// # Errors
/// The error of the sink.
pub fn encode_snapshot_file<E>(
    source: &dyn SnapshotSource,
    trailer: SnapshotTrailer,
    mut sink: impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<(), E> {
    let mut checksum = INITIAL_CHECKSUM;
    let mut send = |buffer: &mut Vec<u8>| {
        checksum = extend_checksum(checksum, buffer);
        sink(buffer).map(|()| buffer.clear())
    };
    let mut buffer = Vec::new();
    SnapshotHeader::default().encode(&mut buffer);
    body::encode(source, &mut buffer, CHUNK_BYTES, &mut send)?;
    send(&mut buffer)?;
    sink(&trailer.encode(checksum))
}
