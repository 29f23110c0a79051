//! The measured values of a run.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};

/// Everything that the report shows.
#[derive(Debug)]
pub(crate) struct BenchmarkResults {
    /// The values by product and key, such as `zk-server standalone.read.per_second`. The value of
    /// a measurement with several runs is their median.
    values: BTreeMap<String, f64>,
    /// The value of each run, by the same keys.
    samples: BTreeMap<String, Vec<f64>>,
    /// The texts by the name of their placeholder in the report.
    pub(crate) texts: BTreeMap<String, String>,
    failures: Vec<String>,
    started_at: Instant,
    name_filter: String,
    /// The product of the measurement in progress.
    product: String,
    /// The product and the name of the measurement in progress.
    key_prefix: String,
}

impl BenchmarkResults {
    pub(crate) fn new(name_filter: Option<String>) -> Self {
        Self {
            values: BTreeMap::new(),
            samples: BTreeMap::new(),
            texts: BTreeMap::new(),
            failures: Vec::new(),
            started_at: Instant::now(),
            name_filter: name_filter.unwrap_or_default(),
            product: String::new(),
            key_prefix: String::new(),
        }
    }

    /// Runs a measurement, unless the filter excludes it. A failure leaves a gap in the report, and
    /// the run continues.
    pub(crate) fn run_measurement(
        &mut self,
        product: &str,
        name: &str,
        measure: impl FnOnce(&mut Self) -> Result<()>,
    ) {
        self.key_prefix = format!("{product} {name}");
        product.clone_into(&mut self.product);
        let mut alternatives = self.name_filter.split(',');
        if alternatives.any(|text| self.key_prefix.contains(text)) {
            self.print_progress("started");
            // The ensemble of the tests reports its errors as panics.
            let result = catch_unwind(AssertUnwindSafe(|| measure(self)));
            self.record_failure(result.unwrap_or_else(|_| Err(anyhow!("panicked"))));
        }
    }

    pub(crate) fn record_failure(&mut self, result: Result<()>) {
        if let Err(error) = result {
            self.print_progress(&format!("FAILED: {error:#}"));
            self.failures.push(format!("{}: {error}", self.key_prefix));
        }
    }

    pub(crate) fn ensure_no_failures(&self) -> Result<()> {
        let failures = self.failures.join("\n");
        ensure!(failures.is_empty(), "the report has gaps:\n{failures}");
        Ok(())
    }

    pub(crate) fn record_value(&mut self, key: &str, value: f64) {
        self.print_progress(&format!("{key} = {}", format_number(value)));
        let key = format!("{}.{key}", self.key_prefix);
        let samples = self.samples.entry(key.clone()).or_default();
        samples.push(value);
        samples.sort_by(f64::total_cmp);
        let median = samples.get(samples.len() / 2).copied();
        self.values.insert(key, median.unwrap_or(value));
    }

    pub(crate) fn record_text(&mut self, key: &str, text: String) {
        self.print_progress(&format!("{key} = {text}"));
        let key = format!("{}.{key}", self.key_prefix);
        self.texts.insert(key, text);
    }

    pub(crate) fn value(&self, product: &str, key: &str) -> Option<f64> {
        self.values.get(&format!("{product} {key}")).copied()
    }

    /// A value of the product whose measurement is in progress.
    pub(crate) fn value_of_same_product(&self, key: &str) -> Option<f64> {
        self.value(&self.product, key)
    }

    pub(crate) fn print_progress(&self, text: &str) {
        let seconds = self.started_at.elapsed().as_secs();
        let (minutes, seconds) = (seconds / 60, seconds % 60);
        eprintln!("{minutes:2}:{seconds:02} {}: {text}", self.key_prefix);
    }
}

/// Rounds to three significant digits, and separates thousands by commas.
pub(crate) fn format_number(value: f64) -> String {
    let rounded: f64 = format!("{value:.2e}").parse().unwrap_or(value);
    match rounded {
        ..10.0 => format!("{rounded:.2}"),
        10.0..100.0 => format!("{rounded:.1}"),
        _ => {
            let mut digits = format!("{rounded:.0}");
            for at in (1..digits.len().saturating_sub(2)).rev().step_by(3) {
                digits.insert(at, ',');
            }
            digits
        }
    }
}

pub(crate) fn percentile(mut times: Vec<Duration>, percent: usize) -> Result<Duration> {
    times.sort_unstable();
    let time = times.get(times.len() * percent / 100);
    time.copied().context("nothing was measured")
}

pub(crate) fn to_millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

pub(crate) fn to_mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
