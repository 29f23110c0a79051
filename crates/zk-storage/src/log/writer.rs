//! Appending transactions to the log.

use std::io;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use zk_proto::{LogHeader, Record, Zxid, encode_entry};

use super::flushed_mark::{FlushedMark, MarkFile};
use super::next_log::{FREE_SPACE_DIVISOR, ReadyLog, ZeroedFile};
use super::positions::LogPosition;
use super::{BATCH_BYTES_MAX, is_successor};
use crate::directories::DataDirectories;
use crate::disk_space::{SpaceUser, is_out_of_space, log_file_bytes_max, retry_if_full};
use crate::error::IoContext;
use crate::fs::file_identity::{is_file_at_path, proves_loss, read_file_id};
use crate::{File, FileId, FileSystem, IoError, IoOp, LogError, OpenMode, names};

/// A log file grows when less than this is left of its allocated space, as in Apache's server
/// (`FilePadding`, 3.9.5).
const PREALLOCATED_BYTES_MIN: u64 = 4096;
/// Length of an entry without its body.
const ENTRY_OVERHEAD_BYTES: usize = 13;
/// The writer reads this many bytes back to check that the file still has its content.
const TAIL_BYTES: usize = 16;
/// Zeros ahead pay off for batches up to this length. For a longer batch, they cost the disk about
/// as much as the flush that they save.
const SHORT_BATCH_BYTES_MAX: u64 = 64 << 10;

/// Work that the log writer leaves to another thread. The log stays correct without it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SpaceJob {
    /// Call [`SpaceReclaimer::reclaim_chunk`](crate::SpaceReclaimer::reclaim_chunk) until it has
    /// nothing to free.
    Reclaim,
    /// Call [`LogPreparer::write_zeros`](crate::LogPreparer::write_zeros) once.
    WriteZeros,
}

/// Appends transactions in batches. Call [`append`](Self::append) for each transaction, then
/// [`flush`](Self::flush).
///
/// After an error the writer accepts nothing more, because only a new recovery can find out what is
/// on disk.
///
/// The first flush after recovery or [`roll`](Self::roll) creates a file. Its name is the zxid of
/// its first transaction. When the next file begins, [`SpaceReclaimer`](crate::SpaceReclaimer) cuts
/// the allocated space off the old one.
///
/// A short batch that would not overwrite zeros begins a new log too, if the
/// [`LogPreparer`](crate::LogPreparer) has a file ready.
#[derive(Debug)]
pub struct LogWriter {
    dirs: Arc<DataDirectories>,
    mark: MarkFile,
    /// Appended batches that are not on disk yet, oldest first.
    batches: Vec<WriteBatch>,
    /// The newest appended transaction.
    last_zxid: Zxid,
    flushed_zxid: Zxid,
    /// The newest committed transaction that the server has reported. It may not be flushed yet.
    committed_zxid: Zxid,
    current_file: Option<CurrentFile>,
    is_poisoned: bool,
    /// The buffer of the last batch, which the next batch reuses.
    spare_buffer: Vec<u8>,
    /// The zeros that short batches have earned for the next log, and that no job has requested.
    earned_zero_bytes: u64,
    /// Whether a log has ended since the last [`SpaceJob::Reclaim`].
    has_ended_log: bool,
    /// Whether a check of the files has failed since the last complete one.
    has_warned_of_check: bool,
}

/// Entries that one write call writes.
#[derive(Debug)]
struct WriteBatch {
    first_zxid: Zxid,
    last_zxid: Zxid,
    entries: Vec<u8>,
}

impl WriteBatch {
    fn has_room_for(&self, record_bytes: usize) -> bool {
        (self.entries.len() + ENTRY_OVERHEAD_BYTES + record_bytes) as u64 <= BATCH_BYTES_MAX
    }
}

