//! The life of a claim, unless it ends with an acknowledgement.
//!
//! | The work | The item |
//! |---|---|
//! | has failed, or has exceeded its time | waits for its pause, with its claim |
//! | has failed for the last time | becomes a dead letter |
//! | has not begun, or was interrupted | is free at once, and the delivery does not count |
//! | has lost its claim | is free at once |

use std::fmt::Display;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, ok};
use tokio::time::{sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, warn};
use zk_client::__private::has_hidden_hash;
use zk_client::{Node, Stat};

use super::consumer::on_task_failure;
use super::item_node::{ExpectedNode, ItemNode, commit_if_present, item_txn};
use super::state::QueueState;
use crate::error::{LossReason, Result};
use crate::guard::held_nodes::HeldNodes;
use crate::guard::term::Term;
use crate::job::RetryAdvice;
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
    /// Starts the time limits.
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
            item_stat: node.stat,
            rest,
            term: nodes.term().observe(),
            nodes: Mutex::new(Some(nodes)),
            is_collected: AtomicBool::new(false),
            _counted: Arc::clone(&queue.local_claims),
        });

        if let Some(work_max) = options.work_max {
            let limit = now() + work_max.min(DURATION_MAX);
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
            drop(self.fail(RetryAdvice::AfterUsualPause, &NO_ACK_CAUSE));
        } else {
            drop(self.give_back());
        }
    }
}

#[derive(Debug)]
pub(super) struct Claim {
    pub(super) queue: Arc<QueueState>,
    pub(super) name: String,
    /// The Stat before the delivery was counted.
    pub(super) item_stat: Stat,
    /// The other items of a znode from Curator's `putMulti`.
    pub(super) rest: Option<Bytes>,
    pub(super) term: Term,
    /// The claim and its marker. `None` after the end of the work.
    nodes: Mutex<Option<HeldNodes>>,
    /// Set by the stream that returns the item, or by the timer that gives it back.
    is_collected: AtomicBool,
    _counted: Arc<()>,
}

/// The end of a claim. It continues in the background if the future is dropped.
type ClaimEnd = BoxFuture<'static, Result<()>>;

impl Claim {
    /// Returns `false` if the claim has ended while it waited in the stream.
    pub(super) fn collect(&self) -> bool {
        self.term.is_held() && !self.is_collected.swap(true, Ordering::Relaxed)
    }

    pub(super) const fn earlier_deliveries(&self) -> u32 {
        self.item_stat.version.cast_unsigned()
    }

    /// Whether a failure with this advice makes the item a dead letter.
    pub(super) fn is_final_failure(&self, advice: RetryAdvice) -> bool {
        let deliveries = self.earlier_deliveries().saturating_add(1);
        advice == RetryAdvice::Never || self.queue.has_no_delivery_left(deliveries)
    }

    pub(super) fn extend(&self, time: Duration) {
        if self.term.is_held()
            && let Some(limit) = &mut *self.term.time_limit()
        {
            let extended = now() + time.min(DURATION_MAX);
            *limit = extended.max(*limit);
        }
    }

    /// Returns the znodes to the first caller.
    pub(super) fn take_nodes(&self) -> Option<HeldNodes> {
        let mut nodes = self.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        nodes.take()
    }

    /// Ends an attempt that has failed.
    pub(super) fn fail(self: &Arc<Self>, advice: RetryAdvice, cause: &dyn Display) -> ClaimEnd {
        let Some(nodes) = self.take_nodes() else {
            return ok(()).boxed();
        };
        if !self.end_term() {
            return nodes.release().boxed();
        }
        let queue = &self.queue;
        queue.failed_items().on_job_failed();
        if self.is_final_failure(advice) {
            return self.spawn_end(Arc::clone(self).move_to_dead_items(nodes, cause.to_string()));
        }

        let pause = match advice {
            RetryAdvice::After(delay) => delay,
            _ if queue.options.redelivery_pause.is_zero() => return nodes.release().boxed(),
            _ => queue.next_pause(&self.name, self.earlier_deliveries()),
        };
        queue.pause_claim(&self.name, nodes.into_node_without_marker(), pause);
        ok(()).boxed()
    }

