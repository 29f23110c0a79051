//! Decides from the reports whether the instances work with a write. This module sends no request.
//!
//! | An instance | A rejection or a loss fails the wait | The wait needs its confirmation |
//! |---|---|---|
//! | reported at the write | yes | yes |
//! | has started since | yes | if the wait has admitted it |
//! | has left in order | no | no |
//!
//! When all required instances are ready, the wait admits the newer ones. It does so only a few
//! times, because it would never end in a fleet that starts an instance each second.

use std::collections::BTreeSet;
use std::time::Duration;

use zk_client::Zxid;

use super::report::{Report, Reports, to_instance_reports};
use super::{InstanceReport, RevisionId, RolloutError};
use crate::layout::config::{StagedValue, parse_report_name};
use crate::support::hash::StableHasher;

/// The number of times that a wait admits newer instances once it has a proof for its value.
const ADMISSIONS_MAX: u32 = 3;

/// The write whose reports count.
#[derive(Debug)]
pub(super) struct WaitTarget {
    pub(super) id: RevisionId,
    /// The staged value and the czxid of its znode, if the write has staged one.
    pub(super) staged: Option<(StagedValue, Zxid)>,
    /// A confirmation must cover at least this time.
    pub(super) min_ready: Duration,
    /// Whether an instance counts only if it may be a canary.
    pub(super) counts_only_canaries: bool,
}

impl WaitTarget {
    /// Whether the instance with this report and this id counts.
    fn counts(&self, node_name: &str, id: Option<StableHasher>) -> bool {
        match &self.staged {
            Some((staged, czxid)) if self.counts_only_canaries => {
                staged.selects(*czxid, parse_report_name(node_name).as_deref(), id)
            }
            _ => true,
        }
    }

    fn is_used_by(&self, report: &Report) -> bool {
        report.has_seen(self.id) && (self.staged.is_none() || report.uses_staged_value())
    }

    /// An instance that is no canary must only have seen a staged value.
    fn is_ready(&self, report: &Report) -> bool {
        let survived = report.record.survived_ms.map(Duration::from_millis);
        let needs_confirmation = self.is_used_by(report) && report.can_confirm();
        report.has_seen(self.id) && (!needs_confirmation || survived >= Some(self.min_ready))
    }
}

/// The state of one wait. Its sets have the names of the reports' znodes.
#[derive(Debug)]
pub(super) struct ReportTally {
    pub(super) target: WaitTarget,
    reports: Reports,
    /// The instances that count from the start.
    roster: BTreeSet<String>,
    /// The instances whose reports must not vanish.
    counted: BTreeSet<String>,
    /// The counted instances that must be ready.
    required: BTreeSet<String>,
    /// The znodes that have only the name of a report.
    foreign: BTreeSet<String>,
    admissions: u32,
}

impl ReportTally {
    /// `roster` has the instances that count from the start.
    pub(super) fn new(target: WaitTarget, roster: impl IntoIterator<Item = String>) -> Self {
        let required = BTreeSet::from_iter(roster);
        Self {
            target,
            reports: Reports::new(),
            roster: required.clone(),
            counted: required.clone(),
            required,
            foreign: BTreeSet::new(),
            admissions: 0,
        }
    }

    pub(super) fn insert(&mut self, node_name: String, report: Report) {
        if self.target.counts(&node_name, report.record.id_hash) {
            self.counted.insert(node_name.clone());
        } else if !self.roster.contains(&node_name) {
            self.excuse(&node_name);
        }
        self.reports.insert(node_name, report);
    }

    pub(super) fn remove(&mut self, node_name: &str) {
        self.reports.remove(node_name);
    }

    /// Replaces the reports, and requires all of them.
    pub(super) fn replace_reports(&mut self, reports: Reports) {
        self.reports.clear();
        let names = Vec::from_iter(reports.keys().cloned());
        for (node_name, report) in reports {
            self.insert(node_name, report);
        }
        self.admit(names);
    }

