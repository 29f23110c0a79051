//! Two applications in their own containers use many recipes at once: see `contender/main.rs`. They
//! fail in turn. The survivor must take over everything, and the other application must catch up
//! when it returns. The two must never hold the same thing at the same time.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};
use zk_client::Client;
use zk_recipes::tasks::{CommitOptions, Decision, Standby, Task};
use zk_recipes::{
    Barrier, ConfigStore, DelayQueue, PriorityQueue, Queue, SharedCount, TaskPool, TwoPhaseCommit,
};
use zk_testkit::container::testcontainers::ImageExt;
use zk_testkit::container::testcontainers::core::Mount;
use zk_testkit::container::{Container, Ensemble};

use crate::common::{
    WAIT_TIMEOUT, app_container_request, run_command, short_tick_ensemble_builder, uptime_seconds,
    wait_until,
};

/// Everything that has one holder at a time.
const EXCLUSIVE_RESOURCES: [&str; 18] = [
    "mutex",
    "multi",
    "semaphore",
    "latch",
    "selector",
    "rw-1",
    "rw-2",
    "lease",
    "share-1",
    "share-2",
    "cold",
    "warm",
    "hot",
    "queue",
    "priority",
    "delay",
    "typed",
    "proposal",
];
const GROUP_NAMES: [&str; 6] = ["group", "fleet", "registry", "dns", "tree", "ttl"];
const CACHED_VALUE_NAMES: [&str; 3] = ["node", "config", "shared"];

#[tokio::test(flavor = "multi_thread")]
async fn recipes_survive_contenders_that_are_killed_paused_and_disconnected() {
    let ttl = "-Dzookeeper.extendedTypesEnabled=true -Dznode.container.checkIntervalMs=500";
    let ensemble = short_tick_ensemble_builder()
        .env("JVMFLAGS", ttl)
        .start()
        .await
        .unwrap();
    let zk = ensemble.client().await.unwrap();
    let finish = Barrier::new(&zk, "/finish");
    finish.set().await.unwrap();
    publish_tasks(&zk).await;
    let queues = fill_queues(&zk).await;
    let options = CommitOptions::default().timeout(WAIT_TIMEOUT * 20);
    let commit = TwoPhaseCommit::with_options(&zk, "/commit", options);
    let decision = tokio::spawn(async move { commit.propose("change", ["site"]).await });

    let a = Contender::start(&ensemble, "a").await;
    a.wait_until_sole_holder().await;
    let b = Contender::start(&ensemble, "b").await;
    b.wait_until_joined().await;

    a.container.kill().await.unwrap();
    check_takeover_and_repair(&zk, 1, &b, &a, a.container.start()).await;
    b.container.pause().await.unwrap();
    check_takeover_and_repair(&zk, 2, &a, &b, b.container.unpause()).await;
    a.container.disconnect().await.unwrap();
    check_takeover_and_repair(&zk, 3, &b, &a, a.container.reconnect()).await;
    // This round shows that the reconnected contender can hold everything again.
    b.container.disconnect().await.unwrap();
    check_takeover_and_repair(&zk, 4, &a, &b, b.container.reconnect()).await;

    let opened = uptime_seconds();
    finish.remove().await.unwrap();
    let decision = timeout(WAIT_TIMEOUT, decision)
        .await
        .expect("the site votes");
    assert_eq!(decision.unwrap(), Ok(Decision::Commit));
    for queue in queues {
        let is_empty = async || queue.is_empty().await.unwrap();
        wait_until("a consumer acknowledges the item", is_empty).await;
    }
    let mut reports = Vec::new();
    for contender in [&a, &b] {
        contender.wait_for_reports(["sees finish"]).await;
        contender.container.kill().await.unwrap();
        reports.extend(contender.read_reports("all"));
    }
    assert!(reports_with_prefix(&reports, "sees finish").all(|report| report.time >= opened));
    assert_one_holder_at_a_time(&reports);
    assert_numbers_are_given_once(&reports);
}

/// Waits for the survivor to take over, changes the values, and brings the failed contender back.
async fn check_takeover_and_repair(
    zk: &Client,
    round: i32,
    survivor: &Contender,
    failed: &Contender,
    repair: impl Future<Output = Result<(), impl Debug>>,
) {
    survivor.wait_until_sole_holder().await;
    let config = ConfigStore::<i32>::new(zk, "/config");
    config.publish(&round).await.unwrap();
    SharedCount::new(zk, "/shared").set(&round).await.unwrap();
    repair.await.unwrap();
    for contender in [failed, survivor] {
        contender.wait_until_joined().await;
        let values = CACHED_VALUE_NAMES.map(|name| format!("sees {name} {round}"));
        contender.wait_for_reports(values).await;
    }
}

struct Contender {
    id: &'static str,
    container: Container,
}

impl Contender {
    async fn start(ensemble: &Ensemble, id: &'static str) -> Self {
        let binary = Mount::bind_mount(env!("CARGO_BIN_EXE_contender"), "/contender");
        let request = app_container_request(&["/contender", id]).with_mount(binary);
        let container = ensemble.start_container(request).await.unwrap();
        Self { id, container }
    }

