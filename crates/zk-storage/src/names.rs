//! The names of the data files (`persistence.Util`, 3.9.5).
//!
//! Apache's server reads every file named `log.HEX…` or `snapshot.HEX…` as data, even with more
//! text after the number. All other files need different names.

use std::path::{Path, PathBuf};

use zk_proto::Zxid;

use crate::error::IoContext;
use crate::{DirEntry, FileSystem, IoError, IoOp};

/// The subdirectory of `dataDir` and `dataLogDir` that contains the data.
pub(crate) const VERSION_DIR: &str = "version-2";
/// A process locks this file while it uses the directory.
pub(crate) const LOCK_FILE: &str = "lock";
/// The flushed mark: see [`crate::log::flushed_mark`].
pub(crate) const FLUSHED_MARK_FILE: &str = "flushed";
/// The zeros that become the next log: see [`crate::log::next_log`].
pub(crate) const NEXT_LOG_FILE: &str = "next-log";
/// This file in the snapshot directory records that the logs have a directory of their own.
pub(crate) const SEPARATE_LOGS_FILE: &str = "separate-logs";
/// Describes an unfinished change of the history: see [`crate::intent`].
pub(crate) const INTENT_FILE: &str = "intent";
/// See [`crate::replication::epochs`].
pub(crate) const ACCEPTED_EPOCH_FILE: &str = "acceptedEpoch";
/// See [`crate::replication::epochs`].
pub(crate) const CURRENT_EPOCH_FILE: &str = "currentEpoch";
/// See [`crate::replication::history_files`].
pub(crate) const CLUSTER_ID_FILE: &str = "clusterId";
/// See [`crate::replication::history_files`].
pub(crate) const INCOMPLETE_FILE: &str = "incomplete";
/// See [`crate::replication::epochs`].
pub(crate) const NO_APACHE_MEMBERS_FILE: &str = "no-apache-members";
/// An operator creates this file to allow an empty database.
pub(crate) const INITIALIZE_FILE: &str = "initialize";

const LOG_PREFIX: &str = "log.";
const SNAPSHOT_PREFIX: &str = "snapshot.";
const PARTIAL_PREFIX: &str = "partial.";
const REMOVED_PREFIX: &str = "removed.";
/// See [`crate::restore::start_delay`].
const START_DELAY_PREFIX: &str = "start-delay.";
/// A quarantined copy adds this to the name of a file that no restore may read.
pub(crate) const HIDDEN_SUFFIX: &str = "~";

/// The directories of snapshots and of logs. If both paths lead to one directory, they are equal.
pub(crate) fn version_dirs(
    fs: &dyn FileSystem,
    data_dir: &Path,
    data_log_dir: &Path,
) -> (PathBuf, PathBuf) {
    let (snap_dir, log_dir) = (data_dir.join(VERSION_DIR), data_log_dir.join(VERSION_DIR));
    if fs.is_same_dir(&snap_dir, &log_dir) {
        (snap_dir.clone(), snap_dir)
    } else {
        (snap_dir, log_dir)
    }
}

pub(crate) fn is_log(name: &str) -> bool {
    name.starts_with(LOG_PREFIX)
}

pub(crate) fn is_snapshot(name: &str) -> bool {
    name.starts_with(SNAPSHOT_PREFIX)
}

/// Whether the file is an unfinished snapshot or copy.
pub(crate) fn is_partial(name: &str) -> bool {
    name.starts_with(PARTIAL_PREFIX)
}

/// The name of an unfinished copy of a file.
pub(crate) fn partial_copy_name(name: &str) -> String {
    format!("{PARTIAL_PREFIX}{name}")
}

/// The new name of a purged file, until its space is freed.
pub(crate) fn removed_file_name(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    format!("{REMOVED_PREFIX}{name}")
}

pub(crate) fn is_removed(name: &str) -> bool {
    name.starts_with(REMOVED_PREFIX)
}

pub(crate) fn is_hidden(path: &Path) -> bool {
    path.to_string_lossy().ends_with(HIDDEN_SUFFIX)
}

/// The name of a small file while it is being written.
pub(crate) fn temporary_file_name(name: &str) -> String {
    format!("{name}.tmp")
}

pub(crate) fn log_name(first: Zxid) -> String {
    format!("{LOG_PREFIX}{:x}", first.0)
}

pub(crate) fn snapshot_name(zxid: Zxid) -> String {
    format!("{SNAPSHOT_PREFIX}{:x}", zxid.0)
}

