//! One call of a handler, as a task of its own.

use std::any::Any;
use std::future::pending;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use futures::FutureExt;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;
use tracing::{Instrument, Span, warn};

use super::{JobError, Shutdown};
use crate::error::{LossReason, Lost};
use crate::guard::term::Term;
use crate::resource::Resource;

/// How one call of a handler has ended.
#[derive(Debug)]
pub(crate) enum AttemptEnd {
    Done,
    /// The handler has returned an error, has panicked, or has exceeded its timeout.
    Failed(JobError),
    /// The guard was lost, so another instance may have the work.
    Lost(Lost),
    /// A shutdown or a rebalance has stopped the handler before it finished.
    Interrupted,
}

/// A handler that runs as a task of its own, while its term lasts. Dropping this value drops it.
#[derive(Debug)]
pub(crate) struct HandlerTask {
    term: Term,
    span: Span,
    task: AbortOnDropHandle<AttemptEnd>,
}

impl HandlerTask {
    /// Calls `handler`, and spawns its future on the current runtime. Both run in `span`.
    ///
    /// `guard` keeps `term` held, and the task owns a reference to it. Aborting a task on another
    /// thread takes a moment, and the guard must not be released before the handler has stopped.
    pub(crate) fn spawn<F>(
        span: &Span,
        term: &Term,
        guard: Arc<dyn Send + Sync>,
        handler: impl FnOnce() -> F,
    ) -> Self
    where
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        let _entered = span.enter();
        // The box hides the type, whose depth counts against the application's `recursion_limit`.
        let work = finish_handler(call_application(|| handler().boxed()));
        let task_term = term.observe();
        let task = async move {
            let _guard = guard;
            AttemptEnd::from(task_term.run(work).await)
        };
        Self {
            term: term.observe(),
            span: span.clone(),
            task: AbortOnDropHandle::new(tokio::spawn(task.in_current_span())),
        }
    }

    /// Waits until the task has ended. In a shutdown or a rebalance, the task is aborted after the
    /// grace of `shutdown`. If the handler blocks its thread, this keeps waiting, unless the term
    /// has a timeout.
    pub(crate) async fn wait_for_end(self, shutdown: &Shutdown) -> AttemptEnd {
        let Self { term, span, task } = self;
        let _running = shutdown.track_handler();
        let abort = task.abort_handle();
        let interrupt = async {
            let planned = term.wait_for_planned_end();
            shutdown.token.run_until_cancelled(planned).await;
            term.plan_end();
            sleep(shutdown.grace).await;
            abort.abort();
            pending().await
        };
        let end = tokio::select! {
            biased;
            ended = task => ended.unwrap_or_else(|error| match error.try_into_panic() {
                Ok(panic) => AttemptEnd::Failed(panic_error(&*panic)),
                Err(_) => AttemptEnd::Interrupted,
            }),
            () = term.wait_for_time_limit() => AttemptEnd::from(Err(term.ended().await)),
            end = interrupt => end,
        };
        let end = match end {
            AttemptEnd::Failed(error) if term.is_end_planned() => excuse_failure(&error),
            end => end,
        };
        match &end {
            AttemptEnd::Done | AttemptEnd::Interrupted => {}
            AttemptEnd::Failed(error) if error.is_snooze() => {}
            AttemptEnd::Failed(_) | AttemptEnd::Lost(_) => set_error_status(&span),
        }
        end
    }
}

/// Gives the span of a handler the status Error in OpenTelemetry. The span declares this field.
pub(crate) fn set_error_status(span: &Span) {
    span.record("otel.status_code", "error");
}

/// Handles an error that the handler has returned while it was stopping. The request to stop may
/// have caused it, so it does not count as a failed attempt. A delay that the handler has asked for
/// still applies.
fn excuse_failure(error: &JobError) -> AttemptEnd {
    if !error.is_snooze() {
        warn!(%error, "the handler has failed while it was stopping");
    }
    match error.advice.delay() {
        Some(delay) => AttemptEnd::Failed(JobError::snooze(delay)),
        None => AttemptEnd::Interrupted,
    }
}

/// Calls a function of the application. A panic becomes an error.
pub(crate) fn call_application<R>(function: impl FnOnce() -> R) -> Result<R, JobError> {
    catch_unwind(AssertUnwindSafe(function)).map_err(|panic| panic_error(&*panic))
}

/// Runs a handler that holds no guard, as a task of its own. In a shutdown, the task is aborted
/// after the grace. Returns `None` then.
pub(crate) async fn run_unguarded_handler<F>(
    shutdown: &Shutdown,
    handler: impl FnOnce() -> F,
) -> Option<Result<(), JobError>>
where
    F: Future<Output = Result<(), JobError>> + Send + 'static,
{
    let _running = shutdown.track_handler();
    let work = finish_handler(call_application(|| handler().boxed()));
    let mut task = AbortOnDropHandle::new(tokio::spawn(work.in_current_span()));
    let grace_end = async {
        shutdown.token.cancelled().await;
        sleep(shutdown.grace).await;
    };
    tokio::select! {
        biased;
        ended = &mut task => return ended.ok(),
        () = grace_end => task.abort(),
    }
    task.await.ok()
}

/// Waits for a handler whose call may have panicked. A panic becomes an error.
async fn finish_handler(
    started: Result<impl Future<Output = Result<(), JobError>>, JobError>,
) -> Result<(), JobError> {
    let result = AssertUnwindSafe(started?).catch_unwind().await;
    result.map_err(|panic| panic_error(&*panic))?
}

impl From<Result<Result<(), JobError>, Lost>> for AttemptEnd {
    fn from(result: Result<Result<(), JobError>, Lost>) -> Self {
        match result {
            Ok(Ok(())) => Self::Done,
            Ok(Err(error)) => Self::Failed(error),
            Err(lost) => match (&lost.reason, lost.resource) {
                (LossReason::TimedOut, resource) if resource != Resource::Lease => {
                    Self::Failed("the handler has exceeded its timeout".into())
                }
                // The instance still leads, so it records the attempt.
                (LossReason::Stalled, Resource::Run) => Self::Failed(lost.into()),
                _ => Self::Lost(lost),
            },
        }
    }
}

fn panic_error(panic: &(dyn Any + Send)) -> JobError {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    format!("the handler has panicked: {}", text.unwrap_or("no message")).into()
}
