//! When recipes retry, and when they give up.
//!
//! The client retries single requests. This module retries work that consists of several requests,
//! so that all recipes treat a failure in the same way. A recipe itself loops only for its
//! algorithm.
//!
//! | After | The work runs again through |
//! |---|---|
//! | a lost reply, or a conflict with another client | [`repeat`] |
//! | the end of the session | [`in_session`] |
//! | any failure of a background task | [`TaskBackoff`] |

use std::time::Duration;

use futures::FutureExt;
use tokio::time::Instant;
use tracing::warn;
use zk_client::__private::Retry;
use zk_client::{ErrorKind, Handle, Outcome, RetryPolicy, SessionRef, State};

use crate::error::{Error, Result};
use crate::support::clock::now;
use crate::support::environment::acl_poll_interval;

/// The two retry policies of the recipes. Every recipe recovers from a lost reply.
pub(crate) trait RetryExt {
    /// For a call that only reads or writes. The handle's timeout applies to each request.
    fn retrying(&self) -> Handle;

    /// For waits, for background tasks, and for the requests that must follow a write.
    fn until_answered(&self) -> Handle;
}

impl RetryExt for Handle {
    fn retrying(&self) -> Handle {
        self.with_retry_and_recovery(RetryPolicy::default())
    }

    fn until_answered(&self) -> Handle {
        self.with_retry_and_recovery(RetryPolicy::until_answered())
    }
}

/// How an attempt of [`repeat`] has ended, unless it has failed.
#[derive(Debug)]
pub(crate) enum Attempt<T> {
    Done(T),
    /// A znode has changed since the attempt read it.
    Conflict,
}

