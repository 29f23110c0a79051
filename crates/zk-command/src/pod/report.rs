//! The health check between pods. This module does no I/O.
//!
//! ```text
//! request   ID ADDRESS,ADDRESS      the id and the addresses of the caller
//! report    id ID                   the id of the pod that answers
//!           unresolved              only if the caller's name has other addresses there
//!           serving | empty         only if the pod is in one of these states
//! ```
//!
//! Anybody can request a report without a login. So a report cannot contain members, hosts or
//! addresses.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use super::names::PodId;

pub(super) const REPORT_PORT: u16 = 2889;
/// The longest request or report.
pub(super) const MESSAGE_BYTES_MAX: u64 = 200;

/// The report of each pod, or `None` if the pod has not answered.
pub(super) type PodReports = BTreeMap<PodId, Option<PodReport>>;

#[derive(Debug, PartialEq)]
pub(super) struct ReportRequest {
    pub(super) caller: PodId,
    pub(super) addresses: Vec<IpAddr>,
}

impl ReportRequest {
    /// Skips addresses that are not valid.
    pub(super) fn parse(line: &str) -> Option<Self> {
        let mut words = line.split([' ', ',', '\n']);
        Some(Self {
            caller: PodId::new(words.next()?.parse().ok()?)?,
            addresses: words.filter_map(|word| word.parse().ok()).collect(),
        })
    }

    /// Whether DNS has `found` addresses for the caller's host name, and all of them are the
    /// caller's. An outdated record still has the address of an earlier pod.
    pub(super) fn matches(&self, found: &[IpAddr]) -> bool {
        !found.is_empty() && found.iter().all(|address| self.addresses.contains(address))
    }
}

impl fmt::Display for ReportRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let addresses: Vec<_> = self.addresses.iter().map(IpAddr::to_string).collect();
        writeln!(f, "{} {}", self.caller, addresses.join(","))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PodState {
    /// The server serves clients.
    Serving,
    /// The volumes contain no data.
    Empty,
    /// The pod may have data, and does not serve.
    Stopped,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PodReport {
    pub(super) id: PodId,
    pub(super) finds_caller: bool,
    pub(super) state: PodState,
}

impl PodReport {
    /// Returns `None` if another pod than `id` has answered. An old address can lead there.
    pub(super) fn parse(text: &str, id: PodId) -> Option<Self> {
        let has_line = |expected: &str| text.lines().any(|line| line == expected);
        let state = if has_line("serving") {
            PodState::Serving
        } else if has_line("empty") {
            PodState::Empty
        } else {
            PodState::Stopped
        };
        has_line(&format!("id {id}")).then(|| Self {
            id,
            finds_caller: !has_line("unresolved"),
            state,
        })
    }
}

impl fmt::Display for PodReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "id {}", self.id)?;
        if !self.finds_caller {
            writeln!(f, "unresolved")?;
        }
        match self.state {
            PodState::Serving => writeln!(f, "serving"),
            PodState::Empty => writeln!(f, "empty"),
            PodState::Stopped => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_shows_no_members_or_addresses() {
        for (state, finds_caller, text) in [
            (PodState::Serving, true, "id 1\nserving\n"),
            (PodState::Serving, false, "id 1\nunresolved\nserving\n"),
            (PodState::Empty, true, "id 1\nempty\n"),
            (PodState::Stopped, true, "id 1\n"),
        ] {
            let report = PodReport {
                id: PodId::FIRST,
                finds_caller,
                state,
            };
            assert_eq!(report.to_string(), text);
            assert_eq!(PodReport::parse(text, PodId::FIRST), Some(report));
        }
    }

    #[test]
    fn the_report_of_another_pod_does_not_count() {
        for text in ["", "empty\n", "id 2\nempty\n", "id 11\nempty\n"] {
            assert_eq!(PodReport::parse(text, PodId::FIRST), None, "{text}");
        }
    }

    #[test]
    fn a_name_must_lead_only_to_the_addresses_of_the_caller() {
        for (line, found, is_match) in [
            ("2 fd00::2,10.0.0.2\n", &["10.0.0.2"][..], true),
            ("2 10.0.0.2\n", &["10.0.0.2", "10.0.0.3"], false),
            ("2 10.0.0.22\n", &["10.0.0.2"], false),
            ("2 10.0.0.2\n", &[], false),
            ("2 *\n", &["10.0.0.2"], false),
            ("2\n", &["10.0.0.2"], false),
        ] {
            let request = ReportRequest::parse(line).unwrap();
            let found: Vec<_> = found.iter().map(|text| text.parse().unwrap()).collect();
            assert_eq!(request.matches(&found), is_match, "{line}");
            assert_eq!(ReportRequest::parse(&request.to_string()), Some(request));
        }
        for line in ["", "0", "-1", "201", "zk-1 10.0.0.2"] {
            assert_eq!(ReportRequest::parse(line), None, "{line}");
        }
    }
}
