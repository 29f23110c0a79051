//! Reading several log files as one history.

use zk_proto::Zxid;

use super::scan::{LogScanner, ScannedEntry, ScannedPart};
use super::{decode_record, is_successor};
use crate::directories::DataDirectories;
use crate::names::DataFile;
use crate::recovery::{check_older_log_end, checked_entry_zxid, conflict_error, corrupt_log_error};
use crate::{FileSystem, IoError, RecoverError};

/// The index of the oldest log that a reader of `zxid` and all later transactions needs. `logs` are
/// ordered by name. If every log starts after `zxid`, the reader needs all of them.
///
/// The name of a log does not prove that the log contains this transaction. A power cut can leave
/// Apache's server with a log that has no entry, and the transaction can be in the log before it.
/// A log that cannot be read proves nothing either. The reader gets that error when it reaches it.
pub(crate) fn oldest_needed_log(fs: &dyn FileSystem, logs: &[DataFile], zxid: Zxid) -> usize {
    let is_start = |log: &DataFile| log.zxid <= zxid && matches!(has_entry(fs, log), Ok(true));
    logs.iter().rposition(is_start).unwrap_or(0)
}

/// Whether the first entry of a log is complete.
pub(crate) fn has_entry(fs: &dyn FileSystem, log: &DataFile) -> Result<bool, IoError> {
    let first = LogScanner::open(fs, &log.path, Some(log.zxid))?.first_part_after_header()?;
    Ok(matches!(first, Some(ScannedPart::Entry(_))))
}

/// The time of the first transaction of a log. `None` if it is unreadable.
pub(crate) fn first_txn_time_ms(fs: &dyn FileSystem, log: &DataFile) -> Option<i64> {
    let mut scanner = LogScanner::open(fs, &log.path, Some(log.zxid)).ok()?;
    let ScannedPart::Entry(entry) = scanner.first_part_after_header().ok()?? else {
        return None;
    };
    Some(decode_record(&entry.body).ok()?.header.time_ms)
}

/// Reads the entries of consecutive logs. An older log may end with a torn tail if the next log
/// continues from there. Apache's server leaves such tails.
#[derive(Debug)]
pub(crate) struct MultiLogReader {
    logs: Vec<DataFile>,
    /// Index of the current log.
    log_index: usize,
    scanner: Option<LogScanner>,
    /// The newest transaction read from the current log. Before the first one, it is the zxid
    /// before the one in the log's name.
    last_zxid_in_log: Zxid,
}

/// A transaction and the log that contains it.
#[derive(Debug)]
pub(crate) struct LocatedTxn {
    /// Index of the log.
    pub(crate) log_index: usize,
    pub(crate) zxid: Zxid,
    pub(crate) entry: ScannedEntry,
}

impl MultiLogReader {
    /// Starts at the first log. `logs` are ordered by name.
    pub(crate) fn new(logs: Vec<DataFile>) -> Self {
        Self {
            logs,
            log_index: 0,
            scanner: None,
            last_zxid_in_log: Zxid::ZERO,
        }
    }

    /// Skips the part of the first log before the last known position up to `zxid`. Call this
    /// before the first read.
    pub(crate) fn skip_towards(
        &mut self,
        dirs: &DataDirectories,
        zxid: Zxid,
    ) -> Result<(), IoError> {
        if let Some(log) = self.logs.first()
            && let Some(position) = dirs.log_positions.find(log.zxid, zxid)
        {
            self.scanner = Some(LogScanner::open_at(&*dirs.fs, &log.path, position.offset)?);
            self.last_zxid_in_log = Zxid(position.zxid.0 - 1);
        }
        Ok(())
    }

    pub(crate) fn logs(&self) -> &[DataFile] {
        &self.logs
    }

    /// Index of the current log. At the end, it is the number of logs.
    pub(crate) fn log_index(&self) -> usize {
        self.log_index
    }

    /// Reads the next transaction. Returns `None` at the end of the last log.
    pub(crate) fn next(&mut self, fs: &dyn FileSystem) -> Result<Option<LocatedTxn>, RecoverError> {
        while let Some(log_index) = self.logs.get(self.log_index) {
            let scanner = match &mut self.scanner {
                Some(scanner) => scanner,
                none => {
                    self.last_zxid_in_log = Zxid(log_index.zxid.0.wrapping_sub(1));
                    none.insert(LogScanner::open(fs, &log_index.path, Some(log_index.zxid))?)
                }
            };
            match scanner.next()? {
                Some(ScannedPart::Header(_)) => {}
                Some(ScannedPart::Entry(entry)) => {
                    let zxid = checked_entry_zxid(log_index, &entry)?;
                    self.last_zxid_in_log = zxid;
                    let log_index = self.log_index;
                    return Ok(Some(LocatedTxn {
                        log_index,
                        zxid,
                        entry,
                    }));
                }
                Some(ScannedPart::Unreadable(unreadable)) => {
                    let later = self.logs.iter().skip(self.log_index + 1);
                    let is_continued = check_older_log_end(
                        fs,
                        log_index,
                        later,
                        self.last_zxid_in_log,
                        &unreadable,
                        scanner,
                    )?;
                    if !is_continued {
                        return Err(corrupt_log_error(
                            log_index,
                            unreadable.offset,
                            unreadable.reason.to_owned(),
                        ));
                    }
                    self.advance_to_next_log();
                }
                Some(ScannedPart::End { .. }) | None => self.advance_to_next_log(),
            }
        }
        Ok(None)
    }

