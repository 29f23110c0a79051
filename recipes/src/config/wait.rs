//! Follows the [reports](super::report) of the instances for a publisher. A [`ReportTally`]
//! judges them.

use std::time::Duration;

use futures::StreamExt;
use futures::future::try_join_all;
use tokio::time::{Instant, sleep_until, timeout_at};
use zk_client::Stat;

use super::own_write::{OwnWrite, WriteKind};
use super::report::{
    Report, list_reports, read_config_reports, read_report_nodes, read_reports, select_report_names,
};
use super::reporter::exit_log_of;
use super::roster::find_canaries;
use super::tally::{ReportTally, WaitTarget};
use super::{CACHE_SCOPE, ConfigStore, InstanceReport, RevisionId, RolloutError};
use crate::cache::Change;
use crate::cache::znode_cache::{CacheOptions, CacheScope, Snapshot, ZnodeCache};
use crate::error::{Error, Result};
use crate::layout::child_path;
use crate::layout::config::{CONFIG_REPORTS, FormerRejection, StagedValue};
use crate::support::arguments::{DURATION_MAX, check_path};
use crate::support::attempts::while_connected;
use crate::support::clock::now;
use crate::support::stale_reads::sync_unless_read_only;

/// An instance can report only after the path exists. So the first report of a new configuration
/// does not show that all instances have reported, and they get this time to appear.
pub(super) const FIRST_REPORTS_DELAY: Duration = Duration::from_secs(1);

/// The time in which a promotion expects the canaries to apply the value. It exceeds the default
/// session timeout, so a canary that has crashed is named as lost.
const CANARY_TIMEOUT: Duration = Duration::from_secs(30);

impl<T, C> ConfigStore<T, C> {
    /// Reads the reports of the instances, ordered by name.
    ///
    /// # Errors
    /// [`Error::Client`] if a server refuses a request.
    pub async fn instances(&self) -> Result<Vec<InstanceReport>> {
        check_path(&self.path)?;
        sync_unless_read_only(&self.zk, &self.path).await?;
        Ok(read_config_reports(&self.zk, &self.path).await?)
    }

    /// Waits until each [reporting](crate::Config#reports) instance has confirmed the value that
    /// this store has last published or staged. Returns their reports. The wait lasts at most for
    /// `timeout` plus the store's [`min_ready`](super::ConfigStoreOptions::min_ready).
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use zk_recipes::{config::*, *};
    /// # zk_testkit::run_example(async |zk, _| {
    /// let options = ConfigOptions::default().report_as("web-1");
    /// let limit = Config::<u32>::with_options(&zk, "/limit", options);
    ///
    /// let store = ConfigStore::new(&zk, "/limit");
    /// store.publish(&100).await?;
    /// let instances = store.wait_for_instances(Duration::from_secs(30)).await?;
    /// assert_eq!((instances.len(), limit.current()), (1, Some(100.into())));
    /// # Ok(()) });
    /// ```
    ///
    /// - Each instance that was reporting at the write counts, and each that the wait sees. If its
    ///   report vanishes without an orderly exit, the wait fails. The report of a killed instance
    ///   stays until its session expires, even if the instance was killed before the write.
    /// - For a staged value, the instances that are no canaries must only have seen it.
    /// - An instance of version 0.2.0 must only use the value. Its report is
    ///   [not confirmed](InstanceReport::is_confirmed).
    /// - While instances keep starting, the wait ends without the newest of them.
    /// - An instance can report only once the path exists. So a wait for a new path lasts at least
    ///   a second. To count the instances from before the first publication, create the path
    ///   without data a second earlier. A first staged value does that by itself.
    /// - A store that has written nothing, such as a new clone, waits for the current value, and
    ///   for the instances that report now.
    ///
    /// # Errors
    /// [`Error::Rollout`] as soon as an instance rejects the value or is lost, and for the other
    /// causes in [`RolloutError`]. [`Error::NotConnected`] if the client has no connection when the
    /// time is over. [`Error::Client`] if a server refuses a request.
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn wait_for_instances(&self, timeout: Duration) -> Result<Vec<InstanceReport>> {
        let deadline = now() + timeout.min(DURATION_MAX) + self.note.min_ready();
        let own_write = self.last_write();
        let begin = || self.begin_wait(own_write.as_ref());
        let (tally, earliest_end) = match timeout_at(deadline, begin()).await {
            Ok(begun) => begun?,
            Err(_) => while_connected(&self.zk, begin()).await?,
        };
        self.finish_wait(tally, earliest_end, deadline).await
    }

