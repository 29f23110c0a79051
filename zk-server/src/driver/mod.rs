//! The loop that owns the core. It passes inputs to the core and sends out the effects.
//!
//! ```text
//! connections ── requests (bounded) ──┐                  ┌──> one batch of replies per connection
//! servers ────── packets, votes ──────┼──> core, effects ┼──> one batch of packets per link
//! storage ────── flushed ─────────────┤                  ├──> one batch of appends
//! timer ──────────────────────────────┘                  └──> snapshot
//! ```
//!
//! An iteration passes all waiting messages to the core, lets the core's scheduler do a limited
//! amount of work, and sends out the effects only at its end. So a busy server needs few wake-ups.
//!
//! The core decides whose work is next. The loop has one handler for each effect.

mod dispatcher;
mod ensemble;
mod phase_timer;
mod recorder;
mod session_queues;
#[cfg(test)]
mod tests;
mod txn_latencies;

use std::future::{poll_fn, ready};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::mpsc;
use tokio::task::yield_now;
use tokio::time::sleep;
use tracing::{error, info, warn};
use zk_proto::ServerId;
use zk_proto::quorum::{ElectionMessage, ServerState};
use zk_server_core::{Core, Input, InputTime, MemorySample, QuorumInput};

use crate::context::ServerContext;
use crate::error::ServerError;
use crate::lifecycle::READY_TEXT;
use crate::lifecycle::status::ServerStatus;
use crate::limits::available_memory::{LimitFollower, ResidentSampler};
use crate::limits::log_limit::warn_limited;
use crate::messages::{CoreQuery, ToCore};
use crate::monitoring::audit::AuditLog;
use crate::peers::{FromPeer, LinkTraffic, PeerContext, PeerReceivers};
use crate::storage::{FromStorage, StorageThread};
use dispatcher::EffectDispatcher;
use ensemble::EnsembleLinks;
use recorder::StatsRecorder;

/// Maximum number of messages that an iteration takes from one queue. Their effects leave before
/// the loop takes more.
const MESSAGES_PER_ITERATION: usize = 256;
/// While writes wait for the audit log, the loop checks this often whether they may continue.
const AUDIT_CHECK_INTERVAL: Duration = Duration::from_millis(5);
/// Time for which a stopping member waits for outstanding transactions. Without a quorum, they
/// would never be committed. A write can need two round trips of 300 ms and two syncs of 1 s. The
/// clients of unfinished writes get no result.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(4);

/// The loop and the state that it owns.
pub(crate) struct ServerDriver {
    pub(crate) core: Core,
    pub(crate) server: Arc<ServerContext>,
    pub(crate) messages: mpsc::Receiver<ToCore>,
    pub(crate) queries: mpsc::Receiver<CoreQuery>,
    pub(crate) storage: StorageThread,
    pub(crate) from_storage: mpsc::UnboundedReceiver<FromStorage>,
    /// `None` unless `audit.enable` is set.
    pub(crate) audit: Option<AuditLog>,
    /// The other servers, if this server is in an ensemble.
    pub(crate) peers: Option<(Arc<PeerContext>, PeerReceivers)>,
    /// The memory in the configuration, before the start has fitted it to the process.
    pub(crate) memory_bytes_max: usize,
}

