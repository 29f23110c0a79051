//! Background jobs: the worker, retries, dead letters, and two versions side by side.

use std::future::pending;
use std::time::{Duration, SystemTime};

use futures::FutureExt;
use futures::future::ready;
use tokio::sync::{Semaphore, mpsc};
use zk_client::{CancellationToken, Client, Json};
use zk_recipes::queue::{Deliveries, Delivery, QueueOptions};
use zk_recipes::simulation::with_time_of_day;
use zk_recipes::{DelayQueue, Error, JobError, PriorityQueue, Queue};
use zk_testkit::OpCode;

use crate::common::clock::{skip_time, start_server_on_real_clock};
use crate::common::{
    ProxiedClient, connect_to, or_timeout, run_until_blocked, start_direct_and_proxied,
    start_with_client, start_with_proxied_clients, use_test_runtime,
};
use crate::warnings::record_warnings;

const LONG_PAUSE: Duration = Duration::from_secs(600);

async fn next_delivery<T>(deliveries: &mut Deliveries<T>) -> Delivery<T> {
    or_timeout(deliveries.next()).await.unwrap().unwrap()
}

async fn wait_for_children(zk: &Client, path: &str, count: i32) {
    let read_count = async || zk.exists(path).await.unwrap().map(|stat| stat.num_children);
    or_timeout(async { while read_count().await != Some(count) {} }).await;
}

fn counting_queue(zk: &Client, deliveries_max: u32) -> Queue {
    let options = QueueOptions::default().deliveries_max(deliveries_max);
    Queue::with_options(zk, "/q", options)
}

#[tokio::test]
async fn a_worker_claims_only_what_it_can_begin_and_lets_its_jobs_finish() {
    let (_server, zk) = start_with_client().await;
    let options = QueueOptions::default().shutdown_grace(Duration::MAX);
    let queue = Queue::with_options(&zk, "/q", options);
    queue.put_all([""; 5]).await.unwrap();

    static MAY_END: Semaphore = Semaphore::const_new(0);
    let shutdown = CancellationToken::new();
    let (begun_sender, mut begun) = mpsc::unbounded_channel();
    let worker = queue.work(2, shutdown.clone(), |_| {
        begun_sender.send(()).unwrap();
        async {
            MAY_END.acquire().await?.forget();
            Ok(())
        }
    });
    let stop = async {
        begun.recv().await;
        begun.recv().await;
        assert!(run_until_blocked(&zk, begun.recv()).await.is_none());
        assert_eq!(zk.children("/q-claims").await.unwrap().names.len(), 2);
        shutdown.cancel();
        MAY_END.add_permits(5);
    };
    or_timeout(async { tokio::join!(worker, stop) })
        .await
        .0
        .unwrap();
    assert_eq!(queue.len().await, Ok(3));
}

#[tokio::test]
async fn a_stopping_worker_gives_its_job_back_without_a_pause_or_a_count() {
    let (_server, zk) = start_with_client().await;
    let options = QueueOptions::default().shutdown_grace(Duration::ZERO);
    let options = options.redelivery_pause(LONG_PAUSE).deliveries_max(2);
    let queue = Queue::with_options(&zk, "/q", options);
    queue.put("job").await.unwrap();
    let first = next_delivery(&mut queue.deliveries()).await;
    let at_once = JobError::retry_after(Duration::ZERO, "busy");
    first.fail(at_once).await.unwrap();

    for _restart in 0..3 {
        let shutdown = CancellationToken::new();
        let worker = queue.work(1, shutdown.clone(), |job| {
            assert_eq!(
                (job.earlier_deliveries(), &job.item()[..]),
                (1, &b"job"[..])
            );
            shutdown.cancel();
            pending()
        });
        or_timeout(worker).await.unwrap();
    }
    assert_eq!(queue.dead_letters().await, Ok(Vec::new()));
}

#[tokio::test]
async fn a_worker_stops_without_a_connection() {
    let server = start_server_on_real_clock().await;
    let client = ProxiedClient::connect(&server).await;
    let queue = Queue::new(&client.zk, "/q");
    queue.put("job").await.unwrap();
    let shutdown = CancellationToken::new();
    let mut outage = None;
    let worker = queue.work(1, shutdown.clone(), |_| {
        outage = Some(client.isolate());
        shutdown.cancel();
        ready(Ok(()))
    });
    let pass_time = async {
        shutdown.cancelled().await;
        loop {
            tokio::task::yield_now().await;
            skip_time(Duration::from_secs(1));
        }
    };
    tokio::select! {
        stopped = or_timeout(worker) => stopped.unwrap(),
        () = pass_time => {}
    }
}

