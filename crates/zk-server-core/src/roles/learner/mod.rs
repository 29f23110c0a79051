//! A learner: a follower or an observer (`Learner`, `Follower`, `Observer`, 3.9.5).
//!
//! ```text
//! Connecting ── LEADERINFO ──> Syncing ── UPTODATE ──> Serving
//!     ▲                           │
//!     └── a snapshot is needed ───┘
//! ```
//!
//! 1. *Connecting*: the learner connects to the leader, and sends its id and the newest epoch that
//!    it accepted. The leader answers with LEADERINFO, which contains the leader's epoch.
//! 2. *Syncing*: the learner receives the history that it lacks. The leader sends UPTODATE once a
//!    quorum has this history. A follower acknowledges NEWLEADER, and from then on each proposal.
//! 3. *Serving*: the learner serves clients.
//!
//! The learner always writes to its disk before it acknowledges: first the transactions, then the
//! epoch. Otherwise a crash could lose a transaction that the leader counted as acknowledged.

mod connecting;
mod observers;
mod proposals;
mod serving;
mod syncing;

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use zk_proto::quorum::{EnsembleConfig, FromLeader, FromLearner};
use zk_proto::{Record as _, ServerId, Zxid};

use super::context::RoleContext;
use super::member_state::{MemberState, RoleResult};
use super::sync::{push_effect, send_packets};
use crate::history::unapplied_txn::UnappliedTxn;
use crate::membership::MembershipEvent;
use crate::replica::{AppliedTxn, Replica};
use crate::util::encode_buffer::EncodeBuffer;
use crate::{
    DisconnectCause, Input, InputTime, LearnerStatus, LeaveReason, QuorumEffect, QuorumInput,
    QuorumLink,
};
use connecting::{ConnectPhase, EpochOffer, MasterDialler};
use observers::ObserverMaster;
pub(super) use serving::ServingPhase;
use syncing::{SyncPhase, SyncProgress};

/// An elected leader that works can be reached within this time. With slow disks, its epoch arrives
/// later. That is harmless: the follower keeps waiting, and excludes the leader only if the wait
/// fails.
const LEADER_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Learner {
    role: LearnerRole,
    dialler: MasterDialler,
    /// When this learner leaves the leader if no packet arrives.
    deadline: Duration,
    phase: LearnerPhase,
}

/// The leader that this server follows or observes.
#[derive(Debug, Clone, Copy)]
struct LearnerRole {
    leader: ServerId,
    /// Whether this learner receives only committed transactions. A server that is not a member is
    /// a follower: it receives all proposals, so that a reconfig can make it a voter.
    is_observer: bool,
    /// The version of the membership that was active when the role began.
    config_version: Zxid,
}

#[derive(Debug)]
enum LearnerPhase {
    Connecting(ConnectPhase),
    Syncing(SyncPhase),
    Serving(ServingPhase),
}

/// The connection to the [master](Learner::master).
#[derive(Debug)]
struct MasterLink {
    link: QuorumLink,
    buffer: EncodeBuffer,
}

impl MasterLink {
    fn send(&mut self, replica: &mut Replica, packet: &FromLearner) {
        let packet = self.buffer.encode(|out| packet.encode(out));
        self.send_encoded(replica, packet);
    }

    fn send_encoded(&self, replica: &mut Replica, packets: Bytes) {
        send_packets(replica, self.link, packets);
    }
}

impl Learner {
    pub(crate) fn new(ctx: &mut RoleContext<'_>, leader: ServerId, is_observer: bool) -> Self {
        let role = LearnerRole {
            leader,
            is_observer,
            config_version: ctx.member.membership.active().version(),
        };
        let deadline = ctx.now.monotonic + ctx.member.settings.answer_timeout();
        let mut dialler = MasterDialler::new(leader);
        let phase = LearnerPhase::Connecting(dialler.dial(ctx, role, deadline));
        Self {
            role,
            dialler,
            deadline,
            phase,
        }
    }

