//! Runs the conformance suite against our server. `tests/interop` runs it against Apache's.
#![expect(clippy::unwrap_used, reason = "a test")]

mod suite;

use std::time::Duration;

use zk_testkit::TestServer;

#[tokio::test]
async fn every_recipe_follows_every_rule() {
    check_all_recipes(7).await;
}

#[tokio::test]
#[ignore = "long: cargo xtask test sim"]
async fn every_recipe_follows_every_rule_with_a_fault_at_every_point() {
    check_all_recipes(1).await;
}

async fn check_all_recipes(stride: usize) {
    let server = TestServer::start_with(|config| {
        config.core.tick = Duration::from_secs(2);
        config.core.session_timeout_max = suite::SESSION_TIMEOUT;
        config.core.extended_types = true;
        config.core.enforce_quota = true;
        config.core.reaper.check_interval = suite::SESSION_TIMEOUT;
    });
    let server = server.await.unwrap();
    let address = server.address();
    let suite = tokio::task::spawn_blocking(move || suite::check_all_recipes(address, stride));
    suite.await.unwrap();
}
