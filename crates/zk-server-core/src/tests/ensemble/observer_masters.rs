//! Observers that learn from followers. They and their clients see the same as all others.

use super::*;

/// An ensemble with three voters, and observers that learn from followers.
fn with_observer_masters(observers: i64) -> CoreEnsemble {
    CoreEnsemble::with_settings(3, observers, |settings| {
        settings.has_observer_masters = true
    })
}

/// An ensemble with one observer, the follower from which it learns, and a client that has a local
/// session at the observer.
fn with_local_session() -> (CoreEnsemble, ServerId, EnsembleClient) {
    let mut ensemble = with_observer_masters(1);
    ensemble.core_config.local_sessions = crate::LocalSessions::WithUpgrade;
    ensemble.restart_all();
    let observer = ServerId(4);
    let follower = ensemble.observer_masters()[&observer];
    let client = ensemble.connect(observer);
    (ensemble, follower, client)
}

/// An ensemble with a client that has moved from an observer to its follower, or to another
/// observer of that follower. The follower has just refused a late write of the client. The
/// client's next request has the same xid as that write.
fn with_refused_late_write(moves_to_observer: bool) -> (CoreEnsemble, EnsembleClient) {
    let mut ensemble = with_observer_masters(4);
    let masters = ensemble.observer_masters();
    let (&left, &follower) = masters.iter().next().unwrap();
    let (&other, _) = masters
        .iter()
        .find(|&(&id, &master)| id != left && master == follower)
        .unwrap();
    let to = if moves_to_observer { other } else { follower };
    let mut before = ensemble.connect(left);
    ensemble.send(&mut before, create_request("/late"));
    let late = core::mem::take(&mut ensemble.in_flight);
    let client = ensemble.resume(to, &before);
    ensemble.in_flight.extend(late);
    ensemble.deliver_one_hop();
    (ensemble, client)
}

impl CoreEnsemble {
    fn observers(&self) -> Vec<ServerId> {
        let is_observer = |id: &ServerId| {
            self.is_up(*id) && self.core(*id).state() == Some(ServerState::Observing)
        };
        self.ids().into_iter().filter(is_observer).collect()
    }

    /// The server from which each observer learns. Checks that both sides agree on it, and that all
    /// of them serve.
    fn observer_masters(&self) -> BTreeMap<ServerId, ServerId> {
        let masters = self.observers().into_iter().map(|id| {
            let core = self.core(id);
            assert!(core.is_serving(), "{id}");
            let master = core.master().unwrap();
            let learners = self.core(master).learners();
            let is_known =
                |learner: &crate::LearnerStatus| learner.server == id && learner.is_synced;
            assert!(learners.iter().any(is_known), "{id} of {master}");
            (id, master)
        });
        masters.collect()
    }

    /// An observer connects to its follower again. Its history ends with `last_zxid`.
    fn reconnect_observer(&mut self, last_zxid: Zxid) -> QuorumLink {
        let observer = ServerId(4);
        let follower = self.observer_masters()[&observer];
        self.kill(observer);
        let epoch = self.disk(follower).current_epoch;
        let (link, port) = (self.new_link(observer, follower), LearnerPort::Observers);
        self.handle_quorum_input(follower, QuorumInput::Accepted { link, port });
        let packets = vec![
            FromLearner::ObserverInfo {
                accepted: Zxid::of_epoch(epoch),
                info: Some(learner_info(observer)),
            },
            FromLearner::AckEpoch {
                last_zxid,
                current_epoch: Some(epoch),
            },
        ];
        self.handle_quorum_input(follower, QuorumInput::FromLearner { link, packets });
        link
    }

    /// The packets in flight to a learner.
    fn packets_in_flight(&self, to: QuorumLink) -> Vec<FromLeader> {
        let sent = self
            .in_flight
            .iter()
            .filter_map(|(link, _, data)| match data {
                LinkData::Packets(bytes) if *link == to => Some(split_packets(bytes)),
                _ => None,
            });
        sent.flatten().collect()
    }

    /// Delivers the packets in flight. The packets that they cause stay in flight.
    fn deliver_one_hop(&mut self) {
        for _ in 0..self.in_flight.len() {
            self.deliver_next();
        }
    }

