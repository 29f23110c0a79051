//! `zk doctor` and `zk ensemble` name what is wrong with real servers, and nothing else.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use zk_proto::{CreateMode, MultiOp, Request};
use zk_tests::ServerKind::{self, Ours};
use zk_tests::{
    Ensemble, EnsembleSettings, LoadSettings, SUPER_DIGEST, WriteLoad, binary_path, create_op,
    prepare_load, wait_until,
};

use crate::common::{WAIT_MAX, connect, create_persistent, run_command};

/// The checks that show whether the servers are one ensemble that works.
const UNITY_CHECKS: [&str; 6] = [
    "leader",
    "history",
    "membership",
    "digests",
    "member",
    "voters",
];

/// The result of `zk doctor --json`.
pub(crate) struct DoctorRun {
    exit_code: Option<i32>,
    report: Value,
}

impl DoctorRun {
    pub(crate) fn of(servers: &[SocketAddr]) -> Self {
        Self::run(&mut zk_command(servers))
    }

    fn run(zk: &mut Command) -> Self {
        let output = zk.args(["--json", "doctor"]).output().unwrap();
        let report = serde_json::from_slice(&output.stdout);
        Self {
            exit_code: output.status.code(),
            report: report.unwrap_or_else(|error| panic!("{error}: {output:?}")),
        }
    }

    #[track_caller]
    pub(crate) fn assert_finds(&self, severity: &str, check: &str, text: &str) {
        let mut findings = self.report["findings"].as_array().unwrap().iter();
        let is_found = findings.any(|finding| {
            finding["severity"] == severity
                && finding["check"] == check
                && finding.to_string().contains(text)
        });
        assert!(
            is_found,
            "no {severity} {check} with {text:?}: {:#}",
            self.report
        );
        if severity == "problem" {
            assert_eq!(self.exit_code, Some(1));
        }
    }

    #[track_caller]
    pub(crate) fn assert_passed(&self, checks: &[&str]) {
        let passed = self.report["passed"].as_array().unwrap();
        for check in checks {
            assert!(
                passed.contains(&Value::from(*check)),
                "{check}: {:#}",
                self.report
            );
        }
    }

    fn count_servers(&self) -> usize {
        self.report["servers"].as_array().unwrap().len()
    }
}

fn zk_command(servers: &[SocketAddr]) -> Command {
    let servers: Vec<_> = servers.iter().map(ToString::to_string).collect();
    let mut zk = Command::new(binary_path("zk"));
    zk.args(["--server", &servers.join(",")]);
    zk
}

#[track_caller]
fn assert_ensemble_fails(servers: &[SocketAddr], text: &str) {
    let output = zk_command(servers).arg("ensemble").output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(
        String::from_utf8_lossy(&output.stderr).contains(text),
        "{output:?}"
    );
}

/// With these times, a busy machine causes no election.
pub(crate) fn three_members(kind: ServerKind) -> EnsembleSettings {
    EnsembleSettings::new(&[kind; 3])
}

