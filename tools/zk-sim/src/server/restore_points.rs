//! A server keeps each restore point until its time has passed, its disk is short of space, or a
//! fault has damaged its files (C13).
//!
//! The check notes some of the transactions that a server has flushed and knows as committed. It
//! later restores them with the code of `zk restore`.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use zk_proto::Zxid;
use zk_startup::backup::{Backup, BackupError, ReplayEnd, find_history};
use zk_storage::StoredHistory;
use zk_storage::memory::MemoryFileSystem;

use super::SimServer;
use crate::check::CoveragePoint;
use crate::context::SimContext;
use crate::file_corruption::DATA_DIR;

/// The restore points that one server must have.
#[derive(Debug, Default)]
pub(crate) struct ExpectedRestorePoints {
    zxids: BTreeSet<Zxid>,
    /// The latest time before which the server's clock has allowed a purge, in ms since 1970.
    expired_until_ms: i64,
    /// The disk's count of shortages when the points were last examined.
    space_shortages: u64,
}

impl ExpectedRestorePoints {
    pub(super) fn expire_until(&mut self, time_ms: i64) {
        self.expired_until_ms = self.expired_until_ms.max(time_ms);
    }

    /// A crash can erase the record of a commit, and a copy ends at the last recorded one.
    pub(super) fn on_started(&mut self, committed: Zxid) {
        self.zxids.retain(|&zxid| zxid <= committed);
    }

    /// Call this when a fault changes the files.
    pub(crate) fn clear(&mut self) {
        self.zxids.clear();
    }
}

impl SimServer {
    /// Expects the newest transaction that the server has flushed and knows as committed.
    pub(super) fn expect_restore_point(&mut self, ctx: &SimContext) {
        self.forget_excused_restore_points(ctx);
        let (Some(process), Some(flushed)) = (&self.process, self.flushed_zxid()) else {
            return;
        };
        let zxid = process.core.committed_zxid().min(flushed);
        // After a power cut, the recorded commit can be older than an excused deletion.
        let is_present = zxid >= process.disk.newest_snapshot;
        if is_present && zxid.counter() != 0 && self.has_intact_volume() {
            self.restore_points.zxids.insert(zxid);
        }
    }

    /// Restores the oldest, the middle and the newest expected point. All would take too long.
    pub(crate) fn check_restore_points(&mut self, ctx: &mut SimContext) {
        self.forget_excused_restore_points(ctx);
        let zxids = &self.restore_points.zxids;
        let middle = zxids.iter().nth(zxids.len() / 2);
        let sample =
            BTreeSet::from_iter([zxids.first(), middle, zxids.last()].into_iter().flatten());
        if sample.is_empty() {
            return;
        }
        // The copy has none of the temporary faults of the disk.
        let disk = self.disk.copy_files();
        for &zxid in sample {
            match restore(&disk, zxid) {
                Ok(RestoreSource::OwnFiles) => {}
                Ok(RestoreSource::ReplacedCopy) => {
                    ctx.checker.record_coverage(CoveragePoint::RestoredFromCopy);
                }
                Err(error) => {
                    let what = format!("has lost the restore point {zxid}: {error}");
                    return self.fail_volume_check(ctx, &what);
                }
            }
        }
    }

    fn forget_excused_restore_points(&mut self, ctx: &SimContext) {
        let is_damaged = !self.has_intact_volume()
            || ctx.checker.has_lost_majority
            || ctx.checker.is_ledger_closed;
        let shortages = self.disk.space_shortage_count();
        let points = &mut self.restore_points;
        if is_damaged || shortages != points.space_shortages {
            points.clear();
        }
        points.space_shortages = shortages;
        // A state is no longer needed once a later transaction is old enough.
        if let Some(&oldest) = points.zxids.first()
            && let Some(expired) = ctx
                .checker
                .last_logged_until(oldest, points.expired_until_ms)
        {
            points.zxids.retain(|&zxid| zxid >= expired);
        }
    }
}

enum RestoreSource {
    OwnFiles,
    ReplacedCopy,
}

/// Rebuilds the state after `zxid` as `zk restore --to-zxid` does.
fn restore(disk: &MemoryFileSystem, zxid: Zxid) -> Result<RestoreSource, BackupError> {
    let dir = Path::new(DATA_DIR);
    let end = ReplayEnd::Zxid(zxid);
    let own = StoredHistory::open(Arc::new(disk.clone()), dir, dir)?;
    let history = find_history(own, end)?;
    let backup = Backup::replay(disk, None, &history, end)?;
    assert_eq!(
        backup.zxid(),
        zxid,
        "the replay ends at the requested point"
    );
    Ok(match history.as_copy() {
        Some(_) => RestoreSource::ReplacedCopy,
        None => RestoreSource::OwnFiles,
    })
}
