//! Finds recipes by the names of the znodes that they create.
//!
//! The module `layout` of the recipes defines the names. Curator and kazoo use the same ones.

use axum::Json;
use axum::extract::Query;
use futures::{FutureExt as _, StreamExt as _, stream};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::Instant;
use zk_client::{ErrorKind, Node, Result};
use zk_proto::EphemeralOwner;
use zk_proto::path::{join, split};
use zk_recipes::__private::{CRON_ELECTION, ContenderQueue, LockRecipe, SemaphoreDirectories};
use zk_recipes::Layout;
use zk_recipes::cron::CronStatus;
use zk_recipes::queue::QueueFormat;

use crate::browser_sessions::UserHandle;
use crate::children::{ChildList, or_empty};
use crate::count::ItemCount;
use crate::error;
use crate::job_queues::{JobQueueReport, is_job_directory, is_job_queue, read_job_queue};
use crate::tree::PathQuery;
use crate::walk::ChunkedWalk;

/// The number of recipes in one chunk.
const RECIPES_PER_CHUNK_MAX: usize = 50;
/// A chunk ends after the directory in which it reaches this number of znodes.
const NAMES_PER_CHUNK_MAX: usize = 20_000;
/// The number of participants, items or revisions that are shown for each recipe.
const ENTRIES_SHOWN_MAX: usize = 50;
/// The number of znodes that are read at once. Each can have 1 MiB.
pub(crate) const READS_IN_FLIGHT_MAX: usize = 4;
/// The number of data bytes that are shown for each znode.
const PREVIEW_BYTES: usize = 120;
/// A longer status of a scheduled job is not shown. The recipe writes at most a few kilobytes.
const CRON_STATUS_BYTES_MAX: usize = 16 * 1024;

const QUEUE_FORMATS: [QueueFormat; 3] = [
    QueueFormat::Curator,
    QueueFormat::Simple,
    QueueFormat::Kazoo,
];
/// The suffix of the directory that a queue creates next to its own directory, for its claims.
const CLAIMS_SUFFIX: &str = "-claims";
/// The child that replaces this directory if the ACLs allow nothing next to the queue.
const INNER_CLAIMS: &str = ".zk-claims";
/// The names of the znodes that clients and recipes keep for themselves begin with this text.
const RESERVED_PREFIX: &str = ".zk-";
/// The names of configuration revisions begin with this text.
const REVISION_PREFIX: &str = "v-";

/// A recipe and its state.
#[derive(Debug, Serialize)]
pub(crate) struct RecipeReport {
    path: String,
    #[serde(flatten)]
    state: RecipeState,
}

#[derive(Debug, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum RecipeState {
    Lock(HoldersAndWaiters),
    ReadWriteLock(HoldersAndWaiters),
    Election(HoldersAndWaiters),
    Semaphore(HoldersAndWaiters),
    Queue {
        length: usize,
        /// The number of items on which consumers work.
        claimed: ItemCount,
        /// The next items. An item on which a consumer works has the session of this consumer.
        next: Vec<RecipeNode>,
    },
    JobQueue(JobQueueReport),
    CronJob {
        /// `None` if the data is no status, as before the first election.
        status: Option<CronStatus>,
        /// The number of instances that take part in the election.
        instances: usize,
    },
    Group {
        size: usize,
        members: Vec<RecipeNode>,
    },
    Configuration {
        /// The number of revisions in the history.
        #[serde(rename = "kept")]
        revision_count: usize,
        /// The newest revision comes first.
        revisions: Vec<RecipeNode>,
        is_staged: bool,
    },
}

/// The holders and the waiting clients. Both lists are in order and have at most
/// [`ENTRIES_SHOWN_MAX`] entries.
#[derive(Debug, Serialize)]
struct HoldersAndWaiters {
    holding: usize,
    holders: Vec<RecipeNode>,
    waiting: usize,
    waiters: Vec<RecipeNode>,
}

/// A znode of a recipe.
#[derive(Debug, Serialize)]
struct RecipeNode {
    name: String,
    path: String,
    version: i32,
    session: Option<String>,
    since_ms: i64,
    /// The beginning of the data, if the data is text.
    text: String,
}

