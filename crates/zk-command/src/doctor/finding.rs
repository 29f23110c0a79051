//! The results of a check.

use std::fmt;

use serde::Serialize;
use zk_survey::{EnsembleSurvey, ServerMode, ServerSurvey, SurveyResult, UnknownReason};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum FindingSeverity {
    /// Clients or data are affected now, or nothing protects them.
    Problem,
    /// A risk that an operator can decide to accept.
    Warning,
    /// A check could not run, or not for all servers.
    Skipped,
}

#[derive(Debug, Serialize)]
pub(super) struct CheckFinding {
    pub(super) severity: FindingSeverity,
    /// A fixed name, for scripts.
    pub(super) check: &'static str,
    /// Empty if the finding is about the whole ensemble.
    pub(super) servers: Vec<String>,
    #[serde(skip)]
    pub(super) is_about_all: bool,
    /// Whether the check was skipped because the servers lack a value, as Apache's do.
    #[serde(skip)]
    is_unreported: bool,
    found: String,
    advice: String,
}

impl CheckFinding {
    fn subject(&self) -> String {
        match self.servers.as_slice() {
            [] => String::new(),
            _ if self.is_about_all => "each server: ".to_owned(),
            servers => format!("{}: ", servers.join(", ")),
        }
    }

    /// One line that is the same for all checks that were skipped for one cause.
    pub(super) fn skip_cause(&self) -> String {
        let subject = self.subject();
        if self.is_unreported {
            format!("{subject}it does not report these values. --json shows how to check each.")
        } else {
            format!("{subject}{}. {}", self.found, self.advice)
        }
    }
}

impl fmt::Display for CheckFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}\n  {}", self.subject(), self.found, self.advice)
    }
}

/// The findings of one check. The check has passed if there are none.
///
/// A check reads values through [`known`](Self::known) or [`read_all`](Self::read_all), which
/// record each unknown value. So a check cannot pass without its values.
pub(super) struct CheckOutcome {
    check: &'static str,
    /// How to make the check for a server that does not report the values.
    manual_advice: &'static str,
    pub(super) findings: Vec<CheckFinding>,
}

impl CheckOutcome {
    pub(super) const fn new(check: &'static str, manual_advice: &'static str) -> Self {
        Self {
            check,
            manual_advice,
            findings: Vec::new(),
        }
    }

    /// Adds a finding about the whole ensemble.
    pub(super) fn add(&mut self, severity: FindingSeverity, found: &str, advice: &str) {
        self.insert(None, severity, found, advice);
    }

    /// Adds a finding about a server. Servers with the same text share a finding.
    pub(super) fn add_at(
        &mut self,
        server: &ServerSurvey,
        severity: FindingSeverity,
        found: &str,
        advice: &str,
    ) {
        self.insert(Some(server.name()), severity, found, advice);
    }

    /// Returns the value, or records why the check is incomplete.
    pub(super) fn known<T>(&mut self, server: &ServerSurvey, value: SurveyResult<T>) -> Option<T> {
        value
            .inspect_err(|reason| self.skip(Some(server), reason))
            .ok()
    }

    /// Reads a value of each server, and returns the known ones.
    pub(super) fn read_all<'a, T>(
        &mut self,
        survey: &'a EnsembleSurvey,
        read: impl Fn(&'a ServerSurvey) -> SurveyResult<T>,
    ) -> Vec<(&'a ServerSurvey, T)> {
        let servers = survey.servers.iter();
        let values = servers.filter_map(|server| Some((server, self.known(server, read(server))?)));
        values.collect()
    }

    /// Returns whether the survey has the answers of all members. Otherwise a comparison of the
    /// members is incomplete, and this records why.
    pub(super) fn require_all_members(&mut self, survey: &EnsembleSurvey) -> bool {
        let mut is_complete = true;
        for server in &survey.servers {
            if let Err(reason) = &server.identity
                && server.mode() != Some(ServerMode::Standalone)
            {
                self.skip(Some(server), reason);
                is_complete = false;
            }
        }
        is_complete
    }

    /// Records why the check is incomplete, and how to complete it.
    pub(super) fn skip(&mut self, server: Option<&ServerSurvey>, reason: &UnknownReason) {
        let advice = match reason {
            UnknownReason::NotInWhitelist(word) => {
                &format!("Add {word} to 4lw.commands.whitelist.")
            }
            UnknownReason::NotReported(_) => self.manual_advice,
            UnknownReason::NoMembership => "Check that --server lists all servers.",
            UnknownReason::NoAddress => "List all servers in --server.",
            UnknownReason::NoSession(_) | UnknownReason::Refused(_) => {
                "Pass the options for TLS and the login with which other commands of zk work."
            }
            _ => "Run zk doctor again when the servers answer.",
        };
        let name = server.map(ServerSurvey::name);
        self.insert(name, FindingSeverity::Skipped, &reason.to_string(), advice);
    }

    fn insert(
        &mut self,
        server: Option<String>,
        severity: FindingSeverity,
        found: &str,
        advice: &str,
    ) {
        match self
            .findings
            .iter_mut()
            .find(|finding| finding.found == found)
        {
            Some(finding) => {
                let server = server.filter(|server| !finding.servers.contains(server));
                finding.servers.extend(server);
            }
            None => self.findings.push(CheckFinding {
                severity,
                check: self.check,
                is_about_all: false,
                is_unreported: advice == self.manual_advice,
                servers: server.into_iter().collect(),
                found: found.to_owned(),
                advice: advice.to_owned(),
            }),
        }
    }
}
