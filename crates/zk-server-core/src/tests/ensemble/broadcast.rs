//! Writes and syncs: which replies the servers send when, and what survives a crash.

use super::*;

#[test]
fn a_sync_after_a_long_transaction_is_answered_once_the_transaction_is_applied() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let leader = ensemble.leader();
    let [mut writer, mut other] = [(); 2].map(|()| ensemble.connect(leader));
    let multi = Request::Multi(vec![create_op("/a"), create_op("/b")]);
    let written = ensemble.send(&mut writer, multi);
    let synced = ensemble.send_and_deliver(&mut other, sync_request());
    assert!(ensemble.find_reply(&writer, written).is_some());
    assert!(ensemble.find_reply(&other, synced).is_some());
}

/// The leader commits them all at once, and the servers apply them in several chunks.
#[test]
#[ignore = "long: cargo xtask test slow"]
fn thousands_of_transactions_are_applied_everywhere() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let mut client = ensemble.connect(ensemble.leader());
    let set = |_| ensemble.send(&mut client, set_data_request("/", "new"));
    let last = (0..3_000).map(set).last().unwrap();
    ensemble.run_until_idle();
    assert!(ensemble.find_reply(&client, last).is_some());
    ensemble.assert_converged();
}

#[test]
fn writes_through_every_server_are_applied_everywhere() {
    let mut ensemble = CoreEnsemble::with_leader(3, 1);
    for id in ensemble.ids() {
        let mut client = ensemble.connect(id);
        let path = format!("/by-{id}");
        ensemble.create(&mut client, &path);
        let refused = ensemble.call(&mut client, create_request(&path));
        assert_eq!(refused, Err(ErrorCode::NODE_EXISTS));
        ensemble.call_ok(&mut client, get_data_request(&path, false));
        let reply = ensemble.call(&mut client, sync_request());
        assert_eq!(reply, Ok(Response::Path("/".into())));
    }
    ensemble.assert_converged();
    assert_eq!(ensemble.core(ServerId(1)).global_session_count(), 4);
}

#[test]
fn a_write_is_answered_when_a_quorum_has_it_on_disk() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let follower = ensemble.followers()[0];
    let (leader, mut client) = ensemble.connect_to_leader();
    let xid = ensemble.send_with_slow_disks(&mut client, create_request("/a"));
    ensemble.flush_and_deliver([leader]);
    let reply = ensemble.find_reply(&client, xid);
    assert_eq!(reply, None, "only one of three servers has it on disk");
    ensemble.flush_and_deliver([follower]);
    assert!(ensemble.find_reply(&client, xid).is_some());
    assert!(ensemble.has_node(leader, "/a"));
}

#[test]
fn writes_that_are_acknowledged_together_are_committed_together() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    ensemble.core_config.turn_steps = CoreConfig::default().turn_steps;
    ensemble.restart_all();
    let follower = ensemble.followers()[0];
    let (leader, mut client) = ensemble.connect_to_leader();
    ensemble.faults.slow_disks = true;
    for path in ["/a", "/b", "/c"] {
        ensemble.send(&mut client, create_request(path));
    }
    ensemble.run_until_idle();
    ensemble.flush(leader);
    ensemble.flush(follower);
    let to_leader = ensemble.in_flight.iter().filter(|(_, to, _)| *to == leader);
    assert_eq!(to_leader.count(), 1);
    assert!(
        ensemble.deliver_next(),
        "the leader receives the acknowledgements"
    );
    let batches = ensemble.in_flight.len();
    assert_eq!(batches, 2, "one batch of commits for each follower");
    assert!(ensemble.has_node(leader, "/c"));
}

#[test]
fn acknowledged_writes_survive_the_loss_of_the_leader() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    for round in 0..5 {
        let (leader, mut client) = ensemble.connect_to_leader();
        let path = format!("/round-{round}");
        ensemble.create(&mut client, &path);
        ensemble.kill(leader);
        ensemble.run_for(Duration::from_millis(600));
        let next = ensemble.leader();
        assert!(ensemble.has_node(next, &path));
        ensemble.start_and_run(leader, Duration::from_millis(600));
        ensemble.assert_converged();
    }
}

