//! The end of a task that a recipe has spawned.

use tokio::task::JoinError;

use crate::error::Error;

/// Continues the panic of a task, or returns the error for a task that its runtime has dropped.
pub(crate) fn on_task_failure(error: JoinError) -> Error {
    match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(_) => Error::Stopped,
    }
}
