//! The Broadcast stage: the leader proposes transactions, counts acknowledgements and commits.
//!
//! The leader sends each transaction to its own disk and to the followers. Each follower
//! acknowledges a transaction once it is on the follower's disk. When a quorum has the transaction
//! on disk, the leader commits it.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Bytes, BytesMut};
use zk_proto::quorum::{
    EnsembleConfig, FromLeader, FromLearner, ServerAddress, put_inform, put_proposal,
};
use zk_proto::{
    ErrorCode, OpCode, Reader, Reconfig, Record as _, Request, ServerId, SessionId, Xid, Zxid,
};

use super::confirmation::WaitingSync;
use super::reconfig::next_config;
use super::{Leader, LeaderStage, LearnerHandler, LearnerStage, send_packets};
use crate::auth::Identities;
use crate::membership::MembershipEvent;
use crate::quorum::Membership;
use crate::replica::Replica;
use crate::roles::context::RoleContext;
use crate::roles::member_state::{MemberState, RoleResult};
use crate::roles::sync::ConfirmationRequest;
use crate::scheduler::cost::{CHANGE_STEPS, request_steps};
use crate::sequencer::requester::{Requester, WriteOrigin};
use crate::sequencer::{EncodedTxn, TxnSequencer, WriteRequest};
use crate::session::tracker::{SessionOwner, SessionTracker};
use crate::{LearnerDropReason, LeaveReason, QuorumEffect, QuorumLink, QuorumWarning};

/// The size of a PROPOSAL without its record.
const PROPOSAL_OVERHEAD_BYTES: usize = 20;

/// Before the first proposal of an epoch, a follower may store its cluster id twice, and its
/// membership.
const SYNCS_BEFORE_FIRST_PROPOSAL: u32 = 11;

#[derive(Debug)]
pub(super) struct BroadcastState {
    pub(super) sequencer: TxnSequencer,
    /// The newest proposal that each follower has acknowledged. The follower has all earlier ones
    /// on disk too.
    acked: BTreeMap<ServerId, Zxid>,
    pub(super) committed: Zxid,
    /// The membership of a reconfig that is proposed but not committed, with its zxid.
    pub(super) reconfig: Option<(Zxid, EnsembleConfig)>,
    /// The syncs that are not answered yet, in the order in which they arrived.
    pub(super) syncs: VecDeque<WaitingSync>,
    /// The unanswered requests for a confirmation, each with the round of pings that it needs.
    pub(super) confirmations: VecDeque<(u64, ConfirmationRequest)>,
    /// When a quorum has last answered such a round.
    pub(super) quorum_answered_at: Duration,
    /// Set while no quorum answers. Clients cannot resume their sessions then, so none expires.
    pub(super) is_expiry_paused: bool,
    /// Sessions of earlier epochs that own ephemerals, and may have been silent in this epoch.
    inherited_owners: Vec<SessionId>,
}

impl BroadcastState {
    pub(super) fn new(ctx: &mut RoleContext<'_>, epoch: Zxid) -> Self {
        // The election has already prolonged the sessions of dead clients.
        let tracker = SessionTracker::aligned_to(ctx.replica.config.tick, ctx.now.monotonic);
        Self {
            sequencer: TxnSequencer::new(ctx.replica, epoch, tracker, ctx.now),
            acked: BTreeMap::new(),
            committed: epoch,
            reconfig: None,
            syncs: VecDeque::new(),
            confirmations: VecDeque::new(),
            quorum_answered_at: ctx.now.monotonic,
            is_expiry_paused: false,
            inherited_owners: ctx.replica.tree.sessions_with_ephemerals().collect(),
        }
    }

    /// Removes the acknowledgements of a server whose connection is closed.
    pub(super) fn remove_acks(&mut self, server: ServerId) {
        self.acked.remove(&server);
    }

