//! What stops service?

use std::collections::BTreeSet;

use indicatif::HumanBytes;
use zk_server_core::Limits;
use zk_server_core::quorum::Membership;
use zk_survey::{
    EnsembleSurvey, ReportedValues, ServerMode, ServerStatus, ServerSurvey, UnknownReason,
};

use super::require_tree;
use crate::doctor::examination::{EnsembleExamination, TreeSearch, is_reached};
use crate::doctor::finding::CheckOutcome;
use crate::doctor::finding::FindingSeverity::{Problem, Skipped, Warning};

/// The same thresholds as in the alert rules.
const SYNC_MS_MAX: f64 = 50.0;
const CERTIFICATE_DAYS_MIN: i64 = 14;
const OPEN_FILES_SHARE_MAX: f64 = 0.7;
const MEMORY_PERCENT_MAX: u64 = 80;
const TREE_PERCENT_MAX: u64 = 70;
/// Writes fail from 90 %, so a full tree stays just below that.
const FULL_TREE_PERCENT: u64 = 88;
/// Synchronized clocks differ by much less.
const CLOCK_OFFSET_MS_MAX: u64 = 2_000;
/// Apache's server does not report whether it purges, so only the size of its files shows that.
const UNPURGED_BYTES: u64 = 10 << 30;
/// Nine tenths of the transactions that fit into one epoch.
const ZXID_COUNTER_MAX: u32 = u32::MAX / 10 * 9;
/// The least times for `syncLimit` and `initLimit`. A busy disk or machine pauses for a second.
const SYNC_LIMIT_MS_MIN: u64 = 2_000;
const INIT_LIMIT_MS_MIN: u64 = 10_000;
/// A cautious rate at which a member receives or loads its data: 100 MB in a second.
const JOIN_BYTES_PER_MS: u64 = 100_000;
const SEARCH_BACKUP_ADVICE: &str =
    "zk files snapshot-top searches a backup without load on the servers.";

pub(super) fn check_members(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let read_log = "Read the end of its log. It names the servers that it cannot reach.";
    for server in &examination.survey.servers {
        let reason = match (&server.status, &server.identity) {
            (Ok(status), _) if status.mode == ServerMode::ReadOnly => {
                outcome.add_at(
                    server,
                    Problem,
                    "it has no leader, and is read-only",
                    read_log,
                );
                continue;
            }
            (Ok(status), Err(reason)) if status.mode != ServerMode::Standalone => {
                outcome.skip(Some(server), reason);
                continue;
            }
            (Ok(_), _) => continue,
            (Err(reason), _) => reason,
        };
        let advice = match reason {
            UnknownReason::NoAddress => {
                outcome.skip(Some(server), reason);
                continue;
            }
            UnknownReason::NotServing => read_log,
            UnknownReason::Timeout(_) => "The server hangs, or a firewall drops packets.",
            UnknownReason::TlsFailed(_) => "Check the port, --tls-ca and --tls-cert.",
            _ => {
                "Read the end of its log. If it has another address from this machine, list all \
                 servers in --server."
            }
        };
        let state = if is_reached(server) {
            "it does not serve"
        } else {
            "zk cannot query it"
        };
        outcome.add_at(server, Problem, &format!("{state}: {reason}"), advice);
    }
}

