//! The queue in which clients contend for a lock, a leadership or another resource.
//!
//! ```text
//!            ┌─────────────── own znode gone, session over ────────────────┐
//!            ▼                                                             │
//!   live session ─► create (ephemeral, sequential, protected), list ─► position?
//!                                                                ▲      │    │
//!                                            watched znode gone ─┘◄─────┘    └─► first: won, with
//!                                                                 behind         a valid lease
//! ```
//!
//! If the reply to the create is lost, the client finds out whether the znode exists. If the caller
//! stops waiting, the client deletes the znode ([`zk_client::ops::Create::owned`]).
//!
//! A contender requests the list of children right after its create, without waiting for the reply,
//! so it gets a free lock in one round trip. Each contender watches only the last contender that
//! excludes it. So a release wakes one client, or all readers that waited for a writer.
//!
//! A list need not contain all contenders: `zk-server` returns one page with the contender and its
//! nearest predecessors. If that page has a predecessor that excludes the contender, it waits. Only
//! a complete page or the list of all children proves that the contender is first. The page of a
//! reader has all writers instead, and leaves out other readers.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::StreamExt;
use futures::future::join;
use futures::stream::SelectAll;
use tracing::{Instrument, Span, debug_span, warn};
use zk_client::__private::PageNames;
use zk_client::ops::{Create, CreateOwned, Pending};
use zk_client::{ErrorKind, Handle, Lease, Node, OwnedNode, SessionRef, Txn, Zxid};
use zk_proto::inheritance::AclRole;
use zk_proto::path::{parent_of, split};

use crate::election::LeaderView;
use crate::error::{Error, Result};
use crate::fencing_token::FencingToken;
use crate::guard::held_nodes::{HeldNodes, delete_owned_node};
use crate::layout::{
    CandidateKind, ChildKind, ChildList, Contender, ContenderQueue, Layout, LockKind, Position,
    RecipeKind, StoredLease, child_path, is_candidate_name, is_contender_name, is_reserved_name,
    list_or_empty, read_child_kind,
};
use crate::lock::long_wait::LongWaitReport;
use crate::lock::options::LockOptions;
use crate::resource::Resource;
use crate::support::arguments::{check_path, invalid_argument};
use crate::support::attempts::{
    Attempt, RetryExt, in_session, repeat, wait_for_event, while_connected,
};
use crate::support::clock::{from_unix_ms, now};
use crate::support::other_recipes::refuse_other_holders;
use crate::support::parents::ParentRule;
use crate::support::stale_reads::read_after_sync;

/// A client that holds a lock, leads an election, or waits.
///
/// ```
/// # use zk_recipes::{lock::*, *};
/// # zk_testkit::run_example(async |zk, _| {
/// let latch = LeaderLatch::new(&zk, "/election", "host-1");
/// let _leader = latch.campaign().await?;
/// let Participant { id, is_holder, .. } = latch.participants().await?.remove(0);
/// assert!(is_holder && id == "host-1");
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Participant {
    /// The path of its znode.
    pub path: String,
    /// The data of its znode. In an election, this is the id of the candidate.
    pub id: Bytes,
    /// Its fencing token. After an upgrade or a downgrade, the holder of an
    /// [`RwLock`](crate::RwLock) keeps its first token, which is lower than this one.
    pub token: FencingToken,
    /// Whether this client holds the lock or leads.
    pub is_holder: bool,
    /// The [rank](crate::LeaderLatch::set_rank) that a candidate has published. Only
    /// `participants` reads it.
    pub rank: Option<u64>,
}

impl Participant {
    pub(crate) fn new(path: String, node: Node, is_holder: bool) -> Self {
        Self {
            path,
            id: node.data,
            token: node.stat.czxid.into(),
            is_holder,
            rank: None,
        }
    }

