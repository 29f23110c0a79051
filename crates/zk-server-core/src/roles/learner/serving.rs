//! The learner serves clients. It forwards their writes and syncs to the leader.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{BufMut as _, BytesMut};
use zk_proto::quorum::{FromLeader, FromLearner};
use zk_proto::{OpCode, Request, SessionId, Xid, Zxid};

use super::observers::ObserverMaster;
use super::proposals::{CommittedTxn, PacketOutcome, PendingProposals};
use super::{LearnerRole, MasterLink};
use crate::history::unapplied_txn::UnappliedTxn;
use crate::replica::{AppliedTxn, Replica};
use crate::roles::context::RoleContext;
use crate::roles::member_state::RoleResult;
use crate::roles::sync::{ConfirmationRequest, UNSOLICITED_PING_ZXID};
use crate::session::ConnSlot;
use crate::session::request_kind::RequestKind;
use crate::session::tracker::SessionOwner;
use crate::{ConnId, LearnerStatus, LeaveReason, QuorumLink};

/// A learner after UPTODATE.
#[derive(Debug)]
pub(crate) struct ServingPhase {
    pub(super) role: LearnerRole,
    pub(super) uplink: MasterLink,
    /// Whether the leader accepts extensions, and reports of clients that have disconnected.
    pub(super) has_extensions: bool,
    proposals: PendingProposals,
    /// The first transaction after which this server's digest differs from the leader's.
    /// [`finish_packet_batch`](Self::finish_packet_batch) handles it.
    digest_mismatch_at: Option<Zxid>,
    /// Sessions whose clients sent something since the last ping, with their timeouts in ms. A
    /// negative value is the disconnect timeout of a client that has disconnected.
    pub(super) touched_sessions: BTreeMap<SessionId, i32>,
    /// The requests for a confirmation that the leader has not answered yet.
    confirmations: VecDeque<ConfirmationRequest>,
    /// Syncs that the leader has not answered yet.
    pub(super) syncs: VecDeque<PendingSync>,
    /// The REVALIDATEs that the leader has not answered, in the order in which they were sent.
    revalidations: VecDeque<Revalidation>,
    /// The observers connected to this follower. `None` unless it accepts observers.
    pub(super) observers: Option<ObserverMaster>,
}

#[derive(Debug)]
pub(super) enum PendingSync {
    /// A client of this server sent the sync.
    Client {
        session: SessionId,
        xid: Xid,
        path: String,
    },
    /// This server sent the sync. After the answer, the client of this session may continue.
    SessionResume(SessionId),
    /// The handshake of a client that has to authenticate before its resume.
    DeferredResume(ConnId),
    /// This server sent the sync, because it has returned to the same epoch with its clients.
    EarlierWrites,
    /// An observer that is connected to this server sent the sync.
    Observer(QuorumLink),
}

/// A REVALIDATE for a client that reconnected. The leader answers whether its session is open.
#[derive(Debug)]
pub(super) struct Revalidation {
    pub(super) session: SessionId,
    /// The server that the client is connected to now.
    pub(super) new_owner: SessionOwner,
    /// The observer that the client was connected to before.
    pub(super) old_observer: Option<QuorumLink>,
}

impl ServingPhase {
    pub(super) fn begin(
        ctx: &mut RoleContext<'_>,
        role: LearnerRole,
        uplink: MasterLink,
        has_extensions: bool,
        proposals: PendingProposals,
    ) -> Self {
        let settings = &ctx.member.settings;
        let accepts_observers = settings.has_observer_masters && !role.is_observer;
        let mut serving = Self {
            role,
            uplink,
            has_extensions,
            proposals,
            digest_mismatch_at: None,
            touched_sessions: BTreeMap::new(),
            confirmations: VecDeque::new(),
            syncs: VecDeque::new(),
            revalidations: VecDeque::new(),
            observers: accepts_observers.then(|| ObserverMaster::new(ctx)),
        };
        let change = ctx.replica.leader_change;
        if change.is_some_and(|change| change.epoch == ctx.member.current_epoch) {
            serving.send_sync(ctx.replica, SessionId(0), PendingSync::EarlierWrites);
        }
        serving
    }

    pub(super) const fn link(&self) -> QuorumLink {
        self.uplink.link
    }

    pub(super) fn outstanding_proposals(&self) -> usize {
        self.proposals.len()
    }

