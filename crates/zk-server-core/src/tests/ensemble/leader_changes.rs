//! Clients stay connected during an election. They see only committed data, miss no event, and get
//! each reply once and in order. Otherwise their connections are closed.

use zk_proto::{AddWatch, AddWatchMode, DisconnectTimeout};

use super::failover::{FAILOVER_TIME, FAILOVER_TIMEOUT, SECOND};
use super::*;

fn request_with_disconnect_timeout() -> ConnectRequest {
    ConnectRequest {
        disconnect: Some(DisconnectTimeout {
            timeout_ms: 500,
            epoch: 0,
        }),
        ..connect_request(20_000)
    }
}

impl CoreEnsemble {
    /// The xids and the error codes of the replies to a client, in order.
    fn replies_to(&self, client: &EnsembleClient) -> Vec<(Xid, ErrorCode)> {
        let replies = self.servers[&client.server].replies.iter();
        let own = replies.filter(|(conn, ..)| *conn == client.conn);
        own.map(|(_, header, _)| (header.xid, header.err)).collect()
    }

    fn events_of(&self, client: &EnsembleClient) -> Vec<&str> {
        let events = self.servers[&client.server].events.iter();
        let own = events.filter(|(conn, _)| *conn == client.conn);
        own.map(|(_, path)| path.as_str()).collect()
    }

    fn connect_watcher(&mut self, id: ServerId) -> EnsembleClient {
        let mut client = self.connect(id);
        let watch = AddWatch {
            path: "/".into(),
            mode: AddWatchMode::PersistentRecursive as i32,
        };
        self.call_ok(&mut client, Request::AddWatch(watch));
        client
    }

    /// Kills the leader, and keeps the others from beginning the next epoch.
    fn kill_leader_with_slow_disks(&mut self) {
        self.faults.slow_disks = true;
        self.kill(self.leader());
        self.run_until_idle();
    }
}

#[test]
fn writes_that_the_leader_never_received_are_repeated_in_order() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 1);
    let leader = ensemble.leader();
    let servers = ensemble.ids_except(leader).into_iter();
    let mut clients: Vec<_> = servers.map(|id| ensemble.connect(id)).collect();
    ensemble.freeze(leader);
    for client in &mut clients {
        let path = format!("/{}", client.server);
        ensemble.send(client, create_request(&path));
        ensemble.send(client, get_data_request(&path, false));
        ensemble.send(client, sync_request());
        ensemble.send(client, delete_request(&path));
        ensemble.send(client, get_data_request(&path, false));
    }
    ensemble.run_for(FAILOVER_TIME);
    let mut expected: Vec<_> = (1..=4).map(|xid| (Xid(xid), ErrorCode::OK)).collect();
    expected.push((Xid(5), ErrorCode::NO_NODE));
    for client in &clients {
        assert_eq!(ensemble.replies_to(client), expected);
        assert!(!ensemble.is_closed(client));
    }
}

#[test]
fn a_logged_write_is_answered_once_and_only_after_the_next_leader_has_committed_it() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let [one, other] = ensemble.follower_array();
    let mut watchers = [one, other].map(|id| ensemble.connect_watcher(id));
    let mut writer = ensemble.connect(one);
    ensemble.send_with_slow_disks(&mut writer, create_request("/a"));
    ensemble.send_and_deliver(&mut writer, sync_request());
    ensemble.send_and_deliver(&mut writer, create_request("/b"));
    ensemble.kill_leader_with_slow_disks();
    ensemble.flush_and_deliver([one]);

    ensemble.send(&mut watchers[0], Request::Ping);
    let read = ensemble.send(&mut watchers[0], get_data_request("/a", false));
    assert!(ensemble.find_reply(&watchers[0], Xid::PING).is_some());
    assert!(
        ensemble
            .replies_to(&watchers[0])
            .contains(&(read, ErrorCode::NO_NODE))
    );
    assert_eq!(ensemble.replies_to(&writer), []);
    assert!(ensemble.events_of(&watchers[0]).is_empty());

    ensemble.resume_disks();
    let expected = [1, 2, 3].map(|xid| (Xid(xid), ErrorCode::OK));
    assert_eq!(ensemble.replies_to(&writer), expected);
    for watcher in &watchers {
        assert_eq!(ensemble.events_of(watcher), ["/a", "/b"]);
    }
}

#[test]
fn a_write_that_the_next_leader_drops_is_repeated_once() {
    let mut ensemble = CoreEnsemble::with_default_times(5, 0);
    let (leader, followers) = (ensemble.leader(), ensemble.followers());
    let (ahead, others) = (followers[0], &followers[1..]);
    let mut client = ensemble.connect_watcher(ahead);
    let routes = others.iter().map(|&id| (leader, id));
    ensemble.faults.lossy_routes.extend(routes);
    let xid = ensemble.send_and_deliver(&mut client, create_request("/lost"));
    ensemble.faults.lossy_routes = others.iter().map(|&id| (ahead, id)).collect();
    ensemble.kill(leader);
    ensemble.run_for(SECOND / 3);
    ensemble.faults.lossy_routes.clear();
    ensemble.connect_election_links(ahead);
    ensemble.run_for(SECOND / 3);
    assert!(ensemble.replies_to(&client).contains(&(xid, ErrorCode::OK)));
    assert_eq!(ensemble.events_of(&client), ["/lost"]);
}

