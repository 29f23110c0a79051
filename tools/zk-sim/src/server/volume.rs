//! The facts that the simulation knows about the volume of a server, and the checks that follow.
//!
//! - A server starts from corrupt files with everything that it had flushed, or it quarantines all
//!   of them. It then serves no client until it has a leader's data.
//! - A server never treats intact files as corrupt.
//! - A server stops only on a wrong volume, or if most servers have lost their data. Only in that
//!   case may it report that a leader lacks committed transactions.

use std::path::PathBuf;

use zk_proto::Zxid;
use zk_proto::quorum::{HistoryStage, HistoryStatus};
use zk_server_core::tree::RecoveredState;
use zk_storage::QuarantineKind;
use zk_storage::memory::{FaultRates, MemoryFileSystem};

use super::{CrashKind, RecoveredHistory, SimServer};
use crate::check::CoveragePoint;
use crate::context::SimContext;
use crate::file_corruption::{
    DATA_DIR, FileCorruption, data_files, file_kind, is_purgeable, used_bits, zxid_in_name,
};
use crate::mistakes::ServerFiles;

#[derive(Debug, Default)]
pub(crate) enum VolumeState {
    /// The server has not served with this volume yet.
    #[default]
    Unsynchronized,
    /// The volume has everything that the server has acknowledged.
    Intact,
    /// A file is corrupt, and the server has not started since.
    Corrupt {
        flushed_zxid: Zxid,
        /// The logs and snapshots up to that transaction, unless a purge would delete them.
        files: Vec<PathBuf>,
    },
    /// The server has found the corruption. It must keep these logs and snapshots.
    Repairing { files: Vec<PathBuf> },
    /// The server has started without the corrupt file. It may still need that file later.
    LatentCorruption,
    /// The operator has changed files, and the server has not started since. It must start with
    /// this transaction or a later one, unless it does not vote.
    Tampered { flushed_zxid: Zxid },
    /// The files have the id of another ensemble.
    Wrong {
        own_files: ServerFiles,
        /// Whether `zk restore` could read the other ensemble's data before the server started.
        is_restorable: bool,
    },
}

impl SimServer {
    pub(crate) fn has_intact_volume(&self) -> bool {
        matches!(self.volume, VolumeState::Intact)
    }

    pub(crate) fn has_wrong_volume(&self) -> bool {
        matches!(self.volume, VolumeState::Wrong { .. })
    }

    pub(crate) fn has_corrupt_volume(&self) -> bool {
        matches!(
            self.volume,
            VolumeState::Corrupt { .. } | VolumeState::LatentCorruption
        )
    }

    pub(super) fn is_tampered(&self) -> bool {
        matches!(self.volume, VolumeState::Tampered { .. })
    }

    /// Whether the checks apply to a history that this server has read, at its start or later.
    ///
    /// They do not apply to a wrong volume. Nor do they apply if the operator has put parts of two
    /// histories together, and the server is incomplete. It then waits for a leader's snapshot, and
    /// shows these parts to no client and to no other server.
    pub(super) fn is_history_checked(&self, state: &RecoveredState, is_incomplete: bool) -> bool {
        let has_noticed_splice = is_incomplete && state.lacks_txns && !self.has_intact_volume();
        !self.has_wrong_volume() && !has_noticed_splice
    }

    /// Follows the advice of a member that refuses its data.
    pub(super) fn move_data_away(&mut self, ctx: &mut SimContext) {
        self.mount(ctx, MemoryFileSystem::new());
        ctx.checker.record_coverage(CoveragePoint::DataMovedAway);
        self.start_after_correction(ctx);
    }

    /// Whether the transactions of this server must fit the ledger.
    pub(super) fn is_compared_with_ledger(&self, ctx: &SimContext) -> bool {
        !self.has_wrong_volume() && !ctx.checker.is_ledger_closed
    }