    /// The error for a transaction whose zxid belongs to a different transaction in the history.
    pub(crate) fn conflict_error(&self, located: &LocatedTxn) -> RecoverError {
        let log = self
            .logs
            .get(located.log_index)
            .expect("the transaction came from one of these logs");
        conflict_error(log, located.zxid)
    }

    fn advance_to_next_log(&mut self) {
        self.log_index += 1;
        self.scanner = None;
    }
}

/// How a transaction from a log relates to the history that was read before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TxnOrder {
    /// It is the next transaction.
    Next,
    /// It repeats a transaction of the history.
    Duplicate,
    /// The history has a different transaction with this zxid.
    Conflict,
    /// Transactions are missing before it.
    AfterGap,
}

/// Joins the transactions from the logs into one history, and detects gaps and repetitions.
///
/// A log may go back and repeat transactions that it already contains. A learner of Apache's server
/// writes such a log when it synchronizes again. It requests everything after the last transaction
/// that it applied, and it may have logged later ones.
#[derive(Debug)]
pub(crate) struct TxnSequence {
    /// The zxid after which the history starts.
    base_zxid: Zxid,
    /// The transactions of the history.
    runs: Vec<ConsecutiveTxns>,
    /// Zxids that the history reached, as a snapshot or the mark proves. If the logs skip one of
    /// them, earlier transactions may be missing too. A learner of Apache's server has such logs
    /// after it received a snapshot. The zxids alone cannot show this gap if a newer epoch follows.
    reached_zxids: Vec<Zxid>,
}

/// Transactions with consecutive zxids.
#[derive(Debug)]
struct ConsecutiveTxns {
    first: Zxid,
    last: Zxid,
    checksums: Vec<u32>,
}

impl TxnSequence {
    /// Starts a history after `base_zxid`.
    pub(crate) fn new(base_zxid: Zxid, reached_zxids: Vec<Zxid>) -> Self {
        Self {
            base_zxid,
            runs: Vec::new(),
            reached_zxids,
        }
    }

    /// The newest transaction of the history.
    pub(crate) fn last_zxid(&self) -> Zxid {
        self.runs.last().map_or(self.base_zxid, |run| run.last)
    }

    /// Whether `zxid` can come next, without a gap before it.
    pub(crate) fn is_next(&self, zxid: Zxid) -> bool {
        is_successor(self.last_zxid(), zxid) && !self.skips_reached_zxid(zxid)
    }

    /// Adds a transaction if it is the next one.
    pub(crate) fn push_if_next(&mut self, zxid: Zxid, entry: &ScannedEntry) -> TxnOrder {
        if zxid <= self.base_zxid {
            return TxnOrder::Duplicate;
        }
        if zxid <= self.last_zxid() {
            return match self.checksum_of(zxid) {
                Some(sum) if sum == entry.checksum => TxnOrder::Duplicate,
                Some(_) => TxnOrder::Conflict,
                None => TxnOrder::AfterGap,
            };
        }
        if !self.is_next(zxid) {
            return TxnOrder::AfterGap;
        }
        self.push(zxid, entry);
        TxnOrder::Next
    }

    /// Adds a transaction although zxids are missing before it. Refuses if a missing zxid is known
    /// to be a transaction.
    pub(crate) fn push_after_gap(&mut self, zxid: Zxid, entry: &ScannedEntry) -> bool {
        let accepts = zxid > self.last_zxid() && !self.skips_reached_zxid(zxid);
        if accepts {
            self.push(zxid, entry);
        }
        accepts
    }

    fn skips_reached_zxid(&self, zxid: Zxid) -> bool {
        let is_between = |&reached: &Zxid| self.last_zxid() < reached && reached < zxid;
        self.reached_zxids.iter().any(is_between)
    }

    fn push(&mut self, zxid: Zxid, entry: &ScannedEntry) {
        match self.runs.last_mut() {
            Some(run) if zxid == run.last.next() => {
                run.last = zxid;
                run.checksums.push(entry.checksum);
            }
            _ => self.runs.push(ConsecutiveTxns {
                first: zxid,
                last: zxid,
                checksums: vec![entry.checksum],
            }),
        }
    }

    fn checksum_of(&self, zxid: Zxid) -> Option<u32> {
        let mut runs = self.runs.iter();
        let run = runs.find(|run| run.first <= zxid && zxid <= run.last)?;
        let index = usize::try_from(zxid.0 - run.first.0).ok()?;
        run.checksums.get(index).copied()
    }
}
