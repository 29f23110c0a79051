//! The bugs of [`InjectedBug`] in a server, except those of its disk and storage.

use zk_proto::quorum::{
    ClusterId, EnsembleConfig, FromLeader, FromLearner, HistoryStage, HistoryTag, PreVoteStance,
    ServerState,
};
use zk_proto::{EventType, OpCode, Request, Xid, Zxid};
use zk_server_core::tree::RecoveredState;
use zk_server_core::{
    Effect, Input, InputTime, MemberSettings, QuorumEffect, QuorumInput, QuorumLink,
};

use super::SimServer;
use super::process::SimProcess;
use crate::injected::InjectedBug;

impl SimServer {
    /// The membership with which this server starts.
    pub(super) fn initial_membership(
        &self,
        injected: Option<InjectedBug>,
        all: EnsembleConfig,
    ) -> EnsembleConfig {
        if injected != Some(InjectedBug::OldMembership) || self.id.0 > 2 {
            return all;
        }
        let servers = all.servers().iter().filter(|(id, _)| id.0 <= 3);
        let servers = servers.map(|(&id, server)| (id, server.clone())).collect();
        EnsembleConfig::new(servers, None, Zxid::ZERO).expect("three voters")
    }
}

/// Changes the facts with which a member starts.
pub(super) fn distort_settings(injected: InjectedBug, settings: &mut MemberSettings) {
    match injected {
        InjectedBug::ClusterIdIgnored => {
            settings.unused_cluster_id = ClusterId(0);
            if let Some(tag) = &mut settings.history.tag {
                *tag = HistoryTag::new(ClusterId(0), tag.stage);
            }
        }
        InjectedBug::CorruptMemberVotes => {
            settings.history.is_incomplete = false;
            // The checks must find the lost writes, and not only the reads from an empty tree.
            settings.read_only_after = None;
        }
        InjectedBug::StandaloneOverlooked => settings.awaited_voters.clear(),
        _ => {}
    }
}

/// Replaces the membership in a recovered history by the one in the files.
pub(super) fn forget_reconfigs(state: &mut RecoveredState, configured: &EnsembleConfig) {
    let recorded = state.tree.config().map(|config| config.version());
    if recorded > Some(configured.version()) && recorded <= Some(state.committed_zxid) {
        let text = configured.to_string();
        state.tree.set_config(&text, configured.version(), 0);
        state.previous_config = None;
    }
}

impl SimProcess {
    /// Changes an input on its way to the core. Returns `None` if the bug drops the input.
    pub(super) fn distort_input(
        &mut self,
        injected: InjectedBug,
        tick_count: u128,
        mut input: Input,
    ) -> Option<Input> {
        let last = self.core.last_zxid();
        match (injected, &mut input) {
            (InjectedBug::WatchesRegisteredLate, Input::Requests { requests, .. }) => {
                for request in requests {
                    if let Ok(Request::SetWatches(watches)) = &mut request.request {
                        watches.relative_zxid = last;
                    }
                }
            }
            (
                InjectedBug::TouchesForgotten,
                Input::Quorum(QuorumInput::FromLearner { packets, .. }),
            ) => {
                for packet in packets {
                    if let FromLearner::Ping { touched, .. } = packet {
                        touched.clear();
                    }
                }
            }
            (
                InjectedBug::ExpiryPausedTooLong,
                Input::Quorum(QuorumInput::FromLearner { link, packets }),
            ) => self.withhold_ping_answers(tick_count, *link, packets),
            (
                InjectedBug::ProposalForgotten | InjectedBug::InformForgotten,
                Input::Quorum(QuorumInput::FromLeader { packets, .. }),
            ) if !self.core.is_serving() => {
                *packets = drop_packets(injected, std::mem::take(packets));
            }
            // The learner would notice these bugs by the leader's header, and take a snapshot.
            // Apache's leaders send no header.
            (
                InjectedBug::DiffWithHole | InjectedBug::TruncForgotten,
                Input::Quorum(QuorumInput::FromLeader { packets, .. }),
            ) => {
                for packet in packets {
                    if let FromLeader::Diff { common, .. } | FromLeader::Trunc { common, .. } =
                        packet
                    {
                        *common = None;
                    }
                }
            }
            // An established history would make an empty member abstain.
            (
                InjectedBug::CorruptMemberVotes,
                Input::Quorum(QuorumInput::Vote { notification, .. }),
            ) => {
                let report = notification.history.as_mut();
                if let Some(tag) = report.and_then(|report| report.status.tag.as_mut()) {
                    tag.stage = tag.stage.min(HistoryStage::Unreplicated);
                }
            }
            (InjectedBug::HeartbeatsIgnored, Input::Heartbeat { .. }) => return None,
            (InjectedBug::ReadsNeedLeader, Input::Requests { requests, .. })
                if !self.core.is_serving()
                    && requests
                        .iter()
                        .all(|request| request.header.op == OpCode::EXISTS) =>
            {
                return None;
            }
            (
                InjectedBug::RejoinLoadsTree,
                Input::Quorum(QuorumInput::FromLearner { packets, .. }),
            ) if self.core.is_serving() => {
                for packet in packets {
                    if let FromLearner::AckEpoch { last_zxid, .. } = packet {
                        *last_zxid = Zxid(-1);
                    }
                }
            }
            (
                InjectedBug::PreVoteSkipped,
                Input::Heartbeat {
                    from, heartbeat, ..
                },
            ) if heartbeat.leader != Some(*from) => {
                heartbeat.stance = PreVoteStance::Opposes;
            }
            (InjectedBug::StuckLinkOverlooked, Input::Heartbeat { received_bytes, .. }) => {
                *received_bytes = None;
            }
            (
                InjectedBug::CommittedWriteRepeated,
                Input::Quorum(QuorumInput::FromLearner { packets, .. }),
            ) if self.has_just_begun_epoch() => {
                let repeated = packets.iter().find(|packet| is_write(packet)).cloned();
                packets.extend(repeated);
            }
            (InjectedBug::DeafToVotes, Input::Quorum(QuorumInput::VoterDisconnected(_))) => {
                self.ignores_votes = true;
            }
            (InjectedBug::DeafToVotes, Input::Quorum(QuorumInput::Vote { .. }))
                if self.ignores_votes =>
            {
                return None;
            }
            _ => {}
        }
        Some(input)
    }

