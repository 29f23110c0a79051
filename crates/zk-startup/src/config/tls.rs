//! Settings of TLS.

use zk_tls::{ClientAuth, StoreFile, TlsConfig};

/// The keys with one of the prefixes `ssl.`, `ssl.quorum.` and `metricsProvider.ssl.`.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct TlsSettings {
    /// The stores, versions and cipher suites.
    pub files: TlsConfig,
    /// Replaces the key store when this server opens a connection.
    pub dial_key_store: Option<StoreFile>,
    /// Replaces the trust store when this server accepts a connection.
    pub accept_trust_store: Option<StoreFile>,
    /// Whether the other side must present a certificate when this server accepts a connection.
    pub client_auth: ClientAuth,
    /// Whether that certificate must name the host of a `server.N` line, or on the client port the
    /// client's address. It counts only together with `files.verifies_host_name`.
    pub verifies_client_host: bool,
}

impl TlsSettings {
    /// The stores and rules for the connections that this server accepts.
    #[must_use]
    pub fn for_accepting(&self) -> TlsConfig {
        let mut config = self.files.clone();
        config.trust_store = self.accept_trust_store.clone().or(config.trust_store);
        config
    }

    /// The stores and rules for the connections that this server opens.
    #[must_use]
    pub fn for_dialling(&self) -> TlsConfig {
        let mut config = self.files.clone();
        config.key_store = self.dial_key_store.clone().or(config.key_store);
        config
    }

    /// Whether this server requests a certificate when it accepts a connection.
    #[must_use]
    pub fn requests_certificates(&self) -> bool {
        self.client_auth != ClientAuth::None && self.for_accepting().trust_store.is_some()
    }

    /// Whether the certificate of the other side must name its host, when this server accepts a
    /// connection.
    #[must_use]
    pub const fn checks_client_host(&self) -> bool {
        self.verifies_client_host && self.files.verifies_host_name
    }
}
