//! Each check finds its symptoms, and passes only with its values.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use zk_proto::quorum::Address;
use zk_proto::{Acl, Id, Perms};
use zk_survey::{
    EnsembleSurvey, MemberIdentity, ReportedValues, ServerStatus, ServerSurvey, SurveyTarget,
    TreeDigests, UnknownReason,
};

use super::*;
use crate::doctor::DoctorReport;
use crate::doctor::examination::PortProbes;
use crate::output::Printable as _;

const NOW_S: i64 = 1_000_000;
const SRVR: &str = "Zookeeper version: 3.9.5-zk-server.1, built on 2026\nZxid: 0x100000109\n";
const APACHE_CONF: &str = "clientPort=-1 secureClientPort=2281 dataLogSize=1 tickTime=2000 \
    initLimit=10 syncLimit=5 minSessionTimeout=4000 maxSessionTimeout=40000 maxClientCnxns=60";
const EXTRA_CONF: &str = "clusterId=a dataDirFileSystem=disk dataLogDirFileSystem=disk \
    forceSync=yes snapshot.trust.empty=false txnLog.acceptHoles=false digest.enabled=true \
    jute.maxbuffer=1000 extendedTypesEnabled=false enforceQuota=false keeper.featureFlags=false \
    reconfigEnabled=true localSessionsEnabled=false localSessionsUpgradingEnabled=false \
    readonlymode.enabled=false failover.timeoutMs=500 audit.enable=false exportsMetrics=true \
    skipACL=no enforce.auth.schemes=none DigestAuthenticationProvider.digestAlg=SHA1 \
    hasSuperUser=true acceptsSasl=true sessionPasswords=random ssl.clientAuth=need sslQuorum=true \
    ignoredProtections=none txnBytesMax=9 observerMasterPort=none lineAtStart=a \
    exposesAdminWithoutTls=false memoryBytesMax=100 timeMs=1 4lw.commands.whitelist=*";
const APACHE_MNTR: &str = "avg_fsynctime=1.5 approximate_data_size=9 digest_mismatches_count=0 \
    open_file_descriptor_count=70 max_file_descriptor_count=100 synced_followers=4";
const EXTRA_MNTR: &str = "quorum_authentication_required=1 autopurge_enabled=1 \
    process_resident_memory_bytes=80 tree_bytes=69 tree_limit_bytes=100 uptime=1 looking_count=3 \
    snap_count=0 connection_rejected=0 client_memory_disconnects=0 limit_exceeded_count=0 \
    unsuccessful_handshake=0 auth_failed_count=0 \
    data_dir_free_bytes=16 data_dir_total_bytes=100 log_dir_free_bytes=16 log_dir_total_bytes=100 \
    disk_space_shortfall_bytes=0 quarantined_committed_copies=0 quarantined_corrupt_copies=0 \
    last_backup_timestamp_seconds=910000";

/// The answers of a healthy ensemble. A later value replaces an earlier one.
#[derive(Clone)]
struct ServerAnswers {
    id: u8,
    srvr: String,
    mntr: String,
    conf: String,
    members: String,
    hash: String,
}

impl ServerAnswers {
    fn healthy(id: u8, count: u8) -> Self {
        let lines = (1..=count).map(|id| format!("server.{id}=zk{id}:2888:3888\n"));
        Self {
            id,
            srvr: format!(
                "{SRVR}Mode: {}",
                if id == 1 { "leader" } else { "follower" }
            ),
            mntr: format!("{APACHE_MNTR} {EXTRA_MNTR}"),
            conf: format!("{APACHE_CONF} {EXTRA_CONF}"),
            members: lines.collect(),
            hash: "100000100: 7".to_owned(),
        }
    }

    fn parse(&self) -> ServerSurvey {
        let id = self.id;
        let conf = self.conf.replace(' ', "\n");
        let conf = format!("serverId={id}\n{conf}\nmembership: \n{}", self.members);
        let mntr = self.mntr.replace(' ', "\n").replace('=', "\t");
        ServerSurvey {
            target: SurveyTarget::at(Address::parse(&format!("zk{id}:1")).unwrap()),
            status: ServerStatus::parse(&self.srvr),
            metrics: Ok(ReportedValues::parse_mntr(&mntr)),
            settings: Ok(ReportedValues::parse_conf(&conf)),
            identity: MemberIdentity::parse_conf(&conf),
            digests: Ok(TreeDigests::parse(&self.hash)),
        }
    }
}

