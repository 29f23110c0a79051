//! Opens the data directories and builds a core from their content.
#![expect(
    clippy::disallowed_methods,
    reason = "the start is timed, for those who wait for it"
)]

use std::convert::Infallible;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tracing::{debug, error, info, warn};
use zk_proto::quorum::HistoryStatus;
use zk_proto::{Acl, SnapshotNode, SnapshotSession, TxnDigest, TxnRecord, Zxid};
use zk_server_core::election::ElectionConfig;
use zk_server_core::tree::{LogReplay, RecoveredState, RecoveryError, TreeLoader, TreeOptions};
use zk_server_core::{Core, CoreConfig, LocalSessions, MemberSettings, RecoverySize, SnapshotView};
use zk_storage::{
    EpochFiles, Epochs, FileSystem, HistoryReader, LogWriter, RecoveredFrom, RecoveryReport,
    Restore, RestoreError, SetAsideStore, SnapshotError, SnapshotFile, SnapshotSource,
    SnapshotStore, SnapshotTrailer, SpaceReclaimer, Storage,
};

use crate::backup::generate_history_id;
use crate::clock::ServerClock;
use crate::config::{Config, Membership, MembershipFiles};
use crate::error::ServerError;
use crate::net::ClientPort;
use crate::peers::growth::{find_standalone_voter, hold_election_port};
use crate::stats::{ServerStats, StartupStats, to_millis};

/// Interval between two progress messages during a long recovery.
const PROGRESS_LOG_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum time for which a member without a leader waits before it serves reads (`QuorumPeer.run`,
/// 3.9.5).
const READ_ONLY_DELAY_MIN: Duration = Duration::from_secs(2);
/// Number of items between two checks whether a progress message is due.
const ITEMS_PER_CLOCK_CHECK: u64 = 1 << 16;

/// A core with the state from disk, and the writers for that state.
pub(crate) struct RecoveredServer {
    pub(crate) core: Core,
    pub(crate) disk: DiskWriters,
}

/// The writers of the data directories.
pub(crate) struct DiskWriters {
    pub(crate) log: LogWriter,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) history: HistoryReader,
    /// The accepted and the current epoch, if this server is a member of an ensemble.
    pub(crate) epochs: Option<Epochs>,
    /// The membership files, if this server is in an ensemble that can be reconfigured.
    pub(crate) membership: Option<MembershipFiles>,
    pub(crate) space: SpaceReclaimer,
    pub(crate) set_aside: SetAsideStore,
}

/// Opens the directories and reads the state. If the database is empty, this writes a first
/// snapshot, because a log without a snapshot is rejected at the next start. This function blocks.
pub(crate) fn recover_server(
    config: &Config,
    file_system: Arc<dyn FileSystem>,
    clock: ServerClock,
    stats: &ServerStats,
) -> Result<RecoveredServer, ServerError> {
    let start = Instant::now();
    let storage = Storage::open(Arc::clone(&file_system), storage_config(config))?;
    // Apache's server ignores the lock on the directories. If such a server is still running, it
    // holds the client port, and this call fails. Otherwise recovery would settle the end of the
    // log while that server writes to it, and the writes would be lost.
    for port in ClientPort::both(&config.client_port) {
        drop(Handle::current().block_on(port.bind())?);
    }
    let _election_port = Handle::current().block_on(hold_election_port(config));
    let membership_files = membership_files(config, file_system)?;
    let mut restorer = TreeRestorer::new(RestoreRules::of(config));
    let can_copy_data = config.membership.as_ref().is_some_and(has_other_voters);
    let recovered = if can_copy_data {
        storage.recover_or_set_aside(&mut restorer)?
    } else {
        storage.recover(&mut restorer)?
    };
    log_report(&recovered.report, start.elapsed());
    restorer.record_stats(start, recovered.report.txns, &stats.startup);
    let mut tree = restorer.finish()?;
    tree.recovery_size = disk_usage(&recovered.report);
    tree.committed_zxid = recovered.report.committed_zxid;
    log_damage(&tree);
    let has_holes = tree.zxid_gaps > 0;
    let mismatches = &stats.startup.digest_mismatches;
    mismatches.store(tree.digest_mismatches, Relaxed);
    let is_data_missing = recovered.report.from == RecoveredFrom::UnexpectedlyEmpty;
    let (mut core, epochs) = match &config.membership {
        None if recovered.epochs.exist()? => {
            let dir = config.data_dir.join("version-2");
            return Err(ServerError::DataOfMember { dir });
        }
        _ if is_data_missing && !can_copy_data => {
            let path = config.data_dir.join("initialize");
            return Err(ServerError::UnexpectedlyEmpty { path });
        }
        None => {
            recovered.epochs.tag_as_standalone(generate_history_id())?;
            let core = Core::standalone(core_config(config), tree, clock.now());
            (core, None)
        }
        Some(membership) => {
            let epochs = load_epochs(recovered.epochs, is_data_missing)?;
            let core = build_member_core(config, membership, &epochs, tree, clock);
            (core, Some(epochs))
        }
    };
    let mut snapshots = recovered.snapshots;
    match recovered.report.from {
        RecoveredFrom::Empty | RecoveredFrom::UnexpectedlyEmpty => {
            let file = write_snapshot(&mut snapshots, core.snapshot_view(), &|| true)?;
            debug!(path = %file.path.display(), "wrote the first snapshot");
        }
        RecoveredFrom::Snapshot { .. } => {
            // The next start reads this snapshot and no longer meets the gap in the log.
            if has_holes {
                core.begin_snapshot();
            } else {
                core.begin_snapshot_if_due();
            }
        }
    }
    stats.startup.total_time.add(to_millis(start.elapsed()));
    Ok(RecoveredServer {
        core,
        disk: DiskWriters {
            log: recovered.log,
            snapshots,
            history: recovered.history,
            epochs,
            membership: membership_files,
            space: recovered.space,
            set_aside: recovered.set_aside,
        },
    })
}

