//! Checks that come before the ACLs.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use crate::browser_sessions::BrowserKey;
use crate::error::ApiError;
use crate::{ConsoleState, HostServer, VisitorAccess};

/// Rejects a request if a page of another origin has caused it. A browser sends such requests with
/// the user's cookie or from inside the user's network.
pub(crate) async fn reject_foreign_origin(
    State(server): State<Arc<dyn HostServer>>,
    request: Request,
    next: Next,
) -> Response {
    if server.is_same_origin(request.headers()) {
        next.run(request).await
    } else {
        let text = "The console does not know this host name. Open it with the server's IP \
            address, or add the name to admin.hostNames in the server's configuration.";
        ApiError(StatusCode::FORBIDDEN, text.to_owned()).into_response()
    }
}

/// Applies a required login also to the answers that do not come from the visitor's session.
pub(crate) async fn reject_without_login(
    State(console): State<Arc<ConsoleState>>,
    Extension(access): Extension<VisitorAccess>,
    key: BrowserKey,
    request: Request,
    next: Next,
) -> Response {
    if access.needs_login && console.browser_sessions.user(&key).is_none() {
        let text = "This server serves only users who have logged in.";
        ApiError(StatusCode::UNAUTHORIZED, text.to_owned()).into_response()
    } else {
        next.run(request).await
    }
}

pub(crate) async fn reject_if_read_only(
    Extension(access): Extension<VisitorAccess>,
    request: Request,
    next: Next,
) -> Response {
    if access.may_write {
        next.run(request).await
    } else {
        let text = "The console is read-only. The server's setting admin.console changes that.";
        ApiError(StatusCode::FORBIDDEN, text.to_owned()).into_response()
    }
}
