//! Scheduled jobs with several clients. The server's clock is real, so a test moves a job through
//! time by changing its status. The unit tests of the status cover long times.

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::{Arc, mpsc as sync_channel};
use std::time::{Duration, SystemTime};

use futures::future::{join_all, ready};
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::AbortOnDropHandle;
use zk_client::{CancellationToken, Client};
use zk_proto::Request;
use zk_recipes::cron::{CronOptions, CronRun, CronStatus, RunResult};
use zk_recipes::simulation::with_time_of_day;
use zk_recipes::{CronJob, Error, JobError, Result, Schedule};
use zk_testkit::{Frame, FrameContent, OpCode, TestServer};

use crate::common::clock::{skip_time, start_server_on_real_clock};
use crate::common::{
    ProxiedClient, assert_term_lost, connect_to, or_timeout, start_with_client,
    start_with_proxied_clients, use_test_runtime,
};
use crate::warnings::record_warnings;

const PATH: &str = "/job";
const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(86_400);
/// No test sees a time of this period pass. The first one is in the year 2066.
const LONG_PERIOD: Duration = Duration::from_secs(35_000 * 86_400);
const SHORT_PERIOD: Duration = Duration::from_millis(30);
const PAST_TIME: &str = "2020-01-01T00:00:00Z";

/// An attempt whose handler waits for the test.
struct Attempt {
    host: &'static str,
    run: CronRun,
    result: oneshot::Sender<Result<(), JobError>>,
}

impl Attempt {
    fn end(self, result: Result<(), JobError>) {
        self.result.send(result).unwrap();
    }
}

/// The instances of a job. Their handlers pass each attempt to the test.
struct Fleet {
    sender: mpsc::UnboundedSender<Attempt>,
    attempts: mpsc::UnboundedReceiver<Attempt>,
    options: CronOptions,
}

struct Instance {
    shutdown: CancellationToken,
    task: AbortOnDropHandle<Result<()>>,
}

impl Instance {
    async fn stop(self) {
        self.shutdown.cancel();
        or_timeout(self.task).await.unwrap().unwrap();
    }
}

impl Fleet {
    fn new(options: CronOptions) -> Self {
        let (sender, attempts) = mpsc::unbounded_channel();
        Self {
            sender,
            attempts,
            options,
        }
    }

    fn start(&self, zk: &Client, host: &'static str, period: Duration) -> Instance {
        let schedule = Schedule::every(period).unwrap();
        let job = CronJob::with_options(zk, PATH, host, schedule, self.options.clone());
        let (attempts, shutdown) = (self.sender.clone(), CancellationToken::new());
        let handler = move |run| {
            let (result, ended) = oneshot::channel();
            attempts.send(Attempt { host, run, result }).ok().unwrap();
            async { ended.await.expect("the test has dropped the attempt") }
        };
        let token = shutdown.clone();
        let task = tokio::spawn(async move { job.run(token.cancelled(), handler).await });
        Instance {
            shutdown,
            task: AbortOnDropHandle::new(task),
        }
    }

    /// Starts the instances `a` and `b` with the long period, and waits for the first attempt.
    async fn start_due_job(&mut self, a: &Client, b: &Client) -> (Attempt, [Instance; 2]) {
        make_due(a).await;
        let first = self.start(a, "a", LONG_PERIOD);
        let attempt = self.next().await;
        let second = self.start(b, "b", LONG_PERIOD);
        let count = async || a.children("/job/cron-election").await.unwrap().names.len();
        or_timeout(async { while count().await < 2 {} }).await;
        (attempt, [first, second])
    }

    async fn next(&mut self) -> Attempt {
        or_timeout(self.attempts.recv()).await.unwrap()
    }
}

fn rare_job(zk: &Client) -> CronJob {
    CronJob::new(zk, PATH, "host", Schedule::every(LONG_PERIOD).unwrap())
}

async fn write_status(zk: &Client, period: Duration, next_time: &str) {
    let schedule = Schedule::every(period).unwrap().to_string();
    let status = json!({ "schedule": schedule, "next_time": next_time, "newer": 1 });
    zk.ensure(PATH).await.unwrap();
    zk.set(PATH, status.to_string()).await.unwrap();
}

async fn make_due(zk: &Client) {
    write_status(zk, LONG_PERIOD, PAST_TIME).await;
}

