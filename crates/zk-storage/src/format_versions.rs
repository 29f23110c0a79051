//! Recognizes the files of a later release, before anything takes them for corrupt ones.
//!
//! Each of our formats has a checksum that later versions keep in its place. So a file is from a
//! later release if its checksum matches, and its content is unknown.

use crate::directories::DataDirectories;
use crate::log::flushed_mark;
use crate::{OpenError, atomic, history_files, intent, names};

/// Only this many bytes of a file are read. Each of these files is much shorter.
const FILE_BYTES_MAX: usize = 16 << 20;

/// Whether the content of a file is intact, but has an unknown format.
type IsLaterFormat = fn(&[u8]) -> bool;

const FORMATS: [(&str, IsLaterFormat); 3] = [
    (names::FLUSHED_MARK_FILE, flushed_mark::is_later_format),
    (names::CLUSTER_ID_FILE, history_files::is_later_format),
    (names::INTENT_FILE, intent::is_later_format),
];

pub(crate) fn check_formats(dirs: &DataDirectories) -> Result<(), OpenError> {
    for dir in [&dirs.snap_dir, &dirs.log_dir] {
        for (name, is_later_format) in FORMATS {
            let path = dir.join(name);
            // Recovery reads the file again, and decides what an error of the disk means.
            if let Ok(Some(content)) = atomic::read_if_exists(&*dirs.fs, &path, FILE_BYTES_MAX)
                && is_later_format(&content)
            {
                return Err(OpenError::LaterRelease { path });
            }
        }
    }
    Ok(())
}