#[test]
fn a_write_that_follows_a_sync_is_answered_after_the_sync() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let (leader, follower) = (ensemble.leader(), ensemble.followers()[0]);
    for server in [leader, follower] {
        let mut other = ensemble.connect(leader);
        let mut client = ensemble.connect(server);
        ensemble.faults.slow_disks = true;
        let path = format!("/before-{server}");
        ensemble.send_and_deliver(&mut other, create_request(&path));
        let synced = ensemble.send(&mut client, sync_request());
        let path = format!("/behind-{server}");
        let written = ensemble.send_and_deliver(&mut client, create_request(&path));
        // Both writes are committed at once.
        ensemble.faults.slow_disks = false;
        ensemble.flush_and_deliver(ensemble.ids());
        let read = ensemble.send_and_deliver(&mut client, get_data_request(&path, false));
        for xid in [synced, written, read] {
            let reply = ensemble.find_reply(&client, xid);
            assert!(reply.is_some(), "{server}, {xid:?}");
        }
    }
}

#[test]
fn a_sync_waits_for_a_quorum_and_is_no_transaction() {
    let mut ensemble = CoreEnsemble::with_leader(3, 1);
    let path = || String::from("/");
    for sync in [
        Request::Sync { path: path() },
        Request::QuorumSync { path: path() },
    ] {
        for id in ensemble.ids() {
            let mut client = ensemble.connect(id);
            let reply = ensemble.call(&mut client, sync.clone());
            assert_eq!(reply, Ok(Response::Path(path())));
        }
        let mut client = ensemble.connect(ensemble.leader());
        let xid = ensemble.send(&mut client, sync);
        assert!(ensemble.find_reply(&client, xid).is_none());
        ensemble.run_until_idle();
        assert!(ensemble.find_reply(&client, xid).is_some());
    }
}

#[test]
fn a_follower_sends_no_extension_to_a_leader_that_lacks_them() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let follower = ensemble.followers()[0];
    ensemble.faults.lacks_extensions = true;
    ensemble.restart(follower);
    ensemble.run_for(TICK * 3);
    let mut client = ensemble.connect(follower);
    let add = crate::tests::extensions::add_request("/", None);
    for request in [add, Request::QuorumSync { path: "/".into() }] {
        assert_eq!(
            ensemble.call(&mut client, request),
            Err(ErrorCode::UNIMPLEMENTED)
        );
    }
}

#[test]
fn a_leader_that_shuts_down_commits_the_writes_that_it_has_accepted() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let follower = ensemble.followers()[0];
    let (leader, mut client) = ensemble.connect_to_leader();
    let mut other = ensemble.connect(follower);
    let xid = ensemble.send_with_slow_disks(&mut client, create_request("/taken"));
    ensemble.handle_input(leader, Input::BeginShutdown);
    ensemble.send(&mut client, create_request("/late"));
    ensemble.send_and_deliver(&mut other, create_request("/late-elsewhere"));
    assert_eq!(ensemble.core(leader).outstanding_count(), 1);
    ensemble.resume_disks();
    assert_eq!(ensemble.core(leader).outstanding_count(), 0);
    assert!(ensemble.find_reply(&client, xid).is_some());
    ensemble.kill(leader);
    ensemble.run_for(Duration::from_millis(50));
    let next = ensemble.core(ensemble.leader()).tree();
    assert!(next.get("/taken").is_some() && next.get("/late").is_none());
}

#[test]
fn a_follower_that_shuts_down_waits_only_for_requests_of_its_own_clients() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let follower = ensemble.followers()[0];
    let mut client = ensemble.connect(ensemble.leader());
    ensemble.send_with_slow_disks(&mut client, create_request("/elsewhere"));
    ensemble.handle_input(follower, Input::BeginShutdown);
    assert_eq!(ensemble.core(follower).outstanding_count(), 1);
    assert_eq!(ensemble.core(follower).pending_before_shutdown(), 0);
    ensemble.resume_disks();

    let follower = ensemble.followers()[1];
    let mut own = ensemble.connect(follower);
    let xid = ensemble.send_with_slow_disks(&mut own, create_request("/own"));
    ensemble.handle_input(follower, Input::BeginShutdown);
    assert_eq!(ensemble.core(follower).pending_before_shutdown(), 1);
    ensemble.resume_disks();
    assert_eq!(ensemble.core(follower).pending_before_shutdown(), 0);
    assert!(ensemble.find_reply(&own, xid).is_some());
}

