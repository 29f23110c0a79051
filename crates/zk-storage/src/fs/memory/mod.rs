//! A simulated disk in memory, which fails and loses power on request.
//!
//! The disk has two states: the one that processes see, and the durable one. A change of content,
//! length or name is visible at once. It becomes durable when the file or the directory is synced.
//! [`MemoryFileSystem::power_cut`] returns to the durable state. The caller decides which of the
//! unsynced changes survive: each sector of a write, each change of length and each name. A real
//! disk may also write them in any order between two syncs.
//!
//! Faults occur at a chosen call ([`MemoryFileSystem::fail_at_call`]) or at random from a seed
//! ([`MemoryFileSystem::set_fault_rates`], [`MemoryFileSystem::random_power_cut`]). The same calls
//! on the same disk meet the same faults, so a simulation is repeatable. The disk can also be
//! small, lose single sectors, and flip bits.

mod random_faults;

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub use random_faults::FaultRates;
use random_faults::{CallKind, RandomFaults, SurvivingChanges};

use super::{DirEntry, DiskSpace, File, FileId, FileSystem, OpenMode, SECTOR_BYTES};

/// How a call fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskFault {
    /// The device fails (EIO). A write leaves the first half of its bytes. After a failed sync, its
    /// changes never become durable, as on Linux.
    DeviceError,
    /// The disk is full (ENOSPC). A write leaves the first half of its bytes.
    NoSpace,
    /// The power goes off. This call and all later ones fail. The changes of this call may or may
    /// not survive.
    PowerOff,
}

impl DiskFault {
    fn to_io_error(self) -> io::Error {
        match self {
            Self::DeviceError => io::Error::from_raw_os_error(5),
            Self::NoSpace => io::Error::from_raw_os_error(28),
            Self::PowerOff => io::Error::other("the power is off"),
        }
    }
}

/// A simulated disk in memory. All clones refer to the same disk.
#[derive(Clone, Default)]
pub struct MemoryFileSystem {
    disk: Arc<Mutex<DiskState>>,
}

/// The files by path. The key is text, because comparing paths component by component is much
/// slower.
type InodesByPath = BTreeMap<OsString, u64>;

#[derive(Clone, Default)]
struct DiskState {
    dirs: BTreeSet<PathBuf>,
    names: InodesByPath,
    durable_names: InodesByPath,
    unsynced_names: Vec<UnsyncedChange<DirectoryChange>>,
    inodes: BTreeMap<u64, Inode>,
    last_inode_number: u64,
    /// When there are more inodes than this, those without a reference are removed.
    inode_cleanup_threshold: usize,
    /// The number of the last change, in the order of the calls.
    last_change_number: u64,
    locks: BTreeSet<PathBuf>,
    /// Number of crashes. Files that were opened before a crash are no longer valid.
    crash_count: u64,
    calls: u64,
    faults_by_call: BTreeMap<u64, DiskFault>,
    random_faults: Option<RandomFaults>,
    /// The total length that all files may have.
    capacity: Option<u64>,
    failures: u64,
    space_shortages: u64,
    is_powered_off: bool,
}

/// A change that is not durable, and its number.
#[derive(Clone)]
struct UnsyncedChange<C> {
    number: u64,
    change: C,
}

#[derive(Clone)]
enum DirectoryChange {
    Link {
        path: PathBuf,
        inode: u64,
    },
    Unlink {
        path: PathBuf,
    },
    Rename {
        from: PathBuf,
        to: PathBuf,
        inode: u64,
    },
}

impl DirectoryChange {
    fn dir(&self) -> Option<&Path> {
        match self {
            Self::Link { path, .. } | Self::Unlink { path } => path.parent(),
            Self::Rename { to, .. } => to.parent(),
        }
    }

    fn inode(&self) -> Option<u64> {
        match self {
            Self::Link { inode, .. } | Self::Rename { inode, .. } => Some(*inode),
            Self::Unlink { .. } => None,
        }
    }

    /// Changes this so that it does not create the file `lost`. Returns `false` if nothing is left
    /// to change.
    fn cancel_creation_of(&mut self, lost: &Path) -> bool {
        match self {
            Self::Link { path, .. } => path != lost,
            Self::Rename { from, to, .. } if to == lost => {
                let path = std::mem::take(from);
                *self = Self::Unlink { path };
                true
            }
            Self::Unlink { .. } | Self::Rename { .. } => true,
        }
    }

    fn apply(&self, names: &mut InodesByPath) {
        match self {
            Self::Link { path, inode } => {
                names.insert(path.clone().into(), *inode);
            }
            Self::Unlink { path } => {
                names.remove(path.as_os_str());
            }
            Self::Rename { from, to, inode } => {
                names.remove(from.as_os_str());
                names.insert(to.clone().into(), *inode);
            }
        }
    }
}

