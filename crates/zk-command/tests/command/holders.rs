//! `zk holders`. `tests/interop/recipes.rs` runs it on the znodes of real Curator and kazoo.

use serde_json::Value;
use zk_client::Client;
use zk_recipes::{Layout, LockOptions, Mutex, Semaphore};
use zk_testkit::TestServer;

use crate::{expect_output, run_zk};

/// Creates an ephemeral znode whose data is `id`, and its parents.
async fn create_client_node(zk: &Client, path: &str, id: &str) {
    let create = zk.create(path, id.to_owned()).ephemeral();
    create
        .parents(zk_client::Parents::Persistent)
        .await
        .unwrap();
}

async fn read_report(server: &TestServer, path: &str) -> Value {
    let run = run_zk(server, &format!("--json holders {path}")).await;
    run.json().remove(0)
}

/// The kind, the ids of the holders, and the ids of the waiters.
#[expect(clippy::indexing_slicing, reason = "a test")]
async fn summarize(server: &TestServer, path: &str) -> String {
    let report = read_report(server, path).await;
    let ids = |key: &str| -> String {
        let clients = report[key].as_array().unwrap().iter();
        clients.map(|node| node["id"].as_str().unwrap()).collect()
    };
    let kind = report["kind"].as_str().unwrap();
    format!("{kind} {}|{}", ids("holders"), ids("waiters"))
}

#[tokio::test]
async fn the_printed_session_and_znode_are_those_that_other_commands_use() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let _guard = Mutex::new(&zk, "/app/lock").lock().await.unwrap();
    // The paths are relative to the path of `--server`, as in `zk delete`.
    let below = format!("--server {}/app", server.address());
    let run = run_zk(&server, &format!("{below} holders /lock")).await;
    let (text, session) = (run.text(), zk.session().id());
    assert!(
        text.starts_with("lock /lock: 1 holding, 0 waiting\n"),
        "{text}"
    );
    let line = format!(
        "session  {session} (..{:06x} in zk top)",
        session.suffix().0
    );
    assert!(text.contains(&line), "{text}");

    let znode = text.lines().find_map(|line| line.strip_prefix("znode    "));
    expect_output(&server, &format!("{below} delete {}", znode.unwrap()), "").await;
    let free = "/lock: no holder and no waiter\n";
    expect_output(&server, &format!("{below} holders /lock"), free).await;
}

#[tokio::test]
async fn the_names_decide_the_kind_and_the_order() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    for (directory, names, expected) in [
        ("/a", "lock-0000000002 lock-0000000001 other", "lock 1|0"),
        ("/b", "latch-0000000001 latch-0000000002", "election 0|1"),
        ("/c", "cron-election/lock-0000000001", "election 0|"),
        (
            "/d",
            "__READ__0000000001 __READ__0000000002 __WRIT__0000000003 __READ__0000000004",
            "read_write_lock 01|23",
        ),
        // The sequence numbers have overflowed.
        ("/e", "lock-2147483647 lock--2147483648", "lock 0|1"),
        ("/f", "leases/lease-0000000001", "semaphore 0|"),
        ("/g", "leases/a locks/lock-0000000001", "semaphore 0|1"),
    ] {
        for (id, name) in names.split(' ').enumerate() {
            create_client_node(&zk, &format!("{directory}/{name}"), &id.to_string()).await;
        }
        assert_eq!(summarize(&server, directory).await, expected);
    }
    // The first client in the queue of a semaphore has no permit.
    assert_eq!(summarize(&server, "/g/locks").await, "semaphore 0|1");
    // If that client hangs, it blocks the others although all permits are free.
    zk.delete("/g/leases/a").await.unwrap();
    assert_eq!(summarize(&server, "/g").await, "semaphore |1");
}

#[tokio::test]
async fn each_permit_of_a_semaphore_has_a_holder_in_both_layouts() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    for (path, layout) in [("/curator", Layout::Curator), ("/kazoo", Layout::Kazoo)] {
        let options = LockOptions::default().layout(layout);
        let semaphore = Semaphore::with_options(&zk, path, 3, options);
        let _permits = semaphore.acquire_many(2).await.unwrap();
        let report = read_report(&server, path).await;
        assert_eq!(report["kind"], "semaphore");
        assert_eq!(report["holders"].as_array().unwrap().len(), 2, "{report}");
    }
}

#[tokio::test]
async fn a_lease_that_curator_creates_before_it_waits_is_marked() {
    let server = TestServer::start().await.unwrap();
    let holder = server.client().await.unwrap();
    let waiter = server.client().await.unwrap();
    create_client_node(&holder, "/s/leases/lease-0000000000", "").await;
    create_client_node(&waiter, "/s/locks/lock-0000000001", "").await;
    create_client_node(&waiter, "/s/leases/lease-0000000001", "").await;
    let run = run_zk(&server, "holders /s").await;
    let heading = "semaphore /s: 1 or 2 holding, 1 waiting\n";
    assert!(run.text().starts_with(heading), "{run:?}");
    assert!(run.out.contains("lease-0000000001\nnote "), "{run:?}");
}

#[tokio::test]
async fn a_long_queue_is_cut_and_an_id_cannot_control_the_terminal() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    for number in 0..8 {
        create_client_node(&zk, &format!("/l/lock-{number:010}"), "a\x1b[2J\nb").await;
    }
    create_client_node(&zk, "/l/__lock__0000000009", "").await;
    let run = run_zk(&server, "holders /l").await;
    run.assert_exit(0, "some clients use kazoo's names");
    assert_eq!(run.out.matches("waiter   a [2J b\n").count(), 5, "{run:?}");
    assert!(run.out.ends_with("--json lists all 8 waiters\n"), "{run:?}");
}

#[tokio::test]
async fn a_path_that_is_no_lock_is_an_error() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    create_client_node(&zk, "/group/member", "").await;
    for path in ["/", "/group", "/group/member"] {
        let run = run_zk(&server, &format!("holders {path}")).await;
        run.assert_exit(1, &format!("{path} is not a lock"));
    }
    let missing = run_zk(&server, "holders /missing").await;
    missing.assert_exit(1, "Node does not exist: /missing");
}
