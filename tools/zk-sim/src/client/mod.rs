//! A client: a session that uses one connection after another, and the checks of its replies.
//!
//! The client follows the protocol as Apache's client does. Replies must come in the order of the
//! requests. The client leaves a connection that is silent for too long, and sets its watches again
//! on the next one. It does not repeat a request that was not answered before a connection ended.
//! The history shows whether that request took place.

mod operator;
pub(crate) mod watches;
pub(crate) mod workload;

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use zk_proto::{
    ConnectRequest, ConnectResponse, DisconnectTimeout, ErrorCode, KeeperState, OpCode, Reader,
    Record as _, ReplyHeader, Request, Response, SessionId, WatcherEvent, Xid, Zxid, split_frame,
    write_frame, write_request,
};

use crate::check::CoveragePoint;
use crate::check::replies::{AnsweredRequest, is_session_error};
use crate::check::watches::WatchChecker;
use crate::context::SimContext;
use crate::net::{ConnNumber, ConnPurpose, ConnSide, MachineIndex};
use crate::schedule::{ClientIndex, SimEvent, SimTime, take_due_wakeup, wakeup_to_schedule};
use crate::trace::TruncatedDebug;
use watches::RegisteredWatches;
use workload::{ClientAction, RequestGenerator};

#[derive(Debug)]
pub(crate) struct SimClient {
    pub(crate) index: ClientIndex,
    machine: MachineIndex,
    state: ClientState,
    session: Option<GrantedSession>,
    /// The session timeout that the client requests, then the one that the server has granted.
    timeout: Duration,
    /// The disconnect timeout that the last server has granted.
    disconnect_timeout: Option<Duration>,
    /// The epoch in which the server granted the disconnect timeout.
    leader_epoch: u32,
    /// When the last handshake was sent.
    handshake_sent_at: SimTime,
    pending_requests: VecDeque<SentRequest>,
    xid: i32,
    /// The newest transaction seen in a reply.
    last_zxid: Zxid,
    watches: RegisteredWatches,
    watch_checker: WatchChecker,
    workload: RequestGenerator,
    next_action_at: SimTime,
    last_sent: SimTime,
    last_received: SimTime,
    /// The time of the wake-up that is scheduled.
    wakes_at: Option<SimTime>,
    /// The session may have ended because of what this client did.
    may_have_lost_session: bool,
    /// Whether the client has sent a request to close its session. If it connects again with the
    /// session, it only repeats that request.
    is_closing: bool,
    /// The client stays disconnected on purpose.
    stays_disconnected: bool,
    /// The server that the client dialled last, and the server that accepted the client last.
    last_dialled_server: usize,
    last_connected_server: usize,
    /// The client has read data that may never be committed. Later reads may show an older state.
    has_read_uncommitted: bool,
    /// The client sends no requests, and only keeps its session alive.
    is_paused: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ClientState {
    Disconnected { until: SimTime },
    Dialling { conn: ConnNumber },
    Handshaking { conn: ConnNumber, until: SimTime },
    Connected { conn: ConnNumber },
}

#[derive(Debug, Clone)]
struct GrantedSession {
    id: SessionId,
    password: Bytes,
    /// The server has no leader.
    is_read_only: bool,
}

#[derive(Debug)]
struct SentRequest {
    sent_at: SimTime,
    xid: Xid,
    request: Request,
    acked_zxid_at_send: Zxid,
}

impl SimClient {
    pub(crate) fn new(index: ClientIndex, ctx: &mut SimContext) -> Self {
        let machine = ctx.plan.server_count() + usize::from(index) % ctx.plan.client_machines;
        let (least, most) = ctx.plan.workload.session_timeout_ticks;
        let ticks = u32::try_from(ctx.random.between(least, most)).expect("few ticks");
        let until = ctx.now + ctx.random.exponential_delay(ctx.plan.tick);
        let mut client = Self {
            index,
            machine,
            state: ClientState::Disconnected { until },
            session: None,
            timeout: ctx.plan.tick * ticks,
            disconnect_timeout: None,
            leader_epoch: 0,
            handshake_sent_at: SimTime(0),
            pending_requests: VecDeque::new(),
            xid: 0,
            last_zxid: Zxid::ZERO,
            watches: RegisteredWatches::default(),
            watch_checker: WatchChecker::default(),
            workload: RequestGenerator::default(),
            next_action_at: SimTime(0),
            last_sent: SimTime(0),
            last_received: SimTime(0),
            wakes_at: None,
            may_have_lost_session: false,
            is_closing: false,
            stays_disconnected: false,
            last_dialled_server: 0,
            last_connected_server: 0,
            has_read_uncommitted: false,
            is_paused: false,
        };
        client.schedule_wakeup(ctx);
        client
    }

