//! The state of an ensemble member that does not depend on its role.

use alloc::collections::BTreeSet;
use alloc::string::ToString as _;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use zk_proto::Record as _;
use zk_proto::quorum::{
    ClusterId, EnsembleConfig, EnsembleKind, EnsembleServer, FromLeader, HistoryReport,
    HistoryStage, HistoryStatus, HistoryTag, LearnerInfo, PROTOCOL_VERSION,
};
use zk_proto::{ServerId, Zxid};

use super::server_kinds::ServerKinds;
use super::sync::push_effect;
use super::sync_times::{SYNCS_PER_EPOCH_WRITE, SyncTimes};
use crate::election::history_guard::OwnHistory;
use crate::history::voter_rank::VoterRank;
use crate::membership::{
    HistoryEnd, MembershipChange, MembershipEvent, MembershipState, have_same_members,
};
use crate::replica::Replica;
use crate::{
    Effect, EpochUpdate, InputTime, LearnerDropReason, LeaveReason, QuorumEffect, QuorumWarning,
};

/// How long a write to a slow disk may take. With syncs of 1 s and round trips of 300 ms, a learner
/// waits about 6 s for its leader. A shorter limit would cause an election.
const ANSWER_TIMEOUT_MIN: Duration = Duration::from_secs(10);

/// A shorter timeout would keep the servers busy with heartbeats.
const HEARTBEAT_TIMEOUT_MIN: Duration = Duration::from_millis(50);

/// Whether the server stays in its role. An error is the reason to leave it.
pub(crate) type RoleResult = Result<(), LeaveReason>;

/// Settings of a member of an ensemble.
#[derive(Debug, Clone)]
pub struct MemberSettings {
    /// This server's id.
    pub id: ServerId,
    /// The `server.N` line with which this server starts and opens its ports. A leader makes the
    /// server a voter only under this line.
    pub own_line: EnsembleServer,
    /// The length of a tick (`tickTime`). The limits below are numbers of ticks.
    pub tick: Duration,
    /// The time limit, in ticks, for a leader to gather a quorum and for a learner to synchronize
    /// (`initLimit`).
    pub init_limit: u32,
    /// After this many ticks without a packet, a peer counts as lost (`syncLimit`).
    pub sync_limit: u32,
    /// Whether a leader serves clients (`leaderServes`).
    pub leader_serves: bool,
    /// How many recent transactions a server keeps in memory, to synchronize learners that lack
    /// only a few (`commitLogCount`).
    pub recent_txns: usize,
    /// After this time without a heartbeat, a member suspects another one (`failover.timeoutMs`).
    /// With zero, only `sync_limit` applies.
    pub failover_timeout: Duration,
    /// The fewest voters that a reconfig may leave: two, unless `standaloneEnabled` is off.
    pub voters_min: usize,
    /// Whether followers synchronize observers (`observerMasterPort`), and observers connect to
    /// followers.
    pub has_observer_masters: bool,
    /// How long a server without a leader waits before it serves read-only clients
    /// (`readonlymode.enabled`). `None` means that it never does.
    pub read_only_after: Option<Duration>,
    /// The longest wait between two attempts to connect to the leader
    /// (`leaderConnectDelayDuringRetryMs`).
    pub dial_delay: Duration,
    /// Whether every learner receives a snapshot, even if it lacks only a few transactions
    /// (`forceSnapshotSync`).
    pub force_snapshot_sync: bool,
    /// After this many transactions in one epoch, the leader leaves its role. Then the next epoch
    /// begins before the zxids run out. A few more transactions can follow before the leader checks
    /// this.
    pub epoch_txns_max: u32,
    /// The status on disk when the server starts.
    pub history: HistoryStatus,
    /// The value of the last [`QuorumEffect::PersistPresumption`] before the start.
    pub presumes_our_members: bool,
    /// A random id, for the case that this server leads a history without one.
    pub unused_cluster_id: ClusterId,
    /// The voters that may run standalone with data. An empty server elects no empty leader until
    /// each has voted for an empty log, or [its probe](crate::QuorumInput::NoDataFound) has ended.
    pub awaited_voters: Vec<ServerId>,
}

