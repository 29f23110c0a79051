//! The core of a server: a [`Replica`] of the data, and the server's role, which determines who
//! makes transactions.

mod admin;
mod backpressure;
mod status;
mod turn;

use alloc::vec::Vec;
use core::time::Duration;

use zk_proto::quorum::EnsembleKind;
use zk_proto::{ConnectRequest, Request, Xid, Zxid};

use crate::auth::Identities;
use crate::election::ElectionConfig;
use crate::membership::{KnownMemberships, MembershipState};
use crate::replica::{Replica, RequestedSession};
use crate::roles::{
    MemberSettings, MemberState, QuorumPeer, RequestProcessor, RoleContext, StandaloneRole,
};
use crate::sequencer::requester::Requester;
use crate::sequencer::{TxnSequencer, WriteRequest};
use crate::session::ConnSlot;
use crate::session::request_kind::RequestKind;
use crate::session::tracker::SessionOwner;
use crate::tree::RecoveredState;
use crate::{
    CloseReason, ConnId, CoreConfig, DisconnectCause, Effect, IncomingRequest, Input, InputTime,
    LocalSessions, PreparedAnswer, SnapshotView,
};

pub use admin::TreePermissions;

/// The core of a server. The [crate](crate) documentation describes how to drive it.
#[derive(Debug)]
pub struct Core {
    replica: Replica,
    mode: CoreMode,
    is_audit_log_behind: bool,
    /// The end of [`CoreConfig::start_delay`], until it has passed.
    delayed_until: Option<Duration>,
}

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "there is one in a process")]
enum CoreMode {
    Standalone(StandaloneRole),
    Member(QuorumPeer),
}

impl Core {
    /// Creates the core of a standalone server from the recovered state. Every session can stay
    /// silent for its full timeout from `now` on.
    ///
    /// # Panics
    /// If new sessions are to be local. A standalone server has no local sessions, because there is
    /// no other server.
    #[must_use]
    pub fn standalone(config: CoreConfig, recovered: RecoveredState, now: InputTime) -> Self {
        let local_sessions = config.local_sessions;
        assert_eq!(
            local_sessions,
            LocalSessions::Off,
            "a standalone server has no local sessions"
        );
        let delayed_until = end_of_start_delay(&config, now);
        let mut replica = Replica::new(config, recovered, 0, now);
        Self {
            mode: CoreMode::Standalone(StandaloneRole::new(&mut replica, now)),
            replica,
            is_audit_log_behind: false,
            delayed_until,
        }
    }

    /// Creates the core of an ensemble member from the recovered state. `epochs` are the accepted
    /// and the current epoch. The member begins with an election.
    #[must_use]
    pub fn ensemble_member(
        config: CoreConfig,
        settings: MemberSettings,
        election: ElectionConfig,
        memberships: KnownMemberships,
        epochs: (u32, u32),
        recovered: RecoveredState,
        now: InputTime,
    ) -> Self {
        let membership = MembershipState::new(memberships, config.reconfig_enabled);
        let needs_snapshot = recovered.lacks_txns;
        let committed_zxid = recovered.committed_zxid;
        let previous_config = recovered.previous_config.clone();
        let delayed_until = end_of_start_delay(&config, now);
        let mut replica = Replica::new(config, recovered, settings.recent_txns, now);
        // The start may have found that a standalone server wrote the whole log.
        if committed_zxid >= replica.tail_end() {
            replica.apply_tail();
        }
        let mut member = MemberState::new(settings, membership, epochs, replica.tail_end());
        member.needs_snapshot = needs_snapshot;
        member.committed_zxid = committed_zxid;
        member.on_started(&mut replica, previous_config, now);
        let member = QuorumPeer::new(member, election, delayed_until, &mut replica, now);
        Self {
            mode: CoreMode::Member(member),
            replica,
            is_audit_log_behind: false,
            delayed_until,
        }
    }