    pub(super) fn observers(&self) -> impl Iterator<Item = LearnerStatus> + '_ {
        self.observers.iter().flat_map(ObserverMaster::statuses)
    }

    pub(super) fn next_deadline(&self) -> Option<Duration> {
        self.observers.as_ref().map(ObserverMaster::next_deadline)
    }

    pub(super) fn on_tick(&mut self, ctx: &mut RoleContext<'_>) {
        if let Some(observers) = &mut self.observers {
            observers.on_tick(ctx);
        }
    }

    /// Reports the active sessions, and requests a confirmation of that. Apache's leader confirms
    /// nothing, so its learners keep their clients for as long as their role.
    pub(in crate::roles) fn request_confirmation(
        &mut self,
        ctx: &mut RoleContext<'_>,
        request: ConfirmationRequest,
    ) {
        self.send_touched_sessions(ctx, UNSOLICITED_PING_ZXID);
        if self.has_extensions {
            self.confirmations.push_back(request);
            self.uplink.send(ctx.replica, &FromLearner::Confirm);
        } else {
            ctx.member.confirmed_at = ctx.now.monotonic;
        }
    }

    fn on_confirmed(&mut self, ctx: &mut RoleContext<'_>) -> RoleResult {
        match (self.confirmations.pop_front(), &mut self.observers) {
            (Some(ConfirmationRequest::Own(time)), _) => ctx.member.confirmed_at = time,
            (Some(ConfirmationRequest::Learner(link)), Some(observers)) => {
                observers.send_answer(ctx, link, &FromLeader::Confirmed);
            }
            _ => return Err(LeaveReason::UnexpectedPacket),
        }
        Ok(())
    }

    /// Whether the leader may still commit writes that this server forwarded on its previous link.
    pub(in crate::roles) fn awaits_earlier_writes(&self) -> bool {
        matches!(self.syncs.front(), Some(PendingSync::EarlierWrites))
    }

    /// Reports to the leader which clients sent something. This answers the ping with this zxid,
    /// unless the zxid is [`UNSOLICITED_PING_ZXID`].
    pub(super) fn send_touched_sessions(&mut self, ctx: &mut RoleContext<'_>, zxid: Zxid) {
        let touched: Vec<_> = core::mem::take(&mut self.touched_sessions)
            .into_iter()
            .collect();
        if zxid != UNSOLICITED_PING_ZXID || !touched.is_empty() {
            self.uplink
                .send(ctx.replica, &FromLearner::Ping { zxid, touched });
        }
    }

    pub(super) fn on_packet(
        &mut self,
        ctx: &mut RoleContext<'_>,
        packet: FromLeader,
    ) -> RoleResult {
        let is_observer = self.role.is_observer;
        match self.proposals.on_packet(ctx, packet, is_observer)? {
            PacketOutcome::NothingCommitted => {}
            PacketOutcome::Committed(committed) => {
                let zxid = committed.txn.header.zxid;
                let result = self.on_committed(ctx, committed);
                // Log the proposals even if the role ends: this server may be the next leader.
                self.proposals.log_deferred(ctx, zxid, is_observer)?;
                return result;
            }
            PacketOutcome::Unhandled(FromLeader::Ping { zxid, ensemble }) => {
                ctx.member.adopt_proofs(ensemble);
                ctx.member.store_presumption(ctx.replica, ensemble);
                self.send_touched_sessions(ctx, zxid);
            }
            PacketOutcome::Unhandled(FromLeader::Revalidated { session, valid }) => {
                self.on_revalidated(ctx, session, valid);
            }
            PacketOutcome::Unhandled(FromLeader::Confirmed) => return self.on_confirmed(ctx),
            PacketOutcome::Unhandled(FromLeader::Sync) => return self.on_sync(ctx),
            PacketOutcome::Unhandled(_) => return Err(LeaveReason::UnexpectedPacket),
        }
        Ok(())
    }

    fn on_committed(&mut self, ctx: &mut RoleContext<'_>, committed: CommittedTxn) -> RoleResult {
        let config = committed.config();
        let CommittedTxn { txn, leader } = committed;
        let Some(leader) = leader else {
            if let Some(observers) = &mut self.observers {
                observers.on_committed(&txn);
            }
            self.apply(ctx, txn);
            return Ok(());
        };
        self.apply(ctx, txn.clone());
        if let Some(observers) = &mut self.observers {
            observers.send_inform_and_activate(ctx, &txn, leader);
        }
        self.role.activate_config(ctx, config, leader)
    }

    fn apply(&mut self, ctx: &mut RoleContext<'_>, txn: UnappliedTxn) {
        if let Some(completed) = ctx.replica.apply(txn) {
            self.on_applied(ctx.replica, &completed);
        }
    }

    /// Handles the end of a transaction. If its digest differs from the leader's,
    /// [`finish_packet_batch`](Self::finish_packet_batch) handles that.
    pub(super) fn on_applied(&mut self, replica: &mut Replica, completed: &AppliedTxn) {
        if !completed.has_expected_result {
            replica.counters.digest_mismatches += 1;
            let zxid = completed.committed.header.zxid;
            self.digest_mismatch_at.get_or_insert(zxid);
        }
        replica.snapshot_if_due();
    }

    fn on_revalidated(&mut self, ctx: &mut RoleContext<'_>, session: SessionId, valid: bool) {
        let asked = &mut self.revalidations;
        let is_it = |asked: &Revalidation| asked.session == session;
        let Some(asked) = asked.iter().position(is_it).and_then(|at| asked.remove(at)) else {
            // This observer did not send a question for this session. Its follower reports that the
            // client has connected to another server, and refuses the client's requests from here.
            // So a client that still waits for a sync must not continue here.
            ctx.replica.close_old_connection(session);
            ctx.replica.close_pending_handshake(session);
            return;
        };
        let is_newest = !self.revalidations.iter().any(is_it);
        if let Some(observers) = &mut self.observers {
            observers.on_revalidated(ctx, &asked, valid, is_newest);
        }
        let waits_for_sync = self.role.is_observer && valid;
        if asked.new_owner == SessionOwner::ThisServer && is_newest && !waits_for_sync {
            ctx.replica.resume_session(session, valid);
        }
    }

    /// Handles the leader's answer to the oldest sync.
    fn on_sync(&mut self, ctx: &mut RoleContext<'_>) -> RoleResult {
        match (self.syncs.pop_front(), &mut self.observers) {
            (Some(PendingSync::Client { session, xid, path }), _) => {
                ctx.replica.answer_sync(session, xid, path);
            }
            (Some(PendingSync::SessionResume(session)), _) => {
                let is_it =
                    |sync: &_| matches!(sync, PendingSync::SessionResume(id) if *id == session);
                if !self.syncs.iter().any(is_it) {
                    ctx.replica.resume_session(session, true);
                }
            }
            (Some(PendingSync::DeferredResume(conn)), _) => ctx.replica.await_login(conn),
            (Some(PendingSync::EarlierWrites), _) => {}
            (Some(PendingSync::Observer(link)), Some(observers)) => {
                observers.send_answer(ctx, link, &FromLeader::Sync);
            }
            _ => return Err(LeaveReason::UnexpectedPacket),
        }
        Ok(())
    }

    /// Continues after the last packet of an input: sends committed transactions to the observers,
    /// and checks the digests.
    pub(super) fn finish_packet_batch(&mut self, ctx: &mut RoleContext<'_>) -> RoleResult {
        if let Some(observers) = &mut self.observers {
            observers.update_observers(ctx);
        }
        match self.digest_mismatch_at.take() {
            Some(zxid) => ctx.member.on_digest_mismatch(self.role.leader, zxid),
            None => Ok(()),
        }
    }

    /// Continues after more transactions were written to the disk: acknowledges proposals.
    pub(super) fn on_flushed(&mut self, ctx: &mut RoleContext<'_>) {
        self.proposals.send_acks(ctx, &mut self.uplink);
    }

    /// Closes the links of the observers. Returns the transactions that are logged and not applied.
    pub(super) fn leave_role(self, replica: &mut Replica) -> VecDeque<UnappliedTxn> {
        if let Some(observers) = self.observers {
            observers.close_links(replica);
        }
        self.proposals.into_unapplied()
    }
}

