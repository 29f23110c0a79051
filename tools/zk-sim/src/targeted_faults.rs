//! The targeted disk faults of "Protocol-Aware Recovery for Consensus-Based Storage" (Alagappan et
//! al., FAST 2018), on an ensemble of three.
//!
//! All members have the same four committed writes. Each case corrupts copies of their disks and
//! starts them. All checks of a simulation apply, so a server that serves wrong data fails the
//! case.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use zk_storage::memory::{DiskFault, MemoryFileSystem};

use crate::check::canaries::{CanaryZnode, quarantined_copies};
use crate::check::{CoveragePoint, Violation};
use crate::file_corruption::{FileCorruption, data_files, file_kind, used_bits, zxid_in_name};
use crate::incidents::StageResult;
use crate::plan::SimulationPlan;
use crate::schedule::ServerIndex;
use crate::server::VolumeState;
use crate::simulation::Simulation;

const MEMBERS: usize = 3;
const WRITES: [CanaryZnode; 4] = [
    CanaryZnode("/a"),
    CanaryZnode("/b"),
    CanaryZnode("/c"),
    CanaryZnode("/d"),
];
const FILE_KINDS: [&str; 6] = [
    "log",
    "snapshot",
    "flushed",
    "acceptedEpoch",
    "currentEpoch",
    "clusterId",
];

/// The result of one case.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TargetedCase {
    /// The kind of fault. Many cases share it.
    pub group: String,
    /// The number of members with a corrupt file.
    pub corrupt_members: usize,
    /// How the case has ended.
    pub outcome: TargetedOutcome,
}

/// The safe ends of a case.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TargetedOutcome {
    /// All members serve all writes. None has needed the corrupt bytes.
    Tolerated,
    /// All members serve all writes. A member has quarantined its files and copied the leader's
    /// data.
    Repaired,
    /// All members have stopped and kept their files. The first one has given this reason.
    Stopped(String),
    /// A quorum has lost the cluster id, and serves all writes under another id. The member with
    /// the old id has stopped (ADR 14).
    OldIdStopped,
}

/// Runs the cases. Among the 4,050 with corrupt log entries on several members, it runs one in
/// `stride`.
///
/// # Errors
/// The first violation of a check.
pub fn run_targeted_faults(stride: usize) -> Result<Vec<TargetedCase>, Violation> {
    let mut original = Simulation::scripted(SimulationPlan::small(0, 1));
    original.start_all();
    original.write_canary(CanaryZnode::FIRST)?;
    let lagging_disk = original.server_mut(0).disk.fork();
    for write in WRITES {
        original.write_canary(write)?;
    }
    let mut study = FaultStudy {
        original,
        cases: Vec::new(),
    };
    study.corrupt_log_entries(stride)?;
    for kind in FILE_KINDS {
        for corruption in FileCorruption::ALL {
            study.corrupt_files(kind, corruption)?;
            study.corrupt_next_to_lagging_member(kind, corruption, &lagging_disk)?;
        }
    }
    study.interrupt_repairs()?;
    Ok(study.cases)
}

struct FaultStudy {
    original: Simulation,
    cases: Vec<TargetedCase>,
}

impl FaultStudy {
    /// Corrupts each subset of the twelve log entries. Bit `4 * member + write` selects one.
    fn corrupt_log_entries(&mut self, stride: usize) -> StageResult {
        let disk = self.original.server_mut(0).disk.clone();
        let log = newest_file(&disk, "log");
        let bits = WRITES.map(|write| {
            let (offset, bytes) = write.find_log_entry(&disk, &log).expect("it was logged");
            usize::try_from(offset + bytes / 2).expect("a short log") * 8
        });
        for subset in 0..1_usize << (MEMBERS * WRITES.len()) {
            let is_corrupt = |member: &usize| subset >> (4 * member) & 0xf != 0;
            if (0..MEMBERS).filter(is_corrupt).count() > 1 && !subset.is_multiple_of(stride) {
                continue;
            }
            let mut simulation = self.copy_ensemble();
            let entries = (0..MEMBERS).flat_map(|member| bits.map(|bit| (member, bit)));
            for (_, (member, bit)) in entries.enumerate().filter(|(at, _)| subset >> at & 1 == 1) {
                simulation.corrupt_newest_file(
                    member,
                    "log",
                    FileCorruption::FlippedBit,
                    Some(bit),
                );
            }
            let group = match subset & subset >> 4 & subset >> 8 {
                0 => "log entries, each has an intact copy",
                _ => "log entries, one has no intact copy",
            };
            self.run_case(group, &mut simulation, &BTreeSet::new())?;
        }
        Ok(())
    }

    /// Corrupts the same file on each subset of the members.
    fn corrupt_files(&mut self, kind: &str, corruption: FileCorruption) -> StageResult {
        for subset in 1..1_usize << MEMBERS {
            let mut simulation = self.copy_ensemble();
            let is_corrupt = |member: &ServerIndex| subset >> member & 1 == 1;
            let corrupt: BTreeSet<_> = (0..).take(MEMBERS).filter(is_corrupt).collect();
            for &member in &corrupt {
                simulation.corrupt_newest_file(member.into(), kind, corruption, None);
            }
            // Members without an id take the id of a member that connects in time. The worse case
            // is that they start alone.
            let early = match (kind, corruption) {
                ("clusterId", FileCorruption::Missing) => corrupt,
                _ => BTreeSet::new(),
            };
            self.run_case(&format!("file {kind}"), &mut simulation, &early)?;
        }
        Ok(())
    }

