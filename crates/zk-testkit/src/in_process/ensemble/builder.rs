//! Sets up the members of an ensemble and the relays between them.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::watch;
use zk_client::ClientConfig;
use zk_proto::quorum::{EnsembleConfig, EnsembleServer, ServerAddress, ServerRole};
use zk_proto::{ServerId, Zxid};
use zk_server::config::Membership;
use zk_server::{Config, raise_file_limit};
use zk_storage::RealFileSystem;

use super::relay::{MemberNetwork, PortRelay};
use super::{Ensemble, Member, sequences};
use crate::Error;
use crate::in_process::runtime_thread::RuntimeThread;
use crate::in_process::server::{remove_containers_at_once, test_config};

/// `initLimit` includes TLS and SASL. After it, the members begin all handshakes again. Without a
/// timeout for failovers, members wait `syncLimit` for a peer, so a busy machine causes no
/// election. A dial includes the handshakes of TLS and SASL, so it needs as much time.
const MEMBER_LINES: &str = "initLimit=600\nsyncLimit=200\nfailover.timeoutMs=0\ncnxTimeout=10000\n";

/// The settings of an [`Ensemble`].
///
/// ```
/// # tokio::runtime::Runtime::new().unwrap().block_on(async {
/// use zk_testkit::Ensemble;
/// let ensemble = Ensemble::builder(3).next_sequence_number("/jobs", i32::MAX).start().await?;
/// let job = ensemble.client().await?.create("/jobs/", "").sequential().await?;
/// assert_eq!(job.path(), "/jobs/2147483647");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Debug)]
#[must_use = "the ensemble starts with .start()"]
pub struct EnsembleBuilder {
    servers: u8,
    observers: u8,
    lines: String,
    config: Config,
    removes_containers_at_once: bool,
    sequences: BTreeMap<String, i32>,
    secure: Option<SecureFn>,
}

/// Creates certificates in a directory, and adds them to the settings of servers and clients.
type SecureFn = fn(&Path, &mut Config, &mut ClientConfig) -> Result<(), Error>;

impl EnsembleBuilder {
    pub(super) fn new(servers: u8) -> Self {
        assert!(
            servers > 1,
            "an ensemble needs at least two servers; use TestServer for one"
        );
        Self {
            servers,
            observers: 0,
            lines: String::new(),
            config: test_config(Path::new(""), MEMBER_LINES, ""),
            removes_containers_at_once: false,
            sequences: BTreeMap::new(),
            secure: None,
        }
    }

    /// Adds a line to the `zoo.cfg` of all members. The ensemble sets directories, ports and
    /// membership itself.
    ///
    /// ```
    /// # tokio::runtime::Runtime::new().unwrap().block_on(async {
    /// let builder = zk_testkit::Ensemble::builder(3).config_line("jute.maxbuffer=4096");
    /// let ensemble = builder.start().await?;
    /// assert!(ensemble.client().await?.create("/a", vec![0; 8192]).await.is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Panics
    /// If the server refuses the line.
    pub fn config_line(mut self, line: &str) -> Self {
        self.lines.extend([line, "\n"]);
        self.config = test_config(Path::new(""), MEMBER_LINES, &self.lines);
        self
    }

    /// Edits the settings of all members. A later `config_line` would undo that.
    #[doc(hidden)]
    pub fn settings(mut self, change: impl FnOnce(&mut Config)) -> Self {
        change(&mut self.config);
        self
    }

    /// Adds this number of observers. Their ids follow those of the participants.
    pub const fn observers(mut self, count: u8) -> Self {
        self.observers = count;
        self
    }

    /// Uses mutual TLS and SASL, for clients and between the members. The clients of
    /// [`Ensemble::client_config`] have the identities `x509:CN=client` and `sasl:client`. A
    /// [`FaultProxy`](crate::FaultProxy) cannot read such connections.
    ///
    /// This needs the feature `tls`. Install a crypto provider of rustls before the start.
    ///
    /// ```
    /// # tokio::runtime::Runtime::new().unwrap().block_on(async {
    /// # use zk_client::rustls;
    /// _ = rustls::crypto::ring::default_provider().install_default();
    /// let ensemble = zk_testkit::Ensemble::builder(3).secured().start().await?;
    /// let identities = ensemble.client().await?.who_am_i().await?;
    /// assert!(identities.contains(&zk_client::Id::new("x509", "CN=client")));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[cfg(feature = "tls")]
    pub const fn secured(mut self) -> Self {
        self.secure = Some(super::secured::secure);
        self
    }

