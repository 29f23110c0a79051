//! The rate limit of the commands that copy or replace all data (`Commands.runCommand`, 3.9.5).

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::http::StatusCode;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::AdminError;
use crate::mutex::lock;

/// Allows one run of a command at a time, and one start in each interval. Check the caller first,
/// so that unauthenticated clients cannot use up the limit.
#[derive(Debug)]
pub(crate) struct RateLimiter {
    interval: Duration,
    next_start: Mutex<Duration>,
    permit: Arc<Semaphore>,
}

impl RateLimiter {
    pub(super) fn new(interval: Duration) -> Self {
        Self {
            interval,
            next_start: Mutex::default(),
            permit: Arc::new(Semaphore::new(1)),
        }
    }

    /// Starts a run at `now` on the server's clock. The run ends when the permit is dropped.
    pub(super) fn try_acquire(&self, now: Duration) -> Result<OwnedSemaphorePermit, AdminError> {
        let status = StatusCode::TOO_MANY_REQUESTS;
        let Ok(permit) = Arc::clone(&self.permit).try_acquire_owned() else {
            return Err(AdminError::new(
                status,
                "this command is still running: try again later",
            ));
        };
        let mut next_start = lock(&self.next_start);
        if now < *next_start {
            let wait_ms = (*next_start - now).as_millis() + 1;
            let text = format!(
                "admin.rateLimiterIntervalInMS limits this command: try again in {wait_ms} ms"
            );
            return Err(AdminError::new(status, text));
        }
        *next_start = now + self.interval;
        Ok(permit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_runs_once_per_interval_and_once_at_a_time() {
        let limiter = RateLimiter::new(Duration::from_secs(10));
        let start_at = |seconds| limiter.try_acquire(Duration::from_secs(seconds));
        assert!(start_at(0).is_ok());
        assert!(start_at(9).is_err());
        let permit = start_at(10).unwrap();
        assert!(start_at(30).is_err());
        drop(permit);
        assert!(start_at(30).is_ok());
    }
}
