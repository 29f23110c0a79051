//! The servers of an ensemble.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use testcontainers::core::client::ClientError;
use testcontainers::{ContainerRequest, Image, ImageExt, TestcontainersError};
use tokio::time::{sleep, timeout};
use zk_client::{Acl, Client, RetryPolicy};

use super::builder::{ImageName, SUPER_LOGIN};
use super::engine::EngineHost;
use super::network::Network;
use super::owner::{OwnerId, remove_container};
use super::{Builder, Container, ENSEMBLE_LABEL, Error, POLL_INTERVAL, ZooKeeper};
use crate::ReservedPort;
use crate::raw::{AsyncRawClient, send_four_letter_word_async};

/// Java servers take seconds to start, and longer on a busy machine.
const SERVING_TIMEOUT: Duration = Duration::from_secs(60);
/// A working server answers at once. A paused server accepts connections but does not answer.
const SRVR_TIMEOUT: Duration = Duration::from_secs(1);

/// An ensemble of servers in containers, on a network of its own. See the [module](super).
#[derive(Debug)]
pub struct Ensemble {
    engine_host: EngineHost,
    settings: Builder,
    // Fields drop in this order. The next ensemble on this subnet must find the ports free.
    servers: BTreeMap<u8, ServerContainer>,
    /// The published client ports. A server keeps its port when it gets another container.
    ports: BTreeMap<u8, ReservedPort>,
    network: Arc<Network>,
}

#[derive(Debug)]
struct ServerContainer {
    container: Container<ZooKeeper>,
    image: ImageName,
}

impl Ensemble {
    /// Returns a builder. By default, it starts three servers of the image `zookeeper:3.9`.
    #[must_use]
    pub fn builder() -> Builder {
        Builder::default()
    }

    pub(super) async fn start(settings: Builder, owner: OwnerId) -> Result<Self, Error> {
        let network = Network::create(owner, settings.tools_image.clone()).await?;
        let mut ensemble = Self {
            engine_host: EngineHost::detect(&settings.image, &network).await?,
            network: Arc::new(network),
            ports: BTreeMap::new(),
            servers: BTreeMap::new(),
            settings,
        };
        let ids: Vec<_> = (1..=ensemble.settings.server_count).collect();
        let starts = ids
            .iter()
            .map(|&id| ensemble.start_server_on_free_port(id, &ids));
        // `try_join_all` would cancel the other starts, which leaves their containers behind.
        for (&id, result) in ids.iter().zip(join_all(starts).await) {
            let (server, port) = result?;
            ensemble.servers.insert(id, server);
            ensemble.ports.insert(id, port);
        }
        ensemble.wait_until_serving(&ids).await?;
        if ensemble.settings.opens_reconfig() {
            ensemble.allow_reconfig_for_all().await?;
        }
        Ok(ensemble)
    }

    /// Only the super user may change the members of a new ensemble.
    async fn allow_reconfig_for_all(&self) -> Result<(), Error> {
        let builder = Client::builder().servers(self.connect_string());
        let zk = builder.auth("digest", SUPER_LOGIN).connect().await?;
        let set_acl = zk.with_retry(RetryPolicy::default());
        set_acl.set_acl("/zookeeper/config", [Acl::open()]).await?;
        let _closed = zk.close(SRVR_TIMEOUT).await;
        Ok(())
    }

    /// The ids of all servers, in ascending order.
    #[must_use]
    pub fn ids(&self) -> Vec<u8> {
        self.servers.keys().copied().collect()
    }

    /// The container of a server.
    ///
    /// # Panics
    /// If there is no server with this id.
    #[must_use]
    pub fn server(&self, id: u8) -> &Container<ZooKeeper> {
        &self.server_entry(id).container
    }

    /// The client port of a server, for the test process. It is a published port on the engine's
    /// host, and it stays the same after each fault, restart and upgrade.
    ///
    /// # Panics
    /// If there never was a server with this id.
    #[must_use]
    pub fn address(&self, id: u8) -> SocketAddr {
        let port = self.ports.get(&id);
        let port = port.unwrap_or_else(|| panic!("there is no server {id}"));
        (self.engine_host.address(), port.number()).into()
    }

