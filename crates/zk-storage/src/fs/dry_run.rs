//! The machine's file system, without any change.

use std::any::Any;
use std::io;
use std::path::Path;

use rustix::fs::{Access, access};

use super::{DirEntry, DiskSpace, File, FileId, FileSystem, OpenMode, RealFileSystem};

/// Reads the real files. For a change, it only checks the permission, so later reads do not show
/// the change. A missing directory is empty, and every lock is free.
#[derive(Debug, Clone, Copy)]
pub struct DryRunFileSystem;

/// `None` stands for a new file.
#[derive(Debug)]
struct DryRunFile(Option<Box<dyn File>>);

impl FileSystem for DryRunFileSystem {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        check_writable(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        RealFileSystem.exists(path)
    }

    fn file_id_at(&self, path: &Path) -> io::Result<Option<FileId>> {
        RealFileSystem.file_id_at(path)
    }

    fn is_same_dir(&self, first: &Path, second: &Path) -> bool {
        first == second || RealFileSystem.is_same_dir(first, second)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        empty_if_missing(RealFileSystem.list(dir))
    }

    fn list_dirs(&self, dir: &Path) -> io::Result<Vec<String>> {
        empty_if_missing(RealFileSystem.list_dirs(dir))
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        check_writable(dir)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        let file = match mode {
            OpenMode::Read | OpenMode::Write => Some(RealFileSystem.open(path, OpenMode::Read)?),
            OpenMode::CreateNew => check_writable(path).map(|()| None)?,
        };
        Ok(Box::new(DryRunFile(file)))
    }

    fn rename(&self, _: &Path, to: &Path) -> io::Result<()> {
        check_writable(to)
    }

    fn copy_permissions(&self, _: &Path, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        path.symlink_metadata()?;
        check_writable(path)
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn Any + Send + Sync>>> {
        check_writable(path)?;
        Ok(Some(Box::new(())))
    }

    fn disk_space(&self, dir: &Path) -> io::Result<DiskSpace> {
        RealFileSystem.disk_space(nearest_directory(dir))
    }

    fn reads_ahead(&self) -> bool {
        true
    }
}

impl File for DryRunFile {
    fn len(&self) -> io::Result<u64> {
        self.0.as_ref().map_or(Ok(0), |file| file.len())
    }

    fn id(&self) -> io::Result<FileId> {
        let new = FileId {
            inode: 0,
            created_ns: 0,
        };
        self.0.as_ref().map_or(Ok(new), |file| file.id())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0
            .as_ref()
            .map_or(Ok(0), |file| file.read_at(buffer, offset))
    }

    fn write_all_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        Ok(())
    }

    fn allocate(&self, _: u64) -> io::Result<()> {
        Ok(())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }
}

fn check_writable(path: &Path) -> io::Result<()> {
    Ok(access(nearest_directory(path), Access::WRITE_OK)?)
}

fn nearest_directory(path: &Path) -> &Path {
    path.ancestors()
        .find(|path| path.is_dir())
        .unwrap_or(Path::new("."))
}

fn empty_if_missing<T>(list: io::Result<Vec<T>>) -> io::Result<Vec<T>> {
    match list {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        list => list,
    }
}
