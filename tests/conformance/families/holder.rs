//! Promise: a resource has one holder at a time, tokens grow, and a fence passes only during its
//! term. The resource is free after its holder has stopped.

use anyhow::{Context, Result, ensure};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};
use zk_client::async_trait;
use zk_recipes::Term;

use super::super::recipe::{
    Actor, Actors, Call, Recipe, RecipeProperties, ResourceGuard, ResourceGuards,
};
use super::{ActorFn, DELAY, Function, use_until};

type Contend = Box<dyn Fn(&Actor) -> ResourceGuards>;

pub(crate) struct Holder {
    contend: Contend,
    /// Replaces `contend` for the peer.
    rival: Option<Contend>,
    try_acquire: Option<Function<bool>>,
    add_jobs: Option<Function<()>>,
    properties: RecipeProperties,
    held: Option<(ResourceGuard, ResourceGuards)>,
    /// The resource and the term of the latest guard to any actor.
    latest: Option<(String, Term)>,
    is_released: bool,
}

impl Holder {
    pub(crate) fn new(acquire: impl ActorFn<ResourceGuard>) -> Box<Self> {
        Self::from_contend(contend_once(acquire.boxed()))
    }

    /// Describes a recipe that hands out its guards through a stream.
    pub(crate) fn from_stream<S>(join: fn(&Actor) -> S) -> Box<Self>
    where
        S: Stream<Item = zk_recipes::Result<ResourceGuard>> + 'static,
    {
        Self::from_contend(Box::new(move |actor| join(actor).err_into().boxed_local()))
    }

    fn from_contend(contend: Contend) -> Box<Self> {
        Box::new(Self {
            contend,
            rival: None,
            try_acquire: None,
            add_jobs: None,
            properties: RecipeProperties::default(),
            held: None,
            latest: None,
            is_released: true,
        })
    }

    pub(crate) fn with_rival(
        mut self: Box<Self>,
        acquire: impl ActorFn<ResourceGuard>,
    ) -> Box<Self> {
        self.rival = Some(contend_once(acquire.boxed()));
        self
    }

    pub(crate) fn with_try(mut self: Box<Self>, try_acquire: impl ActorFn<bool>) -> Box<Self> {
        self.try_acquire = Some(try_acquire.boxed());
        self
    }

    pub(crate) fn with_jobs(mut self: Box<Self>, add_jobs: impl ActorFn<()>) -> Box<Self> {
        self.add_jobs = Some(add_jobs.boxed());
        self.properties.offers_jobs = true;
        self
    }

    pub(crate) fn with_background_task(mut self: Box<Self>) -> Box<Self> {
        self.properties.has_background_task = true;
        self
    }

    pub(crate) fn with_fixed_end(mut self: Box<Self>) -> Box<Self> {
        self.properties.outlives_session = true;
        self
    }

    /// The guards stand for the handlers of a recipe's `run`.
    pub(crate) fn with_handlers(mut self: Box<Self>) -> Box<Self> {
        self.properties.spawns_handler = true;
        self
    }

    /// The guards stand for the handlers of a job queue.
    pub(crate) fn with_job_handlers(mut self: Box<Self>) -> Box<Self> {
        self.properties.waits_for_ensemble_clock = true;
        self.with_handlers()
    }

    fn contend_as_peer(&self, actors: &Actors) -> ResourceGuards {
        self.rival.as_ref().unwrap_or(&self.contend)(&actors.peer)
    }

    fn check_succession(&mut self, guard: &ResourceGuard) -> Result<()> {
        let next = (guard.resource.clone(), guard.term.observe());
        if let Some((resource, term)) = self.latest.replace(next)
            && resource == guard.resource
        {
            ensure!(!term.is_held(), "two holders");
            ensure!(term.token() < guard.term.token(), "the token does not grow");
        }
        Ok(())
    }
}

#[async_trait(?Send)]
impl Recipe for Holder {
    /// The peer holds the resource for a while, so the subject has to wait.
    async fn prepare(&mut self, actors: &Actors) -> Result<()> {
        self.add_jobs(&actors.peer).await?;
        let mut guards = self.contend_as_peer(actors);
        let guard = next_guard(&mut guards).await?;
        self.check_succession(&guard)?;
        spawn_local(async move {
            sleep(DELAY).await;
            guard.release.await.unwrap();
            drop(guards);
        });
        Ok(())
    }

    async fn start(&mut self, actors: &Actors) -> Result<()> {
        self.is_released = false;
        let mut guards = (self.contend)(&actors.subject);
        let guard = next_guard(&mut guards).await?;
        self.check_succession(&guard)?;
        self.held = Some((guard, guards));
        Ok(())
    }

    async fn work(&mut self, actors: &Actors) -> Result<()> {
        let (term, zk) = (self.term().unwrap(), &actors.subject.zk);
        term.commit(zk.txn().op(zk.check(term.path()))).await?;
        Ok(())
    }

    async fn check_guarantee(&mut self, actors: &Actors) -> Result<()> {
        if self.held.is_none() && self.properties.outlives_session && !self.is_released {
            // After an interrupted call, the subject may have the resource until its time is over.
            return Ok(());
        }
        let mut guards = self.contend_as_peer(actors);
        let Ok(guard) = timeout(DELAY, next_guard(&mut guards)).await else {
            ensure!(self.held.is_some(), "the resource is not free");
            return Ok(());
        };
        let guard = guard?;
        if let Some((resource, term)) = &self.latest
            && *resource == guard.resource
        {
            let written = term.fence(actors.peer.zk.txn()).await;
            ensure!(written.is_err(), "the fence of a former holder passes");
            // The suite expires a session before its time, which the subject cannot know at once.
            sleep(DELAY).await;
        }
        self.check_succession(&guard)?;
        guard.release.await
    }

    async fn stop(&mut self, actors: &Actors) -> Result<()> {
        if let Some((guard, _guards)) = self.held.take() {
            let session = actors.subject.zk.session();
            guard.release.await?;
            self.is_released = session.end().is_none();
        }
        Ok(())
    }

    fn begin_use(&self, actor: &Actor) -> Call<Call<()>> {
        let mut guards = (self.contend)(actor);
        let acquire = async move { Ok((next_guard(&mut guards).await?, guards)) };
        use_until(acquire, async |(guard, _guards): (ResourceGuard, _)| {
            guard.release.await
        })
    }

    async fn add_jobs(&self, actor: &Actor) -> Result<()> {
        match &self.add_jobs {
            Some(add_jobs) => add_jobs(actor).await,
            None => Ok(()),
        }
    }

    fn properties(&self) -> RecipeProperties {
        self.properties
    }

    fn term(&self) -> Option<Term> {
        self.held.as_ref().map(|(guard, _)| guard.term.observe())
    }

    fn try_acquire(&self, actor: &Actor) -> Option<Call<bool>> {
        Some(self.try_acquire.as_ref()?(actor))
    }

    fn guards(&self, actor: &Actor) -> Option<ResourceGuards> {
        Some((self.contend)(actor))
    }
}

/// Waits for a guard, which must not be lost already.
pub(crate) async fn next_guard(guards: &mut ResourceGuards) -> Result<ResourceGuard> {
    let guard = guards.next().await.context("the stream has ended")??;
    ensure!(
        guard.term.is_held(),
        "the guard is already lost: {:?}",
        guard.term.loss()
    );
    Ok(guard)
}

fn contend_once(acquire: Function<ResourceGuard>) -> Contend {
    Box::new(move |actor| stream::once(acquire(actor)).boxed_local())
}