    /// Changes the effects of an iteration.
    pub(super) fn distort_effects(
        &mut self,
        injected: InjectedBug,
        now: InputTime,
        effects: &mut Vec<Effect>,
    ) {
        match injected {
            InjectedBug::EpochBeforeHistory => self.defer_log_writes(now, effects),
            InjectedBug::EventAfterReply => {
                effects.sort_by_key(|effect| matches!(effect, Effect::Notify { .. }));
            }
            InjectedBug::EventTwice => {
                let repeated = effects.iter().filter_map(|effect| match effect {
                    Effect::Notify { conn, notification }
                        if notification.event.event == EventType::NodeChildrenChanged =>
                    {
                        let (conn, notification) = (*conn, notification.clone());
                        Some(Effect::Notify { conn, notification })
                    }
                    _ => None,
                });
                effects.extend(repeated.collect::<Vec<_>>());
            }
            InjectedBug::SyncWithoutQuorum if self.core.pending_sync_count() > 0 => {
                self.answer_own_pings(now, effects);
            }
            InjectedBug::TailShown if !self.core.is_serving() => {
                for effect in effects {
                    if let Effect::Reply { header, .. } = effect
                        && header.xid == Xid::PING
                    {
                        header.zxid = header
                            .zxid
                            .max(self.disk.flushed_zxid().unwrap_or_default());
                    }
                }
            }
            InjectedBug::ElectionDropsEvents => {
                let epoch = self.core.accepted_epoch().unwrap_or_default();
                effects.retain(|effect| {
                    !matches!(effect, Effect::Notify { notification, .. }
                        if notification.zxid > Zxid::ZERO && notification.zxid.epoch() < epoch)
                });
            }
            InjectedBug::ReplacedLeaderKeepsClients if self.core.pending_sync_count() == 0 => {
                self.answer_own_pings(now, effects)
            }
            InjectedBug::ElectionClosesClients if self.core.leader().is_none() => {
                let conns: Vec<_> = self
                    .core
                    .sessions()
                    .filter_map(|session| session.conn)
                    .collect();
                for conn in conns {
                    self.core.shed_connection(conn);
                }
                effects.extend(self.core.drain_effects());
            }
            InjectedBug::WarningDropped => effects.retain(|effect| {
                !matches!(
                    effect,
                    Effect::Quorum(QuorumEffect::DisconnectingClients(_))
                )
            }),
            InjectedBug::RepliesSwapped => swap_replies(effects),
            InjectedBug::ZxidOfLater => {
                for effect in effects {
                    if let Effect::Reply { header, .. } = effect {
                        header.zxid = self.core.last_zxid();
                    }
                }
            }
            _ => {}
        }
    }

