//! Publishes configuration. [`super::publication`] has the transactions.

use std::fmt;
use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

use bytes::Bytes;
use futures::StreamExt;
use tracing::warn;
use zk_client::__private::{CzxidFallback, pipeline};
use zk_client::{AsHandle, Codec, CodecError, Decoder, ErrorKind, Handle, Json, Node};
use zk_proto::inheritance::AclRole;

use super::history::{RevisionHistory, parse_numbers};
use super::publication::PublicationBase;
use super::store_options::ValueCheck;
use super::{ConfigStoreOptions, RevisionId};
use crate::error::{Error, Result};
use crate::layout::child_path;
use crate::layout::config::{CONFIG_STAGED, StagedValue};
use crate::support::arguments::{check_path, check_share};
use crate::support::attempts::RetryExt;
use crate::support::clock::from_unix_ms;
use crate::support::early_read::EarlyRead;
use crate::support::stale_reads::{read_after_sync, send_sync};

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
/// Your own znodes can have these names too. A store never changes or returns a znode whose kind or
/// data does not fit this layout. With such a `staged`, it can publish, but [`stage`](Self::stage)
/// fails. With such a `history`, it publishes without a revision, and logs a warning.
///
/// # Cost
/// A publication takes three round trips, and up to five more if the new or the old value exceeds
/// 16 KiB. It lists the history, which has at most 100 names. [`history`](Self::history) takes
/// two round trips. With Apache's server, `publish_if`, `promote` and `withdraw` take three more.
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
                .for_recipe(&path, AclRole::Revision),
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
    /// [`Error::ForeignZnode`] if the znode is ephemeral or a part of another configuration, or if
    /// the staged value has children. [`Error::Client`] if a server refuses a request.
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
    /// counts as the later write, and continues.
    ///
    /// A path that is deleted and created again is a conflict too. With Apache's server, the
    /// publisher needs CREATE and DELETE to prove that. Without them, it can only notice afterwards
    /// that it has replaced the new value, and fails with an [unknown outcome](Error::outcome).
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
        self.check_not_part_of_other().await?;
        let _turn = self.zk.wait_for_write_turn(&self.path).await;
        loop {
            let read_value = || self.zk.get(&*self.path).optional();
            let read_staged = || self.zk.get(self.staged_path()).optional();
            let (current, staged, history) = self.read_for_write(read_value, read_staged).await?;
            let staged = self.find_rollout(staged)?;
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
            let Some(value) = stat else {
                self.zk.ensure(&*self.path).await?;
                continue;
            };
            let base = PublicationBase {
                value,
                staged,
                history,
                fallback: CzxidFallback::Pin,
            };
            let is_published = self.try_publish(&data, base).await?;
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
        let read = || self.zk.get(&*self.path).optional();
        self.decode_value(read_after_sync(&self.zk, &self.path, read).await?)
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
        let sync = send_sync(&self.zk, &self.path);
        // Read the value last. In the other order, another client could publish and stage between
        // the reads, and this would return the old value with an id that is still current.
        let staged = EarlyRead::send(|| self.zk.get(self.staged_path()).optional());
        let value = EarlyRead::send(|| self.zk.get(&*self.path).optional());
        let (staged, zxid) = staged.finish_after(sync.await?).await?;
        let (node, _) = value.finish_after(zxid).await?;
        let revision =
            RevisionId::from_nodes(node.as_ref().map(|node| &node.stat), staged.as_ref());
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
        let revisions = self.revisions();
        let children = read_after_sync(&self.zk, &self.path, || revisions.list_children()).await?;
        let numbers = children.map_or_else(Vec::new, |children| parse_numbers(&children.names));
        let read = |number| async move { (number, revisions.read_if_present(number).await) };
        let mut reads = pipeline(numbers.into_iter().map(read));
        let mut history = Vec::new();
        while let Some((number, read)) = reads.next().await {
            match read {
                Ok(Some(node)) => history.push(Revision {
                    number,
                    time: from_unix_ms(node.stat.ctime),
                    value: self.codec.decode(&node.data).map_err(Into::into),
                    data: node.data,
                }),
                Ok(None) => {}
                Err(error) if error.kind() == Some(&ErrorKind::NoAuth) => {
                    warn!(path = self.path, %error, "leaving out a revision");
                }
                Err(error) => return Err(error),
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
        check_path(&self.path)?;
        self.zk.sync(&*self.path).await?;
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
    /// the client [cannot copy its ACL](Handle::with_acl_of). [`Error::ForeignZnode`] if
    /// `<path>/staged` is no staged value. Otherwise as [`publish`](Self::publish).
    pub async fn stage(&self, value: &T, share: f64) -> Result<()>
    where
        C: Codec<T>,
    {
        check_share("share", share)?;
        let data = self.codec.encode(value)?;
        self.check_data(&data)?;
        let data = StagedValue { share, data }.encode()?;
        self.check_not_part_of_other().await?;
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
    /// [`ErrorKind::NoNode`] if no value is staged. Otherwise as [`stage`](Self::stage).
    pub async fn promote(&self) -> Result<()>
    where
        C: Decoder<T>,
    {
        let _turn = self.zk.wait_for_write_turn(&self.path).await;
        loop {
            let read_value = || self.zk.get(&*self.path).into_future();
            let read_staged = || self.zk.get(self.staged_path()).into_future();
            let (current, node, history) = self.read_for_write(read_value, read_staged).await?;
            let staged = StagedValue::from_node(&node.data, &node.stat);
            let staged = staged.map_err(|_| self.foreign_staged_error())?;
            self.check_data(&staged.data)?;

            let base = PublicationBase {
                value: current.stat,
                staged: Some(node.stat),
                history,
                fallback: CzxidFallback::Pin,
            };
            let is_published = self.try_publish(&staged.data, base).await?;
            if is_published {
                return Ok(());
            }
        }
    }

    /// Ends a staged rollout, so that all clients use the current value. If no value is staged,
    /// this is not an error.
    ///
    /// # Errors
    /// [`Error::ForeignZnode`] if the staged value has children.
    /// [`Error::Client`] if a server refuses the request.
    pub async fn withdraw(&self) -> Result<()> {
        let _turn = self.zk.wait_for_write_turn(&self.path).await;
        loop {
            let is_withdrawn = self.try_withdraw().await?;
            if is_withdrawn {
                self.record_write(OwnWrite::Withdrawn);
                return Ok(());
            }
        }
    }

    pub(super) fn last_write(&self) -> Option<OwnWrite> {
        let last_write = self.last_write.lock();
        last_write.unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn record_write(&self, write: OwnWrite) {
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
        self.check_not_part_of_other().await?;
        let _turn = self.zk.wait_for_write_turn(&self.path).await;
        loop {
            let read_value = || self.zk.exists(&*self.path).into_future();
            let read_staged = || self.zk.get(self.staged_path()).optional();
            let (value, staged, history) = self.read_for_write(read_value, read_staged).await?;
            let Some(value) = value else {
                self.zk.ensure(&*self.path).await?;
                continue;
            };
            let staged = self.find_rollout(staged)?;
            // This write depends on no value, so it may replace one that was created meanwhile.
            let base = PublicationBase {
                value,
                staged,
                history,
                fallback: CzxidFallback::None,
            };
            let is_published = self.try_publish(data, base).await?;
            if is_published {
                return Ok(());
            }
        }
    }

    pub(super) fn revisions(&self) -> RevisionHistory<'_> {
        RevisionHistory {
            zk: &self.zk,
            path: &self.path,
        }
    }

    pub(super) fn staged_path(&self) -> String {
        child_path(&self.path, CONFIG_STAGED)
    }
}
