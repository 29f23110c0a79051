//! Znodes that are kept alive, groups and fleets. They must survive expired sessions, lost
//! connections and lost replies.

use std::time::Duration;

use futures::future::join;
use zk_client::{Acl, Client, ErrorKind, Id, Perms, WatchEvent};
use zk_recipes::group::{FleetEvent, FleetEvents, FleetOptions, PersistentNodeOptions};
use zk_recipes::{Error, Fleet, Group, PersistentNode, TtlNode};
use zk_testkit::{ErrorCode, OpCode, TestServer};

use crate::common::clock::{skip_time, start_server_on_real_clock};
use crate::common::{
    ProxiedClient, SHORT_SESSION_TIMEOUT, connect_to, next_session, or_timeout,
    start_direct_and_proxied, start_with_client, start_with_proxied_clients, use_test_runtime,
};

async fn wait_for_node(zk: &Client, path: &str, data: &str) {
    let mut cache = zk_recipes::NodeCache::new(zk, path);
    while cache.current().is_none_or(|node| node.data() != data) {
        or_timeout(cache.changed()).await.unwrap();
    }
}

#[tokio::test]
async fn a_node_outlives_its_session_with_its_newest_data() {
    let (server, zk, client) = start_direct_and_proxied().await;
    let node = PersistentNode::new(&client.zk, "/dir/a", "1");
    let first = or_timeout(node.ready()).await.unwrap();
    or_timeout(node.set("2")).await.unwrap();
    assert_eq!(zk.get("/dir/a").await.unwrap().data, "2");

    let session = client.expire_session(&server).await;
    next_session(&client.zk, &session).await;
    wait_for_node(&zk, "/dir/a", "2").await;
    let second = or_timeout(node.ready()).await.unwrap();
    assert!(second.czxid > first.czxid);

    zk.delete("/dir/a").await.unwrap();
    wait_for_node(&zk, "/dir/a", "2").await;
    or_timeout(node.leave()).await.unwrap();
    server.expect_only_nodes(&["/dir"]).await.unwrap();
}

/// A retrying handle fails if the connection is lost several times during a request. The znode must
/// be kept alive.
#[tokio::test]
async fn a_node_is_kept_alive_over_many_lost_connections_in_a_row() {
    let (_server, [client]) = start_with_proxied_clients().await;
    let lost_reads = [(); 10].map(|()| client.proxy.drop_reply(OpCode::EXISTS));
    let node = PersistentNode::new(&client.zk, "/a", "1");
    or_timeout(node.ready()).await.unwrap();
    for lost in lost_reads {
        or_timeout(lost.wait_until_triggered()).await;
    }

    let lost_writes = [(); 10].map(|()| client.proxy.drop_reply(OpCode::MULTI));
    or_timeout(node.set("2")).await.unwrap();
    for lost in lost_writes {
        or_timeout(lost.wait_until_triggered()).await;
    }
    or_timeout(node.set("3")).await.unwrap();
    assert_eq!(client.zk.get("/a").await.unwrap().data, "3");
    or_timeout(node.leave()).await.unwrap();
}

/// A gap between the delete and the create would let the old owner create its znode again.
#[tokio::test]
async fn a_slow_node_replaces_a_busy_one_in_one_transaction() {
    for has_extensions in [true, false] {
        for has_markers in [true, false] {
            let (server, zk) = start_with_client().await;
            zk.ensure("/dir").await.unwrap();
            let client = match has_extensions {
                true => ProxiedClient::connect(&server).await,
                false => ProxiedClient::connect_without_extensions(&server).await,
            };
            if !has_markers {
                let readable = [Acl::new(Perms::READ, Id::anyone())];
                zk.set_acl("/", readable).await.unwrap();
            }
            let old = PersistentNode::new(&zk, "/dir/a", "old");
            or_timeout(old.ready()).await.unwrap();
            let mut events = zk.watch("/dir/a").data().await.unwrap();

            let new = PersistentNode::new(&client.zk, "/dir/a", "new");
            let writes = async { while old.set("old").await.is_ok() {} };
            let (ready, ()) = or_timeout(join(new.ready(), writes)).await;
            let czxid = ready.unwrap().czxid;
            let end = or_timeout(old.ended()).await;
            assert!(matches!(end, Error::Replaced { .. }), "{end}");
            let node = zk.get("/dir/a").await.unwrap();
            assert_eq!(node.data, "new");
            assert_eq!([node.stat.czxid, node.stat.mzxid], [czxid; 2]);

            let first_deletion = loop {
                let event = or_timeout(events.next()).await.unwrap().unwrap();
                if let WatchEvent::Deleted { zxid, .. } = event {
                    break zxid;
                }
            };
            assert_eq!(first_deletion, Some(czxid));
        }
    }
}