async fn wait_for_status(zk: &Client, is_met: impl Fn(&CronStatus) -> bool) -> CronStatus {
    or_timeout(async {
        loop {
            if let Some(status) = CronStatus::read(zk, PATH).await.unwrap().filter(&is_met) {
                return status;
            }
        }
    })
    .await
}

async fn wait_for_result(zk: &Client, result: RunResult) -> CronStatus {
    let has_result = |status: &CronStatus| status.last_run.iter().any(|run| run.result == result);
    wait_for_status(zk, has_result).await
}

/// An instance watches the job while it waits for the next time. Its election sends other exists.
fn watches_job(frame: &Frame) -> bool {
    let FrameContent::Request { request, .. } = &frame.content else {
        return false;
    };
    matches!(request, Request::Exists { path, watch: true } if path == PATH)
}

/// Starts an instance, and stops it when it waits for the next time.
async fn start_and_stop(server: &TestServer, fleet: &Fleet) {
    let client = ProxiedClient::connect(server).await;
    let instance = fleet.start(&client.zk, "a", LONG_PERIOD);
    or_timeout(client.proxy.wait_for_frame(watches_job)).await;
    instance.stop().await;
    client.wait_for_replies().await;
}

#[tokio::test]
async fn the_first_start_waits_and_a_restart_does_not_repeat_the_job() {
    let (server, zk) = start_with_client().await;
    let mut fleet = Fleet::new(CronOptions::default());
    assert_eq!(CronStatus::read(&zk, PATH).await, Ok(None));
    start_and_stop(&server, &fleet).await;
    let status = CronStatus::read(&zk, PATH).await.unwrap().unwrap();
    assert_eq!(status.next_time, Some(SystemTime::UNIX_EPOCH + LONG_PERIOD));
    assert_eq!(status.last_run, None);

    make_due(&zk).await;
    let instance = fleet.start(&zk, "a", LONG_PERIOD);
    fleet.next().await.end(Ok(()));
    instance.stop().await;
    start_and_stop(&server, &fleet).await;
    assert!(fleet.attempts.is_empty());

    let stored: Value = serde_json::from_slice(&zk.get(PATH).await.unwrap().data).unwrap();
    assert_eq!(stored["last_run"]["scheduled_at"], PAST_TIME);
    assert_eq!(stored["last_run"]["result"], "succeeded");
    assert!(stored["last_run"]["duration"].is_string() && stored["last_success"].is_string());
    assert_eq!(stored["newer"], 1);
}

#[tokio::test]
async fn instances_that_restart_run_each_time_once() {
    let (server, zk) = start_with_client().await;
    let mut fleet = Fleet::new(CronOptions::default());
    let hosts = ["a", "b", "c"];
    let mut instances = std::collections::BTreeMap::new();
    for host in hosts {
        let client = connect_to(&server).await;
        instances.insert(host, fleet.start(&client, host, SHORT_PERIOD));
    }
    let (mut previous, mut previous_term) = (None, None::<zk_recipes::Term>);
    for round in 0..12 {
        let attempt = fleet.next().await;
        let (host, time) = (attempt.host, attempt.run.scheduled_at());
        let status = CronStatus::read(&zk, PATH).await.unwrap().unwrap();
        assert_eq!(status.next_time, Some(time + SHORT_PERIOD));
        assert!(previous.replace(time) < Some(time) && time <= SystemTime::now());
        assert_eq!(attempt.run.attempt(), 1);
        if let Some(term) = previous_term.replace(attempt.run.observe()) {
            assert!(term.fence(zk.txn()).await.is_err());
        }
        if round % 2 == 0 {
            let instance = instances.remove(host).unwrap();
            instance.shutdown.cancel();
            attempt.end(Ok(()));
            instance.stop().await;
            let client = connect_to(&server).await;
            instances.insert(host, fleet.start(&client, host, SHORT_PERIOD));
        } else {
            attempt.end(Ok(()));
        }
    }
}

