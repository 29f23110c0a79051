//! One test's part of an ensemble that all tests share.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::process::Termination;
use std::sync::Arc;

use tokio::time::{Instant, sleep};
use zk_client::Client;
use zk_proto::CreateMode;

use super::directory::{JoinedEnsemble, join_or_start};
use super::ensemble::join_addresses;
use super::{Builder, Error};
use crate::leaks::{CLEANUP_TIMEOUT, POLL_INTERVAL, list_descendants};
use crate::raw::{self, AsyncRawClient};
use crate::test_runtime::{assert_success, block_on};

/// Like the servers of the attribute in the test process, these do not sync their logs, and delete
/// empty containers at once. Each leak check waits for that.
const SERVER_FLAGS: &str = "-Dzookeeper.forceSync=no -Dznode.container.checkIntervalMs=5 \
    -Dznode.container.maxPerMinute=60000 -Dznode.container.maxNeverUsedIntervalMs=1000";

/// A new, empty root on an ensemble that tests share. Made by [`Builder::start_shared`], or by
/// [`#[zk_testkit::test(container)]`](macro@crate::test).
///
/// ```no_run
/// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
/// let ensemble = zk_testkit::container::Ensemble::builder().start_shared().await?;
/// let first = ensemble.client().await?;
/// let second = ensemble.client().await?;
/// first.create("/a", "1").await?;
/// second.delete("/a").await?;
/// ensemble.expect_only_nodes(&[]).await?;
/// # Ok(()) }
/// ```
///
/// It has no faults, because they would hit other tests. Use an [`Ensemble`](super::Ensemble) for
/// those.
#[derive(Debug, Clone)]
pub struct SharedEnsemble {
    ensemble: Arc<JoinedEnsemble>,
    root: String,
}

impl SharedEnsemble {
    /// The root begins with `name`.
    pub(super) async fn start(settings: Builder, name: &str) -> Result<Self, Error> {
        let shared = Self {
            ensemble: join_or_start(settings.with_jvm_flags(SERVER_FLAGS)).await?,
            root: format!("/{name}-{:016x}", rand::random::<u64>()),
        };
        let mut raw = shared.connect_raw().await?;
        let create = raw::create(&shared.root, Some(b""), CreateMode::Persistent);
        raw.call_ok(create).await?;
        raw.close().await?;
        Ok(shared)
    }

    /// The path that the clients of this value see as `/`. No other test has it.
    #[must_use]
    pub fn root(&self) -> &str {
        &self.root
    }

    /// The client ports of all servers, and the root: `127.0.0.1:10000,127.0.0.1:10001/test-…`.
    #[must_use]
    pub fn connect_string(&self) -> String {
        join_addresses(self.addresses()) + &self.root
    }

    /// A client below the root, with a session of its own and the default settings.
    ///
    /// # Errors
    /// [`Error::Client`].
    pub async fn client(&self) -> Result<Client, Error> {
        Ok(Client::connect(self.connect_string()).await?)
    }

    /// Waits up to 10 s until only the znodes `expected` exist below the root. Deletions in the
    /// background can end during this time. The paths are those that a client sees.
    ///
    /// # Errors
    /// [`Error::Leak`] with the missing and the additional znodes, and [`Error::Io`].
    pub async fn expect_only_nodes(&self, expected: &[&str]) -> Result<(), Error> {
        let expected = BTreeSet::from_iter(expected.iter().copied());
        let mut raw = self.connect_raw().await?;
        let deadline = Instant::now() + CLEANUP_TIMEOUT;
        loop {
            let is_last_check = Instant::now() >= deadline;
            let paths = list_descendants(&mut raw, &self.root).await?;
            let paths = paths
                .iter()
                .filter_map(|path| path.strip_prefix(&self.root));
            let paths = BTreeSet::from_iter(paths);
            if paths == expected {
                return Ok(raw.close().await?);
            }
            if is_last_check {
                let differences = Vec::from_iter(paths.symmetric_difference(&expected));
                return Err(Error::Leak(format!("nodes {differences:?}")));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.ensemble.addresses.iter().copied()
    }

    /// A new session is a transaction, so its server has applied all earlier writes.
    async fn connect_raw(&self) -> io::Result<AsyncRawClient> {
        let address = self.addresses().next();
        let address = address.ok_or_else(|| io::Error::other("the ensemble has no server"))?;
        AsyncRawClient::connect(address).await
    }
}

/// Runs a test for `#[zk_testkit::test(container)]`.
///
/// # Panics
/// If the test fails.
#[doc(hidden)]
pub fn run_shared<T: Termination>(
    name: &str,
    settings: Builder,
    checks_leaks: bool,
    test: impl AsyncFnOnce(Client, &SharedEnsemble) -> T,
) {
    block_on::<Error>(pin!(async {
        let ensemble = SharedEnsemble::start(settings, name).await?;
        let zk = ensemble.client().await?;
        // The session stays open during the check, so an ephemeral znode counts as a leak too.
        assert_success(test(zk.clone(), &ensemble).await);
        if checks_leaks {
            ensemble.expect_only_nodes(&[]).await?;
        }
        Ok(())
    }));
}
