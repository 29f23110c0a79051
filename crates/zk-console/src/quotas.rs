//! Quotas and the sizes of subtrees.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use axum::Json;
use axum::extract::Query;
use axum::http::StatusCode;
use futures::{StreamExt, stream};
use serde::Deserialize;
use serde_json::{Value, json};
use zk_client::{ErrorKind, Handle, Parents};
use zk_proto::path::{join, split};

use crate::browser_sessions::UserHandle;
use crate::error::{ApiError, Result};
use crate::tree::PathQuery;
use crate::walk::{ChunkedWalk, NODES_PER_CHUNK_MAX};

const QUOTA_ROOT: &str = "/zookeeper/quota";
const LIMITS_NODE: &str = "zookeeper_limits";
const STATS_NODE: &str = "zookeeper_stats";

/// The number of children whose subtrees are counted for one answer, and the number of subtrees
/// that are shown.
const SUBTREES_COUNTED_MAX: usize = 10_000;
const SUBTREES_SHOWN_MAX: usize = 50;
const IN_FLIGHT_MAX: usize = 64;
/// The longest regular text of a quota has about 130 bytes.
const QUOTA_BYTES_MAX: usize = 256;

/// Lists the quotas. If the quotas have more than [`NODES_PER_CHUNK_MAX`] directories, this lists
/// only the first ones.
pub(crate) async fn list(zk: UserHandle) -> Result<Json<Value>> {
    let mut walk = ChunkedWalk::new(&zk, QUOTA_ROOT, None);
    let mut quotas = Vec::new();
    while let Some((directory, limits)) = walk.next(1, |name| name == LIMITS_NODE).await? {
        if !limits.names.is_empty() {
            let path = directory
                .strip_prefix(QUOTA_ROOT)
                .filter(|path| !path.is_empty());
            let (limits, version) = read_quota_values(&zk, join(&directory, LIMITS_NODE)).await?;
            let (used, _) = read_quota_values(&zk, join(&directory, STATS_NODE)).await?;
            quotas.push(json!({
                "path": path.unwrap_or("/"),
                "limits": limits,
                "version": version,
                "used": used,
            }));
        }
    }
    let is_cut = walk.cursor().is_some();
    Ok(Json(
        json!({ "quotas": quotas, "visited_max": is_cut.then_some(NODES_PER_CHUNK_MAX) }),
    ))
}

/// Reads numbers such as `count=10,bytes=-1=;byteHardLimit=-1;countHardLimit=-1`, and their
/// version. The value −1 means no limit. Returns no numbers if the znode does not exist.
async fn read_quota_values(zk: &Handle, path: String) -> Result<(BTreeMap<String, i64>, i32)> {
    let Some(node) = zk.get(path).optional().await? else {
        return Ok(Default::default());
    };
    let text = String::from_utf8_lossy(node.data.get(..QUOTA_BYTES_MAX).unwrap_or(&node.data));
    let pairs = text.split([',', ';']).filter_map(|pair| {
        let (name, value) = pair.split_once('=')?;
        Some((name.to_owned(), value.trim_end_matches('=').parse().ok()?))
    });
    Ok((pairs.collect(), node.stat.version))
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
    let quota = format!("{QUOTA_ROOT}{path}");
    let limits = [
        change.count,
        change.bytes,
        change.bytes_hard,
        change.count_hard,
    ];
    let changed = match change.version {
        Some(version) if limits == [None; 4] => delete(&zk, &quota, version).await,
        None if limits == [None; 4] => {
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
    let is_quota = path == QUOTA_ROOT || path.starts_with(&format!("{QUOTA_ROOT}/"));
    if path == "/" || is_quota || zk.exists(path).await?.is_none() {
        let text = format!(
            "{path:?} cannot have a quota. Enter the path of a znode that exists, is not the \
             root, and is not below {QUOTA_ROOT}."
        );
        return Err(ApiError(StatusCode::BAD_REQUEST, text));
    }
    if let Some(other) = find_nested_quota(zk, quota).await? {
        let text = format!("{other} has a quota. Only one quota can apply to a znode.");
        return Err(ApiError(StatusCode::CONFLICT, text));
    }
    Ok(())
}

/// Writes the limits in the order of their text. Without a version, the quota must not exist yet.
async fn write_limits(
    zk: &Handle,
    quota: &str,
    limits: [Option<u64>; 4],
    version: Option<i32>,
) -> zk_client::Result<()> {
    let [count, bytes, bytes_hard, count_hard] =
        limits.map(|limit| limit.map_or_else(|| "-1".to_owned(), |limit| limit.to_string()));
    let text = format!(
        "count={count},bytes={bytes}=;byteHardLimit={bytes_hard};countHardLimit={count_hard}"
    );
    let limits = join(quota, LIMITS_NODE);
    match version {
        Some(version) => _ = zk.set(limits, text).version(version).await?,
        None => _ = zk.create(limits, text).parents(Parents::Persistent).await?,
    }
    // The server keeps the usage in this znode from now on.
    match zk.create(join(quota, STATS_NODE), "count=0,bytes=0").await {
        Err(error) if error.kind() != ErrorKind::NodeExists => Err(error),
        _ => Ok(()),
    }
}

/// Deletes a quota, and the directories above it that become empty.
async fn delete(zk: &Handle, quota: &str, version: i32) -> zk_client::Result<()> {
    let limits = zk.delete(join(quota, LIMITS_NODE)).version(version);
    limits.optional().await?;
    zk.delete(join(quota, STATS_NODE)).optional().await?;
    let mut emptied = quota;
    while emptied.len() > QUOTA_ROOT.len()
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
    let shown = |path: &str| path.strip_prefix(QUOTA_ROOT).map(ToOwned::to_owned);
    let mut below = quota;
    while let Some((above, _)) = split(below)
        && above.len() > QUOTA_ROOT.len()
    {
        if zk.exists(join(above, LIMITS_NODE)).await?.is_some() {
            return Ok(shown(above));
        }
        below = above;
    }
    let mut walk = ChunkedWalk::new(zk, quota, None);
    while let Some((directory, limits)) = walk.next(1, |name| name == LIMITS_NODE).await? {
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
