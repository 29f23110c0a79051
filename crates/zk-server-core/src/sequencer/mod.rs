//! Makes transactions out of writes, session expiry and the deletion of containers. A standalone
//! server and the leader of an ensemble each have a sequencer.
//!
//! ```text
//! write, expiry, reaping ── prep ──> txn (to the log and the followers) ─ ─ commit ──> replica
//! ```
//!
//! Each transaction is checked against all earlier ones, including those that are not applied yet.
//! So the disks and the followers can work on many transactions at once.
//!
//! The sequencer does not decide when a transaction is committed. Its owner calls
//! [`TxnSequencer::commit`].

mod reaper;
pub(crate) mod requester;

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use zk_proto::quorum::EnsembleConfig;
use zk_proto::{ErrorCode, Record as _, Request, SessionId, Txn, TxnDigest, Xid, Zxid};

use crate::auth::Identities;
use crate::history::unapplied_txn::UnappliedTxn;
use crate::prep::{PrepProcessor, PreparedTxn, WriteContext};
use crate::replica::{AppliedTxn, Replica};
use crate::scheduler::cost::{CHANGE_STEPS, ephemeral_steps};
use crate::sequencer::reaper::ContainerReaper;
use crate::sequencer::requester::Requester;
use crate::session::remote_local::RemoteLocalSessions;
use crate::session::tracker::{SessionOwner, SessionTracker};
use crate::util::encode_buffer::EncodeBuffer;
use crate::{ChangeCounts, ExpiredSession, InputTime, LocalSessions};

/// Disconnect timeouts are rounded up to this part of a tick. They can be shorter than a tick, so
/// whole ticks would be too coarse.
const DISCONNECT_BUCKETS_PER_TICK: u32 = 10;

/// The shortest interval. A busy machine wakes the server some milliseconds late, which does not
/// count as time that has passed.
const DISCONNECT_BUCKET_MIN: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(crate) struct TxnSequencer {
    pub(crate) tracker: SessionTracker,
    /// Sessions whose clients closed their connection, with their disconnect timeouts. Each session
    /// is in `tracker` as well.
    disconnect_tracker: SessionTracker,
    prep: PrepProcessor,
    reaper: ContainerReaper,
    /// Local sessions of other servers. `None` if local sessions are off.
    remote_sessions: Option<RemoteLocalSessions>,
    /// Transactions that are made and not applied yet, oldest first.
    unapplied: VecDeque<UnappliedTxn>,
    /// Transactions made since the last [`take_unsent_txns`](Self::take_unsent_txns).
    unsent: Vec<EncodedTxn>,
    record_buffer: EncodeBuffer,
    /// The long transaction that is processed in chunks, if there is one.
    long_txn: Option<LongTxnStage>,
    /// Sessions that have to end, but wait for the long transaction.
    pending_closes: VecDeque<PendingClose>,
}

/// A session that has to end and has no closeSession transaction yet.
#[derive(Debug)]
struct PendingClose {
    session: SessionId,
    xid: Xid,
    time_ms: i64,
}

#[derive(Debug)]
enum LongTxnStage {
    /// The sequencer prepares a multi for this client.
    PreparingMulti(MultiContext),
    /// The sequencer prepares the closeSession of a session with many ephemerals.
    ClosingSession,
    /// The leader checks the membership of an authorized reconfig. It may wait for DNS.
    CheckingReconfig {
        session: SessionId,
        xid: Xid,
        config: Box<EnsembleConfig>,
    },
    /// The sequencer has paused after a reconfig, or between many sessions that end.
    BetweenTxns,
    /// The transaction is applied, and the sequencer removes its outstanding changes.
    RemovingChanges(Zxid),
}

/// The context of a multi that is prepared in chunks.
#[derive(Debug)]
struct MultiContext {
    identities: Identities,
    session: SessionId,
    may_own_ephemerals: Result<(), ErrorCode>,
    xid: Xid,
    time_ms: i64,
}

/// The kind of session that sent a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SessionScope {
    /// The whole ensemble knows the session.
    Global,
    /// Only the server to which the client is connected knows the session. It cannot own
    /// ephemerals.
    Local,
}

