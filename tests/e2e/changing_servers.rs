//! The procedures of `docs/operators/changing-servers.md` keep all data, and `zk member` refuses
//! unsafe changes.

use std::fs;
use std::io::{BufRead, BufReader};
use std::iter::zip;
use std::process::{Command, Stdio};

use zk_testkit::ReservedPort;
use zk_tests::ServerKind::{self, Ours};
use zk_tests::{Ensemble, EnsembleSettings, GuidePage, PeerType, binary_path, read_synced_tree};

use super::backup::restore;
use super::reconfig::{ReconfigWriters, read_membership, voters};
use super::securing::give_files_to;
use crate::common::{WAIT_MAX, connect, create_persistent, run_command, wait_for_value};

fn read_page() -> GuidePage {
    // The members share one machine, so their settings name their hosts.
    GuidePage::read("docs/operators/changing-servers.md")
        .replace("sed -E '", "sed -E 's/=zk1$/=zk4/; ")
}

/// Three members of this kind. The fourth server is no member.
fn three_of_four(kind: ServerKind) -> EnsembleSettings {
    let settings = EnsembleSettings::new(&[kind; 3]).with_reconfig_enabled();
    settings.with_joining_member(kind)
}

#[track_caller]
fn assert_voters(ensemble: &Ensemble, sids: &[u8]) {
    let expected = Some(sids.iter().copied().map(i64::from).collect());
    for &sid in sids {
        let read = || read_membership(ensemble, sid).as_ref().map(voters);
        wait_for_value(&format!("the voters at member {sid}"), &expected, read);
    }
}

fn member_command(ensemble: &Ensemble, args: &[&str]) -> Command {
    let mut zk = Command::new(binary_path("zk"));
    zk.args(["--server", &ensemble.address(1).to_string()]);
    zk.args(["--auth", "digest:super:golden", "member"])
        .args(args);
    zk
}

#[track_caller]
fn assert_refused(ensemble: &Ensemble, args: &[&str], reason: &str) {
    let output = member_command(ensemble, args).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{errors}");
    assert!(errors.contains(reason), "{errors}");
}

#[test]
fn a_server_is_added_removed_and_replaced() {
    let ensemble = Ensemble::start_secured(&three_of_four(Ours));
    add_remove_and_replace(ensemble, read_page(), give_files_to);
}

/// The page for an ensemble whose lines have client ports.
pub(super) fn read_page_with_client_ports() -> GuidePage {
    let page = read_page().replace(":3888'", ":3888;zk4:2181'");
    page.replace(":observer'", ":observer;zk4:2181'")
}

pub(crate) fn change_servers_of_apache() {
    let mut ensemble = Ensemble::start(&three_of_four(ServerKind::Apache));
    ensemble.spawn(4);
    assert_typos_are_refused(&mut ensemble, ServerKind::Apache);
    ensemble.kill(4);
    let mut page = read_page_with_client_ports();
    page.run(
        "export ZK_SERVER=zk1,zk2,zk3 ZK_AUTH_FILE=super.auth",
        &mut ensemble,
    );
    add_remove_and_replace(ensemble, page, |_, _| {});
}

fn add_remove_and_replace(
    mut ensemble: Ensemble,
    mut page: GuidePage,
    give_files: fn(&mut Ensemble, u8),
) {
    create_persistent(&mut connect(ensemble.address(1)), "/kept", None);
    page.follow("Before you begin", &mut ensemble);
    ensemble.install_package(4);
    give_files(&mut ensemble, 4);
    let printed = page.follow("Add a server", &mut ensemble);
    assert!(printed.contains("  server 4: follower\n"), "{printed}");
    assert!(printed.ends_with("loss of the quorum: 1\n"), "{printed}");
    assert_voters(&ensemble, &[1, 2, 3, 4]);
    page.follow("Remove a server", &mut ensemble);
    assert_voters(&ensemble, &[1, 2, 3]);

    ensemble.kill(3);
    ensemble.wait_until_serving(&[1, 2], WAIT_MAX);
    ensemble.install_package(4);
    give_files(&mut ensemble, 4);
    let commands = page.commands("Add a server");
    for command in commands.split_last().unwrap().1 {
        page.run(command, &mut ensemble);
    }
    page.follow("Replace a server", &mut ensemble);
    assert_voters(&ensemble, &[1, 2, 4]);
    assert!(read_synced_tree(ensemble.address(4)).contains_key("/kept"));
}

