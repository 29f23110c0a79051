//! Servers that lack operations, such as Apache ZooKeeper 3.4 and ClickHouse Keeper.
//!
//! Apache's servers answer an unknown operation with UNIMPLEMENTED, even ahead of the replies to
//! earlier requests, and then close the connection (`UnimplementedRequestProcessor`). So a session
//! remembers these operations and does not send them again:
//!
//! ```text
//!   create2                                   the session sends create, and derives the Stat
//!   createContainer, addWatch, removeWatches  the request fails at once; the caller falls back
//! ```
//!
//! The server may apply requests that follow a refused one. So the session repeats a refused
//! create2 only if no other write has followed it. Otherwise the create fails as not applied.
//!
//! The next session tries all operations again, because the servers may have been upgraded.
//!
//! The extensions of `zk-server` are known from each handshake. Only this module decides whether
//! the client sends one. Without them, a quorumSync becomes a write that changes nothing, and a
//! page becomes a list. Writes fail at once, and their operations fall back to Apache's requests.

use std::time::Duration;

use zk_proto::{CreateMode, MultiOp, OpCode, Request, Response, Stat, Xid, Zxid};

use super::connection::{EstablishedConnection, PendingRequest};
use super::request::is_repeatable;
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
    /// Handles the reply UNIMPLEMENTED. Returns `true` if the session has dropped the connection,
    /// which fails or repeats the request. Otherwise the caller processes the reply like any other.
    pub(super) fn on_unimplemented(&mut self, now: Duration, xid: Xid) -> bool {
        let (ConnectionPhase::Established(connection), Some(open)) =
            (&mut self.phase, &mut self.open_session)
        else {
            return false;
        };
        let Some((place, entry)) = connection.find_by_xid(xid) else {
            return false;
        };
        let (op, has_fallback) = (entry.request.op(), has_fallback(&entry.request));
        if has_fallback {
            open.unsupported_ops.insert(op);
        }
        if has_fallback && op == OpCode::CREATE2 {
            mark_create2_refused(connection);
        } else if place > 0 {
            entry.if_unsupported = Some(UnsupportedOpAction::Fail(ErrorKind::Unimplemented));
        } else {
            return false;
        }
        // The connection is useless. Either this reply has overtaken earlier replies, or a create
        // must be repeated ahead of requests that the client has already sent.
        self.drop_connection(now);
        true
    }

    /// Replaces a create2 with a create if the server lacks create2. Returns `false` if the server
    /// lacks the operation and there is no replacement, so the request must fail.
    pub(super) fn downgrade_unsupported_op(&self, entry: &mut PendingRequest<T>) -> bool {
        let has_extensions = match &self.phase {
            ConnectionPhase::Established(connection) => connection.has_extensions,
            _ => false,
        };
        if !has_extensions && entry.request.is_extension() {
            let path = entry.request.path().unwrap_or_default().to_owned();
            entry.request = match entry.request {
                Request::QuorumSync { .. } => Request::Multi(vec![MultiOp::Check {
                    path,
                    version: ANY_VERSION,
                }]),
                Request::Page(_) => Request::GetChildren2 { path, watch: false },
                _ => return false,
            };
        }
        let op = entry.request.op();
        let is_lacking =
            (self.open_session.as_ref()).is_some_and(|open| open.unsupported_ops.contains(&op));
        if !is_lacking || !has_fallback(&entry.request) {
            return true;
        }
        if let Request::Create(create) = &mut entry.request
            && op == OpCode::CREATE2
        {
            create.op = OpCode::CREATE;
            entry.needs_stat = true;
            return true;
        }
        false
    }

    /// Adds the Stat to the reply to a create that has replaced a create2. `zxid` is from the
    /// header of the reply, and names the transaction of the create. The times are unknown.
    pub(super) fn add_derived_stat(
        &self,
        entry: &PendingRequest<T>,
        response: Response,
        zxid: Zxid,
    ) -> Response {
        match (&entry.request, response) {
            (Request::Create(create), Response::Path(path)) if entry.needs_stat => {
                let is_ephemeral = create.mode().is_some_and(CreateMode::is_ephemeral);
                let owner = self.open_session.as_ref().filter(|_| is_ephemeral);
                let data_bytes = create.data.as_ref().map_or(0, |data| data.len());
                let stat = Stat {
                    czxid: zxid,
                    mzxid: zxid,
                    pzxid: zxid,
                    ephemeral_owner: owner.map_or(0, |open| open.id.0),
                    data_length: i32::try_from(data_bytes).unwrap_or(i32::MAX),
                    ..Stat::default()
                };
                Response::PathAndStat(path, stat)
            }
            (_, response) => response,
        }
    }
}

/// Marks each create2 in flight as refused, because the server can apply none of them.
fn mark_create2_refused<T>(connection: &mut EstablishedConnection<T>) {
    let mut has_later_write = false;
    for entry in connection.requests_mut().rev() {
        if entry.request.op() != OpCode::CREATE2 {
            has_later_write |= !is_repeatable(&entry.request);
        } else if has_later_write || !entry.has_caller() {
            entry.if_unsupported = Some(UnsupportedOpAction::Fail(ErrorKind::ConnectionLoss));
        } else {
            entry.if_unsupported = Some(UnsupportedOpAction::Resend);
        }
    }
}

/// Whether UNIMPLEMENTED means that the server lacks the operation, and the client can do without.
/// Servers that know TTLs also answer with this code while TTLs are switched off.
fn has_fallback(request: &Request) -> bool {
    match request {
        Request::Create(create) => match create.mode() {
            Some(CreateMode::Container) => create.op == OpCode::CREATE_CONTAINER,
            Some(CreateMode::PersistentWithTtl | CreateMode::PersistentSequentialWithTtl)
            | None => false,
            Some(_) => create.op == OpCode::CREATE2,
        },
        Request::AddWatch(_) | Request::RemoveWatches { .. } => true,
        _ => false,
    }
}
