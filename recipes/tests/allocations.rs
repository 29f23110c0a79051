//! The allocations of a free lock do not grow. The client runs on the test's thread.

use std::alloc::System;
use std::cell::Cell;

use tracking_allocator::{AllocationGroupId, AllocationRegistry, AllocationTracker, Allocator};
use zk_recipes::Mutex;
use zk_testkit::TestServer;

/// This includes four allocations for the feature `metrics`, and up to three for the yields of a
/// client that has only one task.
const ALLOCATIONS_MAX: usize = 44;
const BYTES_MAX: usize = 6500;
const LOCKS: usize = 200;

#[global_allocator]
static ALLOCATOR: Allocator<System> = Allocator::system();

thread_local! {
    /// The number and the bytes of this thread's allocations.
    static ALLOCATED: Cell<(usize, usize)> = const { Cell::new((0, 0)) };
}

struct AllocationCounter;

impl AllocationTracker for AllocationCounter {
    fn allocated(&self, _: usize, bytes: usize, _: usize, _: AllocationGroupId) {
        let (count, total) = ALLOCATED.get();
        ALLOCATED.set((count + 1, total + bytes));
    }

    fn deallocated(
        &self,
        _: usize,
        _: usize,
        _: usize,
        _: AllocationGroupId,
        _: AllocationGroupId,
    ) {
    }
}

#[tokio::test]
async fn a_free_lock_allocates_little() {
    AllocationRegistry::set_global_tracker(AllocationCounter).unwrap();
    AllocationRegistry::enable_tracking();
    let server_runtime = tokio::runtime::Runtime::new().unwrap();
    let server = server_runtime.spawn(TestServer::start()).await.unwrap();
    let server = server.unwrap();
    let zk = server.client().await.unwrap();
    zk.create("/lock", "").await.unwrap();

    // Pings and locks that last long on a busy machine allocate too, so the median counts.
    let mut costs = Vec::with_capacity(LOCKS);
    for _ in 0..LOCKS {
        ALLOCATED.set((0, 0));
        let guard = Mutex::new(&zk, "/lock").lock().await.unwrap();
        guard.release().await.unwrap();
        costs.push(ALLOCATED.get());
    }
    drop(server);
    server_runtime.shutdown_background();
    costs.sort_unstable();
    let (count, bytes) = costs[LOCKS / 2];
    assert!(
        count <= ALLOCATIONS_MAX && bytes <= BYTES_MAX,
        "{count} allocations, {bytes} bytes"
    );
}
