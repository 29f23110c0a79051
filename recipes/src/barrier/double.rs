//! A barrier at the beginning and at the end of common work.
//!
//! ```text
//!   enter ─► own znode ─► as many as needed? ─► create "ready" ─► entered ─► leave
//!                               │ no                                ▲
//!                               └──────── wait for "ready" ─────────┘
//! ```
//!
//! The Stat of the directory counts the children, but some of them may be no members. So only a
//! list proves that enough members have entered. The member that has arrived last reads that list.
//! The name of a member shows its count, and the round begins only when the highest one is reached.
//!
//! To leave, each member deletes its znode and waits until the first member's znode is gone. The
//! first member waits until all others are gone, and deletes "ready" last. This is Curator's
//! protocol. If all members stop before that, "ready" stays. The next member then finds no other
//! members and deletes it.
//!
//! Each round uses the same name "ready", so a delete that arrives late would end the next round. A
//! client therefore deletes "ready" only in one transaction with a znode that serves as a lock.
//! This is the znode of the first member, or `<path>.zk-ready-lock` after all members of the round
//! are gone. If a client cannot use that lock, it deletes "ready" without a lock, as Curator does.
//!
//! A round consists of the members whose znodes are older than "ready". A member that leaves waits
//! only for these, because newer members wait for the next round.

use std::ops::Deref;
use std::time::Duration;

use futures::FutureExt;
use futures::future::try_join;
use tokio::time::timeout;
use zk_client::{AsHandle, ErrorKind, Handle, OwnedNode, Stat, WatchEvent, Zxid};
use zk_proto::inheritance::AclRole;

use crate::error::{Error, Result};
use crate::guard::held_nodes::{HeldNodes, delete_owned_node};
use crate::guard::term::Term;
use crate::layout::{
    ListedZnode, ROUND_FLAG, RecipeKind, child_path, is_barrier_node, is_member_name,
    is_own_member_name, list_or_empty, member_label, parse_member_count,
    remove_persistent_children,
};
use crate::lock::lock_queue::{LockQueue, list_children, wait_for_removal};
use crate::lock::options::LockOptions;
use crate::resource::Resource;
use crate::support::arguments::{check_path, invalid_argument};
use crate::support::attempts::{
    Attempt, RetryExt, in_session, repeat, wait_for_event, wait_or_try_once, while_connected,
};
use crate::support::other_recipes::other_recipe;
use crate::support::removal::delete_unless_newer;

/// The name, before its sequence number, of a child that exists only within one transaction.
const PROBE_PREFIX: &str = ".zk-probe-";

/// The lock is a sibling of the directory and not a child, because other libraries count each child
/// as a member.
const LOCK_SUFFIX: &str = ".zk-ready-lock";

/// How long the other members wait for the last one to begin the round. That member may have
/// failed, or the last change of the directory may be no arrival.
const LAST_MEMBER_TIMEOUT: Duration = Duration::from_secs(2);

/// A barrier for clients that begin and end some work together. It is compatible with Curator's
/// `DistributedDoubleBarrier` and kazoo's `DoubleBarrier`.
///
/// [`enter`](Self::enter) returns when enough members have entered, and
/// [`leave`](BarrierGuard::leave) when all have left. The members can use the barrier for any
/// number of rounds. A client that arrives during a round waits for the next one. If the waiting
/// members have different counts, the highest one applies. Members of Curator and kazoo do not show
/// their count, and they begin a round as soon as it is reached.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let barrier = DoubleBarrier::new(&zk, "/computation", 2);
/// let member = async || {
///     let entered = barrier.enter().await?;
///     entered.run(async { /* both members compute */ }).await?;
///     entered.leave().await // returns when both are done
/// };
/// tokio::try_join!(member(), member())?;
/// # Ok(()) });
/// ```
///
/// [The guide](crate::guide::barriers#start-and-finish-together) has a picture.
///
/// # Failures
/// All waits continue after a lost connection. A member that has entered stays a member until
/// [`valid_until`](Term::valid_until), as the holder of a lock does.
///
/// If the session expires while a client waits in `enter`, it enters again. If it expires during a
/// round, the client is no longer a member: its [`Term`] reports the loss, its `leave` returns an
/// error at once, and the others do not wait for it.
///
/// A member that is killed counts until its session expires. If its process restarts and enters
/// before that, it counts twice, as with Curator, and the round begins with one member missing. [A
/// lock for each member](crate::guide::barriers#restart-a-member-safely) prevents that.
///
/// # Znodes
/// ```text
/// <path>/_c_<uuid>-of3-member   ephemeral; one for each member, with its count
/// <path>/ready                  exists during a round
/// <path>.zk-ready-lock          ephemeral; exists while a client cleans up after a failed member
/// ```
///
/// One member deletes `ready` at the end of a round. If that member fails, another client deletes
/// `ready` while it holds `<path>.zk-ready-lock`. If the ACLs forbid that znode, or if `<path>` is
/// `/`, the client deletes `ready` without this lock, as Curator does. A delete that arrives very
/// late can then remove `ready` of the next round.
///
/// # Cost
/// To enter, only the last member lists all members. If it fails at that moment, the members that
/// have arrived together with it do so two seconds later. To leave, each member lists all members,
/// as with Curator.
#[derive(Debug, Clone)]
pub struct DoubleBarrier {
    lock_queue: LockQueue,
    members: usize,
}

