//! Control over the clock of clients and recipes, which is the clock of the test's runtime.
//!
//! A test of a time limit sets a limit of minutes and then skips this time. So a slow machine
//! cannot reach the limit earlier. The server reads the real clock, and keeps each session until
//! the test expires it.

use std::sync::{LazyLock, mpsc};
use std::time::Duration;

use futures::FutureExt;
use tokio::runtime::{Builder, Runtime};
use zk_testkit::TestServer;

/// A runtime whose clock no test changes.
pub(super) static REAL_TIME_RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(1).enable_all().build().unwrap()
});

/// Starts the server for a test that changes its clock. The test's clients use that clock.
pub(crate) async fn start_server_on_real_clock() -> TestServer {
    super::use_test_runtime();
    REAL_TIME_RUNTIME
        .spawn(super::start_server())
        .await
        .unwrap()
}

/// Advances the clock without running any task, as a pause of the process does.
pub(crate) fn skip_time(duration: Duration) {
    tokio::time::pause();
    // The first poll advances the clock. The rest of the future only yields.
    tokio::time::advance(duration).now_or_never();
    tokio::time::resume();
}

/// Keeps the clock of a `start_paused` test from advancing until the result is dropped. Tokio
/// advances a paused clock whenever all tasks wait, unless a blocking task runs.
pub(crate) fn freeze_clock() -> mpsc::Sender<()> {
    let (guard, dropped) = mpsc::channel();
    tokio::task::spawn_blocking(move || dropped.recv());
    guard
}