    /// Returns the holder of a lease at this time, if it has one that has begun its term.
    pub(crate) fn of_lease(lease: &StoredLease, time: SystemTime) -> Option<Self> {
        (lease.is_held_at(time) && !lease.is_offer).then(|| Self {
            path: lease.path.clone(),
            id: lease.holder.clone().into(),
            token: lease.token,
            is_holder: true,
            rank: None,
        })
    }
}

/// A directory in which clients contend.
#[derive(Debug, Clone)]
pub(crate) struct LockQueue {
    pub(crate) zk: Handle,
    pub(crate) directory: String,
    pub(crate) options: LockOptions,
    resource: Resource,
    parents: ParentRule,
    /// The recipe whose path the first contender holds, if it holds a path as a whole.
    recipe: Option<RecipeKind>,
    /// The mark in the names of this client's znodes.
    candidate: Option<CandidateKind>,
}

impl LockQueue {
    pub(crate) fn new(zk: &Handle, directory: impl Into<String>, options: LockOptions) -> Self {
        Self {
            zk: options.apply_acl(zk),
            directory: directory.into(),
            parents: options.parent_rule(1),
            options,
            resource: Resource::Lock,
            recipe: None,
            candidate: None,
        }
    }

    /// Returns the queue of a lock that an application has placed at `path`.
    pub(crate) fn of_lock(zk: &Handle, path: impl Into<String>, options: LockOptions) -> Self {
        Self::new(zk, path, options.or_process_name()).for_recipe(RecipeKind::Lock)
    }

    /// Makes the first contender fail while a client of another recipe holds the recipe's path. For
    /// any recipe other than a lock, that path is the parent of the directory.
    pub(crate) const fn for_recipe(mut self, recipe: RecipeKind) -> Self {
        self.recipe = Some(recipe);
        self
    }

    /// Declares that the directory is this many levels below the recipe's own path.
    pub(crate) fn at_depth(mut self, depth: usize) -> Self {
        self.parents = self.options.parent_rule(depth + 1);
        self
    }

    /// Sets what the clients contend for, if that is not a lock.
    pub(crate) const fn for_resource(mut self, resource: Resource) -> Self {
        self.resource = resource;
        self
    }

    /// Marks the names of this client's znodes.
    pub(crate) const fn for_candidate(mut self, kind: CandidateKind) -> Self {
        self.candidate = Some(kind);
        self
    }

    /// Whether this is the queue of an application's lock, whose holders usually leave soon.
    pub(super) fn is_lock(&self) -> bool {
        self.recipe == Some(RecipeKind::Lock) && self.resource == Resource::Lock
    }

    /// Begins the term of a znode in the directory.
    pub(crate) fn hold(&self, node: OwnedNode) -> HeldNodes {
        let lease = node.session().lease();
        HeldNodes::new(self.resource, node, lease, self.options.loss)
    }

    /// Contends until this client holds the lock. If the client loses its position, it contends
    /// again.
    pub(crate) fn acquire(&self, kind: LockKind) -> impl Future<Output = Result<HeldNodes>> {
        let acquiring = async move {
            loop {
                let waiter = self.enqueue(kind).await?;
                let acquired = waiter.acquire().await?;
                if let Some(held_nodes) = acquired {
                    return Ok(held_nodes);
                }
            }
        };
        acquiring.instrument(self.tracing_span())
    }

    /// Creates the tracing span for the wait.
    pub(crate) fn tracing_span(&self) -> Span {
        debug_span!(target: "zk_recipes", "wait", zk.path = self.directory)
    }

    /// Takes the lock if no other contender excludes this client. Otherwise deletes the client's
    /// znode and returns `None`.
    pub(crate) async fn try_acquire(&self, kind: LockKind) -> Result<Option<HeldNodes>> {
        let attempts = async {
            loop {
                let mut waiter = self.enqueue(kind).await?;
                match waiter.read_confirmed_position().await? {
                    WaiterPosition::NodeDeleted => {}
                    WaiterPosition::First => return Ok(Some(waiter.into_held_nodes())),
                    WaiterPosition::Behind(path) => {
                        let session = waiter.node.session().clone();
                        let check = check_contender(&session, &path);
                        let (deleted, checked) = join(delete_owned_node(waiter.node), check).await;
                        deleted?;
                        checked?;
                        return Ok(None);
                    }
                }
            }
        };
        while_connected(&self.zk, attempts).await
    }

