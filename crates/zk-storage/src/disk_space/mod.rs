//! The one rule about disk space (`docs/adr/0019-quarantine.md`).
//!
//! *Spare files* are files that the server keeps for its operator and may delete: unprotected
//! quarantined copies, and the snapshots and logs that are older than the retained snapshots. They
//! take at most a quarter of the space that would be free without them, on each volume.
//!
//! | When | Free space that the rule assumes | Function |
//! |---|---|---|
//! | regularly, and after each snapshot | what the volume reports | [`limit_spare_files`] |
//! | a snapshot begins | as much less as the snapshot takes | [`make_room_for_snapshot`] |
//! | a write has found the volume full | none | [`retry_if_full`] |
//! | a start finds the volume almost full | none | [`make_room_for_start`] |
//!
//! A write that still does not fit takes the space of the retained snapshots, except for the
//! newest. The log finally takes that of the snapshot that is being written. So the server stops
//! only if its newest snapshot and the log after it fill the disk.
//!
//! A failed write also covers a quota, which the volume does not report. An optional snapshot
//! frees no space: see [`has_room_for_optional_snapshot`].
//!
//! [`policy::choose_deletions`] decides what to delete, and [`FileInventory::delete_for`] deletes.

mod inventory;
mod policy;
pub(crate) mod purge;
pub(crate) mod space_reclaimer;
mod state;
mod volumes;

use std::io;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use zk_proto::Zxid;

use crate::directories::DataDirectories;
use crate::disk_space::purge::find_intact_snapshot;
use crate::quarantine::{CopyId, QuarantineReason};
use crate::recovery::remove_partial_snapshots;
use crate::{IoError, IoOp, names};
pub(crate) use inventory::FileInventory;
use policy::SPARE_SHARE_DIVISOR;
pub(crate) use policy::{SPARE_SNAPSHOTS_MAX, SpaceNeed};
pub(crate) use state::SpaceState;
use volumes::VolumeRole;

/// A volume is low on space if less than one part in this many would be free without spare files.
const LOW_SPACE_DIVISOR: u64 = 5;
/// A start, and the installation of a complete snapshot, write less than this.
const SMALL_FILES_BYTES_MAX: u64 = 1 << 20;
/// A log file ends when it has one part in this many of its volume. A purge deletes only whole
/// files, and keeps the one in which a snapshot ends.
const LOG_FILE_SHARE_DIVISOR: u64 = 32;

/// The space on a volume of the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeReport {
    /// The server's directory on this volume.
    pub dir: PathBuf,
    /// The space that is free, or that the server can free.
    pub available_bytes: u64,
    /// Whether the available space is less than a fifth of the volume, or less than the next
    /// snapshot and the log before it need.
    pub is_low: bool,
}

/// The volume with the logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogVolume {
    /// `u64::MAX` if the volume reports no size.
    pub size_bytes: u64,
    /// Whether the snapshots are on this volume too.
    pub has_snapshots: bool,
}

/// The data that needs space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SpaceUser {
    /// Transactions, or a small file such as an epoch.
    Log,
    /// The small files that a start may write.
    Start,
    /// The next snapshot of this history.
    OwnSnapshot,
    /// A snapshot of this history that is worth less than any existing file.
    OptionalSnapshot,
    /// A leader's snapshot.
    LeaderSnapshot,
}

impl SpaceUser {
    const fn may_displace_retained_snapshots(self) -> bool {
        matches!(self, Self::Log | Self::OwnSnapshot | Self::LeaderSnapshot)
    }
}

/// Removes the spare files that exceed their share. The history must not change meanwhile.
pub(crate) fn limit_spare_files(dirs: &DataDirectories) -> Result<Vec<VolumeReport>, IoError> {
    let mut space = dirs.lock_space();
    let kept = dirs.config.retained_snapshots.zip(verified_zxid(dirs));
    let inventory = FileInventory::list(dirs, kept)?;
    let (volumes, available) = (&inventory.volumes, inventory.usage.available());
    let snapshot_bytes = dirs.recovery_files.snapshot_bytes();
    // The server takes a snapshot when the log is as long as the last one.
    let needed = volumes.sum([&dirs.snap_dir, &dirs.log_dir].map(|dir| (&**dir, snapshot_bytes)));
    let reports = volumes.iter().map(|(volume, dir, disk)| {
        let size = disk.size_bytes();
        VolumeReport {
            dir: dir.to_owned(),
            available_bytes: available.on(volume),
            is_low: available.on(volume) < needed.on(volume).max(size / LOW_SPACE_DIVISOR),
        }
    });
    let reports = reports.collect();
    let deleted = inventory.delete_for(SpaceNeed::SpareShare)?;
    space.deletion_count += u64::from(!deleted.is_empty());
    Ok(reports)
}

