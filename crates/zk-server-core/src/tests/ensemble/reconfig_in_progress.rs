//! Crashes and lost packets during a reconfig: which membership counts, and which writes survive.

use super::*;

/// Four servers. The leader has proposed to remove one of them. All servers have received the
/// proposal, but none has it on disk.
fn with_removal_proposed() -> (CoreEnsemble, ServerId, ServerId) {
    let mut ensemble = with_reconfig_enabled(4, 0);
    let removed = ensemble.followers()[0];
    let (leader, mut client) = ensemble.connect_to_leader();
    ensemble.send_with_slow_disks(&mut client, remove_server_request(removed));
    (ensemble, leader, removed)
}

#[test]
fn a_reconfig_in_progress_survives_the_loss_of_its_leader() {
    let (mut ensemble, leader, removed) = with_removal_proposed();
    ensemble.flush_all(ensemble.followers());
    ensemble.kill(leader);
    ensemble.faults.slow_disks = false;
    ensemble.run_for(Duration::from_secs(1));
    ensemble.start_and_run(leader, Duration::from_secs(1));
    ensemble.assert_voters_without(removed);
}

/// A server writes the future membership to its disk before the transaction. A crash in between
/// loses the transaction.
#[test]
fn a_reconfig_that_no_server_has_logged_is_discarded() {
    let (mut ensemble, ..) = with_removal_proposed();
    for id in ensemble.ids() {
        assert!(ensemble.disk(id).next_config.is_some(), "{id}");
    }
    ensemble.faults.slow_disks = false;
    ensemble.restart_all();
    ensemble.assert_voters(&[1, 2, 3, 4]);
    for id in ensemble.ids() {
        assert_eq!(ensemble.disk(id).next_config, None, "{id}");
    }
}

/// A learner that receives this server's snapshot finds the membership only there, until the leader
/// sends it.
#[test]
fn a_restarted_server_shows_the_newest_membership_in_its_history() {
    let (mut ensemble, leader, removed) = with_removal_proposed();
    ensemble.flush(leader);
    ensemble.restart(leader);
    let active_config = ensemble.disk(leader).config.as_ref().unwrap();
    let servers = active_config.servers();
    assert!(servers.contains_key(&removed), "{active_config}");
    let shown = ensemble.core(leader).tree().config().unwrap();
    assert!(!shown.servers().contains_key(&removed), "{shown}");
}

/// The new leader has logged the reconfig, but has not received its commit. Its followers have
/// received the commit.
#[test]
fn a_leader_accepts_followers_that_already_use_the_membership_it_has_logged() {
    let (mut ensemble, leader, removed) = with_removal_proposed();
    let uninformed = *ensemble.followers().last().unwrap();
    assert!(uninformed > removed, "it wins the election");
    ensemble.flush_and_deliver([uninformed]);
    ensemble.faults.silent.insert(uninformed);
    ensemble.resume_disks();
    ensemble.kill(leader);
    ensemble.faults.silent.clear();
    ensemble.run_for(Duration::from_secs(2));
    assert_eq!(ensemble.leader(), uninformed);
    ensemble.kill(removed);
    ensemble.assert_voters_without(removed);
}

/// The old members cannot elect a leader without this server, and it does not vote any more.
#[test]
fn a_voter_that_became_an_observer_informs_the_others_of_the_committed_reconfig() {
    let mut ensemble = with_reconfig_enabled(3, 0);
    let [stays, leaves] = ensemble.follower_array();
    let (leader, mut client) = ensemble.connect_to_leader();
    let as_observer = reconfig_request(Some(&observer_line(leaves)), None);
    ensemble.send_with_slow_disks(&mut client, as_observer);
    ensemble.flush_and_deliver([stays]);
    ensemble.faults.silent.insert(stays);
    ensemble.resume_disks();
    ensemble.kill(leader);
    ensemble.faults.silent.clear();
    ensemble.run_for(Duration::from_secs(1));
    let known = |id| ensemble.disk(id).config.as_ref().unwrap().version();
    assert_eq!(known(stays), known(leaves), "both know the members");
}

