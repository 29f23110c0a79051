//! Settings of a server and its clients, with and without TLS and SASL.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use serde_json::{Value, json};
use zk_tests::{ServerProcess, ServerSettings, reserve_address};

/// A client with this session timeout sends its first ping after the time limit of a test. So a
/// wait that only a ping would end fails the test.
pub(super) const TIMEOUT_WITHOUT_PINGS_MS: &str = "3600000";

const SASL_PROVIDER: &str = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
pub(super) const JAAS_KEY: &str = "java.security.auth.login.config";
pub(super) const DIGEST_MODULE: &str =
    "org.apache.zookeeper.server.auth.DigestLoginModule required";

pub(super) fn golden(name: &str) -> String {
    format!("{}/golden/tls/{name}", env!("CARGO_MANIFEST_DIR"))
}

pub(super) fn write_file(directory: &Path, name: &str, text: &str) -> String {
    fs::write(directory.join(name), text).unwrap();
    directory.join(name).to_str().unwrap().to_owned()
}

pub(super) fn sasl_settings(directory: &Path, jaas: &str) -> ServerSettings {
    let settings = ServerSettings::new(directory).set("authProvider.1", SASL_PROVIDER);
    settings.with_system_property(JAAS_KEY, &write_file(directory, "server.jaas", jaas))
}

pub(super) fn with_secure_port(settings: ServerSettings, secure: SocketAddr) -> ServerSettings {
    settings
        .set(
            "serverCnxnFactory",
            "org.apache.zookeeper.server.NettyServerCnxnFactory",
        )
        .set("secureClientPort", &secure.port().to_string())
        .set("secureClientPortAddress", "127.0.0.1")
        .set("ssl.clientAuth", "want")
        .set("ssl.keyStore.location", &golden("server.jks"))
        .set("ssl.keyStore.password", "secret")
        .set("ssl.trustStore.location", &golden("trust.p12"))
        .set("ssl.trustStore.password", "secret")
}

pub(super) fn java_tls_flags() -> String {
    format!(
        "-Dzookeeper.client.secure=true -Dzookeeper.ssl.trustStore.location={} \
         -Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty",
        golden("ca.pem")
    )
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protection {
    None,
    TlsAndSasl,
}

/// The settings of a standalone server, and those with which clients connect to it.
pub(super) struct Deployment {
    pub(super) settings: ServerSettings,
    pub(super) java_flags: String,
    pub(super) kazoo_options: Value,
    secure_address: Option<SocketAddr>,
}

impl Deployment {
    pub(super) fn new(directory: &Path, protection: Protection) -> Self {
        if protection == Protection::None {
            return Self {
                settings: ServerSettings::new(directory),
                java_flags: String::new(),
                kazoo_options: json!({}),
                secure_address: None,
            };
        }
        let jaas = format!(
            "Server {{ {DIGEST_MODULE} user_bob=secret; }};\n\
             Client {{ {DIGEST_MODULE} username=bob password=secret; }};"
        );
        let address = reserve_address();
        let settings = sasl_settings(directory, &jaas).set("sessionRequireClientSASLAuth", "true");
        let jaas_file = write_file(directory, "client.jaas", &jaas);
        let login = json!({ "mechanism": "DIGEST-MD5", "username": "bob", "password": "secret" });
        let ca = golden("ca.pem");
        Self {
            settings: with_secure_port(settings, address),
            java_flags: format!("{} -D{JAAS_KEY}={jaas_file}", java_tls_flags()),
            kazoo_options: json!({ "use_ssl": true, "ca": ca, "sasl_options": login }),
            secure_address: Some(address),
        }
    }

    /// Gives every session [`TIMEOUT_WITHOUT_PINGS_MS`].
    pub(super) fn without_pings(mut self) -> Self {
        for key in ["minSessionTimeout", "maxSessionTimeout"] {
            self.settings = self.settings.set(key, TIMEOUT_WITHOUT_PINGS_MS);
        }
        self
    }

    /// The address to which the clients connect.
    pub(super) fn address(&self, server: &ServerProcess) -> SocketAddr {
        self.secure_address.unwrap_or(server.address())
    }
}