    pub(crate) fn pause_requests(&mut self) {
        self.is_paused = true;
    }

    /// Sends a request, unless the client is disconnected or waits for a reply.
    pub(crate) fn send_if_idle(&mut self, ctx: &mut SimContext, request: Request) {
        if self.is_connected_and_idle() && !self.is_closing {
            self.send(ctx, request);
        }
    }

    pub(crate) fn send_if_connected(&mut self, ctx: &mut SimContext, request: &Request) {
        self.fill_pipeline(ctx, request, self.pending_requests.len() + 1);
    }

    /// Sends a request until `count` requests have no reply. Returns how often it has sent it.
    pub(crate) fn fill_pipeline(
        &mut self,
        ctx: &mut SimContext,
        request: &Request,
        count: usize,
    ) -> usize {
        if !matches!(self.state, ClientState::Connected { .. }) {
            return 0;
        }
        let missing = count.saturating_sub(self.pending_requests.len());
        for _ in 0..missing {
            self.send(ctx, request.clone());
        }
        missing
    }

    /// Restarts the application. It has forgotten its session.
    pub(crate) fn restart_after(&mut self, ctx: &mut SimContext, wait: Duration) {
        self.forget_session();
        self.reconnect_after(ctx, wait);
        self.last_zxid = Zxid::ZERO;
        self.has_read_uncommitted = false;
        self.may_have_lost_session = false;
        self.stays_disconnected = false;
    }

    /// Sends requests again after a pause.
    pub(crate) fn resume_requests(&mut self, ctx: &mut SimContext) {
        self.is_paused = false;
        self.schedule_wakeup(ctx);
    }

    /// Whether it is connected, or stays disconnected on purpose.
    pub(crate) fn is_connected_if_wanted(&self) -> bool {
        self.stays_disconnected || matches!(self.state, ClientState::Connected { .. })
    }

    /// Whether a server has sent it something since `time`.
    pub(crate) fn has_received_since(&self, time: SimTime) -> bool {
        self.last_received > time
    }

    /// Whether it is connected and has a reply to every request.
    pub(crate) fn is_connected_and_idle(&self) -> bool {
        self.is_connected_if_wanted()
            && self
                .pending_requests
                .iter()
                .all(|sent| sent.request == Request::Ping)
    }

    pub(crate) const fn last_connected_server(&self) -> usize {
        self.last_connected_server
    }

    pub(crate) fn session(&self) -> Option<SessionId> {
        self.session.as_ref().map(|session| session.id)
    }

    fn has_read_only_session(&self) -> bool {
        self.session
            .as_ref()
            .is_some_and(|session| session.is_read_only)
    }

    fn conn(&self) -> Option<ConnNumber> {
        match self.state {
            ClientState::Disconnected { .. } => None,
            ClientState::Dialling { conn }
            | ClientState::Handshaking { conn, .. }
            | ClientState::Connected { conn } => Some(conn),
        }
    }

    fn fail_check(&self, ctx: &mut SimContext, check: &'static str, what: &str) {
        let what = format!("client {}: {what}", self.index);
        ctx.checker.fail_check(ctx.now, check, what);
    }