/// Server 4 serves at the client address of these lines, and another part of each line is wrong.
fn assert_typos_are_refused(ensemble: &mut Ensemble, kind: ServerKind) {
    let reason = match kind {
        Ours => "has started with another line",
        ServerKind::Apache => "cannot connect to the election port",
    };
    let line = ensemble.reconfig_line(4, PeerType::Participant);
    for (right, wrong) in [(".4:2888:", ".8:2888:"), (":3888:", ":3889:")] {
        assert_refused(ensemble, &["add", &line.replace(right, wrong)], reason);
    }
}

#[test]
fn a_disk_is_replaced_while_clients_write() {
    let mut ensemble = Ensemble::start_secured(&EnsembleSettings::new(&[Ours; 3]));
    let writers = ReconfigWriters::start(&ensemble);
    writers.wait_for_writes();
    let mut page = read_page();
    for command in page.commands("Replace a disk") {
        page.run(&command, &mut ensemble);
        if command.contains("systemctl stop") {
            ensemble.wipe_data(2);
            fs::remove_file(ensemble.data_dir(2).join("myid")).unwrap();
        }
    }
    zk_tests::check_members(&ensemble, &writers.stop());
}

#[test]
fn a_standalone_server_grows_to_three_and_its_successors_keep_the_data() {
    let settings = EnsembleSettings::standalone(Ours);
    let mut ensemble =
        Ensemble::start_secured(&settings.with_joining_member(Ours).with_joining_member(Ours));
    let mut client = connect(ensemble.address(1));
    create_persistent(&mut client, "/kept", None);
    assert_refused(&ensemble, &["remove", "1"], "is standalone");

    let mut page = read_page();
    page.follow("Grow from one server to three", &mut ensemble);
    _ = ensemble.move_session(&client, 1);
    for sid in [2, 3] {
        give_files_to(&mut ensemble, sid);
        for command in page.commands("Add a server") {
            page.run(&command.replace('4', &sid.to_string()), &mut ensemble);
        }
    }
    assert_voters(&ensemble, &[1, 2, 3]);
    // Server 1 leads, and zk is connected to it.
    page.run("zk member remove 1", &mut ensemble);
    ensemble.kill(1);
    assert_voters(&ensemble, &[2, 3]);
    assert!(read_synced_tree(ensemble.address(3)).contains_key("/kept"));
}

#[test]
fn the_first_zoo_cfg_undoes_a_reconfig_only_together_with_a_restore() {
    let mut ensemble = Ensemble::start_secured(&EnsembleSettings::new(&[Ours; 3]));
    create_persistent(&mut connect(ensemble.address(1)), "/kept", None);
    read_page().run("zk member remove 3", &mut ensemble);
    let write_first_files = |ensemble: &mut Ensemble| {
        for sid in ensemble.running_sids() {
            ensemble.stop(sid);
        }
        for sid in ensemble.sids() {
            let directory = ensemble.data_dir(sid);
            fs::copy(directory.join("zoo.cfg.bak"), directory.join("zoo.cfg")).unwrap();
        }
    };
    write_first_files(&mut ensemble);
    ensemble.spawn_each(&[1, 2]);
    assert_voters(&ensemble, &[1, 2]);
    let warning = "ignoring the members in the configuration file";
    assert!(ensemble.output(1).contains(warning));
    let report = read_page().run("zk doctor || true", &mut ensemble);
    assert!(report.contains("that are no members: 3"), "{report}");

    write_first_files(&mut ensemble);
    read_page()
        .replace("last.zk", "backup.zk")
        .follow("Force other members", &mut ensemble);
    restore(&mut ensemble);
    assert_voters(&ensemble, &[1, 2, 3]);
    assert!(read_synced_tree(ensemble.address(3)).contains_key("/kept"));
}

#[test]
fn a_copy_of_the_data_does_not_start_with_the_members_of_the_original() {
    let settings = EnsembleSettings::new(&[Ours; 3]).with_reconfig_enabled();
    let mut original = Ensemble::start(&settings);
    run_command(&mut member_command(&original, &["remove", "3"]), "");
    original.stop(1);
    let mut copy = Ensemble::start(&settings);
    copy.stop(1);
    copy.replace_data(1, &original.data_dir(1).join("version-2"));
    copy.spawn(1);
    assert_eq!(copy.wait_for_exit(1, WAIT_MAX), Some(3));
    assert!(copy.output(1).contains("an ensemble with other addresses"));
}

