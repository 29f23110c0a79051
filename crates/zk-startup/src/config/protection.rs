//! The rules between the keys that protect a server. The server honours each of them, or refuses
//! to start.

use zk_proto::Id;
use zk_tls::ClientAuth;

use super::error::{ConfigError, invalid};
use super::key::KeyHandling;
use super::resolve::SettingsResolver;
use super::sasl::JAAS_KEY;
use super::settings::Setting;
use super::table::{ENSEMBLE_PROVIDER, SASL_PROVIDER, X509_PROVIDER, is_tls_key};
use super::{Config, SecurePortConfig, TlsConfig};

impl Config {
    /// Adds a secure client port on the address of the ordinary one, and uses TLS between servers.
    /// All peers need a certificate that `files` trusts. If `secure_port` is 0, the system chooses
    /// one.
    pub fn use_tls(&mut self, files: &TlsConfig, secure_port: u16) {
        self.client_port.secure = Some(SecurePortConfig {
            address: self.client_port.address.clone(),
            port: secure_port,
        });
        self.client_port.tls.files = files.clone();
        self.quorum.tls.files = files.clone();
        (self.quorum.dials_tls, self.core.auth.x509_enabled) = (true, true);
    }

    /// Whether every other server must present a certificate or authenticate.
    #[must_use]
    pub fn authenticates_members(&self) -> bool {
        let quorum = &self.quorum;
        let has_only_tls = quorum.dials_tls && !quorum.accepts_tls_and_plain;
        self.sasl.requires_peer_login || has_only_tls && quorum.tls.client_auth == ClientAuth::Need
    }
}

