//! Finds out how long a transaction may be.
//!
//! A server closes the connection after a request above its `jute.maxbuffer`, and does not report
//! that limit. The outcome of such a transaction would be unknown. So a read of the same length
//! goes first, which changes nothing.

use zk_client::{ErrorKind, Handle};

use crate::error::Result;

/// A shorter transaction needs no test.
const TXN_BYTES_MIN: usize = 2 << 10;
/// Half of the usual `jute.maxbuffer`.
const TXN_BYTES_MAX: usize = 512 << 10;
const GROWTH_FACTOR: usize = 4;

pub(super) struct TxnLimit {
    accepted_bytes: usize,
    /// No test has more bytes.
    ceiling_bytes: usize,
}

impl TxnLimit {
    pub(super) fn new(zk: &Handle) -> Self {
        let ceiling_bytes = TXN_BYTES_MAX.min(zk.max_request_bytes().div_ceil(2));
        Self {
            accepted_bytes: TXN_BYTES_MIN.min(ceiling_bytes),
            ceiling_bytes,
        }
    }

    /// Whether the server accepts a transaction of this length.
    pub(super) async fn allows(&mut self, zk: &Handle, bytes: usize) -> Result<bool> {
        while self.accepted_bytes < bytes.min(self.ceiling_bytes) {
            let next_bytes = self.ceiling_bytes.min(self.accepted_bytes * GROWTH_FACTOR);
            match zk.exists(format!("/{}", "x".repeat(next_bytes))).await {
                Ok(_) => self.accepted_bytes = next_bytes,
                Err(error) if error.kind() == ErrorKind::ConnectionLoss => {
                    self.ceiling_bytes = self.accepted_bytes;
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(bytes <= self.accepted_bytes)
    }
}
