//! Checks the settings of a client, and starts the client.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use zk_proto::{Acl, OpCode, Path};

use super::Client;
use crate::codec::IntoData;
use crate::config::{ClientConfig, ValidatedConfig};
use crate::error::{Error, ErrorKind, Result};
use crate::net::dial::Dialer;
use crate::net::problem_log::ProblemLog;
use crate::net::resolve::{Resolve, SystemResolver};
use crate::net::transport::Connect;
use crate::random::RandomSource;
use crate::runtimes::{BackgroundRuntimes, FORK_HINT};
use crate::session::token::SessionToken;

/// Builds a [`Client`]. Each field of [`ClientConfig`] has a method of the same name.
///
/// ```
/// # use {std::time::Duration, zk_client::*};
/// # zk_testkit::run_example(async |zk, server| {
/// let zk = Client::builder()
///     .servers(server.connect_string()) // such as "zk1,zk2,zk3/app"
///     .session_timeout(Duration::from_secs(30))
///     // Only clients with this identity can use the znodes of this client.
///     .auth("digest", "app:secret")
///     .default_acl([Acl::new(Perms::ALL, Id::new("auth", ""))])
///     .connect()
///     .await?;
/// # Ok(()) });
/// ```
///
/// # TLS
///
/// With the feature `tls`, the method `tls` reads PEM files, and `rustls_config` takes your own
/// `rustls::ClientConfig`. In PEM files, the key must not be encrypted, and the client's
/// certificate must come before those of its CAs. Each certificate in the trust store counts as a
/// CA.
///
/// The application installs a crypto provider of rustls before it connects. The default features of
/// rustls give it aws-lc. The provider ring builds faster: add rustls with
/// `--no-default-features --features ring`, and write `ring` instead of `aws_lc_rs`. But ring lacks
/// the curve P-521, and refuses the EC keys of Java's `keytool`.
///
/// With the feature `java-tls`, the method `java_tls` takes the same settings as `tls`. Use it if
/// you have one of these:
///
/// - a store in PKCS12 or JKS, or an encrypted key
/// - certificates that Java accepts and rustls refuses: those of version 1, with a host only in the
///   CN, or with `CA:TRUE` on a server
/// - a revocation list of version 1 or in DER
/// - servers whose names you cannot check, so that `verifies_host_name` is `false`
///
/// # Authentication
///
/// The client authenticates on every connection, before any other request. If a server refuses the
/// SASL login or other credentials, or requires a login that the client lacks, the client tries the
/// other servers with an exponential backoff. It logs a warning with the server's name and the
/// cause, even while other servers work.
///
/// Only [`connect`](Self::connect) gives up, with [`ErrorKind::AuthFailed`]. It does so after two
/// refusals for each address, and after at least six in total. A running client never gives up, so
/// it recovers when the servers are repaired. If no server accepts its login, its session expires
/// and its requests wait. A request fails if four servers in a row refuse it because the client has
/// no login.
#[derive(Debug, Clone, Default)]
#[must_use = "a builder does nothing before connect()"]
pub struct ClientBuilder {
    config: ClientConfig,
    auths: Vec<(String, RedactedBytes)>,
    default_acl: Option<Vec<Acl>>,
    resume: Option<SessionToken>,
    resolver: Option<Arc<dyn Resolve>>,
    connector: Option<Arc<dyn Connect>>,
    random: RandomSource,
    runtimes: Option<BackgroundRuntimes>,
    #[cfg(feature = "tls")]
    rustls_config: Option<Arc<zk_tls::rustls::ClientConfig>>,
}

/// Bytes that `Debug` hides.
#[derive(Clone, Default)]
struct RedactedBytes(Bytes);

impl fmt::Debug for RedactedBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("redacted")
    }
}

impl ClientBuilder {
    /// Creates a builder with these settings.
    pub fn from_config(config: ClientConfig) -> Self {
        Self {
            config,
            ..Self::default()
        }
    }

    /// The servers, and optionally a path that is the root of all others; see
    /// [`ClientConfig::servers`]. Default: `localhost:2181`.
    pub fn servers(mut self, servers: impl Into<String>) -> Self {
        self.config.servers = servers.into();
        self
    }

    /// See [`ClientConfig::session_timeout`].
    pub fn session_timeout(mut self, timeout: Duration) -> Self {
        self.config.session_timeout = timeout;
        self
    }

    /// See [`ClientConfig::disconnect_timeout`].
    pub fn disconnect_timeout(mut self, timeout: Duration) -> Self {
        self.config.disconnect_timeout = Some(timeout);
        self
    }