#[derive(Debug)]
struct CurrentFile {
    path: PathBuf,
    file: Box<dyn File>,
    id: FileId,
    first_zxid: Zxid,
    /// Where the last entry ends.
    end_offset: u64,
    /// The bytes before `end_offset`.
    tail: Option<[u8; TAIL_BYTES]>,
    /// Length of the file, including the space that was allocated ahead.
    allocated_bytes: u64,
    /// The file began as this many synced zeros.
    zeroed_bytes: u64,
    /// The file ends with the batch that exceeds this length.
    bytes_max: u64,
}

impl LogWriter {
    pub(crate) fn new(dirs: Arc<DataDirectories>, mark: MarkFile, last_zxid: Zxid) -> Self {
        Self {
            dirs,
            mark,
            batches: Vec::new(),
            last_zxid,
            flushed_zxid: last_zxid,
            committed_zxid: Zxid::ZERO,
            current_file: None,
            is_poisoned: false,
            spare_buffer: Vec::new(),
            earned_zero_bytes: 0,
            has_ended_log: false,
            has_warned_of_check: false,
        }
    }

    /// Continues a history that this process has closed, and that ends with `last_zxid`.
    pub(crate) fn reopen(dirs: Arc<DataDirectories>, last_zxid: Zxid) -> Result<Self, IoError> {
        let (mark, _) = MarkFile::open(&*dirs.fs, &dirs.log_dir)?;
        Ok(Self::new(dirs, mark, last_zxid))
    }

    pub(crate) fn dirs(&self) -> &Arc<DataDirectories> {
        &self.dirs
    }

    /// Adds a transaction to the next batch. It reaches the disk with [`flush`](Self::flush).
    /// `record` is the encoding of a [`TxnRecord`](zk_proto::TxnRecord).
    ///
    /// # Panics
    /// If `zxid` is neither the successor of the last one nor the first of a newer epoch, because
    /// recovery would report a lost transaction. Also if `record` contains another zxid.
    pub fn append(&mut self, zxid: Zxid, record: &[u8]) {
        assert!(
            is_successor(self.last_zxid, zxid),
            "transaction {zxid} does not follow {}",
            self.last_zxid
        );
        assert_eq!(
            record.get(12..20),
            Some(&zxid.0.to_be_bytes()[..]),
            "the record belongs to another transaction than {zxid}"
        );
        if zxid.epoch() > self.last_zxid.epoch() {
            self.mark.milestones.push_epoch_end(self.last_zxid);
        }
        self.last_zxid = zxid;
        match self.batches.last_mut() {
            Some(batch) if batch.has_room_for(record.len()) => {
                batch.last_zxid = zxid;
                encode_entry(record, &mut batch.entries);
            }
            _ => {
                let mut entries = std::mem::take(&mut self.spare_buffer);
                encode_entry(record, &mut entries);
                self.batches.push(WriteBatch {
                    first_zxid: zxid,
                    last_zxid: zxid,
                    entries,
                });
            }
        }
    }

    /// Notes that all transactions up to `zxid` are committed. This does no I/O: the next write of
    /// the flushed mark stores it.
    pub fn record_committed(&mut self, zxid: Zxid) {
        self.committed_zxid = self.committed_zxid.max(zxid);
    }

    /// Like [`record_committed`](Self::record_committed), but durable. Returns the stored zxid.
    pub(crate) fn persist_committed(&mut self, zxid: Zxid) -> Result<Zxid, IoError> {
        self.record_committed(zxid);
        self.write_committed()?;
        self.mark.sync()?;
        Ok(self.mark.milestones.committed_zxid)
    }

    /// Checks that no other process has deleted or cut a file that a restart would read. A flush
    /// checks only the current log.
    ///
    /// If an operator has moved or deleted a whole directory, only the next flush fails.
    ///
    /// # Errors
    /// [`LogError`], which is final.
    pub fn check_recovery_files(&mut self) -> Result<(), LogError> {
        self.run_unless_poisoned(|log| {
            let checked = log.check_all_files();
            log.has_warned_of_check &= checked.is_err();
            log.tolerate_failed_check(checked)
        })
    }

