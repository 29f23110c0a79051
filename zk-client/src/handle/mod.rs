//! The types with which users work: [`Client`], [`SessionRef`], and their common operations.

pub(crate) mod as_handle;
pub(crate) mod builder;
pub(crate) mod lease;
mod recipe_support;

use std::fmt;
use std::ops::{Deref, Range};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::{Mutex, broadcast, mpsc, oneshot, watch};
use tokio::time::Instant;
use zk_proto::{Acl, OpCode, Path, PathError, SessionId};

use crate::codec::IntoData;
use crate::command::{DetachResult, DriverCommand};
use crate::config::{AnyCredentials, ValidatedConfig};
use crate::driver;
use crate::driver::deferred_close::DeferredClose;
use crate::driver::final_tasks::FinalTasks;
use crate::driver::in_flight_limit::InFlightLimit;
use crate::driver::session_info::SessionInfo;
use crate::driver::state_stream::{StateChange, StateStream};
use crate::error::{Error, ErrorKind, Outcome, Result};
use crate::handle::builder::ClientBuilder;
use crate::handle::lease::Lease;
use crate::handle::recipe_support::RecipeSettings;
use crate::logged_warnings::LoggedWarnings;
use crate::ops::directory_forecast::DirectoryForecast;
use crate::ops::listing::SharedListings;
use crate::ops::logins::KnownLogins;
use crate::ops::retry::RetryPolicy;
use crate::ops::write_turns::TurnQueues;
use crate::random::RandomSource;
use crate::runtimes::{BackgroundRuntimes, ENDED_RUNTIME_HINT, FORK_HINT};
use crate::session::WatcherId;
use crate::session::token::SessionToken;
use crate::state::{CloseReport, SessionEnd, State};

/// The state that all handles of one client share.
pub(crate) struct SharedClientState {
    commands: mpsc::UnboundedSender<DriverCommand>,
    pub(crate) in_flight_limit: Arc<InFlightLimit>,
    /// The newest session.
    pub(crate) sessions: watch::Receiver<Arc<SessionInfo>>,
    /// The first task that waits for the next session holds this lock. The others continue in
    /// order, which `watch` does not guarantee.
    next_session_wait_lock: Mutex<()>,
    state: watch::Receiver<State>,
    /// The client's task owns the sender, so the streams end with the task.
    state_changes: broadcast::WeakSender<StateChange>,
    next_watcher_id: AtomicU64,
    pub(crate) max_watch_events: usize,
    pub(crate) max_request_bytes: usize,
    pub(crate) max_reply_bytes: usize,
    pub(crate) backoff: Duration,
    pub(crate) max_backoff: Duration,
    pub(crate) random: RandomSource,
    pub(crate) runtimes: BackgroundRuntimes,
    deferred_close: Weak<DeferredClose>,
    final_tasks: FinalTasks,
    last_outage: watch::Receiver<Option<Range<Instant>>>,
    has_lost_runtime: Arc<AtomicBool>,
    pub(crate) marker_directory: String,
    /// The servers with which the client has started.
    pub(crate) configured_servers: Vec<String>,
    pub(crate) listings: SharedListings,
    pub(crate) warnings: LoggedWarnings,
    pub(crate) turn_queues: std::sync::Mutex<TurnQueues>,
    pub(crate) directory_forecast: std::sync::Mutex<DirectoryForecast>,
    pub(crate) known_logins: std::sync::Mutex<KnownLogins>,
}

/// The operations on znodes. [`Client`] and [`SessionRef`] dereference to this type. A function
/// that only uses znodes can take a `&Handle` and accept both.
///
/// The servers apply requests in the order in which you await them or call `submit()`. You do not
/// need to wait for a reply before you submit the next request.
///
/// ```
/// # use zk_client::*;
/// # zk_testkit::run_example(async |zk, _| {
/// async fn job_count(zk: &Handle) -> zk_client::Result<usize> {
///     Ok(zk.children("/jobs").await?.names.len())
/// }
///
/// zk.ensure("/jobs/1").await?;
/// assert_eq!(job_count(&zk).await?, 1);
/// job_count(&zk.session()).await?; // fails if this session has ended
/// job_count(&zk.with_retry(RetryPolicy::default())).await?; // retries the request
/// # Ok(()) });
/// ```
#[derive(Clone)]
pub struct Handle(Arc<HandleInner>);

