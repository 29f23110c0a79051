//! Finds the barriers among the children of a directory, and reads a double barrier.
//!
//! A barrier has no children, so a search does not visit it. Nothing tells it from another unused
//! znode without data, and its clients would wait for that znode too.

use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use zk_client::Result;
use zk_proto::path::{join, split};
use zk_recipes::__private::{
    ChildList, LAYOUTS, ListedZnode, ROUND_FLAG, RecipeKind, is_member_name, is_reserved_name,
    parse_member_count,
};

use crate::nodes::read_nodes;
use crate::{RecipeReport, RecipeState, TreeReader};

/// The znodes of the ensemble itself.
const SYSTEM_PATH: &str = "/zookeeper";

/// `directory` is no recipe, and no part of one.
pub(crate) async fn find_barriers(
    zk: &dyn TreeReader,
    directory: &str,
    children: &ChildList,
) -> Result<Vec<RecipeReport>> {
    if directory == SYSTEM_PATH {
        return Ok(Vec::new());
    }
    let limits = zk.limits();
    let names = children.names.iter();
    let names = names.filter(|name| !is_reserved_name(name) && !has_sibling_part(name, children));
    let examine = async |name: &str| {
        let path = join(directory, name);
        let znode = ListedZnode {
            zk,
            path: &path,
            children: &ChildList::default(),
        };
        let is_barrier = RecipeKind::Barrier.is_at(znode).await?;
        let state = RecipeState::Barrier;
        Result::<_>::Ok(is_barrier.then_some(RecipeReport { path, state }))
    };
    let reads = Vec::from_iter(names.map(|name| examine(name).boxed()));
    let barriers = stream::iter(reads).buffered(limits.in_flight_max).boxed();
    let barriers: Vec<_> = barriers.try_collect().await?;
    let barriers = Vec::from_iter(barriers.into_iter().flatten());

    // The votes and the inboxes of a two-phase commit are two levels below its parts.
    if !barriers.is_empty()
        && let Some((parent, _)) = split(directory)
        && let Some((RecipeKind::TwoPhaseCommit, _)) = RecipeKind::find_owner(zk, parent).await?
    {
        return Ok(Vec::new());
    }
    Ok(barriers)
}

/// Whether a child and one of its siblings are the two directories of an idle recipe.
fn has_sibling_part(name: &str, siblings: &ChildList) -> bool {
    let has = |name: &str| {
        siblings
            .names
            .binary_search_by(|other| (**other).cmp(name))
            .is_ok()
    };
    let mut suffixes = LAYOUTS.iter().filter_map(|layout| layout.sibling_suffix);
    suffixes
        .any(|suffix| name.strip_suffix(suffix).is_some_and(has) || has(&[name, suffix].concat()))
}

pub(crate) async fn read_double_barrier(
    zk: &dyn TreeReader,
    path: &str,
    children: &ChildList,
) -> Result<RecipeState> {
    let names = Vec::from_iter(children.names.iter().filter(|name| is_member_name(name)));
    Ok(RecipeState::DoubleBarrier {
        size: names.len(),
        needed: names
            .iter()
            .filter_map(|name| parse_member_count(name))
            .max(),
        has_begun: children.contains(ROUND_FLAG),
        members: read_nodes(zk, path, &names).await?.nodes,
    })
}
