//! Syncs, resumed sessions and requests for a confirmation: the leader answers them only after a
//! quorum has confirmed that it still leads.
//!
//! The confirmation is a round of pings that the leader sends after the request has arrived
//! (ReadIndex in Ongaro, 2014, section 6.4). It needs no clock. So a replaced leader never answers,
//! however long it was paused, and however quickly the others have elected its successor.

use alloc::string::String;
use core::time::Duration;

use zk_proto::quorum::FromLeader;
use zk_proto::{Record as _, SessionId, Xid, Zxid};

use super::broadcast::BroadcastState;
use super::{Leader, LeaderStage, has_quorum_answered_ping, send_packets};
use crate::roles::context::RoleContext;
use crate::roles::sync::ConfirmationRequest;
use crate::session::ConnSlot;
use crate::session::tracker::SessionOwner;
use crate::{ConnId, QuorumLink};

/// An answer that is due when every earlier proposal is committed, and a quorum has answered a
/// round of pings.
#[derive(Debug)]
pub(super) struct WaitingSync {
    pub(super) after_zxid: Zxid,
    ping_round: u64,
    answer: SyncAnswer,
}

#[derive(Debug)]
enum SyncAnswer {
    /// The answer to a learner's SYNC or REVALIDATE.
    Packet(QuorumLink, FromLeader),
    /// The reply to the sync of a client of this server.
    Reply {
        session: SessionId,
        xid: Xid,
        path: String,
    },
    /// The answer to the handshake of a client that has to authenticate before its resume.
    DeferredResume(ConnId),
    /// The answer to the handshake of a client of this server.
    Handshake {
        conn: ConnId,
        session: SessionId,
        is_open: bool,
    },
}

impl Leader {
    /// The number of syncs and handshakes that are not answered yet.
    pub(crate) fn pending_sync_count(&self) -> usize {
        match &self.stage {
            LeaderStage::Broadcast(broadcast) => broadcast.syncs.len(),
            _ => 0,
        }
    }

    /// Handles a sync of a client that is connected to this server.
    pub(crate) fn on_client_sync(
        &mut self,
        ctx: &mut RoleContext<'_>,
        session: SessionId,
        xid: Xid,
        path: String,
    ) {
        self.answer_when_confirmed(ctx, SyncAnswer::Reply { session, xid, path });
    }

    pub(super) fn on_learner_sync(&mut self, ctx: &mut RoleContext<'_>, link: QuorumLink) {
        self.answer_when_confirmed(ctx, SyncAnswer::Packet(link, FromLeader::Sync));
    }

    /// Handles the handshake of a client that resumes its session at this server.
    pub(crate) fn on_client_resume(&mut self, ctx: &mut RoleContext<'_>, slot: ConnSlot) {
        let connection = ctx.replica.conns.get(slot);
        let (conn, session) = (connection.id, connection.session);
        let timeout = connection.session_timeout;
        let is_open = self.move_session(ctx, session, SessionOwner::ThisServer, timeout);
        let answer = SyncAnswer::Handshake {
            conn,
            session,
            is_open,
        };
        self.answer_when_confirmed(ctx, answer);
    }

    pub(crate) fn on_deferred_resume(&mut self, ctx: &mut RoleContext<'_>, conn: ConnId) {
        self.answer_when_confirmed(ctx, SyncAnswer::DeferredResume(conn));
    }

    /// Handles a learner's REVALIDATE.
    pub(super) fn on_learner_resume(
        &mut self,
        ctx: &mut RoleContext<'_>,
        link: QuorumLink,
        session: SessionId,
        timeout: Duration,
    ) {
        if ctx.replica.is_shutting_down {
            return;
        }
        let owner = SessionOwner::Learner(self.owner_link(link));
        let valid = self.move_session(ctx, session, owner, timeout);
        let packet = FromLeader::Revalidated { session, valid };
        self.answer_when_confirmed(ctx, SyncAnswer::Packet(link, packet));
    }

    /// Gives a session to `owner`, and records that in the history. Returns whether it is open.
    fn move_session(
        &mut self,
        ctx: &RoleContext<'_>,
        session: SessionId,
        owner: SessionOwner,
        timeout: Duration,
    ) -> bool {
        let sequencer = &mut self.broadcast_mut().sequencer;
        let is_open = sequencer.resume_session(ctx.replica, session, owner, timeout, ctx.now);
        if is_open {
            sequencer.record_resume(session, ctx.now);
        }
        is_open
    }