/// Four servers. The old leader is down, and only its disk contains the removal of a
/// server.
fn with_reconfig_of_lost_leader() -> (CoreEnsemble, ServerId) {
    let mut ensemble = with_reconfig_enabled(4, 0);
    let removed = ensemble.followers()[0];
    let (old, mut client) = ensemble.connect_to_leader();
    ensemble.faults.slow_disks = true;
    ensemble.send(&mut client, remove_server_request(removed));
    ensemble.isolate(old);
    ensemble.flush(old);
    assert!(ensemble.disk(old).next_config.is_some());
    ensemble.kill(old);
    ensemble.faults.slow_disks = false;
    ensemble.run_for(Duration::from_secs(1));
    (ensemble, old)
}

#[test]
fn a_reconfig_that_only_the_old_leader_has_logged_is_discarded() {
    let (mut ensemble, old) = with_reconfig_of_lost_leader();
    ensemble.start_and_run(old, Duration::from_secs(1));
    ensemble.assert_voters(&[1, 2, 3, 4]);
    assert_eq!(ensemble.disk(old).next_config, None);
}

/// The server crashed after a snapshot had replaced its history, but before it removed the proposed
/// membership.
#[test]
fn a_proposed_membership_that_is_not_in_the_history_is_discarded() {
    let (mut ensemble, old) = with_reconfig_of_lost_leader();
    ensemble.assert_voters(&[1, 2, 3, 4]);
    let other = ensemble.followers()[0];
    ensemble.kill_all(ensemble.ids_except(old));
    let theirs = ensemble.disk(other).clone();
    let disk = ensemble.disk_mut(old);
    let proposed = disk.next_config.take();
    assert!(proposed.is_some());
    *disk = FakeDisk {
        config: disk.config.clone(),
        next_config: proposed,
        ..theirs
    };
    ensemble.start(old);
    ensemble.run_until_idle();
    assert_eq!(ensemble.disk(old).next_config, None);
}

/// With the snapshot and the old membership, this server could elect a leader that the others do
/// not know.
#[test]
fn the_membership_in_a_snapshot_applies_before_the_leader_sends_it() {
    let mut ensemble = with_reconfig_enabled(5, 0);
    let (late, removed) = (ensemble.followers()[0], ensemble.followers()[1]);
    ensemble.kill(late);
    let mut client = ensemble.connect(ensemble.leader());
    ensemble.call_ok(&mut client, remove_server_request(removed));
    ensemble.settings.recent_txns = 0;
    ensemble.faults.purged_logs = true;
    for id in ensemble.ids_except(late) {
        ensemble.restart(id);
    }
    ensemble.run_for(Duration::from_secs(1));
    ensemble.faults.omits_membership = true;
    ensemble.start(late);
    while ensemble.disk(late).snapshot.is_none() {
        if !ensemble.deliver_next() {
            ensemble.run_for(Duration::from_millis(10));
        }
    }
    let disk = ensemble.disk(late);
    let known = disk.next_config.as_ref().or(disk.config.as_ref()).unwrap();
    assert!(!known.servers().contains_key(&removed), "{known}");
}

#[test]
fn a_learner_that_synchronizes_during_a_reconfig_waits_for_its_commit() {
    let mut ensemble = with_reconfig_enabled(4, 0);
    let leader = ensemble.leader();
    let (late, removed) = (ensemble.followers()[0], ensemble.followers()[1]);
    ensemble.kill(late);
    let mut client = ensemble.connect(leader);
    let xid = ensemble.send_with_slow_disks(&mut client, remove_server_request(removed));
    let version = ensemble.disk(leader).next_config.clone();
    let version = version.unwrap().version();
    ensemble.start(late);
    for _ in 0..10 {
        ensemble.run_for(Duration::from_millis(20));
        ensemble.flush(late);
    }
    assert!(ensemble.core(late).is_serving());
    assert!(ensemble.find_reply(&client, xid).is_none());
    let disk = ensemble.disk(late);
    assert!(disk.config.as_ref().unwrap().version() < version);
    assert_eq!(disk.next_config.as_ref().unwrap().version(), version);
    ensemble.faults.slow_disks = false;
    ensemble.flush_and_deliver(ensemble.ids());
    assert!(ensemble.find_reply(&client, xid).is_some());
    ensemble.kill(removed);
    ensemble.assert_voters_without(removed);
}

