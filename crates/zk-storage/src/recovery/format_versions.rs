//! Refuses the files of a later release, before anything takes them for corrupt ones.
//!
//! Each of our formats has a checksum that all versions keep in its place. So a file is from a
//! later release if its checksum matches, and its content is unknown. The version of `flushed`
//! also stands for the files that have no version of their own.
//!
//! The decoder of each format reads all earlier versions. `tests/golden/formats` has their files.

use crate::directories::DataDirectories;
use crate::log::mark_slot;
use crate::replication::history_files;
use crate::{OpenError, atomic, intent};

/// Only this many bytes of a file are read. Each of these files is much shorter.
const FILE_BYTES_MAX: usize = 16 << 20;

const FORMATS: [FileFormat; 3] = [mark_slot::FORMAT, history_files::FORMAT, intent::FORMAT];

/// One of our formats that has a version.
#[derive(Debug)]
pub(crate) struct FileFormat {
    pub(crate) file_name: &'static str,
    /// The version that this release writes. Each change of the layout raises it.
    pub(crate) version: i32,
    /// Returns the version of a file whose content is intact, but unknown.
    pub(crate) find_unknown_version: fn(&[u8]) -> Option<i32>,
}

pub(crate) fn check_formats(dirs: &DataDirectories) -> Result<(), OpenError> {
    for dir in [&dirs.snap_dir, &dirs.log_dir] {
        for format in FORMATS {
            let path = dir.join(format.file_name);
            // Recovery reads the file again, and decides what an error of the disk means.
            if let Ok(Some(content)) = atomic::read_if_exists(&*dirs.fs, &path, FILE_BYTES_MAX)
                && let Some(seen) = (format.find_unknown_version)(&content)
            {
                return Err(OpenError::UnknownFormat {
                    path,
                    seen,
                    expected: format.version,
                });
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use zk_proto::Zxid;

    use super::*;
    use crate::quarantine::CopyId;
    use crate::{QuarantineKind, names};

    const GOLDEN_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/formats");

    impl FileFormat {
        #[expect(clippy::disallowed_methods, reason = "it reads a golden file")]
        pub(crate) fn read_golden(&self, version: i32, name: &str) -> Vec<u8> {
            let path = format!("{GOLDEN_DIR}/{}-{version}/{name}", self.file_name);
            std::fs::read(&path).expect(&path)
        }

        /// Compares `content` with the golden file `name` of the present version.
        pub(crate) fn assert_golden(&self, name: &str, content: &[u8]) {
            let golden = self.read_golden(self.version, name);
            assert_eq!(
                content.escape_ascii().to_string(),
                golden.escape_ascii().to_string(),
                "{name} differs: raise the version, and add golden files for the next version"
            );
        }
    }

    #[test]
    fn the_names_of_our_files_match_their_golden_file() {
        let mut lines = Vec::from(
            [
                names::FLUSHED_MARK_FILE,
                names::INTENT_FILE,
                names::CLUSTER_ID_FILE,
                names::INCOMPLETE_FILE,
                names::SEPARATE_LOGS_FILE,
                names::NEXT_LOG_FILE,
                names::LOCK_FILE,
            ]
            .map(String::from),
        );
        lines.push(names::partial_snapshot_name(Zxid(0x1a)));
        lines.push(names::removed_file_name(Path::new("log.1a")));
        lines.push(names::temporary_file_name(names::INTENT_FILE));
        // An intent stores the number of a kind, so each copy has that number here.
        lines.extend(QuarantineKind::ALL.map(|kind| {
            let number = kind as u32;
            let root = CopyId { number, kind }.root_in(Path::new(""));
            root.display().to_string()
        }));
        let text = lines.join("\n") + "\n";
        mark_slot::FORMAT.assert_golden("names.txt", text.as_bytes());
    }
}
