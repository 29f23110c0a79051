//! Closes sessions, and deletes their ephemerals in chunks.

use alloc::string::String;
use alloc::vec::Vec;

use zk_proto::{OpCode, SessionId, Txn, Xid};

use super::outstanding_changes::{EphemeralCursor, PendingNode};
use super::{PrepProcessor, PreparedTxn, TXN_OVERHEAD_BYTES, requested_parent};
use crate::tree::Tree;

/// Bytes of the length that precedes each string and the list.
const LENGTH_PREFIX_BYTES: usize = 4;

/// A closing session, with some of its ephemerals deleted.
#[derive(Debug)]
pub(super) struct ClosingSession {
    xid: Xid,
    time_ms: i64,
    ephemerals: EphemeralCursor,
    /// The paths of the deleted ephemerals. `None` if the transaction does not list them.
    paths: Option<Vec<String>>,
    /// Length of the transaction's record with these paths.
    record_bytes: usize,
}

impl PrepProcessor {
    /// Makes the transaction that closes a session and deletes its ephemerals, including those
    /// whose creation is outstanding.
    ///
    /// Returns `None` if there are many ephemerals. The caller then has to call
    /// [`resume_close_session`](Self::resume_close_session) until it returns the transaction. No
    /// other transaction may be prepared or applied before.
    pub(crate) fn prepare_close_session(
        &mut self,
        tree: &Tree,
        session: SessionId,
        xid: Xid,
        time_ms: i64,
    ) -> Option<PreparedTxn> {
        self.closing_session = Some(ClosingSession {
            xid,
            time_ms,
            ephemerals: EphemeralCursor::new(session),
            paths: self.config.close_session_paths.then(Vec::new),
            record_bytes: TXN_OVERHEAD_BYTES + LENGTH_PREFIX_BYTES,
        });
        self.resume_close_session(tree)
    }

    /// Deletes the next ephemerals of the closing session. Returns the transaction after the last
    /// ones.
    ///
    /// # Panics
    /// If no session is closing.
    pub(crate) fn resume_close_session(&mut self, tree: &Tree) -> Option<PreparedTxn> {
        let mut closing = self.closing_session.take().expect("a session is closing");
        let steps_max = self.config.chunk_steps;
        let next = self
            .outstanding
            .next_ephemerals(tree, &mut closing.ephemerals, steps_max);
        self.delete_ephemerals(tree, &next);
        if let Some(paths) = &mut closing.paths {
            let next = next.into_iter().map(|(path, _)| path);
            paths.extend(
                next.inspect(|path| closing.record_bytes += LENGTH_PREFIX_BYTES + path.len()),
            );
        }
        if closing.record_bytes > self.config.limits.txn_bytes_max {
            closing.paths = None;
        }
        if closing.ephemerals.has_next() {
            self.closing_session = Some(closing);
            return None;
        }
        Some(self.finish_close_session(closing))
    }

    fn finish_close_session(&mut self, closing: ClosingSession) -> PreparedTxn {
        let session = closing.ephemerals.session();
        let is_too_long = closing.record_bytes > self.config.limits.txn_bytes_max;
        let paths = closing.paths;
        let txn = Txn::CloseSession { paths };
        let op = OpCode::CLOSE_SESSION;
        let prepared = self.assign_zxid(session, closing.xid, closing.time_ms, op, txn);
        // The list is not necessary, because each server finds the ephemerals of the session
        // itself. Without the list, Apache's server would read a digest as the list, so the digest
        // is left out too.
        let digest = prepared.digest.filter(|_| !is_too_long);
        PreparedTxn { digest, ..prepared }
    }

    fn delete_ephemerals(&mut self, tree: &Tree, owned: &[(String, PendingNode)]) {
        let zxid = self.last_zxid.next();
        let are_siblings = |(a, _): &(String, PendingNode), (b, _): &(String, PendingNode)| {
            requested_parent(a) == requested_parent(b)
        };
        for siblings in owned.chunk_by(are_siblings) {
            let parent_path = siblings
                .first()
                .and_then(|(path, _)| requested_parent(path));
            let parent_path = parent_path.expect("an ephemeral is below the root");
            let parent = self.outstanding.node(tree, parent_path);
            let parent = parent.expect("a znode has a parent");
            self.delete_nodes(tree, zxid, siblings, parent_path, parent);
        }
    }
}
