//! Members start on empty disks or on wrong volumes. Every acknowledged write is served, or the
//! member that has it stops and keeps it.

use std::fs;
use std::time::{Duration, Instant};

use zk_testkit::raw::exists;
use zk_tests::{Ensemble, EnsembleSettings, ServerKind};

use crate::common::{WAIT_MAX, connect, create_persistent, wait_for_value};

/// The exit code of a server that cannot use its data.
const EXIT_UNUSABLE_DATA: i32 = 3;
const SILENCE_WARNING: &str = "server 1 accepts connections but does not answer";

#[test]
fn a_member_with_the_volume_of_another_ensemble_stops_and_keeps_it() {
    let [mut ensemble, mut other] = [(); 2].map(|()| Ensemble::new_secured(&three_members()));
    write_and_kill(&mut ensemble, &[1, 2, 3], "/ours");
    // Each election adds one to the epoch, so the wrong volume has the highest vote.
    for path in ["/a", "/b", "/theirs"] {
        write_and_kill(&mut other, &[2, 3], path);
    }
    ensemble.replace_data(3, &other.data_dir(3).join("version-2"));

    ensemble.spawn_each(&[3, 1, 2]);
    assert_eq!(
        ensemble.wait_for_exit(3, WAIT_MAX),
        Some(EXIT_UNUSABLE_DATA)
    );
    wait_for_output(
        &ensemble,
        3,
        "no quorum has intact data of this server's history",
    );
    ensemble.wait_until_serving(&[1, 2], WAIT_MAX);
    assert!(has_znode(&ensemble, 1, "/ours") && !has_znode(&ensemble, 1, "/theirs"));

    other.replace_data(3, &ensemble.data_dir(3).join("version-2"));
    write_and_kill(&mut other, &[2, 3], "/theirs/child");
    ensemble.wipe_data(3);
    ensemble.spawn(3);
    assert_all_serve(&mut ensemble, "/ours");
}

#[test]
fn a_lost_disk_and_a_member_that_is_behind_lose_no_write() {
    for autocreate in ["true", "false"] {
        let mut ensemble = Ensemble::new_secured(&three_members().set("db.autocreate", autocreate));
        for sid in ensemble.sids() {
            fs::write(ensemble.data_dir(sid).join("initialize"), "").unwrap();
        }
        write_and_kill(&mut ensemble, &[1, 2], "/old");
        write_and_kill(&mut ensemble, &[1, 2, 3], "/all");
        write_and_kill(&mut ensemble, &[2, 3], "/new");
        ensemble.wipe_data(2);
        ensemble.spawn_each(&[1, 2]);
        wait_for_output(&ensemble, 1, "server 2 is new or has lost data");
        ensemble.spawn(3);
        assert_all_serve(&mut ensemble, "/new");
    }
}

#[test]
fn one_server_becomes_three_although_the_empty_ones_start_first() {
    let mut ensemble = Ensemble::new_secured(&three_members());
    let config_file = ensemble.data_dir(1).join("zoo.cfg");
    let member_config = fs::read_to_string(&config_file).unwrap();
    let standalone_config = format!(
        "{}secureClientPort=2281\nsecureClientPortAddress={}\n",
        member_config.replace("\nserver.", "\n#server."),
        ensemble.address(1).ip()
    );
    fs::write(&config_file, standalone_config).unwrap();
    ensemble.spawn(1);
    wait_for_value("serving", &true, || ensemble.status(1).is_some());
    create_persistent(&mut connect(ensemble.address(1)), "/only-copy", None);
    ensemble.pause(1);
    ensemble.spawn_each(&[2, 3]);
    for sid in [2, 3] {
        wait_for_output(&ensemble, sid, SILENCE_WARNING);
    }
    ensemble.resume(1);
    for sid in [2, 3] {
        wait_for_output(&ensemble, sid, "server 1 runs standalone and has data");
        assert!(ensemble.status(sid).is_none(), "member {sid} serves");
    }
    ensemble.kill(1);
    fs::write(&config_file, member_config).unwrap();
    ensemble.spawn(1);
    assert_all_serve(&mut ensemble, "/only-copy");
}

#[test]
fn two_empty_members_begin_after_a_silent_voter_has_ended() {
    let mut ensemble = Ensemble::new_secured(&three_members());
    ensemble.spawn(1);
    wait_for_output(&ensemble, 1, "waiting for a leader");
    ensemble.pause(1);
    ensemble.spawn_each(&[2, 3]);
    wait_for_output(&ensemble, 2, SILENCE_WARNING);
    ensemble.kill(1);
    ensemble.wait_until_serving(&[2, 3], WAIT_MAX);
}

fn three_members() -> EnsembleSettings {
    EnsembleSettings::new(&[ServerKind::Ours; 3])
}

/// Starts these members, creates a znode, and kills them.
fn write_and_kill(ensemble: &mut Ensemble, sids: &[u8], path: &str) {
    ensemble.spawn_each(sids);
    let leader = ensemble.wait_until_serving(sids, WAIT_MAX);
    create_persistent(&mut connect(ensemble.address(leader)), path, None);
    ensemble.kill_each(sids);
}

fn wait_for_output(ensemble: &Ensemble, sid: u8, text: &str) {
    let start = Instant::now();
    while !ensemble.output(sid).contains(text) {
        assert!(start.elapsed() < WAIT_MAX, "{}", ensemble.output(sid));
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn assert_all_serve(ensemble: &mut Ensemble, path: &str) {
    ensemble.wait_until_all_serve(WAIT_MAX);
    for sid in ensemble.sids() {
        assert!(has_znode(ensemble, sid, path), "member {sid}");
    }
}

fn has_znode(ensemble: &Ensemble, sid: u8, path: &str) -> bool {
    let reply = connect(ensemble.address(sid)).call(exists(path, false));
    reply.unwrap().response.is_some()
}
