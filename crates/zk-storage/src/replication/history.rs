//! Reading transactions from the log, to send them to a learner that lacks them (DIFF).

use std::io;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use zk_proto::quorum::{FromLeader, put_proposal};
use zk_proto::{Reader, Record as _, TxnHeader, Zxid};

use crate::directories::DataDirectories;
use crate::log::flushed_mark;
use crate::log::sequence::{LocatedTxn, MultiLogReader, TxnOrder, TxnSequence, oldest_needed_log};
use crate::names::DataFile;
use crate::{HistoryError, RecoverError, names};

/// Number of log bytes that are read at once.
const READ_BATCH_BYTES: usize = 1 << 20;

/// The history on disk. Any number of threads can read it while the server appends to the log,
/// rolls it and purges it. All clones refer to the same history.
#[derive(Debug, Clone)]
pub struct HistoryReader {
    dirs: Arc<DataDirectories>,
}

/// Transactions that a leader sends to a learner. They belong to the history that was on disk when
/// this value was created.
#[derive(Debug)]
pub struct LogDiff {
    history: HistoryReader,
    history_generation: u64,
    after: Zxid,
    to: Zxid,
}

/// The transactions after a given one, in order and without a gap.
#[derive(Debug)]
pub struct TxnCursor {
    dirs: Arc<DataDirectories>,
    /// The number of the history that is being read.
    history_generation: u64,
    reader: MultiLogReader,
    sequence: TxnSequence,
    /// The last transactions of the newest epochs, from the flushed mark.
    epoch_ends: Vec<Zxid>,
    /// The first transaction to return. It was read to find the start.
    first_txn: Option<LocatedTxn>,
    start: Zxid,
    /// The header of `start`, if the files contain it.
    start_header: Option<TxnHeader>,
    flushed: Zxid,
    is_done: bool,
    /// While this value exists, purged files keep their content.
    _log_reader_guard: Arc<()>,
}

impl HistoryReader {
    pub(crate) fn new(dirs: Arc<DataDirectories>) -> Self {
        Self { dirs }
    }

    /// Finds the transactions after `from`, up to `flushed`.
    ///
    /// `flushed` must be on disk ([`LogWriter::flushed_zxid`](crate::LogWriter::flushed_zxid)). The
    /// log after it may be incomplete and is not read. If another process has written the file that
    /// contains `from`, this reads that file from its start.
    ///
    /// # Errors
    /// [`HistoryError`]. Send a snapshot instead, unless the history was replaced.
    pub fn txns_after(&self, from: Zxid, flushed: Zxid) -> Result<TxnCursor, HistoryError> {
        let history_generation = self.dirs.history_generation();
        let reading = Arc::clone(&self.dirs.log_readers);
        // This excludes a log without flushed transactions, because its first batch may be
        // incomplete.
        let logs = self.logs_after(from, flushed)?;
        let oldest = logs.first().map(|log| log.zxid);
        // List the snapshots after the logs. A purge removes a snapshot before its logs, so the
        // logs of every snapshot in this list were still there.
        let snapshots = names::list_snapshots(&*self.dirs.fs, &self.dirs.snap_dir)?;
        let snapshots: Vec<_> = snapshots.iter().map(|snapshot| snapshot.zxid).collect();
        let (_, milestones) =
            flushed_mark::read_mark_unless_copied(&*self.dirs.fs, &self.dirs.log_dir)?;
        let mut txns = TxnCursor {
            dirs: Arc::clone(&self.dirs),
            history_generation,
            reader: MultiLogReader::new(logs),
            sequence: TxnSequence::new(from, Vec::new()),
            epoch_ends: milestones.epoch_ends,
            first_txn: None,
            start: from,
            start_header: None,
            flushed,
            is_done: false,
            _log_reader_guard: reading,
        };
        let skipped = txns.reader.skip_towards(&self.dirs, from);
        skipped.map_err(|error| to_history_error(error.into()))?;
        let mut newest = snapshots
            .iter()
            .filter(|&&zxid| zxid <= from)
            .max()
            .copied();
        while let Some(located) = txns.next_txn()? {
            if located.zxid > from {
                txns.first_txn = Some(located);
                break;
            }
            if newest <= Some(located.zxid) {
                newest = Some(located.zxid);
                txns.start_header = TxnHeader::decode(&mut Reader::new(&located.entry.body)).ok();
            }
        }
        // A leader proposes its transactions in order. If the next one in this log is the successor
        // of `from`, the learner has everything before it.
        let first = txns.first_txn.as_ref().map(|located| located.zxid);
        txns.start = match newest {
            _ if first == Some(from.next()) => from,
            Some(newest) => newest,
            None => return Err(HistoryError::TooOld { from, oldest }),
        };
        let mut headers = txns.start_header.into_iter().chain(milestones.snapshot_txn);
        txns.start_header = headers.find(|header| header.zxid == txns.start);
        txns.sequence = TxnSequence::new(txns.start, [&snapshots[..], &txns.epoch_ends].concat());
        Ok(txns)
    }

    /// Checks that the log can bring a learner with `from` up to `flushed`. Returns the header of
    /// the [start](TxnCursor::start_zxid), if the files contain it.
    ///
    /// # Errors
    /// As for [`txns_after`](Self::txns_after), and [`HistoryError::TooLong`] if the transactions
    /// after `from` are longer than `bytes_max`.
    pub fn check_diff(
        &self,
        from: Zxid,
        flushed: Zxid,
        bytes_max: u64,
    ) -> Result<Option<TxnHeader>, HistoryError> {
        let mut txns = self.txns_after(from, flushed)?;
        let mut bytes = 0;
        loop {
            let batch = txns.next_batch(READ_BATCH_BYTES)?;
            if batch.is_empty() {
                return Ok(txns.start_header);
            }
            bytes += batch.iter().map(|(_, record)| record.len()).sum::<usize>();
            if bytes as u64 > bytes_max {
                return Err(HistoryError::TooLong { bytes_max });
            }
        }
    }

