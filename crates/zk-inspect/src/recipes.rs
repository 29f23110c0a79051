//! Reads the state of the recipe at a path. The table of layouts in the recipes recognises it.

use futures::future::OptionFuture;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use serde::Serialize;
use zk_client::{ErrorKind, Result};
use zk_proto::path::join;
use zk_recipes::__private::{
    CONFIG_HISTORY, CONFIG_NOTES, CONFIG_REPORTS, CONFIG_STAGED, CRON_ELECTION, ChangeNote,
    ListedZnode, LockRecipe, PARTITIONER_LOCKS, PARTITIONER_MEMBERS, POOL_MEMBERS, POOL_TASKS,
    RecipeKind, StagedSummary, describe_staged_value, is_config_report, is_reserved_name,
    list_or_empty, parse_revision_name, read_config_reports, read_if_allowed, read_note,
};
use zk_recipes::Layout;
use zk_recipes::config::InstanceReport;
use zk_recipes::cron::CronStatus;

use crate::barriers::{find_barriers, read_double_barrier};
use crate::holders::{read_lock, read_semaphore};
use crate::job_queues::read_job_queue;
use crate::leases::is_counted_lease;
use crate::nodes::read_nodes;
use crate::queues::{read_locking_queue, read_queue};
use crate::reader::{child_names, list_directory};
use crate::{
    ChildList, HoldersAndWaiters, ItemCount, JobQueueReport, LeaseReport, LeaseTaker, RecipeNode,
    TreeReader, read_leases, read_takers,
};

/// A longer status of a scheduled job is not shown. The recipe writes at most a few kilobytes.
const CRON_STATUS_BYTES_MAX: usize = 16 * 1024;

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
    /// A mutex, Curator's leader selector, or kazoo's election.
    Lock(HoldersAndWaiters),
    /// A lock with a reader, or with Curator's name for a writer.
    ReadWriteLock(HoldersAndWaiters),
    /// A leader latch, or a leader selector of this library.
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
    /// A partitioner. The lock of each item is a recipe of its own.
    Partitioner {
        /// The number of items that have a lock.
        items: usize,
        /// The number of members.
        size: usize,
        /// The members, by name.
        members: Vec<RecipeNode>,
    },
    /// A task pool. The election of each task is a recipe of its own.
    TaskPool {
        /// The number of tasks.
        tasks: usize,
        /// The number of members.
        size: usize,
        /// The members, by name.
        members: Vec<RecipeNode>,
    },
    /// A time lease.
    TimeLease {
        /// The records, also of the leases that have ended.
        leases: Vec<LeaseReport>,
        /// The clients that wait, the oldest first.
        takers: Vec<LeaseTaker>,
    },
    /// A barrier that is set, or another unused znode without data.
    Barrier,
    /// A double barrier with members.
    DoubleBarrier {
        /// The number of members.
        size: usize,
        /// The number of members that begins a round, if their names show it.
        needed: Option<usize>,
        /// Whether a round is in progress.
        has_begun: bool,
        /// The members, by name.
        members: Vec<RecipeNode>,
    },
    /// A value with a history or with reporting instances.
    Configuration {
        /// The number of revisions in the history.
        #[serde(rename = "kept")]
        revision_count: usize,
        /// The newest revision comes first.
        revisions: Vec<ConfigRevision>,
        /// Whether a new value is being tried.
        is_staged: bool,
        /// The canaries and the note of that value.
        staged: Option<StagedSummary>,
        /// The number of reporting instances.
        instance_count: usize,
        /// The reports that need attention come first.
        instances: Vec<InstanceReport>,
    },
}

/// A revision in the history of a configuration.
#[derive(Debug, Serialize)]
pub struct ConfigRevision {
    /// The znode with the value.
    #[serde(flatten)]
    pub node: RecipeNode,
    /// The author and the message.
    pub note: ChangeNote,
}

/// Returns the recipe at a path, or `None` if its znode is empty or deleted.
///
/// # Errors
/// The error of a listing or a read.
pub async fn read_recipe(zk: &dyn TreeReader, path: &str) -> Result<Option<RecipeReport>> {
    detect_recipe(zk, path, &child_names(zk, path).await?).await
}

