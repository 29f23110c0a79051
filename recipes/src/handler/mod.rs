//! Runs the handlers of the application. Each recipe with a method `run` uses this module.

mod error;
mod guarded_handler;
mod handler_result;
mod handler_task;
pub(crate) mod metrics;
mod restart_policy;
mod shutdown;

pub use error::JobError;
pub(crate) use error::RetryAdvice;
pub(crate) use guarded_handler::{GuardedHandler, HandlerGuard, release_after_handler};
pub(crate) use handler_result::HandlerResult;
pub(crate) use handler_task::{
    AttemptEnd, HandlerTask, call_application, run_unguarded_handler, set_error_status,
};
pub(crate) use restart_policy::{
    BACKOFF_MAX, BACKOFF_MIN, FAILURES_BEFORE_HANDOVER, RestartPolicy, WorkEnd, WorkKind,
};
pub(crate) use shutdown::{RECORD_TIMEOUT, SHUTDOWN_GRACE_DEFAULT, Shutdown};
