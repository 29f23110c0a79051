//! The recognizers of [the table](super::table): whether a recipe is at a znode.
//!
//! The name of a directory proves nothing, because an application can give it to a recipe of its
//! own. So the names, kinds and data of the directory's children must fit too. A recognizer sends
//! no request unless a child of the znode has a name of its layout.

use zk_client::__private::KEEP_NODE;
use zk_client::Result;

use super::barrier::{ROUND_FLAG, is_barrier_node, is_member_name, is_own_member_name};
use super::config::{CONFIG_HISTORY, CONFIG_REPORTS, is_config_report, parse_revision_name};
use super::group::{FLEET_EXIT_LOGS, TTL_CHILD, is_exit_log, is_ttl_child};
use super::item::{CLAIMS_SUFFIX, KAZOO_CLAIMS, KAZOO_ITEMS, is_item_name};
use super::json::parse_object;
use super::lease::read_lease_records;
use super::listing::{
    ChildKind, ChildList, ListedZnode, has_child_of_kind, list_or_empty, none_if_refused, or_empty,
    read_child_kind, read_if_allowed,
};
use super::semaphore::{LEASES_NAME, QUEUE_NAME, is_kazoo_lease_name, is_lease_name};
use super::tasks::{
    COMMIT_INBOXES, COMMIT_PROPOSALS, PARTITIONER_LOCKS, PARTITIONER_MEMBERS, POOL_TASKS,
    is_kazoo_member_name, is_partitioner_member, is_proposal_id, is_published_task,
};
use super::{
    CRON_ELECTION, JOB_QUEUE_PAUSE, JobDirectory, Layout, QueueFormat, SemaphoreDirectories,
    child_path, is_contender_name,
};

/// The number of children that a recognizer reads to find one with the data of its recipe.
const DATA_READS_MAX: usize = 20;

pub(super) async fn is_semaphore(znode: ListedZnode<'_>) -> Result<bool> {
    if !znode.has_child(LEASES_NAME) {
        return Ok(false);
    }
    let leases = znode.list_child(LEASES_NAME).await?;
    // The servers delete the queue's directory while it is empty, if it is a container.
    let queue = match znode.has_child(QUEUE_NAME) {
        true => Some(znode.list_child(QUEUE_NAME).await?),
        false => None,
    };
    let directory = znode.child_path(LEASES_NAME);
    fits_semaphore(znode, &directory, &leases, queue.as_ref()).await
}

/// Without a holder, only the directory beside the znode shows the semaphore.
pub(super) async fn is_kazoo_semaphore(znode: ListedZnode<'_>) -> Result<bool> {
    if znode.path == "/" || !znode.children.is_empty_or_has(is_kazoo_lease_name) {
        return Ok(false);
    }
    let directory = SemaphoreDirectories::new(znode.path, Layout::Kazoo).queue;
    let queue = match none_if_refused(znode.zk.exists(&*directory).await)? {
        Some(_) => Some(list_or_empty(znode.zk, &directory).await?),
        None => None,
    };
    fits_semaphore(znode, znode.path, znode.children, queue.as_ref()).await
}

/// `leases` are the children of `directory`. kazoo's leases have only a UUID as their name, so they
/// count only beside a queue.
async fn fits_semaphore(
    znode: ListedZnode<'_>,
    directory: &str,
    leases: &ChildList,
    queue: Option<&ChildList>,
) -> Result<bool> {
    let has_queue = queue.is_some_and(|queue| queue.is_empty_or_has(is_contender_name));
    if leases.names.is_empty() {
        return Ok(has_queue && !leases.is_hidden);
    }
    let is_lease = match has_queue {
        true => is_kazoo_lease_name,
        false => is_lease_name,
    };
    has_child_of_kind(znode.zk, directory, leases, is_lease, ChildKind::was_client).await
}

pub(super) async fn is_lock(znode: ListedZnode<'_>) -> Result<bool> {
    has_client(znode, is_contender_name).await
}

pub(super) async fn is_cron_job(znode: ListedZnode<'_>) -> Result<bool> {
    let candidates = znode.list_child(CRON_ELECTION).await?;
    Ok(znode.has_child(CRON_ELECTION) && candidates.is_empty_or_has(is_contender_name))
}

pub(super) async fn is_time_lease(znode: ListedZnode<'_>) -> Result<bool> {
    Ok(!read_lease_records(znode).await?.is_empty())
}