impl MemberSettings {
    /// The highest safe value. The leader checks only at its ticks, and can make millions of
    /// transactions between two ticks.
    pub const EPOCH_TXNS_MAX: u32 = u32::MAX - (1 << 24);

    pub(crate) fn init_timeout(&self) -> Duration {
        self.tick * self.init_limit
    }

    pub(crate) fn sync_timeout(&self) -> Duration {
        self.tick * self.sync_limit
    }

    /// The time without a heartbeat after which this server suspects another one.
    pub(crate) fn heartbeat_timeout(&self) -> Duration {
        match self.failover_timeout {
            Duration::ZERO => self.sync_timeout(),
            timeout => timeout.max(HEARTBEAT_TIMEOUT_MIN),
        }
    }

    /// How long a peer may take to answer before synchronization begins. In this time it writes to
    /// its disk only a few times. `initLimit` is meant for data transfers, and some operators set
    /// it to hours. If it applied here, a leader with a hanging disk would block the ensemble for
    /// hours.
    pub(crate) fn answer_timeout(&self) -> Duration {
        self.init_timeout()
            .min(self.sync_timeout().max(ANSWER_TIMEOUT_MIN))
    }

    /// How long a learner may send nothing while it synchronizes.
    pub(crate) fn transfer_timeout(&self) -> Duration {
        self.init_timeout() + self.sync_timeout()
    }
}

#[derive(Debug)]
pub(crate) struct MemberState {
    pub(crate) id: ServerId,
    pub(crate) settings: MemberSettings,
    pub(crate) membership: MembershipState,
    /// The newest epoch that this server has accepted and written to disk.
    pub(crate) accepted_epoch: u32,
    /// The epoch of the last leader whose history this server has on disk.
    pub(crate) current_epoch: u32,
    /// The newest transaction sent to the log, and the newest one on disk.
    pub(crate) appended_zxid: Zxid,
    pub(crate) flushed_zxid: Zxid,
    /// The newest transaction that this server knew as committed before its current role. The value
    /// after a crash can be older.
    pub(crate) committed_zxid: Zxid,
    /// A committed zxid under which a leader has reported another transaction.
    pub(crate) lost_zxid: Option<Zxid>,
    /// The tag that storage installs together with the snapshot that it is receiving.
    pub(crate) snapshot_tag: Option<HistoryTag>,
    /// The cluster id, and whether this server may lack acknowledged transactions.
    pub(crate) history: HistoryStatus,
    /// A leader with a quorum knows the activity of this server's clients before this time.
    pub(crate) confirmed_at: Duration,
    /// The number of writes that the disk has completed.
    pub(super) completed_writes: u64,
    pub(super) sync_times: SyncTimes,
    pub(super) is_truncating_tail: bool,
    pending_epoch_update: Option<EpochUpdate>,
    dial_attempts: u64,
    /// Whether this server needs a snapshot, because its history is incomplete or differs from its
    /// leader's.
    pub(crate) needs_snapshot: bool,
    /// Whether this observer connects to the leader itself until it serves clients. It does so if
    /// the leader is to send it a snapshot, or if a follower has not synchronized it in time. A
    /// follower lets an observer wait whose history is longer than its own.
    pub(crate) skips_observer_masters: bool,
    /// Leaders whose digests differed from this server's.
    digest_mismatch_leaders: BTreeSet<ServerId>,
    pub(super) server_kinds: ServerKinds,
}

impl MemberState {
    pub(crate) fn new(
        settings: MemberSettings,
        membership: MembershipState,
        epochs: (u32, u32),
        last_zxid: Zxid,
    ) -> Self {
        let (accepted_epoch, current_epoch) = epochs;
        assert!(
            accepted_epoch >= current_epoch,
            "epoch {current_epoch} is current, {accepted_epoch} accepted"
        );
        Self {
            id: settings.id,
            history: settings.history.clone(),
            server_kinds: ServerKinds::new(settings.presumes_our_members),
            settings,
            membership,
            accepted_epoch,
            current_epoch,
            appended_zxid: last_zxid,
            flushed_zxid: last_zxid,
            committed_zxid: Zxid::ZERO,
            lost_zxid: None,
            snapshot_tag: None,
            confirmed_at: Duration::ZERO,
            completed_writes: 0,
            sync_times: SyncTimes::default(),
            is_truncating_tail: false,
            pending_epoch_update: None,
            dial_attempts: 0,
            skips_observer_masters: false,
            needs_snapshot: false,
            digest_mismatch_leaders: BTreeSet::new(),
        }
    }