fn examine(count: u8, change: impl Fn(&mut ServerAnswers)) -> EnsembleExamination {
    let healthy = (1..=count).map(|id| ServerAnswers::healthy(id, count));
    let changed = healthy.clone().map(|mut answers| {
        change(&mut answers);
        answers.parse()
    });
    let tree = TreeSearch {
        root_acl: Some(allow_world(Perms::all())),
        config_acl: Some(allow_world(Perms::READ)),
        ..TreeSearch::default()
    };
    let servers: Vec<_> = changed.collect();
    let offsets = servers
        .iter()
        .map(|server| (server.name(), server.setting("timeMs")));
    // The answers to `link` are lines of `conf` here.
    let links = servers.iter().map(|server| {
        (
            server.name(),
            server
                .setting::<String>("lineAtStart")
                .and(server.settings.clone()),
        )
    });
    EnsembleExamination {
        clock_offsets_ms: offsets.collect(),
        links: links.collect(),
        survey: EnsembleSurvey { servers },
        earlier_survey: EnsembleSurvey {
            servers: healthy.map(|answers| answers.parse()).collect(),
        },
        tree: Ok(tree),
        member_ports: PortProbes {
            open_ports: vec!["zk1:3888".to_owned()],
            unresolved_hosts: Vec::new(),
        },
        certificate_ends_s: BTreeMap::from([("zk1:1".to_owned(), NOW_S + 14 * 86_400)]),
        own_certificate_end_s: Some(("CN=admin".to_owned(), NOW_S + 14 * 86_400)),
        now_s: NOW_S,
    }
}

fn allow_world(perms: Perms) -> Vec<Acl> {
    vec![Acl::new(perms, Id::new("world", "anyone"))]
}

fn print_findings(examination: &EnsembleExamination) -> String {
    let findings = run_checks(examination).into_iter();
    let lines =
        findings.map(|finding| format!("{:?} {}: {finding}", finding.severity, finding.check));
    lines.collect::<Vec<_>>().join("\n")
}

#[track_caller]
fn assert_finds(examination: &EnsembleExamination, expected: &str) {
    let printed = print_findings(examination);
    assert!(
        printed.contains(expected),
        "expected {expected:?} in:\n{printed}"
    );
}

fn list_passed(examination: &EnsembleExamination) -> String {
    let failed: BTreeSet<_> = run_checks(examination)
        .iter()
        .map(|finding| finding.check)
        .collect();
    let names = CHECKS.iter().map(|check| check.name);
    names
        .filter(|name| !failed.contains(name))
        .collect::<Vec<_>>()
        .join(" ")
}

fn stop_server(examination: &mut EnsembleExamination, index: usize, reason: UnknownReason) {
    let server = &mut examination.survey.servers[index];
    *server = ServerSurvey::without_answers(server.target.clone(), reason);
}

#[test]
fn a_healthy_ensemble_has_no_findings() {
    assert_eq!(print_findings(&examine(3, |_| {})), "");
}

