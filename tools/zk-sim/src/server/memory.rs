//! The inputs about memory: samples with fragmentation, and the progress of snapshots.
//!
//! Only servers with tiny plans take samples, and report more than the end of a snapshot.

use std::time::Duration;

use bytes::Bytes;
use zk_server_core::{
    Input, MemorySample, QuorumInput, QuorumLink, SnapshotView, ViewId, ViewProgress,
};
use zk_startup::SnapshotViewSource;

use super::SimServer;
use crate::check::CoveragePoint;
use crate::context::SimContext;
use crate::net::{ConnNumber, ConnSide};
use crate::schedule::{Incarnation, ServerIndex, SimEvent, SimTime};

/// A snapshot and a slow transfer advance in steps of this many thousandths.
const STEP_PER_MILLE: u16 = 125;
const STEP_COUNT: u16 = 1_000 / STEP_PER_MILLE;
const SAMPLES_PER_TICK: u32 = 4;

/// The allocator of one process.
#[derive(Debug, Default)]
pub(super) struct SimAllocator {
    fragmentation_bytes: usize,
    next_sample_at: SimTime,
}

/// A snapshot that a leader sends over a thin link. Later packets wait in the outbox.
#[derive(Debug)]
pub(super) struct SlowTransfer {
    pub(super) view: ViewId,
    unsent: Bytes,
    step_bytes: usize,
    step_time: Duration,
    per_mille: u16,
}

impl SimServer {
    /// Reports the resident memory. Its fragmentation changes now and then, by any amount.
    pub(super) fn sample_memory_if_due(&mut self, ctx: &mut SimContext) {
        let plan = ctx.plan.memory_plans.get(usize::from(self.index));
        let (Some(&plan), Some(process)) = (plan, &mut self.process) else {
            return;
        };
        let allocator = &mut process.allocator;
        if ctx.now < allocator.next_sample_at {
            return;
        }
        allocator.next_sample_at = ctx.now + ctx.plan.tick / SAMPLES_PER_TICK;
        if ctx.random.chance(20) {
            let percent = ctx.random.pick(&[0, 0, 10, 30, 50, 70]);
            allocator.fragmentation_bytes = plan.memory_bytes / 100 * percent;
        }
        let core = &process.core;
        let tree_bytes = usize::try_from(core.tree().memory_bytes()).expect("a small tree");
        let client_bytes = core.retained_bytes();
        let estimated_bytes = plan.process_bytes() + tree_bytes + client_bytes;
        let sample = MemorySample {
            resident_bytes: estimated_bytes + allocator.fragmentation_bytes,
            client_bytes,
            queued_bytes: 0,
        };
        self.handle_input(ctx, Input::MemorySampled(sample));
    }

    pub(crate) fn on_snapshot_advanced(
        &mut self,
        ctx: &mut SimContext,
        per_mille: u16,
        step_time: Duration,
    ) {
        let next = match per_mille + STEP_PER_MILLE {
            1_000 => SimEvent::SnapshotDone(self.index, self.incarnation),
            next => SimEvent::SnapshotAdvances(self.index, self.incarnation, next, step_time),
        };
        ctx.schedule_after(step_time, next);
        let process = self.process.as_ref().expect("it is up");
        let view = process.disk.current_view();
        let progress = ViewProgress::Read { per_mille };
        self.handle_input(ctx, Input::SnapshotProgress { view, progress });
    }

    /// Sends a snapshot at once, or over up to twice `syncLimit` until the faults end.
    pub(super) fn begin_transfer(
        &mut self,
        ctx: &mut SimContext,
        conn: ConnNumber,
        view: SnapshotView,
    ) {
        let id = view.id.expect("the core counts each transfer");
        let zxid = view.zxid;
        let mut bytes = Vec::new();
        let sent = zk_storage::send_snapshot(&SnapshotViewSource::new(view), &mut bytes);
        sent.expect("memory takes everything");
        ctx.trace_server(self.index, || {
            let length = bytes.len();
            format!("  sends a snapshot of {zxid} on link {conn}, {length} bytes")
        });
        let process = self.process.as_mut().expect("it is up");
        let may_be_slow = ctx.plan.has_short_memory() && process.connections.contains_key(&conn);
        if may_be_slow && !ctx.is_healed && ctx.random.chance(700) {
            ctx.checker.record_coverage(CoveragePoint::SlowTransfer);
            let takes = ctx.plan.tick * ctx.plan.sync_limit * ctx.random.pick(&[1, 4, 20]) / 10;
            let step_time = takes / u32::from(STEP_COUNT);
            let earlier = process.outbox.remove(&conn).unwrap_or_default();
            ctx.send(conn, ConnSide::Acceptor, earlier.freeze());
            let transfer = SlowTransfer {
                view: id,
                step_bytes: bytes.len().div_ceil(STEP_COUNT.into()),
                unsent: bytes.into(),
                step_time,
                per_mille: 0,
            };
            process.transfers.insert(conn, transfer);
            let event = SimEvent::TransferAdvances(self.index, self.incarnation, conn);
            ctx.schedule_after(step_time, event);
        } else {
            process.queue_bytes(conn, &bytes);
            self.drop_view(ctx, id);
        }
        ctx.maybe_break_links([conn]);
    }

    pub(crate) fn continue_transfer(&mut self, ctx: &mut SimContext, conn: ConnNumber) {
        let process = self.process.as_mut().expect("it is up");
        let Some(transfer) = process.transfers.get_mut(&conn) else {
            return;
        };
        let length = transfer.step_bytes.min(transfer.unsent.len());
        ctx.send(conn, ConnSide::Acceptor, transfer.unsent.split_to(length));
        transfer.per_mille += STEP_PER_MILLE;
        let (view, per_mille) = (transfer.view, transfer.per_mille);
        let progress = if transfer.unsent.is_empty() {
            process.transfers.remove(&conn);
            ViewProgress::Dropped
        } else {
            let event = SimEvent::TransferAdvances(self.index, self.incarnation, conn);
            ctx.schedule_after(transfer.step_time, event);
            ViewProgress::Read { per_mille }
        };
        self.handle_input(ctx, Input::SnapshotProgress { view, progress });
        let link = QuorumLink(conn.into());
        self.handle_input(ctx, Input::Quorum(QuorumInput::TransferProgress(link)));
    }

    /// Reports the end of a view. The effects leave with those of the next input.
    pub(super) fn drop_view(&mut self, ctx: &SimContext, view: ViewId) {
        let process = self.process.as_mut().expect("it is up");
        let progress = ViewProgress::Dropped;
        let input = Input::SnapshotProgress { view, progress };
        process.core.handle(self.clock.now(ctx.now), input);
    }
}

/// Returns the first event of a snapshot that takes this long, and its delay.
pub(super) fn first_snapshot_event(
    ctx: &SimContext,
    server: ServerIndex,
    incarnation: Incarnation,
    takes: Duration,
) -> (Duration, SimEvent) {
    if !ctx.plan.has_short_memory() {
        return (takes, SimEvent::SnapshotDone(server, incarnation));
    }
    let step_time = takes / u32::from(STEP_COUNT);
    let event = SimEvent::SnapshotAdvances(server, incarnation, STEP_PER_MILLE, step_time);
    (step_time, event)
}
