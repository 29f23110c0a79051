//! One test for each row of the module's table. A version is written as (epoch, counter).

use alloc::format;

use super::MembershipEvent::*;
use super::*;

type Version = (u32, u32);

const FROM_FILE: Version = (0, 0);
const FIRST: Version = (1, 0);
const SECOND: Version = (1, 5);
const THIRD: Version = (2, 7);

fn zxid((epoch, counter): Version) -> Zxid {
    Zxid(Zxid::of_epoch(epoch).0 + i64::from(counter))
}

/// A membership whose only voter has the counter of the version as its id.
fn config(version: Version) -> EnsembleConfig {
    let config: EnsembleConfig = format!("server.{}=h:1:2", version.1).parse().unwrap();
    config.with_version(zxid(version))
}

fn known(active: Version, proposed: Option<Version>) -> KnownMemberships {
    KnownMemberships::new(config(active), proposed.map(config))
}

fn state(active: Version, proposed: Option<Version>) -> MembershipState {
    MembershipState::new(known(active, proposed), true)
}

/// A history whose last reconfig is in the snapshot, and without a known commit.
fn history(last: Version, current_epoch: u32, version: Version) -> HistoryEnd {
    HistoryEnd {
        last_zxid: zxid(last),
        committed_zxid: Zxid::ZERO,
        current_epoch,
        config: Some(config(version)),
        previous_config: None,
    }
}

fn new_leader(version: Version, in_history: Version, epoch: u32) -> MembershipEvent<'static> {
    NewLeader {
        config: config(version),
        in_history: Some(config(in_history)),
        epoch,
    }
}

fn up_to_date(epoch: u32, applied: Version) -> MembershipEvent<'static> {
    let applied = zxid(applied);
    UpToDate { epoch, applied }
}

/// A learner whose leader of `epoch` has sent NEWLEADER with the second membership.
fn after_new_leader(epoch: u32) -> MembershipState {
    state(FIRST, None).check(new_leader(SECOND, FIRST, epoch), FIRST, Some(SECOND))
}

impl MembershipState {
    /// Checks the memberships and the quorums after an event, and that a change reaches the disk.
    #[track_caller]
    fn check(mut self, event: MembershipEvent<'_>, active: Version, next: Option<Version>) -> Self {
        let expected = known(active, next);
        let differs = (self.active(), self.proposed()) != (expected.active(), expected.proposed());
        assert_eq!(self.on(event).is_durable(), differs);
        assert_eq!(self.known, expected);
        let quorums = Quorums::new(expected.active(), expected.proposed());
        assert_eq!([self.quorums(), self.election_quorums()], [&quorums; 2]);
        self
    }

    #[track_caller]
    fn announce(mut self, version: Version) -> Self {
        let change = self.on(SeenInVote(&config(version).to_string()));
        assert_eq!(change, MembershipChange::Announced);
        self
    }
}

#[test]
fn row_01_only_a_reconfig_in_the_history_counts_while_reconfig_is_disabled() {
    let disabled = MembershipState::new(known(FROM_FILE, None), false)
        .check(Recovered(history((1, 4), 1, FIRST)), FROM_FILE, None)
        .check(new_leader(FIRST, FIRST, 1), FROM_FILE, None)
        .check(EpochChosen(1), FROM_FILE, None)
        .check(SeenInVote(&config(SECOND).to_string()), FROM_FILE, None)
        .check(ReconfigCommitted(config(SECOND)), FROM_FILE, None);
    let same_members = HistoryEnd {
        config: Some(config(FROM_FILE).with_version(zxid(SECOND))),
        ..history((2, 1), 2, SECOND)
    };
    disabled
        .clone()
        .check(Recovered(same_members), FROM_FILE, None);
    let active = Some(config(SECOND));
    disabled.clone().check(SyncBegan { active }, SECOND, None);
    let recovered = Recovered(history((2, 1), 2, SECOND));
    disabled.clone().check(recovered, SECOND, None);
    disabled
        .check(ReconfigLogged(config(SECOND)), FROM_FILE, Some(SECOND))
        .check(ReconfigCommitted(config(SECOND)), SECOND, None);
}

#[test]
fn row_02_recovery_drops_a_proposal_that_was_never_logged() {
    state(FIRST, Some(SECOND))
        .check(Recovered(history((1, 4), 2, FIRST)), FIRST, Some(SECOND))
        .check(Recovered(history((1, 4), 1, FIRST)), FIRST, None);
    state(FIRST, Some(THIRD)).check(Recovered(history((1, 4), 1, FIRST)), FIRST, None);
    let empty = Recovered(history((0, 0), 1, FROM_FILE));
    state(FROM_FILE, Some(FIRST)).check(empty, FROM_FILE, Some(FIRST));
}

#[test]
fn row_03_recovery_drops_a_proposal_that_the_history_skips() {
    state(FIRST, Some(SECOND))
        .check(Recovered(history((1, 9), 2, SECOND)), FIRST, Some(SECOND))
        .check(Recovered(history((2, 1), 2, FIRST)), FIRST, None);
}

#[test]
fn row_04_the_reconfigs_in_the_history_replace_an_older_file() {
    let uncommitted = HistoryEnd {
        previous_config: Some(config(SECOND)),
        ..history((2, 9), 2, THIRD)
    };
    let committed = HistoryEnd {
        committed_zxid: zxid(THIRD),
        ..uncommitted.clone()
    };
    for (history, active, proposed) in [
        (uncommitted, SECOND, Some(THIRD)),
        (committed, THIRD, None),
        (history((3, 1), 3, THIRD), THIRD, None),
        (history((2, 6), 2, THIRD), THIRD, None),
        (history((2, 9), 2, THIRD), FROM_FILE, Some(THIRD)),
        (history((2, 9), 2, FIRST), FROM_FILE, None),
    ] {
        state(FROM_FILE, None).check(Recovered(history), active, proposed);
    }
    state(THIRD, None).check(Recovered(history((2, 1), 2, SECOND)), THIRD, None);
}

