//! Tries a value on some instances, which are its *canaries*.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use bytes::Bytes;
use rand::seq::SliceRandom;
use zk_client::__private::CzxidFallback;
use zk_client::{Codec, Decoder};

use super::own_write::{OwnWrite, WriteKind};
use super::publication::{ConfigNodes, PendingPublication};
use super::report::{Report, Reports, read_named_reports};
use super::{ConfigStore, RolloutError};
use crate::error::{Error, Result};
use crate::layout::config::{ChangeNote, StagedValue};
use crate::support::arguments::{check_path, check_share, invalid_argument};
use crate::support::clock::from_unix_ms;
use crate::support::environment::rng;
use crate::support::stale_reads::read_after_sync;

/// A value that some instances try.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct StagedRevision<T> {
    /// The share of the instances that use the value, from 0 to 1. It is 0 if there are `canaries`.
    pub share: f64,
    /// The names of the instances that use the value, unless it is for a share.
    pub canaries: Vec<String>,
    /// When the value or its canaries were last written, according to the leader's clock.
    pub time: SystemTime,
    /// The [author](super::ConfigStoreOptions::author) of that write.
    pub author: Option<String>,
    /// The [message](super::ConfigStoreOptions::message) of that write.
    pub message: Option<String>,
    /// The staged bytes.
    pub data: Bytes,
    /// The value, or [`Error::Codec`] if it has another type.
    pub value: Result<T>,
}

/// The instances that a publisher asks for.
enum CanaryChoice {
    Share(f64),
    Names(BTreeSet<String>),
    Count(usize),
}

impl<T, C> ConfigStore<T, C> {
    /// Begins a staged rollout. The given share of the clients, from 0 to 1, uses the value, and
    /// the other clients keep the current value. Call this again to change the share. A client that
    /// has the staged value keeps it when the share grows. [`promote`](Self::promote) publishes the
    /// value to all clients, and [`withdraw`](Self::withdraw) ends the rollout.
    ///
    /// Each call records which instances are reporting, in about 50 bytes for each. That record and
    /// the value must fit into one request. If the path is missing, the call creates it, and gives
    /// the instances a second to report.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the share is not between 0 and 1.
    /// [`NoAuth`](zk_client::ErrorKind::NoAuth) if the value would not reach all readers of the
    /// path, because the client [cannot copy its ACL](zk_client::Handle::with_acl_of).
    /// [`Error::ForeignZnode`] if `<path>/staged` or
    /// `<path>/staged-instances` has other data. Otherwise as [`publish`](Self::publish).
    pub async fn stage(&self, value: &T, share: f64) -> Result<()>
    where
        C: Codec<T>,
    {
        check_share("share", share)?;
        self.stage_data(self.codec.encode(value)?, CanaryChoice::Share(share))
            .await
    }

    /// Like [`stage`](Self::stage), for the instances that [report](crate::Config#reports) under
    /// these names. They also get the value after a restart.
    ///
    /// # Errors
    /// [`RolloutError::UnknownInstance`] if no instance reports under one of the names, or only one
    /// of version 0.2.0. Otherwise as [`stage`](Self::stage).
    pub async fn stage_for_instances(
        &self,
        value: &T,
        names: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<()>
    where
        C: Codec<T>,
    {
        let names = BTreeSet::from_iter(names.into_iter().map(Into::into));
        if names.is_empty() {
            return Err(invalid_argument("names", names, "at least one instance"));
        }
        self.stage_data(self.codec.encode(value)?, CanaryChoice::Names(names))
            .await
    }

    /// Like [`stage_for_instances`](Self::stage_for_instances), for exactly `count` instances. The
    /// store keeps the canaries of the current rollout, and draws the others at random. It chooses
    /// only instances whose name no other report has.
    ///
    /// # Errors
    /// [`RolloutError::TooFewInstances`] if there are not so many. Otherwise as
    /// [`stage`](Self::stage).
    pub async fn stage_for_count(&self, value: &T, count: usize) -> Result<()>
    where
        C: Codec<T>,
    {
        if count == 0 {
            return Err(invalid_argument("count", count, "at least 1"));
        }
        self.stage_data(self.codec.encode(value)?, CanaryChoice::Count(count))
            .await
    }

    /// Reads the staged value. Returns `None` if no rollout is under way.
    ///
    /// # Errors
    /// [`Error::Client`] if a server refuses a request.
    pub async fn staged(&self) -> Result<Option<StagedRevision<T>>>
    where
        C: Decoder<T>,
    {
        check_path(&self.path)?;
        let read = || self.zk.get(self.staged_path()).optional();
        let Some(node) = read_after_sync(&self.zk, &self.path, read).await? else {
            return Ok(None);
        };
        let Ok(staged) = StagedValue::from_node(&node.data, &node.stat) else {
            return Ok(None);
        };
        Ok(Some(StagedRevision {
            share: staged.share,
            canaries: staged.canaries,
            time: from_unix_ms(node.stat.mtime),
            author: staged.note.author,
            message: staged.note.message,
            value: self.codec.decode(&staged.data).map_err(Into::into),
            data: staged.data,
        }))
    }

    /// Publishes the staged value as the current value for all clients, byte for byte. If another
    /// client stages a value at the same time, that value is either published or stays staged.
    ///
    /// First, each [reporting](crate::Config#reports) canary must have confirmed the value. This
    /// waits for that, at most for 30 s and the value's
    /// [`min_ready`](super::ConfigStoreOptions::min_ready). The canaries that report now count, and
    /// those that were reporting at a call that has staged this value. A lost instance of version
    /// 0.2.0 may have been in any share, so it counts too. A canary that has died after its
    /// confirmation is lost only when its session expires.
    ///
    /// # Errors
    /// [`NoNode`](zk_client::ErrorKind::NoNode) if no value is staged. [`Error::Rollout`] if a
    /// canary rejects the value, was lost, or does not confirm it, or if instances report and none
    /// is a canary. Otherwise as [`stage`](Self::stage).
    pub async fn promote(&self) -> Result<()>
    where
        C: Decoder<T>,
    {
        self.promote_staged(false).await
    }

    /// Like [`promote`](Self::promote), whatever the canaries report.
    ///
    /// # Errors
    /// As [`promote`](Self::promote), but never [`Error::Rollout`].
    pub async fn force_promote(&self) -> Result<()>
    where
        C: Decoder<T>,
    {
        self.promote_staged(true).await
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
            let is_withdrawn = self.try_withdraw(self.read_for_write().await?).await?;
            if is_withdrawn {
                return Ok(());
            }
        }
    }