    /// Returns all contenders in order, after all finished writes.
    pub(crate) async fn participants(&self) -> Result<Vec<Participant>> {
        let names = self.list_synced_children().await?;
        self.read_contenders(&names).await
    }

    /// Like [`participants`](Self::participants), for a caller that needs no sync.
    pub(crate) async fn read_queue(&self) -> Result<Vec<Participant>> {
        let children = self.zk.retrying().children(&self.directory).optional();
        let names = children.await?.map(|children| children.names);
        self.read_contenders(&names.unwrap_or_default()).await
    }

    async fn read_contenders(&self, names: &[String]) -> Result<Vec<Participant>> {
        let queue = sort_contenders(&self.zk.retrying(), &self.directory, names).await?;
        let names = queue.contenders().iter().map(Contender::name);
        self.read_participants(names, queue.readers().max(1)).await
    }

    /// Returns the names of the directory's children after all finished writes.
    pub(crate) async fn list_synced_children(&self) -> Result<Vec<String>> {
        let zk = self.zk.retrying();
        let list = || zk.children(&self.directory).into_future().optional();
        let children = read_after_sync(&zk, &self.directory, list).await?;
        Ok(children.map(|children| children.names).unwrap_or_default())
    }

    /// Reads the znodes with these names. The first `holders` of them hold the lock. A persistent
    /// znode is no participant.
    pub(crate) async fn read_participants<'a>(
        &self,
        names: impl Iterator<Item = &'a str>,
        holders: usize,
    ) -> Result<Vec<Participant>> {
        let zk = self.zk.until_answered();
        // The client sends all reads at once. The replies arrive in the same order.
        let mut reads = Vec::new();
        for name in names {
            let path = child_path(&self.directory, name);
            let read = zk.get(&*path).optional();
            reads.push((path, read));
        }

        let mut participants = Vec::new();
        for (index, (path, read)) in reads.into_iter().enumerate() {
            if let Some(node) = read.await?.filter(|node| node.stat.ephemeral_owner != 0) {
                let is_holder = index < holders && !CandidateKind::is_undecided(&path, &node.stat);
                participants.push(Participant::new(path, node, is_holder));
            }
        }
        Ok(participants)
    }

    /// Requests from all holders that they release the lock.
    pub(crate) async fn revoke(&self) -> Result<()> {
        let participants = self.participants().await?;
        let first = participants.first().and_then(|first| split(&first.path));
        if first.is_some_and(|(_, name)| is_candidate_name(name)) {
            // The request of a lock would replace the leader's id.
            let election = LeaderView::new(&self.zk, &*self.directory);
            let handover = Box::pin(election.hand_over(None, STEP_DOWN_TIMEOUT));
            return handover.await.map(drop);
        }
        self.revoke_holders(participants).await
    }

    /// Requests a release from those participants that hold the lock.
    pub(crate) async fn revoke_holders(&self, participants: Vec<Participant>) -> Result<()> {
        let zk = self.zk.until_answered();
        for holder in participants.iter().filter(|client| client.is_holder) {
            match zk.set(&holder.path, crate::layout::REVOKE_REQUEST).await {
                Err(error) if error.kind() != ErrorKind::NoNode => return Err(error.into()),
                _ => {}
            }
        }
        Ok(())
    }

    /// Joins the queue at its end.
    pub(crate) fn enqueue(&self, kind: LockKind) -> impl Future<Output = Result<LockWaiter<'_>>> {
        self.enqueue_as(self.options.effective_layout().label(kind))
    }

    /// Joins the queue with a name that ends with the label of a kind.
    pub(crate) async fn enqueue_as(&self, name: &str) -> Result<LockWaiter<'_>> {
        match self.recipe {
            Some(RecipeKind::Lock) => check_lock_path(&self.directory)?,
            _ => check_path(&self.directory)?,
        }
        in_session(&self.zk, |session| self.enqueue_in(session, name)).await
    }

    async fn enqueue_in(&self, session: SessionRef, name: &str) -> Result<LockWaiter<'_>> {
        let mut create = self.prepare_create(&session, name).sequential();
        if let Some(kind) = self.candidate {
            create = create.protected_as(kind.protection());
        }
        let created = create.read_acl_first().await?.owned().into_future();
        let may_prefetch = session.requests_in_flight() < PREFETCH_IN_FLIGHT_MAX;
        let children = may_prefetch.then(|| self.list_predecessors(&session, name));
        let mut waiter = LockWaiter::new(self, created.await?);
        waiter.prefetched_children = children;
        Ok(waiter)
    }

    /// Lists a contender and those before it. Before the reply to the create, the full name is
    /// unknown, and the caller passes only the label. The page then ends with the newest child.
    fn list_predecessors(&self, zk: &Handle, name: &str) -> Pending<PageNames> {
        let pages = zk.child_pages(&*self.directory);
        let pages = if self.is_reader(name) {
            // Any number of readers can be between a reader and the writer that excludes it. A name
            // with this label is foreign or a reader's in this layout, so it never matters.
            pages.without(self.reader_label(), name)
        } else {
            pages.up_to(name)
        };
        pages.first_page_names()
    }

    fn is_reader(&self, name: &str) -> bool {
        name.contains(self.reader_label())
    }

    fn reader_label(&self) -> &'static str {
        self.options.effective_layout().label(LockKind::Read)
    }

    /// Prepares an ephemeral znode in the directory.
    pub(crate) fn prepare_create(&self, zk: &Handle, name: &str) -> Create {
        let path = child_path(&self.directory, name);
        let create = zk.create(path, self.options.data.clone()).ephemeral();
        self.parents.apply(create.role(AclRole::Member))
    }

    /// Creates a second znode with another kind at the same position in the queue. Returns `None`
    /// if the sequence numbers are close to their limit, because they no longer determine the
    /// position there.
    pub(crate) async fn create_at_same_position(
        &self,
        held: &HeldNodes,
        kind: LockKind,
    ) -> Result<Option<HeldNodes>> {
        let seq = match held.contender() {
            Some(contender) if SAFE_SEQUENCE_RANGE.contains(&contender.seq()) => contender.seq(),
            _ => return Ok(None),
        };

        let name = format!("{}{seq:010}", self.options.effective_layout().label(kind));
        let session = held.session();
        let zk = session.until_answered();
        let create = self.prepare_create(&zk, &name).protected().owned();
        let node = create_if_held(&zk, held.term().fence(zk.txn()), create).await?;
        let node = node.ok_or_else(|| held.term().rejected_write_loss())?;

        // The znode is newer than those of the waiting clients, whose tokens must be higher.
        let token = held.term().token();
        let second = HeldNodes::with_token(
            self.resource,
            node,
            session.lease(),
            self.options.loss,
            token,
        );
        Ok(Some(second))
    }
}

