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
use futures::future::{try_join, try_join3};
use tracing::warn;
use zk_client::__private::{CzxidFallback, ReadNodes, has_same_readers};
use zk_client::{Children, ErrorKind, Node, Stat, Txn};
use zk_proto::inheritance::AclRole;

use super::history::{next_number, parse_numbers};
use super::notes::{NewNote, check_note};
use super::own_write::{OwnWrite, WriteKind};
use super::report::{list_reports, select_report_names};
use super::{ConfigStore, RevisionId};
use crate::error::{Error, Result, is_applied};
use crate::layout::config::{
    ChangeNote, ConfigPart, GapRecord, InstanceRoster, MIN_READY_DEFAULT, StagedValue,
    is_staged_value,
};
use crate::support::arguments::check_path;
use crate::support::early_read::EarlyRead;
use crate::support::stale_reads::read_after_sync;

/// The longest value whose revision is written in the same transaction. For a longer value, the
/// revision is created empty, and a second request fills it.
const INLINE_REVISION_BYTES_MAX: usize = 16 << 10;

/// The znodes that each write reads first.
pub(super) struct ConfigNodes {
    pub(super) value: Option<Node>,
    /// The znode with the name of the staged value, which may be foreign.
    pub(super) staged: Option<Node>,
    /// A publisher that may not list the history or the reports can still publish.
    history: Result<Option<Children>>,
    reports: Result<Option<Children>>,
}

impl ConfigNodes {
    pub(super) fn staged_value(&self) -> Option<&Node> {
        let staged = self.staged.as_ref();
        staged.filter(|node| is_staged_value(&node.data, &node.stat))
    }

    pub(super) fn decode_staged(&self) -> Option<(StagedValue, Stat)> {
        let node = self.staged.as_ref()?;
        let value = StagedValue::from_node(&node.data, &node.stat).ok()?;
        Some((value, node.stat))
    }

    pub(super) fn revision_id(&self) -> RevisionId {
        let value = self.value.as_ref().map(|node| &node.stat);
        RevisionId::from_nodes(value, self.staged.as_ref())
    }

    /// The names of the reports' znodes. A wait fails if the client may not list them.
    pub(super) fn report_names(&self) -> Vec<String> {
        select_report_names(self.reports.clone().unwrap_or_default())
    }

    /// The number of the newest revision, if the client may list the history.
    pub(super) fn newest_number(&self) -> Option<i32> {
        let children = self.history.as_ref().ok()?.as_ref()?;
        parse_numbers(&children.names).pop()
    }

    pub(super) fn may_have_reports(&self) -> bool {
        self.reports.is_err() || !self.report_names().is_empty()
    }
}

/// The Stats of the znodes that the end of a rollout deletes.
#[derive(Debug, Clone, Copy)]
pub(super) struct RolloutNodes {
    staged: Stat,
    pub(super) roster: Option<Stat>,
}

