//! Measures how long elections take on a fast network, in virtual time.
//!
//! Random simulations show that elections are safe, and that they end within many ticks. They
//! cannot show that an election needs no timeout, because their networks are slow at times. So
//! these simulations follow a script. All checks of a simulation apply to them too.

use std::collections::BTreeSet;
use std::time::Duration;

use zk_server_core::quorum::Membership;

use crate::check::Violation;
use crate::check::canaries::CanaryZnode;
use crate::incidents::StageResult;
use crate::plan::SimulationPlan;
use crate::schedule::{ServerIndex, SimEvent};
use crate::server::{CrashKind, is_leading};
use crate::simulation::Simulation;

const FAULT_COUNT: usize = 20;

/// The times from an event until all running servers serve, under one leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ElectionTimes {
    /// All servers start at once, with empty disks.
    pub after_first_start: Duration,
    /// The process of the leader is killed.
    pub after_leader_crash: Duration,
    /// A server starts again while the others have a leader. This is the time of the slowest one.
    pub after_restart: Duration,
    /// A series of crashes, partitions and broken connections ends.
    pub after_faults: Duration,
    /// All servers are killed and start at once. Some of them lack transactions.
    pub after_restart_of_all: Duration,
}

/// Runs the script in the simulation of a seed. The seed also chooses the membership.
///
/// # Errors
/// The first violation of a check. An observer or a server of weight zero that leads is one.
pub fn measure_elections(seed: u64) -> Result<ElectionTimes, Violation> {
    let mut simulation = Simulation::scripted(draw_plan(seed));
    let all: BTreeSet<_> = simulation
        .servers
        .iter()
        .map(|server| server.index)
        .collect();

    simulation.start_all();
    let after_first_start = simulation.time_election()?;
    simulation.write_canary(CanaryZnode::FIRST)?;

    let mut after_restart = Duration::ZERO;
    for &server in &all {
        simulation.kill_process(server);
        simulation.time_election()?;
        let away = simulation.ctx.random.below(5_000);
        simulation.run_for(Duration::from_millis(away))?;
        simulation.start_all();
        after_restart = after_restart.max(simulation.time_election()?);
    }

    simulation.run_for(Duration::from_secs(1))?;
    let leader = simulation.leader().expect("the election has ended");
    let leader = simulation.server_mut(leader).index;
    simulation.kill_process(leader);
    let after_leader_crash = simulation.time_election()?;

    // The former leader is still down, so it lacks this write and the new epoch.
    simulation.write_canary(CanaryZnode::SECOND)?;
    for &server in &all {
        simulation.kill_process(server);
    }
    simulation.start_all();
    let after_restart_of_all = simulation.time_election()?;

    for _ in 0..FAULT_COUNT {
        simulation.disturb_election();
        let pause = simulation.ctx.random.below(1_500);
        simulation.run_election_for(Duration::from_millis(pause))?;
    }
    simulation.unblock_all_routes();
    simulation.start_all();
    let after_faults = simulation.time_election()?;
    simulation.check_full_recovery()?;

    Ok(ElectionTimes {
        after_first_start,
        after_leader_crash,
        after_restart,
        after_faults,
        after_restart_of_all,
    })
}

/// Three to seven voters, some with observers, groups or a weight of zero.
fn draw_plan(seed: u64) -> SimulationPlan {
    let mut plan = SimulationPlan::small(seed, 1);
    (plan.voters, plan.observers, plan.groups) = match seed % 7 {
        0 => (3, 0, Vec::new()),
        1 => (3, 1, Vec::new()),
        2 => (5, 0, Vec::new()),
        3 => (5, 2, Vec::new()),
        4 => (7, 0, Vec::new()),
        // The server with the highest id would win the first election, but it has no weight.
        5 => (4, 0, vec![(0, 1), (0, 1), (0, 1), (0, 0)]),
        _ => {
            let groups = vec![(0, 1), (0, 1), (0, 1), (1, 2), (1, 1), (2, 1), (2, 1)];
            (7, 0, groups)
        }
    };
    plan.leader_serves = true;
    plan.observer_masters = false;
    plan.net.delay_min = Duration::from_micros(100);
    plan.net.jitter_mean = Duration::from_micros(500);
    plan.disk.sync_time = Duration::from_micros(100);
    plan.disk.snapshot_time = Duration::from_micros(100);
    plan
}

impl Simulation {
    /// Runs until all running servers serve under one leader. Returns how long that took.
    fn time_election(&mut self) -> StageResult<Duration> {
        let start = self.ctx.now;
        while !self.has_common_leader() {
            let timeout = self.recovery_timeout();
            if self.ctx.now.since(start) >= timeout {
                let what = format!("the servers have no common leader after {timeout:?}");
                self.ctx.checker.fail_check(self.ctx.now, "C9", what);
            }
            self.handle_election_event()?;
        }
        Ok(self.ctx.now.since(start))
    }

    fn run_election_for(&mut self, time: Duration) -> StageResult {
        let until = self.ctx.now + time;
        self.ctx.schedule.add(until, SimEvent::StageEnds);
        while self.ctx.now < until {
            self.handle_election_event()?;
        }
        Ok(())
    }

    /// Handles the next event, and checks that only a voter with weight leads.
    fn handle_election_event(&mut self) -> StageResult {
        self.handle_next_event();
        let membership = Membership::from_config(self.ctx.checker.members.newest());
        for server in &self.servers {
            if server.core().is_some_and(is_leading) && !membership.can_lead(server.id) {
                let what = format!("server {} leads, although it has no weight", server.id);
                self.ctx.checker.fail_check(self.ctx.now, "C1", what);
            }
        }
        self.ctx.checker.violation.clone().map_or(Ok(()), Err)
    }

    fn has_common_leader(&self) -> bool {
        let Some(leader) = self.leader().and_then(|index| self.servers.get(index)) else {
            return false;
        };
        let mut cores = self.servers.iter().filter_map(|server| server.core());
        cores.all(|core| core.is_serving() && core.leader() == Some(leader.id))
    }

    /// The machine keeps running, so the other servers notice at once.
    fn kill_process(&mut self, index: ServerIndex) {
        let (server, ctx) = self.server_and_context(index.into());
        server.crash(ctx, CrashKind::ProcessKill);
        self.servers_kept_down.insert(index);
    }

    /// Causes one random fault, or ends some faults.
    fn disturb_election(&mut self) {
        let count = self.servers.len();
        let one = self.ctx.random.index(count);
        let other = self.ctx.random.index(count);
        match self.ctx.random.index(10) {
            0..2 => {
                let server = self.server_mut(one).index;
                self.kill_process(server);
            }
            2..5 => self.start_all(),
            5 => self.block_routes_between(one, other),
            6 => (0..count).for_each(|other| self.block_routes_between(one, other)),
            7 => self.unblock_all_routes(),
            _ => {
                let connections: Vec<_> = self.ctx.net.open_connections().collect();
                if !connections.is_empty() {
                    let connection = self.ctx.random.pick(&connections);
                    self.ctx.break_connection(connection);
                }
            }
        }
    }

    fn block_routes_between(&mut self, one: usize, other: usize) {
        self.ctx.net.route_mut(one, other).blocking_faults = 1;
        self.ctx.net.route_mut(other, one).blocking_faults = 1;
    }

    fn unblock_all_routes(&mut self) {
        for from in 0..self.servers.len() {
            for to in 0..self.servers.len() {
                self.ctx.net.route_mut(from, to).blocking_faults = 0;
            }
        }
        self.ctx.retry_stalled_arrivals();
    }
}