/// A client's request for a transaction.
#[derive(Debug)]
pub(crate) enum WriteRequest {
    /// Opens a new session, or makes a local session global.
    CreateSession {
        timeout_ms: i32,
    },
    CloseSession,
    /// A reconfig, with the membership that it results in.
    Reconfig(Box<EnsembleConfig>),
    /// Any other write.
    Request(Request),
}

impl From<Request> for WriteRequest {
    fn from(request: Request) -> Self {
        match request {
            Request::CloseSession => Self::CloseSession,
            request => Self::Request(request),
        }
    }
}

/// A transaction to be sent to the log and to the followers.
#[derive(Debug)]
pub(crate) struct EncodedTxn {
    pub(crate) zxid: Zxid,
    pub(crate) record: Bytes,
}

impl TxnSequencer {
    /// Creates a sequencer on top of the replica's tree. The first transaction follows `after`.
    /// Every session gets its whole timeout from `now` on, in the empty `tracker`.
    pub(crate) fn new(
        replica: &mut Replica,
        after: Zxid,
        mut tracker: SessionTracker,
        now: InputTime,
    ) -> Self {
        replica.finish_replay();
        for session in replica.sessions.iter().filter(|session| session.is_global) {
            tracker.track(
                session.id,
                timeout_from_ms(session.timeout_ms),
                None,
                now.monotonic,
            );
        }
        let interval =
            (replica.config.tick / DISCONNECT_BUCKETS_PER_TICK).max(DISCONNECT_BUCKET_MIN);
        Self {
            tracker,
            disconnect_tracker: SessionTracker::new(interval, now.monotonic),
            prep: PrepProcessor::new(&replica.config, &replica.tree, after),
            reaper: ContainerReaper::new(&replica.config, &replica.tree, now.monotonic),
            remote_sessions: (replica.config.local_sessions != LocalSessions::Off)
                .then(|| RemoteLocalSessions::new(replica.config.server_id)),
            unapplied: VecDeque::new(),
            unsent: Vec::new(),
            record_buffer: EncodeBuffer::default(),
            long_txn: None,
            pending_closes: VecDeque::new(),
        }
    }

    /// The zxid of the newest transaction made.
    pub(crate) const fn last_zxid(&self) -> Zxid {
        self.prep.last_zxid()
    }

    /// Number of transactions that are not applied yet, including those that are still being
    /// prepared.
    pub(crate) fn outstanding_txns(&self) -> usize {
        self.unapplied.len() + self.pending_closes.len() + usize::from(self.has_long_txn())
    }

    pub(crate) fn change_counts(&self) -> ChangeCounts {
        self.prep.change_counts()
    }

    /// The time at which [`on_tick`](Self::on_tick) is due.
    pub(crate) fn next_deadline(&self, is_shutting_down: bool) -> Option<Duration> {
        if is_shutting_down {
            return None;
        }
        let sessions = [&self.tracker, &self.disconnect_tracker].map(SessionTracker::next_deadline);
        let sessions = sessions.into_iter().flatten();
        Some(sessions.fold(self.reaper.next_deadline(), Ord::min))
    }

    /// Takes the transactions made since the last call, in zxid order.
    pub(crate) fn take_unsent_txns(&mut self) -> Vec<EncodedTxn> {
        core::mem::take(&mut self.unsent)
    }

    /// The transactions that are made and not applied yet, oldest first.
    pub(crate) fn unapplied_txns(&self) -> impl Iterator<Item = (Zxid, &Bytes)> {
        let pending = self.unapplied.iter();
        pending.map(|pending| (pending.header.zxid, &pending.record))
    }

    /// Ends the sequencer, and returns the transactions that were sent to the log and are not
    /// applied yet. Transactions that were not even sent to this server's own log are dropped.
    pub(crate) fn into_unapplied(mut self) -> VecDeque<UnappliedTxn> {
        self.unapplied
            .truncate(self.unapplied.len() - self.unsent.len());
        self.unapplied
    }

