//! The transaction log. Each file is named `log.HEX` after its first transaction.

pub(crate) mod flushed_mark;
pub(crate) mod mark_slot;
pub(crate) mod milestones;
pub(crate) mod next_log;
pub(crate) mod positions;
mod reader;
pub(crate) mod scan;
pub(crate) mod sequence;
mod writer;

pub use next_log::LogPreparer;
pub(crate) use reader::decode_record;
pub use reader::{TxnLogItem, TxnLogReader};
pub use writer::{LogWriter, SpaceJob};

use zk_proto::Zxid;

/// A batch of several transactions is at most this long. The writer syncs each batch before it
/// writes the next one, so a crash leaves incomplete data only in this many bytes at the end of the
/// log.
pub(crate) const BATCH_BYTES_MAX: u64 = 8 << 20;

/// Whether `next` can come directly after `last`: it is the next zxid, or the first of a newer
/// epoch.
pub(crate) fn is_successor(last: Zxid, next: Zxid) -> bool {
    next == last.next() || (next.epoch() > last.epoch() && next.counter() == 1)
}
