//! The file system calls that storage needs.

pub mod atomic;
mod dry_run;
pub(crate) mod file_identity;
#[cfg(any(test, feature = "simulated-disk"))]
pub mod memory;
mod real;
pub(crate) mod stream;
pub(crate) mod writable;

use std::any::Any;
use std::fmt;
use std::io;
use std::path::Path;

pub use dry_run::DryRunFileSystem;
pub use real::RealFileSystem;

/// A disk writes this many bytes either completely or not at all.
pub const SECTOR_BYTES: usize = 512;

/// How a file is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    /// For reading. The file must exist.
    Read,
    /// For reading and writing. The file must exist. A symbolic link, or a file with a second hard
    /// link, may be part of a backup: it fails with [`io::ErrorKind::PermissionDenied`].
    Write,
    /// For reading and writing. The file must not exist and is created empty.
    CreateNew,
}

/// A file in a directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirEntry {
    /// The name without its directory. Names that are not UTF-8 are left out, because no server
    /// uses them.
    pub name: String,
    /// The file's length.
    pub bytes: u64,
}

/// Identifies a file. A copy has a different id, and a renamed file keeps its id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileId {
    /// The inode's number.
    pub inode: u64,
    /// Time of creation in nanoseconds since 1970, because file systems reuse inode numbers. 0 if
    /// the file system does not record it.
    pub created_ns: u64,
}

/// The space on a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// Directories on one volume have the same number.
    pub device: u64,
    /// The space that the files of all processes take.
    pub used_bytes: u64,
    /// The space that this process can still use. `u64::MAX` if the volume reports no size.
    pub free_bytes: u64,
    /// The space that a directory or a short file takes.
    pub block_bytes: u64,
}

impl DiskSpace {
    /// The size of the volume, without the part that this process may not use.
    pub(crate) const fn size_bytes(self) -> u64 {
        self.used_bytes.saturating_add(self.free_bytes)
    }
}

/// A file system. Contents and names become durable only after a sync.
///
/// No call is retried, and no error is remembered. The caller decides what an error means.
pub trait FileSystem: Send + Sync + fmt::Debug {
    /// Creates a directory and its parents, durably. Does nothing if they exist.
    ///
    /// # Errors
    /// The error of the operating system. This applies to every call below.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;

    /// Whether a file or directory has this path.
    ///
    /// # Errors
    /// The error of the operating system.
    fn exists(&self, path: &Path) -> io::Result<bool>;

    /// The id of the file at this path. `None` if there is none.
    ///
    /// # Errors
    /// The error of the operating system.
    fn file_id_at(&self, path: &Path) -> io::Result<Option<FileId>>;

    /// Whether both paths lead to the same existing directory, for example through two mounts.
    fn is_same_dir(&self, first: &Path, second: &Path) -> bool {
        first == second
    }

    /// The files in a directory, ordered by name. Subdirectories are left out.
    ///
    /// # Errors
    /// The error of the operating system.
    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>>;

    /// The names of the subdirectories of a directory, in order. Symbolic links are left out.
    ///
    /// # Errors
    /// The error of the operating system.
    fn list_dirs(&self, dir: &Path) -> io::Result<Vec<String>>;

    /// Removes an empty directory.
    ///
    /// # Errors
    /// The error of the operating system.
    fn remove_dir(&self, dir: &Path) -> io::Result<()>;

    /// Opens a file.
    ///
    /// # Errors
    /// The error of the operating system.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>>;

    /// Renames a file atomically. Replaces the file that has the new name.
    ///
    /// # Errors
    /// The error of the operating system.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Gives the file `to` the permissions of the file `from`.
    ///
    /// # Errors
    /// The error of the operating system.
    fn copy_permissions(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file's name.
    ///
    /// # Errors
    /// The error of the operating system.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Makes all changes of names in a directory durable: created, renamed and removed files.
    ///
    /// # Errors
    /// The error of the operating system.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// Locks a file against other processes, and creates it if needed. Returns `None` if another
    /// process holds the lock. The lock ends when the value is dropped or the process ends.
    ///
    /// # Errors
    /// The error of the operating system.
    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn Any + Send + Sync>>>;

    /// The space on the volume of a directory.
    ///
    /// # Errors
    /// The error of the operating system.
    fn disk_space(&self, dir: &Path) -> io::Result<DiskSpace>;

    /// Whether a thread should read ahead in long files. A simulated disk returns `false`, so that
    /// the simulation stays in one thread.
    fn reads_ahead(&self) -> bool;
}

/// An open file.
pub trait File: Send + Sync + fmt::Debug {
    /// The file's length.
    ///
    /// # Errors
    /// The error of the operating system. This applies to every call below.
    fn len(&self) -> io::Result<u64>;

    /// The id of this file, which stays the same when the file is renamed.
    ///
    /// # Errors
    /// The error of the operating system.
    fn id(&self) -> io::Result<FileId>;

    /// Whether the file is known to have a second hard link. The server must then not change it.
    fn has_other_name(&self) -> bool {
        false
    }

    /// Whether the file has no bytes.
    ///
    /// # Errors
    /// The error of the operating system.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Reads into `buffer` from `offset`. Returns fewer bytes than requested only at the end of the
    /// file.
    ///
    /// # Errors
    /// The error of the operating system.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Writes all of `bytes` at `offset`. After an error, any part of them may be written.
    ///
    /// # Errors
    /// The error of the operating system.
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Allocates disk space for the file up to `end`, and makes the file that long. The added bytes
    /// are zeros.
    ///
    /// # Errors
    /// The error of the operating system.
    fn allocate(&self, end: u64) -> io::Result<()>;

    /// Shortens or lengthens the file.
    ///
    /// # Errors
    /// The error of the operating system.
    fn set_len(&self, bytes: u64) -> io::Result<()>;

    /// Makes the content and the length durable. The name needs [`FileSystem::sync_dir`].
    ///
    /// # Errors
    /// The error of the operating system. After an error, it is unknown what is on disk.
    fn sync_data(&self) -> io::Result<()>;
}
