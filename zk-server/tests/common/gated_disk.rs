//! A disk that hangs until a test releases it.

use std::any::Any;
use std::io;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex};

use tokio::sync::Notify;
use tokio::time::timeout;
use zk_storage::{DirEntry, DiskSpace, File, FileId, FileSystem, OpenMode};

use super::WAIT_MAX;

/// A disk on which certain paths can be written, listed or measured only while a gate is open.
#[derive(Debug)]
pub(crate) struct GatedDisk<D> {
    pub(crate) disk: D,
    /// The beginning of the names of these files or directories.
    gated_prefix: &'static str,
    is_closed: Mutex<bool>,
    gate_opened: Condvar,
    open_blocked: Notify,
}

impl<D: FileSystem> GatedDisk<D> {
    /// Creates a disk whose gate is open.
    pub(crate) fn new(disk: D, gated_prefix: &'static str) -> Arc<Self> {
        Arc::new(Self {
            disk,
            gated_prefix,
            is_closed: Mutex::new(false),
            gate_opened: Condvar::new(),
            open_blocked: Notify::new(),
        })
    }

    pub(crate) fn close_gate(&self) {
        *self.is_closed.lock().unwrap() = true;
    }

    pub(crate) fn open_gate(&self) {
        *self.is_closed.lock().unwrap() = false;
        self.gate_opened.notify_all();
    }

    /// Waits until a file is opened while the gate is closed.
    pub(crate) async fn wait_for_blocked_open(&self) {
        let waits = timeout(WAIT_MAX, self.open_blocked.notified()).await;
        waits.expect("a file is opened in time");
    }

    fn pass_gate(&self, path: &Path) {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if !name.starts_with(self.gated_prefix) {
            return;
        }
        let closed = self.is_closed.lock().unwrap();
        if *closed {
            self.open_blocked.notify_one();
        }
        // The wait is limited, because a failed test does not open the gate.
        let opened = self
            .gate_opened
            .wait_timeout_while(closed, 2 * WAIT_MAX, |closed| *closed);
        drop(opened.unwrap());
    }
}

impl<D: FileSystem> FileSystem for GatedDisk<D> {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        // A purge reads logs. It must not pass for the thread that writes them.
        if !matches!(mode, OpenMode::Read) {
            self.pass_gate(path);
        }
        self.disk.open(path, mode)
    }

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
        self.pass_gate(dir);
        self.disk.list(dir)
    }

    fn list_dirs(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.disk.list_dirs(dir)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.remove_dir(dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn copy_permissions(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.copy_permissions(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.sync_dir(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn Any + Send + Sync>>> {
        self.disk.lock(path)
    }

    fn disk_space(&self, dir: &Path) -> io::Result<DiskSpace> {
        self.pass_gate(dir);
        self.disk.disk_space(dir)
    }

    fn reads_ahead(&self) -> bool {
        self.disk.reads_ahead()
    }
}
