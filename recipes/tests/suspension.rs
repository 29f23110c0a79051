//! The time in which a machine is suspended counts for its guards, although `Instant` and all
//! timers stand still meanwhile.

use std::future::pending;
use std::pin::pin;
use std::time::{Duration, SystemTime};

use futures::poll;
use tokio::time::Instant;
use zk_recipes::simulation::with_time_of_day;
use zk_recipes::{Mutex, TimeLease};
use zk_testkit::Direction;

use crate::common::{ProxiedClient, or_timeout, start_server, start_with_client};

const DAY: Duration = Duration::from_hours(24);

#[tokio::test]
async fn a_guard_is_lost_at_once_after_a_suspension_beyond_its_validity() {
    let (_server, zk) = start_with_client().await;
    let guard = Mutex::new(&zk, "/lock").lock().await.unwrap();
    zk.session().simulate_suspension(DAY);
    assert!(guard.valid_until() <= Instant::now());
    assert!(!guard.is_held());
    let work = guard.run(async { panic!("the work runs without the lock") });
    assert!(work.await.is_err());
}

/// Nothing queries the guard, so only the resume can end it before its timer does.
#[tokio::test]
async fn a_resume_wakes_the_tasks_that_wait_for_a_loss() {
    let server = start_server().await;
    let client = ProxiedClient::connect(&server).await;
    let guard = client.lock().await;
    let cancellation = guard.cancellation_token();
    let mut work = pin!(guard.run(pending::<()>()));
    assert!(poll!(&mut work).is_pending());
    let _silence = client.proxy.pause_frames(Direction::ToClient);
    let valid_until = guard.valid_until();
    let session = client.zk.session();
    session.simulate_suspension(valid_until - Instant::now() + Duration::from_millis(1));
    or_timeout(cancellation.cancelled()).await;
    assert!(Instant::now() < valid_until);
    assert!(work.await.is_err());
}

#[tokio::test]
async fn a_guard_survives_a_suspension_within_its_validity() {
    let (_server, zk) = start_with_client().await;
    let guard = Mutex::new(&zk, "/lock").lock().await.unwrap();
    zk.session().simulate_suspension(Duration::from_millis(100));
    or_timeout(zk.sync("/")).await.unwrap();
    assert!(guard.is_held());
    guard.release().await.unwrap();
}

/// The time of day goes on during a suspension.
#[tokio::test]
async fn the_guard_of_a_time_lease_is_lost_after_a_suspension_beyond_its_end() {
    let (_server, zk) = start_with_client().await;
    let lease = TimeLease::new(&zk, "/lease", "a", DAY);
    let guard = lease.try_acquire().await.unwrap().unwrap();
    assert!(guard.is_held());
    let later = SystemTime::now() + DAY * 2;
    assert!(!with_time_of_day(later, || guard.is_held()));
}