#[derive(Deserialize)]
pub(crate) struct FindRecipesQuery {
    path: String,
    cursor: Option<String>,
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
        match detect_recipe(&zk, &path, children).await {
            Ok(recipe) => found.extend(recipe),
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
    let children = child_names(&zk, &path).await?;
    Ok(Json(json!(detect_recipe(&zk, &path, children).await?)))
}

/// Recognises the recipe at a path by the names of its children.
async fn detect_recipe(
    zk: &UserHandle,
    path: &str,
    children: ChildList,
) -> Result<Option<RecipeReport>> {
    let names = &children.names;
    let has = |name: &str| names.iter().any(|other| other == name);
    let state = if is_part_of_other_recipe(zk, path, names).await? {
        None
    } else if SemaphoreDirectories::are_among(names) {
        Some(read_semaphore(zk, path).await?)
    } else if has("entries") && has("taken") {
        let items = join(path, "entries");
        let children = child_names(zk, &items).await?;
        Some(read_queue(zk, path, &items, &children).await?)
    } else if is_job_queue(zk, path, names).await? {
        Some(RecipeState::JobQueue(
            read_job_queue(zk, path, names).await?,
        ))
    } else if has(CRON_ELECTION) {
        Some(read_cron_job(zk, path).await?)
    } else if has("history") {
        read_configuration(zk, path, has("staged")).await?
    } else if detect_queue_format(names).is_some() {
        Some(read_queue(zk, path, path, &children).await?)
    } else {
        let (mut names, omitted) = (children.names, children.omitted);
        names.retain(|name| !name.starts_with(RESERVED_PREFIX));
        match ContenderQueue::new(names.iter().map(String::as_str)) {
            queue if queue.contenders().is_empty() => read_group(zk, path, &names, omitted).await?,
            // The holder may be among the omitted names.
            _ if omitted > 0 => None,
            queue => Some(read_lock_or_election(zk, path, &queue).await),
        }
    };
    let path = path.to_owned();
    Ok(state.map(|state| RecipeReport { path, state }))
}

/// Whether a directory is a part of another recipe. That recipe shows its contents.
async fn is_part_of_other_recipe(zk: &UserHandle, path: &str, names: &[String]) -> Result<bool> {
    let Some((parent, name)) = split(path) else {
        return Ok(false);
    };
    if path
        .split('/')
        .any(|name| name.starts_with(RESERVED_PREFIX))
    {
        return Ok(true);
    }
    let sibling = match name {
        "locks" => "leases",
        "leases" => "locks",
        "entries" => "taken",
        "taken" => "entries",
        CRON_ELECTION => return Ok(true),
        "history" => return Ok(names.iter().any(|name| name.starts_with(REVISION_PREFIX))),
        _ if name.ends_with(CLAIMS_SUFFIX) => return Ok(true),
        _ => return is_job_directory(zk, parent, name).await,
    };
    Ok(zk.exists(join(parent, sibling)).await?.is_some())
}

/// Returns the names of the children. Returns no names if the znode does not exist.
async fn child_names(zk: &UserHandle, path: &str) -> Result<ChildList> {
    match zk.list(path, usize::MAX, |_| true).await {
        Err(error) if error.kind() == ErrorKind::NoNode => Ok(ChildList::default()),
        children => children,
    }
}

/// Returns the names of the children of a directory without which the recipe is still complete.
/// Returns no names if the znode does not exist or the user may not read it.
async fn child_names_if_readable(zk: &UserHandle, path: &str) -> Result<ChildList> {
    or_empty(child_names(zk, path).await)
}

fn detect_queue_format(names: &[String]) -> Option<QueueFormat> {
    let is_used = |format: &QueueFormat| names.iter().any(|name| format.parse(name).is_some());
    QUEUE_FORMATS.into_iter().find(is_used)
}

/// Reads the first of these znodes. Leaves out znodes that are deleted or that the user may not
/// read.
async fn read_recipe_nodes<'a>(
    zk: &UserHandle,
    path: &str,
    names: impl IntoIterator<Item = &'a str>,
) -> Vec<RecipeNode> {
    let read = async |name: &str| {
        let path = join(path, name);
        let node = zk.get(&path).await.ok()?;
        Some(to_recipe_node(name, path, &node))
    };
    let reads: Vec<_> = names
        .into_iter()
        .take(ENTRIES_SHOWN_MAX)
        .map(|name| read(name).boxed())
        .collect();
    let nodes = stream::iter(reads).buffered(READS_IN_FLIGHT_MAX).boxed();
    nodes
        .collect::<Vec<_>>()
        .await
        .into_iter()
        .flatten()
        .collect()
}

fn to_recipe_node(name: &str, path: String, node: &Node) -> RecipeNode {
    let session = match EphemeralOwner::from_raw(node.stat.ephemeral_owner, true) {
        EphemeralOwner::Session(id) => Some(id.to_string()),
        _ => None,
    };
    RecipeNode {
        name: name.to_owned(),
        path,
        version: node.stat.version,
        session,
        since_ms: node.stat.ctime,
        text: text_preview(&node.data),
    }
}

/// Returns the beginning of the data if it is text.
pub(crate) fn text_preview(data: &[u8]) -> String {
    let text = std::str::from_utf8(data).unwrap_or("");
    let is_text = !text.contains(|c: char| c.is_control() && !c.is_whitespace());
    let end = text.floor_char_boundary(PREVIEW_BYTES);
    text.get(..end).filter(|_| is_text).unwrap_or("").to_owned()
}

