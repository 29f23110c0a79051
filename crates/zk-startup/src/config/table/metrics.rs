//! Keys of the port from which Prometheus reads metrics.

use super::tls::store_keys;
use crate::config::ClientAuth;
use crate::config::field::ConfigField::{Address, Port, Switch};
use crate::config::format::PORT;
use crate::config::format::ValueFormat::{Bool, Host, Names, OneOf, Text};
use crate::config::key::KeySource::File;
use crate::config::key::{ConfigKey, KeysWithoutEffect, key};

pub(in crate::config) const PROMETHEUS_PROVIDER_CLASS: &str =
    "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";

#[rustfmt::skip]
pub(super) const KEYS: &[&[ConfigKey]] = &[
    PORT_KEYS,
    store_keys!("metricsProvider.ssl.keyStore", File, metrics.tls.files.key_store,
        "The key and the certificate of `metricsProvider.httpsPort`."),
    store_keys!("metricsProvider.ssl.trustStore", File, metrics.tls.files.trust_store,
        "The CAs and certificates of its clients."),
];

const PORT_KEYS: &[ConfigKey] = &[
    key(
        "metricsProvider.className",
        File,
        OneOf(&[
            "org.apache.zookeeper.metrics.impl.DefaultMetricsProvider",
            "org.apache.zookeeper.metrics.impl.NullMetricsProvider",
            PROMETHEUS_PROVIDER_CLASS,
        ]),
    )
    .setter(
        Some("org.apache.zookeeper.metrics.impl.DefaultMetricsProvider"),
        |c, v| c.metrics.is_enabled = v.text() == PROMETHEUS_PROVIDER_CLASS,
        "With `PrometheusMetricsProvider`, Prometheus can read the metrics from `/metrics` on \
         `metricsProvider.httpPort`. `mntr` shows the metrics with every value.",
    ),
    key("metricsProvider.httpsPort", File, PORT).setter(
        None,
        |c, v| (c.metrics.https_port, c.metrics.has_plain_port) = (Some(v.number()), false),
        "A port for HTTPS. With it, `metricsProvider.httpPort` is open only if it is set.",
    ),
    key("metricsProvider.httpPort", File, PORT).field_and_setter(
        |c| Port(&mut c.metrics.port),
        |c, _| c.metrics.has_plain_port = true,
        "The port for Prometheus; 0 lets the system choose. The server does not start if the port \
         is in use.",
    ),
    key("metricsProvider.httpHost", File, Host).field(
        |c| Address(&mut c.metrics.address),
        "The address of the port for Prometheus. `0.0.0.0` means all interfaces.",
    ),
    key("metricsProvider.exportJvmInfo", File, Bool).field(
        |c| Switch(&mut c.metrics.exports_process_metrics),
        "Whether `/metrics` includes the metrics of the process, `process_*` and `jvm_*`.",
    ),
    key("metricsProvider.ssl.need.client.auth", File, Bool).setter(
        Some("true"),
        |c, v| {
            if !v.bool() {
                c.metrics.tls.client_auth = ClientAuth::Want;
            }
        },
        "Whether clients of HTTPS must present a certificate.",
    ),
    key("metricsProvider.ssl.want.client.auth", File, Bool).setter(
        Some("true"),
        |c, v| {
            if !v.bool() && c.metrics.tls.client_auth == ClientAuth::Want {
                c.metrics.tls.client_auth = ClientAuth::None;
            }
        },
        "Whether the server otherwise checks the certificates that they show.",
    ),
    key("metricsProvider.ssl.enabledProtocols", File, Names).setter(
        None,
        |c, v| c.metrics.tls.files.protocols = v.names(),
        "As `ssl.enabledProtocols`.",
    ),
    key("metricsProvider.ssl.ciphersuites", File, Names).setter(
        None,
        |c, v| c.metrics.tls.files.cipher_suites = v.names(),
        "As `ssl.ciphersuites`.",
    ),
];

#[rustfmt::skip]
pub(super) const WITHOUT_EFFECT: &[KeysWithoutEffect] = &[
    ("it belongs to Apache ZooKeeper's implementation", &[("metricsProvider.", File, Text, &[])]),
];