    /// Begins another attempt to connect.
    fn dial(&mut self, ctx: &mut RoleContext<'_>) {
        self.phase = LearnerPhase::Connecting(self.dialler.dial(ctx, self.role, self.deadline));
    }

    /// Schedules another attempt to connect, or leaves the role after too many.
    fn dial_later(&mut self, ctx: &RoleContext<'_>) -> RoleResult {
        self.phase = LearnerPhase::Connecting(self.dialler.dial_later(ctx, self.role)?);
        Ok(())
    }

    pub(crate) const fn is_observer(&self) -> bool {
        self.role.is_observer
    }

    pub(crate) const fn leader(&self) -> ServerId {
        self.role.leader
    }

    /// The server that this learner is connected to.
    pub(crate) const fn master(&self) -> ServerId {
        self.dialler.master()
    }

    /// Whether this follower has waited so long that the leader seems unreachable. It has no
    /// connection to the leader, or has received no packet on it.
    pub(crate) fn is_leader_unreachable(&self, member: &MemberState, now: InputTime) -> bool {
        let waits_for =
            (now.monotonic + member.settings.answer_timeout()).saturating_sub(self.deadline);
        let is_late = self.dialler.is_exhausted() || waits_for >= LEADER_CONNECT_TIMEOUT;
        !self.role.is_observer && matches!(self.phase, LearnerPhase::Connecting(_)) && is_late
    }

    pub(crate) const fn is_serving(&self) -> bool {
        matches!(self.phase, LearnerPhase::Serving(_))
    }

    /// The part that serves clients. `None` before UPTODATE.
    pub(crate) const fn serving_phase(&self) -> Option<&ServingPhase> {
        match &self.phase {
            LearnerPhase::Serving(serving) => Some(serving),
            LearnerPhase::Connecting(_) | LearnerPhase::Syncing(_) => None,
        }
    }

    pub(crate) const fn serving_phase_mut(&mut self) -> Option<&mut ServingPhase> {
        match &mut self.phase {
            LearnerPhase::Serving(serving) => Some(serving),
            LearnerPhase::Connecting(_) | LearnerPhase::Syncing(_) => None,
        }
    }

    /// Whether storage is installing a snapshot or truncating the log.
    pub(crate) const fn is_reloading(&self) -> bool {
        match &self.phase {
            LearnerPhase::Syncing(syncing) => syncing.is_reloading(),
            LearnerPhase::Connecting(_) | LearnerPhase::Serving(_) => false,
        }
    }

