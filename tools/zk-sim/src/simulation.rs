//! A simulation: servers and clients, and the phases of their life.
//!
//! ```text
//! faults ──> all faults end ──> a quorum works ──> all servers work ──> clients pause
//!     ──> power cut ──> same state as before ──> an incident
//! ```
//!
//! While faults occur, clients must never see anything wrong (safety). After all faults have ended,
//! the ensemble must recover within a bound (liveness): one leader, all servers serving, every
//! client connected and answered, all trees equal, and no abandoned session left. In some
//! simulations a quorum must first work without the other servers.
//!
//! Applications must also [come to rest](crate::check::recipes::rest), instead of the power cut.
//!
//! Some simulations end with one of the [incidents](crate::incidents).

use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::time::Duration;

use zk_proto::SessionId;
use zk_proto::quorum::EnsembleConfig;
use zk_server_core::membership::KnownMemberships;
use zk_server_core::quorum::Membership;

use zk_server_core::{ConnId, Input};

use crate::RecipeWorkload;
use crate::apps::SimApp;
use crate::check::recipes::rest::{QUIET_TIME, REST_TIMEOUT};
use crate::check::{Coverage, CoveragePoint, InvariantChecker, Violation};
use crate::client::SimClient;
use crate::context::SimContext;
use crate::faults::{ActiveFaults, FaultKinds};
use crate::injected::InjectedBug;
use crate::mistakes::FileCopies;
use crate::net::{ConnEvent, ConnNumber, ConnPurpose, ConnSide, SimNetwork};
use crate::plan::SimulationPlan;
use crate::random::Random;
use crate::schedule::{ClientIndex, EventSchedule, Incarnation, ServerIndex, SimEvent, SimTime};
use crate::server::clock::MachineClock;
use crate::server::{CrashKind, SimServer, is_leading};
use crate::trace::{Trace, TraceLevel};

/// The smallest number of faults, in simulations with faults.
const FAULTS_MIN: u64 = 10;
/// The latest time for the end of faults. Some simulations never reach the smallest number, because
/// the only allowed kind of fault cannot happen there.
const FAULT_PHASE_DEADLINE: Duration = Duration::from_mins(10);
/// The largest number of events in a simulation. A simulation with more events never ends.
const EVENTS_MAX: u64 = 5_000_000;
/// The time between two checks whether all servers and clients work.
pub(crate) const HEALTH_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The longest pause of a recipe before it offers failed work again.
const RECIPE_PAUSE_MAX: Duration = Duration::from_secs(60);
/// The number of trace lines in a report, for each server and for the rest of the simulation.
const TRACE_LINES_SHOWN: usize = 200;

#[derive(Debug)]
pub(crate) struct Simulation {
    pub(crate) ctx: SimContext,
    pub(crate) servers: Vec<SimServer>,
    pub(crate) clients: Vec<SimClient>,
    pub(crate) apps: Vec<SimApp>,
    pub(crate) faults: ActiveFaults,
    pub(crate) file_copies: FileCopies,
    pub(crate) phase: SimulationPhase,
    /// Servers that stay down until a quorum of the others works without them.
    pub(crate) servers_kept_down: BTreeSet<ServerIndex>,
    event_count: u64,
    has_final_power_cut: bool,
    pub(crate) healed_at: SimTime,
    recovery_time: Duration,
}

/// The phases of a simulation. Most have a time at which they must be over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SimulationPhase {
    InjectingFaults,
    RecoveringQuorum(SimTime),
    RecoveringAll(SimTime),
    FaultFree,
    Draining(SimTime),
    /// The applications have finished their work, and their recipes must stop writing.
    Resting(SimTime),
    PowerCut(SimTime),
    /// The stages of an incident control the simulation, or it has ended.
    Scripted,
}

