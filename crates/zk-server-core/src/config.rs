//! Settings of the core, with all limits and the behaviour at each limit.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::num::NonZeroU32;
use core::time::Duration;

use crate::scheduler::TURN_STEPS;
use crate::scheduler::write_window::WRITE_WINDOW_BYTES_MIN;
use crate::{MemoryPlan, SessionPasswords};

/// Settings of a server's core. [`Default`] has the values of Apache's server, 3.9.5, for all
/// settings that exist there.
#[derive(Debug, Clone)]
pub struct CoreConfig {
    /// The server's number. It is the top byte of the session ids that this server creates.
    /// Standalone servers use 1.
    pub server_id: u8,
    /// Seed of the random numbers, which vary the interval between snapshots.
    pub seed: u64,
    /// Secret key of the session ids that this server creates, so that clients cannot guess them.
    /// The caller draws it at random at every start.
    pub session_id_key: [u8; 16],
    /// The passwords that clients need to resume a session. All members must have the same setting.
    pub session_passwords: SessionPasswords,
    /// Granularity with which sessions expire (`tickTime`).
    pub tick: Duration,
    /// Shortest session timeout. The server raises a shorter request to it.
    pub session_timeout_min: Duration,
    /// Longest session timeout. The server lowers a longer request to it.
    pub session_timeout_max: Duration,
    /// How long after its start the server refuses clients, and neither votes, leads nor follows.
    /// After a restore, the sessions of the old history end in this time (ADR 20).
    pub start_delay: Duration,
    /// The limits on what clients can make the core retain or do.
    pub limits: Limits,
    /// The memory of the tree, the clients, the buffers and the snapshots.
    pub memory: MemoryPlan,
    /// Steps of one turn of the scheduler, for transactions and for connections each. A step takes
    /// about 0.05 µs. Must not be zero.
    pub turn_steps: usize,
    /// A write with more steps is a long one, which short writes of other clients can pass.
    pub long_write_steps: usize,
    /// The bytes of writes that a member sends before it knows the bandwidth of its links.
    pub write_window_bytes_min: usize,
    /// Whether znodes with a time to live exist (`extendedTypesEnabled`).
    pub extended_types: bool,
    /// Whether the server refuses writes beyond a hard quota (`enforceQuota`). It logs writes
    /// beyond a quota in any case.
    pub enforce_quota: bool,
    /// Whether sessions begin as local ones. For a standalone server this must be
    /// [`LocalSessions::Off`].
    pub local_sessions: LocalSessions,
    /// Whether the core reports the writes of its clients for the audit log (`audit.enable`).
    pub is_audited: bool,
    /// Whether ClickHouse finds the feature flags of its Keeper (`keeper.featureFlags`).
    pub announces_keeper_features: bool,
    /// Whether the server ignores ACLs (`skipACL`).
    pub skip_acl: bool,
    /// Whether reconfig is enabled (`reconfigEnabled`). A standalone server has no membership to
    /// change. It answers UNIMPLEMENTED if reconfig is enabled, and RECONFIGDISABLED otherwise.
    pub reconfig_enabled: bool,
    /// Whether a transaction contains the digest of the tree after it (`digest.enabled`).
    pub digest: bool,
    /// Whether closeSession transactions list the ephemerals that they delete
    /// (`closeSessionTxn.enabled`).
    pub close_session_paths: bool,
    /// Number of transactions between two snapshots (`snapCount`). A value below 2 counts as 2. The
    /// actual number is random, between half of it and all of it. If the last snapshot is large,
    /// the server also waits until the log is longer than that snapshot, and longer still in a tree
    /// of many znodes. Each operation of a multi counts as a transaction.
    pub snapshot_txns: u32,
    /// The length of the log after which the server always writes a snapshot (`snapSizeLimitInKb`).
    /// The actual length is random, between half of it and all of it.
    pub snapshot_log_bytes_max: Option<u64>,
    /// The same for the bytes that a snapshot would free: those by which the last snapshot and its
    /// log are longer than the tree. A small disk needs this limit.
    pub snapshot_obsolete_bytes_max: Option<u64>,
    /// How containers and znodes with a time to live are deleted.
    pub reaper: ReaperConfig,
    /// How clients authenticate.
    pub auth: AuthConfig,
}