#[derive(Clone, Default)]
struct Inode {
    visible_content: Vec<u8>,
    durable_content: Vec<u8>,
    unsynced_changes: Vec<UnsyncedChange<ContentChange>>,
    /// Sectors that are unreadable until they are written again.
    lost_sectors: BTreeSet<usize>,
    /// How many times the file is open.
    open_count: usize,
    is_read_only: bool,
    is_inaccessible: bool,
}

#[derive(Clone)]
enum ContentChange {
    Write { offset: usize, bytes: Vec<u8> },
    SetLength(usize),
}

impl ContentChange {
    fn apply(&self, content: &mut Vec<u8>) {
        match self {
            Self::Write { offset, bytes } => copy_to_offset(content, *offset, bytes),
            Self::SetLength(length) => content.resize(*length, 0),
        }
    }
}

fn copy_to_offset(content: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    let end = offset + bytes.len();
    if content.len() < end {
        content.resize(end, 0);
    }
    if let Some(target) = content.get_mut(offset..end) {
        target.copy_from_slice(bytes);
    }
}

fn offset_to_index(offset: u64) -> usize {
    usize::try_from(offset).expect("a file in memory fits into memory")
}

impl Inode {
    fn apply_unsynced(&mut self, number: u64, change: ContentChange) {
        change.apply(&mut self.visible_content);
        if let ContentChange::Write { offset, bytes } = &change {
            let sectors = offset / SECTOR_BYTES..(offset + bytes.len()).div_ceil(SECTOR_BYTES);
            self.lost_sectors.retain(|lost| !sectors.contains(lost));
        }
        self.unsynced_changes
            .push(UnsyncedChange { number, change });
    }

    fn sync(&mut self) {
        for UnsyncedChange { change, .. } in self.unsynced_changes.drain(..) {
            change.apply(&mut self.durable_content);
        }
    }

    fn lose_power(&mut self, keep: &mut dyn FnMut(u64) -> bool) {
        for UnsyncedChange { number, change } in self.unsynced_changes.drain(..) {
            match change {
                ContentChange::SetLength(_) => {
                    if keep(number) {
                        change.apply(&mut self.durable_content);
                    }
                }
                ContentChange::Write { offset, bytes } => {
                    let mut at = 0;
                    while let Some(rest) = bytes.get(at..).filter(|rest| !rest.is_empty()) {
                        let to_sector_end = SECTOR_BYTES - (offset + at) % SECTOR_BYTES;
                        let piece = rest.get(..to_sector_end).unwrap_or(rest);
                        if keep(number) {
                            copy_to_offset(&mut self.durable_content, offset + at, piece);
                        }
                        at += piece.len();
                    }
                }
            }
        }
        self.visible_content.clone_from(&self.durable_content);
    }
}

impl MemoryFileSystem {
    /// Creates an empty disk.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    fn lock_state(&self) -> MutexGuard<'_, DiskState> {
        self.disk.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Creates another disk with the same content, durable and not durable.
    #[must_use]
    pub fn fork(&self) -> Self {
        let mut disk = self.lock_state().clone();
        disk.close_all();
        Self {
            disk: Arc::new(Mutex::new(disk)),
        }
    }

    /// Creates another disk with a copy of each file, as `cp` makes it. Everything on it is
    /// durable, and each copy has a new id.
    #[must_use]
    pub fn copy_files(&self) -> Self {
        let copy = Self::new();
        // Start from another inode number, so that the ids differ.
        copy.lock_state().last_inode_number = self.lock_state().last_inode_number;
        for path in self.paths() {
            copy.put_file(&path, &self.content(&path).unwrap_or_default());
        }
        copy
    }

    /// Number of calls since the start or the last crash.
    #[must_use]
    pub fn call_count(&self) -> u64 {
        self.lock_state().calls
    }

    /// Makes a call fail. The first call has number 0.
    pub fn fail_at_call(&self, call: u64, fault: DiskFault) {
        self.lock_state().faults_by_call.insert(call, fault);
    }

    /// Makes calls fail at random until this is called again, also after a crash. The faults depend
    /// only on the seed and on the calls.
    pub fn set_fault_rates(&self, seed: u64, chances: FaultRates) {
        self.lock_state().random_faults = Some(RandomFaults::new(seed, chances));
    }