    pub(crate) fn on_wake(&mut self, ctx: &mut SimContext) {
        if !take_due_wakeup(&mut self.wakes_at, ctx.now) {
            return;
        }
        match self.state {
            ClientState::Disconnected { until } if until <= ctx.now => self.connect(ctx),
            ClientState::Handshaking { until, .. } if until <= ctx.now => {
                self.reconnect_after(ctx, Duration::ZERO)
            }
            ClientState::Connected { .. } if self.has_timed_out(ctx.now) => {
                ctx.trace_simulation(|| {
                    format!("client {} leaves a silent connection", self.index)
                });
                self.reconnect_after(ctx, Duration::ZERO);
            }
            ClientState::Connected { .. } => {
                self.run_action_if_due(ctx);
                if self.last_sent + self.reconnect_timeout() / 3 <= ctx.now {
                    self.send(ctx, Request::Ping);
                }
            }
            ClientState::Disconnected { .. }
            | ClientState::Dialling { .. }
            | ClientState::Handshaking { .. } => {}
        }
        self.schedule_wakeup(ctx);
    }

    fn has_timed_out(&self, now: SimTime) -> bool {
        self.last_received + self.reconnect_timeout() * 2 / 3 <= now
    }

    /// The time that the client has to reach another server after its last contact with this one.
    fn reconnect_timeout(&self) -> Duration {
        self.disconnect_timeout.unwrap_or(self.timeout)
    }

    pub(crate) const fn session_timeout(&self) -> Duration {
        self.timeout
    }

    /// Notes that the client relies on its session, because the server has answered a request that
    /// was sent at `sent`. From then on, the server can report the end of the connection. The
    /// margin of one tenth is for clocks that drift.
    fn assume_session_alive(&self, ctx: &mut SimContext, sent: SimTime) {
        if let (Some(timeout), Some(session)) = (self.disconnect_timeout, self.session()) {
            ctx.checker
                .on_session_assumed_alive(session, sent + timeout * 9 / 10);
        }
    }

    /// The server will not report the end of the connection, so the session timeout applies. It
    /// counts from the handshake, because the leader may already have been replaced when the server
    /// answered that.
    fn on_disconnect_timeout_revoked(&mut self, ctx: &mut SimContext) {
        if self.disconnect_timeout.take().is_some()
            && let Some(session) = self.session()
        {
            ctx.checker
                .on_session_assumed_alive(session, self.handshake_sent_at + self.timeout * 6 / 10);
        }
    }

    fn schedule_wakeup(&mut self, ctx: &mut SimContext) {
        let at = match self.state {
            ClientState::Disconnected { until } | ClientState::Handshaking { until, .. } => until,
            // The network reports when a dial has taken too long.
            ClientState::Dialling { .. } => return,
            ClientState::Connected { .. } => {
                let times_out = self.last_received + self.reconnect_timeout() * 2 / 3;
                let ping = self.last_sent + self.reconnect_timeout() / 3;
                if self.can_send_request(ctx) {
                    times_out.min(ping).min(self.next_action_at)
                } else {
                    times_out.min(ping)
                }
            }
        };
        if let Some(at) = wakeup_to_schedule(Some(at), self.wakes_at) {
            let at = at.max(ctx.now);
            self.wakes_at = Some(at);
            ctx.schedule.add(at, SimEvent::ClientWakes(self.index));
        }
    }

    fn can_send_request(&self, ctx: &SimContext) -> bool {
        !self.is_paused && self.pending_requests.len() < ctx.plan.workload.in_flight_max
    }

    fn connect(&mut self, ctx: &mut SimContext) {
        // The client could not receive anything while it stayed disconnected.
        if std::mem::take(&mut self.stays_disconnected) {
            self.last_received = ctx.now;
        }
        // Servers without a leader do not know whether the session is still open. Therefore an
        // application may give it up.
        if self.accepts_read_only(ctx) && ctx.random.chance(100) {
            self.forget_session();
        }
        self.last_dialled_server = ctx.random.index(ctx.plan.server_count());
        let purpose = ConnPurpose::Client { client: self.index };
        let conn = ctx.dial(self.machine, self.last_dialled_server, purpose);
        self.state = ClientState::Dialling { conn };
    }

