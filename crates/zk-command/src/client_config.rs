//! Client settings in the form of zkCli: Java properties in a file and in `-D` flags, and a JAAS
//! file (`ZKClientConfig`, 3.9.5).
#![expect(
    clippy::disallowed_methods,
    reason = "it reads files and the environment"
)]

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;
use std::sync::Once;
use std::time::Duration;

use zk_client::{ClientConfig, ClientLogin, StoreFile, TlsConfig};
use zk_sasl::JaasFile;
use zk_startup::config::{JVM_VARIABLES, JvmFlags, parse_jaas_path, parse_properties};

use crate::error::{CliError, Result};

/// These keys have no effect, and protect nothing.
const IGNORED_KEYS: [&str; 4] = [
    "zookeeper.clientCnxnSocket",
    "zookeeper.ssl.keyStore.type",
    "zookeeper.ssl.trustStore.type",
    "zookeeper.ssl.sslProvider",
];
/// zk cannot honour these keys, unless their value is `false`.
const REFUSED_TLS_KEYS: [&str; 6] = [
    "com.sun.net.ssl.checkRevocation",
    "jdk.tls.client.cipherSuites",
    "jdk.tls.client.protocols",
    "zookeeper.ssl.crl",
    "zookeeper.ssl.ocsp",
    "zookeeper.ssl.context.supplier.class",
];

/// The properties that are not applied yet.
#[derive(Default)]
pub(crate) struct ClientProperties(BTreeMap<String, PropertyValue>);

#[derive(Clone)]
struct PropertyValue {
    text: String,
    /// The variable, or the file and the line.
    origin: String,
    is_from_file: bool,
}

impl ClientProperties {
    /// Reads the variables that `zkCli.sh` passes to Java, and then the file.
    pub(crate) fn read(defaults: &[(String, String)], file: Option<&Path>) -> Result<Self> {
        let mut properties = Self::default();
        for variable in JVM_VARIABLES.map(|name| name.replace("SERVER", "CLIENT")) {
            let text = std::env::var(&variable).unwrap_or_default();
            let flags =
                JvmFlags::parse(&variable, &text).map_err(|error| usage(&variable, error))?;
            for (key, text) in flags.properties {
                properties.insert(key, &text, variable.clone(), false);
            }
        }
        if let Some(file) = file {
            let content = std::fs::read(file).map_err(|error| usage(file.display(), error))?;
            let lines = parse_properties(&content)
                .map_err(|error| usage(format!("{}:{}", file.display(), error.line), error))?;
            for line in lines {
                let origin = format!("{}:{}", file.display(), line.line);
                properties.insert(line.key, &line.value, origin, true);
            }
        }
        // The user's stores must not get the passwords of others.
        if !properties
            .0
            .keys()
            .any(|key| key.starts_with("zookeeper.ssl."))
        {
            for (key, text) in defaults {
                if !properties.0.contains_key(key) {
                    properties.insert(key.clone(), text, "zoo.cfg".to_owned(), false);
                }
            }
        }
        Ok(properties)
    }

    /// Whether the client has TLS properties, and none that turns TLS on or off.
    pub(crate) fn suggests_tls(&self) -> bool {
        let has_tls_property = self.0.iter().any(|(key, value)| {
            let is_for_client = value.is_from_file || value.origin == "CLIENT_JVMFLAGS";
            is_for_client && key.starts_with("zookeeper.ssl.")
        });
        has_tls_property && !self.0.contains_key("zookeeper.client.secure")
    }

    /// Applies the properties, and warns once about unused ones. `jaas` replaces the JAAS file
    /// that they name. If `config` already has TLS, its properties count without `client.secure`.
    pub(crate) fn apply(mut self, jaas: Option<&Path>, config: &mut ClientConfig) -> Result {
        static WARNINGS: Once = Once::new();
        config.sasl = self.take_login(jaas)?;
        let is_secure = self.take_parsed("zookeeper.client.secure")?;
        if is_secure == Some(true) || config.java_tls.is_some() {
            config.java_tls = Some(self.take_tls()?);
        }
        if let Some(timeout_ms) = self.take_parsed::<u32>("zookeeper.request.timeout")? {
            let timeout = Duration::from_millis(timeout_ms.into());
            config.request_timeout = Some(timeout).filter(|timeout| !timeout.is_zero());
        }
        if let Some(bytes) = self.take_size("jute.maxbuffer")? {
            config.max_reply_bytes = bytes;
            // Java's client does not limit the length of requests. So this setting can only raise
            // the limit.
            config.max_request_bytes = config.max_request_bytes.max(bytes);
        }
        // The other variables may also have the settings of a server.
        self.0.retain(|key, value| {
            let is_tls_flag = value.origin == "CLIENT_JVMFLAGS" && key.contains(".ssl.");
            (value.is_from_file || is_tls_flag) && !IGNORED_KEYS.contains(&&**key)
        });
        WARNINGS.call_once(|| {
            for (key, PropertyValue { origin, .. }) in self.0 {
                eprintln!("zk: {origin}: ignoring {key}, which has no effect here");
            }
        });
        Ok(())
    }

