//! The part of the core that every server has, whatever its role: the applied tree, the sessions,
//! the connected clients and their watches.
//!
//! ```text
//! request ── write ──> submitted ─ ─ (committed elsewhere) ─ ─ apply ──> events ──> reply
//!         └─ read, ping, … ──(behind the session's own writes)──────────────────> reply
//! ```
//!
//! Transactions come from this server's [sequencer](crate::sequencer) or from the leader. The
//! replica applies them in zxid order. It sends the watch events of a transaction before any reply
//! that shows the change.
//!
//! The replica answers a read or a ping at once, unless the session has unanswered writes or syncs.
//! Then the request waits for the newest of them, behind the requests that already wait. So each
//! session receives its answers in the order of its requests, even if its client reconnects in
//! between.
//!
//! The replica does not know which server prepares transactions, or when a transaction is
//! committed.

mod admission;
mod apply;
mod connect;
pub(crate) mod connections;
mod deferred_resume;
mod events;
mod filtered_list;
mod keeper;
mod leader_change;
mod local_sessions;
mod login;
mod long_read;
mod long_txn;
mod multi_read;
mod page;
mod path_lengths;
mod queue;
mod reader;
mod requests;
mod serve;
mod tail;
mod wake;
mod watch_requests;
mod watch_table;

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;
use zk_proto::{EventType, SessionId, Zxid};

use crate::auth::AccessPolicy;
use crate::history::AppliedHistory;
use crate::history::recent_txns::RecentTxns;
use crate::history::snapshot_schedule::{SnapshotSchedule, TreeSize};
use crate::history::voter_rank::VoterRank;
use crate::memory::{MemoryState, SnapshotPurpose};
use crate::replica::watch_table::WatchTable;
use crate::scheduler::Scheduler;
use crate::scheduler::write_window::WriteWindow;
use crate::session::ConnSlot;
use crate::session::ids::SessionIdGenerator;
use crate::session::table::{OpenSession, SessionTable};
use crate::session::tracker::SessionTracker;
use crate::tree::{FuzzyRange, LogTail, RecoveredState, Tree};
use crate::util::retained_bytes::RetainedBytesTotal;
use crate::{
    ClientLoad, CloseReason, CoreConfig, CoreCounters, DisconnectCause, Effect, InputTime,
    SnapshotView,
};
use connections::ConnectionTable;

pub(crate) use admission::WritePath;
pub(crate) use apply::AppliedTxn;
pub(crate) use connect::RequestedSession;
pub(crate) use events::PendingOutput;
use events::{TxnEvents, new_notification};
pub(crate) use leader_change::LeaderChange;
use long_txn::PartlyAppliedTxn;
pub(crate) use serve::PausedRequest;

#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) config: CoreConfig,
    pub(crate) policy: AccessPolicy,
    pub(crate) tree: Tree,
    pub(crate) memory: MemoryState,
    pub(crate) tail: LogTail,
    /// False while storage changes the history. `tree` is then a [placeholder](Tree::take).
    pub(crate) has_tree: bool,
    pub(crate) sessions: SessionTable,
    /// Expires the local sessions.
    pub(crate) local_tracker: SessionTracker,
    pub(crate) conns: ConnectionTable,
    pub(crate) watches: WatchTable,
    pub(crate) counters: CoreCounters,
    pub(crate) effects: Vec<Effect>,
    /// Whether handshake replies announce a read-only server.
    pub(crate) is_read_only: bool,
    /// Whether the server is about to stop. It then accepts no requests and expires no sessions.
    pub(crate) is_shutting_down: bool,
    pub(crate) history: AppliedHistory,
    session_ids: SessionIdGenerator,
    snapshot_schedule: SnapshotSchedule,
    /// Set while the tree may already contain changes of transactions that are still to be applied.
    fuzzy_range: Option<FuzzyRange>,
    /// The transaction that is partly applied, if there is one.
    long_txn: Option<PartlyAppliedTxn>,
    events: TxnEvents,
    /// Set while the writes of the clients wait for the next leader.
    pub(crate) leader_change: Option<LeaderChange>,
    pub(crate) scheduler: Scheduler,
    /// The [steps](crate::scheduler::cost) of all work so far, except for ACLs.
    pub(crate) steps: usize,
    /// The memory of unsent events, answers and unfinished replies.
    retained_bytes: RetainedBytesTotal,
    /// The length of the submitted requests that have no answer yet.
    pub(crate) in_flight_bytes: RetainedBytesTotal,
    /// It stays empty on a standalone server.
    pub(crate) write_window: WriteWindow,
}

