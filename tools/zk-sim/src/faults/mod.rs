//! The faults, and how each one ends.

mod kind;
mod rot;

use std::time::Duration;

use clap::ValueEnum as _;
use zk_storage::memory::FaultRates;

use crate::client::SimClient;
use crate::context::SimContext;
use crate::net::{ConnPurpose, MachineIndex, PerSide, RouteState};
use crate::schedule::{Incarnation, ServerIndex, SimEvent};
use crate::server::CrashKind;
use crate::simulation::Simulation;
pub use kind::{FaultKind, FaultKinds};
pub(crate) use rot::REPAIR_FAULT_TIME;

/// A server that shuts down ends after this time, even if it has not finished.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// The state to return to when a fault ends.
#[derive(Debug, Clone)]
pub(crate) enum FaultEnd {
    UnblockRoutes(Vec<(MachineIndex, MachineIndex)>),
    /// Routes that fail and recover in turns: the routes, whether they are blocked now, and how
    /// many changes are left.
    ToggleRoutes(Vec<(MachineIndex, MachineIndex)>, bool, u32),
    ResetRoutes(Vec<(MachineIndex, MachineIndex)>),
    ResetDiskSpeed(MachineIndex),
    StopDiskErrors(MachineIndex),
    ResetDiskCapacity(MachineIndex),
    ResetClock(MachineIndex),
    ReturnOwnFiles(MachineIndex),
    ForceExit(ServerIndex, Incarnation),
    /// Machines with slow disks lose power.
    CutPower(Vec<usize>),
    /// Learners lose their link to the leader, and the leader does not notice.
    MakeLinksHalfOpen,
}

/// The active faults.
#[derive(Debug, Default)]
pub(crate) struct ActiveFaults {
    pub(crate) injected_count: u64,
    /// The end of each fault, by the number of the fault. `None` once it has ended.
    pending_ends: Vec<Option<FaultEnd>>,
}

impl Simulation {
    /// Begins the next fault.
    pub(crate) fn begin_fault(&mut self) {
        let gap = self
            .ctx
            .random
            .exponential_delay(self.ctx.plan.faults.interval_mean);
        self.ctx.schedule_after(gap, SimEvent::FaultBegins);
        if self.ctx.plan.faults.has_mistakes() {
            let server = self.draw_server();
            self.keep_copy_of_files(server);
        }
        let weights = &self.ctx.plan.faults.weights;
        let Some(drawn) = self.ctx.random.weighted_index(weights) else {
            return;
        };
        let kind = FaultKind::value_variants().get(drawn).copied();
        let kind = kind.expect("a weight for each");
        let Some(server) = self.draw_target(kind) else {
            return;
        };
        self.ctx.trace_simulation(|| format!("fault: {kind:?}"));
        self.faults.injected_count += 1;
        let duration = self.draw_fault_duration();
        self.inject_fault(kind, server, duration);
    }

    /// Draws the server or the application that a fault concerns; `None` if the fault cannot happen
    /// now.
    fn draw_target(&mut self, kind: FaultKind) -> Option<usize> {
        match kind {
            FaultKind::CrashLeader
            | FaultKind::IsolateLeader
            | FaultKind::RetireLeader
            | FaultKind::StopLeader => self.leader(),
            FaultKind::ClockJumps if self.ctx.plan.apps.has_clock_corrections => self.leader(),
            // These faults need two servers.
            FaultKind::OneWay
            | FaultKind::Flapping
            | FaultKind::SlowRoute
            | FaultKind::LongRoute
                if self.ctx.plan.is_standalone() =>
            {
                None
            }
            FaultKind::AppCrashes | FaultKind::AppStops | FaultKind::AppApart => {
                Some(self.ctx.random.index(self.apps.len()))
            }
            FaultKind::Rot => self.draw_rot_target(),
            _ => Some(self.draw_server()),
        }
    }

