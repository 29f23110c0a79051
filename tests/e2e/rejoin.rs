//! A member returns to its ensemble in the memory of one tree, and receives only what it lacks.

use std::ops::Range;

use zk_proto::{CreateMode, MultiOp, Request};
use zk_testkit::raw::{RawClient, create, create_op, exists};
use zk_tests::{Ensemble, EnsembleSettings, ServerKind, wait_until};

use super::admin_restore::{SUPER_USER, curl};
use crate::common::{WAIT_MAX, connect, create_persistent, txn_log_contains};

const ZNODE_BYTES: usize = 900;
const ZNODES_PER_MULTI: usize = 100;

#[test]
fn a_member_frees_its_tree_before_it_receives_a_snapshot() {
    let settings = EnsembleSettings::new(&[ServerKind::Ours; 3])
        .with_faulty_links()
        .set("commitLogCount", "1")
        .with_system_property("zookeeper.snapshotSizeFactor", "-1");
    let mut ensemble = Ensemble::start(&settings);
    let leader = ensemble.wait_until_all_serve(WAIT_MAX);
    let sid = leader % 3 + 1;
    create_znodes(&ensemble, sid, 0..1_000);
    let one_tree = ensemble.process(sid).peak_memory_bytes();
    // A second tree needs more than this. The buffers of a transfer need about half.
    let data_bytes = (1_000 * ZNODES_PER_MULTI * ZNODE_BYTES) as u64;

    // The loop allocates the first of these trees, and the log thread allocates the others.
    for (number, origin) in ["writes", "a snapshot", "the start"]
        .into_iter()
        .enumerate()
    {
        let snapshots = count_lines(&ensemble, sid, "replaced the history");
        ensemble.links().cut(&[sid], &ensemble.other_sids(sid));
        if origin == "the start" {
            ensemble.kill(sid);
            ensemble.spawn(sid);
        }
        let mut client = connect(ensemble.address(leader));
        create_persistent(&mut client, &format!("/missed-{number}"), None);
        ensemble.links().heal();
        wait_until("the member has a snapshot", WAIT_MAX, || {
            count_lines(&ensemble, sid, "replaced the history") > snapshots
        });
        ensemble.wait_until_all_serve(WAIT_MAX);
        let peak = ensemble.process(sid).peak_memory_bytes();
        assert!(
            peak < one_tree + data_bytes,
            "{peak} bytes after a tree from {origin}, {one_tree} with one tree"
        );
    }
}

#[test]
fn a_killed_leader_cuts_its_uncommitted_end_and_receives_the_difference() {
    // The difference exceeds the leader's memory and its queue. The log exceeds the snapshot.
    let settings = EnsembleSettings::new(&[ServerKind::Ours; 3])
        .with_faulty_links()
        .set("commitLogCount", "5")
        .set("limits.bytesPerPeer", "1000000");
    let mut ensemble = Ensemble::start(&settings);
    let old = ensemble.wait_until_all_serve(WAIT_MAX);
    let others = ensemble.other_sids(old);
    create_znodes(&ensemble, old, 0..100);
    let mut client = connect(ensemble.address(old));
    ensemble.links().partition(&[old], &others);
    let lost = create("/lost", None, CreateMode::Persistent);
    client.send(&[lost]).unwrap();
    wait_until("the leader logs /lost", WAIT_MAX, || {
        txn_log_contains(&ensemble, old, b"/lost")
    });
    ensemble.kill(old);
    // Packets on their way are lost, not delayed.
    ensemble.links().cut(&[old], &others);
    let leader = ensemble.wait_until_serving(&others, WAIT_MAX);
    ensemble.links().heal();
    create_znodes(&ensemble, leader, 100..125);

    let count_syncs = |ensemble: &Ensemble| {
        let stats = ensemble.mntr_stats(leader);
        [stats.number("diff_count"), stats.number("snap_count")]
    };
    let [diffs, snapshots] = count_syncs(&ensemble);
    ensemble.spawn(old);
    ensemble.wait_until_all_serve(WAIT_MAX);
    assert_eq!(count_syncs(&ensemble), [diffs + 1, snapshots]);
    assert_eq!(count_lines(&ensemble, old, "removed the transactions"), 1);
    let mut client = connect(ensemble.address(old));
    assert!(client.call_ok(exists("/124-99", false)).is_ok());
    assert!(client.call_ok(exists("/lost", false)).is_err());
}