impl DoubleBarrier {
    /// Returns the barrier of a directory for a number of members. This sends no request.
    #[must_use]
    pub fn new(zk: &impl AsHandle, path: impl Into<String>, members: usize) -> Self {
        Self::with_options(zk, path, members, LockOptions::default())
    }

    /// Like [`new`](Self::new), with options.
    #[must_use]
    pub fn with_options(
        zk: &impl AsHandle,
        path: impl Into<String>,
        members: usize,
        options: LockOptions,
    ) -> Self {
        let zk = zk.as_handle();
        let path = path.into();
        let zk = &zk.for_recipe(&path, AclRole::Directory);
        let lock_queue = LockQueue::new(zk, path, options).for_resource(Resource::Membership);
        Self {
            lock_queue,
            members,
        }
    }

    /// Waits until all members have entered. If the session expires meanwhile, the client enters
    /// again.
    ///
    /// # Errors
    /// [`Error::ForeignZnode`] if the child `ready` has data or children, and
    /// [`Error::OtherRecipe`] if it belongs to a job queue. Otherwise as
    /// [`Mutex::lock`](crate::Mutex::lock).
    ///
    /// # Cancel safety
    /// If you drop the future, the client is not a member.
    pub async fn enter(&self) -> Result<BarrierGuard> {
        loop {
            if let Some(guard) = self.enter_once(Waiting::Allowed).await? {
                return Ok(guard);
            }
        }
    }

    /// Enters if this member completes a round.
    async fn try_enter(&self) -> Result<Option<BarrierGuard>> {
        while_connected(&self.lock_queue.zk, self.enter_once(Waiting::Refused)).await
    }

    /// Returns `None` if the member has missed the round, or would have to wait.
    async fn enter_once(&self, waiting: Waiting) -> Result<Option<BarrierGuard>> {
        check_path(&self.lock_queue.directory)?;
        if self.members == 0 {
            return Err(invalid_argument("members", 0, "at least one member"));
        }

        in_session(&self.lock_queue.zk, |zk| async move {
            if !wait_for_previous_round(&self.lock_queue, waiting).await? {
                return Ok(None);
            }
            let label = member_label(self.members);
            let create = self.lock_queue.prepare_create(&zk, &label);
            let node = create.protected().owned().await?;
            let arrived = node.stat().czxid;
            let own = self.lock_queue.hold(node);

            let begin = repeat(&zk, || self.wait_for_all_members(&zk, arrived, waiting));
            let has_entered = match own.term().run(begin).await {
                Ok(has_entered) => has_entered?,
                Err(_lost) => false,
            };
            if has_entered {
                return Ok(Some(BarrierGuard(own, self.lock_queue.clone())));
            }
            own.release().await?;
            Ok(None)
        })
        .await
    }

    /// Waits until all members have entered, but at most for `timeout`. Returns `None` if that time
    /// has passed.
    /// With a timeout of zero, this tries once.
    ///
    /// # Errors
    /// [`Error::NotConnected`] if the time passes and the client has no connection.
    /// Otherwise as [`enter`](Self::enter).
    ///
    /// # Cancel safety
    /// As [`enter`](Self::enter).
    pub async fn enter_timeout(&self, timeout: Duration) -> Result<Option<BarrierGuard>> {
        wait_or_try_once(&self.lock_queue.zk, timeout, self.enter(), self.try_enter()).await
    }