/// Opens the files that keep the membership, if reconfiguration is enabled.
///
/// # Errors
/// If the server cannot write to the folder of its configuration file.
pub fn membership_files(
    config: &Config,
    file_system: Arc<dyn FileSystem>,
) -> Result<Option<MembershipFiles>, ServerError> {
    let Some(membership) = config
        .membership
        .as_ref()
        .filter(|_| config.core.reconfig_enabled)
    else {
        return Ok(None);
    };
    let path = config.file.as_ref().ok_or(ServerError::NoConfigFile)?;
    let files = MembershipFiles::new(file_system, path, membership);
    (files.back_up())
        .and_then(|()| files.remove_stale_proposal())
        .map_err(ServerError::Membership)?;
    Ok(Some(files))
}

/// Reads a member's epochs and history id, and marks missing data as incomplete.
fn load_epochs(files: EpochFiles, is_data_missing: bool) -> Result<Epochs, ServerError> {
    let mut epochs = files.load()?;
    if is_data_missing {
        warn!(
            "the data directories are empty, and db.autocreate is false: to begin a new ensemble, \
             remove version-2, create the file initialize in dataDir, and start again"
        );
        let (tag, is_incomplete) = (None, true);
        let marked = epochs.set_history(HistoryStatus { tag, is_incomplete });
        marked.map_err(ServerError::EpochWrite)?;
    }
    if epochs.history().is_incomplete {
        warn!("this server lacks data, and votes once it has copied the data from a leader");
    }
    Ok(epochs)
}

fn build_member_core(
    config: &Config,
    membership: &Membership,
    epochs: &Epochs,
    tree: RecoveredState,
    clock: ServerClock,
) -> Core {
    let (id, quorum) = (membership.id, &config.quorum);
    let is_empty = (tree.last_zxid, epochs.current()) == (Zxid::ZERO, 0);
    let probe = find_standalone_voter(membership, &config.client_port);
    let settings = MemberSettings {
        id,
        tick: config.core.tick,
        init_limit: quorum.init_limit,
        sync_limit: quorum.sync_limit,
        leader_serves: quorum.leader_serves,
        recent_txns: config.storage.commit_log_count as usize,
        sync_asks_quorum: quorum.sync_asks_quorum,
        voters_min: if quorum.may_run_alone { 2 } else { 1 },
        has_observer_masters: config.quorum.observer_master_port.is_some(),
        read_only_after: config
            .read_only_mode_enabled
            .then(|| READ_ONLY_DELAY_MIN.max(config.core.tick)),
        dial_delay: quorum.connect_delay,
        force_snapshot_sync: quorum.always_sends_state,
        epoch_txns_max: MemberSettings::EPOCH_TXNS_MAX,
        history: epochs.history(),
        unused_history_id: generate_history_id(),
        awaited_server: is_empty
            .then(|| Handle::current().block_on(probe))
            .flatten(),
    };
    let election = ElectionConfig {
        resend_min: quorum.vote_interval_min,
        resend_max: quorum.vote_interval_max.max(quorum.vote_interval_min),
        ..ElectionConfig::new(id)
    };
    let core_config = CoreConfig {
        // A session id has room for only one byte of the server id.
        server_id: id.0.to_le_bytes()[0],
        local_sessions: if !quorum.has_local_sessions {
            LocalSessions::Off
        } else if quorum.upgrades_local_sessions {
            LocalSessions::WithUpgrade
        } else {
            LocalSessions::WithoutUpgrade
        },
        ..core_config(config)
    };
    let ensemble = membership.to_known();
    let epochs = (epochs.accepted(), epochs.current());
    Core::ensemble_member(
        core_config,
        settings,
        election,
        ensemble,
        epochs,
        tree,
        clock.now(),
    )
}

