//! The open sessions that this server knows, and their requests that have no answer yet.
//!
//! A global session is in this table from the moment this server applies its createSession until it
//! applies its closeSession. [Local](crate::replica) sessions have no transactions and are known to
//! one server only.
//!
//! This table does not decide when a global session expires. The [tracker](crate::session::tracker)
//! of the leader or of a standalone server does.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;

use hashbrown::HashMap;
use zk_proto::{Request, SessionId, SnapshotSession, TxnHeader, Xid, Zxid};

use crate::session::extended_write::ExtendedWrite;
use crate::session::request_kind::RequestKind;
use crate::session::{ConnSlot, SessionSlot};
use crate::util::retained_bytes::RetainedBytes;
use crate::util::slab::Slab;
use crate::{AuditedWrite, ConnId, Effect};

/// An open session.
#[derive(Debug)]
pub(crate) struct OpenSession {
    pub(crate) id: SessionId,
    /// The timeout in the createSession transaction. A restart does not change it.
    pub(crate) timeout_ms: i32,
    /// Whether the whole ensemble knows the session, because its createSession is applied.
    pub(crate) is_global: bool,
    /// The slot of the client's connection, if the client is connected to this server.
    pub(crate) conn: Option<ConnSlot>,
    /// Requests that wait for their transaction or for the leader's answer, in the order received.
    submitted: VecDeque<SubmittedRequest>,
    /// Number of submitted requests that have been answered.
    answered_count: u64,
}

/// A request that waits for its transaction or for the leader's answer.
#[derive(Debug)]
pub(crate) struct SubmittedRequest {
    pub(crate) xid: Xid,
    /// The connection that receives the answer.
    pub(crate) conn: ConnId,
    /// The newest transaction when the request arrived. The request's own transaction is newer.
    pub(crate) after_zxid: Zxid,
    /// Whether the request creates an ephemeral for a session that stays local. The leader may only
    /// know that it has no such session and answer SESSIONEXPIRED. This server then corrects the
    /// error code.
    pub(crate) is_ephemeral_in_local_session: bool,
    pub(crate) kind: RequestKind,
    pub(crate) extended: Option<Box<ExtendedWrite>>,
    pub(crate) audited: Option<Box<AuditedWrite>>,
    /// The request, for the case that the next leader needs it. `None` on a standalone server.
    pub(crate) request: Option<Request>,
    /// Counts the request in [`Core::in_flight_bytes`](crate::Core::in_flight_bytes).
    pub(crate) in_flight: RetainedBytes,
}

impl SubmittedRequest {
    /// Whether the transaction with this xid and zxid answers the request.
    fn is_answered_by(&self, xid: Xid, zxid: Zxid) -> bool {
        self.xid == xid && self.after_zxid < zxid && self.kind != RequestKind::Sync
    }
}

impl OpenSession {
    /// Adds a request that waits for its answer.
    pub(crate) fn submit(&mut self, request: SubmittedRequest) {
        self.submitted.push_back(request);
    }

    /// The position of a request that arrives now. The request is due when
    /// [`answered_count`](Self::answered_count) reaches this number.
    pub(crate) fn submitted_count(&self) -> u64 {
        self.answered_count + self.submitted.len() as u64
    }

    /// Number of submitted requests that have been answered.
    pub(crate) fn answered_count(&self) -> u64 {
        self.answered_count
    }

    pub(crate) fn has_unanswered(&self) -> bool {
        !self.submitted.is_empty()
    }

    /// Forgets the unanswered requests, and reports their results as unknown.
    pub(crate) fn clear_submitted(&mut self, effects: &mut Vec<Effect>) {
        let submitted = core::mem::take(&mut self.submitted).into_iter();
        effects.extend(
            submitted
                .filter_map(|request| request.audited)
                .map(Effect::Audit),
        );
        self.answered_count = 0;
    }

    /// Removes and returns the request that the transaction answers, if there is one.
    ///
    /// A transaction that the session requested through another server answers no request here. The
    /// xid alone cannot show this, because a client may restart its xids when it reconnects. So the
    /// transaction must also be newer than [`SubmittedRequest::after_zxid`].
    pub(crate) fn take_answered(&mut self, xid: Xid, zxid: Zxid) -> Option<SubmittedRequest> {
        self.take_first_if(|first| first.is_answered_by(xid, zxid))
    }