/// The word, a changed line in its answer at `zk3`, and a part of the finding.
const SYMPTOMS: &str = "\
srvr | Mode: leader | Problem leader: not one ensemble: there are several leaders: zk1:1, zk3:1
srvr | Mode: standalone | Problem leader: not one ensemble: a standalone server
srvr | Mode: standalone | Skipped lag: the servers are not one ensemble
srvr | Mode: leader | Skipped voters: the servers are not one ensemble
conf | clusterId=b | Problem history: not one ensemble
members | server.4=zk4:2888:3888 | Problem membership: not one ensemble
hash | 100000100: 8 | Problem digests: not one ensemble: the digests of zk1:1 and zk3:1 differ
mntr | digest_mismatches_count=2 | Problem digests: zk3:1: its tree has differed
conf | digest.enabled=false | Warning digests: zk3:1: digest.enabled=false
conf | tickTime=3000 | Warning settings: tickTime differs: 2000 at zk1:1, zk2:1; 3000 at zk3:1
conf | hasSuperUser=false | Warning settings: hasSuperUser differs
srvr | Zookeeper version: 3.8.0 | Warning versions: the versions differ: 3.8.0 at zk3:1
conf | forceSync=no | Problem durability: zk3:1: forceSync=no
conf | snapshot.trust.empty=true | Warning durability: zk3:1: snapshot.trust.empty=true
conf | txnLog.acceptHoles=true | Warning durability: zk3:1: txnLog.acceptHoles=true
mntr | data_dir_free_bytes=3 | Problem disk_space: zk3:1: the disk of dataDir is 97 % full:
mntr | log_dir_free_bytes=15 | Warning disk_space: zk3:1: the disk of dataLogDir is 85 % full:
mntr | data_dir_free_bytes=3 | files of other processes. Never delete a log
mntr | data_dir_free_bytes=3 autopurge_enabled=0 | so run zk files purge
mntr | data_dir_free_bytes=3 quarantined_corrupt_copies=1 | zk files quarantine list shows copies
mntr | log_dir_total_bytes=0 | Skipped disk_space: zk3:1
mntr | disk_space_low=1 | Warning disk_space: zk3:1: the disk of dataDir is 84 % full:
conf | dataLogDirFileSystem=memory | Problem file_system: zk3:1
mntr | disk_space_shortfall_bytes=2048 | Warning disk_size: zk3:1: its disk is 2.00 KiB too small
conf | dataDirFileSystem=overlay | Warning file_system: zk3:1
mntr | quarantined_committed_copies=1 | Problem quarantine: zk3:1
mntr | quarantined_corrupt_copies=1 | Warning quarantine: zk3:1
srvr | Mode: read-only | Problem member: zk3:1: it has no leader
srvr | Mode: read-only | Problem voters: no voter is spare: only 2 of 3 serve
srvr | Zxid: 0x100000108 | Problem lag: zk3:1
srvr | Zxid: 0x1f0000000 | Warning zxid: the zxid counter of this epoch is 93 % used
conf | tickTime=300 | Warning timeouts: zk3:1: syncLimit is only 1500 ms
conf | initLimit=4 | Warning timeouts: zk3:1: initLimit is only 8000 ms
mntr | approximate_data_size=5000000000 | Raise it to at least 50 seconds
mntr | avg_fsynctime=80.2 | Warning syncs: zk3:1: its syncs are slow: 80 ms
mntr | autopurge_enabled=0 | Warning purging: zk3:1
mntr | open_file_descriptor_count=71 | Warning open_files: zk3:1: it uses 71 of 100
mntr | tls_certificate_expiry_seconds=1200000 | Problem certificates: zk3:1: a certificate
mntr | tls_certificate_expiry_seconds=1200000 | expires within 3 days
mntr | tls_certificate_expiry_seconds=999999 | has expired
mntr | tls_certificate_expiry_seconds=-9223372036854775808 | has expired
mntr | tls_reload_failed=1 | Warning certificates: zk3:1
mntr | process_resident_memory_bytes=81 | Warning memory: zk3:1: it uses 81 B of 100 B
mntr | tree_bytes=70 | Warning tree_size: zk3:1: its tree has 70 %
mntr | tree_bytes=8 tree_limit_bytes=80 | Warning tree_size: zk3:1: its tree has 10 %
mntr | tree_bytes=87 | When it reaches 90 %, writes that add data will fail
mntr | tree_bytes=89 | Problem tree_size: zk3:1
mntr | tree_bytes=89 | The tree is full
mntr | tree_bytes=89 memory_fragmentation_bytes=25 | add more fail. Delete znodes, or add memory
mntr | tree_bytes=89 memory_fragmentation_bytes=26 | not enough: Delete znodes, or add memory
mntr | process_resident_memory_bytes=81 memory_fragmentation_bytes=26 | a rolling restart frees
mntr | tree_bytes=89 memory_fragmentation_bytes=26 | a rolling restart frees that memory
mntr | tree_limit_bytes=80 memory_fragmentation_bytes=26 | a rolling restart frees that memory
mntr | connection_rejected=2 | Warning refusals: zk3:1: it has refused connections at maxClient
mntr | looking_count=6 | Warning repetitions: zk3:1: it has begun 6 elections within 1 min
mntr | synced_non_voting_followers=2 | Warning membership: only 3 servers vote
conf | ignoredServers=4,5 | Warning membership: zk3:1: its zoo.cfg lists servers that are no
conf | 2.quorum=refused | Warning links: zk3:1: it cannot reach the quorum port of server 2
conf | 2.election=refused | Problem links: without server 1,
conf | hasSuperUser=false | Warning super_user: zk3:1
conf | timeMs=-3000 | Warning clocks: zk3:1: its clock differs from this machine's by -3 s
conf | exportsMetrics=false | Warning metrics: zk3:1
conf | ignoredProtections=sslQuorum | Warning ignored_keys: zk3:1
conf | skipACL=yes | Problem acls: zk3:1: skipACL=yes
conf | skipACL=yes | Problem reconfig: zk3:1
conf | ssl.clientAuth=want | Warning root_acl
conf | clientPort=2181 enforce.auth.schemes=sasl,digest | Warning root_acl
mntr | quorum_authentication_required=0 | Warning quorum_ports: zk3:1
conf | clientPort=2181 | Warning encryption: zk3:1: it accepts clients without TLS
conf | exposesAdminWithoutTls=true | Warning encryption: zk3:1: its admin port
conf | sessionPasswords=apache clientPort=2181 enforce.auth.schemes=sasl | Warning sessions: zk3:1
conf | sslQuorum=false | Warning encryption: zk3:1: it sends data
conf | clientPort=2181 | Warning whitelist: zk3:1: everybody can list paths";

