//! An ensemble in the test process, with members that can fail.

mod builder;
mod process;
mod relay;
#[cfg(feature = "tls")]
mod secured;
mod sequences;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Index;
use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use zk_client::{Client, ClientBuilder, ClientConfig};
use zk_proto::SessionId;
use zk_server::{Config, DataError, RunningServer, ServerError};
use zk_storage::{FileSystem, OpenError};

use crate::in_process::runtime_thread::RuntimeThread;
use crate::in_process::server::expire_session;
use crate::{Error, FaultProxy};
pub use builder::EnsembleBuilder;
use process::MemberProcess;
use relay::MemberNetwork;

/// The time limit for an election, and for a killed member to unlock its directory.
const MEMBER_WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Servers in the test process, with the settings of a [`TestServer`](crate::TestServer). Their
/// ids start at 1. A member that is paused or disconnected for 2 s loses its links to the other
/// members. A member that is only slow has 10 s to answer them, because `failover.timeoutMs` is 0.
/// Dropping the ensemble kills the members and deletes their data.
///
/// All connections pass through relays. Each member knows other addresses for its peers, so
/// `reconfig` does not work.
///
/// ```
/// # tokio::runtime::Runtime::new().unwrap().block_on(async {
/// use zk_testkit::Ensemble;
/// let mut ensemble = Ensemble::start(3).await?;
/// let zk = ensemble.client().await?;
/// zk.create("/a", "1").await?;
///
/// let leader = ensemble.leader().await?;
/// ensemble.member(leader).kill().await;
/// assert_ne!(ensemble.leader().await?, leader);
/// assert_eq!(zk.with_retry(Default::default()).get("/a").await?.data, "1");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Debug)]
pub struct Ensemble {
    members: BTreeMap<u8, Member>,
    client_config: ClientConfig,
    participants: u8,
    _relays: RuntimeThread,
    _dir: TempDir,
}

impl Ensemble {
    /// Starts this number of servers, and waits until they serve clients.
    ///
    /// # Errors
    /// As [`EnsembleBuilder::start`].
    ///
    /// # Panics
    /// If there are fewer than two servers.
    pub async fn start(servers: u8) -> Result<Self, Error> {
        Self::builder(servers).start().await
    }

    /// Prepares an ensemble with other settings.
    ///
    /// # Panics
    /// If there are fewer than two servers.
    pub fn builder(servers: u8) -> EnsembleBuilder {
        EnsembleBuilder::new(servers)
    }

    /// The addresses of all members, separated by commas.
    #[must_use]
    pub fn connect_string(&self) -> String {
        let addresses = self
            .members
            .values()
            .map(|member| member.address.to_string());
        addresses.collect::<Vec<_>>().join(",")
    }

    /// A client that knows all members, with a session timeout of 20 s.
    ///
    /// # Errors
    /// [`Error::Client`].
    pub async fn client(&self) -> Result<Client, Error> {
        // On a busy machine, the first session can take as long as the start of a member.
        Ok(ClientBuilder::from_config(self.client_config())
            .connect_timeout(MEMBER_WAIT_TIMEOUT)
            .runtime(tokio::runtime::Handle::current())
            .connect()
            .await?)
    }

    /// The settings of that client, with its certificate and login if the ensemble is
    /// secured.
    #[must_use]
    pub fn client_config(&self) -> ClientConfig {
        let mut config = self.client_config.clone();
        config.servers = self.connect_string();
        config
    }

    /// The ids of all members.
    pub fn ids(&self) -> impl Iterator<Item = u8> + use<> {
        (1..=u8::MAX).take(self.members.len())
    }

    /// Shuts all members down. They keep their data.
    ///
    /// # Errors
    /// [`Error::Server`].
    pub async fn stop(&mut self) -> Result<(), Error> {
        for member in self.members.values_mut() {
            member.stop().await?;
        }
        Ok(())
    }

    /// The member with this id. `ensemble[id]` gives a shared reference.
    ///
    /// # Panics
    /// If there is no such member.
    pub fn member(&mut self, id: u8) -> &mut Member {
        let count = self.members.len();
        let member = self.members.get_mut(&id);
        member.unwrap_or_else(|| panic!("no member {id}, expected 1 to {count}"))
    }

    /// Waits until all working members serve clients under one of them, and returns its id. A
    /// member works unless it is down, paused or disconnected.
    ///
    /// # Errors
    /// [`Error::NoLeader`] after a minute.
    pub async fn leader(&self) -> Result<u8, Error> {
        Ok(self.wait_for_leader().await?.0)
    }

    /// Ends a session at once, as [`TestServer::expire_session`](crate::TestServer::expire_session)
    /// does.
    ///
    /// # Errors
    /// [`Error::SessionOver`], [`Error::NoLeader`], [`Error::Io`].
    pub async fn expire_session(&self, session: SessionId) -> Result<(), Error> {
        let (_, leader) = self.wait_for_leader().await?;
        expire_session(leader.ports.client, session).await
    }

