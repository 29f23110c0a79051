//! Corruption of a file of a server that the ensemble can do without, and power cuts during its
//! repair.

use std::time::Duration;

use zk_storage::memory::FaultRates;

use super::FaultEnd;
use crate::schedule::SimEvent;
use crate::simulation::Simulation;

/// How long the power keeps failing after the start of a server that must repair itself.
pub(crate) const REPAIR_FAULT_TIME: Duration = Duration::from_secs(3);

impl Simulation {
    /// Draws a server whose data the ensemble can lose. Only simulations with mistakes combine this
    /// with reconfigs.
    pub(super) fn draw_rot_target(&mut self) -> Option<usize> {
        let index = self.draw_server();
        let server = self.server(index);
        let is_possible = server.has_intact_volume() && server.flushed_zxid().is_some();
        let plan = &self.ctx.plan;
        let is_allowed = !plan.has_reconfigs || plan.faults.has_mistakes();
        (is_possible && is_allowed && self.can_lose_data_of(index)).then_some(index)
    }

    /// Kills a server, corrupts one of its files, and starts it again after `downtime`.
    pub(super) fn inject_rot(&mut self, index: usize, downtime: Duration) {
        let (server, ctx) = self.server_and_context(index);
        server.corrupt_random_file(ctx);
        if self.ctx.plan.faults.has_mistakes() {
            self.maybe_interrupt_repair(index, downtime);
        }
        let (server, ctx) = self.server_and_context(index);
        let restart = SimEvent::ServerStarts(server.index, server.incarnation);
        ctx.schedule_after(downtime, restart);
    }

    /// In half of the cases, cuts the power at random calls of a disk, again and again.
    pub(crate) fn maybe_interrupt_repair(&mut self, index: usize, downtime: Duration) {
        let (server, ctx) = self.server_and_context(index);
        if ctx.random.chance(500) {
            let calls_mean = u32::try_from(ctx.random.log_uniform(100, 1_000)).expect("small");
            let rates = FaultRates {
                power_off: 1_000_000 / calls_mean,
                ..FaultRates::default()
            };
            server.disk.set_fault_rates(ctx.random.next(), rates);
            self.schedule_fault_end(
                downtime + REPAIR_FAULT_TIME,
                FaultEnd::StopDiskErrors(index),
            );
        }
    }
}
