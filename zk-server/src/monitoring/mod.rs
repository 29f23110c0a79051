//! The logs of a server, and the probe with which a program reads a server's role.

pub(crate) mod audit;
#[cfg(feature = "program")]
pub mod logging;
pub(crate) mod probe;
pub(crate) mod quota_log;