#[test]
fn an_old_connection_of_a_moved_session_is_not_resumed() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let (leader, [old, new]) = (ensemble.leader(), ensemble.follower_array());
    let mut abandoned = ensemble.connect(old);
    ensemble.faults.lossy_routes = [(old, leader), (leader, old)].into();
    ensemble.send_and_deliver(&mut abandoned, create_request("/late"));
    let mut moved = ensemble.resume(new, &abandoned);
    ensemble.call_ok(&mut moved, sync_request());
    ensemble.kill(leader);
    ensemble.run_for(SECOND / 2);
    assert!(ensemble.core(old).is_serving() && ensemble.is_closed(&abandoned));
    assert!(!ensemble.has_node(new, "/late"));
    ensemble.create(&mut moved, "/next");
}

#[test]
fn a_learner_that_returns_to_the_same_epoch_repeats_only_the_lost_write() {
    for (learner, has_observer_masters) in [
        (ServerId(1), false),
        (ServerId(4), false),
        (ServerId(4), true),
    ] {
        let mut ensemble = CoreEnsemble::with_default_times(3, 1);
        ensemble.settings.has_observer_masters = has_observer_masters;
        ensemble.restart_and_settle();
        let mut client = ensemble.connect(learner);
        ensemble.send_with_slow_disks(&mut client, create_request("/proposed"));
        ensemble.faults.stuck_sender = Some(learner);
        ensemble.send_and_deliver(&mut client, create_request("/lost"));
        ensemble.faults.stuck_sender = None;
        ensemble.break_link(ensemble.link_of(learner));
        ensemble.flush_and_deliver([learner]);
        ensemble.run_for(TICK);
        ensemble.resume_disks();
        let expected = [1, 2].map(|xid| (Xid(xid), ErrorCode::OK));
        assert_eq!(ensemble.replies_to(&client), expected);
        assert_eq!(ensemble.core(learner).last_zxid().counter(), 3);
    }
}

#[test]
fn a_write_that_a_removed_observer_repeats_is_applied_once() {
    for has_observer_masters in [false, true] {
        let observer = ServerId(4);
        let mut ensemble = CoreEnsemble::with_default_times(3, 1);
        ensemble.settings.has_observer_masters = has_observer_masters;
        ensemble.core_config.reconfig_enabled = true;
        ensemble.core_config.skip_acl = true;
        ensemble.restart_and_settle();
        let leader = ensemble.leader();
        let mut admin = ensemble.connect_with_request(leader, connect_request(20_000));
        let mut client = ensemble.connect_with_request(observer, connect_request(20_000));

        // The write is delayed on the link, and the observer misses its removal.
        ensemble.faults.omits_membership = true;
        let link = ensemble.link_of(observer);
        let ends = [observer, ensemble.links[&link].1];
        ensemble.lose_data_between(&ends, &ends[..1]);
        ensemble.faults.stuck_sender = Some(observer);
        let xid = ensemble.send_and_deliver(&mut client, create_request("/once"));
        ensemble.send_and_deliver(&mut admin, remove_server_request(observer));
        let removal = ensemble.core(leader).last_zxid();
        let delayed = core::mem::take(&mut ensemble.faults.lost_data);
        ensemble.heal_routes();

        // Only the observer sees the end of the link.
        ensemble.handle_quorum_input(observer, QuorumInput::Closed(link));
        ensemble.in_flight.retain(|(on, ..)| *on != link);
        ensemble.run_for(SECOND * 4);
        ensemble.in_flight.extend(delayed);
        ensemble.run_for(TICK);
        assert_eq!(ensemble.replies_to(&client), [(xid, ErrorCode::OK)]);
        let last = ensemble.core(leader).last_zxid();
        assert_eq!(last.counter(), removal.counter() + 1);
    }
}

#[test]
fn an_observer_that_joined_before_it_was_a_member_keeps_its_clients_on_its_next_link() {
    for has_observer_masters in [false, true] {
        let observer = ServerId(4);
        let mut ensemble = CoreEnsemble::new(3, 1);
        ensemble.kill_all(ensemble.ids());
        let own_config = core::mem::replace(&mut ensemble.config, CoreEnsemble::new(3, 0).config);
        ensemble.servers.get_mut(&observer).unwrap().disk.config = Some(own_config);
        ensemble.settings.has_observer_masters = has_observer_masters;
        ensemble.core_config.reconfig_enabled = true;
        ensemble.core_config.skip_acl = true;
        ensemble.start_all(ensemble.ids());
        ensemble.run_for(SECOND * 4);
        let mut client = ensemble.connect_with_request(observer, connect_request(20_000));
        let line = observer_line(observer);
        ensemble.call_ok(&mut client, reconfig_request(Some(&line), None));

        ensemble.break_link(ensemble.link_of(observer));
        ensemble.run_for(SECOND);
        ensemble.create(&mut client, "/after");
    }
}

