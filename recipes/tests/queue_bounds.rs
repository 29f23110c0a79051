//! A queue keeps its limit and its delays, whatever other producers and wrong clocks do.

use std::future::poll_fn;
use std::pin::pin;
use std::time::{Duration, SystemTime};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use zk_recipes::job_queue::JobQueueOptions;
use zk_recipes::queue::QueueOptions;
use zk_recipes::simulation::with_time_of_day;
use zk_recipes::{DelayQueue, JobQueue, Queue};

use crate::common::{ProxiedClient, or_timeout, run_until_blocked, start_with_client};

const HOUR: Duration = Duration::from_hours(1);

#[tokio::test]
async fn producers_that_begin_together_exceed_the_limit_by_at_most_one_call_each() {
    const LIMIT: u32 = 20;
    const PRODUCERS: usize = 5;
    for (has_jobs, has_extensions) in [(false, true), (true, true), (false, false), (true, false)] {
        let (server, zk) = start_with_client().await;
        let mut producers = Vec::new();
        for _ in 0..PRODUCERS {
            let client = match has_extensions {
                true => ProxiedClient::connect(&server).await,
                false => ProxiedClient::connect_without_extensions(&server).await,
            };
            let items =
                Queue::with_options(&client.zk, "/q", QueueOptions::default().max_items(LIMIT));
            let jobs = JobQueue::with_options(
                &client.zk,
                "/q",
                JobQueueOptions::default().max_jobs(LIMIT),
            );
            producers.push((client, items, jobs));
        }
        let mut puts = FuturesUnordered::new();
        for (index, (_, items, jobs)) in producers.iter().enumerate() {
            puts.extend((0..LIMIT).map(|number| async move {
                match (has_jobs, index % 2) {
                    (false, _) => items.put("x").await,
                    (true, 0) => jobs.put(&number).await.map(drop),
                    (true, _) => jobs.put_at(SystemTime::UNIX_EPOCH, &number).await.map(drop),
                }
            }));
        }
        for _ in 0..LIMIT {
            or_timeout(puts.next()).await.unwrap().unwrap();
        }
        while let Some(put) = run_until_blocked(&zk, puts.next()).await.flatten() {
            put.unwrap();
        }

        let stats = JobQueue::<u32>::new(&zk, "/q").stats().await.unwrap();
        let count = Queue::new(&zk, "/q").len().await.unwrap() + stats.ready + stats.delayed;
        assert!(
            count <= LIMIT as usize + PRODUCERS,
            "{count} {has_jobs} {has_extensions}"
        );
    }
}

/// Runs `work` on a host whose clock shows `time`.
async fn at_time<T>(time: SystemTime, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    poll_fn(|context| with_time_of_day(time, || work.as_mut().poll(context))).await
}

#[tokio::test]
async fn no_wrong_clock_of_a_consumer_or_a_producer_delivers_an_item_early() {
    let (_server, zk) = start_with_client().await;
    let now = SystemTime::now();
    let (behind, ahead) = (now - 2 * HOUR, now + 2 * HOUR);
    for (number, (producer, consumer)) in [(now, ahead), (behind, now), (behind, ahead)]
        .into_iter()
        .enumerate()
    {
        let queue = DelayQueue::new(&zk, format!("/q{number}"));
        at_time(producer, queue.put_after(HOUR, "later"))
            .await
            .unwrap();
        queue.put_at(now - HOUR, "due").await.unwrap();
        let consume = async {
            let mut items = queue.items();
            assert_eq!(or_timeout(items.next()).await.unwrap().unwrap(), "due");
            assert_eq!(run_until_blocked(&zk, items.next()).await, None);
            assert!(
                run_until_blocked(&zk, queue.deliveries().next())
                    .await
                    .is_none()
            );
        };
        at_time(consumer, consume).await;
        assert_eq!(queue.len().await, Ok(1));
    }
}