/// The client of a handle, and the settings in which its handles can differ.
#[derive(Clone)]
struct HandleInner {
    shared: Arc<SharedClientState>,
    /// The root of this handle, without a slash at its end. `None` for the whole tree.
    chroot: Option<String>,
    /// The session to which this handle is limited. `None` if it uses the present session.
    pinned_session: Option<Arc<SessionInfo>>,
    /// The ACL of znodes that are created without one.
    acl: Arc<[Acl]>,
    /// Whether the application has set `acl`.
    has_chosen_acl: bool,
    /// The timeout of requests that do not set their own.
    timeout: Option<Duration>,
    /// How requests are retried after temporary errors. `None` if they are not.
    retry_policy: Option<RetryPolicy>,
    recipe: RecipeSettings,
}

impl HandleInner {
    fn set_retry_policy(&mut self, policy: RetryPolicy) {
        // The deadline remains if a recipe replaces the policy with its own.
        self.timeout = policy.time_limit.flatten().or(self.timeout);
        self.retry_policy = Some(policy);
    }
}

impl Handle {
    /// Returns a copy of this handle after `change`.
    fn clone_with(&self, change: impl FnOnce(&mut HandleInner)) -> Self {
        let mut inner = HandleInner::clone(&self.0);
        change(&mut inner);
        Self(Arc::new(inner))
    }

    pub(crate) fn shared_state(&self) -> &SharedClientState {
        &self.0.shared
    }

    /// Sends a command to the client's task. If the task has ended, the command is answered with an
    /// error.
    pub(crate) fn send(&self, command: DriverCommand) {
        if self.0.shared.runtimes.is_lost_by_fork() {
            command.fail_as_closed();
        } else if let Err(unsent) = self.0.shared.commands.send(command) {
            unsent.0.fail_as_closed();
        }
    }

    /// Adds the cause to the error of a client that has ended without a call of `close`.
    pub(crate) fn explain_if_closed(&self, error: Error) -> Error {
        let shared = &self.0.shared;
        if !error.is_closed() {
            error
        } else if shared.runtimes.is_lost_by_fork() {
            error.with_hint(FORK_HINT)
        } else if shared.has_lost_runtime.load(Ordering::Relaxed) {
            error.with_hint(ENDED_RUNTIME_HINT)
        } else {
            error
        }
    }

    pub(crate) fn pinned_session(&self) -> Option<&Arc<SessionInfo>> {
        self.0.pinned_session.as_ref()
    }

    /// The ACL that this handle gives to the znodes that it creates.
    #[must_use]
    pub fn acl(&self) -> &[Acl] {
        &self.0.acl
    }

    pub(crate) fn has_chosen_acl(&self) -> bool {
        self.0.has_chosen_acl
    }

    /// The timeout of a request. A deadline in the retry policy replaces the timeout of the handle.
    pub(crate) fn timeout(&self) -> Option<Duration> {
        self.retry_policy().time_limit.unwrap_or(self.0.timeout)
    }

    pub(crate) fn is_retry_enabled(&self) -> bool {
        self.0.retry_policy.is_some()
    }

    pub(crate) fn retry_policy(&self) -> RetryPolicy {
        self.0.retry_policy.unwrap_or_default()
    }

    pub(crate) fn next_watcher_id(&self) -> WatcherId {
        let counter = &self.0.shared.next_watcher_id;
        WatcherId(counter.fetch_add(1, Ordering::Relaxed))
    }

    /// The path that is the root of all paths in this handle. It is `/` for the whole tree.
    #[must_use]
    pub fn root(&self) -> &str {
        self.0.chroot.as_deref().unwrap_or("/")
    }

    /// Converts a path of this handle into an absolute one. `op` is the operation for the error.
    pub(crate) fn prepend_chroot(&self, op: OpCode, path: String) -> Result<String> {
        match Path::parse(&path).map(drop) {
            Ok(()) => Ok(self.prepend_chroot_unchecked(path)),
            Err(error) => Err(Error::not_applied(
                op,
                Some(path),
                ErrorKind::InvalidPath(error),
            )),
        }
    }

