//! How a leader brings a learner up to date: with a DIFF, with a snapshot, and while clients write.

use super::super::standalone::incoming_request;
use super::*;

/// An ensemble whose leaders synchronize every learner with a snapshot, because they have no
/// transactions of the past.
fn with_snapshots_only(voters: i64) -> CoreEnsemble {
    let mut ensemble = CoreEnsemble::new(voters, 0);
    ensemble.settings.recent_txns = 0;
    ensemble.faults.purged_logs = true;
    ensemble.restart_all();
    ensemble
}

impl CoreEnsemble {
    pub(super) fn take_delayed_snapshot(&mut self) -> (QuorumLink, ServerId, LinkData) {
        let held = self.delayed_snapshots.pop();
        held.expect("the leader sends a snapshot")
    }

    fn create_each_tick(&mut self, client: &mut EnsembleClient, name: &str, count: usize) {
        for number in 0..count {
            self.create(client, &format!("/{name}-{number}"));
            self.run_for(TICK);
        }
    }

    /// Cuts the power of a follower, and connects a client to the leader. Returns the leader, the
    /// follower and the client.
    fn kill_follower(&mut self) -> (ServerId, ServerId, EnsembleClient) {
        let (leader, follower) = (self.leader(), self.followers()[0]);
        self.kill(follower);
        (leader, follower, self.connect(leader))
    }
}

#[test]
fn a_learner_far_behind_gets_transactions_from_the_log_or_a_snapshot() {
    for recent_txns in [500, 3, 0] {
        let mut ensemble =
            CoreEnsemble::with_settings(3, 0, |settings| settings.recent_txns = recent_txns);
        let (_, late, mut client) = ensemble.kill_follower();
        ensemble.create_many(&mut client, "n", 20);
        ensemble.start_and_run(late, Duration::from_secs(1));
        assert!(ensemble.core(late).is_serving());
        ensemble.assert_converged();
    }
}

/// An ensemble whose former leader is down. It has logged `/lost`, which no other server has. The
/// transaction before that has left the memory of the next leader.
fn with_killed_leader() -> (CoreEnsemble, ServerId) {
    let mut ensemble = CoreEnsemble::with_settings(3, 0, |settings| settings.recent_txns = 3);
    let old = ensemble.leader();
    let mut client = ensemble.connect_and_create(old, "/kept");
    ensemble.isolate(old);
    ensemble.send_and_deliver(&mut client, create_request("/lost"));
    ensemble.kill(old);
    ensemble.run_for(Duration::from_secs(1));
    let (_, mut client) = ensemble.connect_to_leader();
    ensemble.create_many(&mut client, "n", 20);
    (ensemble, old)
}

#[test]
fn a_former_leader_far_behind_is_truncated_and_gets_transactions_from_the_log() {
    let (mut ensemble, old) = with_killed_leader();
    ensemble.start_and_run(old, Duration::from_secs(2));
    ensemble.assert_converged();
    assert_eq!(ensemble.has_nodes(old, ["/kept", "/lost"]), [true, false]);
    assert!(ensemble.disk(old).snapshot.is_none());
}

#[test]
fn a_learner_that_is_truncated_from_the_log_checks_the_common_transaction() {
    let (mut ensemble, old) = with_killed_leader();
    let (_, common) = ensemble.disk_mut(old).log.iter_mut().nth_back(1).unwrap();
    let mut other = TxnRecord::decode(&mut Reader::new(common)).unwrap();
    other.header.cxid.0 += 1;
    *common = other.to_bytes();
    ensemble.start_and_run(old, Duration::from_secs(2));
    ensemble.assert_converged();
    assert!(ensemble.disk(old).snapshot.is_some());
}

#[test]
fn a_leader_sends_only_snapshots_if_configured() {
    for force_snapshot_sync in [false, true] {
        let ensemble = CoreEnsemble::with_settings(3, 0, |settings| {
            settings.force_snapshot_sync = force_snapshot_sync
        });
        let counters = ensemble.core(ensemble.leader()).counters();
        assert_eq!(counters.diffs_sent > 0, !force_snapshot_sync);
        ensemble.assert_converged();
    }
}