    /// The server that leads once `config` is active. It is this server if it can still lead and
    /// its quorum addresses do not change. Otherwise it is the server that can lead and has
    /// acknowledged the newest proposal.
    fn designated_leader(&self, member: &MemberState, config: &EnsembleConfig) -> ServerId {
        let me = member.id;
        let quorum_addresses = |config: &EnsembleConfig| {
            let own = config.servers().get(&me)?;
            let quorum = own.addresses().iter().map(ServerAddress::quorum_address);
            Some(quorum.collect::<Vec<_>>())
        };
        let stays = quorum_addresses(config) == quorum_addresses(member.membership.active());
        let membership = Membership::from_config(config);
        if stays && membership.can_lead(me) {
            return me;
        }
        let acked = self.acked.iter().map(|(&id, &zxid)| (zxid, id));
        let best = acked
            .filter(|&(_, id)| id != me && membership.can_lead(id))
            .max();
        best.map_or(me, |(_, id)| id)
    }

    /// The newest proposal that a quorum has on disk, or the last committed one.
    fn committable_zxid(&self, member: &MemberState) -> Zxid {
        let acked = |id| {
            if id == member.id {
                member.flushed_zxid
            } else {
                self.acked.get(&id).copied().unwrap_or(self.committed)
            }
        };
        let candidates = self.acked.values().copied().chain([member.flushed_zxid]);
        candidates
            .filter(|&zxid| {
                zxid > self.committed
                    && member
                        .membership
                        .quorums()
                        .is_joint_quorum_by(|id| acked(id) >= zxid)
            })
            .max()
            .unwrap_or(self.committed)
            .min(self.sequencer.last_zxid())
    }
}

impl Leader {
    /// Checks whether a session with ephemerals has been silent since this leader began. Forgets
    /// the sessions that have sent something or have ended.
    pub(in crate::roles) fn check_silent_sessions(&mut self) -> bool {
        let LeaderStage::Broadcast(broadcast) = &mut self.stage else {
            return false;
        };
        let tracker = &broadcast.sequencer.tracker;
        let owners = &mut broadcast.inherited_owners;
        let last_silent = owners
            .iter()
            .rposition(|&session| tracker.is_untouched(session));
        owners.truncate(last_silent.map_or(0, |index| index + 1));
        last_silent.is_some()
    }

    /// Sends new transactions to this server's disk and to all followers. All followers share one
    /// buffer.
    pub(crate) fn propose(&mut self, ctx: &mut RoleContext<'_>) {
        self.send_awaited_pings(ctx);
        let LeaderStage::Broadcast(broadcast) = &mut self.stage else {
            return;
        };
        let made = broadcast.sequencer.take_unsent_txns();
        let Some(first) = made.first().map(|made| made.zxid) else {
            return;
        };
        let bytes = |made: &EncodedTxn| made.record.len() + PROPOSAL_OVERHEAD_BYTES;
        let mut packets = BytesMut::with_capacity(made.iter().map(bytes).sum());
        for EncodedTxn { zxid, record } in made {
            if let Some((_, config)) = broadcast.reconfig.as_ref().filter(|next| next.0 == zxid) {
                ctx.on_membership_event(MembershipEvent::ReconfigLogged(config.clone()));
            }
            put_proposal(&mut packets, zxid, &record);
            ctx.member.append_to_log(ctx.replica, zxid, record);
        }
        let packets = packets.freeze();
        let deadline = ctx.now.monotonic + ack_timeout(ctx.member, first);
        for (&link, learner) in &mut self.learners {
            if learner.receives_broadcast() && !learner.is_observer {
                learner.oldest_unacked.get_or_insert((first, deadline));
                if let Some(packets) = learner.buffer_during_log_read(packets.clone()) {
                    send_packets(ctx.replica, link, packets);
                }
            }
        }
    }