pub(super) fn check_voters(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let survey = &examination.survey;
    if !require_one_ensemble(survey, outcome) {
        return;
    }
    let add_voters = "Use three or five voters. zk member adds and removes them.";
    let Some(config) = survey.membership() else {
        if outcome.require_all_members(survey) {
            outcome.add(
                Warning,
                "a server that runs alone survives no failure",
                add_voters,
            );
        }
        return;
    };
    let membership = Membership::from_config(config);
    let has_spare = |ids: &BTreeSet<_>| {
        ids.iter()
            .all(|&failed| membership.is_quorum_by(|id| id != failed && ids.contains(&id)))
    };
    let count = membership.voters().len();
    if !has_spare(membership.voters()) {
        let found = "the failure of one voter can stop the ensemble";
        return outcome.add(Warning, found, add_voters);
    }
    let lines = config
        .participants()
        .filter_map(|(_, line)| line.addresses().first());
    if lines
        .map(|address| &address.host)
        .collect::<BTreeSet<_>>()
        .len()
        < count
    {
        let advice = "One failure can stop them together. Give each voter its own machine.";
        outcome.add(Warning, "several voters have the same host", advice);
    }
    if count.is_multiple_of(2) && config.hierarchy().is_none() {
        let found = format!("{count} voters survive no more failures than {}", count - 1);
        outcome.add(Warning, &found, add_voters);
    }
    let voting = survey
        .servers_in(ServerMode::Leader)
        .chain(survey.servers_in(ServerMode::Follower));
    let voting: BTreeSet<_> = voting.filter_map(ServerSurvey::id).collect();
    let voting = &voting & membership.voters();
    if membership.is_quorum(&voting) && has_spare(&voting) {
        return;
    }
    let is_unidentified = |server: &ServerSurvey| {
        server.target.is_ambiguous || (server.accepts_writes() && server.id().is_none())
    };
    let is_unknown = survey.servers.iter().any(is_unidentified);
    if !is_unknown || outcome.require_all_members(survey) {
        let needed = voting
            .iter()
            .filter(|&&failed| !membership.is_quorum_by(|id| id != failed && voting.contains(&id)));
        let needed: Vec<_> = needed.map(ToString::to_string).collect();
        let found = format!(
            "no voter is spare: only {} of {count} serve, as far as zk reaches them; the others \
             cannot go on without server {}",
            voting.len(),
            needed.join(" or ")
        );
        let advice = "Bring the other voters back. Until then, restart no server.";
        outcome.add(Problem, &found, advice);
    }
}

/// A member lags if it lacks a transaction that another member had a second before.
pub(super) fn check_lag(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let survey = &examination.survey;
    if !require_one_ensemble(survey, outcome) {
        return;
    }
    outcome.require_all_members(survey);
    let newest = examination.earlier_survey.newest_zxid();
    for server in survey.writable_servers() {
        if let Some(zxid) = server.zxid().filter(|&zxid| zxid < newest) {
            let found = format!("it lags: it is at zxid {zxid}, and another had {newest} before");
            let advice = "Its clients read old data. Check its disk, its CPU time and its \
                          network to the leader.";
            outcome.add_at(server, Problem, &found, advice);
        }
    }
}

/// The ids and zxids of different ensembles are unrelated.
fn require_one_ensemble(survey: &EnsembleSurvey, outcome: &mut CheckOutcome) -> bool {
    let is_one = survey.find_splits().is_empty();
    if !is_one {
        let advice = "Run zk doctor again when they are one.";
        outcome.add(Skipped, "the servers are not one ensemble", advice);
    }
    is_one
}

pub(super) fn check_zxid(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let survey = &examination.survey;
    if survey.writable_servers().next().is_none() {
        outcome.read_all(survey, |server| server.status.clone());
    }
    let newest = survey.newest_zxid();
    if newest.counter() > ZXID_COUNTER_MAX {
        let percent = u64::from(newest.counter()) * 100 / u64::from(u32::MAX);
        let found = format!("the zxid counter of this epoch is {percent} % used: {newest}");
        let advice = "At its end, an ensemble elects a leader, and all clients reconnect. Restart \
                      the leader at a convenient time before that.";
        outcome.add(Warning, &found, advice);
    }
}

pub(super) fn check_timeouts(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let servers = examination.survey.servers.iter();
    for server in servers.filter(|server| server.mode() != Some(ServerMode::Standalone)) {
        let read_ms = |key| {
            let tick_ms: u64 = server.setting("tickTime")?;
            Ok(tick_ms.saturating_mul(server.setting(key)?))
        };
        if let Some(ms @ ..SYNC_LIMIT_MS_MIN) = outcome.known(server, read_ms("syncLimit")) {
            let found = format!("syncLimit is only {ms} ms: a short pause disconnects a follower");
            outcome.add_at(server, Warning, &found, "Raise it to 10 seconds.");
        }
        let init_ms = outcome.known(server, read_ms("initLimit"));
        let data_bytes = outcome.known(server, server.metric::<u64>("approximate_data_size"));
        let needed_ms = INIT_LIMIT_MS_MIN.max(data_bytes.unwrap_or(0) / JOIN_BYTES_PER_MS);
        if let Some(ms) = init_ms.filter(|&ms| ms < needed_ms) {
            let found = format!("initLimit is only {ms} ms: a member may lack the time to join");
            let advice = format!("Raise it to at least {} seconds.", needed_ms.div_ceil(1000));
            outcome.add_at(server, Warning, &found, &advice);
        }
    }
}