    fn check_all_files(&self) -> Result<(), LogError> {
        if !self.has_its_directories()? {
            return Ok(());
        }
        if let Some(current) = &self.current_file {
            current.check(&*self.dirs.fs)?;
        }
        self.dirs.recovery_files.check(&*self.dirs.fs)
    }

    /// Whether the directories are still those that recovery has read.
    pub(crate) fn has_its_directories(&self) -> Result<bool, IoError> {
        Ok(self.mark.is_at_its_path(&*self.dirs.fs)? && self.dirs.exists(&self.dirs.snap_dir)?)
    }

    /// Number of appended bytes that are not on disk yet.
    #[must_use]
    pub fn batch_bytes(&self) -> usize {
        self.batches.iter().map(|batch| batch.entries.len()).sum()
    }

    /// The newest transaction on disk.
    #[must_use]
    pub fn flushed_zxid(&self) -> Zxid {
        self.flushed_zxid
    }

    /// Length of the current file without the space allocated ahead. It is 0 if there is no current
    /// file.
    #[must_use]
    pub fn file_bytes(&self) -> u64 {
        self.current_file
            .as_ref()
            .map_or(0, |current| current.end_offset)
    }

    /// Makes all appended transactions durable and returns the newest one on disk.
    ///
    /// This takes one write and one sync for each 8 MiB. The first flush to a file also syncs the
    /// directory. Without appended transactions, this does nothing.
    ///
    /// # Errors
    /// [`LogError`], which is final: the server must stop.
    ///
    /// # Panics
    /// If there is no snapshot on disk yet: the next start would reject a log without a snapshot.
    pub fn flush(&mut self) -> Result<Zxid, LogError> {
        self.run_unless_poisoned(Self::write_batches)?;
        Ok(self.flushed_zxid)
    }

    /// Returns the next job that the flushes so far have caused. Call this after each flush.
    pub fn take_space_job(&mut self) -> Option<SpaceJob> {
        if std::mem::take(&mut self.has_ended_log) {
            return Some(SpaceJob::Reclaim);
        }
        let chunk_bytes = self.dirs.config.zero_chunk_bytes.get();
        self.earned_zero_bytes = self.earned_zero_bytes.checked_sub(chunk_bytes)?;
        Some(SpaceJob::WriteZeros)
    }

    /// Flushes and ends the current file. The next flush creates another file.
    ///
    /// # Errors
    /// [`LogError`], which is final.
    pub fn roll(&mut self) -> Result<(), LogError> {
        self.run_unless_poisoned(|log| {
            log.write_batches()?;
            log.check_and_finish_current_file()
        })
    }

    /// Makes the flushed mark durable, which takes one more sync. Call this when no transaction is
    /// waiting.
    ///
    /// After a power cut, recovery uses the mark to distinguish a corrupt entry that was
    /// acknowledged from a torn one.
    ///
    /// # Errors
    /// [`LogError`], which is final.
    pub fn sync_flushed_mark(&mut self) -> Result<(), LogError> {
        self.run_unless_poisoned(|log| {
            log.write_committed()?;
            Ok(log.mark.sync()?)
        })
    }

    /// Stops in an orderly way: flushes, cuts the allocated space off the file, and makes the mark
    /// durable.
    ///
    /// # Errors
    /// [`LogError`].
    pub fn close(mut self) -> Result<(), LogError> {
        self.roll()?;
        self.run_unless_poisoned(|log| {
            log.dirs.ended_log.truncate_padding()?;
            log.write_committed()?;
            Ok(log.mark.close()?)
        })
    }

    /// Passes the committed part of the flushed history to the mark. Returns whether it has grown.
    fn update_committed(&mut self) -> bool {
        let zxid = self.committed_zxid.min(self.flushed_zxid);
        // Zxid 0 of an epoch is no transaction. A leader with the same history can end before it.
        let has_grown = zxid > self.mark.milestones.committed_zxid && zxid.counter() != 0;
        if has_grown {
            self.mark.milestones.committed_zxid = zxid;
        }
        has_grown
    }