/// Inputs from clients of this server.
impl ServingPhase {
    /// Requests a session from the leader, for a new client or for a local session that must become
    /// global.
    pub(crate) fn create_session(
        &mut self,
        replica: &mut Replica,
        session: SessionId,
        timeout_ms: i32,
    ) {
        let mut content = BytesMut::with_capacity(4);
        content.put_i32(timeout_ms);
        let packet = FromLearner::Request {
            session,
            xid: Xid(0),
            op: OpCode::CREATE_SESSION,
            content: content.freeze(),
            who: Vec::new(),
        };
        self.uplink.send(replica, &packet);
    }

    /// Sends REVALIDATE for a client that reconnected. The leader answers whether its session is
    /// open.
    ///
    /// The client may have sent requests to another server before, and they may still be in
    /// progress. Their xids can be the same as those of its next requests. So the client must wait
    /// until this server has received the earlier transactions. A follower has received them when
    /// the leader's answer arrives. An observer receives transactions only after their commit, so
    /// it also sends a sync and waits for its answer. If the client reconnects once more, it waits
    /// for the answers to the later questions.
    pub(crate) fn revalidate(
        &mut self,
        replica: &mut Replica,
        session: SessionId,
        timeout_ms: i32,
    ) {
        self.on_session_moved(session, SessionOwner::ThisServer);
        let packet = FromLearner::Revalidate {
            session,
            timeout_ms,
        };
        self.uplink.send(replica, &packet);
        if self.role.is_observer {
            self.send_sync(replica, session, PendingSync::SessionResume(session));
        }
    }

