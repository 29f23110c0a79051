//! Recipes on an ensemble whose members fail, and whose sequence numbers reach their limit.

use zk_recipes::{AtomicLong, Mutex};
use zk_testkit::Ensemble;

use crate::common::{DIR, within};

#[tokio::test]
async fn a_lock_and_a_counter_survive_killed_leaders() {
    let mut ensemble = Ensemble::start(3).await.unwrap();
    let zk = ensemble.client().await.unwrap();
    let guard = within(Mutex::new(&zk, DIR).lock()).await.unwrap();
    let counter = AtomicLong::new(&zk, "/counter");
    for round in 1..=3 {
        let leader = ensemble.leader().await.unwrap();
        let (sum, ()) = tokio::join!(within(counter.add(1)), ensemble.member(leader).kill());
        assert_eq!(sum.unwrap(), round);
        ensemble.member(leader).start().await.unwrap();
    }
    assert!(guard.is_held());
}

#[tokio::test]
async fn a_lock_has_one_holder_at_the_limit_of_the_sequence_numbers() {
    let ensemble = Ensemble::builder(3)
        .sequence("/deep/lock", i32::MAX - 2)
        .start();
    let ensemble = ensemble.await.unwrap();
    let zk = ensemble.client().await.unwrap();
    let mutex = Mutex::new(&zk, "/deep/lock");
    for _ in 0..10 {
        let guard = within(mutex.lock()).await.unwrap();
        assert!(guard.path().contains("214748364"), "{}", guard.path());
        assert!(within(mutex.try_lock()).await.unwrap().is_none());
        guard.release().await.unwrap();
    }
}