/// Whether another server has the data that this server may have lost.
fn has_other_voters(membership: &Membership) -> bool {
    membership
        .ensemble
        .participants()
        .any(|(id, _)| id != membership.id)
}

/// Writes a view of the core's state as a snapshot.
///
/// # Errors
/// If the disk fails, or if the snapshot is no longer wanted.
pub fn write_snapshot(
    snapshots: &mut SnapshotStore,
    view: SnapshotView,
    is_wanted: &dyn Fn() -> bool,
) -> Result<SnapshotFile, SnapshotError> {
    let source = SnapshotViewSource(view);
    snapshots.write(&source, source.0.zxid, Some(source.digest()), is_wanted)
}

/// Passes a view of the core's state to the writer of a snapshot.
#[derive(Debug)]
pub struct SnapshotViewSource(pub SnapshotView);

impl SnapshotViewSource {
    pub(crate) const fn digest(&self) -> TxnDigest {
        TxnDigest {
            version: TxnDigest::VERSION,
            tree_digest: self.0.tree.digest(),
        }
    }

    /// Passes the bytes of a snapshot file to `sink`, piece by piece.
    pub(crate) fn encode_file<E>(&self, sink: impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        let trailer = SnapshotTrailer {
            digest: Some((self.0.zxid, self.digest())),
            last_zxid: Some(self.0.zxid),
        };
        zk_storage::encode_snapshot_file(self, trailer, sink)
    }

    /// The length of the snapshot file. This encodes the whole tree.
    pub(crate) fn file_bytes(&self) -> u64 {
        let mut bytes = 0;
        let Ok(()) = self.encode_file::<Infallible>(|chunk| {
            bytes += chunk.len() as u64;
            Ok(())
        });
        bytes
    }
}

impl SnapshotSource for SnapshotViewSource {
    fn sessions(&self) -> Vec<SnapshotSession> {
        self.0.sessions.clone()
    }

    fn acls(&self) -> Vec<(i64, Vec<Acl>)> {
        let acls = self.0.tree.acls();
        acls.map(|(id, acl)| (id, acl.to_vec())).collect()
    }

    fn visit_nodes(&self, visit: &mut dyn FnMut(SnapshotNode<'_>) -> ControlFlow<()>) {
        let mut nodes = self.0.tree.nodes();
        while let Some(node) = nodes.next_node() {
            if visit(node).is_break() {
                return;
            }
        }
    }
}

/// The settings that decide which data recovery accepts.
#[derive(Debug, Clone, Copy)]
pub struct RestoreRules {
    extended_types: bool,
    accepts_holes: bool,
}

impl RestoreRules {
    /// The rules that a configuration sets.
    #[must_use]
    pub fn of(config: &Config) -> Self {
        Self {
            extended_types: config.core.extended_types,
            accepts_holes: config.storage.accepts_log_holes,
        }
    }
}

/// Builds the tree while recovery reads the files, and logs the progress.
#[derive(Debug)]
pub struct TreeRestorer {
    options: TreeOptions,
    accepts_holes: bool,
    /// Collects the snapshot that recovery is reading.
    loader: TreeLoader,
    /// Applies the transactions of the log. It starts from the snapshot, or from an empty tree if
    /// there is no snapshot.
    replay: Option<LogReplay>,
    /// The time at which recovery had read the whole snapshot.
    snapshot_loaded_at: Option<Instant>,
    items: u64,
    next_progress_at: Instant,
}

impl TreeRestorer {
    pub(crate) fn new(rules: RestoreRules) -> Self {
        Self::with_hash_seed(rules, rand::random())
    }

