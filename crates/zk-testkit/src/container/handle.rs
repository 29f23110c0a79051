//! The faults of a container that `testcontainers` does not offer.

use std::net::Ipv4Addr;
use std::ops::Deref;
use std::sync::Arc;

use testcontainers::bollard::models::{
    EndpointIpamConfig, EndpointSettings, NetworkConnectRequest, NetworkDisconnectRequest,
};
use testcontainers::core::WaitFor;
use testcontainers::core::wait::ExitWaitStrategy;
use testcontainers::{ContainerAsync, ContainerRequest, GenericImage, Image, ImageExt};
use tokio::time::sleep;

use super::environment::keeps_containers;
use super::network::Network;
use super::owner::remove_container;
use super::{Error, POLL_INTERVAL, block_on_other_thread};

/// No network card has this address, so nothing receives the frames that are sent to it.
const UNUSED_MAC_ADDRESS: &str = "02:00:00:00:00:00";
/// The number of log lines that are printed after a failure.
const LOG_TAIL_LINES: usize = 40;

/// A container on the network of an [`Ensemble`](super::Ensemble): a server, or an application.
///
/// It dereferences to [`ContainerAsync`], which has `stop`, `start`, `pause`, `unpause` and `exec`.
/// Dropping it removes the container. If the test panics, the end of the log is printed first.
///
/// ```no_run
/// # use zk_testkit::container::{Ensemble, Error, testcontainers};
/// # async fn doc(ensemble: Ensemble) -> Result<(), Error> {
/// let image = testcontainers::GenericImage::new("my-app", "latest");
/// let app = ensemble.start_container(image).await?;
/// app.pause().await?; // as in a long garbage collection
/// app.unpause().await?;
/// app.drop_packets_to(ensemble.server(1)).await?;
/// app.kill().await?;
/// assert_eq!(app.wait_for_exit().await?, 137);
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Container<I: Image = GenericImage> {
    // Fields drop in this order, and Docker removes only networks without containers.
    inner: ContainerAsync<I>,
    network: Arc<Network>,
    fixed_address: Option<Ipv4Addr>,
}

impl<I: Image> Container<I> {
    pub(super) async fn start_on_network(
        network: &Arc<Network>,
        request: ContainerRequest<I>,
        fixed_address: Option<Ipv4Addr>,
    ) -> Result<Self, Error> {
        let request = request.with_network(&network.name);
        let container = Self {
            inner: network.start_container(request).await?,
            network: Arc::clone(network),
            fixed_address,
        };
        if fixed_address.is_some() {
            container.disconnect().await?;
            container.reconnect().await?;
        }
        Ok(container)
    }

    /// Ends all processes at once, as `kill -9` does. The files stay for the next `start`.
    ///
    /// # Errors
    /// [`Error::Docker`].
    pub async fn kill(&self) -> Result<(), Error> {
        // `stop_with_timeout` sends SIGTERM first, even with a timeout of zero.
        self.network.docker.kill_container(self.id(), None).await?;
        // Docker may still report the container as running when it has sent the signal.
        self.wait_for_exit().await.map(|_| ())
    }

    /// Removes the container from the network, as if its cable were pulled.
    ///
    /// Docker also withdraws the published ports, so the test process may see its connections
    /// close. For a server that keeps them open and sends nothing, use `pause`.
    ///
    /// # Errors
    /// [`Error::Docker`].
    pub async fn disconnect(&self) -> Result<(), Error> {
        let request = NetworkDisconnectRequest {
            container: self.id().to_owned(),
            force: None,
        };
        let (docker, network) = (&self.network.docker, &self.network.name);
        Ok(docker.disconnect_network(network, request).await?)
    }

    /// Ends a [`disconnect`](Self::disconnect). A server keeps its address and its published port.
    /// An application may get another address, as after a restart.
    ///
    /// # Errors
    /// [`Error::Docker`].
    pub async fn reconnect(&self) -> Result<(), Error> {
        let request = NetworkConnectRequest {
            container: self.id().to_owned(),
            endpoint_config: self.fixed_address.map(|address| EndpointSettings {
                ipam_config: Some(EndpointIpamConfig {
                    ipv4_address: Some(address.to_string()),
                    ..EndpointIpamConfig::default()
                }),
                ..EndpointSettings::default()
            }),
        };
        let (docker, network) = (&self.network.docker, &self.network.name);
        Ok(docker.connect_network(network, request).await?)
    }

