//! Jobs share their round trips and requests, and no job depends on its neighbours.

use std::future::ready;
use std::time::{Duration, SystemTime};

use futures::future::{join_all, try_join_all};
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use zk_client::Client;
use zk_recipes::job_queue::{JobQueueOptions, JobState};
use zk_testkit::{Direction, FrameContent, OpCode};

use super::{TestWorker, open_jobs, read_counts, read_only_job, wait_for_counts};
use crate::common::clock::{freeze_clock, start_server_on_real_clock};
use crate::common::{
    ProxiedClient, connect_to, or_timeout, run_until_blocked, start_direct_and_proxied,
    start_with_client, use_test_runtime,
};

/// The requests of a client, without those that only keep its session or count its rounds.
fn count_requests(client: &ProxiedClient) -> usize {
    let frames = client.proxy.frames();
    let requests = frames.iter().filter(|frame| {
        matches!(frame.content, FrameContent::Request { .. })
            && !frame.is_request(OpCode::SYNC)
            && !frame.is_request(OpCode::PING)
    });
    requests.count()
}

async fn read_done_count(zk: &Client) -> i32 {
    zk.exists("/jobs/done").await.unwrap().unwrap().version
}

#[tokio::test]
async fn a_backlog_takes_a_few_rounds_and_requests_for_each_batch() {
    const JOBS: usize = 64 * 20;
    use_test_runtime();
    let (_server, zk, client) = start_direct_and_proxied().await;
    let options = JobQueueOptions::default().concurrency(64);
    let jobs = open_jobs(&zk, options.clone());
    jobs.put_all(&[0; JOBS]).await.unwrap();

    let all_begun = Notify::new();
    let mut begun = 0;
    let handler = |_| {
        begun += 1;
        if begun == JOBS {
            all_begun.notify_one();
        }
        ready(Ok(()))
    };
    let worker = open_jobs(&client.zk, options);
    let run = worker.run(all_begun.notified(), handler);
    let (ran, rounds) = or_timeout(client.proxy.count_rounds(&client.zk, run)).await;
    ran.unwrap();

    // The start of the worker takes the rest.
    assert!(rounds <= 20 * 4 + 30, "{rounds}");
    assert_eq!(read_counts(&jobs).await, [0; 4]);
    assert_eq!(read_done_count(&zk).await, 1 + i32::try_from(JOBS).unwrap());
    // On a slow machine, a worker also watches each claim that lasts.
    let requests = count_requests(&client) - count_watch_requests(&client);
    assert!(requests <= JOBS * 3 / 10, "{requests}");
}

fn count_watch_requests(client: &ProxiedClient) -> usize {
    let ops = [OpCode::EXISTS, OpCode::REMOVE_WATCHES];
    ops.map(|op| client.count_requests(op)).iter().sum()
}

#[tokio::test]
async fn a_lost_claim_or_a_slow_job_holds_back_no_other_job_of_its_batch() {
    for has_extensions in [true, false] {
        let (server, zk) = start_with_client().await;
        let client = match has_extensions {
            true => ProxiedClient::connect(&server).await,
            false => ProxiedClient::connect_without_extensions(&server).await,
        };
        let jobs = open_jobs(&zk, JobQueueOptions::default());
        jobs.put_all(&[0, 1, 2, 3, 4, 5, 6, 7]).await.unwrap();
        let mut worker = TestWorker::start(&open_jobs(&client.zk, JobQueueOptions::default()));
        let mut attempts = Vec::new();
        while attempts.len() < 8 {
            attempts.push(worker.next_attempt().await);
        }
        let slow = attempts.remove(0);
        let done_before = read_done_count(&zk).await;

        // The first finish is on its way while the others gather. Another worker has the last job.
        let outage = client.isolate();
        let stolen = attempts[6].job.path().to_owned();
        zk.delete(&stolen).await.unwrap();
        zk.create(&stolen, "").ephemeral().await.unwrap();
        for attempt in attempts {
            attempt.finish();
        }
        drop(outage);

        wait_for_counts(&jobs, [0, 2, 0, 0]).await;
        assert_eq!(read_done_count(&zk).await, done_before + 6);
        slow.finish();
        worker.stop().await;
        assert_eq!(read_only_job(&jobs, JobState::Running).await.args, "7");
    }
}

