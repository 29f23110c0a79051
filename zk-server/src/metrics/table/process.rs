//! The process and its memory, with the names that Prometheus's Java client gives them.
//!
//! Dashboards for Apache's server show the Java heap. Here, the memory of the process has its
//! place, so that `jvm_memory_bytes_used / jvm_memory_bytes_max` still shows when memory runs out.

use super::always_zero::EMPTY_DISTRIBUTION;
use super::{gauge, metric, summary};
use crate::metrics::MetricKind::{Counter, Gauge};
use crate::metrics::MetricSource::{Computed, Labelled};
use crate::metrics::{Metric, MetricValue};

/// `mntr` also shows this metric, because the console reads the memory of each member there.
pub(in crate::metrics) const RESIDENT_MEMORY: Metric =
    gauge("process_resident_memory_bytes", |view| {
        Some(view.process.resident_bytes?.into())
    })
    .help("memory in use");

pub(in crate::metrics) const METRICS: &[Metric] = &[
    metric(
        "process_cpu_seconds_total",
        Counter,
        Computed(|view| Some(view.process.cpu_seconds.unwrap_or_default().into())),
    )
    .help("CPU time in seconds"),
    gauge("process_start_time_seconds", |view| {
        Some(view.process.started_seconds?.into())
    })
    .help("start of the process in seconds since the Unix epoch"),
    gauge("process_open_fds", |view| {
        Some(view.process.open_files?.into())
    })
    .help("open files and sockets"),
    gauge("process_max_fds", |view| {
        Some(view.process.open_files_max?.into())
    })
    .help("files and sockets that the process may open"),
    RESIDENT_MEMORY,
    gauge("process_virtual_memory_bytes", |view| {
        Some(view.process.virtual_bytes?.into())
    })
    .help("virtual memory"),
    metric(
        "jvm_memory_bytes_used",
        Gauge,
        Labelled("area", |view| {
            labelled_bytes("heap", view.process.resident_bytes)
        }),
    )
    .help("memory in use, as `process_resident_memory_bytes`"),
    metric(
        "jvm_memory_bytes_max",
        Gauge,
        Labelled("area", |view| {
            labelled_bytes("heap", view.process.memory_bytes_max)
        }),
    )
    .help("memory of the cgroup, or of the machine"),
    metric(
        "jvm_memory_pool_bytes_used",
        Gauge,
        Labelled("pool", |view| {
            labelled_bytes("process", view.process.resident_bytes)
        }),
    )
    .help("memory in use. The only pool is `process`"),
    summary("jvm_gc_collection_seconds", |_| &EMPTY_DISTRIBUTION)
        .help("always zero, because there is no garbage collector"),
    gauge("jvm_threads_current", |view| {
        Some(view.process.threads?.into())
    })
    .help("threads of the process"),
];

fn labelled_bytes(label: &str, bytes: Option<u64>) -> Vec<(String, MetricValue)> {
    let bytes = bytes.into_iter();
    bytes
        .map(|bytes| (label.to_owned(), bytes.into()))
        .collect()
}
