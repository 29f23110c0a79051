//! Counts the memory of values for as long as they exist.

use alloc::sync::Arc;
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The sum of all its [`RetainedBytes`] that still exist.
#[derive(Debug, Default)]
pub(crate) struct RetainedBytesTotal(Arc<AtomicUsize>);

impl RetainedBytesTotal {
    pub(crate) fn get(&self) -> usize {
        self.0.load(Relaxed)
    }

    pub(crate) fn track(&self, bytes: usize) -> RetainedBytes {
        self.0.fetch_add(bytes, Relaxed);
        let total = Arc::clone(&self.0);
        RetainedBytes { total, bytes }
    }
}

/// The size of the value that owns it. It counts in the total until it is dropped.
#[derive(Debug)]
pub(crate) struct RetainedBytes {
    total: Arc<AtomicUsize>,
    bytes: usize,
}

impl RetainedBytes {
    pub(crate) const fn get(&self) -> usize {
        self.bytes
    }
}

impl Drop for RetainedBytes {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Relaxed);
    }
}