    /// Whether a packet on its way to the leader contains this path.
    fn is_in_flight_to_leader(&self, path: &str) -> bool {
        let has_path = |bytes: &[u8]| bytes.windows(path.len()).any(|at| at == path.as_bytes());
        self.in_flight.iter().any(|(_, to, data)| {
            *to == self.leader() && matches!(data, LinkData::Packets(bytes) if has_path(bytes))
        })
    }
}

#[test]
fn observers_spread_over_the_followers() {
    let ensemble = with_observer_masters(4);
    let masters = ensemble.observer_masters();
    assert_eq!(masters.len(), 4);
    for follower in ensemble.followers() {
        let learning = masters.values().filter(|&&master| master == follower);
        assert_eq!(learning.count(), 2, "{masters:?}");
    }
    assert_eq!(ensemble.core(ensemble.leader()).learners().len(), 2);
}

#[test]
fn an_observer_with_outdated_votes_reports_the_leader_of_its_follower() {
    let mut ensemble = with_observer_masters(1);
    let (observer, leader) = (ServerId(4), ensemble.leader());
    let [loser, follower] = ensemble.follower_array();
    ensemble.restart(observer);
    for from in [leader, loser, follower] {
        let notification = Notification {
            history: None,
            state: ServerState::Looking,
            leader: loser,
            zxid: ensemble.core(leader).last_zxid(),
            round: 1,
            peer_epoch: ensemble.disk(leader).current_epoch.into(),
            version: 2,
            config: None,
        };
        ensemble.handle_quorum_input(observer, QuorumInput::Vote { from, notification });
    }
    ensemble.votes.clear();
    assert_eq!(ensemble.core(observer).leader(), Some(loser));
    ensemble.run_for(TICK);
    assert_eq!(ensemble.observer_masters()[&observer], follower);
    assert_eq!(ensemble.core(observer).leader(), Some(leader));
}

#[test]
fn clients_of_an_observer_behind_a_follower_can_do_everything() {
    let mut ensemble = with_observer_masters(2);
    for id in ensemble.observers() {
        let path = format!("/by-{id}");
        let mut client = ensemble.connect(id);
        assert_ne!(client.session, SessionId(0));
        ensemble.call_ok(&mut client, create_ephemeral_request(&path));
        let again = ensemble.call(&mut client, create_request(&path));
        assert_eq!(again, Err(ErrorCode::NODE_EXISTS));
        let write = ensemble.send(&mut client, set_data_request(&path, "x"));
        let synced = ensemble.send_and_deliver(&mut client, sync_request());
        for xid in [write, synced] {
            assert!(ensemble.find_reply(&client, xid).unwrap().0.err.is_ok());
        }
        ensemble.assert_converged();
        // The leader receives the signs of life through two servers, for many times the session
        // timeout.
        for _ in 0..20 {
            ensemble.run_for(TICK * 10);
            ensemble.call_ok(&mut client, get_data_request(&path, false));
        }
        ensemble.call_ok(&mut client, Request::CloseSession);
        ensemble.assert_converged();
    }
    let mut client = ensemble.connect(ensemble.leader());
    for path in ["/by-4", "/by-5"] {
        let read = ensemble.call(&mut client, get_data_request(path, false));
        assert_eq!(read, Err(ErrorCode::NO_NODE));
    }
}

#[test]
fn a_follower_synchronizes_an_observer_in_every_way() {
    for (recent_txns, reads_log) in [(500, true), (0, true), (0, false)] {
        let mut ensemble = with_observer_masters(1);
        ensemble.settings.recent_txns = recent_txns;
        ensemble.faults.purged_logs = !reads_log;
        ensemble.restart_all();
        let observer = ServerId(4);
        ensemble.kill(observer);
        let (leader, mut client) = ensemble.connect_to_leader();
        ensemble.create_many(&mut client, "", 20);
        ensemble.start_and_run(observer, TICK * 5);
        assert_ne!(ensemble.observer_masters()[&observer], leader);
        ensemble.create(&mut client, "/more");
        ensemble.assert_converged();
    }
}

