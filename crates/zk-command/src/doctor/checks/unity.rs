//! Are the servers one ensemble, with the same settings?

use zk_proto::quorum::{EnsembleServer, ServerAddress};
use zk_survey::{
    EnsembleSplit, EnsembleSurvey, ServerMode, ServerStatus, ServerSurvey, UnknownReason,
    describe_differences,
};

use crate::doctor::examination::{EnsembleExamination, is_reached};
use crate::doctor::finding::CheckOutcome;
use crate::doctor::finding::FindingSeverity::{Problem, Warning};

const SPLIT_ADVICE: &str = "Clients of these servers see different data. Stop the clients, and \
    take a backup of each side. Then compare --server, myid and the server.N lines of all servers.";

/// The settings of `conf` that all members should share, by the consequence of a difference.
const SHARED_SETTINGS: [(&str, &[&str]); 5] = [
    (
        "Observers cannot reach some followers.",
        &["observerMasterPort"],
    ),
    (
        "The servers disagree about when a member has failed.",
        &["tickTime", "initLimit", "syncLimit", "failover.timeoutMs"],
    ),
    (
        "A request can succeed at one server and fail at another.",
        &[
            "minSessionTimeout",
            "maxSessionTimeout",
            "maxClientCnxns",
            "jute.maxbuffer",
            "txnBytesMax",
            "extendedTypesEnabled",
            "enforceQuota",
            "keeper.featureFlags",
            "reconfigEnabled",
            "localSessionsEnabled",
            "localSessionsUpgradingEnabled",
            "readonlymode.enabled",
        ],
    ),
    (
        "The rights of a client depend on its server.",
        &[
            "enforce.auth.schemes",
            "DigestAuthenticationProvider.digestAlg",
            "hasSuperUser",
            "skipACL",
            "acceptsSasl",
            "sessionPasswords",
            "ssl.clientAuth",
        ],
    ),
    (
        "A protection covers only a part of the ensemble.",
        &["sslQuorum", "audit.enable"],
    ),
];

pub(super) fn check_leader(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let survey = &examination.survey;
    add_splits(survey, outcome, |split| {
        matches!(
            split,
            EnsembleSplit::Standalone(_)
                | EnsembleSplit::Leaders(_)
                | EnsembleSplit::Followers { .. }
        )
    });
    let advice = "A majority of the voters must run and reach each other. Their logs name the \
                  servers that they cannot reach.";
    if survey.writable_servers().next().is_none() {
        for server in survey.servers.iter().filter(|server| is_reached(server)) {
            outcome.add_at(server, Problem, "it accepts no writes", advice);
        }
        outcome.require_all_members(survey);
    } else if outcome.require_all_members(survey)
        && survey
            .writable_servers()
            .all(|server| server.mode().is_some_and(ServerMode::is_learner))
    {
        outcome.add(Problem, "none of the members leads", advice);
    }
}

pub(super) fn check_history(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let survey = &examination.survey;
    add_splits(survey, outcome, |split| {
        matches!(split, EnsembleSplit::Histories(_))
    });
    outcome.require_all_members(survey);
    if survey.servers.len() > 1 {
        outcome.read_all(survey, |server| server.setting::<String>("clusterId"));
    }
}

pub(super) fn check_membership(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let survey = &examination.survey;
    add_splits(survey, outcome, |split| {
        matches!(split, EnsembleSplit::Memberships(_))
    });
    outcome.require_all_members(survey);
    let Some(membership) = survey.membership() else {
        return;
    };
    let advice = "A line in zoo.cfg does not add a voter. Run zk member add, or remove the server.";
    for server in &survey.servers {
        if let Ok(ids) = server.setting::<String>("ignoredServers") {
            let found = format!("its zoo.cfg lists servers that are no members: {ids}");
            outcome.add_at(server, Warning, &found, advice);
        }
        if let Ok(count @ 1..) = server.metric::<u64>("synced_non_voting_followers") {
            let voters = membership.participants().count();
            let found = format!("only {voters} servers vote; followers without a vote: {count}");
            outcome.add(Warning, &found, advice);
        }
    }
    for &id in membership.servers().keys() {
        // A member often has a wildcard or a private address in its own line.
        let others = survey
            .writable_servers()
            .filter(|server| server.id() != Some(id));
        let addresses = others.filter_map(|server| {
            let line = server
                .identity
                .as_ref()
                .ok()?
                .membership
                .servers()
                .get(&id)?;
            Some((server, describe_addresses(line)))
        });
        if let Some(values) = describe_differences(addresses) {
            let found = format!("the address of server {id} differs: {values}");
            let advice = "Check that each of these addresses leads to the same server.";
            outcome.add(Warning, &found, advice);
        }
    }
}

