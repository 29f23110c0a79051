//! The transactions of a [`ConfigStore`].
//!
//! Each call reads the znodes, and then commits one transaction that fails if they have changed. It
//! retries after such a conflict. So the value, its revision and the end of a rollout change
//! together, without a lock. The transaction applies exactly once, because a blindly retried write
//! could replace the later value of another publisher.
//!
//! The version of the staged znode starts at zero in each rollout, so it cannot tell one rollout
//! from the next. Therefore each transaction that ends a rollout also writes the value. A
//! concurrent promotion checks the version of the value, so it fails if its rollout has ended.

use bytes::Bytes;
use futures::future::try_join3;
use tracing::warn;
use zk_client::__private::{CzxidFallback, ReadNodes, has_same_readers};
use zk_client::ops::Pending;
use zk_client::{Children, ErrorKind, Node, Stat, Txn};
use zk_proto::inheritance::AclRole;

use super::ConfigStore;
use super::history::parse_numbers;
use super::store::OwnWrite;
use crate::error::{Error, Result, is_applied};
use crate::layout::config::{ConfigPart, GapRecord, StagedValue, is_staged_value};
use crate::support::arguments::check_path;
use crate::support::early_read::EarlyRead;
use crate::support::stale_reads::read_after_sync;

/// The longest value whose revision is written in the same transaction. For a longer value, the
/// revision is created empty, and a second request fills it.
const INLINE_REVISION_BYTES_MAX: usize = 16 << 10;

/// The znodes that a publication has read.
pub(super) struct PublicationBase {
    pub(super) value: Stat,
    /// The Stat of the staged value, whose rollout the publication ends.
    pub(super) staged: Option<Stat>,
    pub(super) history: HistoryListing,
    pub(super) fallback: CzxidFallback,
}

/// The children of the history. A publisher that may not list them can still publish.
pub(super) type HistoryListing = Result<Option<Children>>;

/// A transaction, and the znodes that it relies on.
#[derive(Clone)]
struct ConfigTxn {
    txn: Txn,
    read_nodes: ReadNodes,
}

impl ConfigTxn {
    /// Applies the transaction exactly once. Returns `false` if another client has written first.
    async fn try_commit(&self) -> Result<bool> {
        is_applied(self.read_nodes.commit_once(&self.txn).await)
    }
}

impl<T, C> ConfigStore<T, C> {
    /// Sends a sync and all reads in one round trip. The value is read before the staged znode.
    /// If the rollout ends after that, the version of the value changes, and the write fails.
    pub(super) async fn read_for_write<V: Send + 'static, S: Send + 'static>(
        &self,
        read_value: impl Fn() -> Pending<V>,
        read_staged: impl Fn() -> Pending<S>,
    ) -> Result<(V, S, HistoryListing)> {
        check_path(&self.path)?;
        let sync = self.zk.sync(&*self.path).into_future();
        let value = EarlyRead::send(read_value);
        let staged = EarlyRead::send(read_staged);
        let history = EarlyRead::send(|| self.revisions().list_children());
        let ((), zxid) = sync.with_zxid().await?;
        let (value, zxid) = value.finish_after(zxid).await?;
        let (staged, zxid) = staged.finish_after(zxid).await?;
        let history = history.finish_after(zxid).await;
        Ok((value, staged, history.map(|(children, _)| children)))
    }

    /// Refuses a path at which the configuration above it keeps data. This sends a request only if
    /// the path has the name of such a znode.
    pub(super) async fn check_not_part_of_other(&self) -> Result<()> {
        check_path(&self.path)?;
        let Some(part) = ConfigPart::of_path(&self.path) else {
            return Ok(());
        };
        let read = || self.zk.get(&*self.path).optional();
        match read_after_sync(&self.zk, &self.path, read).await? {
            Some(node) if part.is_stored_in(&node.data, &node.stat) => {
                Err(self.foreign_value_error())
            }
            _ => Ok(()),
        }
    }

    /// Returns the Stat of the staged value for a call that ends its rollout. Any other znode with
    /// that name stays as it is.
    pub(super) fn find_rollout(&self, staged: Option<Node>) -> Result<Option<Stat>> {
        match staged {
            Some(node) if is_staged_value(&node.data, &node.stat) => Ok(Some(node.stat)),
            // Without its children, this znode would be a rollout, and would hide the new value.
            Some(node) if node.stat.num_children > 0 && StagedValue::decode(&node.data).is_ok() => {
                Err(self.foreign_staged_error())
            }
            _ => Ok(None),
        }
    }