#[tokio::test]
async fn a_job_begins_only_when_the_result_of_the_last_one_in_its_slot_is_stored() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let jobs = open_jobs(&zk, JobQueueOptions::default());
    jobs.put_all(&[1, 2, 3]).await.unwrap();
    let options = JobQueueOptions::default().concurrency(1);
    let mut worker = TestWorker::start(&open_jobs(&client.zk, options));
    for remaining in [3, 2, 1] {
        let attempt = worker.next_attempt().await;
        assert_eq!(read_counts(&jobs).await, [remaining - 1, 1, 0, 0]);
        let lost = client.proxy.drop_request(OpCode::MULTI);
        attempt.finish();
        or_timeout(lost.wait_until_triggered()).await;
    }
    wait_for_counts(&jobs, [0; 4]).await;
}

#[tokio::test]
async fn waiting_puts_share_one_count() {
    use_test_runtime();
    let (_server, _zk, client) = start_direct_and_proxied().await;
    let jobs = open_jobs(&client.zk, JobQueueOptions::default().max_jobs(1000));
    let put_four = || async {
        for args in 0..4 {
            jobs.put(&args).await.unwrap();
        }
    };
    or_timeout(join_all((0..64).map(|_| put_four()))).await;
    let puts = join_all((0..64).map(|_| put_four()));
    let (_, rounds) = or_timeout(client.proxy.count_rounds(&client.zk, puts)).await;
    assert!(rounds <= 25, "{rounds}");
    assert_eq!(read_counts(&jobs).await, [512, 0, 0, 0]);
}

#[tokio::test]
async fn puts_that_share_a_count_fill_the_queue_exactly() {
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, JobQueueOptions::default().max_jobs(10));
    let put = async |args| jobs.put(&args).await.map(|_| args).unwrap();
    let mut puts = FuturesUnordered::from_iter((0..64).map(put));
    for _ in 0..10 {
        or_timeout(puts.next()).await.unwrap();
    }
    assert_eq!(run_until_blocked(&zk, puts.next()).await, None);
    assert_eq!(read_counts(&jobs).await, [10, 0, 0, 0]);

    // The puts that were cancelled take no room, and add no job.
    drop(puts);
    jobs.purge(JobState::Ready).await.unwrap();
    or_timeout(jobs.put_all(&[0; 10])).await.unwrap();
    assert_eq!(read_counts(&jobs).await, [10, 0, 0, 0]);
}

/// The clock stands still, so a slow machine lets no worker take over.
#[tokio::test(start_paused = true)]
async fn workers_that_find_due_jobs_together_leave_their_moves_to_one() {
    const JOBS: usize = 400;
    let _clock = freeze_clock();
    let server = start_server_on_real_clock().await;
    let zk = connect_to(&server).await;
    for directory in ["running", "dead", "done"] {
        zk.ensure(format!("/jobs/{directory}")).await.unwrap();
    }
    let jobs = open_jobs(&zk, JobQueueOptions::default());
    let past = SystemTime::UNIX_EPOCH + Duration::from_secs(1);
    let puts = (0..JOBS).map(|_| jobs.put_at(past, &0));
    try_join_all(puts).await.unwrap();
    jobs.pause().await.unwrap();

    let clients: [_; 10] = ProxiedClient::connect_many(&server).await;
    let start = clients
        .each_ref()
        .map(|client| client.proxy.pause_frames(Direction::ToServer));
    let mut workers = JoinSet::new();
    for client in &clients {
        let jobs = open_jobs(&client.zk, JobQueueOptions::default());
        let never = std::future::pending::<()>();
        workers.spawn(async move { jobs.run(never, |_| ready(Ok(()))).await });
    }
    drop(start);
    or_timeout(async { while jobs.stats().await.unwrap().ready < JOBS {} }).await;

    // A move reads the ACL of its job.
    let reads = clients.map(|client| client.count_requests(OpCode::GET_ACL));
    assert!(reads.iter().sum::<usize>() <= 3 * JOBS, "{reads:?}");
}