    fn inject_fault(&mut self, kind: FaultKind, server: usize, duration: Duration) {
        match kind {
            FaultKind::Kill | FaultKind::WrongFiles => {
                self.crash_server(server, CrashKind::ProcessKill, duration)
            }
            FaultKind::KillMany => self.crash_random_servers(CrashKind::ProcessKill),
            FaultKind::PowerCut => self.crash_server(server, CrashKind::PowerCut, duration),
            FaultKind::PowerCutMany => self.crash_random_servers(CrashKind::PowerCut),
            FaultKind::Brownout => self.slow_disks_then_cut_power(duration),
            FaultKind::CrashLeader => {
                let kinds = [CrashKind::ProcessKill, CrashKind::PowerCut];
                let how = self.ctx.random.pick(&kinds);
                self.crash_server(server, how, duration);
            }
            FaultKind::Retire | FaultKind::RetireLeader => self.shut_down_server(server, duration),
            FaultKind::Stop => self.suspend_server(server, duration),
            FaultKind::StopLeader => {
                // The other servers need this time to elect another leader. A longer time would
                // also drive all clients away.
                let ticks = self.ctx.random.between(2, 10);
                let ticks = self.ctx.plan.sync_limit + u32::try_from(ticks).expect("few");
                self.suspend_server(server, self.ctx.plan.tick * ticks);
            }
            FaultKind::Isolate | FaultKind::IsolateLeader => {
                let with_clients = kind == FaultKind::Isolate && self.ctx.random.chance(300);
                self.isolate_server(server, with_clients, duration);
            }
            FaultKind::Halves => self.partition_in_two(duration),
            FaultKind::Ring => self.partition_as_ring(duration),
            FaultKind::OneWay => {
                let other = self.draw_other_server(server);
                self.block_routes(|from, to| (from, to) == (server, other), duration);
            }
            FaultKind::Flapping => self.flap_routes(server),
            FaultKind::Cut => {
                for _ in 0..=self.ctx.random.index(3) {
                    self.break_random_connection(|_| true);
                }
            }
            FaultKind::CutAll => {
                for _ in 0..self.ctx.net.open_connections().count() {
                    self.break_random_connection(|ends| {
                        ends.dialler == server || ends.acceptor == server
                    });
                }
            }
            FaultKind::Strand => self.slow_disks_then_break_links(duration),
            FaultKind::SlowRoute => {
                let bytes_per_ms = self.ctx.random.log_uniform(2, 200);
                self.degrade_random_routes(server, duration, |route| {
                    route.bytes_per_ms = bytes_per_ms
                });
            }
            FaultKind::LongRoute => {
                let delay = self.ctx.random.exponential_delay(self.ctx.plan.tick);
                self.degrade_random_routes(server, duration, |route| route.delay = delay);
            }
            FaultKind::ClientsApart => self.partition_clients_from(server, duration),
            FaultKind::SlowDisk => {
                self.slow_down_disk(server);
                self.schedule_fault_end(duration, FaultEnd::ResetDiskSpeed(server));
            }
            FaultKind::DiskFails => {
                let chances = self.draw_disk_fault_rates();
                let seed = self.ctx.random.next();
                self.server_mut(server).disk.set_fault_rates(seed, chances);
                self.schedule_fault_end(duration, FaultEnd::StopDiskErrors(server));
            }
            FaultKind::DiskFull => self.fill_disk(server, duration),
            FaultKind::Rot => self.inject_rot(server, duration),
            FaultKind::ClockJumps if self.ctx.plan.apps.has_clock_corrections => {
                self.jump_clock_far(server, duration);
            }
            FaultKind::ClockJumps => {
                let ms = i64::try_from(self.ctx.random.log_uniform(1_000, 1 << 38)).expect("small");
                let ms = if self.ctx.random.chance(500) { ms } else { -ms };
                self.server_mut(server).clock.jump_wall_clock(ms);
                self.schedule_fault_end(duration, FaultEnd::ResetClock(server));
            }
            FaultKind::ClockDrifts => self.drift_clock(server),
            FaultKind::ClientsMove => self.for_random_clients(SimClient::force_reconnect),
            FaultKind::SessionsBeginAnew => self.for_random_clients(SimClient::replace_session),
            FaultKind::AppCrashes => {
                let (app, ctx) = self.app_and_context(server);
                app.crash(ctx);
                ctx.schedule_after(duration, SimEvent::AppStart(app.index, app.incarnation));
            }
            FaultKind::AppStops => {
                let duration = self.draw_app_downtime();
                let (app, ctx) = self.app_and_context(server);
                app.set_suspended(ctx, true);
                ctx.schedule_after(duration, SimEvent::AppResumes(app.index, app.incarnation));
            }
            FaultKind::AppApart => {
                let duration = self.draw_app_downtime();
                let end = self.app_and_context(server).0.machine;
                self.block_routes(|from, to| from == end || to == end, duration);
            }
        }
    }