    /// Checks whether this server accepts a learner that sends `info`.
    pub(crate) fn check_learner(&self, info: &LearnerInfo) -> Result<(), LearnerDropReason> {
        if info.protocol_version < PROTOCOL_VERSION {
            return Err(LearnerDropReason::ProtocolViolation);
        }
        if !self.membership.accepts_learner_version(info.config_version) {
            return Err(LearnerDropReason::NewerMembership(info.config_version));
        }
        if info.server == self.id {
            return Err(LearnerDropReason::OwnId);
        }
        let theirs = info.history.as_ref();
        match theirs.and_then(|theirs| self.own_history().conflict_with(info.server, theirs)) {
            Some(conflict) => Err(LearnerDropReason::HistoryConflict(conflict)),
            None => Ok(()),
        }
    }

    /// The report about this server's data, for votes and for its leader.
    pub(crate) fn history_report(&self) -> HistoryReport {
        HistoryReport {
            status: self.history.clone(),
            committed_zxid: self.committed_zxid,
        }
    }

    pub(crate) fn own_history(&self) -> OwnHistory {
        OwnHistory {
            id: self.id,
            report: self.history_report(),
            current_epoch: self.current_epoch,
            is_empty: self.is_empty(),
        }
    }

    /// Whether this server has no transaction, and has never synchronized with a leader.
    pub(crate) fn is_empty(&self) -> bool {
        (self.appended_zxid, self.current_epoch) == (Zxid::ZERO, 0)
            && !matches!(self.pending_epoch_update, Some(EpochUpdate::Current(_)))
    }

    /// A server without a transaction has no only copy to protect. Its id shows only that it has
    /// run alone.
    pub(crate) fn forget_id_without_data(&mut self) {
        let has_no_data = self.flushed_zxid == Zxid::ZERO;
        self.history
            .tag
            .take_if(|tag| tag.stage == HistoryStage::Unreplicated && has_no_data);
    }

    /// Whether a leader's tag may replace this server's. A final id never changes, and never
    /// becomes a proposal again.
    pub(crate) fn accepts_tag(&self, tag: &HistoryTag) -> bool {
        let final_id = self.history.final_id();
        final_id.is_none_or(|id| id == tag.id && tag.is_final())
    }

    /// Stores a leader's tag, if this server accepts it.
    pub(crate) fn store_history_tag(&mut self, replica: &mut Replica, tag: HistoryTag) {
        if self.accepts_tag(&tag) && self.history.tag.as_ref() != Some(&tag) {
            self.history.tag = Some(tag.clone());
            // The mark stays as it is: a pending write of the current epoch may remove it.
            let update = HistoryStatus {
                tag: Some(tag),
                is_incomplete: false,
            };
            replica
                .effects
                .push(Effect::Quorum(QuorumEffect::PersistHistory(update)));
        }
    }

    /// Records that this server may have lost transactions that it acknowledged.
    pub(crate) fn mark_incomplete(&mut self, replica: &mut Replica) {
        self.history.is_incomplete = true;
        replica
            .effects
            .push(Effect::Quorum(QuorumEffect::PersistHistory(
                self.history.clone(),
            )));
    }

    /// The UPTODATE for a learner. A ping comes first if all members count as ours, because the
    /// learner must know that for the passwords of its first sessions (ADR 1).
    pub(crate) fn encode_up_to_date(&self, zxid: Zxid) -> Bytes {
        let are_ours = self.ensemble_kind() != EnsembleKind::MaybeMixed;
        let ping = are_ours.then(|| self.encode_ping(zxid));
        let packets = [ping.unwrap_or_default(), FromLeader::UpToDate.to_bytes()];
        packets.concat().into()
    }

    /// A ping for learners.
    pub(crate) fn encode_ping(&self, zxid: Zxid) -> Bytes {
        let ensemble = self.ensemble_kind();
        FromLeader::Ping { zxid, ensemble }.to_bytes()
    }