    async fn wait_until_sole_holder(&self) {
        let held = EXCLUSIVE_RESOURCES.map(|name| format!("holds {name}"));
        let groups = GROUP_NAMES.map(|name| format!("sees {name} 1"));
        let leader = [format!("sees leader-{}", self.id)];
        self.wait_for_reports([&held[..], &groups, &leader].concat())
            .await;
    }

    async fn wait_until_joined(&self) {
        let groups = GROUP_NAMES.map(|name| format!("sees {name} 2"));
        let own = [
            "holds share",
            "holds worker",
            "receives counter",
            "receives ids",
        ];
        self.wait_for_reports(groups.iter().map(String::as_str).chain(own))
            .await;
    }

    /// Waits for a new report with each of these prefixes.
    async fn wait_for_reports(&self, prefixes: impl IntoIterator<Item = impl Into<String>>) {
        let mut missing: Vec<String> = prefixes.into_iter().map(Into::into).collect();
        let (since, began) = (uptime_seconds(), Instant::now());
        while !missing.is_empty() {
            assert!(
                began.elapsed() < WAIT_TIMEOUT,
                "{} does not report {missing:?}",
                self.id
            );
            sleep(Duration::from_millis(300)).await;
            let reports = self.read_reports("200");
            missing.retain(|text| {
                reports_with_prefix(&reports, text).all(|report| report.time <= since)
            });
        }
    }

    /// Reads the last lines of the log. `testcontainers` can only read all of them.
    fn read_reports(&self, lines: &str) -> Vec<ContenderReport> {
        let log = run_command(
            "docker",
            &["logs", "--tail", lines, self.container.id()],
            "",
        );
        log.lines()
            .map(|line| ContenderReport::parse(self.id, line))
            .collect()
    }
}

/// A line that a contender has printed.
#[derive(Debug)]
struct ContenderReport {
    contender: &'static str,
    time: f64,
    /// The contender's line without the time: a verb, the contender's name and a number.
    text: String,
    number: i64,
}

impl ContenderReport {
    fn parse(contender: &'static str, line: &str) -> Self {
        let (time, text) = line.split_once(' ').unwrap();
        let (_, number) = text.rsplit_once(' ').unwrap();
        Self {
            contender,
            time: time.parse().unwrap(),
            text: text.to_owned(),
            number: number.parse().unwrap(),
        }
    }
}

fn reports_with_prefix<'a>(
    reports: &'a [ContenderReport],
    prefix: &str,
) -> impl Iterator<Item = &'a ContenderReport> {
    reports
        .iter()
        .filter(move |report| report.text.starts_with(prefix))
}

/// If two contenders held the same thing at once, their tokens would alternate.
fn assert_one_holder_at_a_time(reports: &[ContenderReport]) {
    let mut held: Vec<_> = reports_with_prefix(reports, "holds").collect();
    held.sort_by(|a, b| a.time.total_cmp(&b.time).then(a.number.cmp(&b.number)));
    let mut latest = BTreeMap::new();
    for next in held {
        let name = next.text.split(' ').nth(1).unwrap();
        if let Some(last) = latest.insert(name, next) {
            let is_same_term = (last.contender, last.number) == (next.contender, next.number);
            assert!(
                is_same_term || last.number < next.number,
                "{last:?}, then {next:?}"
            );
        }
    }
}

fn assert_numbers_are_given_once(reports: &[ContenderReport]) {
    let mut given = BTreeSet::new();
    for report in reports_with_prefix(reports, "receives") {
        assert!(given.insert(&report.text), "a duplicate: {report:?}");
    }
    let requests = i64::try_from(reports_with_prefix(reports, "requests counter").count()).unwrap();
    for report in reports_with_prefix(reports, "receives counter") {
        assert!(report.number <= requests, "{requests} requests: {report:?}");
    }
}

async fn publish_tasks(zk: &Client) {
    let pool = TaskPool::new(zk, "/tasks");
    for (name, standby) in [
        ("cold", Standby::Cold),
        ("warm", Standby::Warm),
        ("hot", Standby::Hot),
    ] {
        let task = Task::new("").standby(standby);
        pool.publish(name, &task).await.unwrap();
    }
}

/// Puts one item into each kind of queue.
async fn fill_queues(zk: &Client) -> [Queue; 4] {
    let [plain, typed] = ["/queue", "/typed"].map(|path| Queue::new(zk, path));
    plain.put("item").await.unwrap();
    typed.put("17").await.unwrap();
    let priority = PriorityQueue::new(zk, "/priority");
    priority.put(1, "item").await.unwrap();
    let delay = DelayQueue::new(zk, "/delay");
    delay
        .put_after(Duration::from_secs(1), "item")
        .await
        .unwrap();
    ["/queue", "/typed", "/priority", "/delay"].map(|path| Queue::new(zk, path))
}
