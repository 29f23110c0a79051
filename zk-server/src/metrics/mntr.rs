//! Metrics as lines of a name and a number, as Apache's default provider names them
//! (`DefaultMetricsProvider.dump`, 3.9.5).

use super::{MetricKind, MetricSample, MetricValue, MetricsSnapshot, table};
use crate::stats::{CountSumMinMax, Distribution};

/// All values that the server has, without a prefix before their names.
pub(crate) fn mntr_values(view: &MetricsSnapshot<'_>) -> Vec<(String, MetricValue)> {
    let mut lines = Vec::new();
    for metric in table::metrics().chain([&table::process::RESIDENT_MEMORY]) {
        metric.visit_samples(view, |key, sample| {
            let name = metric.name;
            let name = key.map_or_else(|| name.to_owned(), |key| format!("{key}_{name}"));
            match sample {
                MetricSample::Value(value) => lines.push((name, value)),
                MetricSample::Distribution(distribution) => {
                    lines.extend(summary_values(&name, &distribution.totals()));
                    if metric.kind == MetricKind::Percentiles {
                        lines.extend(percentile_values(&name, distribution));
                    }
                }
            }
        });
    }
    lines
}

fn summary_values(name: &str, totals: &CountSumMinMax) -> [(String, MetricValue); 5] {
    [
        ("avg", totals.mean().into()),
        ("min", totals.min().into()),
        ("max", totals.max().into()),
        ("cnt", totals.count.into()),
        ("sum", totals.sum.into()),
    ]
    .map(|(kind, value)| (format!("{kind}_{name}"), value))
}

fn percentile_values(name: &str, distribution: &Distribution) -> [(String, MetricValue); 4] {
    let [p50, p95, p99, p999] = distribution.percentiles([500, 950, 990, 999]);
    [("p50", p50), ("p95", p95), ("p99", p99), ("p999", p999)]
        .map(|(kind, value)| (format!("{kind}_{name}"), value.into()))
}