pub(super) fn check_syncs(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let read = |server: &ServerSurvey| server.metric::<f64>("avg_fsynctime");
    for (server, ms) in outcome.read_all(&examination.survey, read) {
        if ms > SYNC_MS_MAX {
            let found = format!("its syncs are slow: {ms:.0} ms on average");
            let advice = "Each write waits for the disks of a majority. Move dataLogDir to a \
                          faster disk, or to one that no other process uses.";
            outcome.add_at(server, Warning, &found, advice);
        }
    }
}

pub(super) fn check_purging(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let advice = "A full disk stops the server. Set autopurge.purgeInterval=1, or run zk files \
                  purge regularly.";
    for server in &examination.survey.servers {
        let is_enabled = outcome.known(server, server.metric::<u8>("autopurge_enabled"));
        let found = match (is_enabled, server.setting::<u64>("dataLogSize")) {
            (Some(0), _) => "it does not purge old snapshots and logs".to_owned(),
            (None, Ok(bytes @ UNPURGED_BYTES..)) => {
                format!("it may not purge: it has {} of logs", HumanBytes(bytes))
            }
            _ => continue,
        };
        outcome.add_at(server, Warning, &found, advice);
    }
}

pub(super) fn check_open_files(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let counts = outcome.read_all(&examination.survey, |server| {
        let open: f64 = server.metric("open_file_descriptor_count")?;
        Ok([open, server.metric("max_file_descriptor_count")?])
    });
    for (server, [open, limit]) in counts {
        if open > limit * OPEN_FILES_SHARE_MAX {
            let found = format!("it uses {open} of {limit} files and sockets");
            let advice = "At the limit, it accepts no connections. Raise the limit (LimitNOFILE).";
            outcome.add_at(server, Warning, &found, advice);
        }
    }
}

pub(super) fn check_memory(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let sizes = outcome.read_all(&examination.survey, |server| {
        let limit: u64 = server.setting("memoryBytesMax")?;
        Ok([server.metric("process_resident_memory_bytes")?, limit])
    });
    for (server, [used, limit]) in sizes {
        if used.saturating_mul(100) > limit.saturating_mul(MEMORY_PERCENT_MAX) {
            let found = format!(
                "it uses {} of {} of memory",
                HumanBytes(used),
                HumanBytes(limit)
            );
            let remedy = prepend_restart(server, "Give it more memory.");
            let advice = format!("At the limit, the system kills it. {remedy}");
            outcome.add_at(server, Warning, &found, &advice);
        }
    }
}

pub(super) fn check_tree_size(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let sizes = outcome.read_all(&examination.survey, |server| {
        let used: u64 = server.metric("tree_bytes")?;
        let limit: u64 = server.metric("tree_limit_bytes")?;
        Ok([used, limit])
    });
    let leader = sizes
        .iter()
        .find(|(server, _)| server.mode() == Some(ServerMode::Leader));
    let applied_limit = leader.map(|&(_, [_, limit])| limit);
    for &(server, [used, limit]) in &sizes {
        let percent = used.saturating_mul(100) / limit.max(1);
        let severity = if percent < FULL_TREE_PERCENT {
            Warning
        } else {
            Problem
        };
        let found = format!(
            "its tree has {percent} % of limits.treeBytes, {}",
            HumanBytes(limit)
        );
        // Machines of one type differ by a few megabytes, and data fills only 90 % of the limit.
        if let Some(applied) = applied_limit.filter(|applied| limit < applied / 10 * 9) {
            let found = format!("{found}, but the leader allows {}", HumanBytes(applied));
            let remedy = prepend_restart(server, "Give it as much memory as the others.");
            let advice = format!(
                "This member is too small: it can run out of memory, and it lowers the limit \
                 while it leads or the quorum needs it. {remedy}"
            );
            outcome.add_at(server, severity, &found, &advice);
        } else if percent >= TREE_PERCENT_MAX {
            let consequence = if percent < FULL_TREE_PERCENT {
                "When it reaches 90 %, writes that add data will fail."
            } else {
                "The tree is full: data may use only 90 %, so writes that add more fail."
            };
            let advice = format!(
                "{consequence} {} The limit comes from {}. The largest subtrees: {}. To look \
                 below them, use zk getAllChildrenNumber PATH or zk files snapshot-top FILE PATH.",
                prepend_restart(server, "Delete znodes, or add memory."),
                name_limiting_members(&sizes, applied_limit.unwrap_or(limit)),
                describe_subtrees(server)
            );
            outcome.add_at(server, severity, &found, &advice);
        }
    }
}