/// Checks the path of a lock, an election or a semaphore. Its missing parents become persistent
/// znodes, and one with the name of a contender would block a lock above it for ever.
pub(crate) fn check_lock_path(path: &str) -> Result<()> {
    check_path(path)?;
    if parent_of(path).split('/').any(is_contender_name) {
        let expected = "a path whose parents do not have the name of a lock's contender; \
                        escape_name makes one name of a key with slashes";
        return Err(invalid_argument("path", path, expected));
    }
    Ok(())
}

/// Creates a znode together with `fence`, a transaction that needs a znode of this client. Returns
/// `None` if that znode is gone.
pub(crate) async fn create_if_held(
    zk: &Handle,
    fence: Txn,
    create: CreateOwned,
) -> Result<Option<OwnedNode>> {
    repeat(zk, || async {
        match fence.clone().own(create.clone()).await {
            Ok(node) => Ok(Attempt::Done(Some(node))),
            Err(error) => match (error.kind(), error.txn_index()) {
                (ErrorKind::NoNode, Some(index)) if index < fence.len() => Ok(Attempt::Done(None)),
                // Another client has deleted the new znode. Retry: the fence then shows whether
                // this client still has its own znode.
                (ErrorKind::NoNode, None) => Ok(Attempt::Conflict),
                (ErrorKind::SessionEnded(_), _) => Ok(Attempt::Done(None)),
                _ => Err(error.into()),
            },
        }
    })
    .await
}