/// An item and its claim have the same name, so only their kinds differ.
pub(super) async fn is_queue(znode: ListedZnode<'_>) -> Result<bool> {
    let kind = read_last_item_kind(znode, znode.path, znode.children).await?;
    Ok(match kind {
        None | Some(ChildKind::Ephemeral) => false,
        Some(ChildKind::Persistent) => true,
        Some(ChildKind::Deleted | ChildKind::Unreadable) => !znode.path.ends_with(CLAIMS_SUFFIX),
    })
}

pub(super) async fn has_claims(znode: ListedZnode<'_>) -> Result<bool> {
    let kind = read_last_item_kind(znode, znode.path, znode.children).await?;
    Ok(kind.is_some_and(ChildKind::was_client))
}

pub(super) async fn is_locking_queue(znode: ListedZnode<'_>) -> Result<bool> {
    if !znode.has_child(KAZOO_ITEMS) || !znode.has_child(KAZOO_CLAIMS) {
        return Ok(false);
    }
    let items = znode.list_child(KAZOO_ITEMS).await?;
    let claims = znode.list_child(KAZOO_CLAIMS).await?;
    let directory = znode.child_path(KAZOO_CLAIMS);
    let are_claims = match read_last_item_kind(znode, &directory, &claims).await? {
        Some(kind) => kind.was_client(),
        None => claims.names.is_empty(),
    };
    let is_item = |name: &str| QueueFormat::KazooLocking.parse(name).is_some();
    Ok(are_claims && items.is_empty_or_has(is_item))
}

/// Returns `None` if no child has the name of an item.
async fn read_last_item_kind(
    znode: ListedZnode<'_>,
    directory: &str,
    children: &ChildList,
) -> Result<Option<ChildKind>> {
    match children.names.iter().rfind(|name| is_item_name(name)) {
        Some(name) => read_child_kind(znode.zk, directory, name).await.map(Some),
        None => Ok(None),
    }
}

pub(super) async fn is_job_queue(znode: ListedZnode<'_>) -> Result<bool> {
    let has = |directory: JobDirectory| znode.has_child(directory.name());
    if !has(JobDirectory::Ready) {
        return Ok(false);
    }
    // A worker creates all directories. Producers and operators create only those that they use.
    if JobDirectory::ALL.into_iter().all(has) {
        return Ok(true);
    }
    if has(JobDirectory::Delayed) || znode.has_child(JOB_QUEUE_PAUSE) {
        for directory in [JobDirectory::Ready, JobDirectory::Delayed] {
            let jobs = znode.list_child(directory.name()).await?;
            if !jobs.is_empty_or_has(|name| directory.is_job_name(name)) {
                return Ok(false);
            }
        }
        return Ok(true);
    }
    // A plain queue can have the name `ready` too.
    let is_job = |name: &str| JobDirectory::Ready.is_job_name(name);
    let has_arguments =
        |data: &[u8]| parse_object(data).is_some_and(|job| job.contains_key("args"));
    has_child_with_data(znode, JobDirectory::Ready.name(), is_job, has_arguments).await
}

pub(super) async fn is_configuration(znode: ListedZnode<'_>) -> Result<bool> {
    let history = znode.list_child(CONFIG_HISTORY).await?;
    if history
        .names
        .iter()
        .any(|name| parse_revision_name(name).is_some())
    {
        return Ok(true);
    }
    let reports = znode.list_child(CONFIG_REPORTS).await?;
    Ok(reports.names.iter().any(|name| is_config_report(name)))
}

/// kazoo's members have no record, but kazoo always creates both directories.
pub(super) async fn is_partitioner(znode: ListedZnode<'_>) -> Result<bool> {
    if has_child_with_data(znode, PARTITIONER_MEMBERS, |_| true, is_partitioner_member).await? {
        return Ok(true);
    }
    if !znode.has_child(PARTITIONER_MEMBERS) || !znode.has_child(PARTITIONER_LOCKS) {
        return Ok(false);
    }
    let members = znode.list_child(PARTITIONER_MEMBERS).await?;
    let Some(item) = znode.list_child(PARTITIONER_LOCKS).await?.names.pop() else {
        return Ok(members.is_empty_or_has(is_kazoo_member_name));
    };
    let lock = child_path(&znode.child_path(PARTITIONER_LOCKS), &item);
    let contenders = list_or_empty(znode.zk, &lock).await?;
    let has_contender = contenders.names.iter().any(|name| is_contender_name(name));
    let has_kazoo_member = members.names.iter().any(|name| is_kazoo_member_name(name));
    Ok(has_contender || has_kazoo_member)
}

