//! The limit of open files of this process.

use tracing::warn;

/// Raises the soft limit of open files to the maximum that the system allows, as Java does. Each
/// connection needs one file, and the default of macOS is 256. A failure is logged as a warning.
pub fn raise_file_limit() {
    if let Err(error) = rlimit::increase_nofile_limit(u64::MAX) {
        warn!(%error, "cannot raise the limit of open files");
    }
}
