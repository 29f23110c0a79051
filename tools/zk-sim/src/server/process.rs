//! One incarnation of a server: its connections, and the effects of its core.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use zk_proto::quorum::{
    ElectionMessage, EnsembleConfig, FromLeader, FromLearner, ServerState, split_packet,
};
use zk_proto::{
    ConnectRequest, ErrorCode, Reader, Record as _, ReplyHeader, Request, RequestHeader, Response,
    ServerId, TxnHeader, Xid, Zxid, split_frame, write_frame,
};
use zk_server_core::election::links::ElectionLinks;
use zk_server_core::membership::KnownMemberships;
use zk_server_core::{
    ConnId, Core, Effect, EpochUpdate, HaltReason, IncomingRequest, Input, LeaveReason,
    QuorumEffect, QuorumInput, QuorumLink, QuorumWarning, WatchNotification,
};
use zk_storage::StorageJob;

use super::disk::{DiskOutcome, SimStorage};
use super::memory::{SimAllocator, SlowTransfer, first_snapshot_event};
use super::{MULTI_OPS_MAX, SimServer};
use crate::check::CoveragePoint;
use crate::context::SimContext;
use crate::injected::InjectedBug;
use crate::net::{ConnNumber, ConnPurpose, ConnSide};
use crate::schedule::{SimEvent, SimTime, take_due_wakeup, wakeup_to_schedule};
use crate::trace::TruncatedDebug;

/// The longest frame of a client.
const FRAME_BYTES_MAX: usize = 1 << 20;
/// The duration of a slow turn of the core.
const WORK_CHUNK_DURATION: std::time::Duration = std::time::Duration::from_millis(1);
/// The flushed mark is synced after the log has been idle for this time.
const FLUSHED_MARK_SYNC_DELAY: std::time::Duration = std::time::Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct SimProcess {
    pub(crate) core: Core,
    pub(super) links: ElectionLinks<ElectionMessage>,
    pub(crate) disk: SimStorage,
    pub(crate) members: KnownMemberships,
    role: ServerState,
    /// This server's ends of its connections.
    pub(super) connections: BTreeMap<ConnNumber, RemotePeer>,
    /// The bytes to send at the end of this iteration.
    pub(super) outbox: BTreeMap<ConnNumber, BytesMut>,
    pub(super) transfers: BTreeMap<ConnNumber, SlowTransfer>,
    pub(super) allocator: SimAllocator,
    /// The snapshot that the leader is sending.
    pub(super) incoming_snapshot: Option<SnapshotReception>,
    /// The link whose next bytes belong to a snapshot.
    pub(super) link_with_snapshot: Option<ConnNumber>,
    /// The links with packets that the core has not accepted yet.
    pub(super) paused_links: BTreeSet<ConnNumber>,
    /// When to check again whether the log is idle.
    log_idle_check_at: Option<SimTime>,
    /// The next scheduled wake-ups, of the core and of the links.
    core_tick_at: Option<SimTime>,
    pub(super) links_tick_at: Option<SimTime>,
    /// See [`InjectedBug::DeafToVotes`].
    pub(super) ignores_votes: bool,
    /// See [`InjectedBug::EpochBeforeHistory`].
    pub(super) deferred_effects: Vec<Effect>,
    /// See [`InjectedBug::ExpiryPausedTooLong`].
    pub(super) withheld_ping_answers: BTreeMap<QuorumLink, Vec<FromLearner>>,
}

/// The purpose of a connection, from this server's view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RemotePeer {
    Client,
    /// A client whose handshake has not arrived.
    HandshakingClient,
    /// A link to the leader that this server follows.
    Leader,
    /// A link to a learner that follows this server.
    Learner,
    /// A connection that this server has dialled to a peer's election port.
    ElectionOutbound {
        peer: ServerId,
    },
    /// A connection that a peer has dialled to this server's election port. The peer is known after
    /// its first message.
    ElectionInbound {
        peer: Option<ServerId>,
    },
}

impl RemotePeer {
    pub(super) fn side(self) -> ConnSide {
        match self {
            Self::Leader | Self::ElectionOutbound { .. } => ConnSide::Dialler,
            Self::HandshakingClient
            | Self::Client
            | Self::Learner
            | Self::ElectionInbound { .. } => ConnSide::Acceptor,
        }
    }
}

/// A snapshot that is expected on a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SnapshotReception {
    pub(super) link: ConnNumber,
    pub(super) stage: ReceptionStage,
    pub(super) is_link_lost: bool,
    /// When the storage last took bytes, or became ready for them.
    pub(super) advanced_at: SimTime,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReceptionStage {
    /// The storage prepares for the snapshot.
    Preparing,
    Receiving,
    /// The snapshot is complete or given up, and the storage finishes it.
    Ending,
}

