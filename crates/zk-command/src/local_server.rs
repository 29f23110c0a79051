//! The server on this machine. Without `--server`, zk connects as that server's `zoo.cfg` requires.
#![expect(clippy::disallowed_methods, reason = "it reads that file")]

use std::path::Path;
use std::sync::LazyLock;

use anyhow::anyhow;
use zk_startup::Config;
use zk_startup::config::{JVM_VARIABLES, ListenAddress, parse_properties};

const CONFIG_FILE: &str = "/etc/zk-server/zoo.cfg";

/// `None` if this user cannot read the configuration.
static LOCAL_SERVER: LazyLock<Option<LocalServer>> =
    LazyLock::new(|| LocalServer::read(Path::new(CONFIG_FILE)));

struct LocalServer {
    address: String,
    /// The server's stores and its JAAS file, as properties of Java's client.
    properties: Vec<(String, String)>,
}

/// The default of `--server`.
pub(crate) fn default_address() -> &'static str {
    LOCAL_SERVER
        .as_ref()
        .map_or("localhost:2181", |server| &server.address)
}

/// The default properties for these servers. Only the local server has any.
pub(crate) fn properties_for(servers: &str) -> &'static [(String, String)] {
    match &*LOCAL_SERVER {
        Some(local) if local.address == servers => &local.properties,
        _ => &[],
    }
}

/// Reads a `zoo.cfg` as the server does. The variables may name its stores and its JAAS file.
pub(crate) fn load_config(path: &Path) -> anyhow::Result<Config> {
    let values = JVM_VARIABLES.map(|name| std::env::var_os(name).unwrap_or_default());
    let values = values.each_ref().map(|value| value.to_string_lossy());
    let texts = values.iter().map(|value| &**value);
    let jvm_flags: Vec<_> = JVM_VARIABLES.into_iter().zip(texts).collect();
    // The text of the error already contains its cause.
    let loaded = Config::load(path, &jvm_flags, &[]).map_err(|error| anyhow!("{error}"))?;
    Ok(loaded.config)
}

impl LocalServer {
    fn read(path: &Path) -> Option<Self> {
        let config = load_config(path).ok()?;
        let [plain, secure] = config.client_port.endpoints();
        let needs_tls = plain.0 == ListenAddress::Nowhere;
        let (listening, port) = if needs_tls { secure } else { plain };
        let host = match (&listening, &config.membership) {
            (ListenAddress::Host(host), _) => host.clone(),
            // The certificate names the machine.
            (_, Some(membership)) if needs_tls => membership
                .own_server()
                .addresses()
                .first()?
                .host
                .as_str()
                .to_owned(),
            (_, None) if needs_tls => rustix::system::uname()
                .nodename()
                .to_string_lossy()
                .into_owned(),
            _ => "localhost".to_owned(),
        };
        let mut properties = Vec::new();
        if needs_tls {
            properties.push(("zookeeper.client.secure".to_owned(), "true".to_owned()));
        }
        for line in parse_properties(&std::fs::read(path).ok()?).ok()? {
            if line.key.starts_with("ssl.keyStore.") || line.key.starts_with("ssl.trustStore.") {
                properties.push((format!("zookeeper.{}", line.key), line.value));
            } else if line.key == "java.security.auth.login.config" {
                properties.push((line.key, line.value));
            }
        }
        let address = if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        };
        Some(Self {
            address,
            properties,
        })
    }
}
