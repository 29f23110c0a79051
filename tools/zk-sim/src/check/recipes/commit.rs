//! R14: all sites receive the same decision, and a commit needs the votes of all sites.

use std::collections::{BTreeMap, BTreeSet};

use zk_recipes::tasks::Decision;

use super::Verdict;
use crate::apps::workloads::commit::{ProposalReport, SITES};
use crate::check::CoveragePoint;

#[derive(Debug, Clone, Default)]
pub(super) struct CommitChecker {
    proposals: BTreeMap<String, ProposalState>,
}

#[derive(Debug, Clone, Default)]
struct ProposalState {
    accepting_sites: BTreeSet<&'static str>,
    decision: Option<Decision>,
    informed_sites: BTreeSet<&'static str>,
}

impl CommitChecker {
    pub(super) fn on_report(&mut self, change: &str, report: ProposalReport) -> Verdict {
        let state = self.proposals.entry(change.to_owned()).or_default();
        let decision = match report {
            ProposalReport::Accepted(site) => {
                state.accepting_sites.insert(site);
                return Ok(None);
            }
            ProposalReport::Applied(site, decision) => {
                state.informed_sites.insert(site);
                decision
            }
            ProposalReport::Decided(decision) => decision,
        };
        if *state.decision.get_or_insert(decision) != decision {
            return Err(format!("{change} was both committed and aborted"));
        }
        match decision {
            Decision::Commit if state.accepting_sites.len() < SITES.len() => Err(format!(
                "{change} was committed, but only {:?} voted for it",
                state.accepting_sites
            )),
            Decision::Commit => Ok(Some(CoveragePoint::RecipeChangeCommitted)),
            Decision::Abort => Ok(Some(CoveragePoint::RecipeChangeAborted)),
        }
    }

    pub(super) fn check_final_state(&self) -> Result<(), String> {
        match self
            .proposals
            .iter()
            .find(|(_, state)| state.informed_sites.len() < SITES.len())
        {
            Some((change, state)) => Err(format!("a site has no decision on {change}: {state:?}")),
            None => Ok(()),
        }
    }
}