/// The limits on what clients can make the core retain or do. `usize::MAX` means no limit.
/// [`Default`] defines the defaults of the keys in `zoo.cfg`.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Number of open sessions. At the limit the server disconnects clients that request a new
    /// session ([`TooManySessions`](crate::CloseReason::TooManySessions)). Clients can still resume
    /// their sessions.
    pub sessions_max: usize,
    /// Operations of one multiRead (`multiRead.maxOps`). One with more fails with BADARGUMENTS.
    pub multi_read_ops_max: usize,
    /// Bytes of the results of one multiRead (`multiRead.maxResponseBytes`). The server adds them
    /// up while it reads, and beyond the limit the multiRead fails with BADARGUMENTS.
    pub multi_read_bytes_max: usize,
    /// Bytes of one list of children or ephemerals in a reply. The request for a longer list fails
    /// with BADARGUMENTS.
    pub list_bytes_max: usize,
    /// Identities of one connection. An addauth beyond the limit fails with AUTHFAILED.
    pub identities_per_connection_max: usize,
    /// Bytes of all identities of one connection. An addauth beyond the limit fails with
    /// AUTHFAILED. A follower sends the identities to the leader with each write of the client.
    pub identity_bytes_max: usize,
    /// Bytes of an ACL after the server has replaced `auth` with the client's identities. A longer
    /// one fails with INVALIDACL.
    pub acl_bytes_max: usize,
    /// Bytes of the entries that replace `auth` in one ACL. More fail with INVALIDACL. The client
    /// does not send these bytes, but the tree keeps them.
    pub auth_acl_bytes_max: usize,
    /// Length in bytes of a path that a client creates or watches. A longer one fails with
    /// BADARGUMENTS.
    pub path_bytes_max: usize,
    /// Parts of a path that a client creates or watches. A path with more fails with BADARGUMENTS.
    pub path_depth_max: usize,
    /// Bytes of the paths of one session's ephemerals. A creation beyond the limit fails with
    /// QUOTAEXCEEDED. The limit exists because one transaction deletes all of them when the session
    /// ends.
    pub ephemeral_bytes_max: usize,
    /// Length of a request. The shell enforces it, and the core reports it to ClickHouse.
    pub request_bytes_max: usize,
    /// Length of a transaction's record: its header, the transaction and a digest. A write with a
    /// longer record fails with MARSHALLINGERROR. The default is the longest record that Apache's
    /// server can read: twice `jute.maxbuffer`.
    pub txn_bytes_max: usize,
}

/// Whether sessions begin as local ones. Only the server to which the client is connected knows a
/// local session. Such a session needs no transaction, and cannot own ephemerals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LocalSessions {
    /// The whole ensemble knows every session.
    Off,
    /// Sessions stay local. The creation of an ephemeral fails with EPHEMERALONLOCALSESSION
    /// (`localSessionsEnabled`).
    WithoutUpgrade,
    /// A session becomes global when it first creates an ephemeral (`localSessionsUpgradingEnabled`
    /// as well).
    WithUpgrade,
}

/// How containers and znodes with a time to live are deleted (`ContainerManager`).
#[derive(Debug, Clone, Default)]
pub struct ReaperConfig {
    /// Time between two searches for znodes to delete (`znode.container.checkIntervalMs`).
    /// `None` for a minute, or less if clients create many such znodes.
    pub check_interval: Option<Duration>,
    /// Deletions per minute, evenly spread (`znode.container.maxPerMinute`). `None` for as many as
    /// a search needs to end before the next one.
    pub per_minute_max: Option<NonZeroU32>,
    /// Time after its last change at which the server deletes a container that never had a child.
    /// `None` for never (`znode.container.maxNeverUsedIntervalMs`).
    pub never_used_max: Option<Duration>,
}

