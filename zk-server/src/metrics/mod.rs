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
mod table;
mod view;

use std::fmt;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

use crate::stats::{Distribution, KeyedDistributions, ServerStats};

pub(crate) use exporter::{listen, serve};
pub(crate) use mntr::mntr_values;
pub(crate) use process::{container_and_machine_bytes, unused_memory_bytes};
pub(crate) use view::MetricsSnapshot;

/// One row of the table.
pub(crate) struct Metric {
    name: &'static str,
    reader: MetricReader,
    /// The meaning, with the unit.
    help: &'static str,
}

/// The type of a metric, and how to read its value.
enum MetricReader {
    /// Grows until `srst` or a restart.
    Counter(fn(&MetricsSnapshot<'_>) -> MetricValue),
    /// A value at the moment. `None` while the server has none, for example without a leader.
    Gauge(fn(&MetricsSnapshot<'_>) -> Option<MetricValue>),
    /// A counter for each value of a label.
    LabelledCounters(
        &'static str,
        fn(&MetricsSnapshot<'_>) -> Vec<(String, MetricValue)>,
    ),
    /// A gauge for each value of a label.
    LabelledGauges(
        &'static str,
        fn(&MetricsSnapshot<'_>) -> Vec<(String, MetricValue)>,
    ),
    /// The count, sum and median of many values.
    Summary(fn(&ServerStats) -> &Distribution),
    /// The same with more percentiles.
    Percentiles(fn(&ServerStats) -> &Distribution),
    /// A summary for each value of the label `key`.
    KeyedSummary(fn(&ServerStats) -> &KeyedDistributions),
    /// The same with more percentiles.
    KeyedPercentiles(fn(&ServerStats) -> &KeyedDistributions),
}

/// Constructors of rows.
impl Metric {
    const fn counter(
        name: &'static str,
        read: fn(&MetricsSnapshot<'_>) -> MetricValue,
        help: &'static str,
    ) -> Self {
        let reader = MetricReader::Counter(read);
        Self { name, reader, help }
    }

    const fn gauge(
        name: &'static str,
        read: fn(&MetricsSnapshot<'_>) -> Option<MetricValue>,
        help: &'static str,
    ) -> Self {
        let reader = MetricReader::Gauge(read);
        Self { name, reader, help }
    }

    const fn summary(
        name: &'static str,
        read: fn(&ServerStats) -> &Distribution,
        help: &'static str,
    ) -> Self {
        let reader = MetricReader::Summary(read);
        Self { name, reader, help }
    }

    const fn percentiles(
        name: &'static str,
        read: fn(&ServerStats) -> &Distribution,
        help: &'static str,
    ) -> Self {
        let reader = MetricReader::Percentiles(read);
        Self { name, reader, help }
    }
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
