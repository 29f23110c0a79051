//! Reading snapshots that Apache's server compressed (`snapshot.compression.method`). This server
//! does not write any.

use std::io::{self, Read};
use std::path::Path;

use crate::{FileSystem, IoError, atomic, names};

/// The compression of a snapshot. The extension of the file name shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Compression {
    /// `.gz`: gzip.
    Gzip,
    /// `.snappy`: the stream format of snappy-java.
    Snappy,
}

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
const SNAPPY_MAGIC: [u8; 8] = *b"\x82SNAPPY\0";
/// The magic, an int with the version, and an int with the oldest compatible version.
const SNAPPY_HEADER_BYTES: usize = 16;
/// Longer blocks are rejected. snappy-java writes blocks of 32 KiB.
const SNAPPY_BLOCK_BYTES_MAX: usize = 64 << 20;
/// The highest possible ratio: snappy encodes a copy of at most 64 bytes in three bytes.
const SNAPPY_RATIO_MAX: usize = 22;

impl Compression {
    pub(crate) fn from_extension(path: &Path) -> Option<Self> {
        match path.extension()?.to_str()? {
            "gz" => Some(Self::Gzip),
            "snappy" => Some(Self::Snappy),
            _ => None,
        }
    }

    /// The extension decides for a server's own files. A backup can have any name, so its first
    /// bytes decide.
    pub(crate) fn detect(fs: &dyn FileSystem, path: &Path) -> Result<Option<Self>, IoError> {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_in_data_dir = path
            .parent()
            .is_some_and(|dir| dir.ends_with(names::VERSION_DIR));
        if is_in_data_dir && (names::is_snapshot(&name) || names::is_partial(&name)) {
            return Ok(Self::from_extension(path));
        }
        let start = atomic::read_if_exists(fs, path, SNAPPY_MAGIC.len())?.unwrap_or_default();
        Ok([Self::Gzip, Self::Snappy]
            .into_iter()
            .find(|method| start.starts_with(method.magic())))
    }

    /// The first bytes of a compressed file.
    pub(crate) fn magic(self) -> &'static [u8] {
        match self {
            Self::Gzip => &GZIP_MAGIC,
            Self::Snappy => &SNAPPY_MAGIC,
        }
    }

    pub(crate) fn decompress(self, file: impl Read + Send + 'static) -> Box<dyn Read + Send> {
        let file = io::BufReader::with_capacity(256 << 10, file);
        match self {
            Self::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(file)),
            Self::Snappy => Box::new(SnappyReader {
                file,
                is_header_read: false,
                block: Vec::new(),
                block_position: 0,
            }),
        }
    }
}

/// Reads the stream format of snappy-java: a header of 16 bytes, then blocks of (int length, raw
/// snappy).
struct SnappyReader<R> {
    file: R,
    is_header_read: bool,
    /// The newest block, decompressed, and how many of its bytes were read.
    block: Vec<u8>,
    block_position: usize,
}

impl<R: Read> SnappyReader<R> {
    /// Reads the next block. Returns `false` at the end.
    fn next_block(&mut self) -> io::Result<bool> {
        if !self.is_header_read {
            let mut header = [0; SNAPPY_HEADER_BYTES];
            self.file.read_exact(&mut header)?;
            if !header.starts_with(&SNAPPY_MAGIC) {
                return Err(invalid_data_error("not a snappy stream"));
            }
            self.is_header_read = true;
        }
        let mut length = [0; 4];
        if self.file.read(&mut length[..1])? == 0 {
            return Ok(false);
        }
        self.file.read_exact(&mut length[1..])?;
        let length = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
        if length > SNAPPY_BLOCK_BYTES_MAX {
            return Err(invalid_data_error("a snappy block is too long"));
        }
        // Allocate only what was read, because a corrupt length could be huge.
        let mut compressed = Vec::new();
        let mut block = self.file.by_ref().take(length as u64);
        if block.read_to_end(&mut compressed)? < length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let decompressed = snap::raw::decompress_len(&compressed).map_err(io::Error::other)?;
        let most = compressed.len().saturating_mul(SNAPPY_RATIO_MAX);
        if decompressed > most.min(SNAPPY_BLOCK_BYTES_MAX) {
            return Err(invalid_data_error("a snappy block is too long"));
        }
        self.block = snap::raw::Decoder::new()
            .decompress_vec(&compressed)
            .map_err(io::Error::other)?;
        self.block_position = 0;
        Ok(true)
    }
}

fn invalid_data_error(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

impl<R: Read> Read for SnappyReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.block_position == self.block.len() {
            if !self.next_block()? {
                return Ok(0);
            }
        }
        let mut rest = self.block.get(self.block_position..).unwrap_or_default();
        let read = rest.read(buffer)?;
        self.block_position += read;
        Ok(read)
    }
}
