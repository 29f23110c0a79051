//! Publishes configuration. [`super::publication`] has the transactions.

use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::{OptionFuture, join};
use tokio::time::sleep;
use tracing::warn;
use zk_client::__private::{CzxidFallback, pipeline};
use zk_client::{AsHandle, Codec, CodecError, Decoder, ErrorKind, Handle, Json, Node};
use zk_proto::inheritance::AclRole;

use super::history::{RevisionHistory, parse_numbers};
use super::notes::{list_notes, read_note};
use super::own_write::OwnWrite;
use super::publication::{ConfigNodes, PendingPublication};
use super::store_options::ValueCheck;
use super::wait::FIRST_REPORTS_DELAY;
use super::{ConfigStoreOptions, RevisionId, RolloutError};
use crate::error::{Error, Result};
use crate::layout::child_path;
use crate::layout::config::{CONFIG_ROSTER, CONFIG_STAGED, ChangeNote};
use crate::support::arguments::{check_path, invalid_argument};
use crate::support::attempts::RetryExt;
use crate::support::clock::from_unix_ms;
use crate::support::early_read::EarlyRead;
use crate::support::stale_reads::{read_after_sync, send_sync};

/// The message of the revision that [`ConfigStore::revert`] publishes.
const REVERT_MESSAGE: &str = "reverts the previous publication";

