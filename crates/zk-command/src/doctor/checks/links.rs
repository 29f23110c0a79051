//! Could the other voters elect a leader after the next failure?

use std::collections::BTreeSet;

use zk_proto::ServerId;
use zk_server_core::quorum::Membership;
use zk_survey::{ServerStatus, ServerSurvey};

use crate::doctor::examination::EnsembleExamination;
use crate::doctor::finding::CheckOutcome;
use crate::doctor::finding::FindingSeverity::{Problem, Warning};

const ADVICE: &str = "Each voter can become the leader. Open both ports between all members.";

pub(super) fn check_links(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let survey = &examination.survey;
    outcome.require_all_members(survey);
    let Some(membership) = survey
        .membership()
        .filter(|config| config.servers().len() > 1)
        .map(Membership::from_config)
    else {
        return;
    };
    let blocked = find_blocked_links(examination, outcome);
    let serving: BTreeSet<_> = survey
        .writable_servers()
        .filter_map(ServerSurvey::id)
        .collect();
    let is_linked =
        |first, second| !blocked.contains(&(first, second)) && !blocked.contains(&(second, first));
    for &failed in membership.voters() {
        let remains = |id| id != failed && serving.contains(&id);
        let can_lead = |&leader: &ServerId| {
            remains(leader) && membership.is_quorum_by(|id| remains(id) && is_linked(leader, id))
        };
        // The check `voters` reports a lack of votes.
        if membership.is_quorum_by(remains) && !membership.voters().iter().any(can_lead) {
            let found = format!("without server {failed}, blocked links can prevent an election");
            outcome.add(Problem, &found, ADVICE);
        }
    }
}

/// Returns the pairs of a server and a serving voter that it cannot reach.
fn find_blocked_links(
    examination: &EnsembleExamination,
    outcome: &mut CheckOutcome,
) -> BTreeSet<(ServerId, ServerId)> {
    let survey = &examination.survey;
    let reports = outcome.read_all(survey, |server| {
        let report = examination.links.get(&server.name()).cloned();
        report.expect("the examination has an entry for each server")
    });
    // Apache's server opens its quorum port only while it leads.
    let targets = survey
        .writable_servers()
        .filter(|server| server.status.as_ref().is_ok_and(ServerStatus::is_zk_server));
    let mut blocked = BTreeSet::new();
    for target in targets.filter_map(ServerSurvey::id) {
        for (server, report) in &reports {
            for port in ["election", "quorum"] {
                let result = report.text(&format!("{target}.{port}"));
                if let Some(error) = result.filter(|&result| result != "open") {
                    let found =
                        format!("it cannot reach the {port} port of server {target}: {error}");
                    outcome.add_at(server, Warning, &found, ADVICE);
                    blocked.extend(server.id().map(|id| (id, target)));
                }
            }
        }
    }
    blocked
}
