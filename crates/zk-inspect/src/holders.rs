//! Finds the clients that hold a lock, a semaphore or a leadership, and those that wait.

use std::collections::{BTreeMap, BTreeSet};

use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use serde::Serialize;
use zk_client::__private::pipeline;
use zk_client::{Error, Result};
use zk_proto::Zxid;
use zk_proto::path::join;
use zk_recipes::__private::{
    CRON_ELECTION, CandidateKind, Contender, ContenderQueue, ListedZnode, LockRecipe, RecipeKind,
    SemaphoreDirectories, control_directory_of_election, is_contender_name, is_kazoo_lease_name,
};
use zk_recipes::Layout;

use crate::nodes::read_nodes;
use crate::ranks::read_ranks;
use crate::reader::list_directory;
use crate::{RecipeNode, TreeReader};

/// The holders and the waiters. Both lists are in order, and the reader limits their lengths.
#[derive(Debug, Serialize)]
pub struct HoldersAndWaiters {
    /// The path that the clients lock.
    #[serde(skip)]
    pub path: String,
    /// `None` if no znode is left that shows the kind.
    #[serde(skip)]
    pub kind: Option<LockRecipe>,
    /// The number of certain holders.
    pub holding: usize,
    /// Whether one more lease exists, whose client may still be waiting.
    pub has_uncertain_holder: bool,
    /// The holders, and the uncertain one last.
    pub holders: Vec<RecipeNode>,
    /// The number of waiters.
    pub waiting: usize,
    /// The waiters, in the order of the queue.
    pub waiters: Vec<RecipeNode>,
    /// Whether only some clients use kazoo's names. A waiter may then hold the lock too.
    pub has_mixed_layouts: bool,
    /// The error of the first znode that is in no list because the user may not read it.
    #[serde(skip)]
    pub refusal: Option<Error>,
}

/// Reads the lock, election or semaphore at `path`, or the semaphore that `path` is a directory of.
/// Returns `None` if there is none.
///
/// # Errors
/// The error of a listing or a read.
pub async fn read_holders(zk: &dyn TreeReader, path: &str) -> Result<Option<HoldersAndWaiters>> {
    if let Some((kind, owner)) = RecipeKind::find_owner(zk, path).await?
        && let Some(layout) = layout_of_semaphore(kind)
    {
        return read_semaphore(zk, owner, layout).await.map(Some);
    }
    let children = &list_directory(zk, path).await?;
    let znode = ListedZnode { zk, path, children };
    // A recipe with a holder comes before the remains of another one.
    let mut kind = RecipeKind::find_holder(znode).await?;
    for idle in [
        RecipeKind::Semaphore,
        RecipeKind::KazooSemaphore,
        RecipeKind::CronJob,
    ] {
        if kind.is_none() && idle.is_at(znode).await? {
            kind = Some(idle);
        }
    }
    if let Some(layout) = kind.and_then(layout_of_semaphore) {
        return read_semaphore(zk, path, layout).await.map(Some);
    }
    if kind == Some(RecipeKind::CronJob) {
        let election = join(path, CRON_ELECTION);
        let candidates = list_directory(zk, &election).await?;
        let holders = read_lock(zk, &election, &candidates.names).await?;
        let kind = Some(LockRecipe::Election);
        return Ok(Some(HoldersAndWaiters { kind, ..holders }));
    }

    let is_lock = match children.names.as_slice() {
        // A directory that has had children may be a lock that is free now.
        [] => (zk.exists(path).await?).is_some_and(|stat| stat.cversion != 0),
        // A persistent znode with such a name blocks the lock too.
        names => names.iter().any(|name| is_contender_name(name)),
    };
    if is_lock {
        return read_lock(zk, path, &children.names).await.map(Some);
    }
    // The path can be a semaphore whose leases the user may not read. This then fails.
    list_directory(zk, &SemaphoreDirectories::new(path, Layout::Curator).leases).await?;
    Ok(None)
}

const fn layout_of_semaphore(kind: RecipeKind) -> Option<Layout> {
    match kind {
        RecipeKind::Semaphore => Some(Layout::Curator),
        RecipeKind::KazooSemaphore => Some(Layout::Kazoo),
        _ => None,
    }
}

