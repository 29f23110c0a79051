//! Watches the znode of a holder.
//!
//! The watcher ends the term when another client deletes the znode, when the session ends, or when
//! the connection is lost and the policy is `OnSuspend`.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;
use tracing::{Instrument, Span};
use zk_client::__private::DelayedStart;
use zk_client::{SessionRef, WatchEvent};

use super::node_term::{EndTermOnDrop, NodeTerm};
use super::term::LossPolicy;
use crate::error::LossReason;
use crate::support::attempts::{RetryExt, wait_for_disconnect, wait_for_event};
use crate::support::clock::now;

/// How long the client waits before it watches a holder's znode. Most locks are released earlier,
/// and the client then saves two requests, a task and a timer.
const WATCH_DELAY: Duration = Duration::from_millis(50);

/// Watches one znode until this value is dropped.
#[derive(Debug)]
pub(super) struct LossWatcher {
    node_term: Arc<NodeTerm>,
    session: SessionRef,
    watch_at: Instant,
    task: OnceLock<AbortOnDropHandle<()>>,
}

impl LossWatcher {
    pub(super) fn new(node_term: &Arc<NodeTerm>, session: &SessionRef) -> Arc<Self> {
        let watch_at = {
            // The runtime of the application can have another clock.
            let _runtime = session.session_runtime().enter();
            now() + WATCH_DELAY
        };
        let watcher = Arc::new(Self {
            node_term: Arc::clone(node_term),
            session: session.clone(),
            watch_at,
            task: OnceLock::new(),
        });
        match node_term.policy() {
            LossPolicy::OnSuspend => watcher.start(),
            _ => session.start_if_alive_at(watch_at, Arc::<Self>::downgrade(&watcher)),
        }
        watcher
    }
}

impl DelayedStart for LossWatcher {
    fn start(&self) {
        self.task.get_or_init(|| {
            // A runtime that shuts down drops the task. A term must not continue without it.
            let watched = EndTermOnDrop {
                node_term: Arc::clone(&self.node_term),
                reason: LossReason::Stopped,
            };
            let span = self.node_term.span().clone().unwrap_or_else(Span::none);
            let watch = end_term_on_loss(watched, self.session.clone(), self.watch_at);
            let runtime = self.session.session_runtime();
            AbortOnDropHandle::new(runtime.spawn(watch.instrument(span)))
        });
    }
}

async fn end_term_on_loss(watched: EndTermOnDrop, session: SessionRef, watch_at: Instant) {
    let node_term = &watched.node_term;
    let deletion = async {
        sleep_until(watch_at).await;
        node_term.ensure_timer();
        wait_for_node_deletion(&session, node_term).await
    };
    let needs_connection = node_term.policy() == LossPolicy::OnSuspend;
    let reason = tokio::select! {
        biased;
        end = session.ended() => LossReason::SessionEnded(end),
        () = wait_for_disconnect(&session), if needs_connection => LossReason::Suspended,
        reason = deletion => reason,
    };
    node_term.end(reason);
}

/// Waits until the holder's znode is gone.
async fn wait_for_node_deletion(session: &SessionRef, node_term: &NodeTerm) -> LossReason {
    let zk = session.until_answered();
    loop {
        match zk.exists(&node_term.path).watched().await {
            Ok((Some(stat), watch)) if stat.ephemeral_owner == session.id().0 => {
                node_term.on_version(stat.version);
                if let Some(Ok(WatchEvent::Deleted { .. })) = wait_for_event(watch).await {
                    return LossReason::Removed;
                }
            }
            Ok(_) => return LossReason::Removed,
            Err(error) => match session.end() {
                Some(end) => return LossReason::SessionEnded(end),
                None => return LossReason::WatchFailed(error),
            },
        }
    }
}
