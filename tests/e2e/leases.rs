//! A lock has only one holder, even while a part of the ensemble is isolated. A member without its
//! leader answers the holder's pings for a while. Meanwhile the leader ends the session.
//!
//! A holder keeps its lock while our servers replace a silent leader.

use std::thread;
use std::time::Duration;

use zk_client::Client;
use zk_recipes::{LossReason, Mutex};
use zk_tests::{Ensemble, EnsembleSettings, LoadSettings, ServerKind, WriteLoad, prepare_load};

const WAIT_MAX: Duration = Duration::from_secs(30);
const SESSION_TIMEOUT: Duration = Duration::from_secs(6);
const HOLDERS_PER_MEMBER: usize = 3;
/// The time between two holders of a member. A fault then finds their leases at different ages.
const HOLDER_INTERVAL: Duration = Duration::from_millis(600);

async fn connect_client(ensemble: &Ensemble, sids: &[u8]) -> Client {
    let servers = Vec::from_iter(sids.iter().map(|sid| ensemble.address(*sid).to_string()));
    let client = Client::builder()
        .servers(servers.join(","))
        .session_timeout(SESSION_TIMEOUT);
    client.connect().await.unwrap()
}

fn mutex(client: &Client) -> Mutex {
    Mutex::new(client, "/lock")
}

/// Cuts off the holder's member from the others, and the holder with it.
pub(crate) fn check_partitioned_holder_stops_first(kind: ServerKind) {
    // A member that receives nothing from its leader can serve for longer than the session lasts.
    let settings = EnsembleSettings::new(&[kind; 3]);
    let mut ensemble = Ensemble::start(&settings.with_faulty_links());
    let leader = ensemble.wait_until_all_serve(WAIT_MAX);
    let follower = *ensemble.other_sids(leader).first().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let holder = connect_client(&ensemble, &[follower]).await;
        let next = connect_client(&ensemble, &[leader]).await;
        let held = mutex(&holder).lock().await.unwrap();
        let waiting = tokio::spawn(async move { mutex(&next).lock().await });
        // The holder has been idle for a while.
        tokio::time::sleep(SESSION_TIMEOUT).await;
        assert!(held.is_held() && !waiting.is_finished());
        ensemble
            .links()
            .partition(&[follower], &ensemble.other_sids(follower));
        let successor = waiting.await.unwrap().unwrap();
        assert_eq!(
            held.loss().map(|lost| lost.reason),
            Some(LossReason::LeaseExpired)
        );
        assert!(successor.token() > held.token());
    });
}

#[test]
fn a_holder_stops_in_time_when_our_member_is_isolated() {
    check_partitioned_holder_stops_first(ServerKind::Ours);
}

#[test]
fn every_holder_keeps_its_lock_when_the_leader_is_frozen() {
    check_holders_keep_their_locks(Ensemble::pause);
}

#[test]
fn every_holder_keeps_its_lock_when_the_leader_is_isolated() {
    check_holders_keep_their_locks(|ensemble, leader| {
        let others = ensemble.other_sids(leader);
        ensemble.links().partition(&[leader], &others);
    });
}

#[test]
fn every_holder_keeps_its_lock_when_the_leader_receives_nothing() {
    check_holders_keep_their_locks(|ensemble, leader| {
        for other in ensemble.other_sids(leader) {
            ensemble.links().block(other, leader);
        }
    });
}

#[test]
fn a_leader_that_is_replaced_during_a_pause_keeps_its_writing_clients() {
    let settings = EnsembleSettings::new(&[ServerKind::Ours; 3]);
    let mut ensemble = Ensemble::start(&settings);
    let leader = ensemble.wait_until_all_serve(WAIT_MAX);
    let load = LoadSettings {
        answer_timeout: WAIT_MAX,
        ..LoadSettings::default()
    };
    let ledgers = prepare_load(ensemble.address(leader), &load).unwrap();
    let load = WriteLoad::start(&ensemble.addresses(), &load, ledgers);
    thread::sleep(HOLDER_INTERVAL);
    ensemble.pause(leader);
    ensemble.wait_until_serving(&ensemble.other_sids(leader), WAIT_MAX);
    ensemble.resume(leader);
    ensemble.wait_until_all_serve(WAIT_MAX);
    let acked: u64 = load.stop().iter().map(|ledger| ledger.acked_writes).sum();
    assert!(acked > 0);
    assert_eq!(ensemble.logged_disconnects(), "");
}

/// Lets the leader fail for good, with holders on every member.
fn check_holders_keep_their_locks(fail_leader: fn(&mut Ensemble, u8)) {
    let settings = EnsembleSettings::new(&[ServerKind::Ours; 3]);
    let mut ensemble = Ensemble::start(&settings.with_faulty_links());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut holders = Vec::new();
    for round in 0..HOLDERS_PER_MEMBER {
        for sid in ensemble.sids() {
            let client = runtime.block_on(connect_client_at(&ensemble, sid));
            let mutex = Mutex::new(&client, format!("/lock-{sid}-{round}"));
            let guard = runtime.block_on(async { mutex.lock().await.unwrap() });
            holders.push((sid, client, guard));
        }
        thread::sleep(HOLDER_INTERVAL);
    }
    let leader = ensemble.wait_until_all_serve(WAIT_MAX);
    fail_leader(&mut ensemble, leader);
    ensemble.wait_until_serving(&ensemble.other_sids(leader), WAIT_MAX);
    // Every lease from the old leader ends in this time.
    thread::sleep(SESSION_TIMEOUT);
    for (sid, _, guard) in &holders {
        assert!(
            guard.is_held(),
            "a holder of member {sid}, with leader {leader}: {:?}{}",
            guard.loss(),
            ensemble.log_tails(&ensemble.sids())
        );
    }
}

/// Returns a client that knows all members, and has chosen this one.
async fn connect_client_at(ensemble: &Ensemble, sid: u8) -> Client {
    loop {
        let client = connect_client(ensemble, &ensemble.sids()).await;
        let connections = ensemble.process(sid).send_word("cons").unwrap();
        if connections.contains(&format!("sid={:#x},", client.session().id().0)) {
            return client;
        }
        assert!(client.close(WAIT_MAX).await.session_closed);
    }
}
