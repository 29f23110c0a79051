//! The configuration file of a server. The operator writes it, and the production code reads and
//! rewrites it.

use std::io;
use std::num::NonZeroU64;
use std::path::Path;

use zk_proto::Zxid;
use zk_proto::quorum::{EnsembleConfig, ServerRole};
use zk_server_core::LocalSessions;
use zk_startup::config::{Config, ConfigSources};
use zk_storage::{FileSystem, atomic};

use super::SimServer;
use super::disk::StorageFailure;
use crate::context::SimContext;
use crate::file_damage::DATA_DIR;
use crate::plan::{WorldPlan, server_line};

const CONFIG_DIR: &str = "/conf";
const CONFIG_FILE: &str = "zoo.cfg";
/// The digest of [`SUPER_USER`](super::SUPER_USER).
const SUPER_DIGEST: &str = "super:lK75jTNcA+U9vtVEw5vB51mj/w4=";

impl SimServer {
    /// Reads the configuration.
    pub(super) fn load_config(
        &self,
        ctx: &SimContext,
        file_system: &dyn FileSystem,
    ) -> Result<Config, StorageFailure> {
        let plan = &ctx.plan;
        if ctx.checker.is_first_server_standalone && self.index == 0 {
            let text = settings_text(plan) + "clientPort=2181\n";
            return self.parse_config(plan, file_system, text.as_bytes());
        }
        let path = Path::new(CONFIG_DIR).join(CONFIG_FILE);
        let Some(text) = atomic::read_if_exists(file_system, &path, usize::MAX)? else {
            let members = self.initial_membership(plan.planted_bug, plan.initial_membership());
            return self.write_config(plan, file_system, &members);
        };
        let config = self.parse_config(plan, file_system, &text)?;
        let members = &config.membership.as_ref().ok_or("no members")?.ensemble;
        // In half of the worlds, the operator configures a removed server like a new one, as
        // Apache's server demands.
        if plan.seed % 2 == 1 && !members.servers().contains_key(&self.id) {
            return self.write_config(plan, file_system, members);
        }
        Ok(config)
    }

    /// Configures these members without a version. A server that is not among them observes them.
    fn write_config(
        &self,
        plan: &WorldPlan,
        file_system: &dyn FileSystem,
        members: &EnsembleConfig,
    ) -> Result<Config, StorageFailure> {
        let mut servers = members.servers().clone();
        (servers.entry(self.id)).or_insert_with(|| server_line(self.id, ServerRole::Observer));
        let members = EnsembleConfig::new(servers, members.hierarchy().cloned(), Zxid::ZERO)?;
        let text = settings_text(plan) + members.to_string().trim_end_matches("version=0");
        // Without reconfigs the file never changes, so it need not be on the disk that fails.
        if plan.has_reconfigs {
            let dir = Path::new(CONFIG_DIR);
            file_system.create_dir_all(dir)?;
            atomic::sync_dir(file_system, Path::new("/"))?;
            atomic::replace_file(file_system, dir, CONFIG_FILE, text.as_bytes())?;
        }
        self.parse_config(plan, file_system, text.as_bytes())
    }

    fn parse_config(
        &self,
        plan: &WorldPlan,
        file_system: &dyn FileSystem,
        text: &[u8],
    ) -> Result<Config, StorageFailure> {
        let path = Path::new(CONFIG_DIR).join(CONFIG_FILE);
        let sources = ConfigSources {
            path: &path,
            text,
            jvm_flags: &[],
            overrides: &[],
        };
        let read_file = |path: &Path| {
            if path.ends_with("myid") {
                return Ok(Some(self.id.to_string()));
            }
            let content = atomic::read_if_exists(file_system, path, usize::MAX);
            let text = content.map_err(io::Error::other)?.map(String::from_utf8);
            text.transpose().map_err(io::Error::other)
        };
        let mut config = Config::parse(&sources, read_file)?.config;
        config.file = Some(path);
        // No key can make these limits as low as a world needs them.
        config.core.turn_steps = plan.turn_steps;
        config.core.long_write_steps = plan.turn_steps.max(100);
        if let Some(bytes) = plan.txn_bytes_max {
            config.core.limits.txn_bytes_max = bytes;
        }
        Ok(config)
    }
}

/// The lines of `zoo.cfg` that all servers of a world share.
fn settings_text(plan: &WorldPlan) -> String {
    let log_bytes_max = plan.disk.log_bytes_max.map_or(0, NonZeroU64::get);
    let leader_serves = if plan.leader_serves { "yes" } else { "no" };
    let has_local_sessions = plan.local_sessions != LocalSessions::Off;
    let upgrades_sessions = plan.local_sessions == LocalSessions::WithUpgrade;
    let mut lines = vec![
        format!("dataDir={DATA_DIR}"),
        format!("tickTime={}", plan.tick.as_millis()),
        format!("initLimit={}", plan.init_limit),
        format!("syncLimit={}", plan.sync_limit),
        format!("reconfigEnabled={}", plan.has_reconfigs),
        format!("leaderServes={leader_serves}"),
        format!("sync.asksQuorum={}", plan.sync_asks_quorum),
        format!("localSessionsEnabled={has_local_sessions}"),
        format!("localSessionsUpgradingEnabled={upgrades_sessions}"),
        format!("commitLogCount={}", plan.recent_txns),
        format!("snapCount={}", plan.snapshot_txns),
        format!("preAllocSize={}", plan.disk.pre_alloc_bytes >> 10),
        format!("txnLogSizeLimitInKb={}", log_bytes_max >> 10),
        format!("digest.enabled={}", plan.digest),
        format!("closeSessionTxn.enabled={}", plan.close_session_paths),
        format!("extendedTypesEnabled={}", plan.extended_types),
        format!(
            "znode.container.checkIntervalMs={}",
            plan.reap_interval.as_millis()
        ),
        format!("DigestAuthenticationProvider.superDigest={SUPER_DIGEST}"),
    ];
    if plan.observer_masters {
        lines.push("observerMasterPort=2191".to_owned());
    }
    lines.join("\n") + "\n"
}
