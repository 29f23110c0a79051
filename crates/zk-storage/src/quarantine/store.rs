//! Listing, creating and removing quarantined copies.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use zk_proto::Zxid;

use super::{CopyId, QuarantineKind, QuarantineReason};
use crate::error::IoContext;
use crate::{FileSystem, IoError, IoOp, atomic, names};

const REASON_FILE: &str = "reason.txt";
const REASON_BYTES_MAX: usize = 4096;

/// The quarantined copies of a server. This takes no lock, so it works while the server runs.
#[derive(Debug, Clone)]
pub struct QuarantineStore {
    fs: Arc<dyn FileSystem>,
    snap_dir: PathBuf,
    log_dir: PathBuf,
}

/// Data that a server no longer uses, and keeps for its operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuarantinedCopy {
    /// A newer copy has a higher number.
    pub number: u32,
    /// Why the copy exists.
    pub kind: QuarantineKind,
    /// The copy's `dataDir`. Its subdirectory `version-2` has the snapshots.
    pub data_dir: PathBuf,
    /// The copy's `dataLogDir`. Its subdirectory `version-2` has the logs.
    pub data_log_dir: PathBuf,
    /// The snapshots and then the logs, oldest first, with their lengths in bytes. Those whose
    /// names end in `~` come last.
    pub files: Vec<(PathBuf, u64)>,
}

impl QuarantinedCopy {
    pub(crate) const fn id(&self) -> CopyId {
        CopyId {
            number: self.number,
            kind: self.kind,
        }
    }

    /// The directories with the copy's snapshots and with its logs.
    pub(crate) fn version_dirs(&self) -> (PathBuf, PathBuf) {
        (
            self.data_dir.join(names::VERSION_DIR),
            self.data_log_dir.join(names::VERSION_DIR),
        )
    }

    /// The length of all snapshots and logs.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|(_, bytes)| bytes).sum()
    }
}

impl QuarantineStore {
    /// The copies of the server with this `dataDir` and `dataLogDir`.
    #[must_use]
    pub fn new(fs: Arc<dyn FileSystem>, data_dir: &Path, data_log_dir: &Path) -> Self {
        let (snap_dir, log_dir) = names::version_dirs(&*fs, data_dir, data_log_dir);
        Self::in_version_dirs(fs, snap_dir, log_dir)
    }

    pub(crate) fn in_version_dirs(
        fs: Arc<dyn FileSystem>,
        snap_dir: PathBuf,
        log_dir: PathBuf,
    ) -> Self {
        Self {
            fs,
            snap_dir,
            log_dir,
        }
    }

