//! Runs the conformance suite of the recipes with a fault at each request and each await.
#![expect(clippy::unwrap_used, reason = "a test")]

#[path = "../recipes/tests/conformance/suite/mod.rs"]
mod suite;

use zk_tests::{ServerKind, ServerProcess, ServerSettings};

#[test]
fn every_recipe_follows_every_rule_on_our_server() {
    check_all_recipes(ServerKind::Ours);
}

#[test]
fn every_recipe_follows_every_rule_on_apaches_server() {
    check_all_recipes(ServerKind::Apache);
}

fn check_all_recipes(kind: ServerKind) {
    let directory = tempfile::tempdir().unwrap();
    let timeout_ms = suite::SESSION_TIMEOUT.as_millis().to_string();
    let settings = ServerSettings::new(directory.path())
        .set("forceSync", "no")
        .set("maxSessionTimeout", &timeout_ms)
        .with_system_property("zookeeper.enforceQuota", "true")
        .with_system_property("znode.container.checkIntervalMs", &timeout_ms);
    let server = ServerProcess::start(kind, &settings);
    suite::check_all_recipes(server.address(), 1);
}
