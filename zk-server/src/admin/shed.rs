//! The command `shed_connections` (`Commands.ShedConnectionsCommand`, 3.10).
//!
//! The server closes a part of its client connections, so that the clients spread over the
//! ensemble again. Their sessions stay open.

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::Response;
use rand::seq::SliceRandom as _;
use serde_json::{Value, json};
use tracing::info;

use super::AdminError;
use super::commands::success_response;
use crate::access::Credentials;
use crate::clients::{ConnectionHandle, shed_connections};
use crate::context::ServerContext;

/// The server rejects a longer request body.
const BODY_BYTES_MAX: usize = 1024;

pub(super) async fn run(
    server: &ServerContext,
    caller: &Credentials,
    head: &Parts,
    body: Body,
) -> Result<Response, AdminError> {
    if head.method != Method::POST {
        let text = "send the percentage with POST";
        return Err(AdminError::new(StatusCode::METHOD_NOT_ALLOWED, text));
    }
    let body = to_bytes(body, BODY_BYTES_MAX).await;
    let percentage = body
        .map_err(invalid_body)
        .and_then(|body| parse_percentage(&body))
        .map_err(|text| AdminError::new(StatusCode::BAD_REQUEST, text))?;
    let chosen = choose_connections(server, percentage);
    let closed = shed_connections(server, &chosen).await;
    let closed = closed.ok_or_else(AdminError::stopping)?;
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
    let percentage = fields
        .get("percentage")
        .ok_or("Missing required parameter: percentage")?;
    let percentage = percentage
        .as_u64()
        .and_then(|number| usize::try_from(number).ok());
    percentage
        .filter(|&number| number <= 100)
        .ok_or_else(|| "Percentage must be between 0 and 100".into())
}

fn invalid_body(error: impl std::fmt::Display) -> String {
    format!("Invalid JSON or failed to read request body: {error}")
}

/// Chooses this percentage of the connections with a session at random. The number is rounded up.
fn choose_connections(server: &ServerContext, percentage: usize) -> Vec<Arc<ConnectionHandle>> {
    let handles = server.registry.handles().into_iter();
    let with_session = handles.filter(|handle| handle.session().0.0 != 0);
    let mut conns: Vec<_> = with_session.collect();
    conns.shuffle(&mut rand::rng());
    conns.truncate((conns.len() * percentage).div_ceil(100));
    conns
}