impl ServerDriver {
    /// Serves clients until the server stops, then waits until all appended transactions are on
    /// disk. When this returns, all replies are posted and the connections are still open.
    ///
    /// # Errors
    /// [`ServerError`] if storage failed or the server must not continue. The server acknowledges
    /// nothing after such an error.
    pub(crate) async fn run(self) -> Result<(), ServerError> {
        let Self {
            core,
            server,
            mut messages,
            mut queries,
            storage,
            mut from_storage,
            audit,
            peers,
            memory_bytes_max,
        } = self;
        let clock = server.clock;
        let stop = server.stop.clone();
        let (ensemble, mut peers) = match peers {
            Some((peers, messages)) => {
                let ensemble = EnsembleLinks::new(peers, clock.elapsed());
                (Some(ensemble), messages)
            }
            None => (None, PeerReceivers::for_standalone()),
        };
        let has_peers = ensemble.is_some();
        let dispatcher = EffectDispatcher::new(Arc::clone(&server), storage, audit, ensemble);
        let mut state = LoopState::new(core, server, dispatcher, memory_bytes_max);
        let mut stop = pin!(stop.cancelled());
        let mut waiting = Vec::with_capacity(MESSAGES_PER_ITERATION);
        // On a single-threaded runtime, connections and links can run only while the loop waits or
        // yields. They must write the replies of one iteration before the next one begins.
        let shares_thread = Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread;
        // The deadline to which the timer is set.
        let mut armed = None;
        let mut timer = pin!(sleep(Duration::ZERO));
        // The core has effects even before its first input.
        state.end_iteration(clock.now())?;
        loop {
            // The timer is only moved to an earlier deadline. If it then fires too early, this
            // costs one iteration. Moving it with every request would cost more.
            //
            // Work that is due at once needs no timer. An expired timer would wake this task, and
            // the runtime would then run the next chunk without polling the sockets first.
            let deadline = state.next_deadline();
            let has_work = deadline == Some(Duration::ZERO);
            if let Some(deadline) = deadline.filter(|_| !has_work)
                && armed.is_none_or(|armed| deadline < armed)
            {
                armed = Some(deadline);
                timer.as_mut().reset(clock.to_instant(deadline).into());
            }
            let (mut from_disk, mut from_election) = (None, None);
            let (mut from_peer, mut from_leader) = (None, None);
            let reads_learners = has_peers && state.core.accepts_learner_packets();
            let reads_leader = has_peers && state.core.accepts_leader_packets();
            let mut has_waited = false;
            let note_wait = poll_fn(|_| {
                has_waited = true;
                Poll::Pending
            });
            tokio::select! {
                biased;
                () = &mut stop, if state.shutdown_deadline.is_none() => {
                    state.begin_shutdown(clock.now());
                }
                Some(from) = from_storage.recv() => from_disk = Some(from),
                Some(from) = peers.from_election.recv(), if has_peers => from_election = Some(from),
                Some(from) = peers.from_others.recv(), if reads_learners => {
                    from_peer = Some(from);
                }
                Some(from) = peers.from_leader.recv(), if reads_leader => {
                    from_leader = Some(from);
                }
                Some(query) = queries.recv() => query(&mut state.core),
                _ = messages.recv_many(&mut waiting, MESSAGES_PER_ITERATION) => {}
                () = &mut timer, if armed.is_some() => armed = None,
                () = ready(()), if has_work => {}
                () = note_wait => {}
            }
            // An arm can starve all later ones, so each iteration also serves the other sources.
            let has_skipped_queries = from_disk.is_some()
                || from_election.is_some()
                || from_peer.is_some()
                || from_leader.is_some();
            if has_skipped_queries && let Ok(query) = queries.try_recv() {
                query(&mut state.core);
            }
            if shares_thread && !has_waited || has_work {
                yield_now().await;
            }
            let now = clock.now();
            state.recorder.on_iteration_begin(now);
            while let Some(from) = from_disk.take().or_else(|| from_storage.try_recv().ok()) {
                state.on_storage_message(now, from)?;
            }
            if has_peers {
                state.take_packets(now, from_election, &mut peers.from_election, |_| true)?;
                let accepts = Core::accepts_learner_packets;
                state.take_packets(now, from_peer, &mut peers.from_others, accepts)?;
                let accepts = Core::accepts_leader_packets;
                state.take_packets(now, from_leader, &mut peers.from_leader, accepts)?;
            }
            while waiting.len() < MESSAGES_PER_ITERATION
                && let Ok(message) = messages.try_recv()
            {
                waiting.push(message);
            }
            state.on_phase_end();
            for message in waiting.drain(..) {
                state.on_client_message(now, message);
            }
            state.on_tick(now);
            state.on_phase_end();
            state.end_iteration(now)?;
            if state.is_shutdown_complete(now) {
                // A later failure is the result of its thread. Storage must see this before the
                // link of a snapshot closes, or it would load the old data again.
                from_storage.close();
                if let Some(ensemble) = &state.dispatcher.ensemble {
                    ensemble.drain_and_close().await;
                }
                while let Some(from) = from_storage.recv().await {
                    state.on_storage_message(now, from)?;
                }
                state.send_final_state(now);
                return Ok(());
            }
        }
    }
}

