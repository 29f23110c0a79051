//! `zk holders` and `zk recipes`. `tests/interop/recipes.rs` has the znodes of real Curator and
//! kazoo.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use zk_client::{Acl, Client, Id, Perms};
use zk_recipes::tasks::{Task, TimeLeaseOptions};
use zk_recipes::{
    Barrier, DoubleBarrier, JobQueue, Layout, LockOptions, Mutex, Partitioner, Queue, Semaphore,
    TaskPool, TimeLease,
};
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

/// The recipes that the console's search finds.
#[expect(clippy::disallowed_methods, reason = "a browser opens a socket")]
async fn search_in_console(server: &TestServer) -> Vec<Value> {
    let address = ("127.0.0.1", server.admin_address().unwrap().port());
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request =
        "GET /console/api/recipes?path=/&barriers=true HTTP/1.0\r\nHost: localhost\r\n\r\n";
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    let chunk: Value = serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap();
    chunk.get("found").unwrap().as_array().unwrap().clone()
}

/// The kind, the ids of the holders, and the ids of the waiters. An uncertain holder has a `?`.
fn summarize(report: &Value) -> String {
    let describe = |node: &Value| {
        let id = node["id"].as_str().or(node["text"].as_str()).unwrap();
        let mark = if node["may_be_waiting"] == true {
            "?"
        } else {
            ""
        };
        format!("{id}{mark}")
    };
    let ids = |key: &str| String::from_iter(report[key].as_array().unwrap().iter().map(describe));
    let kind = report["kind"].as_str().unwrap();
    format!("{kind} {}|{}", ids("holders"), ids("waiters"))
}

/// A path, the suffixes of its clients' znodes in the order of their creation, and the summary.
const TREES: [(&str, &str, &str); 12] = [
    ("/a", "/lock-0000000002 /lock-0000000001 /other", "lock 1|0"),
    ("/b", "/latch-0000000001 /latch-0000000002", "election 0|1"),
    (
        "/c",
        "/__READ__0000000001 /__READ__0000000002 /__WRIT__0000000003 /__READ__0000000004",
        "read_write_lock 01|23",
    ),
    // The sequence numbers have overflowed.
    ("/d", "/lock-2147483647 /lock--2147483648", "lock 0|1"),
    // The servers have deleted the empty queue.
    ("/e", "/leases/lease-0000000001", "semaphore 0|"),
    // A lease of kazoo has no label.
    (
        "/f",
        "/leases/0123456789abcdef0123456789abcdef /locks/lock-0000000001",
        "semaphore 0|1",
    ),
    // Curator's first waiter has created its lease.
    (
        "/g",
        "/leases/lease-0000000001 /locks/lock-0000000001 /leases/lease-0000000002",
        "semaphore 02?|1",
    ),
    (
        "/h",
        "/0123456789abcdef0123456789abcdef -__lock__/__lock__0000000001",
        "semaphore 0|1",
    ),
    // kazoo's first waiter hangs, and blocks the others although all permits are free.
    ("/i", "-__lock__/__lock__0000000001", "semaphore |0"),
    ("/j", "/x-1f-0000000007 /x-2e-0000000003", "lock 1|0"),
    // Two locks have the names of a semaphore's directories.
    ("/k/leases", "/__lock__0000000001", "lock 0|"),
    ("/k/locks", "/__lock__0000000001", "lock 0|"),
];

#[tokio::test]
async fn the_commands_and_the_console_name_the_same_holders() {
    let console = "admin.enableServer=true\nadmin.serverPort=0\nadmin.console=read-only";
    let server = TestServer::start_with_config(console).await.unwrap();
    let zk = server.client().await.unwrap();
    for (path, suffixes, expected) in TREES {
        zk.ensure(path).await.unwrap();
        for (id, suffix) in suffixes.split(' ').enumerate() {
            create_client_node(&zk, &format!("{path}{suffix}"), &id.to_string()).await;
        }
        assert_eq!(
            summarize(&read_report(&server, path).await),
            expected,
            "{path}"
        );
    }

    let in_shell = run_zk(&server, "--json recipes").await.json();
    assert_eq!(in_shell, search_in_console(&server).await);
    assert_eq!(in_shell.len(), TREES.len());
    for (report, (path, _, expected)) in in_shell.iter().zip(TREES) {
        assert_eq!(report["path"], path);
        assert_eq!(summarize(report), expected, "{path}");
    }
}

