//! Corrupt files, and leaders without the committed history, never cost the last copy of a write.

use std::fs;
use std::path::PathBuf;

use zk_proto::CreateMode;
use zk_testkit::raw::exists;
use zk_tests::{Ensemble, EnsembleSettings, GuidePage, ServerKind, create};

use crate::common::{WAIT_MAX, connect, create_persistent, wait_for_value};

#[test]
fn a_follower_with_corrupt_files_copies_the_data_and_votes_again() {
    let mut ensemble = Ensemble::start_secured(&EnsembleSettings::new(&[ServerKind::Ours; 3]));
    let leader = ensemble.wait_until_all_serve(WAIT_MAX);
    let sid = leader % 3 + 1;
    create_persistent(&mut connect(ensemble.address(sid)), "/app", None);
    for (repairs, (prefix, corruption)) in (1..).zip([
        ("log.", flip_bit as fn(&mut Vec<u8>)),
        ("snapshot.", |bytes| drop(bytes.splice(..8, *b"garbage!"))),
        ("currentEpoch", Vec::clear),
    ]) {
        ensemble.stop(sid);
        corrupt_files(&ensemble, sid, prefix, corruption);
        ensemble.spawn(sid);
        ensemble.wait_until_all_serve(WAIT_MAX);
        assert!(has_znode(&ensemble, sid, "/app"), "{prefix}");
        // A repair keeps its own copy and the one before.
        wait_for_copies(&ensemble, sid, "corrupt", repairs.min(2));
    }
    ensemble.kill(leader);
    ensemble.wait_until_serving(&ensemble.running_sids(), WAIT_MAX);
    wait_for_copies(&ensemble, sid, "committed", 0);
}

#[test]
fn an_operator_gets_back_the_writes_that_a_majority_has_lost() {
    let mut ensemble = Ensemble::start_secured(&EnsembleSettings::new(&[ServerKind::Ours; 3]));
    lose_write_of_member_3(&mut ensemble);
    assert!(
        ensemble
            .output(3)
            .contains("the leader lacks committed transactions")
    );
    restart(&mut ensemble, &[3]);
    wait_for_copies(&ensemble, 3, "committed", 1);

    let copy = files(&ensemble, 3, "quarantine.");
    let copy = copy
        .iter()
        .find_map(|path| path.to_str()?.strip_suffix(".committed"));
    let (_, number) = copy.unwrap().rsplit_once('.').unwrap();
    let mut page = GuidePage::read("docs/operators/quarantine.md")
        .replace("zk-server 1", &format!("zk-server {number}"))
        .replace("quarantine.1.", &format!("quarantine.{number}."));
    let printed = page.follow("Look at the copies", &mut ensemble);
    assert!(
        printed.contains(&format!("{number}  committed  2")),
        "{printed}"
    );
    assert!(printed.contains(".committed --output copy.zk"), "{printed}");
    assert!(!has_znode(&ensemble, 3, "/app"));
    page.follow("Get lost writes back", &mut ensemble);
    assert!(has_znode(&ensemble, 3, "/app"));
    page.follow("Remove a copy", &mut ensemble);
    wait_for_copies(&ensemble, 3, "committed", 0);
}

/// Members 1 and 2 start from copies of their disks without `/app`, and reach a higher zxid. Then
/// member 3 returns and stops. Without its cluster id, as with Apache's data, it follows them.
pub(crate) fn lose_write_of_member_3(ensemble: &mut Ensemble) {
    let old_disks = [1, 2].map(|sid| (sid, ensemble.directory().join(format!("old-{sid}"))));
    for (sid, old) in &old_disks {
        create_persistent(
            &mut connect(ensemble.address(*sid)),
            &format!("/{sid}"),
            None,
        );
        ensemble.stop(*sid);
        ensemble.back_up_data(*sid, old);
        ensemble.spawn(*sid);
        ensemble.wait_until_all_serve(WAIT_MAX);
    }
    create_persistent(&mut connect(ensemble.address(3)), "/app", None);
    ensemble.stop(3);
    for (sid, old) in &old_disks {
        ensemble.kill(*sid);
        ensemble.replace_data(*sid, old);
    }
    ensemble.spawn_each(&[1, 2]);
    ensemble.wait_until_serving(&[1, 2], WAIT_MAX);
    while epoch(ensemble, 1, "currentEpoch") <= epoch(ensemble, 3, "acceptedEpoch") {
        restart(ensemble, &[1, 2]);
    }
    create_persistent(&mut connect(ensemble.address(1)), "/later", None);
    ensemble.spawn(3);
    assert_eq!(ensemble.wait_for_exit(3, WAIT_MAX), Some(3));
    assert!(ensemble.output(3).contains("began as copies"));
    fs::remove_file(ensemble.data_dir(3).join("version-2/clusterId")).unwrap();
    ensemble.spawn(3);
    ensemble.wait_until_all_serve(WAIT_MAX);
    wait_for_copies(ensemble, 3, "committed", 1);
}