/// The result of a simulation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SimulationReport {
    /// The seed.
    pub seed: u64,
    /// A hash of the trace. It is equal in every run of the seed.
    pub trace_hash: u64,
    /// The first violation, if there was one.
    pub violation: Option<Violation>,
    /// The last lines of the trace. Empty unless [`SimulationOptions::trace`] requests them.
    pub last_lines: Vec<String>,
    /// The files of each server, below a directory for each. Empty unless
    /// [`SimulationOptions::trace`] requests them.
    pub files: BTreeMap<PathBuf, Vec<u8>>,
    /// The virtual time that has passed.
    pub time: Duration,
    /// The number of faults.
    pub faults: u64,
    /// The number of events.
    pub events: u64,
    /// The time from the end of the faults until all servers and clients worked.
    pub recovery_time: Duration,
    /// How often each state was reached.
    pub coverage: Coverage,
}

/// The options of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SimulationOptions {
    /// The faults that may occur in it.
    pub faults: FaultKinds,
    /// A bug to inject.
    pub injected: Option<InjectedBug>,
    /// Whether applications use recipes, instead of clients that send random requests.
    pub recipes: bool,
    /// The only workload of the applications. With `None`, an injected bug of the recipes or the
    /// seed chooses the workloads.
    pub workload: Option<RecipeWorkload>,
    /// The lines of text that the run makes.
    pub trace: TraceLevel,
}

/// Runs the simulation of a seed.
#[must_use]
pub fn run(seed: u64, options: SimulationOptions) -> SimulationReport {
    let mut simulation = Simulation::new(seed, options);
    let run = AssertUnwindSafe(|| {
        while simulation.phase != SimulationPhase::Scripted && simulation.handle_next_event() {}
        if simulation.ctx.checker.violation.is_none() {
            simulation.ctx.checker.violation = simulation.run_incident().err();
        }
    });
    if let Err(panic) = std::panic::catch_unwind(run) {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or(panic.downcast_ref::<&str>().copied());
        let what = format!("panic: {}", text.unwrap_or("without a message"));
        simulation
            .ctx
            .checker
            .fail_check(simulation.ctx.now, "assert", what);
    }
    simulation.into_report()
}

impl Simulation {
    fn new(seed: u64, options: SimulationOptions) -> Self {
        let plan = SimulationPlan {
            injected_bug: options.injected,
            ..SimulationPlan::draw(seed, options.faults)
        };
        let plan = if options.recipes {
            let of_bug = options.injected.and_then(InjectedBug::workload_and_check);
            let only = options.workload.or(of_bug.map(|(workload, _)| workload));
            plan.with_apps(options.faults, only)
        } else {
            plan.with_mistakes(options.faults)
        };
        let plan = plan.with_short_memory().with_small_write_window();
        let mut simulation = Self::from_plan(plan, options.trace);
        simulation.start();
        simulation
    }

    /// A simulation without random faults. Its servers are down, and its clients are paused.
    pub(crate) fn scripted(plan: SimulationPlan) -> Self {
        let mut simulation = Self::from_plan(plan, TraceLevel::Nothing);
        simulation.phase = SimulationPhase::Scripted;
        simulation.ctx.is_healed = true;
        simulation.add_clients();
        simulation
            .clients
            .iter_mut()
            .for_each(SimClient::pause_requests);
        simulation
    }

    fn from_plan(plan: SimulationPlan, trace: TraceLevel) -> Self {
        let mut random = Random::new(plan.seed);
        let servers = (0..plan.server_count()).map(|index| {
            let shown = Duration::from_secs(1 + random.below(1_000_000));
            let off = random.below(plan.drift_ppm + 1);
            let no = ServerIndex::try_from(index).expect("few servers");
            let rate = 1_000_000 - plan.drift_ppm / 2 + off;
            SimServer::new(no, MachineClock::new(shown, rate, plan.injected_bug))
        });
        let servers: Vec<_> = servers.collect();
        let has_final_power_cut = random.chance(300);
        let ctx = SimContext {
            now: SimTime(0),
            is_healed: false,
            schedule: EventSchedule::default(),
            net: SimNetwork::new(plan.net.clone(), plan.server_count(), plan.client_machines),
            trace: Trace::new(trace, plan.server_count()),
            checker: InvariantChecker::new(&plan),
            random,
            plan,
        };
        let mut simulation = Self {
            ctx,
            servers,
            clients: Vec::new(),
            apps: Vec::new(),
            faults: ActiveFaults::default(),
            file_copies: FileCopies::default(),
            phase: SimulationPhase::InjectingFaults,
            servers_kept_down: BTreeSet::new(),
            event_count: 0,
            has_final_power_cut,
            healed_at: SimTime(0),
            recovery_time: Duration::ZERO,
        };
        for index in 0..simulation.servers.len() {
            simulation.server(index).install(&simulation.ctx.plan);
            simulation.keep_copy_of_files(index);
        }
        simulation
    }

