//! The files in `dataDir/version-2` that hold a server's [`HistoryStatus`]:
//!
//! - `clusterId` has a line with the id and the stage, a line for each entry of the lineage, and a
//!   line with the Adler-32 of the text before it. The stage is `unreplicated`, `established`, or
//!   the epoch of a proposal.
//!   A separate log directory has a copy of this file, because it can be another volume.
//! - `incomplete` exists while the server may lack transactions that it has acknowledged.

use std::path::Path;

use zk_proto::Zxid;
use zk_proto::quorum::{ClusterId, EpochStart, HistoryStage, HistoryStatus, HistoryTag, Lineage};

use crate::directories::DataDirectories;
use crate::error::IoContext;
use crate::fs::stream::{INITIAL_CHECKSUM, extend_checksum};
use crate::recovery::format_versions::FileFormat;
use crate::{EpochError, IoError, IoOp, OpenError, atomic, names};

pub(crate) const FORMAT: FileFormat = FileFormat {
    file_name: names::CLUSTER_ID_FILE,
    version: 1,
    find_unknown_version,
};

/// Only this many bytes are read. A valid file is shorter.
pub(crate) const TAG_FILE_BYTES_MAX: usize = 64 * (Lineage::ENTRIES_MAX + 1);

pub(crate) fn read_status(dirs: &DataDirectories) -> Result<HistoryStatus, EpochError> {
    let flag_file = dirs.snap_dir.join(names::INCOMPLETE_FILE);
    Ok(HistoryStatus {
        tag: read_tag(dirs)?,
        is_incomplete: dirs
            .fs
            .exists(&flag_file)
            .context(IoOp::Exists, &flag_file)?,
    })
}

pub(crate) fn read_tag(dirs: &DataDirectories) -> Result<Option<HistoryTag>, EpochError> {
    read_tag_in(dirs, &dirs.snap_dir)
}

fn read_tag_in(dirs: &DataDirectories, dir: &Path) -> Result<Option<HistoryTag>, EpochError> {
    let path = dir.join(names::CLUSTER_ID_FILE);
    let Some(content) = atomic::read_if_exists(&*dirs.fs, &path, TAG_FILE_BYTES_MAX)? else {
        return Ok(None);
    };
    let tag = parse_tag(&String::from_utf8_lossy(&content));
    tag.map(Some).ok_or(EpochError::BadClusterId { path })
}

pub(crate) fn write_tag(dirs: &DataDirectories, tag: &HistoryTag) -> Result<(), IoError> {
    let name = names::CLUSTER_ID_FILE;
    // The copy only shows the final id. Each election changes the tag, and waits for these syncs.
    let is_copy_outdated = dirs.log_dir != dirs.snap_dir
        && read_final_id(dirs, &dirs.log_dir) != tag.is_final().then_some(tag.id);
    // A crash must not leave two different ids.
    if is_copy_outdated && atomic::remove_if_exists(&*dirs.fs, &dirs.log_dir.join(name))? {
        dirs.sync_log_dir()?;
    }
    dirs.replace_file(&dirs.snap_dir, name, format_tag(tag).as_bytes())?;
    tag_log_dir(dirs, is_copy_outdated.then_some(tag))
}

/// The id in a snapshot directory, such as that of a quarantined copy. A corrupt id counts as none.
pub(crate) fn read_id(dirs: &DataDirectories, dir: &Path) -> Option<ClusterId> {
    Some(read_tag_in(dirs, dir).ok()??.id)
}

/// A corrupt id counts as none.
fn read_final_id(dirs: &DataDirectories, dir: &Path) -> Option<ClusterId> {
    let tag = read_tag_in(dirs, dir).ok()??;
    tag.is_final().then_some(tag.id)
}

pub(crate) fn remove_tag(dirs: &DataDirectories) -> Result<(), IoError> {
    for dir in [&dirs.log_dir, &dirs.snap_dir] {
        atomic::remove_if_exists(&*dirs.fs, &dir.join(names::CLUSTER_ID_FILE))?;
        dirs.sync_dir(dir)?;
    }
    Ok(())
}

/// Gives a separate log directory the tag of the snapshot directory.
pub(crate) fn tag_log_dir(dirs: &DataDirectories, tag: Option<&HistoryTag>) -> Result<(), IoError> {
    let Some(tag) = tag.filter(|_| dirs.log_dir != dirs.snap_dir) else {
        return Ok(());
    };
    let (name, text) = (names::CLUSTER_ID_FILE, format_tag(tag));
    dirs.replace_file(&dirs.log_dir, name, text.as_bytes())
}

/// Rejects a log directory of another history. A corrupt id proves nothing.
pub(crate) fn check_same_history(dirs: &DataDirectories) -> Result<(), OpenError> {
    if dirs.log_dir != dirs.snap_dir
        && let Some(data_id) = read_final_id(dirs, &dirs.snap_dir)
        && read_final_id(dirs, &dirs.log_dir).is_some_and(|log_id| log_id != data_id)
    {
        return Err(OpenError::MixedHistories {
            snap_dir: dirs.snap_dir.clone(),
            log_dir: dirs.log_dir.clone(),
        });
    }
    Ok(())
}

