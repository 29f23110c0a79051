//! The procedures of `docs/operators/tls-and-sasl.md` work, and so does `zk-server dev --tls`.

use std::fs;
use std::net::TcpStream;
use std::process::Command;

use zk_testkit::raw::get_data;
use zk_tests::ServerKind::Ours;
use zk_tests::{Ensemble, EnsembleSettings, GuidePage, binary_path, reserve_address, wait_until};

use crate::common::{
    WAIT_MAX, connect, create_persistent, run_command, spawn_piped, wait_for_value,
};

fn read_page() -> GuidePage {
    GuidePage::read("docs/operators/tls-and-sasl.md")
}

/// Writes the file with which `curl` uses the admin port of a secured ensemble.
pub(super) fn prepare_curl(ensemble: &mut Ensemble) {
    let printed = read_page().follow("Use the admin port", ensemble);
    assert!(printed.contains("server_stats"), "{printed}");
}

/// Gives a server that joins a secured ensemble its files.
pub(super) fn give_files_to(ensemble: &mut Ensemble, sid: u8) {
    let mut page = read_page().replace("$HOSTS", &format!("zk{sid}"));
    page.follow("Give each server its files", ensemble);
}

fn create_and_give_files(page: &mut GuidePage, ensemble: &mut Ensemble) {
    for heading in [
        "Before you begin",
        "Create the super user",
        "Create a CA",
        "Give each server its files",
    ] {
        page.follow(heading, ensemble);
    }
}

/// Starts three members without TLS, and gives them their files. They have a super user already.
fn prepare() -> (GuidePage, Ensemble) {
    let mut page = read_page().replace("openssl rand -hex 24 > super", "echo golden > super");
    let settings = EnsembleSettings::new(&[Ours; 3]).with_reconfig_enabled();
    let mut ensemble = Ensemble::start(&settings.with_joining_member(Ours));
    create_and_give_files(&mut page, &mut ensemble);
    (page, ensemble)
}

/// Follows a section, whose commands are for `zk1`, at another member.
fn follow_at(sid: u8, heading: &str, page: &mut GuidePage, ensemble: &mut Ensemble) -> String {
    let commands = page.commands(heading).into_iter();
    let commands = commands.map(|command| command.replace("zk1", &format!("zk{sid}")));
    commands
        .map(|command| page.run(&command, ensemble))
        .collect()
}

fn assert_secured(page: &mut GuidePage, ensemble: &mut Ensemble) {
    let printed = page.follow("Connect", ensemble);
    for identity in ["x509: CN=admin", "sasl: admin", "super: "] {
        assert!(printed.contains(identity), "{printed}");
    }
    let has_followers = || {
        let output = page.try_run("zk ensemble", ensemble);
        String::from_utf8_lossy(&output.stdout)
            .matches(" follower ")
            .count()
            == 2
    };
    wait_until("two members follow", WAIT_MAX, has_followers);
}

#[test]
fn a_new_ensemble_is_secured_and_its_certificates_are_renewed() {
    // The members share one machine, so none may listen on all interfaces.
    let wildcards = "quorumListenOnAllIPs=true\nadmin.serverAddress=0.0.0.0";
    let mut page = read_page().replace(wildcards, "secureClientPortAddress=$host");
    let mut ensemble = Ensemble::new(&EnsembleSettings::new(&[Ours; 3]).with_admin_server());
    for sid in ensemble.sids() {
        ensemble.install_package(sid);
    }
    create_and_give_files(&mut page, &mut ensemble);
    let checked = page.follow("Secure a new ensemble", &mut ensemble);
    assert!(checked.contains("keyStore: CN="), "{checked}");
    assert!(!checked.contains("refuse this"), "{checked}");
    assert_secured(&mut page, &mut ensemble);
    prepare_curl(&mut ensemble);
    let shed = r#"curl --fail -K admin.curl -d '{"percentage": 0}' https://zk1:8080/commands/shed"#;
    page.run(shed, &mut ensemble);
    assert!(TcpStream::connect(ensemble.address(1)).is_err());
    for attacker in [
        "unset ZK_SASL_USER; zk ls /",
        "unset ZK_TLS_CERT ZK_TLS_KEY; zk ls /",
        "curl --cacert ca.pem https://zk1:8080/commands/ruok",
    ] {
        let output = page.try_run(attacker, &mut ensemble);
        assert!(!output.status.success(), "{attacker}");
    }

    page.follow("Renew a certificate", &mut ensemble);
    let count_reloads = || {
        ensemble
            .output(1)
            .matches("reloaded the TLS stores")
            .count()
            .min(1)
    };
    wait_for_value("reloads", &1, count_reloads);
    let old_certificate = page.run("cat admin.crt", &mut ensemble);
    page.follow("Renew the administrator's certificate", &mut ensemble);
    assert_ne!(page.run("cat admin.crt", &mut ensemble), old_certificate);
    assert_secured(&mut page, &mut ensemble);
}

