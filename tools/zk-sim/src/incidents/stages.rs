//! The stages of which incidents consist. A stage that takes time runs the simulation meanwhile.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use zk_proto::{ServerId, Zxid};
use zk_storage::QuarantineKind;

use crate::check::canaries::CanaryZnode;
use crate::check::{InvariantChecker, Violation};
use crate::client::SimClient;
use crate::client::workload::create_persistent;
use crate::file_corruption::DATA_DIR;
use crate::schedule::{ServerIndex, SimEvent};
use crate::server::{CrashKind, SimServer};
use crate::simulation::{HEALTH_CHECK_INTERVAL, Simulation};

pub(crate) type StageResult<T = ()> = Result<T, Violation>;

/// Where an acknowledged write is after an incident.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteLocation {
    Served,
    StoppedServer,
    Quarantine(QuarantineKind),
}

impl Simulation {
    pub(crate) fn run_for(&mut self, time: Duration) -> StageResult {
        let until = self.ctx.now + time;
        self.ctx.schedule.add(until, SimEvent::StageEnds);
        while self.ctx.now < until && self.handle_next_event() {}
        self.ctx.checker.violation.clone().map_or(Ok(()), Err)
    }

    /// Runs for a random time of about so many ticks.
    pub(super) fn run_for_ticks(&mut self, ticks: u32) -> StageResult {
        let time = self
            .ctx
            .random
            .exponential_delay(self.ctx.plan.tick * ticks);
        self.run_for(time)
    }

    /// Runs until the simulation has reached a goal. That may take as long as a recovery.
    pub(crate) fn run_until(
        &mut self,
        goal: &str,
        is_reached: impl Fn(&mut Self) -> bool,
    ) -> StageResult {
        self.ctx
            .trace_simulation(|| format!("waiting until {goal}"));
        let timeout = self.recovery_timeout() + self.time_to_dial_all();
        let deadline = self.ctx.now + timeout;
        while !is_reached(self) {
            if self.ctx.now >= deadline {
                let problem = self.first_health_problem();
                let states: Vec<_> = self
                    .servers
                    .iter()
                    .map(|server| self.idle_state(server))
                    .collect();
                let what = format!(
                    "expected within {timeout:?} that {goal}; {problem:?}, states {states:x?}"
                );
                self.ctx.checker.fail_check(self.ctx.now, "C9", what);
            }
            self.run_for(HEALTH_CHECK_INTERVAL)?;
        }
        self.run_for(Duration::ZERO)
    }

    /// Fails the check C13 unless the condition holds.
    pub(crate) fn require(&mut self, condition: bool, expectation: &str) -> StageResult {
        if !condition {
            let what = format!("expected that {expectation}");
            self.ctx.checker.fail_check(self.ctx.now, "C13", what);
        }
        self.run_for(Duration::ZERO)
    }

    pub(super) fn all_except(&self, servers: &BTreeSet<ServerIndex>) -> BTreeSet<ServerIndex> {
        let all = self.servers.iter().map(|server| server.index);
        all.filter(|no| !servers.contains(no)).collect()
    }

    /// Crashes these servers. They stay down until a stage starts them.
    pub(crate) fn crash_servers(&mut self, servers: &BTreeSet<ServerIndex>) {
        for &no in servers {
            let (server, ctx) = self.server_and_context(no.into());
            let how = ctx
                .random
                .pick(&[CrashKind::ProcessKill, CrashKind::PowerCut]);
            server.crash(ctx, how);
            self.servers_kept_down.insert(no);
        }
    }

    pub(crate) fn crash_all(&mut self) {
        self.crash_servers(&self.all_except(&BTreeSet::new()));
    }

    /// Starts those of these servers that are down.
    pub(crate) fn start_servers(&mut self, servers: &BTreeSet<ServerIndex>) {
        for &no in servers {
            self.servers_kept_down.remove(&no);
            let (server, ctx) = self.server_and_context(no.into());
            if server.process.is_none() {
                server.start(ctx);
            }
        }
    }

    pub(crate) fn start_all(&mut self) {
        self.start_servers(&self.all_except(&BTreeSet::new()));
    }

    /// Lets the clients send random requests for a while. The membership must stay, so they send
    /// none in a simulation with reconfigs.
    pub(super) fn run_clients(&mut self) -> StageResult {
        if self.ctx.plan.has_reconfigs {
            return Ok(());
        }
        for client in &mut self.clients {
            client.resume_requests(&mut self.ctx);
        }
        self.run_for_ticks(3)?;
        self.clients.iter_mut().for_each(SimClient::pause_requests);
        Ok(())
    }