/// The transaction was not committed yet when the synchronization began.
#[test]
fn a_transaction_committed_during_a_synchronization_is_also_proposed_in_it() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let (_, late, mut client) = ensemble.kill_follower();
    ensemble.create(&mut client, "/a");
    let xid = ensemble.send_with_slow_disks(&mut client, create_request("/b"));
    ensemble.start_and_run(late, Duration::from_millis(50));
    assert!(!ensemble.core(late).is_serving());
    ensemble.flush_and_deliver(ensemble.ids_except(late));
    assert!(ensemble.find_reply(&client, xid).is_some());
    ensemble.faults.slow_disks = false;
    ensemble.run_for(Duration::from_millis(50));
    assert!(ensemble.core(late).is_serving());
    ensemble.assert_converged();
}

#[test]
fn a_leader_with_a_slow_disk_synchronizes_learners_without_a_gap() {
    for recent_txns in [500, 1, 0] {
        let mut ensemble =
            CoreEnsemble::with_settings(3, 0, |settings| settings.recent_txns = recent_txns);
        let leader = ensemble.leader();
        let followers = ensemble.followers();
        ensemble.kill(followers[0]);
        let mut client = ensemble.connect_and_create(leader, "/on-disk");
        // The followers are a quorum, and commit transactions that are not on the leader's own disk
        // yet.
        ensemble.start_and_run(followers[0], Duration::from_millis(500));
        ensemble.faults.slow_disks = true;
        for path in ["/a", "/b", "/c"] {
            let xid = ensemble.send_and_deliver(&mut client, create_request(path));
            ensemble.flush_and_deliver(followers.clone());
            assert!(ensemble.find_reply(&client, xid).is_some());
        }
        ensemble.kill(followers[0]);
        ensemble.disk_mut(followers[0]).log.truncate(1);
        ensemble.start(followers[0]);
        for _ in 0..50 {
            ensemble.run_for(Duration::from_millis(5));
            ensemble.flush_all(followers.clone());
        }
        ensemble.faults.slow_disks = false;
        ensemble.run_for(Duration::from_millis(500));
        ensemble.assert_converged();
    }
}

#[test]
fn a_learner_that_waits_for_its_disk_requests_no_overdue_tick() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let old = ensemble.leader();
    let mut client = ensemble.connect_and_create(old, "/kept");
    ensemble.isolate(old);
    ensemble.send(&mut client, create_request("/lost"));
    ensemble.run_for(Duration::from_secs(1));
    ensemble.faults.hanging_truncations = true;
    ensemble.rejoin(old);
    ensemble.run_for(Duration::from_millis(500));
    // The learner waits for its disk.
    ensemble.assert_state(old, ServerState::Following);
    assert!(!ensemble.core(old).is_serving(), "its disk is slow");
    assert!(
        !ensemble.core(old).accepts_leader_packets(),
        "packets would pile up"
    );
    ensemble.now.monotonic += Duration::from_hours(1);
    ensemble.handle_input(old, Input::Tick);
    assert!(ensemble.core(old).next_deadline() > Some(ensemble.now.monotonic));
}

#[test]
fn a_follower_whose_old_connection_hangs_can_return() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let leader = ensemble.leader();
    let follower = ensemble.followers()[0];
    // The follower's machine restarts, and the leader does not notice that the connection has
    // ended.
    ensemble.links.remove(&ensemble.link_of(follower));
    ensemble.servers.get_mut(&follower).unwrap().core = None;
    ensemble.start_and_run(follower, Duration::from_secs(4));
    assert!(ensemble.core(follower).is_serving());
    assert_eq!(ensemble.leader(), leader);
}

