//! A wrong clock on a client never gives a `TimeLease` two holders.

use std::future::poll_fn;
use std::pin::pin;
use std::time::{Duration, SystemTime};

use zk_client::{Acl, Client, Id, Perms};
use zk_recipes::TimeLease;
use zk_recipes::simulation::with_time_of_day;

use crate::common::start_with_client;

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// Returns whether a client whose clock shows `time` gets the lease.
async fn acquire_at(zk: &Client, id: &str, duration: Duration, time: SystemTime) -> bool {
    let lease = TimeLease::new(zk, "/l", id, duration);
    let mut attempt = pin!(lease.try_acquire());
    let attempt = poll_fn(|context| with_time_of_day(time, || attempt.as_mut().poll(context)));
    attempt.await.unwrap().is_some()
}

/// The end by which kazoo judges.
async fn read_end(zk: &Client) -> SystemTime {
    let node = zk.get("/l/lease_holder").await.unwrap();
    let record: serde_json::Value = serde_json::from_slice(&node.data).unwrap();
    humantime::parse_rfc3339_weak(record.get("end").unwrap().as_str().unwrap()).unwrap()
}

#[tokio::test]
async fn a_clock_that_is_ahead_takes_no_running_lease() {
    let (_server, zk) = start_with_client().await;
    let now = SystemTime::now();
    assert!(acquire_at(&zk, "a", HOUR, now).await);
    assert!(!acquire_at(&zk, "b", HOUR, now + DAY).await);
}

#[tokio::test]
async fn a_lease_that_has_ended_by_both_clocks_is_free_and_gets_the_later_end() {
    let (_server, zk) = start_with_client().await;
    let now = SystemTime::now();
    let end = humantime::format_rfc3339_seconds(now - HOUR).to_string();
    let record = serde_json::json!({"version": 1, "holder": "a", "end": end.trim_end_matches('Z')});
    zk.ensure("/l").await.unwrap();
    zk.create("/l/lease_holder", record.to_string())
        .await
        .unwrap();
    assert!(!acquire_at(&zk, "b", HOUR, now - DAY).await);
    assert!(acquire_at(&zk, "b", HOUR, now + DAY).await);
    assert!(read_end(&zk).await >= now + DAY + HOUR);
}

#[tokio::test]
async fn a_holder_whose_clock_is_behind_records_the_end_of_the_ensemble() {
    for has_markers in [true, false] {
        let (_server, zk) = start_with_client().await;
        zk.ensure("/l").await.unwrap();
        if !has_markers {
            let read_only = Acl::new(Perms::READ, Id::anyone());
            zk.set_acl("/", [read_only]).await.unwrap();
        }
        let now = SystemTime::now();
        // The second call is a renewal.
        for duration in [HOUR, 2 * HOUR] {
            assert!(acquire_at(&zk, "a", duration, now - HOUR / 2).await);
            assert!(read_end(&zk).await >= now + duration);
            assert!(!acquire_at(&zk, "b", HOUR, now).await);
        }
    }
}
