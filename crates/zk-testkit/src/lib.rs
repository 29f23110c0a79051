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
//! - [`#[zk_testkit::test]`](macro@test) gives a test its own server and client, or a client on an
//!   ensemble in containers that all tests share.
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
//! The servers in the test process need the default feature `in-process`, and Linux or macOS. They
//! have their own threads, so they also work in a `static`. They raise the soft limit of open files
//! of the process. The feature `tls` adds TLS to them, and chooses no crypto provider for rustls.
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
#[cfg(any(feature = "container", all(feature = "in-process", unix)))]
mod leaks;
mod port;
mod proxy;
#[doc(hidden)]
pub mod raw;
#[cfg(any(feature = "container", all(feature = "in-process", unix)))]
mod test_runtime;

#[cfg(all(feature = "in-process", unix))]
pub use in_process::*;
#[cfg(any(feature = "container", all(feature = "in-process", unix)))]
pub use leaks::CLEANUP_TIMEOUT;
pub use port::ReservedPort;
pub use proxy::{
    Direction, FaultHandle, FaultProxy, Frame, FrameContent, PauseFramesGuard,
    RefuseConnectionsGuard, StallConnectionsGuard,
};
pub use zk_proto::{ErrorCode, OpCode};
/// Turns an `async` function into a test that has its own client.
///
/// The root path of the client is a znode with the name of the function. The function can also take
/// the [`TestServer`], to cause faults or to connect more clients. It can return a `Result`, like
/// any other test.
///
/// With the option `check_leaks`, the test fails if it leaves znodes, watches or sessions behind.
/// They may still be deleted in the background during the next 10 s. The server always deletes
/// empty containers, such as the directory of a lock, at once and not after a minute.
///
/// ```test_harness
/// use zk_client::Client;
/// use zk_testkit::TestServer;
///
/// #[zk_testkit::test]
/// async fn a_counter_begins_at_zero(zk: Client) -> zk_client::Result<()> {
///     zk.create("/counter", "0").await?;
///     assert_eq!(zk.get("/counter").await?.data, "0");
///     Ok(())
/// }
///
/// #[zk_testkit::test(check_leaks)]
/// async fn an_expired_session_loses_its_ephemerals(zk: Client, server: &TestServer) {
///     zk.create("/member", "").ephemeral().await.unwrap();
///     server.expire_session(zk.session().id()).await.unwrap();
///     assert!(zk.with_retry(Default::default()).exists("/member").await.unwrap().is_none());
/// }
/// ```
///
/// # In containers
///
/// With the option `container`, which needs that feature, the client has a new root on an ensemble
/// in Docker that all tests share. The function can also take the `container::SharedEnsemble`.
/// `container = …` takes a `container::Builder` for another image or other settings.
/// `check_leaks` then checks the znodes below the root, but no watches and sessions.
///
/// ```no_run
/// # #[cfg(feature = "container")]
/// # mod doc {
/// use zk_client::Client;
/// use zk_testkit::container::{Builder, Ensemble};
///
/// fn ensemble() -> Builder {
///     Ensemble::builder().image("zk-server", "latest")
/// }
///
/// #[zk_testkit::test(container = ensemble(), check_leaks)]
/// async fn a_znode_can_be_deleted(zk: Client) -> zk_client::Result<()> {
///     zk.create("/a", "").await?;
///     zk.delete("/a").await
/// }
/// # }
/// ```
#[cfg(any(feature = "container", all(feature = "in-process", unix)))]
pub use zk_testkit_macros::test;

/// Builds a client on the runtime of the test. The client uses the test's clock, and on a runtime
/// with one thread it works only while the test waits. It ends with that runtime, so tests cannot
/// share it through a `static`.
///
/// # Panics
/// Outside of a Tokio runtime.
pub fn client_builder() -> zk_client::ClientBuilder {
    zk_client::Client::builder().runtime(tokio::runtime::Handle::current())
}