pub(crate) fn measure_log_volume(dirs: &DataDirectories) -> Result<LogVolume, IoError> {
    let logs = volumes::measure(dirs, &dirs.log_dir)?;
    Ok(LogVolume {
        size_bytes: logs.size_bytes(),
        has_snapshots: logs.device == volumes::measure(dirs, &dirs.snap_dir)?.device,
    })
}

/// The length after which a log file ends, so that a purge can free most of the log. If the
/// directory cannot be measured, the checks after the next write report the cause.
pub(crate) fn log_file_bytes_max(dirs: &DataDirectories) -> u64 {
    let space = volumes::measure(dirs, &dirs.log_dir);
    let share = space.map_or(u64::MAX, |space| {
        space.size_bytes() / LOG_FILE_SHARE_DIVISOR
    });
    share.max(SMALL_FILES_BYTES_MAX)
}

/// The bytes by which snapshots and logs of these lengths exceed the part of their volumes that
/// they can take before the space is low.
pub(crate) fn shortfall_bytes(
    dirs: &DataDirectories,
    snapshot_bytes: u64,
    log_bytes: u64,
) -> Result<u64, IoError> {
    let volumes = volumes::Volumes::measure(dirs)?;
    let needed = volumes.sum([
        (&*dirs.snap_dir, snapshot_bytes),
        (&dirs.log_dir, log_bytes),
    ]);
    let shortfalls = volumes.iter().map(|(volume, _, space)| {
        let usable = space.size_bytes() - space.size_bytes() / LOW_SPACE_DIVISOR;
        needed.on(volume).saturating_sub(usable)
    });
    Ok(shortfalls.fold(0, u64::saturating_add))
}

/// Calls `write`, and calls it again as long as it finds a volume full and space can be freed
/// there. A truncation must not call this, because it may need an old snapshot.
pub(crate) fn retry_if_full<T>(
    dirs: &DataDirectories,
    user: SpaceUser,
    mut write: impl FnMut() -> Result<T, IoError>,
) -> Result<T, IoError> {
    let mut seen_deletions = 0;
    loop {
        let error = match write() {
            // After a failed sync, it is unknown what is on disk.
            Err(error) if is_out_of_space(&error.source) && !is_sync(error.op) => error,
            result => return result,
        };
        if user == SpaceUser::OptionalSnapshot {
            return Err(error);
        }
        let mut space = dirs.lock_space();
        match free_volume(dirs, &mut space, &error.path, user, verified_zxid(dirs)) {
            Ok(true) => {}
            // Another thread may have deleted files after the write failed.
            Ok(false) if seen_deletions != space.deletion_count => {}
            Ok(false) if user == SpaceUser::OwnSnapshot => return Err(error),
            Ok(false) => {
                tracing::error!(
                    path = %error.path.display(),
                    "the disk is full, and the server may delete nothing more: enlarge the disk \
                     or remove the files of other processes, but no log or snapshot; `zk files \
                     purge` helps only if autopurge is off, and `zk files quarantine` only if it \
                     lists a copy"
                );
                return Err(error);
            }
            Err(failure) => {
                tracing::warn!(error = %failure, "cannot free space on a full disk");
                return Err(error);
            }
        }
        seen_deletions = space.deletion_count;
    }
}

/// Frees the space for a snapshot of `bytes`. If the snapshot would not fit beside the newest one
/// and its logs, this deletes nothing and returns `false`.
pub(crate) fn make_room_for_snapshot(dirs: &DataDirectories, bytes: u64) -> Result<bool, IoError> {
    let dir = &dirs.snap_dir;
    if volumes::measure(dirs, dir)?.free_bytes >= bytes {
        return Ok(true);
    }
    let mut space = dirs.lock_space();
    let only_newest = dirs.config.retained_snapshots.map(|_| NonZeroUsize::MIN);
    let inventory = FileInventory::list(dirs, only_newest.zip(verified_zxid(dirs)))?;
    if inventory.usage.available().on(VolumeRole::Data) < bytes {
        return Ok(false);
    }
    let find_verified_zxid = || Ok(verified_zxid(dirs));
    let user = SpaceUser::OwnSnapshot;
    free_until(dirs, &mut space, dir, bytes, user, find_verified_zxid)?;
    Ok(true)
}

/// Whether a snapshot of `bytes` fits without costing an older one. The oldest retained snapshot
/// becomes a spare file afterwards, so the share of those files must still have room for it.
pub(crate) fn has_room_for_optional_snapshot(
    dirs: &DataDirectories,
    bytes: u64,
) -> Result<bool, IoError> {
    let free_bytes = volumes::measure(dirs, &dirs.snap_dir)?.free_bytes;
    let spare_bytes =
        free_bytes.saturating_sub(bytes + SMALL_FILES_BYTES_MAX) / SPARE_SHARE_DIVISOR;
    let last_bytes = dirs.recovery_files.snapshot_bytes();
    Ok(spare_bytes > last_bytes)
}