    /// The client ports of all servers, for the test process: `127.0.0.1:10000,127.0.0.1:10001`.
    #[must_use]
    pub fn connect_string(&self) -> String {
        join_addresses(self.servers.keys().map(|&id| self.address(id)))
    }

    /// The client port of a server, for containers on the ensemble's network.
    #[must_use]
    pub fn internal_address(&self, id: u8) -> SocketAddr {
        (self.network.server_address(id), ZooKeeper::CLIENT_PORT).into()
    }

    /// The client ports of all servers, for containers on the ensemble's network:
    /// `198.18.0.101:2181,198.18.0.102:2181`.
    #[must_use]
    pub fn internal_connect_string(&self) -> String {
        join_addresses(self.servers.keys().map(|&id| self.internal_address(id)))
    }

    /// A client of all servers, with the default settings.
    ///
    /// # Errors
    /// [`Error::Client`].
    pub async fn client(&self) -> Result<Client, Error> {
        Ok(Client::connect(self.connect_string()).await?)
    }

    /// The role of a server, such as `leader`; `None` if it does not serve clients.
    pub async fn role(&self, id: u8) -> Option<String> {
        if !self.servers.contains_key(&id) {
            return None;
        }
        let answer = timeout(
            SRVR_TIMEOUT,
            send_four_letter_word_async(self.address(id), "srvr"),
        )
        .await;
        let status = zk_survey::ServerStatus::parse(&answer.ok()?.ok()?).ok()?;
        Some(status.mode.to_string())
    }

    /// Waits until these servers serve clients.
    ///
    /// # Errors
    /// [`Error::Exited`] as soon as one of their containers has ended. [`Error::NotServing`] after
    /// a minute.
    ///
    /// # Panics
    /// If there is no server with one of the ids.
    pub async fn wait_until_serving(&self, ids: &[u8]) -> Result<(), Error> {
        for &id in ids {
            let serving = async {
                while self.role(id).await.is_none() {
                    // This server may be waiting for one of the others.
                    self.check_running(ids).await?;
                    sleep(POLL_INTERVAL).await;
                }
                Ok::<_, Error>(())
            };
            match timeout(SERVING_TIMEOUT, serving).await {
                Ok(result) => result?,
                Err(_) => return Err(self.not_serving_error(id).await),
            }
        }
        Ok(())
    }

    async fn check_running(&self, ids: &[u8]) -> Result<(), Error> {
        for &server in ids {
            if let Some(code) = self.server(server).exit_code().await? {
                let log = self.server(server).log_tail().await;
                return Err(Error::Exited { server, code, log });
            }
        }
        Ok(())
    }