async fn read_lock_or_election(
    zk: &UserHandle,
    path: &str,
    queue: &ContenderQueue<'_>,
) -> RecipeState {
    let contenders = queue.contenders();
    let names = contenders.iter().map(|contender| contender.name());
    let holders = queue.holder_count();
    let (holding, waiting) = (names.clone().take(holders), names.skip(holders));
    let (holding, waiting): (Vec<_>, Vec<_>) = (holding.collect(), waiting.collect());
    let contest = HoldersAndWaiters {
        holding: holding.len(),
        holders: read_recipe_nodes(zk, path, holding).await,
        waiting: waiting.len(),
        waiters: read_recipe_nodes(zk, path, waiting).await,
    };
    match queue.recipe() {
        LockRecipe::Lock => RecipeState::Lock(contest),
        LockRecipe::ReadWriteLock => RecipeState::ReadWriteLock(contest),
        LockRecipe::Election => RecipeState::Election(contest),
        LockRecipe::Semaphore => RecipeState::Semaphore(contest),
    }
}

async fn read_semaphore(zk: &UserHandle, path: &str) -> Result<RecipeState> {
    let directories = SemaphoreDirectories::new(path, Layout::Curator);
    let (leases, locks) = (directories.leases, directories.queue);
    let (holding, waiting) = (
        child_names(zk, &leases).await?,
        child_names(zk, &locks).await?,
    );
    let queue = ContenderQueue::new(waiting.names.iter().map(String::as_str));
    let names = queue.contenders().iter().map(|contender| contender.name());
    Ok(RecipeState::Semaphore(HoldersAndWaiters {
        holding: holding.len(),
        holders: read_recipe_nodes(zk, &leases, holding.names.iter().map(String::as_str)).await,
        waiting: queue.contenders().len() + waiting.omitted,
        waiters: read_recipe_nodes(zk, &locks, names).await,
    }))
}

/// Reads the queue at `path`. Its items are the `children` of `items`.
async fn read_queue(
    zk: &UserHandle,
    path: &str,
    items: &str,
    children: &ChildList,
) -> Result<RecipeState> {
    let names = &children.names;
    let format = detect_queue_format(names).unwrap_or_default();
    let mut keyed: Vec<_> = names
        .iter()
        .filter_map(|name| Some((format.parse(name)?, name.as_str())))
        .collect();
    keyed.sort_unstable();
    let claims = if names.iter().any(|name| name == INNER_CLAIMS) {
        join(path, INNER_CLAIMS)
    } else if items == path {
        format!("{path}{CLAIMS_SUFFIX}")
    } else {
        join(path, "taken")
    };
    let claimed = child_names_if_readable(zk, &claims).await?;
    let mut next = read_recipe_nodes(zk, items, keyed.iter().map(|(_, name)| *name)).await;
    let is_shown = |claim: &&str| next.iter().any(|item| item.name == *claim);
    let shown = claimed.names.iter().map(String::as_str).filter(is_shown);
    for claim in read_recipe_nodes(zk, &claims, shown.collect::<Vec<_>>()).await {
        if let Some(item) = next.iter_mut().find(|item| item.name == claim.name) {
            item.session = claim.session;
        }
    }
    Ok(RecipeState::Queue {
        length: keyed.len() + children.omitted,
        claimed: claimed.count(),
        next,
    })
}

async fn read_cron_job(zk: &UserHandle, path: &str) -> Result<RecipeState> {
    let node = match zk.get(path).await {
        Err(error) if error.kind() == ErrorKind::NoNode => None,
        node => Some(node?),
    };
    let node = node.filter(|node| node.data.len() <= CRON_STATUS_BYTES_MAX);
    Ok(RecipeState::CronJob {
        status: node.and_then(|node| serde_json::from_slice(&node.data).ok()),
        instances: child_names(zk, &join(path, CRON_ELECTION)).await?.total,
    })
}

/// Reads a configuration. Returns `None` if the history does not belong to a configuration.
async fn read_configuration(
    zk: &UserHandle,
    path: &str,
    is_staged: bool,
) -> Result<Option<RecipeState>> {
    let history = join(path, "history");
    let mut revisions = child_names(zk, &history).await?.names;
    revisions.retain(|name| name.starts_with(REVISION_PREFIX));
    revisions.sort_unstable_by(|a, b| b.cmp(a));
    if revisions.is_empty() {
        return Ok(None);
    }
    let revision_count = revisions.len();
    let revisions = read_recipe_nodes(zk, &history, revisions.iter().map(String::as_str)).await;
    Ok(Some(RecipeState::Configuration {
        revision_count,
        revisions,
        is_staged,
    }))
}

/// Reads a group. A znode is a group if all its children are ephemeral.
async fn read_group(
    zk: &UserHandle,
    path: &str,
    names: &[String],
    omitted: usize,
) -> Result<Option<RecipeState>> {
    let Some(first) = names.first() else {
        return Ok(None);
    };
    let is_ephemeral = match zk.exists(join(path, first)).await {
        Ok(stat) => stat.is_some_and(|stat| stat.ephemeral_owner != 0),
        Err(error) if error.kind() == ErrorKind::NoAuth => false,
        Err(error) => return Err(error),
    };
    if !is_ephemeral {
        return Ok(None);
    }
    let size = names.len() + omitted;
    let members = read_recipe_nodes(zk, path, names.iter().map(String::as_str)).await;
    let is_group = members.iter().all(|member| member.session.is_some());
    Ok(is_group.then_some(RecipeState::Group { size, members }))
}
