//! `zk files restore-points`: shows which earlier states the files of a server can rebuild.
//! It prints one range for each replaced copy, and then the range of the server's own files.

use std::collections::BTreeMap;
use std::mem;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use jiff::Timestamp;
use serde_json::json;
use zk_proto::{SessionId, Txn, TxnHeader, TxnRecord, Zxid};
use zk_startup::backup::BackupError;
use zk_storage::{RealFileSystem, RestorePoint, StoredHistory};

use crate::error::{CliError, Result, print_notice};
use crate::output::{HexId, Printer, TextOrJson};
use crate::parse::parse_znode_path;

/// Two deletions of a session belong to one `deleteall` if they are at most this far apart.
const DELETEALL_PAUSE_MS_MAX: i64 = 10_000;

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
    for history in &histories {
        if let Some([oldest, newest]) = history.restore_points().map_err(BackupError::from)? {
            out.print(&describe_point("oldest", oldest, history))?;
            out.print(&describe_point("newest", newest, history))?;
            oldest_point.get_or_insert(oldest);
        }
    }
    let Some(oldest_point) = oldest_point else {
        return Err(CliError::InvalidData(format!(
            "{} has no logged transaction after a snapshot, so it has no earlier state: try \
             another member",
            args.source.display()
        )));
    };
    if histories.len() > 1 {
        let notice = "this member may have missed transactions between these ranges: if the \
                      mistake is not in its files, try another member";
        print_notice(out.is_json(), format_args!("{notice}"));
    }
    match &args.deleted {
        Some(path) => print_deletions(&histories, path, oldest_point, out),
        None => Ok(()),
    }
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
            out.print(&deletion.describe(path, history))?;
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

/// Consecutive deletions of one session in the subtree, as `deleteall` sends them.
#[derive(Debug)]
struct DeletionBatch {
    /// The last of the transactions.
    header: TxnHeader,
    /// Whether that transaction deleted the znode itself. Otherwise only descendants were deleted.
    includes_top: bool,
    /// The last transaction before the session began to delete the descendants of the znode. `None`
    /// if the files cannot rebuild that state.
    zxid_before: Option<Zxid>,
}

impl DeletionBatch {
    fn describe(&self, path: &str, history: &StoredHistory) -> TextOrJson {
        let TxnHeader { zxid, session, .. } = self.header;
        let time = format_time(self.header.time_ms);
        let advice = match self.zxid_before {
            Some(before) => format!("undo it with --to-zxid {before}"),
            None => "the state before it is too old".to_owned(),
        };
        let what = if self.includes_top {
            path.to_owned()
        } else {
            format!("descendants of {path}")
        };
        let place = describe_copy(history);
        TextOrJson {
            text: format!(
                "session {session} deleted {what} at {time}, zxid {zxid}{place}: {advice}"
            ),
            json: json!({
                "deleted": path,
                "only_descendants": !self.includes_top,
                "time": time,
                "zxid": HexId(zxid.0),
                "session": HexId(session.0),
                "to_zxid": self.zxid_before.map(|zxid| HexId(zxid.0)),
                "copy": copy_path(history),
            }),
        }
    }
}

/// Follows the deletions in one subtree through the transactions.
#[derive(Debug)]
struct DeletionSearch<'a> {
    path: &'a str,
    /// The newest state that the search has passed.
    last_zxid: Option<Zxid>,
    /// The newest deletion of each session that may be in the middle of a `deleteall`.
    in_progress: BTreeMap<SessionId, DeletionBatch>,
    found: Vec<DeletionBatch>,
}

impl DeletionSearch<'_> {
    fn on_txn(&mut self, record: &TxnRecord) {
        let header = record.header;
        let previous_zxid = self.last_zxid.replace(header.zxid);
        let deleted = deleted_paths(&record.txn);
        if !deleted.iter().any(|path| self.is_in_subtree(path)) {
            return;
        }
        let includes_top = deleted.contains(&self.path);
        if !includes_top && matches!(record.txn, Txn::CloseSession { .. }) {
            // Ephemeral descendants end with their session, and no restore creates them.
            return;
        }
        let ended = self.in_progress.extract_if(.., |_, earlier| {
            header.time_ms.saturating_sub(earlier.header.time_ms) > DELETEALL_PAUSE_MS_MAX
        });
        self.found.extend(ended.map(|(_, deletion)| deletion));
        let zxid_before = match self.in_progress.remove(&header.session) {
            Some(earlier) => earlier.zxid_before,
            None => previous_zxid.filter(|&previous| previous < header.zxid),
        };
        let deletion = DeletionBatch {
            header,
            includes_top,
            zxid_before,
        };
        if includes_top {
            self.found.push(deletion);
            self.finish_deletions();
        } else {
            self.in_progress.insert(header.session, deletion);
        }
    }

    fn finish_deletions(&mut self) {
        let ended = mem::take(&mut self.in_progress);
        self.found.extend(ended.into_values());
    }

    fn is_in_subtree(&self, path: &str) -> bool {
        let rest = path.strip_prefix(self.path.trim_end_matches('/'));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

fn find_deletions(
    history: &StoredHistory,
    path: &str,
) -> std::result::Result<Vec<DeletionBatch>, zk_storage::IoError> {
    let mut search = DeletionSearch {
        path,
        last_zxid: history.oldest_snapshot()?,
        in_progress: BTreeMap::new(),
        found: Vec::new(),
    };
    history.visit_restorable_txns(|record| {
        search.on_txn(record);
        ControlFlow::Continue(())
    })?;
    search.finish_deletions();
    search.found.sort_by_key(|deletion| deletion.header.zxid);
    Ok(search.found)
}

fn deleted_paths(txn: &Txn) -> Vec<&str> {
    match txn {
        Txn::Delete { path } => vec![path],
        Txn::CloseSession { paths: Some(paths) } => paths.iter().map(String::as_str).collect(),
        // A multi with an error has changed nothing.
        Txn::Multi(parts) if !parts.iter().any(|(_, part)| matches!(part, Txn::Error(_))) => parts
            .iter()
            .flat_map(|(_, part)| deleted_paths(part))
            .collect(),
        _ => Vec::new(),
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
