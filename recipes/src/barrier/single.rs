//! A barrier that makes all clients wait until it is removed.
//!
//! The barrier is a persistent znode, so it outlives the client that has set it. A waiting client
//! watches that znode. It first sends a sync, because a server that is behind the leader may not
//! have the znode yet. For the same reason, a client that is connected to a read-only server keeps
//! waiting.

use std::time::Duration;

use tracing::warn;
use zk_client::__private::KEEP_NODE;
use zk_client::{AsHandle, ErrorKind, Handle, Stat};
use zk_proto::inheritance::AclRole;
use zk_proto::path::parent_of;

use crate::error::{Error, Result};
use crate::layout::{RecipeKind, child_path, is_barrier_node};
use crate::lock::lock_queue::wait_for_removal;
use crate::support::attempts::{RetryExt, wait_or_try_once, while_connected};
use crate::support::creation::create_once;
use crate::support::other_recipes::refuse_other_recipe;
use crate::support::removal::delete_unless_changed;
use crate::support::stale_reads::read_after_sync;

/// A barrier. All clients wait while its znode exists. It is compatible with Curator's
/// `DistributedBarrier` and kazoo's `Barrier`.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let barrier = Barrier::new(&zk, "/maintenance");
/// barrier.set().await?;
/// // Other clients call barrier.wait().await? before they begin something.
/// barrier.remove().await?;
/// # Ok(()) });
/// ```
///
/// [The guide](crate::guide::barriers) shows how to use barriers.
///
/// # Failures
/// The barrier stays set when the session of the client that has set it ends. A wait continues
/// after a lost connection and after an expired session.
///
/// # Znodes
/// The barrier is the persistent znode `<path>`, without data. Any znode at that path makes clients
/// wait, but [`set`](Self::set) and [`remove`](Self::remove) accept only such a znode.
#[derive(Debug, Clone)]
pub struct Barrier {
    zk: Handle,
    path: String,
}

impl Barrier {
    /// Returns the barrier at a path. This sends no request.
    #[must_use]
    pub fn new(zk: &impl AsHandle, path: impl Into<String>) -> Self {
        let path = path.into();
        Self {
            zk: zk
                .as_handle()
                .retrying()
                .with_acl_source(&path, AclRole::Revision),
            path,
        }
    }

    /// Sets the barrier. The barrier stays set after this client stops. If it is already set, this
    /// is not an error. The call takes effect once, even if a reply is lost, so it never undoes a
    /// later [`remove`](Self::remove).
    ///
    /// # Errors
    /// [`Error::Client`] if the client or its session has ended, or if a server refuses a request
    /// permanently. The outcome is [unknown](zk_client::Outcome::Unknown) only if the session ends
    /// before a server has replied, or if the ACLs allow no
    /// [marker](zk_client::ClientConfig::marker_directory). [`Error::ForeignZnode`] if the znode
    /// has data or is ephemeral, and [`Error::OtherRecipe`] if its children are another recipe's.
    pub async fn set(&self) -> Result<()> {
        self.zk.sync(&*self.path).await?;
        let zk = self.zk.until_answered();
        loop {
            let is_set = match self.zk.exists(&*self.path).await? {
                None => create_once(&zk, &self.path).await?,
                Some(stat) => {
                    self.check_is_barrier(&stat).await?;
                    stat.cversion == 0 || self.keep_node(&zk).await?
                }
            };
            if is_set {
                return Ok(());
            }
            zk.ensure(parent_of(&self.path)).await?;
        }
    }

    async fn check_is_barrier(&self, stat: &Stat) -> Result<()> {
        if !is_barrier_node(&self.zk, &self.path, stat).await? {
            return Err(self.foreign_znode());
        }
        if stat.num_children > 0 {
            refuse_other_recipe(&self.zk, &self.path, RecipeKind::Barrier).await?;
        }
        Ok(())
    }

    fn foreign_znode(&self) -> Error {
        Error::ForeignZnode {
            path: self.path.clone(),
            expected: "a barrier, which is persistent and has no data",
        }
    }

    /// A znode that has had children may be a container. The servers delete an empty container,
    /// which would remove the barrier. A permanent child prevents that. Returns `false` if the
    /// znode is gone.
    async fn keep_node(&self, zk: &Handle) -> Result<bool> {
        match create_once(zk, &child_path(&self.path, KEEP_NODE)).await {
            Err(error) if error.kind() == Some(&ErrorKind::NoAuth) => {
                warn!(%error, "if the barrier is a container, the servers can remove it");
                Ok(zk.exists(&*self.path).await?.is_some())
            }
            kept => kept,
        }
    }

    /// Removes the barrier, so that all clients continue. If there is no barrier, this is not an
    /// error.
    ///
    /// # Errors
    /// As [`set`](Self::set).
    pub async fn remove(&self) -> Result<()> {
        self.zk.sync(&*self.path).await?;
        let Some(stat) = self.zk.exists(&*self.path).await? else {
            return Ok(());
        };
        self.check_is_barrier(&stat).await?;
        let removed = delete_unless_changed(&self.zk, &self.path, &stat).await;
        let removed = match removed {
            Ok(true) => return Ok(()),
            Ok(false) => return Err(self.foreign_znode()),
            Err(error) if error.kind() == Some(&ErrorKind::NotEmpty) => error,
            Err(error) => return Err(error),
        };

        // The child may be the one that `set` has added.
        let txn = self.zk.txn().delete(child_path(&self.path, KEEP_NODE));
        let delete = self.zk.delete(&self.path).version(stat.version);
        match txn.op(delete).commit_once().await {
            Err(error) if error.kind() == ErrorKind::NoNode => Err(removed),
            Err(error) if error.kind() == ErrorKind::BadVersion => Err(self.foreign_znode()),
            deleted => Ok(deleted.map(drop)?),
        }
    }

    /// Whether the barrier is set. The answer shows each write that has finished before the call.
    ///
    /// # Errors
    /// As [`set`](Self::set).
    pub async fn is_set(&self) -> Result<bool> {
        let read = || self.zk.exists(&*self.path).into_future();
        Ok(read_after_sync(&self.zk, &self.path, read).await?.is_some())
    }

    /// Waits until there is no barrier.
    ///
    /// # Errors
    /// As [`set`](Self::set).
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn wait(&self) -> Result<()> {
        let zk = self.zk.until_answered();
        zk.sync(&*self.path).await?;
        while zk.exists(&*self.path).await?.is_some() {
            wait_for_removal(&zk, &self.path).await?;
        }
        Ok(())
    }

    /// Waits until there is no barrier, but at most for `timeout`. Returns whether the barrier is
    /// gone.
    ///
    /// # Errors
    /// [`Error::NotConnected`] if the time passes and the client has no connection.
    /// Otherwise as [`set`](Self::set).
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn wait_timeout(&self, timeout: Duration) -> Result<bool> {
        let check_once = while_connected(&self.zk, async {
            let zk = self.zk.until_answered();
            zk.sync(&*self.path).await?;
            Ok(zk.exists(&*self.path).await?.is_none().then_some(()))
        });
        let passed = wait_or_try_once(&self.zk, timeout, self.wait(), check_once).await?;
        Ok(passed.is_some())
    }
}
