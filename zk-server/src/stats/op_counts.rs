//! Counts requests by their operation (`FinalRequestProcessor.incrementOpCount`, 3.10).

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use zk_proto::{MultiOp, OpCode, Request};
use zk_server_core::IncomingRequest;

/// The operations with a counter. Each has a row in `metrics/table/operations.rs`. The search is
/// linear, so the frequent reads come first.
const COUNTED_OPS: [OpCode; 34] = [
    OpCode::GET_DATA,
    OpCode::EXISTS,
    OpCode::GET_CHILDREN,
    OpCode::PING,
    OpCode::SET_DATA,
    OpCode::CREATE,
    OpCode::DELETE,
    OpCode::MULTI,
    OpCode::MULTI_READ,
    OpCode::SYNC,
    OpCode::GET_ACL,
    OpCode::SET_ACL,
    OpCode::GET_ALL_CHILDREN_NUMBER,
    OpCode::GET_EPHEMERALS,
    OpCode::ADD_WATCH,
    OpCode::SET_WATCHES,
    OpCode::CHECK_WATCHES,
    OpCode::REMOVE_WATCHES,
    OpCode::CHECK,
    OpCode::RECONFIG,
    OpCode::WHO_AM_I,
    OpCode::CREATE_SESSION,
    OpCode::CLOSE_SESSION,
    OpCode::FILTERED_LIST,
    OpCode::CHECK_NOT_EXISTS,
    OpCode::CREATE_IF_NOT_EXISTS,
    OpCode::REMOVE_RECURSIVE,
    OpCode::CHECK_STAT,
    OpCode::TRY_REMOVE,
    OpCode::LIST_WITH_DATA,
    OpCode::ADD,
    OpCode::TAKE,
    OpCode::PAGE,
    OpCode::QUORUM_SYNC,
];

/// The number of requests that this server has received, by operation.
#[derive(Debug)]
pub(crate) struct OpCounts {
    /// The requests whose operation has a counter. A multi counts once.
    pub(crate) total: AtomicU64,
    /// In the order of [`COUNTED_OPS`].
    by_op: [AtomicU64; COUNTED_OPS.len()],
}

impl Default for OpCounts {
    fn default() -> Self {
        Self {
            total: AtomicU64::new(0),
            by_op: [const { AtomicU64::new(0) }; COUNTED_OPS.len()],
        }
    }
}

impl OpCounts {
    pub(crate) fn on_requests(&self, requests: &[IncomingRequest]) {
        let mut total = 0;
        for incoming in requests {
            total += u64::from(self.increment(incoming.header.op));
            if let Ok(Request::Multi(parts)) = &incoming.request {
                for op in parts.iter().filter_map(counted_op_in_multi) {
                    self.increment(op);
                }
            }
        }
        self.total.fetch_add(total, Relaxed);
    }

    /// Counts a handshake that requests a new session.
    pub(crate) fn on_create_session(&self) {
        self.increment(OpCode::CREATE_SESSION);
        self.total.fetch_add(1, Relaxed);
    }

    /// Returns the counter of an operation, or `None` if it has none, as for authentication.
    /// Related opcodes share one counter: `create2` counts as `create`, for example.
    #[inline]
    pub(crate) fn counter(&self, op: OpCode) -> Option<&AtomicU64> {
        let op = match op {
            OpCode::CREATE2 | OpCode::CREATE_CONTAINER | OpCode::CREATE_TTL => OpCode::CREATE,
            OpCode::GET_CHILDREN2 => OpCode::GET_CHILDREN,
            OpCode::SET_WATCHES2 => OpCode::SET_WATCHES,
            op => op,
        };
        let index = COUNTED_OPS.iter().position(|&counted| counted == op)?;
        self.by_op.get(index)
    }

    /// Returns whether the operation has a counter.
    #[inline]
    fn increment(&self, op: OpCode) -> bool {
        let counter = self.counter(op);
        counter
            .map(|counter| counter.fetch_add(1, Relaxed))
            .is_some()
    }
}

/// The operation for which a part of a multi counts. Apache's operations count only as the multi.
const fn counted_op_in_multi(part: &MultiOp) -> Option<OpCode> {
    match part {
        MultiOp::Extended(op) => Some(op.op_code()),
        _ => None,
    }
}
