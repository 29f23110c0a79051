//! An operator restores a backup on all servers, and the power fails at any stage of that.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use zk_proto::quorum::ClusterId;
use zk_startup::backup::epoch_above;
use zk_storage::memory::{DiskFault, MemoryFileSystem};
use zk_storage::{RestoreTarget, StorageConfig};

use super::stages::{StageResult, WriteLocation};
use crate::check::CoveragePoint;
use crate::check::canaries::{CanaryZnode, read_backup};
use crate::file_corruption::DATA_DIR;
use crate::server::{CrashKind, SimServer};
use crate::simulation::Simulation;

/// The arguments of `zk restore`.
struct RestoreCommand {
    source: MemoryFileSystem,
    id: ClusterId,
    epoch: u32,
}

impl Simulation {
    /// The servers start after the interrupted restores, so the old and the restored history meet.
    /// The operator then repeats the command where it has not taken effect.
    pub(super) fn restore_backup(&mut self) -> StageResult {
        self.write_canary(CanaryZnode::FIRST)?;
        let source = self
            .servers
            .iter()
            .find(|server| server.has_intact_volume());
        let command = RestoreCommand {
            source: source.expect("a quorum is intact").disk.copy_files(),
            id: ClusterId(u128::from(self.ctx.random.next()) << 64),
            epoch: epoch_above(self.ctx.checker.newest_zxid().epoch()),
        };
        self.write_canary(CanaryZnode::SECOND)?;
        self.close_ledger();
        self.crash_all();
        for index in 0..self.servers.len() {
            self.restore_with_power_cut(&command, index);
        }
        self.start_all();
        let has_data = |server| has_started_with(server, CanaryZnode::FIRST);
        let do_all_have_data = self.servers.iter().all(has_data);
        self.require(
            do_all_have_data,
            "each server starts with its old data or the backup",
        )?;
        self.run_for_ticks(10)?;

        self.crash_all();
        self.start_all();
        let has_old_data = |server: &&mut SimServer| has_started_with(server, CanaryZnode::SECOND);
        for server in self.servers.iter_mut().filter(has_old_data) {
            server.crash(&mut self.ctx, CrashKind::ProcessKill);
            command
                .run(&server.disk)
                .expect("a restore works without faults");
        }
        self.crash_all();
        self.ctx.checker.has_lost_majority = false;
        self.start_all();
        self.run_until_settled()?;
        let is_restored = |server: &SimServer| {
            server
                .flushed_zxid()
                .is_some_and(|zxid| zxid.epoch() >= command.epoch)
        };
        self.require(self.servers.iter().all(is_restored), "zxids keep growing")?;
        self.require_location(CanaryZnode::FIRST, WriteLocation::Served)?;
        let location = self.locate_writes(CanaryZnode::SECOND)?;
        let is_quarantined = matches!(location, WriteLocation::Quarantine(_));
        self.require(
            is_quarantined,
            "the writes after the backup are quarantined",
        )
    }

    fn restore_with_power_cut(&mut self, command: &RestoreCommand, index: usize) {
        let (server, ctx) = self.server_and_context(index);
        let trial = server.disk.fork();
        command.run(&trial).expect("a restore works without faults");
        // Only early calls leave the old data in place, and old logs add many later calls.
        let calls = trial.call_count().min(ctx.random.pick(&[30, u64::MAX]));
        let call = ctx.random.below(calls);
        server.disk.fail_at_call(call, DiskFault::PowerOff);
        if let Err(error) = command.run(&server.disk) {
            ctx.trace_server(server.index, || format!("the restore fails: {error}"));
            ctx.checker
                .record_coverage(CoveragePoint::RestoreInterrupted);
        }
        server.crash(ctx, CrashKind::PowerCut);
    }
}

/// Without a leader, the canary may be in the tail of the log, and not in the tree.
fn has_started_with(server: &SimServer, canary: CanaryZnode) -> bool {
    let has_history = server.flushed_zxid().is_some_and(|zxid| zxid.0 > 0);
    canary.is_in_tree_of(server)
        || has_history && canary.is_restorable(&server.disk.fork(), Path::new(DATA_DIR))
}

impl RestoreCommand {
    fn run(&self, disk: &MemoryFileSystem) -> Result<(), Box<dyn Error>> {
        let backup = read_backup(&self.source, Path::new(DATA_DIR));
        let backup = backup.ok_or("the backup is unreadable")?;
        let target = RestoreTarget::open(Arc::new(disk.clone()), StorageConfig::new(DATA_DIR))?;
        backup.restore(target, self.id, self.epoch)?;
        Ok(())
    }
}