/// Returns the recipe at a path whose children are known. A plain directory costs no request.
///
/// # Errors
/// The error of a listing or a read.
pub async fn detect_recipe(
    zk: &dyn TreeReader,
    path: &str,
    children: &ChildList,
) -> Result<Option<RecipeReport>> {
    match examine(zk, path, children).await? {
        Finding::Recipe(report) => Ok(Some(*report)),
        Finding::OtherRecipe | Finding::Directory => Ok(None),
    }
}

/// Returns the recipe at a path, or else the barriers among its children. A search calls this for
/// each znode that has children, and then finds each recipe once. Each child of a plain directory
/// costs a request.
///
/// # Errors
/// The error of a listing or a read.
pub async fn detect_recipes(
    zk: &dyn TreeReader,
    path: &str,
    children: &ChildList,
) -> Result<Vec<RecipeReport>> {
    match examine(zk, path, children).await? {
        Finding::Recipe(report) => Ok(vec![*report]),
        Finding::OtherRecipe => Ok(Vec::new()),
        Finding::Directory => find_barriers(zk, path, children).await,
    }
}

/// What a znode is.
enum Finding {
    Recipe(Box<RecipeReport>),
    /// A part of a recipe that is shown at another path, or a recipe that has no state to show.
    OtherRecipe,
    Directory,
}

async fn examine(zk: &dyn TreeReader, path: &str, children: &ChildList) -> Result<Finding> {
    if path.split('/').any(is_reserved_name) {
        return Ok(Finding::OtherRecipe);
    }
    let (path, state) = match RecipeKind::find_owner(zk, path).await? {
        // A search passes over the semaphore's own znode while that has no children.
        Some((RecipeKind::KazooSemaphore, owner)) if child_names(zk, owner).await?.total == 0 => {
            let semaphore = read_semaphore(zk, owner, Layout::Kazoo).await?;
            (owner, to_state(semaphore))
        }
        // The parts of these show what they are: a group of agents, claims, or a record.
        None | Some((RecipeKind::Fleet | RecipeKind::Queue | RecipeKind::TimeLease, _)) => {
            match RecipeKind::recognize(ListedZnode { zk, path, children }).await? {
                Some(kind) => (path, read_state(zk, kind, path, children).await?),
                None => return Ok(Finding::Directory),
            }
        }
        Some(_) => return Ok(Finding::OtherRecipe),
    };
    let path = path.to_owned();
    Ok(match state {
        Some(state) => Finding::Recipe(Box::new(RecipeReport { path, state })),
        None => Finding::OtherRecipe,
    })
}

async fn read_state(
    zk: &dyn TreeReader,
    kind: RecipeKind,
    path: &str,
    children: &ChildList,
) -> Result<Option<RecipeState>> {
    let names = &children.names;
    Ok(match kind {
        RecipeKind::Semaphore => to_state(read_semaphore(zk, path, Layout::Curator).await?),
        RecipeKind::KazooSemaphore => to_state(read_semaphore(zk, path, Layout::Kazoo).await?),
        // The holder may be among the omitted names.
        RecipeKind::Lock if children.omitted > 0 => None,
        RecipeKind::Lock => to_state(read_lock(zk, path, names).await?),
        RecipeKind::Queue => Some(read_queue(zk, path, children).await?),
        RecipeKind::LockingQueue => Some(read_locking_queue(zk, path).await?),
        RecipeKind::JobQueue => Some(RecipeState::JobQueue(
            read_job_queue(zk, path, names).await?,
        )),
        RecipeKind::CronJob => Some(read_cron_job(zk, path).await?),
        RecipeKind::Configuration => Some(read_configuration(zk, path).await?),
        RecipeKind::Partitioner => {
            let (size, members) = read_members(zk, &join(path, PARTITIONER_MEMBERS)).await?;
            let items = count_children(zk, &join(path, PARTITIONER_LOCKS)).await?;
            Some(RecipeState::Partitioner {
                items,
                size,
                members,
            })
        }
        RecipeKind::TaskPool => {
            let (size, members) = read_members(zk, &join(path, POOL_MEMBERS)).await?;
            let tasks = count_children(zk, &join(path, POOL_TASKS)).await?;
            Some(RecipeState::TaskPool {
                tasks,
                size,
                members,
            })
        }
        RecipeKind::TimeLease if is_counted_lease(zk, path).await? => None,
        RecipeKind::TimeLease => {
            let leases = read_leases(ListedZnode { zk, path, children }).await?;
            let takers = read_takers(zk, path).await?;
            Some(RecipeState::TimeLease { leases, takers })
        }
        RecipeKind::Barrier => Some(RecipeState::Barrier),
        RecipeKind::DoubleBarrier => Some(read_double_barrier(zk, path, children).await?),
        RecipeKind::Group => read_group(zk, path, children).await?,
        RecipeKind::TwoPhaseCommit
        | RecipeKind::Fleet
        | RecipeKind::Claims
        | RecipeKind::TtlNode => None,
    })
}

