//! The access to the tree. The console reads in bounded memory, and `zk` reads everything.

use zk_client::{ErrorKind, Result};
use zk_recipes::__private::{ChildList, ChildLister, is_reserved_name};

/// A handle with a way to list children, and with limits.
pub trait TreeReader: ChildLister {
    /// How much this reader shows of each recipe.
    fn limits(&self) -> ReadLimits;
}

/// Limits the znodes that are read for one list of a recipe. The counts include the others.
#[derive(Debug, Clone, Copy)]
pub struct ReadLimits {
    /// The number of holders, waiters, members, items or revisions.
    pub shown_max: usize,
    /// The number of znodes that are read at once. Each can have 1 MiB.
    pub in_flight_max: usize,
}

/// Leaves out the znodes that clients keep for themselves. The list of a missing directory is
/// empty.
pub(crate) async fn list_directory(zk: &dyn TreeReader, path: &str) -> Result<ChildList> {
    let is_shown = |name: &str| !is_reserved_name(name);
    empty_if_missing(zk.list_children(path, usize::MAX, &is_shown).await)
}

/// Returns the names of the children. Returns no names if the znode does not exist.
pub(crate) async fn child_names(zk: &dyn TreeReader, path: &str) -> Result<ChildList> {
    empty_if_missing(zk.list_children(path, usize::MAX, &|_| true).await)
}

fn empty_if_missing(list: Result<ChildList>) -> Result<ChildList> {
    match list {
        Err(error) if error.kind() == ErrorKind::NoNode => Ok(ChildList::default()),
        children => children,
    }
}
