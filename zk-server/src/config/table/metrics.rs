//! Keys of the port from which Prometheus reads metrics.

use crate::config::field::ConfigField::{Address, Port, Switch};
use crate::config::format::PORT;
use crate::config::format::ValueFormat::{Bool, Host, OneOf, Text};
use crate::config::key::KeySource::File;
use crate::config::key::{ConfigKey, KeysWithoutEffect, key};

const PROMETHEUS_PROVIDER_CLASS: &str =
    "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";

pub(super) const KEYS: &[ConfigKey] = &[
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
    key("metricsProvider.httpPort", File, PORT).field(
        |c| Port(&mut c.metrics.port),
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
    key("metricsProvider.httpsPort", File, PORT).refused(&[], "the port for Prometheus has no TLS"),
];

#[rustfmt::skip]
pub(super) const WITHOUT_EFFECT: &[KeysWithoutEffect] = &[
    ("it belongs to Apache ZooKeeper's implementation", &[("metricsProvider.", File, Text, &[])]),
];
