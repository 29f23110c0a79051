//! `zk files restore-points`: shows which earlier states the files of a server can rebuild.
//! It prints the ranges of each replaced copy, and then those of the server's own files.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use jiff::Timestamp;
use serde_json::json;
use zk_proto::{TxnHeader, Zxid};
use zk_startup::backup::BackupError;
use zk_storage::{RealFileSystem, RestorePoint, StoredHistory};

use super::deletion_search::{DeletionBatch, UndoPoint, find_deletions};
use crate::error::{CliError, Result, print_notice};
use crate::output::{HexId, Printer, TextOrJson};
use crate::parse::parse_znode_path;

/// Options of `restore-points`.
#[derive(Debug, Args)]
pub(crate) struct RestorePointsArgs {
    /// The server's dataDir, or a quarantined copy
    source: PathBuf,
    /// The server's dataLogDir, if it differs from dataDir
    #[arg(long, value_name = "DIR")]
    logs: Option<PathBuf>,
    /// Also print each deletion of this znode or of descendants, and the --to-zxid that undoes it
    #[arg(long, value_parser = parse_znode_path, value_name = "PATH")]
    deleted: Option<String>,
}

pub(crate) fn run(args: &RestorePointsArgs, out: Printer) -> Result {
    let log_dir = args.logs.as_ref().unwrap_or(&args.source);
    let history = StoredHistory::open(Arc::new(RealFileSystem), &args.source, log_dir);
    let own = history.map_err(BackupError::from)?;
    let mut histories = own.replaced_copies().map_err(BackupError::from)?;
    histories.push(own);
    let mut oldest_point = None;
    let mut previous_end: Option<RestorePoint> = None;
    for history in &histories {
        for [oldest, newest] in history.restore_ranges().map_err(BackupError::from)? {
            if let Some(last) = previous_end.filter(|last| last.zxid.next() < oldest.zxid) {
                print_gap(last.zxid, oldest.zxid, out);
            }
            out.print(&describe_point("oldest", oldest, history))?;
            out.print(&describe_point("newest", newest, history))?;
            oldest_point.get_or_insert(oldest);
            previous_end = Some(newest);
        }
    }
    let Some(oldest_point) = oldest_point else {
        return Err(CliError::InvalidData(format!(
            "{} has no logged transaction after a snapshot, so it has no earlier state: try \
             another member",
            args.source.display()
        )));
    };
    // A leader's snapshot has no range until a transaction follows it.
    let own_start = histories
        .last()
        .map(StoredHistory::oldest_snapshot)
        .transpose();
    let own_start = own_start.map_err(BackupError::from)?.flatten();
    if let Some((last, start)) = previous_end
        .zip(own_start)
        .filter(|(last, start)| last.zxid < *start)
    {
        print_gap(last.zxid, start, out);
    }
    match &args.deleted {
        Some(path) => print_deletions(&histories, path, oldest_point, out),
        None => Ok(()),
    }
}

fn print_gap(last: Zxid, next: Zxid, out: Printer) {
    let notice = format_args!(
        "gap: this member may have missed transactions between the zxids {last} and {next}: for a \
         state in between, try another member"
    );
    print_notice(out.is_json(), notice);
}

fn print_deletions(
    histories: &[StoredHistory],
    path: &str,
    oldest_point: RestorePoint,
    out: Printer,
) -> Result {
    let mut has_found = false;
    for history in histories {
        for deletion in find_deletions(history, path).map_err(BackupError::from)? {
            out.print(&describe_deletion(&deletion, path, history))?;
            has_found = true;
        }
    }
    if has_found {
        return Ok(());
    }
    Err(CliError::InvalidData(format!(
        "no transaction in this member's files since {} has deleted {path} or a descendant: check \
         the path, try another member, or use an older backup",
        format_time(oldest_point.time_ms)
    )))
}

fn describe_deletion(deletion: &DeletionBatch, path: &str, history: &StoredHistory) -> TextOrJson {
    let TxnHeader { zxid, session, .. } = deletion.header;
    let time = format_time(deletion.header.time_ms);
    let (advice, to_zxid) = match deletion.undo_point {
        UndoPoint::Zxid(before) => (format!("undo it with --to-zxid {before}"), Some(before)),
        UndoPoint::TooOld => ("the state before it is too old".to_owned(), None),
        UndoPoint::Unknown => {
            let text = "it may have begun in transactions that this member lacks, so try another";
            (text.to_owned(), None)
        }
    };
    let what = if deletion.includes_top {
        path.to_owned()
    } else {
        format!("descendants of {path}")
    };
    let place = describe_copy(history);
    TextOrJson {
        text: format!("session {session} deleted {what} at {time}, zxid {zxid}{place}: {advice}"),
        json: json!({
            "deleted": path,
            "only_descendants": !deletion.includes_top,
            "time": time,
            "zxid": HexId(zxid.0),
            "session": HexId(session.0),
            "to_zxid": to_zxid.map(|zxid| HexId(zxid.0)),
            "copy": copy_path(history),
        }),
    }
}

fn describe_point(name: &str, point: RestorePoint, history: &StoredHistory) -> TextOrJson {
    let RestorePoint { zxid, time_ms } = point;
    let time = format_time(time_ms);
    TextOrJson {
        text: format!(
            "{name} state: {time}, zxid {zxid}{}",
            describe_copy(history)
        ),
        json: json!({
            "state": name,
            "time": time,
            "zxid": HexId(zxid.0),
            "copy": copy_path(history),
        }),
    }
}

/// Empty for the files of the named directory.
fn describe_copy(history: &StoredHistory) -> String {
    copy_path(history).map_or_else(String::new, |path| format!(", in {path}"))
}

fn copy_path(history: &StoredHistory) -> Option<String> {
    Some(history.as_copy()?.path.display().to_string())
}

/// The format that `--to-time` reads.
fn format_time(unix_ms: i64) -> String {
    match Timestamp::from_millisecond(unix_ms) {
        Ok(time) => format!("{time:.3}"),
        Err(_) => format!("{unix_ms} ms"),
    }
}
