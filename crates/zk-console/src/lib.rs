//! Internal: this crate has no stable API.
//!
//! The web console. Its page shows an ensemble, its tree, recipes, clients and quotas.
//!
//! ```text
//!  browser ── page/*.js ── /console/api/… ─┬─ browser_sessions ── one for each login
//!                                          │    └─ tree, search, recipes, quotas
//!                                          └─ members ── four-letter words of all servers
//!                                               └─ clients
//! ```
//!
//! The console is a normal client of the ensemble. The same code as for other clients applies ACLs,
//! quotas and limits to it, and the console has no additional rights
//! (`docs/adr/0017-the-console-is-a-client.md`). It works only when a browser sends a request, and
//! the work for each request is bounded.

mod access;
mod acl;
mod browser_sessions;
mod children;
mod clients;
mod error;
mod job_actions;
mod members;
mod page;
mod quotas;
mod recipe_actions;
mod recipes;
mod tree;
mod walk;

use std::net::IpAddr;
use std::sync::Arc;
use std::{fmt, io};

use axum::Router;
use axum::http::HeaderMap;
use axum::middleware::{from_fn, from_fn_with_state};
use axum::routing::{get, post};
use futures::future::BoxFuture;
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;
pub use zk_client::Transport;
use zk_proto::quorum::EnsembleConfig;
use zk_proto::{ServerId, SessionId, Stat};

use crate::browser_sessions::BrowserSessions;
pub use crate::children::DirectoryListing;
use crate::members::EnsembleMonitor;

/// The ZooKeeper server whose process runs the console.
pub trait HostServer: fmt::Debug + Send + Sync + 'static {
    /// Returns the address to which clients on this machine connect, such as `127.0.0.1:2181`.
    fn address(&self) -> String;

    /// Whether clients on other machines can connect only with TLS.
    fn has_only_tls(&self) -> bool;

    /// Connects to the client port of another member, with TLS if this server has only that.
    fn connect_member<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Box<dyn Transport>>>;

    /// Opens a client connection. ACLs and limits treat it like a connection from the browser's
    /// address.
    fn connect(&self, browser: IpAddr) -> BoxFuture<'static, io::Result<TcpStream>>;

    /// Gives a browser a slot for a session. Another session may have to make room.
    fn admit_session(&self, browser: IpAddr) -> BrowserSlot;

    /// Calls `visit` with the name of each child, without a copy of the list. The user has read
    /// `checked` from this znode, and so may list it. Returns false, and visits nothing, if the
    /// znode or its ACL has been replaced since.
    fn visit_children<'a>(
        &'a self,
        path: String,
        checked: Stat,
        visit: &'a mut (dyn FnMut(&str) + Send),
    ) -> BoxFuture<'a, bool>;

    /// Lists these znodes and their descendants with the rights of a session, in the order of a
    /// walk. It omits the znodes below a hidden one, and the children of a directory that has only
    /// leaves. The result has a limited size, so it can end at any znode, even before the first.
    fn list_subtrees(
        &self,
        session: SessionId,
        tops: Vec<String>,
    ) -> BoxFuture<'_, Vec<DirectoryListing>>;

    /// Returns the server's own id and the members of its ensemble, even while there is no leader.
    /// Returns `None` if the server is not a member of an ensemble.
    fn ensemble(&self) -> BoxFuture<'_, Option<(ServerId, EnsembleConfig)>>;

    /// Whether a request with these headers names a host of this server, and no other origin. The
    /// console's API rejects all other requests.
    fn is_same_origin(&self, headers: &HeaderMap) -> bool;

    /// Answers a four-letter word, even if the whitelist does not allow this word on the client
    /// port.
    fn answer_four_letter_word(&self, word: &'static str, browser: IpAddr)
    -> BoxFuture<'_, String>;
}

/// The server's decision about the sender of a request. The ACLs apply in addition.
#[derive(Debug, Clone, Copy)]
pub struct VisitorAccess {
    /// Whether the visitor gets nothing before a login.
    pub needs_login: bool,
    /// Whether the visitor may send changes.
    pub may_write: bool,
}

/// The slot of a browser's session, which becomes free when this value is dropped.
pub struct BrowserSlot {
    /// Cancelled when the session must make room for another.
    pub displaced: CancellationToken,
    /// Records that the session is not idle.
    pub touch: Box<dyn Fn() + Send + Sync>,
}

/// The state that all requests share.
struct ConsoleState {
    server: Arc<dyn HostServer>,
    members: EnsembleMonitor,
    browser_sessions: Arc<BrowserSessions>,
}

/// Returns the routes of the console. The page is at `/`, and all other routes begin with
/// `/console/`. Each request must have the browser's address as the extension
/// `ConnectInfo<SocketAddr>`, and the extension [`VisitorAccess`].
///
/// `limit` receives the routes that use the ensemble or read a body. Each of their requests can
/// take some MiB and compute for a while, so `limit` should run one at a time, on another thread.
pub fn router(server: Arc<dyn HostServer>, limit: impl FnOnce(Router) -> Router) -> Router {
    let console = Arc::new(ConsoleState {
        browser_sessions: Arc::new(BrowserSessions::new(Arc::clone(&server))),
        members: EnsembleMonitor::new(Arc::clone(&server)),
        server: Arc::clone(&server),
    });
    let check_login = from_fn_with_state(Arc::clone(&console), access::reject_without_login);
    let limited = Router::new()
        .route("/set", post(tree::set))
        .route("/create", post(tree::create))
        .route("/delete", post(tree::delete))
        .route("/set_acl", post(acl::set))
        .route("/set_quota", post(quotas::set))
        .route("/revoke", post(recipe_actions::revoke))
        .route("/hand_over", post(recipe_actions::hand_over))
        .route("/change_job", post(job_actions::change_job))
        .route("/change_jobs", post(job_actions::change_jobs))
        .route("/pause_jobs", post(job_actions::set_paused))
        .route("/rollback", post(recipe_actions::rollback))
        .route_layer(from_fn(access::reject_if_read_only))
        .route("/node", get(tree::get_node))
        .route("/children", get(tree::list_children))
        .route("/search", get(tree::search))
        .route("/recipes", get(recipes::find_recipes))
        .route("/recipe", get(recipes::get_recipe))
        .route("/history", get(members::get_history))
        .route("/clients", get(clients::list_sessions))
        .route("/client", get(clients::get_session))
        .route("/quotas", get(quotas::list))
        .route("/subtrees", get(quotas::largest_subtrees))
        .route_layer(check_login.clone())
        .route("/login", post(browser_sessions::login))
        .with_state(Arc::clone(&console));
    let api = Router::new()
        .route("/ensemble", get(members::get_ensemble))
        .route_layer(check_login)
        .route("/me", get(browser_sessions::current_user))
        .route("/logout", post(browser_sessions::logout))
        .route("/leave", post(browser_sessions::on_page_closed))
        .with_state(console)
        .merge(limit(limited))
        .layer(from_fn_with_state(server, access::reject_foreign_origin));
    page::routes().nest("/console/api", api)
}
