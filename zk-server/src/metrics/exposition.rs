//! Metrics in Prometheus's text format, version 0.0.4.
//!
//! A summary has the quantiles of the last ten minutes, as in Apache's server (`PrometheusSummary`,
//! 3.9.5). Each summary with several quantiles also has a histogram, because only histograms can be
//! added up over servers. Its name ends with `_histogram`.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use prometheus::TextEncoder;
use prometheus::proto::{
    Bucket, Counter, Gauge, Histogram, LabelPair, Metric as Sample, MetricFamily, MetricType,
    Quantile, Summary,
};

use super::{Metric, MetricKind, MetricSample, MetricValue, MetricsSnapshot, table};
use crate::stats::{BucketCounts, CountSumMinMax};

/// The quantiles of a summary, in thousandths.
const MEDIAN: &[u64] = &[500];
const QUANTILES: &[u64] = &[500, 900, 990];
/// The upper bounds of histograms are the powers of two up to this one, about 65 s.
const BUCKET_EXPONENT_MAX: u32 = 16;
/// Quantiles are calculated from the values of at least this time.
const QUANTILE_WINDOW: Duration = Duration::from_mins(10);
/// The time between two points at which the window can begin.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(60);

/// Writes the metrics of a server, each time with the values that came since the last time.
pub(super) struct PrometheusRenderer {
    exports_process_metrics: bool,
    /// Earlier counts of all summaries. The window begins with the first.
    checkpoints: VecDeque<WindowCheckpoint>,
}

#[derive(Default)]
struct WindowCheckpoint {
    taken_at: Duration,
    counts: CountsByMetric,
}

