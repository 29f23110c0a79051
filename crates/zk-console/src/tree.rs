//! Reads, searches and changes znodes.

use axum::Json;
use axum::extract::Query;
use axum::http::StatusCode;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use zk_client::{ErrorKind, Stat};
use zk_inspect::ItemCount;
use zk_proto::EphemeralOwner;
use zk_proto::path::{join, split};

use crate::acl::{AclEntryJson, read_acl_to_copy};
use crate::browser_sessions::UserHandle;
use crate::error::{ApiError, Result};
use crate::walk::ChunkedWalk;

/// The number of children in one page.
const CHILDREN_PER_PAGE: usize = 100;
/// The number of directories with matches in one chunk of a search, and the number of names that
/// are shown for each.
const SEARCH_PARENTS_MAX: usize = 50;
const MATCHES_PER_PARENT_MAX: usize = 20;
/// Limits the paths that the server holds for a recursive delete.
const DELETED_NODES_MAX: usize = 10_000;

#[derive(Deserialize)]
pub(crate) struct PathQuery {
    pub(crate) path: String,
}

/// A Stat in the form in which the page shows it. Zxids and session ids are text, because
/// JavaScript cannot represent all 64-bit numbers.
#[derive(Serialize)]
struct StatJson {
    /// `persistent`, `container`, `ttl` or `ephemeral`.
    #[serde(rename = "lives")]
    node_type: &'static str,
    session: Option<String>,
    ttl_ms: Option<i64>,
    created_ms: i64,
    changed_ms: i64,
    created_zxid: String,
    changed_zxid: String,
    children_zxid: String,
    version: i32,
    children_version: i32,
    acl_version: i32,
    bytes: i32,
    children: i32,
}

impl From<Stat> for StatJson {
    fn from(stat: Stat) -> Self {
        let owner = EphemeralOwner::from_raw(stat.ephemeral_owner, true);
        let (node_type, session, ttl_ms) = match owner {
            EphemeralOwner::Persistent => ("persistent", None, None),
            EphemeralOwner::Container => ("container", None, None),
            EphemeralOwner::Ttl(ms) => ("ttl", None, Some(ms)),
            EphemeralOwner::Session(id) => ("ephemeral", Some(id.to_string()), None),
        };
        Self {
            node_type,
            session,
            ttl_ms,
            created_ms: stat.ctime,
            changed_ms: stat.mtime,
            created_zxid: format!("{:#x}", stat.czxid.0),
            changed_zxid: format!("{:#x}", stat.mzxid.0),
            children_zxid: format!("{:#x}", stat.pzxid.0),
            version: stat.version,
            children_version: stat.cversion,
            acl_version: stat.aversion,
            bytes: stat.data_length,
            children: stat.num_children,
        }
    }
}

pub(crate) async fn get_node(
    zk: UserHandle,
    Query(PathQuery { path }): Query<PathQuery>,
) -> Result<Json<Value>> {
    let acl = zk.get_acl(&path).submit();
    let node = zk.get(&path).await?;
    let (acl, Stat { aversion, .. }) = acl.await?;
    // Another user may have changed the ACL between the two reads. With the newer ACL version, an
    // edit of the older ACL would replace that change.
    let stat = Stat {
        aversion,
        ..node.stat
    };
    Ok(Json(json!({
        "path": path,
        "data": STANDARD.encode(&node.data),
        "stat": StatJson::from(stat),
        "acl": acl.into_iter().map(AclEntryJson::from).collect::<Vec<_>>(),
    })))
}

#[derive(Deserialize)]
pub(crate) struct ChildrenQuery {
    path: String,
    /// The last name of the previous page.
    after: Option<String>,
    /// Show only names that contain this text.
    #[serde(default)]
    filter: String,
}

pub(crate) async fn list_children(
    zk: UserHandle,
    Query(page): Query<ChildrenQuery>,
) -> Result<Json<Value>> {
    let mut matching = 0;
    let is_on_page = |name: &str| {
        let matches = name.contains(&page.filter);
        matching += usize::from(matches);
        matches && Some(name) > page.after.as_deref()
    };
    let list = zk.list(&page.path, CHILDREN_PER_PAGE, is_on_page).await?;
    let names = &list.names;
    let stats = names
        .iter()
        .map(|name| zk.exists(join(&page.path, name)).submit());
    let stats = join_all(stats.collect::<Vec<_>>()).await;
    let children = names.iter().zip(stats).map(|(name, stat)| {
        // If the znode is deleted, or if the user may not read it, it has no Stat.
        let stat = stat.ok().flatten().map(StatJson::from);
        json!({ "name": name, "stat": stat })
    });
    Ok(Json(json!({
        "total": list.total,
        "matching": matching,
        "children": children.collect::<Vec<_>>(),
        "next": names.last().filter(|_| list.omitted > 0),
    })))
}