#[tokio::test]
async fn a_worker_ends_only_with_its_client_or_an_invalid_argument() {
    let (_server, zk) = start_with_client().await;
    let queue = Queue::new(&zk, "/q");
    let work = |jobs_max| queue.work(jobs_max, CancellationToken::new(), |_| ready(Ok(())));
    assert!(matches!(work(0).await, Err(Error::InvalidArgument { .. })));
    let (ended, _) = tokio::join!(or_timeout(work(1)), zk.close(Duration::MAX));
    assert!(ended.unwrap_err().session_end().is_some());
}

#[tokio::test]
async fn the_last_failure_makes_a_dead_letter_and_logs_its_error() {
    use_test_runtime();
    let (_server, zk) = start_with_client().await;
    let options = QueueOptions::default().redelivery_pause(Duration::from_millis(1));
    let queue = Queue::with_options(&zk, "/q", options.deliveries_max(2));
    let items = ["error", "panic", "early panic", "hopeless", "good"];
    queue.put_all(items).await.unwrap();

    let mut attempts = 0;
    let shutdown = CancellationToken::new();
    let worker = queue.work(1, shutdown.clone(), |job| {
        attempts += 1;
        assert_ne!(job.item(), "early panic");
        async move {
            match &job.item()[..] {
                b"error" => Err("the disk is full".into()),
                b"panic" => panic!("a bug"),
                b"hopeless" => Err(JobError::permanent("no such user")),
                _ => Ok(()),
            }
        }
    });
    let stop = wait_for_children(&zk, "/q", 0).map(|()| shutdown.cancel());
    let log = record_warnings(async { tokio::join!(worker, stop).0.unwrap() }).await;

    assert_eq!(attempts, 2 + 2 + 2 + 1 + 1);
    assert_eq!(queue.dead_letters().await.unwrap().len(), 4);
    for cause in ["the disk is full", "panicked: a bug", "no such user"] {
        let is_reported = |line: &str| line.contains("giving up") && line.contains(cause);
        assert!(log.lines().any(is_reported), "{cause}: {log}");
    }
}

#[tokio::test]
async fn a_named_delay_holds_for_other_hosts_until_the_consumer_stops() {
    let (server, zk) = start_with_client().await;
    let (own, other) = (
        Queue::new(&zk, "/q"),
        Queue::new(&connect_to(&server).await, "/q"),
    );
    own.put_all(["first", "second"]).await.unwrap();
    let first = next_delivery(&mut own.deliveries()).await;
    let term = first.observe();
    let error = JobError::retry_after(LONG_PAUSE, "too many requests");
    first.fail(error).await.unwrap();
    assert!(!term.is_held());

    let mut deliveries = other.deliveries();
    let second = next_delivery(&mut deliveries).await;
    assert_eq!(second.item(), "second");
    assert!(run_until_blocked(&zk, deliveries.next()).await.is_none());
    drop(own);
    assert_eq!(next_delivery(&mut deliveries).await.item(), "first");
}

#[tokio::test]
async fn many_failing_items_do_not_delay_a_consumer_that_is_alone() {
    let (_server, zk) = start_with_client().await;
    let queue = Queue::with_options(
        &zk,
        "/q",
        QueueOptions::default().redelivery_pause(LONG_PAUSE),
    );
    queue.put_all(["bad"; 150]).await.unwrap();
    queue.put("good").await.unwrap();
    let mut deliveries = queue.deliveries();
    or_timeout(async { while next_delivery(&mut deliveries).await.item() == "bad" {} }).await;
}

#[tokio::test]
async fn an_item_that_has_failed_on_another_host_comes_alone() {
    let (server, zk) = start_with_client().await;
    let other = counting_queue(&connect_to(&server).await, 5);
    other.put_all(["bad", "1", "2"]).await.unwrap();
    drop(next_delivery(&mut other.deliveries()).await);
    wait_for_children(&zk, "/q-claims", 0).await;

    let mut batches = counting_queue(&zk, 5).delivery_batches(3);
    for expected in [&["1", "2"][..], &["bad"]] {
        let batch = or_timeout(batches.next()).await.unwrap().unwrap();
        assert!(batch.iter().map(Delivery::item).eq(expected));
        Delivery::ack_all(batch).await.unwrap();
    }
}