#[test]
fn unsafe_changes_are_refused() {
    let mut ensemble = Ensemble::start(&three_of_four(Ours));
    let line = ensemble.reconfig_line(4, PeerType::Participant);
    assert_refused(
        &ensemble,
        &["add", &line, "--wait", "1ms"],
        "has not caught up",
    );
    let mut other = Ensemble::start(
        &EnsembleSettings::new(&[Ours])
            .with_reconfig_enabled()
            .with_observer(Ours)
            .with_observer(Ours)
            .with_observer(Ours),
    );
    for (sid, reason) in [
        (1, "is leader, expected follower"),
        (2, "has the id 2, expected 4"),
        (4, "follows the leader of another ensemble"),
    ] {
        let line = other.reconfig_line(sid, PeerType::Participant);
        let line = line.replace(&format!("server.{sid}"), "server.4");
        assert_refused(&ensemble, &["add", &line], reason);
    }
    ensemble.spawn(4);
    assert_typos_are_refused(&mut ensemble, Ours);
    ensemble.kill_each(&[3, 4]);
    ensemble.wait_until_serving(&[1, 2], WAIT_MAX);
    assert_refused(&ensemble, &["remove", "2"], "would lose the quorum: 1 of 2");
    assert_eq!(voters(&read_membership(&ensemble, 1).unwrap()), [1, 2, 3]);
    ensemble.spawn(4);
    run_command(&mut member_command(&ensemble, &["replace", "3", &line]), "");
    assert_voters(&ensemble, &[1, 2, 4]);
}

/// As in the tutorials for one machine, each `zoo.cfg` has its own `clientPort`.
#[tokio::test]
async fn a_member_is_removed_although_all_share_a_host_and_their_lines_have_no_client_port() {
    let directory = tempfile::tempdir().unwrap();
    let ports = [(); 3].map(|()| [(); 3].map(|()| ReservedPort::new().unwrap()));
    let numbers = ports
        .each_ref()
        .map(|ports| ports.each_ref().map(ReservedPort::number));
    let mut shared_lines = "initLimit=30\nsyncLimit=10\nreconfigEnabled=true\n".to_owned();
    shared_lines.push_str("skipACL=yes\nstandaloneEnabled=false\nadmin.enableServer=false\n");
    for (id, [_, quorum, election]) in zip(1.., numbers) {
        shared_lines.push_str(&format!("server.{id}=127.0.0.1:{quorum}:{election}\n"));
    }
    let mut servers = Vec::new();
    for (id, [client, ..]) in zip(1.., numbers) {
        let data = directory.path().join(id.to_string());
        fs::create_dir(&data).unwrap();
        fs::write(data.join("myid"), id.to_string()).unwrap();
        let own_lines = format!("dataDir={}\nclientPort={client}\n", data.display());
        fs::write(data.join("zoo.cfg"), own_lines + &shared_lines).unwrap();
        let mut server = tokio::process::Command::new(binary_path("zk-server"));
        server.arg("start-foreground").arg(data.join("zoo.cfg"));
        servers.push(server.kill_on_drop(true).spawn().unwrap());
    }
    let addresses = numbers.map(|[client, ..]| format!("127.0.0.1:{client}"));
    let zk = |servers: &str, line: &str| {
        let mut zk = Command::new(binary_path("zk"));
        zk.args(["--waitforconnection", "--server", servers]);
        zk.args(line.split(' '));
        zk
    };
    for address in &addresses {
        run_command(&mut zk(address, "ls /"), "");
    }

    let refused = zk(&addresses[0], "member remove 1").output().unwrap();
    let errors = String::from_utf8_lossy(&refused.stderr);
    assert!(errors.contains("all members in --server"), "{errors}");
    run_command(&mut zk(&addresses.join(","), "member remove 1"), "");
    let (members, _) = run_command(&mut zk(&addresses[1], "config"), "");
    assert!(members.starts_with("server.2="), "{members}");
}

#[test]
fn a_change_is_refused_if_the_membership_changed_during_the_wait() {
    let mut ensemble = Ensemble::start(&three_of_four(Ours));
    let line = ensemble.reconfig_line(4, PeerType::Participant);
    let mut add = member_command(&ensemble, &["add", &line]);
    let mut add = add.stderr(Stdio::piped()).spawn().unwrap();
    let mut errors = BufReader::new(add.stderr.take().unwrap())
        .lines()
        .map(Result::unwrap);
    assert!(errors.any(|line| line.contains("waiting for server 4")));
    run_command(&mut member_command(&ensemble, &["remove", "2"]), "");
    ensemble.spawn(4);
    let error = errors.last().unwrap();
    assert!(error.contains("another client has changed"), "{error}");
    assert_eq!(add.wait().unwrap().code(), Some(1));
    assert_voters(&ensemble, &[1, 3]);
}