    /// Handles one input. Call [`drain_effects`](Self::drain_effects) afterwards to receive the
    /// effects.
    ///
    /// # Panics
    /// If the driver breaks its contract, or if an invariant of the core is broken. Examples of a
    /// broken contract are two connections with the same number, a flush of a transaction that was
    /// never appended, and a packet for a standalone server.
    pub fn handle(&mut self, now: InputTime, input: Input) {
        let replica = &mut self.replica;
        replica.scheduler.set_now(now.monotonic);
        replica.watches.free_closed_chunk();
        match input {
            // The requests only join a queue, which changes no decision about backpressure.
            Input::Requests { conn, requests } => return self.on_requests(now, conn, requests),
            Input::Written(conn) => {
                if let Some(slot) = replica.conns.slot_of(conn) {
                    replica.conns.get_mut(slot).queue.awaits_written = false;
                    replica.wake(slot);
                }
            }
            Input::AuditLogBehind(is_behind) => self.is_audit_log_behind = is_behind,
            Input::MemorySampled(sample) => self.on_memory_sampled(now, sample),
            Input::MemoryResized(bytes) => self.on_memory_resized(bytes),
            Input::SnapshotProgress { view, progress } => {
                replica.memory.on_snapshot_progress(view, progress);
            }
            Input::Flushed { zxid } => {
                replica.memory.on_flushed(zxid);
                self.dispatch_or_postpone(now, input);
            }
            Input::HostsResolved(hosts) => {
                if let CoreMode::Member(member) = &mut self.mode {
                    member.on_hosts_resolved(replica, &hosts, now);
                }
            }
            Input::Tick => self.run_turn(now),
            Input::Heartbeat {
                from,
                heartbeat,
                received_bytes,
            } => match &mut self.mode {
                CoreMode::Standalone(_) => panic!("a standalone server has no peers: {from}"),
                CoreMode::Member(member) => {
                    member.on_heartbeat(replica, from, heartbeat, received_bytes, now);
                }
            },
            input => {
                if let (Input::Quorum(input), CoreMode::Member(member)) = (&input, &mut self.mode) {
                    member.on_input_arrived(input, now);
                }
                self.dispatch_or_postpone(now, input);
            }
        }
        self.update_backpressure(now);
    }

    /// Handles an input that may prepare or apply transactions.
    fn dispatch_input(&mut self, now: InputTime, input: Input) {
        match input {
            Input::Connect {
                conn,
                peer,
                subject,
                request,
            } => {
                let who = self.replica.policy.identities_of(peer, subject);
                self.on_connect(now, conn, who, &request);
            }
            Input::Requests { .. }
            | Input::Written(_)
            | Input::AuditLogBehind(_)
            | Input::MemorySampled(_)
            | Input::MemoryResized(_)
            | Input::SnapshotProgress { .. }
            | Input::HostsResolved(_)
            | Input::Heartbeat { .. } => {
                unreachable!("these inputs never wait")
            }
            Input::Disconnected { conn, by_client } => {
                if let Some(slot) = self.replica.conns.slot_of(conn) {
                    self.finish_connection(now, slot);
                }
                if let Some(slot) = self.replica.conns.slot_of(conn) {
                    if by_client {
                        self.start_disconnect_timeout(now, slot);
                    }
                    self.replica.remove_connection(slot);
                }
            }
            Input::Flushed { zxid } => match &mut self.mode {
                CoreMode::Standalone(role) => role.on_flushed(&mut self.replica, zxid, now),
                CoreMode::Member(member) => member.on_flushed(&mut self.replica, zxid, now),
            },
            Input::BeginShutdown => {
                if self.needs_final_snapshot() {
                    self.replica.begin_snapshot();
                }
                self.replica.is_shutting_down = true;
                if self.replica.is_awaiting_leader() {
                    self.replica.disconnect_clients(DisconnectCause::NoLeader);
                }
                for slot in self.replica.conns.slots() {
                    self.replica.cancel_disconnect_timeout(slot);
                }
            }
            Input::SnapshotWritten { bytes, .. } => self.replica.on_snapshot_written(bytes),
            Input::SnapshotSkipped { .. } => self.replica.on_snapshot_skipped(),
            Input::Tick => {
                self.replica.expire_local_sessions(now);
                match &mut self.mode {
                    CoreMode::Standalone(role) => role.on_tick(&mut self.replica, now),
                    CoreMode::Member(member) => member.on_tick(&mut self.replica, now),
                }
            }
            Input::Quorum(input) => match &mut self.mode {
                CoreMode::Standalone(_) => panic!("a standalone server has no peers: {input:?}"),
                CoreMode::Member(member) => member.on_quorum_input(&mut self.replica, input, now),
            },
        }
        self.propose_prepared(now);
    }

    /// Sends new transactions to the disk and to the followers. Followers that connect later
    /// receive them as part of the history.
    fn propose_prepared(&mut self, now: InputTime) {
        match &mut self.mode {
            CoreMode::Standalone(role) => role.log_prepared(&mut self.replica),
            CoreMode::Member(member) => member.propose(&mut self.replica, now),
        }
    }

