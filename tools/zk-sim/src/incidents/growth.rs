//! A standalone server with data grows into an ensemble. All checks apply throughout.

use std::collections::BTreeSet;

use zk_storage::memory::MemoryFileSystem;

use super::StageResult;
use crate::check::canaries::CanaryZnode;
use crate::check::{CoveragePoint, InvariantChecker};
use crate::simulation::Simulation;

impl Simulation {
    /// Begins again with empty disks and one server. Some of the others start while it still runs
    /// standalone, and the rest after it has become a member.
    pub(super) fn grow_from_one_server(&mut self) -> StageResult {
        self.crash_all();
        self.roll_back_ledger(InvariantChecker::new(&self.ctx.plan));
        for server in &mut self.servers {
            server.mount(&mut self.ctx, MemoryFileSystem::new());
            server.install(&self.ctx.plan);
        }
        self.server(0).write_standalone_config(&self.ctx.plan);
        let first = BTreeSet::from([0]);
        self.ctx.checker.is_first_server_standalone = true;
        self.start_servers(&first);
        self.write_canary(CanaryZnode::FIRST)?;

        let mut early = self.all_except(&first);
        let early_per_mille = self.ctx.random.pick(&[0, 500, 1_000, 1_000]);
        early.retain(|_| self.ctx.random.chance(early_per_mille));
        self.start_servers(&early);
        self.run_clients()?;
        // The first server also fails while it hands out its data.
        for _ in 0..=self.ctx.random.index(3) {
            self.crash_servers(&first);
            let plan = &self.ctx.plan;
            self.server(0)
                .write_config(plan, &plan.initial_membership());
            self.ctx.checker.is_first_server_standalone = false;
            self.run_for_ticks(3)?;
            self.start_servers(&first);
            self.run_for_ticks(1)?;
        }
        self.start_all();
        self.write_canary(CanaryZnode::SECOND)?;
        self.crash_all();
        self.start_all();
        self.ctx
            .checker
            .record_coverage(CoveragePoint::GrownFromOneServer);
        self.check_full_recovery()
    }
}
