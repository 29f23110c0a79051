//! A server in the test process.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use tempfile::TempDir;
use zk_client::Client;
use zk_proto::SessionId;
use zk_server::config::SessionPasswords;
use zk_server::{Config, RunningServer, Server, raise_file_limit};

use super::runtime_thread::RuntimeThread;
use crate::raw::{AsyncRawClient, is_disconnect, send_four_letter_word_async};
use crate::{FaultProxy, ReservedPort};

/// Errors while a test is set up or checked.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An error of a socket or a file.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The server could not start or stop.
    #[error(transparent)]
    Server(#[from] zk_server::ServerError),
    /// The client could not connect.
    #[error(transparent)]
    Client(#[from] zk_client::Error),
    /// The session to expire has already ended.
    #[error("session {0} is over already")]
    SessionOver(SessionId),
    /// The members of an ensemble have not agreed on a leader in time.
    #[error("the ensemble has no leader: most members must run and be connected")]
    NoLeader,
    /// The test left znodes, watches or sessions behind.
    #[error("left behind: {0}")]
    Leak(String),
}

/// A standalone server with data in a temporary directory. Dropping it deletes the directory. Its
/// tick is short, so that sessions can expire within tenths of a second. It does not sync its log,
/// so the data survives a restart but not a power cut. It runs on a thread of its own, so tests can
/// share it through a `static`.
///
/// ```
/// # tokio::runtime::Runtime::new().unwrap().block_on(async {
/// use zk_testkit::TestServer;
/// let server = TestServer::start().await?;
/// let zk = server.client().await?;
/// zk.create("/a", "1").await?;
/// server.expire_session(zk.session().id()).await?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Debug)]
pub struct TestServer {
    config: Config,
    running: Option<RunningServer>,
    address: SocketAddr,
    thread: RuntimeThread,
    _port: ReservedPort,
    _dir: TempDir,
}

impl TestServer {
    /// The length of a tick. Sessions expire in steps of one tick, and after two ticks at the
    /// earliest.
    pub const TICK: Duration = Duration::from_millis(50);

    /// Starts a server on a free loopback port.
    ///
    /// # Errors
    /// [`Error::Io`], [`Error::Server`].
    pub async fn start() -> Result<Self, Error> {
        Self::start_with(|_| {}).await
    }

    /// Starts a server with further lines of `zoo.cfg`. The kit sets directories and ports itself.
    ///
    /// ```
    /// # tokio::runtime::Runtime::new().unwrap().block_on(async {
    /// let server = zk_testkit::TestServer::start_with_config("extendedTypesEnabled=true").await?;
    /// let ttl = std::time::Duration::from_secs(60);
    /// server.client().await?.create("/a", "").ttl(ttl).await?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    /// The same errors as [`start`](Self::start).
    ///
    /// # Panics
    /// If the server refuses a line.
    pub async fn start_with_config(lines: &str) -> Result<Self, Error> {
        Self::start_with_lines(lines, |_| {}).await
    }

    /// Starts a server with settings that `change` edits.
    #[doc(hidden)]
    pub async fn start_with(change: impl FnOnce(&mut Config)) -> Result<Self, Error> {
        Self::start_with_lines("", change).await
    }

    async fn start_with_lines(
        lines: &str,
        change: impl FnOnce(&mut Config),
    ) -> Result<Self, Error> {
        raise_file_limit();
        let dir = tempfile::tempdir()?;
        let mut config = test_config(dir.path(), "", lines);
        let port = ReservedPort::new()?;
        config.client_port.port = port.number();
        change(&mut config);
        let thread = RuntimeThread::start()?;
        let server = Server::builder().config(config.clone());
        let running = thread.start_server(server).await?;
        let address = running.local_addr();
        config.client_port.port = address.port();
        Ok(Self {
            config,
            running: Some(running),
            address,
            thread,
            _port: port,
            _dir: dir,
        })
    }

    /// The address for clients.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The connect string for clients, which is [`address`](Self::address) as text.
    #[must_use]
    pub fn connect_string(&self) -> String {
        self.address.to_string()
    }

    /// The address of the admin server, if the settings enable it and the server runs.
    #[must_use]
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.running.as_ref()?.admin_addr()
    }

    /// Stops the server. [`resume`](Self::resume) starts it again with the same sessions and
    /// znodes.
    ///
    /// # Errors
    /// [`Error::Server`].
    pub async fn stop(&mut self) -> Result<(), Error> {
        match self.running.take() {
            None => Ok(()),
            Some(running) => Ok(running.shutdown().await?),
        }
    }

    /// Starts a stopped server again, with the same data and port.
    ///
    /// # Errors
    /// [`Error::Server`].
    pub async fn resume(&mut self) -> Result<(), Error> {
        if self.running.is_none() {
            let server = Server::builder().config(self.config.clone());
            self.running = Some(self.thread.start_server(server).await?);
        }
        Ok(())
    }

    /// A client from [`client_builder`](crate::client_builder), with a session timeout of 20 s.
    ///
    /// # Errors
    /// [`Error::Client`].
    pub async fn client(&self) -> Result<Client, Error> {
        Ok(crate::client_builder()
            .servers(self.connect_string())
            .connect()
            .await?)
    }

    /// A proxy in front of this server.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub async fn proxy(&self) -> Result<FaultProxy, Error> {
        Ok(FaultProxy::start(self.address).await?)
    }

    /// Ends a session at once, as if it had expired. When this function returns, the server has
    /// deleted the session's ephemeral znodes. The client notices it when it reconnects.
    ///
    /// # Errors
    /// [`Error::SessionOver`], [`Error::Io`].
    pub async fn expire_session(&self, session: SessionId) -> Result<(), Error> {
        expire_session(self.address, session).await
    }

    /// Sends a four-letter word and returns the answer.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub async fn send_four_letter_word(&self, word: &str) -> Result<String, Error> {
        Ok(send_four_letter_word_async(self.address, word).await?)
    }
}

