//! Rules of elections that the scripts cannot show.

use alloc::string::ToString as _;
use alloc::vec::Vec;
use core::time::Duration;

use zk_proto::quorum::{Notification, ServerState};
use zk_proto::{ServerId, Zxid};

use super::script::parse_ensemble;
use crate::election::history_guard::HistoryGuard;
use crate::election::peers::NON_VOTERS_MAX;
use crate::election::{
    CandidateHistory, Election, ElectionConfig, ElectionEffect, ElectionResult, Vote,
};
use crate::membership::{KnownMemberships, MembershipEvent, MembershipState};

const CANDIDATE_HISTORY: CandidateHistory = CandidateHistory {
    zxid: Zxid(7),
    epoch: 0,
};

fn millis(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn new_election(me: i64, members: &[&str]) -> (Election, MembershipState) {
    let known = KnownMemberships::new(parse_ensemble(members), None);
    let election = Election::new(ElectionConfig::new(ServerId(me)));
    (election, MembershipState::new(known, true))
}

/// Logs a reconfig. Then a vote of server 2 shows that the reconfig is committed.
fn commit_by_vote(election: &mut Election, membership: &mut MembershipState, members: &[&str]) {
    let config = parse_ensemble(members);
    let vote = Notification {
        config: Some(config.to_string()),
        ..looking_vote(2, 0, 1)
    };
    _ = membership.on(MembershipEvent::ReconfigLogged(config));
    election.on_notification(membership, millis(1), ServerId(2), &vote, None);
}

fn looking_vote(leader: i64, zxid: i64, round: i64) -> Notification {
    Notification {
        history: None,
        state: ServerState::Looking,
        leader: ServerId(leader),
        zxid: Zxid(zxid),
        round,
        peer_epoch: 0,
        version: 2,
        config: None,
    }
}

fn sent_votes(election: &mut Election) -> Vec<(ServerId, Notification)> {
    let sends = election.drain_effects().filter_map(|effect| match effect {
        ElectionEffect::Send { to, notification } => Some((to, notification)),
        _ => None,
    });
    sends.collect()
}

fn election_result(election: &mut Election) -> Option<ElectionResult> {
    election.drain_effects().find_map(|effect| match effect {
        ElectionEffect::Decided(decision) => Some(decision),
        _ => None,
    })
}

#[test]
fn an_empty_candidate_waits_for_a_voter_that_may_be_loading_its_data() {
    for (accepts_connections, wait_ms) in [(false, 2_000), (true, 10_000)] {
        let (mut election, mut membership) = new_election(2, &["1", "2", "3"]);
        let (zxid, epoch) = (Zxid::ZERO, 0);
        election.begin(&membership, millis(0), CandidateHistory { zxid, epoch });
        if accepts_connections {
            election.on_connected(&membership, millis(0), ServerId(1));
        }
        election.on_unreachable(&membership, millis(0), ServerId(1));
        election.on_notification(
            &mut membership,
            millis(0),
            ServerId(3),
            &looking_vote(3, 0, 1),
            None,
        );
        election.on_tick(&membership, millis(wait_ms - 1));
        assert_eq!(election_result(&mut election), None);
        election.on_tick(&membership, millis(wait_ms));
        assert!(election_result(&mut election).is_some());
    }
}

#[test]
fn notifications_contain_the_active_membership() {
    let (mut election, mut membership) = new_election(1, &["1", "2", "version=5"]);
    election.begin(&membership, millis(0), CANDIDATE_HISTORY);
    let text = "server.1=host1:2888:3888:participant\n\
                server.2=host2:2888:3888:participant\nversion=5";
    let (_, notification) = sent_votes(&mut election).remove(0);
    assert_eq!(notification.config.as_deref(), Some(text));
    commit_by_vote(&mut election, &mut membership, &["1", "2", "version=6"]);
    assert_eq!(
        sent_votes(&mut election),
        [],
        "the members did not change, so no new election begins"
    );
    election.on_connected(&membership, millis(2), ServerId(2));
    let (_, notification) = sent_votes(&mut election).remove(0);
    assert!(notification.config.unwrap().ends_with("version=6"));
}

#[test]
fn a_server_sends_nothing_before_its_first_election() {
    let (mut election, mut membership) = new_election(1, &["1", "2"]);
    election.on_connected(&membership, millis(0), ServerId(2));
    election.on_notification(
        &mut membership,
        millis(0),
        ServerId(2),
        &looking_vote(2, 9, 4),
        None,
    );
    election.on_notification(
        &mut membership,
        millis(0),
        ServerId(9),
        &looking_vote(2, 9, 4),
        None,
    );
    election.on_tick(&membership, millis(1));
    assert_eq!(sent_votes(&mut election), []);
    assert_eq!(election.state(), ServerState::Looking);
    assert_eq!(election.vote(), None);
    assert_eq!(election.next_deadline(&membership,), None);
}

#[test]
fn a_participant_outside_the_membership_follows_and_an_observer_observes() {
    for (members, state) in [
        (&["2", "3"][..], ServerState::Following),
        (&["1:observer", "2", "3"][..], ServerState::Observing),
    ] {
        let (mut election, mut membership) = new_election(1, members);
        election.begin(&membership, millis(0), CANDIDATE_HISTORY);
        for voter in [2, 3] {
            election.on_notification(
                &mut membership,
                millis(0),
                ServerId(voter),
                &looking_vote(3, 7, 1),
                None,
            );
        }
        let decision = election_result(&mut election).unwrap();
        assert_eq!((decision.state, decision.vote.leader), (state, ServerId(3)));
    }
}

#[test]
fn a_server_that_becomes_a_voter_during_an_election_votes_for_itself() {
    let (mut election, mut membership) = new_election(1, &["1:observer", "2", "3"]);
    election.begin(&membership, millis(0), CANDIDATE_HISTORY);
    assert_eq!(election.vote(), Some(Vote::NONE));
    commit_by_vote(
        &mut election,
        &mut membership,
        &["1", "2", "3", "version=1"],
    );
    assert_eq!(election.vote().map(|vote| vote.leader), Some(ServerId(1)));
    assert_eq!(election.round(), 2);
}

#[test]
fn a_server_reports_its_appointed_leader_and_later_the_new_epoch() {
    let (mut election, mut membership) = new_election(1, &["1", "2", "3"]);
    election.appoint_leader(&membership, ServerId(3), Zxid(9));
    assert_eq!(election.state(), ServerState::Following);
    for epoch in [-1, 4] {
        election.on_notification(
            &mut membership,
            millis(0),
            ServerId(2),
            &looking_vote(2, 9, epoch),
            None,
        );
        let (_, answer) = sent_votes(&mut election).remove(0);
        assert_eq!(answer.state, ServerState::Following);
        assert_eq!(answer.leader, ServerId(3));
        assert_eq!((answer.round, answer.peer_epoch), (-1, epoch));
        election.on_synced(4);
    }
    election.appoint_leader(&membership, ServerId(1), Zxid(9));
    assert_eq!(election.state(), ServerState::Leading);
}

#[test]
fn the_round_number_does_not_overflow() {
    let (mut election, mut membership) = new_election(1, &["1", "2"]);
    election.begin(&membership, millis(0), CANDIDATE_HISTORY);
    election.on_notification(
        &mut membership,
        millis(0),
        ServerId(2),
        &looking_vote(2, 7, i64::MAX),
        None,
    );
    election.begin(&membership, millis(1), CANDIDATE_HISTORY);
    assert_eq!(election.round(), i64::MAX);
}

#[test]
fn no_vote_of_a_peer_makes_an_observer_lead() {
    let (mut election, mut membership) = new_election(1, &["1:observer", "2", "3"]);
    election.begin(&membership, millis(0), CANDIDATE_HISTORY);
    for voter in [2, 3] {
        for state in [
            ServerState::Looking,
            ServerState::Following,
            ServerState::Leading,
        ] {
            for leader in [1, i64::MIN] {
                let vote = Notification {
                    state,
                    zxid: Vote::NONE.zxid,
                    peer_epoch: Vote::NONE.epoch,
                    ..looking_vote(leader, 0, 1)
                };
                election.on_notification(&mut membership, millis(0), ServerId(voter), &vote, None);
                election.on_tick(&membership, millis(300));
            }
        }
    }
    assert_eq!(election_result(&mut election), None);
}

#[test]
fn non_voters_are_limited_and_removed_on_disconnect() {
    let (mut election, mut membership) = new_election(1, &["1", "2"]);
    election.begin(&membership, millis(0), CANDIDATE_HISTORY);
    sent_votes(&mut election);
    let mut answers = |id: i64| {
        election.on_notification(
            &mut membership,
            millis(1),
            ServerId(id),
            &looking_vote(id, 7, 1),
            None,
        );
        let answers = sent_votes(&mut election).len();
        if id == 1_100 {
            election.on_disconnected(&membership, ServerId(id));
        }
        answers
    };
    let non_voters = i64::try_from(NON_VOTERS_MAX).unwrap();
    for id in 1_000..1_000 + non_voters {
        assert_eq!(answers(id), 1, "{id}");
    }
    assert_eq!(answers(1), 0, "a notification with this server's own id");
    assert_eq!(
        answers(5_000),
        1,
        "server 1100 disconnected and left a free slot"
    );
    assert_eq!(answers(5_001), 0);
    assert_eq!(
        answers(1_000),
        0,
        "the same notification was answered a moment ago"
    );
}

#[test]
fn a_vote_with_an_unreadable_membership_counts() {
    let (mut election, mut membership) = new_election(1, &["1", "2"]);
    election.begin(&membership, millis(0), CANDIDATE_HISTORY);
    let vote = Notification {
        config: Some("server.x".into()),
        ..looking_vote(2, 7, 1)
    };
    election.on_notification(&mut membership, millis(0), ServerId(2), &vote, None);
    assert_eq!(
        election_result(&mut election).unwrap().vote.leader,
        ServerId(2)
    );
}

/// Anyone who can connect to the election port can send votes with an invented membership.
#[test]
fn a_membership_in_a_vote_never_makes_a_server_the_leader() {
    let (mut election, mut membership) = new_election(1, &["1", "2", "3", "4", "5"]);
    election.begin(&membership, millis(0), CANDIDATE_HISTORY);
    let forged = Notification {
        config: Some("server.1=a:1:2\nversion=7fffffff00000000".into()),
        ..looking_vote(1, 7, 1)
    };
    for from in [2, 2, 9] {
        election.on_notification(&mut membership, millis(0), ServerId(from), &forged, None);
    }
    while let Some(now) = election
        .next_deadline(&membership)
        .filter(|&now| now < millis(10_000))
    {
        election.on_tick(&membership, now);
        assert_eq!(election_result(&mut election), None);
    }
    let vote = looking_vote(1, 7, election.round());
    for from in [2, 3].map(ServerId) {
        election.on_notification(&mut membership, millis(10_000), from, &vote, None);
    }
    election.on_tick(&membership, millis(10_300));
    assert_eq!(election_result(&mut election).unwrap().supporters.len(), 3);
}

#[test]
fn a_newer_membership_in_a_vote_is_ignored_while_reconfig_is_disabled() {
    let (mut election, enabled) = new_election(1, &["1", "2"]);
    let mut membership = MembershipState::new(enabled.known().clone(), false);
    election.begin(&membership, millis(0), CANDIDATE_HISTORY);
    let vote = Notification {
        config: Some("server.9=a:1:2\nversion=7".into()),
        ..looking_vote(2, 7, 1)
    };
    election.on_notification(&mut membership, millis(0), ServerId(2), &vote, None);
    let effects: Vec<_> = election.drain_effects().collect();
    assert!(
        effects
            .iter()
            .any(|effect| matches!(effect, ElectionEffect::Decided(_)))
    );
    assert!(
        !effects
            .iter()
            .any(|effect| matches!(effect, ElectionEffect::MembershipChanged(_)))
    );
}

/// Server 2 has missed the removal of server 7.
#[test]
fn a_server_enters_the_round_of_a_voter_that_votes_for_a_removed_server() {
    let (mut election, mut membership) = new_election(1, &["1", "2", "3"]);
    election.begin(&membership, millis(0), CANDIDATE_HISTORY);
    let vote = looking_vote(7, 9, 3);
    election.on_notification(&mut membership, millis(0), ServerId(2), &vote, None);
    let (_, sent) = sent_votes(&mut election).pop().unwrap();
    assert_eq!((sent.leader, sent.round), (ServerId(1), 3));
}

/// Server 2 has an outdated membership, or the newer one is forged.
#[test]
fn a_server_votes_for_a_disputed_candidate_until_the_election_stalls() {
    let (with_weight, without_weight) = ("1 2 3 7", "1 2 3 7 group=1:2:3:7 weight=7:0");
    for (own, announced) in [
        (with_weight, "1 2 3"),
        (with_weight, without_weight),
        ("1 2 3", with_weight),
        (without_weight, with_weight),
    ] {
        let (mut election, mut membership) = new_election(2, &Vec::from_iter(own.split(' ')));
        election.begin(&membership, millis(0), CANDIDATE_HISTORY);
        let words = Vec::from_iter(announced.split(' ').chain(["version=8"]));
        let informed = Notification {
            config: Some(parse_ensemble(&words).to_string()),
            ..looking_vote(1, 8, 1)
        };
        for (from, vote) in [(1, informed), (7, looking_vote(7, 9, 1))] {
            election.on_notification(&mut membership, millis(0), ServerId(from), &vote, None);
        }
        assert_eq!(election.vote().unwrap().leader, ServerId(7), "{own}");
        for ms in (0..5_000).step_by(100) {
            election.on_tick(&membership, millis(ms));
        }
        let (leader, round) = (election.vote().unwrap().leader, election.round());
        assert_eq!((leader, round), (ServerId(2), 2), "{own} to {announced}");
    }
}

#[test]
fn a_server_gives_up_its_vote_for_a_candidate_that_a_later_hint_omits() {
    let (mut election, mut membership) = new_election(1, &["1", "2", "3"]);
    election.begin(&membership, millis(0), CANDIDATE_HISTORY);
    for members in [
        &["1", "98", "99", "version=8"][..],
        &["1", "98", "version=8"],
    ] {
        let forged = Notification {
            config: Some(parse_ensemble(members).to_string()),
            ..looking_vote(99, 9, 1)
        };
        election.on_notification(&mut membership, millis(0), ServerId(98), &forged, None);
    }
    assert_eq!(election.vote().unwrap().leader, ServerId(99));
    for ms in (0..10_000).step_by(100) {
        election.on_tick(&membership, millis(ms));
    }
    assert_eq!(election.vote().unwrap().leader, ServerId(1));
}

#[test]
fn a_future_voter_counts_a_vote_whose_membership_is_older_than_its_history() {
    let (mut election, mut membership) = new_election(4, &["1", "2", "3", "version=1"]);
    let logged = parse_ensemble(&["1", "2", "4", "version=3"]);
    _ = membership.on(MembershipEvent::ReconfigLogged(logged));
    election.begin(&membership, millis(0), CANDIDATE_HISTORY);
    let vote = Notification {
        config: Some(parse_ensemble(&["1", "2", "version=2"]).to_string()),
        ..looking_vote(2, 7, 1)
    };
    election.on_notification(&mut membership, millis(0), ServerId(2), &vote, None);
    assert_eq!(election.vote().unwrap().leader, ServerId(2));
}

/// A server that is joining a replaced leader repeats its vote, so votes alone prove nothing.
#[test]
fn votes_for_an_older_epoch_stop_a_member_only_if_they_outlast_a_replaced_leader() {
    let mut guard = HistoryGuard::default();
    for (ms, has_quorum, stops) in [
        (0, true, false),
        (599, true, false),
        (600, false, false),
        (700, true, false),
        (1_300, true, true),
    ] {
        let checked = guard.check_older_leader(1, has_quorum, millis(600), millis(ms));
        assert_eq!(checked.is_err(), stops, "{ms} ms");
    }
}