/// Returns `None` if one of the first children is persistent.
async fn read_group(
    zk: &dyn TreeReader,
    path: &str,
    children: &ChildList,
) -> Result<Option<RecipeState>> {
    let names = Vec::from_iter(children.names.iter().filter(|name| !is_reserved_name(name)));
    let size = names.len() + children.omitted;
    let members = read_nodes(zk, path, &names).await?.nodes;
    let is_group = members.iter().all(|member| member.session.is_some());
    Ok(is_group.then_some(RecipeState::Group { size, members }))
}

/// Returns the number of the members in a directory, and the first ones.
async fn read_members(zk: &dyn TreeReader, directory: &str) -> Result<(usize, Vec<RecipeNode>)> {
    let children = list_directory(zk, directory).await?;
    let members = read_nodes(zk, directory, &children.names).await?.nodes;
    Ok((ItemCount::of(&children).seen, members))
}

async fn count_children(zk: &dyn TreeReader, directory: &str) -> Result<usize> {
    Ok(ItemCount::of(&list_directory(zk, directory).await?).seen)
}

fn to_state(holders: HoldersAndWaiters) -> Option<RecipeState> {
    Some(match holders.kind? {
        LockRecipe::Lock => RecipeState::Lock(holders),
        LockRecipe::ReadWriteLock => RecipeState::ReadWriteLock(holders),
        LockRecipe::Election => RecipeState::Election(holders),
        LockRecipe::Semaphore => RecipeState::Semaphore(holders),
    })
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

async fn read_configuration(zk: &dyn TreeReader, path: &str) -> Result<RecipeState> {
    let history = join(path, CONFIG_HISTORY);
    let mut revisions = child_names(zk, &history).await?.names;
    let mut instances = read_config_instances(zk, path).await?;
    revisions.retain(|name| parse_revision_name(name).is_some());
    revisions.sort_unstable_by(|a, b| b.cmp(a));
    let staged = read_if_allowed(zk, &join(path, CONFIG_STAGED)).await?;
    let staged = staged.and_then(|node| describe_staged_value(&node.data, &node.stat));
    let instance_count = instances.len();
    instances.sort_by_key(|instance| {
        (
            instance.rejection.is_none(),
            instance.is_current,
            instance.is_confirmed,
        )
    });
    instances.truncate(zk.limits().shown_max);
    let revision_count = revisions.len();
    let revisions = read_nodes(zk, &history, &revisions).await?.nodes;
    Ok(RecipeState::Configuration {
        revision_count,
        revisions: add_notes(zk, path, revisions).await?,
        is_staged: staged.is_some(),
        staged,
        instance_count,
        instances,
    })
}

async fn add_notes(
    zk: &dyn TreeReader,
    path: &str,
    nodes: Vec<RecipeNode>,
) -> Result<Vec<ConfigRevision>> {
    let noted = list_or_empty(zk, &join(path, CONFIG_NOTES)).await?.names;
    let read = async |node: RecipeNode| {
        let number = parse_revision_name(&node.name).filter(|_| noted.contains(&node.name));
        let stored =
            match OptionFuture::from(number.map(|number| read_note(zk, path, number))).await {
                Some(Err(error)) if error.kind() == ErrorKind::NoAuth => None,
                stored => stored.transpose()?,
            };
        let note = stored.unwrap_or_default().of_revision(node.czxid);
        Ok(ConfigRevision { node, note })
    };
    let reads = Vec::from_iter(nodes.into_iter().map(|node| read(node).boxed()));
    let revisions = stream::iter(reads).buffered(zk.limits().in_flight_max);
    revisions.boxed().try_collect().await
}

async fn read_config_instances(zk: &dyn TreeReader, path: &str) -> Result<Vec<InstanceReport>> {
    let names = list_or_empty(zk, &join(path, CONFIG_REPORTS)).await?;
    if !names.names.iter().any(|name| is_config_report(name)) {
        return Ok(Vec::new());
    }
    read_config_reports(zk, path).await
}
