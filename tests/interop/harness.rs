//! Tests the harness with an ensemble of Apache's servers: the faults happen, the ensemble recovers
//! from them, and the checks pass.

use std::time::{Duration, Instant};

use zk_tests::{
    Ensemble, EnsembleSettings, LoadSettings, ServerKind, ServerMode, WriteLedger, WriteLoad,
    check_members, prepare_load, wait_until,
};

use crate::common::{SHORT_SYNC_LIMIT, stop_and_check_files};

const WAIT_MAX: Duration = Duration::from_secs(30);

struct ApacheEnsemble {
    ensemble: Ensemble,
    settings: LoadSettings,
    ledgers: Vec<WriteLedger>,
}

impl ApacheEnsemble {
    fn start() -> Self {
        let ensemble = EnsembleSettings::new(&[ServerKind::Apache; 3])
            .with_faulty_links()
            .with_short_sync_limit(SHORT_SYNC_LIMIT);
        let ensemble = Ensemble::start(&ensemble);
        let settings = LoadSettings::default();
        let ledgers = prepare_load(ensemble.address(1), &settings).unwrap();
        Self {
            ensemble,
            settings,
            ledgers,
        }
    }

    /// Lets writers work while `fault` begins and ends a fault. Then checks everything.
    fn run_round(&mut self, name: &str, fault: impl FnOnce(&mut Ensemble, &WriteLoad)) {
        let began = Instant::now();
        let ledgers = std::mem::take(&mut self.ledgers);
        let load = WriteLoad::start(&self.ensemble.addresses(), &self.settings, ledgers);
        load.wait_for_writes(50, WAIT_MAX);
        fault(&mut self.ensemble, &load);
        self.ensemble.wait_until_all_serve(WAIT_MAX);
        load.wait_for_writes(50, WAIT_MAX);
        self.ledgers = load.stop();
        let tree = check_members(&self.ensemble, &self.ledgers);
        for ledger in &mut self.ledgers {
            println!(
                "{name}: {} acknowledged, {} broken, gap {:?}",
                ledger.acked_writes, ledger.lost_connections, ledger.longest_gap
            );
            assert_eq!(ledger.expired_sessions, 0, "{name}");
            ledger.begin_next_round();
        }
        println!("{name}: {} znodes, {:?}", tree.len(), began.elapsed());
    }
}

#[test]
fn an_ensemble_of_apache_recovers_from_every_fault_of_the_harness() {
    let mut bench = ApacheEnsemble::start();
    bench.run_round("a leader is killed", |ensemble, load| {
        let leader = ensemble.wait_until_all_serve(WAIT_MAX);
        ensemble.kill(leader);
        let others = ensemble.other_sids(leader);
        assert_ne!(ensemble.wait_until_serving(&others, WAIT_MAX), leader);
        load.wait_for_writes(50, WAIT_MAX);
        ensemble.spawn(leader);
    });
    bench.run_round("a leader is paused", |ensemble, load| {
        let leader = ensemble.wait_until_all_serve(WAIT_MAX);
        ensemble.pause(leader);
        let others = ensemble.other_sids(leader);
        ensemble.wait_until_serving(&others, WAIT_MAX);
        load.wait_for_writes(50, WAIT_MAX);
        ensemble.resume(leader);
    });
    bench.run_round("a leader is alone", |ensemble, load| {
        let leader = ensemble.wait_until_all_serve(WAIT_MAX);
        let others = ensemble.other_sids(leader);
        ensemble.links().partition(&[leader], &others);
        ensemble.wait_until_serving(&others, WAIT_MAX);
        load.wait_for_writes(50, WAIT_MAX);
        wait_until("the old leader steps down", WAIT_MAX, || {
            ensemble.status(leader).map(|status| status.mode) != Some(ServerMode::Leader)
        });
        ensemble.links().heal();
    });
    bench.run_round("a leader does not reach one follower", |ensemble, load| {
        let leader = ensemble.wait_until_all_serve(WAIT_MAX);
        let follower = ensemble.other_sids(leader).first().copied().unwrap();
        ensemble.links().block(leader, follower);
        wait_until("the follower stops serving", WAIT_MAX, || {
            ensemble.status(follower).is_none()
        });
        load.wait_for_writes(50, WAIT_MAX);
        ensemble.links().heal();
    });
    bench.run_round("a follower is isolated", |ensemble, load| {
        let leader = ensemble.wait_until_all_serve(WAIT_MAX);
        let follower = ensemble.other_sids(leader).first().copied().unwrap();
        ensemble
            .links()
            .cut(&[follower], &ensemble.other_sids(follower));
        load.wait_for_writes(50, WAIT_MAX);
        ensemble.links().heal();
    });
    bench.run_round("the network is slow", |ensemble, load| {
        let delay = Duration::from_millis(30);
        for (one, other) in [(1, 2), (2, 1), (1, 3), (3, 1), (2, 3), (3, 2)] {
            ensemble.links().delay(one, other, delay);
        }
        load.wait_for_writes(50, WAIT_MAX);
        ensemble.links().heal();
    });
    let tree = check_members(&bench.ensemble, &bench.ledgers);
    stop_and_check_files(&mut bench.ensemble, &tree);
}
