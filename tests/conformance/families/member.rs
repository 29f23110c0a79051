//! Promise: other clients see the member with its newest data, also in later sessions, until it
//! leaves.

use anyhow::{Result, ensure};
use zk_client::async_trait;

use super::super::recipe::{Actor, Actors, Call, Recipe, RecipeProperties};
use super::{ActorFn, Function, use_until};

/// The value that keeps a znode. The znode begins with the number 1.
#[async_trait(?Send)]
pub(crate) trait Membership {
    /// Stores the number 2.
    async fn update(&mut self) -> Result<()>;

    async fn leave(self: Box<Self>) -> Result<()>;

    fn is_stale(&self) -> Option<bool>;
}

pub(crate) struct Member {
    join: Function<Box<dyn Membership>>,
    read: Function<Option<u16>>,
    properties: RecipeProperties,
    membership: Option<Box<dyn Membership>>,
    possible_values: &'static [u16],
}

impl Member {
    pub(crate) fn new(
        join: impl ActorFn<Box<dyn Membership>>,
        read: impl ActorFn<Option<u16>>,
    ) -> Box<Self> {
        Box::new(Self {
            join: join.boxed(),
            read: read.boxed(),
            properties: RecipeProperties {
                has_background_task: true,
                ..RecipeProperties::default()
            },
            membership: None,
            possible_values: &[],
        })
    }

    /// The znode stays for its time to live after the member has left.
    pub(crate) fn with_ttl(mut self: Box<Self>) -> Box<Self> {
        self.properties.outlives_session = true;
        self
    }
}

#[async_trait(?Send)]
impl Recipe for Member {
    async fn start(&mut self, actors: &Actors) -> Result<()> {
        self.membership = Some((self.join)(&actors.subject).await?);
        self.possible_values = &[1];
        Ok(())
    }

    async fn work(&mut self, _: &Actors) -> Result<()> {
        self.possible_values = &[1, 2];
        self.membership.as_mut().unwrap().update().await?;
        self.possible_values = &[2];
        Ok(())
    }

    async fn check_guarantee(&mut self, actors: &Actors) -> Result<()> {
        let value = (self.read)(&actors.peer).await?;
        if self.membership.is_some() {
            let expected = self.possible_values;
            ensure!(
                value.is_some_and(|value| expected.contains(&value)),
                "the peer sees {value:?} instead of {expected:?}"
            );
        } else {
            ensure!(
                value.is_none() || self.properties.outlives_session,
                "the member stays"
            );
        }
        Ok(())
    }

    async fn stop(&mut self, _: &Actors) -> Result<()> {
        match self.membership.take() {
            Some(membership) => membership.leave().await,
            None => Ok(()),
        }
    }

    fn begin_use(&self, actor: &Actor) -> Call<Call<()>> {
        use_until((self.join)(actor), |membership| membership.leave())
    }

    fn properties(&self) -> RecipeProperties {
        self.properties
    }

    fn is_stale(&self) -> Option<bool> {
        self.membership.as_ref()?.is_stale()
    }
}