    fn add_clients(&mut self) {
        for client in 0..self.ctx.plan.clients {
            let no = ClientIndex::try_from(client).expect("few clients");
            self.clients.push(SimClient::new(no, &mut self.ctx));
        }
    }

    fn start(&mut self) {
        let ctx = &mut self.ctx;
        let plan = ctx.plan.clone();
        ctx.trace_simulation(|| format!("{plan:#?}"));
        for server in &self.servers {
            let wait = ctx.random.exponential_delay(Duration::from_millis(50));
            ctx.schedule_after(wait, SimEvent::ServerStarts(server.index, 0));
        }
        self.add_clients();
        let ctx = &mut self.ctx;
        for index in 0..plan.apps.count {
            let no = ClientIndex::try_from(index).expect("few applications");
            self.apps.push(SimApp::new(no, plan.server_count() + index));
            let wait = ctx.random.exponential_delay(plan.tick);
            ctx.schedule_after(wait, SimEvent::AppStart(no, 0));
        }
        let first = ctx.random.exponential_delay(plan.faults.interval_mean) + plan.tick * 5;
        ctx.schedule_after(first, SimEvent::FaultBegins);
        ctx.schedule_after(plan.faults.phase_duration, SimEvent::AllFaultsEnd);
    }

    /// Handles the next event. Returns `false` if the simulation must end early.
    pub(crate) fn handle_next_event(&mut self) -> bool {
        let Some((at, event)) = self.ctx.schedule.next() else {
            let what = "no event is scheduled".into();
            self.ctx.checker.fail_check(self.ctx.now, "C9", what);
            return false;
        };
        self.ctx.now = at;
        self.ctx.trace.hash_word(at.0);
        self.on_event(event);
        self.event_count += 1;
        if self.event_count == EVENTS_MAX {
            let what = format!("the simulation has not ended after {EVENTS_MAX} events");
            self.ctx.checker.fail_check(self.ctx.now, "C9", what);
        }
        self.ctx.checker.violation.is_none()
    }

