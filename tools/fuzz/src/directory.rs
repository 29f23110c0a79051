//! Creates data directories from the bytes of the fuzzer.
//!
//! ```text
//! directory = file*
//! file      = byte kind, short epoch, short counter, 3 bytes length, content
//! kind      = number of a name, plus 0x80 if the checksums in the content must be corrected
//! ```
//!
//! With 0x80, the checksums are corrected. A fuzzer cannot guess a checksum, so otherwise
//! it would never reach the code that runs after a checksum was accepted.
//! `tools/fuzz/make_corpus.py` writes the same format.

use std::path::{Path, PathBuf};

use simd_adler32::adler32;
use zk_proto::Zxid;
use zk_storage::memory::MemoryFileSystem;

use crate::FuzzInput;

/// The directory of logs and snapshots.
pub const DATA_DIR: &str = "/data/version-2";

const FIX_CHECKSUMS_FLAG: u8 = 0x80;
/// Twice the highest compression ratio of deflate. The ratio of snappy is lower.
const COMPRESSION_RATIO_MAX: usize = 2 * 1032;
/// The length of a checksum of 8 bytes and of the string "/".
const CHECKSUM_SEAL_BYTES: usize = 13;
const TERMINATOR: [u8; 5] = [0, 0, 0, 1, b'/'];
const SECTOR_BYTES: usize = 512;

/// A disk that contains files.
#[derive(Debug)]
pub struct FuzzedDataDir {
    /// The disk.
    pub disk: MemoryFileSystem,
    /// The highest total length of the content after decompression.
    pub bytes_max: usize,
}

impl FuzzedDataDir {
    /// Reads the format above. All inputs are valid.
    #[must_use]
    pub fn new(input: &[u8]) -> Self {
        let (disk, mut bytes_max) = (MemoryFileSystem::new(), 0);
        let mut choices = FuzzInput(input);
        while !choices.is_empty() {
            let kind = choices.next_u8();
            let zxid = zxid(u32::from(choices.next_u16()), u32::from(choices.next_u16()));
            let length = usize::from(choices.next_u8()) << 16 | usize::from(choices.next_u16());
            let mut content = choices.next_bytes(length).to_vec();
            if kind & FIX_CHECKSUMS_FLAG != 0 {
                fix_checksums(kind & !FIX_CHECKSUMS_FLAG, &mut content);
            }
            let is_compressed = matches!(kind & !FIX_CHECKSUMS_FLAG, 2 | 3);
            bytes_max += content.len()
                * if is_compressed {
                    COMPRESSION_RATIO_MAX
                } else {
                    1
                };
            disk.put_file(&file_path(kind & !FIX_CHECKSUMS_FLAG, zxid), &content);
        }
        Self { disk, bytes_max }
    }

    /// All files with their content.
    #[must_use]
    pub fn files(&self) -> Vec<(PathBuf, Vec<u8>)> {
        let paths = self.disk.paths().into_iter();
        paths
            .map(|path| {
                (
                    path.clone(),
                    self.disk.content(&path).expect("it is listed"),
                )
            })
            .collect()
    }
}

fn zxid(epoch: u32, counter: u32) -> Zxid {
    Zxid(i64::from(epoch) << 32 | i64::from(counter))
}

fn file_path(kind: u8, zxid: Zxid) -> PathBuf {
    let name = match kind {
        0 => format!("log.{:x}", zxid.0),
        1 => format!("snapshot.{:x}", zxid.0),
        2 => format!("snapshot.{:x}.gz", zxid.0),
        3 => format!("snapshot.{:x}.snappy", zxid.0),
        4 => "flushed".to_owned(),
        5 => "intent".to_owned(),
        6 => format!("partial.snapshot.{:x}", zxid.0),
        7 => "acceptedEpoch".to_owned(),
        8 => "currentEpoch".to_owned(),
        9 => return "/data/initialize".into(),
        10 => format!("log.{:X}0", zxid.0),
        11 => "intent.tmp".to_owned(),
        _ => format!("other.{kind:x}"),
    };
    Path::new(DATA_DIR).join(name)
}

fn fix_checksums(kind: u8, content: &mut [u8]) {
    match kind {
        0 => fix_log_checksums(content),
        1 | 6 => fix_snapshot_checksums(content),
        4 => content
            .chunks_mut(SECTOR_BYTES)
            .for_each(|slot| write_checksum_at(slot, 40)),
        5 => write_checksum_at(content, content.len().saturating_sub(8)),
        _ => {}
    }
}

/// Writes the checksum of the first `length` bytes after these bytes.
fn write_checksum_at(content: &mut [u8], length: usize) {
    if let Some((before, after)) = content.split_at_mut_checked(length)
        && let Some(target) = after.first_chunk_mut()
    {
        *target = u64::from(adler32(&&*before)).to_be_bytes();
    }
}

/// Corrects the checksums of the entries, from the first one to the last one with a valid length.
fn fix_log_checksums(content: &mut [u8]) {
    let mut rest = content.get_mut(16..).unwrap_or_default();
    while let Some((frame, after)) = rest.split_first_chunk_mut::<12>() {
        let [sum @ .., l0, l1, l2, l3] = frame;
        let length = i32::from_be_bytes([*l0, *l1, *l2, *l3]);
        let Ok(length @ 1..) = usize::try_from(length) else {
            return;
        };
        let Some((entry, next)) = after.split_at_mut_checked(length + 1) else {
            return;
        };
        let (end, body) = entry.split_last_mut().expect("it is not empty");
        *end = b'B';
        *sum = u64::from(adler32(&&*body)).to_be_bytes();
        rest = next;
    }
}

/// Corrects the seals at the end of a snapshot. One follows the body, one the digest and one the
/// zxid.
fn fix_snapshot_checksums(content: &mut [u8]) {
    let mut end = content.len();
    let mut seals = Vec::new();
    for section in [Some(8), Some(20), None] {
        let ends_here = |end: usize| {
            content
                .get(..end)
                .is_some_and(|left| left.ends_with(&TERMINATOR))
        };
        let Some(before) = end.checked_sub(CHECKSUM_SEAL_BYTES) else {
            break;
        };
        match section {
            Some(bytes) => {
                if let Some(earlier) = before.checked_sub(bytes).filter(|&at| ends_here(at)) {
                    seals.push(before);
                    end = earlier;
                }
            }
            None => seals.push(before),
        }
    }
    for at in seals.into_iter().rev() {
        write_checksum_at(content, at);
    }
}

/// Returns a snapshot file with this body. The body includes the header and ends with the path "/".
#[must_use]
pub fn snapshot_with_checksum(mut body: Vec<u8>) -> Vec<u8> {
    body.extend_from_slice(&u64::from(adler32(&&body[..])).to_be_bytes());
    body.extend_from_slice(&TERMINATOR);
    body
}
