//! An operator who makes mistakes with the files of a server that is down.
//!
//! A mistake is one to three actions. Each action takes any subset of the server's files, and
//! removes them or copies them from a *source*: an earlier state of this server, an earlier or the
//! present state of another server, or a server of another ensemble. No list of known mistakes
//! exists.
//!
//! The [oracle] then decides from the resulting files whether the ensemble must survive it.
//! While clients are checked, the operator makes only such mistakes. One of the
//! [incidents](crate::incidents) makes any mistake, and demands a weaker promise.

mod files;
mod oracle;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use crate::check::CoveragePoint;
use crate::check::canaries::{CanaryZnode, read_backup};
use crate::faults::FaultEnd;
use crate::file_corruption::{DATA_DIR, VERSION_DIR};
use crate::plan::SimulationPlan;
use crate::random::Random;
use crate::server::{CrashKind, VolumeState};
use crate::simulation::{Simulation, SimulationPhase};
use files::FileKind;
pub(crate) use files::ServerFiles;
use oracle::MistakeEffect;

/// The operator keeps this many copies of each server's files.
const COPIES_PER_SERVER_MAX: usize = 4;
/// The operator draws this many mistakes to find one that the ensemble must survive.
const DRAWS_MAX: usize = 4;
/// The mean time after which the operator notices the data of another ensemble.
const WRONG_VOLUME_TIME_MEAN: Duration = Duration::from_secs(6);

/// Earlier states of the files, by the index of the server. The first one is the installation.
#[derive(Debug, Default)]
pub(crate) struct FileCopies(BTreeMap<usize, Vec<ServerFiles>>);

/// The files of a server before and after a mistake.
struct Mistake {
    before: ServerFiles,
    after: ServerFiles,
    /// The files of another ensemble, if an action has used them.
    foreign: Option<ServerFiles>,
    /// The actions, for the trace.
    actions: Vec<String>,
}

impl Simulation {
    /// Keeps a copy of a server's files, unless they are wrong or in the middle of a change.
    pub(crate) fn keep_copy_of_files(&mut self, index: usize) {
        let Some(files) = self.consistent_files(index) else {
            return;
        };
        let copies = self.file_copies.0.entry(index).or_default();
        if copies.len() == COPIES_PER_SERVER_MAX {
            copies.remove(1 + self.ctx.random.index(COPIES_PER_SERVER_MAX - 1));
        }
        copies.push(files);
    }

    /// Makes a mistake that the ensemble must survive, if one of a few draws is such a mistake.
    pub(crate) fn make_survivable_mistake(&mut self, index: usize) {
        // The operator corrects that mistake with the files from before it.
        if self.server(index).has_wrong_volume() {
            return;
        }
        for _ in 0..DRAWS_MAX {
            let mistake = self.draw_mistake(index);
            let effect = self.effect_of(index, &mistake);
            if self.must_survive(index, effect) {
                self.write_mistake(index, &mistake);
                return self.expect_effect(index, mistake, effect);
            }
        }
    }

    /// Makes a mistake, whatever its effect is.
    pub(crate) fn make_any_mistake(&mut self, index: usize) {
        let mistake = self.draw_mistake(index);
        self.write_mistake(index, &mistake);
        self.server_mut(index).volume = VolumeState::Unsynchronized;
        self.ctx.checker.has_arbitrary_files = true;
    }

    /// Gives a server with the data of another ensemble its own files again. The server must not
    /// have replaced that data.
    pub(crate) fn return_own_files(&mut self, index: usize) {
        let (server, ctx) = self.server_and_context(index);
        let VolumeState::Wrong {
            own_files,
            is_restorable,
        } = &server.volume
        else {
            return;
        };
        let canary = CanaryZnode::OTHER_ENSEMBLE;
        if *is_restorable && !canary.is_restorable(&server.disk, Path::new(DATA_DIR)) {
            server.fail_volume_check(ctx, "has replaced the data of another ensemble");
        }
        let own_files = own_files.clone();
        server.crash(ctx, CrashKind::ProcessKill);
        ctx.trace_server(server.index, || "gets its own files again".into());
        let mut files = ServerFiles::read(&server.disk);
        for path in [files.paths(FileKind::DATA), own_files.paths(FileKind::DATA)].concat() {
            files.copy_from(&own_files, &path);
        }
        files.write_to(&server.disk);
        server.volume = VolumeState::Intact;
        server.start(ctx);
    }

    fn consistent_files(&self, index: usize) -> Option<ServerFiles> {
        let server = self.server(index);
        let is_installation = server.incarnation == 0;
        let is_consistent = server.has_intact_volume() && server.flushed_zxid().is_some();
        (is_installation || is_consistent).then(|| ServerFiles::read(&server.disk))
    }

    fn draw_mistake(&mut self, index: usize) -> Mistake {
        let before = ServerFiles::read(&self.server(index).disk);
        let mut mistake = Mistake {
            after: before.clone(),
            before,
            foreign: None,
            actions: Vec::new(),
        };
        for _ in 0..self.ctx.random.pick(&[1, 1, 1, 2, 3]) {
            self.draw_action(index, &mut mistake);
        }
        mistake
    }

