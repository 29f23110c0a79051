//! Observers that are connected to a follower, so that the leader has fewer learners
//! (`ObserverMaster`, 3.9.5).
//!
//! The follower sends each observer the committed history, and then each transaction that is
//! committed. It forwards the requests of the observers' clients to the leader, as if the clients
//! were its own. The leader's answers arrive in the order of the requests, so the follower knows
//! which observer waits for each.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::RangeInclusive;
use core::time::Duration;

use bytes::{Bytes, BytesMut};
use zk_proto::quorum::{FromLeader, FromLearner, PROTOCOL_VERSION, put_inform};
use zk_proto::{OpCode, Record as _, Request, ServerId, SessionId, Txn, Xid, Zxid};

use super::serving::{PendingSync, Revalidation, ServingPhase};
use crate::history::unapplied_txn::UnappliedTxn;
use crate::replica::Replica;
use crate::roles::context::RoleContext;
use crate::roles::sync::{
    ConfirmationRequest, LearnerHandler as Observer, LearnerStage, SyncSource,
    UNSOLICITED_PING_ZXID, drop_learner, push_effect, send_packets,
};
use crate::session::tracker::SessionOwner;
use crate::{LearnerDropReason, LearnerPort, LearnerStatus, QuorumEffect, QuorumInput, QuorumLink};

/// The state of a follower's observers while the follower serves.
#[derive(Debug)]
pub(super) struct ObserverMaster {
    epoch: u32,
    links: BTreeMap<QuorumLink, Observer>,
    /// The newest link of each observer that keeps its clients. It may be closed.
    last_links: BTreeMap<ServerId, QuorumLink>,
    /// INFORM packets of transactions that are committed and not sent yet.
    unsent_informs: BytesMut,
    /// When the follower next sends pings and closes silent links.
    next_ping_at: Duration,
    /// The observer that each session's client is connected to, or this server if the client has
    /// moved here. The leader sees all of them as sessions of this follower, so it does not notice
    /// when a client moves.
    session_owners: BTreeMap<SessionId, SessionOwner>,
    /// The sessions in `session_owners` whose createSession this server has forwarded. They are no
    /// longer local, even before that transaction is committed.
    created_sessions: BTreeSet<SessionId>,
    /// The range of xids that this server refuses in each session, until its client moves again.
    late_xids: BTreeMap<SessionId, RangeInclusive<i32>>,
}

impl ObserverMaster {
    pub(super) fn new(ctx: &RoleContext<'_>) -> Self {
        Self {
            epoch: ctx.member.current_epoch,
            links: BTreeMap::new(),
            last_links: BTreeMap::new(),
            unsent_informs: BytesMut::new(),
            next_ping_at: ctx.now.monotonic + ctx.member.settings.tick / 2,
            session_owners: BTreeMap::new(),
            created_sessions: BTreeSet::new(),
            late_xids: BTreeMap::new(),
        }
    }

    pub(super) const fn next_deadline(&self) -> Duration {
        self.next_ping_at
    }

