//! Properties of requests that the session needs: the encoding, the size, and whether a request can
//! be retried.

use bytes::BytesMut;
use zk_proto::{ExtendedOp, MultiOp, Record, Request, RequestHeader, Xid, write_frame};

/// Matches every version of a znode.
pub(crate) const ANY_VERSION: i32 = -1;

/// Appends the frame of a request.
pub(crate) fn write_request(out: &mut BytesMut, xid: Xid, request: &Request) {
    let op = request.op();
    write_frame(out, |out| {
        RequestHeader { xid, op }.encode(out);
        request.encode(out);
    });
}

/// Whether the request can be retried without any effect on the tree.
pub(crate) fn is_repeatable(request: &Request) -> bool {
    match request {
        Request::Exists { .. }
        | Request::GetData { .. }
        | Request::GetAcl { .. }
        | Request::GetChildren { .. }
        | Request::Sync { .. }
        | Request::QuorumSync { .. }
        | Request::List(_)
        | Request::Page(_)
        | Request::Ping
        | Request::GetChildren2 { .. }
        | Request::CheckWatches { .. }
        | Request::MultiRead(_)
        | Request::GetEphemerals { .. }
        | Request::GetAllChildrenNumber { .. }
        | Request::AddWatch(_)
        | Request::WhoAmI => true,
        Request::Multi(ops) => ops.iter().all(|op| matches!(op, MultiOp::Check { .. })),
        Request::Create(_)
        | Request::Delete { .. }
        | Request::SetData { .. }
        | Request::SetAcl { .. }
        | Request::Reconfig(_)
        | Request::RemoveWatches { .. }
        | Request::Auth(_)
        | Request::SetWatches(_)
        | Request::Sasl { .. }
        | Request::CloseSession
        | Request::Extended(_)
        | Request::Snapshot { .. }
        | Request::Unsupported(_) => false,
    }
}

/// Whether applying the request twice has the same result as applying it once, unless another
/// client has changed the znode in between.
pub(crate) fn is_idempotent(request: &Request) -> bool {
    match request {
        Request::SetData { version, .. }
        | Request::SetAcl { version, .. }
        | Request::Delete { version, .. } => *version == ANY_VERSION,
        Request::Extended(op) => matches!(**op, ExtendedOp::RemoveRecursive { .. }),
        other => is_repeatable(other),
    }
}

/// Whether a successful reply proves that the leader has processed the request. A server answers
/// other requests without the leader.
pub(crate) fn is_answered_by_leader(request: &Request) -> bool {
    matches!(
        request,
        Request::Sync { .. }
            | Request::QuorumSync { .. }
            | Request::Extended(_)
            | Request::Create(_)
            | Request::Delete { .. }
            | Request::SetData { .. }
            | Request::SetAcl { .. }
            | Request::Multi(_)
            | Request::Reconfig(_)
    )
}

/// The approximate length of an encoded request, for limits.
pub(crate) fn estimate_request_bytes(request: &Request) -> usize {
    const REQUEST_OVERHEAD_BYTES: usize = 32;
    let content = match request {
        Request::Create(create) => {
            create.path.len() + create.data.as_ref().map_or(0, bytes::Bytes::len)
        }
        Request::SetData { path, data, .. } => {
            path.len() + data.as_ref().map_or(0, bytes::Bytes::len)
        }
        Request::Multi(ops) => ops.iter().map(estimate_op_bytes).sum(),
        Request::MultiRead(ops) => ops.len() * 2 * REQUEST_OVERHEAD_BYTES,
        other => other.path().map_or(0, str::len),
    };
    content + REQUEST_OVERHEAD_BYTES
}

fn estimate_op_bytes(op: &MultiOp) -> usize {
    const OP_OVERHEAD_BYTES: usize = 32;
    OP_OVERHEAD_BYTES
        + match op {
            MultiOp::Create(create) => {
                create.path.len() + create.data.as_ref().map_or(0, bytes::Bytes::len)
            }
            MultiOp::SetData { path, data, .. } => {
                path.len() + data.as_ref().map_or(0, bytes::Bytes::len)
            }
            op => op.path().len(),
        }
}
