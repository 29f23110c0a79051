//! Runs a handler each time that a candidate leads. Both kinds of election use this.
//!
//! ```text
//!  campaign ─► run the handler ─► release ─► pause ─┐
//!      ▲────────────────────────────────────────────┘
//! ```
//!
//! Each term has a new znode, at the end of the line. So it has a higher token, and the other
//! candidates lead first.

use std::time::Duration;

use futures::FutureExt;
use tokio::time::sleep;
use tracing::{Span, info_span};

use super::LeaderGuard;
use crate::error::Result;
use crate::guard::held_nodes::HeldNodes;
use crate::guard::lock_metrics::record_lock_times;
use crate::job::{
    AttemptEnd, GuardedHandler, HandlerGuard, JobError, RestartBackoff, Shutdown,
    release_after_handler,
};
use crate::layout::LockKind;
use crate::lock::lock_queue::LockQueue;
use crate::support::attempts::TaskBackoff;
use crate::support::clock::now;

pub(super) struct Candidate<'a> {
    pub(super) lock_queue: &'a LockQueue,
    pub(super) kind: LockKind,
    /// The least time between two terms.
    pub(super) pause: Duration,
    pub(super) shutdown: Shutdown,
}

impl Candidate<'_> {
    /// Takes part in the election until `signal` completes, or until the client is closed.
    pub(super) async fn run<F>(
        &self,
        signal: impl Future,
        mut handler: impl FnMut(LeaderGuard) -> F,
    ) -> Result<()>
    where
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        let terms = async {
            let mut backoff = RestartBackoff::after_restarts(0);
            let mut pause = Duration::ZERO;
            let token = &self.shutdown.token;
            while let Some(leader) = token
                .run_until_cancelled(self.campaign(pause).boxed())
                .await
            {
                let started_at = now();
                let handler = GuardedHandler::spawn(leader?, &mut handler);
                let (end, held) = handler.wait_for_end(&self.shutdown).await;
                pause = match end {
                    AttemptEnd::Failed(error) => {
                        let delay = error.advice.delay();
                        delay.unwrap_or_else(|| backoff.next_pause(started_at))
                    }
                    _ => Duration::ZERO,
                };
                pause = pause.max(self.pause);
                release_after_handler(held).await;
            }
            Ok(())
        };
        let path = &self.lock_queue.directory;
        self.shutdown.supervise(path, signal, terms).await
    }

    /// Waits for `pause`, and then for the leadership. Fails only if no attempt can succeed.
    async fn campaign(&self, pause: Duration) -> Result<LeaderGuard> {
        sleep(pause).await;
        let lock_queue = self.lock_queue;
        let mut backoff = TaskBackoff::new(&lock_queue.zk, &lock_queue.directory);
        loop {
            match record_lock_times("leader", lock_queue.acquire(self.kind)).await {
                Ok(held) => return Ok(LeaderGuard(held)),
                Err(error) => backoff.pause(error).await?,
            }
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