impl SimProcess {
    pub(super) fn new(
        core: Core,
        links: ElectionLinks<ElectionMessage>,
        disk: SimStorage,
        members: KnownMemberships,
    ) -> Self {
        Self {
            core,
            links,
            disk,
            members,
            role: ServerState::Looking,
            connections: BTreeMap::new(),
            outbox: BTreeMap::new(),
            transfers: BTreeMap::new(),
            allocator: SimAllocator::default(),
            incoming_snapshot: None,
            link_with_snapshot: None,
            paused_links: BTreeSet::new(),
            log_idle_check_at: None,
            core_tick_at: None,
            links_tick_at: None,
            ignores_votes: false,
            deferred_effects: Vec::new(),
            withheld_ping_answers: BTreeMap::new(),
        }
    }

    /// The connection of a link, and this server's side of it.
    pub(super) fn end_of(&self, link: Option<QuorumLink>) -> Option<(ConnNumber, ConnSide)> {
        let conn = conn_of_link(link?);
        Some((conn, self.connections.get(&conn)?.side()))
    }

    pub(super) fn queue_bytes(&mut self, conn: ConnNumber, bytes: &[u8]) {
        if self.connections.contains_key(&conn) {
            self.outbox
                .entry(conn)
                .or_default()
                .extend_from_slice(bytes);
        }
    }

    fn queue_frame(&mut self, conn: ConnNumber, content: impl FnOnce(&mut BytesMut)) {
        if self.connections.contains_key(&conn) {
            write_frame(self.outbox.entry(conn).or_default(), content);
        }
    }
}

pub(super) fn conn_of_link(link: QuorumLink) -> ConnNumber {
    ConnNumber::try_from(link.0).expect("links are numbered in 32 bits")
}

fn conn_of_client(conn: ConnId) -> ConnNumber {
    ConnNumber::try_from(conn.0).expect("connections are numbered in 32 bits")
}

impl SimServer {
    /// Checks the server after an input, carries out the effects, and schedules the next wake-up.
    pub(super) fn finish_input_handling(&mut self, ctx: &mut SimContext) {
        self.check_volume_after_input(ctx);
        let is_compared = self.is_compared_with_ledger(ctx);
        let Some(process) = &mut self.process else {
            return;
        };
        let epochs = process.disk.epochs();
        let local = self.clock.now_without_bug(ctx.now);
        process.disk.record_committed(process.core.committed_zxid());
        process.disk.wall_ms = local.wall_ms;
        if ctx.plan.disk.snapshots_kept.is_some() {
            let kept_since_ms = process.disk.kept_since_ms();
            self.restore_points
                .expire_until(kept_since_ms.unwrap_or(i64::MAX));
        }
        let mut effects: Vec<_> = process.core.drain_effects().collect();
        for effect in &effects {
            if is_compared && let Effect::Append { zxid, record } = effect {
                let core = &process.core;
                ctx.checker
                    .on_append(ctx.now, self.index, core, *zxid, record, local);
            }
        }
        if let Some(point) = find_sync_from_log(&effects) {
            ctx.checker.record_coverage(point);
        }
        if let Some(injected) = ctx.plan.injected_bug {
            process.distort_effects(injected, self.clock.now(ctx.now), &mut effects);
        }
        if is_compared {
            let core = &process.core;
            ctx.checker
                .check_after_input(ctx.now, self.index, core, epochs, &effects, local);
        }
        for effect in effects {
            if let Effect::Quorum(QuorumEffect::ReceiveSnapshot { .. }) = &effect {
                self.expect_restore_point(ctx);
            }
            if let Effect::Halt(reason) = &effect
                && (matches!(reason, HaltReason::HistoryConflict(_))
                    || ctx.checker.has_arbitrary_files)
            {
                return self.stop_for_operator(ctx, reason.to_string());
            }
            self.apply_effect(ctx, effect);
        }
        self.apply_link_effects(ctx);
        self.flush_outbox(ctx);
        self.begin_storage_jobs(ctx);
        self.schedule_wakeup(ctx);
        if self
            .core()
            .is_some_and(|core| core.pending_before_shutdown() == 0)
        {
            self.finish_shutdown(ctx);
        }
    }

