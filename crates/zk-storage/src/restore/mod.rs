//! Reads an earlier state from data directories, and begins another history from it.

pub(crate) mod start_delay;
pub(crate) mod stored_history;
pub(crate) mod target;
