//! A handler that runs for as long as a client holds a leadership, a partition or a task.
//!
//! The guard that the handler gets does not own its znodes. [`GuardedHandler`] owns them. So the
//! handler may drop the guard at any time, and the next holder still begins only after the
//! handler's task has ended.

use std::ops::Deref;
use std::sync::Arc;

use tracing::{Instrument, Span, warn};

use super::metrics::{add_handler_ends, add_running_handlers};
use super::{AttemptEnd, HandlerResult, HandlerTask, JobError, Shutdown};
use crate::error::LossReason;
use crate::guard::held_nodes::HeldNodes;
use crate::guard::term::Term;

/// A guard that a recipe's `run` passes to its handler.
pub(crate) trait HandlerGuard: Deref<Target = Term> + Send + 'static {
    /// The part of the guard that keeps its term held.
    type Held: AsRef<Term> + Send + Sync + 'static;

    /// The span in which the handler runs.
    fn tracing_span(&self) -> Span;

    /// See [`HeldNodes::take_nodes`].
    fn take_held(&mut self) -> Self::Held;
}

/// A running handler, and the znodes of its guard. Dropping this value drops the handler first.
#[derive(Debug)]
pub(crate) struct GuardedHandler<H = HeldNodes> {
    task: HandlerTask,
    held: Arc<H>,
    span: Span,
    gauge_entry: RunningGaugeEntry,
}

impl GuardedHandler {
    /// Exports the metrics of the recipe at `recipe_path` before it has run a handler. Prometheus
    /// does not see the first increase of a counter that appears with the value 1.
    pub(crate) fn register_metrics(recipe_path: &str) {
        use HandlerResult::{Done, Failed, Interrupted, Lost, Snoozed};
        add_running_handlers(recipe_path, 0.0);
        for result in [Done, Failed, Snoozed, Interrupted, Lost] {
            add_handler_ends(recipe_path, result, 0);
        }
    }
}

impl<H: AsRef<Term> + Send + Sync + 'static> GuardedHandler<H> {
    /// `recipe_path` labels the metrics. The guard's path would add series for each item.
    pub(crate) fn spawn<G: HandlerGuard<Held = H>, F>(
        recipe_path: &str,
        mut guard: G,
        handler: impl FnOnce(G) -> F,
    ) -> Self
    where
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        let span = guard.tracing_span();
        let held = Arc::new(guard.take_held());
        let term = H::as_ref(&held);
        let gauge_entry = RunningGaugeEntry::new(recipe_path);
        let call = || handler(guard);
        let task = HandlerTask::spawn(&span, term, held.clone(), call);
        Self {
            task,
            held,
            span,
            gauge_entry,
        }
    }

    /// Waits until the handler's task has ended, and logs its error. Returns how the handler has
    /// ended, and the znodes, which the caller releases.
    pub(crate) async fn wait_for_end(self, shutdown: &Shutdown) -> (AttemptEnd, H) {
        let Self {
            task,
            held,
            span,
            gauge_entry,
        } = self;
        let end = task.wait_for_end(shutdown).instrument(span.clone()).await;
        let term = H::as_ref(&held);
        let result = to_handler_result(&end, term);
        add_handler_ends(&gauge_entry.recipe_path, result, 1);
        if let AttemptEnd::Failed(error) = &end
            && !error.is_snooze()
        {
            let path = term.path();
            warn!(parent: &span, path, %error, "the handler has failed; retrying after a backoff");
        }
        let held = Arc::into_inner(held).expect("without a time limit, the task has ended");
        (end, held)
    }
}

/// Releases the znodes of a handler that has ended. The recipe continues after an error.
pub(crate) async fn release_after_handler(held: HeldNodes) {
    let term = held.term().observe();
    if let Err(error) = held.release().await {
        warn!(path = term.path(), %error, "cannot release the guard of a handler");
    }
}

/// Counts a handler as running until this value is dropped, which includes a dropped `run`.
#[derive(Debug)]
struct RunningGaugeEntry {
    recipe_path: String,
}

impl RunningGaugeEntry {
    fn new(recipe_path: &str) -> Self {
        add_running_handlers(recipe_path, 1.0);
        let recipe_path = recipe_path.to_owned();
        Self { recipe_path }
    }
}

impl Drop for RunningGaugeEntry {
    fn drop(&mut self) {
        add_running_handlers(&self.recipe_path, -1.0);
    }
}

/// A handler that was asked to stop counts as interrupted, whatever it returns. So `done` and
/// `snoozed` always mean that the handler itself has chosen to end, and alerts can ignore them.
fn to_handler_result(end: &AttemptEnd, term: &Term) -> HandlerResult {
    match end {
        AttemptEnd::Lost(lost) if lost.reason != LossReason::Released => HandlerResult::Lost,
        _ if term.is_end_planned() => HandlerResult::Interrupted,
        AttemptEnd::Interrupted => HandlerResult::Interrupted,
        AttemptEnd::Failed(error) if error.is_snooze() => HandlerResult::Snoozed,
        AttemptEnd::Failed(_) => HandlerResult::Failed,
        // A handler that releases its own guard is dropped before it can return.
        AttemptEnd::Done | AttemptEnd::Lost(_) => HandlerResult::Done,
    }
}