    fn write_committed(&mut self) -> Result<(), IoError> {
        if self.update_committed() {
            self.mark.write_milestones()?;
        }
        Ok(())
    }

    fn run_unless_poisoned(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        if self.is_poisoned {
            return Err(LogError::Poisoned);
        }
        // If `work` fails, the writer stays poisoned.
        self.is_poisoned = true;
        self.leave_linked_files()?;
        work(self)?;
        self.is_poisoned = false;
        Ok(())
    }

    /// Continues in other files if a backup has linked the flushed mark. A backup links its files
    /// one by one. If a link ended the log at once, the backup could get the mark of a later log.
    fn leave_linked_files(&mut self) -> Result<(), LogError> {
        let fs = &*self.dirs.fs;
        if !self.mark.has_other_name() || !matches!(self.mark.is_at_its_path(fs), Ok(true)) {
            return Ok(());
        }
        let copy = || self.mark.move_to_copy(fs, &self.dirs.log_dir);
        match retry_if_full(&self.dirs, SpaceUser::Log, copy) {
            Ok(()) => self.check_and_finish_current_file(),
            // The directory is read-only, and the open files still work.
            Err(error) if error.op == IoOp::Create => self.tolerate_failed_check(Err(error.into())),
            Err(error) => Err(error.into()),
        }
    }

    /// Turns a check of the files that had no result into a warning. For example, the server may
    /// have lost the permission to read its directory. Its open log is still good then.
    fn tolerate_failed_check(&mut self, result: Result<(), LogError>) -> Result<(), LogError> {
        match result {
            Err(LogError::Io(error)) if !proves_loss(&error) => {
                if !std::mem::replace(&mut self.has_warned_of_check, true) {
                    tracing::warn!(
                        %error,
                        "cannot check the data files, and a restart may fail: check their owner \
                         and permissions"
                    );
                }
                Ok(())
            }
            result => result,
        }
    }

    fn write_batches(&mut self) -> Result<(), LogError> {
        for mut batch in std::mem::take(&mut self.batches) {
            self.write_batch(&batch)?;
            batch.entries.clear();
            self.spare_buffer = batch.entries;
        }
        Ok(())
    }

    fn write_batch(&mut self, batch: &WriteBatch) -> Result<(), LogError> {
        assert!(
            self.dirs.has_snapshot(),
            "write a snapshot before the first flush"
        );
        let mut current = self.take_file_for(batch)?;
        let is_created = current.end_offset == 0;
        if is_created {
            // A later TRUNC may come after weeks, and must verify the snapshot again.
            self.dirs.recovery_files.set_loaded_trailer(None);
        }
        // Header and entries go into one write. If a crash interrupts it, the sector that contains
        // both is either complete or lost.
        let with_header =
            is_created.then(|| [&LogHeader::default().to_bytes()[..], &batch.entries].concat());
        let bytes = with_header.as_deref().unwrap_or(&batch.entries);
        current.reserve(bytes.len() as u64, &self.dirs)?;
        let offset = current.end_offset;
        retry_if_full(&self.dirs, SpaceUser::Log, || {
            let written = current.file.write_all_at(bytes, offset);
            written.context(IoOp::Write, &current.path)
        })?;
        if self.dirs.config.force_sync {
            current
                .file
                .sync_data()
                .context(IoOp::Sync, &current.path)?;
            if is_created {
                self.dirs.sync_log_dir()?;
            }
        }
        let checked = self.check_files_at_paths(&current, bytes, offset, is_created);
        self.tolerate_failed_check(checked)?;
        // If the file was cut before this write, it now has zeros in front of the batch.
        current.check_tail()?;
        current.end_offset += bytes.len() as u64;
        current.tail = bytes.last_chunk().copied();
        self.flushed_zxid = batch.last_zxid;
        self.dirs.log_positions.record(LogPosition {
            log: current.first_zxid,
            offset,
            zxid: batch.first_zxid,
        });
        if self.dirs.config.force_sync {
            self.update_committed();
            self.mark.write(FlushedMark {
                log: current.first_zxid,
                offset: current.end_offset,
                zxid: batch.last_zxid,
            })?;
        }
        if self.gains_from_zeros(batch) {
            // With half as much again, each log can be longer than the one before it.
            self.earned_zero_bytes += bytes.len() as u64 * 3 / 2;
        }
        let is_full = current.end_offset > current.bytes_max;
        self.current_file = Some(current);
        if is_full {
            self.finish_current_file()?;
        }
        Ok(())
    }

