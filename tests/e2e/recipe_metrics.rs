//! Metrics of recipes and their client, as an exporter receives them.

use std::collections::BTreeMap;
use std::future::pending;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use metrics::{
    Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit,
    with_local_recorder,
};
use tokio::runtime::Builder;
use tokio::sync::{mpsc, oneshot};
use zk_client::{CancellationToken, GapCause, WatchEvent};
use zk_recipes::election::ElectionOptions;
use zk_recipes::job_queue::JobQueueOptions;
use zk_recipes::tasks::{PartitionerOptions, Task, TaskPoolOptions};
use zk_recipes::{JobError, JobQueue, LeaderLatch, Partitioner, TaskPool, Term};
use zk_testkit::TestServer;

use crate::interop::recipes::with_timeout;

/// The series on which the guide alerts. For each one, a test shows that an exporter receives it.
const ALERT_SERIES: [&str; 11] = [
    AGE_GAUGE,
    DEAD_GAUGE,
    DONE_COUNTER,
    SNOOZE_COUNTER,
    SUCCESS_GAUGE,
    LEADER_GAUGE,
    RUNNING_GAUGE,
    "zk_recipes_handlers_ended_total path=/work result=done",
    "zk_recipes_handlers_ended_total path=/work result=failed",
    STALE_GAUGE,
    EXPIRY_COUNTER,
];
const AGE_GAUGE: &str = "zk_recipes_queue_oldest_ready_seconds path=/jobs/webhooks";
const DEAD_GAUGE: &str = "zk_recipes_queue_jobs path=/jobs/webhooks state=dead";
const DONE_COUNTER: &str = "zk_recipes_jobs_total path=/jobs/webhooks result=done";
const SNOOZE_COUNTER: &str = "zk_recipes_jobs_total path=/jobs/webhooks result=snoozed";
const SUCCESS_GAUGE: &str = "zk_recipes_cron_last_success_seconds path=/job";
const LEADER_GAUGE: &str = "zk_recipes_leader path=/election";
const RUNNING_GAUGE: &str = "zk_recipes_handlers_running path=/work";
const STALE_GAUGE: &str = "zk_recipes_config_stale path=/limit";
const EXPIRY_COUNTER: &str = "zk_client_sessions_ended_total reason=expired";

/// How often each metric was recorded, by name and labels, and the values of the gauges and
/// counters.
#[derive(Debug, Clone, Default)]
struct MetricCounts(
    Arc<Mutex<BTreeMap<String, usize>>>,
    Arc<Mutex<BTreeMap<String, Arc<AtomicU64>>>>,
);

impl MetricCounts {
    fn add(&self, key: &Key) {
        *self
            .0
            .lock()
            .unwrap()
            .entry(name_with_labels(key))
            .or_default() += 1;
    }

    /// The value of a gauge, if an exporter would show it.
    fn read_gauge(&self, name: &str) -> Option<f64> {
        self.read_counter(name).map(f64::from_bits)
    }

    fn read_counter(&self, name: &str) -> Option<u64> {
        Some(self.1.lock().unwrap().get(name)?.load(Ordering::Relaxed))
    }

    fn value(&self, name: &str) -> Arc<AtomicU64> {
        Arc::clone(self.1.lock().unwrap().entry(name.to_owned()).or_default())
    }

    fn count(&self, name: &str) -> usize {
        let counts = self.0.lock().unwrap();
        counts.get(name).copied().unwrap_or_default()
    }
}

fn name_with_labels(key: &Key) -> String {
    let labels = key
        .labels()
        .map(|label| format!(" {}={}", label.key(), label.value()));
    key.name().to_owned() + &labels.collect::<String>()
}

impl Recorder for MetricCounts {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        self.add(key);
        Counter::from_arc(self.value(&name_with_labels(key)))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.value(&name_with_labels(key)))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        self.add(key);
        Histogram::noop()
    }
}

