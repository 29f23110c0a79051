//! The faults that a test can switch on.

use super::*;

/// Faults of the network and the disks. By default, all packets arrive, in order, and disks flush
/// at once.
#[derive(Default)]
pub(super) struct InjectedFaults {
    /// These servers run, and reach no other server.
    pub(super) isolated: BTreeSet<ServerId>,
    /// These servers reach one another, but no other server.
    pub(super) partition: BTreeSet<ServerId>,
    /// The quorum ports of these servers neither send nor receive packets, although their links
    /// stay open.
    pub(super) silent: BTreeSet<ServerId>,
    /// The processes of these servers are stopped. Their inputs wait here.
    pub(super) frozen: BTreeMap<ServerId, Vec<Input>>,
    /// All data from the first server to the second one is lost. The connections stay open.
    pub(super) lossy_routes: BTreeSet<(ServerId, ServerId)>,
    /// The lost data of links. TCP sends it again when the network is healed.
    pub(super) lost_data: Vec<(QuorumLink, ServerId, LinkData)>,
    /// No heartbeat arrives, although the quorum ports work.
    pub(super) drops_heartbeats: bool,
    /// Heartbeats report more bytes for the links of this server than have arrived.
    pub(super) stuck_sender: Option<ServerId>,
    /// The log of this server is never flushed.
    pub(super) hanging_log: Option<ServerId>,
    /// No server can open a link to this one, so no server can learn from it.
    pub(super) unreachable: Option<ServerId>,
    /// Attempts to connect to this server neither succeed nor fail.
    pub(super) drops_dials: Option<ServerId>,
    /// The packets from and to this learner overtake all others.
    pub(super) fastest_learner: Option<ServerId>,
    /// These learners receive no packet after LEADERINFO.
    pub(super) stalled_syncs: BTreeSet<ServerId>,
    /// This learner does not receive UPTODATE.
    pub(super) never_up_to_date: Option<ServerId>,
    /// Snapshots stay in flight, in [`CoreEnsemble::delayed_snapshots`].
    pub(super) delays_snapshots: bool,

    /// Disks flush only when the test calls [`CoreEnsemble::flush`].
    pub(super) slow_disks: bool,
    /// The disk of this server never reports an epoch as written.
    pub(super) hanging_disk: Option<ServerId>,
    /// Disks never finish a truncation.
    pub(super) hanging_truncations: bool,
    /// No server finds the transactions in its log that a learner lacks.
    pub(super) purged_logs: bool,
    /// Searches for such transactions have no answer. They are in
    /// [`CoreEnsemble::delayed_log_reads`].
    pub(super) delays_log_reads: bool,

    /// This learner sends no report about its data, like Apache's.
    pub(super) omits_history_report: Option<ServerId>,
    /// This server sends no report about its data, neither as a learner nor in its votes.
    pub(super) poses_as_apache: Option<ServerId>,
    /// Leaders do not accept reports of disconnects, like Apache's.
    pub(super) lacks_extensions: bool,
    /// Leaders do not send their active membership, like Apache's.
    pub(super) omits_active_config: bool,
    /// Votes do not contain the membership, like those of old servers.
    pub(super) omits_membership: bool,
    /// Leaders send this many transactions of a snapshot again after it, as Apache's may.
    pub(super) repeated_txns: usize,
}