pub(super) async fn is_task_pool(znode: ListedZnode<'_>) -> Result<bool> {
    if !znode.has_child(POOL_TASKS) {
        return Ok(false);
    }
    // The removal of a task writes the directory, so a pool without tasks shows that it had some.
    let directory = none_if_refused(znode.zk.exists(znode.child_path(POOL_TASKS)).await)?;
    let has_had_tasks = directory.is_some_and(|stat| {
        stat.num_children == 0 && stat.cversion != 0 && stat.version != 0 && stat.data_length == 0
    });
    Ok(
        has_had_tasks
            || has_child_with_data(znode, POOL_TASKS, |_| true, is_published_task).await?,
    )
}

pub(super) async fn is_two_phase_commit(znode: ListedZnode<'_>) -> Result<bool> {
    if !znode.has_child(COMMIT_PROPOSALS) || !znode.has_child(COMMIT_INBOXES) {
        return Ok(false);
    }
    let proposals = znode.list_child(COMMIT_PROPOSALS).await?;
    Ok(proposals.is_empty_or_has(is_proposal_id))
}

pub(super) async fn is_fleet(znode: ListedZnode<'_>) -> Result<bool> {
    let has_exits = |log: &[u8]| !log.is_empty() && is_exit_log(log);
    has_child_with_data(znode, FLEET_EXIT_LOGS, |_| true, has_exits).await
}

/// The members of other libraries have only a UUID as their name, so they count only in a round.
pub(super) async fn is_double_barrier(znode: ListedZnode<'_>) -> Result<bool> {
    match znode.has_child(ROUND_FLAG) {
        true => has_client(znode, is_member_name).await,
        false => has_client(znode, is_own_member_name).await,
    }
}

pub(super) async fn is_ttl_node(znode: ListedZnode<'_>) -> Result<bool> {
    if !znode.names().eq([TTL_CHILD]) {
        return Ok(false);
    }
    let child = read_if_allowed(znode.zk, &znode.child_path(TTL_CHILD)).await?;
    Ok(child.is_some_and(|child| is_ttl_child(&child)))
}

pub(super) async fn is_group(znode: ListedZnode<'_>) -> Result<bool> {
    match znode.names().next() {
        Some(first) if !znode.children.is_without_ephemerals => {
            Ok(read_child_kind(znode.zk, znode.path, first).await? == ChildKind::Ephemeral)
        }
        _ => Ok(false),
    }
}

/// A barrier whose znode has had children has the child that keeps it. Other such znodes are the
/// directories of idle recipes.
pub(super) async fn is_barrier(znode: ListedZnode<'_>) -> Result<bool> {
    if znode.path == "/" || znode.names().next().is_some() {
        return Ok(false);
    }
    let is_kept = znode.has_child(KEEP_NODE);
    match none_if_refused(znode.zk.exists(znode.path).await)? {
        Some(stat) if is_kept || stat.cversion == 0 => {
            is_barrier_node(znode.zk, znode.path, &stat).await
        }
        _ => Ok(false),
    }
}

async fn has_client(znode: ListedZnode<'_>, is_name: fn(&str) -> bool) -> Result<bool> {
    let ListedZnode { zk, path, children } = znode;
    has_child_of_kind(zk, path, children, is_name, ChildKind::was_client).await
}

/// Whether one of the first matching children of the znode's child `name` has matching data.
async fn has_child_with_data(
    znode: ListedZnode<'_>,
    name: &str,
    is_name: fn(&str) -> bool,
    is_data: fn(&[u8]) -> bool,
) -> Result<bool> {
    if !znode.has_child(name) {
        return Ok(false);
    }
    let directory = znode.child_path(name);
    let children = znode.zk.list_children(&directory, DATA_READS_MAX, &is_name);
    for name in or_empty(children.await)?.names {
        let child = read_if_allowed(znode.zk, &child_path(&directory, &name)).await?;
        if child.is_some_and(|child| is_data(&child.data)) {
            return Ok(true);
        }
    }
    Ok(false)
}
