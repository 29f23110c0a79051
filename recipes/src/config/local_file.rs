//! Reads and replaces a local file that stores a value.
//!
//! A write fills a temporary file and renames it, so a crash leaves a whole value. All calls run on
//! Tokio's blocking threads, because a slow disk must not delay other tasks.
#![expect(clippy::disallowed_methods, reason = "the file outlives the process")]

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;

/// Reads the file. Returns `None` if it does not exist.
pub(super) async fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let path = path.to_owned();
    match run_blocking(move || fs::read(path)).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}

/// Replaces the whole file. After a crash, it contains either the old or the new content.
pub(super) async fn write(path: &Path, data: Bytes) -> io::Result<()> {
    let path = path.to_owned();
    run_blocking(move || FileReplacement::prepare(path, &data)?.commit()).await
}

/// The next content of a file, in a temporary file beside it. Dropping this deletes that file.
#[derive(Debug)]
pub struct FileReplacement {
    path: PathBuf,
    temporary: PathBuf,
}

impl FileReplacement {
    /// Writes the temporary file. It has the extension of the file, and its owner and mode.
    ///
    /// # Errors
    /// If the directory or the file cannot be written.
    pub fn prepare(path: PathBuf, data: &[u8]) -> io::Result<Self> {
        // A symlink stays a symlink. Processes that share the file use different temporary files.
        let path = follow_symlink(path);
        if fs::metadata(&path).is_ok_and(|metadata| !metadata.is_file()) {
            // The rename would replace a device such as /dev/null.
            return Err(io::Error::other("it is not a regular file"));
        }
        let mut name = OsString::from(format!(".{:x}.", rand::random::<u64>()));
        name.push(path.file_name().unwrap_or_default());
        let temporary = path.with_file_name(name);
        if let Some(directory) = path.parent() {
            fs::create_dir_all(directory)?;
        }
        let replacement = Self { path, temporary };
        write_like(&replacement.path, &replacement.temporary, data)?;
        Ok(replacement)
    }

    /// The temporary file.
    #[must_use]
    pub fn temporary(&self) -> &Path {
        &self.temporary
    }

    /// Replaces the file atomically.
    ///
    /// # Errors
    /// If the rename fails.
    pub fn commit(self) -> io::Result<()> {
        fs::rename(&self.temporary, &self.path)
    }
}

impl Drop for FileReplacement {
    fn drop(&mut self) {
        // After a commit, or after a failure that the caller reports, the file may be missing.
        let _removed = fs::remove_file(&self.temporary);
    }
}

/// Adds `.deleted` to the name of the file. Returns the new path, or `None` if there is no file.
/// The content stays, because it may be the last copy after the servers have lost their data.
pub(super) async fn mark_deleted(path: &Path) -> io::Result<Option<PathBuf>> {
    let path = path.to_owned();
    let renamed = run_blocking(move || {
        let path = follow_symlink(path);
        let mut copy = path.clone().into_os_string();
        copy.push(".deleted");
        fs::rename(path, &copy)?;
        Ok(copy.into())
    });
    match renamed.await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        renamed => renamed.map(Some),
    }
}

/// The target of a symlink may be missing after [`mark_deleted`].
fn follow_symlink(path: PathBuf) -> PathBuf {
    let missing_target = || fs::read_link(&path).map(|target| path.with_file_name(target));
    let target = fs::canonicalize(&path).or_else(|_| missing_target());
    target.unwrap_or(path)
}

/// The value may be a secret, so the replacement gets no more readers than the file had.
#[cfg_attr(not(unix), expect(unused_variables, reason = "no modes"))]
fn write_like(path: &Path, temporary: &Path, data: &[u8]) -> io::Result<()> {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.write(true).create_new(true).open(temporary)?;
    #[cfg(unix)]
    if let Ok(old) = fs::metadata(path) {
        use std::os::unix::fs::{MetadataExt, fchown};
        // Only root may keep another owner. With another group, the file stays private.
        let mut ownership = fchown(&file, Some(old.uid()), Some(old.gid()));
        if ownership.is_err() {
            ownership = fchown(&file, None, Some(old.gid()));
        }
        if ownership.is_ok() {
            file.set_permissions(old.permissions())?;
        }
    }
    file.write_all(data)?;
    file.sync_all()
}

async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(io::Error::other)?
}