#[tokio::test]
async fn another_instance_repeats_the_run_of_a_dead_one_and_only_one_completes_it() {
    let (server, [a, b]) = start_with_proxied_clients().await;
    let mut fleet = Fleet::new(CronOptions::default());
    let (first, _instances) = fleet.start_due_job(&a.zk, &b.zk).await;
    let _isolated = a.isolate();
    server.expire_session(a.zk.session().id()).await.unwrap();

    let second = fleet.next().await;
    assert_eq!((second.host, second.run.attempt()), ("b", 2));
    assert_eq!(second.run.scheduled_at(), first.run.scheduled_at());
    assert!(second.run.token() > first.run.token());
    let create = || b.zk.txn().op(b.zk.create("/report-", "").sequential());
    assert_term_lost(&first.run.complete(create()).await);

    let _lost = b.proxy.drop_reply(OpCode::MULTI);
    assert_eq!(second.run.complete(create()).await.unwrap().len(), 1);
    second.result.send(Err("too late".into())).unwrap();
    let status = wait_for_result(&b.zk, RunResult::Succeeded).await;
    assert_eq!(status.last_run.unwrap().attempt, 2);
    let names = b.zk.children("/").await.unwrap().names;
    let reports = names.iter().filter(|name| name.starts_with("report-"));
    assert_eq!(reports.count(), 1);
}

#[tokio::test]
async fn an_error_a_panic_and_work_max_each_fail_an_attempt() {
    let server = start_server_on_real_clock().await;
    let [a, b] = ProxiedClient::connect_many(&server).await;
    let timeout = Duration::from_secs(600);
    let options = CronOptions::default().backoff(Duration::from_millis(10));
    let mut fleet = Fleet::new(options.timeout(timeout));
    let (first, _instances) = fleet.start_due_job(&a.zk, &b.zk).await;
    first.end(Err("the database is away".into()));

    let second = fleet.next().await;
    assert_eq!((second.host, second.run.attempt()), ("b", 2));
    drop(second);

    let third = fleet.next().await;
    skip_time(timeout);
    let run = wait_for_result(&b.zk, RunResult::Failed)
        .await
        .last_run
        .unwrap();
    assert_eq!(run.attempt, 3);
    assert!(run.error.unwrap().contains("timeout"));
    assert_term_lost(&third.run.complete(b.zk.txn()).await);
}

#[tokio::test]
async fn a_shutdown_hands_the_run_over_without_using_up_an_attempt() {
    let (_server, [a, b]) = start_with_proxied_clients().await;
    let options = CronOptions::default().max_attempts(1);
    let mut fleet = Fleet::new(options.shutdown_grace(Duration::ZERO));
    let (first, [instance, _second]) = fleet.start_due_job(&a.zk, &b.zk).await;
    instance.stop().await;
    let second = fleet.next().await;
    assert_eq!((second.host, second.run.attempt()), ("b", 1));
    assert!(!first.run.is_held());
}

#[tokio::test]
async fn an_error_after_the_request_to_stop_uses_no_attempt() {
    let (_server, [a, b]) = start_with_proxied_clients().await;
    let options = CronOptions::default().max_attempts(1);
    let mut fleet = Fleet::new(options.shutdown_grace(DAY));
    let (first, [instance, _second]) = fleet.start_due_job(&a.zk, &b.zk).await;
    instance.shutdown.cancel();
    or_timeout(first.run.stopping()).await;
    first.run.commit(a.zk.txn()).await.unwrap();
    first.end(Err("the report is incomplete".into()));
    let second = fleet.next().await;
    assert_eq!((second.host, second.run.attempt()), ("b", 1));
}

#[tokio::test]
async fn another_instance_continues_after_the_timeout_of_a_handler_that_blocks_its_runtime() {
    let (server, zk) = start_with_client().await;
    make_due(&zk).await;
    let options = CronOptions::default().backoff(Duration::ZERO);
    let mut fleet = Fleet::new(options.clone());
    let options = options.timeout(Duration::from_millis(500));
    let schedule = Schedule::every(LONG_PERIOD).unwrap();
    let job = CronJob::with_options(&connect_to(&server).await, PATH, "a", schedule, options);

    let (unblock, unblocked) = sync_channel::channel::<()>();
    let (begun_sender, begun) = oneshot::channel();
    let thread = std::thread::spawn(move || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let shutdown = CancellationToken::new();
        let mut first = Some((begun_sender, unblocked, shutdown.clone().drop_guard()));
        let handler = |run: CronRun| {
            let (begun, unblocked, stop) = first.take().unwrap();
            begun.send(run.observe()).unwrap();
            async move {
                let _stop = stop;
                Ok(unblocked.recv()?)
            }
        };
        let runtime = runtime.enable_all().build().unwrap();
        runtime.block_on(job.run(shutdown.cancelled(), handler))
    });
    let blocked_term = or_timeout(begun).await.unwrap();
    let _instance = fleet.start(&zk, "b", LONG_PERIOD);
    let second = fleet.next().await;
    assert_eq!((second.host, second.run.attempt()), ("b", 2));
    blocked_term.fence(zk.txn()).await.unwrap_err();
    drop(unblock);
    thread.join().unwrap().unwrap();
}

