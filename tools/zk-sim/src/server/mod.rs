//! A server: the production core and storage code, on a simulated disk, network and clock.
//!
//! Like the driver of the real server, it passes inputs to the core and carries out the effects,
//! with one match arm for each. It decides nothing.

pub(crate) mod clock;
mod disk;
mod election_port;
mod injected;
mod injected_disk;
mod injected_storage;
mod members;
mod memory;
mod process;
mod quorum_port;
mod recovery;
mod restore_points;
mod volume;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use zk_proto::quorum::{ClusterId, ServerState};
use zk_proto::{ServerId, Zxid};
use zk_server_core::election::links::{ElectionLinks, LinksConfig};
use zk_server_core::membership::KnownMemberships;
use zk_server_core::{Core, Input, InputTime};
use zk_startup::{LoadedMember, LoadedServer, LockedDirectories, StartEntropy, storage_config};
use zk_storage::memory::MemoryFileSystem;
use zk_storage::{FileSystem, RecoveredFrom};

use crate::check::CoveragePoint;
use crate::context::SimContext;
use crate::injected::InjectedBug;
use crate::net::{ConnSide, MachineIndex};
use crate::plan::{SimulationPlan, server_id_of};
use crate::schedule::{Incarnation, ServerIndex, SimEvent, SimTime};
use clock::MachineClock;
use disk::{SimStorage, StorageFailure};
use injected_disk::SyncSkippingDisk;
use injected_storage::ShadowStorage;
pub(crate) use members::{CONFIG_DIR, CONFIG_FILE};
use process::{RemotePeer, SimProcess};
pub(crate) use recovery::RecoveredHistory;
use recovery::SimStorageHost;
use restore_points::ExpectedRestorePoints;
pub(crate) use volume::VolumeState;

