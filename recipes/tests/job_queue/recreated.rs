//! A late write spares the jobs of a queue that was deleted and created again.

use std::collections::BTreeSet;
use std::future::pending;
use std::pin::pin;

use super::*;
use crate::common::{ProxiedClient, run_until_blocked, start_with_client, use_test_runtime};

/// Replaces the queue's jobs by new ones, which get the same names.
async fn refill(zk: &Client, deleted: &str) {
    zk.delete_all(deleted).await.unwrap();
    let jobs = open_jobs(zk, JobQueueOptions::default());
    jobs.put_all(&[100, 101, 102]).await.unwrap();
}

#[tokio::test]
async fn each_new_job_runs_whichever_request_of_a_worker_is_late() {
    use_test_runtime();
    // Apache's server cannot check that `ready` alone is still the same.
    for (has_extensions, deleted) in [(true, "/jobs"), (true, "/jobs/ready"), (false, "/jobs")] {
        let (server, zk) = start_with_client().await;
        for steps in 0..10 {
            let client = match has_extensions {
                true => ProxiedClient::connect(&server).await,
                false => ProxiedClient::connect_without_extensions(&server).await,
            };
            let (sender, mut begun) = mpsc::unbounded_channel();
            let worker = open_jobs(&client.zk, quick_retries().max_attempts(2));
            let mut run = Box::pin(worker.run(pending::<()>(), |job| {
                sender.send(*job.args()).unwrap();
                ready(match job.args() {
                    2 => Err("this job moves".into()),
                    _ => Ok(()),
                })
            }));
            // The steps begin with the claim.
            let jobs = open_jobs(&zk, JobQueueOptions::default());
            jobs.put(&0).await.unwrap();
            tokio::select! {
                _ = &mut run => panic!("the worker has stopped"),
                () = wait_for_counts(&jobs, [0; 4]) => {}
            }
            assert!(run_until_blocked(&client.zk, &mut run).await.is_none());
            jobs.put_all(&[1, 2]).await.unwrap();
            let delayed = client
                .delay_nth_request(steps, pin!(&mut run), refill(&zk, deleted))
                .await;
            delayed.unwrap();
            let mut missing = BTreeSet::from([100, 101, 102]);
            while !missing.is_empty() {
                tokio::select! {
                    _ = &mut run => panic!("the worker has stopped"),
                    args = or_timeout(begun.recv()) => missing.remove(&args.unwrap()),
                };
            }
            drop(run);
            assert!(client.zk.close(Duration::MAX).await.session_closed);
            zk.delete_all("/jobs").await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_late_purge_deletes_no_job_of_a_new_queue() {
    use_test_runtime();
    let (server, zk) = start_with_client().await;
    let client = ProxiedClient::connect(&server).await;
    let [jobs, operator] = [&zk, &client.zk].map(|zk| open_jobs(zk, JobQueueOptions::default()));
    // Before its first step, the purge has seen nothing of the old queue.
    for steps in 1.. {
        zk.delete_all("/jobs").await.unwrap();
        jobs.put_all(&[1, 2]).await.unwrap();
        let mut purge = pin!(operator.purge(JobState::Ready));
        let delayed = client.delay_nth_request(steps, purge.as_mut(), refill(&zk, "/jobs"));
        if delayed.await.is_none() {
            assert!(steps > 2, "{steps}");
            break;
        }
        or_timeout(purge).await.unwrap();
        assert_eq!(read_counts(&jobs).await, [3, 0, 0, 0], "{steps}");
    }
}