    /// Waits until the canaries of this staged value have confirmed it. If any instance reports,
    /// there must be a canary.
    pub(super) async fn wait_for_canaries(
        &self,
        id: RevisionId,
        stat: &Stat,
        staged: StagedValue,
    ) -> Result<()> {
        let roster = self.read_roster(stat).await?;
        let had_reports = !roster.is_empty();
        let canaries = find_canaries(&roster, &staged, stat);
        if let Some(FormerRejection { instance, reason }) = roster.former_rejection {
            return Err(RolloutError::Rejected { instance, reason }.into());
        }
        let min_ready = staged.note.min_ready();
        let target = WaitTarget {
            id,
            staged: Some((staged, stat.czxid)),
            min_ready,
            counts_only_canaries: true,
        };
        let deadline = now() + CANARY_TIMEOUT + min_ready;
        let tally = ReportTally::new(target, canaries);
        match self.finish_wait(tally, now(), deadline).await {
            Err(Error::Rollout(RolloutError::NoReports)) if !had_reports => Ok(()),
            waited => waited.map(drop),
        }
    }

    /// Returns the tally for the newest write, and the time before which the wait cannot succeed.
    async fn begin_wait(&self, own_write: Option<&OwnWrite>) -> Result<(ReportTally, Instant)> {
        let nodes = self.read_for_write().await?;
        let staged = nodes.decode_staged();
        if own_write.is_some_and(|write| !write.is_newest(&nodes)) {
            return Err(RolloutError::Superseded.into());
        }
        let min_ready = match (&staged, own_write.map(|write| &write.kind)) {
            (Some((staged, _)), _) => staged.note.min_ready(),
            (None, Some(WriteKind::Published { min_ready, .. })) => *min_ready,
            // The instances read the time from the note of the revision.
            (None, _) => Duration::ZERO,
        };

        let value = nodes.value.as_ref().map(|node| &node.stat);
        let newest = staged.as_ref().map(|(_, stat)| stat).or(value);
        let ages = newest.zip(value);
        let path_age_ms = ages.map_or(0, |(newest, value)| newest.mtime.abs_diff(value.ctime));
        let delay = FIRST_REPORTS_DELAY.saturating_sub(Duration::from_millis(path_age_ms));

        let target = WaitTarget {
            id: nodes.revision_id(),
            staged: staged.map(|(value, stat)| (value, stat.czxid)),
            min_ready,
            counts_only_canaries: false,
        };
        let roster = own_write.map(|write| write.roster.clone());
        Ok((
            ReportTally::new(target, roster.unwrap_or_default()),
            now() + delay,
        ))
    }

    async fn finish_wait(
        &self,
        mut tally: ReportTally,
        earliest_end: Instant,
        deadline: Instant,
    ) -> Result<Vec<InstanceReport>> {
        let id = tally.target.id;
        let follow = async {
            tokio::select! {
                biased;
                result = self.follow_reports(&mut tally, earliest_end) => result,
                error = self.wait_for_next_write(id) => Err(error),
            }
        };
        if let Ok(result) = timeout_at(deadline, follow).await {
            return result;
        }

        // The cache may be behind, so read the reports once more.
        let check_once = async {
            if self.read_for_write().await?.revision_id() != id {
                return Err(RolloutError::Superseded.into());
            }
            tally.replace_reports(read_reports(&self.zk, &self.path).await?);
            self.check_failures(&mut tally).await?;
            Ok(tally.conclude()?)
        };
        while_connected(&self.zk, check_once).await
    }

