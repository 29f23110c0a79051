//! The audit log: one line for each change that a client requested
//! (`org.apache.zookeeper.audit`, 3.9.5).
//!
//! ```text
//! session=0x1…⇥user=127.0.0.1,bob⇥ip=127.0.0.1⇥operation=delete⇥znode=/a⇥result=success
//! ```
//!
//! Tabs separate the fields. The lines are part of the server's log, under the target `audit`.
//!
//! A thread of its own formats the lines, and waits for the reader of the log. While it is far
//! behind, the writes of clients wait. If it makes no progress, the server continues, and drops and
//! counts the writes beyond a limit.

use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{io, thread};

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::{error, info};
use zk_proto::{Acl, CreateMode, OpCode, Perms, Reader, Record as _, Txn, TxnHeader, TxnRecord};
use zk_server_core::{AuditedChange, AuditedWrite};

use crate::context::ServerContext;
use crate::four_letter::environment;
use crate::limits::log_limit::warn_limited;
use crate::stats::to_millis;

/// The thread drops work beyond these bytes, or beyond a quarter of the memory budget.
const BACKLOG_BYTES_MAX: usize = 32 << 20;
/// The path of a refused write is cut, because no limit has applied to it.
const REFUSED_PATH_CHARS_MAX: usize = 1024;
/// After this time without a line, nobody reads the log, and nothing waits for it.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);
/// A longer list of users is cut, because each line of a multi repeats it.
const USERS_CHARS_MAX: usize = 256;

/// The loop's end of the audit log.
pub(crate) struct AuditLog {
    jobs: mpsc::Sender<(AuditJob, usize)>,
    backlog: Arc<AuditBacklog>,
}

enum AuditJob {
    Write(Box<AuditedWrite>),
    /// The record of a closeSession.
    SessionEnd(Bytes),
}

struct AuditBacklog {
    server: Arc<ServerContext>,
    bytes: AtomicUsize,
    /// When the thread last began a job or wrote a line, in ms since the server's start.
    progress_ms: AtomicU64,
}

/// Waits for the end of the audit thread.
pub(crate) struct AuditJoinHandle(oneshot::Receiver<()>, Arc<AuditBacklog>);

impl AuditLog {
    /// Starts the thread, which logs the start of the server. It logs the stop of the server and
    /// ends when the log is dropped.
    pub(crate) fn start(server: &Arc<ServerContext>) -> io::Result<(Self, AuditJoinHandle)> {
        let backlog = Arc::new(AuditBacklog {
            server: Arc::clone(server),
            bytes: AtomicUsize::new(0),
            progress_ms: AtomicU64::new(0),
        });
        let ((jobs, received), (ended, has_ended)) = (mpsc::channel(), oneshot::channel());
        let shared = Arc::clone(&backlog);
        thread::Builder::new().name("audit".into()).spawn(move || {
            shared.write_all(received);
            _ = ended.send(());
        })?;
        let join = AuditJoinHandle(has_ended, Arc::clone(&backlog));
        Ok((Self { jobs, backlog }, join))
    }

    /// Whether the writes of clients should wait for the log.
    pub(crate) fn is_behind(&self) -> bool {
        self.backlog.bytes.load(Relaxed) > self.backlog.bytes_max() / 8
            && !self.backlog.is_stalled()
    }

    pub(crate) fn log_write(&self, mut write: Box<AuditedWrite>) {
        if let ([change], Some(false)) = (&mut write.changes[..], write.is_applied) {
            change.path = format!("{:.REFUSED_PATH_CHARS_MAX$}", change.path);
        }
        let acl_bytes =
            |entry: &Acl| size_of_val(entry) + entry.id.scheme.len() + entry.id.id.len();
        let change_bytes = |change: &AuditedChange| {
            size_of_val(change)
                + change.path.len()
                + change.acl.iter().map(acl_bytes).sum::<usize>()
        };
        let users = write.users.iter().map(|id| size_of_val(id) + id.id.len());
        let bytes: usize = write.changes.iter().map(change_bytes).chain(users).sum();
        self.send(AuditJob::Write(write), size_of::<AuditedWrite>() + bytes);
    }

    /// If the transaction closes a session, logs the ephemeral znodes that it deletes. Every server
    /// does this when it appends the transaction.
    pub(crate) fn log_session_end(&self, record: &Bytes) {
        let header = TxnHeader::decode(&mut Reader::new(record));
        if header.is_ok_and(|header| header.op == OpCode::CLOSE_SESSION) {
            // A copy, because the record shares its buffer with other transactions.
            let job = AuditJob::SessionEnd(Bytes::copy_from_slice(record));
            self.send(job, record.len());
        }
    }

    fn send(&self, job: AuditJob, bytes: usize) {
        let backlog = &self.backlog;
        if backlog.bytes.load(Relaxed) > backlog.bytes_max() {
            return warn_limited!("dropping audit lines, because nobody reads the log");
        }
        if backlog.bytes.fetch_add(bytes, Relaxed) == 0 {
            backlog.note_progress();
        }
        backlog.server.memory.charge(bytes);
        let sent = self.jobs.send((job, bytes));
        sent.expect("the audit thread runs until the log is dropped");
    }
}

impl AuditJoinHandle {
    /// Waits until all lines are written, or until nobody reads them.
    pub(crate) async fn join(mut self) {
        while timeout(STALL_TIMEOUT, &mut self.0).await.is_err() && !self.1.is_stalled() {}
    }
}

