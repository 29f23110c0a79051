//! Recipes in which clients proceed together. Each has a promise of its own.

use std::cell::Cell;
use std::rc::Rc;

use anyhow::{Context, Result, ensure};
use futures::FutureExt;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use zk_client::async_trait;
use zk_recipes::barrier::BarrierGuard;
use zk_recipes::tasks::{CommitOptions, Decision};
use zk_recipes::{Barrier, DoubleBarrier, Term, TwoPhaseCommit};

use super::super::recipe::{Actor, Actors, Call, FullQuota, Recipe, RecipeProperties};
use super::super::run::WAIT_MAX;
use super::{DELAY, WriteCount, use_until, use_until_drop};

/// Promise: clients wait exactly while the barrier is set.
#[derive(Default)]
pub(crate) struct BarrierRound {
    /// `None` after an interrupted call.
    is_set: Option<bool>,
}

fn barrier(actor: &Actor) -> Barrier {
    Barrier::new(&actor.zk, actor.child("barrier"))
}

#[async_trait(?Send)]
impl Recipe for BarrierRound {
    async fn start(&mut self, actors: &Actors) -> Result<()> {
        self.is_set = None;
        barrier(&actors.subject).set().await?;
        self.is_set = Some(true);
        Ok(())
    }

    async fn work(&mut self, Actors { subject, .. }: &Actors) -> Result<()> {
        self.is_set = None;
        let (barrier, began) = (barrier(subject), Instant::now());
        let wait = async {
            let is_open = barrier.wait_timeout(subject.duration_or(WAIT_MAX)).await?;
            ensure!(is_open && began.elapsed() >= DELAY, "the wait ends early");
            Ok(())
        };
        let remove = async {
            sleep(DELAY).await;
            Ok(barrier.remove().await?)
        };
        futures::future::try_join(wait, remove).await?;
        self.is_set = Some(false);
        Ok(())
    }

    async fn check_guarantee(&mut self, actors: &Actors) -> Result<()> {
        let is_open = barrier(&actors.peer).wait_timeout(DELAY).await?;
        ensure!(self.is_set != Some(is_open), "the peer passes: {is_open}");
        Ok(())
    }

    async fn stop(&mut self, _: &Actors) -> Result<()> {
        Ok(())
    }

    fn begin_use(&self, actor: &Actor) -> Call<Call<()>> {
        let barrier = barrier(actor);
        let set = async move { Ok(barrier.set().await.map(|()| barrier)?) };
        use_until(set, async |barrier: Barrier| Ok(barrier.remove().await?))
    }

    fn properties(&self) -> RecipeProperties {
        RecipeProperties {
            removes_data: true,
            ..RecipeProperties::default()
        }
    }

    async fn remove_data(&mut self, actors: &Actors, _: FullQuota) -> Result<()> {
        barrier(&actors.subject).remove().await?;
        self.is_set = Some(false);
        Ok(())
    }
}

/// Promise: no member enters before all have arrived, and none leaves while another one works.
#[derive(Default)]
pub(crate) struct DoubleBarrierRound {
    guard: Option<BarrierGuard>,
    /// The peer arrives late for each round, and leaves soon.
    peer: Option<AbortOnDropHandle<Result<()>>>,
    is_peer_inside: Rc<Cell<bool>>,
}

fn double_barrier(actor: &Actor) -> DoubleBarrier {
    DoubleBarrier::with_options(&actor.zk, &actor.path, 2, actor.options())
}

#[async_trait(?Send)]
impl Recipe for DoubleBarrierRound {
    async fn start(&mut self, Actors { subject, peer }: &Actors) -> Result<()> {
        let (barrier, began) = (double_barrier(peer), Instant::now());
        let is_inside = Rc::clone(&self.is_peer_inside);
        is_inside.set(false);
        self.peer = Some(spawn_owned(async move {
            loop {
                sleep(DELAY).await;
                let guard = barrier.enter().await?;
                is_inside.set(true);
                sleep(DELAY).await;
                guard.leave().await?;
                is_inside.set(false);
            }
        }));
        let limit = subject.duration_or(WAIT_MAX);
        self.guard = double_barrier(subject).enter_timeout(limit).await?;
        ensure!(self.guard.is_some(), "the subject does not enter");
        ensure!(began.elapsed() >= DELAY, "the subject enters alone");
        Ok(())
    }

    async fn work(&mut self, _: &Actors) -> Result<()> {
        let worked = self.term().unwrap().run(sleep(DELAY / 2)).await;
        Ok(worked.map_err(zk_recipes::Error::from)?)
    }

    async fn check_guarantee(&mut self, _: &Actors) -> Result<()> {
        sleep(DELAY).await;
        self.peer
            .as_mut()
            .and_then(FutureExt::now_or_never)
            .transpose()?
            .transpose()?;
        let is_inside = self.term().is_some_and(|term| term.is_held());
        ensure!(
            self.is_peer_inside.get() == is_inside,
            "only one member is inside; the subject: {is_inside}"
        );
        self.peer.take_if(|_| !is_inside);
        sleep(DELAY).await;
        Ok(())
    }

