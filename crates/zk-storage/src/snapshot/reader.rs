//! Reading one snapshot file.

use std::path::Path;

use zk_proto::{
    Acl, DecodeError, Reader, Record, SnapshotHeader, SnapshotNode, SnapshotSession, TxnDigest,
    Zxid,
};

use super::body::{BodyDecoder, DecodeProgress};
use super::{CHECKSUM_SEAL_BYTES, DIGEST_BYTES, SnapshotTrailer, TERMINATOR_PATH, ZXID_BYTES};
use crate::error::IoContext;
use crate::fs::stream::ByteStream;
use crate::snapshot::compression::Compression;
use crate::{FileSystem, IoError, IoOp, OpenMode, SinkError};

/// The end of every complete snapshot: the string "/".
const FILE_TERMINATOR: [u8; 5] = [0, 0, 0, 1, b'/'];
/// Shorter files are not snapshots, as in Apache's server (`SnapStream`, 3.9.5).
const FILE_BYTES_MIN: u64 = 10;
/// The reader keeps a longer part in memory only after it has verified the file's checksum. A
/// corrupt length could otherwise take gigabytes.
const UNVERIFIED_PART_BYTES_MAX: usize = 8 << 20;

/// A part of a snapshot. The parts come in this order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SnapshotPart<'a> {
    /// An open session.
    Session(SnapshotSession),
    /// An ACL and its number.
    Acl(i64, Vec<Acl>),
    /// A znode.
    Node(SnapshotNode<'a>),
}

/// Why a file, or the data from a leader, is not a complete snapshot.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotReadError {
    /// The bytes are not those of a snapshot.
    #[error("offset {offset}: {what}")]
    Invalid {
        /// Offset of the fault.
        offset: u64,
        /// A description of the corruption, for the operator.
        what: String,
    },
    /// The receiver rejected a part.
    #[error("offset {offset}: {source}")]
    Rejected {
        /// Offset of the part.
        offset: u64,
        /// Why the receiver rejected it.
        source: SinkError,
    },
    /// A call of the file system failed.
    #[error(transparent)]
    Io(#[from] IoError),
}

/// Reads a complete snapshot, verifies all checksums, and passes every part to `visit` with its
/// offset.
///
/// # Errors
/// [`SnapshotReadError`]. Discard all parts that `visit` received, because the checksums follow
/// them.
pub fn read_snapshot(
    fs: &dyn FileSystem,
    path: &Path,
    visit: impl FnMut(u64, SnapshotPart<'_>) -> Result<(), SinkError>,
) -> Result<SnapshotTrailer, SnapshotReadError> {
    let mut parser = SnapshotParser {
        fs,
        stream: ByteStream::open_snapshot(fs, path)?,
        is_verified: false,
        visit,
    };
    parser.read_body()?;
    parser.read_trailer()
}

/// Whether a file looks like a complete snapshot. This is the quick check of `SnapStream`, 3.9.5.
/// For a compressed file, it checks only the start, because the end cannot be checked without
/// reading the file.
pub(crate) fn looks_finished(
    fs: &dyn FileSystem,
    path: &Path,
    bytes: u64,
) -> Result<bool, IoError> {
    if bytes < FILE_BYTES_MIN {
        return Ok(false);
    }
    let file = fs.open(path, OpenMode::Read).context(IoOp::Open, path)?;
    if let Some(compression) = Compression::from_extension(path) {
        let mut start = vec![0; compression.magic().len()];
        file.read_at(&mut start, 0).context(IoOp::Read, path)?;
        return Ok(start == compression.magic());
    }
    let mut ending = [0; FILE_TERMINATOR.len()];
    file.read_at(&mut ending, bytes - FILE_TERMINATOR.len() as u64)
        .context(IoOp::Read, path)?;
    Ok(ending == FILE_TERMINATOR)
}

/// Whether the last seal of a file matches all bytes before it.
fn has_valid_last_seal(fs: &dyn FileSystem, path: &Path) -> Result<bool, IoError> {
    let mut stream = ByteStream::open_snapshot(fs, path)?;
    while stream.fill(CHECKSUM_SEAL_BYTES + 1)? {
        stream.advance(stream.window().len() - CHECKSUM_SEAL_BYTES);
    }
    Ok(Reader::new(stream.window()).i64() == Ok(stream.checksum().into()))
}

struct SnapshotParser<'a, V> {
    fs: &'a dyn FileSystem,
    stream: ByteStream,
    /// Whether the file [has a valid last seal](has_valid_last_seal).
    is_verified: bool,
    visit: V,
}

