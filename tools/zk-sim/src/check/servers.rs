//! Checks the history of each server, and everything that the server shows to clients.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use zk_proto::quorum::{FromLeader, FromLearner};
use zk_proto::{OpCode, Reader, Record as _, ServerId, SessionId, TxnHeader, Zxid};
use zk_server_core::quorum::Membership;
use zk_server_core::tree::RecoveredState;
use zk_server_core::{
    CloseReason, ConnId, Core, DisconnectCause, Effect, Input, InputTime, QuorumInput,
};

use super::{CoveragePoint, InvariantChecker};
use crate::plan::server_id_of;
use crate::schedule::{ServerIndex, SimTime};
use crate::server::{RecoveredHistory, is_leading};

/// A transaction that a server has logged. All servers must log the same record for a zxid, after
/// the same transaction.
#[derive(Debug, Clone)]
pub(super) struct LoggedTxn {
    record: Bytes,
    /// The transaction before it.
    previous_zxid: Zxid,
}

/// The facts that the checks keep about one server.
#[derive(Debug, Default, Clone)]
pub(super) struct ObservedServer {
    /// The newest transaction in its log.
    logged_zxid: Zxid,
    /// Whether clients can see its tree.
    is_serving: bool,
    /// The accepted connections, with their session timeouts.
    connections: BTreeMap<ConnId, Duration>,
    /// The newest transaction that it has applied.
    applied_zxid: Zxid,
    /// While it serves: the index in the ledger of the next transaction that it will show.
    next_ledger_index: usize,
    /// While it leads: since when it serves, and the last sign of life of each session.
    leads_since: Option<Duration>,
    session_touches: BTreeMap<SessionId, SessionTouch>,
    /// Sessions whose clients have closed their connections, as far as this leader knows.
    disconnected_sessions: BTreeSet<SessionId>,
    /// While it leads: the time in which it could end no session, up to its last input.
    expiry_pause: Duration,
    last_input_at: Duration,
    /// When each learner has last answered a ping of this server.
    ping_answers: BTreeMap<ServerId, Duration>,
    /// For each handshake that resumes a session: the newest acknowledged write when it arrived.
    resumes: BTreeMap<ConnId, Zxid>,
}

/// A sign of life of a session, as a leader received it.
#[derive(Debug, Clone, Copy)]
struct SessionTouch {
    at: Duration,
    timeout: Duration,
    /// The session timeout had already passed, so the leader may still end the session.
    is_late: bool,
    /// The value of [`ObservedServer::expiry_pause`] at this time.
    expiry_pause: Duration,
    /// The connection, if this sign of life is a handshake without an answer.
    handshake: Option<ConnId>,
    /// Whether the leader has refused that handshake. It can stop serving while a handshake waits.
    is_refused: bool,
    /// When the session could have ended without this sign of life.
    previous_expiry: Duration,
}

impl SessionTouch {
    fn earliest_expiry(&self) -> Duration {
        let expiry = self.at + self.timeout;
        if self.is_refused {
            return expiry.min(self.previous_expiry);
        }
        expiry
    }
}

impl ObservedServer {
    fn touch_session(
        &mut self,
        session: SessionId,
        at: Duration,
        timeout: Duration,
    ) -> &mut SessionTouch {
        let first_expiry = self.leads_since.unwrap_or_default() + timeout;
        let before = self.session_touches.get(&session);
        let is_late = before.is_some_and(|before| at.saturating_sub(before.at) >= before.timeout);
        let touch = SessionTouch {
            at,
            timeout,
            is_late,
            expiry_pause: self.expiry_pause,
            handshake: None,
            is_refused: false,
            previous_expiry: before.map_or(first_expiry, SessionTouch::earliest_expiry),
        };
        self.session_touches
            .entry(session)
            .insert_entry(touch)
            .into_mut()
    }

    fn finish_handshake(&mut self, conn: ConnId, is_refused: bool) {
        let mut touches = self.session_touches.values_mut();
        if let Some(touch) = touches.find(|touch| touch.handshake == Some(conn)) {
            touch.handshake = None;
            touch.is_refused = is_refused;
        }
    }
}

impl InvariantChecker {
    fn fail_server_check(
        &mut self,
        now: SimTime,
        no: ServerIndex,
        check: &'static str,
        what: &str,
    ) {
        self.fail_check(now, check, format!("server {} {what}", no + 1));
    }

