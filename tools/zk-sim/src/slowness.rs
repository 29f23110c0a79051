//! Checks ensembles with distant servers, thin links and slow disks (ADR 35), with the settings
//! that we ship (check C14).
//!
//! All sessions have 10 s. Some clients fill the links, some send one short write after the other,
//! and the others only send pings, like Curator's holders.

use std::collections::BTreeSet;
use std::time::Duration;

use zk_proto::Request;
use zk_server_core::{Core, CoreConfig};

use crate::check::{StallCosts, Violation};
use crate::client::workload::create_persistent;
use crate::failovers::{LeaderFailure, RECOVERY_TIME, draw_plan};
use crate::incidents::StageResult;
use crate::net::ConnPurpose;
use crate::plan::SimulationPlan;
use crate::random::Random;
use crate::simulation::Simulation;

/// 20 Mbit/s.
const THIN_BYTES_PER_MS: u64 = 2_500;
/// The share of one of two followers.
const SHARED_BYTES_PER_MS: u64 = THIN_BYTES_PER_MS / 2;
const SINGLE_WRITER: BurstWriters = BurstWriters {
    writer_count: 1,
    value_bytes: 100_000,
};
/// Longer than a session, its last tick and a commit.
const BURST_DURATION: Duration = Duration::from_secs(20);
/// The unanswered writes of a client that fills the links.
const PIPELINE_BYTES: usize = 6_000_000;
/// The time between two requests of a client.
const STEP: Duration = Duration::from_millis(100);
const BURST_PATH: &str = "/burst";
const SECOND: Duration = Duration::from_secs(1);

/// The clients that fill the links.
#[derive(Debug, Clone, Copy)]
struct BurstWriters {
    writer_count: usize,
    value_bytes: usize,
}

/// Runs an ensemble in which everything is slow. Nothing fails until the end, when the leader does.
///
/// # Errors
/// The first violation of a check.
pub fn check_slow_ensemble(seed: u64) -> Result<(), Violation> {
    let mut random = Random::new(seed);
    let round_trip = Duration::from_millis(random.pick(&[2, 30, 160, 300, 300]));
    let sync_time = Duration::from_millis(random.pick(&[0, 100, 600, 1_000, 1_000]));
    let (writer_count, value_bytes) =
        random.pick(&[(1, 10_000), (1, 100_000), (4, 100_000), (1, 500_000)]);
    let burst = BurstWriters {
        writer_count,
        value_bytes,
    };
    let mut simulation = Simulation::start_slow(seed, round_trip, sync_time)?;
    simulation.saturate_all_links(burst)?;
    simulation.restart_follower()?;
    simulation.replace_silent_leader()?;
    simulation.check_full_recovery()
}

/// Runs an ensemble in which one learner cannot keep up with the writes.
///
/// # Errors
/// The first violation of a check.
pub fn check_one_thin_link(seed: u64) -> Result<(), Violation> {
    let round_trip = Duration::from_millis(160);
    let mut simulation = Simulation::start_slow(seed, round_trip, Duration::ZERO)?;
    simulation.wait_for_slower_follower()?;
    simulation.leave_slow_learner_behind()?;
    simulation.check_full_recovery()
}

/// Runs an ensemble in which a learner needs a snapshot, while the writes use 60 % of its link.
///
/// # Errors
/// The first violation of a check.
pub fn check_busy_link(seed: u64) -> Result<(), Violation> {
    let round_trip = Duration::from_millis(80);
    let mut plan = draw_slow_plan(seed, round_trip, Duration::ZERO);
    plan.force_snapshot_sync = true;
    let mut simulation = Simulation::start_distant(plan, round_trip)?;
    simulation.join_under_writes()?;
    simulation.check_full_recovery()
}

/// Runs an ensemble whose disks become slow, and fast again.
///
/// # Errors
/// The first violation of a check.
pub fn check_slow_disks(seed: u64) -> Result<(), Violation> {
    let sync_time = Duration::from_millis(Random::new(seed).between(200, 1_000));
    let mut simulation = Simulation::start_slow(seed, Duration::ZERO, Duration::ZERO)?;
    simulation.set_sync_times(|_| sync_time)?;
    simulation.pause_leader()?;
    simulation.replace_silent_leader()?;
    // The other disks are fast again, and one slow disk lengthens nothing.
    let leader = simulation.serving_leader()?;
    simulation.set_sync_times(|server| {
        if server == leader {
            sync_time
        } else {
            Duration::ZERO
        }
    })?;
    simulation.fail_leader(LeaderFailure::Suspended)?;
    simulation.check_full_recovery()
}

