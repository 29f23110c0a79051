//! The text format of `java.util.Properties`. `zoo.cfg` has this format.
//!
//! This module knows lines, separators, comments and escapes, and the position of each key in the
//! file. It does not know the meaning of a key.
//!
//! ```text
//! file          = { natural line }                    natural lines end with LF, CR or CR LF
//! logical line  = natural line { "\" end-of-line natural line without its leading blanks }
//! blank         = " " | TAB | FF
//! comment       = a natural line whose first character that is no blank is "#" or "!"
//! entry         = key [ blanks ] [ "=" | ":" ] [ blanks ] value
//! escape        = "\" ( "t" | "n" | "r" | "f" | "u" 4 hex digits | any other character )
//! ```
//!
//! A backslash does not continue a comment. A blank line ends a continuation. A key without a value
//! has the empty value. A backslash before any other character stands for that character. Java's
//! `Properties.load(InputStream)` reads the bytes as ISO-8859-1, and so does this module, unless
//! the file has a byte order mark. Other characters are written as UTF-16 units with `\uXXXX`.

use std::collections::BTreeSet;
use std::ops::Range;

use thiserror::Error;
use zk_proto::quorum::EnsembleConfig;

/// One entry of a properties file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Property {
    /// The line on which the entry begins, counted from 1.
    pub line: u32,
    /// The key, with its escapes resolved.
    pub key: String,
    /// The value, with its escapes resolved. It has no leading blanks, but it keeps the trailing
    /// ones.
    pub value: String,
    /// Whether the entry contains a character other than ASCII, which is no escape.
    pub has_non_ascii: bool,
    /// The position of the entry in the text, including the end of its last line.
    bytes: Range<usize>,
}

/// An entry that cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("{reason}")]
pub struct PropertyError {
    /// The line on which the entry begins, counted from 1.
    pub line: u32,
    reason: &'static str,
}

/// Either fewer than four hex digits follow, and Java rejects the file as well. Or the UTF-16 units
/// are an unpaired surrogate, which no file name or host name can contain.
const MALFORMED_ESCAPE: &str =
    "malformed \\u escape: expected four hex digits that form a character";

/// Reads every entry of a properties file, in the order of the file. If a key occurs several times,
/// the result contains all of its entries.
///
/// # Errors
///
/// For the first entry with an escape that is no character, or with bytes that cannot be decoded.
pub fn parse(bytes: &[u8]) -> Result<Vec<Property>, PropertyError> {
    parse_text(&zk_text::decode_properties(bytes))
}

/// Reads the text of a dynamic configuration file.
///
/// # Errors
/// The reason, unless each line is a valid `server.N`, `group.N`, `weight.N` or `version`.
pub(super) fn parse_members(text: &str) -> Result<EnsembleConfig, String> {
    let properties = parse_text(text).map_err(|error| format!("line {}: {error}", error.line))?;
    let entries = properties.iter().map(|entry| (&*entry.key, &*entry.value));
    EnsembleConfig::from_entries(entries).map_err(|error| error.to_string())
}

/// Reads the members for a reconfig. A server lets the last line of a key win, as Java does. Here
/// that would remove the member whose number was mistyped.
///
/// # Errors
/// The reason, if a line is invalid or a key is repeated.
pub fn parse_distinct_members(text: &str) -> Result<EnsembleConfig, String> {
    explain_repeated_key(text).map_or_else(|| parse_members(text), Err)
}

/// Names the first line that overrides an earlier one.
pub(super) fn explain_repeated_key(text: &str) -> Option<String> {
    let mut keys = BTreeSet::new();
    for Property { line, key, .. } in parse_text(text).iter().flatten() {
        // `server.2` and `server.02` are the same member.
        let (family, number) = key.split_once('.').unwrap_or((key, ""));
        let number = number.parse::<i64>().map_err(|_| number.to_owned());
        if !keys.insert((family.to_owned(), number)) {
            return Some(format!("line {line}: {key} is repeated"));
        }
    }
    None
}

fn parse_text(text: &str) -> Result<Vec<Property>, PropertyError> {
    logical_lines(text).iter().map(parse_entry).collect()
}

