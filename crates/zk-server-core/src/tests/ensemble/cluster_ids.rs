//! Members with different cluster ids never mix, and an empty member does not help to lose writes.

use zk_proto::quorum::HistoryStage;

use super::*;

const FIRST: ServerId = ServerId(1);
const SECOND: ServerId = ServerId(2);
const THIRD: ServerId = ServerId(3);
/// Every election, and every wait before a server stops, ends within this time.
const SETTLE_TIME: Duration = Duration::from_secs(8);

impl CoreEnsemble {
    /// Three stopped servers with the znode `/old`, after this many further elections.
    fn with_old_data(elections: u32) -> Self {
        let mut ensemble = Self::with_leader(3, 0);
        (0..elections).for_each(|_| ensemble.restart_all());
        ensemble.connect_and_create(ensemble.leader(), "/old");
        ensemble.lose_power();
        ensemble
    }

    /// Like `with_old_data`, but the first two servers serve another history with the znode `/new`.
    fn with_two_histories(elections: u32) -> Self {
        let mut ensemble = Self::with_old_data(elections);
        ensemble.wipe([FIRST, SECOND]);
        ensemble.start_and_settle([FIRST, SECOND]);
        ensemble.connect_and_create(FIRST, "/new");
        ensemble
    }

    /// Stopped servers, of which the third has a disk of an ensemble that began as a copy. The
    /// copy has `/old`, and the first two servers have `/new`. Each side has held this many
    /// elections since the copy was made.
    fn with_cloned_disk(own_elections: u32, other_elections: u32) -> Self {
        let mut ensemble = Self::with_leader(3, 0);
        let copies: Vec<_> = ensemble
            .ids()
            .into_iter()
            .map(|id| (id, ensemble.disk(id).clone()))
            .collect();
        (0..own_elections).for_each(|_| ensemble.restart_all());
        ensemble.connect_and_create(ensemble.leader(), "/new");
        let committed = ensemble.core(FIRST).last_zxid();
        ensemble.lose_power();
        let own_disks = [FIRST, SECOND].map(|id| (id, ensemble.disk(id).clone()));
        for (id, disk) in copies {
            *ensemble.disk_mut(id) = disk;
        }
        (0..other_elections).for_each(|_| ensemble.restart_all());
        ensemble.connect_and_create(ensemble.leader(), "/old");
        ensemble.lose_power();
        for (id, disk) in own_disks {
            *ensemble.disk_mut(id) = disk;
            ensemble.disk_mut(id).committed_zxid = committed;
        }
        ensemble
    }

    /// Three stopped and empty servers, which start with an unanswered probe of the first one.
    fn with_silent_voter() -> Self {
        let mut ensemble = Self::with_old_data(0);
        ensemble.wipe(ensemble.ids());
        ensemble.settings.awaited_voters = vec![FIRST];
        ensemble
    }

    fn end_probe_and_settle(&mut self, id: ServerId) {
        self.handle_quorum_input(id, QuorumInput::NoDataFound(FIRST));
        self.run_for(SETTLE_TIME);
    }

    fn wipe(&mut self, ids: impl IntoIterator<Item = ServerId>) {
        for id in ids {
            self.kill(id);
            *self.disk_mut(id) = FakeDisk::default();
        }
    }

    fn start_and_settle(&mut self, ids: impl IntoIterator<Item = ServerId>) {
        self.start_all(ids);
        self.run_for(SETTLE_TIME);
    }

    fn assert_nobody_serves(&self) {
        let mut cores = self.servers.values().flat_map(|server| &server.core);
        assert!(!cores.any(Core::is_serving));
    }

    fn assert_all_have(&mut self, path: &str) {
        let status = self.disk(FIRST).status.clone();
        assert_eq!(status.stage(), Some(HistoryStage::Established));
        assert!(!status.is_incomplete);
        for id in self.ids() {
            assert!(self.core(id).is_serving(), "{id}");
            assert_eq!(self.has_nodes(id, [path]), [true], "{id}");
            assert_eq!(self.disk(id).status, status);
        }
    }

    fn assert_third_stopped_with_its_data(&mut self) {
        assert!(self.stopped.keys().eq([&THIRD]), "{:?}", self.stopped);
        assert!(self.disk(THIRD).recover().tree.get("/old").is_some());
        assert_eq!(
            self.has_nodes(self.leader(), ["/new", "/old"]),
            [true, false]
        );
    }
}

