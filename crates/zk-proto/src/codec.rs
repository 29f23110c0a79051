//! The basic encodings (Jute's binary archive), and the trait [`Record`] for all values that
//! consist of them.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

/// Why bytes cannot be decoded as a value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The input ends within a value.
    #[error("{what}: needs {needed} bytes, {left} are left")]
    Truncated {
        /// The value that was being read.
        what: &'static str,
        /// Number of bytes that the value needs.
        needed: usize,
        /// Number of bytes that are left in the input.
        left: usize,
    },
    /// A length is below −1, or null where null is not allowed.
    #[error("{what}: length {seen}, expected 0 or more")]
    BadLength {
        /// The value that was being read.
        what: &'static str,
        /// The length in the input.
        seen: i32,
    },
    /// A string is neither UTF-8 nor CESU-8. Java writes CESU-8 for characters above U+FFFF.
    #[error("string: bytes are neither UTF-8 nor CESU-8")]
    BadString,
    /// A number is not one of the known values.
    #[error("{what}: {seen} is not a known value")]
    BadValue {
        /// The value that was being read.
        what: &'static str,
        /// The number in the input.
        seen: i64,
    },
    /// There are more elements than allowed.
    #[error("{what}: more than {limit} elements")]
    TooMany {
        /// The value that was being read.
        what: &'static str,
        /// The maximal number of elements.
        limit: usize,
    },
    /// A length is above its limit.
    #[error("{what}: {seen} bytes, expected at most {limit}")]
    TooLong {
        /// The value that was being read.
        what: &'static str,
        /// The length in the input.
        seen: usize,
        /// The maximal length.
        limit: usize,
    },
    /// A checksum does not match.
    #[error("{what}: checksum {seen:#x}, computed {computed:#x}")]
    BadChecksum {
        /// The value that was being read.
        what: &'static str,
        /// The checksum in the input.
        seen: u64,
        /// The checksum that was computed.
        computed: u64,
    },
}

