//! A leader is suspended while its clients stay connected. Meanwhile the other members elect
//! another leader and continue. Everything that these clients receive afterwards must be correct.

use std::time::Duration;

use zk_proto::{ConnectRequest, Record as _, Request, Response};
use zk_testkit::raw::get_data;
use zk_tests::{
    Ensemble, EnsembleSettings, LoadSettings, RawClient, ServerKind, ServerMessage, WriteLedger,
    WriteLoad, check_members, prepare_load, wait_until,
};

use crate::common::{SESSION_TIMEOUT, WAIT_MAX, connect};

/// The number of writes that show that an ensemble works.
const LIVENESS_CHECK_WRITES: u64 = 40;
/// The number of writers that stay with the leader. As many write through the other members.
const LEADER_WRITER_COUNT: usize = 3;

/// Suspends the leader until the others have continued, and until `is_enough` is true for the next
/// leader. Returns the ledgers of the writers that stayed, after all checks.
fn pause_leader(
    session_timeout: Duration,
    is_enough: fn(&Ensemble, u8) -> bool,
) -> Vec<WriteLedger> {
    let mut ensemble = Ensemble::start(&EnsembleSettings::new(&[ServerKind::Ours; 3]));
    let settings = LoadSettings::default();
    let leader = ensemble.wait_until_all_serve(WAIT_MAX);
    let others = ensemble.other_sids(leader);
    let mut ledgers = prepare_load(ensemble.address(leader), &settings).unwrap();
    let staying = LoadSettings {
        session_timeout,
        answer_timeout: WAIT_MAX,
        ..LoadSettings::default()
    };
    let staying = WriteLoad::start(
        &[ensemble.address(leader)],
        &staying,
        ledgers.split_off(LEADER_WRITER_COUNT),
    );
    let addresses: Vec<_> = others.iter().map(|sid| ensemble.address(*sid)).collect();
    let moving = WriteLoad::start(&addresses, &settings, ledgers);
    wait_until("every writer has a session", WAIT_MAX, || {
        session_count(&ensemble, leader) >= 2 * LEADER_WRITER_COUNT
    });
    staying.wait_for_writes(LIVENESS_CHECK_WRITES, WAIT_MAX);
    ensemble.pause(leader);
    let next = ensemble.wait_until_serving(&others, WAIT_MAX);
    moving.wait_for_writes(LIVENESS_CHECK_WRITES, WAIT_MAX);
    while !is_enough(&ensemble, next) {
        moving.wait_for_writes(LIVENESS_CHECK_WRITES, WAIT_MAX);
    }
    ensemble.resume(leader);
    staying.wait_for_writes(LIVENESS_CHECK_WRITES, WAIT_MAX);
    let (moved, stayed) = (moving.stop(), staying.stop());
    ensemble.wait_until_all_serve(WAIT_MAX);
    check_members(&ensemble, &moved);
    check_members(&ensemble, &stayed);
    stayed
}

fn session_count(ensemble: &Ensemble, sid: u8) -> usize {
    let sessions = ensemble.mntr_stats(sid).number("global_sessions");
    sessions.try_into().unwrap()
}

#[test]
fn a_session_survives_a_leader_that_is_suspended_for_less_than_its_timeout() {
    let stayed = pause_leader(SESSION_TIMEOUT, |_, _| true);
    assert!(stayed.iter().all(|ledger| ledger.expired_sessions == 0));
}

#[test]
fn a_session_that_the_next_leader_has_ended_is_over() {
    let has_ended_theirs =
        |ensemble: &Ensemble, leader| session_count(ensemble, leader) == LEADER_WRITER_COUNT;
    let stayed = pause_leader(Duration::from_secs(4), has_ended_theirs);
    assert!(stayed.iter().all(|ledger| ledger.expired_sessions == 1));
}

/// The client's request already waits at the old leader when that continues. The old leader is cut
/// off, and does not know the new one.
#[test]
fn a_client_that_returns_to_a_suspended_leader_sees_no_older_state() {
    let mut ensemble =
        Ensemble::start(&EnsembleSettings::new(&[ServerKind::Ours; 3]).with_faulty_links());
    let leader = ensemble.wait_until_all_serve(WAIT_MAX);
    let others = ensemble.other_sids(leader);
    let client = connect(ensemble.address(leader));
    ensemble.pause(leader);
    ensemble.links().partition(&[leader], &others);
    let next = ensemble.wait_until_serving(&others, WAIT_MAX);
    let next = ensemble.address(next);
    let mut client =
        RawClient::open_or_resume(Some(&client), next, SESSION_TIMEOUT, WAIT_MAX).unwrap();
    let written = Request::SetData {
        path: String::from("/"),
        data: None,
        version: -1,
    };
    let seen = client.call(written).unwrap().header.zxid;
    let session = client.session();
    let request = ConnectRequest {
        last_zxid_seen: seen,
        ..ConnectRequest::new(SESSION_TIMEOUT).with_session(session.session_id, &session.password)
    };
    let mut back = RawClient::open(ensemble.address(leader), WAIT_MAX).unwrap();
    back.send_frame(&request.to_bytes()).unwrap();
    back.send_from_xid(1, &[get_data("/")]).unwrap();
    ensemble.resume(leader);
    loop {
        match back.receive_message().unwrap() {
            ServerMessage::Session(_) => {}
            ServerMessage::Closed => break,
            ServerMessage::Reply(_, _, Some(Response::Data(_, stat)), _) => {
                assert_eq!(stat.mzxid, seen);
                break;
            }
            other => panic!("{other:?}"),
        }
    }
}
