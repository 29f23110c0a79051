//! Tests of queues, configurations, groups and service discovery in scripts.

use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};
use zk_recipes::{Registry, ServiceInstance, TaskPool};
use zk_testkit::TestServer;

use crate::{expect_output, run_zk, run_zk_with_args, spawn_zk, wait_for_output, zk_command};

#[tokio::test]
async fn each_item_of_a_queue_is_taken_once() {
    let server = TestServer::start().await.unwrap();
    for item in ["1", "2", "3"] {
        expect_output(&server, &format!("queue put /q {item}"), "").await;
    }
    expect_output(&server, "queue take --count 2 /q", "1\n2\n").await;
    let taken = run_zk(&server, "queue take --remove-first /q --json").await;
    assert_eq!(taken.json(), [json!({ "item": "3" })]);

    for (priority, item) in [("5", "b"), ("-1", "a")] {
        let args = ["queue", "put", "--priority", priority, "/p", item];
        run_zk_with_args(&server, &args).await.text();
    }
    expect_output(&server, "queue take --count 2 /p", "a\nb\n").await;
    let refused = run_zk(&server, "queue put --format simple --priority 1 /q x").await;
    assert_eq!(refused.code, Some(1), "{}", refused.err);
}

#[tokio::test]
async fn a_counter_can_be_changed_and_read() {
    let server = TestServer::start().await.unwrap();
    for (args, number) in [
        ("counter /c", "0\n"),
        ("counter --add 5 /c", "5\n"),
        ("counter --add -7 /c", "-2\n"),
        ("counter --set 40 /c", "40\n"),
        ("counter /c", "40\n"),
    ] {
        expect_output(&server, args, number).await;
    }
}

