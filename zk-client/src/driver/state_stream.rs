//! Changes of the client's state, and the stream that returns them.

use std::fmt;
use std::net::SocketAddr;

use futures::Stream;
use futures::stream::{self, BoxStream, StreamExt};
use sync_wrapper::SyncWrapper;
use tokio::sync::broadcast;
use tokio::time::Instant;

use crate::state::State;

/// A change of state. If the client moves away from a hung server, both states are `Connected`.
///
/// ```
/// # use zk_client::*;
/// # zk_testkit::run_example(async |zk, server| {
/// let mut states = zk.states();
/// server.expire_session(zk.session().id()).await?;
/// assert!(matches!(states.next().await, Some(StateChange { to: State::Suspended, .. })));
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct StateChange {
    /// The state before.
    pub from: State,
    /// The state after.
    pub to: State,
    /// The [generation](crate::SessionRef::generation) of the newest session. It is zero before the
    /// first one.
    pub generation: u64,
    /// When it changed.
    pub at: Instant,
    /// The server, when connected.
    pub server: Option<SocketAddr>,
}

/// A stream of state changes, starting at its creation. If the reader is too slow, it misses the
/// oldest changes, but never the newest one. The stream ends with the client.
pub struct StateStream(SyncWrapper<BoxStream<'static, StateChange>>);

impl StateStream {
    pub(crate) fn new(receiver: Option<broadcast::Receiver<StateChange>>) -> Self {
        let changes = stream::unfold(receiver, |receiver| async move {
            let mut receiver = receiver?;
            loop {
                match receiver.recv().await {
                    Ok(change) => return Some((change, Some(receiver))),
                    Err(broadcast::error::RecvError::Lagged(_)) => {}
                    Err(broadcast::error::RecvError::Closed) => return None,
                }
            }
        });
        Self(SyncWrapper::new(changes.fuse().boxed()))
    }

    /// Waits for the next change. Returns `None` after the end.
    ///
    /// # Cancel safety
    /// If you drop the future, no change is lost.
    pub async fn next(&mut self) -> Option<StateChange> {
        self.0.get_mut().next().await
    }
}

impl Stream for StateStream {
    type Item = StateChange;

    fn poll_next(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<StateChange>> {
        self.0.get_mut().poll_next_unpin(context)
    }
}

impl fmt::Debug for StateStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StateStream")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[expect(clippy::disallowed_methods, reason = "a change has a time")]
    async fn a_slow_reader_misses_only_the_oldest_state_changes() {
        let (changes, receiver) = broadcast::channel(4);
        let stream = StateStream::new(Some(receiver));
        for generation in 0..100 {
            let change = StateChange {
                from: State::Connecting,
                to: State::Suspended,
                generation,
                at: Instant::now(),
                server: None,
            };
            changes.send(change).unwrap();
        }
        drop(changes);
        let seen = stream.map(|change| change.generation).collect::<Vec<_>>();
        assert_eq!(seen.await, [96, 97, 98, 99]);
    }
}