    fn answer_when_confirmed(&mut self, ctx: &mut RoleContext<'_>, answer: SyncAnswer) {
        let ping_round = self.ping_round + 1;
        let broadcast = self.broadcast_mut();
        broadcast.syncs.push_back(WaitingSync {
            after_zxid: broadcast.sequencer.last_zxid(),
            ping_round,
            answer,
        });
        // An only voter needs no ping.
        self.answer_syncs(ctx);
    }

    fn broadcast_mut(&mut self) -> &mut BroadcastState {
        let LeaderStage::Broadcast(broadcast) = &mut self.stage else {
            unreachable!("clients are served only in Broadcast");
        };
        broadcast
    }

    /// Confirms after the next round of pings. Unlike a sync, this waits for no disk.
    pub(in crate::roles) fn request_confirmation(
        &mut self,
        ctx: &mut RoleContext<'_>,
        request: ConfirmationRequest,
    ) {
        let round = self.ping_round + 1;
        self.broadcast_mut()
            .confirmations
            .push_back((round, request));
        // An only voter needs no ping.
        self.answer_confirmations(ctx);
    }

    pub(super) fn answer_confirmations(&mut self, ctx: &mut RoleContext<'_>) {
        while let LeaderStage::Broadcast(broadcast) = &mut self.stage
            && let Some(&(round, request)) = broadcast.confirmations.front()
            && has_quorum_answered_ping(ctx.member, &self.learners, self.epoch, round)
        {
            broadcast.confirmations.pop_front();
            broadcast.quorum_answered_at = ctx.now.monotonic;
            broadcast.is_expiry_paused = false;
            match request {
                ConfirmationRequest::Own(time) => ctx.member.confirmed_at = time,
                ConfirmationRequest::Learner(link) if self.learners.contains_key(&link) => {
                    send_packets(ctx.replica, link, FromLeader::Confirmed.to_bytes());
                }
                ConfirmationRequest::Learner(_) => {}
            }
        }
    }

    /// The newest round of pings for which a request waits.
    pub(super) fn awaited_ping_round(&self) -> Option<u64> {
        let LeaderStage::Broadcast(broadcast) = &self.stage else {
            return None;
        };
        let of_syncs = broadcast.syncs.back().map(|sync| sync.ping_round);
        of_syncs.max(broadcast.confirmations.back().map(|&(round, _)| round))
    }

    /// Sends one round of pings for all requests that have arrived since the last round.
    pub(super) fn send_awaited_pings(&mut self, ctx: &mut RoleContext<'_>) {
        if self.awaited_ping_round() > Some(self.ping_round) {
            self.send_pings_to(ctx, |learner| !learner.is_observer);
        }
    }

    /// Sends the answers that are due, in order.
    pub(super) fn answer_syncs(&mut self, ctx: &mut RoleContext<'_>) {
        let LeaderStage::Broadcast(broadcast) = &mut self.stage else {
            return;
        };
        let (epoch, learners, committed) = (self.epoch, &self.learners, broadcast.committed);
        let is_due = |sync: &mut WaitingSync| {
            sync.after_zxid <= committed
                && has_quorum_answered_ping(ctx.member, learners, epoch, sync.ping_round)
        };
        while let Some(sync) = broadcast.syncs.pop_front_if(is_due) {
            match sync.answer {
                SyncAnswer::Packet(link, packet) if learners.contains_key(&link) => {
                    send_packets(ctx.replica, link, packet.to_bytes());
                }
                SyncAnswer::Reply { session, xid, path } => {
                    ctx.replica.answer_sync(session, xid, path);
                }
                SyncAnswer::DeferredResume(conn) => ctx.replica.await_login(conn),
                // A later handshake of the session closes this connection, and has its own answer.
                SyncAnswer::Handshake {
                    conn,
                    session,
                    is_open,
                } if ctx.replica.conns.slot_of(conn).is_some() => {
                    ctx.replica.resume_session(session, is_open);
                }
                SyncAnswer::Packet(..) | SyncAnswer::Handshake { .. } => {}
            }
        }
    }
}
