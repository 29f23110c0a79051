//! Znodes, watches and quotas.

use super::{core_counter, counter, gauge, metric, quota_gauge, summary};
use crate::metrics::Metric;
use crate::metrics::MetricKind::{Counter, Gauge};
use crate::metrics::MetricSource::Labelled;

pub(in crate::metrics) const METRICS: &[Metric] = &[
    gauge("znode_count", |view| {
        view.value_if_serving(|core| core.node_count)
    })
    .help("znodes"),
    gauge("ephemerals_count", |view| {
        view.value_if_serving(|core| core.ephemerals)
    })
    .help("ephemeral znodes"),
    core_counter("ttl_node_created_count", |core| core.ttl_nodes_created)
        .help("znodes with a TTL that were created"),
    core_counter("ttl_node_deleted_count", |core| core.ttl_nodes_deleted)
        .help("znodes with a TTL that expired, or that clients deleted"),
    gauge("approximate_data_size", |view| {
        view.value_if_serving(|core| core.data_bytes)
    })
    .help("bytes of all paths and data"),
    gauge("tree_bytes", |server| {
        server.value_if_serving(|core| core.tree_bytes)
    })
    .help("estimated memory of all znodes and ACLs"),
    gauge("tree_limit_bytes", |server| {
        server.value_if_serving(|core| core.tree_bytes_max)
    })
    .help("this server's `limits.treeBytes`; on the leader, the limit that it applies"),
    gauge("tree_retained_bytes", |server| {
        server.value_if_serving(|core| core.snapshot_retained_bytes)
    })
    .help("memory that running snapshots, transfers and backups retain"),
    gauge("memory_fragmentation_bytes", |server| {
        server.value_if_serving(|core| core.fragmentation_bytes)
    })
    .help("resident memory that no estimate explains; a restart frees it"),
    metric(
        "tree_bytes_per_namespace",
        Gauge,
        Labelled("key", |server| server.subtree_bytes()),
    )
    .help("memory of the five largest subtrees of the root, without names and ACLs"),
    counter("limit_exceeded_count", |stats| &stats.exceeded_limits)
        .help("requests that this server refused because of a limit or a hard quota"),
    gauge("watch_count", |view| {
        view.value_if_serving(|core| core.watches)
    })
    .help("watches of the clients of this server"),
    summary("node_created_watch_count", |stats| {
        &stats.watch_triggers.created
    })
    .help("connections that received an event because a znode was created"),
    summary("node_deleted_watch_count", |stats| {
        &stats.watch_triggers.deleted
    })
    .help("connections that received an event because a znode was deleted"),
    summary("node_changed_watch_count", |stats| {
        &stats.watch_triggers.changed
    })
    .help("connections notified of changed data"),
    summary("node_children_watch_count", |stats| {
        &stats.watch_triggers.children
    })
    .help("connections notified of changed children"),
    quota_gauge("quota_count_limit_per_namespace", |sums| sums.count_limit)
        .help("znodes that the quotas allow, by the first name of the path"),
    quota_gauge("quota_bytes_limit_per_namespace", |sums| sums.bytes_limit)
        .help("bytes that the quotas allow, by the first name of the path"),
    quota_gauge("quota_count_usage_per_namespace", |sums| sums.count_usage)
        .help("znodes below a quota, by the first name of the path"),
    quota_gauge("quota_bytes_usage_per_namespace", |sums| sums.bytes_usage)
        .help("bytes below a quota, by the first name of the path"),
    metric(
        "quota_exceeded_error_per_namespace",
        Counter,
        Labelled("key", |view| view.quota_refusals()),
    )
    .help("writes that a quota refused, by the first name of the path"),
];