    /// Commits the transactions that a quorum has on disk.
    ///
    /// Stops before the first transaction that follows an unanswered sync. If a session sends a
    /// sync and then a write, the answers must keep this order. The delay is short: a follower that
    /// acknowledges the write also answers the ping that was sent with the sync.
    ///
    /// Also stops at a long transaction or after many short ones, so that clients can read in
    /// between, and commits nothing while a long transaction is being prepared or a snapshot lacks
    /// memory. A later tick continues.
    pub(crate) fn commit(&mut self, ctx: &mut RoleContext<'_>) -> RoleResult {
        self.answer_syncs(ctx);
        while let LeaderStage::Broadcast(broadcast) = &mut self.stage
            && !broadcast.sequencer.has_long_txn()
            && !ctx.replica.memory.is_awaiting_snapshot()
        {
            let committable = broadcast.committable_zxid(ctx.member);
            let committable = broadcast
                .syncs
                .front()
                .map_or(committable, |sync| committable.min(sync.after_zxid));
            if committable <= broadcast.committed {
                break;
            }
            let next = broadcast.committed.next();
            match broadcast.reconfig.take_if(|(zxid, _)| *zxid <= committable) {
                Some((zxid, config)) if zxid == next => {
                    self.commit_reconfig(ctx, zxid, config)?;
                }
                Some(reconfig) => {
                    let before = Zxid(reconfig.0.0 - 1);
                    broadcast.reconfig = Some(reconfig);
                    self.commit_up_to(ctx, before);
                }
                None => self.commit_up_to(ctx, committable),
            }
            ctx.replica.snapshot_if_due();
            if ctx.replica.pause_if_over_budget() {
                break;
            }
            self.answer_syncs(ctx);
        }
        Ok(())
    }

    /// Commits the transactions up to `committable`, or until the replica pauses.
    fn commit_up_to(&mut self, ctx: &mut RoleContext<'_>, committable: Zxid) {
        let LeaderStage::Broadcast(broadcast) = &mut self.stage else {
            unreachable!("only a leader in Broadcast commits");
        };
        let (mut commits, mut informs) = (BytesMut::new(), BytesMut::new());
        let has_observers = self
            .learners
            .values()
            .any(|learner| learner.is_observer && learner.receives_broadcast());
        let on_commit = |zxid, record: &Bytes| {
            broadcast.committed = zxid;
            FromLeader::Commit { zxid }.encode(&mut commits);
            if has_observers {
                put_inform(&mut informs, zxid, record);
            }
        };
        broadcast
            .sequencer
            .commit(ctx.replica, committable, ctx.now, on_commit);
        self.send_committed(ctx.replica, &commits.freeze(), &informs.freeze());
    }

    /// Commits a reconfig and activates its membership. From now on, only a quorum of this
    /// membership is necessary. If another server is designated to lead, this server leaves its
    /// role.
    fn commit_reconfig(
        &mut self,
        ctx: &mut RoleContext<'_>,
        zxid: Zxid,
        config: EnsembleConfig,
    ) -> RoleResult {
        let LeaderStage::Broadcast(broadcast) = &mut self.stage else {
            unreachable!("only a leader in Broadcast commits");
        };
        let leader = broadcast.designated_leader(ctx.member, &config);
        let record = broadcast.sequencer.unapplied_txns().next();
        let record = record.map(|(_, record)| record.clone()).unwrap_or_default();
        broadcast
            .sequencer
            .commit(ctx.replica, zxid, ctx.now, |_, _| {});
        broadcast.committed = zxid;
        ctx.on_membership_event(MembershipEvent::ReconfigCommitted(config));
        let commit = FromLeader::CommitAndActivate { zxid, leader };
        let inform = FromLeader::InformAndActivate {
            zxid,
            leader,
            record,
        };
        self.send_committed(ctx.replica, &commit.to_bytes(), &inform.to_bytes());
        if leader == ctx.member.id {
            Ok(())
        } else {
            Err(LeaveReason::Reconfigured {
                leader: Some(leader),
            })
        }
    }

