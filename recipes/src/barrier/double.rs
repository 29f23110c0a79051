//! A barrier at the beginning and at the end of common work.
//!
//! ```text
//!   enter ─► own znode ─► as many as needed? ─► create "ready" ─► entered ─► leave
//!                               │ no                                ▲
//!                               └──────── wait for "ready" ─────────┘
//! ```
//!
//! To leave, each member deletes its znode and waits until the first member's znode is gone. The
//! first member waits until all others are gone, and deletes "ready" last. This is Curator's
//! protocol. If all members stop before that, "ready" stays. The next member then finds no other
//! members and deletes it.
//!
//! A delete cannot name the round of "ready", so a late delete would hit the next round. A client
//! therefore deletes "ready" only in one transaction with a znode that serves as a lock. This is
//! the znode of the first member, or `<path>.zk-ready-lock` after all members of the round are
//! gone. If a client cannot use that lock, it deletes "ready" without a lock, as Curator does.
//!
//! A round consists of the members whose znodes are older than "ready". A member that leaves waits
//! only for these, because newer members wait for the next round.

use std::ops::Deref;
use std::time::Duration;

use zk_client::__private::AclRule;
use zk_client::{AsHandle, ErrorKind, Handle, OwnedNode, WatchEvent, Zxid};

use crate::error::{Error, Result};
use crate::guard::held_nodes::{HeldNodes, delete_owned_node};
use crate::guard::term::Term;
use crate::layout::child_path;
use crate::lock::lock_queue::{LockQueue, list_children, wait_for_removal};
use crate::lock::options::LockOptions;
use crate::resource::Resource;
use crate::support::arguments::{check_path, invalid_argument};
use crate::support::attempts::{
    Attempt, RetryExt, in_session, repeat, wait_for_event, with_timeout,
};
use crate::support::removal::delete_unless_newer;

/// The child that exists while a round is in progress.
const READY_NODE: &str = "ready";

/// The lock is beside the directory, because other libraries count each child as a member.
const LOCK_SUFFIX: &str = ".zk-ready-lock";

/// A barrier for clients that begin and end some work together. It is compatible with Curator's
/// `DistributedDoubleBarrier` and kazoo's `DoubleBarrier`.
///
/// A member that is killed counts until its session expires, also beside its restarted process.
/// After that, the next client that enters replaces it, and members that leave no longer wait for
/// it. A client that arrives while the others are behind the barrier waits for the next round.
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
        let zk = &zk.for_recipe(&path, AclRule::Directory);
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
    /// As [`Mutex::lock`](crate::Mutex::lock).
    ///
    /// # Cancel safety
    /// If you drop the future, the client is not a member.
    pub async fn enter(&self) -> Result<BarrierGuard> {
        check_path(&self.lock_queue.directory)?;
        if self.members == 0 {
            return Err(invalid_argument("members", 0, "at least one member"));
        }

        in_session(&self.lock_queue.zk, |zk| async move {
            loop {
                wait_for_previous_round(&self.lock_queue).await?;
                let create = self.lock_queue.prepare_create(&zk, "member");
                let node = create.protected().owned().await?;
                let arrived = node.stat().czxid;
                let own = self.lock_queue.hold(node);

                let begin = repeat(&zk, || self.wait_for_all_members(&zk, arrived));
                let has_entered = match own.term().run(begin).await {
                    Ok(has_entered) => has_entered?,
                    Err(_lost) => false,
                };
                if has_entered {
                    return Ok(BarrierGuard(own, self.lock_queue.clone()));
                }
                own.release().await?;
            }
        })
        .await
    }

    /// Waits until all members have entered, but at most for `timeout`. Returns `None` if that time
    /// has passed.
    ///
    /// # Errors
    /// [`Error::NotConnected`] if the time passes and the client has no connection.
    /// Otherwise as [`enter`](Self::enter).
    ///
    /// # Cancel safety
    /// As [`enter`](Self::enter).
    pub async fn enter_timeout(&self, timeout: Duration) -> Result<Option<BarrierGuard>> {
        with_timeout(&self.lock_queue.zk, timeout, self.enter()).await
    }

    /// Waits until the round begins. Returns `false` if the member must enter again.
    async fn wait_for_all_members(&self, zk: &Handle, arrived: Zxid) -> Result<Attempt<bool>> {
        let directory = &self.lock_queue.directory;
        let ready = child_path(directory, READY_NODE);
        loop {
            let (stat, created) = zk.exists(&*ready).watched().await?;
            if let Some(stat) = stat {
                return Ok(Attempt::Done(arrived < stat.czxid));
            }

            let members = list_members(zk, directory).await?;
            if members.len() >= self.members {
                let zk = zk.with_derived_acl().await?;
                return match zk.create(&*ready, "").await {
                    Ok(_) => Ok(Attempt::Done(true)),
                    Err(error) if error.kind() == ErrorKind::NodeExists => Ok(Attempt::Done(true)),
                    Err(error) if error.kind() == ErrorKind::NoNode => Ok(Attempt::Done(false)),
                    Err(error) => Err(error.into()),
                };
            }

            // Another read could miss "ready", because kazoo deletes it when it begins to leave.
            if let Some(Ok(WatchEvent::Created { .. })) = wait_for_event(created).await {
                return Ok(Attempt::Done(true));
            }
        }
    }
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
        let ready = child_path(directory, READY_NODE);
        let (stat, now) = zk.exists(&*ready).into_future().with_zxid().await?;
        // kazoo may have deleted "ready" already.
        let began = stat.map_or(now, |stat| stat.czxid);

        let mut others = list_members(&zk, directory).await?;
        let name = own.first_node().created().name();
        let Some(position) = others.iter().position(|other| other == name) else {
            // This member was lost, so its round may be over.
            return wait_for_previous_round(&lock_queue).await;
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
    let ready = child_path(&lock_queue.directory, READY_NODE);
    let zk = lock_queue.zk.until_answered();
    let attempt = || delete_ready_node_with_lock(&zk, &lock_queue.directory, &ready, began);
    match repeat(&zk, attempt).await {
        Ok(true) => return Ok(()),
        Ok(false) => {}
        Err(Error::Client(error))
            if matches!(error.kind(), ErrorKind::NoAuth | ErrorKind::QuotaExceeded) => {}
        Err(error) => return Err(error),
    }
    delete_unless_newer(&lock_queue.zk, &ready, began).await
}