/// A value that a store wants to publish.
pub(super) struct PendingPublication<'a> {
    /// Only a revert can publish empty data.
    pub(super) data: &'a [u8],
    pub(super) note: ChangeNote,
    /// The rollout that the publication ends.
    pub(super) rollout: Option<RolloutNodes>,
    pub(super) fallback: CzxidFallback,
    pub(super) is_revert: bool,
}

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
    pub(super) async fn read_for_write(&self) -> Result<ConfigNodes> {
        check_path(&self.path)?;
        let sync = self.zk.sync(&*self.path).into_future();
        let value = EarlyRead::send(|| self.zk.get(&*self.path).optional());
        let staged = EarlyRead::send(|| self.zk.get(self.staged_path()).optional());
        let history = EarlyRead::send(|| self.revisions().list_children());
        let reports = EarlyRead::send(|| list_reports(&self.zk, &self.path));
        let ((), zxid) = sync.with_zxid().await?;
        let (value, zxid) = value.finish_after(zxid).await?;
        let (staged, zxid) = staged.finish_after(zxid).await?;
        let history = history.finish_after(zxid).await;
        let reports = match reports.finish_after(zxid).await {
            Err(error) if error.kind() != Some(&ErrorKind::NoAuth) => return Err(error),
            reports => reports,
        };
        Ok(ConfigNodes {
            value,
            staged,
            history: history.map(|(children, _)| children),
            reports: reports.map(|(children, _)| children),
        })
    }

    /// Checks the path and the note. Refuses a path at which the configuration above it keeps data.
    /// This sends a request only if the path has the name of such a znode.
    pub(super) async fn check_writable(&self) -> Result<()> {
        check_path(&self.path)?;
        check_note(&self.note)?;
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

    /// Returns the znodes of the rollout for a call that ends it. Any other znodes with these names
    /// stay as they are.
    pub(super) async fn find_rollout(&self, nodes: &ConfigNodes) -> Result<Option<RolloutNodes>> {
        let staged = match &nodes.staged {
            Some(node) if is_staged_value(&node.data, &node.stat) => node.stat,
            // Without its children, this znode would be a rollout, and would hide the new value.
            Some(node) if node.stat.num_children > 0 && StagedValue::decode(&node.data).is_ok() => {
                return Err(self.foreign_staged_error());
            }
            _ => return Ok(None),
        };
        let roster = match self.zk.exists(self.roster_path()).await {
            Err(error) if error.kind() == ErrorKind::NoAuth => None,
            roster => roster?,
        };
        // One transaction has written both znodes.
        let roster = roster.filter(|stat| stat.mzxid == staged.mzxid && stat.num_children == 0);
        Ok(Some(RolloutNodes { staged, roster }))
    }

    /// Replaces the value and ends the rollout, if their znodes have not changed since `nodes`.
    /// Returns `false` if the caller must try again.
    pub(super) async fn try_publish(
        &self,
        publication: PendingPublication<'_>,
        nodes: &ConfigNodes,
    ) -> Result<bool> {
        let Some(old) = &nodes.value else {
            self.zk.ensure(&*self.path).await?;
            return Ok(false);
        };
        if old.stat.ephemeral_owner != 0 {
            return Err(self.foreign_value_error());
        }
        let PendingPublication { data, note, .. } = &publication;
        let write = self.begin_txn(data, &old.stat, publication.rollout, publication.fallback);
        let with_revision = match data {
            [] => write.try_commit().await,
            _ => {
                self.try_commit_with_revision(write.clone(), &publication, &old.stat, nodes)
                    .await
            }
        };
        let is_published = match with_revision {
            Err(error)
                if error.kind() == Some(&ErrorKind::NoAuth)
                    && self.zk.allow_data(&self.path, &old.stat).await? =>
            {
                false
            }
            Err(error) if is_history_unusable(&error) && is_dispensable(note) => {
                self.try_commit_without_revision(&write, &error).await?
            }
            result => result?,
        };
        if is_published {
            let kind = WriteKind::Published {
                czxid: old.stat.czxid,
                version: old.stat.version.wrapping_add(1),
                min_ready: note.min_ready(),
                previous: (!publication.is_revert).then(|| old.data.clone()),
            };
            let roster = nodes.report_names();
            self.record_write(OwnWrite { kind, roster });
        }
        Ok(is_published)
    }

    /// Writes the staged znode for the readers of the value, and its roster. Returns `false` after
    /// a conflict.
    pub(super) async fn try_stage(
        &self,
        data: &Bytes,
        roster: &InstanceRoster,
        nodes: &ConfigNodes,
    ) -> Result<bool> {
        if nodes.staged.is_some() && nodes.staged_value().is_none() {
            return Err(self.foreign_staged_error());
        }
        // Without this child, the servers could delete a container at the end of the rollout.
        let history = async { Ok(self.zk.ensure(self.revisions().directory()).await?) };
        let (_, old_roster) = try_join(history, self.read_replaced_roster(roster)).await?;
        let mut write = ConfigTxn {
            txn: self.zk.txn(),
            read_nodes: ReadNodes::new(&self.zk, CzxidFallback::None),
        };
        if let Some(Node { stat, .. }) = &nodes.staged {
            let txn = self.add_roster(self.zk.txn(), roster, old_roster);
            if let Some(is_written) = self.try_overwrite_staged(txn, data, stat).await? {
                return Ok(is_written);
            }
            // Replace the znode, which begins a new rollout.
            let rollout = RolloutNodes {
                staged: *stat,
                roster: None,
            };
            let Some(withdrawal) = self.prepare_withdrawal(rollout, nodes).await else {
                return Ok(false);
            };
            write = withdrawal;
        }
        if let Some(old) = old_roster {
            let delete = self.zk.delete(self.roster_path());
            write.txn = write.txn.op(delete.version(old.version));
        }
        write.txn = self.add_roster(write.txn, roster, None);
        let create = self.zk.create(self.staged_path(), data);
        write.txn = write.txn.op(create.acl_like(&self.path, AclRole::Copy));
        write.try_commit().await
    }

    /// Ends the rollout, if there is one. Returns `false` after a conflict.
    pub(super) async fn try_withdraw(&self, nodes: ConfigNodes) -> Result<bool> {
        let is_withdrawn = match self.find_rollout(&nodes).await? {
            None => true,
            Some(rollout) => match self.prepare_withdrawal(rollout, &nodes).await {
                Some(withdrawal) => withdrawal.try_commit().await?,
                None => false,
            },
        };
        if is_withdrawn {
            self.record_write(OwnWrite {
                kind: WriteKind::Withdrawn,
                roster: nodes.report_names(),
            });
        }
        Ok(is_withdrawn)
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

    /// Returns the Stat of the roster that `new` replaces. A foreign znode is in the way only if
    /// there are instances to record.
    async fn read_replaced_roster(&self, new: &InstanceRoster) -> Result<Option<Stat>> {
        let old = match self.zk.get(self.roster_path()).optional().await {
            Err(error) if error.kind() == ErrorKind::NoAuth && new.is_empty() => None,
            old => old?,
        };
        match old {
            Some(node) if InstanceRoster::from_node(&node.data, &node.stat).is_some() => {
                Ok(Some(node.stat))
            }
            Some(_) if !new.is_empty() => Err(Error::ForeignZnode {
                path: self.roster_path(),
                expected: "a list of instances",
            }),
            _ => Ok(None),
        }
    }

    /// Overwrites the `old` roster, or creates one if there are instances.
    fn add_roster(&self, txn: Txn, roster: &InstanceRoster, old: Option<Stat>) -> Txn {
        let path = self.roster_path();
        match old {
            Some(old) => txn.op(self.zk.set(path, roster.encode()).version(old.version)),
            None if roster.is_empty() => txn,
            None => {
                let create = self.zk.create(path, roster.encode());
                txn.op(create.acl_like(&self.path, AclRole::Copy))
            }
        }
    }

    /// Returns whether the staged znode is written. Returns `None` if it has other readers than the
    /// value, or if this client may not write it.
    async fn try_overwrite_staged(
        &self,
        txn: Txn,
        data: &Bytes,
        staged: &Stat,
    ) -> Result<Option<bool>> {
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
            txn: txn.op(set),
            read_nodes: ReadNodes::new(&self.zk, CzxidFallback::None).with(&path, staged),
        };
        match write.try_commit().await {
            Err(error) if error.kind() == Some(&ErrorKind::NoAuth) => Ok(None),
            is_written => is_written.map(Some),
        }
    }

    /// Returns the transaction that deletes the staged znode, and writes the same value again.
    /// Returns `None` if the configuration is gone.
    async fn prepare_withdrawal(
        &self,
        rollout: RolloutNodes,
        nodes: &ConfigNodes,
    ) -> Option<ConfigTxn> {
        let current = nodes.value.as_ref()?;
        // An empty revision is matched with its value by the zxid. Writing the value again changes
        // that zxid, so fill the revision first.
        if current.data.len() > INLINE_REVISION_BYTES_MAX
            && let Err(error) = self.revisions().complete().await
        {
            warn!(path = self.path, %error, "the newest revision may stay empty");
        }
        let fallback = CzxidFallback::Pin;
        Some(self.begin_txn(&current.data, &current.stat, Some(rollout), fallback))
    }

    /// Returns the transaction that ends the rollout, if any, and writes the value.
    fn begin_txn(
        &self,
        data: &[u8],
        value: &Stat,
        rollout: Option<RolloutNodes>,
        fallback: CzxidFallback,
    ) -> ConfigTxn {
        let mut txn = self.zk.txn();
        let mut read_nodes = ReadNodes::new(&self.zk, fallback).with(&self.path, value);
        if let Some(RolloutNodes { staged, roster }) = rollout {
            txn = txn.op(self.zk.delete(self.staged_path()).version(staged.version));
            read_nodes = read_nodes.with(&self.staged_path(), &staged);
            if let Some(roster) = roster {
                txn = txn.op(self.zk.delete(self.roster_path()).version(roster.version));
            }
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
        publication: &PendingPublication<'_>,
        value: &Stat,
        nodes: &ConfigNodes,
    ) -> Result<bool> {
        let data = publication.data;
        let history = self.revisions();
        let Some(children) = nodes.history.clone()? else {
            // This persistent child also keeps the servers from deleting a path that is a
            // container.
            self.zk.ensure(history.directory()).await?;
            return Ok(false);
        };
        let mut numbers = parse_numbers(&children.names);
        let newest = numbers.last().copied();

        // Only the revision of a large value can still be empty.
        let is_large = value.data_length.unsigned_abs() as usize > INLINE_REVISION_BYTES_MAX;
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
        let gap = history.find_gap(value, &directory, newest).await?;

        numbers.retain(|number| !expired.contains(number));
        for number in expired {
            write.txn = write.txn.delete(history.revision_path(number));
        }
        let is_inline = data.len() <= INLINE_REVISION_BYTES_MAX;
        let revision_data = if is_inline { data } else { &[] };
        let revision = self.zk.create(history.revision_prefix(), revision_data);
        write.txn = write.txn.op(revision.sequential());

        let commit = |write| self.try_commit_with_gap(write, gap, &directory.stat);
        let note = NewNote {
            note: &publication.note,
            number: next_number(&children.stat),
            kept: &numbers,
        };
        let is_published = self.try_commit_with_note(write, note, commit).await?;
        if is_published && !is_inline {
            let completed = history.complete().await;
            if let Err(error) = completed {
                warn!(path = self.path, %error, "the next publisher must fill the newest revision");
            }
        }
        Ok(is_published)
    }

    /// Commits `write` with its note, or without it if the publisher cannot write the note.
    async fn try_commit_with_note<F: Future<Output = Result<bool>>>(
        &self,
        write: ConfigTxn,
        new: NewNote<'_>,
        commit: impl Fn(ConfigTxn) -> F,
    ) -> Result<bool> {
        if new.note.is_empty() {
            return commit(write).await;
        }
        let mut with_note = write.clone();
        let committed = async {
            with_note.txn = new.add_to(with_note.txn, &self.zk, &self.path).await?;
            commit(with_note).await
        };
        match committed.await {
            Err(error) if is_history_unusable(&error) && is_dispensable(new.note) => {
                let is_published = commit(write).await?;
                if is_published {
                    warn!(path = self.path, %error, "published without the author and the message");
                }
                Ok(is_published)
            }
            committed => committed,
        }
    }

    /// Commits `write`, and records the gap unless the publisher may not write the history's
    /// directory. Readers then see that the record is outdated.
    async fn try_commit_with_gap(
        &self,
        write: ConfigTxn,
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

/// Whether the instances wait long enough without this note.
fn is_dispensable(note: &ChangeNote) -> bool {
    note.min_ready() <= MIN_READY_DEFAULT
}

fn is_history_unusable(error: &Error) -> bool {
    matches!(error, Error::ForeignZnode { .. }) || error.kind() == Some(&ErrorKind::NoAuth)
}
