//! Health checks for container platforms.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use tokio::time::timeout;

use crate::context::ServerContext;

/// How long the loop may take. Its longest iterations take far less. After this time, `/livez`
/// answers with the status 503.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(5);

/// `/livez`: whether the loop that owns the core still runs. A restart helps a server that fails
/// this.
pub(super) async fn is_alive(
    State(server): State<Arc<ServerContext>>,
) -> (StatusCode, &'static str) {
    match timeout(LIVENESS_TIMEOUT, server.query_core(|_| ())).await {
        Ok(Some(())) => (StatusCode::OK, "ok\n"),
        Ok(None) if server.is_restoring.load(Relaxed) => (StatusCode::OK, "restoring\n"),
        Ok(None) => (StatusCode::SERVICE_UNAVAILABLE, "the server is stopping\n"),
        Err(_) => (
            StatusCode::SERVICE_UNAVAILABLE,
            "the server's main loop has not answered for 5 s\n",
        ),
    }
}

/// `/readyz`: whether clients are served now. A member without a leader is not ready.
pub(super) async fn is_ready(
    State(server): State<Arc<ServerContext>>,
) -> (StatusCode, &'static str) {
    if server.status.borrow().is_serving {
        (StatusCode::OK, "ok\n")
    } else {
        (
            StatusCode::SERVICE_UNAVAILABLE,
            "the server does not serve clients: it has no leader, waits after a restore, or is \
             stopping\n",
        )
    }
}
