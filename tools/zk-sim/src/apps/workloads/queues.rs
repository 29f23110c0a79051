//! The three kinds of queues, in both ways of consuming. Each item is a unique text.

use std::time::Duration;

use tokio::time::sleep;
use zk_client::{Handle, Outcome};
use zk_recipes::queue::{Delivery, DeliveryBatches, ItemBatches, QueueFormat, QueueOptions};
use zk_recipes::simulation::time_of_day;
use zk_recipes::{DelayQueue, Error, PriorityQueue, Queue, Result};

use super::handlers::{ReturnReport, STARTS_MAX};
use crate::apps::task::AppTask;
use crate::apps::{AppReport, HeldResource};

pub(crate) const QUEUES_ROOT: &str = "/queues";
/// The number of priorities and of delays.
const RANKS: u8 = 4;
const DELAY_PER_RANK: Duration = Duration::from_millis(500);
/// In some simulations, each delivery of such an item fails until the applications finish.
const POISON_SUFFIX: char = '0';

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum QueueKind {
    Plain,
    Priority,
    Delay,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConsumerKind {
    Items,
    Deliveries,
}

/// An event in the life of one item.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ItemReport {
    /// A producer begins to add the item, with this delay.
    Offered(ConsumerKind, Duration),
    Added,
    /// The queue has reported that it did not add the item.
    NotAdded,
    /// A consumer has claimed the item.
    Delivered,
    /// A consumer has done its work, and begins to acknowledge the item.
    Processed,
    /// A consumer has taken or acknowledged the item.
    Removed,
}

pub(super) fn start(task: &mut AppTask, kind: QueueKind, consumer: ConsumerKind) {
    let random = &mut task.common_random;
    let mut options = QueueOptions::default();
    if random.chance(300) {
        options = options.max_items(random.pick(&[1, 3, 3, 10]));
    }
    if random.chance(300) {
        options = options.timeout(Duration::from_millis(random.pick(&[500, 1_000, 3_000])));
    }
    let backoff = Duration::from_millis(random.pick(&[0, 20, 100, 100, 1_000]));
    options = options.backoff(backoff);
    // Without a backoff, a poison message blocks its consumer.
    let has_poison = random.chance(250) && !backoff.is_zero();
    if kind != QueueKind::Delay && random.chance(250) {
        options = options.format(match consumer {
            ConsumerKind::Items => QueueFormat::Kazoo,
            ConsumerKind::Deliveries => QueueFormat::KazooLocking,
        });
    }
    let path = format!("{QUEUES_ROOT}/{kind:?}{consumer:?}");
    let queue = AnyQueue::new(&task.zk, kind, path, options);
    task.spawn(|task| produce_items(task, queue.clone(), consumer));
    match consumer {
        ConsumerKind::Items => task.spawn_background(|task| take_items(task, queue)),
        ConsumerKind::Deliveries => {
            task.spawn_background(|task| claim_items(task, queue, has_poison))
        }
    }
}

async fn produce_items(mut task: AppTask, queue: AnyQueue, consumer: ConsumerKind) {
    while task.wait_think_time().await {
        let (rank, item) = draw_item(&mut task);
        let report = |event| task.report(AppReport::Item(item.clone(), event));
        let delay = match queue {
            AnyQueue::Delay(_) => DELAY_PER_RANK * rank.into(),
            AnyQueue::Plain(_) | AnyQueue::Priority(_) => Duration::ZERO,
        };
        report(ItemReport::Offered(consumer, delay));
        let session = task.zk.session();
        let added = match &queue {
            // A delay that begins at a clock that has jumped ahead outlasts the simulation.
            AnyQueue::Delay(queue) if task.has_clock_jumps => {
                queue.put_at(time_of_day() + delay, item.as_str()).await
            }
            _ => queue.put(rank, &item).await,
        };
        match &added {
            Ok(()) => report(ItemReport::Added),
            Err(Error::Client(error))
                if error.outcome() == Outcome::Unknown && session.end().is_some() => {}
            Err(_) => report(ItemReport::NotAdded),
        }
        task.allow_loss("put", added);
    }
}

async fn take_items(mut task: AppTask, queue: AnyQueue) {
    let mut batches = queue.item_batches(task.random.pick(&[1, 1, 3]));
    while let Some(batch) = batches.next().await {
        for item in task.allow_loss("items", batch).unwrap_or_default() {
            task.report(AppReport::Item(to_text(&item), ItemReport::Removed));
        }
    }
    task.report_failure("items", &Error::Stopped);
}

