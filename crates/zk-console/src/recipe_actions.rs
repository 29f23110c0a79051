//! Changes of recipes. Each one has the rights of the user, and new znodes copy an existing ACL.

use std::time::Duration;

use axum::Json;
use axum::http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use zk_proto::path::{join, split};
use zk_recipes::__private::{REVOKE_REQUEST, is_candidate_name};
use zk_recipes::config::ConfigStoreOptions;
use zk_recipes::{ConfigStore, LeaderView};

use crate::browser_sessions::UserHandle;
use crate::error::{ApiError, Result};
use crate::tree::PathQuery;

/// A rollback lists the history, in which a store keeps 100 revisions.
const REVISIONS_MAX: i32 = 1_000;

/// How long a leader has to accept a handover.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);

/// Requests a release from the holder with this znode. The holder decides whether it complies.
pub(crate) async fn revoke(zk: UserHandle, Json(holder): Json<PathQuery>) -> Result<Json<Value>> {
    if split(&holder.path).is_some_and(|(_, name)| is_candidate_name(name)) {
        let text =
            "The request would replace the id of a leader. Hand the leadership over instead.";
        return Err(ApiError(StatusCode::BAD_REQUEST, text.to_owned()));
    }
    zk.set(holder.path, REVOKE_REQUEST).await?;
    Ok(Json(Value::Null))
}

#[derive(Deserialize)]
pub(crate) struct HandoverRequest {
    /// The election or the lease.
    path: String,
    /// The id of the successor.
    to: Option<String>,
}

/// Makes the leader step down, and returns the id of the new leader.
pub(crate) async fn hand_over(
    zk: UserHandle,
    Json(HandoverRequest { path, to }): Json<HandoverRequest>,
) -> Result<Json<Value>> {
    let election = LeaderView::new(&*zk, path);
    let leader = election.hand_over(to.as_deref(), HANDOVER_TIMEOUT).await?;
    Ok(Json(json!({ "id": String::from_utf8_lossy(&leader.id) })))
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
    let options = ConfigStoreOptions::default().author(read_author(&zk).await?);
    let options = options.message(format!("rolls back to revision {number}, in the console"));
    let store = ConfigStore::<Value>::with_options(&*zk, path, options);
    store.rollback(number).await?;
    Ok(Json(Value::Null))
}

/// Returns `user@address`, or only the browser's address if the user has no login.
async fn read_author(zk: &UserHandle) -> Result<String> {
    let identities = zk.who_am_i().await?;
    let login = identities.iter().find(|identity| identity.scheme != "ip");
    Ok(match login {
        Some(login) => format!("{}@{}", login.id, zk.browser),
        None => zk.browser.to_string(),
    })
}
