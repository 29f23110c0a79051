//! Writing and purging snapshots.

use std::convert::Infallible;
use std::io;
use std::num::NonZeroUsize;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use zk_proto::{Acl, Record, SnapshotHeader, SnapshotNode, SnapshotSession, TxnDigest, Zxid};

use super::{SnapshotReadError, SnapshotTrailer, body, encode_snapshot_file};
use crate::directories::DataDirectories;
use crate::disk_space::purge::RetentionStart;
use crate::disk_space::{
    self, FileInventory, SpaceNeed, SpaceUser, is_out_of_space, retry_if_full,
};
use crate::error::IoContext;
use crate::fs::stream::{INITIAL_CHECKSUM, extend_checksum};
use crate::{
    File, FileSystem, IoError, IoOp, LogVolume, OpenMode, SnapshotError, VolumeReport, atomic,
    names, read_snapshot,
};

/// Number of bytes that are encoded before they are written.
const BUFFER_BYTES: usize = 1 << 20;
/// Number of bytes that are written before they are synced. A log on the same disk waits for at
/// most this much of a snapshot.
const UNSYNCED_BYTES_MAX: u64 = 1 << 20;
/// The same for a leader's snapshot. The server writes no log then, and each sync pauses the
/// transfer.
const UNSYNCED_RECEIVED_BYTES_MAX: u64 = 64 << 20;

/// A consistent view of the state at one zxid, for a snapshot.
pub trait SnapshotSource {
    /// The open sessions.
    fn sessions(&self) -> Vec<SnapshotSession>;

    /// Passes each ACL to `visit`, with the number by which znodes refer to it. The open ACL, −1,
    /// is not included.
    fn visit_acls(&self, visit: &mut dyn FnMut(i64, &[Acl]));

    /// Passes every znode to `visit`, parents before their children. The root comes first and has
    /// the empty path. Stops when `visit` returns `Break`. This is the last call for a snapshot.
    fn visit_nodes(&self, visit: &mut dyn FnMut(SnapshotNode<'_>) -> ControlFlow<()>);
}

/// A snapshot file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotFile {
    /// The path of the file.
    pub path: PathBuf,
    /// The newest transaction in the snapshot.
    pub zxid: Zxid,
    /// Length of the file.
    pub bytes: u64,
}

/// Writes and purges snapshots. It can run in another thread than the log writer.
#[derive(Debug)]
pub struct SnapshotStore {
    dirs: Arc<DataDirectories>,
    /// The newest snapshot that this process has read completely. It is never removed, and neither
    /// are newer ones.
    verified_zxid: Option<Zxid>,
}

impl SnapshotStore {
    pub(crate) fn new(dirs: Arc<DataDirectories>) -> Self {
        let verified_zxid = dirs.recovery_files.snapshot().map(|file| file.zxid);
        if verified_zxid.is_some() {
            dirs.set_has_snapshot();
        }
        Self {
            dirs,
            verified_zxid,
        }
    }

    pub(super) fn dirs(&self) -> &DataDirectories {
        &self.dirs
    }

    pub(crate) fn into_dirs(self) -> Arc<DataDirectories> {
        self.dirs
    }

    /// Deletes old files until a snapshot of `bytes` fits. Only the newest snapshot must stay.
    ///
    /// # Errors
    /// [`SnapshotError::NoSpace`] if that would not suffice. Then nothing is deleted.
    pub fn make_room(&mut self, bytes: u64) -> Result<(), SnapshotError> {
        // The server cannot skip its first snapshot, so no estimate may refuse that one.
        if self.verified_zxid.is_none() || self.dirs.pending_repair().is_some() {
            return Ok(());
        }
        match disk_space::make_room_for_snapshot(&self.dirs, bytes) {
            Ok(true) => {}
            Ok(false) => return Err(self.no_space_error()),
            // The snapshot may fit anyway, and otherwise its write reports that.
            Err(error) => tracing::warn!(%error, "cannot free space for a snapshot"),
        }
        Ok(())
    }

