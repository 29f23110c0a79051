//! The file system of the machine.
#![expect(
    clippy::disallowed_methods,
    reason = "this is where storage touches the disk"
)]

use std::any::Any;
use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Once;
use std::time::UNIX_EPOCH;

use rustix::io::Errno;

use super::{DirEntry, DiskSpace, File, FileId, FileSystem, OpenMode};

/// The files contain data of clients, so other users of the machine must not read them.
const DIR_MODE: u32 = 0o700;
const FILE_MODE: u32 = 0o600;

/// The file system of the machine. Some network and shared file systems cannot sync a directory or
/// lock a file. Storage uses them anyway and logs a warning: see
/// `docs/adr/0013-file-systems-without-sync-or-lock.md`.
#[derive(Debug, Clone, Copy, Default)]
pub struct RealFileSystem;

/// Whether the error means that the file system does not implement the call.
fn is_unsupported_error(error: &io::Error) -> bool {
    let errno = Errno::from_io_error(error);
    errno.is_some_and(|errno| {
        [
            Errno::INVAL,
            Errno::NOSYS,
            Errno::OPNOTSUPP,
            Errno::NOTSUP,
            Errno::NOLCK,
        ]
        .contains(&errno)
    })
}

/// Warns once that directories cannot be synced.
fn warn_dir_sync_unsupported(dir: &Path, error: &io::Error) {
    static WARN_ONCE: Once = Once::new();
    WARN_ONCE.call_once(|| {
        tracing::warn!(
            "the file system of {} cannot sync directories ({error}): when the machine loses \
             power, new files can vanish with acknowledged writes in them; use a local disk",
            dir.display()
        );
    });
}

impl FileSystem for RealFileSystem {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        if path.is_dir() {
            return Ok(());
        }
        if let Some(parent) = path
            .parent()
            .filter(|parent| !parent.as_os_str().is_empty())
        {
            self.create_dir_all(parent)?;
        }
        match fs::DirBuilder::new().mode(DIR_MODE).create(path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => {}
            result => result?,
        }
        self.sync_dir(match path.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => parent,
            _ => Path::new("."),
        })
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        path.try_exists()
    }

    fn file_id_at(&self, path: &Path) -> io::Result<Option<FileId>> {
        match read_id(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            id => id.map(Some),
        }
    }

    fn is_same_dir(&self, first: &Path, second: &Path) -> bool {
        let identify = |path| fs::metadata(path).map(|metadata| (metadata.dev(), metadata.ino()));
        matches!((identify(first), identify(second)), (Ok(a), Ok(b)) if a == b)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let metadata = match fs::metadata(entry.path()) {
                // The file was removed since the directory was read, or it is a broken link.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                result => result?,
            };
            if let (true, Ok(name)) = (metadata.is_file(), entry.file_name().into_string()) {
                entries.push(DirEntry {
                    name,
                    bytes: metadata.len(),
                });
            }
        }
        entries.sort();
        Ok(entries)
    }

    fn list_dirs(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                names.extend(entry.file_name().into_string());
            }
        }
        names.sort();
        Ok(names)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        fs::remove_dir(dir)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        let file = fs::OpenOptions::new()
            .read(true)
            .write(mode != OpenMode::Read)
            .create_new(mode == OpenMode::CreateNew)
            .mode(FILE_MODE)
            .open(path)?;
        // The log writer reads after each write, and each read would update the access time. Some
        // file systems refuse the flag, which costs only this update.
        #[cfg(target_os = "linux")]
        if mode == OpenMode::CreateNew {
            _ = rustix::fs::fcntl_setfl(&file, rustix::fs::OFlags::NOATIME);
        }
        let file = RealFile(file);
        if mode == OpenMode::Write && (path.is_symlink() || file.has_other_name()) {
            let reason = "the file has another name";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, reason));
        }
        Ok(Box::new(file))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn copy_permissions(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::set_permissions(to, fs::metadata(from)?.permissions())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        match fs::File::open(dir)?.sync_all() {
            Err(error) if is_unsupported_error(&error) => {
                warn_dir_sync_unsupported(dir, &error);
                Ok(())
            }
            result => result,
        }
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn Any + Send + Sync>>> {
        let mut options = fs::OpenOptions::new();
        options.read(true).mode(FILE_MODE);
        let file = match options
            .clone()
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)
        {
            // The file belongs to another user. A readable file can still be locked.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => options.open(path)?,
            file => file?,
        };
        match file.try_lock() {
            Ok(()) => Ok(Some(Box::new(file))),
            Err(fs::TryLockError::WouldBlock) => Ok(None),
            Err(fs::TryLockError::Error(error)) if is_unsupported_error(&error) => {
                tracing::warn!(
                    "the file system of {} cannot lock files ({error}): make sure that no other \
                     server uses the directory, as two would destroy its data",
                    path.display()
                );
                Ok(Some(Box::new(file)))
            }
            Err(fs::TryLockError::Error(error)) => Err(error),
        }
    }

    fn disk_space(&self, dir: &Path) -> io::Result<DiskSpace> {
        let volume = rustix::fs::statvfs(dir)?;
        let used_blocks = volume.f_blocks.saturating_sub(volume.f_bfree);
        Ok(DiskSpace {
            device: fs::metadata(dir)?.dev(),
            used_bytes: used_blocks.saturating_mul(volume.f_frsize),
            free_bytes: match volume.f_blocks {
                0 => u64::MAX,
                _ => volume.f_bavail.saturating_mul(volume.f_frsize),
            },
            block_bytes: volume.f_frsize,
        })
    }

    fn reads_ahead(&self) -> bool {
        true
    }
}