    /// Replaces the value and ends the rollout, if their znodes have not changed since `base`.
    /// Returns `false` if the caller must try again.
    pub(super) async fn try_publish(&self, data: &[u8], base: PublicationBase) -> Result<bool> {
        if base.value.ephemeral_owner != 0 {
            return Err(self.foreign_value_error());
        }
        let write = self.begin_txn(data, &base.value, base.staged.as_ref(), base.fallback);
        let value = base.value;
        let with_revision = self.try_commit_with_revision(write.clone(), data, base);
        let is_published = match with_revision.await {
            Err(error)
                if error.kind() == Some(&ErrorKind::NoAuth)
                    && self.zk.allow_data(&self.path, &value).await? =>
            {
                false
            }
            Err(error) if is_history_unusable(&error) => {
                self.try_commit_without_revision(&write, &error).await?
            }
            result => result?,
        };
        if is_published {
            self.record_write(OwnWrite::Published(Bytes::copy_from_slice(data)));
        }
        Ok(is_published)
    }

    /// Writes the staged znode for the readers of the value. Returns `false` after a conflict.
    pub(super) async fn try_stage(&self, data: &Bytes) -> Result<bool> {
        let staged = self.read_staged_for_write().await?;
        if staged
            .as_ref()
            .is_some_and(|node| !is_staged_value(&node.data, &node.stat))
        {
            return Err(self.foreign_staged_error());
        }
        // Without this child, the servers could delete a container at the end of the rollout.
        self.zk.ensure(self.revisions().directory()).await?;
        let mut write = ConfigTxn {
            txn: self.zk.txn(),
            read_nodes: ReadNodes::new(&self.zk, CzxidFallback::None),
        };
        if let Some(Node { stat, .. }) = staged {
            if let Some(is_written) = self.try_overwrite_staged(data, &stat).await? {
                return Ok(is_written);
            }
            // Replace the znode, which begins a new rollout.
            let Some(withdrawal) = self.prepare_withdrawal(&stat).await? else {
                return Ok(false);
            };
            write = withdrawal;
        }
        let create = self.zk.create(self.staged_path(), data);
        write.txn = write.txn.op(create.acl_like(&self.path, AclRole::Copy));
        write.try_commit().await
    }

    /// Ends the rollout, if there is one. Returns `false` after a conflict.
    pub(super) async fn try_withdraw(&self) -> Result<bool> {
        let Some(staged) = self.find_rollout(self.read_staged_for_write().await?)? else {
            return Ok(true);
        };
        match self.prepare_withdrawal(&staged).await? {
            Some(withdrawal) => withdrawal.try_commit().await,
            None => Ok(false),
        }
    }

    pub(super) fn foreign_staged_error(&self) -> Error {
        Error::ForeignZnode {
            path: self.staged_path(),
            expected: "a staged value",
        }
    }

    fn foreign_value_error(&self) -> Error {
        Error::ForeignZnode {
            path: self.path.clone(),
            expected: "a configuration",
        }
    }

    async fn read_staged_for_write(&self) -> Result<Option<Node>> {
        check_path(&self.path)?;
        let sync = self.zk.sync(&*self.path).into_future();
        let staged = EarlyRead::send(|| self.zk.get(self.staged_path()).optional());
        let ((), zxid) = sync.with_zxid().await?;
        Ok(staged.finish_after(zxid).await?.0)
    }

    /// Returns whether the staged znode is written. Returns `None` if it has other readers than the
    /// value, or if this client may not write it.
    async fn try_overwrite_staged(&self, data: &Bytes, staged: &Stat) -> Result<Option<bool>> {
        let path = self.staged_path();
        let Some((staged_acl, _)) = self.zk.get_acl(&*path).into_future().optional().await? else {
            return Ok(Some(false));
        };
        let (acl, _) = self.zk.get_acl(&*self.path).await?;
        if !has_same_readers(&staged_acl, &acl) {
            return Ok(None);
        }
        let set = self.zk.set(&*path, data).version(staged.version);
        let write = ConfigTxn {
            txn: self.zk.txn().op(set),
            read_nodes: ReadNodes::new(&self.zk, CzxidFallback::None).with(&path, staged),
        };
        match write.try_commit().await {
            Err(error) if error.kind() == Some(&ErrorKind::NoAuth) => Ok(None),
            is_written => is_written.map(Some),
        }
    }