    fn gains_from_zeros(&self, batch: &WriteBatch) -> bool {
        let config = &self.dirs.config;
        let is_short = batch.entries.len() as u64 <= SHORT_BATCH_BYTES_MAX;
        is_short && config.force_sync && config.pre_alloc_bytes > 0
    }

    /// Returns the file to which the batch goes: the current one, the prepared one, or a new one.
    fn take_file_for(&mut self, batch: &WriteBatch) -> Result<CurrentFile, LogError> {
        let batch_bytes = batch.entries.len() as u64;
        let has_zeros = |current: &mut CurrentFile| current.has_zeros_for(batch_bytes);
        if let Some(current) = self.current_file.take_if(has_zeros) {
            return Ok(current);
        }
        let dirs = Arc::clone(&self.dirs);
        let ready = if self.gains_from_zeros(batch) {
            ReadyLog::try_lock(&dirs, self.file_bytes())
        } else {
            None
        };
        if let Some(current) = self.current_file.take_if(|_| ready.is_none()) {
            return Ok(current);
        }
        if batch.first_zxid.epoch() > self.flushed_zxid.epoch() && dirs.config.force_sync {
            // After a crash before the next mark, only this shows where the previous epoch ends.
            self.mark.write_milestones()?;
        }
        let path = dirs.log_dir.join(names::log_name(batch.first_zxid));
        let zeroed = ready.and_then(|ready| ready.rename_to(&path));
        // The prepared file only saves time, so a failed rename is no reason to end the log.
        if let Some(current) = self.current_file.take_if(|_| zeroed.is_none()) {
            return Ok(current);
        }
        self.check_and_finish_current_file()?;
        Ok(self.create_file(path, batch.first_zxid, zeroed)?)
    }

    /// Checks, before the transactions are acknowledged, that a restart would find them.
    fn check_files_at_paths(
        &self,
        current: &CurrentFile,
        written: &[u8],
        offset: u64,
        is_created: bool,
    ) -> Result<(), LogError> {
        let fs = &*self.dirs.fs;
        let displaced = |path: &Path| {
            let path = path.to_owned();
            Err(LogError::FileMovedOrDeleted { path })
        };
        if !is_file_at_path(fs, &current.path, current.id, written, offset)? {
            return displaced(&current.path);
        }
        // The directory may have been replaced since the last file was created. Then the mark file
        // differs too.
        if is_created && !self.mark.is_at_its_path(fs)? {
            return displaced(self.mark.path());
        }
        let snap_dir = &self.dirs.snap_dir;
        if *snap_dir != self.dirs.log_dir && !fs.exists(snap_dir).context(IoOp::Exists, snap_dir)? {
            return displaced(snap_dir);
        }
        Ok(())
    }

    fn create_file(
        &self,
        path: PathBuf,
        first_zxid: Zxid,
        zeroed: Option<ZeroedFile>,
    ) -> Result<CurrentFile, IoError> {
        let (file, zeroed_bytes) = match zeroed {
            Some(ZeroedFile { file, bytes }) => (file, bytes),
            None => retry_if_full(&self.dirs, SpaceUser::Log, || {
                let created = self.dirs.fs.open(&path, OpenMode::CreateNew);
                Ok((created.context(IoOp::Create, &path)?, 0))
            })?,
        };
        let id = read_file_id(&*file, &path)?;
        let configured_max = self.dirs.config.txn_log_size_limit_bytes;
        let configured_max = configured_max.map_or(u64::MAX, NonZeroU64::get);
        Ok(CurrentFile {
            path,
            file,
            id,
            first_zxid,
            end_offset: 0,
            tail: None,
            allocated_bytes: zeroed_bytes,
            zeroed_bytes,
            bytes_max: configured_max.min(log_file_bytes_max(&self.dirs)),
        })
    }

