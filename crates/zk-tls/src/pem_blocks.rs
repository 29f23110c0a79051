//! Finds the blocks in a PEM file as people assemble it.
//!
//! The PEM parsers skip a block that they do not recognize, and read one that is commented out. So
//! they get only the blocks from here. Each block of the file is in a comment, counts, or causes an
//! error. No error quotes the file, because it may contain a key.

const DASHES: &str = "-----";
const BEGIN: &str = "-----BEGIN ";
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
///
/// # Errors
/// A text for the operator, which names the line.
pub(crate) fn extract_blocks(content: &[u8]) -> Result<String, String> {
    let malformed = |place, cause| format!("it contains a malformed PEM block {place}: {cause}");
    let mut reader = BlockReader::default();
    for line in zk_text::lines(content) {
        let line = line.map_err(|error| error.to_string())?;
        let read = reader.read_line(&line.text);
        read.map_err(|cause| malformed(format!("in line {}", line.number), cause))?;
    }
    match reader.end_marker {
        Some(end) => Err(malformed("at its end".into(), format!("expected {end}"))),
        None => Ok(reader.blocks),
    }
}

#[derive(Default)]
struct BlockReader {
    blocks: String,
    /// The marker that ends the open block.
    end_marker: Option<String>,
}

impl BlockReader {
    /// A line can have several parts, because `cat` and variables lose line ends.
    fn read_line(&mut self, line: &str) -> Result<(), String> {
        // `cat` also keeps the byte order mark of each file.
        let is_padding = |character: char| character.is_whitespace() || character == '\u{feff}';
        let mut rest = line.trim_matches(is_padding);
        while !rest.is_empty() {
            rest = match self.end_marker.take() {
                Some(end_marker) => self.read_inside(rest, end_marker)?,
                None => self.read_outside(rest)?,
            };
            rest = rest.trim_start_matches(is_padding);
        }
        Ok(())
    }

    /// Reads a BEGIN marker, or skips the line. Returns the rest of the line.
    fn read_outside<'a>(&mut self, text: &'a str) -> Result<&'a str, String> {
        if let Some(marker) = text.strip_prefix(BEGIN) {
            let (label, rest) = marker.split_once(DASHES).unwrap_or_default();
            if !LABELS.contains(&label) {
                return Err(format!(
                    "expected a plain marker such as {BEGIN}CERTIFICATE{DASHES}; openssl converts \
                     other kinds of blocks"
                ));
            }
            self.blocks.extend([BEGIN, label, DASHES, "\n"]);
            self.end_marker = Some(format!("{DASHES}END {label}{DASHES}"));
            return Ok(rest);
        }
        let is_comment = COMMENT_STARTS.iter().any(|start| text.starts_with(start));
        if !is_comment && text.split_whitespace().any(is_base64_line) {
            return Err("this base64 has no BEGIN line, or a malformed one".into());
        }
        if !self.blocks.is_empty() && text.trim_matches('\0').contains('\0') {
            return Err("binary data or UTF-16 follows the text".into());
        }
        Ok("")
    }

    /// Reads the END marker, a header or a word of base64. Returns the rest of the line.
    fn read_inside<'a>(&mut self, text: &'a str, end_marker: String) -> Result<&'a str, String> {
        if let Some(rest) = text.strip_prefix(&end_marker) {
            self.blocks.extend([&end_marker, "\n"]);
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
        self.end_marker = Some(end_marker);
        Ok(rest)
    }
}

/// A fingerprint has the same length, but only hexadecimal digits.
fn is_base64_line(word: &str) -> bool {
    word.len() >= BASE64_LINE_LENGTH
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
        let body = letter.repeat(BASE64_LINE_LENGTH);
        format!("-----BEGIN CERTIFICATE-----\n{body}\nQQ==\n-----END CERTIFICATE-----\n")
    }

    #[test]
    fn an_assembled_file_has_the_blocks_of_a_clean_one() {
        let [first, second, old] = ["x", "y", "z"].map(block);
        let clean = format!("{first}{second}");
        for text in [
            format!("{}{second}", first.trim_end()),
            format!("\u{feff}{first}\u{feff}{second}\0"),
            format!(
                "{first}--- BEGIN of our CAs ---\n{}\n{second}",
                "ab".repeat(32)
            ),
            format!("Each block starts with -----BEGIN CERTIFICATE-----\n{clean}"),
            format!("{first}# {}\n{second}", old.replace('\n', " ")),
            format!("{first}# {}\n{second}", old.replace('\n', "\n# ")),
            clean.replace('\n', " "),
            clean.replace('\n', "\r"),
            clean.replace('\n', "\r\n\n    "),
        ] {
            assert_eq!(extract_blocks(text.as_bytes()), Ok(clean.clone()), "{text}");
        }
    }

    #[test]
    fn a_block_that_a_parser_would_skip_is_refused_with_its_line() {
        let [first, second] = ["x", "y"].map(block);
        let as_utf16 = String::from_iter(second.chars().flat_map(|character| [character, '\0']));
        for (malformed, place) in [
            (second.replacen("-----", "----", 1), "line 6"),
            (second.replace("-----", "—–"), "line 6"),
            (second.to_lowercase(), "line 6"),
            (format!("# {second}"), "line 6"),
            (format!("> {}", second.replace('\n', "\n> ")), "line 6"),
            (second.replace("CERTIFICATE", "PKCS7"), "line 5"),
            (second.replace('\n', "\\n"), "line 5"),
            (as_utf16, "line 5"),
            (second.replace("END CERTIFICATE", "END X509 CRL"), "line 8"),
            (second.replace("-----END CERTIFICATE-----", ""), "its end"),
        ] {
            let error = extract_blocks(format!("{first}{malformed}").as_bytes()).unwrap_err();
            assert!(error.contains(place), "{error} for {malformed}");
            assert!(!error.contains("yyy"), "{error}");
        }
    }
}
