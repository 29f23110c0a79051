//! The life of a claim, unless it ends with an acknowledgement.
//!
//! In each case the item is free for other consumers at once. After a failure or a timeout, the
//! local consumers skip it for a backoff.

use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use zk_client::Zxid;

use super::item_node::ItemNode;
use super::state::QueueState;
use crate::error::{LossReason, Result};
use crate::guard::held_nodes::HeldNodes;
use crate::guard::term::Term;
use crate::support::arguments::DURATION_MAX;
use crate::support::clock::now;

/// A claim that the application has not collected from its stream returns after this time.
const COLLECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The first item of a claimed znode.
#[derive(Debug)]
pub(super) struct ClaimedItem<T> {
    pub(super) claim: ClaimOwner,
    pub(super) item: T,
}

impl<T> ClaimedItem<T> {
    /// Starts the timers for the work's timeout and for [`COLLECT_TIMEOUT`].
    pub(super) fn new(queue: &Arc<QueueState>, nodes: HeldNodes, item_node: ItemNode<T>) -> Self {
        let ItemNode { name, node, items } = item_node;
        let options = &queue.options;
        let mut items = items.into_iter();
        let item = items.next().expect("a znode has at least one item");
        let rest = match items.len() {
            0 => None,
            count => Some(options.format.keep_last_items(node.data, count)),
        };
        let claim = Arc::new(Claim {
            queue: Arc::clone(queue),
            name,
            item_czxid: node.stat.czxid,
            rest,
            term: nodes.term().observe(),
            nodes: Mutex::new(Some(nodes)),
            is_collected: AtomicBool::new(false),
        });

        if let Some(timeout) = options.timeout {
            let limit = now() + timeout.min(DURATION_MAX);
            claim.term.set_time_limit(limit);
        }
        let runtime = queue.zk.session_runtime();
        let timer = runtime.spawn(Arc::clone(&claim).enforce_time_limits());
        let claim = ClaimOwner {
            claim,
            is_failure_if_dropped: false,
            _timer: AbortOnDropHandle::new(timer),
        };
        Self { claim, item }
    }
}

/// Ends a claim when it is dropped.
#[derive(Debug)]
pub(super) struct ClaimOwner {
    claim: Arc<Claim>,
    pub(super) is_failure_if_dropped: bool,
    _timer: AbortOnDropHandle<()>,
}

impl Deref for ClaimOwner {
    type Target = Arc<Claim>;

    fn deref(&self) -> &Arc<Claim> {
        &self.claim
    }
}

impl Drop for ClaimOwner {
    fn drop(&mut self) {
        if self.is_failure_if_dropped {
            self.record_failure();
        }
        drop(self.take_nodes());
    }
}

#[derive(Debug)]
pub(super) struct Claim {
    pub(super) queue: Arc<QueueState>,
    pub(super) name: String,
    pub(super) item_czxid: Zxid,
    /// The other items of a znode from Curator's `putMulti`.
    pub(super) rest: Option<Bytes>,
    pub(super) term: Term,
    /// The claim and its marker. `None` after the end of the work.
    nodes: Mutex<Option<HeldNodes>>,
    /// Set by the stream that returns the item, or by the timer that gives it back.
    is_collected: AtomicBool,
}

impl Claim {
    /// Returns `false` if the claim has ended while it waited in the stream.
    pub(super) fn collect(&self) -> bool {
        self.term.is_held() && !self.is_collected.swap(true, Ordering::Relaxed)
    }

    /// Takes the znodes of the claim. Only the first call gets them.
    pub(super) fn take_nodes(&self) -> Option<HeldNodes> {
        let mut nodes = self.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        nodes.take()
    }

    /// Makes the local consumers skip the item, unless the work has ended or the claim is lost.
    pub(super) fn record_failure(&self) {
        let nodes = self.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        let loss = self.term.loss();
        let is_own = nodes.is_some() && loss.is_none_or(|lost| lost.reason == LossReason::TimedOut);
        if is_own && !self.queue.options.backoff.is_zero() {
            self.queue.skip_item_with_backoff(&self.name);
        }
    }

    /// Deletes the claim, and waits until it is gone.
    pub(super) async fn release(&self) -> Result<()> {
        match self.take_nodes() {
            Some(nodes) => nodes.release().await,
            None => Ok(()),
        }
    }

    pub(super) fn item_path(&self) -> String {
        self.queue.item_path(&self.name)
    }

    /// Ends the claim if the application does not collect it from the stream, or if the work
    /// exceeds its timeout.
    async fn enforce_time_limits(self: Arc<Self>) {
        let _is_time_over = timeout(COLLECT_TIMEOUT, self.term.wait_for_time_limit()).await;
        let is_collected = self.is_collected.swap(true, Ordering::Relaxed);
        if is_collected {
            self.term.wait_for_time_limit().await;
            self.term.end(LossReason::TimedOut);
            self.record_failure();
        }
        drop(self.take_nodes());
    }
}
