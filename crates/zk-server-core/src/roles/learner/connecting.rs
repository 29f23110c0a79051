//! The learner connects to its master, and receives the leader's epoch.
//!
//! ```text
//! Dialling ── connected, FOLLOWERINFO or OBSERVERINFO ──> AwaitingLeaderInfo ──> (Syncing)
//!    ▲  └── failed ──> BackingOff <── closed ───────────────┘
//!    └─────────────────────┘
//! ```

use alloc::vec::Vec;
use core::time::Duration;

use zk_proto::quorum::{FromLeader, FromLearner, LearnerInfo, PROTOCOL_VERSION, ServerState};
use zk_proto::{ServerId, Zxid};

use super::syncing::SyncPhase;
use super::{LearnerRole, MasterLink};
use crate::roles::context::RoleContext;
use crate::util::encode_buffer::EncodeBuffer;
use crate::{LearnerPort, LeaveReason, QuorumEffect, QuorumLink};

/// The most attempts to connect to one leader.
const DIAL_ATTEMPTS_MAX: u32 = 8;
/// The wait after the first failed attempt. It doubles up to
/// [`dial_delay`](crate::MemberSettings::dial_delay). This server may end the election slightly
/// earlier than the leader. A short first wait finds the leader soon after that.
const DIAL_DELAY_MIN: Duration = Duration::from_millis(10);

/// A learner before LEADERINFO.
#[derive(Debug)]
pub(super) enum ConnectPhase {
    /// An attempt to connect is in progress.
    Dialling { attempt: u64 },
    /// Waits until this time before the next attempt.
    BackingOff { until: Duration },
    /// Has sent its id, and waits for LEADERINFO.
    AwaitingLeaderInfo(MasterLink),
}

/// Chooses the master and counts the attempts to connect. It outlives [`ConnectPhase`], so that the
/// count continues if the learner connects again to request a snapshot.
#[derive(Debug)]
pub(super) struct MasterDialler {
    /// The server that this learner connects to: the leader, or for some observers a follower.
    master: ServerId,
    /// The number of attempts to connect.
    dial_count: u32,
    /// When an observer gives up the follower that it has chosen. `None` if the master leads.
    follower_deadline: Option<Duration>,
}

/// The content of a LEADERINFO whose epoch the learner may join.
#[derive(Debug, Clone, Copy)]
pub(super) struct EpochOffer {
    pub(super) epoch: u32,
    pub(super) has_extensions: bool,
}

impl ConnectPhase {
    /// Sends this server's id and the newest epoch that it accepted on a new link.
    pub(super) fn send_learner_info(
        ctx: &mut RoleContext<'_>,
        role: LearnerRole,
        link: QuorumLink,
    ) -> Self {
        let accepted = Zxid::of_epoch(ctx.member.accepted_epoch);
        let info = Some(LearnerInfo {
            server: ctx.member.id,
            protocol_version: PROTOCOL_VERSION,
            config_version: ctx.member.membership.active().version(),
            history: Some(ctx.member.history_report()),
            has_clients: !ctx.replica.conns.is_empty(),
            own_line: Some(ctx.member.settings.own_line.clone().into()),
        });
        let packet = if role.is_observer {
            FromLearner::ObserverInfo { accepted, info }
        } else {
            FromLearner::FollowerInfo { accepted, info }
        };
        let buffer = EncodeBuffer::default();
        let mut uplink = MasterLink { link, buffer };
        uplink.send(ctx.replica, &packet);
        Self::AwaitingLeaderInfo(uplink)
    }

    /// Whether the learner waits for the result of the attempt with this number.
    pub(super) const fn is_dialling(&self, number: u64) -> bool {
        matches!(*self, Self::Dialling { attempt } if attempt == number)
    }

    /// The link to the master, once it is connected.
    pub(super) const fn link(&self) -> Option<QuorumLink> {
        match self {
            Self::Dialling { .. } | Self::BackingOff { .. } => None,
            Self::AwaitingLeaderInfo(uplink) => Some(uplink.link),
        }
    }

    /// Begins the synchronization.
    pub(super) fn begin_sync(
        self,
        ctx: &mut RoleContext<'_>,
        role: LearnerRole,
        offer: EpochOffer,
    ) -> SyncPhase {
        let Self::AwaitingLeaderInfo(uplink) = self else {
            unreachable!("a learner without a link receives no packets");
        };
        SyncPhase::begin(ctx, role, uplink, offer.epoch, offer.has_extensions)
    }
}

impl MasterDialler {
    pub(super) const fn new(leader: ServerId) -> Self {
        Self {
            master: leader,
            dial_count: 0,
            follower_deadline: None,
        }
    }

    pub(super) const fn master(&self) -> ServerId {
        self.master
    }

