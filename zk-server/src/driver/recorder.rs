//! Derives the loop's statistics from its inputs and effects. No decision depends on them.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use hashbrown::HashMap;
use zk_proto::quorum::{FromLeader, FromLearner, ServerState};
use zk_proto::{OpCode, Reader, Record as _, TxnHeader};
use zk_server_core::{ConnId, Core, Effect, Input, InputTime, QuorumEffect, QuorumInput};

use super::ensemble::EnsembleLinks;
use super::phase_timer::{CoreAfterPhase, PhaseTimer, PhaseWork};
use super::session_queues::{SessionQueue, SessionQueues};
use super::txn_latencies::{LoggedBatch, TxnLatencies};
use crate::context::ServerContext;
use crate::stats::{LatencyClass, to_millis};

pub(super) struct StatsRecorder {
    server: Arc<ServerContext>,
    /// The role that the effects have reported. `None` for a standalone server.
    role: Option<ServerState>,
    /// The work of the current phase of the iteration.
    work: PhaseWork,
    phase_timer: PhaseTimer,
    txn_latencies: TxnLatencies,
    /// The transactions that this iteration has logged.
    logged: Option<LoggedBatch>,
    queues: SessionQueues,
    queue_by_conn: HashMap<ConnId, SessionQueue>,
    /// The connections with requests or replies in this iteration.
    active_conns: Vec<ConnId>,
    client_messages: u64,
    /// The core's count at the end of the last iteration.
    steps_done: usize,
}

impl StatsRecorder {
    pub(super) fn new(server: Arc<ServerContext>, role: Option<ServerState>) -> Self {
        if let Some(role) = role {
            server
                .stats
                .quorum
                .on_role_changed(role, server.clock.elapsed());
        }
        let id = server.config.membership.as_ref().map(|member| member.id);
        Self {
            server,
            role,
            work: PhaseWork::default(),
            phase_timer: PhaseTimer::default(),
            txn_latencies: TxnLatencies::new(id),
            logged: None,
            queues: SessionQueues::default(),
            queue_by_conn: HashMap::new(),
            active_conns: Vec::new(),
            client_messages: 0,
            steps_done: 0,
        }
    }

    pub(super) fn on_iteration_begin(&mut self, now: InputTime) {
        self.queues.now_ms = to_millis(now.monotonic);
        self.phase_timer.begin_iteration(self.queues.now_ms);
    }

    /// Records requests that have waited for the loop since `sent_ms`.
    pub(super) fn on_requests_received(&mut self, count: usize, sent_ms: u64) {
        let prep = &self.server.stats.prep;
        prep.requests.fetch_add(count as u64, Relaxed);
        prep.queue_time
            .add_many(self.queues.now_ms.saturating_sub(sent_ms), count as u64);
    }

    pub(super) fn on_input(
        &mut self,
        now: InputTime,
        input: &Input,
        links: Option<&EnsembleLinks>,
    ) {
        self.work.has_input = true;
        let stats = &self.server.stats;
        match input {
            Input::Connect { request, .. } => {
                self.client_messages += 1;
                if request.session_id.0 == 0 {
                    stats.op_counts.on_create_session();
                }
            }
            Input::Requests { conn, requests } => {
                self.client_messages += 1;
                stats.op_counts.on_requests(requests);
                let queue = self.queue_by_conn.entry(*conn).or_default();
                self.active_conns.extend(queue.activate().then_some(*conn));
                self.queues.on_requests(queue, requests);
            }
            Input::Disconnected { conn, .. } => {
                if let Some(queue) = self.queue_by_conn.remove(conn) {
                    self.queues.on_closed(&queue);
                }
            }
            &Input::Flushed { zxid } => self.txn_latencies.on_flushed(zxid, self.role, now, stats),
            Input::Quorum(QuorumInput::FromLeader { packets, .. }) => {
                let (mut proposals, mut commits) = (0, 0);
                for packet in packets {
                    match packet {
                        FromLeader::Proposal { .. } => proposals += 1,
                        FromLeader::Commit { .. } | FromLeader::Inform { .. } => commits += 1,
                        _ => {}
                    }
                }
                stats
                    .quorum
                    .proposals_received
                    .fetch_add(proposals, Relaxed);
                stats.quorum.commits_received.fetch_add(commits, Relaxed);
            }
            Input::Quorum(QuorumInput::FromLearner { link, packets }) => {
                let (mut revalidations, mut acked) = (0, None);
                for packet in packets {
                    match packet {
                        FromLearner::Revalidate { .. } => revalidations += 1,
                        &FromLearner::Ack { zxid } => acked = Some(zxid),
                        _ => {}
                    }
                }
                stats.quorum.revalidations.fetch_add(revalidations, Relaxed);
                if let Some(learner) = links.and_then(|links| links.learner_stats(*link)) {
                    learner.on_received(packets);
                    let age_ms = |zxid| self.txn_latencies.proposal_age_ms(zxid, now);
                    if let Some(age_ms) = acked.and_then(age_ms) {
                        learner.on_acked(age_ms);
                    }
                }
            }
            _ => {}
        }
    }

