//! The disks of the servers.

use alloc::boxed::Box;

use zk_proto::TxnHeader;
use zk_proto::quorum::HistoryTag;

use super::*;
use crate::EpochUpdate;
use crate::history::decode_header;
use crate::history::unapplied_txn::UnappliedTxn;
use crate::tree::{LogReplay, RecoveredState, Tree, TreeOptions};

/// A transaction with its record.
pub(super) type LoggedTxn = (Zxid, Bytes);

/// The data of a server that survives a crash.
#[derive(Debug, Default, Clone)]
pub(super) struct FakeDisk {
    /// The snapshot from a leader with which the history begins: all transactions that led to its
    /// state. The log follows it.
    pub(super) snapshot: Option<Vec<LoggedTxn>>,
    pub(super) log: Vec<LoggedTxn>,
    /// The transactions that are appended but not flushed. They do not survive a crash.
    pub(super) unflushed: Vec<LoggedTxn>,
    /// The log cannot be read after this transaction, until a newer epoch begins.
    pub(super) unreadable_after: Option<Zxid>,
    /// The committed zxid that a start reports. Only tests set it.
    pub(super) committed_zxid: Zxid,
    /// The header that the leader has sent with its last snapshot.
    pub(super) snapshot_txn: Option<TxnHeader>,
    /// The committed transaction that the last snapshot of a leader was known to lack.
    pub(super) lost_zxid: Option<Zxid>,
    /// The tag that belongs to the snapshot that is arriving.
    pub(super) snapshot_tag: Option<HistoryTag>,
    /// The accepted epoch.
    pub(super) accepted_epoch: u32,
    /// The current epoch.
    pub(super) current_epoch: u32,
    /// The cluster id, and whether the data is incomplete.
    pub(super) status: HistoryStatus,
    /// Whether members of an unknown kind count as ours.
    pub(super) presumes_our_members: bool,
    /// The active membership.
    pub(super) config: Option<EnsembleConfig>,
    /// The membership of a reconfig that is not committed yet.
    pub(super) next_config: Option<EnsembleConfig>,
}

impl FakeDisk {
    /// Whether the log contains the transaction.
    pub(super) fn has_txn(&self, zxid: Zxid) -> bool {
        self.log.iter().any(|(logged, _)| *logged == zxid)
    }

    pub(super) fn history(&self) -> Vec<LoggedTxn> {
        let snapshot = self.snapshot.iter().flatten();
        snapshot.chain(&self.log).cloned().collect()
    }

    pub(super) fn recover(&self) -> RecoveredState {
        let mut replay = LogReplay::empty(TreeOptions::default());
        if self.committed_zxid != Zxid::ZERO {
            replay.keep_tail_after(self.committed_zxid, usize::MAX);
        }
        for (zxid, record) in self.history() {
            replay
                .replay(&TxnRecord::decode(&mut Reader::new(&record)).unwrap())
                .unwrap();
            if self.unreadable_after == Some(zxid) {
                replay.mark_possible_gap();
            }
        }
        let mut recovered = replay.finish();
        recovered.committed_zxid = self.committed_zxid.min(recovered.last_zxid);
        if self.log.is_empty() {
            recovered.last_txn = self.snapshot_txn;
        }
        recovered
    }

    /// Checks that a server which logs a reconfig already has the new membership on disk. After
    /// this it may acknowledge the reconfig.
    fn assert_keeps_membership(&self, zxid: Zxid, record: &Bytes) {
        let txn = UnappliedTxn::decode(record.clone()).unwrap();
        if txn.header.op == OpCode::RECONFIG {
            let kept = [&self.config, &self.next_config];
            let newest = kept.into_iter().flatten().map(EnsembleConfig::version);
            assert!(newest.max() >= Some(zxid));
        }
    }
}

impl CoreEnsemble {
    pub(super) fn disk(&self, id: ServerId) -> &FakeDisk {
        &self.servers[&id].disk
    }

    pub(super) fn disk_mut(&mut self, id: ServerId) -> &mut FakeDisk {
        &mut self.servers.get_mut(&id).unwrap().disk
    }