#[tokio::test]
async fn a_search_prints_each_recipe_once_and_continues_after_a_refusal() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    zk.ensure("/app/plain/leases").await.unwrap();
    zk.create("/app/plain/leases/data", "1").await.unwrap();
    zk.create("/app/plain/locks", "2").await.unwrap();
    let empty = run_zk(&server, "recipes /app").await;
    empty.assert_exit(0, "no recipe in /app");

    let _guard = Mutex::new(&zk, "/app/lock").lock().await.unwrap();
    JobQueue::new(&zk, "/app/mail").put(&1).await.unwrap();
    Queue::new(&zk, "/app/queue").put("a").await.unwrap();
    create_client_node(&zk, "/app/web/pod-1", "").await;
    let expected = "/app/lock\tlock\t1 holding, 0 waiting\n\
                    /app/mail\tjob queue\t1 ready, 0 running, 0 delayed, 0 dead\n\
                    /app/queue\tqueue\tlength 1, 0 in work\n\
                    /app/web\tgroup\tmembers 1\n";
    expect_output(&server, "recipes /app", expected).await;

    let unreadable = Acl::new(Perms::CREATE, Id::new("world", "anyone"));
    zk.set_acl("/app/plain", [unreadable]).await.unwrap();
    let partial = run_zk(&server, "recipes /app").await;
    partial.assert_exit(1, "Insufficient permission : /app/plain");
    assert_eq!(partial.out, expected);
    let refused = run_zk(&server, "getAcl /app/plain").await;
    refused.assert_exit(1, "the super user");
}

#[tokio::test]
async fn a_recipe_is_found_although_its_name_is_that_of_a_part_of_another_recipe() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let mut expected = BTreeSet::new();
    let pairs = [
        ["leases", "locks"],
        ["entries", "taken"],
        ["ready", "delayed"],
        ["ready", "paused"],
        ["history", "instances"],
        ["auto", "auto-claims"],
    ];
    for (number, names) in pairs.into_iter().enumerate() {
        for name in names {
            let mut add = |directory: &str, state: &str| {
                let path = format!("/{directory}{number}/{name}");
                expected.insert(format!("{path}\t{state}"));
                path
            };
            let lock = add("lock", "lock\t1 holding, 0 waiting");
            create_client_node(&zk, &format!("{lock}/lock-0000000001"), "").await;
            let group = add("group", "group\tmembers 1");
            create_client_node(&zk, &format!("{group}/pod-1"), "").await;
            let queue = add("queue", "queue\tlength 1, 0 in work");
            Queue::new(&zk, queue).put("a").await.unwrap();
            let jobs = add("jobs", "job queue\t1 ready, 0 running, 0 delayed, 0 dead");
            JobQueue::new(&zk, jobs).put(&1).await.unwrap();
        }
    }

    let found = run_zk(&server, "recipes").await;
    let found = BTreeSet::from_iter(found.text().lines().map(str::to_owned));
    assert_eq!(found, expected);
}

#[tokio::test]
async fn a_lock_beside_a_group_named_leases_shows_its_own_holder() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    create_client_node(&zk, "/app/leases/pod-1", "member").await;
    create_client_node(&zk, "/app/locks/lock-0000000001", "holder").await;
    let report = read_report(&server, "/app/locks").await;
    assert_eq!(summarize(&report), "lock holder|");
}

#[tokio::test]
async fn the_parts_of_a_queue_are_no_recipes_of_their_own() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    Queue::new(&zk, "/a").put("a").await.unwrap();
    create_client_node(&zk, "/a-claims/queue-0000000000", "").await;
    // Curator's `lockPath` can have any name.
    create_client_node(&zk, "/b-locks/queue-0000000000", "").await;
    zk.ensure("/c/entries/entry-100-0000000000").await.unwrap();
    create_client_node(&zk, "/c/taken/entry-100-0000000000", "").await;
    let jobs = JobQueue::new(&zk, "/d");
    jobs.put_after(Duration::from_hours(1), &1).await.unwrap();
    let expected = "/a\tqueue\tlength 1, 1 in work\n\
                    /c\tqueue\tlength 1, 1 in work\n\
                    /d\tjob queue\t0 ready, 0 running, 1 delayed, 0 dead\n";
    expect_output(&server, "recipes", expected).await;
}