/// Apache's leader decides which transactions to forward before it determines the zxid of its
/// snapshot. So the learner receives some transactions twice (`LearnerHandler`, 3.9.5).
#[test]
fn a_learner_skips_transactions_that_are_already_in_the_leaders_snapshot() {
    let mut ensemble = CoreEnsemble::new(3, 0);
    ensemble.settings.recent_txns = 0;
    ensemble.faults.purged_logs = true;
    ensemble.faults.repeated_txns = 3;
    ensemble.restart_all();
    let (_, late, mut client) = ensemble.kill_follower();
    ensemble.create_many(&mut client, "n", 5);
    ensemble.start_and_run(late, Duration::from_secs(1));
    assert!(ensemble.core(late).is_serving());
    let has_snapshot = ensemble.disk(late).snapshot.is_some();
    assert!(has_snapshot, "the learner received a snapshot");
    ensemble.create(&mut client, "/after");
    ensemble.assert_converged();
}

/// The leader searches its log in vain, and proposes a transaction meanwhile. The snapshot contains
/// that transaction.
#[test]
fn a_learner_does_not_acknowledge_the_transactions_in_a_snapshot() {
    let mut ensemble = CoreEnsemble::with_settings(3, 0, |settings| settings.recent_txns = 0);
    let (leader, late, mut client) = ensemble.kill_follower();
    ensemble.create(&mut client, "/a");
    ensemble.faults.delays_log_reads = true;
    ensemble.start(late);
    ensemble.run_until_idle();
    ensemble.create(&mut client, "/b");
    let held = ensemble.delayed_log_reads.pop();
    let (reader, link) = held.expect("the leader reads its log for the learner");
    assert_eq!(reader, leader);
    let read = QuorumInput::LogRead {
        link,
        has_diff: false,
        common: None,
    };
    ensemble.handle_quorum_input(leader, read);
    ensemble.run_until_idle();
    assert!(ensemble.core(late).is_serving());
    ensemble.roles_left.clear();
    ensemble.run_for(TICK * 10);
    assert_eq!(ensemble.roles_left, []);
}

/// The snapshot already contains the transactions that a leader proposes again after it.
#[test]
fn a_learner_that_loses_its_leader_after_a_snapshot_keeps_the_snapshot() {
    let mut ensemble = with_snapshots_only(3);
    let (leader, late, mut client) = ensemble.kill_follower();
    ensemble.create(&mut client, "/a");
    ensemble.faults.delays_snapshots = true;
    ensemble.start(late);
    ensemble.run_until_idle();
    let (link, to, state) = ensemble.take_delayed_snapshot();
    ensemble.faults.delays_snapshots = false;
    let (zxid, record) = ensemble.disk(leader).log.last().cloned().unwrap();
    let packets = vec![FromLeader::Proposal { zxid, record }];
    ensemble.handle_quorum_input(late, QuorumInput::FromLeader { link, packets });
    ensemble.in_flight.push_back((link, to, state));
    assert!(ensemble.deliver_next(), "the snapshot arrives");
    ensemble.break_link(link);
    ensemble.run_for(Duration::from_secs(1));
    assert!(ensemble.core(late).is_serving());
    ensemble.assert_converged();
}

/// An ensemble with a learner that has `/a`, and waits for a snapshot that also has `/b`.
fn with_learner_that_awaits_a_snapshot() -> (CoreEnsemble, ServerId) {
    let mut ensemble = with_snapshots_only(3);
    ensemble.connect_and_create(ensemble.leader(), "/a");
    let (_, late, mut client) = ensemble.kill_follower();
    ensemble.create(&mut client, "/b");
    ensemble.faults.delays_snapshots = true;
    ensemble.start_and_run(late, Duration::from_millis(100));
    (ensemble, late)
}

