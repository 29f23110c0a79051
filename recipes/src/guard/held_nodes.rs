//! The znodes by which a client holds a lock or something similar.
//!
//! A release ends the term before it deletes the znode. So the holder's work stops before another
//! client can get the lock.

use std::sync::Arc;

use futures::future::{FutureExt, join, try_join_all};
use tracing::debug_span;
use zk_client::{Lease, OwnedNode, SessionRef, Txn};

use crate::error::{LossReason, Result};
use crate::fencing_token::FencingToken;
use crate::guard::lock_metrics::HoldTimer;
use crate::guard::loss_watcher::LossWatcher;
use crate::guard::node_term::{EndTermOnDrop, NodeTerm};
use crate::guard::term::{LossPolicy, Term};
use crate::guard::watchdog::has_fired;
use crate::layout::Contender;
use crate::resource::Resource;

/// One or more znodes by which a client holds a lock or something similar. Dropping this value
/// deletes the znodes in the background.
#[derive(Debug)]
pub(crate) struct HeldNodes {
    term: Term,
    session: SessionRef,
    /// Empty after [`take_nodes`](Self::take_nodes).
    nodes: Vec<HeldNode>,
    /// Measures the time until the client releases the znodes.
    hold_timer: Option<HoldTimer>,
}

/// One znode. The fields are dropped in this order. The term ends first, so the deletion of the
/// znode does not count as a loss.
#[derive(Debug)]
struct HeldNode {
    term_guard: EndTermOnDrop,
    _loss_watcher: Arc<LossWatcher>,
    /// Keeps the validity of the session renewed.
    lease: Lease,
    node: OwnedNode,
}

impl HeldNodes {
    /// Begins the term of a znode. Its czxid is the fencing token.
    pub(crate) fn new(
        resource: Resource,
        node: OwnedNode,
        lease: Lease,
        policy: LossPolicy,
    ) -> Self {
        let token = node.stat().czxid.into();
        Self::with_token(resource, node, lease, policy, token)
    }

    /// Like [`new`](Self::new), for a znode that continues an earlier term with its token.
    pub(crate) fn with_token(
        resource: Resource,
        node: OwnedNode,
        lease: Lease,
        policy: LossPolicy,
        token: FencingToken,
    ) -> Self {
        let session = node.session().clone();
        let node_term = NodeTerm::new(
            resource,
            node.path().to_owned(),
            token,
            policy,
            session.clone(),
        );
        let span = debug_span!(
            target: "zk_recipes", "term", zk.path = node.path(), zk.token = %token,
        );
        let node_term = node_term.with_node_key(node.recipe_key());
        let node_term = Arc::new(node_term.with_span(span));
        let loss_watcher = LossWatcher::new(&node_term, &session);

        Self {
            term: Term::begin(Arc::clone(&node_term)),
            session,
            nodes: vec![HeldNode {
                term_guard: EndTermOnDrop {
                    node_term,
                    reason: LossReason::Released,
                },
                _loss_watcher: loss_watcher,
                lease,
                node,
            }],
            hold_timer: None,
        }
    }

    /// Creates and holds a znode with a fixed name. Later holders use the same name, so the
    /// existence of the znode does not prove that this client is the holder. So fences also check a
    /// marker, which is a znode with a unique name. This creates the marker too, unless the caller
    /// has one.
    pub(crate) async fn with_fence_marker(
        resource: Resource,
        session: &SessionRef,
        node: impl Future<Output = zk_client::Result<OwnedNode>>,
        marker: Option<OwnedNode>,
    ) -> zk_client::Result<Self> {
        let _lease = session.lease();
        let marker = async {
            match marker {
                Some(marker) => Ok(marker),
                None => session.create_marker().await,
            }
        };
        let (marker, node) = join(marker, node).await;
        let hold = |node| Self::new(resource, node, session.lease(), LossPolicy::default());
        let mut held_nodes = hold(node?).merge(hold(marker?));
        // The marker must be deleted before the name is free.
        held_nodes.nodes.reverse();
        Ok(held_nodes)
    }

    /// Adds the deletion of all znodes to a transaction.
    pub(crate) fn add_release_to_txn(&self, txn: Txn) -> Txn {
        self.nodes
            .iter()
            .fold(txn, |txn, held| txn.release(&held.node))
    }

    /// Starts to measure how long the client holds the znodes.
    pub(crate) fn start_hold_timer(mut self, recipe: &'static str) -> Self {
        self.hold_timer = Some(HoldTimer::start(recipe));
        self
    }

    /// Combines two sets of znodes into one.
    pub(crate) fn merge(mut self, other: Self) -> Self {
        self.term = self.term.and(&other.term);
        self.nodes.extend(other.nodes);
        self
    }

    pub(crate) const fn term(&self) -> &Term {
        &self.term
    }

    pub(crate) fn first_node(&self) -> &OwnedNode {
        let first = self.nodes.first();
        &first.expect("only a handler's guard has no znodes").node
    }

    /// Ends the term and returns the first znode, so that a transaction can delete it.
    pub(crate) fn into_first_node(mut self) -> OwnedNode {
        self.nodes.swap_remove(0).node
    }

    /// Moves the znodes into the result. `self` still reports the state of the term, but dropping
    /// it no longer releases anything.
    pub(crate) fn take_nodes(&mut self) -> Self {
        Self {
            term: self.term.observe(),
            session: self.session.clone(),
            nodes: std::mem::take(&mut self.nodes),
            hold_timer: self.hold_timer.take(),
        }
    }

    /// The session of the first znode.
    pub(crate) const fn session(&self) -> &SessionRef {
        &self.session
    }

    /// Parses the name of the first znode. The name contains the position in the queue.
    pub(crate) fn contender(&self) -> Option<Contender<'_>> {
        Contender::parse(self.first_node().created().name())
    }

    /// Returns the znodes that may still exist after a loss. Without a loss, or if the loss shows
    /// that they are gone, it returns none.
    pub(crate) fn into_reusable_nodes(self) -> impl Iterator<Item = OwnedNode> {
        use LossReason::{LeaseExpired, Recalled, Suspended};
        let reason = self.term.loss().map(|lost| lost.reason);
        // This stops a watchdog, which would otherwise delete the znodes in their next term.
        self.term.end(LossReason::Released);
        let nodes = match reason {
            Some(Suspended | LeaseExpired | Recalled) if !has_fired(&self.term) => self.nodes,
            _ => Vec::new(),
        };
        nodes.into_iter().map(|held| held.node)
    }

    /// Ends the term, deletes the znodes and waits until they are gone.
    pub(crate) async fn release(self) -> Result<()> {
        self.term.end(LossReason::Released);
        let releases = self.nodes.into_iter().map(HeldNode::release);
        try_join_all(releases).await.map(drop)
    }
}

impl HeldNode {
    /// Ends the term, and returns the deletion of the znode.
    fn release(self) -> impl Future<Output = Result<()>> {
        drop(self.term_guard);
        delete_owned_node(self.node).inspect(|_| drop(self.lease))
    }
}

impl AsRef<Term> for HeldNodes {
    fn as_ref(&self) -> &Term {
        &self.term
    }
}

/// Deletes a znode and waits until it is gone.
pub(crate) fn delete_owned_node(node: OwnedNode) -> impl Future<Output = Result<()>> {
    let session = node.session().clone();
    node.release().map(move |released| match released {
        // The servers delete the znodes of a session that has ended.
        Err(_) if session.end().is_some() => Ok(()),
        released => Ok(released?),
    })
}
