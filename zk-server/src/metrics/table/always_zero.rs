//! Metrics of functions that this server does not have. Apache's server shows them as zero while
//! the functions are not in use, and monitoring tools may expect them.

use std::sync::LazyLock;

use crate::metrics::Metric;
use crate::stats::Distribution;

pub(super) static EMPTY_DISTRIBUTION: LazyLock<Distribution> = LazyLock::new(Distribution::default);

pub(in crate::metrics) const METRICS: &[Metric] = &[
    counter(
        "cnxn_closed_without_zk_server_running",
        "the client port is closed until the server is ready",
    ),
    super::gauge("connection_drop_probability", |_| Some(0.0.into()))
        .help("there is no probabilistic connection throttle"),
    counter("request_throttle_wait_count", NO_THROTTLE_HELP),
    counter("large_requests_rejected", NO_THROTTLE_HELP),
    counter("throttled_ops", NO_THROTTLE_HELP),
    counter("stale_requests", NO_THROTTLE_HELP),
    counter("stale_requests_dropped", NO_THROTTLE_HELP),
    counter("stale_replies", NO_THROTTLE_HELP),
    counter(
        "quit_leading_due_to_disloyal_voter",
        NO_LEARNER_HANDLER_HELP,
    ),
    summary("inflight_snap_count", NO_LEARNER_HANDLER_HELP),
    summary("inflight_diff_count", NO_LEARNER_HANDLER_HELP),
    summary("socket_closing_time", NO_LEARNER_HANDLER_HELP),
    percentiles(
        "om_proposal_process_time_ms",
        "a follower does nothing for its observers before the commit",
    ),
    percentiles("request_throttle_queue_time_ms", NO_THROTTLE_HELP),
    summary(
        "connection_token_deficit",
        "there is no connection throttle with tokens",
    ),
    counter("response_packet_cache_hits", NO_CACHE_HELP),
    counter("response_packet_cache_misses", NO_CACHE_HELP),
    counter("response_packet_get_children_cache_hits", NO_CACHE_HELP),
    counter("response_packet_get_children_cache_misses", NO_CACHE_HELP),
    counter("add_dead_watcher_stall_time", NO_WATCH_CLEANER_HELP),
    counter("dead_watchers_queued", NO_WATCH_CLEANER_HELP),
    counter("dead_watchers_cleared", NO_WATCH_CLEANER_HELP),
    percentiles("dead_watchers_cleaner_latency", NO_WATCH_CLEANER_HELP),
    counter("request_commit_queued", NO_COMMIT_PROCESSOR_HELP),
    counter(
        "requests_not_forwarded_to_commit_processor",
        NO_COMMIT_PROCESSOR_HELP,
    ),
    counter(
        "skip_learner_request_to_next_processor_count",
        NO_COMMIT_PROCESSOR_HELP,
    ),
    summary(
        "learner_request_processor_queue_size",
        NO_COMMIT_PROCESSOR_HELP,
    ),
    summary("read_commit_proc_req_queued", NO_COMMIT_PROCESSOR_HELP),
    summary("write_commit_proc_req_queued", NO_COMMIT_PROCESSOR_HELP),
    summary("commit_commit_proc_req_queued", NO_COMMIT_PROCESSOR_HELP),
    summary("read_commit_proc_issued", NO_COMMIT_PROCESSOR_HELP),
    summary("write_commit_proc_issued", NO_COMMIT_PROCESSOR_HELP),
    summary(
        "concurrent_request_processing_in_commit_processor",
        NO_COMMIT_PROCESSOR_HELP,
    ),
    summary(
        "write_batch_time_in_commit_processor",
        NO_COMMIT_PROCESSOR_HELP,
    ),
    summary(
        "time_waiting_empty_pool_in_commit_processor_read_ms",
        NO_COMMIT_PROCESSOR_HELP,
    ),
    percentiles("jvm_pause_time_ms", "there is no Java virtual machine"),
    summary("netty_queued_buffer_capacity", "there is no Netty"),
];

const NO_CACHE_HELP: &str = "there is no cache of encoded replies";
const NO_WATCH_CLEANER_HELP: &str = "there is no cleaner thread for watches";
const NO_COMMIT_PROCESSOR_HELP: &str =
    "there is no commit processor with its own threads and queues";
const NO_THROTTLE_HELP: &str = "Apache's request throttle does not exist here";
const NO_LEARNER_HANDLER_HELP: &str =
    "belongs to the way in which Apache's leader serves its learners";

const fn counter(name: &'static str, help: &'static str) -> Metric {
    super::core_counter(name, |_| 0).help(help)
}

const fn summary(name: &'static str, help: &'static str) -> Metric {
    super::summary(name, |_| &EMPTY_DISTRIBUTION).help(help)
}

const fn percentiles(name: &'static str, help: &'static str) -> Metric {
    super::percentiles(name, |_| &EMPTY_DISTRIBUTION).help(help)
}
