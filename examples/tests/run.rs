//! The examples do what their documentation describes.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use zk_testkit::{OpCode, TestServer};

/// The time limit for each wait, even on a busy machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

fn start_example(binary: &str, args: &[&str]) -> (Child, Lines<BufReader<ChildStdout>>) {
    let mut child = Command::new(binary)
        .args(args)
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    (child, lines)
}

async fn read_line(lines: &mut Lines<BufReader<ChildStdout>>) -> Option<String> {
    tokio::time::timeout(WAIT_TIMEOUT, lines.next_line())
        .await
        .unwrap()
        .unwrap()
}

/// Reads lines up to one that contains `text`, and returns that line. If the test fails, its output
/// contains all these lines.
async fn read_until(lines: &mut Lines<BufReader<ChildStdout>>, text: &str) -> String {
    let found = async {
        while let Some(line) = lines.next_line().await.unwrap() {
            println!("{line}");
            if line.contains(text) {
                return Some(line);
            }
        }
        None
    };
    let found = tokio::time::timeout(WAIT_TIMEOUT, found).await;
    let found = found.ok().flatten();
    found.unwrap_or_else(|| panic!("no line contains {text:?}"))
}

async fn assert_exits_successfully(mut child: Child) {
    let status = tokio::time::timeout(WAIT_TIMEOUT, child.wait())
        .await
        .unwrap();
    assert!(status.unwrap().success());
}

#[tokio::test]
async fn a_worker_takes_over_from_a_master_that_is_killed_or_paused() {
    let (child, mut lines) = start_example(env!("CARGO_BIN_EXE_master_election"), &[]);
    for text in [
        "is the master",
        "kill -KILL",
        "is the master",
        "kill -STOP",
        "is the master",
        "kill -CONT",
        "late write refused",
        "counted none twice",
    ] {
        read_until(&mut lines, text).await;
    }
    assert_exits_successfully(child).await;
}

#[tokio::test]
async fn a_service_keeps_its_last_valid_settings_until_the_publisher_rolls_back() {
    let (child, mut lines) = start_example(env!("CARGO_BIN_EXE_config_center"), &[]);
    for text in [
        "service   uses 4 workers",
        "service   uses 8 workers",
        "published 0 workers",
        "ignoring an invalid configuration",
        "kill -KILL",
        "service   uses 8 workers",
        "revision 2: 0 workers",
        "published revision 0 again",
        "service   uses 4 workers",
    ] {
        read_until(&mut lines, text).await;
    }
    assert_exits_successfully(child).await;
}

#[tokio::test]
async fn each_ticket_is_sold_once_although_a_lock_holder_hangs() {
    let (child, mut lines) = start_example(env!("CARGO_BIN_EXE_distributed_lock"), &[]);
    for text in [
        "clerk-1   has the lock",
        "sold ticket 1",
        "kill -CONT",
        "clerk-1   cannot sell ticket 1",
        "sold once",
    ] {
        read_until(&mut lines, text).await;
    }
    assert_exits_successfully(child).await;
}

#[tokio::test]
async fn a_transfer_is_done_once_although_its_process_is_killed() {
    let (child, mut lines) = start_example(env!("CARGO_BIN_EXE_transaction"), &[]);
    read_until(&mut lines, "done once").await;
    assert_exits_successfully(child).await;
}

#[tokio::test]
async fn a_transfer_is_done_once_although_its_reply_is_lost() {
    let server = TestServer::start().await.unwrap();
    let proxy = server.proxy().await.unwrap();
    let binary = env!("CARGO_BIN_EXE_transaction");
    let reply_lost = proxy.drop_reply(OpCode::MULTI);
    for (name, balance) in [("one", "90"), ("one", "90"), ("two", "80")] {
        let address = proxy.connect_string();
        let (child, mut lines) = start_example(binary, &[&address, "transfer", name]);
        assert!(read_line(&mut lines).await.is_some());
        assert_exits_successfully(child).await;
        let client = server.client().await.unwrap();
        let account = client.get("/examples/transaction/anna").await.unwrap();
        assert_eq!(account.data, balance);
    }
    reply_lost.wait_until_triggered().await;
}

#[tokio::test]
async fn each_image_is_resized_although_a_worker_is_killed_and_a_job_is_invalid() {
    let (child, mut lines) = start_example(env!("CARGO_BIN_EXE_work_queue"), &[]);
    for text in [
        "kill -KILL",
        "puts image e back",
        "has resized image e",
        "All images are resized",
    ] {
        read_until(&mut lines, text).await;
    }
    assert_exits_successfully(child).await;
}

#[tokio::test]
async fn a_shop_that_hangs_gets_another_worker_number() {
    let (child, mut lines) = start_example(env!("CARGO_BIN_EXE_naming"), &[]);
    for text in [
        "has worker number",
        "has the id",
        "kill -STOP",
        "kill -CONT",
        "has lost its worker number",
        "has worker number",
        "have their own number and id",
    ] {
        read_until(&mut lines, text).await;
    }
    assert_exits_successfully(child).await;
}

#[tokio::test]
async fn a_table_distinguishes_crashed_agents_from_stopped_ones() {
    let (child, mut lines) = start_example(env!("CARGO_BIN_EXE_cluster_management"), &[]);
    for text in [
        "host-3     Online",
        "kill -KILL",
        "host-2     Crashed",
        "kill -TERM",
        "host-3     Stopped",
        "start",
        "host-2     Online",
    ] {
        read_until(&mut lines, text).await;
    }
    assert_exits_successfully(child).await;
}

#[tokio::test]
async fn dns_answers_contain_only_working_hosts() {
    let (child, mut lines) = start_example(env!("CARGO_BIN_EXE_ddns"), &[]);
    read_until(&mut lines, "web.example.com AAAA: 2001:db8::4").await;
    let records = read_until(&mut lines, "_http._tcp.web.example.com SRV:").await;
    for (host, weight) in [(1, 3), (2, 1), (3, 1), (4, 1)] {
        let record = format!(" 0 {weight} 80 host-{host}.web.example.com.");
        assert!(records.contains(&record), "{record} is not in {records}");
    }
    for text in [
        "fails its health check",
        "kill -KILL",
        "web.example.com A: 192.0.2.3",
    ] {
        read_until(&mut lines, text).await;
    }
    assert_exits_successfully(child).await;
}

#[tokio::test]
async fn an_embedded_ensemble_keeps_its_data() {
    let (child, mut lines) = start_example(env!("CARGO_BIN_EXE_embedded"), &[]);
    for text in ["this is start 1", "is stopped", "this is start 2"] {
        read_until(&mut lines, text).await;
    }
    assert_exits_successfully(child).await;
}

#[tokio::test]
async fn the_bus_copies_each_row_once_although_cores_are_killed() {
    let (child, mut lines) = start_example(env!("CARGO_BIN_EXE_replication_bus"), &[]);
    for text in [
        "kill -KILL",
        "kill -KILL",
        "Both databases have the same",
        "Both databases have the same",
    ] {
        read_until(&mut lines, text).await;
    }
    assert_exits_successfully(child).await;
}

#[tokio::test]
async fn a_web_service_hands_over_when_it_is_terminated() {
    let (child, mut lines) = start_example(env!("CARGO_BIN_EXE_web_service"), &[]);
    for text in [
        "web-1     leads",
        "web-1 answers: Welcome, Ada!",
        "kill -TERM",
        "web-2     leads",
        "web-2 answers: Ahoy, Ada!",
        "web-2     has stopped",
    ] {
        read_until(&mut lines, text).await;
    }
    assert_exits_successfully(child).await;
}