    /// Draws how long an application is suspended or isolated: often about as long as its session
    /// lasts.
    fn draw_app_downtime(&mut self) -> Duration {
        let timeout = self.ctx.plan.apps.session_timeout;
        let percent = self.ctx.random.between(10, 250);
        timeout * u32::try_from(percent).expect("small") / 100
    }

    fn for_random_clients(&mut self, act: impl Fn(&mut SimClient, &mut SimContext)) {
        for client in &mut self.clients {
            if self.ctx.random.chance(700) {
                act(client, &mut self.ctx);
            }
        }
    }

    fn draw_fault_duration(&mut self) -> Duration {
        self.ctx
            .random
            .exponential_delay(self.ctx.plan.faults.duration_mean)
    }

    fn draw_server(&mut self) -> usize {
        self.ctx.random.index(self.servers.len())
    }

    fn draw_other_server(&mut self, than: usize) -> usize {
        let drawn = self.ctx.random.index(self.servers.len() - 1);
        drawn + usize::from(drawn >= than)
    }

    /// Draws some or all servers, in any order.
    fn draw_servers(&mut self) -> Vec<usize> {
        let mut servers: Vec<usize> = (0..self.servers.len()).collect();
        let some = if self.ctx.random.chance(300) {
            servers.len()
        } else {
            self.ctx.random.index(servers.len()) + 1
        };
        let mut draw = || servers.swap_remove(self.ctx.random.index(servers.len()));
        (0..some).map(|_| draw()).collect()
    }

    /// Sets a wall clock wrong by minutes to years, mostly ahead, and for long enough that a
    /// scheduled job reads it.
    fn jump_clock_far(&mut self, server: usize, duration: Duration) {
        let random = &mut self.ctx.random;
        let ms = i64::try_from(random.log_uniform(1 << 17, 1 << 38)).expect("small");
        let ms = if random.chance(800) { ms } else { -ms };
        let duration = duration + Duration::from_millis(random.between(0, 3_000));
        self.server_mut(server).clock.jump_wall_clock(ms);
        self.schedule_fault_end(duration, FaultEnd::ResetClock(server));
    }

    /// Makes a disk slower by a random factor.
    fn slow_down_disk(&mut self, server: usize) {
        let slowdown = u32::try_from(self.ctx.random.log_uniform(4, 2_000)).expect("small");
        self.server_mut(server).set_disk_slowdown(slowdown);
    }

    /// Draws routes between a server and another or all others, in one or both directions.
    fn draw_routes(&mut self, one: usize) -> Vec<(MachineIndex, MachineIndex)> {
        let other = self.draw_other_server(one);
        let with_all = self.ctx.random.chance(300);
        let both_ways = self.ctx.random.chance(500);
        let is_selected = |from, to| {
            let (is_from, is_to) = (from == one, to == one);
            if with_all {
                is_from || both_ways && is_to
            } else {
                is_from && to == other || both_ways && is_to && from == other
            }
        };
        routes_where(self.machine_count(), is_selected)
    }

    fn machine_count(&self) -> usize {
        self.servers.len() + self.ctx.plan.client_machines
    }