#[derive(Deserialize)]
pub(crate) struct SearchQuery {
    path: String,
    text: String,
    cursor: Option<String>,
}

/// Searches one chunk of a subtree for names that contain a text. The search ignores case.
pub(crate) async fn search(
    zk: UserHandle,
    Query(search): Query<SearchQuery>,
) -> Result<Json<Value>> {
    let text = search.text.to_lowercase();
    if text.is_empty() {
        let text = "Enter a part of a name to search for.".to_owned();
        return Err(ApiError(StatusCode::BAD_REQUEST, text));
    }
    let mut walk = ChunkedWalk::new(&zk, &search.path, search.cursor);
    let matches = |name: &str| name.to_lowercase().contains(&text);
    let (mut found, mut seen) = (Vec::new(), 0);
    while found.len() < SEARCH_PARENTS_MAX
        && let Some((path, list)) = walk.next(MATCHES_PER_PARENT_MAX, matches).await?
    {
        seen += list.total;
        if !list.names.is_empty() {
            found.push(
                json!({ "path": path, "names": list.names, "count": ItemCount::of(&list).seen }),
            );
        }
    }
    Ok(Json(
        json!({ "found": found, "seen": seen, "cursor": walk.cursor() }),
    ))
}

#[derive(Deserialize)]
pub(crate) struct WriteNodeRequest {
    path: String,
    /// The data in Base64.
    #[serde(default)]
    data: String,
    /// The version that the user has seen. The change fails if the znode has another version.
    #[serde(default)]
    version: i32,
}

impl WriteNodeRequest {
    fn decode_data(&self) -> Result<Vec<u8>> {
        let refuse = |error| {
            ApiError(
                StatusCode::BAD_REQUEST,
                format!("data is not valid Base64: {error}"),
            )
        };
        STANDARD.decode(&self.data).map_err(refuse)
    }
}

pub(crate) async fn set(
    zk: UserHandle,
    Json(change): Json<WriteNodeRequest>,
) -> Result<Json<Value>> {
    let data = change.decode_data()?;
    let stat = zk.set(change.path, data).version(change.version).await?;
    Ok(Json(json!({ "stat": StatJson::from(stat) })))
}

/// Creates a znode with the ACL of its parent.
pub(crate) async fn create(
    zk: UserHandle,
    Json(change): Json<WriteNodeRequest>,
) -> Result<Json<Value>> {
    let data = change.decode_data()?;
    let Some((parent, _)) = split(&change.path) else {
        let text = "A path begins with a slash and does not end with one.".to_owned();
        return Err(ApiError(StatusCode::BAD_REQUEST, text));
    };
    let acl = read_acl_to_copy(&zk, parent).await?;
    let created = zk.create(&change.path, data).acl(acl).await?;
    Ok(Json(json!({ "path": created.path() })))
}

#[derive(Deserialize)]
pub(crate) struct DeleteRequest {
    path: String,
    /// The version that the user has seen.
    version: i32,
    /// Whether to delete the znodes below it too.
    #[serde(default)]
    recursive: bool,
}

pub(crate) async fn delete(
    zk: UserHandle,
    Json(DeleteRequest {
        path,
        version,
        recursive,
    }): Json<DeleteRequest>,
) -> Result<Json<Value>> {
    match zk.delete(&path).version(version).await {
        Err(error) if recursive && error.kind() == ErrorKind::NotEmpty => {}
        deleted => return Ok(deleted.map(|()| Json(Value::Null))?),
    }
    if zk.all_children_number(&path).await? > DELETED_NODES_MAX {
        let text = format!(
            "{path} has more than {DELETED_NODES_MAX} znodes below it. Use `zk deleteall`."
        );
        return Err(ApiError(StatusCode::BAD_REQUEST, text));
    }
    zk.delete_all(path).await?;
    Ok(Json(Value::Null))
}