    fn take_tls(&mut self) -> Result<TlsConfig> {
        let mut tls = TlsConfig::default();
        tls.crl_file = self.take("zookeeper.ssl.crl.location").map(Into::into);
        if tls.crl_file.is_some() {
            self.take("zookeeper.ssl.crl");
        }
        for key in REFUSED_TLS_KEYS {
            let is_on = |value: &PropertyValue| !value.text.eq_ignore_ascii_case("false");
            if let Some(value) = self.0.remove(key).filter(is_on) {
                return Err(usage(value.origin, format!("{key} is not supported")));
            }
        }
        let shared = self.take_store("zookeeper.ssl.keyStore");
        tls.key_store = self.take_store("zookeeper.ssl.client.keyStore").or(shared);
        tls.trust_store = self.take_store("zookeeper.ssl.trustStore").or_else(|| {
            let store = StoreFile::new(self.take("javax.net.ssl.trustStore")?);
            Some(
                store.password(
                    self.take("javax.net.ssl.trustStorePassword")
                        .unwrap_or_default(),
                ),
            )
        });
        let split = |list: String| list.split(',').map(|item| item.trim().to_owned()).collect();
        let highest = self.take("zookeeper.ssl.protocol");
        let protocols = self.take("zookeeper.ssl.enabledProtocols");
        let protocols = protocols.or(highest.filter(|highest| highest == "TLSv1.2"));
        tls.protocols = protocols.map(split).unwrap_or_default();
        tls.cipher_suites = self
            .take("zookeeper.ssl.ciphersuites")
            .map(split)
            .unwrap_or_default();
        tls.verifies_host_name = self
            .take_parsed("zookeeper.ssl.hostnameVerification")?
            .unwrap_or(true);
        Ok(tls)
    }

    fn take_store(&mut self, prefix: &str) -> Option<StoreFile> {
        let mut store = StoreFile::new(self.take(&format!("{prefix}.location"))?);
        store.password = self.take(&format!("{prefix}.password")).unwrap_or_default();
        store.password_file = self.take(&format!("{prefix}.passwordPath")).map(Into::into);
        Some(store)
    }

    /// As in Java, the file of a property may lack the default section. It is then a server's.
    fn take_login(&mut self, jaas: Option<&Path>) -> Result<Option<ClientLogin>> {
        let all = self.0.clone();
        let is_enabled = self.take_parsed("zookeeper.sasl.client")?.unwrap_or(true);
        let named = self.take("java.security.auth.login.config");
        let named = named.as_deref().filter(|_| is_enabled).map(parse_jaas_path);
        let Some(path) = jaas.or(named) else {
            return Ok(None);
        };
        let fail = |error: &dyn Display| usage(path.display(), error);
        let text = zk_text::decode(&std::fs::read(path).map_err(|error| fail(&error))?);
        let property = |name: &str| all.get(name).map(|value| value.text.clone());
        let file = JaasFile::parse(&text, property).map_err(|error| fail(&error))?;
        let section = self.take("zookeeper.sasl.clientconfig");
        let is_required = jaas.is_some() || section.is_some();
        let section = section.as_deref().unwrap_or("Client");
        let mut login = file.client_login(section).map_err(|error| fail(&error))?;
        match &mut login {
            None if is_required => return Err(fail(&format_args!("expected a section {section}"))),
            Some(ClientLogin::Kerberos(login)) => {
                login.server_principal = Some(self.take_server_principal());
                check_krb5_conf(self.0.remove("java.security.krb5.conf"))?;
            }
            _ => {}
        }
        Ok(login)
    }

    fn take_server_principal(&mut self) -> String {
        let service = self.take("zookeeper.sasl.client.username");
        let realm = self
            .take("zookeeper.server.realm")
            .map(|realm| format!("@{realm}"));
        let (service, realm) = (
            service.as_deref().unwrap_or("zookeeper"),
            realm.unwrap_or_default(),
        );
        self.take("zookeeper.server.principal")
            .unwrap_or(format!("{service}/_HOST{realm}"))
    }

