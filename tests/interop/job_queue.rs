//! A program in another language adds a job with one create, and our worker runs it. A retry keeps
//! the fields that only that program knows. An operator's calls work on both kinds of server.

use std::time::Duration;

use serde::Deserialize;
use tokio::sync::{mpsc, oneshot};
use zk_client::Client;
use zk_recipes::job_queue::{JobQueueOptions, JobState, JobStats};
use zk_recipes::{Job, JobError, JobQueue};
use zk_tests::{ServerKind, ServerProcess, ServerSettings};

use super::recipes::with_timeout;
use crate::common::{python_command, run_command};

const PATH: &str = "/jobs/resize";
const HOUR: Duration = Duration::from_secs(3600);

#[derive(Deserialize)]
struct Resize {
    image: u64,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_from_kazoo_is_retried_and_done_on_our_server() {
    run_job_from_kazoo(ServerKind::Ours).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_from_kazoo_is_retried_and_done_on_apaches_server() {
    run_job_from_kazoo(ServerKind::Apache).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_acts_on_the_jobs_on_apaches_server() {
    let directory = tempfile::tempdir().unwrap();
    let server = ServerProcess::start(ServerKind::Apache, &ServerSettings::new(directory.path()));
    let zk = Client::connect(&*server.address().to_string())
        .await
        .unwrap();
    let options = JobQueueOptions::default().backoff(HOUR).max_attempts(2);
    let queue = JobQueue::<u32>::with_options(&zk, PATH, options.max_dead_letters(3));
    let operator = async {
        let reminder = queue.put_after(HOUR, &0).await.unwrap();
        queue.put_all(&[1, 2, 3, 4, 5]).await.unwrap();
        wait_for_counts(&queue, [0, 0, 6, 0]).await;

        queue.pause().await.unwrap();
        assert_eq!(queue.retry_all(JobState::Delayed).await, Ok(5));
        assert_eq!(queue.delete(reminder).await, Ok(true));
        wait_for_counts(&queue, [5, 0, 0, 0]).await;
        assert!(queue.stats().await.unwrap().is_paused);
        queue.resume().await.unwrap();
        wait_for_counts(&queue, [0, 0, 0, 3]).await;

        queue.pause().await.unwrap();
        let dead = queue.list(JobState::Dead, 1).await.unwrap().remove(0);
        assert_eq!(queue.retry(dead.id).await, Ok(true));
        wait_for_counts(&queue, [1, 0, 0, 2]).await;
        assert_eq!(queue.purge(JobState::Ready).await, Ok(1));
        assert_eq!(queue.purge(JobState::Dead).await, Ok(2));
    };
    let worker = queue.run(operator, |_| async { Err("an outage".into()) });
    with_timeout("the operator is done", worker).await.unwrap();
}

/// Waits for these numbers of ready, running, delayed and dead jobs.
async fn wait_for_counts(queue: &JobQueue<u32>, expected: [usize; 4]) {
    loop {
        let stats = queue.stats().await.unwrap();
        if [stats.ready, stats.running, stats.delayed, stats.dead] == expected {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn run_job_from_kazoo(kind: ServerKind) {
    let directory = tempfile::tempdir().unwrap();
    let server = ServerProcess::start(kind, &ServerSettings::new(directory.path()));
    let address = server.address().to_string();
    run_command(python_command("kazoo_job.py", &address).arg(PATH), "");

    let zk = Client::connect(&*address).await.unwrap();
    let options = JobQueueOptions::default().backoff(Duration::from_millis(10));
    let queue = JobQueue::<Resize>::with_options(&zk, PATH, options);
    // The test decides the result of each attempt.
    let (sender, mut attempts) = mpsc::channel(1);
    let resize = |job: Job<Resize>| {
        let sender = sender.clone();
        async move {
            let (finish, result) = oneshot::channel::<Result<(), JobError>>();
            let attempt = (job.attempt(), job.args().image, finish);
            sender.send(attempt).await.unwrap();
            result.await.unwrap()
        }
    };
    let fail_once = async {
        let (attempt, image, finish) = attempts.recv().await.unwrap();
        assert_eq!((attempt, image), (1, 17));
        finish.send(Err("the disk is full".into())).unwrap();

        let (attempt, image, finish) = attempts.recv().await.unwrap();
        assert_eq!((attempt, image), (2, 17));
        let job = queue.list(JobState::Running, 1).await.unwrap().remove(0);
        assert_eq!(job.last_error.unwrap().message, "the disk is full");
        let node = zk.get(format!("{PATH}/ready/{}", job.name)).await.unwrap();
        let text = String::from_utf8_lossy(&node.data);
        let from_kazoo = r#"{"args": {"image": 17}, "trace": {"id": 1180591620717411303424}"#;
        assert!(text.starts_with(from_kazoo), "{text}");
        finish.send(Ok(())).unwrap();
    };
    let worker = with_timeout("the job is done", queue.run(fail_once, resize));
    worker.await.unwrap();
    assert_eq!(queue.stats().await.unwrap(), JobStats::default());
}