#[test]
fn a_learner_gives_up_its_tree_for_a_snapshot_and_does_not_use_the_placeholder() {
    let (mut ensemble, late) = with_learner_that_awaits_a_snapshot();
    assert!(!ensemble.has_node(late, "/a"));
    let last = ensemble.disk(late).recover().last_zxid;
    let core = ensemble.servers.get_mut(&late).unwrap().core.as_mut();
    let core = core.unwrap();
    assert!(!core.has_tree() && !core.is_serving());
    assert_eq!(core.last_zxid(), last, "the disk still has this history");
    assert!(core.view_between_txns().is_none());
    assert!(!core.begin_snapshot());
    let rights = core
        .tree_permissions([10, 0, 0, 1].into(), None, None)
        .unwrap();
    assert!(!rights.administers_every_znode);
}

#[test]
fn a_learner_whose_snapshot_breaks_off_votes_only_after_it_has_its_old_tree_again() {
    let (mut ensemble, late) = with_learner_that_awaits_a_snapshot();
    let (link, ..) = ensemble.take_delayed_snapshot();
    ensemble.break_link(link);
    ensemble.run_for(Duration::from_secs(1));
    assert_eq!(ensemble.core(late).leader(), None);
    ensemble.isolate(late);
    let recovered = ensemble.disk(late).recover();
    ensemble.handle_quorum_input(late, QuorumInput::SnapshotAbandoned(recovered.into()));
    assert_eq!(ensemble.has_nodes(late, ["/a", "/b"]), [true, false]);
    ensemble.faults.delays_snapshots = false;
    ensemble.rejoin(late);
    ensemble.run_for(Duration::from_secs(2));
    assert!(ensemble.core(late).is_serving());
    ensemble.assert_converged();
}

#[test]
fn a_leader_waits_for_a_learner_that_makes_progress_with_its_snapshot() {
    for takes in [true, false] {
        let mut ensemble = with_snapshots_only(3);
        let (leader, late, mut client) = ensemble.kill_follower();
        ensemble.create(&mut client, "/missed");
        ensemble.faults.delays_snapshots = true;
        ensemble.start_and_run(late, Duration::from_millis(100));
        let (link, to, state) = ensemble.take_delayed_snapshot();
        for n in 0..10 {
            if takes {
                ensemble.handle_quorum_input(leader, QuorumInput::TransferProgress(link));
            }
            ensemble.connect_and_create(leader, &format!("/n{n}"));
            ensemble.run_for(TICK * 5);
        }
        assert_eq!(ensemble.links.contains_key(&link), takes);
        if takes {
            ensemble.faults.delays_snapshots = false;
            ensemble.in_flight.push_back((link, to, state));
            ensemble.run_for(Duration::from_secs(1));
            assert!(ensemble.core(late).is_serving());
            ensemble.assert_converged();
        }
    }
}

/// `initLimit` is for this wait, and is usually much longer than `syncLimit`.
#[test]
fn synchronized_followers_wait_for_a_learner_that_still_receives_a_snapshot() {
    let mut ensemble = with_snapshots_only(5);
    let (_, late, mut client) = ensemble.kill_follower();
    ensemble.create(&mut client, "/a");
    let others = ensemble.followers();
    ensemble.lose_power();
    let started = [late, others[0], others[1]];
    ensemble.faults.delays_snapshots = true;
    ensemble.start_all(started);
    ensemble.run_for(TICK * 9);
    let (link, to, state) = ensemble.take_delayed_snapshot();
    let (_, leader) = ensemble.links[&link];
    for _ in 0..5 {
        ensemble.handle_quorum_input(leader, QuorumInput::TransferProgress(link));
        ensemble.run_for(TICK * 9);
        assert_eq!(ensemble.roles_left, []);
    }
    ensemble.faults.delays_snapshots = false;
    ensemble.in_flight.push_back((link, to, state));
    ensemble.run_until_idle();
    for id in started {
        assert!(ensemble.core(id).is_serving(), "{id}");
    }
}

