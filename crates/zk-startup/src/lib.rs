//! Internal: this crate has no stable API.
//!
//! The part of a server between its files and its core: the configuration, the start, and backups.
//!
//! ```text
//! zoo.cfg ── Config ── LockedDirectories ── LoadedServer ── StartedServer: a core and its storage
//! ```
//!
//! The server, the simulator and `zk` share this crate. It opens no socket, starts no thread and
//! has no `async` function. The start reads no clock and draws no random number, so the simulator
//! can repeat it.

pub mod backup;
pub mod config;
mod disk_budget;
mod error;
mod hidden_arguments;
mod kerberos;
#[cfg(feature = "manuals")]
mod manuals;
mod parallel_loader;
mod snapshot;
mod snapshot_progress;
mod start;
mod storage;
mod tree_recovery;

pub use config::{Config, ConfigError};
pub use disk_budget::DiskBudget;
pub use error::DataError;
pub use hidden_arguments::{hide_arguments, original_arguments, remove_hidden_arguments};
pub use kerberos::restart_with_krb5_conf;
#[cfg(feature = "manuals")]
pub use manuals::write_manuals;
pub use snapshot::{SnapshotViewSource, write_snapshot, write_snapshot_if_room};
pub use start::{
    LoadedMember, LoadedServer, LockedDirectories, StartEntropy, StartedServer, StorageHandles,
    storage_config,
};
pub use storage::{
    FinishedJob, ServerJob, ServerJobOutcome, ServerStorageHost, finish_job, push_storage_job,
};
pub use tree_recovery::{RecoveryObserver, TreeRecovery};