impl AuditBacklog {
    fn bytes_max(&self) -> usize {
        BACKLOG_BYTES_MAX.min(self.server.memory.limit_bytes() / 4)
    }

    fn note_progress(&self) {
        self.progress_ms
            .store(to_millis(self.server.clock.elapsed()), Relaxed);
    }

    fn is_stalled(&self) -> bool {
        let progress = Duration::from_millis(self.progress_ms.load(Relaxed));
        self.server.clock.elapsed() > progress + STALL_TIMEOUT
    }

    fn write_all(&self, jobs: mpsc::Receiver<(AuditJob, usize)>) {
        let user = environment::user_name();
        let server_event = |operation| [("user", Some(&*user)), ("operation", Some(operation))];
        self.write_line(&server_event("serverStart"), Some(true));
        for (job, bytes) in jobs {
            match job {
                AuditJob::Write(write) => self.write_changes(&write),
                AuditJob::SessionEnd(record) => self.write_session_end(&record, &user),
            }
            self.bytes.fetch_sub(bytes, Relaxed);
            self.server.memory.release(bytes);
        }
        self.write_line(&server_event("serverStop"), None);
    }

    fn write_changes(&self, write: &AuditedWrite) {
        let session = format!("{:#x}", write.session.0);
        let names = write.users.iter().map(|id| id.id.as_str());
        let mut names: Vec<_> = names.filter(|name| !name.is_empty()).collect();
        names.dedup();
        let users = format!("{:.USERS_CHARS_MAX$}", names.join(","));
        let write_line = |operation, path, mode: Option<CreateMode>, acl: Option<&str>| {
            let fields = [
                ("session", Some(&*session)),
                ("user", Some(&*users)),
                ("ip", names.first().copied()),
                ("operation", Some(operation)),
                ("znode", path),
                ("znode_type", mode.map(znode_type_name)),
                ("acl", acl),
            ];
            self.write_line(&fields, write.is_applied);
        };
        if write.is_multi && write.is_applied == Some(false) {
            return write_line("multiOperation", None, None, None);
        }
        for change in &write.changes {
            let (mut path, mut acl) = (Some(&*change.path), None::<String>);
            let operation = match change.op {
                OpCode::CREATE => "create",
                OpCode::DELETE => "delete",
                OpCode::SET_DATA => "setData",
                OpCode::SET_ACL => {
                    acl = Some(change.acl.iter().map(format_acl_entry).collect());
                    "setAcl"
                }
                _ => {
                    path = path.filter(|_| write.is_applied != Some(false));
                    "reconfig"
                }
            };
            write_line(operation, path, change.mode, acl.as_deref());
        }
    }

    fn write_session_end(&self, record: &Bytes, user: &str) {
        let Ok(TxnRecord {
            header,
            txn: Txn::CloseSession { paths: Some(paths) },
            ..
        }) = TxnRecord::decode(&mut Reader::new(record))
        else {
            return;
        };
        let session = format!("{:#x}", header.session.0);
        for path in paths {
            let operation = "ephemeralZNodeDeletionOnSessionCloseOrExpire";
            let fields = [
                ("session", Some(&*session)),
                ("user", Some(user)),
                ("operation", Some(operation)),
                ("znode", Some(&*path)),
            ];
            self.write_line(&fields, Some(true));
        }
    }

    /// Writes a line. Fields without a value are omitted. Control characters are escaped, because a
    /// client could use them to forge fields and lines.
    fn write_line(&self, fields: &[(&str, Option<&str>)], is_applied: Option<bool>) {
        let mut line = String::new();
        for &(name, value) in fields {
            let Some(value) = value else { continue };
            _ = write!(line, "{name}=");
            for character in value.chars() {
                if character.is_control() || matches!(character, '\u{2028}' | '\u{2029}') {
                    line.extend(character.escape_default());
                } else {
                    line.push(character);
                }
            }
            line.push('\t');
        }
        match is_applied {
            Some(true) => info!(target: "audit", "{line}result=success"),
            Some(false) => error!(target: "audit", "{line}result=failure"),
            None => info!(target: "audit", "{line}result=invoked"),
        }
        self.note_progress();
    }
}

const fn znode_type_name(mode: CreateMode) -> &'static str {
    match mode {
        CreateMode::Persistent => "persistent",
        CreateMode::Ephemeral => "ephemeral",
        CreateMode::PersistentSequential => "persistent_sequential",
        CreateMode::EphemeralSequential => "ephemeral_sequential",
        CreateMode::Container => "container",
        CreateMode::PersistentWithTtl => "persistent_with_ttl",
        CreateMode::PersistentSequentialWithTtl => "persistent_sequential_with_ttl",
    }
}

/// An entry of an ACL, such as `world:anyone:cdrwa`. The hash of a password is replaced by `x`.
/// Clients without the permission ADMIN see the same text.
fn format_acl_entry(Acl { perms, id }: &Acl) -> String {
    let name = match (id.scheme.as_str(), id.id.split_once(':')) {
        ("digest", Some((user, _))) => format!("{user}:x"),
        _ => id.id.clone(),
    };
    let letters = [
        (Perms::CREATE, 'c'),
        (Perms::DELETE, 'd'),
        (Perms::READ, 'r'),
        (Perms::WRITE, 'w'),
        (Perms::ADMIN, 'a'),
    ];
    let letters = letters.iter().filter(|(perm, _)| perms.intersects(*perm));
    let letters: String = letters.map(|(_, letter)| letter).collect();
    format!("{}:{name}:{letters}", id.scheme)
}
