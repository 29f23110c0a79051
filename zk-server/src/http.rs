//! HTTP connections for operators and their tools, with limits.
//!
//! This module handles sockets and time limits, and recognises requests from pages of other
//! origins. The caller's routes create the answers.

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody as _, to_bytes};
use axum::extract::{ConnectInfo, Request, State};
use axum::http::header::{ACCEPT_LANGUAGE, HOST, ORIGIN, USER_AGENT};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Router};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;
use tokio::task::{JoinSet, yield_now};
use tokio::time::timeout;
use tokio_io_timeout::TimeoutWriter;
use tokio_util::io::{InspectReader, InspectWriter};
use tower::ServiceExt as _;
use tracing::debug;
use zk_tls::{CertificateDer, MaybeTlsStream};

use crate::context::ServerContext;
use crate::limits::fair_mutex::FairMutex;
use crate::limits::slots::{SlotOwner, SlotPool};
use crate::net;
use crate::security::{PortTls, accept_with};

/// Maximum number of open connections per port. A further one displaces another.
const CONNECTIONS_MAX: usize = 256;
/// Maximum size of a request's first line and headers.
const HEAD_BYTES_MAX: usize = 16 << 10;
/// Time limit from a request to the start of its answer. It allows several writes of a slow
/// ensemble. After the limit, the client gets the status 503.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// The connection on which a request has arrived. Each request has it as an extension, in an `Arc`.
#[derive(Debug)]
pub(crate) struct HttpConnection {
    pub(crate) peer: SocketAddr,
    /// The address on which the port listens. It may be a wildcard.
    pub(crate) listening: IpAddr,
    /// The address to which the client has connected.
    pub(crate) dialled: IpAddr,
    /// The certificates that the client has shown, and that this port trusts.
    pub(crate) chain: Vec<CertificateDer<'static>>,
    /// The subject, if the secure client port would accept `chain`, after the generation of that
    /// port's stores. Only the first request of each generation verifies the chain, because that
    /// costs far more than a request costs its sender.
    pub(crate) client_subject: Mutex<Option<(u64, Option<String>)>>,
}

/// Answers the requests that arrive at `listener`. Closes a connection if the client sends no
/// request or reads no part of the answer for `idle_timeout`.
///
/// Cancel safety: all connections close when this future is dropped.
pub(crate) async fn serve(
    listener: TcpListener,
    tls: Option<PortTls>,
    routes: Router,
    idle_timeout: Duration,
) {
    let slots = SlotPool::new("connections of an HTTP port", CONNECTIONS_MAX);
    let (mut connections, fair_mutex) = (JoinSet::new(), Arc::new(FairMutex::default()));
    loop {
        let (stream, peer, slot) = net::accept(&listener, &slots, |_| false).await;
        while connections.try_join_next().is_some() {}
        let (routes, fair_mutex, tls) = (routes.clone(), Arc::clone(&fair_mutex), tls.clone());
        let listening = listener.local_addr();
        connections.spawn(async move {
            let client = &slot.owner;
            let serving = async {
                let handshake = accept_with(tls.as_ref(), stream, client);
                let stream = timeout(idle_timeout, handshake).await??;
                if let Some(tls) = tls.as_ref().filter(|_| !stream.is_tls()) {
                    tls.count_plain_http();
                }
                let connection = Arc::new(HttpConnection {
                    peer,
                    listening: listening?.ip(),
                    dialled: stream.socket().local_addr()?.ip().to_canonical(),
                    chain: stream.peer_chain().into(),
                    client_subject: Mutex::default(),
                });
                let served = serve_connection(
                    stream,
                    &connection,
                    client,
                    &fair_mutex,
                    &routes,
                    idle_timeout,
                );
                served.await.map_err(io::Error::other)
            };
            if let Some(Err(error)) = client.displaced.run_until_cancelled(serving).await {
                debug!(%peer, %error, "an HTTP connection failed");
            }
        });
    }
}