/// With an idle epoch, the new leader has no transaction of the old leader's epoch.
#[test]
fn a_replaced_leader_keeps_its_tree_and_its_clients() {
    for has_idle_epoch in [false, true] {
        let mut ensemble = CoreEnsemble::with_default_times(3, 0);
        let mut clients: Vec<_> = ensemble
            .ids()
            .into_iter()
            .map(|id| ensemble.connect_watcher(id))
            .collect();
        if has_idle_epoch {
            ensemble.freeze_for(&[ensemble.leader()], FAILOVER_TIME);
            ensemble.run_for(FAILOVER_TIMEOUT);
        }
        let old = ensemble.leader();
        let client = clients
            .iter_mut()
            .find(|client| client.server == old)
            .unwrap();
        ensemble.lose_data_between(&[old], &ensemble.followers());
        let xid = ensemble.send_and_deliver(client, create_request("/a"));
        ensemble.freeze_for(&[old], FAILOVER_TIME);
        ensemble.heal_routes();
        ensemble.run_for(FAILOVER_TIMEOUT);
        assert_ne!(ensemble.leader(), old);
        assert!(ensemble.replies_to(client).contains(&(xid, ErrorCode::OK)));
        for client in &clients {
            assert_eq!(ensemble.events_of(client), ["/a"]);
            assert!(!ensemble.is_closed(client));
        }
    }
}

#[test]
fn a_restarted_server_votes_with_its_log_and_applies_only_commits() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let [ahead, behind] = ensemble.follower_array();
    let (leader, mut client) = ensemble.connect_to_leader();
    ensemble.disk_mut(ahead).committed_zxid = ensemble.core(leader).last_zxid();
    ensemble.kill(behind);
    ensemble.create(&mut client, "/a");
    ensemble.kill_all([ahead, leader]);
    ensemble.start_and_run(ahead, SECOND);
    assert!(!ensemble.has_node(ahead, "/a"));
    ensemble.start_and_run(behind, SECOND);
    assert!(ensemble.has_node(ahead, "/a") && ensemble.has_node(behind, "/a"));
}

#[test]
fn a_new_leader_gives_up_its_clients_for_a_snapshot_only_if_the_quorum_needs_it() {
    for (voters, is_needed) in [(3, true), (5, false)] {
        let mut ensemble = CoreEnsemble::with_default_times(voters, 0);
        ensemble.kill(ServerId(1));
        let mut client =
            ensemble.connect_with_request(ServerId(voters - 1), connect_request(20_000));
        ensemble.faults.purged_logs = true;
        ensemble.create_many(&mut client, "n", ensemble.settings.recent_txns);
        ensemble.send_with_slow_disks(&mut client, create_request("/tail"));
        ensemble.kill_leader_with_slow_disks();
        ensemble.start(ServerId(1));
        ensemble.resume_disks();
        ensemble.run_for(SECOND * 2);
        assert!(
            ensemble.disk(ServerId(1)).log.is_empty(),
            "the snapshot has the tail"
        );
        assert!(ensemble.has_node(ServerId(1), "/tail"));
        assert_eq!(ensemble.is_closed(&client), is_needed);
    }
}

#[test]
fn the_disconnect_timeout_applies_in_the_next_epoch() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let followers = ensemble.follower_array::<2>();
    let mut clients =
        followers.map(|id| ensemble.connect_with_request(id, request_with_disconnect_timeout()));
    for client in &mut clients {
        ensemble.call_ok(client, sync_request());
    }
    ensemble.kill(ensemble.leader());
    ensemble.run_for(TICK);
    for EnsembleClient { server, conn, .. } in clients {
        let by_client = true;
        ensemble.handle_input(server, Input::Disconnected { conn, by_client });
    }
    ensemble.run_for(Duration::from_secs(1));
    assert_eq!(ensemble.core(ensemble.leader()).global_session_count(), 0);
}

#[test]
fn a_long_election_cancels_the_disconnect_timeout_of_a_client_that_waits() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let (leader, [last, other]) = (ensemble.leader(), ensemble.follower_array());
    let mut client = ensemble.connect_with_request(last, request_with_disconnect_timeout());
    ensemble.kill_all([other, leader]);
    ensemble.send(&mut client, sync_request());
    ensemble.run_for(TICK);
    let cancelled = &ensemble.servers[&last].cancelled_disconnect_timeouts;
    assert!(cancelled.contains(&client.conn) && !ensemble.is_closed(&client));
}

#[test]
fn a_leader_that_serves_no_clients_disconnects_them_at_once() {
    let mut ensemble = CoreEnsemble::with_default_times(3, 0);
    let followers: [_; 2] = ensemble.follower_array();
    ensemble.settings.leader_serves = false;
    for id in followers {
        ensemble.kill(id);
        ensemble.start(id);
        ensemble.run_for(FAILOVER_TIME);
    }
    let clients = followers.map(|id| ensemble.connect(id));
    ensemble.kill(ensemble.leader());
    ensemble.run_for(SECOND / 2);
    let closed = clients.iter().filter(|client| ensemble.is_closed(client));
    assert_eq!(closed.count(), 1);
}
