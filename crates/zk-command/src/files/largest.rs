//! `zk files snapshot-top`: prints the largest subtrees of a snapshot. Apache's
//! `zkSnapshotRecursiveSummaryToolkit.sh` answers the same question.

use std::cmp::Reverse;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use serde_json::json;

use super::tree_summary::{SubtreeSize, depth_of, read_tree_summary};
use crate::error::{CliError, Result};
use crate::output::{Printer, TextOrJson};
use crate::parse::parse_znode_path;

/// Options of `snapshot-top`.
#[derive(Debug, Args)]
pub(crate) struct SnapshotTopArgs {
    /// The size by which to sort
    #[arg(long, default_value = "bytes")]
    by: SizeUnit,
    /// How many subtrees to print
    #[arg(long, default_value = "20", value_name = "N")]
    limit: usize,
    /// Print only subtrees at most this many levels below PATH
    #[arg(long, value_name = "N")]
    depth: Option<usize>,
    /// The file, such as version-2/snapshot.0
    file: PathBuf,
    /// The znode at which to start
    #[arg(default_value = "/", value_parser = parse_znode_path)]
    path: String,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum SizeUnit {
    Bytes,
    Znodes,
}

/// Prints one line for each subtree, the largest first.
pub(crate) fn print(args: &SnapshotTopArgs, out: Printer) -> Result {
    let tree = read_tree_summary(&args.file)?;
    if !tree.contains_key(&args.path) {
        let message = format!("{} has no znode {}", args.file.display(), args.path);
        return Err(CliError::InvalidData(message));
    }
    let is_selected = |path: &str| {
        let below = path.strip_prefix(args.path.trim_end_matches('/'));
        let below = below.filter(|below| below.is_empty() || below.starts_with('/'));
        below.is_some_and(|below| args.depth.is_none_or(|max| depth_of(below) <= max))
    };
    let mut subtrees: Vec<_> = tree.iter().filter(|(path, _)| is_selected(path)).collect();
    subtrees.sort_by_key(|(_, node)| match args.by {
        SizeUnit::Bytes => Reverse(node.subtree.data_bytes),
        SizeUnit::Znodes => Reverse(node.subtree.znodes),
    });
    for (path, node) in subtrees.into_iter().take(args.limit) {
        let SubtreeSize { znodes, data_bytes } = node.subtree;
        out.print(&TextOrJson {
            json: json!({ "path": path, "znodes": znodes, "data_bytes": data_bytes }),
            text: format!("{znodes:>9} znodes {data_bytes:>12} bytes  {path}"),
        })?;
    }
    Ok(())
}