    fn apply_effect(&mut self, ctx: &mut SimContext, effect: Effect) {
        let no = self.index;
        let process = self.process.as_mut().expect("it is up");
        match effect {
            Effect::Accept { conn, response } => {
                ctx.trace_server(no, || {
                    format!("  accepts {} for {}", response.session_id, conn.0)
                });
                process.queue_frame(conn_of_client(conn), |out| response.encode(out));
            }
            Effect::Reply {
                conn,
                header,
                response,
            } => {
                ctx.trace_server(no, || {
                    let (xid, zxid, err) = (header.xid, header.zxid, header.err.name());
                    let shown = TruncatedDebug(&response, 60);
                    format!("  replies to {} {xid:?} {zxid} {err} {shown}", conn.0)
                });
                let last_zxid = process.core.last_zxid();
                if header.zxid.epoch() < process.core.accepted_epoch().unwrap_or_default()
                    && matches!(response, Response::Stat(_) | Response::Multi(_))
                    && header.zxid < last_zxid
                {
                    ctx.checker
                        .record_coverage(CoveragePoint::WriteOutlastedEpoch);
                }
                if header.zxid < last_zxid && response == Response::Empty {
                    let request = (conn_of_client(conn), header.xid);
                    ctx.checker.paused_until.insert(request, last_zxid);
                } else if header.zxid < last_zxid && matches!(response, Response::Encoded(_)) {
                    ctx.checker
                        .record_coverage(CoveragePoint::TxnDuringLongRead);
                } else if process.core.has_long_txn() {
                    ctx.checker
                        .record_coverage(CoveragePoint::ReadDuringLongTxn);
                }
                process.queue_frame(conn_of_client(conn), |out| {
                    header.encode(out);
                    if header.err.is_ok() {
                        response.encode(out);
                    }
                });
            }
            Effect::Notify { conn, notification } => {
                let WatchNotification { zxid, event } = &*notification;
                let (xid, zxid, err) = (Xid::NOTIFICATION, *zxid, ErrorCode::OK);
                ctx.trace_server(no, || {
                    format!(
                        "  notifies {} {zxid} {:?} {}",
                        conn.0, event.event, event.path
                    )
                });
                process.queue_frame(conn_of_client(conn), |out| {
                    ReplyHeader { xid, zxid, err }.encode(out);
                    event.encode(out);
                });
            }
            Effect::AwaitWritten(conn) => {
                ctx.checker.record_coverage(CoveragePoint::OutputAwaited);
                let written = SimEvent::OutputWritten(no, self.incarnation, conn_of_client(conn));
                let delay = ctx.random.exponential_delay(WORK_CHUNK_DURATION);
                ctx.schedule_after(delay, written);
            }
            Effect::Close { conn, reason } => {
                ctx.trace_server(no, || format!("  closes {}: {reason:?}", conn.0));
                self.close_connection(ctx, conn_of_client(conn), true);
            }
            Effect::Append { zxid, ref record } => {
                ctx.trace_server(no, || {
                    let header = TxnHeader::decode(&mut Reader::new(record));
                    let header = header.expect("a transaction has a header");
                    let (session, xid) = (header.session, header.cxid.0);
                    format!("  appends {zxid}: {session} {xid} {}", header.op)
                });
                process.disk.enqueue_effect(effect);
            }
            Effect::Snapshot(ref view) => {
                ctx.trace_server(no, || format!("  snapshot {}", view.zxid));
                process.disk.enqueue_effect(effect);
            }
            Effect::QuotaExceeded(_)
            | Effect::LimitReached { .. }
            | Effect::WatchesTriggered { .. }
            | Effect::SessionsExpired(_)
            | Effect::Audit(_) => {}
            Effect::AbandonBackup => unreachable!("a simulated server sends no backup"),
            Effect::Quorum(effect) => self.apply_quorum_effect(ctx, effect),
            Effect::Halt(reason) => {
                let what = format!("server {} halts: {reason}", self.id);
                ctx.checker.fail_check(ctx.now, "C1", what);
            }
        }
    }

