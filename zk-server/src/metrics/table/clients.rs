//! Connections, sessions and requests.

use super::{core_counter, counter, gauge, metric, percentiles, summary};
use crate::metrics::Metric;
use crate::metrics::MetricKind::{Gauge, Summary};
use crate::metrics::MetricSource::{Keyed, Labelled};

pub(in crate::metrics) const METRICS: &[Metric] = &[
    gauge("num_alive_connections", |view| {
        Some(view.server.registry.len().into())
    })
    .help("open client connections"),
    gauge("client_memory_bytes", |view| {
        Some(view.server.memory.used_bytes().into())
    })
    .help("bytes that the server uses for its clients"),
    gauge("client_memory_limit_bytes", |view| {
        Some(view.server.memory.limit_bytes().into())
    })
    .help("the limit for `client_memory_bytes`"),
    counter("client_memory_disconnects", |stats| &stats.clients_evicted)
        .help("clients that were disconnected at that limit"),
    metric(
        "client_work_us_per_second",
        Gauge,
        Labelled("address", |view| {
            let loads = view.busiest_addresses.iter();
            let labelled = loads.map(|&(address, work)| (address.to_string(), work.into()));
            labelled.collect()
        }),
    )
    .help("work for the ten busiest addresses, in µs per second"),
    gauge("global_sessions", |view| {
        view.value_if_serving(|core| core.global_sessions)
    })
    .help("sessions that all members know"),
    gauge("local_sessions", |view| {
        view.value_if_serving(|core| core.local_sessions)
    })
    .help("sessions that only this server knows"),
    gauge("outstanding_requests", |view| {
        Some((&view.stats.outstanding).into())
    })
    .help("requests that the server has read and not answered yet"),
    gauge("packets_received", |view| {
        Some((&view.stats.packets_received).into())
    })
    .help("packets from clients since the start or `srst`"),
    gauge("packets_sent", |view| {
        Some((&view.stats.packets_sent).into())
    })
    .help("packets to clients since the start or `srst`"),
    gauge("avg_latency", |view| {
        Some(view.stats.latency().mean().into())
    })
    .help("mean time of all requests since the start or `srst`, in ms"),
    gauge("min_latency", |view| {
        Some(view.stats.latency().min().into())
    })
    .help("shortest time of a request since the start or `srst`, in ms"),
    gauge("max_latency", |view| {
        Some(view.stats.latency().max().into())
    })
    .help("longest time of a request since the start or `srst`, in ms"),
    percentiles("readlatency", |stats| &stats.read_latency)
        .help("time from a read request to its reply, in ms"),
    percentiles("updatelatency", |stats| &stats.update_latency)
        .help("time from reading a request to its reply, for writes, in ms"),
    gauge("last_client_response_size", |view| {
        Some((&view.stats.response_sizes.last).into())
    })
    .help("size of the last reply in bytes, −1 before the first"),
    gauge("min_client_response_size", |view| {
        Some((&view.stats.response_sizes.min).into())
    })
    .help("size of the smallest reply in bytes, −1 before the first"),
    gauge("max_client_response_size", |view| {
        Some((&view.stats.response_sizes.max).into())
    })
    .help("size of the largest reply in bytes, −1 before the first"),
    counter("bytes_received_count", |stats| &stats.bytes_received).help("bytes of requests"),
    counter("response_bytes", |stats| &stats.reply_bytes).help("bytes of replies"),
    counter("watch_bytes", |stats| &stats.event_bytes).help("bytes of watch events"),
    metric(
        "read_per_namespace",
        Summary,
        Keyed(|stats| &stats.read_per_namespace),
    )
    .help("bytes of path, data and Stat of each successful read"),
    metric(
        "write_per_namespace",
        Summary,
        Keyed(|stats| &stats.write_per_namespace),
    )
    .help("bytes of path and data of each logged change"),
    counter("connection_request_count", |stats| {
        &stats.connection_requests
    })
    .help("requests to open or resume a session"),
    counter("connection_rejected", |stats| &stats.connections_rejected)
        .help("connections that the server refused because of a limit"),
    counter("connection_drop_count", |stats| &stats.connections_dropped)
        .help("connections that the client closed"),
    core_counter("connection_revalidate_count", |core| core.resume_attempts)
        .help("attempts to resume a session on another connection"),
    counter("sessionless_connections_expired", |stats| {
        &stats.sessionless_expired
    })
    .help("connections that opened no session in time"),
    core_counter("stale_sessions_expired", |core| core.sessions_expired)
        .help("sessions that this server has expired"),
    gauge("auth_failed_count", |view| {
        Some(view.auth_failed_count().into())
    })
    .help("failed attempts to authenticate since the start"),
    counter("prep_processor_request_queued", |stats| {
        &stats.prep.requests
    })
    .help("requests that connections passed to the main loop"),
    summary("prep_processor_queue_size", |stats| &stats.prep.queue_size)
        .help("messages that the main loop found waiting"),
    percentiles("prep_processor_queue_time_ms", |stats| {
        &stats.prep.queue_time
    })
    .help("time that requests waited for the main loop, in ms"),
];