    /// Like `prepend_chroot`, for a path that the caller has checked.
    pub(crate) fn prepend_chroot_unchecked(&self, path: String) -> String {
        match &self.0.chroot {
            None => path,
            Some(chroot) if path == "/" => chroot.clone(),
            Some(chroot) => format!("{chroot}{path}"),
        }
    }

    /// Converts an absolute path into a path of this handle.
    pub(crate) fn strip_chroot(&self, path: String) -> String {
        let Some(chroot) = &self.0.chroot else {
            return path;
        };
        match path.strip_prefix(chroot.as_str()) {
            Some("") => "/".to_owned(),
            Some(rest) if rest.starts_with('/') => rest.to_owned(),
            Some(_) | None => path,
        }
    }

    /// Whether an absolute path is this handle's root or below it.
    pub(crate) fn is_inside_chroot(&self, path: &str) -> bool {
        let rest = path.strip_prefix(self.0.chroot.as_deref().unwrap_or(""));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Returns a handle whose root is `path`.
    ///
    /// # Errors
    /// [`PathError`].
    pub fn chroot(&self, path: &str) -> std::result::Result<Self, PathError> {
        let path = Path::parse(path)?.as_str().to_owned();
        let chroot = match self.prepend_chroot_unchecked(path) {
            root if root == "/" => None,
            chroot => Some(chroot),
        };
        Ok(self.clone_with(|inner| inner.chroot = chroot))
    }

    /// Returns a handle with another timeout for requests that do not set their own. It replaces
    /// [`ClientConfig::request_timeout`](crate::ClientConfig::request_timeout).
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        self.clone_with(|inner| {
            inner.timeout = Some(timeout);
            if let Some(policy) = &mut inner.retry_policy {
                policy.time_limit = None;
            }
        })
    }

    /// Returns a handle that gives this ACL to the znodes that it creates, unless a create sets its
    /// own. It replaces [`ClientBuilder::default_acl`].
    #[must_use]
    pub fn with_acl(&self, acl: impl Into<Vec<Acl>>) -> Self {
        self.clone_with(|inner| {
            inner.acl = acl.into().into();
            inner.has_chosen_acl = true;
        })
    }

    /// Returns a handle that retries a request after a lost connection, a timeout, or the refusal
    /// of a server that is overloaded or has no quorum. It does so as long as this is safe and the
    /// policy allows it. It also stops when the client is closed. The handle of a [`SessionRef`]
    /// stops when its session has ended.
    ///
    /// It always retries reads and rejected requests. If the outcome of a write is
    /// [unknown](Outcome::Unknown), it retries only `set`, `set_acl` and `delete` without a
    /// version. The servers can then apply them twice, so a change that another client has made in
    /// between is lost. If a retried `delete` finds no znode, it succeeds.
    ///
    /// If there are too many unanswered requests, `submit()` waits instead of failing.
    #[must_use]
    pub fn with_retry(&self, policy: RetryPolicy) -> Self {
        self.clone_with(|inner| inner.set_retry_policy(policy))
    }

    /// Returns a handle that does not retry requests, for callers that do this themselves.
    pub(crate) fn without_retry(&self) -> Self {
        self.clone_with(|inner| {
            inner.timeout = self.timeout();
            inner.retry_policy = None;
        })
    }

    /// The newest session, with the root of this handle. It may have ended. Before the first
    /// session, its [end](SessionRef::end) is [`SessionEnd::NotOpened`].
    #[must_use]
    pub fn session(&self) -> SessionRef {
        let handle = match self.0.pinned_session {
            Some(_) => self.clone(),
            None => {
                let info = Arc::clone(&self.0.shared.sessions.borrow());
                self.clone_with(|inner| inner.pinned_session = Some(info))
            }
        };
        SessionRef { handle }
    }