/// An Apache leader that waits for the acknowledgement closes the link if another packet arrives
/// first (`LearnerHandler.run`, 3.8.0 and 3.9.5). Until then, Apache's learners do not answer
/// pings.
#[test]
fn a_synchronizing_learner_sends_nothing_before_its_acknowledgement() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let late = ensemble.followers()[0];
    let leader = ensemble.leader();
    let mut client = ensemble.connect_and_create(leader, "/a");
    ensemble.kill(late);
    ensemble.create(&mut client, "/b");
    ensemble.faults.slow_disks = true;
    ensemble.start(late);
    ensemble.run_until_idle();
    let link = ensemble.link_of(late);
    let zxid = Zxid::of_epoch(1);
    let ping = || QuorumInput::FromLeader {
        link,
        packets: vec![FromLeader::Ping {
            zxid,
            ensemble: zk_proto::quorum::EnsembleKind::ProvedOurs,
        }],
    };
    assert!(!ensemble.core(late).is_serving(), "its disk is slow");
    ensemble.handle_quorum_input(late, ping());
    assert!(
        ensemble.in_flight.is_empty(),
        "the leader accepts nothing but an ACK now"
    );
    ensemble.flush(late);
    assert!(
        !ensemble.in_flight.is_empty(),
        "the history is on disk, so the learner acknowledges it"
    );
    ensemble.run_until_idle();
    assert!(ensemble.core(late).is_serving());
    ensemble.handle_quorum_input(late, ping());
    assert!(
        !ensemble.in_flight.is_empty(),
        "a learner that serves answers pings"
    );
}

/// Apache's follower logs the transactions that it lacked on another thread. Their acknowledgements
/// may arrive before that of NEWLEADER (`Learner.syncWithLeader`, 3.8.0).
#[test]
fn a_follower_may_acknowledge_transactions_before_newleader() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let (leader, late, mut client) = ensemble.kill_follower();
    ensemble.create(&mut client, "/a");
    ensemble.faults.slow_disks = true;
    ensemble.start(late);
    ensemble.run_until_idle();
    let link = ensemble.link_of(late);
    let xid = ensemble.send(&mut client, create_request("/b"));
    ensemble.flush_and_deliver([leader]);
    let reply = ensemble.find_reply(&client, xid);
    assert!(reply.is_none(), "only the leader has it on disk");
    let zxid = ensemble.disk(leader).log.last().unwrap().0;
    for zxid in [zxid, Zxid::of_epoch(1)] {
        let packets = vec![FromLearner::Ack { zxid }];
        ensemble.handle_quorum_input(leader, QuorumInput::FromLearner { link, packets });
    }
    let reply = ensemble.find_reply(&client, xid);
    assert!(reply.is_some(), "two of three servers have it on disk");
}

/// Even after NEWLEADER, Apache's follower acknowledges the transactions that it lacked. The new
/// epoch may have no transaction yet at that time.
#[test]
fn an_ack_of_an_older_epoch_starts_no_ack_timeout() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    ensemble.connect_and_create(ensemble.leader(), "/a");
    ensemble.restart_all();
    let leader = ensemble.leader();
    let zxid = ensemble.disk(leader).log.last().unwrap().0;
    assert!(zxid.epoch() < ensemble.disk(leader).current_epoch);
    ensemble.roles_left.clear();
    let links: Vec<_> = ensemble.links.keys().copied().collect();
    for link in links {
        let packets = vec![FromLearner::Ack { zxid }];
        ensemble.handle_quorum_input(leader, QuorumInput::FromLearner { link, packets });
    }
    ensemble.run_for(TICK * 8);
    assert_eq!(ensemble.core(leader).learners().len(), 2);
    assert_eq!(ensemble.roles_left, []);
}

