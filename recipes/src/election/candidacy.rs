//! Runs a handler each time that a candidate leads. Both kinds of election use this.
//!
//! ```text
//!  campaign ─► run the handler ─► release ─► delay ─┐
//!      ▲────────────────────────────────────────────┘
//! ```
//!
//! Each term has a new znode, at the end of the queue. So it has a higher token, and the other
//! candidates lead first.

use std::time::Duration;

use futures::FutureExt;
use tokio::time::timeout;
use tracing::{Span, info_span};
use zk_client::Handle;

use super::{ElectionOptions, LeaderGuard};
use crate::error::{Error, Result};
use crate::guard::held_nodes::HeldNodes;
use crate::guard::lock_metrics::record_lock_times;
use crate::handler::{
    GuardedHandler, HandlerGuard, JobError, RestartPolicy, Shutdown, WorkEnd, WorkKind,
    release_after_handler,
};
use crate::layout::LockKind;
use crate::lock::lock_queue::LockQueue;
use crate::resource::Resource;
use crate::support::attempts::TaskBackoff;
use crate::support::clock::now;

/// The znodes and the options with which one candidate takes part in an election.
#[derive(Debug, Clone)]
pub(super) struct Candidacy {
    pub(super) lock_queue: LockQueue,
    kind: LockKind,
    cooldown: Duration,
    shutdown_grace: Duration,
}

impl Candidacy {
    pub(super) fn new(
        zk: &Handle,
        path: String,
        id: String,
        kind: LockKind,
        options: ElectionOptions,
    ) -> Self {
        let lock_queue = LockQueue::of_lock(zk, path, options.lock.data(id));
        Self {
            lock_queue: lock_queue.for_resource(Resource::Leadership),
            kind,
            cooldown: options.cooldown,
            shutdown_grace: options.shutdown_grace,
        }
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
                let restart = policy.on_end(WorkEnd::from(&end), now() - started_at, now());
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
            match record_lock_times("leader", lock_queue.acquire(self.kind)).await {
                Ok(held) => return Ok(LeaderGuard(held)),
                Err(error) => backoff.wait_after(error).await?,
            }
        }
    }
}

/// Waits until the handle gets no further session.
async fn wait_for_close(zk: &Handle) -> Error {
    loop {
        match zk.live_session().await {
            Ok(session) => _ = session.ended().await,
            Err(error) => return error.into(),
        }
    }
}

impl HandlerGuard for LeaderGuard {
    fn tracing_span(&self) -> Span {
        info_span!(target: "zk_recipes", "leader", zk.path = self.path(), zk.token = %self.token())
    }

    fn take_nodes(&mut self) -> HeldNodes {
        self.0.take_nodes()
    }
}
