//! The task of a client. It owns the socket, the clock and the session, and performs the session's
//! actions.
#![expect(
    clippy::disallowed_methods,
    reason = "the shell of the session reads the clock and opens sockets"
)]

pub(crate) mod clock;
mod connection;
pub(crate) mod deferred_close;
pub(crate) mod delayed_starts;
pub(crate) mod final_tasks;
pub(crate) mod in_flight_limit;
pub(crate) mod key_pool;
pub(crate) mod marker_refusals;
pub(crate) mod members;
mod path_locks;
pub(crate) mod recipe_nodes;
pub(crate) mod session_info;
pub(crate) mod state_stream;

use std::io;
use std::ops::Range;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use hashbrown::HashMap;
use rand::RngExt;
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio::time::{Instant, Sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::task_tracker::TaskTrackerToken;
use zk_proto::Zxid;

use crate::command::{CommandReceiver, DetachResult, DriverCommand, EventSender, ReplySender};
use crate::config::{AnyCredentials, ValidatedConfig};
use crate::driver::clock::SessionClock;
use crate::driver::connection::{
    DialFuture, DialProgress, LookupResult, ServerConnection, wait_until_ready,
};
use crate::driver::deferred_close::DeferredClose;
use crate::driver::final_tasks::FinalTasks;
use crate::driver::in_flight_limit::InFlightLimit;
use crate::driver::members::MembershipUpdate;
use crate::driver::session_info::SessionInfo;
use crate::driver::state_stream::StateChange;
use crate::error::{ErrorKind, Result};
use crate::metrics;
use crate::net::dial::Dialer;
use crate::net::host_list::{HostList, ServerAddress};
use crate::runtimes::{EXIT_FINAL_TASKS_WAIT_MAX, wait_for_next_round};
use crate::session::{Reply, Session, SessionAction, SessionConfig, WatcherId};
use crate::state::{CloseReport, SessionEnd, State};
use crate::watch::event::{WatchEnd, WatchItem};

/// The maximal number of commands that the task takes at once.
const COMMANDS_PER_BATCH_MAX: usize = 1024;

/// The number of iterations after which the task lets the other sessions of its thread run. Tokio
/// never interrupts a task whose socket is always readable.
const ITERATIONS_PER_TURN: u64 = 8;

/// How long a dropped client may continue with requests and deletions that it has started, unless
/// two writes take longer. The deletion of a cancelled create follows that create. After this time,
/// the client gives up the remaining deletions.
const DRAIN_TIMEOUT_ON_DROP: Duration = Duration::from_secs(5);

/// The number of state changes that a slow reader can miss before it loses the oldest one.
const UNREAD_STATE_CHANGES_MAX: usize = 64;

/// The longest time for which the task sets its timer.
const TIMER_WAIT_MAX: Duration = Duration::from_hours(24);

/// The channels between the handles and a running task.
pub(crate) struct DriverChannels {
    pub(crate) commands: mpsc::UnboundedSender<DriverCommand>,
    pub(crate) in_flight_limit: Arc<InFlightLimit>,
    pub(crate) sessions: watch::Receiver<Arc<SessionInfo>>,
    pub(crate) state: watch::Receiver<State>,
    pub(crate) state_changes: broadcast::WeakSender<StateChange>,
    /// Receives one message: a session is open, or there will be none.
    pub(crate) first_session: oneshot::Receiver<Result<(), ErrorKind>>,
    /// The error of the last attempt to connect.
    pub(crate) last_connect_error: watch::Receiver<String>,
    pub(crate) deferred_close: Weak<DeferredClose>,
    pub(crate) final_tasks: FinalTasks,
    pub(crate) last_outage: watch::Receiver<Option<Range<Instant>>>,
    /// Whether the runtime has dropped the task before the client was closed.
    pub(crate) has_lost_runtime: Arc<AtomicBool>,
}

/// Starts the task of a client. The task ends when the session has stopped, after
/// [`DriverCommand::Close`], [`DriverCommand::Detach`], or the drop of the last handle.
pub(crate) fn start(settings: ValidatedConfig) -> DriverChannels {
    // The session uses the clock of this runtime.
    let _runtime = settings.runtimes.sessions.enter();
    let config = settings.config;
    let dialer = settings.dialer;
    let random = &dialer.random;
    let hosts = HostList::new(settings.servers.hosts(), random);
    let session = Session::new(SessionConfig {
        timeout: config.session_timeout,
        disconnect_timeout: config.disconnect_timeout,
        read_only: config.read_only,
        extensions: config.extensions,
        max_request_bytes: config.max_request_bytes,
        server_count: hosts.address_count(),
        backoff: config.backoff,
        max_backoff: config.max_backoff,
        seed: random.with_rng(|random| random.random()),
        auths: settings.auths,
        resume: settings.resume,
    });

    let (commands, inbox) = mpsc::unbounded_channel();
    let in_flight_limit = Arc::new(InFlightLimit::new(
        config.max_in_flight,
        config.max_in_flight_bytes,
    ));
    let clock = Arc::new(SessionClock::start());
    let not_opened = SessionInfo::not_opened(Arc::clone(&clock));
    let (sessions_out, sessions) = watch::channel(Arc::new(not_opened));
    let (state_out, state) = watch::channel(State::Connecting);
    let (state_changes, _) = broadcast::channel(UNREAD_STATE_CHANGES_MAX);
    let (first_out, first_session) = oneshot::channel();
    let (failure_out, last_connect_error) = watch::channel("no attempt was made".to_owned());
    let (outage_out, last_outage) = watch::channel(None);
    let weak_changes = state_changes.downgrade();
    let deferred_close = Arc::new(DeferredClose::new(settings.runtimes.is_shared));
    let weak_close = Arc::downgrade(&deferred_close);
    let final_tasks = FinalTasks::default();
    let has_lost_runtime = Arc::default();

    let driver = Driver {
        inbox: CommandReceiver(inbox),
        session,
        clock,
        hosts,
        dialer,
        max_reply_bytes: config.max_reply_bytes,
        connection: None,
        deferred_close: Some(deferred_close),
        pending_dial: None,
        dialed_server: None,
        probe: None,
        lookups: FuturesUnordered::new(),
        connect_attempts: Some(0),
        connected_gauge: metrics::ConnectedGauge::register(),
        membership_watch: config
            .follow_members
            .then(|| async { MembershipUpdate::Changed }.boxed()),
        in_flight_limit: Arc::clone(&in_flight_limit),
        timed_out_cost: 0,
        event_senders: HashMap::new(),
        session_info: None,
        sessions: sessions_out,
        state: state_out,
        state_changes,
        first_session: Some(first_out),
        last_connect_error: failure_out,
        last_outage: outage_out,
        has_lost_runtime: Arc::clone(&has_lost_runtime),
        outage_start: Instant::now(),
        final_tasks: final_tasks.clone(),
        pending_closes: FuturesUnordered::new(),
        unfinished_tasks: 0,
        has_unknown_nodes: false,
        close_waiters: Vec::new(),
        detach_waiters: Vec::new(),
    };
    let exit = settings.runtimes.exit.child_token();
    tokio::spawn(driver.run(exit, settings.runtimes.exit_tasks.token()));

    DriverChannels {
        commands,
        in_flight_limit,
        sessions,
        state,
        state_changes: weak_changes,
        first_session,
        last_connect_error,
        deferred_close: weak_close,
        final_tasks,
        last_outage,
        has_lost_runtime,
    }
}

/// The state of the task. `connection.rs` has the methods that open, read and write connections.
struct Driver {
    inbox: CommandReceiver,
    session: Session<ReplySender>,
    clock: Arc<SessionClock>,
    hosts: HostList,
    dialer: Dialer,
    max_reply_bytes: usize,
    connection: Option<ServerConnection>,
    /// `None` after the task has left its connection there.
    deferred_close: Option<Arc<DeferredClose>>,
    /// The present attempt to connect, until it has a connection.
    pending_dial: Option<DialFuture>,
    /// The server of the present attempt or connection. `None` during a lookup.
    dialed_server: Option<ServerAddress>,
    /// The search for a server to replace a silent or read-only one, and when it became due.
    probe: Option<(Duration, BoxFuture<'static, ServerAddress>)>,
    /// The lookups in progress, including those of earlier attempts.
    lookups: FuturesUnordered<BoxFuture<'static, LookupResult>>,
    /// Number of attempts since the client was last connected. `None` after the warning was logged.
    connect_attempts: Option<u32>,
    connected_gauge: metrics::ConnectedGauge,
    /// When the client has started, or has last lost a connection on which it could write.
    outage_start: Instant,
    /// Waits for a change of the ensemble's members, if the client follows them.
    membership_watch: Option<BoxFuture<'static, MembershipUpdate>>,
    in_flight_limit: Arc<InFlightLimit>,
    /// The length of requests whose callers have stopped waiting, but which have no reply yet.
    timed_out_cost: usize,
    event_senders: HashMap<WatcherId, EventSender>,
    /// The open session.
    session_info: Option<Arc<SessionInfo>>,
    final_tasks: FinalTasks,
    /// The calls of `close` or `detach` that wait for the final tasks.
    pending_closes: FuturesUnordered<BoxFuture<'static, CloseRequest>>,
    /// The number of final tasks for which the close could not wait.
    unfinished_tasks: usize,
    /// Whether a detach has begun while a create of a recipe had no reply.
    has_unknown_nodes: bool,

    // The other ends of the `DriverChannels`.
    sessions: watch::Sender<Arc<SessionInfo>>,
    state: watch::Sender<State>,
    state_changes: broadcast::Sender<StateChange>,
    first_session: Option<oneshot::Sender<Result<(), ErrorKind>>>,
    last_connect_error: watch::Sender<String>,
    last_outage: watch::Sender<Option<Range<Instant>>>,
    has_lost_runtime: Arc<AtomicBool>,

    // The callers that wait until the client has stopped.
    close_waiters: Vec<oneshot::Sender<CloseReport>>,
    detach_waiters: Vec<oneshot::Sender<DetachResult>>,
}

impl Drop for Driver {
    /// Normally, the session ends before the task. If the runtime shuts down or the task panics,
    /// this informs everyone who still waits. The receivers of replies notice that their channel
    /// was closed.
    fn drop(&mut self) {
        let is_closed = *self.state.borrow() == State::Closed;
        let has_lost_runtime = !is_closed && !std::thread::panicking();
        self.has_lost_runtime
            .store(has_lost_runtime, Ordering::Relaxed);

        let end = SessionEnd::Closed;
        if let Some(session_info) = self.session_info.take() {
            session_info.mark_ended(end, self.now());
        }
        if !is_closed {
            self.change_state(State::Closed);
        }
        for event_sender in std::mem::take(&mut self.event_senders).into_values() {
            if let EventSender::Stream(queue) = event_sender {
                queue.push(Err(WatchEnd { reason: end }), Zxid::ZERO);
            }
        }
        self.in_flight_limit.close();

        self.close_session_without_waiting();
    }
}

/// A call of `close` or `detach`.
#[derive(Clone, Copy)]
struct CloseRequest {
    deadline: Duration,
    is_detach: bool,
}

/// Why the task woke up.
enum WakeReason {
    /// The number of received commands. Zero means that all handles were dropped.
    Commands(usize),
    ProcessExit,
    FinalTasksFinished(CloseRequest),
    SocketReady,
    LookupFinished(LookupResult),
    DialProgress(io::Result<DialProgress>),
    WritableServerFound(ServerAddress),
    MembershipUpdate(MembershipUpdate),
    Deadline,
}

impl Driver {
    /// The exit of the process waits until `exit_delay` is dropped.
    async fn run(mut self, exit: CancellationToken, exit_delay: TaskTrackerToken) {
        let final_tasks = self.final_tasks.clone();
        let mut exit = pin!(async {
            exit.cancelled().await;
            final_tasks.finish(EXIT_FINAL_TASKS_WAIT_MAX).await;
        });
        let mut commands = Vec::with_capacity(COMMANDS_PER_BATCH_MAX);
        let mut inbox_open = true;
        let start = self.clock.to_instant(Duration::ZERO);
        let mut timer = Box::pin(tokio::time::sleep_until(start));
        let mut resumed = pin!(SessionClock::resumed());
        for iteration in 1_u64.. {
            let now = self.now();
            self.tick(now);
            self.perform_actions(now);
            if self.session.is_stopped() {
                break;
            }
            self.write();
            self.update_probe(now);
            self.reset_timer(now, &mut timer);

            let is_new_turn = iteration.is_multiple_of(ITERATIONS_PER_TURN);
            if is_new_turn {
                wait_for_next_round().await;
            }
            // A turn begins with the other inputs, so that steady commands cannot starve them.
            let reads_inbox = inbox_open && !is_new_turn;
            let writing = !self.session.output_buffer().is_empty();
            let inbox = &mut self.inbox.0;
            let wake = tokio::select! {
                biased;
                count = inbox.recv_many(&mut commands, COMMANDS_PER_BATCH_MAX), if reads_inbox => {
                    WakeReason::Commands(count)
                }
                // The commands from before the exit come first.
                () = &mut exit, if !is_new_turn => WakeReason::ProcessExit,
                Some(request) = self.pending_closes.next() => {
                    WakeReason::FinalTasksFinished(request)
                }
                () = wait_until_ready(self.connection.as_mut(), writing) => WakeReason::SocketReady,
                Some(lookup) = self.lookups.next() => WakeReason::LookupFinished(lookup),
                dialed = await_if_some(self.pending_dial.as_mut()) => {
                    WakeReason::DialProgress(dialed)
                }
                server = await_if_some(self.probe.as_mut().map(|(_, probe)| probe)) => {
                    WakeReason::WritableServerFound(server)
                }
                members = await_if_some(self.membership_watch.as_mut()) => {
                    WakeReason::MembershipUpdate(members)
                }
                () = timer.as_mut() => WakeReason::Deadline,
                () = resumed.as_mut() => {
                    resumed.set(SessionClock::resumed());
                    WakeReason::Deadline
                }
                () = std::future::ready(()), if is_new_turn => continue,
            };

            let now = self.now();
            match wake {
                WakeReason::Commands(0) => {
                    inbox_open = false;
                    let two_writes = self.session.measured_write_timeout() * 2;
                    self.request_close(now, DRAIN_TIMEOUT_ON_DROP.max(two_writes), false);
                }
                WakeReason::Commands(_) => {
                    // After a pause of the process, the connection may have to be given up first.
                    // Requests then wait for the next connection.
                    self.tick(now);
                    for command in commands.drain(..) {
                        self.on_command(now, command);
                    }
                }
                WakeReason::ProcessExit => {
                    self.close_session_without_waiting();
                    self.final_tasks.report_unfinished();
                    drop(exit_delay);
                    // Errors would make other threads of the application panic during the exit.
                    return std::future::pending().await;
                }
                WakeReason::FinalTasksFinished(request) => self.begin_close(now, request),
                WakeReason::SocketReady => self.read(now),
                WakeReason::LookupFinished(lookup) => self.on_lookup_finished(now, lookup),
                WakeReason::DialProgress(result) => self.on_dial_progress(now, result),
                WakeReason::WritableServerFound(server) => self.move_to(now, server),
                WakeReason::MembershipUpdate(members) => self.on_membership_update(now, members),
                // The next iteration does everything that is due.
                WakeReason::Deadline => {}
            }
        }
    }

    fn now(&self) -> Duration {
        self.clock.now()
    }

    /// Passes the time to the session, which does everything that is due.
    fn tick(&mut self, now: Duration) {
        let deadline = self.session.next_deadline();
        if deadline.is_some_and(|deadline| deadline <= now) {
            self.session.on_tick(now);
        }
    }

    /// Sets the timer only if the deadline is earlier. Most deadlines move back, and a timer that
    /// is too early costs only one iteration. A deadline may exceed the range of the clock.
    fn reset_timer(&self, now: Duration, timer: &mut Pin<Box<Sleep>>) {
        let probe_at = self.session.probe_at().filter(|at| now < *at);
        let Some(deadline) = self
            .session
            .next_deadline()
            .into_iter()
            .chain(probe_at)
            .min()
        else {
            return;
        };
        let deadline = self.clock.to_instant(deadline.min(now + TIMER_WAIT_MAX));
        if timer.is_elapsed() || deadline < timer.deadline() {
            timer.as_mut().reset(deadline);
        }
    }

    fn on_command(&mut self, now: Duration, command: DriverCommand) {
        match command {
            DriverCommand::Submit {
                submission,
                event_sender,
            } => {
                if let (Some(watcher), Some(event_sender)) = (submission.watcher, event_sender) {
                    self.event_senders.insert(watcher, event_sender);
                }
                self.session.submit(now, submission);
            }
            DriverCommand::Unwatch(watcher) => {
                self.event_senders.remove(&watcher);
                self.session.unwatch(now, watcher);
            }
            DriverCommand::AddLease(generation) => self.session.add_lease(generation),
            DriverCommand::RemoveLease(generation) => self.session.remove_lease(generation),
            DriverCommand::Cleanup {
                target,
                generation,
                result_sender,
            } => self.session.enqueue_cleanup(
                now,
                target,
                generation,
                result_sender.map(ReplySender::unmetered),
            ),
            DriverCommand::Auth {
                scheme,
                auth,
                result_sender,
            } => {
                self.session
                    .add_auth(now, scheme, auth, ReplySender::unmetered(result_sender));
            }
            DriverCommand::SetCredentials(credentials) => match *credentials {
                AnyCredentials::Auth(identity) => {
                    self.session
                        .replace_identity(identity.scheme, identity.auth.into());
                }
                #[cfg(feature = "sasl")]
                AnyCredentials::Sasl(login) => self.dialer.login = Some(login),
            },
            DriverCommand::Close {
                drain,
                result_sender,
            } => {
                self.close_waiters.push(result_sender);
                self.request_close(now, drain, false);
            }
            DriverCommand::Detach {
                drain,
                result_sender,
            } => {
                self.detach_waiters.push(result_sender);
                self.request_close(now, drain, true);
            }
        }
    }

    /// Closes or detaches the session after the final tasks. The request whose wait ends first
    /// counts.
    fn request_close(&mut self, now: Duration, drain: Duration, is_detach: bool) {
        let deadline = now.saturating_add(drain);
        let request = CloseRequest {
            deadline,
            is_detach,
        };
        self.final_tasks.closing.cancel();
        if self.final_tasks.tracker.is_empty() && !is_detach {
            return self.begin_close(now, request);
        }
        let final_tasks = self.final_tasks.clone();
        let sessions = self.sessions.subscribe();
        let finished = async move {
            final_tasks.finish(drain).await;
            if is_detach {
                let session = Arc::clone(&sessions.borrow());
                session.recipe_nodes.finish_creates().await;
            }
        };
        let limited = tokio::time::timeout(drain, finished);
        self.pending_closes
            .push(limited.map(move |_| request).boxed());
    }

    fn begin_close(&mut self, now: Duration, request: CloseRequest) {
        self.pending_closes.clear();
        self.unfinished_tasks = self
            .unfinished_tasks
            .max(self.final_tasks.report_unfinished());
        let drain = request.deadline.saturating_sub(now);
        if request.is_detach {
            self.delete_recipe_nodes(now);
            self.session.detach(now, drain);
        } else {
            self.session.close(now, drain);
        }
    }

    /// Ends the terms of a session that is being detached, and then deletes their znodes.
    fn delete_recipe_nodes(&mut self, now: Duration) {
        let Some(session) = self.session_info.clone() else {
            return;
        };
        self.on_session_ended(now, SessionEnd::Detached);
        self.has_unknown_nodes = session.recipe_nodes.has_unfinished_creates();
        for target in session.recipe_nodes.take_all() {
            self.session
                .enqueue_cleanup(now, target, Some(session.generation), None);
        }
    }

    /// Performs the actions of the session.
    fn perform_actions(&mut self, now: Duration) {
        let mut completed_cost = 0;
        while let Some(action) = self.session.next_action() {
            match action {
                SessionAction::Connect {
                    time_limit,
                    same_server,
                } => {
                    if same_server && let Some(server) = self.hosts.last_server() {
                        self.hosts.prefer(server.clone());
                    }
                    self.count_connect_attempt();
                    self.dial(time_limit);
                }
                SessionAction::Disconnect => {
                    self.connection = None;
                    self.pending_dial = None;
                }
                SessionAction::CompleteRequest { token, result } => {
                    completed_cost += token.cost as usize;
                    self.complete_request(token, result);
                }
                SessionAction::NotifyWatcher {
                    watcher,
                    item,
                    notified_zxid,
                    last,
                } => self.notify_watcher(watcher, item, notified_zxid, last),
                SessionAction::SessionOpened {
                    generation,
                    id,
                    timeout,
                } => {
                    let clock = Arc::clone(&self.clock);
                    let session_info = Arc::new(SessionInfo::new(generation, id, timeout, clock));
                    self.session_info = Some(Arc::clone(&session_info));
                    self.publish_session_times();
                    self.sessions.send_replace(session_info);
                }
                SessionAction::SessionEnded { end } => self.on_session_ended(now, end),
                SessionAction::StateChanged(to) => self.change_state(to),
                SessionAction::CredentialsRefused { reason } => self.report_refusal(&reason),
                SessionAction::FirstLoginFailed => {
                    self.report_first_session(Err(ErrorKind::AuthFailed));
                }
                SessionAction::HandshakesRefused { last_zxid } => {
                    tracing::warn!(
                        target: "zk_client",
                        %last_zxid,
                        "the servers keep closing the connection during the handshake: they have \
                         no quorum, or have not caught up with the last transaction that this \
                         client has seen; trying again"
                    );
                }
                SessionAction::HistoryLost { seen, newest } => {
                    tracing::warn!(
                        target: "zk_client",
                        %seen,
                        %newest,
                        "the ensemble has lost transactions that this client had seen: its data \
                         was deleted or restored from a backup; opening a new session"
                    );
                }
                SessionAction::Stopped {
                    end,
                    mut report,
                    token,
                } => {
                    let has_nodes_left = report.cleanups_left > 0 || self.has_unknown_nodes;
                    let detached = match token {
                        None => DetachResult::NoSession,
                        Some(_) if has_nodes_left => DetachResult::NodesLeft,
                        Some(token) => DetachResult::Token(token),
                    };
                    report.cleanups_left += self.unfinished_tasks;
                    self.report_first_session(Err(ErrorKind::SessionEnded(end)));
                    // The caller may have stopped waiting.
                    for result_sender in self.close_waiters.drain(..) {
                        let _ignored = result_sender.send(report);
                    }
                    for result_sender in self.detach_waiters.drain(..) {
                        let _ignored = result_sender.send(detached.clone());
                    }
                }
            }
        }

        // Other clients get the locks before the reply arrives. So the terms end before the write.
        if self.session.is_close_sent() {
            self.on_session_ended(now, SessionEnd::Closed);
        }
        if self.session.is_ready() {
            self.report_first_session(Ok(()));
        }
        self.release_in_flight_cost(completed_cost);
        self.publish_session_times();
    }

    /// Frees the space of completed requests. A request that has timed out is complete for its
    /// caller, but keeps its space until the reply arrives.
    fn release_in_flight_cost(&mut self, completed_cost: usize) {
        let timed_out_cost = self.session.timed_out_request_cost();
        let freed = completed_cost + self.timed_out_cost - timed_out_cost;
        self.timed_out_cost = timed_out_cost;
        if freed > 0 {
            self.in_flight_limit.release(freed);
        }
    }

    fn notify_watcher(&mut self, watcher: WatcherId, item: WatchItem, zxid: Zxid, is_last: bool) {
        if let Some(EventSender::Stream(queue)) = self.event_senders.get(&watcher) {
            queue.push(item, zxid);
            if is_last {
                self.event_senders.remove(&watcher);
            }
            return;
        }

        let removed = self.event_senders.remove(&watcher);
        if let Some(EventSender::Once(event_sender)) = removed {
            // The watcher may have been dropped.
            let _ignored = event_sender.send(item);
        }
    }

    fn on_session_ended(&mut self, now: Duration, end: SessionEnd) {
        let Some(session_info) = self.session_info.take() else {
            return;
        };
        metrics::count_session_end(end);
        // The log comes last, because it can block.
        session_info.mark_ended(end, now);
        if !matches!(end, SessionEnd::Closed | SessionEnd::Detached) {
            let session = session_info.id;
            tracing::warn!(target: "zk_client", %session, %end, "session ended");
        }
    }

    /// Logs a warning, once, if every server was tried and none could be reached.
    fn count_connect_attempt(&mut self) {
        let Some(connect_attempts) = self.connect_attempts else {
            return;
        };
        if connect_attempts < self.session.assumed_server_count() {
            self.connect_attempts = Some(connect_attempts + 1);
        } else {
            self.connect_attempts = None;
            let reason = self.last_connect_error.borrow().clone();
            tracing::warn!(
                target: "zk_client", %reason,
                "cannot connect to any server; trying again"
            );
        }
    }

    /// Records the result in the metrics and the span, and sends it to the caller.
    fn complete_request(&self, reply_sender: ReplySender, result: Result<Reply>) {
        let ReplySender {
            result_sender,
            span,
            timer,
            ..
        } = reply_sender;
        if let Some(timer) = timer {
            timer.stop(&result);
        }
        let server = self.hosts.last_address();
        if !span.is_disabled() {
            if let Some(server) = server {
                span.record("zk.server", tracing::field::display(server));
            }
            match &result {
                Ok(reply) => {
                    span.record("zk.xid", reply.xid.0);
                    span.record("zk.zxid", reply.zxid.0);
                }
                Err(error) => {
                    tracing::debug!(target: "zk_client::request", parent: &span, %error, "failed");
                }
            }
        }
        // The caller may have stopped waiting.
        let _ignored = result_sender.send(result.map_err(|error| error.with_server(server)));
    }

    /// Ends the wait of `connect`. Later calls do nothing.
    fn report_first_session(&mut self, answer: Result<(), ErrorKind>) {
        if let Some(first_session) = self.first_session.take() {
            // The builder may have been dropped.
            let _ignored = first_session.send(answer);
        }
    }

    fn publish_session_times(&self) {
        if let (Some(session_info), Some(until)) = (&self.session_info, self.session.valid_until())
        {
            session_info.set_valid_until(until);
            session_info.set_write_timeout(self.session.measured_write_timeout());
            session_info.set_lacks_extensions(self.session.lacks_extensions());
        }
    }

    fn change_state(&mut self, to: State) {
        // The outage comes first, so that a task that sees the new state sees the outage too.
        if to == State::Connected {
            let outage = self.outage_start..Instant::now();
            self.last_outage.send_replace(Some(outage));
        }
        let from = self.state.send_replace(to);
        if from == State::Connected {
            self.outage_start = Instant::now();
        }
        if to == State::Suspended {
            metrics::count_lost_connection();
        }
        let [was_connected, is_connected] =
            [from, to].map(|state| matches!(state, State::Connected | State::ConnectedReadOnly));
        self.connected_gauge
            .add(f64::from(is_connected) - f64::from(was_connected));
        if is_connected && from != State::Connecting {
            metrics::count_reconnect();
        }
        if is_connected {
            self.hosts.on_accepted();
            self.connect_attempts = Some(0);
        }

        let server = self.hosts.last_address();
        tracing::debug!(target: "zk_client", ?from, ?to, ?server, "state");
        // There may be no reader.
        let _ignored = self.state_changes.send(StateChange {
            from,
            to,
            generation: self.sessions.borrow().generation,
            at: Instant::now(),
            server: server.filter(|_| is_connected),
        });
    }

    /// Reads the members again after each change.
    fn on_membership_update(&mut self, now: Duration, members: MembershipUpdate) {
        self.membership_watch = match members {
            MembershipUpdate::Unavailable => None,
            MembershipUpdate::Changed => Some(self.read_membership(now)),
            MembershipUpdate::Servers(servers, changed) => {
                self.hosts.set_members(servers, &self.dialer.random);
                self.session
                    .set_server_count(now, self.hosts.address_count());
                Some(changed)
            }
        };
    }

    fn read_membership(&mut self, now: Duration) -> BoxFuture<'static, MembershipUpdate> {
        let tls_port = self.hosts.common_port().filter(|_| self.dialer.has_tls());
        let (request, members) = members::membership_request(tls_port);
        self.on_command(now, request);
        members
    }
}

/// Waits for the future, or for ever if there is none.
async fn await_if_some<T>(future: Option<&mut BoxFuture<'static, T>>) -> T {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}
