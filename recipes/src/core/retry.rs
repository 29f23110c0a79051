//! Repeats work after temporary errors.
//!
//! A [patient](zk_client::Handle::patient) handle repeats most requests itself. It returns a
//! temporary error if the outcome of a write is unknown, if its time limit has passed, or after
//! several lost connections. A recipe that continues after such an error uses [`Retry`], so that it
//! never floods an overloaded server.

use std::time::Duration;

use tracing::{debug, warn};
use zk_client::Kind;

use crate::error::{Error, Result};

/// The pause doubles after each error, from the first value up to the second.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// How many attempts of a [limited](Retry::limited) retry may end with a lost connection.
const LOSSES_MAX: u32 = 8;

/// Decides whether and when a recipe makes its next attempt.
#[derive(Debug)]
pub(crate) struct Retry {
    pause: Duration,
    /// `None` if there is no limit.
    losses_left: Option<u32>,
}

impl Retry {
    /// Continues until the cause is gone. This is for reads and short writes.
    pub(crate) const fn endless() -> Self {
        Self {
            pause: PAUSE_MIN,
            losses_left: None,
        }
    }

    /// Gives up after [`LOSSES_MAX`] lost connections. This is for writes whose size the user
    /// determines. A server closes the connection each time that it receives a request that is too
    /// long, and all other requests of the client then fail too.
    pub(crate) const fn limited() -> Self {
        Self {
            pause: PAUSE_MIN,
            losses_left: Some(LOSSES_MAX),
        }
    }

    /// Waits before the next attempt. Returns the error if there must be no further attempt.
    pub(crate) async fn pause_after(&mut self, error: impl Into<Error>) -> Result<()> {
        match error.into() {
            Error::Client(error) => Ok(self.pause(error).await?),
            error => Err(error),
        }
    }

    /// Sends a request until a server replies. The request must be safe to repeat, even if the
    /// servers have applied it.
    pub(crate) async fn repeat<T, F>(mut self, request: impl Fn() -> F) -> zk_client::Result<T>
    where
        F: IntoFuture<Output = zk_client::Result<T>>,
    {
        loop {
            let error = match request().await {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            self.pause(error).await?;
        }
    }

    async fn pause(&mut self, error: zk_client::Error) -> zk_client::Result<()> {
        if error.kind() == Kind::ConnectionLoss {
            self.losses_left = self.losses_left.map(|left| left.saturating_sub(1));
        }
        if !error.is_transient() || self.losses_left == Some(0) {
            return Err(error);
        }
        if self.pause < PAUSE_MAX {
            debug!(%error, "a request of a recipe has failed; trying again");
        } else {
            warn!(%error, "requests of a recipe keep failing; trying again");
        }
        tokio::time::sleep(self.pause).await;
        self.pause = (self.pause * 2).min(PAUSE_MAX);
        Ok(())
    }
}

/// Repeats a read or a short write until a server replies. See [`Retry::repeat`].
pub(crate) async fn repeat<T, F>(request: impl Fn() -> F) -> zk_client::Result<T>
where
    F: IntoFuture<Output = zk_client::Result<T>>,
{
    Retry::endless().repeat(request).await
}