/// An acknowledgement counts only while the follower has the transaction, and the leader truncates
/// what is not committed.
#[test]
fn a_follower_that_returns_must_acknowledge_again() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let (leader, follower) = (ensemble.leader(), ensemble.followers()[0]);
    let mut client = ensemble.connect_and_create(leader, "/a");
    let xid = ensemble.send_with_slow_disks(&mut client, create_request("/b"));
    ensemble.flush_and_deliver([follower]);
    // The leader does not notice that the link broke.
    let link = ensemble.link_of(follower);
    ensemble.links.remove(&link);
    ensemble.handle_quorum_input(follower, QuorumInput::Closed(link));
    ensemble.run_for(TICK * 2);
    assert!(ensemble.core(follower).is_serving());
    let last = ensemble.core(leader).last_zxid();
    assert!(!ensemble.disk(follower).has_txn(last.next()));
    ensemble.flush_and_deliver([leader]);
    let reply = ensemble.find_reply(&client, xid);
    assert!(reply.is_none(), "only one of three servers has it on disk");
    ensemble.flush_and_deliver([follower]);
    assert!(ensemble.find_reply(&client, xid).is_some());
}

/// The leader expects an acknowledgement of every transaction that it has proposed.
#[test]
fn a_learner_acknowledges_transactions_that_are_committed_while_it_synchronizes() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let (_, late, mut client) = ensemble.kill_follower();
    ensemble.create(&mut client, "/a");
    ensemble.faults.slow_disks = true;
    ensemble.start(late);
    ensemble.run_until_idle();
    let xid = ensemble.send_and_deliver(&mut client, create_request("/b"));
    ensemble.flush_and_deliver(ensemble.ids_except(late));
    assert!(ensemble.find_reply(&client, xid).is_some());
    assert!(!ensemble.core(late).is_serving(), "its disk is slow");
    ensemble.resume_disks();
    assert!(ensemble.core(late).is_serving());
    ensemble.roles_left.clear();
    // Nothing else is written from here on.
    ensemble.run_for(TICK * 10);
    assert_eq!(ensemble.roles_left, []);
}

impl CoreEnsemble {
    /// Whether an acknowledgement is in flight to the leader.
    fn is_ack_in_flight_to(&self, leader: ServerId) -> bool {
        let is_ack = |packet: &FromLearner| matches!(packet, FromLearner::Ack { .. });
        self.in_flight.iter().any(|(_, to, data)| match data {
            LinkData::Packets(bytes) if *to == leader => split_packets(bytes).iter().any(is_ack),
            _ => false,
        })
    }
}

/// An ensemble with its leader, and a learner whose acknowledgement of NEWLEADER is in flight.
fn with_synchronizing_learner() -> (CoreEnsemble, ServerId, ServerId) {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let (leader, late) = (ensemble.leader(), ensemble.followers()[0]);
    ensemble.restart(late);
    while !ensemble.is_ack_in_flight_to(leader) {
        assert!(ensemble.deliver_next(), "the learner synchronizes");
    }
    (ensemble, leader, late)
}

/// Apache's leader reads this acknowledgement before any other packet of the follower
/// (`Learner.syncWithLeader`, 3.9.5).
#[test]
fn a_follower_acknowledges_a_second_time_when_it_begins_to_serve() {
    let (mut ensemble, leader, late) = with_synchronizing_learner();
    while ensemble.is_ack_in_flight_to(leader) {
        assert!(
            ensemble.deliver_next(),
            "the leader receives the first acknowledgement"
        );
    }
    while !ensemble.core(late).is_serving() {
        assert!(!ensemble.is_ack_in_flight_to(leader));
        assert!(ensemble.deliver_next(), "the follower receives UPTODATE");
    }
    assert!(ensemble.is_ack_in_flight_to(leader));
}

/// Apache's leader sends nothing until a quorum is synchronized, and waits up to `initLimit` for
/// that.
#[test]
fn a_synchronized_learner_waits_for_init_limit_until_its_leader_serves() {
    let (mut ensemble, _, late) = with_synchronizing_learner();
    ensemble.roles_left.clear();
    ensemble.faults.silent.insert(late);
    ensemble.run_for(TICK * 9);
    assert_eq!(ensemble.roles_left, []);
    ensemble.run_for(TICK * 2);
    ensemble.assert_only_role_left(late, &LeaveReason::LeaderSilent);
}

