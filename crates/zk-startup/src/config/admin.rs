//! Settings of the admin server.

use super::address::ListenAddress;
use std::time::Duration;
use zk_tls::ClientAuth;

/// Settings of the admin server, which answers operators over HTTP.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct AdminConfig {
    /// Whether the admin server runs.
    pub is_enabled: bool,
    /// The address on which it listens.
    pub address: ListenAddress,
    /// The TCP port. If it is 0, the system chooses one.
    pub port: u16,
    /// Host names at which browsers can open the console, besides the names in `address` and in the
    /// membership. If the server runs alone, they include the host of its `server.N` line.
    pub host_names: Vec<String>,
    /// The mode of the web console. With `None`, it is off.
    pub console: Option<ConsoleMode>,
    /// The path of the commands, without a final slash.
    pub command_url: String,
    /// The server closes a connection that is idle for this time.
    pub idle_timeout: Duration,
    /// Whether the server sends snapshots, on the admin port and on the client ports.
    pub is_snapshot_enabled: bool,
    /// Whether the command `restore` is available.
    pub is_restore_enabled: bool,
    /// The minimum time between two restores. A thousandth of it applies to snapshots.
    pub rate_limit_interval: Duration,
    /// Whether the administrators of `/` may copy and replace all data, like a super user.
    pub trusts_root_acl: bool,
    /// Whether every caller of the admin port counts as an administrator. No key sets this: it is
    /// for `zk-server dev`.
    pub trusts_every_caller: bool,
    /// Whether the port accepts only HTTPS, with the stores of the quorum.
    pub forces_https: bool,
    /// Whether the port accepts HTTPS besides HTTP.
    pub accepts_https: bool,
    /// Whether a client of HTTPS must present a certificate.
    pub needs_client_auth: bool,
}

impl AdminConfig {
    /// Whether the admin server runs and accepts HTTPS.
    #[must_use]
    pub const fn has_tls(&self) -> bool {
        self.is_enabled && (self.forces_https || self.accepts_https)
    }

    /// Whether HTTPS requests a certificate.
    #[must_use]
    pub const fn client_auth(&self) -> ClientAuth {
        if self.needs_client_auth {
            ClientAuth::Need
        } else {
            ClientAuth::None
        }
    }

    /// Whether only processes on this machine can connect.
    #[must_use]
    pub fn is_private(&self) -> bool {
        match &self.address {
            ListenAddress::Host(host) => ["localhost", "127.0.0.1", "::1"].contains(&&**host),
            address => *address == ListenAddress::Loopback,
        }
    }
}

/// Whether the web console is off, read-only or writable. ACLs apply in every mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConsoleMode {
    /// The admin server has no console.
    Off,
    /// Visitors can read znodes.
    ReadOnly,
    /// Visitors can also change znodes, ACLs and quotas.
    Writable,
}

impl Default for AdminConfig {
    fn default() -> Self {
        Self {
            is_enabled: true,
            address: ListenAddress::Loopback,
            port: 8080,
            host_names: Vec::new(),
            console: None,
            command_url: "/commands".to_owned(),
            idle_timeout: Duration::from_secs(30),
            is_snapshot_enabled: true,
            is_restore_enabled: true,
            rate_limit_interval: Duration::from_mins(5),
            trusts_root_acl: false,
            trusts_every_caller: false,
            forces_https: false,
            accepts_https: false,
            needs_client_auth: false,
        }
    }
}