#[test]
fn a_healthy_ensemble_under_write_load_causes_no_alarm() {
    let ensemble = Ensemble::start(&three_members(Ours));
    let settings = LoadSettings::default();
    let ledgers = prepare_load(ensemble.address(1), &settings).unwrap();
    let load = WriteLoad::start(&ensemble.addresses(), &settings, ledgers);
    // The servers record a digest after every 128 transactions.
    load.wait_for_writes(300, WAIT_MAX);
    for named in [&[ensemble.address(2)][..], &ensemble.addresses()] {
        let diagnosis = DoctorRun::of(named);
        assert_eq!(diagnosis.count_servers(), 3);
        diagnosis.assert_passed(&UNITY_CHECKS);
        diagnosis.assert_passed(&["lag", "settings", "versions", "durability", "timeouts"]);
        assert!(
            !diagnosis.report.to_string().contains("skipped"),
            "{:#}",
            diagnosis.report
        );
        let output = zk_command(named).arg("ensemble").output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    assert_eq!(load.stop().len(), settings.writers);
}

#[test]
fn unsafe_settings_of_one_member_and_large_znodes_are_found() {
    let mut ensemble = Ensemble::new(&three_members(Ours));
    ensemble.configure(2, |settings| {
        settings.set("forceSync", "no").set("skipACL", "yes")
    });
    ensemble.configure(3, |settings| settings.set("tickTime", "3000"));
    ensemble.spawn_each(&[1, 2, 3]);
    ensemble.wait_until_all_serve(WAIT_MAX);
    let mut client = connect(ensemble.address(1));
    create_persistent(&mut client, "/large", Some(&vec![0; 1_040_000]));
    create_persistent(&mut client, "/q", None);
    let children = (0..12_000).map(|n| create_op(&format!("/q/{n}"), None, CreateMode::Persistent));
    let creates = children.map(MultiOp::Create).collect();
    client.call_ok(Request::Multi(creates)).unwrap();

    let diagnosis = DoctorRun::of(&[ensemble.address(1)]);
    let second = format!("[\"{}\"]", ensemble.address(2));
    diagnosis.assert_finds("problem", "durability", &second);
    diagnosis.assert_finds("problem", "acls", &second);
    diagnosis.assert_finds("warning", "settings", "tickTime differs");
    diagnosis.assert_finds("warning", "znode_size", "/large has 1040000 bytes, 99 %");
    diagnosis.assert_finds("warning", "directories", "/q");
    diagnosis.assert_finds("warning", "purging", "does not purge");
    diagnosis.assert_finds("warning", "quorum_ports", ":3888");
    diagnosis.assert_finds("warning", "backup", "no server knows");
}

#[test]
fn a_small_disk_in_memory_that_is_nearly_full_is_found() {
    let mut ensemble = Ensemble::new(&EnsembleSettings::standalone(Ours));
    let log_dir = ensemble.directory().join("log").display().to_string();
    let script = r#"mkdir "$0" && mount -t tmpfs -o size=100m none "$0" &&
        fallocate -l 96M "$0/filler" && exec "$@""#;
    ensemble.configure(1, |mut settings| {
        let launcher = ["unshare", "--mount", "sh", "-c", script, &log_dir];
        settings.launcher = launcher.map(String::from).into();
        settings.set("dataLogDir", &log_dir)
    });
    ensemble.spawn(1);
    ensemble.wait_until_all_serve(WAIT_MAX);
    let diagnosis = DoctorRun::of(&ensemble.addresses());
    diagnosis.assert_finds("problem", "disk_space", "% full:");
    diagnosis.assert_finds("problem", "file_system", "tmpfs");
}

#[test]
fn a_member_that_hangs_is_found_through_another_and_so_is_a_lost_quorum() {
    let mut ensemble = Ensemble::start(&three_members(Ours));
    let leader = ensemble.wait_until_all_serve(WAIT_MAX);
    let followers = ensemble.other_sids(leader);
    ensemble.pause(followers[0]);
    let diagnosis = DoctorRun::of(&[ensemble.address(leader)]);
    diagnosis.assert_finds(
        "problem",
        "member",
        &ensemble.address(followers[0]).to_string(),
    );
    diagnosis.assert_finds("problem", "voters", "only 2 of 3");

    ensemble.kill_each(&followers);
    wait_until("the leader stops serving", WAIT_MAX, || {
        ensemble.status(leader).is_none()
    });
    let diagnosis = DoctorRun::of(&ensemble.addresses());
    diagnosis.assert_finds("problem", "leader", "it accepts no writes");
    assert_eq!(diagnosis.report["passed"], Value::Array(Vec::new()));

    ensemble.kill(leader);
    assert_eq!(DoctorRun::of(&ensemble.addresses()).exit_code, Some(3));
}

#[test]
fn servers_that_each_run_alone_are_not_one_ensemble() {
    let servers = [(); 3].map(|()| Ensemble::start(&EnsembleSettings::standalone(Ours)));
    let addresses = servers.each_ref().map(|server| server.address(1));
    DoctorRun::of(&addresses).assert_finds("problem", "leader", "standalone");
    assert_ensemble_fails(&addresses, "standalone");
}

/// The members 1 and 2 list 1, 2 and 3. The members 3 and 4 list 3, 4 and 5.
#[test]
fn two_leaders_are_not_one_ensemble() {
    let settings = EnsembleSettings::new(&[Ours; 5]).set("admin.console", "read-only");
    let mut ensemble = Ensemble::new(&settings.with_admin_server());
    for sid in [1, 2, 3, 4] {
        let unknown = if sid <= 2 {
            ["server.4", "server.5"]
        } else {
            ["server.1", "server.2"]
        };
        ensemble.configure(sid, |mut settings| {
            let is_unknown = |line: &String| unknown.iter().any(|key| line.starts_with(key));
            settings.lines.retain(|line| !is_unknown(line));
            settings
        });
    }
    for side in [[1, 2], [3, 4]] {
        ensemble.spawn_each(&side);
        ensemble.wait_until_serving(&side, WAIT_MAX);
    }
    let addresses = [1, 2, 3, 4].map(|sid| ensemble.address(sid));
    let diagnosis = DoctorRun::of(&addresses);
    diagnosis.assert_finds("problem", "leader", "several leaders");
    diagnosis.assert_finds("problem", "history", "different histories");
    diagnosis.assert_finds("problem", "membership", "voters 3 4 5");
    assert_ensemble_fails(&addresses[..1], "different memberships");

    let url = format!(
        "http://{}:8080/console/api/ensemble",
        ensemble.address(1).ip()
    );
    let mut curl = Command::new("curl");
    let (shown, _) = run_command(curl.args(["--fail", "--noproxy", "*", &url]), "");
    assert!(shown.contains("different memberships"), "{shown}");
}

/// Member 1 refuses `conf`, so its membership needs a session with TLS and SASL.
#[test]
fn an_ensemble_with_tls_and_sasl_is_checked_through_one_member() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden/tls");
    let file = |name| golden.join(name).display().to_string();
    let directory = tempfile::tempdir().unwrap();
    let jaas = directory.path().join("jaas.conf");
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
    fs::write(
        &jaas,
        format!("Server {{ {module} user_bob=\"pa55word\"; }};"),
    )
    .unwrap();
    let settings = three_members(Ours)
        .set("secureClientPort", "2281")
        .set("ssl.keyStore.location", &file("server.pem"))
        .set("ssl.trustStore.location", &file("ca.pem"))
        .set(
            "authProvider.1",
            "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        )
        .set("sessionRequireClientSASLAuth", "true")
        .set("sessionPasswords.secret", "pa55word-of-all-sessions")
        .with_system_property("java.security.auth.login.config", jaas.to_str().unwrap());
    let mut ensemble = Ensemble::new(&settings);
    for sid in [1, 2, 3] {
        let own = ensemble.address(sid).ip().to_string();
        ensemble.configure(sid, |settings| {
            settings.set("secureClientPortAddress", &own)
        });
    }
    ensemble.configure(1, |settings| settings.set("4lw.commands.whitelist", "mntr"));
    ensemble.spawn_each(&[1, 2, 3]);
    ensemble.wait_until_all_serve(WAIT_MAX);

    let diagnose = |password| {
        let mut zk = zk_command(&[(ensemble.address(1).ip(), 2281).into()]);
        zk.args([
            "--tls-ca",
            &file("ca.pem"),
            "--tls-cert",
            &file("client.pem"),
        ]);
        zk.args(["--tls-server-name", "localhost", "--sasl-user", "bob"]);
        DoctorRun::run(zk.env("ZK_SASL_PASSWORD", password))
    };
    let diagnosis = diagnose("pa55word");
    assert_eq!(diagnosis.count_servers(), 3);
    diagnosis.assert_passed(&[
        "leader",
        "membership",
        "voters",
        "certificates",
        "directories",
    ]);
    diagnosis.assert_finds(
        "skipped",
        "durability",
        "Add conf to 4lw.commands.whitelist",
    );
    let diagnosis = diagnose("wrong");
    diagnosis.assert_finds("skipped", "leader", "no session");
    diagnosis.assert_finds("skipped", "directories", "no session");

    let conf = ensemble.process(2).send_word("conf").unwrap();
    assert!(conf.contains("extra.sessionPasswords=secret"), "{conf}");
    assert!(
        !conf.contains("pa55") && !conf.contains(SUPER_DIGEST),
        "{conf}"
    );
}

#[test]
fn a_tree_that_fills_up_is_found_with_its_largest_subtree() {
    let ensemble = Ensemble::start(&three_members(Ours).set("limits.treeBytes", "1048576"));
    let mut client = connect(ensemble.address(1));
    create_persistent(&mut client, "/small", None);
    create_persistent(&mut client, "/leak", Some(&vec![0; 880_000]));
    let diagnosis = DoctorRun::of(&[ensemble.address(1)]);
    diagnosis.assert_finds("warning", "tree_size", "largest subtrees: /leak");
}