    fn on_event(&mut self, event: SimEvent) {
        match event {
            SimEvent::SegmentArrives(conn, side) => self.on_segment_arrival(conn, side),
            SimEvent::ConnectionBreaks(conn) => self.ctx.break_connection(conn),
            SimEvent::DialTimeout(conn) => self.on_dial_timeout(conn),
            SimEvent::ClosedLocally(no, incarnation, conn) => {
                self.dispatch_to_server(no, incarnation, event, |server, ctx| {
                    server.on_disconnected(ctx, conn, false);
                });
            }
            SimEvent::OutputWritten(no, incarnation, conn) => {
                self.dispatch_to_server(no, incarnation, event, |server, ctx| {
                    server.handle_input(ctx, Input::Written(ConnId(conn.into())));
                });
            }
            SimEvent::CoreTick(no, incarnation) => {
                self.dispatch_to_server(no, incarnation, event, SimServer::on_core_tick)
            }
            SimEvent::LinksTick(no, incarnation) => {
                self.dispatch_to_server(no, incarnation, event, SimServer::on_links_tick)
            }
            SimEvent::LogDone(no, incarnation) => {
                self.dispatch_to_server(no, incarnation, event, SimServer::on_log_job_done)
            }
            SimEvent::LogIdle(no, incarnation) => {
                self.dispatch_to_server(no, incarnation, event, SimServer::on_log_idle)
            }
            SimEvent::SnapshotAdvances(no, incarnation, per_mille, step_time) => {
                self.dispatch_to_server(no, incarnation, event, |server, ctx| {
                    server.on_snapshot_advanced(ctx, per_mille, step_time);
                });
            }
            SimEvent::TransferAdvances(no, incarnation, conn) => {
                self.dispatch_to_server(no, incarnation, event, |server, ctx| {
                    server.continue_transfer(ctx, conn);
                });
            }
            SimEvent::ReceptionCheck(no, incarnation, conn) => {
                self.dispatch_to_server(no, incarnation, event, |server, ctx| {
                    server.close_stalled_reception(ctx, conn);
                });
            }
            SimEvent::SnapshotDone(no, incarnation) => {
                self.dispatch_to_server(no, incarnation, event, SimServer::on_snapshot_done);
            }
            SimEvent::ServerStarts(no, incarnation) => self.on_server_start(no.into(), incarnation),
            SimEvent::ServerResumes(no, incarnation) => self.resume_server(no, incarnation),
            SimEvent::ClientWakes(no) => {
                let client = self.clients.get_mut(usize::from(no));
                client
                    .expect("a client of the simulation")
                    .on_wake(&mut self.ctx);
            }
            SimEvent::AppTick(no, incarnation) => {
                let (app, ctx) = self.app_and_context(no.into());
                if app.incarnation == incarnation {
                    app.on_tick(ctx);
                }
            }
            SimEvent::AppStart(no, incarnation) => {
                let (app, ctx) = self.app_and_context(no.into());
                if app.incarnation == incarnation {
                    app.start(ctx);
                }
            }
            SimEvent::AppResumes(no, incarnation) => {
                let (app, ctx) = self.app_and_context(no.into());
                if app.incarnation == incarnation {
                    app.set_suspended(ctx, false);
                }
            }
            SimEvent::FaultBegins if self.phase == SimulationPhase::InjectingFaults => {
                self.begin_fault()
            }
            SimEvent::FaultBegins | SimEvent::StageEnds => {}
            SimEvent::FaultEnds(number) => self.end_fault(number),
            SimEvent::AllFaultsEnd => self.end_fault_phase(),
            SimEvent::HealthCheck => self.check_health(),
        }
    }

    fn on_server_start(&mut self, index: usize, incarnation: Incarnation) {
        let server = self.server(index);
        if server.incarnation != incarnation || server.process.is_some() {
            return;
        }
        let faults = &self.ctx.plan.faults;
        let may_err = faults.has_mistakes() && self.phase == SimulationPhase::InjectingFaults;
        if may_err && self.ctx.random.chance(faults.mistake_per_mille) {
            self.make_survivable_mistake(index);
        }
        let (server, ctx) = self.server_and_context(index);
        server.start(ctx);
    }

    /// Passes an event to the incarnation of a server to which it belongs. While the process is
    /// suspended, the event waits.
    fn dispatch_to_server(
        &mut self,
        no: ServerIndex,
        incarnation: Incarnation,
        event: SimEvent,
        handle: impl FnOnce(&mut SimServer, &mut SimContext),
    ) {
        let server = self.servers.get_mut(usize::from(no));
        let server = server.expect("a server of the simulation");
        if server.incarnation != incarnation || server.process.is_none() {
            return;
        }
        match &mut server.events_while_suspended {
            Some(waiting) => waiting.push(event),
            None => handle(server, &mut self.ctx),
        }
    }

    pub(crate) fn resume_server(&mut self, no: ServerIndex, incarnation: Incarnation) {
        let server = self.servers.get_mut(usize::from(no));
        let server = server.expect("a server of the simulation");
        if server.incarnation == incarnation {
            // The process may handle waiting messages and timers in any order.
            let wait = self.ctx.plan.net.jitter_mean;
            for event in server.events_while_suspended.take().into_iter().flatten() {
                let wait = self.ctx.random.exponential_delay(wait);
                self.ctx.schedule_after(wait, event);
            }
            self.ctx.net.machine_mut(no.into()).is_suspended = false;
            self.ctx.retry_stalled_arrivals();
        }
    }

