//! Browsers and their ZooKeeper sessions.
//!
//! A login opens a session with the user's identity. Without a login, all browsers at the same
//! address share one session. The console closes a session when its browser is idle, and soon after
//! its browser has left. The server limits the number of sessions.
#![expect(
    clippy::disallowed_methods,
    reason = "idle sessions close by the clock"
)]

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::Deref;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use axum::extract::rejection::ExtensionRejection;
use axum::extract::{ConnectInfo, FromRequestParts, State};
use axum::http::StatusCode;
use axum::http::header::{COOKIE, HeaderName, SET_COOKIE};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use zk_client::{Client, Connect, Handle, RetryPolicy, Transport, async_trait};

use crate::error::{ApiError, Result};
use crate::{BrowserSlot, ConsoleState, HostServer, VisitorAccess};

const COOKIE_NAME: &str = "zk-console";
/// A session keeps the name and the password.
const LOGIN_BYTES_MAX: usize = 4096;
/// A session ends if its browser sends no request for this time.
const IDLE_TIMEOUT: Duration = Duration::from_mins(15);
/// When a browser loads the page again, it leaves and returns within this time.
const RELOAD_GRACE_PERIOD: Duration = Duration::from_secs(10);
/// Opening a session is a write, so it waits for the links and the disks of a quorum.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct BrowserSessions {
    server: Arc<dyn HostServer>,
    sessions: Mutex<BTreeMap<BrowserKey, BrowserSession>>,
}

/// Identifies a session: the browser's address and the value of its cookie. The value is empty
/// without a login.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BrowserKey {
    pub(crate) browser: IpAddr,
    cookie: String,
}

struct BrowserSession {
    user: Option<String>,
    client: Client,
    ends_at: Instant,
    slot: BrowserSlot,
    _expiry_task: AbortOnDropHandle<()>,
}

