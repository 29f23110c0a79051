//! Retries requests after temporary errors. See [`Handle::with_retry`].
#![expect(clippy::disallowed_methods, reason = "repetitions have a deadline")]

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use tokio::time::Instant;
use zk_proto::{Request, Response};

use crate::error::{Error, ErrorKind, Outcome, Result};
use crate::handle::Handle;
use crate::ops::pending::{ConvertResponseFn, OutgoingRequest, OverloadPolicy, Pending};
use crate::session::is_idempotent;

/// How a handle retries requests after temporary errors. See [`Handle::with_retry`].
///
/// By default, the delay grows exponentially, with a jitter, from
/// [`backoff`](crate::ClientConfig::backoff) to [`max_backoff`](crate::ClientConfig::max_backoff).
/// The handle gives up a request when its timeout has passed, or after eight lost connections.
///
/// ```
/// # use {std::time::Duration, zk_client::*};
/// # zk_testkit::run_example(async |zk, _| {
/// let policy = RetryPolicy::default().deadline(Duration::from_secs(30));
/// zk.with_retry(policy).ensure("/jobs").await?;
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use = "a policy does nothing until a handle gets it"]
pub struct RetryPolicy {
    backoff: Option<Duration>,
    max_backoff: Option<Duration>,
    max_connection_losses: Option<u32>,
    /// Replaces the optional timeout of the handle.
    pub(crate) time_limit: Option<Option<Duration>>,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        Self {
            backoff: None,
            max_backoff: None,
            max_connection_losses: Some(CONNECTION_LOSSES_MAX),
            time_limit: None,
        }
    }
}

impl RetryPolicy {
    /// Retries a request until a server answers, and ignores the timeout of the handle. There is
    /// one exception: a request above 4 KiB fails after eight lost connections. Servers close the
    /// connection if a request is too long, so the request itself may be the cause.
    pub const fn until_answered() -> Self {
        Self {
            backoff: None,
            max_backoff: None,
            max_connection_losses: None,
            time_limit: Some(None),
        }
    }

    /// Sets the delay before the first retry. It doubles with each further one, and has a jitter.
    pub const fn backoff(mut self, backoff: Duration) -> Self {
        self.backoff = Some(backoff);
        self
    }

    /// Sets the longest delay before a retry.
    pub const fn max_backoff(mut self, max_backoff: Duration) -> Self {
        self.max_backoff = Some(max_backoff);
        self
    }

    /// Sets after how many lost connections a request fails with [`ErrorKind::ConnectionLoss`].
    pub const fn max_connection_losses(mut self, count: u32) -> Self {
        self.max_connection_losses = Some(count);
        self
    }

    /// Limits the time for all attempts of a request. It replaces the timeout of the handle.
    pub const fn deadline(mut self, time_limit: Duration) -> Self {
        self.time_limit = Some(Some(time_limit));
        self
    }

    fn allows_connection_losses(&self, error: &Error, count: u32) -> bool {
        let is_long = error.request_bytes() > SHORT_REQUEST_BYTES_MAX;
        let limit = self
            .max_connection_losses
            .or(is_long.then_some(CONNECTION_LOSSES_MAX));
        limit.is_none_or(|limit| count < limit)
    }
}

/// Prevents a busy loop, and lets a first delay of zero grow.
const BACKOFF_MIN: Duration = Duration::from_millis(1);
const CONNECTION_LOSSES_MAX: u32 = 8;
const SHORT_REQUEST_BYTES_MAX: usize = 4096;

/// A timeout. `None` means that there is no limit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Deadline(Option<Instant>);

impl Deadline {
    /// A time that exceeds the range of the clock means no limit.
    pub(crate) fn after(timeout: Option<Duration>) -> Self {
        Self(timeout.and_then(|timeout| Instant::now().checked_add(timeout)))
    }

    pub(crate) fn remaining(self) -> Option<Duration> {
        Some(self.0?.saturating_duration_since(Instant::now()))
    }

    /// Waits for `future`. Returns `None` if the timeout passes first.
    pub(crate) async fn run_with_timeout<T>(self, future: impl Future<Output = T>) -> Option<T> {
        match self.0 {
            None => Some(future.await),
            Some(deadline) => tokio::time::timeout_at(deadline, future).await.ok(),
        }
    }
}

/// Applies the [`RetryPolicy`] of a handle to a loop of the caller. Only the caller knows whether a
/// write with an unknown outcome is safe to retry.
///
/// ```
/// # use zk_client::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let mut retry = zk.retry();
/// loop {
///     match zk.create("/ready", "").await {
///         Err(error) if error.kind() != ErrorKind::NodeExists => {
///             retry.back_off_after(error).await?;
///         }
///         _ => break,
///     }
/// }
/// # Ok(()) });
/// ```
#[derive(Debug)]
pub struct Retry {
    handle: Handle,
    pub(crate) deadline: Deadline,
    last_backoff: Duration,
    connection_losses: u32,
}

