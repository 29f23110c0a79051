//! Runs the suite against our server and against Apache's.

use zk_tests::{ServerKind, ServerProcess, ServerSettings};

use super::users::jaas_text;
use super::{SESSION_TIMEOUT, check_all_recipes};

const SASL_PROVIDER: &str = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider";

#[test]
fn every_recipe_follows_every_rule_on_our_server() {
    check_server(ServerKind::Ours);
}

#[test]
fn every_recipe_follows_every_rule_on_apaches_server() {
    check_server(ServerKind::Apache);
}

fn check_server(kind: ServerKind) {
    let directory = tempfile::tempdir().unwrap();
    let timeout_ms = SESSION_TIMEOUT.as_millis().to_string();
    let jaas = directory.path().join("jaas.conf");
    std::fs::write(&jaas, jaas_text()).unwrap();
    let settings = ServerSettings::new(directory.path())
        .set("authProvider.1", SASL_PROVIDER)
        .with_system_property("java.security.auth.login.config", jaas.to_str().unwrap())
        .set("forceSync", "no")
        .set("maxSessionTimeout", &timeout_ms)
        .with_system_property("zookeeper.enforceQuota", "true")
        .with_system_property("znode.container.checkIntervalMs", &timeout_ms);
    let server = ServerProcess::start(kind, &settings);
    check_all_recipes(server.address(), kind == ServerKind::Ours);
}