/// A leader that needs the acknowledgements of this follower would wait forever.
#[test]
fn a_leader_drops_a_follower_that_answers_pings_but_acknowledges_nothing() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let (leader, followers) = (ensemble.leader(), ensemble.followers());
    let (stuck, other) = (followers[0], followers[1]);
    let mut client = ensemble.connect(leader);
    let xid = ensemble.send_with_slow_disks(&mut client, create_request("/a"));
    ensemble.flush_and_deliver([leader, other]);
    assert!(ensemble.find_reply(&client, xid).is_some());
    ensemble.run_for(TICK * 4);
    assert_eq!(ensemble.core(leader).learners().len(), 2);
    ensemble.run_for(TICK * 2);
    let left: Vec<_> = ensemble
        .core(leader)
        .learners()
        .iter()
        .map(|learner| learner.server)
        .collect();
    assert_eq!(left, [other]);
    ensemble.assert_state(stuck, ServerState::Looking);
}

/// Otherwise the server would apply a transaction that was not committed.
#[test]
#[should_panic(expected = "UnmatchedCommit")]
fn a_commit_that_does_not_match_the_oldest_proposal_stops_the_server() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let follower = ensemble.followers()[0];
    let link = ensemble.link_of(follower);
    let zxid = ensemble.core(follower).last_zxid().next();
    let packets = vec![FromLeader::Commit { zxid }];
    ensemble.handle_quorum_input(follower, QuorumInput::FromLeader { link, packets });
}

/// Apache's leader before 3.9.3 may serve a tree that lacks znodes of its followers
/// (ZOOKEEPER-4712).
#[test]
fn a_follower_also_deletes_children_that_its_leader_does_not_have() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let follower = ensemble.followers()[0];
    let mut client = ensemble.connect(follower);
    for path in ["/a", "/a/b", "/a/b/c"] {
        ensemble.create(&mut client, path);
    }
    let xid = ensemble.send(&mut client, delete_request("/a"));
    let path = "/a".into();
    ensemble.inject_committed_txn(&client, xid, OpCode::DELETE, Txn::Delete { path });
    let (header, _) = ensemble.find_reply(&client, xid).unwrap();
    assert_eq!(header.err, ErrorCode::OK);
    assert!(!ensemble.has_node(follower, "/a"));
    assert_eq!(ensemble.core(follower).counters().digest_mismatches, 1);
}

#[test]
fn the_same_inputs_give_the_same_history() {
    let run = || -> Vec<String> {
        let mut ensemble = CoreEnsemble::with_leader(3, 0);
        let id = ensemble.followers()[0];
        let mut client = ensemble.connect(id);
        ensemble.create_many(&mut client, "n", 10);
        let replies = &ensemble.servers[&id].replies;
        replies.iter().map(|reply| format!("{reply:?}")).collect()
    };
    assert_eq!(run(), run());
}

/// A second commit would stop the followers.
#[test]
fn a_write_that_is_acknowledged_together_with_a_long_transaction_is_committed_once() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let (leader, mut client) = ensemble.connect_to_leader();
    let multi = Request::Multi(vec![create_op("/a"), create_op("/b")]);
    ensemble.send_with_slow_disks(&mut client, multi);
    ensemble.send_and_deliver(&mut client, create_request("/behind"));
    assert_eq!(ensemble.disk(leader).unflushed.len(), 2);
    ensemble.resume_disks();
    assert_eq!(ensemble.roles_left, []);
    assert!(ensemble.has_node(leader, "/behind"));
    ensemble.assert_converged();
}
