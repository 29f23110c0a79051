//! The checks. Each is a function of the examination, without I/O.
//!
//! `docs/operators/doctor.md` lists them.

mod access;
mod counters;
mod data;
mod links;
mod service;
#[cfg(test)]
mod tests;
mod unity;

use super::examination::{EnsembleExamination, TreeSearch, is_reached};
use super::finding::{CheckFinding, CheckOutcome};

type CheckFunction = fn(&EnsembleExamination, &mut CheckOutcome);

pub(super) struct DoctorCheck {
    /// A fixed name, for scripts.
    pub(super) name: &'static str,
    run: CheckFunction,
    /// How to make the check for a server that does not report the values, such as Apache's.
    manual_advice: &'static str,
}

const fn check(name: &'static str, run: CheckFunction, manual_advice: &'static str) -> DoctorCheck {
    DoctorCheck {
        name,
        run,
        manual_advice,
    }
}

const READ_SETTINGS: &str = "Read zoo.cfg and the flags of the server's process.";
const READ_LOG: &str = "Read the server's log.";
const CHECK_MACHINE: &str = "Check this on the server's machine.";

/// All checks. Findings of the same severity have this order.
pub(super) const CHECKS: &[DoctorCheck] = &[
    // Are the servers one ensemble?
    check("leader", unity::check_leader, READ_LOG),
    check(
        "history",
        unity::check_history,
        "Only zk-server has a cluster id. Rely on the digests.",
    ),
    check("membership", unity::check_membership, READ_SETTINGS),
    check(
        "digests",
        unity::check_digests,
        "Allow hash, and try again after 128 more writes.",
    ),
    check("settings", unity::check_settings, READ_SETTINGS),
    check("versions", unity::check_versions, READ_LOG),
    // What loses data?
    check("durability", data::check_durability, READ_SETTINGS),
    check("disk_space", data::check_disk_space, CHECK_MACHINE),
    check("disk_size", data::check_disk_size, CHECK_MACHINE),
    check("file_system", data::check_file_system, CHECK_MACHINE),
    check("quarantine", data::check_quarantine, READ_LOG),
    check(
        "backup",
        data::check_backup,
        "Check the age of the newest backup file.",
    ),
    // What stops service?
    check("member", service::check_members, READ_LOG),
    check("voters", service::check_voters, READ_SETTINGS),
    check("links", links::check_links, CHECK_MACHINE),
    check("refusals", counters::check_refusals, READ_LOG),
    check("repetitions", counters::check_repetitions, READ_LOG),
    check("lag", service::check_lag, READ_LOG),
    check("zxid", service::check_zxid, READ_LOG),
    check("timeouts", service::check_timeouts, READ_SETTINGS),
    check("syncs", service::check_syncs, READ_LOG),
    check("purging", service::check_purging, READ_SETTINGS),
    check("open_files", service::check_open_files, CHECK_MACHINE),
    check("memory", service::check_memory, CHECK_MACHINE),
    check("tree_size", service::check_tree_size, CHECK_MACHINE),
    check("clocks", service::check_clocks, CHECK_MACHINE),
    check(
        "certificates",
        service::check_certificates,
        "Check the dates in the key stores.",
    ),
    check("znode_size", service::check_znode_size, READ_SETTINGS),
    check("directories", service::check_directories, READ_SETTINGS),
    check("metrics", service::check_metrics, READ_SETTINGS),
    // What allows unauthenticated access?
    check("ignored_keys", access::check_ignored_keys, READ_SETTINGS),
    check("acls", access::check_acls, READ_SETTINGS),
    check("reconfig", access::check_reconfig, READ_SETTINGS),
    check("root_acl", access::check_root_acl, READ_SETTINGS),
    check("sessions", access::check_sessions, READ_SETTINGS),
    check("super_user", access::check_super_user, READ_SETTINGS),
    check("quorum_ports", access::check_quorum_ports, READ_SETTINGS),
    check("encryption", access::check_encryption, READ_SETTINGS),
    check("whitelist", access::check_whitelist, READ_SETTINGS),
];

/// A problem in one of these checks means that a member does not serve.
pub(super) const OUTAGE_CHECKS: [&str; 2] = ["leader", "member"];
/// The warnings of these checks neither cause nor explain an outage.
pub(super) const POSTPONABLE_CHECKS: [&str; 9] = [
    "metrics",
    "ignored_keys",
    "reconfig",
    "root_acl",
    "sessions",
    "super_user",
    "quorum_ports",
    "encryption",
    "whitelist",
];

/// Returns the findings of all checks, the worst first.
pub(super) fn run_checks(examination: &EnsembleExamination) -> Vec<CheckFinding> {
    let survey = &examination.survey;
    let may_lack_members = survey
        .membership()
        .is_none_or(|membership| survey.servers.len() < membership.servers().len());
    let mut findings = Vec::new();
    for check in CHECKS {
        let mut outcome = CheckOutcome::new(check.name, check.manual_advice);
        if may_lack_members {
            outcome.require_all_members(survey);
        }
        (check.run)(examination, &mut outcome);
        findings.extend(outcome.findings);
    }
    for finding in &mut findings {
        finding.is_about_all = finding.servers.len() == survey.servers.len().max(2);
    }
    findings.sort_by_key(|finding| finding.severity);
    findings
}

/// Returns the result of the walk, or records why there is none.
fn require_tree<'a>(
    examination: &'a EnsembleExamination,
    outcome: &mut CheckOutcome,
) -> Option<&'a TreeSearch> {
    let tree = examination.tree.as_ref();
    if !examination.survey.servers.iter().any(is_reached) {
        outcome.require_all_members(&examination.survey);
        return None;
    }
    tree.inspect_err(|reason| outcome.skip(None, reason)).ok()
}
