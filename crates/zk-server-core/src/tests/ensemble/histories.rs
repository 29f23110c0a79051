//! Servers whose histories differ: which history the ensemble keeps, and which servers take a
//! snapshot of it.

use super::*;

#[test]
fn writes_that_only_an_isolated_leader_logged_are_discarded() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let old = ensemble.leader();
    let mut client = ensemble.connect_and_create(old, "/kept");
    ensemble.isolate(old);
    let xid = ensemble.send_and_deliver(&mut client, create_request("/lost"));
    assert_eq!(ensemble.find_reply(&client, xid), None);
    ensemble.run_for(Duration::from_secs(1));
    assert!(!ensemble.core(old).is_serving());
    let leader = ensemble.leader();
    let mut other = ensemble.connect(leader);
    ensemble.create(&mut other, "/after");
    ensemble.rejoin(old);
    ensemble.run_for(Duration::from_secs(2));
    ensemble.assert_converged();
    let tree = ensemble.core(old).tree();
    assert!(tree.get("/lost").is_none() && tree.get("/after").is_some());
}

#[test]
fn a_transaction_that_a_leader_makes_while_it_resigns_is_discarded() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let old = ensemble.leader();
    let client = ensemble.connect_with_request(old, connect_request(300));
    ensemble.isolate(old);
    // After a long suspension, the leader finds in one step that the session has expired and that
    // it has no followers.
    ensemble.now.monotonic += Duration::from_secs(2);
    ensemble.handle_input(old, Input::Tick);
    ensemble.run_until_idle();
    assert!(!ensemble.core(old).is_serving());
    let mut sessions = ensemble.core(old).sessions();
    assert!(sessions.any(|session| session.id == client.session));
    drop(sessions);
    ensemble.rejoin(old);
    ensemble.run_for(Duration::from_secs(2));
    ensemble.assert_converged();
}

/// An ensemble in which two servers serve. The third one is down, and has a snapshot with the znode
/// `/lost`, which was never committed. A leader without followers may have sent such a snapshot
/// before it was lost.
fn with_uncommitted_snapshot() -> (CoreEnsemble, ServerId) {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let old = ensemble.leader();
    let mut client = ensemble.connect_and_create(old, "/a");
    ensemble.isolate(old);
    ensemble.send_and_deliver(&mut client, create_request("/lost"));
    ensemble.kill(old);
    let disk = ensemble.disk_mut(old);
    disk.snapshot = Some(core::mem::take(&mut disk.log));
    ensemble.run_for(Duration::from_secs(1));
    (ensemble, old)
}

#[test]
fn a_snapshot_with_uncommitted_transactions_is_replaced() {
    let (mut ensemble, old) = with_uncommitted_snapshot();
    ensemble.roles_left.clear();
    ensemble.start_and_run(old, Duration::from_secs(2));
    ensemble.assert_only_role_left(old, &LeaveReason::ReloadFailed);
    ensemble.assert_converged();
    let tree = ensemble.core(old).tree();
    assert!(tree.get("/lost").is_none() && tree.get("/a").is_some());
}

/// The leader loses its quorum each time the learner leaves its role. Then the next leader begins
/// another epoch.
#[test]
fn an_uncommitted_snapshot_is_replaced_even_if_there_is_no_quorum_without_its_owner() {
    let (mut ensemble, old) = with_uncommitted_snapshot();
    let gone = ensemble.followers().into_iter().find(|&id| id != old);
    ensemble.kill(gone.unwrap());
    ensemble.run_for(Duration::from_secs(2));
    ensemble.start_and_run(old, Duration::from_secs(5));
    ensemble.connect_and_create(ensemble.leader(), "/b");
    ensemble.assert_converged();
    assert!(!ensemble.has_node(old, "/lost"));
}

impl CoreEnsemble {
    /// Sends a learner the leader's newest transaction again, with a zxid that is higher by `by`.
    fn send_txn_with_zxid_gap(&mut self, learner: ServerId, by: i64) -> Zxid {
        let log = &self.disk(self.leader()).log;
        let mut txn = TxnRecord::decode(&mut Reader::new(&log.last().unwrap().1)).unwrap();
        txn.header.zxid.0 += by;
        let (zxid, record) = (txn.header.zxid, txn.to_bytes());
        let link = self.link_of(learner);
        let packets = vec![match self.core(learner).state() {
            Some(ServerState::Observing) => FromLeader::Inform { zxid, record },
            _ => FromLeader::Proposal { zxid, record },
        }];
        self.handle_quorum_input(learner, QuorumInput::FromLeader { link, packets });
        zxid
    }
}