    /// Leaves the connection, if there is one, and dials another server after a while.
    fn reconnect_after(&mut self, ctx: &mut SimContext, wait: Duration) {
        // The client may not reach another server before the disconnect timeout.
        self.may_have_lost_session |= self.disconnect_timeout.is_some();
        if let Some(conn) = self.conn() {
            let flush_first = ctx.random.chance(500);
            ctx.close(conn, ConnSide::Dialler, flush_first);
        }
        self.pending_requests.clear();
        if self.has_read_only_session() {
            self.forget_session();
        }
        let until = ctx.now + wait + ctx.random.exponential_delay(ctx.plan.tick / 4);
        self.state = ClientState::Disconnected { until };
        self.schedule_wakeup(ctx);
    }

    /// Makes the client leave its connection, as if it were broken.
    pub(crate) fn force_reconnect(&mut self, ctx: &mut SimContext) {
        self.reconnect_after(ctx, Duration::ZERO);
    }

    /// Closes the session or abandons it, and begins another.
    pub(crate) fn replace_session(&mut self, ctx: &mut SimContext) {
        match self.state {
            ClientState::Connected { .. } if ctx.random.chance(500) => self.close_session(ctx),
            _ => {
                self.forget_session();
                self.reconnect_after(ctx, Duration::ZERO);
            }
        }
    }

    fn close_session(&mut self, ctx: &mut SimContext) {
        self.send(ctx, Request::CloseSession);
        self.may_have_lost_session = true;
        self.is_closing = true;
        self.next_action_at = ctx.now + Duration::from_hours(1);
    }

    /// Whether this client is the operator, who changes the membership.
    fn is_operator(&self, ctx: &SimContext) -> bool {
        ctx.plan.has_reconfigs && self.index == 0
    }

    /// Whether this client never writes. It sends a sync instead of each write.
    fn only_reads(&self, ctx: &SimContext) -> bool {
        ctx.plan.workload.has_readers && self.index > 1
    }

    fn accepts_read_only(&self, ctx: &SimContext) -> bool {
        ctx.plan.read_only_after.is_some() && self.index % 2 == 1
    }

    pub(crate) fn on_dial_failed(&mut self, ctx: &mut SimContext, conn: ConnNumber) {
        if self.conn() == Some(conn) {
            self.reconnect_after(ctx, ctx.plan.tick / 4);
        }
    }

    pub(crate) fn on_connected(&mut self, ctx: &mut SimContext, conn: ConnNumber) {
        if self.conn() != Some(conn) {
            return;
        }
        let (session_id, password) = match &self.session {
            Some(session) => (session.id, session.password.clone()),
            None => (SessionId(0), Bytes::from_static(&[0; 16])),
        };
        if self.last_dialled_server != self.last_connected_server {
            ctx.checker.on_session_moving(session_id);
        }
        let whole_ms = |time: Duration| i32::try_from(time.as_millis()).expect("a short timeout");
        let disconnect_timeout = ctx.plan.disconnect_timeout(self.index, self.timeout);
        let request = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: self.last_zxid,
            timeout_ms: whole_ms(self.timeout),
            session_id,
            password,
            read_only: Some(self.accepts_read_only(ctx)),
            disconnect: disconnect_timeout.map(|timeout| DisconnectTimeout {
                timeout_ms: whole_ms(timeout),
                epoch: self.leader_epoch,
            }),
            has_extensions: false,
        };
        self.handshake_sent_at = ctx.now;
        let mut frame = BytesMut::new();
        write_frame(&mut frame, |out| request.encode(out));
        ctx.send(conn, ConnSide::Dialler, frame.freeze());
        let mut wait = self.timeout / 2;
        if ctx.is_healed {
            // Now every client must get a session. That takes several messages and a sync, and on a
            // busy connection each message waits behind a late one.
            wait = wait.max(ctx.plan.net.delay_max() + ctx.plan.disk.sync_time * 2);
        }
        let until = ctx.now + wait;
        self.state = ClientState::Handshaking { conn, until };
        self.schedule_wakeup(ctx);
    }

    pub(crate) fn on_disconnected(&mut self, ctx: &mut SimContext, conn: ConnNumber) {
        if self.conn() == Some(conn) {
            self.reconnect_after(ctx, ctx.plan.tick / 10);
        }
    }

