//! The start of a server: from its files to a core and a storage worker.
//!
//! ```text
//! LockedDirectories::open ──> load ──> LoadedServer::start ──> StartedServer
//! ```
//!
//! The caller uses the network between the steps. It checks its ports before `load`, and an empty
//! member looks for a standalone server before `start`.

use std::sync::Arc;
use std::time::Duration;

use tracing::{debug, warn};
use zk_proto::Zxid;
use zk_proto::quorum::{ClusterId, HistoryStage, HistoryStatus};
use zk_server_core::election::ElectionConfig;
use zk_server_core::membership::KnownMemberships;
use zk_server_core::tree::RecoveredState;
use zk_server_core::{Core, CoreConfig, InputTime, LocalSessions, MemberSettings};
use zk_storage::{
    EpochFiles, Epochs, FileSystem, HistoryReader, LogPreparer, QuarantineStore, RecoverError,
    RecoveredFrom, RecoveryReport, SnapshotStore, SpaceReclaimer, Storage, StorageWorker,
    WorkerHost as _,
};

use crate::backup::generate_cluster_id;
use crate::config::{Config, Membership, MembershipFiles};
use crate::tree_recovery::complete_state;
use crate::{
    DataError, DiskBudget, RecoveryObserver, ServerStorageHost, SnapshotViewSource, write_snapshot,
};

/// Minimum time for which a member without a leader waits before it serves reads (`QuorumPeer.run`,
/// 3.9.5).
const READ_ONLY_DELAY_MIN: Duration = Duration::from_secs(2);

/// The random values of one start.
#[derive(Debug, Clone, Copy)]
pub struct StartEntropy {
    /// The seed of the tree's hash tables.
    pub hash_seed: u64,
    /// See [`CoreConfig::seed`].
    pub core_seed: u64,
    /// See [`CoreConfig::session_id_key`].
    pub session_id_key: [u8; 16],
    /// The cluster id, if this server begins a new history.
    pub unused_cluster_id: ClusterId,
}

impl StartEntropy {
    /// Draws the values from the system.
    #[must_use]
    pub fn generate() -> Self {
        Self {
            hash_seed: rand::random(),
            core_seed: rand::random(),
            session_id_key: rand::random(),
            unused_cluster_id: generate_cluster_id(),
        }
    }
}

/// The data directories of a server. No other server of this project can open them.
#[derive(Debug)]
pub struct LockedDirectories<'a> {
    config: &'a Config,
    file_system: Arc<dyn FileSystem>,
    storage: Storage,
}

/// A server that has read its files, and has no core yet.
#[derive(Debug)]
pub struct LoadedServer<O: RecoveryObserver> {
    /// The tree and the sessions after the last transaction on disk.
    pub state: RecoveredState,
    /// The files and transactions that were read.
    pub report: RecoveryReport,
    /// The observer that has watched the recovery.
    pub observer: O,
    /// `None` if the server runs alone.
    pub member: Option<LoadedMember>,
    core_config: CoreConfig,
    storage: StorageHandles<O>,
}

/// The values with which a member of an ensemble starts.
#[derive(Debug)]
pub struct LoadedMember {
    /// The settings of its roles. If the member is empty, the caller sets `awaited_voters`.
    pub settings: MemberSettings,
    /// Whether it has no transaction, and has never synchronized with a leader.
    pub is_empty: bool,
    /// The active and the proposed membership.
    pub memberships: KnownMemberships,
    election: ElectionConfig,
    /// The accepted and the current epoch.
    epochs: (u32, u32),
}

/// A core with the state from disk, and the storage for that state.
#[derive(Debug)]
pub struct StartedServer<O: RecoveryObserver> {
    /// The core. It may already have effects.
    pub core: Core,
    /// The readers and writers of the data directories.
    pub storage: StorageHandles<O>,
}

/// The readers and writers of the data directories. Each can have a thread of its own.
#[derive(Debug)]
pub struct StorageHandles<O: RecoveryObserver> {
    /// Writes the log, the epochs and the membership, and replaces the history.
    pub worker: StorageWorker<ServerStorageHost<O>>,
    /// Writes and purges snapshots.
    pub snapshots: SnapshotStore,
    /// Reads the log for learners.
    pub history: HistoryReader,
    /// Frees the space of removed files.
    pub space: SpaceReclaimer,
    /// Fills the next log with zeros.
    pub preparer: LogPreparer,
    /// Lists the quarantined copies.
    pub quarantine: QuarantineStore,
    /// The snapshots and logs for which the disks must have room.
    pub budget: DiskBudget,
}

impl<'a> LockedDirectories<'a> {
    /// Opens and locks the directories of `config`.
    ///
    /// # Errors
    /// [`DataError::DataDir`].
    pub fn open(config: &'a Config, file_system: Arc<dyn FileSystem>) -> Result<Self, DataError> {
        let storage = Storage::open(Arc::clone(&file_system), storage_config(config))?;
        Ok(Self {
            config,
            file_system,
            storage,
        })
    }

