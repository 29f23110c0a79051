//! Runs the computations of TLS handshakes and SASL logins on another thread.
//!
//! A stranger can request a signature, which takes up to milliseconds. On the main loop, all
//! clients would wait for it.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use tokio::sync::Notify;

use crate::fair_mutex::FairMutex;

/// Does one step at a time, so handshakes use at most one processor. Addresses take turns.
#[derive(Debug, Default)]
pub(crate) struct HandshakeWorker(FairMutex);

struct WakeSignal(Notify);

impl Wake for WakeSignal {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

impl HandshakeWorker {
    /// Polls `work` in the turns of `address`. Others have their turns while it waits for its peer.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        address: IpAddr,
        work: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let mut work: Pin<Box<dyn Future<Output = T> + Send>> = Box::pin(work);
        let signal = Arc::new(WakeSignal(Notify::new()));
        loop {
            let waker = Waker::from(Arc::clone(&signal));
            let step = async move { (work.as_mut().poll(&mut Context::from_waker(&waker)), work) };
            match self.0.run(address, step).await {
                (Poll::Ready(result), _) => return result,
                (Poll::Pending, unfinished) => work = unfinished,
            }
            signal.0.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::thread;

    use futures::future::{join_all, pending};

    use super::*;

    #[tokio::test]
    async fn addresses_take_turns_on_another_thread_and_a_waiting_peer_delays_nobody() {
        let (worker, order) = (HandshakeWorker::default(), Arc::new(Mutex::new(Vec::new())));
        let main = thread::current().id();
        let step = |host: u8| {
            let order = Arc::clone(&order);
            worker.run([10, 0, 0, host].into(), async move {
                assert_ne!(thread::current().id(), main);
                order.lock().unwrap().push(host);
            })
        };
        tokio::select! {
            biased;
            () = worker.run([10, 0, 0, 9].into(), pending()) => {}
            _ = join_all([1, 1, 1, 2].map(step)) => {}
        }
        assert_eq!(*order.lock().unwrap(), [1, 2, 1, 1]);
    }
}
