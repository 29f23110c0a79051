//! The planned faults and the recorded frames. The handles and the connections share this state.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use zk_proto::{
    ErrorCode, MultiOp, OpCode, PASSWORD_BYTES, Record, ReplyHeader, Request, SessionId, Xid,
};

use super::frames::{self, Direction, Frame, FrameContent};

/// A fault that occurs at a later operation. Dropping its handle cancels it.
#[derive(Debug)]
struct PlannedFault {
    kind: FaultKind,
    occurred: oneshot::Sender<()>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FaultKind {
    /// Cut the connection when the next request for this operation arrives.
    DropRequest(OpCode),
    /// Cut the connection when the reply to the next request for this operation arrives.
    DropReply(OpCode),
    /// Answer the next request for this operation with this error.
    InjectError(OpCode, ErrorCode),
    /// Cut the connection after this number of bytes.
    CutAfterBytes(Direction, usize),
    /// Open a new session when a client next tries to resume one.
    NewSessionOnResume,
}

#[derive(Debug)]
pub(super) struct ProxyState {
    pub(super) server: SocketAddr,
    pub(super) frames: Vec<Frame>,
    /// Connections with a lower number are cut.
    pub(super) first_uncut_connection: u64,
    pub(super) accepted_connections: u64,
    pub(super) open_connections: usize,
    pub(super) refusal_count: usize,
    pub(super) silence_count: usize,
    /// The operations that the server seems not to know.
    pub(super) unsupported_ops: Vec<OpCode>,
    hold_counts: [usize; 2],
    delays: [Duration; 2],
    planned_faults: Vec<PlannedFault>,
}

impl ProxyState {
    pub(super) fn new(server: SocketAddr) -> Self {
        Self {
            server,
            frames: Vec::new(),
            first_uncut_connection: 0,
            accepted_connections: 0,
            open_connections: 0,
            refusal_count: 0,
            silence_count: 0,
            unsupported_ops: Vec::new(),
            hold_counts: [0; 2],
            delays: [Duration::ZERO; 2],
            planned_faults: Vec::new(),
        }
    }

    pub(super) fn plan_fault(&mut self, kind: FaultKind) -> oneshot::Receiver<()> {
        let (occurred, receiver) = oneshot::channel();
        self.planned_faults.push(PlannedFault { kind, occurred });
        receiver
    }

    /// Removes the oldest planned fault of this kind.
    fn take_fault(&mut self, kind: FaultKind) -> Option<oneshot::Sender<()>> {
        self.take_first_fault(|planned| planned == kind)
            .map(|plan| plan.occurred)
    }

    /// Removes the oldest plan that answers a request for `op`, and returns the error for the
    /// answer.
    fn take_injected_error(&mut self, op: OpCode) -> Option<ErrorCode> {
        let plan = self.take_first_fault(
            |planned| matches!(planned, FaultKind::InjectError(of, _) if of == op),
        )?;
        report_fault(plan.occurred);
        match plan.kind {
            FaultKind::InjectError(_, code) => Some(code),
            _ => None,
        }
    }

    fn take_first_fault(&mut self, matches: impl Fn(FaultKind) -> bool) -> Option<PlannedFault> {
        self.planned_faults
            .retain(|plan| !plan.occurred.is_closed());
        let at = self
            .planned_faults
            .iter()
            .position(|plan| matches(plan.kind))?;
        Some(self.planned_faults.remove(at))
    }

    pub(super) fn frame_pause_count(&self, direction: Direction) -> usize {
        let [to_server, to_client] = self.hold_counts;
        match direction {
            Direction::ToServer => to_server,
            Direction::ToClient => to_client,
        }
    }

    pub(super) fn frame_pause_count_mut(&mut self, direction: Direction) -> &mut usize {
        let [to_server, to_client] = &mut self.hold_counts;
        match direction {
            Direction::ToServer => to_server,
            Direction::ToClient => to_client,
        }
    }

    pub(super) fn delay(&self, direction: Direction) -> Duration {
        let [to_server, to_client] = self.delays;
        match direction {
            Direction::ToServer => to_server,
            Direction::ToClient => to_client,
        }
    }

    pub(super) fn set_delay(&mut self, direction: Direction, delay: Duration) {
        let [to_server, to_client] = &mut self.delays;
        match direction {
            Direction::ToServer => *to_server = delay,
            Direction::ToClient => *to_client = delay,
        }
    }

