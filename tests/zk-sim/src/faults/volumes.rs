//! Faults that take the data of a minority. The ensemble must survive them like any other fault.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use zk_server_core::quorum::Membership;
use zk_storage::memory::{FaultRates, MemoryFileSystem};

use super::{FaultEnd, FaultKind};
use crate::check::CoveragePoint;
use crate::check::markers::MarkerZnode;
use crate::file_damage::{DATA_DIR, VERSION_DIR};
use crate::plan::WorldPlan;
use crate::random::Random;
use crate::schedule::{ServerIndex, SimEvent};
use crate::server::{SimServer, VolumeState};
use crate::world::World;

/// How long the power keeps failing after the start of a server that must repair itself.
pub(crate) const REPAIR_FAULT_TIME: Duration = Duration::from_secs(3);

impl World {
    pub(crate) fn is_quorum_by(&self, counts: impl Fn(&SimServer) -> bool) -> bool {
        let ids = self.servers.iter().filter(|it| counts(it)).map(|it| it.id);
        Membership::from_config(self.ctx.checker.members.newest()).is_quorum(&ids.collect())
    }

    fn has_intact_quorum_without(&self, absent: &BTreeSet<ServerIndex>) -> bool {
        self.is_quorum_by(|server| server.has_intact_volume() && !absent.contains(&server.index))
    }

    /// Draws servers without which a quorum still has intact data.
    pub(crate) fn draw_minority(&self, random: &mut Random) -> BTreeSet<ServerIndex> {
        let mut minority = BTreeSet::new();
        for _ in &self.servers {
            let no = ServerIndex::try_from(random.index(self.servers.len())).expect("few servers");
            if minority.insert(no) && !self.has_intact_quorum_without(&minority) {
                minority.remove(&no);
            }
        }
        minority
    }

    /// Draws a server whose data the ensemble can lose. There is none while clients send reconfigs,
    /// because the next membership could need that server.
    pub(super) fn draw_volume_target(&mut self, kind: FaultKind) -> Option<usize> {
        let index = self.draw_server();
        let server = self.servers.get(index)?;
        let is_possible = match kind {
            FaultKind::LostDisk => !server.has_wrong_volume(),
            _ => server.has_intact_volume() && server.flushed_zxid().is_some(),
        };
        let is_spare = self.has_intact_quorum_without(&[server.index].into());
        (is_possible && is_spare && !self.ctx.plan.has_reconfigs).then_some(index)
    }

    pub(super) fn inject_volume_fault(
        &mut self,
        kind: FaultKind,
        index: usize,
        downtime: Duration,
    ) {
        self.take_data(kind, index);
        if kind == FaultKind::WrongVolume {
            let noticed_after = self.ctx.random.exponential_delay(Duration::from_secs(6));
            self.schedule_fault_end(downtime + noticed_after, FaultEnd::MountOwnVolume(index));
        } else if self.ctx.plan.faults.has_volume_faults {
            self.maybe_interrupt_repair(index, downtime);
        }
        let (server, ctx) = self.server_and_context(index);
        ctx.schedule_after(
            downtime,
            SimEvent::ServerStarts(server.index, server.incarnation),
        );
    }

    /// Kills a server, and damages or replaces its volume.
    pub(crate) fn take_data(&mut self, kind: FaultKind, index: usize) {
        let (server, ctx) = self.server_and_context(index);
        match kind {
            FaultKind::Rot => server.damage_random_file(ctx),
            FaultKind::LostDisk => {
                server.mount(ctx, MemoryFileSystem::new());
                ctx.checker
                    .record_coverage(CoveragePoint::MinorityLostDisks);
            }
            FaultKind::WrongVolume => {
                let volume = self.volume_of_other_ensemble();
                let (server, ctx) = self.server_and_context(index);
                let own_volume = server.mount(ctx, volume);
                server.volume = VolumeState::Wrong { own_volume };
            }
            _ => unreachable!("{kind:?} leaves the data alone"),
        }
    }

    /// In half of the cases, cuts the power at random calls of a disk, again and again.
    pub(crate) fn maybe_interrupt_repair(&mut self, index: usize, downtime: Duration) {
        let (server, ctx) = self.server_and_context(index);
        if ctx.random.chance(500) {
            let calls_mean = u32::try_from(ctx.random.log_uniform(100, 1_000)).expect("small");
            let rates = FaultRates {
                power_off: 1_000_000 / calls_mean,
                ..FaultRates::default()
            };
            server.disk.set_fault_rates(ctx.random.next(), rates);
            self.schedule_fault_end(
                downtime + REPAIR_FAULT_TIME,
                FaultEnd::StopDiskErrors(index),
            );
        }
    }

    /// Corrects the mistake if a server has a wrong volume. That volume must still have its data.
    pub(crate) fn mount_own_volume(&mut self, index: usize) {
        let (server, ctx) = self.server_and_context(index);
        let VolumeState::Wrong { own_volume } = &server.volume else {
            return;
        };
        let wrong_volume = server.mount(ctx, own_volume.clone());
        if !MarkerZnode::OTHER_ENSEMBLE.is_restorable(&wrong_volume, Path::new(DATA_DIR)) {
            server.fail_volume_check(ctx, "has replaced the data of another ensemble");
        }
        server.volume = VolumeState::Intact;
        server.start(ctx);
    }

    /// Runs another ensemble, in a lower, the same or a higher epoch. Returns one of its volumes.
    fn volume_of_other_ensemble(&mut self) -> MemoryFileSystem {
        let ours = self.ctx.checker.newest_zxid().epoch();
        let epoch = self
            .ctx
            .random
            .pick(&[0, ours.saturating_sub(1), ours + 100]);
        let mut other = Self::scripted(WorldPlan::small(self.ctx.random.next(), 1));
        for server in &other.servers {
            for name in ["acceptedEpoch", "currentEpoch"] {
                let path = Path::new(VERSION_DIR).join(name);
                server.disk.put_file(&path, epoch.to_string().as_bytes());
            }
        }
        other.start_all();
        let written = other.write_marker(MarkerZnode::OTHER_ENSEMBLE);
        written.expect("an ensemble without faults works");
        other.server_mut(0).disk.fork()
    }
}