#[tokio::test]
async fn a_claim_that_nobody_collects_returns_and_does_not_count() {
    let server = start_server_on_real_clock().await;
    let client = ProxiedClient::connect(&server).await;
    let queue = counting_queue(&client.zk, 1);
    queue.put("job").await.unwrap();
    let mut unpolled = queue.deliveries();
    while client
        .zk
        .exists("/q-claims/queue-0000000000")
        .await
        .unwrap()
        .is_none()
    {
        assert!(unpolled.next().now_or_never().is_none());
    }
    assert!(
        run_until_blocked(&client.zk, pending::<()>())
            .await
            .is_none()
    );

    skip_time(Duration::from_secs(1));
    let job = next_delivery(&mut queue.deliveries()).await;
    assert_eq!(job.earlier_deliveries(), 0);
    job.ack().await.unwrap();
    assert!(
        run_until_blocked(&client.zk, unpolled.next())
            .await
            .is_none()
    );
}

#[tokio::test]
async fn an_old_version_leaves_a_new_kind_of_item_to_the_others() {
    let (server, zk) = start_with_client().await;
    let options = QueueOptions::default().deliveries_max(1).codec(Json);
    let old = Queue::<u32>::with_options(&zk, "/q", options.clone());
    let new = Queue::<i32>::with_options(&connect_to(&server).await, "/q", options);
    new.put_all(&[-1, 1, 2]).await.unwrap();

    assert_eq!(or_timeout(old.items().next()).await, Some(Ok(1)));
    let restarted = Queue::<u32>::with_options(&zk, "/q", QueueOptions::default().codec(Json));
    let known = next_delivery(&mut restarted.deliveries()).await;
    assert_eq!(*known.item(), 2);
    let unknown = next_delivery(&mut new.deliveries()).await;
    assert_eq!((*unknown.item(), unknown.earlier_deliveries()), (-1, 0));
}

/// The age of a delayed item begins when it is due.
#[test]
fn an_item_that_nobody_can_decode_dies_a_day_after_it_is_due() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let (hour, start) = (Duration::from_secs(3600), SystemTime::now());
    for (hours, is_dead) in [(49, false), (73, true)] {
        let check = async {
            use_test_runtime();
            let (_server, zk) = start_with_client().await;
            let bytes = DelayQueue::new(&zk, "/q");
            bytes.put_at(start + 48 * hour, "text").await.unwrap();
            bytes.put_at(start + 49 * hour, "7").await.unwrap();
            let options = QueueOptions::default().codec(Json);
            let numbers = DelayQueue::<u32>::with_options(&zk, "/q", options);
            assert_eq!(*next_delivery(&mut numbers.deliveries()).await.item(), 7);
            assert_eq!(
                bytes.dead_letters().await.unwrap().len(),
                usize::from(is_dead)
            );
        };
        with_time_of_day(start + hours * hour, || runtime.block_on(check));
    }
}

#[tokio::test]
async fn a_dead_letter_is_put_back_once_with_its_priority() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let options = QueueOptions::default().deliveries_max(1);
    let [queue, other] =
        [&client.zk, &zk].map(|zk| PriorityQueue::with_options(zk, "/q", options.clone()));
    other.put_all([(1, "urgent"), (2, "later")]).await.unwrap();
    let first = next_delivery(&mut other.deliveries()).await;
    first.nack().await.unwrap();
    let [letter] = other.dead_letters().await.unwrap().try_into().unwrap();
    assert_eq!(letter.items, ["urgent"]);

    let lost = client.proxy.drop_reply(OpCode::MULTI);
    assert_eq!(or_timeout(queue.requeue(&letter)).await, Ok(true));
    or_timeout(lost.wait_until_triggered()).await;
    assert_eq!(other.requeue(&letter).await, Ok(false));
    assert_eq!(other.len().await, Ok(2));
    assert_eq!(
        next_delivery(&mut other.deliveries()).await.item(),
        "urgent"
    );
}

#[tokio::test]
async fn a_failure_without_a_limit_needs_no_write_to_the_item() {
    let (_server, [client]) = start_with_proxied_clients().await;
    let queue = Queue::new(&client.zk, "/q");
    queue.put("job").await.unwrap();
    let before = client.zk.exists("/q/queue-0000000000").await.unwrap();
    let mut deliveries = queue.deliveries();
    next_delivery(&mut deliveries).await.nack().await.unwrap();
    next_delivery(&mut deliveries)
        .await
        .release()
        .await
        .unwrap();
    assert_eq!(
        client.zk.exists("/q/queue-0000000000").await.unwrap(),
        before
    );
}
