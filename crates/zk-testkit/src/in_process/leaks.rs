//! Finds the znodes, watches and sessions that a test leaves behind.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::server::{Error, TestServer};
use crate::leaks::{CLEANUP_TIMEOUT, POLL_INTERVAL, list_descendants};
use crate::raw::AsyncRawClient;

impl TestServer {
    /// The paths of all znodes except `/`, the znodes of the server itself, and the
    /// [markers](zk_client::ClientConfig::marker_directory) that sessions keep for reuse.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub async fn node_paths(&self) -> Result<BTreeSet<String>, Error> {
        let mut raw = AsyncRawClient::connect(self.address()).await?;
        let nodes = list_descendants(&mut raw, "/").await?;
        raw.close().await?;
        Ok(nodes)
    }

    /// The number of watches of all clients.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub async fn watch_count(&self) -> Result<usize, Error> {
        self.read_metric("watch_count").await
    }

    /// The number of open sessions.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub async fn session_count(&self) -> Result<usize, Error> {
        self.read_metric("global_sessions").await
    }

    /// A number in the answer to the four-letter word `mntr`.
    async fn read_metric(&self, metric: &str) -> Result<usize, Error> {
        let answer = self.send_four_letter_word("mntr").await?;
        let count = zk_survey::ReportedValues::parse_mntr(&answer).value(metric);
        count.map_err(|_| std::io::Error::other(format!("mntr returned {answer:?}")).into())
    }

    /// Waits up to 10 s until all clients have closed their sessions.
    ///
    /// # Errors
    /// [`Error::Leak`] with the number of open sessions, and [`Error::Io`].
    pub async fn expect_no_sessions(&self) -> Result<(), Error> {
        self.expect_no_sessions_within(CLEANUP_TIMEOUT).await
    }

    pub(crate) async fn expect_no_sessions_within(&self, timeout: Duration) -> Result<(), Error> {
        let deadline = Instant::now() + timeout;
        loop {
            let is_last_check = Instant::now() >= deadline;
            match self.session_count().await? {
                0 => return Ok(()),
                count if is_last_check => return Err(Error::Leak(format!("{count} sessions"))),
                _ => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Waits up to 10 s until only the znodes `expected` exist and there are no watches. Deletions
    /// in the background can end during this time.
    ///
    /// # Errors
    /// [`Error::Leak`] with the missing and the additional znodes, and [`Error::Io`].
    pub async fn expect_only_nodes(&self, expected: &[&str]) -> Result<(), Error> {
        self.expect_only_nodes_within(CLEANUP_TIMEOUT, expected)
            .await
    }

    /// Does the same as [`expect_only_nodes`](Self::expect_only_nodes) with another time limit.
    ///
    /// # Errors
    /// The same errors as [`expect_only_nodes`](Self::expect_only_nodes).
    pub async fn expect_only_nodes_within(
        &self,
        timeout: Duration,
        expected: &[&str],
    ) -> Result<(), Error> {
        let expected = expected
            .iter()
            .map(|&path| path.to_owned())
            .collect::<BTreeSet<_>>();
        let mut raw = AsyncRawClient::connect(self.address()).await?;
        let deadline = Instant::now() + timeout;
        loop {
            let is_last_check = Instant::now() >= deadline;
            let nodes = list_descendants(&mut raw, "/").await?;
            let watches = self.watch_count().await?;
            if nodes == expected && watches == 0 {
                return Ok(raw.close().await?);
            }
            if is_last_check {
                let nodes = nodes.symmetric_difference(&expected).collect::<Vec<_>>();
                return Err(Error::Leak(format!("nodes {nodes:?}, {watches} watches")));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
