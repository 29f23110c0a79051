//! Each row of the table in [`tally`](crate::election::tally), and each reason why a vote does not
//! count. Server 1 counts, in round 7.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use zk_proto::quorum::ServerState::{self, Following, Leading, Looking, Observing};
use zk_proto::{ServerId, Zxid};

use super::script::parse_ensemble;
use crate::HistoryConflict;
use crate::election::eligibility::{Disqualification, EligibilityRules};
use crate::election::peers::ElectionPeers;
use crate::election::tally::{BallotBox, Tally};
use crate::election::vote::{Ballot, Vote};
use crate::quorum::Quorums;

const ME: ServerId = ServerId(1);
const ROUND: i64 = 7;

fn vote_for(leader: i64) -> Vote {
    Vote {
        leader: ServerId(leader),
        zxid: Zxid(5),
        epoch: 1,
    }
}

fn ballot(sender: i64, state: ServerState, leader: i64) -> Ballot {
    let looking = Ballot::looking(ServerId(sender), vote_for(leader), ROUND);
    Ballot { state, ..looking }
}

fn three_voters() -> Quorums {
    Quorums::new(&parse_ensemble(&["1", "2", "3"]), None)
}

/// Three voters, and a proposal that adds two more.
fn during_reconfig() -> Quorums {
    let proposed = parse_ensemble(&["1", "2", "3", "4", "5", "version=6"]);
    Quorums::new(&parse_ensemble(&["1", "2", "3"]), Some(&proposed))
}

/// Counts the ballots while this server votes for `own_candidate`.
fn tally(quorums: &Quorums, own_candidate: i64, ballots: &[Ballot]) -> Tally {
    let mut peers = ElectionPeers::default();
    for ballot in ballots {
        peers.voter_mut(ballot.sender).last_ballot = Some(*ballot);
    }
    let rules = EligibilityRules {
        me: ME,
        quorums,
        excluded: &BTreeMap::new(),
    };
    let ballot_box = BallotBox {
        rules,
        own: ballot(1, Looking, own_candidate),
        initial_vote: vote_for(1),
        peers: &peers,
    };
    ballot_box.tally()
}

fn join(leader: i64, supporters: &[i64]) -> Tally {
    Tally::Join {
        vote: vote_for(leader),
        round: ROUND,
        supporters: supporters.iter().copied().map(ServerId).collect(),
    }
}

#[test]
fn a_leader_is_joined_if_it_has_a_quorum_of_one_membership() {
    let leader = ballot(3, Leading, 3);
    assert_eq!(tally(&during_reconfig(), 1, &[leader]), join(3, &[1, 3]));
    let five = Quorums::new(&parse_ensemble(&["1", "2", "3", "4", "5"]), None);
    assert_eq!(tally(&five, 1, &[leader]), Tally::Pending);
    let ballots = [leader, ballot(4, Following, 3)];
    assert_eq!(tally(&five, 1, &ballots), join(3, &[1, 3, 4]));
}

#[test]
fn a_server_leads_if_a_quorum_follows_its_present_log() {
    let follower = ballot(2, Following, 1);
    assert_eq!(tally(&three_voters(), 1, &[follower]), join(1, &[1, 2]));
    assert_eq!(tally(&during_reconfig(), 1, &[follower]), Tally::Pending);
    let mut before_restart = follower;
    before_restart.vote.zxid = Zxid(4);
    assert_eq!(tally(&three_voters(), 1, &[before_restart]), Tally::Pending);
}

#[test]
fn a_quorum_of_every_membership_with_the_same_vote_elects() {
    let ballots = [ballot(3, Looking, 3), ballot(4, Looking, 3)];
    let supporters = [1, 3, 4].map(ServerId).into();
    let elect = Tally::Elect { supporters };
    assert_eq!(tally(&during_reconfig(), 3, &ballots), elect);
    assert_eq!(tally(&during_reconfig(), 3, &ballots[..1]), Tally::Pending);
}

#[test]
fn the_count_is_pending_for_other_rounds_and_for_a_leader_without_its_own_report() {
    let mut earlier = ballot(3, Looking, 3);
    earlier.round -= 1;
    assert_eq!(tally(&three_voters(), 3, &[earlier]), Tally::Pending);
    let follower = ballot(2, Following, 3);
    assert_eq!(tally(&three_voters(), 1, &[follower]), Tally::Pending);
}

#[test]
fn each_disqualification_has_its_reason() {
    let words = ["1", "2", "3", "4", "group=1:2:3:4", "weight=4:0"];
    let rules = EligibilityRules {
        me: ME,
        quorums: &Quorums::new(&parse_ensemble(&words), None),
        excluded: &BTreeMap::from([(ServerId(3), Duration::MAX)]),
    };
    let conflict = HistoryConflict::LostData(ServerId(2));
    let [mut in_conflict, mut void, mut for_nobody] = [ballot(2, Looking, 2); 3];
    in_conflict.conflict = Some(conflict);
    void.vote.zxid = Zxid(-1);
    for_nobody.vote = Vote::NONE;
    let cases: Vec<(Ballot, Result<(), Disqualification>)> = Vec::from([
        (ballot(2, Looking, 2), Ok(())),
        (in_conflict, Err(Disqualification::History(conflict))),
        (void, Err(Disqualification::Void)),
        (for_nobody, Err(Disqualification::NoCandidate)),
        (ballot(4, Observing, 2), Err(Disqualification::Observing)),
        (ballot(2, Looking, 3), Err(Disqualification::Excluded)),
        (ballot(2, Looking, 4), Err(Disqualification::CannotLead)),
        (ballot(2, Following, 9), Err(Disqualification::CannotLead)),
        (ballot(4, Leading, 4), Ok(())),
    ]);
    for (ballot, expected) in cases {
        assert_eq!(rules.check(&ballot), expected, "{ballot:?}");
    }
}
