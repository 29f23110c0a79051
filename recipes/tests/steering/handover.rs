//! An operator moves the leadership, or the call changes nothing.

use std::future::pending;
use std::time::Duration;

use zk_client::Outcome;
use zk_recipes::election::{ElectionOptions, HandoverError};
use zk_recipes::{LeaderLatch, LeaderSelector, LeaderView, Mutex};
use zk_testkit::OpCode;

use super::{
    ELECTION, HandlerLog, WaitingLatch, hand_over, lead, queue_as_curator, unwrap_refusal,
    wait_for_rank,
};
use crate::common::{
    HANG_TIMEOUT, or_timeout, run_until_blocked, start_direct_and_proxied, start_with_client,
};

/// Long enough for the reads of a handover. The leaders of these tests never answer.
const SHORT_TIMEOUT: Duration = Duration::from_secs(2);

#[tokio::test]
async fn the_named_candidate_begins_after_the_handler_of_the_leader_has_ended() {
    for ranks in [[None; 3], [Some(3), Some(2), Some(1)]] {
        let (_server, zk) = start_with_client().await;
        let mut log = HandlerLog::new();
        let mut candidates = Vec::new();
        for (id, rank) in ["a", "b", "c"].into_iter().zip(ranks) {
            candidates.push(log.run_latch(&zk, id, rank).await);
        }
        log.expect_start("a").await;

        let leader = hand_over(&zk, ELECTION, Some("c")).await.unwrap();
        assert_eq!(leader.id, "c");
        log.expect_handover("a", "c").await;
        assert_eq!(hand_over(&zk, ELECTION, Some("c")).await, Ok(leader));
        for (id, rank) in ["a", "b"].into_iter().zip(ranks) {
            wait_for_rank(&candidates.first().unwrap().latch, id, rank).await;
        }
    }
}

#[tokio::test]
async fn the_best_leader_does_not_follow_itself() {
    let (_server, zk) = start_with_client().await;
    let mut log = HandlerLog::new();
    let _leader = log.run_latch(&zk, "a", Some(9)).await;
    log.expect_start("a").await;
    let _worse = log.run_latch(&zk, "b", Some(1)).await;
    let _better = log.run_latch(&zk, "c", Some(2)).await;
    assert_eq!(hand_over(&zk, ELECTION, None).await.unwrap().id, "c");
    log.expect_handover("a", "c").await;
}

#[tokio::test]
async fn revoke_makes_a_selector_step_down_and_keeps_its_id() {
    let (_server, zk) = start_with_client().await;
    let mut log = HandlerLog::new();
    let options = ElectionOptions::default().shutdown_grace(HANG_TIMEOUT);
    let selector = LeaderSelector::with_options(&zk, ELECTION, "a", options);
    let handler = log.handler("a");
    tokio::spawn(async move { selector.run(pending::<()>(), handler).await });
    log.expect_start("a").await;
    let lock = Mutex::new(&zk, ELECTION);
    assert_eq!(
        lock.revoke().await,
        Err(HandoverError::NoOtherCandidate.into())
    );
    assert_eq!(lock.participants().await.unwrap().remove(0).id, "a");

    let _next = log.run_latch(&zk, "b", None).await;
    lock.revoke().await.unwrap();
    log.expect_handover("a", "b").await;
}

#[tokio::test]
async fn a_handover_that_cannot_succeed_writes_nothing() {
    let (_server, zk, operator) = start_direct_and_proxied().await;
    let refuse = async |to| unwrap_refusal(hand_over(&operator.zk, ELECTION, to).await);
    assert_eq!(refuse(None).await, HandoverError::NoLeader);
    let leader = lead(&zk, "a").await;
    assert_eq!(refuse(None).await, HandoverError::NoOtherCandidate);
    assert_eq!(
        refuse(Some("b")).await.to_string(),
        "no eligible candidate has the id b"
    );

    queue_as_curator(&zk, "b").await;
    let _last = WaitingLatch::start(&zk, "c", Some(1)).await;
    let blocked = refuse(Some("c")).await;
    assert!(matches!(blocked, HandoverError::CannotYield { id, .. } if id == "b"));
    leader.release().await.unwrap();
    let old_leader = refuse(Some("c")).await;
    assert!(matches!(old_leader, HandoverError::CannotStepDown { id, .. } if id == "b"));
    assert!(Mutex::new(&operator.zk, ELECTION).revoke().await.is_err());
    for op in [OpCode::CREATE2, OpCode::MULTI, OpCode::SET_DATA] {
        assert_eq!(operator.count_requests(op), 0);
    }
}

#[tokio::test]
async fn a_candidate_of_curator_can_be_the_successor() {
    let (_server, zk) = start_with_client().await;
    let mut log = HandlerLog::new();
    let _leader = log.run_latch(&zk, "a", None).await;
    let _passed = log.run_latch(&zk, "b", None).await;
    log.expect_start("a").await;
    let curator = queue_as_curator(&zk, "c").await;
    let leader = hand_over(&zk, ELECTION, Some("c")).await.unwrap();
    assert_eq!(leader.path, curator);
}

