//! Runs a test with its own server and client.

use std::pin::pin;
use std::process::Termination;
use std::time::Duration;

use zk_client::Client;

use super::server::{Error, TestServer, remove_containers_at_once};
use crate::leaks::CLEANUP_TIMEOUT;
use crate::test_runtime::{assert_success, block_on};

/// Runs a test as [`#[zk_testkit::test]`](macro@crate::test) does. `name` is the name of its root
/// path.
///
/// ```
/// for data in ["", "text"] {
///     zk_testkit::run("data_is_kept", async |zk, _server| {
///         zk.create("/a", data).await?;
///         assert_eq!(zk.get("/a").await?.data, data);
///         Ok::<_, zk_client::Error>(())
///     });
/// }
/// ```
///
/// # Panics
/// If the test fails.
pub fn run<T: Termination>(name: &str, test: impl AsyncFnOnce(Client, &TestServer) -> T) {
    run_test(name, None, test);
}

/// Runs a test as `#[zk_testkit::test(check_leaks)]` does. `timeout` is the time limit for
/// deletions in the background, usually [`CLEANUP_TIMEOUT`].
///
/// # Panics
/// If the test fails, or leaves znodes, watches or sessions behind.
pub fn run_with_leak_check<T: Termination>(
    name: &str,
    timeout: Duration,
    test: impl AsyncFnOnce(Client, &TestServer) -> T,
) {
    run_test(name, Some(timeout), test);
}

fn run_test<T: Termination>(
    name: &str,
    leak_check_timeout: Option<Duration>,
    test: impl AsyncFnOnce(Client, &TestServer) -> T,
) {
    let root = format!("/{name}");
    let running = async {
        let server = TestServer::start_with(remove_containers_at_once).await?;
        let zk = server.client().await?;
        zk.create(&root, "").await?;
        let own = zk.chroot(&root).expect("this znode exists");
        assert_success(test(own, &server).await);
        match leak_check_timeout {
            Some(timeout) => check_leaks(&server, zk, &root, timeout).await,
            None => Ok(()),
        }
    };
    block_on(pin!(running));
}

async fn check_leaks(
    server: &TestServer,
    zk: Client,
    root: &str,
    timeout: Duration,
) -> Result<(), Error> {
    server.expect_only_nodes_within(timeout, &[root]).await?;
    // The result of `close` is not needed, because the server reports whether the session is
    // closed.
    let _report = zk.close(CLEANUP_TIMEOUT).await;
    server.expect_no_sessions_within(timeout).await
}