    /// Returns an unused number for an attempt to connect to a leader.
    pub(crate) fn next_dial_attempt(&mut self) -> u64 {
        self.dial_attempts += 1;
        self.dial_attempts
    }

    /// Handles a digest that differs from the leader's. The leader may be the wrong one, and this
    /// tree may contain an acknowledged write, so the server keeps it. Once this has happened under
    /// so many leaders that they are a quorum, the server leaves its role and requests a snapshot.
    pub(crate) fn on_digest_mismatch(&mut self, leader: ServerId, zxid: Zxid) -> RoleResult {
        self.digest_mismatch_leaders.insert(leader);
        if !(self.membership.quorums())
            .is_joint_quorum_by(|id| self.digest_mismatch_leaders.contains(&id))
        {
            return Ok(());
        }
        self.digest_mismatch_leaders.clear();
        self.needs_snapshot = true;
        Err(LeaveReason::DigestMismatch { zxid })
    }

    /// Passes an event to the membership, and reports a change to the driver.
    pub(crate) fn on_membership_event(
        &mut self,
        replica: &mut Replica,
        event: MembershipEvent<'_>,
    ) {
        let change = self.membership.on(event);
        self.report_membership_change(replica, change);
    }

    /// Lets the driver update the disk and the links, and the replica its times for snapshots.
    pub(crate) fn report_membership_change(&self, replica: &mut Replica, change: MembershipChange) {
        if change.is_durable() {
            let persist = QuorumEffect::PersistMembership {
                active_config: self.membership.active().clone(),
                proposed: self.membership.proposed().cloned(),
            };
            replica.effects.push(Effect::Quorum(persist));
        }
        if change != MembershipChange::None {
            replica.set_voter_rank(VoterRank::of(self.id, self.membership.active()));
            let changed = QuorumEffect::MembershipChanged(self.membership.known().clone());
            replica.effects.push(Effect::Quorum(changed));
        }
    }

    /// Lets the memberships follow the history on disk. The tree and the tail must have all of it.
    pub(crate) fn on_recovered(
        &mut self,
        replica: &mut Replica,
        previous_config: Option<EnsembleConfig>,
        now: InputTime,
    ) {
        let history = HistoryEnd {
            last_zxid: self.appended_zxid,
            committed_zxid: self.committed_zxid,
            current_epoch: self.current_epoch,
            config: replica.logged_config(),
            previous_config: replica
                .tail
                .previous_config(&replica.tree)
                .or(previous_config),
        };
        self.on_membership_event(replica, MembershipEvent::Recovered(history));
        replica.set_voter_rank(VoterRank::of(self.id, self.membership.active()));
        // Clients must not see a membership before its transaction.
        if !replica.is_awaiting_leader() {
            self.write_config_node(replica, now);
        }
    }

    /// Like [`on_recovered`](Self::on_recovered), and warns if the history has newer members than
    /// the configuration. A server writes its configuration first, so someone has replaced it.
    pub(crate) fn on_started(
        &mut self,
        replica: &mut Replica,
        previous_config: Option<EnsembleConfig>,
        now: InputTime,
    ) {
        let in_file = self.membership.latest().clone();
        self.on_recovered(replica, previous_config, now);
        let in_data = self.membership.latest();
        if in_data.version() > in_file.version() && !have_same_members(in_data, &in_file) {
            let warning = QuorumWarning::ConfiguredMembersIgnored {
                in_file: in_file.version(),
                in_data: in_data.version(),
            };
            push_effect(replica, QuorumEffect::Warn(warning));
        }
    }

    /// Writes the active membership to the znode that clients read. If the znode already contains a
    /// proposed membership from the history, it stays: a server that receives this state must know
    /// the proposal.
    pub(crate) fn write_config_node(&self, replica: &mut Replica, now: InputTime) {
        let in_history = replica.logged_config().map(|config| config.version());
        let proposed = self.membership.proposed().map(EnsembleConfig::version);
        if proposed.is_some() && proposed == in_history {
            return;
        }
        let active = self.membership.active();
        let (text, version) = (active.to_string(), active.version());
        replica.tree.set_config(&text, version, now.wall_ms);
    }

