//! Tests of the connections between servers: which server dials, which connection stays open, and
//! which messages it carries.

use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use zk_proto::ServerId;
use zk_proto::quorum::Address;

use crate::election::links::{
    AcceptDecision, DialDecision, ElectionLinks, LinkEffect, LinkId, LinkRefusal, LinksConfig,
};

const ME: ServerId = ServerId(5);
const SMALLER_ID: ServerId = ServerId(2);
const LARGER_ID: ServerId = ServerId(8);

fn millis(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn new_links() -> ElectionLinks<&'static str> {
    ElectionLinks::new(LinksConfig::new(ME, 1))
}

/// Links of a server that dialled these members at time 0.
fn links_with_members(members: &[ServerId]) -> ElectionLinks<&'static str> {
    let mut links = new_links();
    links.set_members(millis(0), members.iter().copied());
    drain_effects(&mut links);
    links
}

fn links_with_non_voters_max(non_voters_max: usize) -> ElectionLinks<&'static str> {
    ElectionLinks::new(LinksConfig {
        non_voters_max,
        ..LinksConfig::new(ME, 1)
    })
}

fn drain_effects(links: &mut ElectionLinks<&'static str>) -> Vec<LinkEffect<&'static str>> {
    core::iter::from_fn(|| links.next_effect()).collect()
}

impl ElectionLinks<&'static str> {
    #[track_caller]
    fn assert_effects(&mut self, expected: &[LinkEffect<&'static str>]) {
        assert_eq!(drain_effects(self), expected);
    }
}

fn dial_effect(peer: ServerId) -> LinkEffect<&'static str> {
    LinkEffect::Dial {
        peer,
        announced_addresses: Vec::new(),
        timeout: Duration::from_secs(2),
    }
}

fn link_up_effect(peer: ServerId) -> LinkEffect<&'static str> {
    LinkEffect::Up { peer }
}

fn link_down_effect(peer: ServerId) -> LinkEffect<&'static str> {
    LinkEffect::Down { peer }
}

fn close_effect(link: u64) -> LinkEffect<&'static str> {
    LinkEffect::Close { link: LinkId(link) }
}

