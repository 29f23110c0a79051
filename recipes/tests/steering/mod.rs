//! Ranks, handovers and watchdogs, for elections and for leases.

mod handover;
mod lease;
mod model;
mod ranks;
mod watchdog;

use std::future::pending;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use zk_client::Handle;
use zk_recipes::election::{ElectionOptions, HandoverError, LeaderGuard};
use zk_recipes::lock::Participant;
use zk_recipes::{Error, JobError, LeaderLatch, LeaderView, Result, Term};

use crate::common::{HANG_TIMEOUT, or_timeout};

const ELECTION: &str = "/election";

/// A step in the life of a handler, with the id of its candidate.
#[derive(Debug, Clone, PartialEq, Eq)]
enum HandlerEvent {
    Began(String),
    Stopped(String),
}

/// Runs handlers that lead until they should stop, and records the order of their steps.
struct HandlerLog {
    sender: mpsc::UnboundedSender<HandlerEvent>,
    events: mpsc::UnboundedReceiver<HandlerEvent>,
}

impl HandlerLog {
    fn new() -> Self {
        let (sender, events) = mpsc::unbounded_channel();
        Self { sender, events }
    }

    fn handler<G>(&self, id: &str) -> impl FnMut(G) -> HandlerFuture + use<G>
    where
        G: std::ops::Deref<Target = Term> + Send + Sync + 'static,
    {
        let sender = self.sender.clone();
        let id = id.to_owned();
        move |guard| {
            let sender = sender.clone();
            let id = id.clone();
            Box::pin(async move {
                sender.send(HandlerEvent::Began(id.clone()))?;
                guard.stopping().await;
                // A successor that does not wait for the handler would begin in this time.
                guard.session().ok_or("no session")?.sync("/").await?;
                Ok(sender.send(HandlerEvent::Stopped(id))?)
            })
        }
    }

    /// Starts a candidate, and returns when it has joined the queue with its rank.
    async fn run_latch(&self, zk: &Handle, id: &str, rank: Option<u64>) -> RunningLatch {
        let options = ElectionOptions::default().shutdown_grace(HANG_TIMEOUT);
        let latch = LeaderLatch::with_options(zk, ELECTION, id, options);
        if rank.is_some() {
            latch.set_rank(rank);
        }
        let running = latch.clone();
        let handler = self.handler(id);
        let task = tokio::spawn(async move { running.run(pending::<()>(), handler).await });
        wait_for_rank(&latch, id, rank).await;
        RunningLatch {
            latch,
            _task: AbortOnDropHandle::new(task),
        }
    }

    async fn expect_start(&mut self, id: &str) {
        let event = or_timeout(self.events.recv()).await;
        assert_eq!(event, Some(HandlerEvent::Began(id.to_owned())));
    }

    async fn expect_handover(&mut self, from: &str, to: &str) {
        let event = or_timeout(self.events.recv()).await;
        assert_eq!(event, Some(HandlerEvent::Stopped(from.to_owned())));
        self.expect_start(to).await;
    }
}

type HandlerFuture = futures::future::BoxFuture<'static, Result<(), JobError>>;

/// A candidate in `run`. Dropping this value ends it.
struct RunningLatch {
    latch: LeaderLatch,
    _task: AbortOnDropHandle<Result<()>>,
}

/// A candidate that waits in `campaign`.
struct WaitingLatch {
    latch: LeaderLatch,
    campaign: AbortOnDropHandle<Result<LeaderGuard>>,
}

impl WaitingLatch {
    /// Returns when the candidate has joined the queue with its rank.
    async fn start(zk: &Handle, id: &str, rank: Option<u64>) -> Self {
        let latch = LeaderLatch::new(zk, ELECTION, id);
        if rank.is_some() {
            latch.set_rank(rank);
        }
        let candidate = latch.clone();
        let campaign = tokio::spawn(async move { candidate.campaign().await });
        wait_for_rank(&latch, id, rank).await;
        let campaign = AbortOnDropHandle::new(campaign);
        Self { latch, campaign }
    }

    async fn win(self) -> LeaderGuard {
        or_timeout(self.campaign).await.unwrap().unwrap()
    }
}

async fn lead(zk: &Handle, id: &str) -> LeaderGuard {
    let latch = LeaderLatch::new(zk, ELECTION, id);
    or_timeout(latch.campaign()).await.unwrap()
}

async fn wait_for_rank(latch: &LeaderLatch, id: &str, rank: Option<u64>) {
    wait_for_participants(latch, |all| has_rank(all, id, rank)).await;
}

fn has_rank(participants: &[Participant], id: &str, rank: Option<u64>) -> bool {
    participants
        .iter()
        .any(|client| client.id == id && client.rank == rank)
}

async fn wait_for_participants(latch: &LeaderLatch, is_met: impl Fn(&[Participant]) -> bool) {
    or_timeout(async { while !is_met(&latch.participants().await.unwrap()) {} }).await;
}

async fn hand_over(zk: &Handle, path: &str, to: Option<&str>) -> Result<Participant> {
    or_timeout(LeaderView::new(zk, path).hand_over(to, Duration::MAX)).await
}

#[track_caller]
fn unwrap_refusal(result: Result<Participant>) -> HandoverError {
    match result {
        Err(Error::Handover(error)) => error,
        other => panic!("expected a failed handover, got {other:?}"),
    }
}

/// Queues as Curator or an earlier release does, and returns the path of the znode.
async fn queue_as_curator(zk: &Handle, id: &str) -> String {
    let create = zk.create(format!("{ELECTION}/latch-"), id);
    let created = create.ephemeral().sequential().protected().await;
    created.unwrap().path().to_owned()
}