    pub(super) fn append_to_log(&mut self, id: ServerId, zxid: Zxid, record: Bytes) {
        let reconfig_enabled = self.core_config.reconfig_enabled;
        let disk = self.disk_mut(id);
        if reconfig_enabled {
            disk.assert_keeps_membership(zxid, &record);
        }
        disk.unflushed.push((zxid, record));
    }

    /// Flushes the disk of a server. Returns whether there was anything to flush.
    pub(super) fn flush(&mut self, id: ServerId) -> bool {
        if self.faults.hanging_log == Some(id) {
            return false;
        }
        let disk = self.disk_mut(id);
        let Some(&(zxid, _)) = disk.unflushed.last() else {
            return false;
        };
        disk.log.append(&mut disk.unflushed);
        self.handle_input(id, Input::Flushed { zxid });
        true
    }

    /// Flushes the disks of these servers. Returns whether there was anything to flush.
    pub(super) fn flush_all(&mut self, ids: impl IntoIterator<Item = ServerId>) -> bool {
        let mut has_flushed = false;
        for id in ids {
            has_flushed |= self.flush(id);
        }
        has_flushed
    }

    pub(super) fn write_epoch(&mut self, id: ServerId, promise: &EpochUpdate) {
        if self.faults.hanging_disk == Some(id) {
            return;
        }
        match *promise {
            EpochUpdate::Accepted(epoch) => self.disk_mut(id).accepted_epoch = epoch,
            EpochUpdate::Current(epoch) => {
                let disk = self.disk_mut(id);
                (disk.current_epoch, disk.status.is_incomplete) = (epoch, false);
            }
        }
        self.handle_quorum_input(id, QuorumInput::EpochPersisted);
    }

    pub(super) fn truncate_tail(&mut self, id: ServerId, to: Zxid) {
        if !self.faults.hanging_truncations {
            self.disk_mut(id).log.retain(|(zxid, _)| *zxid <= to);
            self.handle_quorum_input(id, QuorumInput::TailTruncated(to));
        }
    }

    pub(super) fn truncate(&mut self, id: ServerId, to: Zxid, tree: Box<Tree>) {
        if self.faults.hanging_truncations {
            return;
        }
        let disk = self.disk_mut(id);
        if disk.snapshot.is_some() && !disk.has_txn(to) {
            self.handle_quorum_input(id, QuorumInput::TruncateRefused(Some(tree)));
            return;
        }
        assert!(disk.has_txn(to), "{to} is in the log");
        disk.log.retain(|(zxid, _)| *zxid <= to);
        let recovered = disk.recover();
        self.handle_quorum_input(id, QuorumInput::Reloaded(recovered.into()));
    }

    /// Replaces the history of a server with a snapshot from its leader.
    pub(super) fn install_snapshot(&mut self, id: ServerId, txns: Vec<LoggedTxn>) {
        let disk = self.disk_mut(id);
        disk.snapshot = Some(txns);
        if let Some(tag) = disk.snapshot_tag.take() {
            disk.status.tag = Some(tag);
        }
        disk.log.clear();
        let recovered = disk.recover();
        self.handle_quorum_input(id, QuorumInput::Reloaded(recovered.into()));
    }

    /// Searches a server's log for the transactions that a learner lacks.
    pub(super) fn read_log(&mut self, id: ServerId, link: QuorumLink, after: Zxid) {
        if self.faults.delays_log_reads {
            self.delayed_log_reads.push((id, link));
            return;
        }
        let txns = self.disk(id).history();
        let common = txns.iter().rfind(|(zxid, _)| *zxid <= after);
        let read = QuorumInput::LogRead {
            link,
            has_diff: !self.faults.purged_logs,
            common: common.and_then(|(_, record)| decode_header(record)),
        };
        self.handle_quorum_input(id, read);
    }

    pub(super) fn send_log(&mut self, id: ServerId, link: QuorumLink, after: Zxid, to: Zxid) {
        let mut packets = BytesMut::new();
        for (zxid, record) in self.disk(id).history() {
            if after < zxid && zxid <= to {
                FromLeader::Proposal { zxid, record }.encode(&mut packets);
                FromLeader::Commit { zxid }.encode(&mut packets);
            }
        }
        self.send_on_link(link, id, LinkData::Packets(packets.freeze()));
    }
}