    async fn stop(&mut self, _: &Actors) -> Result<()> {
        if let Some(guard) = self.guard.take() {
            guard.leave().await?;
        }
        Ok(())
    }

    fn begin_use(&self, actor: &Actor) -> Call<Call<()>> {
        let barrier = double_barrier(actor);
        let enter = async move { Ok(barrier.enter().await?) };
        use_until(enter, async |guard: BarrierGuard| Ok(guard.leave().await?))
    }

    fn properties(&self) -> RecipeProperties {
        RecipeProperties::default()
    }

    fn term(&self) -> Option<Term> {
        self.guard.as_ref().map(|guard| guard.observe())
    }
}

/// Promise: the proposer and the site learn the same decision, and a proposal returns until it is
/// done. The subject proposes in `start`, and votes in `work`.
#[derive(Default)]
pub(crate) struct CommitRound {
    peer_site: Option<AbortOnDropHandle<Result<()>>>,
    peer_decisions: Rc<Cell<i64>>,
    proposals: WriteCount,
    peer_proposal: Option<AbortOnDropHandle<Result<Decision>>>,
    completions: WriteCount,
}

fn commit(actor: &Actor) -> TwoPhaseCommit {
    let options = CommitOptions::default().timeout(actor.duration_or(5 * DELAY));
    TwoPhaseCommit::with_options(&actor.zk, &actor.path, options)
}

impl CommitRound {
    async fn vote_against(&mut self, actor: &Actor) -> Result<()> {
        let mut proposals = commit(actor).join("second-site");
        let proposal = proposals.next().await.context("the stream has ended")??;
        ensure!(
            proposal.vote(false).await? == Decision::Abort,
            "a veto is ignored"
        );
        self.completions
            .count(async { Ok(proposal.done().await?) })
            .await
    }
}

#[async_trait(?Send)]
impl Recipe for CommitRound {
    async fn prepare(&mut self, Actors { subject, peer }: &Actors) -> Result<()> {
        let (mut proposals, decisions) = (
            commit(peer).join(subject.name()),
            Rc::clone(&self.peer_decisions),
        );
        self.peer_site = Some(spawn_owned(async move {
            loop {
                let proposal = proposals.next().await.context("the stream has ended")??;
                ensure!(
                    proposal.vote(true).await? == Decision::Commit,
                    "the site aborts"
                );
                decisions.update(|count| count + 1);
                proposal.done().await?;
            }
        }));
        sleep(DELAY).await;
        Ok(())
    }

    async fn start(&mut self, Actors { subject, .. }: &Actors) -> Result<()> {
        let propose = async { Ok(commit(subject).propose("change", [subject.name()]).await?) };
        ensure!(
            self.proposals.count(propose).await? == Decision::Commit,
            "the proposer aborts"
        );
        Ok(())
    }

    async fn work(&mut self, actors: &Actors) -> Result<()> {
        let commit = commit(&actors.peer);
        let propose = async move { Ok(commit.propose("change", ["second-site"]).await?) };
        self.peer_proposal = Some(spawn_owned(propose));
        self.completions = WriteCount::default();
        self.vote_against(&actors.subject).await
    }

    async fn check_guarantee(&mut self, actors: &Actors) -> Result<()> {
        if let Some(proposal) = self.peer_proposal.take() {
            timeout(DELAY, self.vote_against(&actors.peer))
                .await
                .ok()
                .transpose()?;
            ensure!(
                self.completions.allows(1),
                "the site is done {:?} times",
                self.completions
            );
            ensure!(
                proposal.await?? == Decision::Abort,
                "the proposer ignores a veto"
            );
        }
        // Without the proposer, the site decides after its time limit.
        sleep(5 * DELAY).await;
        self.peer_site
            .as_mut()
            .and_then(FutureExt::now_or_never)
            .transpose()?
            .transpose()?;
        let decisions = self.peer_decisions.get();
        ensure!(
            self.proposals.allows(decisions),
            "{decisions} decisions after {:?}",
            self.proposals
        );
        Ok(())
    }

    async fn stop(&mut self, _: &Actors) -> Result<()> {
        Ok(())
    }

    fn begin_use(&self, actor: &Actor) -> Call<Call<()>> {
        let commit = commit(actor);
        use_until_drop(async move { Ok(commit.propose("change", ["site"]).await?) })
    }

    fn observe(&self, actor: &Actor) -> Option<Call<()>> {
        let mut proposals = commit(actor).join("site");
        Some(Box::pin(async move {
            loop {
                let proposal = proposals.next().await.context("the stream has ended")??;
                proposal.vote(true).await?;
                proposal.done().await?;
            }
        }))
    }

    fn properties(&self) -> RecipeProperties {
        RecipeProperties::default()
    }
}

/// Runs the work of the peer until the handle is dropped.
fn spawn_owned<T: 'static>(
    work: impl Future<Output = Result<T>> + 'static,
) -> AbortOnDropHandle<Result<T>> {
    AbortOnDropHandle::new(spawn_local(work.boxed_local()))
}
