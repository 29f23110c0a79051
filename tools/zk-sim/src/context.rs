//! The state that all parts of the simulation share: time, network, random numbers and checks.

use std::time::Duration;

use bytes::Bytes;

use crate::check::InvariantChecker;
use crate::net::{
    ConnEvent, ConnNumber, ConnPurpose, ConnSide, MachineIndex, NetContext, SimNetwork,
};
use crate::plan::SimulationPlan;
use crate::random::Random;
use crate::schedule::{EventSchedule, ServerIndex, SimEvent, SimTime};
use crate::trace::Trace;

#[derive(Debug)]
pub(crate) struct SimContext {
    pub(crate) plan: SimulationPlan,
    pub(crate) now: SimTime,
    pub(crate) random: Random,
    pub(crate) schedule: EventSchedule,
    pub(crate) net: SimNetwork,
    pub(crate) trace: Trace,
    pub(crate) checker: InvariantChecker,
    /// Whether the phase with faults is over.
    pub(crate) is_healed: bool,
}

impl SimContext {
    pub(crate) fn schedule_after(&mut self, wait: Duration, event: SimEvent) {
        self.schedule.add(self.now + wait, event);
    }

    pub(crate) fn trace_simulation(&mut self, line: impl FnOnce() -> String) {
        self.trace.add_line(self.now, None, line);
    }

    pub(crate) fn trace_server(&mut self, server: ServerIndex, line: impl FnOnce() -> String) {
        self.trace.add_line(self.now, Some(server), line);
    }

    fn network_and_context(&mut self) -> (&mut SimNetwork, NetContext<'_>) {
        let net_ctx = NetContext {
            now: self.now,
            random: &mut self.random,
            schedule: &mut self.schedule,
            trace: &mut self.trace,
        };
        (&mut self.net, net_ctx)
    }

    pub(crate) fn dial(
        &mut self,
        from: MachineIndex,
        to: MachineIndex,
        port: ConnPurpose,
    ) -> ConnNumber {
        let (net, mut net_ctx) = self.network_and_context();
        net.dial(&mut net_ctx, from, to, port)
    }

    pub(crate) fn give_up_dial(&mut self, conn: ConnNumber) -> bool {
        let (net, mut net_ctx) = self.network_and_context();
        net.give_up_dial(&mut net_ctx, conn)
    }

    pub(crate) fn send(&mut self, conn: ConnNumber, from: ConnSide, bytes: Bytes) {
        let (net, mut net_ctx) = self.network_and_context();
        net.send(&mut net_ctx, conn, from, bytes);
    }

    pub(crate) fn deliver_next(&mut self, conn: ConnNumber, to: ConnSide) -> ConnEvent {
        let (net, mut net_ctx) = self.network_and_context();
        net.deliver_next(&mut net_ctx, conn, to)
    }

    /// Closes one side. With `flush_first`, everything that it has sent still arrives. Otherwise
    /// some of it is lost.
    pub(crate) fn close(&mut self, conn: ConnNumber, side: ConnSide, flush_first: bool) {
        let (net, mut net_ctx) = self.network_and_context();
        net.close(&mut net_ctx, conn, side, flush_first);
    }

    pub(crate) fn break_connection(&mut self, conn: ConnNumber) {
        let (net, mut net_ctx) = self.network_and_context();
        net.break_connection(&mut net_ctx, conn);
    }

    /// A leader has reached a critical moment with these links. In some simulations they often
    /// break then.
    pub(crate) fn maybe_break_links(&mut self, links: impl IntoIterator<Item = ConnNumber>) {
        if self.random.chance(self.plan.faults.break_links_per_mille) {
            for link in links {
                let wait = self.plan.net.draw_delay(&mut self.random);
                self.schedule_after(wait, SimEvent::ConnectionBreaks(link));
            }
        }
    }

    pub(crate) fn make_half_open(&mut self, conn: ConnNumber) {
        let (net, mut net_ctx) = self.network_and_context();
        net.make_half_open(&mut net_ctx, conn);
    }

    pub(crate) fn retry_stalled_arrivals(&mut self) {
        let (net, mut net_ctx) = self.network_and_context();
        net.retry_stalled_arrivals(&mut net_ctx);
    }
}