#[tokio::test]
async fn a_node_that_leaves_during_its_replacement_keeps_its_successor() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let old = PersistentNode::new(&client.zk, "/a", "old");
    for data in ["1", "2", "3"] {
        or_timeout(old.set(data)).await.unwrap();
    }
    let held_replies = client.proxy.pause_frames(zk_testkit::Direction::ToClient);
    let is_read = client.proxy.wait_for_request(OpCode::EXISTS);
    let (left, ()) = tokio::join!(or_timeout(old.leave()), async {
        or_timeout(is_read).await;
        // This later request of the session proves that the server has answered the read.
        let _reply = client.zk.create("/read", "yes").submit();
        wait_for_node(&zk, "/read", "yes").await;
        let successor = zk.create("/a", "new").ephemeral();
        zk.txn().delete("/a").op(successor).await.unwrap();
        drop(held_replies);
    });
    left.unwrap();
    assert_eq!(zk.get("/a").await.unwrap().data, "new");
}

#[tokio::test]
async fn the_late_write_of_a_replaced_node_changes_nothing() {
    for is_ephemeral in [true, false] {
        let (_server, zk, client) = start_direct_and_proxied().await;
        let old = PersistentNode::new(&client.zk, "/a", "old");
        or_timeout(old.ready()).await.unwrap();
        let held_replies = client.proxy.pause_frames(zk_testkit::Direction::ToClient);
        let successor = match is_ephemeral {
            true => zk.create("/a", "new").ephemeral(),
            false => zk.create("/a", "new"),
        };
        zk.txn().delete("/a").op(successor).await.unwrap();
        let before = zk.get("/a").await.unwrap();

        let is_sent = client.proxy.wait_for_request(OpCode::MULTI);
        let (written, ()) = tokio::join!(or_timeout(old.set("late")), async {
            or_timeout(is_sent).await;
            drop(held_replies);
        });
        assert!(matches!(written, Err(Error::Replaced { .. })));
        assert_eq!(zk.get("/a").await.unwrap(), before);
    }
}

#[tokio::test]
async fn the_newest_of_two_nodes_replaces_the_other() {
    let (server, a) = start_with_client().await;
    let b = connect_to(&server).await;
    let old = PersistentNode::new(&a, "/a", "old");
    or_timeout(old.ready()).await.unwrap();
    let new = PersistentNode::new(&b, "/a", "new");
    or_timeout(new.ready()).await.unwrap();
    let end = or_timeout(old.ended()).await;
    assert!(matches!(end, Error::Replaced { .. }), "{end}");
    assert_eq!(a.get("/a").await.unwrap().data, "new");
    drop(old);
    or_timeout(new.set("newer")).await.unwrap();
}

#[tokio::test]
async fn a_node_with_the_wait_option_waits_until_the_other_node_is_gone() {
    let (server, a) = start_with_client().await;
    let b = connect_to(&server).await;
    let options = PersistentNodeOptions::default().wait(true);
    let first = PersistentNode::new(&a, "/a", "first");
    or_timeout(first.ready()).await.unwrap();
    let second = PersistentNode::with_options(&b, "/a", "second", options.clone());
    let third = PersistentNode::with_options(&b, "/a", "third", options);
    b.sync("/").await.unwrap();
    drop(third);
    assert!(!second.is_present());
    or_timeout(first.leave()).await.unwrap();
    or_timeout(second.ready()).await.unwrap();
    assert_eq!(a.get("/a").await.unwrap().data, "second");
    drop(second);
    server.expect_only_nodes(&[]).await.unwrap();
}