impl<V: FnMut(u64, SnapshotPart<'_>) -> Result<(), SinkError>> SnapshotParser<'_, V> {
    fn read_body(&mut self) -> Result<(), SnapshotReadError> {
        self.read_value(SnapshotHeader::decode)?;
        let mut decoder = BodyDecoder::new();
        loop {
            let window = self.stream.window().clone();
            let offset = self.stream.offset();
            let (consumed, progress) = decoder.decode(&window, offset, &mut self.visit)?;
            drop(window);
            self.stream.advance(consumed);
            match progress {
                DecodeProgress::Done => return self.verify_checksum_seal(),
                DecodeProgress::NeedsBytes(needed, error) => self.fill_window(needed, &error)?,
            }
        }
    }

    /// Reads the data after the body. Its length shows whether it contains a digest, a zxid, both
    /// or neither.
    fn read_trailer(&mut self) -> Result<SnapshotTrailer, SnapshotReadError> {
        const BYTES_WITH_DIGEST: usize = DIGEST_BYTES + CHECKSUM_SEAL_BYTES;
        const BYTES_WITH_ZXID: usize = ZXID_BYTES + CHECKSUM_SEAL_BYTES;
        const BYTES_WITH_DIGEST_AND_ZXID: usize = BYTES_WITH_DIGEST + BYTES_WITH_ZXID;
        self.stream.fill(BYTES_WITH_DIGEST_AND_ZXID + 1)?;
        let (has_digest, has_zxid) = match self.stream.window().len() {
            0 => (false, false),
            BYTES_WITH_DIGEST => (true, false),
            BYTES_WITH_ZXID => (false, true),
            BYTES_WITH_DIGEST_AND_ZXID => (true, true),
            _ => return Err(self.invalid_snapshot_error(&"the trailer has an invalid length")),
        };
        let mut trailer = SnapshotTrailer::default();
        if has_digest {
            let (zxid, digest) =
                self.read_value(|reader| Ok((Zxid(reader.i64()?), TxnDigest::decode(reader)?)))?;
            // Zero means that the server did not compute a digest.
            trailer.digest = (zxid != Zxid::ZERO).then_some((zxid, digest));
            self.verify_checksum_seal()?;
        }
        if has_zxid {
            trailer.last_zxid = Some(Zxid(self.read_value(|reader| reader.i64())?));
            self.verify_checksum_seal()?;
        }
        Ok(trailer)
    }

    fn verify_checksum_seal(&mut self) -> Result<(), SnapshotReadError> {
        let computed = u64::from(self.stream.checksum());
        let (seen, end) = self.read_value(|reader| Ok((reader.i64()?, reader.string()?)))?;
        let seen = u64::from_ne_bytes(seen.to_ne_bytes());
        if seen != computed || end != TERMINATOR_PATH {
            return Err(self.invalid_snapshot_error(&DecodeError::BadChecksum {
                what: "snapshot",
                seen,
                computed,
            }));
        }
        Ok(())
    }

    fn read_value<T>(
        &mut self,
        decode: impl Fn(&mut Reader<'_>) -> Result<T, DecodeError>,
    ) -> Result<T, SnapshotReadError> {
        loop {
            let mut reader = Reader::new(self.stream.window());
            match decode(&mut reader) {
                Ok(value) => {
                    let consumed = reader.position();
                    self.stream.advance(consumed);
                    return Ok(value);
                }
                Err(error @ DecodeError::Truncated { needed, left, .. }) => {
                    let missing = needed.saturating_sub(left).max(1);
                    let window = self.stream.window().len();
                    self.fill_window(window.saturating_add(missing), &error)?;
                }
                Err(error) => return Err(self.invalid_snapshot_error(&error)),
            }
        }
    }

    /// Lengthens the window to `needed` bytes. If the file is too short, fails with `error`, which
    /// names the incomplete value.
    fn fill_window(&mut self, needed: usize, error: &DecodeError) -> Result<(), SnapshotReadError> {
        if needed as u64 > self.stream.remaining_bytes() {
            return Err(self.invalid_snapshot_error(error));
        }
        if needed > UNVERIFIED_PART_BYTES_MAX && !self.is_verified {
            self.is_verified = has_valid_last_seal(self.fs, self.stream.path())?;
            if !self.is_verified {
                let what = format!("a part has {needed} bytes, and the file's checksum is wrong");
                return Err(self.invalid_snapshot_error(&what));
            }
        }
        if !self.stream.fill(needed)? {
            return Err(self.invalid_snapshot_error(error));
        }
        Ok(())
    }

    fn invalid_snapshot_error(&self, what: &dyn std::fmt::Display) -> SnapshotReadError {
        SnapshotReadError::Invalid {
            offset: self.stream.offset(),
            what: what.to_string(),
        }
    }
}