    /// The transactions after `after`, up to `to`, which must be on disk. This does no I/O.
    #[must_use]
    pub fn diff(&self, after: Zxid, to: Zxid) -> LogDiff {
        LogDiff {
            history: self.clone(),
            history_generation: self.dirs.history_generation(),
            after,
            to,
        }
    }

    /// The logs with `from` and the transactions after it, up to `flushed`.
    fn logs_after(&self, from: Zxid, flushed: Zxid) -> Result<Vec<DataFile>, HistoryError> {
        let mut logs = names::list_logs(&*self.dirs.fs, &self.dirs.log_dir)?;
        logs.retain(|log| log.zxid <= flushed);
        // A learner needs the header of `from`. A zxid with counter 0 is no transaction.
        let first = if from.counter() == 0 {
            from.next()
        } else {
            from
        };
        logs.drain(..oldest_needed_log(&*self.dirs.fs, &logs, first));
        Ok(logs)
    }
}

impl LogDiff {
    /// Passes the transactions to `send_chunk`, each as PROPOSAL and COMMIT. A chunk has complete
    /// packets of about 1 MiB. Stops early if `send_chunk` returns false.
    ///
    /// # Errors
    /// [`HistoryError`]. The chunks that were sent remain valid.
    pub fn send(self, mut send_chunk: impl FnMut(Bytes) -> bool) -> Result<(), HistoryError> {
        let mut txns = self.history.txns_after(self.after, self.to)?;
        // The counter of a transaction is never 0. Such a zxid stands for the history with which a
        // leader begins its epoch.
        if txns.start != self.after && self.after.counter() != 0 {
            let (after, next) = (txns.start, self.after);
            return Err(HistoryError::Gap { after, next });
        }
        loop {
            let batch = txns.next_batch(READ_BATCH_BYTES)?;
            if self.history.dirs.history_generation() != self.history_generation {
                return Err(HistoryError::Replaced);
            }
            let mut packets = BytesMut::new();
            for (zxid, record) in batch {
                put_proposal(&mut packets, zxid, &record);
                FromLeader::Commit { zxid }.encode(&mut packets);
            }
            if packets.is_empty() || !send_chunk(packets.freeze()) {
                return Ok(());
            }
        }
    }
}

impl TxnCursor {
    /// The newest transaction of this history that is not after the requested one.
    ///
    /// If it differs from the requested one, the learner has transactions that this history does
    /// not contain. The learner must remove everything after this transaction.
    #[must_use]
    pub fn start_zxid(&self) -> Zxid {
        self.start
    }

    /// Returns the next transactions, encoded as [`TxnRecord`](zk_proto::TxnRecord). Returns as
    /// many as are needed to reach `bytes_max`, but at least one. At the end, the result is empty.
    /// The records share memory with the surrounding log.
    ///
    /// # Errors
    /// [`HistoryError`]. Transactions from earlier calls remain valid, except after
    /// [`HistoryError::Replaced`].
    pub fn next_batch(&mut self, bytes_max: usize) -> Result<Vec<(Zxid, Bytes)>, HistoryError> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.is_empty() || bytes < bytes_max {
            let located = match self.first_txn.take() {
                Some(located) => located,
                None => match self.next_txn()? {
                    Some(located) => located,
                    None => break,
                },
            };
            let last = self.sequence.last_zxid();
            match self.sequence.push_if_next(located.zxid, &located.entry) {
                // The first transaction of an epoch can follow any zxid. Recovery has not read the
                // logs before its snapshot, so one of them may be lost or cut without notice.
                TxnOrder::Next
                    if located.zxid != last.next() && !self.epoch_ends.contains(&last) =>
                {
                    return Err(HistoryError::UnknownEpochEnd { last });
                }
                TxnOrder::Next => {}
                TxnOrder::Duplicate => continue,
                TxnOrder::Conflict => return Err(self.reader.conflict_error(&located).into()),
                TxnOrder::AfterGap => {
                    return Err(HistoryError::Gap {
                        after: last,
                        next: located.zxid,
                    });
                }
            }
            bytes += located.entry.body.len();
            batch.push((located.zxid, located.entry.body));
        }
        if batch.is_empty() && self.sequence.last_zxid() < self.flushed {
            return Err(HistoryError::Gap {
                after: self.sequence.last_zxid(),
                next: self.flushed,
            });
        }
        Ok(batch)
    }

    /// Reads the next transaction, up to the flushed one.
    fn next_txn(&mut self) -> Result<Option<LocatedTxn>, HistoryError> {
        if self.dirs.history_generation() != self.history_generation {
            return Err(HistoryError::Replaced);
        }
        if self.is_done {
            return Ok(None);
        }
        let located = self.reader.next(&*self.dirs.fs).map_err(to_history_error)?;
        let located = located.filter(|located| located.zxid <= self.flushed);
        self.is_done = located
            .as_ref()
            .is_none_or(|located| located.zxid == self.flushed);
        Ok(located)
    }
}

/// A log that has disappeared since it was listed was purged.
fn to_history_error(error: RecoverError) -> HistoryError {
    match error {
        RecoverError::Io(error) if error.source.kind() == io::ErrorKind::NotFound => {
            HistoryError::Purged { path: error.path }
        }
        error => error.into(),
    }
}
