//! Servers lose their data: by corruption, or by mistakes of the operator.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use zk_server_core::MemberSettings;
use zk_storage::memory::MemoryFileSystem;
use zk_storage::{MARK_SYNC_IDLE_DELAY, QuarantineKind};

use super::stages::{StageResult, WriteLocation};
use crate::check::canaries::CanaryZnode;
use crate::check::{CoveragePoint, InvariantChecker};
use crate::faults::REPAIR_FAULT_TIME;
use crate::file_corruption::{DATA_DIR, VERSION_DIR};
use crate::random::Random;
use crate::schedule::ServerIndex;
use crate::server::{CrashKind, SimServer};
use crate::simulation::Simulation;

impl Simulation {
    /// One minority misses the last writes, and another one loses its data. Together they may be
    /// most of the servers, and they start first.
    pub(super) fn take_data_of_minority(&mut self) -> StageResult {
        let (mut behind, affected) = (self.draw_next_minority(), self.draw_next_minority());
        behind.retain(|no| !affected.contains(no));
        (0..self.servers.len()).for_each(|index| self.keep_copy_of_files(index));
        self.crash_servers(&behind);
        self.run_clients()?;
        self.write_canary(CanaryZnode::FIRST)?;
        for index in affected.iter().map(|&no| usize::from(no)) {
            self.take_data_at_random(index);
        }
        self.crash_all();
        self.start_servers(&(&behind | &affected));
        self.run_for_ticks(5)?;
        self.start_all();
        self.run_for(REPAIR_FAULT_TIME)?;
        self.end_all_faults();
        // A server with a wrong volume never serves, so it must stop.
        self.run_until_settled()?;
        (0..self.servers.len()).for_each(|index| self.return_own_files(index));
        self.run_clients()?;
        self.check_full_recovery()
    }

    fn take_data_at_random(&mut self, index: usize) {
        let is_corrupt = self.ctx.random.chance(250) && self.can_lose_data_of(index);
        let (server, ctx) = self.server_and_context(index);
        if is_corrupt {
            server.corrupt_random_file(ctx);
            self.maybe_interrupt_repair(index, Duration::ZERO);
        } else {
            server.crash(ctx, CrashKind::ProcessKill);
            self.make_survivable_mistake(index);
        }
    }

    /// Any servers but one get any files. Every acknowledged write must then be served, or be on a
    /// disk while no server serves without it unnoticed.
    pub(super) fn mix_up_files(&mut self) -> StageResult {
        let servers = 0..self.servers.len();
        servers
            .clone()
            .for_each(|index| self.keep_copy_of_files(index));
        let was_idle = self.write_last_canary(CanaryZnode::FIRST, false)?;
        let spared = servers
            .clone()
            .find(|&index| self.server(index).has_intact_volume());
        let mistake_per_mille = self.ctx.random.pick(&[300, 700, 1_000]);
        self.close_ledger();
        for index in servers.filter(|&index| Some(index) != spared) {
            if self.ctx.random.chance(mistake_per_mille) {
                let (server, ctx) = self.server_and_context(index);
                server.crash(ctx, CrashKind::ProcessKill);
                self.make_any_mistake(index);
                self.ctx
                    .checker
                    .record_coverage(CoveragePoint::ArbitraryFiles);
            }
        }
        self.crash_all();
        let mut early = self.all_except(&BTreeSet::new());
        early.retain(|_| self.ctx.random.chance(600));
        self.start_servers(&early);
        self.run_for_ticks(10)?;
        self.start_all();
        self.run_for(self.recovery_timeout())?;
        let canary = CanaryZnode::FIRST;
        let is_in_place =
            |server: &SimServer| canary.is_restorable(&server.disk, Path::new(DATA_DIR));
        if self.serving_servers().next().is_none() && self.servers.iter().any(is_in_place) {
            return Ok(());
        }
        let location = self.locate_writes(canary)?;
        let lacks_alert = matches!(
            location,
            WriteLocation::Quarantine(kind) if kind != QuarantineKind::Committed
        );
        self.require(
            !(lacks_alert && was_idle),
            "a server raises the alert for the lost writes",
        )
    }

