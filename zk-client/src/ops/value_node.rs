//! A znode that holds one value. The first write creates it.
//!
//! If several clients write the same version, one succeeds. The servers still log the rejected
//! writes, which delays the successful ones. So a client backs off after a rejected write. The
//! backoff grows with each conflict, and shrinks with each success. The tasks of one client take
//! turns.
#![expect(
    clippy::disallowed_methods,
    reason = "the backoff depends on the time of a write"
)]

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{join, lazy};
use tokio::time::Instant;
use tracing::warn;
use zk_proto::inheritance::AclRole;
use zk_proto::path::{join as child_path, parent_of};
use zk_proto::{Add, ExtendedOp, OpCode};

use super::Node;
use super::read_nodes::{CzxidFallback, ReadNodes};
use super::txn::{Txn, is_extension_refused, mismatched_results_error};
use crate::{Error, ErrorKind, Handle, IntoData, Outcome, Result, RetryPolicy};

/// The child that keeps the servers from deleting a container with a value.
pub const KEEP_NODE: &str = ".zk-keep";

/// The longest backoff after a conflict, as a multiple of the time that the rejected write took.
const BACKOFF_FACTOR_MAX: u32 = 64;

/// Limits the backoff after a write that was slow, for example because the client reconnected. With
/// a much lower limit, clients of a slow ensemble would conflict all the time.
const CONFLICT_BACKOFF_MAX: Duration = Duration::from_secs(1);

const CONTAINER_WARNING: &str = "if this znode is a container, the servers can delete its value; \
                                 give the client the permission CREATE to prevent that";

/// A znode whose changes are applied exactly once. The recipes for values build on it.
#[derive(Debug, Clone)]
pub struct ValueNode {
    zk: Handle,
    path: String,
    /// The upper limit of the next backoff, as a multiple of the time that the rejected write took.
    backoff_factor: Arc<AtomicU32>,
}

impl ValueNode {
    /// Sends no request.
    pub fn new(zk: &Handle, path: impl Into<String>) -> Self {
        let path = path.into();
        Self {
            zk: zk.with_markers_down_to(parent_of(&path)),
            path,
            backoff_factor: Arc::new(AtomicU32::new(1)),
        }
    }

    /// Reads the value. Returns `None` if the znode does not exist.
    ///
    /// # Errors
    /// As [`Handle::get`].
    pub async fn read(&self) -> Result<Option<Node>> {
        self.zk.sync(&*self.path).await?;
        self.zk.get(&*self.path).optional().await
    }

    /// Replaces the value exactly once, whatever it was.
    ///
    /// # Errors
    /// As [`Txn::commit_once`](crate::Txn::commit_once).
    pub async fn set(&self, data: impl IntoData) -> Result<()> {
        let data = data.into_data();
        self.zk.yield_to_write_turns(&self.path).await;
        loop {
            let node = self.zk.get(&*self.path).optional().await?;
            // A write with a version could lose against the additions of others for ever.
            let is_written = self.try_write(node.as_ref(), data.clone()).await?;
            if is_written {
                return Ok(());
            }
        }
    }

    /// Adds to a counter as [`Handle::add`] does.
    ///
    /// # Errors
    /// As [`Handle::add`], whose error for an overflow also stands for a sum above `sum_max`.
    pub async fn add(&self, delta: i64, is_32_bit: bool, sum_max: i64) -> Result<i64> {
        let path = self.zk.prepend_chroot(OpCode::ADD, self.path.clone())?;
        let add = Add {
            path,
            delta,
            is_32_bit,
            // Without a limit, a server of version 0.1 lets the sum wrap around.
            sum_max: Some(sum_max),
            receipt: None,
        };
        self.zk.yield_to_write_turns(&self.path).await;
        let sum = match self.add_with_extension(&add).await? {
            Some(sum) => sum,
            // The ordinary requests also keep a container, and find the right error.
            None => self.add_with_update(&add).await?,
        };
        add.parse(&sum).ok_or_else(mismatched_results_error)
    }

