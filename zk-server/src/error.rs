//! Errors of a server.

use std::io;
use std::path::PathBuf;

use zk_server_core::HaltReason;
use zk_storage::{
    EpochError, InstallError, IoError, JobError, LogError, OpenError, RecoverError, SnapshotError,
    TruncateError,
};

use zk_proto::Zxid;

use crate::config::{ConfigError, MembershipFileError};

/// The reason why a server did not start or has stopped by itself.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ServerError {
    /// The configuration is not valid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The data directories cannot be used.
    #[error(transparent)]
    DataDir(#[from] OpenError),
    /// Acknowledged writes cannot be read back completely.
    #[error("cannot recover: {}{}", .0, recovery_hint(.0))]
    Recover(#[from] RecoverError),
    /// There is no data, but the configuration expects some.
    #[error(
        "the data directories are empty, and db.autocreate is false: create the file {} to start \
         with an empty database",
        path.display()
    )]
    UnexpectedlyEmpty {
        /// The file that allows an empty database.
        path: PathBuf,
    },
    /// A standalone server found the data of a member of an ensemble.
    #[error(
        "this server would run alone, and {} holds the data of a member of an ensemble: alone it \
         would accept writes that the other members do not have; correct the server.N lines, or \
         remove acceptedEpoch and currentEpoch there if it is to leave the ensemble for good",
        dir.display()
    )]
    DataOfMember {
        /// The directory with the data.
        dir: PathBuf,
    },
    /// With this configuration, the server would delete znodes.
    #[error(
        "the data contains znodes with a TTL, such as {path:?}: set extendedTypesEnabled=true, or \
         the server would delete them"
    )]
    TtlWithoutExtendedTypes {
        /// One of these znodes.
        path: String,
    },
    /// The epoch files do not allow this server to vote.
    #[error("cannot take part in the ensemble: {0}")]
    Epochs(#[from] EpochError),
    /// An epoch file could not be written. The server has not acknowledged the epoch.
    #[error("cannot write an epoch file: {0}")]
    EpochWrite(#[source] IoError),
    /// Reconfiguration is enabled, but there is no file in which to save the membership.
    #[error(
        "reconfigEnabled=true needs a configuration file, in which the server saves changed \
         members"
    )]
    NoConfigFile,
    /// The membership could not be saved. The server did not acknowledge it.
    #[error("cannot save the members of the ensemble: {0}")]
    Membership(#[source] MembershipFileError),
    /// The leader requested to remove transactions, but they cannot be removed.
    #[error("cannot remove the transactions after {target} to match the leader: {source}")]
    Truncate {
        /// The last transaction to keep.
        target: Zxid,
        /// The reason.
        source: TruncateError,
    },
    /// The leader's snapshot could not be stored.
    #[error("cannot store the leader's snapshot: {0}; if space is short, see `zk set-aside list`")]
    Install(#[source] InstallError),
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
    /// The transaction log could not be written. The server has acknowledged nothing since then.
    #[error("cannot write the transaction log: {0}")]
    Log(#[from] LogError),
    /// A snapshot could not be written.
    #[error("cannot write a snapshot: {0}")]
    Snapshot(#[from] SnapshotError),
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

/// Returns advice for damage that no other voter can repair.
const fn recovery_hint(error: &RecoverError) -> &'static str {
    match error {
        RecoverError::NoValidSnapshot { .. }
        | RecoverError::Damaged { .. }
        | RecoverError::Gap { .. }
        | RecoverError::ConflictingTxns { .. } => {
            "; the files are unchanged: use `zk restore` with a backup, or with the readable part \
             of this directory"
        }
        _ => "",
    }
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

impl From<JobError> for ServerError {
    fn from(error: JobError) -> Self {
        match error {
            JobError::Log(error) => Self::Log(error),
            JobError::Epoch(error) => Self::EpochWrite(error),
            JobError::Truncate { target, source } => Self::Truncate { target, source },
            JobError::Recover(error) => Self::Recover(error),
            JobError::Install(error) => Self::Install(error),
            _ => Self::UnexpectedExit("the storage worker"),
        }
    }
}

impl ServerError {
    /// Whether another program has deleted or changed a file of the running server.
    pub(crate) const fn is_file_lost(&self) -> bool {
        matches!(self, Self::Log(error) if error.is_file_lost())
    }

    /// The exit code of the process (`ExitCode`, 3.9.5): 2 for the configuration, 3 for the data
    /// directories, 10 for a snapshot, 12 for a commit without a matching proposal, 13 if the
    /// server cannot follow the leader, 14 for the ports between servers, and 1 for all other
    /// errors.
    #[must_use]
    pub const fn exit_code(&self) -> u8 {
        match self {
            Self::Config(_) | Self::NoConfigFile | Self::TtlWithoutExtendedTypes { .. } => 2,
            Self::DataDir(_)
            | Self::UnexpectedlyEmpty { .. }
            | Self::DataOfMember { .. }
            | Self::Halted(HaltReason::HistoryConflict(_)) => 3,
            Self::Snapshot(_) => 10,
            Self::Halted(HaltReason::UnmatchedCommit { .. }) => 12,
            Self::Halted(_) | Self::Truncate { .. } => 13,
            Self::QuorumPort { .. } => 14,
            Self::Recover(_)
            | Self::Epochs(_)
            | Self::EpochWrite(_)
            | Self::Membership(_)
            | Self::Install(_)
            | Self::Listen { .. }
            | Self::MetricsPort { .. }
            | Self::Log(_)
            | Self::System { .. }
            | Self::UnexpectedExit(_) => 1,
        }
    }
}
