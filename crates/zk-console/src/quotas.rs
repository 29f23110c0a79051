//! Quotas and the sizes of subtrees.

use std::cmp::Reverse;

use axum::Json;
use axum::extract::Query;
use axum::http::StatusCode;
use futures::StreamExt;
use futures::future::try_join;
use serde::Deserialize;
use serde_json::{Value, json};
use zk_client::__private::pipeline;
use zk_client::{ErrorKind, Handle};
use zk_inspect::ItemCount;
use zk_inspect::quota::{
    QuotaRefusal, delete_quota, find_refusal, read_enforcement, read_quota, write_limits,
};
use zk_proto::path::join;
use zk_proto::quota::{LIMITS_NODE_NAME, QUOTA_PATH, QuotaValues, UNLIMITED};

use crate::browser_sessions::UserHandle;
use crate::error::{ApiError, Result};
use crate::tree::PathQuery;
use crate::walk::{ChunkedWalk, NODES_PER_CHUNK_MAX};

/// The number of children whose subtrees are counted for one answer, and the number of subtrees
/// that are shown.
const SUBTREES_COUNTED_MAX: usize = 10_000;
const SUBTREES_SHOWN_MAX: usize = 50;

/// Lists the quotas. If the quotas have more than [`NODES_PER_CHUNK_MAX`] directories, this lists
/// only the first ones.
pub(crate) async fn list(zk: UserHandle) -> Result<Json<Value>> {
    let mut walk = ChunkedWalk::new(&zk, QUOTA_PATH, None);
    let mut quotas = Vec::new();
    while let Some((directory, limits)) = walk.next(1, |name| name == LIMITS_NODE_NAME).await? {
        if !limits.names.is_empty()
            && let Some(path) = directory.strip_prefix(QUOTA_PATH)
            && let Some(quota) = read_quota(&zk, path).await?
        {
            let usage = quota.usage.map(|usage| usage.values.usage_entries());
            quotas.push(json!({
                "path": if path.is_empty() { "/" } else { path },
                "limits": quota.limits.values.limit_entries(),
                "version": quota.version,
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
        Some(version) if is_unlimited => delete_quota(&zk, &path, version).await,
        None if is_unlimited => {
            let text = "A new quota has at least one limit.".to_owned();
            return Err(ApiError(StatusCode::BAD_REQUEST, text));
        }
        version => {
            check_quota_path(&zk, &path).await?;
            check_enforcement(&zk, &path, limits).await?;
            write_limits(&zk, &path, limits, version).await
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
async fn check_quota_path(zk: &Handle, path: &str) -> Result<()> {
    let other = match find_refusal(zk, path).await? {
        None => return Ok(()),
        Some(QuotaRefusal::Root | QuotaRefusal::InsideQuotas | QuotaRefusal::Missing) => {
            let text = format!(
                "{path:?} cannot have a quota. Enter the path of a znode that exists, is not the \
                 root, and is not below {QUOTA_PATH}."
            );
            return Err(ApiError(StatusCode::BAD_REQUEST, text));
        }
        Some(QuotaRefusal::QuotaAbove(other) | QuotaRefusal::QuotaBelow(other)) => other,
        Some(QuotaRefusal::ManyQuotasBelow) => format!("A znode below {path}"),
    };
    let text = format!("{other} has a quota. Only one quota can apply to a znode.");
    Err(ApiError(StatusCode::CONFLICT, text))
}

/// Rejects a new hard limit if the server would not enforce it.
async fn check_enforcement(zk: &Handle, path: &str, limits: QuotaValues) -> Result<()> {
    let (stored, is_enforced) = try_join(read_quota(zk, path), read_enforcement(zk)).await?;
    let stored = stored.map_or_else(QuotaValues::default, |quota| quota.limits.values);
    let is_new = |limit, stored| limit != UNLIMITED && limit != stored;
    let has_new_limit = is_new(limits.count_hard, stored.count_hard)
        || is_new(limits.bytes_hard, stored.bytes_hard);
    if has_new_limit && is_enforced != Some(true) {
        let text = "This server would refuse no write above the limit. First set enforceQuota=true \
            on all servers, in a rolling restart.";
        return Err(ApiError(StatusCode::CONFLICT, text.to_owned()));
    }
    Ok(())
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
    let counts = pipeline(counts);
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
