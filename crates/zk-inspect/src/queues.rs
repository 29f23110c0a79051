//! Reads the state of a plain queue.

use zk_client::Result;
use zk_proto::path::join;
use zk_recipes::__private::{
    CLAIMS_SUFFIX, INNER_CLAIMS, KAZOO_CLAIMS, KAZOO_ITEMS, ListedZnode, QUEUE_FORMATS, RecipeKind,
    list_or_empty,
};
use zk_recipes::queue::QueueFormat;

use crate::nodes::read_nodes;
use crate::reader::child_names;
use crate::{ChildList, ItemCount, RecipeState, TreeReader};

pub(crate) async fn read_locking_queue(zk: &dyn TreeReader, path: &str) -> Result<RecipeState> {
    let items = join(path, KAZOO_ITEMS);
    let children = child_names(zk, &items).await?;
    read_items(zk, &items, &children, &join(path, KAZOO_CLAIMS)).await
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
    let claimed = list_claims(zk, claims).await?;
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
        claimed: ItemCount::of(&claimed),
        next,
    })
}

/// Returns no names if the directory contains something other than claims.
async fn list_claims(zk: &dyn TreeReader, path: &str) -> Result<ChildList> {
    let list = list_or_empty(zk, path).await?;
    let children = &list;
    let znode = ListedZnode { zk, path, children };
    match list.names.is_empty() || RecipeKind::Claims.is_at(znode).await? {
        true => Ok(list),
        false => Ok(ChildList::default()),
    }
}
