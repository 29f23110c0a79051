//! Reading a file from start to end at the speed of the disk, with constant memory.

use std::fmt;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread::JoinHandle;

use bytes::{Bytes, BytesMut};

use crate::error::IoContext;
use crate::snapshot::compression::Compression;
use crate::{File, FileSystem, IoError, IoOp, OpenMode};

/// Length of a chunk. It still fits into the core's cache when it is parsed.
const CHUNK_BYTES: usize = 256 << 10;
/// Free space before each chunk. An incomplete value at the end of the previous chunk goes there,
/// so the chunk itself need not be copied.
const HEADROOM_BYTES: usize = 16 << 10;
/// Number of chunks that a thread reads ahead.
const READ_AHEAD_CHUNKS: usize = 8;

/// The content of a file, seen through a window that moves forward.
#[derive(Debug)]
pub(crate) struct ByteStream {
    path: PathBuf,
    file: Arc<dyn File>,
    file_bytes: u64,
    /// Length of the content. It is unknown if the file is compressed.
    content_bytes: Option<u64>,
    chunks: ChunkSource,
    /// Bytes that were read but not consumed. The window ends where the newest chunk ends.
    window: Bytes,
    /// Offset of the window in the content.
    offset: u64,
    newest_chunk: ChecksummedBytes,
    /// The chunk before `newest`.
    previous_chunk: ChecksummedBytes,
}

/// The bytes of a chunk, and the Adler-32 of all bytes before it.
#[derive(Debug, Clone)]
struct ChecksummedBytes {
    bytes: Bytes,
    checksum_before: u32,
}

impl ChecksummedBytes {
    const EMPTY: Self = Self {
        bytes: Bytes::new(),
        checksum_before: INITIAL_CHECKSUM,
    };
}

#[derive(Debug)]
enum ChunkSource {
    SameThread(ChunkReader),
    ReadAheadThread {
        chunks: Option<Receiver<io::Result<FileChunk>>>,
        thread: Option<JoinHandle<()>>,
    },
}

#[derive(Debug)]
struct FileChunk {
    /// [`HEADROOM_BYTES`] unused bytes, then the content.
    buffer: BytesMut,
    checksum_before: u32,
}

struct ChunkReader {
    content: Box<dyn Read + Send>,
    /// Length of a chunk, or of the whole file if it is shorter.
    chunk_bytes: usize,
    /// Adler-32 of all bytes read so far, if the caller needs checksums.
    checksum: Option<u32>,
}

impl ChunkReader {
    fn next(&mut self) -> io::Result<FileChunk> {
        let mut buffer = BytesMut::zeroed(HEADROOM_BYTES + self.chunk_bytes);
        let mut read = 0;
        while let Some(room) = buffer.get_mut(HEADROOM_BYTES + read..)
            && !room.is_empty()
        {
            match self.content.read(room)? {
                0 => break,
                count => read += count,
            }
        }
        buffer.truncate(HEADROOM_BYTES + read);
        let mut checksum_before = 0;
        if let Some(sum) = &mut self.checksum {
            checksum_before = *sum;
            *sum = extend_checksum(*sum, buffer.get(HEADROOM_BYTES..).unwrap_or_default());
        }
        Ok(FileChunk {
            buffer,
            checksum_before,
        })
    }
}

impl fmt::Debug for ChunkReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Source").finish_non_exhaustive()
    }
}

/// Reads a file from an offset to its end.
struct FileReader {
    file: Arc<dyn File>,
    offset: u64,
}

impl Read for FileReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(buffer, self.offset)?;
        self.offset += read as u64;
        Ok(read)
    }
}

impl ChunkSource {
    fn start(source: ChunkReader, read_ahead: bool) -> io::Result<Self> {
        if !read_ahead {
            return Ok(Self::SameThread(source));
        }
        let (sender, chunks) = sync_channel(READ_AHEAD_CHUNKS);
        let mut source = source;
        let thread = std::thread::Builder::new()
            .name("read-ahead".to_owned())
            .spawn(move || {
                loop {
                    let chunk = source.next();
                    let is_last = match &chunk {
                        Ok(chunk) => chunk.buffer.len() == HEADROOM_BYTES,
                        Err(_) => true,
                    };
                    if sender.send(chunk).is_err() || is_last {
                        break;
                    }
                }
            })?;
        Ok(Self::ReadAheadThread {
            chunks: Some(chunks),
            thread: Some(thread),
        })
    }

