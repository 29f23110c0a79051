//! Limits on the memory, the connections, the threads and the log lines that clients can cause.

pub(crate) mod available_memory;
pub(crate) mod fair_mutex;
pub(crate) mod log_limit;
pub(crate) mod memory;
pub(crate) mod open_files;
pub(crate) mod process_limit;
pub(crate) mod slots;
