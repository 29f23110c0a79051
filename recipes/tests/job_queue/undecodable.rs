//! Jobs that a worker cannot decode cost its other jobs little, and hide no new job.

use zk_recipes::simulation::take_znode_visits;

use super::*;
use crate::common::{start_direct_and_proxied, start_with_client, use_test_runtime};

/// Returns when the worker has skipped `count` jobs, and has finished a good job behind them.
async fn skip_undecodable_jobs(zk: &Client, worker: &mut TestWorker, count: usize) {
    let texts = JobQueue::new(zk, "/jobs");
    texts.put_all(&vec!["a new kind"; count]).await.unwrap();
    let jobs = open_jobs(zk, JobQueueOptions::default());
    jobs.put(&0).await.unwrap();
    worker.next_attempt().await.finish();
    wait_for_counts(&jobs, [count, 0, 0, 0]).await;
}

#[tokio::test]
async fn the_work_for_a_good_job_does_not_grow_with_the_undecodable_jobs() {
    use_test_runtime();
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, JobQueueOptions::default().concurrency(1));
    let mut worker = TestWorker::start(&jobs);
    skip_undecodable_jobs(&zk, &mut worker, 300).await;

    let _earlier = take_znode_visits();
    jobs.put_all(&[1, 2, 3]).await.unwrap();
    for _ in 0..3 {
        worker.next_attempt().await.finish();
    }
    let visits = take_znode_visits();
    assert!((3..100).contains(&visits), "{visits}");
}

#[tokio::test]
async fn a_new_job_with_the_name_of_a_skipped_one_runs() {
    for sees_events in [true, false] {
        let (_server, zk, client) = start_direct_and_proxied().await;
        let options = JobQueueOptions::default().concurrency(1);
        let mut worker = TestWorker::start(&open_jobs(&client.zk, options));
        skip_undecodable_jobs(&zk, &mut worker, 3).await;
        let jobs = open_jobs(&zk, JobQueueOptions::default());
        jobs.put(&0).await.unwrap();
        let running = worker.next_attempt().await;

        let outage = (!sees_events).then(|| {
            let refusal = client.proxy.refuse_connections();
            client.proxy.cut_connections();
            refusal
        });
        zk.delete_all("/jobs/ready").await.unwrap();
        jobs.put_all(&[1, 2, 3]).await.unwrap();
        drop(outage);
        running.finish();
        for args in [1, 2, 3] {
            let attempt = worker.next_attempt().await;
            assert_eq!(attempt.id(), (args, 1));
            attempt.finish();
        }
    }
}