#[test]
fn a_follower_that_joins_while_a_long_transaction_is_prepared_receives_it_once() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let (leader, late, client) = ensemble.kill_follower();
    ensemble.start(late);
    ensemble.deliver_until_ack_epoch();
    let multi = Request::Multi(vec![create_op("/a"), create_op("/b"), create_op("/c")]);
    let (conn, requests) = (client.conn, vec![incoming_request(Xid(1), multi)]);
    // The harness would prepare the whole transaction at once.
    let server = ensemble.servers.get_mut(&leader).unwrap();
    let core = server.core.as_mut().unwrap();
    core.handle(ensemble.now, Input::Requests { conn, requests });
    core.handle(ensemble.now, Input::Tick);
    assert!(core.has_long_txn());
    ensemble.run_for(TICK);
    assert_eq!(ensemble.roles_left, []);
    assert!(ensemble.has_node(late, "/c"));
    ensemble.assert_converged();
}

#[test]
fn a_received_snapshot_causes_no_second_one_as_a_follower_or_as_the_leader() {
    // Among equal histories, the highest id wins the election.
    for (late, is_next_leader) in [(ServerId(1), false), (ServerId(3), true)] {
        let mut ensemble = with_snapshots_only(3);
        ensemble.kill(late);
        ensemble.run_for(Duration::from_secs(2));
        ensemble.connect_and_create(ensemble.leader(), "/missed");
        ensemble.start_and_run(late, Duration::from_secs(1));
        assert!(ensemble.disk(late).snapshot.is_some() && ensemble.disk(late).log.is_empty());

        ensemble.faults.delays_snapshots = true;
        ensemble.restart_all();
        assert_eq!(ensemble.leader() == late, is_next_leader);
        assert!(ensemble.delayed_snapshots.is_empty());
        ensemble.assert_converged();
    }
}

#[test]
fn a_leader_that_drops_a_learner_names_the_server_and_the_setting() {
    type Fault = fn(&mut CoreEnsemble, ServerId);
    let hang_log: Fault = |ensemble, id| {
        ensemble.faults.hanging_log = Some(id);
        ensemble.connect_and_create(ensemble.leader(), "/unacknowledged");
    };
    let freeze: Fault = |ensemble, id| ensemble.freeze(id);
    let stall_sync: Fault = |ensemble, id| {
        ensemble.faults.stalled_syncs.insert(id);
        ensemble.kill(id);
        ensemble.start_and_run(id, Duration::from_secs(1));
        ensemble.freeze(id);
    };
    for (fault, expected) in [
        (hang_log, "it has not acknowledged"),
        (freeze, "it has sent nothing within syncLimit"),
        (stall_sync, "no progress within initLimit plus syncLimit"),
    ] {
        let mut ensemble = CoreEnsemble::with_leader(3, 0);
        let (leader, learner) = (ensemble.leader(), ensemble.followers()[0]);
        ensemble.run_for(TICK * 20);
        assert_eq!(ensemble.warnings, [], "an idle learner stays");
        fault(&mut ensemble, learner);
        ensemble.run_for(TICK * 20);
        let (server, warning) = &ensemble.warnings[0];
        let text = alloc::format!("{warning}");
        assert_eq!(*server, leader);
        assert!(text.starts_with(&format!("closing the link to server {learner}: ")));
        assert!(text.contains(expected), "{text}");
    }
}

/// Restarts a learner that then receives no UPTODATE, as if that packet waited behind a backlog on
/// its link. A client writes for four times `syncLimit`. Server 1 votes, and server 4 observes.
fn with_learner_before_uptodate(
    learner: ServerId,
    has_observer_masters: bool,
) -> (CoreEnsemble, EnsembleClient) {
    let mut ensemble = CoreEnsemble::with_settings(3, 1, |settings| {
        settings.has_observer_masters = has_observer_masters;
    });
    let (_, mut client) = ensemble.connect_to_leader();
    ensemble.faults.never_up_to_date = Some(learner);
    ensemble.restart(learner);
    ensemble.create_each_tick(&mut client, "backlog", 20);
    assert!(!ensemble.core(learner).is_serving());
    assert!(ensemble.has_node(learner, "/backlog-19"));
    (ensemble, client)
}

