//! One learner, as the leader or the observer master sees it (`LearnerHandler`, 3.9.5).

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use zk_proto::quorum::{EnsembleServer, HistoryStatus, LearnerInfo};
use zk_proto::{ServerId, Zxid};

use super::UNSOLICITED_PING_ZXID;
use super::plan::LearnerLog;
use crate::roles::member_state::MemberState;
use crate::{InputTime, LearnerDropReason, LearnerStatus, QuorumLink};

/// The progress of a learner. It only advances.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::roles) enum LearnerStage {
    /// It has sent no packet.
    New,
    /// It has sent its id and the newest epoch that it accepted.
    InfoReceived,
    /// It was sent the new epoch.
    EpochSent,
    /// It has acknowledged the new epoch, and sent its last zxid.
    EpochAcked,
    /// The log is being searched for the missing transactions.
    ReadingLog,
    /// It was sent everything that it lacks, and NEWLEADER after that.
    Syncing,
    /// It has acknowledged NEWLEADER: everything is on its disk.
    NewLeaderAcked,
    /// It may serve clients.
    Active,
}

#[derive(Debug)]
pub(in crate::roles) struct LearnerHandler {
    pub(in crate::roles) server: Option<ServerId>,
    pub(in crate::roles) is_observer: bool,
    pub(in crate::roles) stage: LearnerStage,
    /// Its report about its data when it connected. Apache's learners send none.
    pub(in crate::roles) history: Option<HistoryStatus>,
    /// The `server.N` line with which it has started. Apache's learners send none.
    pub(in crate::roles) own_line: Option<EnsembleServer>,
    /// The newest epoch that it accepted.
    pub(in crate::roles) accepted_epoch: u32,
    /// The version of its active membership when it connected to the leader.
    pub(in crate::roles) config_version: Zxid,
    /// The last transaction of its log when it connected.
    pub(in crate::roles) last_zxid: Zxid,
    /// The newest transaction that it knew as committed when it connected.
    committed_zxid: Zxid,
    /// Whether a snapshot would disconnect its clients.
    pub(super) has_clients: bool,
    /// The link is closed if no packet has arrived until this time.
    pub(in crate::roles) deadline: Duration,
    /// The oldest proposal that it has not acknowledged, and until when it must acknowledge that.
    pub(in crate::roles) oldest_unacked: Option<(Zxid, Duration)>,
    /// The newest transaction that it acknowledged before NEWLEADER. Apache's learners acknowledge
    /// from two threads (`Learner.syncWithLeader`, 3.8.0).
    pub(in crate::roles) early_ack: Option<Zxid>,
    /// The rounds of the pings that it has not answered.
    unanswered_pings: VecDeque<u64>,
    /// The newest round that it has answered.
    pub(in crate::roles) answered_ping_round: u64,
    /// The round of pings that a quorum must answer before the leader sends it the epoch. Set only
    /// while a learner waits that does not count in quorums.
    pub(in crate::roles) awaited_ping_round: Option<u64>,
    /// Packets to send as soon as the log is read.
    buffered_packets: Vec<Bytes>,
    /// The last transaction that is read from the log.
    pub(in crate::roles) log_read_end: Zxid,
    /// Transactions that were in memory when the reading began. They follow those in the log.
    pub(in crate::roles) txns_from_memory: Vec<(Zxid, Bytes)>,
}

impl LearnerHandler {
    /// A learner that has just connected.
    pub(in crate::roles) fn new(member: &MemberState, now: InputTime) -> Self {
        Self {
            server: None,
            is_observer: false,
            stage: LearnerStage::New,
            history: None,
            own_line: None,
            accepted_epoch: 0,
            config_version: Zxid::ZERO,
            last_zxid: Zxid::ZERO,
            committed_zxid: Zxid::ZERO,
            has_clients: false,
            deadline: now.monotonic + member.settings.transfer_timeout(),
            oldest_unacked: None,
            early_ack: None,
            unanswered_pings: VecDeque::new(),
            answered_ping_round: 0,
            awaited_ping_round: None,
            buffered_packets: Vec::new(),
            log_read_end: Zxid::ZERO,
            txns_from_memory: Vec::new(),
        }
    }

    /// Stores the content of the learner's first packet, except for its id.
    pub(in crate::roles) fn record_info(&mut self, info: LearnerInfo) {
        self.config_version = info.config_version;
        self.has_clients = info.has_clients;
        self.own_line = info.own_line.map(|line| *line);
        if let Some(report) = info.history {
            self.history = Some(report.status);
            self.committed_zxid = report.committed_zxid;
        }
    }

