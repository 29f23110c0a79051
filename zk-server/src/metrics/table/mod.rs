//! The rows, by area.

pub(super) mod always_zero;
pub(super) mod clients;
pub(super) mod disk;
pub(super) mod ensemble;
pub(super) mod operations;
pub(super) mod phases;
pub(super) mod process;
pub(super) mod security;
pub(super) mod tree;

use std::sync::atomic::AtomicU64;

use zk_server_core::CoreCounters;

use super::view::QuotaTotals;
use super::{Metric, MetricKind, MetricSource, MetricValue, MetricsSnapshot};
use crate::stats::{Distribution, ServerStats};

/// The metrics that `mntr` and `/metrics` show.
pub(super) fn metrics() -> impl Iterator<Item = &'static Metric> {
    let areas = [
        clients::METRICS,
        operations::METRICS,
        security::METRICS,
        tree::METRICS,
        disk::METRICS,
        ensemble::METRICS,
        phases::METRICS,
        always_zero::METRICS,
    ];
    areas.into_iter().flatten()
}

/// Begins a row. [`Metric::help`] completes it.
const fn metric(name: &'static str, kind: MetricKind, source: MetricSource) -> Metric {
    Metric {
        name,
        kind,
        source,
        help: "",
    }
}

const fn counter(name: &'static str, read: fn(&ServerStats) -> &AtomicU64) -> Metric {
    metric(name, MetricKind::Counter, MetricSource::Counter(read))
}

const fn core_counter(name: &'static str, read: fn(&CoreCounters) -> u64) -> Metric {
    metric(name, MetricKind::Counter, MetricSource::CoreCounter(read))
}

