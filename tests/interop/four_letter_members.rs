//! Four-letter words, sent to the members of an ensemble. The answers contain the figures of each
//! member's role. The same is true for Apache's servers.

use zk_proto::CreateMode;
use zk_tests::{Ensemble, EnsembleSettings, RawClient, ServerKind, ServerMode, create};

use crate::common::{WAIT_MAX, connect, wait_for_value};

const WRITE_COUNT: i64 = 20;

/// The least number of measured latencies of the writes. Apache's server leaves out negative
/// latencies, which occur when the wall clock jumps.
const LATENCY_SAMPLES_MIN: i64 = WRITE_COUNT / 2;

/// The least values of these figures after the writes.
const LEADER_METRICS_MIN: [(&str, i64); 7] = [
    ("proposal_count", WRITE_COUNT),
    ("commit_count", WRITE_COUNT),
    ("cnt_propagation_latency", LATENCY_SAMPLES_MIN),
    ("cnt_quorum_ack_latency", LATENCY_SAMPLES_MIN),
    ("cnt_proposal_ack_creation_latency", LATENCY_SAMPLES_MIN),
    ("cnt_leader_unavailable_time", 1),
    ("revalidate_count", 1),
];
const FOLLOWER_METRICS_MIN: [(&str, i64); 8] = [
    ("learner_proposal_received_count", WRITE_COUNT),
    ("learner_commit_received_count", WRITE_COUNT),
    ("cnt_propagation_latency", LATENCY_SAMPLES_MIN),
    ("cnt_proposal_latency", LATENCY_SAMPLES_MIN),
    ("cnt_proposal_ack_creation_latency", LATENCY_SAMPLES_MIN),
    ("cnt_commit_propagation_latency", LATENCY_SAMPLES_MIN),
    ("cnt_follower_sync_time", 1),
    ("cnt_unavailable_time", 1),
];
const OBSERVER_METRICS_MIN: [(&str, i64); 5] = [
    ("learner_commit_received_count", WRITE_COUNT),
    ("cnt_propagation_latency", LATENCY_SAMPLES_MIN),
    ("cnt_commit_propagation_latency", LATENCY_SAMPLES_MIN),
    ("cnt_observer_sync_time", 1),
    ("cnt_unavailable_time", 1),
];

/// An ensemble with an observer, and a client that has written through a follower.
struct EnsembleUnderTest {
    ensemble: Ensemble,
    client: RawClient,
    leader: u8,
    follower: u8,
}

const OBSERVER_SID: u8 = 4;

impl EnsembleUnderTest {
    fn start(kind: ServerKind, local_sessions: &str) -> Self {
        let settings = EnsembleSettings::new(&[kind; 3]).with_observer(kind);
        let settings = settings
            .set("localSessionsEnabled", local_sessions)
            .set("localSessionsUpgradingEnabled", local_sessions);
        let mut ensemble = Ensemble::start(&settings);
        let leader = ensemble.wait_until_all_serve(WAIT_MAX);
        let is_follower = |sid: &u8| ensemble.status(*sid).unwrap().mode == ServerMode::Follower;
        let follower = ensemble.sids().into_iter().find(is_follower).unwrap();
        let mut client = connect(ensemble.address(follower));
        for _ in 0..WRITE_COUNT {
            client
                .call_ok(create("/some-", None, CreateMode::PersistentSequential))
                .unwrap();
        }
        Self {
            ensemble,
            client,
            leader,
            follower,
        }
    }

    fn send_word(&self, sid: u8, word: &str) -> String {
        self.ensemble.process(sid).send_word(word).unwrap()
    }

    fn assert_metrics_at_least(&self, sid: u8, figures: &[(&str, i64)]) {
        for &(name, least) in figures {
            let capped = || self.ensemble.mntr_stats(sid).number(name).min(least);
            wait_for_value(&format!("{name} of member {sid}"), &least, capped);
        }
    }
}

#[test]
fn mntr_contains_the_figures_of_each_role() {
    for kind in [ServerKind::Ours, ServerKind::Apache] {
        let mut subject = EnsembleUnderTest::start(kind, "false");
        subject.client = subject.ensemble.move_session(&subject.client, OBSERVER_SID);
        subject
            .client
            .call_ok(create("/more-", None, CreateMode::PersistentSequential))
            .unwrap();
        subject.assert_metrics_at_least(subject.leader, &LEADER_METRICS_MIN);
        subject.assert_metrics_at_least(subject.follower, &FOLLOWER_METRICS_MIN);
        subject.assert_metrics_at_least(OBSERVER_SID, &OBSERVER_METRICS_MIN);
        let figures = subject.ensemble.mntr_stats(subject.leader);
        let synchronized = figures.number("snap_count") + figures.number("diff_count");
        assert!(synchronized >= 3, "{kind:?}: {synchronized}");
    }
}

/// The part of `dump` about sessions, without numbers. Lines about expiry times are left out,
/// because Apache's server also prints times at which no session expires.
fn session_dump_lines(dump: &str, session: &str) -> String {
    let (sessions, _) = dump.split_once("ephemeral nodes dump:").unwrap();
    let is_digit = |character: char| character.is_ascii_digit();
    let sessions = sessions.replace(session, "session");
    let lines = sessions
        .lines()
        .filter(|line| !line.contains(" expire at "));
    lines
        .map(|line| format!("{}\n", line.replace(is_digit, "")))
        .collect()
}

#[test]
fn dump_lists_the_sessions_at_every_member() {
    let ends = "Session Sets ()/():\n\tsession\n";
    let none = "Session Sets ()/():\n";
    let known = "Global Sessions():\nsession\tms\n";
    for kind in [ServerKind::Ours, ServerKind::Apache] {
        for (local_sessions, of_leader, of_follower) in [
            ("false", ends.to_owned(), known.to_owned()),
            (
                "true",
                format!("Local {none}Global {none}"),
                format!("Local {ends}Global Sessions():\n"),
            ),
        ] {
            let subject = EnsembleUnderTest::start(kind, local_sessions);
            let session = subject.client.session().session_id.to_string();
            for (sid, expected) in [(subject.leader, of_leader), (subject.follower, of_follower)] {
                let expected = format!("SessionTracker dump:\n{expected}");
                let ask = || session_dump_lines(&subject.send_word(sid, "dump"), &session);
                // Apache's server may leave out a session that it updates while it lists the
                // sessions.
                wait_for_value(&format!("{kind:?}, member {sid}"), &expected, ask);
            }
        }
    }
}
