//! The best eligible candidate gets a free leadership.

use std::time::Duration;

use futures::FutureExt;
use zk_client::{Acl, Id, Perms};
use zk_recipes::{LeaderLatch, LeaderView};
use zk_testkit::OpCode;

use super::{ELECTION, WaitingLatch, lead, queue_as_curator, wait_for_participants, wait_for_rank};
use crate::common::{
    ProxiedClient, or_timeout, run_until_blocked, start_direct_and_proxied, start_with_client,
};

#[tokio::test]
async fn a_better_rank_removes_no_leader_and_wins_when_it_leaves() {
    let (_server, zk) = start_with_client().await;
    let first = WaitingLatch::start(&zk, "a", Some(1)).await;
    let leading = first.latch.clone();
    let leader = first.win().await;
    let worse = WaitingLatch::start(&zk, "b", Some(5)).await;
    let best = WaitingLatch::start(&zk, "c", Some(2)).await;
    best.latch.set_rank(Some(u64::MAX));
    wait_for_rank(&best.latch, "c", Some(u64::MAX)).await;
    leading.set_rank(None);
    wait_for_rank(&leading, "a", None).await;
    assert!(leader.is_held());

    let mut leaders = LeaderView::new(&zk, ELECTION).leaders();
    assert_eq!(leaders.next().await.unwrap().unwrap().unwrap().id, "a");
    let old_token = leader.token();
    leader.release().await.unwrap();
    let leader = best.win().await;
    assert!(old_token < leader.token());
    let shown = loop {
        if let Some(shown) = or_timeout(leaders.next()).await.unwrap().unwrap() {
            break shown;
        }
    };
    assert_eq!((&*shown.id, shown.token), (&b"c"[..], leader.token()));
    drop(leader);
    assert!(worse.win().await.is_held());
}

#[tokio::test]
async fn an_ineligible_candidate_leaves_and_returns_with_a_rank() {
    let (_server, zk) = start_with_client().await;
    let leader = lead(&zk, "a").await;
    let candidate = WaitingLatch::start(&zk, "b", None).await;
    candidate.latch.set_rank(None);
    wait_for_participants(&candidate.latch, |all| all.len() == 1).await;
    leader.release().await.unwrap();
    assert!(candidate.latch.try_campaign().await.unwrap().is_none());
    assert_eq!(LeaderView::new(&zk, ELECTION).get().await, Ok(None));

    candidate.latch.set_rank(Some(0));
    assert!(candidate.win().await.is_held());
}

#[tokio::test]
async fn an_ineligible_candidate_ends_with_its_client() {
    let (_server, zk) = start_with_client().await;
    let latch = LeaderLatch::new(&zk, ELECTION, "a");
    latch.set_rank(None);
    let (won, _) = tokio::join!(or_timeout(latch.campaign()), zk.close(Duration::MAX));
    assert!(won.unwrap_err().is_closed());
}

#[tokio::test]
async fn no_view_shows_a_first_candidate_that_has_not_decided() {
    let (server, zk, slow) = start_direct_and_proxied().await;
    let leader = lead(&zk, "a").await;
    let _worse = WaitingLatch::start(&slow.zk, "b", Some(1)).await;
    let best = WaitingLatch::start(&zk, "c", Some(2)).await;
    let _isolated = slow.isolate();
    leader.release().await.unwrap();

    assert_eq!(LeaderView::new(&zk, ELECTION).get().await, Ok(None));
    let participants = best.latch.participants().await.unwrap();
    assert!(participants.len() == 2 && participants.iter().all(|client| !client.is_holder));
    server.expire_session(slow.zk.session().id()).await.unwrap();
    assert!(best.win().await.is_held());
}

#[tokio::test]
async fn the_second_best_wins_if_the_best_has_died() {
    let (server, zk, dead) = start_direct_and_proxied().await;
    let leader = lead(&zk, "a").await;
    let _worst = WaitingLatch::start(&zk, "b", Some(1)).await;
    let second = WaitingLatch::start(&zk, "c", Some(2)).await;
    let _best = WaitingLatch::start(&dead.zk, "d", Some(3)).await;
    let _isolated = dead.isolate();
    leader.release().await.unwrap();
    wait_for_participants(&second.latch, |all| all.first().unwrap().id == "d").await;

    server.expire_session(dead.zk.session().id()).await.unwrap();
    assert!(second.win().await.is_held());
}

