//! The reads by which the recognizers examine a znode. The caller decides how children are listed:
//! the console lists them in bounded memory, and a client lists them in pages.

use std::ops::Deref;

use futures::future::{BoxFuture, ready};
use futures::{FutureExt, StreamExt, TryStreamExt};
use zk_client::__private::pipeline;
use zk_client::{ErrorKind, Handle, Node, Result};

use super::{child_path, is_reserved_name};

/// Selects names.
pub type NameFilter<'a> = dyn Fn(&str) -> bool + Sync + 'a;

/// A handle with a way to list children.
pub trait ChildLister: Deref<Target = Handle> + Sync {
    /// Lists the first matching children by name, at most `names_max` of them. A lister can omit
    /// more to save memory. By default, this reads all pages of the children.
    fn list_children<'a>(
        &'a self,
        path: &'a str,
        names_max: usize,
        matches: &'a NameFilter<'a>,
    ) -> BoxFuture<'a, Result<ChildList>> {
        async move {
            let mut names = self.child_pages(path).names().await?.names;
            let total = names.len();
            names.retain(|name| matches(name));
            let omitted = names.len().saturating_sub(names_max);
            names.truncate(names_max);
            Ok(ChildList {
                names,
                omitted,
                total,
                ..ChildList::default()
            })
        }
        .boxed()
    }
}

impl ChildLister for &Handle {}

/// Some children of a znode.
#[derive(Debug, Default)]
pub struct ChildList {
    /// The first matching names, in order.
    pub names: Vec<String>,
    /// The number of matching names after them.
    pub omitted: usize,
    /// The number of all children.
    pub total: usize,
    /// The number of all znodes below the parent, if the lister counts them.
    pub below: usize,
    /// Whether the list is empty only because the user may not read it.
    pub is_hidden: bool,
    /// Whether it is known that no child belongs to a session.
    pub is_without_ephemerals: bool,
}

impl ChildList {
    /// Whether the list has this name.
    #[must_use]
    pub fn contains(&self, name: &str) -> bool {
        self.names.iter().any(|other| other == name)
    }

    /// Whether these can be the children of a recipe's directory, which has such names. The name of
    /// the directory proves nothing, because applications can use it for their own recipes.
    pub(super) fn is_empty_or_has(&self, matches: impl Fn(&str) -> bool) -> bool {
        self.names.is_empty() || self.names.iter().any(|name| matches(name))
    }
}

impl From<Vec<String>> for ChildList {
    fn from(names: Vec<String>) -> Self {
        Self {
            total: names.len(),
            names,
            ..Self::default()
        }
    }
}

/// A znode and its children.
#[derive(Clone, Copy)]
pub struct ListedZnode<'a> {
    /// Reads further znodes.
    pub zk: &'a dyn ChildLister,
    /// The path of the znode.
    pub path: &'a str,
    /// Its children.
    pub children: &'a ChildList,
}

impl<'a> ListedZnode<'a> {
    pub(super) fn has_child(self, name: &str) -> bool {
        self.children.contains(name)
    }

    pub(super) fn child_path(self, name: &str) -> String {
        child_path(self.path, name)
    }

    /// The names of the children, without those that clients keep for themselves.
    pub(super) fn names(self) -> impl DoubleEndedIterator<Item = &'a str> {
        let names = self.children.names.iter().map(String::as_str);
        names.filter(|name| !is_reserved_name(name))
    }

    /// Lists a child. This sends no request if the znode has no such child.
    pub(super) async fn list_child(self, name: &str) -> Result<ChildList> {
        if !self.has_child(name) {
            return Ok(ChildList::default());
        }
        list_or_empty(self.zk, &self.child_path(name)).await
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

/// Lists the children, without those that clients keep for themselves.
///
/// # Errors
/// As [`or_empty`].
pub async fn list_or_empty(zk: &dyn ChildLister, path: &str) -> Result<ChildList> {
    let is_shown = |name: &str| !is_reserved_name(name);
    or_empty(zk.list_children(path, usize::MAX, &is_shown).await)
}

/// Returns `None` if the znode does not exist or the user may not read it.
///
/// # Errors
/// Each other error of the read.
pub async fn read_if_allowed(zk: &Handle, path: &str) -> Result<Option<Node>> {
    none_if_refused(zk.get(path).optional().await)
}

/// Turns a read that an ACL has refused into one that has found nothing.
pub(crate) fn none_if_refused<T>(reply: Result<Option<T>>) -> Result<Option<T>> {
    match reply {
        Err(error) if error.kind() == ErrorKind::NoAuth => Ok(None),
        reply => reply,
    }
}

/// What the Stat of a listed child shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChildKind {
    Ephemeral,
    /// This includes containers and znodes with a TTL.
    Persistent,
    Deleted,
    Unreadable,
}

impl ChildKind {
    /// Whether the child can be the znode of a live client. If an ACL hides it, its name decides.
    pub(crate) const fn is_client(self) -> bool {
        matches!(self, Self::Ephemeral | Self::Unreadable)
    }

    /// Whether the child can have been the znode of a client at the time of the listing.
    pub(super) fn was_client(self) -> bool {
        self != Self::Persistent
    }
}

pub(crate) async fn read_child_kind(zk: &Handle, directory: &str, name: &str) -> Result<ChildKind> {
    match zk.exists(child_path(directory, name)).await {
        Ok(Some(stat)) if stat.ephemeral_owner != 0 => Ok(ChildKind::Ephemeral),
        Ok(Some(_)) => Ok(ChildKind::Persistent),
        Ok(None) => Ok(ChildKind::Deleted),
        Err(error) if error.kind() == ErrorKind::NoAuth => Ok(ChildKind::Unreadable),
        Err(error) => Err(error),
    }
}

/// Whether a child has both a matching name and a matching kind.
pub(super) async fn has_child_of_kind(
    zk: &Handle,
    directory: &str,
    children: &ChildList,
    is_name: fn(&str) -> bool,
    is_kind: fn(ChildKind) -> bool,
) -> Result<bool> {
    let mut reads = Vec::new();
    for name in children.names.iter().filter(|name| is_name(name)) {
        reads.push(read_child_kind(zk, directory, name));
    }
    // One child usually decides, so the others wait for its reply.
    let Some(last) = reads.pop() else {
        return Ok(false);
    };
    if is_kind(last.await?) {
        return Ok(true);
    }
    let kinds = pipeline(reads).boxed();
    kinds.try_any(|kind| ready(is_kind(kind))).await
}

/// Removes the names of persistent children. Other libraries name the znode of a client with a bare
/// UUID, and so can an application name its own znodes. `is_certain` names need no read.
pub(crate) async fn remove_persistent_children(
    zk: &Handle,
    directory: &str,
    names: Vec<String>,
    is_certain: fn(&str) -> bool,
) -> Result<Vec<String>> {
    let (mut kept, uncertain): (Vec<_>, Vec<_>) =
        names.into_iter().partition(|name| is_certain(name));
    let mut reads = Vec::new();
    for name in &uncertain {
        reads.push(read_child_kind(zk, directory, name));
    }
    let kinds: Vec<_> = pipeline(reads).boxed().try_collect().await?;
    for (name, kind) in uncertain.into_iter().zip(kinds) {
        if kind.was_client() {
            kept.push(name);
        }
    }
    Ok(kept)
}
