//! This library has no stable API. The command line and `zoo.cfg` of its binary are stable.
//!
//! A ZooKeeper server: sockets, timers and storage threads around zk-server-core.
//!
//! [`Server`] runs a server within a process. The binary `zk-server` adds a command line. To
//! embed a server, disable the default feature `binary`. The feature `console` adds the web
//! console to the admin port, and the feature `kerberos` adds that SASL mechanism. The feature
//! `tls` adds TLS, with the crypto provider of rustls that the application has installed.
//!
//! This crate contains everything that waits for sockets, disks or clocks. zk-server-core decides
//! what a request does, zk-storage decides what survives a crash, and zk-startup reads the
//! configuration and decides how a server starts.

mod access;
mod admin;
mod clients;
mod clock;
mod context;
mod driver;
mod error;
mod four_letter;
mod http;
mod lifecycle;
mod limits;
mod messages;
mod metrics;
mod monitoring;
mod mutex;
mod net;
mod peers;
mod security;
mod stats;
mod storage;
mod version;

pub use access::describe_access;
pub use error::ServerError;
pub use lifecycle::dry_run::check_start;
pub use lifecycle::liveness::LivenessCheck;
pub use lifecycle::local_ensemble::{LocalMember, local_ensemble};
pub use lifecycle::server::{RunningServer, Server, ServerBuilder};
pub use lifecycle::status::ServerStatus;
pub use limits::open_files::raise_file_limit;
#[cfg(feature = "binary")]
#[doc(hidden)]
pub use monitoring::logging;
pub use monitoring::probe::query_role;
pub use peers::PeerListeners;
pub use security::describe_security;
pub use version::{APACHE_VERSION, FULL_VERSION};
pub use zk_startup::{Config, ConfigError, DataError, backup, config};