#[test]
fn each_symptom_of_one_server_is_found() {
    for row in SYMPTOMS.lines() {
        let [word, line, expected] = row.split(" | ").collect::<Vec<_>>()[..] else {
            panic!("{row}");
        };
        let examination = examine(3, |answers| {
            let answer = match word {
                _ if answers.id != 3 => return,
                "srvr" => &mut answers.srvr,
                "mntr" => &mut answers.mntr,
                "conf" => &mut answers.conf,
                "hash" => &mut answers.hash,
                _ => &mut answers.members,
            };
            *answer = format!("{answer}\n{line}");
        });
        assert_finds(&examination, expected);
    }
}

#[test]
fn a_protection_in_another_place_prevents_a_finding() {
    for (settings, check) in [
        (" clientPort=2181 clientPortAddress=127.0.0.1", "encryption"),
        (" clientPort=2181 clientPortAddress=::1", "whitelist"),
        (
            " clientPort=2181 4lw.commands.whitelist=mntr,conf",
            "whitelist",
        ),
        (" clientPort=2181 enforce.auth.schemes=sasl", "root_acl"),
        (" clientPort=2181 sessionPasswords=secret", "sessions"),
        (" skipACL=yes reconfigEnabled=false", "reconfig"),
    ] {
        let passed = list_passed(&examine(3, |answers| answers.conf += settings));
        assert!(passed.contains(check), "{settings}: {passed}");
    }
    let mut behind_firewall = examine(3, |answers| {
        answers.mntr += " quorum_authentication_required=0"
    });
    behind_firewall.member_ports.open_ports.clear();
    assert_eq!(print_findings(&behind_firewall), "");
}

#[test]
fn the_own_certificate_must_not_expire_soon() {
    let mut examination = examine(3, |_| {});
    examination.own_certificate_end_s = Some(("CN=admin".to_owned(), NOW_S + 3600));
    let expected = "Problem certificates: the certificate with which zk connects, CN=admin, \
                    expires within a day";
    assert_finds(&examination, expected);
}

#[test]
fn warnings_that_cannot_explain_an_outage_share_one_line_during_it() {
    let print = |examination: &EnsembleExamination| {
        let report = DoctorReport {
            servers: Vec::new(),
            findings: run_checks(examination),
            passed: Vec::new(),
        };
        let mut text = Vec::new();
        report.write_text(&mut text).unwrap();
        String::from_utf8(text).unwrap()
    };
    let mut examination = examine(3, |answers| {
        answers.conf += " exportsMetrics=false hasSuperUser=false";
        answers.mntr += " avg_fsynctime=80.2";
    });
    assert!(print(&examination).contains("warning (super_user): "));
    stop_server(&mut examination, 2, UnknownReason::NotServing);
    let text = print(&examination);
    assert!(text.contains("warnings (metrics, super_user): "), "{text}");
    assert!(text.contains("warning (syncs): "), "{text}");
    assert!(!text.contains("warning (super_user): "), "{text}");
    for name in OUTAGE_CHECKS.iter().chain(&POSTPONABLE_CHECKS) {
        assert!(CHECKS.iter().any(|check| check.name == *name), "{name}");
    }
}