    /// Creates a restorer whose tree has the same hash tables in every run.
    #[must_use]
    pub fn with_hash_seed(rules: RestoreRules, hash_seed: u64) -> Self {
        let options = TreeOptions {
            extended_types: rules.extended_types,
            hash_seed,
        };
        Self {
            options,
            accepts_holes: rules.accepts_holes,
            loader: TreeLoader::new(options),
            replay: None,
            snapshot_loaded_at: None,
            items: 0,
            next_progress_at: Instant::now() + PROGRESS_LOG_INTERVAL,
        }
    }

    fn log_progress(&mut self, what: &'static str) {
        self.items += 1;
        if self.items.is_multiple_of(ITEMS_PER_CLOCK_CHECK)
            && Instant::now() >= self.next_progress_at
        {
            self.next_progress_at += PROGRESS_LOG_INTERVAL;
            info!(items = self.items, "loading {what}");
        }
    }

    fn begin_replay(&self, mut replay: LogReplay) -> LogReplay {
        if self.accepts_holes {
            replay.accept_zxid_gaps();
        }
        replay
    }

    /// Records the duration of both parts of the recovery.
    fn record_stats(&self, start: Instant, txns: u64, stats: &StartupStats) {
        let snapshot_done = self.snapshot_loaded_at.unwrap_or(start);
        stats.snapshot_time.add(to_millis(snapshot_done - start));
        if self.snapshot_loaded_at.is_some() {
            stats.txns_time.add(to_millis(snapshot_done.elapsed()));
            stats.txns.add(txns);
        }
    }

    /// Returns the recovered state. Fails if the tree contains TTL nodes but extended types are
    /// disabled.
    pub(crate) fn finish(self) -> Result<RecoveredState, ServerError> {
        let replay = self.replay;
        let replay = replay.unwrap_or_else(|| LogReplay::empty(self.options));
        let mut recovered = replay.finish();
        match recovered.deleted_ttl_path.take() {
            Some(path) => Err(ServerError::TtlWithoutExtendedTypes { path }),
            None => Ok(recovered),
        }
    }
}

impl Restore for TreeRestorer {
    fn begin(&mut self) {
        self.loader = TreeLoader::new(self.options);
        self.replay = None;
        self.snapshot_loaded_at = None;
        self.items = 0;
    }

    fn restore_session(&mut self, session: SnapshotSession) -> Result<(), RestoreError> {
        self.loader.add_session(session);
        Ok(())
    }

    fn restore_acl(&mut self, id: i64, acl: Vec<Acl>) -> Result<(), RestoreError> {
        self.loader.add_acl(id, &acl);
        Ok(())
    }

    fn restore_node(&mut self, node: SnapshotNode<'_>) -> Result<(), RestoreError> {
        self.log_progress("znodes of the snapshot");
        Ok(self.loader.add_node(&node)?)
    }

    fn snapshot_done(&mut self, zxid: Zxid, trailer: SnapshotTrailer) -> Result<(), RestoreError> {
        let loader = std::mem::replace(&mut self.loader, TreeLoader::new(self.options));
        let replay = loader.finish_snapshot(zxid, trailer.digest)?;
        self.replay = Some(self.begin_replay(replay));
        self.snapshot_loaded_at = Some(Instant::now());
        Ok(())
    }

    fn replay_txn(&mut self, record: &TxnRecord) -> Result<(), RestoreError> {
        self.log_progress("transactions of the log");
        let replay = self.replay.take();
        let replay = replay.unwrap_or_else(|| self.begin_replay(LogReplay::empty(self.options)));
        match self.replay.insert(replay).replay(record) {
            Err(gap @ RecoveryError::Gap { .. }) => Err(Box::new(LogGapError::PossiblyLost(gap))),
            Err(lost @ RecoveryError::LostTxns { .. }) => Err(Box::new(LogGapError::Lost(lost))),
            replayed => Ok(replayed?),
        }
    }

    fn detects_missing_txns(&self) -> bool {
        true
    }