impl SettingsResolver<'_> {
    pub(super) fn apply_protection(
        &self,
        config: &mut Config,
        warnings: &mut Vec<String>,
    ) -> Result<(), ConfigError> {
        self.check_refused_keys(config, warnings)?;
        self.apply_providers(config);
        self.apply_sasl(config, warnings)?;
        self.apply_enforced_auth(config, warnings)?;
        self.check_tls(config)?;
        self.warn_of_unused_protections(config, warnings);
        warn_of_open_ensemble(config, warnings);
        Ok(())
    }

    fn check_refused_keys(
        &self,
        config: &Config,
        warnings: &mut Vec<String>,
    ) -> Result<(), ConfigError> {
        for Setting {
            key,
            name,
            text,
            value,
            origin,
        } in &self.list
        {
            if !matches!(key.status, KeyHandling::Refused(_)) || key.matches_fixed_behavior(value) {
                continue;
            }
            if uses_tls(config) || !is_tls_key(key) {
                let reason = key.description;
                return Err(invalid(
                    origin,
                    format!("{name}={text} is refused: {reason}"),
                ));
            }
            warnings.push(format!("{origin}: {name} has no effect: no port uses TLS"));
        }
        Ok(())
    }

    fn apply_providers(&self, config: &mut Config) {
        let providers = || {
            self.list
                .iter()
                .filter(|setting| setting.key.name == "authProvider.")
        };
        let has = |class| providers().any(|provider| provider.text == class);
        let auth = &mut config.core.auth;
        auth.sasl_enabled = has(SASL_PROVIDER);
        auth.x509_enabled = has(X509_PROVIDER);
        auth.ensemble_enabled = has(ENSEMBLE_PROVIDER);
        auth.x509_enabled |= config.client_port.has_tls();
        let further = self
            .list
            .iter()
            .filter(|setting| setting.key.name == "superUser.");
        auth.super_users
            .extend(further.map(|user| Id::new("sasl", &*user.text)));
    }

    fn apply_enforced_auth(
        &self,
        config: &mut Config,
        warnings: &mut Vec<String>,
    ) -> Result<(), ConfigError> {
        let auth = &mut config.core.auth;
        let only_sasl = self.switched_on("sessionRequireClientSASLAuth");
        if only_sasl.is_some() {
            auth.enforced_schemes = vec!["sasl".to_owned()];
        }
        let Some(enabled) = only_sasl.or(self.switched_on("enforce.auth.enabled")) else {
            return Ok(());
        };
        if auth.enforced_schemes.is_empty() {
            return Err(enabled.conflict("expected schemes in enforce.auth.schemes"));
        }
        // One scheme is enough for a client.
        let needs_certificate = auth.enforced_schemes.iter().all(|scheme| scheme == "x509");
        let lacks_certificates =
            needs_certificate && !config.client_port.tls.requests_certificates();
        for scheme in &auth.enforced_schemes {
            // The scheme stays enforced, so the server can start wherever Apache's does.
            let (can_start, remedy) = match scheme.as_str() {
                "digest" if !auth.digest_enabled => {
                    (false, "DigestAuthenticationProvider.enabled=true")
                }
                "sasl" if config.sasl.clients.is_none() => (
                    self.get(JAAS_KEY).is_none(),
                    "a JAAS file with a section Server",
                ),
                "sasl" if !auth.sasl_enabled => {
                    (false, "SASLAuthenticationProvider as an authProvider.N")
                }
                "x509" if !config.client_port.has_tls() => {
                    (auth.x509_enabled, "a secureClientPort")
                }
                "x509" if lacks_certificates => {
                    (true, "a trust store, and ssl.clientAuth=need or want")
                }
                "ip" | "digest" | "sasl" | "x509" => continue,
                _ => (false, "one of the schemes ip, digest, sasl and x509"),
            };
            let message = format!("no client could authenticate with {scheme}: expected {remedy}");
            let problem = enabled.conflict(&message);
            if !can_start {
                return Err(problem);
            }
            warnings.push(problem.to_string());
        }
        Ok(())
    }

    fn check_tls(&self, config: &Config) -> Result<(), ConfigError> {
        for prefix in ["ssl.", "ssl.quorum."] {
            let location = format!("{prefix}crl.location");
            let checks = self.switched_on(&format!("{prefix}crl"));
            if let Some(checks) =
                checks.filter(|_| uses_tls(config) && self.get(&location).is_none())
            {
                let message = format!("this server downloads no lists: name a file in {location}");
                return Err(checks.conflict(&message));
            }
        }
        if config.admin.is_enabled && config.admin.needs_client_auth && !config.admin.forces_https {
            let message = "admin.needClientAuth=true needs admin.forceHttps=true, because a \
                           client without TLS presents no certificate";
            return Err(invalid(self.origin("admin.needClientAuth"), message));
        }
        Ok(())
    }

    /// Warns where the operator may believe that a port is protected.
    fn warn_of_unused_protections(&self, config: &Config, warnings: &mut Vec<String>) {
        let (quorum, admin) = (&config.quorum, &config.admin);
        let uses_quorum_stores =
            quorum.dials_tls || quorum.accepts_tls_and_plain || admin.has_tls();
        let has_https = config.metrics.is_enabled && config.metrics.https_port.is_some();
        let https_remedy = "set metricsProvider.httpsPort and metricsProvider.className";
        for (key, is_used, remedy) in [
            (
                "metricsProvider.ssl.keyStore.location",
                has_https,
                https_remedy,
            ),
            (
                "metricsProvider.ssl.trustStore.location",
                has_https,
                https_remedy,
            ),
            (
                "ssl.keyStore.location",
                config.client_port.has_tls(),
                "set secureClientPort",
            ),
            (
                "ssl.quorum.keyStore.location",
                uses_quorum_stores,
                "set sslQuorum=true",
            ),
            (
                "ensembleAuthName",
                config.core.auth.ensemble_enabled,
                "set its authProvider.N",
            ),
        ] {
            if let Some(setting) = self.get(key).filter(|_| !is_used) {
                warnings.push(format!("{}: {key} is not used: {remedy}", setting.origin));
            }
        }
        for (prefix, tls) in [
            ("ssl", &config.client_port.tls),
            ("ssl.quorum", &quorum.tls),
        ] {
            for (key, is_unused, remedy) in [
                (
                    "clientAuth",
                    tls.client_auth == ClientAuth::Want && !tls.requests_certificates(),
                    "trustStore.location",
                ),
                (
                    "clientHostnameVerification",
                    tls.verifies_client_host && !tls.checks_client_host(),
                    "hostnameVerification=true",
                ),
            ] {
                if let Some(setting) = self.get(&format!("{prefix}.{key}")).filter(|_| is_unused) {
                    let (origin, key) = (&setting.origin, &setting.name);
                    warnings.push(format!(
                        "{origin}: {key} is not used: set {prefix}.{remedy}"
                    ));
                }
            }
        }
    }
}

fn uses_tls(config: &Config) -> bool {
    let has_quorum_tls = config.quorum.dials_tls || config.quorum.accepts_tls_and_plain;
    let has_https = config.admin.has_tls() || config.metrics.https_port.is_some();
    config.client_port.has_tls() || has_quorum_tls || has_https
}

/// Warns if the members have TLS or SASL, and still accept unauthenticated peers.
fn warn_of_open_ensemble(config: &Config, warnings: &mut Vec<String>) {
    let quorum = &config.quorum;
    let has_tls = quorum.dials_tls || quorum.accepts_tls_and_plain;
    let has_protection = config.membership.is_some() && has_tls || config.sasl.peers.is_some();
    if has_protection && !config.authenticates_members() {
        let warning = "anybody can join the ensemble: set quorum.auth.serverRequireSasl=true, or \
                       sslQuorum=true with ssl.quorum.clientAuth=need and without portUnification";
        warnings.push(warning.to_owned());
    }
}