#[test]
fn a_name_that_does_not_resolve_is_no_firewall() {
    let mut examination = examine(3, |answers| {
        answers.mntr += " quorum_authentication_required=0"
    });
    examination.member_ports = PortProbes {
        open_ports: Vec::new(),
        unresolved_hosts: vec!["zk1".to_owned()],
    };
    assert_finds(&examination, "Skipped quorum_ports: this machine cannot");
}

#[test]
fn only_the_addresses_that_other_servers_have_for_a_member_must_agree() {
    let own_wildcards = examine(3, |answers| {
        answers.members = answers
            .members
            .replace(&format!("zk{}", answers.id), "0.0.0.0");
    });
    assert_eq!(print_findings(&own_wildcards), "");
    let with_typo = examine(3, |answers| {
        if answers.id == 3 {
            answers.members = answers.members.replace("zk1", "zk7");
        }
    });
    assert_finds(
        &with_typo,
        "Warning membership: the address of server 1 differs",
    );
}

#[test]
fn the_newest_backup_of_all_members_counts() {
    for (times_s, expected) in [
        ([0, 910_000, 0], ""),
        ([0, 0, 0], "Warning backup: no server knows of a backup"),
        (
            [1, 900_000, 0],
            "Warning backup: the newest backup is 27 hours old",
        ),
    ] {
        let examination = examine(3, |answers| {
            let time_s = times_s[usize::from(answers.id) - 1];
            answers.mntr += &format!(" last_backup_timestamp_seconds={time_s}");
        });
        assert_eq!(
            print_findings(&examination).lines().next().unwrap_or(""),
            expected
        );
    }
}

#[test]
fn the_voters_are_counted() {
    let hang = UnknownReason::Timeout(Duration::from_secs(5));
    for (count, stopped, expected) in [
        (1, 0, "Warning voters: the failure of one voter"),
        (2, 0, "Warning voters: the failure of one voter"),
        (
            4,
            0,
            "Warning voters: 4 voters survive no more failures than 3",
        ),
        (
            3,
            1,
            "Problem member: zk3:1: zk cannot query it: no answer within 5s",
        ),
        (5, 2, "Problem voters: no voter is spare: only 3 of 5 serve"),
        (3, 3, "Skipped leader: each server: no answer"),
    ] {
        let mut examination = examine(count, |_| {});
        for index in count - stopped..count {
            stop_server(&mut examination, index.into(), hang.clone());
        }
        assert_finds(&examination, expected);
    }
    let mut with_spare = examine(5, |_| {});
    stop_server(&mut with_spare, 4, hang);
    assert!(list_passed(&with_spare).contains("voters"));
    let on_one_host = examine(3, |answers| {
        answers.members = answers.members.replace("zk3:2888:3888", "zk2:2889:3889");
    });
    assert_finds(
        &on_one_host,
        "Warning voters: several voters have the same host",
    );
    let without_leader = examine(3, |answers| answers.srvr += "\nMode: follower");
    assert_finds(&without_leader, "Problem leader: none of the members leads");
    let alone = examine(1, |answers| {
        answers.srvr += "\nMode: standalone";
        answers.members = "invalid".to_owned();
    });
    assert_finds(&alone, "Warning voters: a server that runs alone");
}

