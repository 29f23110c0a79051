//! Clients for real servers. They draw their requests as the clients of a simulation do, and the
//! same checks judge the replies. With Apache's servers, this compares the model with the reference
//! implementation.
//!
//! The caller owns the sockets. It lets all clients write, waits for all replies, lets all clients
//! read, and waits again. Apache's servers need this separation: they may change data while they
//! encode it for a reply. Versions before 3.9 also send events without the zxid of the change.

use std::collections::VecDeque;

use bytes::BytesMut;
use zk_proto::{
    ErrorCode, Record as _, Request, Response, SessionId, TxnRecord, WatcherEvent, Xid, Zxid,
};
use zk_server_core::LocalSessions;

use crate::check::replies::AnsweredRequest;
use crate::check::watches::WatchChecker;
use crate::check::{InvariantChecker, Violation};
use crate::client::watches::RegisteredWatches;
use crate::client::workload::{ClientAction, RequestGenerator};
use crate::faults::FaultKinds;
use crate::plan::SimulationPlan;
use crate::random::Random;
use crate::schedule::SimTime;

/// The requests to which Apache's server 3.8.0 replies as later versions do. SetAcl and addWatch
/// are left out: that version sends events for znodes that the client may not read, and keeps only
/// one kind of watch for each path (ZOOKEEPER-4466).
const WRITE_ACTIONS: [ClientAction; 9] = [
    ClientAction::Create,
    ClientAction::CreateSequential,
    ClientAction::CreateEphemeral,
    ClientAction::CreateEphemeralSequential,
    ClientAction::CreateContainer,
    ClientAction::CreateTtl,
    ClientAction::Delete,
    ClientAction::SetData,
    ClientAction::Multi,
];
const READ_ACTIONS: [ClientAction; 9] = [
    ClientAction::GetData,
    ClientAction::Exists,
    ClientAction::GetChildren,
    ClientAction::GetChildren2,
    ClientAction::GetAcl,
    ClientAction::MultiRead,
    ClientAction::GetEphemerals,
    ClientAction::CountChildren,
    ClientAction::Sync,
];
/// The largest number of requests that a client sends at once.
const PIPELINED_REQUESTS_MAX: u64 = 6;

/// Clients, numbered from 0, and everything that they have seen, in order.
#[derive(Debug)]
pub struct RealClients {
    plan: SimulationPlan,
    random: Random,
    clients: Vec<RealClient>,
    observations: Vec<(usize, ClientObservation)>,
}

#[derive(Debug, Default)]
struct RealClient {
    session: SessionId,
    xid: i32,
    last_zxid: Zxid,
    workload: RequestGenerator,
    watches: RegisteredWatches,
    unanswered: VecDeque<Request>,
}

#[derive(Debug)]
enum ClientObservation {
    SessionGranted(SessionId),
    RequestSent(Xid, Request),
    Event(Zxid, WatcherEvent),
    Reply(Zxid, Result<Response, ErrorCode>),
}

impl RealClients {
    /// Creates clients without sessions. The same seed and the same replies give the same requests.
    #[must_use]
    pub fn new(seed: u64, clients: usize) -> Self {
        let plan = SimulationPlan {
            may_have_apache_leader: true,
            local_sessions: LocalSessions::Off,
            txn_bytes_max: None,
            close_session_paths: true,
            extended_types: true,
            ..SimulationPlan::draw(seed, FaultKinds::default())
        };
        Self {
            plan,
            random: Random::new(seed),
            clients: (0..clients).map(|_| RealClient::default()).collect(),
            observations: Vec::new(),
        }
    }

    fn client(&mut self, client: usize) -> &mut RealClient {
        self.clients.get_mut(client).expect("a client")
    }

    /// Notes that a client is connected, with its old session or with a new one. Returns the
    /// request that the client must send first, if any: it sets the watches again.
    pub fn on_session_connected(&mut self, client: usize, session: SessionId) -> Option<Request> {
        self.observations
            .push((client, ClientObservation::SessionGranted(session)));
        let state = self.client(client);
        if state.session != session {
            *state = RealClient {
                session,
                ..RealClient::default()
            };
        }
        let watches = state.watches.to_set_watches(state.last_zxid);
        let request = Request::SetWatches(watches?);
        self.record_request(client, &request);
        Some(request)
    }