    fn on_segment_arrival(&mut self, number: ConnNumber, side: ConnSide) {
        let Some(conn) = self.ctx.net.get(number) else {
            return;
        };
        let (port, machine) = (conn.purpose, conn.machine_at(side));
        let arrival = self.ctx.deliver_next(number, side);
        let ctx = &mut self.ctx;
        if let Some(server) = self.servers.get_mut(machine) {
            match arrival {
                ConnEvent::Nothing => {}
                ConnEvent::Accepted => server.on_accepted(ctx, number, port),
                ConnEvent::Connected => server.on_connected(ctx, number, port),
                ConnEvent::Refused => server.on_dial_failed(ctx, number, port),
                ConnEvent::Bytes => server.on_bytes(ctx, number),
                ConnEvent::ClosedByPeer => server.on_disconnected(ctx, number, true),
            }
            return;
        }
        let client = match port {
            ConnPurpose::Client { client } => client,
            ConnPurpose::App { app } => {
                let (app, ctx) = self.app_and_context(app.into());
                return app.on_arrival(ctx, number, &arrival);
            }
            ConnPurpose::Quorum { .. } | ConnPurpose::Election { .. } => {
                unreachable!("clients dial client ports")
            }
        };
        let client = self.clients.get_mut(usize::from(client));
        let client = client.expect("a client of the simulation");
        match arrival {
            ConnEvent::Nothing => {}
            ConnEvent::Accepted => unreachable!("clients listen nowhere"),
            ConnEvent::Connected => client.on_connected(ctx, number),
            ConnEvent::Refused => client.on_dial_failed(ctx, number),
            ConnEvent::Bytes => client.on_bytes(ctx, number),
            ConnEvent::ClosedByPeer => client.on_disconnected(ctx, number),
        }
    }

    fn on_dial_timeout(&mut self, number: ConnNumber) {
        let Some(conn) = self.ctx.net.get(number) else {
            return;
        };
        let (port, machine) = (conn.purpose, conn.machine_at(ConnSide::Dialler));
        if !self.ctx.give_up_dial(number) {
            return;
        }
        let ctx = &mut self.ctx;
        if let Some(server) = self.servers.get_mut(machine) {
            server.on_dial_failed(ctx, number, port);
        } else if let ConnPurpose::Client { client } = port
            && let Some(client) = self.clients.get_mut(usize::from(client))
        {
            client.on_dial_failed(ctx, number);
        } else if let ConnPurpose::App { app } = port {
            let (app, ctx) = self.app_and_context(app.into());
            app.on_arrival(ctx, number, &ConnEvent::Refused);
        }
    }

    pub(crate) fn app_and_context(&mut self, index: usize) -> (&mut SimApp, &mut SimContext) {
        let app = self.apps.get_mut(index);
        (
            app.expect("an application of the simulation"),
            &mut self.ctx,
        )
    }

    pub(crate) fn server(&self, index: usize) -> &SimServer {
        self.servers.get(index).expect("a server of the simulation")
    }

    pub(crate) fn server_mut(&mut self, index: usize) -> &mut SimServer {
        self.servers
            .get_mut(index)
            .expect("a server of the simulation")
    }

    /// The server with the newest history among those that believe they lead.
    pub(crate) fn leader(&self) -> Option<usize> {
        let leaders = self
            .servers
            .iter()
            .enumerate()
            .filter_map(|(index, server)| {
                let core = server.core().filter(|core| is_leading(core))?;
                Some((core.last_zxid(), index))
            });
        leaders.max().map(|(_, index)| index)
    }

    /// The longest time that a recovery may take.
    pub(crate) fn recovery_timeout(&self) -> Duration {
        let plan = &self.ctx.plan;
        Duration::from_secs(20) + plan.tick * plan.init_limit * 6
    }

    /// The time until each client has dialled every server, although many servers are down. A
    /// client draws the server for each dial. After 12 dials for each server, one client in 100,000
    /// has never dialled a certain server.
    pub(crate) fn time_to_dial_all(&self) -> Duration {
        let dials = 12 * u32::try_from(self.servers.len()).expect("a few servers");
        self.ctx.plan.net.dial_timeout * dials
    }

