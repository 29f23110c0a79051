//! Errors in the form in which the page shows them.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde_json::json;
use zk_client::{Error, ErrorKind, Outcome};

pub(crate) type Result<T, E = ApiError> = std::result::Result<T, E>;

/// A failed request: the HTTP status and a sentence for the user.
#[derive(Debug)]
pub(crate) struct ApiError(pub(crate) StatusCode, pub(crate) String);

impl From<Error> for ApiError {
    fn from(error: Error) -> Self {
        let status = match error.kind() {
            ErrorKind::NoNode => StatusCode::NOT_FOUND,
            ErrorKind::NoAuth | ErrorKind::AuthFailed => StatusCode::FORBIDDEN,
            ErrorKind::BadVersion | ErrorKind::NodeExists | ErrorKind::NotEmpty => {
                StatusCode::CONFLICT
            }
            _ if error.is_unavailable() || error.is_closed() => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::BAD_REQUEST,
        };
        let text = match error.kind() {
            ErrorKind::Unreachable(_) => {
                "No server answers. The ensemble may have no leader.".to_owned()
            }
            kind => match error.path() {
                Some(path) => format!("{path}: {kind}"),
                None => kind.to_string(),
            },
        };
        let text = match (error.applied_part(), error.outcome()) {
            (Some(part), _) => format!("{text}; {part}"),
            (None, Outcome::Unknown) => format!("{text} (outcome unknown)"),
            (None, Outcome::NotApplied) => text,
        };
        Self(status, text)
    }
}

impl From<zk_recipes::Error> for ApiError {
    fn from(error: zk_recipes::Error) -> Self {
        match error {
            zk_recipes::Error::Client(error) => error.into(),
            error => Self(StatusCode::BAD_REQUEST, error.to_string()),
        }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        (self.0, Json(json!({ "error": self.1 }))).into_response()
    }
}