    /// Waits until the round begins. Returns `false` if the member must enter again.
    async fn wait_for_all_members(
        &self,
        zk: &Handle,
        arrived: Zxid,
        waiting: Waiting,
    ) -> Result<Attempt<bool>> {
        let directory = &self.lock_queue.directory;
        let ready = child_path(directory, ROUND_FLAG);
        loop {
            let watch = zk.exists(&*ready).watched().into_future();
            let count = zk.exists(directory).into_future();
            let ((stat, mut created), parent) = try_join(watch, count).await?;
            if let Some(stat) = stat {
                check_is_round_flag(zk, &ready, &stat).await?;
                return Ok(Attempt::Done(arrived < stat.czxid));
            }

            let parent = parent.unwrap_or_default();
            let may_suffice = parent.num_children.unsigned_abs() as usize >= self.members;
            let is_last = parent.pzxid == arrived;
            if may_suffice && !is_last {
                match timeout(LAST_MEMBER_TIMEOUT, &mut created).await {
                    Ok(Ok(WatchEvent::Created { .. })) => return confirm_round(zk, &ready).await,
                    Ok(_) => continue,
                    Err(_elapsed) => {}
                }
            }
            if may_suffice {
                match self.try_begin_round(zk, &ready).await? {
                    RoundStart::Begun => return Ok(Attempt::Done(true)),
                    RoundStart::DirectoryDeleted => return Ok(Attempt::Done(false)),
                    RoundStart::TooFewMembers => {}
                    // The new child can be "ready". Its event has arrived before the reply.
                    RoundStart::NewChild => match created.now_or_never() {
                        Some(Ok(WatchEvent::Created { .. })) => {
                            return confirm_round(zk, &ready).await;
                        }
                        _ => return Ok(Attempt::Conflict),
                    },
                }
            }

            if waiting == Waiting::Refused {
                return Ok(Attempt::Done(false));
            }
            if let Some(Ok(WatchEvent::Created { .. })) = wait_for_event(created).await {
                return confirm_round(zk, &ready).await;
            }
        }
    }

    /// Creates "ready" if the members are enough for each of them.
    async fn try_begin_round(&self, zk: &Handle, ready: &str) -> Result<RoundStart> {
        let directory = &self.lock_queue.directory;
        let Some(children) = zk.children(directory).optional().await? else {
            return Ok(RoundStart::DirectoryDeleted);
        };
        let members = select_members(zk, directory, children.names).await?;
        let counts = members.iter().filter_map(|name| parse_member_count(name));
        if members.len() < counts.fold(self.members, usize::max) {
            return Ok(RoundStart::TooFewMembers);
        }

        // A member that arrives after the list is part of the round too, and its count can be
        // higher. The probe gets the expected number only if no child has been created since.
        let probe = child_path(directory, PROBE_PREFIX);
        let expected = format!("{probe}{:010}", next_sequence_number(&children.stat));
        let txn = zk.txn().op(zk.create(probe, "").sequential());
        let Err(error) = txn.delete(expected).create(ready, "").await else {
            return Ok(RoundStart::Begun);
        };
        match (error.kind(), error.txn_index()) {
            (ErrorKind::NoNode, Some(0)) => Ok(RoundStart::DirectoryDeleted),
            (ErrorKind::NoNode | ErrorKind::NodeExists, _) => Ok(RoundStart::NewChild),
            _ => Err(error.into()),
        }
    }
}

/// Follows the event for the creation of "ready", which can also be the znode of an application. If
/// the znode is gone, the event counts, because kazoo deletes "ready" when it begins to leave.
async fn confirm_round(zk: &Handle, ready: &str) -> Result<Attempt<bool>> {
    if let Some(stat) = zk.exists(ready).await? {
        check_is_round_flag(zk, ready, &stat).await?;
    }
    Ok(Attempt::Done(true))
}

/// The result of an attempt to begin a round.
enum RoundStart {
    Begun,
    TooFewMembers,
    /// The directory has got another child since the members were listed.
    NewChild,
    DirectoryDeleted,
}

/// The sequence number of a directory's next child is the number of children that it has ever had.
/// Its cversion counts each creation and each deletion.
const fn next_sequence_number(directory: &Stat) -> u32 {
    let twice = directory.cversion.wrapping_add(directory.num_children);
    twice.cast_unsigned() / 2
}

/// Whether a member may wait for other members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Waiting {
    Allowed,
    Refused,
}

