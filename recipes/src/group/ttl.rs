//! A znode that does not depend on a session, but disappears some time after its owner stops.
//!
//! The servers delete a znode with a TTL if it has no children and no client has written it for
//! that time. The owner writes a child instead of the znode, so the renewals wake no reader. After
//! the owner stops, the child expires first, and then the znode. If a renewal finds no child, the
//! owner recreates both.

use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join3;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;
use zk_client::{AsHandle, ErrorKind, Handle, IntoData, Node, Parents, RetryPolicy};
use zk_proto::inheritance::AclRole;
use zk_proto::path::parent_of;
use zk_proto::{EphemeralOwner, ErrorCode, TTL_MS_MAX};

use super::PersistentNode;
use crate::error::{Error, Result};
use crate::guard::node_term::FixedDeadline;
use crate::layout::{TTL_CHILD, child_path, is_ttl_child};
use crate::support::arguments::{check_deletable_path, invalid_argument};
use crate::support::attempts::{Attempt, RetryExt, TaskBackoff, repeat};
use crate::support::clock::now;

/// A znode that exists while this value exists, and for a limited time after that. It does not
/// depend on a session, so it also survives outages that are longer than the session timeout.
///
/// The servers need the setting `extendedTypesEnabled=true`, which is the property
/// `zookeeper.extendedTypesEnabled` for Apache's servers.
/// [The guide](crate::guide::groups#keep-a-znode-through-a-long-outage) shows how to use such a
/// znode.
///
/// ```
/// # use {std::time::Duration, zk_recipes::*};
/// # zk_testkit::run_example(async |_, _| {
/// # let server = zk_testkit::TestServer::start_with(|config| config.core.extended_types = true);
/// # let server = server.await?;
/// # let zk = server.client().await?;
/// let ttl = Duration::from_secs(60);
/// let maintenance = TtlNode::create(&zk, "/maintenance", "host-1", ttl).await?;
/// // … other clients see the znode …
/// drop(maintenance); // The servers delete it within a few minutes.
/// # Ok(()) });
/// ```
///
/// # Guarantees
/// A task renews the znode twice within its time to live (TTL), and creates it again if it is
/// missing. After you drop this value, the servers delete the znode some time after its last
/// renewal. The znode has no owner, so the task does not undo the writes of other clients.
///
/// Apache's server does not show whether a znode has a TTL, so there the child `touch` shows it.
/// That child expires up to a minute before the znode. Meanwhile, only a call with the same data
/// takes the znode over.
///
/// # Permissions
/// The client needs CREATE on the parent, even if the znode exists.
///
/// # Znodes
/// ```text
/// <path>         has a TTL; the data
/// <path>/touch   has a TTL; each renewal writes it
/// ```
///
/// If a later version of your program uses another TTL, it replaces `touch`, provided that it has
/// the permission DELETE. The znode itself keeps its first TTL.
///
/// # Compatibility
/// The znodes are those of Curator's `PersistentTtlNode`.
#[derive(Debug)]
#[must_use = "the znode is no longer renewed when this is dropped"]
pub struct TtlNode {
    path: String,
    keep_alive: KeepAliveMethod,
}

/// Keeps the znode until it is dropped.
#[derive(Debug)]
enum KeepAliveMethod {
    TtlRenewal {
        task: AbortOnDropHandle<()>,
        valid_until: watch::Receiver<FixedDeadline>,
    },
    Ephemeral(PersistentNode),
}