/// A plan for servers with TLS and SASL.
fn draw_slow_plan(seed: u64, round_trip: Duration, sync_time: Duration) -> SimulationPlan {
    let mut plan = draw_plan(seed, None);
    plan.clients = 16;
    plan.workload.session_timeout_ticks = (5, 5);
    plan.disconnect_timeouts = false;
    plan.observer_masters = !round_trip.is_zero() && seed.is_multiple_of(2);
    plan.drift_ppm = 100;
    plan.turn_steps = CoreConfig::default().turn_steps;
    plan.txn_bytes_max = None;
    plan.disk.sync_time_min = sync_time;
    plan.disk.log_read_bytes_max = usize::MAX;
    plan.net.handshake_time = round_trip * 11 / 2;
    plan.net.dial_timeout = plan.tick * plan.sync_limit;
    plan.net.segment_bytes_max = 16 << 10;
    plan.net.unread_bytes_max = usize::MAX;
    plan
}

impl Simulation {
    fn start_slow(seed: u64, round_trip: Duration, sync_time: Duration) -> StageResult<Self> {
        Self::start_distant(draw_slow_plan(seed, round_trip, sync_time), round_trip)
    }

    /// Starts the servers, and connects the clients.
    fn start_distant(plan: SimulationPlan, round_trip: Duration) -> StageResult<Self> {
        let mut simulation = Self::scripted(plan);
        for (from, to) in simulation.server_routes() {
            simulation.ctx.net.route_mut(from, to).delay = round_trip / 2;
        }
        simulation.start_all();
        simulation.run_until_healthy()?;
        let has_one_election = simulation.ctx.checker.roles_left == 0;
        simulation.require_despite_slowness(has_one_election, "the first leader stays")?;
        // The sessions of abandoned handshakes expire meanwhile.
        simulation.write_for(BURST_DURATION)?;
        Ok(simulation)
    }

    /// The links of each server share 20 Mbit/s. Meanwhile one client dies.
    fn saturate_all_links(&mut self, burst: BurstWriters) -> StageResult {
        let bytes_per_ms = THIN_BYTES_PER_MS / (self.servers.len() as u64 - 1);
        self.limit_bandwidth(|_| bytes_per_ms);
        let dead = self.clients.last_mut().expect("there are clients");
        let dead_sessions: BTreeSet<_> = dead.session().into_iter().collect();
        dead.restart_after(&mut self.ctx, BURST_DURATION + STEP);

        self.ctx.checker.stall_costs = StallCosts::default();
        self.ctx.net.dials.clear();
        let throughput = self.run_burst(burst)?;
        // Writers that overload the links together may wait too long for their own replies.
        self.ctx.net.dials.retain(|dial| match *dial {
            ConnPurpose::Client { client } => usize::from(client) >= burst.writer_count,
            _ => true,
        });
        self.require_no_dial()?;
        let expired = &self.ctx.checker.stall_costs.expired_sessions;
        self.require_despite_slowness(*expired == dead_sessions, "only the dead client expires")?;
        self.require_despite_slowness(throughput > bytes_per_ms / 4, "the writes use the links")?;
        self.run_until_settled()
    }

    /// TCP rarely shares a link equally, so one follower falls behind the other.
    fn wait_for_slower_follower(&mut self) -> StageResult {
        let (value_bytes, percent) = self.ctx.random.pick(&[(100_000, 60), (500_000, 75)]);
        self.narrow_one_link(self.ctx.plan.voters, SHARED_BYTES_PER_MS * percent / 100)?;
        self.ctx.net.dials.clear();
        self.run_burst(BurstWriters {
            value_bytes,
            ..SINGLE_WRITER
        })?;
        self.require_no_dial()?;
        self.run_for(BURST_DURATION)
    }

