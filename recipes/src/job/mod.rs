//! Runs the handlers of the application, for the worker of a queue and for scheduled jobs.

mod error;
pub(crate) mod metrics;

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use futures::FutureExt;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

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

/// Calls a handler. Pass the result to [`finish_handler`].
pub(crate) fn start_handler<F>(handler: impl FnOnce() -> F) -> std::thread::Result<F> {
    catch_unwind(AssertUnwindSafe(handler))
}

/// Waits for a handler whose call may have panicked. A panic becomes an error.
pub(crate) async fn finish_handler(
    started: std::thread::Result<impl Future<Output = Result<(), JobError>>>,
) -> Result<(), JobError> {
    let work = started.map_err(|panic| panic_error(&*panic))?;
    let result = AssertUnwindSafe(work).catch_unwind().await;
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
        result = term.run(work) => match result {
            Ok(Ok(())) => AttemptEnd::Done,
            Ok(Err(error)) => AttemptEnd::Failed(error),
            Err(lost) if lost.reason == LossReason::TimeOver => {
                AttemptEnd::Failed("the handler has exceeded work_max".into())
            }
            Err(lost) => AttemptEnd::Lost(lost),
        },
        () = shutdown.wait_for_end_of_grace() => AttemptEnd::Interrupted,
    }
}

fn panic_error(panic: &(dyn Any + Send)) -> JobError {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    format!("the handler has panicked: {}", text.unwrap_or("no message")).into()
}