    /// Most or all servers have a corrupt file. They may stop, but all checks still apply.
    pub(super) fn corrupt_majority(&mut self) -> StageResult {
        let mut spared = self.draw_next_minority();
        spared.retain(|_| self.ctx.random.chance(500));
        self.ctx.checker.has_lost_majority = true;
        for no in self.all_except(&spared) {
            let (server, ctx) = self.server_and_context(no.into());
            server.corrupt_random_file(ctx);
        }
        self.crash_all();
        self.start_all();
        let do_all_run = self.servers.iter().all(|server| server.process.is_some());
        // A quorum without ids looks like Apache's data, and may choose a new id (ADR 14).
        let may_choose_new_id = self.is_quorum_by(|server| !server.has_final_cluster_id());
        let has_intact_quorum = self.is_quorum_by(|server| !server.is_incomplete());
        if do_all_run && has_intact_quorum && !may_choose_new_id {
            return self.check_full_recovery();
        }
        self.ctx
            .checker
            .record_coverage(CoveragePoint::StoppedWithoutIntactQuorum);
        self.run_until_settled_or_stopped()
    }

    /// Most servers lose their disks. If they begin another history, the others must stop.
    pub(super) fn empty_majority(&mut self) -> StageResult {
        let survivors = self.draw_next_minority();
        if survivors.is_empty() {
            return Ok(());
        }
        self.write_canary(CanaryZnode::FIRST)?;
        let empty = self
            .servers
            .iter()
            .map(|_| MemoryFileSystem::new())
            .collect();
        self.replace_volumes_except(&survivors, empty, InvariantChecker::new(&self.ctx.plan));
        self.ctx
            .checker
            .record_coverage(CoveragePoint::MajorityLostDisks);
        // With `db.autocreate=false`, the empty servers cannot begin a history.
        if self.ctx.random.chance(400) || !self.ctx.plan.creates_database {
            self.close_ledger();
            self.run_for_ticks(1)?;
            self.start_all();
            self.run_until_settled_or_stopped()?;
            let lacks_canary = |server| !CanaryZnode::FIRST.is_in_tree_of(server);
            let has_other_history = self.serving_servers().any(lacks_canary);
            self.require(
                self.ctx.plan.creates_database || !has_other_history,
                "empty servers begin no history with db.autocreate=false",
            )?;
            return self.locate_writes(CanaryZnode::FIRST).map(drop);
        }
        self.write_last_canary(CanaryZnode::SECOND, true)?;
        self.reunite_servers()?;
        self.require_location(CanaryZnode::FIRST, WriteLocation::StoppedServer)?;
        self.require_location(CanaryZnode::SECOND, WriteLocation::Served)
    }

