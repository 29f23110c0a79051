//! The work that waits for the slice of one connection.

use alloc::boxed::Box;
use alloc::collections::{BinaryHeap, VecDeque};
use core::time::Duration;

use zk_proto::{ErrorCode, Request, Response, Xid};

use super::{PausedRequest, PendingOutput};
use crate::{CloseReason, IncomingRequest};

/// These two only convert steps into the load that operators see.
const LOAD_PERIOD_SECONDS: u64 = 5;
const STEPS_PER_MICROSECOND: u64 = 20;

/// The work of a connection. Its slice takes the first four fields in this order.
#[derive(Debug, Default)]
pub(crate) struct ConnectionQueue {
    /// The partly served request.
    pub(crate) paused_request: Option<Box<PausedRequest>>,
    /// Events, and the answers to writes that must follow them.
    pub(crate) outputs: BinaryHeap<PendingOutput>,
    /// Requests that have begun, and wait for earlier writes of the session.
    pub(crate) behind_writes: VecDeque<DeferredRequest>,
    /// Requests that have not begun.
    pub(crate) requests: VecDeque<IncomingRequest>,

    /// Whether the connection waits for [`Input::Written`](crate::Input::Written).
    pub(crate) awaits_written: bool,
    /// The estimated steps of the next request, if it is a long write that waits.
    pub(crate) long_write_steps: Option<usize>,
    /// The number of a period, and the steps that the client has caused in it and in the one
    /// before.
    recent_steps: (u64, [usize; 2]),
    /// The estimated steps of the requests since the session last had none unanswered.
    pub(crate) pipelined_steps: usize,
    /// The steps that the core has done ahead of schedule in this time.
    pub(crate) forced_steps: usize,
    /// Bytes of replies and events since the last [`Effect::AwaitWritten`](crate::Effect).
    pub(crate) unwritten_bytes: usize,
    /// Bytes of replies and events since the last slice.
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

    /// Counts steps for the load that operators see.
    pub(super) const fn count_load(&mut self, steps: usize, now: Duration) {
        let (period, [current, previous]) = self.recent_steps_at(now);
        self.recent_steps = (period, [current + steps, previous]);
    }

    /// See [`ClientLoad::work_us_per_second`](crate::ClientLoad).
    pub(crate) const fn work_us_per_second(&self, now: Duration) -> u64 {
        let (period, [current, previous]) = self.recent_steps_at(now);
        let seconds = now.as_secs() - period * LOAD_PERIOD_SECONDS + LOAD_PERIOD_SECONDS;
        ((current + previous) as u64).div_ceil(STEPS_PER_MICROSECOND * seconds)
    }

    const fn recent_steps_at(&self, now: Duration) -> (u64, [usize; 2]) {
        let (period, (last, steps)) = (now.as_secs() / LOAD_PERIOD_SECONDS, self.recent_steps);
        match period.saturating_sub(last) {
            0 => (period, steps),
            1 => (period, [0, steps[0]]),
            _ => (period, [0, 0]),
        }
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