    /// Ends all faults, if there were enough.
    fn end_fault_phase(&mut self) {
        let are_few = self.ctx.plan.faults.has_faults() && self.faults.injected_count < FAULTS_MIN;
        if are_few && self.ctx.now < SimTime(0) + FAULT_PHASE_DEADLINE {
            return self
                .ctx
                .schedule_after(self.ctx.plan.faults.interval_mean, SimEvent::AllFaultsEnd);
        }
        self.healed_at = self.ctx.now;
        self.ctx.is_healed = true;
        self.ctx.trace_simulation(|| "all faults end".into());
        self.end_all_faults();
        self.ctx.plan.faults.break_links_per_mille = 0;
        let (ticks, _) = self.ctx.plan.workload.session_timeout_ticks;
        // A server also closes its clients if a confirmation takes longer than `syncLimit`.
        let ticks = u32::try_from(ticks).expect("few ticks");
        let shortest_timeout = self.ctx.plan.tick * ticks.min(self.ctx.plan.sync_limit);
        self.ctx.net.end_long_delays(shortest_timeout);
        for index in 0..self.servers.len() {
            let server = self.server_mut(index);
            let (no, incarnation) = (server.index, server.incarnation);
            self.resume_server(no, incarnation);
        }
        for server in &mut self.servers {
            if server.process.is_none() {
                server.start(&mut self.ctx);
            }
        }
        for app in &mut self.apps {
            app.end_faults(&mut self.ctx);
        }
        let gone = self.draw_servers_kept_down();
        for &no in &gone {
            let (server, ctx) = self.server_and_context(no.into());
            server.crash(ctx, CrashKind::PowerCut);
        }
        self.servers_kept_down = gone;
        let until = self.ctx.now + self.recovery_timeout();
        self.phase = if self.servers_kept_down.is_empty() {
            SimulationPhase::RecoveringAll(until)
        } else {
            SimulationPhase::RecoveringQuorum(until + self.time_to_dial_all())
        };
        self.ctx
            .schedule_after(HEALTH_CHECK_INTERVAL, SimEvent::HealthCheck);
    }

    /// Draws servers that stay down while the others must work, often none.
    fn draw_servers_kept_down(&self) -> BTreeSet<ServerIndex> {
        let plan = &self.ctx.plan;
        let mut random = Random::new(plan.seed ^ 0x0a8c_0de5);
        if !random.chance(300) {
            return BTreeSet::new();
        }
        let mut gone = self.draw_minority(&mut random);
        while !self.can_serve_without(&gone) && gone.pop_first().is_some() {}
        gone
    }

    /// Whether the other servers are a quorum of the newest membership that one of them has
    /// activated, and of each newer one that they know. A leader that serves no clients also needs
    /// a learner.
    fn can_serve_without(&self, gone: &BTreeSet<ServerIndex>) -> bool {
        let others = || {
            self.servers
                .iter()
                .filter(|server| !gone.contains(&server.index))
        };
        let is_up = |id| others().any(|server| server.id == id && !server.is_incomplete());
        let known = || others().filter_map(|server| Some(&server.process.as_ref()?.members));
        let newest = known().map(|known| known.active().version()).max();
        let mut configs = known().flat_map(KnownMemberships::all);
        let is_outdated = |config: &EnsembleConfig| Some(config.version()) < newest;
        (self.ctx.plan.leader_serves || others().count() > 1)
            && configs.all(|config| {
                is_outdated(config) || Membership::from_config(config).is_quorum_by(is_up)
            })
    }

    /// Starts the servers that stayed down.
    fn start_servers_kept_down(&mut self) {
        for no in core::mem::take(&mut self.servers_kept_down) {
            let (server, ctx) = self.server_and_context(no.into());
            server.start(ctx);
        }
        self.phase = SimulationPhase::RecoveringAll(self.ctx.now + self.recovery_timeout());
    }

