//! Servers in Docker containers, on top of [`testcontainers`].
//!
//! [`ZooKeeper`] is the image of one server. An [`Ensemble`] runs several servers, each with a
//! fixed address on a private network, and makes machines and networks fail. Other containers can
//! join this network: see [`Ensemble::start_container`].
//!
//! ```no_run
//! # tokio::runtime::Runtime::new().unwrap().block_on(async {
//! use zk_testkit::container::Ensemble;
//!
//! let ensemble = Ensemble::builder().servers(3).image("zookeeper", "3.9").start().await?;
//! let zk = ensemble.client().await?;
//! zk.create("/a", "1").await?;
//!
//! let leader = ensemble.leader().await?;
//! ensemble.server(leader).kill().await?;
//! zk.with_retry(Default::default()).set("/a", "2").await?; // the other two servers elect a leader
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! # }).unwrap();
//! ```
//!
//! # What it needs
//!
//! - A Docker engine at `DOCKER_HOST`, or at the local socket. It pulls missing images.
//! - For an ensemble: Linux, where the host can connect to the addresses of containers.
//! - For [`Container::drop_packets_to`], an image with the tool `arp`, such as `busybox`: see
//!   [`Builder::network_tools_image`].
//!
//! Dropping an [`Ensemble`] removes its containers, their volumes and the network. Like all
//! containers of `testcontainers`, it must be dropped inside a tokio runtime.
//!
//! A test that is killed leaves its containers behind. These commands remove them:
//!
//! ```sh
//! docker rm --force --volumes $(docker ps --all --quiet --filter label=zk-testkit)
//! docker network prune --filter label=zk-testkit
//! ```

mod builder;
mod ensemble;
mod handle;
mod image;
mod network;

use std::time::Duration;

use testcontainers::{TestcontainersError, bollard};

pub use builder::Builder;
pub use ensemble::Ensemble;
pub use handle::Container;
pub use image::ZooKeeper;
pub use testcontainers;

/// Marks the containers and the network of an ensemble. Its value is the name of the network.
const ENSEMBLE_LABEL: &str = "zk-testkit";
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Errors of ensembles in containers.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The Docker engine rejected a request, or cannot be reached.
    #[error("Docker: {0}")]
    Docker(#[from] TestcontainersError),
    /// A server did not serve clients in time. Contains the end of its log.
    #[error("server {server} does not serve clients after {seconds} s:\n{log}")]
    NotServing {
        /// The id of the server.
        server: u8,
        /// The time that it had.
        seconds: u64,
        /// The last lines of its log.
        log: String,
    },
    /// A client could not connect.
    #[error(transparent)]
    Client(#[from] zk_client::Error),
}

impl From<bollard::errors::Error> for Error {
    fn from(error: bollard::errors::Error) -> Self {
        Self::Docker(TestcontainersError::other(error))
    }
}

/// Completes a future inside `drop`, where the runtime of the test may have no free thread.
fn block_on_other_thread<T: Send>(future: impl Future<Output = T> + Send) -> Option<T> {
    let run = || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        Some(runtime.enable_all().build().ok()?.block_on(future))
    };
    std::thread::scope(|scope| scope.spawn(run).join().ok()?)
}
