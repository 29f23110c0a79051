//! The state of client connections that their tasks, the loop and the reports share.

pub(crate) mod blocking_worker;
pub(crate) mod eviction;
pub(crate) mod handle;
pub(crate) mod registry;
mod shedding;

pub(crate) use blocking_worker::BlockingWorker;
pub(crate) use handle::{ConnectionHandle, ToClient};
pub(crate) use registry::ConnectionRegistry;
pub(crate) use shedding::shed_connections;