    async fn wait_for_leader(&self) -> Result<(u8, &MemberProcess), Error> {
        let deadline = Instant::now() + MEMBER_WAIT_TIMEOUT;
        while Instant::now() < deadline {
            if let Some(leader) = self.agreed_leader() {
                return Ok(leader);
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(Error::NoLeader)
    }

    fn agreed_leader(&self) -> Option<(u8, &MemberProcess)> {
        let working = self.members.values().filter_map(Member::reachable_process);
        let states: Vec<_> = working.map(|process| process.server.status()).collect();
        let leaders = states
            .iter()
            .map(|state| state.leader.filter(|_| state.is_serving));
        let leaders = leaders.collect::<Option<BTreeSet<_>>>()?;
        let voters = (1..=self.participants).filter_map(|id| self[id].reachable_process());
        let has_quorum = voters.count() > usize::from(self.participants / 2);
        let id = leaders
            .first()
            .filter(|_| has_quorum && leaders.len() == 1)?;
        let id = u8::try_from(id.0).ok()?;
        Some((id, self.members.get(&id)?.reachable_process()?))
    }
}

impl Index<u8> for Ensemble {
    type Output = Member;

    fn index(&self, id: u8) -> &Member {
        let member = self.members.get(&id);
        member.unwrap_or_else(|| panic!("no member {id}, expected 1 to {}", self.members.len()))
    }
}

/// One server of an [`Ensemble`]. A call has no effect if the member is already in that state.
///
/// ```
/// # use zk_testkit::*;
/// # tokio::runtime::Runtime::new().unwrap().block_on(async {
/// let mut ensemble = Ensemble::builder(3).build().await?;
/// ensemble.member(1).start().await?;
/// assert!(!ensemble[1].server().status().is_serving);
/// ensemble.member(2).start().await?;
/// assert_eq!(ensemble.leader().await?, 2);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Debug)]
pub struct Member {
    config: Config,
    address: SocketAddr,
    network: watch::Sender<MemberNetwork>,
    file_system: Arc<dyn FileSystem>,
    process: Option<MemberProcess>,
}

impl Member {
    /// The address for clients. It stays the same after a restart.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The running server, with its status and its own ports, which no relay affects.
    ///
    /// # Panics
    /// If the member is down.
    #[doc(hidden)]
    #[must_use]
    pub fn server(&self) -> &RunningServer {
        &self.running_process().server
    }

    /// The member's own quorum port. Panics if the member is down.
    #[must_use]
    pub fn quorum_address(&self) -> SocketAddr {
        self.running_process().ports.quorum
    }

    /// The member's own election port. Panics if the member is down.
    #[must_use]
    pub fn election_address(&self) -> SocketAddr {
        self.running_process().ports.election
    }

    /// The settings for the next start.
    #[doc(hidden)]
    pub const fn config_mut(&mut self) -> &mut Config {
        &mut self.config
    }

    /// Replaces the disk for the next start.
    #[doc(hidden)]
    pub fn set_file_system(&mut self, file_system: Arc<dyn FileSystem>) {
        self.file_system = file_system;
    }

    /// Waits until the member stops by itself.
    ///
    /// # Errors
    /// The error that has stopped the member.
    pub async fn wait_for_exit(&mut self) -> Result<(), ServerError> {
        let Some(process) = &mut self.process else {
            return Ok(());
        };
        let result = process.server.wait().await;
        self.kill().await;
        result
    }

    /// A proxy in front of this member. Use it for faults of one client, such as a lost reply.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub async fn proxy(&self) -> Result<FaultProxy, Error> {
        Ok(FaultProxy::start(self.address).await?)
    }

    /// Ends the member like `kill -9`: its connections close, and no more replies are sent.
    pub async fn kill(&mut self) {
        if let Some(process) = self.take_process() {
            process.thread.kill().await;
        }
    }

    /// Shuts the member down. It first answers the requests that it has received.
    ///
    /// # Errors
    /// [`Error::Server`].
    pub async fn stop(&mut self) -> Result<(), Error> {
        match self.take_process() {
            Some(process) => process.stop().await,
            None => Ok(()),
        }
    }

    /// Starts a stopped or killed member with its data. [`Ensemble::leader`] waits until it serves.
    ///
    /// # Errors
    /// [`Error::Io`], [`Error::Server`].
    pub async fn start(&mut self) -> Result<(), Error> {
        let deadline = Instant::now() + MEMBER_WAIT_TIMEOUT;
        while self.process.is_none() {
            match MemberProcess::start(self.config.clone(), Arc::clone(&self.file_system)).await {
                Ok(process) => {
                    self.network
                        .send_modify(|network| network.ports = Some(process.ports));
                    self.process = Some(process);
                }
                // The storage threads of a killed member end shortly after its tasks.
                Err(Error::Server(ServerError::Data(DataError::DataDir(OpenError::Locked {
                    ..
                }))))
                    if Instant::now() < deadline =>
                {
                    sleep(POLL_INTERVAL).await
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Suspends the member like `kill -STOP`. Its connections stay open.
    pub async fn pause(&mut self) {
        if let Some(process) = &mut self.process {
            process.thread.pause().await;
            self.network.send_modify(|network| network.is_paused = true);
        }
    }

    /// Lets a paused member continue.
    pub fn resume(&mut self) {
        if let Some(process) = &mut self.process {
            process.thread.resume();
            self.network
                .send_modify(|network| network.is_paused = false);
        }
    }

    /// Stops all traffic between this member and clients or other members, like a pulled cable.
    pub fn disconnect(&self) {
        self.network
            .send_modify(|network| network.is_disconnected = true);
    }

    /// Lets the traffic of a disconnected member continue.
    pub fn reconnect(&self) {
        self.network
            .send_modify(|network| network.is_disconnected = false);
    }

    /// Delays everything that this member sends and receives. Zero ends the delay.
    pub fn delay_traffic(&self, delay: Duration) {
        self.network.send_modify(|network| network.delay = delay);
    }

    fn running_process(&self) -> &MemberProcess {
        self.process.as_ref().expect("the member runs")
    }

    fn take_process(&mut self) -> Option<MemberProcess> {
        self.network
            .send_modify(|network| (network.ports, network.is_paused) = (None, false));
        self.process.take()
    }

    fn reachable_process(&self) -> Option<&MemberProcess> {
        let is_connected = !self.network.borrow().is_disconnected;
        self.process
            .as_ref()
            .filter(|process| is_connected && !process.thread.is_paused())
    }
}