    /// Draws how often calls of a disk fail: half of the kinds never, the others once in 5 to 1,000
    /// calls.
    fn draw_disk_fault_rates(&mut self) -> FaultRates {
        let random = &mut self.ctx.random;
        let mut draw = || {
            if random.chance(500) {
                0
            } else {
                1_000_000 / u32::try_from(random.log_uniform(5, 1_000)).expect("small")
            }
        };
        FaultRates {
            read_error: draw(),
            write_error: draw(),
            sync_error: draw(),
            directory_error: draw(),
            no_space: draw(),
            power_off: 0,
        }
    }

    fn crash_random_servers(&mut self, how: CrashKind) {
        let duration = self.draw_fault_duration();
        for server in self.draw_servers() {
            let duration = if self.ctx.random.chance(300) {
                duration
            } else {
                self.draw_fault_duration()
            };
            self.crash_server(server, how, duration);
        }
    }

    fn slow_disks_then_cut_power(&mut self, duration: Duration) {
        let servers = self.draw_servers();
        for &server in &servers {
            self.slow_down_disk(server);
        }
        self.schedule_fault_end(duration, FaultEnd::CutPower(servers));
    }

    fn slow_disks_then_break_links(&mut self, duration: Duration) {
        for server in self.draw_servers() {
            self.slow_down_disk(server);
            self.schedule_fault_end(duration, FaultEnd::ResetDiskSpeed(server));
        }
        let wait = self.ctx.random.exponential_delay(duration);
        self.schedule_fault_end(wait, FaultEnd::MakeLinksHalfOpen);
    }

    /// Crashes a server, and starts it again after `duration`.
    fn crash_server(&mut self, server: usize, how: CrashKind, duration: Duration) {
        let (server, ctx) = self.server_and_context(server);
        server.crash(ctx, how);
        let restart = SimEvent::ServerStarts(server.index, server.incarnation);
        ctx.schedule_after(duration, restart);
    }

    /// Shuts a server down in order. Its process ends after `SHUTDOWN_TIMEOUT` at the latest.
    fn shut_down_server(&mut self, server: usize, duration: Duration) {
        let (server, ctx) = self.server_and_context(server);
        let (no, incarnation) = (server.index, server.incarnation);
        server.begin_shutdown(ctx, duration);
        self.schedule_fault_end(SHUTDOWN_TIMEOUT, FaultEnd::ForceExit(no, incarnation));
    }

    pub(crate) fn suspend_server(&mut self, server: usize, duration: Duration) {
        let until = self.ctx.now + duration;
        let (server, ctx) = self.server_and_context(server);
        if server.process.is_some() && server.events_while_suspended.is_none() {
            server.events_while_suspended = Some(Vec::new());
            ctx.net.machine_mut(server.index.into()).is_suspended = true;
            let event = SimEvent::ServerResumes(server.index, server.incarnation);
            ctx.schedule.add(until, event);
        }
    }

    pub(crate) fn isolate_server(&mut self, server: usize, with_clients: bool, duration: Duration) {
        let count = self.servers.len();
        let is_selected = move |from: MachineIndex, to: MachineIndex| {
            let is_between = from == server || to == server;
            is_between && (with_clients || from < count && to < count)
        };
        self.block_routes(is_selected, duration);
    }

    fn partition_in_two(&mut self, duration: Duration) {
        let random = &mut self.ctx.random;
        let ends = self.servers.len() + self.ctx.plan.client_machines;
        let here: Vec<bool> = (0..ends).map(|_| random.chance(500)).collect();
        let side = |end: MachineIndex| here.get(end).copied().unwrap_or_default();
        self.block_routes(|from, to| side(from) != side(to), duration);
    }

    fn partition_as_ring(&mut self, duration: Duration) {
        let count = self.servers.len();
        let is_far = move |from: MachineIndex, to: MachineIndex| {
            let apart = from.abs_diff(to);
            from < count && to < count && apart > 1 && apart < count - 1
        };
        self.block_routes(is_far, duration);
    }