/// Reads the values in a frame. Returned buffers share the memory of the frame.
#[derive(Debug, Clone)]
pub struct Reader<'a> {
    frame: &'a Bytes,
    /// The end of the frame that is not read yet.
    unread: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Starts at the first byte of `frame`.
    #[must_use]
    pub fn new(frame: &'a Bytes) -> Self {
        Self {
            frame,
            unread: frame,
        }
    }

    /// Number of bytes that are left.
    #[must_use]
    pub fn remaining(&self) -> usize {
        self.unread.len()
    }

    /// Offset of the next byte in the frame.
    #[must_use]
    pub fn position(&self) -> usize {
        self.frame.len() - self.unread.len()
    }

    /// Returns all bytes that are left, without consuming them.
    #[must_use]
    pub fn rest(&self) -> Bytes {
        self.frame.slice(self.position()..)
    }

    fn take(&mut self, what: &'static str, needed: usize) -> Result<&'a [u8], DecodeError> {
        let left = self.remaining();
        let parts = self.unread.split_at_checked(needed);
        let (bytes, unread) = parts.ok_or(DecodeError::Truncated { what, needed, left })?;
        self.unread = unread;
        Ok(bytes)
    }

    fn array<const N: usize>(&mut self, what: &'static str) -> Result<[u8; N], DecodeError> {
        let mut array = [0; N];
        array.copy_from_slice(self.take(what, N)?);
        Ok(array)
    }

    /// Reads one byte.
    ///
    /// # Errors
    /// [`DecodeError::Truncated`] at the end of the frame. This applies to all methods below.
    pub fn u8(&mut self) -> Result<u8, DecodeError> {
        Ok(u8::from_be_bytes(self.array("byte")?))
    }

    /// Reads a boolean. Every byte except zero means true, as in Java.
    ///
    /// # Errors
    /// [`DecodeError::Truncated`].
    pub fn bool(&mut self) -> Result<bool, DecodeError> {
        Ok(self.u8()? != 0)
    }

    /// Reads an `i32`.
    ///
    /// # Errors
    /// [`DecodeError::Truncated`].
    pub fn i32(&mut self) -> Result<i32, DecodeError> {
        Ok(i32::from_be_bytes(self.array("int")?))
    }

    /// Reads an `i64`.
    ///
    /// # Errors
    /// [`DecodeError::Truncated`].
    pub fn i64(&mut self) -> Result<i64, DecodeError> {
        Ok(i64::from_be_bytes(self.array("long")?))
    }

    fn read_length(&mut self, what: &'static str) -> Result<Option<usize>, DecodeError> {
        match self.i32()? {
            -1 => Ok(None),
            seen => match usize::try_from(seen) {
                Ok(length) => Ok(Some(length)),
                Err(_) => Err(DecodeError::BadLength { what, seen }),
            },
        }
    }

    /// Reads a buffer, which shares the memory of the frame. `None` stands for null.
    ///
    /// # Errors
    /// [`DecodeError::Truncated`], [`DecodeError::BadLength`].
    pub fn buffer(&mut self) -> Result<Option<Bytes>, DecodeError> {
        let Some(length) = self.read_length("buffer")? else {
            return Ok(None);
        };
        let start = self.position();
        self.take("buffer", length)?;
        Ok(Some(self.frame.slice(start..start + length)))
    }

    /// Reads a buffer as a slice. `None` stands for null.
    ///
    /// # Errors
    /// [`DecodeError::Truncated`], [`DecodeError::BadLength`].
    pub fn slice(&mut self) -> Result<Option<&'a [u8]>, DecodeError> {
        match self.read_length("buffer")? {
            None => Ok(None),
            Some(length) => self.take("buffer", length).map(Some),
        }
    }

    /// Reads a string without copying it. Null becomes the empty string. This accepts only UTF-8
    /// and rejects characters that Java encoded as surrogate pairs. Use [`string`](Self::string) to
    /// accept them.
    ///
    /// # Errors
    /// [`DecodeError::Truncated`], [`DecodeError::BadLength`], [`DecodeError::BadString`].
    pub fn str(&mut self) -> Result<&'a str, DecodeError> {
        let Some(length) = self.read_length("string")? else {
            return Ok("");
        };
        let bytes = self.take("string", length)?;
        core::str::from_utf8(bytes).map_err(|_| DecodeError::BadString)
    }

    /// Reads a string. Null becomes the empty string. Characters above U+FFFF can be encoded in
    /// UTF-8 or as two surrogates of three bytes each (CESU-8,
    /// `BinaryOutputArchive.stringToByteBuffer`).
    ///
    /// # Errors
    /// [`DecodeError::Truncated`], [`DecodeError::BadLength`], [`DecodeError::BadString`].
    pub fn string(&mut self) -> Result<String, DecodeError> {
        self.nullable_string().map(Option::unwrap_or_default)
    }

    /// Reads a string and distinguishes null from the empty string.
    ///
    /// # Errors
    /// As [`string`](Self::string).
    pub fn nullable_string(&mut self) -> Result<Option<String>, DecodeError> {
        let Some(length) = self.read_length("string")? else {
            return Ok(None);
        };
        let bytes = self.take("string", length)?;
        match core::str::from_utf8(bytes) {
            Ok(text) => Ok(Some(String::from(text))),
            Err(_) => decode_cesu8(bytes).map(Some).ok_or(DecodeError::BadString),
        }
    }

    /// Reads a vector. Null becomes the empty vector. `element_bytes_min` is the length of the
    /// shortest possible element. It limits the memory that is reserved for a frame.
    ///
    /// # Errors
    /// [`DecodeError`] if the length or an element is invalid.
    pub fn vec<T>(
        &mut self,
        element_bytes_min: usize,
        mut element: impl FnMut(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, DecodeError> {
        let Some(count) = self.read_length("vector")? else {
            return Ok(Vec::new());
        };
        let needed = count.saturating_mul(element_bytes_min);
        if needed > self.remaining() {
            return Err(DecodeError::Truncated {
                what: "vector",
                needed,
                left: self.remaining(),
            });
        }
        let mut elements = Vec::with_capacity(count);
        for _ in 0..count {
            elements.push(element(self)?);
        }
        Ok(elements)
    }

    /// Reads a vector of strings.
    ///
    /// # Errors
    /// As for [`vec`](Self::vec) and [`string`](Self::string).
    pub fn strings(&mut self) -> Result<Vec<String>, DecodeError> {
        self.vec(4, Self::string)
    }
}

/// Decodes UTF-8 in which a character above U+FFFF can also be a surrogate pair of 2 × 3 bytes.
fn decode_cesu8(bytes: &[u8]) -> Option<String> {
    let mut text = String::with_capacity(bytes.len());
    let mut rest = bytes;
    while !rest.is_empty() {
        let valid = match core::str::from_utf8(rest) {
            Ok(all) => all,
            Err(error) => core::str::from_utf8(rest.get(..error.valid_up_to())?).ok()?,
        };
        text.push_str(valid);
        rest = rest.get(valid.len()..)?;
        if let Some(pair) = rest.get(..6) {
            let (high, low) = (
                decode_surrogate(pair.get(..3)?)?,
                decode_surrogate(pair.get(3..)?)?,
            );
            text.push(char::decode_utf16([high, low]).next()?.ok()?);
            rest = rest.get(6..)?;
        } else if !rest.is_empty() {
            return None;
        }
    }
    Some(text)
}

fn decode_surrogate(bytes: &[u8]) -> Option<u16> {
    match bytes {
        [0xed, b @ 0xa0..=0xbf, c @ 0x80..=0xbf] => {
            Some(0xd000 | (u16::from(b & 0x3f) << 6) | u16::from(c & 0x3f))
        }
        _ => None,
    }
}

/// Appends the basic encodings to an output buffer.
pub trait Writer {
    /// Appends raw bytes.
    fn put(&mut self, bytes: &[u8]);

    /// Appends raw bytes. The buffer can share their memory instead of copying them.
    fn put_shared(&mut self, bytes: &Bytes) {
        self.put(bytes);
    }

    /// Appends one byte.
    fn put_byte(&mut self, value: u8) {
        self.put(&[value]);
    }

    /// Appends a boolean as one byte.
    fn put_bool(&mut self, value: bool) {
        self.put_byte(u8::from(value));
    }

    /// Appends an `i32`.
    fn put_int(&mut self, value: i32) {
        self.put(&value.to_be_bytes());
    }

    /// Appends an `i64`.
    fn put_long(&mut self, value: i64) {
        self.put(&value.to_be_bytes());
    }

    /// Appends the length of a string, buffer or vector.
    ///
    /// # Panics
    /// If `length` exceeds `i32::MAX`. Frames are much shorter, so this does not happen to valid
    /// values.
    fn put_length(&mut self, length: usize) {
        self.put_int(i32::try_from(length).expect("values are bounded by a frame"));
    }

    /// Appends a buffer. `None` stands for null.
    fn put_buffer(&mut self, value: Option<&[u8]>) {
        match value {
            None => self.put_int(-1),
            Some(bytes) => {
                self.put_length(bytes.len());
                self.put(bytes);
            }
        }
    }

    /// Appends a buffer and can share its memory. `None` stands for null.
    fn put_shared_buffer(&mut self, value: Option<&Bytes>) {
        match value {
            None => self.put_int(-1),
            Some(bytes) => {
                self.put_length(bytes.len());
                self.put_shared(bytes);
            }
        }
    }

    /// Appends a string as UTF-8.
    fn put_string(&mut self, value: &str) {
        self.put_buffer(Some(value.as_bytes()));
    }

    /// Appends a vector of records.
    fn put_records<R: Record>(&mut self, values: &[R])
    where
        Self: Sized,
    {
        self.put_length(values.len());
        for value in values {
            value.encode(self);
        }
    }

    /// Appends a vector of strings.
    fn put_strings<S: AsRef<str>>(&mut self, values: &[S])
    where
        Self: Sized,
    {
        self.put_length(values.len());
        for value in values {
            self.put_string(value.as_ref());
        }
    }
}

impl Writer for BytesMut {
    #[inline]
    fn put(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

/// Fills the slice from its beginning, and panics if the slice is too short.
impl Writer for &mut [u8] {
    #[inline]
    fn put(&mut self, bytes: &[u8]) {
        let (filled, rest) = core::mem::take(self).split_at_mut(bytes.len());
        filled.copy_from_slice(bytes);
        *self = rest;
    }
}

/// Appends fields that have `BYTES` bytes in all. The buffer checks its capacity only once.
#[inline]
pub(crate) fn put_fixed<const BYTES: usize>(
    out: &mut impl Writer,
    put_fields: impl FnOnce(&mut &mut [u8]),
) {
    let mut bytes = [0; BYTES];
    let mut rest = &mut bytes[..];
    put_fields(&mut rest);
    assert!(rest.is_empty(), "the fields are too short");
    out.put(&bytes);
}

impl Writer for Vec<u8> {
    #[inline]
    fn put(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

/// A value with exactly one encoding: `decode(encode(value)) == value`.
pub trait Record: Sized {
    /// Reads one value. The reader is then after the value.
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are not such a value. The position of the reader is then
    /// undefined.
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError>;

    /// Appends the encoding of the value.
    fn encode(&self, out: &mut impl Writer);

    /// Returns the encoding of the value.
    fn to_bytes(&self) -> Bytes {
        let mut out = BytesMut::new();
        self.encode(&mut out);
        out.freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    #[test]
    fn javas_surrogate_pair_is_decoded_as_one_character() {
        let mut out = Vec::new();
        out.put_buffer(Some(b"a\xed\xa0\xbd\xed\xb8\x80b"));
        let frame = Bytes::from(out);
        assert_eq!(Reader::new(&frame).string().unwrap(), "a\u{1f600}b");
    }

    #[test]
    fn invalid_strings_are_rejected() {
        for bytes in [&b"\xff"[..], b"\xed\xa0\xbd", b"\xed\xa0\xbdabc", b"\xc3"] {
            let mut out = Vec::new();
            out.put_buffer(Some(bytes));
            assert_eq!(
                Reader::new(&out.into()).string(),
                Err(DecodeError::BadString)
            );
        }
    }

    #[test]
    fn a_vector_longer_than_the_frame_reserves_no_memory() {
        let frame = Bytes::from(vec![0x7f, 0xff, 0xff, 0xff, 0, 0]);
        let seen = Reader::new(&frame).strings();
        assert!(matches!(
            seen,
            Err(DecodeError::Truncated { what: "vector", .. })
        ));
    }

    #[test]
    fn a_length_below_minus_one_is_rejected() {
        let frame = Bytes::from(vec![0xff, 0xff, 0xff, 0xfe]);
        assert_eq!(
            Reader::new(&frame).buffer(),
            Err(DecodeError::BadLength {
                what: "buffer",
                seen: -2
            })
        );
    }
}