    fn send_committed(&mut self, replica: &mut Replica, commits: &Bytes, informs: &Bytes) {
        for (&link, learner) in &mut self.learners {
            if learner.receives_broadcast() {
                let packets = if learner.is_observer {
                    informs.clone()
                } else {
                    commits.clone()
                };
                if let Some(packets) = learner.buffer_during_log_read(packets) {
                    send_packets(replica, link, packets);
                }
            }
        }
    }

    /// Passes a write to the sequencer, for a client of this server or of a learner. For a
    /// reconfig, first computes the new membership.
    pub(crate) fn submit_write(
        &mut self,
        ctx: &mut RoleContext<'_>,
        from: Requester<'_>,
        write: Result<WriteRequest, ErrorCode>,
    ) {
        let write = match write {
            Ok(WriteRequest::Request(Request::Reconfig(request))) => {
                let config = self.next_config(ctx, &request);
                config.map(|config| WriteRequest::Reconfig(config.into()))
            }
            write => write,
        };
        let is_reconfig = matches!(write, Ok(WriteRequest::Reconfig(_)));
        let sequencer = self.sequencer_mut();
        let sequencer = sequencer.expect("clients are served only in Broadcast");
        sequencer.submit_write(ctx.replica, from, write, ctx.now);
        if is_reconfig {
            self.check_reconfig(ctx);
        }
    }

    /// The membership that a client's reconfig results in.
    fn next_config(
        &self,
        ctx: &mut RoleContext<'_>,
        request: &Reconfig,
    ) -> Result<EnsembleConfig, ErrorCode> {
        let LeaderStage::Broadcast(broadcast) = &self.stage else {
            unreachable!("clients are served only in Broadcast");
        };
        if !ctx.replica.config.reconfig_enabled {
            return Err(ErrorCode::RECONFIG_DISABLED);
        }
        if ctx.member.membership.proposed().is_some() || broadcast.reconfig.is_some() {
            return Err(ErrorCode::RECONFIG_IN_PROGRESS);
        }
        let zxid = broadcast.sequencer.last_zxid().next();
        let version = ctx.member.membership.latest().version();
        // All members would ignore a membership with a lower version.
        if zxid <= version {
            ctx.push_effect(QuorumEffect::Warn(QuorumWarning::MembersAheadOfData(
                version,
            )));
            return Err(ErrorCode::BAD_VERSION);
        }
        let voters_min = ctx.member.settings.voters_min;
        next_config(ctx.member.membership.latest(), request, zxid, voters_min)
    }

    /// Sends a ping to every learner that has received NEWLEADER.
    pub(in crate::roles) fn send_pings(&mut self, ctx: &mut RoleContext<'_>) {
        self.send_pings_to(ctx, |_| true);
    }

    pub(super) fn send_pings_to(
        &mut self,
        ctx: &mut RoleContext<'_>,
        is_receiver: fn(&LearnerHandler) -> bool,
    ) {
        self.ping_round += 1;
        let zxid = self
            .sequencer()
            .map_or(self.epoch_zxid(), TxnSequencer::last_zxid);
        ctx.store_own_presumption();
        let ping = ctx.member.encode_ping(zxid);
        for (&link, learner) in &mut self.learners {
            if learner.stage >= LearnerStage::Syncing && is_receiver(learner) {
                // Only active learners answer pings.
                if learner.stage == LearnerStage::Active {
                    learner.on_ping_sent(self.ping_round);
                }
                send_packets(ctx.replica, link, ping.clone());
            }
        }
    }