#[zk_testkit::test(check_leaks)]
async fn a_node_of_a_session_ends_with_it(zk: Client, server: &TestServer) {
    let node = PersistentNode::new(&zk.session(), "/a", "");
    or_timeout(node.ready()).await.unwrap();
    server.expire_session(zk.session().id()).await.unwrap();
    let end = or_timeout(node.ended()).await;
    let Error::Client(error) = end else {
        panic!("{end}")
    };
    assert!(
        matches!(error.kind(), ErrorKind::SessionEnded(_)),
        "{error}"
    );
}

#[tokio::test]
async fn a_group_lists_its_members() {
    let (_server, a, b) = start_direct_and_proxied().await;
    let group = Group::new(&a, "/group");
    let mut members = group.members();
    let member = group.join("a", "1");
    let other = Group::new(&b.zk, "/group").join("b", "2");
    while members.current().len() < 2 {
        or_timeout(members.changed()).await.unwrap();
    }
    or_timeout(member.leave()).await.unwrap();
    while members.current().len() > 1 {
        or_timeout(members.changed()).await.unwrap();
    }
    assert!(members.current().iter().map(|node| node.name()).eq(["b"]));
    drop(other);
}

#[tokio::test]
async fn a_ttl_node_is_renewed_while_it_has_an_owner() {
    let (_server, zk) = start_with_client().await;
    let ttl = Duration::from_millis(100);
    let node = TtlNode::create(&zk, "/dir/a", "1", ttl).await.unwrap();
    let mut touched = zk_recipes::NodeCache::new(&zk, "/dir/a/touch");
    let first = or_timeout(touched.ready()).await.unwrap().unwrap();
    let version = first.stat().version;
    while touched.current().unwrap().stat().version < version + 3 {
        or_timeout(touched.changed()).await.unwrap();
    }
    // If another client deletes the znode, the owner creates it again.
    zk.txn()
        .delete("/dir/a/touch")
        .delete("/dir/a")
        .await
        .unwrap();
    wait_for_node(&zk, "/dir/a", "1").await;
    assert_eq!(node.path(), "/dir/a");
}