/// Returns the file without the entries whose keys are not to be kept. Everything else stays
/// unchanged, except that UTF-16 becomes UTF-8. The result ends with a complete line, so the caller
/// can append lines.
///
/// # Errors
/// The same errors as [`parse`].
pub(super) fn retain_keys(
    bytes: &[u8],
    keeps: impl Fn(&str) -> bool,
) -> Result<Vec<u8>, PropertyError> {
    let mut text = zk_text::decode_properties(bytes);
    for property in parse_text(&text)?.into_iter().rev() {
        if !keeps(&property.key) {
            text.replace_range(property.bytes, "");
        }
    }
    if !text.is_empty() && !text.ends_with(['\n', '\r']) {
        text.push('\n');
    }
    if zk_text::has_byte_order_mark(bytes) {
        // Apache's server ignores the line that has the mark.
        let text = text.trim_start_matches(['\n', '\r']);
        return Ok(format!("\u{feff}\n{text}").into_bytes());
    }
    let to_latin1 = |character| u8::try_from(character).expect("the file is ISO-8859-1");
    Ok(text.chars().map(to_latin1).collect())
}

/// Returns a line that [`parse`] reads as this key and value. The key must not need an escape.
pub(super) fn format_line(key: &str, value: &str) -> String {
    let mut line = format!("{key}=");
    for unit in value.encode_utf16() {
        match char::from_u32(u32::from(unit)) {
            Some('\\') => line.push_str("\\\\"),
            Some(character @ ' '..='~') => line.push(character),
            _ => line.push_str(&format!("\\u{unit:04x}")),
        }
    }
    line.push('\n');
    line
}

/// The characters of one entry. Continuation lines are joined. Escapes are not resolved yet.
struct LogicalLine {
    line: u32,
    bytes: Range<usize>,
    text: Vec<char>,
}

/// Joins natural lines into logical lines, and skips comments and blank lines.
fn logical_lines(text: &str) -> Vec<LogicalLine> {
    let mut logical_lines = Vec::new();
    let mut open: Option<LogicalLine> = None;
    for (line, (range, natural)) in (1..).zip(natural_lines(text)) {
        let natural = Vec::from_iter(natural.chars());
        let text = skip_blanks(&natural);
        let begins = open.as_ref().is_none_or(|logical| logical.text.is_empty());
        if begins && matches!(text.first(), None | Some('#' | '!')) {
            open = None;
            continue;
        }
        let logical = open.get_or_insert(LogicalLine {
            line,
            bytes: range.clone(),
            text: Vec::new(),
        });
        logical.bytes.end = range.end;
        let backslashes = text.iter().rev().take_while(|&&last| last == '\\').count();
        let is_continued = backslashes % 2 == 1;
        let kept = text.len() - usize::from(is_continued);
        logical.text.extend(text.iter().take(kept));
        if !is_continued {
            logical_lines.extend(open.take());
        }
    }
    logical_lines.extend(open);
    logical_lines
}

/// Splits the file at LF, CR and CR LF. Returns each line and its range, which includes the end of
/// the line.
fn natural_lines(text: &str) -> impl Iterator<Item = (Range<usize>, &str)> {
    let mut start = 0;
    std::iter::from_fn(move || {
        let rest = text.get(start..).filter(|rest| !rest.is_empty())?;
        let (line, tail) = rest.split_at(rest.find(['\n', '\r']).unwrap_or(rest.len()));
        let ending = if tail.starts_with("\r\n") {
            2
        } else {
            tail.len().min(1)
        };
        let range = start..start + line.len() + ending;
        start = range.end;
        Some((range, line))
    })
}

fn is_blank(character: char) -> bool {
    matches!(character, ' ' | '\t' | '\u{c}')
}

/// Splits a logical line at its separator, and resolves the escapes in the key and in the value.
fn parse_entry(logical: &LogicalLine) -> Result<Property, PropertyError> {
    let text = logical.text.as_slice();
    let line = logical.line;
    let error = |reason| PropertyError { line, reason };
    if text.contains(&zk_text::REPLACEMENT) {
        return Err(error(zk_text::UNDECODABLE));
    }
    let mut is_escaped = false;
    let key_end = text
        .iter()
        .position(|&character| {
            if is_escaped {
                is_escaped = false;
                return false;
            }
            is_escaped = character == '\\';
            is_blank(character) || matches!(character, '=' | ':')
        })
        .unwrap_or(text.len());
    let (key, rest) = text.split_at(key_end);
    let rest = skip_blanks(rest);
    let value = match rest {
        ['=' | ':', value @ ..] => skip_blanks(value),
        value => value,
    };
    Ok(Property {
        line,
        key: unescape(key).ok_or(error(MALFORMED_ESCAPE))?,
        value: unescape(value).ok_or(error(MALFORMED_ESCAPE))?,
        has_non_ascii: text.iter().any(|character| !character.is_ascii()),
        bytes: logical.bytes.clone(),
    })
}