    async fn follow_reports(
        &self,
        tally: &mut ReportTally,
        earliest_end: Instant,
    ) -> Result<Vec<InstanceReport>> {
        let directory = child_path(&self.path, CONFIG_REPORTS);
        let mut cache = self.start_cache(directory, CacheScope::Children);
        let mut old = Snapshot::default();
        loop {
            let snapshot = cache.wait_until_synced().await?;
            let mut changes = snapshot.changes_since(&old);
            while let Some(change) = changes.next().await {
                apply_change(tally, &change);
            }
            old = snapshot;

            self.check_failures(tally).await?;
            let is_early = now() < earliest_end;
            if tally.is_ready() && !is_early {
                // Unlike the cache, a listing also has the reports that this client may not read.
                let listed = list_reports(&self.zk, &self.path).await?;
                let has_newcomers = tally.admit(select_report_names(listed));
                if has_newcomers {
                    continue;
                }
                if tally.can_conclude() {
                    return Ok(tally.conclude()?);
                }
            }
            tokio::select! {
                biased;
                changed = cache.states.changed() => changed.map_err(|_| Error::Stopped)?,
                () = sleep_until(earliest_end), if is_early => {}
            }
        }
    }

    /// Fails if an instance rejects the value or is lost. A report that the cache lacks may also be
    /// unreadable, very new or foreign, so this reads it.
    async fn check_failures(&self, tally: &mut ReportTally) -> Result<()> {
        tally.check_rejections()?;
        let mut missing = tally.find_missing();
        let present = read_report_nodes(&self.zk, &self.path, &missing).await?;
        missing.retain(|node_name| !present.contains_key(node_name));
        for (node_name, report) in present {
            match report {
                Some(report) if report.is_readable => {}
                Some(unreadable) => tally.insert(node_name, unreadable),
                None => tally.ignore_foreign(node_name),
            }
        }

        let reads = missing.iter().map(|node_name| self.has_left(node_name));
        let exits = try_join_all(Vec::from_iter(reads)).await?;
        let mut lost = Vec::new();
        for (node_name, has_left) in missing.into_iter().zip(exits) {
            match has_left {
                true => tally.excuse(&node_name),
                false => lost.push(node_name),
            }
        }
        match lost[..] {
            [] => Ok(()),
            _ => Err(tally.describe_loss(&lost).into()),
        }
    }

    /// The name of a report is unique, so any exit with this name is that of its instance.
    async fn has_left(&self, node_name: &str) -> Result<bool> {
        let log = exit_log_of(&self.path, node_name);
        Ok(!log.read_exits(&self.zk).await?.is_empty())
    }

    /// Returns the error for a wait whose value is no longer the newest one.
    async fn wait_for_next_write(&self, id: RevisionId) -> Error {
        let cache = self.start_cache(self.path.clone(), CACHE_SCOPE);
        let find_write = |snapshot: &Snapshot| {
            (RevisionId::from_snapshot(snapshot, &self.path) != id).then_some(())
        };
        match cache.wait_for(find_write).await {
            Ok(()) => RolloutError::Superseded.into(),
            Err(error) => error,
        }
    }

    fn start_cache(&self, root: String, scope: CacheScope) -> ZnodeCache {
        ZnodeCache::start(&self.zk, root, scope, CacheOptions::default())
    }
}

fn apply_change(tally: &mut ReportTally, change: &Change) {
    match change {
        Change::Created(node) | Change::Changed { new: node, .. } => {
            match Report::parse(node.name(), node.data(), node.stat()) {
                Some(report) => tally.insert(node.name().to_owned(), report),
                None => tally.remove(node.name()),
            }
        }
        Change::Deleted(node) => tally.remove(node.name()),
        Change::Synced { .. } => {}
    }
}
