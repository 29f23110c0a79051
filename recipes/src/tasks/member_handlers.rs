//! Runs a handler for each partition or task of a member.
//!
//! This reads the same stream of guards as an application that calls `join`. The member restarts
//! and declines the work, so a handler's result decides only how its guard is released.

use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::time::timeout;
use zk_client::Handle;

use super::guard_stream::{Member, spawn_member};
use crate::error::Result;
use crate::guard::term::Recall;
use crate::job::{
    AttemptEnd, GuardedHandler, HandlerGuard, JobError, Shutdown, release_after_handler,
};

/// Runs the handlers of a member until the shutdown, or until the membership fails for good. Then
/// stops the handlers.
pub(super) async fn run_handlers<M: Member<Guard: HandlerGuard>, F>(
    zk: &Handle,
    path: &str,
    member: Result<M>,
    shutdown_grace: Duration,
    signal: impl Future,
    mut handler: impl FnMut(M::Guard) -> F,
) -> Result<()>
where
    F: Future<Output = Result<(), JobError>> + Send + 'static,
{
    let shutdown = Shutdown::new(shutdown_grace);
    let mut membership = Ok(());
    let work = async {
        let mut guards = spawn_member(zk, member, Recall::PlanEnd).0.boxed();
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                () = shutdown.token.cancelled() => break,
                Some(()) = running.next() => {}
                Some(guard) = guards.next() => match guard {
                    Ok(guard) => {
                        let handler = GuardedHandler::spawn(guard, &mut handler);
                        running.push(release_after_end(handler, &shutdown).boxed());
                    }
                    // Stop the handlers as for a shutdown. Even if another client has taken the id,
                    // this member still holds their locks.
                    Err(error) => {
                        membership = Err(error);
                        shutdown.token.cancel();
                    }
                },
            }
        }
        // The member leaves first, so that the others already wait when a handler ends.
        drop(guards);
        running.collect::<()>().await;
        Ok(())
    };
    let stopped = shutdown.supervise(path, signal, work).await;
    membership.and(stopped)
}

/// Waits for the end of a handler, and releases its guard. The member counts each release as a
/// failure unless `plan_end` was called, so this calls it after a success or a snooze.
async fn release_after_end(handler: GuardedHandler, shutdown: &Shutdown) {
    let (end, held) = handler.wait_for_end(shutdown).await;
    let term = held.term();
    match end {
        AttemptEnd::Done => term.plan_end(),
        AttemptEnd::Failed(error) => {
            // The guard is kept for the delay, because the division may move work without a holder.
            if let Some(delay) = error.advice.delay() {
                let _stopping = timeout(delay, term.stopping()).await;
            }
            if error.is_snooze() {
                term.plan_end();
            }
        }
        AttemptEnd::Lost(_) | AttemptEnd::Interrupted => {}
    }
    release_after_handler(held).await;
}
