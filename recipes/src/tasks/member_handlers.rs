//! Runs a handler for each partition or task of a member.
//!
//! This reads the same stream of guards as an application that calls `join`. The member restarts
//! and declines the work, so this only reports each handler's result, and releases its guard.

use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::sync::oneshot;
use tokio::time::timeout;
use zk_client::Handle;

use super::guard_stream::{GuardOffer, Member, WorkReport, spawn_member};
use crate::error::Result;
use crate::guard::held_nodes::HeldNodes;
use crate::guard::term::Recall;
use crate::handler::{
    GuardedHandler, HandlerGuard, JobError, Shutdown, WorkEnd, release_after_handler,
};
use crate::support::clock::now;

/// Runs the handlers of a member until the shutdown, or until the membership fails for good. Then
/// stops the handlers.
pub(super) async fn run_handlers<M: Member<Guard: HandlerGuard<Held = HeldNodes>>, F>(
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
    GuardedHandler::register_metrics(path);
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
                Some(offer) = guards.next() => match offer {
                    Ok(GuardOffer { guard, report }) => {
                        let handler = GuardedHandler::spawn(path, guard, &mut handler);
                        running.push(release_after_end(handler, report, &shutdown).boxed());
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

/// Waits for the end of a handler, reports it to the member, and releases the guard.
async fn release_after_end(
    handler: GuardedHandler,
    report: oneshot::Sender<WorkReport>,
    shutdown: &Shutdown,
) {
    let started_at = now();
    let (attempt_end, held) = handler.wait_for_end(shutdown).await;
    let run_time = now() - started_at;
    let end = WorkEnd::from(&attempt_end);
    // After a recall, the member no longer waits for the report.
    let _is_awaited = report.send(WorkReport { end, run_time });
    // `WorkKind::Assigned` says why the guard is kept for this delay.
    if let WorkEnd::Failed(advice) = end
        && let Some(delay) = advice.delay()
    {
        let _stopping = timeout(delay, held.term().stopping()).await;
    }
    release_after_handler(held).await;
}
