//! Znodes that the client deletes when a value is dropped.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use tokio::sync::oneshot;
use zk_proto::{OpCode, Stat, Zxid};

use crate::command::DriverCommand;
use crate::driver::recipe_nodes::{RecipeNodeKey, RecipeNodes};
use crate::error::{Error, ErrorKind, Outcome, Result};
use crate::handle::{Handle, SessionRef};
use crate::ops::Created;
use crate::session::CleanupTarget;

/// Deletes a znode when it is dropped.
#[derive(Debug)]
pub(crate) struct DeleteOnDrop {
    handle: Handle,
    target: Option<TargetSlot>,
    /// The session that ends an ephemeral znode. `None` for a persistent znode.
    generation: Option<u64>,
    released: OnceLock<NodeDeletedFlag>,
}

/// The place where a [`DeleteOnDrop`] keeps its znode.
#[derive(Debug)]
enum TargetSlot {
    Own(CleanupTarget),
    /// A key of the session's [`RecipeNodes`].
    Recipe(RecipeNodeKey),
}

/// Set when a transaction has deleted the znode.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeDeletedFlag(Arc<AtomicBool>);

impl NodeDeletedFlag {
    pub(crate) fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl DeleteOnDrop {
    /// Creates a value that deletes nothing yet.
    pub(crate) fn disarmed(session: &SessionRef, is_ephemeral: bool) -> Self {
        Self {
            handle: Handle::clone(session),
            target: None,
            generation: is_ephemeral.then(|| session.generation()),
            released: OnceLock::new(),
        }
    }

    pub(crate) fn arm(&mut self, target: CleanupTarget) {
        self.disarm();
        self.target = Some(match self.recipe_nodes() {
            Some(nodes) => TargetSlot::Recipe(nodes.insert(target)),
            None => TargetSlot::Own(target),
        });
    }

    pub(crate) fn disarm(&mut self) {
        self.take_target();
    }

    /// Returns `None` if the znode outlasts a detach.
    fn recipe_nodes(&self) -> Option<&RecipeNodes> {
        let is_ephemeral = self.generation.is_some();
        self.handle.recipe_nodes().filter(|_| is_ephemeral)
    }

    /// Returns the znode, if it must still be deleted.
    fn take_target(&mut self) -> Option<CleanupTarget> {
        let flag = self.released.get();
        let is_released = flag.is_some_and(|flag| flag.0.load(Ordering::Relaxed));
        let target = match self.target.take()? {
            TargetSlot::Own(target) => target,
            TargetSlot::Recipe(key) => self.recipe_nodes()?.remove(key)?,
        };
        (!is_released).then_some(target)
    }
}

impl Drop for DeleteOnDrop {
    fn drop(&mut self) {
        if let Some(target) = self.take_target() {
            self.handle.send(DriverCommand::Cleanup {
                target,
                generation: self.generation,
                result_sender: None,
            });
        }
    }
}

/// A znode that the client deletes when this value is dropped. It does so in the background, and
/// retries the deletion after lost connections. This type is not `Clone`, but you can share it in
/// an `Arc`. [`Create::owned`](crate::ops::Create::owned) creates it.
///
/// ```
/// # zk_testkit::run_example(async |zk, _| {
/// let upload = zk.create("/upload-", "").sequential().owned().await?;
/// zk.set(upload.path(), "complete").await?; // after an error, the client deletes the znode
/// println!("{} stays", upload.keep().path());
/// # Ok(()) });
/// ```
#[derive(Debug)]
#[must_use = "the znode is deleted when this is dropped"]
pub struct OwnedNode {
    created: Created,
    session: SessionRef,
    delete_on_drop: DeleteOnDrop,
}

impl OwnedNode {
    pub(crate) fn new(created: Created, session: SessionRef, delete_on_drop: DeleteOnDrop) -> Self {
        Self {
            created,
            session,
            delete_on_drop,
        }
    }

    /// Takes over the ephemeral znode that a transaction of `session` has created at `path`.
    pub(crate) fn with_fixed_name(
        session: SessionRef,
        path: String,
        data: &[u8],
        czxid: Zxid,
        ctime_ms: i64,
    ) -> Self {
        let stat = Stat {
            czxid,
            mzxid: czxid,
            pzxid: czxid,
            ctime: ctime_ms,
            mtime: ctime_ms,
            ephemeral_owner: session.id().0,
            data_length: i32::try_from(data.len()).unwrap_or(i32::MAX),
            ..Stat::default()
        };
        let path = session.prepend_chroot_unchecked(path);
        let created = Created::new(&session, path.len(), path.clone(), stat);
        let mut delete_on_drop = DeleteOnDrop::disarmed(&session, true);
        delete_on_drop.arm(CleanupTarget::FixedName { path, czxid });
        Self::new(created, session, delete_on_drop)
    }

    /// The path, including the sequence number.
    #[must_use]
    pub fn path(&self) -> &str {
        self.created.path()
    }

    /// The znode's Stat at its creation. If that reply was lost, it can be from a later read.
    #[must_use]
    pub fn stat(&self) -> &Stat {
        self.created.stat()
    }

    pub(crate) fn deleted_flag(&self) -> NodeDeletedFlag {
        let released = &self.delete_on_drop.released;
        released.get_or_init(NodeDeletedFlag::default).clone()
    }

    /// The path, Stat and sequence number.
    #[must_use]
    pub fn created(&self) -> &Created {
        &self.created
    }

    /// The session in which it was created.
    #[must_use]
    pub fn session(&self) -> &SessionRef {
        &self.session
    }

    /// Keeps the znode when this value is dropped.
    #[must_use = "the result contains the path of the znode"]
    pub fn keep(mut self) -> Created {
        self.delete_on_drop.disarm();
        self.created.clone()
    }

    /// Deletes the znode and waits until it is gone. This also succeeds if the znode does not
    /// exist.
    ///
    /// # Errors
    /// - The server's error if it rejects the deletion. If an ACL protects an ephemeral znode, the
    ///   client keeps trying in the background
    /// - [`ErrorKind::SessionEnded`] if the znode is ephemeral and its session has ended, so that
    ///   the servers delete it
    /// - [`ErrorKind::Closed`] if the client is closed
    ///
    /// # Cancel safety
    /// If you drop the future, the client still deletes the znode.
    pub async fn release(mut self) -> Result<()> {
        let Some(target) = self.delete_on_drop.take_target() else {
            return Ok(());
        };
        let (result_sender, answer) = oneshot::channel();
        self.delete_on_drop.handle.send(DriverCommand::Cleanup {
            target,
            generation: self.delete_on_drop.generation,
            result_sender: Some(result_sender),
        });
        match answer.await {
            Ok(reply) => reply.map(drop).map_err(|error| {
                error.map_path(|path| self.delete_on_drop.handle.strip_chroot(path))
            }),
            Err(_) => {
                let path = Some(self.path().to_owned());
                Err(Error::new(
                    OpCode::DELETE,
                    path,
                    ErrorKind::Closed,
                    Outcome::Unknown,
                ))
            }
        }
    }
}

#[doc(hidden)]
impl OwnedNode {
    /// The key for [`SessionRef::discard_recipe_node`]. `None` if the znode outlasts a detach.
    #[must_use]
    pub const fn recipe_key(&self) -> Option<RecipeNodeKey> {
        match self.delete_on_drop.target {
            Some(TargetSlot::Recipe(key)) => Some(key),
            Some(TargetSlot::Own(_)) | None => None,
        }
    }
}
