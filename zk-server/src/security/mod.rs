//! The loaded stores and logins of a server.
//!
//! zk-tls and zk-sasl decide whether a peer is who it claims to be. This module knows which port
//! uses which store, and keeps handshakes away from the main loop.

mod handshake_worker;
mod port_tls;
mod report;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{error, info, warn};
use zk_sasl::{ClientLogin, NameRules, ServerLogin};
use zk_tls::{CertificateInfo, ClientAuth, TlsConfig, TlsContext};

use crate::config::{Config, ConfigError, SaslConfig, invalid};
use crate::limits::slots::SlotPool;
pub(crate) use handshake_worker::HandshakeWorker;
pub(crate) use port_tls::{PortTls, TlsStats, accept_with};
pub use report::describe_security;

const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// The TLS of each port. `None` means that the port has none.
#[derive(Debug, Default)]
pub(crate) struct Security {
    /// For the secure client port. The other client port has a copy that also accepts plain text.
    pub(crate) clients: Option<PortTls>,
    pub(crate) peers: Option<PortTls>,
    /// For the connections that this server opens to other servers.
    pub(crate) dialling: Option<Arc<TlsContext>>,
    pub(crate) admin: Option<PortTls>,
    pub(crate) metrics: Option<PortTls>,
    pub(crate) name_rules: NameRules,
    /// Clients have a worker of their own, so that they cannot delay an election.
    pub(crate) client_worker: Arc<HandshakeWorker>,
    pub(crate) peer_worker: Arc<HandshakeWorker>,
    pub(crate) stats: Arc<TlsStats>,
    /// Connections of clients without a certificate, from other machines and from this one.
    pub(crate) anonymous_connections: [AtomicU64; 2],
    /// Whether the last attempt to reload has failed.
    pub(crate) has_stale_stores: AtomicBool,
    /// Each context with the prefix of its keys.
    contexts: Vec<(&'static str, Arc<TlsContext>)>,
}

impl Security {
    /// Opens all stores and keytabs that the configuration uses. This blocks.
    pub(crate) fn load(config: &Config) -> Result<Self, ConfigError> {
        let mut this = Self {
            name_rules: config.sasl.name_rules.clone(),
            ..Self::default()
        };
        if config.sasl.clients.is_some() {
            let realm = &mut this.name_rules.default_realm;
            *realm = realm.take().or_else(zk_sasl::default_realm);
        }
        check_logins(&config.sasl)?;
        let (client, quorum, admin) = (&config.client_port, &config.quorum, &config.admin);
        if client.has_tls() {
            let mut tls =
                this.load_port("ssl", client.tls.for_accepting(), client.tls.client_auth)?;
            if let Some(max) = client.handshakes_max {
                let name = "netty.server.outstandingHandshake.limit";
                tls.handshakes = SlotPool::new(name, max.get() as usize);
            }
            this.clients = Some(tls);
        }
        if config.membership.is_some() && (quorum.dials_tls || quorum.accepts_tls_and_plain) {
            let mut tls = this.load_port(
                "ssl.quorum",
                quorum.tls.for_accepting(),
                quorum.tls.client_auth,
            )?;
            tls.accepts_plain = quorum.accepts_tls_and_plain;
            tls.worker = Arc::clone(&this.peer_worker);
            this.peers = Some(tls);
        }
        if config.membership.is_some() && quorum.dials_tls {
            this.dialling =
                Some(this.load_context("ssl.quorum", quorum.tls.for_dialling(), true)?);
        }
        if admin.has_tls() {
            let auth = admin.client_auth();
            let mut tls = this.load_port("ssl.quorum", quorum.tls.for_accepting(), auth)?;
            tls.accepts_plain = !admin.forces_https;
            this.admin = Some(tls);
        }
        let metrics = &config.metrics;
        if metrics.is_enabled && metrics.https_port.is_some() {
            let (files, auth) = (metrics.tls.for_accepting(), metrics.tls.client_auth);
            this.metrics = Some(this.load_port("metricsProvider.ssl", files, auth)?);
        }
        Ok(this)
    }

