//! The rules that must hold. They are checked while the simulation runs.
//!
//! | check | what must hold | where |
//! |---|---|---|
//! | C1 | all servers have the same transactions, each epoch one leader | [`ledger`], `servers` |
//! | C2 | a write that is sent after another one was acknowledged has a higher zxid | [`ledger`] |
//! | C3 | each write has the result that the model computes | [`ledger`] |
//! | C4 | each read shows the model's state at its zxid | `replies` |
//! | C5 | replies and writes keep a session's order, zxids never decrease | `replies`, [`ledger`] |
//! | C6 | a sync or a resume shows every write acknowledged before it | `replies`, `servers` |
//! | C7 | each watch event comes once, before any reply that shows the change | [`watches`] |
//! | C8 | sessions end at their timeout, ephemerals with their session | [`ledger`], `servers` |
//! | C9 | after all faults have ended, all servers and clients work again | [`crate::simulation`] |
//! | C10 | a failed leader is replaced in time, and no other one | [`crate::failovers`] |
//! | C11 | a short stall costs no client and no tree; holders stop in time | [`crate::stalls`] |
//! | C12 | clients see only what a quorum has on disk; it is never lost | `servers`, [`ledger`] |
//! | C13 | servers keep data and restore points, and stop only if they must | `volume` and others |
//! | C14 | slow links and disks cost no election, no dial and no session | [`crate::slowness`] |
//!
//! The module [`recipes`] lists the checks of recipes.
//!
//! The ledger is the one history on which all servers must agree. A transaction enters the ledger
//! when the first server shows it to clients, and it stays there.

pub(crate) mod canaries;
pub(crate) mod coverage;
pub(crate) mod ledger;
mod members;
pub(crate) mod recipes;
pub(crate) mod replies;
mod servers;
pub(crate) mod watches;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use zk_model::TreeModel;
use zk_proto::{Request, SessionId, Xid, Zxid};
use zk_server_core::{DisconnectCause, LocalSessions};

use crate::net::ConnNumber;
use crate::plan::SimulationPlan;
use crate::schedule::{ServerIndex, SimTime};
pub use coverage::{Coverage, CoveragePoint};
use ledger::{LedgerEntry, ReplyResult};
use members::MembershipHistory;
use recipes::RecipeChecker;
use servers::{LoggedTxn, ObservedServer};

/// A violation of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The check that failed, as in the table of this module: `C1` and so on.
    pub check: &'static str,
    /// A description of the violation.
    pub description: String,
    /// The virtual time of the violation, in seconds since the simulation began.
    pub time: String,
}

/// The costs of faults since a script has last taken them.
#[derive(Debug, Default, Clone)]
pub(crate) struct StallCosts {
    /// The connections that servers have given up, with their session timeouts.
    pub(crate) closed: Vec<(ServerIndex, Duration)>,
    pub(crate) warnings: Vec<(ServerIndex, DisconnectCause)>,
    /// The servers that have loaded their tree again.
    pub(crate) reloads: Vec<ServerIndex>,
    pub(crate) expired_sessions: BTreeSet<SessionId>,
}