/// Advises a restart before `remedy`, if the fragmentation is large enough to lower the limit of
/// the tree. A restart may not be enough, because the tree itself can be too large.
fn prepend_restart(server: &ServerSurvey, remedy: &str) -> String {
    let fragmentation = server.metric::<u64>("memory_fragmentation_bytes");
    match (fragmentation, server.metric::<u64>("tree_limit_bytes")) {
        (Ok(bytes), Ok(tree_limit)) if bytes > tree_limit / 4 => format!(
            "Fragmentation takes {}, and a rolling restart frees that memory. If that is not \
             enough: {remedy}",
            HumanBytes(bytes)
        ),
        _ => remedy.to_owned(),
    }
}

/// The leader reports the limit that it applies. That is its own, unless a follower has this limit.
fn name_limiting_members(sizes: &[(&ServerSurvey, [u64; 2])], applied_limit: u64) -> String {
    let with_limit = sizes
        .iter()
        .filter(|(_, [_, limit])| *limit == applied_limit);
    let (followers, others): (Vec<_>, Vec<_>) = with_limit
        .map(|&(server, _)| server)
        .partition(|server| server.mode() == Some(ServerMode::Follower));
    let members = if followers.is_empty() {
        others
    } else {
        followers
    };
    let names: Vec<_> = members.iter().map(|server| server.name()).collect();
    names.join(" and ")
}

fn describe_subtrees(server: &ServerSurvey) -> String {
    let metrics = server.metrics.iter().flat_map(ReportedValues::iter);
    let sizes = metrics.filter_map(|(metric, bytes)| {
        Some((
            bytes.parse().ok()?,
            metric.strip_suffix("_tree_bytes_per_namespace")?,
        ))
    });
    let largest_first = sizes.collect::<BTreeSet<_>>().into_iter().rev();
    let texts: Vec<_> = largest_first
        .map(|(bytes, name)| format!("/{name} ({})", HumanBytes(bytes)))
        .collect();
    texts.join(", ")
}

pub(super) fn check_clocks(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let offsets = outcome.read_all(&examination.survey, |server| {
        server.status.as_ref().map_err(Clone::clone)?;
        let offset_ms = examination.clock_offsets_ms.get(&server.name()).cloned();
        offset_ms.expect("the examination has an entry for each server")
    });
    for (server, offset_ms) in offsets {
        if offset_ms.unsigned_abs() > CLOCK_OFFSET_MS_MAX {
            let found = format!(
                "its clock differs from this machine's by {} s",
                offset_ms / 1000
            );
            let advice = "Certificates and restores rely on the time. Synchronize the clocks.";
            outcome.add_at(server, Warning, &found, advice);
        }
    }
}