/// Reads the id and does not query the modification time. After such a query, Linux 6.13 and later
/// update the inode at the next write. The log writer checks the id after each flush, so each flush
/// would also write the inode.
///
/// The result must equal that of `id_from_metadata`. On Linux, `id_from_metadata` gets the birth
/// time only with glibc.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn read_id(path: &Path) -> io::Result<FileId> {
    use rustix::fs::{AtFlags, CWD, StatxFlags, statx};

    let fields = StatxFlags::INO | StatxFlags::BTIME;
    match statx(CWD, path, AtFlags::empty(), fields) {
        Ok(found) => {
            let has_born = found.stx_mask & StatxFlags::BTIME.bits() != 0;
            let born = found.stx_btime;
            let born_ns = i128::from(born.tv_sec) * 1_000_000_000 + i128::from(born.tv_nsec);
            let born_ns = u64::try_from(born_ns).ok().filter(|_| has_born);
            Ok(FileId {
                inode: found.stx_ino,
                created_ns: born_ns.unwrap_or(0),
            })
        }
        // Old kernels and some container runtimes have no `statx`.
        Err(Errno::NOSYS) => Ok(id_from_metadata(&fs::metadata(path)?)),
        Err(error) => Err(error.into()),
    }
}

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
fn read_id(path: &Path) -> io::Result<FileId> {
    Ok(id_from_metadata(&fs::metadata(path)?))
}

fn id_from_metadata(metadata: &fs::Metadata) -> FileId {
    let born = metadata.created().ok();
    let born = born.and_then(|born| born.duration_since(UNIX_EPOCH).ok());
    FileId {
        inode: metadata.ino(),
        created_ns: born.map_or(0, |born| u64::try_from(born.as_nanos()).unwrap_or(0)),
    }
}

#[derive(Debug)]
struct RealFile(fs::File);

impl File for RealFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn id(&self) -> io::Result<FileId> {
        Ok(id_from_metadata(&self.0.metadata()?))
    }

    fn has_other_name(&self) -> bool {
        // Like `read_id`, this avoids a query of the modification time.
        #[cfg(target_os = "linux")]
        {
            use rustix::fs::{AtFlags, StatxFlags, statx};

            if let Ok(found) = statx(&self.0, c"", AtFlags::EMPTY_PATH, StatxFlags::NLINK) {
                return found.stx_nlink > 1;
            }
        }
        self.0.metadata().is_ok_and(|metadata| metadata.nlink() > 1)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut read = 0;
        while let Some(rest) = buffer.get_mut(read..).filter(|rest| !rest.is_empty()) {
            match self.0.read_at(rest, offset + read as u64) {
                Ok(0) => break,
                Ok(count) => read += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(read)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn allocate(&self, end: u64) -> io::Result<()> {
        // On macOS, each call would allocate `end` more bytes after the end of the file.
        #[cfg(target_os = "linux")]
        match rustix::io::retry_on_intr(|| {
            rustix::fs::fallocate(&self.0, rustix::fs::FallocateFlags::empty(), 0, end)
        }) {
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => {}
            result => return Ok(result?),
        }
        // Without `fallocate`, the file stays sparse, like the padding of Apache's server.
        self.0.set_len(end)
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.0.set_len(bytes)
    }

    fn sync_data(&self) -> io::Result<()> {
        // On macOS, the standard library uses `F_FULLFSYNC`, which also flushes the drive's cache.
        self.0.sync_data()
    }
}
