//! Random ranks, releases and handovers give the leader that a plain model names.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use zk_client::Client;
use zk_recipes::LeaderLatch;
use zk_recipes::election::{HandoverError, LeaderGuard};

use super::{
    ELECTION, WaitingLatch, hand_over, has_rank, lead, unwrap_refusal, wait_for_participants,
};
use crate::common::start_with_client;

const CANDIDATES: usize = 6;

/// The candidates that wait, and the ranks that they should have.
struct ElectionModel {
    zk: Client,
    waiting: BTreeMap<String, WaitingLatch>,
    /// `None` for a candidate without a rank. Ineligible candidates are missing.
    ranks: BTreeMap<String, Option<u64>>,
}

impl ElectionModel {
    async fn join(&mut self, id: String, rank: Option<u64>) {
        let candidate = WaitingLatch::start(&self.zk, &id, rank).await;
        self.ranks.insert(id.clone(), rank);
        self.waiting.insert(id, candidate);
    }

    fn set_rank(&mut self, id: &str, rank: Option<u64>) {
        let Some(candidate) = self.waiting.get(id) else {
            return;
        };
        candidate.latch.set_rank(rank);
        match rank {
            Some(_) => self.ranks.insert(id.to_owned(), rank),
            None => self.ranks.remove(id),
        };
    }

    /// Returns the ids in the order of the queue, when all changes are published.
    async fn read_queue(&self) -> Vec<String> {
        let observer = LeaderLatch::new(&self.zk, ELECTION, "");
        wait_for_participants(&observer, |all| {
            let mut ranks = self.ranks.iter();
            all.len() == self.ranks.len() + 1 && ranks.all(|(id, rank)| has_rank(all, id, *rank))
        })
        .await;
        let waiting = observer.participants().await.unwrap().into_iter().skip(1);
        Vec::from_iter(waiting.map(|client| String::from_utf8(client.id.into()).unwrap()))
    }

    /// The first candidate that has no rank, or whose rank nobody exceeds.
    fn expected_successor(&self, queue: &[String]) -> Option<String> {
        let leads = |id: &&String| {
            let rank = *self.ranks.get(*id).unwrap();
            rank.is_none() || self.ranks.values().all(|other| *other <= rank)
        };
        queue.iter().find(leads).cloned()
    }

    async fn expect_leader(&mut self, id: &str) -> LeaderGuard {
        self.ranks.remove(id);
        self.waiting.remove(id).unwrap().win().await
    }
}

async fn run_steps(seed: u64) {
    let (_server, zk) = start_with_client().await;
    let mut random = StdRng::seed_from_u64(seed);
    let mut leader = lead(&zk, "first").await;
    let mut model = ElectionModel {
        zk: zk.clone(),
        waiting: BTreeMap::new(),
        ranks: BTreeMap::new(),
    };
    let mut next_id = 0..;
    for step in 0..12 {
        while model.waiting.len() < CANDIDATES {
            let rank = random.random_bool(0.85).then(|| random.random_range(0..4));
            model.join(next_id.next().unwrap().to_string(), rank).await;
        }
        let draw_id = |random: &mut StdRng| random.random_range(0..next_id.start).to_string();
        for _ in 0..4 {
            let rank = random.random_bool(0.8).then(|| random.random_range(0..4));
            model.set_rank(&draw_id(&mut random), rank);
        }
        let queue = model.read_queue().await;
        let Some(best) = model.expected_successor(&queue) else {
            continue;
        };

        let named = draw_id(&mut random);
        let expected = match random.random_range(0..3) {
            0 => {
                leader.release().await.unwrap();
                best
            }
            1 if !queue.contains(&named) => {
                if zk.get(leader.path()).await.unwrap().data != named {
                    let refusal = unwrap_refusal(hand_over(&zk, ELECTION, Some(&named)).await);
                    assert!(matches!(refusal, HandoverError::NoCandidate { .. }));
                }
                assert_eq!(model.read_queue().await, queue, "seed {seed}, step {step}");
                continue;
            }
            choice => {
                let to = (choice == 1).then_some(&*named);
                let step_down = async move { leader.stopping().await };
                let (successor, ()) = tokio::join!(hand_over(&zk, ELECTION, to), step_down);
                let expected = to.map_or(best, str::to_owned);
                assert_eq!(successor.unwrap().id, expected, "seed {seed}, step {step}");
                expected
            }
        };
        leader = model.expect_leader(&expected).await;
        let mut others = model.waiting.values();
        let has_second_leader = others.any(|other| other.campaign.is_finished());
        assert!(!has_second_leader, "seed {seed}, step {step}");
    }
}

#[tokio::test]
async fn each_successor_is_the_one_of_the_model() {
    for seed in 0..8 {
        run_steps(seed).await;
    }
}
