//! Receiving a snapshot from a leader (SNAP), which replaces the whole history.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use zk_proto::quorum::{HistoryTag, SNAPSHOT_SIGNATURE};
use zk_proto::{Record, TxnHeader, Writer, Zxid};

use super::body::{BodyDecoder, DecodeProgress};
use super::writer::SnapshotFileWriter;
use super::{SnapshotPart, SnapshotReadError, SnapshotTrailer, read_snapshot};
use crate::directories::DataDirectories;
use crate::disk_space::{self, SpaceUser};
use crate::intent::MemberFiles;
use crate::log::flushed_mark::{MarkFile, read_committed_zxid};
use crate::quarantine::{CommittedWrites, QuarantineReason};
use crate::recovery::{record_recovery_files, remove_partial_snapshots};
use crate::{
    InstallError, IoError, QuarantineKind, QuarantinedCopy, RecoverError, RecoveredFrom,
    RecoveredStorage, RecoveryReport, RecoverySink, Storage, intent, names,
};

/// Number of bytes that are collected before they are written.
const WRITE_BUFFER_BYTES: usize = 1 << 20;

/// A snapshot that a leader is sending. It is recovered into memory and written to disk at the same
/// time.
///
/// The history on disk stays complete until [`finish`](Self::finish) replaces it. The state in
/// memory is lost at once: if `finish` does not succeed, [recover](Storage::recover) the history
/// again.
#[derive(Debug)]
pub struct SnapshotInstall {
    dirs: Arc<DataDirectories>,
    zxid: Zxid,
    /// The header of the transaction `zxid`, if the leader has sent it.
    last_txn: Option<TxnHeader>,
    /// The tag of the leader's history, if it replaces the present one.
    tag: Option<HistoryTag>,
    output: SnapshotFileWriter,
    decoder: BodyDecoder,
    part_count: u64,
    /// Complete parts that are not written yet.
    write_buffer: Vec<u8>,
    /// The start of a snapshot part whose rest has not arrived, and the number of bytes needed to
    /// continue.
    unparsed_bytes: BytesMut,
    needed_bytes: usize,
    /// Offset of that part in the received data.
    offset: u64,
    stage: InstallStage,
    committed_writes: CommittedWrites,
    /// Why the old history is quarantined, as far as the server knows so far.
    reason: QuarantineReason,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum InstallStage {
    Body,
    Signature,
    Complete,
}

impl SnapshotInstall {
    pub(crate) fn begin(
        dirs: Arc<DataDirectories>,
        zxid: Zxid,
        into: &mut impl RecoverySink,
    ) -> Result<Self, RecoverError> {
        intent::complete_interrupted_change(&dirs)?;
        remove_partial_snapshots(&dirs)?;
        let partial = dirs.snap_dir.join(names::partial_snapshot_name(zxid));
        let output = SnapshotFileWriter::create(&dirs, &partial, SpaceUser::LeaderSnapshot)?;
        let committed = read_committed_zxid(&*dirs.fs, &dirs.log_dir)?;
        let reason = if zxid < committed {
            lost_txn_reason(zxid, committed)
        } else {
            let text = format!("the leader's snapshot of {zxid} replaced this history");
            QuarantineReason::new(QuarantineKind::Replaced, text)
        };
        into.begin();
        Ok(Self {
            committed_writes: CommittedWrites::read(&dirs, committed),
            reason,
            dirs,
            zxid,
            last_txn: None,
            tag: None,
            output,
            decoder: BodyDecoder::new(),
            part_count: 0,
            write_buffer: Vec::new(),
            unparsed_bytes: BytesMut::new(),
            needed_bytes: 0,
            offset: 0,
            stage: InstallStage::Body,
        })
    }

    /// Stores the header of the snapshot's last transaction together with the snapshot.
    pub(crate) fn set_last_txn(&mut self, header: Option<TxnHeader>) {
        self.last_txn = header.filter(|header| header.zxid == self.zxid);
    }

    /// Makes `tag` take effect together with the snapshot. Without this, the present tag stays.
    pub(crate) fn set_tag(&mut self, tag: HistoryTag) {
        self.tag = Some(tag);
    }

    /// The tag that takes effect together with the snapshot.
    pub(crate) fn tag(&self) -> Option<HistoryTag> {
        self.tag.clone()
    }

    /// Notes why the leader's earlier TRUNC or DIFF failed.
    pub(crate) fn explain(&mut self, reason: QuarantineReason) {
        if self.reason.kind != QuarantineKind::Committed {
            self.reason = reason;
        }
    }