    fn check_and_finish_current_file(&mut self) -> Result<(), LogError> {
        if let Some(current) = &self.current_file {
            current.check_tail()?;
        }
        Ok(self.finish_current_file()?)
    }

    fn finish_current_file(&mut self) -> Result<(), IoError> {
        let Some(log) = self.current_file.take() else {
            return Ok(());
        };
        let (allocated, end) = (log.allocated_bytes, log.end_offset);
        self.dirs
            .recovery_files
            .add_log(log.path.clone(), end, self.flushed_zxid);
        if allocated > end {
            self.dirs
                .ended_log
                .replace_log(log.path, log.file, allocated, end)?;
            self.has_ended_log = true;
        }
        Ok(())
    }
}

impl CurrentFile {
    /// Checks that the file is at its path and ends as the last flush left it.
    fn check(&self, fs: &dyn FileSystem) -> Result<(), LogError> {
        if let Some(tail) = &self.tail
            && !is_file_at_path(fs, &self.path, self.id, tail, self.tail_offset())?
        {
            let path = self.path.clone();
            return Err(LogError::FileMovedOrDeleted { path });
        }
        self.check_tail()
    }

    fn check_tail(&self) -> Result<(), LogError> {
        let Some(tail) = self.tail else {
            return Ok(());
        };
        // An entry never ends with a zero, so a short read differs too.
        let mut found = [0; TAIL_BYTES];
        let read = self.file.read_at(&mut found, self.tail_offset());
        read.context(IoOp::Read, &self.path)?;
        if found != tail {
            let path = self.path.clone();
            return Err(LogError::FileChanged { path });
        }
        Ok(())
    }

    const fn tail_offset(&self) -> u64 {
        self.end_offset - TAIL_BYTES as u64
    }

    /// The length that the file must have before a batch is written.
    const fn needed_bytes(&self, batch_bytes: u64) -> u64 {
        self.end_offset + batch_bytes + PREALLOCATED_BYTES_MIN
    }

    const fn has_zeros_for(&self, batch_bytes: u64) -> bool {
        self.needed_bytes(batch_bytes) <= self.zeroed_bytes
    }

    /// Allocates space for a batch of any size and for the entries after it. If the disk has too
    /// little space for that, the file grows only with each write.
    fn reserve(&mut self, batch_bytes: u64, dirs: &DataDirectories) -> Result<(), IoError> {
        let needed = self.needed_bytes(batch_bytes);
        if dirs.config.pre_alloc_bytes == 0 || needed <= self.allocated_bytes {
            return Ok(());
        }
        // On a small disk, a whole increment would take the space of the next snapshot. If the
        // directory cannot be measured, the checks after the write report the cause.
        let space = dirs.fs.disk_space(&dirs.log_dir);
        let share = space.map_or(u64::MAX, |space| space.free_bytes / FREE_SPACE_DIVISOR);
        let increment = dirs.config.pre_alloc_bytes.min(share).max(1);
        let allocated = needed.next_multiple_of(increment);
        match self.file.allocate(allocated) {
            // Snapshots need the remaining space as well.
            Err(error)
                if is_out_of_space(&error) || error.kind() == io::ErrorKind::FileTooLarge =>
            {
                self.file
                    .set_len(self.end_offset)
                    .context(IoOp::SetLength, &self.path)?
            }
            result => result.context(IoOp::Allocate, &self.path)?,
        }
        self.allocated_bytes = allocated;
        Ok(())
    }
}
