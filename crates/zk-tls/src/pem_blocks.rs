//! Finds the blocks in a PEM file as people assemble it.
//!
//! The PEM parsers skip a block that they do not recognize, and read one that is commented out. So
//! they get only the blocks from here. Each block of the file is in a comment, counts, causes an
//! error, or has an unknown kind and causes a warning. No error quotes the content of a block,
//! because it may be a key.

use std::path::Path;

use tracing::warn;

const DASHES: &str = "-----";
const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const COMMENT_STARTS: [&str; 3] = ["#", ";", "//"];
/// A line of a block has at least this length, except for the last one.
const BASE64_LINE_LENGTH: usize = 64;
const LABELS: [&str; 14] = [
    "CERTIFICATE",
    "X509 CERTIFICATE",
    "X509 CRL",
    "PRIVATE KEY",
    "ENCRYPTED PRIVATE KEY",
    "RSA PRIVATE KEY",
    "EC PRIVATE KEY",
    // Tools write these beside keys and certificates. They have no effect.
    "EC PARAMETERS",
    "DH PARAMETERS",
    "X9.42 DH PARAMETERS",
    "PUBLIC KEY",
    "RSA PUBLIC KEY",
    "CERTIFICATE REQUEST",
    "NEW CERTIFICATE REQUEST",
];

/// Returns the blocks of a file in the strict form of RFC 7468, without the text between them.
/// Logs a warning for each block of an unknown kind.
///
/// # Errors
/// A text for the operator, which names the line.
pub(crate) fn extract_blocks(path: &Path, content: &[u8]) -> Result<String, String> {
    let malformed = |place, cause| format!("it contains a malformed PEM block {place}: {cause}");
    let mut reader = BlockReader::default();
    for line in zk_text::lines(content) {
        let line = line.map_err(|error| error.to_string())?;
        let read = reader.read_line(&line.text);
        read.map_err(|cause| malformed(format!("in line {}", line.number), cause))?;
    }
    if let Some(block) = reader.open_block {
        let cause = format!("expected {}", block.end_marker);
        return Err(malformed("at its end".into(), cause));
    }
    for label in reader.skipped_labels {
        let file = path.display();
        warn!(%file, "skipping a PEM block of the kind {label}; openssl can convert it");
    }
    Ok(reader.blocks)
}

#[derive(Default)]
struct BlockReader {
    blocks: String,
    skipped_labels: Vec<String>,
    open_block: Option<OpenBlock>,
    /// The length of the last word outside of a block, if that can be a full line of a block.
    loose_base64_length: Option<usize>,
}

struct OpenBlock {
    end_marker: String,
    is_skipped: bool,
}

impl BlockReader {
    /// A line can have several parts, because `cat` and variables lose line ends.
    fn read_line(&mut self, line: &str) -> Result<(), String> {
        // `cat` also keeps the byte order mark of each file.
        let is_padding = |character: char| character.is_whitespace() || character == '\u{feff}';
        let mut rest = line.trim_matches(is_padding);
        while !rest.is_empty() {
            rest = match self.open_block.take() {
                Some(block) if block.is_skipped => self.skip_inside(rest, block)?,
                Some(block) => self.read_inside(rest, block)?,
                None => self.read_outside(rest)?,
            };
            rest = rest.trim_start_matches(is_padding);
        }
        Ok(())
    }

    /// Reads a BEGIN marker, or skips the line. Returns the rest of the line.
    fn read_outside<'a>(&mut self, text: &'a str) -> Result<&'a str, String> {
        let earlier_length = self.loose_base64_length.take();
        if let Some(marker) = text.strip_prefix(BEGIN) {
            let (label, rest) = marker.split_once(DASHES).unwrap_or_default();
            self.begin_block(label)?;
            return Ok(rest);
        }
        if COMMENT_STARTS.iter().any(|start| text.starts_with(start)) {
            return Ok("");
        }

        // One long word is text. A block shows by its END marker, or by lines of equal length.
        let words = text.split_whitespace().filter(|word| is_base64_line(word));
        let lengths = Vec::from_iter(earlier_length.into_iter().chain(words.map(str::len)));
        let has_equal_lines = lengths.array_windows().any(|[first, next]| first == next);
        let has_end_marker = text.starts_with(END) || !lengths.is_empty() && text.contains(END);
        if has_equal_lines || has_end_marker {
            return Err("this block has no BEGIN line, or a malformed one".into());
        }
        if lengths.len() > usize::from(earlier_length.is_some()) {
            self.loose_base64_length = lengths.last().copied();
        }
        Ok("")
    }

    fn begin_block(&mut self, label: &str) -> Result<(), String> {
        let is_label_word = |word: &str| {
            let is_allowed = |byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'.' | b'#');
            !word.is_empty() && word.bytes().all(is_allowed)
        };
        if !label.split([' ', '-']).all(is_label_word) {
            return Err(format!(
                "expected a marker such as {BEGIN}CERTIFICATE{DASHES}"
            ));
        }
        let is_skipped = !LABELS.contains(&label);
        if is_skipped {
            self.skipped_labels.push(label.to_owned());
        } else {
            self.blocks.extend([BEGIN, label, DASHES, "\n"]);
        }
        self.open_block = Some(OpenBlock {
            end_marker: format!("{END}{label}{DASHES}"),
            is_skipped,
        });
        Ok(())
    }

    /// A block of an unknown kind may have any content, except for another marker.
    fn skip_inside<'a>(&mut self, text: &'a str, block: OpenBlock) -> Result<&'a str, String> {
        let Some((content, _)) = text.split_once(DASHES) else {
            self.open_block = Some(block);
            return Ok("");
        };
        let (_, marker) = text.split_at(content.len());
        let rest = marker.strip_prefix(&block.end_marker);
        rest.ok_or_else(|| format!("expected {}", block.end_marker))
    }

    /// Reads the END marker, a header or a word of base64. Returns the rest of the line.
    fn read_inside<'a>(&mut self, text: &'a str, block: OpenBlock) -> Result<&'a str, String> {
        let end_marker = &block.end_marker;
        if let Some(rest) = text.strip_prefix(end_marker) {
            self.blocks.extend([end_marker, "\n"]);
            return Ok(rest);
        }
        // An encrypted key in OpenSSL's older form has these two headers, and then an empty line.
        let (part, rest, line_end) = match text.split_once(':') {
            Some(("Proc-Type", _)) => (text, "", "\n"),
            Some(("DEK-Info", _)) => (text, "", "\n\n"),
            _ => {
                let rest = text.trim_start_matches(is_base64);
                (text.strip_suffix(rest).unwrap_or(text), rest, "\n")
            }
        };
        if part.is_empty() {
            return Err(format!("expected base64 or {end_marker}"));
        }
        self.blocks.extend([part, line_end]);
        self.open_block = Some(block);
        Ok(rest)
    }
}