    /// Checks whether the session may send a request through `owner`, and notes that its client is
    /// connected there. A closeSession (`ends`) is valid through any server, because nothing comes
    /// after it (`PrepRequestProcessor`, 3.9.5).
    ///
    /// # Errors
    /// SESSIONEXPIRED if the session has ended. SESSIONMOVED if its client is connected to another
    /// server.
    fn check_session_owner(
        &mut self,
        replica: &Replica,
        session: SessionId,
        owner: SessionOwner,
        ends: bool,
    ) -> Result<SessionScope, ErrorCode> {
        if !self.tracker.is_open(session) {
            let is_local = match owner {
                SessionOwner::ThisServer => replica.is_local_session(session),
                SessionOwner::Learner(_) => self
                    .remote_sessions
                    .as_ref()
                    .is_some_and(|remote| remote.may_be_local(session)),
            };
            return if is_local {
                Ok(SessionScope::Local)
            } else {
                Err(ErrorCode::SESSION_EXPIRED)
            };
        }
        match self.tracker.owner(session) {
            Some(other) if other != owner && !ends => return Err(ErrorCode::SESSION_MOVED),
            Some(_) => {}
            None => {
                self.tracker.set_owner(session, owner);
            }
        }
        Ok(SessionScope::Global)
    }

    /// Resumes a session whose client has connected to `owner`. Returns whether the session is
    /// open.
    ///
    /// While a local session becomes global, only the server that upgrades it knows the session. If
    /// the client connects to another server in this time, that server refuses the client. Then the
    /// session also has to end.
    pub(crate) fn resume_session(
        &mut self,
        replica: &Replica,
        session: SessionId,
        owner: SessionOwner,
        granted: Duration,
        now: InputTime,
    ) -> bool {
        if !self.tracker.is_open(session) {
            if let Some(remote) = &mut self.remote_sessions {
                remote.on_resume_refused(session);
            }
            return false;
        }
        let is_opening = !replica.sessions.is_global(session);
        if is_opening && self.tracker.owner(session) != Some(owner) {
            self.close_session(replica, session, Xid(0), now);
            return false;
        }
        self.disconnect_tracker.remove(session);
        self.tracker.set_owner(session, owner);
        self.tracker.touch(session, granted, now.monotonic);
        true
    }

    /// Makes the transaction that records a resumed session. It changes no znode. Each server that
    /// applies it closes its earlier connection of the session. Otherwise a server could keep that
    /// connection during an election, and send its old writes to the next leader.
    pub(crate) fn record_resume(&mut self, session: SessionId, now: InputTime) {
        let code = ErrorCode::SESSION_MOVED;
        let record = self
            .prep
            .prepare_error(session, Xid::RESUME, now.wall_ms, code);
        self.enqueue_txn(record);
    }

    /// The client has closed the session's connection to `owner`. The session ends after `timeout`,
    /// unless its client resumes it before. The sequencer ignores a late report from a server that
    /// the client has already left.
    pub(crate) fn on_disconnected(
        &mut self,
        session: SessionId,
        owner: SessionOwner,
        timeout: Duration,
        now: InputTime,
    ) {
        // A session has no owner yet if its connection has outlasted the election.
        let is_current = self
            .tracker
            .owner(session)
            .is_none_or(|known| known == owner);
        if is_current && self.tracker.is_open(session) {
            self.disconnect_tracker
                .track(session, timeout, None, now.monotonic);
        }
    }

    /// Makes a transaction of each write, whether the client is connected to this server or to a
    /// learner. It is an error transaction if the session has ended or moved, if `write` is an
    /// error, or if the client may not write that. A createSession is never refused.
    pub(crate) fn submit_write(
        &mut self,
        replica: &mut Replica,
        from: Requester<'_>,
        write: Result<WriteRequest, ErrorCode>,
        now: InputTime,
    ) {
        let ends = matches!(write, Ok(WriteRequest::CloseSession));
        let scope = match write {
            Ok(WriteRequest::CreateSession { .. }) => Ok(SessionScope::Global),
            _ => self.check_session_owner(replica, from.session, from.session_owner(), ends),
        };
        match scope.and_then(|scope| Ok((scope, write?))) {
            Ok((_, WriteRequest::CreateSession { timeout_ms })) => {
                self.create_session(replica, from, timeout_ms, now);
            }
            Ok((_, WriteRequest::CloseSession)) => {
                self.close_session(replica, from.session, from.xid, now);
            }
            Ok((scope, WriteRequest::Request(request))) => {
                self.prepare_write(from.write_context(replica, scope, now), request);
            }
            Ok((scope, WriteRequest::Reconfig(config))) => {
                let context = from.write_context(replica, scope, now);
                let Requester { session, xid, .. } = from;
                match self.prep.authorize_reconfig(&context) {
                    Ok(()) => {
                        self.long_txn = Some(LongTxnStage::CheckingReconfig {
                            session,
                            xid,
                            config,
                        });
                    }
                    Err(code) => self.refuse_write(session, xid, code, now),
                }
            }
            Err(code) => self.refuse_write(from.session, from.xid, code, now),
        }
    }

