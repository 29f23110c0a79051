//! Replacing a small file atomically.

use std::path::Path;

use crate::error::IoContext;
use crate::{FileSystem, IoError, IoOp, OpenMode, names};

/// Replaces the file `name` in `dir`, atomically and durably. After a crash at any point, the file
/// has either its old content or all of `content`. The temporary name is the one that Apache's
/// server uses (`AtomicFileOutputStream`, 3.9.5). Apache's server does not sync the directory.
///
/// # Errors
/// [`IoError`]. Read the file to find out which content it has.
pub fn replace_file(
    fs: &dyn FileSystem,
    dir: &Path,
    name: &str,
    content: &[u8],
) -> Result<(), IoError> {
    write_and_rename(fs, dir, name, content, None)
}

/// Like [`replace_file`], for a file that other users may need to read. The new file gets the
/// permissions of the file `like`.
///
/// # Errors
/// As for [`replace_file`].
pub fn replace_with_mode_of(
    fs: &dyn FileSystem,
    dir: &Path,
    name: &str,
    content: &[u8],
    like: &Path,
) -> Result<(), IoError> {
    write_and_rename(fs, dir, name, content, Some(like))
}

fn write_and_rename(
    fs: &dyn FileSystem,
    dir: &Path,
    name: &str,
    content: &[u8],
    like: Option<&Path>,
) -> Result<(), IoError> {
    let temporary = dir.join(names::temporary_file_name(name));
    remove_if_exists(fs, &temporary)?;
    let file = fs
        .open(&temporary, OpenMode::CreateNew)
        .context(IoOp::Create, &temporary)?;
    if let Some(like) = like {
        fs.copy_permissions(like, &temporary)
            .context(IoOp::SetMode, &temporary)?;
    }
    file.write_all_at(content, 0)
        .context(IoOp::Write, &temporary)?;
    file.sync_data().context(IoOp::Sync, &temporary)?;
    fs.rename(&temporary, &dir.join(name))
        .context(IoOp::Rename, &temporary)?;
    fs.sync_dir(dir).context(IoOp::SyncDir, dir)
}

/// Reads at most the first `bytes_max` bytes of a file. Returns `None` if the file does not exist.
///
/// # Errors
/// [`IoError`].
pub fn read_if_exists(
    fs: &dyn FileSystem,
    path: &Path,
    bytes_max: usize,
) -> Result<Option<Vec<u8>>, IoError> {
    if !fs.exists(path).context(IoOp::Exists, path)? {
        return Ok(None);
    }
    let file = fs.open(path, OpenMode::Read).context(IoOp::Open, path)?;
    let bytes = file.len().context(IoOp::Length, path)?;
    let mut content = vec![0; usize::try_from(bytes).map_or(bytes_max, |all| all.min(bytes_max))];
    let read = file.read_at(&mut content, 0).context(IoOp::Read, path)?;
    content.truncate(read);
    Ok(Some(content))
}

/// Removes a file if it exists, and returns whether it did. Sync the directory to make this
/// durable.
///
/// # Errors
/// [`IoError`].
pub fn remove_if_exists(fs: &dyn FileSystem, path: &Path) -> Result<bool, IoError> {
    let is_there = fs.exists(path).context(IoOp::Exists, path)?;
    if is_there {
        fs.remove(path).context(IoOp::Remove, path)?;
    }
    Ok(is_there)
}

/// Makes all changes of names in a directory durable.
///
/// # Errors
/// [`IoError`].
pub fn sync_dir(fs: &dyn FileSystem, dir: &Path) -> Result<(), IoError> {
    fs.sync_dir(dir).context(IoOp::SyncDir, dir)
}
