//! Reading one log file for inspection, even if it is corrupt.

use std::path::Path;

use zk_proto::{DecodeError, LogHeader, Reader, Record, TxnRecord};

use super::scan::{LogScanner, ScannedPart};
use crate::{FileSystem, IoError};

/// Reads one log file from start to end and continues after corrupt parts. The last item is
/// [`TxnLogItem::End`] or an error.
#[derive(Debug)]
pub struct TxnLogReader {
    scanner: LogScanner,
    is_done: bool,
}

/// The parts of a log, in the order of offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TxnLogItem {
    /// The file's header.
    Header(LogHeader),
    /// An entry whose checksum matches.
    Txn {
        /// Offset of the entry.
        offset: u64,
        /// Length of the entry, including its frame.
        bytes: u64,
        /// The transaction, or why the content is not one.
        record: Result<TxnRecord, DecodeError>,
    },
    /// Unreadable bytes, up to the next complete entry or to the last byte that is not zero.
    Corruption {
        /// Offset of the first one.
        offset: u64,
        /// Number of bytes.
        bytes: u64,
        /// The fault in the header or in the first unreadable entry.
        what: &'static str,
        /// Whether an interrupted write explains the unreadable bytes.
        is_torn_write: bool,
    },
    /// The end of the content.
    End {
        /// Offset after the last entry.
        offset: u64,
        /// Number of zeros that follow. They are space that was allocated ahead.
        zeros: u64,
    },
}

impl TxnLogReader {
    /// Opens a log.
    ///
    /// # Errors
    /// [`IoError`].
    pub fn open(fs: &dyn FileSystem, path: &Path) -> Result<Self, IoError> {
        Ok(Self {
            scanner: LogScanner::open(fs, path, None)?,
            is_done: false,
        })
    }
}

impl Iterator for TxnLogReader {
    type Item = Result<TxnLogItem, IoError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.is_done {
            return None;
        }
        let item = self.scanner.next().map(|found| found.map(TxnLogItem::from));
        self.is_done = item.is_err();
        item.transpose()
    }
}

impl From<ScannedPart> for TxnLogItem {
    fn from(found: ScannedPart) -> Self {
        match found {
            ScannedPart::Header(header) => Self::Header(header),
            ScannedPart::Entry(entry) => Self::Txn {
                offset: entry.offset,
                bytes: entry.bytes,
                record: decode_record(&entry.body),
            },
            ScannedPart::Unreadable(unreadable) => Self::Corruption {
                offset: unreadable.offset,
                bytes: unreadable.bytes,
                what: unreadable.reason,
                is_torn_write: unreadable.is_torn_write,
            },
            ScannedPart::End { offset, zeros } => Self::End { offset, zeros },
        }
    }
}

/// Decodes the transaction in the body of an entry.
pub(crate) fn decode_record(body: &bytes::Bytes) -> Result<TxnRecord, DecodeError> {
    TxnRecord::decode(&mut Reader::new(body))
}
