//! Reading a log file, and distinguishing a torn tail from corruption.
//!
//! The writer syncs each batch before it writes the next one. A crash can therefore leave only a
//! part of the last batch unreadable. This part, the tear, has a typical shape. A disk writes whole
//! sectors, and the file contained zeros there before. Each sector of the batch therefore contains
//! either the written data or, from the end of the batch before, zeros. If the write was cut short,
//! only zeros follow after some byte.
//!
//! The first unreadable entry is a **tear** if all of these conditions hold. Otherwise it is
//! **corruption**.
//!
//! 1. A part of the entry is lost. Either one of its sectors contains only zeros, from the start of
//!    the entry or of the sector, or the entry ends in zeros or at the end of the file. A flipped
//!    bit causes neither. The first four bytes of every entry are zeros and do not count.
//! 2. The first 44 bytes are valid, unless they are lost. They contain the frame and the header of
//!    a transaction that can come next.
//! 3. The length field is not the only fault. If the checksum matches the bytes up to the next
//!    entry or up to the last written byte, the entry was complete.
//! 4. The entry does not reach beyond the start of the next complete entry, unless its length field
//!    is lost.
//!
//! Complete entries of the same batch can follow a tear, if the disk wrote their sectors. They were
//! not acknowledged, because the server acknowledges nothing of an incomplete batch.
//! [`crate::recovery`] limits how far they may reach. It also uses the flushed mark,
//! which proves what was acknowledged.
//!
//! The shape cannot distinguish these cases from a tear:
//!
//! - an acknowledged entry whose sectors or last bytes turned into zeros, or were cut off with the
//!   file
//! - a flipped bit in an entry whose data contains a whole sector of zeros
//!
//! The mark decides these cases, as far as it reaches.

use std::path::Path;

use bytes::Bytes;
use zk_proto::{
    DecodeError, LOG_HEADER_BYTES, LogEntry, LogHeader, Reader, Record, Zxid, decode_entry,
};

use super::is_successor;
use crate::error::IoContext;
use crate::fs::stream::{ByteStream, INITIAL_CHECKSUM, extend_checksum};
use crate::{FileSystem, IoError, IoOp, SECTOR_BYTES};

const ENTRY_PREFIX_BYTES: usize = 12;
/// Position of the checksum in the frame's first field, whose other half is zero.
const CHECKSUM_OFFSET: std::ops::Range<usize> = 4..8;
/// Every entry starts with this many zeros, because its 32-bit checksum is stored as a long.
const ENTRY_LEADING_ZEROS: usize = 4;
/// Length of a transaction's header, which is at the start of every entry's body.
const TXN_HEADER_BYTES: usize = 32;
const ENTRY_END_BYTE: u8 = b'B';
const ZERO_SCAN_BLOCK_BYTES: usize = 64 << 10;
const SEARCH_BUDGET_BYTES_MIN: usize = 64 << 20;

/// A part of a log.
#[derive(Debug)]
pub(crate) enum ScannedPart {
    /// The file's header.
    Header(LogHeader),
    /// A complete entry whose checksum matches.
    Entry(ScannedEntry),
    /// Unreadable bytes, up to the next complete entry or to the last byte that is not zero.
    Unreadable(UnreadableRange),
    /// The end of the content: only zeros follow.
    End {
        /// Offset of the first zero.
        offset: u64,
        /// Number of zeros.
        zeros: u64,
    },
}

#[derive(Debug)]
pub(crate) struct ScannedEntry {
    pub(crate) offset: u64,
    /// Length of the entry, including its frame.
    pub(crate) bytes: u64,
    pub(crate) body: Bytes,
    /// The checksum, which matches the body.
    pub(crate) checksum: u32,
}

impl ScannedEntry {
    /// Splits the bytes of an entry into frame and body.
    fn new(offset: u64, bytes: &Bytes) -> Self {
        let frame_sum = bytes
            .get(CHECKSUM_OFFSET)
            .and_then(|sum| sum.try_into().ok());
        Self {
            offset,
            bytes: bytes.len() as u64,
            body: bytes.slice(ENTRY_PREFIX_BYTES..bytes.len() - 1),
            checksum: frame_sum.map_or(0, u32::from_be_bytes),
        }
    }

