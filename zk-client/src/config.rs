//! Settings of a client, from code or from a configuration file.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use zk_proto::Acl;

use crate::net::connect_string::ConnectString;
use crate::net::dial::Dialer;
use crate::ops::marker::MARKER_DIRECTORY;
use crate::runtimes::BackgroundRuntimes;
use crate::session::token::SessionToken;

/// Settings of a client. In a configuration file, durations are written as `20s` or `500ms`.
///
/// ```
/// use std::time::Duration;
/// let text = r#"{"servers": "zk1,zk2/app", "session_timeout": "20s"}"#;
/// let config: zk_client::ClientConfig = serde_json::from_str(text)?;
/// assert_eq!(config.session_timeout, Duration::from_secs(20));
/// # Ok::<(), serde_json::Error>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct ClientConfig {
    /// The servers, and optionally a path that is the root of all others:
    /// `zk1:2182,zk2,[::1]:2181/app`. The default port is 2181. Default: `localhost:2181`.
    ///
    /// With the feature `srv`, `dns-srv://zk.example.com/app` takes the servers from the SRV
    /// records of one name. TLS and SASL use this name for every server.
    pub servers: String,
    /// How long the servers keep the session without activity of the client. The servers have their
    /// own limits, and [`SessionRef::timeout`](crate::SessionRef::timeout) returns the timeout that
    /// they granted. Default: 20 s.
    #[serde(with = "humantime_serde")]
    pub session_timeout: Duration,
    /// How long the servers keep the session after the client's connection was closed. The kernel
    /// closes it as soon as the process dies. The locks and the leadership of a killed process are
    /// therefore free after this time, and not after the session timeout.
    ///
    /// A running client must reach another server within this time. It therefore also detects a
    /// silent server this fast, and [`SessionRef::valid_until`](crate::SessionRef::valid_until)
    /// takes this timeout into account. The servers' lower limit is a quarter of their `tickTime`.
    /// Apache's servers ignore this setting. Default: `None`, which means the session timeout.
    #[serde(with = "humantime_serde")]
    pub disconnect_timeout: Option<Duration>,
    /// How long [`ClientBuilder::connect`](crate::ClientBuilder::connect) waits for the first
    /// session. Default: 15 s.
    #[serde(with = "humantime_serde")]
    pub connect_timeout: Duration,
    /// The timeout of a request, including the wait for a connection. A request can set its own
    /// timeout. Default: `None`, which means that requests wait for as long as an outage lasts.
    #[serde(with = "humantime_serde")]
    pub request_timeout: Option<Duration>,
    /// The first delay between two attempts to connect, after each server has failed once. The
    /// delay doubles up to [`max_backoff`](Self::max_backoff), and has a jitter. Default: 50 ms.
    #[serde(with = "humantime_serde")]
    pub backoff: Duration,
    /// The longest delay between two attempts to connect. While the session can still be resumed,
    /// the delay is at most an eighth of the session timeout, or of the remaining validity of a
    /// lease. Default: 5 s.
    #[serde(with = "humantime_serde")]
    pub max_backoff: Duration,
    /// The maximal number of requests without a reply. Further requests wait, or fail if they were
    /// sent with `submit()`. A request whose timeout has passed still counts until its reply
    /// arrives. Default: 4096.
    pub max_in_flight: usize,
    /// The maximal total length of requests without a reply, in bytes. A single longer request is
    /// still sent. Default: 16 MiB.
    pub max_in_flight_bytes: usize,
    /// The maximal length of a request. Servers close the connection if a request is longer than
    /// their `jute.maxbuffer`, so do not set this higher. Default: 1,048,575 bytes, as on the
    /// servers.
    pub max_request_bytes: usize,
    /// The maximal length of a reply. The client closes the connection if a reply is longer.
    /// Default: 64 MiB.
    pub max_reply_bytes: usize,
    /// The maximal number of unread events in a watch stream. Above this, a single gap replaces
    /// them all. Default: 4096.
    pub max_watch_events: usize,
    /// Whether the client may connect to a read-only server, which has lost its quorum. The client
    /// moves to another server as soon as one accepts writes. Default: `false`.
    pub read_only: bool,
    /// Whether the client also uses servers that join the ensemble later. It follows
    /// `/zookeeper/config`, which lists them with their client ports. It lists no TLS ports, so a
    /// client with TLS uses the port that all its configured servers share. Default: `false`.
    pub follow_members: bool,
    /// Whether the client uses the [extensions](crate#extensions) of `zk-server` where a server has
    /// them. Turn it off for ClickHouse Keeper, which refuses such a handshake. Default: `true`.
    pub extensions: bool,
    /// Where the session keeps its markers: the ephemeral znodes with which it finds out the
    /// outcome of a write. The path is relative to the root of each handle. If the ACLs refuse this
    /// directory, the client looks for one above the znodes that it writes. Default:
    /// `/.zk-markers`.
    pub marker_directory: String,
    /// The credentials with which the client authenticates on every connection. Default: none.
    pub auth: Vec<Credentials>,
    /// TLS with PEM files; see [`ClientBuilder::tls`](crate::ClientBuilder::tls). Default: `None`.
    #[cfg(feature = "tls")]
    pub tls: Option<zk_tls::TlsConfig>,
    /// TLS with Java's stores and rules, instead of `tls`; see
    /// [`ClientBuilder::java_tls`](crate::ClientBuilder::java_tls). Default: `None`.
    #[cfg(feature = "java-tls")]
    pub java_tls: Option<zk_tls::TlsConfig>,
    /// The SASL login that the client makes on every connection, before any other request.
    /// Default: `None`.
    #[cfg(feature = "sasl")]
    pub sasl: Option<zk_sasl::ClientLogin>,
}

