//! Prints answers: as text in the format of zkCli, or as one JSON document per line.
//!
//! A slow reader blocks the thread of the verb, which so uses no further memory. The session runs
//! on the client's own threads, and their log goes through a [queue](stderr).

mod answers;
mod data;
mod date;
mod escape;
mod id;
mod json;
mod spinner;
pub(crate) mod stderr;

use std::io::{self, IsTerminal, Write};
use std::sync::LazyLock;

use serde::Serialize;

pub(crate) use answers::{
    AclEntry, AclOutput, ChildrenOutput, CountOutput, CreatedOutput, EventOutput, ItemOutput,
    JsonStat, MessageOutput, NodeOutput, StatOutput, TextOrJson,
};
pub(crate) use data::{DataEncoding, JsonData, decode_base64, with_data_field};
pub(crate) use date::{format_date, to_unix_ms};
pub(crate) use escape::{Escaped, escape_field, escape_json, escape_lines};
pub(crate) use id::HexId;
pub(crate) use json::to_json_line;
pub(crate) use spinner::start_spinner;

/// An answer that can be printed.
pub(crate) trait Printable: Serialize {
    /// Writes the text, with a line end. The printer [escapes](escape) it.
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()>;

    /// Writes the text for a pipe or a file. An answer that is data writes its exact bytes.
    fn write_for_pipe(&self, out: &mut dyn Write) -> io::Result<()> {
        write_escaped(self, out)
    }
}

fn write_escaped(answer: &(impl Printable + ?Sized), out: &mut dyn Write) -> io::Result<()> {
    let mut text = Vec::new();
    answer.write_text(&mut text)?;
    out.write_all(escape_lines(&text).as_bytes())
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
        static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stdout().is_terminal());
        let mut stdout = io::stdout().lock();
        if self.json || *IS_TERMINAL {
            return self.write(answer, &mut stdout);
        }
        let mut bytes = Vec::new();
        answer.write_for_pipe(&mut bytes)?;
        stdout.write_all(&bytes)?;
        stdout.flush()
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

    /// Writes an answer to `out` in one piece, and escaped as for a terminal.
    pub(crate) fn write(self, answer: &impl Printable, out: &mut dyn Write) -> io::Result<()> {
        if self.json {
            let line = serde_json::to_string(answer)? + "\n";
            out.write_all(escape_json(&line).as_bytes())?;
        } else {
            write_escaped(answer, out)?;
        }
        out.flush()
    }
}
