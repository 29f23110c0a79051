//! Derives findings from a survey. This module does no I/O.

use std::collections::BTreeMap;

use serde::Serialize;
use zk_proto::Zxid;

use super::survey::{EnsembleSurvey, SEARCHED_NODES_MAX, ServerSurvey};
use crate::args::parse_hex;
use crate::ensemble::parse_lines;
use FindingSeverity::{Problem, Skipped, Warning};

/// The same thresholds as in the alert rules.
const SYNC_MS_MAX: f64 = 50.0;
const CERTIFICATE_DAYS_MIN: i64 = 14;
/// Apache's server does not report whether it purges, so only the size of its files shows that.
const UNPURGED_BYTES: u64 = 10 << 30;
/// Nine tenths of the transactions that fit into one epoch.
const ZXID_COUNTER_MAX: u32 = u32::MAX / 10 * 9;
/// The settings that all members should share, with their names in `conf` and `mntr`.
const SHARED_SETTINGS: [&str; 8] = [
    "tickTime",
    "initLimit",
    "syncLimit",
    "minSessionTimeout",
    "maxSessionTimeout",
    "maxClientCnxns",
    "zk_autopurge_enabled",
    "zk_quorum_authentication_required",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum FindingSeverity {
    /// Clients or data are affected now, or will be soon.
    Problem,
    Warning,
    /// A check could not run.
    Skipped,
}

#[derive(Debug, Serialize)]
pub(super) struct CheckFinding {
    pub(super) severity: FindingSeverity,
    /// A fixed name, for scripts.
    check: &'static str,
    pub(super) found: String,
    pub(super) advice: &'static str,
}

#[derive(Default)]
struct FindingList(Vec<CheckFinding>);

impl FindingList {
    fn add(
        &mut self,
        severity: FindingSeverity,
        check: &'static str,
        found: String,
        advice: &'static str,
    ) {
        self.0.push(CheckFinding {
            severity,
            check,
            found,
            advice,
        });
    }
}

/// Returns the findings, the worst first.
pub(super) fn run_checks(survey: &EnsembleSurvey) -> Vec<CheckFinding> {
    let mut list = FindingList::default();
    let (serving, silent): (Vec<_>, Vec<_>) =
        survey.servers.iter().partition(|it| it.role().is_some());
    // A session shows that there is a leader, even if its address is unknown here.
    let has_leader = !serving.is_empty() || survey.session_error.is_none();
    check_availability(has_leader, &silent, &mut list);
    check_voters(survey, &mut list);
    check_zxids(&serving, &mut list);
    check_differences(&serving, &mut list);
    check_ports(survey, &serving, &mut list);
    for server in &serving {
        check_disk(server, &mut list);
        check_data(server, &mut list);
        check_certificate(server, survey.now_s, &mut list);
    }
    check_tree(survey, &mut list);
    check_whitelists(&serving, &mut list);
    list.0.sort_by_key(|finding| finding.severity);
    list.0
}

fn check_availability(has_leader: bool, silent: &[&ServerSurvey], list: &mut FindingList) {
    if !has_leader {
        let advice = "A majority of the voters must run and reach each other. Their logs name the \
                      servers that they cannot reach.";
        list.add(
            Problem,
            "leader",
            "no server accepts writes".to_owned(),
            advice,
        );
    }
    for server in silent {
        let is_read_only = server.srvr.contains("Mode: read-only");
        let reason = if is_read_only {
            "it is read-only"
        } else {
            server.srvr.trim()
        };
        let found = format!("{} does not serve: {reason}", server.address);
        let advice = "Read the end of its log. If it has another address from this machine, list \
                      all servers in --server.";
        list.add(Problem, "member", found, advice);
    }
}

fn check_voters(survey: &EnsembleSurvey, list: &mut FindingList) {
    let membership = survey.membership.as_ref();
    let voters = membership.map_or(1, |it| it.participants().count());
    if voters.is_multiple_of(2) && membership.is_some_and(|it| it.hierarchy().is_none()) {
        let found = format!(
            "the ensemble has an even number of voters: {voters} survive no more failures than {}",
            voters - 1
        );
        let advice = "Add or remove a voter with zk member, or make one an observer.";
        list.add(Warning, "voters", found, advice);
    }
}

fn check_zxids(serving: &[&ServerSurvey], list: &mut FindingList) {
    // A new leader reports the start of its epoch, which is no transaction.
    let earlier = serving.iter().filter_map(|it| parse_zxid(&it.earlier_srvr));
    let Some(newest) = earlier.filter(|zxid| zxid.counter() != 0).max() else {
        return;
    };
    for server in serving {
        if let Some(zxid) = parse_zxid(&server.srvr).filter(|&zxid| zxid < newest) {
            let found = format!(
                "{} lags: it is at zxid {zxid}, and another server had {newest} a second before",
                server.address
            );
            let advice = "Its clients read old data. Check its disk, its processor time and its \
                          network to the leader.";
            list.add(Problem, "lag", found, advice);
        }
    }
    if newest.counter() > ZXID_COUNTER_MAX {
        let percent = u64::from(newest.counter()) * 100 / u64::from(u32::MAX);
        let found = format!("the zxid counter of this epoch is {percent} % used: {newest}");
        let advice = "At its end, an ensemble elects a leader, and all clients reconnect. Restart \
                      the leader at a convenient time before that.";
        list.add(Warning, "zxid", found, advice);
    }
}

fn check_differences(serving: &[&ServerSurvey], list: &mut FindingList) {
    if let Some(values) = list_differences(serving, ServerSurvey::version) {
        let advice = "Finish the upgrade, one server after the other.";
        list.add(
            Warning,
            "versions",
            format!("the versions differ: {values}"),
            advice,
        );
    }
    for key in SHARED_SETTINGS {
        if let Some(values) = list_differences(serving, |it| it.value(key)) {
            let found = format!("{} differs: {values}", key.trim_start_matches("zk_"));
            let advice = "Give all servers the same setting, and restart one after the other.";
            list.add(Warning, "settings", found, advice);
        }
    }
}

/// Lists each value with its servers. Returns `None` if the servers agree.
fn list_differences<'a>(
    servers: &[&'a ServerSurvey],
    read: impl Fn(&'a ServerSurvey) -> Option<&'a str>,
) -> Option<String> {
    let mut by_value: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for server in servers {
        if let Some(value) = read(server) {
            by_value.entry(value).or_default().push(&*server.address);
        }
    }
    let parts = by_value
        .iter()
        .map(|(value, at)| format!("{value} at {}", at.join(", ")));
    (by_value.len() > 1).then(|| parts.collect::<Vec<_>>().join("; "))
}

fn check_ports(survey: &EnsembleSurvey, serving: &[&ServerSurvey], list: &mut FindingList) {
    let required = |it: &&ServerSurvey| it.metric("zk_quorum_authentication_required");
    if survey.reachable_ports.is_empty() || serving.iter().all(|it| required(it) == Some(1.0)) {
        return;
    }
    let login = if serving.iter().any(|it| required(it) == Some(0.0)) {
        "they need no authentication"
    } else {
        "the servers do not report whether they need authentication"
    };
    let ports = survey.reachable_ports.join(", ");
    let found = format!("quorum ports are open to this machine ({ports}), and {login}");
    let advice = "A stranger that reaches them can read and change all data. Require TLS or SASL \
                  between the servers, or let a firewall admit only members.";
    list.add(Warning, "quorum_ports", found, advice);
}

fn check_disk(server: &ServerSurvey, list: &mut FindingList) {
    let address = &server.address;
    if let Some(ms) = server
        .metric("zk_avg_fsynctime")
        .filter(|&ms| ms > SYNC_MS_MAX)
    {
        let found = format!("{address} has slow syncs: {ms:.0} ms on average");
        let advice = "Each write waits for the disks of a majority. Move dataLogDir to a faster \
                      disk, or to one that no other program uses.";
        list.add(Warning, "syncs", found, advice);
    }
    let log_bytes = server
        .value("dataLogSize")
        .and_then(|it| it.parse::<u64>().ok());
    let found = match (server.value("zk_autopurge_enabled"), log_bytes) {
        (Some("0"), _) => format!("{address} does not purge old snapshots and logs"),
        (None, Some(bytes @ UNPURGED_BYTES..)) => {
            format!(
                "{address} may not purge: it has {} GiB of logs",
                bytes >> 30
            )
        }
        _ => return,
    };
    let advice = "A full disk stops the server. Set autopurge.purgeInterval=1, or run zk purge \
                  regularly.";
    list.add(Warning, "purging", found, advice);
}

fn check_data(server: &ServerSurvey, list: &mut FindingList) {
    for (metric, severity, what, advice) in [
        (
            "zk_digest_mismatches_count",
            Problem,
            "has had another tree than its leader",
            "Follow \"A tree that differs\" in the guide \"Operating an ensemble\".",
        ),
        (
            "zk_set_aside_committed_copies",
            Problem,
            "has kept committed writes that the ensemble has lost",
            "Run zk set-aside list on that server, and get the writes back.",
        ),
        (
            "zk_set_aside_damaged_copies",
            Warning,
            "has found damaged files",
            "Check its disk. Then remove the copy with zk set-aside.",
        ),
    ] {
        if server.metric(metric).is_some_and(|count| count > 0.0) {
            list.add(
                severity,
                "data",
                format!("{} {what}", server.address),
                advice,
            );
        }
    }
}

fn check_certificate(server: &ServerSurvey, now_s: i64, list: &mut FindingList) {
    let reported = server.value("zk_tls_certificate_expiry_seconds");
    let ends = [
        reported.and_then(|it| it.parse().ok()),
        server.certificate_end_s,
    ];
    let days = ends
        .into_iter()
        .flatten()
        .min()
        .map(|end| (end - now_s).div_euclid(86_400));
    let when = match days {
        Some(..0) => "has expired".to_owned(),
        Some(days @ ..CERTIFICATE_DAYS_MIN) => format!("expires within {} days", days + 1),
        _ => return,
    };
    let found = format!(
        "a certificate or revocation list of {} {when}",
        server.address
    );
    let advice = "Replace the file. zk-server check prints the dates of all stores.";
    list.add(Problem, "certificates", found, advice);
}

fn check_tree(survey: &EnsembleSurvey, list: &mut FindingList) {
    for (path, count) in &survey.huge_directories {
        let found = format!("{path} is a huge directory, with {count} children");
        let advice = "Java's client cannot read a list of more than 1 MiB. Delete old children, or \
                      spread them over subdirectories.";
        list.add(Warning, "directories", found, advice);
    }
    if survey.is_search_cut {
        let found = format!("huge directories after the first {SEARCHED_NODES_MAX} znodes");
        let advice = "zk snapshot-top searches a backup without load on the servers.";
        list.add(Skipped, "directories", found, advice);
    }
    if let Some(error) = &survey.session_error {
        let found = format!("the membership and the tree: {error}");
        let advice = "These checks need a session. Pass the options with which other commands of \
                      zk work.";
        list.add(Skipped, "session", found, advice);
    }
}

fn check_whitelists(serving: &[&ServerSurvey], list: &mut FindingList) {
    for (key, checks, advice) in [
        (
            "zk_version",
            "syncs, purging, data and certificates",
            "Add mntr to 4lw.commands.whitelist.",
        ),
        (
            "tickTime",
            "settings",
            "Add conf to 4lw.commands.whitelist.",
        ),
    ] {
        let silent = serving.iter().filter(|it| it.value(key).is_none());
        let silent: Vec<_> = silent.map(|it| &*it.address).collect();
        if !silent.is_empty() {
            let found = format!("{checks} of {}", silent.join(", "));
            list.add(Skipped, "whitelist", found, advice);
        }
    }
}

fn parse_zxid(srvr: &str) -> Option<Zxid> {
    parse_hex(parse_lines(srvr, ": ").get("Zxid")?)
        .ok()
        .map(Zxid)
}

impl ServerSurvey {
    /// `None` unless the server accepts writes.
    fn role(&self) -> Option<&str> {
        let role = parse_lines(&self.srvr, ": ").remove("Mode");
        role.filter(|&role| role != "read-only")
    }

    fn version(&self) -> Option<&str> {
        let line = parse_lines(&self.srvr, ": ").remove("Zookeeper version")?;
        line.split(", built on").next()
    }

    /// A value in the answer to `mntr` or `conf`.
    fn value(&self, name: &str) -> Option<&str> {
        let in_mntr = parse_lines(&self.mntr, "\t").remove(name);
        in_mntr.or_else(|| parse_lines(&self.conf, "=").remove(name))
    }

    fn metric(&self, name: &str) -> Option<f64> {
        self.value(name)?.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SRVR: &str = "Zookeeper version: 3.9.5, built on 2026\nZxid: 0x100000009\nMode: follower";

    /// Three healthy servers. Each has reached the zxid of the others a second later.
    fn healthy_survey() -> EnsembleSurvey {
        let server = |name: &str| ServerSurvey {
            address: name.to_owned(),
            srvr: SRVR.to_owned(),
            earlier_srvr: SRVR.replace("09", "07"),
            mntr:
                "zk_version\t3.9.5\nzk_avg_fsynctime\t1.5\nzk_quorum_authentication_required\t1\n"
                    .to_owned(),
            conf: "tickTime=2000\ndataLogSize=67108880\n".to_owned(),
            certificate_end_s: Some(14 * 86_400),
        };
        EnsembleSurvey {
            servers: ["a", "b", "c"].map(server).into(),
            reachable_ports: vec!["a:3888".to_owned()],
            ..EnsembleSurvey::default()
        }
    }

    #[test]
    fn a_healthy_ensemble_has_no_findings() {
        assert!(run_checks(&healthy_survey()).is_empty());
    }

    #[test]
    fn each_symptom_of_one_server_is_found() {
        for (word, line, expected) in [
            ("srvr", "Zxid: 0x100000006", "a lags"),
            (
                "srvr",
                "Mode: read-only",
                "a does not serve: it is read-only",
            ),
            (
                "srvr",
                "Zookeeper version: 3.8.0",
                "3.8.0 at a; 3.9.5 at b, c",
            ),
            ("earlier", "Zxid: 0x1f0000000", "93 % used"),
            (
                "conf",
                "tickTime=3000",
                "tickTime differs: 2000 at b, c; 3000 at a",
            ),
            ("conf", "dataLogSize=21474836480", "20 GiB of logs"),
            ("mntr", "zk_autopurge_enabled\t0", "a does not purge"),
            ("mntr", "zk_avg_fsynctime\t80.2", "slow syncs: 80 ms"),
            ("mntr", "zk_digest_mismatches_count\t2", "another tree"),
            (
                "mntr",
                "zk_quorum_authentication_required\t0",
                "need no authentication",
            ),
            (
                "mntr",
                "zk_tls_certificate_expiry_seconds\t200000",
                "within 3 days",
            ),
            (
                "mntr",
                "zk_tls_certificate_expiry_seconds\t-1",
                "has expired",
            ),
        ] {
            let mut survey = healthy_survey();
            let server = &mut survey.servers[0];
            let answer = match word {
                "srvr" => &mut server.srvr,
                "earlier" => &mut server.earlier_srvr,
                "conf" => &mut server.conf,
                _ => &mut server.mntr,
            };
            *answer = format!("{answer}\n{line}");
            let findings = run_checks(&survey);
            assert!(
                findings.iter().any(|it| it.found.contains(expected)),
                "{line}: {findings:?}"
            );
        }
    }
}