fn write_effect(peer: ServerId, link: u64, message: &'static str) -> LinkEffect<&'static str> {
    let link = LinkId(link);
    LinkEffect::Write {
        peer,
        link,
        message,
    }
}

/// Moves the time to the next deadline. Returns this time and the effects.
fn run_to_deadline(
    links: &mut ElectionLinks<&'static str>,
) -> (Duration, Vec<LinkEffect<&'static str>>) {
    let due = links.next_deadline().unwrap();
    links.on_tick(due);
    (due, drain_effects(links))
}

#[test]
fn members_are_dialled_at_once_and_this_server_is_not() {
    let mut links = new_links();
    links.set_members(millis(0), [SMALLER_ID, ME, LARGER_ID]);
    links.assert_effects(&[dial_effect(SMALLER_ID), dial_effect(LARGER_ID)]);
    links.set_members(millis(1), [SMALLER_ID, LARGER_ID, ServerId(9)]);
    links.assert_effects(&[dial_effect(ServerId(9))]);
}

#[test]
fn the_larger_id_keeps_the_connection_it_dialled_and_the_smaller_announces_itself() {
    let mut links = links_with_members(&[SMALLER_ID, LARGER_ID]);
    let decision = links.on_dialled(millis(1), SMALLER_ID, LinkId(1));
    assert_eq!(decision, DialDecision::Keep);
    let decision = links.on_dialled(millis(1), LARGER_ID, LinkId(2));
    assert_eq!(decision, DialDecision::Announce);
    links.assert_effects(&[link_up_effect(SMALLER_ID)]);
    assert!(links.is_linked(SMALLER_ID) && !links.is_linked(LARGER_ID));
}

#[test]
fn a_larger_id_is_accepted_and_a_smaller_id_is_called_back() {
    let mut links = links_with_members(&[SMALLER_ID, LARGER_ID]);
    links.on_dial_failed(millis(1), SMALLER_ID);
    drain_effects(&mut links);
    let address = Address::parse("zk2:3888").unwrap();
    let decision = links.on_accepted(millis(20), LinkId(1), SMALLER_ID, vec![address.clone()]);
    assert_eq!(decision, AcceptDecision::CallBack);
    let expected = LinkEffect::Dial {
        peer: SMALLER_ID,
        announced_addresses: vec![address],
        timeout: Duration::from_secs(2),
    };
    links.assert_effects(&[expected]);
    let decision = links.on_accepted(millis(20), LinkId(2), LARGER_ID, Vec::new());
    assert_eq!(decision, AcceptDecision::Keep(LARGER_ID));
    links.assert_effects(&[link_up_effect(LARGER_ID)]);
}

#[test]
fn the_newest_connection_wins() {
    let mut links = links_with_members(&[LARGER_ID]);
    links.on_accepted(millis(1), LinkId(1), LARGER_ID, Vec::new());
    links.on_accepted(millis(2), LinkId(2), LARGER_ID, Vec::new());
    let expected = [
        link_up_effect(LARGER_ID),
        close_effect(1),
        link_down_effect(LARGER_ID),
        link_up_effect(LARGER_ID),
    ];
    links.assert_effects(&expected);
    assert!(links.is_current(LARGER_ID, LinkId(2)) && !links.is_current(LARGER_ID, LinkId(1)));
    links.on_closed(millis(3), LARGER_ID, LinkId(1));
    assert_eq!(
        drain_effects(&mut links),
        [],
        "the end of a replaced connection has no effect"
    );
}

#[test]
fn a_dial_from_a_smaller_id_closes_its_link_unless_the_link_is_new() {
    for (round_trip_ms, new_until_ms) in [(0, 2_000), (300, 5_900), (1_500, 9_500)] {
        let mut links = links_with_members(&[SMALLER_ID]);
        links.on_dialled(millis(round_trip_ms), SMALLER_ID, LinkId(1));
        drain_effects(&mut links);
        let decision =
            links.on_accepted(millis(new_until_ms - 1), LinkId(2), SMALLER_ID, Vec::new());
        assert_eq!(decision, AcceptDecision::CallBack);
        links.assert_effects(&[]);
        let decision = links.on_accepted(millis(new_until_ms), LinkId(3), SMALLER_ID, Vec::new());
        assert_eq!(decision, AcceptDecision::CallBack);
        links.assert_effects(&[
            close_effect(1),
            link_down_effect(SMALLER_ID),
            dial_effect(SMALLER_ID),
        ]);
    }
}

#[test]
fn a_distant_peer_that_refuses_the_handshake_is_dialled_again_after_a_wait() {
    let mut links = links_with_members(&[SMALLER_ID]);
    links.on_dialled(millis(300), SMALLER_ID, LinkId(1));
    drain_effects(&mut links);
    links.on_closed(millis(1_800), SMALLER_ID, LinkId(1));
    links.assert_effects(&[link_down_effect(SMALLER_ID)]);
}

#[test]
fn a_call_back_does_not_wait_for_a_slow_dial() {
    let mut links = links_with_members(&[SMALLER_ID]);
    links.on_accepted(millis(99), LinkId(1), SMALLER_ID, Vec::new());
    assert_eq!(drain_effects(&mut links), [], "a dial is in progress");
    links.on_accepted(millis(100), LinkId(2), SMALLER_ID, Vec::new());
    assert_eq!(
        drain_effects(&mut links),
        [dial_effect(SMALLER_ID)],
        "the slow dial may have the wrong address"
    );
    links.on_accepted(millis(300), LinkId(3), SMALLER_ID, Vec::new());
    assert_eq!(drain_effects(&mut links), [], "at most two dials at a time");
    let decision = links.on_dialled(millis(301), SMALLER_ID, LinkId(4));
    assert_eq!(decision, DialDecision::Keep);
    links.assert_effects(&[link_up_effect(SMALLER_ID)]);
    let decision = links.on_dialled(millis(302), SMALLER_ID, LinkId(5));
    assert_eq!(decision, DialDecision::Drop);
    assert!(links.is_current(SMALLER_ID, LinkId(4)));
}

#[test]
fn a_call_during_a_dial_that_fails_is_answered_without_a_backoff() {
    let mut links = links_with_members(&[SMALLER_ID]);
    links.on_accepted(millis(1), LinkId(1), SMALLER_ID, Vec::new());
    links.on_dial_failed(millis(2), SMALLER_ID);
    assert_eq!(links.next_deadline(), Some(millis(7)));
    links.on_tick(millis(7));
    links.assert_effects(&[dial_effect(SMALLER_ID)]);
}

#[test]
fn a_linked_peer_receives_no_announcement() {
    let mut links = links_with_members(&[LARGER_ID]);
    links.on_accepted(millis(1), LinkId(1), LARGER_ID, Vec::new());
    let decision = links.on_dialled(millis(2), LARGER_ID, LinkId(2));
    assert_eq!(decision, DialDecision::Drop);
}

#[test]
fn a_peer_that_calls_repeatedly_is_called_back_at_a_limited_rate() {
    let mut links = new_links();
    let caller = ServerId(1);
    links.on_accepted(millis(0), LinkId(1), caller, Vec::new());
    links.assert_effects(&[dial_effect(caller)]);
    links.on_dialled(millis(1), caller, LinkId(2));
    links.on_closed(millis(2), caller, LinkId(2));
    drain_effects(&mut links);
    links.on_accepted(millis(3), LinkId(3), caller, Vec::new());
    assert_eq!(
        drain_effects(&mut links),
        [dial_effect(caller)],
        "the non-voter was forgotten with its link, and so was its last dial"
    );
    links.set_members(millis(4), [caller]);
    links.on_dial_failed(millis(4), caller);
    drain_effects(&mut links);
    links.on_accepted(millis(4), LinkId(4), caller, Vec::new());
    links.assert_effects(&[]);
    assert_eq!(
        run_to_deadline(&mut links),
        (millis(8), vec![dial_effect(caller)])
    );
}

#[test]
fn the_wait_doubles_with_each_failed_dial() {
    let mut links = links_with_members(&[SMALLER_ID, LARGER_ID]);
    links.on_dialled(millis(0), SMALLER_ID, LinkId(1));
    drain_effects(&mut links);
    let (mut now, mut wait) = (millis(0), millis(50));
    for _ in 0..10 {
        links.on_dial_failed(now, LARGER_ID);
        links.assert_effects(&[LinkEffect::Unreachable { peer: LARGER_ID }]);
        let (due, effects) = run_to_deadline(&mut links);
        assert_eq!(effects, [dial_effect(LARGER_ID)]);
        assert!(
            (wait / 2..=wait).contains(&(due - now)),
            "{wait:?}: {due:?} after {now:?}"
        );
        (now, wait) = (due, (wait * 2).min(millis(2_000)));
    }
}

#[test]
fn servers_with_different_seeds_dial_at_different_times() {
    let due = |seed| {
        let mut links: ElectionLinks<&str> = ElectionLinks::new(LinksConfig::new(ME, seed));
        links.set_members(millis(0), [LARGER_ID]);
        links.on_dial_failed(millis(1), LARGER_ID);
        links.next_deadline().unwrap()
    };
    assert_eq!(due(1), due(1));
    assert_ne!(due(1), due(2));
}

#[test]
fn an_unresponsive_peer_does_not_delay_the_others() {
    let mut links = links_with_members(&[SMALLER_ID, LARGER_ID, ServerId(9)]);
    links.on_dial_failed(millis(1), SMALLER_ID);
    links.on_accepted(millis(1), LinkId(1), ServerId(9), Vec::new());
    links.send(LARGER_ID, "vote");
    links.send(ServerId(9), "vote");
    let expected = [
        LinkEffect::Unreachable { peer: SMALLER_ID },
        link_up_effect(ServerId(9)),
        write_effect(ServerId(9), 1, "vote"),
    ];
    links.assert_effects(&expected);
    let (due, effects) = run_to_deadline(&mut links);
    assert!(due <= millis(51));
    assert_eq!(
        effects,
        [dial_effect(SMALLER_ID)],
        "the dial of the unresponsive peer is still in progress"
    );
}

#[test]
fn a_larger_id_that_does_not_dial_back_counts_as_unreachable() {
    for (round_trip_ms, due_ms) in [(0, 1_000), (300, 4_900)] {
        let mut links = links_with_members(&[LARGER_ID]);
        links.on_dialled(millis(round_trip_ms), LARGER_ID, LinkId(1));
        let (due, effects) = run_to_deadline(&mut links);
        assert_eq!(due, millis(due_ms));
        assert_eq!(effects, [LinkEffect::Unreachable { peer: LARGER_ID }]);
        let (due, effects) = run_to_deadline(&mut links);
        assert!(due > millis(due_ms));
        assert_eq!(effects, [dial_effect(LARGER_ID)]);
    }
}

#[test]
fn a_larger_id_that_dies_after_the_announcement_is_detected_soon() {
    let mut links = links_with_members(&[LARGER_ID]);
    links.on_accepted(millis(1), LinkId(1), LARGER_ID, Vec::new());
    links.on_dialled(millis(1), LARGER_ID, LinkId(2));
    links.on_closed(millis(5_000), LARGER_ID, LinkId(1));
    links.assert_effects(&[
        link_up_effect(LARGER_ID),
        link_down_effect(LARGER_ID),
        dial_effect(LARGER_ID),
    ]);
    let decision = links.on_dialled(millis(5_001), LARGER_ID, LinkId(3));
    assert_eq!(decision, DialDecision::Announce);
    assert_eq!(
        run_to_deadline(&mut links),
        (millis(5_051), vec![dial_effect(LARGER_ID)])
    );
    let decision = links.on_dialled(millis(5_052), LARGER_ID, LinkId(4));
    assert_eq!(
        decision,
        DialDecision::Announce,
        "now the peer gets the full time to dial back"
    );
    let unreachable = vec![LinkEffect::Unreachable { peer: LARGER_ID }];
    assert_eq!(run_to_deadline(&mut links), (millis(6_064), unreachable));
}

#[test]
fn a_broken_link_is_dialled_again_at_once_but_a_short_lived_one_after_a_wait() {
    let mut links = links_with_members(&[SMALLER_ID]);
    links.on_dialled(millis(0), SMALLER_ID, LinkId(1));
    drain_effects(&mut links);
    links.on_closed(millis(200), SMALLER_ID, LinkId(1));
    links.assert_effects(&[link_down_effect(SMALLER_ID), dial_effect(SMALLER_ID)]);
    links.on_dialled(millis(200), SMALLER_ID, LinkId(2));
    drain_effects(&mut links);
    links.on_closed(millis(399), SMALLER_ID, LinkId(2));
    links.assert_effects(&[link_down_effect(SMALLER_ID)]);
    let (due, effects) = run_to_deadline(&mut links);
    assert!(due > millis(399));
    assert_eq!(effects, [dial_effect(SMALLER_ID)]);
}

#[test]
fn only_the_newest_message_waits() {
    let mut links = links_with_members(&[SMALLER_ID]);
    links.send(SMALLER_ID, "first");
    links.send(SMALLER_ID, "second");
    links.on_dialled(millis(1), SMALLER_ID, LinkId(1));
    links.assert_effects(&[
        link_up_effect(SMALLER_ID),
        write_effect(SMALLER_ID, 1, "second"),
    ]);
    links.send(SMALLER_ID, "third");
    links.send(SMALLER_ID, "fourth");
    assert_eq!(
        drain_effects(&mut links),
        [],
        "the link is still writing the message before"
    );
    links.on_written(SMALLER_ID, LinkId(1));
    links.assert_effects(&[write_effect(SMALLER_ID, 1, "fourth")]);
    links.on_written(SMALLER_ID, LinkId(1));
    links.assert_effects(&[]);
}

#[test]
fn a_new_link_repeats_the_last_message_unless_there_is_a_newer_one() {
    let mut links = links_with_members(&[LARGER_ID]);
    links.send(LARGER_ID, "first");
    links.on_accepted(millis(1), LinkId(1), LARGER_ID, Vec::new());
    links.assert_effects(&[
        link_up_effect(LARGER_ID),
        write_effect(LARGER_ID, 1, "first"),
    ]);
    links.on_accepted(millis(2), LinkId(2), LARGER_ID, Vec::new());
    let again = [
        close_effect(1),
        link_down_effect(LARGER_ID),
        link_up_effect(LARGER_ID),
        write_effect(LARGER_ID, 2, "first"),
    ];
    links.assert_effects(&again);
    links.on_accepted(millis(3), LinkId(3), LARGER_ID, Vec::new());
    for expected in [
        close_effect(2),
        link_down_effect(LARGER_ID),
        link_up_effect(LARGER_ID),
    ] {
        assert_eq!(links.next_effect(), Some(expected));
    }
    links.send(LARGER_ID, "second");
    links.assert_effects(&[write_effect(LARGER_ID, 3, "second")]);
}

#[test]
fn a_finished_write_on_a_replaced_link_does_not_free_the_current_link() {
    let mut links = links_with_members(&[LARGER_ID]);
    links.on_accepted(millis(1), LinkId(1), LARGER_ID, Vec::new());
    links.on_accepted(millis(2), LinkId(2), LARGER_ID, Vec::new());
    links.send(LARGER_ID, "first");
    drain_effects(&mut links);
    links.send(LARGER_ID, "second");
    links.on_written(LARGER_ID, LinkId(1));
    links.assert_effects(&[]);
}

#[test]
fn callers_with_this_servers_id_or_a_negative_id_are_refused() {
    let mut links = links_with_members(&[LARGER_ID]);
    let mut refused = |id| links.on_accepted(millis(1), LinkId(1), ServerId(id), Vec::new());
    assert_eq!(refused(5), AcceptDecision::Refuse(LinkRefusal::OwnId));
    assert_eq!(refused(-1), AcceptDecision::Refuse(LinkRefusal::BadId));
    assert_eq!(
        refused(i64::MIN),
        AcceptDecision::Refuse(LinkRefusal::BadId)
    );
}

#[test]
fn observers_without_an_id_get_negative_ids() {
    let mut links = new_links();
    for (link, id) in [(1, -1), (2, -2)] {
        let anonymous = ServerId::ANONYMOUS_OBSERVER;
        let decision = links.on_accepted(millis(1), LinkId(link), anonymous, Vec::new());
        assert_eq!(decision, AcceptDecision::Keep(ServerId(id)));
    }
    links.send(ServerId(-2), "vote");
    let expected = [
        link_up_effect(ServerId(-1)),
        link_up_effect(ServerId(-2)),
        write_effect(ServerId(-2), 2, "vote"),
    ];
    links.assert_effects(&expected);
}

#[test]
fn non_voters_are_limited_and_removed_on_disconnect() {
    let mut links = links_with_non_voters_max(2);
    links.set_members(millis(0), [LARGER_ID]);
    drain_effects(&mut links);
    let call = |links: &mut ElectionLinks<&'static str>, link: u64, id: i64| {
        links.on_accepted(millis(link), LinkId(link), ServerId(id), Vec::new())
    };
    for id in [0, 1] {
        assert_eq!(call(&mut links, 1, id), AcceptDecision::CallBack);
    }
    assert_eq!(
        call(&mut links, 3, 10),
        AcceptDecision::Refuse(LinkRefusal::TooManyNonVoters)
    );
    assert_eq!(
        call(&mut links, 4, 8),
        AcceptDecision::Keep(LARGER_ID),
        "a member is not a non-voter"
    );
    drain_effects(&mut links);
    links.on_dial_failed(millis(5), ServerId(0));
    assert_eq!(call(&mut links, 6, 10), AcceptDecision::Keep(ServerId(10)));
    drain_effects(&mut links);
    links.on_dial_failed(millis(7), ServerId(1));
    links.assert_effects(&[LinkEffect::Unreachable { peer: ServerId(1) }]);
    assert_eq!(
        links.next_deadline(),
        None,
        "a non-voter is not dialled again"
    );
    assert_eq!(call(&mut links, 8, 11), AcceptDecision::Keep(ServerId(11)));
}