    /// Lets the leader delete empty containers within a tick, and not after a minute.
    pub const fn remove_containers_at_once(mut self) -> Self {
        self.removes_containers_at_once = true;
        self
    }

    /// Creates a directory whose next sequential child gets the number `next`. Use it to test what
    /// happens near `i32::MAX`.
    ///
    /// # Panics
    /// If `directory` is not a valid path below the root, or if `next` is not positive.
    pub fn next_sequence_number(mut self, directory: &str, next: i32) -> Self {
        let is_valid = directory != "/" && zk_proto::Path::parse(directory).is_ok();
        assert!(is_valid, "{directory:?} is not a path below the root");
        assert!(
            next > 0,
            "the sequence starts at {next}, expected at least 1"
        );
        self.sequences.insert(directory.to_owned(), next);
        self
    }

    /// Starts all members, and waits until they serve clients.
    ///
    /// # Errors
    /// [`Error::Io`], [`Error::Server`], [`Error::NoLeader`].
    pub async fn start(self) -> Result<Ensemble, Error> {
        let mut ensemble = self.build().await?;
        for member in ensemble.members.values_mut() {
            member.start().await?;
        }
        ensemble.leader().await?;
        Ok(ensemble)
    }

    /// Creates the ensemble with all members down. [`Member::start`] starts one.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub async fn build(mut self) -> Result<Ensemble, Error> {
        raise_file_limit();
        let (dir, mut client_config) = (tempfile::tempdir()?, ClientConfig::default());
        if self.removes_containers_at_once {
            remove_containers_at_once(&mut self.config);
        }
        if let Some(secure) = self.secure {
            secure(dir.path(), &mut self.config, &mut client_config)?;
        }
        let networks: NetworksById = (1..=self.servers + self.observers)
            .map(|id| (id, watch::Sender::default()))
            .collect();
        let relays = RuntimeThread::start()?;
        let mut members = BTreeMap::new();
        for (&id, network) in &networks {
            let mut config = self.config.clone();
            config.data_dir = dir.path().join(id.to_string());
            config.data_log_dir = config.data_dir.clone();
            config.my_id = Some(ServerId(id.into()));
            let membership = relayed_membership(id, self.servers, &networks, &relays.handle);
            config.membership = Some(membership.await?);
            if !self.sequences.is_empty() {
                config.storage.trusts_empty_snapshot = true;
                sequences::write_sequence_txn_log(&config.data_dir, &self.sequences)?;
            }
            let clients = PortRelay {
                from: None,
                to: network.subscribe(),
                port: |ports| ports.secure_client.unwrap_or(ports.client),
            };
            let member = Member {
                config,
                address: clients.start(&relays.handle).await?,
                network: network.clone(),
                file_system: Arc::new(RealFileSystem),
                process: None,
            };
            members.insert(id, member);
        }
        Ok(Ensemble {
            members,
            client_config,
            participants: self.servers,
            _relays: relays,
            _dir: dir,
        })
    }
}

type NetworksById = BTreeMap<u8, watch::Sender<MemberNetwork>>;

/// The membership as one member sees it: each address is a relay that only this member uses.
async fn relayed_membership(
    own: u8,
    participants: u8,
    networks: &NetworksById,
    relays: &Handle,
) -> Result<Membership, Error> {
    let mut servers = BTreeMap::new();
    for (&id, network) in networks {
        let relay = |port| PortRelay {
            from: networks.get(&own).map(watch::Sender::subscribe),
            to: network.subscribe(),
            port,
        };
        let address = ServerAddress {
            host: IpAddr::V4(Ipv4Addr::LOCALHOST).into(),
            quorum_port: relay(|ports| ports.quorum).start(relays).await?.port(),
            election_port: relay(|ports| ports.election).start(relays).await?.port(),
        };
        let role = if id <= participants {
            ServerRole::Participant
        } else {
            ServerRole::Observer
        };
        let server = EnsembleServer::new(vec![address], role, None);
        servers.insert(ServerId(id.into()), server.expect("the ports differ"));
    }
    let ensemble = EnsembleConfig::new(servers, None, Zxid::ZERO);
    let ensemble = ensemble.expect("the ensemble has participants");
    Ok(Membership::new(ServerId(own.into()), ensemble).expect("the ensemble contains each id"))
}