/// The credentials of the super user.
pub(crate) const SUPER_USER: &str = "super:secret";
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
    pub(crate) restore_points: ExpectedRestorePoints,
    /// Whether the operator has made a mistake with its configuration, which it may then refuse.
    pub(crate) may_have_wrong_config: bool,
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
            restore_points: ExpectedRestorePoints::default(),
            may_have_wrong_config: false,
            stop_reason: None,
            process: None,
        }
    }

    pub(crate) fn core(&self) -> Option<&Core> {
        self.process.as_ref().map(|process| &process.core)
    }

    /// The files on its disk, below a directory for this server.
    pub(crate) fn files(&self) -> impl Iterator<Item = (PathBuf, Vec<u8>)> + '_ {
        let directory = PathBuf::from(format!("server-{}", self.id));
        self.disk.paths().into_iter().filter_map(move |path| {
            let content = self.disk.content(&path)?;
            Some((directory.join(path.strip_prefix("/").ok()?), content))
        })
    }

    /// Whether it serves clients. A leader that serves none, because of its settings, only has to
    /// lead.
    pub(crate) fn is_serving(&self, plan: &SimulationPlan) -> bool {
        self.core().is_some_and(|core| {
            core.is_serving() && !core.is_read_only() || is_leading(core) && !plan.leader_serves
        })
    }

    /// Whether it has a link that may come from the server on this machine.
    pub(crate) fn has_learner(&self, ctx: &SimContext, machine: MachineIndex) -> bool {
        let Some(process) = &self.process else {
            return false;
        };
        process.connections.iter().any(|(&number, &peer)| {
            let conn = ctx.net.get(number);
            peer == RemotePeer::Learner
                && conn.is_none_or(|conn| conn.machine_at(ConnSide::Dialler) == machine)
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
            Ok((process, last)) => {
                let epochs = process.disk.epochs();
                ctx.trace_server(self.index, || {
                    format!(
                        "starts life {} with {last}, epochs {epochs:?}",
                        self.incarnation
                    )
                });
                self.process = Some(process);
                self.may_have_wrong_config = false;
                self.check_restore_points(ctx);
                self.check_volume_at_start(ctx, last);
                self.finish_input_handling(ctx);
                ctx.retry_stalled_arrivals();
            }
            Err(failure) => self.on_storage_failure(ctx, &failure),
        }
    }

    /// Runs the production start. Returns the process and the end of its recovered history.
    fn recover_process(
        &mut self,
        ctx: &mut SimContext,
        now: InputTime,
    ) -> Result<(SimProcess, Zxid), StorageFailure> {
        let file_system = self.file_system(&ctx.plan);
        let mut config = self.load_config(&ctx.plan, &*file_system)?;
        if let Some(&plan) = ctx.plan.memory_plans.get(usize::from(self.index)) {
            config.core.memory = plan;
        }
        let entropy = self.start_entropy(&ctx.plan);
        let directories = LockedDirectories::open(&config, file_system)?;
        let mut loaded = directories.load::<RecoveredHistory>(entropy)?;
        self.restore_points.on_started(loaded.report.committed_zxid);
        record_start_coverage(ctx, &loaded);
        let member = loaded.member.as_ref();
        let is_incomplete = member.is_some_and(|member| member.settings.history.is_incomplete);
        let is_checked = self.is_history_checked(&loaded.state, is_incomplete);
        if is_checked {
            ctx.checker.on_recovered(ctx.now, self.index, &loaded.state);
        }
        let mut links = ElectionLinks::new(LinksConfig::new(self.id, ctx.random.next()));
        let members = match &mut loaded.member {
            Some(member) => {
                self.adjust_member(ctx, member);
                if ctx.plan.injected_bug == Some(InjectedBug::FileBeatsHistory) {
                    injected::forget_reconfigs(&mut loaded.state, member.memberships.active());
                }
                links.set_members(now.monotonic, member.memberships.voters());
                member.memberships.clone()
            }
            None => KnownMemberships::new(ctx.plan.initial_membership(), None),
        };
        let has_peer_ports = loaded.member.is_some();
        let last_zxid = loaded.report.last_zxid;
        let recovered_zxid = loaded.state.last_zxid;
        let read = std::mem::take(&mut loaded.observer);
        let started = loaded.start(now)?;
        self.open_ports(&config)?;
        ctx.net.machine_mut(self.index.into()).has_peer_ports = has_peer_ports;
        let shadow = ShadowStorage {
            disk: self.disk.clone(),
            config: storage_config(&config),
            host: SimStorageHost::new(&config, entropy.hash_seed),
            received_snapshot: (Zxid::ZERO, Vec::new()),
        };
        let mut disk = SimStorage::new(&ctx.plan, started.storage, shadow, last_zxid);
        disk.slowdown = self.disk_slowdown;
        disk.newest_snapshot = read.snapshot_zxid;
        if is_checked && self.is_compared_with_ledger(ctx) {
            ctx.checker.on_server_started(ctx.now, self.index, &read);
        }
        let process = SimProcess::new(started.core, links, disk, members);
        Ok((process, recovered_zxid))
    }

    fn file_system(&self, plan: &SimulationPlan) -> Arc<dyn FileSystem> {
        let disk = self.disk.clone();
        match plan.injected_bug {
            Some(injected_bug) => Arc::new(SyncSkippingDisk { disk, injected_bug }),
            None => Arc::new(disk),
        }
    }

    fn start_entropy(&self, plan: &SimulationPlan) -> StartEntropy {
        let core_seed = plan.seed ^ u64::from(self.incarnation) << 8 ^ u64::from(self.index);
        let session_id_key = u128::from(plan.seed) << 64 | u128::from(self.incarnation);
        StartEntropy {
            hash_seed: plan.seed,
            core_seed,
            session_id_key: session_id_key.to_le_bytes(),
            unused_cluster_id: ClusterId(u128::from(core_seed) << 64),
        }
    }

    /// Changes the settings that no key of `zoo.cfg` can, and does the part of the start that needs
    /// the network.
    fn adjust_member(&self, ctx: &SimContext, member: &mut LoadedMember) {
        let plan = &ctx.plan;
        let settings = &mut member.settings;
        settings.epoch_txns_max = plan.epoch_txns_max;
        // A server that reaches no other one cannot know that its volume is wrong.
        settings.read_only_after = plan.read_only_after.filter(|_| !self.has_wrong_volume());
        // The real server finds this out with `srvr`.
        if member.is_empty && ctx.checker.is_first_server_standalone {
            settings.awaited_voters = vec![ServerId(1)];
        }
        if let Some(injected) = plan.injected_bug {
            injected::distort_settings(injected, settings);
        }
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
            if self.may_have_wrong_config && members::is_config_error(failure) {
                return self.correct_config(ctx, &failure.to_string());
            }
            if self.is_tampered() && failure.to_string().contains("version-2 away") {
                return self.move_data_away(ctx);
            }
            if ctx.checker.has_arbitrary_files || self.has_wrong_volume() {
                return self.stop_for_operator(ctx, failure.to_string());
            }
            if !self.has_corrupt_volume() {
                let id = self.id;
                let what = format!("server {id} stops although its disk has not failed: {failure}");
                return ctx.checker.fail_check(ctx.now, "C12", what);
            }
            // If a running server meets the corruption, its next start can still repair it.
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

    pub(crate) fn stall_disk_until(&mut self, end: SimTime) {
        if let Some(process) = &mut self.process {
            process.disk.stalled_until = end;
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
        let input = match ctx.plan.injected_bug {
            Some(injected) => {
                let tick_count = right.monotonic.as_millis() / ctx.plan.tick.as_millis();
                process.distort_input(injected, tick_count, input)
            }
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
        record_memory_coverage(ctx, &process.core);
        self.finish_input_handling(ctx);
        self.read_paused_links(ctx);
        self.sample_memory_if_due(ctx);
    }
}

fn record_memory_coverage(ctx: &mut SimContext, core: &Core) {
    if core.fragmentation_bytes() > 0 {
        ctx.checker.record_coverage(CoveragePoint::Fragmentation);
    }
    if core.is_awaiting_snapshot() {
        ctx.checker.record_coverage(CoveragePoint::SnapshotAwaited);
    } else if core.has_backpressure() {
        ctx.checker.record_coverage(CoveragePoint::Backpressure);
    }
}

/// Whether a server makes transactions: it is standalone, or believes that it leads.
pub(crate) fn is_leading(core: &Core) -> bool {
    matches!(core.state(), None | Some(ServerState::Leading))
}

fn record_start_coverage(ctx: &mut SimContext, loaded: &LoadedServer<RecoveredHistory>) {
    let checker = &mut ctx.checker;
    let member = loaded.member.as_ref();
    if member.is_some_and(|member| member.memberships.proposed().is_some()) {
        checker.record_coverage(CoveragePoint::RestartDuringReconfig);
    }
    if loaded.observer.is_snapshot_from_leader {
        checker.record_coverage(CoveragePoint::RestartAfterSnap);
    }
    if loaded.report.from == RecoveredFrom::UnexpectedlyEmpty {
        checker.record_coverage(CoveragePoint::UnexpectedlyEmpty);
    }
    if loaded.report.torn_tail.is_some() {
        checker.record_coverage(CoveragePoint::LogTorn);
    }
    if !loaded.report.skipped_snapshots.is_empty() {
        checker.record_coverage(CoveragePoint::SnapshotUnreadable);
    }
}
