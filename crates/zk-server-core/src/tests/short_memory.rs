//! When the memory is short, writes wait for the disk and for a local snapshot. A backup ends.

use alloc::format;

use zk_proto::ErrorCode;

use super::standalone::{StandaloneClient, StandaloneHarness, configured_harness};
use super::*;
use crate::{Effect, Input, MemoryPlan, MemorySample, SnapshotView, ViewProgress};

/// The znodes fill the tree of this plan.
const SHORT_MEMORY_BYTES: usize = 1 << 20;
const ZNODE_COUNT: usize = 280;

const CHANGES: [fn(&str) -> Request; 2] = [
    |path| set_data_request(path, &"y".repeat(1_000)),
    delete_request,
];

fn harness_with_znodes(memory_bytes: usize) -> (StandaloneHarness, StandaloneClient) {
    let (mut harness, client) =
        configured_harness(|config| config.memory = MemoryPlan::new(memory_bytes));
    for number in 0..ZNODE_COUNT {
        harness.call_ok(&client, create_data(&format!("/{number}")));
    }
    (harness, client)
}

fn begin_snapshot(harness: &mut StandaloneHarness) -> SnapshotView {
    assert!(harness.server.begin_snapshot());
    match harness.server.drain_effects().next() {
        Some(Effect::Snapshot(view)) => view,
        other => panic!("expected a snapshot, got {other:?}"),
    }
}

fn report(harness: &mut StandaloneHarness, view: &SnapshotView, progress: ViewProgress) {
    let view = view.id.unwrap();
    harness.handle_input(Input::SnapshotProgress { view, progress });
}

/// Reports a process that has `other_bytes` beside its tree. Clients use `client_bytes` of them.
fn sample(harness: &mut StandaloneHarness, other_bytes: usize, client_bytes: usize) {
    let process_bytes = harness.server.memory_shares().plan().process_bytes();
    let tree_bytes = usize::try_from(harness.server.tree().memory_bytes()).unwrap();
    harness.handle_input(Input::MemorySampled(MemorySample {
        resident_bytes: process_bytes + tree_bytes + other_bytes,
        client_bytes,
        queued_bytes: 0,
    }));
}

fn create_data(path: &str) -> Request {
    create_with_data_request(path, &"x".repeat(1_000))
}

fn change_all(
    harness: &mut StandaloneHarness,
    client: &StandaloneClient,
    change: fn(&str) -> Request,
) {
    harness.take_effects();
    for number in 0..ZNODE_COUNT {
        harness.send(client, change(&format!("/{number}")));
    }
}

/// Lets the server work. Returns the number of successful replies so far.
fn settle(harness: &mut StandaloneHarness) -> usize {
    for _ in 0..10 {
        harness.advance_time(5);
        harness.flush();
    }
    let is_ok =
        |effect: &&Effect| matches!(effect, Effect::Reply { header, .. } if header.err.is_ok());
    harness.effects.iter().filter(is_ok).count()
}

#[test]
fn a_snapshot_paces_the_writes_that_overwrite_or_empty_a_full_tree() {
    for change in CHANGES {
        let (mut harness, client) = harness_with_znodes(SHORT_MEMORY_BYTES);
        let reader = harness.connect();
        let view = begin_snapshot(&mut harness);
        change_all(&mut harness, &client, change);
        let mut answered = 0;
        for per_mille in [200, 400, 600, 800] {
            let before = core::mem::replace(&mut answered, settle(&mut harness));
            assert!(before < answered && answered < ZNODE_COUNT, "{answered}");
            let bytes_max = harness.server.memory_shares().snapshot_bytes(0);
            assert!(harness.server.snapshot_retained_bytes() <= bytes_max);
            report(&mut harness, &view, ViewProgress::Read { per_mille });
        }
        assert!(settle(&mut harness) < ZNODE_COUNT);
        harness.send(&reader, get_data_request("/", false));
        assert!(
            matches!(harness.effects.pop(), Some(Effect::Reply { conn, .. }) if conn == reader.conn)
        );

        report(&mut harness, &view, ViewProgress::Dropped);
        assert_eq!(settle(&mut harness), ZNODE_COUNT);
        assert_eq!(harness.server.snapshot_retained_bytes(), 0);
    }
}

#[test]
fn free_memory_lets_all_znodes_change_during_a_snapshot_and_a_backup() {
    for change in CHANGES {
        let (mut harness, client) = harness_with_znodes(3 * SHORT_MEMORY_BYTES);
        let _views = (begin_snapshot(&mut harness), harness.server.begin_backup());
        change_all(&mut harness, &client, change);
        assert_eq!(settle(&mut harness), ZNODE_COUNT);
        assert_eq!(harness.effects.len(), ZNODE_COUNT);
    }
}

#[test]
fn many_writes_to_one_znode_of_a_full_tree_do_not_wait() {
    let (mut harness, client) = harness_with_znodes(SHORT_MEMORY_BYTES);
    let _view = begin_snapshot(&mut harness);
    change_all(&mut harness, &client, |_| CHANGES[0]("/0"));
    assert_eq!(settle(&mut harness), ZNODE_COUNT);
}

