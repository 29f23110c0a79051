//! Receives the body of a request into a temporary file, within limits of size and time.
#![expect(clippy::disallowed_methods, reason = "an upload has a deadline")]

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::http::StatusCode;
use futures::StreamExt as _;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};
use tracing::warn;
use zk_storage::{FileSystem as _, OpenMode, RealFileSystem, atomic};

use super::AdminError;
use super::snapshot::BYTES_PER_SECOND_MIN;
use crate::metrics::unused_memory_bytes;

const FILE_NAME: &str = "restore.upload";
/// An upload can have one part in this many of the unused memory and of the free disk space. Its
/// tree is larger than the file, and the server continues to serve and to log.
const RESOURCE_DIVISOR: u64 = 4;

/// An upload in `dataDir`. Dropping this value removes the file.
#[derive(Debug)]
pub(super) struct UploadFile {
    pub(super) path: PathBuf,
}

impl UploadFile {
    /// The length of the largest upload that this machine can take now. This function blocks.
    pub(super) fn bytes_max(dir: &Path) -> Result<u64, AdminError> {
        let disk = rustix::fs::statvfs(dir).map_err(disk_refusal)?;
        let disk_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
        Ok(disk_bytes.min(unused_memory_bytes().unwrap_or(u64::MAX)) / RESOURCE_DIVISOR)
    }

    /// Writes `body` into `dir`. The client may fall behind the minimum rate by `idle_timeout`.
    /// This function blocks.
    pub(super) fn receive(
        body: Body,
        dir: &Path,
        bytes_max: u64,
        idle_timeout: Duration,
    ) -> Result<Self, AdminError> {
        check_length(body.size_hint().lower(), bytes_max)?;
        let upload = Self {
            path: dir.join(FILE_NAME),
        };
        let file = RealFileSystem
            .open(&upload.path, OpenMode::CreateNew)
            .map_err(disk_refusal)?;
        let (mut chunks, mut offset) = (body.into_data_stream(), 0);
        let start = Instant::now();
        loop {
            let due = start + Duration::from_secs(offset / BYTES_PER_SECOND_MIN);
            let next = timeout_at(due.min(Instant::now()) + idle_timeout, chunks.next());
            let chunk = match Handle::current().block_on(next) {
                Ok(None) => return Ok(upload),
                Ok(Some(Ok(chunk))) => chunk,
                Ok(Some(Err(error))) => {
                    let text = format!("the upload is incomplete: {error}");
                    return Err(AdminError::new(StatusCode::BAD_REQUEST, text));
                }
                Err(_) => {
                    let text = "the upload is too slow: copy the file to the server first";
                    return Err(AdminError::new(StatusCode::REQUEST_TIMEOUT, text));
                }
            };
            check_length(offset + chunk.len() as u64, bytes_max)?;
            file.write_all_at(&chunk, offset).map_err(disk_refusal)?;
            offset += chunk.len() as u64;
        }
    }

    /// Removes the file of an upload that a crash has interrupted.
    pub(super) fn remove_stale(dir: &Path) {
        drop(Self {
            path: dir.join(FILE_NAME),
        });
    }
}

impl Drop for UploadFile {
    fn drop(&mut self) {
        if let Err(error) = atomic::remove_if_exists(&RealFileSystem, &self.path) {
            warn!(%error, "cannot remove an uploaded snapshot; remove the file by hand");
        }
    }
}

fn check_length(bytes: u64, bytes_max: u64) -> Result<(), AdminError> {
    if bytes <= bytes_max {
        return Ok(());
    }
    let text = format!(
        "the upload exceeds {bytes_max} bytes, the limit for the free memory and disk space: stop \
         the server and use zk restore"
    );
    Err(AdminError::new(StatusCode::PAYLOAD_TOO_LARGE, text))
}

fn disk_refusal(error: impl Display) -> AdminError {
    let text = format!("cannot write {FILE_NAME} in dataDir: {error}");
    AdminError::new(StatusCode::INTERNAL_SERVER_ERROR, text)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::stream;

    use super::*;

    #[tokio::test]
    async fn endless_and_stalled_uploads_are_refused_and_leave_no_file() {
        let chunks = || stream::repeat(Ok::<_, Infallible>("chunk"));
        let stalled = chunks().take(1).chain(stream::pending());
        for (body, status) in [
            (Body::from_stream(chunks()), StatusCode::PAYLOAD_TOO_LARGE),
            (Body::from_stream(stalled), StatusCode::REQUEST_TIMEOUT),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().to_owned();
            let receive = move || UploadFile::receive(body, &path, 100, Duration::ZERO);
            let received = tokio::task::spawn_blocking(receive).await.unwrap();
            assert_eq!(received.unwrap_err().0, status);
            assert_eq!(dir.path().read_dir().unwrap().count(), 0);
        }
    }
}