/// Apache's leader cannot decode some requests. It either uses up a zxid without a proposal, or
/// proposes a refusal with the newest zxid again (`PrepRequestProcessor.pRequest`, 3.8.0 and
/// 3.9.5).
#[test]
fn a_learner_that_misses_a_transaction_takes_a_snapshot() {
    for (learner, by) in [(0, 2), (0, 0), (1, 2), (1, 0)] {
        let mut ensemble = CoreEnsemble::with_leader(3, 1);
        let learner = [ensemble.followers()[0], ServerId(4)][learner];
        ensemble.connect_and_create(ensemble.leader(), "/a");
        let after = ensemble.core(learner).last_zxid();
        let seen = ensemble.send_txn_with_zxid_gap(learner, by);
        assert!(!ensemble.core(learner).is_serving());
        ensemble.run_for(Duration::from_secs(1));
        ensemble.assert_only_role_left(learner, &LeaveReason::ZxidGap { after, seen });
        assert!(ensemble.disk(learner).snapshot.is_some());
        assert!(ensemble.core(learner).is_serving());
        ensemble.assert_converged();
    }
}

/// A correct leader never sends it.
#[test]
fn a_learner_does_not_apply_a_transaction_with_the_zxid_zero() {
    let mut ensemble = CoreEnsemble::with_leader(3, 1);
    let observer = ServerId(4);
    ensemble.connect_and_create(ensemble.leader(), "/a");
    let after = ensemble.core(observer).last_zxid();
    let seen = ensemble.send_txn_with_zxid_gap(observer, -after.0);
    assert_eq!(seen, Zxid::ZERO);
    ensemble.assert_only_role_left(observer, &LeaveReason::ZxidGap { after, seen });
}

/// Every history that a quorum can commit begins with the transactions that these followers have.
#[test]
fn followers_that_all_miss_a_transaction_elect_a_leader() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    ensemble.connect_and_create(ensemble.leader(), "/a");
    for follower in ensemble.followers() {
        ensemble.send_txn_with_zxid_gap(follower, 2);
    }
    ensemble.run_for(Duration::from_secs(2));
    ensemble.connect_and_create(ensemble.leader(), "/b");
    ensemble.assert_converged();
    assert!(ensemble.has_node(ServerId(1), "/a"));
}

impl CoreEnsemble {
    /// An ensemble that has created a znode in each of two epochs. One server has lost the older
    /// znode, because its log cannot be read there.
    fn with_lost_log_tail(loser: ServerId) -> Self {
        let mut ensemble = Self::with_leader(3, 0);
        ensemble.connect_and_create(ensemble.leader(), "/lost");
        ensemble.restart_all();
        ensemble.connect_and_create(ensemble.leader(), "/kept");
        ensemble.lose_power();
        let disk = ensemble.disk_mut(loser);
        let newest = disk.log.last().unwrap().0.epoch();
        let begins = disk.log.iter().position(|(zxid, _)| zxid.epoch() == newest);
        let lost = begins.unwrap() - 1;
        disk.log.remove(lost);
        disk.unreadable_after = Some(disk.log[lost - 1].0);
        assert!(disk.recover().tree.get("/lost").is_none());
        ensemble
    }
}

/// The zxids do not show the loss, because a newer epoch begins after the gap. The digests show it.
/// If this server led, the other servers would have to discard a transaction that only they have.
#[test]
fn a_member_that_lost_the_end_of_an_epoch_takes_the_leaders_snapshot() {
    for loser in [1, 2, 3].map(ServerId) {
        let mut ensemble = CoreEnsemble::with_lost_log_tail(loser);
        ensemble.start_all(ensemble.ids());
        ensemble.run_for(Duration::from_secs(1));
        assert_ne!(ensemble.leader(), loser);
        assert!(ensemble.has_node(loser, "/lost"));
        ensemble.assert_converged();
    }
}