    fn observed_server(&mut self, no: ServerIndex) -> &mut ObservedServer {
        let observed = self.observed_servers.get_mut(usize::from(no));
        observed.expect("a server of the simulation")
    }

    /// Notes the history that a server has read from its disk. A server that lost transactions may
    /// have acknowledged them just before. They still count as being on its disk.
    pub(crate) fn on_server_started(
        &mut self,
        now: SimTime,
        no: ServerIndex,
        read: &RecoveredHistory,
    ) {
        *self.observed_server(no) = ObservedServer::default();
        let end = self.record_recovered_history(now, no, read);
        let on_disk = self.flushed_zxid_mut(no);
        *on_disk = end.max(*on_disk);
        if self.is_first_server_standalone && no == 0 {
            self.on_standalone_started(now, end);
        }
    }

    /// Forgets the transactions that a standalone server has lost. No other server has them, and
    /// the server will use their zxids again.
    fn on_standalone_started(&mut self, now: SimTime, end: Zxid) {
        self.record_coverage(CoveragePoint::StandaloneStarted);
        self.logged_txns.split_off(&end.next());
        let newest = self.newest_zxid();
        if end < newest {
            let what = format!(
                "the standalone server starts with {end}, but {newest} was shown to clients"
            );
            self.fail_check(now, "C12", what);
        }
    }

    /// Notes that a server has replaced the history on its disk.
    pub(crate) fn on_history_reloaded(
        &mut self,
        now: SimTime,
        no: ServerIndex,
        read: &RecoveredHistory,
    ) {
        self.stall_costs.reloads.push(no);
        *self.flushed_zxid_mut(no) = self.record_recovered_history(now, no, read);
    }

    pub(crate) fn on_tail_truncated(&mut self, no: ServerIndex, last: Zxid) {
        self.observed_server(no).logged_zxid = last;
        self.on_flushed(no, last);
    }

    /// Notes a history that a server has read. Returns its newest transaction.
    fn record_recovered_history(
        &mut self,
        now: SimTime,
        no: ServerIndex,
        read: &RecoveredHistory,
    ) -> Zxid {
        self.observed_server(no).logged_zxid = read.snapshot_zxid;
        for (zxid, record) in &read.txns {
            self.record_logged_txn(now, no, *zxid, record);
        }
        self.observed_server(no).logged_zxid
    }

    pub(crate) fn on_flushed(&mut self, no: ServerIndex, zxid: Zxid) {
        *self.flushed_zxid_mut(no) = zxid;
    }

    fn flushed_zxid_mut(&mut self, no: ServerIndex) -> &mut Zxid {
        let on_disk = self.flushed_zxids.get_mut(usize::from(no));
        on_disk.expect("a server of the simulation")
    }

    /// Whether a quorum of the current membership has a transaction on disk.
    pub(super) fn is_flushed_by_quorum(&self, zxid: Zxid) -> bool {
        let has_it = |&(_, &end): &(usize, &Zxid)| {
            let mut at = end;
            while at > zxid
                && let Some(logged) = self.logged_txns.get(&at)
            {
                at = logged.previous_zxid;
            }
            at == zxid
        };
        let servers = self.flushed_zxids.iter().enumerate().filter(has_it);
        let servers: BTreeSet<_> = servers.map(|(index, _)| server_id_of(index)).collect();
        if self.is_first_server_standalone {
            return servers.contains(&server_id_of(0));
        }
        Membership::from_config(self.members.newest()).is_quorum(&servers)
    }

    /// Notes a transaction in the log of a server, and compares it with the logs of the others.
    fn record_logged_txn(&mut self, now: SimTime, no: ServerIndex, zxid: Zxid, record: &Bytes) {
        let previous_zxid = std::mem::replace(&mut self.observed_server(no).logged_zxid, zxid);
        match self.logged_txns.get(&zxid) {
            None => {
                let txn = LoggedTxn {
                    record: record.clone(),
                    previous_zxid,
                };
                self.logged_txns.insert(zxid, txn);
            }
            Some(first) if first.record != record => {
                let what = format!("logs another record for {zxid} than other servers");
                self.fail_server_check(now, no, "C1", &what);
            }
            Some(first) if first.previous_zxid != previous_zxid => {
                let other = first.previous_zxid;
                let what = format!(
                    "logs {zxid} after {previous_zxid}, other servers log it after {other}"
                );
                self.fail_server_check(now, no, "C1", &what);
            }
            Some(_) => {}
        }
    }