/// Creates the directories of a quarantined copy, in place of the copies that exceed the limit.
pub(crate) fn create_copy(
    dirs: &DataDirectories,
    reason: &QuarantineReason,
) -> Result<CopyId, IoError> {
    FileInventory::list(dirs, None)?.delete_for(SpaceNeed::Copy(reason.kind))?;
    dirs.quarantine_store().create(reason)
}

/// Frees space for the small files that complete the installation of a leader's snapshot.
pub(crate) fn make_room_for_installation(dirs: &DataDirectories) {
    make_room_for_small_files(dirs, SpaceUser::LeaderSnapshot, || Ok(verified_zxid(dirs)));
}

/// Frees space for the small files that a start writes. No snapshot is verified yet, so this reads
/// one if a volume is full.
pub(crate) fn make_room_for_start(dirs: &DataDirectories) {
    if let Err(error) = remove_snapshot_that_did_not_fit(dirs) {
        tracing::warn!(%error, "cannot free space on a full disk");
    }
    make_room_for_small_files(dirs, SpaceUser::Start, || {
        let intact = find_intact_snapshot(&*dirs.fs, &dirs.snap_dir)?;
        Ok(intact.map(|(snapshot, _)| snapshot.zxid))
    });
}

/// Whether the disk or the user's quota is exhausted.
pub(crate) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Recovery removes unfinished snapshots too, but a start writes files before that.
fn remove_snapshot_that_did_not_fit(dirs: &DataDirectories) -> Result<(), IoError> {
    let is_full = volumes::measure(dirs, &dirs.snap_dir)?.free_bytes < SMALL_FILES_BYTES_MAX;
    // An intent refers to a complete snapshot under its partial name.
    if is_full && !dirs.exists(&dirs.snap_dir.join(names::INTENT_FILE))? {
        remove_partial_snapshots(dirs)?;
        // A file system reuses the space only when the removal is durable.
        dirs.sync_dir(&dirs.snap_dir)?;
    }
    Ok(())
}

/// A failure is only logged: the files may fit anyway, and otherwise their write reports it.
fn make_room_for_small_files(
    dirs: &DataDirectories,
    user: SpaceUser,
    find_verified_zxid: impl Fn() -> Result<Option<Zxid>, IoError>,
) {
    for dir in [&dirs.snap_dir, &dirs.log_dir] {
        let space = &mut dirs.lock_space();
        let bytes = SMALL_FILES_BYTES_MAX;
        if let Err(error) = free_until(dirs, space, dir, bytes, user, &find_verified_zxid) {
            tracing::warn!(%error, "cannot free space on a full disk");
        }
    }
}

/// Deletes files until the volume of `dir` has `bytes` free, or `user` may delete nothing more.
fn free_until(
    dirs: &DataDirectories,
    space: &mut SpaceState,
    dir: &Path,
    bytes: u64,
    user: SpaceUser,
    find_verified_zxid: impl Fn() -> Result<Option<Zxid>, IoError>,
) -> Result<(), IoError> {
    while volumes::measure(dirs, dir)?.free_bytes < bytes {
        let has_freed = free_volume(dirs, space, dir, user, find_verified_zxid()?)?;
        if !has_freed {
            break;
        }
    }
    Ok(())
}

/// Deletes the least valuable group of files on the volume of `path`, and returns whether there was
/// one. The groups are: purged files, the zeros for the next log, spare files, each retained
/// snapshot but the newest, and the snapshot that is being written.
fn free_volume(
    dirs: &DataDirectories,
    space: &mut SpaceState,
    path: &Path,
    user: SpaceUser,
    verified_zxid: Option<Zxid>,
) -> Result<bool, IoError> {
    let volume = volumes::Volumes::measure(dirs)?.volume_of(path);
    let mut retained = dirs.config.retained_snapshots;
    loop {
        let inventory = FileInventory::list(dirs, retained.zip(verified_zxid))?;
        let deleted = inventory.delete_for(SpaceNeed::FullVolume(volume))?;
        if !deleted.is_empty() {
            tracing::warn!(path = %path.display(), "the disk is full; deleting old files");
            space.deletion_count += 1;
            return Ok(true);
        }
        let Some(count) = retained.filter(|_| user.may_displace_retained_snapshots()) else {
            break;
        };
        let snapshot_count = names::list_snapshots(&*dirs.fs, &dirs.snap_dir)?.len();
        retained = NonZeroUsize::new(count.get().min(snapshot_count).saturating_sub(1));
        if retained.is_none() {
            break;
        }
    }
    if user == SpaceUser::Log && volume == VolumeRole::Data {
        return space.discard_unfinished_snapshot(dirs);
    }
    Ok(false)
}

fn verified_zxid(dirs: &DataDirectories) -> Option<Zxid> {
    dirs.recovery_files.snapshot().map(|snapshot| snapshot.zxid)
}

const fn is_sync(op: IoOp) -> bool {
    matches!(op, IoOp::Sync | IoOp::SyncDir)
}
