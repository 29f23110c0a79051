//! Containers and znodes with a time to live are deleted in time, and no others.

use core::num::NonZeroU32;
use core::time::Duration;

use zk_proto::{CreateMode, MultiOp, OpCode, Request, SessionId, Txn, Xid};

use super::standalone::{StandaloneClient, StandaloneHarness, connect_request};
use super::{
    create_request, create_ttl_request, create_with_op_code, delete_request, set_data_request,
};
use crate::{CoreConfig, ReaperConfig};

fn reaper_harness(never_used_max: Option<Duration>) -> (StandaloneHarness, StandaloneClient) {
    let mut harness = StandaloneHarness::with_config(CoreConfig {
        extended_types: true,
        session_timeout_max: Duration::from_secs(1 << 20),
        reaper: ReaperConfig {
            check_interval: None,
            per_minute_max: NonZeroU32::new(600),
            never_used_max,
        },
        ..CoreConfig::default()
    });
    let client = harness.connect_from("127.0.0.1", connect_request(1 << 29));
    (harness, client)
}

fn create_container_request(path: &str) -> Request {
    let op = OpCode::CREATE_CONTAINER;
    Request::Create(create_with_op_code(op, path, CreateMode::Container))
}

fn ttl_node_request(path: &str, ttl_ms: i64) -> Request {
    create_ttl_request(path, CreateMode::PersistentWithTtl, ttl_ms)
}

fn run_reaper(harness: &mut StandaloneHarness, seconds: u64) {
    harness.advance_time(seconds * 1_000);
    for _ in 0..20 {
        harness.advance_time(100);
    }
    harness.flush();
}

#[test]
fn a_container_is_deleted_after_its_last_child() {
    let (mut harness, client) = reaper_harness(None);
    harness.call_ok(&client, create_container_request("/c"));
    harness.call_ok(&client, create_request("/c/x"));
    run_reaper(&mut harness, 60);
    assert!(harness.has_node("/c"));
    harness.call_ok(&client, delete_request("/c/x"));
    run_reaper(&mut harness, 60);
    assert!(!harness.has_node("/c"));
    let record = harness.log.last().unwrap();
    assert_eq!(record.txn, Txn::Delete { path: "/c".into() });
    assert_eq!(record.header.op, OpCode::DELETE_CONTAINER);
    assert_eq!(record.header.session, SessionId(0));
    assert_eq!(record.header.cxid, Xid(0));
    assert_eq!(harness.server.counters().nodes_reaped, 1);
}

#[test]
fn a_container_that_never_had_children_is_deleted_only_if_configured() {
    for (never_used_max, goes) in [(None, false), (Some(Duration::from_secs(100)), true)] {
        let (mut harness, client) = reaper_harness(never_used_max);
        harness.call_ok(&client, create_container_request("/c"));
        run_reaper(&mut harness, 60);
        assert!(harness.has_node("/c"));
        run_reaper(&mut harness, 60);
        assert_eq!(harness.has_node("/c"), !goes);
    }
}

#[test]
fn a_time_to_live_runs_from_the_last_change() {
    let (mut harness, client) = reaper_harness(None);
    harness.call_ok(&client, ttl_node_request("/t", 90_000));
    run_reaper(&mut harness, 60);
    harness.call_ok(&client, set_data_request("/t", "renewed"));
    run_reaper(&mut harness, 60);
    assert!(harness.has_node("/t"));
    run_reaper(&mut harness, 60);
    assert!(!harness.has_node("/t"));
}

#[test]
fn znodes_with_children_and_persistent_znodes_stay() {
    let (mut harness, client) = reaper_harness(None);
    harness.call_ok(&client, ttl_node_request("/t", 1));
    harness.create_all(&client, &["/t/child", "/p"]);
    run_reaper(&mut harness, 120);
    assert!(harness.has_node("/t") && harness.has_node("/p"));
}

#[test]
fn pending_changes_are_checked_before_a_deletion() {
    let (mut harness, client) = reaper_harness(None);
    for path in ["/a", "/b", "/c", "/d"] {
        harness.call_ok(&client, ttl_node_request(path, 1));
    }
    harness.send(&client, create_request("/a/child"));
    harness.send(&client, delete_request("/b"));
    harness.now.wall_ms += 60_000;
    harness.send(&client, set_data_request("/c", "renewed"));
    harness.now.monotonic += Duration::from_secs(60);
    let before = harness.log.len();
    for _ in 0..20 {
        harness.now.monotonic += Duration::from_millis(100);
        harness.handle_input(crate::Input::Tick);
    }
    let deleted: alloc::vec::Vec<_> = harness.log[before..].iter().map(|txn| &txn.txn).collect();
    assert_eq!(deleted, [&Txn::Delete { path: "/d".into() }]);
}