/// With this many unanswered requests, a contender waits for the reply to its create before it
/// lists the children. While a server stalls, many calls can time out and leave their requests
/// behind. A server that cannot return pages would later answer each of them with the list of all
/// contenders.
const PREFETCH_IN_FLIGHT_MAX: usize = 64;

/// How long `revoke` waits for the leader of an election.
const STEP_DOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// A queue of this length probably still fits into one page after a wait.
const SHORT_QUEUE_MAX: u32 = 4;

/// The sequence numbers that cannot overflow while a client holds a znode.
const SAFE_SEQUENCE_RANGE: Range<i32> = 0..i32::MAX / 2;

/// Returns the names of the directory's children. Returns an empty list if the directory does not
/// exist.
pub(crate) async fn list_children(zk: &Handle, directory: &str) -> Result<Vec<String>> {
    let children = zk.until_answered().children(directory).optional().await?;
    let names = children.into_iter().flat_map(|children| children.names);
    Ok(names.filter(|name| !is_reserved_name(name)).collect())
}

/// Waits until a znode is gone, or until the watch ends for another reason. The caller checks again
/// to find out which. `get` leaves no watch on a znode that does not exist.
pub(crate) async fn wait_for_removal(zk: &Handle, path: &str) -> Result<()> {
    if let Some((_, watch)) = zk.until_answered().get(path).watched().optional().await? {
        wait_for_event(watch).await;
    }
    Ok(())
}

/// Like [`wait_for_removal`], for a contender. Its creator may have been unable to give this client
/// the permission to read it. The list of the directory still shows it.
///
/// Fails if the znode is persistent, because no client would ever remove it.
pub(crate) async fn wait_for_contender(zk: &Handle, path: &str) -> Result<()> {
    let read = zk.until_answered().get(path).watched().optional();
    let (directory, name) = match (read.await, split(path)) {
        (Ok(None), _) => return Ok(()),
        (Ok(Some((node, _))), _) if node.stat.ephemeral_owner == 0 => {
            return Err(foreign_contender(path));
        }
        (Ok(Some((_, watch))), _) => {
            wait_for_event(watch).await;
            return Ok(());
        }
        (Err(error), Some(parts)) if error.kind() == ErrorKind::NoAuth => parts,
        (Err(error), _) => return Err(error.into()),
    };
    let list = zk.until_answered().children(directory).watched();
    if let Some((children, watch)) = list.optional().await?
        && children.names.iter().any(|other| other == name)
    {
        wait_for_event(watch).await;
    }
    Ok(())
}

/// Like [`wait_for_contender`], without the wait.
async fn check_contender(session: &SessionRef, path: &str) -> Result<()> {
    let Some((directory, name)) = split(path) else {
        return Ok(());
    };
    match read_child_kind(&session.until_answered(), directory, name).await {
        Ok(ChildKind::Persistent) => Err(foreign_contender(path)),
        Err(error) if session.end().is_none() => Err(error.into()),
        _ => Ok(()),
    }
}