    fn apply_quorum_effect(&mut self, ctx: &mut SimContext, effect: QuorumEffect) {
        let no = self.index;
        let process = self.process.as_mut().expect("it is up");
        match effect {
            QuorumEffect::Vote { to, notification } => {
                process.links.send(to, ElectionMessage::Vote(notification));
            }
            QuorumEffect::Heartbeat {
                to,
                mut heartbeat,
                link,
            } => {
                if let Some((conn, side)) = process.end_of(link) {
                    heartbeat.sent_bytes = ctx.net.sent_bytes(conn, side);
                }
                process
                    .links
                    .send_heartbeat(to, ElectionMessage::Heartbeat(heartbeat));
            }
            QuorumEffect::DisconnectingClients(cause) => {
                ctx.trace_server(no, || format!("  disconnects clients: {cause:?}"));
                ctx.checker.on_clients_disconnected(no, cause);
            }
            QuorumEffect::ResolveHosts { .. } => unreachable!("a simulated server has one name"),
            QuorumEffect::Dial { to, port, attempt } => {
                ctx.trace_server(no, || format!("  dials {to} at {port:?}"));
                let machine = usize::try_from(to.0 - 1).expect("an id of the ensemble");
                let conn = ctx.dial(
                    no.into(),
                    machine,
                    ConnPurpose::Quorum { at: port, attempt },
                );
                process.connections.insert(conn, RemotePeer::Leader);
            }
            QuorumEffect::Send { link, packets } => {
                process.queue_bytes(conn_of_link(link), &packets)
            }
            QuorumEffect::SendSnapshot { link, view } => {
                self.begin_transfer(ctx, conn_of_link(link), view);
            }
            QuorumEffect::PersistHistory(ref history) => {
                ctx.trace_server(no, || format!("  stores {history:?}"));
                process.disk.enqueue_effect(Effect::Quorum(effect));
            }
            QuorumEffect::PersistPresumption(presumes_ours) => {
                ctx.trace_server(no, || format!("  presumes our members: {presumes_ours}"));
                process.disk.enqueue_effect(Effect::Quorum(effect));
            }
            QuorumEffect::AbandonTransfer(link) => {
                ctx.trace_server(no, || format!("  abandons the transfer on link {}", link.0));
                ctx.checker
                    .record_coverage(CoveragePoint::TransferAbandoned);
                self.close_connection(ctx, conn_of_link(link), false);
            }
            QuorumEffect::Close(link) => {
                ctx.trace_server(no, || format!("  closes link {}", link.0));
                self.close_connection(ctx, conn_of_link(link), true);
            }
            QuorumEffect::PersistMembership {
                ref active_config,
                ref proposed,
            } => {
                ctx.trace_server(no, || {
                    let proposed = proposed.as_ref().map(EnsembleConfig::version);
                    let active_config = active_config.version();
                    format!("  membership {active_config} is in force, proposed {proposed:?}")
                });
                if let Some(proposed) = proposed {
                    ctx.checker.members.record_proposed(proposed);
                }
                process.disk.enqueue_effect(Effect::Quorum(effect));
            }
            QuorumEffect::MembershipChanged(known) => {
                let now = self.clock.now(ctx.now).monotonic;
                process.links.set_members(now, known.voters());
                process.members = known;
            }
            QuorumEffect::PersistEpoch(promise) => {
                ctx.trace_server(no, || format!("  promises {promise:?}"));
                process.disk.enqueue_effect(Effect::Quorum(effect));
                let begins_epoch = matches!(promise, EpochUpdate::Accepted(_));
                if begins_epoch && process.role == ServerState::Leading {
                    let is_learner = |&(_, end): &(_, &RemotePeer)| *end == RemotePeer::Learner;
                    let learners = process.connections.iter().filter(is_learner);
                    ctx.maybe_break_links(learners.map(|(&link, _)| link));
                }
            }
            QuorumEffect::TruncateTail(zxid) => {
                ctx.trace_server(no, || format!("  truncates its tail to {zxid}"));
                ctx.checker.record_coverage(CoveragePoint::Trunc);
                process.disk.enqueue_effect(Effect::Quorum(effect));
            }
            QuorumEffect::Truncate { target: zxid, .. } => {
                ctx.trace_server(no, || format!("  truncates to {zxid}"));
                ctx.checker.record_coverage(CoveragePoint::TruncWithReload);
                if process.disk.newest_snapshot > zxid {
                    ctx.checker
                        .record_coverage(CoveragePoint::TruncWithNewerSnapshot);
                }
                process.disk.enqueue_effect(Effect::Quorum(effect));
            }
            QuorumEffect::ReceiveSnapshot { link, zxid, .. } => {
                ctx.trace_server(no, || format!("  receives a snapshot of {zxid}"));
                ctx.checker.record_coverage(CoveragePoint::Snap);
                process.disk.enqueue_effect(Effect::Quorum(effect));
                process.incoming_snapshot = Some(SnapshotReception {
                    link: conn_of_link(link),
                    stage: ReceptionStage::Preparing,
                    advanced_at: ctx.now,
                    is_link_lost: !process.connections.contains_key(&conn_of_link(link)),
                });
            }
            QuorumEffect::ReadLog {
                link, after, to, ..
            } => {
                process.disk.enqueue_log_read(link, after, to);
            }
            QuorumEffect::SendLog { link, after, to } => {
                let (conn, mut packets) = (conn_of_link(link), Vec::new());
                let sent = process.disk.send_log(after, to, &mut packets);
                process.queue_bytes(conn, &packets);
                if let Err(error) = sent {
                    ctx.trace_server(no, || format!("  cannot send its log: {error}"));
                    self.close_connection(ctx, conn, true);
                }
            }
            QuorumEffect::Warn(warning) => {
                ctx.trace_server(no, || format!("  warns: {warning}"));
                if let QuorumWarning::FollowsWithoutVote { .. } = warning {
                    ctx.checker
                        .record_coverage(CoveragePoint::FollowedWithoutVote);
                }
            }
            QuorumEffect::StateChanged(state) => {
                ctx.trace_server(no, || format!("  is {state:?}"));
                process.role = state;
                if state == ServerState::Looking && process.members.proposed().is_some() {
                    ctx.checker
                        .record_coverage(CoveragePoint::ElectionDuringReconfig);
                }
            }
            QuorumEffect::RoleLeft(reason) => {
                ctx.trace_server(no, || format!("  leaves its role: {reason}"));
                ctx.checker.roles_left += 1;
                let state = match reason {
                    LeaveReason::LeaderAbandoned => CoveragePoint::LeaderAbandoned,
                    LeaveReason::QuorumLost => CoveragePoint::LeaderLostQuorum,
                    LeaveReason::FollowerAhead { .. } => CoveragePoint::LeaderFoundFollowerAhead,
                    LeaveReason::SupportLost => CoveragePoint::LeaderLostSupport,
                    LeaveReason::ZxidsExhausted => CoveragePoint::EpochRolledOver,
                    // Only a mixed ensemble with Apache's servers, or an old copy of a disk, leads
                    // to this.
                    LeaveReason::ZxidGap { .. } | LeaveReason::DigestMismatch { .. }
                        if !ctx.checker.is_ledger_closed =>
                    {
                        let what = format!("server {} leaves its role: {reason}", self.id);
                        ctx.checker.fail_check(ctx.now, "C1", what);
                        return;
                    }
                    LeaveReason::DiskStalled
                        if process.core.is_awaiting_snapshot() && process.disk.is_idle() =>
                    {
                        let what = format!("server {} resigns for a transfer", self.id);
                        return ctx.checker.fail_check(ctx.now, "C14", what);
                    }
                    LeaveReason::Reconfigured { .. } if process.role == ServerState::Leading => {
                        CoveragePoint::LeaderLeft
                    }
                    _ => return,
                };
                ctx.checker.record_coverage(state);
            }
        }
    }