/// Five servers. A reconfig has removed one of them, and the leader has logged the removal of a
/// second one. Returns a server that was down during both reconfigs, and the second one.
fn with_missed_reconfig(force_snapshot_sync: bool) -> (CoreEnsemble, ServerId, ServerId) {
    let mut ensemble = with_reconfig_enabled(5, 0);
    ensemble.settings.force_snapshot_sync = force_snapshot_sync;
    ensemble.restart_all();
    let leader = ensemble.leader();
    let [late, first, second, _] = ensemble.follower_array();
    ensemble.kill(late);
    let mut client = ensemble.connect(leader);
    ensemble.call_ok(&mut client, remove_server_request(first));
    ensemble.kill(first);
    ensemble.send_with_slow_disks(&mut client, remove_server_request(second));
    ensemble.flush(leader);
    (ensemble, late, second)
}

/// The active membership and the proposed one on a server's disk.
fn stored_memberships(ensemble: &CoreEnsemble, id: ServerId) -> [Option<EnsembleConfig>; 2] {
    let disk = ensemble.disk(id);
    [disk.config.clone(), disk.next_config.clone()]
}

/// Runs the ensemble until a server has a proposed membership on its disk.
fn run_until_proposed(ensemble: &mut CoreEnsemble, id: ServerId) {
    for _ in 0..100 {
        if ensemble.disk(id).next_config.is_some() {
            return;
        }
        ensemble.run_for(Duration::from_millis(10));
    }
    panic!("server {id} has no proposed membership after 1 s");
}

/// With an outdated active membership, the learner could lead without a quorum of the voters.
#[test]
fn a_learner_does_not_skip_a_membership_if_the_next_reconfig_is_in_a_new_leaders_history() {
    for force_snapshot_sync in [false, true] {
        let (mut ensemble, late, second) = with_missed_reconfig(force_snapshot_sync);
        let leader = ensemble.leader();
        let expected = stored_memberships(&ensemble, leader);
        ensemble.kill_all([leader, second]);
        ensemble.faults.slow_disks = false;
        ensemble.faults.never_up_to_date = Some(late);
        ensemble.start_all([leader, late]);
        run_until_proposed(&mut ensemble, late);
        assert_eq!(stored_memberships(&ensemble, late), expected);
    }
}

#[test]
fn a_learner_does_not_skip_a_membership_that_its_leader_does_not_send() {
    for force_snapshot_sync in [false, true] {
        let (mut ensemble, late, _) = with_missed_reconfig(force_snapshot_sync);
        let expected = stored_memberships(&ensemble, ensemble.leader());
        ensemble.faults.omits_active_config = true;
        ensemble.faults.never_up_to_date = Some(late);
        ensemble.start(late);
        run_until_proposed(&mut ensemble, late);
        assert_eq!(stored_memberships(&ensemble, late), expected);
    }
}

#[test]
fn a_learner_does_not_skip_a_membership_if_the_next_reconfig_arrives_before_uptodate() {
    let (mut ensemble, leader, removed) = with_removal_proposed();
    let late = ensemble.followers()[1];
    ensemble.kill(leader);
    ensemble.faults.never_up_to_date = Some(late);
    ensemble.faults.slow_disks = false;
    ensemble.flush_all(ensemble.ids_except(leader));
    ensemble.start_and_run(leader, Duration::from_millis(400));
    let (leader, mut client) = ensemble.connect_to_leader();
    let as_observer = reconfig_request(Some(&observer_line(removed)), None);
    ensemble.send_with_slow_disks(&mut client, as_observer);
    assert!(ensemble.disk(leader).next_config.is_some());
    let of_leader = stored_memberships(&ensemble, leader);
    assert_eq!(stored_memberships(&ensemble, late), of_leader);
}

