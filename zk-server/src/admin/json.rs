//! JSON with the blanks that Apache's server puts in, because scripts look for `"error" : null`
//! (`JsonOutputter`, 3.9.5).

use std::io::{self, Write};

use serde::Serialize;
use serde_json::Serializer;
use serde_json::ser::Formatter;

/// The text of an answer.
pub(super) fn render(answer: &impl Serialize) -> String {
    let mut text = Vec::new();
    let written = write(&mut text, answer);
    written.expect("an answer has text as its keys, and memory takes every byte");
    String::from_utf8(text).expect("JSON is UTF-8")
}

pub(super) fn write(to: impl Write, answer: &impl Serialize) -> serde_json::Result<()> {
    answer.serialize(&mut Serializer::with_formatter(
        to,
        JacksonFormatter::default(),
    ))
}

/// The notation of Jackson's default pretty printer: an object has a line for each field, an array
/// is one line.
#[derive(Debug, Default)]
struct JacksonFormatter {
    /// Objects that are open.
    depth: usize,
    /// Whether the object or array that is open has a value.
    has_value: bool,
}

impl JacksonFormatter {
    fn break_line(&self, to: &mut (impl Write + ?Sized)) -> io::Result<()> {
        write!(to, "\n{:1$}", "", 2 * self.depth)
    }
}

impl Formatter for JacksonFormatter {
    fn begin_object<W: Write + ?Sized>(&mut self, to: &mut W) -> io::Result<()> {
        self.depth += 1;
        self.has_value = false;
        to.write_all(b"{")
    }

    fn begin_object_key<W: Write + ?Sized>(&mut self, to: &mut W, first: bool) -> io::Result<()> {
        if !first {
            to.write_all(b",")?;
        }
        self.break_line(to)
    }

    fn begin_object_value<W: Write + ?Sized>(&mut self, to: &mut W) -> io::Result<()> {
        to.write_all(b" : ")
    }

    fn end_object_value<W: Write + ?Sized>(&mut self, _: &mut W) -> io::Result<()> {
        self.has_value = true;
        Ok(())
    }

    fn end_object<W: Write + ?Sized>(&mut self, to: &mut W) -> io::Result<()> {
        self.depth -= 1;
        if self.has_value {
            self.break_line(to)?;
        } else {
            to.write_all(b" ")?;
        }
        to.write_all(b"}")
    }

    fn begin_array<W: Write + ?Sized>(&mut self, to: &mut W) -> io::Result<()> {
        to.write_all(b"[")
    }

    fn begin_array_value<W: Write + ?Sized>(&mut self, to: &mut W, first: bool) -> io::Result<()> {
        to.write_all(if first { b" " } else { b", " })
    }

    fn end_array<W: Write + ?Sized>(&mut self, to: &mut W) -> io::Result<()> {
        to.write_all(b" ]")
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use serde_json::Value;

    use super::*;

    #[test]
    fn answers_have_the_bytes_that_apache_writes() {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/golden/fourletter");
        for name in ["connections", "dump", "ruok", "voting_view", "zabstate"] {
            let recorded =
                fs::read_to_string(format!("{directory}/leader/admin/{name}.json")).unwrap();
            let answer: Value = serde_json::from_str(&recorded).unwrap();
            let lines = |text: &str| {
                let mut lines: Vec<_> = text
                    .lines()
                    .map(|l| l.trim_end_matches(',').to_owned())
                    .collect();
                // A value that is read has its fields in another order.
                lines.sort_unstable();
                lines
            };
            assert_eq!(lines(&render(&answer)), lines(&recorded), "{name}");
        }
    }
}
