//! Checks the cost of stalls (ADRs 4 and 25), with the settings that we ship (check C11).
//!
//! One stall follows the other, each of a random kind and length, and at random servers. A third of
//! the clients write, a third read, and the others only send pings, like Curator's holders.

use std::time::Duration;

use zk_proto::Request;

use crate::check::{StallCosts, Violation};
use crate::client::workload::create_persistent;
use crate::failovers::{RECOVERY_TIME, draw_plan};
use crate::incidents::StageResult;
use crate::injected::InjectedBug;
use crate::server::CrashKind;
use crate::simulation::Simulation;

const STALLS_PER_RUN: usize = 8;
/// The time between two requests of a client, and between two checks.
const STEP: Duration = Duration::from_millis(200);
/// A stuttering server pauses for this many steps at a time.
const STUTTER_STEPS: u32 = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StallKind {
    Process,
    Disk,
    /// Random routes from and to the servers lose all packets.
    SomeLinks,
    AllLinks,
    /// The servers are isolated, and run only for moments.
    Stutter,
}

/// Runs the stalls of a seed.
///
/// # Errors
/// The first violation of a check.
pub fn check_stalls(seed: u64, injected_bug: Option<InjectedBug>) -> Result<(), Violation> {
    let mut plan = draw_plan(seed, injected_bug);
    plan.clients = 12;
    plan.workload.session_timeout_ticks = (2, 10);
    plan.disk.log_read_bytes_max = usize::MAX;
    plan.disconnect_timeouts = false;
    plan.observer_masters = seed.is_multiple_of(2);
    let mut simulation = Simulation::scripted(plan);
    simulation.start_all();
    simulation.run_for(RECOVERY_TIME)?;
    for _ in 0..STALLS_PER_RUN {
        simulation.run_random_stall()?;
    }
    simulation.kill_leader_with_uncommitted_writes()?;
    simulation.check_full_recovery()
}

impl Simulation {
    fn run_random_stall(&mut self) -> StageResult {
        use StallKind::{AllLinks, Disk, Process, SomeLinks, Stutter};
        let leader = self.serving_leader()?;
        let random = &mut self.ctx.random;
        let kind = random.pick(&[Process, Disk, SomeLinks, AllLinks, Stutter]);
        let length_ms_max = random.pick(&[1_000, 2_500, 5_000, 12_000]);
        let length = Duration::from_millis(random.between(300, length_ms_max));
        let is_chosen = |&server: &usize| random.chance(if server == leader { 600 } else { 250 });
        let servers: Vec<_> = (0..self.servers.len()).filter(is_chosen).collect();

        self.ctx.checker.stall_costs = StallCosts::default();
        let end = self.ctx.now + length;
        for &server in &servers {
            self.begin_stall(kind, server, length);
        }
        while kind == Stutter && self.ctx.now + STEP * STUTTER_STEPS < end {
            for &server in &servers {
                self.suspend_server(server, STEP * STUTTER_STEPS - STEP / 10);
            }
            self.run_clients_for(STEP * STUTTER_STEPS)?;
        }
        self.run_clients_for(end.since(self.ctx.now) + RECOVERY_TIME)?;
        let stall = format!("{kind:?} of {length:?} at {servers:?} under leader {leader}");
        self.check_stall_costs(length, &stall)
    }

    fn begin_stall(&mut self, kind: StallKind, server: usize, length: Duration) {
        match kind {
            StallKind::Process => self.suspend_server(server, length),
            StallKind::Disk => {
                let (server, ctx) = self.server_and_context(server);
                server.stall_disk_until(ctx.now + length);
            }
            StallKind::SomeLinks => {
                let routes =
                    (0..self.servers.len()).flat_map(|other| [(server, other), (other, server)]);
                let blocked: Vec<_> = routes.filter(|_| self.ctx.random.chance(500)).collect();
                self.block_routes(|from, to| blocked.contains(&(from, to)), length);
            }
            StallKind::AllLinks | StallKind::Stutter => self.isolate_server(server, false, length),
        }
    }