#[test]
fn an_observer_whose_follower_is_gone_learns_from_another_and_then_from_the_leader() {
    let mut ensemble = with_observer_masters(1);
    let observer = ServerId(4);
    let first = ensemble.observer_masters()[&observer];
    ensemble.isolate(first);
    ensemble.run_for(TICK * 20);
    let second = ensemble.observer_masters()[&observer];
    assert!(second != first && second != ensemble.leader());
    // For an observer, a follower that accepts no observers is as good as down.
    ensemble.rejoin(first);
    ensemble.run_for(TICK * 5);
    ensemble.settings.has_observer_masters = false;
    for id in ensemble.followers() {
        ensemble.restart(id);
        ensemble.run_for(TICK * 20);
    }
    assert_eq!(ensemble.observer_masters()[&observer], ensemble.leader());
}

/// The observer may have missed a reconfig that makes it a voter. The leader then waits for it.
#[test]
fn an_observer_whose_follower_does_not_answer_reaches_the_leader_in_time() {
    let mut ensemble = with_observer_masters(1);
    // After each restart, the observer first tries the same follower.
    ensemble.restart(ServerId(4));
    ensemble.run_for(TICK);
    let (observer, follower) = (ServerId(4), ensemble.observer_masters()[&ServerId(4)]);
    ensemble.faults.drops_dials = Some(follower);
    ensemble.restart(observer);
    ensemble.run_for(ensemble.settings.answer_timeout() * 3 / 4);
    assert_eq!(ensemble.observer_masters()[&observer], ensemble.leader());
    assert!(ensemble.core(observer).is_serving());
}

#[test]
fn a_late_request_of_a_client_that_has_changed_servers_is_not_applied() {
    let mut ensemble = with_observer_masters(2);
    let masters = ensemble.observer_masters();
    let (&observer, &follower) = masters.iter().next().unwrap();
    let mut client = ensemble.connect_and_create(observer, "/x");
    // The leader sees both connections as connections of one server.
    let late = ensemble.send(&mut client, set_data_request("/x", "late"));
    let mut moved = ensemble.resume(follower, &client);
    assert_eq!(moved.session, client.session);
    let written = ensemble.call(&mut moved, set_data_request("/x", "newer"));
    assert!(matches!(written, Ok(Response::Stat(stat)) if stat.version == 1));
    assert!(ensemble.is_closed(&client));
    assert_eq!(ensemble.find_reply(&client, late), None);
    // The client may return to the observer, which serves it again.
    let mut back = ensemble.resume(observer, &client);
    ensemble.call_ok(&mut back, set_data_request("/x", "newest"));
    assert!(ensemble.is_closed(&moved));
    ensemble.assert_converged();
}

/// Some clients number the requests of each connection from the start.
#[test]
fn the_refusal_of_a_late_request_does_not_answer_a_write_with_the_same_xid() {
    for moves_to_observer in [false, true] {
        let (mut ensemble, mut client) = with_refused_late_write(moves_to_observer);
        let to = client.server;
        let xid = ensemble.send(&mut client, create_request("/x"));
        ensemble.send_and_deliver(&mut client, create_request("/y"));
        assert_eq!(ensemble.has_nodes(to, ["/late", "/x", "/y"]), [false; 3]);
        assert_eq!(ensemble.find_reply(&client, xid), None);
        assert!(ensemble.is_closed(&client));
        let mut again = ensemble.resume(to, &client);
        ensemble.create(&mut again, "/x");
    }
}

#[test]
fn the_refusal_of_a_late_request_does_not_answer_a_sync_with_the_same_xid() {
    let (mut ensemble, mut client) = with_refused_late_write(true);
    let synced = ensemble.call(&mut client, sync_request());
    assert_eq!(synced, Ok(Response::Path("/".into())));
}

#[test]
fn a_follower_refuses_a_client_that_has_moved_to_its_observer() {
    let mut ensemble = with_observer_masters(1);
    let masters = ensemble.observer_masters();
    let (&observer, &follower) = masters.iter().next().unwrap();
    let client = ensemble.connect(ensemble.leader());
    let left = ensemble.begin_connect(follower, resume_request(&client));
    let moved = ensemble.resume(observer, &client);
    assert_eq!(moved.session, client.session);
    let follower = &ensemble.servers[&follower];
    assert!(!follower.sessions.contains_key(&left));
    assert!(follower.closed_conns.contains(&left));
}