#[test]
fn a_member_with_another_history_stops_when_it_returns_to_a_leader() {
    for elections in [0, 4] {
        let mut ensemble = CoreEnsemble::with_two_histories(elections);
        ensemble.start_and_settle([THIRD]);
        ensemble.assert_third_stopped_with_its_data();
        assert_eq!(ensemble.roles_left, []);
    }
}

#[test]
fn a_member_with_another_history_does_not_win_when_all_start_together() {
    let mut ensemble = CoreEnsemble::with_two_histories(4);
    ensemble.lose_power();
    ensemble.start_and_settle([THIRD, FIRST, SECOND]);
    ensemble.assert_third_stopped_with_its_data();
}

#[test]
fn a_disk_of_a_copied_ensemble_stops_whichever_side_had_more_elections() {
    for (own_elections, other_elections) in [(0, 1), (0, 4), (1, 1), (1, 4), (4, 1)] {
        for first_to_start in [[FIRST, SECOND], [THIRD, FIRST]] {
            let mut ensemble = CoreEnsemble::with_cloned_disk(own_elections, other_elections);
            ensemble.start_and_settle(first_to_start);
            let mut last_to_start = ensemble.ids();
            last_to_start.retain(|id| !first_to_start.contains(id));
            ensemble.start_and_settle(last_to_start);
            ensemble.assert_third_stopped_with_its_data();
            let conflict = ensemble.stopped[&THIRD];
            assert!(matches!(conflict, HistoryConflict::Diverged { .. }));
        }
    }
}

#[test]
fn two_members_with_different_histories_wait_for_the_third() {
    let mut ensemble = CoreEnsemble::with_two_histories(4);
    ensemble.kill(SECOND);
    ensemble.start_and_settle([THIRD]);
    ensemble.assert_nobody_serves();
    assert!(ensemble.stopped.is_empty());
    ensemble.start_and_settle([SECOND]);
    ensemble.assert_third_stopped_with_its_data();
}

#[test]
fn an_empty_member_and_one_that_is_behind_wait_for_the_third() {
    let mut ensemble = CoreEnsemble::with_old_data(0);
    ensemble.start_and_settle([SECOND, THIRD]);
    ensemble.connect_and_create(THIRD, "/new");
    ensemble.lose_power();
    ensemble.wipe([SECOND]);
    ensemble.start_and_settle([FIRST, SECOND]);
    ensemble.assert_nobody_serves();
    ensemble.start_and_settle([THIRD]);
    ensemble.assert_all_have("/new");
    ensemble.kill(THIRD);
    ensemble.run_for(SETTLE_TIME);
    assert!(ensemble.core(SECOND).is_serving(), "it votes again");
}

#[test]
fn an_empty_member_does_not_copy_from_a_leader_that_no_quorum_confirms() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let [empty, silent] = ensemble.follower_array();
    ensemble.faults.silent.insert(silent);
    ensemble.wipe([empty]);
    ensemble.start_and_run(empty, TICK * 3);
    assert!(ensemble.disk(empty).status.is_incomplete);
}

#[test]
fn all_members_stop_if_most_have_lost_their_data() {
    let mut ensemble = CoreEnsemble::with_old_data(0);
    ensemble.wipe([FIRST, SECOND]);
    ensemble.start_and_settle([THIRD, FIRST, SECOND]);
    assert_eq!(core::mem::take(&mut ensemble.stopped).len(), 3);
    assert!(ensemble.disk(THIRD).recover().tree.get("/old").is_some());
    ensemble.start_and_settle([FIRST, SECOND]);
    assert_eq!(ensemble.stopped.len(), 2, "they remember the history");
}

#[test]
fn an_incomplete_member_serves_no_read_only_clients() {
    let mut ensemble = CoreEnsemble::with_old_data(0);
    ensemble.settings.read_only_after = Some(TICK);
    ensemble.wipe([FIRST]);
    ensemble.start_and_settle([FIRST]);
    ensemble.start_and_settle([SECOND]);
    let serves = [FIRST, SECOND].map(|id| ensemble.core(id).is_serving());
    assert_eq!(serves, [false, true]);
}

