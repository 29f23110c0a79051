//! The refusal of an admin command.

use axum::http::StatusCode;

use crate::access::Refusal;

/// The HTTP status and the error text of a command that the server has not run.
#[derive(Debug)]
pub(crate) struct AdminError(pub(crate) StatusCode, pub(crate) String);

impl AdminError {
    pub(super) fn new(status: StatusCode, text: impl Into<String>) -> Self {
        Self(status, text.into())
    }

    pub(super) fn stopping() -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "the server is stopping")
    }
}

impl From<Refusal> for AdminError {
    fn from(refusal: Refusal) -> Self {
        let status = match refusal {
            Refusal::NoCertificate | Refusal::NoLogin | Refusal::BadCredentials => {
                StatusCode::UNAUTHORIZED
            }
            Refusal::NotInWhitelist
            | Refusal::NoClientPort
            | Refusal::ConsoleMode
            | Refusal::NoAdministrator
            | Refusal::ProtectedPaths(_) => StatusCode::FORBIDDEN,
            Refusal::Disabled(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self(status, refusal.to_string())
    }
}
