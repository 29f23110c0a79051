//! Counts the round trips that wait for each other, whatever the speed of the machine.

use tokio::task::yield_now;
use zk_client::Handle;
use zk_proto::OpCode;

use super::{Direction, FaultProxy, Frame, FrameContent};

/// How often each task of the runtime may run between two rounds. No chain of tasks that wake each
/// other is that long.
const TURNS_PER_ROUND: usize = 200;

#[doc(hidden)]
impl FaultProxy {
    /// Runs `work`, and returns its result and its longest chain of round trips. In each round, the
    /// proxy forwards the waiting requests, and then all their replies.
    ///
    /// `zk` is the client of this proxy, and must run on the test's runtime with one thread. Each
    /// round ends with a `sync` of it.
    ///
    /// # Panics
    /// If that `sync` fails.
    pub async fn count_rounds<T>(&self, zk: &Handle, work: impl Future<Output = T>) -> (T, usize) {
        let mut rounds = 0;
        let mut held_requests = self.pause_frames(Direction::ToServer);
        let alternate = async {
            loop {
                for _ in 0..TURNS_PER_ROUND {
                    yield_now().await;
                }
                rounds += 1;
                let held_replies = self.pause_frames(Direction::ToClient);
                let path = format!("/round-{rounds}");
                let end = zk.sync(&path).into_future();
                let forwarded = self.wait_for_frame(|frame| is_sync_of(frame, &path));
                drop(held_requests);
                forwarded.await;
                held_requests = self.pause_frames(Direction::ToServer);
                drop(held_replies);
                end.await.expect("the server answers");
            }
        };
        let output = tokio::select! {
            biased;
            output = work => output,
            output = alternate => output,
        };
        (output, rounds)
    }
}

fn is_sync_of(frame: &Frame, path: &str) -> bool {
    matches!(&frame.content, FrameContent::Request { request, .. }
        if request.op() == OpCode::SYNC && request.path().is_some_and(|own| own.ends_with(path)))
}