/// Whether a word can be a line of a block that further lines follow. A fingerprint has the same
/// length, but only hexadecimal digits.
fn is_base64_line(word: &str) -> bool {
    word.len() >= BASE64_LINE_LENGTH
        && !word.contains('=')
        && word.contains(char::is_alphanumeric)
        && word.chars().all(is_base64)
        && !word.chars().all(|character| character.is_ascii_hexdigit())
}

const fn is_base64(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '+' | '/' | '=')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(letter: &str) -> String {
        let line = letter.repeat(BASE64_LINE_LENGTH);
        format!("-----BEGIN CERTIFICATE-----\n{line}\n{line}\nQQ==\n-----END CERTIFICATE-----\n")
    }

    fn extract(text: &str) -> Result<String, String> {
        extract_blocks(Path::new("ca.pem"), text.as_bytes())
    }

    #[test]
    fn an_assembled_file_has_the_blocks_of_a_clean_one() {
        let [first, second, old] = ["x", "y", "z"].map(block);
        let clean = format!("{first}{second}");
        let path = "/srv/pki/production/zookeeper/ensemble/authorities/intermediate/current";
        let ruler = "=".repeat(72);
        let hash = format!("{}==", "h".repeat(86));
        let other_kind = |label| old.replace("CERTIFICATE", label);
        for between in [
            format!("--- BEGIN of our CAs ---\n{0}\n{0}\n", "ab".repeat(32)),
            "Each block starts with -----BEGIN CERTIFICATE-----\n".to_owned(),
            "Each block ends with -----END CERTIFICATE-----\n".to_owned(),
            format!("# {}\n", old.replace('\n', " ")),
            format!("# {}\n", old.replace('\n', "\n# ")),
            format!("{path}\n{path}/old\n"),
            format!("{path}\nor\n{path}\n"),
            format!("{ruler}\n{ruler}\n"),
            format!("{hash}\n{hash}\n"),
            other_kind("PKCS7"),
            other_kind("TRUSTED CERTIFICATE").replace('\n', " "),
            other_kind("PGP SIGNATURE").replacen('\n', "\nVersion: 1\n\n", 1),
        ] {
            let text = format!("{first}{between}{second}");
            assert_eq!(extract(&text), Ok(clean.clone()), "{text}");
        }
        for text in [
            format!("{}{second}", first.trim_end()),
            format!("\u{feff}{first}\u{feff}{second}\0"),
            clean.replace('\n', " "),
            clean.replace('\n', "\r"),
            clean.replace('\n', "\r\n\n    "),
        ] {
            assert_eq!(extract(&text), Ok(clean.clone()), "{text}");
        }
    }

    #[test]
    fn a_block_that_a_parser_would_skip_is_refused_with_its_line() {
        let [first, second] = ["x", "y"].map(block);
        let unended = second.replace("-----END CERTIFICATE-----", "");
        for (malformed, place) in [
            (second.replacen("-----", "----", 1), "line 8"),
            (second.replace("-----", "—–"), "line 8"),
            (second.to_lowercase(), "line 8"),
            (format!("# {second}"), "line 8"),
            (format!("> {}", second.replace('\n', "\n> ")), "line 8"),
            (second.replace('\n', " ").replacen('-', "", 1), "line 6"),
            ("QQ==\n-----END CERTIFICATE-----".to_owned(), "line 7"),
            (second.replacen("CATE-", "CATE -", 1), "line 6"),
            (second.replacen("CERTIFICATE", "CERTIFICAT", 1), "line 10"),
            (second.replace('\n', "\\n"), "line 6"),
            (second.replace("END CERTIFICATE", "END X509 CRL"), "line 10"),
            (unended.replace("CERTIFICATE", "PKCS7") + &second, "line 11"),
            (unended, "its end"),
        ] {
            let error = extract(&format!("{first}{malformed}")).unwrap_err();
            assert!(error.contains(place), "{error} for {malformed}");
            assert!(!error.contains("yyy"), "{error}");
        }
    }
}