#[tokio::test]
async fn configuration_is_published_watched_and_rolled_back() {
    let server = TestServer::start().await.unwrap();
    let missing = run_zk(&server, "config get /c").await;
    assert_eq!(missing.code, Some(1));
    for value in [r#"{"a":1}"#, r#"{"a":2}"#] {
        run_zk(&server, &format!("config set /c {value}"))
            .await
            .text();
    }
    let mut watch = spawn_zk(&server, &["config", "watch", "/c"]);
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    assert_eq!(lines.next_line().await.unwrap().unwrap(), r#"{"a":2}"#);
    run_zk(&server, "config rollback /c 0").await.text();
    assert_eq!(lines.next_line().await.unwrap().unwrap(), r#"{"a":1}"#);
    expect_output(&server, "config get /c", "{\"a\":1}\n").await;
    let history = run_zk(&server, "config history /c --json").await.json();
    let values = history
        .iter()
        .map(|revision| revision["value"]["a"].clone());
    assert_eq!(values.collect::<Vec<_>>(), [1, 2, 1]);
    let refused = run_zk_with_args(&server, &["config", "set", "/c", "not JSON"]).await;
    assert_eq!(refused.code, Some(2), "{}", refused.err);
    // Without a subcommand, `config` is the command of zkCli.
    let members = run_zk(&server, "config").await;
    assert_eq!(members.code, Some(0), "{}", members.err);
}

#[tokio::test]
async fn numbers_in_json_keep_their_digits() {
    const NUMBERS: &str = "[123456789012345678901234567890,0.1234567890123456789012,1.10]";
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    expect_output(&server, &format!("config set /c {NUMBERS}"), "").await;
    assert_eq!(zk.get("/c").await.unwrap().data, NUMBERS);
    let instance = format!("{{\"name\":\"web\",\"id\":\"1\",\"payload\":[\n{NUMBERS}]}}");
    let foreign = format!(r#"{{"name":"db","id":"1","sslPort":-1,"serials":{NUMBERS}}}"#);
    zk.ensure("/services/db").await.unwrap();
    zk.create("/services/db/1", foreign).await.unwrap();
    zk.ensure("/services/web").await.unwrap();
    zk.create("/services/web/1", instance).await.unwrap();
    for line in [
        "config get /c",
        "config get /c --json",
        "config get /c --revision",
        "config get /c --revision --json",
        "config history /c",
        "config history /c --json",
        "discover /services web --json",
        "discover /services db --json",
    ] {
        let run = run_zk(&server, line).await;
        assert!(run.text().contains(NUMBERS), "zk {line}: {}", run.out);
        assert_eq!(run.out.lines().count(), 1, "zk {line}: {}", run.out);
    }
}

#[tokio::test]
async fn only_one_editor_can_replace_a_revision() {
    let server = TestServer::start().await.unwrap();
    for (old, new) in [("\n", "1"), ("1\n", "2")] {
        let read = run_zk(&server, "config get --revision /c").await;
        let line = read.text();
        let (revision, value) = line.split_once('\t').unwrap();
        assert_eq!(value, old);
        let set = format!("config set --if-revision {revision} /c");
        expect_output(&server, &format!("{set} {new}"), "").await;
        let refused = run_zk(&server, &format!("{set} 9")).await;
        assert_eq!(refused.code, Some(1), "{}", refused.err);
        assert!(refused.err.contains("/c has changed"), "{}", refused.err);
    }
    let refused = run_zk(&server, "config set --if-revision 1 /c 9").await;
    assert_eq!(refused.code, Some(2), "{}", refused.err);
    expect_output(&server, "config get /c", "2\n").await;
}

#[tokio::test]
async fn members_are_listed_until_they_leave() {
    let server = TestServer::start().await.unwrap();
    let mut watch = spawn_zk(&server, &["group", "watch", "/g"]);
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let mut member = zk_command(&server, &["group", "join", "/g", "host-1", "idle"]);
    let member = member.spawn().unwrap();
    assert_eq!(lines.next_line().await.unwrap().unwrap(), "+ host-1 idle");
    expect_output(&server, "group list /g", "+ host-1 idle\n").await;
    let pid = rustix::process::Pid::from_raw(member.id().unwrap().try_into().unwrap());
    rustix::process::kill_process(pid.unwrap(), rustix::process::Signal::INT).unwrap();
    assert_eq!(lines.next_line().await.unwrap().unwrap(), "- host-1");
    assert_eq!(wait_for_output(member).await.code, Some(130));
}

#[tokio::test]
async fn services_and_their_instances_are_listed() {
    let server = TestServer::start().await.unwrap();
    let client = server.client().await.unwrap();
    let registry = Registry::<serde_json::Value>::new(&client, "/services");
    let web = ServiceInstance::new("web", "1")
        .address("10.0.0.1")
        .port(80);
    registry.publish(web).await.unwrap();
    expect_output(&server, "discover /services", "web\n").await;
    expect_output(&server, "discover /services web", "1\t10.0.0.1:80\n").await;
}

#[tokio::test]
async fn tasks_are_published_paused_and_listed() {
    let server = TestServer::start().await.unwrap();
    let client = server.client().await.unwrap();
    let mut tasks = TaskPool::new(&client, "/t").join("host-1");
    let put = ["task", "put", "/t", "copy", "from A to B"];
    assert_eq!(run_zk_with_args(&server, &put).await.text(), "");
    let task = tasks.next().await.unwrap().unwrap();
    assert_eq!(task.task().data, "from A to B");
    task.save("41").await.unwrap();
    expect_output(&server, "task list /t", "copy\thost-1\t41\n").await;

    run_zk(&server, "task pause /t copy").await.text();
    task.lost().await;
    task.release().await.unwrap();
    let replaced = run_zk(&server, "task put /t copy again").await;
    replaced.assert_exit(0, "the task stays paused");
    expect_output(&server, "task list /t", "copy\t(paused)\t41\n").await;
    run_zk(&server, "task resume /t copy").await.text();
    assert_eq!(tasks.next().await.unwrap().unwrap().position(), "41");
    run_zk(&server, "task remove /t copy").await.text();
    expect_output(&server, "task list /t", "").await;
    client.create("/t/tasks/broken", "{").await.unwrap();
    let list = run_zk(&server, "task list /t").await;
    assert!(list.err.contains("/t/tasks/broken"), "{}", list.err);
    let missing = run_zk(&server, "task pause /t copy").await;
    assert_eq!(missing.code, Some(1), "{}", missing.err);
}

#[tokio::test]
async fn recipes_work_with_a_restricted_root_and_without_admin() {
    let server = TestServer::start().await.unwrap();
    let operator = "digest:operator:D/InIHSb7yEEbrWz8b9l71RjZJU=:cdrwa";
    for line in [
        format!("create /shop x {operator},ip:127.0.0.1:cdrw"),
        format!("create /shop/limit 0 {operator},ip:127.0.0.1:cdrw"),
        format!("setAcl / {operator},world:anyone:r"),
        "config set /shop/limit 1".to_owned(),
        "create /shop/jobs".to_owned(),
        "queue put /shop/jobs resize".to_owned(),
        format!("setAcl /shop/jobs {operator},ip:127.0.0.1:rd"),
    ] {
        run_zk(&server, &line).await.text();
    }
    expect_output(&server, "config get /shop/limit", "1\n").await;
    expect_output(&server, "counter --add 5 /shop/count", "5\n").await;
    expect_output(&server, "queue take --count 1 /shop/jobs", "resize\n").await;
}
