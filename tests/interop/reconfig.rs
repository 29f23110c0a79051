//! Membership changes through other clients, and in ensembles with Apache's servers.

use std::process::Command;

use zk_proto::quorum::EnsembleConfig;
use zk_tests::ServerKind::{self, Apache, Ours};
use zk_tests::{Ensemble, EnsembleSettings, PeerType, binary_path, check_members};

use crate::common::{WAIT_MAX, python_command, run_command};
use crate::e2e::changing_servers::change_servers_of_apache;
use crate::e2e::reconfig::{
    ReconfigWriters, incremental_reconfig, read_membership, send_reconfig, voters,
    wait_for_membership, wait_for_stored_membership,
};

const ZKCLI: &str = "/usr/share/zookeeper/bin/zkCli.sh";
/// The super user, in the form that `zk` accepts.
const SUPER_USER: &str = "digest:super:golden";

#[test]
fn kazoo_zk_and_zkcli_change_the_membership_through_any_member() {
    let settings = EnsembleSettings::new(&[Ours; 3]).with_reconfig_enabled();
    let mut ensemble = Ensemble::start(&settings.with_joining_member(Ours));
    ensemble.spawn(4);
    ensemble.wait_until_all_serve(WAIT_MAX);
    let all = [1, 2, 3, 4];
    let joining = ensemble.reconfig_line(4, PeerType::Participant);
    let mut kazoo = python_command("kazoo_reconfig.py", &ensemble.address(4).to_string());
    let (printed, _) = run_command(kazoo.arg(&joining), "");
    let config: EnsembleConfig = printed.parse().unwrap();
    assert_eq!(voters(&config), all.map(i64::from));
    wait_for_membership(&mut ensemble, &all, &config);

    let observing = ensemble.reconfig_line(4, PeerType::Observer);
    let mut zk = Command::new(binary_path("zk"));
    let server = ensemble.address(3).to_string();
    zk.args(["--server", &server, "--auth", SUPER_USER]);
    let version = format!("{:x}", config.version().0);
    zk.args(["reconfig", "-v", &version, "-add", &observing]);
    let (printed, _) = run_command(&mut zk, "");
    let (_, printed) = printed.split_once('\n').unwrap();
    let config: EnsembleConfig = printed.parse().unwrap();
    assert_eq!(config.observers().count(), 1);
    wait_for_membership(&mut ensemble, &all, &config);

    let three = [1, 2, 3].map(|sid| ensemble.reconfig_line(sid, PeerType::Participant));
    let members = three.join(",");
    let mut zkcli = Command::new(ZKCLI);
    zkcli.args(["-server", &ensemble.address(1).to_string()]);
    let script = format!("addauth digest super:golden\nreconfig -members {members}\nquit\n");
    let (printed, _) = run_command(&mut zkcli, &script);
    assert!(
        printed.contains("Committed new configuration:"),
        "{printed}"
    );
    let config = read_membership(&ensemble, 1).unwrap();
    assert_eq!(config.servers().len(), 3);
    wait_for_membership(&mut ensemble, &[1, 2, 3], &config);
}

#[test]
fn zk_member_changes_an_ensemble_of_apache() {
    change_servers_of_apache();
}

#[test]
fn a_server_of_ours_joins_an_ensemble_of_apache() {
    reconfigure_mixed_ensemble([Ours, Apache, Apache], Ours);
}

#[test]
fn a_server_of_apache_joins_an_ensemble_of_ours() {
    reconfigure_mixed_ensemble([Apache, Ours, Ours], Apache);
}

/// Tests an ensemble whose leader is of one kind. A server of the other kind joins, and a voter
/// becomes an observer. Then a server of the other kind starts from the files of each member.
fn reconfigure_mixed_ensemble(kinds: [ServerKind; 3], joiner: ServerKind) {
    let settings = EnsembleSettings::new(&kinds)
        .with_reconfig_enabled()
        .with_joining_member(joiner);
    let mut ensemble = Ensemble::start(&settings);
    let leader = ensemble.wait_until_serving(&[1, 2, 3], WAIT_MAX);
    assert_eq!(ensemble.server_kind(leader), kinds[2]);
    let writers = ReconfigWriters::start(&ensemble);
    writers.wait_for_writes();
    ensemble.spawn(4);
    ensemble.wait_until_all_serve(WAIT_MAX);
    let all = [1, 2, 3, 4];
    let line = ensemble.reconfig_line(4, PeerType::Participant);
    let four = send_reconfig(&ensemble, 1, incremental_reconfig(&[line], &[])).unwrap();
    assert_eq!(voters(&four), [1, 2, 3, 4]);
    wait_for_membership(&mut ensemble, &all, &four);
    writers.wait_for_writes();
    let line = ensemble.reconfig_line(1, PeerType::Observer);
    let observed = send_reconfig(&ensemble, 4, incremental_reconfig(&[line], &[])).unwrap();
    wait_for_membership(&mut ensemble, &all, &observed);
    writers.wait_for_writes();
    let ledgers = writers.stop();
    check_members(&ensemble, &ledgers);
    wait_for_stored_membership(&ensemble, &all, &observed);
    for sid in all {
        _ = ensemble.stop(sid);
        let other = match ensemble.server_kind(sid) {
            Ours => Apache,
            Apache => Ours,
        };
        ensemble.set_server_kind(sid, other);
    }
    ensemble.spawn_each(&all);
    wait_for_membership(&mut ensemble, &all, &observed);
    let line = ensemble.reconfig_line(1, PeerType::Participant);
    let four = send_reconfig(&ensemble, 2, incremental_reconfig(&[line], &[])).unwrap();
    wait_for_membership(&mut ensemble, &all, &four);
    check_members(&ensemble, &ledgers);
    wait_for_stored_membership(&ensemble, &all, &four);
}