    /// One member lacks the writes, one is corrupt, and the only intact copy starts last.
    fn corrupt_next_to_lagging_member(
        &mut self,
        kind: &str,
        corruption: FileCorruption,
        lagging_disk: &MemoryFileSystem,
    ) -> StageResult {
        let mut simulation = self.copy_ensemble();
        let (lagging, ctx) = simulation.server_and_context(0);
        lagging.mount(ctx, lagging_disk.fork());
        simulation.corrupt_newest_file(1, kind, corruption, None);
        self.run_case(
            "any file, and another member lags",
            &mut simulation,
            &[0, 1].into(),
        )
    }

    /// Cuts the power at each call of the file system, from the start to the end of a repair.
    fn interrupt_repairs(&mut self) -> StageResult {
        for call in 0.. {
            let mut simulation = self.copy_ensemble();
            simulation.corrupt_newest_file(0, "log", FileCorruption::FlippedBit, None);
            simulation
                .server_mut(0)
                .disk
                .fail_at_call(call, DiskFault::PowerOff);
            self.run_case(
                "power cut during the repair",
                &mut simulation,
                &BTreeSet::new(),
            )?;
            let unreached = simulation.ctx.checker.coverage.unreached_points(false);
            if unreached.contains(&CoveragePoint::RepairInterrupted) {
                break;
            }
        }
        Ok(())
    }

    /// A simulation without clients, whose servers are down and have copies of the original disks.
    fn copy_ensemble(&self) -> Simulation {
        let mut simulation =
            Simulation::scripted(SimulationPlan::small(self.cases.len() as u64, 0));
        simulation
            .ctx
            .checker
            .roll_back_to(self.original.ctx.checker.clone());
        for (server, original) in simulation.servers.iter_mut().zip(&self.original.servers) {
            server.disk = original.disk.fork();
            server.disk.power_cut(|| true);
            server.volume = VolumeState::Intact;
        }
        simulation
    }

    /// Starts the `early` members, and later all others.
    fn run_case(
        &mut self,
        group: &str,
        simulation: &mut Simulation,
        early: &BTreeSet<ServerIndex>,
    ) -> StageResult {
        let corrupt_members = simulation
            .servers
            .iter()
            .filter(|server| server.has_corrupt_volume())
            .count();
        simulation.ctx.checker.has_lost_majority = corrupt_members > 1;
        let outcome = simulation
            .run_until_outcome(early)
            .map_err(|violation| Violation {
                description: format!(
                    "case {} ({group}): {}",
                    self.cases.len(),
                    violation.description
                ),
                ..violation
            })?;
        self.cases.push(TargetedCase {
            group: group.to_owned(),
            corrupt_members,
            outcome,
        });
        Ok(())
    }
}

impl Simulation {
    /// Corrupts a file at `bit`, or in its middle.
    fn corrupt_newest_file(
        &mut self,
        member: usize,
        kind: &str,
        corruption: FileCorruption,
        bit: Option<usize>,
    ) {
        let (server, ctx) = self.server_and_context(member);
        let path = newest_file(&server.disk, kind);
        let bit = bit.unwrap_or_else(|| used_bits(&server.disk, &path) / 2);
        corruption.apply(&server.disk, &path, bit);
        server.record_corruption(ctx.checker.newest_zxid());
    }

    fn run_until_outcome(&mut self, early: &BTreeSet<ServerIndex>) -> StageResult<TargetedOutcome> {
        self.start_servers(early);
        if !early.is_empty() {
            self.run_for(Duration::from_secs(10))?;
        }
        self.start_all();
        self.run_until("all members serve, or all stop", |simulation| {
            simulation
                .servers
                .iter()
                .all(|server| server.stop_reason.is_some())
                || simulation.is_settled()
        })?;
        if !self.is_settled() {
            let reason = self.server_mut(0).stop_reason.clone();
            return Ok(TargetedOutcome::Stopped(reason.expect("all have stopped")));
        }
        let servers = self.servers.iter();
        let mut reasons = servers.filter_map(|server| server.stop_reason.as_ref());
        if reasons.any(|reason| reason.contains("and this server has history")) {
            let has_writes = |server| WRITES.iter().all(|write| write.is_in_tree_of(server));
            let are_served = self.serving_servers().all(has_writes);
            self.require(are_served, "the quorum serves all writes")?;
            return Ok(TargetedOutcome::OldIdStopped);
        }
        self.check_full_recovery()?;
        self.crash_all();
        let has_copy = self
            .servers
            .iter()
            .any(|server| !quarantined_copies(&server.disk).is_empty());
        Ok(if has_copy {
            TargetedOutcome::Repaired
        } else {
            TargetedOutcome::Tolerated
        })
    }
}

fn newest_file(disk: &MemoryFileSystem, kind: &str) -> PathBuf {
    let files = data_files(disk)
        .into_iter()
        .filter(|path| file_kind(path) == kind);
    files
        .max_by_key(|path| zxid_in_name(path))
        .expect("every member has such a file")
}
