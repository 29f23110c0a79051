//! Adds up the results of many simulations.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use zk_sim::{Coverage, SimulationReport};

/// The results of many simulations, added up.
#[derive(Debug, Default)]
pub(crate) struct RunTotals {
    pub(crate) seeds: u64,
    pub(crate) time: Duration,
    pub(crate) faults: u64,
    pub(crate) faults_min: u64,
    pub(crate) events: u64,
    pub(crate) recovery_time_max: Duration,
    pub(crate) coverage: Coverage,
    pub(crate) failed_seeds: BTreeMap<u64, SimulationReport>,
}

impl RunTotals {
    pub(crate) fn from_report(report: &SimulationReport) -> Self {
        let mut failed_seeds = BTreeMap::new();
        if report.violation.is_some() {
            failed_seeds.insert(report.seed, report.clone());
        }
        Self {
            seeds: 1,
            time: report.time,
            faults: report.faults,
            faults_min: report.faults,
            events: report.events,
            recovery_time_max: report.recovery_time,
            coverage: report.coverage.clone(),
            failed_seeds,
        }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.faults_min = match self.seeds {
            0 => other.faults_min,
            _ => self.faults_min.min(other.faults_min),
        };
        self.seeds += other.seeds;
        self.time += other.time;
        self.faults += other.faults;
        self.events += other.events;
        self.recovery_time_max = self.recovery_time_max.max(other.recovery_time_max);
        self.coverage.add(&other.coverage);
        self.failed_seeds.extend(other.failed_seeds);
    }
}

impl fmt::Display for RunTotals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} seeds, {:.2} simulated hours, {} faults (at least {} per seed), {} events, \
             recovered within {:?}, {} violations",
            self.seeds,
            self.time.as_secs_f64() / 3_600.0,
            self.faults,
            self.faults_min,
            self.events,
            self.recovery_time_max,
            self.failed_seeds.len()
        )
    }
}
