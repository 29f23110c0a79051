//! Turns the files that people save into text.
//!
//! A file is UTF-8, unless a byte order mark says that it is UTF-16. The mark is no part of the
//! text. Nothing here guesses an encoding, and the data of a znode never passes through this crate.

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

/// What to tell a user about bytes that cannot be decoded.
pub const UNDECODABLE: &str = "the text is not UTF-8: save the file as UTF-8";

/// Stands for bytes that cannot be decoded. A parser refuses it, except in a comment.
pub const REPLACEMENT: char = char::REPLACEMENT_CHARACTER;

/// One line of a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    /// Counted from 1.
    pub number: u32,
    /// Without its LF, CR LF or CR. Bytes that cannot be decoded are a [`REPLACEMENT`].
    pub text: String,
    /// Whether all bytes could be decoded.
    pub is_valid: bool,
}

/// Reads the lines of a stream as they arrive.
pub fn lines(input: impl Read) -> impl Iterator<Item = io::Result<Line>> {
    let lines = to_utf8(input).split(b'\n').flat_map(|piece| match piece {
        Ok(piece) => {
            let piece = piece.strip_suffix(b"\r").unwrap_or(&piece);
            let lines = piece.split(|byte| *byte == b'\r');
            lines.map(|line| Ok(line.to_vec())).collect()
        }
        Err(error) => vec![Err(error)],
    });
    lines.zip(1..).map(|(line, number)| {
        line.map(|line| Line {
            number,
            text: String::from_utf8_lossy(&line).into_owned(),
            is_valid: str::from_utf8(&line).is_ok(),
        })
    })
}

/// The text of a file. Bytes that cannot be decoded are a [`REPLACEMENT`].
#[must_use]
pub fn decode(file: &[u8]) -> String {
    try_decode(file).unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned())
}

/// The text of a file that has no comments.
///
/// # Errors
/// The number of the first line that cannot be decoded.
pub fn decode_exactly(file: &[u8]) -> Result<String, usize> {
    try_decode(file).map_err(|error| {
        let valid = error
            .as_bytes()
            .iter()
            .take(error.utf8_error().valid_up_to());
        valid.filter(|byte| **byte == b'\n').count() + 1
    })
}

/// The text of a file for Java's `Properties`, which is ISO-8859-1 unless it has a mark.
#[must_use]
pub fn decode_properties(file: &[u8]) -> String {
    match has_byte_order_mark(file) {
        true => decode(file),
        false => encoding_rs::mem::decode_latin1(file).into_owned(),
    }
}

/// Whether a file begins with the mark of UTF-8 or of UTF-16.
#[must_use]
pub fn has_byte_order_mark(file: &[u8]) -> bool {
    Encoding::for_bom(file).is_some()
}

fn try_decode(file: &[u8]) -> Result<String, std::string::FromUtf8Error> {
    let mut utf8 = Vec::new();
    let read = to_utf8(file).read_to_end(&mut utf8);
    read.expect("a read from memory cannot fail");
    String::from_utf8(utf8)
}

/// Removes the mark, and converts UTF-16. Each malformed sequence becomes a [`MALFORMED_BYTE`].
fn to_utf8(input: impl Read) -> impl BufRead {
    BufReader::new(Utf8Reader {
        input: BufReader::new(input),
        decoder: Some(UTF_8.new_decoder()),
        decoded: VecDeque::new(),
    })
}

/// It is never valid in UTF-8. A [`REPLACEMENT`] could also be a character of the file.
const MALFORMED_BYTE: u8 = 0xff;

struct Utf8Reader<R> {
    input: BufReader<R>,
    /// `None` after the end of the input.
    decoder: Option<Decoder>,
    decoded: VecDeque<u8>,
}

impl<R: Read> Read for Utf8Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.decoded.is_empty()
            && let Some(decoder) = &mut self.decoder
        {
            let input = self.input.fill_buf()?;
            let is_last = input.is_empty();
            let mut text = String::with_capacity(8 << 10);
            let (result, read_bytes) =
                decoder.decode_to_string_without_replacement(input, &mut text, is_last);
            self.input.consume(read_bytes);
            self.decoded.extend(text.as_bytes());
            match result {
                DecoderResult::Malformed(..) => self.decoded.push_back(MALFORMED_BYTE),
                DecoderResult::InputEmpty if is_last => self.decoder = None,
                DecoderResult::InputEmpty | DecoderResult::OutputFull => {}
            }
        }
        self.decoded.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "Jürgen\r\n数据\n";

    fn marked_forms() -> [Vec<u8>; 3] {
        let marked = format!("\u{feff}{TEXT}");
        let encode = |to_bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(to_bytes);
        [
            encode(u16::to_le_bytes).collect(),
            encode(u16::to_be_bytes).collect(),
            marked.clone().into_bytes(),
        ]
    }

    #[test]
    fn a_file_with_a_mark_has_the_text_of_the_clean_one() {
        for file in marked_forms() {
            assert_eq!(decode_exactly(&file).as_deref(), Ok(TEXT));
            assert_eq!(decode_properties(&file), TEXT);
            let lines = Vec::from_iter(lines(&file[..]).map(|line| line.unwrap().text));
            assert_eq!(lines, ["Jürgen", "数据"]);
        }
        for short in ["", "a", "ab", "\u{feff}"] {
            assert_eq!(decode(short.as_bytes()), short.replace('\u{feff}', ""));
        }
    }

    #[test]
    fn bytes_of_a_local_code_page_spoil_only_their_line() {
        let file = b"\xef\xbf\xbd\n# \xb2\xe2\nb";
        assert_eq!(decode_exactly(file), Err(2));
        assert!(decode(file).ends_with("\u{fffd}\nb"));
        let validity = lines(&file[..]).map(|line| line.unwrap().is_valid);
        assert_eq!(Vec::from_iter(validity), [true, false, true]);
    }

    #[test]
    fn malformed_utf_16_spoils_its_line_and_a_written_replacement_does_not() {
        const LONE_SURROGATE: u16 = 0xd800;
        let units = [0xfeff, 0xfffd, 0x0a, LONE_SURROGATE, 0x62, 0x0a, 0x63];
        for to_bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            let mut file = Vec::from_iter(units.into_iter().flat_map(to_bytes));
            let validity =
                |file: &[u8]| Vec::from_iter(lines(file).map(|line| line.unwrap().is_valid));
            assert_eq!(validity(&file), [true, false, true]);
            assert_eq!(decode_exactly(&file), Err(2));
            file.pop();
            assert_eq!(validity(&file), [true, false, false]);
        }
    }

    #[test]
    fn a_character_may_span_two_reads() {
        for file in marked_forms() {
            for split in 0..file.len() {
                let (start, end) = file.split_at(split);
                let lines = lines(start.chain(end)).map(|line| line.unwrap().text);
                assert_eq!(Vec::from_iter(lines), ["Jürgen", "数据"]);
            }
        }
    }

    #[test]
    fn a_line_has_any_of_three_ends() {
        let lines = lines(&b"# a\rb\r\n\nc\r"[..]).map(|line| line.unwrap().text);
        assert_eq!(Vec::from_iter(lines), ["# a", "b", "", "c"]);
    }

    #[test]
    fn properties_without_a_mark_are_latin_1() {
        assert_eq!(decode_properties(b"\xfc\x95"), "ü\u{95}");
    }
}
