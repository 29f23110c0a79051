//! `zk files quarantine`: lists, describes and removes the data that a server has quarantined.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::{Args, Subcommand};
use jiff::Timestamp;
use serde::Serialize;
use serde_json::json;
use zk_storage::{QuarantineKind, QuarantineStore, QuarantinedCopy, RealFileSystem};

use crate::error::{CliError, Result, usage_error};
use crate::output::{Printable, Printer};
use crate::shell::words::as_argument;

/// The commands of `quarantine`.
#[derive(Debug, Subcommand)]
pub(crate) enum QuarantineVerb {
    /// Print the number, kind, time, size and reason of each copy
    List(DirectoryArgs),
    /// Print the files of a copy, and the command that reads it
    Show(CopyArgs),
    /// Delete a copy for good
    Remove(CopyArgs),
}

/// The directories of a server.
#[derive(Debug, Args)]
pub(crate) struct DirectoryArgs {
    /// The server's dataLogDir, if it differs from dataDir
    #[arg(long, value_name = "DIR")]
    data_log_dir: Option<PathBuf>,
    /// The server's dataDir, which contains version-2
    data_dir: PathBuf,
}

/// One copy of a server.
#[derive(Debug, Args)]
pub(crate) struct CopyArgs {
    #[command(flatten)]
    dirs: DirectoryArgs,
    /// The number that `zk files quarantine list` prints
    number: u32,
}

pub(crate) fn run(verb: &QuarantineVerb, out: Printer) -> Result {
    match verb {
        QuarantineVerb::List(dirs) => {
            let (store, copies) = dirs.list_copies()?;
            for copy in &copies {
                out.print(&CopySummary::read(&store, copy))?;
            }
        }
        QuarantineVerb::Show(args) => {
            let (store, copy) = args.find_copy()?;
            out.print(&CopyDetails {
                summary: CopySummary::read(&store, &copy),
                files: copy.files.iter().map(|(path, _)| &**path).collect(),
                read_command: read_command(&copy),
            })?;
        }
        QuarantineVerb::Remove(args) => {
            let (store, copy) = args.find_copy()?;
            store.remove(&copy).map_err(io::Error::other)?;
            out.print_if_json(json!({ "removed": copy.number }))?;
        }
    }
    Ok(())
}

impl DirectoryArgs {
    fn list_copies(&self) -> Result<(QuarantineStore, Vec<QuarantinedCopy>)> {
        let log_dir = self.data_log_dir.as_ref().unwrap_or(&self.data_dir);
        let store = QuarantineStore::new(Arc::new(RealFileSystem), &self.data_dir, log_dir);
        if store.lacks_log_dir().map_err(io::Error::other)? {
            return usage_error("this server has a dataLogDir: name it with --data-log-dir");
        }
        let copies = store.list().map_err(io::Error::other)?;
        Ok((store, copies))
    }
}

impl CopyArgs {
    fn find_copy(&self) -> Result<(QuarantineStore, QuarantinedCopy)> {
        let (store, copies) = self.dirs.list_copies()?;
        match copies.into_iter().find(|copy| copy.number == self.number) {
            Some(copy) => Ok((store, copy)),
            None => Err(CliError::InvalidData(format!(
                "there is no copy {}: `zk files quarantine list` prints the numbers",
                self.number
            ))),
        }
    }
}

fn read_command(copy: &QuarantinedCopy) -> String {
    let argument = |path: &Path| as_argument(&path.to_string_lossy());
    let data = argument(&copy.data_dir);
    let logs = argument(&copy.data_log_dir);
    match (copy.kind, &copy.files[..]) {
        (QuarantineKind::Truncated, [(log, _)]) => format!("zk files txnlog {}", argument(log)),
        _ if copy.data_dir == copy.data_log_dir => format!("zk restore {data} --output copy.zk"),
        _ => format!("zk restore {data} --logs {logs} --output copy.zk"),
    }
}

#[derive(Debug, Serialize)]
struct CopySummary {
    number: u32,
    kind: String,
    time: Option<String>,
    bytes: u64,
    reason: String,
}

impl CopySummary {
    /// The disk may be corrupt, so an unreadable reason must not hide the copy.
    fn read(store: &QuarantineStore, copy: &QuarantinedCopy) -> Self {
        let reason = store.read_reason(copy);
        Self {
            number: copy.number,
            kind: copy.kind.to_string(),
            time: modification_time(&copy.data_dir).map(|time| format!("{time:.0}")),
            bytes: copy.bytes(),
            reason: reason.map_or_else(|error| error.to_string(), Option::unwrap_or_default),
        }
    }
}

fn modification_time(path: &Path) -> Option<Timestamp> {
    path.metadata().ok()?.modified().ok()?.try_into().ok()
}

impl Printable for CopySummary {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        let Self {
            number,
            kind,
            time,
            bytes,
            reason,
        } = self;
        let time = time.as_deref().unwrap_or("-");
        writeln!(out, "{number}  {kind}  {time}  {bytes} bytes  {reason}")
    }
}

#[derive(Debug, Serialize)]
struct CopyDetails<'a> {
    #[serde(flatten)]
    summary: CopySummary,
    files: Vec<&'a Path>,
    read_command: String,
}

impl Printable for CopyDetails<'_> {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        self.summary.write_text(out)?;
        for file in &self.files {
            writeln!(out, "{}", file.display())?;
        }
        writeln!(out, "Read it with: {}", self.read_command)
    }
}