    /// See [`ClientConfig::connect_timeout`].
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.config.connect_timeout = timeout;
        self
    }

    /// See [`ClientConfig::request_timeout`].
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.config.request_timeout = Some(timeout);
        self
    }

    /// See [`ClientConfig::backoff`].
    pub fn backoff(mut self, wait: Duration) -> Self {
        self.config.backoff = wait;
        self
    }

    /// See [`ClientConfig::max_backoff`].
    pub fn max_backoff(mut self, wait: Duration) -> Self {
        self.config.max_backoff = wait;
        self
    }

    /// See [`ClientConfig::max_in_flight`].
    pub fn max_in_flight(mut self, count: usize) -> Self {
        self.config.max_in_flight = count;
        self
    }

    /// See [`ClientConfig::max_in_flight_bytes`].
    pub fn max_in_flight_bytes(mut self, bytes: usize) -> Self {
        self.config.max_in_flight_bytes = bytes;
        self
    }

    /// See [`ClientConfig::max_request_bytes`].
    pub fn max_request_bytes(mut self, bytes: usize) -> Self {
        self.config.max_request_bytes = bytes;
        self
    }

    /// See [`ClientConfig::extensions`].
    pub fn extensions(mut self, extensions: bool) -> Self {
        self.config.extensions = extensions;
        self
    }

    /// See [`ClientConfig::max_reply_bytes`].
    pub fn max_reply_bytes(mut self, bytes: usize) -> Self {
        self.config.max_reply_bytes = bytes;
        self
    }

    /// See [`ClientConfig::max_watch_events`].
    pub fn max_watch_events(mut self, count: usize) -> Self {
        self.config.max_watch_events = count;
        self
    }

    /// See [`ClientConfig::read_only`].
    pub fn read_only(mut self, allowed: bool) -> Self {
        self.config.read_only = allowed;
        self
    }

    /// See [`ClientConfig::follow_members`].
    pub fn follow_members(mut self, follow: bool) -> Self {
        self.config.follow_members = follow;
        self
    }

    /// See [`ClientConfig::marker_directory`].
    pub fn marker_directory(mut self, path: impl Into<String>) -> Self {
        self.config.marker_directory = path.into();
        self
    }

    /// Adds credentials with which the client authenticates on every connection.
    pub fn auth(mut self, scheme: impl Into<String>, auth: impl IntoData) -> Self {
        self.auths
            .push((scheme.into(), RedactedBytes(auth.into_data())));
        self
    }

    /// Connects with TLS, using PEM files. [`TlsConfig::default`](crate::TlsConfig::default) trusts
    /// the CAs of the system, and presents no certificate. The client reads the files again before
    /// each connection.
    ///
    /// Install a crypto provider of rustls first. Otherwise [`connect`](Self::connect) fails.
    ///
    /// ```no_run
    /// # use zk_client::*;
    /// # async fn example(provider: rustls::crypto::CryptoProvider) -> Result<()> {
    /// // `provider` is for example `rustls::crypto::aws_lc_rs::default_provider()`.
    /// provider.install_default().expect("no other provider is installed");
    /// let tls = TlsConfig::default().trust_store("ca.pem").key_store("app.pem");
    /// let zk = Client::builder().servers("zk1:2281").tls(tls).connect().await?;
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "tls")]
    pub fn tls(mut self, tls: zk_tls::TlsConfig) -> Self {
        self.config.tls = Some(tls);
        self
    }

    /// Connects with the application's own configuration of rustls, instead of [`tls`](Self::tls).
    /// The name that rustls verifies is the server's host in [`servers`](Self::servers).
    #[cfg(feature = "tls")]
    pub fn rustls_config(mut self, config: impl Into<Arc<zk_tls::rustls::ClientConfig>>) -> Self {
        self.rustls_config = Some(config.into());
        self
    }

    /// Connects with TLS as Java's client does, instead of [`tls`](Self::tls). The stores can also
    /// be in PKCS12 or JKS, and keys can be encrypted. The client also accepts certificates of
    /// version 1, with a host only in the CN, or with `CA:TRUE`. Install a crypto provider first.
    /// The EC keys of `keytool` and the curve P-521 need the provider aws-lc.
    #[cfg(feature = "java-tls")]
    pub fn java_tls(mut self, tls: zk_tls::TlsConfig) -> Self {
        self.config.java_tls = Some(tls);
        self
    }

    /// Authenticates with SASL on every connection. If a server refuses the login or has no SASL,
    /// the client tries the other servers. [`Client::set_credentials`] changes the login.
    ///
    /// ```no_run
    /// # use zk_client::*;
    /// # async fn example() -> Result<()> {
    /// let login = ClientLogin::digest_md5("app", "secret");
    /// let zk = Client::builder().servers("zk1").sasl(login).connect().await?;
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "sasl")]
    pub fn sasl(mut self, login: zk_sasl::ClientLogin) -> Self {
        self.config.sasl = Some(login);
        self
    }

    /// Sets the ACL for znodes that are created without one. By default, everyone has all
    /// permissions, and a recipe protects its znodes like its path. If you set an ACL, even an open
    /// one, the recipes give it to their items, jobs, contenders, members and instances.
    pub fn default_acl(mut self, acl: impl Into<Vec<Acl>>) -> Self {
        self.default_acl = Some(acl.into());
        self
    }

    /// Resumes the session of a [`SessionToken`] instead of opening a new one.
    /// [`connect`](Self::connect) fails with [`ErrorKind::SessionEnded`] if that session has ended.
    pub fn resume(mut self, token: SessionToken) -> Self {
        self.resume = Some(token);
        self
    }

    /// Uses `resolver` instead of the system to look up the addresses of servers.
    pub fn resolver(mut self, resolver: impl Resolve) -> Self {
        self.resolver = Some(Arc::new(resolver));
        self
    }

    /// Opens connections with `connector` instead of TCP.
    pub fn connector(mut self, connector: impl Connect) -> Self {
        self.connector = Some(Arc::new(connector));
        self
    }

    /// Runs the session and the tasks of its recipes on this runtime, and not on the threads of the
    /// library. A test with tokio's paused clock needs this, because the clock belongs to the
    /// runtime. The client then sends no pings while the runtime is blocked, and ends with it.
    pub fn runtime(mut self, runtime: tokio::runtime::Handle) -> Self {
        self.runtimes = Some(BackgroundRuntimes::of_application(runtime));
        self
    }

    /// Connects to the ensemble and returns when a session is open.
    ///
    /// # Errors
    /// - [`ErrorKind::InvalidConnectString`] or [`ErrorKind::BadArguments`] if a setting is invalid
    /// - [`ErrorKind::InvalidCredentials`] if the settings of TLS or a keytab cannot be used
    /// - [`ErrorKind::Unreachable`] if no server opened a session within
    ///   [`ClientConfig::connect_timeout`]. Its text names the last cause, such as an expired
    ///   certificate
    /// - [`ErrorKind::AuthFailed`] if the servers keep refusing the login or an identity
    /// - [`ErrorKind::SessionEnded`] if the session to resume has ended
    /// - [`ErrorKind::Closed`] if the process was forked after it had created a client
    ///
    /// # Cancel safety
    /// If you drop the future, the client closes its session.
    pub async fn connect(self) -> Result<Client> {
        let settings = self
            .validate_without_blocking()
            .await
            .map_err(to_connect_error)?;
        let (client, connected) = Client::start(settings);
        connected.await?;
        Ok(client)
    }

    /// Returns a client without waiting for a server, so that an application can start during an
    /// outage. The client logs a warning and keeps trying, whatever
    /// [`ClientConfig::connect_timeout`] is. Requests and recipes wait for the first session as
    /// they wait after an expired one. The client also keeps trying if servers refuse its login.
    ///
    /// This needs no runtime, and neither do the constructors of the recipes. It blocks while it
    /// reads certificates or a keytab.
    ///
    /// ```
    /// # use zk_client::*;
    /// # zk_testkit::run_example(async |_, server| {
    /// let zk = Client::builder().servers(server.connect_string()).connect_in_background()?;
    /// zk.create("/job", "work").await?; // waits for a server
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// As [`connect`](Self::connect), if a setting is invalid or credentials cannot be loaded.
    #[doc(alias = "connect_lazy")]
    pub fn connect_in_background(self) -> Result<Client> {
        let settings = self.validate().map_err(to_connect_error)?;
        let (client, _connected) = Client::start(settings);
        Ok(client)
    }

    /// Like [`validate`](Self::validate), but another thread reads the files of TLS.
    async fn validate_without_blocking(self) -> Result<ValidatedConfig, ErrorKind> {
        #[cfg(feature = "tls")]
        if crate::net::tls::has_tls_files(&self.config) {
            let validated = tokio::task::spawn_blocking(|| self.validate()).await;
            return validated.map_err(|error| ErrorKind::InvalidCredentials(error.to_string()))?;
        }
        self.validate()
    }

    /// Checks the settings, and reads the files that they name.
    fn validate(self) -> Result<ValidatedConfig, ErrorKind> {
        let config = self.config;
        let servers = config.servers.parse()?;
        check_ranges(&config).map_err(ErrorKind::BadArguments)?;
        let runtimes = self
            .runtimes
            .unwrap_or_else(|| BackgroundRuntimes::shared().clone());
        if runtimes.is_lost_by_fork() {
            return Err(ErrorKind::Closed);
        }
        #[cfg(feature = "sasl")]
        if let Some(login) = &config.sasl {
            crate::net::login::check_login(login)?;
        }

        let mut auths = Vec::new();
        for credentials in config.auth.clone() {
            auths.push((credentials.scheme, Bytes::from(credentials.auth)));
        }
        for (scheme, RedactedBytes(auth)) in self.auths {
            auths.push((scheme, auth));
        }

        let dialer = Dialer {
            resolver: self.resolver.unwrap_or_else(|| Arc::new(SystemResolver)),
            connector: self.connector,
            random: self.random,
            problems: ProblemLog::default(),
            #[cfg(feature = "tls")]
            tls: crate::net::tls::load_tls(&config, self.rustls_config)?,
            #[cfg(feature = "sasl")]
            login: config.sasl.clone(),
        };
        Ok(ValidatedConfig {
            config,
            servers,
            auths,
            default_acl: self.default_acl,
            resume: self.resume,
            dialer,
            runtimes,
        })
    }
}

