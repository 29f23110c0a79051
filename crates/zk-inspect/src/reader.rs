//! The access to the tree. The console reads in bounded memory, and `zk` reads everything.

use std::ops::Deref;

use futures::future::BoxFuture;
use zk_client::{ErrorKind, Handle, Result};
use zk_recipes::__private::is_reserved_name;

use crate::ItemCount;

/// Selects names.
pub type NameFilter<'a> = dyn Fn(&str) -> bool + Sync + 'a;

/// A handle with a way to list children.
pub trait TreeReader: Deref<Target = Handle> + Sync {
    /// Lists the first matching children by name, at most `names_max` of them. A reader can omit
    /// more to save memory.
    fn list_children<'a>(
        &'a self,
        path: &'a str,
        names_max: usize,
        matches: &'a NameFilter<'a>,
    ) -> BoxFuture<'a, Result<ChildList>>;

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

/// Some children of a znode.
#[derive(Debug, Default)]
pub struct ChildList {
    /// The first matching names, in order.
    pub names: Vec<String>,
    /// The number of matching names after them.
    pub omitted: usize,
    /// The number of all children.
    pub total: usize,
    /// The number of all znodes below the parent, if the reader counts them.
    pub below: usize,
    /// Whether the list is empty only because the user may not read it.
    pub is_hidden: bool,
    /// Whether it is known that no child belongs to a session.
    pub is_without_ephemerals: bool,
}

impl ChildList {
    /// The number of matching names.
    #[must_use]
    pub const fn count(&self) -> ItemCount {
        ItemCount {
            seen: self.names.len() + self.omitted,
            is_complete: !self.is_hidden,
        }
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.names.iter().any(|other| other == name)
    }

    /// Whether these can be the children of a recipe's directory, which has such names. The name of
    /// the directory proves nothing, because applications can use it for their own recipes.
    pub(crate) fn is_empty_or_has(&self, matches: impl Fn(&str) -> bool) -> bool {
        self.names.is_empty() || self.names.iter().any(|name| matches(name))
    }
}

/// Returns an empty list if the znode does not exist or the user may not read it.
///
/// # Errors
/// Each other error of the listing.
pub fn or_empty(list: Result<ChildList>) -> Result<ChildList> {
    list.or_else(|error| match error.kind() {
        ErrorKind::NoNode => Ok(ChildList::default()),
        ErrorKind::NoAuth => Ok(ChildList {
            is_hidden: true,
            ..ChildList::default()
        }),
        _ => Err(error),
    })
}

/// Leaves out the znodes that clients keep for themselves. Returns `None` without the directory.
pub(crate) async fn list_directory(zk: &dyn TreeReader, path: &str) -> Result<Option<ChildList>> {
    let is_shown = |name: &str| !is_reserved_name(name);
    match zk.list_children(path, usize::MAX, &is_shown).await {
        Err(error) if error.kind() == ErrorKind::NoNode => Ok(None),
        children => children.map(Some),
    }
}

/// Like [`list_directory`], but the list of a missing or unreadable directory is empty.
pub(crate) async fn list_or_empty(zk: &dyn TreeReader, path: &str) -> Result<ChildList> {
    let children = list_directory(zk, path).await;
    or_empty(children.map(Option::unwrap_or_default))
}

/// Returns the names of the children. Returns no names if the znode does not exist.
pub(crate) async fn child_names(zk: &dyn TreeReader, path: &str) -> Result<ChildList> {
    match zk.list_children(path, usize::MAX, &|_| true).await {
        Err(error) if error.kind() == ErrorKind::NoNode => Ok(ChildList::default()),
        children => children,
    }
}