/// The client tries to resume its session at the follower, gives up, and stays at the observer. Its
/// write reaches the follower before the leader has answered the follower's REVALIDATE.
#[test]
fn a_local_session_of_an_observer_writes_while_the_follower_revalidates_it() {
    let (mut ensemble, follower, mut client) = with_local_session();
    ensemble.begin_connect(follower, resume_request(&client));
    ensemble.create(&mut client, "/x");
    ensemble.assert_converged();
}

#[test]
fn a_late_request_of_a_session_that_is_being_upgraded_is_not_applied() {
    let (mut ensemble, follower, mut client) = with_local_session();
    ensemble.send_with_slow_disks(&mut client, create_ephemeral_request("/early"));
    ensemble.send(&mut client, create_request("/late"));
    ensemble.resume(follower, &client);
    ensemble.faults.slow_disks = false;
    ensemble.flush_and_deliver(ensemble.ids());
    let has = ensemble.has_nodes(follower, ["/early", "/late"]);
    assert_eq!(has, [true, false]);
}

/// The client tries twice to resume its session at the follower: before and after the upgrade. The
/// leader's refusal of the first attempt reaches the follower only after the second. Our leader
/// then ends the session and applies neither write, so the test checks the packets.
#[test]
fn a_follower_does_not_forward_a_late_request_after_an_outdated_refusal() {
    let (mut ensemble, follower, mut client) = with_local_session();
    ensemble.begin_connect(follower, resume_request(&client));
    ensemble.send(&mut client, create_ephemeral_request("/early"));
    ensemble.deliver_one_hop();
    assert!(ensemble.is_in_flight_to_leader("/early"));
    ensemble.send(&mut client, create_request("/late"));
    ensemble.begin_connect(follower, resume_request(&client));
    ensemble.deliver_one_hop();
    assert!(!ensemble.is_in_flight_to_leader("/late"));
}

/// The client tries to resume its session at one observer, gives up, and connects to another. The
/// first request arrives last, so the follower gives the session to the observer that the client
/// has left.
#[test]
fn an_observer_disconnects_a_client_whose_session_was_given_to_another_observer() {
    let mut ensemble = with_observer_masters(4);
    let masters = ensemble.observer_masters();
    let (&left, &follower) = masters.iter().next().unwrap();
    let (&reached, _) = masters
        .iter()
        .find(|&(&id, &master)| id != left && master == follower)
        .unwrap();
    let mut client = ensemble.connect(ensemble.leader());
    ensemble.begin_connect(left, resume_request(&client));
    let late = core::mem::take(&mut ensemble.in_flight);
    // The leader's answer is followed by a sync, which waits for this write.
    ensemble.send_with_slow_disks(&mut client, create_request("/x"));
    let conn = ensemble.begin_connect(reached, resume_request(&client));
    ensemble.in_flight.extend(late);
    ensemble.run_until_idle();
    ensemble.resume_disks();
    assert!(ensemble.servers[&reached].closed_conns.contains(&conn));
}

#[test]
fn an_observer_with_a_longer_history_waits_for_its_follower() {
    assert_observer_waits_for(create_request("/x"));
}

/// The follower does not send the reconfig to the observer a second time.
#[test]
fn an_observer_that_has_a_reconfig_before_its_follower_waits_for_the_follower() {
    assert_observer_waits_for(reconfig_request(None, Some("3")));
}

fn assert_observer_waits_for(request: Request) {
    let mut ensemble = with_reconfig_enabled(3, 1);
    ensemble.settings.has_observer_masters = true;
    ensemble.restart_all();
    let (leader, mut client) = ensemble.connect_to_leader();
    // The observer has received the next transaction from another follower.
    let link = ensemble.reconnect_observer(ensemble.core(leader).last_zxid().next());
    let packets = ensemble.packets_in_flight(link).len();
    assert_eq!(packets, 1, "the follower sends only the epoch");
    ensemble.run_until_idle();
    ensemble.send(&mut client, request);
    while ensemble.packets_in_flight(link).is_empty() {
        let moves =
            ensemble.deliver_next() || ensemble.ids().into_iter().any(|id| ensemble.flush(id));
        assert!(moves, "the observer is synchronized");
    }
    let sent = ensemble.packets_in_flight(link);
    let is_it = matches!(
        sent[..],
        [FromLeader::Diff { .. }, FromLeader::NewLeader { .. }]
    );
    assert!(is_it, "{sent:?}");
}