#[tokio::test]
async fn a_worse_candidate_waits_for_one_that_was_passed_over() {
    let (_server, zk, slow) = start_direct_and_proxied().await;
    let leader = lead(&zk, "a").await;
    let mut worst = WaitingLatch::start(&zk, "b", Some(1)).await;
    let second = WaitingLatch::start(&slow.zk, "c", Some(2)).await;
    let best = WaitingLatch::start(&zk, "d", Some(3)).await;
    let isolated = slow.isolate();
    drop(leader);
    best.win().await.release().await.unwrap();
    assert!(run_until_blocked(&zk, &mut worst.campaign).await.is_none());

    drop(isolated);
    assert!(second.win().await.is_held());
}

#[tokio::test]
async fn a_candidate_of_curator_leads_in_its_turn() {
    let (_server, zk) = start_with_client().await;
    let leader = lead(&zk, "a").await;
    let _worse = WaitingLatch::start(&zk, "b", Some(1)).await;
    let curator = queue_as_curator(&zk, "c").await;
    let best = WaitingLatch::start(&zk, "d", Some(2)).await;
    drop(leader);
    wait_for_participants(&best.latch, |all| {
        all.len() == 3
            && all
                .first()
                .is_some_and(|client| client.id == "c" && client.is_holder)
    })
    .await;
    for name in zk.children(ELECTION).await.unwrap().names {
        assert!(
            name.starts_with("_c_") && name.contains("-latch-0"),
            "{name}"
        );
    }

    zk.delete(curator).await.unwrap();
    assert!(best.win().await.is_held());
}

#[tokio::test]
async fn an_election_comes_to_rest_while_each_rank_keeps_growing() {
    let (_server, zk) = start_with_client().await;
    let leader = lead(&zk, "leader").await;
    let mut candidates = Vec::new();
    for id in 0..6 {
        candidates.push(WaitingLatch::start(&zk, &id.to_string(), Some(0)).await);
    }
    drop(leader);
    // The last candidate in the queue always has the best rank.
    or_timeout(async {
        let mut rank = 0;
        while !candidates
            .iter()
            .any(|candidate| candidate.campaign.is_finished())
        {
            let latch = &candidates.first().unwrap().latch;
            for participant in latch.participants().await.unwrap() {
                let index: usize = str::from_utf8(&participant.id)
                    .unwrap()
                    .parse()
                    .unwrap_or(0);
                rank += 1;
                candidates.get(index).unwrap().latch.set_rank(Some(rank));
            }
        }
    })
    .await;
}

#[tokio::test]
async fn an_election_without_ranks_sends_what_a_lock_sends() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    zk.ensure(ELECTION).await.unwrap();
    lead(&client.zk, "a").await.release().await.unwrap();
    let view = LeaderView::new(&client.zk, ELECTION);
    assert_eq!(view.get().await, Ok(None));

    for op in [OpCode::SET_DATA, OpCode::MULTI, OpCode::GET_DATA] {
        assert_eq!(client.count_requests(op), 0, "{op:?}");
    }
    assert_eq!(client.count_requests(OpCode::CREATE2), 1);
    let mut names = zk.children("/").await.unwrap().names;
    names.sort();
    assert_eq!(names, ["election", "zookeeper"]);
}

#[tokio::test]
async fn the_ranks_of_a_protected_election_are_protected() {
    for has_extensions in [true, false] {
        let (server, stranger) = start_with_client().await;
        let client = match has_extensions {
            true => ProxiedClient::connect(&server).await,
            false => ProxiedClient::connect_without_extensions(&server).await,
        };
        let zk = &client.zk;
        zk.add_auth("digest", "app:secret").await.unwrap();
        let own = Acl::new(Perms::ALL.difference(Perms::WRITE), Id::new("auth", ""));
        zk.create(ELECTION, "").acl([own]).await.unwrap();
        let leader = lead(zk, "a").await;
        let _worse = WaitingLatch::start(zk, "b", Some(1)).await;
        let best = WaitingLatch::start(zk, "c", Some(2)).await;

        assert!(stranger.children("/.zk-election-election").await.is_err());
        drop(leader);
        assert!(best.win().await.is_held());
    }
}

#[tokio::test]
async fn a_candidate_keeps_its_rank_in_its_next_session() {
    let (server, zk, client) = start_direct_and_proxied().await;
    let leader = lead(&zk, "a").await;
    let mut worse = WaitingLatch::start(&zk, "b", Some(1)).await;
    let best = WaitingLatch::start(&client.zk, "c", Some(2)).await;
    client.expire_session(&server).await;
    wait_for_rank(&worse.latch, "c", Some(2)).await;
    drop(leader);
    let _leader = best.win().await;
    assert!((&mut worse.campaign).now_or_never().is_none());
}