    /// Returns the transaction that deletes the staged znode, and writes the same value again.
    /// Returns `None` if the configuration is gone.
    async fn prepare_withdrawal(&self, staged: &Stat) -> Result<Option<ConfigTxn>> {
        let Some(current) = self.zk.get(&*self.path).optional().await? else {
            return Ok(None);
        };
        // An empty revision is matched with its value by the zxid. Writing the value again changes
        // that zxid, so fill the revision first.
        if current.data.len() > INLINE_REVISION_BYTES_MAX
            && let Err(error) = self.revisions().complete().await
        {
            warn!(path = self.path, %error, "the newest revision may stay empty");
        }
        let fallback = CzxidFallback::Pin;
        let write = self.begin_txn(&current.data, &current.stat, Some(staged), fallback);
        Ok(Some(write))
    }

    /// Returns the transaction that deletes the staged znode, if any, and writes the value.
    fn begin_txn(
        &self,
        data: &[u8],
        value: &Stat,
        staged: Option<&Stat>,
        fallback: CzxidFallback,
    ) -> ConfigTxn {
        let mut txn = self.zk.txn();
        let mut read_nodes = ReadNodes::new(&self.zk, fallback).with(&self.path, value);
        if let Some(staged) = staged {
            txn = txn.op(self.zk.delete(self.staged_path()).version(staged.version));
            read_nodes = read_nodes.with(&self.staged_path(), staged);
        }
        let txn = txn.op(self.zk.set(&*self.path, data).version(value.version));
        ConfigTxn { txn, read_nodes }
    }

    async fn try_commit_without_revision(&self, write: &ConfigTxn, cause: &Error) -> Result<bool> {
        let is_published = write.try_commit().await?;
        let remedy = match cause {
            Error::ForeignZnode { .. } => "a znode of somebody else is in the way",
            _ => "let the publisher create and delete in the history",
        };
        if is_published {
            warn!(path = self.path, error = %cause, "published without a revision; {remedy}");
        }
        Ok(is_published)
    }

    async fn try_commit_with_revision(
        &self,
        mut write: ConfigTxn,
        data: &[u8],
        base: PublicationBase,
    ) -> Result<bool> {
        let history = self.revisions();
        let Some(children) = base.history? else {
            // This persistent child also keeps the servers from deleting a path that is a
            // container.
            self.zk.ensure(history.directory()).await?;
            return Ok(false);
        };
        let numbers = parse_numbers(&children.names);
        let newest = numbers.last().copied();

        // Only the revision of a large value can still be empty.
        let is_large = base.value.data_length.unsigned_abs() as usize > INLINE_REVISION_BYTES_MAX;
        let (directory, expired, ()) = try_join3(
            history.read_directory(),
            history.find_expired(&numbers),
            history.fill(newest.filter(|_| is_large)),
        )
        .await?;
        let Some(directory) = directory else {
            return Ok(false);
        };
        history.check_appendable(&directory, &children)?;
        let gap = history.find_gap(&base.value, &directory, newest).await?;

        for number in expired {
            write.txn = write.txn.delete(history.revision_path(number));
        }
        let is_inline = data.len() <= INLINE_REVISION_BYTES_MAX;
        let revision_data = if is_inline { data } else { &[] };
        let revision = self.zk.create(history.revision_prefix(), revision_data);
        write.txn = write.txn.op(revision.sequential());

        let commit = self.try_commit_with_gap(&write, gap, &directory.stat);
        let is_published = commit.await?;
        if is_published && !is_inline {
            let completed = history.complete().await;
            if let Err(error) = completed {
                warn!(path = self.path, %error, "the next publisher must fill the newest revision");
            }
        }
        Ok(is_published)
    }

    /// Commits `write`, and records the gap unless the publisher may not write the history's
    /// directory. Readers then see that the record is outdated.
    async fn try_commit_with_gap(
        &self,
        write: &ConfigTxn,
        gap: Option<GapRecord>,
        directory: &Stat,
    ) -> Result<bool> {
        if let Some(gap) = gap {
            let record = self.zk.set(self.revisions().directory(), gap.encode());
            let mut with_gap = write.clone();
            with_gap.txn = with_gap.txn.op(record.version(directory.version));
            match with_gap.try_commit().await {
                Err(error) if error.kind() == Some(&ErrorKind::NoAuth) => {}
                is_published => return is_published,
            }
        }
        write.try_commit().await
    }
}

fn is_history_unusable(error: &Error) -> bool {
    matches!(error, Error::ForeignZnode { .. }) || error.kind() == Some(&ErrorKind::NoAuth)
}