    /// The number of these bytes that the proxy forwards before it cuts the connection. `None`
    /// means that it forwards all of them.
    pub(super) fn count_bytes_before_cut(
        &mut self,
        direction: Direction,
        bytes: usize,
    ) -> Option<usize> {
        self.planned_faults
            .retain(|plan| !plan.occurred.is_closed());
        let at = self.planned_faults.iter().position(
            |plan| matches!(plan.kind, FaultKind::CutAfterBytes(of, _) if of == direction),
        )?;
        let PlannedFault { kind, occurred } = self.planned_faults.remove(at);
        match kind {
            FaultKind::CutAfterBytes(_, left) if left > bytes => {
                let kind = FaultKind::CutAfterBytes(direction, left - bytes);
                self.planned_faults
                    .insert(at, PlannedFault { kind, occurred });
                None
            }
            FaultKind::CutAfterBytes(_, left) => {
                report_fault(occurred);
                Some(left)
            }
            _ => None,
        }
    }
}

fn report_fault(occurred: oneshot::Sender<()>) {
    // The test may have dropped the handle after the check.
    let _ignored = occurred.send(());
}

/// The unanswered requests of one connection.
#[derive(Debug, Default)]
pub(super) struct ConnectionState {
    has_connect_request: bool,
    has_connect_response: bool,
    outstanding: BTreeMap<Xid, OpCode>,
    replies_to_drop: BTreeMap<Xid, oneshot::Sender<()>>,
    /// The errors for requests that the server does not receive. They replace the server's replies.
    injected_errors: BTreeMap<Xid, ErrorCode>,
    /// The first request for a lacking operation. The connection ends with its reply.
    closing_xid: Option<Xid>,
}

impl ConnectionState {
    /// Returns the frame that the proxy forwards instead of `frame`. `None` means that it cuts the
    /// connection.
    pub(super) fn filter_frame(
        &mut self,
        state: &mut ProxyState,
        connection: u64,
        direction: Direction,
        frame: Bytes,
    ) -> Option<Bytes> {
        let (content, frame) = match direction {
            Direction::ToServer if !self.has_connect_request => {
                self.has_connect_request = true;
                on_connect(state, frame)
            }
            Direction::ToServer => self.on_request(state, frame)?,
            Direction::ToClient if !self.has_connect_response => {
                self.has_connect_response = true;
                (frames::decode_connect_response(&frame), frame)
            }
            Direction::ToClient => self.on_reply(frame)?,
        };
        state.frames.push(Frame {
            connection,
            content,
        });
        Some(frame)
    }

    /// Whether the last reply of the connection has passed.
    pub(super) fn has_sent_last_reply(&self) -> bool {
        self.closing_xid
            .is_some_and(|last| !self.outstanding.contains_key(&last))
    }

    fn on_request(
        &mut self,
        state: &mut ProxyState,
        frame: Bytes,
    ) -> Option<(FrameContent, Bytes)> {
        let Ok((xid, request)) = frames::decode_request(&frame) else {
            return Some((FrameContent::Unknown(frame.clone()), frame));
        };
        let op = request.op();
        if let Some(occurred) = state.take_fault(FaultKind::DropRequest(op)) {
            report_fault(occurred);
            return None;
        }
        if let Some(occurred) = state.take_fault(FaultKind::DropReply(op)) {
            self.replies_to_drop.insert(xid, occurred);
        }
        self.outstanding.insert(xid, op);
        let is_lacking = |op| state.unsupported_ops.contains(&op);
        if is_lacking(op) {
            self.closing_xid.get_or_insert(xid);
        }
        let has_lacking =
            |part: &_| matches!(part, MultiOp::Create(create) if is_lacking(create.op));
        let answer = match &request {
            // The connection ends with the reply to the first refused request, so the proxy also
            // withholds all later requests. A real server may still apply them.
            _ if self.closing_xid.is_some() => Some(ErrorCode::UNIMPLEMENTED),
            Request::Multi(parts) if parts.iter().any(has_lacking) => {
                Some(ErrorCode::MARSHALLING_ERROR)
            }
            _ => state.take_injected_error(op),
        };
        let frame = match answer {
            None => frame,
            Some(code) => {
                self.injected_errors.insert(xid, code);
                frames::encode_no_op_request(xid)
            }
        };
        Some((FrameContent::Request { xid, request }, frame))
    }

    fn on_reply(&mut self, frame: Bytes) -> Option<(FrameContent, Bytes)> {
        let Ok(header) = frames::decode_reply_header(&frame) else {
            return Some((FrameContent::Unknown(frame.clone()), frame));
        };
        if let Some(occurred) = self.replies_to_drop.remove(&header.xid) {
            report_fault(occurred);
            return None;
        }
        let op = self.outstanding.remove(&header.xid);
        let frame = match self.injected_errors.remove(&header.xid) {
            None => frame,
            Some(err) => ReplyHeader { err, ..header }.to_bytes(),
        };
        Some((frames::decode_reply(&frame, op), frame))
    }
}

impl Drop for ConnectionState {
    /// If the connection ends first, the replies that should have been dropped are lost too. So
    /// these faults have occurred.
    fn drop(&mut self) {
        std::mem::take(&mut self.replies_to_drop)
            .into_values()
            .for_each(report_fault);
    }
}

fn on_connect(state: &mut ProxyState, frame: Bytes) -> (FrameContent, Bytes) {
    let Ok(mut connect) = frames::decode_connect_request(&frame) else {
        return (FrameContent::Unknown(frame.clone()), frame);
    };
    if connect.session_id == SessionId(0) {
        return (FrameContent::Connect(connect), frame);
    }
    let Some(occurred) = state.take_fault(FaultKind::NewSessionOnResume) else {
        return (FrameContent::Connect(connect), frame);
    };
    report_fault(occurred);
    connect.session_id = SessionId(0);
    connect.password = Bytes::from_static(&[0; PASSWORD_BYTES]);
    let frame = connect.to_bytes();
    (FrameContent::Connect(connect), frame)
}
