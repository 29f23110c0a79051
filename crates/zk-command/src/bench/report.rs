//! The results of a run.

use std::fmt;
use std::io::{self, Write};
use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;
use zk_proto::OpCode;

use super::BenchArgs;
use super::process::ProcessUsage;
use crate::output::Printable;

/// The latencies in µs by operation.
#[derive(Debug, Default)]
pub(crate) struct LatencyHistograms(Vec<(OpCode, Histogram<u64>)>);

impl LatencyHistograms {
    pub(crate) fn record(&mut self, op: OpCode, took: Duration) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.histogram_of(op).saturating_record(micros);
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        for (op, histogram) in &other.0 {
            self.histogram_of(*op)
                .add(histogram)
                .expect("all histograms have the same bounds");
        }
    }

    fn histogram_of(&mut self, op: OpCode) -> &mut Histogram<u64> {
        let at = self.0.iter().position(|(known, _)| *known == op);
        let at = at.unwrap_or_else(|| {
            let histogram = Histogram::new_with_bounds(1, LATENCY_MICROS_MAX, 3);
            self.0
                .push((op, histogram.expect("the bounds are constant")));
            self.0.len() - 1
        });
        &mut self.0.get_mut(at).expect("the position was just found").1
    }
}

/// The highest latency that is recorded. Longer latencies count as this one.
const LATENCY_MICROS_MAX: u64 = 3_600_000_000;

/// The result of a run.
#[derive(Debug, Serialize)]
pub(crate) struct BenchReport {
    workload: String,
    generator: &'static str,
    sessions: usize,
    /// The time from the first connection attempt until the last session was open.
    opened_within_seconds: f64,
    in_flight: usize,
    value_bytes: usize,
    keys: usize,
    threads: usize,
    seconds: f64,
    operations: u64,
    per_second: f64,
    latency_micros: Vec<LatencyPercentiles>,
    /// The CPU time of this process for one operation.
    generator_cpu_micros: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    server: Option<ServerUsage>,
}

/// The percentiles of one operation.
#[derive(Debug, Serialize)]
struct LatencyPercentiles {
    op: &'static str,
    count: u64,
    mean: f64,
    p50: u64,
    p90: u64,
    p99: u64,
    p999: u64,
    max: u64,
}

/// The resources that the server used during the run.
#[derive(Debug, Serialize)]
struct ServerUsage {
    cpu_seconds: f64,
    cpu_micros_per_operation: Option<f64>,
    before: ProcessUsage,
    start: ProcessUsage,
    end: ProcessUsage,
    /// Only for idle sessions. `null` means that the memory did not grow, so the value is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes_per_session: Option<Option<f64>>,
}

impl BenchReport {
    pub(crate) fn new(args: &BenchArgs, opened_within: Duration) -> Self {
        Self {
            workload: format!("{:?}", args.workload).to_lowercase(),
            generator: "raw frames",
            sessions: args.sessions,
            opened_within_seconds: opened_within.as_secs_f64(),
            in_flight: args.in_flight,
            value_bytes: args.value_bytes,
            keys: args.keys,
            threads: args.threads,
            seconds: 0.0,
            operations: 0,
            per_second: 0.0,
            latency_micros: Vec::new(),
            generator_cpu_micros: 0.0,
            server: None,
        }
    }

    pub(crate) fn set_measurements(
        &mut self,
        latencies: &LatencyHistograms,
        elapsed: Duration,
        own_cpu: Duration,
    ) {
        self.latency_micros = latencies
            .0
            .iter()
            .map(|(op, times)| to_percentiles(*op, times))
            .collect();
        self.operations = latencies.0.iter().map(|(_, times)| times.len()).sum();
        self.seconds = elapsed.as_secs_f64();
        self.per_second = self.operations as f64 / self.seconds;
        self.generator_cpu_micros = micros_per_operation(own_cpu, self.operations).unwrap_or(0.0);
    }

    pub(crate) fn set_server_usage(
        &mut self,
        before: ProcessUsage,
        start: ProcessUsage,
        end: ProcessUsage,
        idle: bool,
    ) {
        let cpu = end.cpu.saturating_sub(start.cpu);
        let grown = start.rss_bytes.checked_sub(before.rss_bytes);
        let grown = grown.filter(|bytes| *bytes > 0);
        self.server = Some(ServerUsage {
            cpu_seconds: cpu.as_secs_f64(),
            cpu_micros_per_operation: micros_per_operation(cpu, self.operations),
            before,
            start,
            end,
            bytes_per_session: idle.then(|| grown.map(|bytes| bytes as f64 / self.sessions as f64)),
        });
    }
}

fn micros_per_operation(time: Duration, operations: u64) -> Option<f64> {
    (operations > 0).then(|| time.as_secs_f64() * 1e6 / operations as f64)
}

fn to_percentiles(op: OpCode, times: &Histogram<u64>) -> LatencyPercentiles {
    LatencyPercentiles {
        op: op.name(),
        count: times.len(),
        mean: times.mean(),
        p50: times.value_at_quantile(0.5),
        p90: times.value_at_quantile(0.9),
        p99: times.value_at_quantile(0.99),
        p999: times.value_at_quantile(0.999),
        max: times.max(),
    }
}

impl Printable for BenchReport {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(
            out,
            "{}: {} sessions x {} in flight, {} bytes, {} keys, {:.1} s",
            self.workload, self.sessions, self.in_flight, self.value_bytes, self.keys, self.seconds
        )?;
        writeln!(
            out,
            "{} operations, {:.0}/s; generator ({}): {:.2} us CPU each",
            self.operations, self.per_second, self.generator, self.generator_cpu_micros
        )?;
        writeln!(
            out,
            "sessions opened within {:.2} s",
            self.opened_within_seconds
        )?;
        for latency in &self.latency_micros {
            writeln!(out, "{latency}")?;
        }
        match &self.server {
            Some(server) => writeln!(out, "{server}"),
            None => Ok(()),
        }
    }
}

impl fmt::Display for LatencyPercentiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:<12} {:>10}  us: p50 {} p90 {} p99 {} p99.9 {} max {}",
            self.op, self.count, self.p50, self.p90, self.p99, self.p999, self.max
        )
    }
}

impl fmt::Display for ServerUsage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "server: {:.2} s CPU", self.cpu_seconds)?;
        if let Some(micros) = self.cpu_micros_per_operation {
            write!(f, ", {micros:.2} us an operation")?;
        }
        let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
        write!(f, "; resident {:.1} MiB", mib(self.end.rss_bytes))?;
        if let Some(pss) = self.end.pss_bytes {
            write!(f, ", proportional {:.1} MiB", mib(pss))?;
        }
        match self.bytes_per_session {
            Some(Some(bytes)) => write!(f, "; {bytes:.0} bytes a session"),
            Some(None) => write!(
                f,
                "; the bytes of a session are unknown: memory did not grow"
            ),
            None => Ok(()),
        }
    }
}
