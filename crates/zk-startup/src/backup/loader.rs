//! Builds the tree of a backup, and ends the replay at the requested point.

use std::path::Path;

use zk_proto::{Acl, SnapshotNode, SnapshotSession, TxnDigest, TxnRecord, Zxid};
use zk_server_core::tree::{LogReplay, RecoveredState, RecoveryError, TreeLoader, TreeOptions};
use zk_storage::{
    FileSystem, RecoverySink, SinkError, SnapshotPart, SnapshotReadError, SnapshotTrailer,
    StoredHistoryError, read_snapshot,
};

use super::BackupError;

pub(super) struct BackupLoader {
    /// The snapshot must contain no change of a later transaction.
    snapshot_max: Zxid,
    /// The last transaction to replay. `None` replays all logs.
    end: Option<Zxid>,
    loader: TreeLoader,
    /// `None` until a snapshot is complete.
    replay: Option<LogReplay>,
    has_reached_end: bool,
    has_last_digest: bool,
    jumps: Vec<(Zxid, Zxid)>,
    skipped_to: Option<Zxid>,
}

/// The result of a replay.
pub(super) struct LoadedState {
    pub(super) state: RecoveredState,
    /// Whether the last replayed transaction has a digest.
    pub(super) has_last_digest: bool,
    /// The replayed neighbours whose zxids are not consecutive.
    pub(super) jumps: Vec<(Zxid, Zxid)>,
    /// The transaction after the state, if the logs skip the requested end.
    pub(super) skipped_to: Option<Zxid>,
}

/// The end of a backup file.
pub(super) struct FileEnd {
    /// The offset of the last part.
    pub(super) offset: u64,
    pub(super) zxid: Zxid,
    pub(super) trailer: SnapshotTrailer,
}

impl BackupLoader {
    pub(super) fn new(snapshot_max: Zxid, end: Option<Zxid>) -> Self {
        Self {
            snapshot_max,
            end,
            loader: empty_tree_loader(),
            replay: None,
            has_reached_end: false,
            has_last_digest: false,
            jumps: Vec::new(),
            skipped_to: None,
        }
    }

    /// Reads a snapshot with any name. Returns the zxid in its trailer.
    pub(super) fn read_file(
        &mut self,
        fs: &dyn FileSystem,
        path: &Path,
    ) -> Result<Zxid, BackupError> {
        let end = read_parts(fs, path, |part| match part {
            SnapshotPart::Session(session) => self.add_session(session),
            SnapshotPart::Acl(id, acl) => self.add_acl(id, acl),
            SnapshotPart::Node(node) => self.add_node(node),
        })?;
        if end.zxid > self.snapshot_max {
            return Err(BackupError::EndTooEarly);
        }
        let done = self.snapshot_done(end.zxid, end.trailer);
        done.map_err(|source| rejected_file(path, end.offset, source))?;
        Ok(end.zxid)
    }

    /// Returns the state. An error in `replayed` counts only if it came before the requested end.
    pub(super) fn finish(
        self,
        replayed: Result<(), StoredHistoryError>,
    ) -> Result<LoadedState, BackupError> {
        if !self.has_reached_end {
            replayed?;
        }
        let state = self.replay.expect("a snapshot was read").finish();
        if !self.has_reached_end && self.end.is_some() {
            return Err(BackupError::EndTooLate(state.last_zxid));
        }
        Ok(LoadedState {
            state,
            has_last_digest: self.has_last_digest,
            jumps: self.jumps,
            skipped_to: self.skipped_to,
        })
    }
}

impl RecoverySink for BackupLoader {
    fn begin(&mut self) {
        *self = Self::new(self.snapshot_max, self.end);
    }

    fn add_session(&mut self, session: SnapshotSession) -> Result<(), SinkError> {
        self.loader.add_session(session);
        Ok(())
    }

    fn add_acl(&mut self, id: i64, acl: Vec<Acl>) -> Result<(), SinkError> {
        self.loader.add_acl(id, &acl);
        Ok(())
    }

    fn add_node(&mut self, node: SnapshotNode<'_>) -> Result<(), SinkError> {
        Ok(self.loader.add_node(&node)?)
    }

    fn snapshot_done(&mut self, zxid: Zxid, trailer: SnapshotTrailer) -> Result<(), SinkError> {
        if zxid_of(trailer).is_some_and(|newest| newest > self.snapshot_max) {
            return Err(BackupError::EndTooEarly.into());
        }
        let loader = std::mem::replace(&mut self.loader, empty_tree_loader());
        self.replay = Some(loader.finish_snapshot(zxid, trailer.digest)?);
        self.has_reached_end = self.end == Some(zxid);
        Ok(())
    }

    fn replay_txn(&mut self, record: &TxnRecord) -> Result<(), SinkError> {
        let replay = self.replay.as_mut().expect("the logs follow a snapshot");
        let (after, seen) = (replay.last_zxid(), record.header.zxid);
        if self.end.is_some_and(|end| seen > end) {
            self.skipped_to = (!self.has_reached_end).then_some(seen);
            self.has_reached_end = true;
            // The error only ends the replay.
            return Err(RecoveryError::Gap { after, seen }.into());
        }
        replay.replay(record)?;
        if seen > after.next() {
            self.jumps.push((after, seen));
        }
        let digest = record.digest;
        self.has_last_digest = digest.is_some_and(|digest| digest.version == TxnDigest::VERSION);
        self.has_reached_end = self.end == Some(seen);
        Ok(())
    }

    fn detects_missing_txns(&self) -> bool {
        true
    }
}

/// Passes the parts of a snapshot with any name to `visit`, and verifies its checksums.
pub(super) fn read_parts(
    fs: &dyn FileSystem,
    path: &Path,
    mut visit: impl FnMut(SnapshotPart<'_>) -> Result<(), SinkError>,
) -> Result<FileEnd, BackupError> {
    let mut offset = 0;
    let trailer = read_snapshot(fs, path, |part_offset, part| {
        offset = part_offset;
        visit(part)
    });
    let trailer = trailer.map_err(|source| BackupError::File {
        path: path.to_owned(),
        source,
    })?;
    let zxid = zxid_of(trailer).ok_or_else(|| {
        let reason = "the snapshot contains no zxid: restore from its data directory";
        rejected_file(path, offset, reason.into())
    })?;
    Ok(FileEnd {
        offset,
        zxid,
        trailer,
    })
}

pub(super) fn rejected_file(path: &Path, offset: u64, source: SinkError) -> BackupError {
    BackupError::File {
        path: path.to_owned(),
        source: SnapshotReadError::Rejected { offset, source },
    }
}

/// The zxid of the digest comes first, because the digest is valid only there.
fn zxid_of(trailer: SnapshotTrailer) -> Option<Zxid> {
    trailer.digest.map(|(zxid, _)| zxid).or(trailer.last_zxid)
}

fn empty_tree_loader() -> TreeLoader {
    TreeLoader::new(TreeOptions {
        // Otherwise the loader would delete all znodes with a time to live.
        extended_types: true,
        hash_seed: rand::random(),
    })
}