    fn next(&mut self) -> io::Result<FileChunk> {
        match self {
            Self::SameThread(source) => source.next(),
            Self::ReadAheadThread { chunks, .. } => chunks
                .as_ref()
                .and_then(|chunks| chunks.recv().ok())
                .unwrap_or_else(|| Err(io::ErrorKind::UnexpectedEof.into())),
        }
    }
}

impl Drop for ChunkSource {
    fn drop(&mut self) {
        if let Self::ReadAheadThread { chunks, thread } = self {
            // The thread ends when it cannot send its next chunk.
            drop(chunks.take());
            if let Some(thread) = thread.take()
                && thread.join().is_err()
            {
                tracing::error!("the read-ahead thread panicked");
            }
        }
    }
}

impl ByteStream {
    /// Opens a file to read its bytes unchanged, from `offset` on.
    pub(crate) fn open_plain(
        fs: &dyn FileSystem,
        path: &Path,
        offset: u64,
    ) -> Result<Self, IoError> {
        Self::open(fs, path, offset, None, false)
    }

    /// Opens a snapshot. Decompresses it if its name ends like a compressed file, and computes the
    /// [`checksum`](Self::checksum).
    pub(crate) fn open_snapshot(fs: &dyn FileSystem, path: &Path) -> Result<Self, IoError> {
        Self::open(fs, path, 0, Compression::detect(fs, path)?, true)
    }

    fn open(
        fs: &dyn FileSystem,
        path: &Path,
        offset: u64,
        compression: Option<Compression>,
        sums: bool,
    ) -> Result<Self, IoError> {
        let file: Arc<dyn File> = fs
            .open(path, OpenMode::Read)
            .context(IoOp::Open, path)?
            .into();
        let file_bytes = file.len().context(IoOp::Length, path)?;
        let plain = FileReader {
            file: Arc::clone(&file),
            offset,
        };
        let chunk_bytes = match compression {
            None => usize::try_from(file_bytes).map_or(CHUNK_BYTES, |all| all.min(CHUNK_BYTES)),
            Some(_) => CHUNK_BYTES,
        };
        let source = ChunkReader {
            content: match compression {
                None => Box::new(plain),
                Some(compression) => compression.decompress(plain),
            },
            chunk_bytes,
            checksum: sums.then_some(INITIAL_CHECKSUM),
        };
        let read_ahead = fs.reads_ahead() && file_bytes > CHUNK_BYTES as u64;
        Ok(Self {
            path: path.to_owned(),
            file,
            file_bytes,
            content_bytes: compression.is_none().then_some(file_bytes),
            chunks: ChunkSource::start(source, read_ahead).context(IoOp::Read, path)?,
            window: Bytes::new(),
            offset,
            newest_chunk: ChecksummedBytes::EMPTY,
            previous_chunk: ChecksummedBytes::EMPTY,
        })
    }