    /// The xid and the path of the oldest request, if it is a sync, and if the transaction answers
    /// the first write after it.
    pub(crate) fn sync_before(&self, txn: &TxnHeader) -> Option<(Xid, String)> {
        let first = self.submitted.front()?;
        let (Request::Sync { path } | Request::QuorumSync { path }) = first.request.as_ref()?
        else {
            return None;
        };
        let mut requests = self.submitted.iter();
        let write = requests.find(|request| request.kind != RequestKind::Sync)?;
        write
            .is_answered_by(txn.cxid, txn.zxid)
            .then(|| (first.xid, path.clone()))
    }

    /// Stores the request that was submitted last. Returns its size in bytes.
    pub(crate) fn keep_last_request(&mut self, request: Request) -> usize {
        let last = self.submitted.back_mut();
        let last = last.expect("the caller has submitted it");
        last.request = Some(request);
        last.in_flight.get()
    }

    /// Whether each unanswered request is stored, and belongs to one connection.
    pub(crate) fn can_repeat_submitted(&self, conn: ConnId) -> bool {
        let mut submitted = self.submitted.iter();
        submitted.all(|submitted| submitted.request.is_some() && submitted.conn == conn)
    }

    /// Takes the unanswered requests, so that the caller can submit them again.
    pub(crate) fn take_submitted(&mut self) -> VecDeque<SubmittedRequest> {
        core::mem::take(&mut self.submitted)
    }

    /// Removes and returns the oldest request if it is the sync with this xid.
    pub(crate) fn take_sync(&mut self, xid: Xid) -> Option<SubmittedRequest> {
        self.take_first_if(|first| first.xid == xid && first.kind == RequestKind::Sync)
    }

    fn take_first_if(
        &mut self,
        is_answered: impl FnOnce(&SubmittedRequest) -> bool,
    ) -> Option<SubmittedRequest> {
        let first = self.submitted.pop_front_if(|first| is_answered(first))?;
        self.answered_count += 1;
        Some(first)
    }
}

/// The sessions, in slots that stay valid until [`remove`](Self::remove).
#[derive(Debug, Default)]
pub(crate) struct SessionTable {
    slots: Slab<OpenSession>,
    by_id: HashMap<SessionId, SessionSlot>,
    /// Number of sessions that only this server knows.
    local_count: usize,
}

impl SessionTable {
    /// Creates the table from the sessions that recovery found.
    pub(crate) fn new(recovered: &BTreeMap<SessionId, i32>) -> Self {
        let mut sessions = Self::default();
        for (&id, &timeout_ms) in recovered {
            sessions.open_global(id, timeout_ms);
        }
        sessions
    }

    /// Opens a global session. If the session is already open, it becomes global and gets the
    /// timeout.
    pub(crate) fn open_global(&mut self, id: SessionId, timeout_ms: i32) -> SessionSlot {
        let Some(slot) = self.slot_of(id) else {
            return self.insert(id, timeout_ms, true);
        };
        let session = self.slots.get_mut(slot.0);
        session.timeout_ms = timeout_ms;
        if !core::mem::replace(&mut session.is_global, true) {
            self.local_count -= 1;
        }
        slot
    }

    /// Opens a session that only this server knows.
    pub(crate) fn open_local(&mut self, id: SessionId, timeout_ms: i32) -> SessionSlot {
        assert!(self.slot_of(id).is_none(), "session {id} is open");
        self.local_count += 1;
        self.insert(id, timeout_ms, false)
    }

    fn insert(&mut self, id: SessionId, timeout_ms: i32, is_global: bool) -> SessionSlot {
        let slot = SessionSlot(self.slots.insert(OpenSession {
            id,
            timeout_ms,
            is_global,
            conn: None,
            submitted: VecDeque::new(),
            answered_count: 0,
        }));
        self.by_id.insert(id, slot);
        slot
    }

    pub(crate) fn get(&self, slot: SessionSlot) -> &OpenSession {
        self.slots.get(slot.0)
    }

    pub(crate) fn get_mut(&mut self, slot: SessionSlot) -> &mut OpenSession {
        self.slots.get_mut(slot.0)
    }

    pub(crate) fn slot_of(&self, id: SessionId) -> Option<SessionSlot> {
        self.by_id.get(&id).copied()
    }

    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Number of global sessions.
    pub(crate) fn global_count(&self) -> usize {
        self.by_id.len() - self.local_count
    }

    /// Whether the session is open and global.
    pub(crate) fn is_global(&self, id: SessionId) -> bool {
        self.slot_of(id)
            .is_some_and(|slot| self.get(slot).is_global)
    }