    /// Waits for a session that has not ended, and returns it. A [`SessionRef`] returns itself.
    ///
    /// # Errors
    /// [`ErrorKind::Closed`] if the client has stopped; for a [`SessionRef`],
    /// [`ErrorKind::SessionEnded`].
    pub async fn live_session(&self) -> Result<SessionRef> {
        let mut sessions = self.0.shared.sessions.clone();
        loop {
            let session = self.session();
            let Some(end) = session.end() else {
                return Ok(session);
            };
            let refuse = |kind| {
                let error = Error::not_applied(OpCode::CREATE_SESSION, None, kind);
                Err(self.explain_if_closed(error))
            };
            match end {
                _ if self.0.pinned_session.is_some() => {
                    return refuse(ErrorKind::SessionEnded(end));
                }
                SessionEnd::Closed | SessionEnd::Detached => return refuse(ErrorKind::Closed),
                SessionEnd::Expired
                | SessionEnd::ExpiredLocally
                | SessionEnd::HistoryLost
                | SessionEnd::NotOpened => {}
            }

            let generation = session.generation();
            let newer = |info: &Arc<SessionInfo>| info.generation > generation;
            let _first_waiter = self.0.shared.next_session_wait_lock.lock().await;
            if sessions.wait_for(newer).await.is_err() {
                return refuse(ErrorKind::Closed);
            }
        }
    }

    /// Returns a handle that is limited to one session.
    pub(crate) fn pinned_to_session(&self, session: &SessionRef) -> Self {
        self.clone_with(|inner| inner.pinned_session = session.0.pinned_session.clone())
    }

    /// The state of the client.
    #[must_use]
    pub fn state(&self) -> State {
        *self.0.shared.state.borrow()
    }

    /// Whether the client has a connection, also to a [read-only](crate::ClientConfig::read_only)
    /// server. After a server has become silent, this stays `true` until the client notices that.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        matches!(self.state(), State::Connected | State::ConnectedReadOnly)
    }

    /// A stream of state changes from now on. It is empty if the client is closed.
    #[must_use]
    pub fn states(&self) -> StateStream {
        let state_changes = self.0.shared.state_changes.upgrade();
        StateStream::new(state_changes.map(|state_changes| state_changes.subscribe()))
    }
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pinned_generation = self.pinned_session().map(|session| session.generation);
        f.debug_struct("Handle")
            .field("root", &self.root())
            .field("pinned_generation", &pinned_generation)
            .finish_non_exhaustive()
    }
}

/// A client of an ensemble. It has one session at a time. When a session ends, the client opens
/// another one, and its operations continue there. Ephemeral znodes end with their session. For
/// operations that depend on them, use [`session`](Handle::session). The recipes do this by
/// themselves, so pass the client to them.
///
/// Clones are cheap and share everything. The client closes its session when you call
/// [`close`](Self::close), or in the background when you have dropped all clones, [`SessionRef`]s,
/// watches and [`OwnedNode`](crate::OwnedNode)s. When the process exits, the client sends the
/// request to close the session and waits up to a second for the reply. Persistent znodes that it
/// has not deleted by then remain. Without a connection, or if a guard or another [`Lease`] still
/// exists, the session lasts until it expires.
///
/// A client never sees an older state of the tree than before: it does not use servers that are
/// behind it, even in later sessions. There is one exception. An ensemble can lose transactions if
/// its data is deleted or restored from a backup. The client detects this within seconds and
/// continues with a new session. [`SessionEnd::HistoryLost`] and
/// [`GapCause::HistoryLost`](crate::GapCause::HistoryLost) report it.
///
/// ```
/// # use {std::time::Duration, zk_client::*};
/// # zk_testkit::run_example(async |zk, server| {
/// let zk = Client::connect(server.connect_string()).await?;
/// zk.create("/job", "work").await?;
/// assert_eq!(zk.get("/job").await?.data, "work");
/// zk.close(Duration::from_secs(5)).await;
/// # Ok(()) });
/// ```
///
/// # When a server hangs
///
/// If a reply is late, the client probes the servers. It moves if another server accepts writes,
/// and its own server is silent, is read-only, or reports that it does not serve. It stays with a
/// server that is only slow. It also stays while no server accepts writes, as during an election. A
/// move causes no error, and ends no guard of a recipe.
///
/// | The client | It leaves the hung server |
/// |---|---|
/// | is connecting | after about 0.5 s |
/// | waits for a read, a recipe or `commit_once()` | within 2 s |
/// | is idle | within a third of its session timeout |
/// | waits for a plain write, whose outcome would be unknown | after two thirds of that timeout |
/// | knows only one address, such as a load balancer | after two thirds of that timeout |
///
/// In the last two cases, a client that holds a guard or another [`Lease`] leaves early enough to
/// keep it.
///
/// # When the process ends or freezes
///
/// Other clients get the locks of this client when its session ends. That happens:
///
/// - At once, if you call [`close`](Self::close). The guards end first, except those of a
///   `TimeLease`. Blocking work does not stop with them.
/// - At once, if `main` returns or panics, or if you drop the last client, recipe and guard. The
///   client needs a connection for that.
/// - After the session timeout or the [disconnect
///   timeout](crate::ClientConfig::disconnect_timeout), if the process crashes, does not handle
///   SIGTERM, or exits while a guard exists.
/// - After the session timeout, if the process is frozen or loses its network.
/// - After the session timeout, if writing to the log blocks the session's thread, for example
///   because nobody reads the pipe. The guards still end at their `valid_until()`.
///
/// The session has a thread of its own. So an application that blocks its threads, deadlocks or
/// ends its runtime keeps its locks until it drops the guards.
///
/// A queue's `items()` can have removed items that it has not returned yet. Both `close` and the
/// exit of the process put these back first. The exit waits at most a second for the servers. If
/// the time runs out, the client logs a warning, and those items can be lost.
///
/// The child of a `fork` lacks the threads of the library, so its clients fail with
/// [`ErrorKind::Closed`]. Fork before you create the first client, or call `exec` in the child.
#[derive(Clone, Debug)]
pub struct Client {
    handle: Handle,
}

