//! Sessions and recipes on the threads of the library, which is the default.

use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

use zk_client::{Client, Wait};
use zk_recipes::config::ConfigOptions;
use zk_recipes::election::Role;
use zk_recipes::queue::QueueOptions;
use zk_recipes::{
    Config, Ddns, Fleet, Group, LeaderLatch, LeaderView, LossReason, Mutex, Partitioner, Queue,
    Registry, ServiceInstance, SharedCount, TaskPool, TimeLease, TreeCache, TwoPhaseCommit,
};
use zk_testkit::{Direction, FaultProxy, TestServer};

use crate::common::clock::start_server_on_real_clock;
use crate::common::{HANG_TIMEOUT, LOCK_DIR, LONG_SESSION_TIMEOUT, list_lock_nodes, or_timeout};

#[test]
fn constructors_need_no_runtime() {
    let server = start_server_on_real_clock().wait();
    let builder = Client::builder().servers(server.connect_string());
    let zk = builder.connect_in_background().unwrap();
    zk.create("/limit", "7").wait().unwrap();
    assert_eq!(
        *Config::<u32>::new(&zk, "/limit").ready().wait().unwrap(),
        7
    );
    TreeCache::new(&zk, "/limit").ready().wait().unwrap();
    Group::new(&zk, "/group")
        .join("a", "")
        .ready()
        .wait()
        .unwrap();
    LeaderLatch::new(&zk, "/election", "a")
        .roles()
        .next()
        .wait()
        .unwrap()
        .unwrap();
}

#[test]
fn background_work_starts_and_ends_without_a_runtime_or_a_server() {
    let builder = Client::builder().servers("127.0.0.1:1");
    let zk = builder.connect_in_background().unwrap();
    drop(Config::<u32>::new(&zk, "/limit").values());
    drop(SharedCount::new(&zk, "/count"));
    drop(LeaderLatch::new(&zk, "/election", "a").roles());
    drop(LeaderView::new(&zk, "/election").leaders());
    drop(Queue::new(&zk, "/queue").items());
    drop(Queue::new(&zk, "/queue").deliveries());
    drop(Fleet::new(&zk, "/fleet").join("a", ""));
    drop(Fleet::new(&zk, "/fleet").events());
    drop(Partitioner::new(&zk, "/work", ["x"]).join("a"));
    drop(TaskPool::new(&zk, "/pool").join("a"));
    drop(TwoPhaseCommit::new(&zk, "/commit").join("a"));
    drop(Ddns::new(&zk, "/services"));
    let registry = Registry::new(&zk, "/services");
    drop(registry.register(ServiceInstance::new("web", "a")).unwrap());
    assert!(registry.provider("web").choose().is_none());
}

#[test]
fn a_guard_outlives_the_runtime_of_the_application() {
    let server = start_server_on_real_clock().wait();
    let connect = || Client::connect(server.connect_string());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let guard = runtime
        .block_on(async { Mutex::new(&*connect().await?, LOCK_DIR).lock().await })
        .unwrap();
    drop(runtime);

    let rival = Mutex::new(&connect().wait().unwrap(), LOCK_DIR);
    assert!(rival.try_lock().wait().unwrap().is_none());
    let token = guard.cancellation_token();
    assert!(!token.is_cancelled());
    drop(guard);
    assert!(token.is_cancelled());
    drop(or_timeout(rival.lock()).wait().unwrap());
}

#[tokio::test]
async fn a_check_that_blocks_stops_neither_the_session_nor_other_recipes() {
    let server = start_server_on_real_clock().await;
    let zk = Client::connect(server.connect_string()).await.unwrap();
    zk.create("/limit", "7").await.unwrap();
    let (sender, checks) = mpsc::sync_channel(0);
    let check = move |_: &u32| {
        sender
            .send(())
            .and(sender.send(()))
            .map_err(|error| error.to_string())
    };
    let _config = Config::with_options(&zk, "/limit", ConfigOptions::default().check(check));
    checks.recv_timeout(HANG_TIMEOUT).unwrap();
    or_timeout(TreeCache::new(&zk, "/limit").ready())
        .await
        .unwrap();
}

const SERVER_VARIABLE: &str = "ZK_TESTS_EXITING_CLIENT_OF";

/// Runs the present test again in a process of its own, which finds `servers` in its environment.
fn run_in_child_process(servers: &str) {
    let thread = std::thread::current();
    let test = thread.name().expect("the thread has the name of its test");
    let mut child = Command::new(std::env::current_exe().expect("the binary exists"));
    child.args(["--exact", test]).env(SERVER_VARIABLE, servers);
    let output = child.output().expect("the binary starts");
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains("running 1 test"));
}