    /// Takes the next bytes from the leader. Returns `None` if the snapshot is incomplete. At its
    /// end, calls [`RecoverySink::snapshot_done`] and returns the bytes after the snapshot. This
    /// can block on the disk.
    ///
    /// # Errors
    /// [`SnapshotReadError`], with the offset in the received data. Call [`abandon`](Self::abandon)
    /// next.
    ///
    /// # Panics
    /// If the snapshot is already complete.
    pub fn feed(
        &mut self,
        bytes: Bytes,
        into: &mut impl RecoverySink,
    ) -> Result<Option<Bytes>, SnapshotReadError> {
        assert_ne!(
            self.stage,
            InstallStage::Complete,
            "the snapshot is complete"
        );
        let window = if self.unparsed_bytes.is_empty() {
            bytes
        } else {
            self.unparsed_bytes.extend_from_slice(&bytes);
            if self.unparsed_bytes.len() < self.needed_bytes {
                return Ok(None);
            }
            self.unparsed_bytes.split().freeze()
        };
        let body = self.decode_body(&window, into)?;
        let mut rest = window.slice(body..);
        if self.stage == InstallStage::Signature && self.check_signature(&rest)? {
            into.snapshot_done(self.zxid, SnapshotTrailer::default())
                .map_err(|source| SnapshotReadError::Rejected {
                    offset: self.offset,
                    source,
                })?;
            self.stage = InstallStage::Complete;
            return Ok(Some(rest.split_off(encoded_signature().len())));
        }
        self.unparsed_bytes.extend_from_slice(&rest);
        Ok(None)
    }

    /// Decodes all complete parts in `window`, and returns their length.
    fn decode_body(
        &mut self,
        window: &Bytes,
        into: &mut impl RecoverySink,
    ) -> Result<usize, SnapshotReadError> {
        if self.stage != InstallStage::Body {
            return Ok(0);
        }
        let parts = &mut self.part_count;
        let (consumed, progress) = self.decoder.decode(window, self.offset, |_, part| {
            *parts += 1;
            match part {
                SnapshotPart::Session(session) => into.add_session(session),
                SnapshotPart::Acl(id, acl) => into.add_acl(id, acl),
                SnapshotPart::Node(node) => {
                    if self.reason.kind != QuarantineKind::Committed
                        && let Some(lost) = self.committed_writes.find_lost_txn(&node, self.zxid)
                    {
                        self.reason = lost_txn_reason(self.zxid, lost);
                    }
                    into.add_node(node)
                }
            }
        })?;
        self.offset += consumed as u64;
        match progress {
            DecodeProgress::NeedsBytes(needed, _) => self.needed_bytes = needed,
            DecodeProgress::Done => {
                self.stage = InstallStage::Signature;
                self.needed_bytes = 0;
            }
        }
        self.write_buffer
            .extend_from_slice(window.get(..consumed).unwrap_or_default());
        if self.write_buffer.len() >= WRITE_BUFFER_BYTES || self.stage == InstallStage::Signature {
            self.output.write_chunk(&self.write_buffer)?;
            self.write_buffer.clear();
        }
        Ok(consumed)
    }

    /// Whether the complete signature has arrived. Returns an error at the first byte that differs.
    fn check_signature(&self, seen: &[u8]) -> Result<bool, SnapshotReadError> {
        let expected = encoded_signature();
        let length = seen.len().min(expected.len());
        if seen.get(..length) != expected.get(..length) {
            return Err(SnapshotReadError::Invalid {
                offset: self.offset,
                what: format!("expected {SNAPSHOT_SIGNATURE:?} after the znodes"),
            });
        }
        Ok(length == expected.len())
    }