    /// Stops counting an instance.
    pub(super) fn excuse(&mut self, node_name: &str) {
        self.counted.remove(node_name);
        self.required.remove(node_name);
    }

    pub(super) fn ignore_foreign(&mut self, node_name: String) {
        self.excuse(&node_name);
        self.foreign.insert(node_name);
    }

    /// The counted instances without a report.
    pub(super) fn find_missing(&self) -> Vec<String> {
        let names = self.counted.iter();
        Vec::from_iter(
            names
                .filter(|name| !self.reports.contains_key(*name))
                .cloned(),
        )
    }

    /// Requires the instances with these reports. Returns whether any of them is new.
    pub(super) fn admit(&mut self, mut node_names: Vec<String>) -> bool {
        if self.admissions >= ADMISSIONS_MAX && self.has_proof() {
            return false;
        }
        node_names.retain(|name| {
            let id = self.reports.get(name).and_then(|one| one.record.id_hash);
            let is_known = self.required.contains(name) || self.foreign.contains(name);
            !is_known && self.target.counts(name, id)
        });
        let has_newcomers = !node_names.is_empty();
        self.admissions += u32::from(has_newcomers);
        self.counted.extend(node_names.iter().cloned());
        self.required.extend(node_names);
        has_newcomers
    }

    pub(super) fn is_ready(&self) -> bool {
        self.pending().next().is_none()
    }

    /// Whether the wait has a result once the required instances are ready. Otherwise it waits for
    /// a first report.
    pub(super) fn can_conclude(&self) -> bool {
        !self.required.is_empty() || self.target.counts_only_canaries
    }

    /// An instance that keeps the published value may reject that one. That is no fault of the
    /// staged value, which may be the repair.
    pub(super) fn check_rejections(&self) -> Result<(), RolloutError> {
        for report in self.reports.values() {
            if let Some(rejection) = &report.record.rejection
                && rejection.is_staged == self.target.staged.is_some()
                && report.has_seen(self.target.id)
            {
                return Err(RolloutError::Rejected {
                    instance: report.name.clone(),
                    reason: rejection.reason.clone(),
                });
            }
        }
        Ok(())
    }

    pub(super) fn describe_loss(&self, lost: &[String]) -> RolloutError {
        let lost = BTreeSet::from_iter(lost);
        RolloutError::Lost {
            pending: to_instance_names(self.pending().filter(|name| !lost.contains(name))),
            lost: to_instance_names(lost.into_iter()),
        }
    }

    /// The result of a wait that ends now, without a rejection or a loss.
    pub(super) fn conclude(&self) -> Result<Vec<InstanceReport>, RolloutError> {
        let pending = to_instance_names(self.pending());
        let reported = self.required.len() - pending.len();
        if !pending.is_empty() {
            Err(RolloutError::TimedOut { reported, pending })
        } else if self.has_proof() {
            let reports = self.reports.values();
            let ready = reports.filter(|report| self.target.is_ready(report));
            Ok(to_instance_reports(ready, self.target.id))
        } else if self.reports.is_empty() {
            Err(RolloutError::NoReports)
        } else {
            let reported = self.reports.len();
            Err(RolloutError::NoCanary { reported })
        }
    }

    /// Whether some instance is ready with the value itself.
    fn has_proof(&self) -> bool {
        let mut reports = self.reports.values();
        reports.any(|report| self.target.is_used_by(report) && self.target.is_ready(report))
    }

    fn pending(&self) -> impl Iterator<Item = &String> {
        self.required.iter().filter(|name| {
            let report = self.reports.get(*name);
            report.is_none_or(|report| !self.target.is_ready(report))
        })
    }
}

fn to_instance_names<'a>(node_names: impl Iterator<Item = &'a String>) -> Vec<String> {
    let mut names = Vec::from_iter(node_names.filter_map(|name| parse_report_name(name)));
    names.sort_unstable();
    names
}