#[test]
fn a_check_continues_where_its_last_chunk_ended() {
    let mut harness = StandaloneHarness::with_config(CoreConfig {
        extended_types: true,
        reaper: ReaperConfig {
            per_minute_max: Some(NonZeroU32::MAX),
            ..ReaperConfig::default()
        },
        ..CoreConfig::default()
    });
    let client = harness.connect();
    for child in 0..1_250 {
        let path = alloc::format!("/c{child}");
        harness.send(&client, create_container_request(&path));
        harness.send(&client, create_request(&alloc::format!("{path}/x")));
        harness.send(&client, delete_request(&alloc::format!("{path}/x")));
        harness.send(&client, ttl_node_request(&alloc::format!("/t{child}"), 1));
    }
    harness.flush();
    let end = harness.now.monotonic + Duration::from_secs(61);
    let mut ticks = 0;
    while let Some(deadline) = harness.server.next_deadline()
        && deadline < end
    {
        harness.now.wall_ms += 1_000;
        harness.now.monotonic = harness.now.monotonic.max(deadline);
        harness.handle_input(crate::Input::Tick);
        ticks += 1;
        if ticks % 3 == 0 {
            harness.flush();
        }
    }
    harness.flush();
    let tree = harness.server.tree();
    let counts = (tree.containers().count(), tree.ttl_nodes().count());
    assert_eq!(counts, (0, 0));
    assert_eq!(harness.server.counters().nodes_reaped, 2_500);
}

#[test]
fn deletions_are_spread_over_time() {
    let (mut harness, client) = reaper_harness(None);
    for child in 0..10 {
        harness.call_ok(&client, ttl_node_request(&alloc::format!("/t{child}"), 1));
    }
    let before = harness.log.len();
    harness.advance_time(60_000);
    assert_eq!(harness.log.len() - before, 1);
    let next_deletion = Some(harness.now.monotonic + Duration::from_millis(100));
    assert_eq!(harness.server.next_deadline(), next_deletion);
    harness.advance_time(250);
    assert_eq!(harness.log.len() - before, 3);
    harness.advance_time(60_000);
    assert_eq!(harness.log.len() - before, 10);
}

/// Containers that never had a child expire at once, so one operation makes a candidate.
fn harness_with_defaults(
    check_interval: Option<Duration>,
) -> (StandaloneHarness, StandaloneClient) {
    let mut harness = StandaloneHarness::with_config(CoreConfig {
        session_timeout_max: Duration::from_secs(1 << 20),
        reaper: ReaperConfig {
            check_interval,
            per_minute_max: None,
            never_used_max: Some(Duration::from_millis(1)),
        },
        ..CoreConfig::default()
    });
    let client = harness.connect_from("127.0.0.1", connect_request(1 << 29));
    (harness, client)
}

/// Creates 100 containers in each step of 10 ms. Returns the most that have existed at a time.
fn create_containers(
    harness: &mut StandaloneHarness,
    client: &StandaloneClient,
    steps: u32,
) -> usize {
    let mut count_max = 0;
    for step in 0..steps {
        let create = |number| {
            let path = alloc::format!("/{step}-{number}");
            MultiOp::Create(create_with_op_code(
                OpCode::CREATE_CONTAINER,
                &path,
                CreateMode::Container,
            ))
        };
        harness.call_ok(client, Request::Multi((0..100).map(create).collect()));
        harness.advance_time(10);
        count_max = count_max.max(harness.server.tree().reapable_count());
    }
    count_max
}

#[test]
fn by_default_the_deletions_keep_up_with_a_sudden_load() {
    let (mut harness, client) = harness_with_defaults(None);
    harness.advance_time(50_000);
    assert!(create_containers(&mut harness, &client, 350) < 21_000);
}

#[test]
fn by_default_a_quiet_server_has_the_timing_of_apaches_server() {
    let (mut harness, client) = harness_with_defaults(None);
    create_containers(&mut harness, &client, 1);
    for (ms, deletions) in [(59_989, 0), (1, 1), (60, 11)] {
        harness.advance_time(ms);
        assert_eq!(harness.server.counters().nodes_reaped, deletions);
    }
}

#[test]
fn a_check_keeps_a_configured_interval_and_waits_for_a_slow_disk() {
    let (mut harness, client) = harness_with_defaults(Some(Duration::from_secs(2)));
    create_containers(&mut harness, &client, 110);
    assert_eq!(harness.server.counters().nodes_reaped, 0);
    for _ in 0..130 {
        harness.advance_time(10);
    }
    assert_eq!(harness.server.counters().nodes_reaped, 1_000);
    for _ in 0..150 {
        harness.flush();
        harness.advance_time(10);
    }
    assert_eq!(harness.server.tree().reapable_count(), 0);
}