    /// Whether servers have logged each of these transactions directly after the one before it.
    pub(crate) fn was_logged_in_order(&self, read: &RecoveredHistory) -> bool {
        let mut previous_zxid = read.snapshot_zxid;
        for (zxid, _) in &read.txns {
            let logged = self.logged_txns.get(zxid);
            if logged.is_none_or(|logged| logged.previous_zxid != previous_zxid) {
                return false;
            }
            previous_zxid = *zxid;
        }
        true
    }

    /// Whether any server has logged a transaction.
    pub(super) fn is_logged(&self, zxid: Zxid) -> bool {
        self.logged_txns.contains_key(&zxid)
    }

    /// The newest logged transaction from `first` on whose time is at most `time_ms`.
    pub(crate) fn last_logged_until(&self, first: Zxid, time_ms: i64) -> Option<Zxid> {
        let mut txns = self.logged_txns.range(first..);
        let found = txns.rfind(|(_, txn)| {
            let header = TxnHeader::decode(&mut Reader::new(&txn.record));
            header.is_ok_and(|header| header.time_ms <= time_ms)
        });
        found.map(|(&zxid, _)| zxid)
    }

    /// The transactions after `back_to`, up to and including `last`. The first value is the
    /// transaction before them. It differs from `back_to` if the two are not in one history.
    fn logged_history(&self, last: Zxid, back_to: Zxid) -> (Zxid, Vec<(Zxid, Bytes)>) {
        let mut txns = Vec::new();
        let mut at = last;
        while at > back_to
            && let Some(txn) = self.logged_txns.get(&at)
        {
            txns.push((at, txn.record.clone()));
            at = txn.previous_zxid;
        }
        txns.reverse();
        (at, txns)
    }

    pub(crate) fn on_server_crashed(&mut self, no: ServerIndex) {
        *self.observed_server(no) = ObservedServer::default();
    }

    /// Checks the state that a server has read from its disk.
    pub(crate) fn on_recovered(
        &mut self,
        now: SimTime,
        no: ServerIndex,
        recovered: &RecoveredState,
    ) {
        if self.has_arbitrary_files {
            return;
        }
        if let Some(zxid) = recovered.digest_mismatch_at() {
            let what = format!(
                "digest mismatch at {zxid} in the tree that server {} reads from its disk",
                no + 1
            );
            self.fail_check(now, "C12", what);
        }
        if recovered.nodes_without_acl > 0 {
            let what = "reads znodes without an ACL";
            self.fail_server_check(now, no, "C12", what);
        }
    }

    /// Checks a transaction that a server sends to its disk.
    pub(crate) fn on_append(
        &mut self,
        now: SimTime,
        no: ServerIndex,
        core: &Core,
        zxid: Zxid,
        record: &Bytes,
        local: InputTime,
    ) {
        self.record_logged_txn(now, no, zxid, record);
        // A leader that was replaced does not know what happened since, and its transactions will
        // be lost.
        let newest_epoch = self.leaders_by_epoch.keys().next_back().copied();
        if is_leading(core) && newest_epoch.is_none_or(|newest| newest <= zxid.epoch()) {
            self.on_txn_prepared(now, no, record, local);
        }
    }

    /// Checks a transaction that a leader makes. It must not end a session before its timeout.
    /// While there are no faults, it must not end it long after the timeout either.
    fn on_txn_prepared(&mut self, now: SimTime, no: ServerIndex, record: &Bytes, local: InputTime) {
        let head = TxnPrefix::decode(record);
        // The model may not know a new session yet. Its client may have closed it at another
        // server.
        let Some(&granted) = self.model.sessions.get(&head.session) else {
            return;
        };
        if head.op != OpCode::CLOSE_SESSION || head.cxid != 0 {
            return;
        }
        self.stall_costs.expired_sessions.insert(head.session);
        let observed = self.observed_server(no);
        let since = observed.leads_since.unwrap_or_default();
        let touch = observed.session_touches.get(&head.session).copied();
        let touched = touch.map_or(since, |touch| touch.at.max(since));
        let timeout = touch.map_or(duration_from_ms(granted), |touch| touch.timeout);
        let waited = local.monotonic.saturating_sub(touched);
        let was_over = waited.is_zero() && touch.is_some_and(|touch| touch.is_late);
        let paused =
            observed.expiry_pause - touch.map_or(Duration::ZERO, |touch| touch.expiry_pause);
        let was_not_extended = touch
            .is_some_and(|touch| touch.is_refused && touch.earliest_expiry() <= local.monotonic);
        let is_early = waited < timeout && !was_over && !was_not_extended;
        if is_early
            && observed.disconnected_sessions.contains(&head.session)
            && let Some(&until) = self.assumed_alive_until.get(&head.session)
        {
            return self.on_disconnect_timeout(now, no, head.session, until);
        }
        // Time before the last fault ended does not count, since the leader's process may have been
        // suspended.
        let bound = timeout + self.tick * 2;
        let is_calm = self
            .fault_free_since
            .is_some_and(|since| now.since(since) > bound);
        let is_late = is_calm && waited > bound + paused;
        if is_early || is_late {
            let what = format!(
                "leader {} ends session {} after {waited:?}, its timeout is {timeout:?}",
                no + 1,
                head.session
            );
            self.fail_check(now, "C8", what);
        }
    }

