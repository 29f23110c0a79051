//! Counts the memory of values that wait for clients.

use alloc::sync::Arc;
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The sum of all its [`HeldBytes`] that still exist.
#[derive(Debug, Default)]
pub(crate) struct HeldBytesTotal(Arc<AtomicUsize>);

impl HeldBytesTotal {
    pub(crate) fn get(&self) -> usize {
        self.0.load(Relaxed)
    }

    pub(crate) fn hold(&self, bytes: usize) -> HeldBytes {
        self.0.fetch_add(bytes, Relaxed);
        let total = Arc::clone(&self.0);
        HeldBytes { total, bytes }
    }
}

/// The size of the value that owns it. It counts in the total until it is dropped.
#[derive(Debug)]
pub(crate) struct HeldBytes {
    total: Arc<AtomicUsize>,
    bytes: usize,
}

impl HeldBytes {
    pub(crate) const fn get(&self) -> usize {
        self.bytes
    }
}

impl Drop for HeldBytes {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Relaxed);
    }
}