#[test]
fn each_symptom_in_the_tree_is_found() {
    type TreeChange = fn(&mut TreeSearch);
    let symptoms: [(TreeChange, &str); 8] = [
        (
            |tree| tree.largest_nodes.insert("/a", 900),
            "Warning znode_size: /a has 900 bytes, 90 %",
        ),
        (
            |tree| tree.huge_directories.insert("/q", 12_000),
            "Warning directories: /q",
        ),
        (
            |tree| tree.huge_directories.insert("/q", 12_000),
            "Skipped znode_size: the children",
        ),
        (
            |tree| tree.is_cut = true,
            "Skipped directories: the tree is too large",
        ),
        (
            |tree| tree.hidden_count = 2,
            "Skipped znode_size: subtrees that you may not read",
        ),
        (
            |tree| tree.config_acl = Some(allow_world(Perms::WRITE)),
            "Problem reconfig",
        ),
        (
            |tree| tree.config_acl = Some(vec![Acl::new(Perms::WRITE, Id::new("ip", "0.0.0.0/0"))]),
            "Problem reconfig",
        ),
        (|tree| tree.config_acl = None, "Skipped reconfig"),
    ];
    for (change, expected) in symptoms {
        let mut examination = examine(3, |_| {});
        change(examination.tree.as_mut().unwrap());
        assert_finds(&examination, expected);
    }
}

#[test]
fn no_check_passes_without_answers() {
    let mut examination = examine(3, |_| {});
    for index in 0..3 {
        stop_server(&mut examination, index, UnknownReason::NotServing);
    }
    examination.tree = Err(UnknownReason::NotServing);
    assert_eq!(list_passed(&examination), "");
}

#[test]
fn no_check_passes_for_one_member_whose_peers_are_unknown() {
    let mut examination = examine(3, |_| {});
    examination.survey.servers.truncate(1);
    examination.survey.servers[0].identity = Err(UnknownReason::NoMembership);
    assert_eq!(list_passed(&examination), "");
}

#[test]
fn with_the_default_whitelist_the_other_checks_name_the_missing_word() {
    let mut examination = examine(3, |_| {});
    let refusal = |word: &str| UnknownReason::NotInWhitelist(word.to_owned());
    for server in &mut examination.survey.servers {
        server.metrics = Err(refusal("mntr"));
        server.settings = Err(refusal("conf"));
        server.digests = Err(refusal("hash"));
        examination
            .links
            .insert(server.name(), Err(refusal("conf")));
        examination
            .clock_offsets_ms
            .insert(server.name(), Err(refusal("conf")));
    }
    let expected = "leader membership versions member voters lag zxid znode_size directories";
    assert_eq!(list_passed(&examination), expected);
    assert_finds(
        &examination,
        "Skipped durability: each server: conf is not in the",
    );
    assert_finds(&examination, "Add mntr to 4lw.commands.whitelist.");
}

#[test]
fn the_values_that_apaches_server_lacks_pass_no_check() {
    let examination = examine(3, |answers| {
        answers.srvr += "\nZookeeper version: 3.8.0";
        answers.mntr = APACHE_MNTR.to_owned();
        answers.conf = format!("{APACHE_CONF} dataLogSize={}", 20_u64 << 30);
    });
    let expected = "leader membership digests versions member voters lag zxid timeouts syncs \
                    open_files znode_size directories";
    assert_eq!(list_passed(&examination), expected);
    assert_finds(&examination, "does not report forceSync\n  Read zoo.cfg");
    assert_finds(&examination, "it may not purge: it has 20.00 GiB of logs");
}

#[test]
fn the_setting_for_the_way_back_causes_a_reminder_also_with_client_certificates() {
    let examination = examine(3, |answers| answers.conf += " sessionPasswords=apache");
    assert_finds(&examination, "Warning sessions");
    assert_finds(&examination, "remove sessionPasswords.apacheCompatible");
}

#[test]
fn apaches_server_always_has_computable_session_passwords() {
    let examination = examine(3, |answers| {
        answers.srvr += "\nZookeeper version: 3.8.0";
        answers.conf = format!("{APACHE_CONF} clientPort=2181");
    });
    assert_finds(&examination, "Warning sessions");
}

#[test]
fn the_guide_lists_exactly_these_checks() {
    let guide = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/operators/doctor.md");
    let guide = std::fs::read_to_string(guide).unwrap();
    let rows = guide
        .lines()
        .filter_map(|line| line.strip_prefix("| `")?.split_once('`'));
    let listed: Vec<_> = rows.map(|(name, _)| name).collect();
    assert_eq!(
        listed,
        CHECKS.iter().map(|check| check.name).collect::<Vec<_>>()
    );
}
