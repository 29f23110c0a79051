//! Local sessions through every member of an ensemble, with our servers only and together with
//! Apache's. Only the member to which a client has connected knows its session. The first ephemeral
//! makes the session global.

use zk_proto::{
    Create, CreateMode, ErrorCode, MultiOp, MultiResult, OpCode, Request, Response, SessionId,
};
use zk_testkit::raw::{exists, sync};
use zk_tests::{Ensemble, EnsembleSettings, RawClient, ServerKind};

use crate::common::{SESSION_TIMEOUT, WAIT_MAX, connect, wait_for_value};
use ServerKind::Ours;

fn create_op(path: &str, mode: CreateMode) -> Create {
    Create {
        op: OpCode::CREATE,
        ..zk_tests::create_op(path, Some(b""), mode)
    }
}

pub(crate) fn create_request(path: &str, mode: CreateMode) -> Request {
    Request::Create(create_op(path, mode))
}

pub(crate) fn start_ensemble(kinds: &[ServerKind], upgrades: &str) -> Ensemble {
    let settings = EnsembleSettings::new(kinds)
        .with_observer(Ours)
        .set("localSessionsEnabled", "true")
        .set("localSessionsUpgradingEnabled", upgrades);
    let mut ensemble = Ensemble::start(&settings);
    ensemble.wait_until_all_serve(WAIT_MAX);
    ensemble
}

fn open_session(ensemble: &Ensemble, sid: u8) -> RawClient {
    let client = connect(ensemble.address(sid));
    assert_ne!(client.session().session_id, SessionId(0));
    client
}

fn resume_session_at(ensemble: &Ensemble, sid: u8, client: &RawClient) -> SessionId {
    let session = client.session();
    let address = ensemble.address(sid);
    let (id, password) = (session.session_id, &session.password);
    let resumed = RawClient::resume(address, SESSION_TIMEOUT, id, password).unwrap();
    resumed.session().session_id
}

/// The numbers of global and local sessions, as the member counts them.
fn session_counts(ensemble: &Ensemble, sid: u8) -> (i64, i64) {
    let figures = ensemble.mntr_stats(sid);
    let number = |key| figures.number(key);
    (number("global_sessions"), number("local_sessions"))
}

/// Waits for these numbers. A member may notice the end of a session a little later than the
/// client.
fn wait_for_session_counts(ensemble: &Ensemble, sid: u8, expected: (i64, i64)) {
    let counts = || session_counts(ensemble, sid);
    wait_for_value(&format!("member {sid}"), &expected, counts);
}

/// Checks that a client cannot resume a local session at another member.
fn assert_expired_at_other_member(ensemble: &Ensemble, sid: u8) {
    let mut client = open_session(ensemble, sid);
    for other in ensemble.other_sids(sid) {
        let resumed = resume_session_at(ensemble, other, &client);
        assert_eq!(resumed, SessionId(0), "of {sid} at {other}");
    }
    client.call_ok(Request::CloseSession).unwrap();
    wait_for_session_counts(ensemble, sid, (0, 0));
}

/// Tests sessions through every member. Each begins as a local session, writes, becomes global,
/// moves and ends.
pub(crate) fn check_upgrade_at_each_member(ensemble: &Ensemble) {
    for sid in ensemble.sids() {
        assert_expired_at_other_member(ensemble, sid);
        let mut client = open_session(ensemble, sid);
        assert_eq!(session_counts(ensemble, sid), (0, 1), "member {sid}");
        let (kept, owned) = (format!("/kept-{sid}"), format!("/owned-{sid}"));
        client
            .call_ok(create_request(&kept, CreateMode::Persistent))
            .unwrap();
        assert_eq!(session_counts(ensemble, sid), (0, 1), "member {sid}");

        let multi = Request::Multi(vec![
            MultiOp::Delete {
                path: kept,
                version: -1,
            },
            MultiOp::Create(create_op(&owned, CreateMode::Ephemeral)),
        ]);
        client.call_ok(multi).unwrap();
        for any in ensemble.sids() {
            wait_for_session_counts(ensemble, any, (1, 0));
        }
        let Response::Stat(stat) = client.call_ok(exists(&owned, false)).unwrap() else {
            panic!("no Stat");
        };
        let id = client.session().session_id;
        assert_eq!(stat.ephemeral_owner, id.0);

        let other = ensemble.other_sids(sid)[0];
        let mut moved = ensemble.move_session(&client, other);
        assert!(moved.call_ok(exists(&owned, false)).is_ok());
        moved.call_ok(Request::CloseSession).unwrap();
        for any in ensemble.sids() {
            wait_for_session_counts(ensemble, any, (0, 0));
        }
        let mut after = open_session(ensemble, sid);
        after.call_ok(sync("/")).unwrap();
        let gone = after.call(exists(&owned, false)).unwrap();
        assert_eq!(gone.header.err, ErrorCode::NO_NODE);
        after.call_ok(Request::CloseSession).unwrap();
        wait_for_session_counts(ensemble, sid, (0, 0));
    }
}

/// Checks that each of our members refuses ephemerals of local sessions.
pub(crate) fn check_ephemerals_refused(ensemble: &Ensemble) {
    let ours = |sid: &u8| ensemble.server_kind(*sid) == Ours;
    for sid in ensemble.sids().into_iter().filter(ours) {
        let mut client = open_session(ensemble, sid);
        let refused = client
            .call(create_request("/e", CreateMode::Ephemeral))
            .unwrap();
        let code = ErrorCode::EPHEMERAL_ON_LOCAL_SESSION;
        assert_eq!(refused.header.err, code, "member {sid}");
        let ephemeral = MultiOp::Create(create_op("/e", CreateMode::Ephemeral));
        let results = client.call_ok(Request::Multi(vec![ephemeral])).unwrap();
        let expected = Response::Multi(vec![MultiResult::Error(code)]);
        assert_eq!(results, expected, "member {sid}");
        let path = format!("/refused-{sid}");
        client
            .call_ok(create_request(&path, CreateMode::Persistent))
            .unwrap();
        client
            .call_ok(Request::Delete { path, version: -1 })
            .unwrap();
        client.call_ok(Request::CloseSession).unwrap();
        wait_for_session_counts(ensemble, sid, (0, 0));
    }
}

#[test]
fn local_sessions_become_global_with_their_first_ephemeral() {
    check_upgrade_at_each_member(&start_ensemble(&[Ours; 3], "true"));
}

#[test]
fn local_sessions_without_upgrades_own_no_ephemerals() {
    check_ephemerals_refused(&start_ensemble(&[Ours; 3], "false"));
}