    /// Writes a snapshot that contains exactly the transactions up to `zxid`. `digest` is the
    /// digest of the tree, if the server computes it. Apache's servers of 3.8 and 3.9 can read the
    /// file. Those of 3.8 ignore the last trailer.
    ///
    /// The file gets a temporary name first. It is synced, read back, and renamed, and then the
    /// directory is synced. The first snapshot of a corrupt member reaches the disk with its
    /// [repair](crate::Storage::recover_or_quarantine).
    ///
    /// `is_wanted` is called before each piece is written. If it returns `false`, the snapshot is
    /// cancelled. Reading back cannot be cancelled. If the log finds the disk full meanwhile, it
    /// takes the space of the snapshot, and this fails with [`SnapshotError::NoSpace`].
    ///
    /// # Errors
    /// [`SnapshotError`]. The temporary file is removed, now or by the next start. The caller can
    /// try again.
    pub fn write(
        &mut self,
        source: &dyn SnapshotSource,
        zxid: Zxid,
        digest: Option<TxnDigest>,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<SnapshotFile, SnapshotError> {
        self.write_as(SpaceUser::OwnSnapshot, source, zxid, digest, is_wanted)
    }

    /// Like [`write`](Self::write), but deletes no file to make room. `bytes` estimates the length
    /// of the snapshot. Returns `None` if the disk is nearly full.
    ///
    /// # Errors
    /// As for [`write`](Self::write).
    pub fn write_if_room(
        &mut self,
        source: &dyn SnapshotSource,
        zxid: Zxid,
        digest: Option<TxnDigest>,
        bytes: u64,
    ) -> Result<Option<SnapshotFile>, SnapshotError> {
        if !disk_space::has_room_for_optional_snapshot(&self.dirs, bytes)? {
            return Ok(None);
        }
        match self.write_as(SpaceUser::OptionalSnapshot, source, zxid, digest, &|| true) {
            Err(SnapshotError::NoSpace { .. }) => Ok(None),
            written => written.map(Some),
        }
    }

    fn write_as(
        &mut self,
        user: SpaceUser,
        source: &dyn SnapshotSource,
        zxid: Zxid,
        digest: Option<TxnDigest>,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<SnapshotFile, SnapshotError> {
        let path = self.dirs.snap_dir.join(names::snapshot_name(zxid));
        if let Some(repair) = &mut *self.dirs.pending_repair() {
            assert_eq!(zxid, Zxid::ZERO, "the history is empty until the repair");
            let content = repair.first_snapshot.insert(Vec::new());
            let Ok(()) = encode_snapshot_file(source, SnapshotTrailer::default(), |chunk| {
                content.extend_from_slice(chunk);
                Ok::<_, Infallible>(())
            });
            return Ok(SnapshotFile {
                path,
                zxid,
                bytes: content.len() as u64,
            });
        }
        let partial = self.dirs.snap_dir.join(names::partial_snapshot_name(zxid));
        self.dirs.lock_space().unfinished_snapshot = Some(partial.clone());
        let written = self.write_partial_file(user, source, zxid, digest, is_wanted);
        let written = written.map(|bytes| SnapshotFile { path, zxid, bytes });
        let file = self.publish_or_discard(&partial, written)?;
        self.dirs.sync_dir(&self.dirs.snap_dir)?;
        if self.verified_zxid.is_none() {
            self.dirs.remove_initialize_file()?;
        }
        self.verified_zxid = self.verified_zxid.max(Some(zxid));
        self.dirs.set_has_snapshot();
        Ok(file)
    }

    /// Gives a written snapshot its final name, unless the log has taken its space.
    fn publish_or_discard(
        &self,
        partial: &Path,
        written: Result<SnapshotFile, SnapshotError>,
    ) -> Result<SnapshotFile, SnapshotError> {
        let dirs = &self.dirs;
        let mut space = dirs.lock_space();
        if space.unfinished_snapshot.is_none() {
            // The log may have come before the creation of the file.
            atomic::remove_if_exists(&*dirs.fs, partial)?;
            return Err(self.no_space_error());
        }
        match written {
            Ok(file) => {
                space.unfinished_snapshot = None;
                space.deletion_count += 1;
                dirs.recovery_files
                    .publish_snapshot(&*dirs.fs, partial, &file)?;
                Ok(file)
            }
            Err(error) => {
                if let Err(left) = space.discard_unfinished_snapshot(dirs) {
                    tracing::warn!("cannot remove an unfinished snapshot: {left}");
                }
                let is_full =
                    matches!(&error, SnapshotError::Io(io) if is_out_of_space(&io.source));
                Err(if is_full {
                    self.no_space_error()
                } else {
                    error
                })
            }
        }
    }

    fn no_space_error(&self) -> SnapshotError {
        let dir = self.dirs.snap_dir.clone();
        SnapshotError::NoSpace { dir }
    }

    /// Writes and syncs a snapshot under its partial name. Returns its length.
    pub(crate) fn write_partial_file(
        &self,
        user: SpaceUser,
        source: &dyn SnapshotSource,
        zxid: Zxid,
        digest: Option<TxnDigest>,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<u64, SnapshotError> {
        let path = self.dirs.snap_dir.join(names::partial_snapshot_name(zxid));
        let mut output = SnapshotFileWriter::create(&self.dirs, &path, user)?;
        let mut buffer = Vec::with_capacity(BUFFER_BYTES + BUFFER_BYTES / 4);
        let mut spill = |buffer: &mut Vec<u8>| {
            if !is_wanted() {
                return Err(SnapshotError::Cancelled);
            }
            output.write_chunk(buffer)?;
            buffer.clear();
            Ok(())
        };
        let parts = body::encode(source, &mut buffer, BUFFER_BYTES, &mut spill)?;
        spill(&mut buffer)?;
        output.finish(parts, zxid, digest.map(|digest| (zxid, digest)))
    }

    /// Removes old snapshots and the logs that only they need (`PurgeTxnLog`, 3.9.5). Returns the
    /// removed files. [`SpaceReclaimer`](crate::SpaceReclaimer) frees their disk space later.
    ///
    /// At least `retain` snapshots stay. So do the files that rebuild every state since
    /// `kept_since_ms`, in ms since 1970. Older [replaced](crate::QuarantineKind::Replaced) copies
    /// expire too, except for the last state of the newest two. The server can append to the log in
    /// the meantime.
    ///
    /// # Errors
    /// [`IoError`]. Every remaining snapshot still has its logs.
    pub fn purge(
        &mut self,
        retain: NonZeroUsize,
        kept_since_ms: Option<i64>,
    ) -> Result<Vec<PathBuf>, IoError> {
        let Some(verified_zxid) = self.verified_zxid else {
            return Ok(Vec::new());
        };
        let _space = self.dirs.lock_space();
        let start = match kept_since_ms {
            Some(time_ms) => RetentionStart::find(&self.dirs, time_ms)?,
            None => RetentionStart::InHistory(verified_zxid),
        };
        let kept_zxid = verified_zxid.min(start.zxid_in_history());
        let inventory = FileInventory::list(&self.dirs, Some((retain, kept_zxid)))?;
        inventory.delete_for(SpaceNeed::Purge(start))
    }

    /// Removes unprotected quarantined copies, and snapshots and logs before the
    /// [retained ones](crate::StorageConfig::retained_snapshots), until they take at most a quarter
    /// of the space that would be free without them. Returns a report for each volume. Call this
    /// after each snapshot, and regularly, because other processes use the disks too.
    ///
    /// # Errors
    /// [`IoError`]. Every remaining snapshot still has its logs.
    pub fn limit_spare_files(&mut self) -> Result<Vec<VolumeReport>, IoError> {
        disk_space::limit_spare_files(&self.dirs)
    }

    /// The length of the newest intact snapshot, or 0.
    #[must_use]
    pub fn newest_snapshot_bytes(&self) -> u64 {
        self.dirs.recovery_files.snapshot_bytes()
    }

    /// Measures the disk with the logs.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn measure_log_volume(&self) -> Result<LogVolume, IoError> {
        disk_space::measure_log_volume(&self.dirs)
    }

    /// The bytes by which snapshots and logs of these total lengths exceed four fifths of their
    /// disks.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn shortfall_bytes(&self, snapshot_bytes: u64, log_bytes: u64) -> Result<u64, IoError> {
        disk_space::shortfall_bytes(&self.dirs, snapshot_bytes, log_bytes)
    }

    /// Length of all files in the snapshot directory and in the log directory, for the command
    /// `dirs`.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn directory_sizes(&self) -> Result<(u64, u64), IoError> {
        let size = |dir: &Path| {
            let entries = self.dirs.fs.list(dir).context(IoOp::List, dir)?;
            Ok(entries.iter().map(|entry| entry.bytes).sum())
        };
        Ok((size(&self.dirs.snap_dir)?, size(&self.dirs.log_dir)?))
    }
}

/// The values to compare after reading back. The checksums cover everything else.
#[derive(Debug, PartialEq, Eq)]
struct ExpectedContent {
    part_count: u64,
    trailer: SnapshotTrailer,
}

/// A snapshot file that is being written.
#[derive(Debug)]
pub(super) struct SnapshotFileWriter {
    dirs: Arc<DataDirectories>,
    user: SpaceUser,
    /// Whether the log can take the space of this file.
    yields_to_log: bool,
    path: PathBuf,
    file: Box<dyn File>,
    written_bytes: u64,
    synced_bytes: u64,
    /// Adler-32 of everything written so far.
    checksum: u32,
}

impl SnapshotFileWriter {
    /// Creates the file and writes the header. Replaces a file that an earlier attempt left behind.
    pub(super) fn create(
        dirs: &Arc<DataDirectories>,
        path: &Path,
        user: SpaceUser,
    ) -> Result<Self, IoError> {
        let yields_to_log = dirs.lock_space().unfinished_snapshot.is_some();
        atomic::remove_if_exists(&*dirs.fs, path)?;
        let file = retry_if_full(dirs, user, || {
            let created = dirs.fs.open(path, OpenMode::CreateNew);
            created.context(IoOp::Create, path)
        })?;
        let mut output = Self {
            dirs: Arc::clone(dirs),
            user,
            yields_to_log,
            path: path.to_owned(),
            file,
            written_bytes: 0,
            synced_bytes: 0,
            checksum: INITIAL_CHECKSUM,
        };
        output.write_chunk(&SnapshotHeader::default().to_bytes())?;
        Ok(output)
    }