    /// Sends the bytes of this iteration. Closes connections whose other side does not read.
    fn flush_outbox(&mut self, ctx: &mut SimContext) {
        let Some(process) = &mut self.process else {
            return;
        };
        let mut stuck = Vec::new();
        let is_free = |conn: &_, _: &mut _| !process.transfers.contains_key(conn);
        for (conn, bytes) in process.outbox.extract_if(.., is_free) {
            let Some(end) = process.connections.get(&conn) else {
                continue;
            };
            if ctx.net.bytes_in_flight(conn, end.side()) > ctx.plan.net.unread_bytes_max {
                stuck.push(conn);
            }
            ctx.send(conn, end.side(), bytes.freeze());
        }
        for conn in stuck {
            ctx.trace_server(self.index, || {
                format!("closes connection {conn}: the other side does not read")
            });
            self.close_connection(ctx, conn, false);
        }
    }

    /// Closes this server's end of a connection. An event will report that to the core.
    pub(super) fn close_connection(
        &mut self,
        ctx: &mut SimContext,
        conn: ConnNumber,
        flush_first: bool,
    ) {
        let Some(process) = &mut self.process else {
            return;
        };
        let Some(&end) = process.connections.get(&conn) else {
            return;
        };
        if let Some(bytes) = process.outbox.remove(&conn)
            && !process.transfers.contains_key(&conn)
        {
            ctx.send(conn, end.side(), bytes.freeze());
        }
        ctx.close(conn, end.side(), flush_first);
        let event = SimEvent::ClosedLocally(self.index, self.incarnation, conn);
        ctx.schedule.add(ctx.now, event);
    }

    /// Handles the end of a connection. `by_peer`: the other side closed it, or the network cut it.
    pub(crate) fn on_disconnected(
        &mut self,
        ctx: &mut SimContext,
        conn: ConnNumber,
        by_peer: bool,
    ) {
        let Some(process) = &mut self.process else {
            return;
        };
        let Some(end) = process.connections.remove(&conn) else {
            return;
        };
        match end {
            RemotePeer::Client => {
                let conn = ConnId(conn.into());
                let by_client = by_peer;
                self.handle_input(ctx, Input::Disconnected { conn, by_client });
            }
            RemotePeer::HandshakingClient => {}
            RemotePeer::Leader | RemotePeer::Learner => {
                if let Some(transfer) = process.transfers.remove(&conn) {
                    self.drop_view(ctx, transfer.view);
                }
                let link = QuorumLink(conn.into());
                self.handle_input(ctx, Input::Quorum(QuorumInput::Closed(link)));
                self.abandon_snapshot(ctx, conn);
            }
            RemotePeer::ElectionOutbound { peer } => self.on_vote_link_ended(ctx, conn, Some(peer)),
            RemotePeer::ElectionInbound { peer } => self.on_vote_link_ended(ctx, conn, peer),
        }
    }

