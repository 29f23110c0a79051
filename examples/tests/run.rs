//! The examples do what their documentation describes.

use std::process::Stdio;
use std::time::Duration;

use hickory_server::proto::op::{Edns, Message, Query, ResponseCode};
use hickory_server::proto::rr::{DNSClass, RecordType};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::net::UdpSocket;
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
async fn the_most_advanced_replica_takes_over_and_an_agent_restarts_without_a_failover() {
    let (child, mut lines) = start_example(env!("CARGO_BIN_EXE_failover"), &[]);
    for text in [
        "db-1      <-- crashes",
        "db-3      is the primary",
        "db-2      is the primary",
        "has taken writes all the time",
        "one primary at a time",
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
        "clerk-2   has the lock",
        "clerk-1   cannot sell",
        "sold ticket 1",
        "sold once",
    ] {
        read_until(&mut lines, text).await;
    }
    assert_exits_successfully(child).await;
}

/// The first clerk loses the lock before each of its steps, and continues before each step of the
/// second clerk.
#[tokio::test]
async fn each_ticket_is_sold_once_whenever_a_former_holder_continues() {
    const STEPS: [&str; 4] = ["fence", "read", "write", "release"];
    let run_demo = async |first_step, second_step| {
        let server = TestServer::start().await.unwrap();
        let args = [&server.connect_string(), "demo", first_step, second_step];
        let (child, mut lines) = start_example(env!("CARGO_BIN_EXE_distributed_lock"), &args);
        read_until(&mut lines, "sold once").await;
        assert_exits_successfully(child).await;
    };
    let mut demos = Vec::new();
    for first in STEPS {
        demos.extend(STEPS.map(|second| Box::pin(run_demo(first, second))));
    }
    futures::future::join_all(demos).await;
}

#[tokio::test]
async fn a_service_accepts_the_settings_of_a_later_version() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let path = "/examples/config_center/settings";
    zk.ensure(path).await.unwrap();
    let settings = r#"{"workers": 4, "timeout": "2s", "region": "eu"}"#;
    zk.set(path, settings).await.unwrap();

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("settings.json");
    let args = [&server.connect_string(), "service", file.to_str().unwrap()];
    let (_child, mut lines) = start_example(env!("CARGO_BIN_EXE_config_center"), &args);
    read_until(&mut lines, "uses 4 workers").await;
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
async fn an_agent_stops_during_an_outage() {
    let server = TestServer::start().await.unwrap();
    let proxy = server.proxy().await.unwrap();
    let has_joined = proxy.wait_for_request(OpCode::ADD_WATCH);
    let args = [&proxy.connect_string(), "agent", "host-1"];
    let (mut child, _lines) = start_example(env!("CARGO_BIN_EXE_cluster_management"), &args);
    let reports = async {
        has_joined.await;
        proxy.wait_for_request(OpCode::MULTI).await;
    };
    tokio::time::timeout(WAIT_TIMEOUT, reports).await.unwrap();
    let _outage = proxy.refuse_connections();
    proxy.cut_connections();
    // The next report begins in this time, and waits for a connection.
    tokio::time::sleep(Duration::from_secs(2)).await;

    let pid = Pid::from_raw(child.id().unwrap().cast_signed()).unwrap();
    kill_process(pid, Signal::TERM).unwrap();
    let exit = tokio::time::timeout(WAIT_TIMEOUT, child.wait()).await;
    assert!(exit.unwrap().unwrap().code().is_some());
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
async fn the_dns_server_answers_only_for_its_zone_class_and_edns_version() {
    let server = TestServer::start().await.unwrap();
    let arguments = [&*server.connect_string(), "dns", "0"];
    let (_child, mut lines) = start_example(env!("CARGO_BIN_EXE_ddns"), &arguments);
    let line = read_until(&mut lines, "answers at port").await;
    let port = line.rsplit(' ').next().unwrap();
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    socket.connect(format!("127.0.0.1:{port}")).await.unwrap();
    for (name, class, edns_version, code) in [
        ("example.com.", DNSClass::IN, 0, ResponseCode::NoError),
        ("a.EXAMPLE.com.", DNSClass::IN, 0, ResponseCode::NXDomain),
        ("example.org.", DNSClass::IN, 0, ResponseCode::Refused),
        ("example.com.", DNSClass::CH, 0, ResponseCode::Refused),
        ("example.com.", DNSClass::IN, 1, ResponseCode::BADVERS),
    ] {
        let mut question = Query::query(name.parse().unwrap(), RecordType::A);
        question.set_query_class(class);
        let mut query = Message::query();
        query.add_query(question);
        query.edns.insert(Edns::new()).set_version(edns_version);
        socket.send(&query.to_vec().unwrap()).await.unwrap();
        let mut datagram = Vec::with_capacity(512);
        let received = tokio::time::timeout(WAIT_TIMEOUT, socket.recv_buf(&mut datagram));
        received.await.unwrap().unwrap();
        let answer = Message::from_vec(&datagram).unwrap().metadata;
        assert_eq!(u16::from(answer.response_code), u16::from(code), "{name}");
    }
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
async fn a_web_service_takes_each_payment_once_and_reports_the_sum() {
    let (child, mut lines) = start_example(env!("CARGO_BIN_EXE_web_service"), &[]);
    for text in [
        "payments/a 3000: 200 paid",
        "payments/a 3000: 200 paid",
        "payments/b 3000: 409",
        "reports 5000 cents",
        "kill -TERM",
        "web-2     has stopped",
    ] {
        read_until(&mut lines, text).await;
    }
    assert_exits_successfully(child).await;
}
