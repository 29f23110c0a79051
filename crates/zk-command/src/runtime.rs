//! Runs the asynchronous part of a command.

use std::convert::Infallible;

use crate::error::{CliError, Result};
use crate::signals::wait_for_ctrl_c;

/// Runs on a runtime of one thread, which printing can block. Sessions do not depend on it.
pub(crate) fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(work)
}

/// Runs `work` until ^C is pressed, and reports lost connections meanwhile.
pub(crate) async fn run_reporting_outages<T>(
    outages: impl Future<Output = Infallible>,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    tokio::select! {
        result = run_until_ctrl_c(work) => result,
        never = outages => match never {},
    }
}

/// Runs `work` until ^C is pressed.
pub(crate) async fn run_until_ctrl_c<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::select! {
        result = work => result,
        interrupted = wait_for_ctrl_c() => {
            interrupted?;
            Err(CliError::Interrupted)
        }
    }
}