    pub(crate) fn on_bytes(&mut self, ctx: &mut SimContext, conn: ConnNumber) {
        while self.conn() == Some(conn)
            && let Some(input) = ctx.net.unread_bytes(conn, ConnSide::Dialler)
            && let Some(frame) =
                split_frame(input, 1 << 20).expect("servers send well-formed frames")
        {
            match self.state {
                ClientState::Handshaking { .. } => self.on_connect_response(ctx, conn, &frame),
                ClientState::Connected { .. } => self.on_frame(ctx, &frame),
                ClientState::Disconnected { .. } | ClientState::Dialling { .. } => {
                    unreachable!("there is no connection to read from")
                }
            }
        }
        self.schedule_wakeup(ctx);
    }

    fn on_connect_response(&mut self, ctx: &mut SimContext, conn: ConnNumber, frame: &Bytes) {
        let response = ConnectResponse::decode(&mut Reader::new(frame));
        let response = response.expect("servers send well-formed answers");
        if response.session_id == SessionId(0) {
            return self.on_session_ended(ctx);
        }
        if let Some(session) = &self.session {
            if session.id != response.session_id {
                let what = format!(
                    "got session {} instead of {}",
                    response.session_id, session.id
                );
                return self.fail_check(ctx, "C8", &what);
            }
            let has_moved = self.last_connected_server != self.last_dialled_server;
            ctx.checker.on_session_resumed(session.id, has_moved);
        } else {
            self.xid = 0;
            if std::mem::take(&mut self.has_read_uncommitted) {
                self.last_zxid = Zxid::ZERO;
            }
        }
        self.last_connected_server = self.last_dialled_server;
        let id = response.session_id;
        let is_read_only = response.read_only == Some(true);
        ctx.checker.on_session_granted(ctx.now, id, is_read_only);
        ctx.trace_simulation(|| format!("client {} has session {id}", self.index));
        self.session = Some(GrantedSession {
            id,
            password: response.password,
            is_read_only,
        });
        let timeout_ms = u64::try_from(response.timeout_ms).unwrap_or(0);
        self.timeout = Duration::from_millis(timeout_ms);
        self.disconnect_timeout = response.disconnect.map(|disconnect| {
            self.leader_epoch = disconnect.epoch;
            Duration::from_millis(disconnect.timeout_ms.unsigned_abs().into())
        });
        self.assume_session_alive(ctx, self.handshake_sent_at);
        self.last_received = ctx.now;
        self.watch_checker = WatchChecker::default();
        self.state = ClientState::Connected { conn };
        self.may_have_lost_session = false;
        self.next_action_at = ctx.now + ctx.random.exponential_delay(ctx.plan.workload.think_time);
        if self.is_operator(ctx) {
            self.send(ctx, operator::super_user_auth());
        }
        if let Some(watches) = self.watches.to_set_watches(self.last_zxid) {
            self.send(ctx, Request::SetWatches(watches));
        }
        if self.is_closing {
            self.close_session(ctx);
        }
    }

    /// The server has reported that the session is over.
    fn on_session_ended(&mut self, ctx: &mut SimContext) {
        let Some(session) = self.session.take() else {
            return self.fail_check(ctx, "C8", "a new session was refused");
        };
        ctx.trace_simulation(|| format!("client {} lost session {}", self.index, session.id));
        if !self.may_have_lost_session && self.can_survive_reconnect(ctx) {
            ctx.checker
                .on_session_rejected(ctx.now, session.id, self.last_received);
        }
        self.forget_session();
        self.reconnect_after(ctx, Duration::ZERO);
    }

    /// Whether the session survives a change of connection if there are no faults. When the client
    /// notices that a connection is silent, a third of the timeout is left.
    fn can_survive_reconnect(&self, ctx: &SimContext) -> bool {
        self.timeout / 3 >= ctx.plan.net.delay_max() * 8 + ctx.plan.tick * 2
    }

    fn forget_session(&mut self) {
        let session = self.session.take();
        self.has_read_uncommitted |= session.is_some_and(|session| session.is_read_only);
        self.watches = RegisteredWatches::default();
        self.is_closing = false;
        self.leader_epoch = 0;
        self.pending_requests.clear();
    }

