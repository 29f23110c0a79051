//! The HTTP resource `/metrics`.
//!
//! Readers cannot slow the server down: all requests within a second get the same text.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use prometheus::TEXT_FORMAT;
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use super::MetricsSnapshot;
use super::exposition::PrometheusRenderer;
use crate::access::{Action, Credentials, Entrance};
use crate::config::MetricsConfig;
use crate::context::ServerContext;
use crate::error::ServerError;
use crate::four_letter::load::busiest_addresses;
use crate::http;
use crate::net;
use crate::security::{PortTls, Security};

/// The age up to which a text is sent again.
const CACHE_TTL: Duration = Duration::from_secs(1);

/// The time after which an idle connection is closed. Prometheus reads every 15 to 60 seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// A listening socket for HTTP or for HTTPS.
type MetricsListener = (TcpListener, Option<PortTls>);

/// Opens the ports for Prometheus that the configuration has.
///
/// # Errors
/// [`ServerError::MetricsPort`]
pub(crate) async fn listen(
    config: &MetricsConfig,
    security: &Security,
) -> Result<Vec<MetricsListener>, ServerError> {
    let plain = config.has_plain_port.then_some((config.port, None));
    let secure = config
        .https_port
        .map(|port| (port, security.metrics.clone()));
    let mut listeners = Vec::new();
    for (port, tls) in plain
        .into_iter()
        .chain(secure)
        .filter(|_| config.is_enabled)
    {
        let opened = net::bind(&config.address, port, None).await;
        let opened = opened.map_err(|source| ServerError::MetricsPort {
            address: format!("{}, port {port}", config.address),
            source,
        })?;
        listeners.extend(opened.into_iter().map(|listener| (listener, tls.clone())));
    }
    Ok(listeners)
}

/// Serves Prometheus until the tasks are aborted.
pub(crate) fn serve(listeners: Vec<MetricsListener>, server: &Arc<ServerContext>) -> JoinSet<()> {
    let routes = routes(Arc::clone(server));
    let serving = listeners.into_iter();
    serving
        .map(|(listener, tls)| http::serve(listener, tls, routes.clone(), IDLE_TIMEOUT))
        .collect()
}

/// Other paths than `/metrics` are not found.
fn routes(server: Arc<ServerContext>) -> Router {
    let exports_process_metrics = server.config.metrics.exports_process_metrics;
    let new_cache = || Mutex::new((PrometheusRenderer::new(exports_process_metrics), None));
    let charge = from_fn_with_state(Arc::clone(&server), http::charge_answer);
    let exporter = Exporter {
        server,
        with_names: new_cache(),
        without_names: new_cache(),
    };
    Router::new()
        .route("/metrics", get(get_metrics).layer(charge))
        .with_state(Arc::new(exporter))
}

struct Exporter {
    server: Arc<ServerContext>,
    with_names: TextCache,
    /// For readers that may not see the names of znodes and the addresses of clients.
    without_names: TextCache,
}

type TextCache = Mutex<(PrometheusRenderer, Option<CachedText>)>;

/// All metrics at one moment.
struct CachedText {
    /// The time since the start of the server.
    rendered_at: Duration,
    text: Arc<str>,
}

/// The parameter `name[]`, which can be repeated, selects samples by name.
async fn get_metrics(
    State(exporter): State<Arc<Exporter>>,
    Query(parameters): Query<Vec<(String, String)>>,
    request: Parts,
) -> Response {
    let reader = Credentials::of_request(&exporter.server, Entrance::Metrics, &request);
    let shows_names = reader.authorize(Action::Inspect("mntr")).is_ok();
    let Some(text) = exporter.cached_or_fresh_text(shows_names).await else {
        return (StatusCode::SERVICE_UNAVAILABLE, "the server is stopping\n").into_response();
    };
    let names = parameters.iter().filter(|(key, _)| key == "name[]");
    let names: BTreeSet<&str> = names.map(|(_, name)| name.as_str()).collect();
    let text = if names.is_empty() {
        text.to_string()
    } else {
        select_samples(&text, &names)
    };
    ([(CONTENT_TYPE, TEXT_FORMAT)], text).into_response()
}

impl Exporter {
    /// A text that is not older than [`CACHE_TTL`]; `None` if the server is stopping.
    async fn cached_or_fresh_text(&self, shows_names: bool) -> Option<Arc<str>> {
        let cache = if shows_names {
            &self.with_names
        } else {
            &self.without_names
        };
        // Other requests wait here, and then find the text that this one made.
        let mut cache = cache.lock().await;
        let (exposition, text) = &mut *cache;
        let now = self.server.clock.elapsed();
        if let Some(text) = text
            .as_ref()
            .filter(|text| now - text.rendered_at < CACHE_TTL)
        {
            return Some(Arc::clone(&text.text));
        }
        let mut view = MetricsSnapshot::of(&self.server, shows_names).await?;
        view.busiest_addresses = busiest_addresses(&self.server).await;
        let made: Arc<str> = exposition.render(&view, now).into();
        *text = Some(CachedText {
            rendered_at: now,
            text: Arc::clone(&made),
        });
        Some(made)
    }
}

/// The lines of samples with these names, each behind the comments of its metric.
fn select_samples(text: &str, names: &BTreeSet<&str>) -> String {
    let mut selected = String::new();
    let mut comments = String::new();
    for line in text.split_inclusive('\n') {
        if line.starts_with("# HELP ") {
            comments.clear();
        }
        if line.starts_with('#') {
            comments.push_str(line);
        } else if line
            .split(['{', ' '])
            .next()
            .is_some_and(|name| names.contains(name))
        {
            selected.push_str(&std::mem::take(&mut comments));
            selected.push_str(line);
        }
    }
    selected
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_selected_by_name() {
        let text = "# HELP a x\n# TYPE a summary\na{quantile=\"0.5\"} 1\na_sum 2\na_count 3\n\
                    # HELP b y\n# TYPE b gauge\nb 4\n";
        for (names, expected) in [
            (&["a_sum"][..], "# HELP a x\n# TYPE a summary\na_sum 2\n"),
            (
                &["b", "a"],
                "# HELP a x\n# TYPE a summary\na{quantile=\"0.5\"} 1\n# HELP b y\n# TYPE b \
                 gauge\nb 4\n",
            ),
            (&["c"], ""),
        ] {
            assert_eq!(
                select_samples(text, &names.iter().copied().collect()),
                expected
            );
        }
    }
}
