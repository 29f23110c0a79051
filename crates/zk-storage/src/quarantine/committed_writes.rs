//! Searches a leader's snapshot for proof that it lacks committed transactions.
//!
//! A newer zxid does not show that the snapshot continues this server's history. But a transaction
//! leaves traces in the Stats that later transactions preserve:
//!
//! | Transaction | Holds in every later tree of the same history |
//! |---|---|
//! | any | a Stat that has its zxid also has its time |
//! | create, delete | no older znode has the path |
//! | setData | the znode has this zxid, or a newer zxid and a higher version |
//! | create | the parent's cversion counts this creation and that of every younger child |
//!
//! A contradiction proves a loss. The absence of one proves nothing: this module checks only the
//! newest writes, and a deleted znode has no Stat.

use std::collections::{BTreeMap, VecDeque};

use zk_proto::{CreateTxn, SnapshotNode, StatPersisted, Txn, Zxid};

use crate::directories::DataDirectories;
use crate::{IoError, SnapshotFile, SnapshotPart, SnapshotReadError, TxnLogItem, TxnLogReader};
use crate::{names, read_snapshot};

/// Only this many of the newest traces are checked.
const TRACES_MAX: usize = 2048;
/// Writes to longer paths are not checked.
const PATH_BYTES_MAX: usize = 1024;
/// The most bytes of logs that are read. The leader waits in the meantime.
const LOG_BYTES_MAX: u64 = 256 << 20;
/// Servers change the znodes below this path without transactions.
const SYSTEM_PREFIX: &str = "/zookeeper/";

/// The traces of this server's newest committed writes.
#[derive(Debug, Default)]
pub(crate) struct CommittedWrites {
    times_ms: BTreeMap<Zxid, i64>,
    traces_by_path: BTreeMap<String, Vec<(Zxid, StatEvidence)>>,
    /// For a parent in the snapshot: a transaction, and how many younger children can still follow.
    later_creations: BTreeMap<String, (Zxid, i32)>,
}

#[derive(Debug, Clone, Copy)]
enum StatEvidence {
    CreatedOrDeleted,
    DataSet { version: i32 },
    ChildCreated { cversion: i32 },
}

impl CommittedWrites {
    /// Reads the newest writes up to `committed`. An unreadable file only weakens the search.
    pub(crate) fn read(dirs: &DataDirectories, committed: Zxid) -> Self {
        let mut writes = Self::default();
        if let Some(base) = dirs
            .recovery_files
            .snapshot()
            .filter(|_| committed > Zxid::ZERO)
        {
            let logs = writes.read_logs(dirs, base.zxid, committed);
            let root = writes.read_root(dirs, &base, committed);
            if let Err(error) = root.and(logs.map_err(Into::into)) {
                tracing::warn!(%error, "cannot compare the leader's snapshot with the old data");
            }
        }
        writes
    }

    /// Returns a committed transaction that this znode of the snapshot of `snapshot_zxid`
    /// contradicts. Parents must come before their children.
    pub(crate) fn find_lost_txn(
        &mut self,
        node: &SnapshotNode<'_>,
        snapshot_zxid: Zxid,
    ) -> Option<Zxid> {
        let (path, stat) = (node.path, &node.stat);
        if path.starts_with(SYSTEM_PREFIX) {
            return None;
        }
        for (zxid, time_ms) in [(stat.czxid, stat.ctime), (stat.mzxid, stat.mtime)] {
            if self
                .times_ms
                .get(&zxid)
                .is_some_and(|&known| known != time_ms)
            {
                return Some(zxid);
            }
        }
        // Apache's snapshots can contain children that are newer than the Stat of their parent.
        if let Some((parent, _)) = path.rsplit_once('/')
            && let Some((zxid, left)) = self.later_creations.get_mut(parent)
            && (zxid.next()..=snapshot_zxid).contains(&stat.czxid)
        {
            *left -= 1;
            if *left < 0 {
                return Some(*zxid);
            }
        }
        self.check_traces(path, stat)
    }

