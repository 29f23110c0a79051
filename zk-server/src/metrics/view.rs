//! The state of one server at one moment.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;

use zk_proto::ServerId;
use zk_server_core::tree::Tree;
use zk_server_core::{Core, CoreCounters, LearnerStatus};

use super::MetricValue;
use super::process::ProcessStats;
use crate::context::ServerContext;
use crate::four_letter::{CoreStats, ServerMode};
use crate::monitoring::disk::DirectoryVolumes;
use crate::monitoring::quota_log::{namespace, namespace_entry};
use crate::stats::{ServerStats, SizeStats, to_millis};

/// The number of subtrees whose size is a metric.
const SUBTREES_MAX: usize = 5;
/// Znodes that are searched for quotas, and for the largest subtrees.
const VISITED_NODES_MAX: usize = 10_000;

/// The state from which all metrics of one server are read.
pub(crate) struct MetricsSnapshot<'a> {
    pub(super) server: &'a ServerContext,
    pub(super) stats: &'a ServerStats,
    pub(super) process: ProcessStats,
    pub(super) volumes: DirectoryVolumes,
    counters: CoreCounters,
    /// The counters of the core at the last `srst`.
    counters_at_reset: CoreCounters,
    /// `None` while the server serves no clients.
    pub(crate) serving: Option<ServingStats>,
    /// Only `/metrics` fills this. In `mntr`, each address would be the name of a metric.
    pub(super) busiest_addresses: Vec<(IpAddr, u64)>,
    pub(super) shows_names: bool,
}

/// The state that exists only while the server serves clients.
pub(crate) struct ServingStats {
    pub(crate) core: CoreStats,
    pub(super) quotas: BTreeMap<String, QuotaTotals>,
    largest_subtrees: BTreeMap<String, u64>,
    /// The members that vote. `None` on a server that runs alone.
    voters: Option<BTreeSet<ServerId>>,
}

/// Sums over the quotas of one namespace, which is the first name of a path (`QuotaMetricsUtils`).
#[derive(Default, Clone, Copy)]
pub(super) struct QuotaTotals {
    pub(super) count_limit: i64,
    pub(super) bytes_limit: i64,
    pub(super) count_usage: i64,
    pub(super) bytes_usage: i64,
}

impl<'a> MetricsSnapshot<'a> {
    /// Reads the state of the server; `None` if it is stopping. Without `shows_names`, the metrics
    /// that name znodes or clients have no samples.
    pub(crate) async fn of(server: &'a ServerContext, shows_names: bool) -> Option<Self> {
        // This can take a second, and the values of the core must not be that old.
        let volumes = server.disk_monitor.measure_volumes().await;
        let query = |core: &Core| {
            let serving = core.is_serving().then(|| ServingStats::of(core));
            (core.counters(), serving)
        };
        let (counters, serving) = server.query_core(query).await?;
        Some(Self {
            server,
            stats: &server.stats,
            process: ProcessStats::read().await,
            volumes,
            counters,
            counters_at_reset: server.counters_at_reset(),
            serving,
            busiest_addresses: Vec::new(),
            shows_names,
        })
    }

    pub(super) fn uptime_ms(&self) -> u64 {
        to_millis(self.server.clock.elapsed())
    }

    /// Failed attempts to authenticate since the start.
    pub(super) const fn auth_failed_count(&self) -> u64 {
        self.counters.auth_failed
    }

    /// A counter of the core since the last `srst`.
    pub(super) fn counter_since_reset(&self, counter: fn(&CoreCounters) -> u64) -> u64 {
        // An `srst` may have come after the core was read.
        counter(&self.counters).saturating_sub(counter(&self.counters_at_reset))
    }

    pub(super) fn digest_mismatches(&self) -> u64 {
        let at_start = self.stats.startup.digest_mismatches.load(Relaxed);
        at_start + self.counter_since_reset(|core| core.digest_mismatches)
    }

    /// A value of a server that serves clients.
    pub(super) fn value_if_serving<T: Into<MetricValue>>(
        &self,
        read: fn(&CoreStats) -> T,
    ) -> Option<MetricValue> {
        Some(read(&self.serving.as_ref()?.core).into())
    }

    /// The number of voting members.
    pub(super) fn voter_count(&self) -> Option<usize> {
        let voters = self.serving.as_ref()?.voters.as_ref()?;
        Some(voters.len())
    }

