//! Writes subtrees as [JSON lines](mod@line), which `zk load` reads.
//!
//! Clients change the tree while a dump reads it, so one walk can miss a znode that moves. The dump
//! therefore walks again, and reads the znodes that have changed, until a [pass] finds no change.
//! All znodes then had their recorded state at the same time: between the last two passes. Until
//! then, the lines wait in a [spool].

mod line;
mod pass;
mod spool;

use zk_client::Handle;
use zk_proto::path::parent_of;

use super::partial_walk::SkippedNodes;
use crate::error::{Result, print_notice};
use crate::output::Printer;
pub(crate) use line::{DumpLine, NodeKind, UNKNOWN_SESSION};
use pass::SubtreeCopy;
use spool::{IndexReader, LineSpool};

/// The parent of the servers' own znodes. A dump contains them only on request.
pub(crate) const SYSTEM_PATH: &str = "/zookeeper";
/// The znodes that every ensemble has. `load` does not change them.
pub(crate) const BUILT_IN_PATHS: [&str; 3] = [SYSTEM_PATH, "/zookeeper/config", "/zookeeper/quota"];

/// A dump walks through the subtree at most this often.
const PASSES_MAX: usize = 5;

/// A znode that cannot be copied is left out with its descendants, so that `load` accepts the rest.
pub(super) async fn dump(zk: &Handle, out: Printer, top: &str) -> Result {
    let mut copy = SubtreeCopy::new(zk, top, SkippedNodes::new(out));
    let mut is_settled = false;
    for _ in 0..PASSES_MAX {
        is_settled = copy.run_pass().await?;
        if is_settled {
            break;
        }
    }
    print_lines(copy.index.into_reader()?, &mut copy.lines, top, is_settled)?;
    if !is_settled {
        let warning = format_args!(
            "warning: {top} kept changing during {PASSES_MAX} passes, so the dump has all znodes \
             that zk saw, and not the state of one moment: a znode that moved can be missing or \
             come twice, and a deleted one can remain; for an exact copy, run zk backup"
        );
        print_notice(out.is_json(), warning);
    }
    if copy.has_unknown_kinds {
        let warning = format_args!(
            "warning: this server does not report containers and TTLs, so the dump has such znodes \
             as persistent ones; to keep them, run zk files snapshot --json on a snapshot"
        );
        print_notice(out.is_json(), warning);
    }
    copy.skipped.finish()
}

/// Prints the znodes whose parent can be loaded. If the tree has not settled, a znode that is gone
/// may have moved to a place that the walk had passed, so its line stays.
fn print_lines(
    mut index: IndexReader,
    lines: &mut LineSpool,
    top: &str,
    is_settled: bool,
) -> Result {
    // The printed znodes that can still get children, from the top downwards.
    let mut parents: Vec<String> = Vec::new();
    while let Some(entry) = index.next()? {
        let Some(span) = entry.line.filter(|_| !(is_settled && entry.is_gone)) else {
            continue;
        };
        if entry.path != top {
            let parent = parent_of(&entry.path);
            let Some(level) = parents.iter().rposition(|path| path == parent) else {
                continue;
            };
            parents.truncate(level + 1);
        }
        // The format is always JSON, because `load` reads it.
        Printer::new(true).print(&lines.read(span)?)?;
        if !entry.is_ephemeral {
            parents.push(entry.path);
        }
    }
    Ok(())
}