/// Settings with a short tick and without syncs, and then the lines of the kit and of the test.
/// Prints the warnings about the test's lines, such as an unknown key.
pub(crate) fn test_config(dir: &Path, kit_lines: &str, test_lines: &str) -> Config {
    let tick_ms = TestServer::TICK.as_millis();
    let own_lines =
        format!("tickTime={tick_ms}\nmaxSessionTimeout=60000\nforceSync=no\n{kit_lines}");
    let load = |lines: &str| {
        let loaded = Config::dev_with_lines(dir, 0, lines);
        loaded.unwrap_or_else(|error| panic!("the server refuses a line of the test: {error}"))
    };
    let own_warnings = load(&own_lines).warnings;
    let loaded = load(&format!("{own_lines}{test_lines}"));
    for warning in loaded
        .warnings
        .iter()
        .filter(|warning| !own_warnings.contains(warning))
    {
        eprintln!("warning: {warning}");
    }

    let mut config = loaded.config;
    // `expire_session` computes the password from the id.
    config.core.session_passwords = SessionPasswords::APACHE_FOR_ALL;
    config
}

pub(crate) fn remove_containers_at_once(config: &mut Config) {
    let reaper = &mut config.core.reaper;
    reaper.check_interval = Some(TestServer::TICK);
    reaper.per_minute_max = Some(std::num::NonZeroU32::MAX);
    reaper.never_used_max = Some(Duration::from_secs(1));
}

/// Takes a session over and closes it.
pub(crate) async fn expire_session(server: SocketAddr, session: SessionId) -> Result<(), Error> {
    let mut taken = false;
    loop {
        let raw = match AsyncRawClient::resume(server, session).await {
            Ok(Some(raw)) => raw,
            // An earlier attempt closed the session, but its reply was lost.
            Ok(None) if taken => return Ok(()),
            Ok(None) => return Err(Error::SessionOver(session)),
            Err(error) if is_disconnect(&error) => continue,
            Err(error) => return Err(error.into()),
        };
        taken = true;
        match raw.close().await {
            Ok(()) => return Ok(()),
            // The client has resumed its session in the meantime, so the server has closed this
            // connection.
            Err(error) if is_disconnect(&error) => {}
            Err(error) => return Err(error.into()),
        }
    }
}