/// Like [`delete_ready_node`], but returns `false` if the lock is unusable.
async fn delete_ready_node_with_lock(
    zk: &Handle,
    directory: &str,
    ready: &str,
    began: Zxid,
) -> Result<Attempt<bool>> {
    // Nothing is beside the root, so the lock would count as a member.
    if directory == "/" {
        return Ok(Attempt::Done(false));
    }

    let path = format!("{directory}{LOCK_SUFFIX}");
    while has_ready_node(zk, ready, began).await? {
        match zk.create(&*path, "").ephemeral().owned().await {
            Ok(lock) => end_round(lock, ready, began).await?,
            Err(error) if error.kind() == ErrorKind::NodeExists => {
                // A persistent znode is not a lock. A lock from an earlier round remains if its
                // owner may not delete it.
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
    let stat = zk.exists(ready).await?;
    Ok(stat.is_some_and(|stat| stat.czxid <= began))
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
        let present = list_members(&zk, directory).await?;
        names.retain(|name| present.binary_search(name).is_ok());
    }
    Ok(())
}

/// Waits until no round is in progress. Ends a round whose members have all failed.
async fn wait_for_previous_round(lock_queue: &LockQueue) -> Result<()> {
    let zk = lock_queue.zk.until_answered();
    let directory = &lock_queue.directory;
    let ready = child_path(directory, READY_NODE);
    while let Some(stat) = zk.exists(&*ready).await? {
        let names = list_members(&zk, directory).await?;
        match names.first().map(|name| child_path(directory, name)) {
            None => delete_ready_node(lock_queue, stat.czxid).await?,
            Some(first) => tokio::select! {
                biased;
                removed = wait_for_removal(&zk, &ready) => removed?,
                removed = wait_for_removal(&zk, &first) => removed?,
            },
        }
    }
    Ok(())
}

/// The names of the members in order.
async fn list_members(zk: &Handle, directory: &str) -> Result<Vec<String>> {
    let mut names = list_children(zk, directory).await?;
    names.retain(|name| name != READY_NODE);
    names.sort_unstable();
    Ok(names)
}
