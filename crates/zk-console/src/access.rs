//! Checks that come before the ACLs.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use crate::error::ApiError;
use crate::{HostServer, VisitorAccess};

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