/// The operator has given the removed server a membership file without a version. The server's
/// history is complete, so it receives no snapshot and no transaction with the active membership.
#[test]
fn a_removed_server_that_returns_during_a_reconfig_shows_the_active_membership() {
    for has_observer_masters in [false, true] {
        let mut ensemble = with_reconfig_enabled(4, 0);
        ensemble.settings.has_observer_masters = has_observer_masters;
        ensemble.restart_all();
        let leader = ensemble.leader();
        let (removed, next) = (ensemble.followers()[0], ensemble.followers()[1]);
        let mut client = ensemble.connect(leader);
        ensemble.call_ok(&mut client, remove_server_request(removed));
        let active_config = ensemble.core(leader).tree().config();
        ensemble.kill(removed);
        ensemble.send_with_slow_disks(&mut client, remove_server_request(next));

        let others = ensemble
            .ids_except(removed)
            .into_iter()
            .map(participant_line);
        let lines: Vec<_> = others.chain([observer_line(removed)]).collect();
        ensemble.disk_mut(removed).config = Some(lines.join("\n").parse().unwrap());
        ensemble.start(removed);
        for _ in 0..10 {
            ensemble.run_for(Duration::from_millis(20));
            ensemble.flush(removed);
        }
        assert!(ensemble.core(removed).is_serving());
        assert_eq!(ensemble.core(removed).tree().config(), active_config);
    }
}

/// Only a quorum of either membership knows whether the reconfig was committed. The joining server
/// may be needed for that quorum.
#[test]
fn a_future_voter_counts_in_elections_while_the_reconfig_is_in_progress() {
    let mut ensemble = with_reconfig_enabled(3, 1);
    let (leader, lost) = (ensemble.leader(), ensemble.followers()[0]);
    let mut client = ensemble.connect(leader);
    ensemble.send_with_slow_disks(&mut client, add_voter_request(ServerId(4)));
    ensemble.flush_all(ensemble.ids());
    ensemble.kill_all(ensemble.ids());
    ensemble.faults.slow_disks = false;
    ensemble.start_all(ensemble.ids_except(lost));
    ensemble.run_for(Duration::from_secs(2));
    ensemble.assert_voters(&[1, 2, 3, 4]);
}

/// The future voters have not received the reconfig. They decide on a leader as soon as the old
/// voters agree, while the old voters still need their votes.
#[test]
fn future_voters_that_have_restarted_as_observers_count_in_elections() {
    let mut ensemble = with_reconfig_enabled(5, 0);
    let future = [ServerId(1), ServerId(2)];
    let mut client = ensemble.connect(ensemble.leader());
    let leave = reconfig_request(None, Some("1,2"));
    ensemble.call_ok(&mut client, leave);
    ensemble.faults.silent.extend(future);
    let joining = future.map(participant_line).join(",");
    ensemble.send_and_deliver(&mut client, reconfig_request(Some(&joining), Some("3,4")));
    ensemble.kill_all(ensemble.ids());
    ensemble.faults.silent.clear();
    for id in future {
        let config = &mut ensemble.disk_mut(id).config;
        let text = format!("{}\n{}", observer_line(id), config.as_ref().unwrap());
        *config = Some(text.parse().unwrap());
    }
    ensemble.start_all([1, 3, 4, 5].map(ServerId));
    ensemble.run_for(Duration::from_millis(100));
    ensemble.start_and_run(ServerId(2), Duration::from_secs(3));
    ensemble.assert_voters(&[1, 2, 5]);
}

/// The candidate has logged the addition of server 4, which is down. So it needs both other voters
/// in the same round, although each of them sees a quorum without the other.
#[test]
fn a_leader_is_elected_whenever_the_last_necessary_voter_starts() {
    for (have_all_logged, delay_ms) in (0..35).map(|round| (round % 2 == 0, round * 100)) {
        let mut ensemble = with_reconfig_enabled(3, 1);
        let (candidate, mut client) = ensemble.connect_to_leader();
        let [early, late] = ensemble.follower_array();
        if !have_all_logged {
            ensemble.faults.silent.extend([early, late]);
        }
        ensemble.send_with_slow_disks(&mut client, add_voter_request(ServerId(4)));
        ensemble.flush_all([candidate, early, late]);
        ensemble.lose_power();
        ensemble.faults = InjectedFaults::default();
        // It was elected again, and the power failed after it had written its epoch.
        ensemble.disk_mut(candidate).accepted_epoch += 1;
        ensemble.disk_mut(candidate).current_epoch += 1;
        ensemble.start_all([candidate, early]);
        ensemble.run_for(Duration::from_millis(delay_ms));
        ensemble.start_and_run(late, Duration::from_secs(10));
        assert!(ensemble.core(late).is_serving(), "{delay_ms} ms");
    }
}