    /// Handles a new connection to one of this server's ports.
    pub(crate) fn on_accepted(
        &mut self,
        ctx: &mut SimContext,
        conn: ConnNumber,
        port: ConnPurpose,
    ) {
        let Some(process) = &mut self.process else {
            return;
        };
        match port {
            ConnPurpose::Client { .. } | ConnPurpose::App { .. } => {
                process
                    .connections
                    .insert(conn, RemotePeer::HandshakingClient);
            }
            ConnPurpose::Quorum { at: port, .. } => {
                process.connections.insert(conn, RemotePeer::Learner);
                let link = QuorumLink(conn.into());
                self.handle_input(ctx, Input::Quorum(QuorumInput::Accepted { link, port }));
            }
            ConnPurpose::Election { .. } => {
                process
                    .connections
                    .insert(conn, RemotePeer::ElectionInbound { peer: None });
            }
        }
    }

    /// Handles the answer to one of this server's dials.
    pub(crate) fn on_connected(
        &mut self,
        ctx: &mut SimContext,
        conn: ConnNumber,
        port: ConnPurpose,
    ) {
        match port {
            ConnPurpose::Client { .. } | ConnPurpose::App { .. } => {
                unreachable!("servers dial no client ports")
            }
            ConnPurpose::Quorum { attempt, .. } => {
                let link = QuorumLink(conn.into());
                self.handle_input(ctx, Input::Quorum(QuorumInput::Dialled { attempt, link }));
            }
            ConnPurpose::Election { to } => self.on_vote_link_dialled(ctx, conn, to),
        }
    }

    /// Handles a dial of this server that was refused or not answered.
    pub(crate) fn on_dial_failed(
        &mut self,
        ctx: &mut SimContext,
        conn: ConnNumber,
        port: ConnPurpose,
    ) {
        let Some(process) = &mut self.process else {
            return;
        };
        if process.connections.remove(&conn).is_none() {
            return;
        }
        match port {
            ConnPurpose::Client { .. } | ConnPurpose::App { .. } => {
                unreachable!("servers dial no client ports")
            }
            ConnPurpose::Quorum { attempt, .. } => {
                self.handle_input(ctx, Input::Quorum(QuorumInput::DialFailed { attempt }));
            }
            ConnPurpose::Election { to } => self.on_vote_link_failed(ctx, to),
        }
    }

    /// Reads the bytes that have arrived on a connection.
    pub(crate) fn on_bytes(&mut self, ctx: &mut SimContext, conn: ConnNumber) {
        let Some(process) = &self.process else {
            return;
        };
        match process.connections.get(&conn) {
            None => {}
            Some(RemotePeer::HandshakingClient) => self.read_client_frames(ctx, conn, false),
            Some(RemotePeer::Client) => self.read_client_frames(ctx, conn, true),
            Some(RemotePeer::Leader | RemotePeer::Learner) => self.read_quorum_packets(ctx, conn),
            Some(RemotePeer::ElectionOutbound { .. } | RemotePeer::ElectionInbound { .. }) => {
                self.read_votes(ctx, conn)
            }
        }
    }

    /// Answers `srvr` as far as a client reads it.
    fn answer_probe(&mut self, ctx: &mut SimContext, conn: ConnNumber) {
        let process = self.process.as_ref().expect("it is up");
        let answer = if process.core.is_serving() {
            "Zookeeper version"
        } else {
            "This ZooKeeper instance is not currently serving requests"
        };
        ctx.send(conn, ConnSide::Acceptor, answer.into());
        self.close_connection(ctx, conn, true);
    }

    fn read_client_frames(&mut self, ctx: &mut SimContext, conn: ConnNumber, has_handshake: bool) {
        let Some(input) = ctx.net.unread_bytes(conn, ConnSide::Acceptor) else {
            return;
        };
        if !has_handshake && input.starts_with(b"srvr") {
            return self.answer_probe(ctx, conn);
        }
        let mut next = || {
            let frame = split_frame(input, FRAME_BYTES_MAX);
            frame.expect("clients of this simulation send well-formed frames")
        };
        let id = ConnId(conn.into());
        if !has_handshake {
            let Some(frame) = next() else {
                return;
            };
            let request = ConnectRequest::decode(&mut Reader::new(&frame));
            let request = request.expect("clients of this simulation send well-formed handshakes");
            let process = self.process.as_mut().expect("it is up");
            process.connections.insert(conn, RemotePeer::Client);
            // The scheduler treats addresses differently from the connections of one address.
            let host = conn.to_le_bytes()[0] % 5;
            let connect = Input::Connect {
                conn: id,
                peer: [10, 0, 1, host].into(),
                subject: None,
                request,
            };
            self.handle_input(ctx, connect);
            return;
        }
        let mut requests = Vec::new();
        while let Some(frame) = next() {
            requests.push(decode_request(&frame));
        }
        if !requests.is_empty() {
            self.handle_input(ctx, Input::Requests { conn: id, requests });
        }
    }

