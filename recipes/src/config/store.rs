//! Publishes configuration.
//!
//! Each call reads the znodes, and then commits one transaction that fails if they have changed. It
//! begins again after such a conflict. So the value, its revision and the end of a rollout change
//! together, without a lock. The transaction applies exactly once, because a repeated write could
//! replace the later value of another publisher.
//!
//! The version of the staged znode starts at zero in each rollout. So each transaction that ends a
//! rollout also writes the value, whose version shows a promotion that its rollout is over.

use std::marker::PhantomData;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use tracing::warn;
use zk_client::__private::{AclRule, has_same_readers};
use zk_client::{Codec, CodecError, Decoder, ErrorKind, Handle, Json, Node, Txn};

use super::staged::StagedValue;
use super::{HISTORY_NODE, REVISION_PREFIX, RevisionId, STAGED_NODE};
use crate::error::{Error, Result, is_applied};
use crate::layout::child_path;
use crate::support::arguments::{check_path, check_share};
use crate::support::attempts::RetryExt;
use crate::support::options::options;
use crate::support::stale_reads::{is_stale_method, sync_unless_read_only};

/// The number of revisions that the history keeps.
const REVISIONS_MAX: usize = 100;

/// A second request writes the revision of a longer value.
const INLINE_REVISION_BYTES_MAX: usize = 16 << 10;

/// Publishes values of type `T` and keeps their history. A [`Config`](crate::Config) follows these
/// values.
///
/// A publisher needs the permissions READ and WRITE on the path. Revisions and rollouts also need
/// CREATE and DELETE. A publisher that cannot use the history publishes without a revision, and
/// logs a warning. Revisions and the staged value have no more readers than the path.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let store = ConfigStore::new(&zk, "/limit");
/// store.publish(&100).await?;
/// store.stage(&200, 0.1).await?; // a tenth of the clients
/// store.promote().await?; // all clients
/// store.rollback(0).await?;
/// assert_eq!(store.get().await?, Some(100));
/// # Ok(()) });
/// ```
#[derive(Debug)]
pub struct ConfigStore<T, C = Json> {
    zk: Handle,
    path: String,
    codec: C,
    value: PhantomData<fn() -> T>,
}

options! {
    /// Options of a [`ConfigStore`]. Empty data means that no value is published, so the codec must
    /// return at least one byte.
    ConfigStoreOptions<C = Json> {}
}

/// A value that was published.
///
/// ```
/// # use zk_recipes::{config::*, *};
/// # zk_testkit::run_example(async |zk, _| {
/// let store = ConfigStore::new(&zk, "/limit");
/// store.publish(&100).await?;
/// assert!(matches!(store.history().await?[..], [Revision { number: 0, value: Ok(100), .. }]));
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Revision<T> {
    /// The number of the revision. It grows with each revision.
    pub number: i32,
    /// When the value was published, according to the leader's clock.
    pub time: SystemTime,
    /// The published bytes.
    pub data: Bytes,
    /// The value, or [`Error::Codec`] if the revision has another type.
    pub value: Result<T>,
}

impl<T, C: Clone> Clone for ConfigStore<T, C> {
    fn clone(&self) -> Self {
        Self {
            zk: self.zk.clone(),
            path: self.path.clone(),
            codec: self.codec.clone(),
            value: PhantomData,
        }
    }
}

impl<T> ConfigStore<T> {
    /// Returns the configuration at `path`, in JSON. This sends no request.
    #[must_use]
    pub fn new(zk: &Handle, path: impl Into<String>) -> Self {
        Self::with_options(zk, path, ConfigStoreOptions::default())
    }
}

impl<T, C> ConfigStore<T, C> {
    /// Like [`new`](ConfigStore::new), with options.
    #[must_use]
    pub fn with_options(
        zk: &Handle,
        path: impl Into<String>,
        options: ConfigStoreOptions<C>,
    ) -> Self {
        let (_, codec) = options.split_codec();
        let path = path.into();
        Self {
            zk: zk.retrying().for_recipe(&path, AclRule::Records),
            path,
            codec,
            value: PhantomData,
        }
    }

    /// Publishes a value as the current value for all clients. This ends a staged rollout.
    ///
    /// # Errors
    /// [`Error::Codec`] if the codec cannot encode the value.
    /// [`Error::Client`] if a server refuses a request.
    ///
    /// # Cancel safety
    /// If you drop the future, the value may have been published.
    pub async fn publish(&self, value: &T) -> Result<()>
    where
        C: Codec<T>,
    {
        self.publish_data(&self.codec.encode(value)?, None).await
    }

