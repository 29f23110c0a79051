//! `zk doctor`: checks a running ensemble, and prints what to do about each finding.
//!
//! ```text
//! examination (surveys, one session) ──> checks (no I/O) ──> findings
//! ```
//!
//! The command changes no znode, and also works with Apache's servers.

mod checks;
mod examination;
mod finding;

use std::collections::BTreeMap;
use std::io::{self, Write};

use serde::Serialize;
use zk_survey::ServerSurvey;

use crate::ensemble::EnsembleAccess;
use crate::error::{CliError, Result};
use crate::options::GlobalOptions;
use crate::output::{Printable, Printer, start_spinner};
use finding::{CheckFinding, FindingSeverity};

#[derive(Debug, Serialize)]
struct DoctorReport {
    servers: Vec<String>,
    /// The worst first.
    findings: Vec<CheckFinding>,
    /// The checks that have run completely and found nothing.
    passed: Vec<&'static str>,
}

/// Prints the findings, the worst first. Returns the exit code.
pub(crate) async fn run(options: &GlobalOptions) -> Result<u8> {
    let access = EnsembleAccess::new(options)?;
    let spinner = start_spinner("checking the ensemble".to_owned());
    let examination = examination::examine_ensemble(&access).await;
    spinner.finish_and_clear();
    let servers = &examination.survey.servers;
    let findings = checks::run_checks(&examination);
    let has_passed = |name: &&str| findings.iter().all(|finding| finding.check != *name);
    let names = checks::CHECKS.iter().map(|check| check.name);
    let report = DoctorReport {
        servers: servers.iter().map(ServerSurvey::name).collect(),
        passed: names.filter(has_passed).collect(),
        findings,
    };
    Printer::new(options.json).print(&report)?;
    if !servers.iter().any(examination::is_reached) {
        return Err(CliError::NoServingServer);
    }
    Ok(u8::from(
        report
            .with_severity(FindingSeverity::Problem)
            .next()
            .is_some(),
    ))
}

impl DoctorReport {
    fn with_severity(&self, severity: FindingSeverity) -> impl Iterator<Item = &CheckFinding> {
        self.findings
            .iter()
            .filter(move |finding| finding.severity == severity)
    }

    /// During an outage, the warnings that cannot explain it share one line. Otherwise they would
    /// push the problems off the screen.
    fn write_warnings(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut problems = self.with_severity(FindingSeverity::Problem);
        let has_outage = problems.any(|finding| checks::OUTAGE_CHECKS.contains(&finding.check));
        let mut postponed = Vec::new();
        for finding in self.with_severity(FindingSeverity::Warning) {
            if has_outage && checks::POSTPONABLE_CHECKS.contains(&finding.check) {
                postponed.push(finding.check);
            } else {
                writeln!(out, "warning ({}): {finding}\n", finding.check)?;
            }
        }
        postponed.dedup();
        if !postponed.is_empty() {
            let text = "these can wait until all members serve. --json shows them now.";
            writeln!(out, "warnings ({}): {text}\n", postponed.join(", "))?;
        }
        Ok(())
    }

    /// Writes one line for all checks that were skipped for the same cause.
    fn write_skipped(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for finding in self.with_severity(FindingSeverity::Skipped) {
            groups
                .entry(finding.skip_cause())
                .or_default()
                .push(finding.check);
        }
        for (cause, mut checks) in groups {
            checks.dedup();
            if checks.len() == checks::CHECKS.len() {
                checks = vec!["all checks"];
            }
            writeln!(out, "skipped ({}): {cause}\n", checks.join(", "))?;
        }
        Ok(())
    }
}

impl Printable for DoctorReport {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        for finding in self.with_severity(FindingSeverity::Problem) {
            writeln!(out, "problem ({}): {finding}\n", finding.check)?;
        }
        self.write_warnings(out)?;
        self.write_skipped(out)?;
        if !self.passed.is_empty() {
            writeln!(out, "passed: {}\n", self.passed.join(", "))?;
        }
        let mut skipped: Vec<_> = self
            .with_severity(FindingSeverity::Skipped)
            .map(|finding| finding.check)
            .collect();
        skipped.dedup();
        writeln!(
            out,
            "Checked {}. Problems: {}. Warnings: {}. Skipped checks: {}.",
            self.servers.join(", "),
            self.with_severity(FindingSeverity::Problem).count(),
            self.with_severity(FindingSeverity::Warning).count(),
            skipped.len(),
        )
    }
}