/// The membership in a round of a [`DoubleBarrier`]. It dereferences to a [`Term`].
///
/// [`leave`](Self::leave) waits for the other members. Dropping the guard leaves in the background
/// without waiting for them, even if the connection is lost.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let entered = DoubleBarrier::new(&zk, "/computation", 1).enter().await?;
/// entered.run(async { println!("computing") }).await?;
/// entered.leave().await?;
/// # Ok(()) });
/// ```
#[derive(Debug)]
#[must_use = "dropping the guard leaves the barrier"]
pub struct BarrierGuard(HeldNodes, LockQueue);

impl Deref for BarrierGuard {
    type Target = Term;

    fn deref(&self) -> &Term {
        self.0.term()
    }
}

impl BarrierGuard {
    /// Leaves, and waits until all members have left.
    ///
    /// # Errors
    /// [`Error::Client`] if a server refuses a request, or as soon as this member's session has
    /// ended. The member has then left, but does not know whether the others have.
    ///
    /// # Cancel safety
    /// If you drop the future, the client has left.
    pub async fn leave(self) -> Result<()> {
        let Self(own, mut lock_queue) = self;
        lock_queue.zk = Handle::clone(own.session());
        let zk = lock_queue.zk.until_answered();
        let directory = &lock_queue.directory;
        let ready = child_path(directory, ROUND_FLAG);
        let (stat, now) = zk.exists(&*ready).into_future().with_zxid().await?;
        // kazoo may have deleted "ready" already.
        let began = stat.map_or(now, |stat| stat.czxid);

        let mut others = list_members(&zk, directory).await?;
        let name = own.first_node().created().name();
        let Some(position) = others.iter().position(|other| other == name) else {
            // This member was lost, so its round may be over.
            return wait_for_previous_round(&lock_queue, Waiting::Allowed)
                .await
                .map(drop);
        };
        others.remove(position);

        if position == 0 {
            wait_until_members_left(&lock_queue, others, began).await?;
            end_round(own.into_first_node(), &ready, began).await?;
        } else {
            own.release().await?;
            others.reverse();
            wait_until_members_left(&lock_queue, others, began).await?;
        }
        delete_ready_node(&lock_queue, began).await
    }
}

/// Deletes `lock`, and with it "ready" of the round that `began`. "ready" remains if `lock` is
/// lost.
async fn end_round(lock: OwnedNode, ready: &str, began: Zxid) -> Result<()> {
    let zk = lock.session().until_answered();
    repeat(&zk, || async {
        if !has_ready_node(&zk, ready, began).await? {
            return Ok(Attempt::Done(()));
        }
        match zk.txn().release(&lock).delete(ready).await {
            Err(error) if error.kind() != ErrorKind::NoNode => Err(error.into()),
            _ => Ok(Attempt::Done(())),
        }
    })
    .await?;
    delete_owned_node(lock).await
}

/// Deletes "ready" of the round that `began`. All members of this round must be gone.
async fn delete_ready_node(lock_queue: &LockQueue, began: Zxid) -> Result<()> {
    let ready = child_path(&lock_queue.directory, ROUND_FLAG);
    let zk = lock_queue.zk.until_answered();
    let attempt = || delete_ready_node_with_lock(&zk, &lock_queue.directory, &ready, began);
    match repeat(&zk, attempt).await {
        Ok(true) => return Ok(()),
        Ok(false) => {}
        Err(Error::Client(error))
            if matches!(error.kind(), ErrorKind::NoAuth | ErrorKind::QuotaExceeded) => {}
        Err(error) => return Err(error),
    }
    if has_ready_node(&zk, &ready, began).await? {
        delete_unless_newer(&lock_queue.zk, &ready, began).await?;
    }
    Ok(())
}