impl TtlNode {
    /// Creates the znode. If an earlier owner has left it, this replaces its data.
    ///
    /// # Errors
    /// [`Error::Client`] if a server refuses the znode. Its kind is
    /// [`ErrorKind::Unimplemented`](zk_client::ErrorKind::Unimplemented) if the server does not
    /// support such znodes. [`Error::InvalidArgument`] unless `ttl` is from 1 ms to 34 years.
    /// [`Error::ForeignZnode`] if a znode without a TTL is at that path.
    pub async fn create(
        zk: &impl AsHandle,
        path: impl Into<String>,
        data: impl IntoData,
        ttl: Duration,
    ) -> Result<Self> {
        let zk = zk.as_handle();
        let path = path.into();
        check_deletable_path(&path)?;
        if !i64::try_from(ttl.as_millis()).is_ok_and(|ms| (1..=TTL_MS_MAX).contains(&ms)) {
            return Err(invalid_argument("ttl", ttl, "1 ms to 34 years"));
        }

        let node = TtlRenewer {
            zk: zk.retrying().with_acl_source(&path, AclRole::Revision),
            path: path.clone(),
            data: data.into_data(),
            ttl,
        };
        let (sender, valid_until) = watch::channel(FixedDeadline::after(ttl));
        node.create().await?;
        let task =
            AbortOnDropHandle::new(zk.recipe_runtime().spawn(node.renew_periodically(sender)));
        let keep_alive = KeepAliveMethod::TtlRenewal { task, valid_until };
        Ok(Self { path, keep_alive })
    }

    /// Like [`create`](Self::create), but keeps a [`PersistentNode`] if the server has no znodes
    /// with a TTL. That znode is ephemeral: it is missing between an expired session and the next
    /// one, and the client deletes it as soon as this value is dropped.
    ///
    /// # Errors
    /// [`Error::Client`] if a server refuses the znode.
    pub async fn create_or_ephemeral(
        zk: &impl AsHandle,
        path: impl Into<String>,
        data: impl IntoData,
        ttl: Duration,
    ) -> Result<Self> {
        let zk = zk.as_handle();
        let path = path.into();
        let data = data.into_data();
        match Self::create(zk, &*path, data.clone(), ttl).await {
            Err(Error::Client(error)) if error.kind() == ErrorKind::Unimplemented => {}
            created => return created,
        }
        let node = PersistentNode::new(zk, &*path, data);
        node.ready().await?;
        let keep_alive = KeepAliveMethod::Ephemeral(node);
        Ok(Self { path, keep_alive })
    }

    /// Whether the znode is ephemeral, because the server has no znodes with a TTL.
    #[must_use]
    pub const fn is_ephemeral(&self) -> bool {
        matches!(self.keep_alive, KeepAliveMethod::Ephemeral(_))
    }

    /// Whether the znode exists, as far as this client knows. This is `false` if no renewal has
    /// succeeded within the time to live, so that the servers may have deleted the znode. The task
    /// keeps trying, and creates the znode again. This is also `false` after the task has ended
    /// with its runtime.
    #[must_use]
    pub fn is_present(&self) -> bool {
        match &self.keep_alive {
            KeepAliveMethod::TtlRenewal { task, valid_until } => {
                !task.is_finished() && now() < valid_until.borrow().earliest_instant()
            }
            KeepAliveMethod::Ephemeral(node) => node.is_present(),
        }
    }

    /// The path of the znode.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.path
    }
}

/// Creates the znode and its child, and renews the child.
struct TtlRenewer {
    zk: Handle,
    path: String,
    data: Bytes,
    ttl: Duration,
}

impl TtlRenewer {
    /// Renews the znode in a loop. After each renewal, sends the time until which the servers keep
    /// the znode to `valid_until`.
    async fn renew_periodically(mut self, valid_until: watch::Sender<FixedDeadline>) {
        let backoff_max = (self.ttl / 20).clamp(BACKOFF_MIN, BACKOFF_MAX);
        let policy = RetryPolicy::until_answered()
            .backoff(BACKOFF_MIN)
            .max_backoff(backoff_max);
        // Retry after any number of lost connections. A server has accepted this data before, so
        // its length cannot be their cause.
        self.zk = self.zk.with_retry(policy.max_connection_losses(u32::MAX));
        let mut backoff = TaskBackoff::new(&self.zk, &self.path);
        loop {
            let renew_at = valid_until.borrow().earliest_instant() - self.ttl / 2;
            tokio::time::sleep_until(renew_at).await;
            let end = FixedDeadline::after(self.ttl);
            let renewed = self.renew().await;
            let Err(error) = renewed else {
                valid_until.send_replace(end);
                continue;
            };

            let waited = backoff.wait_after(error).await;
            if let Err(error) = waited {
                warn!(path = self.path, %error, "the znode is no longer renewed");
                return;
            }
        }
    }

