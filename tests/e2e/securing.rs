//! The procedures of `docs/operators/tls-and-sasl.md` work, and so does `zk-server dev --tls`.
#![expect(clippy::disallowed_methods, reason = "a test")]

use std::fs;
use std::net::TcpStream;
use std::process::Command;

use zk_testkit::raw::get_data;
use zk_tests::ServerKind::Ours;
use zk_tests::{
    Ensemble, EnsembleSettings, GuidePage, program_path, read_synced_tree, reserve_address,
};

use crate::common::{
    WAIT_MAX, connect, create_persistent, run_program, spawn_piped, wait_for_value,
};

fn read_page() -> GuidePage {
    GuidePage::read("docs/operators/tls-and-sasl.md").replace("DNS:", "IP:")
}

/// Starts three members without TLS, and gives them their files.
fn prepare() -> (GuidePage, Ensemble) {
    let mut page = read_page();
    let settings = EnsembleSettings::new(&[Ours; 3]).with_reconfig_enabled();
    let mut ensemble = Ensemble::start(&settings.with_joining_member(Ours));
    page.follow("Create a CA", &mut ensemble);
    for sid in [1, 2, 3] {
        follow_at(sid, "Give each server its files", &mut page, &mut ensemble);
    }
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
    assert!(printed.contains("x509: CN=admin"), "{printed}");
    assert_eq!(printed.matches(" follower ").count(), 2, "{printed}");
}

#[test]
fn a_new_ensemble_is_secured_and_its_certificates_are_renewed() {
    let (mut page, mut ensemble) = prepare();
    for sid in [1, 2, 3] {
        ensemble.stop(sid);
    }
    for sid in [1, 2, 3] {
        ensemble.wipe_data(sid);
        let checked = follow_at(sid, "Secure a new ensemble", &mut page, &mut ensemble);
        assert!(checked.contains("keyStore: CN="), "{checked}");
        assert!(!checked.contains("refuse this"), "{checked}");
    }
    ensemble.wait_until_serving(&[1, 2, 3], WAIT_MAX);
    assert_secured(&mut page, &mut ensemble);

    follow_at(1, "Renew a certificate", &mut page, &mut ensemble);
    let count_reloads = || {
        ensemble
            .output(1)
            .matches("reloaded the TLS stores")
            .count()
            .min(1)
    };
    wait_for_value("reloads", &1, count_reloads);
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

    // The first start writes the `zoo.cfg`.
    ensemble.spawn(4);
    ensemble.kill(4);
    for heading in ["Give each server its files", "Secure a new ensemble"] {
        follow_at(4, heading, &mut page, &mut ensemble);
    }
    let printed = page.follow("Add a server", &mut ensemble);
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
    let strangers = [1, 2, 3].map(|sid| (sid, connect(ensemble.address(sid))));
    page.follow("Close the plain port", &mut ensemble);
    for (sid, mut stranger) in strangers {
        let has_closed = || ensemble.output(sid).contains("closed a client port");
        wait_for_value("a closed port", &true, has_closed);
        assert!(stranger.call(get_data("/")).is_err());
        assert!(TcpStream::connect(ensemble.address(sid)).is_err());
    }
    page.run("zk create /after", &mut ensemble);
    ensemble.stop(1);
    ensemble.spawn(1);
    page.run(
        "zk --server zk1:2281 --waitforconnection get /after",
        &mut ensemble,
    );
    assert!(TcpStream::connect(ensemble.address(1)).is_err());
}

