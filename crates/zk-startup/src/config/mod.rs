//! The configuration: `zoo.cfg` as Apache ZooKeeper reads it, the [`JVM_VARIABLES`], and
//! `--set` on the command line.
//!
//! ```text
//! zoo.cfg ──────────────────── properties ─┐
//! JVMFLAGS and the like ────── jvm_flags ──┼── settings ── resolve ── Config, warnings, effective
//! --set key=value ─────────────────────────┘
//! ```
//!
//! `settings` knows the precedence. `table` has the format and the status of each key.
//!
//! The server applies a key, rejects it with its location, or warns about it by name. It never
//! ignores a key silently. Every loaded [`Config`] is valid: its values have the right formats and
//! agree with each other. Only [`load`](Config::load) reads files. All other functions are pure.
//!
//! # Precedence
//!
//! `--set` has the highest precedence. Below it, this server uses the value that Apache ZooKeeper
//! would use:
//!
//! - Apache ZooKeeper reads the keys of `QuorumPeerConfig` from the file alone.
//! - It turns every other line of the file into a system property `zookeeper.<key>`. The line
//!   replaces a `-D` of that name.
//! - It reads a few properties without that prefix, such as `jute.maxbuffer`, from `-D` alone.
//!
//! A setting can have a location or spelling in which Apache ZooKeeper would not read it. Such a
//! setting counts only if there is no other for its key, and the server warns about it. If two
//! settings have the same precedence, the later one counts.
//!
//! Sources: `QuorumPeerConfig.java`, `ServerConfig.java`, `ZooKeeperServer.java` and the readers of
//! each property, 3.9.5.

mod address;
mod admin;
mod client_port;
mod data_directories;
mod effective;
mod error;
mod field;
mod format;
mod four_letter;
mod jvm_flags;
mod key;
mod limits;
mod load;
mod membership_files;
mod membership_overlay;
mod metrics;
mod origin;
mod port_settings;
mod properties;
mod protection;
mod quorum;
mod resolve;
mod sasl;
mod settings;
mod storage;
mod table;
mod tls;

#[cfg(test)]
mod document;
#[cfg(test)]
mod tests;

pub use address::ListenAddress;
pub use admin::{AdminConfig, ConsoleMode};
pub use client_port::{ClientPortConfig, SecurePortConfig};
pub use effective::{EffectiveConfig, EffectiveSetting};
pub use error::{ConfigError, invalid};
pub use format::DIGEST_ALGORITHMS;
pub use four_letter::{FOUR_LETTER_WORDS, FourLetterWords};
pub use jvm_flags::{JVM_VARIABLES, JvmFlags};
pub use limits::LimitsConfig;
pub use load::{ConfigSources, LoadedConfig};
pub use membership_files::MembershipFileError;
pub(crate) use membership_files::MembershipFiles;
pub use membership_overlay::MEMBERSHIP_OVERLAY_FILE;
pub use metrics::MetricsConfig;
pub use port_settings::{ClientEndpoint, PortSettings};
pub use properties::{Property, PropertyError, parse as parse_properties, parse_distinct_members};
pub use quorum::{Membership, QuorumConfig};
pub use sasl::{SaslConfig, parse_jaas_path};
pub use storage::StorageConfig;
pub use tls::TlsSettings;
pub use zk_proto::ServerId;
pub use zk_sasl::{ClientLogin, NameRules, ServerLogin};
pub use zk_server_core::{
    AuthConfig, CoreConfig, DigestAlgorithm, Limits, ReaperConfig, SessionPasswords,
};
pub use zk_tls::{ClientAuth, StoreFile, TlsConfig};

use std::path::PathBuf;

/// The complete configuration of a server.
///
/// [`Config::load`], [`Config::parse`] and [`Config::dev`] create it. A program that embeds the
/// server starts from one of them and changes fields. `docs/operators/configuration.md` lists the
/// key of every field, its default and its meaning. [`Default`] has these defaults, and lacks the
/// required settings, such as `data_dir`.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Config {
    /// The directory of snapshots, `myid` and epoch files.
    pub data_dir: PathBuf,
    /// The directory of the transaction log. By default it is `data_dir`.
    pub data_log_dir: PathBuf,
    /// The content of `myid`, if the file exists.
    pub my_id: Option<ServerId>,
    /// The absolute path of the configuration file. `None` if the server has no file. The server
    /// writes a changed membership to this file and to files beside it, unless they are read-only.
    pub file: Option<PathBuf>,
    /// Settings of sessions, requests and the data tree. The server sets `server_id`, `seed`,
    /// `session_id_key` and `local_sessions` when it starts.
    pub core: CoreConfig,
    /// The ensemble of which this server is a member. `None` if the server runs alone.
    pub membership: Option<Membership>,
    /// Settings for the connections between the members of an ensemble.
    pub quorum: QuorumConfig,
    /// The port to which clients connect.
    pub client_port: ClientPortConfig,
    /// The SASL logins of clients and of other servers.
    pub sasl: SaslConfig,
    /// Whether a server without a quorum serves reads.
    pub read_only_mode_enabled: bool,
    /// The limits of connections.
    pub limits: LimitsConfig,
    /// Settings of the transaction log and of the snapshots, and when they are deleted.
    pub storage: StorageConfig,
    /// The admin server.
    pub admin: AdminConfig,
    /// The port from which Prometheus reads metrics.
    pub metrics: MetricsConfig,
    /// The settings that were given, as names and texts, without secrets. The admin server shows
    /// them.
    pub explicit_settings: Vec<(String, String)>,
    /// The keys that would protect something, and that this server ignores like Apache's.
    pub ignored_protections: Vec<&'static str>,
}

impl Config {
    /// Whether the operator has declared that the data may have TTL znodes of Apache's 3.5.3.
    pub(crate) fn may_have_353_ttls(&self) -> bool {
        let mut settings = self.explicit_settings.iter();
        settings.any(|(name, value)| name == "emulate353TTLNodes" && value == "true")
    }
}
