//! Recognises a plain queue, and reads its state.
//!
//! A claim has the name of its item, and its directory can have any name. So the two differ only
//! in that a claim is ephemeral.

use zk_client::{ErrorKind, Result};
use zk_proto::path::join;
use zk_recipes::queue::QueueFormat;

use crate::nodes::read_nodes;
use crate::reader::{child_names, list_or_empty};
use crate::{ChildList, RecipeState, TreeReader, or_empty};

const QUEUE_FORMATS: [QueueFormat; 3] = [
    QueueFormat::Curator,
    QueueFormat::Simple,
    QueueFormat::Kazoo,
];
/// The suffix of the directory that a queue creates next to its own directory, for its claims.
const CLAIMS_SUFFIX: &str = "-claims";
/// The child that replaces this directory if the ACLs allow nothing next to the queue.
const INNER_CLAIMS: &str = ".zk-claims";
/// The children of kazoo's `LockingQueue`, for its items and its claims.
const LOCKING_ITEMS: &str = "entries";
const LOCKING_CLAIMS: &str = "taken";

pub(crate) fn is_item_name(name: &str) -> bool {
    QUEUE_FORMATS
        .iter()
        .any(|format| format.parse(name).is_some())
}

/// Whether there are items among these children of `path`.
pub(crate) async fn has_items(zk: &dyn TreeReader, path: &str, names: &[String]) -> Result<bool> {
    let Some(last) = names.iter().rfind(|name| is_item_name(name)) else {
        return Ok(false);
    };
    let is_claim = read_is_claim(zk, path, last).await?;
    Ok(!is_claim.unwrap_or_else(|| path.ends_with(CLAIMS_SUFFIX)))
}

/// Whether a znode with these children is a queue in the format of kazoo's `LockingQueue`.
pub(crate) async fn is_locking_queue(
    zk: &dyn TreeReader,
    path: &str,
    names: &[String],
) -> Result<bool> {
    let has = |directory| names.iter().any(|name| name == directory);
    if !has(LOCKING_ITEMS) || !has(LOCKING_CLAIMS) {
        return Ok(false);
    }
    let items = list_or_empty(zk, &join(path, LOCKING_ITEMS)).await?;
    let claims = list_claims(zk, &join(path, LOCKING_CLAIMS)).await?;
    let is_item = |name: &str| QueueFormat::KazooLocking.parse(name).is_some();
    Ok(items.is_empty_or_has(is_item) && claims.is_some())
}

/// Whether the child `name` of `parent` is a directory of such a queue.
pub(crate) async fn is_locking_queue_directory(
    zk: &dyn TreeReader,
    parent: &str,
    name: &str,
) -> Result<bool> {
    let is_part = |name: &str| matches!(name, LOCKING_ITEMS | LOCKING_CLAIMS);
    if !is_part(name) {
        return Ok(false);
    }
    let siblings = or_empty(zk.list_children(parent, usize::MAX, &is_part).await)?;
    is_locking_queue(zk, parent, &siblings.names).await
}

pub(crate) async fn read_locking_queue(zk: &dyn TreeReader, path: &str) -> Result<RecipeState> {
    let items = join(path, LOCKING_ITEMS);
    let children = child_names(zk, &items).await?;
    read_items(zk, &items, &children, &join(path, LOCKING_CLAIMS)).await
}

/// Reads a queue whose items are the `children` of `path`.
pub(crate) async fn read_queue(
    zk: &dyn TreeReader,
    path: &str,
    children: &ChildList,
) -> Result<RecipeState> {
    let claims = match children.contains(INNER_CLAIMS) {
        true => join(path, INNER_CLAIMS),
        false => format!("{path}{CLAIMS_SUFFIX}"),
    };
    read_items(zk, path, children, &claims).await
}

/// `items` and `claims` are directories, and `children` are those of `items`.
async fn read_items(
    zk: &dyn TreeReader,
    items: &str,
    children: &ChildList,
    claims: &str,
) -> Result<RecipeState> {
    let names = &children.names;
    let is_used = |format: &QueueFormat| names.iter().any(|name| format.parse(name).is_some());
    let format = QUEUE_FORMATS.into_iter().find(is_used).unwrap_or_default();
    let mut keyed: Vec<_> = names
        .iter()
        .filter_map(|name| Some((format.parse(name)?, name.as_str())))
        .collect();
    keyed.sort_unstable();
    let claimed = list_claims(zk, claims).await?.unwrap_or_default();
    let in_order = Vec::from_iter(keyed.iter().map(|(_, name)| *name));
    let mut next = read_nodes(zk, items, &in_order).await?.nodes;
    let shown = next.iter().map(|item| item.name.clone());
    let shown = Vec::from_iter(shown.filter(|name| claimed.contains(name)));
    for claim in read_nodes(zk, claims, &shown).await?.nodes {
        if let Some(item) = next.iter_mut().find(|item| item.name == claim.name) {
            item.session = claim.session;
        }
    }
    Ok(RecipeState::Queue {
        length: keyed.len() + children.omitted,
        claimed: claimed.count(),
        next,
    })
}

/// Returns `None` if the directory contains something other than claims.
async fn list_claims(zk: &dyn TreeReader, directory: &str) -> Result<Option<ChildList>> {
    let children = list_or_empty(zk, directory).await?;
    let are_claims = match children.names.iter().rfind(|name| is_item_name(name)) {
        Some(last) => read_is_claim(zk, directory, last).await?.unwrap_or(true),
        None => children.names.is_empty(),
    };
    Ok(are_claims.then_some(children))
}

/// Returns `None` if the child was deleted after the listing, or if the user may not read it.
async fn read_is_claim(zk: &dyn TreeReader, directory: &str, name: &str) -> Result<Option<bool>> {
    match zk.exists(join(directory, name)).await {
        Err(error) if error.kind() == ErrorKind::NoAuth => Ok(None),
        stat => Ok(stat?.map(|stat| stat.ephemeral_owner != 0)),
    }
}