    pub(super) fn on_effect(&mut self, effect: &Effect) {
        let stats = &self.server.stats;
        match effect {
            Effect::Reply {
                conn,
                header,
                response,
            } => {
                if let Some(queue) = self.queue_by_conn.get_mut(conn) {
                    self.active_conns.extend(queue.activate().then_some(*conn));
                    let latency_class = self.queues.on_reply(queue, header, response, stats);
                    self.work.has_read |= latency_class == LatencyClass::Read;
                    self.work.writes += u64::from(latency_class == LatencyClass::Update);
                }
            }
            &Effect::WatchesTriggered { event, watches } => {
                stats.watch_triggers.add(event, watches)
            }
            Effect::Append { record, .. } => {
                let Ok(header) = TxnHeader::decode(&mut Reader::new(record)) else {
                    return;
                };
                self.logged = Some(LoggedBatch {
                    last_zxid: header.zxid,
                    txns: self.logged.as_ref().map_or(0, |batch| batch.txns) + 1,
                    time_ms: header.time_ms,
                });
                if self.role == Some(ServerState::Leading) {
                    stats.quorum.on_proposal(record.len());
                }
                if matches!(self.role, None | Some(ServerState::Leading)) {
                    self.work.has_prepared = true;
                    self.work.has_closed_session |= header.op == OpCode::CLOSE_SESSION;
                }
            }
            Effect::Quorum(QuorumEffect::SendSnapshot { .. }) => {
                stats.quorum.snapshots_sent.fetch_add(1, Relaxed);
            }
            &Effect::Quorum(QuorumEffect::StateChanged(role)) => {
                self.role = Some(role);
                stats
                    .quorum
                    .on_role_changed(role, self.server.clock.elapsed());
            }
            _ => {}
        }
    }

    /// Times a phase of the iteration, if the core has handled an input in it.
    pub(super) fn on_phase_end(&mut self, core: &Core, links: Option<&EnsembleLinks>) {
        let work = std::mem::take(&mut self.work);
        if !work.has_input {
            return;
        }
        let core = CoreAfterPhase {
            applied_zxid: self.is_up_to_date(core).then(|| core.last_zxid()),
            has_long_txn: core.has_long_txn(),
            has_observers: self.role == Some(ServerState::Following)
                && links.is_some_and(EnsembleLinks::has_learners),
        };
        let now_ms = to_millis(self.server.clock.elapsed());
        self.phase_timer
            .finish_phase(now_ms, work, core, &self.server.stats.phases);
    }

    /// Records the iteration that began at `now`, after its effects are sent out.
    pub(super) fn on_iteration_end(&mut self, now: InputTime, core: &Core) {
        let stats = &self.server.stats;
        for conn in self.active_conns.drain(..) {
            if let Some(queue) = self.queue_by_conn.get_mut(&conn) {
                self.queues.record_connection_stats(queue, stats);
            }
        }
        self.queues.record_iteration_stats(stats);
        let phases = core.steps_done() - std::mem::replace(&mut self.steps_done, core.steps_done());
        stats
            .phases
            .turn_steps_max
            .fetch_max(phases as u64, Relaxed);
        if self.client_messages > 0 {
            stats
                .prep
                .queue_size
                .add(std::mem::take(&mut self.client_messages));
        }
        if let Some(batch) = self.logged.take().filter(|_| self.is_up_to_date(core)) {
            self.txn_latencies.add(batch, self.role, now, stats);
        }
        self.txn_latencies
            .on_applied(core.last_zxid(), self.role, now, stats);
        self.phase_timer
            .record_change_counts(core.change_counts(), &stats.phases);
        let now_ms = to_millis(self.server.clock.elapsed());
        self.phase_timer.finish_iteration(now_ms, &stats.phases);
    }

    /// A learner that is still synchronizing receives old transactions, which would distort the
    /// times.
    fn is_up_to_date(&self, core: &Core) -> bool {
        core.is_serving() || self.role == Some(ServerState::Leading)
    }
}