    fn refuse_write(&mut self, session: SessionId, xid: Xid, code: ErrorCode, now: InputTime) {
        let refused = self.prep.prepare_error(session, xid, now.wall_ms, code);
        self.enqueue_txn(refused);
    }

    /// Makes the transaction of a write. A long one is only begun: see
    /// [`has_long_txn`](Self::has_long_txn).
    fn prepare_write(&mut self, mut context: WriteContext<'_>, request: Request) {
        match self.prep.prepare_write(&mut context, request) {
            Some(prepared) => self.enqueue_txn(prepared),
            None => {
                self.long_txn = Some(LongTxnStage::PreparingMulti(MultiContext {
                    identities: context.identities.clone(),
                    session: context.session,
                    may_own_ephemerals: context.may_own_ephemerals,
                    xid: context.xid,
                    time_ms: context.time_ms,
                }));
            }
        }
    }

    /// Whether a long transaction is processed in chunks. No other transaction can be made or
    /// applied until [`resume_long_txn`](Self::resume_long_txn) has done the last chunk.
    pub(crate) const fn has_long_txn(&self) -> bool {
        self.long_txn.is_some()
    }

    /// Does the next chunk of the long transaction. After the last one, ends the sessions that
    /// waited for it.
    pub(crate) fn resume_long_txn(&mut self, replica: &mut Replica) {
        match &self.long_txn {
            Some(LongTxnStage::PreparingMulti(_)) => self.resume_multi(replica),
            Some(LongTxnStage::ClosingSession) => {
                if let Some(prepared) = self.prep.resume_close_session(&replica.tree) {
                    self.long_txn = None;
                    self.enqueue_txn(prepared);
                }
            }
            &Some(LongTxnStage::RemovingChanges(zxid)) => {
                let is_done = self.prep.on_applied(zxid);
                self.long_txn = self.long_txn.take().filter(|_| !is_done);
            }
            Some(LongTxnStage::CheckingReconfig { .. }) => {}
            Some(LongTxnStage::BetweenTxns) | None => self.long_txn = None,
        }
        self.prepare_pending_closes(replica);
    }

    fn resume_multi(&mut self, replica: &mut Replica) {
        let Some(LongTxnStage::PreparingMulti(multi)) = &self.long_txn else {
            return;
        };
        let mut context = WriteContext {
            tree: &replica.tree,
            memory: &replica.memory,
            policy: &replica.policy,
            counters: &mut replica.counters,
            effects: &mut replica.effects,
            steps: &mut replica.steps,
            identities: &multi.identities,
            session: multi.session,
            may_own_ephemerals: multi.may_own_ephemerals,
            xid: multi.xid,
            time_ms: multi.time_ms,
        };
        if let Some(prepared) = self.prep.resume_multi(&mut context) {
            self.long_txn = None;
            self.enqueue_txn(prepared);
        }
    }

    /// The membership of the reconfig that waits for [`finish_reconfig`](Self::finish_reconfig).
    pub(crate) fn unchecked_reconfig(&self) -> Option<&EnsembleConfig> {
        match &self.long_txn {
            Some(LongTxnStage::CheckingReconfig { config, .. }) => Some(config),
            _ => None,
        }
    }