async fn serve_connection(
    stream: MaybeTlsStream,
    connection: &Arc<HttpConnection>,
    client: &Arc<SlotOwner>,
    fair_mutex: &FairMutex,
    routes: &Router,
    idle_timeout: Duration,
) -> Result<(), hyper::Error> {
    let https_headers = stream
        .is_tls()
        .then_some([("strict-transport-security", "max-age=86400")]);
    let touch = |_: &[u8]| client.touch();
    let mut stream =
        TimeoutWriter::new(InspectWriter::new(InspectReader::new(stream, touch), touch));
    stream.set_timeout(Some(idle_timeout));
    let service = service_fn(|mut request: Request<hyper::body::Incoming>| async move {
        // All other tasks run between two requests, even if each connection sends thousands.
        let permit = fair_mutex.lock(client.address).await;
        yield_now().await;
        drop(permit);
        request.extensions_mut().insert(Arc::clone(client));
        request.extensions_mut().insert(Arc::clone(connection));
        let answer = handle_request(routes.clone(), connection.peer, request.map(Body::new)).await;
        answer.map(|answer| (https_headers, answer).into_response())
    });
    http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(idle_timeout)
        .max_buf_size(HEAD_BYTES_MAX)
        // Otherwise hyper may copy an answer, and the budget would not count the copy.
        .writev(true)
        .serve_connection(TokioIo::new(Box::pin(stream)), service)
        .await
}

/// Charges an answer to the memory budget until the client has read it. A stream limits its own
/// memory.
pub(crate) async fn charge_answer(
    State(server): State<Arc<ServerContext>>,
    Extension(client): Extension<Arc<SlotOwner>>,
    request: Request,
    next: Next,
) -> Response {
    struct ChargedBytes<C>(Bytes, C);
    impl<C> AsRef<[u8]> for ChargedBytes<C> {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }
    let (head, mut body) = next.run(request).await.into_parts();
    if body.size_hint().exact().is_some() {
        let bytes = to_bytes(body, usize::MAX).await.expect("it is in memory");
        let charge = server.charge_buffer(&client, bytes.len());
        body = Bytes::from_owner(ChargedBytes(bytes, charge)).into();
    }
    Response::from_parts(head, body)
}

async fn handle_request(
    routes: Router,
    peer: SocketAddr,
    mut request: Request,
) -> Result<Response, Infallible> {
    request.extensions_mut().insert(ConnectInfo(peer));
    let exemption = Arc::new(TimeoutExemption::default());
    request.extensions_mut().insert(Arc::clone(&exemption));
    let mut answer = pin!(routes.oneshot(request));
    match timeout(ANSWER_TIMEOUT, &mut answer).await {
        Ok(answer) => answer,
        Err(_) if exemption.0.load(Relaxed) => answer.await,
        Err(_) => {
            let seconds = ANSWER_TIMEOUT.as_secs();
            let text = format!("the server did not answer within {seconds} s\n");
            Ok((StatusCode::SERVICE_UNAVAILABLE, text).into_response())
        }
    }
}

/// Whether the answer to a request may take longer than [`ANSWER_TIMEOUT`].
#[derive(Debug, Default)]
struct TimeoutExemption(AtomicBool);

/// Removes the time limit for the answer to `request`. The caller must have its own limits.
pub(crate) fn lift_answer_timeout(request: &Parts) {
    if let Some(exemption) = request.extensions.get::<Arc<TimeoutExemption>>() {
        exemption.0.store(true, Relaxed);
    }
}

/// Whether a browser has sent this request, and a page of another origin may have caused it.
///
/// `own_names` are the configured host names of the server. Programs such as
/// `curl` run no pages, so they may use any host name.
pub(crate) fn is_cross_origin_request(headers: &HeaderMap, own_names: &[String]) -> bool {
    is_browser(headers) && !is_same_origin(headers, own_names)
}

