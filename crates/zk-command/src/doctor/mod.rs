//! `zk doctor`: checks a running ensemble, and prints what to do about each finding.
//!
//! ```text
//! survey (four-letter words, one session) ──> checks (no I/O) ──> findings
//! ```
//!
//! The command changes no znode, and also works with Apache's servers.

mod checks;
mod survey;

use std::io::{self, Write};

use serde::Serialize;

use crate::args::GlobalOptions;
use crate::error::Result;
use crate::output::{Printable, Printer, start_spinner};
use checks::{CheckFinding, FindingSeverity};

#[derive(Debug, Serialize)]
struct DoctorReport {
    servers: Vec<String>,
    findings: Vec<CheckFinding>,
}

/// Prints the findings, the worst first. Returns the exit code.
pub(crate) async fn run(options: &GlobalOptions) -> Result<u8> {
    // A wrong option is no finding about the ensemble.
    options.logins()?;
    let spinner = start_spinner("checking the ensemble".to_owned());
    let survey = survey::survey_ensemble(options).await?;
    spinner.finish_and_clear();
    let report = DoctorReport {
        findings: checks::run_checks(&survey),
        servers: survey.servers.into_iter().map(|it| it.address).collect(),
    };
    Printer::new(options.json).print(&report)?;
    Ok(u8::from(report.count(FindingSeverity::Problem) > 0))
}

impl DoctorReport {
    fn count(&self, severity: FindingSeverity) -> usize {
        let findings = self.findings.iter();
        findings.filter(|it| it.severity == severity).count()
    }
}

impl Printable for DoctorReport {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        for finding in &self.findings {
            let label = match finding.severity {
                FindingSeverity::Problem => "problem",
                FindingSeverity::Warning => "warning",
                FindingSeverity::Skipped => "skipped",
            };
            writeln!(out, "{label}: {}\n  {}\n", finding.found, finding.advice)?;
        }
        let [problems, warnings] =
            [FindingSeverity::Problem, FindingSeverity::Warning].map(|it| self.count(it));
        let servers = self.servers.join(", ");
        writeln!(
            out,
            "Checked {servers}. Problems: {problems}. Warnings: {warnings}."
        )
    }
}
