//! Metrics of TLS and of authentication.

use std::sync::atomic::Ordering::Relaxed;

use super::{core_counter, gauge, metric};
use crate::metrics::Metric;
use crate::metrics::MetricKind::Counter;
use crate::metrics::MetricSource::Computed;

pub(in crate::metrics) const METRICS: &[Metric] = &[
    gauge("tls_certificate_expiry_seconds", |view| {
        view.server.security.first_expiry_s().map(Into::into)
    })
    .help("Unix time when a certificate or revocation list first expires"),
    gauge("tls_reload_failed", |view| {
        let security = &view.server.security;
        let has_failed = u64::from(security.has_stale_stores.load(Relaxed));
        security.first_expiry_s().map(|_| has_failed.into())
    })
    .help("1 while the server cannot read its new TLS stores"),
    gauge("quorum_authentication_required", |view| {
        Some(u64::from(view.server.config.authenticates_members()).into())
    })
    .help("1 if other servers must present a certificate or authenticate"),
    gauge("outstanding_tls_handshake", |view| {
        let clients = view.server.security.clients.as_ref();
        Some(clients.map_or(0, |tls| tls.handshakes_in_progress()).into())
    })
    .help("TLS handshakes of clients in progress"),
    metric(
        "unsuccessful_handshake",
        Counter,
        Computed(|view| Some((&view.server.security.stats.failed_handshakes).into())),
    )
    .help("failed TLS handshakes on all ports"),
    metric(
        "tls_handshake_exceeded",
        Counter,
        Computed(|view| Some((&view.server.security.stats.excess_handshakes).into())),
    )
    .help("connections closed because of too many handshakes"),
    metric(
        "insecure_admin_count",
        Counter,
        Computed(|view| Some((&view.server.security.stats.plain_admin_connections).into())),
    )
    .help("connections without TLS to an admin server that also accepts HTTPS"),
    gauge("non_mtls_remote_conn_count", |view| {
        Some((&view.server.security.anonymous_connections[0]).into())
    })
    .help("remote connections without a certificate, on a port with TLS"),
    gauge("non_mtls_local_conn_count", |view| {
        Some((&view.server.security.anonymous_connections[1]).into())
    })
    .help("the same over loopback"),
    core_counter("ensemble_auth_success", |core| core.ensemble_checks_passed)
        .help("clients that expected the name of this ensemble"),
    core_counter("ensemble_auth_fail", |core| core.ensemble_checks_failed)
        .help("clients that expected another name"),
    core_counter("ensemble_auth_skip", |core| core.ensemble_checks_skipped)
        .help("such checks in which the client or the server had no name"),
];
