//! The lines of `conf` that Apache's server lacks. `zk doctor` checks and compares them.
//!
//! A caller without a login can read them. So each line is listed here, and a secret shows only
//! whether it is set.

use std::fmt::{Display, Write as _};

use zk_proto::SessionId;
use zk_proto::quorum::{HistoryStatus, HistoryTag};
use zk_server_core::SessionPasswords;
use zk_survey::EXTRA_SETTING_PREFIX;

use crate::clock::wall_ms;
use crate::config::Config;
use crate::context::ServerContext;
use crate::limits::process_limit::memory_limit_bytes;

#[derive(Default)]
struct SettingLines(String);

impl SettingLines {
    fn add(&mut self, name: &str, value: impl Display) {
        _ = writeln!(self.0, "{EXTRA_SETTING_PREFIX}{name}={value}");
    }

    /// Some tools reject a line without a value.
    fn add_or_none(&mut self, name: &str, value: Option<impl Display>) {
        match value {
            Some(value) => self.add(name, value),
            None => self.add(name, "none"),
        }
    }
}

pub(super) fn render(server: &ServerContext, history: Option<HistoryStatus>) -> String {
    let mut lines = SettingLines::default();
    lines.add("instanceId", server.instance_id);
    let tag = history.and_then(|history| history.tag);
    if let Some(tag) = tag.filter(HistoryTag::is_final) {
        lines.add("clusterId", tag.id);
    }
    let config = &server.config;
    if let (Some(membership), Some(peers)) = (&config.membership, &server.peers) {
        let ignored: Vec<_> = peers
            .ignored_servers(&membership.ensemble)
            .iter()
            .map(ToString::to_string)
            .collect();
        if !ignored.is_empty() {
            lines.add("ignoredServers", ignored.join(","));
        }
        lines.add("lineAtStart", membership.own_server());
    }
    // Without these lines, `zk doctor` reports that it could not make the check.
    if let Some([data, log]) = server.disk_monitor.file_system_kinds() {
        lines.add("dataDirFileSystem", data);
        lines.add("dataLogDirFileSystem", log);
    }
    if let Some(limit_bytes) = memory_limit_bytes() {
        lines.add("memoryBytesMax", limit_bytes);
    }
    lines.add("timeMs", wall_ms());
    let addresses = server.client_ports.local_addrs();
    let [ordinary, secure] = addresses.map(|address| Some(address?.ip()));
    lines.add_or_none("clientPortAddress", ordinary);
    lines.add_or_none("secureClientPortAddress", secure);
    add_behavior(config, &mut lines);
    add_protections(config, &mut lines);
    lines.0
}

fn add_behavior(config: &Config, lines: &mut SettingLines) {
    let core = &config.core;
    let quorum = &config.quorum;
    let storage = &config.storage;
    lines.add("forceSync", if storage.force_sync { "yes" } else { "no" });
    lines.add("snapshot.trust.empty", storage.trusts_empty_snapshot);
    lines.add("txnLog.acceptHoles", storage.accepts_log_holes);
    lines.add("digest.enabled", core.digest);
    lines.add("jute.maxbuffer", config.limits.frame_bytes_max);
    lines.add("txnBytesMax", core.limits.txn_bytes_max);
    lines.add_or_none("observerMasterPort", quorum.observer_master_port);
    lines.add("extendedTypesEnabled", core.extended_types);
    lines.add("enforceQuota", core.enforce_quota);
    lines.add("keeper.featureFlags", core.announces_keeper_features);
    lines.add("reconfigEnabled", core.reconfig_enabled);
    lines.add("localSessionsEnabled", quorum.has_local_sessions);
    lines.add(
        "localSessionsUpgradingEnabled",
        quorum.upgrades_local_sessions,
    );
    lines.add("readonlymode.enabled", config.read_only_mode_enabled);
    lines.add("failover.timeoutMs", quorum.failover_timeout.as_millis());
    lines.add("audit.enable", core.is_audited);
    lines.add("exportsMetrics", config.metrics.is_enabled);
}

fn add_protections(config: &Config, lines: &mut SettingLines) {
    let auth = &config.core.auth;
    let admin = &config.admin;
    let client_port = &config.client_port;
    lines.add("skipACL", if config.core.skip_acl { "yes" } else { "no" });
    let schemes = Some(auth.enforced_schemes.join(","));
    lines.add_or_none(
        "enforce.auth.schemes",
        schemes.filter(|schemes| !schemes.is_empty()),
    );
    let algorithm = format!("{:?}", auth.digest_algorithm).to_uppercase();
    lines.add("DigestAuthenticationProvider.digestAlg", algorithm);
    lines.add(
        "hasSuperUser",
        auth.super_digest.is_some() || !auth.super_users.is_empty(),
    );
    let ignored = Some(config.ignored_protections.join(","));
    lines.add_or_none(
        "ignoredProtections",
        ignored.filter(|keys| !keys.is_empty()),
    );
    lines.add("acceptsSasl", config.sasl.clients.is_some());
    let session_passwords = match config.core.session_passwords {
        SessionPasswords::APACHE_FOR_ALL => "apache",
        SessionPasswords::RANDOM => "random",
        passwords => {
            // This shows different secrets. Each client receives a whole password anyway.
            let [first, second, ..] = passwords.password_of(SessionId(0));
            &format!("secret-{first:02x}{second:02x}")
        }
    };
    lines.add("sessionPasswords", session_passwords);
    let client_auth = format!("{:?}", client_port.tls.client_auth).to_lowercase();
    lines.add("ssl.clientAuth", client_auth);
    lines.add("sslQuorum", config.quorum.dials_tls);
    let is_admin_exposed = admin.is_enabled && !admin.is_private();
    lines.add(
        "exposesAdminWithoutTls",
        is_admin_exposed && !admin.forces_https,
    );
    lines.add("4lw.commands.whitelist", &client_port.four_letter_words);
}
