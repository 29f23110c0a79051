//! Refuses a path that another recipe uses, as [the table of layouts](crate::layout) shows it.

use std::time::SystemTime;

use zk_client::Handle;

use crate::error::{Error, Result};
use crate::layout::{ChildList, ListedZnode, RecipeKind, list_or_empty};

/// Fails if a client of another recipe than the `own` ones holds `path`, which has these children.
/// `time` is a recent time of the ensemble's clock.
pub(crate) async fn refuse_other_holders(
    zk: &Handle,
    path: &str,
    children: &ChildList,
    own: &[RecipeKind],
    time: SystemTime,
) -> Result<()> {
    let zk = &zk;
    let znode = ListedZnode { zk, path, children };
    match RecipeKind::find_other_holder(znode, own, time).await? {
        Some(kind) => Err(other_recipe(path, kind)),
        None => Ok(()),
    }
}

/// Fails if the table has another recipe than the `own` one at `path`, whether it is in use or not.
pub(crate) async fn refuse_other_recipe(zk: &Handle, path: &str, own: RecipeKind) -> Result<()> {
    let zk = &zk;
    let children = &list_or_empty(zk, path).await?;
    match RecipeKind::recognize(ListedZnode { zk, path, children }).await? {
        Some(kind) if kind != own => Err(other_recipe(path, kind)),
        _ => Ok(()),
    }
}

pub(crate) fn other_recipe(path: &str, kind: RecipeKind) -> Error {
    Error::OtherRecipe {
        path: path.to_owned(),
        recipe: kind.layout().description,
    }
}