    /// Drops everything that this container sends to another one. The other direction still works.
    ///
    /// Lasts until [`stop_dropping_packets`](Self::stop_dropping_packets), or until the container
    /// restarts. The test process can still reach both.
    ///
    /// # Errors
    /// [`Error::Docker`].
    pub async fn drop_packets_to(&self, receiver: &Container<impl Image>) -> Result<(), Error> {
        let address = match receiver.fixed_address {
            Some(address) => address.into(),
            None => receiver.get_bridge_ip_address().await?,
        };
        let script = format!("arp -s {address} {UNUSED_MAC_ADDRESS}");
        self.run_network_tool(&script).await
    }

    /// Ends each [`drop_packets_to`](Self::drop_packets_to) of this container.
    ///
    /// # Errors
    /// [`Error::Docker`].
    pub async fn stop_dropping_packets(&self) -> Result<(), Error> {
        self.run_network_tool("ip neigh flush nud permanent").await
    }

    /// Waits until the container has ended, and returns its exit code. After SIGKILL it is 137.
    ///
    /// # Errors
    /// [`Error::Docker`].
    pub async fn wait_for_exit(&self) -> Result<i64, Error> {
        loop {
            if let Some(code) = self.exit_code().await? {
                return Ok(code);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The standard output and then the standard error, also from before restarts.
    ///
    /// # Errors
    /// [`Error::Docker`].
    pub async fn log(&self) -> Result<String, Error> {
        let streams = [self.stdout_to_vec().await?, self.stderr_to_vec().await?];
        Ok(String::from_utf8_lossy(&streams.concat()).into_owned())
    }

    /// Removes the container, even if the user keeps those that are left at the end of a test.
    pub(super) fn remove(self) {
        if !keeps_containers() {
            // Dropping it does that.
            return;
        }
        let removal = remove_container(&self.network.docker, self.id());
        if let Some(Err(error)) = block_on_other_thread(removal) {
            eprintln!("cannot remove the container {:.12}: {error}", self.id());
        }
    }

    pub(super) async fn log_tail(&self) -> String {
        let log = self.log().await.unwrap_or_else(|error| error.to_string());
        let skipped = log.lines().count().saturating_sub(LOG_TAIL_LINES);
        log.split_inclusive('\n').skip(skipped).collect()
    }

    /// Runs a shell command as root on the container's network interface. A second container runs
    /// the command, so this container needs neither tools nor privileges.
    ///
    /// A stopped container sends nothing, and gets a new interface when it starts.
    async fn run_network_tool(&self, script: &str) -> Result<(), Error> {
        if !self.is_running().await? {
            return Ok(());
        }
        let image = &self.network.tools_image;
        let network_mode = format!("container:{}", self.id());
        let tool = GenericImage::new(&image.name, &image.tag)
            .with_entrypoint("sh")
            .with_wait_for(WaitFor::exit(ExitWaitStrategy::new().with_exit_code(0)))
            .with_cmd(["-c", script])
            .with_user("0")
            .with_cap_add("NET_ADMIN")
            // `with_network` would create a network of this name.
            .with_host_config_modifier(move |host| {
                host.network_mode = Some(network_mode.clone());
                host.publish_all_ports = Some(false);
            });
        Ok(self.network.start_container(tool).await?.rm().await?)
    }
}

impl<I: Image> Deref for Container<I> {
    type Target = ContainerAsync<I>;

    fn deref(&self) -> &Self::Target {
        &self.inner
    }
}

impl<I: Image> Drop for Container<I> {
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Some(log) = block_on_other_thread(self.log_tail())
        {
            match self.fixed_address {
                Some(address) => eprintln!("--- log of the server at {address}\n{log}"),
                None => eprintln!("--- log of the container {:.12}\n{log}", self.id()),
            }
        }
    }
}