#[doc(hidden)]
impl ClientBuilder {
    /// Creates the client's random numbers from a seed, so that a simulation or a test can repeat a
    /// run. They determine the first server, the jitter between attempts, and the unique part of
    /// [protected](crate::ops::Create::protected) names. Two clients of one ensemble must not have
    /// the same seed, because they would choose the same names. By default, the system provides the
    /// seed.
    pub fn random_seed(mut self, seed: u64) -> Self {
        self.random = RandomSource::from_seed(seed);
        self
    }
}

fn to_connect_error(kind: ErrorKind) -> Error {
    let error = Error::not_applied(OpCode::CREATE_SESSION, None, kind);
    // Only a fork closes a client before its start.
    if error.is_closed() {
        error.with_hint(FORK_HINT)
    } else {
        error
    }
}

/// The error names the first setting that is out of its range.
fn check_ranges(config: &ClientConfig) -> Result<(), &'static str> {
    // The handshake has the timeout as a signed 32-bit number.
    let fits_handshake = i32::try_from(config.session_timeout.as_millis()).is_ok();
    if config.session_timeout.is_zero() || !fits_handshake {
        return Err("session timeout out of range");
    }
    if config.disconnect_timeout == Some(Duration::ZERO) {
        return Err("disconnect timeout out of range");
    }

    let bounds = [
        config.max_in_flight,
        config.max_in_flight_bytes,
        config.max_request_bytes,
        config.max_reply_bytes,
        config.max_watch_events,
    ];
    let permits = config.max_in_flight_bytes.max(config.max_in_flight);
    if bounds.contains(&0) || permits > SEMAPHORE_PERMITS_MAX {
        return Err("a bound is out of range");
    }

    if config.backoff.is_zero() || config.backoff > config.max_backoff {
        return Err("backoff out of range");
    }
    if Path::parse(&config.marker_directory).is_err() || config.marker_directory == "/" {
        return Err("marker_directory must be an absolute path other than /");
    }
    Ok(())
}

/// The limit of tokio's semaphore on a 32-bit machine.
const SEMAPHORE_PERMITS_MAX: usize = u32::MAX as usize >> 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_out_of_range_are_rejected() {
        let refused = |change: fn(&mut ClientConfig)| {
            let mut config = ClientConfig::default();
            change(&mut config);
            let error = ClientBuilder::from_config(config).validate().unwrap_err();
            assert!(matches!(error, ErrorKind::BadArguments(_)), "{error}");
        };
        refused(|config| config.session_timeout = Duration::ZERO);
        refused(|config| config.session_timeout = Duration::from_secs(1 << 32));
        refused(|config| config.disconnect_timeout = Some(Duration::ZERO));
        refused(|config| config.max_in_flight = 0);
        refused(|config| config.marker_directory = "markers".to_owned());
        refused(|config| config.max_in_flight = usize::MAX);
        refused(|config| config.max_in_flight_bytes = usize::MAX);
        refused(|config| config.max_watch_events = 0);
        refused(|config| config.backoff = Duration::ZERO);
        refused(|config| config.max_backoff = Duration::from_millis(1));
    }
}