/// Apache's learners report this zxid when they have the whole history but no transaction of the
/// epoch. An idle ensemble has no transaction for which they could wait.
#[test]
fn an_observer_at_the_start_of_the_epoch_is_synchronized_at_once() {
    let mut ensemble = with_observer_masters(1);
    let epoch = ensemble.disk(ensemble.leader()).current_epoch;
    let link = ensemble.reconnect_observer(Zxid::of_epoch(epoch));
    let is_new = |packet: &FromLeader| matches!(packet, FromLeader::NewLeader { .. });
    assert!(ensemble.packets_in_flight(link).iter().any(is_new));
}

#[test]
fn a_reconfig_reaches_observers_through_followers() {
    let mut ensemble = with_reconfig_enabled(3, 1);
    ensemble.settings.has_observer_masters = true;
    ensemble.restart_all();
    let observer = ServerId(4);
    assert_ne!(ensemble.observer_masters()[&observer], ensemble.leader());
    let (leader, mut client) = ensemble.connect_to_leader();
    let joins = participant_line(observer);
    ensemble.call_ok(&mut client, reconfig_request(Some(&joins), None));
    ensemble.run_for(TICK * 10);
    ensemble.assert_state(observer, ServerState::Following);
    assert_eq!(ensemble.core(leader).learners().len(), 3);
    ensemble.assert_converged();
}

/// The voters have lost their disks, and are in the same epoch again with a shorter history. The
/// observer's data has no cluster id.
#[test]
fn an_observer_that_is_ahead_of_all_followers_turns_to_the_leader() {
    let mut ensemble = with_observer_masters(1);
    let mut client = ensemble.connect(ensemble.leader());
    ensemble.create_many(&mut client, "old", 5);
    let observer = ServerId(4);
    let epoch = ensemble.disk(observer).current_epoch;
    ensemble.disk_mut(observer).status.tag = None;
    ensemble.lose_power();
    for id in ensemble.ids_except(observer) {
        let disk = ensemble.disk_mut(id);
        *disk = FakeDisk::default();
        (disk.accepted_epoch, disk.current_epoch) = (epoch - 1, epoch - 1);
        ensemble.start(id);
    }
    ensemble.run_for(Duration::from_secs(1));
    ensemble.start_and_run(observer, Duration::from_secs(5));
    assert!(ensemble.core(observer).is_serving());
    assert_eq!(ensemble.has_nodes(observer, ["/old0"]), [false]);
}

/// The leader may need the observer as a future voter. No follower accepts observers until then.
#[test]
fn an_observer_that_has_reached_the_leader_requests_its_snapshot_there() {
    let mut ensemble = with_observer_masters(1);
    let (observer, leader) = (ServerId(4), ensemble.leader());
    ensemble.connect_and_create(leader, "/a");
    // After each restart, the observer first tries the same follower.
    ensemble.restart(observer);
    ensemble.run_for(TICK);
    ensemble.faults.drops_dials = Some(ensemble.observer_masters()[&observer]);
    ensemble.kill(observer);
    // Without a log, the observer cannot check the last common transaction.
    let disk = ensemble.disk_mut(observer);
    disk.snapshot = Some(disk.history());
    disk.log.clear();
    ensemble.start_and_run(observer, ensemble.settings.answer_timeout() * 3 / 4);
    assert_eq!(ensemble.observer_masters()[&observer], leader);
}

#[test]
fn an_observer_takes_no_snapshot_from_a_follower_that_is_behind_it() {
    let mut ensemble = with_observer_masters(1);
    let observer = ServerId(4);
    let (leader, mut client) = ensemble.connect_to_leader();
    let packets = vec![FromLeader::Snap {
        last_txn: None,
        zxid: ensemble.core(leader).last_zxid(),
        active_config: None,
    }];
    ensemble.create(&mut client, "/a");
    ensemble.disk_mut(observer).committed_zxid = ensemble.core(leader).last_zxid();
    ensemble.restart(observer);
    ensemble.deliver_until_ack_epoch();
    let link = ensemble.link_of(observer);
    assert_ne!(ensemble.links[&link].1, leader);
    ensemble.handle_quorum_input(observer, QuorumInput::FromLeader { link, packets });
    assert!(ensemble.core(observer).has_tree());
    ensemble.run_for(TICK);
    assert_eq!(ensemble.observer_masters()[&observer], leader);
}
