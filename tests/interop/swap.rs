//! Replaces the servers of a running ensemble of Apache by ours, one at a time and on the same
//! data, and back again. Meanwhile clients of kazoo lock, count, watch, create znodes and own
//! ephemerals. No client may lose its session, and no acknowledged write may be lost.

use std::time::Duration;

use zk_tests::{
    Ensemble, EnsembleSettings, FaultyDisk, ServerKind, SyncFault, check_members, read_synced_tree,
};

use crate::common::{
    WAIT_MAX, connect, create_persistent, python_command, send_input, spawn_piped,
    stop_and_check_files, wait_for_value,
};

/// How long clients work before the next server is replaced.
const TIME_BETWEEN_SWAPS: Duration = Duration::from_millis(1500);

#[test]
fn an_ensemble_of_apache_becomes_ours_and_apaches_again_under_clients() {
    swap_under_clients(Ensemble::new(&three_of_apache()));
}

#[test]
fn the_same_works_with_tls_and_sasl_for_servers_and_clients() {
    swap_under_clients(Ensemble::new_secured(&three_of_apache()));
}

/// The log thread of Apache's 3.8.0 dies if the leader disappears during a sync (ZOOKEEPER-4409).
/// The follower has applied the queued transactions, and never logs them.
#[test]
fn our_server_repairs_the_log_of_an_apache_follower_that_lacks_the_end_of_an_epoch() {
    // The leader drops a follower that acknowledges nothing for `syncLimit` ticks.
    let settings = EnsembleSettings::new(&[ServerKind::Apache; 3]).set("syncLimit", "1000");
    let mut ensemble = Ensemble::start(&settings);
    let leader = ensemble.wait_until_all_serve(WAIT_MAX);
    let follower = ensemble.other_sids(leader)[0];
    let mut writer = connect(ensemble.address(leader));
    create_persistent(&mut writer, "/first", None);
    _ = read_synced_tree(ensemble.address(follower));
    let disk = FaultyDisk::new(ensemble.process(follower), SyncFault::Hangs(WAIT_MAX));
    for number in 0..20 {
        create_persistent(&mut writer, &format!("/{number}"), None);
        _ = read_synced_tree(ensemble.address(follower));
    }
    // Without a quorum, the follower logs nothing else until its sync has ended.
    let others = ensemble.other_sids(follower);
    ensemble.kill_each(&others);
    wait_for_value("an election", &true, || ensemble.status(follower).is_none());
    drop(disk);
    ensemble.spawn_each(&others);
    ensemble.wait_until_all_serve(WAIT_MAX);
    let tree = check_members(&ensemble, &[]);
    stop_and_check_files(&mut ensemble, &tree);

    ensemble.spawn_each(&others);
    ensemble.wait_until_serving(&others, WAIT_MAX);
    ensemble.set_server_kind(follower, ServerKind::Ours);
    ensemble.spawn(follower);
    ensemble.wait_until_all_serve(WAIT_MAX);
    assert!(read_synced_tree(ensemble.address(follower)).contains_key("/19"));
}

fn three_of_apache() -> EnsembleSettings {
    EnsembleSettings::new(&[ServerKind::Apache; 3])
}

fn swap_under_clients(mut ensemble: Ensemble) {
    ensemble.spawn_each(&[1, 2, 3]);
    ensemble.wait_until_all_serve(WAIT_MAX);
    let hosts = [1, 2, 3].map(|sid| ensemble.address(sid).to_string());
    let mut command = python_command("kazoo_swap.py", &hosts.join(","));
    let (mut clients, mut lines) = spawn_piped(&mut command);
    assert_eq!(lines.next().unwrap().unwrap(), "ready");

    for kind in [ServerKind::Ours, ServerKind::Apache] {
        for sid in ensemble.sids() {
            std::thread::sleep(TIME_BETWEEN_SWAPS);
            _ = ensemble.stop(sid);
            ensemble.set_server_kind(sid, kind);
            ensemble.spawn(sid);
            let leader = ensemble.wait_until_all_serve(WAIT_MAX);
            let leads = ensemble.server_kind(leader);
            println!("member {sid} is {kind:?}; member {leader}, {leads:?}, leads");
        }
    }
    std::thread::sleep(TIME_BETWEEN_SWAPS);

    send_input(&mut clients, "stop\n");
    let report: serde_json::Value = serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap();
    assert!(clients.wait().unwrap().success());
    println!("{report}");
    assert_eq!(report["problems"], serde_json::json!([]));
    let acknowledged = report["acknowledged"].as_object().unwrap();
    for (client, count) in acknowledged {
        assert!(
            count.as_u64().unwrap() > 20,
            "{client}: too few acknowledged operations"
        );
    }
    // The clients have noticed that their servers stopped.
    assert!(report["suspended"].as_u64().unwrap() > 0);

    let tree = check_members(&ensemble, &[]);
    stop_and_check_files(&mut ensemble, &tree);
}
