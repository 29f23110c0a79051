//! The host of the Docker engine, where the test process reaches published ports.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

use testcontainers::bollard::models::PortBinding;
use testcontainers::{GenericImage, ImageExt, TestcontainersError};
use tokio::net::lookup_host;

use super::Error;
use super::builder::ImageName;
use super::network::Network;

#[derive(Debug, Clone, Copy)]
pub(super) enum EngineHost {
    /// The engine publishes ports on the machine of the test process, as Docker Desktop does too.
    Local,
    /// The engine is on another machine, or outside the container of the test process.
    Remote(IpAddr),
}

impl EngineHost {
    /// `testcontainers` reports the host only for an existing container, and a server needs the
    /// host before its creation. So this starts a container of `image` that exits at once.
    pub(super) async fn detect(image: &ImageName, network: &Network) -> Result<Self, Error> {
        let request = GenericImage::new(&image.name, &image.tag)
            .with_entrypoint("true")
            .with_host_config_modifier(|host| {
                host.network_mode = Some("none".to_owned());
                host.publish_all_ports = Some(false);
            });
        let probe = network.start_container(request).await?;
        let name = probe.get_host().await?.to_string();
        probe.rm().await?;

        let address = resolve_host(&name).await.map_err(|error| {
            TestcontainersError::other(format!("cannot resolve the engine's host {name}: {error}"))
        })?;
        // A process can bind only the addresses of its own machine.
        Ok(match UdpSocket::bind((address, 0)) {
            Ok(_) => Self::Local,
            Err(_) => Self::Remote(address),
        })
    }

    pub(super) fn address(self) -> IpAddr {
        match self {
            Self::Local => Ipv4Addr::LOCALHOST.into(),
            Self::Remote(address) => address,
        }
    }

    pub(super) fn port_binding(self, port: u16) -> PortBinding {
        let host_ip = match self {
            Self::Local => Some(self.address().to_string()),
            // Behind NAT, the engine cannot bind the address to which the test process connects.
            Self::Remote(_) => None,
        };
        PortBinding {
            host_ip,
            host_port: Some(port.to_string()),
        }
    }
}

/// Prefers IPv4, because some engines publish no ports on IPv6.
async fn resolve_host(name: &str) -> io::Result<IpAddr> {
    let addresses = lookup_host(format!("{name}:0")).await?;
    let address = addresses.min_by_key(SocketAddr::is_ipv6);
    Ok(address.ok_or(io::ErrorKind::NotFound)?.ip())
}