/// The learner's id, and whether followers accept observers.
const LATE_LEARNERS: [(ServerId, bool); 3] = [
    (ServerId(1), false),
    (ServerId(4), false),
    (ServerId(4), true),
];

#[test]
fn a_learner_that_logs_a_backlog_before_uptodate_keeps_its_link() {
    for (learner, has_observer_masters) in LATE_LEARNERS {
        let (mut ensemble, _) = with_learner_before_uptodate(learner, has_observer_masters);
        assert_eq!(ensemble.warnings, [], "server {learner}");
        let (link, packets) = (ensemble.link_of(learner), vec![FromLeader::UpToDate]);
        ensemble.handle_quorum_input(learner, QuorumInput::FromLeader { link, packets });
        ensemble.run_for(TICK);
        assert!(ensemble.core(learner).is_serving());
        ensemble.assert_converged();
    }
}

#[test]
fn a_learner_whose_log_hangs_before_uptodate_is_dropped_after_sync_limit() {
    for (learner, has_observer_masters) in LATE_LEARNERS {
        let (mut ensemble, mut client) =
            with_learner_before_uptodate(learner, has_observer_masters);
        ensemble.faults.hanging_log = Some(learner);
        ensemble.create_each_tick(&mut client, "unlogged", 3);
        assert_eq!(ensemble.warnings, [], "server {learner}");
        ensemble.create_each_tick(&mut client, "late", 3);
        let text = format!("{}", ensemble.warnings[0].1);
        assert!(text.starts_with(&format!("closing the link to server {learner}: ")));
        assert!(text.contains("within syncLimit"), "{text}");
    }
}

#[test]
fn an_acknowledgement_before_uptodate_counts_only_for_a_voters_flushed_proposal() {
    for (learner, has_observer_masters) in LATE_LEARNERS {
        let (mut ensemble, mut client) =
            with_learner_before_uptodate(learner, has_observer_masters);
        let leader = ensemble.leader();
        ensemble.send_with_slow_disks(&mut client, create_request("/a"));
        ensemble.flush_and_deliver([leader]);
        assert!(!ensemble.has_node(leader, "/a"));
        ensemble.flush_and_deliver([learner]);
        assert_eq!(ensemble.has_node(leader, "/a"), learner == ServerId(1));
    }
}

/// Apache's learner sends nothing between its acknowledgement of NEWLEADER and UPTODATE
/// (`Learner.syncWithLeader`, 3.9.5).
#[test]
fn an_apache_learner_may_be_silent_before_uptodate_for_as_long_as_in_a_transfer() {
    for (learner, has_observer_masters) in LATE_LEARNERS {
        let mut ensemble = CoreEnsemble::with_settings(3, 1, |settings| {
            settings.has_observer_masters = has_observer_masters;
        });
        let (leader, mut client) = ensemble.connect_to_leader();
        ensemble.kill(learner);
        ensemble.create(&mut client, "/missed");
        let zxid = ensemble.core(leader).last_zxid();
        ensemble.faults.omits_history_report = Some(learner);
        ensemble.faults.never_up_to_date = Some(learner);
        ensemble.faults.hanging_log = Some(learner);
        ensemble.start_and_run(learner, TICK * 3);
        ensemble.create(&mut client, "/backlog");
        // The learner acknowledges NEWLEADER, and nothing after it.
        ensemble.handle_input(learner, Input::Flushed { zxid });
        ensemble.create_each_tick(&mut client, "silent", 14);
        assert_eq!(ensemble.warnings, [], "server {learner}");
        ensemble.create_each_tick(&mut client, "late", 2);
        let text = format!("{}", ensemble.warnings[0].1);
        assert!(text.contains("within syncLimit"), "{text}");
    }
}
