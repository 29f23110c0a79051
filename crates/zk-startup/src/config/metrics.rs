//! The port from which Prometheus reads metrics.

use super::{ListenAddress, TlsSettings};

/// Settings of the HTTP port for Prometheus. Its path is `/metrics`.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct MetricsConfig {
    /// Whether the port is open.
    pub is_enabled: bool,
    /// The address on which the port listens.
    pub address: ListenAddress,
    /// The TCP port. If it is 0, the system chooses one.
    pub port: u16,
    /// Whether that port is open. Only a server with an HTTPS port can do without it.
    pub has_plain_port: bool,
    /// The TCP port for HTTPS.
    pub https_port: Option<u16>,
    /// The stores and rules of HTTPS.
    pub tls: TlsSettings,
    /// Whether the server reports metrics of its process, such as the memory.
    pub exports_process_metrics: bool,
}

impl Default for MetricsConfig {
    fn default() -> Self {
        Self {
            is_enabled: false,
            address: ListenAddress::Any,
            port: 7000,
            has_plain_port: true,
            https_port: None,
            tls: TlsSettings::default(),
            exports_process_metrics: true,
        }
    }
}
