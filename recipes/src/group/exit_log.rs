//! Shows whether the owner of a deleted znode has left on purpose.
//!
//! ```text
//!  <parent>/<directory>/<number>  persistent; lines "<first czxid> <last czxid> <id>"
//! ```
//!
//! An owner that leaves on purpose adds a line at the top of an exit log before it deletes its
//! znode. The line has the czxids of its first and last znode in hexadecimal, which distinguish the
//! owner from an earlier or later process with the same id. The sum of the id's bytes selects the
//! log, so that owners that leave together rarely conflict.

use std::ops::RangeInclusive;

use bytes::Bytes;
use tracing::warn;
use zk_client::__private::ValueNode;
use zk_client::{ErrorKind, Handle};
use zk_proto::inheritance::AclRole;

use super::keep_alive::KeepAliveNode;
use crate::error::{Error, Result};
use crate::guard::held_nodes::delete_owned_node;
use crate::layout::{child_path, is_exit_log, parse_exit_line};
use crate::support::attempts::{RetryExt, until_session_ends};

/// The size of all logs in one directory.
const DIRECTORY_BYTES_MAX: usize = 256 << 10;

/// The directory of some exit logs. All its clients must agree on their number.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ExitLogLayout {
    pub(crate) directory: &'static str,
    pub(crate) log_count: usize,
}

/// The exit log that has the lines of one id.
#[derive(Debug)]
pub(crate) struct ExitLog {
    path: String,
    /// The znode whose ACL a new log inherits.
    acl_source: String,
    id: String,
    bytes_max: usize,
}

impl ExitLog {
    /// The directory of the logs is a child of the znode `parent`.
    pub(crate) fn new(parent: &str, layout: ExitLogLayout, id: &str) -> Self {
        let number = id.bytes().map(usize::from).sum::<usize>() % layout.log_count;
        Self {
            path: child_path(parent, &format!("{}/{number}", layout.directory)),
            acl_source: parent.to_owned(),
            id: id.to_owned(),
            bytes_max: DIRECTORY_BYTES_MAX / layout.log_count,
        }
    }

    /// Reads the czxids of the znodes whose owners had this id, and have left on purpose.
    pub(crate) async fn read_exits(&self, zk: &Handle) -> Result<Vec<RangeInclusive<i64>>> {
        let log = match zk.get(&*self.path).optional().await {
            Err(error) if error.kind() == ErrorKind::NoAuth => {
                warn!(path = self.path, %error, "cannot read whether a client has left on purpose");
                return Ok(Vec::new());
            }
            log => log?.map_or_else(Bytes::new, |log| log.data),
        };

        let log = String::from_utf8_lossy(&log);
        let exits = log.lines().filter_map(parse_exit_line);
        let own_exits = exits.filter_map(|(czxids, id)| (id == self.id).then_some(czxids));
        Ok(own_exits.collect())
    }

    /// Records the exit, and deletes the znode.
    pub(crate) async fn leave(&self, node: KeepAliveNode) -> Result<()> {
        let Some((node, first_czxid)) = node.stop().await? else {
            return Ok(());
        };

        let line = format!(
            "{:016x} {:016x} {}\n",
            first_czxid.0,
            node.stat().czxid.0,
            self.id
        );
        let zk = node.session().until_answered();
        let zk = zk.with_acl_source(&self.acl_source, AclRole::Directory);
        let log = ValueNode::new(&zk, &self.path);
        let add_line = log.update(|log| {
            let old_lines: &[u8] = log.map_or(&[], |log| &log.data);
            if !is_exit_log(old_lines) {
                return Err(Error::ForeignZnode {
                    path: self.path.clone(),
                    expected: "an exit log",
                });
            }
            Ok((
                Some(prepend_exit_line(&line, old_lines, self.bytes_max)),
                (),
            ))
        });
        let logged = until_session_ends(node.session(), add_line).await;

        // The znode disappears even if its owner could not write the log.
        let path = node.path().to_owned();
        let deleted = delete_owned_node(node).await;
        match logged {
            Ok(()) => deleted,
            Err(error) if error.kind() == Some(&ErrorKind::QuotaExceeded) => {
                warn!(path, %error, "the client has left, but counts as failed");
                deleted
            }
            Err(error) => Err(Error::after_write(error)),
        }
    }
}

/// Adds a line at the top of an exit log, and drops the oldest lines that no longer fit.
fn prepend_exit_line(line: &str, log: &[u8], bytes_max: usize) -> Bytes {
    let mut lines = [line.as_bytes(), log].concat();
    lines.truncate(bytes_max.max(line.len()));
    if let Some(last_newline) = lines.iter().rposition(|byte| *byte == b'\n') {
        lines.truncate(last_newline + 1);
    }
    lines.into()
}
