//! A disk that skips some calls, as if the server had forgotten them.

use std::any::Any;
use std::io;
use std::path::{Path, PathBuf};

use zk_storage::memory::MemoryFileSystem;
use zk_storage::{DirEntry, DiskSpace, File, FileId, FileSystem, OpenMode};

use crate::injected::InjectedBug;

/// See [`InjectedBug`].
#[derive(Debug)]
pub(super) struct SyncSkippingDisk {
    pub(super) disk: MemoryFileSystem,
    pub(super) injected_bug: InjectedBug,
}

#[derive(Debug)]
struct SyncSkippingFile {
    file: Box<dyn File>,
    path: PathBuf,
    injected_bug: InjectedBug,
}

fn is_snapshot(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str());
    name.is_some_and(|name| name.starts_with("snapshot.") || name.starts_with("partial."))
}

impl FileSystem for SyncSkippingDisk {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir_all(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.disk.exists(path)
    }

    fn file_id_at(&self, path: &Path) -> io::Result<Option<FileId>> {
        self.disk.file_id_at(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.disk.list(dir)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        Ok(Box::new(SyncSkippingFile {
            file: self.disk.open(path, mode)?,
            path: path.to_owned(),
            injected_bug: self.injected_bug,
        }))
    }

    fn list_dirs(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.disk.list_dirs(dir)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.remove_dir(dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let deleted_copies = match self.injected_bug {
            InjectedBug::CorruptFilesDeleted => ".corrupt/",
            InjectedBug::CommittedFilesDeleted => ".committed/",
            InjectedBug::ReplacedFilesDeleted => ".replaced/",
            _ => return self.disk.rename(from, to),
        };
        if to.to_string_lossy().contains(deleted_copies) {
            return self.disk.remove(from);
        }
        self.disk.rename(from, to)
    }

    fn copy_permissions(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.copy_permissions(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        match self.injected_bug {
            InjectedBug::NamesNotSynced => Ok(()),
            _ => self.disk.sync_dir(dir),
        }
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn Any + Send + Sync>>> {
        self.disk.lock(path)
    }

    fn disk_space(&self, dir: &Path) -> io::Result<DiskSpace> {
        self.disk.disk_space(dir)
    }

    fn reads_ahead(&self) -> bool {
        self.disk.reads_ahead()
    }
}

impl File for SyncSkippingFile {
    fn id(&self) -> io::Result<FileId> {
        self.file.id()
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_all_at(bytes, offset)
    }

    fn allocate(&self, end: u64) -> io::Result<()> {
        self.file.allocate(end)
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.file.set_len(bytes)
    }

    fn sync_data(&self) -> io::Result<()> {
        match self.injected_bug {
            InjectedBug::SnapshotNotSynced if is_snapshot(&self.path) => Ok(()),
            InjectedBug::SyncErrorIgnored => {
                _ = self.file.sync_data().is_ok();
                Ok(())
            }
            _ => self.file.sync_data(),
        }
    }
}
