//! Incidents: losses of data and operations that need a certain order of events. Half of the
//! simulations end with one, after they have recovered from their random faults.
//!
//! While a quorum has its data, all checks apply, and the ensemble must recover by itself.
//! Otherwise every acknowledged write must be served, or be on a disk while a server has stopped
//! with a reason, or be in a quarantined copy (C13).

mod growth;
mod lost_data;
mod restore;
mod stages;

use crate::injected::InjectedBug;
use crate::random::Random;
use crate::server::SimServer;
use crate::simulation::Simulation;
pub(crate) use stages::StageResult;

/// Combined with the seed, gives separate random numbers for the incidents.
const INCIDENT_SEED_SALT: u64 = 0x1c1d_01cd;

#[derive(Debug, Clone, Copy)]
enum Incident {
    MinorityLosesData,
    MajorityIsCorrupt,
    MajorityLosesDisks,
    MajorityGetsOldCopies,
    ArbitraryFiles,
    Growth,
    Restore,
}

impl Simulation {
    /// Runs the incident of this simulation, if it has one.
    pub(crate) fn run_incident(&mut self) -> StageResult {
        let Some(incident) = self.draw_incident() else {
            return Ok(());
        };
        self.ctx
            .trace_simulation(|| format!("incident: {incident:?}"));
        self.ctx.checker.fault_free_since = None;
        self.run_until_settled()?;
        match incident {
            Incident::MinorityLosesData => self.take_data_of_minority(),
            Incident::MajorityIsCorrupt => self.corrupt_majority(),
            Incident::MajorityLosesDisks => self.empty_majority(),
            Incident::MajorityGetsOldCopies => self.roll_back_majority(),
            Incident::ArbitraryFiles => self.mix_up_files(),
            Incident::Growth => self.grow_from_one_server(),
            Incident::Restore => self.restore_backup(),
        }
    }

    fn draw_incident(&self) -> Option<Incident> {
        let plan = &self.ctx.plan;
        let mut random = Random::new(plan.seed ^ INCIDENT_SEED_SALT);
        if !plan.faults.has_faults() || !self.apps.is_empty() || !random.chance(500) {
            return None;
        }
        // A full tree would refuse the canaries.
        if plan.has_tree_limit() {
            return None;
        }
        let mut possible = vec![Incident::MajorityIsCorrupt, Incident::Restore];
        if !plan.is_standalone() {
            possible.extend([Incident::MinorityLosesData; 2]);
        }
        if !plan.is_standalone() && plan.faults.has_mistakes() {
            possible.extend([Incident::ArbitraryFiles; 6]);
        }
        // These incidents begin with the first membership again.
        if !plan.is_standalone() && !plan.has_reconfigs {
            possible.extend([Incident::Growth, Incident::MajorityLosesDisks]);
            possible.extend([Incident::MajorityGetsOldCopies; 2]);
            // Only one incident can show each of these bugs.
            match plan.injected_bug {
                Some(InjectedBug::StandaloneOverlooked) => possible = vec![Incident::Growth],
                Some(InjectedBug::CommittedFilesDeleted) => {
                    possible = vec![Incident::MajorityGetsOldCopies]
                }
                _ => {}
            }
        }
        Some(match random.pick(&possible) {
            // A copy of a corrupt volume would be a second fault.
            Incident::MajorityGetsOldCopies
                if !self.servers.iter().all(SimServer::has_intact_volume) =>
            {
                Incident::MajorityLosesDisks
            }
            incident => incident,
        })
    }
}
