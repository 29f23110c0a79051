//! Two applications in their own containers use many recipes at once: see `contender/main.rs`. They
//! fail in turn. The survivor must take over everything, and the other application must catch up
//! when it returns. The two must never hold the same thing at the same time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};
use zk_client::Client;
use zk_recipes::{
    Barrier, CommitOptions, ConfigStore, Decision, DelayQueue, PriorityQueue, Queue, SharedCount,
    Standby, Task, TaskPool, TwoPhaseCommit,
};
use zk_testkit::container::{Container, Ensemble};
use zk_tests::Needs;

use crate::common::{IMAGE, Image, SOON, builder, run, seconds, wait_until};

/// Everything that has one holder at a time.
const EXCLUSIVE: [&str; 18] = [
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
const GROUPS: [&str; 6] = ["group", "fleet", "registry", "dns", "tree", "ttl"];
const VALUES: [&str; 3] = ["node", "config", "shared"];

#[tokio::test(flavor = "multi_thread")]
async fn recipes_survive_contenders_that_are_killed_paused_and_disconnected() {
    let test = "recipes_survive_contenders_that_are_killed_paused_and_disconnected";
    if Needs::image(test).is_none() {
        return;
    }
    let image = contender_image();
    let ttl = "-Dzookeeper.extendedTypesEnabled=true -Dznode.container.checkIntervalMs=500";
    let mut ensemble = builder().env("JVMFLAGS", ttl).start().await.unwrap();
    let zk = ensemble.client().await.unwrap();
    let finish = Barrier::new(&zk, "/finish");
    finish.set().await.unwrap();
    publish_tasks(&zk).await;
    let queues = fill_queues(&zk).await;
    let options = CommitOptions::default().timeout(SOON * 20);
    let commit = TwoPhaseCommit::with(&zk, "/commit", options);
    let decision = tokio::spawn(async move { commit.propose("change", ["site"]).await });

    let a = Contender::start(&mut ensemble, &image, "a").await;
    a.wait_until_alone().await;
    let b = Contender::start(&mut ensemble, &image, "b").await;
    b.wait_until_joined().await;

    a.container.kill().await.unwrap();
    take_over(&zk, 1, &b, &a, Container::start).await;
    b.container.pause().await.unwrap();
    take_over(&zk, 2, &a, &b, Container::resume).await;
    a.container.disconnect().await.unwrap();
    take_over(&zk, 3, &b, &a, Container::reconnect).await;
    // This round shows that the reconnected contender can hold everything again.
    b.container.disconnect().await.unwrap();
    take_over(&zk, 4, &a, &b, Container::reconnect).await;

    let opened = seconds();
    finish.remove().await.unwrap();
    let decision = timeout(SOON, decision).await.expect("the site votes");
    assert_eq!(decision.unwrap(), Ok(Decision::Commit));
    for queue in queues {
        let is_empty = async || queue.is_empty().await.unwrap();
        wait_until("a consumer acknowledges the item", is_empty).await;
    }
    let mut reports = Vec::new();
    for contender in [&a, &b] {
        contender.wait_for(["sees finish"]).await;
        contender.container.kill().await.unwrap();
        reports.extend(contender.reports("all"));
    }
    assert!(matching(&reports, "sees finish").all(|report| report.time >= opened));
    assert_one_holder_at_a_time(&reports);
    assert_numbers_are_given_once(&reports);
}

/// Waits for the survivor to take over, changes the values, and brings the failed contender back.
async fn take_over(
    zk: &Client,
    round: i32,
    survivor: &Contender,
    failed: &Contender,
    repair: impl AsyncFn(&Container) -> Result<(), zk_testkit::container::Error>,
) {
    survivor.wait_until_alone().await;
    let config = ConfigStore::<i32>::new(zk, "/config");
    config.publish(&round).await.unwrap();
    SharedCount::new(zk, "/shared").set(&round).await.unwrap();
    repair(&failed.container).await.unwrap();
    for contender in [failed, survivor] {
        contender.wait_until_joined().await;
        let values = VALUES.map(|name| format!("sees {name} {round}"));
        contender.wait_for(values).await;
    }
}

struct Contender {
    id: &'static str,
    container: Container,
}

impl Contender {
    async fn start(ensemble: &mut Ensemble, image: &Image, id: &'static str) -> Self {
        let command = ["/contender", id];
        let container = ensemble.run(IMAGE, &image.tag, &command).await.unwrap();
        Self { id, container }
    }

    async fn wait_until_alone(&self) {
        let held = EXCLUSIVE.map(|name| format!("holds {name}"));
        let groups = GROUPS.map(|name| format!("sees {name} 1"));
        let leader = [format!("sees leader-{}", self.id)];
        self.wait_for([&held[..], &groups, &leader].concat()).await;
    }

    async fn wait_until_joined(&self) {
        let groups = GROUPS.map(|name| format!("sees {name} 2"));
        let own = [
            "holds share",
            "holds worker",
            "receives counter",
            "receives ids",
        ];
        self.wait_for(groups.iter().map(String::as_str).chain(own))
            .await;
    }

    /// Waits for a new report with each of these beginnings.
    async fn wait_for(&self, beginnings: impl IntoIterator<Item = impl Into<String>>) {
        let mut missing: Vec<String> = beginnings.into_iter().map(Into::into).collect();
        let (since, began) = (seconds(), Instant::now());
        while !missing.is_empty() {
            assert!(
                began.elapsed() < SOON,
                "{} does not report {missing:?}",
                self.id
            );
            sleep(Duration::from_millis(300)).await;
            let reports = self.reports("200");
            missing.retain(|text| matching(&reports, text).all(|report| report.time <= since));
        }
    }

    fn reports(&self, lines: &str) -> Vec<Report> {
        let log = run(
            "docker",
            &["logs", "--tail", lines, self.container.name()],
            "",
        );
        log.lines()
            .map(|line| Report::parse(self.id, line))
            .collect()
    }
}

/// A line that a contender has printed.
#[derive(Debug)]
struct Report {
    contender: &'static str,
    time: f64,
    /// The contender's line without the time: a verb, the contender's name and a number.
    text: String,
    number: i64,
}

impl Report {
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

fn matching<'a>(reports: &'a [Report], beginning: &str) -> impl Iterator<Item = &'a Report> {
    reports
        .iter()
        .filter(move |report| report.text.starts_with(beginning))
}

/// If two contenders held the same thing at once, their tokens would alternate.
fn assert_one_holder_at_a_time(reports: &[Report]) {
    let mut held: Vec<_> = matching(reports, "holds").collect();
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

fn assert_numbers_are_given_once(reports: &[Report]) {
    let mut given = BTreeSet::new();
    for report in matching(reports, "receives") {
        assert!(given.insert(&report.text), "a duplicate: {report:?}");
    }
    let requests = i64::try_from(matching(reports, "requests counter").count()).unwrap();
    for report in matching(reports, "receives counter") {
        assert!(report.number <= requests, "{requests} requests: {report:?}");
    }
}

fn contender_image() -> Image {
    let root = tempfile::tempdir().unwrap();
    let (program, copy) = (
        env!("CARGO_BIN_EXE_contender"),
        root.path().join("contender"),
    );
    run("strip", &["-o", copy.to_str().unwrap(), program], "");
    Image::with_files("contender", root.path())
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
    [plain, typed, Queue::clone(&priority), Queue::clone(&delay)]
}
