//! The command `shed_connections` (`Commands.ShedConnectionsCommand`, 3.10).
//!
//! The server closes a part of its client connections, so that the clients spread over the
//! ensemble again. Their sessions stay open.

use axum::body::to_bytes;
use axum::extract::Request;
use axum::http::{Method, StatusCode};
use axum::response::Response;
use rand::seq::SliceRandom as _;
use serde_json::{Value, json};
use tracing::info;
use zk_server_core::{ConnId, Core};

use super::access::{AdminCaller, AdminError, authorize};
use super::commands::success_response;
use crate::context::ServerContext;

/// The server rejects a longer request body.
const BODY_BYTES_MAX: usize = 1024;
/// The loop closes at most this many connections in one iteration, and serves other clients in
/// between.
const CONNECTIONS_PER_ITERATION: usize = 64;

pub(super) async fn run(server: &ServerContext, request: Request) -> Result<Response, AdminError> {
    let (head, body) = request.into_parts();
    if head.method != Method::POST {
        let text = "send the percentage with POST";
        return Err(AdminError::new(StatusCode::METHOD_NOT_ALLOWED, text));
    }
    let caller = authorize(server, &head, AdminCaller::check_change_access).await?;
    let body = to_bytes(body, BODY_BYTES_MAX).await;
    let percentage = (body.map_err(invalid_body))
        .and_then(|body| parse_percentage(&body))
        .map_err(|text| AdminError::new(StatusCode::BAD_REQUEST, text))?;
    let mut closed = 0;
    for conns in choose_connections(server, percentage).chunks(CONNECTIONS_PER_ITERATION) {
        let conns = conns.to_vec();
        let shed = move |core: &mut Core| {
            (conns.into_iter().filter(|&conn| core.shed_connection(conn))).count()
        };
        let count = server.update_core(shed).await;
        closed += count.ok_or_else(AdminError::stopping)?;
    }
    info!(peer = %caller.peer, percentage, closed, "shed_connections closed client connections");
    let fields = json!({ "connections_shed": closed, "percentage_requested": percentage });
    Ok(success_response("shed_connections", &fields))
}

/// Reads `{"percentage": 25}`. The error texts are those of Apache's server.
fn parse_percentage(body: &[u8]) -> Result<usize, String> {
    if body.is_empty() {
        return Err("Request body is required".into());
    }
    let fields: Value = serde_json::from_slice(body).map_err(invalid_body)?;
    let percentage = (fields.get("percentage")).ok_or("Missing required parameter: percentage")?;
    let percentage = percentage.as_u64().and_then(|it| usize::try_from(it).ok());
    (percentage.filter(|&it| it <= 100))
        .ok_or_else(|| "Percentage must be between 0 and 100".into())
}

fn invalid_body(error: impl std::fmt::Display) -> String {
    format!("Invalid JSON or failed to read request body: {error}")
}

/// Chooses this percentage of the connections with a session at random. The number is rounded up.
fn choose_connections(server: &ServerContext, percentage: usize) -> Vec<ConnId> {
    let handles = server.registry.handles().into_iter();
    let with_session = handles.filter(|handle| handle.session().0.0 != 0);
    let mut conns: Vec<_> = with_session.map(|handle| handle.id).collect();
    conns.shuffle(&mut rand::rng());
    conns.truncate((conns.len() * percentage).div_ceil(100));
    conns
}