impl Retry {
    /// Uses `timeout`, or that of the handle, from now on.
    pub(crate) fn new(handle: &Handle, timeout: Option<Duration>) -> Self {
        Self {
            handle: handle.clone(),
            deadline: Deadline::after(timeout.or(handle.timeout())),
            last_backoff: Duration::ZERO,
            connection_losses: 0,
        }
    }

    /// Returns a handle that retries its requests within the remaining time.
    pub(crate) fn retrying_handle(&self) -> Handle {
        let handle = self.handle.with_retry(self.handle.retry_policy());
        match self.deadline.remaining() {
            Some(remaining) => handle.with_timeout(remaining),
            None => handle,
        }
    }

    /// Waits before the next attempt.
    ///
    /// # Errors
    /// Returns `error` if the policy allows no further attempt, or if a retry cannot help. A retry
    /// can help after a lost connection, a timeout, or the refusal of a server that is overloaded
    /// or has no quorum.
    pub async fn back_off_after(&mut self, error: Error) -> Result<()> {
        if error.kind() == ErrorKind::ConnectionLoss {
            self.connection_losses += 1;
        }
        let backoff = self.next_backoff();
        let policy = self.handle.retry_policy();
        let may_retry = error.is_transient()
            && policy.allows_connection_losses(&error, self.connection_losses)
            && self.deadline.remaining().is_none_or(|left| backoff < left);
        if !may_retry {
            return Err(error);
        }
        self.sleep(backoff).await;
        Ok(())
    }

    /// Sleeps for the next delay of the backoff, even if the policy allows no further attempt. The
    /// handle of a [`SessionRef`](crate::SessionRef) waits only until its session has ended.
    pub async fn back_off(&mut self) {
        let backoff = self.next_backoff();
        self.sleep(backoff).await;
    }

    fn next_backoff(&mut self) -> Duration {
        let client = self.handle.shared_state();
        let policy = self.handle.retry_policy();
        let min = policy.backoff.unwrap_or(client.backoff);
        let max = policy.max_backoff.unwrap_or(client.max_backoff);
        self.last_backoff = self
            .last_backoff
            .saturating_mul(2)
            .max(min)
            .min(max)
            .max(BACKOFF_MIN);
        let jitter = client
            .random
            .with_rng(|random| random.random_range(0.0..=0.5));
        self.last_backoff - self.last_backoff.mul_f64(jitter)
    }

    async fn sleep(&self, backoff: Duration) {
        match self.handle.pinned_session() {
            None => tokio::time::sleep(backoff).await,
            // If the session has ended, the next attempt fails at once.
            Some(session) => tokio::select! {
                biased;
                () = tokio::time::sleep(backoff) => {}
                () = session.end_token().cancelled() => {}
            },
        }
    }
}

/// Sends a request, and retries it after each temporary error.
pub(crate) fn send_with_retry<T: Send + 'static>(
    outgoing: OutgoingRequest,
    handle: Handle,
    convert: ConvertResponseFn<T>,
) -> Pending<T> {
    let mut retry = Retry::new(&handle, outgoing.timeout);
    let request = Arc::clone(&outgoing.request);
    let watcher = outgoing.watcher;
    let mut reply = outgoing.send_once(handle.clone(), OverloadPolicy::Wait, convert);
    Pending::from_future(async move {
        let mut outcome = Outcome::NotApplied;
        loop {
            let error = match reply.await_reply().await {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            let is_delete = matches!(*request, Request::Delete { .. });
            if outcome == Outcome::Unknown && is_delete && error.kind() == ErrorKind::NoNode {
                let deleted = convert(&handle, Response::Empty);
                return Ok((deleted.expect("a delete has no content"), error.zxid()));
            }
            if error.outcome() == Outcome::Unknown {
                outcome = Outcome::Unknown;
            }
            // The servers may have applied an earlier attempt, even if they rejected this one.
            let error = error.with_outcome(outcome);
            if outcome == Outcome::Unknown && !is_idempotent(&request) {
                return Err(error);
            }
            retry.back_off_after(error).await?;
            let mut outgoing =
                OutgoingRequest::new(Arc::clone(&request), retry.deadline.remaining());
            outgoing.watcher = watcher;
            reply = outgoing.send_once(handle.clone(), OverloadPolicy::Wait, convert);
        }
    })
}