#[tokio::test]
async fn the_latest_time_runs_once_after_a_long_run() {
    use_test_runtime();
    let (_server, [a, b]) = start_with_proxied_clients().await;
    let mut fleet = Fleet::new(CronOptions::default());
    let _instances = [&a, &b].map(|client| fleet.start(&client.zk, "host", SHORT_PERIOD));
    let long = fleet.next().await;
    tokio::time::sleep(4 * SHORT_PERIOD).await;
    assert!(fleet.attempts.is_empty());
    let log = record_warnings(async {
        let ended_at = SystemTime::now();
        long.end(Ok(()));
        assert!(fleet.next().await.run.scheduled_at() + SHORT_PERIOD > ended_at);
    });
    assert!(log.await.contains("skipping the times"));
}

#[tokio::test]
async fn a_run_that_outlasts_the_next_time_warns_once() {
    let server = start_server_on_real_clock().await;
    let zk = connect_to(&server).await;
    let mut fleet = Fleet::new(CronOptions::default());
    let log = record_warnings(async {
        let _instance = fleet.start(&zk, "a", SHORT_PERIOD);
        let _hanging = fleet.next().await;
        for _ in 0..3 {
            zk.sync("/").await.unwrap();
            skip_time(2 * SHORT_PERIOD);
        }
    });
    let log = log.await;
    assert_eq!(
        log.matches("outlasted the job's next time").count(),
        1,
        "{log}"
    );
    assert!(log.contains(PATH), "{log}");
}

#[tokio::test]
async fn a_time_beyond_the_starting_deadline_is_skipped_and_logged() {
    use_test_runtime();
    let (server, zk) = start_with_client().await;
    let fleet = Fleet::new(CronOptions::default().starting_deadline(DAY));
    make_due(&zk).await;
    let log = record_warnings(start_and_stop(&server, &fleet)).await;
    assert!(log.contains("starting_deadline") && log.contains(PAST_TIME) && log.contains(PATH));
    start_and_stop(&server, &fleet).await;
    assert!(fleet.attempts.is_empty());
}

#[tokio::test]
async fn a_due_time_of_an_old_schedule_is_skipped_and_logged() {
    use_test_runtime();
    let (server, zk) = start_with_client().await;
    let fleet = Fleet::new(CronOptions::default());
    write_status(&zk, DAY, PAST_TIME).await;
    let log = record_warnings(start_and_stop(&server, &fleet)).await;
    assert!(log.contains("old schedule") && log.contains(PAST_TIME));
    assert!(fleet.attempts.is_empty());
}

#[tokio::test]
async fn the_clock_of_an_instance_does_not_matter() {
    use_test_runtime();
    let (server, _zk) = start_with_client().await;
    let mut previous = SystemTime::now();
    for wrong_time in [previous + DAY, previous - DAY, previous + DAY] {
        let schedule = Schedule::every(SHORT_PERIOD).unwrap();
        let job = CronJob::new(&connect_to(&server).await, PATH, "host", schedule);
        let shutdown = CancellationToken::new();
        let mut running = pin!(job.run(shutdown.cancelled(), |run| {
            assert!(previous < run.scheduled_at() && run.scheduled_at() <= SystemTime::now());
            previous = run.scheduled_at();
            shutdown.cancel();
            ready(Ok(()))
        }));
        let running = poll_fn(|cx| with_time_of_day(wrong_time, || running.as_mut().poll(cx)));
        or_timeout(running).await.unwrap();
    }
}

/// A next time that is ahead of the clock, but too near to prove that the clock was corrected.
fn in_two_hours() -> String {
    humantime::format_rfc3339_seconds(SystemTime::now() + 120 * MINUTE).to_string()
}

