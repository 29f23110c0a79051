//! The files and operations that only a member of an ensemble needs.

pub(crate) mod epochs;
pub(crate) mod history;
pub(crate) mod history_files;
pub(crate) mod truncate;