pub(crate) fn mark_incomplete(dirs: &DataDirectories) -> Result<(), IoError> {
    dirs.replace_file(&dirs.snap_dir, names::INCOMPLETE_FILE, b"")
}

pub(crate) fn mark_complete(dirs: &DataDirectories) -> Result<(), IoError> {
    if atomic::remove_if_exists(&*dirs.fs, &dirs.snap_dir.join(names::INCOMPLETE_FILE))? {
        dirs.sync_dir(&dirs.snap_dir)?;
    }
    Ok(())
}

/// The version of a file whose last line has the checksum of the others, although they are no tag.
/// Each version after the first begins with the line `version N`.
fn find_unknown_version(content: &[u8]) -> Option<i32> {
    let text = String::from_utf8_lossy(content);
    let (lines, _checksum) = text.trim_end().rsplit_once('\n')?;
    let is_unknown = append_checksum(&format!("{lines}\n")) == text && parse_tag(&text).is_none();
    let number = text.lines().next()?.strip_prefix("version ");
    let version = number.and_then(|number| number.parse().ok());
    is_unknown.then_some(version.unwrap_or(1))
}

fn format_tag(HistoryTag { id, stage, lineage }: &HistoryTag) -> String {
    let mut text = match stage {
        HistoryStage::Proposed(epoch) => format!("{id} {epoch}\n"),
        HistoryStage::Unreplicated => format!("{id} unreplicated\n"),
        HistoryStage::Established => format!("{id} established\n"),
    };
    for start in lineage.entries() {
        let previous = start.previous_zxid.0;
        text += &format!("{} {previous:x} {:016x}\n", start.epoch, start.nonce);
    }
    append_checksum(&text)
}

fn append_checksum(text: &str) -> String {
    let checksum = extend_checksum(INITIAL_CHECKSUM, text.as_bytes());
    format!("{text}{checksum:08x}\n")
}

fn parse_tag(text: &str) -> Option<HistoryTag> {
    let mut lines = text.lines();
    let (id, stage) = lines.next()?.split_once(' ')?;
    let _checksum = lines.next_back()?;
    let tag = HistoryTag {
        id: id.parse().ok()?,
        stage: match stage {
            "unreplicated" => HistoryStage::Unreplicated,
            "established" => HistoryStage::Established,
            epoch => HistoryStage::Proposed(epoch.parse().ok()?),
        },
        lineage: Lineage::new(lines.map(parse_epoch_start).collect::<Option<_>>()?)?,
    };
    (format_tag(&tag) == text).then_some(tag)
}

fn parse_epoch_start(line: &str) -> Option<EpochStart> {
    let mut words = line.split(' ');
    Some(EpochStart {
        epoch: words.next()?.parse().ok()?,
        previous_zxid: Zxid(u64::from_str_radix(words.next()?, 16).ok()?.cast_signed()),
        nonce: u64::from_str_radix(words.next()?, 16).ok()?,
    })
}

#[cfg(test)]
mod tests {
    use zk_proto::quorum::ClusterId;

    use super::*;

    #[test]
    fn a_tag_reads_back_and_every_flipped_bit_is_detected() {
        use HistoryStage::{Established, Proposed, Unreplicated};
        for stage in [Proposed(u32::MAX), Unreplicated, Established] {
            let mut tag = HistoryTag::new(ClusterId(0xabc << 70), stage);
            tag.lineage = tag.lineage.continued_by(EpochStart {
                epoch: u32::MAX,
                previous_zxid: Zxid(-1),
                nonce: u64::MAX,
            });
            let text = format_tag(&tag);
            assert!(text.len() < TAG_FILE_BYTES_MAX / Lineage::ENTRIES_MAX * 2);
            assert_eq!(parse_tag(&text), Some(tag));
            for bit in 0..text.len() * 8 {
                let mut corrupt = text.clone().into_bytes();
                corrupt[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(parse_tag(&String::from_utf8_lossy(&corrupt)), None);
                assert_eq!(find_unknown_version(&corrupt), None);
            }
        }
    }

    #[test]
    fn each_stage_matches_its_golden_file() {
        for (name, stage) in [
            ("proposed", HistoryStage::Proposed(3)),
            ("unreplicated", HistoryStage::Unreplicated),
            ("established", HistoryStage::Established),
        ] {
            let mut tag = HistoryTag::new(ClusterId(0xabc << 70), stage);
            tag.lineage = tag.lineage.continued_by(EpochStart {
                epoch: 26,
                previous_zxid: Zxid(0x19_0000_000b),
                nonce: 0x21,
            });
            FORMAT.assert_golden(name, format_tag(&tag).as_bytes());
        }
    }
}
