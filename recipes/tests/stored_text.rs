//! The log shows no stored value, and no stored text begins a line of it.

use serde::Deserialize;
use serde_json::json;
use zk_client::{Client, Json, Parents};
use zk_recipes::job_queue::JobState;
use zk_recipes::queue::QueueOptions;
use zk_recipes::{Config, Ddns, JobError, JobQueue, Queue, Registry, TaskPool, TimeLease};

use crate::cache::wait_for_condition;
use crate::common::{or_timeout, start_with_client, use_test_runtime};
use crate::warnings::WarningLog;

const SECRET: &str = "CANARY";

#[derive(Debug, Clone, serde::Serialize, Deserialize)]
struct Login {
    password: String,
}

async fn store(zk: &Client, path: &str, data: impl ToString) {
    let create = zk.create(path, data.to_string());
    create.parents(Parents::Persistent).await.unwrap();
}

#[tokio::test]
async fn warnings_and_errors_have_the_path_and_the_position_but_no_data() {
    use_test_runtime();
    let (_server, zk) = start_with_client().await;
    let secret = json!(SECRET);
    for path in [
        "/c",
        "/c/staged",
        "/s/web/1",
        "/pool/tasks/t",
        "/lease/lease_holder",
    ] {
        store(&zk, path, &secret).await;
    }
    zk.set("/s/web", SECRET).await.unwrap();
    store(&zk, "/jobs/ready/qn-0000000000", &secret).await;
    JobQueue::new(&zk, "/jobs").put(&secret).await.unwrap();
    Queue::new(&zk, "/q").put(secret.to_string()).await.unwrap();

    let log = WarningLog::start();
    let config_error = Config::<Login>::new(&zk, "/c").ready().await.unwrap_err();
    let registry = Registry::<Login>::new(&zk, "/s");
    assert!(registry.instances("web").await.unwrap().is_empty());
    let update_error = registry.update("web", "1", |_| {}).await.unwrap_err();
    Ddns::new(&zk, "/s").ready().await.unwrap();
    assert!(
        TaskPool::new(&zk, "/pool")
            .status()
            .await
            .unwrap()
            .is_empty()
    );
    let lease = TimeLease::new(&zk, "/lease", "a", std::time::Duration::from_secs(60));
    let lease_error = lease.try_acquire().await.unwrap_err();

    let has_skipped_jobs = wait_for_condition(|| {
        let log = log.read();
        log.contains("cannot decode the job") && log.contains("a znode that is no job")
    });
    let jobs = JobQueue::<Login>::new(&zk, "/jobs");
    or_timeout(jobs.run(has_skipped_jobs, |_| async { Ok(()) }))
        .await
        .unwrap();
    let queue = Queue::<Login>::with_options(&zk, "/q", QueueOptions::default().codec(Json));
    let mut deliveries = queue.deliveries();
    tokio::select! {
        delivery = deliveries.next() => panic!("{delivery:?}"),
        () = wait_for_condition(|| log.read().contains("cannot decode the item")) => {}
    }

    let log = log.read();
    for path in [
        "/c",
        "/c/staged",
        "/s/web/1",
        "/pool/tasks/t",
        "/jobs/",
        "/q/",
    ] {
        let is_about_path = |line: &&str| line.contains(&format!("path=\"{path}"));
        let mut lines = log.lines().filter(is_about_path);
        let has_cause =
            |line: &str| line.contains("invalid type: string") && line.contains("column 8");
        assert!(lines.any(has_cause), "{path}: {log}");
    }
    let all = format!("{log} {config_error:?} {update_error:?} {lease_error:?}");
    assert!(
        all.contains("fixed address") && !all.contains(SECRET),
        "{all}"
    );
}

#[tokio::test]
async fn text_that_a_handler_or_a_check_quotes_stays_in_its_line() {
    use_test_runtime();
    let (_server, zk) = start_with_client().await;
    let text = "a\nFORGED \x1b[2J\u{9b}".to_owned();
    store(&zk, "/c", json!(text)).await;
    let jobs = JobQueue::<String>::new(&zk, "/jobs");
    jobs.put(&text).await.unwrap();

    let log = WarningLog::start();
    let options =
        zk_recipes::config::ConfigOptions::default().check(|text: &String| Err(text.clone()));
    Config::with_options(&zk, "/c", options)
        .ready()
        .await
        .unwrap_err();
    let has_died = wait_for_condition(|| log.read().contains("dead letter"));
    let run = jobs.run(has_died, |job| async move {
        Err(JobError::permanent(job.args().clone()))
    });
    or_timeout(run).await.unwrap();

    let log = log.read();
    assert_eq!(
        log.matches(r"a\nFORGED \u{1b}[2J\u{9b}").count(),
        2,
        "{log}"
    );
    assert!(
        !log.contains("\nFORGED") && !log.contains(['\x1b', '\u{9b}']),
        "{log}"
    );
    // The job keeps the exact text.
    let dead = jobs.list(JobState::Dead, 1).await.unwrap().remove(0);
    assert_eq!(dead.last_error.unwrap().message, text);
}
