//! The web console, which the admin server shows.
#![expect(
    clippy::disallowed_methods,
    reason = "a connection within the process is a socket"
)]

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::routing::any;
use axum::{Extension, Router};
use futures::future::BoxFuture;
use futures::{FutureExt, TryStreamExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_util::task::TaskTracker;
use zk_console::{BrowserSlot, DirectoryListing, Transport, VisitorAccess};
use zk_proto::quorum::EnsembleConfig;
use zk_proto::{ServerId, SessionId, Stat};

use super::console_listing::list_subtrees;
use crate::access::{Action, Credentials, Entrance};
use crate::config::ConsoleMode;
use crate::context::ServerContext;
use crate::four_letter::{self, FourLetterWord};
use crate::http;
use crate::limits::fair_mutex::FairMutex;
use crate::limits::slots::{SlotOwner, SlotPool};
use crate::monitoring::probe;
use crate::net;

const SESSIONS_MAX: usize = 64;
/// The sessions also count for maxClientCnxns, and must leave room for clients at that address.
const SESSIONS_PER_ADDRESS_MAX: usize = 16;
/// Enough for the data of a znode in Base64.
const BODY_BYTES_MAX: usize = 2 << 20;
/// How long one request can delay the others. It exceeds the time limit of the console's client.
const EXCLUSIVE_RUN_TIMEOUT: Duration = Duration::from_secs(15);
/// The answer at the addresses of a console that is off.
const OFF_TEXT: &str = "The web console is off. To switch it on, set admin.console=read-only or \
    admin.console=writable in zoo.cfg, and restart the server. Everybody who reaches this port can \
    then use the znodes whose ACLs allow that.\n";

/// Returns the routes of the console. `connections` are the tasks of client connections, to which
/// the console adds its own.
pub(crate) fn console_routes(server: Arc<ServerContext>, connections: TaskTracker) -> Router {
    if matches!(server.config.admin.console, None | Some(ConsoleMode::Off)) {
        let hint = any(async || (StatusCode::NOT_FOUND, OFF_TEXT));
        let routes = Router::new().route("/", hint.clone());
        return routes.route("/console/{*path}", hint);
    }
    let admission = from_fn_with_state(Arc::clone(&server), admit_visitor);
    let host = Arc::new(ConsoleHost {
        server,
        connections,
        sessions: SlotPool::new("sessions of the console", SESSIONS_MAX),
        requests: FairMutex::default(),
    });
    let exclusively = from_fn_with_state(Arc::clone(&host), run_exclusively);
    zk_console::router(host, |routes| routes.route_layer(exclusively)).route_layer(admission)
}

/// Applies the access policy. The console's sessions pass no client port, and so no TLS handshake.
async fn admit_visitor(
    State(server): State<Arc<ServerContext>>,
    request: Request,
    next: Next,
) -> Result<Response, (StatusCode, String)> {
    let (mut head, body) = request.into_parts();
    let visitor = Credentials::of_request(&server, Entrance::Console, &head);
    // The console has a form for a login, and knows whether the visitor has used it.
    let needs_login = visitor.authorize(Action::Read).is_err();
    let visitor = visitor.with_digest_login();
    let admitted = visitor.authorize(Action::Read);
    admitted.map_err(|refusal| (StatusCode::FORBIDDEN, format!("{refusal}\n")))?;
    head.extensions.insert(VisitorAccess {
        needs_login,
        may_write: visitor.authorize(Action::Write).is_ok(),
    });
    Ok(next.run(Request::from_parts(head, body)).await)
}

/// Runs one request at a time, on another thread. A request waits for the lock only when its body
/// is complete, so a slow client delays nobody.
async fn run_exclusively(
    State(host): State<Arc<ConsoleHost>>,
    Extension(client): Extension<Arc<SlotOwner>>,
    request: Request,
    next: Next,
) -> Result<Response, StatusCode> {
    let (head, body) = request.into_parts();
    let (mut chunks, mut body, mut charge) = (body.into_data_stream(), Vec::new(), None);
    while let Some(chunk) = chunks.try_next().await.or(Err(StatusCode::BAD_REQUEST))? {
        if body.len() + chunk.len() > BODY_BYTES_MAX {
            return Err(StatusCode::PAYLOAD_TOO_LARGE);
        }
        body.extend_from_slice(&chunk);
        drop(charge.take());
        charge = Some(host.server.charge_buffer(&client, body.capacity()));
    }
    let request = Request::from_parts(head, body.into());
    let work = async { timeout(EXCLUSIVE_RUN_TIMEOUT, next.run(request)).await };
    let answer = host.requests.run(client.address, work).await;
    answer.or(Err(StatusCode::SERVICE_UNAVAILABLE))
}

#[derive(Debug)]
struct ConsoleHost {
    server: Arc<ServerContext>,
    connections: TaskTracker,
    sessions: Arc<SlotPool>,
    requests: FairMutex,
}

impl zk_console::HostServer for ConsoleHost {
    fn address(&self) -> String {
        let [ordinary, secure] = self.server.client_ports.numbers();
        let port = if self.has_only_tls() {
            secure
        } else {
            ordinary
        };
        format!("127.0.0.1:{}", port.unwrap_or(0))
    }

    fn has_only_tls(&self) -> bool {
        exposes_only_tls(self.server.client_ports.local_addrs())
    }

    fn connect_member<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Box<dyn Transport>>> {
        let tls = self
            .server
            .security
            .clients
            .as_ref()
            .filter(|_| self.has_only_tls());
        let connecting = probe::connect(host, port, tls.map(|tls| &*tls.context));
        async { Ok(Box::new(connecting.await?) as _) }.boxed()
    }

    fn connect(&self, browser: IpAddr) -> BoxFuture<'static, io::Result<TcpStream>> {
        let (server, connections) = (Arc::clone(&self.server), self.connections.clone());
        async move {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
            let client = TcpStream::connect(listener.local_addr()?).await?;
            let own = client.local_addr()?;
            loop {
                let (stream, peer) = listener.accept().await?;
                // Another process on this machine may have connected first.
                if peer == own {
                    let browser = SocketAddr::new(browser, own.port());
                    net::admit_connection(stream, browser, None, &server, &connections).await;
                    return Ok(client);
                }
            }
        }
        .boxed()
    }

    fn admit_session(&self, browser: IpAddr) -> BrowserSlot {
        if self.sessions.size(Some(browser)) >= SESSIONS_PER_ADDRESS_MAX {
            self.sessions.displace(Some(browser));
        }
        let slot = self.sessions.take(SlotOwner::new(browser), 1);
        BrowserSlot {
            displaced: slot.owner.displaced.clone(),
            touch: Box::new(move || slot.owner.touch()),
        }
    }

    fn visit_children<'a>(
        &'a self,
        path: String,
        checked: Stat,
        visit: &'a mut (dyn FnMut(&str) + Send),
    ) -> BoxFuture<'a, bool> {
        let view = self.server.query_core(move |core| {
            let node = core.tree().get(&path).filter(|_| core.has_tree())?;
            let identify = |stat: Stat| (stat.czxid, stat.aversion);
            (identify(node.stat()) == identify(checked)).then(|| node.child_names())
        });
        async move {
            let Some(mut names) = view.await.flatten() else {
                return false;
            };
            while let Some(name) = names.next() {
                visit(name);
            }
            true
        }
        .boxed()
    }

    fn list_subtrees(
        &self,
        session: SessionId,
        tops: Vec<String>,
    ) -> BoxFuture<'_, Vec<DirectoryListing>> {
        let query = self
            .server
            .query_core(move |core| list_subtrees(core, session, tops));
        query.map(Option::unwrap_or_default).boxed()
    }

    fn ensemble(&self) -> BoxFuture<'_, Option<(ServerId, EnsembleConfig)>> {
        async {
            let own = self.server.config.membership.as_ref()?.id;
            let ensemble = self
                .server
                .query_core(|core| core.ensemble_config().cloned())
                .await??;
            Some((own, ensemble))
        }
        .boxed()
    }

    fn is_same_origin(&self, headers: &HeaderMap) -> bool {
        http::is_same_origin(headers, &super::host_names(&self.server.config))
    }

    fn answer_four_letter_word(
        &self,
        word: &'static str,
        browser: IpAddr,
    ) -> BoxFuture<'_, String> {
        async move {
            let word = word
                .as_bytes()
                .first_chunk()
                .and_then(FourLetterWord::parse);
            let word = word.expect("the console sends only known words");
            four_letter::answer_unchecked(word, 0, browser, &self.server).await
        }
        .boxed()
    }
}

/// Whether other machines must use the secure client port. The Helm chart keeps the ordinary port
/// open on loopback.
const fn exposes_only_tls(ports: [Option<SocketAddr>; 2]) -> bool {
    match ports {
        [_, None] => false,
        [None, Some(_)] => true,
        [Some(ordinary), Some(secure)] => ordinary.ip().is_loopback() && !secure.ip().is_loopback(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_console_uses_tls_if_other_machines_reach_no_other_port() {
        for (ports, expected) in [
            (["127.0.0.1:2181", "closed"], false),
            (["0.0.0.0:2181", "0.0.0.0:2281"], false),
            (["127.0.0.1:2181", "127.0.0.1:2281"], false),
            (["127.0.0.1:2181", "0.0.0.0:2281"], true),
            (["closed", "127.0.0.1:2281"], true),
        ] {
            let addresses = ports.map(|port| port.parse().ok());
            assert_eq!(exposes_only_tls(addresses), expected, "{ports:?}");
        }
    }
}
