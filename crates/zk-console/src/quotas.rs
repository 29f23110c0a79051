//! Quotas and the sizes of subtrees.

use std::cmp::Reverse;

use axum::Json;
use axum::extract::Query;
use axum::http::StatusCode;
use futures::{StreamExt, stream};
use serde::Deserialize;
use serde_json::{Value, json};
use zk_client::{ErrorKind, Handle, Parents};
use zk_proto::path::{join, split};
use zk_proto::quota::{
    INITIAL_STATS_TEXT, LIMITS_NODE_NAME, QUOTA_PATH, QuotaValues, STATS_NODE_NAME, UNLIMITED,
};

use crate::browser_sessions::UserHandle;
use crate::count::ItemCount;
use crate::error::{ApiError, Result};
use crate::tree::PathQuery;
use crate::walk::{ChunkedWalk, NODES_PER_CHUNK_MAX};

/// The number of children whose subtrees are counted for one answer, and the number of subtrees
/// that are shown.
const SUBTREES_COUNTED_MAX: usize = 10_000;
const SUBTREES_SHOWN_MAX: usize = 50;
const IN_FLIGHT_MAX: usize = 64;

/// Lists the quotas. If the quotas have more than [`NODES_PER_CHUNK_MAX`] directories, this lists
/// only the first ones.
pub(crate) async fn list(zk: UserHandle) -> Result<Json<Value>> {
    let mut walk = ChunkedWalk::new(&zk, QUOTA_PATH, None);
    let mut quotas = Vec::new();
    while let Some((directory, limits)) = walk.next(1, |name| name == LIMITS_NODE_NAME).await? {
        if !limits.names.is_empty() {
            let path = directory
                .strip_prefix(QUOTA_PATH)
                .filter(|path| !path.is_empty());
            let Some(limits) = zk
                .get(join(&directory, LIMITS_NODE_NAME))
                .optional()
                .await?
            else {
                continue;
            };
            let stats = zk.get(join(&directory, STATS_NODE_NAME)).optional().await?;
            let usage = stats.map(|stats| QuotaValues::parse(&stats.data).usage_entries());
            quotas.push(json!({
                "path": path.unwrap_or("/"),
                "limits": QuotaValues::parse(&limits.data).limit_entries(),
                "version": limits.stat.version,
                "used": usage.unwrap_or_default(),
            }));
        }
    }
    let has_hidden = walk.has_hidden;
    let is_cut = walk.cursor().is_some();
    let total = ItemCount {
        seen: quotas.len(),
        is_complete: !has_hidden && !is_cut,
    };
    Ok(Json(json!({
        "quotas": quotas,
        "total": total,
        "visited_max": is_cut.then_some(NODES_PER_CHUNK_MAX),
    })))
}

/// The limits that a user sets for a subtree. `None` means no limit.
#[derive(Deserialize)]
pub(crate) struct SetQuotaRequest {
    path: String,
    count: Option<u64>,
    bytes: Option<u64>,
    #[serde(rename = "countHardLimit")]
    count_hard: Option<u64>,
    #[serde(rename = "byteHardLimit")]
    bytes_hard: Option<u64>,
    /// The version of the limits that the user has seen. The change fails if they have another
    /// version. `None` means a new quota, and the change fails if the path has a quota already.
    version: Option<i32>,
}

/// Sets or deletes a quota. A quota without limits is deleted.
pub(crate) async fn set(
    zk: UserHandle,
    Json(change): Json<SetQuotaRequest>,
) -> Result<Json<Value>> {
    let path = change.path;
    let quota = format!("{QUOTA_PATH}{path}");
    let to_limit =
        |limit: Option<u64>| limit.map_or(UNLIMITED, |limit| limit.try_into().unwrap_or(i64::MAX));
    let limits = QuotaValues {
        count: to_limit(change.count),
        bytes: to_limit(change.bytes),
        count_hard: to_limit(change.count_hard),
        bytes_hard: to_limit(change.bytes_hard),
    };
    let is_unlimited = limits == QuotaValues::default();
    let changed = match change.version {
        Some(version) if is_unlimited => delete(&zk, &quota, version).await,
        None if is_unlimited => {
            let text = "A new quota has at least one limit.".to_owned();
            return Err(ApiError(StatusCode::BAD_REQUEST, text));
        }
        version => {
            check_quota_path(&zk, &path, &quota).await?;
            write_limits(&zk, &quota, limits, version).await
        }
    };
    match changed {
        Ok(()) => Ok(Json(Value::Null)),
        Err(error) if matches!(error.kind(), ErrorKind::NodeExists) => {
            let text =
                format!("{path} has a quota already. Load the page again, and change it there.");
            Err(ApiError(StatusCode::CONFLICT, text))
        }
        Err(error) if matches!(error.kind(), ErrorKind::BadVersion | ErrorKind::NoNode) => {
            let text =
                format!("Somebody else has changed the quota of {path}. Load the page again.");
            Err(ApiError(StatusCode::CONFLICT, text))
        }
        Err(error) => Err(error.into()),
    }
}

