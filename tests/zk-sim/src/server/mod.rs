//! A server: the production core and storage code, on a simulated disk, network and clock.
//!
//! Like the driver of the real server, it passes inputs to the core and carries out the effects,
//! with one match arm for each. It decides nothing.

pub(crate) mod clock;
mod disk;
mod election_port;
mod members;
mod planted;
mod planted_disk;
mod planted_storage;
mod process;
mod quorum_port;
mod restore;
mod volume;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use zk_proto::quorum::{HistoryId, ServerState};
use zk_proto::{ServerId, Zxid};
use zk_server::simulation::{
    RestoreRules, ServerStorageHost, disk_usage, membership_files, write_snapshot,
};
use zk_server_core::election::ElectionConfig;
use zk_server_core::election::links::{ElectionLinks, LinksConfig};
use zk_server_core::membership::KnownMemberships;
use zk_server_core::tree::RecoveredState;
use zk_server_core::{
    AuthConfig, Core, CoreConfig, Effect, Input, InputTime, MemberSettings, ReaperConfig,
};
use zk_storage::memory::MemoryFileSystem;
use zk_storage::{FileSystem, RecoveredFrom, Storage, StorageConfig, WorkerHost as _};

use crate::check::CoveragePoint;
use crate::context::SimContext;
use crate::file_damage::DATA_DIR;
use crate::plan::{WorldPlan, server_id_of};
use crate::schedule::{Incarnation, ServerIndex, SimEvent};
use clock::MachineClock;
use disk::{SimStorage, StorageFailure};
use planted_disk::SyncSkippingDisk;
use planted_storage::ShadowStorage;
use process::SimProcess;
pub(crate) use restore::RecoveredHistory;
use restore::SimStorageHost;
pub(crate) use volume::VolumeState;

/// The credentials of the super user, and the digest of them that the servers know.
pub(crate) const SUPER_USER: &str = "super:secret";
const SUPER_DIGEST: &str = "super:lK75jTNcA+U9vtVEw5vB51mj/w4=";
/// The largest number of operations in a multi.
pub(crate) const MULTI_OPS_MAX: usize = 1_000;

#[derive(Debug)]
pub(crate) struct SimServer {
    pub(crate) index: ServerIndex,
    pub(crate) id: ServerId,
    pub(crate) incarnation: Incarnation,
    pub(crate) clock: MachineClock,
    pub(crate) disk: MemoryFileSystem,
    /// How many times slower than usual the disk is.
    pub(crate) disk_slowdown: u32,
    /// The number of disk calls that had failed when this incarnation began.
    disk_failures_at_start: u64,
    /// Events that wait while the process is suspended (SIGSTOP).
    pub(crate) events_while_suspended: Option<Vec<SimEvent>>,
    /// The server is shutting down. It starts again after this time.
    restart_after_shutdown: Option<Duration>,
    pub(crate) volume: VolumeState,
    /// Why the server has stopped, if it waits for its operator.
    pub(crate) stop_reason: Option<String>,
    pub(crate) process: Option<SimProcess>,
}

/// The kind of a crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CrashKind {
    /// The process is killed.
    ProcessKill,
    /// The machine loses power.
    PowerCut,
}

impl SimServer {
    pub(crate) fn new(index: ServerIndex, clock: MachineClock) -> Self {
        Self {
            index,
            id: server_id_of(index.into()),
            incarnation: 0,
            clock,
            disk: MemoryFileSystem::new(),
            disk_slowdown: 1,
            disk_failures_at_start: 0,
            events_while_suspended: None,
            restart_after_shutdown: None,
            volume: VolumeState::default(),
            stop_reason: None,
            process: None,
        }
    }

    pub(crate) fn core(&self) -> Option<&Core> {
        self.process.as_ref().map(|process| &process.core)
    }

