//! The network of an ensemble. `testcontainers` cannot choose a subnet, which fixed addresses need.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicUsize, Ordering};

use testcontainers::bollard::Docker;
use testcontainers::bollard::errors::Error as DockerError;
use testcontainers::bollard::models::{Ipam, IpamConfig, NetworkCreateRequest};
use testcontainers::runners::AsyncRunner;
use testcontainers::{ContainerAsync, ContainerRequest, Image, ImageExt};
use tokio::time::sleep;

use super::builder::ImageName;
use super::environment::{connect_to_engine, keeps_containers};
use super::owner::{CREATION_TIME_MAX, OWNER_LABEL, OwnerId};
use super::reaper::ReaperProcess;
use super::{ENSEMBLE_LABEL, Error, block_on_other_thread};
use crate::port::{PORTS, ReservedPort};

/// The number of subnets with 256 addresses in 198.18.0.0/15. This range is reserved for tests of
/// networks (RFC 2544).
const SUBNET_COUNT: u32 = 512;
/// Each subnet has its own range of published ports. Docker frees the port of a stopped server, but
/// keeps the subnet. So no other ensemble takes that port, even from another machine.
const PORTS_PER_SUBNET: u16 = 32;
/// Docker gives the lowest free addresses to other containers, so the servers use higher ones.
const SERVER_ADDRESS_OFFSET: u8 = 100;

/// A private network with its own subnet. Dropping this removes the network, and what is left of
/// its containers. The reaper does that if the process ends first.
#[derive(Debug)]
pub(super) struct Network {
    pub(super) docker: Docker,
    pub(super) name: String,
    pub(super) tools_image: ImageName,
    owner: OwnerId,
    /// `None` if the user keeps the containers.
    reaper: Option<ReaperProcess>,
    subnet: Ipv4Addr,
    first_port: u16,
    tried_port_count: AtomicUsize,
    /// The starts of containers that are under way, or whose future was dropped.
    unfinished_starts: AtomicUsize,
}

impl Network {
    /// Creates a network on a free subnet.
    pub(super) async fn create(owner: OwnerId, tools_image: ImageName) -> Result<Self, Error> {
        let docker = connect_to_engine().await?;
        // A missing engine gives its own error here, and not one about the reaper.
        docker.ping().await?;
        let reaper = if keeps_containers() {
            None
        } else {
            Some(ReaperProcess::start(owner).await?)
        };
        let mut attempts = 0;
        loop {
            let index = std::process::id().wrapping_add(attempts) % SUBNET_COUNT;
            let subnet = Ipv4Addr::from_bits(Ipv4Addr::new(198, 18, 0, 0).to_bits() + (index << 8));
            let name = format!("{ENSEMBLE_LABEL}-{subnet}");
            match docker
                .create_network(create_network_request(&name, subnet, owner))
                .await
            {
                Ok(_) => {
                    let index = u16::try_from(index).expect("the index is below SUBNET_COUNT");
                    return Ok(Self {
                        docker,
                        name,
                        tools_image,
                        owner,
                        reaper,
                        subnet,
                        first_port: PORTS.start + index * PORTS_PER_SUBNET,
                        tried_port_count: AtomicUsize::new(0),
                        unfinished_starts: AtomicUsize::new(0),
                    });
                }
                // Another network has the subnet (403) or the name (409).
                Err(DockerError::DockerResponseServerError {
                    status_code: 403 | 409,
                    ..
                }) if attempts < SUBNET_COUNT => attempts += 1,
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Starts a container that cannot outlast the network. `testcontainers` leaves a container
    /// behind if its start fails or is dropped.
    pub(super) async fn start_container<I: Image>(
        &self,
        request: ContainerRequest<I>,
    ) -> Result<ContainerAsync<I>, Error> {
        self.unfinished_starts.fetch_add(1, Ordering::Relaxed);
        let request = request
            .with_label(ENSEMBLE_LABEL, &self.name)
            .with_label(OWNER_LABEL, self.owner.to_string());
        let started = request.start().await;
        self.unfinished_starts.fetch_sub(1, Ordering::Relaxed);
        Ok(started?)
    }

    async fn remove(&self) -> Result<(), DockerError> {
        if self.unfinished_starts.load(Ordering::Relaxed) > 0 {
            sleep(CREATION_TIME_MAX).await;
        }
        self.owner.remove_all(&self.docker).await
    }

    pub(super) fn server_address(&self, id: u8) -> Ipv4Addr {
        let [a, b, c, _] = self.subnet.octets();
        Ipv4Addr::new(a, b, c, SERVER_ADDRESS_OFFSET + id)
    }

    /// Reserves the subnet's next port that is free on this machine. No port is returned twice, so
    /// the clients of a removed server never reach another server.
    pub(super) fn reserve_port(&self) -> Result<ReservedPort, Error> {
        let first = self.first_port;
        let last = first + PORTS_PER_SUBNET - 1;
        loop {
            let index = self.tried_port_count.fetch_add(1, Ordering::Relaxed);
            let Some(number) = (first..=last).nth(index) else {
                return Err(Error::NoFreePort { first, last });
            };
            if let Ok(port) = ReservedPort::reserve(number) {
                return Ok(port);
            }
        }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        if self.reaper.is_some()
            && let Some(Err(error)) = block_on_other_thread(self.remove())
        {
            eprintln!("cannot remove the network {}: {error}", self.name);
        }
    }
}

fn create_network_request(name: &str, subnet: Ipv4Addr, owner: OwnerId) -> NetworkCreateRequest {
    let labels = [
        (ENSEMBLE_LABEL.to_owned(), name.to_owned()),
        (OWNER_LABEL.to_owned(), owner.to_string()),
    ];
    NetworkCreateRequest {
        name: name.to_owned(),
        ipam: Some(Ipam {
            config: Some(vec![IpamConfig {
                subnet: Some(format!("{subnet}/24")),
                ..IpamConfig::default()
            }]),
            ..Ipam::default()
        }),
        labels: Some(labels.into()),
        ..NetworkCreateRequest::default()
    }
}
