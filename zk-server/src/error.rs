//! Errors of a server.

use std::io;

use zk_server_core::HaltReason;
use zk_startup::{ConfigError, DataError};

/// The reason why a server did not start or has stopped by itself.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ServerError {
    /// The configuration is not valid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The server cannot read or write its files.
    #[error(transparent)]
    Data(#[from] DataError),
    /// The server must stop, because other servers contradict its history.
    #[error("cannot take part in the ensemble: {0}")]
    Halted(HaltReason),
    /// The quorum port or the election port cannot be opened.
    #[error(
        "cannot listen on {address} for the other servers: {source}{}",
        address_hint(source)
    )]
    QuorumPort {
        /// The address to listen on.
        address: String,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The client port cannot be opened.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The address to listen on.
        address: String,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The port for Prometheus cannot be opened.
    #[error(
        "cannot listen on {address} for Prometheus: {source}; choose another port with \
         metricsProvider.httpPort"
    )]
    MetricsPort {
        /// The address and port of the configuration.
        address: String,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The operating system refused a necessary operation.
    #[error("{what}: {source}")]
    System {
        /// The operation that failed.
        what: &'static str,
        /// The error of the operating system.
        source: io::Error,
    },
    /// A part of the server ended unexpectedly.
    #[error("bug: {0} ended unexpectedly")]
    UnexpectedExit(&'static str),
}

/// Returns advice if this machine does not have the address.
fn address_hint(source: &io::Error) -> &'static str {
    match source.kind() {
        io::ErrorKind::AddrNotAvailable => {
            "; this machine does not have the address: correct myid or this server's server.N \
             line, or set quorumListenOnAllIPs=true"
        }
        _ => "",
    }
}

impl ServerError {
    /// Whether another process has deleted or changed a file of the running server.
    pub(crate) const fn is_file_lost(&self) -> bool {
        matches!(self, Self::Data(DataError::Log(error)) if error.is_file_lost())
    }

    /// The exit code of the process (`ExitCode`, 3.9.5): 2 for the configuration, 3 for the data
    /// directories, 10 for a snapshot, 12 for a commit without a matching proposal, 13 if the
    /// server cannot follow the leader, 14 for the ports between servers, and 1 for all other
    /// errors.
    #[must_use]
    pub const fn exit_code(&self) -> u8 {
        match self {
            Self::Config(_) => 2,
            Self::Data(error) => error.exit_code(),
            Self::Halted(HaltReason::HistoryConflict(_)) => 3,
            Self::Halted(HaltReason::UnmatchedCommit { .. }) => 12,
            Self::Halted(_) => 13,
            Self::QuorumPort { .. } => 14,
            Self::Listen { .. }
            | Self::MetricsPort { .. }
            | Self::System { .. }
            | Self::UnexpectedExit(_) => 1,
        }
    }
}