    pub(crate) fn on_deferred_resume(&mut self, replica: &mut Replica, conn: ConnId) {
        self.send_sync(replica, SessionId(0), PendingSync::DeferredResume(conn));
    }

    /// Sends a sync that no client has requested.
    fn send_sync(&mut self, replica: &mut Replica, session: SessionId, pending: PendingSync) {
        self.syncs.push_back(pending);
        let sync = Request::Sync {
            path: String::new(),
        };
        let packet = FromLearner::Request {
            session,
            xid: Xid(0),
            op: sync.op(),
            content: self.uplink.buffer.encode(|out| sync.encode(out)),
            who: Vec::new(),
        };
        self.uplink.send(replica, &packet);
    }

    pub(super) fn on_session_moved(&mut self, session: SessionId, new_owner: SessionOwner) {
        let observers = self.observers.as_mut();
        let old_observer =
            observers.and_then(|observers| observers.set_session_owner(session, new_owner));
        let revalidation = Revalidation {
            session,
            new_owner,
            old_observer,
        };
        self.revalidations.push_back(revalidation);
    }

    /// Notes that a client has sent something.
    pub(crate) fn touch_session(&mut self, session: SessionId, timeout_ms: i32) {
        self.touched_sessions.insert(session, timeout_ms);
    }

    /// Whether the leader accepts extensions, and reports of clients that have disconnected.
    pub(crate) const fn has_extensions(&self) -> bool {
        self.has_extensions
    }

    /// Reports to the leader at once that a client has disconnected. Its session ends after
    /// `timeout_ms`.
    pub(crate) fn report_disconnect(
        &mut self,
        ctx: &mut RoleContext<'_>,
        session: SessionId,
        timeout_ms: i32,
    ) {
        self.touched_sessions.insert(session, -timeout_ms);
        self.send_touched_sessions(ctx, UNSOLICITED_PING_ZXID);
    }

    /// Forwards a client's request to the leader.
    pub(crate) fn forward_request(
        &mut self,
        ctx: &mut RoleContext<'_>,
        slot: ConnSlot,
        xid: Xid,
        request: Request,
    ) {
        let replica = &mut *ctx.replica;
        let session = replica.conns.get(slot).session;
        if self
            .observers
            .as_ref()
            .is_some_and(|observers| observers.is_late_xid(session, xid))
        {
            return replica.close_old_connection(session);
        }
        let kind = RequestKind::of(&request);
        if let Some((session, timeout_ms)) = replica.upgrade_session_if_needed(slot, kind) {
            self.create_session(replica, session, timeout_ms);
        }
        let last_deferred = self.proposals.last_deferred();
        let last_received = last_deferred.unwrap_or(ctx.member.appended_zxid);
        replica.record_submitted(slot, xid, last_received, &request);
        let conn = replica.conns.get(slot);
        let content = self.uplink.buffer.encode(|out| request.encode(out));
        let packet = FromLearner::Request {
            session,
            xid,
            op: request.op(),
            content,
            who: conn.identities.ids().to_vec(),
        };
        if let Request::Sync { path } | Request::QuorumSync { path } = &request {
            let path = path.clone();
            let sync = PendingSync::Client { session, xid, path };
            self.syncs.push_back(sync);
        }
        replica.keep_submitted_request(slot, request);
        self.uplink.send(replica, &packet);
    }
}
