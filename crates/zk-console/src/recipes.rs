//! The search for recipes, and the state of one recipe.

use axum::Json;
use axum::extract::Query;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;
use zk_client::ErrorKind;
use zk_inspect::{detect_recipe, detect_recipes, read_recipe};

use crate::browser_sessions::UserHandle;
use crate::error;
use crate::tree::PathQuery;
use crate::walk::ChunkedWalk;

/// A chunk ends after the directory in which it reaches this number of recipes. A directory adds at
/// most as many barriers.
const RECIPES_PER_CHUNK_MAX: usize = 50;
/// A chunk ends after the directory in which it reaches this number of znodes.
const NAMES_PER_CHUNK_MAX: usize = 20_000;

#[derive(Deserialize)]
pub(crate) struct FindRecipesQuery {
    path: String,
    cursor: Option<String>,
    /// Whether to look for barriers too. They are leaves, and each leaf costs a request.
    #[serde(default)]
    barriers: bool,
}

/// Finds recipes in one chunk of a walk. The page computes its pause from `work_ms`.
#[expect(clippy::disallowed_methods, reason = "measures the time of the work")]
pub(crate) async fn find_recipes(
    zk: UserHandle,
    Query(from): Query<FindRecipesQuery>,
) -> error::Result<Json<Value>> {
    let began = Instant::now();
    let mut walk = ChunkedWalk::new(&zk, &from.path, from.cursor);
    let (mut found, mut seen) = (Vec::new(), 0);
    while found.len() < RECIPES_PER_CHUNK_MAX
        && seen < NAMES_PER_CHUNK_MAX
        && let Some((path, children)) = walk.next(usize::MAX, |_| true).await?
    {
        seen += children.total;
        let recipes = match from.barriers {
            true => detect_recipes(&zk, &path, &children).await,
            false => detect_recipe(&zk, &path, &children)
                .await
                .map(Vec::from_iter),
        };
        match recipes {
            Ok(recipes) => found.extend(recipes.into_iter().take(RECIPES_PER_CHUNK_MAX)),
            // The user may not read the recipe.
            Err(error) if error.kind() == ErrorKind::NoAuth => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(Json(json!({
        "found": found,
        "seen": seen,
        "cursor": walk.cursor(),
        "work_ms": began.elapsed().as_secs_f64() * 1000.0,
    })))
}

/// Returns the state of the recipe at a path, or null if its znode is empty or deleted.
pub(crate) async fn get_recipe(
    zk: UserHandle,
    Query(PathQuery { path }): Query<PathQuery>,
) -> error::Result<Json<Value>> {
    Ok(Json(json!(read_recipe(&zk, &path).await?)))
}
