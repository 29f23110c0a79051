//! The tasks that a recipe spawns, and their ends.

use tokio::task::JoinError;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;
use zk_client::Handle;

use crate::error::{Error, Result};

/// Runs `work` beside the session, so that it continues while the application's threads are
/// blocked. Dropping the future aborts the work.
pub(crate) async fn run_beside_session<T: Send + 'static>(
    zk: &Handle,
    work: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<T> {
    let task = zk.session_runtime().spawn(work.in_current_span());
    AbortOnDropHandle::new(task)
        .await
        .map_err(on_task_failure)?
}

/// Continues the panic of a task, or returns the error for a task that its runtime has dropped.
pub(crate) fn on_task_failure(error: JoinError) -> Error {
    match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(_) => Error::Stopped,
    }
}