    /// Limits the total length of all files. Calls that exceed it fail with ENOSPC. A write first
    /// writes the part that fits. `None` removes the limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.lock_state().capacity = bytes;
    }

    /// Number of calls that have failed by a fault or because the disk was full, including those
    /// before crashes. Reads of lost sectors do not count.
    #[must_use]
    pub fn failed_call_count(&self) -> u64 {
        self.lock_state().failures
    }

    /// Grows whenever a call has found the disk full, or may have found it nearly full.
    #[must_use]
    pub fn space_shortage_count(&self) -> u64 {
        self.lock_state().space_shortages
    }

    /// Whether a call has turned the power off. Every call then fails until a crash is simulated.
    #[must_use]
    pub fn is_powered_off(&self) -> bool {
        self.lock_state().is_powered_off
    }

    /// Simulates a crash of the process. The machine keeps running, so everything written remains.
    /// Locks are released, and open files become invalid.
    pub fn kill_process(&self) {
        self.lock_state().end_process();
    }

    /// Simulates a power cut and a restart. `keep` decides for every unsynced change, and for every
    /// sector of an unsynced write, whether it survives.
    pub fn power_cut(&self, mut keep: impl FnMut() -> bool) {
        self.lock_state().lose_power(&mut |_| keep());
    }

    /// Simulates a power cut and a restart. The seed decides what survives: nothing, everything,
    /// all changes before some moment, or a random selection of changes and sectors.
    pub fn random_power_cut(&self, seed: u64) {
        let mut disk = self.lock_state();
        let names = disk.unsynced_names.iter().map(|change| change.number);
        let inodes = disk
            .inodes
            .values()
            .flat_map(|inode| &inode.unsynced_changes);
        let first = names.chain(inodes.map(|change| change.number)).min();
        let last = disk.last_change_number;
        let mut survival = SurvivingChanges::draw(seed, first.unwrap_or(last), last);
        disk.lose_power(&mut |number| survival.draw_survival(number));
    }

    /// Flips a bit of a file, durably. Returns `false` if the file does not have this bit.
    #[must_use]
    pub fn flip_bit(&self, path: &Path, bit: usize) -> bool {
        let mut disk = self.lock_state();
        let Some(inode) = disk.inode_of(path) else {
            return false;
        };
        for content in [&mut inode.durable_content, &mut inode.visible_content] {
            if let Some(byte) = content.get_mut(bit / 8) {
                *byte ^= 1 << (bit % 8);
            }
        }
        bit / 8 < inode.visible_content.len()
    }

    /// Makes a sector of a file unreadable (EIO) until it is written again. Returns `false` if the
    /// file does not have this sector.
    #[must_use]
    pub fn lose_sector(&self, path: &Path, sector: usize) -> bool {
        let mut disk = self.lock_state();
        let Some(inode) = disk.inode_of(path) else {
            return false;
        };
        let is_there = sector * SECTOR_BYTES < inode.visible_content.len();
        if is_there {
            inode.lost_sectors.insert(sector);
        }
        is_there
    }

    /// The visible files, ordered by path.
    #[must_use]
    pub fn paths(&self) -> Vec<PathBuf> {
        self.lock_state().names.keys().map(PathBuf::from).collect()
    }

    /// The visible content of a file.
    #[must_use]
    pub fn content(&self, path: &Path) -> Option<Vec<u8>> {
        let disk = self.lock_state();
        let inode = disk.inodes.get(disk.names.get(path.as_os_str())?)?;
        Some(inode.visible_content.clone())
    }

    /// Creates a file or replaces its content, durably. Tests use this to simulate corruption.
    pub fn put_file(&self, path: &Path, content: &[u8]) {
        let mut disk = self.lock_state();
        let placed = Inode {
            visible_content: content.to_vec(),
            durable_content: content.to_vec(),
            ..Inode::default()
        };
        let inode = match disk.names.get(path.as_os_str()).copied() {
            Some(number) => {
                let inode = disk.inodes.get_mut(&number).expect("named inodes are kept");
                let open_count = inode.open_count;
                *inode = Inode {
                    open_count,
                    ..placed
                };
                number
            }
            None => disk.add_inode(placed),
        };
        disk.names.insert(path.into(), inode);
        disk.durable_names.insert(path.into(), inode);
        if let Some(parent) = path.parent() {
            disk.dirs.extend(parent.ancestors().map(Path::to_owned));
        }
    }

    /// Makes a file belong to another user. It can be read, renamed and removed, but not opened for
    /// writing.
    pub fn make_read_only(&self, path: &Path) {
        if let Some(inode) = self.lock_state().inode_of(path) {
            inode.is_read_only = true;
        }
    }

    /// Takes away the permission to open a file.
    pub fn make_inaccessible(&self, path: &Path) {
        if let Some(inode) = self.lock_state().inode_of(path) {
            inode.is_inaccessible = true;
        }
    }

    /// Removes a file durably, to simulate its loss.
    pub fn lose_file(&self, path: &Path) {
        let mut disk = self.lock_state();
        disk.names.remove(path.as_os_str());
        disk.durable_names.remove(path.as_os_str());
        // Unsynced changes must not recreate the file.
        disk.unsynced_names
            .retain_mut(|UnsyncedChange { change, .. }| change.cancel_creation_of(path));
    }
}

