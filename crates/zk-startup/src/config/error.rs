//! The reasons why the server rejects a configuration.

use std::fmt::Display;
use std::io;
use std::path::PathBuf;
use thiserror::Error;

/// An error in the configuration. The server does not start with it, and the process ends with exit
/// code 2.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The operator must correct the configuration.
    #[error("{location}: {message}")]
    Invalid {
        /// The origin of the setting, such as `zoo.cfg:3` or `--set`, or the path of a file.
        location: String,
        /// The setting and what was expected. It never contains the value of a secret key.
        message: String,
    },
    /// A file cannot be read.
    #[error("{}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// An error that the warnings about other settings may explain.
    #[error("{error}\nwarning: {}", warnings.join("\nwarning: "))]
    WithWarnings {
        /// The error.
        error: Box<Self>,
        /// At least one warning.
        warnings: Vec<String>,
    },
}

impl ConfigError {
    pub(super) fn with_warnings(self, warnings: Vec<String>) -> Self {
        if warnings.is_empty() {
            return self;
        }
        let error = Box::new(self);
        Self::WithWarnings { error, warnings }
    }
}

/// Creates a [`ConfigError::Invalid`].
#[must_use]
pub fn invalid(location: impl Display, message: impl Display) -> ConfigError {
    ConfigError::Invalid {
        location: location.to_string(),
        message: message.to_string(),
    }
}
