//! The table of all entrances, protections and callers. Each cell is a request to a real server.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use tempfile::tempdir;
use zk_client::{Acl, Client, ClientLogin, ErrorKind, Id, Perms, TlsConfig};
use zk_server::config::ListenAddress;
use zk_server::{Config, RunningServer, describe_access};

use crate::common::secured::{
    ADMIN_LINES, SASL_LINES, TLS_LINES, exchange, http_get, parse_config, tls,
};
use crate::common::{assert_contains, start_server, start_when_unlocked};

/// Protections, the credentials of a caller, and all that this caller gets: on a client port, on
/// the admin port, and on the port for metrics. Callers cannot use a client port on loopback.
/// `root` is the only administrator of `/`, and an ACL hides one znode from all callers.
#[rustfmt::skip]
const TABLE: &[(&str, &[(&str, &str)])] = &[
    ("plain no-console", &[
        ("", "srvr read | srvr names cons | names"),
    ]),
    ("plain", &[
        ("", "srvr read | srvr names cons console | names"),
        ("root", "srvr read | srvr names cons console | names"),
        ("super", "srvr read copy | srvr names cons dump console copy restore shed | names"),
    ]),
    ("plain trusted-root", &[
        ("", "srvr read | srvr names cons console | names"),
        ("root", "srvr read copy | srvr names cons dump console copy restore shed | names"),
    ]),
    ("plain trusted-root no-acls", &[
        ("", "srvr read copy | srvr names cons dump console copy | names"),
    ]),
    ("plain words writable", &[
        ("", "srvr cons dump read | srvr names cons dump console write | names"),
    ]),
    ("plain loopback words writable", &[
        ("", "| srvr |"),
        ("super", "| srvr names cons dump copy restore shed |"),
    ]),
    ("tls words writable", &[
        ("", "| srvr |"),
        ("super", "| srvr |"),
        ("certificate", "srvr cons dump read | srvr |"),
    ]),
    ("tls plain loopback words writable", &[
        ("", "| srvr |"),
        ("super", "| srvr |"),
    ]),
    ("tls https", &[
        ("", "| |"),
        ("certificate", "srvr read | srvr names cons console | names"),
        ("certificate super",
            "srvr read copy | srvr names cons dump console copy restore shed | names"),
    ]),
    ("tls https other-ca words", &[
        ("certificate super", "| srvr names cons | names"),
    ]),
    ("tls optional", &[
        ("", "srvr read | srvr names cons console | names"),
    ]),
    ("tls optional x509", &[
        ("super", "srvr | srvr |"),
        ("certificate", "srvr read | srvr |"),
    ]),
    ("tls https x509", &[
        ("certificate", "srvr read | srvr names cons | names"),
    ]),
    ("plain disabled", &[
        ("super", "srvr read | srvr names cons dump console shed | names"),
    ]),
    ("plain sasl writable trusted-root", &[
        ("", "srvr | srvr |"),
        ("root", "srvr | srvr |"),
        ("sasl", "srvr read | srvr |"),
        ("super", "srvr | srvr names cons dump copy restore shed |"),
    ]),
    ("plain sasl words", &[
        ("", "srvr cons | srvr names cons | names"),
    ]),
];

const COMMON_LINES: &str = "4lw.commands.whitelist=srvr admin.serverAddress=0.0.0.0 \
    admin.rateLimiterIntervalInMS=0 \
    DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU= \
    metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
const HTTPS_LINES: &str = "admin.forceHttps=true admin.needClientAuth=true \
    metricsProvider.httpsPort=0 metricsProvider.ssl.keyStore.location=@server.pem \
    metricsProvider.ssl.trustStore.location=@ca.pem";

#[tokio::test]
async fn each_entrance_gives_each_caller_what_the_table_says() {
    let dir = tempdir().unwrap();
    create_tree(dir.path()).await;
    for (protections, callers) in TABLE {
        let config = protected_config(dir.path(), protections);
        let server = start_when_unlocked(config.clone()).await.unwrap();
        for (credentials, expected) in *callers {
            let caller = Caller {
                server: &server,
                config: &config,
                credentials,
            };
            let ports = [
                caller.try_client_port().await,
                caller.try_admin_port().await,
                caller.try_metrics_port().await,
            ];
            let granted = ports.join(&"|").join(" ");
            assert_eq!(granted, *expected, "{credentials:?} with {protections}");
            if credentials.is_empty() {
                assert_report_of_admin_port(&config, &ports[1]);
            }
        }
        server.shutdown().await.unwrap();
    }
}