    /// Whether the learner with this id keeps its clients when a link ends, and repeats their
    /// writes on the next one. The membership must not decide this: it changes during a link, and
    /// the two ends may know different ones.
    pub(in crate::roles) const fn keeps_clients(&self, server: ServerId) -> bool {
        self.history.is_some() && !server.is_anonymous()
    }

    pub(super) const fn log(&self) -> LearnerLog {
        LearnerLog {
            last: self.last_zxid,
            committed: self.committed_zxid,
        }
    }

    /// The learner's state for operators, as soon as the learner has sent its id.
    pub(in crate::roles) fn status(&self, link: QuorumLink) -> Option<LearnerStatus> {
        Some(LearnerStatus {
            server: self.server?,
            link,
            is_observer: self.is_observer,
            is_synced: self.stage == LearnerStage::Active,
        })
    }

    /// The learner has read more of a snapshot or of the log. So it is alive, however long the
    /// transfer takes.
    pub(in crate::roles) fn on_snapshot_progress(&mut self, member: &MemberState, now: InputTime) {
        if !self.is_synced() {
            self.deadline = now.monotonic + member.settings.transfer_timeout();
        }
    }

    /// How long the learner may be silent after it has acknowledged NEWLEADER.
    ///
    /// Apache's learner sends nothing until UPTODATE, which waits behind the writes that were
    /// queued during the transfer. If the link can carry the writes, these take less time than the
    /// transfer.
    pub(in crate::roles) fn backlog_timeout(&self, member: &MemberState) -> Duration {
        if self.is_apache() {
            member.settings.transfer_timeout()
        } else {
            member.settings.sync_timeout()
        }
    }

    /// The time limit that the learner has exceeded, if any.
    pub(in crate::roles) fn check_timeouts(
        &self,
        member: &MemberState,
        now: InputTime,
    ) -> Result<(), LearnerDropReason> {
        let timeout = member.settings.sync_timeout();
        if let Some((zxid, deadline)) = self.oldest_unacked
            && self.is_synced()
            && deadline <= now.monotonic
        {
            return Err(LearnerDropReason::AckTimeout { zxid, timeout });
        }
        if now.monotonic < self.deadline {
            return Ok(());
        }
        match self.stage {
            // It has nothing to send until a quorum is synchronized.
            LearnerStage::NewLeaderAcked => Ok(()),
            LearnerStage::Active => Err(LearnerDropReason::Silent(timeout)),
            _ => Err(LearnerDropReason::SyncStalled(
                member.settings.transfer_timeout(),
            )),
        }
    }

    /// Whether it has sent its id without a report about its data.
    pub(in crate::roles) const fn is_apache(&self) -> bool {
        self.server.is_some() && self.history.is_none()
    }

    /// Whether proposals and commits are sent to it.
    pub(in crate::roles) fn receives_broadcast(&self) -> bool {
        self.stage >= LearnerStage::ReadingLog
    }

    /// Whether it has everything that was committed before this epoch.
    pub(in crate::roles) fn is_synced(&self) -> bool {
        self.stage >= LearnerStage::NewLeaderAcked
    }

    /// Whether it may still lack transactions that it has acknowledged.
    pub(in crate::roles) fn is_incomplete(&self) -> bool {
        !self.is_synced()
            && self
                .history
                .as_ref()
                .is_some_and(|history| history.is_incomplete)
    }

    /// A ping of this round was sent to it.
    pub(in crate::roles) fn on_ping_sent(&mut self, round: u64) {
        self.unanswered_pings.push_back(round);
    }

    /// A PING has arrived. It answers the oldest unanswered ping, because links keep the order. An
    /// [`UNSOLICITED_PING_ZXID`] one answers none.
    pub(in crate::roles) fn on_ping_answered(&mut self, zxid: Zxid) {
        if zxid != UNSOLICITED_PING_ZXID
            && let Some(round) = self.unanswered_pings.pop_front()
        {
            self.answered_ping_round = round;
        }
    }

    /// Keeps the packets until the log is read, or returns them if they can be sent now.
    pub(in crate::roles) fn buffer_during_log_read(&mut self, packets: Bytes) -> Option<Bytes> {
        if self.stage == LearnerStage::ReadingLog {
            self.buffered_packets.push(packets);
            None
        } else {
            Some(packets)
        }
    }

    /// The packets that were buffered, in order.
    pub(in crate::roles) fn take_buffered_packets(&mut self) -> Vec<Bytes> {
        core::mem::take(&mut self.buffered_packets)
    }
}