    /// Makes the snapshot durable and atomically replaces all logs and snapshots by it. After a
    /// crash, the next [`Storage::recover`] finds the old history or completes the change. The log
    /// continues with the transaction after the snapshot. A quarantined copy keeps the old files.
    ///
    /// The snapshot file has no digest. Apache's leaders apply transactions while they send a
    /// snapshot, so it can contain changes of later transactions. A digest would claim that the
    /// tree is exact, and the next start would report a mismatch at each of these transactions.
    ///
    /// # Errors
    /// [`InstallError`], which is final. The next start finds out whether the history is the old or
    /// the new one.
    ///
    /// # Panics
    /// If the snapshot is incomplete.
    pub fn finish(self) -> Result<RecoveredStorage, InstallError> {
        assert_eq!(
            self.stage,
            InstallStage::Complete,
            "the snapshot is not complete"
        );
        let Self { dirs, zxid, .. } = self;
        let bytes = self.output.finish(self.part_count, zxid, None)?;
        disk_space::make_room_for_installation(&dirs);
        let quarantine = replace_history(&dirs, zxid, self.last_txn, self.tag, &self.reason)?;
        let (mark, _) = MarkFile::open(&*dirs.fs, &dirs.log_dir).map_err(RecoverError::from)?;
        let report = RecoveryReport {
            from: RecoveredFrom::Snapshot {
                path: dirs.snap_dir.join(names::snapshot_name(zxid)),
                zxid,
                bytes,
            },
            snapshot_txn: self.last_txn,
            last_zxid: zxid,
            committed_zxid: mark.milestones.committed_zxid,
            quarantine,
            txns: 0,
            log_bytes: 0,
            skipped_snapshots: Vec::new(),
            torn_tail: None,
        };
        record_recovery_files(&dirs, &report.from, &[], None, zxid);
        Ok(RecoveredStorage::new(dirs, mark, report))
    }

    /// Discards the received data. The history on disk is unchanged and must be recovered.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn abandon(self) -> Result<Storage, IoError> {
        let Self { dirs, output, .. } = self;
        drop(output);
        remove_partial_snapshots(&dirs)?;
        Ok(Storage::from_dirs(dirs))
    }
}

fn lost_txn_reason(snapshot: Zxid, lost: Zxid) -> QuarantineReason {
    let text =
        format!("the leader's snapshot of {snapshot} lacks the committed history up to {lost}");
    QuarantineReason::new(QuarantineKind::Committed, text)
}

fn encoded_signature() -> Vec<u8> {
    let mut signature = Vec::new();
    signature.put_string(SNAPSHOT_SIGNATURE);
    signature
}

/// Replaces all logs and snapshots by the received snapshot, which is on disk under its partial
/// name. Returns the copy with the old files, unless they add nothing to the snapshot.
fn replace_history(
    dirs: &DataDirectories,
    zxid: Zxid,
    last_txn: Option<TxnHeader>,
    tag: Option<HistoryTag>,
    reason: &QuarantineReason,
) -> Result<Option<QuarantinedCopy>, RecoverError> {
    let snapshots = names::list_snapshots(&*dirs.fs, &dirs.snap_dir)?;
    let logs = names::list_logs(&*dirs.fs, &dirs.log_dir)?;
    let store = dirs.quarantine_store();
    // A restored snapshot has no header, and neither has one from Apache's leader. Until the next
    // transaction, the member receives that snapshot again at each election.
    let received = dirs.snap_dir.join(names::partial_snapshot_name(zxid));
    let is_received = |path: &Path| {
        hash_nodes(dirs, path).is_some_and(|old| hash_nodes(dirs, &received) == Some(old))
    };
    let is_redundant = |file: &names::DataFile| {
        file.zxid == Zxid::ZERO || file.zxid == zxid && is_received(&file.path)
    };
    let has_txns = !logs.is_empty() || !snapshots.iter().all(is_redundant);
    let mut member_files = MemberFiles::read(dirs)?;
    member_files.history.tag = tag.or(member_files.history.tag);
    let reason = has_txns.then_some(reason);
    let copy = intent::install_snapshot(dirs, zxid, last_txn, member_files, reason)?;
    if let Some(id) = copy.filter(|id| id.kind == QuarantineKind::Replaced)
        && let Some(base) = dirs.recovery_files.snapshot()
    {
        store.hide_snapshots_after(id, base.zxid)?;
    }
    Ok(copy.map(|id| store.describe(id)).transpose()?)
}

/// A hash of the znodes of a snapshot that ignores their order. `None` if the file is unreadable.
fn hash_nodes(dirs: &DataDirectories, path: &Path) -> Option<u64> {
    let mut sum = 0_u64;
    let read = read_snapshot(&*dirs.fs, path, |_, part| {
        // Each server writes this znode with its own time.
        if let SnapshotPart::Node(node) = part
            && node.path != "/zookeeper/config"
        {
            let mut hasher = DefaultHasher::new();
            (node.path, node.data, node.stat.to_bytes()).hash(&mut hasher);
            sum = sum.wrapping_add(hasher.finish());
        }
        Ok(())
    });
    read.is_ok().then_some(sum)
}