    /// Reads the history, the epochs and the id. This takes long if the tree is large.
    ///
    /// # Errors
    /// Why the server cannot start with these files.
    pub fn load<O: RecoveryObserver>(
        self,
        entropy: StartEntropy,
    ) -> Result<LoadedServer<O>, DataError> {
        let config = self.config;
        let mut host = ServerStorageHost::new(config, entropy.hash_seed);
        host.membership = open_membership_files(config, self.file_system)?;
        let mut sink = host.new_sink();
        let can_copy_data = config.membership.as_ref().is_some_and(has_other_voters);
        let recovered = if can_copy_data {
            let recovered = self.storage.recover_or_quarantine(&mut sink);
            recovered.map_err(member_error)?
        } else {
            self.storage.recover(&mut sink)?
        };
        let (mut state, observer) = host.finish_recovery(sink)?;
        complete_state(&mut state, &recovered.report);
        let is_data_missing = recovered.report.from == RecoveredFrom::UnexpectedlyEmpty;
        let (member, epochs) = match &config.membership {
            None if recovered.epochs.exist()? => {
                let dir = config.data_dir.join("version-2");
                return Err(DataError::DataOfMember { dir });
            }
            _ if is_data_missing && !can_copy_data => {
                let path = config.data_dir.join("initialize");
                return Err(DataError::UnexpectedlyEmpty { path });
            }
            None => {
                let id = entropy.unused_cluster_id;
                recovered.epochs.tag_as_standalone(id)?;
                (None, None)
            }
            Some(membership) => {
                let memberships = membership.to_known();
                if let Some(in_data) = state.tail.last_config(&state.tree)
                    && memberships.are_unrelated_to(&in_data)
                {
                    let version = in_data.version();
                    return Err(DataError::DataOfOtherServers { version });
                }
                let epochs = load_epochs(
                    recovered.epochs,
                    is_data_missing,
                    state.lacks_txns && can_copy_data,
                )?;
                let member = LoadedMember {
                    settings: member_settings(config, membership, &epochs, entropy),
                    is_empty: state.last_zxid == Zxid::ZERO && epochs.current() == 0,
                    memberships,
                    election: election_config(config, membership),
                    epochs: (epochs.accepted(), epochs.current()),
                };
                (Some(member), Some(epochs))
            }
        };
        let log_volume = recovered.snapshots.measure_log_volume();
        let budget = DiskBudget::new(config, log_volume.map_err(RecoverError::from)?);
        Ok(LoadedServer {
            state,
            report: recovered.report,
            observer,
            member,
            core_config: core_config(config, budget, entropy),
            storage: StorageHandles {
                worker: StorageWorker::new(host, recovered.log, epochs),
                snapshots: recovered.snapshots,
                history: recovered.history,
                space: recovered.space,
                preparer: recovered.preparer,
                quarantine: recovered.quarantine,
                budget,
            },
        })
    }
}

impl<O: RecoveryObserver> LoadedServer<O> {
    /// Sets [`CoreConfig::start_delay`].
    pub const fn set_start_delay(&mut self, delay: Duration) {
        self.core_config.start_delay = delay;
    }

    /// Builds the core. If the database is empty, this writes a first snapshot, because the next
    /// start rejects a log without a snapshot.
    ///
    /// # Errors
    /// [`DataError::Snapshot`].
    pub fn start(self, now: InputTime) -> Result<StartedServer<O>, DataError> {
        let has_holes = self.state.zxid_gaps > 0;
        let awaits_snapshot = self.state.lacks_txns && self.member.is_some();
        let mut core = match self.member {
            None => Core::standalone(self.core_config, self.state, now),
            Some(member) => Core::ensemble_member(
                self.core_config,
                member.settings,
                member.election,
                member.memberships,
                member.epochs,
                self.state,
                now,
            ),
        };
        let mut storage = self.storage;
        match self.report.from {
            RecoveredFrom::Empty | RecoveredFrom::UnexpectedlyEmpty => {
                let source = SnapshotViewSource::new(core.snapshot_view());
                let file = write_snapshot(&mut storage.snapshots, source, &|| true)?;
                debug!(path = %file.path.display(), "wrote the first snapshot");
            }
            // A snapshot of this tree would hide the loss from the next start.
            RecoveredFrom::Snapshot { .. } if awaits_snapshot => {}
            // The next start reads this snapshot and no longer meets the gap in the log.
            RecoveredFrom::Snapshot { .. } if has_holes => {
                core.begin_snapshot();
            }
            RecoveredFrom::Snapshot { .. } => {
                core.begin_snapshot_if_due();
            }
        }
        Ok(StartedServer { core, storage })
    }
}

