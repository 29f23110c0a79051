//! Checks that a restart would find an open file at its path.
//!
//! A process can write to a file that was removed, or whose directory was moved. All calls succeed,
//! but the data is gone after a restart.

use std::io::ErrorKind;
use std::path::Path;

use crate::error::IoContext;
use crate::{File, FileId, FileSystem, IoError, IoOp, OpenMode};

/// Whether `path` leads to the file with this id. `written` was written to that file last, at
/// `offset`.
///
/// Some network file systems sometimes change the id of a file. A different id alone therefore
/// proves nothing. In that case this compares the content at `offset`.
pub(crate) fn is_file_at_path(
    fs: &dyn FileSystem,
    path: &Path,
    id: FileId,
    written: &[u8],
    offset: u64,
) -> Result<bool, IoError> {
    match fs.file_id_at(path).context(IoOp::Exists, path)? {
        None => Ok(false),
        Some(found) if found == id => Ok(true),
        Some(_) => {
            let file = fs.open(path, OpenMode::Read).context(IoOp::Open, path)?;
            let mut found = vec![0; written.len()];
            let read = file.read_at(&mut found, offset).context(IoOp::Read, path)?;
            Ok(read == written.len() && found == written)
        }
    }
}

/// The id of an open file.
pub(crate) fn read_file_id(file: &dyn File, path: &Path) -> Result<FileId, IoError> {
    file.id().context(IoOp::Length, path)
}

/// Whether the error of a check shows that the file is gone.
pub(crate) fn proves_loss(error: &IoError) -> bool {
    matches!(
        error.source.kind(),
        ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::StaleNetworkFileHandle
    )
}
