//! A handler that runs for as long as a client holds a leadership, a partition or a task.
//!
//! The guard that the handler gets does not own its znodes. [`GuardedHandler`] owns them. So the
//! handler may drop the guard at any time, and the next holder still begins only after the
//! handler's task has ended.

use std::ops::Deref;
use std::sync::Arc;

use tracing::{Instrument, Span, warn};

use super::{AttemptEnd, HandlerTask, JobError, Shutdown};
use crate::guard::held_nodes::HeldNodes;
use crate::guard::term::Term;

/// A guard that a recipe's `run` passes to its handler.
pub(crate) trait HandlerGuard: Deref<Target = Term> + Send + 'static {
    /// The span in which the handler runs.
    fn tracing_span(&self) -> Span;

    /// See [`HeldNodes::take_nodes`].
    fn take_nodes(&mut self) -> HeldNodes;
}

/// A running handler, and the znodes of its guard. Dropping this value drops the handler first.
#[derive(Debug)]
pub(crate) struct GuardedHandler {
    task: HandlerTask,
    held: Arc<HeldNodes>,
    span: Span,
}

impl GuardedHandler {
    pub(crate) fn spawn<G: HandlerGuard, F>(mut guard: G, handler: impl FnOnce(G) -> F) -> Self
    where
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        let span = guard.tracing_span();
        let held = Arc::new(guard.take_nodes());
        let call = || handler(guard);
        let task = span.in_scope(|| HandlerTask::spawn(held.term(), held.clone(), call));
        Self { task, held, span }
    }

    /// Waits until the handler's task has ended, and logs its error. Returns how the handler has
    /// ended, and the znodes, which the caller releases.
    pub(crate) async fn wait_for_end(self, shutdown: &Shutdown) -> (AttemptEnd, HeldNodes) {
        let Self { task, held, span } = self;
        let end = task.wait_for_end(shutdown).instrument(span.clone()).await;
        if let AttemptEnd::Failed(error) = &end
            && !error.is_snooze()
        {
            let path = held.term().path();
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
