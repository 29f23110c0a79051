//! Connections, sessions and requests.

use crate::metrics::{Metric, MetricReader};

pub(in crate::metrics) const METRICS: &[Metric] = &[
    Metric::gauge(
        "num_alive_connections",
        |it| Some(it.server.registry.len().into()),
        "open client connections",
    ),
    Metric::gauge(
        "client_memory_bytes",
        |it| Some(it.server.memory.used_bytes().into()),
        "bytes that the server holds for its clients",
    ),
    Metric::gauge(
        "client_memory_limit_bytes",
        |it| Some(it.server.memory.limit_bytes().into()),
        "the limit for `client_memory_bytes`: `limits.memoryBytes` or its default",
    ),
    Metric::gauge(
        "global_sessions",
        |it| it.value_if_serving(|core| core.global_sessions),
        "sessions that all members know",
    ),
    Metric::gauge(
        "local_sessions",
        |it| it.value_if_serving(|core| core.local_sessions),
        "sessions that only this server knows",
    ),
    Metric::gauge(
        "outstanding_requests",
        |it| Some((&it.stats.outstanding).into()),
        "requests that the server has read and not answered yet",
    ),
    Metric::gauge(
        "packets_received",
        |it| Some((&it.stats.packets_received).into()),
        "packets from clients since the start or `srst`",
    ),
    Metric::gauge(
        "packets_sent",
        |it| Some((&it.stats.packets_sent).into()),
        "packets to clients since the start or `srst`",
    ),
    Metric::gauge(
        "avg_latency",
        |it| Some(it.stats.latency().mean().into()),
        "mean time of all requests since the start or `srst`, in ms",
    ),
    Metric::gauge(
        "min_latency",
        |it| Some(it.stats.latency().min().into()),
        "shortest time of a request since the start or `srst`, in ms",
    ),
    Metric::gauge(
        "max_latency",
        |it| Some(it.stats.latency().max().into()),
        "longest time of a request since the start or `srst`, in ms",
    ),
    Metric::percentiles(
        "readlatency",
        |stats| &stats.read_latency,
        "time from reading a request to its reply, for requests that change nothing, in ms",
    ),
    Metric::percentiles(
        "updatelatency",
        |stats| &stats.update_latency,
        "time from reading a request to its reply, for writes, in ms",
    ),
    Metric::gauge(
        "last_client_response_size",
        |it| Some((&it.stats.response_sizes.last).into()),
        "size of the last reply in bytes, −1 before the first",
    ),
    Metric::gauge(
        "min_client_response_size",
        |it| Some((&it.stats.response_sizes.min).into()),
        "size of the smallest reply in bytes, −1 before the first",
    ),
    Metric::gauge(
        "max_client_response_size",
        |it| Some((&it.stats.response_sizes.max).into()),
        "size of the largest reply in bytes, −1 before the first",
    ),
    Metric::counter(
        "bytes_received_count",
        |it| (&it.stats.bytes_received).into(),
        "bytes of requests",
    ),
    Metric::counter(
        "response_bytes",
        |it| (&it.stats.reply_bytes).into(),
        "bytes of replies",
    ),
    Metric::counter(
        "watch_bytes",
        |it| (&it.stats.event_bytes).into(),
        "bytes of watch events",
    ),
    Metric {
        name: "read_per_namespace",
        reader: MetricReader::KeyedSummary(|stats| &stats.read_per_namespace),
        help: "bytes of path, content and Stat of each successful read, by the path's first name",
    },
    Metric {
        name: "write_per_namespace",
        reader: MetricReader::KeyedSummary(|stats| &stats.write_per_namespace),
        help: "bytes of path and data of each logged change, by the path's first name",
    },
    Metric::counter(
        "connection_request_count",
        |it| (&it.stats.connection_requests).into(),
        "requests to open or resume a session",
    ),
    Metric::counter(
        "connection_rejected",
        |it| (&it.stats.connections_rejected).into(),
        "connections that the server refused because of a limit",
    ),
    Metric::counter(
        "connection_drop_count",
        |it| (&it.stats.connections_dropped).into(),
        "connections that the client closed",
    ),
    Metric::counter(
        "connection_revalidate_count",
        |it| it.counter_since_reset(|core| core.resume_attempts).into(),
        "attempts to resume a session on another connection",
    ),
    Metric::counter(
        "sessionless_connections_expired",
        |it| (&it.stats.sessionless_expired).into(),
        "connections that the server closed because they opened no session in time",
    ),
    Metric::counter(
        "stale_sessions_expired",
        |it| it.counter_since_reset(|core| core.sessions_expired).into(),
        "expired sessions. Global sessions count at the leader, or at a server that runs alone",
    ),
    Metric::gauge(
        "auth_failed_count",
        |it| Some(it.auth_failed_count().into()),
        "failed attempts to authenticate since the start",
    ),
    Metric::counter(
        "prep_processor_request_queued",
        |it| (&it.stats.prep.requests).into(),
        "requests that connections passed to the main loop",
    ),
    Metric::summary(
        "prep_processor_queue_size",
        |stats| &stats.prep.queue_size,
        "messages that the main loop found waiting",
    ),
    Metric::percentiles(
        "prep_processor_queue_time_ms",
        |stats| &stats.prep.queue_time,
        "time that requests waited for the main loop, in ms",
    ),
];
