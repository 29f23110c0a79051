//! `zk files snapshot-diff`: compares the znodes of two snapshots. Apache's `zkSnapshotComparer.sh`
//! compares the sizes of subtrees. This command also compares data, ACLs and Stats.

use std::io::{self, Write};
use std::path::PathBuf;

use clap::Args;
use serde::Serialize;
use serde_json::json;

use super::tree_summary::{NodeSummary, SubtreeSize, depth_of, read_tree_summary};
use crate::error::Result;
use crate::output::{Printable, Printer, TextOrJson};

/// Options of `snapshot-diff`.
#[derive(Debug, Args)]
pub(crate) struct SnapshotDiffArgs {
    /// Print only subtrees that have grown or shrunk by more than this many bytes, or by --nodes
    #[arg(short, long, value_name = "N")]
    bytes: Option<u64>,
    /// Print only subtrees that have grown or shrunk by more than this many znodes, or by --bytes
    #[arg(short, long, value_name = "N")]
    nodes: Option<u64>,
    /// Print only znodes at most this many levels below the root
    #[arg(long, value_name = "N")]
    depth: Option<usize>,
    /// The older snapshot
    old: PathBuf,
    /// The newer snapshot
    new: PathBuf,
}

impl SnapshotDiffArgs {
    fn is_selected(&self, difference: &NodeDifference<'_>) -> bool {
        let exceeds =
            |growth: i64, max: Option<u64>| max.is_some_and(|max| growth.unsigned_abs() > max);
        let is_large = self.bytes.or(self.nodes).is_none()
            || exceeds(difference.growth.data_bytes, self.bytes)
            || exceeds(difference.growth.znodes, self.nodes);
        is_large
            && self
                .depth
                .is_none_or(|max| depth_of(difference.path) <= max)
    }
}

/// Prints the selected differences, parents before their children, and then counts all of them.
pub(crate) fn print(args: &SnapshotDiffArgs, out: Printer) -> Result {
    let (old, new) = (read_tree_summary(&args.old)?, read_tree_summary(&args.new)?);
    let added_paths = new.keys().filter(|path| !old.contains_key(*path));
    let mut differences: Vec<_> = old
        .keys()
        .chain(added_paths)
        .filter_map(|path| NodeDifference::between(path, old.get(path), new.get(path)))
        .collect();
    differences.sort_by(|a, b| a.path.split('/').cmp(b.path.split('/')));
    for difference in differences
        .iter()
        .filter(|difference| args.is_selected(difference))
    {
        out.print(difference)?;
    }
    let count = |change| {
        differences
            .iter()
            .filter(|difference| difference.changes == [change])
            .count()
    };
    let (added, removed) = (count("added"), count("removed"));
    let changed = differences.len() - added - removed - count("below");
    Ok(out.print(&TextOrJson {
        json: json!({ "added": added, "removed": removed, "changed": changed }),
        text: format!("{added} znodes added, {removed} removed, {changed} changed"),
    })?)
}

#[derive(Debug, Serialize)]
struct NodeDifference<'a> {
    path: &'a str,
    /// `added`, `removed`, or some of `data`, `acl` and `stat`. `below` means that only the size of
    /// the subtree differs.
    changes: Vec<&'static str>,
    growth: SubtreeSize,
}

impl<'a> NodeDifference<'a> {
    fn between(
        path: &'a str,
        old: Option<&NodeSummary>,
        new: Option<&NodeSummary>,
    ) -> Option<Self> {
        let [before, after] =
            [old, new].map(|node| node.map(|node| node.subtree).unwrap_or_default());
        let mut changes = match (old, new) {
            (None, _) => vec!["added"],
            (_, None) => vec!["removed"],
            (Some(old), Some(new)) => {
                let changes = [
                    (old.data_hash != new.data_hash).then_some("data"),
                    (old.acl_hash != new.acl_hash).then_some("acl"),
                    (old.stat != new.stat).then_some("stat"),
                ];
                changes.into_iter().flatten().collect()
            }
        };
        if changes.is_empty() && before != after {
            changes.push("below");
        }
        let growth = SubtreeSize {
            znodes: after.znodes - before.znodes,
            data_bytes: after.data_bytes - before.data_bytes,
        };
        (!changes.is_empty()).then_some(Self {
            path,
            changes,
            growth,
        })
    }
}

impl Printable for NodeDifference<'_> {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        let SubtreeSize { znodes, data_bytes } = self.growth;
        let (changes, path) = (self.changes.join(","), self.path);
        writeln!(
            out,
            "{changes:13} {znodes:>+9} znodes {data_bytes:>+12} bytes  {path}"
        )
    }
}