    /// The newest transaction on its disk; `None` while the history is being replaced or truncated.
    pub(crate) fn flushed_zxid(&self) -> Option<Zxid> {
        self.process.as_ref()?.disk.flushed_zxid()
    }

    /// Kills the server and gives it another volume. The configuration and `myid` stay.
    pub(crate) fn mount(&mut self, ctx: &mut SimContext, volume: MemoryFileSystem) {
        self.crash(ctx, CrashKind::ProcessKill);
        ctx.trace_server(self.index, || format!("mounts {volume:?}"));
        let is_configuration = |path: &&PathBuf| !path.starts_with(DATA_DIR);
        for path in volume.paths().iter().filter(is_configuration) {
            volume.lose_file(path);
        }
        for path in self.disk.paths().iter().filter(is_configuration) {
            volume.put_file(path, &self.disk.content(path).expect("the file exists"));
        }
        // A copy has the locks and the faults of its original.
        volume.kill_process();
        volume.set_fault_rates(0, FaultRates::default());
        volume.set_capacity(None);
        self.volume = VolumeState::Unsynchronized;
        self.disk = volume;
        self.restore_points.clear();
        self.write_my_id();
    }

    /// Kills the server and corrupts one file. Does nothing unless the volume is intact and its
    /// newest transaction is certain.
    pub(crate) fn corrupt_random_file(&mut self, ctx: &mut SimContext) {
        let Some(flushed_zxid) = self.flushed_zxid().filter(|_| self.has_intact_volume()) else {
            return;
        };
        self.crash(ctx, CrashKind::ProcessKill);
        // A lost flushed mark would be a second fault, which hides a shortened log (ADR 2).
        self.disk.power_cut(|| true);
        let mut paths = data_files(&self.disk);
        if ctx.random.chance(800) {
            // Most old logs and snapshots are never read again.
            let snapshots = paths.iter().filter(|path| file_kind(path) == "snapshot");
            let newest = snapshots.filter_map(|path| zxid_in_name(path)).max();
            paths.retain(|path| zxid_in_name(path).is_none_or(|zxid| Some(zxid) >= newest));
        }
        let path = paths.swap_remove(ctx.random.index(paths.len()));
        let corruption = ctx.random.pick(&FileCorruption::ALL);
        let bit = ctx.random.index(used_bits(&self.disk, &path));
        ctx.trace_server(self.index, || {
            format!(
                "corruption of {}: {corruption:?} at bit {bit}",
                path.display()
            )
        });
        corruption.apply(&self.disk, &path, bit);
        self.record_corruption(flushed_zxid);
    }

    pub(crate) fn record_corruption(&mut self, flushed_zxid: Zxid) {
        let mut files = data_files(&self.disk);
        files.retain(|path| zxid_in_name(path).is_some_and(|zxid| zxid <= flushed_zxid));
        files.retain(|path| !is_purgeable(&self.disk, path));
        self.volume = VolumeState::Corrupt {
            flushed_zxid,
            files,
        };
    }

    /// Checks the state with which the server has just started. Its history ends at `last`.
    pub(super) fn check_volume_at_start(&mut self, ctx: &mut SimContext, last: Zxid) {
        let has_no_data = self.is_incomplete() && last == Zxid::ZERO;
        match (&self.volume, has_no_data) {
            (VolumeState::Corrupt { files, .. }, true) => {
                self.volume = VolumeState::Repairing {
                    files: files.clone(),
                };
            }
            (VolumeState::Corrupt { flushed_zxid, .. }, false) => {
                if last < *flushed_zxid {
                    let what = format!("starts with {last}, but had flushed {flushed_zxid}");
                    self.fail_volume_check(ctx, &what);
                }
                ctx.checker
                    .record_coverage(CoveragePoint::CorruptionTolerated);
                self.volume = VolumeState::LatentCorruption;
            }
            (VolumeState::Tampered { flushed_zxid }, _) => {
                if last < *flushed_zxid && !self.is_incomplete() {
                    let what = format!("starts with {last}, but had flushed {flushed_zxid}");
                    self.fail_volume_check(ctx, &what);
                }
                self.volume = VolumeState::Unsynchronized;
            }
            (VolumeState::LatentCorruption, true) => self.volume = VolumeState::Unsynchronized,
            (VolumeState::Intact, true) => self.fail_volume_check(ctx, "gives up intact data"),
            _ => {}
        }
    }