    /// The learner disconnects its clients, and they move to other servers.
    fn leave_slow_learner_behind(&mut self) -> StageResult {
        self.narrow_one_link(self.servers.len(), SHARED_BYTES_PER_MS / 8)?;
        self.ctx.checker.stall_costs = StallCosts::default();
        // At first, the writes wait for a voter, until it is behind by half of `syncLimit`.
        let throughput = self.run_burst(SINGLE_WRITER)?;
        let has_stopped_waiting = throughput > SHARED_BYTES_PER_MS / 4;
        self.require_despite_slowness(has_stopped_waiting, "the wait for a learner ends")?;
        let throughput = self.run_burst(SINGLE_WRITER)?;
        let is_fast = throughput > SHARED_BYTES_PER_MS * 3 / 5;
        self.require_despite_slowness(is_fast, "the fastest quorum sets the pace")?;
        self.limit_bandwidth(|_| 0);
        self.run_for(BURST_DURATION)?;
        let costs = &self.ctx.checker.stall_costs;
        self.require_despite_slowness(costs.expired_sessions.is_empty(), "no session expires")
    }

    /// The snapshot takes 24 s. UPTODATE then waits behind the writes of that time for 14 s, which
    /// is longer than `syncLimit`. The learner is an observer if the ensemble has one.
    fn join_under_writes(&mut self) -> StageResult {
        const BYTES_PER_MS: u64 = 50;
        const TREE_BYTES: usize = 1_200_000;
        const STEP_BYTES: usize = 3_000;
        const NODE_COUNT: usize = 4;
        let leader = self.serving_leader()?;
        let learner = (0..self.servers.len()).rfind(|&index| index != leader);
        let learner = learner.expect("the ensemble has learners");
        let servers = BTreeSet::from([self.server(learner).index]);
        self.crash_servers(&servers);
        self.run_for(RECOVERY_TIME)?;
        for number in 0..NODE_COUNT {
            let path = format!("/large-{number}");
            self.send_from_first_client(&create_persistent(&path))?;
            self.send_from_first_client(&set_data(&path, TREE_BYTES / NODE_COUNT))?;
        }

        self.limit_bandwidth(|to| if to == learner { BYTES_PER_MS } else { 0 });
        let roles_left = self.ctx.checker.roles_left;
        let deadline = self.ctx.now + SECOND * 80;
        self.start_servers(&servers);
        let write = set_data(BURST_PATH, STEP_BYTES);
        while self.ctx.now < deadline {
            self.send_from_first_client(&write)?;
        }
        let has_joined = self.server(learner).is_serving(&self.ctx.plan)
            && self.ctx.checker.roles_left == roles_left;
        self.require_despite_slowness(has_joined, "the learner joins at its first attempt")
    }

    /// Sends one request, although earlier ones may have no reply yet, and runs for one step.
    fn send_from_first_client(&mut self, request: &Request) -> StageResult {
        let writer = self.clients.first_mut().expect("there are clients");
        writer.send_if_connected(&mut self.ctx, request);
        self.run_for(STEP)
    }

    /// Limits the links to the last of `server_count` servers that the first client does not need.
    fn narrow_one_link(&mut self, server_count: usize, bytes_per_ms: u64) -> StageResult {
        let leader = self.serving_leader()?;
        let writer = self.clients.first().expect("there are clients");
        let home = writer.last_connected_server();
        let master = self.server(home).core().and_then(Core::master);
        let is_needed =
            |index| index == leader || index == home || Some(self.server(index).id) == master;
        let narrow = (0..server_count).rfind(|&index| !is_needed(index));
        self.limit_bandwidth(|to| {
            if Some(to) == narrow {
                bytes_per_ms
            } else {
                SHARED_BYTES_PER_MS
            }
        });
        Ok(())
    }

    fn limit_bandwidth(&mut self, bytes_per_ms_to: impl Fn(usize) -> u64) {
        for (from, to) in self.server_routes() {
            self.ctx.net.route_mut(from, to).bytes_per_ms = bytes_per_ms_to(to);
        }
    }