impl Default for ClientConfig {
    fn default() -> Self {
        Self {
            servers: "localhost:2181".to_owned(),
            session_timeout: Duration::from_secs(20),
            disconnect_timeout: None,
            connect_timeout: Duration::from_secs(15),
            request_timeout: None,
            backoff: Duration::from_millis(50),
            max_backoff: Duration::from_secs(5),
            max_in_flight: 4096,
            max_in_flight_bytes: 16 << 20,
            max_request_bytes: 0xf_ffff,
            max_reply_bytes: 64 << 20,
            max_watch_events: 4096,
            read_only: false,
            follow_members: false,
            extensions: true,
            marker_directory: format!("/{MARKER_DIRECTORY}"),
            auth: Vec::new(),
            #[cfg(feature = "tls")]
            tls: None,
            #[cfg(feature = "java-tls")]
            java_tls: None,
            #[cfg(feature = "sasl")]
            sasl: None,
        }
    }
}

/// Credentials with which a client authenticates. They consist of a scheme and a secret in the form
/// of that scheme, such as `digest` and `user:password`. `Debug` hides the secret.
///
/// ```
/// # use zk_client::*;
/// let mut config = ClientConfig::default();
/// config.auth.push(Credentials::new("digest", "app:secret"));
/// assert!(!format!("{config:?}").contains("secret"));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Credentials {
    /// The scheme.
    pub scheme: String,
    /// The secret, such as `user:password`.
    pub auth: String,
}

impl Credentials {
    /// Creates credentials from their scheme and their secret.
    pub fn new(scheme: impl Into<String>, auth: impl Into<String>) -> Self {
        Self {
            scheme: scheme.into(),
            auth: auth.into(),
        }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credentials({:?}, redacted)", self.scheme)
    }
}

/// The argument of [`Client::set_credentials`](crate::Client::set_credentials).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum AnyCredentials {
    /// An identity of a scheme such as `digest`.
    Auth(Credentials),
    /// A SASL login.
    #[cfg(feature = "sasl")]
    Sasl(zk_sasl::ClientLogin),
}

impl From<Credentials> for AnyCredentials {
    fn from(credentials: Credentials) -> Self {
        Self::Auth(credentials)
    }
}

#[cfg(feature = "sasl")]
impl From<zk_sasl::ClientLogin> for AnyCredentials {
    fn from(login: zk_sasl::ClientLogin) -> Self {
        Self::Sasl(login)
    }
}

/// The data with which the client's task starts.
#[derive(Debug)]
pub(crate) struct ValidatedConfig {
    pub(crate) config: ClientConfig,
    pub(crate) servers: ConnectString,
    /// The scheme and the proof of each identity, from the configuration and from the builder.
    pub(crate) auths: Vec<(String, Bytes)>,
    pub(crate) default_acl: Option<Vec<Acl>>,
    pub(crate) resume: Option<SessionToken>,
    pub(crate) dialer: Dialer,
    pub(crate) runtimes: BackgroundRuntimes,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_written_with_units() {
        let text = r#"{
            "session_timeout": "1m 30s", "disconnect_timeout": "3s",
            "connect_timeout": "2s", "request_timeout": "500ms",
            "backoff": "10ms", "max_backoff": "1h"
        }"#;
        let config: ClientConfig = serde_json::from_str(text).unwrap();
        assert_eq!(config.session_timeout, Duration::from_secs(90));
        assert_eq!(config.request_timeout, Some(Duration::from_millis(500)));
        // A duration in any other form would be a number or an object here.
        let json = serde_json::to_value(&config).unwrap();
        let fields = json.as_object().unwrap();
        let durations = fields.values().filter_map(|value| {
            let text = value.as_str()?;
            text.starts_with(char::is_numeric).then(|| text.to_owned())
        });
        let durations = durations.collect::<Vec<_>>();
        assert_eq!(durations, ["10ms", "2s", "3s", "1h", "500ms", "1m 30s"]);
        assert!(fields.values().all(|value| !value.is_object()));
        assert_eq!(
            serde_json::from_value::<ClientConfig>(json).unwrap(),
            config
        );
        let number = serde_json::from_str::<ClientConfig>(r#"{"session_timeout": 30}"#);
        assert!(number.is_err());
    }
}