    /// Checks a history that a leader has truncated or replaced.
    pub(super) fn check_volume_after_reload(
        &mut self,
        ctx: &mut SimContext,
        read: &RecoveredHistory,
    ) {
        if read.quarantine == Some(QuarantineKind::Committed) && !ctx.checker.has_lost_majority {
            self.fail_volume_check(ctx, "reports that the leader lacks committed transactions");
        }
        if read.quarantine == Some(QuarantineKind::Replaced) && self.has_corrupt_volume() {
            self.volume = VolumeState::Unsynchronized;
        }
        self.check_restore_points(ctx);
    }

    /// Checks that the server may serve, and notes when it has synchronized.
    pub(super) fn check_volume_after_input(&mut self, ctx: &mut SimContext) {
        let Some(process) = self.process.as_ref().filter(|_| !self.has_intact_volume()) else {
            return;
        };
        if process.core.is_serving() && (self.is_incomplete() || self.has_wrong_volume()) {
            return self.fail_volume_check(ctx, "serves clients without the data of its ensemble");
        }
        let is_established = process
            .disk
            .history_status()
            .is_none_or(|status| status.stage() == Some(HistoryStage::Established));
        if is_established
            && self.is_serving(&ctx.plan)
            && !self.has_corrupt_volume()
            && !self.has_wrong_volume()
        {
            if matches!(self.volume, VolumeState::Repairing { .. }) {
                ctx.checker
                    .record_coverage(CoveragePoint::CorruptionQuarantined);
            }
            self.check_corrupt_files_kept(ctx);
            self.volume = VolumeState::Intact;
        }
    }

    fn check_corrupt_files_kept(&self, ctx: &mut SimContext) {
        let (VolumeState::Corrupt { files, .. } | VolumeState::Repairing { files }) = &self.volume
        else {
            return;
        };
        let paths = self.disk.paths();
        let is_kept = |file: &PathBuf| {
            paths
                .iter()
                .any(|path| path.file_name() == file.file_name())
        };
        if let Some(file) = files.iter().find(|file| !is_kept(file)) {
            self.fail_volume_check(ctx, &format!("has deleted {}", file.display()));
        }
    }

    /// Ends the process because only an operator can help.
    pub(super) fn stop_for_operator(&mut self, ctx: &mut SimContext, reason: String) {
        ctx.trace_server(self.index, || format!("needs an operator: {reason}"));
        if self.has_wrong_volume() {
            ctx.checker
                .record_coverage(CoveragePoint::StoppedOnWrongVolume);
        } else if !ctx.checker.has_lost_majority {
            self.fail_volume_check(
                ctx,
                &format!("stops although a quorum has its data: {reason}"),
            );
        }
        self.crash(ctx, CrashKind::ProcessKill);
        self.check_corrupt_files_kept(ctx);
        self.stop_reason = Some(reason);
    }

    pub(crate) fn is_incomplete(&self) -> bool {
        self.history_status()
            .is_some_and(|status| status.is_incomplete)
    }

    pub(crate) fn has_final_cluster_id(&self) -> bool {
        self.history_status()
            .is_some_and(|status| status.final_id().is_some())
    }

    fn history_status(&self) -> Option<HistoryStatus> {
        self.process.as_ref()?.disk.history_status()
    }

    pub(crate) fn fail_volume_check(&self, ctx: &mut SimContext, what: &str) {
        let what = format!("server {} {what}", self.id);
        ctx.checker.fail_check(ctx.now, "C13", what);
    }
}