/// Reads the lock or election whose directory has these children.
pub(crate) async fn read_lock(
    zk: &dyn TreeReader,
    path: &str,
    names: &[String],
) -> Result<HoldersAndWaiters> {
    let mut queue = ContenderQueue::new(names);
    if !queue.is_certain() {
        let czxids = read_czxids(zk, path, &names_of(&queue)).await?;
        queue.sort_by_zxid(|name| czxids.get(name));
    }
    let in_order = names_of(&queue);
    let (first, others) = in_order.split_at(queue.holder_count());
    let holders = read_nodes(zk, path, first).await?;
    let waiters = read_nodes(zk, path, others).await?;

    // A holder that has left since the listing has passed the lock on.
    let deleted = BTreeSet::from_iter(holders.deleted.into_iter().chain(waiters.deleted));
    queue.retain(|name| !deleted.contains(name));
    let mut nodes = holders.nodes;
    nodes.extend(waiters.nodes);
    add_ranks(zk, path, &mut nodes).await?;
    let is_undecided = |node: &RecipeNode| node.is_undecided && queue.first() == Some(&node.name);
    let holding = match nodes.iter().any(is_undecided) {
        true => 0,
        false => queue.holder_count(),
    };
    let holder_names = BTreeSet::from_iter(names_of(&queue).into_iter().take(holding));
    let nodes = nodes.into_iter();
    let (holder_nodes, waiter_nodes) = nodes.partition(|node| holder_names.contains(&*node.name));
    let has_other_names = |layout| queue.blind_family(layout).is_some();
    Ok(HoldersAndWaiters {
        path: path.to_owned(),
        kind: queue.first().map(|_| queue.recipe()),
        holding,
        has_uncertain_holder: false,
        holders: holder_nodes,
        waiting: queue.contenders().len() - holding,
        waiters: waiter_nodes,
        has_mixed_layouts: has_other_names(Layout::Curator) && has_other_names(Layout::Kazoo),
        refusal: holders.refusal.or(waiters.refusal),
    })
}

/// Reads the ranks if a candidate has one.
async fn add_ranks(zk: &dyn TreeReader, path: &str, nodes: &mut [RecipeNode]) -> Result<()> {
    let kind = |node: &RecipeNode| CandidateKind::of_name(&node.name);
    let has_ranks = nodes
        .iter()
        .map(kind)
        .any(|kind| kind == Some(CandidateKind::Ranked));
    let Some(directory) = control_directory_of_election(path).filter(|_| has_ranks) else {
        return Ok(());
    };
    let records = read_ranks(zk, &directory).await?.into_iter();
    let ranks = BTreeMap::from_iter(records.map(|record| (record.candidate, record.rank)));
    for node in nodes {
        node.rank = ranks.get(&node.name).copied().flatten();
    }
    Ok(())
}

pub(crate) async fn read_semaphore(
    zk: &dyn TreeReader,
    path: &str,
    layout: Layout,
) -> Result<HoldersAndWaiters> {
    let directories = SemaphoreDirectories::new(path, layout);
    let lease_list = list_directory(zk, &directories.leases).await?;
    let queue_list = list_directory(zk, &directories.queue).await?;
    let mut names = Vec::from_iter(lease_list.names.iter().map(String::as_str));
    names.retain(|name| is_kazoo_lease_name(name));
    let czxids = read_czxids(zk, &directories.leases, &names).await?;
    names.retain(|name| czxids.contains_key(*name));
    names.sort_by_key(|name| czxids.get(*name));
    let mut leases = read_nodes(zk, &directories.leases, &names).await?;
    let queue = read_lock(zk, &directories.queue, &queue_list.names).await?;

    // Curator's first waiter creates its lease, and then waits until the leases are few enough.
    // Our client leaves the same znodes if one of its tasks has a permit and the next one
    // waits.
    let mut has_uncertain_holder = false;
    if let (Layout::Curator, Some(first), Some(&name)) =
        (layout, queue.holders.first(), names.last())
        && let Some(newest) = zk.exists(join(&directories.leases, name)).await?
    {
        let is_own = first.session.map(|id| id.0) == Some(newest.ephemeral_owner);
        has_uncertain_holder = is_own && first.czxid < newest.czxid;
        if let Some(lease) = leases.nodes.last_mut().filter(|lease| lease.name == name) {
            lease.may_be_waiting = has_uncertain_holder;
        }
    }
    let lease_count = names.len() - leases.deleted.len() + lease_list.omitted;
    Ok(HoldersAndWaiters {
        path: path.to_owned(),
        kind: Some(LockRecipe::Semaphore),
        holding: lease_count.saturating_sub(has_uncertain_holder.into()),
        has_uncertain_holder,
        holders: leases.nodes,
        waiting: queue.holding + queue.waiting + queue_list.omitted,
        waiters: queue.holders.into_iter().chain(queue.waiters).collect(),
        has_mixed_layouts: false,
        refusal: leases.refusal.or(queue.refusal),
    })
}

fn names_of<'a>(queue: &ContenderQueue<'a>) -> Vec<&'a str> {
    queue.contenders().iter().map(Contender::name).collect()
}

/// Returns the zxid of each creation, without the znodes that were deleted after the listing.
async fn read_czxids(
    zk: &dyn TreeReader,
    directory: &str,
    names: &[&str],
) -> Result<BTreeMap<String, Zxid>> {
    let read = async |name: &str| {
        let stat = zk.exists(join(directory, name)).await?;
        Ok::<_, Error>(stat.map(|stat| (name.to_owned(), stat.czxid)))
    };
    let reads = Vec::from_iter(names.iter().map(|name| read(name).boxed()));
    let czxids: Vec<_> = pipeline(reads).boxed().try_collect().await?;
    Ok(czxids.into_iter().flatten().collect())
}