/// Rejects a path at which servers would not apply a quota.
async fn check_quota_path(zk: &UserHandle, path: &str, quota: &str) -> Result<()> {
    let is_quota = path == QUOTA_PATH || path.starts_with(&format!("{QUOTA_PATH}/"));
    if path == "/" || is_quota || zk.exists(path).await?.is_none() {
        let text = format!(
            "{path:?} cannot have a quota. Enter the path of a znode that exists, is not the \
             root, and is not below {QUOTA_PATH}."
        );
        return Err(ApiError(StatusCode::BAD_REQUEST, text));
    }
    if let Some(other) = find_nested_quota(zk, quota).await? {
        let text = format!("{other} has a quota. Only one quota can apply to a znode.");
        return Err(ApiError(StatusCode::CONFLICT, text));
    }
    Ok(())
}

/// Writes the limits. Without a version, the quota must not exist yet.
async fn write_limits(
    zk: &Handle,
    quota: &str,
    limits: QuotaValues,
    version: Option<i32>,
) -> zk_client::Result<()> {
    let text = limits.to_string();
    let limits = join(quota, LIMITS_NODE_NAME);
    match version {
        Some(version) => _ = zk.set(limits, text).version(version).await?,
        None => _ = zk.create(limits, text).parents(Parents::Persistent).await?,
    }
    // The server keeps the usage in this znode from now on.
    match zk
        .create(join(quota, STATS_NODE_NAME), INITIAL_STATS_TEXT)
        .await
    {
        Err(error) if error.kind() != ErrorKind::NodeExists => Err(error),
        _ => Ok(()),
    }
}

/// Deletes a quota, and the directories above it that become empty.
async fn delete(zk: &Handle, quota: &str, version: i32) -> zk_client::Result<()> {
    let limits = zk.delete(join(quota, LIMITS_NODE_NAME)).version(version);
    limits.optional().await?;
    zk.delete(join(quota, STATS_NODE_NAME)).optional().await?;
    let mut emptied = quota;
    while emptied.len() > QUOTA_PATH.len()
        && let Some((above, _)) = split(emptied)
    {
        match zk.delete(emptied).optional().await {
            Err(error) if error.kind() == ErrorKind::NotEmpty => break,
            deleted => _ = deleted?,
        }
        emptied = above;
    }
    Ok(())
}

/// Finds a quota above or among the first znodes below this one. The servers would use only the
/// quota that is nearest to a znode.
async fn find_nested_quota(zk: &UserHandle, quota: &str) -> Result<Option<String>> {
    let shown = |path: &str| path.strip_prefix(QUOTA_PATH).map(ToOwned::to_owned);
    let mut below = quota;
    while let Some((above, _)) = split(below)
        && above.len() > QUOTA_PATH.len()
    {
        if zk.exists(join(above, LIMITS_NODE_NAME)).await?.is_some() {
            return Ok(shown(above));
        }
        below = above;
    }
    let mut walk = ChunkedWalk::new(zk, quota, None);
    while let Some((directory, limits)) = walk.next(1, |name| name == LIMITS_NODE_NAME).await? {
        if directory != quota && !limits.names.is_empty() {
            return Ok(shown(&directory));
        }
    }
    Ok(None)
}

/// Counts the znodes below each child and returns the largest subtrees.
pub(crate) async fn largest_subtrees(
    zk: UserHandle,
    Query(PathQuery { path }): Query<PathQuery>,
) -> Result<Json<Value>> {
    let list = zk.list(&path, SUBTREES_COUNTED_MAX, |_| true).await?;
    let (children, below) = (list.total, list.below);
    let has_subtrees = below > children;
    let counts = list.names.into_iter().filter(|_| has_subtrees).map(|name| {
        let below = zk.all_children_number(join(&path, &name));
        // If the znode is deleted, or if the user may not read it, it has no count.
        async move { Some((below.await.ok()?, name)) }
    });
    let counts = stream::iter(counts).buffer_unordered(IN_FLIGHT_MAX);
    let mut counts: Vec<_> = counts.filter_map(std::future::ready).collect().await;
    let counted = counts.len();
    counts.sort_unstable_by_key(|(below, name)| (Reverse(*below), name.clone()));
    counts.truncate(SUBTREES_SHOWN_MAX);
    let largest = counts
        .into_iter()
        .map(|(below, name)| json!({ "name": name, "znodes": below + 1 }));
    Ok(Json(json!({
        "path": path,
        "znodes": below,
        "children": children,
        "is_cut": has_subtrees && counted < children,
        "largest": largest.collect::<Vec<_>>(),
    })))
}
