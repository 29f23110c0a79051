//! Settings of SASL, and the JAAS file from which they come.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use zk_sasl::{ClientLogin, JaasError, JaasFile, NameRules, ServerLogin};

use super::Config;
use super::error::{ConfigError, invalid};
use super::resolve::SettingsResolver;

pub(super) const JAAS_KEY: &str = "java.security.auth.login.config";
/// Each of these keys needs the one before it.
const QUORUM_KEYS: [&str; 3] = [
    "quorum.auth.enableSasl",
    "quorum.auth.learnerRequireSasl",
    "quorum.auth.serverRequireSasl",
];

/// The logins of clients and of other servers. `Debug` hides all passwords.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct SaslConfig {
    /// Checks the logins of clients. Without it, their logins prove nothing.
    pub clients: Option<ServerLogin>,
    /// Turns the names of clients into ids.
    pub name_rules: NameRules,
    /// Checks the logins of other servers.
    pub peers: Option<ServerLogin>,
    /// Whether this server refuses other servers that do not authenticate. It needs `peers`.
    pub requires_peer_login: bool,
    /// The login of this server at the others.
    pub own_login: Option<ClientLogin>,
    /// The file that the environment variable `KRB5_CONFIG` must name. The binary sets it.
    pub krb5_conf: Option<PathBuf>,
}

/// The file in a value of `java.security.auth.login.config`. Java also accepts a URL, and a further
/// `=` that excludes its default files.
#[must_use]
pub fn parse_jaas_path(value: &str) -> &Path {
    let path = value.trim_start_matches('=');
    Path::new(path.strip_prefix("file:").unwrap_or(path))
}

impl SettingsResolver<'_> {
    /// Reads the JAAS file, and checks the keys that depend on it.
    pub(super) fn apply_sasl(
        &self,
        config: &mut Config,
        warnings: &mut Vec<String>,
    ) -> Result<(), ConfigError> {
        if let Some(setting) = self.get("security.auth_to_local") {
            let rules = NameRules::parse(&setting.text);
            let rules = rules.map_err(|error| setting.conflict(&error.to_string()))?;
            let old = std::mem::replace(&mut config.sasl.name_rules, rules);
            let rules = &mut config.sasl.name_rules;
            (rules.removes_host, rules.removes_realm) = (old.removes_host, old.removes_realm);
        }
        let jaas = self.read_jaas()?;
        let section = self.text_or("sasl.serverconfig", "Server");
        config.sasl.clients = jaas
            .server_login(section)
            .map_err(|error| self.jaas_error(&error))?;
        if let Some(named) = self.get("sasl.serverconfig") {
            let missing = || named.conflict(&format!("expected this section in {JAAS_KEY}"));
            config.sasl.clients.as_ref().ok_or_else(missing)?;
        }
        if let Some(ServerLogin::DigestMd5(users)) = &mut config.sasl.clients
            && let Some(password) = self.get("SASLAuthenticationProvider.superPassword")
            && let Some(known) = Arc::make_mut(users).get_mut("super")
        {
            known.clone_from(&password.text);
        }
        if config.membership.is_some() {
            self.apply_quorum_sasl(&jaas, &mut config.sasl, warnings)?;
        }
        self.check_fips_mode(&config.sasl)?;
        warnings.extend(self.explain_unused_passwords(&jaas, section));
        warnings.extend(self.explain_missing_users(&jaas, section, config));
        if config.sasl.clients.is_some() && !config.core.auth.sasl_enabled {
            warnings.push(
                "clients can authenticate with SASL, but ACLs cannot name them: set authProvider.1=\
                 org.apache.zookeeper.server.auth.SASLAuthenticationProvider"
                    .to_owned(),
            );
        }
        Ok(())
    }

    fn explain_unused_passwords(&self, jaas: &JaasFile, section: &str) -> Vec<String> {
        let file = self.text_or(JAAS_KEY, "");
        let unused = jaas.find_unused_passwords(section).into_iter();
        unused.map(|cause| format!("{file}: {cause}")).collect()
    }

    /// Returns a warning if the JAAS file lets no client log in, although it seems meant to.
    fn explain_missing_users(
        &self,
        jaas: &JaasFile,
        section: &str,
        config: &Config,
    ) -> Option<String> {
        let file = &self.get(JAAS_KEY)?.text;
        let cause = match (&config.sasl.clients, jaas.line_of(section)) {
            (Some(ServerLogin::DigestMd5(users)), Some(line)) if users.is_empty() => {
                format!("line {line}: the section {section} has no option user_NAME=\"password\"")
            }
            (None, _) if config.core.auth.sasl_enabled => format!("there is no section {section}"),
            _ => return None,
        };
        Some(format!(
            "{file}: {cause}, so no client can log in with SASL"
        ))
    }

    fn apply_quorum_sasl(
        &self,
        jaas: &JaasFile,
        sasl: &mut SaslConfig,
        warnings: &mut Vec<String>,
    ) -> Result<(), ConfigError> {
        for (needed, key) in QUORUM_KEYS.into_iter().zip(QUORUM_KEYS.into_iter().skip(1)) {
            if let Some(setting) = self.switched_on(key).filter(|_| !self.is_on(needed)) {
                return Err(setting.conflict(&format!("it needs {needed}=true")));
            }
        }
        let [enabled, logs_in, required] = QUORUM_KEYS;
        let Some(enabled) = self.switched_on(enabled) else {
            return Ok(());
        };
        let missing = |name| enabled.conflict(&format!("expected a section {name} in {JAAS_KEY}"));
        let name = self.text_or("quorum.auth.server.saslLoginContext", "QuorumServer");
        let peers = jaas
            .server_login(name)
            .map_err(|error| self.jaas_error(&error))?;
        sasl.peers = Some(peers.ok_or_else(|| missing(name))?);
        warnings.extend(self.explain_unused_passwords(jaas, name));
        let name = self.text_or("quorum.auth.learner.saslLoginContext", "QuorumLearner");
        let own = jaas
            .client_login(name)
            .map_err(|error| self.jaas_error(&error))?;
        let mut own = own.ok_or_else(|| missing(name))?;
        if let ClientLogin::Kerberos(login) = &mut own {
            let service = self.text_or(
                "quorum.auth.kerberos.servicePrincipal",
                "zkquorum/localhost",
            );
            login.server_principal = Some(service.to_owned());
        }
        sasl.own_login = self.is_on(logs_in).then_some(own);
        sasl.requires_peer_login = self.is_on(required);
        Ok(())
    }

    fn check_fips_mode(&self, sasl: &SaslConfig) -> Result<(), ConfigError> {
        let mut logins = sasl.clients.iter().chain(&sasl.peers);
        let has_md5 = logins.any(|login| matches!(login, ServerLogin::DigestMd5(_)));
        match self.switched_on("fips-mode").filter(|_| has_md5) {
            Some(fips) => Err(fips.conflict("it forbids DIGEST-MD5, which the JAAS file sets up")),
            None => Ok(()),
        }
    }

    /// Without the setting, the result has no sections.
    fn read_jaas(&self) -> Result<JaasFile, ConfigError> {
        let Some(setting) = self.get(JAAS_KEY) else {
            return Ok(JaasFile::default());
        };
        let text = self.read(parse_jaas_path(&setting.text))?;
        let text = text.ok_or_else(|| setting.conflict("there is no such file"))?;
        JaasFile::parse(&text, |name| self.system_property(name))
            .map_err(|error| self.jaas_error(&error))
    }

    fn jaas_error(&self, error: &JaasError) -> ConfigError {
        invalid(self.text_or(JAAS_KEY, ""), error)
    }
}