    pub(crate) fn end_offset(&self) -> u64 {
        self.offset + self.bytes
    }

    /// The transaction's zxid, if the body is long enough to contain one.
    pub(crate) fn zxid(&self) -> Option<Zxid> {
        zxid_of(&self.body)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct UnreadableRange {
    pub(crate) offset: u64,
    pub(crate) bytes: u64,
    /// The fault in the first unreadable entry.
    pub(crate) reason: &'static str,
    /// Whether an interrupted write explains it. The module documentation lists the conditions.
    pub(crate) is_torn_write: bool,
}

/// Reads one log from start to end.
#[derive(Debug)]
pub(crate) struct LogScanner {
    stream: ByteStream,
    state: ScanState,
    expected_zxid: ExpectedZxid,
}

#[derive(Debug)]
enum ScanState {
    Header,
    Entry,
    /// The rest of the file, without the zeros at its end.
    Rest {
        bytes: Bytes,
        offset: u64,
    },
    Finished,
}

/// Which transactions can come next.
#[derive(Debug, Clone, Copy)]
enum ExpectedZxid {
    Any,
    Exactly(Zxid),
    After(Zxid),
}

impl ExpectedZxid {
    fn allows(self, zxid: Zxid) -> bool {
        match self {
            Self::Any => true,
            Self::Exactly(first) => zxid == first,
            Self::After(last) => is_successor(last, zxid),
        }
    }
}

fn zxid_of(body: &[u8]) -> Option<Zxid> {
    let (_, rest) = body.split_at_checked(12)?;
    rest.first_chunk()
        .map(|zxid| Zxid(i64::from_be_bytes(*zxid)))
}

impl LogScanner {
    /// Opens a log. `first` is the zxid in its name.
    pub(crate) fn open(
        fs: &dyn FileSystem,
        path: &Path,
        first: Option<Zxid>,
    ) -> Result<Self, IoError> {
        Ok(Self {
            stream: ByteStream::open_plain(fs, path, 0)?,
            state: ScanState::Header,
            expected_zxid: first.map_or(ExpectedZxid::Any, ExpectedZxid::Exactly),
        })
    }

    /// Opens a log at `offset`, where an entry begins or the content ends.
    pub(crate) fn open_at(fs: &dyn FileSystem, path: &Path, offset: u64) -> Result<Self, IoError> {
        Ok(Self {
            stream: ByteStream::open_plain(fs, path, offset)?,
            state: ScanState::Entry,
            expected_zxid: ExpectedZxid::Any,
        })
    }

    /// Reads the next part. Returns `None` after the end.
    pub(crate) fn next(&mut self) -> Result<Option<ScannedPart>, IoError> {
        let found = match &self.state {
            ScanState::Header => self.scan_header()?,
            ScanState::Entry => self.scan_entry()?,
            ScanState::Rest { .. } => self.scan_rest(),
            ScanState::Finished => return Ok(None),
        };
        match &found {
            ScannedPart::Entry(entry) => {
                self.expected_zxid = entry.zxid().map_or(ExpectedZxid::Any, ExpectedZxid::After);
            }
            ScannedPart::Unreadable(_) => self.expected_zxid = ExpectedZxid::Any,
            ScannedPart::End { .. } => self.state = ScanState::Finished,
            ScannedPart::Header(_) => {}
        }
        Ok(Some(found))
    }

    /// Reads the first part after the header. If the header is unreadable, returns that.
    pub(crate) fn first_part_after_header(&mut self) -> Result<Option<ScannedPart>, IoError> {
        match self.next()? {
            Some(ScannedPart::Header(_)) => self.next(),
            found => Ok(found),
        }
    }

    fn scan_header(&mut self) -> Result<ScannedPart, IoError> {
        self.stream.fill(LOG_HEADER_BYTES)?;
        match LogHeader::decode(&mut Reader::new(self.stream.window())) {
            Ok(header) => {
                self.stream.advance(LOG_HEADER_BYTES);
                self.state = ScanState::Entry;
                Ok(ScannedPart::Header(header))
            }
            Err(error) => {
                let rest = self.read_rest()?;
                let found = self.classify_bad_header(&rest, &error);
                self.resume_after(&found, &rest, 0);
                Ok(found)
            }
        }
    }

    fn scan_entry(&mut self) -> Result<ScannedPart, IoError> {
        let what = loop {
            match decode_entry(self.stream.window()) {
                LogEntry::Complete { consumed, .. } => {
                    let bytes = self.stream.window().slice(..consumed);
                    let entry = ScannedEntry::new(self.stream.offset(), &bytes);
                    self.stream.advance(consumed);
                    return Ok(ScannedPart::Entry(entry));
                }
                LogEntry::Incomplete { needed } => {
                    if needed as u64 > self.stream.remaining_bytes() || !self.stream.fill(needed)? {
                        break "the file ends before the entry does";
                    }
                }
                LogEntry::Empty => break "zeros stand before bytes that are not zero",
                LogEntry::Corrupt { what } => break what,
            }
        };
        let offset = self.stream.offset();
        let rest = self.read_rest()?;
        if let LogEntry::Complete { .. } = decode_entry(&rest) {
            // A running server has written this entry since the stream read its place. The server
            // writes in order, so `rest` has no gap.
            self.state = ScanState::Rest {
                bytes: rest,
                offset,
            };
            return Ok(self.scan_rest());
        }
        let found = self.classify_bad_entry(&rest, offset, what);
        self.resume_after(&found, &rest, offset);
        Ok(found)
    }

    fn scan_rest(&mut self) -> ScannedPart {
        let ScanState::Rest { bytes, offset } =
            std::mem::replace(&mut self.state, ScanState::Finished)
        else {
            unreachable!("called only in state Rest")
        };
        let what = match decode_entry(&bytes) {
            LogEntry::Complete { consumed, .. } => {
                self.state = ScanState::Rest {
                    bytes: bytes.slice(consumed..),
                    offset: offset + consumed as u64,
                };
                return ScannedPart::Entry(ScannedEntry::new(offset, &bytes.slice(..consumed)));
            }
            LogEntry::Incomplete { .. } => "the entry's end is missing",
            LogEntry::Empty => "zeros stand before bytes that are not zero",
            LogEntry::Corrupt { what } => what,
        };
        let found = self.classify_bad_entry(&bytes, offset, what);
        self.resume_after(&found, &bytes, offset);
        found
    }

    /// Continues after unreadable bytes. `rest` starts at `offset` in the file.
    fn resume_after(&mut self, found: &ScannedPart, rest: &Bytes, offset: u64) {
        if let ScannedPart::Unreadable(unreadable) = found {
            let skipped = usize::try_from(unreadable.bytes).unwrap_or(usize::MAX);
            self.state = ScanState::Rest {
                bytes: rest.slice(skipped.min(rest.len())..),
                offset: offset + unreadable.bytes,
            };
        }
    }

    /// Reads from the current position to the last byte that is not zero.
    fn read_rest(&self) -> Result<Bytes, IoError> {
        let start = self.stream.offset();
        let end = self.end_of_content(start)?;
        let length = usize::try_from(end - start).unwrap_or(usize::MAX);
        let mut rest = vec![0; length];
        let read = self
            .stream
            .file()
            .read_at(&mut rest, start)
            .context(IoOp::Read, self.stream.path())?;
        rest.truncate(read);
        Ok(rest.into())
    }

    /// The offset after the last byte that is not zero. It is `start` if only zeros follow.
    fn end_of_content(&self, start: u64) -> Result<u64, IoError> {
        let mut block = vec![0; ZERO_SCAN_BLOCK_BYTES];
        let mut end = self.stream.file_bytes().max(start);
        while end > start {
            let from = end.saturating_sub(ZERO_SCAN_BLOCK_BYTES as u64).max(start);
            let length = usize::try_from(end - from).unwrap_or(ZERO_SCAN_BLOCK_BYTES);
            let content = block.get_mut(..length).unwrap_or_default();
            self.stream
                .file()
                .read_at(content, from)
                .context(IoOp::Read, self.stream.path())?;
            if let Some(last) = last_nonzero_byte(content) {
                return Ok(from + last as u64 + 1);
            }
            end = from;
        }
        Ok(start)
    }

    fn end_of_log_part(&self, offset: u64) -> ScannedPart {
        ScannedPart::End {
            offset,
            zeros: self.stream.file_bytes().saturating_sub(offset),
        }
    }

    fn classify_bad_header(&self, rest: &[u8], error: &DecodeError) -> ScannedPart {
        if rest.is_empty() {
            return self.end_of_log_part(0);
        }
        let header = LogHeader::default().to_bytes();
        let is_cut_short = header.starts_with(rest);
        let (reason, bytes) = match error {
            DecodeError::Truncated { .. } => ("the file ends before its header does", rest.len()),
            _ => (
                "the header is not that of a txn log",
                find_entry(rest).position_or(rest.len()),
            ),
        };
        ScannedPart::Unreadable(UnreadableRange {
            offset: 0,
            bytes: bytes as u64,
            reason,
            is_torn_write: is_cut_short || first_lost_sector(rest, 0, 1).is_some(),
        })
    }

    /// Classifies an unreadable entry at the start of `rest`. The last byte of `rest` is not zero.
    fn classify_bad_entry(&self, rest: &[u8], offset: u64, reason: &'static str) -> ScannedPart {
        if rest.is_empty() {
            return self.end_of_log_part(offset);
        }
        let next = find_entry(rest);
        ScannedPart::Unreadable(UnreadableRange {
            offset,
            bytes: next.position_or(rest.len()) as u64,
            reason,
            is_torn_write: match next {
                EntrySearchResult::FoundAt(next) => self.is_torn_write(rest, offset, Some(next)),
                EntrySearchResult::NotFound => self.is_torn_write(rest, offset, None),
                EntrySearchResult::Aborted => false,
            },
        })
    }

    /// Checks the four conditions in the module documentation. `next` is the position of the next
    /// complete entry in `rest`.
    fn is_torn_write(&self, rest: &[u8], offset: u64, next: Option<usize>) -> bool {
        let mut prefix = [0; ENTRY_PREFIX_BYTES];
        for (to, from) in prefix.iter_mut().zip(rest) {
            *to = *from;
        }
        let [c0, c1, c2, c3, c4, c5, c6, c7, l0, l1, l2, l3] = prefix;
        let checksum = u64::from_be_bytes([c0, c1, c2, c3, c4, c5, c6, c7]);
        let length = i32::from_be_bytes([l0, l1, l2, l3]);
        let extent = ENTRY_PREFIX_BYTES + usize::try_from(length).map_or(0, |length| length + 1);

        let lost = first_lost_sector(rest, offset, extent);
        let is_cut_short = extent > rest.len();
        if lost.is_none() && !is_cut_short {
            return false;
        }
        let is_start_lost = lost.is_some_and(|at| at < ENTRY_PREFIX_BYTES + TXN_HEADER_BYTES);
        if !is_start_lost {
            let zxid = rest.get(ENTRY_PREFIX_BYTES..).and_then(zxid_of);
            if checksum > u64::from(u32::MAX)
                || zxid.is_some_and(|zxid| !self.expected_zxid.allows(zxid))
            {
                return false;
            }
        }
        let is_whole_up_to = |end: usize| {
            rest.get(ENTRY_PREFIX_BYTES..end)
                .and_then(<[u8]>::split_last)
                .is_some_and(|(&last, body)| {
                    last == ENTRY_END_BYTE
                        && u64::from(extend_checksum(INITIAL_CHECKSUM, body)) == checksum
                })
        };
        if is_whole_up_to(rest.len()) || next.is_some_and(is_whole_up_to) {
            return false;
        }
        let is_length_lost = lost.is_some_and(|at| at < ENTRY_PREFIX_BYTES);
        is_length_lost || next.is_none_or(|next| extent <= next)
    }
}

/// Finds the last byte that is not zero. Checks whole sectors first, because allocated space can be
/// long.
fn last_nonzero_byte(bytes: &[u8]) -> Option<usize> {
    let is_written = |line: &[u8]| ![0; SECTOR_BYTES].starts_with(line);
    let line = bytes.chunks(SECTOR_BYTES).rposition(is_written)? * SECTOR_BYTES;
    let last = bytes
        .get(line..)?
        .iter()
        .take(SECTOR_BYTES)
        .rposition(|&byte| byte != 0)?;
    Some(line + last)
}

/// Finds the first lost sector of an entry: one that contains only zeros from the start of the
/// entry on. Returns the position of its first zero.
///
/// `bytes` starts with the entry and is at `offset` in the file. Only zeros follow it. The entry is
/// `extent` bytes long. A sector is skipped if its only part of the entry is the zeros at the start
/// of every entry.
fn first_lost_sector(bytes: &[u8], offset: u64, extent: usize) -> Option<usize> {
    let into_sector = usize::try_from(offset % SECTOR_BYTES as u64).unwrap_or(0);
    let mut at = 0;
    while at < extent {
        let end = at + SECTOR_BYTES - (into_sector + at) % SECTOR_BYTES;
        // After the last byte that is not zero, every sector is lost.
        let Some(rest) = bytes.get(at..) else {
            return Some(at);
        };
        let piece = bytes.get(at..end).unwrap_or(rest);
        if end > ENTRY_LEADING_ZEROS && piece.iter().all(|&byte| byte == 0) {
            return Some(at);
        }
        at = end;
    }
    None
}

/// The position of the next complete entry.
#[derive(Debug, Clone, Copy)]
enum EntrySearchResult {
    FoundAt(usize),
    NotFound,
    /// The search was given up. Too many bytes look like the start of an entry, and no crash causes
    /// that.
    Aborted,
}

impl EntrySearchResult {
    fn position_or(self, end: usize) -> usize {
        match self {
            Self::FoundAt(at) => at,
            Self::NotFound | Self::Aborted => end,
        }
    }
}

/// Finds the next complete entry after the first byte.
fn find_entry(bytes: &[u8]) -> EntrySearchResult {
    let mut budget = 4 * bytes.len() + SEARCH_BUDGET_BYTES_MIN;
    let mut at = 1;
    while let Some(rest) = bytes.get(at..) {
        // At least one of the first twelve bytes of a frame is not zero.
        let Some(zeros) = rest.iter().position(|&byte| byte != 0) else {
            break;
        };
        if zeros >= ENTRY_PREFIX_BYTES {
            at += zeros - (ENTRY_PREFIX_BYTES - 1);
            continue;
        }
        if let Some(entry) = parse_unverified_entry(rest) {
            if is_entry(entry) {
                return EntrySearchResult::FoundAt(at);
            }
            let Some(left) = budget.checked_sub(entry.len()) else {
                return EntrySearchResult::Aborted;
            };
            budget = left;
        }
        at += 1;
    }
    EntrySearchResult::NotFound
}

/// Returns the entry at the start of `bytes` if its frame is valid. Does not verify the checksum.
fn parse_unverified_entry(bytes: &[u8]) -> Option<&[u8]> {
    let (prefix, _) = bytes.split_first_chunk::<ENTRY_PREFIX_BYTES>()?;
    let &[0, 0, 0, 0, _, _, _, _, l0, l1, l2, l3] = prefix else {
        return None;
    };
    let length = usize::try_from(i32::from_be_bytes([l0, l1, l2, l3])).ok()?;
    let entry = bytes.get(..ENTRY_PREFIX_BYTES + length + 1)?;
    (length >= TXN_HEADER_BYTES && entry.last() == Some(&ENTRY_END_BYTE)).then_some(entry)
}

fn is_entry(bytes: &[u8]) -> bool {
    matches!(decode_entry(bytes), LogEntry::Complete { .. })
}