    /// Counts the servers that follow this leader.
    pub(super) fn count_followers(
        &self,
        is_counted: fn(&LearnerState) -> bool,
    ) -> Option<MetricValue> {
        self.leader_stats()?;
        self.count_learners(is_counted)
    }

    /// Counts the servers that follow this leader, or the observers that follow this follower.
    pub(super) fn count_learners(
        &self,
        is_counted: fn(&LearnerState) -> bool,
    ) -> Option<MetricValue> {
        let serving = self.serving.as_ref()?;
        let learners = match &serving.core.mode {
            ServerMode::Leader { learners, .. } => learners,
            ServerMode::Follower { observers } => observers,
            ServerMode::Observer { .. } | ServerMode::ReadOnly | ServerMode::Standalone => {
                return None;
            }
        };
        let voters = serving.voters.as_ref();
        let learners = learners.iter().map(|&status| LearnerState {
            status,
            is_voter: voters.is_some_and(|voters| voters.contains(&status.server)),
        });
        Some(learners.filter(is_counted).count().into())
    }

    /// The stats of a leader. `None` on other servers.
    pub(super) fn leader_stats(&self) -> Option<LeaderStats<'_>> {
        let quorum = &self.stats.quorum;
        let ServerMode::Leader { pending_syncs, .. } = self.serving.as_ref()?.core.mode else {
            return None;
        };
        Some(LeaderStats {
            pending_syncs,
            uptime_ms: self
                .uptime_ms()
                .saturating_sub(quorum.role_since_ms.load(Relaxed)),
            proposal_sizes: &quorum.proposal_sizes,
        })
    }

    pub(super) fn subtree_bytes(&self) -> Vec<(String, MetricValue)> {
        let sizes = self
            .serving
            .iter()
            .flat_map(|serving| &serving.largest_subtrees);
        sizes
            .map(|(name, &bytes)| (name.clone(), bytes.into()))
            .collect()
    }

    /// The writes that a quota refused, by namespace.
    pub(super) fn quota_refusals(&self) -> Vec<(String, MetricValue)> {
        let counts = self.server.quota_refusals.counts();
        counts
            .iter()
            .map(|(name, &count)| (name.clone(), count.into()))
            .collect()
    }
}

/// The stats of a leader.
pub(super) struct LeaderStats<'a> {
    pub(super) pending_syncs: usize,
    pub(super) uptime_ms: u64,
    pub(super) proposal_sizes: &'a SizeStats,
}

/// A server that follows this one.
pub(super) struct LearnerState {
    pub(super) status: LearnerStatus,
    pub(super) is_voter: bool,
}

impl ServingStats {
    fn of(core: &Core) -> Self {
        let ensemble = core.ensemble_config();
        Self {
            core: CoreStats::of(core),
            quotas: quota_totals(core.tree()),
            largest_subtrees: largest_subtrees(core.tree()),
            voters: ensemble.map(|all| all.participants().map(|(id, _)| id).collect()),
        }
    }
}

fn largest_subtrees(tree: &Tree) -> BTreeMap<String, u64> {
    let mut sizes = BTreeMap::new();
    for (name, bytes) in tree
        .largest_subtrees(VISITED_NODES_MAX)
        .into_iter()
        .take(SUBTREES_MAX)
    {
        *namespace_entry(&mut sizes, namespace(name)) += bytes;
    }
    sizes
}

fn quota_totals(tree: &Tree) -> BTreeMap<String, QuotaTotals> {
    let mut sums: BTreeMap<String, QuotaTotals> = BTreeMap::new();
    for quota in tree.quotas(VISITED_NODES_MAX) {
        let namespace = namespace(&quota.path);
        if namespace.is_empty() {
            continue;
        }
        let (limits, usage) = (quota.limits, quota.usage);
        let limit = |hard, soft| if hard > -1 { hard } else { soft };
        let sums = namespace_entry(&mut sums, namespace);
        let add = |sum: &mut i64, value| *sum = sum.saturating_add(value);
        add(
            &mut sums.count_limit,
            limit(limits.count_hard, limits.count),
        );
        add(
            &mut sums.bytes_limit,
            limit(limits.bytes_hard, limits.bytes),
        );
        add(&mut sums.count_usage, usage.count);
        add(&mut sums.bytes_usage, usage.bytes);
    }
    sums
}