    /// Whether all writes to the disk are complete.
    pub(crate) fn is_disk_idle(&self) -> bool {
        self.pending_epoch_update.is_none()
            && !self.is_truncating_tail
            && self.flushed_zxid == self.appended_zxid
    }

    /// Notes that the disk is about to get a write.
    fn begin_write(&mut self, replica: &Replica) {
        if self.is_disk_idle() {
            self.sync_times.on_write_begun(replica.scheduler.now());
        }
    }

    /// Appends a transaction to the log.
    ///
    /// # Panics
    /// If the transaction does not follow the last one.
    pub(crate) fn append_to_log(&mut self, replica: &mut Replica, zxid: Zxid, record: Bytes) {
        assert!(
            is_next_zxid(self.appended_zxid, zxid),
            "{zxid} does not follow {}",
            self.appended_zxid
        );
        self.begin_write(replica);
        self.appended_zxid = zxid;
        replica.append_to_log(zxid, record);
    }

    /// Notes that the log is on disk up to `zxid`.
    pub(crate) fn on_flushed(&mut self, replica: &mut Replica, zxid: Zxid) {
        assert!(
            zxid <= self.appended_zxid,
            "flushed {zxid}, appended up to {}",
            self.appended_zxid
        );
        self.flushed_zxid = zxid;
        self.completed_writes += 1;
        self.sync_times
            .on_write_completed(replica.scheduler.now(), 1);
        replica.history.recent.flushed_zxid = Some(zxid);
    }

    /// Removes the transactions after `target` from the log. That takes effect in
    /// [`on_tail_truncated`](Self::on_tail_truncated).
    pub(crate) fn truncate_tail(&mut self, replica: &mut Replica, target: Zxid) {
        self.begin_write(replica);
        self.is_truncating_tail = true;
        push_effect(replica, QuorumEffect::TruncateTail(target));
    }

    pub(crate) fn on_tail_truncated(&mut self, replica: &mut Replica, last: Zxid, now: InputTime) {
        self.is_truncating_tail = false;
        self.appended_zxid = last;
        self.on_flushed(replica, last);
        replica.tail.truncate(last);
        self.on_recovered(replica, None, now);
    }

    /// Writes an epoch to the disk. It takes effect in
    /// [`on_epoch_persisted`](Self::on_epoch_persisted).
    pub(crate) fn persist_epoch(&mut self, replica: &mut Replica, promise: EpochUpdate) {
        assert_eq!(
            self.pending_epoch_update, None,
            "the write of an earlier epoch is not complete"
        );
        let is_due = match promise {
            EpochUpdate::Accepted(epoch) => epoch > self.accepted_epoch,
            EpochUpdate::Current(epoch) => {
                (self.current_epoch..=self.accepted_epoch).contains(&epoch)
            }
        };
        assert!(
            is_due,
            "{promise:?} after {} and {}",
            self.accepted_epoch, self.current_epoch
        );
        self.begin_write(replica);
        self.pending_epoch_update = Some(promise);
        replica
            .effects
            .push(Effect::Quorum(QuorumEffect::PersistEpoch(promise)));
    }

    /// Handles the end of the write that [`persist_epoch`](Self::persist_epoch) began.
    pub(crate) fn on_epoch_persisted(&mut self, now: Duration) {
        self.completed_writes += 1;
        match self.pending_epoch_update.take() {
            Some(EpochUpdate::Accepted(epoch)) => {
                self.accepted_epoch = epoch;
                self.sync_times
                    .on_write_completed(now, SYNCS_PER_EPOCH_WRITE);
            }
            Some(EpochUpdate::Current(epoch)) => {
                self.current_epoch = epoch;
                self.history.is_incomplete = false;
                // This write may have waited for other files, so its time is no measurement.
                self.sync_times.on_write_begun(now);
            }
            None => panic!("no epoch was promised"),
        }
    }
}

/// Whether no transaction is missing between `last` and `next`: `next` has the next counter, or is
/// the first of a newer epoch.
pub(crate) fn is_next_zxid(last: Zxid, next: Zxid) -> bool {
    next == last.next() || (next.epoch() > last.epoch() && next.counter() == 1)
}