    /// Waits for a leader that has a quorum, and returns its id.
    ///
    /// # Errors
    /// [`Error::NotServing`] after a minute.
    pub async fn leader(&self) -> Result<u8, Error> {
        let leader = async {
            loop {
                for id in self.ids() {
                    if self.role(id).await.as_deref() == Some("leader") && self.can_commit(id).await
                    {
                        return id;
                    }
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        match timeout(SERVING_TIMEOUT, leader).await {
            Ok(id) => Ok(id),
            Err(_) => Err(self
                .not_serving_error(*self.ids().first().unwrap_or(&1))
                .await),
        }
    }

    /// An isolated leader of Apache keeps its role until `syncLimit` has passed. A new session is a
    /// transaction, so it proves a quorum.
    async fn can_commit(&self, id: u8) -> bool {
        let open_and_close = async {
            AsyncRawClient::connect(self.address(id))
                .await?
                .close()
                .await
        };
        matches!(timeout(SRVR_TIMEOUT, open_and_close).await, Ok(Ok(())))
    }

    /// Cuts all connections between a server and the other servers, in both directions. The test
    /// process can still reach every server. The first call pulls the
    /// [image with the network tools](super::Builder::network_tools_image), unless Docker has it.
    ///
    /// # Errors
    /// [`Error::Docker`].
    ///
    /// # Panics
    /// If there is no server with this id.
    pub async fn isolate(&self, id: u8) -> Result<(), Error> {
        for other in self.ids().into_iter().filter(|other| *other != id) {
            self.server(id).drop_packets_to(self.server(other)).await?;
            self.server(other).drop_packets_to(self.server(id)).await?;
        }
        Ok(())
    }

    /// Ends everything that [`isolate`](Self::isolate) and [`Container::drop_packets_to`] did to
    /// the servers.
    ///
    /// # Errors
    /// [`Error::Docker`].
    pub async fn heal_partitions(&self) -> Result<(), Error> {
        let heals = self
            .servers
            .values()
            .map(|server| server.container.stop_dropping_packets());
        join_all(heals).await.into_iter().collect()
    }

    /// Stops a server, and starts another image on its data. Sessions survive the way from
    /// `zk-server` to Apache's image only with the setting
    /// `sessionPasswords.apacheCompatible=true`.
    ///
    /// # Errors
    /// [`Error::Docker`].
    ///
    /// # Panics
    /// If there is no server with this id.
    pub async fn upgrade(&mut self, id: u8, image: &str, tag: &str) -> Result<(), Error> {
        let old = self.server(id);
        old.stop().await?;
        let (ids, image) = (self.ids(), ImageName::new(image, tag));
        let port = self.address(id).port();
        let new = self
            .start_server(id, port, &ids, &image, Some(old.id()))
            .await?;
        self.remove_server(id);
        self.servers.insert(id, new);
        Ok(())
    }

    /// Kills a server, deletes its data, and starts it again, as after the loss of a disk.
    ///
    /// # Errors
    /// [`Error::Docker`].
    ///
    /// # Panics
    /// If there is no server with this id.
    pub async fn restart_without_data(&mut self, id: u8) -> Result<(), Error> {
        let (ids, image) = (self.ids(), self.server_entry(id).image.clone());
        self.remove_server(id);
        let port = self.address(id).port();
        let server = self.start_server(id, port, &ids, &image, None).await?;
        self.servers.insert(id, server);
        Ok(())
    }

    /// Starts one more server, and returns its id. It becomes a member when a client adds its
    /// [`server_line`](Self::server_line) with `reconfig`, which needs the setting
    /// [`reconfigEnabled=true`](Builder::config_line).
    ///
    /// # Errors
    /// [`Error::Docker`] and [`Error::NoFreePort`].
    pub async fn add_server(&mut self) -> Result<u8, Error> {
        let id = self.ids().last().map_or(1, |last| last + 1);
        let ids = [self.ids(), vec![id]].concat();
        let (server, port) = self.start_server_on_free_port(id, &ids).await?;
        self.servers.insert(id, server);
        self.ports.insert(id, port);
        Ok(id)
    }

    /// Removes a server with its data. Remove it from the members first.
    pub fn remove_server(&mut self, id: u8) {
        if let Some(server) = self.servers.remove(&id) {
            server.container.remove();
        }
    }

    /// The line of a server in `zoo.cfg`, such as `server.1=198.18.0.101:2888:3888;2181`.
    #[must_use]
    pub fn server_line(&self, id: u8) -> String {
        let address = self.internal_address(id);
        format!("server.{id}={}:2888:3888;{}", address.ip(), address.port())
    }

    /// Starts any image of `testcontainers` on the ensemble's network, such as an application or
    /// its database. The variable `ZK_SERVER` contains the
    /// [`internal_connect_string`](Self::internal_connect_string).
    ///
    /// # Errors
    /// [`Error::Docker`].
    pub async fn start_container<I: Image>(
        &self,
        request: impl Into<ContainerRequest<I>>,
    ) -> Result<Container<I>, Error> {
        let request = request.with_env_var("ZK_SERVER", self.internal_connect_string());
        Container::start_on_network(&self.network, request, None).await
    }

    /// The name of the network, for [`ImageExt::with_network`]. Drop a container that joins in this
    /// way before the ensemble, or the network stays behind.
    #[must_use]
    pub fn network_name(&self) -> &str {
        &self.network.name
    }

    fn server_entry(&self, id: u8) -> &ServerContainer {
        let entry = self.servers.get(&id);
        entry.unwrap_or_else(|| panic!("there is no server {id}"))
    }

    /// A port that is free on this machine may be taken on the engine. Only a start shows that.
    async fn start_server_on_free_port(
        &self,
        id: u8,
        member_ids: &[u8],
    ) -> Result<(ServerContainer, ReservedPort), Error> {
        let image = &self.settings.image;
        loop {
            let port = self.network.reserve_port()?;
            let start = self.start_server(id, port.number(), member_ids, image, None);
            match start.await {
                Ok(server) => return Ok((server, port)),
                Err(error) if is_port_conflict(&error, port.number()) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// `volumes_from` is the id of a container whose data the server takes over.
    async fn start_server(
        &self,
        id: u8,
        port: u16,
        member_ids: &[u8],
        image: &ImageName,
        volumes_from: Option<&str>,
    ) -> Result<ServerContainer, Error> {
        let fixed_address = Some(self.network.server_address(id));
        let server_lines: Vec<_> = member_ids.iter().map(|&id| self.server_line(id)).collect();
        let volumes_from = volumes_from.map(|container| vec![container.to_owned()]);
        let client_port = format!("{}/tcp", ZooKeeper::CLIENT_PORT);
        // Docker would choose another port at each start and each reconnect.
        let bindings = vec![self.engine_host.port_binding(port)];
        let port_bindings = [(client_port, Some(bindings))];
        // During an upgrade, a server has two containers.
        let container_name = format!("{ENSEMBLE_LABEL}-zoo{id}-{:016x}", rand::random::<u64>());
        let mut request = ZooKeeper { fixed_address }
            .with_name(&image.name)
            .with_tag(&image.tag)
            .with_container_name(&container_name)
            .with_hostname(format!("zoo{id}"))
            .with_env_var("ZOO_MY_ID", id.to_string())
            .with_env_var("ZOO_SERVERS", server_lines.join(" "))
            .with_env_var("ZOO_CFG_EXTRA", self.settings.extra_config())
            .with_env_var("ZOO_STANDALONE_ENABLED", "false")
            // All clients of the test process have the same address.
            .with_env_var("ZOO_MAX_CLIENT_CNXNS", "0")
            .with_env_var("ZOO_4LW_COMMANDS_WHITELIST", "*")
            .with_host_config_modifier(move |host| {
                host.volumes_from.clone_from(&volumes_from);
                host.publish_all_ports = Some(false);
host.port_bindings = Some(port_bindings.clone().into());
            });
        for (name, value) in &self.settings.env {
            request = request.with_env_var(name, value);
        }
        let container = Container::start_on_network(&self.network, request, fixed_address).await;
        if container.is_err() {
            // The next attempt needs its address.
            remove_container(&self.network.docker, &container_name).await?;
        }
        Ok(ServerContainer {
            container: container?,
            image: image.clone(),
        })
    }

    async fn not_serving_error(&self, id: u8) -> Error {
        Error::NotServing {
            server: id,
            address: self.address(id),
            seconds: SERVING_TIMEOUT.as_secs(),
            log: self.server(id).log_tail().await,
        }
    }
}

pub(super) fn join_addresses(addresses: impl Iterator<Item = SocketAddr>) -> String {
    let addresses: Vec<_> = addresses.map(|address| address.to_string()).collect();
    addresses.join(",")
}

/// Engines have no status code for a port conflict. Their messages differ, but name the port.
fn is_port_conflict(error: &Error, port: u16) -> bool {
    match error {
        Error::Docker(TestcontainersError::Client(ClientError::StartContainer(cause))) => {
            cause.to_string().contains(&format!(":{port}"))
        }
        _ => false,
    }
}