/// The counts of all summaries, by name and key.
type CountsByMetric = BTreeMap<(&'static str, Option<String>), BucketCounts>;

impl PrometheusRenderer {
    /// With `exports_process_metrics`, metrics of the process are included.
    pub(super) fn new(exports_process_metrics: bool) -> Self {
        Self {
            exports_process_metrics,
            // Nothing was counted at the start.
            checkpoints: VecDeque::from([WindowCheckpoint::default()]),
        }
    }

    /// All metrics that have a value, `now` after the start of the server.
    pub(super) fn render(&mut self, view: &MetricsSnapshot<'_>, now: Duration) -> String {
        while self
            .checkpoints
            .get(1)
            .is_some_and(|next| now - next.taken_at >= QUANTILE_WINDOW)
        {
            self.checkpoints.pop_front();
        }
        let process = self
            .exports_process_metrics
            .then_some(table::process::METRICS);
        let mut counts = BTreeMap::new();
        let mut families = Vec::new();
        for metric in table::metrics().chain(process.into_iter().flatten()) {
            families.extend(self.to_families(metric, view, &mut counts));
        }
        if self
            .checkpoints
            .back()
            .is_none_or(|last| now - last.taken_at >= CHECKPOINT_INTERVAL)
        {
            self.checkpoints.push_back(WindowCheckpoint {
                taken_at: now,
                counts,
            });
        }
        families.retain(|family| !family.get_metric().is_empty());
        let text = TextEncoder::new().encode_to_string(&families);
        text.expect("each family has a name and a sample")
    }

    /// The family of a metric, and that of its histograms. Both can be empty.
    fn to_families(
        &self,
        metric: &'static Metric,
        view: &MetricsSnapshot<'_>,
        all_counts: &mut CountsByMetric,
    ) -> [MetricFamily; 2] {
        let (name, help) = (metric.name, metric.help);
        let (kind, quantiles) = match metric.kind {
            MetricKind::Counter => (MetricType::COUNTER, &[][..]),
            MetricKind::Gauge => (MetricType::GAUGE, &[][..]),
            MetricKind::Summary => (MetricType::SUMMARY, MEDIAN),
            MetricKind::Percentiles => (MetricType::SUMMARY, QUANTILES),
        };
        let (mut samples, mut histograms) = (Vec::new(), Vec::new());
        metric.visit_samples(view, |key, sample| {
            let label = metric.label().zip(key);
            let sample = match sample {
                MetricSample::Value(value) if kind == MetricType::COUNTER => counter_sample(value),
                MetricSample::Value(value) => gauge_sample(value),
                MetricSample::Distribution(distribution) => {
                    let (totals, counts) = (distribution.totals(), distribution.counts());
                    let id = (name, key.map(str::to_owned));
                    let earlier = self
                        .checkpoints
                        .front()
                        .and_then(|checkpoint| checkpoint.counts.get(&id));
                    let recent =
                        earlier.map_or_else(|| counts.clone(), |earlier| counts.since(earlier));
                    if metric.kind == MetricKind::Percentiles {
                        histograms.push(with_label(histogram_sample(&totals, &counts), label));
                    }
                    all_counts.insert(id, counts);
                    summary_sample(&totals, &recent, quantiles)
                }
            };
            samples.push(with_label(sample, label));
        });
        let histogram_name = format!("{name}_histogram");
        [
            metric_family(name, help, kind, samples),
            metric_family(&histogram_name, help, MetricType::HISTOGRAM, histograms),
        ]
    }
}

fn metric_family(name: &str, help: &str, kind: MetricType, samples: Vec<Sample>) -> MetricFamily {
    let mut family = MetricFamily::default();
    family.set_name(name.to_owned());
    family.set_help(help.to_owned());
    family.set_field_type(kind);
    family.set_metric(samples);
    family
}

fn counter_sample(value: MetricValue) -> Sample {
    let (mut counter_sample, mut sample) = (Counter::default(), Sample::default());
    counter_sample.set_value(value.as_f64());
    sample.set_counter(counter_sample);
    sample
}

fn gauge_sample(value: MetricValue) -> Sample {
    let mut gauge_sample = Gauge::default();
    gauge_sample.set_value(value.as_f64());
    Sample::from_gauge(gauge_sample)
}

fn with_label(mut sample: Sample, label: Option<(&str, &str)>) -> Sample {
    if let Some((name, value)) = label {
        let mut pair = LabelPair::default();
        pair.set_name(name.to_owned());
        pair.set_value(value.to_owned());
        sample.set_label(vec![pair]);
    }
    sample
}

#[expect(clippy::cast_precision_loss, reason = "Prometheus has only floats")]
fn summary_sample(totals: &CountSumMinMax, recent: &BucketCounts, quantiles: &[u64]) -> Sample {
    let quantile = |&permille: &u64| {
        let mut quantile = Quantile::default();
        let value = recent
            .percentile(permille)
            .map(|value| value.min(totals.max()));
        quantile.set_quantile(permille as f64 / 1000.0);
        quantile.set_value(value.map_or(f64::NAN, |value| value as f64));
        quantile
    };
    let (mut summary, mut sample) = (Summary::default(), Sample::default());
    summary.set_quantile(quantiles.iter().map(quantile).collect());
    summary.set_sample_count(totals.count);
    summary.set_sample_sum(totals.sum as f64);
    sample.set_summary(summary);
    sample
}

/// Times are cut to whole milliseconds, so a bucket contains the times below its bound.
#[expect(clippy::cast_precision_loss, reason = "Prometheus has only floats")]
fn histogram_sample(totals: &CountSumMinMax, counts: &BucketCounts) -> Sample {
    let bucket = |exponent| {
        let bound = 1_u64 << exponent;
        let mut bucket = Bucket::default();
        bucket.set_upper_bound(bound as f64);
        bucket.set_cumulative_count(counts.count_below(bound));
        bucket
    };
    let (mut histogram, mut sample) = (Histogram::default(), Sample::default());
    histogram.set_bucket((0..=BUCKET_EXPONENT_MAX).map(bucket).collect());
    histogram.set_sample_count(counts.total());
    histogram.set_sample_sum(totals.sum as f64);
    sample.set_histogram(histogram);
    sample
}
