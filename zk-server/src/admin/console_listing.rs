//! Lists many small directories for the web console in one query of the core.

use zk_console::DirectoryListing;
use zk_proto::path::join;
use zk_proto::{EphemeralOwner, SessionId};
use zk_server_core::Core;
use zk_server_core::tree::Tree;

/// The memory of the names and paths that one query copies. The core serves no client meanwhile.
const LISTED_BYTES_MAX: usize = 256 << 10;
/// The memory for one name or path, without its text.
const TEXT_OVERHEAD_BYTES: usize = 48;

/// See [`zk_console::HostServer::list_subtrees`].
pub(super) fn list_subtrees(
    core: &Core,
    session: SessionId,
    tops: Vec<String>,
) -> Vec<DirectoryListing> {
    let Some(may_read) = core.read_permission_check(session) else {
        return Vec::new();
    };
    let mut budget = ByteBudget(LISTED_BYTES_MAX);
    let mut listings = Vec::new();
    // The next path is the last one.
    let mut paths = tops;
    paths.reverse();
    while let Some(path) = paths.pop()
        && let Some(node) = core.tree().get(&path)
        && budget.spend(path.len()).is_some()
    {
        if !may_read(node) {
            listings.push(DirectoryListing::hidden(path));
            continue;
        }
        let Some(mut listing) = list_directory(core.tree(), path, &mut budget) else {
            break;
        };
        if listing.below > listing.names.len() {
            // The paths of the children repeat the path of their parent.
            let prefix_bytes = listing.path.len().saturating_mul(listing.names.len());
            if budget.spend(prefix_bytes).is_none() {
                listings.push(listing);
                break;
            }
            listing.names.sort_unstable();
            let names = listing.names.iter().rev();
            paths.extend(names.map(|name| join(&listing.path, name)));
        }
        listings.push(listing);
    }
    listings
}

/// Returns `None` if the names exceed the budget.
fn list_directory(tree: &Tree, path: String, budget: &mut ByteBudget) -> Option<DirectoryListing> {
    let node = tree.get(&path)?;
    let mut names = Vec::new();
    for name in node.children() {
        budget.spend(name.len())?;
        names.push(name.to_owned());
    }
    let mut owners = node.child_nodes().map(|child| child.owner());
    Some(DirectoryListing {
        below: tree.descendant_count(&path)?,
        has_ephemeral_child: owners.any(|owner| matches!(owner, EphemeralOwner::Session(_))),
        is_hidden: false,
        path,
        names,
    })
}

/// The bytes that a query may still copy.
struct ByteBudget(usize);

impl ByteBudget {
    /// Counts a text of this length. Returns `None` if it does not fit.
    fn spend(&mut self, text_bytes: usize) -> Option<()> {
        self.0 = self
            .0
            .checked_sub(text_bytes)?
            .checked_sub(TEXT_OVERHEAD_BYTES)?;
        Some(())
    }
}
