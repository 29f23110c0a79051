//! Shows a publisher which value the instances use, from their [reports](super::report).

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::StreamExt;
use tokio::time::{Instant, sleep_until, timeout_at};
use zk_client::__private::Escaped;
use zk_client::{Decoder, Node};

use super::report::{Report, Reports, read_config_reports, read_reports, to_instance_reports};
use super::store::OwnWrite;
use super::{CACHE_SCOPE, ConfigStore, InstanceReport, RevisionId};
use crate::cache::Change;
use crate::cache::znode_cache::{CacheOptions, CacheScope, Snapshot, ZnodeCache};
use crate::error::{Error, Result};
use crate::layout::child_path;
use crate::layout::config::{CONFIG_REPORTS, StagedValue, is_staged_value};
use crate::support::arguments::{DURATION_MAX, check_path};
use crate::support::attempts::while_connected;
use crate::support::clock::{from_unix_ms, now};
use crate::support::stale_reads::{read_after_sync, sync_unless_read_only};

/// An instance can report only after the path exists. So the first report of a new configuration
/// does not show that all instances have reported, and they get this time to appear.
const FIRST_REPORTS_DELAY: Duration = Duration::from_secs(1);

/// The number of instances that the text of an error names.
const NAMED_INSTANCES_MAX: usize = 10;

/// A value that a share of the instances tries.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct StagedRevision<T> {
    /// The share of the instances that use the value, from 0 to 1.
    pub share: f64,
    /// When the value or its share was last written, according to the leader's clock.
    pub time: SystemTime,
    /// The staged bytes.
    pub data: Bytes,
    /// The value, or [`Error::Codec`] if it has another type.
    pub value: Result<T>,
}

/// Why [`ConfigStore::wait_for_instances`] has failed. The value stays published or staged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RolloutError {
    /// An instance cannot decode the value, or its check rejects it.
    #[error(
        "the instance {} rejects the value: {}",
        Escaped(instance),
        Escaped(reason)
    )]
    #[non_exhaustive]
    Rejected {
        /// The name of the instance.
        instance: String,
        /// The error of its decoder or its check.
        reason: String,
    },
    /// Some instances have not reported on the value in time.
    #[error(
        "{reported} of {} instances have reported on the value; missing: {}",
        reported + pending.len(),
        join_names(pending)
    )]
    #[non_exhaustive]
    TimedOut {
        /// The number of instances that have reported on the value.
        reported: usize,
        /// The names of the other instances.
        pending: Vec<String>,
    },
    /// No instance has a report.
    #[error("no instance has reported; each needs the option report_as, and may need permissions")]
    NoReports,
    /// The share of the staged value includes none of the reporting instances.
    #[error("none of the {reported} instances that have reported is in the share; raise the share")]
    #[non_exhaustive]
    NoCanary {
        /// The number of instances that have reported.
        reported: usize,
    },
    /// Another client has published, staged or withdrawn a value since.
    #[error("another client has changed the configuration meanwhile")]
    Superseded,
}