impl DiskState {
    fn end_process(&mut self) {
        self.crash_count += 1;
        self.calls = 0;
        self.locks.clear();
        self.faults_by_call.clear();
        self.is_powered_off = false;
        self.close_all();
    }

    fn lose_power(&mut self, keep: &mut dyn FnMut(u64) -> bool) {
        for UnsyncedChange { number, change } in self.unsynced_names.drain(..) {
            if keep(number) {
                change.apply(&mut self.durable_names);
            }
        }
        self.names.clone_from(&self.durable_names);
        for inode in self.inodes.values_mut() {
            inode.lose_power(keep);
        }
        self.end_process();
    }

    /// Counts a call and returns its fault, if it has one.
    fn begin_call(&mut self, kind: CallKind) -> Result<Option<DiskFault>, io::Error> {
        if self.is_powered_off {
            return Err(DiskFault::PowerOff.to_io_error());
        }
        let chosen = self.faults_by_call.get(&self.calls).copied();
        let by_chance = self
            .random_faults
            .as_mut()
            .and_then(|random_faults| random_faults.draw_fault(kind));
        let fault = chosen.or(by_chance);
        self.calls += 1;
        self.failures += u64::from(fault.is_some());
        let is_short = fault == Some(DiskFault::NoSpace) || self.capacity.is_some();
        self.space_shortages += u64::from(is_short);
        self.is_powered_off = fault == Some(DiskFault::PowerOff);
        Ok(fault)
    }

    /// Like [`begin_call`](Self::begin_call), for calls that change nothing if they fail.
    fn begin_call_or_fail(&mut self, kind: CallKind) -> io::Result<()> {
        match self.begin_call(kind)? {
            None => Ok(()),
            Some(fault) => Err(fault.to_io_error()),
        }
    }

    fn inode(&mut self, crash_count: u64, inode: u64) -> io::Result<&mut Inode> {
        if self.crash_count != crash_count {
            return Err(io::Error::other("the file was opened before a crash"));
        }
        Ok(self.inodes.get_mut(&inode).expect("open inodes are kept"))
    }

    fn inode_of(&mut self, path: &Path) -> Option<&mut Inode> {
        self.inodes.get_mut(self.names.get(path.as_os_str())?)
    }

    fn add_inode(&mut self, inode: Inode) -> u64 {
        self.last_inode_number += 1;
        self.inodes.insert(self.last_inode_number, inode);
        self.last_inode_number
    }

    fn change_content(
        &mut self,
        crash_count: u64,
        inode: u64,
        change: ContentChange,
    ) -> io::Result<()> {
        self.last_change_number += 1;
        let number = self.last_change_number;
        self.inode(crash_count, inode)?
            .apply_unsynced(number, change);
        Ok(())
    }

    fn change_name(&mut self, change: DirectoryChange) {
        change.apply(&mut self.names);
        self.last_change_number += 1;
        let number = self.last_change_number;
        self.unsynced_names.push(UnsyncedChange { number, change });
    }

    /// How many bytes the files can still grow.
    fn free_bytes(&mut self) -> u64 {
        let Some(capacity) = self.capacity else {
            return u64::MAX;
        };
        self.free_unused_inodes();
        let used: usize = self
            .inodes
            .values()
            .map(|inode| inode.visible_content.len())
            .sum();
        capacity.saturating_sub(used as u64)
    }

    fn close_all(&mut self) {
        for inode in self.inodes.values_mut() {
            inode.open_count = 0;
        }
        self.free_unused_inodes();
    }

    /// Removes unused inodes from time to time, so that calls stay fast with many files.
    fn free_unused_inodes_if_many(&mut self) {
        if self.inodes.len() >= self.inode_cleanup_threshold {
            self.free_unused_inodes();
            self.inode_cleanup_threshold = 2 * self.inodes.len() + 16;
        }
    }

    /// Removes inodes that have no name and are not open.
    fn free_unused_inodes(&mut self) {
        let unsynced = self.unsynced_names.iter();
        let named: BTreeSet<u64> = self
            .names
            .values()
            .chain(self.durable_names.values())
            .copied()
            .chain(unsynced.filter_map(|change| change.change.inode()))
            .collect();
        self.inodes
            .retain(|number, inode| inode.open_count > 0 || named.contains(number));
    }
}

fn not_found() -> io::Error {
    io::ErrorKind::NotFound.into()
}

/// Returns the error of a call that changes something. Call this before the change. A power cut is
/// reported after the change instead, because the change may survive it.
fn fail_before_change(fault: Option<DiskFault>) -> io::Result<()> {
    match fault {
        Some(fault @ (DiskFault::DeviceError | DiskFault::NoSpace)) => Err(fault.to_io_error()),
        Some(DiskFault::PowerOff) | None => Ok(()),
    }
}

