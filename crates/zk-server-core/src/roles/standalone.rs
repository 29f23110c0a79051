//! A standalone server. A transaction is committed as soon as it is on this server's disk.

use zk_proto::Zxid;

use crate::InputTime;
use crate::replica::Replica;
use crate::sequencer::{EncodedTxn, TxnSequencer};
use crate::session::tracker::SessionTracker;

#[derive(Debug)]
pub(crate) struct StandaloneRole {
    pub(crate) sequencer: TxnSequencer,
    /// The newest transaction on the disk. Transactions up to this one are applied in chunks.
    flushed_zxid: Zxid,
}

impl StandaloneRole {
    pub(crate) fn new(replica: &mut Replica, now: InputTime) -> Self {
        let flushed_zxid = replica.tree.last_zxid();
        let tracker = SessionTracker::new(replica.config.tick, now.monotonic);
        Self {
            sequencer: TxnSequencer::new(replica, flushed_zxid, tracker, now),
            flushed_zxid,
        }
    }

    pub(crate) fn on_flushed(&mut self, replica: &mut Replica, zxid: Zxid, now: InputTime) {
        self.flushed_zxid = zxid;
        self.apply_chunk(replica, now);
    }

    /// Applies the next chunk of the transactions on the disk. One sync of the disk may cover
    /// many long transactions, and clients are served between them. Nothing is applied while a
    /// transaction is being prepared in chunks, or while a snapshot lacks memory. Then a later tick
    /// continues.
    fn apply_chunk(&mut self, replica: &mut Replica, now: InputTime) {
        if self.sequencer.has_long_txn() || replica.memory.is_awaiting_snapshot() {
            return;
        }
        self.sequencer
            .commit(replica, self.flushed_zxid, now, |_, _| {});
        replica.snapshot_if_due();
    }

    pub(crate) fn on_tick(&mut self, replica: &mut Replica, now: InputTime) {
        self.sequencer.on_tick(replica, now);
        self.apply_chunk(replica, now);
    }

    /// Sends new transactions to the disk.
    pub(crate) fn log_prepared(&mut self, replica: &mut Replica) {
        for EncodedTxn { zxid, record } in self.sequencer.take_unsent_txns() {
            replica.append_to_log(zxid, record);
        }
    }
}