const fn gauge(
    name: &'static str,
    read: fn(&MetricsSnapshot<'_>) -> Option<MetricValue>,
) -> Metric {
    metric(name, MetricKind::Gauge, MetricSource::Computed(read))
}

const fn quota_gauge(name: &'static str, read: fn(&QuotaTotals) -> i64) -> Metric {
    metric(name, MetricKind::Gauge, MetricSource::Quotas(read))
}

const fn summary(name: &'static str, read: fn(&ServerStats) -> &Distribution) -> Metric {
    metric(name, MetricKind::Summary, MetricSource::Distribution(read))
}

const fn percentiles(name: &'static str, read: fn(&ServerStats) -> &Distribution) -> Metric {
    metric(
        name,
        MetricKind::Percentiles,
        MetricSource::Distribution(read),
    )
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::metrics::document::describe_type;

    /// The metrics of Apache's server 3.9, by type.
    const APACHE_METRICS: [(&str, &str); 8] = [
        (
            "gauge",
            "approximate_data_size auth_failed_count avg_latency connection_drop_probability \
             ephemerals_count global_sessions last_client_response_size last_proposal_size \
             leader_uptime learners local_sessions max_client_response_size \
             max_file_descriptor_count max_latency max_proposal_size min_client_response_size \
             min_latency min_proposal_size non_mtls_local_conn_count non_mtls_remote_conn_count \
             num_alive_connections open_file_descriptor_count outstanding_requests \
             outstanding_tls_handshake packets_received packets_sent pending_syncs quorum_size \
             synced_followers synced_non_voting_followers synced_observers uptime watch_count \
             znode_count",
        ),
        (
            "gauge by `key`",
            "quota_bytes_limit_per_namespace quota_bytes_usage_per_namespace \
             quota_count_limit_per_namespace quota_count_usage_per_namespace",
        ),
        (
            "counter",
            "add_dead_watcher_stall_time bytes_received_count \
             cnxn_closed_without_zk_server_running commit_count connection_drop_count \
             connection_rejected connection_request_count connection_revalidate_count \
             dead_watchers_cleared dead_watchers_queued diff_count digest_mismatches_count \
             ensemble_auth_fail ensemble_auth_skip ensemble_auth_success insecure_admin_count \
             large_requests_rejected learner_commit_received_count \
             learner_proposal_received_count looking_count outstanding_changes_queued \
             outstanding_changes_removed prep_processor_request_queued proposal_count \
             quit_leading_due_to_disloyal_voter request_commit_queued request_throttle_wait_count \
             response_bytes response_packet_cache_hits response_packet_cache_misses \
             response_packet_get_children_cache_hits response_packet_get_children_cache_misses \
             restore_error_count restore_rate_limited_count revalidate_count \
             requests_not_forwarded_to_commit_processor \
             sessionless_connections_expired skip_learner_request_to_next_processor_count \
             snap_count snapshot_error_count snapshot_rate_limited_count stale_replies \
             stale_requests stale_requests_dropped stale_sessions_expired \
             sync_processor_request_queued throttled_ops tls_handshake_exceeded \
             unrecoverable_error_count unsuccessful_handshake watch_bytes",
        ),
        ("counter by `key`", "quota_exceeded_error_per_namespace"),
        (
            "summary",
            "commit_commit_proc_req_queued commit_process_time \
             concurrent_request_processing_in_commit_processor connection_token_deficit \
             dbinittime election_time follower_sync_time fsynctime inflight_diff_count \
             inflight_snap_count leader_unavailable_time \
             learner_request_processor_queue_size netty_queued_buffer_capacity \
             node_changed_watch_count node_children_watch_count node_created_watch_count \
             node_deleted_watch_count observer_sync_time pending_session_queue_size \
             prep_process_time prep_processor_queue_size proposal_process_time \
             read_commit_proc_issued read_commit_proc_req_queued \
             reads_after_write_in_session_queue reads_issued_from_session_queue \
             requests_in_session_queue restore_time \
             session_queues_drained snapshottime socket_closing_time startup_snap_load_time \
             startup_txns_load_time startup_txns_loaded sync_process_time \
             sync_processor_batch_size sync_processor_queue_size \
             time_waiting_empty_pool_in_commit_processor_read_ms unavailable_time \
             write_batch_time_in_commit_processor write_commit_proc_issued \
             write_commit_proc_req_queued",
        ),
        (
            "histogram",
            "close_session_prep_time commit_propagation_latency \
             dead_watchers_cleaner_latency jvm_pause_time_ms \
             local_write_committed_time_ms om_commit_process_time_ms om_proposal_process_time_ms \
             prep_processor_queue_time_ms propagation_latency proposal_ack_creation_latency \
             proposal_latency quorum_ack_latency read_commitproc_time_ms read_final_proc_time_ms \
             readlatency request_throttle_queue_time_ms server_write_committed_time_ms \
             sync_processor_queue_and_flush_time_ms sync_processor_queue_flush_time_ms \
             sync_processor_queue_time_ms updatelatency write_commitproc_time_ms \
             write_final_proc_time_ms",
        ),
        (
            "summary by `key`",
            "learner_handler_qp_size read_per_namespace write_per_namespace",
        ),
        (
            "histogram by `key`",
            "ack_latency learner_handler_qp_time_ms",
        ),
    ];

    #[test]
    fn names_and_types_are_apaches() {
        let of_apache: BTreeMap<&str, String> = APACHE_METRICS
            .iter()
            .flat_map(|&(kind, names)| {
                names
                    .split_whitespace()
                    .map(move |name| (name, kind.into()))
            })
            .collect();
        let ours: BTreeMap<&str, String> = metrics()
            .map(|metric| (metric.name, describe_type(metric)))
            .collect();
        assert_eq!(ours.len(), metrics().count(), "each name comes once");
        // Apache's server has no quarantined copies, memory budget, scheduler or metrics of stores.
        // The counters of operations and of TTL nodes begin with its version 3.10.
        let is_own = |name: &str| {
            [
                "quarantined_",
                "client_",
                "autopurge_",
                "disk_space_",
                "data_dir_",
                "log_dir_",
                "last_backup_",
                "quorum_auth",
                "scheduler_",
                "tls_cert",
                "tls_reload",
                "op_count_",
                "ttl_node_",
                "tree_",
                "limit_",
                "memory_fragmentation_",
            ]
            .iter()
            .any(|prefix| name.starts_with(prefix))
        };
        let shared = ours.keys().filter(|name| !is_own(name));
        for name in shared.chain(of_apache.keys()) {
            assert_eq!(ours.get(name), of_apache.get(name), "{name}");
        }
    }
}