    /// Draws writes. The client must send them now, in this order.
    pub fn draw_writes(&mut self, client: usize) -> Vec<Request> {
        let count = self.random.between(1, PIPELINED_REQUESTS_MAX);
        (0..count)
            .map(|_| self.draw_request(client, &WRITE_ACTIONS))
            .collect()
    }

    /// Draws reads. The client must send them now, in this order. The first request is a sync, so
    /// that nothing changes during the reads.
    pub fn draw_reads(&mut self, client: usize) -> Vec<Request> {
        let count = self.random.between(1, PIPELINED_REQUESTS_MAX);
        let sync = Request::Sync { path: "/".into() };
        self.record_request(client, &sync);
        let mut requests = vec![sync];
        requests.extend((0..count).map(|_| self.draw_request(client, &READ_ACTIONS)));
        requests
    }

    /// Returns the request that closes the client's session.
    pub fn close_session(&mut self, client: usize) -> Request {
        self.record_request(client, &Request::CloseSession);
        Request::CloseSession
    }

    fn draw_request(&mut self, client: usize, acts: &[ClientAction]) -> Request {
        let weights: Vec<u32> = acts.iter().map(|act| act.weight()).collect();
        let drawn = self.random.weighted_index(&weights);
        let act = drawn
            .and_then(|index| acts.get(index))
            .expect("one of them");
        let state = self.clients.get_mut(client).expect("a client");
        let request = state
            .workload
            .draw_request(*act, &self.plan.workload, &mut self.random);
        self.record_request(client, &request);
        request
    }

    /// Notes a request, and numbers it as clients do.
    fn record_request(&mut self, client: usize, request: &Request) {
        let state = self.client(client);
        let xid = match request {
            Request::SetWatches(_) => Xid::SET_WATCHES,
            _ => {
                state.xid += 1;
                Xid(state.xid)
            }
        };
        state.unanswered.push_back(request.clone());
        self.observations
            .push((client, ClientObservation::RequestSent(xid, request.clone())));
    }

    /// Notes an event that a client has received, with the zxid in its header.
    pub fn on_event(&mut self, client: usize, zxid: Zxid, event: WatcherEvent) {
        self.client(client).watches.on_event(&event);
        self.observations
            .push((client, ClientObservation::Event(zxid, event)));
    }

    /// Notes the reply to the oldest unanswered request of a client.
    pub fn on_reply(&mut self, client: usize, zxid: Zxid, result: Result<Response, ErrorCode>) {
        let state = self.client(client);
        let request = state
            .unanswered
            .pop_front()
            .expect("a request without an answer");
        state.last_zxid = zxid;
        state.watches.on_reply(&request, &result);
        state.workload.on_reply(&request, &result);
        self.observations
            .push((client, ClientObservation::Reply(zxid, result)));
    }

    /// Checks everything that the clients have seen against the servers' log, from its first
    /// transaction on.
    ///
    /// # Errors
    /// The first [`Violation`]. Its time counts the observations, as if each had taken 1 µs.
    pub fn check_against_log(
        self,
        log: impl IntoIterator<Item = TxnRecord>,
    ) -> Result<(), Violation> {
        let mut judge = LogChecker {
            now: SimTime(0),
            checker: InvariantChecker::new(&self.plan),
            log: log.into_iter().collect(),
            clients: self
                .clients
                .iter()
                .map(|_| ObservedClient::default())
                .collect(),
        };
        for (client, seen) in self.observations {
            judge.now.0 += 1;
            judge.check_observation(client, seen);
            if let Some(violation) = judge.checker.violation {
                return Err(violation);
            }
        }
        Ok(())
    }
}

#[derive(Debug)]
struct LogChecker {
    now: SimTime,
    checker: InvariantChecker,
    /// Transactions that no client has seen yet.
    log: VecDeque<TxnRecord>,
    clients: Vec<ObservedClient>,
}