    /// The files on its disk, below a folder for this server.
    pub(crate) fn files(&self) -> impl Iterator<Item = (PathBuf, Vec<u8>)> + '_ {
        let folder = PathBuf::from(format!("server-{}", self.id));
        self.disk.paths().into_iter().filter_map(move |path| {
            let content = self.disk.content(&path)?;
            Some((folder.join(path.strip_prefix("/").ok()?), content))
        })
    }

    /// Whether it serves clients. A leader that serves none, because of its settings, only has to
    /// lead.
    pub(crate) fn is_serving(&self, plan: &WorldPlan) -> bool {
        self.core().is_some_and(|core| {
            core.is_serving() && !core.is_read_only() || is_leading(core) && !plan.leader_serves
        })
    }

    /// Reads the state from disk, and begins to look for a leader. The disk may prevent that.
    pub(crate) fn start(&mut self, ctx: &mut SimContext) {
        assert!(self.process.is_none(), "it is down");
        self.stop_reason = None;
        self.incarnation += 1;
        let machine = ctx.net.machine_mut(self.index.into());
        machine.incarnation = self.incarnation;
        machine.has_power = true;
        machine.is_listening = true;
        self.disk_failures_at_start = self.disk.failed_call_count();
        let now = self.clock.now(ctx.now);
        match self.recover_process(ctx, now) {
            Ok((process, read)) => {
                let last = process.core.last_zxid();
                let epochs = process.disk.epochs();
                ctx.trace_server(self.index, || {
                    format!(
                        "starts life {} with {last}, epochs {epochs:?}",
                        self.incarnation
                    )
                });
                if self.is_compared_with_ledger(ctx) {
                    ctx.checker.on_server_started(ctx.now, self.index, &read);
                }
                self.process = Some(process);
                self.check_volume_at_start(ctx);
                self.finish_input_handling(ctx);
                ctx.retry_stalled_arrivals();
            }
            Err(failure) => self.on_storage_failure(ctx, &failure),
        }
    }

    fn recover_process(
        &mut self,
        ctx: &mut SimContext,
        now: InputTime,
    ) -> Result<(SimProcess, RecoveredHistory), StorageFailure> {
        let plan = &ctx.plan;
        let file_system = self.file_system(plan);
        let storage = Storage::open(Arc::clone(&file_system), storage_config(plan))?;
        let config = self.load_config(plan, &*file_system)?;
        let members = config.membership.as_ref().ok_or("no members")?.to_known();
        let host = SimStorageHost {
            server: ServerStorageHost {
                rules: RestoreRules::of(&config),
                membership: membership_files(&config, file_system)?,
            },
            hash_seed: plan.seed,
        };
        let mut restorer = host.new_restorer();
        let is_standalone = ctx.checker.is_first_server_standalone && self.index == 0;
        let mut on_disk = if is_standalone {
            storage.recover(&mut restorer)?
        } else {
            storage.recover_or_set_aside(&mut restorer)?
        };
        let (mut recovered, read) = host.finish_restore(restorer)?;
        recovered.recovery_size = disk_usage(&on_disk.report);
        recovered.committed_zxid = on_disk.report.committed_zxid;
        ctx.checker.on_recovered(ctx.now, self.index, &recovered);
        let epochs = if is_standalone {
            on_disk
                .epochs
                .tag_as_standalone(self.unused_history_id(plan))?;
            None
        } else {
            Some(on_disk.epochs.load()?)
        };
        if on_disk.report.from == RecoveredFrom::Empty {
            self.write_first_snapshot(plan, &mut on_disk.snapshots, &host, now)?;
        }
        let mut core = match &epochs {
            None => Core::standalone(self.core_config(plan), recovered, now),
            Some(epochs) => self.new_member_core(ctx, &members, epochs, recovered, now),
        };
        core.begin_snapshot_if_due();
        let mut links = ElectionLinks::new(LinksConfig::new(self.id, ctx.random.next()));
        if !is_standalone {
            links.set_members(now.monotonic, members.voters());
        }
        ctx.net.machine_mut(self.index.into()).has_peer_ports = !is_standalone;
        if members.proposed().is_some() {
            ctx.checker
                .record_coverage(CoveragePoint::RestartDuringReconfig);
        }
        if read.is_snapshot_from_leader {
            ctx.checker.record_coverage(CoveragePoint::RestartAfterSnap);
        }
        if on_disk.report.torn_tail.is_some() {
            ctx.checker.record_coverage(CoveragePoint::LogTorn);
        }
        if !on_disk.report.skipped_snapshots.is_empty() {
            ctx.checker
                .record_coverage(CoveragePoint::SnapshotUnreadable);
        }
        let apart = ShadowStorage {
            disk: self.disk.clone(),
            config: storage_config(plan),
            host: host.to_reader(),
            received_snapshot: (Zxid::ZERO, Vec::new()),
        };
        let mut disk = SimStorage::new(
            plan,
            host,
            apart,
            epochs,
            on_disk.log,
            on_disk.snapshots,
            (on_disk.history, on_disk.space),
        );
        disk.slowdown = self.disk_slowdown;
        disk.newest_snapshot = read.snapshot_zxid;
        Ok((SimProcess::new(core, links, disk, members), read))
    }

    fn file_system(&self, plan: &WorldPlan) -> Arc<dyn FileSystem> {
        let disk = self.disk.clone();
        match plan.planted_bug {
            Some(planted_bug) => Arc::new(SyncSkippingDisk { disk, planted_bug }),
            None => Arc::new(disk),
        }
    }

    /// Writes a snapshot of the empty tree. A log never exists without a snapshot.
    fn write_first_snapshot(
        &self,
        plan: &WorldPlan,
        snapshots: &mut zk_storage::SnapshotStore,
        host: &SimStorageHost,
        now: InputTime,
    ) -> Result<(), StorageFailure> {
        let (empty, _) = host.finish_restore(host.new_restorer())?;
        let mut core = Core::standalone(self.core_config(plan), empty, now);
        core.begin_snapshot();
        let effects: Vec<_> = core.drain_effects().collect();
        for effect in effects {
            let Effect::Snapshot(view) = effect else {
                unreachable!("nothing else was asked for");
            };
            write_snapshot(snapshots, view, &|| true)?;
        }
        Ok(())
    }

    fn core_config(&self, plan: &WorldPlan) -> CoreConfig {
        let mut defaults = CoreConfig::default();
        if let Some(bytes) = plan.txn_bytes_max {
            defaults.limits.txn_bytes_max = bytes;
        }
        CoreConfig {
            server_id: u8::try_from(self.id.0).expect("few servers"),
            seed: plan.seed ^ u64::from(self.incarnation) << 8 ^ u64::from(self.index),
            session_id_key: (u128::from(plan.seed) << 64 | u128::from(self.incarnation))
                .to_le_bytes(),
            tick: plan.tick,
            session_timeout_min: plan.tick * 2,
            session_timeout_max: plan.tick * 20,
            extended_types: plan.extended_types,
            digest: plan.digest,
            close_session_paths: plan.close_session_paths,
            snapshot_txns: plan.snapshot_txns,
            turn_steps: plan.turn_steps,
            long_write_steps: plan.turn_steps.max(100),
            reconfig_enabled: plan.has_reconfigs,
            auth: AuthConfig {
                super_digest: Some(SUPER_DIGEST.into()),
                ..defaults.auth
            },
            reaper: ReaperConfig {
                check_interval: plan.reap_interval,
                ..ReaperConfig::default()
            },
            ..defaults
        }
    }

    fn unused_history_id(&self, plan: &WorldPlan) -> HistoryId {
        HistoryId(u128::from(self.core_config(plan).seed) << 64)
    }

    fn new_member_core(
        &self,
        ctx: &SimContext,
        members: &KnownMemberships,
        epochs: &zk_storage::Epochs,
        recovered: RecoveredState,
        now: InputTime,
    ) -> Core {
        let plan = &ctx.plan;
        let mut settings = MemberSettings {
            id: self.id,
            tick: plan.tick,
            init_limit: plan.init_limit,
            sync_limit: plan.sync_limit,
            leader_serves: plan.leader_serves,
            recent_txns: plan.recent_txns,
            dial_delay: Duration::from_millis(100),
            force_snapshot_sync: false,
            sync_asks_quorum: plan.sync_asks_quorum,
            voters_min: 2,
            // A server that reaches no other one cannot know that its volume is wrong.
            read_only_after: plan.read_only_after.filter(|_| !self.has_wrong_volume()),
            has_observer_masters: plan.observer_masters,
            epoch_txns_max: plan.epoch_txns_max,
            history: epochs.history(),
            unused_history_id: self.unused_history_id(plan),
            // The real server finds this out with `srvr`.
            awaited_server: (ctx.checker.is_first_server_standalone).then_some(ServerId(1)),
        };
        if let Some(planted) = plan.planted_bug {
            planted::distort_settings(planted, &mut settings);
        }
        let core_config = CoreConfig {
            local_sessions: plan.local_sessions,
            ..self.core_config(plan)
        };
        let election = ElectionConfig::new(self.id);
        Core::ensemble_member(
            core_config,
            settings,
            election,
            members.clone(),
            (epochs.accepted(), epochs.current()),
            recovered,
            now,
        )
    }

    /// Crashes the server. The current work of its storage has taken effect in part.
    pub(crate) fn crash(&mut self, ctx: &mut SimContext, how: CrashKind) {
        ctx.trace_server(self.index, || format!("crash: {how:?}"));
        let machine = ctx.net.machine_mut(self.index.into());
        machine.is_listening = false;
        machine.is_suspended = false;
        machine.has_power = how == CrashKind::ProcessKill;
        // Events for the old incarnation no longer find a process.
        self.incarnation += 1;
        machine.incarnation = self.incarnation;
        if let Some(process) = self.process.take() {
            process.disk.interrupt_jobs(&self.disk, &mut ctx.random);
            if how == CrashKind::ProcessKill {
                for (conn, end) in process.connections {
                    ctx.close(conn, end.side(), false);
                }
            }
        }
        match how {
            CrashKind::ProcessKill => self.disk.kill_process(),
            CrashKind::PowerCut if ctx.random.chance(ctx.plan.faults.lose_unsynced_per_mille) => {
                self.disk.power_cut(|| false);
            }
            CrashKind::PowerCut => self.disk.random_power_cut(ctx.random.next()),
        }
        self.events_while_suspended = None;
        self.restart_after_shutdown = None;
        ctx.checker.on_server_crashed(self.index);
    }

    /// Begins to shut the server down. It will start again after `away`.
    pub(crate) fn begin_shutdown(&mut self, ctx: &mut SimContext, away: Duration) {
        if self.process.is_some() && self.restart_after_shutdown.is_none() {
            self.restart_after_shutdown = Some(away);
            self.handle_input(ctx, Input::BeginShutdown);
        }
    }

    /// Ends the process if it is shutting down.
    pub(crate) fn finish_shutdown(&mut self, ctx: &mut SimContext) {
        if let Some(away) = self.restart_after_shutdown {
            ctx.checker.record_coverage(CoveragePoint::ServerShutDown);
            self.crash(ctx, CrashKind::ProcessKill);
            ctx.schedule_after(away, SimEvent::ServerStarts(self.index, self.incarnation));
        }
    }

    /// Ends the process after a failure of its storage. The server starts again after a while, as
    /// under a supervisor.
    fn on_storage_failure(&mut self, ctx: &mut SimContext, failure: &StorageFailure) {
        ctx.trace_server(self.index, || format!("stops: {failure}"));
        if self.disk.failed_call_count() == self.disk_failures_at_start {
            if !self.has_damaged_volume() {
                let id = self.id;
                let what = format!("server {id} stops although its disk has not failed: {failure}");
                return ctx.checker.fail_check(ctx.now, "C12", what);
            }
            // If a running server meets the damage, its next start can still repair it.
            if self.process.is_none() {
                return self.stop_for_operator(ctx, failure.to_string());
            }
        }
        if self.disk.is_powered_off() {
            if !self.has_intact_volume() {
                ctx.checker
                    .record_coverage(CoveragePoint::RepairInterrupted);
            }
            self.crash(ctx, CrashKind::PowerCut);
        } else {
            ctx.checker.record_coverage(CoveragePoint::DiskFailed);
            self.crash(ctx, CrashKind::ProcessKill);
        }
        let wait = ctx.random.exponential_delay(Duration::from_millis(500));
        ctx.schedule_after(wait, SimEvent::ServerStarts(self.index, self.incarnation));
    }

    pub(crate) fn set_disk_slowdown(&mut self, slowness: u32) {
        self.disk_slowdown = slowness;
        if let Some(process) = &mut self.process {
            process.disk.slowdown = slowness;
        }
    }

    /// Passes an input to the core, and carries out the effects.
    pub(crate) fn handle_input(&mut self, ctx: &mut SimContext, input: Input) {
        let Some(process) = &mut self.process else {
            return;
        };
        ctx.trace_server(self.index, || process::describe_input(&input));
        let right = self.clock.now_without_bug(ctx.now);
        ctx.checker
            .on_input(self.index, &process.core, &input, right);
        let input = match ctx.plan.planted_bug {
            Some(planted) => process.distort_input(planted, input),
            None => Some(input),
        };
        if let Some(input) = input {
            // Usually the turn follows at once. Otherwise further requests compete in it.
            let has_turn = matches!(input, Input::Requests { .. }) && ctx.random.chance(800);
            let now = self.clock.now(ctx.now);
            process.core.handle(now, input);
            if has_turn {
                process.core.handle(now, Input::Tick);
            }
        }
        self.finish_input_handling(ctx);
    }
}

/// Whether a server makes transactions: it is standalone, or believes that it leads.
pub(crate) fn is_leading(core: &Core) -> bool {
    matches!(core.state(), None | Some(ServerState::Leading))
}

fn storage_config(plan: &WorldPlan) -> StorageConfig {
    StorageConfig {
        pre_alloc_bytes: plan.disk.pre_alloc_bytes,
        txn_log_size_limit_bytes: plan.disk.log_bytes_max,
        ..StorageConfig::new(DATA_DIR)
    }
}