    /// The observers that are connected to this follower.
    pub(crate) fn observers(&self) -> impl Iterator<Item = LearnerStatus> + '_ {
        self.serving_phase()
            .into_iter()
            .flat_map(ServingPhase::observers)
    }

    pub(super) fn has_apache_observer(&self) -> bool {
        let observers = self
            .serving_phase()
            .and_then(|serving| serving.observers.as_ref());
        observers.is_some_and(ObserverMaster::has_apache_observer)
    }

    /// The number of proposals that are not committed.
    pub(crate) fn outstanding_proposals(&self) -> usize {
        match &self.phase {
            LearnerPhase::Connecting(_) => 0,
            LearnerPhase::Syncing(syncing) => syncing.outstanding_proposals(),
            LearnerPhase::Serving(serving) => serving.outstanding_proposals(),
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<Duration> {
        match &self.phase {
            LearnerPhase::Connecting(_) => {
                self.next_dial_at().into_iter().chain([self.deadline]).min()
            }
            // Loading a state from the disk has no time limit.
            LearnerPhase::Syncing(syncing) if syncing.is_reloading() => None,
            LearnerPhase::Syncing(_) => Some(self.deadline),
            LearnerPhase::Serving(serving) => serving
                .next_deadline()
                .into_iter()
                .chain([self.deadline])
                .min(),
        }
    }

    pub(crate) fn on_tick(&mut self, ctx: &mut RoleContext<'_>) -> RoleResult {
        let now = ctx.now.monotonic;
        if now >= self.deadline && !self.is_reloading() {
            ctx.member.skips_observer_masters =
                self.master() != self.role.leader && matches!(self.phase, LearnerPhase::Syncing(_));
            return Err(LeaveReason::LeaderSilent);
        }
        if self.next_dial_at().is_some_and(|at| at <= now) {
            if let Some(link) = self.link() {
                ctx.push_effect(QuorumEffect::Close(link));
            }
            self.dial(ctx);
        } else if let LearnerPhase::Serving(serving) = &mut self.phase {
            serving.on_tick(ctx);
        }
        Ok(())
    }

    /// When the next attempt to connect begins: after a pause, or if a follower does not answer.
    fn next_dial_at(&self) -> Option<Duration> {
        match &self.phase {
            LearnerPhase::Connecting(ConnectPhase::BackingOff { until }) => Some(*until),
            LearnerPhase::Connecting(_) => self.dialler.follower_deadline(),
            LearnerPhase::Syncing(_) | LearnerPhase::Serving(_) => None,
        }
    }

    /// Handles an input from the leader or from an observer. Ignores those of closed links.
    pub(crate) fn on_input(&mut self, ctx: &mut RoleContext<'_>, input: QuorumInput) -> RoleResult {
        match input {
            QuorumInput::Dialled { attempt, link } if self.is_dialling(attempt) => {
                self.phase =
                    LearnerPhase::Connecting(ConnectPhase::send_learner_info(ctx, self.role, link));
            }
            QuorumInput::Dialled { link, .. } => ctx.push_effect(QuorumEffect::Close(link)),
            QuorumInput::DialFailed { attempt } if self.is_dialling(attempt) => {
                // An observer does not wait for its previous follower if that one is down.
                if let Some(change) = &mut ctx.replica.leader_change {
                    change
                        .master
                        .take_if(|master| *master == self.master() && *master != self.role.leader);
                }
                return self.dial_later(ctx);
            }
            QuorumInput::FromLeader { link, packets } => {
                return self.on_packets(ctx, link, packets);
            }
            QuorumInput::Closed(link) if self.link() == Some(link) => return self.on_closed(ctx),
            input => match (&mut self.phase, input) {
                (LearnerPhase::Serving(serving), input) => serving.on_observer_input(ctx, input),
                // The history of this server may be incomplete.
                (_, QuorumInput::Accepted { link, .. }) => {
                    ctx.push_effect(QuorumEffect::Close(link))
                }
                _ => {}
            },
        }
        Ok(())
    }

    const fn is_dialling(&self, attempt: u64) -> bool {
        matches!(&self.phase, LearnerPhase::Connecting(phase) if phase.is_dialling(attempt))
    }

    /// The link to the master, once it is connected.
    pub(super) const fn link(&self) -> Option<QuorumLink> {
        match &self.phase {
            LearnerPhase::Connecting(connecting) => connecting.link(),
            LearnerPhase::Syncing(syncing) => Some(syncing.link()),
            LearnerPhase::Serving(serving) => Some(serving.link()),
        }
    }

    /// Handles the end of the link. If the leader closed it before it sent a packet, it may not
    /// know yet that it is the leader. Then this learner connects again.
    fn on_closed(&mut self, ctx: &RoleContext<'_>) -> RoleResult {
        match &self.phase {
            LearnerPhase::Connecting(_) => self.dial_later(ctx),
            LearnerPhase::Syncing(_) | LearnerPhase::Serving(_) => Err(LeaveReason::LeaderLost),
        }
    }

    /// Handles packets of the leader. Sends committed transactions to the observers after the last
    /// packet.
    fn on_packets(
        &mut self,
        ctx: &mut RoleContext<'_>,
        link: QuorumLink,
        packets: Vec<FromLeader>,
    ) -> RoleResult {
        let mut packets = packets.into_iter();
        while let Some(packet) = packets.next() {
            if self.link() == Some(link) {
                self.on_packet(ctx, packet)?;
            }
            if ctx.replica.pause_if_over_budget() {
                let packets = packets.collect();
                let rest = QuorumInput::FromLeader { link, packets };
                ctx.replica.scheduler.postpone_rest(Input::Quorum(rest));
                return Ok(());
            }
        }
        match &mut self.phase {
            LearnerPhase::Connecting(_) | LearnerPhase::Syncing(_) => Ok(()),
            LearnerPhase::Serving(serving) => serving.finish_packet_batch(ctx),
        }
    }

    fn on_packet(&mut self, ctx: &mut RoleContext<'_>, packet: FromLeader) -> RoleResult {
        let settings = &ctx.member.settings;
        let limit = match &self.phase {
            LearnerPhase::Connecting(_) => settings.answer_timeout(),
            LearnerPhase::Syncing(syncing) if !syncing.is_synced() => settings.init_timeout(),
            LearnerPhase::Syncing(_) | LearnerPhase::Serving(_) => settings.sync_timeout(),
        };
        self.deadline = ctx.now.monotonic + limit;
        let is_follower_behind = self.master() != self.role.leader
            && matches!(packet, FromLeader::Snap { zxid, .. } if zxid < ctx.member.committed_zxid);
        match &mut self.phase {
            LearnerPhase::Connecting(_) => self.on_leader_info(ctx, &packet),
            // This snapshot would remove committed transactions, and raise the alert for a loss.
            LearnerPhase::Syncing(syncing) if is_follower_behind && syncing.awaits_sync_mode() => {
                ctx.push_effect(QuorumEffect::Close(syncing.link()));
                ctx.member.skips_observer_masters = true;
                self.dial(ctx);
                Ok(())
            }
            LearnerPhase::Syncing(syncing) => {
                let progress = syncing.on_packet(ctx, packet)?;
                self.on_sync_progress(ctx, progress)
            }
            LearnerPhase::Serving(serving) => serving.on_packet(ctx, packet),
        }
    }

    /// Handles the leader's first packet, and begins the synchronization.
    fn on_leader_info(&mut self, ctx: &mut RoleContext<'_>, packet: &FromLeader) -> RoleResult {
        let offer = EpochOffer::check(ctx, &mut self.role, packet)?;
        if !offer.has_extensions || !ctx.can_keep_clients(offer.epoch, self.master()) {
            ctx.replica
                .disconnect_clients(DisconnectCause::UnknownOutcome);
        }
        let LearnerPhase::Connecting(connecting) = self.take_phase() else {
            unreachable!("LEADERINFO is the first packet");
        };
        self.phase = LearnerPhase::Syncing(connecting.begin_sync(ctx, self.role, offer));
        Ok(())
    }

    /// Takes the phase, to begin the next one with its parts.
    fn take_phase(&mut self) -> LearnerPhase {
        let until = self.deadline;
        core::mem::replace(
            &mut self.phase,
            LearnerPhase::Connecting(ConnectPhase::BackingOff { until }),
        )
    }

    /// Does the next part of the synchronization.
    fn on_sync_progress(
        &mut self,
        ctx: &mut RoleContext<'_>,
        progress: SyncProgress,
    ) -> RoleResult {
        match progress {
            SyncProgress::InProgress => Ok(()),
            SyncProgress::NeedsSnapshot => {
                self.request_snapshot(ctx);
                Ok(())
            }
            SyncProgress::UpToDate => self.begin_serving(ctx),
        }
    }

    /// Connects to the leader again to request a snapshot. The leader has already chosen what to
    /// send, and only a new connection can change that. In the same epoch, the answer to LEADERINFO
    /// does not count towards a quorum, so this server can report an empty history there. The
    /// server stays in its role, because the leader may need it for a quorum.
    fn request_snapshot(&mut self, ctx: &mut RoleContext<'_>) {
        if let Some(link) = self.link() {
            ctx.push_effect(QuorumEffect::Close(link));
        }
        ctx.member.skips_observer_masters = self.master() == self.role.leader;
        self.dial(ctx);
    }

    /// Begins to serve clients.
    fn begin_serving(&mut self, ctx: &mut RoleContext<'_>) -> RoleResult {
        let LearnerPhase::Syncing(syncing) = &mut self.phase else {
            unreachable!("UPTODATE ends the synchronization");
        };
        syncing.activate_config(ctx)?;
        let LearnerPhase::Syncing(syncing) = self.take_phase() else {
            unreachable!("the phase has not changed");
        };
        self.phase = LearnerPhase::Serving(syncing.begin_serving(ctx));
        ctx.member.skips_observer_masters = false;
        Ok(())
    }

    /// Continues after the leader's epoch was written to the disk.
    pub(crate) fn on_epoch_persisted(&mut self, ctx: &mut RoleContext<'_>) {
        let LearnerPhase::Syncing(syncing) = &mut self.phase else {
            unreachable!("a learner writes an epoch only while it synchronizes");
        };
        syncing.on_epoch_persisted(ctx);
    }

    /// Continues after storage has truncated or replaced the history.
    pub(crate) fn on_reloaded(&mut self, ctx: &mut RoleContext<'_>) -> RoleResult {
        let LearnerPhase::Syncing(syncing) = &mut self.phase else {
            unreachable!("a learner replaces its state only while it synchronizes");
        };
        self.deadline = ctx.now.monotonic + ctx.member.settings.init_timeout();
        let link = syncing.link();
        let (held, progress) = syncing.on_reloaded(ctx);
        self.on_sync_progress(ctx, progress)?;
        self.on_packets(ctx, link, held)
    }

    /// Handles the end of a transaction.
    pub(crate) fn on_applied(&mut self, replica: &mut Replica, completed: &AppliedTxn) {
        let serving = self.serving_phase_mut();
        serving
            .expect("only a learner that serves clients applies a transaction in chunks")
            .on_applied(replica, completed);
    }

    /// Continues after more transactions were written to the disk: acknowledges NEWLEADER or
    /// proposals.
    pub(crate) fn on_flushed(&mut self, ctx: &mut RoleContext<'_>) {
        match &mut self.phase {
            LearnerPhase::Connecting(_) => {}
            LearnerPhase::Syncing(syncing) => syncing.on_flushed(ctx),
            LearnerPhase::Serving(serving) => serving.on_flushed(ctx),
        }
    }

    /// Closes all links. Returns the transactions that are logged but not applied.
    pub(crate) fn leave_role(self, replica: &mut Replica) -> VecDeque<UnappliedTxn> {
        let link = self.link();
        let unapplied = match self.phase {
            LearnerPhase::Connecting(_) => VecDeque::new(),
            LearnerPhase::Syncing(syncing) => syncing.into_unapplied(),
            LearnerPhase::Serving(serving) => serving.leave_role(replica),
        };
        if let Some(link) = link {
            push_effect(replica, QuorumEffect::Close(link));
        }
        unapplied
    }
}

impl LearnerRole {
    /// Activates `config`, if there is one. Leaves the role if this server has become a voter
    /// or an observer since the role began, or if another server becomes the leader.
    fn activate_config(
        self,
        ctx: &mut RoleContext<'_>,
        config: Option<EnsembleConfig>,
        leader: ServerId,
    ) -> RoleResult {
        if let Some(config) = config {
            ctx.on_membership_event(MembershipEvent::ReconfigCommitted(config));
        }
        let (id, config) = (ctx.member.id, ctx.member.membership.active());
        let observes = config.observers().any(|(observer, _)| observer == id);
        let votes = config.participants().any(|(voter, _)| voter == id);
        // The server's own configuration may give it another role under the same version. Leaving
        // would not change that, so only a newer version counts.
        let is_newer = config.version() > self.config_version;
        let is_other_role = if self.is_observer { votes } else { observes };
        if is_newer && is_other_role || leader != self.leader {
            let leader = Some(leader);
            return Err(LeaveReason::Reconfigured { leader });
        }
        Ok(())
    }
}
