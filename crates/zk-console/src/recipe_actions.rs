//! Changes of recipes. Each one has the rights of the user, and new znodes copy an existing ACL.

use axum::Json;
use axum::http::StatusCode;
use serde::Deserialize;
use serde_json::Value;
use zk_proto::path::{join, split};
use zk_recipes::__private::REVOKE_REQUEST;
use zk_recipes::ConfigStore;

use crate::acl::read_acl_to_copy;
use crate::browser_sessions::UserHandle;
use crate::error::{ApiError, Result};
use crate::recipes::QUEUE_FORMATS;
use crate::tree::PathQuery;

/// A rollback lists the history, in which a store keeps 100 revisions.
const REVISIONS_MAX: i32 = 1_000;

/// Requests a release from the holder with this znode. The holder decides whether it complies.
pub(crate) async fn revoke(zk: UserHandle, Json(holder): Json<PathQuery>) -> Result<Json<Value>> {
    zk.set(holder.path, REVOKE_REQUEST).await?;
    Ok(Json(Value::Null))
}

#[derive(Deserialize)]
pub(crate) struct RequeueRequest {
    /// The dead letter, and the version that the user has seen.
    path: String,
    version: i32,
    items_path: String,
}

/// Moves a dead letter to the end of its queue, in one transaction. It keeps its priority and its
/// ACL, and the count of its deliveries begins again.
pub(crate) async fn requeue(
    zk: UserHandle,
    Json(letter): Json<RequeueRequest>,
) -> Result<Json<Value>> {
    let name = split(&letter.path).map_or("", |(_, name)| name);
    let mut formats = QUEUE_FORMATS.into_iter();
    let Some(prefix) = formats.find_map(|format| format.prefix(format.parse(name)?.rank)) else {
        let text = format!("{} does not have the name of an item.", letter.path);
        return Err(ApiError(StatusCode::BAD_REQUEST, text));
    };
    let data = zk.get(&letter.path).await?.data;
    let zk = zk.with_acl(read_acl_to_copy(&zk, &letter.path).await?);
    // The servers delete an empty queue that is a container.
    zk.ensure(&letter.items_path).await?;
    let item = zk.create(join(&letter.items_path, &prefix), data);
    let removal = zk.delete(letter.path).version(letter.version);
    zk.txn().op(removal).op(item.sequential()).await?;
    Ok(Json(Value::Null))
}

#[derive(Deserialize)]
pub(crate) struct RollbackRequest {
    /// The configuration.
    path: String,
    number: i32,
}

/// Publishes an earlier revision again.
pub(crate) async fn rollback(
    zk: UserHandle,
    Json(RollbackRequest { path, number }): Json<RollbackRequest>,
) -> Result<Json<Value>> {
    let history = join(&path, "history");
    if zk
        .exists(&history)
        .await?
        .is_some_and(|stat| stat.num_children > REVISIONS_MAX)
    {
        let text = format!("{history} has too many children for the history of a configuration.");
        return Err(ApiError(StatusCode::BAD_REQUEST, text));
    }
    // The revision is a copy of the value, so it needs the same protection.
    let zk = zk.with_acl(read_acl_to_copy(&zk, &path).await?);
    match ConfigStore::<Value>::new(&zk, path).rollback(number).await {
        Ok(()) => Ok(Json(Value::Null)),
        Err(zk_recipes::Error::Client(error)) => Err(error.into()),
        Err(error) => Err(ApiError(StatusCode::BAD_REQUEST, error.to_string())),
    }
}