    /// Takes the effects of all inputs since the last call, in order.
    pub fn drain_effects(&mut self) -> impl Iterator<Item = Effect> + '_ {
        self.replica.effects.drain(..)
    }

    /// When [`Input::Tick`] is due on the monotonic clock. Zero means at once: work waits for its
    /// turn. Each tick does a limited amount, so the caller should pass other inputs between two.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Duration> {
        if self.replica.watches.has_closed_watchers() {
            return Some(Duration::ZERO);
        }
        let scheduler = &self.replica.scheduler;
        let (turn, role) = match scheduler.next_deadline() {
            _ if self.awaits_hosts() => (
                (scheduler.ready_count() > 0).then_some(Duration::ZERO),
                None,
            ),
            turn if turn == Some(Duration::ZERO) || self.has_long_txn() => {
                return Some(Duration::ZERO);
            }
            turn => (turn, self.role_deadline()),
        };
        let heartbeat = self.member().and_then(QuorumPeer::next_heartbeat_at);
        let clients = self
            .member()
            .map(|member| member.next_client_check_at(&self.replica));
        let deadlines = [role, turn, heartbeat, clients, self.delayed_until];
        deadlines.into_iter().flatten().min()
    }

    fn role_deadline(&self) -> Option<Duration> {
        let is_shutting_down = self.replica.is_shutting_down;
        let role = match &self.mode {
            CoreMode::Standalone(role) => role.sequencer.next_deadline(is_shutting_down),
            CoreMode::Member(member) => member.next_deadline(&self.replica),
        };
        let local = self.replica.next_local_expiry();
        role.into_iter().chain(local).min()
    }

    /// Requests a snapshot if the log on disk has outgrown the last one.
    pub fn begin_snapshot_if_due(&mut self) {
        self.replica.snapshot_if_due();
    }

    /// Requests a snapshot of the current state with [`Effect::Snapshot`]. Returns false if one is
    /// already being written.
    pub fn begin_snapshot(&mut self) -> bool {
        self.replica.begin_snapshot()
    }

    /// Frees the watches, events and requests of a connection that the caller has closed. Unlike
    /// [`Input::Disconnected`], this never waits for a long transaction.
    pub fn drop_connection(&mut self, conn: ConnId) {
        if let Some(slot) = self.replica.conns.slot_of(conn) {
            self.replica.remove_connection(slot);
        }
    }

    /// Closes a connection so that its client can move to another server. The session keeps its
    /// whole session timeout. Returns false if the connection has already ended.
    pub fn shed_connection(&mut self, conn: ConnId) -> bool {
        let Some(slot) = self.replica.conns.slot_of(conn) else {
            return false;
        };
        self.replica.close_connection(slot, CloseReason::Shed);
        true
    }

    /// A view of the current state.
    ///
    /// # Panics
    /// If the server [has no tree](Self::has_tree).
    #[must_use]
    pub fn snapshot_view(&self) -> SnapshotView {
        self.replica.snapshot_view()
    }

    /// The part that processes client requests, and the replica.
    fn request_processor(&mut self) -> (RequestProcessor<'_>, &mut Replica) {
        let processor = match &mut self.mode {
            _ if self.replica.is_shutting_down => RequestProcessor::None,
            CoreMode::Standalone(role) => RequestProcessor::Standalone(&mut role.sequencer),
            CoreMode::Member(member) => member.request_processor(&self.replica),
        };
        (processor, &mut self.replica)
    }

    fn on_connect(
        &mut self,
        now: InputTime,
        conn: ConnId,
        who: Identities,
        request: &ConnectRequest,
    ) {
        let is_serving = self.is_serving();
        let is_delayed = self.delayed_until.is_some();
        let (mut processor, replica) = self.request_processor();
        let is_refused = match &processor {
            RequestProcessor::None | RequestProcessor::AwaitingLeader => true,
            RequestProcessor::ReadOnly(_) => is_delayed || request.read_only != Some(true),
            RequestProcessor::Standalone(_)
            | RequestProcessor::Leader(..)
            | RequestProcessor::Learner(..) => !is_serving,
        };
        if is_refused {
            replica.refuse_connection(conn, CloseReason::NotServing);
            return;
        }
        // This server has every transaction that was committed in older epochs. If a client has
        // seen a later zxid of an older epoch, it read a transaction that was never committed and
        // is lost.
        let (epoch, has_extensions) = match &processor {
            RequestProcessor::None
            | RequestProcessor::AwaitingLeader
            | RequestProcessor::ReadOnly(_) => (0, false),
            RequestProcessor::Standalone(_) => (0, true),
            RequestProcessor::Leader(_, member) => (member.current_epoch, true),
            RequestProcessor::Learner(learner, member) => {
                (member.current_epoch, learner.has_extensions())
            }
        };
        let epoch = Zxid::of_epoch(epoch);
        let are_ours = match &processor {
            RequestProcessor::None
            | RequestProcessor::AwaitingLeader
            | RequestProcessor::ReadOnly(_) => false,
            RequestProcessor::Standalone(_) => true,
            RequestProcessor::Leader(_, member) | RequestProcessor::Learner(_, member) => {
                member.ensemble_kind() != EnsembleKind::MaybeMixed
            }
        };
        let Some(wanted) = replica.on_connect(conn, who, request, epoch, has_extensions, are_ours)
        else {
            return;
        };
        if let RequestProcessor::ReadOnly(read_only) = processor {
            read_only.on_connect(replica, wanted, now);
            return;
        }
        match wanted {
            RequestedSession::New {
                session,
                slot,
                timeout_ms,
            } => {
                if replica.config.local_sessions != LocalSessions::Off {
                    replica.open_local_session(session, timeout_ms, now);
                } else if let Some(sequencer) = processor.sequencer() {
                    create_session(sequencer, replica, slot, timeout_ms, now);
                } else if let RequestProcessor::Learner(learner, _) = processor {
                    learner.create_session(replica, session, timeout_ms);
                }
            }
            RequestedSession::Existing { slot, .. } => self.resume_session(now, slot),
            RequestedSession::Deferred { session } => match processor {
                _ if replica.is_local_session(session) => replica.await_login(conn),
                RequestProcessor::Leader(leader, member) => {
                    leader.on_deferred_resume(&mut RoleContext::new(member, replica, now), conn)
                }
                RequestProcessor::Learner(learner, _) => learner.on_deferred_resume(replica, conn),
                _ => replica.await_login(conn),
            },
        }
    }

    /// Moves a session to the connection that waits for it.
    fn resume_session(&mut self, now: InputTime, slot: ConnSlot) {
        let (processor, replica) = self.request_processor();
        let conn = replica.conns.get(slot);
        let session = conn.session;
        match processor {
            _ if replica.is_local_session(session) => {
                replica.resume_local_session(session, slot, now);
            }
            RequestProcessor::Leader(leader, member) => {
                leader.on_client_resume(&mut RoleContext::new(member, replica, now), slot)
            }
            RequestProcessor::Standalone(sequencer) => {
                let owner = SessionOwner::ThisServer;
                let is_open =
                    sequencer.resume_session(replica, session, owner, conn.session_timeout, now);
                replica.resume_session(session, is_open);
            }
            RequestProcessor::Learner(learner, _) => {
                let timeout_ms = conn.session_timeout_ms();
                learner.revalidate(replica, session, timeout_ms);
            }
            _ => replica.close_connection(slot, CloseReason::NotServing),
        }
    }

    /// Handles a connection that its client has closed. If the client has a disconnect timeout, its
    /// session ends after this time unless the client reconnects. Local sessions are ignored: they
    /// own no ephemerals, so no other client waits for their end.
    fn start_disconnect_timeout(&mut self, now: InputTime, slot: ConnSlot) {
        let conn = self.replica.conns.get(slot);
        let (session, Some(timeout_ms)) = (conn.session, conn.disconnect_timeout_ms()) else {
            return;
        };
        let (mut processor, replica) = self.request_processor();
        if replica.is_local_session(session) {
            return;
        }
        if let Some(sequencer) = processor.sequencer() {
            let timeout = Duration::from_millis(timeout_ms.unsigned_abs().into());
            sequencer.on_disconnected(session, SessionOwner::ThisServer, timeout, now);
        } else if let RequestProcessor::Learner(learner, member) = processor {
            let ctx = &mut RoleContext::new(member, replica, now);
            learner.report_disconnect(ctx, session, timeout_ms);
        }
    }

    fn on_requests(&mut self, now: InputTime, conn: ConnId, requests: Vec<IncomingRequest>) {
        let Some(slot) = self.replica.conns.slot_of(conn) else {
            return;
        };
        let confirmed_at = self.member().map(|member| member.state.confirmed_at);
        let of = self.replica.conns.get_mut(slot);
        if let Some(confirmed_at) = confirmed_at {
            of.activity.record(now.monotonic, confirmed_at);
        }
        let is_login = |request: &IncomingRequest| {
            matches!(request.prepared.as_deref(), Some(PreparedAnswer::Sasl(_)))
        };
        of.has_sent_request |= requests.last().is_some_and(|last| !is_login(last));
        if of.queue.requests.is_empty() {
            of.queue.requests = requests.into();
        } else {
            of.queue.requests.extend(requests);
        }
        if of.resume_stage.is_some() {
            return self.replica.wake(slot);
        }
        let (session, granted) = (of.session, of.session_timeout);
        let (mut processor, replica) = self.request_processor();
        let is_local = replica.touch_local_session(session, granted, now);
        if !is_local {
            processor.touch_session(replica.conns.get(slot), now);
        }
        replica.wake(slot);
    }

    /// Whether the server accepts further requests on the connection. It does not if the session is
    /// about to end.
    fn accepts_requests(&mut self, slot: ConnSlot) -> bool {
        let session = self.replica.conns.get(slot).session;
        let (mut processor, replica) = self.request_processor();
        if matches!(processor, RequestProcessor::None) || !replica.accepts_requests(slot) {
            return false;
        }
        let sequencer = processor.sequencer();
        replica.is_local_session(session)
            || sequencer.is_none_or(|sequencer| sequencer.tracker.is_open(session))
    }

    fn on_request(&mut self, now: InputTime, slot: ConnSlot, incoming: IncomingRequest) {
        let xid = incoming.header.xid;
        let (processor, replica) = self.request_processor();
        let is_submitted = match processor {
            RequestProcessor::None => return,
            // No other server can have newer data, so a sync is answered like a read.
            RequestProcessor::Standalone(_) => Request::is_write,
            RequestProcessor::AwaitingLeader
            | RequestProcessor::ReadOnly(_)
            | RequestProcessor::Leader(..)
            | RequestProcessor::Learner(..) => is_write_or_sync,
        };
        let Some(request) = replica.on_request(slot, incoming, is_submitted) else {
            return;
        };
        match processor {
            // Only the closeSession of a closed connection does not wait for the next leader.
            RequestProcessor::None | RequestProcessor::AwaitingLeader => {}
            RequestProcessor::ReadOnly(read_only) => read_only.refuse_write(replica, slot, xid),
            RequestProcessor::Standalone(sequencer) => {
                let from = register_write(sequencer, replica, slot, xid, &request, now);
                sequencer.submit_write(replica, from, Ok(request.into()), now);
            }
            RequestProcessor::Leader(leader, member) => {
                if let Request::Sync { path } | Request::QuorumSync { path } = &request {
                    replica.record_submitted(slot, xid, member.appended_zxid, &request);
                    let session = replica.conns.get(slot).session;
                    let path = path.clone();
                    replica.keep_submitted_request(slot, request);
                    let ctx = &mut RoleContext::new(member, replica, now);
                    leader.on_client_sync(ctx, session, xid, path);
                } else {
                    let sequencer = leader.sequencer_mut().expect("clients are served");
                    let from = register_write(sequencer, replica, slot, xid, &request, now);
                    replica.keep_submitted_request(slot, request.clone());
                    let ctx = &mut RoleContext::new(member, replica, now);
                    leader.submit_write(ctx, from, Ok(request.into()));
                }
            }
            RequestProcessor::Learner(learner, member) => {
                let ctx = &mut RoleContext::new(member, replica, now);
                learner.forward_request(ctx, slot, xid, request);
            }
        }
    }
}