#[test]
fn an_exporter_receives_the_metrics_of_locks_and_sessions() {
    let seen = MetricCounts::default();
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    with_local_recorder(&seen, || runtime.block_on(lose_a_lock()));
    for (name, count) in [
        ("zk_recipes_wait_seconds recipe=mutex", 2),
        ("zk_recipes_held_seconds recipe=mutex", 2),
        ("zk_recipes_losses_total", 1),
        (EXPIRY_COUNTER, 1),
        (
            "zk_client_watch_gaps_total cause=the session ended and was replaced",
            1,
        ),
        ("zk_client_request_seconds op=getData code=OK", 1),
    ] {
        assert_eq!(seen.count(name), count, "{name}: {seen:?}");
    }
}

#[test]
fn a_gauge_counts_the_connected_clients() {
    let seen = MetricCounts::default();
    let read_gauge = || seen.read_gauge("zk_client_connected");
    let wait_for_gauge = async |count| {
        while read_gauge() != Some(count) {
            tokio::task::yield_now().await;
        }
    };
    let script = async {
        let server = TestServer::start().await.unwrap();
        let proxy = server.proxy().await.unwrap();
        let outage = proxy.stall_new_connections();
        let builder = zk_testkit::client_builder().servers(proxy.connect_string());
        let proxied = builder.connect_in_background().unwrap();
        assert_eq!(read_gauge(), Some(0.0));
        drop(outage);
        proxy.cut_connections();
        wait_for_gauge(1.0).await;
        let (closed, dropped) = (server.client().await, server.client().await);
        assert_eq!(read_gauge(), Some(3.0));

        let _outage = proxy.stall_new_connections();
        proxy.cut_connections();
        wait_for_gauge(2.0).await;
        // This client has no connection, so its end changes nothing.
        let _report = proxied.close(Duration::ZERO).await;
        assert_eq!(read_gauge(), Some(2.0));
        assert!(closed.unwrap().close(Duration::MAX).await.session_closed);
        assert_eq!(read_gauge(), Some(1.0));
        drop(dropped);
        wait_for_gauge(0.0).await;
    };
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    with_local_recorder(&seen, || {
        runtime.block_on(with_timeout("the gauge", script))
    });
}

#[test]
fn an_exporter_receives_the_results_and_times_of_jobs() {
    let seen = MetricCounts::default();
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let work = async {
        let server = TestServer::start().await.unwrap();
        let options = JobQueueOptions::default()
            .max_attempts(2)
            .backoff(Duration::from_millis(1));
        let queue = JobQueue::with_options(&server.client().await.unwrap(), "/q", options);
        queue.put_all(&[true, false]).await.unwrap();
        let shutdown = CancellationToken::new();
        let worker = queue.run(shutdown.cancelled(), |job| {
            if job.attempt() == 2 {
                shutdown.cancel();
            }
            std::future::ready(job.args().then_some(()).ok_or("bad".into()))
        });
        worker.await.unwrap();
    };
    with_local_recorder(&seen, || runtime.block_on(work));
    for (name, count) in [
        ("zk_recipes_jobs_total path=/q result=done", 1),
        ("zk_recipes_jobs_total path=/q result=failed", 1),
        ("zk_recipes_jobs_total path=/q result=dead", 1),
        ("zk_recipes_job_wait_seconds path=/q", 3),
        ("zk_recipes_job_seconds path=/q", 3),
    ] {
        assert_eq!(seen.count(name), count, "{name}: {seen:?}");
    }
}