fn describe_addresses(line: &EnsembleServer) -> String {
    let addresses = line.addresses().iter().map(ServerAddress::to_string);
    addresses.collect::<Vec<_>>().join("|")
}

pub(super) fn check_digests(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let survey = &examination.survey;
    add_splits(survey, outcome, |split| {
        matches!(split, EnsembleSplit::Digests { .. })
    });
    outcome.require_all_members(survey);
    if survey.servers.len() == 1 {
        return;
    }
    for server in &survey.servers {
        let mismatches = server.metric::<u64>("digest_mismatches_count");
        if matches!(mismatches, Ok(1..)) {
            let advice = "Follow \"A tree that differs\" in the guide \"Emergencies\".";
            outcome.add_at(
                server,
                Problem,
                "its tree has differed from the leader's",
                advice,
            );
        }
        match server.setting("digest.enabled") {
            Ok(false) => {
                let found = "digest.enabled=false: a tree that differs goes unnoticed";
                outcome.add_at(server, Warning, found, "Remove this setting.");
            }
            _ if has_common_digest(survey, server) => {}
            // Such a server compares its digest with the leader's after each transaction.
            Ok(true) => _ = outcome.known(server, mismatches),
            Err(reason) if server.status.as_ref().is_ok_and(ServerStatus::is_zk_server) => {
                outcome.skip(Some(server), &reason);
            }
            Err(_) => {
                let missing = UnknownReason::NotReported("a digest that another has".to_owned());
                outcome.skip(
                    Some(server),
                    server.digests.as_ref().err().unwrap_or(&missing),
                );
            }
        }
    }
}

/// Whether the answers to `hash` let the survey compare this server with another one.
fn has_common_digest(survey: &EnsembleSurvey, server: &ServerSurvey) -> bool {
    let mut others = survey
        .writable_servers()
        .filter(|other| other.target != server.target);
    server.accepts_writes()
        && others.any(|other| match (&server.digests, &other.digests) {
            (Ok(own), Ok(others)) => own.newest_common_zxid(others).is_some(),
            _ => false,
        })
}

pub(super) fn check_settings(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let survey = &examination.survey;
    outcome.require_all_members(survey);
    if survey.servers.len() == 1 {
        return;
    }
    let known = outcome.read_all(survey, |server| {
        server.settings.as_ref().map_err(Clone::clone)
    });
    let incomplete = UnknownReason::NotReported("all of its settings".to_owned());
    for (consequence, keys) in SHARED_SETTINGS {
        for key in keys {
            let mut values = Vec::new();
            for &(server, settings) in &known {
                match settings.text(key) {
                    Some(value) => values.push((server, value.to_owned())),
                    None => outcome.skip(Some(server), &incomplete),
                }
            }
            if let Some(values) = describe_differences(values) {
                let advice = format!("{consequence} Give all servers the same setting.");
                outcome.add(Warning, &format!("{key} differs: {values}"), &advice);
            }
        }
    }
}

pub(super) fn check_versions(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    outcome.require_all_members(&examination.survey);
    let versions = outcome.read_all(&examination.survey, |server| {
        let version = server.status.clone()?.version;
        version.ok_or_else(|| UnknownReason::NotReported("its version".to_owned()))
    });
    if let Some(values) = describe_differences(versions) {
        let advice = "Finish the upgrade, one server after the other.";
        outcome.add(Warning, &format!("the versions differ: {values}"), advice);
    }
}

fn add_splits(
    survey: &EnsembleSurvey,
    outcome: &mut CheckOutcome,
    is_selected: fn(&EnsembleSplit) -> bool,
) {
    for split in survey.find_splits().into_iter().filter(is_selected) {
        outcome.add(Problem, &format!("not one ensemble: {split}"), SPLIT_ADVICE);
    }
}