    /// Most servers get old copies of their volumes, and continue from there. The others return
    /// with the same cluster id, and with a lower, the same or a higher epoch.
    pub(super) fn roll_back_majority(&mut self) -> StageResult {
        let survivors = self.draw_next_minority();
        if survivors.is_empty() {
            return Ok(());
        }
        let (copies, checker) = (self.copy_volumes(), self.ctx.checker.clone());
        let is_busy = self.ctx.random.chance(500);
        let mut was_idle = self.write_last_canary(CanaryZnode::FIRST, is_busy)?;
        let first_epoch = self.ctx.checker.newest_zxid().epoch();
        self.replace_volumes_except(&survivors, copies, checker);
        was_idle &= self.write_last_canary(CanaryZnode::SECOND, is_busy)?;
        // Data that only Apache's server has used has no id, and no record of its epochs.
        let has_ids = self.ctx.random.chance(500);
        for &no in survivors.iter().filter(|_| !has_ids) {
            let path = Path::new(VERSION_DIR).join("clusterId");
            self.server(no.into()).disk.lose_file(&path);
        }
        // Other writes can then hide a loss from the learner, and so can equal epochs (ADR 19).
        let has_other_epoch = first_epoch != self.ctx.checker.newest_zxid().epoch();
        let is_loss_evident = was_idle && (has_ids || self.has_long_epochs() && has_other_epoch);
        let has_kept_leader = self.reunite_servers()?;
        if has_kept_leader {
            self.require_location(CanaryZnode::SECOND, WriteLocation::Served)?;
        }
        for canary in [CanaryZnode::FIRST, CanaryZnode::SECOND] {
            let point = match self.locate_writes(canary)? {
                WriteLocation::Served => CoveragePoint::MajorityRestoredCopies,
                WriteLocation::StoppedServer => CoveragePoint::StoppedWithHigherEpoch,
                WriteLocation::Quarantine(QuarantineKind::Committed) => {
                    CoveragePoint::WritesQuarantined
                }
                WriteLocation::Quarantine(_) => {
                    self.require(
                        !is_loss_evident,
                        "a server raises the alert for the lost writes",
                    )?;
                    CoveragePoint::WritesQuarantinedWithoutAlert
                }
            };
            self.ctx.checker.record_coverage(point);
        }
        Ok(())
    }

    fn draw_next_minority(&mut self) -> BTreeSet<ServerIndex> {
        let mut random = Random::new(self.ctx.random.next());
        self.draw_minority(&mut random)
    }

    fn copy_volumes(&self) -> Vec<MemoryFileSystem> {
        self.servers
            .iter()
            .map(|server| server.disk.fork())
            .collect()
    }

    /// Stops all servers. All but the survivors start on other volumes, which `checker` describes.
    fn replace_volumes_except(
        &mut self,
        survivors: &BTreeSet<ServerIndex>,
        volumes: Vec<MemoryFileSystem>,
        checker: InvariantChecker,
    ) {
        self.crash_all();
        self.roll_back_ledger(checker);
        for (server, volume) in self.servers.iter_mut().zip(volumes) {
            if !survivors.contains(&server.index) {
                server.mount(&mut self.ctx, volume);
            }
        }
        self.start_servers(&self.all_except(survivors));
    }

    /// Continues a history for up to two more epochs, and ends it with a canary. Returns whether
    /// the servers were idle at the end, so that their disks record the last commit.
    fn write_last_canary(&mut self, canary: CanaryZnode, is_busy: bool) -> StageResult<bool> {
        let running = self.all_except(&self.servers_kept_down);
        self.run_until_settled()?;
        for _ in 0..self.ctx.random.pick(&[0, 0, 1, 2]) {
            self.crash_servers(&running);
            self.start_servers(&running);
            self.run_until_settled()?;
        }
        if is_busy {
            self.run_clients()?;
            return self.write_canary(canary).map(|()| false);
        }
        self.write_canary(canary)?;
        // Abandoned sessions expire in this time.
        self.run_for(self.ctx.plan.tick * 22)?;
        let newest = self.ctx.checker.newest_zxid();
        self.run_for(MARK_SYNC_IDLE_DELAY * 2)?;
        self.run_until_settled()?;
        Ok(newest == self.ctx.checker.newest_zxid())
    }

    /// Starts the servers with the other history. Returns whether they meet a leader that has no
    /// reason to step down. Otherwise they may take part in an election.
    fn reunite_servers(&mut self) -> StageResult<bool> {
        self.close_ledger();
        let do_all_restart = self.ctx.random.chance(500);
        if do_all_restart {
            self.crash_all();
        }
        self.start_all();
        self.run_until_settled()?;
        Ok(!do_all_restart && self.has_long_epochs())
    }

    /// Whether leaders never use up their zxids.
    fn has_long_epochs(&self) -> bool {
        self.ctx.plan.epoch_txns_max == MemberSettings::EPOCH_TXNS_MAX
    }
}
