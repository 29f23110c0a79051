//! Snapshots begin in time, show the state at one zxid, and are written one after the other.

use alloc::vec::Vec;

use zk_proto::{CreateMode, Request, SessionId, Zxid};

use super::standalone::{StandaloneHarness, configured_harness, connect_request};
use super::{create_ephemeral_request, create_mode_request, create_request, delete_request};
use crate::tree::{TreeLoader, TreeOptions};
use crate::{CoreConfig, Effect, Input, SnapshotView};

fn take_snapshot_views(harness: &mut StandaloneHarness) -> Vec<SnapshotView> {
    let effects = harness.take_effects().into_iter();
    let views = effects.filter_map(|effect| match effect {
        Effect::Snapshot(view) => Some(view),
        _ => None,
    });
    views.collect()
}

#[test]
fn a_snapshot_begins_after_half_to_all_of_snapshot_txns_and_never_beside_another() {
    let (mut harness, client) = configured_harness(|config| config.snapshot_txns = 10);
    let write = |harness: &mut StandaloneHarness, count: usize| {
        for _ in 0..count {
            let mode = CreateMode::PersistentSequential;
            harness.call_ok(&client, create_mode_request("/n", mode));
        }
        take_snapshot_views(harness)
    };
    assert_eq!(write(&mut harness, 4).len(), 0);
    let views = write(&mut harness, 100);
    let zxids: Vec<_> = views.iter().map(|view| view.zxid).collect();
    assert!(matches!(zxids[..], [Zxid(6..=10)]), "{zxids:?}");
    harness.handle_input(Input::SnapshotWritten {
        zxid: zxids[0],
        bytes: 1_000,
    });
    assert_eq!(write(&mut harness, 1).len(), 1);
}

#[test]
fn a_snapshot_contains_only_applied_transactions() {
    let (mut harness, client) = StandaloneHarness::with_client();
    let closing = harness.connect();
    harness.call_ok(&client, create_ephemeral_request("/e"));
    harness.send(&client, create_request("/pending"));
    harness.send(&closing, Request::CloseSession);
    harness.send_handshake(connect_request(10_000));
    let digest = harness.server.tree().digest();
    assert!(harness.server.begin_snapshot());
    assert!(!harness.server.begin_snapshot());
    harness.flush();
    let view = take_snapshot_views(&mut harness).remove(0);
    assert_eq!((view.zxid, view.tree.zxid()), (Zxid(3), Zxid(3)));
    assert_eq!(view.tree.digest(), digest);
    let ids: Vec<SessionId> = view.sessions.iter().map(|session| session.id).collect();
    let mut open = [client.session, closing.session];
    open.sort_unstable();
    assert_eq!(ids, open);

    let mut loader = TreeLoader::new(TreeOptions::default());
    for session in view.sessions {
        loader.add_session(session);
    }
    for (number, acl) in view.tree.acls() {
        loader.add_acl(number, acl);
    }
    let mut walk = view.tree.nodes();
    while let Some(node) = walk.next_node() {
        loader.add_node(&node).unwrap();
    }
    let mut replay = loader.finish_snapshot(view.zxid, None).unwrap();
    for record in &harness.log {
        replay.replay(record).unwrap();
    }
    let recovered = replay.finish();
    assert_eq!(recovered.digest_mismatches, 0);
    assert_eq!(recovered.tree.digest(), harness.server.tree().digest());
    assert_eq!(recovered.sessions.len(), 2);
}

/// Apache's server writes a snapshot while it applies transactions, and the log after the snapshot
/// may be missing.
#[test]
fn a_snapshot_that_is_ahead_of_the_log_is_served() {
    let (mut harness, client) = StandaloneHarness::with_client();
    harness.create_all(&client, &["/p", "/p/a", "/p/b"]);
    let view = harness.server.snapshot_view();
    let mut loader = TreeLoader::new(TreeOptions::default());
    let mut walk = view.tree.nodes();
    while let Some(node) = walk.next_node() {
        loader.add_node(&node).unwrap();
    }
    let recovered = loader.finish_snapshot(Zxid(1), None).unwrap().finish();
    let mut harness = StandaloneHarness::from_recovered(CoreConfig::default(), recovered);
    let client = harness.connect();
    harness.call_ok(&client, delete_request("/p/a"));
    let parent = harness.server.tree().get("/p").unwrap().stat();
    assert_eq!(
        (harness.server.last_zxid(), parent.pzxid),
        (Zxid(3), Zxid(4))
    );
}