    /// Returns `None` if the server cannot add. The fallback loses against each `add` of another
    /// client, so this first removes the obstacles that other clients may not have.
    async fn add_with_extension(&self, add: &Add) -> Result<Option<Bytes>> {
        let txn = self.zk.txn().extended(ExtendedOp::Add(add.clone()));
        loop {
            let apply = |txn: Txn| async move { txn.apply_once().await?.into_receipt() };
            match txn.apply_with_receipt(&self.path, apply).await {
                Ok((sum, _)) => return Ok(Some(sum)),
                Err(error) if !is_extension_refused(&error) => return Err(error),
                Err(error) if error.kind() != ErrorKind::NoNode => return Ok(None),
                Err(_) => {}
            }
            let sum = self.compute_sum(add, None)?;
            let is_created = self.try_write(None, sum.clone()).await?;
            if is_created {
                return Ok(Some(sum));
            }
        }
    }

    async fn add_with_update(&self, add: &Add) -> Result<Bytes> {
        self.update(|node| {
            let sum = self.compute_sum(add, node)?;
            Ok((Some(sum.clone()), sum))
        })
        .await
    }

    fn compute_sum(&self, add: &Add, node: Option<&Node>) -> Result<Bytes> {
        add.apply(node.map_or(&[], |node| &node.data))
            .ok_or_else(|| {
                let kind = ErrorKind::BadArguments("no counter, or the sum would overflow");
                Error::not_applied(OpCode::ADD, Some(self.path.clone()), kind)
            })
    }

    /// Replaces the value exactly once with the data that `change` returns, if any. If another
    /// client writes first, this calls `change` again. Returns the result of the last call.
    ///
    /// # Errors
    /// That of `change`, or as [`Txn::commit_once`](crate::Txn::commit_once).
    pub async fn update<T, E: From<Error>>(
        &self,
        mut change: impl FnMut(Option<&Node>) -> Result<(Option<Bytes>, T), E>,
    ) -> Result<T, E> {
        let _turn = self.zk.wait_for_write_turn(&self.path).await;
        let mut node = self.zk.get(&*self.path).optional().await?;
        let mut is_synced = false;
        let mut has_backed_off = false;
        loop {
            let (data, result) = change(node.as_ref())?;
            let Some(data) = data else {
                if is_synced {
                    return Ok(result);
                }
                // No write checks the version, and the server may be behind the leader.
                node = self.read().await?;
                is_synced = true;
                continue;
            };
            let version = node.as_ref().map(|node| node.stat.version);
            let Some(txn) = self.prepare_write(node.as_ref(), version, data).await? else {
                node = self.read().await?;
                continue;
            };
            // This read costs no round trip. After a conflict, it returns the winner's value.
            let next = lazy(|_| self.zk.get(&*self.path).optional());
            let sent = Instant::now();
            let (is_written, next) = join(self.commit(txn, node.as_ref()), next).await;
            if is_written? {
                self.update_backoff_factor(|backoff_factor| backoff_factor - 1);
                return Ok(result);
            }
            node = next.await?;
            // The first write after a backoff usually loses against a client that writes all the
            // time. The second one follows at once, so that no client waits forever.
            if has_backed_off {
                has_backed_off = false;
                continue;
            }
            let write_time = sent.elapsed();
            has_backed_off = self
                .back_off_after_conflict(write_time, node.as_ref())
                .await;
            if has_backed_off {
                node = self.zk.get(&*self.path).optional().await?;
            }
        }
    }

    /// Creates the znode, or replaces any version of `old`. Returns `false` after a conflict.
    async fn try_write(&self, old: Option<&Node>, data: Bytes) -> Result<bool> {
        match self.prepare_write(old, None, data).await? {
            Some(txn) => self.commit(txn, None).await,
            None => Ok(false),
        }
    }

    /// Returns `None` if the znode `old` is gone.
    async fn prepare_write(
        &self,
        old: Option<&Node>,
        version: Option<i32>,
        data: Bytes,
    ) -> Result<Option<Txn>> {
        let Some(old) = old else {
            return Ok(Some(self.zk.txn().create(&*self.path, data)));
        };
        let is_same_znode = keep_node(&self.zk, &self.path, old).await?;
        let mut set = self.zk.set(&*self.path, data);
        set.version = version;
        Ok(is_same_znode.then(|| self.zk.txn().op(set)))
    }

