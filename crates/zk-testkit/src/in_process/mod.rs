//! Servers in the test process. Only this part of the kit depends on the server, which needs Unix.

mod ensemble;
mod example;
mod leaks;
mod run;
mod server;

pub use ensemble::{Ensemble, EnsembleBuilder, Member};
pub use example::run_example;
pub use leaks::CLEANUP_TIMEOUT;
pub use run::{run, run_with_leak_check};
pub use server::{Error, TestServer};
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
pub use zk_testkit_macros::test;
