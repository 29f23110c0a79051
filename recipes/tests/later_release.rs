//! The znodes of a later release have further fields and variants. During a rolling upgrade, this
//! release must go on working with them, and must not erase what it does not know.

use std::future::pending;
use std::time::Duration;

use serde_json::{Value, json};
use zk_client::{CancellationToken, Client};
use zk_recipes::cron::{CronStatus, RunResult};
use zk_recipes::discovery::ServiceType;
use zk_recipes::job_queue::JobState;
use zk_recipes::tasks::{Decision, Standby, TaskPoolOptions};
use zk_recipes::{
    Config, ConfigStore, CronJob, JobError, JobQueue, Registry, Schedule, TaskPool, TimeLease,
    TwoPhaseCommit,
};

use crate::common::or_timeout;

const HOUR: Duration = Duration::from_secs(3600);

async fn write_json(zk: &Client, path: &str, json: &Value) {
    zk.ensure(path).await.unwrap();
    zk.set(path, json.to_string()).await.unwrap();
}

async fn read_json(zk: &Client, path: &str) -> Value {
    serde_json::from_slice(&zk.get(path).await.unwrap().data).unwrap()
}

async fn add_later_field(zk: &Client, path: &str) {
    let mut json = read_json(zk, path).await;
    let fields = json.as_object_mut().unwrap();
    fields.insert("later".to_owned(), json!([1]));
    write_json(zk, path, &json).await;
}

async fn first_child_path(zk: &Client, directory: &str) -> String {
    let names = zk.children(directory).await.unwrap().names;
    format!("{directory}/{}", names.first().unwrap())
}

fn later_run() -> Value {
    json!({
        "scheduled_at": "2020-01-01T00:00:00Z", "host": "new", "attempt": 1,
        "result": "cancelled", "cancelled_by": "ann",
    })
}

#[zk_testkit::test]
async fn a_schedule_keeps_a_run_with_an_unknown_result(zk: Client) {
    let stored = json!({ "schedule": "older", "last_run": later_run(), "later": [1] });
    write_json(&zk, "/job", &stored).await;
    let read_status = async || CronStatus::read(&zk, "/job").await.unwrap().unwrap();
    let last_run = read_status().await.last_run.unwrap();
    assert_eq!(last_run.result, RunResult::Unknown);

    let job = CronJob::new(&zk, "/job", "old", Schedule::every(300_000 * HOUR).unwrap());
    let is_adopted = async { while read_status().await.next_time.is_none() {} };
    or_timeout(job.run(is_adopted, |_| pending()))
        .await
        .unwrap();
    let stored = read_json(&zk, "/job").await;
    assert_eq!(stored["last_run"], later_run());
    assert_eq!(stored["later"], json!([1]));
}

#[zk_testkit::test]
async fn the_next_run_inherits_no_field_of_an_unknown_run(zk: Client) {
    write_json(
        &zk,
        "/job",
        &json!({ "schedule": "older", "last_run": later_run() }),
    )
    .await;
    let schedule = Schedule::every(Duration::from_millis(30)).unwrap();
    let job = CronJob::new(&zk, "/job", "old", schedule);
    let shutdown = CancellationToken::new();
    let run_once = job.run(shutdown.cancelled(), |_| {
        shutdown.cancel();
        async { Ok(()) }
    });
    or_timeout(run_once).await.unwrap();
    let stored = read_json(&zk, "/job").await;
    assert_eq!(stored["last_run"]["result"], "succeeded");
    assert_eq!(stored["last_run"].get("cancelled_by"), None);
}

#[zk_testkit::test]
async fn a_task_with_an_unknown_standby_has_a_worker(zk: Client) {
    let mut stored = json!({ "data": "copy", "standby": "zonal", "later": [1] });
    write_json(&zk, "/pool/tasks/orders", &stored).await;
    let options = TaskPoolOptions::default().settle(Duration::ZERO);
    let pool = TaskPool::with_options(&zk, "/pool", options);
    let mut tasks = pool.join("old");
    let guard = or_timeout(tasks.next()).await.unwrap().unwrap();
    assert_eq!(guard.task().data, "copy");
    assert_eq!(guard.task().standby, Standby::Cold);

    assert!(pool.pause("orders").await.unwrap());
    stored["paused"] = json!(true);
    assert_eq!(read_json(&zk, "/pool/tasks/orders").await, stored);
}

#[zk_testkit::test]
async fn an_instance_of_an_unknown_type_is_discovered(zk: Client) {
    let stored = json!({ "name": "web", "id": "a", "serviceType": "LEASED", "later": [1] });
    write_json(&zk, "/services/web/a", &stored).await;
    let registry: Registry = Registry::new(&zk, "/services");
    let instances = registry.instances("web").await.unwrap();
    assert_eq!(instances[0].service_type, ServiceType::default());

    let update = registry.update("web", "a", |instance| instance.port = Some(80));
    assert!(update.await.unwrap());
    let stored = read_json(&zk, "/services/web/a").await;
    assert_eq!(stored["serviceType"], "LEASED");
    assert_eq!(stored["later"], json!([1]));
}

#[zk_testkit::test]
async fn a_job_keeps_an_unknown_field_when_it_fails(zk: Client) {
    let jobs = JobQueue::<u8>::new(&zk, "/jobs");
    jobs.put(&7).await.unwrap();
    add_later_field(&zk, &first_child_path(&zk, "/jobs/ready").await).await;

    let is_dead = async { while jobs.list(JobState::Dead, 1).await.unwrap().is_empty() {} };
    let run = jobs.run(is_dead, async |_| Err(JobError::permanent("refused")));
    or_timeout(run).await.unwrap();
    let stored = read_json(&zk, &first_child_path(&zk, "/jobs/dead").await).await;
    assert_eq!(stored["args"], 7);
    assert_eq!(stored["later"], json!([1]));
}

#[zk_testkit::test]
async fn a_lease_with_an_unknown_field_is_respected_and_renewed(zk: Client) {
    let lease = |id, duration| TimeLease::new(&zk, "/lease", id, duration);
    let guard = lease("a", HOUR).acquire().await.unwrap();
    add_later_field(&zk, guard.path()).await;
    assert!(lease("b", HOUR).try_acquire().await.unwrap().is_none());
    assert!(lease("a", 2 * HOUR).try_acquire().await.unwrap().is_some());
    assert_eq!(read_json(&zk, guard.path()).await["later"], json!([1]));
}

#[zk_testkit::test]
async fn a_proposal_with_an_unknown_field_is_decided(zk: Client) {
    let commit = TwoPhaseCommit::new(&zk, "/commit");
    let site = async {
        let mut proposals = commit.join("a");
        let proposal = proposals.next().await.unwrap().unwrap();
        let path = format!("/commit/txns/{}", proposal.id());
        add_later_field(&zk, &path).await;
        assert_eq!(proposal.vote(true).await.unwrap(), Decision::Commit);
        assert_eq!(read_json(&zk, &path).await["later"], json!([1]));
    };
    let both = async { tokio::join!(commit.propose("", ["a"]), site) };
    assert_eq!(or_timeout(both).await.0.unwrap(), Decision::Commit);
}

#[zk_testkit::test]
async fn a_staged_value_with_an_unknown_field_is_used(zk: Client) {
    let store = ConfigStore::<u8>::new(&zk, "/settings");
    store.publish(&1).await.unwrap();
    store.stage(&2, 1.0).await.unwrap();
    add_later_field(&zk, "/settings/staged").await;
    let config = Config::<u8>::new(&zk, "/settings");
    assert_eq!(*config.ready().await.unwrap(), 2);
}