#[test]
fn a_member_whose_snapshot_has_its_last_transaction_keeps_its_files() {
    let (mut ensemble, leader, _client) = start_with_snapshots_of_last_txn();
    for sid in ensemble.other_sids(leader).into_iter().chain([leader]) {
        assert_eq!(ensemble.stop(sid), Some(0));
        ensemble.spawn(sid);
        ensemble.wait_until_all_serve(WAIT_MAX);
    }
    for sid in ensemble.sids() {
        assert_eq!(count_lines(&ensemble, sid, "replaced the history"), 0);
        assert!(txn_log_contains(&ensemble, sid, b"/before-snapshot"));
    }
}

#[test]
fn a_member_that_is_truncated_to_its_snapshot_keeps_its_files() {
    let (mut ensemble, old, mut client) = start_with_snapshots_of_last_txn();
    let others = ensemble.other_sids(old);
    ensemble.links().partition(&[old], &others);
    let lost = create("/lost", None, CreateMode::Persistent);
    client.send(&[lost]).unwrap();
    wait_until("the leader logs /lost", WAIT_MAX, || {
        txn_log_contains(&ensemble, old, b"/lost")
    });
    ensemble.kill(old);
    ensemble.links().cut(&[old], &others);
    ensemble.wait_until_serving(&others, WAIT_MAX);
    ensemble.links().heal();

    ensemble.spawn(old);
    ensemble.wait_until_all_serve(WAIT_MAX);
    assert_eq!(count_lines(&ensemble, old, "removed the transactions"), 1);
    assert_eq!(count_lines(&ensemble, old, "replaced the history"), 0);
    assert!(txn_log_contains(&ensemble, old, b"/before-snapshot"));
}

/// Returns a quiet ensemble, its leader, and a client of the leader.
fn start_with_snapshots_of_last_txn() -> (Ensemble, u8, RawClient) {
    let settings = EnsembleSettings::new(&[ServerKind::Ours; 3])
        .with_faulty_links()
        .with_admin_server();
    let mut ensemble = Ensemble::start(&settings);
    let leader = ensemble.wait_until_all_serve(WAIT_MAX);
    let mut client = connect(ensemble.address(leader));
    create_persistent(&mut client, "/before-snapshot", None);
    let last_zxid = |sid| ensemble.status(sid).map(|status| status.zxid);
    for sid in ensemble.sids() {
        wait_until("the member has the last transaction", WAIT_MAX, || {
            last_zxid(sid) == last_zxid(leader)
        });
        let (status, body) = curl(&ensemble, sid, "snapshot?streaming=false", &[SUPER_USER]);
        assert_eq!(status, 200, "{body}");
    }
    (ensemble, leader, client)
}

/// Creates the znodes of these multis through a member, and waits until it has applied them.
fn create_znodes(ensemble: &Ensemble, sid: u8, multis: Range<usize>) {
    let mut client = connect(ensemble.address(sid));
    for multi in multis {
        let ops = (0..ZNODES_PER_MULTI).map(|number| {
            let path = format!("/{multi}-{number}");
            MultiOp::Create(create_op(
                &path,
                Some(&[1; ZNODE_BYTES]),
                CreateMode::Persistent,
            ))
        });
        client.call_ok(Request::Multi(ops.collect())).unwrap();
    }
    client.call_ok(Request::CloseSession).unwrap();
}

fn count_lines(ensemble: &Ensemble, sid: u8, text: &str) -> usize {
    ensemble.output(sid).matches(text).count()
}