impl Replica {
    pub(crate) fn new(
        config: CoreConfig,
        recovered: RecoveredState,
        recent_txns: usize,
        now: InputTime,
    ) -> Self {
        let RecoveredState {
            tree,
            tail,
            sessions,
            last_txn,
            fuzzy: fuzzy_range,
            recovery_size,
            ..
        } = recovered;
        let recent = RecentTxns::new(recent_txns, config.memory.smallest_shares().recent_bytes());
        Self {
            fuzzy_range,
            memory: MemoryState::new(&config.memory, &tree),
            policy: AccessPolicy::new(&config),
            session_ids: SessionIdGenerator::new(
                config.server_id,
                &config.session_id_key,
                now.wall_ms,
            ),
            sessions: SessionTable::new(&sessions),
            local_tracker: SessionTracker::new(config.tick, now.monotonic),
            conns: ConnectionTable::default(),
            watches: WatchTable::new(tree.hash_key().clone()),
            history: AppliedHistory::new(last_txn, recent),
            snapshot_schedule: SnapshotSchedule::new(&config, recovery_size),
            counters: CoreCounters::default(),
            effects: Vec::new(),
            is_read_only: false,
            is_shutting_down: false,
            long_txn: None,
            events: TxnEvents::default(),
            leader_change: None,
            scheduler: Scheduler::new(config.turn_steps, config.long_write_steps, now.monotonic),
            steps: 0,
            retained_bytes: RetainedBytesTotal::default(),
            write_window: WriteWindow::new(config.write_window_bytes_min),
            in_flight_bytes: RetainedBytesTotal::default(),
            tree,
            tail,
            has_tree: true,
            config,
        }
    }

    /// Disconnects all clients and gives up the tree, so that storage can free it before it loads
    /// the next one.
    pub(crate) fn take_tree(&mut self) -> Box<Tree> {
        assert!(self.has_tree, "storage already has the tree");
        self.disconnect_clients(DisconnectCause::SnapshotNeeded);
        self.has_tree = false;
        self.memory.on_tree_taken(&self.tree, &mut self.effects);
        Box::new(self.tree.take())
    }

    /// Replaces the placeholder of [`take_tree`](Self::take_tree).
    pub(crate) fn set_tree(&mut self, tree: Tree) {
        assert!(!self.has_tree, "the replica has not given up its tree");
        self.has_tree = true;
        self.tree = tree;
    }

    /// Replaces the state with one that was read from disk. No client may be connected.
    pub(crate) fn replace_state(&mut self, recovered: RecoveredState) {
        assert!(
            self.conns.is_empty(),
            "clients are still connected to the replaced state"
        );
        assert_eq!(
            self.local_tracker.len(),
            0,
            "local sessions outlived their role"
        );
        self.counters = self.total_counters();
        self.set_tree(recovered.tree);
        self.tail = recovered.tail;
        self.history.reset(recovered.last_txn);
        self.sessions = SessionTable::new(&recovered.sessions);
        self.fuzzy_range = recovered.fuzzy;
        self.snapshot_schedule.on_reloaded(recovered.recovery_size);
    }

    /// Appends a transaction to the log.
    pub(crate) fn append_to_log(&mut self, zxid: Zxid, record: Bytes) {
        self.snapshot_schedule.on_append(&record);
        self.memory.on_append(zxid, record.len());
        self.effects.push(Effect::Append { zxid, record });
    }

    /// Begins a snapshot if one is due.
    pub(crate) fn snapshot_if_due(&mut self) {
        let tree = TreeSize {
            znodes: self.tree.node_count() as u64,
            snapshot_bytes: self.tree.snapshot_bytes(),
        };
        let time_ms = self.history.last_time_ms();
        let is_due = self.snapshot_schedule.check_due(tree, time_ms);
        if is_due {
            self.begin_snapshot();
        }
    }

    pub(crate) const fn set_voter_rank(&mut self, rank: Option<VoterRank>) {
        self.snapshot_schedule.rank = rank;
    }

    pub(crate) fn begin_snapshot(&mut self) -> bool {
        let tree_bytes = self.tree.snapshot_bytes();
        if !self.has_consistent_tree() || !self.snapshot_schedule.begin_snapshot(tree_bytes) {
            return false;
        }
        let view = self.begin_view(SnapshotPurpose::Local);
        self.effects.push(Effect::Snapshot(view));
        true
    }

    pub(crate) fn on_snapshot_written(&mut self, bytes: u64) {
        self.snapshot_schedule.on_written(bytes);
    }