    async fn renew(&self) -> Result<()> {
        let child = child_path(&self.path, TTL_CHILD);
        match self.zk.set(child, "").await {
            Ok(_) => Ok(()),
            Err(error) if error.kind() == ErrorKind::NoNode => self.create().await,
            Err(error) => Err(error.into()),
        }
    }

    async fn create(&self) -> Result<()> {
        repeat(&self.zk, || async {
            match self.write_node_and_child().await {
                Ok(()) => Ok(Attempt::Done(())),
                // The servers can delete an expired znode between two requests.
                Err(Error::Client(error)) if is_conflict(&error) => Ok(Attempt::Conflict),
                Err(error) => Err(error),
            }
        })
        .await
    }

    async fn write_node_and_child(&self) -> Result<()> {
        let zk = &self.zk;
        let child = child_path(&self.path, TTL_CHILD);
        let create_child = zk.create(&child, "").role(AclRole::Member).ttl(self.ttl);
        // The child shows what the znode is, so one transaction creates both.
        let create = zk.create(&self.path, self.data.clone()).ttl(self.ttl);
        let both = zk.txn().op(create.clone()).op(create_child.clone());
        let Err(error) = both.await else {
            return Ok(());
        };
        match error.kind() {
            ErrorKind::NodeExists => {}
            ErrorKind::NoNode => {
                zk.ensure(parent_of(&self.path)).await?;
                return Err(error.into());
            }
            // A server without TTLs cannot parse the transaction. It names that cause only in its
            // reply to a single request.
            ErrorKind::Server(ErrorCode::MARSHALLING_ERROR) => {
                create.parents(Parents::Persistent).await?;
                create_child.await?;
                return Ok(());
            }
            _ => return Err(error.into()),
        }

        let (node, old_child) = self.read_earlier_node().await?;
        let set = zk.set(&self.path, self.data.clone());
        let txn = zk.txn().op(set.version(node.stat.version));
        if old_child.is_none() {
            txn.op(create_child).await?;
            return Ok(());
        }
        // A znode keeps its first TTL. If an earlier version of the program created the child with
        // a shorter TTL, the child could expire between two renewals. So replace it if the ACL
        // allows that.
        match txn.clone().delete(&child).op(create_child).await {
            Err(error) if error.kind() == ErrorKind::NoAuth => txn.set(&child, "").await?,
            replaced => replaced?,
        };
        Ok(())
    }

    /// Reads the znode and its child. Fails unless an earlier owner has left them.
    async fn read_earlier_node(&self) -> Result<(Node, Option<Node>)> {
        let child_path = child_path(&self.path, TTL_CHILD);
        let ((_, owner), node, child) = try_join3(
            self.zk.child_pages(&self.path).names_and_owner(),
            self.zk.get(&self.path).into_future(),
            self.zk.get(&child_path).into_future().optional(),
        )
        .await?;
        let has_ttl = match owner {
            Some(owner) => matches!(owner, EphemeralOwner::Ttl(_)),
            None if child.is_some() => true,
            // The child has expired, or never existed. The same data replaces nothing.
            None => {
                node.stat.cversion != 0 && node.stat.num_children == 0 && node.data == self.data
            }
        };
        if !has_ttl {
            return Err(Error::ForeignZnode {
                path: self.path.clone(),
                expected: "a znode with a TTL",
            });
        }
        if child.as_ref().is_some_and(|child| !is_ttl_child(child)) {
            return Err(Error::ForeignZnode {
                path: child_path,
                expected: "the empty child that renews a znode with a TTL",
            });
        }
        Ok((node, child))
    }
}

/// Whether the znode or its child has changed since the last request. A repeated write whose first
/// reply was lost counts too.
fn is_conflict(error: &zk_client::Error) -> bool {
    use ErrorKind::{BadVersion, NoNode, NodeExists};
    matches!(error.kind(), BadVersion | NoNode | NodeExists)
}

/// The limits of the backoff after a failed renewal.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