#[test]
fn a_backup_is_abandoned_when_the_memory_is_short() {
    let (mut harness, client) = harness_with_znodes(SHORT_MEMORY_BYTES);
    let view = harness.server.begin_backup().unwrap();
    change_all(&mut harness, &client, CHANGES[0]);
    assert!(settle(&mut harness) < ZNODE_COUNT);
    report(&mut harness, &view, ViewProgress::Dropped);
    assert_eq!(settle(&mut harness), ZNODE_COUNT);
    let is_abandoned = |effect: &&Effect| matches!(effect, Effect::AbandonBackup);
    assert_eq!(harness.effects.iter().filter(is_abandoned).count(), 1);
}

#[test]
fn writes_wait_while_the_disk_has_used_its_share() {
    let (mut harness, client) = harness_with_znodes(SHORT_MEMORY_BYTES);
    change_all(&mut harness, &client, CHANGES[0]);
    let shares = harness.server.memory_shares();
    let txns_max = (shares.unflushed_bytes() + shares.snapshot_bytes(0)) / 1_000;
    assert!((txns_max / 2..=txns_max).contains(&harness.server.outstanding_count()));
    assert!(harness.server.is_disk_behind());
    assert_eq!(settle(&mut harness), ZNODE_COUNT);
    assert!(!harness.server.is_disk_behind());
}

#[test]
fn only_a_fragmented_server_begins_a_snapshot_when_it_stops() {
    for (fragmentation_bytes, expected) in [(1_000_000, false), (1_100_000, true)] {
        let (mut harness, _) = harness_with_znodes(16_000_000);
        sample(&mut harness, fragmentation_bytes, 0);
        harness.handle_input(Input::BeginShutdown);
        let is_snapshot = |effect: &Effect| matches!(effect, Effect::Snapshot(_));
        assert_eq!(harness.take_effects().iter().any(is_snapshot), expected);
    }
}

#[test]
fn the_tree_does_not_grow_into_memory_that_fragmentation_has_taken() {
    let (mut harness, client) = harness_with_znodes(10_000_000);
    sample(&mut harness, 5_200_000, 0);
    harness.assert_error(&client, create_data("/more"), ErrorCode::QUOTA_EXCEEDED);
    sample(&mut harness, 5_100_000, 0);
    harness.call_ok(&client, create_data("/more"));
}

#[test]
fn locks_keep_a_reserve_that_fragmentation_cannot_take_and_a_leak_cannot_renew() {
    let (mut harness, client) = harness_with_znodes(10_000_000);
    let tree_bytes = harness.server.tree().memory_bytes();
    for leak in [create_ephemeral_request, create_request] {
        let leaker = harness.connect();
        let is_refused = (0..1_000).any(|number| {
            sample(&mut harness, 7_000_000, 0);
            let path = format!("/{}-{number}", leaker.conn.0);
            harness.call(&leaker, leak(&path)) == Err(ErrorCode::QUOTA_EXCEEDED)
        });
        assert!(is_refused);
        harness.call_ok(&client, create_ephemeral_request("/lock"));
        harness.call_ok(&client, delete_request("/lock"));
    }
    assert!(harness.server.tree_limit().bytes <= tree_bytes * 10 / 9);
}

#[test]
fn fragmentation_lowers_the_limit_of_the_clients_so_that_they_fit_beside_it() {
    let (mut harness, _) = harness_with_znodes(10_000_000);
    assert!(harness.server.client_bytes_max(0) > 3_000_000);
    sample(&mut harness, 5_000_000, 0);
    assert!((1_000_000..2_000_000).contains(&harness.server.client_bytes_max(0)));
}

/// With 8 GiB, the tree and the clients together may exceed the 80 % at which fragmentation ends
/// the growth of the tree. The allocator returns the memory of a client late.
#[test]
fn neither_the_watches_of_a_client_nor_their_end_lower_any_limit() {
    let plan = MemoryPlan::new(8 << 30);
    let (mut harness, client) = harness_with_znodes(plan.memory_bytes);
    let watch_bytes = harness.server.client_bytes_max(0);
    for client_bytes in [watch_bytes, 0] {
        sample(&mut harness, watch_bytes, client_bytes);
        assert_eq!(harness.server.tree_limit().bytes, plan.tree_bytes_max());
        assert_eq!(harness.server.client_bytes_max(0), watch_bytes);
    }
    harness.call_ok(&client, create_data("/more"));
}

#[test]
fn the_queue_to_a_slow_member_uses_the_memory_that_snapshots_do_not() {
    let (mut harness, client) = harness_with_znodes(SHORT_MEMORY_BYTES);
    let queued_bytes = 3 * harness.server.memory_shares().peer_bytes();
    assert!(harness.server.has_room_for_packets(queued_bytes));
    assert!(harness.server.client_bytes_max(queued_bytes) < harness.server.client_bytes_max(0));
    let _view = begin_snapshot(&mut harness);
    change_all(&mut harness, &client, CHANGES[0]);
    settle(&mut harness);
    assert!(!harness.server.has_room_for_packets(queued_bytes));
}

#[test]
fn the_limit_of_the_tree_follows_the_memory_in_both_directions() {
    let (mut harness, client) = harness_with_znodes(64 * SHORT_MEMORY_BYTES);
    harness.handle_input(Input::MemoryResized(SHORT_MEMORY_BYTES / 4));
    let refused = harness.call(&client, create_data("/more"));
    assert_eq!(refused, Err(ErrorCode::QUOTA_EXCEEDED));
    harness.call_ok(&client, delete_request("/0"));

    harness.handle_input(Input::MemoryResized(64 * SHORT_MEMORY_BYTES));
    harness.call_ok(&client, create_data("/more"));
}