const fn is_write_or_sync(request: &Request) -> bool {
    request.is_write() || request.is_sync()
}

/// Notes that a client of this server waits for the transaction of its request. If the request
/// creates an ephemeral and the session is local, makes the session global first.
fn register_write(
    sequencer: &mut TxnSequencer,
    replica: &mut Replica,
    slot: ConnSlot,
    xid: Xid,
    request: &Request,
    now: InputTime,
) -> Requester<'static> {
    let kind = RequestKind::of(request);
    if let Some((_, timeout_ms)) = replica.upgrade_session_if_needed(slot, kind) {
        create_session(sequencer, replica, slot, timeout_ms, now);
    }
    replica.record_submitted(slot, xid, sequencer.last_zxid(), request);
    Requester::of_connection(replica, slot, xid)
}

fn create_session(
    sequencer: &mut TxnSequencer,
    replica: &mut Replica,
    slot: ConnSlot,
    timeout_ms: i32,
    now: InputTime,
) {
    let from = Requester::of_connection(replica, slot, Xid(0));
    let request = WriteRequest::CreateSession { timeout_ms };
    sequencer.submit_write(replica, from, Ok(request), now);
}

#[cfg(test)]
impl Core {
    /// Whether every transaction is applied and no pending state is left.
    pub(crate) fn is_idle(&self) -> bool {
        match &self.mode {
            CoreMode::Standalone(role) => role.sequencer.is_idle(),
            CoreMode::Member(member) => member.outstanding_txns() == 0,
        }
    }
}

fn end_of_start_delay(config: &CoreConfig, now: InputTime) -> Option<Duration> {
    (!config.start_delay.is_zero()).then(|| now.monotonic + config.start_delay)
}
