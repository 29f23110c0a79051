//! Publishes configuration.
//!
//! Each call reads the znodes, and then commits one transaction that fails if they have changed. It
//! retries after such a conflict. So the value, its revision and the end of a rollout change
//! together, without a lock. The transaction applies exactly once, because a blindly retried write
//! could replace the later value of another publisher.
//!
//! The version of the staged znode starts at zero in each rollout, so it cannot tell one rollout
//! from the next. Therefore each transaction that ends a rollout also writes the value. A
//! concurrent promotion checks the version of the value, so it fails if its rollout has ended.

use std::fmt;
use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::try_join3;
use tracing::warn;
use zk_client::__private::{AclRule, has_same_readers, pipeline};
use zk_client::ops::Pending;
use zk_client::{AsHandle, Codec, CodecError, Decoder, ErrorKind, Handle, Json, Node, Stat, Txn};

use super::history::{GapRecord, RevisionHistory};
use super::staged::StagedValue;
use super::store_options::ValueCheck;
use super::{ConfigStoreOptions, RevisionId, STAGED_NODE};
use crate::error::{Error, Result, is_applied};
use crate::layout::child_path;
use crate::support::arguments::{check_path, check_share};
use crate::support::attempts::RetryExt;
use crate::support::clock::from_unix_ms;
use crate::support::early_read::EarlyRead;
use crate::support::stale_reads::sync_unless_read_only;

/// The number of revisions that the history keeps.
const REVISIONS_MAX: usize = 100;

/// The longest value whose revision is written in the same transaction. For a longer value, the
/// revision is created empty, and a second request fills it.
const INLINE_REVISION_BYTES_MAX: usize = 16 << 10;

/// Publishes values of type `T` and keeps their history. A [`Config`](crate::Config) follows these
/// values.
///
/// [The guide](crate::guide::configuration) shows how to use it.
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
///
/// # Guarantees
/// The history keeps the last 100 values that a store has published. It lacks values that a client
/// has written directly to the znode.
///
/// [`publish`](Self::publish) and [`stage`](Self::stage) write a whole value, with only the fields
/// of `T`. [`publish_if`](Self::publish_if) [keeps the fields](Json#updates) that `T` does not
/// have. So do [`rollback`](Self::rollback) and [`promote`](Self::promote), which copy the bytes.
///
/// A store with a [check](ConfigStoreOptions::check) refuses to write an invalid value, but can
/// still read one.
///
/// # Permissions
/// A publisher needs the permissions READ and WRITE on the path. Revisions and rollouts also need
/// CREATE and DELETE. A publisher that may not use the history publishes without a revision, and
/// logs a warning; `publish_if` still detects conflicts then. Revisions and the staged value are
/// [as protected as the path](crate::guide::acls), so they have no additional readers.
///
/// # Znodes
/// ```text
/// <path>                        the current value, by default as plain JSON
/// <path>/staged                 the staged value and its share
/// <path>/history                where the history last lacked a write, if it ever did
/// <path>/history/v-<sequence>   each published value
/// <path>/instances/<name>-<id>  the report of each instance that has `report_as`
/// ```
///
/// # Cost
/// A publication takes three round trips, and up to five more if the new or the old value exceeds
/// 16 KiB. It lists the history, which has at most 100 names. [`history`](Self::history) takes
/// three round trips.
#[derive(Debug)]
pub struct ConfigStore<T, C = Json> {
    pub(super) zk: Handle,
    pub(super) path: String,
    pub(super) codec: C,
    check: Option<ValueCheck<T>>,
    last_write: Mutex<Option<OwnWrite>>,
}

/// What a store has last written. A wait for the instances must not succeed for another value.
#[derive(Clone)]
pub(super) enum OwnWrite {
    Published(Bytes),
    /// The data of the staged znode.
    Staged(Bytes),
    Withdrawn,
}

/// The value may be a secret.
impl fmt::Debug for OwnWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OwnWrite")
    }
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
            check: self.check.clone(),
            last_write: Mutex::default(),
        }
    }
}

impl<T> ConfigStore<T> {
    /// Returns the configuration at `path`, in JSON. This sends no request.
    #[must_use]
    pub fn new(zk: &impl AsHandle, path: impl Into<String>) -> Self {
        Self::with_options(zk, path, ConfigStoreOptions::default())
    }
}