/// Publishes values of type `T` and keeps their history. A [`Config`](crate::Config) follows these
/// values.
///
/// [The guide](crate::guide::publishing_configuration) shows how to use it.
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
/// A publisher that cannot write its note publishes without it, and logs a warning. But it fails if
/// the note has a `min_ready` above the default, because the instances would confirm too early.
///
/// # Znodes
/// ```text
/// <path>                        the current value, by default as plain JSON
/// <path>/staged                 the staged value and its canaries
/// <path>/staged-instances       the instances that were reporting when it was staged, if any
/// <path>/history                where the history last lacked a write, if it ever did
/// <path>/history/v-<sequence>   each published value
/// <path>/history-notes/v-<…>    its author, message and `min_ready`, if it has any
/// <path>/instances/<name>-<id>  the report of each instance that has `report_as`
/// <path>/instances/exits/<…>    the orderly exits of such instances, in at most 64 znodes
/// ```
///
/// Your own znodes can have these names too. A store never changes or returns a znode whose kind or
/// data does not fit this layout. With such a `staged`, it can publish, but [`stage`](Self::stage)
/// fails. With such a `history`, it publishes without a revision, and logs a warning.
///
/// # Cost
/// A publication takes three round trips, and up to five more if the new or the old value exceeds
/// 16 KiB. It lists the history, which has at most 100 names. It also reads the old value, and
/// lists the reports. A note takes up to two more round trips, and the end of a rollout one more.
/// [`history`](Self::history) takes two round trips. With Apache's server, `publish_if`, `promote`
/// and `withdraw` take three more.
#[derive(Debug)]
pub struct ConfigStore<T, C = Json> {
    pub(super) zk: Handle,
    pub(super) path: String,
    pub(super) codec: C,
    check: Option<ValueCheck<T>>,
    pub(super) note: ChangeNote,
    last_write: Mutex<Option<OwnWrite>>,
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
    /// The [author](ConfigStoreOptions::author) of the publication.
    pub author: Option<String>,
    /// The [message](ConfigStoreOptions::message) of the publication.
    pub message: Option<String>,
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
            note: self.note.clone(),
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
        let ConfigStoreOptions { codec, check, note } = options;
        let path = path.into();
        Self {
            zk: zk
                .as_handle()
                .retrying()
                .for_recipe(&path, AclRole::Revision),
            path,
            codec,
            check,
            note,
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
        self.check_writable().await?;
        let _turn = self.zk.wait_for_write_turn(&self.path).await;
        loop {
            let nodes = self.read_for_write().await?;
            let rollout = self.find_rollout(&nodes).await?;
            if nodes.revision_id() != revision {
                return Err(Error::Conflict {
                    path: self.path.clone(),
                });
            }

            let data = match nodes.value.as_ref().filter(|node| !node.data.is_empty()) {
                Some(current) => self.codec.encode_update(&current.data, value)?,
                None => self.codec.encode(value)?,
            };
            self.check_data(&data)?;
            let publication = PendingPublication {
                data: &data,
                note: self.note.clone(),
                rollout,
                fallback: CzxidFallback::Pin,
                is_revert: false,
            };
            let is_published = self.try_publish(publication, &nodes).await?;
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
        let children = read_after_sync(&self.zk, &self.path, || revisions.list_children());
        let (children, notes) = join(children, list_notes(&self.zk, &self.path)).await;
        let numbers = children?.map_or_else(Vec::new, |children| parse_numbers(&children.names));
        let noted = self.skip_unreadable(notes)?.flatten();
        let noted = &noted.map_or_else(Vec::new, |children| parse_numbers(&children.names));
        let read = |number| self.read_revision(number, noted.contains(&number));
        let mut reads = pipeline(numbers.into_iter().map(read));
        let mut history = Vec::new();
        while let Some(revision) = reads.next().await {
            history.extend(revision?);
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

    /// Takes back the last write of this store, as after a failed
    /// [wait](Self::wait_for_instances). It publishes the previous value again, or withdraws the
    /// staged value. If the path had no value, it is empty again.
    ///
    /// # Errors
    /// [`RolloutError::Superseded`] if another client has written since. This call has then changed
    /// nothing. [`Error::InvalidArgument`] unless the last write has published or staged a value.
    /// Otherwise as [`publish_if`](Self::publish_if).
    pub async fn revert(&self) -> Result<()> {
        let write = self.last_write().filter(OwnWrite::is_revertible);
        let write = write.ok_or_else(|| {
            let expected = "a store whose last write has published or staged a value";
            invalid_argument("store", &self.path, expected)
        })?;
        let _turn = self.zk.wait_for_write_turn(&self.path).await;
        loop {
            let nodes = self.read_for_write().await?;
            if !write.is_newest(&nodes) {
                return Err(RolloutError::Superseded.into());
            }
            let is_reverted = match write.previous_value() {
                Some(data) => self.try_restore(data, &nodes).await?,
                None => self.try_withdraw(nodes).await?,
            };
            if is_reverted {
                return Ok(());
            }
        }
    }

    async fn try_restore(&self, data: &[u8], nodes: &ConfigNodes) -> Result<bool> {
        let publication = PendingPublication {
            data,
            note: ChangeNote {
                author: self.note.author.clone(),
                message: Some(REVERT_MESSAGE.to_owned()),
                min_ready_ms: None,
            },
            rollout: None,
            fallback: CzxidFallback::Pin,
            is_revert: true,
        };
        self.try_publish(publication, nodes).await
    }

    pub(super) fn last_write(&self) -> Option<OwnWrite> {
        let last_write = self.last_write.lock();
        last_write.unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn record_write(&self, write: OwnWrite) {
        let last_write = self.last_write.lock();
        *last_write.unwrap_or_else(PoisonError::into_inner) = Some(write);
    }

    /// Returns `None` if the revision is missing, or if this client may not read it.
    async fn read_revision(&self, number: i32, has_note: bool) -> Result<Option<Revision<T>>>
    where
        C: Decoder<T>,
    {
        let note = OptionFuture::from(has_note.then(|| read_note(&self.zk, &self.path, number)));
        let (node, note) = join(self.revisions().read_if_present(number), note).await;
        let node = match node {
            Err(error) if error.kind() == Some(&ErrorKind::NoAuth) => {
                warn!(path = self.path, %error, "leaving out a revision");
                None
            }
            node => node?,
        };
        let Some(node) = node else { return Ok(None) };
        let note = self.skip_unreadable(note.transpose())?.flatten();
        let note = note.unwrap_or_default().of_revision(node.stat.czxid);
        Ok(Some(Revision {
            number,
            time: from_unix_ms(node.stat.ctime),
            author: note.author,
            message: note.message,
            value: self.codec.decode(&node.data).map_err(Into::into),
            data: node.data,
        }))
    }

    /// Returns `None` for notes that this client may not read.
    fn skip_unreadable<V>(&self, read: zk_client::Result<V>) -> Result<Option<V>> {
        match read {
            Err(error) if error.kind() == ErrorKind::NoAuth => {
                warn!(path = self.path, %error, "leaving out authors and messages");
                Ok(None)
            }
            read => Ok(Some(read?)),
        }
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
    pub(super) fn check_data(&self, data: &[u8]) -> Result<(), CodecError>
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
        self.check_writable().await?;
        let _turn = self.zk.wait_for_write_turn(&self.path).await;
        loop {
            let nodes = self.read_for_write().await?;
            let publication = PendingPublication {
                data,
                note: self.note.clone(),
                rollout: self.find_rollout(&nodes).await?,
                // This write depends on no value, so it may replace one that was created meanwhile.
                fallback: CzxidFallback::None,
                is_revert: false,
            };
            let is_published = self.try_publish(publication, &nodes).await?;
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

    pub(super) fn roster_path(&self) -> String {
        child_path(&self.path, CONFIG_ROSTER)
    }
}

#[doc(hidden)]
impl<T, C> ConfigStore<T, C> {
    /// Reads the newest revision, if it has the current value and this client may read it.
    pub async fn current_revision(&self) -> Result<Option<Revision<T>>>
    where
        C: Decoder<T>,
    {
        let nodes = self.read_for_write().await?;
        let (Some(value), Some(number)) = (&nodes.value, nodes.newest_number()) else {
            return Ok(None);
        };
        let revision = self.read_revision(number, true).await?;
        Ok(revision.filter(|revision| revision.data == value.data))
    }

    /// Creates a missing path, and gives the instances the time to report below it.
    pub async fn create_path_for_reports(&self) -> Result<()> {
        check_path(&self.path)?;
        let read = || self.zk.exists(&*self.path).into_future();
        if read_after_sync(&self.zk, &self.path, read).await?.is_none() {
            self.zk.ensure(&*self.path).await?;
            sleep(FIRST_REPORTS_DELAY).await;
        }
        Ok(())
    }
}
