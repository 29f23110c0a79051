//! Prints and verifies files of servers.

mod diff;
mod largest;
mod snapshot;
mod tree_summary;
mod txnlog;

use std::path::Path;

use zk_storage::IoError;

pub(crate) use diff::{SnapshotDiffArgs, print as snapshot_diff};
pub(crate) use largest::{SnapshotTopArgs, print as snapshot_top};
pub(crate) use snapshot::{SnapshotArgs, print as snapshot};
pub(crate) use txnlog::{TxnlogArgs, print as txnlog};

use crate::error::CliError;

/// Returns the error for a file that cannot be read. The error contains the path.
#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
fn unreadable_file_error(error: IoError) -> CliError {
    CliError::InvalidData(error.to_string())
}

/// Returns the error for a corrupt file.
fn corrupt_file_error(file: &Path, what: impl std::fmt::Display) -> CliError {
    CliError::InvalidData(format!("{}: {what}", file.display()))
}
