//! `zk restore`: reads a backup or a server's files, and writes the state to the directories of a
//! stopped server, to a backup file, or to a subtree of a running ensemble.

mod directories;
mod subtree;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::{ArgGroup, Args};
use jiff::Timestamp;
use zk_proto::Zxid;
use zk_startup::backup::{Backup, BackupError, ReplayEnd, RestoreTicket, find_history, find_time};
use zk_storage::{RealFileSystem, StoredHistory};

use crate::backup::{PendingFile, check_consistency, print_summary, with_spinner};
use crate::error::{CliError, Result, print_notice, usage_error};
use crate::options::GlobalOptions;
use crate::parse::{parse_duration, parse_hex, parse_time, parse_znode_path};
use crate::runtime::block_on;
pub(crate) use directories::restore_first_member;
use subtree::SubtreeArgs;
pub(crate) use subtree::load;
pub(crate) use subtree::sequence::find_sequence_end;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("target").required(true)))]
pub(crate) struct RestoreArgs {
    /// A backup file, a dataDir or a quarantined copy. With --to-zxid or --to-time, a dataDir
    /// includes its replaced copies
    source: PathBuf,
    /// Replay the transaction logs of this dataLogDir on top of the source
    #[arg(long, value_name = "DIR")]
    logs: Option<PathBuf>,
    /// End the replay after this transaction, in hexadecimal
    #[arg(long, value_parser = parse_hex, value_name = "ZXID", conflicts_with = "to_time")]
    to_zxid: Option<i64>,
    /// End the replay at this time on the leader's clock, such as 2030-01-31T09:30:00Z, or as zk
    /// prints it
    #[arg(long, value_parser = parse_time, value_name = "TIME")]
    to_time: Option<Timestamp>,
    /// Accept data whose files show that the ensemble never had exactly this tree
    #[arg(long)]
    allow_inconsistent: bool,
    /// Restore the stopped server with this zoo.cfg, and print a ticket. Start no member until
    /// all are restored
    #[arg(long, group = "target", value_name = "FILE")]
    config: Option<PathBuf>,
    /// The ticket that the restore of the first member printed. All other members need it
    #[arg(long, conflicts_with_all = ["output", "subtree"])]
    ticket: Option<RestoreTicket>,
    /// Begin the history above this zxid too, in hexadecimal. Use it if a clock was wrong
    #[arg(long, value_parser = parse_hex, value_name = "ZXID")]
    #[arg(conflicts_with_all = ["output", "subtree", "ticket"])]
    above_zxid: Option<i64>,
    /// How long after the restore the server waits before it serves, because clients of the old
    /// data may still rely on their locks. Use 0 only if there are no such clients [default: the
    /// longest session timeout]
    #[arg(long, value_parser = parse_duration, value_name = "D")]
    #[arg(conflicts_with_all = ["output", "subtree"])]
    start_delay: Option<Duration>,
    /// Quarantine existing data of the directories, or replace the file of --output
    #[arg(long, conflicts_with = "subtree")]
    overwrite: bool,
    /// Write the state to this backup file
    #[arg(long, group = "target", value_name = "FILE")]
    output: Option<PathBuf>,
    /// Create this znode and its descendants in the running ensemble of --server
    #[arg(long, group = "target", value_parser = parse_znode_path, value_name = "PATH")]
    subtree: Option<String>,
    #[command(flatten)]
    subtree_args: SubtreeArgs,
}

pub(crate) fn run(options: &GlobalOptions, args: &RestoreArgs) -> Result {
    let (backup, newest_zxid) = with_spinner("reading the source", || read_source(options, args))?;
    if let Some(exact) = backup
        .next_exact_zxid()
        .filter(|_| !args.allow_inconsistent)
    {
        return Err(CliError::InvalidData(format!(
            "the state at zxid {} is inconsistent, because Apache's server applied later writes \
             while it wrote the snapshot: the nearest exact state is --to-zxid {exact}, and \
             another member may have the requested one",
            backup.zxid()
        )));
    }
    check_consistency(options, backup.summary(), args.allow_inconsistent)?;
    if let Some(top) = &args.subtree {
        block_on(subtree::restore(
            options,
            backup.tree(),
            top,
            &args.subtree_args,
        ))
    } else if let Some(path) = &args.output {
        let mut file = PendingFile::create(path, args.overwrite)?;
        with_spinner("writing the backup", || {
            backup.encode_file(|chunk| file.append(chunk))?;
            file.persist()
        })?;
        print_summary(options, path, backup.summary())
    } else {
        directories::restore(options, args, backup, newest_zxid)
    }
}

/// Returns the requested state, and the newest zxid that the source shows. The second can be
/// after the end of the replay.
fn read_source(options: &GlobalOptions, args: &RestoreArgs) -> Result<(Backup, Zxid)> {
    let source = args.source.as_path();
    let (file, data_dir, log_dir) = match args.logs.as_deref() {
        logs if source.is_dir() => (None, source, logs.unwrap_or(source)),
        Some(logs) => (Some(source), logs, logs),
        None if args.to_zxid.is_none() && args.to_time.is_none() => {
            let backup = Backup::read_file(&RealFileSystem, source)?;
            let zxid = backup.zxid();
            return Ok((backup, zxid));
        }
        None => return usage_error("a replay needs logs: name a data directory, or add --logs"),
    };
    let history = StoredHistory::open(Arc::new(RealFileSystem), data_dir, log_dir);
    let mut history = history.map_err(BackupError::from)?;
    let newest_zxid = history.newest_zxid().map_err(BackupError::from)?;
    let end = match (args.to_zxid, args.to_time) {
        (Some(zxid), _) => ReplayEnd::Zxid(Zxid(zxid)),
        (None, Some(time)) => find_time(&history, time.as_millisecond())?,
        (None, None) => ReplayEnd::EndOfLogs,
    };
    if file.is_none() {
        history = find_history(history, end)?;
    }
    if let Some(copy) = history.as_copy() {
        let notice = format_args!("reading the replaced copy {}", copy.path.display());
        print_notice(options.json, notice);
    }
    let backup = Backup::replay(&RealFileSystem, file, &history, end)?;
    let newest_zxid = newest_zxid.max(backup.zxid());
    Ok((backup, newest_zxid))
}