#[test]
fn a_running_ensemble_is_secured_without_losing_a_session_and_then_grows() {
    let (mut page, mut ensemble) = prepare();
    let mut client = connect(ensemble.address(1));
    for round in ["Round 1: accept", "Round 2: use", "Round 3: require"] {
        for sid in [1, 2, 3] {
            follow_at(sid, round, &mut page, &mut ensemble);
            ensemble.wait_until_serving(&[1, 2, 3], WAIT_MAX);
            client = ensemble.move_session(&client, sid);
            create_persistent(&mut client, &format!("/{round} {sid}"), None);
        }
    }
    assert_secured(&mut page, &mut ensemble);

    ensemble.install_package(4);
    give_files_to(&mut ensemble, 4);
    let mut changing_servers = super::changing_servers::read_page_with_client_ports();
    let printed = changing_servers.follow("Add a server", &mut ensemble);
    assert!(
        printed.contains("without loss of the quorum: 1"),
        "{printed}"
    );
}

#[test]
fn a_reconfig_closes_the_plain_port_and_its_connections() {
    let (mut page, mut ensemble) = prepare();
    for sid in [1, 2, 3] {
        follow_at(sid, "Round 1: accept", &mut page, &mut ensemble);
        ensemble.wait_until_serving(&[1, 2, 3], WAIT_MAX);
    }
    assert_secured(&mut page, &mut ensemble);
    let attackers = [1, 2, 3].map(|sid| (sid, connect(ensemble.address(sid))));
    page.follow("Close the plain port", &mut ensemble);
    for (sid, mut attacker) in attackers {
        let has_closed = || ensemble.output(sid).contains("closed a client port");
        wait_for_value("a closed port", &true, has_closed);
        assert!(attacker.call(get_data("/")).is_err());
        assert!(TcpStream::connect(ensemble.address(sid)).is_err());
    }
    page.run("zk create /after", &mut ensemble);
    let last_round = r#"ssh zk1 "cat >> /etc/zk-server/zoo.cfg && systemctl restart zk-server" <<EOF
sessionRequireClientSASLAuth=true
admin.forceHttps=true
admin.needClientAuth=true
EOF"#;
    page.run(last_round, &mut ensemble);
    page.run(
        "zk --server zk1:2281 --waitforconnection get /after",
        &mut ensemble,
    );
    assert!(TcpStream::connect(ensemble.address(1)).is_err());
}

#[test]
fn a_narrower_address_closes_only_the_connections_to_other_addresses() {
    let mut ensemble = Ensemble::start(&EnsembleSettings::new(&[Ours; 3]).with_reconfig_enabled());
    let mut page = read_page();
    let own = ensemble.address(1).ip();
    let port = reserve_address().port();
    let mut listen_on = |host: &str, moves: usize| {
        let line = format!("'server.1=zk1:2888:3888;{host}:{port}'");
        let reconfig = format!("zk --server zk2 --auth-file super.auth reconfig -add {line}");
        page.run(&reconfig, &mut ensemble);
        let count_moves = || ensemble.output(1).matches("clients on a new port").count();
        wait_for_value("moves of the port", &moves, count_moves);
    };
    listen_on("0.0.0.0", 1);
    let mut client = connect((own, port).into());
    let mut attacker = connect(([127, 0, 0, 2], port).into());
    listen_on("zk1", 2);
    assert!(attacker.call(get_data("/")).is_err());
    assert!(client.call(get_data("/")).is_ok());
}

#[test]
fn the_command_that_dev_tls_prints_works() {
    let directory = tempfile::tempdir().unwrap();
    let mut dev = Command::new(binary_path("zk-server"));
    dev.args(["dev", "--tls", "--port", "0", "--data"])
        .arg(directory.path());
    let (mut server, mut lines) = spawn_piped(&mut dev);
    let line = lines.find_map(|line| Some(line.ok()?.strip_prefix("  zk ")?.to_owned()));
    let zk = Command::new(binary_path("zk"))
        .args(line.unwrap_or_default().split(' '))
        .output();
    let console = lines.find_map(|line| Some(line.ok()?.strip_prefix("Web console: ")?.to_owned()));
    let url = console.unwrap_or_default() + "console/api/node?path=/";
    let curl = Command::new("curl").args(["--fail", &url]).output();
    server.kill().unwrap();
    server.wait().unwrap();
    assert!(zk.as_ref().unwrap().status.success(), "{zk:?}");
    assert!(curl.as_ref().unwrap().status.success(), "{curl:?}");
}

#[test]
fn a_protection_in_any_variable_of_java_is_not_ignored() {
    let directory = tempfile::tempdir().unwrap();
    let config = directory.path().join("zoo.cfg");
    fs::write(&config, "dataDir=/data\nclientPort=2181\n").unwrap();
    let mut check = Command::new(binary_path("zk-server"));
    run_command(check.arg("check").arg(config), "");
    for variable in zk_server::config::JVM_VARIABLES {
        check.env(variable, "-Dzookeeper.sessionRequireClientSASLAuth=true");
        // Without a JAAS file, the check warns that no client could authenticate.
        let report = String::from_utf8(check.output().unwrap().stdout).unwrap();
        assert!(
            report.contains(&format!(" {variable}: sessionRequire")),
            "{report}"
        );
    }
}
