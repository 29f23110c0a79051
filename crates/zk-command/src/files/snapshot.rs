//! Prints and verifies snapshots.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use serde::Serialize;
use zk_proto::{Acl, EphemeralOwner, SnapshotNode};
use zk_storage::{
    RealFileSystem, SinkError, SnapshotPart, SnapshotReadError, SnapshotTrailer, read_snapshot,
};

use super::{corrupt_file_error, unreadable_file_error};
use crate::error::CliError;
use crate::output::{
    AclEntry, DataEncoding, Escaped, HexId, JsonStat, Printable, Printer, TextOrJson,
};
use crate::verbs::dump::DumpLine;

/// Options of `snapshot`.
#[derive(Debug, Args)]
pub(crate) struct SnapshotArgs {
    /// Only check the file and print a summary
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Also print the data of each znode. JSON output always has it
    #[arg(short, long)]
    pub(crate) data: bool,
    /// The file, such as version-2/snapshot.0
    pub(crate) file: PathBuf,
}

/// Prints every session and znode, and reports whether the file is complete and intact.
pub(crate) fn print(args: &SnapshotArgs, out: Printer) -> crate::error::Result {
    let file = &args.file;
    let mut printer = SnapshotPrinter {
        args,
        out,
        acls: BTreeMap::from([(OPEN_ACL_ID, vec![AclEntry::from(&Acl::open())])]),
        summary: SnapshotSummary::default(),
    };
    let trailer = read_snapshot(&RealFileSystem, file, |_, part| printer.print_part(part))
        .map_err(|error| to_cli_error(file, error))?;
    printer.summary.set_trailer(trailer);
    Ok(out.print(&printer.summary)?)
}

pub(super) fn to_cli_error(file: &Path, error: SnapshotReadError) -> CliError {
    match error {
        SnapshotReadError::Rejected { source, offset } => match source.downcast::<io::Error>() {
            // The error belongs to the output, not to the snapshot.
            Ok(error) => (*error).into(),
            Err(source) => {
                corrupt_file_error(file, format!("corrupt at offset {offset}: {source}"))
            }
        },
        SnapshotReadError::Invalid { offset, what } => {
            corrupt_file_error(file, format!("corrupt at offset {offset}: {what}"))
        }
        SnapshotReadError::Io(error) => unreadable_file_error(error),
        error => corrupt_file_error(file, error),
    }
}

/// The number of the open ACL. Snapshots do not contain this ACL.
pub(super) const OPEN_ACL_ID: i64 = -1;

struct SnapshotPrinter<'a> {
    args: &'a SnapshotArgs,
    out: Printer,
    acls: BTreeMap<i64, Vec<AclEntry>>,
    summary: SnapshotSummary,
}

impl SnapshotPrinter<'_> {
    fn print_part(&mut self, part: SnapshotPart<'_>) -> Result<(), SinkError> {
        match part {
            SnapshotPart::Session(session) => {
                self.summary.sessions += 1;
                if self.args.quiet {
                    return Ok(());
                }
                let (id, timeout_ms) = (session.id, session.timeout_ms);
                Ok(self.out.print(&TextOrJson {
                    text: format!("session {id} timeout {timeout_ms} ms"),
                    json: serde_json::json!({ "session": HexId(id.0), "timeout_ms": timeout_ms }),
                })?)
            }
            SnapshotPart::Acl(id, acl) => {
                self.summary.acls += 1;
                self.acls
                    .insert(id, acl.iter().map(AclEntry::from).collect());
                Ok(())
            }
            SnapshotPart::Node(node) => self.print_node(&node),
        }
    }

    fn print_node(&mut self, node: &SnapshotNode<'_>) -> Result<(), SinkError> {
        self.summary.znodes += 1;
        self.summary.data_bytes += node.data.map_or(0, |data| data.len() as u64);
        let Some(acl) = self.acls.get(&node.acl) else {
            let path = node.path;
            return Err(format!("{path:?} has the ACL {}, which is none", node.acl).into());
        };
        if self.args.quiet {
            return Ok(());
        }
        let owner = EphemeralOwner::from_raw(node.stat.ephemeral_owner, true);
        let path = if node.path.is_empty() { "/" } else { node.path }.to_owned();
        Ok(self.out.print(&SnapshotNodeOutput {
            node: DumpLine {
                sequence_end: Some(node.stat.cversion).filter(|&counter| counter > 0),
                ..DumpLine::new(path, owner, node.data.unwrap_or_default(), acl.clone())
            },
            stat: JsonStat::from_snapshot(node.stat, node.data),
            data_to_print: self
                .args
                .data
                .then(|| node.data.unwrap_or_default().to_vec()),
        })?)
    }
}

/// A znode: a line that `load` can read, with its stat.
#[derive(Debug, Serialize)]
struct SnapshotNodeOutput {
    #[serde(flatten)]
    node: DumpLine,
    stat: JsonStat,
    #[serde(skip)]
    data_to_print: Option<Vec<u8>>,
}

impl Printable for SnapshotNodeOutput {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "----\n{}", self.node.path)?;
        self.stat.write_text(out)?;
        for entry in &self.node.acl {
            let scheme = Escaped(&entry.scheme);
            let id = Escaped(&entry.id);
            writeln!(out, "acl = {scheme}:{id}:{}", entry.perms)?;
        }
        match &self.data_to_print {
            Some(data) => {
                write!(out, "data = ")?;
                DataEncoding::Base64.write(data, out)
            }
            None => Ok(()),
        }
    }
}

/// The content of a snapshot in numbers.
#[derive(Debug, Default, Serialize)]
struct SnapshotSummary {
    znodes: u64,
    data_bytes: u64,
    sessions: u64,
    acls: u64,
    /// Text, because a digest can exceed 2^53.
    #[serde(skip_serializing_if = "Option::is_none")]
    digest: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    digest_zxid: Option<HexId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_zxid: Option<HexId>,
}

impl SnapshotSummary {
    fn set_trailer(&mut self, trailer: SnapshotTrailer) {
        if let Some((zxid, digest)) = trailer.digest {
            self.digest_zxid = Some(HexId(zxid.0));
            self.digest = Some(digest.tree_digest.to_string());
        }
        self.last_zxid = trailer.last_zxid.map(|zxid| HexId(zxid.0));
    }
}

impl Printable for SnapshotSummary {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        write!(
            out,
            "{} znodes with {} bytes of data, {} sessions, {} ACLs",
            self.znodes, self.data_bytes, self.sessions, self.acls
        )?;
        if let (Some(digest), Some(zxid)) = (&self.digest, self.digest_zxid) {
            write!(out, ", digest {digest} at zxid {zxid}")?;
        }
        if let Some(zxid) = self.last_zxid {
            write!(out, ", last zxid {zxid}")?;
        }
        writeln!(out)
    }
}
