//! Checks the promises about time in ADR 25, with the settings that we ship (check C10).
//!
//! Random simulations check that clients stay correct during elections. They cannot check times,
//! because their faults overlap. So these simulations follow a script, with one fault at a time.
//! Their clocks run at different speeds, and all checks of a simulation apply to them too.

use std::time::Duration;

use zk_proto::Request;

use crate::check::Violation;
use crate::client::SimClient;
use crate::client::workload::create_persistent;
use crate::incidents::StageResult;
use crate::injected::InjectedBug;
use crate::plan::SimulationPlan;
use crate::simulation::Simulation;

/// After this time, the other servers serve under a new leader.
const FAILOVER_TIME_MAX: Duration = Duration::from_millis(800);
/// Shorter than `syncLimit`.
const FAULT_DURATION: Duration = Duration::from_secs(4);
/// The servers return to one leader, and to their shortest timeout.
pub(crate) const RECOVERY_TIME: Duration = Duration::from_secs(6);

/// A failure of the leader that closes no connection.
#[derive(Debug, Clone, Copy)]
pub(crate) enum LeaderFailure {
    Suspended,
    Isolated,
    ReceivesNothing,
    LosesLongPackets,
}

/// A fault that must cause no election.
#[derive(Debug, Clone, Copy)]
enum HarmlessFault {
    FollowerSuspended,
    FollowerSuspectsLeader,
    AllSuspended,
    LongDelays,
}

/// Runs the script in the simulation of a seed.
///
/// # Errors
/// The first violation of a check.
pub fn check_failovers(seed: u64, injected_bug: Option<InjectedBug>) -> Result<(), Violation> {
    let mut simulation = Simulation::scripted(draw_plan(seed, injected_bug));
    simulation.start_all();
    simulation.sync_at_replaced_leader()?;
    for client in &mut simulation.clients {
        client.resume_requests(&mut simulation.ctx);
    }
    simulation.run_for(RECOVERY_TIME)?;
    for failure in [
        LeaderFailure::Suspended,
        LeaderFailure::Isolated,
        LeaderFailure::ReceivesNothing,
        LeaderFailure::LosesLongPackets,
    ] {
        simulation.fail_leader(failure)?;
    }
    for fault in [
        HarmlessFault::FollowerSuspended,
        HarmlessFault::FollowerSuspectsLeader,
        HarmlessFault::AllSuspended,
        HarmlessFault::LongDelays,
    ] {
        simulation.disturb_leader(fault)?;
    }
    simulation
        .clients
        .iter_mut()
        .for_each(SimClient::pause_requests);
    simulation.check_full_recovery()
}

pub(crate) fn draw_plan(seed: u64, injected_bug: Option<InjectedBug>) -> SimulationPlan {
    let mut plan = SimulationPlan::small(seed, 8);
    (plan.voters, plan.observers) = match seed % 3 {
        0 => (3, 0),
        1 => (5, 0),
        _ => (3, 1),
    };
    plan.tick = Duration::from_secs(2);
    (plan.init_limit, plan.sync_limit) = (10, 5);
    plan.leader_serves = true;
    plan.drift_ppm = 100_000;
    plan.workload.think_time = Duration::from_millis(100);
    plan.net.delay_min = Duration::from_micros(100);
    plan.net.jitter_mean = Duration::from_micros(500);
    plan.disk.sync_time = Duration::from_millis(1);
    plan.injected_bug = injected_bug;
    plan
}

