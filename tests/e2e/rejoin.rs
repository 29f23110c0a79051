//! A member returns to its ensemble in the memory of one tree, and receives only what it lacks.

use std::ops::Range;

use zk_proto::{CreateMode, MultiOp, Request};
use zk_testkit::raw::{create, create_op, exists};
use zk_tests::{Ensemble, EnsembleSettings, ServerKind, wait_until};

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
