//! The state of client connections that their tasks, the loop and the reports share.

pub(crate) mod blocking_worker;
pub(crate) mod eviction;
pub(crate) mod link;
pub(crate) mod registry;

pub(crate) use blocking_worker::BlockingWorker;
pub(crate) use link::{ClientLink, ToClient};
pub(crate) use registry::ConnectionRegistry;