pub(crate) fn foreign_contender(path: &str) -> Error {
    Error::ForeignZnode {
        path: path.to_owned(),
        expected: "the ephemeral znode of a contender",
    }
}

/// Waits until `is_met` returns `true`. Calls it again after each change of the children of
/// these directories.
pub(crate) async fn wait_for_children<F: Future<Output = Result<bool>>>(
    zk: &Handle,
    directories: &[String],
    is_met: impl Fn() -> F,
) -> Result<()> {
    let mut changes = SelectAll::new();
    for directory in directories {
        changes.push(zk.until_answered().watch(directory).children().await?);
    }
    while !is_met().await? {
        if let Some(event) = wait_for_event(changes.next()).await {
            event.ok_or(Error::Stopped)??;
        }
    }
    Ok(())
}

/// A position in the queue. Dropping this value gives up the position.
#[derive(Debug)]
pub(crate) struct LockWaiter<'a> {
    lock_queue: &'a LockQueue,
    /// The contender's znode. Its session retries requests until they are answered.
    node: OwnedNode,
    /// Keeps the session's validity renewed, so that the client may hold the lock as soon as it is
    /// first.
    lease: Lease,
    /// The pending reply to a request for the newest page, such as the one behind the create.
    prefetched_children: Option<Pending<PageNames>>,
    /// The page of the last read of the position, with the zxid of its reply.
    last_page: Option<(PageNames, Zxid)>,
    has_checked_order: bool,
}

/// The position of a contender among the others.
pub(crate) enum WaiterPosition {
    First,
    /// The contender with this path comes before this one and excludes it.
    Behind(String),
    /// The znode is gone. The session may have ended as well.
    NodeDeleted,
}

impl<'a> LockWaiter<'a> {
    pub(crate) fn new(lock_queue: &'a LockQueue, node: OwnedNode) -> Self {
        Self {
            lock_queue,
            lease: node.session().lease(),
            node,
            prefetched_children: None,
            last_page: None,
            has_checked_order: false,
        }
    }

    /// Waits until this contender is first. Returns `None` if it loses its position, because
    /// another client deleted the znode or the session has ended.
    pub(crate) async fn acquire(mut self) -> Result<Option<HeldNodes>> {
        let mut report = LongWaitReport::new(self.lock_queue, None);
        loop {
            match self.read_confirmed_position().await? {
                WaiterPosition::First => return Ok(Some(self.into_held_nodes())),
                WaiterPosition::NodeDeleted => return Ok(None),
                WaiterPosition::Behind(path) => {
                    // This is a large future, which a free lock does not need.
                    let mut wait = Box::pin(self.wait_for_predecessor(&path));
                    report.run_beside(wait.as_mut()).await?;
                }
            }
        }
    }

    /// Waits until the position may have changed. The end of the session is such a change.
    pub(crate) async fn wait_for_predecessor(&mut self, path: &str) -> Result<()> {
        // Free the page during the wait. It can be large, because Apache's server returns all
        // contenders.
        let child_count = self.last_page.take().map(|(page, _)| page.child_count);
        let session = self.node.session();
        match wait_for_contender(session, path).await {
            Err(_) if session.end().is_some() => return Ok(()),
            waited => waited?,
        }
        // A client of kazoo that has come later holds the lock. The newest page shows it.
        let queue = self.lock_queue;
        let is_short = child_count.is_some_and(|count| count <= SHORT_QUEUE_MAX);
        if is_short && queue.options.layout.is_none() && !self.is_reader() {
            let label = Layout::Curator.label(LockKind::Lock);
            self.prefetched_children = Some(queue.list_predecessors(session, label));
        }
        Ok(())
    }

    fn is_reader(&self) -> bool {
        self.lock_queue.is_reader(self.node.created().name())
    }

    pub(crate) const fn last_page(&self) -> Option<&(PageNames, Zxid)> {
        self.last_page.as_ref()
    }

    pub(crate) const fn node(&self) -> &OwnedNode {
        &self.node
    }

