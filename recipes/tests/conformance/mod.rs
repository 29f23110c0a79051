//! Runs the conformance suite with a sample of the faults. `tests/conformance.rs` in the root of
//! the repository causes all of them, on our server and on Apache's.
#![expect(clippy::unwrap_used, reason = "a test")]

mod suite;

use std::time::Duration;

use zk_testkit::TestServer;

#[tokio::test]
async fn every_recipe_follows_every_rule() {
    let server = TestServer::start_with(|config| {
        config.core.tick = Duration::from_secs(2);
        config.core.session_timeout_max = suite::SESSION_TIMEOUT;
        config.core.extended_types = true;
        config.core.enforce_quota = true;
        config.core.reaper.check_interval = suite::SESSION_TIMEOUT;
    });
    let server = server.await.unwrap();
    let address = server.address();
    let suite = tokio::task::spawn_blocking(move || suite::check_all_recipes(address, 7));
    suite.await.unwrap();
}
