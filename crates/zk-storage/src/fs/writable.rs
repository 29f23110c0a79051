//! Replaces a file by a copy, if the server must change it and may not.
//!
//! Such a file belongs to another user, as whom Apache's server has run. Or it has another name,
//! which may be part of a backup.

use std::io;
use std::path::Path;

use crate::error::IoContext;
use crate::{File, FileSystem, IoError, IoOp, OpenMode, atomic, names};

/// Number of bytes that are copied at once.
const COPY_BUFFER_BYTES: usize = 1 << 20;

/// Opens a file for writing. Atomically replaces it by a copy if this server may only read it.
pub(crate) fn open_writable(fs: &dyn FileSystem, path: &Path) -> Result<Box<dyn File>, IoError> {
    match fs.open(path, OpenMode::Write) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            replace_by_copy(fs, path)?;
            fs.open(path, OpenMode::Write).context(IoOp::Open, path)
        }
        file => file.context(IoOp::Open, path),
    }
}

fn replace_by_copy(fs: &dyn FileSystem, path: &Path) -> Result<(), IoError> {
    let original = fs.open(path, OpenMode::Read).context(IoOp::Open, path)?;
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    // No server reads a file with this name as data.
    let partial = path.with_file_name(names::partial_copy_name(&name));
    atomic::remove_if_exists(fs, &partial)?;
    let copy = fs.open(&partial, OpenMode::CreateNew);
    let copy = copy.context(IoOp::Create, &partial)?;
    let (mut buffer, mut copied) = (vec![0; COPY_BUFFER_BYTES], 0);
    loop {
        let read = original.read_at(&mut buffer, copied);
        let read = read.context(IoOp::Read, path)?;
        let Some(bytes) = buffer.get(..read).filter(|bytes| !bytes.is_empty()) else {
            break;
        };
        copy.write_all_at(bytes, copied)
            .context(IoOp::Write, &partial)?;
        copied += read as u64;
    }
    copy.sync_data().context(IoOp::Sync, &partial)?;
    fs.rename(&partial, path).context(IoOp::Rename, &partial)?;
    if let Some(dir) = path.parent() {
        fs.sync_dir(dir).context(IoOp::SyncDir, dir)?;
    }
    tracing::info!(
        "replaced {} by a copy, because it has another name or belongs to another user",
        path.display()
    );
    Ok(())
}