    pub(super) fn statuses(&self) -> impl Iterator<Item = LearnerStatus> + '_ {
        self.links
            .iter()
            .filter_map(|(&link, observer)| observer.status(link))
    }

    pub(super) fn has_apache_observer(&self) -> bool {
        self.links.values().any(Observer::is_apache)
    }

    /// Adds a committed transaction to the next INFORM packets.
    pub(super) fn on_committed(&mut self, txn: &UnappliedTxn) {
        if matches!(txn.txn, Txn::CloseSession { .. }) {
            self.forget_session(txn.header.session);
        }
        if !self.links.is_empty() {
            put_inform(&mut self.unsent_informs, txn.header.zxid, &txn.record);
        }
    }

    /// Sends the transactions that were committed since the last call to all observers. Also
    /// synchronizes observers that wait for it. An observer that has more transactions than this
    /// server received them from another server. It waits until they are committed here.
    pub(super) fn update_observers(&mut self, ctx: &mut RoleContext<'_>) {
        self.send_informs(ctx.replica);
        let (epoch, last) = (self.epoch, ctx.replica.tree.last_zxid());
        for (&link, observer) in &mut self.links {
            let peer = observer.last_zxid;
            // A zxid with counter 0 stands for the history with which the leader began its epoch.
            let is_had = peer <= last || peer.epoch() < epoch || peer.counter() == 0;
            if observer.stage == LearnerStage::EpochAcked && is_had {
                let source = SyncSource {
                    epoch,
                    sequencer: None,
                };
                source.sync_learner(ctx, observer, link);
            }
        }
    }

    fn send_informs(&mut self, replica: &mut Replica) {
        let informs = self.unsent_informs.split().freeze();
        if !informs.is_empty() {
            self.send_to_all(replica, &informs);
        }
    }

    fn send_to_all(&mut self, replica: &mut Replica, packets: &Bytes) {
        for (&link, observer) in &mut self.links {
            if observer.receives_broadcast()
                && let Some(packets) = observer.buffer_during_log_read(packets.clone())
            {
                send_packets(replica, link, packets);
            }
        }
    }

    /// Sends a committed reconfig to the observers. Observers that are synchronized later receive
    /// it as part of the history, so they must not receive this packet.
    pub(super) fn send_inform_and_activate(
        &mut self,
        ctx: &mut RoleContext<'_>,
        txn: &UnappliedTxn,
        leader: ServerId,
    ) {
        self.send_informs(ctx.replica);
        let packet = FromLeader::InformAndActivate {
            zxid: txn.header.zxid,
            leader,
            record: txn.record.clone(),
        };
        self.send_to_all(ctx.replica, &packet.to_bytes());
        self.update_observers(ctx);
    }

    /// Sends an answer to an observer, after all transactions that were committed before.
    pub(super) fn send_answer(
        &mut self,
        ctx: &mut RoleContext<'_>,
        link: QuorumLink,
        packet: &FromLeader,
    ) {
        self.update_observers(ctx);
        if self.links.contains_key(&link) {
            send_packets(ctx.replica, link, packet.to_bytes());
        }
    }

    /// Notes that a session's client is connected to `to` now. Returns the observer that the client
    /// has left, if any.
    pub(super) fn set_session_owner(
        &mut self,
        session: SessionId,
        to: SessionOwner,
    ) -> Option<QuorumLink> {
        self.late_xids.remove(&session);
        match self.session_owners.insert(session, to)? {
            SessionOwner::Learner(link) if to != SessionOwner::Learner(link) => Some(link),
            SessionOwner::Learner(_) | SessionOwner::ThisServer => None,
        }
    }

    /// Passes the sessions of an observer from its previous link to `link`. Closes the previous
    /// link, so that no write arrives there which the observer repeats.
    fn replace_link(&mut self, replica: &mut Replica, server: ServerId, link: QuorumLink) {
        let Some(previous) = self.last_links.insert(server, link) else {
            return;
        };
        if self.links.remove(&previous).is_some() {
            drop_learner(
                replica,
                previous,
                Some(server),
                LearnerDropReason::Reconnected,
            );
        }
        for owner in self.session_owners.values_mut() {
            if *owner == SessionOwner::Learner(previous) {
                *owner = SessionOwner::Learner(link);
            }
        }
    }

    fn forget_session(&mut self, session: SessionId) {
        self.session_owners.remove(&session);
        self.created_sessions.remove(&session);
        self.late_xids.remove(&session);
    }

    fn record_late_xid(&mut self, session: SessionId, Xid(xid): Xid) {
        let xids = self.late_xids.entry(session).or_insert(xid..=xid);
        *xids = xid.min(*xids.start())..=xid.max(*xids.end());
    }

    /// Whether the xid is in the range of refused late requests. Some clients restart their xids on
    /// each connection. The refusal could then answer a new request, so the follower refuses that
    /// request too.
    pub(super) fn is_late_xid(&self, session: SessionId, Xid(xid): Xid) -> bool {
        self.late_xids
            .get(&session)
            .is_some_and(|xids| xids.contains(&xid))
    }

    /// Whether the client of a session has left the observer at `link`. A local session never
    /// leaves its observer, even if a handshake for it has reached another server.
    fn has_session_moved(&self, replica: &Replica, session: SessionId, link: QuorumLink) -> bool {
        let is_elsewhere = |owner: &SessionOwner| *owner != SessionOwner::Learner(link);
        self.session_owners.get(&session).is_some_and(is_elsewhere)
            && (self.created_sessions.contains(&session) || replica.sessions.is_global(session))
    }

    /// Passes on the leader's answer whether a session is open. The observer that the client has
    /// left receives it too. Our observers then close the client's old connection. Apache's ignore
    /// the packet. `is_newest` is set if no later REVALIDATE for the session waits for an answer.
    pub(super) fn on_revalidated(
        &mut self,
        ctx: &mut RoleContext<'_>,
        asked: &Revalidation,
        valid: bool,
        is_newest: bool,
    ) {
        let session = asked.session;
        let packet = FromLeader::Revalidated { session, valid };
        if let SessionOwner::Learner(link) = asked.new_owner {
            self.send_answer(ctx, link, &packet);
        }
        if valid && let Some(left) = asked.old_observer {
            self.send_answer(ctx, left, &packet);
        }
        // The owner differs if an observer has upgraded the session since this REVALIDATE.
        if !valid && is_newest && self.session_owners.get(&session) == Some(&asked.new_owner) {
            self.forget_session(session);
        }
    }

    /// Sends pings and closes the links of observers that no longer answer.
    pub(super) fn on_tick(&mut self, ctx: &mut RoleContext<'_>) {
        let now = ctx.now.monotonic;
        if now < self.next_ping_at {
            return;
        }
        self.next_ping_at = now + ctx.member.settings.tick / 2;
        let zxid = ctx.replica.tree.last_zxid();
        let ping = ctx.member.encode_ping(zxid);
        self.links.retain(|&link, observer| {
            if let Err(reason) = observer.check_timeouts(ctx.member, ctx.now) {
                drop_learner(ctx.replica, link, observer.server, reason);
                return false;
            }
            if observer.stage == LearnerStage::Active {
                send_packets(ctx.replica, link, ping.clone());
            }
            true
        });
    }

    pub(super) fn close_links(self, replica: &mut Replica) {
        for link in self.links.into_keys() {
            push_effect(replica, QuorumEffect::Close(link));
        }
    }
}

