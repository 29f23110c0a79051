//! The procedures of `docs/operators/changing-servers.md` keep all data, and `zk member` refuses
//! unsafe changes.
#![expect(clippy::unwrap_used, clippy::disallowed_methods, reason = "a test")]

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use zk_tests::ServerKind::{self, Ours};
use zk_tests::{Ensemble, EnsembleSettings, GuidePage, PeerType, program_path, read_synced_tree};

use super::reconfig::{ReconfigWriters, read_membership, voters};
use crate::common::{WAIT_MAX, connect, create_persistent, run_program, wait_for_value};

const MEMBER_SETTINGS: &str =
    "initLimit=50\nsyncLimit=10\nstandaloneEnabled=false\nreconfigEnabled=true\n";

fn read_page() -> GuidePage {
    GuidePage::read("docs/operators/changing-servers.md")
}

/// Starts three members of this kind. The fourth server is stopped and is no member.
fn start_three_of_four(kind: ServerKind) -> Ensemble {
    let settings = EnsembleSettings::new(&[kind; 3]).with_reconfig_enabled();
    Ensemble::start(&settings.set("tickTime", "2000").with_joining_member(kind))
}

/// Prepares the folder of a server as an installation does: with a `zoo.cfg`, and without an id.
fn install_server(ensemble: &Ensemble, sid: u8, settings: &str) {
    let folder = ensemble.data_dir(sid);
    fs::remove_dir_all(folder).unwrap();
    fs::create_dir(folder).unwrap();
    let config = format!(
        "dataDir={}\ntickTime=2000\nadmin.enableServer=false\n4lw.commands.whitelist=*\n{settings}",
        folder.display()
    );
    fs::write(folder.join("zoo.cfg"), config).unwrap();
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
    let mut zk = Command::new(program_path("zk"));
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
    add_remove_and_replace(Ours);
}

pub(crate) fn add_remove_and_replace(kind: ServerKind) {
    let (mut page, mut ensemble) = (read_page(), start_three_of_four(kind));
    create_persistent(&mut connect(ensemble.address(1)), "/kept", None);
    page.follow("Before you begin", &mut ensemble);
    install_server(&ensemble, 4, MEMBER_SETTINGS);
    let commands = page.commands("Add a server");
    let (add, preparation) = commands.split_last().unwrap();
    for command in preparation {
        page.run(command, &mut ensemble);
    }
    assert_typos_are_refused(&mut ensemble, kind);
    let printed = page.run(add, &mut ensemble);
    assert!(printed.contains("  server 4: follower\n"), "{printed}");
    assert!(printed.ends_with("loss of the quorum: 1\n"), "{printed}");
    assert_voters(&ensemble, &[1, 2, 3, 4]);
    page.follow("Remove a server", &mut ensemble);
    assert_voters(&ensemble, &[1, 2, 3]);

    install_server(&ensemble, 4, MEMBER_SETTINGS);
    for command in preparation {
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
    let mut ensemble = Ensemble::start(&EnsembleSettings::new(&[Ours; 3]));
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
    let mut ensemble = Ensemble::new(&EnsembleSettings::new(&[Ours; 3]).with_reconfig_enabled());
    let first = ensemble.address(1);
    install_server(
        &ensemble,
        1,
        &format!("clientPort=2181\nclientPortAddress={}\n", first.ip()),
    );
    ensemble.spawn(1);
    wait_for_value("serving", &true, || ensemble.status(1).is_some());
    let mut client = connect(first);
    create_persistent(&mut client, "/kept", None);
    assert_refused(&ensemble, &["remove", "1"], "is standalone");

    let mut page = read_page();
    page.follow("Grow from one server to three", &mut ensemble);
    _ = ensemble.move_session(&client, 1);
    for sid in [2, 3] {
        install_server(&ensemble, sid, MEMBER_SETTINGS);
        for command in page.commands("Add a server") {
            page.run(&command.replace('4', &sid.to_string()), &mut ensemble);
        }
    }
    assert_voters(&ensemble, &[1, 2, 3]);
    // Server 1 leads, and zk is connected to it.
    run_program(&mut member_command(&ensemble, &["remove", "1"]), "");
    ensemble.kill(1);
    assert_voters(&ensemble, &[2, 3]);
    assert!(read_synced_tree(ensemble.address(3)).contains_key("/kept"));
}

#[test]
fn the_first_zoo_cfg_undoes_a_reconfig_only_together_with_a_restore() {
    let mut ensemble = Ensemble::start(&EnsembleSettings::new(&[Ours; 3]).with_reconfig_enabled());
    create_persistent(&mut connect(ensemble.address(1)), "/kept", None);
    run_program(&mut member_command(&ensemble, &["remove", "3"]), "");
    let write_first_files = |ensemble: &mut Ensemble| {
        for sid in ensemble.running_sids() {
            ensemble.stop(sid);
        }
        for sid in ensemble.sids() {
            let folder = ensemble.data_dir(sid);
            fs::copy(folder.join("zoo.cfg.bak"), folder.join("zoo.cfg")).unwrap();
        }
    };
    write_first_files(&mut ensemble);
    ensemble.spawn_each(&[1, 2]);
    assert_voters(&ensemble, &[1, 2]);
    let warning = "ignoring the members in the configuration file";
    assert!(ensemble.output(1).contains(warning));

    write_first_files(&mut ensemble);
    read_page().follow("Force other members", &mut ensemble);
    let mut restore = GuidePage::read("docs/operators/backup-and-restore.md");
    let export = format!("export ZK_SERVER={}", ensemble.address(1));
    restore.run(&export, &mut ensemble);
    restore.follow("Restore", &mut ensemble);
    assert_voters(&ensemble, &[1, 2, 3]);
    assert!(read_synced_tree(ensemble.address(3)).contains_key("/kept"));
}

#[test]
fn a_copy_of_the_data_does_not_start_with_the_members_of_the_original() {
    let settings = EnsembleSettings::new(&[Ours; 3]).with_reconfig_enabled();
    let mut original = Ensemble::start(&settings);
    run_program(&mut member_command(&original, &["remove", "3"]), "");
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
    let mut ensemble = start_three_of_four(Ours);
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
    ensemble.kill(3);
    ensemble.wait_until_serving(&[1, 2], WAIT_MAX);
    assert_refused(&ensemble, &["remove", "2"], "would lose the quorum: 1 of 2");
    assert_eq!(voters(&read_membership(&ensemble, 1).unwrap()), [1, 2, 3]);
    ensemble.spawn(4);
    run_program(&mut member_command(&ensemble, &["replace", "3", &line]), "");
    assert_voters(&ensemble, &[1, 2, 4]);
}

#[test]
fn a_change_is_refused_if_the_membership_changed_during_the_wait() {
    let mut ensemble = start_three_of_four(Ours);
    let line = ensemble.reconfig_line(4, PeerType::Participant);
    let mut add = member_command(&ensemble, &["add", &line]);
    let mut add = add.stderr(Stdio::piped()).spawn().unwrap();
    let mut errors = BufReader::new(add.stderr.take().unwrap())
        .lines()
        .map(Result::unwrap);
    assert!(errors.any(|line| line.contains("waiting for server 4")));
    run_program(&mut member_command(&ensemble, &["remove", "2"]), "");
    ensemble.spawn(4);
    let error = errors.last().unwrap();
    assert!(error.contains("another client has changed"), "{error}");
    assert_eq!(add.wait().unwrap().code(), Some(1));
    assert_voters(&ensemble, &[1, 3]);
}
