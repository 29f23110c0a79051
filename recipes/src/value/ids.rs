//! Unique ids.
//!
//! A counter holds the highest reserved id. A client adds the size of a block to it, and hands out
//! the ids of that block from memory. Each addition is applied exactly once, so no two blocks
//! overlap. Ids are never returned, because a client that fails cannot report which ones it has
//! used.

use std::ops::Range;
use std::sync::Arc;

use tokio::sync::Mutex;
use zk_client::AsHandle;

use super::AtomicLong;
use crate::error::{Error, Result};
use crate::support::arguments::invalid_argument;
use crate::support::options::options;

options! {
    /// Options of an [`IdAllocator`].
    IdOptions {
        /// Sets how many ids a client reserves at a time. When the client stops, its unused ids are
        /// lost. Default: 100.
        block(u32): u32 = 100;
    }
}

/// Allocates unique numbers. A client reserves a block of numbers at a time, so most numbers cost
/// no request. The numbers of one client increase. The numbers of several clients are interleaved.
/// The first number is 1. Clones share their block.
///
/// The znode is compatible with Curator's `CachedAtomicLong`.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let orders = IdAllocator::new(&zk, "/ids/orders");
/// println!("order-{}", orders.next().await?);
/// # Ok(()) });
/// ```
///
/// [The guide](crate::guide::values#make-unique-ids) shows when to use it.
///
/// # Failures
/// Without a connection, the allocator hands out the rest of its block, and then waits. When the
/// last clone is dropped, nobody gets the rest of the block, so the ids have gaps.
///
/// If the servers are restored from a backup, the counter goes back. A running allocator then fails
/// instead of repeating its ids, but a new one cannot know which ids are in use. So raise the
/// counter above all of them before the services start. It is an [`AtomicLong`] at the same path.
#[derive(Debug, Clone)]
pub struct IdAllocator {
    counter: AtomicLong,
    options: IdOptions,
    /// Callers wait for this lock while one of them reserves the next block.
    state: Arc<Mutex<AllocatorState>>,
}

#[derive(Debug, Default)]
struct AllocatorState {
    /// The rest of the block.
    reserved_ids: Range<i64>,
    /// The highest value to which this allocator has raised the counter.
    highest_id: Option<i64>,
    has_counter_gone_back: bool,
}

impl IdAllocator {
    /// Returns an allocator whose counter is the znode at `path`. This sends no request.
    #[must_use]
    pub fn new(zk: &impl AsHandle, path: impl Into<String>) -> Self {
        Self::with_options(zk, path, IdOptions::default())
    }

    /// Like [`new`](Self::new), with options.
    #[must_use]
    pub fn with_options(zk: &impl AsHandle, path: impl Into<String>, options: IdOptions) -> Self {
        Self {
            counter: AtomicLong::new(zk.as_handle(), path),
            options,
            state: Arc::default(),
        }
    }

    /// Returns an id that no other caller gets.
    ///
    /// # Errors
    /// [`Error::CounterWentBack`] if the counter is below an id that this allocator has reserved.
    /// Later calls fail too, until somebody has raised the counter.
    /// Otherwise as [`AtomicValue::update`](crate::AtomicValue::update).
    ///
    /// # Cancel safety
    /// If you drop the future, ids may be lost, but no id is allocated twice.
    pub async fn next(&self) -> Result<i64> {
        if self.options.block == 0 {
            return Err(invalid_argument("block", 0, "at least one id"));
        }
        let mut state = self.state.lock().await;
        loop {
            if let Some(id) = state.reserved_ids.next() {
                return Ok(id);
            }
            self.reserve_block(&mut state).await?;
        }
    }

    async fn reserve_block(&self, state: &mut AllocatorState) -> Result<()> {
        // Only read a counter that has gone back. Otherwise the caller's retries would raise it
        // just past this allocator's ids, and into those of another one.
        if let Some(highest_id) = state.highest_id.filter(|_| state.has_counter_gone_back) {
            let counter = self.counter.get().await?.unwrap_or(0);
            if counter <= highest_id {
                return Err(self.went_back_error(highest_id));
            }
        }

        let block = self.counter.reserve(self.options.block).await?;
        let highest_id = state.highest_id.unwrap_or(i64::MIN).max(block.end - 1);
        state.has_counter_gone_back = Some(block.start) <= state.highest_id;
        state.highest_id = Some(highest_id);
        if state.has_counter_gone_back {
            return Err(self.went_back_error(highest_id));
        }
        state.reserved_ids = block;
        Ok(())
    }

    fn went_back_error(&self, highest_id: i64) -> Error {
        let path = self.counter.path.clone();
        Error::CounterWentBack { path, highest_id }
    }
}
