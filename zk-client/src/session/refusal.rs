//! The behaviour of the client when a server refuses its credentials.
//!
//! One server can have a wrong password file, and passwords change while clients run. So a refusal
//! only ends the connection. The client tries the other servers with an exponential backoff, until
//! one accepts it. Only `connect` gives up, so that its caller gets an error for a wrong password.

use std::time::Duration;

use bytes::Bytes;
use zk_proto::{ErrorCode, Xid};

use super::connection::SEND_TRIES_MAX;
use super::unsupported_ops::UnsupportedOpAction;
use super::{ConnectionPhase, Session, SessionAction};
use crate::error::ErrorKind;

/// `connect` gives up after this many refusals for each server. One is too few, because a load
/// balancer can choose the same server several times.
const FIRST_REFUSALS_PER_SERVER_MAX: u32 = 2;

impl<T> Session<T> {
    /// Replaces the identities of a scheme, from the next connection on.
    pub(crate) fn replace_identity(&mut self, scheme: String, auth: Bytes) {
        self.identities.replace(scheme, auth);
    }

    /// Reports that the server has refused the credentials. The client must not use the connection
    /// without them.
    pub(crate) fn on_credentials_refused(&mut self, now: Duration, reason: String) {
        self.actions
            .push_back(SessionAction::CredentialsRefused { reason });
        // Apache's server has resumed the abandoned session, and has restarted its timeout. Endless
        // attempts would keep the session's locks for ever.
        if matches!(self.phase, ConnectionPhase::Handshake { .. }) {
            self.count_close_try();
        }
        self.drop_connection(now);
        // The server has accepted the handshake, so it has all transactions that the client saw.
        self.refusals.reset();

        self.first_refusals = self.first_refusals.map(|count| count + 1);
        let refusals_max = self.assumed_server_count() * FIRST_REFUSALS_PER_SERVER_MAX;
        if self
            .first_refusals
            .is_some_and(|count| count >= refusals_max)
        {
            self.actions.push_back(SessionAction::FirstLoginFailed);
            self.first_refusals = None;
        }
        self.advance_closing(now);
    }

    /// Handles the reply of a server that serves only authenticated clients. The server has not
    /// applied the request, so the client sends it to the next server.
    pub(super) fn on_authentication_required(&mut self, now: Duration, xid: Xid) {
        let code = ErrorCode::SESSION_CLOSED_REQUIRE_SASL_AUTH;
        if let ConnectionPhase::Established(connection) = &mut self.phase
            && let Some((_, entry)) = connection.find_by_xid(xid)
            && entry.has_caller()
        {
            entry.tries += 1;
            entry.if_unsupported = Some(if entry.tries < SEND_TRIES_MAX {
                UnsupportedOpAction::Resend
            } else {
                UnsupportedOpAction::Fail(ErrorKind::from_code(code))
            });
        }
        let reason = format!("the server requires a login, and has refused a request with {code}");
        self.on_credentials_refused(now, reason);
    }

    /// Ends the count of refusals once a server has accepted all identities.
    pub(super) fn record_acceptance(&mut self) {
        if self.is_ready() {
            self.first_refusals = None;
        }
    }
}
