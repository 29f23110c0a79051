//! The start, the restart after a restore, and the stop of a server.

pub(crate) mod dry_run;
pub(crate) mod instance;
pub(crate) mod liveness;
pub(crate) mod local_ensemble;
pub(crate) mod recovery;
pub(crate) mod restore;
pub(crate) mod server;
pub(crate) mod start_delay;
pub(crate) mod status;
pub(crate) mod supervisor;

/// The log has this text each time that the server begins to serve clients, and in no other line.
/// The guide promises it to test suites.
pub(crate) const READY_TEXT: &str = "ready to accept connections";