/// Runs `attempt` again after a conflict, and after a temporary error as long as the retry policy
/// of `zk` allows it.
///
/// The client cannot simply retry a write whose reply was lost, because it may have been applied.
/// An attempt must be idempotent instead: it reads first, or accepts the result of its own earlier
/// write. If an earlier attempt may have written, the returned error has an unknown outcome.
pub(crate) async fn repeat<T, F: Future<Output = Result<Attempt<T>>>>(
    zk: &Handle,
    mut attempt: impl FnMut() -> F,
) -> Result<T> {
    let mut retry = zk.retry();
    let mut has_had_conflict = false;
    let mut outcome = Outcome::NotApplied;
    loop {
        match attempt().await {
            Ok(Attempt::Done(value)) => return Ok(value),
            // The first conflict is retried at once. Further ones get a backoff, to limit the load.
            Ok(Attempt::Conflict) if has_had_conflict => retry.back_off().await,
            Ok(Attempt::Conflict) => has_had_conflict = true,
            Err(Error::Client(error)) => {
                if outcome == Outcome::NotApplied {
                    outcome = error.outcome();
                }
                retry.back_off_after(error.with_outcome(outcome)).await?;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Runs `work` in one session, which retries requests until they are answered. If the work fails
/// and the session has ended, it runs again in the next session.
pub(crate) async fn in_session<T, F: Future<Output = Result<T>>>(
    zk: &Handle,
    mut work: impl FnMut(SessionRef) -> F,
) -> Result<T> {
    let zk = zk.until_answered();
    loop {
        let session = zk.live_session().await?;
        match work(session.clone()).await {
            Err(_) if session.end().is_some() => {}
            result => return result,
        }
    }
}

/// Runs the work of a `try_*` function. Drops it as soon as the client has no connection.
pub(crate) async fn while_connected<T>(
    zk: &Handle,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    tokio::select! {
        biased;
        () = wait_for_disconnect(zk) => Err(not_connected_error(zk)),
        result = work => result,
    }
}

fn not_connected_error(zk: &Handle) -> Error {
    match zk.live_session().now_or_never() {
        Some(Err(closed)) => closed.into(),
        _ => Error::NotConnected,
    }
}

/// Waits until the client has no connection on which it can write.
pub(crate) async fn wait_for_disconnect(zk: &Handle) {
    let mut changes = zk.states();
    let mut state = Some(zk.state());
    while state == Some(State::Connected) {
        state = changes.next().await.map(|change| change.to);
    }
}

/// Waits until the handle gets no further session.
pub(crate) async fn wait_for_close(zk: &Handle) -> Error {
    loop {
        match zk.live_session().await {
            Ok(session) => _ = session.ended().await,
            Err(error) => return error.into(),
        }
    }
}

/// Runs work that leaves or releases something. The end of the session counts as success, because
/// the servers then delete its ephemeral znodes.
pub(crate) async fn until_session_ends(
    session: &SessionRef,
    work: impl Future<Output = Result<()>>,
) -> Result<()> {
    tokio::select! {
        biased;
        _ = session.ended() => Ok(()),
        result = work => match session.end() {
            Some(_) => Ok(()),
            None => result,
        },
    }
}

/// Runs the work of a `*_timeout` function. No request completes in zero time, so with that limit
/// this runs `try_once` instead of the wait.
pub(crate) async fn wait_or_try_once<T>(
    zk: &Handle,
    limit: Duration,
    wait: impl Future<Output = Result<T>>,
    try_once: impl Future<Output = Result<Option<T>>>,
) -> Result<Option<T>> {
    match limit {
        Duration::ZERO => try_once.await,
        _ => with_timeout(zk, limit, wait).await,
    }
}

/// Limits a wait. After `limit`, this returns `None` if the client is
/// connected, and an error otherwise. So the caller does not mistake an outage for a resource that
/// is in use.
pub(crate) async fn with_timeout<T>(
    zk: &Handle,
    limit: Duration,
    wait: impl Future<Output = Result<T>>,
) -> Result<Option<T>> {
    match tokio::time::timeout(limit, wait).await {
        Ok(result) => result.map(Some),
        Err(_) if zk.state() == State::Connected => Ok(None),
        Err(_) => Err(not_connected_error(zk)),
    }
}

/// Waits for the event of a watch. Returns `None` after the poll interval, because a change of an
/// ACL fires no watch. In both cases, the caller then reads again.
pub(crate) async fn wait_for_event<F: Future>(watch: F) -> Option<F::Output> {
    tokio::time::timeout(acl_poll_interval(), watch).await.ok()
}

/// Exponential backoff: `first`, doubled for each earlier failure, but at most `max`. If `first` is
/// longer than `max`, the result is `first`.
pub(crate) fn exponential_backoff(
    first: Duration,
    earlier_failures: u32,
    max: Duration,
) -> Duration {
    let doubled = first.saturating_mul(2_u32.saturating_pow(earlier_failures));
    doubled.min(max).max(first)
}

/// The exponential backoff of a background task that fails.
#[derive(Debug)]
pub(crate) struct TaskBackoff {
    zk: Handle,
    /// The path that the warnings name.
    path: String,
    retry: Retry,
    /// When the last backoff has ended.
    resumed_at: Instant,
}

impl TaskBackoff {
    pub(crate) fn new(zk: &Handle, path: &str) -> Self {
        Self {
            zk: zk.clone(),
            path: path.to_owned(),
            retry: zk.retry(),
            resumed_at: now(),
        }
    }

    /// Logs a warning and waits. Returns an error only if no attempt can ever succeed: an argument
    /// is invalid, or the handle gets no further session.
    pub(crate) async fn wait_after(&mut self, error: Error) -> Result<()> {
        if error.is_invalid_argument() {
            warn!(path = self.path, %error, "a recipe has stopped");
            return Err(error);
        }
        if error.kind() == Some(&ErrorKind::Closed) {
            // A closing client refuses requests before its session has ended.
            return Err(error);
        }
        self.zk.live_session().await?;
        warn!(path = self.path, %error, "a recipe has failed; trying again");
        if now() - self.resumed_at > RESET_BACKOFF_AFTER {
            self.retry = self.zk.retry();
        }
        if error.kind() == Some(&ErrorKind::ConnectionLoss) {
            // The connection broke each time that this request was sent, so the request may be the
            // cause. Wait long before the retry, because each broken connection interrupts all
            // other requests of the client.
            let _ended = tokio::time::timeout(RESET_BACKOFF_AFTER, self.zk.session().ended()).await;
        }
        self.retry.back_off().await;
        self.resumed_at = now();
        Ok(())
    }
}

/// After this time without a failure, the backoff starts again at its shortest delay.
const RESET_BACKOFF_AFTER: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use zk_testkit::TestServer;

    use super::*;

    #[tokio::test]
    async fn a_task_stops_when_its_client_begins_to_close() {
        let server = TestServer::start().await.unwrap();
        let zk = server.client().await.unwrap();
        assert!(zk.close(Duration::MAX).await.session_closed);
        let refusal = zk.get("/").await.unwrap_err();
        // The session of this client stands for one whose end the server has not confirmed yet.
        let live = server.client().await.unwrap();
        let mut backoff = TaskBackoff::new(&live, "/");
        assert!(backoff.wait_after(refusal.into()).await.is_err());
    }
}