    /// Checks that the client no longer relies on a session that the leader ends because of its
    /// disconnect timeout. Otherwise another client could get a lock while this client believes
    /// that it holds it.
    fn on_disconnect_timeout(
        &mut self,
        now: SimTime,
        no: ServerIndex,
        session: SessionId,
        until: SimTime,
    ) {
        self.record_coverage(CoveragePoint::SessionDisconnected);
        if now < until {
            let what = format!(
                "leader {} ends session {session}, on which its client relies until {until}",
                no + 1
            );
            self.fail_check(now, "C8", what);
        }
    }

    /// Notes the signs of life of sessions that a leader receives.
    pub(crate) fn on_input(
        &mut self,
        no: ServerIndex,
        core: &Core,
        input: &Input,
        local: InputTime,
    ) {
        if let Input::Quorum(QuorumInput::FromLeader { packets, .. }) = input
            && packets
                .iter()
                .any(|packet| matches!(packet, FromLeader::Diff { .. }))
        {
            self.record_coverage(CoveragePoint::Diff);
        }
        if let Input::Connect { conn, request, .. } = input
            && self.is_resumed_by_leader(request.session_id)
        {
            let acked_zxid = self.newest_acked_zxid;
            self.observed_server(no).resumes.insert(*conn, acked_zxid);
        }
        // The leader's own report is not enough, because a bug could prolong its pause.
        let is_expiry_paused = core.is_expiry_paused() && self.is_quorum_silent(no, local);
        let observed = self.observed_server(no);
        let last_input = std::mem::replace(&mut observed.last_input_at, local.monotonic);
        if !is_leading(core) {
            return;
        }
        // During a long transaction, the leader reads no pings. And followers with little memory
        // can be silent even without a fault, while they wait for their snapshots.
        if core.has_long_txn() || is_expiry_paused {
            observed.expiry_pause += local.monotonic.saturating_sub(last_input);
        }
        match input {
            // A client that has seen newer transactions than this leader is served by a newer
            // leader.
            Input::Connect { conn, request, .. }
                if core.is_serving()
                    && request.last_zxid_seen <= core.reported_zxid()
                    && !core.is_session_closing(request.session_id) =>
            {
                let timeout = duration_from_ms(request.timeout_ms);
                let touch = observed.touch_session(request.session_id, local.monotonic, timeout);
                touch.handshake = Some(*conn);
                observed.disconnected_sessions.remove(&request.session_id);
            }
            Input::Disconnected {
                conn,
                by_client: true,
            } => {
                let session = core.session_of(*conn);
                observed
                    .disconnected_sessions
                    .extend(session.map(|session| session.id));
            }
            Input::Requests { conn, .. } => {
                if let Some(session) = core.session_of(*conn)
                    && !core.is_session_closing(session.id)
                {
                    observed.touch_session(session.id, local.monotonic, session.timeout);
                }
            }
            Input::Quorum(QuorumInput::FromLearner { link, packets }) => {
                if packets.iter().any(is_ping_answer) {
                    let learner = core
                        .learners()
                        .into_iter()
                        .find(|learner| learner.link == *link);
                    let answer = learner.map(|learner| (learner.server, local.monotonic));
                    observed.ping_answers.extend(answer);
                }
                for packet in packets {
                    match packet {
                        FromLearner::Ping { touched, .. } => {
                            let is_open = |(session, _): &&_| !core.is_session_closing(*session);
                            for &(session, timeout_ms) in touched.iter().filter(is_open) {
                                if timeout_ms < 0 {
                                    observed.disconnected_sessions.insert(session);
                                } else {
                                    let timeout = duration_from_ms(timeout_ms);
                                    observed.touch_session(session, local.monotonic, timeout);
                                }
                            }
                        }
                        FromLearner::Revalidate {
                            session,
                            timeout_ms,
                        } if !core.is_session_closing(*session) => {
                            let timeout = duration_from_ms(*timeout_ms);
                            observed.touch_session(*session, local.monotonic, timeout);
                            observed.disconnected_sessions.remove(session);
                        }
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }

    /// Whether a membership that the leader may need has no quorum of recent answers to its pings.
    /// The leader sends a ping at least twice in each tick.
    fn is_quorum_silent(&mut self, no: ServerIndex, local: InputTime) -> bool {
        let since = local.monotonic.saturating_sub(self.tick / 2);
        let answers = self.observed_server(no).ping_answers.iter();
        let recent = answers.filter_map(|(&id, &at)| (at >= since).then_some(id));
        let servers: BTreeSet<_> = recent.chain([server_id_of(no.into())]).collect();
        let mut configs = self.members.possible_after(self.newest_zxid());
        configs.any(|config| !Membership::from_config(config).is_quorum(&servers))
    }

    /// Checks a server after an input. Everything that it shows must be in the one history.
    pub(crate) fn check_after_input(
        &mut self,
        now: SimTime,
        no: ServerIndex,
        core: &Core,
        epochs: (u32, u32),
        effects: &[Effect],
        local: InputTime,
    ) {
        let is_leading = is_leading(core);
        // A leader that serves no clients still commits transactions and expires sessions.
        let makes_txns = core.change_counts().is_some();
        self.track_connections(no, effects);
        let connections = &mut self.observed_server(no).connections;
        // Clients close connections too. Only the first open one matters here.
        while let Some(first) = connections.first_entry()
            && core.session_of(*first.key()).is_none()
        {
            first.remove();
        }
        let has_clients = !connections.is_empty();
        let is_serving = (core.is_serving() || has_clients) && !core.is_read_only() || makes_txns;
        if !core.has_tree() && (core.is_serving() || is_leading) {
            self.fail_server_check(now, no, "C1", "serves or leads without its tree");
        }
        let last = core.last_zxid();
        let observed = self.observed_server(no);
        let begins_to_lead = is_leading && makes_txns && observed.leads_since.is_none();
        if begins_to_lead {
            observed.leads_since = Some(local.monotonic);
        } else if !is_leading && observed.leads_since.take().is_some() {
            observed.expiry_pause = Duration::ZERO;
            observed.session_touches.clear();
            observed.disconnected_sessions.clear();
        }
        let was_serving = std::mem::replace(&mut observed.is_serving, is_serving);
        let has_applied = last != observed.applied_zxid;
        if begins_to_lead {
            self.on_leader_serving(now, no, epochs.1, last);
        }
        if is_serving && !was_serving {
            self.on_serving_started(now, no, core);
        } else if is_serving && has_applied {
            self.check_applied_txns(now, no, last, local);
        } else if was_serving && !is_serving {
            // The server may have shown more transactions before it left its role.
            let seen = self.observed_server(no).applied_zxid;
            let committed = Some(core.committed_zxid().min(last)).filter(|&zxid| zxid > seen);
            if let Some(shown) = self.newest_visible_zxid(effects, seen).max(committed) {
                self.check_applied_txns(now, no, shown, local);
            }
        }
        self.observed_server(no).applied_zxid = last;
        self.check_resumes(now, no, last, effects);
        if core.counters().digest_mismatches > 0 {
            let what = format!(
                "the tree of server {} differs from its leader's at {last}",
                no + 1
            );
            self.fail_check(now, "C1", what);
        }
    }

    fn track_connections(&mut self, no: ServerIndex, effects: &[Effect]) {
        for effect in effects {
            let connections = &mut self.observed_server(no).connections;
            match effect {
                Effect::Accept { conn, response } => {
                    connections.insert(*conn, duration_from_ms(response.timeout_ms));
                    self.observed_server(no).finish_handshake(*conn, false);
                }
                Effect::Close { conn, reason } => {
                    let timeout = connections.remove(conn);
                    let is_refused = matches!(reason, CloseReason::NotServing);
                    self.observed_server(no).finish_handshake(*conn, is_refused);
                    if matches!(reason, CloseReason::NotServing | CloseReason::Shed) {
                        self.stall_costs
                            .closed
                            .extend(timeout.map(|timeout| (no, timeout)));
                    }
                }
                _ => {}
            }
        }
    }

    /// Checks that a server resumes sessions only under a leader that was not replaced before.
    fn check_resumes(&mut self, now: SimTime, no: ServerIndex, last: Zxid, effects: &[Effect]) {
        for effect in effects {
            if let Effect::Accept { conn, response } = effect
                && let Some(acked_zxid) = self.observed_server(no).resumes.remove(conn)
                && response.session_id != SessionId(0)
                && last < acked_zxid
            {
                let what =
                    format!("resumes a session at {last}, after {acked_zxid} was acknowledged");
                self.fail_server_check(now, no, "C6", &what);
            }
        }
    }

    pub(crate) fn on_clients_disconnected(&mut self, no: ServerIndex, cause: DisconnectCause) {
        self.stall_costs.warnings.push((no, cause));
        match cause {
            DisconnectCause::SnapshotNeeded => {
                self.record_coverage(CoveragePoint::SnapshotClosedClients)
            }
            DisconnectCause::NoQuorum | DisconnectCause::Unreachable(_) => {
                self.record_coverage(CoveragePoint::DeadlineReached);
            }
            _ => {}
        }
    }

    /// Checks a leader that begins to serve. It may not know of a newer epoch, but it must have all
    /// transactions of older epochs.
    fn on_leader_serving(&mut self, now: SimTime, no: ServerIndex, epoch: u32, last: Zxid) {
        self.record_coverage(CoveragePoint::EpochBegun);
        let first = *self.leaders_by_epoch.entry(epoch).or_insert(no);
        if first != no {
            let what = format!(
                "servers {} and {} both lead epoch {epoch}",
                first + 1,
                no + 1
            );
            self.fail_check(now, "C1", what);
        }
        let older = self
            .ledger
            .partition_point(|entry| entry.zxid < Zxid::of_epoch(epoch));
        let newest = older.checked_sub(1).and_then(|at| self.ledger.get(at));
        let newest = newest.map_or(Zxid::ZERO, |entry| entry.zxid);
        if last < newest {
            let what =
                format!("leads epoch {epoch} with {last}, but {newest} was shown to clients");
            self.fail_server_check(now, no, "C12", &what);
        }
    }

    /// Checks a server that begins to serve. Its state must be one of the history, or continue the
    /// history.
    fn on_serving_started(&mut self, now: SimTime, no: ServerIndex, core: &Core) {
        let last = core.last_zxid();
        let newest = self.newest_zxid();
        if last > newest {
            let (from, more) = self.logged_history(last, newest);
            if from != newest {
                let what = format!("serves {last} after {from}, but {newest} was shown to clients");
                return self.fail_server_check(now, no, "C1", &what);
            }
            for (zxid, record) in more {
                self.on_txn_first_visible(now, zxid, &record);
            }
        }
        let position = match self.ledger_index_of(last) {
            Ok(position) => position + 1,
            Err(_) if last == Zxid::ZERO => 0,
            Err(_) => {
                let what = format!("serves {last}, which is not in the history");
                return self.fail_server_check(now, no, "C1", &what);
            }
        };
        let entry = position
            .checked_sub(1)
            .and_then(|before| self.ledger.get(before));
        // A confirmation can arrive while the next transaction is partly applied.
        if let Some(digest) = entry.and_then(|entry| entry.digest)
            && !core.has_long_txn()
            && digest != core.tree().digest()
        {
            let what = format!(
                "the tree of server {} differs from that of other servers at {last}",
                no + 1
            );
            return self.fail_check(now, "C1", what);
        }
        self.observed_server(no).next_ledger_index = position;
    }

    /// Checks the transactions that a server has applied since the last check.
    fn check_applied_txns(&mut self, now: SimTime, no: ServerIndex, last: Zxid, local: InputTime) {
        let applied_zxid = self.observed_server(no).applied_zxid;
        let mut next_ledger_index = self.observed_server(no).next_ledger_index;
        let (from, more) = self.logged_history(last, applied_zxid);
        if from != applied_zxid {
            let what = format!("shows {last} after {from}, which it has not applied before");
            return self.fail_server_check(now, no, "C1", &what);
        }
        for (zxid, record) in more {
            match self.ledger.get(next_ledger_index) {
                None => self.on_txn_first_visible(now, zxid, &record),
                Some(entry) if (entry.zxid, &entry.record) == (zxid, &record) => {}
                Some(entry) => {
                    let what = format!("shows {zxid} where other servers show {}", entry.zxid);
                    return self.fail_server_check(now, no, "C1", &what);
                }
            }
            next_ledger_index += 1;
            // The client has waited for its session until now, so its whole timeout begins here.
            let head = TxnPrefix::decode(&record);
            if head.op == OpCode::CREATE_SESSION {
                let timeout = duration_from_ms(head.timeout_ms);
                self.observed_server(no)
                    .touch_session(head.session, local.monotonic, timeout);
            }
        }
        self.observed_server(no).next_ledger_index = next_ledger_index;
    }

    /// The newest transaction after `seen` that the effects show to a client.
    fn newest_visible_zxid(&self, effects: &[Effect], seen: Zxid) -> Option<Zxid> {
        let begins = |session, record| {
            let head = TxnPrefix::decode(record);
            head.op == OpCode::CREATE_SESSION && head.session == session
        };
        let shown = effects.iter().filter_map(|effect| match effect {
            Effect::Reply { header, .. } => Some(header.zxid),
            Effect::Notify { notification, .. } => Some(notification.zxid),
            // The client of a local session has had its session before the session became global.
            Effect::Accept { response, .. }
                if self.local_sessions.contains(&response.session_id) =>
            {
                None
            }
            Effect::Accept { response, .. } => {
                let mut newer = self.logged_txns.range(seen.next()..);
                newer
                    .find(|(_, logged)| begins(response.session_id, &logged.record))
                    .map(|(&zxid, _)| zxid)
            }
            _ => None,
        });
        shown.filter(|&shown| shown > seen).max()
    }

    /// Checks at the end that a server has the whole history, and the same tree and sessions as the
    /// model.
    pub(crate) fn check_final_state(&mut self, now: SimTime, no: ServerIndex, core: &Core) {
        if let Some(what) = self.difference_from_model(core) {
            let what = format!("at {}: {what}", core.last_zxid());
            self.fail_server_check(now, no, "C1", &what);
        }
    }

    fn difference_from_model(&self, core: &Core) -> Option<String> {
        let (last, newest) = (core.last_zxid(), self.newest_zxid());
        if last != newest {
            return Some(format!("the newest transaction is {newest}"));
        }
        let tree = core.tree();
        // The core counts the root twice, once for each of its names.
        let mut count = 5;
        for (path, state) in self.model.client_nodes() {
            count += 1;
            let Some(node) = tree.get(path) else {
                return Some(format!("{path} is missing"));
            };
            let (stat, expected) = (node.stat(), state.stat());
            if stat != expected {
                return Some(format!("{path}: {stat:?}, expected {expected:?}"));
            }
            if node.data() != state.data.as_deref() || node.acl()[..] != state.acl[..] {
                return Some(format!("{path}: data or ACL differ"));
            }
        }
        if tree.node_count() != count {
            let seen = tree.node_count();
            return Some(format!("{seen} znodes, expected {count}"));
        }
        let sessions = core.sessions().filter(|session| session.is_global);
        let sessions: Vec<_> = sessions.map(|session| session.id).collect();
        let expected: Vec<_> = self.model.sessions.keys().copied().collect();
        (sessions != expected).then(|| format!("sessions {sessions:?}, expected {expected:?}"))
    }
}

/// The first fields of a transaction's record.
struct TxnPrefix {
    session: SessionId,
    cxid: i32,
    op: OpCode,
    /// The session timeout in a createSession.
    timeout_ms: i32,
}

impl TxnPrefix {
    fn decode(record: &Bytes) -> Self {
        let int = |at: usize| {
            let bytes = record.get(at..at + 4);
            let bytes = bytes.and_then(|bytes| bytes.try_into().ok());
            bytes.map_or(0, i32::from_be_bytes)
        };
        let [high, low] = [0, 4].map(|at| i64::from(int(at).cast_unsigned()));
        Self {
            session: SessionId(high << 32 | low),
            cxid: int(8),
            op: OpCode(int(28)),
            timeout_ms: int(32),
        }
    }
}

fn duration_from_ms(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

/// A learner's ping with zxid 0 only reports sessions.
fn is_ping_answer(packet: &FromLearner) -> bool {
    matches!(packet, FromLearner::Ping { zxid, .. } if *zxid != Zxid::ZERO)
}