    /// Lets the threads of the storage begin their next jobs.
    pub(super) fn begin_storage_jobs(&mut self, ctx: &mut SimContext) {
        let Some(process) = &mut self.process else {
            return;
        };
        if let Some(takes) = process.disk.begin_snapshot(&mut ctx.random) {
            let (delay, event) = first_snapshot_event(ctx, self.index, self.incarnation, takes);
            ctx.schedule_after(delay, event);
        }
        if let Some(takes) = process.disk.begin_next_job(&mut ctx.random) {
            let stall = process.disk.stalled_until.max(ctx.now).since(ctx.now);
            ctx.schedule_after(
                stall + takes,
                SimEvent::LogDone(self.index, self.incarnation),
            );
            if let Some(done) = process.disk.injected_early_outcome() {
                self.on_disk_outcome(ctx, done);
            }
        }
    }

    pub(crate) fn on_log_job_done(&mut self, ctx: &mut SimContext) {
        let process = self.process.as_mut().expect("it is up");
        match process.disk.finish_current_job() {
            Ok(done) => self.on_disk_outcome(ctx, done),
            Err(_) if ctx.plan.injected_bug == Some(InjectedBug::LogFailureSurvived) => {}
            Err(failure) => self.on_storage_failure(ctx, &failure),
        }
    }

    fn on_disk_outcome(&mut self, ctx: &mut SimContext, done: DiskOutcome) {
        if done.is_ready_for_snapshot {
            return self.on_ready_for_snapshot(ctx);
        }
        let Some(input) = done.input else {
            return self.begin_storage_jobs(ctx);
        };
        match &input {
            Input::Flushed { zxid } => self.on_flushed(ctx, *zxid),
            Input::Quorum(
                QuorumInput::Reloaded(recovered) | QuorumInput::SnapshotAbandoned(recovered),
            ) => {
                let read = done.reloaded.expect("the worker has read a history");
                let is_checked = self.is_history_checked(recovered, self.is_incomplete());
                if is_checked {
                    ctx.checker.on_recovered(ctx.now, self.index, recovered);
                }
                self.check_volume_after_reload(ctx, &read);
                if is_checked && self.is_compared_with_ledger(ctx) {
                    ctx.checker.on_history_reloaded(ctx.now, self.index, &read);
                }
                return self.on_history_reloaded(ctx, input);
            }
            Input::Quorum(QuorumInput::TailTruncated(last)) => {
                if self.is_compared_with_ledger(ctx) {
                    ctx.checker.on_tail_truncated(self.index, *last);
                }
                return self.on_history_reloaded(ctx, input);
            }
            Input::Quorum(QuorumInput::TruncateRefused(_)) => {
                return self.on_history_reloaded(ctx, input);
            }
            Input::Quorum(QuorumInput::LogRead {
                has_diff: false, ..
            }) => {
                ctx.checker.record_coverage(CoveragePoint::DiffNotInLog);
            }
            _ => {}
        }
        self.handle_input(ctx, input);
    }

    fn on_flushed(&mut self, ctx: &mut SimContext, zxid: Zxid) {
        let process = self.process.as_mut().expect("it is up");
        ctx.checker.on_flushed(self.index, zxid);
        if process.log_idle_check_at.is_none() {
            ctx.schedule_after(
                FLUSHED_MARK_SYNC_DELAY,
                SimEvent::LogIdle(self.index, self.incarnation),
            );
        }
        process.log_idle_check_at = Some(ctx.now + FLUSHED_MARK_SYNC_DELAY);
    }

    pub(crate) fn on_snapshot_done(&mut self, ctx: &mut SimContext) {
        let process = self.process.as_mut().expect("it is up");
        let view = process.disk.current_view();
        match process.disk.finish_snapshot() {
            Ok((zxid, None)) => {
                self.drop_view(ctx, view);
                self.handle_input(ctx, Input::SnapshotSkipped { zxid });
            }
            Ok((zxid, Some(bytes))) => {
                self.drop_view(ctx, view);
                ctx.checker.record_coverage(CoveragePoint::SnapshotWritten);
                self.expect_restore_point(ctx);
                self.handle_input(ctx, Input::SnapshotWritten { zxid, bytes });
            }
            Err(failure) => self.on_storage_failure(ctx, &failure),
        }
    }

    pub(crate) fn on_log_idle(&mut self, ctx: &mut SimContext) {
        let process = self.process.as_mut().expect("it is up");
        let at = process.log_idle_check_at.take().expect("it was scheduled");
        if at > ctx.now {
            process.log_idle_check_at = Some(at);
            ctx.schedule
                .add(at, SimEvent::LogIdle(self.index, self.incarnation));
        } else if process.disk.needs_flushed_mark_sync() {
            process.disk.enqueue_job(StorageJob::SyncFlushedMark);
            self.begin_storage_jobs(ctx);
        }
    }

    pub(crate) fn on_core_tick(&mut self, ctx: &mut SimContext) {
        let process = self.process.as_mut().expect("it is up");
        if !take_due_wakeup(&mut process.core_tick_at, ctx.now) {
            return;
        }
        let now = self.clock.now(ctx.now).monotonic;
        let process = self.process.as_ref().expect("it is up");
        if process.core.next_deadline().is_some_and(|at| at <= now) {
            self.handle_input(ctx, Input::Tick);
        } else {
            self.schedule_wakeup(ctx);
        }
    }

