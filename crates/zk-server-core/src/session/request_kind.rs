//! The kinds of requests that a session treats differently.

use zk_proto::{Create, CreateMode, ExtendedOp, MultiOp, Request};

/// The kind of a request that waits for its transaction or for the leader's answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestKind {
    /// The request ends the session.
    CloseSession,
    /// The request creates an ephemeral, which the session will own.
    CreateEphemeral,
    /// The leader answers the request without a transaction.
    Sync,
    Other,
}

impl RequestKind {
    pub(crate) fn of(request: &Request) -> Self {
        match request {
            Request::CloseSession => Self::CloseSession,
            request if request.is_sync() => Self::Sync,
            request if creates_ephemeral(request) => Self::CreateEphemeral,
            _ => Self::Other,
        }
    }
}

fn creates_ephemeral(request: &Request) -> bool {
    let is_ephemeral = |create: &Create| create.mode().is_some_and(CreateMode::is_ephemeral);
    let extended = |op: &ExtendedOp| match op {
        ExtendedOp::CreateIfNotExists(create) => is_ephemeral(create),
        ExtendedOp::Take(take) => take.claim_acl.is_some(),
        _ => false,
    };
    match request {
        Request::Create(create) => is_ephemeral(create),
        Request::Extended(op) => extended(op),
        Request::Multi(ops) => ops.iter().any(|op| match op {
            MultiOp::Create(create) => is_ephemeral(create),
            MultiOp::Extended(op) => extended(op),
            _ => false,
        }),
        _ => false,
    }
}
