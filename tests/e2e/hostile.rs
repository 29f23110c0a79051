//! Malicious clients. Whatever they send, the server continues, uses a limited amount of memory,
//! and answers a well-behaved client at the same time.

use std::thread;
use std::time::Duration;

use zk_proto::CreateMode;
use zk_testkit::raw::{RawClient, create, get_data, set_data};
use zk_tests::{ATTACKS, Attack, Attacker, Ensemble, EnsembleSettings, ServerKind};

const TIMEOUT: Duration = Duration::from_secs(60);
/// How much the memory of a server may grow under one attack.
const MEMORY_GROWTH_BYTES_MAX: u64 = 64 << 20;
/// The work of 20 ms, in the steps of the server's scheduler.
const TURN_STEPS_MAX: i64 = 400_000;

#[test]
fn a_standalone_server_withstands_every_attack() {
    for attack in ATTACKS.iter().filter(|attack| !attack.needs_follower) {
        let settings = EnsembleSettings::standalone(ServerKind::Ours);
        assert_withstands(Ensemble::start(&settings), 1, attack);
    }
}

/// The forwarded writes are several times as long as the bytes that may wait for the leader.
#[test]
fn a_client_with_many_identities_does_not_cut_off_its_follower() {
    let settings =
        EnsembleSettings::new(&[ServerKind::Ours; 3]).set("limits.bytesPerPeer", "1000000");
    for attack in ATTACKS.iter().filter(|attack| attack.needs_follower) {
        let mut ensemble = Ensemble::start(&settings);
        let leader = ensemble.wait_until_all_serve(TIMEOUT);
        let follower = *ensemble.other_sids(leader).first().unwrap();
        assert_withstands(ensemble, follower, attack);
    }
}

fn assert_withstands(mut ensemble: Ensemble, sid: u8, attack: &Attack) {
    let seed = rand::random();
    println!("{}, seed {seed}", attack.name);
    let server = ensemble.process(sid);
    attack.create_znodes(server.address()).unwrap();
    let mut good_client = RawClient::connect(server.address(), TIMEOUT).unwrap();
    let create = create("/good", None, CreateMode::Persistent);
    good_client.call_ok(create).unwrap();
    let mut write_and_read = || {
        good_client.call_ok(set_data("/good", &[7; 100])).unwrap();
        good_client.call_ok(get_data("/good")).unwrap();
    };
    let bytes_before = server.peak_memory_bytes();
    let mut attacker = Attacker::new(attack, server.address(), seed);
    thread::scope(|scope| {
        let attack = scope.spawn(|| {
            (0..attack.test_rounds).for_each(|_| attacker.run_round().unwrap());
            attacker.wait_for_handshake_timeouts().unwrap();
        });
        while !attack.is_finished() {
            write_and_read();
        }
    });
    write_and_read();
    let growth = server.peak_memory_bytes().saturating_sub(bytes_before);
    println!("the server grew by {growth} bytes");
    assert!(growth < MEMORY_GROWTH_BYTES_MAX);
    assert_eq!(server.send_word("ruok").unwrap(), "imok");
    let steps = ensemble.mntr_stats(sid).number("scheduler_turn_steps_max");
    assert!(steps < TURN_STEPS_MAX, "a turn took {steps} steps");
    assert_eq!(ensemble.stop(sid), Some(0));
}