pub(crate) fn partial_snapshot_name(zxid: Zxid) -> String {
    format!("{PARTIAL_PREFIX}{}", snapshot_name(zxid))
}

pub(crate) fn start_delay_name(first: Zxid) -> String {
    format!("{START_DELAY_PREFIX}{:x}", first.0)
}

/// A file with a zxid in its name, such as a log or a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DataFile {
    pub(crate) zxid: Zxid,
    pub(crate) path: PathBuf,
    pub(crate) bytes: u64,
}

/// The logs in `dir`, oldest first.
pub(crate) fn list_logs(fs: &dyn FileSystem, dir: &Path) -> Result<Vec<DataFile>, IoError> {
    list_data_files(fs, dir, parse_log_name)
}

/// The snapshots in `dir`, oldest first, including compressed ones.
pub(crate) fn list_snapshots(fs: &dyn FileSystem, dir: &Path) -> Result<Vec<DataFile>, IoError> {
    list_data_files(fs, dir, parse_snapshot_name)
}

/// The start delays in `dir`, oldest first.
pub(crate) fn list_start_delays(fs: &dyn FileSystem, dir: &Path) -> Result<Vec<DataFile>, IoError> {
    list_data_files(fs, dir, |name| {
        parse_zxid(name.strip_prefix(START_DELAY_PREFIX)?)
    })
}

/// The logs and snapshots in `dir` whose names end with [`HIDDEN_SUFFIX`], oldest first.
pub(crate) fn list_hidden_files(fs: &dyn FileSystem, dir: &Path) -> Result<Vec<DataFile>, IoError> {
    list_data_files(fs, dir, |name| {
        let name = name.strip_suffix(HIDDEN_SUFFIX)?;
        let name = name.trim_end_matches(HIDDEN_SUFFIX);
        parse_snapshot_name(name).or(parse_log_name(name))
    })
}

/// Logs the files that look like logs or snapshots, and that the lists leave out.
pub(crate) fn warn_about_invalid_names(fs: &dyn FileSystem, dir: &Path) -> Result<(), IoError> {
    for DirEntry { name, .. } in fs.list(dir).context(IoOp::List, dir)? {
        let is_valid = parse_log_name(&name)
            .or(parse_snapshot_name(&name))
            .is_some();
        if !is_valid && (is_log(&name) || is_snapshot(&name)) {
            tracing::warn!(
                "ignoring {}: its name is not valid",
                dir.join(name).display()
            );
        }
    }
    Ok(())
}

/// Sorts the files of a quarantined copy into snapshots and logs, and keeps their order. This
/// leaves out the hidden files.
pub(crate) fn split_data_files(files: &[(PathBuf, u64)]) -> (Vec<DataFile>, Vec<DataFile>) {
    let select = |parse: fn(&str) -> Option<Zxid>| {
        let parsed = files.iter().filter_map(|(path, bytes)| {
            Some(DataFile {
                zxid: parse(path.file_name()?.to_str()?)?,
                path: path.clone(),
                bytes: *bytes,
            })
        });
        parsed.collect()
    };
    (select(parse_snapshot_name), select(parse_log_name))
}

fn list_data_files(
    fs: &dyn FileSystem,
    dir: &Path,
    parse: fn(&str) -> Option<Zxid>,
) -> Result<Vec<DataFile>, IoError> {
    let mut files = Vec::new();
    for DirEntry { name, bytes } in fs.list(dir).context(IoOp::List, dir)? {
        if let Some(zxid) = parse(&name) {
            let path = dir.join(name);
            files.push(DataFile { zxid, path, bytes });
        }
    }
    files.sort_by_key(|file| file.zxid);
    Ok(files)
}

fn parse_log_name(name: &str) -> Option<Zxid> {
    parse_zxid(name.strip_prefix(LOG_PREFIX)?)
}

fn parse_snapshot_name(name: &str) -> Option<Zxid> {
    let rest = name.strip_prefix(SNAPSHOT_PREFIX)?;
    let number = rest.strip_suffix(".gz").or(rest.strip_suffix(".snappy"));
    parse_zxid(number.unwrap_or(rest))
}

/// Accepts only one spelling of each number, so that no two files have the same zxid.
fn parse_zxid(number: &str) -> Option<Zxid> {
    let zxid = i64::from_str_radix(number, 16).ok()?;
    (format!("{zxid:x}") == number).then_some(Zxid(zxid))
}
