//! Recipes warn about what an operator must repair, and not about normal operation.

use std::future::pending;
use std::time::Duration;

use tempfile::NamedTempFile;
use tokio::time::Instant;
use tracing::Dispatch;
use tracing::subscriber::{DefaultGuard, NoSubscriber};
use zk_recipes::{Config, LeaderLatch, TtlNode};
use zk_testkit::{ErrorCode, OpCode};

use crate::cache::wait_for_condition;
use crate::common::clock::{skip_time, start_server_on_real_clock};
use crate::common::{
    ProxiedClient, or_timeout, run_until_blocked, start_with_client, start_with_proxied_clients,
    use_test_runtime,
};

/// Returns the warnings of this thread during `work`.
pub(crate) async fn record_warnings(work: impl Future<Output = ()>) -> String {
    let log = WarningLog::start();
    or_timeout(work).await;
    log.read()
}

/// Waits until this thread logs a warning that contains `text`.
pub(crate) async fn wait_for_warning(text: &str) {
    let log = WarningLog::start();
    or_timeout(async {
        while !log.read().contains(text) {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    })
    .await;
}

/// Collects the warnings of this thread until it is dropped.
pub(crate) struct WarningLog {
    file: NamedTempFile,
    _default: DefaultGuard,
    /// If only one dispatcher exists, a thread without it disables log lines for all threads.
    _second: Dispatch,
}

impl WarningLog {
    pub(crate) fn start() -> Self {
        let file = NamedTempFile::new().unwrap();
        let second = Dispatch::new(NoSubscriber::new());
        let subscriber = tracing_subscriber::fmt()
            .with_max_level(tracing::Level::WARN)
            .with_ansi(false)
            .with_writer(file.reopen().unwrap());
        Self {
            file,
            _default: tracing::subscriber::set_default(subscriber.finish()),
            _second: second,
        }
    }

    pub(crate) fn read(&self) -> String {
        std::fs::read_to_string(&self.file).unwrap()
    }
}

#[tokio::test]
async fn a_config_warns_when_its_value_is_emptied() {
    use_test_runtime();
    let (_server, zk) = start_with_client().await;
    zk.create("/c", "1").await.unwrap();
    let config = Config::<u32>::new(&zk, "/c");
    let log = record_warnings(async {
        config.ready().await.unwrap();
        zk.set("/c", "").await.unwrap();
        wait_for_condition(|| config.is_stale()).await;
    });
    assert!(log.await.contains("an empty or deleted configuration"));
}

#[tokio::test]
async fn a_config_warns_once_when_it_has_had_no_value_for_30_seconds() {
    let server = start_server_on_real_clock().await;
    let client = ProxiedClient::connect(&server).await;
    client.zk.create("/limit", "1").await.unwrap();
    let _configs = ["/limit", "/typo"].map(|path| Config::<u32>::new(&client.zk, path));
    let optional = Config::<u32>::new(&client.zk, "/optional");
    assert_eq!(or_timeout(optional.loaded()).await, Ok(None));
    let wait = async |seconds| {
        run_until_blocked(&client.zk, pending::<()>()).await;
        skip_time(Duration::from_secs(seconds));
        run_until_blocked(&client.zk, pending::<()>()).await;
    };
    let started_at = Instant::now();
    let log = record_warnings(wait(20)).await;
    assert!(
        log.is_empty() || started_at.elapsed().as_secs() >= 30,
        "{log}"
    );

    let log = log + &record_warnings(wait(10)).await;
    assert_eq!(log.lines().count(), 1, "{log}");
    assert!(
        log.contains("has no value") && log.contains("/typo"),
        "{log}"
    );
    assert_eq!(record_warnings(wait(600)).await, "");
}

#[tokio::test]
async fn a_ttl_node_that_expires_during_its_renewal_does_not_warn() {
    use_test_runtime();
    let (_server, [client]) = start_with_proxied_clients().await;
    let faults = [(); 3].map(|()| {
        client
            .proxy
            .inject_error(OpCode::SET_DATA, ErrorCode::NO_NODE)
    });
    let log = record_warnings(async {
        let node = TtlNode::create(&client.zk, "/a", "", Duration::from_millis(100));
        let _node = node.await.unwrap();
        for fault in faults {
            fault.wait_until_triggered().await;
        }
    });
    assert!(!log.await.contains("a recipe has failed"));
}

#[tokio::test]
async fn a_long_wait_for_a_lock_names_its_holder_once() {
    expect_one_warning_with_the_holder(false).await;
}

#[tokio::test]
async fn a_long_wait_for_an_own_lock_says_so_once() {
    expect_one_warning_with_the_holder(true).await;
}

/// Each call needs its own runtime, because the clients of an earlier one warn about their server.
async fn expect_one_warning_with_the_holder(is_own: bool) {
    let server = start_server_on_real_clock().await;
    let [waiter, other] = ProxiedClient::connect_many(&server).await;
    let holder = if is_own { &waiter } else { &other };
    let _guard = holder.lock().await;
    let log = WarningLog::start();
    let _waiting = waiter.enqueue_for_lock().await;
    // A candidate waits for as long as its leader lives.
    let latch = LeaderLatch::new(&waiter.zk, "/election", "a");
    let _leader = latch.campaign().await.unwrap();
    let mut campaign = Box::pin(latch.campaign());
    assert!(run_until_blocked(&waiter.zk, &mut campaign).await.is_none());

    for (seconds, count) in [(40, 0), (25, 1), (120, 1)] {
        skip_time(Duration::from_secs(seconds));
        assert!(run_until_blocked(&waiter.zk, &mut campaign).await.is_none());
        assert_eq!(log.read().lines().count(), count, "{}", log.read());
    }
    let text = log.read();
    assert!(
        text.contains(&format!(" pid {}", std::process::id())),
        "{text}"
    );
    assert_eq!(text.contains("this client holds it"), is_own, "{text}");
}