#[tokio::test]
async fn a_job_far_in_the_future_continues_only_if_the_clock_of_its_instance_agrees() {
    use_test_runtime();
    let (server, zk) = start_with_client().await;
    let recorded = SystemTime::now() + 365 * DAY;
    let next_time = humantime::format_rfc3339(recorded).to_string();
    write_status(&zk, SHORT_PERIOD, &next_time).await;

    // For this instance, the server's clock is a year behind.
    let client = ProxiedClient::connect(&server).await;
    let schedule = Schedule::every(SHORT_PERIOD).unwrap();
    let job = CronJob::new(&client.zk, PATH, "host", schedule);
    let mut running = pin!(job.run(client.proxy.wait_for_frame(watches_job), |_| pending()));
    let running = poll_fn(|cx| with_time_of_day(recorded, || running.as_mut().poll(cx)));
    or_timeout(running).await.unwrap();
    let status = CronStatus::read(&zk, PATH).await.unwrap().unwrap();
    assert_eq!((status.next_time, status.last_run), (Some(recorded), None));

    let mut fleet = Fleet::new(CronOptions::default());
    let started_at = SystemTime::now();
    let _instance = fleet.start(&zk, "a", SHORT_PERIOD);
    let scheduled_at = fleet.next().await.run.scheduled_at();
    assert!((started_at..=SystemTime::now()).contains(&scheduled_at));
}

#[tokio::test]
async fn a_job_in_the_future_warns_and_follows_its_reset() {
    use_test_runtime();
    let (server, zk) = start_with_client().await;
    let mut fleet = Fleet::new(CronOptions::default());
    // A next time that is only far away is harmless.
    assert_eq!(record_warnings(start_and_stop(&server, &fleet)).await, "");

    write_status(&zk, SHORT_PERIOD, &in_two_hours()).await;
    let client = ProxiedClient::connect(&server).await;
    let log = record_warnings(async {
        let _instance = fleet.start(&client.zk, "a", SHORT_PERIOD);
        client.proxy.wait_for_frame(watches_job).await;
        zk.set(PATH, "").await.unwrap();
        fleet.next().await;
    });
    assert!(log.await.contains("zk set /job ''"));
}

