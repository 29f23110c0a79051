//! Recognises recipes by the names of the znodes that they create.
//!
//! The module `layout` of the recipes defines the names. Curator and kazoo use the same ones.

use serde::Serialize;
use zk_client::{ErrorKind, Result};
use zk_proto::path::{join, split};
use zk_recipes::__private::{
    CONFIG_REPORTS, CRON_ELECTION, Contender, LockRecipe, SemaphoreDirectories, is_config_report,
    is_reserved_name, read_config_reports,
};
use zk_recipes::Layout;
use zk_recipes::config::InstanceReport;
use zk_recipes::cron::CronStatus;

use crate::holders::{SemaphoreListing, find_owning_semaphore, read_lock};
use crate::job_queues::{is_job_directory, is_job_queue, read_job_queue};
use crate::nodes::read_nodes;
use crate::queues::{
    has_items, is_item_name, is_locking_queue, is_locking_queue_directory, read_locking_queue,
    read_queue,
};
use crate::reader::{child_names, list_or_empty};
use crate::{ChildList, HoldersAndWaiters, ItemCount, JobQueueReport, RecipeNode, TreeReader};

/// A longer status of a scheduled job is not shown. The recipe writes at most a few kilobytes.
const CRON_STATUS_BYTES_MAX: usize = 16 * 1024;
/// The names of configuration revisions begin with this text.
const REVISION_PREFIX: &str = "v-";

/// A recipe and its state.
#[derive(Debug, Serialize)]
pub struct RecipeReport {
    /// The path that the clients use.
    pub path: String,
    /// The kind and the state.
    #[serde(flatten)]
    pub state: RecipeState,
}

/// The kinds of recipes. The reader limits the length of each list.
#[derive(Debug, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum RecipeState {
    /// A mutex, a leader selector, or kazoo's election.
    Lock(HoldersAndWaiters),
    /// A lock with a reader, or with Curator's name for a writer.
    ReadWriteLock(HoldersAndWaiters),
    /// A leader latch.
    Election(HoldersAndWaiters),
    /// A semaphore.
    Semaphore(HoldersAndWaiters),
    /// A plain queue.
    Queue {
        /// The number of items.
        length: usize,
        /// The number of items on which consumers work.
        claimed: ItemCount,
        /// The next items. An item on which a consumer works has the session of this consumer.
        next: Vec<RecipeNode>,
    },
    /// A job queue.
    JobQueue(JobQueueReport),
    /// A scheduled job.
    CronJob {
        /// `None` if the data is no status, as before the first election.
        status: Option<CronStatus>,
        /// The number of instances that take part in the election.
        instances: usize,
    },
    /// A znode whose children are all ephemeral.
    Group {
        /// The number of members.
        size: usize,
        /// The members, by name.
        members: Vec<RecipeNode>,
    },
    /// A value with a history or with reporting instances.
    Configuration {
        /// The number of revisions in the history.
        #[serde(rename = "kept")]
        revision_count: usize,
        /// The newest revision comes first.
        revisions: Vec<RecipeNode>,
        /// Whether a new value is being tried.
        is_staged: bool,
        /// The number of reporting instances.
        instance_count: usize,
        /// The reports that need attention come first.
        instances: Vec<InstanceReport>,
    },
}

/// Returns the recipe at a path, or `None` if its znode is empty or deleted.
///
/// # Errors
/// The error of a listing or a read.
pub async fn read_recipe(zk: &dyn TreeReader, path: &str) -> Result<Option<RecipeReport>> {
    let children = child_names(zk, path).await?;
    detect_recipe(zk, path, children).await
}

/// Recognises the recipe at a path by its children. A search calls this for each znode that has
/// children, and then finds each recipe once.
///
/// # Errors
/// The error of a listing or a read.
pub async fn detect_recipe(
    zk: &dyn TreeReader,
    path: &str,
    mut children: ChildList,
) -> Result<Option<RecipeReport>> {
    if is_part_of_other_recipe(zk, path, &children.names).await? {
        return Ok(None);
    }
    if let Some(semaphore) = find_owning_semaphore(zk, path).await? {
        return match semaphore.is_leaf() {
            true => Ok(to_report(semaphore.read(zk).await?)),
            false => Ok(None),
        };
    }
    if SemaphoreDirectories::has_leases(&children.names)
        && let Some(semaphore) = SemaphoreListing::find(zk, path, Layout::Curator).await?
    {
        return Ok(to_report(semaphore.read(zk).await?));
    }

    let names = &children.names;
    let state = if is_locking_queue(zk, path, names).await? {
        read_locking_queue(zk, path).await?
    } else if is_job_queue(zk, path, names).await? {
        RecipeState::JobQueue(read_job_queue(zk, path, names).await?)
    } else if children.contains(CRON_ELECTION) {
        read_cron_job(zk, path).await?
    } else if (children.contains("history") || children.contains(CONFIG_REPORTS))
        && let Some(state) = read_configuration(zk, path, children.contains("staged")).await?
    {
        state
    } else if has_items(zk, path, names).await? {
        read_queue(zk, path, &children).await?
    } else if names.iter().any(|name| is_item_name(name)) {
        // These are claims, which their queue shows.
        return Ok(None);
    } else {
        children.names.retain(|name| !is_reserved_name(name));
        return detect_clients(zk, path, &children).await;
    };
    let path = path.to_owned();
    Ok(Some(RecipeReport { path, state }))
}