/// The settings of `config` that concern the data directories.
#[must_use]
pub fn storage_config(config: &Config) -> zk_storage::StorageConfig {
    let storage = &config.storage;
    zk_storage::StorageConfig {
        data_log_dir: config.data_log_dir.clone(),
        pre_alloc_bytes: storage.pre_alloc_bytes.unwrap_or(0),
        zero_chunk_bytes: storage.zero_chunk_bytes,
        txn_log_size_limit_bytes: storage.log_file_bytes_max,
        force_sync: storage.force_sync,
        snapshot_last_zxid: storage.snapshot_has_last_zxid,
        snapshot_trust_empty: storage.trusts_empty_snapshot,
        datadir_autocreate: storage.creates_directories,
        db_autocreate: storage.trusts_empty_database,
        retained_snapshots: storage
            .is_purge_enabled
            .then_some(storage.retained_snapshots),
        ..zk_storage::StorageConfig::new(config.data_dir.clone())
    }
}

/// Opens the files that keep the membership, if reconfiguration is enabled.
fn open_membership_files(
    config: &Config,
    file_system: Arc<dyn FileSystem>,
) -> Result<Option<MembershipFiles>, DataError> {
    let Some(membership) = config
        .membership
        .as_ref()
        .filter(|_| config.core.reconfig_enabled)
    else {
        return Ok(None);
    };
    let path = config.file.as_ref().ok_or(DataError::NoConfigFile)?;
    let files = MembershipFiles::open(file_system, path, &config.data_dir, membership)?;
    Ok(Some(files))
}

/// Reads a member's epochs and cluster id, and marks missing data as incomplete.
fn load_epochs(
    files: EpochFiles,
    is_data_missing: bool,
    lacks_txns: bool,
) -> Result<Epochs, DataError> {
    let mut epochs = files.load()?;
    if is_data_missing {
        warn!(
            "the data directories are empty, and db.autocreate is false: to begin a new ensemble, \
             remove version-2, create the file initialize in dataDir, and start again"
        );
    }
    // Data without an established id may come from Apache's server, whose leader may have had a
    // wrong tree. All members would then have the same mismatch.
    let tag = epochs.history().tag;
    let is_established = tag.is_some_and(|tag| tag.stage == HistoryStage::Established);
    if is_data_missing || lacks_txns && is_established {
        let marked = epochs.set_history(HistoryStatus {
            tag: None,
            is_incomplete: true,
        });
        marked.map_err(DataError::EpochWrite)?;
    }
    if epochs.history().is_incomplete {
        warn!("this server lacks data, and votes once it has copied the data from a leader");
    }
    Ok(epochs)
}

/// Adds the advice that only a member with other voters can follow.
fn member_error(error: RecoverError) -> DataError {
    match error {
        RecoverError::NoSnapshot { .. } | RecoverError::TxnRejected { .. } => {
            DataError::MemberData(error)
        }
        _ => DataError::Recover(error),
    }
}

/// Whether another server has the data that this server may have lost.
fn has_other_voters(membership: &Membership) -> bool {
    membership
        .ensemble
        .participants()
        .any(|(id, _)| id != membership.id)
}

fn member_settings(
    config: &Config,
    membership: &Membership,
    epochs: &Epochs,
    entropy: StartEntropy,
) -> MemberSettings {
    let quorum = &config.quorum;
    MemberSettings {
        id: membership.id,
        own_line: membership.own_server().clone(),
        tick: config.core.tick,
        init_limit: quorum.init_limit,
        sync_limit: quorum.sync_limit,
        leader_serves: quorum.leader_serves,
        recent_txns: config.storage.commit_log_count as usize,
        failover_timeout: quorum.failover_timeout,
        voters_min: if quorum.may_run_alone { 2 } else { 1 },
        has_observer_masters: config.quorum.observer_master_port.is_some(),
        read_only_after: config
            .read_only_mode_enabled
            .then(|| READ_ONLY_DELAY_MIN.max(config.core.tick)),
        dial_delay: quorum.connect_delay,
        force_snapshot_sync: quorum.always_sends_state,
        epoch_txns_max: MemberSettings::EPOCH_TXNS_MAX,
        history: epochs.history(),
        presumes_our_members: epochs.presumes_our_members(),
        unused_cluster_id: entropy.unused_cluster_id,
        awaited_voters: Vec::new(),
    }
}

fn election_config(config: &Config, membership: &Membership) -> ElectionConfig {
    let quorum = &config.quorum;
    ElectionConfig {
        resend_min: quorum.vote_interval_min,
        resend_max: quorum.vote_interval_max.max(quorum.vote_interval_min),
        ..ElectionConfig::new(membership.id)
    }
}

fn core_config(config: &Config, budget: DiskBudget, entropy: StartEntropy) -> CoreConfig {
    let mut core = CoreConfig {
        seed: entropy.core_seed,
        session_id_key: entropy.session_id_key,
        ..config.core.clone()
    };
    budget.limit_core(&mut core);
    if let Some(membership) = &config.membership {
        // A session id has room for only one byte of the server id.
        core.server_id = membership.id.0.to_le_bytes()[0];
        core.local_sessions = if !config.quorum.has_local_sessions {
            LocalSessions::Off
        } else if config.quorum.upgrades_local_sessions {
            LocalSessions::WithUpgrade
        } else {
            LocalSessions::WithoutUpgrade
        };
    }
    core
}

#[cfg(test)]
mod tests;