#[test]
fn empty_members_wait_for_the_only_copy_and_elect_it() {
    let mut ensemble = CoreEnsemble::with_old_data(0);
    ensemble.disk_mut(FIRST).status.tag.as_mut().unwrap().stage = HistoryStage::Unreplicated;
    ensemble.wipe([SECOND, THIRD]);
    ensemble.settings.awaited_voters = vec![FIRST];
    ensemble.start_and_settle([SECOND, THIRD]);
    ensemble.assert_nobody_serves();
    ensemble.start_and_settle([FIRST]);
    ensemble.assert_all_have("/old");
}

#[test]
fn empty_members_receive_the_only_copy_in_one_piece() {
    let mut ensemble = CoreEnsemble::with_old_data(0);
    ensemble.disk_mut(FIRST).status.tag = None;
    ensemble.wipe([SECOND, THIRD]);
    ensemble.faults.delays_snapshots = true;
    ensemble.start_all(ensemble.ids());
    ensemble.run_for(TICK);
    assert_eq!(ensemble.delayed_snapshots.len(), 2);
}

#[test]
fn empty_members_store_the_id_of_the_only_copy_together_with_its_data() {
    let mut ensemble = CoreEnsemble::with_old_data(0);
    ensemble.disk_mut(FIRST).status.tag.as_mut().unwrap().stage = HistoryStage::Unreplicated;
    ensemble.wipe([SECOND, THIRD]);
    ensemble.faults.delays_snapshots = true;
    ensemble.start_all(ensemble.ids());
    ensemble.run_for(TICK);
    let learner = ensemble.disk(SECOND);
    assert_eq!(learner.status.tag, None);
    assert_eq!(learner.snapshot_tag, ensemble.disk(FIRST).status.tag);
}

#[test]
fn a_leader_without_an_id_takes_that_of_its_voters() {
    let mut ensemble = CoreEnsemble::with_old_data(0);
    let id = core::mem::take(&mut ensemble.disk_mut(THIRD).status).final_id();
    ensemble.start_and_settle(ensemble.ids());
    assert_eq!(ensemble.leader(), THIRD);
    assert_eq!(ensemble.disk(THIRD).status.final_id(), id);
    ensemble.assert_all_have("/old");
}

#[test]
#[ignore = "long: cargo xtask test slow"]
fn a_power_cut_at_any_step_of_the_first_start_leaves_one_id() {
    for rounds in 0..60 {
        for late in [FIRST, SECOND, THIRD] {
            let mut ensemble = CoreEnsemble::new(3, 0);
            for _ in 0..rounds {
                ensemble.deliver_next();
            }
            ensemble.lose_power();
            ensemble.start_and_settle(ensemble.ids_except(late));
            ensemble.start_and_settle([late]);
            ensemble.assert_all_have("/");
        }
    }
}

#[test]
fn empty_members_stop_waiting_if_the_awaited_server_is_empty_too() {
    let mut ensemble = CoreEnsemble::with_old_data(0);
    ensemble.wipe(ensemble.ids());
    ensemble.settings.awaited_voters = vec![FIRST];
    ensemble.start_and_settle([SECOND, THIRD]);
    ensemble.settings.awaited_voters.clear();
    ensemble.start_and_settle([FIRST]);
    ensemble.assert_all_have("/");
}

#[test]
fn empty_members_elect_a_leader_once_a_quorum_has_found_no_data() {
    for order in [[SECOND, THIRD], [THIRD, SECOND]] {
        let mut ensemble = CoreEnsemble::with_silent_voter();
        ensemble.start_and_settle(order);
        for id in order {
            ensemble.assert_nobody_serves();
            ensemble.end_probe_and_settle(id);
        }
        assert_eq!(order.map(|id| ensemble.core(id).is_serving()), [true; 2]);
    }
}

#[test]
fn a_silent_voter_does_not_delay_joining_a_leader_without_transactions() {
    let mut ensemble = CoreEnsemble::with_leader(5, 0);
    ensemble.kill(FIRST);
    ensemble.wipe([SECOND]);
    ensemble.settings.awaited_voters = vec![FIRST];
    ensemble.start_and_run(SECOND, TICK * 3);
    assert!(ensemble.core(SECOND).is_serving());
}

#[test]
fn an_empty_member_serves_read_only_clients_only_after_its_probes() {
    let mut ensemble = CoreEnsemble::with_silent_voter();
    ensemble.settings.read_only_after = Some(TICK);
    ensemble.start_and_settle([SECOND]);
    assert!(!ensemble.core(SECOND).is_serving());
    ensemble.end_probe_and_settle(SECOND);
    assert!(ensemble.core(SECOND).is_serving());
}