    /// Makes the transaction of the waiting reconfig, from the text of its membership.
    pub(crate) fn finish_reconfig(
        &mut self,
        replica: &Replica,
        config: Result<String, ErrorCode>,
        now: InputTime,
    ) {
        let Some(LongTxnStage::CheckingReconfig { session, xid, .. }) = self.long_txn.take() else {
            panic!("no reconfig waits");
        };
        match config {
            Ok(config) => {
                let tree = &replica.tree;
                let prepared = self
                    .prep
                    .prepare_reconfig(tree, session, xid, now.wall_ms, config);
                self.enqueue_txn(prepared);
            }
            Err(code) => self.refuse_write(session, xid, code, now),
        }
        // The next turn wakes the writes that have waited.
        self.long_txn = Some(LongTxnStage::BetweenTxns);
    }

    /// Makes the createSession of a new session, or of a local session that becomes global. The
    /// session can send requests before the transaction is applied.
    ///
    /// If a server has refused to resume the local session, its client may believe that it has
    /// ended. Then the session ends at once.
    fn create_session(
        &mut self,
        replica: &Replica,
        from: Requester<'_>,
        timeout_ms: i32,
        now: InputTime,
    ) {
        let Requester { session, xid, .. } = from;
        let granted = timeout_from_ms(timeout_ms);
        self.tracker
            .track(session, granted, Some(from.session_owner()), now.monotonic);
        let prepared = self
            .prep
            .prepare_create_session(session, xid, timeout_ms, now.wall_ms);
        self.enqueue_txn(prepared);
        if self
            .remote_sessions
            .as_ref()
            .is_some_and(|remote| !remote.may_upgrade(session))
        {
            self.close_session(replica, session, xid, now);
        }
    }

    /// Ends a session. `xid` is that of the client's closeSession request, or zero if the session
    /// expired.
    fn close_session(&mut self, replica: &Replica, session: SessionId, xid: Xid, now: InputTime) {
        self.begin_close(session, xid, now);
        self.prepare_pending_closes(replica);
    }

    fn begin_close(&mut self, session: SessionId, xid: Xid, now: InputTime) {
        self.tracker.set_closing(session);
        self.disconnect_tracker.remove(session);
        if let Some(remote) = &mut self.remote_sessions {
            remote.on_session_ended(session);
        }
        self.pending_closes.push_back(PendingClose {
            session,
            xid,
            time_ms: now.wall_ms,
        });
    }

    /// Makes the closeSession transactions of the sessions that have to end, for one chunk of
    /// steps.
    fn prepare_pending_closes(&mut self, replica: &Replica) {
        let mut steps = 0;
        while !self.has_long_txn()
            && let Some(ending) = self.pending_closes.pop_front()
        {
            let PendingClose {
                session,
                xid,
                time_ms,
            } = ending;
            match self
                .prep
                .prepare_close_session(&replica.tree, session, xid, time_ms)
            {
                Some(prepared) => self.enqueue_txn(prepared),
                None => self.long_txn = Some(LongTxnStage::ClosingSession),
            }
            steps += CHANGE_STEPS + ephemeral_steps(&replica.tree, session);
            if steps >= replica.scheduler.chunk_steps() && !self.pending_closes.is_empty() {
                self.long_txn.get_or_insert(LongTxnStage::BetweenTxns);
            }
        }
    }

    /// Ends expired sessions, and deletes containers and znodes whose time has come.
    pub(crate) fn on_tick(&mut self, replica: &mut Replica, now: InputTime) {
        if replica.is_shutting_down {
            return;
        }
        let mut expired = Vec::new();
        for (session, timeout) in self.tracker.take_expired(now.monotonic) {
            expired.push(ExpiredSession {
                session,
                timeout,
                is_disconnect_timeout: false,
            });
        }
        for (session, timeout) in self.disconnect_tracker.take_expired(now.monotonic) {
            self.disconnect_tracker.remove(session);
            if self.tracker.is_open(session) {
                expired.push(ExpiredSession {
                    session,
                    timeout,
                    is_disconnect_timeout: true,
                });
            }
        }
        for expiry in &expired {
            self.begin_close(expiry.session, Xid(0), now);
        }
        replica.report_expired_sessions(expired);
        self.prepare_pending_closes(replica);
        if self.has_long_txn() {
            return;
        }
        self.reaper
            .scan_for_candidates(&replica.tree, now.monotonic, now.wall_ms);
        while let Some(path) = self
            .reaper
            .next_candidate(now.monotonic, self.unapplied.len())
        {
            let is_due = |stat: &_| self.reaper.is_expired(stat, now.wall_ms);
            let prepared =
                self.prep
                    .prepare_delete_container(&replica.tree, path, now.wall_ms, is_due);
            if let Some(prepared) = prepared {
                replica.counters.nodes_reaped += 1;
                self.reaper.outstanding_deletions += 1;
                self.enqueue_txn(prepared);
            }
        }
    }