    /// Returns `false` after a conflict, and after it has created a missing parent.
    /// `base` is the znode from which the new data was computed.
    async fn commit(&self, txn: Txn, base: Option<&Node>) -> Result<bool> {
        // A pin would double the writes, and would make the znode look like a container.
        let mut read_nodes = ReadNodes::new(&self.zk, CzxidFallback::Report);
        if let Some(base) = base {
            read_nodes = read_nodes.with(&self.path, &base.stat);
        }
        let Err(error) = read_nodes.commit_once(&txn).await else {
            return Ok(true);
        };
        match error.kind() {
            _ if error.outcome() == Outcome::Unknown => return Err(error),
            ErrorKind::BadVersion | ErrorKind::NodeExists => {}
            ErrorKind::NoNode => {
                let zk = self.zk.with_retry(RetryPolicy::until_answered());
                zk.ensure(parent_of(&self.path)).await?;
            }
            _ => return Err(error),
        }
        Ok(false)
    }

    /// Backs off after a conflict with the write of `winner`. Returns `false` if it has not waited.
    async fn back_off_after_conflict(&self, write: Duration, winner: Option<&Node>) -> bool {
        let backoff_factor = self.update_backoff_factor(|backoff_factor| backoff_factor * 2);
        // A hash replaces a random number, so that a simulation with the same seed repeats exactly.
        let mut hasher = DefaultHasher::new();
        (self.zk.session().id(), winner.map(|node| node.stat.mzxid)).hash(&mut hasher);
        let writes = (hasher.finish() >> 32) as u32 % backoff_factor;
        if writes > 0 {
            tokio::time::sleep((write * writes).min(CONFLICT_BACKOFF_MAX)).await;
        }
        writes > 0
    }

    /// Returns the backoff factor before the change. Concurrent changes may overwrite each other.
    fn update_backoff_factor(&self, change: fn(u32) -> u32) -> u32 {
        let backoff_factor = self.backoff_factor.load(Ordering::Relaxed);
        let changed = change(backoff_factor).clamp(1, BACKOFF_FACTOR_MAX);
        self.backoff_factor.store(changed, Ordering::Relaxed);
        backoff_factor
    }
}

impl Handle {
    /// Adds to a counter exactly once, and returns the sum. The data is a big-endian `i64`, as in
    /// Curator's `DistributedAtomicLong`. A missing znode is created.
    ///
    /// With `zk-server`, this is one round trip and never conflicts. With Apache's server, the
    /// client reads and writes until no other client is faster.
    ///
    /// ```
    /// # zk_testkit::run_example(async |zk, _| {
    /// zk.add("/visits", 2).await?;
    /// assert_eq!(zk.add("/visits", 1).await?, 3);
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`ErrorKind::BadArguments`] if the data has another length, or the sum would overflow.
    /// Otherwise as [`Txn::commit_once`](crate::Txn::commit_once).
    ///
    /// # Cancel safety
    /// If you drop the future, the counter may have changed.
    pub async fn add(&self, path: impl Into<String>, delta: i64) -> Result<i64> {
        ValueNode::new(self, path).add(delta, false, i64::MAX).await
    }
}

/// Keeps a znode alive before data is stored in it. It may be a container, which its Stat does not
/// show, if it is new or has had children. Returns `false` if the servers have deleted it first:
/// another client may have created a value with the same version since.
async fn keep_node(zk: &Handle, path: &str, node: &Node) -> Result<bool> {
    let is_parent = node.stat.cversion != 0;
    let is_new = node.data.is_empty() && node.stat.version == 0;
    if path == "/" || node.stat.ephemeral_owner != 0 || !(is_parent || is_new) {
        return Ok(true);
    }
    let zk = zk.with_retry(RetryPolicy::until_answered());
    let zk = zk.for_recipe(path, AclRole::Revision);
    match zk.ensure(child_path(path, KEEP_NODE)).await {
        // An operator has prepared the znode for a client that may only write it.
        Err(error) if error.kind() == ErrorKind::NoAuth => {
            if is_parent && zk.shared_state().warnings.record(CONTAINER_WARNING, path) {
                warn!(target: "zk_client", path, "{CONTAINER_WARNING}");
            }
        }
        kept => kept?,
    }
    if !is_new {
        return Ok(true);
    }
    zk.allow_data(path, &node.stat).await?;
    let stat = zk.exists(path).await?;
    Ok(stat.is_some_and(|stat| stat.czxid == node.stat.czxid))
}