/// Two of five servers log the addition of server 6. The others continue without this reconfig.
#[test]
fn a_dropped_proposal_needs_no_quorum() {
    let mut ensemble = with_reconfig_enabled(5, 1);
    let (leader, mut client) = ensemble.connect_to_leader();
    let [follower, rest @ ..] = ensemble.follower_array::<4>();
    ensemble.faults.silent.extend(rest);
    log_addition_and_stop(&mut ensemble, &mut client, [follower, leader], rest);
    ensemble.start_all(rest);
    ensemble.run_for(Duration::from_secs(5));
    assert_outdated_servers_return(ensemble, [follower, leader], rest);
}

/// Two of five servers log the addition of server 6. The others commit this reconfig, and undo it.
#[test]
fn an_undone_proposal_needs_no_quorum() {
    let mut ensemble = with_reconfig_enabled(5, 1);
    let (leader, mut client) = ensemble.connect_to_leader();
    let [first, second, third, fourth] = ensemble.follower_array();
    let (outdated, rest) = ([first, second], [leader, third, fourth]);
    log_addition_and_stop(&mut ensemble, &mut client, outdated, rest);
    ensemble.start(JOINING);
    ensemble.start_all(rest);
    ensemble.run_for(Duration::from_secs(5));
    let mut client = ensemble.connect(ensemble.leader());
    let undo = reconfig_request(Some(&observer_line(JOINING)), None);
    ensemble.call_ok(&mut client, undo);
    ensemble.run_for(Duration::from_secs(1));
    ensemble.kill(JOINING);
    assert_outdated_servers_return(ensemble, outdated, rest);
}

const JOINING: ServerId = ServerId(6);

/// The `outdated` servers log the addition, but not its commit. In the end, all servers are down.
fn log_addition_and_stop(
    ensemble: &mut CoreEnsemble,
    client: &mut EnsembleClient,
    outdated: [ServerId; 2],
    rest: [ServerId; 3],
) {
    ensemble.send_with_slow_disks(client, add_voter_request(JOINING));
    ensemble.kill(JOINING);
    ensemble.faults.silent.extend(outdated);
    ensemble.flush_all(outdated);
    ensemble.kill_all(outdated);
    ensemble.resume_disks();
    ensemble.kill_all(rest);
    ensemble.faults.silent.clear();
}

/// The `outdated` servers and one other server are a quorum of five, but not of six.
fn assert_outdated_servers_return(
    mut ensemble: CoreEnsemble,
    outdated: [ServerId; 2],
    [_, second, third]: [ServerId; 3],
) {
    ensemble.kill_all([second, third]);
    for id in outdated {
        assert!(ensemble.disk(id).next_config.is_some(), "{id}");
    }
    ensemble.start_all(outdated);
    ensemble.run_for(Duration::from_secs(10));
    ensemble.assert_voters(&[1, 2, 3, 4, 5]);
}

/// Without this server there is no quorum. Its additional transactions were never committed.
#[test]
fn a_future_voter_with_a_longer_log_does_not_stop_a_leader() {
    let mut ensemble = with_reconfig_enabled(4, 0);
    let leader = ensemble.leader();
    let joining = ensemble.followers()[0];
    let others: Vec<_> = ensemble.followers().into_iter().skip(1).collect();
    let mut client = ensemble.connect(leader);
    ensemble.call_ok(&mut client, remove_server_request(joining));
    ensemble.send_with_slow_disks(&mut client, add_voter_request(joining));
    ensemble.faults.silent = others.iter().copied().collect();
    ensemble.send_and_deliver(&mut client, create_request("/a"));
    // Apache's servers log the write before they know that the reconfig is committed.
    let write = ensemble.disk(leader).unflushed.last().unwrap().clone();
    ensemble.flush_all(ensemble.ids_except(leader));
    ensemble.lose_power();
    ensemble.disk_mut(joining).log.push(write);
    ensemble.start_all([others[0], others[1], joining]);
    ensemble.run_for(Duration::from_secs(2));
    assert_eq!(ensemble.roles_left, []);
    ensemble.assert_voters(&[1, 2, 3, 4]);
    ensemble.assert_converged();
}

