//! The files of one server, as an operator copies them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use zk_proto::{ServerId, Zxid};
use zk_startup::{Config, ServerStorageHost};
use zk_storage::memory::{FaultRates, MemoryFileSystem};
use zk_storage::{StoredHistory, WorkerHost as _};

use crate::check::InvariantChecker;
use crate::check::canaries::read_backup;
use crate::file_corruption::{DATA_DIR, VERSION_DIR, file_kind, file_name, zxid_in_name};
use crate::server::{CONFIG_DIR, CONFIG_FILE, RecoveredHistory};

/// The purpose of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FileKind {
    /// `zoo.cfg`.
    Config,
    /// The files that the server writes beside `zoo.cfg`.
    DynamicConfig,
    MyId,
    /// `acceptedEpoch` and `currentEpoch`.
    Epochs,
    ClusterId,
    Logs,
    FlushedMark,
    Snapshots,
    /// Intents, flag files and unfinished files.
    OtherData,
}

impl FileKind {
    pub(super) const CONFIG: &[Self] = &[Self::Config, Self::DynamicConfig];
    pub(super) const DATA: &[Self] = &[
        Self::Epochs,
        Self::ClusterId,
        Self::Logs,
        Self::FlushedMark,
        Self::Snapshots,
        Self::OtherData,
    ];

    pub(super) fn all() -> Vec<Self> {
        [Self::CONFIG, &[Self::MyId], Self::DATA].concat()
    }

    /// `None` for the lock and for quarantined copies, which no start reads.
    fn of(path: &Path) -> Option<Self> {
        let directory = path.parent()?.to_str()?;
        match (directory, file_kind(path)) {
            (CONFIG_DIR, _) if file_name(path) == CONFIG_FILE => Some(Self::Config),
            (CONFIG_DIR, _) => Some(Self::DynamicConfig),
            (DATA_DIR, "myid") => Some(Self::MyId),
            (VERSION_DIR, "lock") => None,
            (VERSION_DIR, "log") => Some(Self::Logs),
            (VERSION_DIR, "snapshot") => Some(Self::Snapshots),
            (DATA_DIR | VERSION_DIR, _) => Some(match file_name(path) {
                "acceptedEpoch" | "currentEpoch" => Self::Epochs,
                "clusterId" => Self::ClusterId,
                "flushed" => Self::FlushedMark,
                _ => Self::OtherData,
            }),
            _ => None,
        }
    }
}

/// How far a server has got, in the order in which an election compares candidates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(super) epoch: u32,
    pub(super) zxid: Zxid,
}

/// The end of the history on the disk of a server that is down.
#[derive(Debug, Clone, Copy)]
pub(super) struct HistoryEnd {
    /// The last transaction in the logs and snapshots. The server may have acknowledged it.
    pub(super) last_zxid: Zxid,
    /// The transaction in the flushed mark, which can be older after a crash (ADR 2).
    pub(super) marked_zxid: Option<Zxid>,
}

impl HistoryEnd {
    /// Returns `None` if the files are no readable history.
    pub(super) fn read(disk: &MemoryFileSystem) -> Option<Self> {
        // A fork keeps the inodes, on which the validity of the mark depends.
        let disk = disk.fork();
        // This drops the data of failed syncs, as `ServerFiles::write_to` does.
        disk.power_cut(|| true);
        disk.set_fault_rates(0, FaultRates::default());
        let dir = Path::new(DATA_DIR);
        let last_zxid = read_backup(&disk, dir)?.zxid();
        let history = StoredHistory::open(Arc::new(disk), dir, dir).ok()?;
        Some(Self {
            last_zxid,
            marked_zxid: history.marked_zxid().ok()?,
        })
    }
}

/// Files with their content.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ServerFiles(BTreeMap<PathBuf, Vec<u8>>);

impl ServerFiles {
    pub(crate) fn read(disk: &MemoryFileSystem) -> Self {
        let mut files = BTreeMap::new();
        for path in disk.paths() {
            if FileKind::of(&path).is_some() {
                let content = disk.content(&path).expect("the file exists");
                files.insert(path, content);
            }
        }
        Self(files)
    }

    /// Makes these files the only ones on `disk`, durably. Equal files stay untouched.
    pub(crate) fn write_to(&self, disk: &MemoryFileSystem) {
        // Otherwise a later power cut could undo the server's changes and keep the operator's.
        disk.power_cut(|| true);
        let before = Self::read(disk);
        for path in before.0.keys().filter(|path| !self.0.contains_key(*path)) {
            disk.lose_file(path);
        }
        for (path, content) in &self.0 {
            if before.0.get(path) != Some(content) {
                disk.put_file(path, content);
            }
        }
    }