    fn check_traces(&mut self, path: &str, stat: &StatPersisted) -> Option<Zxid> {
        let traces = self.traces_by_path.get(path)?;
        for &(zxid, trace) in traces.iter().filter(|(zxid, _)| stat.czxid < *zxid) {
            let is_lost = match trace {
                StatEvidence::CreatedOrDeleted => true,
                StatEvidence::DataSet { version } => {
                    stat.mzxid < zxid || stat.mzxid > zxid && stat.version.wrapping_sub(version) < 1
                }
                // Old logs have no cversion, and a cversion stops at its maximum.
                StatEvidence::ChildCreated { cversion }
                    if cversion < 0 || !(0..i32::MAX).contains(&stat.cversion) =>
                {
                    false
                }
                StatEvidence::ChildCreated { cversion } => {
                    let later = (zxid, stat.cversion - cversion);
                    self.later_creations.entry(path.to_owned()).or_insert(later);
                    stat.cversion < cversion
                }
            };
            if is_lost {
                return Some(zxid);
            }
        }
        None
    }

    /// Adds the traces in the logs, newest first.
    fn read_logs(
        &mut self,
        dirs: &DataDirectories,
        base: Zxid,
        committed: Zxid,
    ) -> Result<(), IoError> {
        // Apache's server leaves logs of earlier epochs whose last transactions never committed.
        let zxids = Zxid::of_epoch(base.epoch())..=committed;
        let (mut traces_left, mut bytes) = (TRACES_MAX, 0);
        for log in names::list_logs(&*dirs.fs, &dirs.log_dir)?.iter().rev() {
            bytes += log.bytes;
            if traces_left == 0 || bytes > LOG_BYTES_MAX {
                break;
            }
            let mut newest = VecDeque::new();
            for item in TxnLogReader::open(&*dirs.fs, &log.path)? {
                match item? {
                    TxnLogItem::Txn {
                        record: Ok(record), ..
                    } if zxids.contains(&record.header.zxid) => {
                        visit_traces(&record.txn, &mut |path, trace| {
                            if path.len() <= PATH_BYTES_MAX {
                                newest.push_front((record.header, path.to_owned(), trace));
                                newest.truncate(traces_left);
                            }
                        });
                    }
                    TxnLogItem::Corruption { .. } => break,
                    _ => {}
                }
            }
            traces_left -= newest.len();
            for (header, path, trace) in newest {
                self.times_ms.insert(header.zxid, header.time_ms);
                self.traces_by_path
                    .entry(path)
                    .or_default()
                    .push((header.zxid, trace));
            }
        }
        Ok(())
    }

    /// Adds the root of this server's snapshot. It is the only znode that every other tree has too.
    fn read_root(
        &mut self,
        dirs: &DataDirectories,
        base: &SnapshotFile,
        committed: Zxid,
    ) -> Result<(), SnapshotReadError> {
        let mut root = None;
        let read = read_snapshot(&*dirs.fs, &base.path, |_, part| match part {
            SnapshotPart::Node(node) => {
                root = Some(node.stat);
                Err("only the first znode is needed".into())
            }
            SnapshotPart::Session(_) | SnapshotPart::Acl(..) => Ok(()),
        });
        let Some(StatPersisted {
            pzxid, cversion, ..
        }) = root
        else {
            return read.map(drop);
        };
        let zxid = pzxid.max(base.zxid);
        if zxid <= committed {
            let traces = self.traces_by_path.entry(String::new()).or_default();
            traces.push((zxid, StatEvidence::ChildCreated { cversion }));
        }
        Ok(())
    }
}

/// Passes each trace of a transaction to `visit`. The root has the empty path, as in a snapshot.
fn visit_traces(txn: &Txn, visit: &mut dyn FnMut(&str, StatEvidence)) {
    match txn {
        Txn::Create(CreateTxn {
            path,
            parent_cversion,
            ..
        })
        | Txn::CreateContainer {
            path,
            parent_cversion,
            ..
        }
        | Txn::CreateTtl {
            path,
            parent_cversion,
            ..
        } => {
            visit(path, StatEvidence::CreatedOrDeleted);
            if let Some((parent, _)) = path.rsplit_once('/') {
                let cversion = *parent_cversion;
                visit(parent, StatEvidence::ChildCreated { cversion });
            }
        }
        Txn::Delete { path } => visit(path, StatEvidence::CreatedOrDeleted),
        Txn::SetData { path, version, .. } => {
            visit(
                path.trim_end_matches('/'),
                StatEvidence::DataSet { version: *version },
            );
        }
        Txn::Multi(parts) if !parts.iter().any(|(_, part)| matches!(part, Txn::Error(_))) => {
            for (_, part) in parts {
                visit_traces(part, visit);
            }
        }
        _ => {}
    }
}