/// Like [`delete_ready_node`], but returns `false` if the lock is unusable.
async fn delete_ready_node_with_lock(
    zk: &Handle,
    directory: &str,
    ready: &str,
    began: Zxid,
) -> Result<Attempt<bool>> {
    // The root has no siblings. The lock would be its child, and count as a member.
    if directory == "/" {
        return Ok(Attempt::Done(false));
    }

    let path = format!("{directory}{LOCK_SUFFIX}");
    while has_ready_node(zk, ready, began).await? {
        match zk
            .create(&*path, "")
            .ephemeral()
            .role(AclRole::Member)
            .owned()
            .await
        {
            Ok(lock) => end_round(lock, ready, began).await?,
            Err(error) if error.kind() == ErrorKind::NodeExists => {
                // Do not wait for a znode that may never go away: a persistent one, or the lock of
                // an earlier round, whose owner may lack the permission to delete it.
                let stat = zk.exists(&*path).await?;
                if stat.is_some_and(|stat| stat.ephemeral_owner == 0 || stat.czxid < began) {
                    return Ok(Attempt::Done(false));
                }
                tokio::select! {
                    biased;
                    removed = wait_for_removal(zk, &path) => removed?,
                    removed = wait_for_removal(zk, ready) => removed?,
                }
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(Attempt::Done(true))
}

/// Whether "ready" of the round that `began` still exists.
async fn has_ready_node(zk: &Handle, ready: &str, began: Zxid) -> zk_client::Result<bool> {
    match zk.exists(ready).await? {
        Some(stat) if stat.czxid <= began => is_round_flag(zk, ready, &stat).await,
        _ => Ok(false),
    }
}

async fn is_round_flag(zk: &Handle, ready: &str, stat: &Stat) -> zk_client::Result<bool> {
    Ok(stat.cversion == 0 && is_barrier_node(zk, ready, stat).await?)
}

async fn check_is_round_flag(zk: &Handle, ready: &str, stat: &Stat) -> Result<()> {
    if is_round_flag(zk, ready, stat).await? {
        return Ok(());
    }
    Err(Error::ForeignZnode {
        path: ready.to_owned(),
        expected: "the flag of a double barrier, which has no data and no children",
    })
}

/// A job queue has a child "ready" too, which looks like the flag until it gets its first job.
async fn refuse_job_queue(zk: &Handle, path: &str) -> Result<()> {
    let zk = &zk;
    let children = &list_or_empty(zk, path).await?;
    let znode = ListedZnode { zk, path, children };
    match RecipeKind::JobQueue.is_at(znode).await? {
        true => Err(other_recipe(path, RecipeKind::JobQueue)),
        false => Ok(()),
    }
}

/// Waits until these members have left, beginning with the last name. Ignores members that arrived
/// after the round `began`.
async fn wait_until_members_left(
    lock_queue: &LockQueue,
    mut names: Vec<String>,
    began: Zxid,
) -> Result<()> {
    let zk = lock_queue.zk.until_answered();
    let directory = &lock_queue.directory;
    while let Some(name) = names.last() {
        let read = zk.get(child_path(directory, name)).watched();
        match read.optional().await? {
            Some((node, changed)) if node.stat.czxid <= began => {
                wait_for_event(changed).await;
            }
            _ => {
                names.pop();
            }
        }
        let mut present = list_children(&zk, directory).await?;
        present.sort_unstable();
        names.retain(|name| present.binary_search(name).is_ok());
    }
    Ok(())
}

/// Waits until no round is in progress. Ends a round whose members have all failed. Returns
/// `false` if the member would have to wait, and may not.
async fn wait_for_previous_round(lock_queue: &LockQueue, waiting: Waiting) -> Result<bool> {
    let zk = lock_queue.zk.until_answered();
    let directory = &lock_queue.directory;
    let ready = child_path(directory, ROUND_FLAG);
    while let Some(stat) = zk.exists(&*ready).await? {
        check_is_round_flag(&zk, &ready, &stat).await?;
        let names = list_members(&zk, directory).await?;
        match names.first().map(|name| child_path(directory, name)) {
            None => {
                refuse_job_queue(&zk, directory).await?;
                delete_ready_node(lock_queue, stat.czxid).await?;
            }
            Some(_) if waiting == Waiting::Refused => return Ok(false),
            Some(first) => tokio::select! {
                biased;
                removed = wait_for_removal(&zk, &ready) => removed?,
                removed = wait_for_removal(&zk, &first) => removed?,
            },
        }
    }
    Ok(true)
}

/// The names of the members in order.
async fn list_members(zk: &Handle, directory: &str) -> Result<Vec<String>> {
    let names = list_children(zk, directory).await?;
    select_members(zk, directory, names).await
}

/// Returns those children that are members, in order.
async fn select_members(
    zk: &Handle,
    directory: &str,
    mut names: Vec<String>,
) -> Result<Vec<String>> {
    names.retain(|name| is_member_name(name));
    let mut names = remove_persistent_children(zk, directory, names, is_own_member_name).await?;
    names.sort_unstable();
    Ok(names)
}
