//! The origin of a setting.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

/// The location of a value, as messages and the effective configuration show it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SettingOrigin {
    /// The key's default.
    Default,
    /// A line of the configuration file.
    File {
        /// The path with which the server was started.
        path: Arc<PathBuf>,
        /// The line, counted from 1.
        line: u32,
    },
    /// A `-D` setting of this environment variable.
    Environment(&'static str),
    /// A `--set` on the command line.
    CommandLine,
}

/// `default`, `zoo.cfg:3`, `SERVER_JVMFLAGS`, `JVMFLAGS` or `--set`.
impl fmt::Display for SettingOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File { path, line } => write!(f, "{}:{line}", path.display()),
            Self::Environment(variable) => f.write_str(variable),
            Self::CommandLine => f.write_str("--set"),
        }
    }
}
