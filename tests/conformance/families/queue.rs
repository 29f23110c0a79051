//! Promise: each item that is put is consumed exactly once, in the order of the queue.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use tokio::time::{sleep, timeout};
use zk_client::{ErrorKind, async_trait};
use zk_recipes::queue::{Deliveries, Items};

use super::super::recipe::{Actor, Actors, Call, FullQuota, Recipe, RecipeProperties};
use super::super::run::recipe_error;
use super::{ActorValueFn, DELAY, ValueFunction, WriteCount, use_until_drop};

pub(crate) enum Consumer {
    Items(Items),
    Deliveries(Deliveries),
}

pub(crate) struct QueueUser {
    /// Puts a number as text. Higher numbers must come later.
    put: ValueFunction<()>,
    consume: fn(&Actor) -> Consumer,
    is_bounded: bool,
    consumer: Option<Consumer>,
    last_put: u16,
    puts: WriteCount,
    removals: RemovedItems,
}

#[derive(Debug, Default)]
struct RemovedItems {
    count: WriteCount,
    last_item: u16,
}

impl QueueUser {
    pub(crate) fn new(put: impl ActorValueFn<()>, consume: fn(&Actor) -> Consumer) -> Box<Self> {
        Box::new(Self {
            put: put.boxed(),
            consume,
            is_bounded: false,
            consumer: None,
            last_put: 0,
            puts: WriteCount::default(),
            removals: RemovedItems::default(),
        })
    }

    /// The queue has room for one item. The producer waits, instead of the consumer.
    pub(crate) fn with_bound(mut self: Box<Self>) -> Box<Self> {
        self.is_bounded = true;
        self
    }
}

#[async_trait(?Send)]
impl Recipe for QueueUser {
    async fn start(&mut self, actors: &Actors) -> Result<()> {
        self.last_put += 1;
        self.puts
            .count((self.put)(&actors.subject, self.last_put))
            .await
    }

    async fn work(&mut self, actors: &Actors) -> Result<()> {
        let consumer = self.consumer.insert((self.consume)(&actors.subject));
        self.last_put += 1;
        let produce = async {
            sleep(DELAY * u32::from(!self.is_bounded)).await;
            self.puts
                .count((self.put)(&actors.subject, self.last_put))
                .await
        };
        let consume = async {
            sleep(DELAY * u32::from(self.is_bounded)).await;
            self.removals.remove_item(consumer).await?;
            self.removals.remove_item(consumer).await
        };
        futures::future::try_join(produce, consume).await.map(drop)
    }

    /// The subject drops its stream, and the peer consumes the remaining items.
    async fn check_guarantee(&mut self, actors: &Actors) -> Result<()> {
        self.consumer = None;
        sleep(DELAY).await;
        let mut consumer = (self.consume)(&actors.peer);
        while let Ok(removed) = timeout(DELAY, self.removals.remove_item(&mut consumer)).await {
            removed?;
        }
        let (puts, removals) = (
            std::mem::take(&mut self.puts),
            std::mem::take(&mut self.removals.count),
        );
        ensure!(
            puts.min <= removals.max,
            "an item is lost: {puts:?} put, {removals:?} removed"
        );
        ensure!(removals.min <= puts.max, "a failed put has added an item");
        Ok(())
    }

    async fn stop(&mut self, _: &Actors) -> Result<()> {
        self.consumer = None;
        Ok(())
    }

    fn begin_use(&self, actor: &Actor) -> Call<Call<()>> {
        use_until_drop((self.put)(actor, 1))
    }

    fn observe(&self, actor: &Actor) -> Option<Call<()>> {
        let mut consumer = (self.consume)(actor);
        Some(Box::pin(async move {
            loop {
                RemovedItems::default().remove_item(&mut consumer).await?;
            }
        }))
    }

    fn properties(&self) -> RecipeProperties {
        RecipeProperties {
            removes_data: true,
            ..RecipeProperties::default()
        }
    }

    async fn remove_data(&mut self, actors: &Actors, quota: FullQuota) -> Result<()> {
        let mut consumer = (self.consume)(&actors.subject);
        let removed = self.removals.remove_item(&mut consumer).await;
        if quota == FullQuota::Bytes || matches!(consumer, Consumer::Items(_)) {
            return removed;
        }

        // Only a claim excludes other consumers, and it is a znode. The stream must report that.
        let error = removed.err().context("a delivery has no claim")?;
        let kind = recipe_error(&error).and_then(zk_recipes::Error::kind);
        ensure!(kind == Some(&ErrorKind::QuotaExceeded), "{error:#}");
        Ok(())
    }

    /// The burst goes to another queue, because its items have no order.
    async fn add_load(&mut self, actors: &Actors, count: usize) -> Result<()> {
        if !self.is_bounded {
            let mut producer = actors.subject.clone();
            producer.path += "-burst";
            (self.put)(&producer, 0).await?;
            try_join_all((0..count).map(|_| (self.put)(&producer, 0))).await?;
        }
        Ok(())
    }
}

impl RemovedItems {
    async fn remove_item(&mut self, consumer: &mut Consumer) -> Result<()> {
        let item: Bytes = match consumer {
            Consumer::Items(items) => {
                // A dropped call must not remove an item, so it is not counted.
                let item = items.next().await.context("the stream has ended")?;
                self.count.count(async { Ok(item?) }).await?
            }
            Consumer::Deliveries(deliveries) => {
                let delivery = deliveries.next().await.context("the stream has ended")??;
                let item = delivery.item().clone();
                self.count
                    .count(async { Ok(delivery.ack().await?) })
                    .await?;
                item
            }
        };
        let item = str::from_utf8(&item)?.parse()?;
        ensure!(
            item > self.last_item,
            "item {item} follows item {}",
            self.last_item
        );
        self.last_item = item;
        Ok(())
    }
}
