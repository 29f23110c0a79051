//! Runs a handler each time that a candidate leads. Both kinds of election use this.
//!
//! ```text
//!  campaign ─► run the handler ─► release ─► delay ─┐
//!      ▲────────────────────────────────────────────┘
//! ```
//!
//! Each term has a new znode, at the end of the queue. So it has a higher token, and the other
//! candidates lead first, unless ranks decide otherwise.

use std::time::Duration;

use futures::FutureExt;
use tokio::time::timeout;
use tracing::field::Empty;
use tracing::{Instrument, Span, info_span};
use zk_client::{Handle, OwnedNode};

use super::campaign::ElectionCampaign;
use super::rank::SharedEligibility;
use super::succession::SuccessionOrder;
use super::{ElectionOptions, LeaderGuard};
use crate::error::Result;
use crate::guard::held_nodes::HeldNodes;
use crate::guard::lock_metrics::record_lock_times;
use crate::handler::{
    GuardedHandler, HandlerGuard, JobError, RestartPolicy, Shutdown, WorkEnd, WorkKind,
    release_after_handler,
};
use crate::layout::{LockKind, RecipeKind};
use crate::lock::lock_queue::{LockQueue, Participant};
use crate::resource::Resource;
use crate::support::attempts::{RetryExt, TaskBackoff, wait_for_close};
use crate::support::clock::now;
use crate::support::task::run_beside_session;

/// The znodes and the options with which one candidate takes part in an election.
#[derive(Debug, Clone)]
pub(super) struct Candidacy {
    pub(super) lock_queue: LockQueue,
    pub(super) kind: LockKind,
    pub(super) eligibility: SharedEligibility,
    /// The election inside of another recipe has no handovers.
    pub(super) has_handovers: bool,
    pub(super) watchdog: Option<Duration>,
    cooldown: Duration,
    pub(super) shutdown_grace: Duration,
}

impl Candidacy {
    pub(super) fn new(
        zk: &Handle,
        path: String,
        id: String,
        kind: LockKind,
        options: ElectionOptions,
    ) -> Self {
        let lock_queue = LockQueue::new(zk, path, options.lock.data(id));
        let lock_queue = lock_queue.for_recipe(RecipeKind::Lock);
        Self {
            lock_queue: lock_queue.for_resource(Resource::Leadership),
            kind,
            eligibility: SharedEligibility::default(),
            has_handovers: true,
            watchdog: options.watchdog,
            cooldown: options.cooldown,
            shutdown_grace: options.shutdown_grace,
        }
    }

    /// Waits until this candidate leads. `node` is the znode of its last term, if that may still
    /// exist. The campaign calls `on_queued` each time that it has joined the queue.
    pub(super) async fn win(
        &self,
        mut node: Option<OwnedNode>,
        on_queued: impl Fn() + Clone + Send + Sync + 'static,
    ) -> Result<HeldNodes> {
        let mut start_campaign = || {
            let campaign = ElectionCampaign::new(self.clone()).win(node.take(), on_queued.clone());
            // The box hides the type, whose depth counts against the caller's `recursion_limit`.
            campaign.instrument(self.lock_queue.tracing_span()).boxed()
        };
        let won = async {
            if self.watchdog.is_none() {
                return start_campaign().await;
            }
            loop {
                // A candidate that hangs while it waits must begin its term, so that it loses it.
                let held = run_beside_session(&self.lock_queue.zk, start_campaign()).await?;
                if held.term().is_held() {
                    return Ok(held);
                }
            }
        };
        record_lock_times("leader", won).await
    }

    /// Returns all candidates in order, after all finished writes.
    pub(super) async fn participants(&self) -> Result<Vec<Participant>> {
        let queue = &self.lock_queue;
        let names = queue.list_synced_children().await?;
        let zk = queue.zk.retrying();
        let succession = SuccessionOrder::read_election(&zk, &queue.directory, names).await?;
        Ok(succession.into_participants())
    }

    /// Takes part in the election until `signal` completes, or until the client is closed.
    pub(super) async fn run<F>(
        &self,
        signal: impl Future,
        mut handler: impl FnMut(LeaderGuard) -> F,
    ) -> Result<()>
    where
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        let path = &self.lock_queue.directory;
        GuardedHandler::register_metrics(path);
        let shutdown = Shutdown::new(self.shutdown_grace);
        let terms = async {
            let cooldown = self.cooldown;
            let mut policy = RestartPolicy::new(WorkKind::Leadership { cooldown });
            let mut delay = Duration::ZERO;
            let token = &shutdown.token;
            while let Some(leader) = token
                .run_until_cancelled(self.campaign(delay).boxed())
                .await
                // The leadership can arrive together with the signal.
                && !token.is_cancelled()
            {
                let started_at = now();
                let handler = GuardedHandler::spawn(path, leader?, &mut handler);
                let (end, held) = handler.wait_for_end(&shutdown).await;
                let end = match held.term().is_end_planned() {
                    true => WorkEnd::after_handover(&end),
                    false => WorkEnd::from(&end),
                };
                let restart = policy.on_end(end, now() - started_at, now());
                delay = restart.delay;
                release_after_handler(held).await;
            }
            Ok(())
        };
        shutdown.supervise(path, signal, terms).await
    }

    /// Waits for `delay`, and then for the leadership. Fails only if no attempt can succeed.
    async fn campaign(&self, delay: Duration) -> Result<LeaderGuard> {
        let lock_queue = &self.lock_queue;
        if let Ok(error) = timeout(delay, wait_for_close(&lock_queue.zk)).await {
            return Err(error);
        }
        let mut backoff = TaskBackoff::new(&lock_queue.zk, &lock_queue.directory);
        loop {
            match self.win(None, || {}).await {
                Ok(held) => return Ok(LeaderGuard(held)),
                Err(error) => backoff.wait_after(error).await?,
            }
        }
    }
}

impl HandlerGuard for LeaderGuard {
    type Held = HeldNodes;

    fn tracing_span(&self) -> Span {
        info_span!(
            target: "zk_recipes", "leader",
            zk.path = self.path(), zk.token = %self.token(), otel.status_code = Empty,
        )
    }

    fn take_held(&mut self) -> HeldNodes {
        self.0.take_nodes()
    }
}