#[test]
fn the_exit_closes_each_session_without_a_guard() {
    if let Ok(servers) = std::env::var(SERVER_VARIABLE) {
        let builder = Client::builder()
            .servers(servers)
            .session_timeout(LONG_SESSION_TIMEOUT);
        let [holder, other] = [(); 2].map(|()| builder.clone().connect().wait().unwrap());
        let _guard = Mutex::new(&holder, LOCK_DIR).lock().wait().unwrap();
        other.create("/other", "").ephemeral().wait().unwrap();
        let mut roles = LeaderLatch::new(&other, "/election", "a").roles();
        while !matches!(roles.next().wait(), Some(Ok(Role::Leader(_)))) {}
        drop(roles);
        std::process::exit(0);
    }

    let server = start_server_on_real_clock().wait();
    run_in_child_process(&server.connect_string());

    let zk = Client::connect(server.connect_string()).wait().unwrap();
    if let (Some(_), deleted) = zk.exists("/other").watched().wait().unwrap() {
        or_timeout(deleted).wait().unwrap();
    }
    assert_eq!(list_lock_nodes(&zk).wait().len(), 1);
}

#[test]
fn the_exit_puts_back_removed_items_and_then_closes_the_session() {
    if let Ok(servers) = std::env::var(SERVER_VARIABLE) {
        let zk = Client::connect(servers).wait().unwrap();
        zk.create("/alive", "").ephemeral().wait().unwrap();
        let mut items = Queue::new(&zk, "/q").items();
        assert_eq!(items.next().wait().unwrap().unwrap(), "a");
        std::process::exit(0);
    }

    let server = start_server_on_real_clock().wait();
    let zk = Client::connect(server.connect_string()).wait().unwrap();
    // One znode with two items, as Curator's `putMulti` writes it.
    let data = b"\0\x01\0\x01\x01\0\0\0\x01a\x01\0\0\0\x01b\x02";
    zk.ensure("/q").wait().unwrap();
    zk.create("/q/queue-", data.to_vec())
        .sequential()
        .wait()
        .unwrap();
    run_in_child_process(&server.connect_string());

    or_timeout(zk.wait_until_deleted("/alive")).wait().unwrap();
    let queue = Queue::new(&zk, "/q");
    assert_eq!(queue.len().wait().unwrap(), 1);
    assert_eq!(queue.items().next().wait().unwrap().unwrap(), "b");
}

/// A log whose pipe is full.
fn blocked_log() -> std::io::Sink {
    loop {
        std::thread::park();
    }
}

/// Each thread that logs stops for ever, so the test needs a process of its own.
#[test]
fn guards_end_while_the_log_blocks() {
    const TIMEOUT: Duration = Duration::from_secs(2);
    let Ok(servers) = std::env::var(SERVER_VARIABLE) else {
        let server = TestServer::start_with(|config| config.core.session_timeout_min = TIMEOUT);
        let server = server.wait().unwrap();
        return run_in_child_process(&server.connect_string());
    };
    let builder = Client::builder().servers(servers);
    let lasting = builder.clone().connect().wait().unwrap();
    let zk = builder.session_timeout(TIMEOUT).connect().wait().unwrap();

    let guard = Mutex::new(&zk, LOCK_DIR).lock().wait().unwrap();
    let mut roles = LeaderLatch::new(&zk, "/election", "a").roles();
    while !matches!(roles.next().wait(), Some(Ok(Role::Leader(_)))) {}
    let lease = TimeLease::new(&lasting, "/lease", "a", TIMEOUT);
    let lease = lease.try_acquire().wait().unwrap().unwrap();
    let queue = Queue::with_options(&lasting, "/q", QueueOptions::default().timeout(TIMEOUT));
    queue.put("job").wait().unwrap();
    let job = queue.deliveries().next().wait().unwrap().unwrap();
    let tokens = [&*guard, &*lease, &*job].map(|term| term.cancellation_token());

    tracing_subscriber::fmt().with_writer(blocked_log).init();
    for runtime in [zk.session_runtime(), zk.recipe_runtime()] {
        runtime.spawn(async { tracing::warn!("this line blocks its thread") });
    }
    let (sender, results) = mpsc::channel();
    std::thread::spawn(move || {
        for token in tokens {
            token.cancelled().wait();
        }
        guard.lost().wait();
        while !matches!(roles.next().wait(), Some(Ok(Role::Follower))) {}
        sender.send(()).unwrap();
    });
    results.recv_timeout(HANG_TIMEOUT).unwrap();
    // The limit of the item has ended its term, because the session is valid for longer.
    assert_eq!(job.loss().unwrap().reason, LossReason::TimedOut);
}

#[test]
fn the_exit_waits_for_a_silent_server_but_not_for_ever() {
    if let Ok(servers) = std::env::var(SERVER_VARIABLE) {
        let proxy = FaultProxy::start(servers.parse().unwrap()).wait().unwrap();
        let _zk = Client::connect(proxy.connect_string()).wait().unwrap();
        let _silence = proxy.pause_frames(Direction::ToServer);
        std::process::exit(0);
    }

    let server = start_server_on_real_clock().wait();
    let began_at = std::time::Instant::now();
    run_in_child_process(&server.connect_string());
    assert!(began_at.elapsed() >= Duration::from_millis(900));
}