fn skip_blanks(text: &[char]) -> &[char] {
    let start = text.iter().position(|&character| !is_blank(character));
    text.get(start.unwrap_or(text.len())..).unwrap_or_default()
}

/// Resolves escapes. It works on UTF-16 units, so two escapes can form a surrogate pair.
fn unescape(text: &[char]) -> Option<String> {
    let mut units = Vec::with_capacity(text.len());
    let mut characters = text.iter().copied();
    while let Some(character) = characters.next() {
        let resolved = match character {
            '\\' => match characters.next()? {
                'u' => {
                    units.push(parse_utf16_escape(&mut characters)?);
                    continue;
                }
                't' => '\t',
                'n' => '\n',
                'r' => '\r',
                'f' => '\u{c}',
                other => other,
            },
            other => other,
        };
        units.extend_from_slice(resolved.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).ok()
}

fn parse_utf16_escape(characters: &mut impl Iterator<Item = char>) -> Option<u16> {
    (0..4).try_fold(0, |unit: u16, _| {
        let digit = u16::try_from(characters.next()?.to_digit(16)?).ok()?;
        Some(unit << 4 | digit)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::fmt::Write as _;

    fn entries(text: &str) -> Vec<(u32, String, String)> {
        let properties = parse(text.as_bytes()).unwrap();
        properties
            .into_iter()
            .map(|p| (p.line, p.key, p.value))
            .collect()
    }

    fn parse_single_entry(text: &str) -> (String, String) {
        let mut found = entries(text);
        assert_eq!(found.len(), 1, "{text:?}: {found:?}");
        let (_, key, value) = found.remove(0);
        (key, value)
    }

    #[test]
    fn equals_colon_and_blanks_separate_a_key_from_its_value() {
        for text in [
            "k=v", "k:v", "k v", "k\tv", "k\u{c}v", " k = v", "k :\tv", "k  v",
        ] {
            assert_eq!(
                parse_single_entry(text),
                ("k".into(), "v".into()),
                "{text:?}"
            );
        }
        assert_eq!(parse_single_entry("k==v"), ("k".into(), "=v".into()));
        assert_eq!(parse_single_entry("k = :v"), ("k".into(), ":v".into()));
        assert_eq!(parse_single_entry("k"), ("k".into(), String::new()));
        assert_eq!(parse_single_entry("=v"), (String::new(), "v".into()));
    }

    #[test]
    fn a_mark_is_no_part_of_the_first_key_also_after_a_rewrite() {
        let text = "\u{feff}a=ü\r\nb=2\r\n";
        let utf16 = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
        for file in [text.as_bytes(), &utf16] {
            let kept = retain_keys(file, |key| key == "a").unwrap();
            assert_eq!(kept, "\u{feff}\na=ü\r\n".as_bytes());
            assert_eq!(retain_keys(&kept, |_| true).unwrap(), kept);
            for file in [file, &kept] {
                let first = parse(file).unwrap().remove(0);
                assert_eq!((&*first.key, &*first.value), ("a", "ü"));
            }
        }
    }

    #[test]
    fn bytes_that_cannot_be_decoded_are_an_error_outside_of_comments() {
        assert_eq!(parse(b"\xef\xbb\xbf# \xb2\na=1").unwrap().len(), 1);
        assert_eq!(parse(b"\xef\xbb\xbf# a\na=\xb2").unwrap_err().line, 2);
    }

    #[test]
    fn trailing_blanks_belong_to_the_value() {
        assert_eq!(parse_single_entry("k = v \t"), ("k".into(), "v \t".into()));
    }

    #[test]
    fn comments_and_blank_lines_are_skipped_and_lines_are_counted() {
        let text = "# one\n\n  ! two\r\na=1\rb=2\n#c=3\\\nd=4";
        let found = entries(text);
        let expected = [(4, "a", "1"), (5, "b", "2"), (7, "d", "4")];
        assert_eq!(
            found,
            expected.map(|(line, k, v)| (line, k.to_owned(), v.to_owned()))
        );
    }

    #[test]
    fn a_backslash_at_the_end_joins_the_next_line_without_its_leading_blanks() {
        assert_eq!(
            parse_single_entry("k = a,\\\n    b,\\\r\n\tc"),
            ("k".into(), "a,b,c".into())
        );
        assert_eq!(
            parse_single_entry("k = a\\\n#b"),
            ("k".into(), "a#b".into())
        );
        assert_eq!(
            parse_single_entry("ke\\\n  y=v"),
            ("key".into(), "v".into())
        );
        assert_eq!(
            parse_single_entry("k=v\\"),
            ("k".into(), "v".into()),
            "at the end of the file"
        );
    }

    #[test]
    fn an_even_number_of_backslashes_does_not_continue() {
        let expected = [
            (1, "k".to_owned(), "a\\".to_owned()),
            (2, "b".to_owned(), String::new()),
        ];
        assert_eq!(entries("k=a\\\\\nb"), expected);
    }

    #[test]
    fn a_blank_line_ends_a_continuation() {
        let expected = [
            (1, "k".to_owned(), "a".to_owned()),
            (3, "b".to_owned(), "c".to_owned()),
        ];
        assert_eq!(entries("k=a\\\n\nb=c"), expected);
    }

    #[test]
    fn escapes_stand_for_their_characters() {
        assert_eq!(
            parse_single_entry(r"a\=b\:c\ d=\t\n\r\f\\\q"),
            ("a=b:c d".into(), "\t\n\r\u{c}\\q".into())
        );
        assert_eq!(
            parse_single_entry(r"k=\u0041\ud83d\ude00"),
            ("k".into(), "A\u{1f600}".into())
        );
        assert_eq!(
            parse_single_entry(r"dir=C\:\\zk\\data"),
            ("dir".into(), r"C:\zk\data".into())
        );
    }

    #[test]
    fn bytes_above_127_are_latin_1_and_reported() {
        let found = parse(b"k=\xe9").unwrap();
        assert_eq!(
            found.first().map(|p| (p.value.as_str(), p.has_non_ascii)),
            Some(("\u{e9}", true))
        );
    }

    #[test]
    fn a_malformed_unicode_escape_names_its_line() {
        for text in [r"k=\u12", r"k=\u12g4", r"k=\ud83d", r"\u00=v"] {
            assert_eq!(
                parse(format!("#\n{text}").as_bytes()),
                Err(PropertyError {
                    line: 2,
                    reason: MALFORMED_ESCAPE
                }),
                "{text}"
            );
        }
    }

    fn remove_key_b(text: &str) -> String {
        let kept = retain_keys(text.as_bytes(), |key| key != "b").unwrap();
        String::from_utf8(kept).unwrap()
    }

    #[test]
    fn retain_removes_only_the_unwanted_entries() {
        let text = "# b=1\r\na = 1 \n\nb = 2,\\\n   3\r\n!b\nc\\u003d=\\t\nb:4";
        assert_eq!(remove_key_b(text), "# b=1\r\na = 1 \n\n!b\nc\\u003d=\\t\n");
        assert_eq!(remove_key_b("a=1"), "a=1\n");
        assert_eq!(remove_key_b("b=1"), "");
    }

    #[test]
    fn a_written_line_is_read_back() {
        let value = r"/zk \ é/\u0041 😀";
        assert_eq!(
            parse_single_entry(&format_line("k", value)),
            ("k".into(), value.into())
        );
    }

    /// Writes an entry as `Properties.store` does.
    fn format_like_java(key: &str, value: &str) -> String {
        let mut text = String::new();
        for (part, is_key) in [(key, true), (value, false)] {
            for (index, unit) in part.encode_utf16().enumerate() {
                match char::from_u32(u32::from(unit)) {
                    Some(c @ ('\\' | '=' | ':' | '#' | '!')) => text.extend(['\\', c]),
                    Some(' ') if is_key || index == 0 => text.push_str("\\ "),
                    Some(c @ ' '..='~') => text.push(c),
                    _ => write!(text, "\\u{unit:04x}").unwrap(),
                }
            }
            text.push(if is_key { '=' } else { '\n' });
        }
        text
    }

    proptest! {
        #[test]
        fn entries_written_by_java_are_read_back(
            pairs in prop::collection::vec((".{1,20}", ".{0,40}"), 0..8),
        ) {
            let text: String =
                pairs.iter().map(|(key, value)| format_like_java(key, value)).collect();
            let expected: Vec<_> =
                (1..).zip(pairs).map(|(line, (key, value))| (line, key, value)).collect();
            prop_assert_eq!(entries(&text), expected);
        }

        #[test]
        fn any_bytes_are_read_or_rejected(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = parse(&bytes);
        }

        #[test]
        fn special_characters_in_any_order_are_read_or_rejected(text in r"[\\=: \n\r#!ua1]{0,60}") {
            let lines = u32::try_from(natural_lines(&text).count()).unwrap();
            for property in parse(text.as_bytes()).unwrap_or_default() {
                prop_assert!((1..=lines).contains(&property.line));
            }
        }
    }
}