#[test]
fn the_check_names_the_credentials_that_a_port_needs() {
    let (read, write) = (
        "read znodes that the ACLs allow",
        "write znodes that the ACLs allow",
    );
    let copy = "copy protected data";
    let replace = "replace all data";
    for (protections, purpose, callers) in [
        (
            "tls sasl https",
            write,
            "a client certificate and a SASL login",
        ),
        (
            "tls sasl https",
            replace,
            "a client certificate and the super user",
        ),
        ("tls sasl https", read, "nobody"),
        ("tls x509 https", read, "nobody"),
        (
            "plain",
            copy,
            "the super user, or an administrator of every znode",
        ),
        ("plain disabled", copy, "nobody"),
        ("plain disabled", replace, "nobody"),
    ] {
        let report = describe_access(&protected_config(Path::new("/data"), protections));
        assert_contains(&report.join("\n"), &format!("{purpose}: {callers}\n"));
    }
}

#[tokio::test]
async fn the_console_shows_nothing_before_a_required_login() {
    let dir = tempdir().unwrap();
    let config = protected_config(dir.path(), "plain digest");
    let server = start_when_unlocked(config).await.unwrap();
    let admin = on_loopback(server.admin_addr().unwrap());
    let body = r#"{"user": "a", "password": "b"}"#;
    let login = format!(
        "POST /console/api/login HTTP/1.0\r\nHost: localhost\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let answer = exchange(admin, None, login.as_bytes()).await;
    let cookie = answer.lines().find_map(|line| line.strip_prefix("set-"));
    for name in ["ensemble", "history", "clients", "node?path=/"] {
        let path = format!("/console/api/{name}");
        for (header, status) in [
            ("Authorization: digest a:b", " 401 "),
            ("Cookie: zk-console=guess", " 401 "),
            (cookie.unwrap(), " 200 OK"),
        ] {
            assert_contains(&http_get(admin, None, &path, header).await, status);
        }
    }
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn dump_ignores_the_header_of_a_proxy_and_its_refusal_names_the_whitelist() {
    let open = tempdir().unwrap();
    let protected = tempdir().unwrap();
    create_tree(protected.path()).await;
    for (dir, expected) in [
        (open, " 200 OK"),
        (protected, "add dump to 4lw.commands.whitelist"),
    ] {
        let config = protected_config(dir.path(), "plain");
        let server = start_when_unlocked(config).await.unwrap();
        let admin = on_loopback(server.admin_addr().unwrap());
        let answer = http_get(admin, None, "/commands/dump", "Authorization: Basic YTpi").await;
        assert_contains(&answer, expected);
        server.shutdown().await.unwrap();
    }
}

/// `zk-server check` must report exactly what an unauthenticated client gets.
fn assert_report_of_admin_port(config: &Config, granted: &[&str]) {
    let report = describe_access(config).join("\n");
    let mut ports = report.split("access to ");
    let report = ports.find(|port| port.starts_with("the admin")).unwrap();
    for (name, purpose) in [
        ("console", "read znodes that the ACLs allow"),
        ("write", "write znodes that the ACLs allow"),
        ("copy", "copy protected data"),
        ("restore", "replace all data"),
        ("dump", "list protected paths"),
        ("cons", "read sessions or settings"),
        ("srvr", "read statistics"),
    ] {
        let is_open = report.contains(&format!("{purpose}: anybody"));
        assert_eq!(is_open, granted.contains(&name), "{name}: {report}");
    }
}

async fn create_tree(dir: &Path) {
    let server = start_server(dir, |_| {}).await;
    let builder = Client::builder().servers(server.local_addr().to_string());
    let zk = builder.auth("digest", "root:test").connect().await.unwrap();
    let foreign = [Acl::new(Perms::ALL, Id::new("digest", "app:hash"))];
    zk.create("/protected", "").acl(foreign).await.unwrap();
    for (path, data) in [
        ("/payroll", ""),
        ("/zookeeper/quota/payroll", ""),
        (
            "/zookeeper/quota/payroll/zookeeper_limits",
            "count=9,bytes=-1",
        ),
        (
            "/zookeeper/quota/payroll/zookeeper_stats",
            "count=0,bytes=0",
        ),
    ] {
        zk.create(path, data).await.unwrap();
    }
    let own = [Acl::new(Perms::ALL, Id::new("auth", ""))];
    zk.set_acl("/", own).await.unwrap();
    server.shutdown().await.unwrap();
}

fn protected_config(dir: &Path, protections: &str) -> Config {
    let mut lines = vec![ADMIN_LINES, COMMON_LINES];
    if !protections.contains("no-console") {
        lines.push("admin.console=read-only");
    }
    for name in protections.split(' ') {
        lines.extend(match name {
            "plain" => vec!["clientPort=0"],
            "loopback" => vec!["clientPortAddress=127.0.0.1"],
            "tls" => vec![TLS_LINES, "secureClientPortAddress=0.0.0.0"],
            "optional" => vec!["ssl.clientAuth=want"],
            "other-ca" => vec!["ssl.trustStore.location=@other-ca.pem"],
            "x509" => vec!["enforce.auth.enabled=true enforce.auth.schemes=x509"],
            "digest" => vec!["enforce.auth.enabled=true enforce.auth.schemes=digest"],
            "disabled" => vec!["admin.snapshot.enabled=false admin.restore.enabled=false"],
            "sasl" => vec![SASL_LINES, "sessionRequireClientSASLAuth=true"],
            "https" => vec![HTTPS_LINES],
            "words" => vec!["4lw.commands.whitelist=*"],
            "no-console" => vec![],
            "writable" => vec!["admin.console=writable"],
            "trusted-root" => vec!["admin.trustRootAcl=true"],
            "no-acls" => vec!["skipACL=yes"],
            _ => panic!("unknown protection {name}"),
        });
    }
    let mut config = parse_config(dir, &lines.join(" "));
    config.metrics.port = 0;
    config
}

/// A caller that shows its credentials wherever a port accepts them.
struct Caller<'a> {
    server: &'a RunningServer,
    config: &'a Config,
    credentials: &'a str,
}

impl Caller<'_> {
    async fn try_client_port(&self) -> Vec<&'static str> {
        let (address, tls) = match self.server.secure_addr() {
            Some(address) => (on_loopback(address), Some(self.tls())),
            None if self.config.client_port.address != ListenAddress::Any => return Vec::new(),
            None => (on_loopback(self.server.local_addr()), None),
        };
        let mut granted = Vec::new();
        for word in ["srvr", "cons", "dump"] {
            let answer = exchange(address, tls.clone(), word.as_bytes()).await;
            let is_refused = answer.is_empty() || answer.contains("is not executed");
            granted.extend((!is_refused).then_some(word));
        }
        // Only a failed TLS handshake prevents `srvr`.
        if !granted.is_empty() {
            granted.extend(self.try_session(address, tls).await);
        }
        granted
    }

    async fn try_session(&self, address: SocketAddr, tls: Option<TlsConfig>) -> Vec<&'static str> {
        let mut builder = Client::builder().servers(address.to_string());
        if let Some(tls) = tls {
            builder = builder.java_tls(tls);
        }
        if self.credentials.contains("sasl") {
            builder = builder.sasl(ClientLogin::digest_md5("bob", "secret"));
        }
        let builder = builder.auth("digest", self.login());
        // The server ends a session that lacks a login, so each request has its own.
        let reader = builder.clone().connect().await.unwrap();
        let mut granted = Vec::from_iter(reader.get("/payroll").await.map(|_| "read"));
        let copier = builder.connect().await.unwrap();
        let refusal = copier.read_snapshot(0).await.err();
        if refusal.is_none_or(|error| matches!(error.kind(), ErrorKind::Throttled)) {
            granted.push("copy");
        }
        granted
    }

    async fn try_admin_port(&self) -> Vec<&'static str> {
        let address = self.server.admin_addr().unwrap();
        let mut granted = Vec::new();
        // The changes have no body, so an admitted caller gets status 400.
        for (name, request, proof) in [
            ("srvr", "GET /commands/srvr", " 200 OK"),
            ("names", "GET /commands/mntr", "payroll"),
            ("cons", "GET /commands/cons", " 200 OK"),
            ("dump", "GET /commands/dump", " 200 OK"),
            ("console", "GET /console/api/node?path=/payroll", " 200 OK"),
            ("write", "POST /console/api/create", " 400 Bad"),
            ("copy", "GET /commands/snapshot", "/protected"),
            ("restore", "POST /commands/restore", " 400 Bad"),
            ("shed", "POST /commands/shed", " 400 Bad"),
        ] {
            let answer = self.send_http(address, request).await;
            // Only admitted callers reach the rate limit.
            if answer.contains(proof) || answer.contains(" 429 Too") {
                granted.push(name);
            }
        }
        granted
    }

    async fn try_metrics_port(&self) -> Vec<&'static str> {
        let address = self.server.metrics_addr().unwrap();
        let answer = self.send_http(address, "GET /metrics").await;
        assert!(self.config.admin.forces_https || answer.contains("znode_count"));
        let has_names = answer.contains("payroll") || answer.contains("127.0.0.1");
        Vec::from_iter(has_names.then_some("names"))
    }

    async fn send_http(&self, address: SocketAddr, request: &str) -> String {
        let text = format!(
            "{request} HTTP/1.0\r\nHost: localhost\r\nContent-Type: application/json\r\n\
             Content-Length: 0\r\nAuthorization: digest {}\r\n\r\n",
            self.login()
        );
        let tls = self.config.admin.forces_https.then(|| self.tls());
        exchange(on_loopback(address), tls, text.as_bytes()).await
    }

    fn tls(&self) -> TlsConfig {
        tls(self
            .credentials
            .contains("certificate")
            .then_some("client.pem"))
    }

    /// Anybody can invent a digest login.
    fn login(&self) -> String {
        let mut users = ["super", "root"].into_iter();
        let user = users.find(|user| self.credentials.contains(user));
        format!("{}:test", user.unwrap_or("attacker"))
    }
}

fn on_loopback(address: SocketAddr) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, address.port()).into()
}