/// The line names no address, so `secureClientPortAddress` applies.
#[test]
fn the_secure_port_can_take_the_place_of_the_plain_port_and_keeps_its_address() {
    let (mut page, mut ensemble) = prepare();
    follow_at(1, "Round 1: accept", &mut page, &mut ensemble);
    ensemble.wait_until_serving(&[1, 2, 3], WAIT_MAX);
    let reconfig = "zk --server zk2 --auth-file super.auth reconfig -add";
    page.run(
        &format!("{reconfig} 'server.1=zk1:2888:3888;;2181'"),
        &mut ensemble,
    );
    let get = "zk --server zk1:2181 --tls-ca ca.pem --tls-cert admin.crt --tls-key admin.key \
               --waitforconnection sync /";
    page.run(get, &mut ensemble);
    let elsewhere = (ensemble.address(4).ip(), ensemble.address(1).port());
    assert!(TcpStream::connect(elsewhere).is_err());

    ensemble.stop(1);
    let report = page.run(
        "ssh zk1 zk-server check /etc/zk-server/zoo.cfg",
        &mut ensemble,
    );
    let secure = format!(
        "the secure client port 2181 on {}:",
        ensemble.address(1).ip()
    );
    assert!(report.contains(&secure), "{report}");
    assert!(!report.contains("access to the client port"), "{report}");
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
    let mut stranger = connect(([127, 0, 0, 2], port).into());
    listen_on("zk1", 2);
    assert!(stranger.call(get_data("/")).is_err());
    assert!(client.call(get_data("/")).is_ok());
}

#[test]
fn the_super_user_of_the_page_can_use_zk_and_curl() {
    // Without reconfigs, the harness writes each `zoo.cfg` again at every start.
    let settings = EnsembleSettings::new(&[Ours; 3]).with_reconfig_enabled();
    let mut ensemble = Ensemble::start(&settings.with_admin_server());
    let mut page = read_page();
    page.follow("Create the super user", &mut ensemble);
    ensemble.wait_until_all_serve(WAIT_MAX);
    let printed = page.run(
        "zk --server zk1 --auth-file super.auth whoami",
        &mut ensemble,
    );
    assert!(printed.contains("super: "), "{printed}");
    let shed = r#"curl --fail -H @super.header -d '{"percentage": 0}' zk1:8080/commands/shed"#;
    page.run(shed, &mut ensemble);
}

#[test]
fn a_secured_ensemble_of_one_grows() {
    let mut page = read_page();
    let settings = EnsembleSettings::new(&[Ours]).with_reconfig_enabled();
    let mut ensemble = Ensemble::start(&settings.with_joining_member(Ours));
    create_persistent(&mut connect(ensemble.address(1)), "/kept", None);
    page.follow("Create a CA", &mut ensemble);
    // The first start writes the `zoo.cfg`.
    ensemble.spawn(2);
    for sid in [2, 1] {
        ensemble.kill(sid);
    }
    for sid in [1, 2] {
        for heading in ["Give each server its files", "Secure a new ensemble"] {
            follow_at(sid, heading, &mut page, &mut ensemble);
        }
    }
    ensemble.wait_until_serving(&[1], WAIT_MAX);
    page.run("export ZK_SERVER=zk1:2181", &mut ensemble);
    let mut printed = String::new();
    for command in page.commands("Add a server") {
        printed = page.run(&command.replace('4', "2"), &mut ensemble);
    }
    assert!(printed.contains(": leader\n"), "{printed}");
    assert!(printed.contains(": follower\n"), "{printed}");
    assert!(read_synced_tree(ensemble.address(2)).contains_key("/kept"));
}

#[test]
fn the_command_that_dev_tls_prints_works() {
    let folder = tempfile::tempdir().unwrap();
    let mut dev = Command::new(program_path("zk-server"));
    dev.args(["dev", "--tls", "--port", "0", "--data"])
        .arg(folder.path());
    let (mut server, mut lines) = spawn_piped(&mut dev);
    let line = lines.find_map(|line| Some(line.ok()?.strip_prefix("  zk ")?.to_owned()));
    let zk = Command::new(program_path("zk"))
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
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("zoo.cfg");
    fs::write(&config, "dataDir=/data\nclientPort=2181\n").unwrap();
    let mut check = Command::new(program_path("zk-server"));
    run_program(check.arg("check").arg(config), "");
    for variable in zk_server::config::JVM_VARIABLES {
        check.env(variable, "-Dzookeeper.sessionRequireClientSASLAuth=true");
        let errors = String::from_utf8(check.output().unwrap().stderr).unwrap();
        assert!(
            errors.contains(&format!(" {variable}: sessionRequire")),
            "{errors}"
        );
    }
}
