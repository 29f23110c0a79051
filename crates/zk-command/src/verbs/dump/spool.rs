//! Keeps a dump until it is complete: in memory while it is small, and then in temporary files
//! without a name.
//!
//! The lines are only appended. An index lists the znodes in the order of a walk, and each pass
//! writes a new one.

use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, SeekFrom, Write};

use anyhow::anyhow;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tempfile::SpooledTempFile;
use zk_client::Stat;

use super::DumpLine;
use crate::error::{CliError, Result};
use crate::output::Printable;

/// The lines, and each of the two indexes, move to a file at this size.
const SPOOL_BYTES_MAX: usize = 8 << 20;

/// A znode in an index.
#[derive(Serialize, Deserialize)]
pub(super) struct IndexEntry {
    pub(super) path: String,
    /// The version before the read of the line. `None` if the znode may not be listed.
    pub(super) version: Option<NodeVersion>,
    /// `None` if the znode cannot be copied.
    pub(super) line: Option<LineSpan>,
    pub(super) is_ephemeral: bool,
    /// Whether only an earlier pass has seen the znode.
    pub(super) is_gone: bool,
}

/// The fields of a Stat that change with the znode, its data, its ACL and its children.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NodeVersion([i64; 3], [i32; 2]);

impl From<&Stat> for NodeVersion {
    fn from(stat: &Stat) -> Self {
        let zxids = [stat.czxid.0, stat.mzxid.0, stat.pzxid.0];
        Self(zxids, [stat.aversion, stat.cversion])
    }
}

/// The position of a line in a [`LineSpool`].
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct LineSpan {
    offset: u64,
    bytes: usize,
}

/// The JSON of a [`DumpLine`].
#[derive(Serialize)]
pub(super) struct EncodedLine(Box<RawValue>);

impl Printable for EncodedLine {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", self.0)
    }
}

/// All appends come before the first read.
pub(super) struct LineSpool {
    file: BufWriter<SpooledTempFile>,
    length: u64,
}

impl LineSpool {
    pub(super) fn new() -> Self {
        Self {
            file: BufWriter::new(SpooledTempFile::new(SPOOL_BYTES_MAX)),
            length: 0,
        }
    }

    pub(super) fn append(&mut self, line: &DumpLine) -> Result<LineSpan> {
        let json = serde_json::to_vec(line).map_err(spool_error)?;
        self.file.write_all(&json).map_err(spool_error)?;
        let (offset, bytes) = (self.length, json.len());
        self.length += bytes as u64;
        Ok(LineSpan { offset, bytes })
    }

    pub(super) fn read(&mut self, span: LineSpan) -> Result<EncodedLine> {
        let mut json = vec![0; span.bytes];
        let start = SeekFrom::Start(span.offset);
        self.file.seek(start).map_err(spool_error)?;
        let file = self.file.get_mut();
        file.read_exact(&mut json).map_err(spool_error)?;
        let line = serde_json::from_slice(&json).map_err(spool_error)?;
        Ok(EncodedLine(line))
    }
}

pub(super) struct IndexWriter(BufWriter<SpooledTempFile>);

impl IndexWriter {
    pub(super) fn new() -> Self {
        Self(BufWriter::new(SpooledTempFile::new(SPOOL_BYTES_MAX)))
    }

    pub(super) fn append(&mut self, entry: &IndexEntry) -> Result {
        serde_json::to_writer(&mut self.0, entry).map_err(spool_error)?;
        self.0.write_all(b"\n").map_err(spool_error)
    }

    pub(super) fn into_reader(self) -> Result<IndexReader> {
        let mut file = self.0.into_inner().map_err(spool_error)?;
        file.rewind().map_err(spool_error)?;
        Ok(IndexReader(BufReader::new(file).lines()))
    }
}

pub(super) struct IndexReader(io::Lines<BufReader<SpooledTempFile>>);

impl IndexReader {
    pub(super) fn next(&mut self) -> Result<Option<IndexEntry>> {
        let Some(json) = self.0.next().transpose().map_err(spool_error)? else {
            return Ok(None);
        };
        serde_json::from_str(&json).map_err(spool_error)
    }
}

fn spool_error(error: impl std::error::Error) -> CliError {
    let advice = "set TMPDIR to a directory with room for the whole dump";
    anyhow!("cannot keep the dump in a temporary file: {error}; {advice}").into()
}