#[test]
fn row_05_only_the_first_leader_gives_the_membership_a_version() {
    state(FROM_FILE, None)
        .check(EpochChosen(1), FROM_FILE, Some(FIRST))
        .check(EpochChosen(2), FROM_FILE, Some(FIRST));
}

#[test]
fn row_06_a_synced_quorum_commits_the_proposal() {
    let state = state(FIRST, Some(SECOND)).announce(THIRD);
    state.check(QuorumSynced, SECOND, None);
}

#[test]
fn row_07_a_synchronization_begins_with_the_leaders_active_membership() {
    let active = Some(config(THIRD));
    after_new_leader(1)
        .check(SyncBegan { active: None }, FIRST, Some(SECOND))
        .check(TxnLogged(zxid((2, 1))), FIRST, Some(SECOND))
        .check(SyncBegan { active }, THIRD, None);
}

#[test]
fn row_08_a_reconfig_in_newleader_commits_the_membership_before_it() {
    state(FIRST, None).check(new_leader(THIRD, SECOND, 2), SECOND, Some(THIRD));
    state(FIRST, None).check(new_leader((2, 0), SECOND, 2), FIRST, Some((2, 0)));
}

#[test]
fn row_09_newleader_keeps_a_later_proposal_of_the_same_leader() {
    state(FIRST, Some(THIRD)).check(new_leader(FIRST, FIRST, 2), FIRST, Some(THIRD));
}

#[test]
fn row_10_newleader_replaces_the_proposal_of_an_earlier_leader() {
    state(FIRST, Some(THIRD))
        .check(new_leader(SECOND, SECOND, 3), FIRST, Some(SECOND))
        .check(new_leader(FIRST, FIRST, 4), FIRST, None);
}

#[test]
fn row_11_uptodate_activates_only_a_committed_membership() {
    after_new_leader(1).check(up_to_date(1, (1, 4)), FIRST, Some(SECOND));
    after_new_leader(1).check(up_to_date(1, SECOND), SECOND, None);
    after_new_leader(2).check(up_to_date(2, (1, 4)), SECOND, None);
    state(FROM_FILE, None)
        .check(new_leader(FIRST, FROM_FILE, 1), FROM_FILE, Some(FIRST))
        .check(up_to_date(1, (0, 0)), FIRST, None);
}

#[test]
fn row_12_uptodate_drops_the_announcement() {
    let state = state(FIRST, None).announce(THIRD);
    state.check(up_to_date(1, (1, 4)), FIRST, None);
}

#[test]
fn row_13_a_txn_of_a_later_epoch_commits_the_membership_in_newleader() {
    after_new_leader(1).check(TxnLogged(zxid((1, 6))), FIRST, Some(SECOND));
    after_new_leader(2).check(TxnLogged(zxid((2, 1))), SECOND, None);
}

#[test]
fn row_14_the_next_reconfig_commits_the_membership_in_newleader() {
    after_new_leader(1)
        .check(ReconfigLogged(config(SECOND)), FIRST, Some(SECOND))
        .check(ReconfigLogged(config((1, 6))), SECOND, Some((1, 6)));
}

#[test]
fn row_15_the_newest_logged_reconfig_is_proposed() {
    state(FIRST, None)
        .check(ReconfigLogged(config(THIRD)), FIRST, Some(THIRD))
        .check(ReconfigLogged(config(SECOND)), FIRST, Some(THIRD));
}

#[test]
fn row_16_the_newest_committed_reconfig_is_active() {
    state(FIRST, Some(THIRD))
        .announce(SECOND)
        .check(ReconfigCommitted(config(SECOND)), SECOND, Some(THIRD))
        .check(ReconfigCommitted(config(THIRD)), THIRD, None)
        .check(ReconfigCommitted(config(SECOND)), THIRD, None);
}

#[test]
fn row_17_a_vote_with_the_proposal_commits_it() {
    state(FIRST, Some(SECOND)).check(SeenInVote(&config(SECOND).to_string()), SECOND, None);
}

#[test]
fn row_18_a_newer_membership_in_a_vote_counts_only_in_elections() {
    let state = state(FIRST, None)
        .check(SeenInVote(&config(FROM_FILE).to_string()), FIRST, None)
        .check(SeenInVote(&config((3, 0)).to_string()), FIRST, None)
        .check(SeenInVote("server.x"), FIRST, None)
        .announce(THIRD);
    assert!(state.election_quorums().is_voter(ServerId(7)));
    assert!(!state.quorums().is_voter(ServerId(7)));
}

#[test]
fn a_newer_reconfig_without_a_known_address_is_unrelated() {
    let files = known(FIRST, None);
    for (lines, version, is_unrelated) in [
        ("server.0=other:1:2", SECOND, true),
        ("server.0=h:3:4", SECOND, true),
        ("server.0=other:1:2\nserver.5=h:1:2", SECOND, false),
        ("server.0=other:1:2", (2, 0), false),
        ("server.0=other:1:2", (0, 5), false),
    ] {
        let config: EnsembleConfig = lines.parse().unwrap();
        let config = config.with_version(zxid(version));
        assert_eq!(files.are_unrelated_to(&config), is_unrelated, "{config}");
    }
}
