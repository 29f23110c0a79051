//! A ZooKeeper server: sockets, timers and storage threads around zk-server-core.
//!
//! [`Server`] runs a server within a process. The program `zk-server` adds a command line. To
//! embed a server, disable the default feature `program`. The feature `console` adds the web
//! console to the admin port, and the feature `kerberos` adds that SASL mechanism.
//!
//! This crate contains everything that waits for sockets, disks or clocks. zk-server-core decides
//! what a request does, zk-storage decides what survives a crash, and zk-startup reads the
//! configuration and decides how a server starts.

mod admin;
mod audit;
mod clients;
mod clock;
mod context;
mod driver;
mod error;
mod fair_mutex;
mod four_letter;
mod http;
mod instance;
mod local_ensemble;
mod log_limit;
#[cfg(feature = "program")]
#[doc(hidden)]
pub mod logging;
mod memory;
mod messages;
mod metrics;
mod mutex;
mod net;
mod peers;
mod places;
mod probe;
mod quota_log;
mod recovery;
mod restore;
mod security;
mod server;
mod stats;
mod status;
mod storage;
mod supervisor;
mod version;

pub use error::ServerError;
pub use local_ensemble::{LocalMember, local_ensemble};
pub use peers::PeerListeners;
pub use probe::query_role;
pub use security::describe_security;
pub use server::{RunningServer, Server, ServerBuilder};
pub use status::ServerStatus;
pub use version::{APACHE_VERSION, FULL_VERSION};
pub use zk_startup::{Config, ConfigError, DataError, backup, config};