    /// All sessions, in order of their ids.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &OpenSession> {
        let mut slots: Vec<_> = self.by_id.iter().map(|(&id, &slot)| (id, slot)).collect();
        slots.sort_unstable();
        slots.into_iter().map(|(_, slot)| self.get(slot))
    }

    /// The sessions from an index of the table on, each with its index.
    pub(crate) fn iter_from(&self, index: u32) -> impl Iterator<Item = (u32, &OpenSession)> {
        self.slots.iter_from(index)
    }

    /// The global sessions with their timeouts, in order of their ids.
    pub(crate) fn snapshot_sessions(&self) -> Vec<SnapshotSession> {
        let sessions = self.iter().filter(|session| session.is_global);
        let sessions = sessions.map(|session| SnapshotSession {
            id: session.id,
            timeout_ms: session.timeout_ms,
        });
        sessions.collect()
    }

    /// Number of unanswered requests of the clients that are connected to this server.
    pub(crate) fn unanswered_count(&self) -> usize {
        let sessions = self.by_id.values().map(|&slot| self.get(slot));
        let connected = sessions.filter(|session| session.conn.is_some());
        connected.map(|session| session.submitted.len()).sum()
    }

    /// Forgets all unanswered requests, because the server that would have answered them is gone.
    pub(crate) fn clear_submitted(&mut self, effects: &mut Vec<Effect>) {
        let slots: Vec<_> = self.slots.iter_from(0).map(|(slot, _)| slot).collect();
        for slot in slots {
            self.slots.get_mut(slot).clear_submitted(effects);
        }
    }

    /// Removes a session.
    pub(crate) fn remove(&mut self, slot: SessionSlot) -> OpenSession {
        let session = self.slots.remove(slot.0);
        self.by_id.remove(&session.id);
        self.local_count -= usize::from(!session.is_global);
        session
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::util::retained_bytes::RetainedBytesTotal;
    use alloc::vec;

    const CONN: ConnId = ConnId(1);

    fn submitted_request(xid: i32, after: i64) -> SubmittedRequest {
        SubmittedRequest {
            extended: None,
            audited: None,
            request: None,
            in_flight: RetainedBytesTotal::default().track(0),
            xid: Xid(xid),
            conn: CONN,
            after_zxid: Zxid(after),
            is_ephemeral_in_local_session: false,
            kind: RequestKind::Other,
        }
    }

    #[test]
    fn requests_are_answered_in_their_order_and_by_their_own_transactions() {
        let mut sessions = SessionTable::default();
        let slot = sessions.open_global(SessionId(5), 1_000);
        let session = sessions.get_mut(slot);
        session.submit(submitted_request(1, 10));
        session.submit(submitted_request(2, 10));
        assert_eq!(session.submitted_count(), 2);
        let mut answer = |xid, zxid| Some(session.take_answered(Xid(xid), Zxid(zxid))?.xid);
        assert_eq!(answer(1, 10), None, "requested through another server");
        assert_eq!(answer(2, 11), None, "an older request is unanswered");
        assert_eq!(answer(1, 11), Some(Xid(1)));
        assert_eq!(answer(2, 12), Some(Xid(2)));
        assert_eq!(
            (session.answered_count(), session.submitted_count()),
            (2, 2)
        );
    }

    #[test]
    fn the_answer_to_a_sync_does_not_confirm_a_write_with_the_same_xid() {
        let mut sessions = SessionTable::default();
        let slot = sessions.open_global(SessionId(5), 1_000);
        let session = sessions.get_mut(slot);
        session.submit(submitted_request(1, 10));
        assert!(session.take_sync(Xid(1)).is_none());
    }

    #[test]
    fn global_sessions_are_persisted_in_the_order_of_their_ids() {
        let mut sessions = SessionTable::default();
        for id in [3, -1, 2] {
            sessions.open_global(SessionId(id), 1_000);
        }
        sessions.open_local(SessionId(1), 1_000);
        let ids: Vec<_> = sessions
            .snapshot_sessions()
            .iter()
            .map(|session| session.id.0)
            .collect();
        assert_eq!(ids, vec![-1, 2, 3]);
    }

    #[test]
    fn sessions_that_only_this_server_knows_are_counted_separately() {
        let mut sessions = SessionTable::default();
        sessions.open_global(SessionId(1), 1_000);
        let slots = [2, 3].map(|id| sessions.open_local(SessionId(id), 1_000));
        assert_eq!((sessions.len(), sessions.global_count()), (3, 1));
        assert_eq!(sessions.open_global(SessionId(2), 2_000), slots[0]);
        assert_eq!((sessions.len(), sessions.global_count()), (3, 2));
        assert!(sessions.is_global(SessionId(2)) && !sessions.is_global(SessionId(3)));
        sessions.remove(slots[1]);
        assert_eq!((sessions.len(), sessions.global_count()), (2, 2));
    }
}