/// How clients authenticate.
#[derive(Clone)]
pub struct AuthConfig {
    /// Whether the scheme `digest` exists (`DigestAuthenticationProvider.enabled`).
    pub digest_enabled: bool,
    /// The hash of the scheme `digest` (`DigestAuthenticationProvider.digestAlg`).
    pub digest_algorithm: DigestAlgorithm,
    /// `user:hash` of the super user, who has all permissions on every znode
    /// (`DigestAuthenticationProvider.superDigest`).
    pub super_digest: Option<String>,
    /// Schemes with which clients have to authenticate (`enforce.auth.schemes`). One of them is
    /// enough, and an empty list requires none. Before that, the server accepts only
    /// authentication. It answers any other request with SESSIONCLOSEDREQUIRESASLAUTH and closes
    /// the connection.
    pub enforced_schemes: Vec<String>,
    /// Whether ACLs can have the scheme `sasl` (`SASLAuthenticationProvider`).
    pub sasl_enabled: bool,
    /// Whether ACLs can have the scheme `x509` (`X509AuthenticationProvider`).
    pub x509_enabled: bool,
    /// Whether clients can check the name of the ensemble (`EnsembleAuthenticationProvider`).
    pub ensemble_enabled: bool,
    /// The names of this ensemble (`ensembleAuthName`).
    pub ensemble_names: Vec<String>,
    /// The super users in the schemes `sasl` and `x509` (`superUser`,
    /// `X509AuthenticationProvider.superUser`).
    pub super_users: Vec<zk_proto::Id>,
    /// The id that stands for all SASL users in an ACL (`letAnySaslUserDoX`).
    pub any_sasl_user: Option<String>,
    /// Whether a client stays connected after a failed SASL login (`allowSaslFailedClients`).
    pub allows_failed_sasl: bool,
}

/// The hash function of the scheme `digest`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are the algorithms' own")]
pub enum DigestAlgorithm {
    Sha1,
    Sha224,
    Sha256,
    Sha384,
    Sha512,
}

impl Limits {
    /// The default of `jute.maxbuffer`, the longest request of a client.
    pub const JUTE_MAX_BUFFER_BYTES: usize = 0xf_ffff;

    /// Whether a path is short enough to be created or watched.
    pub(crate) fn allows_path(&self, path: &str) -> bool {
        let parts = || memchr::memchr_iter(b'/', path.as_bytes()).count();
        path.len() <= self.path_bytes_max
            && (path.len() <= self.path_depth_max || parts() <= self.path_depth_max)
    }
}

impl Default for CoreConfig {
    fn default() -> Self {
        let tick = Duration::from_secs(3);
        Self {
            server_id: 1,
            seed: 0,
            session_id_key: [0; 16],
            session_passwords: SessionPasswords::RANDOM,
            tick,
            session_timeout_min: tick * 2,
            session_timeout_max: tick * 20,
            start_delay: Duration::ZERO,
            limits: Limits::default(),
            memory: MemoryPlan::default(),
            turn_steps: TURN_STEPS,
            long_write_steps: TURN_STEPS / 4,
            write_window_bytes_min: WRITE_WINDOW_BYTES_MIN,
            extended_types: false,
            local_sessions: LocalSessions::Off,
            enforce_quota: false,
            is_audited: false,
            announces_keeper_features: false,
            skip_acl: false,
            reconfig_enabled: false,
            digest: true,
            close_session_paths: true,
            snapshot_txns: 100_000,
            snapshot_log_bytes_max: Some(4 << 30),
            snapshot_obsolete_bytes_max: None,
            reaper: ReaperConfig::default(),
            auth: AuthConfig::default(),
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            sessions_max: 1_000_000,
            multi_read_ops_max: 1_000,
            multi_read_bytes_max: 64 << 20,
            list_bytes_max: 64 << 20,
            identities_per_connection_max: 64,
            identity_bytes_max: 8 << 10,
            acl_bytes_max: 64 << 10,
            auth_acl_bytes_max: 1 << 10,
            path_bytes_max: 64 << 10,
            path_depth_max: 1_000,
            ephemeral_bytes_max: 8 << 20,
            request_bytes_max: Self::JUTE_MAX_BUFFER_BYTES,
            txn_bytes_max: 2 * Self::JUTE_MAX_BUFFER_BYTES,
        }
    }
}

impl Default for AuthConfig {
    fn default() -> Self {
        Self {
            digest_enabled: true,
            digest_algorithm: DigestAlgorithm::Sha1,
            super_digest: None,
            enforced_schemes: Vec::new(),
            sasl_enabled: false,
            x509_enabled: false,
            ensemble_enabled: false,
            ensemble_names: Vec::new(),
            super_users: Vec::new(),
            any_sasl_user: None,
            allows_failed_sasl: false,
        }
    }
}

/// Omits the super user's digest, from which an attacker could guess the password.
impl fmt::Debug for AuthConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthConfig")
            .field("digest_enabled", &self.digest_enabled)
            .field("digest_algorithm", &self.digest_algorithm)
            .field("enforced_schemes", &self.enforced_schemes)
            .field("super_users", &self.super_users)
            .finish_non_exhaustive()
    }
}
