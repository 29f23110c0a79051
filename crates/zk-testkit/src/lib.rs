//! Tools for tests of ZooKeeper applications: a server in the test process, and faults on demand.
//!
//! ```rust,no_run
//! #[zk_testkit::test]
//! async fn a_znode_keeps_its_data(zk: zk_client::Client) -> zk_client::Result<()> {
//!     zk.create("/a", "hello").await?;
//!     assert_eq!(zk.get("/a").await?.data, "hello");
//!     Ok(())
//! }
//! ```
//!
//! **[The guide]** shows how to test an application with expired sessions and lost replies.
//!
//! [The guide]: https://docs.rs/zk-recipes/latest/zk_recipes/guide/testing/index.html
//!
//! # Overview
//!
//! - [`#[zk_testkit::test]`](macro@test) gives a test its own server and client.
//! - [`TestServer`] is a standalone server in the test process, with data in a temporary directory.
//!   It can expire sessions, and it can list the znodes, watches and sessions that a test leaves
//!   behind.
//! - [`Ensemble`] runs several servers in the test process. It can kill, pause, disconnect, delay
//!   and restart each of them.
//! - [`FaultProxy`] is a proxy between a client and a server. It can drop replies, replace them by
//!   errors, cut or refuse connections, and hold or delay frames. A fault occurs at a chosen
//!   operation, not at a chosen time. The proxy also records the frames.
//! - `container::Ensemble` (feature `container`) runs servers in Docker containers. It can make
//!   machines and networks fail.
//!
//! The first three need the default feature `in-process`, and Linux or macOS. They raise the soft
//! limit of open files of the process. The feature `tls` adds TLS to these servers. No feature
//! chooses a crypto provider for rustls.
//!
//! Everything except the containers listens on free ports of the loopback interface. No test has to
//! sleep until something happens, because there is a future for each of these events.
//!
//! The contents of a frame and the errors of a server show the types of internal crates. These
//! types can change in any release.
#![expect(
    clippy::disallowed_methods,
    reason = "sockets are what this crate is about"
)]

#[cfg(all(feature = "in-process", not(unix)))]
compile_error!(
    "the in-process server of zk-testkit needs Linux or macOS: to run servers in Docker instead, \
     depend on zk-testkit with `default-features = false, features = [\"container\"]`"
);

#[cfg(feature = "container")]
pub mod container;
#[doc(hidden)]
pub mod forwarding;
mod four_letter;
#[cfg(all(feature = "in-process", unix))]
mod in_process;
mod port;
mod proxy;
#[doc(hidden)]
pub mod raw;

#[cfg(all(feature = "in-process", unix))]
pub use in_process::*;
pub use port::ReservedPort;
pub use proxy::{
    Direction, FaultHandle, FaultProxy, Frame, FrameContent, PauseFramesGuard,
    RefuseConnectionsGuard, StallConnectionsGuard,
};
pub use zk_proto::{ErrorCode, OpCode};

/// Builds a client on the runtime of the test. The client uses the test's clock, and on a runtime
/// with one thread it works only while the test waits.
///
/// # Panics
/// Outside of a Tokio runtime.
pub fn client_builder() -> zk_client::ClientBuilder {
    zk_client::Client::builder().runtime(tokio::runtime::Handle::current())
}
