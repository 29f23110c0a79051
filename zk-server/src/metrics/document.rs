//! `docs/operators/metrics.md`, made from the table.

use std::fmt::Write as _;
use std::path::PathBuf;

use super::table::{
    always_zero, clients, disk, ensemble, operations, phases, process, security, tree,
};
use super::{Metric, MetricKind};

const INTRODUCTION: &str = include_str!("document.md.in");

/// Each area with its heading and a sentence about all of its metrics.
const DOCUMENT_SECTIONS: [(&str, &str, &[Metric]); 9] = [
    (
        "Clients",
        "Connections, sessions and requests at this server. A namespace is the first name of a \
         path. `client_work_us_per_second` is an estimate, and only `/metrics` has it. The leader \
         expires the global sessions.",
        clients::METRICS,
    ),
    (
        "Operations",
        "The requests that this server has received from its clients, whether they succeed or not. \
         The creates, deletes, setData and checks inside a multi do not count separately.",
        operations::METRICS,
    ),
    (
        "TLS and authentication",
        "The two metrics of the stores exist only on a server with TLS.",
        security::METRICS,
    ),
    ("Data tree", "Znodes, watches and quotas.", tree::METRICS),
    (
        "Disk and system",
        "The transaction log, snapshots, the start, and open files. The four values of the volumes \
         are left out if the disk fails, reports no size, or does not answer within a second.",
        disk::METRICS,
    ),
    (
        "Ensemble",
        "Elections, members, and the way of a transaction between them. The age of a transaction \
         begins when the leader creates it. Each `key` is a server id.",
        ensemble::METRICS,
    ),
    (
        "Main loop",
        "The main loop works in iterations. An iteration has three phases: it handles messages \
         of the disk and of other servers, handles requests of clients, and sends out the \
         results. The duration of a phase is one value, however many requests the phase \
         handled. It counts for each kind of work that the phase did.",
        phases::METRICS,
    ),
    (
        "Process",
        "`/metrics` shows these unless `metricsProvider.exportJvmInfo=false` is set. `mntr` shows \
         only `process_resident_memory_bytes`.",
        process::METRICS,
    ),
    (
        "Always zero",
        "Apache's server has these metrics for functions that do not exist here.",
        always_zero::METRICS,
    ),
];

fn reference_markdown() -> String {
    let mut text = INTRODUCTION.to_owned();
    for (title, introduction, metrics) in DOCUMENT_SECTIONS {
        writeln!(text, "\n## {title}\n\n{introduction}").unwrap();
        writeln!(text, "\n| Name | Type | Meaning |\n|---|---|---|").unwrap();
        for metric in metrics {
            let (name, kind, help) = (metric.name, describe_type(metric), metric.help);
            assert!(!help.is_empty(), "{name} has no help");
            writeln!(text, "| `{name}` | {kind} | {help} |").unwrap();
        }
    }
    text
}

pub(super) fn describe_type(metric: &Metric) -> String {
    let kind = match metric.kind {
        MetricKind::Counter => "counter",
        MetricKind::Gauge => "gauge",
        MetricKind::Summary => "summary",
        MetricKind::Percentiles => "histogram",
    };
    let by_label = metric.label().map(|label| format!(" by `{label}`"));
    format!("{kind}{}", by_label.unwrap_or_default())
}

#[test]
#[expect(
    clippy::disallowed_methods,
    reason = "the document is a file of the repository"
)]
fn the_document_shows_the_table() {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../docs/operators/metrics.md");
    let expected = reference_markdown();
    if std::env::var("ZK_WRITE_DOCS").is_ok() {
        std::fs::write(&path, &expected).unwrap();
    }
    let actual = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(
        actual == expected,
        "docs/operators/metrics.md is out of date; write it by\n\
         ZK_WRITE_DOCS=1 cargo test -p zk-server metrics::document"
    );
}