    pub(crate) fn into_node(self) -> OwnedNode {
        self.node
    }

    /// Begins the term. The caller has confirmed that this contender is first.
    pub(crate) fn into_held_nodes(self) -> HeldNodes {
        let queue = self.lock_queue;
        HeldNodes::new(queue.resource, self.node, self.lease, queue.options.loss)
    }

    /// Returns the position of this contender. The first position counts only while the session is
    /// valid. If the process was paused for longer, another client may hold the lock by now. This
    /// then waits until the session is confirmed or has ended, and checks the position again.
    pub(crate) async fn read_confirmed_position(&mut self) -> Result<WaiterPosition> {
        loop {
            let position = self.read_position().await?;
            let is_valid = now() < self.node.session().valid_until();
            if is_valid || !matches!(position, WaiterPosition::First) {
                return Ok(position);
            }
            Box::pin(self.lease.renewed()).await;
        }
    }

    /// Like [`try_read_position`](Self::try_read_position), but an ended session is no error.
    async fn read_position(&mut self) -> Result<WaiterPosition> {
        match self.try_read_position().await {
            Err(_) if self.node.session().end().is_some() => Ok(WaiterPosition::NodeDeleted),
            position => position,
        }
    }

    /// Lists the contenders, and finds this one among them.
    async fn try_read_position(&mut self) -> Result<WaiterPosition> {
        let mut page = match self.take_prefetched_children().await {
            Some(page) => Some(page),
            None => self.list_predecessors().await?,
        };
        let position = match &mut page {
            Some((page, _)) => self.find_position_in_page(page).await?,
            // The directory is gone.
            None => WaiterPosition::NodeDeleted,
        };
        self.last_page = page;

        if !self.is_owned_by_live_session() {
            // The session has ended, so a list that it requested proves nothing.
            return Ok(WaiterPosition::NodeDeleted);
        }
        // A rank or a handover sends a candidate to the end of the queue in this way.
        if matches!(position, WaiterPosition::NodeDeleted) && self.lock_queue.candidate.is_none() {
            warn!(
                path = self.node.path(),
                "another client deleted this client's znode; queueing again"
            );
        }
        Ok(position)
    }

    /// Returns `None` if the directory is gone.
    async fn list_predecessors(&self) -> Result<Option<(PageNames, Zxid)>> {
        let (zk, own_name) = (self.node.session(), self.node.created().name());
        let reply = self.lock_queue.list_predecessors(zk, own_name);
        match reply.await_reply().await {
            Err(error) if error.kind() == ErrorKind::NoNode => Ok(None),
            page => Ok(Some(page?)),
        }
    }

    /// Finds this contender in a page. If the page is incomplete and shows no reason to wait, this
    /// lists all children, unless the contender's znode is gone.
    async fn find_position_in_page(&mut self, page: &mut PageNames) -> Result<WaiterPosition> {
        page.names.retain(|name| !is_reserved_name(name));
        let position = self.find_position(&page.names).await?;
        if page.is_complete || matches!(position, WaiterPosition::Behind(_)) {
            return Ok(position);
        }
        // A rank or a handover deletes many contenders at once, and each would list all others.
        if matches!(position, WaiterPosition::NodeDeleted)
            && self.node.session().exists(self.node.path()).await == Ok(None)
        {
            return Ok(position);
        }
        let list = list_children(self.node.session(), &self.lock_queue.directory);
        let names = Box::pin(list).await?;
        self.find_position(&names).await
    }

    async fn find_position(&mut self, names: &[String]) -> Result<WaiterPosition> {
        let directory = &self.lock_queue.directory;
        let queue = sort_contenders(self.node.session(), directory, names).await?;
        let has_default_layout = self.lock_queue.options.layout.is_none();
        if has_default_layout && queue.blind_family(Layout::Curator).is_some() {
            let path = directory.clone();
            return Err(Error::OtherLayout { path });
        }
        self.warn_about_unsafe_order(&queue);
        Ok(match queue.position(self.node.created().name()) {
            Position::First => {
                self.refuse_other_holders(names).await?;
                WaiterPosition::First
            }
            Position::Behind(before) => WaiterPosition::Behind(child_path(directory, before)),
            Position::Absent => WaiterPosition::NodeDeleted,
        })
    }