    fn on_torn_log(&mut self) {
        if let Some(replay) = &mut self.replay {
            replay.mark_possible_gap();
        }
    }
}

/// An error for a gap in the log. The message includes what the operator can do.
#[derive(Debug, thiserror::Error)]
enum LogGapError {
    /// The files do not show whether a transaction is missing.
    #[error(
        "{0}; Apache ZooKeeper sometimes skips zxids although nothing is missing: if it wrote this \
         log, start once with txnLog.acceptHoles=true"
    )]
    PossiblyLost(RecoveryError),
    /// A transaction is missing.
    #[error(
        "{0}; Apache ZooKeeper before 3.9.3 writes such a log if it loses its leader while it \
         catches up (ZOOKEEPER-4712): move the directory version-2 away, and the member receives \
         all data from its ensemble"
    )]
    Lost(RecoveryError),
}

/// Logs contradictions between the files. The server then serves the data anyway, as Apache's
/// server does.
pub(crate) fn log_damage(recovered: &RecoveredState) {
    if let Some(zxid) = recovered.digest_mismatch_at() {
        let count = recovered.digest_mismatches.max(1);
        error!(
            %zxid, count,
            "digest mismatch: from this transaction on, the tree differs from the digests on disk"
        );
    }
    let shown = recovered.fuzzy.and_then(|fuzzy| fuzzy.snapshot_trailer());
    if let Some((shown, _)) = shown.filter(|(shown, _)| *shown > recovered.last_zxid) {
        let last = recovered.last_zxid;
        error!(
            %last, %shown,
            "the snapshot contains changes of transactions that are missing in the log"
        );
    }
    if let Some((after, before)) = recovered.first_zxid_gap {
        let count = recovered.zxid_gaps;
        warn!(
            %after, %before, count,
            "the log skips zxids, as Apache ZooKeeper sometimes does; this is the first gap"
        );
    }
    if recovered.nodes_without_acl > 0 {
        let count = recovered.nodes_without_acl;
        warn!(
            count,
            "some znodes have no ACL on disk; only the super user can access them"
        );
    }
}

/// The size of the files that the next start would read.
#[must_use]
pub fn disk_usage(report: &RecoveryReport) -> RecoverySize {
    RecoverySize {
        snapshot_bytes: match report.from {
            RecoveredFrom::Snapshot { bytes, .. } => bytes,
            RecoveredFrom::Empty | RecoveredFrom::UnexpectedlyEmpty => 0,
        },
        log_txns: report.txns,
        log_bytes: report.log_bytes,
    }
}

pub(crate) fn log_report(report: &RecoveryReport, took: Duration) {
    for skipped in &report.skipped_snapshots {
        warn!(
            path = %skipped.path.display(), reason = ?skipped.reason,
            "cannot read a snapshot; using an older one"
        );
    }
    if let Some(torn) = &report.torn_tail {
        warn!(
            path = %torn.path.display(), offset = torn.offset, bytes = torn.bytes,
            "a crash left an incomplete entry at the end of the log; removing it"
        );
    }
    match &report.from {
        RecoveredFrom::Snapshot { path, bytes, .. } => {
            info!(
                path = %path.display(), bytes, txns = report.txns, last_zxid = %report.last_zxid,
                ?took,
                "loaded the data"
            );
        }
        RecoveredFrom::Empty | RecoveredFrom::UnexpectedlyEmpty => {
            info!("starting with an empty database")
        }
    }
}

pub(crate) fn storage_config(config: &Config) -> zk_storage::StorageConfig {
    let storage = &config.storage;
    zk_storage::StorageConfig {
        data_log_dir: config.data_log_dir.clone(),
        pre_alloc_bytes: storage.pre_alloc_bytes.unwrap_or(0),
        txn_log_size_limit_bytes: storage.log_file_bytes_max,
        force_sync: storage.force_sync,
        snapshot_last_zxid: storage.snapshot_has_last_zxid,
        snapshot_trust_empty: storage.trusts_empty_snapshot,
        datadir_autocreate: storage.creates_directories,
        db_autocreate: storage.trusts_empty_database,
        ..zk_storage::StorageConfig::new(config.data_dir.clone())
    }
}

fn core_config(config: &Config) -> CoreConfig {
    CoreConfig {
        seed: rand::random(),
        session_id_key: rand::random(),
        session_passwords: config.effective_session_passwords(),
        ..config.core.clone()
    }
}