    pub(crate) fn file(&self) -> &dyn File {
        &*self.file
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    /// Offset of the window in the content.
    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    /// Number of bytes from the start of the window to the end. It is `u64::MAX` if the file is
    /// compressed.
    pub(crate) fn remaining_bytes(&self) -> u64 {
        self.content_bytes
            .map_or(u64::MAX, |all| all.saturating_sub(self.offset))
    }

    pub(crate) fn window(&self) -> &Bytes {
        &self.window
    }

    /// Consumes bytes at the start of the window.
    pub(crate) fn advance(&mut self, bytes: usize) {
        let _consumed = self.window.split_to(bytes);
        self.offset += bytes as u64;
    }

    /// Reads until the window has at least `needed` bytes. Returns `false` if the file ends before.
    pub(crate) fn fill(&mut self, needed: usize) -> Result<bool, IoError> {
        while self.window.len() < needed {
            if self.remaining_bytes() == self.window.len() as u64 {
                return Ok(false);
            }
            let chunk = self.chunks.next().context(IoOp::Read, &self.path)?;
            if chunk.buffer.len() == HEADROOM_BYTES {
                return Ok(false);
            }
            self.push(chunk);
        }
        Ok(true)
    }

    fn push(&mut self, chunk: FileChunk) {
        let FileChunk {
            mut buffer,
            checksum_before,
        } = chunk;
        let tail = self.window.len();
        if let Some(start) = HEADROOM_BYTES.checked_sub(tail) {
            if let Some(room) = buffer.get_mut(start..HEADROOM_BYTES) {
                room.copy_from_slice(&self.window);
            }
            self.window = buffer.freeze().slice(start..);
        } else {
            let mut joined = BytesMut::with_capacity(tail + buffer.len());
            joined.extend_from_slice(&self.window);
            joined.extend_from_slice(buffer.get(HEADROOM_BYTES..).unwrap_or_default());
            self.window = joined.freeze();
        }
        let newest = ChecksummedBytes {
            bytes: self.window.slice(tail..),
            checksum_before,
        };
        self.previous_chunk = std::mem::replace(&mut self.newest_chunk, newest);
    }

    /// Adler-32 of all bytes before the window. The window must start in one of the two newest
    /// chunks. This holds after a value was read, because less than a chunk was read beyond it.
    pub(crate) fn checksum(&self) -> u32 {
        let window = self.window.len();
        let (chunk, left) = match window.checked_sub(self.newest_chunk.bytes.len()) {
            Some(left) if left > 0 => (&self.previous_chunk, left),
            _ => (&self.newest_chunk, window),
        };
        let consumed = chunk.bytes.len().checked_sub(left);
        let consumed = consumed.expect("the window starts in one of the two newest chunks");
        extend_checksum(
            chunk.checksum_before,
            chunk.bytes.get(..consumed).unwrap_or_default(),
        )
    }
}

/// Adler-32 of no bytes.
pub(crate) const INITIAL_CHECKSUM: u32 = 1;

/// Extends an Adler-32 by more bytes.
pub(crate) fn extend_checksum(sum: u32, bytes: &[u8]) -> u32 {
    let mut sum = simd_adler32::Adler32::from_checksum(sum);
    sum.write(bytes);
    sum.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RealFileSystem;
    use crate::memory::MemoryFileSystem;

    /// Reads values of uneven lengths and compares bytes and checksums.
    fn assert_stream_matches(fs: &dyn FileSystem, path: &Path, content: &[u8]) {
        let mut stream = ByteStream::open_snapshot(fs, path).unwrap();
        let mut at = 0;
        let mut piece_bytes = 1;
        while at < content.len() {
            piece_bytes = (piece_bytes * 7 + 3) % 70_001;
            let length = piece_bytes.min(content.len() - at);
            assert!(stream.fill(length).unwrap());
            assert_eq!(stream.window()[..length], content[at..at + length]);
            stream.advance(length);
            at += length;
            assert_eq!(stream.offset(), at as u64);
            assert_eq!(
                stream.checksum(),
                simd_adler32::adler32(&&content[..at]),
                "{at}"
            );
        }
        assert!(!stream.fill(1).unwrap());
        assert_eq!(stream.remaining_bytes(), 0);
    }

    #[test]
    fn a_stream_returns_every_byte_with_the_right_checksum() {
        let content: Vec<u8> = (0..1_000_003_u32)
            .map(|i| i.wrapping_mul(i).to_be_bytes()[2])
            .collect();
        let disk = MemoryFileSystem::new();
        disk.put_file(Path::new("/f"), &content);
        assert_stream_matches(&disk, Path::new("/f"), &content);

        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("f");
        let file = RealFileSystem.open(&path, OpenMode::CreateNew).unwrap();
        file.write_all_at(&content, 0).unwrap();
        assert_stream_matches(&RealFileSystem, &path, &content);
        // A reader that stops early ends its thread.
        drop(ByteStream::open_plain(&RealFileSystem, &path, 0).unwrap());
    }
}