#[tokio::test]
async fn a_queue_shows_the_text_of_its_items_without_the_header_of_their_format() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    Queue::new(&zk, "/q").put("first").await.unwrap();
    let reports = run_zk(&server, "--json recipes").await.json();
    assert_eq!(reports[0]["next"][0]["text"], "first");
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
async fn a_schedule_and_the_queue_of_a_semaphore_lead_to_their_holders() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let summary_of = async |path| summarize(&read_report(&server, path).await);
    create_client_node(&zk, "/c/cron-election/lock-0000000001", "0").await;
    assert_eq!(summary_of("/c").await, "election 0|");

    let lease = "/g/leases/lease-0000000001";
    create_client_node(&zk, lease, "0").await;
    create_client_node(&zk, "/g/locks/lock-0000000001", "1").await;
    // The first client in the queue of a semaphore has no permit.
    assert_eq!(summary_of("/g/locks").await, "semaphore 0|1");
    // If that client hangs, it blocks the others although all permits are free.
    zk.delete(lease).await.unwrap();
    assert_eq!(summary_of("/g").await, "semaphore |1");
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

#[tokio::test]
async fn the_path_of_a_partitioner_shows_the_member_of_each_item() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let mut member = Partitioner::new(&zk, "/p", ["orders"]).join("pod-7");
    let _item = member.next().await.unwrap().unwrap();
    let run = run_zk(&server, "holders /p").await;
    let start = "partitioner /p: members 1, held items 1\norders\tpod-7\t0x";
    assert!(run.text().starts_with(start), "{}", run.out);
    let report = run_zk(&server, "holders /p --json").await.json();
    assert_eq!(report[0]["holders"][0]["id"], "pod-7");
    let lock = run_zk(&server, "holders /p/locks/orders").await;
    assert!(lock.text().contains("holder   pod-7\n"), "{}", lock.out);
}

#[tokio::test]
async fn the_command_and_the_console_find_barriers_leases_partitioners_and_idle_pools() {
    let console = "admin.enableServer=true\nadmin.serverPort=0\nadmin.console=read-only";
    let server = TestServer::start_with_config(console).await.unwrap();
    let zk = server.client().await.unwrap();
    Barrier::new(&zk, "/a/gate").set().await.unwrap();
    zk.create("/a/value", "1").await.unwrap();
    let _round = DoubleBarrier::new(&zk, "/b", 1).enter().await.unwrap();
    let hour = Duration::from_hours(1);
    let single = TimeLease::new(&zk, "/c", "pod-1", hour);
    let _single = single.acquire().await.unwrap();
    for id in ["pod-1", "pod-2"] {
        let options = TimeLeaseOptions::default().count(2);
        let counted = TimeLease::with_options(&zk, "/d", id, hour, options);
        drop(counted.acquire().await.unwrap());
    }
    let mut member = Partitioner::new(&zk, "/e", ["orders"]).join("pod-1");
    let _item = member.next().await.unwrap().unwrap();
    let pool = TaskPool::new(&zk, "/f");
    pool.publish("import", &Task::default()).await.unwrap();

    let expected = "/a/gate\tbarrier\tset, or an unused empty znode\n\
                    /b\tdouble barrier\tmembers 1, in a round\n\
                    /c\ttime lease\t1 holding\n\
                    /d\ttime lease\t2 holding\n\
                    /e\tpartitioner\titems 1, members 1\n\
                    /e/locks/orders\tlock\t1 holding, 0 waiting\n\
                    /f\ttask pool\ttasks 1, members 0\n";
    expect_output(&server, "recipes", expected).await;
    let in_shell = run_zk(&server, "--json recipes").await.json();
    assert_eq!(in_shell, search_in_console(&server).await);
    let lease = run_zk(&server, "holders /c").await;
    let start = "time lease /c: 1 holding\n\nholder   pod-1\nuntil    ";
    assert!(lease.text().starts_with(start), "{lease:?}");
}

#[tokio::test]
async fn the_remains_of_a_semaphore_hide_no_holder_of_a_lock() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let permit = Semaphore::new(&zk, "/p", 2).acquire().await.unwrap();
    permit.release().await.unwrap();
    let mutex = Mutex::with_options(&zk, "/p", LockOptions::default().data("holder"));
    let _guard = mutex.lock().await.unwrap();
    assert_eq!(summarize(&read_report(&server, "/p").await), "lock holder|");
    expect_output(&server, "recipes", "/p\tlock\t1 holding, 0 waiting\n").await;
}
