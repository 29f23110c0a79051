//! A lock at which addresses take turns, however many requests each of them has waiting.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::panic::resume_unwind;
use std::sync::{self, Arc};

use tokio::runtime::Handle;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use crate::mutex::lock;

#[derive(Debug, Default)]
pub(crate) struct FairMutex {
    /// A request first waits behind those of its own address.
    queues: sync::Mutex<BTreeMap<IpAddr, Arc<Mutex<()>>>>,
    shared: Arc<Mutex<()>>,
}

impl FairMutex {
    pub(crate) async fn lock(&self, address: IpAddr) -> [OwnedMutexGuard<()>; 2] {
        let queue = {
            let mut queues = lock(&self.queues);
            queues.retain(|_, queue| Arc::strong_count(queue) > 1);
            Arc::clone(queues.entry(address).or_default())
        };
        let first = queue.lock_owned().await;
        [Arc::clone(&self.shared).lock_owned().await, first]
    }

    /// Runs `work` with the lock on another thread, because on a small machine all clients share
    /// this one. If this future is dropped, `work` ends at its next `await`.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        address: IpAddr,
        work: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let permit = self.lock(address).await;
        let dropped = CancellationToken::new();
        let _guard = dropped.clone().drop_guard();
        let run = move || {
            let _permit = permit;
            Handle::current().block_on(dropped.run_until_cancelled(work))
        };
        match spawn_blocking(run).await {
            Ok(done) => done.expect("only the end of this future cancels the work"),
            Err(error) => resume_unwind(error.into_panic()),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    #[tokio::test]
    async fn a_request_does_not_wait_for_all_requests_of_another_address() {
        let (mutex, order) = (FairMutex::default(), Mutex::new(Vec::new()));
        let request = async |host: u8| {
            let _permit = mutex.lock([10, 0, 0, host].into()).await;
            tokio::task::yield_now().await;
            order.lock().await.push(host);
        };
        join_all([1, 1, 1, 1, 1, 2].map(request)).await;
        assert_eq!(order.into_inner(), [1, 2, 1, 1, 1, 1]);
    }
}