    fn on_frame(&mut self, ctx: &mut SimContext, frame: &Bytes) {
        self.last_received = ctx.now;
        let mut reader = Reader::new(frame);
        let header = ReplyHeader::decode(&mut reader).expect("servers send well-formed answers");
        if header.xid == Xid::NOTIFICATION {
            let event = WatcherEvent::decode(&mut reader).expect("servers send well-formed events");
            return self.on_event(ctx, header.zxid, &event);
        }
        let oldest = self.pending_requests.pop_front();
        let Some(sent) = oldest.filter(|sent| sent.xid == header.xid) else {
            let what = format!("the reply to {:?} came out of order", header.xid);
            return self.fail_check(ctx, "C5", &what);
        };
        let result = if header.err.is_ok() {
            Ok(Response::decode(sent.request.op(), &mut reader)
                .expect("servers send well-formed answers"))
        } else {
            Err(header.err)
        };
        self.assume_session_alive(ctx, sent.sent_at);
        self.on_reply(ctx, &sent, header.zxid, result);
    }

    fn on_event(&mut self, ctx: &mut SimContext, zxid: Zxid, event: &WatcherEvent) {
        if event.state == KeeperState::Disconnected {
            return self.on_disconnect_timeout_revoked(ctx);
        }
        ctx.checker.record_coverage(match zxid {
            Zxid(-1) => CoveragePoint::WatchCaughtUp,
            _ => CoveragePoint::WatchFired,
        });
        if zxid > ctx.checker.newest_zxid() {
            let what = format!("{event:?} of {zxid}, which no server has shown");
            return self.fail_check(ctx, "C7", &what);
        }
        self.watches.on_event(event);
        if let Err(what) = self.watch_checker.on_event(&ctx.checker.model, zxid, event) {
            self.fail_check(ctx, "C7", &what);
        }
    }

    fn on_reply(
        &mut self,
        ctx: &mut SimContext,
        sent: &SentRequest,
        zxid: Zxid,
        result: Result<Response, ErrorCode>,
    ) {
        ctx.trace_simulation(|| {
            let shown = TruncatedDebug(&result, 60);
            format!("client {} got {:?} {zxid} {shown}", self.index, sent.xid)
        });
        if matches!(sent.request, Request::Auth(_)) {
            return;
        }
        if zxid < self.last_zxid {
            let what = format!("{:?} shows {zxid} after {}", sent.xid, self.last_zxid);
            return self.fail_check(ctx, "C5", &what);
        }
        let seen = std::mem::replace(&mut self.last_zxid, zxid);
        let is_read_only = self.has_read_only_session();
        if is_read_only {
            return self.on_read_only_reply(ctx, sent, zxid, result);
        }
        // A write has a higher zxid than every earlier reply. A closeSession may not, because the
        // end of a local session is no transaction.
        if zxid == seen && sent.request.is_write() && sent.request != Request::CloseSession {
            let what = format!("write {:?} has {zxid}, as an earlier reply had", sent.xid);
            return self.fail_check(ctx, "C5", &what);
        }
        if let ClientState::Connected { conn } = self.state
            && let Some(end) = ctx.checker.paused_until.remove(&(conn, sent.xid))
            && matches!(sent.request, Request::SetWatches(_))
        {
            ctx.checker
                .record_coverage(CoveragePoint::TxnDuringSetWatches);
            self.watch_checker.on_set_watches_paused(zxid, end);
        }
        let verdict = self
            .watch_checker
            .on_reply(&ctx.checker.model, zxid, &sent.request, &result);
        if let Err(what) = verdict {
            return self.fail_check(ctx, "C7", &what);
        }
        self.watches.on_reply(&sent.request, &result);
        self.workload.on_reply(&sent.request, &result);
        let session = self.session().unwrap_or_default();
        let answered = AnsweredRequest {
            session,
            xid: sent.xid,
            request: &sent.request,
            acked_zxid_at_send: sent.acked_zxid_at_send,
            zxid,
            result,
            is_read_only: false,
        };
        let is_over = matches!(&answered.result, Err(code) if is_session_error(*code));
        ctx.checker.on_reply(ctx.now, answered);
        if sent.request == Request::CloseSession {
            self.forget_session();
            let wait = ctx.random.exponential_delay(ctx.plan.workload.think_time);
            self.reconnect_after(ctx, wait);
            self.stays_disconnected = true;
        } else if is_over {
            self.reconnect_after(ctx, Duration::ZERO);
        }
    }

