//! A job carries its meta through all its states.

use std::time::Duration;

use zk_recipes::JobError;
use zk_recipes::job_queue::{JobMeta, JobState};

use super::{TestWorker, open_jobs, quick_retries, read_only_job, wait_for_counts};
use crate::common::start_with_client;

#[tokio::test]
async fn meta_survives_a_delay_a_failure_a_snooze_and_a_dead_letter() {
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, quick_retries());
    let meta = JobMeta::from([("trace \"id\"".to_owned(), "é\n".to_owned())]);
    let producer = jobs.with_meta(meta.clone());
    let id = producer.put_after(Duration::from_millis(1), &7).await;

    // A hook that panics must not cost the attempt.
    let mut worker = TestWorker::start(&jobs.with_span_hook(|_, _| panic!("no tracer")));
    let snooze = JobError::snooze(Duration::ZERO);
    for error in ["failed".into(), snooze, JobError::permanent("hopeless")] {
        let attempt = worker.next_attempt().await;
        assert_eq!(attempt.job.meta(), &meta);
        attempt.fail(error);
    }
    wait_for_counts(&jobs, [0, 0, 0, 1]).await;
    assert_eq!(read_only_job(&jobs, JobState::Dead).await.meta, meta);
    assert_eq!(jobs.retry(id.unwrap()).await, Ok(true));
    assert_eq!(worker.next_attempt().await.job.meta(), &meta);
}

#[tokio::test]
async fn only_the_clone_with_meta_adds_it_and_its_size_is_limited() {
    let (_server, zk) = start_with_client().await;
    let jobs = open_jobs(&zk, quick_retries());
    let too_large = jobs.with_meta([("key", "x".repeat(1 << 20))]);
    too_large.put(&0).await.unwrap_err();
    let producer = jobs.with_meta([("a", "1")]).with_meta([("b", "2")]);
    producer.put_all(&[1]).await.unwrap();
    let (txn, _) = producer.put_in_txn(zk.txn(), &[2]).await.unwrap();
    txn.await.unwrap();
    jobs.put(&3).await.unwrap();
    let ready = jobs.list(JobState::Ready, 10).await.unwrap();
    let counts = Vec::from_iter(ready.iter().map(|job| job.meta.len()));
    assert_eq!(counts, [2, 2, 0]);
}