impl Simulation {
    pub(crate) fn fail_leader(&mut self, failure: LeaderFailure) -> StageResult {
        let (old, count) = (self.serving_leader()?, self.servers.len());
        match failure {
            LeaderFailure::Suspended => self.suspend_server(old, FAULT_DURATION),
            LeaderFailure::Isolated => self.isolate_server(old, false, FAULT_DURATION),
            LeaderFailure::ReceivesNothing => {
                self.block_routes(|from, to| from < count && to == old, FAULT_DURATION);
            }
            LeaderFailure::LosesLongPackets => self.drop_long_segments_of(old, FAULT_DURATION),
        }
        // The loss of long packets shows only with a long write.
        let path = format!("/{failure:?}-{:0200}", 0);
        for client in &mut self.clients {
            client.send_if_idle(&mut self.ctx, create_persistent(&path));
        }
        self.run_for(FAILOVER_TIME_MAX)?;
        let old_id = self.server(old).id;
        let mut others = self.servers.iter().filter(|server| server.id != old_id);
        let is_replaced = others.all(|server| {
            server
                .core()
                .is_some_and(|core| core.is_serving() && core.leader() != Some(old_id))
        });
        self.require_in_time(is_replaced, &format!("{failure:?}: a new leader serves"))?;
        self.run_for(FAULT_DURATION + RECOVERY_TIME)
    }

    fn disturb_leader(&mut self, fault: HarmlessFault) -> StageResult {
        let (leader, count) = (self.serving_leader()?, self.servers.len());
        let follower = (leader + 1) % self.ctx.plan.voters;
        let epoch_of = |simulation: &Self| simulation.server(leader).core()?.accepted_epoch();
        let epoch = epoch_of(self);
        match fault {
            HarmlessFault::FollowerSuspended => self.suspend_server(follower, FAULT_DURATION),
            HarmlessFault::FollowerSuspectsLeader => {
                self.block_routes(|from, to| (from, to) == (leader, follower), FAULT_DURATION);
            }
            HarmlessFault::AllSuspended => {
                (0..count).for_each(|server| self.suspend_server(server, FAULT_DURATION));
            }
            HarmlessFault::LongDelays => {
                let delay = Duration::from_millis(100);
                let is_between_servers = |from, to| from < count && to < count;
                self.degrade_routes(is_between_servers, FAULT_DURATION, |route| {
                    route.delay = delay;
                });
            }
        }
        let roles_left = self.ctx.checker.roles_left;
        self.run_for(FAULT_DURATION + RECOVERY_TIME)?;
        let is_stable = epoch_of(self) == epoch && self.ctx.checker.roles_left == roles_left;
        self.require_in_time(is_stable, &format!("{fault:?}: no server leaves its role"))
    }

    /// The followers' clients write through a new leader. Then the clients of the old leader, which
    /// has not noticed anything, send a sync. Check C6 judges the replies.
    fn sync_at_replaced_leader(&mut self) -> StageResult {
        self.run_for(RECOVERY_TIME)?;
        let old = self.serving_leader()?;
        self.isolate_server(old, false, FAULT_DURATION);
        self.suspend_server(old, FAULT_DURATION / 2);
        for writer in &mut self.clients {
            if writer.last_connected_server() != old {
                writer.send_if_idle(&mut self.ctx, create_persistent("/after-failover"));
            }
        }
        self.run_for(FAILOVER_TIME_MAX)?;
        for reader in &mut self.clients {
            reader.send_if_idle(&mut self.ctx, Request::Sync { path: "/".into() });
        }
        self.run_for(FAULT_DURATION + RECOVERY_TIME)
    }

    /// Lets only heartbeats and other short segments pass from a server to the other servers.
    fn drop_long_segments_of(&mut self, server: usize, duration: Duration) {
        let count = self.servers.len();
        let is_selected = |from, to| from == server && to < count;
        self.degrade_routes(is_selected, duration, |route| {
            route.drops_long_segments = true
        });
    }

    pub(crate) fn serving_leader(&mut self) -> StageResult<usize> {
        let leader = self.leader();
        self.require_in_time(leader.is_some(), "the ensemble has a leader")?;
        Ok(leader.expect("the check has passed"))
    }

    fn require_in_time(&mut self, condition: bool, expectation: &str) -> StageResult {
        if !condition {
            let what = format!("expected: {expectation}");
            self.ctx.checker.fail_check(self.ctx.now, "C10", what);
        }
        self.run_for(Duration::ZERO)
    }
}