impl Deref for Client {
    type Target = Handle;

    fn deref(&self) -> &Handle {
        &self.handle
    }
}

impl Client {
    /// Returns a builder with default settings.
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }

    /// Connects to these servers with default settings; see [`ClientBuilder::connect`].
    ///
    /// # Errors
    /// As [`ClientBuilder::connect`].
    pub async fn connect(servers: impl Into<String>) -> Result<Self> {
        Self::builder().servers(servers).connect().await
    }

    /// Starts the client's task. The returned future waits for the first session.
    pub(crate) fn start(settings: ValidatedConfig) -> (Self, impl Future<Output = Result<()>>) {
        let connect_timeout = settings.config.connect_timeout;
        let chroot = Some(settings.servers.chroot().to_owned()).filter(|chroot| chroot != "/");
        let timeout = settings.config.request_timeout;
        let max_watch_events = settings.config.max_watch_events;
        let max_request_bytes = settings.config.max_request_bytes;
        let max_reply_bytes = settings.config.max_reply_bytes;
        let (backoff, max_backoff) = (settings.config.backoff, settings.config.max_backoff);
        let has_chosen_acl = settings.default_acl.is_some();
        let acl = settings.default_acl.clone();
        let acl = acl.unwrap_or_else(|| vec![Acl::open()]).into();
        let known_logins = KnownLogins::new(&settings).into();
        let random = settings.dialer.random.clone();
        let runtimes = settings.runtimes.clone();
        let marker_directory = settings.config.marker_directory.clone();
        let hosts = settings.servers.hosts().iter();
        let configured_servers = Vec::from_iter(hosts.map(ToString::to_string));

        let channels = driver::start(settings);
        let shared = SharedClientState {
            commands: channels.commands,
            in_flight_limit: channels.in_flight_limit,
            sessions: channels.sessions,
            next_session_wait_lock: Mutex::default(),
            state: channels.state,
            state_changes: channels.state_changes,
            next_watcher_id: AtomicU64::new(0),
            max_watch_events,
            max_request_bytes,
            max_reply_bytes,
            backoff,
            max_backoff,
            random,
            runtimes,
            deferred_close: channels.deferred_close,
            final_tasks: channels.final_tasks,
            last_outage: channels.last_outage,
            has_lost_runtime: channels.has_lost_runtime,
            marker_directory,
            configured_servers,
            listings: SharedListings::default(),
            warnings: LoggedWarnings::default(),
            turn_queues: std::sync::Mutex::default(),
            directory_forecast: std::sync::Mutex::default(),
            known_logins,
        };
        let handle = Handle(Arc::new(HandleInner {
            shared: Arc::new(shared),
            chroot,
            pinned_session: None,
            acl,
            has_chosen_acl,
            timeout,
            retry_policy: None,
            recipe: RecipeSettings::default(),
        }));

        let connected = async move {
            let refuse = |kind| Err(Error::not_applied(OpCode::CREATE_SESSION, None, kind));
            match tokio::time::timeout(connect_timeout, channels.first_session).await {
                Ok(Ok(Ok(()))) => Ok(()),
                Ok(Ok(Err(kind))) => refuse(kind),
                Ok(Err(_)) => refuse(ErrorKind::Closed),
                Err(_) => refuse(ErrorKind::Unreachable(
                    channels.last_connect_error.borrow().to_string(),
                )),
            }
        };
        (Self { handle }, connected)
    }

    /// Returns a client whose root is `path`. It shares the session and everything else with this
    /// client.
    ///
    /// # Errors
    /// [`PathError`].
    pub fn chroot(&self, path: &str) -> std::result::Result<Self, PathError> {
        self.handle.chroot(path).map(|handle| Self { handle })
    }

    /// Authenticates with these credentials, now and on every later connection.
    ///
    /// # Errors
    /// [`ErrorKind::AuthFailed`] if the server rejects the identity. The client then forgets it and
    /// reconnects. [`ErrorKind::Closed`] if the client is closed.
    pub async fn add_auth(&self, scheme: impl Into<String>, auth: impl IntoData) -> Result<()> {
        let scheme = scheme.into();
        let auth = auth.into_data();
        self.known_logins().add(&scheme, &auth);
        let (result_sender, answer) = oneshot::channel();
        self.send(DriverCommand::Auth {
            scheme,
            auth,
            result_sender,
        });
        let answer = answer.await;
        self.session().info().marker_refusals().clear();
        match answer {
            Ok(reply) => reply.map(drop),
            Err(_) => Err(Error::new(
                OpCode::AUTH,
                None,
                ErrorKind::Closed,
                Outcome::Unknown,
            )),
        }
    }

    /// Replaces credentials from the next connection on. The present connection keeps its
    /// identities. A SASL login replaces the client's login.
    /// [`Credentials`](crate::Credentials) replace all identities of their scheme. If servers
    /// refuse the credentials, the client logs a warning and keeps trying.
    ///
    /// ```
    /// # use zk_client::*;
    /// # zk_testkit::run_example(async |zk, _| {
    /// zk.set_credentials(Credentials::new("digest", "app:next-secret"))?;
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`ErrorKind::InvalidCredentials`] if a Kerberos login cannot be used. The client then keeps
    /// its credentials.
    pub fn set_credentials(&self, credentials: impl Into<AnyCredentials>) -> Result<()> {
        let credentials = credentials.into();
        #[cfg(feature = "sasl")]
        if let AnyCredentials::Sasl(login) = &credentials {
            crate::net::login::check_login(login)
                .map_err(|kind| Error::not_applied(OpCode::SASL, None, kind))?;
        }
        self.known_logins().replace(&credentials);
        self.send(DriverCommand::SetCredentials(Box::new(credentials)));
        Ok(())
    }

    /// Ends the session. Queues first put back the items that they have removed but not returned.
    /// Then new requests fail with [`ErrorKind::Closed`], and the client waits for replies and for
    /// deletions in the background. `drain` limits all this, and [`Duration::MAX`] means no limit.
    /// If the client was closed before, the report is empty.
    ///
    /// The terms of the session's guards end before the client sends the request. Other clients get
    /// the locks at once, so first stop any work that cannot be cancelled.
    ///
    /// # Cancel safety
    /// If you drop the future, the client still closes.
    pub async fn close(&self, drain: Duration) -> CloseReport {
        let (result_sender, report) = oneshot::channel();
        self.send(DriverCommand::Close {
            drain,
            result_sender,
        });
        // If the client was closed before, its task does not report anything.
        report.await.unwrap_or(CloseReport {
            session_closed: false,
            requests_failed: 0,
            cleanups_left: 0,
        })
    }

    /// Stops the client without ending its session, and returns a token with which another client
    /// can [`resume`](ClientBuilder::resume) the session within its timeout, or within its
    /// [disconnect timeout](crate::ClientConfig::disconnect_timeout). The client first waits up to
    /// `drain` for replies and for deletions in the background. Watches are not handed over.
    ///
    /// The terms of the session's guards end, and the client deletes the znodes with which recipes
    /// hold something, wait, share work or report. Other ephemeral znodes stay, also those of a
    /// `Group`, a `Registry` and a `PersistentNode`. A `TimeLease` stays reserved, and only the
    /// term of its `run` ends.
    ///
    /// # Errors
    /// [`ErrorKind::SessionEnded`] if there is no session to hand over. [`ErrorKind::Timeout`] if
    /// the client could not finish its deletions. A resumed session would keep those znodes for
    /// ever, so this one expires instead.
    pub async fn detach(self, drain: Duration) -> Result<SessionToken> {
        let (result_sender, token) = oneshot::channel();
        self.send(DriverCommand::Detach {
            drain,
            result_sender,
        });
        let kind = match token.await {
            Ok(DetachResult::Token(token)) => return Ok(token),
            Ok(DetachResult::NodesLeft) => ErrorKind::Timeout,
            Ok(DetachResult::NoSession) | Err(_) => {
                ErrorKind::SessionEnded(self.session().end().unwrap_or(SessionEnd::Closed))
            }
        };
        Err(Error::not_applied(OpCode::CLOSE_SESSION, None, kind))
    }
}