/// Events of links that observers have opened. Events of other links are ignored.
impl ServingPhase {
    pub(super) fn on_observer_input(&mut self, ctx: &mut RoleContext<'_>, input: QuorumInput) {
        match input {
            QuorumInput::Accepted { link, port } => match &mut self.observers {
                Some(observers) if port == LearnerPort::Observers => {
                    observers
                        .links
                        .insert(link, Observer::new(ctx.member, ctx.now));
                }
                _ => ctx.push_effect(QuorumEffect::Close(link)),
            },
            QuorumInput::FromLearner { link, packets } => {
                for packet in packets {
                    self.on_observer_packet(ctx, link, packet);
                }
            }
            QuorumInput::TransferProgress(link) => {
                if let Some(observer) = self.observer(link) {
                    observer.on_snapshot_progress(ctx.member, ctx.now);
                }
            }
            QuorumInput::LogRead {
                link,
                has_diff,
                common,
            } => {
                let epoch = ctx.member.current_epoch;
                if let Some(observer) = self.observer(link) {
                    let source = SyncSource {
                        epoch,
                        sequencer: None,
                    };
                    source.on_log_read(ctx, observer, link, has_diff, common);
                }
            }
            QuorumInput::Closed(link) => self.forget_observer(link),
            _ => {}
        }
    }

    fn observer(&mut self, link: QuorumLink) -> Option<&mut Observer> {
        self.observers.as_mut()?.links.get_mut(&link)
    }

    fn forget_observer(&mut self, link: QuorumLink) {
        if let Some(observers) = &mut self.observers {
            observers.links.remove(&link);
        }
    }

    fn close_observer(
        &mut self,
        ctx: &mut RoleContext<'_>,
        link: QuorumLink,
        reason: LearnerDropReason,
    ) {
        let server = self.observer(link).and_then(|observer| observer.server);
        drop_learner(ctx.replica, link, server, reason);
        self.forget_observer(link);
    }

    fn on_observer_packet(
        &mut self,
        ctx: &mut RoleContext<'_>,
        link: QuorumLink,
        packet: FromLearner,
    ) {
        let Some(observer) = self.observer(link) else {
            return;
        };
        if observer.is_synced() {
            observer.deadline = ctx.now.monotonic + ctx.member.settings.sync_timeout();
        }
        let epoch = Zxid::of_epoch(ctx.member.current_epoch);
        match (observer.stage, packet) {
            (
                LearnerStage::New,
                FromLearner::ObserverInfo {
                    info: Some(info), ..
                },
            ) => {
                let server = info.server;
                observer.server = Some(server);
                if let Err(reason) = ctx.member.check_learner(&info) {
                    return self.close_observer(ctx, link, reason);
                }
                observer.record_info(info);
                observer.is_observer = true;
                observer.stage = LearnerStage::EpochSent;
                if observer.keeps_clients(server)
                    && let Some(observers) = &mut self.observers
                {
                    observers.replace_link(ctx.replica, server, link);
                }
                let packet = FromLeader::LeaderInfo {
                    without_vote: false,
                    has_extensions: self.has_extensions,
                    leader: Some(self.role.leader),
                    zxid: epoch,
                    protocol_version: PROTOCOL_VERSION,
                };
                send_packets(ctx.replica, link, packet.to_bytes());
            }
            (LearnerStage::EpochSent, FromLearner::AckEpoch { last_zxid, .. }) => {
                observer.last_zxid = last_zxid;
                observer.stage = LearnerStage::EpochAcked;
                if let Some(observers) = &mut self.observers {
                    observers.update_observers(ctx);
                }
            }
            (LearnerStage::Syncing, FromLearner::Ack { zxid }) if zxid == epoch => {
                observer.stage = LearnerStage::Active;
                observer.deadline = ctx.now.monotonic + observer.backlog_timeout(ctx.member);
                let up_to_date = ctx.member.encode_up_to_date(ctx.replica.tree.last_zxid());
                send_packets(ctx.replica, link, up_to_date);
            }
            // The observer acknowledges a transaction of the synchronization, or UPTODATE.
            (LearnerStage::Syncing | LearnerStage::Active, FromLearner::Ack { .. }) => {}
            (LearnerStage::Active, FromLearner::Ping { zxid, touched }) => {
                self.on_observer_ping(link, touched);
                // The observer did not wait for a ping, so its report is urgent.
                if zxid == UNSOLICITED_PING_ZXID {
                    self.send_touched_sessions(ctx, UNSOLICITED_PING_ZXID);
                }
            }
            (LearnerStage::Active, packet) => self.forward_observer_packet(ctx, link, packet),
            _ => self.close_observer(ctx, link, LearnerDropReason::ProtocolViolation),
        }
    }

