//! The configuration of the service.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The maximum number of workers of the service.
const WORKERS_MAX: u32 = 64;

/// The settings. In JSON: `{"workers": 4, "timeout": "2s"}`. Unknown fields are allowed, because a
/// later version of the service can run beside this one.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Settings {
    /// The number of requests that the service handles at the same time.
    workers: u32,
    /// The time limit for a request.
    #[serde(with = "humantime_serde")]
    timeout: Duration,
}

impl Settings {
    /// Returns an error if the service cannot work with the settings.
    pub(crate) fn validate(&self) -> Result<(), String> {
        match self.workers {
            1..=WORKERS_MAX => Ok(()),
            other => Err(format!("workers is {other}, not 1 to {WORKERS_MAX}")),
        }
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} workers, timeout {:?}", self.workers, self.timeout)
    }
}