    async fn stage_data(&self, data: Bytes, choice: CanaryChoice) -> Result<()>
    where
        C: Decoder<T>,
    {
        self.check_data(&data)?;
        self.check_writable().await?;
        let _turn = self.zk.wait_for_write_turn(&self.path).await;
        loop {
            let nodes = self.read_for_write().await?;
            if nodes.value.is_none() {
                self.create_path_for_reports().await?;
                continue;
            }
            let reports = read_named_reports(&self.zk, &self.path, &nodes.report_names()).await?;
            let (share, canaries) = match &choice {
                CanaryChoice::Share(share) => (*share, Vec::new()),
                CanaryChoice::Names(names) => (0.0, check_names(names, &reports)?),
                CanaryChoice::Count(count) => (0.0, choose_names(*count, &reports, &nodes)?),
            };
            let staged = StagedValue {
                share,
                canaries,
                note: self.note.clone(),
                data: data.clone(),
            };
            let record = staged.encode()?;
            let roster = self.prepare_roster(&staged, &reports, &nodes).await?;
            let is_written = self.try_stage(&record, &roster, &nodes).await?;
            if is_written {
                self.record_write(OwnWrite {
                    kind: WriteKind::Staged(record),
                    roster: reports.into_keys().collect(),
                });
                return Ok(());
            }
        }
    }

    async fn promote_staged(&self, is_forced: bool) -> Result<()>
    where
        C: Decoder<T>,
    {
        self.check_writable().await?;
        let mut confirmed = None;
        loop {
            let turn = self.zk.wait_for_write_turn(&self.path).await;
            let nodes = self.read_for_write().await?;
            let (Some(_), Some(node)) = (&nodes.value, &nodes.staged) else {
                // This read fails with the error for a missing znode, unless one has just appeared.
                self.zk.get(self.staged_path()).await?;
                continue;
            };
            let staged = StagedValue::from_node(&node.data, &node.stat);
            let staged = staged.map_err(|_| self.foreign_staged_error())?;
            self.check_data(&staged.data)?;

            let id = nodes.revision_id();
            let rollout = self.find_rollout(&nodes).await?;
            let has_roster = rollout.is_some_and(|rollout| rollout.roster.is_some());
            if !is_forced && confirmed != Some(id) && (has_roster || nodes.may_have_reports()) {
                // This client must be able to withdraw the value meanwhile.
                drop(turn);
                match self.wait_for_canaries(id, &node.stat, staged).await {
                    Err(Error::Rollout(RolloutError::Superseded)) => {}
                    waited => confirmed = waited.map(|()| Some(id))?,
                }
                continue;
            }

            let publication = PendingPublication {
                data: &staged.data,
                note: ChangeNote {
                    message: self.note.message.clone().or(staged.note.message),
                    ..self.note.clone()
                },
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
}

/// A mistyped name would leave the value untried.
fn check_names(names: &BTreeSet<String>, reports: &Reports) -> Result<Vec<String>, RolloutError> {
    let capable = reports.values();
    let capable = capable.filter(|report| report.can_confirm() || !report.is_readable);
    let known = BTreeSet::from_iter(capable.map(|report| &report.name));
    match names.iter().find(|name| !known.contains(name)) {
        Some(name) => Err(RolloutError::UnknownInstance {
            instance: name.clone(),
        }),
        None => Ok(Vec::from_iter(names.iter().cloned())),
    }
}

/// Prefers the current canaries, and then the instances that have seen the last write.
fn choose_names(
    count: usize,
    reports: &Reports,
    nodes: &ConfigNodes,
) -> Result<Vec<String>, RolloutError> {
    let mut by_name = BTreeMap::<_, Vec<_>>::new();
    for report in reports.values() {
        by_name.entry(&report.name).or_default().push(report);
    }
    let find_only = |reports: Vec<_>| <[&Report; 1]>::try_from(reports).ok();
    let mut candidates = Vec::from_iter(by_name.into_values().filter_map(find_only).flatten());
    candidates.retain(|report| report.can_confirm());
    if candidates.len() < count {
        let available = candidates.len();
        return Err(RolloutError::TooFewInstances { count, available });
    }

    let current = nodes.decode_staged();
    let is_canary = |report: &Report| {
        current.as_ref().is_some_and(|(staged, stat)| {
            staged.selects(stat.czxid, Some(&report.name), report.record.id_hash)
        })
    };
    let id = nodes.revision_id();
    candidates.shuffle(&mut rng());
    candidates.sort_by_cached_key(|report| (!is_canary(report), !report.has_seen(id)));
    let chosen = candidates.into_iter().take(count);
    let mut names = Vec::from_iter(chosen.map(|report| report.name.clone()));
    names.sort_unstable();
    Ok(names)
}