    /// The copies that contain a snapshot or a log, oldest first.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn list(&self) -> Result<Vec<QuarantinedCopy>, IoError> {
        let mut copies = self.list_with_empty()?;
        copies.retain(|copy| !copy.files.is_empty());
        Ok(copies)
    }

    /// Whether the server keeps its logs in a `dataLogDir` that this store was not given.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn lacks_log_dir(&self) -> Result<bool, IoError> {
        Ok(self.exists(&self.snap_dir.join(names::SEPARATE_LOGS_FILE))?
            && !self.exists(&self.log_dir.join(names::FLUSHED_MARK_FILE))?
            && self.log_dir == self.snap_dir)
    }

    /// The server's explanation of a copy. `None` if its file is lost.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn read_reason(&self, copy: &QuarantinedCopy) -> Result<Option<String>, IoError> {
        let path = copy.data_dir.join(REASON_FILE);
        let content = atomic::read_if_exists(&*self.fs, &path, REASON_BYTES_MAX)?;
        Ok(content.map(|content| String::from_utf8_lossy(&content).trim_end().to_owned()))
    }

    /// Deletes a copy.
    ///
    /// # Errors
    /// [`IoError`]. A part of the copy may be left.
    pub fn remove(&self, copy: &QuarantinedCopy) -> Result<(), IoError> {
        for root in [&copy.data_log_dir, &copy.data_dir] {
            if self.exists(root)? {
                self.remove_tree(root)?;
            }
        }
        Ok(())
    }

    /// Creates the directories of a copy, unless there are too many of its kind.
    pub(crate) fn create(&self, reason: &QuarantineReason) -> Result<CopyId, IoError> {
        let (kind, copies) = (reason.kind, self.list_with_empty()?);
        let number = copies
            .last()
            .map_or(1, |last| last.number.saturating_add(1));
        let id = CopyId { number, kind };
        let root = id.root_in(&self.snap_dir);
        // A crash can leave a copy that never received its files.
        let (empty, mut older): (Vec<_>, _) = copies.iter().partition(|copy| copy.files.is_empty());
        older.retain(|copy| copy.kind == kind);
        if older.len() >= kind.copies_max() {
            return Err(limit_error(reason)).context(IoOp::CreateDir, &root);
        }
        for copy in empty {
            self.remove(copy)?;
        }
        self.fs
            .create_dir_all(&root)
            .context(IoOp::CreateDir, &root)?;
        let line = format!("{}\n", reason.text);
        atomic::replace_file(&*self.fs, &root, REASON_FILE, line.as_bytes())?;
        log_copy(reason, &root);
        Ok(id)
    }

    /// Adds `~` to the names of the snapshots after `base`, which recovery could not read. A copy
    /// shrinks to its newest snapshot, so that snapshot must be intact.
    pub(crate) fn hide_snapshots_after(&self, id: CopyId, base: Zxid) -> Result<(), IoError> {
        let dir = id.files_in(&self.snap_dir);
        for snapshot in names::list_snapshots(&*self.fs, &dir)? {
            if snapshot.zxid > base {
                let mut hidden = snapshot.path.clone();
                hidden.as_mut_os_string().push(names::HIDDEN_SUFFIX);
                let renamed = self.fs.rename(&snapshot.path, &hidden);
                renamed.context(IoOp::Rename, &snapshot.path)?;
                atomic::sync_dir(&*self.fs, &dir)?;
            }
        }
        Ok(())
    }

    pub(crate) fn describe(&self, id: CopyId) -> Result<QuarantinedCopy, IoError> {
        let (snap_dir, log_dir) = (id.files_in(&self.snap_dir), id.files_in(&self.log_dir));
        let mut files = Vec::new();
        if self.exists(&snap_dir)? {
            files.extend(names::list_snapshots(&*self.fs, &snap_dir)?);
        }
        if self.exists(&log_dir)? {
            files.extend(names::list_logs(&*self.fs, &log_dir)?);
        }
        // The operator may have given the logs their own directory after the copy was made.
        let mut data_log_dir = id.root_in(&self.log_dir);
        if !self.exists(&data_log_dir)? && self.exists(&snap_dir)? {
            files.extend(names::list_logs(&*self.fs, &snap_dir)?);
            data_log_dir = id.root_in(&self.snap_dir);
        }
        for dir in BTreeSet::from([snap_dir, log_dir]) {
            if self.exists(&dir)? {
                files.extend(names::list_hidden_files(&*self.fs, &dir)?);
            }
        }
        Ok(QuarantinedCopy {
            number: id.number,
            kind: id.kind,
            data_dir: id.root_in(&self.snap_dir),
            data_log_dir,
            files: files
                .into_iter()
                .map(|file| (file.path, file.bytes))
                .collect(),
        })
    }

    fn ids(&self) -> Result<BTreeSet<CopyId>, IoError> {
        let mut ids = BTreeSet::new();
        for dir in [&self.snap_dir, &self.log_dir] {
            let names = self.fs.list_dirs(dir).context(IoOp::List, dir)?;
            ids.extend(names.iter().filter_map(|name| CopyId::parse(name)));
        }
        Ok(ids)
    }

    fn list_with_empty(&self) -> Result<Vec<QuarantinedCopy>, IoError> {
        self.ids()?
            .into_iter()
            .map(|id| self.describe(id))
            .collect()
    }

    fn remove_tree(&self, dir: &Path) -> Result<(), IoError> {
        for name in self.fs.list_dirs(dir).context(IoOp::List, dir)? {
            self.remove_tree(&dir.join(name))?;
        }
        for entry in self.fs.list(dir).context(IoOp::List, dir)? {
            let path = dir.join(entry.name);
            self.fs.remove(&path).context(IoOp::Remove, &path)?;
        }
        atomic::sync_dir(&*self.fs, dir)?;
        self.fs.remove_dir(dir).context(IoOp::Remove, dir)
    }

    fn exists(&self, path: &Path) -> Result<bool, IoError> {
        self.fs.exists(path).context(IoOp::Exists, path)
    }
}

fn limit_error(QuarantineReason { kind, text }: &QuarantineReason) -> io::Error {
    io::Error::other(format!(
        "{text}, and there are already {} quarantined copies with committed transactions: examine \
         them with `zk files quarantine list`, remove one, and start the server again",
        kind.copies_max()
    ))
}

fn log_copy(reason: &QuarantineReason, root: &Path) {
    let (kind, reason, path) = (reason.kind, &reason.text, root.display());
    match kind {
        QuarantineKind::Committed => tracing::error!(
            %path, reason,
            "the leader lacks committed transactions; quarantining this server's data: examine \
             the copy with `zk files quarantine`"
        ),
        QuarantineKind::Corrupt => {
            tracing::error!(%path, reason, "quarantining corrupt data: check the disk");
        }
        QuarantineKind::Rescued => tracing::error!(
            %path, reason,
            "saving the data in memory as a quarantined copy: restore it if no other server has it"
        ),
        QuarantineKind::Replaced | QuarantineKind::Truncated | QuarantineKind::Overwritten => {
            tracing::info!(%path, reason, "keeping a quarantined copy");
        }
    }
}
