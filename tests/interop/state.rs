//! Queues, counters and groups that our recipes share with Curator and kazoo.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;
use zk_client::Client;
use zk_recipes::queue::{QueueFormat, QueueOptions};
use zk_recipes::{AtomicLong, DelayQueue, Group, PriorityQueue, Queue, SharedCount};
use zk_testkit::TestServer;

use super::curator::CuratorProgram;
use crate::common::python_command;

async fn next_item(items: &mut zk_recipes::queue::Items) -> String {
    let item = items.next().await.unwrap().unwrap();
    String::from_utf8(item.to_vec()).unwrap()
}

fn queue_with_format(zk: &Client, path: &str, format: QueueFormat) -> PriorityQueue {
    PriorityQueue::with_options(zk, path, QueueOptions::default().format(format))
}

#[tokio::test(flavor = "multi_thread")]
async fn curator_and_our_recipes_read_the_same_data() {
    let program = CuratorProgram::compile("CuratorState");
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let curator = |verb: &str| {
        let mut command = program.command(server.address(), &[verb]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        Command::from(command)
    };

    let mut writer = curator("write").spawn().unwrap();
    let mut lines = BufReader::new(writer.stdout.take().unwrap()).lines();
    assert_eq!(lines.next_line().await.unwrap().unwrap(), "ready");
    let mut deliveries = Queue::new(&zk, "/curator/queue").deliveries();
    for item in ["a", "b"] {
        let delivery = deliveries.next().await.unwrap().unwrap();
        assert_eq!(delivery.item(), item.as_bytes());
        delivery.ack().await.unwrap();
    }
    let mut ranked = PriorityQueue::new(&zk, "/curator/ranked").items();
    assert_eq!(next_item(&mut ranked).await, "first");
    assert_eq!(next_item(&mut ranked).await, "second");
    let mut delayed = DelayQueue::new(&zk, "/curator/delayed").items();
    assert_eq!(next_item(&mut delayed).await, "now");
    assert_eq!(next_item(&mut delayed).await, "later");
    let simple = QueueOptions::default().format(QueueFormat::Simple);
    let mut items = Queue::with_options(&zk, "/curator/simple", simple.clone()).items();
    assert_eq!(next_item(&mut items).await, "simple");
    let count = SharedCount::new(&zk, "/curator/count");
    assert_eq!(count.get().await.unwrap(), Some(7));
    let long = AtomicLong::new(&zk, "/curator/long");
    assert_eq!(long.get().await.unwrap(), Some(1 << 40));
    let group = Group::new(&zk, "/curator/group");
    let members = group.members().ready().await.unwrap();
    assert_eq!(members.get("/curator/group/java").unwrap().data(), "hello");
    drop(writer.stdin.take());
    assert!(writer.wait().await.unwrap().success());

    let queue = Queue::new(&zk, "/ours/queue");
    queue.put("a").await.unwrap();
    queue.put("b").await.unwrap();
    PriorityQueue::new(&zk, "/ours/ranked")
        .put(-3, "first")
        .await
        .unwrap();
    Queue::with_options(&zk, "/ours/simple", simple)
        .put("simple")
        .await
        .unwrap();
    SharedCount::new(&zk, "/ours/count").set(&-7).await.unwrap();
    AtomicLong::new(&zk, "/ours/long")
        .add(-(1 << 40))
        .await
        .unwrap();
    let _member = Group::new(&zk, "/ours/group").join("rust", "");
    let read = curator("read").output().await.unwrap();
    assert_eq!(
        String::from_utf8(read.stdout).unwrap(),
        "queue [a, b]\nranked first\nsimple simple\ncount -7\nlong -1099511627776\ngroup [java, \
         rust]\n",
        "{}",
        String::from_utf8_lossy(&read.stderr)
    );
    while !queue.is_empty().await.unwrap() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn kazoo_and_our_recipes_read_the_same_data() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let kazoo = async |verb: &str| {
        let command = python_command("kazoo_state.py", &server.address().to_string());
        let output = Command::from(command).arg(verb).output().await.unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{errors}");
        String::from_utf8(output.stdout).unwrap()
    };

    kazoo("write").await;
    let mut queue = queue_with_format(&zk, "/kazoo/queue", QueueFormat::Kazoo).items();
    assert_eq!(next_item(&mut queue).await, "first");
    assert_eq!(next_item(&mut queue).await, "second");
    let locking = queue_with_format(&zk, "/kazoo/locking", QueueFormat::KazooLocking);
    let mut deliveries = locking.deliveries();
    for item in ["a", "b"] {
        let delivery = deliveries.next().await.unwrap().unwrap();
        assert_eq!(delivery.item(), item.as_bytes());
        delivery.ack().await.unwrap();
    }
    let count = SharedCount::new(&zk, "/kazoo/counter");
    assert_eq!(count.get().await.unwrap(), Some(7));

    for (path, format) in [
        ("/ours/kazoo", QueueFormat::Kazoo),
        ("/ours/locking", QueueFormat::KazooLocking),
    ] {
        let queue = queue_with_format(&zk, path, format);
        queue.put(200, "second").await.unwrap();
        queue.put(3, "first").await.unwrap();
    }
    SharedCount::new(&zk, "/ours/count").set(&-7).await.unwrap();
    assert_eq!(
        kazoo("read").await,
        "queue first second\nlocking first True\nlocking second True\ncounter -7\n"
    );
}
