//! A leader of each kind synchronizes a learner of the other kind, in each of the three ways: with
//! the missing transactions (DIFF), by truncating the learner's log (TRUNC), and with a snapshot
//! (SNAP). The logs of the servers show which way it was.

use std::net::SocketAddr;

use zk_proto::{CreateMode, Request};
use zk_tests::{
    Ensemble, EnsembleSettings, ServerKind, TreeDump, check_members, create, wait_until,
};

use crate::common::{WAIT_MAX, connect, create_persistent, stop_and_check_files, txn_log_contains};
use ServerKind::{Apache, Ours};

/// The number of transactions that a leader keeps in memory, at least Apache's. A learner that
/// lacks more gets a snapshot.
const TXNS_IN_MEMORY: usize = 500;
/// The number of the learner, which is the smallest. The other members are of the leader's kind.
const LEARNER_SID: u8 = 1;

/// A way to synchronize a learner.
#[derive(Debug, Clone, Copy)]
enum SyncMode {
    Diff,
    Trunc,
    Snap,
}

/// Creates `count` znodes.
fn create_znodes(address: SocketAddr, count: usize) {
    let mut client = connect(address);
    for _ in 0..count {
        let request = create("/some-", Some(b"some"), CreateMode::PersistentSequential);
        client.call_ok(request).unwrap();
    }
    client.call_ok(Request::CloseSession).unwrap();
}

/// How often the logs of the servers show that the learner was synchronized in this way.
/// Apache's server logs a message in either role. Our learner logs one where Apache's leader does
/// not.
fn count_logged_syncs(ensemble: &Ensemble, way: SyncMode) -> usize {
    let (sids, message): (&[u8], _) = match (ensemble.server_kind(LEARNER_SID), way) {
        (Apache, SyncMode::Diff) => (&[LEARNER_SID], "Getting a diff from the leader"),
        (Apache, SyncMode::Trunc) => (
            &[LEARNER_SID],
            "Truncating log to get in sync with the leader",
        ),
        (Apache, SyncMode::Snap) => (&[LEARNER_SID], "Getting a snapshot from leader"),
        (Ours, SyncMode::Diff) => (&[2, 3], "Sending DIFF zxid="),
        (Ours, SyncMode::Trunc) => (
            &[LEARNER_SID],
            "removed the transactions after this one, which no quorum had",
        ),
        (Ours, SyncMode::Snap) => (&[2, 3], "Sending snapshot last zxid of peer"),
    };
    let count = |sid: &u8| ensemble.output(*sid).matches(message).count();
    sids.iter().map(count).sum()
}

/// Starts the learner, and checks that it is synchronized in this way and no other.
fn assert_learner_syncs(ensemble: &mut Ensemble, way: SyncMode) -> TreeDump {
    let ways = [SyncMode::Diff, SyncMode::Trunc, SyncMode::Snap];
    let before = ways.map(|way| count_logged_syncs(ensemble, way));
    ensemble.spawn(LEARNER_SID);
    let leader = ensemble.wait_until_all_serve(WAIT_MAX);
    assert_ne!(leader, LEARNER_SID);
    let now = ways.map(|way| count_logged_syncs(ensemble, way));
    let expected = match way {
        SyncMode::Diff => [1, 0, 0],
        // After a truncation, the leader may also send missing transactions.
        SyncMode::Trunc => [now[0] - before[0], 1, 0],
        SyncMode::Snap => [0, 0, 1],
    };
    let seen = [now[0] - before[0], now[1] - before[1], now[2] - before[2]];
    let logs = ensemble.log_tails(&[leader, LEARNER_SID]);
    assert_eq!(seen, expected, "{way:?}: {logs}");
    create_znodes(ensemble.address(LEARNER_SID), 1);
    check_members(ensemble, &[])
}