    fn flap_routes(&mut self, server: usize) {
        let other = self.draw_other_server(server);
        let pairs = vec![(server, other), (other, server)];
        self.set_routes_blocked(&pairs, true);
        let wait = self.ctx.random.exponential_delay(self.ctx.plan.tick);
        let more = u32::try_from(self.ctx.random.between(2, 12)).expect("few");
        self.schedule_fault_end(wait, FaultEnd::ToggleRoutes(pairs, true, more));
    }

    fn partition_clients_from(&mut self, server: usize, duration: Duration) {
        let site = self.servers.len() + self.ctx.random.index(self.ctx.plan.client_machines);
        let both_ways = self.ctx.random.chance(700);
        let is_selected =
            |from, to| (from, to) == (site, server) || both_ways && (from, to) == (server, site);
        self.block_routes(is_selected, duration);
    }

    fn degrade_random_routes(
        &mut self,
        server: usize,
        duration: Duration,
        change: impl Fn(&mut RouteState),
    ) {
        let pairs = self.draw_routes(server);
        self.degrade_routes(|from, to| pairs.contains(&(from, to)), duration, change);
    }

    pub(crate) fn degrade_routes(
        &mut self,
        is_selected: impl Fn(MachineIndex, MachineIndex) -> bool,
        duration: Duration,
        change: impl Fn(&mut RouteState),
    ) {
        let pairs = routes_where(self.machine_count(), is_selected);
        for &(from, to) in &pairs {
            change(self.ctx.net.route_mut(from, to));
        }
        self.schedule_fault_end(duration, FaultEnd::ResetRoutes(pairs));
    }

    /// Leaves room for fewer than 2,000 more bytes on a disk.
    fn fill_disk(&mut self, server: usize, duration: Duration) {
        let room = self.ctx.random.below(2_000);
        let disk = &self.server_mut(server).disk;
        let paths = disk.paths();
        let contents = paths.iter().filter_map(|path| disk.content(path));
        let used: u64 = contents.map(|content| content.len() as u64).sum();
        disk.set_capacity(Some(used + room));
        self.schedule_fault_end(duration, FaultEnd::ResetDiskCapacity(server));
    }

    fn drift_clock(&mut self, server: usize) {
        let off = self.ctx.random.below(self.ctx.plan.drift_ppm + 1);
        let rate = if self.ctx.random.chance(500) {
            1_000_000 + off
        } else {
            1_000_000 - off
        };
        let (server, ctx) = self.server_and_context(server);
        server.clock.set_rate(ctx.now, rate);
        server.reschedule_wakeups(ctx);
    }

    pub(crate) fn block_routes(
        &mut self,
        is_blocked: impl Fn(MachineIndex, MachineIndex) -> bool,
        duration: Duration,
    ) {
        let pairs = routes_where(self.machine_count(), is_blocked);
        self.set_routes_blocked(&pairs, true);
        self.schedule_fault_end(duration, FaultEnd::UnblockRoutes(pairs));
    }

    fn set_routes_blocked(&mut self, pairs: &[(MachineIndex, MachineIndex)], is_on: bool) {
        for &(from, to) in pairs {
            let blocks = &mut self.ctx.net.route_mut(from, to).blocking_faults;
            if is_on {
                *blocks += 1;
            } else {
                *blocks -= 1;
            }
        }
        if !is_on {
            self.ctx.retry_stalled_arrivals();
        }
    }

    fn break_random_connection(&mut self, is_selected: impl Fn(PerSide<MachineIndex>) -> bool) {
        let net = &self.ctx.net;
        let of = |&conn: &u32| {
            net.get(conn)
                .is_some_and(|conn| is_selected(conn.machines()))
        };
        let conns: Vec<u32> = net.open_connections().filter(of).collect();
        if !conns.is_empty() {
            let conn = self.ctx.random.pick(&conns);
            self.ctx.break_connection(conn);
        }
    }

    pub(crate) fn schedule_fault_end(&mut self, wait: Duration, end: FaultEnd) {
        let number = u32::try_from(self.faults.pending_ends.len()).expect("few faults");
        self.faults.pending_ends.push(Some(end));
        self.ctx.schedule_after(wait, SimEvent::FaultEnds(number));
    }

