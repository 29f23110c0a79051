//! Counts the bytes of a link on the quorum port. Heartbeats compare the counts of its two ends, to
//! find a link that is stuck while short packets still pass the network.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// The bytes of packets and snapshots, without those of TLS and of the login.
#[derive(Debug, Default)]
pub(crate) struct LinkTraffic {
    sent_bytes: AtomicU64,
    received_bytes: AtomicU64,
    is_reading: AtomicBool,
}

/// Exists while the link waits for its socket, and not for this server.
pub(super) struct ReadGuard<'a>(&'a LinkTraffic);

impl LinkTraffic {
    /// The bytes that the link has written, or is writing.
    pub(crate) fn sent_bytes(&self) -> u64 {
        self.sent_bytes.load(Relaxed)
    }

    /// The bytes that have arrived. `None` while this server does not read, because the count then
    /// says nothing about the sender.
    pub(crate) fn received_bytes(&self) -> Option<u64> {
        let bytes = self.received_bytes.load(Relaxed);
        self.is_reading.load(Relaxed).then_some(bytes)
    }

    pub(super) fn count_sent(&self, bytes: usize) {
        self.sent_bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub(super) fn count_received(&self, bytes: usize) {
        self.received_bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub(super) fn begin_read(&self) -> ReadGuard<'_> {
        self.is_reading.store(true, Relaxed);
        ReadGuard(self)
    }
}

impl Drop for ReadGuard<'_> {
    fn drop(&mut self) {
        self.0.is_reading.store(false, Relaxed);
    }
}
