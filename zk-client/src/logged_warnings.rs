//! Keeps a client from logging the same advice at each call.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

/// The texts and paths of the warnings that a client has logged.
#[derive(Debug, Default)]
pub(crate) struct LoggedWarnings(Mutex<BTreeSet<(&'static str, String)>>);

impl LoggedWarnings {
    /// Returns whether the caller should log this warning.
    pub(crate) fn record(&self, text: &'static str, path: &str) -> bool {
        let mut logged = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if logged.len() == WARNINGS_MAX {
            logged.clear();
        }
        logged.insert((text, path.to_owned()))
    }
}

/// At this number, the client forgets its warnings, and so may repeat them.
const WARNINGS_MAX: usize = 1024;