#[tokio::test]
async fn a_request_that_has_timed_out_has_no_later_effect() {
    for is_isolated in [false, true] {
        let (_server, zk, client) = start_direct_and_proxied().await;
        let leader = lead(&client.zk, "a").await;
        let _passed = WaitingLatch::start(&zk, "b", None).await;
        let named = WaitingLatch::start(&zk, "c", Some(1)).await;
        let before = named.latch.participants().await.unwrap();
        let view = LeaderView::new(&zk, ELECTION);
        let isolated = is_isolated.then(|| client.isolate());
        let listen = async {
            // A leader that is connected does not listen.
            match is_isolated {
                true => leader.stopping().await,
                false => pending().await,
            }
        };
        let error = tokio::select! {
            result = view.hand_over(Some("c"), SHORT_TIMEOUT) => result.unwrap_err(),
            () = listen => panic!("an isolated leader has accepted"),
        };
        assert_eq!(
            error.to_string(),
            "the leader a has not accepted the request in time"
        );
        assert_eq!(error.outcome(), Outcome::NotApplied);

        drop(isolated);
        assert!(
            run_until_blocked(&client.zk, leader.stopping())
                .await
                .is_none()
        );
        assert_eq!(named.latch.participants().await.unwrap(), before);
    }
}

#[tokio::test]
async fn the_request_of_a_killed_operator_ends_with_its_timeout() {
    let (_server, zk, operator) = start_direct_and_proxied().await;
    let leader = lead(&zk, "a").await;
    let _next = WaitingLatch::start(&zk, "b", None).await;
    let (_, woken) = zk.exists(leader.path()).watched().await.unwrap();
    let view = LeaderView::new(&operator.zk, ELECTION);
    let mut request = Box::pin(view.hand_over(None, SHORT_TIMEOUT));
    tokio::select! {
        result = &mut request => panic!("{result:?}"),
        event = or_timeout(woken) => event.unwrap(),
    };
    // The ensemble's clock decides, so this needs real time.
    tokio::time::sleep(SHORT_TIMEOUT + Duration::from_millis(10)).await;

    let directory = "/.zk-election-election";
    let refused = async {
        let list = async || zk.children(directory).optional().await.unwrap();
        while list().await.is_some_and(|list| !list.names.is_empty()) {}
    };
    tokio::select! {
        () = leader.stopping() => panic!("the leader has accepted"),
        () = or_timeout(refused) => {}
    }
}

#[tokio::test]
async fn a_leader_that_accepts_and_stays_gives_an_unknown_outcome() {
    let (_server, zk) = start_with_client().await;
    let leader = lead(&zk, "a").await;
    let _passed = WaitingLatch::start(&zk, "b", None).await;
    let named = WaitingLatch::start(&zk, "c", None).await;
    let view = LeaderView::new(&zk, ELECTION);
    let request = view.hand_over(Some("c"), SHORT_TIMEOUT);
    let (result, ()) = tokio::join!(request, or_timeout(leader.revoked()));
    assert_eq!(result.clone().unwrap_err().outcome(), Outcome::Unknown);
    assert!(matches!(
        unwrap_refusal(result),
        HandoverError::Unfinished { .. }
    ));
    drop(leader);
    assert!(named.win().await.is_held());
}

#[tokio::test]
async fn a_handover_survives_each_lost_reply() {
    let faults = [OpCode::CREATE2, OpCode::MULTI, OpCode::DELETE].map(|op| (false, op));
    for (hits_leader, op) in faults.into_iter().chain([(true, OpCode::MULTI)]) {
        let (_server, zk, client) = start_direct_and_proxied().await;
        let (leading, operator) = match hits_leader {
            true => (&client.zk, &zk),
            false => (&zk, &client.zk),
        };
        let mut log = HandlerLog::new();
        let _leader = log.run_latch(leading, "a", None).await;
        let _passed = log.run_latch(&zk, "b", None).await;
        let _named = log.run_latch(&zk, "c", None).await;
        log.expect_start("a").await;

        let lost_reply = client.proxy.drop_reply(op);
        let leader = hand_over(operator, ELECTION, Some("c")).await;
        assert_eq!(leader.unwrap().id, "c", "{op:?}");
        or_timeout(lost_reply.wait_until_triggered()).await;
        log.expect_handover("a", "c").await;
    }
}

#[tokio::test]
async fn of_two_znodes_with_one_id_the_newer_one_follows() {
    let (_server, zk, dead) = start_direct_and_proxied().await;
    let mut log = HandlerLog::new();
    let _leader = log.run_latch(&zk, "a", None).await;
    log.expect_start("a").await;
    let _old = WaitingLatch::start(&dead.zk, "b", None).await;
    let _isolated = dead.isolate();
    let new = WaitingLatch::start(&zk, "b", Some(1)).await;
    let leader = hand_over(&zk, ELECTION, Some("b")).await.unwrap();
    assert_eq!(leader.token, new.win().await.token());
}

#[tokio::test]
async fn a_proclaimed_value_stops_no_leader() {
    let (_server, zk) = start_with_client().await;
    let latch = LeaderLatch::new(&zk, ELECTION, "a");
    let leader = latch.campaign().await.unwrap();
    let _next = WaitingLatch::start(&zk, "b", None).await;
    leader.proclaim("10.0.0.1:80").await.unwrap();
    assert!(run_until_blocked(&zk, leader.stopping()).await.is_none());
}