    /// Frees an item on which the consumer has made no attempt, or only a part of one.
    pub(super) fn give_back(self: &Arc<Self>) -> ClaimEnd {
        let Some(nodes) = self.take_nodes() else {
            return ok(()).boxed();
        };
        if !self.end_term() || self.queue.options.deliveries_max.is_none() {
            return nodes.release().boxed();
        }
        let claim = Arc::clone(self);
        self.spawn_end(async move {
            if let Err(error) = claim.uncount_delivery(&nodes).await {
                debug!(path = claim.item_path(), %error, "the delivery counts");
            }
            nodes.release().await
        })
    }

    pub(super) fn item_path(&self) -> String {
        self.queue.item_path(&self.name)
    }

    /// Returns `false` if another consumer may have the item.
    fn end_term(&self) -> bool {
        let loss = self.term.loss();
        self.term.end(LossReason::Released);
        loss.is_none_or(|lost| lost.reason == LossReason::TimeOver)
    }

    /// Runs `end` in a task for which a client that closes waits.
    fn spawn_end(&self, end: impl Future<Output = Result<()>> + Send + 'static) -> ClaimEnd {
        let task = self.queue.zk.spawn_final_task(end);
        task.map(|ended| ended.map_err(on_task_failure)?).boxed()
    }

    async fn move_to_dead_items(self: Arc<Self>, nodes: HeldNodes, cause: String) -> Result<()> {
        let moved = async {
            let Some(item) = self.read_item(&nodes).await? else {
                return Ok(());
            };
            let (zk, claim) = (nodes.session(), Some(&nodes));
            self.queue
                .move_to_dead_items(zk, &self.name, item, claim, &cause)
                .await
        };
        let moved = moved.await;
        if let Err(error) = &moved {
            warn!(path = self.item_path(), cause, %error, "cannot make the item a dead letter");
            let pause = self.queue.next_pause(&self.name, self.earlier_deliveries());
            self.queue
                .pause_claim(&self.name, nodes.into_node_without_marker(), pause);
        }
        moved
    }

    /// A version cannot decrease, so this creates the item again with its earlier version. That
    /// needs the right to add items, and the whole ACL of the item.
    async fn uncount_delivery(&self, nodes: &HeldNodes) -> Result<()> {
        let (zk, path) = (nodes.session(), self.item_path());
        let Some(item) = self.read_item(nodes).await? else {
            return Ok(());
        };
        let (acl, _) = zk.get_acl(&path).await?;
        if acl.iter().any(has_hidden_hash) {
            return Ok(());
        }

        let mut txn = nodes.add_release_to_txn(item_txn(zk));
        txn = txn.op(zk.delete(&path).version(item.stat.version));
        // Only the last write needs the data.
        let writes = self.earlier_deliveries();
        let data = |write| {
            if write == writes {
                item.data.clone()
            } else {
                Bytes::new()
            }
        };
        txn = txn.op(zk.create(&path, data(0)).acl(acl));
        for write in 1..=writes {
            txn = txn.op(zk.set(&path, data(write)));
        }
        let expected = ExpectedNode::new(zk, path, item.stat.czxid);
        commit_if_present(zk, txn, &[expected]).await.map(drop)
    }

    /// Returns `None` if the item was deleted or replaced.
    async fn read_item(&self, nodes: &HeldNodes) -> Result<Option<Node>> {
        let item = nodes.session().get(self.item_path()).optional().await?;
        Ok(item.filter(|item| item.stat.czxid == self.item_stat.czxid))
    }

    /// Ends a claim that nobody collects, or whose time is over.
    async fn enforce_time_limits(self: Arc<Self>) {
        let _is_time_over = timeout(COLLECT_TIMEOUT, self.wait_for_time_limit()).await;
        let is_collected = self.is_collected.swap(true, Ordering::Relaxed);
        if !is_collected {
            drop(self.give_back());
            return;
        }
        self.wait_for_time_limit().await;
        self.term.end(LossReason::TimeOver);
        drop(self.fail(
            RetryAdvice::AfterUsualPause,
            &"the work has exceeded work_max",
        ));
    }

    /// The consumer may extend the limit meanwhile.
    async fn wait_for_time_limit(&self) {
        loop {
            let limit = *self.term.time_limit();
            match limit {
                Some(limit) if limit <= now() => return,
                Some(limit) => sleep_until(limit).await,
                None => std::future::pending().await,
            }
        }
    }
}

/// The cause in the log if the application gives none.
pub(super) const NO_ACK_CAUSE: &str = "the consumer has not acknowledged the last delivery";
