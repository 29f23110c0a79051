//! Applications: processes that use the production recipes on the production client.
//!
//! Each application has its own runtime, whose clock the simulation sets, and sockets that lead
//! into the simulated network. So an application can crash, be suspended while time passes, or lose
//! its connections, as the servers can. It reports what it does, and `check::recipes` checks the
//! reports.

mod injected;
mod journal;
mod runtime;
mod sockets;
mod task;
mod traffic;
pub(crate) mod workloads;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use crate::context::SimContext;
use crate::net::{ConnEvent, ConnNumber, ConnPurpose, ConnSide, MachineIndex};
use crate::plan::AppsPlan;
use crate::schedule::{ClientIndex, Incarnation, SimEvent, SimTime};
use crate::server::clock::true_wall_clock_ms;
use journal::AppJournal;
pub(crate) use journal::{AppReport, HeldResource, MirrorId};
use runtime::VirtualRuntime;
use sockets::{AppSockets, SocketNumber, SocketState};
use task::AppSettings;
use traffic::TrafficDecoder;
use workloads::RecipeWorkload;
use zk_proto::SessionId;
use zk_recipes::simulation::{with_acl_poll_interval, with_random_seed, with_time_of_day};

/// The znodes with which recipes find out whether a write was applied.
pub(crate) const MARKERS_ROOT: &str = "/.zk-markers";

/// The times of day of two applications differ by less than this.
pub(crate) const CLOCK_SKEW_MAX: Duration = Duration::from_millis(200);
/// The time of day at which the applications begin: 2030-01-01, years ahead of the servers.
const START_SINCE_UNIX_EPOCH: Duration = Duration::from_secs(1_893_456_000);
/// Frequent polls of the recipes would hide lost events.
const ACL_POLL_INTERVAL: Duration = Duration::from_secs(30_000);

#[derive(Debug)]
pub(crate) struct SimApp {
    pub(crate) index: ClientIndex,
    pub(crate) incarnation: Incarnation,
    pub(crate) machine: MachineIndex,
    /// The process is suspended. Arriving bytes wait in the kernel.
    is_suspended: bool,
    process: Option<AppProcess>,
}

/// One incarnation of an application.
#[derive(Debug)]
struct AppProcess {
    runtime: VirtualRuntime,
    sockets: AppSockets,
    connections: BTreeMap<SocketNumber, (ConnNumber, TrafficDecoder)>,
    journal: AppJournal,
    /// The time on its clock.
    clock: SimTime,
}

impl SimApp {
    pub(crate) fn new(index: ClientIndex, machine: MachineIndex) -> Self {
        Self {
            index,
            incarnation: 0,
            machine,
            is_suspended: false,
            process: None,
        }
    }

    pub(crate) fn start(&mut self, ctx: &mut SimContext) {
        self.incarnation += 1;
        ctx.net.machine_mut(self.machine).incarnation = self.incarnation;
        ctx.trace_simulation(|| format!("app {} starts", self.index));
        let start_time = start_time_of_day(&ctx.plan.apps);
        ctx.checker.recipes.set_apps_start_time(start_time);
        let runtime = VirtualRuntime::new();
        let (sockets, journal) = (AppSockets::default(), AppJournal::default());
        let settings = AppSettings::draw(ctx, self.index, sockets.clone(), journal.clone());
        runtime.spawn(task::run_app(settings));
        self.process = Some(AppProcess {
            runtime,
            sockets,
            connections: BTreeMap::new(),
            journal,
            clock: ctx.now,
        });
        self.on_tick(ctx);
    }

    /// Kills the process. Its connections close, and some of the bytes on their way are lost.
    pub(crate) fn crash(&mut self, ctx: &mut SimContext) {
        ctx.trace_simulation(|| format!("app {} crashes", self.index));
        self.incarnation += 1;
        ctx.net.machine_mut(self.machine).incarnation = self.incarnation;
        // The sockets end with the process, so no server receives the closeSession that the client
        // writes when its runtime is dropped.
        let running = self.process.take();
        for (conn, _) in running
            .iter()
            .flat_map(|running| running.connections.values())
        {
            ctx.close(*conn, ConnSide::Dialler, false);
        }
        ctx.checker.recipes.on_app_crashed(self.index);
        self.set_suspended(ctx, false);
    }

    /// Suspends the process, or lets it continue.
    pub(crate) fn set_suspended(&mut self, ctx: &mut SimContext, is_stopped: bool) {
        if self.is_suspended != is_stopped {
            ctx.trace_simulation(|| {
                let what = if is_stopped {
                    "is suspended"
                } else {
                    "continues"
                };
                format!("app {} {what}", self.index)
            });
            self.is_suspended = is_stopped;
            ctx.net.machine_mut(self.machine).is_suspended = is_stopped;
            ctx.retry_stalled_arrivals();
        }
    }

    /// Lets the application run without faults until the end of the simulation.
    pub(crate) fn end_faults(&mut self, ctx: &mut SimContext) {
        self.set_suspended(ctx, false);
        if self.process.is_none() {
            self.start(ctx);
        }
    }

    /// Makes the application finish its current work and begin nothing else.
    pub(crate) fn request_finish(&self) {
        if let Some(running) = &self.process {
            running.journal.request_finish();
        }
    }

    /// Whether the application has finished its work after `request_finish`.
    pub(crate) fn is_finished(&self) -> bool {
        let running = self.process.as_ref();
        running.is_some_and(|running| running.journal.is_finished())
    }

    /// Whether one of its connections carries this session.
    pub(crate) fn has_session(&self, session: SessionId) -> bool {
        let wires = self
            .process
            .iter()
            .flat_map(|running| running.connections.values());
        wires
            .into_iter()
            .any(|(_, wire)| wire.session == Some(session))
    }