/// The state of one client.
#[derive(Debug, Default)]
struct ObservedClient {
    session: SessionId,
    last_zxid: Zxid,
    watch_checker: WatchChecker,
    pending_requests: VecDeque<(Xid, Request, Zxid)>,
}

impl LogChecker {
    /// Applies the next transaction of the log. Returns `false` if there is none, or if it violates
    /// a check.
    fn apply_next_txn(&mut self) -> bool {
        let Some(record) = self.log.pop_front() else {
            return false;
        };
        let mut bytes = BytesMut::new();
        record.encode(&mut bytes);
        self.checker
            .append_to_ledger(self.now, record.header.zxid, &bytes.freeze());
        self.checker.violation.is_none()
    }

    fn check_observation(&mut self, client: usize, seen: ClientObservation) {
        // A transaction takes place before a client sees any effect of it.
        match &seen {
            ClientObservation::SessionGranted(session) => {
                while !self.checker.was_session_created(*session) && self.apply_next_txn() {}
            }
            ClientObservation::Event(zxid, _) | ClientObservation::Reply(zxid, _) => {
                while self.checker.newest_zxid() < *zxid && self.apply_next_txn() {}
            }
            ClientObservation::RequestSent(..) => {}
        }
        let view = self.clients.get_mut(client).expect("a client");
        match seen {
            ClientObservation::SessionGranted(session) => {
                self.checker.on_session_granted(self.now, session, false);
                view.session = session;
                view.watch_checker = WatchChecker::default();
            }
            ClientObservation::RequestSent(xid, request) => {
                let acked_zxid_at_send = self.checker.on_request_sent(view.session, xid, &request);
                view.pending_requests
                    .push_back((xid, request, acked_zxid_at_send));
            }
            ClientObservation::Event(zxid, event) => self.on_event(client, zxid, &event),
            ClientObservation::Reply(zxid, result) => self.on_reply(client, zxid, result),
        }
    }

    /// The next transaction for which the client must receive an event, if the log has one.
    fn next_due_zxid(&mut self, client: usize) -> Option<Zxid> {
        loop {
            let view = self.clients.get_mut(client).expect("a client");
            let due = view.watch_checker.next_due_zxid(&self.checker.model);
            if due.is_some() || !self.apply_next_txn() {
                return due;
            }
        }
    }

    fn on_event(&mut self, client: usize, mut zxid: Zxid, event: &WatcherEvent) {
        let view = self.clients.get_mut(client).expect("a client");
        let catches_up = matches!(
            view.pending_requests.front(),
            Some((_, Request::SetWatches(_), _))
        );
        if zxid == Zxid(-1) && !catches_up {
            zxid = self.next_due_zxid(client).unwrap_or(zxid);
        }
        let view = self.clients.get_mut(client).expect("a client");
        if let Err(what) = view
            .watch_checker
            .on_event(&self.checker.model, zxid, event)
        {
            self.fail_check(client, "C7", &what);
        }
    }

    fn on_reply(&mut self, client: usize, zxid: Zxid, result: Result<Response, ErrorCode>) {
        let view = self.clients.get_mut(client).expect("a client");
        let (xid, request, acked_zxid_at_send) = view
            .pending_requests
            .pop_front()
            .expect("a request without an answer");
        if zxid < view.last_zxid {
            let what = format!("{xid:?} shows {zxid} after {}", view.last_zxid);
            return self.fail_check(client, "C5", &what);
        }
        view.last_zxid = zxid;
        let verdict = view
            .watch_checker
            .on_reply(&self.checker.model, zxid, &request, &result);
        let session = view.session;
        if let Err(what) = verdict {
            return self.fail_check(client, "C7", &what);
        }
        let answered = AnsweredRequest {
            session,
            xid,
            request: &request,
            acked_zxid_at_send,
            zxid,
            result,
            is_read_only: false,
        };
        self.checker.on_reply(self.now, answered);
    }

    fn fail_check(&mut self, client: usize, check: &'static str, what: &str) {
        let what = format!("client {client}: {what}");
        self.checker.fail_check(self.now, check, what);
    }
}