#[test]
fn a_member_that_lost_the_end_of_an_epoch_leads_if_there_is_no_quorum_without_it() {
    let mut ensemble = CoreEnsemble::with_lost_log_tail(ServerId(3));
    ensemble.disk_mut(ServerId(1)).log.pop();
    ensemble.start_all([1, 3].map(ServerId));
    ensemble.run_for(Duration::from_secs(5));
    assert_eq!(ensemble.leader(), ServerId(3));
    assert!(ensemble.has_node(ServerId(1), "/kept"));
}

impl CoreEnsemble {
    /// Restarts a server with another znode in place of the one that was created last.
    fn restart_with_another_tree(&mut self, id: ServerId) {
        self.kill(id);
        let log = &mut self.disk_mut(id).log;
        let (_, record) = log.last_mut().unwrap();
        let mut other = TxnRecord::decode(&mut Reader::new(record)).unwrap();
        let Txn::Create(create) = &mut other.txn else {
            panic!("{other:?}");
        };
        create.path = "/own".into();
        other.digest = None;
        *record = other.to_bytes();
        self.start(id);
        self.run_for(Duration::from_secs(1));
    }
}

/// This happens after an old copy of a disk was restored, if two epochs had the same number. A
/// digest mismatch with one leader is not enough, because that leader may be the wrong one.
#[test]
fn a_member_whose_tree_differs_from_a_quorums_takes_the_leaders_snapshot() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let (first, member) = (ensemble.leader(), ServerId(1));
    let mut client = ensemble.connect_and_create(first, "/theirs");
    ensemble.restart_with_another_tree(member);
    ensemble.create(&mut client, "/next");
    ensemble.run_for(Duration::from_secs(1));
    let has = ensemble.has_nodes(member, ["/own", "/theirs"]);
    assert_eq!(has, [true, false]);
    ensemble.kill(first);
    ensemble.run_for(Duration::from_secs(1));
    let second = ensemble.leader();
    assert_ne!(second, member);
    ensemble.start_and_run(first, Duration::from_secs(1));
    ensemble.connect_and_create(second, "/last");
    ensemble.run_for(Duration::from_secs(1));
    let has = ensemble.has_nodes(member, ["/own", "/theirs"]);
    assert_eq!(has, [false, true]);
}

/// The followers may be the only servers that still have an acknowledged write.
#[test]
fn a_leader_whose_tree_differs_does_not_replace_the_trees_of_its_followers() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    ensemble.connect_and_create(ensemble.leader(), "/theirs");
    ensemble.restart_with_another_tree(ServerId(3));
    ensemble.kill(ServerId(1));
    ensemble.kill(ServerId(2));
    ensemble.start_all([1, 2].map(ServerId));
    ensemble.run_for(Duration::from_secs(3));
    assert_eq!(ensemble.leader(), ServerId(3), "its id is the highest");
    let mut client = ensemble.connect(ServerId(3));
    for path in ["/a", "/b"] {
        ensemble.create(&mut client, path);
        ensemble.run_for(Duration::from_secs(1));
        // The transactions that the followers log from now on contain the leader's digests.
        for id in [1, 2].map(ServerId) {
            ensemble.restart(id);
            ensemble.run_for(Duration::from_secs(1));
            let has = ensemble.has_nodes(id, ["/own", "/theirs"]);
            assert_eq!(has, [false, true], "{id}");
        }
        client = ensemble.connect(ensemble.leader());
    }
}

impl CoreEnsemble {
    /// An ensemble in which two of three servers have lost their disks, serve without the third,
    /// and have created the znode `/new`. The third server is down. It has data of a newer epoch,
    /// with the znode `/old`. Like the data of Apache's server, it has no cluster id.
    fn with_wiped_majority() -> (Self, ServerId) {
        let mut ensemble = Self::with_leader(3, 0);
        ensemble.restart_all();
        ensemble.restart_all();
        ensemble.connect_and_create(ensemble.leader(), "/old");
        ensemble.lose_power();
        for id in [1, 2].map(ServerId) {
            *ensemble.disk_mut(id) = FakeDisk::default();
            ensemble.start(id);
        }
        ensemble.run_for(Duration::from_secs(1));
        ensemble.connect_and_create(ensemble.leader(), "/new");
        ensemble.roles_left.clear();
        ensemble.disk_mut(ServerId(3)).status.tag = None;
        (ensemble, ServerId(3))
    }
}

