//! Runs the computations of TLS handshakes and SASL logins on another thread.
//!
//! An unauthenticated client can request a signature, which takes up to milliseconds. On the main
//! loop, all clients would wait for it.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use tokio::sync::Notify;

use crate::limits::fair_mutex::FairMutex;
use crate::limits::slots::SlotOwner;

/// Each queue does one poll at a time, so it uses at most one CPU. Addresses take turns.
#[derive(Debug, Default)]
pub(crate) struct HandshakeWorker {
    /// The addresses of members. Behind many unauthenticated clients, their connections would time
    /// out.
    members: FairMutex,
    others: FairMutex,
}

struct WakeSignal(Notify);

impl Wake for WakeSignal {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

impl HandshakeWorker {
    /// Polls `work` in the queue of the owner's address. Others have their permits while it waits
    /// for its peer.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        owner: &SlotOwner,
        work: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let mut work: Pin<Box<dyn Future<Output = T> + Send>> = Box::pin(work);
        let signal = Arc::new(WakeSignal(Notify::new()));
        let queue = if owner.has_member_address {
            &self.members
        } else {
            &self.others
        };
        loop {
            owner.touch();
            let waker = Waker::from(Arc::clone(&signal));
            let poll = async move { (work.as_mut().poll(&mut Context::from_waker(&waker)), work) };
            match queue.run(owner.address, poll).await {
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
        let owner = |host: u8| SlotOwner::new([10, 0, 0, host].into());
        let waiting = owner(9);
        let poll = async |host: u8| {
            let order = Arc::clone(&order);
            worker
                .run(&owner(host), async move {
                    assert_ne!(thread::current().id(), main);
                    order.lock().unwrap().push(host);
                })
                .await;
        };
        tokio::select! {
            biased;
            () = worker.run(&waiting, pending()) => {}
            _ = join_all([1, 1, 1, 2].map(poll)) => {}
        }
        assert_eq!(*order.lock().unwrap(), [1, 2, 1, 1]);
    }

    #[tokio::test]
    async fn a_member_does_not_wait_for_the_work_of_an_attacker() {
        let worker = HandshakeWorker::default();
        let _permit = worker.others.lock([10, 0, 0, 1].into()).await;
        let member = SlotOwner::for_peer([10, 0, 0, 2].into(), true);
        let poll = tokio::time::timeout(
            std::time::Duration::from_secs(60),
            worker.run(&member, async {}),
        );
        poll.await.unwrap();
    }
}