/// Observers are non-voters. So an observer can connect although other non-voters use all slots.
#[test]
fn a_non_voter_beyond_the_limit_evicts_the_oldest() {
    let mut links = links_with_non_voters_max(2);
    for (link, id) in [(1, 10), (2, 9), (3, 11)] {
        let decision = links.on_accepted(millis(link), LinkId(link), ServerId(id), Vec::new());
        assert_eq!(decision, AcceptDecision::Keep(ServerId(id)));
    }
    let close = LinkEffect::Close { link: LinkId(1) };
    let [oldest, second, third] = [10, 9, 11].map(ServerId);
    let expected = [
        link_up_effect(oldest),
        link_up_effect(second),
        close,
        link_down_effect(oldest),
        link_up_effect(third),
    ];
    links.assert_effects(&expected);
}

#[test]
fn a_former_member_is_not_dialled() {
    let mut links = links_with_members(&[SMALLER_ID, LARGER_ID]);
    links.on_dialled(millis(1), SMALLER_ID, LinkId(1));
    links.on_dial_failed(millis(1), LARGER_ID);
    drain_effects(&mut links);
    links.set_members(millis(2), [ServerId(9)]);
    drain_effects(&mut links);
    links.on_dial_failed(millis(2), ServerId(9));
    drain_effects(&mut links);
    links.on_closed(millis(500), SMALLER_ID, LinkId(1));
    let effects = drain_effects(&mut links);
    assert_eq!(
        effects,
        [link_down_effect(SMALLER_ID), dial_effect(ServerId(9))]
    );
    assert_eq!(links.next_deadline(), None);
}

#[test]
#[should_panic(expected = "each dial is reported exactly once")]
fn the_result_of_a_dial_that_never_began_panics() {
    new_links().on_dialled(millis(1), LARGER_ID, LinkId(1));
}
