//! Limits the number and the length of requests without a reply.

use tokio::sync::Semaphore;
use zk_proto::Request;

use crate::session::estimate_request_bytes;

/// The limits for unanswered requests, in bytes. Each request counts with its length, but with at
/// least `cost_min` bytes, so that the number of requests is limited too.
pub(crate) struct InFlightLimit {
    /// One permit for each free byte.
    permits: Semaphore,
    cost_min: u32,
    cost_max: u32,
}

impl InFlightLimit {
    pub(super) fn new(requests_max: usize, bytes_max: usize) -> Self {
        let bytes_max = bytes_max.max(requests_max);
        let to_u32 = |bytes: usize| u32::try_from(bytes).unwrap_or(u32::MAX);
        Self {
            permits: Semaphore::new(bytes_max),
            cost_min: to_u32(bytes_max / requests_max),
            cost_max: to_u32(bytes_max),
        }
    }

    /// The share of a request in the limit. A longer request takes the whole limit.
    pub(crate) fn cost(&self, request: &Request) -> u32 {
        let size = u32::try_from(estimate_request_bytes(request)).unwrap_or(u32::MAX);
        size.clamp(self.cost_min, self.cost_max)
    }

    /// The number of short requests that fit into the limit.
    pub(crate) const fn requests_max(&self) -> usize {
        (self.cost_max / self.cost_min) as usize
    }

    /// The number of unanswered requests. A long request counts several times.
    pub(crate) fn request_count(&self) -> usize {
        let used = (self.cost_max as usize).saturating_sub(self.permits.available_permits());
        used / self.cost_min as usize
    }

    /// Takes space without waiting. Returns whether the request may be sent.
    pub(crate) fn try_acquire(&self, cost: u32) -> bool {
        match self.permits.try_acquire_many(cost) {
            Ok(permit) => {
                permit.forget();
                true
            }
            // If the client has stopped, the request fails when its command is sent.
            Err(tokio::sync::TryAcquireError::Closed) => true,
            Err(tokio::sync::TryAcquireError::NoPermits) => false,
        }
    }

    /// Waits until there is space. The waiting requests continue in order.
    pub(crate) async fn acquire(&self, cost: u32) {
        if let Ok(permit) = self.permits.acquire_many(cost).await {
            permit.forget();
        }
    }

    pub(super) fn release(&self, cost: usize) {
        self.permits.add_permits(cost);
    }

    /// No space will become free any more. Lets all waiting requests continue, so that they fail.
    pub(super) fn close(&self) {
        self.permits.close();
    }
}
