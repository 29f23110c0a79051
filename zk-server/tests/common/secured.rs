//! Settings, certificates and requests for servers with TLS and SASL.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use zk_server::Config;
use zk_server::config::ConfigSources;
use zk_tls::{TlsConfig, TlsContext};

use super::WAIT_MAX;

pub(crate) const TLS_LINES: &str = "secureClientPort=0 secureClientPortAddress=127.0.0.1 \
    ssl.keyStore.location=@server.jks ssl.keyStore.password=secret ssl.trustStore.location=@ca.pem";
pub(crate) const SASL_LINES: &str = "java.security.auth.login.config=jaas \
    authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
pub(crate) const ADMIN_LINES: &str = "admin.enableServer=true admin.serverPort=0 \
    ssl.quorum.keyStore.location=@server.pem ssl.quorum.trustStore.location=@ca.pem";
const JAAS: &str = "Server { M required user_bob=secret user_admin=secret; };";

pub(crate) fn golden(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../tests/golden/tls")
        .join(name)
}

/// Blanks separate the lines, and `@` stands for the directory of the certificates.
pub(crate) fn parse_config(dir: &Path, lines: &str) -> Config {
    let lines = lines
        .replace(' ', "\n")
        .replace('@', golden("").to_str().unwrap());
    let text = format!(
        "dataDir={}\nforceSync=no\n4lw.commands.whitelist=*\nadmin.enableServer=false\n{lines}",
        dir.display()
    );
    let sources = ConfigSources {
        path: Path::new("zoo.cfg"),
        text: text.as_bytes(),
        jvm_flags: &[],
        overrides: &[],
    };
    let read = |path: &Path| Ok(path.ends_with("jaas").then(|| JAAS.to_owned()));
    Config::parse(&sources, read).unwrap().config
}

pub(crate) fn tls(key_store: Option<&str>) -> TlsConfig {
    let mut config = TlsConfig::default().trust_store(golden("ca.pem"));
    config.key_store = key_store.map(|name| golden(name).into());
    config
}

/// Sends bytes, and returns all that the server sends until it closes the connection.
pub(crate) async fn exchange(address: SocketAddr, tls: Option<TlsConfig>, bytes: &[u8]) -> String {
    let socket = TcpStream::connect(address).await.unwrap();
    let mut stream: Box<dyn zk_client::Transport> = match tls.map(TlsContext::load) {
        Some(tls) => Box::new(tls.unwrap().connect("localhost", socket).await.unwrap()),
        None => Box::new(socket),
    };
    let mut answer = Vec::new();
    let talk = async {
        stream.write_all(bytes).await?;
        stream.flush().await?;
        stream.read_to_end(&mut answer).await
    };
    _ = timeout(WAIT_MAX, talk)
        .await
        .expect("the server closes the connection");
    String::from_utf8_lossy(&answer).into_owned()
}

pub(crate) async fn http_get(
    address: SocketAddr,
    tls: Option<TlsConfig>,
    path: &str,
    header: &str,
) -> String {
    let request = format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n{header}\r\n\r\n");
    exchange(address, tls, request.as_bytes()).await
}