/// The gauges have the names and labels that the alerts of the guide use.
#[test]
fn a_worker_exports_the_numbers_on_which_the_guide_alerts() {
    let seen = MetricCounts::default();
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let read_gauge = |name: &str| f64::from_bits(seen.value(name).load(Ordering::Relaxed));
    let work = async {
        let server = TestServer::start().await.unwrap();
        let zk = server.client().await.unwrap();
        let texts = JobQueue::new(&zk, "/jobs/webhooks");
        texts.put_all(&["no number"; 20]).await.unwrap();
        zk.ensure("/jobs/webhooks/dead/1-a").await.unwrap();
        tokio::time::sleep(Duration::from_millis(2)).await;
        let is_exported = async {
            while read_gauge(AGE_GAUGE) == 0.0 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let numbers = JobQueue::<u32>::new(&zk, "/jobs/webhooks");
        let worker = numbers.run(is_exported, |_| std::future::ready(Ok(())));
        with_timeout("the gauges", worker).await.unwrap();
    };
    with_local_recorder(&seen, || runtime.block_on(work));
    assert_eq!(read_gauge(DEAD_GAUGE), 1.0);
}

#[test]
fn a_worker_exports_a_pause_its_snoozes_and_the_deleted_dead_letters() {
    const PAUSED_GAUGE: &str = "zk_recipes_queue_paused path=/jobs/webhooks";
    const DELETED_COUNTER: &str = "zk_recipes_dead_letters_deleted_total path=/jobs/webhooks";
    let seen = MetricCounts::default();
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let work = async {
        let server = TestServer::start().await.unwrap();
        let zk = server.client().await.unwrap();
        let options = JobQueueOptions::default().max_dead_letters(1);
        let queue = JobQueue::<u32>::with_options(&zk, "/jobs/webhooks", options);
        queue.put_all(&[0, 1, 2, 3, 4]).await.unwrap();
        queue.pause().await.unwrap();
        let operator = async {
            while seen.read_gauge(PAUSED_GAUGE) != Some(1.0) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            queue.resume().await.unwrap();
            while seen.read_counter(DELETED_COUNTER) != Some(2) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let worker = queue.run(operator, |job| {
            std::future::ready(match job.args() {
                0 => Ok(()),
                1 => Err(JobError::snooze(Duration::from_secs(600))),
                _ => Err(JobError::permanent("a bug")),
            })
        });
        with_timeout("the metrics", worker).await.unwrap();
    };
    with_local_recorder(&seen, || runtime.block_on(work));
    assert_eq!(seen.read_counter(DONE_COUNTER), Some(1));
    assert_eq!(seen.read_counter(SNOOZE_COUNTER), Some(1));
}

/// Each handler returns what the test sends, or `Ok` when it is asked to stop.
#[test]
fn an_exporter_receives_the_running_handlers_and_their_ends() {
    for recipe in ["election", "partitioner", "pool"] {
        let seen = MetricCounts::default();
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let script = with_timeout(recipe, end_handlers_in_each_way(recipe, &seen));
        with_local_recorder(&seen, || runtime.block_on(script));
        assert_eq!(read_handler_metrics(&seen), (0.0, [1; 5]), "{recipe}");
        let series = seen.1.lock().unwrap();
        let series = series.keys().filter(|name| name.contains("_handlers_"));
        assert_eq!(series.count(), 6, "{recipe} has series for its item");
    }
}

async fn end_handlers_in_each_way(recipe: &str, seen: &MetricCounts) {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let (sender, mut calls) = mpsc::unbounded_channel();
    let handle = |term: &Term| {
        let (term, (end, result)) = (term.observe(), oneshot::channel());
        sender.send(end).unwrap();
        async move {
            tokio::select! {
                result = result => result?,
                () = term.stopping() => Ok(()),
            }
        }
    };
    let shutdown = CancellationToken::new();
    let (signal, grace) = (shutdown.cancelled(), Duration::from_secs(600));
    let mut run = match recipe {
        "election" => async {
            let options = ElectionOptions::default().shutdown_grace(grace);
            let latch = LeaderLatch::with_options(&zk, "/work", "a", options);
            latch.run(signal, |guard| handle(&guard)).await
        }
        .boxed_local(),
        "partitioner" => async {
            let options = PartitionerOptions::default().shutdown_grace(grace);
            let partitioner = Partitioner::with_options(&zk, "/work", ["item"], options);
            partitioner.run("a", signal, |guard| handle(&guard)).await
        }
        .boxed_local(),
        _ => {
            let options = TaskPoolOptions::default().shutdown_grace(grace);
            let (pool, handle) = (TaskPool::with_options(&zk, "/work", options), &handle);
            pool.publish("item", &Task::new("")).await.unwrap();
            async move { pool.run("a", signal, |guard| handle(&guard)).await }.boxed_local()
        }
    };
    assert!(futures::poll!(&mut run).is_pending());
    assert_eq!(read_handler_metrics(seen), (0.0, [0; 5]));

    let script = async {
        let snooze = JobError::snooze(Duration::ZERO);
        for result in [Ok(()), Err("an error".into()), Err(snooze)] {
            calls.recv().await.unwrap().send(result).unwrap();
        }
        let lost = calls.recv().await;
        assert_eq!(read_handler_metrics(seen), (1.0, [1, 1, 1, 0, 0]));
        server.expire_session(zk.session().id()).await.unwrap();
        let interrupted = calls.recv().await;
        shutdown.cancel();
        (lost, interrupted)
    };
    futures::future::join(run, script).await.0.unwrap();
}

/// Returns the running handlers at `/work`, and the ended ones by result.
fn read_handler_metrics(seen: &MetricCounts) -> (f64, [u64; 5]) {
    let read_ends = |result| {
        let name = format!("zk_recipes_handlers_ended_total path=/work result={result}");
        seen.read_counter(&name).unwrap()
    };
    let ends = ["done", "failed", "snoozed", "lost", "interrupted"].map(read_ends);
    (seen.read_gauge(RUNNING_GAUGE).unwrap(), ends)
}

#[test]
fn a_dropped_run_has_no_running_handler() {
    let seen = MetricCounts::default();
    let script = async {
        let server = TestServer::start().await.unwrap();
        let latch = LeaderLatch::new(&server.client().await.unwrap(), "/work", "a");
        let begun = CancellationToken::new();
        let run = latch.run(pending::<()>(), |_| {
            begun.cancel();
            pending()
        });
        assert!(begun.run_until_cancelled(run).await.is_none());
    };
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    with_local_recorder(&seen, || runtime.block_on(script));
    assert_eq!(seen.read_gauge(RUNNING_GAUGE), Some(0.0));
}

#[test]
fn promtool_accepts_the_alerts_of_the_guide() {
    let rules = tempfile::NamedTempFile::new().unwrap();
    let alerts = read_alerts().replace('\n', "\n  ");
    std::fs::write(
        &rules,
        format!("groups:\n- name: guide\n  rules:\n  {alerts}"),
    )
    .unwrap();
    let mut promtool = Command::new("promtool");
    let status = promtool.args(["check", "rules"]).arg(rules.path()).status();
    assert!(status.unwrap().success());
}

#[test]
fn the_alerts_on_handlers_fire_for_trouble_and_not_for_normal_operation() {
    let directory = tempfile::tempdir().unwrap();
    let alerts = read_alerts().replace('\n', "\n  ");
    let rules = format!("groups:\n- name: guide\n  rules:\n  {alerts}");
    std::fs::write(directory.path().join("rules.yaml"), rules).unwrap();
    let cases = directory.path().join("cases.yaml");
    std::fs::write(&cases, include_str!("handler_alerts.test.yaml")).unwrap();
    let mut promtool = Command::new("promtool");
    let status = promtool.args(["test", "rules"]).arg(cases).status();
    assert!(status.unwrap().success());
}

#[test]
fn the_alerts_of_the_guide_select_exported_series() {
    let alerts = read_alerts();
    let mut unused_series = ALERT_SERIES.to_vec();
    for (start, _) in alerts.match_indices("zk_") {
        let selector = alerts[start..].split(['}', '\n']).next().unwrap();
        let series = ALERT_SERIES.iter().find(|series| selects(selector, series));
        let series = series.unwrap_or_else(|| panic!("no series matches {selector}"));
        unused_series.retain(|unused| unused != series);
    }
    assert!(unused_series.is_empty(), "no alert for {unused_series:?}");
}

/// Returns the rules in all YAML blocks of the page on monitoring.
fn read_alerts() -> String {
    let page = include_str!("../../docs/applications/monitoring.md");
    let blocks = page.split("```yaml\n").skip(1);
    blocks
        .map(|block| block.split_once("```").unwrap().0)
        .collect()
}

/// Whether a selector such as `name{state="dead"` matches `name path=/q state=dead`. Any path
/// matches. In a pattern, `.*` matches only the empty text, and only the first alternative counts.
fn selects(selector: &str, series: &str) -> bool {
    let (name, matchers) = selector.split_once('{').unwrap_or((selector, ""));
    let has_label = |matcher: &str| {
        if matcher.starts_with("path=") {
            return series.contains(" path=");
        }
        let matcher = matcher.split('|').next().unwrap();
        let label = matcher.replace(['"', '~'], "").replace(".*", "");
        series.split(' ').any(|exported| exported == label)
    };
    let has_name = name.split(' ').next() == series.split(' ').next();
    has_name && matchers.split_terminator(", ").all(has_label)
}

/// Releases a lock in order, and loses it the second time, with the session.
async fn lose_a_lock() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let mut events = zk.watch("/").await.unwrap();
    zk.get("/").await.unwrap();
    let mutex = zk_recipes::Mutex::new(&zk, "/lock");
    mutex.lock().await.unwrap().release().await.unwrap();
    let guard = mutex.lock().await.unwrap();
    server.expire_session(zk.session().id()).await.unwrap();
    guard.lost().await;
    let is_last = |event| {
        matches!(
            event,
            Some(Ok(WatchEvent::Gap {
                cause: GapCause::SessionReplaced,
                ..
            }))
        )
    };
    while !is_last(events.next().await) {}
}

#[test]
fn gauges_show_the_leadership_and_a_stale_configuration() {
    let seen = MetricCounts::default();
    let gauges = || {
        let names = [LEADER_GAUGE, STALE_GAUGE];
        names.map(|name| f64::from_bits(seen.value(name).load(Ordering::Relaxed)))
    };
    let script = async {
        let server = TestServer::start().await.unwrap();
        let zk = server.client().await.unwrap();
        zk.create("/limit", "invalid").await.unwrap();
        let mut config = zk_recipes::Config::<u32>::new(&zk, "/limit");
        config.ready().await.unwrap_err();
        let latch = LeaderLatch::new(&zk, "/election", "a");
        let leader = latch.campaign().await.unwrap();
        assert_eq!(gauges(), [1.0, 1.0]);

        zk.set("/limit", "7").await.unwrap();
        config.changed().await.unwrap();
        zk.delete(leader.path()).await.unwrap();
        leader.lost().await;
        assert_eq!(gauges(), [0.0, 0.0]);
    };
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    with_local_recorder(&seen, || runtime.block_on(script));
}

#[test]
fn a_snoozed_run_of_a_schedule_is_no_failure() {
    let seen = MetricCounts::default();
    let script = async {
        let server = TestServer::start().await.unwrap();
        let zk = server.client().await.unwrap();
        let schedule = zk_recipes::Schedule::every(Duration::from_millis(10));
        let job = zk_recipes::CronJob::new(&zk, "/job", "a", schedule.unwrap());
        let shutdown = CancellationToken::new();
        let mut snooze = Some(JobError::snooze(Duration::ZERO));
        let snooze_once = job.run(shutdown.cancelled(), |_| {
            if snooze.is_none() {
                shutdown.cancel();
            }
            std::future::ready(snooze.take().map_or(Ok(()), Err))
        });
        snooze_once.await.unwrap();
    };
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    with_local_recorder(&seen, || runtime.block_on(script));
    let count = |result| seen.count(&format!("zk_recipes_jobs_total path=/job result={result}"));
    assert_eq!(["snoozed", "failed", "done"].map(count), [1, 0, 1]);
}

#[test]
fn a_gauge_shows_when_a_scheduled_job_has_last_succeeded() {
    let seen = MetricCounts::default();
    let script = async {
        let server = TestServer::start().await.unwrap();
        let zk = server.client().await.unwrap();
        let schedule = zk_recipes::Schedule::every(Duration::from_millis(10));
        let job = zk_recipes::CronJob::new(&zk, "/job", "a", schedule.unwrap());
        let shutdown = CancellationToken::new();
        let run_once = job.run(shutdown.cancelled(), |_| {
            shutdown.cancel();
            std::future::ready(Ok(()))
        });
        run_once.await.unwrap();
        let status = zk_recipes::cron::CronStatus::read(&zk, "/job").await;
        status.unwrap().unwrap().last_success.unwrap()
    };
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let success = with_local_recorder(&seen, || runtime.block_on(script));
    let gauge = seen.value(SUCCESS_GAUGE);
    let expected = success.duration_since(std::time::UNIX_EPOCH).unwrap();
    assert_eq!(
        gauge.load(Ordering::Relaxed),
        expected.as_secs_f64().to_bits()
    );
}