/// A request that must become a transaction.
#[derive(Debug, Clone)]
pub(crate) struct SentWrite {
    pub(crate) request: Request,
    /// The newest write that was acknowledged to any client before this request was sent.
    pub(crate) acked_zxid_at_send: Zxid,
    /// Its zxid and result, once it is a transaction.
    pub(crate) outcome: Option<(Zxid, ReplyResult)>,
    /// Whether the client has resumed its session since then. The write must not succeed any more.
    pub(crate) is_abandoned: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct InvariantChecker {
    pub(crate) violation: Option<Violation>,
    pub(crate) model: TreeModel,
    pub(crate) coverage: Coverage,
    ledger: Vec<LedgerEntry>,
    sent_writes: BTreeMap<(SessionId, Xid), SentWrite>,
    pub(crate) members: MembershipHistory,
    pub(crate) recipes: RecipeChecker,
    /// All sessions that the ensemble has created.
    created_sessions: BTreeSet<SessionId>,
    /// Sessions that only one server knew: local sessions, and those of servers without a leader.
    local_sessions: BTreeSet<SessionId>,
    /// Local sessions that a client has tried to resume at another server. If that server has
    /// refused one, the leader ends the session when it becomes global.
    moved_local_sessions: BTreeSet<SessionId>,
    /// Sessions whose clients have changed servers.
    moved_sessions: BTreeSet<SessionId>,
    /// For sessions with a disconnect timeout: the time until which the client relies on the
    /// session.
    assumed_alive_until: BTreeMap<SessionId, SimTime>,
    /// For empty replies, such as that of a setWatches, whose zxid is older than their server's
    /// last transaction: that transaction.
    pub(crate) paused_until: BTreeMap<(ConnNumber, Xid), Zxid>,
    /// The xid of each session's newest write in the ledger.
    newest_xid: BTreeMap<SessionId, Xid>,
    /// The newest write that was acknowledged to any client.
    newest_acked_zxid: Zxid,
    /// All transactions that any server has logged.
    logged_txns: BTreeMap<Zxid, LoggedTxn>,
    observed_servers: Vec<ObservedServer>,
    /// The newest transaction on each server's disk, as far as its core knows.
    flushed_zxids: Vec<Zxid>,
    leaders_by_epoch: BTreeMap<u32, ServerIndex>,
    /// Since when no fault is active. From then on, no session may end that its client keeps alive.
    pub(crate) fault_free_since: Option<SimTime>,
    /// Whether most servers may have lost their data. Servers may then stop and raise alerts.
    pub(crate) has_lost_majority: bool,
    /// Whether servers have files that no protocol survives. Any of them may then stop for any
    /// reason, and have any tree.
    pub(crate) has_arbitrary_files: bool,
    /// Whether the history has ended or split, so that servers no longer have to fit the ledger.
    pub(crate) is_ledger_closed: bool,
    /// Whether the first server runs standalone, so that its own disk commits transactions.
    pub(crate) is_first_server_standalone: bool,
    /// How often servers have left their roles.
    pub(crate) roles_left: u64,
    pub(crate) stall_costs: StallCosts,
    tick: Duration,
    has_local_sessions: bool,
    txn_bytes_max: Option<usize>,
    has_tree_limit: bool,
    extended_types: bool,
    close_session_paths: bool,
}

impl InvariantChecker {
    pub(crate) fn new(plan: &SimulationPlan) -> Self {
        Self {
            violation: None,
            model: TreeModel::new(),
            coverage: Coverage::default(),
            ledger: Vec::new(),
            sent_writes: BTreeMap::new(),
            members: MembershipHistory::new(plan.initial_membership()),
            recipes: RecipeChecker::default(),
            created_sessions: BTreeSet::new(),
            local_sessions: BTreeSet::new(),
            moved_local_sessions: BTreeSet::new(),
            moved_sessions: BTreeSet::new(),
            assumed_alive_until: BTreeMap::new(),
            paused_until: BTreeMap::new(),
            newest_xid: BTreeMap::new(),
            newest_acked_zxid: Zxid::ZERO,
            logged_txns: BTreeMap::new(),
            observed_servers: vec![ObservedServer::default(); plan.server_count()],
            flushed_zxids: vec![Zxid::ZERO; plan.server_count()],
            leaders_by_epoch: BTreeMap::new(),
            fault_free_since: None,
            has_lost_majority: false,
            has_arbitrary_files: false,
            is_ledger_closed: false,
            is_first_server_standalone: plan.is_standalone(),
            roles_left: 0,
            stall_costs: StallCosts::default(),
            tick: plan.tick,
            has_local_sessions: plan.local_sessions != LocalSessions::Off,
            txn_bytes_max: plan.txn_bytes_max,
            has_tree_limit: plan.has_tree_limit(),
            extended_types: plan.extended_types,
            close_session_paths: plan.close_session_paths,
        }
    }

    /// Counts that the simulation has reached this state once more.
    pub(crate) fn record_coverage(&mut self, state: CoveragePoint) {
        self.coverage.record_hit(state);
    }

    /// Records a violation. Only the first one is kept, since later ones may be its consequences.
    pub(crate) fn fail_check(&mut self, now: SimTime, check: &'static str, description: String) {
        let time = now.to_string();
        self.violation.get_or_insert(Violation {
            check,
            description,
            time,
        });
    }

    /// Goes back to the checks as they were when the disks of most servers were copied. Writes that
    /// were acknowledged since then are lost. The violation and the coverage stay.
    pub(crate) fn roll_back_to(&mut self, before: Self) {
        let newer = std::mem::replace(self, before);
        (self.violation, self.coverage) = (newer.violation, newer.coverage);
        self.fault_free_since = None;
        self.observed_servers.fill_with(ObservedServer::default);
    }

    /// Notes that a client with a disconnect timeout relies on its session until `until`, and no
    /// longer.
    pub(crate) fn on_session_assumed_alive(&mut self, session: SessionId, until: SimTime) {
        self.assumed_alive_until.insert(session, until);
    }

    /// Whether the ensemble has ever created this session.
    fn was_session_created(&self, session: SessionId) -> bool {
        self.created_sessions.contains(&session)
    }

    /// The newest transaction that any server has shown.
    pub(crate) fn newest_zxid(&self) -> Zxid {
        self.ledger.last().map_or(Zxid::ZERO, |entry| entry.zxid)
    }
}