    /// Schedules a wake-up for the next deadline.
    pub(super) fn schedule_wakeup(&mut self, ctx: &mut SimContext) {
        let Some(process) = &mut self.process else {
            return;
        };
        // The server handles other inputs between two chunks. Slow turns can overload it, so
        // they end with the faults.
        let is_slow = !ctx.is_healed && (process.core.has_long_txn() || ctx.random.chance(300));
        let soonest = if is_slow {
            ctx.now + WORK_CHUNK_DURATION
        } else {
            ctx.now
        };
        let deadline = process.core.next_deadline();
        let core_at = deadline.map(|at| self.clock.virtual_time_of(at).max(soonest));
        if let Some(at) = wakeup_to_schedule(core_at, process.core_tick_at) {
            let at = at.max(ctx.now);
            process.core_tick_at = Some(at);
            ctx.schedule
                .add(at, SimEvent::CoreTick(self.index, self.incarnation));
        }
        let deadline = process.links.next_deadline();
        let links_at = deadline.map(|at| self.clock.virtual_time_of(at));
        if let Some(at) = wakeup_to_schedule(links_at, process.links_tick_at) {
            let at = at.max(ctx.now);
            process.links_tick_at = Some(at);
            ctx.schedule
                .add(at, SimEvent::LinksTick(self.index, self.incarnation));
        }
    }

    /// Schedules all wake-ups again. After a change of the clock, the scheduled ones may be too
    /// late.
    pub(crate) fn reschedule_wakeups(&mut self, ctx: &mut SimContext) {
        if let Some(process) = &mut self.process {
            process.core_tick_at = None;
            process.links_tick_at = None;
        }
        self.schedule_wakeup(ctx);
    }
}

/// Whether the effects send a learner the log, after DIFF or after TRUNC.
fn find_sync_from_log(effects: &[Effect]) -> Option<CoveragePoint> {
    effects.array_windows().find_map(|pair| {
        let [
            Effect::Quorum(QuorumEffect::Send { packets, .. }),
            Effect::Quorum(QuorumEffect::SendLog { .. }),
        ] = pair
        else {
            return None;
        };
        match split_packet(&mut BytesMut::from(&packets[..]), packets.len()) {
            Ok(Some(FromLeader::Trunc { .. })) => Some(CoveragePoint::TruncFromLog),
            _ => Some(CoveragePoint::DiffFromLog),
        }
    })
}

fn decode_request(frame: &Bytes) -> IncomingRequest {
    let mut reader = Reader::new(frame);
    let header = RequestHeader::decode(&mut reader);
    let header = header.expect("clients of this simulation send well-formed requests");
    let request = Request::decode(header.op, &mut reader, MULTI_OPS_MAX);
    IncomingRequest {
        header,
        request,
        prepared: None,
    }
}

/// Describes an input in one line.
pub(super) fn describe_input(input: &Input) -> String {
    match input {
        Input::Connect { conn, request, .. } => {
            let (session, seen) = (request.session_id, request.last_zxid_seen);
            format!("connect {}: session {session}, seen {seen}", conn.0)
        }
        Input::Requests { conn, requests } => {
            let requests = requests.iter().map(|request| {
                let xid = request.header.xid.0;
                format!("{xid} {}", TruncatedDebug(&request.request, 70))
            });
            format!(
                "requests {}: {}",
                conn.0,
                requests.collect::<Vec<_>>().join("; ")
            )
        }
        Input::Disconnected { conn, .. } => format!("disconnected {}", conn.0),
        Input::Flushed { zxid } => format!("flushed {zxid}"),
        Input::SnapshotWritten { zxid, .. } => format!("snapshot written {zxid}"),
        Input::SnapshotSkipped { zxid } => format!("snapshot skipped {zxid}"),
        Input::Written(_)
        | Input::AuditLogBehind(_)
        | Input::MemorySampled(_)
        | Input::MemoryResized(_)
        | Input::SnapshotProgress { .. }
        | Input::HostsResolved(_) => {
            format!("{input:?}")
        }
        Input::Heartbeat {
            from, heartbeat, ..
        } => {
            let (leader, stance) = (heartbeat.leader.map(|id| id.0), heartbeat.stance);
            format!("heartbeat of {from}: leader {leader:?}, {stance:?}")
        }
        Input::Tick => "tick".into(),
        Input::BeginShutdown => "retire".into(),
        Input::Quorum(QuorumInput::Reloaded(recovered)) => {
            format!("reloaded {}", recovered.last_zxid)
        }
        Input::Quorum(input) => TruncatedDebug(input, 160).to_string(),
    }
}
