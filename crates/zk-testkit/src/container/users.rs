//! The file through which a reaper knows whether a shared ensemble has users.
//!
//! Each process that uses the ensemble holds a shared lock on the file, which the system releases
//! however that process ends. It also sets the time of the file, so the reaper notices a user that
//! comes and goes between two checks. The reaper holds the exclusive lock while it removes the
//! ensemble, so no process joins meanwhile.

use std::fs::{self, File, TryLockError};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use std::{env, io, thread};

use super::owner::OwnerId;

/// How long an ensemble waits for the next test process.
const IDLE_TIME: Duration = Duration::from_secs(8);

/// Keeps the reaper from removing an ensemble.
#[derive(Debug)]
pub(super) struct UserLock {
    _file: File,
}

impl UserLock {
    /// Marks an ensemble as shared, before its start.
    pub(super) fn create(owner: OwnerId) -> io::Result<Self> {
        let file = File::create_new(users_path(owner))?;
        file.lock_shared()?;
        Ok(Self { _file: file })
    }

    /// Returns `None` if the reaper has removed the ensemble. If it does so at this moment, the
    /// result may be a lock on an ensemble without containers.
    pub(super) async fn join(owner: OwnerId) -> io::Result<Option<Self>> {
        let Some(file) = open_if_exists(owner)? else {
            return Ok(None);
        };
        wait_for_lock(|| file.try_lock_shared()).await?;
        file.set_modified(SystemTime::now())?;
        Ok(Some(Self { _file: file }))
    }
}

/// Keeps further users out. Dropping it deletes the file.
#[derive(Debug)]
pub(super) struct ReaperLock {
    owner: OwnerId,
    _file: File,
}

impl Drop for ReaperLock {
    fn drop(&mut self) {
        remove_users_file(self.owner);
    }
}

pub(super) fn remove_users_file(owner: OwnerId) {
    // The file is empty and in a temporary directory, so it does no harm if it stays.
    let _stays = fs::remove_file(users_path(owner));
}

/// Blocks until the ensemble has had no user for [`IDLE_TIME`]. Returns `None` at once for an
/// ensemble that is not shared.
pub(super) fn wait_until_idle(owner: OwnerId) -> io::Result<Option<ReaperLock>> {
    let Some(file) = open_if_exists(owner)? else {
        return Ok(None);
    };
    let mut last_use = None;
    loop {
        file.lock()?;
        let modified = file.metadata()?.modified()?;
        if last_use == Some(modified) {
            return Ok(Some(ReaperLock { owner, _file: file }));
        }
        last_use = Some(modified);
        file.unlock()?;
        thread::sleep(IDLE_TIME);
    }
}

/// Takes the lock of a file without blocking the thread.
pub(super) async fn wait_for_lock(
    try_lock: impl Fn() -> Result<(), TryLockError>,
) -> io::Result<()> {
    loop {
        match try_lock() {
            Ok(()) => return Ok(()),
            Err(TryLockError::WouldBlock) => tokio::time::sleep(Duration::from_millis(5)).await,
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
}

fn open_if_exists(owner: OwnerId) -> io::Result<Option<File>> {
    let opened = File::options()
        .read(true)
        .write(true)
        .open(users_path(owner));
    match opened {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    }
}

fn users_path(owner: OwnerId) -> PathBuf {
    env::temp_dir().join(format!("zk-testkit-{owner}.users"))
}
