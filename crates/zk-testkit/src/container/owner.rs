//! The label that proves which ensemble a container or a network belongs to.
//!
//! The name of a network proves nothing, because the next ensemble on that subnet gets it too.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;
use std::time::Duration;

use futures::future::join_all;
use testcontainers::bollard::Docker;
use testcontainers::bollard::errors::Error as DockerError;
use testcontainers::bollard::models::ContainerSummary;
use testcontainers::bollard::query_parameters::{
    ListContainersOptionsBuilder, ListNetworksOptionsBuilder, RemoveContainerOptionsBuilder,
};

/// Its value is an [`OwnerId`].
pub(super) const OWNER_LABEL: &str = "zk-testkit.owner";
/// The engine finishes the creation of a container even if the request was dropped.
pub(super) const CREATION_TIME_MAX: Duration = Duration::from_secs(2);

/// The random id of one ensemble.
#[derive(Debug, Clone, Copy)]
pub(super) struct OwnerId(u64);

impl OwnerId {
    pub(super) fn random() -> Self {
        Self(rand::random())
    }

    /// The containers with this label, whether they run or not.
    pub(super) async fn list_containers(
        self,
        docker: &Docker,
    ) -> Result<Vec<ContainerSummary>, DockerError> {
        let options = ListContainersOptionsBuilder::new().all(true);
        let options = options.filters(&[self.label_filter()].into());
        docker.list_containers(Some(options.build())).await
    }

    /// Removes the containers with this label, their volumes, and the network.
    pub(super) async fn remove_all(self, docker: &Docker) -> Result<(), DockerError> {
        let containers = self.list_containers(docker).await?;
        let ids = containers
            .iter()
            .filter_map(|container| container.id.as_deref());
        for removed in join_all(ids.map(|id| remove_container(docker, id))).await {
            removed?;
        }

        let options = ListNetworksOptionsBuilder::new().filters(&[self.label_filter()].into());
        let networks = docker.list_networks(Some(options.build())).await?;
        for id in networks.into_iter().filter_map(|network| network.id) {
            docker.remove_network(&id).await?;
        }
        Ok(())
    }

    fn label_filter(self) -> (&'static str, Vec<String>) {
        ("label", vec![format!("{OWNER_LABEL}={self}")])
    }
}

impl fmt::Display for OwnerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for OwnerId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        u64::from_str_radix(text, 16).map(Self)
    }
}

/// Removes a container with its volumes, if it exists.
pub(super) async fn remove_container(docker: &Docker, name: &str) -> Result<(), DockerError> {
    let options = RemoveContainerOptionsBuilder::new().force(true).v(true);
    match docker.remove_container(name, Some(options.build())).await {
        // It is gone (404), or the engine is already removing it (409).
        Err(DockerError::DockerResponseServerError {
            status_code: 404 | 409,
            ..
        }) => Ok(()),
        removed => removed,
    }
}
