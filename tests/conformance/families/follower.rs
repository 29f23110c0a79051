//! Promise: a local copy reaches the last value that another client has published, and wakes its
//! owner. It never returns to an older value.

use std::any::Any;

use anyhow::{Context, Result, ensure};
use futures::StreamExt;
use futures::stream::LocalBoxStream;
use tokio::task::spawn_local;
use tokio::time::sleep;
use zk_client::async_trait;

use super::super::recipe::{Actor, Actors, Call, Recipe, RecipeProperties};
use super::{ActorFn, ActorValueFn, DELAY, Function, ValueFunction, use_until_drop};

pub(crate) struct LocalCopy {
    /// The present value, and then the value after each change.
    pub(crate) values: LocalBoxStream<'static, zk_recipes::Result<Option<u16>>>,
    pub(crate) is_stale: Option<Box<dyn Fn() -> bool>>,
}

pub(crate) struct Follower {
    /// Returns what keeps the value published.
    publish: ValueFunction<Box<dyn Any>>,
    follow: Function<LocalCopy>,
    properties: RecipeProperties,
    copy: Option<LocalCopy>,
    published: u16,
    seen: u16,
    publication: Option<tokio::task::JoinHandle<Box<dyn Any>>>,
    other_entries: Vec<Box<dyn Any>>,
}

impl Follower {
    pub(crate) fn new<T: 'static>(
        publish: impl ActorValueFn<T>,
        follow: impl ActorFn<LocalCopy>,
    ) -> Box<Self> {
        let publish = async move |actor, value| Ok(Box::new(publish(actor, value).await?) as _);
        Box::new(Self {
            publish: ActorValueFn::boxed(publish),
            follow: follow.boxed(),
            properties: RecipeProperties {
                has_background_task: true,
                only_reads: true,
                ..RecipeProperties::default()
            },
            copy: None,
            published: 0,
            seen: 0,
            publication: None,
            other_entries: Vec::new(),
        })
    }

    pub(crate) fn without_background_task(mut self: Box<Self>) -> Box<Self> {
        self.properties.has_background_task = false;
        self
    }

    /// Lets the peer publish the next value soon, even if the step of the subject is dropped.
    fn spawn_publication(&mut self, actors: &Actors) {
        self.published += 1;
        let publish = (self.publish)(&actors.peer, self.published);
        let (previous, session) = (self.publication.take(), actors.peer.zk.session());
        self.publication = Some(spawn_local(async move {
            sleep(DELAY / 2).await;
            drop(previous);
            match session.end() {
                None => publish.await.unwrap(),
                Some(_) => Box::new(()),
            }
        }));
    }

    async fn wait_for_published_value(&mut self) -> Result<()> {
        let Some(copy) = &mut self.copy else {
            return Ok(());
        };
        while self.seen != self.published.max(1) {
            if let Some(value) = copy.values.next().await.context("the stream has ended")?? {
                ensure!(value >= self.seen, "{value} follows {}", self.seen);
                self.seen = value;
            }
        }
        Ok(())
    }
}

#[async_trait(?Send)]
impl Recipe for Follower {
    async fn prepare(&mut self, actors: &Actors) -> Result<()> {
        self.spawn_publication(actors);
        sleep(DELAY).await;
        Ok(())
    }

    async fn start(&mut self, actors: &Actors) -> Result<()> {
        (self.copy, self.seen) = (Some((self.follow)(&actors.subject).await?), 0);
        self.wait_for_published_value().await
    }

    async fn work(&mut self, actors: &Actors) -> Result<()> {
        self.spawn_publication(actors);
        self.wait_for_published_value().await
    }

    async fn check_guarantee(&mut self, _: &Actors) -> Result<()> {
        self.wait_for_published_value().await?;
        ensure!(self.is_stale() != Some(true), "the copy stays stale");
        Ok(())
    }

    async fn stop(&mut self, _: &Actors) -> Result<()> {
        self.copy = None;
        Ok(())
    }

    fn begin_use(&self, actor: &Actor) -> Call<Call<()>> {
        use_until_drop((self.publish)(actor, 1))
    }

    fn observe(&self, actor: &Actor) -> Option<Call<()>> {
        let follow = (self.follow)(actor);
        Some(Box::pin(async {
            let mut copy = follow.await?;
            loop {
                copy.values.next().await.context("the stream has ended")??;
            }
        }))
    }

    fn properties(&self) -> RecipeProperties {
        self.properties
    }

    fn is_stale(&self) -> Option<bool> {
        Some(self.copy.as_ref()?.is_stale.as_ref()?())
    }

    async fn add_load(&mut self, actors: &Actors, count: usize) -> Result<()> {
        let mut other = actors.peer.clone();
        if other.name.is_used() {
            for number in 0..count {
                other.name.value = format!("other-{number}");
                self.other_entries
                    .push((self.publish)(&other, self.published).await?);
            }
        }
        Ok(())
    }
}