#[test]
fn a_standalone_server_whose_files_are_cut_stops_and_loses_nothing() {
    let mut server = Ensemble::start_secured(&EnsembleSettings::standalone(ServerKind::Ours));
    cut_log_and_write(&mut server, 1);
    server.spawn(1);
    server.wait_until_all_serve(WAIT_MAX);
    assert!(has_znode(&server, 1, "/app") && !has_znode(&server, 1, "/refused"));

    // No write follows this time.
    corrupt_files(&server, 1, "snapshot.", Vec::clear);
    assert_eq!(server.stop(1), Some(1));
    server.spawn(1);
    server.wait_until_all_serve(WAIT_MAX);
    assert!(has_znode(&server, 1, "/app"));
    wait_for_copies(&server, 1, "corrupt", 2);
}

#[test]
fn a_member_whose_log_is_cut_saves_its_memory_and_is_repaired() {
    let settings = EnsembleSettings::new(&[ServerKind::Ours; 3]);
    let mut ensemble = Ensemble::start_secured(&settings);
    // Without member 1, each write needs the disk of member 3.
    ensemble.stop(1);
    ensemble.wait_until_serving(&[2, 3], WAIT_MAX);
    cut_log_and_write(&mut ensemble, 3);
    ensemble.spawn_each(&[1, 3]);
    ensemble.wait_until_all_serve(WAIT_MAX);
    assert!(has_znode(&ensemble, 3, "/app"));
    let mut page =
        GuidePage::read("docs/operators/quarantine.md").replace("1.committed", "*.rescued");
    let commands = page.commands("Get lost writes back");
    let printed: String = commands
        .iter()
        .take(3)
        .map(|command| page.run(command, &mut ensemble))
        .collect();
    assert!(printed.contains("/app"), "{printed}");
}

#[test]
fn a_corrupt_standalone_server_stops_with_advice_and_moves_nothing() {
    let mut server = Ensemble::start_secured(&EnsembleSettings::standalone(ServerKind::Ours));
    create_persistent(&mut connect(server.address(1)), "/app", None);
    server.stop(1);
    corrupt_files(&server, 1, "log.", flip_bit);
    let before = files(&server, 1, "");
    server.spawn(1);
    assert_eq!(server.wait_for_exit(1, WAIT_MAX), Some(1));
    assert!(server.output(1).contains("use `zk restore`"));
    assert_eq!(files(&server, 1, ""), before);
}

/// Creates `/app` and cuts the log. The server must stop instead of acknowledging the next write.
fn cut_log_and_write(ensemble: &mut Ensemble, sid: u8) {
    let mut client = connect(ensemble.address(sid));
    create_persistent(&mut client, "/app", None);
    corrupt_files(ensemble, sid, "log.", Vec::clear);
    client
        .call(create("/refused", None, CreateMode::Persistent))
        .unwrap_err();
    assert_eq!(ensemble.wait_for_exit(sid, WAIT_MAX), Some(1));
    assert!(
        ensemble
            .output(sid)
            .contains("another process cut or overwrote")
    );
}

fn restart(ensemble: &mut Ensemble, sids: &[u8]) {
    ensemble.kill_each(sids);
    ensemble.spawn_each(sids);
    ensemble.wait_until_serving(&ensemble.running_sids(), WAIT_MAX);
}

fn files(ensemble: &Ensemble, sid: u8, prefix: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(ensemble.data_dir(sid).join("version-2")).unwrap();
    let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| {
        path.file_name()
            .unwrap()
            .to_string_lossy()
            .starts_with(prefix)
    });
    paths.sort();
    paths
}

pub(super) fn corrupt_files(ensemble: &Ensemble, sid: u8, prefix: &str, corrupt: fn(&mut Vec<u8>)) {
    for path in files(ensemble, sid, prefix) {
        let mut bytes = fs::read(&path).unwrap();
        corrupt(&mut bytes);
        fs::write(path, bytes).unwrap();
    }
}

/// Flips a bit in the first transaction of a log.
#[expect(
    clippy::ptr_arg,
    reason = "other kinds of corruption change the length"
)]
fn flip_bit(log: &mut Vec<u8>) {
    *log.get_mut(50).unwrap() ^= 1;
}

fn epoch(ensemble: &Ensemble, sid: u8, file: &str) -> u32 {
    let path = ensemble.data_dir(sid).join("version-2").join(file);
    fs::read_to_string(path).unwrap().parse().unwrap()
}

#[track_caller]
fn wait_for_copies(ensemble: &Ensemble, sid: u8, kind: &str, count: i64) {
    let metric = format!("quarantined_{kind}_copies");
    wait_for_value(&metric, &count, || ensemble.mntr_stats(sid).number(&metric));
}

pub(crate) fn has_znode(ensemble: &Ensemble, sid: u8, path: &str) -> bool {
    let reply = connect(ensemble.address(sid)).call(exists(path, false));
    reply.unwrap().response.is_some()
}