    /// Returns the throughput of the burst, in bytes per ms.
    fn run_burst(&mut self, burst: BurstWriters) -> StageResult<u64> {
        let write = set_data(BURST_PATH, burst.value_bytes);
        let depth = PIPELINE_BYTES / burst.writer_count / burst.value_bytes;
        let end = self.ctx.now + BURST_DURATION;
        let fill_pipelines = |simulation: &mut Self| -> usize {
            let writers = simulation.clients.iter_mut().take(burst.writer_count);
            let ctx = &mut simulation.ctx;
            writers
                .map(|writer| writer.fill_pipeline(ctx, &write, depth))
                .sum()
        };
        fill_pipelines(self);
        self.write_for(STEP)?;
        // Each further write replaces one that was answered.
        let mut answered_count = 0;
        while self.ctx.now < end {
            answered_count += fill_pipelines(self);
            self.write_for(STEP)?;
        }
        Ok((answered_count * burst.value_bytes) as u64 / BURST_DURATION.as_secs() / 1_000)
    }

    fn restart_follower(&mut self) -> StageResult {
        let follower = (self.serving_leader()? + 1) % self.ctx.plan.voters;
        let servers = BTreeSet::from([self.server(follower).index]);
        self.crash_servers(&servers);
        self.run_for(SECOND)?;
        self.start_servers(&servers);
        self.run_for(BURST_DURATION)?;
        self.run_until_healthy()?;
        self.ctx.net.dials.clear();
        self.write_for(RECOVERY_TIME)?;
        self.require_no_dial()
    }

    /// A pause that is shorter than an election costs nothing.
    fn pause_leader(&mut self) -> StageResult {
        let leader = self.serving_leader()?;
        self.ctx.net.dials.clear();
        self.suspend_server(leader, SECOND);
        self.write_for(RECOVERY_TIME)?;
        self.require_no_dial()
    }

    /// The old leader returns during the election, so the next one could resign.
    fn replace_silent_leader(&mut self) -> StageResult {
        let old = self.serving_leader()?;
        let epoch = self.newest_epoch();
        self.suspend_server(old, Duration::from_hours(1));
        self.run_until("another server begins an epoch", |simulation| {
            simulation.newest_epoch() > epoch
        })?;
        self.resume_server(self.server(old).index, self.server(old).incarnation);
        self.run_for(BURST_DURATION)?;
        self.run_until_healthy()?;
        self.require_despite_slowness(self.newest_epoch() == epoch + 1, "one election is enough")
    }

    /// Changes the disks, and lets the servers measure them.
    fn set_sync_times(&mut self, sync_time_of: impl Fn(usize) -> Duration) -> StageResult {
        for (index, server) in self.servers.iter_mut().enumerate() {
            let process = server.process.as_mut().expect("it is up");
            process.disk.plan.sync_time_min = sync_time_of(index);
        }
        self.write_for(SECOND * 3)
    }

    /// Every second client sends short writes.
    fn write_for(&mut self, time: Duration) -> StageResult {
        let end = self.ctx.now + time;
        while self.ctx.now < end {
            for writer in self.clients.iter_mut().step_by(2) {
                writer.send_if_idle(&mut self.ctx, create_persistent(BURST_PATH));
            }
            self.run_for(STEP)?;
        }
        Ok(())
    }

    fn run_until_healthy(&mut self) -> StageResult {
        self.run_until("all servers and clients work", |simulation| {
            simulation.first_health_problem().is_none()
        })
    }

    fn server_routes(&self) -> Vec<(usize, usize)> {
        let count = self.servers.len();
        let routes_from = |from| (0..count).map(move |to| (from, to));
        (0..count).flat_map(routes_from).collect()
    }

    fn newest_epoch(&self) -> u32 {
        let epochs = self
            .servers
            .iter()
            .filter_map(|server| server.core()?.accepted_epoch());
        epochs.max().unwrap_or_default()
    }

    /// Each election and each closed connection causes a dial.
    fn require_no_dial(&mut self) -> StageResult {
        let is_quiet = self.ctx.net.dials.is_empty();
        self.require_despite_slowness(is_quiet, "no server and no client dials")
    }

    fn require_despite_slowness(&mut self, condition: bool, expectation: &str) -> StageResult {
        if !condition {
            let what = format!(
                "expected: {expectation}; {:?}",
                self.ctx.checker.stall_costs
            );
            self.ctx.checker.fail_check(self.ctx.now, "C14", what);
        }
        self.run_for(Duration::ZERO)
    }
}

fn set_data(path: &str, value_bytes: usize) -> Request {
    Request::SetData {
        path: path.into(),
        data: Some(vec![1; value_bytes].into()),
        version: -1,
    }
}