pub(super) fn check_certificates(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let advice = "Replace the file. zk-server check prints the dates of all stores.";
    for server in &examination.survey.servers {
        let is_zk_server = server.status.as_ref().is_ok_and(ServerStatus::is_zk_server);
        let reported_s = match server.metric::<i64>("tls_certificate_expiry_seconds") {
            // It has no TLS.
            Err(UnknownReason::NotReported(_)) if is_zk_server => None,
            reported_s => outcome.known(server, reported_s),
        };
        if server.metric("tls_reload_failed") == Ok(1) {
            outcome.add_at(server, Warning, "it cannot read its new TLS stores", advice);
        }
        let shown_s = examination.certificate_ends_s.get(&server.name()).copied();
        let end_s = reported_s.into_iter().chain(shown_s).min();
        if let Some(when) = end_s.and_then(|end_s| describe_expiry(end_s, examination.now_s)) {
            let found = format!("a certificate or revocation list {when}");
            outcome.add_at(server, Problem, &found, advice);
        }
    }
    if let Some((subject, end_s)) = &examination.own_certificate_end_s
        && let Some(when) = describe_expiry(*end_s, examination.now_s)
    {
        let found = format!("the certificate with which zk connects, {subject}, {when}");
        let advice = "The servers reject an expired certificate. Renew the file in --tls-cert, \
                      ZK_TLS_CERT or the client's key store, on each machine that uses it.";
        outcome.add(Problem, &found, advice);
    }
}

/// Returns `None` if enough time is left.
fn describe_expiry(end_s: i64, now_s: i64) -> Option<String> {
    match end_s.saturating_sub(now_s).div_euclid(86_400) {
        ..0 => Some("has expired".to_owned()),
        0 => Some("expires within a day".to_owned()),
        days @ ..CERTIFICATE_DAYS_MIN => Some(format!("expires within {} days", days + 1)),
        _ => None,
    }
}

pub(super) fn check_znode_size(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let Some(tree) = require_search(examination, outcome) else {
        return;
    };
    if !tree.huge_directories.0.is_empty() {
        outcome.add(
            Skipped,
            "the children of huge directories",
            SEARCH_BACKUP_ADVICE,
        );
    }
    // Java's client has the default limit too, so it applies if the servers report none.
    let servers = examination.survey.servers.iter();
    let limits = servers.filter_map(|server| server.setting::<usize>("jute.maxbuffer").ok());
    let limit = limits.min().unwrap_or(Limits::JUTE_MAX_BUFFER_BYTES).max(1);
    for (path, bytes) in &tree.largest_nodes.0 {
        let percent = u64::from(bytes.unsigned_abs()) * 100 / limit as u64;
        if percent >= 90 {
            let found = format!("{path} has {bytes} bytes, {percent} % of jute.maxbuffer");
            let advice = "A server closes the connection of a client that writes more. Split the \
                          data, or store it elsewhere.";
            outcome.add(Warning, &found, advice);
        }
    }
}

pub(super) fn check_directories(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let Some(tree) = require_search(examination, outcome) else {
        return;
    };
    for (path, count) in &tree.huge_directories.0 {
        let found = format!("{path} is a huge directory, with {count} children");
        let advice = "Java's client cannot read a list of more than 1 MiB. Delete old children, or \
                      spread them over subdirectories.";
        outcome.add(Warning, &found, advice);
    }
}

/// Returns the result of the walk, and records the parts of the tree that it lacks.
fn require_search<'a>(
    examination: &'a EnsembleExamination,
    outcome: &mut CheckOutcome,
) -> Option<&'a TreeSearch> {
    let tree = require_tree(examination, outcome)?;
    if tree.is_cut {
        let found = "the tree is too large, or the server too slow, for a complete search";
        outcome.add(Skipped, found, SEARCH_BACKUP_ADVICE);
    }
    if tree.hidden_count > 0 {
        let found = format!("subtrees that you may not read: {}", tree.hidden_count);
        outcome.add(Skipped, &found, "Authenticate as the super user.");
    }
    Some(tree)
}

pub(super) fn check_metrics(examination: &EnsembleExamination, outcome: &mut CheckOutcome) {
    let read = |server: &ServerSurvey| server.setting::<bool>("exportsMetrics");
    for (server, is_enabled) in outcome.read_all(&examination.survey, read) {
        if !is_enabled {
            let found = "it exports no metrics for Prometheus, so no alert rule can fire";
            let advice = "Set metricsProvider.className, and load the alert rules.";
            outcome.add_at(server, Warning, found, advice);
        }
    }
}