    /// `names` are the children of the directory, which the client has listed after its create.
    async fn refuse_other_holders(&self, names: &[String]) -> Result<()> {
        let zk: &Handle = self.node.session();
        let directory = &*self.lock_queue.directory;
        let (recipe, path, children) = match self.lock_queue.recipe {
            None => return Ok(()),
            Some(RecipeKind::Lock) => {
                let others = names.iter().filter(|name| !is_contender_name(name));
                let others = Vec::from_iter(others.cloned());
                if others.is_empty() {
                    return Ok(());
                }
                (RecipeKind::Lock, directory, ChildList::from(others))
            }
            Some(recipe) => {
                let path = parent_of(directory);
                (recipe, path, Box::pin(list_or_empty(&zk, path)).await?)
            }
        };
        let time = from_unix_ms(self.node.stat().ctime);
        // This is a large future, which most locks do not need.
        Box::pin(refuse_other_holders(zk, path, &children, &[recipe], time)).await
    }

    /// Returns the list that was requested in advance. Returns `None` if it lacks
    /// this client's znode. That happens if the server made the list before the create succeeded,
    /// or if the page has only later contenders.
    async fn take_prefetched_children(&mut self) -> Option<(PageNames, Zxid)> {
        let reply = self.prefetched_children.take()?;
        // After an error, the caller lists the children again and reports the error of that
        // request.
        let (page, zxid) = reply.await_reply().await.ok()?;
        let own_name = self.node.created().name();
        let has_own_name = page.names.iter().any(|name| name == own_name);
        has_own_name.then_some((page, zxid))
    }

    /// Whether the znode belongs to the current session and this session has not ended.
    fn is_owned_by_live_session(&self) -> bool {
        let session = self.node.session();
        session.end().is_none() && self.node.stat().ephemeral_owner == session.id().0
    }

    /// Warns once about znodes that may break the order.
    fn warn_about_unsafe_order(&mut self, queue: &ContenderQueue<'_>) {
        if self.has_checked_order {
            return;
        }
        self.has_checked_order = true;

        let directory = &self.lock_queue.directory;
        if queue.foreign() > 0 {
            warn!(
                directory,
                foreign = queue.foreign(),
                "ignoring children of the directory that do not belong to a lock or election"
            );
        }
        if !queue.is_certain() {
            warn!(
                directory,
                "the sequence numbers have reached their limit: delete the directory when it is \
                 empty"
            );
        }
        if let Some(family) = queue.blind_family(self.lock_queue.options.effective_layout()) {
            warn!(
                directory,
                ?family,
                "other clients ignore this client's znode, so both may hold the lock"
            );
        }
    }
}

/// Sorts the names. If the sequence numbers do not determine the order, this reads the zxids of the
/// znodes.
pub(crate) async fn sort_contenders<'a>(
    zk: &Handle,
    directory: &str,
    names: &'a [String],
) -> Result<ContenderQueue<'a>> {
    let mut queue = ContenderQueue::new(names);
    if queue.is_certain() {
        return Ok(queue);
    }

    // The client sends all requests at once. The replies arrive in the same order.
    let zk = zk.until_answered();
    let mut reads = Vec::new();
    for contender in queue.contenders() {
        let path = child_path(directory, contender.name());
        reads.push((contender.name(), zk.exists(path).into_future()));
    }

    let mut created = BTreeMap::new();
    for (name, read) in reads {
        if let Some(stat) = read.await? {
            created.insert(name, stat.czxid);
        }
    }
    queue.sort_by_zxid(|name| created.get(name).copied());
    Ok(queue)
}