    #[cfg(test)]
    pub(crate) fn is_idle(&self) -> bool {
        self.unapplied.is_empty() && self.prep.is_idle()
    }

    fn enqueue_txn(&mut self, prepared: PreparedTxn) {
        assert!(
            !self.has_long_txn(),
            "a long transaction is still being prepared"
        );
        let PreparedTxn {
            header,
            txn,
            digest,
        } = prepared;
        let record = self.record_buffer.encode(|out| {
            header.encode(out);
            txn.encode(out);
            if let Some(tree_digest) = digest {
                let version = TxnDigest::VERSION;
                TxnDigest {
                    version,
                    tree_digest,
                }
                .encode(out);
            }
        });
        self.unsent.push(EncodedTxn {
            zxid: header.zxid,
            record: record.clone(),
        });
        self.unapplied.push_back(UnappliedTxn {
            header,
            txn,
            digest,
            record,
        });
    }

    /// Applies the committed transactions up to `zxid`, and passes each record to `on_commit`.
    /// Stops early if the replica [pauses](Replica::pause_if_over_budget), and after a long
    /// transaction, which later chunks complete.
    ///
    /// # Panics
    /// If a transaction has another result than the prepared one, if `zxid` was never made, or
    /// while a long transaction is prepared.
    pub(crate) fn commit(
        &mut self,
        replica: &mut Replica,
        zxid: Zxid,
        now: InputTime,
        mut on_commit: impl FnMut(Zxid, &Bytes),
    ) {
        assert!(
            !self.has_long_txn(),
            "a long transaction is still being prepared"
        );
        assert!(
            zxid <= self.last_zxid(),
            "cannot commit {zxid}: the newest transaction made is {}",
            self.last_zxid()
        );
        while let Some(pending) = self.unapplied.pop_front_if(|next| next.header.zxid <= zxid) {
            on_commit(pending.header.zxid, &pending.record);
            if let Some(completed) = replica.apply(pending) {
                self.on_applied(&completed, now);
            }
            self.reaper.on_tree_changed(&replica.tree, now.monotonic);
            if replica.pause_if_over_budget() || self.has_long_txn() {
                return;
            }
        }
    }

    /// Removes the outstanding changes of a transaction that is now applied.
    ///
    /// # Panics
    /// If the transaction had another result than the prepared one.
    pub(crate) fn on_applied(&mut self, completed: &AppliedTxn, now: InputTime) {
        let AppliedTxn {
            committed,
            has_expected_result,
        } = completed;
        assert!(
            has_expected_result,
            "a transaction had another result than prepared: {committed:?}"
        );
        let header = &committed.header;
        if !self.prep.on_applied(header.zxid) {
            self.long_txn = Some(LongTxnStage::RemovingChanges(header.zxid));
        }
        match committed.txn {
            // The client has waited for this transaction. Its whole timeout begins now.
            Txn::CreateSession { timeout_ms } => {
                let granted = timeout_from_ms(timeout_ms);
                self.tracker.touch(header.session, granted, now.monotonic);
            }
            Txn::CloseSession { .. } => self.tracker.remove(header.session),
            // Only the reaper deletes without a session.
            Txn::Delete { .. } if header.session == SessionId(0) => {
                let deletions = &mut self.reaper.outstanding_deletions;
                *deletions = deletions.saturating_sub(1);
            }
            _ => {}
        }
    }
}

fn timeout_from_ms(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}