    /// Lets a client create a canary, and waits until all running servers have it on disk.
    pub(crate) fn write_canary(&mut self, canary: CanaryZnode) -> StageResult {
        self.run_until("a client creates a canary", |simulation| {
            let exists = simulation.ctx.checker.model.latest_node(canary.0).is_some();
            for client in simulation.clients.iter_mut().filter(|_| !exists) {
                client.send_if_idle(&mut simulation.ctx, create_persistent(canary.0));
            }
            exists
        })?;
        self.run_until_settled()
    }

    /// Waits until all servers that have not stopped serve the same tree, and have it on disk.
    pub(crate) fn run_until_settled(&mut self) -> StageResult {
        self.run_until("the servers serve the same tree", |simulation| {
            simulation.is_settled()
        })
    }

    /// Like [`run_until_settled`](Self::run_until_settled), but also ends if a server has stopped
    /// and none serves.
    pub(super) fn run_until_settled_or_stopped(&mut self) -> StageResult {
        self.run_until("the servers serve the same tree, or stop", |simulation| {
            let has_stopped = simulation
                .servers
                .iter()
                .any(|server| server.stop_reason.is_some());
            simulation.is_settled() || has_stopped && simulation.serving_servers().next().is_none()
        })
    }

    /// The last zxid, the digest and the leader of a server that serves and has nothing left to do.
    fn idle_state(&self, server: &SimServer) -> Option<(Zxid, u64, Option<ServerId>)> {
        let core = server
            .core()
            .filter(|_| server.is_serving(&self.ctx.plan))?;
        let is_idle = core.outstanding_count() == 0 && !core.has_long_txn();
        let last = server
            .flushed_zxid()
            .filter(|&zxid| is_idle && zxid == core.last_zxid())?;
        Some((last, core.tree().digest(), core.leader()))
    }

    pub(crate) fn is_settled(&self) -> bool {
        let is_expected = |server: &&SimServer| {
            server.stop_reason.is_none() && !self.servers_kept_down.contains(&server.index)
        };
        let states: BTreeSet<_> = self
            .servers
            .iter()
            .filter(is_expected)
            .map(|server| self.idle_state(server))
            .collect();
        states.len() == 1 && !states.contains(&None) && self.serving_servers().next().is_some()
    }

    pub(crate) fn serving_servers(&self) -> impl Iterator<Item = &SimServer> {
        self.servers.iter().filter(|server| {
            server
                .core()
                .is_some_and(|core| core.is_serving() && !core.is_read_only())
        })
    }

    /// Checks that all servers come to serve the whole ledger.
    pub(crate) fn check_full_recovery(&mut self) -> StageResult {
        self.run_until_settled()?;
        let do_all_run = self.servers.iter().all(|server| server.process.is_some());
        self.require(do_all_run, "no server needs an operator")?;
        self.check_final_state();
        self.run_for(Duration::ZERO)
    }

    /// Continues with an earlier ledger, and with clients that know nothing of the later writes.
    pub(super) fn roll_back_ledger(&mut self, earlier: InvariantChecker) {
        for client in &mut self.clients {
            client.restart_after(&mut self.ctx, Duration::ZERO);
        }
        self.ctx.checker.roll_back_to(earlier);
    }

    /// Ends the clients and the comparison with the ledger, because either of two histories may
    /// win. From here on, canaries show what happens to the acknowledged writes.
    pub(super) fn close_ledger(&mut self) {
        for client in &mut self.clients {
            client.restart_after(&mut self.ctx, Duration::from_hours(24));
        }
        self.ctx.checker.is_ledger_closed = true;
        self.ctx.checker.has_lost_majority = true;
    }

    /// Checks that the writes up to a canary are served, or that a server has stopped and a disk
    /// has them, or that a server lists a quarantined copy with them.
    pub(super) fn locate_writes(&mut self, canary: CanaryZnode) -> StageResult<WriteLocation> {
        let disks = || self.servers.iter().map(|server| &server.disk);
        let has_stopped = self
            .servers
            .iter()
            .any(|server| server.stop_reason.is_some());
        let location = if self
            .serving_servers()
            .any(|server| canary.is_in_tree_of(server))
        {
            Some(WriteLocation::Served)
        } else if has_stopped && disks().any(|disk| canary.is_restorable(disk, Path::new(DATA_DIR)))
        {
            Some(WriteLocation::StoppedServer)
        } else {
            let kinds = disks().filter_map(|disk| canary.find_copy(disk));
            kinds.min().map(WriteLocation::Quarantine)
        };
        let expectation = format!("the acknowledged znode {} still exists", canary.0);
        self.require(location.is_some(), &expectation)?;
        Ok(location.expect("the check has passed"))
    }

    pub(super) fn require_location(
        &mut self,
        canary: CanaryZnode,
        expected: WriteLocation,
    ) -> StageResult {
        let seen = self.locate_writes(canary)?;
        self.require(
            seen == expected,
            &format!("{} is {expected:?}, not {seen:?}", canary.0),
        )
    }
}