/// Waits until an instance has begun to wait for the next time `count` times.
async fn wait_for_watches(client: &ProxiedClient, count: usize) {
    let watches = || {
        client
            .proxy
            .frames()
            .into_iter()
            .filter(watches_job)
            .count()
    };
    or_timeout(async {
        while watches() < count {
            client.wait_for_replies().await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_job_that_is_ahead_of_the_clock_reads_it_again_and_warns_once() {
    let server = start_server_on_real_clock().await;
    let client = ProxiedClient::connect(&server).await;
    let fleet = Fleet::new(CronOptions::default());
    write_status(&client.zk, 10 * MINUTE, &in_two_hours()).await;
    let _instance = fleet.start(&client.zk, "a", 10 * MINUTE);
    let log = record_warnings(wait_for_watches(&client, 1)).await;
    assert!(log.contains("servers' clock"), "{log}");
    skip_time(MINUTE);
    assert_eq!(record_warnings(wait_for_watches(&client, 2)).await, "");
}

#[tokio::test]
async fn a_job_reads_the_clock_again_after_the_clock_has_gone_back() {
    let server = start_server_on_real_clock().await;
    let client = ProxiedClient::connect(&server).await;
    let fleet = Fleet::new(CronOptions::default());
    let _instance = fleet.start(&client.zk, "a", LONG_PERIOD);
    wait_for_watches(&client, 1).await;
    // The server's clock misses this minute. The write makes the job read that clock.
    skip_time(MINUTE);
    let status = client.zk.get(PATH).await.unwrap().data;
    client.zk.set(PATH, status).await.unwrap();
    wait_for_watches(&client, 2).await;
    skip_time(MINUTE);
    wait_for_watches(&client, 3).await;
}

#[tokio::test]
async fn the_schedule_of_the_elected_instance_holds_from_its_election_on() {
    let (_server, [a, b]) = start_with_proxied_clients().await;
    let mut fleet = Fleet::new(CronOptions::default());
    let old = fleet.start(&a.zk, "old", LONG_PERIOD);
    wait_for_status(&a.zk, |_| true).await;
    let _new = fleet.start(&b.zk, "new", SHORT_PERIOD);
    tokio::time::sleep(3 * SHORT_PERIOD).await;
    assert!(fleet.attempts.is_empty());

    let changed_at = SystemTime::now();
    old.stop().await;
    assert!(fleet.next().await.run.scheduled_at() > changed_at);
    let status = CronStatus::read(&a.zk, PATH).await.unwrap().unwrap();
    assert_eq!(status.schedule, "every 30ms");
}

#[tokio::test]
async fn a_thousand_idle_jobs_send_no_writes() {
    let server = start_server_on_real_clock().await;
    let (zk, observer) = (connect_to(&server).await, connect_to(&server).await);
    let schedule = Schedule::every(LONG_PERIOD).unwrap();
    let new_job = |n| CronJob::new(&zk, format!("/jobs/{n}"), "host", schedule.clone());
    let jobs = Arc::new(Vec::from_iter((0..1000).map(new_job)));
    let running = Arc::clone(&jobs);
    let _task = AbortOnDropHandle::new(tokio::spawn(async move {
        let run = |job| CronJob::run(job, pending::<()>(), |_| pending());
        join_all(Vec::from_iter(running.iter().map(run))).await;
    }));
    for number in 0..jobs.len() {
        let path = format!("/jobs/{number}");
        or_timeout(async { while CronStatus::read(&zk, &path).await.unwrap().is_none() {} }).await;
    }

    let before = observer.create("/before", "").await.unwrap().stat().czxid;
    skip_time(Duration::from_secs(2));
    zk.sync("/").await.unwrap();
    let after = observer.create("/after", "").await.unwrap().stat().czxid;
    assert_eq!(after.0, before.0 + 1);
}

#[tokio::test]
async fn a_znode_of_somebody_else_is_refused_and_stays_as_it_is() {
    let (_server, zk) = start_with_client().await;
    let assert_refused = async || {
        let before = zk.get(PATH).await.unwrap();
        let job = rare_job(&zk);
        let result = or_timeout(job.run(pending::<()>(), |_| pending())).await;
        assert!(
            matches!(result, Err(Error::ForeignZnode { .. })),
            "{before:?}"
        );
        assert_eq!(CronStatus::read(&zk, PATH).await.map(drop), result);
        assert_eq!(zk.get(PATH).await.unwrap().stat, before.stat);
        zk.delete(PATH).await.unwrap();
    };
    let counter = 7_i64.to_be_bytes();
    for data in [
        &counter[..],
        b"text",
        b"null",
        b"{}",
        br#"{"rate": 1}"#,
        br#"{"schedule": "daily", "last_run": null}"#,
        br#"["daily"]"#,
    ] {
        zk.create(PATH, data).await.unwrap();
        assert_refused().await;
    }
    zk.create(PATH, "").ephemeral().await.unwrap();
    assert_refused().await;
}

#[tokio::test]
async fn a_job_takes_an_empty_znode_and_stops_when_that_gets_other_data() {
    let (_server, zk) = start_with_client().await;
    zk.create(PATH, "").await.unwrap();
    zk.create("/job/notes", "text").await.unwrap();
    let instance = Fleet::new(CronOptions::default()).start(&zk, "a", LONG_PERIOD);
    wait_for_status(&zk, |status| status.next_time.is_some()).await;

    let value = r#"{"schedule": "daily"}"#;
    zk.set(PATH, value).await.unwrap();
    let result = or_timeout(instance.task).await.unwrap();
    assert!(matches!(result, Err(Error::ForeignZnode { .. })));
    assert_eq!(zk.get(PATH).await.unwrap().data, value);
    assert_eq!(zk.get("/job/notes").await.unwrap().data, "text");
}

#[tokio::test]
async fn a_status_with_an_invalid_field_stays_and_names_the_reset() {
    let (_server, [client]) = start_with_proxied_clients().await;
    write_status(&client.zk, LONG_PERIOD, "tomorrow").await;
    let before = client.zk.get(PATH).await.unwrap();
    let error = CronStatus::read(&client.zk, PATH).await.unwrap_err();
    assert!(matches!(error, Error::Codec(_)));
    assert!(error.to_string().contains("zk set /job ''"), "{error}");
    let job = rare_job(&client.zk);
    let stop = async {
        for _retry in 0..2 {
            client.proxy.wait_for_request(OpCode::GET_DATA).await;
        }
    };
    or_timeout(job.run(stop, |_| pending())).await.unwrap();
    assert_eq!(client.zk.get(PATH).await.unwrap().stat, before.stat);
}

/// The server of the reader may lag behind the one that has acknowledged a write.
#[tokio::test]
async fn the_status_is_read_after_a_sync() {
    let (_server, [client]) = start_with_proxied_clients().await;
    assert_eq!(CronStatus::read(&client.zk, PATH).await, Ok(None));
    let frames = client.proxy.frames();
    let position = |op| frames.iter().rposition(|frame| frame.is_request(op));
    assert!(position(OpCode::SYNC).unwrap() < position(OpCode::GET_DATA).unwrap());
}

#[test]
fn a_schedule_can_be_read_from_a_file() {
    let read = |value: &Value| serde_json::from_value::<Schedule>(value.clone());
    let mut valid = vec![json!({ "every": "10m" })];
    if cfg!(feature = "cron") {
        valid.push(json!({ "cron": "30 2 * * *", "zone": "Europe/Berlin" }));
    }
    for value in valid {
        assert_eq!(json!(read(&value).unwrap()), value);
    }
    for invalid in [
        json!({ "every": "0s" }),
        json!({ "cron": "@daily" }),
        json!({}),
    ] {
        assert!(read(&invalid).is_err(), "{invalid}");
    }
}

#[cfg(feature = "cron")]
#[test]
fn the_error_of_a_schedule_names_the_field() {
    for (expression, zone, expected) in [
        ("60 2 * * *", "UTC", "invalid minute \"60\""),
        ("60 0 2 * * *", "UTC", "invalid second \"60\""),
        ("0 */0 * * *", "UTC", "invalid hour"),
        ("0 0 32 * *", "UTC", "invalid day of month"),
        ("0 0 30 2 *", "UTC", "invalid day of month"),
        ("0 0 * FOO *", "UTC", "invalid month"),
        ("0 0 * * 8", "UTC", "invalid day of week"),
        ("0 0 * *", "UTC", "invalid cron expression"),
        ("", "UTC", "invalid cron expression"),
        ("@reboot", "UTC", "invalid cron expression"),
        ("@daily", "Berlin", "invalid zone"),
        ("@daily", "", "invalid zone"),
    ] {
        let error = Schedule::cron(expression, zone).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{expression}: {error}");
    }
    for rare in ["0 0 29 2 *", "0 0 L * *", "@yearly", "0/15 * * * *"] {
        Schedule::cron(rare, "America/New_York").unwrap();
    }
}

#[cfg(feature = "cron")]
#[test]
fn the_fields_of_an_expression_mean_what_the_guide_says() {
    // In 2027, Berlin skips 02:00 to 03:00 on 28 March, and repeats that hour on 31 October.
    for (expression, after, expected) in [
        ("30 2,14 * * *", "03-28T00:00", "03-28T01:00"),
        ("30 2,14 * * *", "10-31T00:30", "10-31T13:30"),
        ("*/30 2 * * *", "03-28T00:00", "03-29T00:00"),
        ("*/30 2 * * *", "10-31T00:30", "10-31T01:00"),
        ("0 1 L * *", "02-01T00:00", "02-28T00:00"),
        ("0 1 * * FRI#2", "01-01T00:00", "01-08T00:00"),
        ("0 1 20 * MON", "01-01T00:00", "01-04T00:00"),
    ] {
        let parse = |time| humantime::parse_rfc3339(&format!("2027-{time}:00Z")).unwrap();
        let schedule = Schedule::cron(expression, "Europe/Berlin").unwrap();
        let next = schedule.next_after(parse(after));
        assert_eq!(next, Some(parse(expected)), "{expression} after {after}");
    }
}

#[tokio::test]
async fn a_leader_reads_nothing_between_its_wait_and_the_start_of_a_run() {
    let (_server, [client]) = start_with_proxied_clients().await;
    let mut fleet = Fleet::new(CronOptions::default());
    let _instance = fleet.start(&client.zk, "a", SHORT_PERIOD);
    let mut attempt = fleet.next().await;
    let before = client.count_requests(OpCode::GET_DATA);
    for _ in 0..5 {
        attempt.end(Ok(()));
        attempt = fleet.next().await;
    }
    // The record of a run's end and the first reading of the clock after it.
    assert_eq!(client.count_requests(OpCode::GET_DATA) - before, 5 * 2);
}
