//! Sessions and recipes on the threads of the library, which is the default.
#![expect(
    clippy::disallowed_methods,
    reason = "a test starts and ends a process"
)]

use std::process::Command;
use std::sync::mpsc;

use zk_client::{Client, Wait};
use zk_recipes::config::ConfigOptions;
use zk_recipes::{Config, Group, LeaderLatch, Mutex, Partitioner, TreeCache};

use crate::common::clock::start_server_on_real_clock;
use crate::common::{HANG_TIMEOUT, LOCK_DIR, LONG_SESSION_TIMEOUT, list_lock_nodes, or_timeout};

#[test]
fn constructors_need_no_runtime() {
    let server = start_server_on_real_clock().wait();
    let zk = Client::connect(server.connect_string()).wait().unwrap();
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
    drop(Partitioner::new(&zk, "/work", ["x"]).join("a"));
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
    let _config = Config::with_check(&zk, "/limit", ConfigOptions::default(), check);
    checks.recv_timeout(HANG_TIMEOUT).unwrap();
    or_timeout(TreeCache::new(&zk, "/limit").ready())
        .await
        .unwrap();
}

const EXIT_TEST: &str = "threads::the_exit_closes_each_session_without_a_guard";
const SERVER_VARIABLE: &str = "ZK_TESTS_EXITING_CLIENT_OF";

/// The test starts itself as the process that exits.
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
        while !matches!(
            roles.next().wait(),
            Some(Ok(zk_recipes::election::Role::Leader(_)))
        ) {}
        drop(roles);
        std::process::exit(0);
    }

    let server = start_server_on_real_clock().wait();
    let mut child = Command::new(std::env::current_exe().unwrap());
    child
        .args(["--exact", EXIT_TEST])
        .env(SERVER_VARIABLE, server.connect_string());
    let output = child.output().unwrap();
    assert!(output.status.success(), "{output:?}");

    let zk = Client::connect(server.connect_string()).wait().unwrap();
    if let (Some(_), deleted) = zk.exists("/other").watched().wait().unwrap() {
        or_timeout(deleted).wait().unwrap();
    }
    assert_eq!(list_lock_nodes(&zk).wait().len(), 1);
}
