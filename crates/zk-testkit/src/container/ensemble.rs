//! The servers of an ensemble.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use testcontainers::{ContainerRequest, Image, ImageExt};
use tokio::time::{sleep, timeout};
use zk_client::Client;

use super::builder::ImageName;
use super::network::Network;
use super::{Builder, Container, Error, POLL_INTERVAL, ZooKeeper};
use crate::raw::send_four_letter_word_async;

/// Java servers take seconds to start, and longer on a busy machine.
const SERVING_TIMEOUT: Duration = Duration::from_secs(60);
/// A working server answers at once. A paused server accepts connections but does not answer.
const SRVR_TIMEOUT: Duration = Duration::from_secs(1);

/// An ensemble of servers in containers, on a network of its own. See the [module](super).
#[derive(Debug)]
pub struct Ensemble {
    network: Arc<Network>,
    settings: Builder,
    servers: BTreeMap<u8, ServerContainer>,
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

    pub(super) async fn start(settings: Builder) -> Result<Self, Error> {
        let mut ensemble = Self {
            network: Arc::new(Network::create(settings.tools_image.clone()).await?),
            servers: BTreeMap::new(),
            settings,
        };
        let ids: Vec<_> = (1..=ensemble.settings.server_count).collect();
        let image = &ensemble.settings.image;
        let starts = ids
            .iter()
            .map(|&id| ensemble.start_server(id, &ids, image, None));
        // `try_join_all` would cancel the other starts, which leaves their containers behind.
        for (&id, server) in ids.iter().zip(join_all(starts).await) {
            ensemble.servers.insert(id, server?);
        }
        ensemble.wait_until_serving(&ids).await?;
        Ok(ensemble)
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

    /// The client port of a server. The host and all containers of the network can connect to it.
    #[must_use]
    pub fn address(&self, id: u8) -> SocketAddr {
        (self.network.server_address(id), ZooKeeper::CLIENT_PORT).into()
    }

    /// The client ports of all servers, as clients expect them:
    /// `198.18.0.101:2181,198.18.0.102:2181`.
    #[must_use]
    pub fn connect_string(&self) -> String {
        let addresses = self
            .ids()
            .into_iter()
            .map(|id| self.address(id).to_string());
        addresses.collect::<Vec<_>>().join(",")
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
    /// [`Error::NotServing`] after a minute.
    ///
    /// # Panics
    /// If there is no server with one of the ids.
    pub async fn wait_until_serving(&self, ids: &[u8]) -> Result<(), Error> {
        for &id in ids {
            let serving = async {
                while self.role(id).await.is_none() {
                    sleep(POLL_INTERVAL).await;
                }
            };
            if timeout(SERVING_TIMEOUT, serving).await.is_err() {
                return Err(self.not_serving_error(id).await);
            }
        }
        Ok(())
    }

    /// Waits for a leader, and returns its id.
    ///
    /// # Errors
    /// [`Error::NotServing`] after a minute.
    pub async fn leader(&self) -> Result<u8, Error> {
        let leader = async {
            loop {
                for id in self.ids() {
                    if self.role(id).await.as_deref() == Some("leader") {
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

    /// Cuts all connections between a server and the other servers, in both directions. Clients on
    /// the host can still reach every server.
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

    /// Stops a server, and starts another image on its data.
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
        let new = self.start_server(id, &ids, &image, Some(old.id())).await?;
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
        let server = self.start_server(id, &ids, &image, None).await?;
        self.servers.insert(id, server);
        Ok(())
    }

    /// Starts one more server, and returns its id. It becomes a member when a client adds its
    /// [`server_line`](Self::server_line) with `reconfig`, which needs the setting
    /// `reconfigEnabled=true`.
    ///
    /// # Errors
    /// [`Error::Docker`].
    pub async fn add_server(&mut self) -> Result<u8, Error> {
        let id = self.ids().last().map_or(1, |last| last + 1);
        let (ids, image) = ([self.ids(), vec![id]].concat(), &self.settings.image);
        let server = self.start_server(id, &ids, image, None).await?;
        self.servers.insert(id, server);
        Ok(id)
    }

    /// Removes a server with its data. Remove it from the members first.
    pub fn remove_server(&mut self, id: u8) {
        self.servers.remove(&id);
    }

    /// The line of a server in `zoo.cfg`, such as `server.1=198.18.0.101:2888:3888;2181`.
    #[must_use]
    pub fn server_line(&self, id: u8) -> String {
        let address = self.address(id);
        format!("server.{id}={}:2888:3888;{}", address.ip(), address.port())
    }

    /// Starts any image of `testcontainers` on the ensemble's network, such as an application or
    /// its database. The variable `ZK_SERVER` contains the
    /// [`connect_string`](Self::connect_string).
    ///
    /// # Errors
    /// [`Error::Docker`].
    pub async fn start_container<I: Image>(
        &self,
        request: impl Into<ContainerRequest<I>>,
    ) -> Result<Container<I>, Error> {
        let request = request.with_env_var("ZK_SERVER", self.connect_string());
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

    /// `volumes_from` is the id of a container whose data the server takes over.
    async fn start_server(
        &self,
        id: u8,
        member_ids: &[u8],
        image: &ImageName,
        volumes_from: Option<&str>,
    ) -> Result<ServerContainer, Error> {
        let fixed_address = Some(self.network.server_address(id));
        let server_lines: Vec<_> = member_ids.iter().map(|&id| self.server_line(id)).collect();
        let volumes_from = volumes_from.map(|container| vec![container.to_owned()]);
        let mut request = ZooKeeper { fixed_address }
            .with_name(&image.name)
            .with_tag(&image.tag)
            .with_hostname(format!("zoo{id}"))
            .with_env_var("ZOO_MY_ID", id.to_string())
            .with_env_var("ZOO_SERVERS", server_lines.join(" "))
            .with_env_var("ZOO_CFG_EXTRA", self.settings.config_lines.join(" "))
            .with_env_var("ZOO_STANDALONE_ENABLED", "false")
            // All clients on the host have the same address.
            .with_env_var("ZOO_MAX_CLIENT_CNXNS", "0")
            .with_env_var("ZOO_4LW_COMMANDS_WHITELIST", "*")
            .with_host_config_modifier(move |host| {
                host.volumes_from.clone_from(&volumes_from);
                host.publish_all_ports = Some(false);
            });
        for (name, value) in &self.settings.env {
            request = request.with_env_var(name, value);
        }
        Ok(ServerContainer {
            container: Container::start_on_network(&self.network, request, fixed_address).await?,
            image: image.clone(),
        })
    }

    async fn not_serving_error(&self, id: u8) -> Error {
        Error::NotServing {
            server: id,
            seconds: SERVING_TIMEOUT.as_secs(),
            log: self.server(id).log_tail().await,
        }
    }
}