    /// Notes which clients of an observer have sent something. The leader sees them as clients of
    /// this server. So this server must drop a report of a disconnect if the client is connected to
    /// another server by now.
    fn on_observer_ping(&mut self, link: QuorumLink, touched: Vec<(SessionId, i32)>) {
        let Some(observers) = &self.observers else {
            return;
        };
        let is_elsewhere = |owner: &SessionOwner| *owner != SessionOwner::Learner(link);
        let is_late = |session, timeout_ms| {
            timeout_ms < 0
                && observers
                    .session_owners
                    .get(&session)
                    .is_some_and(is_elsewhere)
        };
        let touched = touched.into_iter();
        self.touched_sessions
            .extend(touched.filter(|&(session, ms)| !is_late(session, ms)));
    }

    /// Forwards an observer's request to the leader.
    fn forward_observer_packet(
        &mut self,
        ctx: &mut RoleContext<'_>,
        link: QuorumLink,
        packet: FromLearner,
    ) {
        let Some(observers) = &mut self.observers else {
            return;
        };
        let owner = SessionOwner::Learner(link);
        let packet = match packet {
            _ if ctx.replica.is_shutting_down => return,
            FromLearner::Revalidate { session, .. } => {
                ctx.replica.close_old_connection(session);
                ctx.replica.close_pending_handshake(session);
                self.on_session_moved(session, owner);
                packet
            }
            FromLearner::Request {
                op: OpCode::SYNC | OpCode::QUORUM_SYNC,
                ..
            } => {
                self.syncs.push_back(PendingSync::Observer(link));
                packet
            }
            FromLearner::Request {
                session,
                op: OpCode::CREATE_SESSION,
                ..
            } => {
                observers.session_owners.insert(session, owner);
                observers.created_sessions.insert(session);
                packet
            }
            FromLearner::Request { session, xid, .. }
                if observers.has_session_moved(ctx.replica, session, link) =>
            {
                // The client is connected to another server now. Its old request must not be
                // executed after its newer ones.
                observers.record_late_xid(session, xid);
                self.failing_request(session, xid)
            }
            FromLearner::Request { session, xid, .. } if observers.is_late_xid(session, xid) => {
                // The packet makes our observers close the client's connection. Later writes on
                // that connection must not be executed without this one.
                observers.late_xids.insert(session, i32::MIN..=i32::MAX);
                let valid = true;
                observers.send_answer(ctx, link, &FromLeader::Revalidated { session, valid });
                self.failing_request(session, xid)
            }
            FromLearner::Request { .. } => packet,
            FromLearner::Confirm => {
                return self.request_confirmation(ctx, ConfirmationRequest::Learner(link));
            }
            FromLearner::FollowerInfo { .. }
            | FromLearner::ObserverInfo { .. }
            | FromLearner::AckEpoch { .. }
            | FromLearner::Ping { .. }
            | FromLearner::Ack { .. } => {
                return self.close_observer(ctx, link, LearnerDropReason::ProtocolViolation);
            }
        };
        self.uplink.send(ctx.replica, &packet);
    }

    /// A request that changes nothing. It replaces a refused request, because the observer waits
    /// for a transaction with this xid.
    fn failing_request(&mut self, session: SessionId, xid: Xid) -> FromLearner {
        let nowhere = Request::SetData {
            path: String::new(),
            data: None,
            version: -1,
        };
        FromLearner::Request {
            session,
            xid,
            op: nowhere.op(),
            content: self.uplink.buffer.encode(|out| nowhere.encode(out)),
            who: Vec::new(),
        }
    }
}