/// The state of the loop, and the phases of an iteration.
struct LoopState {
    core: Core,
    server: Arc<ServerContext>,
    dispatcher: EffectDispatcher,
    recorder: StatsRecorder,
    /// The last [`Input::AuditLogBehind`].
    is_audit_log_behind: bool,
    /// The core's part of the memory budget.
    charged_bytes: usize,
    resident_sampler: ResidentSampler,
    limit_follower: LimitFollower,
    /// Set when the server stops. A member then stops at this time at the latest.
    shutdown_deadline: Option<Duration>,
    has_logged_mismatch: bool,
}

impl LoopState {
    fn new(
        core: Core,
        server: Arc<ServerContext>,
        dispatcher: EffectDispatcher,
        memory_bytes_max: usize,
    ) -> Self {
        Self {
            recorder: StatsRecorder::new(Arc::clone(&server), core.state()),
            resident_sampler: ResidentSampler::new(memory_bytes_max),
            limit_follower: LimitFollower::new(&server.config.core.memory, memory_bytes_max),
            core,
            server,
            dispatcher,
            is_audit_log_behind: false,
            charged_bytes: 0,
            shutdown_deadline: None,
            has_logged_mismatch: false,
        }
    }

    fn next_deadline(&self) -> Option<Duration> {
        let election = self.dispatcher.ensemble.as_ref();
        let election = election.and_then(|ensemble| ensemble.election.next_deadline());
        let recheck = self
            .is_audit_log_behind
            .then(|| self.server.clock.elapsed() + AUDIT_CHECK_INTERVAL);
        let deadlines = [
            self.core.next_deadline(),
            election,
            self.shutdown_deadline,
            recheck,
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Lets the writes of clients wait while they are faster than the audit log.
    fn report_audit_backlog(&mut self, now: InputTime) {
        let audit = self.dispatcher.audit.as_ref();
        let is_behind = audit.is_some_and(AuditLog::is_behind);
        if self.is_audit_log_behind != is_behind {
            self.is_audit_log_behind = is_behind;
            self.handle_input(now, Input::AuditLogBehind(is_behind));
        }
    }

    /// Passes the core's view of the memory to the tasks of the connections.
    fn publish_memory(&mut self) {
        let core = &self.core;
        let memory = &self.server.memory;
        memory.update(&mut self.charged_bytes, core.retained_bytes());
        memory.set_limit(core.client_bytes_max(self.queued_bytes()));
        self.server
            .is_disk_behind
            .store(core.is_disk_behind(), Relaxed);
        if core.is_paced_by_snapshot() {
            warn_limited!(
                retained_bytes = core.snapshot_retained_bytes(),
                "writes wait for a snapshot, because the memory is short: give this server more \
                 memory, or delete znodes"
            );
        }
    }

    fn report_memory(&mut self, now: InputTime, resident_bytes: usize) {
        let sample = MemorySample {
            resident_bytes,
            client_bytes: self.server.memory.used_bytes(),
            queued_bytes: self.queued_bytes(),
        };
        self.handle_input(now, Input::MemorySampled(sample));
    }

    fn queued_bytes(&self) -> usize {
        let ensemble = self.dispatcher.ensemble.as_ref();
        ensemble.map_or(0, EnsembleLinks::queued_bytes)
    }

    fn handle_input(&mut self, now: InputTime, input: Input) {
        self.recorder
            .on_input(now, &input, self.dispatcher.ensemble.as_ref());
        self.core.handle(now, input);
        self.collect_effects();
    }

    fn collect_effects(&mut self) {
        for effect in self.core.drain_effects() {
            self.recorder.on_effect(&effect);
            self.dispatcher.collect_effect(effect);
        }
    }

    fn begin_shutdown(&mut self, now: InputTime) {
        self.shutdown_deadline = Some(now.monotonic + SHUTDOWN_TIMEOUT);
        if self.core.needs_final_snapshot() {
            info!(
                fragmentation_bytes = self.core.fragmentation_bytes(),
                "writing a final snapshot, so that the next start frees the fragmented memory"
            );
            self.dispatcher.storage.finish_final_snapshot();
        }
        self.handle_input(now, Input::BeginShutdown);
    }

    /// Whether the server is stopping and has no outstanding work.
    fn is_shutdown_complete(&self, now: InputTime) -> bool {
        let Some(until) = self.shutdown_deadline else {
            return false;
        };
        let unfinished = self.core.pending_before_shutdown();
        if unfinished > 0 && self.dispatcher.ensemble.is_some() && now.monotonic >= until {
            warn!(
                unfinished,
                "stopping although some requests are not committed yet"
            );
            return true;
        }
        unfinished == 0
    }

    /// Passes the state to storage, which saves it if files are lost. No effect leaves after this.
    fn send_final_state(&mut self, now: InputTime) {
        // The tree must not contain half of a transaction.
        while self.core.has_long_txn() {
            self.core.handle(now, Input::Tick);
        }
        // A learner has no tree during TRUNC and SNAP.
        if let Some(view) = self.core.view_between_txns() {
            self.dispatcher.storage.send_final_state(view);
        }
    }

    fn on_storage_message(&mut self, now: InputTime, from: FromStorage) -> Result<(), ServerError> {
        let input = match from {
            FromStorage::Input(input) => input,
            FromStorage::Failed(error) => {
                if error.is_file_lost() {
                    self.send_final_state(now);
                }
                return Err(error);
            }
        };
        let newest_snapshot = &self.server.newest_snapshot;
        match input {
            Input::SnapshotWritten { zxid, bytes } => {
                newest_snapshot.send_replace((zxid, Some(bytes)));
            }
            Input::SnapshotSkipped { zxid } => {
                newest_snapshot.send_replace((zxid, None));
            }
            _ => {}
        }
        self.handle_input(now, input);
        Ok(())
    }

    /// Handles `first`, and then the messages of one iteration from a queue while `accepts` holds.
    fn take_packets(
        &mut self,
        now: InputTime,
        mut first: Option<FromPeer>,
        queue: &mut mpsc::Receiver<FromPeer>,
        accepts: fn(&Core) -> bool,
    ) -> Result<(), ServerError> {
        for _ in 0..MESSAGES_PER_ITERATION {
            let next = first
                .take()
                .or_else(|| accepts(&self.core).then(|| queue.try_recv().ok())?);
            let Some(from) = next else { break };
            self.on_peer_message(now, from)?;
        }
        Ok(())
    }

    fn on_peer_message(&mut self, now: InputTime, from: FromPeer) -> Result<(), ServerError> {
        let ensemble = self.dispatcher.ensemble.as_mut();
        let ensemble = ensemble.expect("only members have links to other servers");
        match from {
            FromPeer::Election(event) => {
                if let Some((from, message)) = ensemble.election.on_event(now.monotonic, event) {
                    let input = election_input(&self.core, ensemble, from, message);
                    self.handle_input(now, input);
                }
                self.drain_election_inputs(now);
            }
            FromPeer::Quorum(event) => {
                let input = ensemble.on_quorum_event(event);
                self.handle_input(now, Input::Quorum(input));
            }
            FromPeer::HostsResolved(hosts) => self.handle_input(now, Input::HostsResolved(hosts)),
            FromPeer::NoDataFound(voter) => {
                self.handle_input(now, Input::Quorum(QuorumInput::NoDataFound(voter)));
            }
            FromPeer::PortFailed(error) => return Err(error),
        }
        Ok(())
    }

    /// Applies changes of the election links, reports them to the core, and sends the core's votes.
    fn drain_election_inputs(&mut self, now: InputTime) {
        let next = |ensemble: &mut EnsembleLinks| ensemble.election.next_input(now.monotonic);
        while let Some(input) = self.dispatcher.ensemble.as_mut().and_then(next) {
            self.handle_input(now, Input::Quorum(input));
        }
    }

    /// Handles all deadlines that have passed. This includes the turn of the core's scheduler.
    fn on_tick(&mut self, now: InputTime) {
        if let Some(memory_bytes) = self.limit_follower.check_if_due(now.monotonic) {
            self.handle_input(now, Input::MemoryResized(memory_bytes));
        }
        let client_bytes = self.server.memory.used_bytes();
        let estimated_bytes = self.core.tree().memory_bytes() + client_bytes as u64;
        let sampler = &mut self.resident_sampler;
        if let Some(resident_bytes) = sampler.sample_if_due(estimated_bytes, now.monotonic) {
            self.report_memory(now, resident_bytes);
        }
        if self
            .core
            .next_deadline()
            .is_some_and(|at| at <= now.monotonic)
        {
            self.handle_input(now, Input::Tick);
        }
        if let Some(ensemble) = &mut self.dispatcher.ensemble {
            ensemble.on_tick(now.monotonic);
        }
    }

    fn on_client_message(&mut self, now: InputTime, message: ToCore) {
        let is_stopping = self.shutdown_deadline.is_some();
        let input = match message {
            ToCore::Connect { handle, request } if !is_stopping => {
                let (conn, peer) = (handle.id, handle.peer.ip());
                let subject = handle.tls_subject.get().cloned().flatten();
                self.dispatcher.add_client(handle);
                Input::Connect {
                    conn,
                    peer,
                    subject,
                    request,
                }
            }
            ToCore::Requests {
                conn,
                requests,
                sent_ms,
            } if !is_stopping => {
                self.recorder.on_requests_received(requests.len(), sent_ms);
                self.dispatcher.expect_replies(conn, requests.len());
                Input::Requests { conn, requests }
            }
            ToCore::Connect { .. } | ToCore::Requests { .. } => return,
            ToCore::Written(conn) => Input::Written(conn),
            ToCore::Disconnected { conn, by_client } => {
                self.dispatcher.remove_client(conn);
                Input::Disconnected { conn, by_client }
            }
        };
        self.handle_input(now, input);
    }

    fn on_phase_end(&mut self) {
        self.recorder
            .on_phase_end(&self.core, self.dispatcher.ensemble.as_ref());
    }

    /// Sends out the effects of this iteration.
    fn end_iteration(&mut self, now: InputTime) -> Result<(), ServerError> {
        self.collect_effects();
        self.drain_election_inputs(now);
        self.report_audit_backlog(now);
        self.publish_memory();
        self.dispatcher.dispatch(&self.core);
        self.log_digest_mismatch();
        self.dispatcher
            .storage
            .report_committed(self.core.committed_zxid());
        self.dispatcher.send_to_storage()?;
        self.publish_status();
        self.recorder.on_iteration_end(now, &self.core);
        Ok(())
    }

    /// Logs the first digest mismatch between this server and the leader.
    fn log_digest_mismatch(&mut self) {
        if !self.has_logged_mismatch && self.core.counters().digest_mismatches > 0 {
            self.has_logged_mismatch = true;
            let zxid = self.core.last_zxid();
            error!(%zxid, "digest mismatch: this server's tree differs from the leader's");
        }
    }

    /// Publishes the server's status, and logs its changes.
    fn publish_status(&self) {
        let status = ServerStatus {
            is_serving: self.core.is_serving() && self.shutdown_deadline.is_none(),
            role: self.core.state(),
            leader: self.core.leader(),
        };
        let before = *self.server.status.borrow();
        if status == before {
            return;
        }
        self.server.status.send_replace(status);
        let Some(role) = status.role else {
            return;
        };
        let leads_only = role == ServerState::Leading && !self.server.config.quorum.leader_serves;
        if status.is_serving && role != ServerState::Looking || leads_only {
            let now = self.server.clock.elapsed();
            self.server.stats.quorum.on_role_established(role, now);
        }
        let leader = status.leader.map(|leader| leader.0);
        if status.is_serving {
            info!(leader, "serving clients");
            info!("{READY_TEXT}");
        } else if before.is_serving {
            info!("no longer serving clients");
        } else if leader.is_some() {
            info!(leader, "found a leader");
        }
    }
}

/// The core's input for a message on the election port.
fn election_input(
    core: &Core,
    ensemble: &EnsembleLinks,
    from: ServerId,
    message: ElectionMessage,
) -> Input {
    match message {
        ElectionMessage::Vote(notification) => {
            Input::Quorum(QuorumInput::Vote { from, notification })
        }
        ElectionMessage::Heartbeat(heartbeat) => {
            let traffic = core.link_to(from).and_then(|link| ensemble.traffic(link));
            Input::Heartbeat {
                from,
                heartbeat,
                received_bytes: traffic.and_then(LinkTraffic::received_bytes),
            }
        }
    }
}