/// One session of a [`Client`]. When the session has ended, all operations fail with
/// [`ErrorKind::SessionEnded`].
///
/// ```
/// # zk_testkit::run_example(async |zk, server| {
/// let session = zk.live_session().await?;
/// session.create("/worker", "starting").ephemeral().await?;
/// server.expire_session(session.id()).await?;
/// session.ended().await;
/// // This fails even if another client has created the znode again.
/// assert!(session.set("/worker", "serving").await.is_err());
/// # Ok(()) });
/// ```
#[derive(Clone, Debug)]
pub struct SessionRef {
    handle: Handle,
}

impl Deref for SessionRef {
    type Target = Handle;

    fn deref(&self) -> &Handle {
        &self.handle
    }
}

impl SessionRef {
    pub(crate) fn info(&self) -> &SessionInfo {
        self.handle
            .pinned_session()
            .expect("the handle of a session is always pinned")
    }

    /// The id of the session at the servers.
    #[must_use]
    pub fn id(&self) -> SessionId {
        self.info().id
    }

    /// The number of the session within its client, starting with 1.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.info().generation
    }

    /// The session timeout that the servers granted.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        self.info().timeout
    }

    /// The servers do not expire the session before this time.
    ///
    /// This is the session timeout after the client sent the last request that is known to have
    /// reached the leader. Only writes, syncs and new connections extend it. Servers answer pings
    /// and reads even if they have lost the leader. If there is a [disconnect
    /// timeout](crate::ClientConfig::disconnect_timeout), the validity also ends that long after
    /// the last answered request was sent. Hold a [`lease`](Self::lease) to extend it regularly.
    ///
    /// `Instant` stands still while the machine is suspended, so the result moves back by the
    /// length of each suspension. Call this method again instead of storing its result.
    ///
    /// A paused process can miss this time, and a hypervisor can stop all clocks of a virtual
    /// machine. If that matters, use [`czxid`](zk_proto::Stat::czxid) as a fencing token.
    #[must_use]
    pub fn valid_until(&self) -> Instant {
        self.info().valid_until()
    }

    /// Extends [`valid_until`](Self::valid_until) regularly until you drop the lease.
    pub fn lease(&self) -> Lease {
        Lease::new(self.clone())
    }

    /// Why the session has ended. `None` if the client does not know that it has ended.
    #[must_use]
    pub fn end(&self) -> Option<SessionEnd> {
        self.info().end_reason()
    }

    /// Waits until the session has ended, and returns the reason.
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn ended(&self) -> SessionEnd {
        self.info().end_token().cancelled().await;
        self.end()
            .expect("the reason is stored before the token is cancelled")
    }

    /// Returns the same session with `path` as its root.
    ///
    /// # Errors
    /// [`PathError`].
    pub fn chroot(&self, path: &str) -> std::result::Result<Self, PathError> {
        self.handle.chroot(path).map(|handle| Self { handle })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handles_can_be_cloned_and_shared_between_threads() {
        fn assert_shareable<T: Send + Sync + Clone + 'static>() {}
        assert_shareable::<Client>();
        assert_shareable::<SessionRef>();
        assert_shareable::<Handle>();
    }

    #[test]
    fn streams_and_replies_can_be_shared_between_threads() {
        fn assert_sync<T: Send + Sync>() {}
        assert_sync::<(StateStream, crate::WatchStream, crate::ops::Walk)>();
        assert_sync::<(crate::OneShot, crate::ops::Pending<()>)>();
    }
}
