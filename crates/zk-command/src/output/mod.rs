//! Prints answers: as text in the format of zkCli, or as one JSON document per line.

mod answers;
mod data;
mod date;
mod id;
mod json;
mod spinner;

use std::io::{self, Write};

use serde::Serialize;

pub(crate) use answers::{
    AclEntry, AclOutput, ChildrenOutput, CountOutput, CreatedOutput, EventOutput, JsonStat,
    MessageOutput, NodeOutput, StatOutput, TextOrJson,
};
pub(crate) use data::{DataEncoding, JsonData, decode_base64};
pub(crate) use date::{format_date, to_unix_ms};
pub(crate) use id::HexId;
pub(crate) use json::to_json_line;
pub(crate) use spinner::start_spinner;

/// An answer that can be printed.
pub(crate) trait Printable: Serialize {
    /// Writes the text, with a line end.
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()>;
}

/// Prints answers as text or as JSON.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Printer {
    json: bool,
}

impl Printer {
    pub(crate) fn new(json: bool) -> Self {
        Self { json }
    }

    pub(crate) fn is_json(self) -> bool {
        self.json
    }

    /// Prints an answer to standard output.
    pub(crate) fn print(self, answer: &impl Printable) -> io::Result<()> {
        self.write(answer, &mut io::stdout().lock())
    }

    /// Prints a JSON document about a completed operation. In text mode it prints nothing, because
    /// silence means success.
    pub(crate) fn print_if_json(self, what: serde_json::Value) -> io::Result<()> {
        if !self.json {
            return Ok(());
        }
        self.print(&TextOrJson {
            json: what,
            text: String::new(),
        })
    }

    /// Writes an answer to `out` in one piece.
    pub(crate) fn write(self, answer: &impl Printable, out: &mut dyn Write) -> io::Result<()> {
        let mut bytes = Vec::new();
        if self.json {
            serde_json::to_writer(&mut bytes, answer)?;
            bytes.push(b'\n');
        } else {
            answer.write_text(&mut bytes)?;
        }
        out.write_all(&bytes)?;
        out.flush()
    }
}
