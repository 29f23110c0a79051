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
//!   The engine can be Docker Desktop, rootless, or on another machine.
//! - For an engine with TLS (`DOCKER_TLS_VERIFY=1`), the feature `container-tls-ring` or
//!   `container-tls-aws-lc`. Choose the crypto provider that your application gives to rustls.
//!   The kit refuses any other value of that variable.
//! - For [`Container::drop_packets_to`], an image with the tool `arp`, such as `busybox`: see
//!   [`Builder::network_tools_image`].
//!
//! # Addresses
//!
//! The test process needs no route to the containers. Each server publishes its client port on the
//! engine's host, and [`Ensemble::connect_string`] lists these ports. Other containers use
//! [`Ensemble::internal_connect_string`].
//!
//! A local engine publishes the ports on `127.0.0.1`. A remote engine publishes them on all its
//! addresses, and its firewall must allow the ports 10000 to 26383. Each ensemble has 32 of these
//! ports, and uses one for each server that it starts or adds.
//!
//! `/zookeeper/config` lists the internal addresses. Without a route to them, a client with
//! `follow_members` reaches only the servers of its connect string.
//!
//! # Sharing an ensemble
//!
//! A start takes seconds. Tests without faults share one ensemble through
//! [`#[zk_testkit::test(container)]`](macro@crate::test) or [`Builder::start_shared`], and each
//! gets its own root. Test processes find the ensemble through a file in the temporary directory.
//! They share it if they have the same settings, image, engine and home directory.
//!
//! # Cleanup
//!
//! Dropping an [`Ensemble`] removes its containers, their volumes and the network. Like all
//! containers of `testcontainers`, it must be dropped inside a tokio runtime.
//!
//! Each ensemble also has a detached process, `zk-testkit-reaper`, which is the test binary itself.
//! It removes the ensemble a few seconds after the end of the test process, also after Ctrl-C or
//! SIGKILL, and if the ensemble is in a `static`. With `TESTCONTAINERS_COMMAND=keep`, all stays.
//!
//! Containers also stay if the reaper ends together with the tests, as when those run in a
//! container that ends and the engine is outside of it. These commands remove all that is left:
//!
//! ```sh
//! docker rm --force --volumes $(docker ps --all --quiet --filter label=zk-testkit)
//! docker network prune --filter label=zk-testkit
//! ```

mod builder;
mod directory;
mod engine;
mod ensemble;
mod environment;
mod handle;
mod image;
mod network;
mod owner;
mod reaper;
mod shared;
mod users;

use std::net::SocketAddr;
use std::time::Duration;

use testcontainers::{TestcontainersError, bollard};

pub use builder::Builder;
pub use ensemble::Ensemble;
pub use handle::Container;
pub use image::ZooKeeper;
pub use shared::{SharedEnsemble, run_shared};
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
    /// All ports that this ensemble can publish are taken.
    #[error("no port from {first} to {last} is left for a server: free some, or use fewer servers")]
    #[non_exhaustive]
    NoFreePort {
        /// The first port of the ensemble.
        first: u16,
        /// The last port of the ensemble.
        last: u16,
    },
    /// The container of a server has ended.
    #[error("server {server} has exited with the code {code}:\n{log}")]
    #[non_exhaustive]
    Exited {
        /// The id of the server.
        server: u8,
        /// Its exit code.
        code: i64,
        /// The last lines of its log.
        log: String,
    },
    /// A server did not serve clients in time, or the test process cannot reach its port.
    #[error(
        "server {server} does not serve clients at {address} after {seconds} s; if its log shows \
         no problem, check that this process can reach that address:\n{log}"
    )]
    #[non_exhaustive]
    NotServing {
        /// The id of the server.
        server: u8,
        /// Its published client port.
        address: SocketAddr,
        /// The time that it had.
        seconds: u64,
        /// The last lines of its log.
        log: String,
    },
    /// A client could not connect.
    #[error(transparent)]
    Client(#[from] zk_client::Error),
    /// An error of a socket, or of a file through which tests share an ensemble.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The test left znodes behind.
    #[error("left behind: {0}")]
    Leak(String),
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
