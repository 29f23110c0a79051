//! Reading transactions from the log, to send them to a learner that lacks them (DIFF).

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use zk_proto::Zxid;

use crate::directories::DataDirectories;
use crate::log::flushed_mark;
use crate::log::sequence::{LocatedTxn, MultiLogReader, TxnOrder, TxnSequence, oldest_needed_log};
use crate::names::DataFile;
use crate::snapshot::looks_finished;
use crate::{HistoryError, RecoverError, names};

/// Number of log bytes that are read at once.
const READ_BATCH_BYTES: usize = 1 << 20;

/// The history on disk. Any number of threads can read it while the server appends to the log,
/// rolls it and purges it. All clones refer to the same history.
#[derive(Debug, Clone)]
pub struct HistoryReader {
    dirs: Arc<DataDirectories>,
}

/// The amount of data to send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HistorySize {
    /// Length of all logs that must be read, from their start.
    pub log_bytes: u64,
    /// Length of the newest complete snapshot, if there is one.
    pub snapshot_bytes: Option<u64>,
}

/// How much of the log the leader sends to a learner. If more is needed, it sends a snapshot.
#[derive(Debug, Clone, Copy)]
pub struct LogReadLimits {
    /// Maximal length of the logs to read, as a share of the newest snapshot's length
    /// (`snapshotSizeFactor`). With `None`, the leader always sends a snapshot.
    pub snapshot_size_factor: Option<f64>,
    /// Maximal total length of the transactions.
    pub bytes_max: usize,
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
    /// The record of the requested transaction, if the log contains it.
    requested_record: Option<Bytes>,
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
    /// log after it may be incomplete and is not read. This reads the log from the start of the
    /// file that contains `from`.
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
            requested_record: None,
            flushed,
            is_done: false,
            _log_reader_guard: reading,
        };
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
            newest = newest.max(Some(located.zxid));
            if located.zxid == from {
                txns.requested_record = Some(located.entry.body);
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
        txns.sequence = TxnSequence::new(txns.start, [&snapshots[..], &txns.epoch_ends].concat());
        Ok(txns)
    }

    /// Reads the transactions from `from` to `flushed`. `from` itself is left out if the log does
    /// not contain it.
    ///
    /// Returns `None` if the transactions after `from` are longer than `bytes_max`, or if this
    /// history does not contain `from`.
    ///
    /// # Errors
    /// As for [`txns_after`](Self::txns_after).
    pub fn read_after(
        &self,
        from: Zxid,
        flushed: Zxid,
        bytes_max: usize,
    ) -> Result<Option<Vec<(Zxid, Bytes)>>, HistoryError> {
        let mut reader = self.txns_after(from, flushed)?;
        // The counter of a transaction is never 0. Such a zxid stands for the history with which a
        // leader begins its epoch.
        if reader.start_zxid() != from && from.counter() != 0 {
            return Ok(None);
        }
        let first = reader.requested_record.take();
        let mut txns: Vec<_> = first.map(|record| (from, record)).into_iter().collect();
        let mut bytes = 0;
        loop {
            let batch = reader.next_batch(READ_BATCH_BYTES)?;
            bytes += batch.iter().map(|(_, record)| record.len()).sum::<usize>();
            if batch.is_empty() || bytes > bytes_max {
                return Ok(batch.is_empty().then_some(txns));
            }
            txns.extend(batch);
        }
    }

    /// Reads the transactions that a learner with `from` lacks, up to `flushed`. The first one is
    /// `from` itself, if the log contains it. Returns `None` if the leader must send a snapshot
    /// instead.
    ///
    /// # Errors
    /// As for [`txns_after`](Self::txns_after).
    pub fn read_for_learner(
        &self,
        from: Zxid,
        flushed: Zxid,
        limits: LogReadLimits,
    ) -> Result<Option<Vec<(Zxid, Bytes)>>, HistoryError> {
        let HistorySize {
            log_bytes,
            snapshot_bytes,
        } = self.size_after(from)?;
        let (Some(share), Some(snapshot_bytes)) = (limits.snapshot_size_factor, snapshot_bytes)
        else {
            return Ok(None);
        };
        #[expect(
            clippy::cast_precision_loss,
            reason = "the comparison needs no exact value"
        )]
        if log_bytes as f64 > share * snapshot_bytes as f64 {
            return Ok(None);
        }
        self.read_after(from, flushed, limits.bytes_max)
    }

    /// How much [`txns_after`](Self::txns_after) would read, and how long a snapshot is
    /// (`snapshotSizeFactor`). Space that was allocated ahead does not count.
    ///
    /// # Errors
    /// [`HistoryError`].
    pub fn size_after(&self, from: Zxid) -> Result<HistorySize, HistoryError> {
        let fs = &*self.dirs.fs;
        let mark = flushed_mark::read_mark(fs, &self.dirs.log_dir)?;
        let used = |log: &DataFile| match mark {
            Some(mark) if mark.log == log.zxid => log.bytes.min(mark.offset),
            _ => log.bytes,
        };
        let logs = self.logs_after(from, Zxid(i64::MAX))?;
        let log_bytes = logs.iter().map(used).sum();
        let snapshots = names::list_snapshots(fs, &self.dirs.snap_dir)?;
        let mut snapshot_bytes = None;
        for snapshot in snapshots.iter().rev() {
            if looks_finished(fs, &snapshot.path, snapshot.bytes)? {
                snapshot_bytes = Some(snapshot.bytes);
                break;
            }
        }
        Ok(HistorySize {
            log_bytes,
            snapshot_bytes,
        })
    }

    /// The logs with the transactions after `from`, up to `flushed`.
    fn logs_after(&self, from: Zxid, flushed: Zxid) -> Result<Vec<DataFile>, HistoryError> {
        let mut logs = names::list_logs(&*self.dirs.fs, &self.dirs.log_dir)?;
        logs.retain(|log| log.zxid <= flushed);
        logs.drain(..oldest_needed_log(&*self.dirs.fs, &logs, from.next()));
        Ok(logs)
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
        let located = self
            .reader
            .next(&*self.dirs.fs)
            .map_err(|error| match error {
                RecoverError::Io(error) if error.source.kind() == io::ErrorKind::NotFound => {
                    HistoryError::Purged { path: error.path }
                }
                error => error.into(),
            })?;
        let located = located.filter(|located| located.zxid <= self.flushed);
        self.is_done = located
            .as_ref()
            .is_none_or(|located| located.zxid == self.flushed);
        Ok(located)
    }
}
