//! The configuration file of a server. The operator writes it, and the production code reads and
//! rewrites it.

use std::io;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::time::Duration;

use zk_proto::Zxid;
use zk_proto::quorum::{EnsembleConfig, ServerRole};
use zk_server_core::LocalSessions;
use zk_startup::DataError;
use zk_startup::config::{Config, ConfigError, ConfigSources, invalid};
use zk_storage::{FileSystem, atomic};

use super::disk::StorageFailure;
use super::{CrashKind, SimServer};
use crate::check::CoveragePoint;
use crate::context::SimContext;
use crate::file_corruption::DATA_DIR;
use crate::plan::{SimulationPlan, server_line};
use crate::schedule::SimEvent;

pub(crate) const CONFIG_DIR: &str = "/conf";
pub(crate) const CONFIG_FILE: &str = "zoo.cfg";
/// The digest of [`SUPER_USER`](super::SUPER_USER).
const SUPER_DIGEST: &str = "super:lK75jTNcA+U9vtVEw5vB51mj/w4=";

/// The mean time in which the operator corrects the files that a server refuses.
const CORRECTION_TIME_MEAN: Duration = Duration::from_millis(300);

impl SimServer {
    /// Writes the files that a server needs for its first start.
    pub(crate) fn install(&self, plan: &SimulationPlan) {
        let members = self.initial_membership(plan.injected_bug, plan.initial_membership());
        self.write_config(plan, &members);
        self.write_my_id();
        let is_voter = members.participants().any(|(id, _)| id == self.id);
        if is_voter && !plan.creates_database {
            let path = Path::new(DATA_DIR).join("initialize");
            self.disk.put_file(&path, b"");
        }
    }

    /// Configures these members without a version. A server that is not among them observes them.
    pub(crate) fn write_config(&self, plan: &SimulationPlan, members: &EnsembleConfig) {
        let mut servers = members.servers().clone();
        let observer = || server_line(self.id, ServerRole::Observer);
        servers.entry(self.id).or_insert_with(observer);
        let members = EnsembleConfig::new(servers, members.hierarchy().cloned(), Zxid::ZERO);
        let lines = members.expect("there is a voter").to_string();
        let text = settings_text(plan) + lines.trim_end_matches("version=0");
        self.disk.put_file(&config_path(), text.as_bytes());
    }

    /// Configures a server that runs alone.
    pub(crate) fn write_standalone_config(&self, plan: &SimulationPlan) {
        let text = settings_text(plan) + "clientPort=2181\n";
        self.disk.put_file(&config_path(), text.as_bytes());
    }

    pub(super) fn write_my_id(&self) {
        self.disk
            .put_file(&my_id_path(), self.id.to_string().as_bytes());
    }

    /// Corrects the file that an error names, and starts the server again after a while.
    pub(super) fn correct_config(&mut self, ctx: &mut SimContext, error: &str) {
        self.crash(ctx, CrashKind::ProcessKill);
        self.disk.power_cut(|| true);
        let has_own_id = self.disk.content(&my_id_path()) == Some(self.id.to_string().into());
        if error.contains("myid") && !has_own_id {
            self.write_my_id();
        } else if error.contains(CONFIG_FILE) || error.contains("server.N") {
            self.write_config(&ctx.plan, ctx.checker.members.newest());
        } else {
            self.fail_volume_check(ctx, &format!("names no file to correct: {error}"));
        }
        ctx.checker.record_coverage(CoveragePoint::ConfigCorrected);
        self.start_after_correction(ctx);
    }

    pub(super) fn start_after_correction(&self, ctx: &mut SimContext) {
        let wait = ctx.random.exponential_delay(CORRECTION_TIME_MEAN);
        ctx.schedule_after(wait, SimEvent::ServerStarts(self.index, self.incarnation));
    }

    /// Fails as the real server does if its line has the address of another machine.
    pub(super) fn open_ports(&self, config: &Config) -> Result<(), ConfigError> {
        match &config.membership {
            Some(membership) if membership.id != self.id => {
                let advice = "this machine does not have the address: correct myid";
                Err(invalid(format!("server.{}", membership.id), advice))
            }
            _ => Ok(()),
        }
    }

    /// Reads the configuration.
    pub(super) fn load_config(
        &self,
        plan: &SimulationPlan,
        file_system: &dyn FileSystem,
    ) -> Result<Config, ConfigError> {
        let config = read_config(plan, file_system)?;
        // In half of the simulations, the operator configures a removed server like a new one, as
        // Apache's server demands.
        if let Some(membership) = &config.membership
            && plan.seed % 2 == 1
            && !membership.ensemble.servers().contains_key(&self.id)
        {
            self.write_config(plan, &membership.ensemble);
            return read_config(plan, file_system);
        }
        Ok(config)
    }
}

pub(super) fn is_config_error(failure: &StorageFailure) -> bool {
    // Reconfigs may have replaced all servers of an old configuration file.
    let is_outdated = matches!(
        failure.downcast_ref(),
        Some(DataError::DataOfOtherServers { .. })
    );
    failure.is::<ConfigError>() || is_outdated
}

fn config_path() -> PathBuf {
    Path::new(CONFIG_DIR).join(CONFIG_FILE)
}

fn my_id_path() -> PathBuf {
    Path::new(DATA_DIR).join("myid")
}

fn read_config(plan: &SimulationPlan, file_system: &dyn FileSystem) -> Result<Config, ConfigError> {
    let read_file = |path: &Path| {
        let content = atomic::read_if_exists(file_system, path, usize::MAX);
        let text = content.map_err(io::Error::other)?.map(String::from_utf8);
        text.transpose().map_err(io::Error::other)
    };
    let path = config_path();
    let text = read_file(&path).and_then(|text| text.ok_or(io::ErrorKind::NotFound.into()));
    let text = text.map_err(|source| ConfigError::Read {
        path: path.clone(),
        source,
    })?;
    let sources = ConfigSources {
        path: &path,
        text: text.as_bytes(),
        jvm_flags: &[],
        overrides: &[],
    };
    let mut config = Config::parse(&sources, read_file)?.config;
    config.file = Some(path);
    // No key can make these limits as low as a simulation needs them.
    config.core.write_window_bytes_min = plan.write_window_bytes_min;
    config.core.turn_steps = plan.turn_steps;
    config.core.long_write_steps = plan.turn_steps.max(100);
    config.storage.zero_chunk_bytes = NonZeroU64::new(4 << 10).expect("not zero");
    if let Some(bytes) = plan.txn_bytes_max {
        config.core.limits.txn_bytes_max = bytes;
    }
    Ok(config)
}

/// The lines of `zoo.cfg` that all servers of a simulation share.
fn settings_text(plan: &SimulationPlan) -> String {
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
        format!("db.autocreate={}", plan.creates_database),
        format!("leaderServes={leader_serves}"),
        format!("failover.timeoutMs={}", plan.failover_timeout.as_millis()),
        format!("localSessionsEnabled={has_local_sessions}"),
        format!("localSessionsUpgradingEnabled={upgrades_sessions}"),
        format!("commitLogCount={}", plan.recent_txns),
        format!("forceSnapshotSync={}", plan.force_snapshot_sync),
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
