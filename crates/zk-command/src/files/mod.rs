//! `zk files`: the tools for a server's data files.

mod deletion_search;
mod diff;
mod largest;
mod purge;
mod quarantine;
mod restore_points;
mod snapshot;
mod tree_summary;
mod txnlog;

use std::path::Path;

use clap::Subcommand;
use zk_storage::IoError;

use crate::error::{CliError, Result};
use crate::output::Printer;
use diff::SnapshotDiffArgs;
use largest::SnapshotTopArgs;
use purge::PurgeArgs;
use quarantine::QuarantineVerb;
use restore_points::RestorePointsArgs;
use snapshot::SnapshotArgs;
use txnlog::TxnlogArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum FilesVerb {
    /// Print the earlier states that the files of a server can rebuild, or who deleted a znode
    RestorePoints(RestorePointsArgs),
    /// Print a transaction log file and check it for corruption
    Txnlog(TxnlogArgs),
    /// List, show or remove the data that a server has quarantined
    #[command(subcommand)]
    Quarantine(QuarantineVerb),
    /// Print a snapshot file and check it for corruption
    Snapshot(SnapshotArgs),
    /// Compare the znodes of two snapshot files
    SnapshotDiff(SnapshotDiffArgs),
    /// Print the largest subtrees of a snapshot file
    SnapshotTop(SnapshotTopArgs),
    /// Remove old snapshots and logs. The server can keep running
    Purge(PurgeArgs),
}

pub(crate) fn run(verb: &FilesVerb, out: Printer) -> Result {
    match verb {
        FilesVerb::RestorePoints(args) => restore_points::run(args, out),
        FilesVerb::Txnlog(args) => txnlog::print(args, out),
        FilesVerb::Quarantine(verb) => quarantine::run(verb, out),
        FilesVerb::Snapshot(args) => snapshot::print(args, out),
        FilesVerb::SnapshotDiff(args) => diff::print(args, out),
        FilesVerb::SnapshotTop(args) => largest::print(args, out),
        FilesVerb::Purge(args) => purge::run(args, out),
    }
}

/// Returns the error for a file that cannot be read. The error contains the path.
#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
fn unreadable_file_error(error: IoError) -> CliError {
    CliError::InvalidData(error.to_string())
}

/// Returns the error for a corrupt file.
fn corrupt_file_error(file: &Path, what: impl std::fmt::Display) -> CliError {
    CliError::InvalidData(format!("{}: {what}", file.display()))
}