    /// Like [`publish`](Self::publish), but only if the configuration still has this revision. So
    /// an editor replaces no value and ends no rollout that another one has written since the read.
    ///
    /// A rollout that begins during this call can count as the later write, and then stays. The
    /// servers compare versions, so they can miss that the path is deleted and created again during
    /// this call.
    ///
    /// ```
    /// # use zk_recipes::*;
    /// # zk_testkit::run_example(async |zk, _| {
    /// let store = ConfigStore::<u32>::new(&zk, "/limit");
    /// let (limit, revision) = store.get_with_revision().await?;
    /// store.publish_if(&(limit.unwrap_or(100) * 2), revision).await?;
    /// assert!(matches!(store.publish_if(&0, revision).await, Err(Error::Conflict { .. })));
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Conflict`] if the revision has changed. This call has then published nothing.
    /// Otherwise as [`publish`](Self::publish).
    ///
    /// # Cancel safety
    /// If you drop the future, the value may have been published.
    pub async fn publish_if(&self, value: &T, revision: RevisionId) -> Result<()>
    where
        C: Codec<T>,
    {
        self.publish_data(&self.codec.encode(value)?, Some(revision))
            .await
    }

    /// Reads the current value. Returns `None` if no value has been published.
    ///
    /// # Errors
    /// [`Error::Codec`] if the data cannot be decoded as `T`.
    /// [`Error::Client`] if a server refuses a request.
    pub async fn get(&self) -> Result<Option<T>>
    where
        C: Decoder<T>,
    {
        check_path(&self.path)?;
        sync_unless_read_only(&self.zk, &self.path).await?;
        self.decode_value(self.zk.get(&*self.path).optional().await?)
    }

    /// Like [`get`](Self::get), and also returns the revision for [`publish_if`](Self::publish_if).
    ///
    /// # Errors
    /// As [`get`](Self::get). To repair an invalid value, use the codec [`Raw`](zk_client::Raw).
    pub async fn get_with_revision(&self) -> Result<(Option<T>, RevisionId)>
    where
        C: Decoder<T>,
    {
        check_path(&self.path)?;
        sync_unless_read_only(&self.zk, &self.path).await?;
        // Read the value last: the id must not belong to a rollout that follows a later value.
        let staged = self.zk.exists(self.staged_path()).await?;
        let node = self.zk.get(&*self.path).optional().await?;
        let stat = node.as_ref().map(|node| &node.stat);
        let revision = RevisionId::from_stats(stat, staged.as_ref());
        Ok((self.decode_value(node)?, revision))
    }

    is_stale_method!(zk);

    /// Reads the newest 100 published values, beginning with the oldest.
    ///
    /// # Errors
    /// [`Error::Client`] if a server refuses a request. An unreadable
    /// revision is left out with a warning.
    pub async fn history(&self) -> Result<Vec<Revision<T>>>
    where
        C: Decoder<T>,
    {
        check_path(&self.path)?;
        sync_unless_read_only(&self.zk, &self.path).await?;
        let mut history = Vec::new();
        for number in self.list_revisions().await?.unwrap_or_default() {
            match self.read_revision(number).await {
                Ok(node) => history.push(Revision {
                    number,
                    time: UNIX_EPOCH + Duration::from_millis(node.stat.ctime.unsigned_abs()),
                    value: self.codec.decode(&node.data).map_err(Into::into),
                    data: node.data,
                }),
                Err(error) => match error.kind() {
                    ErrorKind::NoNode => {}
                    ErrorKind::NoAuth => warn!(path = self.path, %error, "leaving out a revision"),
                    _ => return Err(error.into()),
                },
            }
        }
        Ok(history)
    }

    /// Publishes an earlier value again.
    ///
    /// # Errors
    /// [`ErrorKind::NoNode`] if the history does not contain this number. Otherwise as
    /// [`publish`](Self::publish).
    pub async fn rollback(&self, number: i32) -> Result<()> {
        self.sync().await?;
        let data = self.read_revision(number).await?.data;
        self.publish_data(&data, None).await
    }

    /// Begins a staged rollout. The given share of the clients, from 0 to 1, uses the value, and
    /// the other clients keep the current value. Call this again to change the share.
    /// [`promote`](Self::promote) publishes the value to all clients, and
    /// [`withdraw`](Self::withdraw) ends the rollout.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the share is not between 0
    /// and 1. [`ErrorKind::NoAuth`] if the value would not reach all readers of the path, because
    /// the client [cannot copy its ACL](Handle::with_acl_of). Otherwise as
    /// [`publish`](Self::publish).
    pub async fn stage(&self, value: &T, share: f64) -> Result<()>
    where
        C: Codec<T>,
    {
        check_share("share", share)?;
        let data = self.codec.encode(value)?;
        check_not_empty(&data)?;
        let data = StagedValue { share, data }.encode()?;
        let _turn = self.zk.wait_for_write_turn(&self.path).await;
        loop {
            let is_written = self.try_stage(&data).await?;
            if is_written {
                return Ok(());
            }
        }
    }

    /// Publishes the staged value as the current value for all clients, byte for byte. If another
    /// client stages a value at the same time, that value is either published or stays staged.
    ///
    /// # Errors
    /// [`ErrorKind::NoNode`] if no value is staged. Otherwise as [`publish`](Self::publish).
    pub async fn promote(&self) -> Result<()> {
        let _turn = self.zk.wait_for_write_turn(&self.path).await;
        loop {
            self.sync().await?;
            // Read the value first: its version must not belong to a later rollout.
            let current = self.zk.get(&*self.path).await?.stat;
            let node = self.zk.get(self.staged_path()).await?;
            let staged = StagedValue::decode(&node.data)?;

            let delete = self.zk.delete(self.staged_path());
            let txn = self.zk.txn().op(delete.version(node.stat.version));
            let is_published = self.try_publish(txn, &staged.data, current.version).await?;
            if is_published {
                return Ok(());
            }
        }
    }

    /// Ends a staged rollout, so that all clients use the current value. If no value is staged,
    /// this is not an error.
    ///
    /// # Errors
    /// [`Error::Client`] if a server refuses the request.
    pub async fn withdraw(&self) -> Result<()> {
        let _turn = self.zk.wait_for_write_turn(&self.path).await;
        while self.is_staged().await? {
            let txn = self.prepare_withdrawal().await?;
            let is_withdrawn = try_commit(txn).await?;
            if is_withdrawn {
                break;
            }
        }
        Ok(())
    }

    fn decode_value(&self, node: Option<Node>) -> Result<Option<T>>
    where
        C: Decoder<T>,
    {
        match node {
            // If the client created this znode only as the parent of the others, it has no data.
            Some(node) if !node.data.is_empty() => Ok(Some(self.codec.decode(&node.data)?)),
            _ => Ok(None),
        }
    }

    async fn publish_data(&self, data: &[u8], expected: Option<RevisionId>) -> Result<()> {
        check_not_empty(data)?;
        let _turn = self.zk.wait_for_write_turn(&self.path).await;
        loop {
            self.sync().await?;
            // Read the value first: its version must not belong to a later rollout.
            let current = self.zk.exists(&*self.path).await?;
            let staged = self.zk.exists(self.staged_path()).await?;
            let revision = RevisionId::from_stats(current.as_ref(), staged.as_ref());
            if expected.is_some_and(|expected| expected != revision) {
                return Err(Error::Conflict {
                    path: self.path.clone(),
                });
            }
            let Some(current) = current else {
                self.zk.ensure(&*self.path).await?;
                continue;
            };

            let mut txn = self.zk.txn();
            if let Some(staged) = staged {
                txn = txn.op(self.zk.delete(self.staged_path()).version(staged.version));
            }
            let is_published = self.try_publish(txn, data, current.version).await?;
            if is_published {
                return Ok(());
            }
        }
    }

    /// Writes the staged znode for the readers of the value. Returns `false` after a conflict.
    async fn try_stage(&self, data: &Bytes) -> Result<bool> {
        self.sync().await?;
        // Without this child, the servers could delete a container at the end of the rollout.
        self.zk.ensure(self.history_path()).await?;
        let staged = self.zk.get_acl(self.staged_path()).into_future();
        let mut txn = self.zk.txn();
        if let Some((staged_acl, _)) = staged.optional().await? {
            let (acl, _) = self.zk.get_acl(&*self.path).await?;
            if has_same_readers(&staged_acl, &acl) {
                match try_commit(txn.set(self.staged_path(), data)).await {
                    Err(error) if error.kind() == Some(&ErrorKind::NoAuth) => {}
                    is_written => return is_written,
                }
            }
            // The ACL of the staged znode does not fit, so another rollout begins.
            txn = self.prepare_withdrawal().await?;
        }
        let copy = self.zk.with_acl_of(&self.path).await?;
        try_commit(txn.op(copy.create(self.staged_path(), data))).await
    }

    /// Returns the transaction that deletes the staged znode, and writes the same value again.
    async fn prepare_withdrawal(&self) -> Result<Txn> {
        let txn = self.zk.txn().delete(self.staged_path());
        let Some(current) = self.zk.get(&*self.path).optional().await? else {
            return Ok(txn);
        };
        // After the write, the zxid of the value no longer identifies an empty revision.
        if current.data.len() > INLINE_REVISION_BYTES_MAX
            && let Err(error) = self.complete_history().await
        {
            warn!(path = self.path, %error, "the newest revision may stay empty");
        }
        let rewrite = self.zk.set(&*self.path, current.data);
        Ok(txn.op(rewrite.version(current.stat.version)))
    }

    /// Commits `txn` together with the value, if the value still has this version. Returns `false`
    /// if the caller must try again.
    async fn try_publish(&self, txn: Txn, data: &[u8], version: i32) -> Result<bool> {
        let txn = txn.op(self.zk.set(&*self.path, data).version(version));
        let refusal = match self.try_commit_with_revision(txn.clone(), data).await {
            Err(error) if error.kind() == Some(&ErrorKind::NoAuth) => error,
            result => return result,
        };
        let is_published = try_commit(txn).await?;
        if is_published {
            warn!(
                path = self.path,
                error = %refusal,
                "published without a revision; let the publisher create and delete in the history"
            );
        }
        Ok(is_published)
    }

    async fn try_commit_with_revision(&self, mut txn: Txn, data: &[u8]) -> Result<bool> {
        let Some(revisions) = self.complete_history().await? else {
            // This persistent child also keeps the servers from deleting a path that is a
            // container.
            self.zk.ensure(self.history_path()).await?;
            return Ok(false);
        };

        let is_inline = data.len() <= INLINE_REVISION_BYTES_MAX;
        let prefix = child_path(&self.history_path(), REVISION_PREFIX);
        let zk = self.zk.with_derived_acl().await?;
        let revision = zk.create(prefix, if is_inline { data } else { &[] });
        let excess = revisions.len().saturating_sub(REVISIONS_MAX - 1);
        for number in revisions.into_iter().take(excess.min(REVISIONS_MAX)) {
            txn = txn.delete(self.revision_path(number));
        }

        let is_published = try_commit(txn.op(revision.sequential())).await?;
        if is_published && !is_inline {
            let completed = self.complete_history().await;
            if let Err(error) = completed {
                warn!(path = self.path, %error, "the next publisher must fill the newest revision");
            }
        }
        Ok(is_published)
    }

    /// Fills the newest revision if it is empty. Returns the numbers of all revisions.
    async fn complete_history(&self) -> Result<Option<Vec<i32>>> {
        let revisions = self.list_revisions().await?;
        if let Some(&newest) = revisions.iter().flatten().next_back() {
            match self.read_revision(newest).await {
                Ok(node) if node.stat.data_length == 0 => {
                    try_commit(self.zk.txn().set(self.revision_path(newest), node.data)).await?;
                }
                Err(error) if !matches!(error.kind(), ErrorKind::NoNode | ErrorKind::NoAuth) => {
                    return Err(error.into());
                }
                _ => {}
            }
        }
        Ok(revisions)
    }

    /// Reads a revision. An empty one gets the current value, if one transaction has written both.
    async fn read_revision(&self, number: i32) -> zk_client::Result<Node> {
        let mut node = self.zk.get(self.revision_path(number)).await?;
        if node.data.is_empty() {
            let current = self.zk.get(&*self.path).await?;
            if current.stat.mzxid != node.stat.czxid {
                // The next publisher has filled the revision meanwhile.
                return self.zk.get(self.revision_path(number)).await;
            }
            node.data = current.data;
        }
        Ok(node)
    }

    /// Returns the sorted numbers, or `None` if there is no history.
    async fn list_revisions(&self) -> Result<Option<Vec<i32>>> {
        let children = self.zk.children(self.history_path()).optional().await?;
        let Some(children) = children else {
            return Ok(None);
        };
        let names = children.names.iter();
        let mut numbers: Vec<_> = names
            .filter_map(|name| self.revision_number(name))
            .collect();
        numbers.sort_unstable();
        Ok(Some(numbers))
    }

    /// Parses the name of a revision. Returns `None` for any other znode, such as `v-7`.
    fn revision_number(&self, name: &str) -> Option<i32> {
        let number = name.strip_prefix(REVISION_PREFIX)?.parse().ok()?;
        self.revision_path(number).ends_with(name).then_some(number)
    }

    async fn is_staged(&self) -> Result<bool> {
        self.sync().await?;
        Ok(self.zk.exists(self.staged_path()).await?.is_some())
    }

    /// Checks the path, and makes the next reads include all earlier writes.
    async fn sync(&self) -> Result<()> {
        check_path(&self.path)?;
        self.zk.sync(&*self.path).await?;
        Ok(())
    }

    fn history_path(&self) -> String {
        child_path(&self.path, HISTORY_NODE)
    }

    fn revision_path(&self, number: i32) -> String {
        format!("{}/{REVISION_PREFIX}{number:010}", self.history_path())
    }

    fn staged_path(&self) -> String {
        child_path(&self.path, STAGED_NODE)
    }
}

/// Applies a transaction exactly once. Returns `false` if another client has written first.
async fn try_commit(txn: Txn) -> Result<bool> {
    is_applied(txn.commit_once_without_results().await)
}

fn check_not_empty(data: &[u8]) -> Result<(), CodecError> {
    match data {
        [] => Err(CodecError::new("a configuration needs at least one byte")),
        _ => Ok(()),
    }
}