    /// Withholds a learner's answers to pings during five of each twenty ticks, and passes them on
    /// afterwards. The reports about sessions always pass at once.
    fn withhold_ping_answers(
        &mut self,
        tick_count: u128,
        link: QuorumLink,
        packets: &mut Vec<FromLearner>,
    ) {
        let withheld = self.withheld_ping_answers.entry(link).or_default();
        if tick_count % 20 >= 5 {
            packets.splice(..0, withheld.drain(..));
            return;
        }
        for packet in packets {
            if let FromLearner::Ping { zxid, .. } = packet {
                // A ping with zxid 0 answers no ping of the leader.
                let zxid = std::mem::replace(zxid, Zxid::ZERO);
                let touched = Vec::new();
                withheld.push(FromLearner::Ping { zxid, touched });
            }
        }
    }

    /// Whether this server leads an epoch that is not the first and has few transactions.
    fn has_just_begun_epoch(&self) -> bool {
        let zxid = self.core.reported_zxid();
        zxid.epoch() > 1 && zxid.counter() < 3
    }

    /// Answers the leader's pings in the name of its learners.
    fn answer_own_pings(&mut self, now: InputTime, effects: &mut Vec<Effect>) {
        for learner in self.core.learners() {
            let ping = FromLearner::Ping {
                zxid: self.core.reported_zxid(),
                touched: Vec::new(),
            };
            if learner.is_synced {
                let (link, packets) = (learner.link, vec![ping]);
                let input = QuorumInput::FromLearner { link, packets };
                self.core.handle(now, Input::Quorum(input));
            }
        }
        effects.extend(self.core.drain_effects());
    }

    /// Reports the transactions of a synchronizing learner as flushed before they are written. They
    /// go to the disk when the server serves, or when another effect needs the log.
    fn defer_log_writes(&mut self, now: InputTime, effects: &mut Vec<Effect>) {
        let is_ready = self.core.is_serving() || self.core.state() == Some(ServerState::Leading);
        if is_ready || effects.iter().any(needs_log) {
            effects.splice(..0, self.deferred_effects.drain(..));
            return;
        }
        let is_append = |effect: &mut Effect| matches!(effect, Effect::Append { .. });
        let late: Vec<_> = effects.extract_if(.., is_append).collect();
        if let Some(&Effect::Append { zxid, .. }) = late.last() {
            self.deferred_effects.extend(late);
            self.core.handle(now, Input::Flushed { zxid });
            effects.extend(self.core.drain_effects());
        }
    }
}

/// Whether a learner forwards a numbered request of a client.
fn is_write(packet: &FromLearner) -> bool {
    matches!(packet, FromLearner::Request { xid, .. } if xid.0 > 0)
}

/// Whether the disk needs the log to carry out an effect.
fn needs_log(effect: &Effect) -> bool {
    matches!(
        effect,
        Effect::Snapshot(_)
            | Effect::Quorum(
                QuorumEffect::TruncateTail(_)
                    | QuorumEffect::Truncate { .. }
                    | QuorumEffect::ReceiveSnapshot { .. }
                    | QuorumEffect::ReadLog { .. }
            )
    )
}

/// The packets that the bug does not drop.
fn drop_packets(injected: InjectedBug, packets: Vec<FromLeader>) -> Vec<FromLeader> {
    let commits: Vec<Zxid> = packets
        .iter()
        .filter_map(|packet| match packet {
            FromLeader::Commit { zxid } => Some(*zxid),
            _ => None,
        })
        .collect();
    let is_kept = |packet: &FromLeader| match packet {
        FromLeader::Proposal { zxid, .. } => {
            injected != InjectedBug::ProposalForgotten || commits.contains(zxid)
        }
        FromLeader::Inform { .. } => injected != InjectedBug::InformForgotten,
        _ => true,
    };
    packets.into_iter().filter(is_kept).collect()
}

/// Swaps the first two consecutive replies to the same connection.
fn swap_replies(effects: &mut [Effect]) {
    let is_reply = |effect: &Effect| match effect {
        Effect::Reply { conn, header, .. } if header.xid != Xid::PING => Some(*conn),
        _ => None,
    };
    let first = effects
        .array_windows()
        .position(|[one, next]| is_reply(one).is_some() && is_reply(one) == is_reply(next));
    if let Some(first) = first {
        effects.swap(first, first + 1);
    }
}