    fn draw_action(&mut self, index: usize, mistake: &mut Mistake) {
        let mut kinds = draw_kinds(&mut self.ctx.random);
        let (source, origin) = match self.ctx.random.index(10) {
            0..3 => (ServerFiles::default(), "nothing".to_owned()),
            3..7 => self.draw_copy(index),
            7..9 => {
                let other = self.ctx.random.index(self.servers.len());
                self.draw_copy(other)
            }
            _ => {
                // The servers of another ensemble have other addresses, which this simulation
                // lacks.
                kinds.retain(|kind| FileKind::DATA.contains(kind));
                let foreign = mistake.foreign.take();
                let foreign = foreign.unwrap_or_else(|| self.files_of_other_ensemble());
                mistake.foreign = Some(foreign.clone());
                (foreign, "another ensemble".to_owned())
            }
        };
        let random = &mut self.ctx.random;
        let mut paths = source.paths(&kinds);
        // `cp` leaves the files that the source lacks, and `rsync --delete` removes them.
        if paths.is_empty() || random.chance(800) {
            paths.extend(mistake.after.paths(&kinds));
        }
        paths.sort();
        paths.dedup();
        if random.chance(200) {
            paths.retain(|_| random.chance(500));
        }
        for path in &paths {
            mistake.after.copy_from(&source, path);
        }
        mistake.actions.push(format!("from {origin}: {paths:?}"));
    }

    /// Draws an earlier or the present state of a server's files, with its description.
    fn draw_copy(&mut self, index: usize) -> (ServerFiles, String) {
        let id = self.server(index).id;
        if self.ctx.random.chance(300)
            && let Some(files) = self.consistent_files(index)
        {
            return (files, format!("server {id}"));
        }
        let copies = self.file_copies.0.get(&index);
        let copies = copies.expect("the operator keeps the installation");
        let number = self.ctx.random.index(copies.len());
        let files = copies.get(number).expect("it is below the length");
        (files.clone(), format!("copy {number} of server {id}"))
    }

    /// Runs another ensemble, in a lower, the same or a higher epoch. Returns one server's files.
    fn files_of_other_ensemble(&mut self) -> ServerFiles {
        let ours = self.ctx.checker.newest_zxid().epoch();
        let epochs = [0, ours.saturating_sub(1), ours + 100];
        let epoch = self.ctx.random.pick(&epochs);
        let mut other = Self::scripted(SimulationPlan::small(self.ctx.random.next(), 1));
        for server in &other.servers {
            for name in ["acceptedEpoch", "currentEpoch"] {
                let path = Path::new(VERSION_DIR).join(name);
                server.disk.put_file(&path, epoch.to_string().as_bytes());
            }
        }
        other.start_all();
        let written = other.write_canary(CanaryZnode::OTHER_ENSEMBLE);
        written.expect("an ensemble without faults works");
        ServerFiles::read(&other.server(0).disk)
    }

    fn write_mistake(&mut self, index: usize, mistake: &Mistake) {
        let (server, ctx) = self.server_and_context(index);
        assert!(server.process.is_none(), "the server is down");
        for action in &mistake.actions {
            ctx.trace_server(server.index, || format!("mistake: files {action}"));
        }
        mistake.after.write_to(&server.disk);
        server.restore_points.clear();
        let kinds = [FileKind::CONFIG, &[FileKind::MyId]].concat();
        if !mistake.after.has_same_files(&mistake.before, &kinds) {
            server.may_have_wrong_config = true;
            ctx.checker.record_coverage(CoveragePoint::WrongConfig);
        }
    }

    /// Notes what the checks must demand from the server.
    fn expect_effect(&mut self, index: usize, mistake: Mistake, effect: MistakeEffect) {
        let (server, ctx) = self.server_and_context(index);
        ctx.trace_server(server.index, || format!("mistake: {effect:x?}"));
        let (volume, point) = match effect {
            MistakeEffect::KeepsData => return,
            MistakeEffect::Empty => (
                VolumeState::Unsynchronized,
                CoveragePoint::MinorityLostDisks,
            ),
            MistakeEffect::EvidentLoss(flushed_zxid) => (
                VolumeState::Tampered { flushed_zxid },
                CoveragePoint::EvidentLoss,
            ),
            MistakeEffect::SilentLoss(flushed_zxid, _) => (
                VolumeState::Tampered { flushed_zxid },
                CoveragePoint::SilentLoss,
            ),
            MistakeEffect::OtherHistory => {
                // Parts of two histories are not the data of either.
                let backup = read_backup(&server.disk, Path::new(DATA_DIR));
                let backup = backup.filter(|backup| !backup.is_inconsistent());
                let canary = CanaryZnode::OTHER_ENSEMBLE;
                server.volume = VolumeState::Wrong {
                    own_files: mistake.before,
                    is_restorable: backup
                        .is_some_and(|backup| backup.tree().get(canary.0).is_some()),
                };
                // An incident waits until the server has stopped.
                if self.phase == SimulationPhase::InjectingFaults {
                    let wait = self.ctx.random.exponential_delay(WRONG_VOLUME_TIME_MEAN);
                    self.schedule_fault_end(wait, FaultEnd::ReturnOwnFiles(index));
                }
                return;
            }
            MistakeEffect::Unbounded => unreachable!("no ensemble must survive it"),
        };
        server.volume = volume;
        ctx.checker.record_coverage(point);
        self.maybe_interrupt_repair(index, Duration::ZERO);
    }
}

/// Draws any subset of the kinds. Whole directories and single kinds are more likely than others.
fn draw_kinds(random: &mut Random) -> Vec<FileKind> {
    let mut kinds = FileKind::all();
    match random.index(8) {
        0 => {}
        1 => kinds = FileKind::CONFIG.to_vec(),
        2 | 3 => kinds = FileKind::DATA.to_vec(),
        4 | 5 => kinds = vec![random.pick(&kinds)],
        _ => kinds.retain(|_| random.chance(500)),
    }
    kinds
}
