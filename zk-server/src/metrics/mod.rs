//! All metrics of a server, in one table.
//!
//! ```text
//! stats, core, /proc ──> view ──> table ─┬─> mntr
//!                                        └─> exposition ──> exporter ──> /metrics
//! ```
//!
//! Names, types and units are Apache's, so that existing dashboards and alerts keep working
//! (`ServerMetrics`, `ZooKeeperServer.registerMetrics` and `QuorumPeer`, 3.9.5). This module does
//! not count anything: the values come from [`stats`](crate::stats) and from the core.

#[cfg(test)]
mod document;
mod exporter;
mod exposition;
mod mntr;
mod process;
pub(crate) mod recent;
mod table;
mod view;

use std::fmt;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

use zk_server_core::CoreCounters;

use crate::stats::{Distribution, KeyedDistributions, ServerStats};

pub(crate) use exporter::{listen, serve};
pub(crate) use mntr::mntr_values;
pub(crate) use process::{resident_bytes, unused_memory_bytes};
pub(crate) use view::MetricsSnapshot;
use view::QuotaTotals;

/// One row of the table.
pub(crate) struct Metric {
    name: &'static str,
    kind: MetricKind,
    source: MetricSource,
    /// The meaning, with the unit.
    help: &'static str,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum MetricKind {
    /// Grows until `srst` or a restart.
    Counter,
    /// A value at the moment.
    Gauge,
    /// The count, sum and median of many values.
    Summary,
    /// The same with more percentiles.
    Percentiles,
}

/// Where the value of a metric comes from.
#[derive(Clone, Copy)]
enum MetricSource {
    Counter(fn(&ServerStats) -> &AtomicU64),
    CoreCounter(fn(&CoreCounters) -> u64),
    /// `None` while the server has no value, for example without a leader.
    Computed(fn(&MetricsSnapshot<'_>) -> Option<MetricValue>),
    /// A value for each value of a label.
    Labelled(
        &'static str,
        fn(&MetricsSnapshot<'_>) -> Vec<(String, MetricValue)>,
    ),
    /// A sum over the quotas of each namespace.
    Quotas(fn(&QuotaTotals) -> i64),
    Distribution(fn(&ServerStats) -> &Distribution),
    Keyed(fn(&ServerStats) -> &KeyedDistributions),
}

/// The value of a metric for one value of its label.
#[derive(Clone, Copy)]
enum MetricSample<'a> {
    Value(MetricValue),
    Distribution(&'a Distribution),
}

impl Metric {
    const fn help(mut self, help: &'static str) -> Self {
        self.help = help;
        self
    }

    /// The name of the label, if the metric has one.
    const fn label(&self) -> Option<&'static str> {
        match self.source {
            MetricSource::Labelled(label, _) => Some(label),
            MetricSource::Quotas(_) | MetricSource::Keyed(_) => Some("key"),
            _ => None,
        }
    }

    /// Whether the label has the names of top-level znodes, or the addresses of clients.
    fn has_names(&self) -> bool {
        self.name.ends_with("_per_namespace") || self.label() == Some("address")
    }

    /// Passes each sample to `visit`, with the value of its label.
    fn visit_samples(
        &self,
        view: &MetricsSnapshot<'_>,
        mut visit: impl FnMut(Option<&str>, MetricSample<'_>),
    ) {
        use MetricSample::{Distribution, Value};
        if self.has_names() && !view.shows_names {
            return;
        }
        match self.source {
            MetricSource::Counter(read) => visit(None, Value(read(view.stats).into())),
            MetricSource::CoreCounter(read) => {
                visit(None, Value(view.counter_since_reset(read).into()))
            }
            MetricSource::Computed(read) => {
                if let Some(value) = read(view) {
                    visit(None, Value(value));
                }
            }
            MetricSource::Labelled(_, read) => {
                for (key, value) in read(view) {
                    visit(Some(&key), Value(value));
                }
            }
            MetricSource::Quotas(read) => {
                for (key, totals) in view.serving.iter().flat_map(|core| &core.quotas) {
                    visit(Some(key), Value(read(totals).into()));
                }
            }
            MetricSource::Distribution(read) => visit(None, Distribution(read(view.stats))),
            MetricSource::Keyed(read) => {
                for (key, distribution) in read(view.stats).all() {
                    visit(Some(&key), Distribution(&distribution));
                }
            }
        }
    }
}

/// Resets the values that `srst` resets. Values that describe the current state remain.
pub(crate) fn reset(stats: &ServerStats) {
    for metric in table::metrics() {
        match metric.source {
            MetricSource::Counter(read) => read(stats).store(0, Relaxed),
            MetricSource::Distribution(read) => read(stats).reset(),
            MetricSource::Keyed(read) => read(stats).reset(),
            _ => {}
        }
    }
    // No row of the table has these values as its counter.
    stats.packets_received.store(0, Relaxed);
    stats.packets_sent.store(0, Relaxed);
    stats.log.slow_flushes.store(0, Relaxed);
    stats.startup.digest_mismatches.store(0, Relaxed);
    stats.response_sizes.reset();
}

/// A value, which `mntr` prints as Java does.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum MetricValue {
    /// A count, a size or a time in whole units.
    Int(i64),
    /// A mean or a fraction.
    Float(f64),
}

impl MetricValue {
    #[expect(clippy::cast_precision_loss, reason = "Prometheus has only floats")]
    const fn as_f64(self) -> f64 {
        match self {
            Self::Int(value) => value as f64,
            Self::Float(value) => value,
        }
    }
}

impl From<i64> for MetricValue {
    fn from(value: i64) -> Self {
        Self::Int(value)
    }
}

impl From<u64> for MetricValue {
    fn from(value: u64) -> Self {
        Self::Int(i64::try_from(value).unwrap_or(i64::MAX))
    }
}

impl From<usize> for MetricValue {
    fn from(value: usize) -> Self {
        Self::Int(i64::try_from(value).unwrap_or(i64::MAX))
    }
}

impl From<&AtomicU64> for MetricValue {
    fn from(value: &AtomicU64) -> Self {
        value.load(Relaxed).into()
    }
}

impl From<&AtomicI64> for MetricValue {
    fn from(value: &AtomicI64) -> Self {
        value.load(Relaxed).into()
    }
}

impl From<f64> for MetricValue {
    fn from(value: f64) -> Self {
        Self::Float(value)
    }
}

impl fmt::Display for MetricValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Int(value) => write!(f, "{value}"),
            Self::Float(value) => write!(f, "{value:?}"),
        }
    }
}