async fn claim_items(mut task: AppTask, queue: AnyQueue, has_poison: bool) {
    let member = task.draw_member_id();
    let mut batches = queue.delivery_batches(task.random.pick(&[1, 1, 3]));
    while let Some(batch) = task.expect_item("deliveries", batches.next().await) {
        let items: Vec<_> = batch
            .iter()
            .map(|delivery| to_text(delivery.item()))
            .collect();
        let report = |task: &AppTask, event| {
            for item in &items {
                task.report(AppReport::Item(item.clone(), event));
            }
        };
        report(&task, ItemReport::Delivered);
        report_claims(&task, &batch);
        if task.draw_mishap(200) {
            sleep(task.random.exponential_delay(task.think_time / 2)).await;
            report_claims(&task, &batch);
        }
        let is_poison = has_poison && items.iter().any(|item| item.ends_with(POISON_SUFFIX));
        if task.draw_mishap(if is_poison { 1_000 } else { 150 }) {
            for delivery in batch {
                task.report(AppReport::Returned(ReturnReport {
                    item: to_text(delivery.item()),
                    member: member.clone(),
                    starts_max: STARTS_MAX,
                }));
                task.release_or_drop(delivery).await;
            }
            continue;
        }
        report(&task, ItemReport::Processed);
        if task
            .allow_loss("ack", Delivery::ack_all(batch).await)
            .is_some()
        {
            report(&task, ItemReport::Removed);
        }
    }
}

fn report_claims(task: &AppTask, batch: &[Delivery]) {
    for delivery in batch.iter().filter(|delivery| delivery.is_held()) {
        let claim = HeldResource::exclusive(to_text(delivery.item()), delivery.token());
        task.report(AppReport::Holding(claim));
    }
}

/// Fills and empties queues that no other application uses. Consumers that compete may take the
/// items in another order.
pub(super) async fn use_private_queues(mut task: AppTask) {
    task.think_time *= 4;
    while task.wait_think_time().await {
        let kind = task.random.pick(&[QueueKind::Plain, QueueKind::Priority]);
        let emptied = fill_and_empty_queue(&mut task, kind).await;
        task.allow_loss("private queue", emptied);
    }
}

async fn fill_and_empty_queue(task: &mut AppTask, kind: QueueKind) -> Result<()> {
    // Only the session that has added the items is sure to see all of them.
    let session = task.zk.live_session().await?;
    let path = format!("{QUEUES_ROOT}/{}", task.draw_member_id());
    let queue = AnyQueue::new(&session, kind, path, QueueOptions::default());
    let mut items = [(); 3].map(|()| draw_item(task));
    for (rank, item) in &items {
        queue.put(*rank, item).await?;
    }
    if kind == QueueKind::Priority {
        items.sort_by_key(|(rank, _)| *rank);
    }
    let mut batches = queue.item_batches(1);
    for (_, expected) in items {
        let batch = batches.next().await.ok_or(Error::Stopped)??;
        task.report(AppReport::NextItem {
            expected,
            taken: to_text(&batch.concat()),
        });
    }
    Ok(())
}

/// Draws an item, and the rank that determines its priority or its delay.
fn draw_item(task: &mut AppTask) -> (u8, String) {
    let rank = u8::try_from(task.random.below(RANKS.into())).expect("it is below RANKS");
    (rank, format!("item-{:014x}", task.draw_unique_number()))
}

fn to_text(item: &[u8]) -> String {
    String::from_utf8_lossy(item).into_owned()
}

#[derive(Debug, Clone)]
enum AnyQueue {
    Plain(Queue),
    Priority(PriorityQueue),
    Delay(DelayQueue),
}

impl AnyQueue {
    fn new(zk: &Handle, kind: QueueKind, path: String, options: QueueOptions) -> Self {
        match kind {
            QueueKind::Plain => Self::Plain(Queue::with_options(zk, path, options)),
            QueueKind::Priority => Self::Priority(PriorityQueue::with_options(zk, path, options)),
            QueueKind::Delay => Self::Delay(DelayQueue::with_options(zk, path, options)),
        }
    }

    async fn put(&self, rank: u8, item: &str) -> Result<()> {
        match self {
            Self::Plain(queue) => queue.put(item).await,
            Self::Priority(queue) => queue.put(rank.into(), item).await,
            Self::Delay(queue) => queue.put_after(DELAY_PER_RANK * rank.into(), item).await,
        }
    }

    fn item_batches(&self, count: usize) -> ItemBatches {
        match self {
            Self::Plain(queue) => queue.item_batches(count),
            Self::Priority(queue) => queue.item_batches(count),
            Self::Delay(queue) => queue.item_batches(count),
        }
    }

    fn delivery_batches(&self, count: usize) -> DeliveryBatches {
        match self {
            Self::Plain(queue) => queue.delivery_batches(count),
            Self::Priority(queue) => queue.delivery_batches(count),
            Self::Delay(queue) => queue.delivery_batches(count),
        }
    }
}