#[test]
fn a_member_with_data_of_a_newer_epoch_does_not_replace_a_quorum_that_serves() {
    let (mut ensemble, returning) = CoreEnsemble::with_wiped_majority();
    let leader = ensemble.leader();
    ensemble.start_and_run(returning, Duration::from_secs(5));
    assert_eq!(ensemble.stopped[&returning], HistoryConflict::OlderEpoch(1));
    assert_eq!(ensemble.leader(), leader);
    let left_others = ensemble.roles_left.iter().any(|(id, ..)| *id != returning);
    assert!(!left_others, "{:?}", ensemble.roles_left);
    assert_eq!(ensemble.has_nodes(leader, ["/new", "/old"]), [true, false]);
    let kept = ensemble.disk(returning).recover();
    assert!(kept.tree.get("/old").is_some());
}

/// The other servers look for a leader before this member is certain that they serve without it.
#[test]
fn a_quorum_that_has_served_does_not_elect_a_member_with_data_of_a_newer_epoch() {
    let (mut ensemble, returning) = CoreEnsemble::with_wiped_majority();
    ensemble.start(returning);
    for _ in 0..5 {
        ensemble.run_for(Duration::from_millis(300));
        let leader = ensemble.leader();
        ensemble.break_links(leader);
        ensemble.connect_election_links(leader);
        ensemble.run_for(Duration::from_millis(700));
        // The member may lead once it has copied the data of the quorum.
        let leader = ensemble.leader();
        assert_eq!(ensemble.has_nodes(leader, ["/new", "/old"]), [true, false]);
    }
}

/// An ensemble that starts again without data numbers its epochs and transactions from 1 again.
/// The member that returns has no cluster id, and its old transactions in a log or in a snapshot.
#[test]
fn a_member_with_other_transactions_under_the_same_zxids_takes_a_snapshot() {
    let cases = [(1, 500), (3, 500), (5, 500), (1, 0), (3, 0), (2, 1)];
    let cases = [false, true].map(|has_log| cases.map(|case| (has_log, case)));
    for (has_log, (old_writes, recent_txns)) in cases.into_iter().flatten() {
        let mut ensemble = CoreEnsemble::with_leader(3, 0);
        let write = |ensemble: &mut CoreEnsemble, name: &str, count: usize| {
            let mut client = ensemble.connect(ensemble.leader());
            ensemble.create_many(&mut client, name, count);
        };
        write(&mut ensemble, "old", old_writes);
        ensemble.lose_power();
        ensemble.settings.recent_txns = recent_txns;
        for id in [1, 2].map(ServerId) {
            *ensemble.disk_mut(id) = FakeDisk::default();
            ensemble.start(id);
        }
        ensemble.run_for(Duration::from_secs(1));
        write(&mut ensemble, "new", 3);
        let returning = ServerId(3);
        ensemble.disk_mut(returning).status.tag = None;
        let is_committed = old_writes == 1;
        if is_committed {
            ensemble.disk_mut(returning).committed_zxid = Zxid(i64::MAX);
        }
        if !has_log {
            let disk = ensemble.disk_mut(returning);
            disk.snapshot = Some(core::mem::take(&mut disk.log));
        }
        ensemble.start_and_run(returning, Duration::from_secs(1));
        let has = ensemble.has_nodes(returning, ["/new0", "/old0"]);
        assert_eq!(has, [true, false], "{has_log} {old_writes} {recent_txns}");
        let is_loss_reported = ensemble.disk(returning).lost_zxid.is_some();
        assert_eq!(is_loss_reported, has_log && is_committed, "{recent_txns}");
        ensemble.assert_converged();
    }
}

/// The leader that the member finds may have lost its quorum, and not know it yet.
#[test]
fn a_member_that_meets_an_outdated_leader_does_not_stop() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let old = ensemble.leader();
    let [first, second] = ensemble.follower_array();
    ensemble.isolate(old);
    ensemble.run_for(Duration::from_secs(1));
    assert_ne!(ensemble.leader(), old);
    ensemble.kill(first);
    ensemble.kill(second);
    ensemble.rejoin(old);
    ensemble.start_and_run(first, Duration::from_secs(2));
    ensemble.start_and_run(second, Duration::from_secs(2));
    ensemble.assert_converged();
}