fn fail_after_change(fault: Option<DiskFault>) -> io::Result<()> {
    fault.map_or(Ok(()), |fault| Err(fault.to_io_error()))
}

impl FileSystem for MemoryFileSystem {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut disk = self.lock_state();
        disk.begin_call_or_fail(CallKind::RenameOrRemove)?;
        disk.dirs.extend(path.ancestors().map(Path::to_owned));
        Ok(())
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        let mut disk = self.lock_state();
        disk.begin_call_or_fail(CallKind::Read)?;
        Ok(disk.dirs.contains(path) || disk.names.contains_key(path.as_os_str()))
    }

    fn file_id_at(&self, path: &Path) -> io::Result<Option<FileId>> {
        Ok(self
            .lock_state()
            .names
            .get(path.as_os_str())
            .copied()
            .map(id))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let mut disk = self.lock_state();
        disk.begin_call_or_fail(CallKind::Read)?;
        if !disk.dirs.contains(dir) {
            return Err(not_found());
        }
        let here = disk.names.iter().filter_map(|(path, inode)| {
            let path = Path::new(path);
            (path.parent()? == dir).then_some((path.file_name()?, inode))
        });
        Ok(here
            .filter_map(|(name, inode)| {
                Some(DirEntry {
                    name: name.to_str()?.to_owned(),
                    bytes: disk.inodes.get(inode)?.visible_content.len() as u64,
                })
            })
            .collect())
    }

    fn list_dirs(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut disk = self.lock_state();
        disk.begin_call_or_fail(CallKind::Read)?;
        if !disk.dirs.contains(dir) {
            return Err(not_found());
        }
        let here = disk.dirs.iter().filter(|path| path.parent() == Some(dir));
        Ok(here
            .filter_map(|path| Some(path.file_name()?.to_str()?.to_owned()))
            .collect())
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        let mut disk = self.lock_state();
        disk.begin_call_or_fail(CallKind::RenameOrRemove)?;
        if disk
            .names
            .keys()
            .any(|path| Path::new(path).starts_with(dir))
        {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        disk.dirs.remove(dir).then_some(()).ok_or_else(not_found)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        let mut disk = self.lock_state();
        let fault = disk.begin_call(match mode {
            OpenMode::CreateNew => CallKind::Create,
            OpenMode::Read | OpenMode::Write => CallKind::Read,
        })?;
        fail_before_change(fault)?;
        let found = disk.names.get(path.as_os_str()).copied();
        let inode = match (mode, found) {
            (OpenMode::Read | OpenMode::Write, Some(inode)) => inode,
            (OpenMode::Read | OpenMode::Write, None) => return Err(not_found()),
            (OpenMode::CreateNew, Some(_)) => {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            (OpenMode::CreateNew, None) => {
                let inode = disk.add_inode(Inode::default());
                disk.change_name(DirectoryChange::Link {
                    path: path.to_owned(),
                    inode,
                });
                inode
            }
        };
        fail_after_change(fault)?;
        let crash_count_at_open = disk.crash_count;
        let found = disk.inode(crash_count_at_open, inode)?;
        if found.is_inaccessible || mode == OpenMode::Write && found.is_read_only {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        disk.inode(crash_count_at_open, inode)?.open_count += 1;
        Ok(Box::new(MemoryFile {
            file_system: self.clone(),
            crash_count_at_open,
            inode,
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut disk = self.lock_state();
        let fault = disk.begin_call(CallKind::RenameOrRemove)?;
        fail_before_change(fault)?;
        let inode = *disk.names.get(from.as_os_str()).ok_or_else(not_found)?;
        disk.change_name(DirectoryChange::Rename {
            from: from.to_owned(),
            to: to.to_owned(),
            inode,
        });
        fail_after_change(fault)
    }

    fn copy_permissions(&self, _: &Path, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut disk = self.lock_state();
        let fault = disk.begin_call(CallKind::RenameOrRemove)?;
        fail_before_change(fault)?;
        if !disk.names.contains_key(path.as_os_str()) {
            return Err(not_found());
        }
        disk.change_name(DirectoryChange::Unlink {
            path: path.to_owned(),
        });
        fail_after_change(fault)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut disk = self.lock_state();
        disk.begin_call_or_fail(CallKind::Sync)?;
        let disk = &mut *disk;
        let durable_names = &mut disk.durable_names;
        disk.unsynced_names.retain(|UnsyncedChange { change, .. }| {
            let is_here = change.dir() == Some(dir);
            if is_here {
                change.apply(durable_names);
            }
            !is_here
        });
        disk.free_unused_inodes_if_many();
        Ok(())
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn Any + Send + Sync>>> {
        let mut disk = self.lock_state();
        disk.begin_call_or_fail(CallKind::Read)?;
        if !disk.locks.insert(path.to_owned()) {
            return Ok(None);
        }
        Ok(Some(Box::new(MemoryFileLock {
            file_system: self.clone(),
            crash_count_at_open: disk.crash_count,
            path: path.to_owned(),
        })))
    }

    fn disk_space(&self, _: &Path) -> io::Result<DiskSpace> {
        let mut disk = self.lock_state();
        let free_bytes = disk.free_bytes();
        Ok(DiskSpace {
            device: 0,
            used_bytes: disk.capacity.map_or(0, |capacity| capacity - free_bytes),
            free_bytes,
            block_bytes: 1,
        })
    }

    fn reads_ahead(&self) -> bool {
        false
    }
}

impl fmt::Debug for MemoryFileSystem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.paths()).finish()
    }
}

struct MemoryFileLock {
    file_system: MemoryFileSystem,
    crash_count_at_open: u64,
    path: PathBuf,
}

impl Drop for MemoryFileLock {
    fn drop(&mut self) {
        let mut disk = self.file_system.lock_state();
        if disk.crash_count == self.crash_count_at_open {
            disk.locks.remove(&self.path);
        }
    }
}

#[derive(Debug)]
struct MemoryFile {
    file_system: MemoryFileSystem,
    crash_count_at_open: u64,
    inode: u64,
}

impl MemoryFile {
    fn change_length(&self, kind: CallKind, length: impl FnOnce(usize) -> usize) -> io::Result<()> {
        let mut disk = self.file_system.lock_state();
        let fault = disk.begin_call(kind)?;
        fail_before_change(fault)?;
        let before = disk
            .inode(self.crash_count_at_open, self.inode)?
            .visible_content
            .len();
        let length = length(before);
        if disk.free_bytes() < length.saturating_sub(before) as u64 {
            disk.failures += 1;
            return Err(DiskFault::NoSpace.to_io_error());
        }
        disk.change_content(
            self.crash_count_at_open,
            self.inode,
            ContentChange::SetLength(length),
        )?;
        fail_after_change(fault)
    }
}

impl Drop for MemoryFile {
    fn drop(&mut self) {
        let mut disk = self.file_system.lock_state();
        if let Ok(inode) = disk.inode(self.crash_count_at_open, self.inode) {
            inode.open_count -= 1;
            if inode.open_count == 0 {
                disk.free_unused_inodes_if_many();
            }
        }
    }
}

/// Inode numbers are not used again here.
fn id(inode: u64) -> FileId {
    FileId {
        inode,
        created_ns: 0,
    }
}

impl File for MemoryFile {
    fn id(&self) -> io::Result<FileId> {
        Ok(id(self.inode))
    }

    fn len(&self) -> io::Result<u64> {
        let mut disk = self.file_system.lock_state();
        disk.begin_call_or_fail(CallKind::Read)?;
        Ok(disk
            .inode(self.crash_count_at_open, self.inode)?
            .visible_content
            .len() as u64)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut disk = self.file_system.lock_state();
        disk.begin_call_or_fail(CallKind::Read)?;
        let inode = disk.inode(self.crash_count_at_open, self.inode)?;
        let mut from = inode
            .visible_content
            .get(offset_to_index(offset)..)
            .unwrap_or_default();
        let read = from.len().min(buffer.len());
        let end = offset_to_index(offset) + read;
        let sectors = offset_to_index(offset) / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES);
        if read > 0 && inode.lost_sectors.range(sectors).next().is_some() {
            return Err(DiskFault::DeviceError.to_io_error());
        }
        io::Read::read(&mut from, buffer)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut disk = self.file_system.lock_state();
        let fault = disk.begin_call(CallKind::Write)?;
        let offset = offset_to_index(offset);
        let there = disk
            .inode(self.crash_count_at_open, self.inode)?
            .visible_content
            .len();
        let space = usize::try_from(disk.free_bytes()).unwrap_or(usize::MAX);
        let fits = there.saturating_add(space).saturating_sub(offset);
        let written = match fault {
            Some(DiskFault::DeviceError | DiskFault::NoSpace) => bytes.len() / 2,
            Some(DiskFault::PowerOff) | None => bytes.len(),
        };
        let change = ContentChange::Write {
            offset,
            bytes: bytes.get(..written.min(fits)).unwrap_or_default().to_vec(),
        };
        disk.change_content(self.crash_count_at_open, self.inode, change)?;
        fail_after_change(fault)?;
        if fits < written {
            disk.failures += 1;
            return Err(DiskFault::NoSpace.to_io_error());
        }
        Ok(())
    }

    fn allocate(&self, end: u64) -> io::Result<()> {
        self.change_length(CallKind::Write, |length| length.max(offset_to_index(end)))
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.change_length(CallKind::Truncate, |_| offset_to_index(bytes))
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut disk = self.file_system.lock_state();
        let fault = disk.begin_call(CallKind::Sync)?;
        let inode = disk.inode(self.crash_count_at_open, self.inode)?;
        match fault {
            None => inode.sync(),
            Some(DiskFault::DeviceError | DiskFault::NoSpace) => inode.unsynced_changes.clear(),
            Some(DiskFault::PowerOff) => {}
        }
        fail_after_change(fault)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk_with_a_file() -> (MemoryFileSystem, Box<dyn File>) {
        let disk = MemoryFileSystem::new();
        disk.create_dir_all(Path::new("/d")).unwrap();
        let file = disk.open(Path::new("/d/f"), OpenMode::CreateNew).unwrap();
        (disk, file)
    }

    #[test]
    fn unsynced_data_survives_a_killed_process_but_not_a_power_cut() {
        let (disk, file) = disk_with_a_file();
        file.write_all_at(b"synced", 0).unwrap();
        file.sync_data().unwrap();
        disk.sync_dir(Path::new("/d")).unwrap();
        file.write_all_at(b"SEEN", 0).unwrap();
        disk.kill_process();
        assert_eq!(disk.content(Path::new("/d/f")).unwrap(), b"SEENed");
        disk.power_cut(|| false);
        assert_eq!(disk.content(Path::new("/d/f")).unwrap(), b"synced");
        assert!(file.len().is_err(), "the file was opened before the crash");
    }

    #[test]
    fn a_lost_file_stays_lost_after_a_power_cut() {
        let (disk, _file) = disk_with_a_file();
        disk.lose_file(Path::new("/d/f"));
        disk.power_cut(|| true);
        assert_eq!(disk.paths(), Vec::<PathBuf>::new());
    }

    #[test]
    fn a_name_is_lost_until_its_directory_is_synced() {
        let (disk, file) = disk_with_a_file();
        file.write_all_at(b"x", 0).unwrap();
        file.sync_data().unwrap();
        disk.power_cut(|| false);
        assert_eq!(disk.paths(), Vec::<PathBuf>::new());
    }

    #[test]
    fn a_power_cut_keeps_or_loses_each_sector_of_a_write() {
        let (disk, file) = disk_with_a_file();
        file.set_len(4 * 512).unwrap();
        file.sync_data().unwrap();
        disk.sync_dir(Path::new("/d")).unwrap();
        file.write_all_at(&[1; 1024], 256).unwrap();
        let mut asked = 0;
        disk.power_cut(|| {
            asked += 1;
            asked == 2
        });
        assert_eq!(asked, 3);
        let mut expected = vec![0; 4 * 512];
        expected[512..1024].fill(1);
        assert_eq!(disk.content(Path::new("/d/f")).unwrap(), expected);
    }

    #[test]
    fn a_failed_sync_never_becomes_durable() {
        let (disk, file) = disk_with_a_file();
        disk.sync_dir(Path::new("/d")).unwrap();
        file.write_all_at(b"x", 0).unwrap();
        disk.fail_at_call(disk.call_count(), DiskFault::DeviceError);
        assert_eq!(file.sync_data().unwrap_err().raw_os_error(), Some(5));
        file.sync_data().unwrap();
        disk.power_cut(|| true);
        assert_eq!(disk.content(Path::new("/d/f")).unwrap(), b"");
    }

    fn disk_with_synced_file(content: &[u8]) -> (MemoryFileSystem, Box<dyn File>) {
        let (disk, file) = disk_with_a_file();
        file.write_all_at(content, 0).unwrap();
        file.sync_data().unwrap();
        disk.sync_dir(Path::new("/d")).unwrap();
        (disk, file)
    }

    #[test]
    fn the_same_seed_causes_the_same_faults() {
        let run = |seed| {
            let (disk, file) = disk_with_synced_file(&[0; 4096]);
            disk.set_fault_rates(
                seed,
                FaultRates {
                    read_error: 100_000,
                    write_error: 100_000,
                    sync_error: 100_000,
                    no_space: 100_000,
                    ..FaultRates::default()
                },
            );
            let results: Vec<_> = (0..200_u8)
                .map(|n| {
                    let write = file.write_all_at(&[n; 700], u64::from(n) * 16);
                    let sync = file.sync_data();
                    [write.err(), sync.err(), file.len().err()]
                        .map(|error| error.and_then(|error| error.raw_os_error()))
                })
                .collect();
            disk.random_power_cut(seed);
            (
                results,
                disk.failed_call_count(),
                disk.content(Path::new("/d/f")),
            )
        };
        let first = run(1);
        assert!(first == run(1));
        assert!(first != run(2));
        let faults = first.0.iter().flatten().flatten().count() as u64;
        assert_eq!(first.1, faults);
        assert!((60..120).contains(&faults), "{faults} of 600 calls");
        let no_space = first.0.iter().filter(|calls| calls[0] == Some(28)).count();
        assert!((5..50).contains(&no_space), "{no_space}");
    }

    #[test]
    fn a_random_power_cut_keeps_no_changes_all_the_first_or_some() {
        let mut seen = BTreeMap::new();
        for seed in 0..300 {
            let (disk, file) = disk_with_synced_file(&[0; 8]);
            for at in 0..8 {
                file.write_all_at(&[1], at).unwrap();
            }
            disk.random_power_cut(seed);
            let left = disk.content(Path::new("/d/f")).unwrap();
            *seen.entry(left).or_insert(0) += 1;
        }
        assert!(seen.len() > 50, "{}", seen.len());
        for beginning in 0..=8 {
            let mut left = [0; 8];
            left[..beginning].fill(1);
            assert!(seen.contains_key(&left[..]), "{left:?}");
        }
    }

    #[test]
    fn a_full_disk_writes_the_part_that_fits() {
        let (disk, file) = disk_with_synced_file(&[1; 100]);
        disk.set_capacity(Some(150));
        assert_eq!(file.allocate(151).unwrap_err().raw_os_error(), Some(28));
        assert_eq!(
            file.write_all_at(&[2; 100], 90).unwrap_err().raw_os_error(),
            Some(28)
        );
        assert_eq!(file.len().unwrap(), 150);
        file.write_all_at(&[3; 150], 0).unwrap();
        file.set_len(10).unwrap();
        let other = disk.open(Path::new("/d/g"), OpenMode::CreateNew).unwrap();
        other.allocate(140).unwrap();
        assert_eq!(disk.failed_call_count(), 2);
        disk.remove(Path::new("/d/g")).unwrap();
        assert!(file.allocate(11).is_err(), "the file is open");
        drop(other);
        assert!(file.allocate(11).is_err(), "its name may come back");
        disk.sync_dir(Path::new("/d")).unwrap();
        file.allocate(150).unwrap();
    }

    #[test]
    fn a_lost_sector_is_unreadable_until_it_is_written() {
        let (disk, file) = disk_with_synced_file(&[1; 1500]);
        let path = Path::new("/d/f");
        assert!(disk.lose_sector(path, 1));
        assert!(!disk.lose_sector(path, 3));
        let mut buffer = [0; 512];
        assert_eq!(file.read_at(&mut buffer, 0).unwrap(), 512);
        assert_eq!(
            file.read_at(&mut buffer, 1).unwrap_err().raw_os_error(),
            Some(5)
        );
        assert_eq!(file.read_at(&mut buffer, 1024).unwrap(), 476);
        assert_eq!(
            disk.failed_call_count(),
            0,
            "it is no failure that may pass"
        );
        disk.power_cut(|| false);
        let file = disk.open(path, OpenMode::Write).unwrap();
        assert!(file.read_at(&mut buffer, 600).is_err());
        file.write_all_at(&[2], 1000).unwrap();
        assert_eq!(file.read_at(&mut buffer, 600).unwrap(), 512);
    }

    #[test]
    fn a_flipped_bit_stays() {
        let (disk, _file) = disk_with_synced_file(&[0; 4]);
        let path = Path::new("/d/f");
        assert!(disk.flip_bit(path, 9));
        assert!(!disk.flip_bit(path, 32));
        assert_eq!(disk.content(path).unwrap(), [0, 2, 0, 0]);
        disk.power_cut(|| false);
        assert_eq!(disk.content(path).unwrap(), [0, 2, 0, 0]);
    }

    #[test]
    fn a_file_without_a_name_is_freed_when_it_is_closed() {
        let (disk, file) = disk_with_synced_file(&[0; 4]);
        let path = Path::new("/d/f");
        disk.remove(path).unwrap();
        drop(file);
        let back = disk.fork();
        back.power_cut(|| false);
        assert_eq!(back.content(path).unwrap(), [0; 4]);
        for _ in 0..100 {
            drop(disk.open(path, OpenMode::CreateNew).unwrap());
            disk.remove(path).unwrap();
            disk.sync_dir(Path::new("/d")).unwrap();
        }
        assert!(disk.lock_state().inodes.len() <= 16);
    }

    #[test]
    fn a_lock_is_exclusive_until_it_is_dropped() {
        let disk = MemoryFileSystem::new();
        let lock = disk.lock(Path::new("/l")).unwrap();
        assert!(lock.is_some());
        assert!(disk.lock(Path::new("/l")).unwrap().is_none());
        drop(lock);
        assert!(disk.lock(Path::new("/l")).unwrap().is_some());
    }
}