    fn kill_leader_with_uncommitted_writes(&mut self) -> StageResult {
        let leader = self.serving_leader()?;
        self.ctx.checker.stall_costs = StallCosts::default();
        self.isolate_server(leader, false, STEP * 10);
        self.run_clients_for(STEP * 5)?;
        let (server, ctx) = self.server_and_context(leader);
        server.crash(ctx, CrashKind::ProcessKill);
        server.start(ctx);
        self.run_for(RECOVERY_TIME)?;
        if !self.ctx.checker.stall_costs.reloads.is_empty() {
            return self.fail_stall_check("a killed leader loads its tree twice".into());
        }
        Ok(())
    }

    fn run_clients_for(&mut self, time: Duration) -> StageResult {
        let end = self.ctx.now + time;
        while self.ctx.now < end {
            for writer in self.clients.iter_mut().step_by(3) {
                writer.send_if_idle(&mut self.ctx, create_persistent("/written"));
            }
            self.read_during_step()?;
            self.check_holders()?;
        }
        Ok(())
    }

    /// Each server that runs answers a read at once, or closes the connection.
    fn read_during_step(&mut self) -> StageResult {
        let start = self.ctx.now;
        let running: Vec<_> = (0..self.servers.len())
            .filter(|&server| self.is_running(server))
            .collect();
        let mut readers = Vec::new();
        for (index, reader) in self.clients.iter_mut().enumerate().skip(1).step_by(3) {
            let server = reader.last_connected_server();
            if reader.is_connected_and_idle() && running.contains(&server) {
                reader.send_if_idle(
                    &mut self.ctx,
                    Request::Exists {
                        path: "/written".into(),
                        watch: false,
                    },
                );
                readers.push(index);
            }
        }
        self.run_for(STEP)?;
        let mut readers = readers.iter().filter_map(|&index| self.clients.get(index));
        if readers
            .any(|reader| reader.is_connected_if_wanted() && !reader.has_received_since(start))
        {
            return self.fail_stall_check("a server that runs answers no read".into());
        }
        Ok(())
    }

    /// No server that runs still has the connection of an expired session.
    fn check_holders(&mut self) -> StageResult {
        let expired = &self.ctx.checker.stall_costs.expired_sessions;
        let running = (0..self.servers.len()).filter(|&server| self.is_running(server));
        let cores = running.filter_map(|server| self.server(server).core());
        let late = cores
            .flat_map(|core| core.sessions())
            .find(|session| session.conn.is_some() && expired.contains(&session.id));
        match late {
            Some(session) => {
                self.fail_stall_check(format!("{session:?} has expired, but is connected"))
            }
            None => Ok(()),
        }
    }

    fn check_stall_costs(&mut self, length: Duration, stall: &str) -> StageResult {
        let costs = std::mem::take(&mut self.ctx.checker.stall_costs);
        let is_short = length < self.ctx.plan.tick * self.ctx.plan.sync_limit / 2;
        if !costs.reloads.is_empty() {
            return self.fail_stall_check(format!("{stall} costs a tree: {costs:?}"));
        }
        for &(server, session_timeout) in &costs.closed {
            if is_short && length < session_timeout / 4 {
                return self.fail_stall_check(format!("{stall} costs a client: {costs:?}"));
            }
            let warnings = costs
                .warnings
                .iter()
                .filter(|&&(warner, _)| warner == server);
            if warnings.count() != 1 {
                return self.fail_stall_check(format!("{stall} needs one warning: {costs:?}"));
            }
        }
        Ok(())
    }

    fn is_running(&self, server: usize) -> bool {
        self.server(server).events_while_suspended.is_none()
    }

    fn fail_stall_check(&mut self, what: String) -> StageResult {
        self.ctx.checker.fail_check(self.ctx.now, "C11", what);
        self.run_for(Duration::ZERO)
    }
}