    fn load_port(
        &mut self,
        prefix: &'static str,
        files: TlsConfig,
        client_auth: ClientAuth,
    ) -> Result<PortTls, ConfigError> {
        let has_trust_store = files.trust_store.is_some();
        let context = self.load_context(prefix, files, client_auth == ClientAuth::Need)?;
        context
            .check_key_type()
            .map_err(|error| invalid(prefix, error))?;
        Ok(PortTls {
            context,
            client_auth: if has_trust_store {
                client_auth
            } else {
                ClientAuth::None
            },
            accepts_plain: false,
            handshakes: SlotPool::new("TLS handshakes", usize::MAX),
            worker: Arc::clone(&self.client_worker),
            stats: Arc::clone(&self.stats),
        })
    }

    /// Ports with equal settings share one context.
    fn load_context(
        &mut self,
        prefix: &'static str,
        files: TlsConfig,
        needs_trust_store: bool,
    ) -> Result<Arc<TlsContext>, ConfigError> {
        if files.key_store.is_none() {
            return Err(invalid(
                prefix,
                format!("TLS needs {prefix}.keyStore.location"),
            ));
        }
        if needs_trust_store && files.trust_store.is_none() {
            let text = format!("the check of certificates needs {prefix}.trustStore.location");
            return Err(invalid(prefix, text));
        }
        if let Some((_, known)) = self
            .contexts
            .iter()
            .find(|entry| *entry.1.config() == files)
        {
            return Ok(Arc::clone(known));
        }
        let context = Arc::new(TlsContext::load(files).map_err(|error| invalid(prefix, error))?);
        self.contexts.push((prefix, Arc::clone(&context)));
        Ok(context)
    }

    /// When the first certificate or revocation list expires, in seconds since the Unix epoch.
    pub(crate) fn first_expiry_s(&self) -> Option<i64> {
        self.contexts
            .iter()
            .filter_map(|(_, context)| context.first_expiry_s())
            .min()
    }

    /// Compares the contents of the stores regularly. Kubernetes replaces them by a change of a
    /// link, which a watch on their names would miss. Ends the connections of distrusted peers.
    pub(crate) async fn reload_forever(self: Arc<Self>) {
        while !self.contexts.is_empty() {
            sleep(RELOAD_INTERVAL).await;
            let this = Arc::clone(&self);
            if let Err(error) = spawn_blocking(move || this.reload()).await {
                error!(%error, "cannot reload the TLS stores");
            }
        }
    }

    fn reload(&self) {
        let (was_stale, mut is_stale) = (self.has_stale_stores.load(Relaxed), false);
        for (settings, context) in &self.contexts {
            match context.reload() {
                Ok(true) => info!(settings, "reloaded the TLS stores"),
                Ok(false) => {}
                Err(_) if was_stale => is_stale = true,
                Err(error) => {
                    is_stale = true;
                    error!(settings, %error, "cannot reload the TLS stores; keeping the old ones");
                }
            }
            for peer in context.close_distrusted() {
                warn!(
                    settings, subject = ?peer.subject, connections = peer.connections,
                    "closing connections, because their certificate {}", peer.problem
                );
            }
        }
        self.has_stale_stores.store(is_stale, Relaxed);
    }
}

/// Checks that a trusted certificate suits a client at `peer`. The error is the reason.
pub(crate) fn check_client_certificate(
    config: &Config,
    certificate: &CertificateInfo,
    peer: IpAddr,
) -> Result<(), &'static str> {
    if config.client_port.tls.checks_client_host() && !certificate.addresses.contains(&peer) {
        return Err("it does not name the client's address");
    }
    if certificate.subject.len() > config.core.limits.identity_bytes_max {
        return Err("its subject exceeds limits.identityBytes");
    }
    Ok(())
}

#[expect(
    clippy::disallowed_methods,
    reason = "the Kerberos library reads this variable"
)]
fn check_logins(sasl: &SaslConfig) -> Result<(), ConfigError> {
    if let Some(path) = &sasl.krb5_conf
        && std::env::var("KRB5_CONFIG").ok().as_deref() != path.to_str()
    {
        let text = "the environment variable KRB5_CONFIG must name the same file";
        return Err(invalid("java.security.krb5.conf", text));
    }
    if sasl.requires_peer_login && sasl.peers.is_none() {
        return Err(invalid(
            "SASL",
            "required logins of servers need a login to check them",
        ));
    }
    let servers = sasl
        .clients
        .iter()
        .chain(&sasl.peers)
        .map(ServerLogin::check);
    let mut checks = servers.chain(sasl.own_login.iter().map(ClientLogin::check));
    checks.try_for_each(|result| result.map_err(|error| invalid("the JAAS file", error)))
}