#[test]
fn an_old_copy_with_a_higher_epoch_does_not_win() {
    let mut ensemble = CoreEnsemble::with_old_data(0);
    ensemble.start_and_settle([FIRST, SECOND]);
    ensemble.connect_and_create(FIRST, "/new");
    let disk = ensemble.disk_mut(THIRD);
    (disk.accepted_epoch, disk.current_epoch) = (9, 9);
    ensemble.isolate(SECOND);
    ensemble.start_and_settle([THIRD]);
    ensemble.assert_nobody_serves();
    ensemble.rejoin(SECOND);
    ensemble.run_for(SETTLE_TIME);
    assert_eq!(ensemble.has_nodes(ensemble.leader(), ["/new"]), [true]);
}

#[test]
fn half_of_the_voters_copy_from_the_other_half() {
    for (voters, wiped) in [(2, &[FIRST][..]), (2, &[SECOND]), (4, &[FIRST, THIRD])] {
        let mut ensemble = CoreEnsemble::with_leader(voters, 0);
        ensemble.connect_and_create(ensemble.leader(), "/old");
        ensemble.wipe(wiped.iter().copied());
        ensemble.start_and_settle(wiped.iter().copied());
        ensemble.assert_all_have("/old");
    }
}

#[test]
fn two_voters_stop_if_one_is_incomplete_and_the_other_is_empty() {
    let mut ensemble = CoreEnsemble::with_leader(2, 0);
    ensemble.wipe([FIRST, SECOND]);
    ensemble.disk_mut(FIRST).status.is_incomplete = true;
    ensemble.start_and_settle([FIRST, SECOND]);
    ensemble.assert_nobody_serves();
    assert_eq!(ensemble.stopped[&SECOND], HistoryConflict::LostData(FIRST));
}

/// The intact voters are half of the voters only in the newer membership.
#[test]
fn a_voter_that_missed_a_reconfig_helps_an_incomplete_one_to_copy() {
    let mut ensemble = with_reconfig_enabled(4, 0);
    let (_, mut client) = ensemble.connect_to_leader();
    ensemble.call_ok(&mut client, remove_server_request(ServerId(4)));
    ensemble.run_for(SETTLE_TIME);
    ensemble.kill(FIRST);
    let (_, mut client) = ensemble.connect_to_leader();
    ensemble.call_ok(&mut client, add_voter_request(ServerId(4)));
    ensemble.run_for(SETTLE_TIME);
    ensemble.lose_power();
    let config = ensemble.disk(SECOND).config.clone();
    ensemble.wipe([SECOND]);
    ensemble.disk_mut(SECOND).config = config;
    ensemble.start_and_settle([FIRST, SECOND, ServerId(4)]);
    ensemble.assert_voters(&[1, 2, 3, 4]);
}

#[test]
fn an_interrupted_copy_between_two_voters_begins_again_at_once() {
    let mut ensemble = CoreEnsemble::with_settings(2, 0, |settings| {
        settings.init_limit = 10_000;
        settings.force_snapshot_sync = true;
    });
    ensemble.connect_and_create(ensemble.leader(), "/old");
    ensemble.lose_power();
    ensemble.wipe([FIRST]);
    ensemble.faults.delays_snapshots = true;
    ensemble.start_all([FIRST, SECOND]);
    ensemble.run_for(Duration::from_secs(1));
    assert_eq!(ensemble.delayed_snapshots.drain(..).count(), 1);
    ensemble.faults.delays_snapshots = false;
    ensemble.restart(FIRST);
    ensemble.run_for(SETTLE_TIME);
    ensemble.assert_all_have("/old");
}

/// Each quorum contains all three voters, so the leader needs both incomplete ones at once.
#[test]
fn several_incomplete_voters_join_a_leader_that_needs_them_all() {
    let mut ensemble = CoreEnsemble::new(3, 0);
    let grouped = format!("group.1=1:2\ngroup.2=3\n{}", ensemble.config);
    ensemble.config = grouped.parse().unwrap();
    ensemble.restart_all();
    ensemble.connect_and_create(ensemble.leader(), "/old");
    ensemble.lose_power();
    ensemble.wipe([FIRST, SECOND]);
    ensemble.start_and_settle(ensemble.ids());
    ensemble.assert_all_have("/old");
}