    pub(crate) fn end_fault(&mut self, number: u32) {
        let slot = self.faults.pending_ends.get_mut(number as usize);
        if let Some(end) = slot.and_then(Option::take) {
            self.apply_fault_end(end, false);
        }
    }

    /// Ends all faults for good.
    pub(crate) fn end_all_faults(&mut self) {
        for end in std::mem::take(&mut self.faults.pending_ends)
            .into_iter()
            .flatten()
        {
            self.apply_fault_end(end, true);
        }
        for index in 0..self.servers.len() {
            let (server, ctx) = self.server_and_context(index);
            server.clock.set_rate(ctx.now, 1_000_000);
            server.reschedule_wakeups(ctx);
        }
    }

    fn apply_fault_end(&mut self, end: FaultEnd, for_good: bool) {
        match end {
            FaultEnd::UnblockRoutes(pairs) => self.set_routes_blocked(&pairs, false),
            FaultEnd::ToggleRoutes(pairs, is_on, more) => {
                if is_on {
                    self.set_routes_blocked(&pairs, false);
                }
                if more > 0 && !for_good {
                    if !is_on {
                        self.set_routes_blocked(&pairs, true);
                    }
                    let wait = self.ctx.random.exponential_delay(self.ctx.plan.tick);
                    self.schedule_fault_end(wait, FaultEnd::ToggleRoutes(pairs, !is_on, more - 1));
                }
            }
            FaultEnd::ResetRoutes(pairs) => {
                for (from, to) in pairs {
                    let route = self.ctx.net.route_mut(from, to);
                    route.delay = Duration::ZERO;
                    route.bytes_per_ms = 0;
                    route.drops_long_segments = false;
                }
                self.ctx.retry_stalled_arrivals();
            }
            FaultEnd::StopDiskErrors(server) => {
                let disk = &self.server_mut(server).disk;
                disk.set_fault_rates(0, FaultRates::default());
                if disk.is_powered_off() {
                    self.crash_server(server, CrashKind::PowerCut, Duration::ZERO);
                }
            }
            FaultEnd::ResetDiskCapacity(server) => self.server_mut(server).disk.set_capacity(None),
            FaultEnd::ResetDiskSpeed(server) => self.server_mut(server).set_disk_slowdown(1),
            FaultEnd::ForceExit(server, incarnation) => {
                let (server, ctx) = self.server_and_context(server.into());
                if server.incarnation == incarnation {
                    server.finish_shutdown(ctx);
                }
            }
            FaultEnd::CutPower(servers) => {
                for server in servers {
                    self.server_mut(server).set_disk_slowdown(1);
                    if !for_good {
                        let away = self.draw_fault_duration();
                        self.crash_server(server, CrashKind::PowerCut, away);
                    }
                }
            }
            FaultEnd::MakeLinksHalfOpen => {
                let net = &self.ctx.net;
                let is_learner = |&conn: &u32| {
                    net.get(conn)
                        .is_some_and(|conn| matches!(conn.purpose, ConnPurpose::Quorum { .. }))
                };
                let links: Vec<_> = net.open_connections().filter(is_learner).collect();
                for conn in links {
                    if self.ctx.random.chance(500) {
                        self.ctx.make_half_open(conn);
                    }
                }
            }
            FaultEnd::ReturnOwnFiles(server) => self.return_own_files(server),
            FaultEnd::ResetClock(server) => self.server_mut(server).clock.reset_wall_clock(),
        }
    }

    pub(crate) fn server_and_context(
        &mut self,
        index: usize,
    ) -> (&mut crate::server::SimServer, &mut SimContext) {
        let server = self.servers.get_mut(index);
        (server.expect("a server of the simulation"), &mut self.ctx)
    }
}

fn routes_where(
    ends: usize,
    is_selected: impl Fn(MachineIndex, MachineIndex) -> bool,
) -> Vec<(MachineIndex, MachineIndex)> {
    let all = (0..ends).flat_map(|from| (0..ends).map(move |to| (from, to)));
    all.filter(|&(from, to)| from != to && is_selected(from, to))
        .collect()
}