impl BrowserSessions {
    pub(crate) fn new(server: Arc<dyn HostServer>) -> Self {
        Self {
            server,
            sessions: Mutex::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<BrowserKey, BrowserSession>> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens a session. If another request has opened a session for the same key in the meantime,
    /// the newer session replaces the older one.
    async fn open(
        self: &Arc<Self>,
        key: BrowserKey,
        login: Option<LoginRequest>,
    ) -> Result<Handle> {
        let mut builder = Client::builder().runtime(tokio::runtime::Handle::current())
            // The connector ignores this address.
            .servers("127.0.0.1")
            .connector(InProcessConnector(Arc::clone(&self.server), key.browser))
            .connect_timeout(CONNECT_TIMEOUT)
            .request_timeout(REQUEST_TIMEOUT);
        if let Some(LoginRequest { user, password }) = &login {
            builder = builder.auth("digest", format!("{user}:{password}"));
        }
        let client = builder.connect().await?;
        let handle = client.with_retry(RetryPolicy::default());
        let slot = self.server.admit_session(key.browser);
        // The task must find the session, even if it starts at once.
        let mut sessions = self.lock();
        let end = end_when_idle(Arc::downgrade(self), key.clone(), slot.displaced.clone());
        let session = BrowserSession {
            user: login.map(|login| login.user),
            client,
            ends_at: Instant::now() + IDLE_TIMEOUT,
            slot,
            _expiry_task: AbortOnDropHandle::new(tokio::spawn(end)),
        };
        sessions.insert(key, session);
        Ok(handle)
    }

    /// The name with which this browser has logged in.
    pub(crate) fn user(&self, key: &BrowserKey) -> Option<String> {
        self.find(key).and_then(|(_, user)| user)
    }

    fn find(&self, key: &BrowserKey) -> Option<(Handle, Option<String>)> {
        let mut sessions = self.lock();
        let session = sessions.get_mut(key)?;
        session.ends_at = Instant::now() + IDLE_TIMEOUT;
        (session.slot.touch)();
        Some((
            session.client.with_retry(RetryPolicy::default()),
            session.user.clone(),
        ))
    }
}

/// Ends a session when it is idle or must make room. Dropping the client closes the session.
async fn end_when_idle(
    browser_sessions: Weak<BrowserSessions>,
    key: BrowserKey,
    displaced: CancellationToken,
) {
    let ends_at = || {
        let browser_sessions = browser_sessions.upgrade()?;
        let mut sessions = browser_sessions.lock();
        let ends_at = sessions.get(&key)?.ends_at;
        if ends_at <= Instant::now() || displaced.is_cancelled() {
            sessions.remove(&key);
            return None;
        }
        Some(ends_at)
    };
    // The browser may leave and shorten the time, so check it again regularly.
    while let Some(ends_at) = ends_at() {
        let pause = sleep_until(ends_at.min(Instant::now() + RELOAD_GRACE_PERIOD));
        displaced.run_until_cancelled(pause).await;
    }
}

/// Connects to the server in this process.
#[derive(Debug)]
struct InProcessConnector(Arc<dyn HostServer>, IpAddr);

#[async_trait]
impl Connect for InProcessConnector {
    async fn connect(&self, _: SocketAddr) -> io::Result<Box<dyn Transport>> {
        Ok(Box::new(self.0.connect(self.1).await?))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for BrowserKey {
    type Rejection = ExtensionRejection;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Self::Rejection> {
        let Extension(ConnectInfo(browser)) =
            Extension::<ConnectInfo<SocketAddr>>::from_request_parts(parts, state).await?;
        let cookies = parts.headers.get_all(COOKIE).iter();
        let mut pairs = cookies
            .filter_map(|cookies| cookies.to_str().ok())
            .flat_map(|cookies| cookies.split(';'))
            .filter_map(|cookie| cookie.trim().split_once('='));
        let cookie = pairs.find(|(name, _)| *name == COOKIE_NAME);
        Ok(Self {
            browser: browser.ip().to_canonical(),
            cookie: cookie.map_or("", |(_, value)| value).to_owned(),
        })
    }
}

/// Sets the cookie, or deletes it if the value is empty.
fn set_cookie(value: &str) -> [(HeaderName, String); 1] {
    let age = if value.is_empty() { "; Max-Age=0" } else { "" };
    let cookie = format!("{COOKIE_NAME}={value}; Path=/; HttpOnly; SameSite=Strict{age}");
    [(SET_COOKIE, cookie)]
}

/// The operations on znodes, with the rights of the current user.
pub(crate) struct UserHandle {
    handle: Handle,
    pub(crate) browser: IpAddr,
    pub(crate) server: Arc<dyn HostServer>,
    /// The memory of the names and paths that this request has read.
    pub(crate) listed_bytes: AtomicUsize,
}

impl Deref for UserHandle {
    type Target = Handle;

    fn deref(&self) -> &Handle {
        &self.handle
    }
}

impl FromRequestParts<Arc<ConsoleState>> for UserHandle {
    type Rejection = Response;

    async fn from_request_parts(
        parts: &mut Parts,
        console: &Arc<ConsoleState>,
    ) -> Result<Self, Response> {
        let key = BrowserKey::from_request_parts(parts, console).await;
        let key = key.map_err(IntoResponse::into_response)?;
        let browser = key.browser;
        let handle = match console.browser_sessions.find(&key) {
            Some((handle, _)) => Ok(handle),
            None if key.cookie.is_empty() => console.browser_sessions.open(key, None).await,
            None => {
                let text = "Your login has ended. Load the page again.";
                Err(ApiError(StatusCode::UNAUTHORIZED, text.to_owned()))
            }
        };
        Ok(Self {
            handle: handle.map_err(IntoResponse::into_response)?,
            browser,
            server: Arc::clone(&console.server),
            listed_bytes: AtomicUsize::new(0),
        })
    }
}

#[derive(Deserialize)]
pub(crate) struct LoginRequest {
    user: String,
    password: String,
}

pub(crate) async fn login(
    State(console): State<Arc<ConsoleState>>,
    key: BrowserKey,
    Json(login): Json<LoginRequest>,
) -> Result<impl IntoResponse> {
    if login.user.is_empty() || login.user.contains(':') {
        let text = "A user name has at least one character and no colon.";
        return Err(ApiError(StatusCode::BAD_REQUEST, text.to_owned()));
    }
    if login.user.len() + login.password.len() > LOGIN_BYTES_MAX {
        let text = format!("A name and a password have at most {LOGIN_BYTES_MAX} bytes.");
        return Err(ApiError(StatusCode::BAD_REQUEST, text));
    }
    // The new cookie replaces the old one, so the browser cannot use the old session again.
    if !key.cookie.is_empty() {
        console.browser_sessions.lock().remove(&key);
    }
    let cookie = format!("{:032x}", rand::random::<u128>());
    let set_cookie = set_cookie(&cookie);
    let key = BrowserKey { cookie, ..key };
    console.browser_sessions.open(key, Some(login)).await?;
    Ok((set_cookie, Json(Value::Null)))
}

/// Returns the name of the current user, or null without a login, and whether the console is
/// writable.
pub(crate) async fn current_user(
    Extension(access): Extension<VisitorAccess>,
    State(console): State<Arc<ConsoleState>>,
    key: BrowserKey,
) -> impl IntoResponse {
    let user = console.browser_sessions.user(&key);
    // If the login has ended, delete its cookie. Otherwise the console would reject the next
    // requests.
    let forget = user.is_none().then(|| set_cookie(""));
    let writable = access.may_write;
    (forget, Json(json!({ "user": user, "writable": writable })))
}

pub(crate) async fn logout(
    State(console): State<Arc<ConsoleState>>,
    key: BrowserKey,
) -> impl IntoResponse {
    console.browser_sessions.lock().remove(&key);
    (set_cookie(""), Json(Value::Null))
}

/// Handles the message that the browser sends when it closes the page or loads it again.
pub(crate) async fn on_page_closed(State(console): State<Arc<ConsoleState>>, key: BrowserKey) {
    if let Some(session) = console.browser_sessions.lock().get_mut(&key) {
        session.ends_at = Instant::now() + RELOAD_GRACE_PERIOD;
    }
}