    /// Checks a reply of a server without a leader. Nothing changes there, so the client does not
    /// keep the watches that it sets.
    fn on_read_only_reply(
        &mut self,
        ctx: &mut SimContext,
        sent: &SentRequest,
        zxid: Zxid,
        result: Result<Response, ErrorCode>,
    ) {
        let answered = AnsweredRequest {
            session: self.session().unwrap_or_default(),
            xid: sent.xid,
            request: &sent.request,
            acked_zxid_at_send: sent.acked_zxid_at_send,
            zxid,
            result,
            is_read_only: true,
        };
        ctx.checker.on_reply(ctx.now, answered);
        if sent.request == Request::CloseSession {
            self.reconnect_after(ctx, Duration::ZERO);
        }
    }

    fn run_action_if_due(&mut self, ctx: &mut SimContext) {
        while self.next_action_at <= ctx.now
            && self.can_send_request(ctx)
            && matches!(self.state, ClientState::Connected { .. })
        {
            self.next_action_at = self.next_action_at.max(ctx.now)
                + ctx.random.exponential_delay(ctx.plan.workload.think_time);
            if self.is_operator(ctx) {
                let members = ctx.checker.members.newest();
                let servers = ctx.plan.server_count();
                let request = operator::draw_request(members, servers, &mut ctx.random);
                self.send(ctx, request);
                self.next_action_at = ctx.now + ctx.random.exponential_delay(ctx.plan.tick * 10);
                return;
            }
            let Some(act) = ctx.random.weighted_index(&ctx.plan.workload.action_weights) else {
                return;
            };
            let act = ClientAction::ALL
                .get(act)
                .copied()
                .expect("a weight for each");
            match act {
                ClientAction::SwitchServer => self.reconnect_after(ctx, Duration::ZERO),
                ClientAction::CloseSession => self.close_session(ctx),
                ClientAction::LetSessionExpire => {
                    ctx.trace_simulation(|| format!("client {} vanishes", self.index));
                    let wait = self.timeout * 2;
                    self.may_have_lost_session = true;
                    self.reconnect_after(ctx, wait);
                    self.stays_disconnected = true;
                }
                act => {
                    let mut request =
                        self.workload
                            .draw_request(act, &ctx.plan.workload, &mut ctx.random);
                    if ctx.plan.has_extensions() && ctx.random.chance(300) {
                        let (mix, seen) = (&ctx.plan.workload, self.last_zxid);
                        request = self
                            .workload
                            .draw_extension(request, seen, mix, &mut ctx.random);
                    }
                    if self.only_reads(ctx) && request.is_write() {
                        request = Request::Sync { path: "/".into() };
                    }
                    self.send(ctx, request);
                }
            }
        }
    }

    fn send(&mut self, ctx: &mut SimContext, request: Request) {
        let ClientState::Connected { conn } = self.state else {
            return;
        };
        let session = self.session().expect("a connection carries a session");
        let xid = match request.op() {
            OpCode::PING => Xid::PING,
            OpCode::AUTH => Xid::AUTH,
            OpCode::SET_WATCHES | OpCode::SET_WATCHES2 => Xid::SET_WATCHES,
            _ => {
                self.xid += 1;
                Xid(self.xid)
            }
        };
        ctx.trace_simulation(|| {
            let shown = TruncatedDebug(&request, 100);
            format!("client {} sends {xid:?} {shown}", self.index)
        });
        let acked_zxid_at_send = ctx.checker.on_request_sent(session, xid, &request);
        let mut frame = BytesMut::with_capacity(128);
        write_request(&mut frame, xid, &request);
        self.last_sent = ctx.now;
        ctx.send(conn, ConnSide::Dialler, frame.freeze());
        self.pending_requests.push_back(SentRequest {
            sent_at: ctx.now,
            xid,
            request,
            acked_zxid_at_send,
        });
    }
}