async fn next_event(events: &mut FleetEvents) -> String {
    match or_timeout(events.next()).await.unwrap().unwrap() {
        FleetEvent::Online { id, state, .. } => format!("+{id} {state:?}"),
        FleetEvent::Updated { id, state, .. } => format!("~{id} {state:?}"),
        FleetEvent::Offline {
            id,
            state,
            has_left: true,
            ..
        } => format!("left {id} {state:?}"),
        FleetEvent::Offline { id, state, .. } => format!("failed {id} {state:?}"),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_clean_exit_differs_from_a_crash() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let mut events = Fleet::new(&zk, "/fleet").events();
    let fleet = Fleet::new(&client.zk, "/fleet");
    for round in 0..2 {
        let agent = fleet.join("a", "1");
        assert_eq!(next_event(&mut events).await, r#"+a b"1""#);
        or_timeout(agent.set("2")).await.unwrap();
        assert_eq!(next_event(&mut events).await, r#"~a b"2""#);
        if round == 0 {
            or_timeout(agent.leave()).await.unwrap();
            assert_eq!(next_event(&mut events).await, r#"left a b"2""#);
        } else {
            drop(agent);
            assert_eq!(next_event(&mut events).await, r#"failed a b"2""#);
        }
    }
}

#[tokio::test]
async fn an_agent_that_returns_in_time_is_not_reported_offline() {
    let (server, zk, client) = start_direct_and_proxied().await;
    let options = FleetOptions::default().grace(Duration::MAX);
    let mut events = Fleet::with_options(&zk, "/fleet", options).events();
    let agent = Fleet::new(&client.zk, "/fleet").join("a", "1");
    assert_eq!(next_event(&mut events).await, r#"+a b"1""#);
    client.expire_session(&server).await;
    assert_eq!(next_event(&mut events).await, r#"~a b"1""#);
    or_timeout(agent.leave()).await.unwrap();
    assert_eq!(next_event(&mut events).await, r#"left a b"1""#);
}

#[tokio::test]
async fn a_ttl_node_is_renewed_after_many_lost_connections() {
    let (_server, [client]) = start_with_proxied_clients().await;
    let node = TtlNode::create(&client.zk, "/a", "1", Duration::from_millis(100));
    let _node = node.await.unwrap();
    // Each fault needs one more attempt to renew the znode.
    for fault in [(); 10].map(|()| client.proxy.drop_request(OpCode::SET_DATA)) {
        or_timeout(fault.wait_until_triggered()).await;
    }
}

#[tokio::test]
async fn without_extensions_the_late_write_of_a_replaced_node_does_not_stay() {
    let (server, zk) = start_with_client().await;
    let client = ProxiedClient::connect_without_extensions(&server).await;
    let old = PersistentNode::new(&client.zk, "/a", "old");
    or_timeout(old.ready()).await.unwrap();
    let held_replies = client.proxy.pause_frames(zk_testkit::Direction::ToClient);
    let new = PersistentNode::new(&zk, "/a", "new");
    or_timeout(new.ready()).await.unwrap();
    let (_, overwritten) = zk.exists("/a").watched().await.unwrap();
    let (written, ()) = tokio::join!(or_timeout(old.set("late")), async {
        or_timeout(overwritten).await.unwrap();
        // The old owner receives no reply, as if it had crashed.
        wait_for_node(&zk, "/a", "new").await;
        drop(held_replies);
    });
    assert!(matches!(written, Err(Error::Replaced { .. })));
    wait_for_node(&zk, "/a", "new").await;
}

#[tokio::test]
async fn a_write_of_a_node_takes_one_request() {
    use_test_runtime();
    let (_server, _zk, client) = start_direct_and_proxied().await;
    let node = PersistentNode::new(&client.zk, "/a", "0");
    or_timeout(node.ready()).await.unwrap();
    let write_ten_times = async || {
        for number in 0..10 {
            or_timeout(node.set(number.to_string())).await.unwrap();
        }
        client.wait_for_replies().await;
    };
    // The first writes overlap with the start of the watch.
    write_ten_times().await;
    let reads = client.count_requests(OpCode::EXISTS);
    let writes = client.count_requests(OpCode::MULTI);

    write_ten_times().await;
    assert_eq!(client.count_requests(OpCode::MULTI), writes + 10);
    assert_eq!(client.count_requests(OpCode::EXISTS), reads);
    assert_eq!(client.count_requests(OpCode::ADD_WATCH), 1);
    assert_eq!(client.count_requests(OpCode::REMOVE_WATCHES), 0);
}

/// The owner receives the events of all writes together, before it knows the zxid of its own one.
#[tokio::test]
async fn a_foreign_write_before_or_after_a_write_of_the_owner_does_not_stay() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let node = PersistentNode::new(&client.zk, "/a", "");
    or_timeout(node.ready()).await.unwrap();
    for [before, after] in [[0, 0], [1, 0], [0, 1], [1, 1], [2, 2]] {
        let own = format!("{before}-{after}");
        let write_foreign = async |count| {
            for _ in 0..count {
                zk.set("/a", "foreign").await.unwrap();
            }
        };
        let held_replies = client.proxy.pause_frames(zk_testkit::Direction::ToClient);
        write_foreign(before).await;
        let (written, ()) = tokio::join!(or_timeout(node.set(own.clone())), async {
            wait_for_node(&zk, "/a", &own).await;
            write_foreign(after).await;
            drop(held_replies);
        });
        written.unwrap();
        wait_for_node(&zk, "/a", &own).await;
        // A repeated write returns only after the reply to the write that has restored the data.
        or_timeout(node.set(own)).await.unwrap();
    }
}

#[tokio::test]
async fn the_newest_of_two_nodes_in_one_session_replaces_the_other() {
    let (_server, zk) = start_with_client().await;
    let old = PersistentNode::new(&zk, "/a", "old");
    or_timeout(old.ready()).await.unwrap();
    let _new = PersistentNode::new(&zk, "/a", "new");
    assert!(matches!(
        or_timeout(old.ended()).await,
        Error::Replaced { .. }
    ));
    wait_for_node(&zk, "/a", "new").await;
}

#[tokio::test]
async fn a_node_reports_a_wrong_acl_and_keeps_trying() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let closed = || [Acl::new(Perms::ADMIN, Id::anyone())];
    zk.create("/g", "").acl(closed()).await.unwrap();
    let member = Group::new(&client.zk, "/g").join("a", "1");
    let error = or_timeout(member.ready()).await.unwrap_err();
    assert_eq!(error.kind(), Some(&ErrorKind::NoAuth));
    zk.set_acl("/g", [Acl::open()]).await.unwrap();
    wait_for_node(&zk, "/g/a", "1").await;

    let stat = zk.set_acl("/g/a", closed()).await.unwrap();
    let error = or_timeout(member.set("2")).await.unwrap_err();
    assert_eq!(error.kind(), Some(&ErrorKind::NoAuth));
    zk.set_acl("/g/a", [Acl::open()]).await.unwrap();
    wait_for_node(&zk, "/g/a", "2").await;
    assert_eq!(member.ready().await.unwrap().czxid, stat.czxid);
}

#[tokio::test]
async fn a_ttl_node_survives_a_lost_reply_and_rejected_renewals() {
    let (_server, [client]) = start_with_proxied_clients().await;
    let lost = client.proxy.drop_reply(OpCode::MULTI);
    let node = TtlNode::create(&client.zk, "/a", "1", Duration::from_millis(100));
    let _node = or_timeout(node).await.unwrap();
    or_timeout(lost.wait_until_triggered()).await;
    for fault in [(); 3].map(|()| {
        client
            .proxy
            .inject_error(OpCode::SET_DATA, ErrorCode::NO_AUTH)
    }) {
        or_timeout(fault.wait_until_triggered()).await;
    }
}

#[tokio::test]
async fn leaving_returns_when_the_session_ends_without_a_server() {
    let server = start_server_on_real_clock().await;
    let client = ProxiedClient::connect_with_timeout(&server, SHORT_SESSION_TIMEOUT).await;
    let (zk, session) = (&client.zk, client.zk.session());
    let member = Group::new(zk, "/g").join("a", "");
    let [early, late] = ["a", "b"].map(|id| Fleet::new(zk, "/f").join(id, ""));
    tokio::try_join!(member.ready(), early.ready(), late.ready()).unwrap();
    let ttl_node = TtlNode::create(zk, "/t", "", SHORT_SESSION_TIMEOUT)
        .await
        .unwrap();
    assert!(ttl_node.is_present());
    let _silence = (client.isolate(), client.proxy.stall_new_connections());
    let early = tokio::spawn(early.leave());
    // A reply that was already on its way can renew the session.
    while session.end().is_none() {
        tokio::task::yield_now().await;
        skip_time(SHORT_SESSION_TIMEOUT);
    }
    assert!(!member.is_present() && !ttl_node.is_present());
    or_timeout(early).await.unwrap().unwrap();
    or_timeout(late.leave()).await.unwrap();
    or_timeout(member.leave()).await.unwrap();
}

#[tokio::test]
async fn the_exit_of_a_replaced_agent_does_not_hide_the_crash_of_its_successor() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let old = Fleet::new(&client.zk, "/fleet").join("a", "old");
    or_timeout(old.ready()).await.unwrap();
    let isolated = client.isolate();
    let fleet = Fleet::new(&zk, "/fleet");
    let new = fleet.join("a", "new");
    or_timeout(new.ready()).await.unwrap();
    let left = tokio::spawn(old.leave());
    let mut events = fleet.events();
    assert_eq!(next_event(&mut events).await, r#"+a b"new""#);
    drop(isolated);
    or_timeout(left).await.unwrap().unwrap();
    assert_eq!(zk.get("/fleet/agents/a").await.unwrap().data, "new");
    drop(new);
    assert_eq!(next_event(&mut events).await, r#"failed a b"new""#);
}

#[tokio::test]
async fn the_records_of_exits_have_a_limit() {
    let (_server, zk) = start_with_client().await;
    for number in 0..40 {
        let agent = Fleet::new(&zk, "/fleet").join(&format!("{number:07000}"), "");
        or_timeout(agent.ready()).await.unwrap();
        or_timeout(agent.leave()).await.unwrap();
    }
    let logs = zk.children("/fleet/left").await.unwrap().names;
    assert!(logs.len() <= 16);
    for name in logs {
        let log = zk.get(format!("/fleet/left/{name}")).await.unwrap().data;
        assert!(log.len() <= 16 << 10 && log.ends_with(b"\n"));
    }
}

#[tokio::test]
async fn errors_name_the_invalid_argument_of_a_member() {
    let (server, zk) = start_with_client().await;
    let create = |ttl| TtlNode::create(&zk, "/a", "", ttl);
    for (expected, error) in [
        ("id", Group::new(&zk, "/g").join("a/b", "").ended().await),
        ("id", Fleet::new(&zk, "/f").join("", "").ended().await),
        ("path", Fleet::new(&zk, "").join("a", "").ended().await),
        ("path", PersistentNode::new(&zk, "/", "").ended().await),
        ("ttl", create(Duration::MAX).await.unwrap_err()),
        ("ttl", create(Duration::ZERO).await.unwrap_err()),
    ] {
        assert!(matches!(error, Error::InvalidArgument { name, .. } if name == expected));
    }
    server.expect_only_nodes(&[]).await.unwrap();
}

#[tokio::test]
async fn an_unanswered_create_of_an_earlier_session_does_not_replace_a_node() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let node = PersistentNode::new(&client.zk, "/a", "1");
    or_timeout(node.ready()).await.unwrap();
    let session = client.zk.session();
    let _lost = client.proxy.drop_reply(OpCode::MULTI);
    let _abandoned = client.proxy.new_session_on_resume();
    zk.delete("/a").await.unwrap();
    let next = next_session(&client.zk, &session).await;
    let stat = or_timeout(node.ready()).await.unwrap();
    assert_eq!(stat.ephemeral_owner, next.id().0);
}

#[tokio::test]
async fn a_node_returns_with_its_last_accepted_data_after_a_rejected_change() {
    use_test_runtime();
    let (_server, zk, client) = start_direct_and_proxied().await;
    let node = PersistentNode::new(&client.zk, "/a", "1");
    or_timeout(node.ready()).await.unwrap();
    assert!(or_timeout(node.set(vec![0; 2 << 20])).await.is_err());
    zk.set("/a", "foreign").await.unwrap();
    wait_for_node(&zk, "/a", "1").await;
    // Without its caller, the rejected data is not taken back.
    assert!(futures::poll!(Box::pin(node.set(vec![0; 2 << 20]))).is_pending());
    zk.delete("/a").await.unwrap();
    wait_for_node(&zk, "/a", "1").await;
}

#[tokio::test]
async fn a_node_does_not_replace_persistent_data() {
    let (_server, zk) = start_with_client().await;
    zk.create("/a", "settings").await.unwrap();
    let refused = or_timeout(PersistentNode::new(&zk, "/a", "").ready()).await;
    assert_eq!(refused.unwrap_err().kind(), Some(&ErrorKind::NodeExists));
    assert_eq!(zk.get("/a").await.unwrap().data, "settings");
}

#[tokio::test]
async fn a_crash_is_reported_even_if_the_agent_is_already_back() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let mut events = Fleet::new(&client.zk, "/fleet").events();
    let _crashed = Fleet::new(&zk, "/fleet").join("a", "1");
    assert_eq!(next_event(&mut events).await, r#"+a b"1""#);
    let isolated = client.isolate();
    let restarted = Fleet::new(&zk, "/fleet").join("a", "1");
    or_timeout(restarted.ready()).await.unwrap();
    drop(isolated);
    assert_eq!(next_event(&mut events).await, r#"failed a b"1""#);
    assert_eq!(next_event(&mut events).await, r#"+a b"1""#);
}

#[tokio::test]
async fn an_agent_leaves_despite_the_time_limit_of_its_handle() {
    let server = start_server_on_real_clock().await;
    let client = ProxiedClient::connect(&server).await;
    let limit = Duration::from_secs(200);
    let agent = Fleet::new(&client.zk.with_timeout(limit), "/fleet").join("a", "1");
    or_timeout(agent.ready()).await.unwrap();
    let held_replies = client.proxy.pause_frames(zk_testkit::Direction::ToClient);
    let read = client.proxy.wait_for_request(OpCode::GET_DATA);
    let left = tokio::spawn(agent.leave());
    or_timeout(read).await;
    skip_time(2 * limit);
    tokio::time::sleep(Duration::from_millis(1)).await;
    drop(held_replies);
    or_timeout(left).await.unwrap().unwrap();
}