    fn insert(&mut self, key: String, text: &str, origin: String, is_from_file: bool) {
        let text = text.trim().to_owned();
        self.0.insert(
            key,
            PropertyValue {
                text,
                origin,
                is_from_file,
            },
        );
    }

    fn take(&mut self, key: &str) -> Option<String> {
        Some(self.0.remove(key)?.text).filter(|text| !text.is_empty())
    }

    /// Reads a number that may be hexadecimal.
    fn take_size(&mut self, key: &str) -> Result<Option<usize>> {
        if let Some(value) = self.0.get_mut(key)
            && let Some(Ok(size)) = value
                .text
                .strip_prefix("0x")
                .map(|digits| usize::from_str_radix(digits, 16))
        {
            value.text = size.to_string();
        }
        self.take_parsed(key)
    }

    fn take_parsed<T: std::str::FromStr<Err: Display>>(&mut self, key: &str) -> Result<Option<T>> {
        let parse = |PropertyValue { text, origin, .. }| {
            let parsed = text.to_ascii_lowercase().parse();
            parsed.map_err(|error| usage(origin, format!("{key}={text}: {error}")))
        };
        self.0.remove(key).map(parse).transpose()
    }
}

/// The Kerberos library finds its configuration only in the environment.
fn check_krb5_conf(named: Option<PropertyValue>) -> Result {
    let exported = std::env::var("KRB5_CONFIG").unwrap_or_default();
    let Some(PropertyValue { text, origin, .. }) = named.filter(|setting| setting.text != exported)
    else {
        return Ok(());
    };
    Err(usage(
        origin,
        zk_startup::restart_with_krb5_conf(Path::new(&text)),
    ))
}

fn usage(location: impl Display, message: impl Display) -> CliError {
    CliError::Usage(format!("{location}: {message}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config_from_text(text: &str) -> Result<ClientConfig> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::io::Write::write_all(&mut file.as_file(), text.as_bytes()).unwrap();
        let mut config = ClientConfig::default();
        let properties = ClientProperties::read(&[], Some(file.path()))?;
        properties.apply(None, &mut config).map(|()| config)
    }

    #[test]
    fn timeouts_and_limits_are_applied() {
        let text = "# a comment\n\nzookeeper.request.timeout = 1500\njute.maxbuffer=4096\n\
            zookeeper.client.secure=false\nzookeeper.kinit=/usr/bin/kinit\n";
        let config = config_from_text(text).unwrap();
        assert_eq!(config.request_timeout, Some(Duration::from_millis(1500)));
        assert_eq!(config.max_reply_bytes, 4096);
        assert_eq!(config.max_request_bytes, 0xf_ffff);
        assert_eq!(config.java_tls, None);
        let config = config_from_text("jute.maxbuffer=0x400000").unwrap();
        assert_eq!(config.max_request_bytes, 4 << 20);
        let config = config_from_text("zookeeper.request.timeout: 0").unwrap();
        assert_eq!(config.request_timeout, None);
    }

    #[test]
    fn the_stores_of_zkcli_are_applied() {
        let text = "zookeeper.client.secure=TRUE\nzookeeper.ssl.keyStore.location=a.jks\n\
            zookeeper.ssl.keyStore.password=p\\\\w\nzookeeper.ssl.trustStore.location=ca.pem";
        let key_store = StoreFile::new("a.jks").password("p\\w");
        let expected = TlsConfig::default()
            .key_store(key_store)
            .trust_store("ca.pem");
        assert_eq!(config_from_text(text).unwrap().java_tls, Some(expected));
    }

    #[test]
    fn an_error_names_the_line_of_an_invalid_setting() {
        for (text, expected) in [
            (
                "zookeeper.client.secure=true\nzookeeper.ssl.ocsp=true",
                ":2: zookeeper.ssl.ocsp is not supported",
            ),
            (
                "zookeeper.client.secure=true\ncom.sun.net.ssl.checkRevocation=true",
                ":2: com.sun.net.ssl.checkRevocation is not supported",
            ),
            (
                "zookeeper.client.secure=true\nzookeeper.ssl.crl=true",
                ":2: zookeeper.ssl.crl is not supported",
            ),
            (
                "zookeeper.client.secure=yes",
                ":1: zookeeper.client.secure=yes",
            ),
            (
                "zookeeper.request.timeout=soon",
                ":1: zookeeper.request.timeout=soon: invalid digit",
            ),
        ] {
            let error = config_from_text(text).unwrap_err();
            assert_eq!(error.exit_code(), 2);
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