impl<T, C> ConfigStore<T, C> {
    /// Like [`new`](ConfigStore::new), with options.
    #[must_use]
    pub fn with_options(
        zk: &impl AsHandle,
        path: impl Into<String>,
        options: ConfigStoreOptions<T, C>,
    ) -> Self {
        let ConfigStoreOptions { codec, check } = options;
        let path = path.into();
        Self {
            zk: zk
                .as_handle()
                .retrying()
                .for_recipe(&path, AclRule::Private),
            path,
            codec,
            check,
            last_write: Mutex::default(),
        }
    }

    /// Publishes a value as the current value for all clients. This ends a staged rollout.
    ///
    /// # Errors
    /// [`Error::Codec`] if the codec cannot encode the value, or the
    /// [check](ConfigStoreOptions::check) rejects it.
    /// [`Error::Client`] if a server refuses a request.
    ///
    /// # Cancel safety
    /// If you drop the future, the value may have been published.
    pub async fn publish(&self, value: &T) -> Result<()>
    where
        C: Codec<T>,
    {
        self.publish_data(&self.codec.encode(value)?).await
    }

    /// Like [`publish`](Self::publish), but only if the configuration still has this revision. So
    /// an editor cannot overwrite a value, or end a rollout, that another editor has written since
    /// the read. The command `zk config get --revision` prints the revision for
    /// `zk config set --if-revision`.
    ///
    /// The value keeps the published fields that `T` does not know.
    ///
    /// If another client stages a value during this call, both calls can succeed. The rollout then
    /// counts as the later write, and continues. If the path is deleted and created again during
    /// this call, the conflict can go unnoticed, because the servers compare only versions.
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
        let _turn = self.zk.wait_for_write_turn(&self.path).await;
        loop {
            let read_value = || self.zk.get(&*self.path).optional();
            let read_staged = || self.zk.exists(self.staged_path()).into_future();
            let (current, staged) = self.read_for_write(read_value, read_staged).await?;
            let stat = current.as_ref().map(|node| node.stat);
            if RevisionId::from_stats(stat.as_ref(), staged.as_ref()) != revision {
                return Err(Error::Conflict {
                    path: self.path.clone(),
                });
            }

            let data = match current.filter(|node| !node.data.is_empty()) {
                Some(current) => self.codec.encode_update(&current.data, value)?,
                None => self.codec.encode(value)?,
            };
            self.check_data(&data)?;
            let is_published = self.try_replace(&data, stat, staged).await?;
            if is_published {
                return Ok(());
            }
        }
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
        // Read the value last. In the other order, another client could publish and stage between
        // the reads, and this would return the old value with an id that is still current.
        let staged = self.zk.exists(self.staged_path()).await?;
        let node = self.zk.get(&*self.path).optional().await?;
        let stat = node.as_ref().map(|node| &node.stat);
        let revision = RevisionId::from_stats(stat, staged.as_ref());
        Ok((self.decode_value(node)?, revision))
    }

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
        let numbers = self.revisions().list().await?.unwrap_or_default();
        let revisions = self.revisions();
        let read = |number| async move { (number, revisions.read(number).await) };
        let mut reads = pipeline(numbers.into_iter().map(read));
        let mut history = Vec::new();
        while let Some((number, read)) = reads.next().await {
            match read {
                Ok(node) => history.push(Revision {
                    number,
                    time: from_unix_ms(node.stat.ctime),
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
    pub async fn rollback(&self, number: i32) -> Result<()>
    where
        C: Decoder<T>,
    {
        self.sync().await?;
        let data = self.revisions().read(number).await?.data;
        self.publish_data(&data).await
    }

    /// Begins a staged rollout. The given share of the clients, from 0 to 1, uses the value, and
    /// the other clients keep the current value. Call this again to change the share. A client that
    /// has the staged value keeps it when the share grows. [`promote`](Self::promote) publishes the
    /// value to all clients, and [`withdraw`](Self::withdraw) ends the rollout.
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
        self.check_data(&data)?;
        let data = StagedValue { share, data }.encode()?;
        let _turn = self.zk.wait_for_write_turn(&self.path).await;
        loop {
            let is_written = self.try_stage(&data).await?;
            if is_written {
                self.record_write(OwnWrite::Staged(data));
                return Ok(());
            }
        }
    }

    /// Publishes the staged value as the current value for all clients, byte for byte. If another
    /// client stages a value at the same time, that value is either published or stays staged.
    ///
    /// # Errors
    /// [`ErrorKind::NoNode`] if no value is staged. Otherwise as [`publish`](Self::publish).
    pub async fn promote(&self) -> Result<()>
    where
        C: Decoder<T>,
    {
        let _turn = self.zk.wait_for_write_turn(&self.path).await;
        loop {
            let read_value = || self.zk.get(&*self.path).into_future();
            let read_staged = || self.zk.get(self.staged_path()).into_future();
            let (current, node) = self.read_for_write(read_value, read_staged).await?;
            let staged = StagedValue::decode(&node.data)?;
            self.check_data(&staged.data)?;

            let delete = self.zk.delete(self.staged_path());
            let txn = self.zk.txn().op(delete.version(node.stat.version));
            let is_published = self.try_publish(txn, &staged.data, &current.stat).await?;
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
        self.record_write(OwnWrite::Withdrawn);
        Ok(())
    }

    pub(super) fn last_write(&self) -> Option<OwnWrite> {
        let last_write = self.last_write.lock();
        last_write.unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn record_write(&self, write: OwnWrite) {
        let last_write = self.last_write.lock();
        *last_write.unwrap_or_else(PoisonError::into_inner) = Some(write);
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

    /// Without a check, this decodes nothing, so a store can copy the values of another version.
    fn check_data(&self, data: &[u8]) -> Result<(), CodecError>
    where
        C: Decoder<T>,
    {
        if data.is_empty() {
            return Err(CodecError::new("a configuration needs at least one byte"));
        }
        match &self.check {
            Some(check) => check.run(&self.codec.decode(data)?),
            None => Ok(()),
        }
    }

    async fn publish_data(&self, data: &[u8]) -> Result<()>
    where
        C: Decoder<T>,
    {
        self.check_data(data)?;
        let _turn = self.zk.wait_for_write_turn(&self.path).await;
        loop {
            let read_value = || self.zk.exists(&*self.path).into_future();
            let read_staged = || self.zk.exists(self.staged_path()).into_future();
            let (current, staged) = self.read_for_write(read_value, read_staged).await?;
            let is_published = self.try_replace(data, current, staged).await?;
            if is_published {
                return Ok(());
            }
        }
    }

    /// Sends a sync and the two reads in one round trip. The value is read before the staged znode.
    /// If the rollout ends after that, the version of the value changes, and the write fails.
    pub(super) async fn read_for_write<V: Send + 'static, S: Send + 'static>(
        &self,
        read_value: impl Fn() -> Pending<V>,
        read_staged: impl Fn() -> Pending<S>,
    ) -> Result<(V, S)> {
        check_path(&self.path)?;
        let sync = self.zk.sync(&*self.path).into_future();
        let value = EarlyRead::send(read_value);
        let staged = EarlyRead::send(read_staged);
        let ((), zxid) = sync.with_zxid().await?;
        let (value, zxid) = value.finish_after(zxid).await?;
        let (staged, _) = staged.finish_after(zxid).await?;
        Ok((value, staged))
    }

    /// Replaces the value and ends the rollout, if their znodes still have these Stats. Returns
    /// `false` if the caller must try again.
    async fn try_replace(
        &self,
        data: &[u8],
        current: Option<Stat>,
        staged: Option<Stat>,
    ) -> Result<bool> {
        let Some(current) = current else {
            self.zk.ensure(&*self.path).await?;
            return Ok(false);
        };
        let mut txn = self.zk.txn();
        if let Some(staged) = staged {
            txn = txn.op(self.zk.delete(self.staged_path()).version(staged.version));
        }
        self.try_publish(txn, data, &current).await
    }

    /// Writes the staged znode for the readers of the value. Returns `false` after a conflict.
    async fn try_stage(&self, data: &Bytes) -> Result<bool> {
        self.sync().await?;
        // Without this child, the servers could delete a container at the end of the rollout.
        self.zk.ensure(self.revisions().directory()).await?;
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
            // The staged znode has other readers than the value, or this client may not write it.
            // So replace the znode, which begins a new rollout.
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
        // An empty revision is matched with its value by the zxid. Writing the value again changes
        // that zxid, so fill the revision first.
        if current.data.len() > INLINE_REVISION_BYTES_MAX
            && let Err(error) = self.revisions().complete().await
        {
            warn!(path = self.path, %error, "the newest revision may stay empty");
        }
        let rewrite = self.zk.set(&*self.path, current.data);
        Ok(txn.op(rewrite.version(current.stat.version)))
    }

    /// Commits `txn` together with the value, if its znode has not changed since `current`.
    /// Returns `false` if the caller must try again.
    async fn try_publish(&self, txn: Txn, data: &[u8], current: &Stat) -> Result<bool> {
        let txn = txn.op(self.zk.set(&*self.path, data).version(current.version));
        let with_revision = self.try_commit_with_revision(txn.clone(), data, current);
        let is_published = match with_revision.await {
            Err(error) if error.kind() == Some(&ErrorKind::NoAuth) => {
                self.try_commit_without_revision(txn, &error).await?
            }
            result => result?,
        };
        if is_published {
            self.record_write(OwnWrite::Published(Bytes::copy_from_slice(data)));
        }
        Ok(is_published)
    }

    async fn try_commit_without_revision(&self, txn: Txn, refusal: &Error) -> Result<bool> {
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

    async fn try_commit_with_revision(
        &self,
        mut txn: Txn,
        data: &[u8],
        current: &Stat,
    ) -> Result<bool> {
        let history = self.revisions();
        let list = async {
            // Only the revision of a large value can still be empty.
            match current.data_length.unsigned_abs() as usize > INLINE_REVISION_BYTES_MAX {
                true => history.complete().await,
                false => history.list().await,
            }
        };
        let derive_acl = async { Ok(self.zk.with_derived_acl().await?) };
        let read = try_join3(list, history.read_directory(), derive_acl).await?;
        let (Some(revisions), Some(directory), zk) = read else {
            // This persistent child also keeps the servers from deleting a path that is a
            // container.
            self.zk.ensure(self.revisions().directory()).await?;
            return Ok(false);
        };

        let newest = revisions.last().copied();
        let gap = history.find_gap(current, &directory, newest).await?;

        let is_inline = data.len() <= INLINE_REVISION_BYTES_MAX;
        let prefix = self.revisions().revision_prefix();
        let revision = zk.create(prefix, if is_inline { data } else { &[] });
        let excess = revisions.len().saturating_sub(REVISIONS_MAX - 1);
        for number in revisions.into_iter().take(excess.min(REVISIONS_MAX)) {
            txn = txn.delete(self.revisions().revision_path(number));
        }

        let txn = txn.op(revision.sequential());
        let is_published = self.try_commit_with_gap(txn, gap).await?;
        if is_published && !is_inline {
            let completed = self.revisions().complete().await;
            if let Err(error) = completed {
                warn!(path = self.path, %error, "the next publisher must fill the newest revision");
            }
        }
        Ok(is_published)
    }

    /// Commits `txn`, and records the gap unless the publisher may not write the history's
    /// directory. Readers then see that the record is outdated.
    async fn try_commit_with_gap(&self, txn: Txn, gap: Option<GapRecord>) -> Result<bool> {
        if let Some(gap) = gap {
            let with_gap = txn.clone().set(self.revisions().directory(), gap.encode());
            match try_commit(with_gap).await {
                Err(error) if error.kind() == Some(&ErrorKind::NoAuth) => {}
                is_published => return is_published,
            }
        }
        try_commit(txn).await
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

    fn revisions(&self) -> RevisionHistory<'_> {
        RevisionHistory {
            zk: &self.zk,
            path: &self.path,
        }
    }

    pub(super) fn staged_path(&self) -> String {
        child_path(&self.path, STAGED_NODE)
    }
}

/// Applies a transaction exactly once. Returns `false` if another client has written first.
async fn try_commit(txn: Txn) -> Result<bool> {
    is_applied(txn.commit_once_without_results().await)
}
