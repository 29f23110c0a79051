//! The admin server: commands of Apache's `AdminServer`, health checks and the web console,
//! over HTTP.
//!
//! ```text
//! /commands/NAME ── commands ── JSON, as `org.apache.zookeeper.server.admin` (3.9.5) writes it
//! /livez, /readyz ── health ─── status 200 or 503
//! all else ──────── the web console, with the feature `console`
//! ```

mod commands;
#[cfg(feature = "console")]
pub(crate) mod console;
#[cfg(feature = "console")]
mod console_listing;
mod ensemble;
mod error;
mod health;
mod json;
mod rate_limiter;
mod responses;
mod restore;
mod shed;
pub(crate) mod snapshot;
mod upload;

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::middleware::from_fn_with_state;
use axum::routing::get;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tower::{ServiceExt as _, service_fn};
use tracing::{info, warn};

use commands::CommandHandler;
pub(crate) use error::AdminError;
pub(crate) use rate_limiter::RateLimiter;
use restore::RestoreCommand;

use crate::config::{Config, ListenAddress};
use crate::context::ServerContext;
use crate::http;
use crate::lifecycle::restore::RestoreRequest;
use crate::net;

/// The admin server.
#[derive(Debug)]
pub(crate) struct AdminServer {
    /// Where it listens.
    pub(crate) address: Option<SocketAddr>,
    /// There are no tasks if the admin server does not run.
    pub(crate) tasks: JoinSet<()>,
    /// The routes of the current instance.
    routes: watch::Sender<Router>,
    restore: Arc<RestoreCommand>,
}

impl AdminServer {
    /// Opens the port and serves it until the tasks are aborted. If the port is taken, the server
    /// runs without an admin server.
    pub(crate) async fn start(
        server: &Arc<ServerContext>,
        console_routes: Router,
        restores: mpsc::Sender<RestoreRequest>,
    ) -> Self {
        let mut admin = Self {
            address: None,
            tasks: JoinSet::new(),
            routes: watch::Sender::default(),
            restore: Arc::new(RestoreCommand::new(&server.config, restores)),
        };
        let config = &server.config.admin;
        if !config.is_enabled {
            return admin;
        }
        let (address, port) = (&config.address, config.port);
        let listeners = match net::bind(address, port, None).await {
            Ok(listeners) => listeners,
            Err(error) => {
                warn!(
                    %address, port, %error,
                    "cannot open the port of the admin server; choose another with \
                     admin.serverPort, or set admin.enableServer=false"
                );
                return admin;
            }
        };
        admin.route_to(server, console_routes);
        let current = admin.routes.subscribe();
        let forward = move |request: Request| current.borrow().clone().oneshot(request);
        let routes = Router::new().fallback_service(service_fn(forward));
        for listener in listeners {
            admin.address = admin.address.or(listener.local_addr().ok());
            let tls = server.security.admin.clone();
            admin.tasks.spawn(http::serve(
                listener,
                tls,
                routes.clone(),
                config.idle_timeout,
            ));
        }
        if let Some(address) = admin.address {
            info!(%address, "the admin server listens");
        }
        admin
    }

    /// Sends all further requests to `server`. `console_routes` handles all requests except
    /// commands and health checks.
    pub(crate) fn route_to(&self, server: &Arc<ServerContext>, console_routes: Router) {
        let commands = CommandHandler::new(server, Arc::clone(&self.restore));
        let routes = Router::new()
            .route("/livez", get(health::is_alive))
            .route("/readyz", get(health::is_ready))
            .with_state(Arc::clone(server))
            .merge(console_routes)
            // Before all routes, because admin.commandURL may be any path.
            .layer(from_fn_with_state(Arc::new(commands), commands::handle_request))
            .layer(from_fn_with_state(Arc::clone(server), http::charge_answer));
        drop(self.routes.send_replace(routes));
    }
}

/// The configured host names at which browsers may use the admin server.
fn host_names(config: &Config) -> Vec<String> {
    let mut names = config.admin.host_names.clone();
    if let ListenAddress::Host(name) = &config.admin.address {
        names.push(name.clone());
    }
    let own_line = config
        .membership
        .iter()
        .flat_map(|member| member.own_server().addresses());
    names.extend(own_line.map(|address| address.host.to_string()));
    names
}