/// Removes two voters, then proposes that they replace `leaving`. No disk has flushed this
/// proposal. Returns the client that sent it.
fn propose_replacement(
    ensemble: &mut CoreEnsemble,
    [first, second]: [ServerId; 2],
    leaving: ServerId,
) -> EnsembleClient {
    let mut client = ensemble.connect(ensemble.leader());
    let leave = reconfig_request(None, Some(&format!("{first},{second}")));
    ensemble.call_ok(&mut client, leave);
    ensemble.faults.slow_disks = true;
    let joining = format!("{},{}", participant_line(first), participant_line(second));
    let replace = reconfig_request(Some(&joining), Some(&leaving.to_string()));
    ensemble.send_and_deliver(&mut client, replace);
    client
}

/// The future voters are a quorum of the new membership, and cannot lead. With longer logs than all
/// current voters, they would prevent every other server from leading.
#[test]
fn a_leader_is_elected_if_only_future_voters_had_time_to_log_a_write_after_the_reconfig() {
    let mut ensemble = with_reconfig_enabled(4, 0);
    let leader = ensemble.leader();
    let [first, second, leaving] = ensemble.follower_array();
    let mut client = propose_replacement(&mut ensemble, [first, second], leaving);
    ensemble.flush_all([leader, leaving]);
    ensemble.faults.silent.insert(leaving);
    ensemble.send_and_deliver(&mut client, create_request("/a"));
    ensemble.flush_all([first, second]);
    ensemble.lose_power();
    ensemble.start_all(ensemble.ids());
    ensemble.run_for(Duration::from_secs(5));
    let mut voters = [leader.0, first.0, second.0];
    voters.sort_unstable();
    ensemble.assert_voters(&voters);
    ensemble.assert_converged();
}

/// The leader truncates the uncommitted transactions of the removed server. That server does not
/// know yet that it no longer votes.
#[test]
fn a_removed_server_with_a_longer_log_does_not_stop_a_leader() {
    for removed in 0..3 {
        let mut ensemble = with_reconfig_enabled(4, 0);
        let removed = ensemble.followers()[removed];
        let (leader, mut client) = ensemble.connect_to_leader();
        ensemble.send_with_slow_disks(&mut client, remove_server_request(removed));
        let rest = ensemble.followers().into_iter().filter(|&id| id != removed);
        let rest: Vec<_> = rest.collect();
        ensemble.flush_and_deliver(rest.clone());
        ensemble.send_and_deliver(&mut client, create_request("/a"));
        ensemble.flush(removed);
        ensemble.kill(removed);
        ensemble.flush_and_deliver([leader]);
        ensemble.kill_all([leader, rest[0], rest[1]]);
        let last = |id: ServerId| ensemble.disk(id).log.last().map(|&(zxid, _)| zxid);
        assert!(last(removed) > last(rest[0]).max(last(rest[1])));
        ensemble.faults.slow_disks = false;
        ensemble.roles_left.clear();
        ensemble.faults.fastest_learner = Some(removed);
        ensemble.start_all([rest[0], rest[1], removed]);
        ensemble.run_for(Duration::from_secs(2));
        assert!(rest.contains(&ensemble.leader()));
        assert_eq!(ensemble.roles_left, []);
    }
}

/// This server has the longest log. It leads until the others have the reconfig, which is committed
/// then.
#[test]
fn a_server_that_is_being_removed_leads_until_the_reconfig_is_committed() {
    let mut ensemble = with_reconfig_enabled(4, 0);
    let removed = ensemble.followers()[0];
    let mut client = ensemble.connect(ensemble.leader());
    ensemble.send_with_slow_disks(&mut client, remove_server_request(removed));
    ensemble.flush(removed);
    ensemble.lose_power();
    ensemble.start_all(ensemble.ids());
    ensemble.run_for(Duration::from_secs(2));
    let left: Vec<_> = ensemble.roles_left.iter().map(|&(id, ..)| id).collect();
    assert!(left.contains(&removed));
    ensemble.kill(removed);
    ensemble.assert_voters(&[2, 3, 4]);
}

