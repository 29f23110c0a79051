//! Runs the handlers of the application, for the worker of a job queue and for scheduled jobs.

mod error;
pub(crate) mod metrics;

use std::any::Any;
use std::future::pending;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use futures::FutureExt;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

pub use error::JobError;
pub(crate) use error::RetryAdvice;

use crate::error::{LossReason, Lost};
use crate::guard::term::Term;

/// The default time for which running jobs may continue after a shutdown has begun.
pub(crate) const SHUTDOWN_GRACE_DEFAULT: Duration = Duration::from_secs(10);

/// How long a shutdown waits, after its grace period, for the servers to record the results.
const RECORD_TIMEOUT: Duration = Duration::from_secs(3);

/// How one attempt of a job has ended.
#[derive(Debug)]
pub(crate) enum AttemptEnd {
    Done,
    /// The handler has returned an error, has panicked, or has exceeded its time.
    Failed(JobError),
    /// Another instance may have the job.
    Lost(Lost),
    /// The grace period of a shutdown is over.
    Interrupted,
}

/// The signal to stop, and the time that running jobs get after it.
#[derive(Debug, Clone)]
pub(crate) struct Shutdown {
    pub(crate) token: CancellationToken,
    pub(crate) grace: Duration,
}

impl Shutdown {
    async fn wait_for_end_of_grace(&self) {
        self.token.cancelled().await;
        sleep(self.grace).await;
    }

    /// Waits until a call that was cancelled must return, even without a connection.
    pub(crate) async fn wait_for_deadline(&self) {
        self.wait_for_end_of_grace().await;
        sleep(RECORD_TIMEOUT).await;
    }
}

/// A handler that runs as a task of its own, while its term lasts. Dropping this value drops it.
#[derive(Debug)]
pub(crate) struct HandlerTask(AbortOnDropHandle<AttemptEnd>);

impl HandlerTask {
    /// Calls `handler`, and spawns its future on the current runtime and in the current span.
    pub(crate) fn spawn<F>(term: &Term, handler: impl FnOnce() -> F) -> Self
    where
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        let term = term.observe();
        let work = finish_handler(call_application(handler));
        let task = async move { AttemptEnd::from(term.run(work).await) };
        Self(AbortOnDropHandle::new(tokio::spawn(task.in_current_span())))
    }

    /// Waits until the task has ended, and ends it when the grace of a shutdown is over. Only the
    /// time limit of the term lets this return while the handler still blocks its thread.
    pub(crate) async fn wait_for_end(mut self, term: &Term, shutdown: &Shutdown) -> AttemptEnd {
        let abort = self.0.abort_handle();
        let interrupt = async {
            shutdown.wait_for_end_of_grace().await;
            abort.abort();
            pending().await
        };
        tokio::select! {
            biased;
            ended = &mut self.0 => ended.unwrap_or_else(|error| match error.try_into_panic() {
                Ok(panic) => AttemptEnd::Failed(panic_error(&*panic)),
                Err(_) => AttemptEnd::Interrupted,
            }),
            () = term.wait_for_time_limit() => AttemptEnd::from(Err(term.ended().await)),
            end = interrupt => end,
        }
    }
}

/// Calls a function of the application. A panic becomes an error.
pub(crate) fn call_application<R>(function: impl FnOnce() -> R) -> Result<R, JobError> {
    catch_unwind(AssertUnwindSafe(function)).map_err(|panic| panic_error(&*panic))
}

/// Waits for a handler whose call may have panicked. A panic becomes an error.
pub(crate) async fn finish_handler(
    started: Result<impl Future<Output = Result<(), JobError>>, JobError>,
) -> Result<(), JobError> {
    let result = AssertUnwindSafe(started?).catch_unwind().await;
    result.map_err(|panic| panic_error(&*panic))?
}

/// Runs the work of a handler until it ends, its term ends, or a shutdown interrupts it.
pub(crate) async fn run_attempt(
    term: &Term,
    shutdown: &Shutdown,
    work: impl Future<Output = Result<(), JobError>>,
) -> AttemptEnd {
    tokio::select! {
        biased;
        result = term.run(work) => result.into(),
        () = shutdown.wait_for_end_of_grace() => AttemptEnd::Interrupted,
    }
}

impl From<Result<Result<(), JobError>, Lost>> for AttemptEnd {
    fn from(result: Result<Result<(), JobError>, Lost>) -> Self {
        match result {
            Ok(Ok(())) => Self::Done,
            Ok(Err(error)) => Self::Failed(error),
            Err(lost) if lost.reason == LossReason::TimeOver => {
                Self::Failed("the handler has exceeded its timeout".into())
            }
            Err(lost) => Self::Lost(lost),
        }
    }
}

fn panic_error(panic: &(dyn Any + Send)) -> JobError {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    format!("the handler has panicked: {}", text.unwrap_or("no message")).into()
}
