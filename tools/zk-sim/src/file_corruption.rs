//! The ways in which a disk or a file system corrupts one file.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use zk_storage::SECTOR_BYTES;
use zk_storage::memory::MemoryFileSystem;

/// The `dataDir` of every server.
pub(crate) const DATA_DIR: &str = "/data";
/// The directory with the files that a server uses.
pub(crate) const VERSION_DIR: &str = "/data/version-2";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileCorruption {
    FlippedBit,
    ZeroedSector,
    UnreadableSector,
    Shortened,
    Emptied,
    Extended,
    Missing,
}

impl FileCorruption {
    pub(crate) const ALL: [Self; 7] = [
        Self::FlippedBit,
        Self::ZeroedSector,
        Self::UnreadableSector,
        Self::Shortened,
        Self::Emptied,
        Self::Extended,
        Self::Missing,
    ];

    /// Corrupts a file durably, at a bit below [`used_bits`].
    ///
    /// The epoch files have Apache's format, without a checksum. No server can detect that one
    /// number has become another, so corruption of these files never leaves a number.
    pub(crate) fn apply(self, disk: &MemoryFileSystem, path: &Path, bit: usize) {
        let mut content = disk.content(path).expect("the file exists");
        let (byte, sector) = (bit / 8, bit / 8 / SECTOR_BYTES);
        let is_epoch = file_name(path).ends_with("Epoch");
        match self {
            Self::FlippedBit if is_epoch => return assert!(disk.flip_bit(path, bit | 6)),
            Self::FlippedBit => return assert!(disk.flip_bit(path, bit)),
            Self::UnreadableSector => return assert!(disk.lose_sector(path, sector)),
            Self::Missing => return disk.lose_file(path),
            Self::ZeroedSector => {
                let bytes = content.chunks_mut(SECTOR_BYTES).nth(sector);
                bytes.expect("the file has the bit").fill(0);
            }
            Self::Shortened if !is_epoch => content.truncate(byte),
            Self::Shortened | Self::Emptied => content.clear(),
            Self::Extended => content.extend([0xa5; SECTOR_BYTES]),
        }
        disk.put_file(path, &content);
    }
}

/// The files with content that a server uses. Quarantined copies are not among them.
pub(crate) fn data_files(disk: &MemoryFileSystem) -> Vec<PathBuf> {
    let mut paths = disk.paths();
    paths.retain(|path| path.parent() == Some(Path::new(VERSION_DIR)) && used_bits(disk, path) > 0);
    paths
}

/// The length of a file without the space that was allocated in advance.
pub(crate) fn used_bits(disk: &MemoryFileSystem, path: &Path) -> usize {
    let content = disk.content(path).unwrap_or_default();
    let last = content.iter().rposition(|&byte| byte != 0);
    last.map_or(0, |last| (last + 1) * 8)
}

/// The name of a file without its zxid, for example `log`.
pub(crate) fn file_kind(path: &Path) -> &str {
    file_name(path).split('.').next().unwrap_or_default()
}

/// The zxid in the name of a log or a snapshot.
pub(crate) fn zxid_in_name(path: &Path) -> Option<zk_proto::Zxid> {
    let ("log" | "snapshot", hex) = file_name(path).split_once('.')? else {
        return None;
    };
    i64::from_str_radix(hex, 16).ok().map(zk_proto::Zxid)
}

pub(crate) fn file_name(path: &Path) -> &str {
    let name = path.file_name().and_then(|name| name.to_str());
    name.expect("servers give their files plain names")
}

/// Whether a purge would delete this log or snapshot. A server on a full disk may delete such a
/// file, also before it has noticed corruption.
pub(crate) fn is_purgeable(disk: &MemoryFileSystem, file: &Path) -> bool {
    /// The default of `autopurge.snapRetainCount`.
    const RETAINED_SNAPSHOTS: usize = 3;
    let mut paths = disk.paths();
    paths.retain(|path| path.parent() == Some(Path::new(VERSION_DIR)));
    let zxids = |kind| -> BTreeSet<_> {
        let files = paths.iter().filter(|path| file_kind(path) == kind);
        files.filter_map(|path| zxid_in_name(path)).collect()
    };
    let snapshot = zxids("snapshot")
        .into_iter()
        .nth_back(RETAINED_SNAPSHOTS - 1);
    let oldest_kept = match file_kind(file) {
        "log" => snapshot.and_then(|zxid| zxids("log").range(..=zxid.next()).next_back().copied()),
        _ => snapshot,
    };
    zxid_in_name(file) < oldest_kept
}