    fn check_health(&mut self) {
        let now = self.ctx.now;
        self.ctx
            .schedule_after(HEALTH_CHECK_INTERVAL, SimEvent::HealthCheck);
        self.ctx.checker.check_job_waits(now);
        let problem = self.first_health_problem();
        let recipes = &mut self.ctx.checker.recipes;
        let is_finishing = matches!(
            self.phase,
            SimulationPhase::Draining(_) | SimulationPhase::Resting(_)
        );
        if is_finishing && problem.is_some() && !self.apps.is_empty() {
            // The end of an epoch causes an election without a fault. That can cost a holder its
            // term, so the times of the liveness mode begin again.
            recipes.begin_rest(now);
        }
        let has_declines = recipes.has_declines();
        self.ctx.checker.check_holders_at_rest(now);
        let resting = SimulationPhase::Resting(now + REST_TIMEOUT + QUIET_TIME);
        match self.phase {
            SimulationPhase::RecoveringQuorum(_) if problem.is_none() => {
                self.ctx
                    .checker
                    .record_coverage(CoveragePoint::ServedByQuorumOnly);
                self.start_servers_kept_down();
            }
            // A leader can accept a reconfig that needs servers which have just crashed.
            SimulationPhase::RecoveringQuorum(_)
                if !self.can_serve_without(&self.servers_kept_down) =>
            {
                self.start_servers_kept_down();
            }
            SimulationPhase::RecoveringAll(_) if problem.is_none() => {
                self.ctx
                    .trace_simulation(|| "all servers and clients work".into());
                self.recovery_time = now.since(self.healed_at);
                self.ctx.checker.fault_free_since = Some(now);
                self.phase = SimulationPhase::FaultFree;
            }
            SimulationPhase::FaultFree if now >= SimTime(0) + self.ctx.plan.duration_min => {
                self.ctx.trace_simulation(|| "clients rest".into());
                self.clients.iter_mut().for_each(SimClient::pause_requests);
                for app in &self.apps {
                    app.request_finish();
                }
                let pause = if self.apps.is_empty() {
                    Duration::ZERO
                } else {
                    // A lease that a slow network ends is one more fault.
                    self.ctx.net.make_fast();
                    self.ctx.checker.recipes.begin_rest(now);
                    RECIPE_PAUSE_MAX
                };
                self.phase = SimulationPhase::Draining(now + self.recovery_timeout() + pause);
            }
            SimulationPhase::Draining(_) if problem.is_none() && self.is_drained() => {
                self.check_final_state();
                if !self.apps.is_empty() {
                    self.phase = resting;
                } else if self.has_final_power_cut {
                    self.cut_power();
                } else {
                    self.phase = SimulationPhase::Scripted;
                }
            }
            SimulationPhase::Resting(_) if has_declines => self.phase = resting,
            SimulationPhase::Resting(_) if problem.is_none() && self.is_at_rest() => {
                self.check_final_state();
                self.phase = SimulationPhase::Scripted;
            }
            SimulationPhase::PowerCut(_) if problem.is_none() && self.is_drained() => {
                self.check_final_state();
                self.phase = SimulationPhase::Scripted;
            }
            SimulationPhase::RecoveringQuorum(until)
            | SimulationPhase::RecoveringAll(until)
            | SimulationPhase::Draining(until)
            | SimulationPhase::Resting(until)
            | SimulationPhase::PowerCut(until)
                if now >= until =>
            {
                let (check, problem) = self.timeout_violation(problem);
                let what = format!("{:?} has timed out: {problem}", self.phase);
                self.ctx.checker.fail_check(now, check, what);
            }
            _ => {}
        }
    }

    /// The first thing that does not work, although there are no faults.
    pub(crate) fn first_health_problem(&self) -> Option<String> {
        let leaders = self.servers.iter().filter_map(SimServer::core);
        let leaders = leaders.filter(|core| is_leading(core)).count();
        if leaders != 1 {
            return Some(format!("{leaders} servers lead"));
        }
        let all = self.servers.iter();
        for server in all.filter(|server| !self.servers_kept_down.contains(&server.index)) {
            if !server.is_serving(&self.ctx.plan) {
                return Some(format!("server {} does not serve", server.id));
            }
        }
        // A client that dials servers which are down may take longer than its session lasts. Then
        // hardly ever all clients are connected at once, and it is enough that each was served
        // once. The same applies to clients with a disconnect timeout, because they leave slow
        // servers, and to sessions that are too short for a confirmation on this network.
        let are_some_gone = !self.servers_kept_down.is_empty();
        let plan = &self.ctx.plan;
        let changes_servers = |client: &SimClient| {
            are_some_gone
                || plan.is_session_too_short(client.session_timeout())
                || plan.disconnect_timeout_divisor(client.index).is_some()
        };
        let is_served = |client: &SimClient| {
            client.is_connected_if_wanted()
                || changes_servers(client) && client.has_received_since(self.healed_at)
        };
        let sad = self.clients.iter().find(|client| !is_served(client));
        let sad = sad.map(|client| format!("client {} is not connected", client.index));
        let sad_app = || self.apps.iter().find(|app| !app.is_connected());
        sad.or_else(|| sad_app().map(|app| format!("app {} is not connected", app.index)))
    }