    pub(crate) fn on_snapshot_skipped(&mut self) {
        self.snapshot_schedule.on_skipped();
    }

    /// Whether the tree is the state after one transaction: no placeholder, and no half of a
    /// transaction.
    pub(crate) fn has_consistent_tree(&self) -> bool {
        self.has_tree && !self.is_applying_long_txn()
    }

    /// The state after the last applied transaction, as a snapshot contains it.
    pub(crate) fn snapshot_view(&self) -> SnapshotView {
        assert!(self.has_tree, "a placeholder must never become a snapshot");
        SnapshotView {
            id: None,
            zxid: self.tree.last_zxid(),
            sessions: self.sessions.snapshot_sessions(),
            tree: self.tree.view(),
        }
    }

    /// Returns a view, and counts the memory that it retains until its reader drops it.
    pub(crate) fn begin_view(&mut self, purpose: SnapshotPurpose) -> SnapshotView {
        let mut view = self.snapshot_view();
        self.tree.on_view_taken();
        view.id = Some(self.memory.begin_snapshot(purpose, &self.tree));
        view
    }

    /// The steps of all work so far.
    pub(crate) const fn steps_done(&self) -> usize {
        self.steps + self.policy.acl_entries_compared()
    }

    /// The session of an accepted connection.
    fn session_of(&self, slot: ConnSlot) -> &OpenSession {
        let session = self.conns.get(slot).session_slot;
        self.sessions
            .get(session.expect("only accepted connections send requests"))
    }

    /// Closes a connection. Requests that still arrive on it are ignored.
    pub(crate) fn close_connection(&mut self, slot: ConnSlot, reason: CloseReason) {
        self.flush_outputs(slot);
        if matches!(reason, CloseReason::NotServing | CloseReason::Shed) {
            self.cancel_disconnect_timeout(slot);
        }
        let conn = self.conns.get(slot).id;
        self.effects.push(Effect::Close { conn, reason });
        self.remove_connection(slot);
    }

    /// Cancels the disconnect timeout of a connection and notifies its client. The client then
    /// knows that its session keeps the whole session timeout after this server closes the
    /// connection.
    pub(crate) fn cancel_disconnect_timeout(&mut self, slot: ConnSlot) {
        let conn = self.conns.get_mut(slot);
        if conn.disconnect_timeout.take().is_some() && conn.session_slot.is_some() {
            self.send_event(slot, new_notification(Zxid(-1), EventType::None, ""));
        }
    }

    /// Drops the reads and events of a connection that has ended.
    pub(crate) fn drop_unserved_work(&mut self, slot: ConnSlot) {
        let queue = core::mem::take(&mut self.conns.get_mut(slot).queue);
        self.events.pending_outputs -= queue.outputs.len();
    }

    pub(crate) fn remove_connection(&mut self, slot: ConnSlot) {
        self.drop_unserved_work(slot);
        self.watches.remove_all(slot);
        let conn = self.conns.remove(slot);
        self.scheduler.remove_connection(&conn.share);
        if let Some(session) = conn.session_slot {
            let session = self.sessions.get_mut(session);
            if session.conn == Some(slot) {
                session.conn = None;
            }
        }
    }
}

/// Information about the server.
impl Replica {
    /// The counters, including those that the current tree keeps.
    pub(crate) const fn total_counters(&self) -> CoreCounters {
        let mut counters = self.counters;
        counters.ttl_nodes_created += self.tree.ttl_nodes_created;
        counters.ttl_nodes_deleted += self.tree.ttl_nodes_deleted;
        counters
    }

    pub(crate) fn retained_bytes(&self) -> usize {
        let outputs = self.events.pending_outputs * size_of::<PendingOutput>();
        self.retained_bytes.get() + outputs + self.watches.total_bytes()
    }

    pub(crate) fn client_load(&self, slot: ConnSlot) -> ClientLoad {
        let queue = &self.conns.get(slot).queue;
        let reply = queue
            .paused_request
            .as_ref()
            .map_or(0, |paused| paused.bytes.get());
        ClientLoad {
            work_us_per_second: queue.work_us_per_second(self.scheduler.now()),
            retained_bytes: reply + queue.output_bytes + self.watches.bytes(slot),
        }
    }

    pub(crate) fn watches_from(
        &self,
        cursor: u32,
    ) -> impl Iterator<Item = (u32, &str, Vec<SessionId>)> {
        let watches = self.watches.data_watches_from(cursor);
        watches.map(|(number, path, slots)| {
            let ids = slots.iter().map(|&slot| self.conns.get(slot).session);
            (number + 1, path, ids.collect())
        })
    }
}