/// Recognises the recipes whose children are the znodes of clients.
async fn detect_clients(
    zk: &dyn TreeReader,
    path: &str,
    children: &ChildList,
) -> Result<Option<RecipeReport>> {
    let names = &children.names;
    if names.iter().any(|name| Contender::parse(name).is_some()) {
        return match children.omitted {
            0 => Ok(to_report(read_lock(zk, path, names).await?)),
            // The holder may be among the omitted names.
            _ => Ok(None),
        };
    }
    if let Some(first) = names.first()
        && (children.is_without_ephemerals || !is_ephemeral(zk, &join(path, first)).await?)
    {
        return Ok(None);
    }
    if let Some(semaphore) = SemaphoreListing::guess(zk, path, Layout::Kazoo).await? {
        return Ok(to_report(semaphore.read(zk).await?));
    }

    let size = children.count().seen;
    let members = read_nodes(zk, path, names).await?.nodes;
    let is_group = size > 0 && members.iter().all(|member| member.session.is_some());
    let path = path.to_owned();
    let state = RecipeState::Group { size, members };
    Ok(is_group.then_some(RecipeReport { path, state }))
}

async fn is_ephemeral(zk: &dyn TreeReader, path: &str) -> Result<bool> {
    match zk.exists(path).await {
        Ok(stat) => Ok(stat.is_some_and(|stat| stat.ephemeral_owner != 0)),
        Err(error) if error.kind() == ErrorKind::NoAuth => Ok(false),
        Err(error) => Err(error),
    }
}

fn to_report(holders: HoldersAndWaiters) -> Option<RecipeReport> {
    let path = holders.path.clone();
    let state = match holders.kind? {
        LockRecipe::Lock => RecipeState::Lock(holders),
        LockRecipe::ReadWriteLock => RecipeState::ReadWriteLock(holders),
        LockRecipe::Election => RecipeState::Election(holders),
        LockRecipe::Semaphore => RecipeState::Semaphore(holders),
    };
    Some(RecipeReport { path, state })
}

/// Whether a directory is a part of another recipe. That recipe shows its contents.
async fn is_part_of_other_recipe(
    zk: &dyn TreeReader,
    path: &str,
    names: &[String],
) -> Result<bool> {
    let Some((parent, name)) = split(path) else {
        return Ok(false);
    };
    if path.split('/').any(is_reserved_name) {
        return Ok(true);
    }
    match name {
        CRON_ELECTION => Ok(true),
        "history" => Ok(names.iter().any(|name| name.starts_with(REVISION_PREFIX))),
        CONFIG_REPORTS => Ok(names.iter().any(|name| is_config_report(name))),
        _ if is_locking_queue_directory(zk, parent, name).await? => Ok(true),
        _ => is_job_directory(zk, parent, name).await,
    }
}

async fn read_cron_job(zk: &dyn TreeReader, path: &str) -> Result<RecipeState> {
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

/// Reads a configuration. Returns `None` if the znode has neither revisions nor reports.
async fn read_configuration(
    zk: &dyn TreeReader,
    path: &str,
    is_staged: bool,
) -> Result<Option<RecipeState>> {
    let history = join(path, "history");
    let mut revisions = child_names(zk, &history).await?.names;
    let mut instances = read_config_instances(zk, path).await?;
    revisions.retain(|name| name.starts_with(REVISION_PREFIX));
    revisions.sort_unstable_by(|a, b| b.cmp(a));
    if revisions.is_empty() && instances.is_empty() {
        return Ok(None);
    }
    let instance_count = instances.len();
    instances.sort_by_key(|instance| (instance.rejection.is_none(), instance.is_current));
    instances.truncate(zk.limits().shown_max);
    let revision_count = revisions.len();
    let revisions = read_nodes(zk, &history, &revisions).await?.nodes;
    Ok(Some(RecipeState::Configuration {
        revision_count,
        revisions,
        is_staged,
        instance_count,
        instances,
    }))
}

async fn read_config_instances(zk: &dyn TreeReader, path: &str) -> Result<Vec<InstanceReport>> {
    let names = list_or_empty(zk, &join(path, CONFIG_REPORTS)).await?;
    if !names.names.iter().any(|name| is_config_report(name)) {
        return Ok(Vec::new());
    }
    read_config_reports(zk, path).await
}