    /// Handles a packet of a learner that has acknowledged NEWLEADER.
    pub(super) fn on_synced_learner_packet(
        &mut self,
        ctx: &mut RoleContext<'_>,
        link: QuorumLink,
        packet: FromLearner,
    ) {
        let deadline = ctx.now.monotonic + ctx.member.settings.sync_timeout();
        let epoch_zxid = self.epoch_zxid();
        let owner = SessionOwner::Learner(self.owner_link(link));
        let learner = self.learners.get_mut(&link).expect("the link is open");
        let LeaderStage::Broadcast(broadcast) = &mut self.stage else {
            match packet {
                FromLearner::Ping { zxid, .. } => learner.on_ping_answered(zxid),
                // The learner acknowledges a transaction that it received during the
                // synchronization. The leader has not proposed anything yet.
                FromLearner::Ack { zxid } if zxid <= ctx.member.appended_zxid => {}
                _ => self.close_link(ctx, link, LearnerDropReason::ProtocolViolation),
            }
            return;
        };
        let sequencer = &mut broadcast.sequencer;
        match packet {
            FromLearner::Ack { zxid } => {
                if zxid > sequencer.last_zxid() {
                    self.close_link(ctx, link, LearnerDropReason::ProtocolViolation);
                    return;
                }
                // Counter 0 is not a transaction. Learners acknowledge UPTODATE with it, and our
                // observers each flush before that.
                if zxid.counter() != 0
                    && !learner.is_observer
                    && let Some(server) = learner.server
                {
                    let is_newer = |(oldest, _): &(Zxid, _)| *oldest > zxid;
                    // If the acknowledged transaction is from an older epoch, this epoch may have
                    // no proposals yet.
                    let reached = zxid.max(epoch_zxid);
                    learner.oldest_unacked =
                        learner.oldest_unacked.filter(is_newer).or_else(|| {
                            (reached < sequencer.last_zxid()).then_some((reached.next(), deadline))
                        });
                    let acked = broadcast.acked.entry(server).or_insert(zxid);
                    *acked = zxid.max(*acked);
                }
            }
            FromLearner::Ping { zxid, touched } => {
                learner.on_ping_answered(zxid);
                let is_voter = learner
                    .server
                    .is_some_and(|id| ctx.member.membership.quorums().is_voter(id));
                for (session, timeout_ms) in touched {
                    let timeout = Duration::from_millis(timeout_ms.unsigned_abs().into());
                    if timeout_ms < 0 {
                        sequencer.on_disconnected(session, owner, timeout, ctx.now);
                    } else {
                        sequencer.tracker.touch(session, timeout, ctx.now.monotonic);
                    }
                }
                self.answer_syncs(ctx);
                if is_voter {
                    self.answer_confirmations(ctx);
                    self.send_confirmed_epochs(ctx);
                }
            }
            FromLearner::Confirm => {
                self.request_confirmation(ctx, ConfirmationRequest::Learner(link))
            }
            FromLearner::Revalidate {
                session,
                timeout_ms,
            } => {
                let timeout = Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));
                self.on_learner_resume(ctx, link, session, timeout);
            }
            FromLearner::Request {
                op: OpCode::SYNC | OpCode::QUORUM_SYNC,
                ..
            } => {
                self.on_learner_sync(ctx, link);
            }
            FromLearner::Request {
                session,
                xid,
                op,
                content,
                who: identities,
            } => {
                let identities = ctx.replica.policy.forwarded_identities(identities);
                let request = ForwardedRequest {
                    session,
                    xid,
                    op,
                    content,
                    identities,
                };
                self.on_forwarded_request(ctx, link, request);
            }
            FromLearner::FollowerInfo { .. }
            | FromLearner::ObserverInfo { .. }
            | FromLearner::AckEpoch { .. } => {
                self.close_link(ctx, link, LearnerDropReason::ProtocolViolation)
            }
        }
    }

    /// Handles a client's request that a learner has forwarded. Every such request becomes a
    /// transaction, even if it is refused, because the learner waits for one.
    fn on_forwarded_request(
        &mut self,
        ctx: &mut RoleContext<'_>,
        link: QuorumLink,
        request: ForwardedRequest,
    ) {
        let ForwardedRequest {
            session,
            xid,
            op,
            content,
            identities,
        } = request;
        if ctx.replica.is_shutting_down {
            return;
        }
        let mut content = Reader::new(&content);
        let identity_steps = identities.forwarding_steps();
        let write = match op {
            OpCode::CREATE_SESSION => match content.i32() {
                Ok(timeout_ms) => Ok(WriteRequest::CreateSession { timeout_ms }),
                Err(_) => return self.close_link(ctx, link, LearnerDropReason::ProtocolViolation),
            },
            OpCode::CLOSE_SESSION => Ok(WriteRequest::CloseSession),
            _ => match Request::decode(op, &mut content, usize::MAX) {
                Ok(request) if request.is_write() => Ok(request.into()),
                Ok(_) => Err(ErrorCode::UNIMPLEMENTED),
                Err(_) => Err(ErrorCode::MARSHALLING_ERROR),
            },
        };
        let steps = match &write {
            Ok(WriteRequest::Request(request)) => request_steps(request),
            _ => CHANGE_STEPS,
        };
        ctx.replica.steps += identity_steps + steps.min(ctx.replica.scheduler.turn_steps());
        let from = Requester {
            session,
            xid,
            origin: WriteOrigin::Learner(self.owner_link(link), &identities),
        };
        self.submit_write(ctx, from, write);
    }

    /// Sends pings, closes the links of learners that no longer answer, and leaves the role if no
    /// quorum is connected.
    pub(crate) fn on_tick(&mut self, ctx: &mut RoleContext<'_>) -> RoleResult {
        if !self.is_serving() && ctx.now.monotonic >= self.deadline {
            return Err(LeaveReason::NoQuorumInTime);
        }
        if let LeaderStage::Broadcast(broadcast) = &mut self.stage {
            // This check comes before the expiry of sessions. A leader that leaves drops the
            // transactions that it has not proposed, and the next leader could drop them again.
            if broadcast.sequencer.last_zxid().counter() >= ctx.member.settings.epoch_txns_max {
                return Err(LeaveReason::ZxidsExhausted);
            }
            let silence = ctx
                .now
                .monotonic
                .saturating_sub(broadcast.quorum_answered_at);
            broadcast.is_expiry_paused = silence > ctx.member.settings.tick;
            if !broadcast.is_expiry_paused {
                broadcast.sequencer.on_tick(ctx.replica, ctx.now);
            }
        }
        if ctx.now.monotonic < self.next_ping_at {
            return Ok(());
        }
        self.next_ping_at = ctx.now.monotonic + ctx.member.settings.tick / 2;
        self.check_no_voter_ahead(ctx.member)?;
        self.check_no_copy_interrupted(ctx.member)?;
        self.resolve_id_conflicts(ctx);
        self.send_delayed_snapshots(ctx);
        let learners = self.learners.iter();
        let timed_out: Vec<_> = learners
            .filter_map(|(&link, learner)| {
                Some((link, learner.check_timeouts(ctx.member, ctx.now).err()?))
            })
            .collect();
        for (link, reason) in timed_out {
            self.close_link(ctx, link, reason);
        }
        if let LeaderStage::Broadcast(broadcast) = &self.stage {
            // A future voter that is connected as an observer never acknowledges the reconfig, and
            // all later writes would wait. The next leader commits it with its history.
            let counts = |id| match broadcast.reconfig {
                Some(_) => self.is_followed_by(id),
                None => self.has_synced_learner(id),
            };
            let is_synced = |id| id == ctx.member.id || counts(id);
            if !ctx
                .member
                .membership
                .quorums()
                .is_joint_quorum_by(is_synced)
            {
                return Err(LeaveReason::QuorumLost);
            }
            // A reconfig may have changed the voters.
            self.finalize_cluster_id(ctx);
        }
        self.send_pings(ctx);
        Ok(())
    }
}

/// How long a follower may take to acknowledge a proposal.
fn ack_timeout(member: &MemberState, zxid: Zxid) -> Duration {
    let timeout = member.settings.sync_timeout();
    if zxid.counter() > 1 {
        return timeout;
    }
    timeout + timeout.min(member.sync_times.median() * SYNCS_BEFORE_FIRST_PROPOSAL)
}

struct ForwardedRequest {
    session: SessionId,
    xid: Xid,
    op: OpCode,
    content: Bytes,
    identities: Identities,
}