    pub(super) const fn follower_deadline(&self) -> Option<Duration> {
        self.follower_deadline
    }

    /// Whether the learner has used all its attempts to connect to the leader.
    pub(super) const fn is_exhausted(&self) -> bool {
        self.dial_count >= DIAL_ATTEMPTS_MAX
    }

    /// Begins another attempt to connect. The learner leaves its role at `deadline`. An observer
    /// keeps the second half of its time for the leader.
    pub(super) fn dial(
        &mut self,
        ctx: &mut RoleContext<'_>,
        role: LearnerRole,
        deadline: Duration,
    ) -> ConnectPhase {
        self.dial_count += 1;
        let attempt = ctx.member.next_dial_attempt();
        let until = deadline.saturating_sub(ctx.member.settings.answer_timeout() / 2);
        let follower = observer_master(ctx, role, attempt).filter(|_| ctx.now.monotonic < until);
        self.follower_deadline = follower.map(|_| until);
        let (to, port) = match follower {
            Some(follower) => (follower, LearnerPort::Observers),
            None => (role.leader, LearnerPort::Quorum),
        };
        self.master = to;
        ctx.push_effect(QuorumEffect::Dial { to, port, attempt });
        ConnectPhase::Dialling { attempt }
    }

    /// Begins the pause after a failed attempt, or leaves the role after too many.
    pub(super) fn dial_later(
        &self,
        ctx: &RoleContext<'_>,
        role: LearnerRole,
    ) -> Result<ConnectPhase, LeaveReason> {
        if self.is_exhausted() && self.master == role.leader {
            return Err(LeaveReason::LeaderUnreachable);
        }
        let wait = DIAL_DELAY_MIN * 2_u32.saturating_pow(self.dial_count - 1);
        let until = ctx.now.monotonic + wait.min(ctx.member.settings.dial_delay);
        Ok(ConnectPhase::BackingOff { until })
    }
}

impl EpochOffer {
    /// Checks the leader's first packet against this server's epochs. A voter that has accepted a
    /// newer epoch becomes an observer if the leader offers that, and leaves its role otherwise.
    pub(super) fn check(
        ctx: &mut RoleContext<'_>,
        role: &mut LearnerRole,
        packet: &FromLeader,
    ) -> Result<Self, LeaveReason> {
        let &FromLeader::LeaderInfo {
            zxid,
            protocol_version: PROTOCOL_VERSION..,
            without_vote,
            has_extensions,
            leader,
        } = packet
        else {
            return Err(LeaveReason::UnexpectedPacket);
        };
        let (seen, member) = (zxid.epoch(), &ctx.member);
        let (accepted, current) = (member.accepted_epoch, member.current_epoch);
        if seen < current {
            return Err(LeaveReason::LeaderEpochBehindData { seen, current });
        }
        // A voter that accepted an epoch has promised not to acknowledge transactions of older
        // ones. An observer's promise does not count.
        let has_promised = !role.is_observer || member.membership.quorums().is_voter(member.id);
        if has_promised && seen < accepted {
            if !without_vote {
                return Err(LeaveReason::OldEpoch { seen, accepted });
            }
            role.is_observer = true;
            ctx.push_effect(QuorumEffect::StateChanged(ServerState::Observing));
        }
        // A follower also accepts an observer whose election ended with another leader.
        role.leader = leader.unwrap_or(role.leader);
        Ok(Self {
            epoch: seen,
            has_extensions,
        })
    }
}

/// The follower that an observer connects to, or `None` for the leader. The choice spreads the
/// observers over the followers, and changes with each attempt. Under the same leader, an observer
/// with clients returns to its previous master.
fn observer_master(ctx: &RoleContext<'_>, role: LearnerRole, attempt: u64) -> Option<ServerId> {
    let member = &ctx.member;
    // If a reconfig makes this observer a voter, the leader may need it for a quorum. Followers
    // accept no observers until then.
    let may_use_follower = member.settings.has_observer_masters
        && !member.skips_observer_masters
        && !member.membership.quorums().is_voter(member.id);
    if !role.is_observer || !may_use_follower {
        return None;
    }
    let change = ctx
        .replica
        .leader_change
        .filter(|change| change.leader == role.leader);
    if let Some(previous) = change.and_then(|change| change.master) {
        return Some(previous).filter(|&master| master != role.leader);
    }
    let voters = member.membership.active().participants().map(|(id, _)| id);
    let followers: Vec<_> = voters.filter(|&id| id != role.leader).collect();
    let round = member.id.0.unsigned_abs().wrapping_add(attempt);
    let index = round.checked_rem(followers.len() as u64)?;
    followers.get(usize::try_from(index).ok()?).copied()
}