/// The lagging server does not know that another server votes in place of the removed one. The
/// removed server's history is newer than that membership, and by its history the two are no
/// quorum.
#[test]
fn a_removed_server_ignores_a_membership_that_is_older_than_its_history() {
    let mut ensemble = with_reconfig_enabled(4, 0);
    let [joining, removed, lagging] = ensemble.follower_array();
    let (leader, mut client) = ensemble.connect_to_leader();
    ensemble.call_ok(&mut client, remove_server_request(joining));
    ensemble.isolate(lagging);
    let replace = reconfig_request(Some(&participant_line(joining)), Some(&removed.to_string()));
    ensemble.call_ok(&mut client, replace);
    ensemble.kill(removed);
    ensemble.create(&mut client, "/a");
    for id in [leader, joining] {
        ensemble.isolate(id);
    }
    // The operator configures which servers the removed one contacts.
    let own = format!(
        "server.{removed}=127.0.0.1:{}:{}",
        2000 + removed.0,
        3000 + removed.0
    );
    let members = ensemble.config.to_string();
    let members = members.replace(&format!("{own}:participant"), &format!("{own}:observer"));
    let disk = ensemble.disk_mut(removed);
    disk.config = Some(members.parse().unwrap());
    ensemble.rejoin(lagging);
    ensemble.start_and_run(removed, Duration::from_secs(5));
    for id in [removed, lagging] {
        assert!(!ensemble.core(id).is_serving(), "{id}");
    }
}

/// The future voters have committed a transaction that no other remaining server has received.
#[test]
fn a_write_that_future_voters_have_committed_is_not_lost() {
    let mut ensemble = with_reconfig_enabled(5, 0);
    let leader = ensemble.leader();
    let [first, second, staying, leaving] = ensemble.follower_array();
    let mut client = propose_replacement(&mut ensemble, [first, second], leaving);
    ensemble.flush_and_deliver([leaving]);
    ensemble.faults.silent = BTreeSet::from([staying, leaving]);
    let xid = ensemble.send_and_deliver(&mut client, create_request("/a"));
    ensemble.flush_and_deliver([first, second, staying]);
    let [active_config, proposed] = stored_memberships(&ensemble, first);
    ensemble.flush_and_deliver([leader]);
    ensemble.flush_and_deliver([first, second]);
    let (header, _) = ensemble.find_reply(&client, xid).unwrap();
    assert!(header.err.is_ok());
    ensemble.lose_power();
    // Apache's servers can log the write before they know that the reconfig is committed.
    for id in [first, second] {
        let disk = ensemble.disk_mut(id);
        (disk.config, disk.next_config) = (active_config.clone(), proposed.clone());
    }
    ensemble.start_all([first, second, staying, leaving]);
    ensemble.run_for(Duration::from_secs(2));
    ensemble.start_and_run(leader, Duration::from_secs(5));
    let mut client = ensemble.connect(ensemble.leader());
    let reply = ensemble.call(&mut client, create_request("/a"));
    assert_eq!(reply, Err(ErrorCode::NODE_EXISTS));
}

/// The old leader has a reconfig that no other server has received, and waits for its quorum. The
/// other servers continue without it.
#[test]
fn a_write_that_was_committed_without_the_old_leader_survives_its_reconfig() {
    let mut ensemble = with_reconfig_enabled(5, 0);
    let [_, ahead, first, second] = ensemble.follower_array();
    let (old, mut client) = ensemble.connect_to_leader();
    ensemble.send_with_slow_disks(&mut client, remove_server_request(second));
    ensemble.flush(old);
    ensemble.lose_power();
    ensemble.faults.silent = BTreeSet::from([ahead, first, second]);
    ensemble.start_all(ensemble.ids());
    for _ in 0..1_000 {
        if ensemble.core(old).state() == Some(ServerState::Leading) {
            break;
        }
        ensemble.run_for(Duration::from_millis(5));
    }
    ensemble.assert_state(old, ServerState::Leading);
    ensemble.faults.partition = core::mem::take(&mut ensemble.faults.silent);
    for id in [ahead, first, second] {
        ensemble.restart(id);
    }
    ensemble.run_for(Duration::from_millis(400));
    ensemble.connect_and_create(ensemble.leader(), "/a");
    ensemble.kill_all([first, second]);
    ensemble.rejoin(ahead);
    ensemble.run_for(Duration::from_secs(5));
    let tree = ensemble.core(ensemble.leader()).tree();
    assert!(tree.get("/a").is_some());
    ensemble.assert_converged();
}
