//! Keeps a client from closing while items that it has removed exist only in its memory.
//!
//! A *final task* is a task that the client waits for when it closes. One such task removes the
//! znodes, and shares them with the stream. It drops them when the stream has finished with them,
//! or when the client begins to close. A dropped znode with remaining items starts another final
//! task, which puts them back. So the client always has a task to wait for.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};
use zk_client::Handle;

use crate::error::{Error, Result};
use crate::support::task::on_task_failure;

/// The items of a removed znode. They end early if the client begins to close.
pub(super) struct RevocableItems<N> {
    node: Arc<Mutex<Option<N>>>,
    /// Wakes the task when the stream has dropped all znodes of the removal.
    _task_guard: Arc<DropGuard>,
}

impl<N: Iterator> Iterator for RevocableItems<N> {
    type Item = N::Item;

    fn next(&mut self) -> Option<N::Item> {
        lock_node(&self.node).as_mut()?.next()
    }
}

/// Runs `removal` to its end, even if the caller or its runtime ends first.
pub(super) async fn run_removal<N: Send + 'static>(
    zk: &Handle,
    removal: impl Future<Output = Result<Vec<N>>> + Send + 'static,
) -> Result<Vec<RevocableItems<N>>> {
    let (sender, receiver) = oneshot::channel();
    let closing = zk.closing_token().clone();
    let task = zk.spawn_final_task(remove_and_hold(removal, sender, closing));
    if let Ok(result) = receiver.await {
        return result;
    }
    task.await.map_err(on_task_failure)?;

    // The client is closing. During an exit this waits for ever, as all other calls do.
    let mut states = zk.states();
    while states.next().await.is_some() {}
    zk.live_session().await?;
    Err(Error::Stopped)
}

/// Sends no result if the client has begun to close, because it may not wait for this task.
async fn remove_and_hold<N>(
    removal: impl Future<Output = Result<Vec<N>>>,
    sender: oneshot::Sender<Result<Vec<RevocableItems<N>>>>,
    closing: CancellationToken,
) {
    if closing.is_cancelled() {
        return;
    }
    let result = removal.await;

    let dropped_or_closing = closing.child_token();
    let task_guard = Arc::new(dropped_or_closing.clone().drop_guard());
    let share = move |node| RevocableItems {
        node: Arc::new(Mutex::new(Some(node))),
        _task_guard: Arc::clone(&task_guard),
    };
    let result = result.map(|nodes| Vec::from_iter(nodes.into_iter().map(share)));
    let shared = result.iter().flatten();
    let nodes = Vec::from_iter(shared.map(|items| Arc::clone(&items.node)));
    // The stream may have been dropped.
    drop(sender.send(result));

    dropped_or_closing.cancelled().await;
    for node in nodes {
        *lock_node(&node) = None;
    }
}

fn lock_node<N>(node: &Mutex<N>) -> MutexGuard<'_, N> {
    node.lock().unwrap_or_else(PoisonError::into_inner)
}