    /// Writes a piece of the body.
    pub(super) fn write_chunk(&mut self, bytes: &[u8]) -> Result<(), IoError> {
        self.checksum = extend_checksum(self.checksum, bytes);
        retry_if_full(&self.dirs, self.user, || {
            self.write_at_end(bytes).context(IoOp::Write, &self.path)
        })?;
        self.written_bytes += bytes.len() as u64;
        let unsynced_bytes_max = if self.user == SpaceUser::LeaderSnapshot {
            UNSYNCED_RECEIVED_BYTES_MAX
        } else {
            UNSYNCED_BYTES_MAX
        };
        if self.written_bytes - self.synced_bytes >= unsynced_bytes_max {
            self.file.sync_data().context(IoOp::Sync, &self.path)?;
            self.synced_bytes = self.written_bytes;
        }
        Ok(())
    }

    /// The lock keeps this write from taking back space that the log has just freed.
    fn write_at_end(&self, bytes: &[u8]) -> io::Result<()> {
        let space = self.dirs.lock_space();
        if self.yields_to_log && space.unfinished_snapshot.is_none() {
            return Err(io::Error::other("the log has taken its space"));
        }
        self.file.write_all_at(bytes, self.written_bytes)
    }

    /// Writes the trailers, syncs the file, and reads it back. Returns its length.
    pub(super) fn finish(
        mut self,
        part_count: u64,
        zxid: Zxid,
        digest: Option<(Zxid, TxnDigest)>,
    ) -> Result<u64, SnapshotError> {
        let last_zxid = self.dirs.config.snapshot_last_zxid.then_some(zxid);
        self.write_chunk(&SnapshotTrailer { digest, last_zxid }.encode(self.checksum))?;
        self.file.sync_data().context(IoOp::Sync, &self.path)?;
        let trailer = SnapshotTrailer {
            digest: digest.filter(|&(zxid, _)| zxid != Zxid::ZERO),
            last_zxid,
        };
        self.verify_written_file(
            &*self.dirs.fs,
            &ExpectedContent {
                part_count,
                trailer,
            },
        )?;
        Ok(self.written_bytes)
    }

    fn verify_written_file(
        &self,
        fs: &dyn FileSystem,
        written: &ExpectedContent,
    ) -> Result<(), SnapshotError> {
        let mut part_count = 0;
        let trailer = read_snapshot(fs, &self.path, |_, _| {
            part_count += 1;
            Ok(())
        });
        let what = match trailer {
            Ok(trailer) => {
                let read = ExpectedContent {
                    part_count,
                    trailer,
                };
                if read == *written {
                    return Ok(());
                }
                format!("{read:?}, expected {written:?}")
            }
            Err(SnapshotReadError::Io(error)) => return Err(error.into()),
            Err(error) => error.to_string(),
        };
        Err(SnapshotError::ReadBackMismatch {
            path: self.path.clone(),
            what,
        })
    }
}
