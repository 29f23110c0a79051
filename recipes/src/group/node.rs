//! An ephemeral znode that survives expired sessions.
//!
//! An ephemeral znode shows that its owner is alive, but it also disappears if a living owner loses
//! its session. So a task watches the znode and recreates it. [`KeepAliveNode`] has the algorithm.

use zk_client::{AsHandle, Handle, IntoData, RetryPolicy, Stat};
use zk_proto::inheritance::AclRole;

use crate::error::{Error, Result};
use crate::group::keep_alive::{ConflictPolicy, KeepAliveNode, NodeSpec};
use crate::layout::child_path;
use crate::support::arguments::{check_name, check_path};
use crate::support::options::options;
use crate::support::parents::ParentRule;

options! {
    /// Options of a [`PersistentNode`].
    PersistentNodeOptions {
        /// Sets whether to wait while another client has a znode at the same path. Otherwise the
        /// znode is replaced. Default: `false`.
        wait(bool): bool = false;
    }
}

/// An ephemeral znode that exists until you drop this value. A task creates the znode again after
/// the session has expired or another client has deleted the znode, and rewrites overwritten data.
/// If the process stops, the servers delete the znode when the session expires.
///
/// If another client has a znode at the same path, the newest client wins. It replaces the other
/// znode, and the other client's `PersistentNode` ends with [`Error::Replaced`]. So a restarted
/// process does not need to wait until its earlier session has expired.
///
/// [The guide](crate::guide::groups) shows how to use it.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let node = PersistentNode::new(&zk, "/workers/host-1", "idle");
/// node.ready().await?;
/// node.set("busy").await?;
/// node.leave().await?;
/// # Ok(()) });
/// ```
///
/// # Guarantees
/// The znode exists while this value exists, except between an expired session or a deletion and
/// the next creation. Other clients do not see it during that time. The task creates it with the
/// newest data. A lost connection changes nothing until the session expires. If you drop this
/// value, the client deletes the znode in the background.
///
/// If another client overwrites the data, the owner writes its own data again. Only a registered
/// instance of a service accepts [changes from other clients](crate::Registry::update).
///
/// `zk-server` refuses the late write of a replaced process. Apache's server applies it to the new
/// znode. The process then deletes that znode if it is ephemeral, so that its owner restores it.
///
/// A persistent znode is never replaced. [`ready`](Self::ready) reports `NodeExists` instead.
///
/// # Failures
/// If an ACL or a quota refuses a write, the task logs a warning and retries. Meanwhile
/// [`ready`](Self::ready) and [`set`](Self::set) return the error of the last attempt.
///
/// The same happens if the data is so long that the servers close the connection. The task then
/// retries once a minute, or when you set other data. If `set` fails with `RequestTooLong`, the
/// earlier data stays, and the task does not retry.
///
/// # Compatibility
/// The znode is that of Curator's `PersistentNode` in the mode `EPHEMERAL`.
#[derive(Debug)]
#[must_use = "the znode is deleted when this is dropped"]
pub struct PersistentNode(pub(super) KeepAliveNode);

impl PersistentNode {
    /// Starts to create the znode. If the path is invalid, the first wait returns an error.
    pub fn new(zk: &impl AsHandle, path: impl Into<String>, data: impl IntoData) -> Self {
        Self::with_options(zk, path, data, PersistentNodeOptions::default())
    }

    /// Like [`new`](Self::new), with options.
    #[expect(
        clippy::needless_pass_by_value,
        reason = "each recipe takes its options by value"
    )]
    pub fn with_options(
        zk: &impl AsHandle,
        path: impl Into<String>,
        data: impl IntoData,
        options: PersistentNodeOptions,
    ) -> Self {
        let spec = NodeSpec {
            zk: zk.as_handle().with_lasting_nodes(),
            path: path.into(),
            parents: ParentRule::PERSISTENT,
            backoff: RetryPolicy::default(),
            role: AclRole::Path,
            on_conflict: if options.wait {
                ConflictPolicy::Wait
            } else {
                ConflictPolicy::Replace
            },
        };
        Self(KeepAliveNode::start(spec, data.into_data(), Ok(())))
    }

    /// Starts the znode of a member. If its id is no valid name, every wait returns that error.
    pub(super) fn join(zk: &Handle, directory: &str, id: &str, data: impl IntoData) -> Self {
        let check = check_path(directory).and(check_name("id", id));
        let spec = NodeSpec {
            zk: zk.with_lasting_nodes(),
            path: child_path(directory, id),
            parents: ParentRule::OWN_CONTAINER,
            backoff: RetryPolicy::default(),
            role: AclRole::Member,
            on_conflict: ConflictPolicy::Replace,
        };
        Self(KeepAliveNode::start(spec, data.into_data(), check))
    }

    /// The path of the znode.
    #[must_use]
    pub fn path(&self) -> &str {
        self.0.path()
    }

    /// Whether the znode exists, according to the last replies and events.
    #[must_use]
    pub fn is_present(&self) -> bool {
        self.0.is_present()
    }

    /// Waits until the znode exists. Returns its Stat at its creation.
    ///
    /// # Errors
    /// The reason why the task has [ended](Self::ended). [`Error::Client`] if a server has rejected
    /// the last attempt, for example because of an ACL. The task then warns and keeps trying.
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn ready(&self) -> Result<Stat> {
        self.0.wait_until_created().await
    }

    /// Replaces the data and waits until it is written to the znode. If the znode does not exist at
    /// this moment, the task creates it with the new data.
    ///
    /// # Errors
    /// As [`ready`](Self::ready).
    ///
    /// # Cancel safety
    /// If you drop the future, the task still writes the data.
    pub async fn set(&self, data: impl IntoData) -> Result<()> {
        self.0.set_data(data.into_data()).await
    }

    /// Waits until the task stops keeping the znode alive, and returns the reason: another owner
    /// has replaced the znode, an argument is invalid, or the client cannot get another session,
    /// for example because it is closed.
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn ended(&self) -> Error {
        self.0.wait_for_failure().await
    }

    /// Deletes the znode and waits until it is gone or the session has ended.
    ///
    /// # Errors
    /// [`Error::Replaced`] if the znode has another owner. [`Error::Client`] if a server refuses
    /// the deletion.
    ///
    /// # Cancel safety
    /// If you drop the future, the client still deletes the znode.
    pub async fn leave(self) -> Result<()> {
        self.0.delete_node().await
    }
}
