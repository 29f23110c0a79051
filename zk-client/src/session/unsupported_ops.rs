//! Requests that a server lacks.
//!
//! The extensions of `zk-server` are known from each handshake. Only this module decides whether
//! the client sends one. Without them, a quorumSync becomes a write that changes nothing, and a
//! page becomes a list. Writes fail at once, and their operations fall back to Apache's requests.
//!
//! Apache's servers answer an unknown operation with UNIMPLEMENTED, even ahead of the replies to
//! earlier requests, and then close the connection (`UnimplementedRequestProcessor`). If Apache
//! ZooKeeper 3.6 has that operation, the server is too old for this client.

use std::time::Duration;

use std::sync::Arc;

use zk_proto::{ErrorCode, MultiOp, OpCode, Request, Xid};

use super::{ANY_VERSION, ConnectionPhase, Session};
use crate::error::ErrorKind;

/// How the client treats a request that the server has certainly not applied, when the connection
/// ends.
#[derive(Debug)]
pub(super) enum UnsupportedOpAction {
    Resend,
    Fail(ErrorKind),
}

impl<T> Session<T> {
    /// Handles the reply UNIMPLEMENTED. Returns `true` if the reply has overtaken earlier replies,
    /// so that the session has failed the request and dropped the connection. Otherwise the caller
    /// processes the reply like any other.
    pub(super) fn on_unimplemented(&mut self, now: Duration, xid: Xid) -> bool {
        let ConnectionPhase::Established(connection) = &mut self.phase else {
            return false;
        };
        let Some((earlier_requests, entry)) = connection.find_by_xid(xid) else {
            return false;
        };
        if earlier_requests == 0 {
            return false;
        }
        let kind = refusal_kind(&entry.request, ErrorCode::UNIMPLEMENTED);
        entry.if_unsupported = Some(UnsupportedOpAction::Fail(kind));
        self.drop_connection(now);
        true
    }

    /// Whether the session is connected to a server without the extensions.
    pub(crate) fn lacks_extensions(&self) -> bool {
        match &self.phase {
            ConnectionPhase::Established(connection) => !connection.has_extensions,
            _ => false,
        }
    }

    /// Replaces an extension with Apache's request if the server has no extensions. Returns an
    /// error if there is no such request.
    pub(super) fn adapt_to_server(&self, request: &mut Arc<Request>) -> Result<(), ErrorKind> {
        let has_extensions = match &self.phase {
            ConnectionPhase::Established(connection) => connection.has_extensions,
            _ => false,
        };
        if has_extensions || !request.is_extension() {
            return Ok(());
        }
        let path = request.path().unwrap_or_default().to_owned();
        let replacement = match **request {
            Request::QuorumSync { .. } => Request::Multi(vec![MultiOp::Check {
                path,
                version: ANY_VERSION,
            }]),
            Request::Page(_) => Request::GetChildren2 { path, watch: false },
            _ => return Err(ErrorKind::Unimplemented),
        };
        *request = Arc::new(replacement);
        Ok(())
    }
}

/// The error for a request that a server has refused with this code.
pub(super) fn refusal_kind(request: &Request, code: ErrorCode) -> ErrorKind {
    if code == ErrorCode::UNIMPLEMENTED && OPS_OF_3_5_AND_3_6.contains(&request.op()) {
        ErrorKind::ServerTooOld
    } else {
        ErrorKind::from_code(code)
    }
}

/// The list omits createTTL, because newer servers refuse it too while TTLs are switched off.
const OPS_OF_3_5_AND_3_6: [OpCode; 6] = [
    OpCode::CREATE2,
    OpCode::CREATE_CONTAINER,
    OpCode::ADD_WATCH,
    OpCode::MULTI_READ,
    OpCode::GET_EPHEMERALS,
    OpCode::GET_ALL_CHILDREN_NUMBER,
];