impl<T, C> ConfigStore<T, C> {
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
        let Ok(StagedValue { share, data }) = StagedValue::from_node(&node.data, &node.stat) else {
            return Ok(None);
        };
        Ok(Some(StagedRevision {
            share,
            time: from_unix_ms(node.stat.mtime),
            value: self.codec.decode(&data).map_err(Into::into),
            data,
        }))
    }

    /// Reads the reports of the instances, ordered by name.
    ///
    /// # Errors
    /// [`Error::Client`] if a server refuses a request.
    pub async fn instances(&self) -> Result<Vec<InstanceReport>> {
        check_path(&self.path)?;
        sync_unless_read_only(&self.zk, &self.path).await?;
        Ok(read_config_reports(&self.zk, &self.path).await?)
    }

    /// Waits until each [reporting](crate::Config#reports) instance uses the value that this store
    /// has last published or staged. Returns their reports. A store that has written nothing, such
    /// as a new clone, waits for the current value.
    ///
    /// For a staged value, the instances outside of its share must only have seen it. A killed
    /// instance counts until its session expires. After the first value of a path, the wait lasts
    /// at least a second, because the instances could not report before.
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
    /// # Errors
    /// [`Error::Rollout`] as soon as an instance rejects the value, and for the other causes in
    /// [`RolloutError`]. [`Error::NotConnected`] if the client has no connection when the time is
    /// over. [`Error::Client`] if a server refuses a request.
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn wait_for_instances(&self, timeout: Duration) -> Result<Vec<InstanceReport>> {
        let deadline = now() + timeout.min(DURATION_MAX);
        let own_write = self.last_write();
        let follow = async {
            let target = self.read_target(own_write.as_ref()).await?;
            tokio::select! {
                biased;
                result = self.follow_reports(&target) => result,
                error = self.wait_for_next_write(target.id) => Err(error),
            }
        };
        if let Ok(result) = timeout_at(deadline, follow).await {
            return result;
        }

        // A cache omits the reports that it may not read, so read them once more for their names.
        let check_once = async {
            let target = self.read_target(own_write.as_ref()).await?;
            let reports = read_reports(&self.zk, &self.path).await?;
            target.check_rejections(&reports)?;
            Ok(target.conclude(&reports)?)
        };
        while_connected(&self.zk, check_once).await
    }

    async fn read_target(&self, own_write: Option<&OwnWrite>) -> Result<Target> {
        let read_value = || self.zk.get(&*self.path).optional();
        let read_staged = || self.zk.get(self.staged_path()).optional();
        let (value, staged, _) = self.read_for_write(read_value, read_staged).await?;
        let staged = staged.filter(|node| is_staged_value(&node.data, &node.stat));
        let has_data = |node: &Option<Node>, data| node.as_ref().map(|node| &node.data) == data;
        let is_own = match own_write {
            None => true,
            Some(OwnWrite::Published(data)) => has_data(&value, Some(data)) && staged.is_none(),
            Some(OwnWrite::Staged(record)) => has_data(&staged, Some(record)),
            Some(OwnWrite::Withdrawn) => staged.is_none(),
        };
        if !is_own {
            return Err(RolloutError::Superseded.into());
        }
        Ok(Target::new(value.as_ref(), staged.as_ref()))
    }

    async fn follow_reports(&self, target: &Target) -> Result<Vec<InstanceReport>> {
        let directory = child_path(&self.path, CONFIG_REPORTS);
        let mut cache = self.start_cache(directory, CacheScope::Children);
        let mut reports = Reports::new();
        let mut old = Snapshot::default();
        loop {
            let snapshot = cache.wait_until_synced().await?;
            let mut changes = snapshot.changes_since(&old);
            while let Some(change) = changes.next().await {
                apply_change(&mut reports, &change);
            }
            old = snapshot;

            target.check_rejections(&reports)?;
            let is_early = now() < target.earliest_end;
            let is_complete = reports.values().all(|report| report.has_seen(target.id));
            if is_complete && !reports.is_empty() && !is_early && !cache.is_stale() {
                return Ok(target.conclude(&reports)?);
            }
            tokio::select! {
                biased;
                changed = cache.states.changed() => changed.map_err(|_| Error::Stopped)?,
                () = sleep_until(target.earliest_end), if is_early => {}
            }
        }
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

fn apply_change(reports: &mut Reports, change: &Change) {
    match change {
        Change::Created(node) | Change::Changed { new: node, .. } => {
            match Report::parse(node.name(), node.data(), node.stat()) {
                Some(report) => reports.insert(node.name().to_owned(), report),
                None => reports.remove(node.name()),
            };
        }
        Change::Deleted(node) => {
            reports.remove(node.name());
        }
        Change::Synced { .. } => {}
    }
}

/// The write for which a publisher waits.
struct Target {
    id: RevisionId,
    is_staged: bool,
    /// The wait does not succeed before this time.
    earliest_end: Instant,
}

impl Target {
    fn new(value: Option<&Node>, staged: Option<&Node>) -> Self {
        let value = value.map(|node| &node.stat);
        let staged = staged.map(|node| &node.stat);
        let has_created_path = value.is_none_or(|value| {
            let is_first_write = value.version <= i32::from(staged.is_none());
            let path_age = staged.unwrap_or(value).mtime.abs_diff(value.ctime);
            is_first_write && Duration::from_millis(path_age) < FIRST_REPORTS_DELAY
        });
        let mut earliest_end = now();
        if has_created_path {
            earliest_end += FIRST_REPORTS_DELAY;
        }
        Self {
            id: RevisionId::from_stats(value, staged),
            is_staged: staged.is_some(),
            earliest_end,
        }
    }

    /// An instance outside of the share may reject the published value. That is no fault of the
    /// staged value, which may be the repair.
    fn check_rejections(&self, reports: &Reports) -> Result<(), RolloutError> {
        for report in reports.values() {
            if let Some(rejection) = &report.record.rejection
                && rejection.is_staged == self.is_staged
                && report.has_seen(self.id)
            {
                return Err(RolloutError::Rejected {
                    instance: report.name.clone(),
                    reason: rejection.reason.clone(),
                });
            }
        }
        Ok(())
    }

    /// The result of a wait that ends with these reports, none of which is a rejection.
    fn conclude(&self, reports: &Reports) -> Result<Vec<InstanceReport>, RolloutError> {
        let instances = to_instance_reports(reports, self.id);
        let pending = instances.iter().filter(|instance| !instance.is_current);
        let pending = Vec::from_iter(pending.map(|instance| instance.name.clone()));
        let reported = instances.len() - pending.len();
        let mut revisions = instances.iter().filter_map(|instance| instance.revision);
        if instances.is_empty() {
            Err(RolloutError::NoReports)
        } else if !pending.is_empty() {
            Err(RolloutError::TimedOut { reported, pending })
        } else if self.is_staged && !revisions.any(|revision| revision.is_staged) {
            Err(RolloutError::NoCanary { reported })
        } else {
            Ok(instances)
        }
    }
}

fn join_names(names: &[String]) -> String {
    let named = names.iter().take(NAMED_INSTANCES_MAX);
    let text = Vec::from_iter(named.map(|name| Escaped(name).to_string())).join(", ");
    match names.len().saturating_sub(NAMED_INSTANCES_MAX) {
        0 => text,
        others => format!("{text} and {others} more"),
    }
}
