//! How long writes wait while a leader hands over, or while one server is slow. This must be much
//! shorter than the time after which a leader gives up a silent server.

use std::time::Duration;

use zk_proto::{CreateMode, Request};
use zk_tests::{
    Ensemble, EnsembleSettings, FaultyDisk, LoadSettings, ServerKind, SyncFault, WriteLoad,
    check_members, create, prepare_load,
};

use crate::common::{WAIT_MAX, connect};

/// A write that waits for `syncLimit`, or for a hanging disk, takes at least twice as long.
const WRITE_GAP_MAX: Duration = Duration::from_secs(2);
/// The number of writes that show that an ensemble works.
const LIVENESS_CHECK_WRITES: u64 = 100;

fn settings() -> EnsembleSettings {
    EnsembleSettings::new(&[ServerKind::Ours; 3])
}

/// Lets clients write through some members while something happens. Checks that no write and no
/// session is lost, and that no client waits for long.
fn assert_writes_continue(
    ensemble: &mut Ensemble,
    through: &[u8],
    meanwhile: impl FnOnce(&mut Ensemble, &WriteLoad),
) {
    let settings = LoadSettings::default();
    let addresses: Vec<_> = through.iter().map(|sid| ensemble.address(*sid)).collect();
    let ledgers = prepare_load(addresses[0], &settings).unwrap();
    let load = WriteLoad::start(&addresses, &settings, ledgers);
    load.wait_for_writes(LIVENESS_CHECK_WRITES, WAIT_MAX);
    meanwhile(ensemble, &load);
    load.wait_for_writes(LIVENESS_CHECK_WRITES, WAIT_MAX);
    let ledgers = load.stop();
    ensemble.wait_until_all_serve(WAIT_MAX);
    check_members(ensemble, &ledgers);
    for ledger in ledgers {
        assert_eq!(ledger.expired_sessions, 0, "a session was lost");
        assert!(
            ledger.longest_gap < WRITE_GAP_MAX,
            "{:?}",
            ledger.longest_gap
        );
    }
}

#[test]
fn a_leader_that_shuts_down_hands_over_at_once() {
    let mut ensemble = Ensemble::start(&settings());
    let all = ensemble.sids();
    assert_writes_continue(&mut ensemble, &all, |ensemble, load| {
        for _ in 0..3 {
            let leader = ensemble.wait_until_all_serve(WAIT_MAX);
            assert_eq!(ensemble.stop(leader), Some(0));
            load.wait_for_writes(LIVENESS_CHECK_WRITES, WAIT_MAX);
            ensemble.spawn(leader);
        }
    });
}

#[test]
fn a_suspended_follower_delays_no_write() {
    let mut ensemble = Ensemble::start(&settings().with_short_sync_limit(2 * WRITE_GAP_MAX));
    let leader = ensemble.wait_until_all_serve(WAIT_MAX);
    let [paused, other] = ensemble.other_sids(leader)[..] else {
        unreachable!("there are three")
    };
    assert_writes_continue(&mut ensemble, &[leader, other], |ensemble, load| {
        ensemble.pause(paused);
        // The leader gives up the suspended follower.
        while ensemble.mntr_stats(leader).number("synced_followers") > 1 {
            load.wait_for_writes(LIVENESS_CHECK_WRITES, WAIT_MAX);
        }
        ensemble.resume(paused);
        ensemble.wait_until_all_serve(WAIT_MAX);
    });
}

/// Two servers have each write on disk, even if the disk of the third one hangs. That may be the
/// leader.
#[test]
fn a_disk_that_hangs_delays_no_write() {
    const SYNC_DELAY: Duration = Duration::from_secs(5);
    let mut ensemble = Ensemble::start(&settings());
    let leader = ensemble.wait_until_all_serve(WAIT_MAX);
    let others = ensemble.other_sids(leader);
    assert_writes_continue(&mut ensemble, &[leader, others[1]], |ensemble, load| {
        for hanging in [leader, others[0]] {
            let _faulty = FaultyDisk::new(ensemble.process(hanging), SyncFault::Hangs(SYNC_DELAY));
            while !ensemble.output(hanging).contains("log is slow") {
                load.wait_for_writes(LIVENESS_CHECK_WRITES, WAIT_MAX);
            }
        }
    });
}

/// The link of the learner is slow, so that clients write while the snapshot is under way.
#[test]
fn a_learner_that_receives_a_large_snapshot_delays_no_write() {
    const ZNODES: usize = 96;
    const DELAY: Duration = Duration::from_millis(500);
    let mut ensemble = Ensemble::start(&settings().with_faulty_links());
    let leader = ensemble.wait_until_all_serve(WAIT_MAX);
    let others = ensemble.other_sids(leader);
    let [learner, other] = others[..] else {
        unreachable!("there are three")
    };
    ensemble.kill(learner);
    ensemble.wipe_data(learner);
    let mut client = connect(ensemble.address(leader));
    let (data, mode) = (vec![b'x'; 512 << 10], CreateMode::PersistentSequential);
    for _ in 0..ZNODES {
        client
            .call_ok(create("/large-", Some(&data), mode))
            .unwrap();
    }
    client.call_ok(Request::CloseSession).unwrap();
    assert_writes_continue(&mut ensemble, &[leader, other], |ensemble, _| {
        ensemble.links().delay(leader, learner, DELAY);
        ensemble.spawn(learner);
        ensemble.wait_until_all_serve(WAIT_MAX);
        ensemble.links().heal();
    });
    let output = ensemble.output(learner);
    let expected = "replaced the history with the leader's snapshot";
    assert!(output.contains(expected), "{output}");
}