    /// The paths of the files of these kinds.
    pub(super) fn paths(&self, kinds: &[FileKind]) -> Vec<PathBuf> {
        let is_selected =
            |path: &&PathBuf| FileKind::of(path).is_some_and(|kind| kinds.contains(&kind));
        self.0.keys().filter(is_selected).cloned().collect()
    }

    pub(super) fn count(&self, kinds: &[FileKind]) -> usize {
        self.paths(kinds).len()
    }

    pub(super) fn has_data_file(&self, name: &str) -> bool {
        self.0.contains_key(&Path::new(VERSION_DIR).join(name))
    }

    /// Whether both have the same content at `path`, or both lack the file.
    pub(super) fn has_same_file(&self, other: &Self, path: &Path) -> bool {
        self.0.get(path) == other.0.get(path)
    }

    pub(super) fn has_same_files(&self, other: &Self, kinds: &[FileKind]) -> bool {
        let paths = [self.paths(kinds), other.paths(kinds)].concat();
        paths.iter().all(|path| self.has_same_file(other, path))
    }

    /// Copies a file from `source`, or removes it if `source` lacks it.
    pub(super) fn copy_from(&mut self, source: &Self, path: &Path) {
        match source.0.get(path) {
            Some(content) => self.0.insert(path.to_owned(), content.clone()),
            None => self.0.remove(path),
        };
    }

    /// The servers that have a line in `zoo.cfg`.
    pub(super) fn configured_servers(&self) -> Vec<ServerId> {
        let config = self.0.get(&Path::new(CONFIG_DIR).join(CONFIG_FILE));
        let text = String::from_utf8_lossy(config.map_or(&[], Vec::as_slice));
        let keys = text.lines().filter_map(|line| line.split('=').next());
        let ids = keys.filter_map(|key| key.strip_prefix("server.")?.parse().ok());
        ids.map(ServerId).collect()
    }

    /// The zxid in the name of the newest log.
    pub(super) fn newest_log(&self) -> Option<Zxid> {
        let logs = self.paths(&[FileKind::Logs]);
        logs.iter().filter_map(|log| zxid_in_name(log)).max()
    }

    /// Whether the logs and snapshots read as a history that no server has had, and nothing proves
    /// that. A digest is a proof only beside an id, which shows that the data is not Apache's.
    pub(super) fn has_hidden_splice(&self, checker: &InvariantChecker) -> bool {
        // The mark of a running server counts only in the file with its recorded id. A new disk can
        // give a copy that id by chance, but two disks with different ids cannot both do so.
        let shifted = MemoryFileSystem::new();
        shifted.put_file(Path::new("/unused"), b"");
        self.has_hidden_splice_on(MemoryFileSystem::new(), checker)
            || self.has_hidden_splice_on(shifted, checker)
    }

    fn has_hidden_splice_on(&self, disk: MemoryFileSystem, checker: &InvariantChecker) -> bool {
        self.write_to(&disk);
        let dir = Path::new(DATA_DIR);
        let mut config = Config::default();
        config.core.extended_types = true;
        let host = ServerStorageHost::<RecoveredHistory>::new(&config, 0);
        let mut sink = host.new_sink();
        let history = StoredHistory::open(Arc::new(disk), dir, dir);
        let read = history.and_then(|history| history.read(Zxid(i64::MAX), &mut sink));
        if read.is_err() {
            return false;
        }
        let recovered = host.finish_recovery(sink);
        let (state, read) = recovered.expect("extended types are enabled");
        let has_proof = state.digest_mismatch_at().is_some() && self.has_data_file("clusterId");
        !checker.was_logged_in_order(&read) && !has_proof
    }

    /// The most that a server can have promised with these files, or can claim with them.
    pub(super) fn position(&self) -> Position {
        let disk = MemoryFileSystem::new();
        self.write_to(&disk);
        let backup = read_backup(&disk, Path::new(DATA_DIR));
        let zxid = backup.map_or(Zxid::ZERO, |backup| backup.zxid());
        let mut epoch = zxid.epoch();
        for path in self.paths(&[FileKind::Epochs]) {
            let content = disk.content(&path).expect("the file exists");
            let number = String::from_utf8_lossy(&content).parse();
            epoch = epoch.max(number.expect("an intact epoch file has a number"));
        }
        Position { epoch, zxid }
    }
}
