//! Recipes that store a value.

use anyhow::{Result, ensure};
use zk_client::async_trait;

use super::super::recipe::{Actor, Actors, Call, FullQuota, Recipe, RecipeProperties};
use super::{ActorFn, ActorValueFn, Function, ValueFunction, WriteCount, use_until_drop};

/// Promise: each call counts exactly once, and no number is given twice.
pub(crate) struct Counter {
    increment: Function<i64>,
    writes: WriteCount,
    highest: i64,
}

impl Counter {
    pub(crate) fn new(increment: impl ActorFn<i64>) -> Box<Self> {
        Box::new(Self {
            increment: increment.boxed(),
            writes: WriteCount::default(),
            highest: 0,
        })
    }

    async fn take_number(&mut self, actor: &Actor) -> Result<()> {
        let number = self.writes.count((self.increment)(actor)).await?;
        ensure!(number > self.highest, "{number} is given twice");
        ensure!(
            self.writes.allows(number),
            "{number} after {:?}",
            self.writes
        );
        self.highest = number;
        Ok(())
    }
}

#[async_trait(?Send)]
impl Recipe for Counter {
    async fn start(&mut self, actors: &Actors) -> Result<()> {
        self.take_number(&actors.subject).await
    }

    async fn work(&mut self, actors: &Actors) -> Result<()> {
        self.take_number(&actors.subject).await
    }

    async fn check_guarantee(&mut self, actors: &Actors) -> Result<()> {
        self.take_number(&actors.peer).await
    }

    async fn stop(&mut self, _: &Actors) -> Result<()> {
        Ok(())
    }

    fn begin_use(&self, actor: &Actor) -> Call<Call<()>> {
        use_until_drop((self.increment)(actor))
    }

    fn properties(&self) -> RecipeProperties {
        RecipeProperties::default()
    }
}

/// Promise: other clients read the last value that was written. A failed write has no effect.
pub(crate) struct Writer {
    create: ValueFunction<()>,
    update: ValueFunction<()>,
    read: Function<Option<u16>>,
    remove: Option<Function<()>>,
    properties: RecipeProperties,
    /// Each write stores the next number, so this is also the range of the possible values.
    writes: WriteCount,
}

impl Writer {
    pub(crate) fn new(
        create: impl ActorValueFn<()>,
        update: impl ActorValueFn<()>,
        read: impl ActorFn<Option<u16>>,
    ) -> Box<Self> {
        Box::new(Self {
            create: create.boxed(),
            update: update.boxed(),
            read: read.boxed(),
            remove: None,
            properties: RecipeProperties::default(),
            writes: WriteCount::default(),
        })
    }

    pub(crate) fn with_removal(mut self: Box<Self>, remove: impl ActorFn<()>) -> Box<Self> {
        self.remove = Some(remove.boxed());
        self.properties.removes_data = true;
        self
    }

    pub(crate) fn with_json_edits(mut self: Box<Self>) -> Box<Self> {
        self.properties.edits_json = true;
        self
    }
}

#[async_trait(?Send)]
impl Recipe for Writer {
    async fn start(&mut self, actors: &Actors) -> Result<()> {
        let write = (self.create)(&actors.subject, u16::try_from(self.writes.max + 1)?);
        self.writes.count(write).await
    }

    async fn work(&mut self, actors: &Actors) -> Result<()> {
        let write = (self.update)(&actors.subject, u16::try_from(self.writes.max + 1)?);
        self.writes.count(write).await
    }

    async fn check_guarantee(&mut self, actors: &Actors) -> Result<()> {
        let value = (self.read)(&actors.peer).await?.map_or(0, i64::from);
        ensure!(self.writes.allows(value), "{value} after {:?}", self.writes);
        self.writes = WriteCount {
            min: value,
            max: value,
        };
        Ok(())
    }

    async fn stop(&mut self, _: &Actors) -> Result<()> {
        Ok(())
    }

    fn begin_use(&self, actor: &Actor) -> Call<Call<()>> {
        use_until_drop((self.create)(actor, 1))
    }

    fn properties(&self) -> RecipeProperties {
        self.properties
    }

    async fn remove_data(&mut self, actors: &Actors, _: FullQuota) -> Result<()> {
        if let Some(remove) = &self.remove {
            remove(&actors.subject).await?;
            self.writes = WriteCount::default();
        }
        Ok(())
    }
}