/// After DNS rebinding, a request has no `Origin` and no `Sec-Fetch-*` headers. Some browsers also
/// let the page replace `User-Agent`. The request then still has `Accept-Language`.
fn is_browser(headers: &HeaderMap) -> bool {
    if headers.contains_key(ORIGIN) || headers.contains_key("sec-fetch-site") {
        return true;
    }
    // Node.js sends `Accept-Language` together with this header, which a page cannot add.
    if headers.contains_key("sec-fetch-mode") {
        return false;
    }
    let agent = headers
        .get(USER_AGENT)
        .and_then(|value| value.to_str().ok());
    headers.contains_key(ACCEPT_LANGUAGE) || agent.is_some_and(|agent| agent.contains("Gecko"))
}

/// Whether the request names a host of this server, and no other origin.
pub(crate) fn is_same_origin(headers: &HeaderMap, own_names: &[String]) -> bool {
    let text = |name| headers.get(name).map(|value| value.to_str().unwrap_or(""));
    let Some(host) = text(HOST.as_str()) else {
        return false;
    };
    let is_same_site = matches!(text("sec-fetch-site"), None | Some("same-origin" | "none"));
    let origin_matches = text(ORIGIN.as_str()).is_none_or(|origin| {
        let origin = origin.split_once("://").map(|(_, authority)| authority);
        origin == Some(host)
    });
    is_same_site && origin_matches && is_safe_from_dns_rebinding(host, own_names)
}

/// Whether an attacker cannot make this host name resolve to the server. Once `evil.example`
/// resolves to the server's address, a page at `evil.example` has the same origin as the server.
/// An attacker cannot register a name without a dot, and does not control the operator's names.
fn is_safe_from_dns_rebinding(host: &str, own_names: &[String]) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    let address = name.trim_start_matches('[').trim_end_matches(']');
    address.parse::<IpAddr>().is_ok()
        || !name.contains('.')
        || name.ends_with(".localhost")
        || own_names.iter().any(|own| own.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_an_exempt_request_may_exceed_the_time_limit() {
        for (is_exempt, status) in [(true, 200), (false, 503)] {
            let routes = Router::new().fallback(move |head: Parts| {
                if is_exempt {
                    lift_answer_timeout(&head);
                }
                tokio::time::sleep(2 * ANSWER_TIMEOUT)
            });
            let answer = handle_request(routes, ([127, 0, 0, 1], 1).into(), Request::default());
            assert_eq!(answer.await.unwrap().status(), status);
        }
    }

    fn is_accepted(headers: &[(&'static str, &str)]) -> bool {
        let headers = headers.iter().map(|(name, value)| {
            let name = name.parse::<axum::http::HeaderName>().unwrap();
            (name, value.parse().unwrap())
        });
        is_same_origin(&headers.collect(), &["zk1.example".to_owned()])
    }

    #[test]
    fn requests_of_the_consoles_page_are_accepted() {
        for host in [
            "10.0.0.1:8080",
            "[::1]:8080",
            "localhost:8080",
            "zk1",
            "a.localhost:1",
            "ZK1.example:8080",
        ] {
            assert!(is_accepted(&[("host", host)]), "{host}");
            let origin = format!("http://{host}");
            let own = [
                ("host", host),
                ("origin", &origin),
                ("sec-fetch-site", "same-origin"),
            ];
            assert!(is_accepted(&own), "{host}");
        }
    }

    #[test]
    fn requests_of_other_origins_are_rejected() {
        let host = ("host", "10.0.0.1:8080");
        assert!(!is_accepted(&[host, ("origin", "http://evil.example")]));
        assert!(!is_accepted(&[host, ("origin", "http://10.0.0.1:9090")]));
        assert!(!is_accepted(&[host, ("origin", "null")]));
        assert!(!is_accepted(&[host, ("sec-fetch-site", "cross-site")]));
        assert!(!is_accepted(&[host, ("sec-fetch-site", "same-site")]));
    }

    #[test]
    fn host_names_that_an_attacker_can_register_are_rejected() {
        for host in [
            "evil.example:8080",
            "10.0.0.1.evil.example",
            "localhost.evil.example",
            "zk1.example.evil.example",
            "evil.zk1.example",
        ] {
            assert!(!is_accepted(&[("host", host)]), "{host}");
        }
        assert!(!is_accepted(&[]));
    }
}