    /// The condition that was not reached in time, with the check that demands it.
    fn timeout_violation(&self, problem: Option<String>) -> (&'static str, String) {
        if let Some(problem) = problem {
            return ("C9", problem);
        }
        if let Some(app) = self.apps.iter().find(|app| !app.is_finished()) {
            return ("R7", format!("app {} has not finished its work", app.index));
        }
        let checker = &self.ctx.checker;
        let writes = match self.phase {
            SimulationPhase::Resting(_) => checker.recipes.check_writes_at_rest(self.ctx.now),
            _ => Ok(()),
        };
        match checker.check_final_recipe_state().and(writes) {
            Err(wrong) => wrong,
            Ok(()) => (
                "C9",
                "servers differ, or a request or an abandoned session is left".into(),
            ),
        }
    }

    fn is_at_rest(&self) -> bool {
        let writes = self.ctx.checker.recipes.check_writes_at_rest(self.ctx.now);
        writes.is_ok() && self.is_drained()
    }

    /// Whether all requests are answered, and all abandoned sessions have ended.
    fn is_drained(&self) -> bool {
        let newest = self.ctx.checker.newest_zxid();
        let is_equal = |server: &SimServer| {
            server.core().is_some_and(|core| {
                core.last_zxid() == newest
                    && core.outstanding_count() == 0
                    && core.in_flight_bytes() == 0
            })
        };
        let is_kept = |&id: &SessionId| {
            let mut clients = self.clients.iter();
            clients.any(|client| client.session() == Some(id))
                || self.apps.iter().any(|app| app.has_session(id))
        };
        self.servers.iter().all(is_equal)
            && self.clients.iter().all(SimClient::is_connected_and_idle)
            && self.apps.iter().all(SimApp::is_finished)
            && self.ctx.checker.check_final_recipe_state().is_ok()
            && self.ctx.checker.model.sessions.keys().all(is_kept)
    }

    pub(crate) fn check_final_state(&mut self) {
        for server in &mut self.servers {
            server.check_restore_points(&mut self.ctx);
            let core = server.core().expect("it serves");
            self.ctx
                .checker
                .check_final_state(self.ctx.now, server.index, core);
        }
    }

    /// Cuts the power of all machines. They lose everything that is not synced.
    fn cut_power(&mut self) {
        self.ctx
            .trace_simulation(|| "all machines lose power".into());
        self.ctx.checker.fault_free_since = None;
        for server in &mut self.servers {
            server.crash(&mut self.ctx, CrashKind::PowerCut);
            let wait = self.ctx.random.exponential_delay(self.ctx.plan.tick);
            let event = SimEvent::ServerStarts(server.index, server.incarnation);
            self.ctx.schedule_after(wait, event);
        }
        self.phase = SimulationPhase::PowerCut(self.ctx.now + self.recovery_timeout());
    }

    fn into_report(self) -> SimulationReport {
        let ctx = self.ctx;
        let mut trace = ctx.trace;
        trace.hash_word(ctx.checker.newest_zxid().0.cast_unsigned());
        SimulationReport {
            seed: ctx.plan.seed,
            trace_hash: trace.hash(),
            violation: ctx.checker.violation,
            last_lines: trace.last_lines(TRACE_LINES_SHOWN),
            files: match trace.level() {
                TraceLevel::LastLines => self.servers.iter().flat_map(SimServer::files).collect(),
                TraceLevel::Nothing | TraceLevel::All => BTreeMap::new(),
            },
            time: ctx.now.since(SimTime(0)),
            faults: self.faults.injected_count,
            events: self.event_count,
            recovery_time: self.recovery_time,
            coverage: ctx.checker.coverage,
        }
    }
}
