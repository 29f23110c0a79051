//! The work that waits for the turn of one connection.

use alloc::boxed::Box;
use alloc::collections::{BinaryHeap, VecDeque};

use zk_proto::{ErrorCode, Request, Response, Xid};

use crate::replica::{PausedRequest, PendingOutput};
use crate::{CloseReason, IncomingRequest};

/// The work of a connection. Its turn takes the first four fields in this order.
#[derive(Debug, Default)]
pub(crate) struct ConnectionQueue {
    /// The partly served request.
    pub(crate) paused_request: Option<Box<PausedRequest>>,
    /// Events, and the answers to writes that must follow them.
    pub(crate) outputs: BinaryHeap<PendingOutput>,
    /// Requests that have had their turn, and wait for earlier writes of the session.
    pub(crate) behind_writes: VecDeque<DeferredRequest>,
    /// Requests that wait for their turn.
    pub(crate) requests: VecDeque<IncomingRequest>,

    /// See [the scheduler](super).
    pub(super) virtual_time: usize,
    /// Whether the connection competes for a turn.
    pub(super) is_ready: bool,
    /// Whether the connection waits for [`Input::Written`](crate::Input::Written).
    pub(crate) awaits_written: bool,
    /// The steps that the client has caused.
    pub(crate) steps: usize,
    /// The estimated steps of the requests since the session last had none unanswered.
    pub(crate) pipelined_steps: usize,
    /// The steps that the core has done out of turn in this time.
    pub(crate) forced_steps: usize,
    /// Bytes of replies and events since the last [`Effect::AwaitWritten`](crate::Effect).
    pub(crate) unwritten_bytes: usize,
    /// Bytes of replies and events since the last turn.
    pub(crate) uncharged_bytes: usize,
    /// The memory to which `outputs` refer. Other connections may share it.
    pub(crate) output_bytes: usize,
    /// The number of the last event that the connection has sent or withheld.
    pub(crate) last_event: u64,
}

impl ConnectionQueue {
    pub(crate) fn has_work(&self) -> bool {
        !self.requests.is_empty()
            || !self.behind_writes.is_empty()
            || !self.outputs.is_empty()
            || self.paused_request.is_some()
    }

    /// Charges the client for work that it has caused.
    pub(crate) const fn charge(&mut self, steps: usize) {
        self.virtual_time += steps;
        self.steps += steps;
    }
}

/// A request that waits for earlier writes of its session.
#[derive(Debug)]
pub(crate) struct DeferredRequest {
    /// The request is due when the session has
    /// [answered](crate::session::table::OpenSession::answered_count) this number of submitted
    /// requests.
    pub(crate) after_answers: u64,
    pub(crate) xid: Xid,
    pub(crate) action: RequestAction,
}

/// What this server does for a request that needs no transaction.
#[derive(Debug)]
pub(crate) enum RequestAction {
    /// Serve a request that is not a write.
    Serve(Request),
    /// End the session, which is a local one.
    CloseLocalSession,
    /// Send an answer that is already known.
    Reply {
        zxid: ReplyZxid,
        result: Result<Response, ErrorCode>,
        close_reason: Option<CloseReason>,
    },
}

/// The zxid in an answer's header.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ReplyZxid {
    /// The zxid of the last applied transaction.
    LastApplied,
    /// Zero, for auth and sasl.
    Zero,
    /// −1, for unsupported operations (`UnimplementedRequestProcessor`).
    MinusOne,
}
