//! The format of transaction logs (`FileTxnLog`, 3.9.5).
//!
//! ```text
//! log file   = LogHeader entry* zero*
//! LogHeader  = int "ZKLG", int 2, long dbid          16 bytes
//! entry      = long Adler-32 of body, int length, body[length], byte 'B'
//! ```
//!
//! The space for a log is allocated ahead and filled with zeros. An entry of length zero therefore
//! ends the log.

use crate::{DecodeError, Reader, Record, Writer};

/// Length of [`LogHeader`].
pub const LOG_HEADER_BYTES: usize = 16;

const LOG_MAGIC: i32 = i32::from_be_bytes(*b"ZKLG");
const LOG_VERSION: i32 = 2;
const ENTRY_PREFIX_BYTES: usize = 12;
const ENTRY_END_BYTE: u8 = b'B';

/// The header of a log file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogHeader {
    /// The database id, which is always zero.
    pub dbid: i64,
}

impl Record for LogHeader {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        expect_int(reader, "log magic", LOG_MAGIC)?;
        expect_int(reader, "log version", LOG_VERSION)?;
        Ok(Self {
            dbid: reader.i64()?,
        })
    }

    fn encode(&self, out: &mut impl Writer) {
        out.put_int(LOG_MAGIC);
        out.put_int(LOG_VERSION);
        out.put_long(self.dbid);
    }
}

pub(crate) fn expect_int(
    reader: &mut Reader<'_>,
    what: &'static str,
    expected: i32,
) -> Result<(), DecodeError> {
    match reader.i32()? {
        seen if seen == expected => Ok(()),
        seen => Err(DecodeError::BadValue {
            what,
            seen: i64::from(seen),
        }),
    }
}

/// The result of reading one entry of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogEntry<'a> {
    /// A complete entry whose checksum matches.
    Complete {
        /// The encoding of a [`TxnRecord`](crate::TxnRecord).
        body: &'a [u8],
        /// Length of the entry, including its frame.
        consumed: usize,
    },
    /// Zeros at the start: there is no entry here.
    Empty,
    /// The bytes end within the entry. Either the caller must read more of the file, or the entry
    /// is torn.
    Incomplete {
        /// Number of bytes that the entry needs, as far as this is known.
        needed: usize,
    },
    /// An invalid entry: its length is negative, its end byte is missing, or its checksum does not
    /// match. The bytes after it show whether this is a torn tail or corruption.
    Corrupt {
        /// The fault.
        what: &'static str,
    },
}

/// Reads the entry at the start of `bytes`.
#[must_use]
pub fn decode_entry(bytes: &[u8]) -> LogEntry<'_> {
    let Some((prefix, rest)) = bytes.split_first_chunk::<ENTRY_PREFIX_BYTES>() else {
        return LogEntry::Incomplete {
            needed: ENTRY_PREFIX_BYTES,
        };
    };
    let &[c0, c1, c2, c3, c4, c5, c6, c7, l0, l1, l2, l3] = prefix;
    let checksum = u64::from_be_bytes([c0, c1, c2, c3, c4, c5, c6, c7]);
    let length = match usize::try_from(i32::from_be_bytes([l0, l1, l2, l3])) {
        Ok(0) if checksum == 0 => return LogEntry::Empty,
        Ok(0) => {
            return LogEntry::Corrupt {
                what: "length is zero",
            };
        }
        Ok(length) => length,
        Err(_) => {
            return LogEntry::Corrupt {
                what: "length is negative",
            };
        }
    };
    let consumed = ENTRY_PREFIX_BYTES + length + 1;
    let (Some(body), Some(&end)) = (rest.get(..length), rest.get(length)) else {
        return LogEntry::Incomplete { needed: consumed };
    };
    if end != ENTRY_END_BYTE {
        return LogEntry::Corrupt {
            what: "end byte is missing",
        };
    }
    if u64::from(simd_adler32::adler32(&body)) != checksum {
        return LogEntry::Corrupt {
            what: "checksum does not match",
        };
    }
    LogEntry::Complete { body, consumed }
}

/// Appends `body` as an entry.
pub fn encode_entry(body: &[u8], out: &mut impl Writer) {
    out.put_long(i64::from(simd_adler32::adler32(&body)));
    out.put_length(body.len());
    out.put(body);
    out.put_byte(ENTRY_END_BYTE);
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    #[test]
    fn a_shortened_entry_is_incomplete() {
        let mut log = Vec::new();
        encode_entry(b"body", &mut log);
        let whole = LogEntry::Complete {
            body: b"body",
            consumed: log.len(),
        };
        assert_eq!(decode_entry(&log), whole);
        for cut in 0..log.len() {
            assert!(
                matches!(decode_entry(&log[..cut]), LogEntry::Incomplete { .. }),
                "{cut}"
            );
        }
    }

    #[test]
    fn a_flipped_bit_is_detected() {
        let mut log = Vec::new();
        encode_entry(b"body", &mut log);
        for bit in 0..log.len() * 8 {
            let mut corrupt = log.clone();
            corrupt[bit / 8] ^= 1 << (bit % 8);
            assert!(
                !matches!(decode_entry(&corrupt), LogEntry::Complete { .. }),
                "bit {bit}"
            );
        }
    }

    #[test]
    fn preallocated_zeros_end_the_log() {
        assert_eq!(decode_entry(&[0; 64]), LogEntry::Empty);
    }
}