/// Lets the learner become the leader, log a write that no other server has, and crash.
fn crash_with_uncommitted_write(ensemble: &mut Ensemble) {
    ensemble.force_leader(LEARNER_SID, WAIT_MAX, |address| create_znodes(address, 1));
    let others = ensemble.other_sids(LEARNER_SID);
    let mut client = connect(ensemble.address(LEARNER_SID));
    create_persistent(&mut client, "/kept", Some(b"some"));
    client.call_ok(Request::CloseSession).unwrap();
    let mut client = connect(ensemble.address(LEARNER_SID));
    for other in &others {
        ensemble.links().block(LEARNER_SID, *other);
    }
    client
        .send(&[create("/lost", Some(b"some"), CreateMode::Ephemeral)])
        .unwrap();
    wait_until("the leader logs /lost", WAIT_MAX, || {
        txn_log_contains(ensemble, LEARNER_SID, b"/lost")
    });
    ensemble.kill(LEARNER_SID);
    // Packets on their way are lost, not delayed.
    ensemble.links().cut(&[LEARNER_SID], &others);
    ensemble.wait_until_serving(&others, WAIT_MAX);
    ensemble.links().heal();
}

fn check_every_sync_mode(leader: ServerKind, learner: ServerKind) {
    let settings = EnsembleSettings::new(&[learner, leader, leader])
        .with_faulty_links()
        // With this setting, no leader reads missing transactions from its log.
        .with_system_property("zookeeper.snapshotSizeFactor", "-1");
    let mut ensemble = Ensemble::start(&settings);
    create_znodes(ensemble.address(LEARNER_SID), 10);

    ensemble.kill(LEARNER_SID);
    ensemble.wait_until_serving(&[2, 3], WAIT_MAX);
    create_znodes(ensemble.address(2), TXNS_IN_MEMORY / 4);
    assert_learner_syncs(&mut ensemble, SyncMode::Diff);

    crash_with_uncommitted_write(&mut ensemble);
    let tree = assert_learner_syncs(&mut ensemble, SyncMode::Trunc);
    assert!(tree.contains_key("/kept") && !tree.contains_key("/lost"));

    ensemble.kill(LEARNER_SID);
    ensemble.wait_until_serving(&[2, 3], WAIT_MAX);
    create_znodes(ensemble.address(3), 2 * TXNS_IN_MEMORY);
    assert_learner_syncs(&mut ensemble, SyncMode::Snap);

    // Now the learner has no data at all.
    ensemble.kill(LEARNER_SID);
    ensemble.wipe_data(LEARNER_SID);
    ensemble.wait_until_serving(&[2, 3], WAIT_MAX);
    let tree = assert_learner_syncs(&mut ensemble, SyncMode::Snap);
    stop_and_check_files(&mut ensemble, &tree);
}

/// The missing transactions are no longer in the leader's memory, but still in its log.
fn check_sync_from_log(leader: ServerKind, learner: ServerKind) -> Ensemble {
    let settings = EnsembleSettings::new(&[learner, leader, leader])
        .with_faulty_links()
        .with_system_property("zookeeper.snapshotSizeFactor", "1000");
    let mut ensemble = Ensemble::start(&settings);
    create_znodes(ensemble.address(LEARNER_SID), 10);
    ensemble.kill(LEARNER_SID);
    ensemble.wait_until_serving(&[2, 3], WAIT_MAX);
    create_znodes(ensemble.address(2), 2 * TXNS_IN_MEMORY);
    assert_learner_syncs(&mut ensemble, SyncMode::Diff);
    ensemble
}

#[test]
fn apaches_leader_synchronizes_our_learner_from_its_log() {
    check_sync_from_log(Apache, Ours);
}

#[test]
fn our_leader_synchronizes_apaches_learner_from_its_log() {
    let mut ensemble = check_sync_from_log(Ours, Apache);
    // Apache's leader sends a snapshot in this case.
    crash_with_uncommitted_write(&mut ensemble);
    create_znodes(ensemble.address(2), 2 * TXNS_IN_MEMORY);
    let tree = assert_learner_syncs(&mut ensemble, SyncMode::Trunc);
    assert!(tree.contains_key("/kept") && !tree.contains_key("/lost"));
}

#[test]
fn apaches_leader_synchronizes_our_learner() {
    check_every_sync_mode(Apache, Ours);
}

#[test]
fn our_leader_synchronizes_apaches_learner() {
    check_every_sync_mode(Ours, Apache);
}