    pub(crate) fn is_connected(&self) -> bool {
        let mut wires = self
            .process
            .iter()
            .flat_map(|running| running.connections.values());
        wires.any(|(_, wire)| wire.session.is_some())
    }

    /// Runs the tasks whose timers are due, and schedules the next wake-up.
    pub(crate) fn on_tick(&mut self, ctx: &mut SimContext) {
        if self.process.is_some() {
            ctx.schedule_after(
                ctx.plan.apps.tick_interval,
                SimEvent::AppTick(self.index, self.incarnation),
            );
            self.run_tasks(ctx);
        }
    }

    /// Passes an arrival on one of its connections to its client.
    pub(crate) fn on_arrival(
        &mut self,
        ctx: &mut SimContext,
        conn: ConnNumber,
        arrival: &ConnEvent,
    ) {
        let Some(running) = &mut self.process else {
            return;
        };
        let mut wires = running.connections.iter_mut();
        let Some((&socket, (_, wire))) = wires.find(|(_, (other, _))| *other == conn) else {
            return;
        };
        match arrival {
            ConnEvent::Nothing => {}
            ConnEvent::Accepted => unreachable!("applications listen nowhere"),
            ConnEvent::Connected => running.sockets.update_socket(socket, |socket| {
                socket.state = SocketState::Connected;
            }),
            ConnEvent::Refused | ConnEvent::ClosedByPeer => {
                running.sockets.update_socket(socket, |socket| {
                    socket.state = SocketState::ClosedByServer;
                })
            }
            ConnEvent::Bytes => {
                let bytes = ctx
                    .net
                    .unread_bytes(conn, ConnSide::Dialler)
                    .map(|input| input.split());
                let bytes = wire.on_received(bytes.unwrap_or_default().freeze());
                let timeout = ctx
                    .plan
                    .disconnect_timeout(self.index, ctx.plan.apps.session_timeout);
                if let (Some(session), Some(_)) = (wire.session, timeout) {
                    // The leader may end this session early. Check R1 fails if the application
                    // still uses a lock afterwards.
                    ctx.checker.on_session_assumed_alive(session, SimTime(0));
                }
                running.sockets.update_socket(socket, |socket| {
                    socket.input.extend_from_slice(&bytes);
                });
            }
        }
        self.run_tasks(ctx);
    }

    /// Advances the clock, and runs the tasks until all of them wait.
    fn run_tasks(&mut self, ctx: &mut SimContext) {
        let Some(running) = self.process.as_mut().filter(|_| !self.is_suspended) else {
            return;
        };
        let passed = ctx.now.since(running.clock);
        running.clock = ctx.now;
        let skew = CLOCK_SKEW_MAX / 4 * u32::from(self.index % 4);
        let start = start_time_of_day(&ctx.plan.apps);
        let time = SystemTime::UNIX_EPOCH + start + ctx.now.since(SimTime(0));
        with_time_of_day(time + skew, || {
            with_random_seed(ctx.random.next(), || {
                with_acl_poll_interval(ACL_POLL_INTERVAL, || running.runtime.advance(passed));
            });
        });
        running.flush_sockets(ctx, self.index, self.machine);
        for report in running.journal.take_reports() {
            ctx.trace_simulation(|| format!("app {} {report}", self.index));
            ctx.checker.on_report(ctx.now, self.index, report);
        }
    }
}

impl AppProcess {
    /// Opens, writes and closes connections as the client has requested.
    fn flush_sockets(&mut self, ctx: &mut SimContext, app: ClientIndex, machine: MachineIndex) {
        let mut table = self.sockets.lock();
        table.open.retain(|&no, socket| {
            let (conn, wire) = self.connections.entry(no).or_insert_with(|| {
                let conn = ctx.dial(
                    machine,
                    machine_of(socket.server.ip()),
                    ConnPurpose::App { app },
                );
                (conn, TrafficDecoder::new(app, ctx.plan.injected_bug))
            });
            let output = socket.output.split().freeze();
            let (output, requests) = wire.on_sent(output);
            for (xid, request) in requests {
                let session = wire.session.expect("requests follow the handshake");
                ctx.checker.on_request_sent(session, xid, &request);
                if request.is_write() {
                    ctx.checker.recipes.on_write_sent(app, session, xid);
                }
            }
            ctx.send(*conn, ConnSide::Dialler, output);
            if socket.is_closed {
                let flush_first = ctx.random.chance(500);
                ctx.close(*conn, ConnSide::Dialler, flush_first);
                self.connections.remove(&no);
            }
            !socket.is_closed
        });
    }
}

/// The time of day of the applications when the simulation begins, since 1970.
fn start_time_of_day(plan: &AppsPlan) -> Duration {
    // A lease or a delay ends only when both clocks have passed its end, and a schedule follows a
    // correction only if both clocks agree. So these need the servers' time.
    let needs_both_clocks = |workload: &RecipeWorkload| {
        use RecipeWorkload::{DelayQueueDeliveries, DelayQueueItems, TimeLease};
        matches!(workload, TimeLease | DelayQueueItems | DelayQueueDeliveries)
    };
    if plan.has_clock_corrections || plan.workloads.iter().any(needs_both_clocks) {
        Duration::from_millis(true_wall_clock_ms(SimTime(0)).unsigned_abs())
    } else {
        START_SINCE_UNIX_EPOCH
    }
}

/// The address of a server, as applications know it.
fn server_address(machine: MachineIndex) -> String {
    format!("10.0.0.{}:2181", machine + 1)
}

fn machine_of(address: IpAddr) -> MachineIndex {
    let IpAddr::V4(address) = address else {
        unreachable!("servers have IPv4 addresses");
    };
    let [_, _, _, last] = address.octets();
    usize::from(last) - 1
}
